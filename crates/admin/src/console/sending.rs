//! Sends test messages, copies of stored messages, and dead letters.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::Deserialize;
use serde_json::{Value, json};
use skua_protocol::names::dlq_topic;
use skua_protocol::record::Message;

use crate::client::Cluster;
use crate::client::consumer::Consumer;
use crate::client::producer::{NewMessage, Producer, Sent};
use crate::client::route::{self, Queue};
use crate::failure::Failure;
use crate::stored::{self, PRODUCER_GROUP, copy, retries};

/// Most dead letters of one request.
const LETTERS_MAX: i64 = 64;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Test {
    topic: String,
    body: String,
    key: String,
    tag: String,
    /// Seconds.
    delay: u32,
    properties: BTreeMap<String, String>,
}

fn told(sent: &Sent) -> Value {
    json!({ "sent": sent.status.name(), "uniqueId": sent.unique_ids.first() })
}

pub async fn send(cluster: &Cluster, test: Test) -> Result<Value, Failure> {
    let Test { topic, body, key, tag, delay, mut properties } = test;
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
pub struct Selection {
    #[serde(default)]
    topic: String,
    #[serde(default)]
    group: String,
    broker: String,
    queue_id: i32,
    queue_offset: i64,
    count: Option<i64>,
}

impl Selection {
    /// The queue, and at least one of `count` messages.
    async fn read(
        &self,
        cluster: &Cluster,
        topic: &str,
        count: i64,
    ) -> Result<(Queue, Vec<Message>), Failure> {
        let Self { broker, queue_id: id, queue_offset: first, .. } = self;
        let mut queues = route::readable(&cluster.route(topic).await?).into_iter();
        let queue = queues
            .find(|queue| queue.broker_name == *broker && queue.id == *id)
            .ok_or_else(|| Failure::other(format!("{topic} has no queue {id} at {broker}")))?;
        let consumer = Consumer::new(cluster, topic, "*");
        let found = stored::read(&consumer, &queue, *first..first.saturating_add(count)).await?;
        if found.is_empty() {
            Err(Failure::other(format!("{topic} has no message at offset {first}")))
        } else {
            Ok((queue, found))
        }
    }
}

/// Sends a copy of a message to its topic: to the same queue, if that can still be written.
pub async fn again(cluster: &Cluster, selection: Selection) -> Result<Value, Failure> {
    let (queue, found) = selection.read(cluster, &selection.topic, 1).await?;
    let producer = Producer::new(cluster, &selection.topic, PRODUCER_GROUP).await?;
    let queue = producer.queues().iter().find(|own| **own == queue);
    Ok(told(&producer.send(&copy(&found[0])?, queue).await?))
}

/// Sends dead letters to a retry topic of their group, because only that group reads it. Clients
/// see each message under its original topic.
pub async fn dead_letters(cluster: &Cluster, selection: Selection) -> Result<Value, Failure> {
    let count = selection.count.unwrap_or(1);
    if !(1..=LETTERS_MAX).contains(&count) {
        return Err(Failure::other(format!("count must be 1 to {LETTERS_MAX}, not {count}")));
    }
    let (queue, letters) = selection.read(cluster, &dlq_topic(&selection.group), count).await?;
    let mut producers = BTreeMap::new();
    for (done, letter) in letters.iter().enumerate() {
        let sent = async {
            let topic = stored::first_topic(letter)?;
            let mut message = copy(letter)?;
            message.properties.extend(stored::retry_properties(&selection.group, topic));
            if let Entry::Vacant(free) = producers.entry(topic) {
                let retries = retries(cluster, &queue.addr, &selection.group, topic).await?;
                free.insert(Producer::new(cluster, &retries, PRODUCER_GROUP).await?);
            }
            producers[topic].send(&message, None).await?.confirmed()
        };
        match sent.await {
            Ok(_) => {}
            Err(failure) if done == 0 => return Err(failure),
            // The visitor must learn how many were sent, to send none of them twice.
            Err(failure) => return Ok(json!({ "count": done, "stopped": failure.to_string() })),
        }
    }
    Ok(json!({ "count": letters.len() }))
}
