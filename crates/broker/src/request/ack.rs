//! Acknowledges popped messages (200051 and 200151), and changes when they become visible again
//! (200053). Also checks receipts (770045).

use std::sync::Arc;

use base64::Engine as _;
use bytestring::ByteString;
use skua_protocol::blocking::block_in_place;
use skua_protocol::body::{BatchAck, BatchAckBody};
use skua_protocol::request::{
    AckMessage, ChangeMessageInvisibleTime, ChangeMessageInvisibleTimeResponse, CheckReceipt,
};
use skua_protocol::service::{Peer, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, ResponseCode, json, names};

use super::bounds::{high_watermark_of, min_of};
use super::context::{HandlerOutcome, HandlerResult, RequestContext, check_kept, reply};
use super::lite;
use super::pop::check_invisible_time;
use super::recall::BASE64;
use crate::broker::Broker;
use crate::error::RequestError;
use crate::group_queue::GroupQueue;
use crate::pop::order::OrderedAckResult;
use crate::pop::receipt::{ORDERED_REVIVE_QUEUE_ID, ReceiptHandle, real_topic, shortened};
use crate::pop::record::{Ack, CHECK_POINT_MESSAGES_MAX, CheckPoint, ReviveEntry, changed};
use crate::runtime::ScheduledTaskKind;
use crate::topic_table::{Topic, queue_id};

/// Maximum number of messages that one item of a batch may acknowledge.
const BATCH_ACK_MESSAGES_MAX: usize = 4096;
/// A batch names its broker once, but the record of each of its items has that name.
const FOREIGN_BROKER_NAME_LEN_MAX: usize = 127;

pub(crate) fn ack(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let mut header: AckMessage = request.header()?;
    header.topic = shortened(&header.topic).map_or(header.topic, Into::into);
    let topic = check_queue(broker, peer, &header.topic, header.queue_id)?;
    broker.stats().count_acks(&topic, &header.consumer_group, 1);
    if let Some(name) = lite_topic(&header.lite_topic) {
        let holder = peer.holder();
        return Ok(call.blocking(move |broker| lite::ack(broker, holder, &header, &name, now)));
    }
    let receipt = checked_ack(broker, &header)?;
    if receipt.is_ordered() {
        let peer = peer.clone();
        return Ok(call.blocking(move |broker| {
            let key = GroupQueue {
                topic: &*header.topic,
                group: &*header.consumer_group,
                queue: header.queue_id,
            };
            ack_ordered(broker, &peer, key, header.offset, receipt.pop_time, now)?;
            Ok(Command::success())
        }));
    }
    let ack = Ack {
        offset: header.offset,
        offsets: None,
        invisible_time: foreign(broker, receipt.pop_time, receipt.invisible_time),
        broker_name: receipt.broker_name,
        group: header.consumer_group.into(),
        pop_time: receipt.pop_time,
        queue_id: header.queue_id,
        start_offset: receipt.start_offset,
        topic: header.topic.into(),
    };
    if broker.is_acting(now) {
        return Ok(call.blocking(move |broker| {
            Ok(broker.acting_slave().ack_acting(&ack, now).map(|()| Command::success())?)
        }));
    }
    let stored = append(broker, receipt.revive_queue, &[ReviveEntry::Ack(ack)], true, now);
    Ok(reply(stored.map(|()| Command::success())))
}

fn checked_ack(broker: &Broker, header: &AckMessage) -> Result<ReceiptHandle, RequestError> {
    let (min, max) = bounds(broker, &header.topic, header.queue_id);
    if header.offset < min || header.offset > max {
        return Err(RequestError::AckOffset {
            topic: names::shown(&header.topic),
            queue: header.queue_id,
            offset: header.offset,
            min,
            max,
        });
    }
    Ok(ReceiptHandle::parse(&header.extra_info)?)
}

