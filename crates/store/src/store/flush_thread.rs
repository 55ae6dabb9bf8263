//! The flush thread, the checkpoint, and the end of all writes after a disk error.

use std::sync::atomic::Ordering;

use skua_protocol::Millis;
use skua_protocol::sync::lock;

use super::{Store, until};
use crate::checkpoint::{Checkpoint, Marks};
use crate::disk::{DiskError, DiskResult};
use crate::error::Failure;
use crate::flush::FlushState;

impl Store {
    /// Flushes what is due at `now`. Returns when to call this again if nobody waits for
    /// [`flushed`](Self::flushed) earlier.
    pub fn flush_due(&self, now: Millis) -> Millis {
        let state = FlushState {
            appended: self.log.appended(),
            flushed: self.end.mark.get(),
            dispatched: self.dispatched().0,
            is_waited_for: self.end.mark.is_waited_for(),
            dirty_queues: self.queues.dirty_count(),
        };
        let (work, next) = {
            let mut clock = lock(&self.flush_clock);
            (clock.due(now, state), clock.next())
        };
        if let Some(Failure(cause)) = self.failure() {
            // Another thread may have found the error. Waiters and the next start must know it too.
            self.fail(DiskError::clone(&cause));
            return next;
        }
        let mut result = Ok(());
        if work.log {
            result = self.end.flush();
        }
        if result.is_ok() && work.checkpoint {
            result = self.flush_all();
            self.queues.free_idle_entries();
        } else if let Some(least_pages) = work.queues.filter(|_| result.is_ok()) {
            let _checkpoint = lock(&self.checkpoint);
            result = self.queues.flush(least_pages, &|| self.flush_for_waiters());
        }
        match result {
            // A full disk is no reason to stop: the checkpoint is written when there is space
            // again.
            Err(cause) if cause.is_temporary() => tracing::warn!(%cause, "no checkpoint"),
            Err(cause) => self.fail(cause),
            Ok(()) => {}
        }
        next
    }

    /// Runs the flush thread until [`close`](Self::close). `clock` returns the current time.
    pub fn run_flush(&self, clock: impl Fn() -> Millis) {
        while !self.is_closing() {
            let next = self.flush_due(clock());
            let is_due = || self.end.mark.is_waited_for() || self.is_flush_due_by_append();
            let waits = || self.failure().is_none() && is_due();
            self.end.mark.wanted.sleep(until(next, clock()), || self.is_closing() || waits());
        }
    }

    fn is_flush_due_by_append(&self) -> bool {
        let rules = &self.options.flush;
        rules.log_on_append && rules.log_is_due(self.log.appended(), self.end.mark.get())
    }

    /// Wakes whoever has work after an append.
    pub(crate) fn wake_for_append(&self) {
        self.end.tell_round();
        // In the other modes a record becomes visible later, and that event wakes dispatch.
        if self.end.shows_unflushed && !self.gate.is_in_group() {
            self.end.dispatch_wanted.wake();
        }
        self.wake_flush_for_append();
    }

    pub(super) fn wake_flush_for_append(&self) {
        if self.options.flush.log_on_append {
            self.end.mark.wanted.wake();
        }
    }

    fn flush_for_waiters(&self) {
        if self.end.mark.is_waited_for()
            && let Err(cause) = self.end.flush()
            && !cause.wants_descriptors()
        {
            self.fail(cause);
        }
    }

    /// Flushes log, index and queues, then writes the checkpoint. A disk error stops all writes.
    pub(crate) fn flush_all(&self) -> DiskResult<()> {
        self.save().inspect_err(|cause| {
            if !cause.is_temporary() {
                self.fail(cause.clone());
            }
        })
    }

    /// Flushes the log, then the entries of many queues by one sync of their file system.
    pub(super) fn flush_many_queues(&self) -> DiskResult<()> {
        let flushed = self.end.flush().and_then(|()| self.queues.flush_at_once());
        flushed.inspect_err(|cause| {
            if !cause.is_temporary() {
                self.fail(cause.clone());
            }
        })
    }

    fn save(&self) -> DiskResult<()> {
        let mut checkpoint = lock(&self.checkpoint);
        let (dispatched, logics_timestamp) = *lock(&self.dispatched);
        let index = self.prepare_index()?;
        let (end, physic_timestamp, ()) = self.log.with_appends_locked(|_| ());
        self.end.flush()?;
        self.queues.flush(0, &|| self.flush_for_waiters())?;
        let before = checkpoint.own.map(|own| own.index).unwrap_or_default();
        let (index, full_until) = self.save_index(index, before)?;
        let marks = Marks { dispatched, flushed: end, index };
        let next = Checkpoint {
            physic_timestamp: physic_timestamp.0.max(0) as u64,
            logics_timestamp: logics_timestamp.0.max(0) as u64,
            index_timestamp: full_until.unwrap_or(checkpoint.index_timestamp),
            // In controller mode, Java continues to dispatch at this offset.
            confirm_offset: if self.is_controlled() {
                dispatched
            } else {
                checkpoint.confirm_offset
            },
            own: Some(marks),
            ..*checkpoint
        };
        self.checkpoint_file.write(&*self.disk, &next)?;
        *checkpoint = next;
        if let Err(cause) = self.queues.save_bounds() {
            tracing::warn!(%cause, "the bounds of the queues are not saved");
        }
        if self.disk_failed.swap(false, Ordering::SeqCst) {
            self.disk.remove(&self.end.failed_path)?;
            self.disk.sync_dir(&self.options.root)?;
        }
        Ok(())
    }

    /// Stops all writes after a disk error; everyone who waits for a flush gets the error.
    pub(crate) fn fail(&self, cause: DiskError) {
        self.end.fail(cause);
    }
}
