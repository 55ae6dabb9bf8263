//! The timer wheel (file `timerwheel`): for each slot of two weeks, the chain of units that are due
//! then.
//!
//! Changed slots stay in memory until [`WheelSnapshot::save`], which is called when their units are
//! durable. One bit per slot shows which slots are not delivered yet, so the next one is found
//! without reading the disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::layout::{NO_PREVIOUS_UNIT, SLOT_LEN, WheelSlot};
use crate::disk::{Disk, DiskFile, DiskResult, FileAllocation};
use crate::error::OpenError;

/// Bytes read at a time when the whole wheel is read.
const READ_CHUNK_BYTES: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct TimerWheel {
    file: Arc<dyn DiskFile>,
    slots: u64,
    /// Changed slots that are not in the file yet, by index.
    changed: BTreeMap<u64, WheelSlot>,
    /// One bit for each slot that is not delivered yet.
    unread: Vec<u64>,
    /// Sum of the counts of these slots.
    waiting: i64,
    /// The file may contain changes of a killed process that are in the page cache only.
    is_unsure: bool,
}

impl TimerWheel {
    /// Opens the file, or creates it; the second value is true if it is new. No slot counts as
    /// waiting until [`load`](Self::load).
    pub(crate) fn open(
        disk: &dyn Disk,
        path: &Path,
        slots: u64,
    ) -> Result<(Self, bool), OpenError> {
        let expected = slots * SLOT_LEN as u64;
        let found = disk.open(path);
        let (file, is_new) = match found {
            Ok(file) if file.is_empty() => {
                file.set_len(expected)?;
                (file, true)
            }
            Ok(file) => (file, false),
            Err(cause) if cause.is_not_found() => {
                (disk.create(path, expected, FileAllocation::Sparse)?, true)
            }
            Err(cause) => return Err(cause.into()),
        };
        if file.len() != expected {
            let (path, found) = (path.to_owned(), file.len());
            return Err(OpenError::FileSize { path, found, expected, key: "the timer wheel" });
        }
        if is_new && let Some(dir) = path.parent() {
            disk.sync_dir(dir)?;
        }
        let unread = vec![0; slots.div_ceil(64) as usize];
        Ok((
            Self { file, slots, changed: BTreeMap::new(), unread, waiting: 0, is_unsure: true },
            is_new,
        ))
    }

    /// Finds the slots from `read` on that must be delivered. Returns the last position in the
    /// timer log that they contain.
    pub(crate) fn load(&mut self, read: i64) -> DiskResult<i64> {
        let mut last = NO_PREVIOUS_UNIT;
        let mut found = Vec::new();
        self.each(&mut |index, slot| {
            let is_own = slot.tick > 0 && slot.tick as u64 % self.slots == index;
            if is_own && slot.tick >= read && slot.last >= 0 {
                found.push((index, slot.count));
                last = last.max(slot.last);
            }
        })?;
        for (index, count) in found {
            self.unread[index as usize / 64] |= 1 << (index % 64);
            self.waiting += i64::from(count);
        }
        Ok(last)
    }

    /// Passes every slot of the file that is not zero to `show`.
    fn each(&self, show: &mut dyn FnMut(u64, WheelSlot)) -> DiskResult<()> {
        let mut bytes = Vec::new();
        for stretch in self.file.data(0)? {
            let start = stretch.start / SLOT_LEN as u64 * SLOT_LEN as u64;
            let end = stretch.end.next_multiple_of(SLOT_LEN as u64).min(self.file.len());
            let mut at = start;
            while at < end {
                bytes.resize(READ_CHUNK_BYTES.min((end - at) as usize), 0);
                self.file.read_at(&mut bytes, at)?;
                let (slots, _) = bytes.as_chunks::<SLOT_LEN>();
                for (index, slot) in (at / SLOT_LEN as u64..).zip(slots) {
                    if slot.iter().any(|byte| *byte != 0) {
                        show(index, WheelSlot::decode(slot));
                    }
                }
                at += bytes.len() as u64;
            }
        }
        Ok(())
    }

