//! The end of the commit log: what is written, what is durable, what readers may see, and who is
//! told when the log grows.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use skua_protocol::blocking::block_in_place;
use skua_protocol::sync::lock;

use crate::commit_log::CommitLog;
use crate::disk::{Disk, DiskError, DiskResult};
use crate::error::{FatalStoreError, FlushError};
use crate::flush::FlushWatermark;
use crate::next_start::NO_SYNC_FAILED_TEXT;
use crate::signal::WakeSignal;
use crate::watermark::HighWatermark;

/// Called in every flush, to make durable what belongs to the log but is not in its files.
pub type FlushCallback = Box<dyn Fn() -> DiskResult<()> + Send + Sync>;
/// Called when the log has grown, or when a request needs to know whether this broker is still the
/// leader. Runs on the thread that appends or asks, so it must not wait.
pub type LogProgressCallback = Box<dyn Fn() + Send + Sync>;

pub(crate) struct LogEnd {
    pub disk: Arc<dyn Disk>,
    pub log: Arc<CommitLog>,
    pub watermark: Arc<HighWatermark>,
    pub mark: Arc<FlushWatermark>,
    /// Readers see records before they are durable (`StoreOptions::shows_unflushed`).
    pub shows_unflushed: bool,
    /// Path of the file that exists from a disk error until everything is durable again.
    pub failed_path: PathBuf,
    /// Whether that file names a failed sync; `None` before the first error.
    failure_noted: Mutex<Option<bool>>,
    has_synced_after_failure: AtomicBool,
    /// Held during a flush of the log.
    flushing: Mutex<()>,
    /// Wakes the dispatch thread when readers may see more.
    pub dispatch_wanted: WakeSignal,
    pub on_round: OnceLock<LogProgressCallback>,
    pub on_flush: OnceLock<FlushCallback>,
    /// End of the log when `on_round` was last called.
    round_told: AtomicU64,
}

impl LogEnd {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        log: Arc<CommitLog>,
        watermark: Arc<HighWatermark>,
        shows_unflushed: bool,
        failed_path: PathBuf,
    ) -> Self {
        Self {
            disk,
            log,
            mark: Arc::default(),
            // In a group, the confirmed offset decides what readers see.
            shows_unflushed: shows_unflushed || watermark.is_raft(),
            watermark,
            failed_path,
            failure_noted: Mutex::default(),
            has_synced_after_failure: AtomicBool::new(false),
            flushing: Mutex::default(),
            dispatch_wanted: WakeSignal::default(),
            on_round: OnceLock::new(),
            on_flush: OnceLock::new(),
            round_told: AtomicU64::new(0),
        }
    }

    /// Returns the end of the visible part of the log. Records after it are not dispatched, and
    /// readers do not see them.
    pub(crate) fn visible(&self) -> u64 {
        self.copyable().min(self.watermark.confirmed())
    }

    /// Returns the end of the part of the log that other brokers may copy.
    pub(crate) fn copyable(&self) -> u64 {
        let limit = if self.shows_unflushed { u64::MAX } else { self.mark.get() };
        self.log.appended().min(limit)
    }

    /// Makes the whole log durable, then wakes everyone who waited for that.
    pub(crate) fn flush(&self) -> DiskResult<()> {
        let flushing = lock(&self.flushing);
        let end = self.log.appended();
        let flushed = self.mark.get();
        self.sync(&flushing, || {
            if flushed < end {
                self.log.sync(flushed, end)?;
            }
            self.on_flush.get().map_or(Ok(()), |also| also())
        })?;
        if flushed >= end {
            return Ok(());
        }
        self.mark.advance(end);
        drop(flushing);
        if !self.shows_unflushed {
            self.notify_log_progress();
            self.dispatch_wanted.wake_if_asleep();
        }
        Ok(())
    }

    /// Syncs the written records of a store that has stopped, because some of them are acknowledged. The
    /// flushed offset stays, and nothing is tried after a failed sync.
    pub(crate) fn sync_after_failure(&self) {
        let _flushing = lock(&self.flushing);
        if *lock(&self.failure_noted) == Some(true)
            || self.has_synced_after_failure.load(Ordering::Relaxed)
        {
            return;
        }
        match self.log.sync_files(self.mark.get(), self.log.appended()) {
            Ok(()) => self.has_synced_after_failure.store(true, Ordering::Relaxed),
            Err(cause) => drop(self.fail(cause)),
        }
    }

    /// Makes the zeros in `range` durable, which is after the end of the log.
    pub(crate) fn sync_zeros(&self, range: Range<u64>) -> DiskResult<()> {
        self.sync(&lock(&self.flushing), || self.log.sync(range.start, range.end))
    }

    /// Runs `sync`, unless the disk has failed. An error stops the writes before the next thread
    /// gets the lock, because a second sync succeeds without saving the lost pages.
    fn sync(
        &self,
        _flushing: &MutexGuard<'_, ()>,
        sync: impl FnOnce() -> DiskResult<()>,
    ) -> DiskResult<()> {
        let result = match self.log.failure() {
            Some(FatalStoreError(cause)) => Err(DiskError::clone(&cause)),
            None => sync(),
        };
        // A file that could not be opened has lost nothing.
        result.inspect_err(|cause| {
            if !cause.wants_descriptors() {
                self.fail(cause.clone());
            }
        })
    }

    /// Writes the records that the log has gathered. They then survive a crash of the process.
    pub(crate) fn write(&self) -> Result<(), FatalStoreError> {
        self.log.write_before(self.log.appended()).map_err(|cause| self.fail(cause))
    }

    /// Like [`write`](Self::write), but leaves the records to the thread that is appending now, or
    /// to the flush. So a stalled write stops only one thread.
    pub(crate) fn try_write(&self) {
        if let Err(cause) = self.log.try_write() {
            self.fail(cause);
        }
    }

    /// Keeps flushes from running while the guard exists.
    pub(crate) fn pause_flushing(&self) -> MutexGuard<'_, ()> {
        lock(&self.flushing)
    }

    /// Stops all writes after a disk error. Everyone who waits for a flush gets the error.
    pub(crate) fn fail(&self, cause: DiskError) -> FatalStoreError {
        let (mut noted, is_sync) = (lock(&self.failure_noted), cause.is_of_sync());
        // A failed sync of an earlier run must stay in the file, too.
        if *noted < Some(is_sync)
            && (is_sync || !block_in_place(|| self.disk.exists(&self.failed_path)))
        {
            *noted = Some(is_sync);
            // If this file cannot be written either, nothing more can be done here.
            block_in_place(|| {
                // An empty file means a failed sync, so a full disk must not leave one after another error.
                let _ = match is_sync {
                    true => self.disk.write_whole(&self.failed_path, &[]),
                    false => self.disk.replace(&self.failed_path, NO_SYNC_FAILED_TEXT),
                };
                if let Some(dir) = self.failed_path.parent() {
                    let _ = self.disk.sync_dir(dir);
                }
            });
        }
        drop(noted);
        let failure = self.log.fail(cause);
        self.mark.end(FlushError::Failed(failure.clone()));
        failure
    }

    /// Calls `on_round` if the log has grown since the last call.
    pub(crate) fn notify_log_progress(&self) {
        if let Some(tell) = self.on_round.get() {
            let end = self.copyable();
            if self.round_told.swap(end, Ordering::SeqCst) != end {
                tell();
            }
        }
    }
}
