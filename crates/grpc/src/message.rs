//! Messages: from a client's to the properties that are stored, and from a stored one to a client's.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::LazyLock;

use bytes::Bytes;
use md5::{Digest as _, Md5};
use prost_types::{Duration, Timestamp};
use skua_protocol::Millis;
use skua_protocol::names::{DLQ_PREFIX, RETRY_PREFIX};
use skua_protocol::properties::{self as names, Properties};
use skua_protocol::record::{FLAG_TRANSACTION_MASK, FLAG_TRANSACTION_PREPARED, Message as Stored};

use crate::error::GrpcError;
use crate::handle::ReceiptHandle;
use crate::proto::{
    Code, DeadLetterQueue, Digest, DigestType, Encoding, Message, MessageType, Resource, Settings,
    SystemProperties, settings,
};

/// Longest time that a broker may wait before it asks about a transaction.
const TRANSACTION_RECOVERY_SECONDS_MAX: i64 = 3600;

/// A body is converted to gzip if it has at most this many times `maxMessageSize` after decompression.
/// Other deliveries may wait for that work.
const DECOMPRESSED_SIZE_FACTOR_MAX: usize = 8;

/// Whether only RocketMQ itself sets this property. Clients must not set it, and do not see it.
fn is_reserved(name: &str) -> bool {
    matches!(
        name,
        names::KEYS
            | names::TAGS
            | names::WAIT
            | names::DELAY
            | names::RETRY_TOPIC
            | names::REAL_TOPIC
            | names::REAL_QID
            | names::TRAN_MSG
            | names::PGROUP
            | names::MIN_OFFSET
            | names::MAX_OFFSET
            | names::BUYER_ID
            | names::ORIGIN_MESSAGE_ID
            | names::TRANSFER_FLAG
            | names::CORRECTION_FLAG
            | names::MQ2_FLAG
            | names::RECONSUME_TIME
            | names::MSG_REGION
            | names::TRACE_ON
            | names::UNIQ_KEY
            | names::EXTEND_UNIQ_INFO
            | names::MAX_RECONSUME_TIMES
            | names::CONSUME_START_TIME
            | names::INNER_NUM
            | names::INNER_BASE
            | names::DUP_INFO
            | names::CHECK_IMMUNITY_TIME_IN_SECONDS
            | names::TRAN_PREPARED_QUEUE_OFFSET
            | names::TRANSACTION_ID
            | names::TRANSACTION_CHECK_TIMES
            | names::INSTANCE_ID
            | names::CORRELATION_ID
            | names::REPLY_TO_CLIENT
            | names::TTL
            | names::ARRIVE_TIME
            | names::PUSH_REPLY_TIME
            | names::CLUSTER
            | names::MSG_TYPE
            | names::POP_CK
            | names::POP_CK_OFFSET
            | names::FIRST_POP_TIME
            | names::SHARDING_KEY
            | names::LITE_TOPIC
            | names::PRIORITY
            | names::FORWARD_QUEUE_ID
            | names::REDIRECT
            | names::INNER_MULTI_DISPATCH
            | names::INNER_MULTI_QUEUE_OFFSET
            | names::TRACE_CONTEXT
            | names::TIMER_DELAY_SEC
            | names::TIMER_DELAY_MS
            | names::TIMER_DELIVER_MS
            | names::TIMER_ENQUEUE_MS
            | names::TIMER_DEQUEUE_MS
            | names::TIMER_ROLL_TIMES
            | names::TIMER_ROLL_LABEL
            | names::TIMER_OUT_MS
            | names::TIMER_DEL_UNIQKEY
            | names::TIMER_DELAY_LEVEL
            | names::BORN_HOST
            | names::BORN_TIMESTAMP
            | names::DLQ_ORIGIN_TOPIC
            | names::DLQ_ORIGIN_MESSAGE_ID
            | names::CRC32
    )
}

