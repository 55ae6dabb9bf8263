//! A producer, consumer and operator that sends single requests to one broker. It serves tests that
//! must choose each step, or for which an official client costs too much time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde_json::{Value, json};
use skua_protocol::record::{Message, body_crc};

use crate::{wait_until, wire};

/// Time limit for one answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for messages that have to arrive.
const LIMIT: Duration = Duration::from_secs(120);

const SERVICE_NOT_AVAILABLE: i64 = 14;
const PULL_NOT_FOUND: i64 = 19;
const PULL_RETRY_IMMEDIATELY: i64 = 20;

/// The number of unique ids that this process has made.
static UNIQUE_IDS: AtomicU64 = AtomicU64::new(0);

/// The answer of a broker.
#[derive(Clone, Debug)]
pub struct Answer {
    pub code: i64,
    pub remark: String,
    pub body: Bytes,
    fields: Value,
}

impl Answer {
    /// A field of the header, which must be there.
    pub fn text(&self, name: &str) -> &str {
        self.fields[name].as_str().unwrap_or_else(|| panic!("no {name} in {}", self.fields))
    }

    pub fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or_else(|e| panic!("{name} in {}: {e}", self.fields))
    }

    /// The messages in the answer to a pull or a pop.
    pub fn messages(&self) -> Vec<Message> {
        Message::decode_all(&self.body).expect("whole records")
    }
}

/// The facts about a message that must never change after its send was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The first word of the body. It is the message's key, too.
    pub name: String,
    /// The [`body_crc`] of the body.
    pub crc: u32,
    pub queue: i32,
    pub queue_offset: i64,
    pub physical_offset: i64,
    pub offset_id: String,
    pub unique_id: String,
}

impl Stored {
    pub fn of(message: &Message) -> Self {
        let body = String::from_utf8_lossy(&message.body);
        Self {
            name: body.split(' ').next().unwrap_or_default().to_owned(),
            crc: body_crc(&message.body),
            queue: message.queue_id,
            queue_offset: message.queue_offset,
            physical_offset: message.physical_offset,
            offset_id: message.offset_id(),
            unique_id: message.unique_id().unwrap_or_default().to_owned(),
        }
    }
}

/// Each request has its own connection, so the client stays valid while its broker restarts.
#[derive(Clone, Debug)]
pub struct RawClient {
    broker: String,
    user: Option<(&'static str, &'static str)>,
}

impl RawClient {
    /// The producer group of all sends.
    pub const PRODUCER_GROUP: &str = "raw-producers";

    pub fn new(broker: &str) -> Self {
        Self { broker: broker.to_owned(), user: None }
    }

    /// A client of the same broker that signs with this name and password.
    #[must_use]
    pub fn signing_as(&self, user: (&'static str, &'static str)) -> Self {
        Self { broker: self.broker.clone(), user: Some(user) }
    }

    /// Sends a request, and returns its answer with any code. All `fields` must be texts.
    #[track_caller]
    pub fn ask(&self, code: i32, fields: Value, body: &[u8]) -> Answer {
        let fields = match self.user {
            Some(user) => wire::signed(fields, body, user),
            None => fields,
        };
        let answer = wire::call_within(ANSWER_LIMIT, &self.broker, code, fields, body);
        let Some((mut header, body)) = answer else { panic!("request {code} has no answer") };
        Answer {
            code: header["code"].as_i64().expect("a code"),
            remark: header["remark"].as_str().unwrap_or_default().to_owned(),
            body: body.into(),
            fields: header["extFields"].take(),
        }
    }

    /// Like [`ask`](Self::ask), for a request that must succeed.
    #[track_caller]
    pub fn call(&self, code: i32, fields: Value, body: &[u8]) -> Answer {
        let answer = self.ask(code, fields, body);
        assert_eq!(answer.code, 0, "request {code}: {}", answer.remark);
        answer
    }

    pub fn make_topic(&self, topic: &str, queues: i32) {
        let queues = queues.to_string();
        let fields = json!({
            "topic": topic, "defaultTopic": "TBW102", "readQueueNums": queues,
            "writeQueueNums": queues, "perm": "6", "topicFilterType": "SINGLE_TAG",
            "topicSysFlag": "0", "order": "false",
        });
        self.call(17, fields, b"");
    }

    /// Creates or changes a consumer group.
    pub fn put_group(&self, group: &str, may_consume: bool) {
        let config = json!({ "groupName": group, "consumeEnable": may_consume });
        self.call(200, json!({}), config.to_string().as_bytes());
    }

    /// Sends a message whose body begins with `name`, and has at least `size` bytes.
    pub fn send(&self, topic: &str, queue: i32, name: &str, size: usize) -> Stored {
        self.send_with(topic, queue, name, size, &[])
    }

