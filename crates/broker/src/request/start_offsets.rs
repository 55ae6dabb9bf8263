//! Where a consumer group starts in a queue for which it has committed no offset.
//!
//! A consumer that starts "from the last offset" asks for its group's offset (request 14). If there
//! is none, it asks for the end of the queue (request 30). The group would lose messages that
//! arrive between these requests, or after the consumer's start and before the first request.
//!
//! So the broker notes the end of the log when a group subscribes, which is before the consumer's
//! start returns. It does not note the ends of the queues, because a heartbeat can name many groups
//! and topics with thousands of queues. It then answers request 14 itself whenever it knows what the client
//! would do next.

use skua_protocol::body::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel};
use skua_protocol::names::RETRY_PREFIX;
use skua_store::{ReadLimits, ReadStatus};

use super::bounds::{first_paused, high_watermark_of, min_of};
use crate::broker::Broker;
use crate::group_queue::GroupQueue;

/// Whether the group of a heartbeat starts at the end of its queues.
///
/// Only push consumers count. A `DefaultMQPullConsumer` also says that it starts at the end, but
/// its user chooses the offset.
pub(crate) fn is_at_end(consumer: &ConsumerData) -> bool {
    use ConsumeFromWhere as From;
    consumer.consume_type == ConsumeType::Passively
        && consumer.message_model == MessageModel::Clustering
        && !matches!(consumer.consume_from_where, From::FirstOffset | From::Timestamp)
}

/// The queue's first message after the group subscribed to its topic, if the group starts at the
/// end. Reads the disk.
pub(crate) fn noted(
    broker: &Broker,
    GroupQueue { topic, group, queue }: GroupQueue<&str>,
) -> Option<i64> {
    if topic.starts_with(RETRY_PREFIX) {
        return None;
    }
    let since = broker.consumers.subscription(group, topic)?.since?;
    if since < broker.store.min_physical_offset() {
        // Later messages may be only in the object store, and the group must not skip them.
        return Some(min_of(broker, topic, queue));
    }
    let offset = broker.store.offset_by_position(topic, broker.queues().find(topic, queue)?, since);
    // After a failed read, an error would not help, because older clients then start at the end.
    Some(offset.map_or_else(|_| min_of(broker, topic, queue), |offset| offset.0 as i64))
}

/// The offset at which a new group starts; `None` if only the client knows. Reads the disk.
pub(crate) fn of_new_group(broker: &Broker, key: GroupQueue<&str>) -> Option<i64> {
    let GroupQueue { topic, group, queue } = key;
    let queues = broker.tables.topics.get(topic)?.config.read_queue_nums.get();
    if !(0..queues).contains(&queue) {
        return None;
    }
    // Read the end first. A message that arrives now is then after it.
    // The group starts before all held messages, so that it need not wait for an answer.
    let max = high_watermark_of(broker, topic, queue);
    let max = first_paused(broker, topic, queue).map_or(max, |first| first.min(max));
    let min = min_of(broker, topic, queue);
    if min >= max {
        // The queue is empty, so every start is the same offset.
        return Some(max);
    }
    if topic.strip_prefix(RETRY_PREFIX) == Some(group) {
        // All messages of the retry topic are for this group.
        return Some(min);
    }
    if starts_in_memory(broker, topic, queue) {
        return Some(0);
    }
    Some(noted(broker, key)?.clamp(min, max))
}

/// Whether the queue still has its first message, and that message is near the end of the log.
/// Java: new groups start there, whatever start they ask for. True if the message cannot be read, so that
/// the group skips nothing.
fn starts_in_memory(broker: &Broker, topic: &str, queue: i32) -> bool {
    let Some(queue) = broker.queues().find(topic, queue) else { return false };
    let read = broker.store.read(topic, queue, 0, ReadLimits { max_messages: 1 }, &mut |_| true);
    let is_recent = read.status == ReadStatus::Found && !read.suggest_slave;
    read.min_offset == 0 && (is_recent || read.status == ReadStatus::OffsetFoundNull)
}

#[cfg(test)]
mod tests;
