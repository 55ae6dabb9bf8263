//! The lag of a broker's consumer groups, and the rates of all topics.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use skua_cluster::client::{self, route};
use skua_cluster::failure::{AdminError, ServerRole};
use skua_cluster::time;
use skua_protocol::body::{BrokerConsumeStats, BrokerStats, BrokerStatsItem, MessageQueue};
use skua_protocol::names::{is_of_group, retry_topic};
use skua_protocol::request::{GetBrokerConsumeStats, ViewBrokerStatsData};
use skua_protocol::{Command, Millis};

use super::consumer::consume_stats;
use super::topic::groups_of;
use crate::command::{CommandContext, SubCommand};
use crate::options::{flag, required, value};
use crate::text::{self, Columns};

/// Longest wait for the table of all groups (Java's default for `-t`).
const CONSUME_STATS_TIMEOUT: Duration = Duration::from_secs(50);
/// Topics that are queried at the same time.
const CONCURRENT_TOPICS_MAX: usize = 16;

pub(crate) const BROKER_CONSUME_STATS: SubCommand = SubCommand {
    name: "brokerConsumeStats",
    about: "Fetch broker consume stats data.",
    example: "-b 192.168.0.1:10911",
    answer: &[
        "queues[].{group topic brokerName queueId brokerOffset consumerOffset diff",
        "lastTimestamp} totalDiff",
    ],
    options: &[
        required("b", "brokerAddr", "Broker address"),
        value("t", "timeoutMillis", "request timeout Millis"),
        value("l", "level", "threshold of print diff"),
        value("o", "order", "order topic"),
    ],
    run: |context| Box::pin(broker_consume_stats(context)),
};

pub(crate) const STATS_ALL: SubCommand = SubCommand {
    name: "statsAll",
    about: "Topic and Consumer tps stats.",
    example: "-t TopicTest",
    answer: &["[].{accumulation group in24Hours inTps out24Hours outTps topic}"],
    options: &[
        flag("a", "activeTopic", "print active topic only"),
        value("t", "topic", "print select topic only"),
    ],
    run: |context| Box::pin(stats_all(context)),
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct QueueLagTable {
    queues: Vec<QueueLag>,
    total_diff: i64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct QueueLag {
    group: String,
    #[serde(flatten)]
    queue: MessageQueue,
    broker_offset: i64,
    consumer_offset: i64,
    diff: i64,
    last_timestamp: i64,
}

impl fmt::Display for QueueLagTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Topic:<64}  {#Group:<64}  {#Broker Name:<32}  {#QID:<4}  {#Broker Offset:<20}  {#Consumer Offset:<20}  {#Diff:<20}  {#LastTime}",
        );
        TABLE_COLUMNS.head(f)?;
        for lag in &self.queues {
            TABLE_COLUMNS.row(
                f,
                &[
                    &text::front(&lag.queue.topic, 64),
                    &lag.group,
                    &text::front(&lag.queue.broker_name, 32),
                    &lag.queue.queue_id,
                    &lag.broker_offset,
                    &lag.consumer_offset,
                    &lag.diff,
                    &time::to_second(Millis(lag.last_timestamp)),
                ],
            )?;
        }
        writeln!(f, "\nDiff Total: {}", self.total_diff)
    }
}

async fn broker_consume_stats(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let header = GetBrokerConsumeStats { is_order: context.truth("o")?.unwrap_or(false) };
    let level = context.number::<i64>("l")?.unwrap_or(0);
    let timeout = context.number("t")?.map_or(CONSUME_STATS_TIMEOUT, Duration::from_millis);
    let addr = context.required("b")?;
    let answer = context.cluster.call_within(addr, Command::request(&header), timeout).await?;
    let stats: BrokerConsumeStats = answer.accepted(ServerRole::Broker)?.json()?;
    let mut queues = Vec::new();
    for (group, tables) in stats.consume_stats_list.into_iter().flatten() {
        for (queue, offsets) in tables.into_iter().flat_map(|table| table.offset_table) {
            let diff = offsets.broker_offset - offsets.consumer_offset;
            // Like Java, leave out queues that were never consumed.
            if diff >= level && offsets.last_timestamp > 0 {
                queues.push(QueueLag {
                    group: group.clone(),
                    queue,
                    broker_offset: offsets.broker_offset,
                    consumer_offset: offsets.consumer_offset,
                    diff,
                    last_timestamp: offsets.last_timestamp,
                });
            }
        }
    }
    context.print(&QueueLagTable { queues, total_diff: stats.total_diff })
}