/// The lite topic that a request names, if any.
fn lite_topic(given: &Option<ByteString>) -> Option<ByteString> {
    given.clone().filter(|name| !name.trim().is_empty())
}

fn check_queue(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    topic: &str,
    queue: i32,
) -> Result<Arc<Topic>, RequestError> {
    let found = broker.consumed_topic(topic)?;
    let queues = found.config.read_queue_nums.get();
    if queue < 0 || queue >= queues {
        let (topic, peer) = (topic.to_owned(), peer.remote_addr());
        return Err(RequestError::AckQueue { queue, topic, queues, peer });
    }
    Ok(found)
}

fn bounds(broker: &Broker, topic: &str, queue: i32) -> (i64, i64) {
    (min_of(broker, topic, queue), high_watermark_of(broker, topic, queue))
}

/// The invisible time of messages that were popped before this broker started, perhaps from Java's
/// broker.
fn foreign(broker: &Broker, pop_time: i64, invisible_time: i64) -> Option<i64> {
    (pop_time < broker.clock.started.0).then_some(invisible_time)
}

fn append(
    broker: &Broker,
    revive_queue: i32,
    entries: &[ReviveEntry],
    on_connection: bool,
    now: Millis,
) -> Result<(), RequestError> {
    if broker.pop.revive_queue(revive_queue).is_none() {
        return Err(RequestError::ReviveQueue(revive_queue));
    }
    for entry in entries {
        let (broker_name, group) = match entry {
            ReviveEntry::Ack(ack) => (&ack.broker_name, &ack.group),
            ReviveEntry::CheckPoint(it) => (&it.broker_name, &it.group),
        };
        if broker_name.len() > FOREIGN_BROKER_NAME_LEN_MAX && *broker_name != broker.identity.name {
            let (name, value) = ("brokerName", format!("{} bytes long", broker_name.len()));
            return Err(RequestError::Parameter { name, value, accepted: "127 bytes" });
        }
        check_kept("consumerGroup", group)?;
    }
    Ok(broker.pops().append_pop_entries(revive_queue, entries, on_connection, now)?)
}

pub(super) fn store_time(broker: &Broker, key: GroupQueue<&str>, offset: i64) -> Option<Millis> {
    let queue = skua_protocol::QueueId(key.queue.try_into().ok()?);
    broker.store.store_time(key.topic, queue, skua_protocol::QueueOffset(offset.try_into().ok()?))
}

/// Acknowledges messages of an ordered queue. This commits the group's offset, and lets other
/// clients of the group pop.
fn ack_ordered(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    key: GroupQueue<&str>,
    offset: i64,
    pop_time: i64,
    now: Millis,
) -> Result<(), RequestError> {
    let GroupQueue { topic, group, queue } = key;
    if !broker.tables.groups.contains(group) {
        return Ok(());
    }
    let _guard = broker.pop.lock_queue(key);
    let before = broker.tables.offsets.committed(key).unwrap_or(-1);
    // The deletion of the topic waits only for requests that hold their lock.
    if !broker.tables.topics.contains(topic) {
        return Ok(());
    }
    // A replica can bring a later offset during a pop. The pop must still get its acknowledgements.
    match broker.tables.orders.ack(key, offset, pop_time, || store_time(broker, key, offset)) {
        OrderedAckResult::Commit(next) => {
            check_kept("consumerGroup", group)?;
            broker.tables.offsets.make_room(group, topic, queue..=queue, || peer.holder())?;
            if !broker.tables.offsets.is_reset(key) {
                broker.tables.offsets.commit(key, next.max(before), now);
            }
            broker.scheduler().wake_to_save_offsets(now);
            if !broker.tables.orders.blocks(key, None, 0, now) {
                broker.waiting.wake_pops(key);
            }
            Ok(())
        }
        OrderedAckResult::Stale => Ok(()),
        OrderedAckResult::Unknown if offset < before => Ok(()),
        OrderedAckResult::Unknown => Err(RequestError::AckOrder {
            key: format!("{topic}@{group}@{queue}"),
            old: before,
            offset,
            peer: peer.remote_addr(),
        }),
    }
}

