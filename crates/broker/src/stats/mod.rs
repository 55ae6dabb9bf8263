//! Counters and rates for statistics requests. [`item`] has RocketMQ's windows for the counters in
//! [`topic`]. The rest is for runtime information.

mod failed_sends;
mod histogram;
mod item;
mod latency;
mod topic;

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use skua_protocol::Millis;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::sync::lock;

use crate::clock::is_due;
use item::TICK_MS;
use skua_protocol::shrink::Shrink;
use topic::StatsBudget;

pub(crate) use failed_sends::{FailedSends, SendFailure};
pub use histogram::Distribution;
pub(crate) use histogram::{
    DELAY_SECONDS_BUCKETS, MESSAGE_BYTES_BUCKETS, TRANSACTION_SECONDS_BUCKETS,
};
pub(crate) use item::{StatsItem, TickCount};
pub(crate) use latency::LatencyHistogram;
pub(crate) use topic::{GroupStats, QueueStats, TopicStats};

const TICKS_PER_MINUTE: u32 = (60_000 / TICK_MS) as u32;
/// All windows are empty after this many ticks, so a longer jump of the clock counts as this.
const ELAPSED_TICKS_MAX: i64 = 2 * DAY_MS / TICK_MS;

/// The growth of a total per second, over about the last `W` milliseconds. An event changes only
/// the total, and there is no timer.
#[derive(Default)]
struct WindowedRate<const W: i64> {
    window: AtomicI64,
    /// The total when the current window began.
    start: AtomicU64,
    /// The events of the last window.
    previous: AtomicU64,
}

impl<const W: i64> WindowedRate<W> {
    /// Begins a new window if it is time. Meanwhile, another thread may count some events in the
    /// wrong window. That does not matter for a rate that people read.
    fn roll(&self, total: &AtomicU64, now: Millis) {
        let window = now.0.div_euclid(W);
        let before = self.window.load(Ordering::Relaxed);
        if before == window {
            return;
        }
        let order = Ordering::Relaxed;
        if self.window.compare_exchange(before, window, order, order).is_ok() {
            let total = total.load(order);
            let ended = total.saturating_sub(self.start.swap(total, order));
            self.previous.store(if before + 1 == window { ended } else { 0 }, order);
        }
    }

    /// The last window counts in proportion to the part that is still within `W`.
    fn per_second(&self, total: &AtomicU64, now: Millis) -> f64 {
        self.roll(total, now);
        let order = Ordering::Relaxed;
        let left = (W - now.0.rem_euclid(W)) as f64 / W as f64;
        let previous = self.previous.load(order) as f64;
        let current = total.load(order).saturating_sub(self.start.load(order)) as f64;
        (previous * left + current) * 1000.0 / W as f64
    }
}

/// A total, and its rates over ten seconds, a minute and ten minutes.
#[derive(Default)]
pub(crate) struct Counter {
    total: AtomicU64,
    ten_seconds: WindowedRate<10_000>,
    minute: WindowedRate<60_000>,
    ten_minutes: WindowedRate<600_000>,
}

impl Counter {
    pub(crate) fn add(&self, events: u64, now: Millis) {
        self.ten_seconds.roll(&self.total, now);
        self.minute.roll(&self.total, now);
        self.ten_minutes.roll(&self.total, now);
        self.total.fetch_add(events, Ordering::Relaxed);
    }

    pub(crate) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub(crate) fn rates(&self, now: Millis) -> [f64; 3] {
        [
            self.ten_seconds.per_second(&self.total, now),
            self.minute.per_second(&self.total, now),
            self.ten_minutes.per_second(&self.total, now),
        ]
    }
}

