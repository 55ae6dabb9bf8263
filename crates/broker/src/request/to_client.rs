//! Requests that the broker passes to clients of a group (222 if the broker does not store resets,
//! 223, 307 and 309).

use skua_protocol::body::{
    ClientOffsets, ConsumerStatus, MessageQueue, QueueOffsetForC, ResetOffsets, ResetOffsetsForC,
};
use skua_protocol::command::Language;
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::request::{
    ConsumeMessageDirectly, GetConsumerRunningInfo, GetConsumerStatusFromClient,
    InvokeBrokerToGetConsumerStatus, InvokeBrokerToResetOffset, ResetConsumerClientOffset,
};
use skua_protocol::service::{PeerError, ServiceOutcome};
use skua_protocol::{Command, Millis, json};
use skua_store::BoundaryType;

use super::bounds::{start_at_end, start_at_time};
use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use crate::broker::Broker;
use crate::broker::denied::open_message;
use crate::client::GroupMember;
use crate::error::RequestError;
use crate::group_queue::GroupQueue;

/// First client version that knows requests 220 and 221 (`V3_0_7_SNAPSHOT`).
const VERSION_WITH_OFFSETS: i32 = 28;
/// First client version that knows requests 307 and 309 (`V3_1_8_SNAPSHOT`).
const VERSION_WITH_RUNNING_INFO: i32 = 62;
/// Longest wait for a client's answer to 307 and 309.
const CALL_TIMEOUT_MS: u64 = 10_000;
/// Longest wait for a client's answer to 221.
const STATUS_TIMEOUT_MS: u64 = 5_000;
/// The memory for a member whose answer a request waits for.
const STATUS_CALL_BYTES: u64 = 256;
/// A client's id and answer need this many times their length, as a table and in the final answer.
const STATUS_BYTES_FACTOR: u64 = 4;

/// Asks a consumer for its own state.
pub(crate) fn running_info(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let header: GetConsumerRunningInfo = request.header()?;
    call_client(call.broker, &header.consumer_group, &header.client_id, Command::request(&header))
}

/// Lets a consumer consume one stored message now, and returns the result. Reads the disk.
pub(crate) fn consume_directly(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { broker, peer, .. } = *call;
    let mut header: ConsumeMessageDirectly = request.header()?;
    let group = header.consumer_group.to_string();
    let client = header.client_id.as_deref().unwrap_or("null").to_owned();
    let id = header.msg_id.as_deref().unwrap_or_default();
    let (_, offset) =
        parse_offset_id(id).map_err(|cause| RequestError::Other(cause.to_string()))?;
    let missing = || RequestError::NoMessageToView(offset.0 as i64);
    let body = open_message(broker, &**peer, &request, offset)?.ok_or_else(missing)?;
    let topic = header.topic.as_ref().and_then(|topic| broker.tables.topics.get(topic));
    let config = broker.tables.groups.get(&group);
    header.broker_name = Some(broker.identity.name.as_str().into());
    if let Some(topic) = topic {
        header.topic_sys_flag = Some(topic.config.topic_sys_flag);
    }
    if let Some(config) = config {
        header.group_sys_flag = Some(config.group_sys_flag);
    }
    call_client(broker, &group, &client, Command::request(&header).with_body(body))
}

/// Sends a request to one client of a group, and returns its answer. `onward` must be a new
/// request, because the client must not get the sender's signature, which it could use itself.
fn call_client(broker: &Broker, group: &str, client: &str, onward: Command) -> HandlerOutcome {
    let found = broker.consumers.get(group).and_then(|group| group.member(client));
    let (group, client) = (group.to_owned(), client.to_owned());
    let Some(member) = found else { return Err(RequestError::ClientOffline { group, client }) };
    if member.version < VERSION_WITH_RUNNING_INFO {
        return Err(RequestError::ClientTooOld { client, version: member.version });
    }
    let answer = member.peer.call(onward, CALL_TIMEOUT_MS);
    Ok(ServiceOutcome::Later(Box::pin(async move {
        answer.await.unwrap_or_else(|cause| {
            let error = match cause {
                PeerError::Timeout(_) => RequestError::ClientTimeout { group, client, cause },
                PeerError::Closed | PeerError::Full { .. } | PeerError::Dropped => {
                    RequestError::ClientCall { group, client, cause }
                }
            };
            error.answer()
        })
    })))
}

