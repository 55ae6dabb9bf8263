//! Reads of old bytes, which are only on the disk. Another thread brings them into memory before
//! the group's thread uses them, so that a peer that lags far behind does not delay the others. The
//! same thread replaces damaged entries with another member's copy before they are sent.

use std::collections::VecDeque;
use std::ops::Range;

use raft::GetEntriesContext;
use skua_protocol::PhysicalOffset;
use skua_store::Store;

use crate::RaftEffect;

/// The most reads in progress. If there are more, the peer waits until the next attempt.
const CONCURRENT_READS_MAX: usize = 16;
/// The number of recent ranges that are remembered as being in memory.
const CACHED_RANGES_MAX: usize = 32;
/// The most bytes of one read.
const READ_BYTES_MAX: u64 = 8 << 20;
/// The bytes that are read in one call.
const READ_CHUNK_BYTES: u64 = 1 << 20;

/// The user of the bytes of a read.
#[derive(Debug)]
pub(crate) enum ReadPurpose {
    /// The library, which wants to send entries to a peer.
    Entries(GetEntriesContext),
    /// A peer that copies the log.
    Snapshot { to: u64, at: u64, until: u64 },
}

/// A range of the log that another thread reads or repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    at: u64,
    len: u64,
    /// The range is damaged and needs another member's bytes.
    is_damaged: bool,
}

/// The reads in progress, and the ranges that were read or repaired last.
#[derive(Debug, Default)]
pub(crate) struct ColdReads {
    /// The reads that the owner has not got yet.
    pub effects: Vec<RaftEffect>,
    under_way: Vec<(LogRead, ReadPurpose)>,
    warm: VecDeque<Range<u64>>,
    /// Ranges that were repaired, or where the repair failed.
    repaired: VecDeque<Range<u64>>,
}

impl ColdReads {
    /// True if the range was read into memory recently.
    pub(crate) fn is_warm(&self, range: &Range<u64>) -> bool {
        self.warm.iter().any(|warm| warm.start <= range.start && range.end <= warm.end)
    }

    /// True if a repair of the bytes at `at` was tried recently.
    pub(crate) fn repair_was_tried(&self, at: u64) -> bool {
        self.repaired.iter().any(|repaired| repaired.contains(&at))
    }

    /// Asks for a read of `range`, whose first bytes are only on the disk.
    pub(crate) fn request(&mut self, range: Range<u64>, purpose: ReadPurpose) {
        self.add(range, false, purpose);
    }

    /// Asks for a repair of `range`, which starts with a record.
    pub(crate) fn request_repair(&mut self, range: Range<u64>, purpose: ReadPurpose) {
        skua_coverage::mark!("a member asks for the repair of entries");
        self.add(range, true, purpose);
    }

    fn add(&mut self, range: Range<u64>, is_damaged: bool, purpose: ReadPurpose) {
        let (at, len) = (range.start, READ_BYTES_MAX.min(range.end - range.start));
        let is_known = self.under_way.iter().any(|(read, _)| read.at == at && read.len == len);
        if is_known || self.under_way.len() >= CONCURRENT_READS_MAX {
            return;
        }
        let read = LogRead { at, len, is_damaged };
        self.effects.push(RaftEffect::Read(read));
        self.under_way.push((read, purpose));
    }

    /// Marks a read as finished. Returns who needs the bytes.
    pub(crate) fn done(&mut self, read: LogRead) -> Option<ReadPurpose> {
        let nth = self.under_way.iter().position(|(other, _)| *other == read)?;
        let (_, purpose) = self.under_way.remove(nth);
        let done = if read.is_damaged { &mut self.repaired } else { &mut self.warm };
        if done.len() >= CACHED_RANGES_MAX {
            done.pop_front();
        }
        done.push_back(read.at..read.at + read.len);
        Some(purpose)
    }
}

impl LogRead {
    /// Brings the range into memory, and waits for the disk. If the range no longer exists, the group
    /// notices that when it reads the bytes.
    pub fn run(self, store: &Store) {
        let Self { at, len, is_damaged } = self;
        if is_damaged {
            // Without another copy the bytes are sent as they are, and the receiver refuses them.
            if let Err(cause) = store.refetch(PhysicalOffset(at), len) {
                skua_coverage::warn!(%cause, "damaged bytes cannot be replaced");
            }
            return;
        }
        let end = at.saturating_add(len);
        let mut from = at;
        while from < end {
            let len = READ_CHUNK_BYTES.min(end - from);
            if store.log_bytes(PhysicalOffset(from), len as usize).is_err() {
                return;
            }
            from += len;
        }
    }
}
