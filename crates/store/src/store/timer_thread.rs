//! The timer's two threads, and access to the timer for requests.

use std::task::Context;
use std::time::Duration;

use skua_protocol::body::TimerMetrics;
use skua_protocol::record::{NewRecord, Record};
use skua_protocol::{Millis, PhysicalOffset, QueueId};

use super::{DISK_FULL_RETRY_DELAY, IDLE_SLEEP_MAX, Store, until};
use crate::consume_queue::ConsumeQueueEntry;
use crate::disk::{BlockingMode, DiskResult};
use crate::error::{AppendError, LeadershipLost, is_found};
use crate::timer::{
    DueAction, DueActionFn, NextWakeup, TIMER_QUEUE, TIMER_TOPIC, Timer, TimerCheckpoint,
    TimerMessageStore, TimerState,
};
use crate::watermark::Epoch;

/// Longest sleep while messages wait. If the clock is changed, delivery is late by this time at
/// most.
const SLEEP_MAX: Duration = Duration::from_secs(1);

pub(crate) type QueueSelector = Box<dyn Fn(&str, QueueId) -> QueueId + Send + Sync>;

impl Store {
    pub(crate) fn timer_step(
        &self,
        context: &Context<'_>,
        clock: &dyn Fn() -> Millis,
    ) -> Option<Duration> {
        let timer = self.timer.as_ref()?;
        let sleep = |limit| timer.wanted.sleep(context, limit, || self.is_closing());
        if self.failure().is_some() {
            return Some(sleep(IDLE_SLEEP_MAX));
        }
        let until = |at| until(at, clock()).min(SLEEP_MAX);
        let step = timer.step(self, clock());
        self.dispatch_inline();
        Some(match step {
            // The lock of a step is not fair, so a busy timer would never let the flush begin.
            Ok(NextWakeup::Again) if timer.is_flush_waiting(clock()) => Duration::from_millis(1),
            Ok(NextWakeup::Again) => Duration::ZERO,
            Ok(NextWakeup::Idle(at)) => {
                let ready = || self.is_closing() || timer.has_more(self);
                timer.wanted.sleep(context, at.map_or(IDLE_SLEEP_MAX, until), ready)
            }
            Ok(NextWakeup::Refused(at)) => sleep(until(at)),
            Err(cause) if cause.is_temporary() => {
                skua_coverage::warn!(%cause, "timer messages are delivered later");
                sleep(DISK_FULL_RETRY_DELAY)
            }
            Err(cause) => {
                self.fail(cause);
                Duration::ZERO
            }
        })
    }

    pub(crate) fn timer_flush_step(
        &self,
        context: &Context<'_>,
        clock: &dyn Fn() -> Millis,
    ) -> Option<Duration> {
        let timer = self.timer.as_ref()?;
        if self.failure().is_some() {
            return Some(timer.flush_wanted.sleep(context, IDLE_SLEEP_MAX, || self.is_closing()));
        }
        match timer.flush_due(self, clock()) {
            Err(cause) if cause.is_temporary() => {
                skua_coverage::warn!(%cause, "the timer is saved later");
                return Some(DISK_FULL_RETRY_DELAY);
            }
            Err(cause) => self.fail(cause),
            Ok(()) => {}
        }
        let at = timer.flush_at();
        let limit = at.map_or(IDLE_SLEEP_MAX, |at| until(at, clock()).min(SLEEP_MAX));
        let is_sooner = || self.is_closing() || timer.flush_at() != at;
        Some(timer.flush_wanted.sleep(context, limit, is_sooner))
    }

    /// Does all timer work that is due at `now`. Returns when to call this again if no new message
    /// comes earlier.
    pub fn timer_due(&self, now: Millis) -> Option<Millis> {
        let timer = self.timer.as_ref()?;
        loop {
            if self.failure().is_some() {
                return None;
            }
            let step = timer.flush_and_step(self, now);
            self.dispatch_inline();
            match step {
                Ok(NextWakeup::Again) => {}
                Ok(NextWakeup::Idle(at)) => return at,
                Ok(NextWakeup::Refused(at)) => return Some(at),
                Err(cause) => {
                    self.fail_unless_temporary(&cause);
                    return None;
                }
            }
        }
    }

