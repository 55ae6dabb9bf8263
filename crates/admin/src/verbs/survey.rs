//! Asks all brokers for their topics and groups, and adds up the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skua_protocol::ResponseCode;
use skua_protocol::body::{
    BrokerConsumeStats, BrokerData, ConsumeStats, RouteData, SubscriptionGroupConfig,
    SubscriptionGroupTable, TopicConfig, TopicConfigSerializeWrapper, TopicStats,
};
use skua_protocol::names::{SystemTopics, check_topic, is_of_group, is_system_group};
use skua_protocol::request::{
    GetAllSubscriptionGroupConfig, GetAllTopicConfig, GetBrokerConsumeStats, Request,
};

use super::{Tool, is_found};
use crate::client::{self, AT_ONCE, route};
use crate::commands::topic::all_topics;
use crate::failure::Failure;
use crate::offsets::{has_read_queues, lag};

pub const MESSAGE_TYPE: &str = "message.type";

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Topic,
    Group,
}

/// Names for completion in a shell. Gives up soon and silently, because somebody is typing.
pub fn names(name_servers: &str, kind: Kind) -> Vec<String> {
    let found = crate::block_on(async {
        let tool = Tool::new(name_servers, Duration::from_secs(2), false);
        let brokers = tool.brokers().await?;
        let system: Vec<_> = brokers.iter().map(system_topics).collect();
        let mut names = match kind {
            Kind::Topic => all_topics(&tool.cluster).await?,
            Kind::Group => tool.group_configs(&brokers).await.into_keys().collect(),
        };
        names.retain(|name| !is_system_group(name) && !system.iter().any(|all| all.contains(name)));
        // A shell inserts a name without quotes.
        names.retain(|name| check_topic(name).is_ok() && !name.contains('|'));
        names.sort();
        Ok::<_, Failure>(names)
    });
    found.unwrap_or_default()
}

fn system_topics(broker: &BrokerData) -> SystemTopics {
    SystemTopics::new(&broker.cluster, &broker.broker_name, None)
}

/// The address for reading.
pub fn addr(broker: &BrokerData) -> &str {
    route::any_addr(broker).unwrap_or_default()
}

pub fn unknown<'a>(kind: &str, name: &str, known: impl Iterator<Item = &'a String>) -> Failure {
    let nearest = skua_config::nearest(name, known.map(String::as_str));
    let hint = nearest.map(|name| format!(" Did you mean {name}?")).unwrap_or_default();
    Failure::other(format!("{kind} {name} does not exist.{hint}"))
}

