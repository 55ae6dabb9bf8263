//! Finds the next whole record after invalid bytes.

use std::ops::Range;

use memchr::memmem;
use skua_protocol::Millis;
use skua_protocol::record::{MAGIC_V1, MAGIC_V2, Record};

use super::CommitLog;
use crate::disk::DiskResult;
use crate::error::is_found;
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
        let mut bytes = Vec::new();
        for base in self.files().into_iter().filter(|base| base + self.file_size > end) {
            let file = self.file(base)?;
            for Range { mut start, end: data_end } in file.data(end.saturating_sub(base))? {
                while start < data_end {
                    let to = data_end.min(start + SCAN_CHUNK_BYTES);
                    bytes.resize((to - start) as usize, 0);
                    file.read_at(&mut bytes, start)?;
                    for at in magics(&bytes) {
                        let offset = (base + start + at).saturating_sub(MAGIC_POSITION);
                        if offset > end
                            && let Some(timestamp) = self.time_of_whole_record(offset)?
                            && timestamp >= since
                        {
                            return Ok(Some(NextRecord { offset, timestamp }));
                        }
                    }
                    // The pieces overlap, so that no magic is cut in two.
                    start = if to == data_end { to } else { to - (MAGIC_LEN - 1) };
                }
            }
        }
        Ok(None)
    }

    /// Returns the store time of the record at `offset`; `None` if no whole record begins there.
    fn time_of_whole_record(&self, offset: u64) -> DiskResult<Option<Millis>> {
        let mut bytes = Vec::new();
        if !is_found(self.record_at(offset, None, &mut bytes))? {
            return Ok(None);
        }
        let record = Record::parse_with(&bytes, true).ok();
        Ok(record.filter(|it| !torn::has_lost_sector(it, offset)).map(|it| it.store_timestamp()))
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
