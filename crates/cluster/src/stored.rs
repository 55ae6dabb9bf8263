//! Finds stored messages and makes copies of them, for the command line and the console.

use std::collections::BTreeMap;
use std::ops::Range;

use skua_protocol::ResponseCode;
use skua_protocol::body::{ConsumeType, PERM_READ, PERM_WRITE, TopicConfig};
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::names::{
    DLQ_PREFIX, RETRY_PREFIX, dlq_topic, is_of_group, normal_topic, retry_topic,
};
use skua_protocol::properties::{
    DLQ_ORIGIN_TOPIC, INNER_MULTI_DISPATCH, INNER_MULTI_QUEUE_OFFSET, ORIGIN_GROUP,
    ORIGIN_MESSAGE_ID, RETRY_TOPIC, SHARDING_KEY,
};
use skua_protocol::record::Message;
use skua_protocol::request::{QueryMessage, ViewMessageById};

use crate::client::ClusterClient;
use crate::client::consumer::{Consumer, PullStatus};
use crate::client::producer::{NewMessage, Producer, SendReceipt};
use crate::client::route::{self, RoutedQueue};
use crate::failure::AdminError;
use crate::message::{plain_body, properties};
use crate::table::one_line;
use crate::topics;

/// Maximum number of messages that one broker finds for a key.
pub const KEY_QUERY_RESULTS_MAX: usize = 64;
pub const FULL_TIME_RANGE: Range<i64> = 0..i64::MAX;
pub const PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";
/// Properties that a copy does not get, in addition to those of timers.
const EXCLUDED_PROPERTIES: [&str; 15] = [
    RETRY_TOPIC,
    ORIGIN_GROUP,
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
pub type FoundMessages = Vec<(String, Message)>;

/// Finds a message by its offset id or its unique id.
pub async fn by_id(
    cluster: &ClusterClient,
    topic: &str,
    id: &str,
) -> Result<FoundMessages, AdminError> {
    match at_a_broker(cluster, topic, id).await? {
        Some(found) if *found.1.topic == *topic => Ok(vec![found]),
        _ => indexed(cluster, topic, id, true, FULL_TIME_RANGE).await,
    }
}

/// Finds a message by its offset id. The id contains an address, so this checks that a broker has
/// that address: a visitor must not make this process connect anywhere else.
async fn at_a_broker(
    cluster: &ClusterClient,
    topic: &str,
    id: &str,
) -> Result<Option<(String, Message)>, AdminError> {
    let Ok((addr, _)) = parse_offset_id(id) else { return Ok(None) };
    let Ok(broker) = route::broker_name_of(&cluster.info().await?, &addr.to_string()) else {
        return Ok(None);
    };
    Ok(by_offset_id(cluster, topic, id).await?.map(|message| (broker, message)))
}

/// Finds messages through the index of keys.
pub async fn indexed(
    cluster: &ClusterClient,
    topic: &str,
    key: &str,
    is_id: bool,
    times: Range<i64>,
) -> Result<FoundMessages, AdminError> {
    let header = QueryMessage {
        topic: topic.into(),
        key: key.into(),
        max_num: KEY_QUERY_RESULTS_MAX as i32,
        // The index has only whole seconds, so the caller must check the exact times.
        begin_timestamp: (times.start - 1000).max(0),
        end_timestamp: times.end,
        unique_key_query: Some(is_id),
        ..Default::default()
    };
    search(cluster, topic, &header).await
}

/// `queues 0 to 7 on a, queues 0 to 3 on b`, for queues that are sorted by broker name.
pub fn queue_ranges(queues: &[RoutedQueue]) -> String {
    let of_brokers = queues.chunk_by(|a, b| a.broker_name == b.broker_name);
    let ranges = of_brokers.map(|all| match all.len() - 1 {
        0 => format!("queue 0 on {}", all[0].broker_name),
        last => format!("queues 0 to {last} on {}", all[0].broker_name),
    });
    if queues.is_empty() { "none".to_owned() } else { Vec::from_iter(ranges).join(", ") }
}

pub async fn queue(
    cluster: &ClusterClient,
    topic: &str,
    broker: &str,
    id: i32,
) -> Result<RoutedQueue, AdminError> {
    let queues = route::readable(&cluster.route(topic).await?);
    let found = queues.iter().find(|queue| queue.broker_name == broker && queue.id == id);
    found.cloned().ok_or_else(|| {
        let known = queue_ranges(&queues);
        AdminError::other(format!("{topic} has no queue {id} on {broker}. It has {known}"))
    })
}

/// The message at one offset of a queue.
pub async fn at(
    cluster: &ClusterClient,
    topic: &str,
    queue: &RoutedQueue,
    offset: i64,
) -> Result<Message, AdminError> {
    let pulled = Consumer::new(cluster, topic, "*").pull(queue, offset, 1, None).await?;
    let (first, end) = (pulled.min_offset, pulled.max_offset);
    pulled.messages.into_iter().find(|it| it.queue_offset == offset).ok_or_else(|| {
        let has = if first < end {
            format!("has offsets {first} to {}", end - 1)
        } else {
            "is empty".into()
        };
        let RoutedQueue { id, broker_name, .. } = queue;
        AdminError::other(format!(
            "{topic} has no message at offset {offset}: queue {id} on {broker_name} {has}"
        ))
    })
}

/// The messages at this offset of several queues. Fails if none of them has one.
pub async fn at_each(
    cluster: &ClusterClient,
    topic: &str,
    queues: &[RoutedQueue],
    offset: i64,
) -> Result<FoundMessages, AdminError> {
    let (mut found, mut missing) = (Vec::new(), None);
    for queue in queues {
        match at(cluster, topic, queue, offset).await {
            Ok(message) => found.push((queue.broker_name.clone(), message)),
            Err(none @ AdminError::Other(_)) => missing = missing.or(Some(none)),
            Err(failure) => return Err(failure),
        }
    }
    missing.filter(|_| found.is_empty()).map_or(Ok(found), Err)
}

/// The messages at these offsets that still exist.
pub async fn read(
    consumer: &Consumer<'_>,
    queue: &RoutedQueue,
    offsets: Range<i64>,
) -> Result<Vec<Message>, AdminError> {
    read_as(consumer, queue, offsets, |message| message).await
}

/// Like [`read`], but keeps only what `keep` makes of each message.
pub async fn read_as(
    consumer: &Consumer<'_>,
    queue: &RoutedQueue,
    offsets: Range<i64>,
    keep: fn(Message) -> Message,
) -> Result<Vec<Message>, AdminError> {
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

/// Sends copies of stored messages to one group, or else to the topic of each message.
///
/// A consumer can write any retry or dead letter for its own group, with any properties. So with
/// access control, such a message leaves its group only as a copy of its original.
pub struct MessageResender<'a> {
    cluster: &'a ClusterClient,
    group: Option<&'a str>,
    /// The operator allows retries and dead letters of this topic without an original.
    trusted_topic: Option<&'a str>,
    /// Whether the broker at each address uses ACL 1.0.
    has_plain_acl: BTreeMap<String, bool>,
    /// The topic that gets the copies of each topic's messages, and its producer.
    targets: BTreeMap<String, String>,
    producers: BTreeMap<String, Producer<'a>>,
}

impl<'a> MessageResender<'a> {
    pub fn new(cluster: &'a ClusterClient, group: Option<&'a str>) -> Self {
        let (has_plain_acl, targets, producers) = Default::default();
        Self { cluster, group, trusted_topic: None, has_plain_acl, targets, producers }
    }

    /// Needs no original for the retries and dead letters that name this topic.
    pub fn trusting(self, trusted_topic: Option<&'a str>) -> Self {
        Self { trusted_topic, ..self }
    }

    /// Makes the copy, and returns it with its topic. Changes nothing, and fails if the copy would not
    /// arrive. `addr` is the broker that has the message.
    pub async fn prepare<'m>(
        &mut self,
        addr: &str,
        message: &'m Message,
    ) -> Result<(NewMessage, &'m str), AdminError> {
        let topic = first_topic(message)?;
        let original = if self.needs_original(addr, message, topic).await? {
            Some(original(self.cluster, topic, message).await?)
        } else {
            None
        };
        let mut copy = copy(original.as_ref().unwrap_or(message))?;
        // Further queues belong to other readers, and have got the original already.
        if self.group.is_some() || is_of_group(&message.topic) {
            copy.properties.remove(INNER_MULTI_DISPATCH);
            copy.properties.remove(INNER_MULTI_QUEUE_OFFSET);
        }
        // A pop skips a retry that does not name its group.
        if let Some(group) = self.group {
            copy.properties.insert(RETRY_TOPIC.to_owned(), topic.to_owned());
            copy.properties.insert(ORIGIN_GROUP.to_owned(), group.to_owned());
        }
        if !self.targets.contains_key(topic) {
            let to = match self.group {
                Some(group) => retries(self.cluster, addr, group, topic).await?,
                // A copy must not create a topic again that was deleted.
                None => self.cluster.route(topic).await.map(|_| topic.to_owned())?,
            };
            self.targets.insert(topic.to_owned(), to);
        }
        Ok((copy, topic))
    }

    /// Returns true if only a consumer's word says that the message comes from `topic`, and others
    /// would get the copy.
    async fn needs_original(
        &mut self,
        addr: &str,
        message: &Message,
        topic: &str,
    ) -> Result<bool, AdminError> {
        let owner = group_of(&message.topic, message);
        if owner.is_none() || owner == self.group || self.trusted_topic == Some(topic) {
            return Ok(false);
        }
        // The configuration of a broker does not show `authorizationEnabled`.
        if self.cluster.has_account() {
            return Ok(true);
        }
        // ACL 1.0 lets some addresses in without an account.
        if !self.has_plain_acl.contains_key(addr) {
            let config = self.cluster.broker_config(addr).await?;
            let is_on = config.get("aclEnable").is_some_and(|on| on == "true");
            self.has_plain_acl.insert(addr.to_owned(), is_on);
        }
        Ok(self.has_plain_acl[addr])
    }

    pub async fn send(&mut self, addr: &str, message: &Message) -> Result<SendReceipt, AdminError> {
        let (copy, topic) = self.prepare(addr, message).await?;
        if !self.producers.contains_key(topic) {
            let (cluster, to) = (self.cluster, &self.targets[topic]);
            // A group that pops gets its retry topic with its first retry, and a skip is no retry.
            if self.group.is_some_and(|group| *to != retry_topic(group)) {
                create_if_missing(cluster, addr, to).await?;
            }
            let producer = Producer::new(cluster, to, PRODUCER_GROUP).await?;
            self.producers.insert(topic.to_owned(), producer);
        }
        let producer = &self.producers[topic];
        // The same queue keeps the order of a key. A dead letter has left its queue.
        let queue = match copy.properties.get(SHARDING_KEY) {
            Some(key) if self.group.is_none() && *message.topic != *topic => {
                Some(producer.queue_of(key).await?)
            }
            _ => producer.queues().iter().find(|at| at.addr == addr && at.id == message.queue_id),
        };
        producer.send(&copy, queue).await
    }
}

