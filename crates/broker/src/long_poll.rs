//! Pulls that wait for a message (Java: `PullRequestHoldService`).
//!
//! A pull that finds nothing is parked under its queue, with the offset that it waits for. It
//! leaves for exactly one reason ([`WakeReason`]). The caller must look at the queue again after
//! parking, and [`take`](LongPolls::take) the pull back if there is a message, because a message
//! that was stored before the parking was also announced before.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use skua_protocol::quota::{QuotaOwner, QuotaUsage, evict, room};
use skua_protocol::service::{ConnectionId, Peer};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, QueueId, TopicQueue};
use tokio::sync::oneshot::Sender;

use crate::filter::MessageFilter;
use skua_protocol::shrink::Shrink;

const SHARD_COUNT: usize = 32;
/// The shortest time between two rounds that end waiting pulls. With 50,000 pulls, one ends in each
/// millisecond, and waking threads for each costs more than its answer. Java ends them every 5 s.
const TIMEOUT_INTERVAL_MS: i64 = 10;

/// Maximum number of parked pulls. Beyond this, the oldest pulls of the client with the most are refused as
/// busy.
pub(crate) const SUSPENDED_PULLS_MAX: usize = 200_000;

/// Why a parked pull leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeReason {
    /// A message that the pull wants may have arrived.
    Arrival,
    /// The time limit has passed, or a pop has too many [misses](MissCounter). The request is answered.
    Timeout,
    /// The connection has ended, so nobody waits for an answer.
    Closed,
    /// The broker is stopping.
    Shutdown,
    /// Other pulls need the room, and no client has more pulls than this one.
    Evicted,
}

/// Who has parked a pull.
#[derive(Clone, Debug)]
pub(crate) struct PollOwner {
    pub connection: ConnectionId,
    pub holder: QuotaOwner,
}

impl PollOwner {
    pub(crate) fn of(peer: &dyn Peer) -> Self {
        Self { connection: peer.id(), holder: peer.holder() }
    }
}

/// A pull, pop or notification that waits for a message.
pub(crate) struct SuspendedRequest {
    pub filter: MessageFilter,
    pub sender: Sender<WakeReason>,
    pub misses: MissCounter,
}

impl SuspendedRequest {
    /// Counts a miss, and more for a filter that is slow. Returns true if the request must be answered.
    pub(crate) fn count_miss(&self) -> bool {
        let misses = &self.misses.0;
        misses.set(misses.get().saturating_add(self.filter.cost()));
        misses.get() >= MissCounter::MISSES_MAX
    }

    /// Lets the request go on.
    pub(crate) fn wake(self, why: WakeReason) {
        let _ = self.sender.send(why);
    }
}

/// Counts the messages that dispatch has checked for a waiting request, and that do not match.
/// All topics wait for dispatch, so a request with many misses is answered. Its client must send a new one.
#[derive(Default)]
pub(crate) struct MissCounter(Cell<u16>);

impl MissCounter {
    const MISSES_MAX: u16 = 256;
    /// So many wake-ups in vain count as much as all misses.
    pub(crate) const ATTEMPTS_MAX: u32 = 4;

    /// For a request that parks again, because it was woken `attempts` times and has found nothing.
    pub(crate) fn after(attempts: u32) -> Self {
        let misses = attempts.saturating_mul(u32::from(Self::MISSES_MAX) / Self::ATTEMPTS_MAX);
        Self(Cell::new(u16::try_from(misses).unwrap_or(u16::MAX)))
    }
}

/// Identifies a parked pull.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LongPollId {
    deadline: Millis,
    id: u64,
    shard: usize,
}

struct SuspendedPull {
    ticket: LongPollId,
    by: PollOwner,
    from: i64,
    wanted: SuspendedRequest,
}

#[derive(Default)]
struct LongPollShard {
    /// The pulls of a queue are in the order of their ids.
    topics: HashMap<Arc<str>, HashMap<QueueId, Vec<SuspendedPull>>>,
    /// The queue of each ticket, by deadline.
    tickets: BTreeMap<LongPollId, TopicQueue<Arc<str>>>,
    connections: PollsByConnection<LongPollId>,
    next_id: u64,
}

