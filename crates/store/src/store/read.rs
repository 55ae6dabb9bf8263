//! Reading messages of a queue for consumers: first select the entries, then read their records.
//! The limits are RocketMQ's.

mod check;
mod repair;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use skua_protocol::properties::Properties;
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};

use super::Store;
use crate::commit_log::{CachedBlock, PropertyReader, should_read_blocks};
use crate::consume_queue::tags_code;
use crate::consume_queue::{ConsumeQueue, ConsumeQueueEntry};
use crate::disk::{BlockingMode, DiskError, DiskResult};
use crate::error::ReadError;
use crate::options::TransferLimits;
use check::{are_records, keep_records};

/// Queue entries read at first, and later at a time. Only a filter needs the later ones.
const FIRST_READ_ENTRIES: usize = 64;
const LATER_READ_ENTRIES: usize = 1024;
/// Largest memory reserved for an answer before its records are read, because a damaged entry may
/// claim any size.
const PREALLOCATED_BYTES_MAX: usize = 1 << 20;

/// Result of a read (Java: `GetMessageStatus`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadStatus {
    Found,
    /// There are messages, but the filter accepted none.
    NoMatchedMessage,
    /// The log no longer has the records.
    MessageWasRemoving,
    /// The queue entries cannot be read.
    OffsetFoundNull,
    /// The requested offset is greater than that of the next message.
    OffsetOverflowBadly,
    /// The requested offset is that of the next message, which does not exist yet.
    OffsetOverflowOne,
    OffsetTooSmall,
    NoMatchedLogicQueue,
    #[default]
    NoMessageInQueue,
    /// The broker has reset the consumer's offset. The store never returns this.
    OffsetReset,
}

impl ReadStatus {
    /// Returns Java's name of the status, which clients get as the remark.
    pub fn name(self) -> &'static str {
        match self {
            Self::Found => "FOUND",
            Self::NoMatchedMessage => "NO_MATCHED_MESSAGE",
            Self::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
            Self::OffsetFoundNull => "OFFSET_FOUND_NULL",
            Self::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
            Self::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
            Self::OffsetTooSmall => "OFFSET_TOO_SMALL",
            Self::NoMatchedLogicQueue => "NO_MATCHED_LOGIC_QUEUE",
            Self::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
            Self::OffsetReset => "OFFSET_RESET",
        }
    }
}

/// Limits set by the reader, in addition to those of the store. At least one message is returned if
/// there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    pub max_messages: u32,
}

/// The answer to a read. Offsets have the types of the client protocol.
#[derive(Clone, Debug, Default)]
pub struct ReadResult {
    pub status: ReadStatus,
    /// The offset for the next read.
    pub next_offset: i64,
    pub min_offset: i64,
    pub max_offset: i64,
    /// The records, one after the other.
    pub body: Bytes,
    /// Number of messages. A record of a batch topic may contain several.
    pub count: u32,
    /// Bytes of log between the last entry that was checked and the end of the log; 0 if none was
    /// checked.
    pub behind: u64,
    /// The reader is so far behind that its messages are probably not in the page cache, so a slave
    /// should serve it.
    pub suggest_slave: bool,
}

impl Store {
    /// Reads messages of a queue from queue offset `from` on whose entries `keep` accepts. May wait
    /// for the disk.
    ///
    /// `keep` always sees the tags code of the message, also if it is in an extension file.
    pub fn read(
        &self,
        topic: &str,
        queue_id: QueueId,
        from: i64,
        limits: ReadLimits,
        keep: &mut dyn FnMut(&ConsumeQueueEntry) -> bool,
    ) -> ReadResult {
        let keep = ReadFilters { entry: keep, more: ExtraFilters::default() };
        let queue = self.queues.find(topic, queue_id).map_err(|_| WouldBlock);
        let read = queue.and_then(|it| {
            self.read_queue(&it, from, it.max(), limits, BlockingMode::ForDisk, keep)
        });
        read.unwrap_or_else(|WouldBlock| unreadable(from))
    }

