//! The flush thread, the checkpoint thread, and the end of all writes after a disk error.
//!
//! The flush thread syncs only the commit log, because it has a deadline. The checkpoint thread
//! syncs the queues, which takes seconds if there are many.

use std::sync::atomic::Ordering;
use std::task::Context;
use std::time::Duration;

use skua_protocol::Millis;
use skua_protocol::sync::lock;

use super::{Store, until};
use crate::checkpoint::{Checkpoint, DurableOffsets};
use crate::disk::{DiskError, DiskResult};
use crate::error::FatalStoreError;
use crate::flush::CheckpointWork;

impl Store {
    /// Flushes the commit log if that is due at `now`. Returns when to call this again if nobody
    /// waits for [`flushed`](Self::flushed) earlier.
    pub fn flush_due(&self, now: Millis) -> Millis {
        let unflushed = self.end.mark.get()..self.log.appended();
        let (is_due, next) = {
            let mut clock = lock(&self.flush_clock);
            (clock.due(now, unflushed, self.end.mark.is_waited_for()), clock.next())
        };
        if let Some(FatalStoreError(cause)) = self.failure() {
            // Another thread may have found the error. Waiters and the next start must know it too.
            self.fail(DiskError::clone(&cause));
            self.end.sync_after_failure();
        } else if is_due && let Err(cause) = self.end.flush() {
            skua_coverage::warn!(%cause, "the commit log is not flushed");
        }
        next
    }

    /// Flushes the queues and writes the checkpoint if that is due at `now`. Returns when to call
    /// this again.
    pub fn checkpoint_due(&self, now: Millis) -> Millis {
        let (dispatched, dirty) = (self.dispatched().0, self.queues.dirty());
        let (work, next) = {
            let mut clock = lock(&self.checkpoint_clock);
            (clock.due(now, dispatched, dirty), clock.next())
        };
        let result = match work.filter(|_| self.failure().is_none()) {
            Some(CheckpointWork::Checkpoint) => self.flush(),
            Some(CheckpointWork::Queues { least_pages }) => {
                let _flushing = lock(&self.flushing_queues);
                self.queues.flush(least_pages)
            }
            None => Ok(()),
        };
        match result {
            // A full disk is no reason to stop: the checkpoint is written when there is space
            // again.
            Err(cause) if cause.is_temporary() => skua_coverage::warn!(%cause, "no checkpoint"),
            Err(cause) => self.fail(cause),
            Ok(()) => {}
        }
        next
    }

    pub(super) fn checkpoint_step(
        &self,
        context: &Context<'_>,
        clock: &dyn Fn() -> Millis,
    ) -> Duration {
        let next = self.checkpoint_due(clock());
        self.close_wanted.sleep(context, until(next, clock()), || self.is_closing())
    }

    pub(super) fn flush_step(&self, context: &Context<'_>, clock: &dyn Fn() -> Millis) -> Duration {
        let next = self.flush_due(clock());
        let is_due = || self.end.mark.is_waited_for() || self.is_flush_due_by_append();
        let waits = || self.failure().is_none() && is_due();
        self.end.mark.wanted.sleep(context, until(next, clock()), || self.is_closing() || waits())
    }

    fn is_flush_due_by_append(&self) -> bool {
        let rules = &self.options.flush;
        rules.log_on_append && rules.log_is_due(self.log.appended(), self.end.mark.get())
    }

    /// Wakes whoever has work after an append.
    pub(crate) fn wake_for_append(&self) {
        self.end.notify_log_progress();
        // In the other modes a record becomes visible later, and that event wakes dispatch.
        if self.end.shows_unflushed && !self.watermark.is_raft() {
            self.end.dispatch_wanted.wake_if_asleep();
        }
        self.wake_flush_for_append();
    }

    pub(super) fn wake_flush_for_append(&self) {
        if self.options.flush.log_on_append {
            self.end.mark.wanted.wake_if_asleep();
        }
    }

    /// Flushes log, index and queues, then writes the checkpoint. A disk error stops all writes.
    pub fn flush(&self) -> DiskResult<()> {
        self.save().inspect_err(|cause| self.fail_unless_temporary(cause))
    }

    /// Returns the offset at which a recovery would begin. All earlier queue entries are durable.
    pub(super) fn checkpointed(&self) -> u64 {
        lock(&self.checkpoint).own.map_or(0, |marks| marks.dispatched)
    }

    fn save(&self) -> DiskResult<()> {
        let _flushing = lock(&self.flushing_queues);
        let (dispatched, logics_timestamp) = *lock(&self.dispatched);
        let index = self.prepare_index()?;
        self.end.flush()?;
        if self.has_checksums() {
            // Recovery reads nothing before the checkpoint, so only checksums show a hole there.
            // The scrub reports errors, and they must not keep a full disk from its checkpoint.
            let _ = self.sum_new_bytes();
        }
        self.queues.flush_all()?;
        // The bounds come first, because only they show a lost queue whose records precede the checkpoint.
        if let Err(cause) = self.queues.prepare_checkpoint() {
            skua_coverage::warn!(%cause, "the bounds of the queues are not saved");
        }
        // The queues may have taken long. Meanwhile the log may have grown, or lost its end.
        let mut checkpoint = lock(&self.checkpoint);
        let (end, physic_timestamp, ()) = self.log.with_appends_locked(|_| ());
        self.end.flush()?;
        let before = checkpoint.own.map(|own| own.index).unwrap_or_default();
        let (index, full_until) = self.save_index(index, before)?;
        let marks = DurableOffsets { dispatched, flushed: end, index };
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
        drop(checkpoint);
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

    /// Like [`fail`](Self::fail), but a temporary error such as a full disk stops nothing.
    pub(super) fn fail_unless_temporary(&self, cause: &DiskError) {
        if !cause.is_temporary() {
            self.fail(cause.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicI64;
    use std::time::Instant;

    use skua_protocol::QueueId;
    use skua_protocol::record::NewRecord;

    use super::*;
    use crate::disk::SimDisk;
    use crate::{StoreOptions, WorkerKind};

    #[test]
    fn the_log_is_flushed_while_the_flush_of_the_queues_takes_for_ever() {
        let mut options = StoreOptions::new("/store");
        options.commit_log_file_size = crate::FileSize::Exactly(1 << 16);
        options.consume_queue_file_size = crate::FileSize::Exactly(2000);
        options.flush.log_least_pages = 0;
        let store = Store::open(options, Arc::new(SimDisk::new(1)), Millis(0)).expect("it opens");
        // All work is due whenever a thread looks at this clock.
        let time = AtomicI64::new(0);
        let clock = || Millis(time.fetch_add(100_000, Ordering::SeqCst));
        let host = ([127, 0, 0, 1], 1).into();
        let message = NewRecord::own("T", QueueId(0), host, Millis(0));
        let is_flushed = |_| {
            let end = store.append(&message, Millis(0)).expect("nothing fails").end;
            store.dispatch();
            let began = Instant::now();
            while store.flushed_offset() < end && began.elapsed() < Duration::from_secs(30) {
                std::thread::yield_now();
            }
            store.flushed_offset() >= end
        };
        let all_are_flushed = std::thread::scope(|scope| {
            let flushing_queues = lock(&store.flushing_queues);
            scope.spawn(|| store.run(WorkerKind::Flush, clock));
            scope.spawn(|| store.run(WorkerKind::Checkpoint, clock));
            let all_are_flushed = (0..10).all(is_flushed);
            drop(flushing_queues);
            store.close().expect("nothing fails");
            all_are_flushed
        });
        assert!(all_are_flushed);
    }
}
