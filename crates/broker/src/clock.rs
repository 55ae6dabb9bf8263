//! The broker's time and its deadlines. The caller gives the time; nothing here reads a real clock.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use futures_util::future::{Either, select};
use skua_protocol::Millis;
use skua_protocol::sync::{WakerKey, Wakers, lock};

use crate::runtime::{BrokerRuntime, ScheduledTaskKind};

/// The earlier deadline; `None` if neither exists.
pub(crate) fn earlier(a: Option<Millis>, b: Option<Millis>) -> Option<Millis> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}

/// Whether work is due at `now` that was planned for `at`, at most `interval_ms` in advance. A
/// deadline beyond that is from before the clock was set back, and counts as due. So use this only
/// for work that may be done early.
pub(crate) fn is_due(at: Millis, interval_ms: i64, now: Millis) -> bool {
    at <= now || (at.0 != i64::MAX && at > now.plus(interval_ms))
}

/// Sets a time that most requests leave as it is. A write would take the memory away from the
/// caches of all other processors.
fn store_if_changed(time: &AtomicI64, now: Millis) {
    if time.load(Ordering::Relaxed) != now.0 {
        time.store(now.0, Ordering::Relaxed);
    }
}

pub(crate) struct BrokerClock {
    pub started: Millis,
    latest: AtomicI64,
    /// When each kind of timed work runs next, as far as the caller knows.
    pub next_runs: [WakeupTime; ScheduledTaskKind::ALL.len()],
    /// When consumer offsets are written next.
    pub save_offsets: WakeupTime,
    /// When table changes are written to the log, or read from it.
    pub log_tables: WakeupTime,
    /// When the files of topics and groups are written next.
    pub export_tables: WakeupTime,
    pub deadlines: Arc<Deadlines>,
    /// Held while that kind of timed work runs.
    running: [Mutex<()>; ScheduledTaskKind::ALL.len()],
    runtime: Arc<dyn BrokerRuntime>,
}

impl BrokerClock {
    pub(crate) fn new(runtime: Arc<dyn BrokerRuntime>, now: Millis) -> Self {
        Self {
            started: now,
            latest: AtomicI64::new(now.0),
            next_runs: Default::default(),
            save_offsets: WakeupTime::default(),
            log_tables: WakeupTime::default(),
            export_tables: WakeupTime::default(),
            deadlines: Arc::default(),
            running: Default::default(),
            runtime,
        }
    }

    /// The time of the latest request, arrival or timed work.
    pub(crate) fn now(&self) -> Millis {
        Millis(self.latest.load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, now: Millis) {
        store_if_changed(&self.latest, now);
    }

    /// Asks for the time, because an idle broker may not have got one for many seconds.
    pub(crate) fn catch_up(&self) -> Millis {
        let now = self.runtime.now().max(self.now());
        self.set(now);
        now
    }

    /// Runs `work` at `at` or earlier.
    pub(crate) fn wake_at(&self, work: ScheduledTaskKind, at: Millis) {
        if self.next_runs[work as usize].set(at) {
            self.runtime.wake(work, at);
        }
    }

    /// Runs all timed work at once, because the role has changed.
    pub(crate) fn wake_all(&self, now: Millis) {
        ScheduledTaskKind::ALL.into_iter().for_each(|work| self.runtime.wake(work, now));
    }

    /// Waits until `work` does not run, and keeps it from running.
    pub(crate) fn hold(&self, work: ScheduledTaskKind) -> MutexGuard<'_, ()> {
        lock(&self.running[work as usize])
    }

    /// See [`BrokerRuntime::monotonic`].
    pub(crate) fn monotonic(&self, now: Millis) -> Millis {
        self.runtime.monotonic(now)
    }

    /// Runs [`ScheduledTaskKind::Timeouts`] at a time of the monotonic clock, or earlier.
    pub(crate) fn wake_for_timeout(&self, at: Millis) {
        let now = self.now();
        self.wake_at(ScheduledTaskKind::Timeouts, now.plus(at.since(self.monotonic(now))));
    }

