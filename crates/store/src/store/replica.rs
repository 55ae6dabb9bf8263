//! The store as replication uses it: it reads any bytes of the log, is told when the log grows, and
//! appends records of another broker at the same offsets.

use bytes::Bytes;
use skua_protocol::record::{MAGIC_END_OF_FILE, PeekedRecord, Record, RecordError, next};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};

use super::Store;
use crate::commit_log::RepairResult;
use crate::disk::{BlockingMode, DiskResult};
use crate::error::{ReadError, ReplicateError};
use crate::file_names::is_storable_topic;
use crate::log_end::{FlushCallback, LogProgressCallback};
use crate::repair_source::{CopyRequest, ReplicaFetchResult};

impl Store {
    /// Calls `tell` once after each round of requests of a connection that appended records
    /// ([`dispatch_inline`](Self::dispatch_inline) ends the round), and after each append outside of
    /// such a round. Only the first call has an effect.
    pub fn on_round(&self, tell: LogProgressCallback) {
        let _ = self.end.on_round.set(tell);
    }

    /// Calls `also` in every flush, after the log's files are synced and before anybody learns that
    /// the log is durable. Only the first call has an effect.
    pub fn on_flush(&self, also: FlushCallback) {
        let _ = self.end.on_flush.set(also);
    }

    /// Makes the whole log durable at once. A disk error stops all writes.
    pub fn flush_now(&self) -> DiskResult<()> {
        self.end.flush()
    }

    /// Returns the end of the part of the log that slaves may have. With `SYNC_FLUSH` that is only
    /// what is on the disk.
    pub fn copyable(&self) -> PhysicalOffset {
        PhysicalOffset(self.end.copyable())
    }

    pub fn is_copy(&self) -> bool {
        self.log.is_copy()
    }

    /// Returns the offset up to which the master's log was durable when the master last reported
    /// it.
    pub fn master_flushed_offset(&self) -> PhysicalOffset {
        PhysicalOffset(lock(&self.checkpoint).master_flushed_offset)
    }

    /// Saves the master's flushed offset in the checkpoint.
    pub fn set_master_flushed_offset(&self, offset: PhysicalOffset) -> DiskResult<()> {
        lock(&self.checkpoint).master_flushed_offset = offset.0;
        self.flush()
    }

    /// Returns the length of a commit log file in bytes.
    pub fn commit_log_file_size(&self) -> u64 {
        self.log.file_size()
    }

    /// Returns the bytes `from..from + len` of the log.
    pub fn log_bytes(&self, from: PhysicalOffset, len: usize) -> Result<Bytes, ReadError> {
        self.log.bytes(from.0, len, BlockingMode::ForDisk)
    }

