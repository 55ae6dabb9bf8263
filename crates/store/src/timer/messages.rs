//! The timer's interface to the store. It reads the timer topic's queue and records, and appends
//! messages. Tests use a small implementation of their own.

use skua_protocol::record::{NewRecord, Record};
use skua_protocol::{Millis, QueueId};

use super::DueAction;
use crate::consume_queue::ConsumeQueueEntry;
use crate::disk::DiskResult;
use crate::error::{AppendError, LeadershipLost};
use crate::watermark::Epoch;

pub use skua_protocol::names::TIMER_TOPIC;
pub(crate) const TIMER_QUEUE: QueueId = QueueId(0);

/// Messages that the timer has stored for one task. In a group, the task is done only when they are
/// confirmed, because a leader that loses its leadership may lose them.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppendedMessages {
    epoch: Option<Epoch>,
    /// Offset after the last of these messages; 0 while more will be stored.
    end: u64,
}

impl AppendedMessages {
    pub(crate) fn from_now(messages: &dyn TimerMessageStore) -> Self {
        Self { epoch: messages.epoch(), end: 0 }
    }

    /// Returns whether the messages are confirmed; `None` if this is not decided yet. Call this
    /// only after all of them are stored.
    pub(crate) fn is_confirmed(
        &mut self,
        messages: &dyn TimerMessageStore,
    ) -> Option<Result<(), LeadershipLost>> {
        self.end_here(messages);
        messages.is_confirmed(self.end, self.epoch)
    }

    /// Later messages do not count. Only the first call has an effect.
    pub(crate) fn end_here(&mut self, messages: &dyn TimerMessageStore) {
        if self.end == 0 {
            self.end = messages.appended();
        }
    }
}

pub(crate) trait TimerMessageStore {
    /// Returns the first queue offset of the timer topic and the next one.
    fn queue(&self) -> DiskResult<(u64, u64)>;

    /// Appends entries of the timer topic's queue from `from` on to `out`, at most `count`.
    fn entries(&self, from: u64, count: usize, out: &mut Vec<ConsumeQueueEntry>) -> DiskResult<()>;

    /// Reads the record of `size` bytes at `offset` into `buffer`. Returns false if there is none.
    fn record(&self, offset: u64, size: u32, buffer: &mut Vec<u8>) -> DiskResult<bool>;

    /// Like `record`, for an entry of the timer topic's queue. Corrects the entry if it is damaged.
    fn record_of(&self, entry: &mut ConsumeQueueEntry, buffer: &mut Vec<u8>) -> DiskResult<bool> {
        self.record(entry.physical_offset.0, entry.size, buffer)
    }

    fn put(&self, record: &NewRecord<'_>, now: Millis) -> Result<(), AppendError>;

    fn due_action(&self, _: &Record<'_>, _: Millis) -> DueAction {
        DueAction::Deliver
    }
    /// Returns the end of the log.
    fn appended(&self) -> u64;

    /// Like `StoreControl::epoch`, for `is_confirmed`.
    fn epoch(&self) -> Option<Epoch>;
    fn is_confirmed(&self, end: u64, epoch: Option<Epoch>) -> Option<Result<(), LeadershipLost>>;

    /// Returns the offset up to which the log is dispatched.
    fn dispatched(&self) -> u64;

    /// Makes the whole log durable.
    fn make_durable(&self) -> DiskResult<()>;

    /// Returns the first offset of the log.
    fn min_physical_offset(&self) -> u64;
}
