//! Prints the messages of whole queues and files: printMsg, printMsgByQueue, consumeMessage,
//! dumpCompactionLog.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use skua_cluster::client::consumer::{Consumer, PullResult, PullStatus};
use skua_cluster::client::route::{self, RoutedQueue};
use skua_cluster::failure::AdminError;
use skua_cluster::message::{MessageFields, plain_body};
use skua_cluster::time;
use skua_protocol::record::{Message, NewRecord, body_crc};
use skua_protocol::{Millis, QueueId};

use super::message::{check_charset, queue_at};
use crate::command::{CommandContext, SubCommand};
use crate::options::{required, value};
use crate::text;

/// Largest compaction log that is read, in bytes.
const DUMP_LEN_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// The JSON fields of a printed message, in addition to [`MessageFields`].
const MESSAGE_JSON_FIELDS: &str = "msgId brokerName storeSize sysFlag offsetMsgId commitLogOffset bodyCRC \
                       preparedTransactionOffset flag body";
const CHARSET_HELP: &str = "CharsetName(eg: UTF-8,GBK)";
const SUBSCRIPTION_HELP: &str = "Subscribe Expression(eg: TagA || TagB)";
const BEGIN_TIME_HELP: &str = "Begin timestamp[currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]";
const END_TIME_HELP: &str = "End timestamp[currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]";

pub(crate) const DUMP_COMPACTION_LOG: SubCommand = SubCommand {
    name: "dumpCompactionLog",
    about: "Parse compaction log to message.",
    example: "-f /root/store/compaction/compactionLog/TopicTest/0/00000000000000000000",
    answer: &[MessageFields::NAMES, MESSAGE_JSON_FIELDS],
    options: &[value("f", "file", "to dump file name")],
    run: |context| Box::pin(dump(context)),
};

pub(crate) const PRINT_MSG: SubCommand = SubCommand {
    name: "printMsg",
    about: "Print Message Detail.",
    example: "-t TopicTest -b 1700000000000 -d true",
    answer: &[MessageFields::NAMES, MESSAGE_JSON_FIELDS, "note queue"],
    options: &[
        required("t", "topic", "topic name"),
        value("c", "charsetName", CHARSET_HELP),
        value("s", "subExpression", SUBSCRIPTION_HELP),
        value("b", "beginTimestamp", BEGIN_TIME_HELP),
        value("e", "endTimestamp", END_TIME_HELP),
        value("d", "printBody", "print body"),
        value("l", "lmqParentTopic", "Lmq parent topic, lmq is used to find the route."),
    ],
    run: |context| Box::pin(print_topic(context)),
};

pub(crate) const PRINT_MSG_BY_QUEUE: SubCommand = SubCommand {
    name: "printMsgByQueue",
    about: "Print Message Detail by queueId.",
    example: "-t TopicTest -a broker-a -i 0 -p true -d true",
    answer: &[MessageFields::NAMES, MESSAGE_JSON_FIELDS, "note queue tags[].*"],
    options: &[
        required("t", "topic", "topic name"),
        required("a", "brokerName", "broker name"),
        required("i", "queueId", "queue id"),
        value("c", "charsetName", CHARSET_HELP),
        value("s", "subExpression", SUBSCRIPTION_HELP),
        value("b", "beginTimestamp", BEGIN_TIME_HELP),
        value("e", "endTimestamp", END_TIME_HELP),
        value("p", "print msg", "print msg. eg: true | false(default)"),
        value("d", "printBody", "print body. eg: true | false(default)"),
        value("f", "calculate", "calculate by tag. eg: true | false(default)"),
    ],
    run: |context| Box::pin(print_queue(context)),
};