    /// Like [`read`](Self::read), for consumers: the queue ends at [`consumable_end`](Self::consumable_end).
    /// Messages must also pass the filters in `more`. Records that no longer exist are not filtered.
    pub fn read_filtered(
        &self,
        topic: &str,
        queue_id: QueueId,
        from: i64,
        limits: ReadLimits,
        keep: &mut dyn FnMut(&ConsumeQueueEntry) -> bool,
        more: ExtraFilters<'_>,
    ) -> ReadResult {
        let keep = ReadFilters { entry: keep, more };
        let Ok(queue) = self.queues.find(topic, queue_id) else { return unreadable(from) };
        let mut max = queue.max();
        if let Some(withheld) = self.withheld_from(&queue) {
            let Ok(end) = self.offset_by_position(topic, queue_id, withheld) else {
                return unreadable(from);
            };
            // A consumer that has got later messages from a slave keeps its offset.
            max = end.0.max(max.min(from.max(0) as u64));
        }
        let read = self.read_queue(&queue, from, max, limits, BlockingMode::ForDisk, keep);
        read.unwrap_or_else(|WouldBlock| unreadable(from))
    }

    /// Like [`read_filtered`](Self::read_filtered), but returns `None` if it would have to wait for the
    /// disk.
    pub fn read_cached(
        &self,
        topic: &str,
        queue_id: QueueId,
        from: i64,
        limits: ReadLimits,
        keep: &mut dyn FnMut(&ConsumeQueueEntry) -> bool,
        more: ExtraFilters<'_>,
    ) -> Option<ReadResult> {
        let queue = self.queues.get_loaded(topic, queue_id)?;
        if self.withheld_from(&queue).is_some() {
            return None;
        }
        let keep = ReadFilters { entry: keep, more };
        self.read_queue(&queue, from, queue.max(), limits, BlockingMode::Never, keep).ok()
    }

    /// Reads as if the queue ended at `max`.
    fn read_queue(
        &self,
        queue: &Arc<ConsumeQueue>,
        from: i64,
        max: u64,
        limits: ReadLimits,
        wait: BlockingMode,
        mut keep: ReadFilters<'_, '_>,
    ) -> Result<ReadResult, WouldBlock> {
        if !self.retention.is_tiered() {
            return self.read_once(queue, from, max, limits, wait, &mut keep);
        }
        // A read skips the records of a file that is deleted meanwhile, but the object store has them.
        loop {
            let log_start = self.log.min();
            if !self.follow_deletions(queue, wait) {
                return Err(WouldBlock);
            }
            let read = self.read_once(queue, from, max, limits, wait, &mut keep)?;
            if self.log.min() == log_start {
                return Ok(read);
            }
        }
    }

