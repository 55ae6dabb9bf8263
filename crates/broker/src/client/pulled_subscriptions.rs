//! Subscriptions from pulls and pops instead of heartbeats. Admin requests need them for consumers
//! that send no heartbeats (Java: `ConsumerManager.consumerCompensationTable`).

use std::collections::HashMap;
use std::sync::Mutex;

use skua_protocol::Millis;
use skua_protocol::body::{EXPRESSION_TAG, SubscriptionData};
use skua_protocol::sync::lock;

/// The most groups whose subscriptions are kept, and the most topics of each group.
const GROUPS_MAX: usize = 10_000;
const TOPICS_MAX: usize = 1_000;
/// Bytes of all expressions that are kept.
const BYTES_MAX: usize = 16 << 20;

struct Subscribed {
    expression: Box<str>,
    kind: Box<str>,
    /// When the last request with this subscription came.
    at: Millis,
}

type Topics = HashMap<Box<str>, Subscribed>;

#[derive(Default)]
struct Groups {
    by_name: HashMap<Box<str>, Topics>,
    /// The sum over all expressions.
    bytes: usize,
}

impl Groups {
    fn has_room(&self, group: &str, expression: &str) -> bool {
        let has_slot = match self.by_name.get(group) {
            Some(topics) => topics.len() < TOPICS_MAX,
            None => self.by_name.len() < GROUPS_MAX,
        };
        has_slot && self.bytes + expression.len() <= BYTES_MAX
    }

    fn expire(&mut self, expire_after_ms: i64, now: Millis) {
        self.bytes = 0;
        self.by_name.retain(|_, topics| {
            topics.retain(|_, known| now.since(known.at) <= expire_after_ms);
            self.bytes += topics.values().map(|known| known.expression.len()).sum::<usize>();
            !topics.is_empty()
        });
    }
}

/// Subscriptions by group and topic. A subscription expires when no request has repeated it for
/// `subscriptionExpiredTimeout`.
#[derive(Default)]
pub struct PulledSubscriptions {
    groups: Mutex<Groups>,
}

impl PulledSubscriptions {
    /// Records the subscription of a pull or pop.
    pub fn note(
        &self,
        (group, topic): (&str, &str),
        (kind, expression): (&str, &str),
        expire_after_ms: i64,
        now: Millis,
    ) {
        let mut groups = lock(&self.groups);
        let Groups { by_name, bytes } = &mut *groups;
        if let Some(topics) = by_name.get_mut(group)
            && let Some(known) = topics.get_mut(topic)
        {
            if *known.expression == *expression && *known.kind == *kind {
                known.at = now;
                return;
            }
            *bytes -= known.expression.len();
            topics.remove(topic);
        }
        if !groups.has_room(group, expression) {
            groups.expire(expire_after_ms, now);
            // Only admin requests read it, so it may be left out to limit the memory.
            if !groups.has_room(group, expression) {
                return;
            }
        }
        groups.bytes += expression.len();
        let known = Subscribed { expression: expression.into(), kind: kind.into(), at: now };
        groups.by_name.entry(group.into()).or_default().insert(topic.into(), known);
    }

    pub fn find(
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
        let subscriptions = PulledSubscriptions::default();
        subscriptions.note(("g", "T"), ("TAG", "*"), 1000, Millis(1));
        subscriptions.note(("g", "T"), TAG, 1000, Millis(5));
        let found = subscriptions.find("g", "T", 1000, Millis(1005)).expect("not old yet");
        assert_eq!((found.sub_string.as_str(), found.sub_version), ("a || b", 5));
        assert_eq!(found.tags_set.len(), 2);
        assert_eq!(subscriptions.find("g", "T", 1000, Millis(1006)), None);
        assert_eq!(subscriptions.find("g", "U", 1000, Millis(5)), None);
        subscriptions.note(("g", "T"), ("SQL92", "a > 1"), 1000, Millis(2000));
        let found = subscriptions.find("g", "T", 1000, Millis(2000)).expect("it is new");
        assert_eq!((found.expression_type.as_str(), found.sub_string.as_str()), ("SQL92", "a > 1"));
    }

    #[test]
    fn expired_subscriptions_make_room_for_new_ones() {
        let subscriptions = PulledSubscriptions::default();
        for number in 0..=TOPICS_MAX {
            subscriptions.note(
                ("g", &format!("T{number}")),
                TAG,
                1000,
                Millis(number as i64 / 500),
            );
        }
        let last = format!("T{TOPICS_MAX}");
        assert_eq!(subscriptions.find("g", &last, 1000, Millis(2)), None);
        subscriptions.note(("g", &last), TAG, 1000, Millis(1001));
        assert!(subscriptions.find("g", &last, 1000, Millis(1001)).is_some());
        assert_eq!(subscriptions.find("g", "T1", 1000, Millis(1001)), None);
    }
}
