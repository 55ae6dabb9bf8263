//! Errors of a group.

use std::path::PathBuf;

use skua_store::disk::DiskError;
use skua_store::{ReadError, ReplicateError};

/// The most bytes that a frame can have.
pub(crate) const FRAME_LEN_MAX: usize = 256 << 20;

/// The member cannot start with the files that it found.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("{0}")]
    Options(String),
    /// The member may have lost votes or entries, and nothing is repaired. To go on, empty the
    /// directory and let the other members fill it again.
    #[error("{}: {cause}; this member may have forgotten votes or entries, so it does not start", path.display())]
    Broken { path: PathBuf, cause: String },
    #[error("the directory belongs to {found}, not to {expected}")]
    OtherOwner { found: String, expected: String },
    #[error(transparent)]
    Log(#[from] ReplicateError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("raft: {0}")]
    Raft(#[from] raft::Error),
}

/// The member cannot go on. The process must end with this cause.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Log(#[from] ReplicateError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("raft: {0}")]
    Raft(#[from] raft::Error),
    #[error("{0}")]
    Broken(String),
}

/// Bytes from a peer that are not a valid frame of this group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("frame of {0} bytes, at most {FRAME_LEN_MAX} are allowed")]
    TooLong(usize),
    #[error("frame is cut off or malformed: {0}")]
    Malformed(&'static str),
    #[error("frame has a wrong checksum")]
    Checksum,
    #[error("its message of kind {0} is ignored, because only a later release knows that kind")]
    UnknownKind(u8),
    #[error("frame has version {0}, which is not supported")]
    Version(u8),
    #[error("peer belongs to another group")]
    OtherGroup,
    #[error("peer says that it is n{}, but it is not", .0.wrapping_sub(1))]
    OtherSender(u64),
    #[error("frame is for n{}", .0.wrapping_sub(1))]
    OtherReceiver(u64),
    #[error(
        "a member of another group uses this name, and is ignored. Check whether its dLegerPeers or DNS \
         lead here by mistake. If it should join this group, start it with an empty store"
    )]
    OtherOrigin,
}

/// Why a change of the members or of the leader did not start. Only
/// [`LeaderFails`](Self::LeaderFails) may have started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("this broker is not the leader")]
    NotLeader,
    #[error("another change is under way")]
    Busy,
    #[error("n{} is not a member", .0.wrapping_sub(1))]
    Unknown(u64),
    #[error("n{} is a member already", .0.wrapping_sub(1))]
    Known(u64),
    #[error("n{peer} lags by {lag} bytes; wait until it has caught up", peer = .id.wrapping_sub(1))]
    Behind { id: u64, lag: u64 },
    #[error("the leader cannot remove itself; transfer the leadership first")]
    Leads,
    #[error("n{} has a disk that is full, fails or is slow", .0.wrapping_sub(1))]
    Degraded(u64),
    #[error("{0}")]
    Invalid(String),
    /// The change was proposed; then the leader's disk failed. The followers may still complete the
    /// change.
    #[error("the leader stops, but the change may still happen: {0}")]
    LeaderFails(String),
}
