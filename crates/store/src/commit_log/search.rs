//! Finds the next whole record after invalid bytes.

use memchr::memmem;
use skua_protocol::Millis;
use skua_protocol::record::{MAGIC_V1, MAGIC_V2, Record};

use super::CommitLog;
use crate::disk::DiskResult;
use crate::error::ReadError;
use crate::torn;

/// Bytes searched at a time.
const SCAN_CHUNK_BYTES: u64 = 1 << 20;
/// Position of the magic in a record.
pub(crate) const MAGIC_POSITION: u64 = 4;
pub(crate) const MAGIC_LEN: u64 = 4;

/// A record after the invalid offset.
#[derive(Debug)]
pub(crate) struct NextRecord {
    pub offset: u64,
    pub timestamp: Millis,
}

impl CommitLog {
    /// Returns the offset of the first whole record after `at`.
    pub(crate) fn next_record_offset(&self, at: u64) -> DiskResult<Option<u64>> {
        Ok(self.next_record(at, Millis(0))?.map(|next| next.offset))
    }

    /// Returns the first whole record after `end` that is not older than `since`. Older records are
    /// remains, because Java does not clear what it cuts.
    pub(crate) fn next_record(&self, end: u64, since: Millis) -> DiskResult<Option<NextRecord>> {
        let mut record = Vec::new();
        let mut found = None;
        for base in self.files() {
            let file_end = base + self.file_size();
            if file_end <= end {
                continue;
            }
            self.search(
                base,
                end.max(base) - base,
                SCAN_CHUNK_BYTES,
                MAGIC_LEN - 1,
                &mut |start, bytes| {
                    for at in magics(bytes) {
                        let Some(offset) = (base + start + at).checked_sub(MAGIC_POSITION) else {
                            continue;
                        };
                        if offset <= end {
                            continue;
                        }
                        match self.record_at(offset, None, &mut record) {
                            Ok(()) => {}
                            Err(ReadError::Disk(cause)) => return Err(cause),
                            Err(_) => continue,
                        }
                        let Ok(parsed) = Record::parse_with(&record, true) else { continue };
                        let timestamp = parsed.store_timestamp();
                        if timestamp >= since && !torn::has_lost_sector(&parsed, offset) {
                            found = Some(NextRecord { offset, timestamp });
                            return Ok(true);
                        }
                    }
                    Ok(false)
                },
            )?;
            if found.is_some() {
                break;
            }
        }
        Ok(found)
    }
}

/// Returns the positions in `bytes` of the magic numbers of records, ascending.
fn magics(bytes: &[u8]) -> impl Iterator<Item = u64> + '_ {
    // Both magic numbers have the same first three bytes.
    const _: () = assert!(MAGIC_V1 >> 8 == MAGIC_V2 >> 8);
    const MAGIC_PREFIX: [u8; 3] =
        [(MAGIC_V1 >> 24) as u8, (MAGIC_V1 >> 16) as u8, (MAGIC_V1 >> 8) as u8];
    let last = [MAGIC_V1 as u8, MAGIC_V2 as u8];
    memmem::find_iter(bytes, &MAGIC_PREFIX)
        .filter(move |at| {
            bytes.get(at + MAGIC_PREFIX.len()).is_some_and(|byte| last.contains(byte))
        })
        .map(|at| at as u64)
}