pub fn message_type(config: &TopicConfig) -> String {
    config.attributes.get(MESSAGE_TYPE).map_or("normal".to_owned(), |kind| kind.to_lowercase())
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicSummary {
    pub topic: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub queue_count: i64,
    /// Messages that are kept.
    pub messages: i64,
    pub in_per_second: f64,
    pub last_message_at: Option<i64>,
    /// The sum of the end offsets, by broker.
    #[serde(skip)]
    pub ends: BTreeMap<String, i64>,
}

impl TopicSummary {
    pub fn add(&mut self, config: &TopicConfig, stats: &TopicStats) {
        self.topic.clone_from(&config.topic_name);
        self.kind = message_type(config);
        self.queue_count += i64::from(config.read_queue_nums.get());
        self.in_per_second += stats.topic_put_tps;
        for (queue, of) in &stats.offset_table {
            self.messages += of.max_offset - of.min_offset;
            *self.ends.entry(queue.broker_name.clone()).or_default() += of.max_offset;
            let last = Some(of.last_update_timestamp).filter(|at| *at > 0);
            self.last_message_at = self.last_message_at.max(last);
        }
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupSummary {
    pub group: String,
    pub lag: i64,
    pub out_per_second: f64,
    pub topics: BTreeSet<String>,
    /// The sum of the committed offsets, by broker and topic.
    #[serde(skip)]
    pub committed: BTreeMap<String, i64>,
}

impl GroupSummary {
    pub fn of<'a>(group: &str, all: impl IntoIterator<Item = &'a ConsumeStats>) -> Self {
        let mut sum = Self { group: group.to_owned(), ..Self::default() };
        for stats in all {
            sum.out_per_second += stats.consume_tps;
            for (queue, of) in &stats.offset_table {
                sum.lag += lag(of);
                let key = format!("{} {}", queue.broker_name, queue.topic);
                *sum.committed.entry(key).or_default() += of.consumer_offset;
                sum.topics.insert(queue.topic.clone());
            }
        }
        sum.topics.retain(|topic| !is_of_group(topic));
        sum
    }
}

/// The names that a list shows.
#[derive(Debug, Default, clap::Args)]
pub struct Filter {
    /// Only names that contain this text
    search: Option<String>,
    /// Also show those that brokers create for themselves
    #[arg(short, long)]
    all: bool,
}

impl Filter {
    fn shows(&self, name: &str, is_system: bool) -> bool {
        (self.all || !is_system) && is_found(name, self.search.as_deref())
    }
}

impl Tool {
    pub async fn brokers(&self) -> Result<Vec<BrokerData>, Failure> {
        let brokers = self.cluster.info().await?.broker_addr_table;
        if brokers.is_empty() {
            Err(Failure::other("no broker is registered with the name server"))
        } else {
            Ok(brokers.into_values().collect())
        }
    }

    pub async fn route(&self, topic: &str) -> Result<RouteData, Failure> {
        match self.cluster.route(topic).await {
            Err(failure) if failure.is_code(ResponseCode::TopicNotExist) => {
                let known = all_topics(&self.cluster).await.unwrap_or_default();
                Err(unknown("topic", topic, known.iter()))
            }
            route => route,
        }
    }

    /// The answers of all brokers. A broker that fails leaves a gap.
    pub async fn ask_all<'a, T: DeserializeOwned>(
        &self,
        brokers: &'a [BrokerData],
        header: &impl Request,
    ) -> Vec<(&'a BrokerData, T)> {
        let ask = |broker| async move {
            match self.cluster.broker(addr(broker), header).await {
                Err(failure) if failure.is_code(ResponseCode::ConsumerNotOnline) => None,
                answer => Some((broker, self.or_gap(answer.and_then(|answer| answer.json()))?)),
            }
        };
        client::all(brokers.iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Topics by name.
    pub async fn topics(&self, brokers: &[BrokerData], filter: &Filter) -> Vec<TopicSummary> {
        let mut topics = BTreeMap::<String, TopicSummary>::new();
        let tables: Vec<(_, TopicConfigSerializeWrapper)> =
            self.ask_all(brokers, &GetAllTopicConfig::default()).await;
        for (broker, table) in tables {
            let (system, mut configs) = (system_topics(broker), table.topic_config_table);
            configs
                .retain(|name, _| filter.shows(name, system.contains(name) || is_of_group(name)));
            let asked = stream::iter(configs).map(|(name, config)| async move {
                let stats = self.cluster.topic_stats(addr(broker), &name).await;
                (name, config, stats)
            });
            let mut asked = asked.buffer_unordered(AT_ONCE);
            while let Some((name, config, answer)) = asked.next().await {
                let is_gone = matches!(answer, Err(Failure::Call { .. }));
                match self.or_gap(answer) {
                    Some(stats) => topics.entry(name).or_default().add(&config, &stats),
                    None if is_gone => break,
                    None => {}
                }
            }
        }
        topics.into_values().collect()
    }

    /// Groups, the largest lag first, and the brokers that have answered.
    pub async fn groups(
        &self,
        brokers: &[BrokerData],
        filter: &Filter,
    ) -> (Vec<GroupSummary>, Vec<BrokerData>) {
        let (mut stats, mut answering) = (BTreeMap::<String, Vec<_>>::new(), Vec::new());
        let header = GetBrokerConsumeStats { is_order: false };
        for (broker, all) in self.ask_all::<BrokerConsumeStats>(brokers, &header).await {
            answering.push(broker.clone());
            let topics = self.or_gap(self.cluster.topics(addr(broker)).await).unwrap_or_default();
            for (group, mut more) in all.consume_stats_list.into_iter().flatten() {
                if !has_read_queues(&more, &topics) {
                    let own = self.cluster.progress(&[addr(broker).to_owned()], &group, None).await;
                    more = self.or_gap(own).map_or(more, |own| vec![own]);
                }
                stats.entry(group).or_default().extend(more);
            }
        }
        stats.retain(|group, _| filter.shows(group, is_system_group(group)));
        let mut groups: Vec<_> =
            stats.iter().map(|(name, of)| GroupSummary::of(name, of)).collect();
        groups.sort_by_key(|group| std::cmp::Reverse(group.lag));
        (groups, answering)
    }

    /// Reads the whole table, because the request for one group creates an unknown group.
    pub async fn group_configs(
        &self,
        brokers: &[BrokerData],
    ) -> BTreeMap<String, SubscriptionGroupConfig> {
        let tables: Vec<(_, SubscriptionGroupTable)> =
            self.ask_all(brokers, &GetAllSubscriptionGroupConfig::default()).await;
        tables.into_iter().flat_map(|(_, table)| table.subscription_group_table).collect()
    }

    pub async fn group_config(
        &self,
        brokers: &[BrokerData],
        group: &str,
    ) -> Result<SubscriptionGroupConfig, Failure> {
        let mut configs = self.group_configs(brokers).await;
        configs.remove(group).ok_or_else(|| match self.gaps.take().pop_first() {
            Some(gap) => Failure::other(gap),
            None => unknown("group", group, configs.keys()),
        })
    }
}
