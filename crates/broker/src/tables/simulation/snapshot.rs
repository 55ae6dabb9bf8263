//! The tables of one member as plain values, to compare them with the log.

use std::collections::BTreeMap;
use std::fmt::Debug;

use skua_protocol::body::{ConsumerOffsets, DataVersion};
use skua_protocol::json;

use crate::table_change::MetadataRecord;
use crate::table_change::OrderInfo;
use crate::test_group::TestGroup;

pub(crate) const SYSTEM_GROUP: &str = "@CID_RMQ_SYS_";

/// The tables that the records describe, as this test reads them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tables {
    pub topics: BTreeMap<String, i32>,
    pub groups: BTreeMap<String, i32>,
    pub forbidden: BTreeMap<String, BTreeMap<String, i32>>,
    pub offsets: BTreeMap<(String, i32), i64>,
    pub orders: BTreeMap<String, OrderInfo>,
    pub locks: BTreeMap<String, String>,
    pub topics_at: DataVersion,
}

/// The first difference between two tables.
fn differ<K: Ord + Clone + Debug, V: PartialEq + Debug>(
    a: &BTreeMap<K, V>,
    b: &BTreeMap<K, V>,
) -> Option<String> {
    let names = a.keys().chain(b.keys());
    let different = names.filter(|name| a.get(name) != b.get(name));
    let mut shown = different.map(|name| format!("{name:?}: {:?}, {:?}", a.get(name), b.get(name)));
    shown.next()
}

fn take<C>(table: &mut BTreeMap<String, C>, entries: BTreeMap<String, Option<C>>) {
    for (name, entry) in entries {
        match entry {
            Some(entry) => drop(table.insert(name, entry)),
            None => drop(table.remove(&name)),
        }
    }
}

impl Tables {
    pub(crate) fn assert_are(&self, others: &Self, what: &str) {
        let first = differ(&self.topics, &others.topics)
            .or_else(|| differ(&self.groups, &others.groups))
            .or_else(|| differ(&self.forbidden, &others.forbidden))
            .or_else(|| differ(&self.offsets, &others.offsets))
            .or_else(|| differ(&self.orders, &others.orders))
            .or_else(|| differ(&self.locks, &others.locks));
        assert_eq!(first, None, "{what}");
        assert_eq!(self.topics_at, others.topics_at, "{what}");
    }

    pub(crate) fn take(&mut self, change: MetadataRecord) {
        for topic in &change.offsets.removed_topics {
            self.offsets.retain(|(key, _), _| !key.starts_with(&format!("{topic}@")));
        }
        for group in &change.offsets.removed_groups {
            self.offsets.retain(|(key, _), _| !key.ends_with(&format!("@{group}")));
        }
        let offsets = change.offsets.offset_table.into_iter();
        for (key, queues) in offsets.filter(|(key, _)| !key.contains(SYSTEM_GROUP)) {
            let queues = queues.into_iter();
            self.offsets.extend(queues.map(|(queue, offset)| ((key.clone(), queue), offset)));
        }
        if let Some(topics) = change.topics {
            for (name, config) in topics.entries {
                match config {
                    Some(config) => self.topics.insert(name, config.read_queue_nums.get()),
                    None => self.topics.remove(&name),
                };
            }
            self.topics_at = topics.version;
        }
        if let Some(groups) = change.groups {
            for (name, config) in groups.entries {
                self.forbidden.remove(&name);
                match config {
                    Some(config) => self.groups.insert(name, config.retry_max_times),
                    None => self.groups.remove(&name),
                };
            }
            self.forbidden.extend(change.forbidden);
        }
        if let Some(orders) = change.orders {
            take(&mut self.orders, orders.entries);
        }
        if let Some(locks) = change.locks {
            take(&mut self.locks, locks.entries);
        }
    }

    /// The tables of a broker.
    pub(crate) fn of(group: &TestGroup, nth: usize) -> Self {
        let broker = &group.at(nth).broker;
        let mut tables = Self { topics_at: broker.tables.topics.version(), ..Self::default() };
        broker.tables.topics.all().iter().for_each(|topic| {
            let config = &topic.config;
            tables.topics.insert(config.topic_name.clone(), config.read_queue_nums.get());
        });
        let groups = broker.tables.groups.snapshot();
        tables.forbidden = groups.forbidden_table;
        let groups = groups.subscription_group_table.into_iter();
        tables.groups = groups.map(|(name, config)| (name, config.retry_max_times)).collect();
        tables.orders = broker.tables.orders.snapshot().queues();
        tables.locks = broker.tables.locks.snapshot();
        let offsets =
            json::from_slice::<ConsumerOffsets>(&broker.tables.offsets.encode_for_slaves());
        let offsets = offsets.expect("own table").offset_table.into_iter();
        // The broker's own offsets follow from the messages in the log.
        for (key, queues) in offsets.filter(|(key, _)| !key.contains(SYSTEM_GROUP)) {
            let queues = queues.into_iter();
            tables.offsets.extend(queues.map(|(queue, offset)| ((key.clone(), queue), offset)));
        }
        tables
    }
}
