//! Information about lite topics and their consumers (200074 to 200079).

use std::collections::BTreeMap;
use std::sync::Arc;

use skua_protocol::body::{
    BrokerLiteInfo, ClientGroup, ConsumeOffset, LiteClientInfo, LiteGroupInfo, LiteLag,
    LiteTopicInfo, ParentTopicInfo, SubscriptionGroupConfig, TopicOffset,
};
use skua_protocol::request::{
    GetLiteClientInfo, GetLiteGroupInfo, GetLiteTopicInfo, GetParentTopicInfo, TriggerLiteDispatch,
};
use skua_protocol::{Command, QueueId, json, names};
use skua_store::is_lmq;

use crate::broker::Broker;
use crate::broker::messages::MessageReader;
use crate::error::RequestError;
use crate::lite::clients::{BrokerView, ChangeContext, LiteClients};
use crate::lite::{self, LITE_QUEUE_ID};
use crate::request::context::{HandlerResult, RequestContext};
use crate::topic_table::Topic;

/// Maximum number of lite topics of a client in one answer.
const LISTED_TOPICS_MAX: usize = 10_000;
const LISTED_TOPICS_DEFAULT: i32 = 1_000;

fn parent(broker: &Broker, topic: &str) -> Result<Arc<Topic>, RequestError> {
    let shown = || names::shown(topic);
    let found =
        broker.tables.topics.get(topic).ok_or_else(|| RequestError::NoParentTopic(shown()))?;
    if lite::is_parent(&found) { Ok(found) } else { Err(RequestError::NotParentTopic(shown())) }
}

fn group(
    call: &RequestContext<'_>,
    name: &str,
) -> Result<Arc<SubscriptionGroupConfig>, RequestError> {
    let found = call.broker.find_group(name, &**call.peer, call.now)?;
    found.ok_or_else(|| RequestError::NoLiteGroup(names::shown(name)))
}

/// The topic that a group of lite topics is bound to.
fn parent_of_group(call: &RequestContext<'_>, name: &str) -> Result<String, RequestError> {
    let config = group(call, name)?;
    let topic = lite::bound_topic(&config).filter(|topic| !topic.is_empty());
    topic.map(str::to_owned).ok_or_else(|| RequestError::NotLiteGroup(names::shown(name)))
}

