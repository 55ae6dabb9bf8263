//! Rebuilds damaged queue entries from the log.
//!
//! Entries are checked only if something indicates damage. When a queue is loaded, this is a
//! missing file, a file of wrong length, or a valid entry after the end of the queue. During a
//! read, it is an entry that does not match its record.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::blocking::block_in_place;
use skua_protocol::record::{MAGIC_END_OF_FILE, MAGIC_V1, PeekedRecord, Record, RecordError, next};
use skua_protocol::sync::lock;

use super::entry::tags_code;
use super::entry::{ENTRY_LEN, RawQueueEntry};
use super::queue::ConsumeQueue;
use super::{ConsumeQueueEntry, ConsumeQueues, gets_queue_entry};
use crate::disk::DiskResult;
use crate::error::ReadError;
use crate::multi_dispatch::is_lmq;

/// Maximum number of entries on each side that are searched for a valid one.
const NEIGHBOUR_ENTRIES_MAX: u64 = 4096;
/// Entries added at a time.
const BATCH_ENTRIES: usize = 1024;
/// Bytes of log read at a time.
const READ_CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of entries remembered as impossible to rebuild, because their records are damaged
/// as well.
const UNREPAIRABLE_ENTRIES_MAX: usize = 10_000;

impl ConsumeQueues {
    /// Returns true if the queue's entries can be rebuilt from the log.
    pub(super) fn can_heal(&self, queue: &ConsumeQueue) -> bool {
        !is_lmq(&queue.topic)
    }