/// Limits for messages, named after the keys in Java's `rmq-proxy.json`.
#[derive(Clone, Debug)]
pub struct MessageLimits {
    /// `maxMessageSize`, in bytes.
    pub body_max: usize,
    /// `userPropertyMaxNum`
    pub user_properties_max: usize,
    /// `maxUserPropertySize`, in bytes, with tag and keys.
    pub properties_bytes_max: usize,
    /// `maxMessageGroupSize`, in bytes.
    pub group_bytes_max: usize,
    /// `maxLiteTopicSize`, in bytes.
    pub lite_topic_bytes_max: usize,
    /// `enableMessageBodyEmptyCheck=false`
    pub allows_empty_bodies: bool,
    /// `enableTopicMessageTypeCheck=false`: messages may have another type than their topic.
    pub allows_any_type: bool,
    /// `maxDelayTimeMills`: how far ahead a message may ask for its delivery. 0: as far as the broker
    /// accepts.
    pub delay_ms_max: i64,
}

impl Default for MessageLimits {
    fn default() -> Self {
        Self {
            body_max: 4 << 20,
            user_properties_max: 128,
            properties_bytes_max: 16 << 10,
            group_bytes_max: 64,
            lite_topic_bytes_max: 64,
            allows_empty_bodies: false,
            allows_any_type: false,
            delay_ms_max: 24 * 60 * 60 * 1000,
        }
    }
}

/// The name that a topic or group has in the broker: with its namespace as remoting clients write it
/// (Java: `NamespaceUtil.wrapNamespace`).
pub(crate) fn full_name(resource: Option<&Resource>) -> String {
    let Some(Resource { resource_namespace, name }) = resource else { return String::new() };
    if resource_namespace.is_empty() {
        return name.clone();
    }
    let prefix = [DLQ_PREFIX, RETRY_PREFIX].into_iter().find(|prefix| name.starts_with(prefix));
    let (prefix, rest) = name.split_at(prefix.map_or(0, str::len));
    format!("{prefix}{resource_namespace}%{rest}")
}

/// The topics that a client publishes or subscribes to.
pub(crate) fn topics_of(settings: &Settings) -> Vec<&Resource> {
    match &settings.pub_sub {
        Some(settings::PubSub::Publishing(publishing)) => publishing.topics.iter().collect(),
        Some(settings::PubSub::Subscription(subscription)) => {
            subscription.subscriptions.iter().filter_map(|entry| entry.topic.as_ref()).collect()
        }
        None => Vec::new(),
    }
}

pub(crate) fn millis(time: &Timestamp) -> Millis {
    Millis(time.seconds.saturating_mul(1000).saturating_add(i64::from(time.nanos) / 1_000_000))
}

pub(crate) fn timestamp(at: Millis) -> Timestamp {
    let nanos = at.0.rem_euclid(1000) as i32 * 1_000_000;
    Timestamp { seconds: at.0.div_euclid(1000), nanos }
}

pub(crate) fn duration_ms(duration: &Duration) -> i64 {
    duration.seconds.saturating_mul(1000).saturating_add(i64::from(duration.nanos) / 1_000_000)
}

pub(crate) fn duration(ms: i64) -> Duration {
    Duration { seconds: ms / 1000, nanos: (ms % 1000) as i32 * 1_000_000 }
}

/// The system properties of a message; empty ones if it has none.
pub(crate) fn system(message: &Message) -> &SystemProperties {
    static EMPTY_PROPERTIES: LazyLock<SystemProperties> = LazyLock::new(SystemProperties::default);
    message.system_properties.as_ref().unwrap_or_else(|| &EMPTY_PROPERTIES)
}

/// Returns the type of a message. The message's properties decide, not its `message_type`.
pub(crate) fn kind_of(system: &SystemProperties) -> MessageType {
    if system.message_type == MessageType::Transaction as i32 {
        MessageType::Transaction
    } else if system.delivery_timestamp.is_some() {
        MessageType::Delay
    } else if system.message_group.is_some() {
        MessageType::Fifo
    } else if system.lite_topic.is_some() {
        MessageType::Lite
    } else if system.priority.is_some() {
        MessageType::Priority
    } else {
        MessageType::Normal
    }
}

fn is_broken(text: &str) -> bool {
    text.trim().is_empty() || text.chars().any(char::is_control)
}

fn refuse_unless<T>(fits: bool, code: Code, text: impl FnOnce() -> T) -> Result<(), GrpcError>
where
    T: Into<String>,
{
    if fits { Ok(()) } else { Err(GrpcError::new(code, text())) }
}

