//! Heals the log with the bytes of another broker's copy.
//!
//! Copies of a log are equal byte for byte, up to the offset where a former master has diverged. So
//! every fetched byte needs a proof that it belongs here. Usually the checksum of its block is that
//! proof (`checked.rs`). This file heals records whose blocks have no checksum.
//!
//! The reader that finds damage waits for the healing. If a broker that may have the bytes cannot
//! be reached, the read fails with a temporary error, so that no consumer skips the message.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use skua_protocol::PhysicalOffset;
use skua_protocol::blocking::block_in_place;
use skua_protocol::record::{self, MAGIC_END_OF_FILE, MAGIC_V1, MAGIC_V2, PeekedRecord, Record};
use skua_protocol::sync::lock;

use super::CommitLog;
use super::window::ReadableWindow;
use crate::disk::{BlockingMode, DiskError, DiskResult};
use crate::error::ReadError;
use crate::record_check::{CrcChecks, RECORD_LEN_MAX, ValidationLevel, check};
use crate::repair_source::{CopyRequest, ReplicaFetchResult};

/// Maximum bytes of one fetched piece, unless a single record is longer.
pub(crate) const FETCH_BYTES_MAX: usize = 1 << 20;
/// Size and magic of a record, or of the filler that ends a file.
const HEADER_LEN: usize = 8;
/// These first bytes identify a record. They have its CRC, its offsets and both of its times.
const RECORD_IDENTITY_LEN: u64 = 76;

/// Figures about damage in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogHealth {
    /// Bytes that were replaced from other brokers since the store was opened.
    pub healed_bytes: u64,
    /// Blocks and records that are known to be damaged now.
    pub damaged: usize,
}

/// Result of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairResult {
    Repaired,
    /// No copy has the records, so they are lost.
    Lost,
    /// Some copy cannot be reached at the moment.
    RetryLater,
}

