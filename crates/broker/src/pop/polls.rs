//! Pops and notifications that wait for a message (Java: `PopLongPollingService`).
//!
//! They wait for any message of a topic that their group may take: from one queue, from all queues,
//! or from the group's retry topics. Each new message wakes one poll that waits for all queues, and
//! one that waits for its queue. A poll that finds nothing parks again.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering, fence};

use bytes::Bytes;
use skua_protocol::Millis;
use skua_protocol::names::RETRY_PREFIX;
use skua_protocol::quota::{QuotaUsage, evict, room};
use skua_protocol::service::ConnectionId;
use skua_protocol::sync::lock;

use super::receipt::{retry_topic_v1, retry_topic_v2};
use crate::group_queue::GroupQueue;
use crate::long_poll::{PollOwner, PollsByConnection, SuspendedRequest, WakeReason};
use skua_protocol::shrink::Shrink;

/// The queue id of polls that wait for all queues.
pub(crate) const ANY_QUEUE_ID: i32 = -1;
/// If more groups wait for one topic, a message in another queue counts as a miss for their polls.
const GROUPS_WITHOUT_MISSES_MAX: usize = 32;

/// Identifies a parked poll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PopPollId {
    deadline: Millis,
    id: u64,
}

struct SuspendedPop {
    ticket: PopPollId,
    by: PollOwner,
    wanted: SuspendedRequest,
}

/// The polls of one group for one topic, by queue id.
type PollsByQueue = BTreeMap<i32, VecDeque<SuspendedPop>>;

/// The group of a poll, and the queue that it waits for.
type PollKey = GroupQueue<Box<str>>;

#[derive(Default)]
struct PopPollTable {
    topics: HashMap<Box<str>, HashMap<Box<str>, PollsByQueue>>,
    /// The topic and the group of each retry topic that polls wait for.
    retries: HashMap<String, (Box<str>, Box<str>)>,
    tickets: BTreeMap<PopPollId, PollKey>,
    connections: PollsByConnection<PopPollId>,
    next_id: u64,
}

/// The most polls that may wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PollLimits {
    /// For all queues together (`maxPopPollingSize`).
    pub all: usize,
    /// For one queue of one group (`popPollingSize`).
    pub queue: usize,
}

#[derive(Default)]
pub(crate) struct PopLongPolls {
    table: Mutex<PopPollTable>,
    parked: AtomicUsize,
}

impl PopPollTable {
    fn queue_mut(&mut self, key: &PollKey) -> &mut VecDeque<SuspendedPop> {
        if !self.topics.contains_key(&key.topic) {
            self.topics.insert(key.topic.clone(), HashMap::new());
        }
        let groups = self.topics.get_mut(&key.topic).expect("inserted just above");
        if !groups.contains_key(&key.group) {
            groups.insert(key.group.clone(), BTreeMap::new());
            for retry in
                [retry_topic_v1(&key.topic, &key.group), retry_topic_v2(&key.topic, &key.group)]
            {
                self.retries.insert(retry, (key.topic.clone(), key.group.clone()));
            }
        }
        groups.get_mut(&key.group).expect("inserted just above").entry(key.queue).or_default()
    }

    /// Removes the first poll of a queue for which `leaves` returns true.
    fn take_first(
        &mut self,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
        leaves: impl Fn(&SuspendedPop) -> bool,
    ) -> Option<SuspendedRequest> {
        let groups = self.topics.get_mut(topic)?;
        let queues = groups.get_mut(group)?;
        let parked = queues.get_mut(&queue)?;
        let at = parked.iter().position(leaves)?;
        let gone = parked.remove(at)?;
        self.tickets.remove(&gone.ticket);
        self.connections.remove(gone.by.connection, gone.ticket);
        parked.shrink_if_sparse();
        if parked.is_empty() {
            queues.remove(&queue);
            if queues.is_empty() {
                groups.remove(group);
                groups.shrink_if_sparse();
                self.retries.remove(&retry_topic_v1(topic, group));
                self.retries.remove(&retry_topic_v2(topic, group));
                if groups.is_empty() {
                    self.topics.remove(topic);
                }
            }
        }
        Some(gone.wanted)
    }

    fn take(&mut self, ticket: PopPollId) -> Option<SuspendedRequest> {
        let PollKey { topic, group, queue } = self.tickets.remove(&ticket)?;
        self.take_first(GroupQueue { topic: &topic, group: &group, queue }, |parked| {
            parked.ticket == ticket
        })
    }

    /// Removes a poll that waits for all queues of a topic, else a poll for one of them.
    fn take_any(
        &mut self,
        topic: &str,
        group: &str,
        leaves: impl Fn(&SuspendedPop) -> bool,
    ) -> Option<SuspendedRequest> {
        let queue = *self.topics.get(topic)?.get(group)?.keys().next()?;
        self.take_first(GroupQueue { topic, group, queue }, leaves)
    }
}

impl PopLongPolls {
    /// The number of polls of a group for a queue.
    pub(crate) fn parked_at(&self, GroupQueue { topic, group, queue }: GroupQueue<&str>) -> usize {
        let table = lock(&self.table);
        let queues = table.topics.get(topic).and_then(|groups| groups.get(group));
        queues.and_then(|queues| queues.get(&queue)).map_or(0, VecDeque::len)
    }

