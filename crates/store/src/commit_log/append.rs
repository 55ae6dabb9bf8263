//! Appending records at the end of the log.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::record::{MAGIC_END_OF_FILE, seal, stamp};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueOffset};

use super::window::ActiveWindow;
use super::write::put;
use super::{AppendState, CommitLog, END_OF_FILE_LEN};
use crate::disk::DiskError;
use crate::error::AppendError;
use crate::watermark::Epoch;

/// Appends overtake each other all the time. Up to this many milliseconds, that is not worth a look
/// at the clock.
const TIMESTAMP_REORDER_MS_MAX: i64 = 100;

/// Gives queue offsets to appends. The log calls this under its append lock, so that queue offsets
/// grow in the order of the log.
pub(crate) trait QueueOffsetAssigner {
    /// The queue offset that the next record gets.
    fn next(&self) -> u64;
    /// Takes `count` queue offsets, and returns the first.
    fn assign_many(&self, count: u64) -> QueueOffset;
    fn is_deleted(&self) -> bool;
}

/// One record of an append: its bytes in the buffer, and its queue.
#[derive(Debug)]
pub(crate) struct AppendPart<'a, Q> {
    pub bytes: Range<usize>,
    /// `None` if the record gets no queue entry.
    pub queue: Option<&'a Q>,
    /// How many queue offsets the record uses.
    pub messages: u64,
    /// The first of these queue offsets, if the record already contains it.
    pub expected: Option<u64>,
    /// More queues for the same record, with the queue offsets that the record contains for them.
    pub more: &'a [ExpectedOffset<Q>],
}

/// A queue offset that a record contains already, so it must still be the queue's next one.
#[derive(Debug)]
pub(crate) struct ExpectedOffset<Q> {
    pub queue: Arc<Q>,
    pub offset: u64,
}

/// The outcome of an append.
#[derive(Debug)]
pub(crate) enum AppendResult {
    /// All records are in the log.
    At { store_timestamp: Millis, epoch: Epoch },
    /// A queue was deleted in the meantime, or another record has taken an expected queue offset.
    /// Nothing was appended.
    QueueChanged,
}

impl CommitLog {
    pub(crate) fn set_clock(&self, clock: Box<dyn Fn() -> Millis + Send + Sync>) {
        let _ = self.clock.set(clock);
    }

    /// Appends all parts of `buffer` as one contiguous piece of one file. Assigns a queue offset to
    /// each record, and calls `assigned` with both offsets of each.
    pub(crate) fn append<Q: QueueOffsetAssigner>(
        &self,
        buffer: &mut [u8],
        parts: &[AppendPart<'_, Q>],
        now: Millis,
        mut assigned: impl FnMut(PhysicalOffset, QueueOffset),
    ) -> Result<AppendResult, AppendError> {
        let covered =
            parts.iter().try_fold(0, |at, part| (part.bytes.start == at).then_some(part.bytes.end));
        assert!(covered == Some(buffer.len()), "the records of an append leave a gap or overlap");
        let len = buffer.len() as u64;
        let max = self.file_size - END_OF_FILE_LEN;
        if len > max {
            return Err(AppendError::TooLarge { size: len, max });
        }
        let wake;
        let store_timestamp;
        let epoch;
        {
            let mut tail = lock(&self.tail);
            let tail = &mut *tail;
            if tail.closed || self.failure.get().is_some() {
                return Err(self.failure().map_or(AppendError::Closed, AppendError::Failed));
            }
            epoch = tail.epoch.ok_or(AppendError::Copy)?;
            if parts.iter().any(|part| part.queue.is_some_and(Q::is_deleted)) {
                return Ok(AppendResult::QueueChanged);
            }
            let mut others = parts.iter().flat_map(|part| part.more);
            if others.any(|other| other.queue.is_deleted() || other.queue.next() != other.offset) {
                return Ok(AppendResult::QueueChanged);
            }
            let is_at = |part: &AppendPart<'_, Q>| {
                let next = part.queue.map(Q::next);
                part.expected.is_none_or(|expected| next.is_none_or(|next| next == expected))
            };
            if !parts.iter().all(is_at) {
                return Ok(AppendResult::QueueChanged);
            }
            let first = self.make_room(tail, len).map_err(|cause| self.no_room(cause))?;

            store_timestamp = self.next_timestamp(now);

            for part in parts {
                let physical_offset = PhysicalOffset(first + part.bytes.start as u64);
                let queue_offset =
                    part.queue.map_or(QueueOffset(0), |queue| queue.assign_many(part.messages));
                let record = &mut buffer[part.bytes.clone()];
                stamp(record, queue_offset, physical_offset, store_timestamp);
                if self.seals {
                    seal(record);
                }
                for other in part.more {
                    other.queue.assign_many(1);
                }
                assigned(physical_offset, queue_offset);
            }
            wake = self.add(tail, first, buffer).map_err(|cause| self.fail(cause))?;
        }
        if wake {
            self.files_wanted.wake_if_asleep();
        }
        Ok(AppendResult::At { store_timestamp, epoch })
    }

    /// Returns the store time of the next record. Call this under the append lock.
    ///
    /// As in Java, store times decrease along the log only if the clock does. `now` cannot show
    /// that, because the caller may have waited since it took the time. So the clock decides.
    fn next_timestamp(&self, now: Millis) -> Millis {
        let last = Millis(self.last_timestamp.load(Ordering::Relaxed) as i64);
        let timestamp = match self.clock.get() {
            // A record without a store time is invalid.
            Some(read) if last.since(now) > TIMESTAMP_REORDER_MS_MAX => {
                read().min(last).max(Millis(1))
            }
            _ => last.max(now),
        };
        self.last_timestamp.store(timestamp.0 as u64, Ordering::Relaxed);
        timestamp
    }

    /// Returns the offset for the next `len` bytes and maps windows for them. Ends the active file
    /// if the bytes do not fit. On an error nothing has changed.
    fn make_room(&self, tail: &mut AppendState, len: u64) -> Result<u64, DiskError> {
        // A window lies within one file, so most appends need not look for the file.
        if let Some(ActiveWindow { range, .. }) = tail.windows.front()
            && range.start <= tail.end
            && tail.end + len + END_OF_FILE_LEN <= range.end
        {
            return Ok(tail.end);
        }
        let Some(base) = self.file_of(tail.end) else {
            self.cover(tail, tail.end, tail.end + len)?;
            return Ok(tail.end);
        };
        let remaining = base + self.file_size - tail.end;
        if len + END_OF_FILE_LEN <= remaining {
            self.cover(tail, tail.end, tail.end + len)?;
            return Ok(tail.end);
        }
        let next = base + self.file_size;
        self.cover(tail, tail.end, tail.end + END_OF_FILE_LEN)?;
        self.cover(tail, next, next + len)?;
        let mut filler = [0; END_OF_FILE_LEN as usize];
        filler[..4].copy_from_slice(&(remaining as u32).to_be_bytes());
        filler[4..].copy_from_slice(&MAGIC_END_OF_FILE.to_be_bytes());
        // The file must have no gap before the filler if the process dies now.
        self.write_tail(tail)?;
        put(tail, tail.end, &filler)?;
        Ok(next)
    }

    /// A full disk is temporary. Any other disk error stops all writes.
    fn no_room(&self, cause: DiskError) -> AppendError {
        if cause.is_temporary() && self.failure().is_none() {
            AppendError::NoSpace(cause)
        } else {
            self.fail(cause).into()
        }
    }
}
