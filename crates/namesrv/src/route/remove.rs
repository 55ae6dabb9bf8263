//! Removal of brokers that unregister, disconnect or are silent, and of deleted topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use skua_config::NamesrvConfig;
use skua_protocol::body::{PERM_READ, PERM_WRITE};

use super::{Broker, BrokerReplica, MinBrokerIdChange, RouteTable, estimate};

/// The removed members, and the notices to send about them.
#[derive(Default)]
pub(crate) struct RemovalResult {
    pub members: Vec<RemovedMember>,
    pub notices: Vec<MinBrokerIdChange>,
}

pub(crate) struct RemovedMember {
    pub cluster: String,
    pub broker_name: Arc<str>,
    pub broker_id: i64,
    pub member: BrokerReplica,
    /// Clients could neither write nor read any topic of the broker name, as after a drain.
    pub was_closed: bool,
}

impl RouteTable {
    /// Removes each member for which `leaves` is true. It gets the broker name and the member.
    pub(crate) fn remove_members(
        &mut self,
        rules: &NamesrvConfig,
        leaves: impl Fn(&str, &BrokerReplica) -> bool,
    ) -> RemovalResult {
        let mut removed = RemovalResult::default();
        // Broker names without members, and broker names that have lost their master.
        let mut gone: BTreeSet<Arc<str>> = BTreeSet::new();
        let mut masterless: BTreeSet<Arc<str>> = BTreeSet::new();
        for (name, broker) in &mut self.brokers {
            for (_, member) in broker.displaced.extract_if(.., |(_, member)| leaves(name, member)) {
                self.account.replace(member.bytes, 0);
            }
            let leaving = broker.members.iter().filter(|(_, member)| leaves(name, member));
            let leaving: Vec<i64> = leaving.map(|(id, _)| *id).collect();
            if leaving.is_empty() {
                continue;
            }
            let is_closed = |topic: &Arc<str>| {
                let row = self.topics.get(topic).and_then(|it| it.rows.get(it.find(name).ok()?));
                row.is_none_or(|row| row.perm & (PERM_READ | PERM_WRITE) == 0)
            };
            let was_closed = !broker.topics.is_empty() && broker.topics.iter().all(is_closed);
            let min_before = broker.min_id();
            let mut min_addr_before = None;
            for id in leaving {
                let Some(member) = broker.members.remove(&id) else { continue };
                self.account.replace(member.bytes, 0);
                if Some(id) == min_before {
                    min_addr_before = Some(member.addr.clone());
                }
                removed.members.push(RemovedMember {
                    cluster: broker.cluster.clone(),
                    broker_name: name.clone(),
                    broker_id: id,
                    member,
                    was_closed,
                });
            }
            if broker.members.is_empty() {
                gone.insert(name.clone());
            } else if broker.enable_acting_master {
                if rules.notify_min_broker_id_changed && min_addr_before.is_some() {
                    removed.notices.extend(broker.min_id_change(min_addr_before, None));
                }
                if broker.has_no_master() {
                    masterless.insert(name.clone());
                }
            }
        }
        if removed.members.is_empty() {
            return removed;
        }
        self.cache.clear();
        for name in &gone {
            let Some(broker) = self.brokers.remove(name) else { continue };
            self.account.replace(broker.bytes(name), 0);
            self.remove_rows(name, &broker.topics);
        }
        for name in &masterless {
            let Some(broker) = self.brokers.get(name) else { continue };
            for topic in &broker.topics {
                let topic = self.topics.get_mut(topic);
                if let Some(row) = topic.and_then(|topic| topic.row_mut(name)) {
                    row.perm &= !PERM_WRITE;
                }
            }
        }
        removed
    }

    /// Removes the broker's rows of these topics. The caller removes the topics from the broker's
    /// own list.
    pub(super) fn remove_rows<'a>(
        &mut self,
        broker: &str,
        topics: impl IntoIterator<Item = &'a Arc<str>>,
    ) {
        for name in topics {
            let Some(topic) = self.topics.get_mut(name) else { continue };
            let Ok(at) = topic.find(broker) else { continue };
            self.account.replace(topic.rows.remove(at).bytes(), 0);
            topic.rows.shrink_to_fit();
            self.cache.remove(name);
            if topic.rows.is_empty() {
                self.account.replace(estimate::of_topic(name), 0);
                self.topics.remove(name);
            }
        }
        if estimate::is_sparse(self.topics.len(), self.topics.capacity()) {
            self.topics.shrink_to_fit();
        }
        if let Some(Broker { topics, .. }) = self.brokers.get_mut(broker)
            && estimate::is_sparse(topics.len(), topics.capacity())
        {
            topics.shrink_to_fit();
        }
    }

    /// Deletes a topic on all brokers, or on the brokers of `cluster` only.
    pub(crate) fn delete_topic(&mut self, name: &str, cluster: Option<&str>) {
        let Some(topic) = self.topics.get(name) else { return };
        let brokers: Vec<Arc<str>> = topic.rows.iter().map(|row| row.broker.clone()).collect();
        for broker_name in brokers.iter().rev() {
            if let Some(broker) = self.brokers.get_mut(broker_name)
                && cluster.is_none_or(|cluster| broker.cluster == cluster)
                && let Some(name) = broker.topics.take(name)
            {
                self.remove_rows(broker_name, [&name]);
            }
        }
    }
}
