//! The byte layout of slots, units and the checkpoint, which is RocketMQ's. All numbers are
//! big-endian.

use skua_protocol::body::DataVersion;

use crate::disk::{DiskFile, DiskResult};

/// One slot of the wheel (Java: `Slot`).
///
/// ```text
/// | 8 time / precision | 8 position of the first unit | 8 of the last | 4 number | 4 unused |
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WheelSlot {
    /// Time divided by the precision.
    pub tick: i64,
    pub first: i64,
    pub last: i64,
    /// Number of waiting messages minus the number of delete requests.
    pub count: i32,
    pub unused: i32,
}

pub(super) const SLOT_LEN: usize = 32;

impl WheelSlot {
    pub(crate) fn encode(&self) -> [u8; SLOT_LEN] {
        let mut bytes = [0; SLOT_LEN];
        bytes[..8].copy_from_slice(&self.tick.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.first.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.last.to_be_bytes());
        bytes[24..28].copy_from_slice(&self.count.to_be_bytes());
        bytes[28..].copy_from_slice(&self.unused.to_be_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; SLOT_LEN]) -> Self {
        Self {
            tick: int8(bytes, 0),
            first: int8(bytes, 8),
            last: int8(bytes, 16),
            count: int4(bytes, 24),
            unused: int4(bytes, 28),
        }
    }
}

/// One unit of the timer log (Java: `TimerLog`).
///
/// ```text
/// | 4 size, 52 | 8 position of the unit before in the slot, or -1 | 4 magic | 8 write time |
/// | 4 delay from then, ms | 8 physical offset | 4 message size | 4 hash of the real topic | 8 zero |
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimerUnit {
    pub before: i64,
    pub magic: i32,
    pub write_time: i64,
    pub delay: i32,
    pub physical_offset: u64,
    pub size: u32,
    pub topic_hash: i32,
}

pub(super) const TIMER_UNIT_LEN: usize = 52;
/// The position if there is no unit before.
pub(super) const NO_PREVIOUS_UNIT: i64 = -1;

/// Every unit has this bit.
pub(super) const MAGIC_DEFAULT: i32 = 1;
/// The message is due later than its slot. It will be stored again to wait for the remaining time.
pub(super) const MAGIC_ROLL: i32 = 2;
/// The message is a request to delete another one.
pub(super) const MAGIC_DELETE: i32 = 4;

/// Magic of a blank, which fills the rest of a file.
pub(super) const BLANK_MAGIC: i32 = 0xBBCC_DDEE_u32 as i32 ^ (1_880_681_586 + 8);
/// Length of a blank: remaining bytes of the file, eight zeros, magic.
pub(super) const BLANK_LEN: usize = 16;

impl TimerUnit {
    /// Returns the time of the unit, which decides its slot.
    pub(crate) fn time(&self) -> i64 {
        self.write_time.saturating_add(i64::from(self.delay))
    }

    pub(crate) fn rolls(&self) -> bool {
        self.magic & MAGIC_ROLL != 0
    }

    /// Returns what the unit adds to the count of its slot.
    pub(crate) fn counts(&self) -> i32 {
        if self.magic & MAGIC_DELETE != 0 { -1 } else { 1 }
    }

    /// Returns true if this is a delete request in its own slot.
    pub(crate) fn deletes(&self) -> bool {
        self.magic & MAGIC_DELETE != 0 && !self.rolls()
    }

    pub(crate) fn encode(&self) -> [u8; TIMER_UNIT_LEN] {
        let mut bytes = [0; TIMER_UNIT_LEN];
        bytes[..4].copy_from_slice(&(TIMER_UNIT_LEN as u32).to_be_bytes());
        bytes[4..12].copy_from_slice(&self.before.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.magic.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.write_time.to_be_bytes());
        bytes[24..28].copy_from_slice(&self.delay.to_be_bytes());
        bytes[28..36].copy_from_slice(&self.physical_offset.to_be_bytes());
        bytes[36..40].copy_from_slice(&self.size.to_be_bytes());
        bytes[40..44].copy_from_slice(&self.topic_hash.to_be_bytes());
        bytes
    }
}

/// The content at a position of the timer log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecodedUnit {
    Unit(TimerUnit),
    /// The file has no more units.
    Blank,
    /// Zeros, or an invalid unit.
    Nothing,
}