pub(crate) const CONSUME_MESSAGE: SubCommand = SubCommand {
    name: "consumeMessage",
    about: "Consume message.",
    example: "-t TopicTest -c 10",
    answer: &[MessageFields::NAMES, MESSAGE_JSON_FIELDS, "note queue"],
    options: &[
        required("t", "topic", "Topic name"),
        value("b", "brokerName", "Broker name"),
        value("i", "queueId", "Queue Id"),
        value("o", "offset", "Queue offset"),
        value("g", "consumerGroup", "Consumer group name"),
        value("s", "beginTimestamp", BEGIN_TIME_HELP),
        value("e", "endTimestamp", END_TIME_HELP),
        value("c", "MessageNumber", "Number of message to be consumed"),
    ],
    run: |context| Box::pin(consume(context)),
};

fn print_note(context: &CommandContext<'_>, note: &str) -> Result<(), AdminError> {
    context.show(json!({"note": note}), format!("{note}\n"))
}

fn print_queue_note(
    context: &CommandContext<'_>,
    queue: &str,
    note: &str,
) -> Result<(), AdminError> {
    context.show(json!({"queue": queue, "note": note}), format!("{queue} {note}\n"))
}

/// Prints the reason if a pull found nothing. Returns true at the end of the queue.
fn print_status(
    context: &CommandContext<'_>,
    queue: &str,
    pulled: &PullResult,
) -> Result<bool, AdminError> {
    let (what, is_end) = match pulled.status {
        PullStatus::Found => return Ok(false),
        PullStatus::NoMatchedMessage => ("no matched msg", false),
        PullStatus::NoNewMessage | PullStatus::OffsetIllegal => ("print msg finished", true),
    };
    let note = format!("{what}. status={}, offset={}", pulled.status.name(), pulled.next_offset);
    print_queue_note(context, queue, &note).map(|()| is_end)
}

fn queue_text(topic: &str, queue: &RoutedQueue) -> String {
    text::java_queue(topic, &queue.broker_name, queue.id)
}

/// A message as Java's `MessageExt.toString` prints it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MessageOutput {
    #[serde(flatten)]
    fields: MessageFields,
    msg_id: String,
    broker_name: String,
    store_size: usize,
    sys_flag: i32,
    offset_msg_id: String,
    commit_log_offset: i64,
    #[serde(rename = "bodyCRC")]
    body_crc: u32,
    prepared_transaction_offset: i64,
    flag: i32,
    #[serde(skip)]
    bytes: Bytes,
    /// `None` if the body is not to be printed.
    body: Option<String>,
}

impl MessageOutput {
    fn new(message: &Message, broker_name: &str, with_body: bool) -> Self {
        let bytes = plain_body(message).unwrap_or_else(|_| message.body.clone());
        let offset_id = message.offset_id();
        Self {
            fields: MessageFields::of(message),
            msg_id: message.unique_id().unwrap_or(&offset_id).to_owned(),
            broker_name: broker_name.to_owned(),
            store_size: stored_len(message),
            sys_flag: message.sys_flag,
            offset_msg_id: offset_id,
            commit_log_offset: message.physical_offset,
            body_crc: body_crc(&message.body),
            prepared_transaction_offset: message.prepared_transaction_offset,
            flag: message.flag,
            body: with_body.then(|| String::from_utf8_lossy(&bytes).into_owned()),
            bytes,
        }
    }
}

/// Bytes of the record that the message was read from.
fn stored_len(message: &Message) -> usize {
    NewRecord {
        topic: &message.topic,
        queue_id: QueueId(u32::try_from(message.queue_id).unwrap_or(0)),
        flag: message.flag,
        sys_flag: message.sys_flag,
        born_timestamp: message.born_timestamp,
        born_host: message.born_host,
        store_host: message.store_host,
        reconsume_times: message.reconsume_times,
        prepared_transaction_offset: message.prepared_transaction_offset,
        body: &message.body,
        properties: &message.properties,
    }
    .encoded_len()
}

