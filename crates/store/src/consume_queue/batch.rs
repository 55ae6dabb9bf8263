//! Batch queues: queues of topics whose attribute `queue.type` is `BatchCQ`. Each entry is for a
//! record that may contain several messages, so entries are found by binary search for their queue
//! offsets.
//!
//! ```text
//! | 8 physical offset | 4 size | 8 tags code | 8 store time |
//! | 8 queue offset of the first message | 2 messages | 4 compacted offset, -1 | 4 reserved, 0 |
//! ```
//! All numbers are big-endian. The files are in `batchconsumequeue/` (Java: `BatchConsumeQueue`).
//! Java writes entries only for records that say how many messages they contain, and never delivers
//! the others. Skua delivers both.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::properties::{INNER_BASE, INNER_NUM};
use skua_protocol::record::{FLAG_INNER_BATCH, Record};

use super::entry::tags_code;
use super::load::last_valid_end;
use super::queue::{ConsumeQueue, QueueState};
use super::{ConsumeQueueEntry, ConsumeQueues, bisect};
use crate::disk::{BlockingMode, DiskError, DiskResult};
use crate::error::ReadError;

/// Bytes of an entry on disk.
pub(crate) const BATCH_ENTRY_LEN: usize = 46;
const ENTRY_BYTES: u64 = BATCH_ENTRY_LEN as u64;
/// Entries read at a time.
const ENTRIES_PER_READ: u64 = 32;

/// An entry of a batch queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchQueueEntry {
    pub physical_offset: u64,
    pub size: i32,
    pub tags_code: i64,
    pub store_time: i64,
    /// Queue offset of the record's first message.
    pub first: u64,
    pub messages: u16,
}

impl BatchQueueEntry {
    pub(crate) fn encode(&self) -> [u8; BATCH_ENTRY_LEN] {
        let mut bytes = [0; BATCH_ENTRY_LEN];
        bytes[..8].copy_from_slice(&self.physical_offset.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.size.to_be_bytes());
        bytes[12..20].copy_from_slice(&self.tags_code.to_be_bytes());
        bytes[20..28].copy_from_slice(&self.store_time.to_be_bytes());
        bytes[28..36].copy_from_slice(&self.first.to_be_bytes());
        bytes[36..38].copy_from_slice(&self.messages.to_be_bytes());
        bytes[38..42].copy_from_slice(&(-1i32).to_be_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; BATCH_ENTRY_LEN]) -> Self {
        fn part<const N: usize>(bytes: &[u8; BATCH_ENTRY_LEN], at: usize) -> [u8; N] {
            bytes[at..at + N].try_into().expect("the range has N bytes")
        }
        Self {
            physical_offset: u64::from_be_bytes(part(bytes, 0)),
            size: i32::from_be_bytes(part(bytes, 8)),
            tags_code: i64::from_be_bytes(part(bytes, 12)),
            store_time: i64::from_be_bytes(part(bytes, 20)),
            first: u64::from_be_bytes(part(bytes, 28)),
            messages: u16::from_be_bytes(part(bytes, 36)),
        }
    }

    pub(crate) fn is_written(&self) -> bool {
        let signed = i64::MAX as u64;
        self.size > 0
            && self.physical_offset <= signed
            && self.first <= signed
            && (1..=i16::MAX as u16).contains(&self.messages)
    }

    /// Returns the offset after the record.
    pub(crate) fn end(&self) -> u64 {
        self.physical_offset.saturating_add(self.size.max(0) as u64)
    }

    /// Returns the queue offset after the record's last message.
    pub(crate) fn next(&self) -> u64 {
        self.first.saturating_add(u64::from(self.messages))
    }

    fn entry(&self) -> ConsumeQueueEntry {
        ConsumeQueueEntry {
            queue_offset: skua_protocol::QueueOffset(self.first),
            physical_offset: skua_protocol::PhysicalOffset(self.physical_offset),
            size: self.size.max(0) as u32,
            tags_code: self.tags_code,
            messages: self.messages,
        }
    }
}

