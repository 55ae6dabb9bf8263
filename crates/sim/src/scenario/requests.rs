//! The requests that scenarios send. Those without a queue id use queue 0.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use serde_json::{Value, json};
use skua_protocol::header::ExtFields;
use skua_protocol::properties::{POP_CK, PropertiesEditor};
use skua_protocol::record::Message;
use skua_protocol::request::{SendMessage, SendMessageV2};
use skua_protocol::{Command, RequestCode as Code, ResponseCode, json};

use super::Server;

/// The longest wait for an answer.
const TIMEOUT_MS: i64 = 10_000;

/// A request with fields that are written as `one=1 other=2`.
pub fn request(code: Code, fields: &str) -> Command {
    let mut all = ExtFields::new();
    for field in fields.split_whitespace() {
        let (name, value) = field.split_once('=').expect("name=value");
        all.push(name, value);
    }
    Command::raw_request(code, all)
}

/// A request that sends a message, with properties that are written as `ONE=1 OTHER=2`. It may
/// create its topic.
pub fn message(topic: &str, queue_id: i32, body: impl Into<Bytes>, properties: &str) -> Command {
    let mut all = PropertiesEditor::new();
    for property in properties.split_whitespace() {
        let (name, value) = property.split_once('=').expect("name=value");
        all.set(name, value);
    }
    let header = SendMessage {
        producer_group: "producers".into(),
        topic: topic.into(),
        default_topic: "TBW102".into(),
        default_topic_queue_nums: 4,
        queue_id,
        born_timestamp: crate::world::START_TIME.0,
        properties: Some(all.encode().into()),
        ..SendMessage::default()
    };
    Command::request(&SendMessageV2::from(header)).with_body(body)
}

/// A request for 32 messages that does not wait.
pub fn pull(topic: &str, queue: i32, offset: usize) -> Command {
    let fields = format!(
        "consumerGroup=readers topic={topic} queueId={queue} queueOffset={offset} maxMsgNums=32 \
         sysFlag=4 commitOffset=0 suspendTimeoutMillis=0 subscription=* subVersion=0 \
         expressionType=TAG"
    );
    request(Code::PullMessage, &fields)
}

pub fn body_of(message: &Message) -> String {
    String::from_utf8_lossy(&message.body).into_owned()
}

/// A popped message, and the request that acknowledges it.
pub struct PoppedMessage {
    pub body: String,
    pub ack: Command,
}

impl Server {
    /// The answer to a request; `None` if there is none in time.
    pub fn call_within(&self, ms: i64, request: Command) -> Option<Command> {
        let (sim, addr) = (self.sim.clone(), self.addr());
        self.sim.block_on(async move { sim.call(addr, request, ms).await.ok() })
    }

    /// The answer to a request, if it is a success.
    pub fn try_call(&self, request: Command) -> Option<Command> {
        self.call_within(TIMEOUT_MS, request).filter(|answer| answer.code == 0)
    }

    /// The answer to a request. There must be one.
    #[track_caller]
    pub fn call(&self, request: Command) -> Command {
        self.call_within(TIMEOUT_MS, request).expect("an answer")
    }

    #[track_caller]
    pub fn code(&self, request: Command) -> ResponseCode {
        ResponseCode::from_i32(self.call(request).code).expect("a known code")
    }

    /// Sends a request that must succeed.
    #[track_caller]
    pub fn must(&self, request: Command) -> Command {
        let answer = self.call(request);
        assert_eq!(answer.code, 0, "{self:?} refuses: {:?}", answer.remark);
        answer
    }

    /// The body of the answer to a request without fields; null if there is none.
    pub fn table(&self, code: Code) -> Value {
        let answer = self.try_call(request(code, ""));
        answer.and_then(|answer| json::from_trusted(&answer.body).ok()).unwrap_or_default()
    }

