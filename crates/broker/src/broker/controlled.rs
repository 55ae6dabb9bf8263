//! The broker's part of controller mode: what other servers and tools see of it.

use skua_config::{BrokerRole, Settings};

use super::Broker;

/// A field of the answer to request 906 in controller mode. It says that the master knows Skua's
/// frames of replication.
pub const IS_SKUA_FIELD: &str = "skua";
/// A field of the answer to request 1007 from a broker with `asyncLearner`.
pub const IS_LEARNER_FIELD: &str = "asyncLearner";
/// A field of the answer to request 1007 from a broker whose disk is full or fails.
pub const IS_DEGRADED_FIELD: &str = "lacksSpace";
/// A field of the answer to request 1007: the newest master epoch that the broker has heard of. It
/// leads no earlier one.
pub const KNOWN_EPOCH_FIELD: &str = "knownEpoch";

impl Broker {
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
