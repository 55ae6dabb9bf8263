//! Reading the log record by record.

use skua_protocol::PhysicalOffset;
use skua_protocol::record::{self, PeekedRecord, Record, RecordError};

use super::Store;
use crate::error::ReadError;

/// Bytes of log read at a time.
const READ_CHUNK_BYTES: usize = 1 << 20;

impl Store {
    /// Passes the records from `from` on to `each`, at least those before `end`. Reads that whole part of
    /// the log, so it is not for requests. After damage, it continues with the next file. Returns false
    /// if it has skipped bytes before `end`.
    pub fn walk(
        &self,
        from: PhysicalOffset,
        PhysicalOffset(end): PhysicalOffset,
        each: &mut dyn FnMut(&Record<'_>),
    ) -> Result<bool, ReadError> {
        let (mut buffer, mut is_intact) = (Vec::new(), true);
        let (mut at, mut least) = (from.0, 8);
        while at < end {
            let Some(base) = self.log.file_of(at) else { return Ok(false) };
            let file_end = base + self.log.file_size();
            let most = READ_CHUNK_BYTES.max(least);
            let (walked, wanted) = self.log.with_bytes(at, least, most, &mut buffer, |bytes| {
                let mut walked = 0;
                loop {
                    let rest = &bytes[walked..];
                    let is_filler =
                        rest.get(4..8) == Some(&record::MAGIC_END_OF_FILE.to_be_bytes());
                    match record::next(rest) {
                        Ok(PeekedRecord::Message { size }) => {
                            is_intact &= Record::parse(&rest[..size]).map(|it| each(&it)).is_ok();
                            walked += size;
                        }
                        Ok(PeekedRecord::Empty) if rest.len() < 8 => return (walked, Some(8)),
                        Err(RecordError::Truncated { size, .. }) if !is_filler => {
                            return (walked, Some(size));
                        }
                        Ok(PeekedRecord::EndOfFile { .. } | PeekedRecord::Empty) | Err(_) => {
                            is_intact &= is_filler;
                            return (walked, None);
                        }
                    }
                }
            })?;
            at += walked as u64;
            match wanted {
                Some(wanted) if at + wanted as u64 <= file_end.min(end) => least = wanted,
                // A filler, damage, or the last few bytes of a file.
                _ => {
                    is_intact &= wanted.is_none() || at >= file_end.min(end);
                    (at, least) = (file_end, 8);
                }
            }
        }
        Ok(is_intact)
    }
}