impl LongPollShard {
    /// Removes the pulls of a queue for which `leaves` returns true.
    fn drain(
        &mut self,
        topic: &str,
        queue: QueueId,
        leaves: impl FnMut(&mut SuspendedPull) -> bool,
        out: &mut Vec<SuspendedRequest>,
    ) {
        let Some(queues) = self.topics.get_mut(topic) else { return };
        let Some(parked) = queues.get_mut(&queue) else { return };
        for gone in parked.extract_if(.., leaves) {
            self.tickets.remove(&gone.ticket);
            self.connections.remove(gone.by.connection, gone.ticket);
            out.push(gone.wanted);
        }
        if !parked.is_empty() {
            return parked.shrink_if_sparse();
        }
        queues.remove(&queue);
        queues.shrink_if_sparse();
        if queues.is_empty() {
            self.topics.remove(topic);
        }
    }
}

/// Finds the waiting requests of a connection. `None` is in no entry, and sorts before all tickets.
#[derive(Default)]
pub(crate) struct PollsByConnection<T>(BTreeSet<(ConnectionId, Option<T>)>);

impl<T: Copy + Ord> PollsByConnection<T> {
    pub(crate) fn insert(&mut self, connection: ConnectionId, ticket: T) {
        self.0.insert((connection, Some(ticket)));
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId, ticket: T) {
        self.0.remove(&(connection, Some(ticket)));
    }

    pub(crate) fn of(&self, connection: ConnectionId) -> Vec<T> {
        let own = self.0.range((connection, None)..).take_while(|(of, _)| *of == connection);
        own.filter_map(|(_, ticket)| *ticket).collect()
    }
}

/// All parked pulls.
pub(crate) struct LongPolls {
    shards: Box<[Mutex<LongPollShard>]>,
    hasher: RandomState,
    parked: AtomicUsize,
    parked_max: usize,
}

impl LongPolls {
    pub(crate) fn new(parked_max: usize) -> Self {
        Self {
            shards: (0..SHARD_COUNT).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            parked: AtomicUsize::new(0),
            parked_max,
        }
    }

    pub(crate) fn parked(&self) -> usize {
        self.parked.load(Ordering::Relaxed)
    }

    pub(crate) fn parked_max(&self) -> usize {
        self.parked_max
    }

    fn shard_of(&self, topic: &str, queue: QueueId) -> usize {
        self.hasher.hash_one(TopicQueue { topic, queue }) as usize % SHARD_COUNT
    }

    /// Parks a pull until `deadline`. It waits for a message at `from` or after. Returns `None`
    /// if the table is full.
    pub(crate) fn park(
        &self,
        position: PullPosition<'_>,
        by: PollOwner,
        deadline: Millis,
        wanted: SuspendedRequest,
    ) -> Option<LongPollId> {
        if self.parked.fetch_add(1, Ordering::SeqCst) >= self.parked_max && !self.make_room() {
            self.parked.fetch_sub(1, Ordering::SeqCst);
            return None;
        }
        let PullPosition { topic, queue, from } = position;
        let index = self.shard_of(topic, queue);
        let mut shard = lock(&self.shards[index]);
        let ticket = LongPollId { deadline, id: shard.next_id, shard: index };
        shard.next_id += 1;
        let name = shard.topics.get_key_value(topic).map(|(name, _)| Arc::clone(name));
        let name = name.unwrap_or_else(|| topic.into());
        shard.tickets.insert(ticket, TopicQueue { topic: Arc::clone(&name), queue });
        shard.connections.insert(by.connection, ticket);
        let parked = SuspendedPull { ticket, by, from, wanted };
        shard.topics.entry(name).or_default().entry(queue).or_default().push(parked);
        drop(shard);
        // A new message is seen by the caller's next look at the queue, or `arrived` for that
        // message sees the count above.
        fence(Ordering::SeqCst);
        Some(ticket)
    }

    /// Removes a parked pull and returns it; `None` if it was woken meanwhile.
    pub(crate) fn take(&self, ticket: LongPollId) -> Option<SuspendedRequest> {
        let mut shard = lock(&self.shards[ticket.shard]);
        let TopicQueue { topic, queue } = shard.tickets.remove(&ticket)?;
        let queues = shard.topics.get_mut(&topic)?;
        let parked = queues.get_mut(&queue)?;
        let at = parked.binary_search_by_key(&ticket.id, |parked| parked.ticket.id).ok()?;
        let gone = parked.remove(at);
        if parked.is_empty() {
            queues.remove(&queue);
            if queues.is_empty() {
                shard.topics.remove(&topic);
            }
        }
        shard.connections.remove(gone.by.connection, ticket);
        drop(shard);
        self.parked.fetch_sub(1, Ordering::SeqCst);
        Some(gone.wanted)
    }

