//! Counters of the connections of one server or client.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use skua_protocol::latency::LatencyHistogram;

/// Requests of one kind that ended in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestMetricKey {
    pub request_code: i32,
    pub response_code: i32,
    pub is_one_way: bool,
    /// The handler answered later, for example because it waited for a message or a slave.
    pub has_waited: bool,
}

/// Counters only grow. Gauges, named `…_now`, go up and down.
#[derive(Debug, Default)]
pub struct RemotingMetrics {
    pub connections_now: AtomicU64,
    pub connections_accepted: AtomicU64,
    /// Closed at once because `TransportLimits::connections_max` was reached.
    pub connections_refused: AtomicU64,
    /// Connections that are not read because a limit is reached.
    pub connections_paused_now: AtomicU64,
    pub requests: AtomicU64,
    pub requests_in_flight_now: AtomicU64,
    /// Requests that wait for a thread of the blocking pool.
    pub requests_queued_now: AtomicU64,
    /// The times from reading requests to answering them. Unknown request codes are left out.
    pub times: Mutex<BTreeMap<RequestMetricKey, LatencyHistogram>>,
    /// Answers to requests of the other side.
    pub answers: AtomicU64,
    /// Answers of the other side that no call waited for.
    pub late_answers: AtomicU64,
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
    /// Bytes of queued answers and of unfinished long frames.
    pub buffered_bytes_now: AtomicU64,
    /// Requests answered SYSTEM_BUSY because too many blocking jobs were waiting.
    pub overloads: AtomicU64,
    /// See [`WorkerTime::waits`](crate::WorkerTime::waits).
    pub worker_waits: Arc<AtomicU64>,
    /// Connections closed because of invalid input.
    pub bad_input: AtomicU64,
    pub idle_closes: AtomicU64,
    /// Completed TLS handshakes.
    pub tls_handshakes: AtomicU64,
    /// Connections closed because TLS failed, was refused, or was required.
    pub tls_failures: AtomicU64,
}

impl RemotingMetrics {
    pub(crate) fn add(counter: &AtomicU64, n: u64) {
        if n != 0 {
            counter.fetch_add(n, Relaxed);
        }
    }

    /// Changes a gauge by the difference between the `before` and `after` of one connection.
    pub(crate) fn shift(gauge: &AtomicU64, before: u64, after: u64) {
        if after > before {
            gauge.fetch_add(after - before, Relaxed);
        } else if before > after {
            gauge.fetch_sub(before - after, Relaxed);
        }
    }
}