    /// Returns the length of the timer's slots in milliseconds (`timerPrecisionMs` at the start).
    pub fn timer_precision_ms(&self) -> i64 {
        self.timer.as_ref().map_or(1000, Timer::precision_ms)
    }

    /// Returns `TIMER_OUT_MS` for a message: the start of the first slot that ends when it is `due`, or
    /// later.
    pub fn timer_slot(&self, due: Millis) -> i64 {
        let precision = self.timer_precision_ms();
        (due.0 - 1).div_euclid(precision) * precision
    }

    /// Returns the state of the timer; `None` if there is none. May wait for the disk.
    pub fn timer_state(&self, now: Millis) -> DiskResult<Option<TimerState>> {
        self.timer.as_ref().map(|timer| timer.state(self, now)).transpose()
    }

    /// Returns the number of messages that wait in the slot of `time`.
    pub fn timer_waiting_at(&self, time: i64) -> DiskResult<i32> {
        self.timer.as_ref().map_or(Ok(0), |timer| timer.waiting_at(time))
    }

    /// Returns the number of waiting messages that are due between two times. May wait for the disk.
    pub fn timer_waiting_between(&self, from: Millis, until: Millis) -> DiskResult<i64> {
        self.timer.as_ref().map_or(Ok(0), |timer| timer.waiting_between(from, until))
    }

    /// Returns the timer's state for slaves; `None` if there is no timer. May wait for the disk.
    pub fn timer_checkpoint(&self, now: Millis) -> DiskResult<Option<TimerCheckpoint>> {
        self.timer.as_ref().map(|timer| timer.checkpoint(self, now)).transpose()
    }

    /// Returns how far the timer is, and the messages and slots in its wheel. `None` if there is no
    /// timer, or if it has not reached the state of the last master yet. Waits for no sync.
    pub fn timer_progress(&self) -> Option<(TimerCheckpoint, i64)> {
        self.timer.as_ref()?.progress()
    }

    /// Returns the number of waiting messages by topic; `None` if there is no timer.
    pub fn timer_metrics(&self) -> Option<TimerMetrics> {
        self.timer.as_ref().map(Timer::metrics)
    }

    /// Returns the topics whose numbers of waiting messages have changed since the last call, with
    /// these numbers.
    pub fn take_changed_timer_counts(&self) -> Vec<(String, i64)> {
        self.timer.as_ref().map(Timer::take_changed_counts).unwrap_or_default()
    }

    /// Takes over the counts of the master's timer for some topics.
    pub fn follow_timer_counts(&self, counts: &[(String, i64)], now: Millis) {
        self.timer.iter().for_each(|timer| timer.follow_counts(counts, now));
    }

    /// Removes the count of waiting messages of a deleted topic.
    pub fn forget_timer_metrics(&self, topic: &str) {
        if let Some(timer) = &self.timer {
            timer.forget_metrics(topic);
        }
    }

    /// Starts or stops the delivery of timer messages, because the broker became master or slave.
    /// Before it stops, the current slot is finished if the store still accepts messages.
    pub fn set_timer_delivers(&self, delivers: bool) {
        let Some(timer) = &self.timer else { return };
        if !delivers && timer.delivers() {
            self.finish_timer();
        }
        timer.set_delivers(delivers);
    }

    /// Begins no further delivery until [`set_timer_delivers`](Self::set_timer_delivers), because the
    /// next master repeats those that are not confirmed when the log closes.
    pub fn pause_timer(&self) {
        self.timer.iter().for_each(Timer::pause);
    }

    /// Whether the timer may have deliveries that are not confirmed yet. Does not wait.
    pub fn is_timer_busy(&self) -> bool {
        self.timer.as_ref().is_some_and(Timer::is_busy)
    }

    /// Takes over the state of the master's timer, so that this broker does not deliver the same
    /// messages again if it becomes master.
    pub fn follow_timer(&self, master: TimerCheckpoint, now: Millis) -> DiskResult<()> {
        self.timer.as_ref().map_or(Ok(()), |timer| timer.follow(master, self, now))
    }

