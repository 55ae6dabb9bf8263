//! An operator skips a message, which becomes a dead letter (770040), or marks dead letters as handled
//! (770041).

use skua_protocol::body::{ConsumeType, ResetOffsets};
use skua_protocol::properties::{self, PropertiesEditor};
use skua_protocol::record::{FLAG_INNER_BATCH, NewRecord, Record};
use skua_protocol::request::{MarkDeadLetters, SkipMessage};
use skua_protocol::{Command, Millis, QueueId, names};

use super::bounds::min_of;
use super::context::{HandlerResult, RequestContext};
use super::{send_back, to_client};
use crate::broker::Broker;
use crate::broker::stuck::{NextMessage, NextMessageFinder};
use crate::client::sender;
use crate::error::RequestError;
use crate::group_queue::GroupQueue;
use crate::pop::resume::ResumeMarker;
use crate::stats::Traffic;
use crate::topic_table::attributes::{
    HANDLED_OFFSET_ATTRIBUTE, HANDLED_RESENT_ATTRIBUTE, HANDLED_TIME_ATTRIBUTE,
};
use crate::topic_table::dlq_topic_config;

/// Maximum number of reads in the search for the next message that passes a group's filter.
const SEARCH_READS_MAX: usize = 4096;

pub(crate) fn skip(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let SkipMessage { group, topic, queue_id: queue, offset } = request.header()?;
    let (group, topic) = (&*group, &*topic);
    if !broker.tables.groups.contains(group) {
        return Err(RequestError::NoGroupToCommit(names::shown(group)));
    }
    let no_topic = || RequestError::NoTopicToCommit(names::shown(topic));
    if !broker.tables.topics.contains(topic) {
        return Err(no_topic());
    }
    let id = broker.queues().find(topic, queue);
    let id = id.ok_or_else(|| RequestError::CommitQueue { queue, topic: topic.to_owned() })?;
    let key = GroupQueue { topic, group, queue };
    broker.pops().finish_recovery(now);

    let committed = broker.tables.offsets.committed(key);
    let from = committed.unwrap_or(0).max(min_of(broker, topic, queue));
    let heads = NextMessageFinder::from(&**broker);
    let refused = |why: String| {
        let what = format!("offset {offset} in queue {queue} of {topic} is not skipped");
        Err(RequestError::Other(format!("{what}, because {why}")))
    };
    let is_internal = topic.starts_with(names::SYSTEM_TOPIC_PREFIX)
        || [names::SCHEDULE_TOPIC, names::HALF_TOPIC, names::OP_HALF_TOPIC].contains(&topic);
    if is_internal {
        return refused("only the broker itself consumes this topic".into());
    }
    let bytes = match heads
        .find(topic, id, from, &heads.filter(group, topic), &mut { SEARCH_READS_MAX })?
    {
        NextMessage::Found(found, bytes) if found == offset => bytes,
        NextMessage::Found(found, _) => {
            return refused(format!("the next message of {group} has the offset {found}"));
        }
        NextMessage::NotBefore(end) => {
            return refused(format!("no message before offset {end} waits for {group}"));
        }
    };
    let record = Record::parse(&bytes).map_err(|cause| RequestError::Other(cause.to_string()))?;
    let from = sender(&**peer, &request);
    let checked = broker.authorizer.check_record(&request, from.ip(), &record);
    checked.map_err(|refusal| broker.deny(&request, from, refusal))?;
    if record.sys_flag() & FLAG_INNER_BATCH != 0 {
        return refused("it is stored in one record with a batch; reset the offset instead".into());
    }
    broker.tables.offsets.make_room(group, topic, std::iter::once(queue), || peer.holder())?;
    let dead_letters = send_back::ensure(broker, dlq_topic_config(group), &**peer, now)?;

    let guard = broker.pop.lock_queue(key);
    if !broker.tables.topics.contains(topic) {
        return Err(no_topic());
    }
    if broker.tables.offsets.committed(key) != committed {
        return refused(format!("the offset of {group} has just moved"));
    }
    // The copy is in the log before the new offset, so a crash cannot lose the message.
    let mut message = PropertiesEditor::from(record.properties());
    send_back::note_origin(&mut message, &record);
    send_back::remove_further_queues(&mut message);
    message.set(properties::DELAY, "0");
    let encoded = message.encode();
    let copy = NewRecord {
        topic: &dead_letters.name,
        queue_id: QueueId(0),
        store_host: broker.identity.store_host,
        properties: encoded.as_bytes(),
        ..NewRecord::copy_of(&record)
    };
    let bytes = u64::from(broker.store.append(&copy, now)?.size);
    broker.tables.offsets.reset(key, offset + 1);
    broker.tables.orders.clear(key);
    broker.pops().mark_pops(ResumeMarker { topic, group: Some(group), queue: Some(queue) }, now)?;
    drop(guard);

    broker.stats().count_put(&dead_letters, Traffic { queue: 0, messages: 1, bytes }, now);
    let first_topic = record.properties().get(properties::RETRY_TOPIC).unwrap_or(topic);
    broker.stats().count_dead_letter(first_topic, group);
    tracing::info!(group, topic, queue, offset, "a message is skipped and kept as a dead letter");
    broker.scheduler().wake_to_save_offsets(now);
    broker.waiting.wake_pops(key);
    tell_push_consumers(broker, key, offset + 1, now);
    Ok(Command::success())
}

/// The next pull learns the new offset. But a push consumer stops pulling while it holds many
/// messages, so it also gets a notice.
fn tell_push_consumers(broker: &Broker, key: GroupQueue<&str>, next: i64, now: Millis) {
    let GroupQueue { topic, group, queue: queue_id } = key;
    let connected = broker.consumers.get(group);
    let Some(connected) = connected.filter(|it| it.consume_type == ConsumeType::Passively) else {
        return;
    };
    let queue = broker.identity.queue(topic, queue_id);
    // The notice pauses a Java consumer for some seconds, so others do not get it if the owner is known.
    let owner = broker.tables.locks.holder_of(group, &queue, broker.clock.monotonic(now));
    let mut table = ResetOffsets::default();
    table.offset_table.insert(queue, next);
    for member in connected.members.sharing_queues() {
        if owner.as_ref().is_none_or(|owner| **owner == *member.client_id) {
            member.peer.notify(to_client::reset_notice(
                (group, topic),
                now.0,
                &table,
                member.language,
            ));
        }
    }
}

pub(crate) fn mark(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let MarkDeadLetters { group, offset, resent } = request.header()?;
    let name = names::dlq_topic(&group);
    let topic = broker.tables.topics.get(&name);
    let topic = topic.ok_or_else(|| RequestError::NoTopicToCommit(names::shown(&name)))?;
    let letters = broker.dead_letters(&topic);
    for (name, value) in [("offset", offset), ("resent", resent)] {
        if !(0..=letters.end).contains(&value) {
            let accepted = "a number from 0 to the end of the dead letter queue";
            return Err(RequestError::Parameter { name, value: value.to_string(), accepted });
        }
    }
    // The mark never goes back, because another operator may have handled more meanwhile.
    let offset = offset.max(letters.end - letters.new);
    let numbers = [
        (HANDLED_OFFSET_ATTRIBUTE, offset),
        (HANDLED_TIME_ATTRIBUTE, now.0),
        (HANDLED_RESENT_ATTRIBUTE, resent),
    ];
    broker.tables.topics.set_numbers(&name, &numbers, now)?;
    Ok(Command::success())
}

#[cfg(test)]
mod tests;
