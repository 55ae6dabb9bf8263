//! Offsets of queues and groups (14, 15, 29 to 32, 43, 45, 222, 308 and 314).

use std::collections::HashSet;

use skua_protocol::body::{CorrectionOffsets, ResetOffsets};
use skua_protocol::request::{
    CloneGroupOffset, GetEarliestMsgStoreTime, GetEarliestMsgStoreTimeResponse, GetMaxOffset,
    GetMaxOffsetResponse, GetMinOffset, GetMinOffsetResponse, InvokeBrokerToResetOffset,
    QueryConsumerOffset, QueryConsumerOffsetResponse, QueryCorrectionOffset,
    SearchOffsetByTimestamp, SearchOffsetByTimestampResponse, UpdateConsumerOffset,
};
use skua_protocol::{Command, Millis, ResponseCode, json};
use skua_store::BoundaryType;
use skua_tiered::PendingRead;

use super::bounds::{
    boundary_of, check_start, end_of, exact_min_of, high_watermark_of, min_of, start_at_end,
    start_at_time,
};
use super::context::{HandlerOutcome, HandlerResult, RequestContext, reply};
use super::stats::keep_subscribed;
use super::{start_offsets, to_client};
use crate::broker::messages::MessageReader;
use crate::consumer_offsets::RESPONSE_LEN_MAX;
use crate::error::RequestError;
use crate::group_queue::GroupQueue;
use crate::lite;
use crate::pop::resume::ResumeMarker;

/// A group's offset. For a group without one, [`start_offsets`] finds the start, or the client decides.
pub(crate) fn query(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let broker = call.broker;
    let header: QueryConsumerOffset = request.header()?;
    let found =
        |offset| Ok(Command::success().with_header(&QueryConsumerOffsetResponse { offset }));
    let QueryConsumerOffset { consumer_group, topic, queue_id, set_zero_if_not_found } = header;
    let key = GroupQueue { topic: &*topic, group: &*consumer_group, queue: queue_id };
    // This loads the queue, which corrects an offset after its end.
    high_watermark_of(broker, &topic, queue_id);
    broker.tables.offsets.log_committed(key);
    Ok(match broker.tables.offsets.committed(key) {
        Some(offset) if offset >= 0 => reply(found(offset)),
        _ if set_zero_if_not_found == Some(false) => reply(Err(RequestError::OffsetUnknown)),
        _ => call.blocking(move |broker| {
            let key = GroupQueue { topic: &*topic, group: &*consumer_group, queue: queue_id };
            found(
                start_offsets::of_new_group(broker, key)
                    .ok_or(RequestError::OffsetUnknownNotZero)?,
            )
        }),
    })
}

/// Commits a group's offset. An offset that goes back is flushed before the answer, like a reset.
/// Otherwise a power cut could bring the larger offset back, and the group would skip messages.
pub(crate) fn update(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let header: UpdateConsumerOffset = request.header()?;
    let (group, topic) = (header.consumer_group.clone(), header.topic.clone());
    commit(call, &request, header).inspect_err(|cause| {
        if request.is_one_way() {
            call.broker.tables.offsets.note_dropped(&group, &topic, cause);
        }
    })
}

fn commit(
    call: &RequestContext<'_>,
    request: &Command,
    header: UpdateConsumerOffset,
) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset } = header;
    if !broker.tables.groups.contains(&consumer_group) {
        return Err(RequestError::NoGroupToCommit(consumer_group.to_string()));
    }
    if !broker.tables.topics.contains(&topic) {
        return Err(RequestError::NoTopicToCommit(topic.to_string()));
    }
    let Some(queue) = broker.queues().find(&topic, queue_id) else {
        // A consumer commits for an empty queue that its topic has just lost. A stored offset would make
        // each statistic load that queue, and no limit would count it.
        if commit_offset <= 0 && broker.queues().is_in_range(&topic, queue_id) {
            return Ok(reply(Ok(Command::success())));
        }
        return Err(RequestError::CommitQueue { queue: queue_id, topic: topic.to_string() });
    };
    let key = GroupQueue { topic: &*topic, group: &*consumer_group, queue };
    if broker.tables.offsets.is_reset(key.into()) {
        return Ok(reply(Ok(Command::success().with_remark("Offset has been previously reset"))));
    }
    let read =
        request.fields.get(crate::tables::METADATA_POSITION_FIELD).and_then(|at| at.parse().ok());
    if read.is_some_and(|read| broker.metadata_log().offsets_set_back_since(read)) {
        return Err(RequestError::Other("the offset was set back meanwhile".to_owned()));
    }
    if let Some(end) =
        broker.loss_guard().paused_end(&topic, queue).filter(|end| commit_offset > *end)
    {
        return Err(RequestError::OffsetOfLostMessage { offset: commit_offset, end });
    }
    let queues = std::iter::once(queue_id);
    broker.tables.offsets.make_room(&consumer_group, &topic, queues, || peer.holder())?;
    let before = broker.tables.offsets.committed(key.into());
    let mut goes_back = call.is_in_flight && !request.is_one_way();
    // A slave sends an offset that was committed there while the master was away.
    if request.fields.get(crate::tables::ONLY_FORWARD_FIELD).is_some() {
        broker.tables.offsets.commit_forward(key.into(), commit_offset, now);
        goes_back = false;
    } else {
        goes_back &= before.is_some_and(|before| commit_offset < before);
        broker.tables.offsets.commit(key.into(), commit_offset, now);
    }
    broker.scheduler().wake_to_save_offsets(now);
    if !goes_back || !broker.replica_set.flushes_rewinds {
        return Ok(reply(Ok(Command::success())));
    }
    Ok(call.blocking(move |broker| {
        broker.metadata_log().log_tables(now);
        broker.store.flush_now()?;
        Ok(Command::success())
    }))
}

