//! Estimates how much a change adds to the table, before the change is made. The work depends only on
//! the change and on its broker.

use std::collections::HashSet;

use skua_config::NamesrvConfig;

use super::{Broker, BrokerReplica, QueueDataRow, Registration, RouteTable, estimate};

/// Bytes that a change takes and frees.
#[derive(Default)]
struct MemoryDelta {
    taken: usize,
    freed: usize,
}

impl RouteTable {
    /// The most bytes that a registration adds. An outdated registration adds only a displaced member.
    pub(super) fn growth(
        &self,
        new: &Registration,
        is_outdated: bool,
        rules: &NamesrvConfig,
    ) -> usize {
        let name = new.broker_name.as_str();
        let broker = self.brokers.get(name);
        let mut growth = MemoryDelta { taken: new.member_bytes(), freed: 0 };
        if let Some(broker) = broker {
            let is_same = |member: &&BrokerReplica| member.addr == new.broker_addr;
            growth.freed += broker.all_members().filter(is_same).map(|it| it.bytes).sum::<usize>();
        }
        if !is_outdated {
            growth.taken += estimate::of_broker(name, &new.cluster, new.zone_name.as_deref());
            if let Some(broker) = broker {
                growth.freed +=
                    estimate::of_broker(name, &broker.cluster, broker.zone_name.as_deref());
                let has_moved = |old: &&BrokerReplica| {
                    old.addr != new.broker_addr && old.peer.id() == new.peer.id()
                };
                let moved = broker.members.get(&new.broker_id).filter(has_moved);
                growth.freed += moved.map_or(0, |old| old.bytes);
            }
            if new.has_say_on_topics(broker) {
                self.add_topics(&mut growth, new, broker, rules);
            }
        }
        growth.taken.saturating_sub(growth.freed)
    }

    fn add_topics(
        &self,
        growth: &mut MemoryDelta,
        new: &Registration,
        broker: Option<&Broker>,
        rules: &NamesrvConfig,
    ) {
        let name = new.broker_name.as_str();
        let deletes = new.deletes_unlisted(rules);
        let is_deleted = |topic: &str| deletes && !new.topics.contains_key(topic);
        if let Some(broker) = broker.filter(|_| deletes) {
            for topic in broker.topics.iter().filter(|topic| is_deleted(topic)) {
                let row = self.row(topic, name).map_or(0, QueueDataRow::bytes);
                growth.freed += row + self.bytes_of_own_topic(topic, name);
            }
        }
        let mut added = HashSet::new();
        for (key, config) in &new.topics {
            let topic = if config.topic_name.is_empty() { key } else { &config.topic_name };
            let stays = self.row(topic, name).is_some() && !is_deleted(topic);
            if !stays && added.insert(topic.as_str()) {
                growth.taken += estimate::ROW_OVERHEAD_BYTES + self.bytes_of_own_topic(topic, name);
            }
        }
        for (topic, mapping) in new.mappings.iter().filter(|(_, mapping)| mapping.bname == name) {
            let row = self.row(topic, name);
            if row.is_some() || added.contains(topic.as_str()) {
                // A smaller mapping frees nothing, because an old data version keeps the old one.
                let old =
                    row.and_then(|row| row.mapping.as_deref()).map_or(0, estimate::of_mapping);
                growth.taken += estimate::of_mapping(mapping).saturating_sub(old);
            }
        }
    }

    /// The bytes that new rows of one topic add.
    pub(super) fn growth_by_rows(&self, topic: &str, rows: &[QueueDataRow]) -> usize {
        let brokers = rows.iter().map(|row| &*row.broker);
        let added: HashSet<&str> = brokers.filter(|it| self.row(topic, it).is_none()).collect();
        let is_new = !rows.is_empty() && !self.topics.contains_key(topic);
        added.len() * estimate::ROW_OVERHEAD_BYTES
            + if is_new { estimate::of_topic(topic) } else { 0 }
    }

    pub(super) fn row(&self, topic: &str, broker: &str) -> Option<&QueueDataRow> {
        let topic = self.topics.get(topic)?;
        Some(&topic.rows[topic.find(broker).ok()?])
    }

    /// The bytes of a topic that comes and goes with this broker's row; 0 if another broker has it.
    fn bytes_of_own_topic(&self, name: &str, broker: &str) -> usize {
        let rows = self.topics.get(name).map_or(&[][..], |topic| &topic.rows);
        if rows.iter().all(|row| &*row.broker == broker) { estimate::of_topic(name) } else { 0 }
    }
}
