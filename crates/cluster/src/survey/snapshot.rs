//! All that one survey has learnt about a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::body::{
    Connection, ConsumeStats, ConsumerConnection, FilterMiss, GroupSummary, LastMinuteCounts,
    LostBroker, ReplicasInfo, StuckCause, StuckQueue, SubscriptionGroupConfig, SubscriptionSet,
    TopicConfig, TopicStats, TopicSummary,
};
use skua_protocol::names::{self, MASTER_ID};
use skua_protocol::refusals::Refusal;

use crate::findings::accepted::Acceptances;
pub use crate::model::{BrokerState, ClockSkew};

/// A consumer that runs asks for messages again within this time, also with long polling.
const POLL_MS_MAX: i64 = 35_000;

#[derive(Clone, Debug, Default)]
pub struct ClusterSnapshot {
    pub time: Millis,
    /// The name servers as option `-n` takes them.
    pub namesrv: String,
    /// Empty unless the scope includes all servers.
    pub name_servers: Vec<NameServer>,
    pub brokers: Vec<BrokerSnapshot>,
    /// The brokers of [`BrokerRegistry::displaced`] that are not in `brokers`.
    pub displaced: Vec<BrokerSnapshot>,
    /// Brokers that were registered, and that no name server lists now.
    pub lost: Vec<LostBroker>,
    pub controllers: Vec<Controllers>,
    pub files: Vec<ConfigFile>,
    pub topics: BTreeMap<String, TopicSnapshot>,
    pub groups: BTreeMap<String, GroupSnapshot>,
    /// By group.
    pub unread: BTreeMap<String, Vec<UnconsumedTopic>>,
    pub gaps: Vec<FailedQuery>,
    pub accepted: Acceptances,
}

/// Messages of a topic at a broker to which no client of a connected group is connected.
#[derive(Clone, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UnconsumedTopic {
    pub topic: String,
    pub broker: String,
    pub messages: i64,
    /// The group has read the topic at this broker before.
    pub has_offsets: bool,
    /// The application chooses its queues, so this may be intended.
    pub is_chosen: bool,
}

impl ClusterSnapshot {
    /// The brokers that have answered.
    pub fn answers(&self) -> impl Iterator<Item = (&BrokerSnapshot, &BrokerState)> {
        self.brokers.iter().filter_map(|broker| Some((broker, broker.answer.as_ref().ok()?)))
    }

    /// The registered brokers with this name.
    pub fn members<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a BrokerSnapshot> {
        self.brokers.iter().filter(move |broker| broker.key.name == name)
    }

    /// Whether a drain of this broker name has begun, and is not undone.
    pub(crate) fn is_drained(&self, broker: &str) -> bool {
        let prefix = names::DRAIN_GROUP_PREFIX;
        let groups = self.groups.range(prefix.to_owned()..);
        let mut markers = groups.take_while(|(name, _)| name.starts_with(prefix));
        markers.any(|(_, group)| group.parts.iter().any(|part| part.source.key.name == broker))
    }

    /// Why nothing is known: the cause of the first name server, if none of them answers.
    pub fn failure(&self) -> Option<&str> {
        let causes = self.name_servers.iter().map(|server| server.registry.as_ref().err());
        causes.collect::<Option<Vec<_>>>()?.first().map(|cause| cause.as_str())
    }

    /// The bytes of its master's log that a slave lacks.
    pub fn behind(&self, slave: &BrokerSnapshot) -> Option<i64> {
        let end = |broker: &BrokerSnapshot| broker.answer.as_ref().ok()?.status.log_end;
        let master =
            self.members(&slave.key.name).find(|it| it.is_master() && !slave.is_master())?;
        Some(end(master)?.saturating_sub(end(slave)?).max(0))
    }

