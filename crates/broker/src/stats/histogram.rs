//! Histograms with the ranges of RocketMQ's exporter.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use smallvec::SmallVec;

/// The upper bounds of all ranges but the last.
type BucketBounds = [u64; 6];

pub(crate) const MESSAGE_BYTES_BUCKETS: BucketBounds =
    [1 << 10, 4 << 10, 512 << 10, 1 << 20, 2 << 20, 4 << 20];
pub(crate) const DELAY_SECONDS_BUCKETS: BucketBounds =
    [60, 600, 3600, 12 * 3600, 24 * 3600, 72 * 3600];
pub(crate) const TRANSACTION_SECONDS_BUCKETS: BucketBounds =
    [5, 60, 600, 3600, 12 * 3600, 24 * 3600];

/// The bounds are not stored, because every topic has histograms.
#[derive(Default)]
pub(crate) struct Histogram {
    counts: [AtomicU64; 7],
    sum: AtomicU64,
}

/// How many values were in each range: the value of a histogram.
#[derive(Clone, Debug, PartialEq)]
pub struct Distribution {
    /// The upper bound of each range, and the number of values in it. The last bound is infinite.
    pub ranges: SmallVec<[(f64, u64); 7]>,
    pub sum: f64,
}

impl Distribution {
    pub fn count(&self) -> u64 {
        self.ranges.iter().map(|(_, count)| count).sum()
    }
}

impl Histogram {
    pub(crate) fn add(&self, bounds: &BucketBounds, value: u64) {
        self.counts[bounds.partition_point(|bound| *bound < value)].fetch_add(1, Relaxed);
        self.sum.fetch_add(value, Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.counts.iter().map(|count| count.load(Relaxed)).sum()
    }

    pub(crate) fn read(&self, bounds: &BucketBounds) -> Distribution {
        let bounds = bounds.iter().map(|bound| *bound as f64).chain([f64::INFINITY]);
        let counts = self.counts.iter().map(|count| count.load(Relaxed));
        Distribution { ranges: bounds.zip(counts).collect(), sum: self.sum.load(Relaxed) as f64 }
    }
}
