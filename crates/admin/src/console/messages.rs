//! Finds messages, and tells who sent and who consumed them.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::stream::{self, StreamExt};
use serde_json::{Value, json};
use skua_protocol::body::{GroupList, ProducerTable};
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::names::{TRACE_TOPIC, dlq_topic};
use skua_protocol::record::Message;
use skua_protocol::request::{GetAllProducerInfo, QueryMessage, QueryTopicConsumeByWho};
use skua_protocol::{Command, Millis, ResponseCode};

use super::figures::between;
use super::{Asked, groups, leading, several, topics};
use crate::client::Cluster;
use crate::client::consumer::{Consumer, PullStatus};
use crate::client::route::{self, Queue};
use crate::commands::message::by_offset_id;
use crate::commands::trace::traces;
use crate::consume::to_json;
use crate::failure::{Failure, Role};
use crate::message::plain_body;
use crate::text;

/// Most messages on a page.
const MESSAGES_MAX: usize = 64;
/// Queues that are read at the same time.
const QUEUES_AT_ONCE: usize = 4;
/// Most groups for which the fate of a message is told.
const GROUPS_MAX: usize = 100;

/// Messages, each with the name of its broker.
type Found = Vec<(String, Message)>;

pub async fn find(cluster: &Cluster, topic: &str, asked: &Asked) -> Result<Value, Failure> {
    let mut found = match (&*asked.id, &*asked.key) {
        ("", "") => by_time(cluster, topic, asked.from, asked.to, 4 * MESSAGES_MAX).await?,
        ("", key) => indexed(cluster, topic, key, false).await?,
        (id, _) => match at_a_broker(cluster, topic, id).await? {
            Some(found) => vec![found],
            None => indexed(cluster, topic, id, true).await?,
        },
    };
    cut(&mut found, asked.from.is_some());
    Ok(found.iter().map(|(broker, message)| to_json(message, broker)).collect())
}

fn cut(found: &mut Found, oldest_first: bool) {
    found.sort_by_key(|(_, message)| (message.store_timestamp, message.queue_offset));
    if !oldest_first {
        found.reverse();
    }
    found.truncate(MESSAGES_MAX);
}

/// Finds a message by its offset id. The id contains an address, so this checks that a broker has
/// that address: a visitor must not make this process connect anywhere else.
async fn at_a_broker(
    cluster: &Cluster,
    topic: &str,
    id: &str,
) -> Result<Option<(String, Message)>, Failure> {
    let Ok((addr, _)) = parse_offset_id(id) else { return Ok(None) };
    let Ok(broker) = route::broker_name_of(&cluster.info().await?, &addr.to_string()) else {
        return Ok(None);
    };
    Ok(by_offset_id(cluster, topic, id).await?.map(|message| (broker, message)))
}

/// Finds messages through the index of keys.
async fn indexed(cluster: &Cluster, topic: &str, key: &str, is_id: bool) -> Result<Found, Failure> {
    let header = QueryMessage {
        topic: topic.into(),
        key: key.into(),
        max_num: MESSAGES_MAX as i32,
        begin_timestamp: 0,
        end_timestamp: i64::MAX,
        unique_key_query: Some(is_id),
        ..Default::default()
    };
    let mut found = Vec::new();
    for broker in cluster.route(topic).await?.broker_datas {
        let Some(addr) = route::any_addr(&broker) else { continue };
        let messages =
            match cluster.call(addr, Command::request(&header)).await?.accepted(Role::Broker) {
                Err(none) if none.is_code(ResponseCode::QueryNotFound) => continue,
                answer => answer?.messages()?,
            };
        // The index holds only hashes of keys, and two keys may have the same hash.
        let wanted = messages.into_iter().filter(|message| {
            let has_key = message.properties().keys().any(|own| own == key);
            *message.topic == *topic
                && if is_id { message.unique_id() == Some(key) } else { has_key }
        });
        found.extend(wanted.map(|message| (broker.broker_name.clone(), message)));
    }
    Ok(found)
}

/// The first messages since `from`, or else the last ones. The queues share `budget` messages.
async fn by_time(
    cluster: &Cluster,
    topic: &str,
    from: Option<i64>,
    to: Option<i64>,
    budget: usize,
) -> Result<Found, Failure> {
    let queues = route::readable(&cluster.route(topic).await?);
    let consumer = &Consumer::new(cluster, topic, "*");
    let spans = several(queues.iter().map(|queue| async move {
        let first = match from {
            Some(from) => consumer.offset_at(queue, Millis(from)).await?,
            None => consumer.min_offset(queue).await?,
        };
        Ok::<_, Failure>((queue, first..consumer.max_offset(queue).await?))
    }));
    let mut spans = spans.await.into_iter().collect::<Result<Vec<_>, _>>()?;
    spans.retain(|(_, span)| !span.is_empty());
    let each = (budget / spans.len().max(1)).clamp(1, MESSAGES_MAX) as i64;
    let reads = spans.into_iter().map(|(queue, span)| async move {
        let first = if from.is_some() { span.start } else { span.start.max(span.end - each) };
        (queue, read(consumer, queue, first..span.end.min(first + each)).await)
    });
    let mut reads = stream::iter(reads).buffered(QUEUES_AT_ONCE);
    let (mut found, times) = (Vec::new(), from.unwrap_or(0)..=to.unwrap_or(i64::MAX));
    while let Some((queue, messages)) = reads.next().await {
        let wanted = messages?.into_iter().filter(|of| times.contains(&of.store_timestamp.0));
        found.extend(wanted.map(|message| (queue.broker_name.clone(), message)));
        cut(&mut found, from.is_some());
    }
    Ok(found)
}

