//! The findings and the state of each broker, from one snapshot and the one before it.

use std::collections::HashMap;

use serde::Serialize;
use skua_cluster::findings::catalogue::SubjectKind;
use skua_cluster::findings::{self, Finding, Thresholds};
use skua_cluster::survey::{BrokerSnapshot, ClusterSnapshot};
use skua_protocol::body::LostBroker;

use super::history::{CounterRate, TimeSeries, add};

#[derive(Default)]
pub(crate) struct ClusterHealth {
    pub time: i64,
    /// Each finding with the time at which it was first seen.
    pub findings: Vec<(Finding, i64)>,
    /// Each name server, and whether it answers.
    pub name_servers: Vec<(String, bool)>,
    pub nodes: Vec<BrokerNode>,
    pub history: TimeSeries<TrafficSample>,
}

#[derive(Default)]
pub(crate) struct TrafficSample {
    pub sent: Option<f64>,
    pub delivered: Option<f64>,
    pub behind: Option<f64>,
    pub disk: Option<f64>,
}

/// One process of a broker.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BrokerNode {
    pub cluster: String,
    pub name: String,
    pub id: i64,
    pub addr: String,
    /// Since when it does not answer.
    pub silent: Option<i64>,
    version: Option<String>,
    /// Its group elects the master.
    elects: bool,
    #[serde(rename = "in")]
    sent: Option<f64>,
    #[serde(rename = "out")]
    delivered: Option<f64>,
    /// Percent of the disk that are used, and at which sends are refused.
    disk: Option<f64>,
    disk_limit: u8,
    /// Above this percent, messages are deleted before they expire.
    deletes_above: Option<u8>,
    /// Seconds until the first of these limits.
    full_in: Option<u64>,
    /// Bytes of the master's log that this slave lacks.
    behind: Option<f64>,
    #[serde(skip)]
    rates: Option<[CounterRate; 2]>,
}

impl BrokerNode {
    fn of(snapshot: &ClusterSnapshot, broker: &BrokerSnapshot, last: Option<&Self>) -> Self {
        let node = Self {
            cluster: broker.key.cluster.clone(),
            name: broker.key.name.clone(),
            id: broker.key.id,
            addr: broker.addr.clone(),
            ..Self::default()
        };
        let Ok(answer) = &broker.answer else { return node.silenced(last, snapshot.time.0) };
        let rates = [0, 1].map(|at| {
            let last = last.and_then(|last| Some(last.rates?[at]));
            CounterRate::after(
                last.as_ref(),
                answer.message_totals()[at].unwrap_or(0),
                answer.asked_at.0,
            )
        });
        let disk = answer.retention().unwrap_or_default();
        Self {
            version: answer.version(),
            elects: answer.elects() || answer.has_controller(),
            sent: rates[0].known(),
            delivered: rates[1].known(),
            disk: disk.used_percent.map(f64::from),
            disk_limit: disk.refused_above_percent,
            deletes_above: disk.early_above_percent,
            full_in: disk.early_in_seconds.or(disk.refused_in_seconds),
            behind: snapshot.behind(broker).map(|bytes| bytes as f64),
            rates: Some(rates),
            ..node
        }
    }

    fn lost(lost: &LostBroker, last: Option<&Self>, now: i64) -> Self {
        let (cluster, name) = (lost.cluster.clone(), lost.broker_name.clone());
        let node = Self {
            cluster,
            name,
            id: lost.broker_id,
            addr: lost.address.clone(),
            ..Self::default()
        };
        node.silenced(last, now.saturating_sub(lost.millis))
    }

    fn silenced(self, last: Option<&Self>, since: i64) -> Self {
        let silent = last.and_then(|last| last.silent).or(Some(since));
        let version = last.and_then(|last| last.version.clone());
        Self { silent, version, elects: last.is_some_and(|last| last.elects), ..self }
    }
}

impl ClusterHealth {
    pub(crate) fn after(last: &Self, snapshot: &ClusterSnapshot) -> Self {
        let now = snapshot.time.0;
        let known = |addr: &str| last.nodes.iter().find(|node| node.addr == addr);
        let mut nodes: Vec<BrokerNode> = snapshot
            .brokers
            .iter()
            .map(|of| BrokerNode::of(snapshot, of, known(&of.addr)))
            .collect();
        let lost = snapshot.lost.iter().filter(|lost| !lost.address.is_empty());
        nodes.extend(lost.map(|lost| BrokerNode::lost(lost, known(&lost.address), now)));
        nodes.sort_by_key(|node| (node.cluster.clone(), node.name.clone(), node.id, node.silent));
        let mut point = TrafficSample::default();
        for node in &nodes {
            add(&mut point.sent, node.sent.filter(|_| node.id == 0));
            add(&mut point.delivered, node.delivered);
        }
        point.behind = nodes.iter().filter_map(|node| node.behind).reduce(f64::max);
        point.disk = nodes.iter().filter_map(|node| node.disk).reduce(f64::max);
        let first: HashMap<_, _> =
            last.findings.iter().map(|(old, since)| ((old.code(), old.of()), *since)).collect();
        let dated = |finding: Finding| {
            let since = first.get(&(finding.code(), finding.of())).copied();
            (finding, since.unwrap_or(now))
        };
        let findings = findings::examine(snapshot, &Thresholds::default());
        let name_servers = snapshot.name_servers.iter();
        Self {
            time: now,
            findings: findings.into_iter().map(dated).collect(),
            name_servers: name_servers.map(|of| (of.addr.clone(), of.registry.is_ok())).collect(),
            nodes,
            history: last.history.with(now, point),
        }
    }

    /// The findings for the page of a group, a topic or a broker name. A group or a topic can have
    /// further problems at each broker that could not be checked.
    pub(crate) fn concerning(
        &self,
        about: SubjectKind,
        name: &str,
    ) -> impl Iterator<Item = &(Finding, i64)> {
        self.findings.iter().filter(move |(finding, _)| {
            finding.concerns(about, name)
                || (about != SubjectKind::Broker && finding.all().any(Finding::is_about_unknown))
        })
    }
}