/// Returns how many messages a record of a batch topic contains.
pub(crate) fn inner_messages(sys_flag: i32, inner_num: Option<&str>) -> u16 {
    if sys_flag & FLAG_INNER_BATCH == 0 {
        return 1;
    }
    let told = inner_num.and_then(|number| number.parse::<i16>().ok());
    told.and_then(|number| u16::try_from(number).ok()).map_or(1, |number| number.max(1))
}

impl ConsumeQueues {
    /// Returns the entry at `index`, counted from the first entry that the queue ever had.
    fn batch(
        &self,
        queue: &ConsumeQueue,
        index: u64,
        wait: BlockingMode,
    ) -> DiskResult<BatchQueueEntry> {
        let mut bytes = [0; BATCH_ENTRY_LEN];
        self.read(queue, index * ENTRY_BYTES, &mut bytes, wait)?;
        Ok(BatchQueueEntry::decode(&bytes))
    }

    /// Appends the entries of the next `count` messages from queue offset `from` on to `out`. The
    /// record of the first entry contains `from`.
    pub(super) fn batches(
        &self,
        queue: &ConsumeQueue,
        from: u64,
        count: usize,
        wait: BlockingMode,
        out: &mut Vec<ConsumeQueueEntry>,
    ) -> DiskResult<()> {
        let Range { start, end } = queue.state().batches.clone();
        let after = bisect(start..end, |index| {
            Ok::<_, DiskError>(self.batch(queue, index, wait)?.first <= from)
        })?;
        let mut index = after.saturating_sub(1).max(start);
        // A damaged entry may have misled the binary search.
        if !self.holds(queue, index, from, wait)? {
            for other in start..end {
                if self.holds(queue, other, from, wait)? {
                    index = other;
                    break;
                }
            }
        }
        let until = from.saturating_add(count as u64);
        let mut expected = None;
        let mut bytes = Vec::new();
        while index < end {
            let at = index * ENTRY_BYTES;
            let base = self.base(queue, at);
            let file_end = (base + self.file_size(queue)) / ENTRY_BYTES;
            let to = end.min(file_end).min(index + ENTRIES_PER_READ);
            bytes.resize(((to - index) * ENTRY_BYTES) as usize, 0);
            self.read(queue, at, &mut bytes, wait)?;
            for slot in bytes.as_chunks::<BATCH_ENTRY_LEN>().0.iter().map(BatchQueueEntry::decode) {
                let is_wanted = match expected {
                    Some(expected) => slot.first == expected,
                    None if slot.next() <= from => continue,
                    None => slot.first <= from,
                };
                if is_wanted && slot.first >= until {
                    return Ok(());
                }
                out.push(slot.entry());
                if !is_wanted {
                    // A gap or a damaged entry. The reader compares it with its record and reports
                    // damage.
                    return Ok(());
                }
                expected = Some(slot.next());
            }
            index = to;
        }
        Ok(())
    }

    fn holds(
        &self,
        queue: &ConsumeQueue,
        index: u64,
        offset: u64,
        wait: BlockingMode,
    ) -> DiskResult<bool> {
        let slot = self.batch(queue, index, wait)?;
        Ok(slot.is_written() && (slot.first..slot.next()).contains(&offset))
    }

