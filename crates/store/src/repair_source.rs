//! The way to the copies of the log that other brokers have.

use std::fmt;

use bytes::Bytes;
use skua_protocol::{PhysicalOffset, QueueId};

/// The answer of another broker for a range of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaFetchResult {
    /// The whole range, or its first bytes.
    Bytes(Bytes),
    /// The broker does not have the first byte, or its copy is damaged there.
    Missing,
    /// The broker cannot be reached or cannot answer at the moment.
    Unavailable,
}

/// The other brokers that have a copy of the log. Calls may wait for some seconds.
pub trait RepairSource: fmt::Debug + Send + Sync {
    /// Returns the addresses of these brokers, also of those that are away.
    fn members(&self) -> Vec<String>;

    /// Returns the result of [`Store::bytes_for_copy`](crate::Store::bytes_for_copy) at a member.
    fn read(&self, member: &str, request: CopyRequest) -> ReplicaFetchResult;

    /// Returns the result of [`Store::compacted_bytes_for_copy`](crate::Store::compacted_bytes_for_copy) at
    /// a member.
    fn read_compacted(&self, _member: &str, _: CompactedFileRequest<'_>) -> ReplicaFetchResult {
        ReplicaFetchResult::Missing
    }
}

/// The bytes of the log that a broker wants from another one.
#[derive(Clone, Copy, Debug)]
pub struct CopyRequest {
    pub at: PhysicalOffset,
    pub len: usize,
    /// The receiver compares the bytes with its own checksums, so they need not be confirmed.
    pub has_checksums: bool,
}

/// The part of a compacted file that a broker wants from another one.
#[derive(Clone, Copy, Debug)]
pub struct CompactedFileRequest<'a> {
    pub topic: &'a str,
    pub queue: QueueId,
    /// The start of the receiver's log. A broker whose log ends before it may have a deleted topic of this name.
    pub log_start: PhysicalOffset,
    /// The queue offset that names the file, and a position in it. `None`: the footer of the present file.
    pub part: Option<(u64, u64)>,
}
