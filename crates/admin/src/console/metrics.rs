//! The rates and the past of all topics and groups, from one snapshot and those before it.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::Serialize;
use skua_cluster::failure::AdminError;
use skua_cluster::findings::catalogue::{FindingKind, SubjectKind};
use skua_cluster::findings::{Finding, Severity};
use skua_cluster::survey::{ClusterSnapshot, DeadLetters, QueryKind};
use skua_protocol::body::{Connection, StuckQueue, SubscriptionGroupConfig, TopicProgress};

use super::history::{CounterRate, HOUR_MS, TimeSeries, add};

/// The growth of a lag is an average over this time.
const LAG_GROWTH_WINDOW_MS: i64 = 300_000;
/// Maximum number of clients of one group that are remembered after they left.
const DISCONNECTED_CLIENTS_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct ClusterMetrics {
    pub topics: BTreeMap<String, TopicMetrics>,
    pub groups: BTreeMap<String, GroupMetrics>,
    /// Brokers that are missing in the sums.
    pub without: Vec<String>,
    /// Why the list of topics or of groups lacks the answer of a broker.
    unread: BTreeMap<QueryKind, String>,
    pub history: TimeSeries<MetricsSample>,
    /// The counters of each topic and group at each broker, by a hash of these names.
    rates: HashMap<u64, CounterRate>,
}

#[derive(Default, Serialize)]
pub(crate) struct TopicMetrics {
    pub kind: String,
    pub system: bool,
    #[serde(rename = "in")]
    pub sent: Option<f64>,
    #[serde(rename = "out")]
    pub consumed: Option<f64>,
    pub lag: i64,
    pub kept: Option<f64>,
    /// An estimate of the bytes of the kept messages.
    pub bytes: Option<u64>,
    #[serde(rename = "bytesIn")]
    pub bytes_per_second: Option<f64>,
    /// When the last message was stored.
    pub last: i64,
    pub queues: i64,
}

#[derive(Default, Serialize)]
pub(crate) struct GroupMetrics {
    pub system: bool,
    pub lag: Option<f64>,
    /// Change of the lag per second.
    pub grow: Option<f64>,
    pub rate: Option<f64>,
    pub clients: Option<usize>,
    pub dead: Option<f64>,
    pub letters: Option<DeadLetters>,
    /// Its dead letters can reach it only through their topic.
    #[serde(rename = "readsNoRetries")]
    pub reads_no_retries: bool,
    #[serde(rename = "inOrder")]
    pub in_order: Option<bool>,
    /// Its worst finding.
    #[serde(skip)]
    pub finding: Option<(Severity, &'static FindingKind)>,
    #[serde(skip)]
    pub recent: Option<skua_protocol::body::LastMinuteCounts>,
    #[serde(skip)]
    pub unread: Vec<skua_cluster::survey::UnconsumedTopic>,
    /// Each stuck queue with the name of its broker.
    #[serde(skip)]
    pub stuck: Vec<(String, StuckQueue)>,
    #[serde(skip)]
    pub config: SubscriptionGroupConfig,
    /// The lag and the rate in each topic.
    #[serde(skip)]
    pub topics: BTreeMap<String, (i64, Option<f64>)>,
    #[serde(skip)]
    pub connected: BTreeMap<String, Connection>,
    /// Clients that left and were not replaced, each with the time. The newest is first.
    #[serde(skip)]
    pub gone: Vec<(Connection, i64)>,
}

impl GroupMetrics {
    /// Seconds until no message waits; infinite if the lag does not shrink.
    pub(crate) fn caught_up_in(&self) -> Option<f64> {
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
        self.gone.truncate(missing.min(DISCONNECTED_CLIENTS_MAX));
    }
}

/// The values of one moment. To save memory, it has hashes for names, and no zeros.
#[derive(Default)]
pub(crate) struct MetricsSample {
    pub lag: f64,
    /// `None` in the first point, because a rate needs two.
    topics: Option<HashMap<u64, [f32; 2]>>,
    groups: HashMap<u64, f64>,
}

impl MetricsSample {
    /// Messages per second, in and out.
    pub(crate) fn rates(&self, topic: &str) -> Option<[f32; 2]> {
        Some(self.topics.as_ref()?.get(&key(topic)).copied().unwrap_or_default())
    }

