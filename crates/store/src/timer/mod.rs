//! Timer messages (Java: `TimerMessageStore`): messages that are delivered at any given time, not
//! only after the delay of a level.
//!
//! A timer message is first stored under the topic `rmq_sys_wheel_timer`. From that topic's only
//! queue it gets a unit in the timer log (`log.rs`), which is linked to the other units of the same
//! slot of the wheel (`wheel.rs`). When the slot's time is over, each message in this chain is
//! stored again under its real topic (`dequeue.rs`). A message that is due beyond the range of the
//! wheel waits in a nearer slot, and is then stored again under the timer topic for the remaining
//! time.
//!
//! ```text
//! queue of rmq_sys_wheel_timer ──► timerlog ◄── last position ── timerwheel
//!                                     │                             │ slot's time is over
//!                                     └── physical offset ──► commit log ──► the real topic
//! ```
//!
//! Data is made durable every `timerFlushIntervalMs` (`flush.rs`). At a start, the wheel refers only to
//! units that are in the timer log. Everything after the checkpoint (`config/timercheck`) is read
//! again from the timer topic's queue
//! (`recover.rs`). Damaged files are rebuilt from that queue, in one long step (`rebuild.rs`).
//! If the clock was set back, the wheel is turned back too (`rewind.rs`).
//! A slave checks that its master has stored a message again, before it drops the unit (`rolls.rs`).
//! Waiting messages are stored again before their file of the commit log is deleted (`relocate.rs`).
//!
//! [`Timer::step`] gets the time as an argument and does a limited amount of work. The timer has no
//! thread of its own, and keeps only one bit per slot in memory.

mod dequeue;
mod enqueue;
mod flush;
mod layout;
mod log;
mod messages;
mod metrics;
mod moved;
mod rebuild;
mod recover;
mod relocate;
mod rewind;
mod rolls;
#[cfg(test)]
mod tests;
mod waiting;
mod wheel;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use skua_protocol::Millis;
use skua_protocol::blocking::block_in_place;
use skua_protocol::sync::{lock, try_lock};

use crate::config_files::ConfigFiles;
use crate::consume_queue::ConsumeQueueEntry;
use crate::disk::{Disk, DiskFile, DiskResult};
use crate::options::TimerOptions;
use crate::signal::WakeSignal;
use dequeue::SlotDelivery;
use enqueue::OverdueMessages;
use flush::TimerFlusher;
use log::TimerLog;
use metrics::TimerTopicMetrics;
use rewind::MasterTimerProgress;
use wheel::TimerWheel;

pub use layout::TimerCheckpoint;
pub use messages::TIMER_TOPIC;
pub(crate) use messages::{TIMER_QUEUE, TimerMessageStore};
pub use moved::copy_timer;
pub use waiting::DueAction;
pub(crate) use waiting::DueActionFn;

/// Slots of half a turn that no message is put into (Java: `TIMER_BLANK_SLOTS`).
const BLANK_SLOTS: u32 = 60;
/// Maximum number of steps to finish a slot when the store closes: about a million messages.
const SHUTDOWN_STEPS_MAX: u32 = 8 * 1024;
/// Pause after the store refused a message, for a precision of one second. Shorter for smaller
/// ones.
const RETRY_DELAY_MS: i64 = 500;

impl TimerOptions {
    /// Returns `roll_window`, or the maximum if that value is invalid, as in Java.
    fn window(&self) -> i64 {
        let most = self.slots.saturating_sub(BLANK_SLOTS).max(2);
        let given = self.roll_window;
        i64::from(if (2..=most).contains(&given) { given } else { most })
    }

    fn tick(&self, time: i64) -> i64 {
        time.div_euclid(self.precision_ms)
    }

    /// Returns the nearer slot for a message that is due at `out`, if that is out of range.
    fn roll_tick(&self, write_tick: i64, out: i64) -> Option<i64> {
        let window = self.window();
        // Calculated in milliseconds like Java, to choose the same slot.
        if out.saturating_sub(write_tick * self.precision_ms) < window * self.precision_ms {
            return None;
        }
        // Leave enough time for the next round.
        let near = self.tick(out) - write_tick - window < (window / 3).max(1);
        Some(write_tick + if near { window / 2 } else { window })
    }