    fn read_once(
        &self,
        queue: &Arc<ConsumeQueue>,
        from: i64,
        max: u64,
        limits: ReadLimits,
        wait: BlockingMode,
        keep: &mut ReadFilters<'_, '_>,
    ) -> Result<ReadResult, WouldBlock> {
        let compacted = self.compacted(queue, wait).map_err(|_| WouldBlock)?;
        let kept_from = compacted.as_ref().map(|file| file.first.unwrap_or(file.until));
        if let Ok(from) = u64::try_from(from)
            && compacted.as_ref().is_none_or(|file| from >= file.until)
            && self.awaits_compacted(queue, from, wait).map_err(|_| WouldBlock)?
        {
            return Ok(empty(ReadStatus::OffsetFoundNull, from, kept_from.unwrap_or(0), max));
        }
        let min = kept_from.unwrap_or(queue.min());
        let bounds = |status, next| empty(status, next, min, max);
        let from = match u64::try_from(from) {
            _ if max == 0 => return Ok(bounds(ReadStatus::NoMessageInQueue, 0)),
            Err(_) => return Ok(bounds(ReadStatus::OffsetTooSmall, min)),
            Ok(from) if from < min => return Ok(bounds(ReadStatus::OffsetTooSmall, min)),
            Ok(from) if from == max => return Ok(bounds(ReadStatus::OffsetOverflowOne, from)),
            Ok(from) if from > max => return Ok(bounds(ReadStatus::OffsetOverflowBadly, max)),
            Ok(from) => from,
        };
        if let Some(file) = compacted.filter(|file| from < file.until) {
            let read = self.read_compacted(queue, &file, from, limits, wait, keep);
            return read.or_else(|cause| match wait {
                BlockingMode::Never if cause.would_block() => Err(WouldBlock),
                _ => {
                    skua_coverage::warn!(%cause, "the compacted file of a queue cannot be read");
                    Ok(bounds(
                        ReadStatus::OffsetFoundNull,
                        if cause.hides_content() { from } else { file.until },
                    ))
                }
            });
        }
        let mut selected = self.select(queue, from, max, limits, wait, keep);
        if queue.is_batch()
            && let Ok(first) = &selected
        {
            let (read, wrong) = self.collect(queue, first, min, max, wait)?;
            if wrong.is_empty() {
                return Ok(read);
            }
            // Repair the records first; otherwise damaged records would lose their entries.
            let waits = wait == BlockingMode::ForDisk && !self.heal_records(&wrong).is_empty();
            if !waits && self.heal_batches(queue, &wrong, wait)? {
                // The repaired entries may have other queue offsets.
                selected = self.select(queue, from, max, limits, wait, keep);
            }
        }
        match selected {
            Ok(selected) => self.collect_whole(queue, selected, min, max, wait),
            Err(cause) if wait == BlockingMode::Never && cause.would_block() => Err(WouldBlock),
            Err(cause) if cause.is_temporary() => Ok(bounds(ReadStatus::OffsetFoundNull, from)),
            Err(cause) => {
                let (topic, id) = (queue.topic(), queue.id().0);
                skua_coverage::warn!(topic, queue = id, from, %cause, "queue entries cannot be read");
                let next =
                    if cause.hides_content() { from } else { self.queues.next_file(queue, from) };
                Ok(bounds(ReadStatus::OffsetFoundNull, next.min(max)))
            }
        }
    }

    /// Returns true if the message is probably in the page cache, judged by its distance from the
    /// end of the log. Returns false if there is no such message (Java:
    /// `checkInMemByConsumeOffset`).
    pub fn in_memory(&self, topic: &str, queue_id: QueueId, offset: QueueOffset) -> bool {
        let queue = self.queues.find(topic, queue_id).ok().filter(|it| offset.0 >= it.min());
        let entry =
            queue.and_then(|it| self.queues.entry(&it, offset.0, BlockingMode::ForDisk).ok()?);
        entry.is_some_and(|entry| {
            self.distance_to_end(entry.physical_offset).0 <= self.memory_bytes()
        })
    }

