//! The progress of delay levels and of the timer, as named numbers in the log.
//!
//! A leader copies the numbers from their owners, and a follower gives them to their owners. Both
//! owners count only deliveries that the group has agreed on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use skua_protocol::Millis;
use skua_protocol::body::{DataVersion, TimerMetric, TimerMetrics};
use skua_protocol::sync::lock;
use skua_store::{Store, TimerCheckpoint};

use crate::delay::DelayLevels;
use crate::table_change::{CONFIGS_PER_RECORD_MAX, DirtyKeys, MetadataRecord, ReplicatedTable};

// These two names sort first, so they are always in the same record.
/// The timer has delivered the slots before this time.
const DELIVERED_UNTIL_KEY: &str = "deliveredUntil";
/// The timer has handled the messages before this queue offset.
const ENQUEUED_OFFSET_KEY: &str = "enqueued";
/// Before the number of a level: the queue offset of its next message.
const DELAY_LEVEL_PREFIX: &str = "level/";
/// Before a topic: the number of its timer messages that wait.
const TIMER_COUNT_PREFIX: &str = "waiting/";

#[derive(Default)]
pub(crate) struct DeliveryProgress {
    state: Mutex<ProgressState>,
    /// Held during a sample, so that older counts do not replace newer ones.
    sampling: Mutex<()>,
}

#[derive(Default)]
struct ProgressState {
    numbers: BTreeMap<String, i64>,
    journal: DirtyKeys,
    /// The number of messages in the wheel at the last sample.
    in_wheel: Option<i64>,
    /// The owners have not got these numbers yet.
    is_new: bool,
    /// The timer has all counts from the log, except those with these names. `None` if it may have
    /// other counts.
    unpublished: Option<BTreeSet<String>>,
}

impl ProgressState {
    fn get(&self, name: &str) -> i64 {
        self.numbers.get(name).copied().unwrap_or(0)
    }

    fn set(&mut self, name: &str, number: i64) {
        if self.get(name) != number {
            self.journal.note(name);
            self.put(name.to_owned(), number);
        }
    }

    /// Zero needs no entry.
    fn put(&mut self, name: String, number: i64) {
        if number == 0 {
            self.numbers.remove(&name);
        } else {
            self.numbers.insert(name, number);
        }
    }

    fn waiting(&self) -> impl Iterator<Item = (&str, i64)> {
        self.numbers
            .iter()
            .filter_map(|(name, count)| Some((name.strip_prefix(TIMER_COUNT_PREFIX)?, *count)))
    }
}

impl DeliveryProgress {
    /// Notes the progress of this leader.
    pub(crate) fn sample(&self, delay: &DelayLevels, store: &Store) {
        let _sampling = lock(&self.sampling);
        let timer = store.timer_progress().filter(|(timer, _)| timer.queue_offset > 0);
        let mut state = lock(&self.state);
        for (level, next) in delay.offsets() {
            state.set(&format!("{DELAY_LEVEL_PREFIX}{level}"), next);
        }
        state.unpublished = None;
        let Some((timer, in_wheel)) = timer else { return };
        let is_first = state.in_wheel.is_none();
        // Time also passes empty slots. That is not noted, so that an idle log does not grow.
        if state.in_wheel.replace(in_wheel) == Some(in_wheel)
            && timer.queue_offset == state.get(ENQUEUED_OFFSET_KEY)
            && timer.last_read_time >= state.get(DELIVERED_UNTIL_KEY)
        {
            return;
        }
        state.set(DELIVERED_UNTIL_KEY, timer.last_read_time);
        state.set(ENQUEUED_OFFSET_KEY, timer.queue_offset);
        let mut counts = BTreeMap::new();
        if is_first {
            counts.extend(state.waiting().map(|(topic, _)| (topic.to_owned(), 0)));
        }
        // Requests need this lock, and the timer may wait for the disk.
        drop(state);
        counts.extend(store.take_changed_timer_counts());
        if is_first {
            let metrics = store.timer_metrics().unwrap_or_default().timing_count;
            counts.extend(metrics.into_iter().map(|(topic, metric)| (topic, metric.count)));
        }
        let mut state = lock(&self.state);
        for (topic, count) in counts {
            state.set(&format!("{TIMER_COUNT_PREFIX}{topic}"), count);
        }
    }

    /// Gives the numbers from the log to their owners. May wait for the disk.
    pub(crate) fn publish(&self, delay: &DelayLevels, store: &Store, now: Millis) {
        let mut state = lock(&self.state);
        if !std::mem::take(&mut state.is_new) {
            return;
        }
        delay.follow(|level| state.get(&format!("{DELAY_LEVEL_PREFIX}{level}")), now);
        let (last_read_time, master_queue_offset) =
            (state.get(DELIVERED_UNTIL_KEY), state.get(ENQUEUED_OFFSET_KEY));
        if master_queue_offset <= 0 {
            return;
        }
        let names = state.unpublished.replace(BTreeSet::new());
        let counts: Vec<_> = match &names {
            Some(names) => {
                let count = |it: &String| {
                    Some((it.strip_prefix(TIMER_COUNT_PREFIX)?.to_owned(), state.get(it)))
                };
                names.iter().filter_map(count).collect()
            }
            None => state.waiting().map(|(topic, count)| (topic.to_owned(), count)).collect(),
        };
        drop(state);
        let timer = TimerCheckpoint { last_read_time, master_queue_offset, ..<_>::default() };
        if let Err(error) = store.follow_timer(timer, now) {
            skua_coverage::warn!(%error, "the timer does not have the leader's progress yet");
            lock(&self.state).is_new = true;
        }
        if names.is_some() {
            return store.follow_timer_counts(&counts, now);
        }
        let metric = |(topic, count)| (topic, TimerMetric { count, time_stamp: now.0 });
        let timing_count = counts.into_iter().map(metric).collect();
        store.follow_timer_metrics(TimerMetrics {
            data_version: DataVersion::new(now),
            timing_count,
        });
    }
}

impl ReplicatedTable for DeliveryProgress {
    fn note_entry(&self, name: &str) {
        lock(&self.state).journal.note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.state).journal.is_empty()
    }

    fn entry_names(&self) -> Vec<String> {
        lock(&self.state).numbers.keys().cloned().collect()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let ProgressState { numbers, journal, .. } = &mut *lock(&self.state);
        let number = |name: &str| numbers.get(name).copied();
        change.progress = journal.take(DataVersion::default(), CONFIGS_PER_RECORD_MAX, number);
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.state).journal.put_back(change.progress.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.progress.take() else { return };
        let mut state = lock(&self.state);
        state.journal.replaced_by(&logged);
        if logged.is_whole {
            state.numbers.clear();
            state.unpublished = None;
        }
        for (name, number) in logged.entries {
            state.unpublished.iter_mut().for_each(|names| _ = names.insert(name.clone()));
            state.put(name, number.unwrap_or(0));
        }
        (state.is_new, state.in_wheel) = (true, None);
    }
}
