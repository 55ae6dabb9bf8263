//! One queue: where it begins and ends, its newest entries, and its files.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use skua_protocol::sync::lock;
use skua_protocol::{Millis, QueueId, QueueOffset};
use smol_str::SmolStr;

use super::entry::RawQueueEntry;
use crate::commit_log::QueueOffsetAssigner;

/// One queue. [`super::ConsumeQueues`] finds, loads and fills it.
// The fields of an append come first, so that they share a line of the CPU's cache.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct ConsumeQueue {
    pub(super) id: QueueId,
    /// The queue has the entries of `batch.rs`.
    is_batch: bool,
    loaded: AtomicBool,
    /// Set under the append lock. Later records belong to a new topic of the same name.
    deleted: AtomicBool,
    /// Queue offset of the next record. Changed only under the append lock.
    next: AtomicU64,
    /// First queue offset that can be read, and the one after the last.
    min: AtomicU64,
    max: AtomicU64,
    /// Identifies the queue's files among the open files.
    pub(super) owner: u64,
    pub(super) topic: SmolStr,
    state: Mutex<QueueState>,
    /// No record of the queue begins before this physical offset. So expiry reads no entry of a
    /// queue that it does not change.
    physical_start: AtomicU64,
    /// Held while the queue is loaded. Has the entries that wait for that.
    loading: Mutex<Option<Box<DeferredEntries>>>,
}

/// State that the queue's own lock guards.
#[derive(Debug, Default)]
pub(super) struct QueueState {
    /// The bytes of the queue that its files cover.
    pub files: Range<u64>,
    /// Offset after the last record that has an entry.
    pub physical_end: u64,
    /// The end and the store time of a record. They count while that end is `physical_end`.
    pub newest: (u64, Millis),
    /// The newest entries, up to `max`.
    pub tail: VecDeque<RawQueueEntry>,
    /// How many of the newest entries are only in memory. They count as dirty. Their files may not
    /// exist yet.
    pub unwritten: usize,
    /// Bytes that are not durable yet.
    pub dirty: Option<Range<u64>>,
    /// The last entry was added in this run, and is not blank.
    pub has_grown: bool,
    /// For a batch queue: the indexes of the entries whose records are in the log, counted from the
    /// first entry that the queue ever had.
    pub batches: Range<u64>,
    /// `None` until extra data is written for the queue's entries.
    pub extension: Option<Box<ConsumeQueueExt>>,
}

impl QueueOffsetAssigner for ConsumeQueue {
    fn next(&self) -> u64 {
        Self::next(self)
    }

    fn assign_many(&self, count: u64) -> QueueOffset {
        Self::assign_many(self, count)
    }

    fn is_deleted(&self) -> bool {
        Self::is_deleted(self)
    }
}

