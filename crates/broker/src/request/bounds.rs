//! Offsets of a queue, as answers give them.
//!
//! A queue has one end, [`end_of`], which includes held messages. No answer names an earlier end, or says
//! that there is no message before it. Such a request waits, or fails with [`QueueUnavailable`].

use skua_protocol::{Millis, QueueId};
use skua_store::{BoundaryType, ReadResult, ReadStatus};
use skua_tiered::PendingRead;

use crate::broker::Broker;
use crate::broker::messages::MessageReader;
use crate::error::QueueUnavailable;
use crate::held::HoldReason;
use crate::lite::clients::BrokerView;
use crate::lite::{self, LITE_QUEUE_ID};

/// The pause of a long poll after a failed read, because no event ends that failure.
pub(crate) const READ_RETRY_DELAY_MS: i64 = 200;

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

/// The offset after the last message of a queue.
pub(crate) fn end_of(broker: &Broker, topic: &str, queue: i32) -> Result<i64, QueueUnavailable> {
    let Some(queue) = broker.queues().find(topic, queue) else { return Ok(0) };
    let end = match broker.store.held_for_slave() {
        Some(_) => broker.store.assigned_end_of_queue(topic, queue),
        None => broker.store.end_of_queue(topic, queue),
    };
    end.map(|end| end.0 as i64).map_err(|_| QueueUnavailable::Unreadable)
}

/// The offset up to which messages have their copies. It tells whether a read is worth a try, and is not
/// the end of the queue.
pub(crate) fn high_watermark_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    let queue = broker.queues().find(topic, queue);
    let end = queue.and_then(|queue| broker.store.consumable_end(topic, queue));
    end.map_or(0, |end| end.0 as i64)
}

/// Fails if a read at `from` has made no progress, although the queue may have a message there.
#[inline]
pub(crate) fn check_read(
    broker: &Broker,
    (topic, queue): (&str, i32),
    from: i64,
    read: &ReadResult,
) -> Result<(), QueueUnavailable> {
    if read.next_offset > from {
        return Ok(());
    }
    if read.status == ReadStatus::OffsetFoundNull {
        return Err(QueueUnavailable::Unreadable);
    }
    if broker.store.held_for_slave().is_some() && from < end_of(broker, topic, queue)? {
        return Err(QueueUnavailable::Held(HoldReason::Slave));
    }
    Ok(())
}

/// The end of a queue whose last messages wait for a slave; 0 for other queues.
pub(crate) fn held_end_of(broker: &Broker, topic: &str, queue: i32) -> i64 {
    let end = end_of(broker, topic, queue).ok();
    end.filter(|end| *end > high_watermark_of(broker, topic, queue)).unwrap_or(0)
}

/// Whether messages of a client's lite topics wait for a slave. Such messages have no event yet.
pub(crate) fn holds_lite_messages(broker: &Broker, client: &str, group: &str) -> bool {
    let Some(held_from) = broker.store.held_for_slave() else { return false };
    let config = broker.tables.groups.get(group).filter(|config| lite::is_wildcard(config));
    if let Some(parent) = config.as_deref().and_then(lite::bound_topic) {
        let is_subscribed = |queue: &str| lite::parent_of(queue) == Some(parent);
        let count = || broker.store.count_messages_from(held_from, is_subscribed);
        return skua_protocol::blocking::block_in_place(count) > 0;
    }
    let queues = broker.lite.read(|clients| clients.queues(client, group)).unwrap_or_default();
    queues.iter().filter(|queue| broker.store.is_queue_loaded(queue, QueueId(0))).any(|queue| {
        held_end_of(broker, queue, LITE_QUEUE_ID)
            > broker.lite_topics().committed(group, queue).max(0)
    })
}

/// The end of a queue, for a consumer that will start there.
pub(crate) fn start_at_end(
    broker: &Broker,
    topic: &str,
    queue: i32,
) -> Result<i64, QueueUnavailable> {
    let end = end_of(broker, topic, queue)?;
    // With `SYNC_FLUSH`, no pause follows a power cut, so the messages must be on the disk.
    let may_be_lost = broker.store.copyable() < broker.store.appended();
    if may_be_lost && end > high_watermark_of(broker, topic, queue) {
        return Err(QueueUnavailable::Held(HoldReason::Slave));
    }
    check_start(broker, topic, queue, end)
}

/// Reads the field `boundaryType` of a search by time.
pub(crate) fn boundary_of(name: Option<&str>) -> BoundaryType {
    let is_upper = name.is_some_and(|name| name.eq_ignore_ascii_case("UPPER"));
    if is_upper { BoundaryType::Upper } else { BoundaryType::Lower }
}

/// The first or last offset of a queue's messages for a time, for a consumer that will start there.
pub(crate) fn start_at_time(
    broker: &Broker,
    topic: &str,
    queue: i32,
    time: Millis,
    boundary: BoundaryType,
) -> Result<Result<i64, QueueUnavailable>, PendingRead> {
    let Some(id) = broker.queues().find(topic, queue) else { return Ok(Ok(0)) };
    let found = MessageReader::from(broker).offset_by_time(topic, id, time, boundary)?;
    Ok(found.ok_or(QueueUnavailable::Unreadable).and_then(|offset| {
        // The search does not see the messages that wait for a slave.
        let next = offset as i64 + i64::from(boundary == BoundaryType::Upper);
        if broker.store.held_for_slave().is_some()
            && (high_watermark_of(broker, topic, queue)..end_of(broker, topic, queue)?)
                .contains(&next)
        {
            return Err(QueueUnavailable::Held(HoldReason::Slave));
        }
        check_start(broker, topic, queue, offset as i64)
    }))
}

/// During a pause, the offset of a new message would be taken for an offset from before the loss.
pub(crate) fn check_start(
    broker: &Broker,
    topic: &str,
    queue: i32,
    offset: i64,
) -> Result<i64, QueueUnavailable> {
    match first_paused(broker, topic, queue) {
        Some(first) if offset > first => {
            broker.tables.pause.note_pull();
            Err(QueueUnavailable::Held(HoldReason::Pause))
        }
        _ => Ok(offset),
    }
}

/// The offset of the first message that a pause holds back.
pub(crate) fn first_paused(broker: &Broker, topic: &str, queue: i32) -> Option<i64> {
    broker.loss_guard().paused_end(topic, broker.queues().find(topic, queue)?)
}