impl fmt::Display for MessageOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = &self.fields;
        // Java's bytes are signed.
        let bytes: Vec<i8> = self.bytes.iter().map(|byte| byte.cast_signed()).collect();
        let transaction = fields.properties.get("__transactionId__").map_or("null", |id| id);
        write!(
            f,
            "MSGID: {} MessageExt [brokerName={}, queueId={}, storeSize={}, queueOffset={}, sysFlag={}, bornTimestamp={}, bornHost=/{}, storeTimestamp={}, storeHost=/{}, msgId={}, commitLogOffset={}, bodyCRC={}, reconsumeTimes={}, preparedTransactionOffset={}, toString()=Message{{topic='{}', flag={}, properties={}, body={bytes:?}, transactionId='{transaction}'}}] BODY: ",
            self.msg_id,
            self.broker_name,
            fields.queue_id,
            self.store_size,
            fields.queue_offset,
            self.sys_flag,
            fields.born_timestamp,
            fields.born_host,
            fields.store_timestamp,
            fields.store_host,
            self.offset_msg_id,
            self.commit_log_offset,
            self.body_crc,
            fields.reconsume_times,
            self.prepared_transaction_offset,
            fields.topic,
            self.flag,
            text::java_map(&fields.properties),
        )?;
        writeln!(f, "{}", self.body.as_deref().unwrap_or("NOT PRINT BODY"))
    }
}

/// The first offset of a queue and the offset after its last one, or those at the times that
/// options `begin` and `end` give.
async fn bounds(
    context: &CommandContext<'_>,
    consumer: &Consumer<'_>,
    queue: &RoutedQueue,
    begin: &'static str,
    end: &'static str,
) -> Result<(i64, i64), AdminError> {
    let min = match moment(context, begin)? {
        Some(at) => consumer.offset_at(queue, at).await?,
        None => consumer.min_offset(queue).await?,
    };
    let max = match moment(context, end)? {
        Some(at) => consumer.offset_at(queue, at).await?,
        None => consumer.max_offset(queue).await?,
    };
    Ok((min, max))
}

fn moment(
    context: &CommandContext<'_>,
    option: &'static str,
) -> Result<Option<Millis>, AdminError> {
    let accepted = "milliseconds since 1970 or yyyy-MM-dd#HH:mm:ss:SSS";
    context.parsed(option, accepted, |given| time::parse(given, time::now()))
}

async fn print_topic(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    check_charset(context, "c")?;
    let with_body = context.truth("d")?.unwrap_or(true);
    let consumer = Consumer::new(&context.cluster, topic, context.get("s").unwrap_or("*"));
    let route = context.cluster.route(context.get("l").unwrap_or(topic)).await?;
    for queue in route::readable(&route) {
        let (min, max) = bounds(context, &consumer, &queue, "b", "e").await?;
        let name = queue_text(topic, &queue);
        print_note(context, &format!("minOffset={min}, maxOffset={max}, {name}"))?;
        let mut offset = min;
        while offset < max {
            let pulled = consumer.pull_some(&queue, offset, None).await?;
            offset = pulled.next_offset;
            for message in &pulled.messages {
                context.print(&MessageOutput::new(message, &queue.broker_name, with_body))?;
            }
            if print_status(context, &name, &pulled)? {
                break;
            }
        }
        print_note(context, &"-".repeat(56))?;
    }
    Ok(())
}

async fn print_queue(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    check_charset(context, "c")?;
    let id = context.number("i")?.unwrap_or(0);
    let queue = queue_at(context, topic, context.required("a")?, id).await?;
    let consumer = Consumer::new(&context.cluster, topic, context.get("s").unwrap_or("*"));
    let print = context.truth("p")?.unwrap_or(false);
    let with_body = context.truth("d")?.unwrap_or(false);
    let (mut offset, max) = bounds(context, &consumer, &queue, "b", "e").await?;
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    while offset < max {
        let pulled = consumer.pull_some(&queue, offset, None).await?;
        offset = pulled.next_offset;
        if pulled.status != PullStatus::Found {
            break;
        }
        for message in &pulled.messages {
            if let Some(tag) = message.tags() {
                *counts.entry(tag.to_owned()).or_default() += 1;
            }
            if print {
                context.print(&MessageOutput::new(message, &queue.broker_name, with_body))?;
            }
        }
    }
    if context.truth("f")?.unwrap_or(false) {
        let mut tags: Vec<_> = counts.into_iter().collect();
        tags.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let lines = tags.iter().map(|(tag, count)| format!("Tag: {tag:<30} Count: {count}"));
        context.show(json!({"tags": tags}), text::lines(lines))?;
    }
    Ok(())
}

