//! Sums over the queues of groups and topics, for lists. Only Skua has these bodies.

use serde::{Deserialize, Serialize};

use super::{Connection, SubscriptionGroupConfig, TopicConfig};

/// Rows in the order of their names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Page<T> {
    /// The name after which the next page begins; `None` on the last page.
    pub next: Option<String>,
    pub rows: Vec<T>,
}

/// A group at one broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupSums {
    /// `None` if they are not known. Skua's brokers always know them.
    pub clients: Option<Vec<Connection>>,
    /// `None` if all settings have their defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Box<SubscriptionGroupConfig>>,
    pub group: String,
    /// Messages that the group gets.
    pub per_second: f64,
    /// The topics in which the group has offsets.
    pub topics: Vec<TopicProgress>,
}

/// The progress of a group in the read queues of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicProgress {
    /// The sum of the committed offsets.
    pub committed: i64,
    pub lag: i64,
    pub topic: String,
}

/// A topic at one broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicSums {
    /// The sum of the end offsets.
    pub end: i64,
    /// Messages that have not expired.
    pub kept: i64,
    /// When the last message was stored; 0 if there is none.
    pub last: i64,
    /// The attribute `message.type`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_type: Option<String>,
    pub order: bool,
    /// Messages that the topic gets.
    pub per_second: f64,
    pub read_queues: i32,
    pub topic: String,
}

impl GroupSums {
    /// Keeps the settings unless they are the defaults.
    pub fn set_config(&mut self, config: &SubscriptionGroupConfig) {
        self.config = None;
        self.config = (*config != self.config()).then(|| Box::new(config.clone()));
    }

    pub fn config(&self) -> SubscriptionGroupConfig {
        let usual = || SubscriptionGroupConfig { group_name: self.group.clone(), ..<_>::default() };
        self.config.as_deref().cloned().unwrap_or_else(usual)
    }

    pub fn lag(&self) -> i64 {
        self.topics.iter().fold(0, |sum, topic| sum.saturating_add(topic.lag))
    }
}

impl TopicProgress {
    /// Adds a queue with this committed offset and this end.
    pub fn add(&mut self, committed: i64, end: i64) {
        self.committed = self.committed.saturating_add(committed);
        self.lag = self.lag.saturating_add(end.saturating_sub(committed).max(0));
    }
}

impl TopicSums {
    /// The sums before any queue is added.
    pub fn new(config: &TopicConfig) -> Self {
        Self {
            message_type: config.attributes.get("message.type").cloned(),
            order: config.order,
            read_queues: config.read_queue_nums.get(),
            topic: config.topic_name.clone(),
            ..Self::default()
        }
    }

    /// Adds a queue with these offsets.
    pub fn add(&mut self, min: i64, max: i64) {
        self.end = self.end.saturating_add(max);
        self.kept = self.kept.saturating_add(max.saturating_sub(min).max(0));
    }
}