pub(crate) fn batch_ack(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { peer, now, .. } = *call;
    if request.body.is_empty() {
        return Ok(ServiceOutcome::Reply(Command::response(ResponseCode::NoMessage)));
    }
    let batch: BatchAckBody = json::from_slice(&request.body)?;
    if batch.acks.is_empty() {
        return Ok(ServiceOutcome::Reply(Command::response(ResponseCode::NoMessage)));
    }
    let peer = peer.clone();
    Ok(call.blocking(move |broker| {
        for item in &batch.acks {
            ack_item(broker, &peer, &batch.broker_name, item, now)?;
        }
        Ok(Command::success())
    }))
}

/// Ignores offsets that are not in the queue.
fn ack_item(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    broker_name: &str,
    item: &BatchAck,
    now: Millis,
) -> Result<(), RequestError> {
    let topic = real_topic(&item.topic, &item.consumer_group, &item.retry)
        .ok_or_else(|| RequestError::RetryKind(names::shown(&item.retry)))?;
    let (min, max) = bounds(broker, &topic, item.queue_id);
    let bits = bits(&item.bit_set)?;
    let offsets = bits.iter().map(|&bit| item.start_offset.saturating_add(bit));
    let offsets: Vec<i64> = offsets.filter(|offset| (min..=max).contains(offset)).collect();
    let is_mark = item.start_offset < 0;
    let Some(found) = broker.tables.topics.get(&topic).filter(|_| !offsets.is_empty() && !is_mark)
    else {
        return Ok(());
    };
    broker.stats().count_acks(&found, &item.consumer_group, offsets.len() as u64);
    if item.revive_queue_id == ORDERED_REVIVE_QUEUE_ID {
        for offset in offsets {
            let key =
                GroupQueue { topic: &*topic, group: &*item.consumer_group, queue: item.queue_id };
            ack_ordered(broker, peer, key, offset, item.pop_time, now)?;
        }
        return Ok(());
    }
    // Its record would be much longer than the request.
    if offsets.len() > CHECK_POINT_MESSAGES_MAX {
        return Err(RequestError::AckTooLarge {
            count: offsets.len(),
            limit: CHECK_POINT_MESSAGES_MAX,
        });
    }
    let ack = Ack {
        offset: -1,
        offsets: Some(offsets),
        invisible_time: foreign(broker, item.pop_time, item.invisible_time),
        broker_name: broker_name.to_owned(),
        group: item.consumer_group.clone(),
        pop_time: item.pop_time,
        queue_id: item.queue_id,
        start_offset: item.start_offset,
        topic,
    };
    if broker.is_acting(now) {
        return Ok(broker.acting_slave().ack_acting(&ack, now)?);
    }
    append(broker, item.revive_queue_id, &[ReviveEntry::Ack(ack)], false, now)
}

/// The numbers of the bits that are set in a little-endian bit set in base64.
fn bits(text: &str) -> Result<Vec<i64>, RequestError> {
    let bad = || RequestError::BitSet(names::shown(text));
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let bytes = BASE64.decode(text).map_err(|_| bad())?;
    let set = (0..bytes.len() * 8).filter(|bit| bytes[bit / 8] & (1 << (bit % 8)) != 0);
    let bits: Vec<_> = set.take(BATCH_ACK_MESSAGES_MAX + 1).map(|bit| bit as i64).collect();
    if bits.len() > BATCH_ACK_MESSAGES_MAX { Err(bad()) } else { Ok(bits) }
}

