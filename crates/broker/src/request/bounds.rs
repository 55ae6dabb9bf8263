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

/// The offset after the last message of a queue that has its copies.
pub fn max_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    let max = broker
        .queues()
        .find(topic, queue)
        .and_then(|queue| broker.store.consumable_end(topic, queue));
    max.map_or(0, |max| max.0 as i64)
}

/// Like [`max_of`], for an offset at which a consumer may pull.
pub fn readable_max_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    readable(broker, topic, queue, max_of(broker, topic, queue))
}

/// During a pause after a loss, consumers must not learn an offset of a new message.
pub fn readable(broker: &Broker, topic: &str, queue: i32, offset: i64) -> i64 {
    let queue = broker.tables.pause.log_end().and_then(|_| broker.queues().find(topic, queue));
    let end = queue.and_then(|queue| broker.loss_guard().paused_end(topic, queue));
    end.map_or(offset, |end| offset.min(end))
}

/// The first or last offset of a queue's messages for a time.
pub fn offset_at(
    broker: &Broker,
    topic: &str,
    queue: i32,
    time: Millis,
    boundary: Boundary,
) -> i64 {
    let id = broker.queues().find(topic, queue);
    let offset = id.and_then(|id| broker.store.offset_by_time(topic, id, time, boundary));
    readable(broker, topic, queue, offset.map_or(0, |offset| offset.0 as i64))
}
