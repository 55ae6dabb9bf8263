//! The subscriptions of consumer groups, from heartbeats, pulls and pops.

use skua_protocol::Millis;
use skua_protocol::body::SubscriptionData;

use crate::client::{ConsumerRegistry, PulledSubscriptions};
use crate::clock::{BrokerClock, earlier};
use crate::filter_registry::FilterRegistry;
use crate::settings::LiveSettings;
use crate::tables::MetadataTables;

/// Finds and keeps the subscriptions of consumers.
pub(crate) struct SubscriptionLookup<'a> {
    pub(super) consumers: &'a ConsumerRegistry,
    pub(super) pulled_subscriptions: &'a PulledSubscriptions,
    pub(super) filters: &'a FilterRegistry,
    pub(super) tables: &'a MetadataTables,
    pub(super) settings: &'a LiveSettings,
    pub(super) clock: &'a BrokerClock,
}

impl SubscriptionLookup<'_> {
    pub(crate) fn notifies_group(&self, group: &str) -> bool {
        let wants = self.tables.groups.get(group);
        self.settings.notifies_clients()
            && wants.is_none_or(|config| config.notify_consumer_ids_changed_enable)
    }

    /// The subscription of a group to a topic, from its heartbeats, else from its pulls and pops.
    pub(crate) fn subscription_data(
        &self,
        group: &str,
        topic: &str,
        now: Millis,
    ) -> Option<SubscriptionData> {
        if let Some(subscription) = self.consumers.subscription(group, topic) {
            return Some(subscription.data.clone());
        }
        let expire_after_ms = self.settings.load().broker.subscription_expired_timeout;
        self.pulled_subscriptions.find(group, topic, expire_after_ms, now)
    }

    /// Tells the consumers of changed groups, now or after the pause that follows their last notice.
    pub(crate) fn send_notices(&self, now: Millis) {
        if let Some(at) = self.consumers.send_notices(self.clock.monotonic(now)) {
            self.clock.wake_for_timeout(at);
        }
    }

    /// Removes silent consumers, old subscriptions and old filters. Returns when to call this again.
    pub(super) fn expire_due(&self, now: Millis) -> Option<Millis> {
        let next = self.consumers.run_due(now, |group| self.notifies_group(group));
        self.send_notices(now);
        let expire_after_ms = self.settings.load().broker.subscription_expired_timeout;
        self.pulled_subscriptions.expire_due(expire_after_ms, now);
        let has_members = |group: &str| self.consumers.get(group).is_some();
        earlier(next, self.filters.run_due(self.settings.dead_filters_ms(), has_members, now))
    }
}
