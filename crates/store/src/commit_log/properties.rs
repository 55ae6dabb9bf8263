//! A cache of the properties of old records, for filters.
//!
//! A filter looks at each record of a queue, and one system call for each would be most of its cost.
//! So one call reads a run of records of all queues. Only their properties are kept, because whole
//! records would leave the cache before the filters of the other queues reach them.
//!
//! A reader that finds its runs in the cache is faster than the one that reads them, so they soon
//! need the same run. A reader therefore claims a run before it reads it, and the other one reads
//! the next runs meanwhile. Nobody waits for a claim, because its owner may wait for the disk.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use prefetch_index::prefetch_index;
use skua_protocol::properties::Properties;
use skua_protocol::record::Record;
use skua_protocol::sync::lock;

use super::CommitLog;
use crate::disk::BlockingMode;

/// Maximum number of bytes of log that one call reads.
const READ_CHUNK_BYTES: u64 = 256 * 1024;
/// Records that the processor fetches from memory while a filter looks at an earlier one.
const CPU_PREFETCH_DISTANCE: usize = 6;
const CACHE_LINE: usize = 64;

thread_local! {
    /// Memory for reading a run. It is kept, so that it is filled with zeros only once.
    static READ_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The properties of records that follow each other in the log.
#[derive(Debug)]
struct PropertyRun {
    /// The physical offsets of these records.
    range: Range<u64>,
    /// For each record: its end in `range`, and the end of its properties in `bytes`.
    ends: Vec<(u32, u32)>,
    bytes: Box<[u8]>,
}

impl PropertyRun {
    /// Takes the intact records at the start of `log`, which begins at offset `start`. Returns `None`
    /// if there is none.
    fn of(start: u64, log: &[u8]) -> Option<Self> {
        // The sizes are found first, so that the cached memory is allocated and written only once.
        let (mut at, mut len, mut ends) = (0, 0, Vec::with_capacity(log.len() / 1024));
        while let Ok((size, properties)) = Record::size_and_properties(&log[at..]) {
            (at, len) = (at + size, len + properties.encoded().len());
            ends.push((at as u32, len as u32));
        }
        let mut bytes = Vec::with_capacity(len);
        for &(end, len) in &ends {
            // The properties are the last part of a record.
            let (end, missing) = (end as usize, len as usize - bytes.len());
            bytes.extend_from_slice(&log[end - missing..end]);
        }
        (at > 0).then(|| Self { range: start..start + at as u64, ends, bytes: bytes.into() })
    }

    fn memory(&self) -> usize {
        let ends = self.ends.capacity() * size_of::<(u32, u32)>();
        size_of::<Self>() + size_of::<CacheSlot>() + ends + self.bytes.len()
    }
}

#[derive(Debug)]
pub(super) struct PropertyCache {
    capacity: usize,
    kept: Mutex<PropertyCacheState>,
}

#[derive(Debug, Default)]
struct PropertyCacheState {
    /// By their first offset. They do not overlap.
    slots: BTreeMap<u64, CacheSlot>,
    /// The first offsets of the runs, in the order in which they were read.
    order: VecDeque<u64>,
    memory: usize,
    /// Counts how often the cache was cleared. A run whose read began before that is not cached.
    cuts: u64,
}

#[derive(Debug)]
struct CacheSlot {
    range: Range<u64>,
    /// The range ends at the end of a record, so the next run can begin there.
    ends_with_record: bool,
    /// `None` while the range is only claimed.
    run: Option<Arc<PropertyRun>>,
}

/// A part of the log that a reader will read as one run. It ends with [`PropertyCache::keep`].
#[derive(Debug)]
struct ClaimedRange {
    range: Range<u64>,
    cuts: u64,
}

impl PropertyCacheState {
    fn slot_of(&self, at: u64) -> Option<&CacheSlot> {
        let (_, slot) = self.slots.range(..=at).next_back()?;
        slot.range.contains(&at).then_some(slot)
    }

    fn run_of(&self, at: u64) -> Option<Arc<PropertyRun>> {
        self.slot_of(at)?.run.clone()
    }

    /// Claims a run for the first of `records` that is in no slot. The run lies in `bounds`.
    fn claim(
        &mut self,
        records: impl Iterator<Item = Range<u64>>,
        bounds: &Range<u64>,
    ) -> Option<ClaimedRange> {
        let mut slot = 0..0;
        let mut records = records.skip_while(|record| {
            if !slot.contains(&record.start) {
                slot = self.slot_of(record.start).map_or(0..0, |slot| slot.range.clone());
            }
            !slot.is_empty()
        });
        let first = records.next().filter(|first| bounds.contains(&first.start))?;
        // A gap after the last run would cost the other queues one more call.
        let before = self.slots.range(bounds.start..first.start).next_back();
        let near = before.filter(|(_, slot)| slot.ends_with_record).map(|(_, slot)| slot.range.end);
        let start =
            near.filter(|end| first.start - end < READ_CHUNK_BYTES / 4).unwrap_or(first.start);
        let next = self.slots.range(start..).next().map_or(u64::MAX, |(next, _)| *next);
        let limit = next.min(bounds.end).min(start + READ_CHUNK_BYTES);
        let mut ends = std::iter::once(first).chain(records).map(|record| record.end).peekable();
        let last = std::iter::from_fn(|| ends.next_if(|end| *end <= limit)).max()?;
        // If the reader's records end early, its next pull will need the rest of the run.
        let ends_with_record = ends.peek().is_some() && limit < next && last > start;
        let end = if ends_with_record { last } else { limit };
        self.slots.insert(start, CacheSlot { range: start..end, ends_with_record, run: None });
        Some(ClaimedRange { range: start..end, cuts: self.cuts })
    }
}

impl PropertyCache {
    /// A cache of at most this many bytes.
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, kept: Mutex::default() }
    }

    pub(super) fn clear(&self) {
        let mut kept = lock(&self.kept);
        *kept = PropertyCacheState { cuts: kept.cuts + 1, ..PropertyCacheState::default() };
    }

    /// Returns a run that probably has the first of `records`. `read` reads a range in `bounds`.
    fn get(
        &self,
        records: impl Iterator<Item = Range<u64>> + Clone,
        bounds: &Range<u64>,
        read: impl Fn(Range<u64>) -> Option<PropertyRun>,
    ) -> Option<Arc<PropertyRun>> {
        let at = records.clone().next().filter(|first| bounds.contains(&first.start))?.start;
        let mut from = at;
        loop {
            let mut kept = lock(&self.kept);
            if let Some(run) = kept.run_of(at) {
                return Some(run);
            }
            let later = records.clone().skip_while(|record| record.start < from);
            let Some(claim) = kept.claim(later, bounds) else { break };
            drop(kept);
            let run = self.keep(&claim, read(claim.range.clone()));
            if claim.range.contains(&at) {
                return run;
            }
            // Damaged entries may be out of order, and must not make this loop endless.
            if run.is_none() || claim.range.end <= from {
                break;
            }
            from = claim.range.end;
        }
        if lock(&self.kept).slot_of(at)?.run.is_none() {
            // The owner of the claim may need this core to finish.
            std::thread::yield_now();
        }
        let claim = {
            let kept = lock(&self.kept);
            match kept.slot_of(at)? {
                CacheSlot { run: Some(run), .. } => return Some(Arc::clone(run)),
                CacheSlot { range, run: None, .. } => {
                    ClaimedRange { range: range.clone(), cuts: kept.cuts }
                }
            }
        };
        // A failure must not end the claim, because its owner may be allowed to wait for the disk.
        self.keep(&claim, Some(read(claim.range.clone())?))
    }

    /// Ends a claim and returns its run, which is `None` if it could not be read.
    fn keep(&self, claim: &ClaimedRange, run: Option<PropertyRun>) -> Option<Arc<PropertyRun>> {
        let (run, start) = (run.map(Arc::new), claim.range.start);
        let mut kept = lock(&self.kept);
        // A second reader may have ended the claim.
        let is_claimed = |slot: &CacheSlot| slot.range == claim.range && slot.run.is_none();
        if kept.cuts != claim.cuts || !kept.slots.get(&start).is_some_and(is_claimed) {
            return run;
        }
        let Some(run) = run else {
            kept.slots.remove(&start);
            return None;
        };
        assert!(run.range.start == start && run.range.end <= claim.range.end);
        let range = run.range.clone();
        kept.slots.insert(
            start,
            CacheSlot { range, ends_with_record: true, run: Some(Arc::clone(&run)) },
        );
        kept.order.push_back(start);
        kept.memory += run.memory();
        while kept.memory > self.capacity
            && let Some(oldest) = kept.order.pop_front()
        {
            let gone = kept.slots.remove(&oldest).and_then(|slot| slot.run);
            kept.memory -= gone.map_or(0, |run| run.memory());
        }
        Some(run)
    }
}

