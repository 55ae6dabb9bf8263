//! Lets background work sleep until it has something to do.
//!
//! Such work is a [`WorkerStep`], not a loop. So a thread can run it, and a simulation can, too.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use skua_protocol::sync::lock;

/// Does the next piece of some background work, and may wait for the disk. Returns the longest
/// pause until the next call, or `None` if the work has ended. The context's waker ends the pause.
pub type WorkerStep = Box<dyn FnMut(&mut Context<'_>) -> Option<Duration> + Send>;

/// Calls a [`WorkerStep`] on this thread until it has ended.
pub fn run_steps(mut step: impl FnMut(&mut Context<'_>) -> Option<Duration>) {
    let parker = Arc::<Parker>::default();
    let waker = Waker::from(parker.clone());
    while let Some(pause) = step(&mut Context::from_waker(&waker)) {
        if !pause.is_zero() {
            parker.park(pause);
        }
    }
}

/// Like `thread::park`, but other code on the thread cannot use up a wake-up.
#[derive(Default)]
struct Parker {
    is_woken: Mutex<bool>,
    changed: Condvar,
}

impl Parker {
    fn park(&self, limit: Duration) {
        let waited = self.changed.wait_timeout_while(lock(&self.is_woken), limit, |woken| !*woken);
        *waited.unwrap_or_else(PoisonError::into_inner).0 = false;
    }
}

impl Wake for Parker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        *lock(&self.is_woken) = true;
        self.changed.notify_one();
    }
}

/// One step may sleep on this; any thread may wake it.
#[derive(Debug, Default)]
pub(crate) struct WakeSignal {
    asleep: AtomicBool,
    is_woken: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl WakeSignal {
    /// Makes the step run once more, also if it is just about to sleep.
    pub(crate) fn wake(&self) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.wake_if_asleep();
    }

    /// For frequent news: it costs only one atomic load while the step is awake.
    ///
    /// The step must check for this news in the `ready` of [`sleep`](Self::sleep). The caller must
    /// store it before this call, with `SeqCst`.
    pub(crate) fn wake_if_asleep(&self) {
        if self.asleep.load(Ordering::SeqCst)
            && self.asleep.swap(false, Ordering::SeqCst)
            && let Some(waker) = &*lock(&self.waker)
        {
            waker.wake_by_ref();
        }
    }

    /// Returns the step's pause: `limit`, or zero if it was woken or `ready` returns true.
    pub(crate) fn sleep(
        &self,
        context: &Context<'_>,
        limit: Duration,
        ready: impl FnOnce() -> bool,
    ) -> Duration {
        lock(&self.waker)
            .get_or_insert_with(|| context.waker().clone())
            .clone_from(context.waker());
        self.asleep.store(true, Ordering::SeqCst);
        if self.is_woken.swap(false, Ordering::SeqCst) || limit.is_zero() || ready() {
            self.asleep.store(false, Ordering::SeqCst);
            return Duration::ZERO;
        }
        limit
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    #[test]
    fn no_wake_up_is_lost_between_the_check_and_the_sleep() {
        let (signal, count) = (WakeSignal::default(), AtomicU64::new(0));
        let step = |context: &mut Context<'_>| {
            let seen = count.load(Ordering::SeqCst);
            let has_grown = || count.load(Ordering::SeqCst) > seen;
            (seen < 20_000).then(|| signal.sleep(context, Duration::from_secs(3600), has_grown))
        };
        std::thread::scope(|scope| {
            scope.spawn(|| run_steps(step));
            for _ in 0..20_000 {
                count.fetch_add(1, Ordering::SeqCst);
                signal.wake_if_asleep();
            }
        });
    }
}
