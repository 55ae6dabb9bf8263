//! The state of a broker as the links of replication need it, and the fields that Skua adds to the
//! requests of slaves.

use std::net::IpAddr;
use std::sync::Arc;

use skua_config::Settings;
use skua_ha::{ReplicaView, Versions};
use skua_protocol::body::DataVersion;
use skua_protocol::{Command, Millis};
use skua_store::ReadError;

use super::Broker;
use super::slave::SlaveView;
use crate::deleted_topics::EmptyError;
use crate::files::SaveError;
use crate::tables::Tables;

/// Why a slave did not create the topics of its newest messages.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    Empty(#[from] EmptyError),
}

/// A field for slaves of Skua that copy a table. The request asks for the end of the master's log,
/// and the answer has it. Java ignores the field.
pub const LOG_END: &str = "logEnd";

/// The end of the master's log after it had written the table in this answer.
pub fn log_end(answer: &Command) -> Option<u64> {
    answer.fields.get(LOG_END)?.parse().ok()
}

/// A field of request 770004. The answer then names the queues whose messages have all expired.
pub const ENDED_QUEUES: &str = "endedQueues";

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

    /// Numbers that change with the tables that slaves copy.
    pub fn table_versions(&self) -> Versions {
        let number = |version: DataVersion| {
            (version.counter as u64)
                .wrapping_mul(0x9E37_79B9_7F4A_7C15)
                .wrapping_add(version.timestamp as u64)
        };
        let Tables { offsets, orders, locks, .. } = &self.tables;
        let configs = self.tables.modes.changes().wrapping_add(self.tables.users.version() as u64);
        let queues = orders.changes().wrapping_add(locks.changes());
        let queues = queues.wrapping_add(self.deleted_topics.changes());
        Versions {
            topics: number(self.tables.topics.version()),
            groups: number(self.tables.groups.version()),
            offsets: offsets.changes(),
            delays: self.delay.changes(),
            others: configs.wrapping_add(queues),
        }
    }

    /// Whether this is a slave without a live master.
    pub fn lacks_master(&self) -> bool {
        self.slave().lacks_master()
    }

    /// Notes a change of the link to the master.
    pub fn set_slave_view(&self, view: SlaveView) {
        self.slave().set_view(view, &*self.runtime);
    }

    /// Creates the topics and queues that were new when the master was lost. Reads the log from
    /// `from`, and returns where it stopped.
    pub fn adopt_topics(&self, from: u64, now: Millis) -> Result<u64, AdoptError> {
        self.table_copier().adopt_topics(from, now)
    }

    /// This broker took over from another master. Its slaves will connect by `until`, a monotonic time.
    pub fn await_slaves(&self, until: Millis) {
        self.slave_state.set_grace(until);
    }

    /// The slaves of this master, and the slaves that were refused because their log differs.
    pub fn slaves(&self) -> (Vec<ReplicaView>, Vec<(IpAddr, String)>) {
        (self.replicas.views(self.store.appended().0), self.replicas.diverged())
    }

    /// The link to the master, if this broker is a slave.
    pub fn link_to_master(&self) -> Option<SlaveView> {
        self.role.is_slave().then(|| self.slave_state.view())
    }

    /// The settings as they are now.
    pub fn current_settings(&self) -> Arc<Settings> {
        self.settings().clone()
    }
}

#[cfg(test)]
mod tests;
