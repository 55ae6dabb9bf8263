//! Shares the time of the threads that serve connections between the clients of a port.
//!
//! A handler that answers at once holds its thread, and a few bytes can ask it for milliseconds of work. So a
//! connection lets others run after a [`TIME_SLICE`]. That is not enough against a client with thousands of
//! connections. So the connections of a client who uses much time wait in line, and only a few can run.
//!
//! All work counts, also sends, refusals and TLS handshakes, because an attacker would choose any exception.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Poll, ready};
use std::time::Duration;

use skua_protocol::quota::QuotaOwner;
use skua_protocol::sync::lock;
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::FairSemaphore;

pub(crate) const TIME_SLICE: Duration = Duration::from_millis(1);
/// Shorter work is not counted, so that usual requests take no lock.
const COUNTED_TIME_MIN: Duration = Duration::from_micros(100);
/// A client waits in line while it uses more than half of a thread, after a burst.
const DEBT_PER_TIME: u32 = 2;
const FREE_DEBT: Duration = Duration::from_millis(200);
const DEBT_MAX: Duration = Duration::from_secs(2);
/// Paid debts are removed when there are this many. Few are open at once, because each took time.
const CLEANUP_LEN: usize = 64;

/// Ends when a connection may serve requests for another time slice.
pub(crate) type WorkerTurn = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The time for the work in one wake-up of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TimeSlice {
    /// `None` if the connection needs a turn first.
    pub end: Option<Instant>,
    /// True after the first piece of work, which may always run.
    pub is_used: bool,
    /// True if work is left, so the connection must ask for a turn.
    pub was_cut: bool,
}

impl TimeSlice {
    /// Returns false if the next piece of work must wait.
    pub(crate) fn has_time(&mut self) -> bool {
        self.was_cut |= self.end.is_none_or(|end| self.is_used && Instant::now() > end);
        !self.was_cut
    }
}

/// The time that the clients of one port have used.
pub struct WorkerTime {
    debts: Arc<Debts>,
    turns: FairSemaphore,
    /// How often a request has waited for a turn.
    pub waits: Arc<AtomicU64>,
}

struct Debts {
    started: Instant,
    by_owner: Mutex<HashMap<QuotaOwner, Debt>>,
    /// The time at which all are paid, in milliseconds since `started`.
    all_paid_at: AtomicU64,
}

#[derive(Clone, Copy)]
struct Debt {
    paid_at: Instant,
    /// The time that all connections of the owner have used since one of them had a turn.
    since_turn: Duration,
}

impl Default for WorkerTime {
    /// Call this inside the runtime.
    fn default() -> Self {
        let workers = Handle::try_current().map_or(1, |it| it.metrics().num_workers());
        let debts =
            Debts { started: Instant::now(), by_owner: Mutex::default(), all_paid_at: 0.into() };
        Self {
            debts: Arc::new(debts),
            turns: FairSemaphore::new(2 * workers, workers),
            waits: Arc::default(),
        }
    }
}

