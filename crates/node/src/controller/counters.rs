//! Counts the requests, appends and elections of a controller for its metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use skua_controller::BrokerSetChange;
use skua_protocol::RequestCode;

/// The upper bounds of the histograms, in microseconds.
const LATENCY_BUCKETS_US: [f64; 7] = [1e2, 1e3, 1e4, 1e5, 1e6, 3e6, f64::INFINITY];

/// The results and durations of one kind of work.
#[derive(Default)]
pub struct OperationMetrics {
    succeeded: u64,
    failed: u64,
    by_duration: [u64; LATENCY_BUCKETS_US.len()],
    /// The sum of all durations.
    pub micros: f64,
}

impl OperationMetrics {
    fn add(&mut self, is_success: bool, time: Duration) {
        *(if is_success { &mut self.succeeded } else { &mut self.failed }) += 1;
        let micros = time.as_micros() as f64;
        self.by_duration[LATENCY_BUCKETS_US.partition_point(|bound| *bound < micros)] += 1;
        self.micros += micros;
    }

    pub fn results(&self) -> [(&'static str, u64); 2] {
        [("success", self.succeeded), ("failed", self.failed)]
    }

    /// The upper bound in microseconds and the count of each range of durations.
    pub fn durations(&self) -> Vec<(f64, u64)> {
        LATENCY_BUCKETS_US.into_iter().zip(self.by_duration).collect()
    }
}

#[derive(Default)]
pub struct ControllerMetrics {
    pub requests: BTreeMap<&'static str, OperationMetrics>,
    pub appends: OperationMetrics,
    /// By broker name: the cluster, and the elections without and with a new master.
    pub elections: BTreeMap<String, (String, [u64; 2])>,
}

impl ControllerMetrics {
    pub(super) fn answered(&mut self, code: RequestCode, is_success: bool, time: Duration) {
        self.requests.entry(code.name()).or_default().add(is_success, time);
    }

    pub(super) fn appended(
        &mut self,
        changes: &[BrokerSetChange],
        is_confirmed: bool,
        time: Duration,
    ) {
        self.appends.add(is_confirmed, time);
        for change in changes.iter().filter(|_| is_confirmed) {
            match &change.set {
                None => drop(self.elections.remove(&change.name)),
                Some(set) if change.is_election => {
                    let (cluster, counts) = self.elections.entry(change.name.clone()).or_default();
                    cluster.clone_from(&set.cluster);
                    counts[usize::from(set.master.is_some())] += 1;
                }
                Some(_) => {}
            }
        }
    }
}
