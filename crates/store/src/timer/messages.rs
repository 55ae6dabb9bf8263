//! The store as the timer uses it: the timer topic's queue, records, and a way to store
//! messages. Tests use a small implementation of their own.

use skua_protocol::record::{NewRecord, Record};
use skua_protocol::{Millis, PhysicalOffset, QueueId};

use super::DueAction;
use crate::Store;
use crate::consume_queue::Entry;
use crate::disk::{DiskError, DiskResult, Wait};
use crate::error::{AppendError, ReadError, Unconfirmed};
use crate::watermark::Epoch;

pub use skua_protocol::names::TIMER_TOPIC;
pub(super) const TIMER_QUEUE: QueueId = QueueId(0);

/// Messages that the timer has stored for one task. In a group, the task is done only when they are
/// confirmed, because a leader that loses its leadership may lose them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    epoch: Option<Epoch>,
    /// Offset after the last of these messages; 0 while more will be stored.
    end: u64,
}

impl Stored {
    pub fn from_now(messages: &dyn Messages) -> Self {
        Self { epoch: messages.epoch(), end: 0 }
    }

    /// Returns whether the messages are confirmed; `None` if this is not decided yet. Call this
    /// only after all of them are stored.
    pub fn is_confirmed(&mut self, messages: &dyn Messages) -> Option<Result<(), Unconfirmed>> {
        if self.end == 0 {
            self.end = messages.appended();
        }
        messages.is_confirmed(self.end, self.epoch)
    }
}

pub(crate) trait Messages {
    /// Returns the first queue offset of the timer topic and the next one.
    fn queue(&self) -> DiskResult<(u64, u64)>;

    /// Appends entries of the timer topic's queue from `from` on to `out`, at most `count`.
    fn entries(&self, from: u64, count: usize, out: &mut Vec<Entry>) -> DiskResult<()>;

    /// Reads the record of `size` bytes at `offset` into `buffer`. Returns false if there is none.
    fn record(&self, offset: u64, size: u32, buffer: &mut Vec<u8>) -> DiskResult<bool>;

    fn put(&self, record: &NewRecord<'_>, now: Millis) -> Result<(), AppendError>;

    fn due_action(&self, _: &Record<'_>, _: Millis) -> DueAction {
        DueAction::Deliver
    }
    /// Returns the end of the log.
    fn appended(&self) -> u64;

    /// Like `Store::epoch`, for `is_confirmed`.
    fn epoch(&self) -> Option<Epoch>;
    fn is_confirmed(&self, end: u64, epoch: Option<Epoch>) -> Option<Result<(), Unconfirmed>>;

    /// Returns the offset up to which the log is dispatched.
    fn dispatched(&self) -> u64;

    /// Makes the whole log durable.
    fn make_durable(&self) -> DiskResult<()>;

    /// Returns the first offset of the log.
    fn min_physical_offset(&self) -> u64;
}

impl Messages for Store {
    fn queue(&self) -> DiskResult<(u64, u64)> {
        let queue = self.queues.get(TIMER_TOPIC, TIMER_QUEUE)?;
        Ok((queue.min(), queue.max()))
    }

    fn entries(&self, from: u64, count: usize, out: &mut Vec<Entry>) -> DiskResult<()> {
        let queue = self.queues.get(TIMER_TOPIC, TIMER_QUEUE)?;
        self.queues.entries(&queue, from, count, Wait::ForDisk, out)
    }

    fn record(&self, offset: u64, size: u32, buffer: &mut Vec<u8>) -> DiskResult<bool> {
        found(self.log.repaired_record_at(offset, Some(size as usize), buffer))
    }

    fn put(&self, record: &NewRecord<'_>, now: Millis) -> Result<(), AppendError> {
        // The timer thread dispatches the message after the step.
        let receipt = self.append_only(record, now)?;
        if record.topic != TIMER_TOPIC
            && let Some(tell) = self.on_timer_delivery.get()
        {
            tell(record.topic, record.queue_id, receipt.size);
        }
        Ok(())
    }

    fn due_action(&self, record: &Record<'_>, now: Millis) -> DueAction {
        Self::due_action(self, record, now)
    }

    fn appended(&self) -> u64 {
        self.log.appended()
    }

    fn epoch(&self) -> Option<Epoch> {
        Self::epoch(self)
    }

    fn is_confirmed(&self, end: u64, epoch: Option<Epoch>) -> Option<Result<(), Unconfirmed>> {
        Self::is_confirmed(self, PhysicalOffset(end), epoch)
    }

    fn dispatched(&self) -> u64 {
        Self::dispatched(self).0
    }

    fn make_durable(&self) -> DiskResult<()> {
        self.end.flush()
    }

    fn min_physical_offset(&self) -> u64 {
        self.log.min()
    }
}

/// Returns false if there is no record. Returns an error if the disk failed, or if the record is
/// damaged and another copy of it may exist.
pub(super) fn found(read: Result<(), ReadError>) -> Result<bool, DiskError> {
    match read {
        Ok(()) => Ok(true),
        Err(ReadError::Disk(cause)) => Err(cause),
        Err(_) => Ok(false),
    }
}
