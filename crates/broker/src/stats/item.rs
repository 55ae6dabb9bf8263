//! Counters with RocketMQ's windows (Java: `StatsItem`): the last minute, hour and day.
//!
//! Java samples every counter every ten seconds. Here the first addition in a tick notes the sums
//! before it, so a counter that nobody uses costs no time.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use skua_protocol::body::{BrokerStats, BrokerStatsItem};
use skua_protocol::sync::lock;

/// The length of a tick.
pub(crate) const TICK_MS: i64 = 10_000;

/// The number of whole ticks since the broker's start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TickCount(pub u32);

/// The ticks between two samples of a window, and its number of samples.
#[derive(Clone, Copy)]
struct WindowSpec {
    ticks: u32,
    samples: u32,
}

const MINUTE_WINDOW: WindowSpec = WindowSpec { ticks: 1, samples: 6 };
const HOUR_WINDOW: WindowSpec = WindowSpec { ticks: 60, samples: 6 };
const DAY_WINDOW: WindowSpec = WindowSpec { ticks: 360, samples: 24 };

impl WindowSpec {
    /// Whether the window needs a sample at the start of a tick after `after` and up to `until`, now or
    /// later.
    fn needs(self, after: u32, until: u32, TickCount(now): TickCount) -> bool {
        let newest = until / self.ticks;
        newest > after / self.ticks && newest + self.samples >= now / self.ticks
    }
}

/// `N` sums of values that are added together, and how many additions there were.
pub(crate) struct StatsItem<const N: usize = 1> {
    values: [AtomicU64; N],
    times: AtomicU64,
    /// The tick after that of the last addition; 0 before the first.
    next_tick: AtomicU32,
    history: Mutex<SampleHistory<N>>,
}

#[derive(Clone, Copy)]
struct StatsTotals<const N: usize> {
    values: [u64; N],
    times: u64,
}

#[derive(Default)]
struct SampleHistory<const N: usize> {
    /// The tick of the first addition.
    first: u32,
    /// Later ticks with additions, and the sums at their start. Has only those that a window needs.
    samples: Vec<(u32, StatsTotals<N>)>,
}

impl<const N: usize> Default for StatsItem<N> {
    fn default() -> Self {
        Self {
            values: std::array::from_fn(|_| AtomicU64::new(0)),
            times: AtomicU64::new(0),
            next_tick: AtomicU32::new(0),
            history: Mutex::default(),
        }
    }
}

impl<const N: usize> StatsItem<N> {
    pub(crate) fn add(&self, values: [u64; N], times: u64, now: TickCount) {
        if self.next_tick.load(Ordering::Acquire) <= now.0 {
            self.begin_tick(now);
        }
        // An atomic addition of 0 costs as much as any other, and each send has several.
        for (sum, more) in self.values.iter().zip(values).chain([(&self.times, times)]) {
            if more > 0 {
                sum.fetch_add(more, Ordering::Relaxed);
            }
        }
    }

    #[cold]
    fn begin_tick(&self, now: TickCount) {
        let SampleHistory { first, samples } = &mut *lock(&self.history);
        match self.next_tick.load(Ordering::Relaxed) {
            0 => *first = now.0,
            next if next > now.0 => return,
            _ => {
                let mut after = *first;
                samples.retain(|(tick, _)| {
                    let after = std::mem::replace(&mut after, *tick);
                    [MINUTE_WINDOW, HOUR_WINDOW, DAY_WINDOW]
                        .iter()
                        .any(|span| span.needs(after, *tick, now))
                });
                // There may be a million counters, so none keeps room for later samples.
                samples.reserve_exact(1);
                samples.push((now.0, self.totals()));
            }
        }
        self.next_tick.store(now.0 + 1, Ordering::Release);
    }

    /// Whether anything was ever counted. Java creates the item with the first value.
    pub(crate) fn is_used(&self) -> bool {
        self.next_tick.load(Ordering::Relaxed) > 0
    }

    fn totals(&self) -> StatsTotals<N> {
        let values = self.values.each_ref().map(|value| value.load(Ordering::Relaxed));
        StatsTotals { values, times: self.times.load(Ordering::Relaxed) }
    }

    /// The windows of the sum with the index `nth`; `None` if nothing was counted.
    pub(crate) fn windows(&self, nth: usize, now: TickCount) -> Option<BrokerStats> {
        self.is_used().then(|| BrokerStats {
            stats_minute: self.window(nth, MINUTE_WINDOW, now),
            stats_hour: self.window(nth, HOUR_WINDOW, now),
            stats_day: self.window(nth, DAY_WINDOW, now),
        })
    }

    /// The sums at the start of a tick for which a window keeps a sample.
    fn totals_at(&self, history: &SampleHistory<N>, tick: u32) -> StatsTotals<N> {
        if tick <= history.first {
            return StatsTotals { values: [0; N], times: 0 };
        }
        let later = history.samples.iter().find(|(at, _)| *at >= tick);
        later.map_or_else(|| self.totals(), |(_, totals)| *totals)
    }