impl DecodedUnit {
    /// Decodes `bytes`, which are at `position`.
    pub(crate) fn decode(bytes: &[u8; TIMER_UNIT_LEN], position: u64) -> Self {
        let unit = TimerUnit {
            before: int8(bytes, 4),
            magic: int4(bytes, 12),
            write_time: int8(bytes, 16),
            delay: int4(bytes, 24),
            physical_offset: int8(bytes, 28) as u64,
            size: int4(bytes, 36) as u32,
            topic_hash: int4(bytes, 40),
        };
        if unit.magic == BLANK_MAGIC {
            return Self::Blank;
        }
        let is_right = int4(bytes, 0) == TIMER_UNIT_LEN as i32
            && (1..16).contains(&unit.magic)
            && (NO_PREVIOUS_UNIT..position as i64).contains(&unit.before)
            && unit.write_time >= 0
            && i64::try_from(unit.physical_offset).is_ok()
            && (1..=i32::MAX as u32).contains(&unit.size);
        if is_right { Self::Unit(unit) } else { Self::Nothing }
    }
}

/// Content of `config/timercheck` (Java: `TimerCheckpoint`): what is durable. Slaves request it
/// with request code 60.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerCheckpoint {
    /// All slots before this time were delivered.
    pub last_read_time: i64,
    /// The timer log is durable up to this position.
    pub log_flushed: i64,
    /// All messages of the timer topic before this queue offset are in the timer log or delivered.
    pub queue_offset: i64,
    /// The master's `queue_offset`.
    pub master_queue_offset: i64,
    pub version: DataVersion,
}

/// Length of the file; the content is shorter.
pub(super) const CHECKPOINT_FILE_LEN: usize = 4096;
const CHECKPOINT_LEN: usize = 56;
/// Position of Skua's own copy with a checksum, where Java has zeros.
const SKUA_SECTION_POSITION: usize = 64;
/// Position of Skua's number of undelivered slots, with a checksum that includes the checkpoint.
const SLOT_COUNT_POSITION: u64 = 128;
/// Position of Skua's physical offset before which units do not count, with a checksum.
const RELOCATED_OFFSET_POSITION: u64 = 144;

/// The next write of the checkpoint makes this durable.
pub(super) fn write_relocated(file: &dyn DiskFile, until: u64) -> DiskResult<()> {
    let until = until.to_be_bytes();
    file.write_at(
        &[&until[..], &crc32fast::hash(&until).to_be_bytes()].concat(),
        RELOCATED_OFFSET_POSITION,
    )
}

/// Returns 0 if the number is damaged, because a second delivery is better than none.
pub(super) fn read_relocated(file: &dyn DiskFile) -> DiskResult<u64> {
    let mut bytes = [0; 12];
    file.read_at(&mut bytes, RELOCATED_OFFSET_POSITION)?;
    let is_whole = bytes[8..] == crc32fast::hash(&bytes[..8]).to_be_bytes();
    Ok(if is_whole { int8(&bytes, 0) as u64 } else { 0 })
}

/// Skua's marks that timer log and wheel must be rebuilt. The value is the position of the mark's byte
/// in the checkpoint's file.
#[derive(Clone, Copy, Debug)]
pub(super) enum RebuildMark {
    Damaged = 136,
    /// The rebuild can wait until the broker delivers (`rolls.rs`).
    LacksRolls = 137,
}

impl RebuildMark {
    /// Sets or removes the mark, and makes that durable.
    pub(super) fn set(self, file: &dyn DiskFile, is_set: bool) -> DiskResult<()> {
        file.write_at(&[u8::from(is_set)], self as u64)?;
        file.sync()
    }

    pub(super) fn is_set(self, file: &dyn DiskFile) -> DiskResult<bool> {
        let mut mark = [0];
        file.read_at(&mut mark, self as u64)?;
        Ok(mark == [1])
    }
}

impl TimerCheckpoint {
    pub fn encode(&self) -> [u8; CHECKPOINT_LEN] {
        let fields = [
            self.last_read_time,
            self.log_flushed,
            self.queue_offset,
            self.master_queue_offset,
            self.version.state_version,
            self.version.timestamp,
            self.version.counter,
        ];
        let mut bytes = [0; CHECKPOINT_LEN];
        for (part, field) in bytes.chunks_exact_mut(8).zip(fields) {
            part.copy_from_slice(&field.to_be_bytes());
        }
        bytes
    }

    /// Writes the checkpoint: first Skua's own copy, then Java's part. After a crash, one of the
    /// two is complete.
    pub(super) fn write(&self, file: &dyn DiskFile) -> DiskResult<()> {
        let bytes = self.encode();
        let mut own = bytes.to_vec();
        own.extend_from_slice(&crc32fast::hash(&bytes).to_be_bytes());
        file.write_at(&own, SKUA_SECTION_POSITION as u64)?;
        file.write_at(&bytes, 0)?;
        file.sync()
    }