    /// Sends a small message, and returns the response code.
    #[track_caller]
    pub fn send(&self, topic: &str) -> ResponseCode {
        self.code(message(topic, 0, "body", ""))
    }

    /// Repeats a send until the broker acknowledges it.
    #[track_caller]
    pub fn wait_send(&self, topic: &str) {
        let send = message(topic, 0, "body", "");
        self.sim.until("an acknowledged send", || self.try_call(send.clone()).is_some());
    }

    /// Sends messages of `len` bytes. Each must be acknowledged.
    #[track_caller]
    pub fn send_many(&self, topic: &str, count: usize, len: usize) {
        for nth in 0..count {
            self.must(message(topic, 0, format!("{nth:x<len$}"), ""));
        }
    }

    /// The messages that a consumer gets now, from offset 0 on. The broker must skip none.
    #[track_caller]
    pub fn consume(&self, topic: &str, queue: i32) -> Vec<Message> {
        let mut all = Vec::new();
        let (pool, addr) = (Rc::new(self.sim.pool(drop)), self.addr());
        let next = |offset| {
            let (pool, asked) = (pool.clone(), pull(topic, queue, offset));
            self.sim.block_on(async move {
                pool.call_on(&*pool.connection(addr, TIMEOUT_MS).await?, asked, TIMEOUT_MS).await
            })
        };
        while let Ok(answer) = next(all.len()) {
            for message in Message::decode_all(&answer.body).expect("whole records") {
                assert_eq!(message.queue_offset, all.len() as i64, "a gap in {topic}");
                all.push(message);
            }
            if let Some(next) = answer.fields.get("nextBeginOffset") {
                assert_eq!(next, all.len().to_string(), "{:?}", answer.remark);
            }
            if answer.body.is_empty() {
                break;
            }
        }
        all
    }

    /// The bodies of what [`consume`](Self::consume) gets from queue 0.
    #[track_caller]
    pub fn bodies(&self, topic: &str) -> Vec<String> {
        self.consume(topic, 0).iter().map(body_of).collect()
    }

    /// Pops messages. `fields` has at least `maxMsgNums` and `invisibleTime`. Also returns the answer.
    #[track_caller]
    pub fn pop(&self, group: &str, topic: &str, fields: &str) -> (Vec<PoppedMessage>, Command) {
        let fields = format!(
            "consumerGroup={group} topic={topic} queueId=-1 pollTime=0 bornTime=0 initMode=0 {fields}"
        );
        let answer = self.call(request(Code::PopMessage, &fields));
        let field = |name| answer.fields.get(name).unwrap_or_default();
        let popped = |message: &Message| {
            let (queue, offset) = (message.queue_id, message.queue_offset);
            // Clients make the receipt themselves, unless the message is from a retry topic.
            let receipt = message.property(POP_CK).map(str::to_owned).unwrap_or_else(|| {
                let mut starts = field("startOffsetInfo").split(';');
                let start = starts.find_map(|item| item.strip_prefix(&format!("0 {queue} ")));
                let pop = ["popTime", "invisibleTime", "reviveQid"].map(field).join(" ");
                format!("{} {pop} 0 broker-a {queue} {offset}", start.expect("the queue's start"))
            });
            let topic = match receipt.split(' ').nth(4) {
                Some("1") => format!("%RETRY%{group}_{topic}"),
                Some("2") => format!("%RETRY%{group}+{topic}"),
                _ => topic.to_owned(),
            };
            let fields =
                format!("consumerGroup={group} topic={topic} queueId={queue} offset={offset}");
            let mut ack = request(Code::AckMessage, &fields);
            ack.fields.push("extraInfo", receipt);
            PoppedMessage { body: body_of(message), ack }
        };
        let messages = Message::decode_all(&answer.body).expect("whole records");
        (messages.iter().map(popped).collect(), answer)
    }

    fn offset(&self, code: Code, fields: &str) -> Option<i64> {
        self.try_call(request(code, fields))?.fields.get("offset")?.parse().ok()
    }

