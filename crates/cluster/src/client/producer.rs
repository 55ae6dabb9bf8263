//! Sends messages to the queues of a topic in turn, and tries another queue if one fails.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use bytestring::ByteString;
use skua_protocol::message_group::place_of_group;
use skua_protocol::names::{
    AUTO_CREATE_TOPIC, MESSAGE_GROUP_QUEUES_FIELD, RESENT_FIELD, RETRY_PREFIX,
};
use skua_protocol::properties::{KEYS, PropertiesEditor, TAGS, UNIQ_KEY, WAIT};
use skua_protocol::record::encode_batch_item;
use skua_protocol::request::{
    GetRouteInfoByTopic, SendBatchMessage, SendMessageResponse, SendMessageV2,
};
use skua_protocol::{Command, QueueCount, ResponseCode};
use tokio::sync::OnceCell;

use super::route::{self, RoutedQueue};
use super::unique_id::UniqueIdGenerator;
use super::{ClusterClient, ServerResponse};
use crate::failure::{AdminError, ServerRole};
use crate::time;

/// Queues of a topic that its first send creates (Java: `defaultTopicQueueNums` of the producer).
const DEFAULT_TOPIC_QUEUES: i32 = 4;
/// Number of retries (Java: `retryTimesWhenSendFailed`).
const SEND_RETRIES: usize = 2;

/// Codes after which Java's producer tries another broker.
const RETRY_CODES: [i32; 8] = [
    ResponseCode::TopicNotExist as i32,
    ResponseCode::ServiceNotAvailable as i32,
    ResponseCode::SystemError as i32,
    ResponseCode::SystemBusy as i32,
    ResponseCode::NoPermission as i32,
    ResponseCode::NoBuyerId as i32,
    ResponseCode::NotInCurrentUnit as i32,
    ResponseCode::GoAway as i32,
];

/// A message to be sent.
#[derive(Clone, Debug, Default)]
pub struct NewMessage {
    pub body: Bytes,
    pub tag: Option<String>,
    /// Index keys, separated by blanks.
    pub keys: Option<String>,
    pub properties: BTreeMap<String, String>,
}

/// The broker's answer to a send.
#[derive(Clone, Debug)]
pub struct SendReceipt {
    pub queue: RoutedQueue,
    pub queue_offset: i64,
    /// Ids that the producer created, one for each message.
    pub unique_ids: Vec<String>,
    /// The offset id; for a batch, those of all messages joined by commas.
    pub offset_id: String,
    pub status: SendStatus,
}

impl SendReceipt {
    /// Fails if the broker has stored the message, but not as safely as its configuration promises.
    pub fn confirmed(self) -> Result<Self, AdminError> {
        if self.status == SendStatus::Ok {
            return Ok(self);
        }
        let (status, broker) = (self.status.name(), &self.queue.broker_name);
        Err(AdminError::other(format!(
            "{status}: {broker} has stored the message, but may lose it. Run `skua doctor`"
        )))
    }

    /// Java: `SendResult.toString`.
    pub fn java_text(&self, topic: &str) -> String {
        format!(
            "SendResult [sendStatus={}, msgId={}, offsetMsgId={}, messageQueue={}, queueOffset={}, recallHandle=null]",
            self.status.name(),
            self.unique_ids.join(","),
            self.offset_id,
            route::java_queue(topic, &self.queue.broker_name, self.queue.id),
            self.queue_offset
        )
    }
}

/// Java: `SendStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendStatus {
    Ok,
    FlushDiskTimeout,
    FlushSlaveTimeout,
    SlaveNotAvailable,
}

impl SendStatus {
    /// The status for a response code, if the message was stored.
    pub fn of(code: i32) -> Option<Self> {
        Some(match ResponseCode::from_i32(code)? {
            ResponseCode::Success => Self::Ok,
            ResponseCode::FlushDiskTimeout => Self::FlushDiskTimeout,
            ResponseCode::FlushSlaveTimeout => Self::FlushSlaveTimeout,
            ResponseCode::SlaveNotAvailable => Self::SlaveNotAvailable,
            _ => return None,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "SEND_OK",
            Self::FlushDiskTimeout => "FLUSH_DISK_TIMEOUT",
            Self::FlushSlaveTimeout => "FLUSH_SLAVE_TIMEOUT",
            Self::SlaveNotAvailable => "SLAVE_NOT_AVAILABLE",
        }
    }
}

/// Sends to one topic.
pub struct Producer<'a> {
    cluster: &'a ClusterClient,
    topic: String,
    group: String,
    queues: Vec<RoutedQueue>,
    /// The number of queues for message groups, by broker name.
    group_queues: OnceCell<BTreeMap<String, i32>>,
    next: AtomicUsize,
    ids: UniqueIdGenerator,
}

