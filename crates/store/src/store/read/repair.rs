//! Reads that find a damaged record or a damaged queue entry.

use std::io;
use std::sync::Arc;

use skua_protocol::QueueId;

use super::check::is_record;
use super::{ReadResult, ReadStatus, SelectedEntries, WouldBlock, empty};
use crate::commit_log::RepairResult;
use crate::consume_queue::{ConsumeQueue, ConsumeQueueEntry};
use crate::disk::{BlockingMode, DiskError, DiskResult};
use crate::error::{ReadError, is_found};
use crate::{Store, UncheckedRecord};

impl Store {
    /// The record of a queue entry; `None` if it has expired or is lost. An entry that does not lead
    /// to its record is rebuilt from the log first.
    pub fn record_of(
        &self,
        topic: &str,
        queue_id: QueueId,
        entry: &ConsumeQueueEntry,
    ) -> Result<Option<UncheckedRecord>, ReadError> {
        let (queue, mut bytes) = (self.queues.find(topic, queue_id)?, Vec::new());
        let is_found = self.read_record_of(&queue, &mut entry.clone(), &mut bytes)?;
        Ok(is_found.then(|| UncheckedRecord::new(bytes.into())))
    }

    /// Like [`record_of`](Self::record_of), into `buffer`. Corrects `entry`, too.
    pub(crate) fn read_record_of(
        &self,
        queue: &Arc<ConsumeQueue>,
        entry: &mut ConsumeQueueEntry,
        buffer: &mut Vec<u8>,
    ) -> DiskResult<bool> {
        let mut read = |entry: &ConsumeQueueEntry| -> DiskResult<bool> {
            let (at, size) = (entry.physical_offset.0, entry.size as usize);
            let read = self.log.repaired_record_at(at, Some(size), buffer);
            Ok(is_found(read)? && is_record(queue, entry, buffer, false))
        };
        if read(entry)? {
            return Ok(true);
        }
        let has_expired = entry.physical_offset.0 < self.log.min();
        if has_expired || !self.queues.heal_entries(queue, &[*entry])? {
            return Ok(false);
        }
        let mut rebuilt = Vec::with_capacity(1);
        self.queues.entries(queue, entry.queue_offset.0, 1, BlockingMode::ForDisk, &mut rebuilt)?;
        *entry = *rebuilt.first().unwrap_or(entry);
        read(entry)
    }

    /// Reads queue entries into `out`. Entries that are gone are rebuilt first, because a
    /// filter would skip their messages.
    pub(super) fn whole_entries(
        &self,
        queue: &Arc<ConsumeQueue>,
        from: u64,
        count: usize,
        wait: BlockingMode,
        out: &mut Vec<ConsumeQueueEntry>,
    ) -> DiskResult<()> {
        let read = |out: &mut Vec<ConsumeQueueEntry>| {
            out.clear();
            self.queues.entries(queue, from, count, wait, out)
        };
        let first = read(out);
        let is_gone = match &first {
            Ok(()) => out.iter().any(|entry| entry.size == 0),
            Err(cause) => {
                cause.is_not_found() || cause.cause.kind() == io::ErrorKind::UnexpectedEof
            }
        };
        if !is_gone || queue.is_batch() {
            return first;
        }
        if wait == BlockingMode::Never {
            return Err(DiskError::new("read", self.log.dir(), io::ErrorKind::WouldBlock));
        }
        if first.is_err() {
            self.queues.restore_files(queue, from..from + count as u64)?;
            read(out)?;
        }
        out.retain(|entry| entry.size == 0);
        self.queues.heal_entries(queue, out)?;
        read(out)
    }

    /// Rebuilds wrong entries of a batch queue. Returns true if any entry was changed.
    pub(super) fn heal_batches(
        &self,
        queue: &Arc<ConsumeQueue>,
        wrong: &[ConsumeQueueEntry],
        wait: BlockingMode,
    ) -> Result<bool, WouldBlock> {
        if wait == BlockingMode::Never {
            return Err(WouldBlock);
        }
        Ok(self.queues.heal_entries(queue, wrong).unwrap_or_else(|cause| {
            skua_coverage::warn!(%cause, "damaged entries of a batch queue cannot be rebuilt");
            false
        }))
    }