    /// Writes all slots again, because a failed sync may have lost them.
    pub(crate) fn rewrite(&self) -> DiskResult<()> {
        let mut again = Vec::new();
        self.each(&mut |index, slot| again.push((index, slot)))?;
        for (index, slot) in again {
            self.file.write_at(&slot.encode(), index * SLOT_LEN as u64)?;
        }
        self.file.sync()
    }

    /// Clears the wheel, so that it can be rebuilt from the timer log.
    pub(crate) fn clear(&mut self) -> DiskResult<()> {
        self.changed.clear();
        self.unread.fill(0);
        self.waiting = 0;
        self.is_unsure = true;
        self.file.zero(0..self.file.len(), FileAllocation::Sparse)
    }

    /// Empties the saved slots of these times, which are delivered, so that they can be used again.
    pub(crate) fn reuse(&mut self, ticks: Range<i64>) -> DiskResult<()> {
        let mut found = Vec::new();
        self.each(&mut |index, slot| found.extend(ticks.contains(&slot.tick).then_some(index)))?;
        let empty = WheelSlot::decode(&[0; SLOT_LEN]);
        self.changed.extend(found.into_iter().map(|index| (index, empty)));
        Ok(())
    }

    fn index(&self, tick: i64) -> u64 {
        tick.rem_euclid(self.slots as i64) as u64
    }

    /// Returns the slot of this time; an empty one if its position contains another time.
    pub(crate) fn get(&self, tick: i64) -> DiskResult<WheelSlot> {
        let index = self.index(tick);
        let slot = match self.changed.get(&index) {
            Some(slot) => *slot,
            None => {
                let mut bytes = [0; SLOT_LEN];
                self.file.read_at(&mut bytes, index * SLOT_LEN as u64)?;
                WheelSlot::decode(&bytes)
            }
        };
        if slot.tick == tick {
            return Ok(slot);
        }
        Ok(WheelSlot { tick, first: NO_PREVIOUS_UNIT, last: NO_PREVIOUS_UNIT, count: 0, unused: 0 })
    }

    /// Adds a unit to `slot`, which [`get`](Self::get) returned.
    pub(crate) fn add(&mut self, slot: WheelSlot, position: u64, counts: i32) {
        let index = self.index(slot.tick);
        let first = if slot.first == NO_PREVIOUS_UNIT { position as i64 } else { slot.first };
        let count = slot.count.saturating_add(counts);
        self.changed.insert(index, WheelSlot { first, last: position as i64, count, ..slot });
        let (word, bit) = (index as usize / 64, 1 << (index % 64));
        if self.unread[word] & bit == 0 {
            self.unread[word] |= bit;
            self.waiting += i64::from(slot.count);
        }
        self.waiting += i64::from(counts);
    }

    /// Takes a unit out of the count of a slot that is not delivered.
    pub(crate) fn uncount(&mut self, tick: i64, counts: i32) -> DiskResult<()> {
        let slot = self.get(tick)?;
        if let Ok(last) = u64::try_from(slot.last) {
            self.add(slot, last, -counts);
        }
        Ok(())
    }

    /// Returns the first slot from `from` on that is not delivered. All are within one turn of the
    /// wheel.
    pub(crate) fn next_unread(&self, from: i64) -> Option<i64> {
        let start = self.index(from);
        let distance = |index: u64| from + (index + self.slots - start) as i64 % self.slots as i64;
        self.first_bit(start..self.slots).or_else(|| self.first_bit(0..start)).map(distance)
    }

