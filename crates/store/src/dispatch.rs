//! Dispatch: reads new records of the log and adds their entries to the consume queues. Recovery
//! uses the same code.

use std::sync::{Arc, OnceLock};

use skua_protocol::names::SCHEDULE_TOPIC;
use skua_protocol::properties::{INNER_NUM, Properties};
use skua_protocol::record::{self, PeekedRecord, Record, RecordError};
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset, TopicQueue};

use crate::commit_log::CommitLog;
use crate::consume_queue::{
    BatchQueueEntry, ConsumeQueue, ConsumeQueues, ExtensionUnit, QUEUE_OFFSET_MAX, RawQueueEntry,
    RecentQueues, gets_queue_entry, inner_messages, tags_code,
};
use crate::disk::{BlockingMode, DiskError};
use crate::error::ReadError;
use crate::file_names::can_have_queues;
use crate::index::{KeyProperties, PendingIndexKeys};
use crate::multi_dispatch::MultiDispatch;
use crate::record_check::{RECORD_LEN_MAX, ValidationLevel, check};

/// Maximum number of records in one round. Limits the memory, and how long the first record waits
/// for the last.
const DISPATCH_BATCH_RECORDS: usize = 1024;
/// Bytes of log read at a time.
const READ_CHUNK_BYTES: usize = 1 << 20;

/// A message that can be read from its queue now.
#[derive(Clone, Copy, Debug)]
pub struct MessageArrival<'a> {
    pub topic: &'a str,
    pub queue_id: QueueId,
    /// Queue offset of the last message in the record.
    pub queue_offset: QueueOffset,
    pub tags_code: i64,
    pub store_timestamp: Millis,
    /// Offset of the record in the log.
    pub physical_offset: PhysicalOffset,
    pub size: u32,
}

/// Why a round of dispatch ended.
#[derive(Debug)]
pub(crate) enum DispatchStopReason {
    /// The round has handled its maximum number of records, or all there are.
    Done,
    /// No valid record follows. `None` if the bytes are zero.
    NoRecord(Option<RecordError>),
    /// The round must not wait for the disk, but a queue needs it. Nothing was dispatched.
    NeedsDisk,
}

/// The position of dispatch in the log, and its buffers.
pub(crate) struct Dispatcher {
    pub position: u64,
    /// Store time of the last record before `position`.
    pub timestamp: Millis,
    /// Store time of the record before that one. Used by recovery.
    pub previous_timestamp: Option<Millis>,
    /// Records from this offset on are read but not dispatched. Used by recovery.
    pub limit: u64,
    /// Store time of the last record before `limit`.
    pub limit_timestamp: Millis,
    delay_levels: Vec<i64>,
    multi_dispatch: MultiDispatch,
    /// Filter bit maps, if they are stored beside queue entries.
    bits: Option<Arc<OnceLock<FilterBitMapFn>>>,
    buffer: Vec<u8>,
    batch: Vec<PendingEntry>,
    recent: RecentQueues,
    slots: Vec<RawQueueEntry>,
    /// Index keys of the last round's records, if there is an index.
    pub keys: Option<PendingIndexKeys>,
}

#[derive(Debug)]
struct PendingEntry {
    /// The index of the queue in `Dispatcher::recent`.
    queue: usize,
    queue_offset: u64,
    slot: RawQueueEntry,
    store_timestamp: Millis,
    /// Number of messages in the record.
    messages: u16,
    /// The filter bit map, if one is stored beside the entry.
    bits: Box<[u8]>,
}