    /// Takes over the counts of the master's timer.
    pub fn follow_timer_metrics(&self, told: TimerMetrics) {
        if let Some(timer) = &self.timer {
            timer.follow_metrics(told);
        }
    }

    /// Lets `decide` answer [`due_action`](Self::due_action). Only the first call has an effect.
    pub fn decide_due(&self, decide: DueActionFn) {
        let _ = self.decide_due.set(decide);
    }

    /// The next step for a timer message or a delayed message that is due.
    pub fn due_action(&self, record: &Record<'_>, now: Millis) -> DueAction {
        self.decide_due.get().map_or(DueAction::Deliver, |decide| decide(record, now))
    }

    /// Lets `choose` answer [`queue_for_delivery`](Self::queue_for_delivery). Only the first call has
    /// an effect.
    pub fn choose_queues(&self, choose: QueueSelector) {
        let _ = self.choose_queue.set(choose);
    }

    /// The queue for a message that has waited. Its topic may have fewer queues by now.
    pub fn queue_for_delivery(&self, topic: &str, sent_to: QueueId) -> QueueId {
        self.choose_queue.get().map_or(sent_to, |choose| choose(topic, sent_to))
    }

    /// The queue offset of the first timer message that is not in the wheel; `None` without a timer.
    pub fn timer_queue_offset(&self) -> Option<u64> {
        self.timer.as_ref().map(Timer::queue_offset)
    }

    /// The first slot from number `from` on that is over and not delivered: its number, and its
    /// records, the oldest first. The records include delete requests, and messages that are due
    /// beyond the range of the wheel.
    pub fn due_timer_slot(
        &self,
        from: i64,
        now: Millis,
    ) -> DiskResult<Option<(i64, Vec<PhysicalOffset>)>> {
        self.timer.as_ref().map_or(Ok(None), |timer| timer.due_slot(from, now))
    }

    /// Finishes the current slot while messages can still be stored.
    pub(crate) fn finish_timer(&self) {
        let Some(timer) = &self.timer else { return };
        if self.failure().is_none() {
            match timer.finish_slot(self, self.dispatched_time()) {
                Ok(true) => {}
                Ok(false) => skua_coverage::warn!("some timer messages will be delivered again"),
                Err(cause) => {
                    skua_coverage::warn!(%cause, "timer messages will be delivered again")
                }
            }
        }
    }

    /// Saves the timer's state when the store closes.
    pub(crate) fn close_timer(&self) -> DiskResult<()> {
        let Some(timer) = &self.timer else { return Ok(()) };
        // There is no clock here, but nothing is delivered any more either.
        timer.close(self, self.dispatched_time())
    }
}

impl TimerMessageStore for Store {
    fn queue(&self) -> DiskResult<(u64, u64)> {
        let queue = self.queues.get(TIMER_TOPIC, TIMER_QUEUE)?;
        Ok((queue.min(), queue.max()))
    }

    fn entries(&self, from: u64, count: usize, out: &mut Vec<ConsumeQueueEntry>) -> DiskResult<()> {
        let queue = self.queues.get(TIMER_TOPIC, TIMER_QUEUE)?;
        self.queues.entries(&queue, from, count, BlockingMode::ForDisk, out)
    }

    fn record(&self, offset: u64, size: u32, buffer: &mut Vec<u8>) -> DiskResult<bool> {
        is_found(self.log.repaired_record_at(offset, Some(size as usize), buffer))
    }

    fn record_of(&self, entry: &mut ConsumeQueueEntry, buffer: &mut Vec<u8>) -> DiskResult<bool> {
        self.read_record_of(&self.queues.get(TIMER_TOPIC, TIMER_QUEUE)?, entry, buffer)
    }

    fn put(&self, record: &NewRecord<'_>, now: Millis) -> Result<(), AppendError> {
        let queue_id = self.queue_for_delivery(record.topic, record.queue_id);
        let record = &NewRecord { queue_id, ..*record };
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
        self.watermark.epoch()
    }

    fn is_confirmed(&self, end: u64, epoch: Option<Epoch>) -> Option<Result<(), LeadershipLost>> {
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