    /// Parks a poll until `deadline`. Returns `None` if there is no room.
    pub(crate) fn park(
        &self,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
        by: PollOwner,
        deadline: Millis,
        wanted: SuspendedRequest,
        limits: PollLimits,
    ) -> Option<PopPollId> {
        if self.parked.load(Ordering::SeqCst) >= limits.all {
            self.make_room(limits.all);
        }
        let mut table = lock(&self.table);
        if table.tickets.len() >= limits.all {
            return None;
        }
        let key = PollKey { topic: topic.into(), group: group.into(), queue };
        let ticket = PopPollId { deadline, id: table.next_id };
        let parked = table.queue_mut(&key);
        if parked.len() > limits.queue {
            return None;
        }
        let connection = by.connection;
        parked.push_back(SuspendedPop { ticket, by, wanted });
        table.connections.insert(connection, ticket);
        table.next_id += 1;
        table.tickets.insert(ticket, key);
        self.parked.store(table.tickets.len(), Ordering::SeqCst);
        drop(table);
        // A new message is seen by the caller's next look at the queues, or `arrived` for that
        // message sees the count above.
        fence(Ordering::SeqCst);
        Some(ticket)
    }

    /// There is no room. Refuses some polls of the client with the most.
    fn make_room(&self, all: usize) {
        let gone = {
            let table = lock(&self.table);
            let queues = table.topics.values().flat_map(HashMap::values);
            let parked = queues.flat_map(BTreeMap::values).flatten();
            let part = |parked: &SuspendedPop| QuotaUsage {
                holder: parked.by.holder.clone(),
                amount: 1,
                since: parked.ticket.id,
                id: parked.ticket,
            };
            evict(parked.map(part), room(all as u64))
        };
        if let Some(largest) = gone.first() {
            skua_coverage::warn!(refused = gone.len(), holder = %largest.holder, limit = all, "too many pops wait");
        }
        self.wake(|_| gone.into_iter().map(|part| part.id).collect(), WakeReason::Evicted);
    }

    /// Removes a parked poll and returns it; `None` if it was woken meanwhile.
    pub(crate) fn take(&self, ticket: PopPollId) -> Option<SuspendedRequest> {
        self.with(|table| table.take(ticket))
    }

    fn with<T>(&self, f: impl FnOnce(&mut PopPollTable) -> T) -> T {
        let mut table = lock(&self.table);
        let out = f(&mut table);
        self.parked.store(table.tickets.len(), Ordering::SeqCst);
        out
    }

    /// Wakes polls for a new message. Call this after the message can be read, and
    /// after a `SeqCst` fence.
    pub(crate) fn arrived(
        &self,
        topic: &str,
        queue: i32,
        tags_code: i64,
        record: &dyn Fn() -> Option<Bytes>,
    ) {
        if self.parked.load(Ordering::SeqCst) == 0 {
            return;
        }
        let woken = self.with(|table| {
            if topic.starts_with(RETRY_PREFIX)
                && let Some((topic, group)) = table.retries.get(topic).cloned()
            {
                let taken = table.take_any(&topic, &group, |_| true);
                return Vec::from_iter(taken.map(|it| (it, WakeReason::Arrival)));
            }
            let Some(groups) = table.topics.get(topic) else { return Vec::new() };
            let groups: Vec<Box<str>> = groups.keys().cloned().collect();
            let has_many_groups = groups.len() > GROUPS_WITHOUT_MISSES_MAX;
            let mut woken = Vec::new();
            // The reason for the poll that was taken last. After `Arrival`, a poll could park again.
            let why = Cell::new(WakeReason::Arrival);
            let misses = |parked: &SuspendedPop| {
                why.set(WakeReason::Timeout);
                parked.wanted.count_miss()
            };
            let leaves = |parked: &SuspendedPop| {
                why.set(WakeReason::Arrival);
                parked.wanted.filter.wants(tags_code, record) || misses(parked)
            };
            for group in groups {
                let before = woken.len();
                for queue in [ANY_QUEUE_ID, queue] {
                    let taken =
                        table.take_first(GroupQueue { topic, group: &group, queue }, leaves);
                    woken.extend(taken.map(|it| (it, why.get())));
                }
                // A group that waits for other queues costs a visit, too.
                if has_many_groups && woken.len() == before {
                    woken.extend(table.take_any(topic, &group, misses).map(|it| (it, why.get())));
                }
            }
            woken
        });
        woken.into_iter().for_each(|(wanted, why)| wanted.wake(why));
    }

    /// Wakes one poll, because a queue may have more messages.
    pub(crate) fn more(&self, key: GroupQueue<&str>) {
        if self.parked.load(Ordering::SeqCst) == 0 {
            return;
        }
        let woken = self.with(|table| table.take_first(key, |_| true));
        woken.into_iter().for_each(|wanted| wanted.wake(WakeReason::Arrival));
    }

    /// Wakes the polls whose time limit has passed. Returns the next deadline.
    pub(crate) fn run_due(&self, now: Millis) -> Option<Millis> {
        let mut woken = Vec::new();
        let next = self.with(|table| {
            while let Some((&ticket, _)) = table.tickets.first_key_value() {
                if ticket.deadline > now {
                    return Some(ticket.deadline);
                }
                woken.extend(table.take(ticket));
            }
            None
        });
        woken.into_iter().for_each(|wanted| wanted.wake(WakeReason::Timeout));
        next
    }

    /// Removes the polls of a connection that has ended.
    pub(crate) fn closed(&self, connection: ConnectionId) {
        if self.parked.load(Ordering::SeqCst) != 0 {
            self.wake(|table| table.connections.of(connection), WakeReason::Closed);
        }
    }

    pub(crate) fn wake_all(&self, why: WakeReason) {
        self.wake(|table| table.tickets.keys().copied().collect(), why);
    }

    fn wake(&self, tickets: impl FnOnce(&PopPollTable) -> Vec<PopPollId>, why: WakeReason) {
        let woken: Vec<SuspendedRequest> = self.with(|table| {
            tickets(table).into_iter().filter_map(|ticket| table.take(ticket)).collect()
        });
        woken.into_iter().for_each(|wanted| wanted.wake(why));
    }
}

#[cfg(test)]
mod tests;