/// Returns a bit map of the consumer groups whose filters accept a message with these properties of
/// the given topic; `None` if the topic has no filters.
pub type FilterBitMapFn = Box<dyn Fn(&str, Properties<'_>) -> Option<Vec<u8>> + Send + Sync>;

impl PendingEntry {
    fn unit(&self) -> ExtensionUnit {
        let (tags_code, store_time) = (self.slot.tags_code, self.store_timestamp.0);
        ExtensionUnit { tags_code, store_time, bits: self.bits.clone() }
    }

    fn batch(&self) -> BatchQueueEntry {
        BatchQueueEntry {
            physical_offset: self.slot.physical_offset,
            size: self.slot.size,
            tags_code: self.slot.tags_code,
            store_time: self.store_timestamp.0,
            first: self.queue_offset,
            messages: self.messages,
        }
    }
}

impl Dispatcher {
    pub(crate) fn new(
        delay_levels: Vec<i64>,
        multi_dispatch: MultiDispatch,
        bits: Option<Arc<OnceLock<FilterBitMapFn>>>,
    ) -> Self {
        Self {
            position: 0,
            timestamp: Millis(0),
            previous_timestamp: None,
            limit: u64::MAX,
            limit_timestamp: Millis(0),
            delay_levels,
            multi_dispatch,
            bits,
            buffer: Vec::new(),
            batch: Vec::new(),
            recent: RecentQueues::default(),
            slots: Vec::new(),
            keys: None,
        }
    }

    /// Dispatches the next records before `end`. Returns how many, and why the round ended. After
    /// an error, the next round starts at the same position.
    pub(crate) fn round(
        &mut self,
        log: &CommitLog,
        queues: &ConsumeQueues,
        end: u64,
        trust: ValidationLevel,
        wait: BlockingMode,
        arrived: &dyn Fn(&[MessageArrival<'_>]),
    ) -> Result<(usize, DispatchStopReason), ReadError> {
        let (mut position, mut timestamp) = (self.position, self.timestamp);
        let mut previous_timestamp = self.previous_timestamp;
        let mut stop = DispatchStopReason::Done;
        let mut count = 0;
        let mut least = 8;
        self.batch.clear();
        self.recent.trim();
        if let Some(keys) = &mut self.keys {
            keys.begin(position);
        }
        while count < DISPATCH_BATCH_RECORDS && position < end {
            let Some(base) = log.file_of(position) else { break };
            let file_end = base + log.file_size();
            let mut buffer = std::mem::take(&mut self.buffer);
            let walked = log.with_bytes(
                position,
                least,
                READ_CHUNK_BYTES.max(least),
                &mut buffer,
                |bytes| {
                    self.walk(
                        bytes,
                        position,
                        file_end.min(end),
                        trust,
                        queues,
                        DISPATCH_BATCH_RECORDS - count,
                    )
                },
            );
            self.buffer = buffer;
            let walked = walked?;
            position = walked.position;
            count += walked.count;
            if let Some(last) = walked.timestamp {
                previous_timestamp = walked.previous_timestamp.or(Some(timestamp));
                timestamp = last;
            }
            least = 8;
            match walked.next {
                ScanStep::More { least: wanted } => least = wanted,
                ScanStep::File => position = file_end,
                ScanStep::Stop(reason) => {
                    stop = DispatchStopReason::NoRecord(reason);
                    break;
                }
            }
        }
        self.batch.sort_by_key(|pending| self.recent[pending.queue].owner());
        let needs_disk = |row: &[PendingEntry]| {
            queues.put_needs_disk(&self.recent[row[0].queue], row[0].queue_offset, row.len())
        };
        if wait == BlockingMode::Never && rows(&self.batch, &self.recent).any(needs_disk) {
            return Ok((0, DispatchStopReason::NeedsDisk));
        }
        self.deliver(queues, arrived)?;
        (self.position, self.timestamp) = (position, timestamp);
        self.previous_timestamp = previous_timestamp;
        if let Some(keys) = &mut self.keys {
            keys.end(position);
        }
        if self.buffer.capacity() > 2 * READ_CHUNK_BYTES {
            self.buffer = Vec::new();
        }
        Ok((count, stop))
    }

    /// Handles the records in `bytes`, which begin at offset `start`.
    fn walk(
        &mut self,
        bytes: &[u8],
        start: u64,
        end: u64,
        trust: ValidationLevel,
        queues: &ConsumeQueues,
        limit: usize,
    ) -> ScanProgress {
        let mut walked = ScanProgress {
            position: start,
            count: 0,
            timestamp: None,
            previous_timestamp: None,
            next: ScanStep::More { least: 8 },
        };
        while walked.count < limit {
            let rest = &bytes[(walked.position - start) as usize..];
            if walked.position + 8 > end {
                // There is no room for a record. Java always leaves room for a filler.
                walked.next = if walked.position == end {
                    ScanStep::More { least: 8 }
                } else {
                    ScanStep::Stop(None)
                };
                break;
            }
            if rest.len() < 8 {
                break;
            }
            let size = match record::next(rest) {
                Ok(PeekedRecord::Message { size }) => size,
                Ok(PeekedRecord::EndOfFile { .. }) => {
                    walked.next = ScanStep::File;
                    break;
                }
                Ok(PeekedRecord::Empty) => {
                    walked.next = ScanStep::Stop(None);
                    break;
                }
                // Either `bytes` ends before the record does, or this is a filler, or the record is
                // torn.
                Err(RecordError::Truncated { size, have }) => {
                    let filler = rest[4..8] == record::MAGIC_END_OF_FILE.to_be_bytes();
                    walked.next = if filler {
                        ScanStep::File
                    } else if size <= RECORD_LEN_MAX && walked.position + size as u64 <= end {
                        ScanStep::More { least: size }
                    } else {
                        ScanStep::Stop(Some(RecordError::Truncated { size, have }))
                    };
                    break;
                }
                Err(reason) => {
                    walked.next = ScanStep::Stop(Some(reason));
                    break;
                }
            };
            match check(&rest[..size], walked.position, trust) {
                Ok(record) => {
                    if walked.position < self.limit {
                        let properties = KeyProperties::of(&record);
                        self.take(&record, properties.tag, walked.position, queues);
                        if let Some(keys) = &mut self.keys {
                            keys.note(&record, properties, walked.position);
                        }
                        self.limit_timestamp = record.store_timestamp();
                    }
                    walked.previous_timestamp = walked.timestamp.replace(record.store_timestamp());
                    walked.position += size as u64;
                    walked.count += 1;
                }
                Err(reason) => {
                    walked.next = ScanStep::Stop(Some(reason));
                    break;
                }
            }
        }
        walked
    }

    /// Prepares the record's queue entry, if it gets one.
    fn take(
        &mut self,
        record: &Record<'_>,
        tag: Option<&str>,
        position: u64,
        queues: &ConsumeQueues,
    ) {
        if !gets_queue_entry(record.sys_flag()) {
            return;
        }
        let (Ok(queue_id), Ok(queue_offset @ ..=QUEUE_OFFSET_MAX)) =
            (u32::try_from(record.queue_id()), u64::try_from(record.queue_offset()))
        else {
            skua_coverage::warn!(
                position,
                "record without a valid queue id or offset is in no queue"
            );
            return;
        };
        let queue_id = QueueId(queue_id);
        let tags_code = match record.topic() {
            SCHEDULE_TOPIC => tags_code(record, &self.delay_levels),
            _ => tag.map_or(0, record::tags_code),
        };
        if queues.was_deleted(record.topic(), position) {
            return;
        }
        let messages = if queues.is_batch_record(record) {
            inner_messages(record.sys_flag(), record.properties().get(INNER_NUM))
        } else {
            1
        };
        let bits = self.bits.as_ref().and_then(|bits| bits.get());
        let bits = bits.and_then(|bits| bits(record.topic(), record.properties()));
        let bits: Box<[u8]> = bits.unwrap_or_default().into();
        let slot =
            RawQueueEntry { physical_offset: position, size: record.size() as i32, tags_code };
        let store_timestamp = record.store_timestamp();
        for (TopicQueue { topic, queue }, queue_offset) in self.multi_dispatch.more_queues(record) {
            if !can_have_queues(topic) || queues.was_deleted(topic, position) {
                continue;
            }
            self.batch.push(PendingEntry {
                queue: self.recent.get(queues, topic, queue),
                queue_offset,
                slot,
                store_timestamp,
                messages: 1,
                bits: bits.clone(),
            });
        }
        let queue = self.recent.get(queues, record.topic(), queue_id);
        self.batch.push(PendingEntry {
            queue,
            queue_offset,
            slot,
            store_timestamp,
            messages,
            bits,
        });
    }

    /// Writes all prepared entries, grouped by queue, and reports the messages to `arrived`.
    fn deliver(
        &mut self,
        queues: &ConsumeQueues,
        arrived: &dyn Fn(&[MessageArrival<'_>]),
    ) -> Result<(), DiskError> {
        let recent = &self.recent;
        let mut arrivals = Vec::new();
        for row in rows(&self.batch, recent) {
            let queue = &recent[row[0].queue];
            self.slots.clear();
            self.slots.extend(row.iter().map(|pending| pending.slot));
            match put_row(queues, queue, row, &self.slots) {
                Ok(true) => {}
                Ok(false) => continue,
                // Another thread has declared that the topic has batch queues.
                Err(_) if queue.is_deleted() => continue,
                Err(cause) => return Err(cause),
            }
            arrivals.clear();
            arrivals.extend(row.iter().map(|pending| MessageArrival {
                topic: queue.topic(),
                queue_id: queue.id(),
                queue_offset: QueueOffset(pending.queue_offset + u64::from(pending.messages) - 1),
                tags_code: pending.slot.tags_code,
                store_timestamp: pending.store_timestamp,
                physical_offset: PhysicalOffset(pending.slot.physical_offset),
                size: pending.slot.size as u32,
            }));
            arrived(&arrivals);
        }
        self.batch.clear();
        Ok(())
    }
}

/// Adds entries that follow each other to their queue. Returns false if they cannot be read there now.
fn put_row(
    queues: &ConsumeQueues,
    queue: &Arc<ConsumeQueue>,
    row: &[PendingEntry],
    slots: &[RawQueueEntry],
) -> Result<bool, DiskError> {
    // A later record may have shown that the topic has batch queues.
    if queue.is_deleted() || queues.defer_or_load(queue, row[0].queue_offset, slots)? {
        return Ok(false);
    }
    if queue.is_batch() {
        let slots: Vec<_> = row.iter().map(PendingEntry::batch).collect();
        queues.put_batches(queue, &slots)?;
    } else {
        let units: Vec<_> = if queues.extends(queue) {
            row.iter().map(PendingEntry::unit).collect()
        } else {
            Vec::new()
        };
        queues.put_with(queue, row[0].queue_offset, slots, &units)?;
        let last = &row[row.len() - 1];
        queue.note_store_time(last.slot.end(), last.store_timestamp);
    }
    Ok(true)
}

/// Splits entries that are sorted by queue into those that follow each other in one queue.
fn rows<'a>(
    batch: &'a [PendingEntry],
    recent: &'a RecentQueues,
) -> impl Iterator<Item = &'a [PendingEntry]> {
    batch.chunk_by(|a, b| {
        let queue = &recent[a.queue];
        queue.owner() == recent[b.queue].owner()
            && (a.queue_offset.checked_add(1) == Some(b.queue_offset) || queue.is_batch())
    })
}

#[derive(Debug)]
struct ScanProgress {
    position: u64,
    count: usize,
    timestamp: Option<Millis>,
    previous_timestamp: Option<Millis>,
    next: ScanStep,
}

#[derive(Debug)]
enum ScanStep {
    /// Continue at the position. At least this many contiguous bytes are needed.
    More {
        least: usize,
    },
    /// Continue in the next file.
    File,
    Stop(Option<RecordError>),
}
