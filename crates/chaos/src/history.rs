//! Collects the events of all threads for the checker.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use skua_checker::{Anomaly, Event, EventKind, Impairment};

use crate::system::{lock, unix_ms};

pub(crate) struct History {
    /// A history uses the wall clock, because brokers do so for delays and invisible times.
    pub start_unix_ms: i64,
    events: Mutex<Vec<Event>>,
    acknowledged: Condvar,
}

impl History {
    pub(crate) fn new() -> Self {
        Self { start_unix_ms: unix_ms(), events: Mutex::default(), acknowledged: Condvar::new() }
    }

    pub(crate) fn now(&self) -> i64 {
        unix_ms() - self.start_unix_ms
    }

    pub(crate) fn record(&self, what: EventKind) {
        let mut events = lock(&self.events);
        if matches!(what, EventKind::Acknowledged { .. }) {
            self.acknowledged.notify_all();
        }
        events.push(Event { at: self.now(), what });
    }

    /// Records something that no fault allows.
    pub(crate) fn report(&self, anomaly: Anomaly, details: impl Into<String>) {
        self.record(EventKind::Observed { anomaly, details: details.into() });
    }

    /// Records a fault that ends now. Its real length is not known earlier.
    pub(crate) fn record_impairment(&self, machine: &str, how: Impairment, since: i64) {
        let what = EventKind::Impaired { machine: machine.to_owned(), how, ms: self.now() - since };
        let mut events = lock(&self.events);
        let index = events.partition_point(|event| event.at <= since);
        events.insert(index, Event { at: since, what });
    }

    /// Returns true just after the next acknowledged send, or false after `limit_ms`.
    pub(crate) fn wait_for_acknowledgement(&self, limit_ms: u64) -> bool {
        let (since, limit) = (self.now(), Duration::from_millis(limit_ms));
        let waited = self.acknowledged.wait_timeout_while(lock(&self.events), limit, |events| {
            let mut newer = events.iter().rev().take_while(|event| event.at > since);
            !newer.any(|event| matches!(event.what, EventKind::Acknowledged { .. }))
        });
        waited.is_ok_and(|(_events, wait)| !wait.timed_out())
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        lock(&self.events).clone()
    }
}