    /// Reads the checkpoint. If Java's part has a lower counter than Skua's own copy, the last
    /// write was interrupted, and the copy is valid. Java does not change the copy but increases
    /// the counter.
    pub(super) fn read(file: &dyn DiskFile) -> DiskResult<Self> {
        let mut bytes = [0; SKUA_SECTION_POSITION + CHECKPOINT_LEN + 4];
        file.read_at(&mut bytes, 0)?;
        let found = Self::decode(&bytes[..CHECKPOINT_LEN]);
        let (own, crc) = bytes[SKUA_SECTION_POSITION..].split_at(CHECKPOINT_LEN);
        let copy = Self::decode(own);
        let is_whole = crc == crc32fast::hash(own).to_be_bytes();
        Ok(if is_whole && found.version.counter < copy.version.counter { copy } else { found })
    }

    fn encode_slots(&self, slots: u32) -> Vec<u8> {
        let slots = slots.to_be_bytes();
        let crc = crc32fast::hash(&[&self.encode()[..], &slots].concat());
        [slots, crc.to_be_bytes()].concat()
    }

    /// Notes how many slots are not delivered at this checkpoint. `write` makes this durable.
    pub(super) fn write_slots(&self, file: &dyn DiskFile, slots: u32) -> DiskResult<()> {
        file.write_at(&self.encode_slots(slots), SLOT_COUNT_POSITION)
    }

    /// Returns that number; `None` if it belongs to another checkpoint, as after a run of Java.
    pub(super) fn read_slots(&self, file: &dyn DiskFile) -> DiskResult<Option<u32>> {
        let mut bytes = [0; 8];
        file.read_at(&mut bytes, SLOT_COUNT_POSITION)?;
        let slots = int4(&bytes, 0) as u32;
        Ok((self.encode_slots(slots) == bytes).then_some(slots))
    }

    /// Missing fields are zero, because old versions write files without the data version.
    pub fn decode(bytes: &[u8]) -> Self {
        let mut whole = [0; CHECKPOINT_LEN];
        let len = bytes.len().min(CHECKPOINT_LEN);
        whole[..len].copy_from_slice(&bytes[..len]);
        let [
            last_read_time,
            log_flushed,
            queue_offset,
            master_queue_offset,
            state_version,
            timestamp,
            counter,
        ] = [0, 8, 16, 24, 32, 40, 48].map(|at| int8(&whole, at));
        Self {
            last_read_time,
            log_flushed,
            queue_offset,
            master_queue_offset,
            version: DataVersion { state_version, timestamp, counter },
        }
    }
}

fn int4(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes(bytes[at..at + 4].try_into().expect("the range has four bytes"))
}

fn int8(bytes: &[u8], at: usize) -> i64 {
    i64::from_be_bytes(bytes[at..at + 8].try_into().expect("the range has eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_units_and_checkpoints_read_as_they_were_written() {
        let slot = WheelSlot { tick: 1_795_465_304, first: 0, last: 104, count: -1, unused: 7 };
        assert_eq!(WheelSlot::decode(&slot.encode()), slot);
        let unit = TimerUnit {
            before: 52,
            magic: MAGIC_DEFAULT | MAGIC_ROLL,
            write_time: 1_795_465_301_000,
            delay: 86_400_000,
            physical_offset: 223_112,
            size: 366,
            topic_hash: -5,
        };
        assert_eq!(DecodedUnit::decode(&unit.encode(), 104), DecodedUnit::Unit(unit));
        assert_eq!(DecodedUnit::decode(&unit.encode(), 52), DecodedUnit::Nothing, "a loop");
        assert_eq!(DecodedUnit::decode(&[0; TIMER_UNIT_LEN], 0), DecodedUnit::Nothing);
        let checkpoint = TimerCheckpoint {
            last_read_time: 1,
            log_flushed: 2,
            queue_offset: 3,
            master_queue_offset: 4,
            version: DataVersion { state_version: 5, timestamp: 6, counter: 7 },
        };
        assert_eq!(TimerCheckpoint::decode(&checkpoint.encode()), checkpoint);
        let old = TimerCheckpoint::decode(&checkpoint.encode()[..32]);
        assert_eq!((old.master_queue_offset, old.version.counter), (4, 0));
    }
}