#[derive(Serialize)]
#[serde(transparent)]
struct TopicRateTable(Vec<TopicRate>);

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct TopicRate {
    topic: String,
    /// `None` if the topic has no consumer group.
    group: Option<String>,
    accumulation: i64,
    in_tps: f64,
    out_tps: f64,
    in_24_hours: i64,
    out_24_hours: i64,
}

impl fmt::Display for TopicRateTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Topic:<64}  {#Consumer Group:<64} {#Accumulation:>12} {#InTPS:>11} {#OutTPS:>11} {#InMsg24Hour:>14} {#OutMsg24Hour:>14}",
        );
        TABLE_COLUMNS.head(f)?;
        self.0.iter().try_for_each(|rate| {
            let (output, out_24) = match rate.group {
                Some(_) => (format!("{:.2}", rate.out_tps), rate.out_24_hours.to_string()),
                None => (String::new(), "NO_CONSUMER".to_owned()),
            };
            let topic = text::front(&rate.topic, 64);
            let group = text::front(rate.group.as_deref().unwrap_or_default(), 64);
            let (lag, input, in_24) =
                (rate.accumulation, format!("{:.2}", rate.in_tps), rate.in_24_hours);
            TABLE_COLUMNS.row(f, &[&topic, &group, &lag, &input, &output, &in_24, &out_24])
        })
    }
}

async fn stats_all(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let mut topics = context.cluster.topic_names().await?;
    topics.retain(|topic| !is_of_group(topic));
    if let Some(only) = context.get("t") {
        topics.retain(|topic| topic == only);
    }
    let mut rates = Vec::new();
    for some in topics.chunks(CONCURRENT_TOPICS_MAX) {
        for found in client::all(some.iter().map(|topic| rates_of(context, topic))).await {
            match found {
                Ok(found) => rates.extend(found),
                Err(failure) => context.complain(&failure),
            }
        }
    }
    if context.has("a") {
        rates.retain(|rate| rate.in_24_hours > 0 || rate.out_24_hours > 0);
    }
    context.print(&TopicRateTable(rates))
}

async fn rates_of(context: &CommandContext<'_>, topic: &str) -> Result<Vec<TopicRate>, AdminError> {
    let route = context.cluster.route(topic).await?;
    let masters: Vec<&str> = route.broker_datas.iter().filter_map(route::master_addr).collect();
    let (in_tps, in_24_hours) = counted(context, &masters, "TOPIC_PUT_NUMS", topic).await;
    let mut rates = Vec::new();
    for group in groups_of(context, &route, topic).await? {
        let key = format!("{topic}@{group}");
        let (out_tps, out_24_hours) = counted(context, &masters, "GROUP_GET_NUMS", &key).await;
        let retry = retry_topic(&group);
        let stats = consume_stats(context, &retry, &group, Some(topic)).await.unwrap_or_default();
        let lag: i64 = stats
            .offset_table
            .values()
            .map(|offsets| offsets.broker_offset - offsets.consumer_offset)
            .sum();
        rates.push(TopicRate {
            topic: topic.to_owned(),
            group: Some(group),
            accumulation: lag.max(0),
            in_tps,
            out_tps,
            in_24_hours,
            out_24_hours,
        });
    }
    if rates.is_empty() {
        rates.push(TopicRate {
            topic: topic.to_owned(),
            in_tps,
            in_24_hours,
            ..TopicRate::default()
        });
    }
    Ok(rates)
}

/// The rate of the last minute and the count of the last day, summed over all brokers. A broker
/// refuses the request while its counter is zero.
async fn counted(
    context: &CommandContext<'_>,
    masters: &[&str],
    name: &str,
    key: &str,
) -> (f64, i64) {
    let (mut tps, mut sum) = (0.0, 0);
    for addr in masters {
        let stats = broker_stats(context, addr, name, key).await.unwrap_or_default();
        tps += stats.stats_minute.tps;
        sum += day_sum(&stats);
    }
    (tps, sum)
}

/// One counter of a broker.
pub(crate) async fn broker_stats(
    context: &CommandContext<'_>,
    addr: &str,
    name: &str,
    key: &str,
) -> Result<BrokerStats, AdminError> {
    let header = ViewBrokerStatsData { stats_name: name.into(), stats_key: key.into() };
    context.cluster.broker(addr, &header).await?.json()
}

/// The count of the last day, or of the last hour or minute if the broker has not run for longer.
pub(crate) fn day_sum(stats: &BrokerStats) -> i64 {
    let spans: [BrokerStatsItem; 3] = [stats.stats_day, stats.stats_hour, stats.stats_minute];
    spans.iter().map(|span| span.sum).find(|sum| *sum != 0).unwrap_or(0)
}