    /// The table is full. Refuses some pulls of the client with the most. Returns false if there
    /// are none.
    fn make_room(&self) -> bool {
        let mut parts = Vec::new();
        for shard in &self.shards {
            let shard = lock(shard);
            let parked = shard.topics.values().flat_map(HashMap::values).flatten();
            parts.extend(parked.map(|parked| QuotaUsage {
                holder: parked.by.holder.clone(),
                amount: 1,
                // All pulls wait about equally long, so the first to leave was parked first.
                since: u64::try_from(parked.ticket.deadline.0).unwrap_or(0),
                id: parked.ticket,
            }));
        }
        let gone = evict(parts, room(self.parked_max as u64));
        let Some(largest) = gone.first() else { return false };
        skua_coverage::warn!(refused = gone.len(), holder = %largest.holder, limit = self.parked_max, "too many pulls wait");
        let gone: HashSet<LongPollId> = gone.into_iter().map(|part| part.id).collect();
        self.drain_all(|parked| gone.contains(&parked.ticket), WakeReason::Evicted);
        true
    }

    /// Wakes the pulls that may want this message. Call this after the message can be read, and
    /// after a `SeqCst` fence.
    pub(crate) fn arrived(
        &self,
        topic: &str,
        queue: QueueId,
        offset: i64,
        tags_code: i64,
        record: &dyn Fn() -> Option<Bytes>,
    ) {
        if self.parked.load(Ordering::SeqCst) == 0 {
            return;
        }
        let mut out = Vec::new();
        lock(&self.shards[self.shard_of(topic, queue)]).drain(
            topic,
            queue,
            |parked| {
                offset >= parked.from && parked.wanted.filter.wants(tags_code, record)
                    || parked.wanted.count_miss()
            },
            &mut out,
        );
        self.wake_all(out, WakeReason::Arrival);
    }

    /// Wakes the pulls whose time limit has passed. Returns when to call this again.
    pub(crate) fn run_due(&self, now: Millis) -> Option<Millis> {
        let (mut next, mut earliest) = (None, now);
        for shard in &self.shards {
            let mut out = Vec::new();
            {
                let mut shard = lock(shard);
                let mut keys = HashSet::new();
                while let Some((&ticket, _)) = shard.tickets.first_key_value() {
                    if ticket.deadline > now {
                        next = crate::clock::earlier(next, Some(ticket.deadline));
                        break;
                    }
                    keys.extend(shard.tickets.remove(&ticket));
                }
                // Visit each queue once, however many of its pulls are due.
                for TopicQueue { topic, queue } in keys {
                    shard.drain(&topic, queue, |parked| parked.ticket.deadline <= now, &mut out);
                }
            }
            if !out.is_empty() {
                earliest = now.plus(TIMEOUT_INTERVAL_MS);
            }
            self.wake_all(out, WakeReason::Timeout);
        }
        next.map(|deadline| deadline.max(earliest))
    }

    /// Removes the pulls of a connection that has ended.
    pub(crate) fn closed(&self, connection: ConnectionId) {
        if self.parked.load(Ordering::SeqCst) == 0 {
            return;
        }
        for shard in &self.shards {
            let mut out = Vec::new();
            {
                let mut shard = lock(shard);
                let tickets = shard.connections.of(connection);
                let keys: HashSet<_> =
                    tickets.iter().filter_map(|it| shard.tickets.get(it)).cloned().collect();
                for TopicQueue { topic, queue } in keys {
                    shard.drain(&topic, queue, |it| it.by.connection == connection, &mut out);
                }
            }
            self.wake_all(out, WakeReason::Closed);
        }
    }

    /// Wakes all pulls.
    pub(crate) fn shutdown(&self) {
        self.drain_all(|_| true, WakeReason::Shutdown);
    }

    fn drain_all(&self, leaves: impl Fn(&SuspendedPull) -> bool, why: WakeReason) {
        for shard in &self.shards {
            let mut out = Vec::new();
            {
                let mut shard = lock(shard);
                let keys: HashSet<_> = shard.tickets.values().cloned().collect();
                for TopicQueue { topic, queue } in keys {
                    shard.drain(&topic, queue, |parked| leaves(parked), &mut out);
                }
            }
            self.wake_all(out, why);
        }
    }

    /// Call this without the shard's lock, because waking may run the pull at once.
    fn wake_all(&self, out: Vec<SuspendedRequest>, why: WakeReason) {
        self.parked.fetch_sub(out.len(), Ordering::SeqCst);
        for wanted in out {
            wanted.wake(why);
        }
    }
}

/// The queue in which a pull waits, and the first offset that it wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PullPosition<'a> {
    pub topic: &'a str,
    pub queue: QueueId,
    pub from: i64,
}

#[cfg(test)]
mod tests;
