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
/// Opening a file counts as this many bytes, because it reads about three random pages.
const OPEN_COST_BYTES: u64 = 64 << 10;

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
}

/// The entries that are not compared yet: at most one run for each loaded queue. The methods return
/// the cost of their reads, in bytes.
#[derive(Debug, Default)]
pub(crate) struct QueueScrub {
    runs: BTreeMap<u64, EntryRun>,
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
        };
        let run = self.runs.entry(queue.owner).or_insert_with(new_run);
        let Range { start, end } = run.entries;
        let fits = index == end
            && end - start < RUN_ENTRIES_MAX
            && index < queues.next_file(&queue, start);
        let ended = (!fits).then(|| std::mem::replace(run, new_run()));
        run.entries.end += 1;
        run.expected.add(entry);
        ended.map_or(Ok(0), |run| run.compare(queues))
    }

    /// Compares the remaining entries of one queue.
    pub(crate) fn finish_one(&mut self, queues: &ConsumeQueues) -> DiskResult<u64> {
        self.runs.pop_first().map_or(Ok(0), |(_, run)| run.compare(queues))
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
        let mut cost = bytes.len() as u64 + if is_open { 0 } else { OPEN_COST_BYTES };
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
            // The entry is compared with its own record, because the scrub may have read a record
            // of an earlier topic with this name.
            let Ok(matches) = queues.matches_record(queue, index) else { continue };
            let mut record = Vec::new();
            if !matches || has_tags_code && has_wrong_tags_code(queues, slot, &mut record) {
                queues.heal_entries(queue, &[slot.at(index)])?;
            }
            cost += record.len() as u64;
        }
        Ok(cost)
    }
}

/// False if the record cannot be read.
fn has_wrong_tags_code(queues: &ConsumeQueues, slot: RawQueueEntry, bytes: &mut Vec<u8>) -> bool {
    let (at, size) = (slot.physical_offset, Some(slot.size as usize));
    let is_read =
        !slot.is_blank() && is_found(queues.log.record_at(at, size, bytes)).unwrap_or(false);
    let right =
        Record::parse(bytes).ok().filter(|_| is_read).and_then(|it| queues.entry_of(&it, at));
    right.is_some_and(|(_, right)| right.tags_code != slot.tags_code)
}
