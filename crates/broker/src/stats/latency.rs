//! The latency of requests in RocketMQ's steps (Java: `StoreStatsService`).

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use skua_protocol::sync::lock;

/// The upper ends of the steps in milliseconds, with Java's names.
const LATENCY_BUCKETS: [(u64, &str); 13] = [
    (0, "[<=0ms]"),
    (10, "[0~10ms]"),
    (50, "[10~50ms]"),
    (100, "[50~100ms]"),
    (200, "[100~200ms]"),
    (500, "[200~500ms]"),
    (1_000, "[500ms~1s]"),
    (2_000, "[1~2s]"),
    (3_000, "[2~3s]"),
    (4_000, "[3~4s]"),
    (5_000, "[4~5s]"),
    (10_000, "[5~10s]"),
    (u64::MAX, "[10s~]"),
];

#[derive(Default)]
pub(crate) struct LatencyHistogram {
    counts: [AtomicU64; LATENCY_BUCKETS.len()],
    last_minute: Mutex<Option<[u64; LATENCY_BUCKETS.len()]>>,
    max_ms: AtomicU64,
}

impl LatencyHistogram {
    pub(crate) fn add(&self, ms: u64) {
        let step = LATENCY_BUCKETS.partition_point(|(end, _)| *end < ms);
        self.counts[step].fetch_add(1, Ordering::Relaxed);
        if ms > self.max_ms() {
            self.max_ms.fetch_max(ms, Ordering::Relaxed);
        }
    }

    /// Begins new counts, as Java does each minute. RocketMQ's exporter fails on counts above 2³¹.
    pub(crate) fn end_minute(&self) {
        let counts = self.counts.each_ref().map(|count| count.swap(0, Ordering::Relaxed));
        *lock(&self.last_minute) = Some(counts);
    }

    /// The counts of the last whole minute, or those since the start.
    fn shown(&self) -> [u64; LATENCY_BUCKETS.len()] {
        let running = || self.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        lock(&self.last_minute).unwrap_or_else(running)
    }

    pub(crate) fn max_ms(&self) -> u64 {
        self.max_ms.load(Ordering::Relaxed)
    }

    /// `[<=0ms]:5 [0~10ms]:0 …`
    pub(crate) fn distribution(&self) -> String {
        let counts = self.shown();
        let steps =
            LATENCY_BUCKETS.iter().zip(counts).map(|((_, name), count)| format!("{name}:{count}"));
        steps.collect::<Vec<_>>().join(" ")
    }

    /// The milliseconds in which this share of the requests was served, as precise as the steps
    /// are.
    pub(crate) fn within(&self, share: f64) -> f64 {
        let counts = self.shown();
        let wanted = (counts.iter().sum::<u64>() as f64 * share).ceil();
        let mut done = 0;
        for ((end, _), count) in LATENCY_BUCKETS.iter().zip(counts) {
            done += count;
            if done as f64 >= wanted {
                return (*end).min(self.max_ms()) as f64;
            }
        }
        self.max_ms() as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_fall_into_javas_steps() {
        let latencies = LatencyHistogram::default();
        assert_eq!((latencies.max_ms(), latencies.within(0.99)), (0, 0.0));
        for ms in [0, 0, 0, 7, 10, 11, 12_000] {
            latencies.add(ms);
        }
        let text = latencies.distribution();
        assert!(text.starts_with("[<=0ms]:3 [0~10ms]:2 [10~50ms]:1 "), "{text}");
        assert!(text.ends_with(" [10s~]:1"), "{text}");
        assert_eq!((latencies.within(0.5), latencies.within(0.99)), (10.0, 12_000.0));
        assert_eq!(latencies.max_ms(), 12_000);
        latencies.end_minute();
        latencies.add(0);
        assert_eq!(latencies.distribution(), text);
        latencies.end_minute();
        assert!(latencies.distribution().starts_with("[<=0ms]:1 [0~10ms]:0 "));
    }
}
