//! Compares the load of a connection with its limits, and reports it to the metrics.

use skua_protocol::RequestCode;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::sync::lock;
use tokio::time::Instant;

use super::Connection;
use super::memory::MemoryUsage;
use crate::in_flight::ResponseContext;
use crate::worker_time::TimeSlice;
use crate::{PROGRESS_BYTES, RemotingMetrics, RequestMetricKey};

/// Counts of one wake-up, added to the shared metrics at its end.
#[derive(Default)]
pub(super) struct LocalCounters {
    pub requests: u64,
    pub answers: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// The time for new requests, and the time for those in flight. Neither can starve the other.
    pub frames: TimeSlice,
    pub futures: TimeSlice,
    /// True if no signature had shown the user when this wake-up began.
    pub was_anonymous: bool,
    /// The values that this connection last added to the gauges.
    pub in_flight_shown: u64,
    buffered_shown: u64,
    series: Option<RequestBatchTiming>,
}

/// Equal requests that were read together and answered one after the other. They are timed once, so
/// that a single request costs neither a look at the clock nor a lock.
struct RequestBatchTiming {
    exchange: RequestMetricKey,
    read_at: Instant,
    requests: u32,
}

impl Connection {
    pub(super) fn count_answer(&mut self, ticket: &ResponseContext, response_code: i32) {
        let ResponseContext {
            code: request_code, one_way: is_one_way, has_waited, read_at, ..
        } = *ticket;
        let exchange = RequestMetricKey { request_code, response_code, is_one_way, has_waited };
        match &mut self.tally.series {
            Some(last) if last.exchange == exchange && last.read_at == read_at => {
                last.requests += 1
            }
            last => {
                let ended = last.replace(RequestBatchTiming { exchange, read_at, requests: 1 });
                self.count_series(ended);
            }
        }
    }

    fn count_series(&self, series: Option<RequestBatchTiming>) {
        let Some(RequestBatchTiming { exchange, read_at, requests }) = series else { return };
        // Only known codes are counted, so that a client cannot make the table grow.
        if self.shared().is_server && RequestCode::from_i32(exchange.request_code).is_some() {
            let took_ms = read_at.elapsed().as_millis() as i64;
            lock(&self.metrics().times).entry(exchange).or_default().add(requests, took_ms);
        }
    }

    pub(super) fn count_drip(&mut self, now: Instant) {
        if self.dripped >= PROGRESS_BYTES {
            self.dripped = 0;
            self.last_progress = now;
        }
    }

    pub(super) fn requests_in_flight(&self) -> usize {
        self.under_way.len()
            + self.long_answers.len()
            + self.blocking_waiting.len()
            + usize::from(self.deferred.is_some())
    }

    pub(super) fn requests_full(&self) -> bool {
        self.requests_in_flight() >= self.limits().requests_in_flight_max
            || self.memory.is_full(self.limits().request_bytes_in_flight_max)
            || self.deferred.is_some()
            || self.worker_turn.is_some()
    }

    pub(super) fn answers_full(&self) -> bool {
        self.write.held() >= self.limits().answer_bytes_queued_max
            || self.lacks_answer_room && !self.write.is_empty()
    }

    pub(super) fn set_paused(&mut self, paused: bool) {
        if paused == self.paused {
            return;
        }
        self.paused = paused;
        RemotingMetrics::shift(
            &self.metrics().connections_paused_now,
            (!paused).into(),
            paused.into(),
        );
    }

    /// Adds the counts of this wake-up to the shared metrics.
    pub(super) fn account(&mut self, now: Instant) {
        let (read, queued) = (self.read.held() as u64, self.write.held() as u64);
        let held =
            MemoryUsage { read, queued, written: self.tally.bytes_out, is_paused: self.paused };
        self.memory.end(&self.registration, held, now);
        self.show_buffered(read + queued);
        let buffered_shown = self.tally.buffered_shown;
        let tally = std::mem::replace(
            &mut self.tally,
            LocalCounters { buffered_shown, ..LocalCounters::default() },
        );
        self.count_series(tally.series);
        if self.shared().is_server {
            let worker_time = &self.shared().worker_time;
            worker_time.count(|| self.peer.holder(), now);
            // Each new connection of a user would else have one time slice without a turn.
            if tally.was_anonymous && self.link().has_user() {
                worker_time.count(|| QuotaOwner::at(self.peer.remote_addr().ip()), now);
            }
        }
        let in_flight = self.requests_in_flight() as u64;
        let metrics = self.metrics();
        RemotingMetrics::add(&metrics.requests, tally.requests);
        RemotingMetrics::add(&metrics.answers, tally.answers);
        RemotingMetrics::add(&metrics.bytes_in, tally.bytes_in);
        RemotingMetrics::add(&metrics.bytes_out, tally.bytes_out);
        RemotingMetrics::shift(&metrics.requests_in_flight_now, tally.in_flight_shown, in_flight);
        self.tally.in_flight_shown = in_flight;
    }

    pub(super) fn show_buffered(&mut self, buffered: u64) {
        let before = std::mem::replace(&mut self.tally.buffered_shown, buffered);
        RemotingMetrics::shift(&self.metrics().buffered_bytes_now, before, buffered);
    }
}
