//! Turns the wheel back after the clock was set back, so that new messages get their own slots.
//!
//! A master goes by its clock. A slave goes by the state of its master. Delivered slots are emptied
//! first, so their messages do not come again. Waiting messages keep their times.

use std::collections::HashSet;

use skua_protocol::Millis;
use skua_protocol::blocking::block_in_place;
use skua_protocol::sync::lock;

use super::layout::NO_PREVIOUS_UNIT;
use super::rebuild::UndeliveredMessages;
use super::{Timer, TimerMessageStore, TimerWorkerState};
use crate::disk::DiskResult;

/// How far the master's timer is.
#[derive(Clone, Copy, Debug)]
pub(super) struct MasterTimerProgress {
    /// The first slot that was not delivered.
    pub read: i64,
    pub queue_offset: u64,
}

impl Timer {
    /// Turns the wheel back if it is ahead. Returns false if that must wait for a delivery. New
    /// messages must wait then, too.
    pub(super) fn rewind(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<bool> {
        let (read, delivers) = {
            let shared = lock(&self.shared);
            (shared.read, shared.delivers)
        };
        if delivers {
            work.rewind_to = None;
        }
        let to = match work.rewind_to {
            Some(master) => master.read,
            // In the files, slot 0 means no slot.
            None if delivers => self.options.tick(now.0).max(1),
            None => return Ok(true),
        };
        if let Some(slot) = work.slots.back() {
            // If the slot is not over any more, its remaining messages are stored again.
            return Ok(slot.tick() < to);
        }
        if to < read {
            if !self.settle_late(work, messages, now) {
                return Ok(false);
            }
            block_in_place(|| self.turn_back(work, messages, to, now))?;
        }
        if let Some(master) = work.rewind_to.take() {
            lock(&self.shared).master_queue_offset = master.queue_offset;
        }
        Ok(true)
    }

    fn turn_back(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        to: i64,
        now: Millis,
    ) -> DiskResult<()> {
        let flusher = &mut *lock(&self.flusher);
        // The deliveries must be durable before their slots are emptied.
        self.flush(work, flusher, messages, now)?;
        let (read, flushed) = {
            let shared = lock(&self.shared);
            (shared.read, u64::try_from(shared.saved.log_flushed).unwrap_or(0))
        };
        // A start trusts the units after the checkpoint, so their slots must not be emptied.
        let mut has_passed_units = false;
        work.log.walk(flushed.max(work.log.start()), &mut |_, unit| {
            has_passed_units |= (to..read).contains(&self.options.tick(unit.time()));
            Ok(!has_passed_units)
        })?;
        let mut shared = lock(&self.shared);
        // A message in such a slot may not fit on the wheel, or may expire before it rolls.
        let too_far = read.max(to + self.options.window() * 3 / 2);
        let next = shared.wheel.next_unread(too_far);
        let has_far = next.is_some_and(|tick| tick - read < shared.wheel.turn());
        // A start can rebuild the wheel from the timer log, so the delivered units must fit too.
        let is_beyond_turn = read - to >= shared.wheel.turn();
        if !has_far && !is_beyond_turn && !work.lacks_rolls && !has_passed_units {
            shared.wheel.reuse(to..read)?;
            (shared.read, work.barrier) = (to, None);
            drop(shared);
            return self.flush(work, flusher, messages, now);
        }
        // The first slot may have messages whose own slot was delivered when they came.
        let mut position = shared.wheel.get(read)?.last;
        drop(shared);
        let mut others = HashSet::new();
        while position != NO_PREVIOUS_UNIT
            && let Some(unit) = work.log.unit(position)?
        {
            others.insert(unit.physical_offset);
            position = unit.before;
        }
        skua_coverage::warn!("the timer goes back to an earlier time, so its files are rebuilt");
        self.refill(work, flusher, messages, &UndeliveredMessages { from: read, others }, to, now)
    }
}