impl CommitLog {
    fn property_run(
        &self,
        records: impl Iterator<Item = Range<u64>> + Clone,
        wait: BlockingMode,
    ) -> Option<Arc<PropertyRun>> {
        let base = self.file_of(records.clone().next()?.start)?;
        let bounds = base..self.cold_end().clamp(base, base + self.file_size);
        self.blocks.properties.get(records, &bounds, |Range { start, end }| {
            self.check_range(start, end).ok()?;
            let mut buffer = READ_BUFFER.take();
            buffer.resize(READ_CHUNK_BYTES as usize + CACHE_LINE, 0);
            // The kernel copies faster if both sides have the same position in their cache lines.
            let skipped =
                ((start - base) as usize).wrapping_sub(buffer.as_ptr().addr()) % CACHE_LINE;
            let bytes = &mut buffer[skipped..][..(end - start) as usize];
            let read = self.read_file(base, start, bytes, wait);
            let run = read.ok().and_then(|()| PropertyRun::of(start, bytes));
            READ_BUFFER.set(buffer);
            run
        })
    }
}

/// Reads the properties of one queue's records, in the order of the log.
#[derive(Default)]
pub(crate) struct PropertyReader {
    /// The next records: their range in the log, and the range of their properties in `run`.
    loaded: VecDeque<(Range<u64>, Range<usize>)>,
    run: Option<Arc<PropertyRun>>,
}

