//! Counts the messages of all topics and groups. If a broker does not tell its [`sums`] in pages,
//! each topic and group needs its own requests.

pub mod subscriptions;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skua_protocol::ResponseCode;
use skua_protocol::body::{
    BrokerConsumeStats, Connection, ConsumerConnection, GroupSums, SubscriptionGroupConfig,
    SubscriptionGroupTable, TopicConfig, TopicConfigSerializeWrapper, TopicProgress, TopicStats,
    TopicSums,
};
use skua_protocol::names::{self, SYSTEM_GROUPS, SystemTopics};
use skua_protocol::request::{
    GetAllSubscriptionGroupConfig, GetAllTopicConfig, GetBrokerConsumeStats, GetConsumeStats,
    GetConsumerConnectionList, GetTopicStatsInfo, Request,
};

use super::history::{HOUR_MS, History, Rate, add};
use super::{is_denied, leading};
use crate::client::{self, Cluster, several};
use crate::failure::Failure;
use crate::{offsets, sums, time};

/// The growth of a lag is an average over this time.
const GROWTH_MS: i64 = 300_000;
/// A refused request is not repeated for this time, because brokers log refusals.
const DENIED_MS: i64 = 300_000;
/// Most clients of one group that are remembered after they left.
const GONE_MAX: usize = 32;

#[derive(Default)]
pub struct Metrics {
    pub topics: BTreeMap<String, Topic>,
    pub groups: BTreeMap<String, Group>,
    /// Brokers that are missing in the sums.
    pub without: Vec<String>,
    pub history: History<Point>,
}

#[derive(Default, Serialize)]
pub struct Topic {
    pub kind: String,
    pub system: bool,
    #[serde(rename = "in")]
    pub sent: Option<f64>,
    #[serde(rename = "out")]
    pub consumed: Option<f64>,
    pub lag: i64,
    pub kept: Option<f64>,
    /// When the last message was stored.
    pub last: i64,
    pub queues: i32,
}

#[derive(Default, Serialize)]
pub struct Group {
    pub system: bool,
    pub lag: Option<f64>,
    /// Change of the lag per second.
    pub grow: Option<f64>,
    pub rate: Option<f64>,
    pub clients: Option<usize>,
    pub dead: Option<f64>,
    #[serde(skip)]
    pub config: SubscriptionGroupConfig,
    /// The lag and the rate in each topic.
    #[serde(skip)]
    pub topics: BTreeMap<String, (i64, Option<f64>)>,
    #[serde(skip)]
    pub connected: BTreeMap<String, Connection>,
    /// The address of a broker that has these clients.
    #[serde(skip)]
    pub broker: String,
    /// Since when the clients subscribe differently.
    pub differs: Option<i64>,
    /// When their subscriptions were compared.
    #[serde(skip)]
    pub compared: i64,
    /// Clients that left and were not replaced, each with the time. The newest is first.
    #[serde(skip)]
    pub gone: Vec<(Connection, i64)>,
}

impl Group {
    /// Seconds until no message waits; infinite if the lag does not shrink.
    pub fn caught_up_in(&self) -> Option<f64> {
        // Clients commit every 5 s, so the messages of this time only seem to wait.
        if self.lag? <= self.rate.unwrap_or(0.0) * 6.0 {
            return Some(0.0);
        }
        let shrinks = self.grow? < 0.0 && self.rate? > 0.0;
        Some(if shrinks { self.lag? / -self.grow? } else { f64::INFINITY })
    }

    fn note_gone(&mut self, last: &Self, now: i64) {
        let left = last.connected.values().map(|client| (client.clone(), now));
        self.gone = left.chain(last.gone.iter().cloned()).collect();
        self.gone.retain(|(client, at)| {
            now - at < HOUR_MS && !self.connected.contains_key(&client.client_id)
        });
        // A client that restarts has a new id.
        let missing = (last.connected.len() + last.gone.len()).saturating_sub(self.connected.len());
        self.gone.truncate(missing.min(GONE_MAX));
    }
}

/// The values of one moment. To save memory, it has hashes for names, and no zeros.
#[derive(Default)]
pub struct Point {
    pub lag: f64,
    /// `None` in the first point, because a rate needs two.
    topics: Option<HashMap<u64, [f32; 2]>>,
    groups: HashMap<u64, f64>,
}

impl Point {
    /// Messages per second, in and out.
    pub fn rates(&self, topic: &str) -> Option<[f32; 2]> {
        Some(self.topics.as_ref()?.get(&key(topic)).copied().unwrap_or_default())
    }

    pub fn lag_of(&self, group: &str) -> f64 {
        self.groups.get(&key(group)).copied().unwrap_or_default()
    }
}