impl ConsumeQueue {
    pub(super) fn new(topic: SmolStr, id: QueueId, owner: u64, is_batch: bool) -> Self {
        Self {
            topic,
            id,
            owner,
            is_batch,
            next: AtomicU64::new(0),
            min: AtomicU64::new(0),
            max: AtomicU64::new(0),
            physical_start: AtomicU64::new(0),
            loaded: AtomicBool::new(false),
            deleted: AtomicBool::new(false),
            loading: Mutex::default(),
            state: Mutex::default(),
        }
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    /// Keeps the store time of the record that ends at `end`, if that is the newest one. Monitoring asks
    /// for this time in every queue, and should not need the disk for it.
    pub(crate) fn note_store_time(&self, end: u64, time: Millis) {
        let mut state = self.state();
        if state.physical_end == end {
            state.newest = (end, time);
        }
    }

    /// The store time of the message `index`, if it is the newest one and its time was noted.
    pub(crate) fn noted_store_time(&self, index: u64) -> Option<Millis> {
        let state = self.state();
        let (end, time) = state.newest;
        (index + 1 == self.max() && end > 0 && end == state.physical_end).then_some(time)
    }

    pub(crate) fn id(&self) -> QueueId {
        self.id
    }

    /// Returns a number that is unique among all queues.
    pub(crate) fn owner(&self) -> u64 {
        self.owner
    }

    pub(crate) fn is_batch(&self) -> bool {
        self.is_batch
    }

    /// Assigns the next `count` queue offsets and returns the first. The caller holds the append
    /// lock.
    pub(crate) fn assign_many(&self, count: u64) -> QueueOffset {
        let offset = self.next.load(Ordering::Relaxed);
        self.next.store(offset + count, Ordering::Relaxed);
        QueueOffset(offset)
    }

    /// Returns the queue offset that is assigned next.
    pub(crate) fn next(&self) -> u64 {
        self.next.load(Ordering::Relaxed)
    }

    /// Returns the offset after the last record that has an entry.
    pub(crate) fn physical_end(&self) -> u64 {
        lock(&self.state).physical_end
    }

    pub(crate) fn physical_start(&self) -> u64 {
        self.physical_start.load(Ordering::SeqCst)
    }

    /// The caller holds the queue's lock. 0 stands for an unknown start.
    pub(super) fn set_physical_start(&self, start: u64) {
        self.physical_start.store(start, Ordering::SeqCst);
    }

    /// Continues after the last entry, because records that had later queue offsets were rolled
    /// back. The caller holds the append lock.
    pub(crate) fn reset_next(&self) {
        self.next.store(self.max(), Ordering::Relaxed);
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    pub(super) fn mark_deleted(&self) {
        self.deleted.store(true, Ordering::Release);
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }

    pub(super) fn set_loaded(&self, loaded: bool) {
        self.loaded.store(loaded, Ordering::Release);
    }

    /// Returns the first queue offset that can be read.
    pub(crate) fn min(&self) -> u64 {
        self.min.load(Ordering::Acquire)
    }

    /// Returns the queue offset after the last message.
    pub(crate) fn max(&self) -> u64 {
        self.max.load(Ordering::Acquire)
    }

    pub(super) fn set_bounds(&self, min: u64, max: u64) {
        self.min.store(min, Ordering::Release);
        self.max.store(max, Ordering::Release);
        self.next.fetch_max(max, Ordering::Relaxed);
    }

    /// Raises the first offset. The caller holds the queue's lock.
    pub(super) fn raise_min(&self, min: u64) {
        self.min.fetch_max(min, Ordering::AcqRel);
    }

    pub(super) fn set_next(&self, next: u64) {
        self.next.store(next, Ordering::Relaxed);
    }

    pub(super) fn loading(&self) -> MutexGuard<'_, Option<Box<DeferredEntries>>> {
        lock(&self.loading)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, QueueState> {
        lock(&self.state)
    }
}

/// The entries that recovery has found for a queue that is not loaded yet.
#[derive(Debug)]
pub(super) struct DeferredEntries {
    /// Recovery has read the log from this offset on.
    pub from: u64,
    /// The queue offset of the first entry.
    pub first: u64,
    pub slots: Vec<RawQueueEntry>,
}

/// The extension files of a queue.
#[derive(Debug, Default)]
pub(super) struct ConsumeQueueExt {
    /// The bytes that the files cover.
    pub files: Range<u64>,
    /// Position of the next unit.
    pub end: u64,
    /// Bytes that are written but not durable yet.
    pub dirty: Option<Range<u64>>,
    /// During recovery, a unit on disk was wrong. The units after it are written again.
    pub differs: bool,
}

impl QueueState {
    /// Adds a new entry to those in memory, which are at most `keep`.
    pub(super) fn push(&mut self, slot: RawQueueEntry, keep: usize) {
        if self.tail.len() >= keep {
            self.tail.pop_front();
        }
        self.tail.push_back(slot);
        self.physical_end = slot.end();
        self.has_grown = true;
    }

    /// Returns the entry at `index` of a queue that ends at `max`, if it is only in memory.
    pub(super) fn in_memory_alone(&self, index: u64, max: u64) -> Option<RawQueueEntry> {
        let from_end = usize::try_from(max.checked_sub(index)?).ok()?;
        if from_end > self.unwritten {
            return None;
        }
        self.tail.get(self.tail.len() - from_end).copied()
    }

    /// Removes all entries from memory.
    pub(super) fn clear_tail(&mut self) {
        self.tail.clear();
        self.unwritten = 0;
        self.has_grown = false;
    }

    /// Frees the memory of the entries that are in the files.
    pub(super) fn free_written(&mut self) {
        self.tail.drain(..self.tail.len() - self.unwritten);
        self.tail.shrink_to_fit();
    }

    /// Forgets dirty bytes before `at`, because their files were deleted.
    pub(super) fn forget_dirty_before(&mut self, at: u64) {
        if let Some(dirty) = self.dirty.take().filter(|dirty| dirty.end > at) {
            self.dirty = Some(dirty.start.max(at)..dirty.end);
        }
    }

    pub(super) fn mark_dirty(&mut self, written: Range<u64>) {
        merge(&mut self.dirty, written);
    }
}

/// Extends `stretch` so that it contains `more`.
pub(super) fn merge(stretch: &mut Option<Range<u64>>, more: Range<u64>) {
    *stretch = Some(match stretch.take() {
        Some(before) => before.start.min(more.start)..before.end.max(more.end),
        None => more,
    });
}