async fn consume(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    let count = context.number::<i64>("c")?.unwrap_or(128);
    if count <= 0 {
        return Err(AdminError::bad_value("c", count.to_string(), "a number of messages above 0"));
    }
    let consumer = Consumer::new(&context.cluster, topic, "*").in_group(context.get("g"));
    let Some(id) = context.number::<i32>("i")? else {
        if context.has("o") {
            return Err(AdminError::missing("i"));
        }
        return consume_topic(context, &consumer, topic, count).await;
    };
    let broker = context.get("b").ok_or_else(|| AdminError::missing("b"))?;
    let queue = queue_at(context, topic, broker, id).await?;
    let (min, mut max) = bounds(context, &consumer, &queue, "s", "e").await?;
    let offset = context.number::<i64>("o")?.unwrap_or(0);
    if offset > max {
        let note = format!("no matched msg, offset={offset}");
        return print_queue_note(context, &queue_text(topic, &queue), &note);
    }
    let min = min.max(offset);
    if max - min > count {
        let note = format!("The oldler {count} message will be provided");
        print_note(context, &note)?;
        max = min + count - 1;
    }
    consume_queue(context, &consumer, topic, &queue, min, max).await
}

async fn consume_topic(
    context: &CommandContext<'_>,
    consumer: &Consumer<'_>,
    topic: &str,
    count: i64,
) -> Result<(), AdminError> {
    let mut left = count;
    for queue in route::readable(&context.cluster.route(topic).await?) {
        if left <= 0 {
            break;
        }
        let (min, mut max) = bounds(context, consumer, &queue, "s", "e").await?;
        if max - min > left {
            let id = queue.id;
            let note = format!("The older {left} message of the {id} queue will be provided");
            print_note(context, &note)?;
            max = min + left - 1;
            left = 0;
        } else {
            left -= max - min;
        }
        consume_queue(context, consumer, topic, &queue, min, max).await?;
    }
    Ok(())
}

/// Prints the messages from offset `min` to `max`, both inclusive. A `max` after the last message
/// makes the broker answer that the end is reached.
async fn consume_queue(
    context: &CommandContext<'_>,
    consumer: &Consumer<'_>,
    topic: &str,
    queue: &RoutedQueue,
    min: i64,
    max: i64,
) -> Result<(), AdminError> {
    let mut offset = min;
    while offset <= max {
        let wanted = i32::try_from(max - offset + 1).unwrap_or(i32::MAX);
        let pulled = consumer.pull(queue, offset, wanted, None).await?;
        offset = pulled.next_offset;
        if pulled.status == PullStatus::Found {
            print_note(context, "Consume ok")?;
        }
        for message in &pulled.messages {
            context.print(&MessageOutput::new(message, &queue.broker_name, true))?;
        }
        if print_status(context, &queue_text(topic, queue), &pulled)? {
            break;
        }
    }
    Ok(())
}

/// Prints the messages of a compaction log, whose records are those of a commit log.
async fn dump(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let path = context.get("f").ok_or_else(|| AdminError::missing("f"))?;
    let file = |cause| AdminError::File { path: path.to_owned(), cause };
    let size = std::fs::metadata(path).map_err(file)?.len();
    if size > DUMP_LEN_MAX {
        return Err(AdminError::other(format!(
            "{path}: {size} bytes are more than {DUMP_LEN_MAX}"
        )));
    }
    let bytes = Bytes::from(std::fs::read(path).map_err(file)?);
    let messages = Message::decode_all(&bytes)
        .map_err(|cause| AdminError::other(format!("{path}: {cause}")))?;
    messages
        .iter()
        .try_for_each(|message| context.print(&MessageOutput::new(message, "null", true)))
}