/// Sends new offsets to the connected clients of a group, if the broker does not store resets
/// (`useServerSideResetOffset=false`). Reads the disk.
pub(crate) fn reset_offsets(
    broker: &Broker,
    language: Language,
    request: &Command,
) -> HandlerResult {
    let header: InvokeBrokerToResetOffset = request.header()?;
    let (group, topic) = (&*header.group, &*header.topic);
    let Some(config) = broker.tables.topics.get(topic) else {
        return Err(RequestError::NoTopicToReset(topic.to_owned()));
    };
    let mut table = ResetOffsets::default();
    for queue_id in 0..config.config.write_queue_nums.get() {
        let Some(consumed) =
            broker.tables.offsets.committed(GroupQueue { topic, group, queue: queue_id })
        else {
            return Err(RequestError::Other(format!("THe consumer group <{group}> not exist")));
        };
        let target = match header.timestamp {
            -1 => start_at_end(broker, topic, queue_id)?,
            time => start_at_time(broker, topic, queue_id, Millis(time), BoundaryType::Lower)??,
        };
        // Without force, offsets only go back.
        let offset = if header.is_force { target } else { target.min(consumed) };
        table.offset_table.insert(broker.identity.queue(topic, queue_id), offset);
    }
    let members = broker.consumers.get(group).map(|group| group.members.all());
    let members = members.unwrap_or_default();
    if members.is_empty() {
        return Err(RequestError::NobodyToReset {
            group: group.to_owned(),
            topic: topic.to_owned(),
            timestamp: header.timestamp,
        });
    }
    let notice = reset_notice((group, topic), header.timestamp, &table, language);
    for member in members {
        check_version(&member)?;
        tracing::info!(group, topic, client_id = %member.client_id, "a client gets new offsets");
        member.peer.notify(notice.clone());
    }
    Ok(Command::success().with_body(table.to_json()))
}

/// The request that makes a push consumer drop the messages that it holds, and go on at new offsets.
pub(super) fn reset_notice(
    (group, topic): (&str, &str),
    timestamp: i64,
    table: &ResetOffsets,
    language: Language,
) -> Command {
    let (group, topic) = (group.into(), topic.into());
    let header = ResetConsumerClientOffset { topic, group, timestamp, is_force: false };
    Command::request(&header).one_way().with_body(match language {
        Language::CPP => json::to_vec(&for_c(table)),
        _ => table.to_json(),
    })
}

fn for_c(table: &ResetOffsets) -> ResetOffsetsForC {
    let queue = |(queue, &offset): (&MessageQueue, &i64)| QueueOffsetForC {
        broker_name: queue.broker_name.clone(),
        offset,
        queue_id: queue.queue_id,
        topic: queue.topic.clone(),
    };
    ResetOffsetsForC { offset_table: table.offset_table.iter().map(queue).collect() }
}

fn check_version(member: &GroupMember) -> Result<(), RequestError> {
    if member.version < VERSION_WITH_OFFSETS {
        return Err(RequestError::Other(format!(
            "the client does not support this feature. version={}",
            member.version
        )));
    }
    Ok(())
}

/// The offsets of a group's clients, for all clients or for one.
pub(crate) fn status(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let broker = call.broker;
    let header: InvokeBrokerToGetConsumerStatus = request.header()?;
    let (group, topic) = (header.group.clone(), header.topic.clone());
    let members = broker.consumers.get(&group).map(|group| group.members.all());
    let mut members = members.unwrap_or_default();
    if members.is_empty() {
        let text = format!("No Any Consumer online in the consumer group: [{group}]");
        return Err(RequestError::Other(text));
    }
    members.iter().try_for_each(|member| check_version(member))?;
    let only = header.client_addr.filter(|client| !client.trim().is_empty());
    let asked = GetConsumerStatusFromClient { topic, group, client_addr: None };
    members.retain(|member| only.as_deref().is_none_or(|only| *only == *member.client_id));
    let (all, limit) = (broker.collected_answers.clone(), broker.runtime.memory().pushes() as u64);
    let mut permit = all.take(call.peer.holder(), 0);
    let mut reserve = move |bytes: u64| {
        if !all.has_room(limit, permit.holder(), bytes) {
            return Err(RequestError::TooManyCollectedAnswers(permit.holder().clone(), limit));
        }
        permit.set(permit.amount() + bytes);
        Ok(())
    };
    reserve(members.len() as u64 * STATUS_CALL_BYTES)?;
    let ask = |member: &GroupMember| member.peer.call(Command::request(&asked), STATUS_TIMEOUT_MS);
    let calls = Vec::from_iter(members.iter().map(|it| (it.client_id.clone(), ask(it))));
    Ok(ServiceOutcome::Later(Box::pin(async move {
        let mut status = ConsumerStatus::default();
        for (client, answer) in calls {
            // Java: a client that does not answer is left out.
            let body = match answer.await {
                Ok(answer) => answer.body,
                Err(cause) => {
                    skua_coverage::warn!(%client, %cause, "a client does not return its offsets");
                    continue;
                }
            };
            if let Err(error) = reserve((client.len() + body.len()) as u64 * STATUS_BYTES_FACTOR) {
                return error.answer();
            }
            if let Ok(told) = json::from_slice::<ConsumerStatus>(&body) {
                let offsets = ClientOffsets(told.message_queue_table);
                status.consumer_table.insert(client.to_string(), offsets);
            }
        }
        Command::success().with_body(status.to_json())
    })))
}

#[cfg(test)]
mod tests;
