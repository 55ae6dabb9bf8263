//! Finds messages by id, key, unique id or offset, and prints what became of them.

mod details;

use std::fmt;

use serde::Serialize;
use skua_cluster::client::ClusterClient;
use skua_cluster::client::consumer::{Consumer, PullStatus};
use skua_cluster::client::producer::{NewMessage, Producer};
use skua_cluster::client::route::{self, RoutedQueue};
use skua_cluster::failure::AdminError;
use skua_cluster::message::{MessageFields, plain_body, properties};
use skua_cluster::stored::{by_offset_id, search};
use skua_protocol::ResponseCode;
use skua_protocol::record::Message;
use skua_protocol::request::{ConsumeMessageDirectly, QueryMessage};

use crate::command::{CommandContext, SubCommand, SuccessMessage};
use crate::options::{flag, required, value};
use crate::text::{self, Columns};
use details::show;

const CLUSTER_HELP: &str = "Cluster name or lmq parent topic, lmq is used to find the route.";

pub(crate) const QUERY_MSG_BY_ID: SubCommand = SubCommand {
    name: "queryMsgById",
    about: "Query Message by Id.",
    example: "-t TopicTest -i C0A8000100002A9F0000000000000000",
    answer: &[
        MessageFields::NAMES,
        details::MESSAGE_JSON_FIELDS,
        ConsumeDirectlyOutput::NAMES,
        "done offsetMsgId",
    ],
    options: &[
        required("t", "topic", "topic name"),
        required("i", "msgId", "Message Id"),
        value("g", "consumerGroup", "consumer group name"),
        value("d", "clientId", "The consumer's client id"),
        value("s", "sendMessage", "resend message"),
        value("u", "unitName", "unit name"),
        value("f", "bodyFormat", "print message body by the specified format"),
        value("c", "cluster", CLUSTER_HELP),
    ],
    run: |context| Box::pin(by_id(context)),
};

pub(crate) const QUERY_MSG_BY_KEY: SubCommand = SubCommand {
    name: "queryMsgByKey",
    about: "Query Message by Key.",
    example: "-t TopicTest -k order-1",
    answer: &["[].{indexKey messageId offset offsetMessageId queueId}"],
    options: &[
        required("t", "topic", "Topic name"),
        required("k", "msgKey", "Message Key"),
        value("b", "beginTimestamp", "Begin timestamp(ms). default:0, eg:1676730526212"),
        value("e", "endTimestamp", "End timestamp(ms). default:Long.MAX_VALUE, eg:1676730526212"),
        value("m", "maxNum", "The maximum number of messages returned by the query, default:64"),
        value("c", "cluster", CLUSTER_HELP),
        value(
            "p",
            "keyType",
            "Index key type, default index key type is K, you can use K for keys OR T for tags",
        ),
        value("l", "lastKey", "Last Key"),
    ],
    run: |context| Box::pin(by_key(context)),
};

pub(crate) const QUERY_MSG_BY_UNIQUE_KEY: SubCommand = SubCommand {
    name: "queryMsgByUniqueKey",
    about: "Query Message by Unique key.",
    example: "-t TopicTest -i 7F000001ABCD1B28BC0400000001",
    answer: &[MessageFields::NAMES, details::MESSAGE_JSON_FIELDS, ConsumeDirectlyOutput::NAMES],
    options: &[
        required("i", "msgId", "Message Id"),
        value("g", "consumerGroup", "consumer group name"),
        value("d", "clientId", "The consumer's client id"),
        required("t", "topic", "The topic of msg"),
        flag("a", "showAll", "Print all message, the limit is 32"),
        value("c", "cluster", CLUSTER_HELP),
        value("s", "startTime", "startTime"),
        value("e", "endTime", "endTime"),
    ],
    run: |context| Box::pin(by_unique_key(context)),
};

pub(crate) const QUERY_MSG_BY_OFFSET: SubCommand = SubCommand {
    name: "queryMsgByOffset",
    about: "Query Message by offset.",
    example: "-t TopicTest -b broker-a -i 0 -o 0",
    answer: &[MessageFields::NAMES, details::MESSAGE_JSON_FIELDS],
    options: &[
        required("t", "topic", "topic name"),
        required("b", "brokerName", "Broker Name"),
        required("i", "queueId", "Queue Id"),
        required("o", "offset", "Queue Offset"),
        value("f", "bodyFormat", "print message body by the specified format"),
        value("r", "routeTopic", "the topic which is used to find route info"),
    ],
    run: |context| Box::pin(by_offset(context)),
};

