//! How long requests took, in the ranges of RocketMQ's metric `rpc_latency`.

/// Upper bounds of the ranges in [`LatencyHistogram`], in milliseconds (Java: `RemotingMetricsManager`).
pub const LATENCY_BUCKETS_MS: [i64; 9] = [1, 3, 5, 7, 10, 100, 1000, 2000, 3000];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatencyHistogram {
    /// The number of requests in each range of [`LATENCY_BUCKETS_MS`]. The last range has all that took longer.
    pub ranges: [u64; LATENCY_BUCKETS_MS.len() + 1],
    pub sum_ms: i64,
}

impl LatencyHistogram {
    /// Counts requests that each took `took_ms`.
    pub fn add(&mut self, requests: u32, took_ms: i64) {
        self.ranges[LATENCY_BUCKETS_MS.partition_point(|bound| *bound < took_ms)] +=
            u64::from(requests);
        self.sum_ms += took_ms.max(0) * i64::from(requests);
    }

    pub fn merge(&mut self, other: &Self) {
        self.ranges.iter_mut().zip(other.ranges).for_each(|(own, more)| *own += more);
        self.sum_ms += other.sum_ms;
    }
}
