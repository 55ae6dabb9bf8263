//! Stores waiting timer messages again, so that their file of the commit log can be deleted, and so that a
//! restore need not download it.
//!
//! A master copies them in the order of the log. Each copy names the physical offset of its
//! original. So one number says which units no longer count (`TimerWorkerState::relocated_until`), and every
//! replica learns it when it moves the copy to its wheel. A copy that the group loses has no effect.

use skua_protocol::Millis;
use skua_protocol::properties::CRC32;
use skua_protocol::record::{NewRecord, Record};
use skua_protocol::sync::{lock, try_lock};

use super::layout::TimerUnit;
use super::moved::INVALID_PHYSICAL_OFFSET;
use super::{TIMER_TOPIC, Timer, TimerMessageStore, TimerWorkerState};
use crate::disk::DiskResult;

/// Units that are read while the timer is locked.
const UNITS_PER_READ: usize = if cfg!(test) { 3 } else { 16 * 1024 };
/// Messages that are copied in one step.
const MESSAGES_PER_STEP: usize = if cfg!(test) { 2 } else { 256 };

/// The offset after the start of the original, if the record is a copy. A client can set any
/// property, but not this field. Transactions use only values from 0 on.
pub(super) fn relocated_until(record: &Record<'_>) -> Option<u64> {
    let field = record.prepared_transaction_offset();
    let until = (field < 0).then(|| field.unsigned_abs())?;
    (until <= record.physical_offset().unsigned_abs()).then_some(until)
}

impl Timer {
    /// Returns true if a message before the physical offset `end` still waits.
    pub(crate) fn waits_before(
        &self,
        end: u64,
        messages: &dyn TimerMessageStore,
    ) -> DiskResult<bool> {
        loop {
            let work = &mut *lock(&self.work);
            if work.is_damaged {
                return Ok(true);
            }
            let Some(units) = self.first_waiting(work, messages, end, 1)? else { continue };
            let (min, max) = messages.queue()?;
            let (next, mut entries) = (lock(&self.shared).queue_offset.max(min), Vec::new());
            if next < max {
                messages.entries(next, 1, &mut entries)?;
            }
            return Ok(!units.is_empty() || entries.iter().any(|it| it.physical_offset.0 < end));
        }
    }

    /// Asks a master to copy the messages that wait before the physical offset `end`.
    pub(crate) fn relocate_before(&self, end: u64) {
        let mut work = lock(&self.work);
        (work.relocate_before, work.relocated_bytes_max) = (end, u64::MAX);
        self.wanted.wake();
    }

    /// Like [`relocate_before`](Self::relocate_before), but does not wait for a busy timer. `budget` gets the
    /// bytes that were copied since the start. The copy stops after the step in which it has used the result.
    pub(crate) fn try_relocate_before(&self, end: u64, budget: impl FnOnce(u64) -> u64) {
        let Some(mut work) = try_lock(&self.work) else { return };
        if lock(&self.shared).wheel.unread_slots() > 0 {
            work.relocate_before = end;
            work.relocated_bytes_max = work.relocated_bytes + budget(work.relocated_bytes);
            self.wanted.wake();
        }
    }

    /// The bytes that were copied since the start.
    pub(crate) fn relocated_bytes(&self) -> u64 {
        lock(&self.work).relocated_bytes
    }

    /// Counts the messages in the wheel that wait before the physical offset `end`.
    pub(crate) fn count_before(
        &self,
        end: u64,
        messages: &dyn TimerMessageStore,
    ) -> DiskResult<u64> {
        let work = &mut *lock(&self.work);
        work.log.write()?;
        let counting = messages.min_physical_offset().max(work.relocated_until)..end;
        let (from, mut count) = (work.waiting_from.max(work.log.start()), 0);
        work.log.walk(from, &mut |position, unit| {
            let counts = counting.contains(&unit.physical_offset) && !unit.deletes();
            count += u64::from(counts && self.is_undelivered(position, unit)?);
            Ok(!(end..INVALID_PHYSICAL_OFFSET).contains(&unit.physical_offset))
        })?;
        Ok(count)
    }

    /// A slot is used again after the clock was set back. Its earlier units are delivered.
    fn is_undelivered(&self, position: u64, unit: &TimerUnit) -> DiskResult<bool> {
        let (shared, tick) = (lock(&self.shared), self.options.tick(unit.time()));
        let is_unread = tick >= shared.read && shared.wheel.is_unread(tick);
        Ok(is_unread && position as i64 >= shared.wheel.get(tick)?.first)
    }

