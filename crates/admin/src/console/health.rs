//! The doctor's findings and the state of each broker.

use std::collections::HashMap;

use serde::Serialize;

use super::history::{HOUR_MS, History, Rate, add};
use crate::client::Cluster;
use crate::doctor::facts::Broker;
use crate::doctor::gather;
use crate::doctor::rules::{self, Bounds, Finding, Level};
use crate::time;

#[derive(Default)]
pub struct Health {
    pub time: i64,
    /// Each finding with the time at which it was first seen.
    pub findings: Vec<(Finding, i64)>,
    /// Each name server, and whether it answers.
    pub name_servers: Vec<(String, bool)>,
    pub nodes: Vec<Node>,
    pub history: History<Point>,
}

#[derive(Default)]
pub struct Point {
    pub sent: Option<f64>,
    pub delivered: Option<f64>,
    pub behind: Option<f64>,
    pub disk: Option<f64>,
}

/// One process of a broker.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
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
    disk_limit: f64,
    /// Seconds until that limit.
    full_in: Option<f64>,
    /// Bytes of the master's log that this slave lacks.
    behind: Option<f64>,
    #[serde(skip)]
    log_end: Option<f64>,
    #[serde(skip)]
    rates: Option<[Rate; 2]>,
}

impl Node {
    fn of(broker: &Broker, last: Option<&Self>, now: i64) -> Self {
        let node = Self {
            cluster: broker.key.cluster.clone(),
            name: broker.key.name.clone(),
            id: broker.key.id,
            addr: broker.addr.clone(),
            ..Self::default()
        };
        let Ok(answer) = &broker.answer else { return last.unwrap_or(&node).silenced(now) };
        let rates = [(0, "msgPutTotalTodayNow"), (1, "msgGetTotalTodayNow")].map(|(at, key)| {
            let last = last.and_then(|last| Some(last.rates?[at]));
            Rate::after(last.as_ref(), answer.number(key).unwrap_or(0.0) as i64, answer.asked_at.0)
        });
        let ratio = answer.number("commitLogDiskRatio").filter(|ratio| *ratio >= 0.0);
        let limit = answer.setting("diskSpaceWarningLevelRatio").and_then(|text| text.parse().ok());
        let disk_limit = limit.unwrap_or(90.0);
        let is_on = |key| answer.setting(key) == Some("true");
        Self {
            version: answer.runtime.get("brokerVersionDesc").cloned(),
            elects: is_on("enableDLegerCommitLog") || is_on("enableControllerMode"),
            sent: rates[0].known(),
            delivered: rates[1].known(),
            disk: ratio.map(|ratio| (ratio * 100.0).round()),
            disk_limit,
            full_in: ratio.and_then(|ratio| rules::seconds_left(answer, ratio, disk_limit / 100.0)),
            log_end: answer.number("commitLogMaxOffset"),
            rates: Some(rates),
            ..node
        }
    }

    fn silenced(&self, now: i64) -> Self {
        let silent = self.silent.or(Some(now));
        Self { silent, sent: None, delivered: None, disk: None, full_in: None, ..self.clone() }
    }
}

impl Health {
    pub async fn after(last: &Self, cluster: &Cluster) -> Self {
        let name_servers = cluster.name_servers().unwrap_or_default().to_vec();
        let facts = gather::facts_through(cluster, name_servers, &[]).await;
        // Each visitor has a limit for the lag, so the page drops the findings below it.
        let mut findings = rules::examine(&facts, &Bounds { lag_messages: 0, ..Bounds::default() });
        let now = time::now().0;
        let known = |addr: &str| last.nodes.iter().find(|node| node.addr == addr);
        let mut nodes: Vec<Node> =
            facts.brokers.iter().map(|of| Node::of(of, known(&of.addr), now)).collect();
        // Name servers forget a broker that has stopped, so the doctor cannot miss it.
        for old in last.nodes.iter().filter(|old| old.silent.is_none_or(|at| now - at < HOUR_MS)) {
            let moved = |new: &Node| {
                known(&new.addr).is_none() && (&new.name, new.id) == (&old.name, old.id)
            };
            if !nodes.iter().any(|new| new.addr == old.addr || moved(new)) {
                nodes.push(old.silenced(now));
                findings.push(Finding {
                    level: Level::Critical,
                    code: "broker-gone",
                    of: format!("{}:{}", old.name, old.id),
                    what: format!("the broker at {} is no longer registered", old.addr),
                    advice: "start it again; if you removed it, this ends after an hour".into(),
                });
            }
        }
        nodes.sort_by_key(|node| (node.cluster.clone(), node.name.clone(), node.id));
        let leads = |node: &Node| node.id == 0 && node.silent.is_none();
        let masters = nodes.iter().filter(|node| leads(node));
        let ends: HashMap<_, _> = masters.map(|node| (node.name.clone(), node.log_end)).collect();
        let mut point = Point::default();
        for node in &mut nodes {
            let end = ends.get(&node.name).copied().flatten().filter(|_| !leads(node));
            node.behind = end.zip(node.log_end).map(|(end, own)| (end - own).max(0.0));
            add(&mut point.sent, node.sent.filter(|_| leads(node)));
            add(&mut point.delivered, node.delivered);
        }
        point.behind = nodes.iter().filter_map(|node| node.behind).reduce(f64::max);
        point.disk = nodes.iter().filter_map(|node| node.disk).reduce(f64::max);
        findings.sort();
        let first: HashMap<_, _> =
            last.findings.iter().map(|(old, since)| ((old.code, old.of.clone()), *since)).collect();
        let dated = |finding: Finding| {
            let since = first.get(&(finding.code, finding.of.clone())).copied();
            (finding, since.unwrap_or(now))
        };
        let name_servers = facts.name_servers.iter().map(|of| (of.addr.clone(), of.seen.is_ok()));
        Self {
            time: now,
            findings: findings.into_iter().map(dated).collect(),
            name_servers: name_servers.collect(),
            nodes,
            history: last.history.with(now, point),
        }
    }
}