/// Refuses every encoding but UTF-8, because that is how bodies are printed.
pub(crate) fn check_charset(
    context: &CommandContext<'_>,
    option: &'static str,
) -> Result<(), AdminError> {
    let known = |name: &str| {
        ["utf-8", "utf8", "us-ascii", "ascii"].contains(&&*name.to_lowercase()).then_some(())
    };
    context.parsed(option, "UTF-8", known).map(drop)
}

/// As [`search`], but no message is an error with Java's text.
pub(crate) async fn query(
    cluster: &ClusterClient,
    route_topic: &str,
    header: &QueryMessage,
) -> Result<Vec<Message>, AdminError> {
    let found = search(cluster, route_topic, header).await?;
    if found.is_empty() {
        let no_message = ResponseCode::NoMessage as i32;
        return Err(AdminError::other(format!(
            "CODE: {no_message}  DESC: query message by key finished, but no message."
        )));
    }
    Ok(found.into_iter().map(|(_, message)| message).collect())
}

async fn find(context: &CommandContext<'_>, topic: &str, id: &str) -> Result<Message, AdminError> {
    if let Some(message) = by_offset_id(&context.cluster, topic, id).await? {
        return Ok(message);
    }
    by_unique_id(context, topic, id)
        .await?
        .into_iter()
        .next()
        .ok_or_else(|| AdminError::other(format!("no message has the id {id}")))
}

async fn by_unique_id(
    context: &CommandContext<'_>,
    topic: &str,
    id: &str,
) -> Result<Vec<Message>, AdminError> {
    let header = QueryMessage {
        topic: topic.into(),
        key: id.into(),
        max_num: 32,
        begin_timestamp: context.number("s").ok().flatten().unwrap_or(0),
        end_timestamp: context.number("e").ok().flatten().unwrap_or(i64::MAX),
        unique_key_query: Some(true),
        ..Default::default()
    };
    query(&context.cluster, context.get("c").unwrap_or(topic), &header).await
}

async fn by_id(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    check_charset(context, "f")?;
    let resend = context.truth("s")?;
    for id in context.required("i")?.split(',').map(str::trim).filter(|id| !id.is_empty()) {
        let message = find(context, topic, id).await?;
        match (context.get("g"), context.get("d"), resend) {
            (Some(group), Some(client), _) => {
                consume_directly(context, &message, group, client).await?;
            }
            (_, _, Some(true)) => send_again(context, &message, id).await?,
            (_, _, Some(false)) => {}
            _ => show(context, &message, true).await?,
        }
    }
    Ok(())
}

/// The result of a client that consumed a message (Java: `ConsumeMessageDirectlyResult`).
#[derive(Default, Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ConsumeDirectlyOutput {
    order: bool,
    auto_commit: bool,
    consume_result: Option<String>,
    remark: Option<String>,
    spent_time_mills: i64,
}

impl ConsumeDirectlyOutput {
    const NAMES: &'static str = "autoCommit consumeResult order remark spentTimeMills";
}

impl fmt::Display for ConsumeDirectlyOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "ConsumeMessageDirectlyResult [order={}, autoCommit={}, consumeResult={}, remark={}, spentTimeMills={}]",
            self.order,
            self.auto_commit,
            text::or_null(&self.consume_result),
            text::or_null(&self.remark),
            self.spent_time_mills
        )
    }
}

async fn consume_directly(
    context: &CommandContext<'_>,
    message: &Message,
    group: &str,
    client: &str,
) -> Result<(), AdminError> {
    let addr = message.store_host.to_string();
    let header = ConsumeMessageDirectly {
        consumer_group: group.into(),
        client_id: Some(client.into()),
        msg_id: Some(message.offset_id().into()),
        topic: Some(message.topic.clone()),
        ..Default::default()
    };
    let consumed: ConsumeDirectlyOutput = context.cluster.broker(&addr, &header).await?.json()?;
    context.print(&consumed)
}