    /// Selects entries until a limit is reached.
    fn select(
        &self,
        queue: &Arc<ConsumeQueue>,
        from: u64,
        max: u64,
        limits: ReadLimits,
        wait: BlockingMode,
        keep: &mut ReadFilters<'_, '_>,
    ) -> DiskResult<SelectedEntries> {
        let rules = &self.options.transfer;
        let log_end = self.log.appended();
        let scan_max = (rules.scan_bytes / 20).max(u64::from(limits.max_messages)).max(1);
        let end = max.min(from.saturating_add(scan_max));
        let mut wanted = limits.max_messages.clamp(1, FIRST_READ_ENTRIES as u32) as usize;
        let mut selected = SelectedEntries {
            entries: Vec::new(),
            messages: 0,
            bytes: 0,
            next: from,
            last_looked_at: None,
        };
        let mut chunk = Vec::with_capacity(wanted);
        let mut filter_state = PropertyFilterState {
            is_dense: false,
            reader: <_>::default(),
            wait,
            buffer: Vec::new(),
        };
        let memory_bytes = self.memory_bytes();
        'chunks: while selected.next < end {
            let count = wanted.min((end - selected.next) as usize);
            self.whole_entries(queue, selected.next, count, wait, &mut chunk)?;
            let (Some(first), Some(last)) = (chunk.first(), chunk.last()) else { break };
            let (first, last) = (first.physical_offset.0, last.physical_offset.0);
            filter_state.is_dense = should_read_blocks(first, last, chunk.len());
            for nth in 0..chunk.len() {
                let mut entry = chunk[nth];
                let physical_offset = entry.physical_offset.0;
                let in_memory = log_end.saturating_sub(physical_offset) <= memory_bytes;
                let (count_max, bytes_here) = if in_memory {
                    (rules.count_in_memory, rules.bytes_in_memory)
                } else {
                    (rules.count_on_disk, rules.bytes_on_disk)
                };
                let messages = selected.messages + u32::from(entry.messages);
                let bytes = selected.bytes + u64::from(entry.size);
                if !selected.entries.is_empty()
                    && (messages > limits.max_messages
                        || selected.messages >= count_max
                        || bytes > bytes_here)
                {
                    break 'chunks;
                }
                // Always advance, even if the entry is damaged.
                let after = entry.queue_offset.0.saturating_add(u64::from(entry.messages));
                selected.next = after.min(max).max(selected.next + 1);
                selected.last_looked_at = Some(physical_offset);
                let (mut may_be_taken, mut is_damaged) = (true, false);
                if entry.has_extension()
                    && let Some(unit) = self.queues.unit(queue, entry.tags_code, wait)?
                {
                    entry.tags_code = unit.tags_code;
                    if let Some(keep_bits) = &mut keep.more.bits {
                        may_be_taken = keep_bits(Millis(unit.store_time), &unit.bits);
                    }
                } else if entry.has_extension() {
                    if wait == BlockingMode::Never {
                        let path = self.log.path(physical_offset);
                        return Err(DiskError::new("read", &path, io::ErrorKind::WouldBlock));
                    }
                    let tags_code = self.tags_code_of_record(&entry);
                    (entry.tags_code, is_damaged) = (tags_code.unwrap_or(0), tags_code.is_none());
                }
                if may_be_taken
                    && ((keep.entry)(&entry) || is_damaged)
                    && self.keeps_record(keep, &chunk[nth..], &mut filter_state)?
                {
                    selected.bytes = bytes;
                    selected.messages += u32::from(entry.messages);
                    selected.entries.push(entry);
                }
            }
            if (selected.entries.len() as u64) < (selected.next - from) / 2 {
                wanted = LATER_READ_ENTRIES;
            }
        }
        Ok(selected)
    }

    /// Reads the records, adjacent ones in one read. Also returns the entries that do not match
    /// their records.
    fn collect(
        &self,
        queue: &ConsumeQueue,
        selected: &SelectedEntries,
        min: u64,
        max: u64,
        wait: BlockingMode,
    ) -> Result<(ReadResult, Vec<ConsumeQueueEntry>), WouldBlock> {
        let last = selected.last_looked_at.map(PhysicalOffset);
        let (behind, suggest_slave) = last.map_or((0, false), |at| self.distance_to_end(at));
        let mut read = ReadResult {
            behind,
            suggest_slave,
            ..empty(ReadStatus::NoMatchedMessage, selected.next, min, max)
        };
        let together = |a: &ConsumeQueueEntry, b: &ConsumeQueueEntry| {
            a.physical_offset.plus(u64::from(a.size)) == b.physical_offset
        };
        let mut runs = selected.entries.chunk_by(together).peekable();
        let mut wrong = Vec::new();
        let Some(first) = runs.peek() else { return Ok((read, wrong)) };
        let first = first[0].physical_offset.0;
        read.status = ReadStatus::MessageWasRemoving;

        // A consumer that keeps up with one busy queue is the common case. It needs no copy.
        if let Some(run) = runs.next_if(|run| run.len() == selected.entries.len())
            && let Some(body) = self.log.hot_bytes(run[0].physical_offset.0, len_of(run))
            && are_records(queue, run, &body)
        {
            (read.status, read.count, read.body) = (ReadStatus::Found, selected.messages, body);
            return Ok((read, wrong));
        }
        if wait == BlockingMode::ForDisk {
            self.log.will_need(first);
        }
        let mut body = Vec::with_capacity((selected.bytes as usize).min(PREALLOCATED_BYTES_MAX));
        let last = selected.entries.last().map_or(first, |entry| entry.physical_offset.0);
        let count = selected.entries.chunk_by(together).count();
        let mut fetch = FetchStrategy {
            by_blocks: should_read_blocks(first, last, count),
            last: None,
            wait,
            has_failed: false,
        };
        'runs: for run in selected.entries.chunk_by(together) {
            if self.fetch(run, &mut fetch, &mut body)? {
                read.count += keep_records(queue, run, &mut body, &mut wrong);
                continue;
            }
            // Read them one by one, so that one wrong entry does not hide the others.
            for entry in run.chunks(1) {
                if run.len() > 1 && self.fetch(entry, &mut fetch, &mut body)? {
                    read.count += keep_records(queue, entry, &mut body, &mut wrong);
                } else if fetch.has_failed {
                    if wait == BlockingMode::Never {
                        return Err(WouldBlock);
                    }
                    // Another broker may have the bytes of a bad sector.
                    self.heal_records(entry);
                    (read.status, read.next_offset) =
                        (ReadStatus::OffsetFoundNull, entry[0].queue_offset.0 as i64);
                    break 'runs;
                } else if entry[0].physical_offset.0 >= self.log.min() {
                    wrong.extend_from_slice(entry);
                }
            }
        }
        if read.count > 0 {
            read.status = ReadStatus::Found;
            read.body = body.into();
        }
        Ok((read, wrong))
    }

    /// Appends the records of adjacent entries to `body`. Returns false if they cannot be read.
    fn fetch(
        &self,
        run: &[ConsumeQueueEntry],
        how: &mut FetchStrategy,
        body: &mut Vec<u8>,
    ) -> Result<bool, WouldBlock> {
        let start = body.len();
        let (at, len, wait) = (run[0].physical_offset.0, len_of(run), how.wait);
        let read = if how.by_blocks {
            self.log.read_by_blocks(at, len, wait, &mut how.last, body)
        } else {
            self.log.read_scattered(at, len, wait, body)
        };
        how.has_failed = matches!(&read, Err(ReadError::Disk(cause)) if cause.hides_content() && !cause.waits_for_copy());
        match read {
            Ok(()) => return Ok(true),
            Err(ReadError::NotThere { .. }) => {}
            Err(ReadError::Disk(cause)) if wait == BlockingMode::Never && cause.would_block() => {
                return Err(WouldBlock);
            }
            Err(ReadError::Disk(cause)) if cause.waits_for_copy() => {}
            Err(cause) => skua_coverage::warn!(%cause, "records cannot be read"),
        }
        body.truncate(start);
        Ok(false)
    }

    /// Returns true if the filter accepts the record of the first of `entries`. The caller will
    /// probably ask for the others next.
    fn keeps_record(
        &self,
        keep: &mut ReadFilters<'_, '_>,
        entries: &[ConsumeQueueEntry],
        filter_state: &mut PropertyFilterState,
    ) -> DiskResult<bool> {
        let Some(keep_record) = &mut keep.more.record else { return Ok(true) };
        let records = entries.iter().map(|entry| {
            entry.physical_offset.0..entry.physical_offset.0.saturating_add(entry.size.into())
        });
        let Some(record) = records.clone().next() else { return Ok(true) };
        if let Some(properties) = filter_state.reader.take(&record) {
            return Ok(keep_record(properties));
        }
        let (at, size) = (record.start, entries[0].size as usize);
        let hot = self.log.hot_bytes(at, size);
        if hot.is_none() && filter_state.is_dense {
            filter_state.reader.load(&self.log, records, filter_state.wait);
            match filter_state.reader.take(&record) {
                Some(properties) => return Ok(keep_record(properties)),
                // The next runs may be damaged as well, or not in the page cache.
                None => filter_state.is_dense = false,
            }
        }
        let bytes = match &hot {
            Some(bytes) => bytes,
            None => {
                filter_state.buffer.clear();
                match self.log.read_into(at, size, filter_state.wait, &mut filter_state.buffer) {
                    Ok(()) => filter_state.buffer.as_slice(),
                    // The next read may succeed, and the record would then pass unchecked.
                    Err(ReadError::Disk(cause)) if cause.would_block() || cause.hides_content() => {
                        return Err(cause);
                    }
                    Err(_) => return Ok(true),
                }
            }
        };
        Ok(Record::parse(bytes).map_or(true, |record| keep_record(record.properties())))
    }

    fn tags_code_of_record(&self, entry: &ConsumeQueueEntry) -> Option<i64> {
        let mut bytes = Vec::new();
        let size = Some(entry.size as usize);
        self.log.record_at(entry.physical_offset.0, size, &mut bytes).ok()?;
        let record = Record::parse(&bytes).ok()?;
        Some(tags_code(&record, &self.options.delay_levels))
    }

    /// The values of [`ReadResult::behind`] and [`ReadResult::suggest_slave`] for a reader at this offset.
    pub fn distance_to_end(&self, at: PhysicalOffset) -> (u64, bool) {
        let behind = self.log.appended().saturating_sub(at.0);
        (behind, behind > self.memory_bytes())
    }

    pub fn transfer_rules(&self) -> &TransferLimits {
        &self.options.transfer
    }

    /// Bytes before the end of the log that are assumed to be in the page cache.
    fn memory_bytes(&self) -> u64 {
        let rules = &self.options.transfer;
        rules.physical_memory / 100 * u64::from(rules.memory_percent)
    }
}

