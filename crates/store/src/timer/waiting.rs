//! Lists waiting timer messages without delivering them, for a slave that acts for its master.

use skua_protocol::record::Record;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};

use super::layout::{NO_PREVIOUS_UNIT, TimerUnit};
use super::{Timer, TimerWorkerState};
use crate::disk::DiskResult;

/// The next step for a waiting message whose time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DueAction {
    Deliver,
    /// Another broker has delivered the message.
    Skip,
    /// Another broker may have delivered the message. Ask again later.
    Wait,
}

pub(crate) type DueActionFn = Box<dyn Fn(&Record<'_>, Millis) -> DueAction + Send + Sync>;

impl Timer {
    pub(crate) fn queue_offset(&self) -> u64 {
        lock(&self.shared).queue_offset
    }

    /// See [`Store::due_timer_slot`](crate::Store::due_timer_slot).
    pub(crate) fn due_slot(
        &self,
        from: i64,
        now: Millis,
    ) -> DiskResult<Option<(i64, Vec<PhysicalOffset>)>> {
        let mut work = lock(&self.work);
        if work.is_damaged {
            return Ok(None);
        }
        work.log.write()?;
        let shared = lock(&self.shared);
        let next = shared.wheel.next_unread(shared.read.max(from));
        let Some(tick) = next.filter(|tick| *tick < self.options.tick(now.0)) else {
            return Ok(None);
        };
        drop(shared);
        let mut records = Vec::new();
        let mut add = |unit: TimerUnit| records.push(PhysicalOffset(unit.physical_offset));
        if !self.each_unit(&mut work, tick, &mut add)? {
            work.is_damaged = true;
            self.wanted.wake();
            return Ok(None);
        }
        records.reverse();
        Ok(Some((tick, records)))
    }

    /// Passes the units that count in a slot that is not delivered to `show`, the newest first. Returns
    /// false if the slot has lost units.
    pub(super) fn each_unit(
        &self,
        work: &mut TimerWorkerState,
        tick: i64,
        show: &mut dyn FnMut(TimerUnit),
    ) -> DiskResult<bool> {
        let shared = lock(&self.shared);
        let mut position = shared.wheel.get(tick)?.last;
        let is_lost = position < 0 && tick - shared.read < shared.wheel.turn();
        drop(shared);
        while position != NO_PREVIOUS_UNIT
            && let Some(unit) = work.log.unit(position)?
            && self.options.tick(unit.time()) == tick
        {
            if unit.physical_offset >= work.relocated_until {
                show(unit);
            }
            position = unit.before;
        }
        Ok(position < work.log.start() as i64 && !is_lost)
    }
}