fn key(name: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

pub fn kind(config: &TopicConfig) -> &str {
    kind_of(config.attributes.get("message.type"), config.order)
}

fn kind_of(message_type: Option<&String>, is_ordered: bool) -> &str {
    message_type.map_or(if is_ordered { "FIFO" } else { "NORMAL" }, String::as_str)
}

/// The answers of one broker.
struct Part {
    addr: String,
    /// Each with the time of its offsets; `None` if they were refused.
    topics: Vec<(TopicSums, Option<i64>)>,
    /// Each with the time of its offsets, too.
    groups: Vec<(GroupSums, Option<i64>)>,
}

#[derive(Default)]
pub struct Meter {
    last: Arc<Metrics>,
    rates: HashMap<u64, Rate>,
    denied: RefCell<HashMap<u64, i64>>,
}

struct Asking<'a> {
    cluster: &'a Cluster,
    addr: &'a str,
    denied: &'a RefCell<HashMap<u64, i64>>,
    /// The broker has stopped answering. Thousands of further requests must not wait for it.
    silent: Cell<bool>,
}

impl Asking<'_> {
    async fn ask<H: Request, T: DeserializeOwned + Default>(
        &self,
        of: &str,
        header: H,
    ) -> Option<T> {
        let key = key((self.addr, std::any::type_name::<H>(), of));
        if self.silent.get() || self.denied.borrow().contains_key(&key) {
            return None;
        }
        match self.cluster.broker(self.addr, &header).await {
            Ok(answer) => return answer.json().ok(),
            Err(none) if none.is_code(ResponseCode::ConsumerNotOnline) => return Some(T::default()),
            Err(failure) if is_denied(&failure) => {
                self.denied.borrow_mut().insert(key, time::now().0);
            }
            Err(Failure::Call { .. }) => self.silent.set(true),
            Err(_) => {}
        }
        None
    }

    async fn part(&self) -> Option<Part> {
        fn dated<T>(rows: Vec<T>, time: i64) -> Vec<(T, Option<i64>)> {
            rows.into_iter().map(|row| (row, Some(time))).collect()
        }
        let (cluster, addr, time) = (self.cluster, self.addr, time::now().0);
        let key = key((addr, "pages"));
        if !self.denied.borrow().contains_key(&key) {
            if let Some(groups) = sums::group_pages(cluster, addr).await.ok()? {
                let (groups, time) = (dated(groups, time), time::now().0);
                let topics = dated(sums::topic_pages(cluster, addr).await.ok()??, time);
                return Some(Part { addr: addr.to_owned(), topics, groups });
            }
            self.denied.borrow_mut().insert(key, time);
        }
        self.part_by_names().await
    }

    async fn part_by_names(&self) -> Option<Part> {
        let topics: TopicConfigSerializeWrapper =
            self.ask("", GetAllTopicConfig::default()).await?;
        let groups: SubscriptionGroupTable =
            self.ask("", GetAllSubscriptionGroupConfig::default()).await?;
        let time = time::now().0;
        // This fails without the right on the cluster, and if the answer is too long for a frame.
        let all: Option<BrokerConsumeStats> =
            self.ask("", GetBrokerConsumeStats { is_order: false }).await;
        self.silent.set(false);
        let mut all: HashMap<_, _> =
            all.into_iter().flat_map(|all| all.consume_stats_list).flatten().collect();
        all.retain(|_, stats| offsets::has_read_queues(stats, &topics));
        let groups = several(groups.subscription_group_table.into_iter().map(|(name, config)| {
            let mut stats = all.remove(&name);
            async move {
                let group = || name.as_str().into();
                if stats.is_none() {
                    let header = GetConsumeStats { consumer_group: group(), ..Default::default() };
                    stats = self.ask(&name, header).await.map(|stats| vec![stats]);
                }
                let header = GetConsumerConnectionList { consumer_group: group() };
                let clients: Option<ConsumerConnection> = self.ask(&name, header).await;
                let mut sums = sums::of_group(&name, stats.iter().flatten());
                sums.clients = clients.map(|clients| clients.connection_set);
                sums.set_config(&config);
                (sums, stats.map(|_| time))
            }
        }))
        .await;
        let topics =
            several(topics.topic_config_table.into_iter().map(|(name, config)| async move {
                let stats: Option<TopicStats> =
                    self.ask(&name, GetTopicStatsInfo { topic: name.as_str().into() }).await;
                let time = stats.as_ref().map(|_| time::now().0);
                (sums::of_topic(&config, &stats.unwrap_or_default()), time)
            }))
            .await;
        (!self.silent.get()).then_some(Part { addr: self.addr.to_owned(), topics, groups })
    }
}

impl Meter {
    pub async fn measure(&mut self, cluster: &Cluster) -> Result<Arc<Metrics>, Failure> {
        let info = cluster.info().await?;
        let now = time::now().0;
        self.denied.get_mut().retain(|_, at| now - *at < DENIED_MS);
        let (brokers, denied) = (leading(&info), &self.denied);
        let parts = client::all(brokers.iter().map(|&(_, addr)| async move {
            Asking { cluster, addr, denied, silent: Cell::new(false) }.part().await
        }))
        .await;
        let mut metrics = Metrics::default();
        let last = std::mem::take(&mut self.rates);
        for ((name, _), part) in brokers.into_iter().zip(parts) {
            let Some(part) = part else {
                metrics.without.push(name.to_owned());
                continue;
            };
            let system = SystemTopics::new(&info.broker_addr_table[name].cluster, name, None);
            metrics.add(part, &system, |topic, group, count, time| {
                let key = key((name, topic, group));
                self.rates.entry(key).or_insert(Rate::after(last.get(&key), count, time)).known()
            });
        }
        metrics.follow(&self.last, now);
        subscriptions::compare(cluster, &mut metrics, &self.last, now).await;
        self.last = Arc::new(metrics);
        Ok(self.last.clone())
    }
}

