//! Shares the time of the threads that serve connections between the clients of a port.
//!
//! A handler that answers at once holds its thread, and a few bytes can ask it for milliseconds of work. So a
//! connection lets others run after a [`TIME_SLICE`]. That is not enough against a client with thousands of
//! connections. So the connections of a client who uses much time wait in line, and only a few can run.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::ready;
use std::time::Duration;

use skua_protocol::quota::QuotaOwner;
use skua_protocol::sync::lock;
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

/// The time that the clients of one port have used.
pub struct WorkerTime {
    started: Instant,
    /// The time at which each client has paid its debt.
    paid_at: Mutex<HashMap<QuotaOwner, Instant>>,
    /// The latest of these times, in milliseconds since `started`.
    all_paid_at: AtomicU64,
    turns: FairSemaphore,
    /// How often a request has waited for a turn.
    pub waits: Arc<AtomicU64>,
}

impl Default for WorkerTime {
    /// Call this inside the runtime.
    fn default() -> Self {
        let workers =
            tokio::runtime::Handle::try_current().map_or(1, |it| it.metrics().num_workers());
        Self {
            started: Instant::now(),
            paid_at: Mutex::default(),
            all_paid_at: AtomicU64::new(0),
            turns: FairSemaphore::new(2 * workers, workers),
            waits: Arc::default(),
        }
    }
}

impl WorkerTime {
    /// Counts the time of `work` for `owner`. Each step of it waits for a turn while `owner` is in debt.
    /// Poll the result whenever it is woken, because a turn that nobody takes keeps others waiting.
    pub fn share<T>(
        &self,
        owner: impl Fn() -> QuotaOwner,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> impl Future<Output = T> {
        let mut turn: Option<WorkerTurn> = None;
        poll_fn(move |cx| {
            let start = Instant::now();
            if turn.is_none() && self.is_in_debt(&owner, start) {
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
        let (owner, mut all) = (owner(), lock(&self.paid_at));
        if all.len() >= CLEANUP_LEN {
            all.retain(|_, paid_at| *paid_at > start);
        }
        let paid_at = all.entry(owner).or_insert(start);
        *paid_at = (start.max(*paid_at) + time * DEBT_PER_TIME).min(start + time + DEBT_MAX);
        self.all_paid_at.fetch_max(self.millis(*paid_at), Relaxed);
    }

    /// Returns true if the connections of `owner` need a [`turn`](Self::turn) before their first request, too.
    pub(crate) fn is_in_debt(&self, owner: impl FnOnce() -> QuotaOwner, now: Instant) -> bool {
        let limit = now + FREE_DEBT;
        self.all_paid_at.load(Relaxed) > self.millis(limit)
            && lock(&self.paid_at).get(&owner()).is_some_and(|paid_at| *paid_at > limit)
    }

    pub(crate) fn turn(&self, owner: QuotaOwner) -> WorkerTurn {
        self.waits.fetch_add(1, Relaxed);
        let permit = self.turns.acquire(owner);
        Box::pin(async move {
            let _permit = permit.await;
            // The runtime looks for ready sockets before it goes on with this task.
            tokio::task::yield_now().await;
        })
    }

    fn millis(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.started).as_millis() as u64
    }
}
