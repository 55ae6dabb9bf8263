//! Loads a queue on its first use: finds where it begins and ends.
//!
//! The entries of all records that recovery does not read again are on disk, and come first. After
//! a power cut, anything may follow them: zeros, entries of lost records, or partly written
//! entries. A binary search finds the boundary. The last entry is compared with the log, because
//! another record may now be at the offset of a lost one.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::blocking::block_in_place;
use skua_protocol::record::Record;
use skua_protocol::sync::lock;
use skua_protocol::{QueueId, QueueOffset};

use super::entry::{ENTRY_LEN, RawQueueEntry};
use super::queue::{ConsumeQueue, DeferredEntries, QueueState};
use super::{BATCH_ENTRY_LEN, ConsumeQueues};
use crate::commit_log::dirty_bytes;
use crate::disk::{DiskError, DiskResult, FileAllocation};
use crate::error::is_found;
use crate::file_names::base_of;
use crate::multi_dispatch::is_lmq;

/// Position of the size in an entry.
const SIZE_POSITION: u64 = 8;
const SIZE_FIELD_LEN: usize = 4;
/// If the last entry does not match its record, this many entries before it are checked one by one.
const TAIL_CHECK_ENTRIES: u64 = 1024;
/// Entries at the end of the last file that are read in one call. They cover more than a page.
const TAIL_READ_ENTRIES: u64 = 206;

/// The last entries in a queue's last file. Only zeros follow them.
#[derive(Default)]
struct LastEntries {
    /// The queue offset of the first one.
    first: u64,
    bytes: Vec<u8>,
}

impl LastEntries {
    /// Returns the bytes from entry `index` on; `None` if that entry comes earlier.
    fn from(&self, index: u64) -> Option<&[u8]> {
        let at = index.checked_sub(self.first)? as usize * ENTRY_LEN;
        Some(self.bytes.get(at..).unwrap_or_default())
    }
}

/// The repairs that a queue needs after its bounds are found.
struct NeededRepairs {
    /// Later entries are damaged. They must be rebuilt from this offset of the log on.
    damaged_from: Option<u64>,
    /// The files may have bytes after the end of the queue.
    has_remains: bool,
}

/// Gets the topic, the id and the end of a queue that was loaded.
pub type QueueLoadCallback = Box<dyn Fn(&str, QueueId, QueueOffset) + Send + Sync>;

impl ConsumeQueues {
    pub(crate) fn on_load(&self, tell: QueueLoadCallback) {
        let _ = self.on_load.set(tell);
    }

    /// Finds where the queue begins and ends, unless this is known.
    pub(super) fn load(&self, queue: &Arc<ConsumeQueue>) -> DiskResult<()> {
        // Only the caller's connection waits, and its requests stay in order.
        block_in_place(|| self.load_here(queue))
    }

    fn load_here(&self, queue: &Arc<ConsumeQueue>) -> DiskResult<()> {
        let mut deferred = queue.loading();
        if queue.is_loaded() {
            return Ok(());
        }
        let is_being_deleted = lock(&self.deleting).as_deref() == Some(queue.topic());
        if is_being_deleted || queue.is_deleted() {
            // The queue stays empty, because the files belong to another topic of this name.
        } else if queue.is_batch() {
            self.load_batches(queue)?;
        } else {
            self.load_entries(queue, deferred.as_deref())?;
        }
        *deferred = None;
        if let Some(tell) = self.on_load.get() {
            tell(&queue.topic, queue.id, QueueOffset(queue.max()));
        }
        queue.set_loaded(true);
        self.note_changed(queue);
        Ok(())
    }

    fn load_entries(
        &self,
        queue: &Arc<ConsumeQueue>,
        deferred: Option<&DeferredEntries>,
    ) -> DiskResult<()> {
        let trusted = deferred.map_or(self.trusted.load(Ordering::SeqCst), |it| it.from);
        let found = self.find_bounds(queue, trusted)?;
        let has_gap = deferred.is_some_and(|it| it.first > queue.max())
            && self.can_heal(queue)
            && self.log.min() < trusted;
        if let Some(from) = found.damaged_from.or(has_gap.then(|| queue.physical_end())) {
            self.heal_end(queue, from..trusted)?;
        }
        if let Some(DeferredEntries { first, slots, .. }) = deferred {
            self.put(queue, *first, slots)?;
            queue.set_next(queue.max());
        }
        // Recovery trims its queues when it ends.
        if found.has_remains && !self.recovering.load(Ordering::SeqCst) {
            self.trim(queue)?;
        }
        Ok(())
    }