/// Error of a read that must not wait for the disk but would have to.
struct WouldBlock;

/// How the records of one read are read from the log.
struct FetchStrategy {
    /// The disk has refused the last read, so its records may be intact.
    has_failed: bool,
    by_blocks: bool,
    last: Option<CachedBlock>,
    wait: BlockingMode,
}

/// State for filters that need the properties of records.
struct PropertyFilterState {
    /// The records are so near to each other that whole runs are read.
    is_dense: bool,
    reader: PropertyReader,
    wait: BlockingMode,
    buffer: Vec<u8>,
}

/// A filter on the properties of a record. Returns true to accept the message.
pub type RecordFilter<'a> = &'a mut dyn FnMut(Properties<'_>) -> bool;

/// A filter on the store time and the bit map that are stored beside the queue entry. Returns false
/// if the message cannot match.
pub type BitMapFilter<'a> = &'a mut dyn FnMut(Millis, &[u8]) -> bool;

/// Filters beyond the one on queue entries.
#[derive(Default)]
pub struct ExtraFilters<'a> {
    pub bits: Option<BitMapFilter<'a>>,
    pub record: Option<RecordFilter<'a>>,
}

impl ExtraFilters<'_> {
    /// Lends the filters to one read.
    pub fn by_ref(&mut self) -> ExtraFilters<'_> {
        ExtraFilters {
            bits: self.bits.as_mut().map(|it| &mut **it as BitMapFilter<'_>),
            record: self.record.as_mut().map(|it| &mut **it as RecordFilter<'_>),
        }
    }
}

/// All filters of one read.
pub(crate) struct ReadFilters<'e, 'm> {
    pub entry: &'e mut dyn FnMut(&ConsumeQueueEntry) -> bool,
    pub more: ExtraFilters<'m>,
}

struct SelectedEntries {
    entries: Vec<ConsumeQueueEntry>,
    messages: u32,
    bytes: u64,
    next: u64,
    last_looked_at: Option<u64>,
}

fn unreadable(from: i64) -> ReadResult {
    empty(ReadStatus::OffsetFoundNull, from.max(0) as u64, 0, 0)
}

fn empty(status: ReadStatus, next: u64, min: u64, max: u64) -> ReadResult {
    ReadResult {
        status,
        next_offset: next as i64,
        min_offset: min as i64,
        max_offset: max as i64,
        ..ReadResult::default()
    }
}

fn len_of(run: &[ConsumeQueueEntry]) -> usize {
    run.iter().map(|entry| entry.size as usize).sum()
}
