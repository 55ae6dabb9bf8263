//! The index thread.

use std::sync::atomic::Ordering;
use std::task::Context;
use std::time::Duration;

use skua_protocol::Millis;

use super::{DISK_FULL_RETRY_DELAY, IDLE_SLEEP_MAX, Store};
use crate::checkpoint::IndexCheckpoint;
use crate::disk::DiskResult;
use crate::error::ReadError;
use crate::index::IndexSnapshot;

/// Pause before indexing continues after it was idle, because many records at once cost less than
/// single ones.
const INDEX_LINGER: Duration = Duration::from_millis(20);
/// When the store closes, it indexes at most this many bytes of log. The next start does the rest.
const SHUTDOWN_INDEX_BYTES_MAX: u64 = 1 << 30;

impl Store {
    /// Indexes some of the dispatched records. Returns how many bytes of log; 0 if there are none
    /// or the disk fails. A disk error stops all writes of the store, unless the disk is only full.
    pub fn index(&self, now: Millis) -> u64 {
        self.index_round(now).unwrap_or(0)
    }

    /// Returns the offset up to which the log is indexed; the end of the log in a store without an
    /// index.
    pub fn indexed(&self) -> skua_protocol::PhysicalOffset {
        let index = self.index.as_ref();
        index.map_or(self.appended(), |index| skua_protocol::PhysicalOffset(index.position()))
    }

    pub(super) fn index_round(&self, now: Millis) -> DiskResult<u64> {
        let Some(index) = &self.index else { return Ok(0) };
        if self.failure().is_some() {
            return Ok(0);
        }
        match index.round(&self.log, self.dispatched().0, now) {
            Ok(bytes) => Ok(bytes),
            // The oldest log file was deleted during the read. The next round starts after it.
            Err(ReadError::NotThere { from, min, .. }) if from < min => Ok(0),
            Err(cause) => {
                let cause = cause.into_disk("index", self.log.dir());
                self.fail_unless_temporary(&cause);
                Err(cause)
            }
        }
    }

    pub(crate) fn index_step(&self, context: &Context<'_>, now: Millis) -> Option<Duration> {
        let index = self.index.as_ref()?;
        if self.is_index_idle.swap(false, Ordering::Relaxed) {
            return Some(INDEX_LINGER);
        }
        Some(match self.index_round(now) {
            Ok(0) => {
                self.is_index_idle.store(true, Ordering::Relaxed);
                let is_behind = || index.position() < self.dispatched().0;
                let ready = || self.is_closing() || (self.failure().is_none() && is_behind());
                self.index_wanted.sleep(context, IDLE_SLEEP_MAX, ready)
            }
            Ok(_) => Duration::ZERO,
            Err(cause) if cause.is_temporary() => {
                skua_coverage::warn!(%cause, "index files are written later");
                DISK_FULL_RETRY_DELAY
            }
            Err(_) => self.index_wanted.sleep(context, IDLE_SLEEP_MAX, || self.is_closing()),
        })
    }

    /// First step of a checkpoint. If the disk is full, the checkpoint keeps the old state of the
    /// index.
    pub(crate) fn prepare_index(&self) -> DiskResult<Option<IndexSnapshot>> {
        let Some(index) = &self.index else { return Ok(None) };
        if_space(index.prepare())
    }

    /// Second step of a checkpoint, after the log is durable. Returns the values for the
    /// checkpoint. `before` is the state in the last checkpoint.
    pub(crate) fn save_index(
        &self,
        snapshot: Option<IndexSnapshot>,
        before: IndexCheckpoint,
    ) -> DiskResult<(IndexCheckpoint, Option<u64>)> {
        let Some(index) = &self.index else { return Ok(Default::default()) };
        let Some(snapshot) = snapshot else { return Ok((before, None)) };
        Ok(if_space(index.save(snapshot))?.unwrap_or((before, None)))
    }

    /// Indexes the remaining records when the store closes, so that another program finds a
    /// complete index.
    pub(crate) fn finish_index(&self) -> DiskResult<()> {
        let Some(index) = &self.index else { return Ok(()) };
        let mut done = 0;
        while done < SHUTDOWN_INDEX_BYTES_MAX {
            // There is no clock here, so a new file is named after the last message's time.
            match self.index_round(self.dispatched_time())? {
                0 => return Ok(()),
                bytes => done += bytes,
            }
        }
        let behind = self.dispatched().0.saturating_sub(index.position());
        skua_coverage::warn!(
            bytes = behind,
            "the index is behind the log; the next start continues"
        );
        Ok(())
    }
}

/// Returns `None` if the disk is full.
fn if_space<T>(result: DiskResult<T>) -> DiskResult<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(cause) if cause.is_temporary() => {
            skua_coverage::warn!(%cause, "the index is saved later");
            Ok(None)
        }
        Err(cause) => Err(cause),
    }
}
