//! Locks on ordered queues (Java: `RebalanceLockManager`). Only one client of a group at a time may
//! consume such a queue. A lock that is not renewed expires. All times here are from the
//! monotonic clock, so that a jump of the wall clock gives no queue to a second client.
//!
//! The locks are in memory. The log has the holder of each lock
//! (see [`crate::tables`]), but not the time of its renewal. So a new master keeps each lock for
//! its whole lifetime. No second client gets a queue while the first one relies on its lock, and
//! the holder can go on.

use std::collections::HashMap;
use std::sync::Mutex;

use skua_protocol::Millis;
use skua_protocol::body::{DataVersion, MessageQueue};
use skua_protocol::sync::lock;

use crate::table_change::{DirtyKeys, LOCKS_PER_RECORD_MAX, MetadataRecord, ReplicatedTable};
use crate::tables::quota::{Table, TableEntry, TableQuotaError, TableWriter};
use skua_protocol::shrink::Shrink;

/// A lock expires after this time without a renewal (Java:
/// `rocketmq.broker.rebalance.lockMaxLiveTime`). Clients renew their locks every 20 s.
const LOCK_TTL_MS: i64 = 60_000;
/// How often expired locks are removed.
const SWEEP_INTERVAL_MS: i64 = 60_000;
/// Separates the parts of a lock's name in the log. No topic or group contains it.
const LOCK_NAME_SEPARATOR: char = '\n';
/// Longest name of a lock, and longest client id. Longer ones get no lock.
const NAME_LEN_MAX: usize = 1024;

struct QueueLock {
    client: Box<str>,
    /// `None`: another broker has the time.
    renewed: Option<Millis>,
}

impl QueueLock {
    fn expired(&self, now: Millis) -> bool {
        self.renewed.is_some_and(|renewed| now.since(renewed) > LOCK_TTL_MS)
    }
}

#[derive(Default)]
struct LockTable {
    groups: HashMap<Box<str>, HashMap<MessageQueue, QueueLock>>,
    next_sweep: Option<Millis>,
    /// Locks with a new holder, for the group's log.
    journal: DirtyKeys,
}

fn name(group: &str, queue: &MessageQueue) -> String {
    let MessageQueue { topic, broker_name, queue_id } = queue;
    format!(
        "{group}{LOCK_NAME_SEPARATOR}{topic}{LOCK_NAME_SEPARATOR}{broker_name}{LOCK_NAME_SEPARATOR}{queue_id}"
    )
}

/// The group and the queue in a lock's name.
fn parse(name: &str) -> Option<(&str, MessageQueue)> {
    let parts: Vec<&str> = name.split(LOCK_NAME_SEPARATOR).collect();
    let [group, topic, broker_name, queue_id] = parts[..] else { return None };
    let queue = MessageQueue {
        topic: topic.into(),
        broker_name: broker_name.into(),
        queue_id: queue_id.parse().ok()?,
    };
    Some((group, queue))
}

impl LockTable {
    fn note(&mut self, group: &str, queue: &MessageQueue) {
        self.journal.note(&name(group, queue));
    }

    fn holder(&self, name: &str) -> Option<&QueueLock> {
        let (group, queue) = parse(name)?;
        self.groups.get(group)?.get(&queue)
    }

    /// Sets the holder of a lock as another broker has it; `None`: no holder.
    fn set(&mut self, name: &str, client: Option<&str>) {
        let Some((group, queue)) = parse(name) else { return };
        match client {
            Some(client) => {
                self.insert(group, queue, QueueLock { client: client.into(), renewed: None });
            }
            None => self.remove(group, &queue),
        }
    }

    fn insert(&mut self, group: &str, queue: MessageQueue, queue_lock: QueueLock) {
        self.groups.entry(group.into()).or_default().insert(queue, queue_lock);
    }

    fn remove(&mut self, group: &str, queue: &MessageQueue) {
        let Some(locks) = self.groups.get_mut(group) else { return };
        locks.remove(queue);
        locks.shrink_if_sparse();
        if locks.is_empty() {
            self.groups.remove(group);
        }
    }

    fn retain(&mut self, stays: impl Fn(&str, &MessageQueue, &QueueLock) -> bool) {
        let Self { groups, journal, .. } = self;
        groups.retain(|group, locks| {
            locks.retain(|queue, queue_lock| {
                let stays = stays(group, queue, queue_lock);
                if !stays {
                    journal.note(&name(group, queue));
                }
                stays
            });
            locks.shrink_if_sparse();
            !locks.is_empty()
        });
    }

    fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (group, locks) in &self.groups {
            names.extend(locks.keys().map(|queue| name(group, queue)));
        }
        names.sort();
        names
    }
}

#[derive(Default)]
pub(crate) struct QueueLocks(Mutex<LockTable>);

