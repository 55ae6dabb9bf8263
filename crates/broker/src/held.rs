//! Tells operators of the messages that are stored, but that consumers must not get yet.

use std::sync::Mutex;

use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};

use crate::broker::Broker;
use crate::runtime::ScheduledTaskKind;

/// How often the log gets the number of held messages.
const REPORT_INTERVAL_MS: i64 = 30_000;
/// How often the broker looks for the first held message, while it has a reason to hold messages.
const CHECK_INTERVAL_MS: i64 = 2_000;

/// Why messages are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HoldReason {
    #[error("consumers get new messages only when a slave has them")]
    Slave,
    #[error(
        "consumers that pull get new messages only when the pause after a possible loss has ended \
         (pauseAfterLossMillis)"
    )]
    Pause,
}

impl HoldReason {
    pub const ALL: [Self; 2] = [Self::Slave, Self::Pause];

    /// The label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Slave => "slave",
            Self::Pause => "pause",
        }
    }
}

/// The monotonic time before which held messages are not counted again for the log.
#[derive(Default)]
pub(crate) struct NextHeldReport(Mutex<Option<Millis>>);

impl Broker {
    /// The physical offset from which messages are held for this reason.
    pub fn held_from(&self, reason: HoldReason) -> Option<PhysicalOffset> {
        match reason {
            HoldReason::Slave => self.store.held_for_slave(),
            HoldReason::Pause => self.tables.pause.log_end(),
        }
    }

    /// The number of held messages outside of system topics; `None` if the reason does not apply. Reads
    /// the disk.
    pub fn held_messages(&self, reason: HoldReason) -> Option<u64> {
        let counts = |topic: &str| !self.system_topics.contains(topic);
        Some(self.store.count_messages_from(self.held_from(reason)?, counts))
    }

    /// Notes that a send was answered although no slave has its message.
    pub(crate) fn note_send_without_copies(&self) {
        self.store.note_late_copies();
        if lock(&self.held_report.0).is_none() {
            self.clock.wake_at(ScheduledTaskKind::Upkeep, self.clock.now());
        }
    }

    /// Warns of held messages. Returns when to call this again.
    pub(crate) fn report_held(&self, now: Millis) -> Option<Millis> {
        let (monotonic, next) = (self.clock.monotonic(now), *lock(&self.held_report.0));
        if let Some(next) = next.filter(|next| *next > monotonic) {
            return Some(now.plus(next.since(monotonic)));
        }
        let report = |reason| {
            let messages = self.held_messages(reason)?;
            if messages == 0 {
                return Some(CHECK_INTERVAL_MS);
            }
            skua_coverage::warn!(messages, %reason, "this broker holds messages back");
            Some(REPORT_INTERVAL_MS)
        };
        let delay_ms = HoldReason::ALL.into_iter().filter_map(report).max();
        *lock(&self.held_report.0) = delay_ms.map(|ms| monotonic.plus(ms));
        delay_ms.map(|ms| now.plus(ms))
    }
}