impl PropertyReader {
    /// Loads the properties of the first of `records`, and of the following ones that are in the same
    /// run. Loads nothing if that run cannot be read; the caller must then read the record alone.
    pub(crate) fn load(
        &mut self,
        log: &CommitLog,
        records: impl Iterator<Item = Range<u64>> + Clone,
        wait: BlockingMode,
    ) {
        self.loaded.clear();
        self.run = log.property_run(records.clone(), wait);
        let Some(run) = &self.run else { return };
        prefetch(&run.ends);
        let mut ends = run
            .ends
            .iter()
            .map(|(log, bytes)| (run.range.start + u64::from(*log), *bytes as usize));
        let mut before = (run.range.start, 0);
        for record in records.take_while(|record| run.range.contains(&record.start)) {
            if before.0 < record.start {
                before = ends.find(|end| end.0 >= record.start).unwrap_or(before);
            }
            let Some(end) = ends.next().filter(|end| (before.0..end.0) == record) else { break };
            self.loaded.push_back((record, before.1..end.1));
            before = end;
        }
        for (_, properties) in self.loaded.iter().take(CPU_PREFETCH_DISTANCE) {
            prefetch(&run.bytes[properties.clone()]);
        }
    }

    /// Returns the properties of `record` if they are loaded. Forgets it and the earlier records.
    #[inline]
    pub(crate) fn take(&mut self, record: &Range<u64>) -> Option<Properties<'_>> {
        let (_, properties) =
            std::iter::from_fn(|| self.loaded.pop_front()).find(|loaded| loaded.0 == *record)?;
        let bytes = &self.run.as_ref()?.bytes;
        if let Some((_, later)) = self.loaded.get(CPU_PREFETCH_DISTANCE - 1) {
            prefetch(&bytes[later.clone()]);
        }
        Some(Properties::new(&bytes[properties]))
    }
}