    /// Rebuilds the entries that do not match the records in the log. Returns true if any was
    /// changed.
    pub(super) fn heal_batches(&self, queue: &Arc<ConsumeQueue>) -> DiskResult<bool> {
        let mut state = queue.state();
        let mut all = Vec::new();
        let until = self.log.appended().min(state.physical_end);
        self.records_of(queue, 0..until, &mut |record, offset| {
            all.push((
                self.batch_of(record, offset),
                record.properties().get(INNER_BASE).is_some(),
            ));
            Ok(true)
        })?;
        let Range { start, end } = state.batches.clone();
        let mut changed = false;
        // The entries between two correct ones can be rebuilt if the log has the same number of
        // records between them.
        let (mut next_index, mut next_record) = (start, 0);
        for index in start..=end {
            let at = if index < end {
                let slot = self.batch(queue, index, BlockingMode::ForDisk)?;
                let found = all.binary_search_by_key(&slot.physical_offset, |(record, _)| {
                    record.physical_offset
                });
                found.ok().filter(|at| all[*at].0 == slot && *at >= next_record)
            } else {
                Some(all.len())
            };
            let Some(at) = at else { continue };
            let mut between: Vec<_> = all[next_record..at].to_vec();
            if between.len() as u64 != index - next_index {
                // Java wrote no entries for the others.
                between.retain(|(_, has_base)| *has_base);
            }
            // No checksum covers the queue offset in a record, so check that the offsets are
            // contiguous.
            let first = next_record.checked_sub(1).map(|before| all[before].0.next());
            let mut next = first.or_else(|| between.first().map(|(slot, _)| slot.first));
            let fits = between.iter().all(|(slot, _)| {
                next.replace(slot.next()).is_some_and(|expected| expected == slot.first)
            }) && all
                .get(at)
                .is_none_or(|(after, _)| next.is_none_or(|next| next == after.first));
            if fits && between.len() as u64 == index - next_index {
                for (entry_index, (slot, _)) in (next_index..index).zip(between) {
                    let byte = entry_index * ENTRY_BYTES;
                    let base = self.base(queue, byte);
                    self.file(queue, base)?.write_at(&slot.encode(), byte - base)?;
                    self.note_dirty(queue, &mut state, byte..byte + ENTRY_BYTES);
                    changed = true;
                }
            }
            (next_index, next_record) = (index + 1, at + 1);
        }
        Ok(changed)
    }

    /// Like [`continue_queue_at`](Self::continue_queue_at). A batch queue has no blank entries, so it gets
    /// the entry of a record that has just expired.
    pub(super) fn continue_batches_at(
        &self,
        queue: &Arc<ConsumeQueue>,
        next: u64,
    ) -> DiskResult<()> {
        let Some(physical_offset) = self.log.min().checked_sub(1).filter(|_| queue.max() < next)
        else {
            return Ok(());
        };
        let (first, messages) = (next - 1, 1);
        let expired = BatchQueueEntry {
            physical_offset,
            size: 1,
            tags_code: 0,
            store_time: 0,
            first,
            messages,
        };
        self.put_batches(queue, &[expired])?;
        self.correct_min(queue).map(drop)
    }

