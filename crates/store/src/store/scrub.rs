//! The scrub of a replicated log. It gives new bytes their checksums, and reads the old ones slowly,
//! so that damage is healed while another broker still has the bytes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::record::Record;
use skua_protocol::sync::lock;

use super::Store;
use crate::checkpoint::CheckpointFile;
use crate::commit_log::{CommitLog, FETCH_BYTES_MAX, LogHealth, RepairResult};
use crate::consume_queue::QueueScrub;
use crate::disk::{BlockingMode, Disk, DiskResult};
use crate::error::OpenError;
use crate::handles::FileHandleCache;
use crate::options::StoreOptions;

/// Only this many bytes at the end of the log get their checksums at once. A pass does the rest.
const TAIL_CHECKSUM_BYTES_MAX: u64 = 1 << 30;
/// The most pieces that one round heals, because new bytes wait for their checksums meanwhile.
const REPAIRS_PER_ROUND_MAX: usize = 64;
/// A pass begins no sooner than this many rounds after the one before.
const SCRUB_INTERVAL_ROUNDS_MIN: u64 = 10;
/// A record counts as at least this many bytes, because small records need more CPU time.
const RECORD_COST_BYTES_MIN: u64 = 512;
/// The most damaged records that are counted.
const DAMAGED_RECORDS_MAX: usize = 10_000;

/// The progress of the scrub.
#[derive(Debug, Default)]
pub(crate) struct ScrubProgress {
    /// The next record of this pass.
    at: u64,
    /// The end of the log when this pass began.
    end: u64,
    /// Rounds of this pass so far.
    rounds: u64,
    /// Rounds until the next pass.
    pause: u64,
    /// The bytes that earlier rounds have read above their share.
    debt: u64,
    /// Known damage from this offset on is tried next.
    retry_at: u64,
    /// Offsets of damaged records that could not be healed.
    records: BTreeSet<u64>,
    /// The queue entries of the records that this pass has read.
    entries: QueueScrub,
}

impl ScrubProgress {
    /// Checks and heals the next piece of the log, and passes its intact records to `each`.
    fn step(
        &mut self,
        log: &CommitLog,
        each: &mut dyn FnMut(&Record<'_>) -> DiskResult<()>,
    ) -> DiskResult<()> {
        let at = self.at;
        let Some(base) = log.file_of(at) else {
            self.at = if at < log.min() { log.min() } else { self.end };
            return Ok(());
        };
        if at == base {
            log.reopen(base);
        }
        let mut intact = log.intact(at, FETCH_BYTES_MAX, self.end)?;
        if intact.is_none() {
            let next = log.next_record_offset(at)?.map(|next| next.min(self.end));
            log.refetch(at, next.map_or(1, |next| next - at))?;
            intact = log.intact(at, FETCH_BYTES_MAX, self.end)?;
            self.at = next.unwrap_or(self.end);
        }
        let Some(bytes) = intact else {
            // The file may have expired during the fetch.
            if at >= log.min()
                && self.records.len() < DAMAGED_RECORDS_MAX
                && self.records.insert(at)
            {
                skua_coverage::error!(
                    offset = at,
                    "a record is damaged, and no other broker has sent a copy of it"
                );
            }
            return Ok(());
        };
        let mut rest = &bytes[..];
        while let Ok(record) = Record::parse(rest) {
            each(&record)?;
            rest = &rest[record.size()..];
        }
        let mut next = at + bytes.len() as u64;
        // A filler ends the file. Its bytes are read, too, because slaves compare them.
        while !rest.is_empty() && next < base + log.file_size() {
            let len = (base + log.file_size() - next).min(FETCH_BYTES_MAX as u64);
            let _ = log.bytes(next, len as usize, BlockingMode::ForDisk);
            next += len;
        }
        self.records.retain(|offset| *offset >= log.min() && !(at..next).contains(offset));
        self.at = next;
        Ok(())
    }
}

impl Store {
    /// Whether a part of the log has checksums, because it is or was replicated.
    pub fn has_checksums(&self) -> bool {
        self.log.checksummed_end() > 0
    }

    /// Returns true if other brokers have or had a copy of this log.
    pub fn is_replicated(&self) -> bool {
        self.has_checksums() || self.is_raft() || self.is_copy()
    }

    /// Searches the log for records of a queue after its last entry. For a caller who knows that the
    /// queue was longer. Call this before the store dispatches or appends.
    pub fn heal_end_of_queue(&self, topic: &str, queue: skua_protocol::QueueId) -> DiskResult<()> {
        self.queues.heal_after_last(&self.queues.get(topic, queue)?)
    }