/// Asks the processor to fetch `items`. A run has usually left its caches, and waiting for the
/// memory would take longer than the filter.
#[inline]
fn prefetch<T>(items: &[T]) {
    /// The processor notices a longer sequence by itself.
    const PREFETCHED_CACHE_LINES_MAX: usize = 32;
    for nth in
        (0..items.len()).step_by(CACHE_LINE / size_of::<T>()).take(PREFETCHED_CACHE_LINES_MAX)
    {
        prefetch_index(items, nth);
    }
    prefetch_index(items, items.len().saturating_sub(1));
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const SIZE: u64 = 1024;
    const BOUNDS: Range<u64> = 1 << 20..1 << 30;

    /// The records of one of eight queues that take turns, from the start of [`BOUNDS`].
    fn records(queue: u64) -> impl Iterator<Item = Range<u64>> + Clone {
        (0..800).map(move |nth| BOUNDS.start + (nth * 8 + queue) * SIZE).map(|at| at..at + SIZE)
    }

    fn run(range: Range<u64>) -> Option<PropertyRun> {
        Some(PropertyRun { range, ends: [].into(), bytes: [].into() })
    }

    fn slots(cache: &PropertyCache) -> Vec<(Range<u64>, bool)> {
        let kept = lock(&cache.kept);
        kept.slots.values().map(|slot| (slot.range.clone(), slot.run.is_some())).collect()
    }

    #[test]
    fn a_reader_that_meets_another_one_reads_the_next_run() {
        let cache = PropertyCache::new(1 << 20);
        let first = lock(&cache.kept).claim(records(0), &BOUNDS).expect("the cache is empty");
        let reads = RefCell::new(Vec::new());
        let found = cache.get(records(1), &BOUNDS, |range| {
            // The owner of the first claim finishes meanwhile.
            cache.keep(&first, run(first.range.clone()));
            reads.borrow_mut().push(range.clone());
            run(range)
        });
        assert_eq!(found.expect("the first run is read").range, first.range);
        let [second] = &reads.take()[..] else { panic!("one read is enough") };
        assert!(
            second.start == first.range.end && second.end - second.start > READ_CHUNK_BYTES / 2
        );
        assert_eq!(slots(&cache), [(first.range, true), (second.clone(), true)]);
    }

    #[test]
    fn a_run_is_not_read_twice_while_there_are_other_runs_to_read() {
        let cache = PropertyCache::new(1 << 20);
        let slow = lock(&cache.kept).claim(records(0), &BOUNDS).expect("the cache is empty");
        let reads = Cell::new(0);
        cache.get(records(1), &BOUNDS, |range| {
            assert_ne!(range, slow.range);
            reads.set(reads.get() + 1);
            if reads.get() == 3 {
                cache.keep(&slow, run(slow.range.clone()));
            }
            run(range)
        });
        assert_eq!(reads.get(), 3);
    }

    #[test]
    fn nobody_waits_for_a_claim_and_its_run_is_counted_once() {
        let cache = PropertyCache::new(1 << 20);
        let stalled = lock(&cache.kept).claim(records(0), &BOUNDS).expect("the cache is empty");
        assert!(cache.get(records(1), &BOUNDS, |_| None).is_none());
        assert_eq!(slots(&cache), [(stalled.range.clone(), false)]);
        assert_eq!(cache.get(records(1), &BOUNDS, run).expect("it is read").range, stalled.range);
        let before = (slots(&cache), lock(&cache.kept).memory);
        cache.keep(&stalled, run(stalled.range.clone()));
        cache.keep(&stalled, None);
        assert_eq!((slots(&cache), lock(&cache.kept).memory), before);
    }

    #[test]
    fn a_short_pull_reads_a_whole_run_and_no_claim_begins_inside_a_record() {
        let cache = PropertyCache::new(1 << 20);
        let claim = |records| lock(&cache.kept).claim(records, &BOUNDS).expect("it is free").range;
        assert_eq!(claim(records(0).take(4)), BOUNDS.start..BOUNDS.start + READ_CHUNK_BYTES);
        assert_eq!(claim(records(3).take(800)).start, BOUNDS.start + READ_CHUNK_BYTES + 3 * SIZE);
    }

    #[test]
    fn a_run_that_was_read_before_a_cut_is_not_kept() {
        let cache = PropertyCache::new(1 << 20);
        let old = lock(&cache.kept).claim(records(0), &BOUNDS).expect("the cache is empty");
        cache.clear();
        lock(&cache.kept).claim(records(0), &BOUNDS).expect("the cache is empty again");
        cache.keep(&old, run(old.range.clone()));
        assert_eq!(slots(&cache), [(old.range, false)]);
    }

    #[test]
    fn damaged_entries_and_failed_reads_leave_no_claims_and_no_overlaps() {
        skua_seeds::each(20, |seed| {
            let random = RefCell::new(skua_seeds::Random(seed));
            let below = |end: u64| random.borrow_mut().below(end);
            let cache = PropertyCache::new(2000);
            let bounds = READ_CHUNK_BYTES..8 * READ_CHUNK_BYTES;
            for _ in 0..200 {
                let starts = std::iter::repeat_with(|| below(9 * READ_CHUNK_BYTES)).take(6);
                let records: Vec<_> =
                    starts.map(|at| at..at + below(READ_CHUNK_BYTES * 2) / 16).collect();
                cache.get(records.into_iter(), &bounds, |Range { start, end }| {
                    assert!(
                        bounds.start <= start && end <= bounds.end.min(start + READ_CHUNK_BYTES)
                    );
                    run(start..end - below(end - start)).filter(|_| below(4) > 0)
                });
                let slots = slots(&cache);
                assert!(slots.iter().all(|(_, is_read)| *is_read));
                assert!(slots.is_sorted_by(|a, b| a.0.end <= b.0.start), "{slots:?}");
            }
        });
    }
}
