//! Dispatch: adds new records of the log to their queues, on the dispatch thread or on the thread
//! of a connection.

use std::sync::MutexGuard;
use std::sync::atomic::Ordering;
use std::task::Context;
use std::time::Duration;

use skua_protocol::Millis;
use skua_protocol::sync::{lock, try_lock};

use super::{DISK_FULL_RETRY_DELAY, IDLE_SLEEP_MAX, Store};
use crate::disk::{BlockingMode, DiskError, DiskResult};
use crate::dispatch::{DispatchStopReason, Dispatcher, MessageArrival};
use crate::record_check::ValidationLevel;
use crate::timer::TIMER_TOPIC;

/// Rounds of dispatch on a connection's thread before the dispatch thread takes over.
const INLINE_DISPATCH_ROUNDS: usize = 4;

impl Store {
    /// Dispatches some of the new records; returns how many. Returns 0 if there are none or the
    /// disk fails. A disk error stops all writes of the store, unless the disk is only full.
    pub fn dispatch(&self) -> usize {
        self.dispatch_round(lock(&self.dispatcher), BlockingMode::ForDisk).unwrap_or(0)
    }

    /// Call this before the threads of the [`WorkerKind`](crate::WorkerKind)s start. Otherwise
    /// [`dispatch_inline`](Self::dispatch_inline) does all the work itself, and may wait for the disk.
    pub fn expect_workers(&self) {
        self.has_dispatch_thread.store(true, Ordering::Relaxed);
    }

    /// Dispatches new records on the caller's thread, because waking the dispatch thread for a few
    /// records costs more. The dispatch thread does the rest if it is already at work, if there
    /// are many records, or if a queue must be loaded or one of its files opened.
    pub fn dispatch_inline(&self) {
        let has_thread = self.has_dispatch_thread.load(Ordering::Relaxed);
        let wait = if has_thread { BlockingMode::Never } else { BlockingMode::ForDisk };
        self.end.try_write();
        self.end.notify_log_progress();
        self.wake_flush_for_append();
        for _ in 0..INLINE_DISPATCH_ROUNDS {
            if self.dispatched().0 >= self.end.visible() {
                return;
            }
            // The thread that holds the lock checks for new records again before it sleeps.
            let Some(dispatcher) = try_lock(&self.dispatcher) else { return };
            if self.dispatch_round(dispatcher, wait).is_err() {
                break;
            }
        }
        if self.dispatched().0 < self.end.visible() {
            self.end.dispatch_wanted.wake_if_asleep();
        }
    }

    fn dispatch_round(
        &self,
        mut dispatcher: MutexGuard<'_, Dispatcher>,
        wait: BlockingMode,
    ) -> DiskResult<usize> {
        let end = self.end.visible();
        if dispatcher.position >= end {
            return Ok(0);
        }
        let tell = |arrivals: &[MessageArrival<'_>]| {
            if arrivals.first().is_some_and(|first| first.topic == TIMER_TOPIC)
                && let Some(timer) = &self.timer
            {
                timer.wanted.wake_if_asleep();
            }
            if let Some(tell) = self.on_arrival.get() {
                tell(arrivals);
            }
        };
        let round =
            dispatcher.round(&self.log, &self.queues, end, ValidationLevel::Trusted, wait, &tell);
        let cause = match round {
            Ok((count, DispatchStopReason::Done)) => {
                let (to, time) = (dispatcher.position, dispatcher.timestamp);
                let (from, _) = std::mem::replace(&mut *lock(&self.dispatched), (to, time));
                assert!(from <= to, "the dispatched offset goes back from {from} to {to}");
                self.queues.forget_deleted(dispatcher.position);
                if let (Some(index), Some(keys)) = (&self.index, &dispatcher.keys) {
                    index.hand_over(keys);
                }
                self.index_wanted.wake_if_asleep();
                return Ok(count);
            }
            Ok((_, DispatchStopReason::NeedsDisk)) => {
                let cause = std::io::ErrorKind::WouldBlock;
                return Err(DiskError::new("follow", self.log.dir(), cause));
            }
            Ok((_, DispatchStopReason::NoRecord(reason))) => {
                let reason = reason.map_or_else(|| "nothing".to_owned(), |why| why.to_string());
                let cause = format!("{reason} at {}, before the log's end", dispatcher.position);
                DiskError::new("follow", self.log.dir(), std::io::Error::other(cause))
            }
            Err(cause) => cause.into_disk("follow", self.log.dir()),
        };
        self.fail_unless_temporary(&cause);
        Err(cause)
    }

    /// Returns the store time of the last dispatched record.
    pub fn dispatched_time(&self) -> Millis {
        lock(&self.dispatched).1
    }

    /// Dispatches every record that readers may see. Flushes first if readers see only durable
    /// records.
    pub(super) fn dispatch_all(&self) -> DiskResult<()> {
        if !self.end.shows_unflushed {
            self.end.flush()?;
        }
        let end = self.end.visible();
        while self.dispatched().0 < end {
            self.dispatch_round(lock(&self.dispatcher), BlockingMode::ForDisk)?;
        }
        Ok(())
    }

    pub(super) fn dispatch_step(&self, context: &Context<'_>) -> Duration {
        let (wanted, is_closing) = (&self.end.dispatch_wanted, || self.is_closing());
        let ready = || self.is_closing() || self.dispatched().0 < self.end.visible();
        match self.dispatch_round(lock(&self.dispatcher), BlockingMode::ForDisk) {
            Ok(0) => wanted.sleep(context, IDLE_SLEEP_MAX, ready),
            Ok(_) => Duration::ZERO,
            Err(cause) if cause.is_temporary() => {
                skua_coverage::warn!(%cause, "consume queues are written later");
                wanted.sleep(context, DISK_FULL_RETRY_DELAY, is_closing)
            }
            Err(_) => wanted.sleep(context, IDLE_SLEEP_MAX, is_closing),
        }
    }
}