impl Metrics {
    /// Adds a broker's part. `rate` gets a topic, a group or "", their counter and its time.
    fn add(
        &mut self,
        part: Part,
        system: &SystemTopics,
        mut rate: impl FnMut(&str, &str, i64, i64) -> Option<f64>,
    ) {
        for (sums, time) in part.topics {
            let name = &sums.topic;
            let topic = self.topics.entry(name.clone()).or_default();
            kind_of(sums.message_type.as_ref(), sums.order).clone_into(&mut topic.kind);
            topic.system |= system.contains(name) || names::is_of_group(name);
            topic.queues += sums.read_queues;
            let Some(time) = time else { continue };
            add(&mut topic.kept, Some(sums.kept as f64));
            topic.last = topic.last.max(sums.last);
            add(&mut topic.sent, rate(name, "", sums.end, time));
            add(&mut topic.consumed, topic.sent.map(|_| 0.0));
        }
        for (sums, time) in part.groups {
            let name = &sums.group;
            let group = self.groups.entry(name.clone()).or_default();
            group.system = SYSTEM_GROUPS.contains(&&**name) || names::is_system_group(name);
            group.config = sums.config();
            if let Some(clients) = sums.clients {
                if clients.len() > group.connected.len() {
                    group.broker.clone_from(&part.addr);
                }
                let clients = clients.into_iter();
                group.connected.extend(clients.map(|client| (client.client_id.clone(), client)));
                group.clients = Some(group.connected.len());
            }
            let Some(time) = time else { continue };
            add(&mut group.lag, Some(0.0));
            // If nobody reads, only a reset moves offsets.
            let idle = group.clients == Some(0) && sums.per_second == 0.0;
            for &TopicProgress { ref topic, lag, committed } in &sums.topics {
                let rate = if idle { Some(0.0) } else { rate(topic, name, committed, time) };
                let own = group.topics.entry(topic.to_owned()).or_default();
                own.0 = own.0.saturating_add(lag);
                add(&mut own.1, rate);
                add(&mut group.lag, Some(lag as f64));
                add(&mut group.rate, rate);
                if let Some(topic) = self.topics.get_mut(topic) {
                    topic.lag = topic.lag.saturating_add(lag);
                    add(&mut topic.consumed, rate);
                }
            }
        }
    }

    /// Adds all that depends on earlier measurements.
    fn follow(&mut self, last: &Self, now: i64) {
        let mut point = Point::default();
        let earlier = last.history.since(now - GROWTH_MS).filter(|(at, _)| *at < now);
        for (name, group) in &mut self.groups {
            group.dead = self.topics.get(&names::dlq_topic(name)).and_then(|topic| topic.kept);
            if let Some(last) = last.groups.get(name).filter(|_| group.clients.is_some()) {
                group.note_gone(last, now);
            }
            let Some(lag) = group.lag else { continue };
            group.grow =
                earlier.map(|(at, then)| (lag - then.lag_of(name)) * 1000.0 / (now - at) as f64);
            if lag > 0.0 {
                point.groups.insert(key(name), lag);
                point.lag += if group.system { 0.0 } else { lag };
            }
        }
        let rates = self.topics.iter().map(|(name, topic)| {
            (key(name), [topic.sent, topic.consumed].map(|rate| rate.unwrap_or(0.0) as f32))
        });
        let rates = rates.filter(|(_, rates)| *rates != [0.0; 2]);
        point.topics = (!last.topics.is_empty()).then(|| rates.collect());
        self.history = last.history.with(now, point);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(clients: &[&str], last: &Group) -> Group {
        let client = |id: &&str| {
            (id.to_string(), Connection { client_id: id.to_string(), ..Connection::default() })
        };
        let mut group =
            Group { connected: clients.iter().map(client).collect(), ..Group::default() };
        group.note_gone(last, 0);
        group
    }

    #[test]
    fn a_client_is_gone_until_another_takes_its_place() {
        let one = with(&["a"], &with(&["a", "b"], &Group::default()));
        assert_eq!(with(&["a"], &one).gone[0].0.client_id, "b");
        assert!(with(&["a", "c"], &one).gone.is_empty());
    }

    #[test]
    fn only_a_lag_that_shrinks_ends() {
        let time = |lag, grow| {
            Group { lag: Some(lag), grow, rate: Some(10.0), ..Group::default() }.caught_up_in()
        };
        assert_eq!((time(50.0, None), time(900.0, None)), (Some(0.0), None));
        assert_eq!(time(900.0, Some(-3.0)), Some(300.0));
        assert_eq!(time(900.0, Some(0.0)), Some(f64::INFINITY));
    }
}
