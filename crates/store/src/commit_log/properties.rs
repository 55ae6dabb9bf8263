//! A cache of the properties of old records, for filters.
//!
//! A filter looks at each record of a queue, and one system call for each would be most of its cost.
//! So one call reads a run of records of all queues. Only their properties are kept, because whole
//! records would leave the cache before the filters of the other queues reach them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use skua_protocol::properties::Properties;
use skua_protocol::record::{Peek, Record, next};
use skua_protocol::sync::lock;

use super::CommitLog;
use crate::disk::Wait;

/// Bytes of log that one call reads.
const RUN_LEN: u64 = 128 * 1024;

/// The properties of records that follow each other in the log.
#[derive(Debug)]
pub(crate) struct PropertyRun {
    /// The physical offsets of these records.
    range: Range<u64>,
    /// For each record: its end in `range`, and the end of its properties in `bytes`.
    ends: Box<[(u32, u32)]>,
    bytes: Box<[u8]>,
}

impl PropertyRun {
    /// Takes the intact records at the start of `log`, which begins at offset `start`.
    fn of(start: u64, log: &[u8]) -> Self {
        let (mut at, mut ends, mut bytes) = (0, Vec::new(), Vec::new());
        while let Ok(Peek::Message { size }) = next(&log[at..])
            && let Ok(record) = Record::parse(&log[at..at + size])
        {
            at += size;
            bytes.extend_from_slice(record.properties().encoded());
            ends.push((at as u32, bytes.len() as u32));
        }
        Self { range: start..start + at as u64, ends: ends.into(), bytes: bytes.into() }
    }

    /// Returns `None` if this run has no record of `size` bytes at offset `at`.
    pub(crate) fn get(&self, at: u64, size: u32) -> Option<Properties<'_>> {
        let start = u32::try_from(at.checked_sub(self.range.start)?).ok()?;
        let nth = self.ends.binary_search_by_key(&start.checked_add(size)?, |ends| ends.0).ok()?;
        let before = nth.checked_sub(1).map_or((0, 0), |before| self.ends[before]);
        let bytes = &self.bytes[before.1 as usize..self.ends[nth].1 as usize];
        (before.0 == start).then(|| Properties::new(bytes))
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.ends) + self.bytes.len()
    }
}

#[derive(Debug)]
pub(super) struct PropertyCache {
    capacity: usize,
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    /// By their first offset.
    runs: BTreeMap<u64, Arc<PropertyRun>>,
    /// The first offsets, in the order in which the runs were read.
    order: VecDeque<u64>,
    memory: usize,
    /// Counts how often the cache was cleared. A run whose read began before that is not cached.
    cuts: u64,
}

impl PropertyCache {
    /// A cache of at most this many bytes.
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, kept: Mutex::default() }
    }

    pub(super) fn clear(&self) {
        let mut kept = lock(&self.kept);
        *kept = Kept { cuts: kept.cuts + 1, ..Kept::default() };
    }

    fn keep(&self, run: &Arc<PropertyRun>, cuts: u64) {
        let mut kept = lock(&self.kept);
        // Two readers may have read the same run at the same time.
        if kept.cuts != cuts || kept.runs.contains_key(&run.range.start) {
            return;
        }
        kept.runs.insert(run.range.start, Arc::clone(run));
        kept.order.push_back(run.range.start);
        kept.memory += run.memory();
        while kept.memory > self.capacity
            && let Some(oldest) = kept.order.pop_front()
        {
            kept.memory -= kept.runs.remove(&oldest).map_or(0, |run| run.memory());
        }
    }
}

impl CommitLog {
    /// Returns a run that probably has the record at offset `at`. With `None`, the caller must read
    /// that record alone.
    pub(crate) fn property_run(
        &self,
        at: u64,
        wait: Wait,
        buffer: &mut Vec<u8>,
    ) -> Option<Arc<PropertyRun>> {
        let (cache, base) = (&self.blocks.properties, self.file_of(at)?);
        let (start, end, cuts) = {
            let kept = lock(&cache.kept);
            let before = kept.runs.range(..=at).next_back().map(|(_, run)| run);
            if let Some(run) = before.filter(|run| at < run.range.end) {
                return Some(Arc::clone(run));
            }
            // A gap after the last run would cost the other queues one more call.
            let near = before.map(|run| run.range.end).filter(|end| at - end < RUN_LEN / 4);
            let start = near.filter(|end| *end >= base).unwrap_or(at);
            (start, kept.runs.range(at..).next().map_or(u64::MAX, |(next, _)| *next), kept.cuts)
        };
        let end = end.min(start + RUN_LEN).min(base + self.file_size).min(self.cold_end());
        if at >= end {
            return None;
        }
        buffer.clear();
        self.read_into(start, (end - start) as usize, wait, buffer).ok()?;
        let run = Arc::new(PropertyRun::of(start, buffer));
        if !run.range.is_empty() {
            cache.keep(&run, cuts);
        }
        Some(run)
    }
}
