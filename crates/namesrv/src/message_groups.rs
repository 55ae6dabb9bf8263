//! The queues that the message groups of each topic are spread over.
//!
//! A proxy chooses the queue of a group by a hash over these queues. Routes lose the queues of a broker
//! that is down, and that would move the groups of all brokers. So here a broker's queues change only if
//! its master says so, or an operator.
//!
//! `messageGroupQueues.json` lies beside `kvConfig.json`: `{"Orders":{"broker-a":4,"broker-b":4}}`. It is
//! written before a proxy learns of a change, so a name server without proxies has no such file.

use std::collections::BTreeMap;
use std::path::Path;

use skua_protocol::Millis;
use skua_protocol::body::TopicConfig;
use skua_protocol::json::{self, JsonError};
use skua_protocol::names::MESSAGE_TYPE;

use crate::memory::{MemoryQuota, text_bytes};
use crate::route::RouteTable;

/// The memory of a topic and of one of its brokers, without their names.
const TOPIC_OVERHEAD_BYTES: usize = 512;
const BROKER_OVERHEAD_BYTES: usize = 64;

/// The number of queues that producers can write, by broker name.
type WriteQueueCounts = BTreeMap<String, i32>;

pub(crate) struct MessageGroupQueues {
    /// By topic.
    topics: BTreeMap<String, WriteQueueCounts>,
    pub account: MemoryQuota,
    /// The number of changes, and of those that are in the file.
    pub changes: u64,
    pub saved: u64,
    /// True if a proxy has asked, now or before the last start.
    pub is_in_use: bool,
}

/// The path of the file.
pub(crate) fn path(kv_config_path: &str) -> String {
    Path::new(kv_config_path).with_file_name("messageGroupQueues.json").display().to_string()
}

fn bytes_of(topic: &str, queues: &WriteQueueCounts) -> usize {
    let brokers: usize =
        queues.keys().map(|broker| BROKER_OVERHEAD_BYTES + text_bytes(broker)).sum();
    if queues.is_empty() { 0 } else { TOPIC_OVERHEAD_BYTES + text_bytes(topic) + brokers }
}

impl MessageGroupQueues {
    /// `file` is the content of the file, if there is one.
    pub(crate) fn new(file: Option<&[u8]>, limit: usize) -> Result<Self, JsonError> {
        let topics: BTreeMap<String, WriteQueueCounts> =
            file.map(json::from_trusted).transpose()?.unwrap_or_default();
        let mut account = MemoryQuota::new("message_group_queues", limit);
        account.replace(0, topics.iter().map(|(topic, queues)| bytes_of(topic, queues)).sum());
        Ok(Self { topics, account, changes: 0, saved: 0, is_in_use: file.is_some() })
    }

    pub(crate) fn must_save(&self) -> bool {
        self.is_in_use && self.changes > self.saved
    }

    /// The content of the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        json::to_vec(&self.topics)
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&WriteQueueCounts> {
        self.topics.get(topic)
    }

    /// Whether a topic is kept here: it is already, or its type allows message groups.
    pub(crate) fn is_for(&self, config: &TopicConfig) -> bool {
        let kind = config.attributes.get(MESSAGE_TYPE).map(String::as_str);
        matches!(kind, Some("FIFO" | "LITE" | "MIXED"))
            || self.topics.contains_key(&config.topic_name)
    }

    /// Whether there is room for a topic of another type. Any client of a proxy can cause that, so half of the memory
    /// stays for the topics that need it.
    pub(crate) fn has_room_for_any_type(&self) -> bool {
        self.account.fits(self.account.limit() / 2)
    }

    /// Copies the numbers of queues of a topic's brokers from the routes.
    pub(crate) fn update(&mut self, topic: &str, routes: &RouteTable, now: Millis) {
        let known = self.topics.get(topic).into_iter().flat_map(|queues| queues.keys().cloned());
        let brokers: Vec<_> = known.chain(routes.brokers_of(topic).map(str::to_owned)).collect();
        brokers.iter().for_each(|broker| self.update_broker(topic, broker, routes, now));
    }

    /// Copies one broker's number of queues from the routes. Keeps the old number if the broker has no
    /// master, because its route may then lack the write permission.
    pub(crate) fn update_broker(
        &mut self,
        topic: &str,
        broker: &str,
        routes: &RouteTable,
        now: Millis,
    ) {
        let old = self.topics.get(topic).and_then(|queues| queues.get(broker)).copied();
        let new = routes.writable_queues(topic, broker);
        if old == new || old.is_some() && !routes.has_master(broker) {
            return;
        }
        let growth =
            TOPIC_OVERHEAD_BYTES + BROKER_OVERHEAD_BYTES + text_bytes(topic) + text_bytes(broker);
        if old.is_some() || self.account.admit(growth, now).is_ok() {
            self.change(topic, |queues| match new {
                Some(count) => _ = queues.insert(broker.to_owned(), count),
                None => _ = queues.remove(broker),
            });
        }
    }

    pub(crate) fn topics_of(&self, broker: &str) -> impl Iterator<Item = &String> {
        self.topics.iter().filter(move |(_, queues)| queues.contains_key(broker)).map(|it| it.0)
    }

    /// The number of topics of each broker name.
    pub(crate) fn topic_counts(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for broker in self.topics.values().flat_map(WriteQueueCounts::keys) {
            *counts.entry(broker.as_str()).or_default() += 1;
        }
        counts
    }

    /// An operator has closed the broker to producers. Returns the number of its topics here.
    pub(crate) fn remove_broker(&mut self, broker: &str) -> usize {
        let topics: Vec<_> = self.topics_of(broker).cloned().collect();
        topics.iter().for_each(|topic| self.change(topic, |queues| _ = queues.remove(broker)));
        topics.len()
    }

    /// An operator has deleted the topic. It may remain in the routes for another cluster.
    pub(crate) fn remove_topic(&mut self, topic: &str, routes: &RouteTable, now: Millis) {
        if self.topics.contains_key(topic) {
            self.change(topic, WriteQueueCounts::clear);
            self.update(topic, routes, now);
        }
    }

    fn change(&mut self, topic: &str, change: impl FnOnce(&mut WriteQueueCounts)) {
        let mut queues = self.topics.remove(topic).unwrap_or_default();
        let before = bytes_of(topic, &queues);
        change(&mut queues);
        self.account.replace(before, bytes_of(topic, &queues));
        if !queues.is_empty() {
            self.topics.insert(topic.to_owned(), queues);
        }
        self.changes += 1;
    }
}
