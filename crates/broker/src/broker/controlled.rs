//! The broker's part of controller mode: when a master refuses sends, and when a slave is ready.

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use skua_config::{BrokerRole, Settings};
use skua_protocol::{Millis, PhysicalOffset};

use super::Broker;
use super::replication::AdoptError;

/// A field of the answer to request 906 in controller mode. It says that the master knows Skua's
/// frames of replication.
pub const IS_SKUA: &str = "skua";
/// A field of the answer to request 1007 from a broker with `asyncLearner`.
pub const IS_LEARNER: &str = "asyncLearner";
/// A field of the answer to request 1007 from a broker whose disk is full.
pub const LACKS_SPACE: &str = "lacksSpace";

/// How long a copy of the master's tables counts as current. This covers an election.
const CURRENT_MS: i64 = 30_000;

#[derive(Default)]
pub(crate) struct ControlledState {
    /// The size of the sync-state set.
    members: AtomicUsize,
    /// The topics of all records before this offset were in the table once.
    topics_known_until: AtomicU64,
    /// Until this monotonic time, the copy of the master's tables is current.
    tables_until: AtomicI64,
}

impl ControlledState {
    pub fn members(&self) -> usize {
        self.members.load(Ordering::Relaxed)
    }

    pub fn topics_known_until(&self) -> PhysicalOffset {
        PhysicalOffset(self.topics_known_until.load(Ordering::Relaxed))
    }

    pub fn note_topics_known(&self, until: u64) {
        self.topics_known_until.fetch_max(until, Ordering::Relaxed);
    }
}

impl Broker {
    /// Sets the size of this master's sync-state set.
    pub fn set_sync_state(&self, members: usize) {
        self.controlled.members.store(members, Ordering::Relaxed);
    }

    /// True if this master refuses changes, because another broker may be the master by now.
    pub fn lacks_lease(&self) -> bool {
        !self.runtime.has_lease() && self.is_master()
    }

    /// Notes that this broker has the master's tables.
    pub fn note_tables_current(&self, now: Millis) {
        self.controlled
            .tables_until
            .store(self.clock.monotonic(now).plus(CURRENT_MS).0, Ordering::Relaxed);
    }

    /// False if this slave must not join the sync-state set yet, because it would lack consumer offsets
    /// and other tables as master.
    pub fn has_current_tables(&self, monotonic: Millis) -> bool {
        monotonic.0 < self.controlled.tables_until.load(Ordering::Relaxed)
    }

    /// Makes `getBrokerConfig` show the present role, as Java does. The file stays as it is.
    pub fn show_role_in_settings(&self) {
        self.settings.replace_with(|settings| {
            let mut settings = Settings::clone(settings);
            settings.broker.broker_id = self.role().id();
            settings.store.broker_role =
                if self.is_master() { BrokerRole::SyncMaster } else { BrokerRole::Slave };
            settings
        });
    }

    /// Creates the topics that the last master made after this broker had copied its table. Call
    /// this before [`lead`](Self::lead).
    pub fn adopt_newest_topics(&self, now: Millis) -> Result<(), AdoptError> {
        let store = &self.store;
        let (from, now) = match self.controlled.topics_known_until().0 {
            // The last run may have ended before it copied the table.
            0 => {
                let from = store.recovered().from;
                (from - from % store.commit_log_file_size(), now.min(store.dispatched_time()))
            }
            // Every message after the copy counts as new, however old the copy is.
            known => (known, Millis(0)),
        };
        self.adopt_topics(from.max(store.min_physical_offset().0), now).map(drop)
    }
}