fn with_clients<T>(
    call: &RequestContext<'_>,
    work: impl FnOnce(&mut LiteClients, &mut ChangeContext<'_>) -> T,
) -> Result<T, RequestError> {
    call.broker.lite_topics().with_lite_for(&call.peer.holder(), call.now, work)
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Groups by the topic that they are bound to.
fn groups_of_parents(broker: &Broker) -> BTreeMap<String, std::collections::BTreeSet<String>> {
    let mut by_topic: BTreeMap<String, std::collections::BTreeSet<String>> = BTreeMap::new();
    broker.tables.groups.for_each(|config| {
        if let Some(topic) = lite::bound_topic(config) {
            by_topic.entry(topic.to_owned()).or_default().insert(config.group_name.clone());
        }
    });
    by_topic
}

pub(crate) fn broker_info(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let broker = call.broker;
    let topics = broker.store.topics("")?;
    let parents = broker.tables.topics.all().into_iter().filter(|topic| lite::is_parent(topic));
    let (subscriptions, events) =
        broker.lite.read(|clients| (clients.subscriptions(), clients.clients_with_events()));
    let body = BrokerLiteInfo {
        cq_table_size: number(topics.len()),
        current_lmq_num: number(topics.iter().filter(|topic| is_lmq(topic)).count()),
        event_map_size: number(events),
        group_meta: groups_of_parents(broker),
        lite_subscription_count: number(subscriptions),
        max_lmq_num: broker.settings().store.max_lmq_consume_queue_num,
        offset_table_size: number(broker.tables.offsets.committed_pairs().len()),
        order_info_count: number(broker.lite.orders.count()),
        // Skua keeps its queues in files, whatever storeType says.
        store_type: Some("default".to_owned()),
        topic_meta: parents
            .map(|topic| (topic.config.topic_name.clone(), lite::expiration(&topic)))
            .collect(),
    };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

pub(crate) fn parent_info(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let GetParentTopicInfo { topic } = request.header()?;
    let found = parent(broker, &topic)?;
    let queues = broker.store.topics(names::LMQ_PREFIX)?;
    let lites = queues.iter().filter(|queue| lite::parent_of(queue) == Some(&topic));
    let body = ParentTopicInfo {
        groups: groups_of_parents(broker).remove(&*topic),
        lite_topic_count: number(lites.count()),
        lmq_num: number(queues.len()),
        topic: topic.to_string(),
        ttl: lite::expiration(&found),
    };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

pub(crate) fn topic_info(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetLiteTopicInfo = request.header()?;
    let parent_topic = header.parent_topic.as_deref().unwrap_or_default();
    parent(broker, parent_topic)?;
    let queue = lite::queue_name(parent_topic, header.lite_topic.as_deref().unwrap_or_default());
    let (mut topic_offset, mut subscriber) = <_>::default();
    if let Some(queue) = queue {
        topic_offset = offsets(broker, &queue);
        subscriber = with_clients(call, |clients, _| clients.members(&queue))?
            .into_iter()
            .map(|(client, group)| ClientGroup {
                client_id: client.to_string(),
                group: group.to_string(),
            })
            .collect();
    }
    let body = LiteTopicInfo {
        lite_topic: header.lite_topic.map(|name| name.to_string()),
        parent_topic: parent_topic.to_owned(),
        sharding_to_broker: true,
        subscriber,
        topic_offset,
    };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

fn offsets(broker: &Broker, queue: &str) -> TopicOffset {
    let max_offset = broker.lite_topics().max_offset(queue);
    if max_offset <= 0 {
        return TopicOffset::default();
    }
    TopicOffset {
        last_update_timestamp: stored_at(broker, queue, max_offset - 1),
        max_offset,
        min_offset: MessageReader::from(broker).start(queue, QueueId(LITE_QUEUE_ID as u32)) as i64,
    }
}

/// When a message was stored; -1 if it does not exist.
fn stored_at(broker: &Broker, queue: &str, offset: i64) -> i64 {
    broker.lite_topics().lite_store_time(queue, offset).map_or(-1, |at| at.0)
}

pub(crate) fn client_info(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetLiteClientInfo = request.header()?;
    let most = header.max_count.unwrap_or(LISTED_TOPICS_DEFAULT);
    let Some(most) = usize::try_from(most).ok().filter(|&most| most > 0) else {
        return Err(RequestError::LiteMaxCount);
    };
    let parent_topic = header.parent_topic.as_deref().unwrap_or_default();
    let group_name = header.group.as_deref().unwrap_or_default();
    parent(broker, parent_topic)?;
    let config = group(call, group_name)?;
    if lite::bound_topic(&config) != Some(parent_topic) {
        let (group, topic) = (names::shown(group_name), names::shown(parent_topic));
        return Err(RequestError::LiteBinding { group, topic });
    }
    let client = header.client_id.as_deref().unwrap_or_default();
    let (queues, accessed) = with_clients(call, |clients, _| {
        (clients.queues(client, group_name), clients.last_access(client, group_name))
    })?;
    let body = LiteClientInfo {
        client_id: header.client_id.as_deref().map(str::to_owned),
        group: group_name.to_owned(),
        last_access_time: accessed.map_or(-1, |at| at.0),
        last_consume_time: 0,
        lite_topic_count: queues.as_ref().map_or(-1, |queues| number(queues.len())),
        lite_topic_set: queues.map(|queues| {
            queues.iter().take(most.min(LISTED_TOPICS_MAX)).map(|queue| queue.to_string()).collect()
        }),
        parent_topic: parent_topic.to_owned(),
    };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

pub(crate) fn group_info(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetLiteGroupInfo = request.header()?;
    let group = &*header.group;
    let parent_topic = parent_of_group(call, group)?;
    let mut body = LiteGroupInfo {
        group: group.to_owned(),
        lite_topic: header.lite_topic.as_deref().map(str::to_owned),
        parent_topic: parent_topic.clone(),
        ..LiteGroupInfo::default()
    };
    match header.lite_topic.and_then(|name| lite::queue_name(&parent_topic, &name)) {
        Some(queue) => of_queue(broker, group, &queue, &mut body),
        None => {
            let most = usize::try_from(header.top_k.unwrap_or(0)).unwrap_or(0);
            if most == 0 {
                return Err(RequestError::LiteTopK);
            }
            lags(broker, group, most, &mut body);
        }
    }
    Ok(Command::success().with_body(json::to_vec(&body)))
}

fn of_queue(broker: &Broker, group: &str, queue: &str, body: &mut LiteGroupInfo) {
    let max = broker.lite_topics().max_offset(queue);
    if max <= 0 {
        body.total_lag_count = -1;
        return;
    }
    let committed = broker.lite_topics().committed(group, queue);
    if committed < 0 {
        return;
    }
    body.total_lag_count = max - committed;
    body.earliest_unconsumed_timestamp = stored_at(broker, queue, committed);
    body.lite_topic_offset_wrapper = Some(ConsumeOffset {
        broker_offset: max,
        consumer_offset: committed,
        last_timestamp: if committed > 0 { stored_at(broker, queue, committed - 1) } else { 0 },
        pull_offset: 0,
    });
}

/// The lite topics in which the group lacks the most messages, and those in which it lacks the
/// oldest.
fn lags(broker: &Broker, group: &str, most: usize, body: &mut LiteGroupInfo) {
    let behind =
        broker.tables.offsets.topics_of(group).into_iter().filter(|topic| lite::is_queue(topic));
    let mut lags: Vec<LiteLag> = behind
        .filter_map(|queue| {
            let committed = broker.lite_topics().committed(group, &queue);
            let lag_count = broker.lite_topics().max_offset(&queue).saturating_sub(committed);
            (committed >= 0 && lag_count > 0).then(|| LiteLag {
                earliest_unconsumed_timestamp: stored_at(broker, &queue, committed),
                lag_count,
                lite_topic: lite::lite_of(&queue).unwrap_or_default().to_owned(),
            })
        })
        .collect();
    body.total_lag_count = lags.iter().map(|lag| lag.lag_count).sum();
    lags.sort_by_key(|lag| std::cmp::Reverse(lag.lag_count));
    body.lag_count_top_k = Some(lags.iter().take(most).cloned().collect());
    // Java collects these times while it hands out messages, if the configuration says so.
    let collects = broker.settings().broker.lite_lag_latency_collect_enable;
    lags.retain(|lag| collects && lag.earliest_unconsumed_timestamp > 0);
    lags.sort_by_key(|lag| lag.earliest_unconsumed_timestamp);
    let kept = usize::try_from(broker.settings().broker.lite_lag_latency_top_k).unwrap_or(0);
    lags.truncate(most.min(kept));
    let earliest = lags.first().map(|lag| lag.earliest_unconsumed_timestamp);
    body.earliest_unconsumed_timestamp = earliest.unwrap_or(-1);
    body.lag_timestamp_top_k = Some(lags);
}

pub(crate) fn trigger_dispatch(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let TriggerLiteDispatch { group, client_id } = request.header()?;
    parent_of_group(call, &group)?;
    with_clients(call, |clients, at| match client_id.as_deref().filter(|id| !id.is_empty()) {
        Some(client) => clients.round_of_client(client, &group, at),
        None => clients.round_of_group(&group, at),
    })?;
    Ok(Command::success())
}
