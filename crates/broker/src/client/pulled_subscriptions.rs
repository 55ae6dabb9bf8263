//! Subscriptions from pulls and pops instead of heartbeats. Admin requests need them for consumers
//! that send no heartbeats (Java: `ConsumerManager.consumerCompensationTable`).

use std::collections::HashMap;
use std::sync::Mutex;

use skua_protocol::Millis;
use skua_protocol::body::{EXPRESSION_TAG, SubscriptionData};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::sync::lock;

use super::SCAN_INTERVAL_MS;
use crate::clock::is_due;

/// The memory of one subscription without its texts.
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 256;

struct PulledSubscription {
    expression: Box<str>,
    kind: Box<str>,
    /// When the last request with this subscription came.
    at: Millis,
}

type SubscriptionsByTopic = HashMap<Box<str>, PulledSubscription>;

#[derive(Default)]
struct SubscriptionsByGroup {
    by_name: HashMap<Box<str>, SubscriptionsByTopic>,
    bytes: usize,
    next_scan: Millis,
}

impl PulledSubscription {
    fn memory(&self, group: &str, topic: &str) -> usize {
        SUBSCRIPTION_OVERHEAD_BYTES
            + group.len()
            + topic.len()
            + self.expression.len()
            + self.kind.len()
    }
}

/// Subscriptions by group and topic. A subscription expires when no request has repeated it for
/// `subscriptionExpiredTimeout`.
pub(crate) struct PulledSubscriptions {
    bytes_max: usize,
    groups: Mutex<SubscriptionsByGroup>,
}

impl PulledSubscriptions {
    pub(crate) fn new(budget: MemoryBudget) -> Self {
        Self { groups: Mutex::default(), bytes_max: budget.filters() / 2 }
    }

    /// Records the subscription of a pull or pop.
    pub(crate) fn note(
        &self,
        (group, topic): (&str, &str),
        (kind, expression): (&str, &str),
        now: Millis,
    ) {
        let SubscriptionsByGroup { by_name, bytes, .. } = &mut *lock(&self.groups);
        if let Some(topics) = by_name.get_mut(group)
            && let Some(known) = topics.get_mut(topic)
        {
            if *known.expression == *expression && *known.kind == *kind {
                known.at = now;
                return;
            }
            *bytes -= known.memory(group, topic);
            topics.remove(topic);
        }
        let new = PulledSubscription { expression: expression.into(), kind: kind.into(), at: now };
        let memory = new.memory(group, topic);
        // Only admin requests read it, so it may be left out to limit the memory.
        if *bytes + memory <= self.bytes_max {
            *bytes += memory;
            by_name.entry(group.into()).or_default().insert(topic.into(), new);
        }
    }

    /// Removes the expired subscriptions from time to time, if they may soon take the room of others.
    pub(crate) fn expire_due(&self, expire_after_ms: i64, now: Millis) {
        let SubscriptionsByGroup { by_name, bytes, next_scan } = &mut *lock(&self.groups);
        if *bytes < self.bytes_max / 2 || !is_due(*next_scan, SCAN_INTERVAL_MS, now) {
            return;
        }
        (*bytes, *next_scan) = (0, now.plus(SCAN_INTERVAL_MS));
        by_name.retain(|group, topics| {
            topics.retain(|_, known| now.since(known.at) <= expire_after_ms);
            *bytes += topics.iter().map(|(topic, known)| known.memory(group, topic)).sum::<usize>();
            !topics.is_empty()
        });
    }

    pub(crate) fn find(
        &self,
        group: &str,
        topic: &str,
        expire_after_ms: i64,
        now: Millis,
    ) -> Option<SubscriptionData> {
        let groups = lock(&self.groups);
        let known = groups.by_name.get(group)?.get(topic)?;
        if now.since(known.at) > expire_after_ms {
            return None;
        }
        if known.kind.is_empty() || *known.kind == *EXPRESSION_TAG {
            return Some(SubscriptionData::by_tags(topic, &known.expression, known.at));
        }
        Some(SubscriptionData {
            topic: topic.to_owned(),
            sub_string: known.expression.to_string(),
            expression_type: known.kind.to_string(),
            sub_version: known.at.0,
            ..SubscriptionData::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAG: (&str, &str) = ("TAG", "a || b");

    #[test]
    fn the_last_subscription_counts_until_it_expires() {
        let subscriptions = PulledSubscriptions::new(MemoryBudget::UNLIMITED);
        subscriptions.note(("g", "T"), ("TAG", "*"), Millis(1));
        subscriptions.note(("g", "T"), TAG, Millis(5));
        let found = subscriptions.find("g", "T", 1000, Millis(1005)).expect("not old yet");
        assert_eq!((found.sub_string.as_str(), found.sub_version), ("a || b", 5));
        assert_eq!(found.tags_set.len(), 2);
        assert_eq!(subscriptions.find("g", "T", 1000, Millis(1006)), None);
        assert_eq!(subscriptions.find("g", "U", 1000, Millis(5)), None);
        subscriptions.note(("g", "T"), ("SQL92", "a > 1"), Millis(2000));
        let found = subscriptions.find("g", "T", 1000, Millis(2000)).expect("it is new");
        assert_eq!((found.expression_type.as_str(), found.sub_string.as_str()), ("SQL92", "a > 1"));
    }

    #[test]
    fn expired_subscriptions_make_room_for_new_ones() {
        let subscriptions = PulledSubscriptions::new(MemoryBudget::UNLIMITED);
        let long = "a".repeat(subscriptions.bytes_max / 4);
        for topic in ["T0", "T1", "T2", "T3"] {
            subscriptions.note(("g", topic), ("SQL92", &long), Millis(0));
        }
        assert_eq!(subscriptions.find("g", "T3", 1000, Millis(2)), None);
        subscriptions.expire_due(1000, Millis(1001));
        subscriptions.note(("g", "T3"), ("SQL92", &long), Millis(1001));
        assert!(subscriptions.find("g", "T3", 1000, Millis(1001)).is_some());
        assert_eq!(subscriptions.find("g", "T1", 1000, Millis(1001)), None);
    }
}
