//! `skua group`.

mod reset;

use std::collections::BTreeMap;

use clap::Subcommand;
use serde_json::{Value, json};
use skua_protocol::body::{BrokerData, ConsumeStats, ConsumerConnection, TopicStats};
use skua_protocol::names::{dlq_topic, is_of_group};
use skua_protocol::request::{GetConsumeStats, GetConsumerConnectionList, GetTopicStatsInfo};

use super::Tool;
use super::survey::{Filter, GroupSummary};
use super::table::{age, facts, joined, number, rate, table};
use crate::client::several;
use crate::failure::Failure;
use crate::offsets::lag;
use crate::text::version_name;

#[derive(Debug, Subcommand)]
pub enum What {
    /// List consumer groups, the largest lag first
    #[command(visible_alias = "ls")]
    List(Filter),
    /// Show a group's lag in each queue, its consumers and their subscriptions
    Describe {
        /// The name of the consumer group
        group: String,
    },
    /// Let a group skip messages or get them again; its consumers can keep running
    ResetOffset(reset::Args),
}

pub(super) async fn run(tool: &Tool, what: &What) -> Result<(), Failure> {
    let brokers = tool.brokers().await?;
    match what {
        What::List(filter) => list(tool, &brokers, filter).await,
        What::Describe { group } => describe(tool, &brokers, group).await?,
        What::ResetOffset(args) => reset::run(tool, &brokers, args).await?,
    }
    Ok(())
}

/// The consumers at all brokers, each once; `None` if the group has none.
async fn consumers(tool: &Tool, brokers: &[BrokerData], group: &str) -> Option<ConsumerConnection> {
    let header = GetConsumerConnectionList { consumer_group: group.into() };
    let mut answers = tool.ask_all::<ConsumerConnection>(brokers, &header).await;
    let (_, mut all) = answers.pop()?;
    all.connection_set.extend(answers.into_iter().flat_map(|(_, more)| more.connection_set));
    all.connection_set.sort_by(|a, b| a.client_id.cmp(&b.client_id));
    all.connection_set.dedup_by(|a, b| a.client_id == b.client_id);
    Some(all)
}

async fn list(tool: &Tool, brokers: &[BrokerData], filter: &Filter) {
    let (groups, brokers) = tool.groups(brokers, filter).await;
    let all = several(groups.iter().map(|of| consumers(tool, &brokers, &of.group))).await;
    let (mut values, mut rows) = (Vec::new(), Vec::new());
    for (of, asked) in groups.iter().zip(all) {
        let asked = asked.iter().flat_map(|all| &all.connection_set);
        let count =
            of.clients.len() + asked.filter(|it| !of.clients.contains(&it.client_id)).count();
        let mut value = json!(of);
        value["consumerCount"] = count.into();
        values.push(value);
        let (lag, out) = (number(of.lag), rate(of.out_per_second));
        rows.push([of.group.clone(), lag, out, count.to_string(), joined(&of.topics)]);
    }
    tool.print(&values, &table(["GROUP", ">LAG", ">OUT/S", ">CONSUMERS", "TOPICS"], rows));
}

pub(super) async fn progress(
    tool: &Tool,
    brokers: &[BrokerData],
    group: &str,
) -> Vec<ConsumeStats> {
    let header = GetConsumeStats { consumer_group: group.into(), ..Default::default() };
    tool.ask_all(brokers, &header).await.into_iter().map(|(_, stats)| stats).collect()
}

async fn dead_letters(tool: &Tool, group: &str) -> i64 {
    let topic = dlq_topic(group);
    let Ok(route) = tool.cluster.route(&topic).await else { return 0 };
    let header = GetTopicStatsInfo { topic: topic.into() };
    let all = tool.ask_all::<TopicStats>(&route.broker_datas, &header).await;
    let queues = all.iter().flat_map(|(_, stats)| stats.offset_table.values());
    queues.map(|of| of.max_offset - of.min_offset).sum()
}

async fn describe(tool: &Tool, brokers: &[BrokerData], group: &str) -> Result<(), Failure> {
    let config = tool.group_config(brokers, group).await?;
    let (stats, connected, dead) = tokio::join!(
        progress(tool, brokers, group),
        consumers(tool, brokers, group),
        dead_letters(tool, group)
    );
    let sum = GroupSummary::of(group, &stats);
    let mut queues: Vec<_> = stats.iter().flat_map(|stats| &stats.offset_table).collect();
    queues.sort_by_key(|(at, _)| (is_of_group(&at.topic), &at.topic, &at.broker_name, at.queue_id));
    let clients: Vec<_> = connected.iter().flat_map(|all| &all.connection_set).collect();
    let subscribed = connected.iter().flat_map(|all| &all.subscription_table);
    let subscribed = subscribed.filter(|(topic, _)| !is_of_group(topic));
    let subscribed: BTreeMap<_, _> =
        subscribed.map(|(topic, to)| (topic, &to.sub_string)).collect();
    let state = match (config.consume_enable, clients.is_empty()) {
        (false, _) => "disabled",
        (true, true) => "no consumer",
        (true, false) => "connected",
    };

    let mut value = json!(sum);
    value["state"] = state.into();
    value["deadLetters"] = dead.into();
    value["config"] = json!(config);
    value["consumers"] = json!(clients);
    value["subscriptions"] = json!(subscribed);
    value["queues"] = Value::from_iter(queues.iter().map(|(at, of)| {
        json!({"topic": at.topic, "broker": at.broker_name, "queueId": at.queue_id,
               "offset": of.consumer_offset, "endOffset": of.broker_offset, "lag": lag(of)})
    }));

    let mut sections = vec![facts([
        ("Group", group.to_owned()),
        ("State", state.to_owned()),
        ("Model", joined(connected.iter().map(|all| all.message_model)).to_lowercase()),
        ("Lag", number(sum.lag)),
        ("Out per second", rate(sum.out_per_second)),
        ("Most retries", config.retry_max_times.to_string()),
        ("Dead letters", number(dead)),
    ])];
    let rows = queues.iter().map(|(at, of)| {
        let [id, offset, end] =
            [at.queue_id.into(), of.consumer_offset, of.broker_offset].map(|at| at.to_string());
        let position = age(Some(of.last_timestamp).filter(|at| *at > 0));
        [at.topic.clone(), at.broker_name.clone(), id, offset, end, number(lag(of)), position]
    });
    let titles = ["TOPIC", "BROKER", ">QUEUE", ">OFFSET", ">END", ">LAG", "CONSUMED UP TO"];
    sections.push(table(titles, rows));
    let rows = clients.iter().map(|of| {
        let version = version_name(of.version);
        [&of.client_id, &of.client_addr, &of.language, &version].map(String::clone)
    });
    sections.push(table(["CONSUMER", "ADDRESS", "LANGUAGE", "VERSION"], rows));
    let rows = subscribed.into_iter().map(|(topic, filter)| [topic.clone(), filter.clone()]);
    sections.push(table(["SUBSCRIBED TO", "FILTER"], rows));
    sections.retain(|section| section.lines().count() > 1);
    tool.print(&value, &sections.join("\n"));
    Ok(())
}
