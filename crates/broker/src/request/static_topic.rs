//! Static topics: their configuration (513), and the mapping of other requests from logical queues
//! to physical ones, which may be on other brokers.

use skua_protocol::blocking::block_in_place;
use skua_protocol::body::{TopicConfig, TopicFilterType};
use skua_protocol::request::{
    GetEarliestMsgStoreTime, GetEarliestMsgStoreTimeResponse, GetMaxOffset, GetMinOffset,
    PULL_COMMIT_OFFSET, PULL_SUSPEND, PullMessage, PullMessageResponse, QueryConsumerOffset,
    QueryConsumerOffsetResponse, SearchOffsetByTimestamp, SearchOffsetByTimestampResponse,
    UpdateAndCreateStaticTopic, UpdateConsumerOffset,
};
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json, names};

use super::bounds::{boundary_of, start_at_time};
use super::context::{HandlerResult, RequestContext, reply};
use super::fetching::until_fetched;
use super::handler_spec::{HandlerSpec, LogicalQueue, QueueOperation};
use super::{durability, start_offsets};
use crate::broker::Broker;
use crate::error::RequestError;
use crate::group_queue::GroupQueue;
use crate::static_topics::{Item, Mapping, item_of, next_item};
use crate::tables::quota::TableEntry;

/// Creates or changes this broker's part of a static topic.
pub(crate) fn update(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let header: UpdateAndCreateStaticTopic = request.header()?;
    let mapping: Mapping = json::from_slice(&request.body)?;
    let topic = &*header.topic;
    names::check_topic(topic)?;
    // Groups of several users can share a retry topic.
    if broker.system_topics.contains(topic) || topic.starts_with(names::RETRY_PREFIX) {
        return Err(RequestError::SystemTopic(topic.to_owned()));
    }
    if mapping.hosted_queues.values().flatten().any(|item| item.bname != broker.identity.name) {
        let from = crate::client::sender(&**call.peer, &request);
        let checked = broker.authorizer.check_foreign_queues(&request, from.ip());
        checked.map_err(|refusal| broker.deny(&request, from, refusal))?;
    }
    broker.tables.static_topics.check(topic, &mapping, header.force == Some(true))?;
    let config = TopicConfig {
        topic_filter_type: TopicFilterType::from_name(&header.topic_filter_type)
            .unwrap_or(TopicFilterType::SingleTag),
        read_queue_nums: header.read_queue_nums.into(),
        write_queue_nums: header.write_queue_nums.into(),
        topic_sys_flag: header.topic_sys_flag.unwrap_or(0),
        ..TopicConfig::new(topic, header.read_queue_nums, header.perm)
    };
    let by = &call.table_writer();
    by.check(&[TableEntry::mapping(&mapping)])?;
    broker.tables.topics.update(vec![config], by, now)?;
    broker.queues().tell_store_topic_kinds();
    broker.tables.static_topics.set(mapping, by, now)?;
    Ok(Command::success())
}

/// Serves a request about a queue. Maps the queue if its topic is static.
pub(super) fn serve(
    call: &RequestContext<'_>,
    row: &HandlerSpec,
    fields: &LogicalQueue,
    request: Command,
) -> ServiceOutcome {
    let name = request.fields.get(fields.topic);
    let Some(mapping) = name.and_then(|name| call.broker.tables.static_topics.get(name)) else {
        return durability::serve(call, row, request);
    };
    // Another broker has already mapped the queue.
    if request.fields.get("lo") == Some("false") {
        return durability::serve(call, row, request);
    }
    let asked = number(&request, fields.queue).and_then(|queue| i32::try_from(queue).ok());
    let Some(mut logical) = asked else { return durability::serve(call, row, request) };
    if logical < 0 && fields.about == QueueOperation::Send {
        logical = mapping.hosted_queues.keys().next().copied().unwrap_or(logical);
    }
    let Some(items) = mapping.led_here(logical) else {
        let (topic, broker) = (mapping.topic.clone(), mapping.bname.clone());
        return reply(Err(RequestError::NotLeader { topic, queue: logical, broker }));
    };
    let logical_request = LogicalQueueRequest {
        call,
        row,
        queue_field: fields.queue,
        logical,
        items,
        mapping: &mapping,
    };
    let undecided = || reply(Err(RequestError::UndecidedQueue(logical)));
    match fields.about {
        QueueOperation::Send => logical_request.send(request),
        QueueOperation::Pull => {
            let from = number(&request, "queueOffset").unwrap_or(0);
            item_of(items, from)
                .map_or_else(undecided, |item| logical_request.pull(item, from, request))
        }
        QueueOperation::Commit => {
            let offset = number(&request, "commitOffset").unwrap_or(0);
            let Some(item) = item_of(items, offset) else { return undecided() };
            let mut onward = request;
            onward.fields.set("commitOffset", item.physical(offset).to_string());
            logical_request.send_to_item(item, onward, |_, answer| answer)
        }
        QueueOperation::Committed => logical_request.query_offset(request),
        QueueOperation::Last => {
            let Some(item) = item_of(items, i64::MAX) else { return undecided() };
            logical_request.send_to_item(item, request, with_logical_offset)
        }
        QueueOperation::First => {
            let Some(item) = item_of(items, 0) else { return undecided() };
            logical_request.send_to_item(item, request, |item, answer| {
                with_offset(answer, |offset| item.logical_within(offset))
            })
        }
        QueueOperation::FirstTime => {
            let Some(item) = item_of(items, 0) else { return undecided() };
            logical_request.send_to_item(item, request, |_, answer| {
                let time = answer.header::<GetEarliestMsgStoreTimeResponse>();
                if time.is_ok() { answer } else { RequestError::NoMappedTime.answer() }
            })
        }
        QueueOperation::ByTime => logical_request.search(request),
    }
}

