//! Moves messages from the timer topic's queue to the wheel.

use skua_protocol::Millis;
use skua_protocol::properties::{REAL_TOPIC, TIMER_DEL_UNIQKEY, TIMER_OUT_MS};
use skua_protocol::record::{Record, java_hash};
use skua_protocol::sync::lock;

use super::dequeue::{CONFIRM_POLL_INTERVAL_MS, DeliveryResult, store_again};
use super::layout::{MAGIC_DEFAULT, MAGIC_DELETE, MAGIC_ROLL, TimerUnit, WheelSlot};
use super::messages::AppendedMessages;
use super::relocate::relocated_until;
use super::{RETRY_DELAY_MS, TIMER_TOPIC, Timer, TimerMessageStore, TimerWorkerState};
use crate::consume_queue::ConsumeQueueEntry;
use crate::disk::DiskResult;

/// Queue entries handled in one step.
const ENTRIES_PER_STEP: usize = if cfg!(test) { 3 } else { 256 };
/// Enqueue time of a message that was never in the wheel, as in Java.
const NO_ENQUEUE_TIME: i64 = i64::MAX;

/// Messages that were already due and were delivered without the wheel.
#[derive(Debug)]
pub(super) struct OverdueMessages {
    stored: AppendedMessages,
    /// The timer's next queue offset once these messages are confirmed.
    pub next: u64,
}

/// Result for one queue entry.
enum EnqueueResult {
    Done,
    /// Try the entry again later.
    RetryLater,
}

