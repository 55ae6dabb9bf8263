//! Sends test messages, copies of stored messages, and dead letters.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use skua_cluster::client::ClusterClient;
use skua_cluster::client::consumer::Consumer;
use skua_cluster::client::producer::{NewMessage, Producer, SendReceipt};
use skua_cluster::dead_letters;
use skua_cluster::failure::AdminError;
use skua_cluster::stored::{self, MessageResender, PRODUCER_GROUP};
use skua_protocol::names::dlq_topic;

/// Maximum number of dead letters of one request.
const DEAD_LETTERS_MAX: i64 = 64;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TestMessage {
    topic: String,
    body: String,
    key: String,
    tag: String,
    /// Seconds.
    delay: u32,
    properties: BTreeMap<String, String>,
}

fn told(sent: &SendReceipt) -> Value {
    json!({ "sent": sent.status.name(), "uniqueId": sent.unique_ids.first() })
}

pub(crate) async fn send(cluster: &ClusterClient, test: TestMessage) -> Result<Value, AdminError> {
    let TestMessage { topic, body, key, tag, delay, mut properties } = test;
    // A misspelt name must not create a topic.
    cluster.route(&topic).await?;
    if delay > 0 {
        properties.insert("TIMER_DELAY_SEC".to_owned(), delay.to_string());
    }
    let given = |text: String| (!text.is_empty()).then_some(text);
    let message = NewMessage { body: body.into(), tag: given(tag), keys: given(key), properties };
    let producer = Producer::new(cluster, &topic, PRODUCER_GROUP).await?;
    Ok(told(&producer.send(&message, None).await?))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageSelection {
    #[serde(default)]
    topic: String,
    #[serde(default)]
    group: String,
    broker: String,
    queue_id: i32,
    queue_offset: i64,
    count: Option<i64>,
    /// Dead letters go to the topic that they were sent to first, and not to their group alone.
    #[serde(default)]
    to_topic: bool,
}

/// Sends a copy of a message to its topic: to the same queue, if that can still be written.
pub(crate) async fn again(
    cluster: &ClusterClient,
    selection: MessageSelection,
) -> Result<Value, AdminError> {
    let MessageSelection { topic, broker, queue_id, queue_offset, .. } = &selection;
    let queue = stored::queue(cluster, topic, broker, *queue_id).await?;
    let message = stored::at(cluster, topic, &queue, *queue_offset).await?;
    // A retry or a dead letter must not reach other groups.
    let group = stored::group_of(topic, &message);
    Ok(told(&MessageResender::new(cluster, group).send(&queue.addr, &message).await?))
}

/// Sends dead letters to a retry topic of their group, because only that group reads it. Clients
/// see each message under its original topic. `next` is the offset of the first letter not sent.
pub(crate) async fn dead_letters(
    cluster: &ClusterClient,
    selection: MessageSelection,
) -> Result<Value, AdminError> {
    let MessageSelection { group, broker, queue_id, queue_offset: first, count, to_topic, .. } =
        &selection;
    let (topic, count) = (dlq_topic(group), count.unwrap_or(1));
    if !(1..=DEAD_LETTERS_MAX).contains(&count) {
        return Err(AdminError::other(format!(
            "count must be 1 to {DEAD_LETTERS_MAX}, not {count}"
        )));
    }
    let (queue, end) =
        (stored::queue(cluster, &topic, broker, *queue_id).await?, first.saturating_add(count));
    let letters = stored::read(&Consumer::new(cluster, &topic, "*"), &queue, *first..end).await?;
    let Some(last) = letters.last() else {
        return Err(AdminError::other(format!("{topic} has no message at offset {first}")));
    };
    let mut copier = MessageResender::new(cluster, (!to_topic).then_some(group));
    for (done, letter) in letters.iter().enumerate() {
        match copier.send(&queue.addr, letter).await.and_then(SendReceipt::confirmed) {
            Ok(_) => {}
            Err(failure) if done == 0 => return Err(failure),
            // The visitor must learn how many were sent, to send none of them twice.
            Err(failure) => {
                let (next, stopped) = (letter.queue_offset, failure.to_string());
                return Ok(json!({ "count": done, "next": next, "stopped": stopped }));
            }
        }
    }
    // A broker can hold back the rest of the range, for example after a failover.
    Ok(json!({ "count": letters.len(), "next": last.queue_offset + 1 }))
}

#[derive(Deserialize)]
pub(crate) struct MarkHandledRequest {
    group: String,
    broker: String,
    /// The dead letters before this offset are handled.
    offset: i64,
    resent: i64,
}

pub(crate) async fn mark(
    cluster: &ClusterClient,
    mark: MarkHandledRequest,
) -> Result<Value, AdminError> {
    let queue = stored::queue(cluster, &dlq_topic(&mark.group), &mark.broker, 0).await?;
    dead_letters::mark(cluster, &queue.addr, &mark.group, mark.offset, mark.resent).await?;
    Ok(json!({}))
}