    /// Returns the time when all messages of the slot are due.
    fn due(&self, tick: i64) -> Millis {
        Millis((tick + 1).saturating_mul(self.precision_ms))
    }
}

/// When the timer must continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextWakeup {
    /// There is more to do now.
    Again,
    /// Nothing to do until this time, or until a new message comes.
    Idle(Option<Millis>),
    /// The store refused a message. Wait until this time, even if new messages come.
    Refused(Millis),
}

/// State of the timer for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TimerState {
    /// Delay of the delivery in milliseconds.
    pub behind_ms: i64,
    /// Messages of the timer topic that are not in the wheel yet.
    pub behind_messages: u64,
    pub waiting: i64,
    pub enqueued_per_second: u64,
    pub dequeued_per_second: u64,
}

#[derive(Debug)]
pub(crate) struct Timer {
    options: TimerOptions,
    config_files: ConfigFiles,
    /// Held during a step. Locked before `flusher`.
    work: Mutex<TimerWorkerState>,
    /// Held during a flush. Locked before `shared`.
    flusher: Mutex<TimerFlusher>,
    /// State that requests read. Never locked during a sync.
    shared: Mutex<SharedTimerState>,
    /// Wakes the timer's thread.
    pub(crate) wanted: WakeSignal,
    /// Wakes the thread that flushes.
    pub(crate) flush_wanted: WakeSignal,
}

#[derive(Debug)]
struct TimerWorkerState {
    log: TimerLog,
    /// The slots in progress, oldest first. There are several only while a burst is delivered.
    slots: VecDeque<SlotDelivery>,
    /// A slot whose time is over, and the queue offset that must be handled before its delivery, so
    /// that delete requests that came in time are respected.
    barrier: Option<(i64, u64)>,
    /// New messages wait until an old slot is delivered.
    is_blocked: bool,
    /// Units or slots are lost. The timer does not advance until they are rebuilt.
    is_damaged: bool,
    /// Slots were passed whose messages may still wait. A master does not advance until a rebuild.
    lacks_rolls: bool,
    /// Messages delivered without the wheel that are not confirmed yet.
    late: Option<OverdueMessages>,
    /// Offset after the last message that was stored again under the timer topic.
    rolled_until: u64,
    /// Units before this physical offset do not count, because their messages were stored again.
    relocated_until: u64,
    /// The waiting messages before this physical offset must be stored again.
    relocate_before: u64,
    /// The bytes that were stored again since the start, and the sum at which that stops.
    relocated_bytes: u64,
    relocated_bytes_max: u64,
    /// No unit before this position of the timer log waits.
    waiting_from: u64,
    /// The messages after the checkpoint that already have units in slots that are not delivered:
    /// their physical offsets, ascending, and their slots.
    recovered: VecDeque<(u64, i64)>,
    /// On a slave, a state of the master that applies when the wheel is turned back.
    rewind_to: Option<MasterTimerProgress>,
    flush_at: Option<Millis>,
    retry_at: Option<Millis>,
    unflushed_units: u64,
    entries: Vec<ConsumeQueueEntry>,
    record: Vec<u8>,
    properties: Vec<u8>,
}

impl TimerWorkerState {
    /// Returns true if the wheel has all messages that wait.
    fn is_complete(&self) -> bool {
        !self.is_damaged && !self.lacks_rolls
    }
}

#[derive(Debug)]
struct SharedTimerState {
    wheel: TimerWheel,
    /// The first slot that was not delivered.
    read: i64,
    /// Queue offset of the next message of the timer topic.
    queue_offset: u64,
    /// The checkpoint as it is in its file.
    saved: TimerCheckpoint,
    metrics: TimerTopicMetrics,
    delivers: bool,
    /// No further delivery begins, because the master is about to close its log.
    is_paused: bool,
    /// On a slave, the queue offset up to which the master has handled messages.
    master_queue_offset: u64,
    /// The last state of a master. It stays after a promotion, because the wheel may lag.
    master: Option<MasterTimerProgress>,
}

