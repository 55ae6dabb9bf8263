//! Recovery: what a start does with the files that the last run left.
//!
//! The commit log decides. Recovery reads it from an offset before which all queue entries are
//! known to be complete. This is Skua's own offset in the checkpoint. If Java wrote the directory
//! last, it is the newest file that began before the checkpoint's times.
//!
//! From there on, every record is checked and dispatched again, up to the first offset without a
//! valid record. The log ends there and the rest is cut, unless the invalid bytes are damage inside
//! the log. `damage.rs` tells the two apart.
//!
//! Recovery loads only a few queues (`consume_queue/deferred.rs`).

use skua_protocol::record::{
    FLAG_TRANSACTION_ROLLBACK, MAGIC_END_OF_FILE, NewRecord, PeekedRecord, Record, next,
    reserve_seal, seal, stamp,
};
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};

use crate::checkpoint::LastShutdown;
use crate::checkpoint::{Checkpoint, CheckpointFile};
use crate::commit_log::{CommitLog, END_OF_FILE_LEN, RepairResult};
use crate::consume_queue::ConsumeQueues;
use crate::damage::{self, DamageVerdict, InvalidOffset};
use crate::disk::{BlockingMode, Disk, DiskError};
use crate::dispatch::{DispatchStopReason, Dispatcher};
use crate::error::{LogCorruption, OpenError, is_found};
use crate::options::{CorruptionPolicy, StoreOptions};
use crate::record_check::ValidationLevel;

/// Result of recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryResult {
    /// True if the last run did not end cleanly.
    pub was_killed: bool,
    /// The offset from which the log was read.
    pub from: u64,
    /// The end of the log.
    pub end: u64,
    /// All records before this offset have their queue entries. This is the end of the log, unless
    /// a group has agreed on less.
    pub dispatched: u64,
    /// Number of records read.
    pub records: u64,
    /// Bytes after the end of the log that were not zero and have been overwritten with zeros.
    pub cut: u64,
}

/// The parts of the store that recovery works on, and its options.
pub(crate) struct Recovery<'a> {
    pub options: &'a StoreOptions,
    pub log: &'a CommitLog,
    pub queues: &'a ConsumeQueues,
    pub dispatcher: &'a mut Dispatcher,
    pub checkpoint: &'a mut Checkpoint,
    pub checkpoint_file: &'a CheckpointFile,
    pub disk: &'a dyn Disk,
    pub last_run: LastShutdown,
    /// In a group, the offset up to which the members have agreed: records after it are not
    /// dispatched. `None` outside of a group.
    pub confirmed: Option<u64>,
}

