//! The counters of a topic, of its queues, and of the groups that read it.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, RwLock};

use skua_protocol::sync::{read_lock, write_lock};

use super::histogram::Histogram;
use super::item::Item;

/// The counters of one topic. They stay when its configuration changes.
#[derive(Default)]
pub struct TopicStats {
    pub put_nums: Item,
    pub put_size: Item,
    pub sizes: Histogram,
    /// Seconds from the send of each committed message to its commit.
    pub commits: Histogram,
    pub rollbacks: AtomicU64,
    /// Seconds from the send of each timer message to its delivery time.
    pub delays: Histogram,
    pub timer_deliveries: AtomicU64,
    queues: RwLock<BTreeMap<i32, Arc<QueueStats>>>,
    groups: RwLock<HashMap<Box<str>, Arc<GroupStats>>>,
}

/// The sends to one queue, or the reads of a group from it: messages, bytes and milliseconds.
pub type QueueStats = Item<3>;

/// The messages of a topic that a group has read.
#[derive(Default)]
pub struct GroupStats {
    pub get_nums: Item,
    pub get_size: Item,
    pub get_latency: Item,
    /// Messages that were sent back for a retry.
    pub send_back: Item,
    pub dead_letters: AtomicU64,
    /// Popped messages that went to the retry topic.
    pub revived: AtomicU64,
    /// Check points and acknowledgements, in this order, that were written to the revive topic.
    pub pop_entries_written: [AtomicU64; 2],
    pub pop_entries_read: [AtomicU64; 2],
    queues: RwLock<BTreeMap<i32, Arc<QueueStats>>>,
}

impl TopicStats {
    pub fn with_queue(&self, queue: i32, count: impl FnOnce(&QueueStats)) {
        of_queue(&self.queues, queue, count);
    }

    pub fn find_queue(&self, queue: i32) -> Option<Arc<QueueStats>> {
        read_lock(&self.queues).get(&queue).cloned()
    }

    pub(super) fn add_group(&self, group: &str) -> Arc<GroupStats> {
        write_lock(&self.groups).entry(group.into()).or_default().clone()
    }

    pub fn find_group(&self, group: &str) -> Option<Arc<GroupStats>> {
        read_lock(&self.groups).get(group).cloned()
    }

    /// All groups that have read the topic.
    pub fn groups(&self) -> Vec<(Box<str>, Arc<GroupStats>)> {
        let groups = read_lock(&self.groups);
        groups.iter().map(|(name, stats)| (name.clone(), stats.clone())).collect()
    }

    pub(super) fn forget_group(&self, group: &str) {
        write_lock(&self.groups).remove(group);
    }
}

impl GroupStats {
    pub fn with_queue(&self, queue: i32, count: impl FnOnce(&QueueStats)) {
        of_queue(&self.queues, queue, count);
    }

    pub fn find_queue(&self, queue: i32) -> Option<Arc<QueueStats>> {
        read_lock(&self.queues).get(&queue).cloned()
    }
}

/// Calls `count` with the counters of a queue. They are lent, because a clone costs two atomic writes.
fn of_queue<T: Default>(
    queues: &RwLock<BTreeMap<i32, Arc<T>>>,
    queue: i32,
    count: impl FnOnce(&T),
) {
    if let Some(counters) = read_lock(queues).get(&queue) {
        return count(counters);
    }
    count(write_lock(queues).entry(queue).or_default());
}