    /// Like [`log_bytes`](Self::log_bytes), but returns `None` if it would have to wait for the
    /// disk. Then it starts read-ahead, because the caller will ask again.
    pub fn log_bytes_now(
        &self,
        from: PhysicalOffset,
        len: usize,
    ) -> Result<Option<Bytes>, ReadError> {
        match self.log.bytes(from.0, len, BlockingMode::Never) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(ReadError::Disk(cause)) if cause.would_block() => {
                self.log.will_need(from.0);
                Ok(None)
            }
            Err(cause) => Err(cause),
        }
    }

    /// Like [`log_bytes`](Self::log_bytes), but returns `None` if the bytes are damaged and it would
    /// have to wait for another broker.
    pub fn log_bytes_here(
        &self,
        from: PhysicalOffset,
        len: usize,
    ) -> Result<Option<Bytes>, ReadError> {
        match self.log.bytes(from.0, len, BlockingMode::OnlyForDisk) {
            Err(ReadError::Disk(cause)) if cause.would_block() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Returns at most 1 MiB for another broker whose copy is damaged. A receiver without checksums gets only
    /// bytes that consumers may see, because later ones could be rolled back.
    pub fn bytes_for_copy(&self, request: CopyRequest) -> ReplicaFetchResult {
        let CopyRequest { at, len, has_checksums } = request;
        let end = if has_checksums { self.appended().0 } else { self.end.visible() };
        if at.0 < end {
            return self.log.undamaged(at.0..end.min(at.0.saturating_add(len as u64)));
        }
        if at < self.appended() {
            ReplicaFetchResult::Unavailable
        } else {
            ReplicaFetchResult::Missing
        }
    }

    /// Replaces the bytes `at..at + len` of the log with those of another copy
    /// ([`StoreOptions::other_copies`](crate::StoreOptions)). A record must begin at `at`.
    pub fn refetch(&self, at: PhysicalOffset, len: u64) -> Result<RepairResult, ReadError> {
        Ok(self.log.refetch(at.0, len)?)
    }

    /// Returns true if `bytes`, which belong at offset `at`, are intact records.
    pub fn is_intact(&self, at: PhysicalOffset, bytes: &[u8]) -> bool {
        self.log.is_intact(at.0, bytes)
    }

    /// Moves the start of an empty log to `at`, where the other broker's log begins. Returns false
    /// if the log is not empty.
    pub fn begin_at(&self, at: PhysicalOffset) -> Result<bool, ReplicateError> {
        if !at.0.is_multiple_of(self.log.file_size()) {
            return Err(ReplicateError::NoFileStart(at.0));
        }
        let mut dispatcher = lock(&self.dispatcher);
        let started = self.log.begin_at(at.0).map_err(|cause| self.log.no_room_for_copy(cause))?;
        if started {
            self.watermark.restart(at.0);
        }
        if started && dispatcher.position < at.0 {
            dispatcher.position = at.0;
            lock(&self.dispatched).0 = at.0;
            self.end.mark.advance(at.0);
            self.log.make_first(at.0)?;
        }
        Ok(started)
    }

    /// Continues a queue at queue offset `next` or later, as if all messages before had expired,
    /// because the other broker has already used those offsets.
    pub fn continue_queue_at(
        &self,
        topic: &str,
        queue_id: QueueId,
        next: QueueOffset,
    ) -> DiskResult<()> {
        let _dispatcher = lock(&self.dispatcher);
        if !is_storable_topic(topic) {
            return Ok(());
        }
        let queue = self.queues.get(topic, queue_id)?;
        self.queues.continue_queue_at(&queue, next.0)
    }

    /// Appends whole records of another broker's log, or the rest of one of its files, at their
    /// original offset. They must fit into one file. They are dispatched as after an append, or
    /// when the group has agreed on them.
    pub fn append_copy(&self, at: PhysicalOffset, bytes: &[u8]) -> Result<(), ReplicateError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let newest = self.check_copy(at.0, bytes)?;
        self.log.append_copy(at.0, bytes, newest)?;
        self.wake_for_append();
        Ok(())
    }

    /// Returns an error if dispatch or recovery could not handle the records. Otherwise returns the
    /// newest store time.
    fn check_copy(&self, start: u64, bytes: &[u8]) -> Result<Option<Millis>, ReplicateError> {
        let file_size = self.log.file_size();
        let file_end = (start / file_size + 1) * file_size;
        if start + bytes.len() as u64 > file_end {
            return Err(ReplicateError::FileEnd { end: start + bytes.len() as u64 });
        }
        let (mut at, mut newest) = (0, None);
        while at < bytes.len() {
            let offset = start + at as u64;
            let rest = &bytes[at..];
            let wrong = |cause| ReplicateError::NoRecord { offset, cause };
            match next(rest).map_err(wrong)? {
                PeekedRecord::Message { size } => {
                    let record = Record::parse(&rest[..size]).map_err(wrong)?;
                    let in_place = u64::try_from(record.physical_offset()) == Ok(offset);
                    if !in_place || !is_storable_topic(record.topic()) {
                        return Err(ReplicateError::BadRecord { offset });
                    }
                    newest = newest.max(Some(record.store_timestamp()));
                    at += size;
                }
                PeekedRecord::EndOfFile { size } if offset + size as u64 == file_end => at += size,
                PeekedRecord::EndOfFile { .. } => {
                    return Err(wrong(RecordError::BadMagic(MAGIC_END_OF_FILE)));
                }
                PeekedRecord::Empty => return Err(wrong(RecordError::BadSize(0))),
            }
        }
        Ok(newest)
    }
}