impl Recovery<'_> {
    /// Makes log and queues consistent. The dispatcher is then at the end of what was dispatched.
    pub(crate) fn run(mut self) -> Result<RecoveryResult, OpenError> {
        let Self { log, queues, last_run, .. } = self;
        let was_killed = last_run != LastShutdown::Closed;
        if last_run == LastShutdown::DiskFailed {
            skua_coverage::warn!(
                "the disk failed in the last run; data that was not durable is written again"
            );
            queues.rewrite();
        }
        let files = log.files();
        let Some((first, last)) = files.first().copied().zip(files.last().copied()) else {
            if !queues.is_empty()? {
                // The log was emptied on purpose, or the check before the start would have failed.
                skua_coverage::warn!(dir = %log.dir().display(), "there is no commit log; the consume queues are deleted");
                queues.delete_all()?;
            }
            queues.forget_deleted_after(0);
            queues.recovered()?;
            if let Some(own) = self.checkpoint.own.as_mut().filter(|own| own.flushed > 0) {
                // The log was to restart at another offset, but there was no space for its first
                // file. The offsets in the checkpoint belong to the old log.
                (own.flushed, own.dispatched) = (0, 0);
                self.checkpoint_file.write(self.disk, self.checkpoint)?;
            }
            return Ok(RecoveryResult { was_killed, ..RecoveryResult::default() });
        };
        let files_end = last + log.file_size();
        let files_end = match self.options.ends_at {
            Some(end) => {
                let end = end.clamp(first, files_end);
                self.forget_marks_after(end)?;
                end
            }
            None => files_end,
        };
        log.show_until(files_end);

        let from = start(log, self.checkpoint, self.options.checks().crc)?.min(files_end);
        // Without its bounds, a queue that has lost entries looks intact. A power cut only tears that file.
        let may_lack_entries = queues.lacks_bounds()
            && self.checkpoint.own.is_some()
            && (last_run == LastShutdown::Closed || self.options.has_all_writes);
        let reads_all = self.options.read_whole_log || may_lack_entries;
        let from = if reads_all || from == first || queues.is_empty()? {
            self.mark_queues_incomplete(first)?;
            first
        } else {
            from
        };
        // Records that were dispatched in an earlier run were confirmed then.
        let limit = self.confirmed.map_or(u64::MAX, |confirmed| confirmed.max(from));
        self.dispatcher.limit = limit;
        queues.note_gaps(from > first);
        let defers = !self.options.read_whole_log && last_run != LastShutdown::DiskFailed;
        queues.defer_after(defers.then_some(self.options.flush.few_queues));
        let mut scan = self.scan(from, files_end)?;
        // A deletion has destroyed queues. If its record is cut, their messages count again.
        while queues.has_gap() || queues.forget_deleted_after(self.dispatcher.position) {
            skua_coverage::warn!(
                "consume queues lack entries of older records; the whole log is read again"
            );
            queues.unload();
            queues.note_gaps(false);
            self.mark_queues_incomplete(first)?;
            scan = self.scan(first, files_end)?;
        }
        queues.note_gaps(false);
        let end = self.dispatcher.position;
        let Checkpoint { physic_timestamp, logics_timestamp, .. } = *self.checkpoint;
        let timestamp = match scan.records {
            0 => Millis(physic_timestamp.max(logics_timestamp) as i64),
            _ => self.dispatcher.timestamp,
        };
        let dispatched = match self.dispatcher.limit {
            u64::MAX => end,
            limit => end.min(limit),
        };
        self.dispatcher.position = dispatched;
        self.dispatcher.timestamp = match dispatched {
            at if at < end => self.dispatcher.limit_timestamp,
            _ => timestamp,
        };
        self.dispatcher.limit = u64::MAX;
        log.start_at(end, timestamp.0.max(0) as u64);
        log.forget_checksums(end..u64::MAX)?;
        let cut = if scan.is_clean { 0 } else { log.cut(end)? };
        if last_run == LastShutdown::DiskFailed {
            log.rewrite(scan.from, end)?;
        }
        queues.recovered()?;
        // Later entries may come from an earlier run that knew a higher confirmed offset.
        queues.trust_before(dispatched);
        if cut > 0 {
            let (reason, what) = (&scan.reason, scan.what);
            skua_coverage::warn!(offset = end, bytes = cut, reason, "{what} is cut");
        }
        let RecoveryScan { from, records, .. } = scan;
        Ok(RecoveryResult { was_killed, from, end, dispatched, records, cut })
    }

    /// Lowers the offsets in the checkpoint to `end`, where the log is about to be cut. Otherwise
    /// the next start would report the missing records as damage.
    fn forget_marks_after(&mut self, end: u64) -> Result<(), OpenError> {
        let Some(own) = self.checkpoint.own.as_mut().filter(|own| own.flushed > end) else {
            return Ok(());
        };
        own.flushed = end;
        own.dispatched = own.dispatched.min(end);
        Ok(self.checkpoint_file.write(self.disk, self.checkpoint)?)
    }

    /// Marks all queue entries as incomplete, because the whole log is read again. If this start is
    /// interrupted, the next one must begin from the start as well. The checkpoint is always
    /// written, because the one that was read may be in the page cache only.
    fn mark_queues_incomplete(&mut self, first: u64) -> Result<(), OpenError> {
        self.checkpoint.logics_timestamp = 0;
        if let Some(own) = &mut self.checkpoint.own {
            own.dispatched = first;
        }
        Ok(self.checkpoint_file.write(self.disk, self.checkpoint)?)
    }

    /// Reads the log from `from` on, and finds its end.
    fn scan(&mut self, from: u64, files_end: u64) -> Result<RecoveryScan, OpenError> {
        self.queues.trust_before(from);
        self.dispatcher.position = from;
        (self.dispatcher.timestamp, self.dispatcher.previous_timestamp) = (Millis(0), None);
        let mut scan =
            RecoveryScan { from, records: 0, reason: String::new(), is_clean: false, what: "" };
        loop {
            self.scan_to_break(&mut scan, files_end)?;
            if self.queues.has_gap() {
                return Ok(scan);
            }
            let end = self.dispatcher.position;
            // After a clean end at our own offset, nothing follows.
            let own = self.checkpoint.own;
            scan.is_clean = self.last_run == LastShutdown::Closed
                && self.options.ends_at.is_none()
                && scan.records == 0
                && own.is_some_and(|marks| marks.dispatched == end && marks.flushed == end);
            if scan.is_clean || !self.continues_after(&mut scan, end, from)? {
                return Ok(scan);
            }
        }
    }

    /// Reads up to the first offset without a valid record.
    fn scan_to_break(&mut self, scan: &mut RecoveryScan, files_end: u64) -> Result<(), OpenError> {
        loop {
            let trust = ValidationLevel::Check(self.options.checks());
            let (log, queues) = (self.log, self.queues);
            let round = self.dispatcher.round(
                log,
                queues,
                files_end,
                trust,
                BlockingMode::ForDisk,
                &|_| {},
            );
            let (count, stop) =
                round.map_err(|cause| cause.into_disk("read", "commitlog".as_ref()))?;
            scan.records += count as u64;
            match stop {
                DispatchStopReason::NoRecord(why) => {
                    scan.reason = why.map_or_else(String::new, |why| why.to_string());
                    return Ok(());
                }
                DispatchStopReason::Done if count == 0 || self.queues.has_gap() => return Ok(()),
                DispatchStopReason::Done | DispatchStopReason::NeedsDisk => {}
            }
        }
    }

    /// Replaces the damaged bytes from another copy of the log. Returns false if no copy has them.
    fn take_from_copy(&self, damage: &LogCorruption) -> Result<bool, OpenError> {
        let at = damage.offset.0;
        let flushed = self.checkpoint.own.map_or(0, |marks| marks.flushed);
        let end = damage.next.map_or(flushed, |next| next.0).max(at + 1);
        let before = self.log.health(0).healed_bytes;
        match self.log.refetch(at, end - at)? {
            RepairResult::RetryLater => Err(self.log.no_copy_now(at).into()),
            RepairResult::Repaired | RepairResult::Lost => {
                Ok(self.log.health(0).healed_bytes > before)
            }
        }
    }

    /// Decides about the offset `end`, where no valid record begins. Returns true if the scan must
    /// continue there.
    fn continues_after(
        &mut self,
        scan: &mut RecoveryScan,
        end: u64,
        from: u64,
    ) -> Result<bool, OpenError> {
        if self.options.ends_at.is_some_and(|at| end >= at) {
            scan.what = "everything after the requested end of the commit log";
            return Ok(false);
        }
        // No CRC covers a store time, so the damage may begin in the last one.
        let previous = self.dispatcher.previous_timestamp.filter(|time| time.0 > 0);
        let mut last_timestamp = previous.into_iter().fold(self.dispatcher.timestamp, Millis::min);
        if end == from && self.checkpoint.own.is_some_and(|marks| marks.dispatched == from) {
            last_timestamp = Millis(self.checkpoint.logics_timestamp as i64);
        }
        if self.options.void_from.is_some_and(|from| end >= from) {
            scan.what = "everything after the last entry of the group in the commit log";
            return Ok(false);
        }
        let (reason, has_all_writes) = (&*scan.reason, self.options.has_all_writes);
        let keeps_all = self.options.on_damage == CorruptionPolicy::Bridge;
        let at = InvalidOffset { end, last_timestamp, reason, has_all_writes, keeps_all };
        let damage = match damage::judge(self.log, &at, self.checkpoint, self.last_run)? {
            DamageVerdict::Tail { lost_sectors } => {
                scan.what = if lost_sectors {
                    "tail of the commit log, torn by lost sectors between whole records,"
                } else {
                    "torn tail of the commit log"
                };
                return Ok(false);
            }
            DamageVerdict::Damage(damage) => damage,
        };
        if self.take_from_copy(&damage)? {
            return Ok(true);
        }
        match (self.options.on_damage, damage.next) {
            (CorruptionPolicy::Stop, _) => Err(damage.into()),
            (CorruptionPolicy::Bridge, Some(next)) => {
                let bytes = next.0 - end;
                skua_coverage::warn!(
                    offset = end,
                    bytes,
                    "damaged bytes in the commit log are replaced by an empty record"
                );
                bridge(self.log, end, next.0, last_timestamp, self.options.checks().seal)?;
                Ok(true)
            }
            (CorruptionPolicy::Cut | CorruptionPolicy::Bridge, _) => {
                scan.what = "the commit log from the damage on";
                Ok(false)
            }
        }
    }
}

