//! Reads the keys of new messages and adds them to the index.

use skua_protocol::Millis;
use skua_protocol::record::{self, PeekedRecord, Record, RecordError};
use skua_protocol::sync::lock;

use super::hashes::{KeyProperties, hashes_to_index};
use super::{IndexState, IndexingBuffers, KeyIndex, PendingIndexKeys};
use crate::commit_log::CommitLog;
use crate::disk::DiskResult;
use crate::error::ReadError;

/// Bytes of log read at a time.
const READ_CHUNK_BYTES: usize = 1 << 20;

/// How to continue after a piece of the log.
enum ScanStep {
    /// Continue; at least this many contiguous bytes are needed.
    More { least: usize },
    /// Continue in the next file of the log.
    File,
}

impl KeyIndex {
    /// Indexes the next records before `end`. Returns how many bytes of log were indexed; 0 if
    /// there are none.
    pub(crate) fn round(&self, log: &CommitLog, end: u64, now: Millis) -> Result<u64, ReadError> {
        let mut following = lock(&self.following);
        let IndexingBuffers { buffer, keys } = &mut *following;
        let start = {
            let mut state = lock(&self.state);
            self.make_ready(&mut state)?;
            let min = log.min();
            self.delete_expired(&mut state, min)?;
            if state.position < min {
                (state.position, state.keys_done) = (min, 0);
            }
            state.position
        };
        if start >= end {
            return Ok(0);
        }
        keys.begin(start);
        let mut end = end;
        {
            let mut handed = lock(&self.handed);
            match handed.start() {
                Some(from) if from == start => std::mem::swap(keys, &mut *handed),
                // These records are indexed already.
                Some(from) if from < start => handed.begin(start),
                Some(from) => end = end.min(from),
                None => {}
            }
        }
        if keys.start().is_some() {
            let mut state = lock(&self.state);
            self.take_handed(&mut state, keys, now)?;
            return Ok(state.position - start);
        }
        let mut least = 8;
        loop {
            let Some(base) = log.file_of(start) else { return Ok(0) };
            let file_end = base + log.file_size();
            let most = READ_CHUNK_BYTES.max(least);
            let walked = log.with_bytes(start, least, most, buffer, |bytes| {
                let mut state = lock(&self.state);
                self.walk(&mut state, bytes, start, file_end.min(end), now)
            });
            if buffer.capacity() > 2 * READ_CHUNK_BYTES {
                *buffer = Vec::new();
            }
            let mut state = lock(&self.state);
            match walked?? {
                ScanStep::More { least: wanted } if state.position == start && wanted > least => {
                    least = wanted;
                    continue;
                }
                ScanStep::More { .. } => {}
                ScanStep::File => {
                    (state.position, state.keys_done) = (file_end, 0);
                }
            }
            return Ok(state.position - start);
        }
    }

    /// Indexes the records in `bytes`, which begin at offset `start` of the log. More records
    /// follow up to `end`.
    fn walk(
        &self,
        state: &mut IndexState,
        bytes: &[u8],
        start: u64,
        end: u64,
        now: Millis,
    ) -> DiskResult<ScanStep> {
        while state.position + 8 <= end {
            let rest = &bytes[(state.position - start) as usize..];
            if rest.len() < 8 {
                return Ok(ScanStep::More { least: 8 });
            }
            match record::next(rest) {
                Ok(PeekedRecord::Message { size }) => {
                    if let Ok(record) = Record::parse(&rest[..size]) {
                        self.take(state, &record, now)?;
                    }
                    state.position += size as u64;
                    state.keys_done = 0;
                }
                Err(RecordError::Truncated { size, .. })
                    if rest[4..8] != record::MAGIC_END_OF_FILE.to_be_bytes()
                        && state.position + size as u64 <= end =>
                {
                    return Ok(ScanStep::More { least: size });
                }
                // A filler, or damage in an old file. Reads report damage; the index skips it.
                Ok(PeekedRecord::EndOfFile { .. } | PeekedRecord::Empty) | Err(_) => {
                    return Ok(ScanStep::File);
                }
            }
        }
        // Either the file has no room for another record, or all dispatched records are indexed.
        Ok(if state.position < end { ScanStep::File } else { ScanStep::More { least: 8 } })
    }

    /// Adds all keys of the record at the current position.
    fn take(&self, state: &mut IndexState, record: &Record<'_>, now: Millis) -> DiskResult<()> {
        let time = u64::try_from(record.store_timestamp().0).unwrap_or(0);
        for hash in hashes_to_index(record, KeyProperties::of(record)).skip(state.keys_done) {
            self.put(state, hash, state.position, time, now)?;
            state.keys_done += 1;
        }
        Ok(())
    }

    /// Adds the keys that dispatch has passed on. After an error, the remaining ones are read from
    /// the log.
    fn take_handed(
        &self,
        state: &mut IndexState,
        keys: &PendingIndexKeys,
        now: Millis,
    ) -> DiskResult<()> {
        for record in keys.records() {
            let offset = record[0].offset;
            if offset > state.position {
                (state.position, state.keys_done) = (offset, 0);
            }
            for key in record.iter().skip(state.keys_done) {
                self.put(state, key.hash, offset, key.time, now)?;
                state.keys_done += 1;
            }
        }
        (state.position, state.keys_done) = (keys.stretch_end(), 0);
        Ok(())
    }

    /// Receives the keys of dispatched records.
    pub(crate) fn hand_over(&self, keys: &PendingIndexKeys) {
        lock(&self.handed).add(keys);
    }
}
