//! Keeps a slave from losing the messages that roll.
//!
//! Each broker chooses the slot in which a message rolls by its own clock, and chooses again in a
//! rebuild. So the master may not have stored a message again, although it has passed the slave's
//! slot. Only the copy in the timer topic shows that it has. If a slave passes such a slot and finds
//! no copy, it rebuilds its wheel before it delivers anything. An earlier rebuild would not last,
//! because the master would pass the new slot, too.

use std::collections::HashSet;
use std::hash::RandomState;

use skua_protocol::Millis;
use skua_protocol::blocking::block_in_place;
use skua_protocol::record::Record;
use skua_protocol::sync::lock;

use super::layout::{RebuildMark, TimerUnit};
use super::rebuild::{ENTRIES_PER_READ, UndeliveredMessage, UndeliveredMessages};
use super::{Timer, TimerMessageStore, TimerWorkerState};
use crate::disk::DiskResult;

/// Copies are searched in this many messages before the timer's queue offset, and in all later ones.
/// An older copy only causes a needless rebuild.
const SEARCHED_ENTRIES_MAX: u64 = 256 * 1024;

impl Timer {
    /// Notes durably if the slots before `read` may have a message that still waits. Call this before
    /// these slots are marked as delivered.
    pub(super) fn check_rolls(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        read: i64,
    ) -> DiskResult<()> {
        // An error proves nothing, and must not hold back the master's state.
        if work.lacks_rolls || self.have_all_rolled(work, messages, read).unwrap_or(false) {
            return Ok(());
        }
        block_in_place(|| {
            RebuildMark::LacksRolls.set(&*lock(&self.flusher).checkpoint_file, true)
        })?;
        work.lacks_rolls = true;
        Ok(())
    }

    /// Rebuilds the wheel of a new master if it may lack messages.
    pub(super) fn restore_rolls(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<()> {
        if !work.lacks_rolls || !self.delivers() {
            return Ok(());
        }
        skua_coverage::warn!("the timer may lack long timers, so its files are rebuilt");
        let read = lock(&self.shared).read;
        let waiting = UndeliveredMessages { from: read, others: HashSet::new() };
        block_in_place(|| {
            self.refill(work, &mut lock(&self.flusher), messages, &waiting, read, now)
        })
    }

    /// Returns true if no message that rolls in the slots before `read` needs its unit any more.
    fn have_all_rolled(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        read: i64,
    ) -> DiskResult<bool> {
        work.log.write()?;
        let (mut from, end) = {
            let shared = lock(&self.shared);
            (shared.read, read.min(shared.read.saturating_add(shared.wheel.turn())))
        };
        let next = |from| lock(&self.shared).wheel.next_unread(from).filter(|tick| *tick < end);
        let mut rolls = Vec::new();
        while let Some(tick) = next(from) {
            if !self
                .each_unit(work, tick, &mut |unit| rolls.extend(unit.rolls().then_some(unit)))?
            {
                return Ok(false);
            }
            from = tick + 1;
        }
        Ok(rolls.is_empty() || block_in_place(|| self.have_copies(&rolls, messages, read))?)
    }

    /// Returns true if each of these messages was stored again, or was due before the slot `read`.
    fn have_copies(
        &self,
        units: &[TimerUnit],
        messages: &dyn TimerMessageStore,
        read: i64,
    ) -> DiskResult<bool> {
        let (hasher, mut bytes, mut missing) = (RandomState::new(), Vec::new(), HashSet::new());
        for unit in units {
            let offset = unit.physical_offset;
            let is_found = messages.record(offset, unit.size, &mut bytes)?;
            let record = Record::parse(&bytes).ok().filter(|_| is_found);
            let Some(message) = record.and_then(|it| UndeliveredMessage::new(it, offset)) else {
                return Ok(false);
            };
            if self.options.tick(message.out) >= read {
                missing.insert((message.identity(&hasher), message.rolls));
            }
        }
        let waiting = UndeliveredMessages { from: read, others: HashSet::new() };
        let (min, mut end) = messages.queue()?;
        let first = self.queue_offset().saturating_sub(SEARCHED_ENTRIES_MAX).max(min);
        // The copies are usually among the newest messages.
        while end > first && !missing.is_empty() {
            let start = end.saturating_sub(ENTRIES_PER_READ).max(first);
            self.each_undelivered(messages, &waiting, start..end, &mut |copy| {
                missing.remove(&(copy.identity(&hasher), copy.rolls.saturating_sub(1)));
                Ok(())
            })?;
            end = start;
        }
        Ok(missing.is_empty())
    }
}