pub(crate) fn max(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetMaxOffset = request.header()?;
    let offset = start_at_end(broker, &header.topic, header.queue_id)?;
    Ok(Command::success().with_header(&GetMaxOffsetResponse { offset }))
}

pub(crate) fn min(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetMinOffset = request.header()?;
    let offset = exact_min_of(broker, &header.topic, header.queue_id)?;
    Ok(Command::success().with_header(&GetMinOffsetResponse { offset }))
}

pub(crate) fn by_time(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: SearchOffsetByTimestamp = request.header()?;
    let boundary = boundary_of(header.boundary_type.as_deref());
    let time = Millis(header.timestamp);
    let lite = header.lite_topic.as_deref().filter(|name| !name.trim().is_empty());
    let lite = lite.and_then(|name| lite::queue_name(&header.topic, name));
    let topic = lite.as_deref().unwrap_or(&header.topic);
    let offset = start_at_time(broker, topic, header.queue_id, time, boundary)??;
    Ok(Command::success().with_header(&SearchOffsetByTimestampResponse { offset }))
}

pub(crate) fn earliest_time(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetEarliestMsgStoreTime = request.header()?;
    let queue = broker.queues().find(&header.topic, header.queue_id);
    let time =
        queue.map(|queue| MessageReader::from(&**broker).earliest_time(&header.topic, queue));
    let timestamp = time.transpose()?.flatten().map_or(-1, |time| time.0);
    Ok(Command::success().with_header(&GetEarliestMsgStoreTimeResponse { timestamp }))
}

/// The content of `consumerOffset.json`, for a slave.
pub(crate) fn all(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let body = call.broker.tables.offsets.encode_for_slaves();
    if body.len() > RESPONSE_LEN_MAX {
        return Err(RequestError::Other(format!(
            "the offsets of all groups take {} bytes, and an answer can have {RESPONSE_LEN_MAX}; ask \
             for single groups, and use Skua as slave, because it does not need this request",
            body.len()
        )));
    }
    Ok(Command::success().with_body(body))
}

/// The content of `delayOffset.json`, for a slave.
pub(crate) fn all_delay(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let delay = &call.broker.delay;
    Ok(Command::success().with_body(delay.encode()))
}

