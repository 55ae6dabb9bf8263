//! The broker's part of controller mode: when a master refuses sends.

use std::sync::atomic::{AtomicUsize, Ordering};

use skua_config::{BrokerRole, Settings};

use super::Broker;

/// A field of the answer to request 906 in controller mode. It says that the master knows Skua's
/// frames of replication.
pub const IS_SKUA_FIELD: &str = "skua";
/// A field of the answer to request 1007 from a broker with `asyncLearner`.
pub const IS_LEARNER_FIELD: &str = "asyncLearner";
/// A field of the answer to request 1007 from a broker whose disk is full.
pub const LACKS_SPACE_FIELD: &str = "lacksSpace";

#[derive(Default)]
pub(crate) struct ControllerModeState {
    /// The size of the sync-state set.
    members: AtomicUsize,
}

impl ControllerModeState {
    pub(crate) fn members(&self) -> usize {
        self.members.load(Ordering::Relaxed)
    }
}

impl Broker {
    /// Sets the size of this master's sync-state set.
    pub fn set_sync_state(&self, members: usize) {
        self.controlled.members.store(members, Ordering::Relaxed);
    }

    /// True if this master refuses changes, because another broker may be the master by now.
    pub(crate) fn lacks_lease(&self) -> bool {
        !self.runtime.has_lease() && self.is_master()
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
}
