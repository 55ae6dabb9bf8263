//! Registrations at the name servers: their content and their time.

use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::body::DataVersion;
use skua_protocol::request::UnregisterBroker;

use super::Broker;
use crate::registration::{Registration, ordered_topics};
use crate::topic_table::Topic;

impl Broker {
    /// The registration for a name server that knows nothing yet. It has all topics.
    pub fn registration(&self) -> Registration {
        // Take the version first. Topics that change meanwhile are then registered once more.
        let (version, _) = self.tables.topics.take_unregistered();
        self.registration_of(version, &self.tables.topics.all())
    }

    /// The topics changed since the last registration; `None` if none did.
    pub fn changes(&self) -> Option<Registration> {
        let (version, topics) = self.tables.topics.take_unregistered();
        (!topics.is_empty()).then(|| self.registration_of(version, &topics))
    }

    fn registration_of(&self, version: DataVersion, topics: &[Arc<Topic>]) -> Registration {
        let settings = self.settings();
        let broker = &settings.broker;
        let (perm, compressed) = (broker.broker_permission, broker.compressed_register);
        let id = self.role().id();
        let mut registration = self.identity.registration(
            id,
            version,
            topics,
            &self.tables.static_topics,
            perm,
            compressed,
        );
        if let Some(timeout_ms) = self.slave_state.acting_timeout_ms {
            registration.header.enable_acting_master = Some(true);
            registration.header.heartbeat_timeout_millis = Some(timeout_ms);
        }
        registration
    }

    /// The request that removes this broker from the name servers when it stops.
    pub fn unregistration(&self) -> UnregisterBroker {
        self.identity.unregistration(self.role().id())
    }

    /// Handles a name server's answer to a registration. Its body lists the ordered topics.
    pub fn registered(&self, body: &[u8], now: Millis) {
        let topics = ordered_topics(body);
        if let Err(error) = self.tables.topics.mark_ordered(topics.iter().map(String::as_str), now)
        {
            tracing::error!(%error, "ordered topics not saved");
        }
    }

    /// Registers again, because a name server has removed this broker.
    pub fn register_again(&self) {
        drop(self.scheduler().register_all());
    }
}
