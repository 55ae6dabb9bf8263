//! Repairs damaged records of the log with the bytes of another broker's copy.
//!
//! All copies of a log are equal byte for byte: on the members of a group, and on a master and its
//! slaves. A record that is damaged here is fetched from another broker, checked and written to its
//! place. The reader that found the damage waits for this. Nobody is shown damaged bytes, and no
//! consumer skips a message that another broker still has.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use skua_protocol::PhysicalOffset;
use skua_protocol::record::{self, MAGIC_END_OF_FILE, MAGIC_V1, MAGIC_V2, Peek, Record};
use skua_protocol::sync::lock;

use super::CommitLog;
use super::window::HotWindow;
use crate::disk::Wait;
use crate::dispatch::{Checks, RECORD_LEN_MAX, Trust, check};
use crate::error::{ReadError, ReplicateError};

/// Maximum bytes of one fetched piece, unless a single record is longer.
pub(crate) const PIECE_MAX: usize = 1 << 20;
/// Size and magic of a record, or of the filler that ends a file.
const HEAD_LEN: usize = 8;

/// Answer of the other copies for one offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// One or more whole records from that offset on. If the file ends there, the filler is
    /// included with its first 8 bytes only.
    Records(Bytes),
    /// No copy has an intact record there, so it is lost.
    Nobody,
    /// Some copy cannot be reached at the moment. Ask again later.
    NotNow,
}

/// Fetches records from another copy of the log. Arguments: the first offset, and about how many
/// bytes. The call may wait for some seconds.
#[derive(Clone)]
pub struct OtherCopies(pub Arc<dyn Fn(PhysicalOffset, usize) -> Fetched + Send + Sync>);

impl fmt::Debug for OtherCopies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherCopies").finish_non_exhaustive()
    }
}

/// Result of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Healed {
    Yes,
    /// No copy has the records, so they are lost.
    Lost,
    /// Some copy cannot be reached at the moment.
    NotYet,
}

/// Returns the length of the intact records at the beginning of `bytes`, which belong at offset
/// `start`.
pub(crate) fn intact_len(bytes: &[u8], start: u64, file_size: u64, checks: Checks) -> usize {
    let file_end = (start / file_size + 1) * file_size;
    let mut at = 0;
    while let Some(head) = bytes.get(at..at + HEAD_LEN) {
        let offset = start + at as u64;
        if head[4..] == MAGIC_END_OF_FILE.to_be_bytes() {
            let size = u32::from_be_bytes([head[0], head[1], head[2], head[3]]);
            let is_end = offset + u64::from(size) == file_end;
            return if is_end { at + HEAD_LEN } else { at };
        }
        match record::next(&bytes[at..]) {
            Ok(Peek::Message { size })
                if offset + size as u64 <= file_end
                    && check(&bytes[at..at + size], offset, Trust::Check(checks)).is_ok() =>
            {
                at += size;
            }
            _ => break,
        }
    }
    at
}

impl CommitLog {
    /// The checks for records that are sent to or taken from another broker.
    fn strict_checks(&self) -> Checks {
        Checks { crc: true, seal: self.seals, seal_is_there: false }
    }

    pub(crate) fn is_intact(&self, at: u64, bytes: &[u8]) -> bool {
        intact_len(bytes, at, self.file_size, self.strict_checks()) == bytes.len()
    }

    /// Returns intact records from `at` on that end before `end`: at least one, and about `len`
    /// bytes. `None` if no intact record begins at `at`.
    pub(crate) fn intact(&self, at: u64, len: usize, end: u64) -> Option<Bytes> {
        let base = self.file_of(at)?;
        let room = end.min(base + self.file_size).checked_sub(at)?;
        let mut wanted = len.clamp(HEAD_LEN, PIECE_MAX);
        loop {
            let there = wanted.min(usize::try_from(room).unwrap_or(usize::MAX));
            let bytes = self.bytes(at, there, Wait::ForDisk).ok()?;
            let intact = intact_len(&bytes, at, self.file_size, self.strict_checks());
            if intact > 0 {
                return Some(bytes.slice(..intact));
            }
            // The first record may be longer than the bytes that were read.
            let size = match record::next(&bytes) {
                Err(record::RecordError::Truncated { size, .. }) if size <= RECORD_LEN_MAX => size,
                _ => return None,
            };
            if size <= there || size as u64 > room {
                return None;
            }
            wanted = size;
        }
    }

    pub(crate) fn has_other_copies(&self) -> bool {
        self.other_copies.is_some()
    }

