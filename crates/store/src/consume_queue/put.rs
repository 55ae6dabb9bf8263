//! Adds entries to the queues. Only dispatch does this.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::QueueId;

use super::entry::{ENTRY_LEN, RawQueueEntry};
use super::extension::ExtensionUnit;
use super::queue::{ConsumeQueue, QueueState};
use super::{BATCH_ENTRY_LEN, ConsumeQueues};
use crate::disk::{BlockingMode, DiskFile, DiskResult};

impl ConsumeQueues {
    /// Adds the entries of successive records of a queue, from queue offset `first` on. Skips those
    /// that the queue already has, so adding them twice does no harm.
    pub(crate) fn put(
        &self,
        queue: &Arc<ConsumeQueue>,
        first: u64,
        slots: &[RawQueueEntry],
    ) -> DiskResult<()> {
        self.put_with(queue, first, slots, &[])
    }

    /// Like [`put`](Self::put), with extra data for each entry. `units` is empty if there is none.
    pub(crate) fn put_with(
        &self,
        queue: &Arc<ConsumeQueue>,
        first: u64,
        slots: &[RawQueueEntry],
        units: &[ExtensionUnit],
    ) -> DiskResult<()> {
        let Some(first_slot) = slots.first() else { return Ok(()) };
        let mut state = queue.state();
        let state = &mut *state;
        let mut max = queue.max();

        if first == 0 && max > 0 && first_slot.physical_offset >= state.physical_end {
            // The topic was deleted and created again, and its old entries survived a crash.
            skua_coverage::info!(topic = %queue.topic, queue = queue.id.0, "queue starts again at 0");
            self.restart(queue, state, 0)?;
            max = 0;
        }
        if first > max {
            if self.noting_gaps.load(Ordering::Relaxed) {
                self.gap.store(true, Ordering::SeqCst);
                return Ok(());
            }
            if max > 0 && self.is_wide(max, first) && state.physical_end > self.log.min() {
                // Queue offsets have no gaps in the log. This one is damaged, because no checksum
                // covers it.
                skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0, max, first,
                    physical_offset = first_slot.physical_offset,
                    "record with a damaged queue offset is in no queue");
                return Ok(());
            }
            max = self.bridge(queue, state, max..first, first)?;
        }
        let passed = (max - first).min(slots.len() as u64);
        if passed > 0 && !self.recovering.load(Ordering::Relaxed) {
            skua_coverage::debug!(topic = %queue.topic, queue = queue.id.0, first, max, "entries again");
        }
        let slots = &slots[passed as usize..];
        if slots.is_empty() {
            return Ok(());
        }
        let mut extended = Vec::new();
        let slots = match units.get(passed as usize..) {
            Some(units) if !units.is_empty() => {
                extended.extend_from_slice(slots);
                self.extend(queue, state, max, &mut extended, units)?;
                &extended
            }
            _ => slots,
        };
        let at = max * ENTRY_LEN as u64;
        if !state.has_grown && state.files.contains(&at) {
            // Blank entries before it may come from a run that did not sync the file and its name.
            self.note_dirty(queue, state, self.base(queue, at)..at);
        }
        if self.can_stay_in_memory(slots.len()) {
            if state.unwritten + slots.len() > self.tail_entries {
                self.write_out(queue, state)?;
            }
            self.note_dirty(queue, state, at..at + (slots.len() * ENTRY_LEN) as u64);
            state.unwritten += slots.len();
            self.new_entries.fetch_add(slots.len(), Ordering::Relaxed);
        } else {
            self.write_out(queue, state)?;
            self.write(queue, state, max, slots, !extended.is_empty())?;
        }
        if queue.min() == max {
            queue.set_physical_start(slots[0].physical_offset);
            self.names.insert(&queue.topic);
        }
        for slot in slots {
            state.push(*slot, self.tail_entries);
        }
        queue.set_bounds(queue.min(), max + slots.len() as u64);
        Ok(())
    }

    /// Returns true if `count` entries can stay in memory until the next flush. After a crash they
    /// are rebuilt from the log, like entries that were written but not durable.
    fn can_stay_in_memory(&self, count: usize) -> bool {
        count <= self.tail_entries && !self.extends && !self.recovering.load(Ordering::Relaxed)
    }

    /// Returns true if adding `count` entries from queue offset `first` on would load the queue, or
    /// would create, open or delete one of its files.
    pub(crate) fn put_needs_disk(&self, queue: &ConsumeQueue, first: u64, count: usize) -> bool {
        if !queue.is_loaded() {
            return true;
        }
        let state = queue.state();
        if first != queue.max() {
            return true;
        }
        let (next, len) = if queue.is_batch() {
            (state.batches.end, BATCH_ENTRY_LEN as u64)
        } else if self.can_stay_in_memory(state.unwritten + count) {
            return false;
        } else {
            (first, ENTRY_LEN as u64)
        };
        let ends = [next - state.unwritten as u64, next + count as u64 - 1];
        !ends.iter().all(|index| self.open_file(queue, self.base(queue, index * len)).is_some())
    }

    /// Writes the entries that are only in memory.
    pub(super) fn write_out(
        &self,
        queue: &Arc<ConsumeQueue>,
        state: &mut QueueState,
    ) -> DiskResult<()> {
        if state.unwritten == 0 {
            return Ok(());
        }
        let kept = state.tail.len() - state.unwritten;
        let slots: Vec<RawQueueEntry> = state.tail.range(kept..).copied().collect();
        self.write(queue, state, queue.max() - slots.len() as u64, &slots, false)?;
        state.unwritten = 0;
        Ok(())
    }

    /// Continues the queue at queue offset `next`, as if all messages before had expired, unless it
    /// is already there or further.
    pub(crate) fn continue_queue_at(&self, queue: &Arc<ConsumeQueue>, next: u64) -> DiskResult<()> {
        if queue.is_batch() {
            return self.continue_batches_at(queue, next);
        }
        let mut state = queue.state();
        let max = queue.max();
        if max < next {
            // No entry follows, so only a blank entry can tell the next start where the queue ends.
            self.bridge(queue, &mut state, max..next, next - 1)?;
            self.names.insert(&queue.topic);
        }
        Ok(())
    }

    /// Returns true if the gap is longer than a file.
    fn is_wide(&self, max: u64, first: u64) -> bool {
        first - max > self.file_size / ENTRY_LEN as u64
    }

    /// Fills the gap from the queue's end `max` to `first` with blank entries. After a wide gap, the queue
    /// begins with the file of the entry `kept`. Returns the new end.
    fn bridge(
        &self,
        queue: &Arc<ConsumeQueue>,
        state: &mut QueueState,
        Range { start: max, end: first }: Range<u64>,
        kept: u64,
    ) -> DiskResult<u64> {
        self.write_out(queue, state)?;
        let file_start = self.base(queue, kept * ENTRY_LEN as u64) / ENTRY_LEN as u64;
        let from = if state.files.is_empty() || self.is_wide(max, first) {
            if max > 0 {
                skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0, max, first,
                    "consume queue has a gap wider than a file; it begins after it");
            }
            self.restart(queue, state, file_start)?;
            file_start
        } else {
            skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0, max, first,
                "consume queue has a gap; it is filled with blanks");
            max
        };
        let blanks = vec![RawQueueEntry::BLANK; (first - from) as usize];
        self.write(queue, state, from, &blanks, false)?;
        let min = if from == max && from > 0 { queue.min() } else { first };
        state.clear_tail();
        queue.set_bounds(min, first);
        self.gaps.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        Ok(first)
    }

    /// Deletes the entries of the topic's queues whose last record is before `end`. Their next
    /// queue offset is 0.
    pub(crate) fn empty_before(&self, topic: &str, end: u64) -> DiskResult<()> {
        // After a round of dispatch has failed, some queues may still lack older records.
        self.note_deleted(topic, end);
        self.empty_chosen(topic, end, |_| true)
    }

    /// Like [`empty_before`](Self::empty_before), for some queues whose records are all dispatched.
    pub(crate) fn empty_chosen(
        &self,
        topic: &str,
        end: u64,
        is_chosen: impl Fn(QueueId) -> bool,
    ) -> DiskResult<()> {
        let queues = self.of_topic(topic)?;
        for queue in queues.iter().filter(|queue| is_chosen(queue.id)) {
            let mut state = queue.state();
            if queue.max() > 0 && state.physical_end <= end {
                self.deleted_until.fetch_max(state.physical_end, Ordering::SeqCst);
                self.forget_bounds(topic)?;
                self.restart(queue, &mut state, 0)?;
                queue.set_next(0);
            }
            // The next checkpoint also saves the bounds of the queues that stay.
            self.note_changed(queue);
        }
        if queues.iter().all(|queue| queue.max() == 0) {
            self.names.remove(topic);
        }
        Ok(())
    }

    /// Deletes all entries. The next one has queue offset `first`.
    pub(super) fn restart(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
        first: u64,
    ) -> DiskResult<()> {
        if !state.files.is_empty() {
            while !state.files.is_empty() {
                let last = state.files.end - self.file_size(queue);
                self.remove_file(queue, state, last)?;
            }
            self.disk.sync_dir(&self.queue_dir(queue))?;
        }
        state.clear_tail();
        // Dirty bytes are deleted with the files.
        state.dirty = None;
        state.physical_end = 0;
        queue.set_physical_start(0);
        state.batches = 0..0;
        // Outside of recovery, appends may already have assigned later offsets.
        if self.recovering.load(Ordering::Relaxed) {
            queue.set_next(first);
        }
        queue.set_bounds(first, first);
        Ok(())
    }

    /// Writes entries into their files and creates missing files.
    fn write(
        &self,
        queue: &Arc<ConsumeQueue>,
        state: &mut QueueState,
        first: u64,
        slots: &[RawQueueEntry],
        is_extended: bool,
    ) -> DiskResult<()> {
        let per_file = self.file_size / ENTRY_LEN as u64;
        let (mut index, mut rest) = (first, slots);
        let mut bytes = Vec::new();
        while !rest.is_empty() {
            let at = index * ENTRY_LEN as u64;
            let base = self.base(queue, at);
            let here = rest.len().min((per_file - index % per_file) as usize);
            let (now, later) = rest.split_at(here);
            let exists = state.files.contains(&base);
            let file = if exists {
                self.file_or_new(queue, base)?
            } else {
                self.add_file(queue, state, base)?
            };
            bytes.clear();
            bytes.reserve(now.len() * ENTRY_LEN);
            now.iter().for_each(|slot| bytes.extend_from_slice(&slot.encode()));
            let same = exists
                && self.recovering.load(Ordering::Relaxed)
                && self.keep_same(queue, &*file, at - base, &mut bytes, is_extended)?;
            if !same || self.rewriting.load(Ordering::Relaxed) {
                file.write_at(&bytes, at - base)?;
            }
            // Equal entries may be in the page cache only, so they count as dirty as well.
            self.note_dirty(queue, state, at..at + bytes.len() as u64);
            index += here as u64;
            rest = later;
        }
        Ok(())
    }

    /// Compares new entries with those on disk. If an entry on disk has a valid address of extra
    /// data instead of the tags code, copies that address. Returns true if there is nothing to
    /// write.
    fn keep_same(
        &self,
        queue: &ConsumeQueue,
        file: &dyn DiskFile,
        at: u64,
        new: &mut [u8],
        is_extended: bool,
    ) -> DiskResult<bool> {
        const TAGS_CODE_POSITION: usize = 12;
        let mut bytes = vec![0; new.len()];
        file.read_at(&mut bytes, at)?;
        if is_extended {
            return Ok(bytes == new);
        }
        let (old, _) = bytes.as_chunks::<ENTRY_LEN>();
        let (new, _) = new.as_chunks_mut::<ENTRY_LEN>();
        let mut same = true;
        for (old, new) in old.iter().zip(new) {
            if old == new {
                continue;
            }
            // A power cut may have torn the entry.
            let unit = if old[..TAGS_CODE_POSITION] == new[..TAGS_CODE_POSITION] {
                self.unit(queue, RawQueueEntry::decode(old).tags_code, BlockingMode::ForDisk)?
            } else {
                None
            };
            if unit.is_some_and(|unit| unit.tags_code == RawQueueEntry::decode(new).tags_code) {
                *new = *old;
            } else {
                same = false;
            }
        }
        Ok(same)
    }
}