async fn send_again(
    context: &CommandContext<'_>,
    message: &Message,
    id: &str,
) -> Result<(), AdminError> {
    let producer = Producer::new(&context.cluster, &message.topic, "ReSendMsgById").await?;
    let body =
        plain_body(message).map_err(|cause| AdminError::other(format!("message {id}: {cause}")))?;
    let again = NewMessage {
        body,
        tag: message.tags().map(str::to_owned),
        keys: message.keys().map(str::to_owned),
        properties: properties(message),
    };
    let sent = producer.send(&again, None).await?;
    let result = sent.java_text(&message.topic);
    let sentence = format!("prepare resend msg. originalMsgId={id}{result}");
    context.print(&SuccessMessage::new(sentence).with("offsetMsgId", sent.offset_id))
}

#[derive(Serialize)]
#[serde(transparent)]
struct QueryHits(Vec<QueryHit>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct QueryHit {
    message_id: String,
    queue_id: i32,
    offset: i64,
    offset_message_id: String,
    /// Time, topic, kind, key, unique id and physical offset: the start of the next page (`-l`).
    index_key: String,
}

impl fmt::Display for QueryHits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns =
            Columns("{#Message ID:<50} {#QID:>4} {#Offset:>40} {#IndexKey:<200}");
        TABLE_COLUMNS.head(f)?;
        self.0.iter().try_for_each(|hit| {
            TABLE_COLUMNS.row(f, &[&hit.message_id, &hit.queue_id, &hit.offset, &hit.index_key])
        })
    }
}

async fn by_key(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (topic, key) = (context.required("t")?, context.required("k")?);
    let kind = context.get("p").unwrap_or("K");
    let header = QueryMessage {
        topic: topic.into(),
        key: key.into(),
        max_num: context.number("m")?.unwrap_or(64),
        begin_timestamp: context.number("b")?.unwrap_or(0),
        end_timestamp: context.number("e")?.unwrap_or(i64::MAX),
        index_type: Some(kind.into()),
        last_key: context.get("l").map(Into::into),
        unique_key_query: None,
    };
    let messages = query(&context.cluster, context.get("c").unwrap_or(topic), &header).await?;
    let hits = messages.iter().map(|message| {
        let offset_id = message.offset_id();
        let id = message.unique_id().unwrap_or(&offset_id);
        QueryHit {
            message_id: id.to_owned(),
            queue_id: message.queue_id,
            offset: message.queue_offset,
            index_key: format!(
                "{}@{topic}@{kind}@{key}@{id}@{}",
                message.store_timestamp, message.physical_offset
            ),
            offset_message_id: offset_id,
        }
    });
    context.print(&QueryHits(hits.collect()))
}

async fn by_unique_key(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (topic, id) = (context.required("t")?, context.required("i")?);
    let messages = by_unique_id(context, topic, id).await?;
    if let (Some(group), Some(client)) = (context.get("g"), context.get("d")) {
        return consume_directly(context, &messages[0], group, client).await;
    }
    let count = if context.has("a") { messages.len() } else { 1 };
    for message in messages.iter().take(count) {
        show(context, message, false).await?;
    }
    Ok(())
}

async fn by_offset(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    check_charset(context, "f")?;
    let offset = context.number("o")?.unwrap_or(0);
    let broker = context.required("b")?;
    let queue = queue_at(context, topic, broker, context.number("i")?.unwrap_or(0)).await?;
    let consumer = Consumer::new(&context.cluster, topic, "*");
    let pulled = consumer.pull(&queue, offset, 1, None).await?;
    match (pulled.status, pulled.messages.first()) {
        (PullStatus::Found, Some(message)) => show(context, message, true).await,
        _ => Err(AdminError::other(format!(
            "no message at offset {offset} of queue {} at {broker} (it has {} to {})",
            queue.id, pulled.min_offset, pulled.max_offset
        ))),
    }
}

/// A queue by broker name and queue id. Its address comes from the route of the topic of `-r`, or
/// of `topic`.
pub(crate) async fn queue_at(
    context: &CommandContext<'_>,
    topic: &str,
    broker_name: &str,
    id: i32,
) -> Result<RoutedQueue, AdminError> {
    let route = context.cluster.route(context.get("r").unwrap_or(topic)).await?;
    let broker = route.broker_datas.iter().find(|broker| broker.broker_name == broker_name);
    let addr = broker.and_then(route::any_addr).ok_or_else(|| {
        AdminError::other(format!("The broker[{broker_name}] not exist in the route of {topic}"))
    })?;
    Ok(RoutedQueue { broker_name: broker_name.to_owned(), id, addr: addr.to_owned() })
}