async fn create_if_missing(
    cluster: &ClusterClient,
    addr: &str,
    topic: &str,
) -> Result<(), AdminError> {
    match cluster.route(topic).await {
        Err(none) if none.is_code(ResponseCode::TopicNotExist) => {
            cluster.put_topic(addr, &TopicConfig::new(topic, 1, PERM_READ | PERM_WRITE)).await?;
            topics::wait_for_route(cluster, topic, 1).await;
            Ok(())
        }
        route => route.map(drop),
    }
}

/// A new message with the body and the properties of a stored one.
fn copy(message: &Message) -> Result<NewMessage, AdminError> {
    let body = plain_body(message).map_err(|cause| AdminError::other(cause.to_string()))?;
    let mut properties = properties(message);
    properties
        .retain(|name, _| !EXCLUDED_PROPERTIES.contains(&&**name) && !name.starts_with("TIMER_"));
    Ok(NewMessage { body, properties, ..NewMessage::default() })
}

/// The group that owns a retry or a dead letter in `topic`. `None` for other topics.
pub fn group_of<'a>(topic: &'a str, message: &'a Message) -> Option<&'a str> {
    let Some(named) = topic.strip_prefix(RETRY_PREFIX) else {
        return topic.strip_prefix(DLQ_PREFIX);
    };
    // A sender can write any group there, so it counts only in a retry topic for that group's pops.
    let popping = message.property(ORIGIN_GROUP).filter(|it| normal_topic(topic, it) != topic);
    Some(popping.unwrap_or(named))
}