impl<'a> Producer<'a> {
    /// Looks up the route of `topic`. If the topic does not exist, the producer uses the route of
    /// [`AUTO_CREATE_TOPIC`], whose brokers create the topic at the first send.
    pub async fn new(
        cluster: &'a ClusterClient,
        topic: &str,
        group: &str,
    ) -> Result<Self, AdminError> {
        let mut queues = match cluster.route(topic).await {
            Ok(route) => route::writable(&route),
            Err(refused) if refused.is_code(ResponseCode::TopicNotExist) => {
                let Ok(default) = cluster.route(AUTO_CREATE_TOPIC).await else {
                    return Err(refused);
                };
                let mut queues = route::writable(&default);
                queues.retain(|queue| queue.id < DEFAULT_TOPIC_QUEUES);
                queues
            }
            Err(failure) => return Err(failure),
        };
        if queues.is_empty() {
            return Err(AdminError::other(format!(
                "topic {topic} has no queue that can be written"
            )));
        }
        // Neighbours in this order are on different brokers, so that a retry reaches another one.
        queues.sort_by(|a, b| (a.id, &a.broker_name).cmp(&(b.id, &b.broker_name)));
        let now = time::now();
        Ok(Self {
            cluster,
            topic: topic.to_owned(),
            group: group.to_owned(),
            next: AtomicUsize::new(now.0 as usize % queues.len()),
            queues,
            group_queues: OnceCell::new(),
            ids: UniqueIdGenerator::new(now),
        })
    }

    pub fn queues(&self) -> &[RoutedQueue] {
        &self.queues
    }

    /// The queue that a proxy chooses for the gRPC messages of this message group.
    pub async fn queue_of(&self, message_group: &str) -> Result<&RoutedQueue, AdminError> {
        let counts = self.group_queues.get_or_try_init(|| self.find_group_queues()).await?;
        let place = place_of_group(message_group, counts.iter().map(|(at, count)| (at, *count)));
        let (broker, id) = place.ok_or_else(|| AdminError::other("the topic has no queues"))?;
        let queue = self.queues.iter().find(|it| it.broker_name == *broker && it.id == id);
        queue.ok_or_else(|| {
            AdminError::other(format!(
                "message group {message_group} belongs to queue {id} on {broker}, which takes no \
                 messages now. Run `skua doctor`"
            ))
        })
    }

    /// Skua's name servers also count the queues of brokers that are down, so that no message group
    /// moves. The first name server that knows a broker decides.
    async fn find_group_queues(&self) -> Result<BTreeMap<String, i32>, AdminError> {
        let mut counts = BTreeMap::new();
        for queue in &self.queues {
            *counts.entry(queue.broker_name.clone()).or_default() += 1;
        }
        let header = GetRouteInfoByTopic { topic: self.topic.as_str().into(), ..<_>::default() };
        let mut request = Command::request(&header);
        request.fields.push(MESSAGE_GROUP_QUEUES_FIELD, "true");
        let addrs = self.cluster.name_servers()?.iter();
        let answers = super::all(addrs.map(|addr| self.cluster.call(addr, request.clone()))).await;
        for answer in answers.iter().flatten().rev() {
            let told = answer.command.fields.get(MESSAGE_GROUP_QUEUES_FIELD).unwrap_or("{}");
            let told: BTreeMap<String, QueueCount> =
                serde_json::from_str(told).map_err(|cause| answer.unreadable(cause.to_string()))?;
            counts.extend(told.into_iter().map(|(broker, count)| (broker, count.get().max(0))));
        }
        Ok(counts)
    }