    pub(crate) fn lag_of(&self, group: &str) -> f64 {
        self.groups.get(&key(group)).copied().unwrap_or_default()
    }
}

fn key(name: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

impl ClusterMetrics {
    /// Fails if this list would look complete although it is not.
    pub(crate) fn check_list(&self, list: QueryKind) -> Result<(), AdminError> {
        self.unread.get(&list).map_or(Ok(()), |cause| Err(AdminError::other(cause)))
    }

    pub(crate) fn after<'a>(
        last: &Self,
        snapshot: &ClusterSnapshot,
        findings: impl Iterator<Item = &'a Finding>,
    ) -> Self {
        let mut metrics = Self::default();
        // Without a name server the lag is not known, so the charts must not get a zero.
        if snapshot.failure().is_some() {
            return Self { history: last.history.clone(), ..metrics };
        }
        let gaps = snapshot.gaps.iter().filter(|gap| gap.is_silent);
        let gaps = gaps.filter(|gap| matches!(gap.check, QueryKind::Groups | QueryKind::Topics));
        metrics.without = gaps.map(|gap| gap.source.key.name.clone()).collect();
        metrics.without.dedup();
        let unread = snapshot.gaps.iter().filter(|gap| gap.is_unread);
        metrics.unread = unread.map(|gap| (gap.check, gap.cause.clone())).collect();
        let mut rate = |names: (&str, &str, &str), count, time| {
            let key = key(names);
            metrics
                .rates
                .entry(key)
                .or_insert(CounterRate::after(last.rates.get(&key), count, time))
                .known()
        };
        for (name, of) in &snapshot.topics {
            let mut topic = TopicMetrics {
                kind: of.kind().to_owned(),
                system: of.is_system,
                kept: of.messages().map(|kept| kept as f64),
                bytes: of.bytes(),
                last: of.last_message_at().unwrap_or(0),
                queues: of.queues(),
                ..TopicMetrics::default()
            };
            for part in &of.parts {
                let names = (&*part.source.key.name, &**name, "");
                add(&mut topic.sent, part.at.and_then(|at| rate(names, part.summary.end, at.0)));
            }
            topic.consumed = topic.sent.map(|_| 0.0);
            topic.bytes_per_second = of.bytes_at(topic.sent);
            metrics.topics.insert(name.clone(), topic);
        }
        for (name, of) in &snapshot.groups {
            let (clients, letters) = (of.clients(), snapshot.dead_letters(name));
            let mut group = GroupMetrics {
                system: of.is_system,
                lag: of.lag().map(|lag| lag as f64),
                clients: clients.as_ref().map(Vec::len),
                reads_no_retries: !of.reads_retries(),
                dead: letters.map(|letters| letters.kept as f64),
                letters,
                in_order: of.in_order(),
                recent: of.recent(),
                unread: snapshot.unread.get(name).cloned().unwrap_or_default(),
                stuck: of.stuck().map(|(broker, it)| (broker.to_owned(), it.clone())).collect(),
                config: of.config(),
                connected: clients
                    .into_iter()
                    .flatten()
                    .map(|it| (it.client_id.clone(), it.clone()))
                    .collect(),
                ..GroupMetrics::default()
            };
            for part in &of.parts {
                let Some(at) = part.at else { continue };
                // If nobody reads, only a reset moves offsets.
                let idle = group.clients == Some(0) && part.summary.per_second == 0.0;
                for &TopicProgress { ref topic, lag, committed } in &part.summary.topics {
                    let names = (&*part.source.key.name, &**topic, &**name);
                    let rate = if idle { Some(0.0) } else { rate(names, committed, at.0) };
                    let own = group.topics.entry(topic.to_owned()).or_default();
                    own.0 = own.0.saturating_add(lag);
                    add(&mut own.1, rate);
                    add(&mut group.rate, rate);
                    if let Some(topic) = metrics.topics.get_mut(topic) {
                        topic.lag = topic.lag.saturating_add(lag);
                        add(&mut topic.consumed, rate);
                    }
                }
            }
            metrics.groups.insert(name.clone(), group);
        }
        for finding in findings.filter(|finding| finding.about == SubjectKind::Group) {
            if let Some(group) = metrics.groups.get_mut(&finding.name) {
                group.finding.get_or_insert((finding.level, finding.kind));
            }
        }
        metrics.follow(last, snapshot.time.0);
        metrics
    }

    /// Adds all that depends on earlier measurements.
    fn follow(&mut self, last: &Self, now: i64) {
        let mut point = MetricsSample::default();
        let earlier = last.history.since(now - LAG_GROWTH_WINDOW_MS).filter(|(at, _)| *at < now);
        for (name, group) in &mut self.groups {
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

    fn with(clients: &[&str], last: &GroupMetrics) -> GroupMetrics {
        let client = |id: &&str| {
            (id.to_string(), Connection { client_id: id.to_string(), ..Connection::default() })
        };
        let mut group = GroupMetrics {
            connected: clients.iter().map(client).collect(),
            ..GroupMetrics::default()
        };
        group.note_gone(last, 0);
        group
    }

    #[test]
    fn a_client_is_gone_until_another_takes_its_place() {
        let one = with(&["a"], &with(&["a", "b"], &GroupMetrics::default()));
        assert_eq!(with(&["a"], &one).gone[0].0.client_id, "b");
        assert!(with(&["a", "c"], &one).gone.is_empty());
    }

    #[test]
    fn only_a_lag_that_shrinks_ends() {
        let time = |lag, grow| {
            GroupMetrics { lag: Some(lag), grow, rate: Some(10.0), ..GroupMetrics::default() }
                .caught_up_in()
        };
        assert_eq!((time(50.0, None), time(900.0, None)), (Some(0.0), None));
        assert_eq!(time(900.0, Some(-3.0)), Some(300.0));
        assert_eq!(time(900.0, Some(0.0)), Some(f64::INFINITY));
    }
}