impl Timer {
    /// Moves some messages to the wheel. Returns false if there are none.
    pub(super) fn enqueue(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<bool> {
        if !self.settle_late(work, messages, now) {
            return Ok(false);
        }
        let (min, max) = messages.queue()?;
        let (next, until) = {
            let mut shared = lock(&self.shared);
            let next = shared.queue_offset;
            if next < min || next > max {
                skua_coverage::warn!(
                    next,
                    min,
                    max,
                    "the timer's queue offset is outside of its queue"
                );
                shared.queue_offset = min;
                if next > max {
                    // The commit log may have lost copies. The others are found again.
                    (work.relocated_until, work.waiting_from) = (0, 0);
                }
            }
            (shared.queue_offset, shared.enqueues_until(max))
        };
        if next >= until {
            return Ok(false);
        }
        let mut entries = std::mem::take(&mut work.entries);
        entries.clear();
        messages.entries(next, ENTRIES_PER_STEP.min((until - next) as usize), &mut entries)?;
        let mut taken = 0;
        let (mut result, mut relocated) = (Ok(()), 0);
        for entry in &entries {
            match self.take(work, messages, entry, &mut relocated, now) {
                Ok(EnqueueResult::Done) => taken += 1,
                Ok(EnqueueResult::RetryLater) => break,
                Err(cause) => {
                    result = Err(cause);
                    break;
                }
            }
            let next = entry.queue_offset.0 + 1;
            match &mut work.late {
                Some(late) => late.next = next,
                None => lock(&self.shared).queue_offset = next,
            }
        }
        work.entries = entries;
        self.invalidate_until(work, relocated)?;
        result?;
        self.settle_late(work, messages, now);
        Ok(taken > 0)
    }

    /// Advances in the queue if the late messages are confirmed, or handles them again if they were
    /// lost. Returns false if this is not decided yet.
    pub(super) fn settle_late(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> bool {
        let Some(late) = &mut work.late else { return true };
        let Some(outcome) = late.stored.is_confirmed(messages) else {
            work.retry_at = Some(now.plus(CONFIRM_POLL_INTERVAL_MS));
            return false;
        };
        if outcome.is_ok() {
            lock(&self.shared).queue_offset = late.next;
        }
        work.late = None;
        true
    }

    fn take(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        entry: &ConsumeQueueEntry,
        relocated: &mut u64,
        now: Millis,
    ) -> DiskResult<EnqueueResult> {
        let mut entry = *entry;
        let is_found = messages.record_of(&mut entry, &mut work.record)?;
        let offset = entry.physical_offset.0;
        let record = Record::parse(&work.record).ok().filter(|_| is_found);
        *relocated = record.as_ref().and_then(relocated_until).unwrap_or(0).max(*relocated);
        while work.recovered.front().is_some_and(|(known, _)| *known < offset) {
            work.recovered.pop_front();
        }
        if work.recovered.front().is_some_and(|(known, _)| *known == offset) {
            work.recovered.pop_front();
            return Ok(EnqueueResult::Done);
        }
        if !is_found {
            skua_coverage::warn!(offset, "a timer message is not in the log and is skipped");
            return Ok(EnqueueResult::Done);
        }
        let bytes = std::mem::take(&mut work.record);
        let taken = self.take_record(work, messages, &bytes, &entry, now);
        work.record = bytes;
        taken
    }

    fn take_record(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        bytes: &[u8],
        entry: &ConsumeQueueEntry,
        now: Millis,
    ) -> DiskResult<EnqueueResult> {
        let offset = entry.physical_offset.0;
        let passed_over = |cause: &dyn std::fmt::Display| {
            skua_coverage::error!(offset, %cause, "a timer message is skipped");
            Ok(EnqueueResult::Done)
        };
        let record = match Record::parse(bytes) {
            Ok(record) if record.topic() == TIMER_TOPIC => record,
            Ok(record) => return passed_over(&format_args!("its topic is {}", record.topic())),
            Err(cause) => return passed_over(&cause),
        };
        let given = record.properties();
        let Some(out) = given.get(TIMER_OUT_MS).and_then(|out| out.parse::<i64>().ok()) else {
            return passed_over(&"it has no TIMER_OUT_MS");
        };
        let real_topic = given.get(REAL_TOPIC);
        let deletes = given.get(TIMER_DEL_UNIQKEY).is_some();
        let options = &self.options;
        let (now_tick, read, delivers, master) = {
            let shared = lock(&self.shared);
            (options.tick(now.0), shared.read, shared.delivers, shared.master)
        };
        // A master has counted such a message, and has delivered it if its slot was over.
        let handled_by = master.filter(|master| entry.queue_offset.0 < master.queue_offset);
        if handled_by.is_some_and(|master| options.tick(out) < master.read) {
            return Ok(EnqueueResult::Done);
        }
        // A slave's clock may be behind that of its master.
        let write_tick = now_tick.max(read);
        let out_tick = options.tick(out);
        // The first slot that still accepts messages.
        let open = work.slots.back().map_or(read, |slot| slot.tick() + 1);
        if delivers && out_tick < now_tick.min(open) {
            if deletes {
                return Ok(EnqueueResult::Done);
            }
            let stored = AppendedMessages::from_now(messages);
            return Ok(
                match store_again(messages, &record, Some(NO_ENQUEUE_TIME), false, work, now) {
                    DeliveryResult::Delivered => {
                        work.late.get_or_insert(OverdueMessages { stored, next: 0 });
                        let mut shared = lock(&self.shared);
                        shared.metrics.enqueued.add(1, now);
                        shared.metrics.dequeued.add(1, now);
                        EnqueueResult::Done
                    }
                    DeliveryResult::Dropped => EnqueueResult::Done,
                    DeliveryResult::RetryLater => {
                        work.retry_at = Some(now.plus(self.retry_after()));
                        EnqueueResult::RetryLater
                    }
                },
            );
        }
        let mut tick = if delivers { out_tick.max(open) } else { out_tick };
        let mut magic = MAGIC_DEFAULT;
        if let Some(nearer) = options.roll_tick(write_tick, out) {
            magic |= MAGIC_ROLL;
            tick = nearer;
        }
        if deletes {
            magic |= MAGIC_DELETE;
        }
        if tick < read {
            // On a slave: the master has already delivered this message.
            return Ok(EnqueueResult::Done);
        }
        let write_time = write_tick * options.precision_ms;
        let Some(slot) = self.slot_for(work, tick, out_tick.min(now_tick), now)? else {
            return Ok(EnqueueResult::RetryLater);
        };
        // In the message's own slot, the unit has the exact time of the message.
        let time = if tick == out_tick { out } else { tick * options.precision_ms };
        // The delay holds 24 days. After a longer outage, the sum must still name the slot.
        let delay = time.saturating_sub(write_time).clamp(i32::MIN.into(), i32::MAX.into());
        let unit = TimerUnit {
            before: slot.last,
            magic,
            write_time: time - delay,
            delay: delay as i32,
            physical_offset: offset,
            size: record.size() as u32,
            topic_hash: real_topic.map_or(0, java_hash),
        };
        let position = work.log.push(&unit)?;
        work.unflushed_units += 1;
        let counts = unit.counts();
        let mut shared = lock(&self.shared);
        shared.wheel.add(slot, position, counts);
        shared.metrics.enqueued.add(1, now);
        // The original of a copy is still counted for its topic.
        let is_new = handled_by.is_none() && relocated_until(&record).is_none();
        if let Some(topic) = real_topic.filter(|_| is_new) {
            shared.metrics.add(topic, i64::from(counts), now);
        }
        Ok(EnqueueResult::Done)
    }

    /// Returns the slot of `tick`; `None` if its position on the wheel is still in use. This
    /// happens only after an outage of nearly two weeks.
    fn slot_for(
        &self,
        work: &mut TimerWorkerState,
        tick: i64,
        read_until: i64,
        now: Millis,
    ) -> DiskResult<Option<WheelSlot>> {
        let mut shared = lock(&self.shared);
        let turn = shared.wheel.turn();
        if tick - shared.read >= turn
            && work.slots.is_empty()
            && shared.wheel.next_unread(shared.read).is_none()
        {
            shared.read = shared.read.max(read_until);
        }
        if tick - shared.read >= turn {
            // Deliver the old messages first.
            work.is_blocked = true;
            if !shared.delivers {
                work.retry_at = Some(now.plus(self.retry_after()));
            }
            return Ok(None);
        }
        if !(0..turn).contains(&(tick - self.options.tick(shared.saved.last_read_time))) {
            // At a start, all slots must be within one turn of the wheel from the saved time, so
            // write a checkpoint first.
            self.flush_by(work, now);
            work.retry_at = Some(now.plus(1));
            return Ok(None);
        }
        let slot = shared.wheel.get(tick)?;
        // A new chain would hide that the slot has lost its old one.
        work.is_damaged |= slot.last < 0 && shared.wheel.is_unread(tick);
        Ok((!work.is_damaged).then_some(slot))
    }

    pub(super) fn retry_after(&self) -> i64 {
        (RETRY_DELAY_MS * self.options.precision_ms / 1000).clamp(1, RETRY_DELAY_MS)
    }
}
