//! The log as a copy of another broker's log: bytes are stored unchanged.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use skua_protocol::Millis;
use skua_protocol::sync::lock;

use super::CommitLog;
use crate::disk::{BlockingMode, DiskError, DiskResult};
use crate::error::{ReadError, ReplicateError};

impl CommitLog {
    /// Appends `bytes` at `at`, which must be the end of the log. They must fit into one file.
    /// `newest` is the store time of their last record.
    pub(crate) fn append_copy(
        &self,
        at: u64,
        bytes: &[u8],
        newest: Option<Millis>,
    ) -> Result<(), ReplicateError> {
        let wake;
        {
            let mut tail = lock(&self.tail);
            let tail = &mut *tail;
            if tail.closed || self.failure.get().is_some() {
                return Err(self.failure().map_or(ReplicateError::Closed, ReplicateError::Failed));
            }
            if tail.epoch.is_some() {
                return Err(ReplicateError::NotSlave);
            }
            if at != tail.end {
                return Err(ReplicateError::NotTheEnd { at, end: tail.end });
            }
            let to = at + bytes.len() as u64;
            self.cover(tail, at, to).map_err(|cause| self.no_room_for_copy(cause))?;
            if let Some(newest) = newest {
                self.last_timestamp.fetch_max(newest.0.max(0) as u64, Ordering::Relaxed);
            }
            wake = self.add(tail, at, bytes).map_err(|cause| self.fail(cause))?;
        }
        if wake {
            self.files_wanted.wake_if_asleep();
        }
        Ok(())
    }

    /// A full disk is temporary. Any other disk error stops all writes.
    pub(crate) fn no_room_for_copy(&self, cause: DiskError) -> ReplicateError {
        if cause.is_temporary() { ReplicateError::NoSpace(cause) } else { self.fail(cause).into() }
    }

    /// Moves the start of an empty log to `at`, the start of a file. Returns false if the log is
    /// not empty.
    pub(crate) fn begin_at(&self, at: u64) -> DiskResult<bool> {
        let mut tail = lock(&self.tail);
        let is_empty = tail.end == self.min();
        if is_empty && tail.end != at {
            self.delete_all(&mut tail, at)?;
        }
        Ok(is_empty)
    }

    /// Returns the bytes `from..from + len`, without a copy if one window contains them.
    pub(crate) fn bytes(
        &self,
        from: u64,
        len: usize,
        wait: BlockingMode,
    ) -> Result<Bytes, ReadError> {
        if let Some(bytes) = self.hot_bytes(from, len) {
            return Ok(bytes);
        }
        let mut bytes = Vec::new();
        self.read_into(from, len, wait, &mut bytes)?;
        Ok(bytes.into())
    }
}