/// The messages at these offsets that still exist.
pub async fn read(
    consumer: &Consumer<'_>,
    queue: &Queue,
    offsets: Range<i64>,
) -> Result<Vec<Message>, Failure> {
    let (mut found, mut offset) = (Vec::new(), offsets.start);
    while offset < offsets.end {
        let wanted = i32::try_from(offsets.end - offset).unwrap_or(i32::MAX);
        let pulled = consumer.pull(queue, offset, wanted, None).await?;
        found.extend(pulled.messages.into_iter().filter(|of| of.queue_offset < offsets.end));
        if pulled.status == PullStatus::NoNewMessage || pulled.next_offset <= offset {
            break;
        }
        offset = pulled.next_offset;
    }
    Ok(found)
}

/// Dead letters of a group, and the offsets of all of them.
pub async fn dead_letters(cluster: &Cluster, asked: &Asked) -> Result<Value, Failure> {
    let topic = dlq_topic(&asked.group);
    let queues = match topics::parts(cluster, &topic, &[]).await {
        Err(none) if none.is_code(ResponseCode::TopicNotExist) => {
            return Ok(json!({ "queues": [], "messages": [] }));
        }
        parts => topics::queues(&parts?),
    };
    Ok(json!({ "queues": queues, "messages": find(cluster, &topic, asked).await? }))
}

/// The senders of the newest messages, because brokers do not note who sends to which topic.
pub async fn producers(cluster: &Cluster, topic: &str) -> Result<Value, Failure> {
    let newest = by_time(cluster, topic, None, None, MESSAGES_MAX).await?;
    let mut known = BTreeMap::new();
    for addr in route::broker_addrs(&cluster.route(topic).await?) {
        // Without the right for this, the page has only addresses.
        let Ok(answer) = cluster.broker(&addr, &GetAllProducerInfo {}).await else { continue };
        for (group, clients) in answer.json::<ProducerTable>()?.data {
            for client in clients.into_iter().filter(|_| !group.contains("INNER_")) {
                let addr = client.remote_ip.trim_start_matches('/').to_owned();
                known.insert(addr, (group.clone(), client));
            }
        }
    }
    let mut senders = BTreeMap::new();
    for (_, message) in &newest {
        let client = known.get(&message.born_host.to_string());
        let sender = (message.born_host.ip(), client.map(|(_, client)| &client.client_id));
        senders.entry(sender).or_insert((client, message.store_timestamp.0, 0_usize)).2 += 1;
    }
    let rows = senders.into_iter().map(|((ip, _), (client, last, count))| {
        json!({
            "addr": ip,
            "group": client.map(|of| &of.0),
            "language": client.map(|of| &of.1.language),
            "version": client.map(|of| text::version_name(of.1.version)),
            "last": last,
            "percent": count * 100 / newest.len(),
        })
    });
    Ok(rows.collect())
}

/// How far each group is from one message, and the message's trace if its clients write one.
pub async fn fate(cluster: &Cluster, asked: &Asked) -> Result<Value, Failure> {
    let (info, topic) = (cluster.info().await?, &*asked.topic);
    let broker = leading(&info).into_iter().find(|(name, _)| *name == asked.broker);
    let (_, addr) =
        broker.ok_or_else(|| Failure::other(format!("{} is not registered", asked.broker)))?;
    let readers = cluster.broker(addr, &QueryTopicConsumeByWho { topic: topic.into() }).await?;
    let mut readers = readers.json::<GroupList>()?.group_list;
    readers.sort();
    let groups = several(readers.iter().take(GROUPS_MAX).map(|group| async move {
        let stats = groups::progress(cluster, &[addr.to_owned()], group, Some(topic)).await;
        let mut queues = stats.unwrap_or_default().offset_table.into_iter();
        let at = queues.find(|of| of.0.queue_id == asked.queue).map(|of| of.1.consumer_offset);
        let clients = groups::connected(cluster, addr, group).await.unwrap_or_default();
        let tags = clients.subscription_table.get(topic).map(|of| &of.tags_set);
        let dead = indexed(cluster, &dlq_topic(group), &asked.id, true).await;
        let state = match at {
            _ if dead.is_ok_and(|letters| !letters.is_empty()) => "dead",
            None => "unknown",
            Some(at) if at <= asked.offset => "waits",
            _ if tags.is_some_and(|of| !of.is_empty() && !of.contains(&asked.tag)) => "filtered",
            _ => "passed",
        };
        json!({ "name": group, "state": state, "before": at.map(|at| between(at, asked.offset)) })
    }))
    .await;
    // Most clusters have no topic for traces.
    let records = indexed(cluster, TRACE_TOPIC, &asked.id, false).await.unwrap_or_default();
    let trace = records.iter().flat_map(|(_, record)| {
        let body = plain_body(record).unwrap_or_default();
        traces(&String::from_utf8_lossy(&body), &asked.id, &record.born_host.ip().to_string())
    });
    Ok(json!({ "groups": groups, "trace": trace.collect::<Vec<_>>() }))
}