    /// Reads the selected records. Damaged records are replaced from another copy of the log.
    /// Entries that do not match their records are rebuilt from the log.
    pub(super) fn collect_whole(
        &self,
        queue: &Arc<ConsumeQueue>,
        mut selected: SelectedEntries,
        min: u64,
        max: u64,
        wait: BlockingMode,
    ) -> Result<ReadResult, WouldBlock> {
        let (mut read, mut wrong) = self.collect(queue, &selected, min, max, wait)?;
        if wrong.is_empty() {
            return Ok(read);
        }
        if wait == BlockingMode::Never {
            return Err(WouldBlock);
        }
        let mut blocked = self.heal_records(&wrong);
        (read, wrong) = self.collect(queue, &selected, min, max, wait)?;
        if let Some(first) = blocked.first().filter(|_| queue.is_batch()) {
            // A batch queue that is rebuilt now would lose the entries of the damaged records.
            return self.collect_before(queue, selected, *first, min, max);
        }
        let healed = self.queues.heal_entries(queue, &wrong).and_then(|healed| {
            if healed {
                for entry in &mut selected.entries {
                    let mut rebuilt = Vec::with_capacity(1);
                    self.queues.entries(queue, entry.queue_offset.0, 1, wait, &mut rebuilt)?;
                    *entry = *rebuilt.first().unwrap_or(entry);
                }
            }
            Ok(healed)
        });
        match healed {
            Ok(true) => {
                blocked = self.heal_records(&selected.entries);
                (read, wrong) = self.collect(queue, &selected, min, max, wait)?;
            }
            Ok(false) => {}
            Err(cause) if cause.hides_content() => {
                blocked.extend(wrong.iter().map(|entry| entry.queue_offset.0));
            }
            Err(cause) => skua_coverage::warn!(%cause, "damaged queue entries cannot be rebuilt"),
        }
        // If another copy may still have a message, end the answer before it, so that the reader
        // asks for it again.
        let wanted = wrong.iter().map(|entry| entry.queue_offset.0);
        if let Some(first) = wanted.filter(|offset| blocked.contains(offset)).min() {
            return self.collect_before(queue, selected, first, min, max);
        }
        for entry in wrong {
            let (topic, queue, offset) = (queue.topic(), queue.id().0, entry.queue_offset.0);
            let physical_offset = entry.physical_offset.0;
            skua_coverage::error!(
                topic,
                queue,
                offset,
                physical_offset,
                "damaged message is not served; see `skua store verify`"
            );
        }
        Ok(read)
    }

    /// Reads the selected records before queue offset `end`.
    fn collect_before(
        &self,
        queue: &Arc<ConsumeQueue>,
        mut selected: SelectedEntries,
        end: u64,
        min: u64,
        max: u64,
    ) -> Result<ReadResult, WouldBlock> {
        selected.entries.retain(|entry| entry.queue_offset.0 < end);
        selected.messages = selected.entries.iter().map(|entry| u32::from(entry.messages)).sum();
        selected.next = end;
        if selected.entries.is_empty() {
            return Ok(empty(ReadStatus::OffsetFoundNull, end, min, max));
        }
        Ok(self.collect(queue, &selected, min, max, BlockingMode::ForDisk)?.0)
    }

    /// Replaces damaged records from another copy of the log. Returns the queue offsets of those
    /// that a copy may have which cannot be reached at the moment.
    pub(super) fn heal_records(&self, wrong: &[ConsumeQueueEntry]) -> Vec<u64> {
        let mut blocked = Vec::new();
        for entry in wrong {
            let at = entry.physical_offset.0;
            let intact = self.log.intact(at, 1, self.log.appended());
            // If the record is intact, the queue entry is wrong.
            let healed = intact.and_then(|intact| match intact {
                Some(_) => Ok(RepairResult::Repaired),
                None => self.log.refetch(at, 1),
            });
            match healed {
                Ok(RepairResult::Repaired | RepairResult::Lost) => {}
                Ok(RepairResult::RetryLater) => blocked.push(entry.queue_offset.0),
                Err(cause) if cause.hides_content() => blocked.push(entry.queue_offset.0),
                Err(cause) => {
                    skua_coverage::warn!(%cause, "damaged bytes cannot be replaced from another copy")
                }
            }
        }
        blocked
    }
}