    /// Sends one message to `queue`, or to the next queue in turn.
    pub async fn send(
        &self,
        message: &NewMessage,
        queue: Option<&RoutedQueue>,
    ) -> Result<SendReceipt, AdminError> {
        let unique_id = self.ids.next(time::now());
        let properties = encode_properties(message, &unique_id);
        let header = SendMessageV2 { properties: Some(properties.into()), ..self.header() };
        self.try_queues(queue, vec![unique_id], |queue| {
            let header = self.addressed(header.clone(), queue);
            let mut request = Command::request(&header).with_body(message.body.clone());
            if self.topic.starts_with(RETRY_PREFIX) {
                request.fields.push(RESENT_FIELD, "true");
            }
            request
        })
        .await
    }

    /// Sends several messages as one batch to `queue`, or to the next queue in turn.
    pub async fn send_batch(
        &self,
        messages: &[NewMessage],
        queue: Option<&RoutedQueue>,
    ) -> Result<SendReceipt, AdminError> {
        let now = time::now();
        let mut body = Vec::new();
        let mut unique_ids = Vec::with_capacity(messages.len());
        for message in messages {
            let unique_id = self.ids.next(now);
            let properties = encode_properties(message, &unique_id);
            encode_batch_item(&mut body, 0, &message.body, properties.as_bytes())
                .map_err(|cause| AdminError::other(cause.to_string()))?;
            unique_ids.push(unique_id);
        }
        let own_id = self.ids.next(now);
        let properties = encode_properties(&NewMessage::default(), &own_id);
        let header = SendMessageV2 {
            properties: Some(properties.into()),
            batch: Some(true),
            ..self.header()
        };
        let body = Bytes::from(body);
        self.try_queues(queue, unique_ids, |queue| {
            let header = self.addressed(header.clone(), queue);
            Command::request(&SendBatchMessage(header)).with_body(body.clone())
        })
        .await
    }

    fn header(&self) -> SendMessageV2 {
        SendMessageV2 {
            producer_group: self.group.as_str().into(),
            topic: self.topic.as_str().into(),
            default_topic: ByteString::from_static(AUTO_CREATE_TOPIC),
            default_topic_queue_nums: DEFAULT_TOPIC_QUEUES,
            born_timestamp: time::now().0,
            reconsume_times: Some(0),
            unit_mode: Some(false),
            batch: Some(false),
            ..Default::default()
        }
    }

    fn addressed(&self, header: SendMessageV2, queue: &RoutedQueue) -> SendMessageV2 {
        SendMessageV2 {
            queue_id: queue.id,
            broker_name: Some(queue.broker_name.as_str().into()),
            ..header
        }
    }

    async fn try_queues(
        &self,
        wanted: Option<&RoutedQueue>,
        unique_ids: Vec<String>,
        request: impl Fn(&RoutedQueue) -> Command,
    ) -> Result<SendReceipt, AdminError> {
        let mut tries = 0;
        loop {
            let turn = || &self.queues[self.next.fetch_add(1, Relaxed) % self.queues.len()];
            let queue = wanted.unwrap_or_else(turn);
            let answer = self.cluster.call(&queue.addr, request(queue)).await;
            let failure = match answer {
                Ok(answer) => match SendStatus::of(answer.command.code) {
                    Some(status) => return sent(&answer, queue, unique_ids, status),
                    None => answer.refusal(ServerRole::Broker),
                },
                Err(failure) => failure,
            };
            let again = match &failure {
                AdminError::Call { .. } => true,
                AdminError::Refused { code, .. } => RETRY_CODES.contains(code),
                _ => false,
            };
            if !again || wanted.is_some() || tries == SEND_RETRIES {
                return Err(failure);
            }
            tries += 1;
        }
    }
}

fn sent(
    answer: &ServerResponse,
    queue: &RoutedQueue,
    unique_ids: Vec<String>,
    status: SendStatus,
) -> Result<SendReceipt, AdminError> {
    let header: SendMessageResponse = answer.header()?;
    Ok(SendReceipt {
        queue: RoutedQueue { id: header.queue_id, ..queue.clone() },
        queue_offset: header.queue_offset,
        unique_ids,
        offset_id: header.msg_id.to_string(),
        status,
    })
}

fn encode_properties(message: &NewMessage, unique_id: &str) -> String {
    let mut editor = PropertiesEditor::new();
    for (name, value) in &message.properties {
        editor.set(name, value);
    }
    editor.set(UNIQ_KEY, unique_id);
    editor.set(WAIT, "true");
    if let Some(tag) = &message.tag {
        editor.set(TAGS, tag);
    }
    if let Some(keys) = &message.keys {
        editor.set(KEYS, keys);
    }
    editor.encode()
}
