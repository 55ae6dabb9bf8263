//! Errors of the store.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_protocol::PhysicalOffset;
use skua_protocol::record::RecordError;

use crate::disk::DiskError;

/// Why the store refuses messages for now: the disk usage and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the disk is {used_percent} % full, diskSpaceWarningLevelRatio is {limit_percent}")]
pub struct DiskFull {
    pub used_percent: u8,
    pub limit_percent: u8,
}

/// A file or folder that prevents the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartupBlocker {
    pub path: PathBuf,
    /// The text for the operator: the cause, and how to solve it.
    pub what: String,
}

impl fmt::Display for StartupBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.what)
    }
}

/// Why the store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("another broker holds the lock file {}; give each broker its own storePathRootDir", .0.display())]
    Locked(PathBuf),
    #[error("{} has {found} bytes, but {key} is {expected}", path.display())]
    FileSize { path: PathBuf, found: u64, expected: u64, key: &'static str },
    #[error("the files in {} have {found} bytes, but {key} is {expected}; set {key}={found}, or remove the key", dir.display())]
    QueueFileSize { dir: PathBuf, found: u64, expected: u64, key: &'static str },
    #[error("{} is not named by its first offset", .0.display())]
    FileName(PathBuf),
    #[error(
        "{} shows that an import or a restore into this directory is not finished: \
         run the same `skua store import-dledger` again, or empty the directory", .0.display()
    )]
    Unfinished(PathBuf),
    #[error("every folder of storePathCommitLog is in readOnlyCommitLogStorePaths, too")]
    NoWritableFolder,
    #[error("{} has no file for offset {missing}, but one for {next}", dir.display())]
    MissingFile { dir: PathBuf, missing: PhysicalOffset, next: PhysicalOffset },
    #[error("nothing was changed. {}", lines(.0))]
    Refused(Vec<StartupBlocker>),
    #[error("{key} is {value}; it must be {must}")]
    Option { key: &'static str, value: u64, must: &'static str },
    #[error(transparent)]
    Damaged(#[from] LogCorruption),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

fn lines(obstacles: &[StartupBlocker]) -> String {
    obstacles.iter().map(StartupBlocker::to_string).collect::<Vec<_>>().join("\n")
}

impl OpenError {
    /// Returns true if the store may open as soon as another broker can be reached.
    pub fn waits_for_copy(&self) -> bool {
        matches!(self, Self::Disk(cause) if cause.waits_for_copy())
    }
}

/// The commit log is damaged before its end. See [`CorruptionPolicy`](crate::CorruptionPolicy).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} is damaged at byte {position} (physical offset {offset}): {reason}; {}. \
     Nothing was cut; see `skua store repair`",
    path.display(), followed(*next)
)]
pub struct LogCorruption {
    pub path: PathBuf,
    pub offset: PhysicalOffset,
    /// The position of `offset` in the file.
    pub position: u64,
    pub reason: String,
    /// The first whole record after the damage, if there is one.
    pub next: Option<PhysicalOffset>,
}

fn followed(next: Option<PhysicalOffset>) -> String {
    match next {
        Some(next) => format!("the next whole record is at physical offset {next}"),
        None => "no whole record follows, but the bytes there were durable before".to_owned(),
    }
}

/// The error after which the store accepts no writes until it is opened again.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the store accepts no writes after an error: {0}")]
pub struct FatalStoreError(pub Arc<DiskError>);

/// Why a message was not stored.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The store accepts no writes until it is restarted.
    #[error(transparent)]
    Failed(#[from] FatalStoreError),
    /// There is no space for the next file. This is temporary.
    #[error("no space for the next file: {0}")]
    NoSpace(DiskError),
    /// This is temporary as well: it ends when files expire or are deleted by hand.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    #[error("one append of {size} bytes; the maximum is {max}")]
    TooLarge { size: u64, max: u64 },
    #[error(transparent)]
    Record(#[from] RecordError),
    /// After a power cut, such a record would look like a torn one.
    #[error("properties with {0} zero bytes in a row")]
    Zeros(usize),
    #[error("the queue's files cannot be used: {0}")]
    Queue(DiskError),
    #[error("this broker is not the master, so its log accepts no messages")]
    Copy,
    #[error("the store is closing")]
    Closed,
}

/// Why bytes of another broker's log were not stored.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicateError {
    /// The store accepts no writes until it is restarted.
    #[error(transparent)]
    Failed(#[from] FatalStoreError),
    #[error("no space for the next file: {0}")]
    NoSpace(DiskError),
    #[error("the log ends at {end}, but the bytes belong at {at}")]
    NotTheEnd { at: u64, end: u64 },
    #[error("offset {0} is not the start of a file")]
    NoFileStart(u64),
    #[error("bytes up to {end} would reach into the next file")]
    FileEnd { end: u64 },
    #[error("no record begins at {offset}: {cause}")]
    NoRecord { offset: u64, cause: RecordError },
    #[error("the record at {offset} has another physical offset, or its topic cannot be stored")]
    BadRecord { offset: u64 },
    #[error("this broker is not a slave, so its log accepts no copies")]
    NotSlave,
    #[error("the store is closing")]
    Closed,
}

impl AppendError {
    /// Returns true if the message itself is the reason, so that it can never be stored.
    pub fn is_of_the_message(&self) -> bool {
        match self {
            Self::TooLarge { .. } | Self::Record(_) | Self::Zeros(_) => true,
            Self::Queue(cause) => cause.cause.kind() == std::io::ErrorKind::InvalidFilename,
            Self::Failed(_) | Self::NoSpace(_) | Self::DiskFull(_) | Self::Copy | Self::Closed => {
                false
            }
        }
    }
}

/// Why bytes may never become durable.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FlushError {
    #[error(transparent)]
    Failed(#[from] FatalStoreError),
    #[error("the store was closed first")]
    Closed,
}

/// This broker stopped being leader before the group agreed on the records that were waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this broker is no longer the leader of its group; the message may be kept or lost")]
pub struct LeadershipLost;

/// Why bytes or a record could not be read from the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("bytes {from}..{to} are not in the log, which holds {min}..{max}")]
    NotThere { from: u64, to: u64, min: u64, max: u64 },
    #[error("no record begins at {offset}: {cause}")]
    NoRecord { offset: PhysicalOffset, cause: RecordError },
    #[error("the record at {offset} has {found} bytes instead of {size}")]
    OtherSize { offset: PhysicalOffset, size: usize, found: usize },
}

impl ReadError {
    /// Returns the error of the disk. Any other error becomes one of the action `call` on `path`.
    pub(crate) fn into_disk(self, call: &'static str, path: &Path) -> DiskError {
        match self {
            Self::Disk(cause) => cause,
            other => DiskError::new(call, path, std::io::Error::other(other)),
        }
    }
}

/// Returns false if the log does not have what was read. Returns an error if the disk failed, or if the
/// bytes are damaged and another copy of them may exist.
pub(crate) fn is_found(read: Result<(), ReadError>) -> Result<bool, DiskError> {
    match read {
        Ok(()) => Ok(true),
        Err(ReadError::Disk(cause)) => Err(cause),
        Err(_) => Ok(false),
    }
}
