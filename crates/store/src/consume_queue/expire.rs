//! Deletes queue files after the log files of their records were deleted.

use std::sync::Arc;

use skua_protocol::QueueId;

use super::entry::ENTRY_LEN;
use super::queue::QueueState;
use super::{ConsumeQueue, ConsumeQueues, bisect};
use crate::disk::DiskResult;

impl ConsumeQueues {
    /// Returns the queues in memory that may have records before the start of the log.
    pub(crate) fn expired_queues(&self) -> Vec<Arc<ConsumeQueue>> {
        let log_min = self.log.min();
        self.known_queues(|queue| queue.physical_start() < log_min)
    }

    /// Moves the start of the queue to its first record that is still in the log. A queue that is
    /// not loaded yet does this when it is loaded. Returns true if it may have files to delete.
    pub(crate) fn correct_min(&self, queue: &Arc<ConsumeQueue>) -> DiskResult<bool> {
        // The lock waits for a load that is running, which may have seen the old start of the log.
        let mut state = queue.state();
        let before = queue.min();
        let min_byte = self.raise_min(queue, &mut state)?;
        let has_moved = queue.min() > before;
        if has_moved {
            self.note_changed(queue);
        }
        let end = state.files.start + self.file_size(queue);
        Ok((end < state.files.end && end <= min_byte) || (has_moved && self.extends(queue)))
    }

    /// Like [`correct_min`](Self::correct_min), but the caller holds the queue's lock. Returns the
    /// position of the first entry in bytes.
    fn raise_min(&self, queue: &ConsumeQueue, state: &mut QueueState) -> DiskResult<u64> {
        if !queue.is_loaded() || queue.is_deleted() {
            return Ok(state.files.start);
        }
        if queue.is_batch() {
            return self.raise_batch_min(queue, state);
        }
        Ok(self.raise_entry_min(queue, state)? * ENTRY_LEN as u64)
    }

    fn raise_entry_min(&self, queue: &ConsumeQueue, state: &QueueState) -> DiskResult<u64> {
        let (min, max) = (queue.min(), queue.max());
        let log_min = self.log.min();
        let is_gone = |index| -> DiskResult<_> {
            let slot = match state.in_memory_alone(index, max) {
                Some(slot) => slot,
                None => self.slot(queue, index)?,
            };
            Ok((slot.is_blank() || slot.physical_offset < log_min, slot.physical_offset))
        };
        if min >= max {
            return Ok(min);
        }
        // Most queues lose few entries, so the steps grow from the start.
        let (mut from, mut until, mut step) = (min, min, 1);
        while until < max && is_gone(until)?.0 {
            (from, until, step) = (until + 1, max.min(until + step), step * 2);
        }
        let raised = bisect(from..until, |index| is_gone(index).map(|(is_gone, _)| is_gone))?;
        if raised < max {
            queue.set_physical_start(is_gone(raised)?.1);
        }
        queue.raise_min(raised);
        Ok(raised)
    }

    /// Deletes one file of the topic's queues whose records are all deleted and that is not the
    /// last file of its queue. Returns true if it deleted one. Records before `durable` and their
    /// entries are durable.
    pub(crate) fn delete_expired_file(&self, topic: &str, durable: u64) -> DiskResult<bool> {
        let dir = self.topic_dir(topic, self.is_batch(topic));
        for listed in self.disk.list(&dir)?.into_iter().filter(|entry| entry.is_dir) {
            let Ok(id) = listed.name.parse().map(QueueId) else { continue };
            let queue = match self.get_loaded(topic, id) {
                Some(queue) => queue,
                // A queue with one file has nothing to delete, so do not load it.
                None if self.disk.list(&dir.join(&listed.name))?.len() < 2 => continue,
                None => match self.get(topic, id) {
                    Ok(queue) => queue,
                    Err(cause) => {
                        skua_coverage::warn!(topic, queue = id.0, %cause, "expired files are kept");
                        continue;
                    }
                },
            };
            let mut state = queue.state();
            if queue.is_deleted() {
                continue;
            }
            let min_byte = self.raise_min(&queue, &mut state)?;
            if !queue.is_batch() {
                self.delete_expired_extension(&queue, &mut state)?;
            }
            let first = state.files.start;
            let end = first + self.file_size(&queue);
            if end < state.files.end
                && end <= min_byte
                && self.may_begin_at(&queue, end, durable)?
            {
                self.remove_file(&queue, &mut state, first)?;
                state.forget_dirty_before(end);
                tracing::debug!(topic, queue = id.0, first, "consume queue file deleted");
                return Ok(true);
            }
        }
        Ok(false)
    }
}
