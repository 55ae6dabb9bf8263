//! Offsets of a queue, as answers give them.

use skua_protocol::Millis;
use skua_store::Boundary;

use crate::broker::Broker;

/// The first offset of a queue. Java answers 0 for queues that do not exist.
pub fn min_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    let min =
        broker.queues().find(topic, queue).and_then(|queue| broker.store.min_offset(topic, queue));
    min.map_or(0, |min| min.0 as i64)
}

/// The offset after the last message of a queue.
pub fn max_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    let max =
        broker.queues().find(topic, queue).and_then(|queue| broker.store.max_offset(topic, queue));
    max.map_or(0, |max| max.0 as i64)
}

/// The first or last offset of a queue's messages for a time.
pub fn offset_at(
    broker: &Broker,
    topic: &str,
    queue: i32,
    time: Millis,
    boundary: Boundary,
) -> i64 {
    let queue = broker.queues().find(topic, queue);
    let offset = queue.and_then(|queue| broker.store.offset_by_time(topic, queue, time, boundary));
    offset.map_or(0, |offset| offset.0 as i64)
}
