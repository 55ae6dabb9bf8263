//! The entries of a consume queue.
//!
//! ```text
//! | 8 physical offset | 4 size | 8 tags code |
//! ```
//! All numbers are big-endian (Java: `ConsumeQueue`). The tags code is the Java hash of the tags,
//! or 0 without tags. In `SCHEDULE_TOPIC_XXXX` it is the delivery time. A value below all 32-bit
//! hashes is an address in the queue's extension file.

use skua_protocol::names::SCHEDULE_TOPIC;
use skua_protocol::properties::DELAY;
use skua_protocol::record::Record;
use skua_protocol::{PhysicalOffset, QueueOffset};

use crate::options::deliver_time;

/// Bytes of an entry on disk.
pub(crate) const ENTRY_LEN: usize = 20;
/// A record with a greater queue offset is damaged and gets no entry, because the position of that
/// entry could overflow.
pub(crate) const QUEUE_OFFSET_MAX: u64 = u64::MAX / 64;
/// Size in blank entries, which fill queue offsets before the queue's first message.
const BLANK_SIZE: i32 = i32::MAX;

/// One entry of a queue, with its queue offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumeQueueEntry {
    pub queue_offset: QueueOffset,
    pub physical_offset: PhysicalOffset,
    /// Bytes of the record.
    pub size: u32,
    /// Hash of the tags, or 0 without tags. In `SCHEDULE_TOPIC_XXXX`, the delivery time.
    pub tags_code: i64,
    /// Number of messages in the record. Their queue offsets are contiguous and start at
    /// `queue_offset`.
    pub messages: u16,
}

/// One entry as it is on disk, which does not contain its queue offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RawQueueEntry {
    pub physical_offset: u64,
    pub size: i32,
    pub tags_code: i64,
}

impl RawQueueEntry {
    pub(crate) const BLANK: Self = Self { physical_offset: 0, size: BLANK_SIZE, tags_code: 0 };

    pub(crate) fn encode(&self) -> [u8; ENTRY_LEN] {
        let mut bytes = [0; ENTRY_LEN];
        bytes[..8].copy_from_slice(&self.physical_offset.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.size.to_be_bytes());
        bytes[12..].copy_from_slice(&self.tags_code.to_be_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; ENTRY_LEN]) -> Self {
        let [p0, p1, p2, p3, p4, p5, p6, p7, s0, s1, s2, s3, tags @ ..] = *bytes;
        Self {
            physical_offset: u64::from_be_bytes([p0, p1, p2, p3, p4, p5, p6, p7]),
            size: i32::from_be_bytes([s0, s1, s2, s3]),
            tags_code: i64::from_be_bytes(tags),
        }
    }

    /// Returns true if an entry was written here; blank ones count.
    pub(crate) fn is_written(&self) -> bool {
        self.size > 0 && self.physical_offset <= i64::MAX as u64
    }

    pub(crate) fn is_blank(&self) -> bool {
        self.size == BLANK_SIZE
    }

    /// Returns the offset after the record.
    pub(crate) fn end(&self) -> u64 {
        self.physical_offset + self.size.max(0) as u64
    }

    pub(crate) fn at(&self, queue_offset: u64) -> ConsumeQueueEntry {
        ConsumeQueueEntry {
            queue_offset: QueueOffset(queue_offset),
            physical_offset: PhysicalOffset(self.physical_offset),
            size: self.size.max(0) as u32,
            tags_code: self.tags_code,
            messages: 1,
        }
    }
}

impl ConsumeQueueEntry {
    /// Returns true if the tags code is an address in an extension file. The hash of the tags is
    /// then only there and in the record (Java: `ConsumeQueueExt.isExtAddr`).
    pub(crate) fn has_extension(&self) -> bool {
        self.tags_code < i64::from(i32::MIN)
    }
}

/// Returns the tags code for the record's queue entry: the hash of its tags, or the delivery time
/// of a delayed message.
pub(crate) fn tags_code(record: &Record<'_>, delay_levels: &[i64]) -> i64 {
    let deliver = || {
        let level = record.properties().get(DELAY)?.parse().ok()?;
        deliver_time(delay_levels, level, record.store_timestamp())
    };
    match record.topic() {
        SCHEDULE_TOPIC => deliver().map_or_else(|| record.tags_code(), |time| time.0),
        _ => record.tags_code(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_the_bytes_of_a_java_broker() {
        let slot = RawQueueEntry { physical_offset: 92080, size: 258, tags_code: -1 };
        let bytes =
            [0, 0, 0, 0, 0, 1, 0x67, 0xb0, 0, 0, 1, 2, 255, 255, 255, 255, 255, 255, 255, 255];
        assert_eq!(slot.encode(), bytes);
        assert_eq!(RawQueueEntry::decode(&bytes), slot);
    }

    #[test]
    fn zeros_and_negative_offsets_are_not_written_entries() {
        assert!(!RawQueueEntry::decode(&[0; ENTRY_LEN]).is_written());
        assert!(!RawQueueEntry::decode(&[255; ENTRY_LEN]).is_written());
        assert!(RawQueueEntry::BLANK.is_written() && RawQueueEntry::BLANK.is_blank());
    }
}
