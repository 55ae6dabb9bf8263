//! Models of the official clients. Brokers cannot see a difference.

pub(crate) mod admin;
pub(crate) mod auditor;
pub mod grpc;
pub(crate) mod grpc_push;
pub mod link;
pub(crate) mod nasty;
pub(crate) mod pop;
pub(crate) mod producer;
pub(crate) mod push;
pub(crate) mod reply;
pub(crate) mod tables;
pub(crate) mod tenant;
pub(crate) mod witness;

use std::rc::Rc;

use skua_checker::{Anomaly, Delivery, EventKind, Interval, MessageId, Position};
use skua_protocol::body::{
    ConsumeFromWhere, ConsumeType, ConsumerData, HeartbeatData, ProducerData, SubscriptionData,
};
use skua_protocol::header::ExtFields;
use skua_protocol::names::RETRY_PREFIX;
use skua_protocol::properties::POP_CK;
use skua_protocol::record::Message;
use skua_protocol::{Command, Millis, RequestCode, json};

use crate::history::History;
use crate::machine::SimEnvironment;
use crate::process::Process;
use crate::world::{START_TIME, SimExecutor, TaskOwner};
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
    fn note_delivery(
        &self,
        group: &str,
        message: &Message,
        invisible: Option<Interval>,
    ) -> Option<MessageId> {
        let position =
            Position { replica_set: 0, queue: message.queue_id, offset: message.queue_offset };
        let is_retry = message.topic.starts_with(RETRY_PREFIX)
            || message.property(POP_CK).is_some_and(is_retry_receipt);
        let retry_offset = (is_retry && invisible.is_none()).then_some(position.offset);
        let (id, position) = (self.identify(&message.body)?, (!is_retry).then_some(position));
        let delivery = self.delivery(group, id, position, invisible);
        self.history.note(EventKind::Delivered(Delivery { retry_offset, ..delivery }));
        Some(id)
    }

    fn note_body(
        &self,
        group: &str,
        body: &[u8],
        position: Option<Position>,
        invisible: Option<Interval>,
    ) -> Option<MessageId> {
        let id = self.identify(body)?;
        self.history.note(EventKind::Delivered(self.delivery(group, id, position, invisible)));
        Some(id)
    }

    fn delivery(
        &self,
        group: &str,
        message: MessageId,
        position: Option<Position>,
        invisible: Option<Interval>,
    ) -> Delivery {
        let (group, client) = (group.to_owned(), self.number);
        Delivery { message, group, client, position, retry_offset: None, invisible }
    }

    /// The message that has this body. Reports a body that nobody has sent.
    fn identify(&self, body: &[u8]) -> Option<MessageId> {
        let text = String::from_utf8_lossy(body);
        let number = text.strip_prefix('m').and_then(|rest| rest.split(' ').next()?.parse().ok());
        let id = number.map(MessageId).filter(|id| text == body_of(*id));
        if id.is_none() {
            self.history.report(Anomaly::CorruptMessage, String::from_iter(text.chars().take(60)));
        }
        id
    }

    /// Records the answer to an acknowledgement. A late one guarantees nothing.
    fn note_ack(&self, group: &str, message: MessageId, invisible: Interval) {
        if self.history.now() < invisible.1 {
            self.history.note(EventKind::AckConfirmed { message, group: group.to_owned() });
        }
    }

    /// Only the answer of a master acknowledges a change, and a route can name an acting slave.
    fn has_route_to_master(&self) -> bool {
        let broker = crate::servers::broker_at(self.link.route.master.get().ip());
        broker.is_some_and(|broker| !self.history.is_slave(&broker))
    }

    /// True if the route names the slave of a pair.
    fn has_route_to_slave(&self) -> bool {
        let broker = crate::servers::broker_at(self.link.route.master.get().ip());
        broker.is_some_and(|broker| self.history.is_slave(&broker))
    }
}

/// True if the receipt of a pop names a retry topic.
fn is_retry_receipt(receipt: &str) -> bool {
    receipt.split(' ').nth(4) != Some("0")
}

/// The invisible time of a pop, in the time of the history.
fn invisible_time(pop_time: i64, ms: i64) -> Interval {
    Interval(pop_time - START_TIME.0, pop_time - START_TIME.0 + ms)
}

/// The light queue that gets all messages of a topic.
fn light_queue_of(topic: &str) -> String {
    format!("%LMQ%{topic}")
}

/// The body of a message: its number, and some bytes that depend on the number.
pub fn body_of(message: MessageId) -> String {
    let len = match message.0 % 16 {
        0 => 3000,
        rest => rest as usize * 8,
    };
    format!("{message} {}", "abcdefgh".repeat(len / 8 + 1))
}
