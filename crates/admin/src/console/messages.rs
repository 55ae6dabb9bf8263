//! Finds messages, and tells who sent and who consumed them.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use serde_json::{Value, json};
use skua_cluster::client::consumer::Consumer;
use skua_cluster::client::route;
use skua_cluster::client::{ClusterClient, several};
use skua_cluster::dead_letters::DeadLetterRange;
use skua_cluster::failure::AdminError;
use skua_cluster::message::{DISPLAYED_BODY_LEN_MAX, to_json};
use skua_cluster::offsets::between;
use skua_cluster::stored::{self, FULL_TIME_RANGE, FoundMessages, by_id, indexed, read_as};
use skua_protocol::Millis;
use skua_protocol::names::{TRACE_TOPIC, dlq_topic};
use skua_protocol::record::{FLAG_COMPRESSED, Message};

use super::{QueryParams, leading};
use crate::commands::trace::traces;
use crate::text;

/// Maximum number of messages on a page.
const MESSAGES_MAX: usize = 64;
/// Queues that are read at the same time.
const CONCURRENT_QUEUES_MAX: usize = 4;
/// Maximum number of groups for which the fate of a message is told.
const GROUPS_MAX: usize = 100;
/// Longest body in a list by time. Other pages share [`MESSAGES_MAX`] times this among their bodies.
const LISTED_BODY_LEN_MAX: usize = 64 << 10;
/// Maximum number of steps in the trace of a message.
const TRACE_STEPS_MAX: usize = 1000;

pub(crate) async fn find(
    cluster: &ClusterClient,
    topic: &str,
    asked: &QueryParams,
) -> Result<Value, AdminError> {
    let mut found = match (&*asked.id, &*asked.key, asked.offset) {
        (.., Some(offset)) => by_offset(cluster, topic, asked, offset).await?,
        ("", "", _) => by_time(cluster, topic, asked.from, asked.to, 4 * MESSAGES_MAX).await?,
        ("", key, _) => indexed(cluster, topic, key, false, FULL_TIME_RANGE).await?,
        (id, ..) => by_id(cluster, topic, id).await?,
    };
    cut(&mut found, asked.from.is_some());
    let each = LISTED_BODY_LEN_MAX * MESSAGES_MAX / found.len().max(1);
    Ok(found.into_iter().map(|(broker, of)| to_json(&shortened(of, each), &broker)).collect())
}

/// Without a broker's name, this finds the message of each broker.
async fn by_offset(
    cluster: &ClusterClient,
    topic: &str,
    asked: &QueryParams,
    offset: i64,
) -> Result<FoundMessages, AdminError> {
    let mut queues = route::readable(&cluster.route(topic).await?);
    let known = stored::queue_ranges(&queues);
    queues.retain(|it| it.id == asked.queue && ["", &it.broker_name].contains(&&*asked.broker));
    if queues.is_empty() {
        return Err(AdminError::other(format!("{topic} has no such queue. It has {known}")));
    }
    stored::at_each(cluster, topic, &queues, offset).await
}

/// Cuts a long body, and says so in a property. All parts are copied, because a slice would keep
/// the broker's whole answer in memory.
fn shortened(mut message: Message, len_max: usize) -> Message {
    let plain = message.plain_body(DISPLAYED_BODY_LEN_MAX).ok();
    let body = plain.clone().unwrap_or_else(|| message.body.clone());
    let mut note = String::new();
    if body.len().max(message.body.len()) > len_max {
        if plain.is_some() {
            message.sys_flag &= !FLAG_COMPRESSED;
        }
        let all = body.len();
        let len = match std::str::from_utf8(&body[..len_max.min(all)]) {
            Err(half) if half.error_len().is_none() => half.valid_up_to(),
            _ => len_max.min(all),
        };
        message.body = body.slice(..len);
        note = format!("(body cut)\u{1}{len} of {all} bytes; `skua consume` prints all\u{2}");
    }
    message.topic = message.topic.to_string().into();
    message.body = Bytes::copy_from_slice(&message.body);
    message.properties = [note.as_bytes(), &message.properties[..]].concat().into();
    message
}

fn cut(found: &mut FoundMessages, oldest_first: bool) {
    found.sort_by_key(|(_, message)| (message.store_timestamp, message.queue_offset));
    if !oldest_first {
        found.reverse();
    }
    found.truncate(MESSAGES_MAX);
}