    /// Returns the first units before `end` that wait, at most `most`. Returns `None` if the search
    /// must go on in another call.
    fn first_waiting(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        end: u64,
        most: usize,
    ) -> DiskResult<Option<Vec<TimerUnit>>> {
        work.log.write()?;
        let counting =
            messages.min_physical_offset().max(work.relocated_until)..INVALID_PHYSICAL_OFFSET;
        let (mut units, mut first, mut left) = (Vec::new(), None, UNITS_PER_READ);
        let (from, mut has_enough) = (work.waiting_from.max(work.log.start()), false);
        let stopped = work.log.walk(from, &mut |position, unit| {
            let counts = counting.contains(&unit.physical_offset);
            if left == 0 || units.len() == most || counts && unit.physical_offset >= end {
                has_enough = true;
                return Ok(false);
            }
            left -= 1;
            if counts && self.is_undelivered(position, unit)? {
                first.get_or_insert(position);
                units.push(*unit);
            }
            Ok(true)
        })?;
        // A unit cannot be read, so nobody knows which of the later ones wait.
        if !has_enough && stopped < work.log.end() {
            work.is_damaged = true;
            self.wanted.wake();
            return Ok(None);
        }
        work.waiting_from = first.unwrap_or(stopped).min(work.log.end());
        Ok((left > 0 || !units.is_empty()).then_some(units))
    }

    /// Copies some messages if that was asked for. Returns false if there is nothing to do now.
    pub(super) fn relocate(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<bool> {
        let is_asked = work.relocate_before > 0 && work.relocated_bytes < work.relocated_bytes_max;
        if !is_asked || !self.may_relocate(work, messages, now)? {
            return Ok(false);
        }
        let end = work.relocate_before;
        let Some(units) = self.first_waiting(work, messages, end, MESSAGES_PER_STEP)? else {
            return Ok(true);
        };
        if units.is_empty() {
            work.relocate_before = 0;
            return Ok(false);
        }
        let mut bytes = Vec::new();
        for (nth, unit) in units.iter().enumerate() {
            let offset = unit.physical_offset;
            let is_found = messages.record(offset, unit.size, &mut bytes)?;
            let record = Record::parse(&bytes).ok();
            let record = record.filter(|record| is_found && record.topic() == TIMER_TOPIC);
            let stored = record.map(|record| {
                let copy = NewRecord {
                    prepared_transaction_offset: -1 - offset as i64,
                    properties: &record.properties().without(&[CRC32]),
                    ..NewRecord::copy_of(&record)
                };
                messages.put(&copy, now)
            });
            let cause = match stored {
                Some(Ok(())) => {
                    // The original's slot must not begin before the wheel has the copy.
                    (work.rolled_until, work.barrier) = (messages.appended(), None);
                    work.relocated_bytes += u64::from(unit.size);
                    continue;
                }
                Some(Err(cause)) if !cause.is_of_the_message() => {
                    skua_coverage::warn!(%cause, "a waiting timer message cannot be stored again now");
                    // Retention asks again in its next round.
                    work.relocate_before = 0;
                    return Ok(nth > 0);
                }
                Some(Err(cause)) => cause.to_string(),
                None => "it is not in the log".to_owned(),
            };
            // The copies before it must be in the wheel first.
            if nth == 0 {
                skua_coverage::error!(offset, cause, "a waiting timer message is skipped");
                self.invalidate_until(work, offset + 1)?;
            }
            break;
        }
        Ok(true)
    }

    /// Due messages are delivered first, and all earlier copies must be in the wheel.
    fn may_relocate(
        &self,
        work: &TimerWorkerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<bool> {
        let is_dispatched = messages.dispatched() >= work.rolled_until;
        let (_, max) = messages.queue()?;
        let shared = lock(&self.shared);
        let next = shared.wheel.next_unread(shared.read);
        Ok(shared.delivers
            && !shared.is_paused
            && work.is_complete()
            && work.slots.is_empty()
            && is_dispatched
            && shared.queue_offset >= max
            && next.is_none_or(|tick| tick >= self.options.tick(now.0)))
    }

    /// From now on, the units before the physical offset `until` do not count.
    pub(super) fn invalidate_until(
        &self,
        work: &mut TimerWorkerState,
        until: u64,
    ) -> DiskResult<()> {
        let before = work.relocated_until;
        if until <= before {
            return Ok(());
        }
        work.relocated_until = until;
        work.log.write()?;
        let from = work.waiting_from.max(work.log.start());
        let stopped = work.log.walk(from, &mut |position, unit| {
            let is_voided = (before..until).contains(&unit.physical_offset);
            if is_voided && self.is_undelivered(position, unit)? {
                lock(&self.shared).wheel.uncount(self.options.tick(unit.time()), unit.counts())?;
            }
            Ok(!(until..INVALID_PHYSICAL_OFFSET).contains(&unit.physical_offset))
        })?;
        work.waiting_from = stopped.min(work.log.end());
        Ok(())
    }
}