/// Finds the message in `topic` that a retry or a dead letter is a copy of. It has the same id and
/// the same body.
async fn original(
    cluster: &ClusterClient,
    topic: &str,
    retry: &Message,
) -> Result<Message, AdminError> {
    let body = plain_body(retry).map_err(|cause| AdminError::other(cause.to_string()))?;
    for id in [retry.property(ORIGIN_MESSAGE_ID), retry.unique_id()].into_iter().flatten() {
        let mut found = by_id(cluster, topic, id).await?.into_iter().map(|(_, message)| message);
        let is_same = |it: &Message| {
            it.unique_id() == retry.unique_id() && plain_body(it).is_ok_and(|its| its == body)
        };
        if let Some(original) = found.find(is_same) {
            return Ok(original);
        }
    }
    let (offset, topic) = (retry.queue_offset, one_line(topic));
    Err(AdminError::other(format!(
        "the message at offset {offset} says that it comes from the topic {topic}, but that topic \
         has no message with its id and body. The original has expired, or a consumer has forged \
         the message. If the consumers of this group may write to that topic, use `skua message \
         resend` with --trust-topic {topic}"
    )))
}

/// The topic that a message was sent to first, also if it is a retry or a dead letter now. In that
/// case the name comes from a property, which a consumer can forge.
fn first_topic(message: &Message) -> Result<&str, AdminError> {
    if !is_of_group(&message.topic) {
        return Ok(&message.topic);
    }
    let named = message.property(RETRY_TOPIC).or(message.property(DLQ_ORIGIN_TOPIC));
    // A popped message that was retried names the retry topic of its group there.
    let group = message.topic.strip_prefix(DLQ_PREFIX).or(message.property(ORIGIN_GROUP));
    let topic = normal_topic(named.unwrap_or(&message.topic), group.unwrap_or_default());
    Some(topic)
        .filter(|topic| !topic.starts_with(RETRY_PREFIX) && *topic != &*message.topic)
        .ok_or_else(|| {
            AdminError::other(format!(
                "the message at offset {} does not say which topic it was sent to first",
                message.queue_offset
            ))
        })
}

