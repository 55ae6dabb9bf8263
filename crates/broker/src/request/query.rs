//! Finds messages and shows queues (12, 33 and 321).

use skua_protocol::body::{ConsumeQueueEntries, ConsumeQueueEntry};
use skua_protocol::properties::UNIQ_KEY;
use skua_protocol::record::Record;
use skua_protocol::request::{
    QueryConsumeQueue, QueryMessage, QueryMessageResponse, ViewMessageById,
};
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, Millis, PhysicalOffset, ResponseCode, json};
use skua_store::{KeyKind, KeyQuery, KeyQueryResult, ReadLimits};

use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use super::retries::RetryUser;
use crate::broker::Broker;
use crate::broker::denied::open_message;
use crate::broker::messages::MessageReader;
use crate::client::sender;
use crate::error::RequestError;

/// Maximum number of entries of a consume queue in one answer.
const QUEUE_ENTRIES_MAX: i32 = 65_536;
/// Java's exact text if nothing is found.
const NOT_FOUND_REMARK: &str = "can not find message, maybe time range not correct";

/// Finds messages by a key, in the order of their time. `lastKey` is for Java's index in RocksDB,
/// and ignored here.
pub(crate) fn by_key(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: QueryMessage = request.header()?;
    let query = query_of(broker, &header);
    let mut found = broker.store.find_by_key(&query, now)?;
    let user = RetryUser::of(broker, &request, &header.topic, || sender(&**peer, &request));
    let records = || found.messages.iter().filter_map(|bytes| Record::parse(bytes).ok());
    // A message with this unique id is local, so its copies are not worth a search through all months.
    let len_left = query.len_max.saturating_sub(found.messages.iter().map(|it| it.len()).sum());
    let has_all = found.messages.len() >= query.count
        || len_left == 0
        || records().any(|record| record.properties().get(UNIQ_KEY) == Some(query.key));
    let first = records().next().map(|first| PhysicalOffset(first.physical_offset() as u64));
    let before = broker.store.min_physical_offset().min(first.unwrap_or(PhysicalOffset(u64::MAX)));
    let Some(tiered) = broker.tiered.clone().filter(|it| !has_all && it.may_have(&query, before))
    else {
        return Ok(ServiceOutcome::Reply(found_answer(broker, user, found)));
    };
    let broker = broker.clone();
    Ok(ServiceOutcome::Later(Box::pin(async move {
        let query = query_of(&broker, &header);
        let query =
            KeyQuery { count: query.count - found.messages.len(), len_max: len_left, ..query };
        match tiered.find_by_key(query, before).await {
            Ok(older) => {
                found.messages.splice(..0, older);
                found_answer(&broker, user, found)
            }
            Err(error) if found.messages.is_empty() => RequestError::from(error).answer(),
            Err(error) => {
                let remark = format!("older messages may be missing: {error}");
                found_answer(&broker, user, found).with_remark(remark)
            }
        }
    })))
}

fn query_of<'a>(broker: &Broker, header: &'a QueryMessage) -> KeyQuery<'a> {
    let settings = broker.settings();
    let count = match header.unique_key_query {
        Some(true) => settings.store.default_query_max_num,
        _ => header.max_num,
    };
    let count = count.min(settings.store.max_msgs_num_batch);
    let kind = match header.index_type.as_deref() {
        Some("T") => KeyKind::Tag,
        _ => KeyKind::Key,
    };
    KeyQuery {
        topic: &header.topic,
        key: &header.key,
        kind,
        count: usize::try_from(count).unwrap_or(0),
        len_max: broker.runtime.memory().key_query_answer(),
        begin: Millis(header.begin_timestamp),
        end: Millis(header.end_timestamp),
    }
}

fn found_answer(broker: &Broker, user: Option<RetryUser>, mut found: KeyQueryResult) -> Command {
    // The index keeps the keys of a deleted topic, and another tenant may have its name now.
    let is_deleted = |record: Record<'_>| {
        broker.tables.deleted_topics.covers(record.topic(), record.physical_offset() as u64)
    };
    found.messages.retain(|bytes| {
        !MessageReader::from(broker).is_hidden(bytes) && !Record::parse(bytes).is_ok_and(is_deleted)
    });
    if let Some(user) = user {
        found.messages.retain(|bytes| {
            Record::parse(bytes).is_ok_and(|record| user.may_read(record.properties()))
        });
    }
    let last = QueryMessageResponse {
        index_last_update_timestamp: found.last_time.0,
        index_last_update_phyoffset: found.last_offset.0 as i64,
    };
    if found.messages.is_empty() {
        let answer = Command::error(ResponseCode::QueryNotFound, NOT_FOUND_REMARK);
        return answer.with_header(&last);
    }
    Command::success().with_header(&last).with_body(found.messages.concat())
}

/// One message by its physical offset.
pub(crate) fn view(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, .. } = *call;
    let header: ViewMessageById = request.header()?;
    let missing = || RequestError::NoMessageToView(header.offset);
    let offset = u64::try_from(header.offset).map_err(|_| missing())?;
    let bytes =
        open_message(broker, &**peer, &request, PhysicalOffset(offset))?.ok_or_else(missing)?;
    Record::parse(&bytes).map_err(|_| missing())?;
    Ok(Command::success().with_body(bytes))
}

/// Shows entries of a consume queue, and a group's filter for them.
pub(crate) fn consume_queue(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let header: QueryConsumeQueue = request.header()?;
    let topic = header.topic.unwrap_or_default();
    let (index, queue_id) = (header.index, header.queue_id);
    let found = broker.queues().find(&topic, queue_id);
    let max = found.and_then(|queue| broker.store.max_offset(&topic, queue));
    let (Some(queue), Some(max)) = (found, max) else {
        return Err(RequestError::Other(format!("{queue_id}@{topic} is not exist!")));
    };
    let min = broker.store.min_offset(&topic, queue).unwrap_or(max);
    let mut body = ConsumeQueueEntries {
        max_queue_index: max.0 as i64,
        min_queue_index: min.0 as i64,
        ..ConsumeQueueEntries::default()
    };
    if let Some(group) = &header.consumer_group {
        let subscription = broker.clients().subscription_data(group, &topic, now);
        body.filter_data = Some(match &subscription {
            None => format!("{group}@{topic} is not online!"),
            Some(_) => broker.filters.shown(&topic, group),
        });
        body.subscription_data = subscription;
    }
    if index < body.min_queue_index || index >= body.max_queue_index {
        let remark = format!("Index {index} of {queue_id}@{topic} is not exist!");
        return Ok(Command::success().with_remark(remark));
    }
    let end = index.saturating_add(i64::from(header.count.min(QUEUE_ENTRIES_MAX)));
    let mut from = index;
    while from < end.min(body.max_queue_index) {
        let limits = ReadLimits { max_messages: 1 };
        let entries = &mut body.queue_data;
        let read = broker.store.read(&topic, queue, from, limits, &mut |entry| {
            if (entry.queue_offset.0 as i64) < end {
                entries.push(ConsumeQueueEntry {
                    physic_offset: entry.physical_offset.0 as i64,
                    physic_size: entry.size as i32,
                    tags_code: entry.tags_code,
                    ..ConsumeQueueEntry::default()
                });
            }
            // The records themselves are not needed.
            false
        });
        if read.next_offset <= from {
            break;
        }
        from = read.next_offset;
    }
    Ok(Command::success().with_body(json::to_vec(&body)))
}

#[cfg(test)]
mod tests;