    /// Reads the end of the data in the last file, because a search in its holes would fill the
    /// page cache with zeros.
    fn last_entries(&self, queue: &ConsumeQueue, files: &Range<u64>) -> DiskResult<LastEntries> {
        const ENTRY_BYTES: u64 = ENTRY_LEN as u64;
        if files.is_empty() {
            return Ok(LastEntries::default());
        }
        let base = files.end - self.file_size;
        let file = self.file(queue, base)?;
        let end = file
            .data(0)?
            .last()
            .map_or(0, |data| data.end.min(self.file_size).div_ceil(ENTRY_BYTES));
        let start = end.saturating_sub(TAIL_READ_ENTRIES);
        let mut bytes = vec![0; ((end - start) * ENTRY_BYTES) as usize];
        file.read_at(&mut bytes, start * ENTRY_BYTES)?;
        Ok(LastEntries { first: base / ENTRY_BYTES + start, bytes })
    }

    /// Finds where the queue begins, and where the entries of the records before `trusted` end.
    fn find_bounds(&self, queue: &ConsumeQueue, trusted: u64) -> DiskResult<NeededRepairs> {
        let mut state = queue.state();
        let (files, has_bad_files) = self.find_files(queue)?;
        *state = QueueState { files, ..QueueState::default() };
        let first = state.files.start / ENTRY_LEN as u64;
        let last = state.files.end / ENTRY_LEN as u64;

        let last_entries = self.last_entries(queue, &state.files)?;
        let slot = |index| match last_entries.from(index) {
            Some(bytes) => {
                Ok(RawQueueEntry::decode(bytes.first_chunk().unwrap_or(&[0; ENTRY_LEN])))
            }
            None => self.slot(queue, index),
        };
        let mut end = bisect(first..last, |index| {
            let slot = slot(index)?;
            Ok(slot.is_written() && (slot.is_blank() || slot.physical_offset < trusted))
        })?;
        let mut has_wrong_size = false;
        if end > first && !self.may_stay(queue, end - 1)? {
            let at = slot(end - 1)?.physical_offset;
            has_wrong_size = self.has_record(queue, end - 1, at, None).unwrap_or(false);
            end = last_valid_end(first..end, |index| self.may_stay(queue, index))?;
            skua_coverage::warn!(topic = %queue.topic, queue = queue.id.0, end,
                "consume queue had entries of records that are not in the log; they are cut");
        }
        if end > first {
            state.physical_end = match slot(end - 1)? {
                blank if blank.is_blank() => 0,
                slot => slot.end(),
            };
        }
        let log_min = self.log.min();
        let mut start = 0;
        let min = bisect(first..end, |index| {
            let slot = slot(index)?;
            let is_gone = slot.is_blank() || slot.physical_offset < log_min;
            if !is_gone {
                // The search sees the first entry last.
                start = slot.physical_offset;
            }
            Ok(is_gone)
        })?;
        let known = self.bounds.of(queue).filter(|known| known.end > log_min);
        if known.is_some_and(|known| known.start >= log_min && min > known.min) {
            self.restart(queue, &mut state, 0)?;
            return Ok(NeededRepairs { damaged_from: Some(log_min), has_remains: false });
        }
        // If later records of the queue follow, recovery notices the gap before them.
        let is_short = known.is_some_and(|known| known.end <= trusted && end < known.max);
        let has_empty_file =
            end > first && state.files.end - self.file_size >= end * ENTRY_LEN as u64;
        let has_remains = has_empty_file
            || last_entries.from(end).is_none_or(|rest| rest.iter().any(|byte| *byte != 0));
        let is_damaged = self.can_heal(queue)
            && (has_bad_files
                || is_short
                || has_wrong_size
                || (has_remains && self.has_valid_entry_after_end(queue, &state, end, trusted)?));
        if is_damaged {
            self.cut_after(queue, &mut state, end)?;
        }
        queue.set_bounds(min, end);
        queue.set_physical_start(start);
        let damaged_from = is_damaged.then_some(state.physical_end);
        Ok(NeededRepairs { damaged_from, has_remains: has_remains && !is_damaged })
    }

