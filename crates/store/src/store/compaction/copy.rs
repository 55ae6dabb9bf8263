//! Copies compacted files between brokers.
//!
//! A replica that is new, or was away for long, never gets the log files that its master has deleted. Its
//! compacted queues then have a gap between their files and the log. Readers wait before such a gap until
//! each other broker has been asked for a newer file.

use std::sync::atomic::Ordering;

use skua_protocol::PhysicalOffset;
use skua_protocol::sync::lock;

use super::file::{Footer, file_path, seal};
use crate::Store;
use crate::consume_queue::ConsumeQueue;
use crate::disk::{BlockingMode, DiskResult, FileAllocation};
use crate::repair_source::{CompactedFileRequest, RepairSource, ReplicaFetchResult};

/// The most bytes in one answer.
const PART_BYTES_MAX: u64 = 1 << 20;

/// No compacted queue gets a new gap while this stays the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GapState {
    log_start: u64,
    queue_gaps: u64,
    topic_additions: u64,
}

impl Store {
    fn gap_state(&self) -> GapState {
        GapState {
            log_start: self.log.min(),
            queue_gaps: self.queues.gaps.load(Ordering::SeqCst),
            topic_additions: self.compaction.additions.load(Ordering::SeqCst),
        }
    }

    /// Returns true if [`copy_compacted_files`](Self::copy_compacted_files) is due.
    pub fn may_lack_compacted_files(&self) -> bool {
        self.compaction.any.load(Ordering::Relaxed)
            && self.options.other_copies.is_some()
            && self.log.min() > 0
            && self.is_replicated()
            && *lock(&self.compaction.checked) != Some(self.gap_state())
    }

    /// Returns true if the log lacks the message at this offset, and another broker may still send it.
    pub(crate) fn awaits_compacted(
        &self,
        queue: &ConsumeQueue,
        offset: u64,
        wait: BlockingMode,
    ) -> DiskResult<bool> {
        let is_compacted = self.compaction.has(queue.topic()) && !queue.is_batch();
        if !is_compacted || offset >= queue.max() || !self.may_lack_compacted_files() {
            return Ok(false);
        }
        if offset < queue.min() {
            return Ok(true);
        }
        let mut entries = Vec::with_capacity(1);
        match self.queues.entries(queue, offset, 1, wait, &mut entries) {
            Err(cause) if cause.would_block() => Err(cause),
            // A blank entry has the physical offset 0. The caller's own read deals with other errors.
            _ => Ok(entries.first().is_some_and(|it| it.physical_offset.0 < self.log.min())),
        }
    }

    /// Fills the gaps of compacted queues with the files of other brokers. The call waits for them.
    pub fn copy_compacted_files(&self) -> DiskResult<()> {
        let Some(others) = &self.options.other_copies else { return Ok(()) };
        let (state, mut is_settled) = (self.gap_state(), true);
        for queue in self.compacted_queues()? {
            if self.gap_start(&queue)?.is_none() {
                continue;
            }
            let mut has_all_answers = true;
            for member in others.members() {
                if let Some(until) = self.gap_start(&queue)? {
                    has_all_answers &= self.copy_newer_file(&**others, &member, &queue, until)?;
                }
            }
            is_settled &= has_all_answers || self.gap_start(&queue)?.is_none();
        }
        *lock(&self.compaction.checked) = is_settled.then_some(state);
        Ok(())
    }

    /// The queue offset after the compacted file, if the log does not go on there.
    fn gap_start(&self, queue: &ConsumeQueue) -> DiskResult<Option<u64>> {
        let until = self.compacted(queue, BlockingMode::ForDisk)?.map_or(0, |file| file.until);
        Ok(self.awaits_compacted(queue, until, BlockingMode::ForDisk)?.then_some(until))
    }

    /// Takes the member's file if it ends after `until`. Returns false if the member must be asked again.
    fn copy_newer_file(
        &self,
        others: &dyn RepairSource,
        member: &str,
        queue: &ConsumeQueue,
        until: u64,
    ) -> DiskResult<bool> {
        let (topic, log_start) = (queue.topic(), PhysicalOffset(self.log.min()));
        let read = |part| {
            let request = CompactedFileRequest { topic, queue: queue.id(), log_start, part };
            others.read_compacted(member, request)
        };
        let bytes = match read(None) {
            ReplicaFetchResult::Bytes(bytes) => bytes,
            other => return Ok(other == ReplicaFetchResult::Missing),
        };
        let Some(footer) = Footer::parse(&bytes).filter(|it| it.until > until) else {
            return Ok(true);
        };
        // This log must first have all that the file was made from, because it may delete the topic.
        if footer.log_end > self.dispatched().0 || footer.until > queue.max() {
            return Ok(false);
        }
        let _writing = lock(&self.compaction.writing);
        if self.gap_start(queue)? != Some(until) {
            return Ok(false);
        }
        let path = file_path(&self.compacted_dir(queue), footer.until);
        self.disk.remove(&path)?;
        let (file, mut at) = (self.disk.create(&path, 0, FileAllocation::Sparse)?, 0);
        while at < footer.at {
            match read(Some((footer.until, at))) {
                ReplicaFetchResult::Bytes(part) if !self.is_closing() => {
                    file.write_at(&part, at)?;
                    at += part.len() as u64;
                }
                _ => return self.disk.remove(&path).map(|()| false),
            }
        }
        // A member whose list of records is damaged has nothing to give.
        match seal(&*self.disk, &*file, &path, (footer.at, &bytes))? {
            Some(file) => {
                tracing::info!(topic, queue = queue.id().0, member, "a compacted file is copied");
                self.replace_compacted(queue, file)?;
            }
            None => self.disk.remove(&path)?,
        }
        Ok(true)
    }

    /// Returns a part of a compacted file for another broker.
    pub fn compacted_bytes_for_copy(
        &self,
        request: CompactedFileRequest<'_>,
    ) -> ReplicaFetchResult {
        let CompactedFileRequest { topic, queue, log_start, part } = request;
        if !self.compaction.has(topic) || self.dispatched() < log_start {
            return ReplicaFetchResult::Missing;
        }
        let read = || {
            let Some(queue) = self.queues.existing(topic, queue)? else { return Ok(None) };
            let file = self.compacted(&queue, BlockingMode::ForDisk)?;
            let file = file.filter(|file| part.is_none_or(|(until, _)| until == file.until));
            file.map(|file| file.raw(part.map(|(_, at)| at), PART_BYTES_MAX)).transpose()
        };
        match read() {
            Ok(Some(bytes)) if !bytes.is_empty() => ReplicaFetchResult::Bytes(bytes.into()),
            Ok(_) => ReplicaFetchResult::Missing,
            Err(_) => ReplicaFetchResult::Unavailable,
        }
    }
}
