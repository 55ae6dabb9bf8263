//! The state of a broker as the links of replication need it.

use std::net::IpAddr;
use std::sync::Arc;

use skua_config::Settings;
use skua_ha::ReplicaStatus;
use skua_protocol::{Millis, PhysicalOffset};

use super::Broker;
use super::slave::SlaveLinkStatus;

impl Broker {
    /// The names of all topics, including the system's.
    pub fn topic_names(&self) -> Vec<String> {
        self.tables
            .topics
            .all()
            .into_iter()
            .map(|topic| topic.config.topic_name.to_string())
            .collect()
    }

    /// Whether this is a slave without a live master.
    pub fn lacks_master(&self) -> bool {
        self.slave().lacks_master()
    }

    /// Notes a change of the link to the master.
    pub fn set_slave_view(&self, view: SlaveLinkStatus) {
        self.slave().set_view(view, &*self.runtime);
    }

    /// Handles new progress of a slave, or the end of its link.
    pub fn slaves_changed(&self) {
        if self.durability().update_high_watermark() {
            self.store.dispatch_inline();
        }
    }

    /// A slave that was empty gets the log from `start` on.
    pub fn slave_begins_at(&self, start: PhysicalOffset) {
        self.metadata_log().want_snapshot_from(start);
    }

    /// This broker took over from another master. Its slaves will connect by `until`, a monotonic time.
    pub fn await_slaves(&self, until: Millis) {
        self.slave_state.set_grace(until);
    }

    /// The slaves of this master, and the slaves that were refused because their log differs.
    pub fn slaves(&self) -> (Vec<ReplicaStatus>, Vec<(IpAddr, String)>) {
        (self.replicas.views(self.store.appended().0), self.replicas.diverged())
    }

    /// The link to the master, if this broker is a slave.
    pub fn link_to_master(&self) -> Option<SlaveLinkStatus> {
        self.role.is_slave().then(|| self.slave_state.view())
    }

    /// The settings as they are now.
    pub fn current_settings(&self) -> Arc<Settings> {
        self.settings().clone()
    }
}

#[cfg(test)]
mod tests;
