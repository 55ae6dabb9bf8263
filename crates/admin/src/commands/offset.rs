//! Changes the offsets of consumer groups.

use std::fmt;

use serde::Serialize;
use skua_cluster::client::consumer::Consumer;
use skua_cluster::client::route::{self, RoutedQueue};
use skua_cluster::failure::AdminError;
use skua_cluster::offsets::{LATEST_TIMESTAMP, reset_request};
use skua_cluster::time;
use skua_protocol::Millis;
use skua_protocol::body::{MessageQueue, ResetOffsets};
use skua_protocol::names::retry_topic;
use skua_protocol::request::UpdateConsumerOffset;

use super::consumer::consume_stats;
use crate::command::{CommandContext, SubCommand, SuccessMessage};
use crate::options::{required, value};
use crate::text::{self, Columns};

pub(crate) const RESET_OFFSET_BY_TIME: SubCommand = SubCommand {
    name: "resetOffsetByTime",
    about: "Reset consumer offset by timestamp(without client restart).",
    example: "-g GroupTest -t TopicTest -s 2026-01-31#08:00:00:000",
    answer: &["done [].{brokerName offset queueId topic} timestamp offset"],
    options: &[
        required("g", "group", "set the consumer group"),
        required("t", "topic", "set the topic"),
        required(
            "s",
            "timestamp",
            "set the timestamp[now|currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]",
        ),
        value("f", "force", "set the force rollback by timestamp switch[true|false]. Deprecated."),
        value("b", "broker", "broker addr"),
        value("q", "queue", "queue id"),
        value("o", "offset", "Expect queue offset, not support old version broker"),
        value("c", "cluster", "Cluster name or lmq parent topic, lmq is used to find the route."),
    ],
    run: |context| Box::pin(reset_by_time(context)),
};

pub(crate) const SKIP_ACCUMULATED: SubCommand = SubCommand {
    name: "skipAccumulatedMessage",
    about: "Skip all messages that are accumulated (not consumed) currently.",
    example: "-g GroupTest -t TopicTest",
    answer: &["done [].{brokerName offset queueId topic} timestamp offset"],
    options: &[
        required("g", "group", "set the consumer group"),
        required("t", "topic", "set the topic"),
        value("f", "force", "set the force rollback by timestamp switch[true|false]"),
        value("c", "cluster", "Cluster name or lmq parent topic, lmq is used to find the route."),
    ],
    run: |context| Box::pin(skip(context)),
};

pub(crate) const CLONE_GROUP_OFFSET: SubCommand = SubCommand {
    name: "cloneGroupOffset",
    about: "Clone offset from other group.",
    example: "-s GroupTest -d GroupCopy -t TopicTest",
    answer: &["done srcGroup destGroup"],
    options: &[
        required("s", "srcGroup", "set source consumer group"),
        required("d", "destGroup", "set destination consumer group"),
        required("t", "topic", "set the topic"),
        value("o", "offline", "the group or the topic is offline"),
    ],
    run: |context| Box::pin(clone(context)),
};

#[derive(Serialize)]
#[serde(transparent)]
struct OffsetTable(Vec<OffsetRow>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OffsetRow {
    #[serde(flatten)]
    queue: MessageQueue,
    offset: i64,
}

impl fmt::Display for OffsetTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns("{#brokerName:<40}  {#queueId:<40}  {#offset:<40}");
        TABLE_COLUMNS.head(f)?;
        self.0.iter().try_for_each(|OffsetRow { queue, offset }| {
            TABLE_COLUMNS.row(f, &[&text::front(&queue.broker_name, 32), &queue.queue_id, offset])
        })
    }
}