/// The counters of the whole broker.
#[derive(Default)]
pub(crate) struct BrokerCounters {
    /// Messages that were stored for clients.
    pub put: Counter,
    pub put_bytes: AtomicU64,
    pub failed_sends: FailedSends,
    pub transactions_given_up: AtomicU64,
    /// Pulls that found messages, and pulls that found none.
    pub get_found: Counter,
    pub get_missed: Counter,
    /// Messages that clients got.
    pub got: Counter,
    /// Counted under the cluster's name: the messages of all topics, and those of users' topics.
    pub broker_puts: StatsItem,
    pub broker_gets: StatsItem,
    pub user_puts: StatsItem,
    pub user_gets: StatsItem,
    pub put_latency: LatencyHistogram,
    pub get_latency: LatencyHistogram,
    /// Heartbeats of consumer and producer groups.
    pub consumer_beats: StatsItem,
    pub producer_beats: StatsItem,
    /// Totals of `user_puts` and `user_gets` at midnight, for the daily numbers in runtime
    /// information.
    pub put_days: DailyTotals,
    pub got_days: DailyTotals,
    tick: AtomicU32,
    /// When the next tick begins.
    tick_ends: AtomicI64,
    topics_by_group: Mutex<TopicsByGroup>,
    budget: Arc<StatsBudget>,
    /// Gets the counts of all groups that did not fit into the budget. Nobody reads it.
    uncounted: Arc<GroupStats>,
}

/// The topics that have counters for each group.
#[derive(Default)]
struct TopicsByGroup {
    topics: HashMap<Box<str>, Vec<Weak<TopicStats>>>,
    inserts_until_sweep: usize,
}

impl TopicsByGroup {
    /// Drops deleted topics whenever the index has doubled, because the budget no longer counts them.
    fn insert(&mut self, group: &str, topic: &Arc<TopicStats>) {
        if self.inserts_until_sweep == 0 {
            self.topics.retain(|_, topics| {
                topics.retain(|topic| topic.strong_count() > 0);
                topics.shrink_if_sparse();
                !topics.is_empty()
            });
            self.topics.shrink_if_sparse();
            self.inserts_until_sweep = 1 + self.topics.values().map(Vec::len).sum::<usize>();
        }
        self.inserts_until_sweep -= 1;
        self.topics.entry(group.into()).or_default().push(Arc::downgrade(topic));
    }
}

impl BrokerCounters {
    pub(crate) fn new(memory: MemoryBudget, now: Millis) -> Self {
        let budget = Arc::new(StatsBudget(memory.group_statistics().into()));
        Self { tick_ends: AtomicI64::new(now.plus(TICK_MS).0), budget, ..Self::default() }
    }

    pub(crate) fn tick(&self) -> TickCount {
        TickCount(self.tick.load(Ordering::Relaxed))
    }

    /// Begins the next tick if that is due, and notes the totals at midnight. Returns when to call
    /// this again; `None` if nothing was counted yet.
    pub(crate) fn tick_due(&self, now: Millis) -> Option<Millis> {
        let ends = || Millis(self.tick_ends.load(Ordering::Relaxed));
        if is_due(ends(), TICK_MS, now) {
            self.end_tick(ends(), now);
        }
        let all =
            [&self.broker_puts, &self.broker_gets, &self.consumer_beats, &self.producer_beats];
        all.iter().any(|item| item.is_used()).then(ends)
    }

    fn end_tick(&self, ends: Millis, now: Millis) {
        // If the clock was set back, the tick ends now.
        let late_ms = now.since(ends).max(0);
        let passed = (late_ms / TICK_MS + 1).min(ELAPSED_TICKS_MAX) as u32;
        let before = self.tick.fetch_add(passed, Ordering::Relaxed);
        if (before + passed) / TICKS_PER_MINUTE > before / TICKS_PER_MINUTE {
            self.put_latency.end_minute();
        }
        self.note_day(now);
        self.tick_ends.store(now.plus(TICK_MS - late_ms % TICK_MS).0, Ordering::Relaxed);
    }

    /// The counters of a group in a topic. They are made at their first use.
    pub(crate) fn of_group(&self, topic: &Arc<TopicStats>, group: &str) -> Arc<GroupStats> {
        topic.find_group(group).unwrap_or_else(|| {
            let mut topics_by_group = lock(&self.topics_by_group);
            let Some(added) = topic.add_group(group, &self.budget) else {
                if !self.uncounted.get_nums.is_used() {
                    skua_coverage::warn!(
                        group,
                        "further groups get no statistics; give the broker more memory"
                    );
                }
                return self.uncounted.clone();
            };
            topics_by_group.insert(group, topic);
            added
        })
    }

