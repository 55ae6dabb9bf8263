//! The way to the copies of the log that other brokers have.

use std::fmt;

use bytes::Bytes;
use skua_protocol::PhysicalOffset;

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
}

/// The bytes of the log that a broker wants from another one.
#[derive(Clone, Copy, Debug)]
pub struct CopyRequest {
    pub at: PhysicalOffset,
    pub len: usize,
    /// The receiver compares the bytes with its own checksums, so they need not be confirmed.
    pub has_checksums: bool,
}