    /// A future that ends after `ms` milliseconds, even if the wall clock jumps.
    pub(crate) fn sleep(&self, ms: i64) -> Sleep {
        let now = self.now();
        let sleep = self.deadlines.sleep_until(self.monotonic(now).plus(ms));
        self.wake_at(ScheduledTaskKind::Timeouts, now.plus(ms));
        sleep
    }
}

/// The time at which some work is due.
pub(crate) struct WakeupTime(AtomicI64);

impl Default for WakeupTime {
    fn default() -> Self {
        Self(AtomicI64::new(Self::NO_DEADLINE))
    }
}

impl WakeupTime {
    const NO_DEADLINE: i64 = i64::MAX;

    pub(crate) fn at(&self) -> Option<Millis> {
        Some(Millis(self.0.load(Ordering::SeqCst))).filter(|at| at.0 != Self::NO_DEADLINE)
    }

    /// Keeps the earlier time. Returns true if that is `at`.
    pub(crate) fn set(&self, at: Millis) -> bool {
        self.0.fetch_min(at.0, Ordering::SeqCst) > at.0
    }

    pub(crate) fn clear(&self) {
        self.0.store(Self::NO_DEADLINE, Ordering::SeqCst);
    }

    /// Does `work` if it [`is_due`]. Returns when it is due next.
    pub(crate) fn run_due(
        &self,
        interval_ms: i64,
        now: Millis,
        work: impl FnOnce(),
    ) -> Option<Millis> {
        if is_due(self.at()?, interval_ms, now) {
            self.clear();
            work();
        }
        self.at()
    }
}

/// Time limits of waiting requests, on the monotonic clock.
#[derive(Default)]
pub(crate) struct Deadlines(Mutex<Wakers<Millis>>);

/// A future that is ready when the timed work has run at or after its deadline.
pub struct Sleep {
    deadlines: Arc<Deadlines>,
    wait: WakerKey<Millis>,
}

impl Deadlines {
    fn sleep_until(self: &Arc<Self>, at: Millis) -> Sleep {
        let mut wait = WakerKey::until(at);
        lock(&self.0).register(&mut wait, Waker::noop());
        Sleep { deadlines: self.clone(), wait }
    }

    /// Ends all sleeps that are due, and returns the next deadline.
    pub(crate) fn run_due(&self, now: Millis) -> Option<Millis> {
        let mut sleeps = lock(&self.0);
        let (due, next) = (sleeps.take_until(now), sleeps.first_mark());
        drop(sleeps);
        due.for_each(Waker::wake);
        next
    }
}

impl Sleep {
    /// The result of `work`; `None` if this deadline comes first.
    pub async fn limit<T>(self, work: impl Future<Output = T> + Unpin) -> Option<T> {
        match select(work, self).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let mut sleeps = lock(&this.deadlines.0);
        if sleeps.has_taken(&this.wait) {
            return Poll::Ready(());
        }
        sleeps.register(&mut this.wait, context.waker());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        lock(&self.deadlines.0).remove(&self.wait);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll_once(sleep: &mut Sleep) -> Poll<()> {
        Pin::new(sleep).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn sleeps_end_at_their_deadline_and_not_before() {
        let deadlines = Arc::new(Deadlines::default());
        let mut soon = deadlines.sleep_until(Millis(10));
        let mut later = deadlines.sleep_until(Millis(20));
        assert_eq!(deadlines.run_due(Millis(9)), Some(Millis(10)));
        assert_eq!(poll_once(&mut soon), Poll::Pending);
        assert_eq!(deadlines.run_due(Millis(10)), Some(Millis(20)));
        assert_eq!(poll_once(&mut soon), Poll::Ready(()));
        assert_eq!(poll_once(&mut later), Poll::Pending);
        drop(later);
        assert_eq!(deadlines.run_due(Millis(15)), None);
    }
}