pub(crate) fn check_receipt(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, is_in_flight, .. } = *call;
    let header: CheckReceipt = request.header()?;
    let topic = shortened(&header.topic).map_or(header.topic, Into::into);
    let (receipt, offset) = (ReceiptHandle::parse(&header.extra_info)?, header.offset);
    let key = GroupQueue { topic: &*topic, group: &*header.consumer_group, queue: header.queue_id };
    let holds = if let Some(name) = lite_topic(&header.lite_topic) {
        let queue = crate::lite::queue_name(&topic, &name).ok_or(RequestError::LiteAckQueue)?;
        let key = GroupQueue { topic: &*queue, queue: crate::lite::LITE_QUEUE_ID, ..key };
        broker.lite.orders.hides(key, offset, receipt.pop_time, now)
    } else if receipt.is_ordered() {
        broker.tables.orders.hides(key, offset, receipt.pop_time, now)
    } else {
        // Only a master knows all acknowledgements.
        let pending = is_in_flight.then(|| broker.pops().awaiting_ack(key, offset, &receipt, now));
        pending.flatten().is_some_and(|it| Millis(it.pop_time).plus(it.invisible_time) > now)
    };
    Ok(if holds { Command::success() } else { expired(&receipt) })
}

fn expired(receipt: &ReceiptHandle) -> Command {
    let remark = format!(
        "the receipt is no longer valid: the message was acknowledged before, or the consumer has \
         needed more than its invisible time of {} ms",
        receipt.invisible_time
    );
    Command::error(ResponseCode::NoMessage, remark)
}

pub(crate) fn change_invisible_time(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let refuse = |answer: Command| -> HandlerOutcome { Ok(reply(Ok(unchanged(answer)))) };
    let mut header: ChangeMessageInvisibleTime = request.header()?;
    header.topic = shortened(&header.topic).map_or(header.topic, Into::into);
    let checked = check_queue(broker, peer, &header.topic, header.queue_id);
    if let Err(error) = checked.and_then(|_| check_invisible_time(header.invisible_time)) {
        return refuse(error.answer());
    }
    if let Some(name) = lite_topic(&header.lite_topic) {
        return Ok(
            call.blocking(move |broker| lite::change_invisible_time(broker, &header, &name, now))
        );
    }
    let (min, max) = bounds(broker, &header.topic, header.queue_id);
    if header.offset < min || header.offset >= max {
        return refuse(Command::response(ResponseCode::NoMessage));
    }
    let receipt = ReceiptHandle::parse(&header.extra_info)?;
    if receipt.is_ordered() {
        return Ok(call.blocking(move |broker| {
            let key = queue_of(&header);
            Ok(change_ordered(broker, key, &header, &receipt, now, |visible_at| {
                broker.tables.orders.change(key, header.offset, receipt.pop_time, visible_at);
                broker.scheduler().wake_to_save_offsets(now);
            }))
        }));
    }
    if is_of_lost_message(broker, &header, &receipt) {
        return refuse(Command::response(ResponseCode::NoMessage));
    }
    // Only a master knows all acknowledgements, and it keeps its role until its requests are done.
    let is_checked = header.only_in_flight == Some(true) && call.is_in_flight;
    let keeps_receipt = is_checked && header.keep_receipt == Some(true);
    // A receipt may be invented, and then the new check point replaces no other.
    let group = &*header.consumer_group;
    let room = || super::pop::check_room(broker, &peer.holder(), group);
    if !keeps_receipt && let Err(error) = check_kept("consumerGroup", group).and_then(|()| room()) {
        return refuse(error.answer());
    }
    if !is_checked {
        return Ok(reply(Ok(replace_check_point(broker, &header, &receipt, true, now))));
    }
    Ok(call.blocking(move |broker| {
        Ok(match broker.pops().awaiting_ack(queue_of(&header), header.offset, &receipt, now) {
            None => unchanged(expired(&receipt)),
            Some(pending) if keeps_receipt => renew(broker, &header, &receipt, pending, now),
            Some(_) => replace_check_point(broker, &header, &receipt, false, now),
        })
    }))
}

