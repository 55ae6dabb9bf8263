//! Offsets of a queue, as answers give them.

use skua_protocol::Millis;
use skua_store::BoundaryType;
use skua_tiered::PendingRead;

use crate::broker::Broker;
use crate::broker::messages::MessageReader;

/// An offset that is not after the first message of a queue. Java answers 0 for queues that do not exist.
pub(crate) fn min_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    let queue = broker.queues().find(topic, queue);
    queue.map_or(0, |queue| MessageReader::from(broker).start(topic, queue) as i64)
}

/// Like [`min_of`], but exact. Reads the disk.
pub(crate) fn exact_min_of(broker: &Broker, topic: &str, queue: i32) -> Result<i64, PendingRead> {
    let Some(queue) = broker.queues().find(topic, queue) else { return Ok(0) };
    Ok(MessageReader::from(broker).min_offset(topic, queue)? as i64)
}

/// The offset after the last message of a queue that has its copies.
pub(crate) fn max_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    let max = broker
        .queues()
        .find(topic, queue)
        .and_then(|queue| broker.store.consumable_end(topic, queue));
    max.map_or(0, |max| max.0 as i64)
}

/// Like [`max_of`], for an offset at which a consumer may pull.
pub(crate) fn readable_max_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    readable(broker, topic, queue, max_of(broker, topic, queue))
}

/// During a pause after a loss, consumers must not learn an offset of a new message.
pub(crate) fn readable(broker: &Broker, topic: &str, queue: i32, offset: i64) -> i64 {
    let queue = broker.tables.pause.log_end().and_then(|_| broker.queues().find(topic, queue));
    let end = queue.and_then(|queue| broker.loss_guard().paused_end(topic, queue));
    end.map_or(offset, |end| offset.min(end))
}

/// The first or last offset of a queue's messages for a time.
pub(crate) fn offset_at(
    broker: &Broker,
    topic: &str,
    queue: i32,
    time: Millis,
    boundary: BoundaryType,
) -> Result<i64, PendingRead> {
    let Some(id) = broker.queues().find(topic, queue) else { return Ok(0) };
    let offset = MessageReader::from(broker).offset_by_time(topic, id, time, boundary)?;
    Ok(readable(broker, topic, queue, offset as i64))
}