/// The first messages since `from`, or else the last ones. The queues share `budget` messages.
async fn by_time(
    cluster: &ClusterClient,
    topic: &str,
    from: Option<i64>,
    to: Option<i64>,
    budget: usize,
) -> Result<FoundMessages, AdminError> {
    let queues = route::readable(&cluster.route(topic).await?);
    let consumer = &Consumer::new(cluster, topic, "*");
    let spans = several(queues.iter().map(|queue| async move {
        let first = match from {
            Some(from) => consumer.offset_at(queue, Millis(from)).await?,
            None => consumer.min_offset(queue).await?,
        };
        Ok::<_, AdminError>((queue, first..consumer.max_offset(queue).await?))
    }));
    let mut spans = spans.await.into_iter().collect::<Result<Vec<_>, _>>()?;
    spans.retain(|(_, span)| !span.is_empty());
    let each = (budget / spans.len().max(1)).clamp(1, MESSAGES_MAX) as i64;
    let reads = spans.into_iter().map(|(queue, span)| async move {
        let first = if from.is_some() { span.start } else { span.start.max(span.end - each) };
        let offsets = first..span.end.min(first + each);
        (queue, read_as(consumer, queue, offsets, |of| shortened(of, LISTED_BODY_LEN_MAX)).await)
    });
    let mut reads = stream::iter(reads).buffered(CONCURRENT_QUEUES_MAX);
    let (mut found, times) = (Vec::new(), from.unwrap_or(0)..=to.unwrap_or(i64::MAX));
    while let Some((queue, messages)) = reads.next().await {
        let wanted = messages?.into_iter().filter(|of| times.contains(&of.store_timestamp.0));
        found.extend(wanted.map(|message| (queue.broker_name.clone(), message)));
        cut(&mut found, from.is_some());
    }
    Ok(found)
}

/// Dead letters of a group, and the offsets of all of them.
pub(crate) async fn dead_letters(
    cluster: &ClusterClient,
    asked: &QueryParams,
) -> Result<Value, AdminError> {
    let topic = dlq_topic(&asked.group);
    let queues = DeadLetterRange::of(cluster, &asked.group).await?;
    if queues.is_empty() {
        return Ok(json!({ "queues": [], "messages": [] }));
    }
    let queues = Vec::from_iter(queues.iter().map(|DeadLetterRange { queue, kept, first_new }| {
        json!({ "broker": queue.broker_name, "id": queue.id, "min": kept.start, "max": kept.end,
                "firstNew": first_new })
    }));
    Ok(json!({ "queues": queues, "messages": find(cluster, &topic, asked).await? }))
}

/// The senders of the newest messages, because brokers do not note who sends to which topic.
pub(crate) async fn producers(cluster: &ClusterClient, topic: &str) -> Result<Value, AdminError> {
    let newest = by_time(cluster, topic, None, None, MESSAGES_MAX).await?;
    let mut known = BTreeMap::new();
    for addr in route::broker_addrs(&cluster.route(topic).await?) {
        // Without the right for this, the page has only addresses.
        let Ok(producers) = cluster.producers(&addr).await else { continue };
        for (group, clients) in producers.data {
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
pub(crate) async fn fate(
    cluster: &ClusterClient,
    asked: &QueryParams,
) -> Result<Value, AdminError> {
    let (info, topic) = (cluster.info().await?, &*asked.topic);
    let broker = leading(&info).into_iter().find(|(name, _)| *name == asked.broker);
    let (_, addr) =
        broker.ok_or_else(|| AdminError::other(format!("{} is not registered", asked.broker)))?;
    let offset = asked.offset.unwrap_or(0);
    let mut readers = cluster.readers(addr, topic).await?;
    readers.sort();
    let groups = several(readers.iter().take(GROUPS_MAX).map(|group| async move {
        let stats = cluster.progress(&[addr.to_owned()], group, Some(topic)).await;
        let mut queues = stats.unwrap_or_default().offset_table.into_iter();
        let at = queues.find(|of| of.0.queue_id == asked.queue).map(|of| of.1.consumer_offset);
        let clients = cluster.consumers(addr, group).await.unwrap_or_default();
        let tags = clients.subscription_table.get(topic).map(|of| &of.tags_set);
        let dead = indexed(cluster, &dlq_topic(group), &asked.id, true, FULL_TIME_RANGE).await;
        let state = match at {
            _ if dead.is_ok_and(|letters| !letters.is_empty()) => "dead",
            None => "unknown",
            Some(at) if at <= offset => "waits",
            _ if tags.is_some_and(|of| !of.is_empty() && !of.contains(&asked.tag)) => "filtered",
            _ => "passed",
        };
        json!({ "name": group, "state": state, "before": at.map(|at| between(at, offset)) })
    }))
    .await;
    // Most clusters have no topic for traces.
    let records =
        indexed(cluster, TRACE_TOPIC, &asked.id, false, FULL_TIME_RANGE).await.unwrap_or_default();
    let trace = records.iter().take(MESSAGES_MAX).flat_map(|(_, record)| {
        let mut body = record.plain_body(DISPLAYED_BODY_LEN_MAX).unwrap_or_default();
        body.truncate(DISPLAYED_BODY_LEN_MAX);
        traces(&String::from_utf8_lossy(&body), &asked.id, &record.born_host.ip().to_string())
    });
    Ok(json!({ "groups": groups, "trace": trace.take(TRACE_STEPS_MAX).collect::<Vec<_>>() }))
}
