//! Compares the load of a connection with its limits, and reports it to the metrics.

use std::sync::atomic::Ordering::Relaxed;

use super::Connection;
use crate::Metrics;

/// Counts of one wake-up, added to the shared metrics at its end.
#[derive(Default)]
pub(super) struct Tally {
    pub requests: u64,
    pub one_way: u64,
    pub answers: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// The value that this connection last added to the gauge.
    pub in_flight_shown: u64,
}

impl Connection {
    pub(super) fn requests_in_flight(&self) -> usize {
        self.under_way.len() + self.blocking_waiting.len()
    }

    pub(super) fn requests_full(&self) -> bool {
        self.requests_in_flight() >= self.limits().requests_in_flight_max
            || self.bytes_in_flight >= self.limits().request_bytes_in_flight_max
    }

    pub(super) fn answers_full(&self) -> bool {
        self.write.held() >= self.limits().answer_bytes_queued_max
            || self.over_total && !self.write.is_empty()
    }

    pub(super) fn set_paused(&mut self, paused: bool) {
        if paused == self.paused {
            return;
        }
        self.paused = paused;
        Metrics::shift(&self.metrics().connections_paused_now, (!paused).into(), paused.into());
        Metrics::add(&self.metrics().pauses, paused.into());
    }

    /// Adds the counts of this wake-up to the shared metrics.
    pub(super) fn account(&mut self) {
        let tally = std::mem::take(&mut self.tally);
        self.show_buffered((self.write.held() + self.read.held()) as u64);
        let in_flight = self.requests_in_flight() as u64;
        let metrics = self.metrics();
        Metrics::add(&metrics.requests, tally.requests);
        Metrics::add(&metrics.one_way_requests, tally.one_way);
        Metrics::add(&metrics.answers, tally.answers);
        Metrics::add(&metrics.bytes_in, tally.bytes_in);
        Metrics::add(&metrics.bytes_out, tally.bytes_out);
        Metrics::shift(&metrics.requests_in_flight_now, tally.in_flight_shown, in_flight);
        self.tally.in_flight_shown = in_flight;
    }

    pub(super) fn show_buffered(&self, buffered: u64) {
        let usage = &self.link().usage;
        if buffered == 0 && usage.buffered.load(Relaxed) == 0 {
            return;
        }
        let still = self.last_progress.elapsed().as_millis() as u64;
        usage.moved.store(self.shared().clock().saturating_sub(still), Relaxed);
        let before = usage.buffered.swap(buffered, Relaxed);
        Metrics::shift(&self.metrics().buffered_bytes_now, before, buffered);
    }
}
