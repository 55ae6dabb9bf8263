//! Slows down a user who writes faster than the replicas copy.
//!
//! A send is answered when the replicas have the log up to its record. So the records of all users wait behind
//! those of the fastest one, and would time out. That user's requests wait before they are served instead.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::Epoch;
use tokio::sync::OwnedMutexGuard;

use crate::broker::Broker;
use crate::pending_records::PendingRecords;

/// Records count for their users only beyond so many unconfirmed bytes, so that usual requests take no lock.
/// Each user may then have as many again.
const UNCONFIRMED_BYTES_MAX: u64 = 8 << 20;
const POLL_INTERVAL_MS: i64 = 5;
/// If nothing is confirmed for this time, a replica is away. Then no wait would help, and requests must get the
/// answers that say so.
const STALL_MS: i64 = 1000;
/// A record counts for one or two such periods. A replica that catches up needs much longer for it, and clients
/// wait for only 3 s.
const EXPIRY_PERIOD_MS: i64 = 1200;

#[derive(Default)]
pub(crate) struct Backpressure {
    /// False while `state` has neither records nor waiting requests.
    is_active: AtomicBool,
    state: Mutex<BackpressureState>,
}

#[derive(Default)]
struct BackpressureState {
    /// For the waits, so that usual requests need no clone of it.
    broker: Weak<Broker>,
    /// The epoch of `unconfirmed`. A former master may have lost these records.
    epoch: Option<Epoch>,
    unconfirmed: PendingRecords<QuotaOwner>,
    /// The confirmed offset, and since when it has not moved, on the monotonic clock.
    progress: Option<(PhysicalOffset, Millis)>,
    /// When the present period began, and the end of the log then.
    period: Option<(Millis, PhysicalOffset)>,
    lines: HashMap<QuotaOwner, Line>,
}

/// The waiting requests of a user take this lock in their order.
type Line = Arc<tokio::sync::Mutex<()>>;

impl BackpressureState {
    fn update(&mut self, broker: &Broker) {
        let (epoch, confirmed) = (broker.replication.epoch(), broker.store.confirmed());
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.unconfirmed = PendingRecords::default();
        }
        self.unconfirmed.remove_until(confirmed);
        let now = broker.clock.monotonic(broker.clock.now());
        if let Some((_, end)) = self.period.take_if(|it| now.since(it.0) >= EXPIRY_PERIOD_MS) {
            self.unconfirmed.remove_until(end);
        }
        self.period.get_or_insert_with(|| (now, broker.store.appended()));
        self.progress.take_if(|(offset, _)| *offset != confirmed);
        if now.since(self.progress.get_or_insert((confirmed, now)).1) > STALL_MS {
            self.unconfirmed = PendingRecords::default();
        }
    }

    fn is_over_limit(&self, owner: &QuotaOwner) -> bool {
        self.unconfirmed.weight_of(owner) as u64 >= UNCONFIRMED_BYTES_MAX
    }
}

impl Backpressure {
    /// Counts the records of a request. They are between `start` and `end` in the log.
    #[inline]
    pub(crate) fn count(
        &self,
        broker: &Arc<Broker>,
        (start, end): (PhysicalOffset, PhysicalOffset),
        owner: impl FnOnce() -> QuotaOwner,
    ) {
        if end > start && end.0.saturating_sub(broker.store.confirmed().0) > UNCONFIRMED_BYTES_MAX {
            let mut state = lock(&self.state);
            state.broker = Arc::downgrade(broker);
            state.update(broker);
            state.unconfirmed.add(end, owner(), (end.0 - start.0) as usize);
            self.is_active.store(true, Relaxed);
        }
    }

    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// Returns the wait of the next change that `owner` asks for, if it must wait.
    pub(crate) fn wait(&self, owner: QuotaOwner) -> Option<BoxFuture<()>> {
        let (broker, line) = self.line_of(&owner)?;
        Some(Box::pin(async move {
            let _first = line.lock().await;
            while broker.backpressure.is_over_limit(&broker, &owner) {
                broker.clock.sleep(POLL_INTERVAL_MS).await;
            }
        }))
    }