/// Checks a message to be sent, and encodes its properties for the broker.
pub(crate) fn encode(
    message: &Message,
    topic: &str,
    limits: &MessageLimits,
    now: Millis,
) -> Result<String, GrpcError> {
    let system = system(message);
    check_body(&message.body, limits)?;
    refuse_unless(
        !system.message_id.trim().is_empty(),
        Code::IllegalMessageId,
        || "message id cannot be empty",
    )?;
    let mut encoded = Vec::with_capacity(256);
    let mut add = |name: &str, value: &str| names::append(&mut encoded, name, value);
    let mut bytes = check_user_properties(message, limits)?;
    for (name, value) in &message.user_properties {
        add(name, value);
    }
    add(names::UNIQ_KEY, &system.message_id);
    add(names::PGROUP, topic);
    if let Some(tag) = &system.tag {
        refuse_unless(!is_broken(tag), Code::IllegalMessageTag, || {
            format!("tag `{}` is blank or has control characters", tag.escape_debug())
        })?;
        refuse_unless(!tag.contains('|'), Code::IllegalMessageTag, || {
            format!("tag cannot contain '|': `{tag}`")
        })?;
        bytes += tag.len();
        add(names::TAGS, tag);
    }
    for key in &system.keys {
        refuse_unless(!is_broken(key), Code::IllegalMessageKey, || {
            format!("key `{}` is blank or has control characters", key.escape_debug())
        })?;
        bytes += key.len();
    }
    add(names::KEYS, &system.keys.join(" "));
    refuse_unless(bytes <= limits.properties_bytes_max, Code::MessagePropertiesTooLarge, || {
        let most = limits.properties_bytes_max;
        format!("user properties, tag and keys have {bytes} bytes, max is {most}")
    })?;
    if let Some(group) = &system.message_group {
        let most = limits.group_bytes_max;
        refuse_unless(!is_broken(group) && group.len() < most, Code::IllegalMessageGroup, || {
            let shown = group.escape_debug();
            format!(
                "message group `{shown}`: accepted are 1 to {} bytes without control characters",
                most - 1
            )
        })?;
        add(names::SHARDING_KEY, group);
    }
    if let Some(lite) = &system.lite_topic {
        check_lite_topic(lite, limits)?;
        add(names::LITE_TOPIC, lite);
    }
    if let Some(priority) = system.priority {
        refuse_unless(priority >= 0, Code::BadRequest, || {
            format!("priority {priority}: accepted is a number from 0")
        })?;
        add(names::PRIORITY, &priority.to_string());
    }
    if let Some(at) = &system.delivery_timestamp {
        let (at, most) = (millis(at), limits.delay_ms_max);
        let delay = at.since(now);
        refuse_unless(most <= 0 || delay <= most, Code::IllegalDeliveryTime, || {
            format!(
                "the max delay time of message is too large, max is {most} ms, it is {delay} ms"
            )
        })?;
        add(names::TIMER_DELIVER_MS, &at.to_string());
    }
    if let Some(context) = &system.trace_context {
        add(names::TRACE_CONTEXT, context);
    }
    if let Some(born) = &system.born_timestamp {
        add(names::BORN_TIMESTAMP, itoa::Buffer::new().format(millis(born).0));
    }
    add(names::BORN_HOST, &system.born_host);
    if system.message_type == MessageType::Transaction as i32 {
        add(names::TRAN_MSG, "true");
        if let Some(wait) = &system.orphaned_transaction_recovery_duration {
            let most = TRANSACTION_RECOVERY_SECONDS_MAX;
            refuse_unless((0..=most).contains(&wait.seconds), Code::BadRequest, || {
                format!(
                    "transaction recovery time of {} s: accepted are 0 to {most} s",
                    wait.seconds
                )
            })?;
            if wait.seconds > 0 {
                add(names::CHECK_IMMUNITY_TIME_IN_SECONDS, &wait.seconds.to_string());
            }
        }
    }
    Ok(String::from_utf8(encoded).expect("names and values are UTF-8"))
}

