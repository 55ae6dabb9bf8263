//! Replication of the commit log from a master to its slaves, as state machines.
//!
//! [`MasterLink`] and [`SlaveLink`] are the two ends of one connection. They take bytes and the
//! time, and return what to do next: write bytes, read from the log, append to the log, or wait.
//! They have no socket, no clock and no log. [`Replicas`] is what the master knows about all its
//! slaves; sends that wait for copies are answered through it. The bytes on the wire are in
//! [`wire`].
//!
//! The slave appends only whole, checked records, each at the offset that it has in the master's
//! log. So the slave's log is always a prefix of the master's log; if it cannot be, the connection
//! ends with a reason.
//!
//! In controller mode the links also carry [`Epochs`], and the master keeps a [`SyncStateTracker`].
//!
//! The links take all times from a monotonic clock.

pub mod auth;
mod divergence;
mod epochs;
mod link_error;
mod master;
mod reconnect;
mod refill;
mod replicas;
mod slave;
mod sync_state_set;
pub mod wire;

pub use auth::{AdmissionPolicy, Nonce, ReplicationKey};
pub use divergence::{Divergence, DivergenceProbe, DivergenceSearch, ProbeAction, ProbeResult};
pub use epochs::{EpochStart, Epochs};
pub use link_error::LinkError;
pub use master::{MasterAction, MasterLink, MasterLinkOptions};
pub use reconnect::ReconnectBackoff;
pub use refill::{may_truncate, refill_bytes};
pub use replicas::{
    DuplicateBrokerId, Replica, ReplicaAckFuture, ReplicaProgress, ReplicaStatus, Replicas,
    RequiredSlaveAcks,
};
pub use slave::{EpochLinkOptions, LogChunk, SlaveAction, SlaveLink, SlaveLinkOptions};
pub use sync_state_set::{SyncStateOptions, SyncStateTracker};

/// The part of the commit log that a broker has: its first offset, and the offset after its last
/// byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRange {
    pub min: u64,
    pub end: u64,
}

impl LogRange {
    /// The offset at which the last file starts.
    fn last_file(self, file_size: u64) -> u64 {
        (self.end - self.end % file_size).max(self.min)
    }
}

/// The number of bytes at the end of a slave's log that the master compares with its own log.
pub const COMPARED_TAIL_LEN: u64 = 64 << 10;

/// The checksum that two brokers compare for a range of the log.
pub fn checksum(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}