    /// The dead letters of a group at all brokers; `None` if they are not known.
    pub fn dead_letters(&self, name: &str) -> Option<DeadLetters> {
        let group = self.groups.get(name)?;
        if group.parts.iter().all(|part| part.is_full && part.source.key.id == MASTER_ID) {
            let all = || group.summary().filter_map(|summary| summary.dead_letters);
            let handled_at = all().map(|letters| letters.handled_at).max().filter(|at| *at > 0);
            // One command marks the letters of all masters within a moment.
            let is_last = |at: i64| handled_at.is_some_and(|last| last.abs_diff(at) < 60_000);
            let resent = all().filter(|letters| is_last(letters.handled_at));
            return Some(DeadLetters {
                kept: sum(all().map(|letters| letters.kept)).unwrap_or(0),
                new: sum(all().map(|letters| letters.new)).or(Some(0)),
                resent: sum(resent.map(|letters| letters.resent)).unwrap_or(0),
                handled_at,
            });
        }
        let kept = match self.topics.get(&names::dlq_topic(name)) {
            Some(topic) => topic.messages()?,
            None if self.gaps.iter().any(|gap| gap.check == QueryKind::Topics) => return None,
            None => 0,
        };
        Some(DeadLetters { kept, ..DeadLetters::default() })
    }
}

/// A sum that is unknown without parts.
fn sum(parts: impl Iterator<Item = i64>) -> Option<i64> {
    parts.reduce(i64::saturating_add)
}

#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetters {
    pub kept: i64,
    /// Letters that nobody has sent again or dismissed. RocketMQ's brokers do not know this.
    pub new: Option<i64>,
    /// Letters that were sent again at `handled_at`.
    pub resent: i64,
    pub handled_at: Option<i64>,
}

/// A question that a broker has not answered.
#[derive(Clone, Debug)]
pub struct FailedQuery {
    pub source: Arc<SourceBroker>,
    pub check: QueryKind,
    pub cause: String,
    /// The broker has not refused; it has not answered at all.
    pub is_silent: bool,
    /// The broker has answered, but the tool could not read that.
    pub is_unread: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueryKind {
    Groups,
    Topics,
    Settings,
    Replication,
    Members,
    Refusals,
    Users,
    Http,
}

/// The controllers that brokers name in `controllerAddr`.
#[derive(Clone, Debug, Default)]
pub struct Controllers {
    /// The value of that key.
    pub listed: String,
    pub broker_names: BTreeSet<String>,
    /// The addresses that did not answer, with the causes.
    pub silent: Vec<(String, String)>,
    /// The size of the controllers' group; 0 if none has answered.
    pub members: usize,
    pub leader: Option<String>,
    pub allows_unclean: bool,
    /// The brokers check users, but a controller obeys requests without a signature.
    pub is_open: bool,
    /// The replicas by broker name; `None` if no leader has answered.
    pub sets: Option<BTreeMap<String, ReplicasInfo>>,
}

/// A name server of option `-n`.
#[derive(Clone, Debug)]
pub struct NameServer {
    pub addr: String,
    /// The table of the name server, or the reason why it did not answer.
    pub registry: Result<BrokerRegistry, String>,
}

#[derive(Clone, Debug, Default)]
pub struct BrokerRegistry {
    /// The address of each broker, as clients get it.
    pub brokers: BTreeMap<BrokerKey, String>,
    pub topics: BTreeSet<String>,
    /// Connected brokers whose id another address has taken. Only Skua's name servers tell this and
    /// the next fields.
    pub displaced: BTreeSet<(BrokerKey, String)>,
    pub lost: Option<Vec<LostBroker>>,
    /// The broker names without a route for producers.
    pub closed: Vec<String>,
    pub clock: Option<ClockSkew>,
    pub certificate_end: Option<i64>,
    pub refusals: Vec<Refusal>,
    pub accepted: Acceptances,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerKey {
    pub cluster: String,
    pub name: String,
    pub id: i64,
}

impl fmt::Display for BrokerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.id)
    }
}

/// A broker at an address that clients get from a name server.
#[derive(Clone, Debug)]
pub struct BrokerSnapshot {
    pub key: BrokerKey,
    pub addr: String,
    pub answer: Result<BrokerState, BrokerQueryError>,
}

impl BrokerSnapshot {
    pub fn is_master(&self) -> bool {
        self.key.id == MASTER_ID
    }
}

#[derive(Clone, Debug)]
pub struct BrokerQueryError {
    pub cause: String,
    /// The broker runs, but refuses the account.
    pub is_denied: bool,
}

/// The broker that was asked.
#[derive(Debug, Default)]
pub struct SourceBroker {
    pub key: BrokerKey,
    pub addr: String,
}