fn check_body(body: &Bytes, limits: &MessageLimits) -> Result<(), GrpcError> {
    let is_empty = body.is_empty() && !limits.allows_empty_bodies;
    refuse_unless(!is_empty, Code::MessageBodyEmpty, || "message body cannot be empty")?;
    refuse_unless(body.len() <= limits.body_max, Code::MessageBodyTooLarge, || {
        let (len, most) = (body.len(), limits.body_max);
        format!("message body cannot exceed the max {most}, it has {len} bytes")
    })
}

/// Returns how many bytes the properties have.
fn check_user_properties(message: &Message, limits: &MessageLimits) -> Result<usize, GrpcError> {
    let most = limits.user_properties_max;
    let given = message.user_properties.len();
    refuse_unless(given <= most, Code::MessagePropertiesTooLarge, || {
        format!("too many user properties, max is {most}, there are {given}")
    })?;
    for (name, value) in &message.user_properties {
        let illegal = |why: &str| {
            let shown = name.escape_debug();
            Err(GrpcError::new(
                Code::IllegalMessagePropertyKey,
                format!("property `{shown}` {why}"),
            ))
        };
        if is_reserved(name) {
            return illegal("is used by the system: choose another name");
        }
        if name.is_empty() || name.chars().chain(value.chars()).any(char::is_control) {
            return illegal("is empty or has control characters in its name or value");
        }
    }
    Ok(message.user_properties.iter().map(|(name, value)| name.len() + value.len()).sum())
}

pub(crate) fn check_lite_topic(name: &str, limits: &MessageLimits) -> Result<(), GrpcError> {
    let most = limits.lite_topic_bytes_max;
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let fits = !name.is_empty() && name.len() <= most && name.bytes().all(legal);
    refuse_unless(fits, Code::IllegalLiteTopic, || {
        let shown = name.escape_debug();
        format!("lite topic `{shown}`: accepted are 1 to {most} characters of a-zA-Z0-9_-")
    })
}

/// The properties of a stored message, read in one pass.
#[derive(Default)]
struct DeliveryProperties<'a> {
    user: HashMap<String, String>,
    tag: Option<&'a str>,
    keys: Option<&'a str>,
    id: Option<&'a str>,
    born_host: Option<&'a str>,
    deliver_at: Option<&'a str>,
    group: Option<&'a str>,
    trace: Option<&'a str>,
    lite: Option<&'a str>,
    priority: Option<&'a str>,
    dead_topic: Option<&'a str>,
    dead_id: Option<&'a str>,
    half: Option<&'a str>,
    delay: Option<&'a str>,
}

impl<'a> DeliveryProperties<'a> {
    fn of(properties: Properties<'a>) -> Self {
        let mut read = Self::default();
        let add = |(name, value): (&str, &'a str)| {
            let field = match name {
                names::TAGS => &mut read.tag,
                names::KEYS => &mut read.keys,
                names::UNIQ_KEY => &mut read.id,
                names::BORN_HOST => &mut read.born_host,
                names::TIMER_DELIVER_MS => &mut read.deliver_at,
                names::SHARDING_KEY => &mut read.group,
                names::TRACE_CONTEXT => &mut read.trace,
                names::LITE_TOPIC => &mut read.lite,
                names::PRIORITY => &mut read.priority,
                names::DLQ_ORIGIN_TOPIC => &mut read.dead_topic,
                names::DLQ_ORIGIN_MESSAGE_ID => &mut read.dead_id,
                names::TRAN_MSG => &mut read.half,
                names::DELAY | names::TIMER_DELAY_SEC | names::TIMER_DELAY_MS => &mut read.delay,
                _ if is_reserved(name) => return,
                _ => {
                    read.user.insert(name.to_owned(), value.to_owned());
                    return;
                }
            };
            *field = Some(value);
        };
        // One check of the whole text is cheaper than one for each name and value.
        match std::str::from_utf8(properties.encoded()) {
            Ok(text) => names::pairs_of_text(text).for_each(add),
            Err(_) => properties.iter().for_each(add),
        }
        read
    }

    /// Java: `TopicMessageType.parseFromMessageProperty`.
    fn kind(&self) -> MessageType {
        if self.half == Some("true") {
            MessageType::Transaction
        } else if self.delay.or(self.deliver_at).is_some() {
            MessageType::Delay
        } else if self.group.is_some() {
            MessageType::Fifo
        } else if self.priority.is_some() {
            MessageType::Priority
        } else if self.lite.is_some() {
            MessageType::Lite
        } else {
            MessageType::Normal
        }
    }
}