impl WorkerTime {
    /// Counts the time of `work` for `owner`. A step of it waits if `owner` needs a turn.
    /// Poll the result whenever it is woken, because a turn that nobody takes keeps others waiting.
    pub fn share<T>(
        &self,
        owner: impl Fn() -> QuotaOwner,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> impl Future<Output = T> {
        let mut turn: Option<WorkerTurn> = None;
        poll_fn(move |cx| {
            let start = Instant::now();
            if turn.is_none() && self.needs_turn(&owner, start) {
                turn = Some(self.turn(owner()));
            }
            if let Some(waiting) = &mut turn {
                ready!(waiting.as_mut().poll(cx));
                turn = None;
            }
            let polled = work.as_mut().poll(cx);
            self.count(&owner, start);
            polled
        })
    }

    /// Counts that a connection of `owner` has held its thread from `start` until now.
    pub(crate) fn count(&self, owner: impl FnOnce() -> QuotaOwner, start: Instant) {
        let time = start.elapsed();
        if time < COUNTED_TIME_MIN {
            return;
        }
        let (owner, mut all) = (owner(), lock(&self.debts.by_owner));
        if all.len() >= CLEANUP_LEN {
            all.retain(|_, debt| debt.paid_at > start);
        }
        let debt = all.entry(owner).or_insert(Debt { paid_at: start, since_turn: Duration::ZERO });
        debt.paid_at =
            (start.max(debt.paid_at) + time * DEBT_PER_TIME).min(start + time + DEBT_MAX);
        debt.since_turn += time;
        self.debts.all_paid_at.fetch_max(self.debts.millis(debt.paid_at), Relaxed);
    }

    /// Returns true if the connections of `owner` need a [`turn`](Self::turn) before their first request, too.
    /// They share the time slice of one turn, because each turn costs a system call.
    pub(crate) fn needs_turn(&self, owner: impl FnOnce() -> QuotaOwner, now: Instant) -> bool {
        self.debts.above_limit(owner, now).is_some_and(|debt| debt.since_turn >= TIME_SLICE)
    }

    /// Waits until the tasks that are ready have run. Tokio keeps them in three places.
    pub(crate) fn turn(&self, owner: QuotaOwner) -> WorkerTurn {
        self.waits.fetch_add(1, Relaxed);
        let (permit, debts) = (self.turns.acquire(owner.clone()), self.debts.clone());
        Box::pin(async move {
            let _permit = permit.await;
            // The runtime looks for ready sockets before it goes on with this task.
            yield_now().await;
            // An overloaded server never empties its global queue, so the owner still gets its half of a thread.
            while Handle::current().metrics().global_queue_depth() > 0
                && debts.above_limit(|| owner.clone(), Instant::now()).is_some()
            {
                yield_now().await;
            }
            go_to_end_of_local_queue().await;
            if let Some(debt) = lock(&debts.by_owner).get_mut(&owner) {
                debt.since_turn = Duration::ZERO;
            }
        })
    }
}

impl Debts {
    fn above_limit(&self, owner: impl FnOnce() -> QuotaOwner, now: Instant) -> Option<Debt> {
        let limit = now + FREE_DEBT;
        if self.all_paid_at.load(Relaxed) <= self.millis(limit) {
            return None;
        }
        lock(&self.by_owner).get(&owner()).copied().filter(|debt| debt.paid_at > limit)
    }

    fn millis(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.started).as_millis() as u64
    }
}

/// [`yield_now`] does not do that. Its task comes first after the next look at the sockets.
fn go_to_end_of_local_queue() -> impl Future<Output = ()> {
    let mut has_waited = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::join_all;

    use super::*;

    /// The smaller number fits into the queue of the thread, and the larger one overflows into the global queue.
    #[test]
    fn ready_tasks_do_not_wait_for_the_costly_work_of_an_owner_in_debt() {
        for ready_tasks in [200, 4000] {
            let mut runtime = tokio::runtime::Builder::new_multi_thread();
            let runtime = runtime.worker_threads(1).event_interval(4).build().expect("a thread");
            let test = runtime.spawn(async move {
                let (time, done) = (Arc::new(WorkerTime::default()), Arc::new(AtomicU64::new(0)));
                let owner = || QuotaOwner::at([127, 0, 0, 2].into());
                time.count(owner, Instant::now() - DEBT_MAX);
                for _ in 0..100 {
                    let (time, done) = (time.clone(), done.clone());
                    let work = async move {
                        std::thread::sleep(2 * TIME_SLICE);
                        done.fetch_add(1, Relaxed);
                    };
                    tokio::spawn(async move { time.share(owner, pin!(work)).await });
                }
                let ready = (0..ready_tasks).map(|_| done.clone());
                join_all(ready.map(|done| tokio::spawn(async move { done.load(Relaxed) }))).await
            });
            let seen = runtime.block_on(test).expect("no panic").into_iter().flatten().max();
            assert!(seen < Some(10), "{seen:?} steps before the last of {ready_tasks} tasks");
        }
    }
}