    /// Overwrites the log at `at` with the intact records at the beginning of `bytes`, durably.
    /// Returns their length.
    fn replace(&self, at: u64, bytes: &[u8]) -> Result<usize, ReplicateError> {
        let len = intact_len(bytes, at, self.file_size, self.strict_checks());
        let end = at + len as u64;
        if len == 0 {
            return Err(ReplicateError::BadRecord { offset: at });
        }
        if self.file_of(at).is_none() || end > self.appended() {
            return Err(ReplicateError::NotTheEnd { at, end: self.appended() });
        }
        self.overwrite(at, &bytes[..len]).map_err(|cause| self.fail(cause))?;
        self.forget_read(at..end);
        Ok(len)
    }

    /// Removes `range` from all caches, because its bytes have changed in the file.
    fn forget_read(&self, range: Range<u64>) {
        // The append lock keeps others from adding a window in the meantime.
        let _tail = lock(&self.tail);
        let is_apart =
            |window: &HotWindow| window.range.end <= range.start || range.end <= window.range.start;
        let hot = self.hot.load_full();
        if !hot.iter().all(is_apart) {
            let kept = hot.iter().filter(|window| is_apart(window)).cloned().collect();
            self.hot.store(Arc::new(kept));
        }
        self.blocks.clear();
    }

    /// Replaces the bytes `at..at + len` with those of another copy. A record must begin at `at`.
    pub(crate) fn refetch(&self, at: u64, len: u64) -> Result<Healed, ReadError> {
        let Some(others) = &self.other_copies else { return Ok(Healed::Lost) };
        let (mut from, to) = (at, at + len);
        while from < to {
            let wanted = usize::try_from(to - from).unwrap_or(PIECE_MAX).min(PIECE_MAX);
            let records = match (others.0)(PhysicalOffset(from), wanted) {
                Fetched::Records(records) => records,
                Fetched::Nobody => return Ok(Healed::Lost),
                Fetched::NotNow => return Ok(Healed::NotYet),
            };
            match self.replace(from, &records) {
                Ok(replaced) => {
                    tracing::warn!(
                        offset = from,
                        bytes = replaced,
                        "damaged bytes of the commit log were replaced from another copy"
                    );
                    // The first bytes of a filler stand for the rest of the file.
                    let is_end = replaced >= HEAD_LEN
                        && records[replaced - HEAD_LEN..replaced][4..]
                            == MAGIC_END_OF_FILE.to_be_bytes();
                    from = match self.file_of(from) {
                        Some(base) if is_end => base + self.file_size,
                        _ => from + replaced as u64,
                    };
                }
                Err(ReplicateError::Failed(failure)) => {
                    return Err(ReadError::Disk(crate::DiskError::clone(&failure.0)));
                }
                Err(cause) => {
                    tracing::warn!(%cause, "the bytes of another copy do not fit into the log");
                    return Ok(Healed::Lost);
                }
            }
        }
        Ok(Healed::Yes)
    }

    /// Like [`record_at`](Self::record_at), but also checks the record's checksum. A damaged record
    /// is first replaced from another copy of the log.
    pub(crate) fn repaired_record_at(
        &self,
        offset: u64,
        size: Option<usize>,
        buffer: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        let cause = match self.checked_record_at(offset, size, buffer) {
            Err(cause @ (ReadError::NoRecord { .. } | ReadError::OtherSize { .. })) => cause,
            other => return other,
        };
        // A client may ask for an offset that never was a record. This is not damage.
        if self.other_copies.is_none() || (size.is_none() && !self.looks_like_record(offset)) {
            return Err(cause);
        }
        match self.refetch(offset, size.unwrap_or(1) as u64)? {
            Healed::Yes => self.checked_record_at(offset, size, buffer),
            Healed::Lost => Err(cause),
            Healed::NotYet => Err(ReadError::Damaged { offset: PhysicalOffset(offset) }),
        }
    }

    fn checked_record_at(
        &self,
        offset: u64,
        size: Option<usize>,
        buffer: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        self.record_at(offset, size, buffer)?;
        let at = PhysicalOffset(offset);
        let record = Record::parse_with(buffer, true);
        record.map(drop).map_err(|cause| ReadError::NoRecord { offset: at, cause })
    }

    /// Returns true if bytes at `offset` look like a damaged record: the magic or the record's own
    /// offset is still there.
    fn looks_like_record(&self, offset: u64) -> bool {
        const OFFSET_AT: usize = 28;
        let mut head = Vec::new();
        if self.read_into(offset, OFFSET_AT + 8, Wait::ForDisk, &mut head).is_err() {
            return false;
        }
        let magic = &head[4..8];
        magic == MAGIC_V1.to_be_bytes()
            || magic == MAGIC_V2.to_be_bytes()
            || head[OFFSET_AT..] == offset.to_be_bytes()
    }
}
