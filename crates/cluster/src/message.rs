//! The form in which commands print messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use skua_protocol::frame::FRAME_LEN_MAX;
use skua_protocol::record::{BodyError, Message};

/// Longest body after decompression: the longest that anybody can send without compression.
const DECOMPRESSED_LEN_MAX: usize = FRAME_LEN_MAX;

/// The JSON fields that every printed message has.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageFields {
    pub topic: String,
    pub queue_id: i32,
    pub queue_offset: i64,
    pub born_timestamp: i64,
    pub born_host: String,
    pub store_timestamp: i64,
    pub store_host: String,
    pub reconsume_times: i32,
    pub properties: BTreeMap<String, String>,
}

impl MessageFields {
    /// The names of the fields, for the table of commands.
    pub const NAMES: &'static str = "topic queueId queueOffset bornTimestamp bornHost \
                                     storeTimestamp storeHost reconsumeTimes properties.*";

    pub fn of(message: &Message) -> Self {
        Self {
            topic: message.topic.to_string(),
            queue_id: message.queue_id,
            queue_offset: message.queue_offset,
            born_timestamp: message.born_timestamp.0,
            born_host: message.born_host.to_string(),
            store_timestamp: message.store_timestamp.0,
            store_host: message.store_host.to_string(),
            reconsume_times: message.reconsume_times,
            properties: properties(message),
        }
    }
}

pub fn properties(message: &Message) -> BTreeMap<String, String> {
    let pairs = message.properties();
    pairs.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The body after decompression.
pub fn plain_body(message: &Message) -> Result<Bytes, BodyError> {
    message.plain_body(DECOMPRESSED_LEN_MAX)
}

/// A message as JSON.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageJson<'a> {
    #[serde(flatten)]
    fields: MessageFields,
    broker: &'a str,
    message_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    unique_id: Option<&'a str>,
    flag: i32,
    sys_flag: i32,
    /// The body if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    /// The body in hex if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_hex: Option<String>,
}

/// Longest body that the console decompresses.
pub const DISPLAYED_BODY_LEN_MAX: usize = 1 << 20;

/// A message as `--json` prints it, for the console.
pub fn to_json(message: &Message, broker: &str) -> serde_json::Value {
    // A page has many messages, and a few bytes can be a long body. Longer ones are shown as they are.
    let body = message.plain_body(DISPLAYED_BODY_LEN_MAX).unwrap_or_else(|_| message.body.clone());
    // Text and numbers always convert.
    serde_json::to_value(printed(message, broker, &body)).unwrap_or_default()
}

pub fn printed<'a>(message: &'a Message, broker: &'a str, body: &'a [u8]) -> MessageJson<'a> {
    let text = std::str::from_utf8(body).ok();
    MessageJson {
        fields: MessageFields::of(message),
        broker,
        message_id: message.offset_id(),
        unique_id: message.unique_id(),
        flag: message.flag,
        sys_flag: message.sys_flag,
        body: text,
        body_hex: text.is_none().then(|| body.iter().map(|byte| format!("{byte:02x}")).collect()),
    }
}