    /// Returns true if an entry after the end of the queue belongs to a record that was dispatched
    /// before.
    fn has_valid_entry_after_end(
        &self,
        queue: &ConsumeQueue,
        state: &QueueState,
        end: u64,
        trusted: u64,
    ) -> DiskResult<bool> {
        for index in self.last_remains(queue, state, end, ENTRY_LEN as u64)? {
            let slot = self.slot(queue, index)?;
            let is_known = (self.log.min()..trusted).contains(&slot.physical_offset);
            if !slot.is_blank() && is_known && self.may_stay(queue, index)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the last two entries from `end` on that the files have, because the last one may be
    /// partly written. Each entry has `len` bytes.
    pub(super) fn last_remains(
        &self,
        queue: &ConsumeQueue,
        state: &QueueState,
        end: u64,
        len: u64,
    ) -> DiskResult<Range<u64>> {
        let mut base = state.files.end;
        while base > state.files.start && base > end * len {
            base -= self.file_size(queue);
            let from = (end * len).saturating_sub(base);
            let bytes = dirty_bytes(&*self.file(queue, base)?, from)?;
            if bytes > 0 {
                let last = (base + from + bytes - 1) / len;
                return Ok(last.saturating_sub(1).max(end)..last + 1);
            }
        }
        Ok(end..end)
    }

    /// Returns the bytes of the queue that its files cover without a gap, from the first file on.
    /// Deletes other files, because their entries can be rebuilt; the second value is true if there
    /// were any.
    pub(super) fn find_files(&self, queue: &ConsumeQueue) -> DiskResult<(Range<u64>, bool)> {
        let dir = self.queue_dir(queue);
        let mut files = 0..0;
        let mut has_bad = false;
        let listed = self.disk.list(&dir)?;
        let count = listed.len();
        for (nth, entry) in listed.into_iter().enumerate() {
            let path = dir.join(&entry.name);
            let Some(base) = base_of(&entry.name).filter(|_| !entry.is_dir) else { continue };
            if entry.len == 0 && nth + 1 == count {
                // A crash while the file was created leaves it empty.
                self.disk.remove(&path)?;
                continue;
            }
            let file_size = self.file_size(queue);
            let fits = entry.len == file_size && base % file_size == 0;
            let has_gap = !files.is_empty() && base != files.end;
            if self.can_heal(queue) && (!fits || has_gap || has_bad) {
                let path = path.display();
                skua_coverage::warn!(%path, bytes = entry.len,
                    "consume queue file with a wrong name or length is deleted");
                self.disk.remove(&dir.join(&entry.name))?;
                has_bad = true;
                continue;
            }
            if !fits {
                let cause = format!(
                    "{} bytes from {base} do not fit mappedFileSizeConsumeQueue {file_size}",
                    entry.len
                );
                return Err(DiskError::new("use", &path, io::Error::other(cause)));
            }
            if files.is_empty() || base != files.end {
                files.start = base;
            }
            files.end = base + file_size;
        }
        Ok((files, has_bad))
    }

    /// Like [`matches_record`](Self::matches_record), but an entry stays while its damaged record
    /// waits for another broker.
    fn may_stay(&self, queue: &ConsumeQueue, index: u64) -> DiskResult<bool> {
        match self.matches_record(queue, index) {
            Err(cause) if cause.waits_for_copy() => Ok(true),
            matches => matches,
        }
    }

    /// Returns true if the entry at `index` matches its record in the log. If the record was
    /// deleted, only the order of the entries is checked.
    pub(super) fn matches_record(&self, queue: &ConsumeQueue, index: u64) -> DiskResult<bool> {
        let slot = self.slot(queue, index)?;
        if slot.is_blank() {
            return Ok(true);
        }
        if !slot.is_written() {
            return Ok(false);
        }
        if slot.physical_offset < self.log.min() {
            // The record was deleted, or this is a partly written entry. The order of the entries
            // tells.
            let Some(before) = index.checked_sub(1) else { return Ok(true) };
            return match self.slot(queue, before) {
                // After an entry that was never written, only remains of a cut can follow.
                Ok(before) => {
                    let follows = before.is_written() && before.end() <= slot.physical_offset;
                    Ok(before.is_blank() || follows)
                }
                Err(cause) if cause.is_not_found() => Ok(true),
                Err(cause) => Err(cause),
            };
        }
        self.has_record(queue, index, slot.physical_offset, Some(slot.size as usize))
    }

    /// Returns true if the record at physical offset `at` is the queue's message `index`.
    fn has_record(
        &self,
        queue: &ConsumeQueue,
        index: u64,
        at: u64,
        size: Option<usize>,
    ) -> DiskResult<bool> {
        let mut bytes = Vec::new();
        if !is_found(self.log.record_at(at, size, &mut bytes))? {
            return Ok(false);
        }
        let Ok(record) = Record::parse(&bytes) else { return Ok(false) };
        Ok(is_lmq(&queue.topic)
            || (record.topic() == &*queue.topic
                && record.queue_id() as u32 == queue.id.0
                && record.queue_offset() as u64 == index))
    }

    /// Deletes everything after the end of the queue.
    pub(super) fn trim(&self, queue: &ConsumeQueue) -> DiskResult<()> {
        let mut state = queue.state();
        if queue.is_batch() {
            let end_byte = state.batches.end * BATCH_ENTRY_LEN as u64;
            return self.cut_after_byte(queue, &mut state, end_byte);
        }
        self.cut_after(queue, &mut state, queue.max())
    }

    /// Overwrites everything from entry `end` on with zeros, and deletes later files.
    pub(super) fn cut_after(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
        end: u64,
    ) -> DiskResult<()> {
        let end_byte = end * ENTRY_LEN as u64;
        if state.files.contains(&end_byte) {
            let base = self.base(queue, end_byte);
            let file = self.file(queue, base)?;
            let mut size = [0; SIZE_FIELD_LEN];
            file.read_at(&mut size, end_byte - base + SIZE_POSITION)?;
            if size != [0; SIZE_FIELD_LEN] {
                // Clear the size first, because without it half an entry could look like the entry
                // of an older record. Sync the size, because the rest may be zeros already.
                let at = end_byte - base + SIZE_POSITION;
                self.log.cut_file(
                    &*file,
                    at..at + SIZE_FIELD_LEN as u64,
                    FileAllocation::Sparse,
                )?;
            }
        }
        self.cut_after_byte(queue, state, end_byte)
    }

    fn cut_after_byte(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
        end_byte: u64,
    ) -> DiskResult<()> {
        if state.files.is_empty() {
            return Ok(());
        }
        let file_size = self.file_size(queue);
        let mut last = state.files.end - file_size;
        let mut removed = false;
        while last >= end_byte && last > state.files.start {
            self.remove_file(queue, state, last)?;
            last -= file_size;
            removed = true;
        }
        if removed {
            // Otherwise a power cut could restore them after newer entries.
            self.disk.sync_dir(&self.queue_dir(queue))?;
        }
        if end_byte < state.files.end {
            let file = self.file(queue, last)?;
            let from = end_byte.saturating_sub(last);
            if dirty_bytes(&*file, from)? > 0 {
                self.log.cut_file(&*file, from..file_size, FileAllocation::Sparse)?;
            }
        }
        Ok(())
    }
}

/// Returns the end of the entries in `range` whose records are in the log. Invalid entries are
/// normally the last ones. After damage this may not hold, so the last entries are checked one
/// by one before a binary search.
pub(super) fn last_valid_end(
    range: Range<u64>,
    is_valid: impl Fn(u64) -> DiskResult<bool>,
) -> DiskResult<u64> {
    let near = range.start.max(range.end.saturating_sub(TAIL_CHECK_ENTRIES));
    for index in (near..range.end).rev() {
        if is_valid(index)? {
            return Ok(index + 1);
        }
    }
    bisect(range.start..near, is_valid)
}

/// Binary search: returns the first index of `range` for which `holds` is false. `holds` must be
/// true for all indexes before it.
pub(crate) fn bisect<E>(
    range: Range<u64>,
    mut holds: impl FnMut(u64) -> Result<bool, E>,
) -> Result<u64, E> {
    let Range { mut start, mut end } = range;
    while start < end {
        let middle = start + (end - start) / 2;
        if holds(middle)? {
            start = middle + 1;
        } else {
            end = middle;
        }
    }
    Ok(start)
}