/// The topics to delete with a group. The retry topic of `pay_eu` stays if `pay` reads it or the
/// topic `eu`, because it can then have the retries of `pay` for `eu` too.
pub(crate) async fn own_topics(
    cluster: &ClusterClient,
    addrs: &[String],
    group: &str,
) -> Result<Vec<String>, AdminError> {
    let retries = retry_topic(group);
    for (other, topic) in group.match_indices('_').map(|(at, _)| (&group[..at], &group[at + 1..])) {
        for addr in addrs {
            let mut readers = cluster.readers(addr, &retries).await?;
            // This is only a guess at a topic's name, so the user may have no right on it.
            readers.extend(cluster.readers(addr, topic).await.unwrap_or_default());
            if readers.iter().any(|reader| reader == other) {
                return Ok(vec![dlq_topic(group)]);
            }
        }
    }
    Ok(vec![retries, dlq_topic(group)])
}

/// The topic in which the group looks for retries. A group that pops has one for each topic.
/// Fails if the group would not get the retries.
async fn retries(
    cluster: &ClusterClient,
    addr: &str,
    group: &str,
    topic: &str,
) -> Result<String, AdminError> {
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
    let why = if cluster.group(addr, group).await?.is_some_and(|of| of.consume_message_orderly) {
        format!(
            "a group that pops in order (FIFO) reads no retries. Send it to the topic {topic} \
             instead (--to topic), where all groups get it"
        )
    } else if is_read || pops {
        return Ok(popped);
    } else {
        "its kind of consumer is not known yet. Try again while one of its consumers runs"
            .to_owned()
    };
    Err(AdminError::other(format!("the group {group} would not get the message, because {why}")))
}

/// The messages with the key in `header`, each with the name of its broker. Asks the brokers of
/// `route_topic`.
pub async fn search(
    cluster: &ClusterClient,
    route_topic: &str,
    header: &QueryMessage,
) -> Result<Vec<(String, Message)>, AdminError> {
    let mut found = Vec::new();
    for broker in cluster.route(route_topic).await?.broker_datas {
        let Some(addr) = route::any_addr(&broker) else { continue };
        let messages = match cluster.broker(addr, header).await {
            Err(none) if none.is_code(ResponseCode::QueryNotFound) => continue,
            answer => answer?.messages()?,
        };
        found.extend(messages.into_iter().map(|message| (broker.broker_name.clone(), message)));
    }
    // The index holds only hashes of keys, and two keys may have the same hash.
    found.retain(|(_, message)| match header.unique_key_query {
        _ if message.topic != header.topic => false,
        Some(true) => message.unique_id() == Some(&header.key),
        _ if header.index_type.as_deref() == Some("T") => message.tags() == Some(&header.key),
        _ => message.properties().keys().any(|key| key == &*header.key),
    });
    Ok(found)
}

/// The message with this offset id, or `None` if `id` is a unique id.
pub async fn by_offset_id(
    cluster: &ClusterClient,
    topic: &str,
    id: &str,
) -> Result<Option<Message>, AdminError> {
    let Ok((addr, offset)) = parse_offset_id(id) else { return Ok(None) };
    let header = ViewMessageById {
        topic: Some(topic.into()),
        offset: i64::try_from(offset.0).unwrap_or(-1),
    };
    // A unique id has the same form, but no valid address and offset.
    if addr.port() == 0 || header.offset < 0 {
        return Ok(None);
    }
    match cluster.broker(&addr.to_string(), &header).await {
        Ok(answer) => Ok(answer.messages()?.into_iter().next()),
        Err(_) => Ok(None),
    }
}
