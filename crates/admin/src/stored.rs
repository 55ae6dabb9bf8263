//! Finds stored messages and makes copies of them, for the command line and the console.

use std::ops::Range;

use skua_protocol::body::ConsumeType;
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::names::{dlq_topic, retry_topic};
use skua_protocol::properties::{DLQ_ORIGIN_TOPIC, ORIGIN_GROUP, RETRY_TOPIC};
use skua_protocol::record::Message;
use skua_protocol::request::QueryMessage;

use crate::client::Cluster;
use crate::client::consumer::{Consumer, PullStatus};
use crate::client::producer::NewMessage;
use crate::client::route::{self, Queue};
use crate::commands::message::{by_offset_id, search};
use crate::failure::Failure;
use crate::message::{plain_body, properties};

/// Most messages that one broker finds for a key.
pub const BY_KEY_MAX: usize = 64;
pub const ANY_TIME: Range<i64> = 0..i64::MAX;
pub const PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";
/// Properties that a copy does not get, in addition to those of timers.
const NOT_COPIED: [&str; 13] = [
    "UNIQ_KEY",
    "WAIT",
    "MIN_OFFSET",
    "MAX_OFFSET",
    "RECONSUME_TIME",
    "MAX_RECONSUME_TIMES",
    "DELAY",
    "REAL_TOPIC",
    "REAL_QID",
    "TRAN_MSG",
    "PGROUP",
    "POP_CK",
    "__CRC32#",
];

/// Messages, each with the name of its broker.
pub type Found = Vec<(String, Message)>;

/// Finds a message by its offset id or its unique id.
pub async fn by_id(cluster: &Cluster, topic: &str, id: &str) -> Result<Found, Failure> {
    match at_a_broker(cluster, topic, id).await? {
        Some(found) if *found.1.topic == *topic => Ok(vec![found]),
        _ => indexed(cluster, topic, id, true, ANY_TIME).await,
    }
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
pub async fn indexed(
    cluster: &Cluster,
    topic: &str,
    key: &str,
    is_id: bool,
    times: Range<i64>,
) -> Result<Found, Failure> {
    let header = QueryMessage {
        topic: topic.into(),
        key: key.into(),
        max_num: BY_KEY_MAX as i32,
        // The index has only whole seconds, so the caller must check the exact times.
        begin_timestamp: (times.start - 1000).max(0),
        end_timestamp: times.end,
        unique_key_query: Some(is_id),
        ..Default::default()
    };
    search(cluster, topic, &header).await
}

/// The messages at these offsets that still exist.
pub async fn read(
    consumer: &Consumer<'_>,
    queue: &Queue,
    offsets: Range<i64>,
) -> Result<Vec<Message>, Failure> {
    read_as(consumer, queue, offsets, |message| message).await
}

/// Like [`read`], but keeps only what `keep` makes of each message.
pub async fn read_as(
    consumer: &Consumer<'_>,
    queue: &Queue,
    offsets: Range<i64>,
    keep: fn(Message) -> Message,
) -> Result<Vec<Message>, Failure> {
    let (mut found, mut offset) = (Vec::new(), offsets.start);
    while offset < offsets.end {
        let wanted = i32::try_from(offsets.end - offset).unwrap_or(i32::MAX);
        let pulled = consumer.pull(queue, offset, wanted, None).await?;
        found.extend(
            pulled.messages.into_iter().filter(|of| of.queue_offset < offsets.end).map(keep),
        );
        if pulled.status == PullStatus::NoNewMessage || pulled.next_offset <= offset {
            break;
        }
        offset = pulled.next_offset;
    }
    Ok(found)
}

/// A new message with the body and the properties of a stored one.
pub fn copy(message: &Message) -> Result<NewMessage, Failure> {
    let body = plain_body(message).map_err(|cause| Failure::other(cause.to_string()))?;
    let mut properties = properties(message);
    properties.retain(|name, _| !NOT_COPIED.contains(&&**name) && !name.starts_with("TIMER_"));
    Ok(NewMessage { body, properties, ..NewMessage::default() })
}

/// The topic that a retried message or a dead letter was sent to first.
pub fn first_topic(message: &Message) -> Result<&str, Failure> {
    let topic = message.property(RETRY_TOPIC).or(message.property(DLQ_ORIGIN_TOPIC));
    topic.ok_or_else(|| Failure::other("the message does not say which topic it was sent to first"))
}

/// The properties that make a copy a retry. A pop skips a retry that does not name its group.
pub fn retry_properties(group: &str, topic: &str) -> [(String, String); 2] {
    [(RETRY_TOPIC.to_owned(), topic.to_owned()), (ORIGIN_GROUP.to_owned(), group.to_owned())]
}

/// The topics to delete with a group. The retry topic of `pay_eu` stays if `pay` reads it, because
/// it then has the retries of `pay` for the topic `eu` too.
pub async fn own_topics(
    cluster: &Cluster,
    addrs: &[String],
    group: &str,
) -> Result<Vec<String>, Failure> {
    let retries = retry_topic(group);
    let shares = |reader: &String| group.starts_with(&format!("{reader}_"));
    if group.contains('_') {
        for addr in addrs {
            if cluster.readers(addr, &retries).await?.iter().any(shares) {
                return Ok(vec![dlq_topic(group)]);
            }
        }
    }
    Ok(vec![retries, dlq_topic(group)])
}

/// The topic in which the group looks for retries. A group that pops has one for each topic.
/// Fails if the group would not get the retries.
pub async fn retries(
    cluster: &Cluster,
    addr: &str,
    group: &str,
    topic: &str,
) -> Result<String, Failure> {
    let usual = retry_topic(group);
    let clients = cluster.consumers(addr, group).await.unwrap_or_default();
    let pops = clients.consume_type == ConsumeType::Pop;
    if !pops && clients.subscription_table.contains_key(&usual) {
        return Ok(usual);
    }
    let reads = async |topic: &str| {
        cluster.readers(addr, topic).await.is_ok_and(|all| all.iter().any(|of| of == group))
    };
    let config = cluster.broker_config(addr).await?;
    let popped = if config.get("enableRetryTopicV2").is_some_and(|on| on == "true") {
        format!("{usual}+{topic}")
    } else {
        format!("{usual}_{topic}")
    };
    // The name alone could be that of another group's retries.
    let is_read = reads(&popped).await;
    // A group that has read the topic, but never its usual retries, may pop without being connected.
    if !pops && !is_read && (reads(&usual).await || !reads(topic).await) {
        return Ok(usual);
    }
    let groups = cluster.groups(addr).await?.subscription_group_table;
    let why = if groups.get(group).is_some_and(|of| of.consume_message_orderly) {
        "a group that pops in order (FIFO) reads no retries".to_owned()
    } else if is_read || (pops && cluster.route(&popped).await.is_ok()) {
        return Ok(popped);
    } else {
        format!(
            "it reads no retry topic yet. If it pops, as gRPC clients do, create the topic {popped} \
             with one queue. Try again while a consumer runs"
        )
    };
    Err(Failure::other(format!("the group {group} would not get the message, because {why}")))
}