/// A request about a logical queue whose leader is this broker.
struct LogicalQueueRequest<'a> {
    call: &'a RequestContext<'a>,
    row: &'a HandlerSpec,
    queue_field: &'static str,
    logical: i32,
    items: &'a [Item],
    /// A request that waits must not keep this, because a tenant can replace it with each request.
    mapping: &'a Mapping,
}

impl LogicalQueueRequest<'_> {
    /// Sends the request to the item's physical queue, on any broker. `back` makes the answer
    /// logical again.
    fn send_to_item(
        &self,
        item: &Item,
        mut request: Command,
        back: impl FnOnce(&Item, Command) -> Command + Send + 'static,
    ) -> ServiceOutcome {
        request.fields.set(self.queue_field, item.queue_id.to_string());
        let item = item.clone();
        if item.bname == self.mapping.bname {
            let outcome = durability::serve(self.call, self.row, request);
            return outcome.map(move |answer| back(&item, answer));
        }
        let RequestContext { broker, peer, now, .. } = *self.call;
        // The other broker would create the group for the brokers' account, so it counts here for the sender.
        if let Some(Err(error)) =
            request.fields.get("consumerGroup").map(|it| broker.find_group(it, &**peer, now))
        {
            return reply(Err(error));
        }
        let broker = broker.clone();
        ServiceOutcome::Later(Box::pin(async move {
            let answer = forward(&broker, &item, &request).await;
            back(&item, answer)
        }))
    }

    fn send(&self, request: Command) -> ServiceOutcome {
        let logical = self.logical;
        let Some(leader) = self.items.last() else {
            return reply(Err(RequestError::UndecidedQueue(logical)));
        };
        self.send_to_item(leader, request, move |leader, mut answer| {
            if let Some(physical) = number(&answer, "queueOffset") {
                answer.fields.set("queueId", logical.to_string());
                answer.fields.set("queueOffset", leader.logical_within(physical).to_string());
            }
            answer
        })
    }

    fn pull(&self, item: &Item, from: i64, mut request: Command) -> ServiceOutcome {
        let physical = item.physical(from);
        request.fields.set("queueOffset", physical.to_string());
        if item.has_end()
            && let Some(most) = number(&request, "maxMsgNums")
        {
            let most = most.min(item.end_offset.saturating_sub(item.start_offset));
            request.fields.set("maxMsgNums", most.to_string());
        }
        let is_local = item.bname == self.mapping.bname;
        let mut flags = number(&request, "sysFlag").unwrap_or(0) as i32;
        let commit = number(&request, "commitOffset").unwrap_or(0);
        // The offset to commit may belong to another item.
        match item_of(self.items, commit) {
            Some(of) if of.generation == item.generation && is_local => {
                request.fields.set("commitOffset", of.physical(commit).to_string());
            }
            _ => flags &= !PULL_COMMIT_OFFSET,
        }
        if !is_local {
            flags &= !PULL_SUSPEND;
        }
        request.fields.set("sysFlag", flags.to_string());
        // The answer needs only these items.
        let all = self.items;
        let needed = [item_of(all, 0), Some(item), next_item(all, item.generation), all.last()];
        let is_needed = |item: &&Item| needed.iter().flatten().any(|it| std::ptr::eq(*it, *item));
        let items = Vec::from_iter(all.iter().filter(is_needed).cloned());
        self.send_to_item(item, request, move |item, answer| pulled(&items, item, physical, answer))
    }

    /// Java: the offset in the newest item that has one.
    fn query_offset(&self, request: Command) -> ServiceOutcome {
        if let [item] = self.items {
            return self.send_to_item(item, request, with_logical_offset);
        }
        durability::serve_with(self.call, self.row, request, |request| self.query_items(request))
    }

    fn query_items(&self, mut request: Command) -> ServiceOutcome {
        let group = request.fields.get("consumerGroup").unwrap_or_default().to_owned();
        request.fields.set("setZeroIfNotFound", "false");
        let broker = self.call.broker.clone();
        let (own, topic) = (self.mapping.bname.clone(), self.mapping.topic.clone());
        let items = self.items.to_vec();
        ServiceOutcome::Later(Box::pin(async move {
            let (own, topic) = (&*own, &*topic);
            for item in items.iter().rev() {
                let committed = if item.bname == own {
                    broker.tables.offsets.committed(GroupQueue {
                        topic,
                        group: &group,
                        queue: item.queue_id,
                    })
                } else {
                    let answer = forward(&broker, item, &request).await;
                    match ResponseCode::from_i32(answer.code) {
                        Some(ResponseCode::Success) => {
                            let header = answer.header::<QueryConsumerOffsetResponse>();
                            header.ok().map(|header| header.offset)
                        }
                        Some(ResponseCode::QueryNotFound) => None,
                        _ => return answer,
                    }
                };
                if let Some(offset) = committed.filter(|offset| *offset >= 0) {
                    let offset = item.logical(offset);
                    return Command::success().with_header(&QueryConsumerOffsetResponse { offset });
                }
            }
            // A new group that starts at the end begins in the newest item, if that item is on this
            // broker.
            let newest = items.last().filter(|item| item.bname == own && item.is_decided());
            let start = newest.and_then(|item| {
                let noted = start_offsets::noted(
                    &broker,
                    GroupQueue { topic, group: &group, queue: item.queue_id },
                )?;
                Some(item.logical(noted))
            });
            match start {
                Some(offset) => {
                    Command::success().with_header(&QueryConsumerOffsetResponse { offset })
                }
                None => RequestError::OffsetUnknown.answer(),
            }
        }))
    }

    /// Searches the oldest item that has a message of that time or later.
    fn search(&self, request: Command) -> ServiceOutcome {
        let time = Millis(number(&request, "timestamp").unwrap_or(0));
        let broker = self.call.broker.clone();
        let (own, topic) = (self.mapping.bname.clone(), self.mapping.topic.clone());
        let items = Vec::from_iter(self.items.iter().filter(|item| item.is_decided()).cloned());
        let boundary = boundary_of(request.fields.get("boundaryType"));
        ServiceOutcome::Blocking(Box::new(move || {
            let here = move |broker: &Broker, item: &Item| {
                start_at_time(broker, &topic, item.queue_id, time, boundary)
            };
            let local = items.iter().map(|item| (item.bname == own).then(|| here(&broker, item)));
            let local = Vec::from_iter(local);
            ServiceOutcome::Later(Box::pin(async move {
                let mut found = -1;
                for (item, local) in items.iter().zip(local) {
                    let physical = match local {
                        Some(Ok(offset)) => offset,
                        Some(Err(pending)) => {
                            let again = || block_in_place(|| here(&broker, item));
                            match until_fetched(&broker, pending, again).await {
                                Ok(offset) => offset,
                                Err(error) => return error.answer(),
                            }
                        }
                        None => {
                            let answer = forward(&broker, item, &request).await;
                            match answer.header::<SearchOffsetByTimestampResponse>() {
                                Ok(header) => Ok(header.offset),
                                Err(_) => return answer,
                            }
                        }
                    };
                    let physical = match physical {
                        Ok(offset) => offset,
                        Err(cause) => return RequestError::from(cause).answer(),
                    };
                    found = item.logical(physical);
                    if !item.has_end() || physical < item.end_offset {
                        break;
                    }
                }
                Command::success().with_header(&SearchOffsetByTimestampResponse { offset: found })
            }))
        }))
    }
}