/// A topic or a group at one broker name.
#[derive(Clone, Debug, Default)]
pub struct BrokerEntry<Summary, Detail> {
    pub source: Arc<SourceBroker>,
    pub summary: Summary,
    /// When the offsets were read; `None` if they are not known.
    pub at: Option<Millis>,
    /// The broker has made the sums itself, so they also have the fields that only Skua knows.
    pub is_full: bool,
    /// Only in the survey of one topic or one group.
    pub detail: Option<Box<Detail>>,
}

pub(crate) type TopicOnBroker = BrokerEntry<TopicSummary, (TopicConfig, TopicStats)>;
pub(crate) type GroupOnBroker = BrokerEntry<GroupSummary, (ConsumeStats, ConsumerConnection)>;

/// A topic or a group at all broker names.
#[derive(Clone, Debug, Default)]
pub struct EntriesByBroker<Summary, Detail> {
    /// Brokers and clients create it for themselves.
    pub is_system: bool,
    pub parts: Vec<BrokerEntry<Summary, Detail>>,
}

pub type TopicSnapshot = EntriesByBroker<TopicSummary, (TopicConfig, TopicStats)>;
pub type GroupSnapshot = EntriesByBroker<GroupSummary, (ConsumeStats, ConsumerConnection)>;

impl<Summary, Detail> EntriesByBroker<Summary, Detail> {
    /// The sums whose offsets are known.
    pub fn summary(&self) -> impl Iterator<Item = &Summary> {
        self.parts.iter().filter(|part| part.at.is_some()).map(|part| &part.summary)
    }

    pub fn details(&self) -> impl Iterator<Item = (&str, &Detail)> {
        self.parts.iter().filter_map(|part| Some((&*part.source.key.name, part.detail.as_deref()?)))
    }
}

/// The type of a topic's messages, from its attribute `message.type` and its flag `order`.
pub fn kind_of(message_type: Option<&String>, is_ordered: bool) -> &str {
    message_type.map_or(if is_ordered { "FIFO" } else { "NORMAL" }, String::as_str)
}

impl TopicSnapshot {
    pub fn kind(&self) -> &str {
        self.parts
            .first()
            .map_or("", |it| kind_of(it.summary.message_type.as_ref(), it.summary.order))
    }

    pub fn queues(&self) -> i64 {
        self.parts.iter().map(|part| i64::from(part.summary.read_queues)).sum()
    }

    pub fn messages(&self) -> Option<i64> {
        sum(self.summary().map(|summary| summary.kept))
    }

    pub fn per_second(&self) -> Option<f64> {
        self.summary().map(|summary| summary.per_second).reduce(|sum, rate| sum + rate)
    }

    pub fn last_message_at(&self) -> Option<i64> {
        self.summary().map(|summary| summary.last).max().filter(|at| *at > 0)
    }

    /// An estimate of the bytes that the messages have; `None` unless every broker tells it.
    pub fn bytes(&self) -> Option<u64> {
        let bytes = |part: &TopicOnBroker| {
            part.summary
                .kept_bytes_estimate
                .or((part.is_full && part.summary.kept == 0).then_some(0))
        };
        self.parts.iter().try_fold(0, |sum: u64, part| Some(sum.saturating_add(bytes(part)?)))
    }

    /// The bytes per second at a rate of messages that a tool has measured itself.
    pub fn bytes_at(&self, rate: Option<f64>) -> Option<f64> {
        let size = match self.per_second()? {
            told if told > 0.0 => self.bytes_per_second()? / told,
            _ => self.bytes()? as f64 / self.messages()?.max(1) as f64,
        };
        Some((rate? * size).round())
    }

    pub fn bytes_per_second(&self) -> Option<f64> {
        let add =
            |sum, part: &TopicOnBroker| part.is_full.then_some(sum + part.summary.bytes_per_second);
        self.parts.iter().try_fold(0.0, add)
    }
}

impl GroupSnapshot {
    pub fn lag(&self) -> Option<i64> {
        sum(self.summary().map(GroupSummary::lag))
    }

    pub fn per_second(&self) -> Option<f64> {
        self.summary().map(|summary| summary.per_second).reduce(|sum, rate| sum + rate)
    }

    /// The counts of the last minute; `None` unless every broker tells them.
    pub fn recent(&self) -> Option<LastMinuteCounts> {
        let add = |sum: LastMinuteCounts, part: &GroupOnBroker| {
            part.is_full.then(|| sum.plus(part.summary.recent))
        };
        self.parts.iter().try_fold(LastMinuteCounts::default(), add)
    }

