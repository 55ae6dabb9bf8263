//! Registrations at the name servers: their content and their time.

use std::sync::Arc;

use futures_util::future::select;
use skua_protocol::body::DataVersion;
use skua_protocol::request::UnregisterBroker;
use skua_protocol::service::BoxFuture;
use skua_protocol::{Millis, json};

use super::Broker;
use crate::registration::{Registration, ordered_topics};
use crate::topic_table::Topic;

/// Longest wait of an answer until the name servers know its topics. Clients give up after 3
/// seconds, and a name server that hangs must not fail the first send to a topic.
const KNOWN_WITHIN_MS: i64 = 2_000;

impl Broker {
    /// Registers all topics. The future ends when the name servers know them, or after
    /// [`KNOWN_WITHIN_MS`]. The registration does not depend on the future.
    pub(crate) fn topics_registered(self: &Arc<Self>) -> BoxFuture<()> {
        let change = self.tables.topics.last_change();
        let told = self.register_topics();
        let broker = self.clone();
        Box::pin(async move {
            let until = broker.clock.now().plus(KNOWN_WITHIN_MS);
            let limit = Box::pin(async { broker.clock.sleep_until(until).await });
            select(told, limit).await;
            broker.tables.topics.set_known(change);
        })
    }

    /// Registers the changed topics soon. The future ends when that is done; callers need not wait
    /// for it.
    pub(crate) fn register_topics(&self) -> BoxFuture<()> {
        self.wake_to_log_tables(self.clock.now());
        self.outside.register()
    }

    /// Registers all topics again, because something about the whole broker has changed.
    pub(crate) fn register_all(&self) -> BoxFuture<()> {
        self.tables.topics.mark_all_unregistered();
        self.outside.register()
    }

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
        let mut registration =
            self.identity.registration(id, version, topics, &self.static_topics, perm, compressed);
        if let Some(timeout_ms) = self.acting.timeout_ms {
            registration.header.enable_acting_master = Some(true);
            registration.header.heartbeat_timeout_millis = Some(timeout_ms);
        }
        registration
    }

    /// The request that removes this broker from the name servers when it stops.
    pub fn unregistration(&self) -> UnregisterBroker {
        self.identity.unregistration(self.role().id())
    }

    /// The version of the topics, for request 322 to a name server.
    pub fn data_version(&self) -> Vec<u8> {
        json::to_vec(&self.tables.topics.version())
    }

    /// Handles a name server's answer to a registration. Its body lists the ordered topics.
    pub fn registered(&self, body: &[u8], now: Millis) {
        let topics = ordered_topics(body);
        if let Err(error) = self.tables.topics.mark_ordered(topics.iter().map(String::as_str), now)
        {
            tracing::error!(%error, "ordered topics not saved");
        }
    }
}
