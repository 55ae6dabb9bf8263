//! Compares the entries of the queues with the records that the scrub reads.
//!
//! A read cannot notice a wrong tags code, because its filter then skips the record. But neighbours
//! in the log belong to different queues, so a look at each record's entry would open a file and
//! read a random page. So the scrub keeps a checksum of the right entries of each queue, and reads
//! many entries at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use skua_protocol::QueueId;
use skua_protocol::names::SCHEDULE_TOPIC;
use skua_protocol::record::Record;

use super::entry::{ENTRY_LEN, RawQueueEntry};
use super::{ConsumeQueue, ConsumeQueues, gets_queue_entry};
use crate::disk::{BlockingMode, DiskResult};
use crate::error::is_found;

/// The most entries that are compared at a time.
const RUN_ENTRIES_MAX: u64 = 4096;
/// The most bytes of their records. The scrub reads these records again if a checksum differs.
const RUN_RECORD_BYTES_MAX: u64 = 4 << 20;
/// A read counts as at least this many bytes, because it is a random one.
const READ_COST_BYTES_MIN: u64 = 8 << 10;
/// A read counts as at least this many bytes if it opens the file. That reads about three pages.
const OPEN_COST_BYTES_MIN: u64 = 64 << 10;

/// CRC-32 of the two parts of some entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct EntryChecksums {
    locations: u32,
    tags: u32,
}

impl EntryChecksums {
    fn add(&mut self, entry: RawQueueEntry) {
        let bytes = entry.encode();
        let (location, tags) = bytes.split_at(ENTRY_LEN - size_of::<i64>());
        for (sum, bytes) in [(&mut self.locations, location), (&mut self.tags, tags)] {
            let mut hasher = crc32fast::Hasher::new_with_initial(*sum);
            hasher.update(bytes);
            *sum = hasher.finalize();
        }
    }
}

/// Successive entries in one file of a queue, and their checksums according to the log.
#[derive(Debug)]
struct EntryRun {
    queue: Arc<ConsumeQueue>,
    entries: Range<u64>,
    expected: EntryChecksums,
    record_bytes: u64,
}

/// The entries that are not compared yet: at most one run for each loaded queue. The methods return
/// the cost of their reads, in bytes.
#[derive(Debug, Default)]
pub(crate) struct QueueScrub {
    /// By [`ConsumeQueue::owner`].
    runs: BTreeMap<u64, EntryRun>,
    /// The queues take turns. This one is next.
    next_owner: u64,
}

impl QueueScrub {
    pub(crate) fn is_done(&self) -> bool {
        self.runs.is_empty()
    }

    /// Notes an intact record, if its queue is loaded and its entry is in a file.
    pub(crate) fn add(&mut self, queues: &ConsumeQueues, record: &Record<'_>) -> DiskResult<u64> {
        let queue = queues.get_loaded(record.topic(), QueueId(record.queue_id() as u32));
        let queue = queue.filter(|queue| !queue.is_batch() && gets_queue_entry(record.sys_flag()));
        let entry = queues.entry_of(record, record.physical_offset() as u64);
        let Some((queue, (index, entry))) = queue.zip(entry) else { return Ok(0) };
        if !written_entries(&queue).contains(&index) {
            return Ok(0);
        }
        let new_run = || EntryRun {
            queue: Arc::clone(&queue),
            entries: index..index,
            expected: EntryChecksums::default(),
            record_bytes: 0,
        };
        let run = self.runs.entry(queue.owner).or_insert_with(new_run);
        let Range { start, end } = run.entries;
        let fits = index == end
            && end - start < RUN_ENTRIES_MAX
            && run.record_bytes < RUN_RECORD_BYTES_MAX
            && index < queues.next_file(&queue, start);
        let ended = (!fits).then(|| std::mem::replace(run, new_run()));
        run.entries.end += 1;
        run.record_bytes += record.size() as u64;
        run.expected.add(entry);
        ended.map_or(Ok(0), |run| run.compare(queues))
    }

