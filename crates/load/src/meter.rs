//! The clock and the counts that all benchmarks share: rates, and percentiles of times.

use std::fmt;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::Serialize;

/// Counts operations and their bytes from its start.
#[derive(Debug)]
pub struct ThroughputMeter {
    started: Instant,
    pub count: u64,
    pub bytes: u64,
}

impl ThroughputMeter {
    pub fn start() -> Self {
        Self { started: Instant::now(), count: 0, bytes: 0 }
    }

    pub fn is_within(&self, duration: Duration) -> bool {
        self.started.elapsed() < duration
    }

    pub fn add(&mut self, count: u64, bytes: u64) {
        self.count += count;
        self.bytes += bytes;
    }

    pub fn speed(&self) -> Throughput {
        Throughput::of(self.count, self.bytes, self.started.elapsed())
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Throughput {
    pub per_second: f64,
    pub bytes_per_second: f64,
}

impl Throughput {
    pub(crate) fn of(count: u64, bytes: u64, measured: Duration) -> Self {
        let seconds = measured.as_secs_f64().max(1e-9);
        Self { per_second: count as f64 / seconds, bytes_per_second: bytes as f64 / seconds }
    }
}

/// A histogram of times in nanoseconds up to a minute, with three significant digits.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000_000, 3).expect("these constants are within its bounds")
}

/// Percentiles in milliseconds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Latency {
    pub mean: f64,
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
    pub p9999: f64,
    pub max: f64,
}

impl Latency {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Option<Self> {
        if histogram.is_empty() {
            return None;
        }
        let at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e6;
        Some(Self {
            mean: histogram.mean() / 1e6,
            p50: at(0.5),
            p99: at(0.99),
            p999: at(0.999),
            p9999: at(0.9999),
            max: histogram.max() as f64 / 1e6,
        })
    }
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { mean, p50, p99, p999, p9999, max } = self;
        write!(
            f,
            "mean {mean:.3}  p50 {p50:.3}  p99 {p99:.3}  p99.9 {p999:.3}  p99.99 {p9999:.3}  \
             max {max:.3} ms"
        )
    }
}
