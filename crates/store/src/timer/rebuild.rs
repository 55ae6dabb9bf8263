//! Rebuilds a damaged timer log and its wheel from the timer topic.
//!
//! A message still waits if its slot is not delivered and it was not stored again for the remaining
//! time. A mark in the checkpoint's file makes the next start repeat an interrupted rebuild.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use skua_protocol::Millis;
use skua_protocol::properties::{
    REAL_QID, REAL_TOPIC, TIMER_DEL_UNIQKEY, TIMER_OUT_MS, TIMER_ROLL_TIMES, UNIQ_KEY,
};
use skua_protocol::record::{Record, java_hash};
use skua_protocol::sync::lock;

use super::flush::TimerFlusher;
use super::layout::{MAGIC_DEFAULT, MAGIC_DELETE, MAGIC_ROLL, RebuildMark, TimerUnit};
use super::{TIMER_TOPIC, Timer, TimerMessageStore, TimerWorkerState};
use crate::disk::DiskResult;

/// Queue entries read at a time.
pub(super) const ENTRIES_PER_READ: u64 = if cfg!(test) { 3 } else { 1024 };

/// The messages of the timer topic that are not delivered.
pub(super) struct UndeliveredMessages {
    /// All messages that are due in this slot or later.
    pub from: i64,
    /// The physical offsets of further messages.
    pub others: HashSet<u64>,
}

/// A message of the timer topic whose slot is not delivered.
pub(super) struct UndeliveredMessage<'a> {
    record: Record<'a>,
    offset: u64,
    pub out: i64,
    /// How often the message was stored again before this record.
    pub rolls: i64,
}

impl<'a> UndeliveredMessage<'a> {
    /// `None` if the record has no delivery time.
    pub(super) fn new(record: Record<'a>, offset: u64) -> Option<Self> {
        let numbers = record.properties().get_each([TIMER_OUT_MS, TIMER_ROLL_TIMES]);
        let [out, rolls] = numbers.map(|number| number?.parse::<i64>().ok());
        Some(Self { record, offset, out: out?, rolls: rolls.unwrap_or(0) })
    }

    /// Returns a hash of the parts that stay the same when the message is stored again.
    pub(super) fn identity(&self, hasher: &RandomState) -> u64 {
        let names = [UNIQ_KEY, REAL_TOPIC, REAL_QID, TIMER_DEL_UNIQKEY];
        let (given, born) = (self.record.properties(), self.record.born_timestamp().0);
        hasher.hash_one((given.get_each(names), self.out, born, self.record.body()))
    }
}