struct RecoveryScan {
    from: u64,
    records: u64,
    /// Why the record at the end of the log is invalid.
    reason: String,
    /// True if nothing follows the end of the log.
    is_clean: bool,
    /// A phrase for the log message that says what is cut.
    what: &'static str,
}

/// Topic of the record that replaces damaged bytes. It has no queue entry.
const DAMAGE_TOPIC: &str = "SKUA_DAMAGE";

/// Overwrites the damaged bytes `end..next` with a valid record, or with a filler if they reach to
/// the end of the file.
fn bridge(
    log: &CommitLog,
    end: u64,
    next: u64,
    timestamp: Millis,
    seals: bool,
) -> Result<(), OpenError> {
    let file_end = log.file_of(end).map_or(next, |base| base + log.file_size());
    if next >= file_end {
        let mut filler = [0; END_OF_FILE_LEN as usize];
        filler[..4].copy_from_slice(&((file_end - end) as u32).to_be_bytes());
        filler[4..].copy_from_slice(&MAGIC_END_OF_FILE.to_be_bytes());
        return Ok(log.overwrite(end, &filler)?);
    }
    let host = (std::net::Ipv4Addr::UNSPECIFIED, 0).into();
    let mut properties = Vec::new();
    if seals {
        reserve_seal(&mut properties);
    }
    let mut record = NewRecord {
        // Marked as rolled back, so that no consumer gets it.
        sys_flag: FLAG_TRANSACTION_ROLLBACK,
        properties: &properties,
        ..NewRecord::own(DAMAGE_TOPIC, QueueId(0), host, timestamp)
    };
    let size = (next - end) as usize;
    let spare = |record: &NewRecord<'_>| size.checked_sub(record.encoded_len());
    if spare(&record).is_none() {
        // A short topic, because the gap may be as small as the smallest message.
        record.topic = &DAMAGE_TOPIC[..1];
    }
    let Some(spare) = spare(&record) else {
        let cause =
            std::io::Error::other(format!("{size} bytes at {end} are too few for a record"));
        return Err(DiskError::new("bridge the damage in", log.dir(), cause).into());
    };
    let body = vec![b'#'; spare];
    record.body = &body;
    let mut bytes = Vec::with_capacity(size);
    let encoded = record.encode(&mut bytes);
    encoded.map_err(|e| DiskError::new("bridge", log.dir(), std::io::Error::other(e)))?;
    let timestamp = Millis(timestamp.0.max(1));
    stamp(&mut bytes, QueueOffset(0), PhysicalOffset(end), timestamp);
    if seals {
        seal(&mut bytes);
    }
    Ok(log.overwrite(end, &bytes)?)
}