/// Builds the request again from its known fields. This broker signs it with its own account, so
/// nothing else from the client may be in it.
fn rebuilt(request: &Command) -> Result<Command, RequestError> {
    macro_rules! of {
        ($($name:ident),+) => {
            match RequestCode::from_i32(request.code) {
                $(Some(RequestCode::$name) => Ok(Command::request(&request.header::<$name>()?)),)+
                Some(RequestCode::LitePullMessage) => {
                    let pull = Command::request(&request.header::<PullMessage>()?);
                    Ok(Command { code: request.code, ..pull })
                }
                _ => Err(RequestError::NotSupported(request.code)),
            }
        };
    }
    of!(
        PullMessage,
        QueryConsumerOffset,
        UpdateConsumerOffset,
        GetMaxOffset,
        GetMinOffset,
        SearchOffsetByTimestamp,
        GetEarliestMsgStoreTime
    )
}

/// Sends a request to the broker that has the item's physical queue.
async fn forward(broker: &Broker, item: &Item, request: &Command) -> Command {
    let mut onward = match rebuilt(request) {
        Ok(onward) => onward,
        Err(error) => return error.answer(),
    };
    onward.fields.set("queueId", item.queue_id.to_string());
    onward.fields.set("lo", "false");
    onward.fields.set("bname", item.bname.clone());
    let timeout_ms = u64::try_from(broker.settings().broker.forward_timeout).unwrap_or(0);
    let failed =
        |cause: String| RequestError::Forward { broker: item.bname.clone(), cause }.answer();
    let route = broker.runtime.route(onward.fields.get("topic").unwrap_or_default()).await;
    let data =
        route.unwrap_or_default().broker_datas.into_iter().find(|it| it.broker_name == item.bname);
    // The lowest id is that of the master, or of the broker that acts for it.
    let Some(addr) = data.and_then(|it| it.broker_addrs.into_values().next()) else {
        return failed("the route of the topic does not have it".to_owned());
    };
    let answer = broker.runtime.call_other(&addr, onward, timeout_ms).await;
    answer.unwrap_or_else(|cause| failed(cause.to_string()))
}

