//! The last hour of a measurement, and rates from counters.

use std::sync::Arc;

pub(crate) const HOUR_MS: i64 = 3_600_000;
const SAMPLES_MAX: usize = 61;
/// A rate is an average over at least this time, because consumers commit only every few seconds.
const RATE_WINDOW_MS: i64 = 9_000;

/// Points with their times, the oldest first.
pub(crate) struct TimeSeries<T>(Vec<(i64, Arc<T>)>);

impl<T> Default for TimeSeries<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Clone for TimeSeries<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> TimeSeries<T> {
    /// This history with one more point. If it is full, it loses a point where they are closest.
    pub(crate) fn with(&self, time: i64, point: T) -> Self {
        let kept = self.0.iter().filter(|(at, _)| (time - HOUR_MS..time).contains(at));
        let mut points: Vec<_> = kept.cloned().chain([(time, Arc::new(point))]).collect();
        if points.len() > SAMPLES_MAX
            && let Some(at) = (1..SAMPLES_MAX).min_by_key(|at| points[at + 1].0 - points[at - 1].0)
        {
            points.remove(at);
        }
        Self(points)
    }

    pub(crate) fn times(&self) -> Vec<i64> {
        self.0.iter().map(|(time, _)| *time).collect()
    }

    pub(crate) fn line<V>(&self, value: impl Fn(&T) -> V) -> Vec<V> {
        self.0.iter().map(|(_, point)| value(point)).collect()
    }

    /// The first point at `time` or later.
    pub(crate) fn since(&self, time: i64) -> Option<(i64, &T)> {
        self.0.iter().find(|(at, _)| *at >= time).map(|(at, point)| (*at, &**point))
    }
}

/// A counter and how fast it grows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CounterRate {
    /// Two earlier counts with their times, the older one first.
    marks: [(i64, i64); 2],
    per_second: Option<f64>,
}

impl CounterRate {
    pub(crate) fn after(last: Option<&Self>, count: i64, time: i64) -> Self {
        let now = (count, time);
        // A counter goes back when a broker restarts or offsets are reset.
        let marks = last.map(|last| last.marks).filter(|[_, new]| new.0 <= count && new.1 < time);
        let Some([old, new]) = marks else {
            return Self { marks: [now; 2], per_second: last.and_then(|last| last.per_second) };
        };
        let marks = if time - new.1 < RATE_WINDOW_MS { [old, new] } else { [new, now] };
        let grown = count.saturating_sub(marks[0].0) as f64;
        Self { marks, per_second: Some(grown * 1000.0 / (time - marks[0].1) as f64) }
    }

    /// `None` until there are two measurements.
    pub(crate) fn known(&self) -> Option<f64> {
        self.per_second.map(|rate| (rate * 100.0).round() / 100.0)
    }
}

/// Adds to a sum that is unknown until one of its parts is known.
pub(crate) fn add(sum: &mut Option<f64>, part: Option<f64>) {
    if let Some(part) = part {
        *sum.get_or_insert(0.0) += part;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_covers_the_last_hour_evenly() {
        let history =
            (0..3000).fold(TimeSeries::default(), |history, n| history.with(n * 5000, ()));
        let times = history.times();
        assert!(times.len() <= SAMPLES_MAX && times.last() == Some(&14_995_000));
        assert!((HOUR_MS - 150_000..=HOUR_MS).contains(&(14_995_000 - times[0])));
        assert!(times.windows(2).all(|two| two[1] - two[0] <= 150_000), "{times:?}");
    }

    #[test]
    fn a_rate_is_zero_soon_after_a_burst() {
        let first = CounterRate::after(None, 0, 0);
        let rate = (1..=4).fold(first, |rate, n| CounterRate::after(Some(&rate), 12_000, n * 5000));
        assert_eq!(rate.known(), Some(0.0));
    }

    #[test]
    fn a_counter_that_goes_back_gives_no_negative_rate() {
        let first = CounterRate::after(None, 100, 0);
        let second = CounterRate::after(Some(&first), 600, 5000);
        assert_eq!((first.known(), second.known()), (None, Some(100.0)));
        assert_eq!(CounterRate::after(Some(&second), 0, 10_000).known(), Some(100.0));
    }
}