    /// Compares the runs of the next queues, until that has cost `bytes`.
    pub(crate) fn compare_some(&mut self, queues: &ConsumeQueues, bytes: u64) -> DiskResult<u64> {
        let mut cost = 0;
        while cost < bytes {
            let next = self.runs.range(self.next_owner..).chain(&self.runs).next();
            let Some(run) = next.map(|(owner, _)| *owner).and_then(|it| self.runs.remove(&it))
            else {
                break;
            };
            self.next_owner = run.queue.owner + 1;
            cost += run.compare(queues)?;
        }
        Ok(cost)
    }
}

/// The queue offsets whose entries are in files, and have not expired.
fn written_entries(queue: &ConsumeQueue) -> Range<u64> {
    let state = queue.state();
    queue.min()..queue.max() - state.unwritten as u64
}

impl EntryRun {
    /// Reads the entries, and rebuilds the wrong ones.
    fn compare(&self, queues: &ConsumeQueues) -> DiskResult<u64> {
        let (queue, Range { start, end }) = (&self.queue, self.entries.clone());
        if queue.is_deleted() || end <= queue.min() {
            return Ok(0);
        }
        // Expired entries are read, too, because the checksums include them.
        let at = start * ENTRY_LEN as u64;
        let mut bytes = vec![0; (end - start) as usize * ENTRY_LEN];
        let is_open = queues.open_file(queue, queues.base(queue, at)).is_some();
        let cost_min = if is_open { READ_COST_BYTES_MIN } else { OPEN_COST_BYTES_MIN };
        let mut cost = cost_min.max(bytes.len() as u64);
        let read = queues.read(queue, at, &mut bytes, BlockingMode::ForDisk).or_else(|_| {
            queues.restore_files(queue, start..end)?;
            queues.read(queue, at, &mut bytes, BlockingMode::ForDisk)
        });
        if read.is_err() {
            // The file may have expired meanwhile.
            return Ok(cost);
        }
        let slots = bytes.as_chunks::<ENTRY_LEN>().0.iter().map(RawQueueEntry::decode);
        let mut found = EntryChecksums::default();
        slots.clone().for_each(|slot| found.add(slot));
        let has_right_locations = found.locations == self.expected.locations;
        if has_right_locations && found.tags == self.expected.tags {
            return Ok(cost);
        }
        for (slot, index) in slots.zip(start..end) {
            // Delivery times depend on the delay levels, which may have changed.
            let has_tags_code = !slot.at(index).has_extension() && queue.topic != SCHEDULE_TOPIC;
            if has_right_locations && !has_tags_code || !written_entries(queue).contains(&index) {
                continue;
            }
            let matches = || queues.matches_record(queue, index).ok();
            let Some(matches) = has_right_locations.then_some(true).or_else(matches) else {
                continue;
            };
            if !matches || has_tags_code && has_wrong_tags_code(queues, slot) {
                queues.heal_entries(queue, &[slot.at(index)])?;
            }
            cost += if matches && !slot.is_blank() { slot.size as u64 } else { 0 };
            if cost > 4 * RUN_RECORD_BYTES_MAX {
                // The run is from an earlier topic with this name. These entries get their own run.
                break;
            }
        }
        Ok(cost)
    }
}

/// False if the record cannot be read.
fn has_wrong_tags_code(queues: &ConsumeQueues, slot: RawQueueEntry) -> bool {
    let (at, mut bytes) = (slot.physical_offset, Vec::new());
    let mut read = || is_found(queues.log.record_at(at, Some(slot.size as usize), &mut bytes));
    if slot.is_blank() || !read().unwrap_or(false) {
        return false;
    }
    let right = Record::parse(&bytes).ok().and_then(|record| queues.entry_of(&record, at));
    right.is_some_and(|(_, right)| right.tags_code != slot.tags_code)
}