impl SharedTimerState {
    /// The end of the messages that may be moved to the wheel now. Their queue ends at `max`.
    fn enqueues_until(&self, max: u64) -> u64 {
        if self.is_paused {
            self.queue_offset
        } else if self.delivers {
            max
        } else {
            max.min(self.master_queue_offset)
        }
    }

    fn checkpoint(&self, precision_ms: i64) -> TimerCheckpoint {
        let queue_offset = self.queue_offset as i64;
        let master = self.master_queue_offset as i64;
        let master_queue_offset = if self.delivers { queue_offset } else { master };
        TimerCheckpoint {
            last_read_time: self.read.saturating_mul(precision_ms),
            queue_offset: queue_offset.min(master_queue_offset),
            master_queue_offset,
            ..self.saved
        }
    }
}

impl Timer {
    /// Does a limited amount of the work that is due at `now`.
    pub(crate) fn step(
        &self,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<NextWakeup> {
        let mut work = lock(&self.work);
        let work = &mut *work;
        // Intact slots are finished first, because the rebuild would repeat their deliveries.
        if work.is_damaged && work.slots.is_empty() {
            block_in_place(|| self.rebuild(work, messages, now))?;
        }
        self.restore_rolls(work, messages, now)?;
        // Later times are from before the clock was set back.
        work.retry_at = work.retry_at.filter(|at| *at > now && *at <= now.plus(RETRY_DELAY_MS));
        if let Some(at) = work.retry_at {
            return Ok(NextWakeup::Refused(at));
        }
        work.log.write()?;
        // A master that lost its role may have lost its last records.
        work.rolled_until = work.rolled_until.min(messages.appended());
        let is_open = self.rewind(work, messages, now)?;
        self.begin_slot(work, messages, now)?;
        let delivered = self.deliver(work, messages, now)?;
        let enqueued = is_open && !work.is_damaged && self.enqueue(work, messages, now)?;
        let enqueued = is_open && self.relocate(work, messages, now)? || enqueued;
        work.log.write()?;
        if work.is_damaged && work.slots.is_empty() {
            // The pause keeps a disk that loses every write from causing a busy loop.
            return Ok(NextWakeup::Refused(now.plus(self.retry_after())));
        }
        if delivered || enqueued {
            self.plan_flush(work, now);
        }
        if let Some(at) = work.retry_at {
            return Ok(NextWakeup::Refused(at));
        }
        if delivered || enqueued {
            return Ok(NextWakeup::Again);
        }
        let shared = lock(&self.shared);
        let next =
            shared.wheel.next_unread(shared.read).filter(|_| shared.delivers && !shared.is_paused);
        Ok(NextWakeup::Idle(next.map(|tick| self.options.due(tick))))
    }

    /// A flush if one is due, and a step. For callers that have no thread for flushes.
    pub(crate) fn flush_and_step(
        &self,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<NextWakeup> {
        self.flush_due(messages, now)?;
        Ok(match (self.step(messages, now)?, self.flush_at()) {
            (NextWakeup::Idle(at), flush_at) => {
                NextWakeup::Idle(at.into_iter().chain(flush_at).min())
            }
            (NextWakeup::Refused(at), Some(flush_at)) => NextWakeup::Refused(at.min(flush_at)),
            (step, _) => step,
        })
    }

    /// Returns true if messages wait to be moved to the wheel.
    pub(crate) fn has_more(&self, messages: &dyn TimerMessageStore) -> bool {
        let Ok((_, max)) = messages.queue() else { return false };
        let shared = lock(&self.shared);
        shared.queue_offset < shared.enqueues_until(max)
    }

    /// Advances over empty slots whose time is over, if no message for them is on its way.
    fn skip_empty_slots(
        &self,
        work: &TimerWorkerState,
        shared: &mut SharedTimerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<()> {
        let (_, max) = messages.queue()?;
        if shared.delivers
            && work.is_complete()
            && work.slots.is_empty()
            && shared.queue_offset >= max
            && messages.dispatched() >= work.rolled_until
        {
            let now = self.options.tick(now.0);
            let next = shared.wheel.next_unread(shared.read);
            shared.read = shared.read.max(next.map_or(now, |next| next.min(now)));
        }
        Ok(())
    }

    /// Finishes the slots in progress, so that the next start does not deliver their messages
    /// again. Starts no other slot. Returns false if this is not possible.
    pub(crate) fn finish_slot(
        &self,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<bool> {
        let mut work = lock(&self.work);
        let work = &mut *work;
        work.log.write()?;
        for _ in 0..SHUTDOWN_STEPS_MAX {
            let Some(tick) = work.slots.back().map(SlotDelivery::tick) else {
                return Ok(self.settle_late(work, messages, now));
            };
            let now = now.max(self.options.due(tick));
            work.retry_at = None;
            if !self.deliver(work, messages, now)? || work.retry_at.is_some() {
                break;
            }
        }
        Ok(false)
    }

    /// Flushes when the store closes.
    pub(crate) fn close(&self, messages: &dyn TimerMessageStore, now: Millis) -> DiskResult<()> {
        let mut work = lock(&self.work);
        lock(&self.shared).metrics.save_soon();
        self.flush(&mut work, &mut lock(&self.flusher), messages, now)
    }

    /// Returns the state for slaves.
    pub(crate) fn checkpoint(
        &self,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<TimerCheckpoint> {
        let work = lock(&self.work);
        let mut shared = lock(&self.shared);
        self.skip_empty_slots(&work, &mut shared, messages, now)?;
        Ok(shared.checkpoint(self.options.precision_ms))
    }

    pub(crate) fn progress(&self) -> Option<(TimerCheckpoint, i64)> {
        let shared = lock(&self.shared);
        let lags = shared.master.is_some_and(|master| shared.queue_offset < master.queue_offset);
        // A message and the request to delete it add up to nothing, but they have a slot.
        let in_wheel = || shared.wheel.waiting() + i64::from(shared.wheel.unread_slots());
        (!lags).then(|| (shared.checkpoint(self.options.precision_ms), in_wheel()))
    }

    pub(crate) fn state(
        &self,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<TimerState> {
        let (_, max) = messages.queue()?;
        let work = lock(&self.work);
        let mut shared = lock(&self.shared);
        self.skip_empty_slots(&work, &mut shared, messages, now)?;
        let read = shared.read.saturating_mul(self.options.precision_ms);
        Ok(TimerState {
            behind_ms: now.0.saturating_sub(read).max(0),
            behind_messages: max.saturating_sub(shared.queue_offset),
            waiting: shared.wheel.waiting(),
            enqueued_per_second: shared.metrics.enqueued.per_second(now),
            dequeued_per_second: shared.metrics.dequeued.per_second(now),
        })
    }

    pub(crate) fn precision_ms(&self) -> i64 {
        self.options.precision_ms
    }

    /// Returns the number of messages in the slot of a time.
    pub(crate) fn waiting_at(&self, time: i64) -> DiskResult<i32> {
        Ok(lock(&self.shared).wheel.get(self.options.tick(time))?.count)
    }

    pub(crate) fn waiting_between(&self, from: Millis, until: Millis) -> DiskResult<i64> {
        let mut ticks = {
            let shared = lock(&self.shared);
            let end = shared.read.saturating_add(shared.wheel.turn());
            self.options.tick(from.0).max(shared.read)..self.options.tick(until.0).min(end)
        };
        let mut count = 0;
        while !ticks.is_empty() {
            count += lock(&self.shared).wheel.count_some(&mut ticks)?;
        }
        Ok(count)
    }

    pub(crate) fn metrics(&self) -> skua_protocol::body::TimerMetrics {
        lock(&self.shared).metrics.table()
    }

    pub(crate) fn take_changed_counts(&self) -> Vec<(String, i64)> {
        lock(&self.shared).metrics.take_changed()
    }

    pub(crate) fn follow_counts(&self, counts: &[(String, i64)], now: Millis) {
        let mut shared = lock(&self.shared);
        counts.iter().for_each(|(topic, count)| shared.metrics.set(topic, *count, now));
    }

    pub(crate) fn forget_metrics(&self, topic: &str) {
        lock(&self.shared).metrics.forget(topic);
    }

    /// Starts or stops delivery, because the broker became master or slave.
    pub(crate) fn set_delivers(&self, delivers: bool) {
        {
            let mut shared = lock(&self.shared);
            if shared.delivers && !delivers {
                // This is valid until the new master reports its own.
                shared.master_queue_offset = shared.queue_offset;
            }
            (shared.delivers, shared.is_paused) = (delivers, false);
        }
        self.wanted.wake();
    }

    /// Begins no further delivery until [`set_delivers`](Self::set_delivers).
    pub(crate) fn pause(&self) {
        lock(&self.shared).is_paused = true;
    }

    /// True while the timer works, or waits for the confirmation of a delivery.
    pub(crate) fn is_busy(&self) -> bool {
        try_lock(&self.work).is_none_or(|work| !work.slots.is_empty() || work.late.is_some())
    }

    pub(crate) fn delivers(&self) -> bool {
        lock(&self.shared).delivers
    }

    /// Takes over the master's state. That state says nothing about the messages from its queue
    /// offset on, even if they are due before its time, because the master's clock may have been ahead.
    pub(crate) fn follow(
        &self,
        master: TimerCheckpoint,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<()> {
        let mut work = lock(&self.work);
        {
            let mut shared = lock(&self.shared);
            let read = self.options.tick(master.last_read_time);
            let queue_offset = u64::try_from(master.master_queue_offset).unwrap_or(0);
            let master = MasterTimerProgress { read, queue_offset };
            shared.master = Some(master);
            work.rewind_to = None;
            if queue_offset < work.late.as_ref().map_or(shared.queue_offset, |late| late.next) {
                // The wheel has later messages, so it waits for a state that includes them.
                shared.master_queue_offset = shared.queue_offset;
            } else if (1..shared.read).contains(&read) {
                work.rewind_to = Some(master);
            } else {
                drop(shared);
                self.check_rolls(&mut work, messages, read)?;
                let mut shared = lock(&self.shared);
                while let Some(tick) = shared.wheel.next_unread(shared.read)
                    && tick < read
                {
                    shared.wheel.mark_delivered(tick)?;
                }
                work.recovered.retain(|(_, tick)| *tick >= read);
                (shared.read, shared.master_queue_offset) = (shared.read.max(read), queue_offset);
            }
        }
        work.slots.clear();
        self.plan_flush(&mut work, now);
        drop(work);
        self.wanted.wake();
        Ok(())
    }

    /// Takes over the master's counts.
    pub(crate) fn follow_metrics(&self, told: skua_protocol::body::TimerMetrics) {
        lock(&self.shared).metrics.replace(told);
    }
}

/// Opens `config/timercheck`, or creates it.
fn checkpoint_file(disk: &dyn Disk, path: &std::path::Path) -> DiskResult<Arc<dyn DiskFile>> {
    match disk.open(path) {
        Ok(file) if file.len() >= layout::CHECKPOINT_FILE_LEN as u64 => return Ok(file),
        Ok(_) => {}
        Err(cause) if cause.is_not_found() => {}
        Err(cause) => return Err(cause),
    }
    let mut content = disk.read_whole(path)?.unwrap_or_default();
    content.resize(layout::CHECKPOINT_FILE_LEN, 0);
    disk.write_whole(path, &content)?;
    if let Some(dir) = path.parent() {
        disk.sync_dir(dir)?;
    }
    disk.open(path)
}