impl QueueLocks {
    /// Takes or renews the locks that are free or held by `client`. Returns their queues, and the reason if
    /// the table had no room for another one.
    pub(crate) fn take(
        &self,
        by: &TableWriter<'_>,
        group: &str,
        queues: Vec<MessageQueue>,
        client: &str,
        now: Millis,
    ) -> (Vec<MessageQueue>, Option<TableQuotaError>) {
        if group.len() > NAME_LEN_MAX {
            return (Vec::new(), None);
        }
        let mut table = lock(&self.0);
        let (mut taken, mut refusal) = (Vec::with_capacity(queues.len()), None);
        for queue in queues {
            // The log has the locks.
            let name = name(group, &queue);
            if !fits(&name, client) {
                continue;
            }
            let queue_lock = table.groups.get_mut(group).and_then(|locks| locks.get_mut(&queue));
            match queue_lock {
                Some(own) if *own.client == *client => own.renewed = Some(now),
                Some(other) if !other.expired(now) => {
                    tracing::debug!(group, ?queue, holder = %other.client, client, "queue is locked");
                    continue;
                }
                _ => {
                    if let Err(error) =
                        by.admit(&[TableEntry::of_text(Table::Locks, &name, client)])
                    {
                        refusal = Some(error);
                        continue;
                    }
                    let queue_lock = QueueLock { client: client.into(), renewed: Some(now) };
                    table.insert(group, queue.clone(), queue_lock);
                    table.journal.note(&name);
                }
            }
            taken.push(queue);
        }
        if !taken.is_empty() {
            table.next_sweep.get_or_insert(now.plus(SWEEP_INTERVAL_MS));
        }
        (taken, refusal)
    }

    /// Frees those of `queues` that `client` holds.
    pub(crate) fn give_back(&self, group: &str, queues: &[MessageQueue], client: &str) {
        let mut table = lock(&self.0);
        for queue in queues {
            let Some(locks) = table.groups.get(group) else { return };
            if locks.get(queue).is_some_and(|queue_lock| *queue_lock.client == *client) {
                table.remove(group, queue);
                table.note(group, queue);
            }
        }
    }

    /// Whether the group holds any lock, which means that it consumes in order.
    pub(crate) fn any_live(&self, group: &str, now: Millis) -> bool {
        lock(&self.0)
            .groups
            .get(group)
            .is_some_and(|locks| locks.values().any(|queue_lock| !queue_lock.expired(now)))
    }

    /// The client that holds the lock of a queue.
    pub(crate) fn holder_of(
        &self,
        group: &str,
        queue: &MessageQueue,
        now: Millis,
    ) -> Option<String> {
        let table = lock(&self.0);
        let queue_lock = table.groups.get(group)?.get(queue).filter(|it| !it.expired(now))?;
        Some(queue_lock.client.to_string())
    }

    /// Removes expired locks. Returns when to call this again.
    pub(crate) fn run_due(&self, now: Millis) -> Option<Millis> {
        let mut table = lock(&self.0);
        if table.next_sweep.is_some_and(|at| at <= now) {
            table.retain(|_, _, queue_lock| !queue_lock.expired(now));
            table.next_sweep = (!table.groups.is_empty()).then(|| now.plus(SWEEP_INTERVAL_MS));
        }
        table.next_sweep
    }

    /// This broker becomes master. It does not know when locks were last renewed, so their time
    /// begins now.
    pub(crate) fn lead(&self, now: Millis) {
        self.set_renewed(Some(now));
    }

    /// Lets all locks live `ms` longer, because their holders could not renew them for that time.
    pub(crate) fn extend(&self, ms: i64, now: Millis) {
        for queue_lock in lock(&self.0).groups.values_mut().flat_map(HashMap::values_mut) {
            queue_lock.renewed = queue_lock.renewed.map(|renewed| renewed.plus(ms).min(now));
        }
    }

    /// Another broker is master now. Locks expire there.
    pub(crate) fn follow(&self) {
        self.set_renewed(None);
    }

    fn set_renewed(&self, at: Option<Millis>) {
        let mut table = lock(&self.0);
        table.groups.values_mut().flat_map(HashMap::values_mut).for_each(|it| it.renewed = at);
        table.next_sweep =
            at.filter(|_| !table.groups.is_empty()).map(|at| at.plus(SWEEP_INTERVAL_MS));
    }

    /// The holders of all locks.
    #[cfg(test)]
    pub(crate) fn snapshot(&self) -> std::collections::BTreeMap<String, String> {
        let table = lock(&self.0);
        let entry = |name: &String| Some((name.clone(), table.holder(name)?.client.to_string()));
        table.names().iter().filter_map(entry).collect()
    }

    /// Frees all locks.
    pub(crate) fn clear(&self) {
        lock(&self.0).retain(|_, _, _| false);
    }

    /// Whether the log does not have some lock of this client yet.
    pub(crate) fn has_changes_of(&self, group: &str, client: &str) -> bool {
        let table = lock(&self.0);
        let is_its =
            |name: &str| table.holder(name).is_some_and(|queue_lock| *queue_lock.client == *client);
        table.journal.has_any(&format!("{group}{LOCK_NAME_SEPARATOR}"), is_its)
    }
}

fn fits(name: &str, client: &str) -> bool {
    name.len() <= NAME_LEN_MAX && client.len() <= NAME_LEN_MAX && parse(name).is_some()
}

impl ReplicatedTable for QueueLocks {
    fn entry_names(&self) -> Vec<String> {
        lock(&self.0).names()
    }

    fn note_entry(&self, name: &str) {
        lock(&self.0).journal.note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.0).journal.is_empty()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let mut table = lock(&self.0);
        let mut journal = std::mem::take(&mut table.journal);
        let entry = |name: &str| table.holder(name).map(|it| it.client.to_string());
        change.locks = journal.take(DataVersion::default(), LOCKS_PER_RECORD_MAX, entry);
        table.journal = journal;
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.0).journal.put_back(change.locks.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.locks.take() else { return };
        let mut table = lock(&self.0);
        table.journal.replaced_by(&logged);
        for name in logged.unknown(|| table.names()) {
            table.set(&name, None);
        }
        for (name, entry) in logged.entries {
            table.set(&name, entry.as_deref());
        }
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
