//! Estimates when the disk will be full, and when a file will be deleted, from the growth of the log.

use std::collections::VecDeque;

use skua_protocol::Millis;

use super::RetentionPolicy;

/// The rate is that of this many milliseconds. So it is right one minute after the load has changed.
const RATE_WINDOW_MS: i64 = 55_000;
/// Minimum milliseconds between two samples, because shorter times give no useful rate.
const SAMPLE_INTERVAL_MS: i64 = 5000;
/// In every time zone, an hour begins at a multiple of this.
const QUARTER_HOUR_MS: i64 = 15 * 60_000;

/// The growth rate of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct GrowthForecast {
    /// The ends of the log, the oldest first.
    samples: VecDeque<(Millis, u64)>,
}

impl GrowthForecast {
    /// Records the end of the log at `now`.
    pub(crate) fn note(&mut self, now: Millis, end: u64) {
        match self.samples.back().map(|(then, _)| now.since(*then)) {
            // The clock was set back.
            Some(..0) => self.samples.clear(),
            Some(0..SAMPLE_INTERVAL_MS) => return,
            _ => {}
        }
        self.samples.push_back((now, end));
        while self.samples.len() > 2 && now.since(self.samples[0].0) > RATE_WINDOW_MS {
            self.samples.pop_front();
        }
    }

    pub(crate) fn bytes_per_second(&self) -> u64 {
        let (Some(first), Some(last)) = (self.samples.front(), self.samples.back()) else {
            return 0;
        };
        let passed_ms = last.0.since(first.0).max(1) as f64;
        (last.1.saturating_sub(first.1) as f64 * 1000.0 / passed_ms) as u64
    }

    /// Returns the seconds until this many more bytes are written; `None` if the log does not grow.
    pub(crate) fn seconds_for(&self, bytes: u64) -> Option<u64> {
        bytes.checked_div(self.bytes_per_second())
    }
}

/// Returns the first time from `from` on that is in one of the hours of `deleteWhen`.
pub(crate) fn next_delete_hour(
    rules: &RetentionPolicy,
    from: Millis,
    local_hour: impl Fn(Millis) -> u8,
) -> Option<Millis> {
    let quarter = from.0.div_euclid(QUARTER_HOUR_MS);
    let mut times =
        (0..=100).map(|nth| from.max(Millis((quarter + nth).saturating_mul(QUARTER_HOUR_MS))));
    times.find(|time| rules.delete_hours.contains(&local_hour(*time)))
}