    /// Like [`send`](Self::send), with more properties. `TRAN_MSG` makes it a half message.
    pub fn send_with(
        &self,
        topic: &str,
        queue: i32,
        name: &str,
        size: usize,
        properties: &[(&str, &str)],
    ) -> Stored {
        // Java's tools read a time from the zeros, and take them for the start of the month.
        let unique_id = format!("7F000001{:024X}", UNIQUE_IDS.fetch_add(1, Ordering::Relaxed));
        let mut text = format!("UNIQ_KEY\u{1}{unique_id}\u{2}KEYS\u{1}{name}\u{2}");
        for (key, value) in properties {
            text += &format!("{key}\u{1}{value}\u{2}");
        }
        let is_half = properties.iter().any(|(key, _)| *key == "TRAN_MSG");
        let sys_flag = if is_half { "4" } else { "0" };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
        let fields = json!({
            "a": Self::PRODUCER_GROUP, "b": topic, "c": "TBW102", "d": "4", "e": queue.to_string(),
            "f": sys_flag, "g": now.to_string(), "h": "0", "i": text, "j": "0", "k": "false",
            "m": "false",
        });
        let body = format!("{name} ").repeat(size / (name.len() + 1) + 1);
        let answer = self.call(310, fields, body.as_bytes());
        let offset_id = answer.text("msgId");
        // An offset id ends with the physical offset.
        let physical_offset = i64::from_str_radix(&offset_id[offset_id.len() - 16..], 16);
        Stored {
            name: name.to_owned(),
            crc: body_crc(body.as_bytes()),
            queue,
            queue_offset: answer.number("queueOffset"),
            physical_offset: physical_offset.expect("hexadecimal digits"),
            offset_id: offset_id.to_owned(),
            unique_id,
        }
    }

    /// One pull, which does not wait for messages.
    pub fn pull(&self, topic: &str, queue: i32, offset: i64) -> Answer {
        let fields = json!({
            "consumerGroup": "raw-readers", "topic": topic, "queueId": queue.to_string(),
            "queueOffset": offset.to_string(), "maxMsgNums": "32", "sysFlag": "4",
            "commitOffset": "0", "suspendTimeoutMillis": "0", "subscription": "*",
            "subVersion": "0", "expressionType": "TAG",
        });
        self.ask(11, fields, b"")
    }

    /// All messages of a queue from offset 0 on. Waits until there are at least `count`.
    ///
    /// # Panics
    /// If a pull fails, or if the broker says that the offset has moved.
    pub fn read(&self, topic: &str, queue: i32, count: usize) -> Vec<Message> {
        let (mut messages, mut offset) = (Vec::new(), 0);
        wait_until(&format!("{count} messages in queue {queue} of {topic}"), LIMIT, || {
            loop {
                let answer = self.pull(topic, queue, offset);
                match answer.code {
                    0 => messages.extend(answer.messages()),
                    PULL_RETRY_IMMEDIATELY => {}
                    SERVICE_NOT_AVAILABLE => return None,
                    PULL_NOT_FOUND => return (messages.len() >= count).then_some(()),
                    code => {
                        panic!("queue {queue} of {topic} at {offset}: {code} {}", answer.remark)
                    }
                }
                let before = std::mem::replace(&mut offset, answer.number("nextBeginOffset"));
                if offset <= before {
                    return None;
                }
            }
        });
        messages
    }

    /// Checks that the queues of these messages have exactly these messages, in this order.
    pub fn assert_has(&self, topic: &str, sent: &[Stored]) {
        for queue in 0..=sent.iter().map(|it| it.queue).max().unwrap_or(0) {
            let sent: Vec<_> = sent.iter().filter(|it| it.queue == queue).collect();
            let read = self.read(topic, queue, sent.len());
            for (nth, message) in read.iter().enumerate() {
                assert_eq!(Some(&Stored::of(message)), sent.get(nth).copied(), "in {topic}");
            }
        }
    }

    /// Commits an offset of an existing group, and reads it again. The log then has the offset.
    pub fn commit(&self, group: &str, topic: &str, queue: i32, offset: i64) {
        let fields = json!({
            "consumerGroup": group, "topic": topic, "queueId": queue.to_string(),
            "commitOffset": offset.to_string(),
        });
        self.call(15, fields, b"");
        assert_eq!(self.committed(group, topic, queue), offset);
    }

    /// The offset that a group has committed, which must exist.
    pub fn committed(&self, group: &str, topic: &str, queue: i32) -> i64 {
        let fields = json!({
            "consumerGroup": group, "topic": topic, "queueId": queue.to_string(),
            "setZeroIfNotFound": "false",
        });
        self.call(14, fields, b"").number("offset")
    }

    /// A value of the broker's runtime information, which must be there.
    pub fn runtime_info(&self, key: &str) -> String {
        let body = self.call(28, json!({}), b"").body;
        let info: Value = serde_json::from_slice(&body).expect("JSON");
        info["table"][key].as_str().unwrap_or_else(|| panic!("no {key} in {info}")).to_owned()
    }
}
