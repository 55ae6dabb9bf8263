//! A consumer sends a message back, to get it again later (36).

use std::sync::Arc;

use skua_protocol::message_id::{self, offset_id};
use skua_protocol::names::{self, SCHEDULE_TOPIC};
use skua_protocol::properties::{self, Properties, PropertiesEditor};
use skua_protocol::record::{FLAG_INNER_BATCH, NewRecord, Record};
use skua_protocol::request::ConsumerSendMsgBack;
use skua_protocol::service::Peer;
use skua_protocol::{Command, Millis, PhysicalOffset};

use super::context::{HandlerResult, RequestContext};
use super::retries::RetryUser;
use super::send::retry_limit;
use crate::broker::Broker;
use crate::broker::denied::open_message;
use crate::client::sender;
use crate::delay::TIMER_PROPERTY_BYTES;
use crate::error::RequestError;
use crate::topic_table::{DLQ_QUEUES, Topic, dlq_topic_config, queue_id, retry_topic_config};

/// The delay level of the first retry. Each further retry uses the next level.
const FIRST_RETRY_LEVEL: i32 = 3;

pub(crate) fn send_back(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: ConsumerSendMsgBack = request.header()?;
    let group = &*header.group;
    let Some(config) = broker.find_group(group, &**peer, now)? else {
        return Err(RequestError::NoGroupToSend(group.to_owned()));
    };
    if !broker.may_write() {
        return Err(RequestError::BrokerNotWritable { ip: broker.identity.ip.clone() });
    }
    broker.store.check_space_for_send()?;
    // Java: for a group without retry queues, this does nothing and succeeds.
    if config.retry_queue_nums.get() <= 0 {
        return Ok(Command::success());
    }
    let unit = header.unit_mode == Some(true);
    let retry = ensure(
        broker,
        retry_topic_config(group, config.retry_queue_nums.get(), unit),
        &**peer,
        now,
    )?;
    if !retry.config.is_writable() {
        return Err(RequestError::TopicNotWritable(retry.config.topic_name.clone()));
    }

    let missing = || RequestError::NoMessageAt(header.offset);
    let offset = u64::try_from(header.offset).map_err(|_| missing())?;
    let bytes =
        open_message(broker, &**peer, &request, PhysicalOffset(offset))?.ok_or_else(missing)?;
    let record = Record::parse(&bytes).map_err(|_| missing())?;
    let id = header.origin_msg_id.as_deref().unwrap_or_default();
    let unique_id = record.properties().get(properties::UNIQ_KEY);
    if !message_id::fits(id, unique_id, PhysicalOffset(offset)) {
        // Clients then send a copy of the message, or keep it for a later attempt.
        return Err(RequestError::OtherMessageAt { offset: header.offset, id: names::shown(id) });
    }
    if record.sys_flag() & FLAG_INNER_BATCH != 0 {
        // Java: the client then sends back the one message, not the whole record.
        return Err(RequestError::InnerBatch(record.topic().to_owned()));
    }

    let limit = retry_limit(request.version, header.max_reconsume_times, config.retry_max_times);
    let mut message = PropertiesEditor::from(record.properties());
    note_origin(&mut message, &record);
    if let Some(user) =
        RetryUser::of(broker, &request, &retry.config.topic_name, || sender(&**peer, &request))
        && let Some(own) = user.group_to_set(Properties::new(&message.encode()))
    {
        message.set(properties::ORIGIN_GROUP, own);
    }

    let dead = record.reconsume_times() >= limit || header.delay_level < 0;
    let (topic, queue, level) = if dead {
        remove_further_queues(&mut message);
        let topic = ensure(broker, dlq_topic_config(group), &**peer, now)?;
        (topic, broker.round_robin.next_queue(DLQ_QUEUES), 0)
    } else {
        let level = match header.delay_level {
            0 => FIRST_RETRY_LEVEL.saturating_add(record.reconsume_times()),
            level => level,
        };
        let queue = broker.round_robin.next_queue(config.retry_queue_nums.get());
        (retry, queue, broker.delay.level(level))
    };
    message.set(properties::DELAY, level.to_string());
    let (stored_topic, stored_queue) = if level > 0 {
        message.set(properties::REAL_TOPIC, &topic.config.topic_name);
        message.set(properties::REAL_QID, queue.to_string());
        (SCHEDULE_TOPIC, level - 1)
    } else {
        (topic.config.topic_name.as_str(), queue)
    };
    let properties = message.encode();
    // A retry without this room could not become a timer message, so it would keep its file.
    let needed = properties.len() + TIMER_PROPERTY_BYTES;
    if level > 0 && needed > properties::PROPERTIES_LEN_MAX {
        let limit = usize::try_from(broker.settings().store.max_message_size).unwrap_or(usize::MAX);
        return Err(RequestError::MessageSize {
            limit,
            body: record.body().len(),
            properties: needed,
        });
    }
    let again = NewRecord {
        topic: stored_topic,
        queue_id: queue_id(stored_queue),
        store_host: broker.identity.store_host,
        reconsume_times: record.reconsume_times().saturating_add(1),
        properties: properties.as_bytes(),
        ..NewRecord::copy_of(&record)
    };
    let receipt = broker.store.append(&again, now)?;
    broker.stats().count_stored(stored_topic, again.queue_id, receipt.size, now);
    let first_topic = record.properties().get(properties::RETRY_TOPIC).unwrap_or(record.topic());
    broker.stats().count_send_back(first_topic, group);
    if !dead {
        broker.stats().count_retry(first_topic, group);
    } else {
        broker.stats().count_dead_letter(first_topic, group);
        skua_coverage::info!(
            group,
            topic = header.origin_topic.as_deref().unwrap_or_default(),
            offset,
            "a message is given up and moved to the dead letter topic"
        );
    }
    Ok(Command::success())
}

/// Notes in the properties of a retry or a dead letter which message it is a copy of.
pub(super) fn note_origin(message: &mut PropertiesEditor, record: &Record<'_>) {
    // Java keeps the property in every topic, but there a producer has written it.
    if !names::is_of_group(record.topic()) || message.get(properties::RETRY_TOPIC).is_none() {
        message.set(properties::RETRY_TOPIC, record.topic());
    }
    if message.get(properties::ORIGIN_MESSAGE_ID).is_none_or(str::is_empty) {
        let offset = PhysicalOffset(record.physical_offset() as u64);
        message.set(properties::ORIGIN_MESSAGE_ID, offset_id(record.store_host(), offset));
    }
    message.set(properties::WAIT, "false");
}

/// A dead letter must not appear again in the further queues of its original.
pub(super) fn remove_further_queues(message: &mut PropertiesEditor) {
    message.remove(properties::INNER_MULTI_DISPATCH);
    message.remove(properties::INNER_MULTI_QUEUE_OFFSET);
}

/// Returns the topic, and creates it if it does not exist.
pub(super) fn ensure(
    broker: &Broker,
    wanted: skua_protocol::body::TopicConfig,
    peer: &dyn Peer,
    now: Millis,
) -> Result<Arc<Topic>, RequestError> {
    if let Some(there) = broker.tables.topics.get(&wanted.topic_name) {
        broker.tables.topics.note_use(&there);
        return Ok(there);
    }
    Ok(broker.tables.topics.ensure(wanted, &broker.table_writer(peer), now)?.0)
}

#[cfg(test)]
mod tests;