/// Sets a group's offsets: to a time, to the end, or to a given offset of one queue. The next pulls
/// go on there.
pub(crate) fn reset(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    if !broker.settings().broker.use_server_side_reset_offset {
        return to_client::reset_offsets(broker, request.language, &request);
    }
    let header: InvokeBrokerToResetOffset = request.header()?;
    let (group, topic) = (&*header.group, &*header.topic);
    let no_topic =
        || Command::error(ResponseCode::TopicNotExist, format!("Topic {topic} does not exist"));
    let Some(config) = broker.tables.topics.get(topic) else { return Ok(no_topic()) };
    if !broker.tables.groups.contains(group) {
        return Ok(Command::error(
            ResponseCode::SubscriptionGroupNotExist,
            format!("Group {group} does not exist"),
        ));
    }
    if let Some(queue @ 0..) = header.queue_id
        && broker.queues().find(topic, queue).is_none()
    {
        return Err(RequestError::CommitQueue { queue, topic: topic.to_owned() });
    }
    let by_time = |queue: i32| match header.timestamp {
        time @ 0.. => start_at_time(broker, topic, queue, Millis(time), BoundaryType::Lower),
        _ => Ok(start_at_end(broker, topic, queue)),
    };
    let targets: Vec<(i32, i64)> = match (header.queue_id, header.offset) {
        (Some(queue @ 0..), Some(offset)) if offset != -1 => {
            let (min, max) = (min_of(broker, topic, queue), end_of(broker, topic, queue)?);
            if offset < min || offset > max + 1 {
                let text =
                    format!("Target offset {offset} not in consume queue range [{min}-{max}]");
                return Err(RequestError::Other(text));
            }
            check_start(broker, topic, queue, offset.min(max))?;
            vec![(queue, offset)]
        }
        (Some(queue @ 0..), _) => vec![(queue, by_time(queue)??)],
        _ => {
            let (mut targets, mut last_pending) = (Vec::new(), None);
            for queue in 0..config.config.read_queue_nums.get() {
                match by_time(queue) {
                    Ok(offset) => targets.push((queue, offset?)),
                    // The searches of all queues run at the same time.
                    Err(pending) => {
                        last_pending.replace(pending).into_iter().for_each(PendingRead::start)
                    }
                }
            }
            last_pending.map_or(Ok(targets), Err)?
        }
    };
    if targets.is_empty() {
        return Err(RequestError::Other("No queues to reset.".to_owned()));
    }
    let queues = targets.iter().map(|(queue, _)| *queue);
    broker.tables.offsets.make_room(group, topic, queues.clone(), || peer.holder())?;
    let mut body = ResetOffsets::default();
    let marked = if let [(queue, _)] = targets[..] { Some(queue) } else { None };
    // A pop between these steps would count as earlier than the reset.
    let guards = broker.pop.lock_queues(topic, group, queues);
    // The topic may have been deleted during the search.
    if !broker.tables.topics.contains(topic) {
        return Ok(no_topic());
    }
    for (queue_id, offset) in targets {
        broker.tables.offsets.reset(GroupQueue { topic, group, queue: queue_id }, offset);
        body.offset_table.insert(broker.identity.queue(topic, queue_id), offset);
    }
    broker.pops().mark_pops(ResumeMarker { topic, group: Some(group), queue: marked }, now)?;
    drop(guards);
    Ok(Command::success().with_body(body.to_json()))
}

/// Copies a group's offsets to another group, for one topic or for all. The other group must exist,
/// or its first use may create it.
pub(crate) fn clone_group(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: CloneGroupOffset = request.header()?;
    let (from, to) = (&*header.src_group, &*header.dest_group);
    broker.pops().finish_recovery(now);
    let mut topics = match header.topic {
        Some(topic) if !topic.is_empty() => [topic.to_string()].into(),
        _ => broker.tables.offsets.topics_of(from),
    };
    // Java: for a connected group, only topics that it subscribes to.
    if header.offline != Some(true) {
        keep_subscribed(broker, from, &mut topics, now);
    }
    for topic in topics {
        let offsets = broker.tables.offsets.committed_queues(from, &topic);
        if offsets.is_empty() || !broker.tables.topics.contains(&topic) {
            continue;
        }
        if !broker.tables.groups.contains(to) && !broker.would_create_group(to) {
            return Err(RequestError::NoGroupToCommit(to.to_owned()));
        }
        let queues = offsets.iter().map(|(queue, _)| *queue);
        broker.tables.offsets.make_room(to, &topic, queues, || peer.holder())?;
        broker.find_group(to, &**peer, now)?;
        broker.tables.offsets.clone_group(from, to, &topic);
    }
    broker.scheduler().wake_to_save_offsets(now);
    Ok(Command::success())
}

/// For each queue, the smallest offset that any group has committed. Java: `i64::MAX` for queues in
/// which the compared group is behind that offset, so that it keeps its own.
pub(crate) fn correction(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: QueryCorrectionOffset = request.header()?;
    let offsets = &broker.tables.offsets;
    let filtered = header.filter_groups.as_deref().unwrap_or("").split(',');
    let filtered: HashSet<&str> = filtered.collect();
    let mut smallest = std::collections::BTreeMap::new();
    for group in offsets.groups_of(&header.topic) {
        if filtered.contains(&group.as_str()) {
            continue;
        }
        for (queue, offset) in offsets.committed_queues(&group, &header.topic) {
            if offset >= min_of(broker, &header.topic, queue) {
                let known = smallest.entry(queue).or_insert(offset);
                *known = offset.min(*known);
            }
        }
    }
    for (queue, offset) in offsets.committed_queues(&header.compare_group, &header.topic) {
        if let Some(known) = smallest.get_mut(&queue) {
            *known = if *known > offset { i64::MAX } else { *known };
        }
    }
    let body = CorrectionOffsets { correction_offsets: smallest };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

#[cfg(test)]
mod tests;
