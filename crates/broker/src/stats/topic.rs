//! The counters of a topic, of its queues, and of the groups that read it.

use std::collections::HashMap;
use std::slice::from_ref;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

use prefetch_index::prefetch_index;
use skua_protocol::body::BrokerStats;
use skua_protocol::sync::{read_lock, write_lock};
use smol_str::SmolStr;

use super::histogram::Histogram;
use super::item::{StatsItem, TickCount};
use skua_protocol::shrink::Shrink;

/// About the memory of a group's counters in a topic, and of those in one queue, with their samples.
const GROUP_BYTES: usize = 2048;
const QUEUE_BYTES: usize = 1024;

/// The bytes that the counters of groups may still take. Each group can read each queue, so the limits of
/// the tables do not bound them.
#[derive(Default)]
pub(super) struct StatsBudget(pub AtomicUsize);

/// Bytes of a [`StatsBudget`], which go back when this is dropped.
#[derive(Default)]
struct StatsCharge {
    budget: Arc<StatsBudget>,
    bytes: AtomicUsize,
}

impl StatsCharge {
    fn try_add(&self, bytes: usize) -> bool {
        let order = Ordering::Relaxed;
        let fits = !skua_protocol::memory::is_under_pressure()
            && self.budget.0.fetch_update(order, order, |left| left.checked_sub(bytes)).is_ok();
        if fits {
            self.bytes.fetch_add(bytes, order);
        }
        fits
    }
}

impl Drop for StatsCharge {
    fn drop(&mut self) {
        self.budget.0.fetch_add(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

/// The counters of one topic. They stay when its configuration changes.
// The fields of a send come first, so that they share lines of the CPU's cache.
#[derive(Default)]
#[repr(C)]
pub(crate) struct TopicStats {
    pub queues: QueueStats,
    pub put_nums: StatsItem,
    pub put_size: StatsItem,
    pub sizes: Histogram,
    /// Seconds from the send of each committed message to its commit.
    pub commits: Histogram,
    pub rollbacks: AtomicU64,
    /// Seconds from the send of each timer message to its delivery time.
    pub delays: Histogram,
    pub timer_deliveries: AtomicU64,
    groups: RwLock<HashMap<SmolStr, Arc<GroupStats>>>,
}

/// The sends to each queue, or the reads of a group from it: messages, bytes and milliseconds. Sorted by
/// queue id.
#[derive(Default)]
pub(crate) struct QueueStats(RwLock<Vec<(i32, StatsItem<3>)>>);

/// The messages of a topic that a group has read.
#[derive(Default)]
pub(crate) struct GroupStats {
    pub get_nums: StatsItem,
    pub get_size: StatsItem,
    pub get_latency: StatsItem,
    /// Messages that were sent back for a retry.
    pub send_back: StatsItem,
    /// Messages that come again, because a consumer sent them back or did not acknowledge them.
    pub retries: StatsItem,
    pub acks: StatsItem,
    pub dead_letters: AtomicU64,
    /// Popped messages that went to the retry topic.
    pub revived: AtomicU64,
    /// Check points and acknowledgements, in this order, that were written to the revive topic.
    pub pop_entries_written: [AtomicU64; 2],
    pub pop_entries_read: [AtomicU64; 2],
    pub queues: QueueStats,
    charge: StatsCharge,
}

impl GroupStats {
    /// Counts a read from a queue, unless its counter does not fit into the budget.
    pub(crate) fn add_to_queue(&self, queue: i32, values: [u64; 3], now: TickCount) {
        self.queues.add_if(queue, values, now, || self.charge.try_add(QUEUE_BYTES));
    }
}

impl TopicStats {
    /// Asks the processor for the counters that metrics read.
    pub(crate) fn prefetch(&self) {
        // Index 1 is the address after a field, which may be in the next line of the cache.
        for end in [0, 1] {
            prefetch_index(from_ref(&self.put_nums), end);
            prefetch_index(from_ref(&self.sizes), end);
            prefetch_index(from_ref(&self.delays), end);
            prefetch_index(from_ref(&self.groups), end);
        }
    }

    /// Returns `None` if the counters do not fit into the budget.
    pub(super) fn add_group(
        &self,
        group: &str,
        budget: &Arc<StatsBudget>,
    ) -> Option<Arc<GroupStats>> {
        let charge = StatsCharge { budget: budget.clone(), bytes: 0.into() };
        let fits = charge.try_add(GROUP_BYTES + 2 * group.len());
        let new = || Arc::new(GroupStats { charge, ..GroupStats::default() });
        fits.then(|| write_lock(&self.groups).entry(group.into()).or_insert_with(new).clone())
    }

    pub(crate) fn find_group(&self, group: &str) -> Option<Arc<GroupStats>> {
        read_lock(&self.groups).get(group).cloned()
    }

    /// All groups that have read the topic.
    pub(crate) fn groups(&self) -> Vec<(SmolStr, Arc<GroupStats>)> {
        let groups = read_lock(&self.groups);
        groups.iter().map(|(name, stats)| (name.clone(), stats.clone())).collect()
    }

    pub(super) fn forget_group(&self, group: &str) {
        let mut groups = write_lock(&self.groups);
        groups.remove(group);
        groups.shrink_if_sparse();
    }
}

impl QueueStats {
    pub(crate) fn add(&self, queue: i32, values: [u64; 3], now: TickCount) {
        self.add_if(queue, values, now, || true);
    }

    fn add_if(
        &self,
        queue: i32,
        values: [u64; 3],
        now: TickCount,
        may_grow: impl FnOnce() -> bool,
    ) {
        {
            let queues = read_lock(&self.0);
            if let Ok(at) = position(&queues, queue) {
                return queues[at].1.add(values, 1, now);
            }
        }
        let mut queues = write_lock(&self.0);
        let at = match position(&queues, queue) {
            Ok(at) => at,
            Err(_) if !may_grow() => return,
            Err(at) => {
                queues.insert(at, (queue, StatsItem::default()));
                at
            }
        };
        queues[at].1.add(values, 1, now);
    }

    /// See [`StatsItem::windows`].
    pub(crate) fn windows(&self, queue: i32, nth: usize, now: TickCount) -> Option<BrokerStats> {
        let queues = read_lock(&self.0);
        queues[position(&queues, queue).ok()?].1.windows(nth, now)
    }
}

fn position(queues: &[(i32, StatsItem<3>)], queue: i32) -> Result<usize, usize> {
    match queues.get(queue as usize) {
        Some((id, _)) if *id == queue => Ok(queue as usize),
        _ => queues.binary_search_by_key(&queue, |(id, _)| *id),
    }
}