/// Moves a group at every broker of the topic to `timestamp`.
async fn reset(context: &CommandContext<'_>, timestamp: Millis) -> Result<OffsetTable, AdminError> {
    let topic = context.required("t")?;
    let route = context.cluster.route(context.get("c").unwrap_or(topic)).await?;
    let mut offsets = Vec::new();
    for addr in route::broker_addrs(&route) {
        let mut header = reset_request(context.required("g")?, topic, timestamp);
        header.is_force = context.truth("f")?.unwrap_or(true);
        let answer: ResetOffsets = context.cluster.broker(&addr, &header).await?.json()?;
        let table = answer.offset_table.into_iter();
        offsets.extend(table.map(|(queue, offset)| OffsetRow { queue, offset }));
    }
    Ok(OffsetTable(offsets))
}

async fn skip(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let offsets = reset(context, LATEST_TIMESTAMP).await?;
    context.print(&offsets)
}

async fn reset_by_time(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (group, topic) = (context.required("g")?, context.required("t")?);
    let given = context.required("s")?;
    let accepted = "now, milliseconds since 1970 or yyyy-MM-dd#HH:mm:ss:SSS";
    let timestamp = time::parse(given, time::now())
        .ok_or_else(|| AdminError::bad_value("s", given, accepted))?;
    if let (Some(addr), Some(queue_id)) = (context.get("b"), context.number::<i32>("q")?) {
        return reset_queue(context, addr, queue_id, timestamp).await;
    }
    let force = context.truth("f")?.unwrap_or(true);
    let offsets = reset(context, timestamp).await?;
    let sentence = format!(
        "start reset consumer offset by specified, group[{group}], topic[{topic}], force[{force}], timestamp(string)[{given}], timestamp(long)[{timestamp}]"
    );
    context.print(&SuccessMessage::new(sentence).with("timestamp", timestamp.0))?;
    context.print(&offsets)
}

async fn reset_queue(
    context: &CommandContext<'_>,
    addr: &str,
    queue_id: i32,
    timestamp: Millis,
) -> Result<(), AdminError> {
    let (group, topic) = (context.required("g")?, context.required("t")?);
    let given = context.required("s")?;
    let sentence = format!(
        "start reset consumer offset by specified, group[{group}], topic[{topic}], queueId[{queue_id}], broker[{addr}], timestamp(string)[{given}], timestamp(long)[{timestamp}]"
    );
    context.print(&SuccessMessage::new(sentence).with("timestamp", timestamp.0))?;
    let offset = match context.number::<i64>("o")? {
        Some(offset) => offset,
        None => {
            let queue =
                RoutedQueue { broker_name: String::new(), id: queue_id, addr: addr.to_owned() };
            Consumer::new(&context.cluster, topic, "*").offset_at(&queue, timestamp).await?
        }
    };
    let commit = UpdateConsumerOffset {
        consumer_group: group.into(),
        topic: topic.into(),
        queue_id,
        commit_offset: offset,
    };
    context.cluster.broker(addr, &commit).await?;
    let mut header = reset_request(group, topic, Millis(0));
    (header.queue_id, header.offset) = (Some(queue_id), Some(offset));
    context.cluster.broker(addr, &header).await?;
    let sentence = format!("reset consumer offset to {offset}");
    context.print(&SuccessMessage::new(sentence).with("offset", offset))
}

async fn clone(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (from, to) = (context.required("s")?, context.required("d")?);
    let topic = context.required("t")?;
    let stats = consume_stats(context, &retry_topic(from), from, None).await?;
    let route = context.cluster.route(topic).await?;
    for (queue, offsets) in &stats.offset_table {
        let broker =
            route.broker_datas.iter().find(|broker| broker.broker_name == queue.broker_name);
        let Some(addr) = broker.and_then(route::any_addr) else { continue };
        if queue.topic != topic || offsets.consumer_offset < 0 {
            continue;
        }
        let commit = UpdateConsumerOffset {
            consumer_group: to.into(),
            topic: queue.topic.as_str().into(),
            queue_id: queue.queue_id,
            commit_offset: offsets.consumer_offset,
        };
        context.cluster.broker(addr, &commit).await?;
    }
    let sentence =
        format!("clone group offset success. srcGroup[{from}], destGroup=[{to}], topic[{topic}]");
    context.print(&SuccessMessage::new(sentence).with("srcGroup", from).with("destGroup", to))
}