/// Returns the length of the intact records at the beginning of `bytes`, which belong at offset
/// `start`.
fn intact_len(bytes: &[u8], start: u64, file_size: u64, checks: CrcChecks) -> usize {
    let file_end = (start / file_size + 1) * file_size;
    let mut at = 0;
    while let Some(head) = bytes.get(at..at + HEADER_LEN) {
        let offset = start + at as u64;
        if head[4..] == MAGIC_END_OF_FILE.to_be_bytes() {
            let size = u32::from_be_bytes([head[0], head[1], head[2], head[3]]);
            let is_end = offset + u64::from(size) == file_end;
            return if is_end { at + HEADER_LEN } else { at };
        }
        match record::next(&bytes[at..]) {
            Ok(PeekedRecord::Message { size })
                if offset + size as u64 <= file_end
                    && check(&bytes[at..at + size], offset, ValidationLevel::Check(checks))
                        .is_ok() =>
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
    fn strict_checks(&self) -> CrcChecks {
        CrcChecks { crc: true, seal: self.seals, seal_is_there: false }
    }

    pub(crate) fn is_intact(&self, at: u64, bytes: &[u8]) -> bool {
        intact_len(bytes, at, self.file_size, self.strict_checks()) == bytes.len()
    }

    /// Returns intact records from `at` on that end before `end`: at least one, and about `len`
    /// bytes. `None` if no intact record begins at `at`.
    pub(crate) fn intact(&self, at: u64, len: usize, end: u64) -> DiskResult<Option<Bytes>> {
        self.intact_from(at, len, end, |range| self.own(range))
    }

    /// Like [`intact`](Self::intact), for the copy of the log that `read` reads.
    fn intact_from(
        &self,
        at: u64,
        len: usize,
        end: u64,
        read: impl Fn(Range<u64>) -> DiskResult<Bytes>,
    ) -> DiskResult<Option<Bytes>> {
        let Some(base) = self.file_of(at).filter(|_| at < end) else { return Ok(None) };
        let end = end.min(base + self.file_size);
        let mut bytes = read(at..end.min(at + len.clamp(HEADER_LEN, FETCH_BYTES_MAX) as u64))?;
        // The first record may be longer than the bytes that were read.
        if let Err(record::RecordError::Truncated { size, .. }) = record::next(&bytes)
            && size <= RECORD_LEN_MAX
            && at + size as u64 <= end
        {
            bytes = read(at..at + size as u64)?;
        }
        let intact = intact_len(&bytes, at, self.file_size, self.strict_checks());
        Ok((intact > 0).then(|| bytes.slice(..intact)))
    }

    /// Returns the bytes of `range`; none if they are not in the log.
    fn own(&self, range: Range<u64>) -> DiskResult<Bytes> {
        match self.bytes(range.start, (range.end - range.start) as usize, BlockingMode::ForDisk) {
            Err(ReadError::Disk(cause)) => Err(cause),
            read => Ok(read.unwrap_or_default()),
        }
    }

    /// Returns as many bytes from the start of `range` as the member has.
    fn theirs(&self, member: &str, range: Range<u64>) -> DiskResult<Bytes> {
        let mut all = Vec::new();
        while range.start + (all.len() as u64) < range.end {
            match self.fetch(member, range.start + all.len() as u64..range.end, false) {
                ReplicaFetchResult::Bytes(bytes) => all.extend_from_slice(&bytes),
                ReplicaFetchResult::Unavailable if all.is_empty() => {
                    return Err(self.no_copy_now(range.start));
                }
                ReplicaFetchResult::Missing | ReplicaFetchResult::Unavailable => break,
            }
        }
        Ok(all.into())
    }

    pub(super) fn members(&self) -> Vec<String> {
        self.other_copies.as_ref().map(|others| others.members()).unwrap_or_default()
    }

    /// Asks a member once. The answer has at least one byte, and none after `range`.
    pub(super) fn fetch(
        &self,
        member: &str,
        range: Range<u64>,
        has_checksums: bool,
    ) -> ReplicaFetchResult {
        let Some(others) = &self.other_copies else { return ReplicaFetchResult::Missing };
        let len = (range.end - range.start).min(FETCH_BYTES_MAX as u64) as usize;
        match others
            .read(member, CopyRequest { at: PhysicalOffset(range.start), len, has_checksums })
        {
            ReplicaFetchResult::Bytes(bytes) if !(1..=len).contains(&bytes.len()) => {
                ReplicaFetchResult::Missing
            }
            fetched => fetched,
        }
    }

    /// The error of a read that finds damage at `at` and has to wait for another broker.
    pub(crate) fn no_copy_now(&self, at: u64) -> DiskError {
        DiskError::no_copy(&self.path(self.file_of(at).unwrap_or(at)), at)
    }

    pub(super) fn note_healed(&self, offset: u64, bytes: usize, from: &str) {
        self.blocks.clear();
        self.healed_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        skua_coverage::warn!(offset, bytes, from, "damaged bytes of the commit log were replaced");
    }

    /// `records` is the number of damaged records that the scrub has found.
    pub(crate) fn health(&self, records: usize) -> LogHealth {
        let healed_bytes = self.healed_bytes.load(Ordering::Relaxed);
        LogHealth { healed_bytes, damaged: lock(&self.damaged).len().max(records) }
    }

    /// Removes `range` from all caches, because its bytes have changed in the file.
    fn forget_read(&self, range: Range<u64>) {
        // The append lock keeps others from adding a window in the meantime.
        let _tail = lock(&self.tail);
        let is_apart = |window: &ReadableWindow| {
            window.range.end <= range.start || range.end <= window.range.start
        };
        let hot = self.hot.load_full();
        if !hot.iter().all(is_apart) {
            let kept = hot.iter().filter(|window| is_apart(window)).cloned().collect();
            self.hot.store(Arc::new(kept));
        }
        self.blocks.clear();
    }

    /// Replaces the bytes `at..at + len` with those of another copy. A record must begin at `at`.
    pub(crate) fn refetch(&self, at: u64, len: u64) -> DiskResult<RepairResult> {
        let (mut from, to) = (at, at + len);
        let mut otherwise = RepairResult::Lost;
        for member in self.members() {
            loop {
                match self.replace_records(&member, from..to) {
                    Ok(Some(next)) if next >= to => return Ok(RepairResult::Repaired),
                    Ok(Some(next)) => from = next,
                    Ok(None) => break,
                    Err(cause) if cause.waits_for_copy() => {
                        otherwise = RepairResult::RetryLater;
                        break;
                    }
                    Err(cause) => return Err(cause),
                }
            }
        }
        Ok(otherwise)
    }

    /// Replaces the first records of `range` with those of the member. Returns the offset after
    /// them; `None` if the member has no intact records of this log there.
    fn replace_records(&self, member: &str, range: Range<u64>) -> DiskResult<Option<u64>> {
        let (at, len) = (range.start, (range.end - range.start) as usize);
        let read = |range| self.theirs(member, range);
        let Some(records) = self.intact_from(at, len, self.appended(), read)? else {
            return Ok(None);
        };
        let (mut last, mut end) = (at, at);
        while let Ok(PeekedRecord::Message { size }) = record::next(&records[(end - at) as usize..])
        {
            (last, end) = (end, end + size as u64);
        }
        let fetched = at..at + records.len() as u64;
        if end < fetched.end {
            // The first bytes of a filler stand for the rest of the file.
            (last, end) = (end, (at / self.file_size + 1) * self.file_size);
        }
        if self.own(fetched.clone())? != records {
            if !self.has_same_history(member, at, last)? {
                skua_coverage::warn!(
                    member,
                    offset = at,
                    "a broker has another log, so its bytes are not used"
                );
                return Ok(None);
            }
            self.overwrite(at, &records).inspect_err(|cause| {
                if !cause.is_temporary() {
                    self.fail(cause.clone());
                }
            })?;
            self.forget_read(fetched);
            self.note_healed(at, records.len(), member);
        }
        Ok(Some(end))
    }

    /// True if the member's records from offset `first` to the one at `last` belong into this log.
    /// Two logs that have one record in common also have all earlier records in common.
    fn has_same_history(&self, member: &str, first: u64, last: u64) -> DiskResult<bool> {
        let is_same = |Range { start, end }: Range<u64>| {
            // A damaged size or magic is often the reason for this comparison.
            let range = (start + HEADER_LEN as u64).min(end)..end;
            let own = self.own(range.clone())?;
            let says_something = own.iter().any(|byte| *byte != 0);
            Ok::<_, DiskError>(says_something && own == self.theirs(member, range)?)
        };
        if is_same(last..last + RECORD_IDENTITY_LEN)? {
            return Ok(true);
        }
        match self.next_record_offset(last)? {
            Some(next) => is_same(next..next + RECORD_IDENTITY_LEN),
            // The damage reaches to the end of the log, so only earlier bytes can be compared.
            None => is_same(first.saturating_sub(FETCH_BYTES_MAX as u64).max(self.min())..first),
        }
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
        match block_in_place(|| self.refetch(offset, 1))? {
            RepairResult::Repaired => self.checked_record_at(offset, size, buffer),
            RepairResult::Lost => Err(cause),
            RepairResult::RetryLater => Err(self.no_copy_now(offset).into()),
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
        const PHYSICAL_OFFSET_POSITION: usize = 28;
        let mut head = Vec::new();
        if self
            .read_into(offset, PHYSICAL_OFFSET_POSITION + 8, BlockingMode::ForDisk, &mut head)
            .is_err()
        {
            return false;
        }
        let magic = &head[4..8];
        magic == MAGIC_V1.to_be_bytes()
            || magic == MAGIC_V2.to_be_bytes()
            || head[PHYSICAL_OFFSET_POSITION..] == offset.to_be_bytes()
    }
}