    /// Like [`wait`](Self::wait), for a job on its own thread. A short request can copy a long message there, long
    /// after it has arrived. Keep the result until the job is counted.
    pub(crate) fn block(&self, owner: &QuotaOwner) -> Option<OwnedMutexGuard<()>> {
        let (broker, line) = self.line_of(owner)?;
        let first = line.blocking_lock_owned();
        while self.is_over_limit(&broker, owner) {
            #[allow(clippy::disallowed_methods, reason = "no simulation writes that much at once")]
            std::thread::sleep(Duration::from_millis(POLL_INTERVAL_MS as u64));
            broker.clock.catch_up();
        }
        Some(first)
    }

    /// `None` if `owner` need not wait.
    fn line_of(&self, owner: &QuotaOwner) -> Option<(Arc<Broker>, Line)> {
        let mut state = lock(&self.state);
        let broker = state.broker.upgrade()?;
        state.update(&broker);
        state.lines.retain(|_, line| Arc::strong_count(line) > 1);
        if state.unconfirmed.weight() == 0 && state.lines.is_empty() {
            self.is_active.store(false, Relaxed);
        }
        let must_wait = state.is_over_limit(owner) || state.lines.contains_key(owner);
        must_wait.then(|| (broker, state.lines.entry(owner.clone()).or_default().clone()))
    }

    fn is_over_limit(&self, broker: &Broker, owner: &QuotaOwner) -> bool {
        let mut state = lock(&self.state);
        state.update(broker);
        state.is_over_limit(owner)
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::Command;
    use skua_protocol::body::TopicConfig;
    use skua_protocol::service::{Peer, Service};

    use crate::test_broker::poll;
    use crate::test_group::TestGroup;
    use crate::test_peer::TestPeer;

    #[test]
    fn only_the_user_who_is_far_ahead_of_the_replicas_waits() {
        const STEP_MS: i64 = 400;
        for (replicas, steps) in [("copy", 1..=1), ("are away", 3..=3), ("catch up", 3..=6)] {
            let mut group = TestGroup::new(3, "");
            assert!(group.elect(0, &[0, 1, 2]));
            for _ in 0..3 {
                group.propose(0, false);
                (1..3).for_each(|follower| group.talk(0, follower, 100));
                group.dispatch(0);
                group.hear(0);
                group.due(0);
            }
            group.at(0).create_topic(TopicConfig::new("T", 1, 6));
            let [eve, ann] = [(8, "eve"), (9, "ann")].map(|(id, user)| {
                let peer = TestPeer::new(id);
                peer.signed_by(user);
                peer
            });
            let broker = group.at(0).broker.clone();
            let send = Command::request(&group.at(0).message("T", 0, ""));
            let (send, mut ends) = (send.with_body(vec![0; 60_000]).one_way(), Vec::new());
            let mut waiting = loop {
                if let Some(waiting) = broker.backpressure(&*eve, &send) {
                    break waiting;
                }
                let answer = group.at(0).start(&eve, send.clone()).ok();
                assert!(ends.len() < 400 && answer.iter().all(|it| it.code == 0), "{answer:?}");
                ends.push(broker.store.appended());
            };
            assert!(ends.len() > 240 && broker.backpressure(&*ann, &send).is_none());
            let mut step = 0;
            while poll(&mut waiting).is_pending() && step < 10 {
                match replicas {
                    "copy" => group.at(0).store.confirm(broker.store.appended()),
                    "catch up" => group.at(0).store.confirm(ends[step]),
                    _ => {}
                }
                group.pass(STEP_MS);
                group.due(0);
                step += 1;
            }
            assert!(steps.contains(&step), "{step} steps while the replicas {replicas}");
            drop(waiting);
            assert!(broker.backpressure(&*eve, &send).is_none());
        }
    }
}
