//! Store times, and finding queue offsets by them.

use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};

use super::Store;
use crate::consume_queue::{ConsumeQueue, bisect};
use crate::disk::{BlockingMode, DiskResult};
use crate::error::is_found;

/// Which message near a time is searched for (Java: `BoundaryType`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BoundaryType {
    /// The first message stored at that time or later; the end of the queue if there is none.
    #[default]
    Lower,
    /// The last message stored at that time or earlier; the start of the queue if there is none.
    Upper,
}

impl Store {
    /// Lets store times follow a clock that was set back. Without a clock they never decrease. An
    /// append calls `clock` under the append lock, and only if its `now` is well before the last
    /// store time. Only the first call has an effect.
    pub fn set_clock(&self, clock: Box<dyn Fn() -> Millis + Send + Sync>) {
        self.log.set_clock(clock);
    }

    /// Returns the queue offset of the message at `time`; 0 if the queue has no messages, `None` if
    /// it cannot be read (Java: `getOffsetInQueueByTime`). Reads the disk.
    pub fn offset_by_time(
        &self,
        topic: &str,
        queue_id: QueueId,
        time: Millis,
        boundary: BoundaryType,
    ) -> Option<QueueOffset> {
        told(self.search(topic, queue_id, time, boundary))
    }

    fn search(
        &self,
        topic: &str,
        queue_id: QueueId,
        time: Millis,
        boundary: BoundaryType,
    ) -> DiskResult<QueueOffset> {
        let queue = self.queues.find(topic, queue_id)?;
        let (min, max) = (queue.min(), queue.max());
        let first_after = bisect(min..max, |index| {
            let stored = self.stored(&queue, index)?;
            // Deleted records are older than all that exist.
            Ok(stored.is_none_or(|stored| match boundary {
                BoundaryType::Lower => stored < time,
                BoundaryType::Upper => stored <= time,
            }))
        })?;
        Ok(QueueOffset(match boundary {
            BoundaryType::Lower => first_after,
            BoundaryType::Upper => first_after.saturating_sub(1).max(min),
        }))
    }

    /// Returns the store time of the queue's first message. Reads the disk.
    pub fn earliest_time(&self, topic: &str, queue_id: QueueId) -> Option<Millis> {
        let min = self.min_offset(topic, queue_id)?;
        self.store_time(topic, queue_id, min)
    }

    /// Returns the store time of the message at a queue offset; `None` if it does not exist. Reads
    /// the disk.
    pub fn store_time(
        &self,
        topic: &str,
        queue_id: QueueId,
        offset: QueueOffset,
    ) -> Option<Millis> {
        let queue = told(self.queues.find(topic, queue_id))?;
        if offset.0 < queue.min() || offset.0 >= queue.max() {
            return None;
        }
        queue.noted_store_time(offset.0).or_else(|| told(self.stored(&queue, offset.0)).flatten())
    }

    /// Returns the store time of the newest message in the first `queues` queues of a topic. Reads
    /// only that message and its queue from the disk.
    pub fn newest_store_time(&self, topic: &str, queues: u32) -> Option<Millis> {
        let (id, last) = self.newest(topic, queues)?;
        self.store_time(topic, id, QueueOffset(last))
    }

    /// Like [`newest_store_time`](Self::newest_store_time), for the bytes of its record.
    pub fn newest_size(&self, topic: &str, queues: u32) -> Option<u32> {
        let (id, last) = self.newest(topic, queues)?;
        let queue = told(self.queues.find(topic, id))?;
        told(self.queues.entry(&queue, last, BlockingMode::ForDisk))?.map(|entry| entry.size)
    }

    fn newest(&self, topic: &str, queues: u32) -> Option<(QueueId, u64)> {
        let end = |id: &QueueId| match self.queues.unused_bounds(topic, *id) {
            Some(saved) => Some(saved.end),
            None => Some(told(self.queues.find(topic, *id))?.physical_end()),
        };
        let newest = (0..queues).map(QueueId).max_by_key(end)?;
        Some((newest, self.max_offset(topic, newest)?.0.checked_sub(1)?))
    }

    /// Returns the queue offset of the first message whose record is at `at` or after it in the
    /// log; the end of the queue if there is none. Reads the disk.
    pub fn offset_by_position(
        &self,
        topic: &str,
        queue_id: QueueId,
        at: PhysicalOffset,
    ) -> DiskResult<QueueOffset> {
        let queue = self.queues.find(topic, queue_id)?;
        let first_after = bisect(queue.min()..queue.max(), |index| {
            let entry = self.queues.entry(&queue, index, BlockingMode::ForDisk)?;
            Ok(entry.is_none_or(|entry| entry.physical_offset < at))
        })?;
        Ok(QueueOffset(first_after))
    }

    /// Returns the physical offset of the queue's first message from queue offset `from` on; `None`
    /// if there is none. Reads the disk. If that fails, returns the start of the log, because callers
    /// keep the files from this offset on.
    pub fn physical_offset(
        &self,
        topic: &str,
        queue_id: QueueId,
        from: QueueOffset,
    ) -> Option<PhysicalOffset> {
        let first = self.queues.find(topic, queue_id).and_then(|queue| {
            let entry =
                self.queues.entry(&queue, from.0.max(queue.min()), BlockingMode::ForDisk)?;
            Ok(entry.map(|entry| entry.physical_offset))
        });
        match first {
            Err(cause) if cause.hides_content() => {
                skua_coverage::warn!(%cause, "a queue cannot be read, so the files of the log are kept");
                Some(self.min_physical_offset())
            }
            first => told(first).flatten(),
        }
    }

    fn stored(&self, queue: &ConsumeQueue, index: u64) -> DiskResult<Option<Millis>> {
        let entry = self.queues.entry(queue, index, BlockingMode::ForDisk)?;
        let Some(entry) = entry else { return Ok(None) };
        let mut bytes = Vec::new();
        let size = Some(entry.size as usize);
        if !is_found(self.log.record_at(entry.physical_offset.0, size, &mut bytes))? {
            return Ok(None);
        }
        let time = Record::parse(&bytes).ok().map(|record| record.store_timestamp());
        let end = entry.physical_offset.0 + u64::from(entry.size);
        Ok(time.inspect(|time| queue.note_store_time(end, *time)))
    }
}

/// Logs a disk error and returns `None`, because the caller can do nothing about it.
fn told<T>(result: DiskResult<T>) -> Option<T> {
    result.inspect_err(|cause| skua_coverage::warn!(%cause, "a store time cannot be read")).ok()
}
