//! Lite topics: many small queues of a parent topic. Each is the light queue `%LMQ%$parent$lite`.
//! [`clients`] has the subscriptions of the clients. A new message is an event for one client of
//! each group, and the client's next pop reads the queues of its events (`request/lite/`). Pops are
//! ordered: a group gets no more messages of a lite topic until the last ones are acknowledged or
//! visible again.

pub(crate) mod clients;
mod lock_time;

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64};

use skua_protocol::Millis;
use skua_protocol::body::SubscriptionGroupConfig;
use skua_protocol::names::{LITE_PREFIX, PREFIXED_TOPIC_LEN_MAX};
use skua_protocol::sync::lock;

use crate::pop::order::ConsumerOrderInfos;
use crate::topic_table::Topic;
use crate::topic_table::attributes::{
    LITE_BIND_TOPIC_ATTRIBUTE, LITE_EXPIRATION_ATTRIBUTE, LITE_WILDCARD_ATTRIBUTE, MESSAGE_TYPE,
    MESSAGE_TYPE_LITE,
};
use clients::LiteClients;

const LITE_TOPIC_SEPARATOR: char = '$';
/// The only queue id of a light queue.
pub(crate) const LITE_QUEUE_ID: i32 = 0;

/// The light queue of a lite topic; `None` if either name is empty, or if the lite topic's name has
/// a sign that would make it the name of other queues.
pub(crate) fn queue_name(parent: &str, lite: &str) -> Option<String> {
    (fits(parent, lite)
        && !parent.is_empty()
        && !lite.is_empty()
        && !lite.contains([LITE_TOPIC_SEPARATOR, ',']))
    .then(|| format!("{LITE_PREFIX}{parent}{LITE_TOPIC_SEPARATOR}{lite}"))
}

/// The beginning of the names of a parent's light queues.
pub(crate) fn prefix_of(parent: &str) -> String {
    format!("{LITE_PREFIX}{parent}{LITE_TOPIC_SEPARATOR}")
}

/// Whether the name of the light queue is short enough for a folder.
pub(crate) fn fits(parent: &str, lite: &str) -> bool {
    LITE_PREFIX.len() + parent.len() + LITE_TOPIC_SEPARATOR.len_utf8() + lite.len()
        <= PREFIXED_TOPIC_LEN_MAX
}

/// The parent and the lite topic of a light queue.
fn split(queue: &str) -> Option<(&str, &str)> {
    let (parent, lite) = queue.strip_prefix(LITE_PREFIX)?.split_once(LITE_TOPIC_SEPARATOR)?;
    (!parent.is_empty() && !lite.is_empty() && !lite.contains(LITE_TOPIC_SEPARATOR))
        .then_some((parent, lite))
}

pub(crate) fn parent_of(queue: &str) -> Option<&str> {
    split(queue).map(|(parent, _)| parent)
}

pub(crate) fn lite_of(queue: &str) -> Option<&str> {
    split(queue).map(|(_, lite)| lite)
}

pub(crate) fn is_queue(topic: &str) -> bool {
    topic.starts_with(LITE_PREFIX)
}

pub(crate) fn is_parent(topic: &Topic) -> bool {
    topic.config.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == MESSAGE_TYPE_LITE)
}

/// Minutes after its last message when a lite topic of `topic` expires; `-1`: never.
pub(crate) fn expiration(topic: &Topic) -> i32 {
    let minutes = topic.config.attributes.get(LITE_EXPIRATION_ATTRIBUTE);
    minutes.and_then(|minutes| minutes.parse().ok()).unwrap_or(-1)
}

pub(crate) fn bound_topic(group: &SubscriptionGroupConfig) -> Option<&str> {
    group.attributes.get(LITE_BIND_TOPIC_ATTRIBUTE).map(String::as_str)
}

pub(crate) fn is_wildcard(group: &SubscriptionGroupConfig) -> bool {
    group.attributes.contains_key(LITE_WILDCARD_ATTRIBUTE)
}

/// The state of lite topics. Only offsets are saved.
pub(crate) struct LiteTopicState {
    pub clients: Mutex<LiteClients>,
    pub lock_time: Mutex<lock_time::LockTimeLimiter>,
    /// Some client subscribes to a lite topic.
    pub in_use: AtomicBool,
    pub orders: ConsumerOrderInfos,
    pub expiry_due: AtomicI64,
    /// Since when a lite topic has had offsets, but no messages and no subscriber.
    pub unused_since: Mutex<HashMap<Box<str>, Millis>>,
}

impl LiteTopicState {
    pub(crate) fn new(now: Millis) -> Self {
        Self {
            clients: Mutex::default(),
            lock_time: Mutex::default(),
            in_use: AtomicBool::new(false),
            orders: ConsumerOrderInfos::in_memory(),
            expiry_due: AtomicI64::new(now.0),
            unused_since: Mutex::default(),
        }
    }

    /// Reads the clients' subscriptions and events.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&LiteClients) -> T) -> T {
        read(&lock(&self.clients))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_light_queue_names_parent_and_lite_topic() {
        assert_eq!(queue_name("P", "a").as_deref(), Some("%LMQ%$P$a"));
        assert_eq!(queue_name("P", ""), None);
        assert_eq!(queue_name("P", "a,%LMQ%$Q$b"), None);
        assert_eq!(split("%LMQ%$P$a"), Some(("P", "a")));
        for other in ["%LMQ%P$a", "%LMQ%$P$", "%LMQ%$$a", "%LMQ%$P", "%LMQ%$P$a$b", "P"] {
            assert_eq!(split(other), None, "{other}");
        }
    }
}