/// Returns the offset from which recovery reads the log.
fn start(log: &CommitLog, checkpoint: &Checkpoint, check_crc: bool) -> Result<u64, OpenError> {
    let files = log.files();
    let first = files.first().copied().unwrap_or(0);
    if let Some(marks) = checkpoint.own {
        let known = log.file_of(marks.dispatched).is_some()
            || files.last().is_some_and(|last| last + log.file_size() == marks.dispatched);
        if known {
            return Ok(marks.dispatched);
        }
    }
    for base in files.iter().rev().copied() {
        if let Some(timestamp) = first_timestamp(log, base, check_crc)?
            && timestamp > 0
            && timestamp <= checkpoint.min_timestamp()
        {
            return Ok(base);
        }
    }
    Ok(first)
}

/// Returns the store time of the file's first record; `None` if it has no valid one.
fn first_timestamp(log: &CommitLog, base: u64, check_crc: bool) -> Result<Option<u64>, OpenError> {
    let mut bytes = Vec::new();
    if !is_found(log.record_at(base, None, &mut bytes))? {
        return Ok(None);
    }
    let Ok(PeekedRecord::Message { .. }) = next(&bytes) else { return Ok(None) };
    let record = Record::parse_with(&bytes, check_crc);
    Ok(record.ok().and_then(|record| u64::try_from(record.store_timestamp().0).ok()))
}
