//! Makes the timer's files durable, in this order: commit log, timer log, wheel, checkpoint.
//!
//! A flush takes the state between two steps, and then saves it while deliveries go on. So it has a
//! thread of its own.

use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::body::TimerMetrics;
use skua_protocol::sync::{lock, try_lock};

use super::layout::{TimerCheckpoint, write_relocated};
use super::log::PendingSync;
use super::wheel::WheelSnapshot;
use super::{Timer, TimerMessageStore, TimerWorkerState, metrics};
use crate::disk::{DiskFile, DiskResult};

/// With this many changed slots in memory, the timer flushes early.
const CHANGED_SLOTS_MAX: usize = if cfg!(test) { 6 } else { 64 * 1024 };
/// With this many units since the last flush, the timer flushes early. This limits how much a start
/// after a crash reads.
const UNFLUSHED_UNITS_MAX: u64 = if cfg!(test) { 9 } else { 256 * 1024 };

/// The files that only a flush uses.
#[derive(Debug)]
pub(super) struct TimerFlusher {
    pub checkpoint_file: Arc<dyn DiskFile>,
    pub log: PendingSync,
    /// `TimerWorkerState::relocated_until` as it is in the file.
    pub relocated_until: u64,
    /// Counts that must be written. They stay here after an error.
    pub metrics: Option<TimerMetrics>,
}

/// The state that one flush saves.
struct FlushSnapshot {
    changed: Option<WheelSnapshot>,
    checkpoint: TimerCheckpoint,
    /// The number of slots that are not delivered. `None` if the checkpoint keeps its old position
    /// in the timer log.
    slots: Option<u32>,
    relocated_until: u64,
}

impl Timer {
    /// Plans a flush at `at` or earlier.
    pub(super) fn flush_by(&self, work: &mut TimerWorkerState, at: Millis) {
        if work.flush_at.is_none_or(|planned| at < planned) {
            work.flush_at = Some(at);
            self.flush_wanted.wake_if_asleep();
        }
    }

    /// Plans the flush of a change.
    pub(super) fn plan_flush(&self, work: &mut TimerWorkerState, now: Millis) {
        let is_much = work.unflushed_units >= UNFLUSHED_UNITS_MAX
            || lock(&self.shared).wheel.changed() >= CHANGED_SLOTS_MAX;
        self.flush_by(work, if is_much { now } else { now.plus(self.options.flush_interval_ms) });
    }

    /// Returns when the next flush is due; `None` if everything is saved.
    pub(crate) fn flush_at(&self) -> Option<Millis> {
        lock(&self.work).flush_at
    }

    /// Returns true if a flush is due, and none runs.
    pub(crate) fn is_flush_waiting(&self, now: Millis) -> bool {
        self.flush_at().is_some_and(|at| at <= now) && try_lock(&self.flusher).is_some()
    }

    /// Flushes if that is due at `now`.
    pub(crate) fn flush_due(
        &self,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<()> {
        let again_at = now.plus(self.options.flush_interval_ms.max(1000));
        let mut work = lock(&self.work);
        // Later times are from before the clock was set back.
        work.flush_at = work.flush_at.map(|at| at.min(again_at));
        if work.flush_at.is_none_or(|at| at > now) {
            return Ok(());
        }
        let mut flusher = lock(&self.flusher);
        let flush = self.begin_flush(&mut work, &mut flusher, messages, now);
        drop(work);
        let saved = flush.and_then(|flush| self.save(flush, &mut flusher, messages, now));
        drop(flusher);
        if saved.is_err() {
            lock(&self.work).flush_at = Some(again_at);
        }
        saved
    }

    /// Flushes at once. No step runs meanwhile.
    pub(super) fn flush(
        &self,
        work: &mut TimerWorkerState,
        flusher: &mut TimerFlusher,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<()> {
        let flush = self.begin_flush(work, flusher, messages, now);
        let saved = flush.and_then(|flush| self.save(flush, flusher, messages, now));
        saved.inspect_err(|_| self.plan_flush(work, now))
    }

    fn begin_flush(
        &self,
        work: &mut TimerWorkerState,
        flusher: &mut TimerFlusher,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<FlushSnapshot> {
        work.log.hand_over(&mut flusher.log, messages.min_physical_offset())?;
        let mut shared = lock(&self.shared);
        self.skip_empty_slots(work, &mut shared, messages, now)?;
        let (mut checkpoint, mut slots) = (shared.checkpoint(self.options.precision_ms), None);
        // Messages with units after the checkpoint must still be read from the queue, so the old
        // position stays.
        if work.recovered.is_empty() {
            checkpoint.log_flushed = work.log.end() as i64;
            slots = Some(shared.wheel.unread_slots());
        }
        (work.unflushed_units, work.flush_at) = (0, None);
        flusher.metrics = shared.metrics.take_unsaved().or(flusher.metrics.take());
        let relocated_until = work.relocated_until;
        Ok(FlushSnapshot { changed: shared.wheel.snapshot(), checkpoint, slots, relocated_until })
    }

    fn save(
        &self,
        FlushSnapshot { changed, mut checkpoint, slots, relocated_until }: FlushSnapshot,
        flusher: &mut TimerFlusher,
        messages: &dyn TimerMessageStore,
        now: Millis,
    ) -> DiskResult<()> {
        messages.make_durable()?;
        flusher.log.sync()?;
        if let Some(changed) = &changed {
            changed.save()?;
            lock(&self.shared).wheel.saved(changed);
        }
        let has_relocated = relocated_until != flusher.relocated_until;
        if has_relocated {
            write_relocated(&*flusher.checkpoint_file, relocated_until)?;
        }
        if has_relocated || changed.is_some() || checkpoint != lock(&self.shared).saved {
            checkpoint.version.bump(now);
            if let Some(slots) = slots {
                checkpoint.write_slots(&*flusher.checkpoint_file, slots)?;
            }
            checkpoint.write(&*flusher.checkpoint_file)?;
            lock(&self.shared).saved = checkpoint;
            flusher.relocated_until = relocated_until;
        }
        if let Some(table) = &flusher.metrics {
            metrics::save(&self.config_files, table)?;
            flusher.metrics = None;
        }
        flusher.log.delete_expired()
    }
}
