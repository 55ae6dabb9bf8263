//! Models of the official clients. Brokers cannot see a difference.

pub(crate) mod admin;
pub mod grpc;
pub mod link;
pub(crate) mod nasty;
pub(crate) mod pop;
pub(crate) mod producer;
pub(crate) mod push;
pub(crate) mod tables;
pub(crate) mod witness;

use std::rc::Rc;

use skua_protocol::body::{
    ConsumeFromWhere, ConsumeType, ConsumerData, HeartbeatData, ProducerData, SubscriptionData,
};
use skua_protocol::header::ExtFields;
use skua_protocol::record::Message;
use skua_protocol::{Command, Millis, RequestCode, json};

use crate::history::{EventKind, History, MessageId};
use crate::machine::SimEnvironment;
use crate::process::Process;
use crate::world::{SimExecutor, TaskOwner};
use link::{ClientConnection, ClientRoute};

/// Milliseconds that the official clients wait for most answers.
pub(crate) const TIMEOUT_MS: i64 = 3000;
/// Milliseconds between two heartbeats.
pub(crate) const HEARTBEAT_INTERVAL_MS: i64 = 30_000;

/// The parts that every client has.
pub struct Client {
    pub world: SimExecutor,
    pub history: History,
    pub owner: TaskOwner,
    /// The client's own number, like a client id.
    pub number: u64,
    pub link: ClientConnection,
}

impl Client {
    pub fn new(route: &Rc<ClientRoute>) -> Rc<Self> {
        let (SimEnvironment { world, history, .. }, process) =
            (&route.site, Process::new(&route.host));
        Rc::new(Self {
            world: world.clone(),
            history: history.clone(),
            owner: process.owner,
            number: process.owner.0,
            link: ClientConnection::new(route, &process),
        })
    }

    pub(crate) fn id(&self) -> String {
        format!("client-{}", self.number)
    }

    /// Sends a heartbeat. Returns true if the broker has accepted it.
    pub(crate) async fn beat(&self, heartbeat: &HeartbeatData) -> bool {
        let request = Command::raw_request(RequestCode::HeartBeat, ExtFields::new());
        let answer = self.link.call(request.with_body(json::to_vec(heartbeat)), TIMEOUT_MS).await;
        answer.is_ok_and(|answer| answer.code == 0)
    }

    pub(crate) fn heartbeat_of_producer(&self, group: &str) -> HeartbeatData {
        HeartbeatData {
            client_id: self.id(),
            producer_data_set: vec![ProducerData { group_name: group.to_owned() }],
            ..HeartbeatData::default()
        }
    }

    pub(crate) fn heartbeat_of_consumer(
        &self,
        group: &str,
        consume_type: ConsumeType,
        topics: &[String],
        since: Millis,
    ) -> HeartbeatData {
        let subscriptions =
            topics.iter().map(|topic| SubscriptionData::by_tags(topic.as_str(), "*", since));
        HeartbeatData {
            client_id: self.id(),
            consumer_data_set: vec![ConsumerData {
                group_name: group.to_owned(),
                consume_type,
                consume_from_where: ConsumeFromWhere::LastOffset,
                subscription_data_set: subscriptions.collect(),
                ..ConsumerData::default()
            }],
            ..HeartbeatData::default()
        }
    }

    /// Records a delivery. Returns the message's id.
    pub(crate) fn note_delivery(&self, group: &str, message: &Message) -> Option<MessageId> {
        let position = (message.queue_id, message.queue_offset);
        self.note_body(group, &message.body, position, message.reconsume_times > 0)
    }

    fn note_body(
        &self,
        group: &str,
        body: &[u8],
        (queue, offset): (i32, i64),
        is_retry: bool,
    ) -> Option<MessageId> {
        let text = String::from_utf8_lossy(body);
        let number = text.strip_prefix('m').and_then(|rest| rest.split(' ').next()?.parse().ok());
        match number {
            Some(number) if text == body_of(MessageId(number)) => {
                let message_id = MessageId(number);
                self.history.note(EventKind::Delivered {
                    message: message_id,
                    group: group.to_owned(),
                    client: self.number,
                    queue,
                    offset,
                    is_retry,
                });
                Some(message_id)
            }
            _ => {
                let text = text.chars().take(60).collect();
                self.history.note(EventKind::Unknown { group: group.to_owned(), text });
                None
            }
        }
    }
}

/// The body of a message: its number, and some bytes that depend on the number.
pub fn body_of(message: MessageId) -> String {
    let len = match message.0 % 16 {
        0 => 3000,
        rest => rest as usize * 8,
    };
    format!("{message} {}", "abcdefgh".repeat(len / 8 + 1))
}