    /// Removes the counters of a deleted group.
    pub(crate) fn forget_group(&self, group: &str) {
        let topics = lock(&self.topics_by_group).topics.remove(group).unwrap_or_default();
        topics.iter().filter_map(Weak::upgrade).for_each(|topic| topic.forget_group(group));
    }

    /// Counts stored messages.
    pub(crate) fn put(&self, messages: u64, bytes: u64, now: Millis) {
        self.put.add(messages, now);
        self.put_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Call this from time to time, so that no midnight is missed.
    pub(crate) fn note_day(&self, now: Millis) {
        self.put_days.note(self.user_puts.value(), now);
        self.got_days.note(self.user_gets.value(), now);
    }

    /// Counts a pull that got this many messages.
    pub(crate) fn get(&self, messages: u32, now: Millis) {
        if messages == 0 {
            self.get_missed.add(1, now);
        } else {
            self.get_found.add(1, now);
            self.got.add(u64::from(messages), now);
        }
    }
}

/// The totals at the last two midnights (UTC).
#[derive(Default)]
pub(crate) struct DailyTotals {
    day: AtomicI64,
    yesterday_morning: AtomicU64,
    today_morning: AtomicU64,
}

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

impl DailyTotals {
    /// Notes the total if a new day has begun.
    pub(crate) fn note(&self, total: u64, now: Millis) {
        let day = now.0.div_euclid(DAY_MS);
        if self.day.swap(day, Ordering::Relaxed) != day {
            let before = self.today_morning.swap(total, Ordering::Relaxed);
            self.yesterday_morning.store(before, Ordering::Relaxed);
        }
    }

    pub(crate) fn midnight_totals(&self) -> (u64, u64) {
        let yesterday = self.yesterday_morning.load(Ordering::Relaxed);
        (yesterday, self.today_morning.load(Ordering::Relaxed))
    }
}

/// Messages that were stored in a queue or read from a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traffic {
    pub queue: i32,
    pub messages: u64,
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_rate_is_shown_as_it_is() {
        let rate = Counter::default();
        for second in 0..180 {
            rate.add(5, Millis(second * 1000));
        }
        let shown = rate.rates(Millis(179_500))[1];
        assert!((shown - 5.0).abs() < 0.1, "{shown}");
    }

    #[test]
    fn a_rate_falls_to_nothing_when_events_stop() {
        let rate = Counter::default();
        rate.add(600, Millis(0));
        assert!(rate.rates(Millis(59_999))[1] > 0.0);
        assert_eq!(rate.rates(Millis(180_000))[1], 0.0);
    }

    #[test]
    fn deleted_topics_leave_no_groups_in_the_index() {
        let counters = BrokerCounters::new(MemoryBudget(0), Millis(0));
        for nth in 0..1000 {
            counters.of_group(&Arc::default(), &format!("group-{nth}"));
        }
        assert!(lock(&counters.topics_by_group).topics.len() < 10);
    }

    #[test]
    fn the_counters_of_groups_stay_within_their_budget() {
        let (counters, topic) = (BrokerCounters::new(MemoryBudget(0), Millis(0)), Arc::default());
        let read = |group: &str, queue| {
            counters.of_group(&topic, group).add_to_queue(queue, [1; 3], counters.tick());
            topic.find_group(group)?.queues.windows(queue, 0, counters.tick())
        };
        assert!((0..10_000).any(|queue| read("wide", queue).is_none()));
        assert!(read("wide", 0).is_some() && read("new", 0).is_none());
        counters.forget_group("wide");
        assert!(read("new", 0).is_some());
    }

    #[test]
    fn days_keep_the_totals_of_two_mornings() {
        let days = DailyTotals::default();
        days.note(10, Millis(DAY_MS));
        days.note(15, Millis(DAY_MS + 5));
        days.note(30, Millis(2 * DAY_MS));
        assert_eq!(days.midnight_totals(), (10, 30));
    }
}