    fn window(&self, nth: usize, span: WindowSpec, TickCount(now): TickCount) -> BrokerStatsItem {
        let history = lock(&self.history);
        // The window begins at the last sample before the first addition, if that is later.
        let last = now / span.ticks;
        let begin = (history.first / span.ticks).max(last.saturating_sub(span.samples));
        if begin >= last {
            return BrokerStatsItem::default();
        }
        let [from, to] = [begin, last].map(|sample| self.totals_at(&history, sample * span.ticks));
        let value = (to.values[nth] - from.values[nth]) as f64;
        let times = to.times - from.times;
        let ms = i64::from((last - begin) * span.ticks) * TICK_MS;
        BrokerStatsItem {
            sum: value as i64,
            tps: value * 1000.0 / ms as f64,
            avgpt: if times > 0 { value / times as f64 } else { 0.0 },
        }
    }
}

impl StatsItem {
    pub(crate) fn value(&self) -> u64 {
        self.values[0].load(Ordering::Relaxed)
    }

    /// The sum of the last minute and of the current tick.
    pub(crate) fn in_last_minute(&self, TickCount(now): TickCount) -> u64 {
        let before =
            self.totals_at(&lock(&self.history), now.saturating_sub(MINUTE_WINDOW.samples));
        self.value().saturating_sub(before.values[0])
    }

    pub(crate) fn is_used_in_last_hour(&self, TickCount(now): TickCount) -> bool {
        self.is_used()
            && self.next_tick.load(Ordering::Relaxed) + HOUR_WINDOW.ticks * HOUR_WINDOW.samples
                > now
    }

    /// The value per second in the last minute.
    pub(crate) fn per_second(&self, now: TickCount) -> f64 {
        self.window(0, MINUTE_WINDOW, now).tps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(item: &StatsItem, tick: u32) -> BrokerStats {
        item.windows(0, TickCount(tick)).expect("it is used")
    }

    #[test]
    fn a_minute_is_six_samples_and_the_first_counts_from_ten_seconds_before() {
        let item = StatsItem::default();
        assert_eq!(item.windows(0, TickCount(6)), None);
        item.add([50], 5, TickCount(6));
        assert_eq!(at(&item, 6), BrokerStats::default(), "there is no sample yet");
        let shown = at(&item, 7).stats_minute;
        assert_eq!((shown.sum, shown.tps, shown.avgpt), (50, 5.0, 10.0));
        item.add([60], 1, TickCount(12));
        let shown = at(&item, 12).stats_minute;
        assert_eq!((shown.sum, shown.tps), (50, 50.0 / 60.0));
        let shown = at(&item, 13).stats_minute;
        assert_eq!((shown.sum, shown.tps, shown.avgpt), (60, 1.0, 60.0));
        assert_eq!(at(&item, 19).stats_minute, BrokerStatsItem::default());
    }

    #[test]
    fn the_last_minute_includes_the_current_tick() {
        let item = StatsItem::default();
        item.add([5], 1, TickCount(3));
        assert_eq!(item.in_last_minute(TickCount(3)), 5);
        item.add([2], 1, TickCount(8));
        assert_eq!([9, 10, 15].map(|now| item.in_last_minute(TickCount(now))), [7, 2, 0]);
        assert!(
            item.is_used_in_last_hour(TickCount(300)) && !item.is_used_in_last_hour(TickCount(400))
        );
    }

    #[test]
    fn hours_and_days_begin_at_their_own_samples() {
        let item = StatsItem::default();
        item.add([600], 1, TickCount(58));
        assert_eq!(at(&item, 59).stats_hour, BrokerStatsItem::default());
        let shown = at(&item, 61);
        assert_eq!((shown.stats_hour.sum, shown.stats_hour.tps), (600, 1.0));
        assert_eq!(shown.stats_day, BrokerStatsItem::default());
        assert_eq!(at(&item, 360).stats_day.sum, 600);
        let shown = at(&item, 360 * 30);
        assert_eq!((shown.stats_hour.sum, shown.stats_day.sum), (0, 0));
    }

    #[test]
    fn few_samples_give_the_same_windows_as_all_additions() {
        for step in [1, 7, 61, 500] {
            let item = StatsItem::default();
            for now in 0..360 * 27 {
                if now % step == 0 {
                    item.add([1], 1, TickCount(now));
                }
                for span in [MINUTE_WINDOW, HOUR_WINDOW, DAY_WINDOW] {
                    let last = now / span.ticks;
                    let before = |sample: u32| (sample * span.ticks).div_ceil(step);
                    let sum = before(last) - before(last.saturating_sub(span.samples));
                    assert_eq!(
                        item.window(0, span, TickCount(now)).sum,
                        i64::from(sum),
                        "{step} {now}"
                    );
                }
                assert!(lock(&item.history).samples.len() <= 40);
            }
        }
    }
}