    /// Does one round of the scrub, which reads about `bytes` of the old log. A broker whose log is
    /// replicated calls this every second. The call may wait for other brokers.
    pub fn scrub(&self, bytes: u64) -> DiskResult<()> {
        let mut scrub = lock(&self.scrub);
        if self.is_closing() || self.failure().is_some() {
            return Ok(());
        }
        let is_first = self.log.checksummed_end() == 0;
        self.sum_new_bytes()?;
        if is_first && self.log.checksummed_end() > 0 {
            // A start trusts the checksums only if the checkpoint is not Java's.
            self.flush()?;
        }
        for _ in 0..REPAIRS_PER_ROUND_MAX {
            let tried = self.log.heal_known(std::mem::take(&mut scrub.retry_at))?;
            let Some((healed, next)) = tried else { break };
            scrub.retry_at = next;
            if healed != RepairResult::Repaired {
                break;
            }
        }
        self.log.sync_checksums()?;
        if scrub.pause > 0 || bytes == 0 {
            scrub.pause = scrub.pause.saturating_sub(1);
            return Ok(());
        }
        if scrub.rounds == 0 {
            (scrub.at, scrub.end) = (self.log.min(), self.settled());
        }
        scrub.rounds += 1;
        scrub.end = scrub.end.min(self.settled());
        while scrub.at < scrub.end && scrub.debt < bytes && !self.is_closing() {
            let (from, mut records, mut cost) = (scrub.at, 0, 0);
            let mut entries = std::mem::take(&mut scrub.entries);
            let stepped = scrub.step(&self.log, &mut |record| {
                records += 1;
                entries.add(&self.queues, record).map(|bytes| cost += bytes)
            });
            scrub.entries = entries;
            let read = scrub.at.saturating_sub(from).min(FETCH_BYTES_MAX as u64);
            let read = read.max(records * RECORD_COST_BYTES_MIN);
            scrub.debt += cost + read;
            match stepped {
                Ok(()) => self.log.add_checksums(from..scrub.at, || self.settled())?,
                Err(cause) if cause.is_temporary() => return Err(cause),
                Err(cause) => {
                    // One unreadable file must not keep the others from being checked.
                    scrub.at = self.log.file_of(from).unwrap_or(from) + self.log.file_size();
                    return Err(cause);
                }
            }
            self.damaged_records.store(scrub.records.len(), Ordering::Relaxed);
            // A pass can take days, so quiet queues do not wait for its end.
            scrub.debt += scrub.entries.compare_some(&self.queues, read / 4)?;
        }
        // The round has bytes left here only if the pass has reached the end of the log.
        while !scrub.entries.is_done() && scrub.debt < bytes && !self.is_closing() {
            scrub.debt += scrub.entries.compare_some(&self.queues, 1)?;
        }
        scrub.debt = scrub.debt.saturating_sub(bytes);
        if scrub.at >= scrub.end && scrub.entries.is_done() {
            scrub.pause =
                SCRUB_INTERVAL_ROUNDS_MIN.saturating_sub(std::mem::take(&mut scrub.rounds));
        }
        Ok(())
    }

    pub(crate) fn sum_new_bytes(&self) -> DiskResult<()> {
        let end = self.settled();
        let from = self
            .log
            .checksummed_end()
            .max(self.log.min())
            .max(end.saturating_sub(TAIL_CHECKSUM_BYTES_MAX));
        self.log.add_checksums(from..end, || self.settled())
    }

    /// The log before this offset is durable and will not be rolled back.
    fn settled(&self) -> u64 {
        self.end.visible().min(self.end.mark.get())
    }

    /// Returns how much damage was found in the log, and how much was healed.
    pub fn log_health(&self) -> LogHealth {
        self.log.health(self.damaged_records.load(Ordering::Relaxed))
    }
}

/// Heals the whole log of a store that is not open from [`StoreOptions::other_copies`]. The end of
/// the log and the queues stay as they are, so this is also safe for a member of a group.
pub fn heal_log(options: &StoreOptions, disk: Arc<dyn Disk>) -> Result<LogHealth, OpenError> {
    let lock_path = options.root.join("lock");
    let _lock = disk.lock(&lock_path)?.ok_or(OpenError::Locked(lock_path))?;
    let checkpoint = CheckpointFile::new(&options.root).read(&*disk)?;
    checkpoint.remove_stale_checksums(&*disk, &options.root)?;
    let handles = Arc::new(FileHandleCache::new(Arc::clone(&disk), options.open_files));
    let log = CommitLog::open(options, disk, handles)?;
    let files_end = log.files().last().map_or(0, |last| last + log.file_size());
    log.show_until(files_end);
    let durable = checkpoint.own.map_or(0, |marks| marks.flushed).max(log.checksummed_end());
    let mut scrub = ScrubProgress { at: log.min(), end: files_end, ..ScrubProgress::default() };
    // After the durable part, invalid bytes are the end of the log unless a record follows.
    while scrub.at < durable.min(files_end) || log.next_record_offset(scrub.at)?.is_some() {
        scrub.step(&log, &mut |_| Ok(()))?;
    }
    let mut from = 0;
    while let Some((_, next)) = log.heal_known(from)? {
        from = next;
    }
    Ok(log.health(scrub.records.len()))
}