impl Timer {
    /// Replaces damaged units and slots.
    pub(super) fn rebuild(
        &self,
        work: &mut TimerWorkerState,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<()> {
        skua_coverage::error!("the timer's files are damaged and are rebuilt from the commit log");
        let (read, delivers) = {
            let shared = lock(&self.shared);
            (shared.read, shared.delivers)
        };
        // The clock may have been set back. A second delivery is better than none.
        let from = read.min(self.options.tick(now.0));
        let waiting = UndeliveredMessages { from, others: HashSet::new() };
        let read = if delivers { from } else { read };
        self.refill(work, &mut lock(&self.flusher), messages, &waiting, read, now)
    }

    /// Replaces all units and slots, and makes `read` the first slot that is not delivered. Reads
    /// the whole timer topic twice.
    pub(super) fn refill(
        &self,
        work: &mut TimerWorkerState,
        flusher: &mut TimerFlusher,
        messages: &dyn TimerMessageStore,
        waiting: &UndeliveredMessages,
        read: i64,
        now: Millis,
    ) -> DiskResult<()> {
        RebuildMark::Damaged.set(&*flusher.checkpoint_file, true)?;
        work.is_damaged = true;
        (work.late, work.barrier) = (None, None);
        work.slots.clear();
        work.recovered.clear();
        work.waiting_from = 0;
        work.log.clear(&mut flusher.log)?;
        lock(&self.shared).wheel.clear()?;
        lock(&self.shared).read = read;

        let hasher = RandomState::new();
        let mut replaced: HashMap<(u64, i64), u64> = HashMap::new();
        self.each_undelivered(messages, waiting, 0..messages.queue()?.1, &mut |message| {
            if message.rolls > 0 {
                *replaced.entry((message.identity(&hasher), message.rolls - 1)).or_default() += 1;
            }
            Ok(())
        })?;
        let until = lock(&self.shared).queue_offset;
        self.each_undelivered(messages, waiting, 0..until, &mut |message| {
            match replaced.get_mut(&(message.identity(&hasher), message.rolls)) {
                // This arm is first, because a later roll replaces the copy and not its original.
                _ if message.offset < work.relocated_until => {}
                Some(copies) if *copies > 0 => *copies -= 1,
                _ => self.restore(work, message, now)?,
            }
            Ok(())
        })?;

        self.flush(work, flusher, messages, now)?;
        if work.lacks_rolls {
            RebuildMark::LacksRolls.set(&*flusher.checkpoint_file, false)?;
            work.lacks_rolls = false;
        }
        RebuildMark::Damaged.set(&*flusher.checkpoint_file, false)?;
        work.is_damaged = false;
        let waiting = lock(&self.shared).wheel.waiting();
        skua_coverage::warn!(waiting, "the timer's files were rebuilt");
        Ok(())
    }

    /// Passes the `waiting` messages at these queue offsets to `show`, the oldest first.
    pub(super) fn each_undelivered(
        &self,
        messages: &dyn TimerMessageStore,
        waiting: &UndeliveredMessages,
        offsets: Range<u64>,
        show: &mut dyn FnMut(&UndeliveredMessage<'_>) -> DiskResult<()>,
    ) -> DiskResult<()> {
        let (mut next, mut entries, mut bytes) = (offsets.start, Vec::new(), Vec::new());
        loop {
            // Old messages may expire meanwhile.
            let (min, max) = messages.queue()?;
            next = min.max(next);
            let count = offsets.end.min(max).saturating_sub(next).min(ENTRIES_PER_READ);
            if count == 0 {
                return Ok(());
            }
            entries.clear();
            messages.entries(next, count as usize, &mut entries)?;
            next = entries.last().map_or(next, |last| last.queue_offset.0.max(next)) + 1;
            for entry in &mut entries {
                let is_found = messages.record_of(entry, &mut bytes)?;
                let offset = entry.physical_offset.0;
                let record = Record::parse(&bytes).ok();
                let Some(record) = record.filter(|it| is_found && it.topic() == TIMER_TOPIC) else {
                    skua_coverage::warn!(
                        offset,
                        "a timer message is not in the log and is skipped"
                    );
                    continue;
                };
                if let Some(message) = UndeliveredMessage::new(record, offset)
                    && (self.options.tick(message.out) >= waiting.from
                        || waiting.others.contains(&offset))
                {
                    show(&message)?;
                }
            }
        }
    }

    /// Gives a message a unit again.
    fn restore(
        &self,
        work: &mut TimerWorkerState,
        message: &UndeliveredMessage<'_>,
        now: Millis,
    ) -> DiskResult<()> {
        let UndeliveredMessage { record, offset, out, .. } = message;
        let options = &self.options;
        let shared = lock(&self.shared);
        // The range counts from the time of the record, because it must roll before it expires.
        let stored = options.tick(record.store_timestamp().0.clamp(0, i64::MAX / 2));
        let stored = stored.min(options.tick(now.0).max(shared.read));
        let tick = options.roll_tick(stored, *out).unwrap_or(options.tick(*out));
        let tick = tick.clamp(shared.read, shared.read.saturating_add(shared.wheel.turn() - 1));
        let slot = shared.wheel.get(tick)?;
        drop(shared);
        let [topic, deleted] = record.properties().get_each([REAL_TOPIC, TIMER_DEL_UNIQKEY]);
        let (time, roll) = if tick < options.tick(*out) {
            (tick * options.precision_ms, MAGIC_ROLL)
        } else {
            ((*out).max(tick * options.precision_ms), 0)
        };
        let (delete, counts) = if deleted.is_some() { (MAGIC_DELETE, -1) } else { (0, 1) };
        let delay = (time - stored * options.precision_ms).clamp(0, i32::MAX.into());
        let position = work.log.push(&TimerUnit {
            before: slot.last,
            magic: MAGIC_DEFAULT | roll | delete,
            write_time: time - delay,
            delay: delay as i32,
            physical_offset: *offset,
            size: record.size() as u32,
            topic_hash: topic.map_or(0, java_hash),
        })?;
        lock(&self.shared).wheel.add(slot, position, counts);
        work.log.write()
    }
}