    pub fn min_offset(&self, topic: &str) -> Option<i64> {
        self.offset(Code::GetMinOffset, &format!("topic={topic} queueId=0"))
    }

    pub fn max_offset(&self, topic: &str) -> Option<i64> {
        self.offset(Code::GetMaxOffset, &format!("topic={topic} queueId=0"))
    }

    pub fn committed(&self, group: &str, topic: &str) -> Option<i64> {
        let fields =
            format!("consumerGroup={group} topic={topic} queueId=0 setZeroIfNotFound=false");
        self.offset(Code::QueryConsumerOffset, &fields)
    }

    #[track_caller]
    pub fn commit(&self, group: &str, topic: &str, offset: i64) {
        let fields = format!("consumerGroup={group} topic={topic} queueId=0 commitOffset={offset}");
        self.must(request(Code::UpdateConsumerOffset, &fields));
    }

    #[track_caller]
    pub fn create_topic(&self, topic: &str, queues: i32) {
        let fields = format!(
            "topic={topic} defaultTopic=TBW102 readQueueNums={queues} writeQueueNums={queues} \
             perm=6 topicFilterType=SINGLE_TAG topicSysFlag=0 order=false"
        );
        self.must(request(Code::UpdateAndCreateTopic, &fields));
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.table(Code::GetAllTopicConfig)["topicConfigTable"][topic].is_object()
    }

    #[track_caller]
    pub fn create_group(&self, group: &str) {
        let config = json!({ "groupName": group, "consumeEnable": true, "retryQueueNums": 1 });
        self.must(
            request(Code::UpdateAndCreateSubscriptionGroup, "").with_body(config.to_string()),
        );
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.table(Code::GetAllSubscriptionGroupConfig)["subscriptionGroupTable"][group].is_object()
    }

    /// Returns true if this is a master, and one of its slaves has the whole commit log.
    pub fn is_followed(&self) -> bool {
        let status = self.table(Code::GetBrokerHaStatus);
        let end = status["masterCommitLogMaxOffset"].as_i64().max(Some(0));
        let mut slaves = status["haConnectionInfo"].as_array().into_iter().flatten();
        status["master"] == true
            && slaves.any(|slave| slave["slaveAckOffset"].as_i64().max(Some(0)) == end)
    }

    #[track_caller]
    pub fn wait_followed(&self) {
        self.sim.until("a slave with the whole log", || self.is_followed());
    }

    /// Does what `skua cluster switch` does: gives the role of this master to its slave.
    #[track_caller]
    pub fn switch_to(&self, slave: &Server) -> Command {
        let fields = format!("brokerId=1 slaveAddress={} timeoutMillis=5000", slave.addr());
        self.must(request(Code::HandOver, &fields))
    }

    /// For a name server: the addresses of the brokers, by name and id.
    pub(super) fn routes(&self) -> Option<Routes> {
        routes_in(&self.try_call(request(Code::GetBrokerClusterInfo, ""))?)
    }

    /// For a name server: the id with which it lists a broker. 0 is a master.
    pub fn id_of(&self, broker: &Server) -> Option<i64> {
        self.routes()?.into_iter().find(|(_, addr)| *addr == broker.addr()).map(|((_, id), _)| id)
    }
}

pub(super) type Routes = BTreeMap<(String, i64), SocketAddr>;

/// Reads a name server's list of brokers.
pub(super) fn routes_in(answer: &Command) -> Option<Routes> {
    let list: Value = json::from_trusted(&answer.body).ok()?;
    let mut routes = Routes::new();
    for (name, broker) in list["brokerAddrTable"].as_object()? {
        for (id, addr) in broker["brokerAddrs"].as_object()? {
            routes.insert((name.clone(), id.parse().ok()?), addr.as_str()?.parse().ok()?);
        }
    }
    Some(routes)
}