    /// Counts the messages in the first slots of `ticks` with one read, and removes these slots from
    /// `ticks`.
    pub(crate) fn count_some(&self, ticks: &mut Range<i64>) -> DiskResult<i64> {
        let first = self.next_unread(ticks.start).map_or(ticks.end, |tick| tick.min(ticks.end));
        let start = self.index(first);
        let len = ((ticks.end - first) as u64).min(self.slots - start) as usize;
        let mut bytes = vec![0; READ_CHUNK_BYTES.min(len * SLOT_LEN)];
        self.file.read_at(&mut bytes, start * SLOT_LEN as u64)?;
        let (slots, _) = bytes.as_chunks::<SLOT_LEN>();
        ticks.start = first + slots.len() as i64;
        let counts = (first..).zip(slots).map(|(tick, saved)| {
            let changed = self.changed.get(&self.index(tick)).copied();
            let slot = changed.unwrap_or_else(|| WheelSlot::decode(saved));
            if slot.tick == tick { i64::from(slot.count.max(0)) } else { 0 }
        });
        Ok(counts.sum())
    }

    fn first_bit(&self, range: Range<u64>) -> Option<u64> {
        let mut word = range.start as usize / 64;
        let mut bits = *self.unread.get(word)? & (u64::MAX << (range.start % 64));
        loop {
            if bits != 0 {
                let index = word as u64 * 64 + u64::from(bits.trailing_zeros());
                return range.contains(&index).then_some(index);
            }
            word += 1;
            if word as u64 * 64 >= range.end {
                return None;
            }
            bits = *self.unread.get(word)?;
        }
    }

    /// Marks a slot as delivered.
    pub(crate) fn mark_delivered(&mut self, tick: i64) -> DiskResult<()> {
        let count = self.get(tick)?.count;
        let index = self.index(tick);
        let (word, bit) = (index as usize / 64, 1 << (index % 64));
        if self.unread[word] & bit != 0 {
            self.unread[word] &= !bit;
            self.waiting -= i64::from(count);
        }
        Ok(())
    }

    pub(crate) fn is_unread(&self, tick: i64) -> bool {
        let index = self.index(tick);
        self.unread[index as usize / 64] & (1 << (index % 64)) != 0
    }

    pub(crate) fn unread_slots(&self) -> u32 {
        self.unread.iter().map(|word| word.count_ones()).sum()
    }

    /// Returns the number of slots of one turn.
    pub(crate) fn turn(&self) -> i64 {
        self.slots as i64
    }

    pub(crate) fn waiting(&self) -> i64 {
        self.waiting
    }

    pub(crate) fn changed(&self) -> usize {
        self.changed.len()
    }

    /// Returns the changed slots in their present state; `None` if there is nothing to save.
    pub(crate) fn snapshot(&self) -> Option<WheelSnapshot> {
        if self.changed.is_empty() && !self.is_unsure {
            return None;
        }
        let changed = self.changed.iter().map(|(index, slot)| (*index, *slot)).collect();
        Some(WheelSnapshot { file: Arc::clone(&self.file), changed })
    }

    /// Forgets changed slots that are now in the file.
    pub(crate) fn saved(&mut self, snapshot: &WheelSnapshot) {
        self.is_unsure = false;
        for (index, slot) in &snapshot.changed {
            if self.changed.get(index) == Some(slot) {
                self.changed.remove(index);
            }
        }
    }
}

/// Changed slots to save.
#[derive(Debug)]
pub(super) struct WheelSnapshot {
    file: Arc<dyn DiskFile>,
    /// Sorted by index.
    changed: Vec<(u64, WheelSlot)>,
}

impl WheelSnapshot {
    /// Writes the slots, adjacent ones together, and makes them durable.
    pub(crate) fn save(&self) -> DiskResult<()> {
        let mut bytes = Vec::new();
        for run in self.changed.chunk_by(|a, b| a.0 + 1 == b.0) {
            bytes.clear();
            for (_, slot) in run {
                bytes.extend_from_slice(&slot.encode());
            }
            self.file.write_at(&bytes, run[0].0 * SLOT_LEN as u64)?;
        }
        self.file.sync()
    }
}