    /// Adds the entries of successive records of a batch queue. Skips those that the queue already
    /// has.
    pub(crate) fn put_batches(
        &self,
        queue: &Arc<ConsumeQueue>,
        slots: &[BatchQueueEntry],
    ) -> DiskResult<()> {
        let mut state = queue.state();
        for slot in slots {
            let max = queue.max();
            if slot.physical_offset < state.physical_end {
                continue;
            }
            if slot.first == 0 && max > 0 {
                tracing::info!(topic = %queue.topic, queue = queue.id.0, "queue starts again at 0");
                self.restart(queue, &mut state, 0)?;
            } else if slot.first < max && !self.corrects_last(queue, &mut state, slot)? {
                skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0, max, first = slot.first,
                    physical_offset = slot.physical_offset,
                    "record with a damaged queue offset is in no queue");
                continue;
            } else if slot.first > max && self.noting_gaps.load(Ordering::Relaxed) {
                self.gap.store(true, Ordering::SeqCst);
                return Ok(());
            }
            let index = state.batches.end;
            let at = index * ENTRY_BYTES;
            let base = self.base(queue, at);
            let exists = state.files.contains(&base);
            let file = if exists {
                self.file(queue, base)?
            } else {
                self.add_file(queue, &mut state, base)?
            };
            file.write_at(&slot.encode(), at - base)?;
            self.note_dirty(queue, &mut state, at..at + ENTRY_BYTES);
            state.batches.end = index + 1;
            state.physical_end = slot.end();
            let is_first = state.batches.start == index;
            if is_first {
                self.names.insert(&queue.topic);
            }
            queue.set_bounds(if is_first { slot.first } else { queue.min() }, slot.next());
        }
        Ok(())
    }

    /// Returns true if `slot` shows that the last entry is wrong: the queue offset or message count
    /// of its record is damaged, which no checksum covers. `slot` begins before the end of the
    /// queue.
    fn corrects_last(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
        slot: &BatchQueueEntry,
    ) -> DiskResult<bool> {
        let Range { start, end } = state.batches.clone();
        if !self.recovering.load(Ordering::Relaxed) || end == start {
            return Ok(false);
        }
        let last = self.batch(queue, end - 1, BlockingMode::ForDisk)?;
        if last.first < slot.first {
            return Ok(true);
        }
        let follows_before = end - start > 1
            && self.batch(queue, end - 2, BlockingMode::ForDisk)?.next() == slot.first;
        if follows_before {
            state.batches.end = end - 1;
        }
        Ok(follows_before)
    }

    /// Finds the bounds of a batch queue on its first use. If the queue is damaged, rebuilds the
    /// entries of all records that recovery does not read.
    pub(super) fn load_batches(&self, queue: &Arc<ConsumeQueue>) -> DiskResult<()> {
        let trusted = self.trusted.load(Ordering::SeqCst);
        let is_damaged = {
            let mut state = queue.state();
            let (files, has_bad_files) = self.find_files(queue)?;
            *state = QueueState { files, ..QueueState::default() };
            let (first, last) = (state.files.start / ENTRY_BYTES, state.files.end / ENTRY_BYTES);
            let end = self.last_valid_batch_end(queue, first..last, trusted)?;
            let log_min = self.log.min();
            let start = bisect(first..end, |index| {
                let slot = self.batch(queue, index, BlockingMode::ForDisk)?;
                Ok::<_, DiskError>(slot.physical_offset < log_min)
            })?;
            state.batches = start..end;
            let (mut min, mut max) = (0, 0);
            if end > first {
                let last = self.batch(queue, end - 1, BlockingMode::ForDisk)?;
                state.physical_end = last.end();
                max = last.next();
                min = max;
            }
            if end > start {
                min = self.batch(queue, start, BlockingMode::ForDisk)?.first;
            }
            queue.set_bounds(min, max);
            has_bad_files
                || (start < end && !self.batch_matches_record(queue, start)?)
                || !self.files_follow(queue, &state)?
                || self.has_valid_batch_after_end(queue, &state, trusted)?
        };
        if is_damaged {
            skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0,
                "batch consume queue is damaged; it is rebuilt from the log");
            self.restart(queue, &mut queue.state(), 0)?;
            self.records_of(queue, 0..trusted, &mut |record, offset| {
                self.put_batches(queue, &[self.batch_of(record, offset)])?;
                Ok(true)
            })?;
        } else if !self.recovering.load(Ordering::SeqCst) {
            self.trim(queue)?;
        }
        Ok(())
    }

    /// Returns true if each file continues where the one before it ends.
    fn files_follow(&self, queue: &ConsumeQueue, state: &QueueState) -> DiskResult<bool> {
        let per_file = self.file_size(queue) / ENTRY_BYTES;
        let mut index = state.files.start / ENTRY_BYTES + per_file;
        while index < state.batches.end {
            let before = self.batch(queue, index - 1, BlockingMode::ForDisk)?;
            let after = self.batch(queue, index, BlockingMode::ForDisk)?;
            if before.end() > after.physical_offset || before.next() > after.first {
                return Ok(false);
            }
            index += per_file;
        }
        Ok(true)
    }

    /// Returns the end of the entries in `range` whose records are in the log before `trusted`.
    fn last_valid_batch_end(
        &self,
        queue: &ConsumeQueue,
        range: Range<u64>,
        trusted: u64,
    ) -> DiskResult<u64> {
        let first = range.start;
        let end = bisect(range, |index| {
            let slot = self.batch(queue, index, BlockingMode::ForDisk)?;
            Ok::<_, DiskError>(slot.is_written() && slot.physical_offset < trusted)
        })?;
        last_valid_end(first..end, |index| self.batch_matches_record(queue, index))
    }

    /// Returns true if the entry at `index` matches its record in the log. If the record was
    /// deleted, only the order of the entries is checked.
    fn batch_matches_record(&self, queue: &ConsumeQueue, index: u64) -> DiskResult<bool> {
        let slot = self.batch(queue, index, BlockingMode::ForDisk)?;
        if !slot.is_written() {
            return Ok(false);
        }
        if slot.physical_offset < self.log.min() {
            // The record was deleted, or this is a partly written entry. The order of the entries
            // tells.
            let Some(before) = index.checked_sub(1) else { return Ok(true) };
            return match self.batch(queue, before, BlockingMode::ForDisk) {
                Ok(before) => {
                    Ok(before.end() <= slot.physical_offset && before.next() <= slot.first)
                }
                Err(cause) if cause.is_not_found() => Ok(true),
                Err(cause) => Err(cause),
            };
        }
        let mut bytes = Vec::new();
        match self.log.record_at(slot.physical_offset, Some(slot.size as usize), &mut bytes) {
            Ok(()) => {}
            // The entry must stay until its record is healed.
            Err(ReadError::Disk(cause)) if cause.waits_for_copy() => return Ok(true),
            Err(ReadError::Disk(cause)) => return Err(cause),
            Err(_) => return Ok(false),
        }
        Ok(Record::parse(&bytes).is_ok_and(|record| {
            is_of(queue, &record) && slot == self.batch_of(&record, slot.physical_offset)
        }))
    }

    /// Returns true if an entry after the end of the queue belongs to a record that was dispatched
    /// before.
    fn has_valid_batch_after_end(
        &self,
        queue: &ConsumeQueue,
        state: &QueueState,
        trusted: u64,
    ) -> DiskResult<bool> {
        for index in self.last_remains(queue, state, state.batches.end, ENTRY_BYTES)? {
            let slot = self.batch(queue, index, BlockingMode::ForDisk)?;
            let is_known = (self.log.min()..trusted).contains(&slot.physical_offset);
            if is_known && self.batch_matches_record(queue, index)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the queue entry for a record of a batch topic.
    pub(crate) fn batch_of(&self, record: &Record<'_>, offset: u64) -> BatchQueueEntry {
        BatchQueueEntry {
            physical_offset: offset,
            size: record.size() as i32,
            tags_code: tags_code(record, &self.delay_levels),
            store_time: record.store_timestamp().0,
            first: base_of(record),
            messages: inner_messages(record.sys_flag(), record.properties().get(INNER_NUM)),
        }
    }

    /// Returns true if the queue may begin with the file at `base`. Only the entries contain the
    /// queue offsets, so the first entry of that file must be durable.
    pub(super) fn may_begin_at(
        &self,
        queue: &ConsumeQueue,
        base: u64,
        durable: u64,
    ) -> DiskResult<bool> {
        if !queue.is_batch() {
            return Ok(true);
        }
        let first = self.batch(queue, base / ENTRY_BYTES, BlockingMode::ForDisk)?;
        Ok(first.is_written() && first.physical_offset < durable)
    }

    /// Moves the start of the queue to its first record that is still in the log. The caller holds
    /// the queue's lock. Returns the position of that record's entry in bytes.
    pub(super) fn raise_batch_min(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
    ) -> DiskResult<u64> {
        let log_min = self.log.min();
        let start = bisect(state.batches.clone(), |index| {
            let slot = self.batch(queue, index, BlockingMode::ForDisk)?;
            Ok::<_, DiskError>(slot.physical_offset < log_min)
        })?;
        let min = if start < state.batches.end {
            let first = self.batch(queue, start, BlockingMode::ForDisk)?;
            queue.set_physical_start(first.physical_offset);
            first.first
        } else {
            queue.max()
        };
        state.batches.start = start;
        queue.raise_min(min);
        Ok(start * ENTRY_BYTES)
    }
}

fn is_of(queue: &ConsumeQueue, record: &Record<'_>) -> bool {
    record.topic() == &*queue.topic && record.queue_id() as u32 == queue.id.0
}

/// Queue offset of the record's first message.
fn base_of(record: &Record<'_>) -> u64 {
    u64::try_from(record.queue_offset()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_read_as_it_was_written() {
        let slot = BatchQueueEntry {
            physical_offset: 92_080,
            size: 258,
            tags_code: -1,
            store_time: 1_700_000_000_000,
            first: 40,
            messages: 3,
        };
        let bytes = slot.encode();
        assert_eq!(bytes[36..], [0, 3, 255, 255, 255, 255, 0, 0, 0, 0]);
        assert_eq!(BatchQueueEntry::decode(&bytes), slot);
        assert!(slot.is_written() && !BatchQueueEntry::decode(&[0; BATCH_ENTRY_LEN]).is_written());
    }
}