/// The MD5 of a body in capital hexadecimal digits. Some clients get other digests wrong, and take the
/// message for broken.
fn digest_of(body: &[u8]) -> Digest {
    let mut checksum = String::with_capacity(32);
    for byte in Md5::digest(body) {
        for half in [byte >> 4, byte & 15] {
            checksum.push(b"0123456789ABCDEF"[half as usize] as char);
        }
    }
    Digest { r#type: DigestType::Md5 as i32, checksum }
}

/// The same as `host.to_string()`, which is several times slower. Each delivered message needs it.
fn host_text(host: SocketAddr) -> String {
    let SocketAddr::V4(host) = host else { return host.to_string() };
    let mut text = String::with_capacity("255.255.255.255:65535".len());
    for (number, end) in host.ip().octets().into_iter().zip(['.', '.', '.', ':']) {
        text.push_str(itoa::Buffer::new().format(number));
        text.push(end);
    }
    text + itoa::Buffer::new().format(host.port())
}

/// Returns the body for a client. Decompresses it if the result has at most `body_max` bytes, because some
/// clients cannot decompress. Converts longer LZ4 and Zstandard bodies to gzip, because few clients read them.
fn delivered_body(stored: &Stored, body_max: usize) -> (Bytes, Encoding) {
    if let Ok(plain) = stored.plain_body(body_max) {
        return (plain, Encoding::Identity);
    }
    let deflated =
        stored.deflated_body(body_max.saturating_mul(DECOMPRESSED_SIZE_FACTOR_MAX), body_max);
    deflated.map(|body| (body, Encoding::Gzip)).unwrap_or_else(|cause| {
        skua_coverage::warn!(%cause, id = stored.offset_id(), "a body is delivered as it is stored");
        (stored.body.clone(), Encoding::Identity)
    })
}

/// A stored message as clients get it, from the `topic` that they asked for.
pub(crate) fn deliver(
    stored: &Stored,
    topic: Resource,
    handle: Option<&ReceiptHandle>,
    body_max: usize,
) -> Message {
    let read = DeliveryProperties::of(stored.properties());
    let DeliveryProperties { tag, keys, id, born_host, group, trace, lite, priority, .. } = read;
    let (body, body_encoding) = delivered_body(stored, body_max);
    let is_half = stored.sys_flag & FLAG_TRANSACTION_MASK == FLAG_TRANSACTION_PREPARED;
    let dead_letter_queue = read.dead_topic.map(|topic| DeadLetterQueue {
        topic: topic.to_owned(),
        message_id: read.dead_id.unwrap_or_default().to_owned(),
    });
    let system = SystemProperties {
        tag: tag.map(str::to_owned),
        keys: names::index_keys(keys.unwrap_or_default()).map(str::to_owned).collect(),
        message_id: id.map_or_else(|| stored.offset_id(), str::to_owned),
        body_digest: Some(digest_of(&body)),
        body_encoding: body_encoding as i32,
        message_type: if is_half { MessageType::Transaction } else { read.kind() } as i32,
        born_timestamp: Some(timestamp(stored.born_timestamp)),
        born_host: born_host.map_or_else(|| host_text(stored.born_host), str::to_owned),
        store_timestamp: Some(timestamp(stored.store_timestamp)),
        store_host: host_text(stored.store_host),
        delivery_timestamp: read
            .deliver_at
            .and_then(|at| at.parse().ok())
            .map(|at| timestamp(Millis(at))),
        receipt_handle: handle.map(ReceiptHandle::text),
        queue_id: stored.queue_id,
        queue_offset: Some(stored.queue_offset),
        invisible_duration: handle.map(|handle| duration(handle.invisible_ms)),
        delivery_attempt: Some(stored.reconsume_times.saturating_add(1)),
        message_group: group.map(str::to_owned),
        trace_context: trace.map(str::to_owned),
        orphaned_transaction_recovery_duration: None,
        dead_letter_queue,
        lite_topic: lite.map(str::to_owned),
        priority: priority.and_then(|priority| priority.parse().ok()),
    };
    Message {
        topic: Some(topic),
        user_properties: read.user,
        system_properties: Some(system),
        body,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_of_dead_letters_belongs_to_their_group() {
        let full = |namespace: &str, name: &str| {
            full_name(Some(&Resource { resource_namespace: namespace.into(), name: name.into() }))
        };
        assert_eq!([full("", "T"), full("uat", "T")], ["T", "uat%T"]);
        assert_eq!([full("", "%DLQ%G"), full("uat", "%DLQ%G")], ["%DLQ%G", "%DLQ%uat%G"]);
    }

    #[test]
    fn hosts_are_written_as_usual() {
        for text in ["10.0.200.1:10911", "0.0.0.0:0", "[::1]:8081"] {
            assert_eq!(host_text(text.parse().expect("an address")), text);
        }
    }

    #[test]
    fn a_property_that_is_no_text_hides_no_other() {
        let read = DeliveryProperties::of(Properties::new(b"a\x01\xff\x02TAGS\x01eu\x02b\x01c"));
        assert_eq!((read.tag, read.user.len()), (Some("eu"), 1));
    }

    #[test]
    fn the_digest_is_that_of_rfc_1321() {
        assert_eq!(digest_of(b"abc").checksum, "900150983CD24FB0D6963F7D28E17F72");
    }

    #[test]
    fn a_body_is_marked_as_compressed_only_if_clients_can_open_it() {
        use skua_protocol::record::{FLAG_COMPRESSED, FLAG_COMPRESSION_ZSTD};
        // A frame of Zstandard with one block, which repeats `x` 100,000 times (RFC 8878).
        let zstd = b"\x28\xb5\x2f\xfd\x00\x38\x03\x35\x0cx";
        let stored = |body: &'static [u8]| Stored {
            topic: "T".into(),
            sys_flag: FLAG_COMPRESSED | FLAG_COMPRESSION_ZSTD,
            body: Bytes::from_static(body),
            properties: Bytes::new(),
            queue_id: 0,
            queue_offset: 0,
            physical_offset: 0,
            flag: 0,
            born_timestamp: Millis(0),
            born_host: ([10, 0, 0, 1], 1).into(),
            store_timestamp: Millis(0),
            store_host: ([10, 0, 0, 2], 1).into(),
            reconsume_times: 0,
            prepared_transaction_offset: 0,
        };
        let plain = Bytes::from(vec![b'x'; 100_000]);
        assert_eq!(delivered_body(&stored(zstd), 100_000), (plain, Encoding::Identity));
        let (body, encoding) = delivered_body(&stored(zstd), 99_999);
        assert!(body.starts_with(b"\x1f\x8b") && encoding == Encoding::Gzip);
        let of_producer = Stored { sys_flag: FLAG_COMPRESSED, body: body.clone(), ..stored(zstd) };
        assert_eq!(delivered_body(&of_producer, 100_000), (body, Encoding::Gzip));
        assert_eq!(delivered_body(&stored(b"broken"), 99), ("broken".into(), Encoding::Identity));
    }

    #[test]
    fn a_delivery_time_that_is_too_far_ahead_is_refused() {
        const DAY: i64 = 24 * 60 * 60 * 1000;
        let now = Millis(1_800_000_000_000);
        let sent = |delay, delay_ms_max| {
            let system = SystemProperties {
                message_id: "0100".to_owned(),
                delivery_timestamp: Some(timestamp(now.plus(delay))),
                ..SystemProperties::default()
            };
            let message = Message {
                system_properties: Some(system),
                body: Bytes::from_static(b"x"),
                ..Message::default()
            };
            let limits = MessageLimits { delay_ms_max, ..MessageLimits::default() };
            encode(&message, "T", &limits, now).map_err(|refusal| refusal.code)
        };
        let usual = MessageLimits::default().delay_ms_max;
        assert!(sent(DAY, usual).is_ok() && sent(-5000, usual).is_ok());
        assert_eq!(sent(DAY + 1, usual), Err(Code::IllegalDeliveryTime));
        assert!(sent(3 * DAY, 3 * DAY).is_ok() && sent(9 * DAY, 0).is_ok());
    }
}