fn number(command: &Command, field: &str) -> Option<i64> {
    command.fields.get(field)?.parse().ok()
}

fn with_logical_offset(item: &Item, answer: Command) -> Command {
    with_offset(answer, |offset| item.logical(offset))
}

fn with_offset(mut answer: Command, change: impl FnOnce(i64) -> i64) -> Command {
    if let Some(offset) = number(&answer, "offset") {
        answer.fields.set("offset", change(offset).to_string());
    }
    answer
}

/// Converts a pull's answer to logical offsets. At the end of an item, the consumer goes on in the
/// next one.
fn pulled(items: &[Item], asked: &Item, requested: i64, mut answer: Command) -> Command {
    let Ok(mut header) = answer.header::<PullMessageResponse>() else { return answer };
    let Some(code) = ResponseCode::from_i32(answer.code) else { return answer };
    let mut now = code;
    let mut item = asked;
    let PullMessageResponse { mut next_begin_offset, mut min_offset, mut max_offset, .. } = header;
    if code != ResponseCode::Success {
        let leads = items.last().is_some_and(|last| last.generation == asked.generation);
        let is_first = item_of(items, 0).is_some_and(|first| first.generation == asked.generation);
        // The physical queue may have messages after the known end of this item.
        let end = if asked.has_end() { asked.end_offset.min(max_offset) } else { max_offset };
        if requested < min_offset {
            next_begin_offset = min_offset;
            now = if is_first {
                ResponseCode::PullOffsetMoved
            } else {
                ResponseCode::PullRetryImmediately
            };
        } else if leads {
            if requested > max_offset && code == ResponseCode::PullOffsetMoved {
                next_begin_offset = max_offset;
            }
        } else if requested >= end {
            match next_item(items, asked.generation) {
                Some(next) => {
                    item = next;
                    next_begin_offset = next.start_offset;
                    (min_offset, max_offset) = (next.start_offset, next.start_offset);
                    now = ResponseCode::PullRetryImmediately;
                }
                None => now = ResponseCode::PullNotFound,
            }
        }
    }
    if item.has_end() {
        next_begin_offset = next_begin_offset.min(item.end_offset);
    }
    let known_end = items.last().map_or(-1, Item::logical_end);
    header.next_begin_offset = item.logical(next_begin_offset);
    header.min_offset = item.logical(min_offset.max(item.start_offset));
    header.max_offset = item.logical(max_offset).max(known_end);
    // Clients add this to the offsets in the records.
    header.offset_delta = Some(item.logic_offset.saturating_sub(item.start_offset));
    answer.code = now as i32;
    answer.with_header(&header)
}

#[cfg(test)]
mod tests;