    /// One for each topic, with the examined messages of all brokers that report it.
    pub fn filter_misses(&self) -> Vec<FilterMiss> {
        let mut all = BTreeMap::<&str, FilterMiss>::new();
        for miss in self.summary().flat_map(|summary| &summary.filter_misses) {
            let sum = all
                .entry(&miss.topic)
                .or_insert_with(|| FilterMiss { messages: 0, ..miss.clone() });
            sum.messages = sum.messages.saturating_add(miss.messages);
            sum.similar = sum.similar.take().or_else(|| miss.similar.clone());
        }
        all.into_values().collect()
    }

    /// The protocol of each client if a broker tells it, and the brokers to which it is connected.
    pub fn connections(&self) -> BTreeMap<&str, (Option<&'static str>, BTreeSet<&str>)> {
        let mut all = BTreeMap::<&str, (Option<&'static str>, BTreeSet<&str>)>::new();
        for BrokerEntry { source, summary, is_full, .. } in &self.parts {
            let popping: BTreeSet<_> = summary.popping_clients.iter().collect();
            for Connection { client_id, .. } in summary.clients.iter().flatten() {
                let pops = if summary.mixed { popping.contains(client_id) } else { summary.pops };
                let (protocol, brokers) = all.entry(client_id).or_default();
                *protocol = protocol.or(is_full.then_some(if pops { "gRPC" } else { "remoting" }));
                brokers.insert(&source.key.name);
            }
        }
        all
    }

    /// The connections by client id; `None` if no broker has told them. Each client is listed with its
    /// connections to one broker, so an id comes twice if two clients have it.
    pub fn clients(&self) -> Option<Vec<&Connection>> {
        let mut told =
            self.parts.iter().filter_map(|part| part.summary.clients.as_ref()).peekable();
        told.peek()?;
        let mut all = BTreeMap::new();
        for connections in told {
            let mut counts = BTreeMap::<&str, usize>::new();
            for connection in connections {
                let nth = counts.entry(&connection.client_id).or_default();
                all.insert((&connection.client_id, *nth), connection);
                *nth += 1;
            }
        }
        Some(all.into_values().collect())
    }

    /// The time since the last pull or pop at any broker.
    pub fn asked_millis(&self) -> Option<i64> {
        self.summary().filter_map(|summary| summary.asked_millis).min()
    }

    /// Whether a consumer is connected, or asks for messages without a heartbeat.
    pub fn has_consumers(&self) -> bool {
        self.parts.iter().any(|it| it.summary.clients.as_ref().is_some_and(|it| !it.is_empty()))
            || self.asked_millis().is_some_and(|ms| ms < POLL_MS_MAX)
    }

    pub fn config(&self) -> SubscriptionGroupConfig {
        self.parts.first().map(|part| part.summary.config()).unwrap_or_default()
    }

    /// False for an ordered group, unless remoting clients are connected.
    pub fn reads_retries(&self) -> bool {
        let has_clients = self.clients().is_some_and(|clients| !clients.is_empty());
        !self.config().consume_message_orderly
            || has_clients && !self.summary().any(|summary| summary.pops)
    }

    /// The stuck queues, each with the name of its broker.
    pub fn stuck(&self) -> impl Iterator<Item = (&str, &StuckQueue)> {
        self.parts.iter().flat_map(|part| {
            part.summary.stuck.iter().map(move |queue| (&*part.source.key.name, queue))
        })
    }

    /// The stuck queues whose first message a consumer has and does not finish. Only there can a skip help.
    pub fn blocked(&self) -> impl Iterator<Item = (&str, &StuckQueue)> {
        self.stuck().filter(|(_, it)| it.cause == StuckCause::NotFinished)
    }

    /// The different subscriptions of the clients; empty if they agree.
    pub fn subscriptions(&self) -> &[SubscriptionSet] {
        let all = self.parts.iter().map(|part| &*part.summary.subscriptions);
        all.max_by_key(|sets| sets.len()).unwrap_or_default()
    }

    /// Whether the connected clients consume in order; `None` if no broker knows.
    pub fn in_order(&self) -> Option<bool> {
        self.summary().filter_map(|summary| summary.in_order).max()
    }
}

/// A configuration file of the doctor's option `-c`.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    pub path: String,
    pub content: Result<Vec<u8>, String>,
}