    /// Adds the missing entries at the end of the queue, for the records in a part of the log.
    pub(super) fn heal_end(
        &self,
        queue: &Arc<ConsumeQueue>,
        stretch: Range<u64>,
    ) -> DiskResult<()> {
        let end = queue.max();
        skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0, end,
            "consume queue is damaged; its entries from there on are rebuilt from the log");
        let mut row: Vec<RawQueueEntry> = Vec::new();
        let mut first = 0;
        self.records_of(queue, stretch, &mut |record, offset| {
            let Some((index, slot)) = self.entry_of(record, offset) else { return Ok(true) };
            if index != first + row.len() as u64 || row.len() >= BATCH_ENTRIES {
                self.put(queue, first, &row)?;
                row.clear();
                first = index;
            }
            row.push(slot);
            Ok(true)
        })?;
        self.put(queue, first, &row)
    }

    /// Like [`heal_end`](Self::heal_end), after the last entry.
    pub(crate) fn heal_after_last(&self, queue: &Arc<ConsumeQueue>) -> DiskResult<()> {
        let from = queue.state().physical_end.max(self.log.min());
        self.heal_end(queue, from..self.trusted.load(Ordering::SeqCst))
    }

    /// Rebuilds the entries in `wrong` whose records are in the log. Returns true if any was
    /// changed.
    pub(crate) fn heal_entries(
        &self,
        queue: &Arc<ConsumeQueue>,
        wrong: &[ConsumeQueueEntry],
    ) -> DiskResult<bool> {
        let Some((first, last)) = wrong.first().zip(wrong.last()) else { return Ok(false) };
        let wanted = first.queue_offset.0..last.queue_offset.0 + 1;
        let is_unrepairable = |index| lock(&self.unrepairable).contains(&(queue.owner, index));
        if !self.can_heal(queue) || wrong.iter().all(|entry| is_unrepairable(entry.queue_offset.0))
        {
            return Ok(false);
        }
        let changed = block_in_place(|| {
            if queue.is_batch() {
                self.heal_batches(queue)
            } else {
                self.heal_between_neighbours(queue, &wanted)
            }
        })?;
        if changed {
            skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0, ?wanted,
                "entries of the consume queue were damaged and were rebuilt from the log");
        } else {
            let mut unrepairable = lock(&self.unrepairable);
            if unrepairable.len() + wrong.len() > UNREPAIRABLE_ENTRIES_MAX {
                unrepairable.clear();
            }
            unrepairable.extend(wrong.iter().map(|entry| (queue.owner, entry.queue_offset.0)));
        }
        Ok(changed)
    }

    /// Gives the files with these entries their length again, after they were deleted or shortened.
    pub(crate) fn restore_files(
        &self,
        queue: &ConsumeQueue,
        entries: Range<u64>,
    ) -> DiskResult<()> {
        let (state, len) = (queue.state(), self.file_size(queue));
        let bytes = entries.start * ENTRY_LEN as u64..entries.end * ENTRY_LEN as u64;
        let bases = (self.base(queue, bytes.start)..bytes.end).step_by(len as usize);
        for base in bases.filter(|base| state.files.contains(base)) {
            block_in_place(|| self.file_or_new(queue, base)?.set_len(len))?;
        }
        Ok(())
    }

    fn heal_between_neighbours(
        &self,
        queue: &Arc<ConsumeQueue>,
        wanted: &Range<u64>,
    ) -> DiskResult<bool> {
        skua_coverage::mark!("queue entries are searched between their neighbours");
        self.write_out(queue, &mut queue.state())?;
        let (from, until) = self.neighbours(queue, wanted)?;
        let mut found = Vec::new();
        self.records_of(queue, from..until, &mut |record, offset| {
            let Some((index, slot)) = self.entry_of(record, offset) else { return Ok(true) };
            if wanted.contains(&index) {
                found.push((index, slot));
            }
            Ok(index + 1 < wanted.end)
        })?;
        let mut changed = false;
        for (index, slot) in found {
            changed |= self.replace(queue, index, slot)?;
        }
        Ok(changed)
    }

    /// Returns the part of the log that must contain the records of `wanted`: between the nearest
    /// valid entries.
    fn neighbours(&self, queue: &ConsumeQueue, wanted: &Range<u64>) -> DiskResult<(u64, u64)> {
        let mut from = self.log.min();
        for index in (queue.min().max(wanted.start.saturating_sub(NEIGHBOUR_ENTRIES_MAX))
            ..wanted.start)
            .rev()
        {
            if self.matches_record(queue, index)? {
                from = from.max(self.slot(queue, index)?.end());
                break;
            }
        }
        let mut until = self.log.appended();
        for index in wanted.end..queue.max().min(wanted.end.saturating_add(NEIGHBOUR_ENTRIES_MAX)) {
            if self.matches_record(queue, index)? {
                until = until.min(self.slot(queue, index)?.physical_offset);
                break;
            }
        }
        Ok((from, until))
    }

    /// Overwrites the entry at `index`. Returns false if it was already correct.
    fn replace(
        &self,
        queue: &Arc<ConsumeQueue>,
        index: u64,
        slot: RawQueueEntry,
    ) -> DiskResult<bool> {
        let mut state = queue.state();
        let at = index * ENTRY_LEN as u64;
        if index >= queue.max() || !state.files.contains(&at) || self.slot(queue, index)? == slot {
            return Ok(false);
        }
        let base = self.base(queue, at);
        self.file(queue, base)?.write_at(&slot.encode(), at - base)?;
        queue.set_physical_start(0);
        self.note_dirty(queue, &mut state, at..at + ENTRY_LEN as u64);
        Ok(true)
    }

    /// Passes each whole record of the queue in a part of the log, with its offset, to `visit`,
    /// until it returns false.
    pub(super) fn records_of(
        &self,
        queue: &ConsumeQueue,
        stretch: Range<u64>,
        visit: &mut dyn FnMut(&Record<'_>, u64) -> DiskResult<bool>,
    ) -> DiskResult<()> {
        let mut at = stretch.start.max(self.log.min());
        let mut least = 8;
        let mut buffer = Vec::new();
        while at + 8 <= stretch.end {
            let Some(base) = self.log.file_of(at) else { return Ok(()) };
            let file_end = base + self.log.file_size();
            let most = READ_CHUNK_BYTES.max(least);
            let walked = self.log.with_bytes(at, least, most, &mut buffer, |bytes| {
                let mut done = 0;
                loop {
                    let rest = &bytes[done..];
                    let record = match next(rest) {
                        Ok(PeekedRecord::Message { size }) => {
                            whole(&rest[..size], at + done as u64)
                        }
                        Err(RecordError::Truncated { size, .. })
                            if size > rest.len() && at + (done + size) as u64 <= file_end =>
                        {
                            return Ok(ScanStep::More(at + done as u64, size));
                        }
                        Ok(PeekedRecord::Empty) if rest.len() < 8 => {
                            return Ok(ScanStep::More(at + done as u64, 8));
                        }
                        Ok(PeekedRecord::Empty | PeekedRecord::EndOfFile { .. }) => {
                            return Ok(ScanStep::More(file_end, 8));
                        }
                        Err(_) if rest[4..8] == MAGIC_END_OF_FILE.to_be_bytes() => {
                            return Ok(ScanStep::More(file_end, 8));
                        }
                        Err(_) => None,
                    };
                    let offset = at + done as u64;
                    if offset >= stretch.end {
                        return Ok(ScanStep::Over);
                    }
                    let Some(record) = record else {
                        let Some(step) = next_magic(rest) else {
                            let step = rest.len().saturating_sub(MAGIC_END).max(1);
                            return Ok(ScanStep::More(offset + step as u64, 8));
                        };
                        done += step;
                        continue;
                    };
                    done += record.size();
                    if self.is_own(queue, &record, offset) && !visit(&record, offset)? {
                        return Ok(ScanStep::Over);
                    }
                }
            });
            match walked {
                Ok(Ok(ScanStep::More(next, wanted))) => {
                    if next == at && wanted <= least {
                        return Ok(());
                    }
                    (at, least) = (next, wanted);
                }
                Ok(Ok(ScanStep::Over)) | Err(ReadError::NotThere { .. }) => return Ok(()),
                Ok(Err(cause)) => return Err(cause),
                Err(cause) => return Err(cause.into_disk("follow", &self.log.path(base))),
            }
        }
        Ok(())
    }

    /// Returns true if the record has an entry in the queue.
    fn is_own(&self, queue: &ConsumeQueue, record: &Record<'_>, offset: u64) -> bool {
        record.topic() == &*queue.topic
            && record.queue_id() as u32 == queue.id.0
            && gets_queue_entry(record.sys_flag())
            && !self.was_deleted(record.topic(), offset)
    }

    /// Returns queue offset and entry of a record.
    pub(super) fn entry_of(
        &self,
        record: &Record<'_>,
        offset: u64,
    ) -> Option<(u64, RawQueueEntry)> {
        let index = u64::try_from(record.queue_offset())
            .ok()
            .filter(|at| *at <= super::QUEUE_OFFSET_MAX)?;
        let tags_code = tags_code(record, &self.delay_levels);
        Some((
            index,
            RawQueueEntry { physical_offset: offset, size: record.size() as i32, tags_code },
        ))
    }
}

/// Position after size and magic.
const MAGIC_END: usize = 8;

/// Returns the distance from the start of `rest` to the next possible record, found by its magic.
fn next_magic(rest: &[u8]) -> Option<usize> {
    const MAGIC_POSITION: usize = 4;
    let magic = &MAGIC_V1.to_be_bytes()[..3];
    let found =
        rest.get(MAGIC_POSITION + 1..)?.windows(magic.len()).position(|window| window == magic)?;
    Some(found + 1)
}

/// Returns the record if it is valid and belongs at `offset`.
fn whole(bytes: &[u8], offset: u64) -> Option<Record<'_>> {
    let record = Record::parse_with(bytes, true).ok()?;
    (record.physical_offset() as u64 == offset).then_some(record)
}

/// How to continue after a piece of the log.
enum ScanStep {
    /// Continue at this offset; at least this many contiguous bytes are needed.
    More(u64, usize),
    Over,
}