/// Whether the receipt is from before a loss, and a newer message has its offset now. A new check point
/// would deliver that message once more.
fn is_of_lost_message(
    broker: &Broker,
    header: &ChangeMessageInvisibleTime,
    receipt: &ReceiptHandle,
) -> bool {
    let loss = lock(&broker.pop.last_loss).filter(|(at, _)| receipt.pop_time < at.0);
    loss.is_some_and(|(_, log_end)| {
        let end = || broker.loss_guard().end_at(&header.topic, queue_id(header.queue_id), log_end);
        block_in_place(end).is_some_and(|end| header.offset >= end.0 as i64)
    })
}

/// Adds the header of an answer that has no new receipt.
pub(super) fn unchanged(answer: Command) -> Command {
    answer.with_header(&ChangeMessageInvisibleTimeResponse::default())
}

fn queue_of(header: &ChangeMessageInvisibleTime) -> GroupQueue<&str> {
    GroupQueue { topic: &*header.topic, group: &*header.consumer_group, queue: header.queue_id }
}

/// Writes a check point again with a new time. It keeps its name, so its receipts stay valid.
fn renew(
    broker: &Broker,
    header: &ChangeMessageInvisibleTime,
    receipt: &ReceiptHandle,
    pending: CheckPoint,
    now: Millis,
) -> Command {
    let (pop_time, revive_qid) = (pending.pop_time, receipt.revive_queue);
    let invisible_time = now.plus(header.invisible_time).since(Millis(pop_time));
    let renewed = CheckPoint { invisible_time, suspend: header.suspend == Some(true), ..pending };
    let answer = ChangeMessageInvisibleTimeResponse { pop_time, invisible_time, revive_qid };
    match append(broker, revive_qid, &[ReviveEntry::CheckPoint(renewed)], false, now) {
        Ok(()) => Command::success().with_header(&answer),
        Err(error) => unchanged(error.answer()),
    }
}

fn replace_check_point(
    broker: &Broker,
    header: &ChangeMessageInvisibleTime,
    receipt: &ReceiptHandle,
    on_connection: bool,
    now: Millis,
) -> Command {
    let suspend = header.suspend == Some(true);
    let invisible_time = foreign(broker, receipt.pop_time, receipt.invisible_time);
    let (mut entries, receipt) =
        changed(queue_of(header), header.offset, receipt, header.invisible_time, suspend, now);
    if let [_, ReviveEntry::Ack(ack)] = &mut entries {
        ack.invisible_time = invisible_time;
    }
    let answer = ChangeMessageInvisibleTimeResponse {
        pop_time: receipt.pop_time,
        invisible_time: receipt.invisible_time,
        revive_qid: receipt.revive_queue,
    };
    match append(broker, receipt.revive_queue, &entries, on_connection, now) {
        Ok(()) => Command::success().with_header(&answer),
        Err(error) => unchanged(error.answer()),
    }
}

/// Calls `change` with the new time at which a message of an ordered pop becomes visible, unless the
/// group has passed the message.
pub(super) fn change_ordered(
    broker: &Broker,
    key: GroupQueue<&str>,
    header: &ChangeMessageInvisibleTime,
    receipt: &ReceiptHandle,
    now: Millis,
    change: impl FnOnce(Millis),
) -> Command {
    let nothing = || unchanged(Command::success());
    let is_past = || header.offset < broker.tables.offsets.committed(key).unwrap_or(-1);
    if is_past() {
        return nothing();
    }
    let _guard = broker.pop.lock_queue(key);
    if is_past() {
        return nothing();
    }
    let visible_at = now.plus(header.invisible_time);
    change(visible_at);
    broker.clock.wake_at(ScheduledTaskKind::Deliveries, visible_at);
    Command::success().with_header(&ChangeMessageInvisibleTimeResponse {
        pop_time: receipt.pop_time,
        invisible_time: visible_at.since(Millis(receipt.pop_time)),
        revive_qid: receipt.revive_queue,
    })
}

#[cfg(test)]
mod tests;
