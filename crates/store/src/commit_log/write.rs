//! How appended bytes reach their file.
//!
//! - With `ASYNC_FLUSH`, each record is copied into the mapped window at once.
//! - With `SYNC_FLUSH`, small records are gathered, and one system call writes all records of a
//!   connection's round. A read or a flush that needs them writes them earlier.

use std::sync::MutexGuard;
use std::sync::atomic::{Ordering, compiler_fence};

use skua_protocol::sync::{lock, try_lock};

use super::{AppendState, CommitLog};
use crate::disk::{DiskError, DiskResult, WriteMethod};
use crate::error::FatalStoreError;

/// Size and magic of a record. While they are zero, readers see no record.
const HEADER_LEN: usize = 8;
/// Appends of this many bytes are not gathered, because the copy would cost more than it saves.
const UNBUFFERED_WRITE_LEN_MIN: usize = 16 << 10;
/// The most bytes that are gathered.
const WRITE_BUFFER_LEN_MAX: usize = 256 << 10;

impl CommitLog {
    /// Adds `bytes` to the log at `at`. Windows must cover them. Returns true if the caller must
    /// wake the files thread, after it has released the lock.
    pub(super) fn add(&self, tail: &mut AppendState, at: u64, bytes: &[u8]) -> DiskResult<bool> {
        assert!(at >= tail.end, "an append at {at} overwrites the log, which ends at {}", tail.end);
        let end = at + bytes.len() as u64;
        let gathers = self.write_by == WriteMethod::Call
            && tail.epoch.is_some()
            && at == tail.end
            && bytes.len() < UNBUFFERED_WRITE_LEN_MIN
            && tail.windows.front().is_some_and(|window| end < window.range.end);
        if !gathers || tail.gathered.len() + bytes.len() > WRITE_BUFFER_LEN_MAX {
            self.write_tail(tail)?;
        }
        if gathers {
            // A reader that sees the new end of the log must also see this offset.
            self.gathered_from.store(at - tail.gathered.len() as u64, Ordering::SeqCst);
            tail.gathered.extend_from_slice(bytes);
        } else {
            put_head_last(tail, at, bytes)?;
            publish(tail, end);
        }
        tail.end = end;
        self.appended.store(end, Ordering::SeqCst);
        if end < tail.wake_at {
            return Ok(false);
        }
        tail.wake_at = u64::MAX;
        self.window_wanted.store(true, Ordering::SeqCst);
        Ok(true)
    }

    /// Makes sure that the files have all appended bytes before `end`. An error stops all writes.
    pub(crate) fn write_before(&self, end: u64) -> DiskResult<()> {
        if end <= self.gathered_from.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.written_tail().map(drop)
    }

    /// Writes the gathered records, unless another thread holds the append lock.
    pub(crate) fn try_write(&self) -> DiskResult<()> {
        if self.gathered_from.load(Ordering::SeqCst) == u64::MAX {
            return Ok(());
        }
        try_lock(&self.tail).map_or(Ok(()), |mut tail| self.write_tail(&mut tail))
    }

    /// Takes the append lock. The files then have all appended bytes.
    pub(super) fn written_tail(&self) -> DiskResult<MutexGuard<'_, AppendState>> {
        let mut tail = lock(&self.tail);
        self.write_tail(&mut tail)?;
        Ok(tail)
    }

    /// Writes the gathered records. An error stops all writes.
    pub(super) fn write_tail(&self, tail: &mut AppendState) -> DiskResult<()> {
        if tail.gathered.is_empty() {
            return Ok(());
        }
        if let Some(FatalStoreError(cause)) = self.failure() {
            return Err(DiskError::clone(&cause));
        }
        let from = self.gathered_from.load(Ordering::SeqCst);
        assert!(
            from == tail.end - tail.gathered.len() as u64,
            "the records gathered from {from} on do not end with the log at {}",
            tail.end
        );
        // If the process dies during the call, recovery finds a torn record, as after a power cut.
        let gathered = std::mem::take(&mut tail.gathered);
        let written = put(tail, from, &gathered);
        tail.gathered = gathered;
        written.inspect_err(|cause| drop(self.fail(cause.clone())))?;
        tail.gathered.clear();
        publish(tail, tail.end);
        self.gathered_from.store(u64::MAX, Ordering::SeqCst);
        Ok(())
    }
}

/// Writes the first size and magic last. If the process dies earlier, readers find no record there.
fn put_head_last(tail: &mut AppendState, at: u64, bytes: &[u8]) -> DiskResult<()> {
    let (head, rest) = bytes.split_at(bytes.len().min(HEADER_LEN));
    put(tail, at + head.len() as u64, rest)?;
    compiler_fence(Ordering::Release);
    put(tail, at, head)
}

/// Writes `bytes` at offset `at` through the windows.
pub(super) fn put(tail: &mut AppendState, mut at: u64, mut bytes: &[u8]) -> DiskResult<()> {
    for window in &mut tail.windows {
        if bytes.is_empty() {
            break;
        }
        if window.range.contains(&at) {
            let step = bytes.len().min((window.range.end - at) as usize);
            window.writer.write((at - window.range.start) as usize, &bytes[..step])?;
            at += step as u64;
            bytes = &bytes[step..];
        }
    }
    assert!(bytes.is_empty(), "an append covers its bytes with windows first");
    Ok(())
}

/// Makes everything before `end` visible to readers, and drops the writers of full windows.
fn publish(tail: &mut AppendState, end: u64) {
    while let Some(window) = tail.windows.front_mut() {
        if end < window.range.end {
            window.writer.publish((end.saturating_sub(window.range.start)) as usize);
            break;
        }
        window.writer.publish((window.range.end - window.range.start) as usize);
        tail.windows.pop_front();
    }
}
