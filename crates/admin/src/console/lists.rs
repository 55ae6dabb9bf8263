//! The first page and the long lists. They are searched, sorted and cut into pages here, so that a
//! browser never gets ten thousand rows.

use serde_json::{Value, json};
use skua_protocol::request::AuthListUser;

use super::metrics::{Group, Metrics, Topic};
use super::{Asked, Seen};
use crate::client::Cluster;
use crate::doctor::rules::{Bounds, Finding, Level};

/// Rows on a page.
const PAGE: usize = 50;
/// Most names of each kind that a search suggests.
const SUGGESTED: usize = 8;
/// The finding that names users and their rules.
const ABOUT_ACCESS: &str = "access-differs";

pub async fn overview(cluster: &Cluster, seen: &Seen, asked: &Asked, user: Option<&str>) -> Value {
    let Seen { health, metrics } = seen;
    let limit = asked.limit.unwrap_or(Bounds::default().lag_messages) as f64;
    let mut sees_users = health.findings.iter().any(|(finding, _)| finding.code == ABOUT_ACCESS);
    for node in health.nodes.iter().filter(|node| node.silent.is_none()) {
        sees_users =
            sees_users && cluster.broker(&node.addr, &AuthListUser { filter: None }).await.is_ok();
    }
    let group = |of: &Finding| metrics.groups.get(&of.of).filter(|_| of.code.starts_with("group-"));
    let lag = |of: &Finding| group(of).and_then(|group| group.lag);
    let differing = metrics.groups.iter().filter_map(|(name, group)| {
        let since = group.differs?;
        let finding = Finding {
            level: Level::Warning,
            code: "subscriptions-differ",
            of: name.clone(),
            what: "some messages may reach none of the clients".into(),
            advice: "give all clients the same subscription".into(),
        };
        Some((finding, since))
    });
    let differing: Vec<_> = differing.collect();
    let mut findings: Vec<_> = health.findings.iter().chain(&differing).collect();
    findings.retain(|(finding, _)| match finding.code {
        "group-lags" => lag(finding) > Some(limit),
        ABOUT_ACCESS => sees_users,
        _ => true,
    });
    findings.sort_by_cached_key(|(of, _)| (of.level, -lag(of).unwrap_or(limit) as i64));
    let count = |level| findings.iter().filter(|(finding, _)| finding.level == level).count();
    let shown = findings.iter().take(PAGE).map(|(finding, since)| {
        let mut row = json!(finding);
        row["since"] = json!(since);
        row["group"] = group(finding).map(|of| group_row(metrics, &finding.of, of)).into();
        row
    });
    let groups = || metrics.groups.values().filter(|group| !group.system);
    let past = &health.history;
    json!({
        "time": health.time,
        "user": user,
        "problems": count(Level::Critical),
        "warnings": count(Level::Warning),
        "findings": shown.collect::<Vec<_>>(),
        "nameServers": health.name_servers,
        "nodes": health.nodes,
        "groups": groups().count(),
        "lagging": groups().filter(|group| group.lag > Some(limit)).count(),
        "dead": groups().filter_map(|group| group.dead).sum::<f64>(),
        "without": metrics.without,
        "times": past.times(),
        "in": past.line(|point| point.sent),
        "out": past.line(|point| point.delivered),
        "behind": past.line(|point| point.behind),
        "disk": past.line(|point| point.disk),
        "lagTimes": metrics.history.times(),
        "lag": metrics.history.line(|point| point.lag),
    })
}

pub fn find(seen: &Seen, asked: &Asked) -> Value {
    let fits = search(&asked.search);
    let best = |mut names: Vec<(bool, &String)>| {
        names.retain(|(_, name)| fits(name));
        names.sort_by_key(|(system, name)| (*system, name.len()));
        json!(names.iter().take(SUGGESTED).map(|(_, name)| name).collect::<Vec<_>>())
    };
    let Metrics { topics, groups, .. } = &*seen.metrics;
    json!({
        "topics": best(topics.iter().map(|(name, topic)| (topic.system, name)).collect()),
        "groups": best(groups.iter().map(|(name, group)| (group.system, name)).collect()),
    })
}

pub fn topics(seen: &Seen, asked: &Asked) -> Value {
    let rows = seen.metrics.topics.iter().filter(|(_, topic)| {
        (asked.system || !topic.system) && (asked.kind.is_empty() || asked.kind == topic.kind)
    });
    let rows = sorted(rows, asked, |topic| match &*asked.sort {
        "out" => topic.consumed,
        "lag" => Some(topic.lag as f64),
        "kept" => topic.kept,
        "last" => Some(topic.last as f64),
        "queues" => Some(topic.queues.into()),
        _ => topic.sent,
    });
    paged(&rows, asked.page, |(name, topic)| topic_row(&seen.metrics, name, topic))
}

pub fn groups(seen: &Seen, asked: &Asked) -> Value {
    let rows = seen.metrics.groups.iter().filter(|(_, group)| {
        (asked.system || !group.system) && (asked.kind != "dead" || group.dead > Some(0.0))
    });
    let rows = sorted(rows, asked, |group| match &*asked.sort {
        "grow" => group.grow,
        "caughtUp" => group.caught_up_in(),
        "rate" => group.rate,
        "clients" => group.clients.map(|clients| clients as f64),
        "dead" => group.dead,
        _ => group.lag,
    });
    paged(&rows, asked.page, |(name, group)| group_row(&seen.metrics, name, group))
}

pub fn topic_row(metrics: &Metrics, name: &str, topic: &Topic) -> Value {
    let mut row = json!(topic);
    row["name"] = name.into();
    row["trend"] = metrics.history.line(|point| Some(point.rates(name)?[0])).into();
    row
}

pub fn group_row(metrics: &Metrics, name: &str, group: &Group) -> Value {
    let mut row = json!(group);
    row["name"] = name.into();
    row["trend"] = metrics.history.line(|point| point.lag_of(name)).into();
    // JSON has no infinity.
    row["caughtUp"] = group.caught_up_in().map(|s| if s.is_finite() { s } else { -1.0 }).into();
    row["gone"] = group.gone.len().into();
    row["goneAt"] = group.gone.first().map(|(_, at)| *at).into();
    row["paused"] = (!group.config.consume_enable).into();
    row
}

/// The rows that the search finds, the greatest value first. `rows` must be sorted by name.
fn sorted<'a, T>(
    rows: impl Iterator<Item = (&'a String, &'a T)>,
    asked: &Asked,
    value: impl Fn(&T) -> Option<f64>,
) -> Vec<(&'a String, &'a T)> {
    let fits = search(&asked.search);
    let mut rows: Vec<_> = rows.filter(|(name, _)| fits(name)).collect();
    let value = |row| value(row).unwrap_or(f64::NEG_INFINITY);
    match (&*asked.sort, asked.up) {
        ("name", true) => {}
        ("name", false) => rows.reverse(),
        (_, true) => rows.sort_by(|a, b| value(a.1).total_cmp(&value(b.1))),
        (_, false) => rows.sort_by(|a, b| value(b.1).total_cmp(&value(a.1))),
    }
    rows
}

/// Tells whether a text has all the words, in upper or lower case.
pub fn search(words: &str) -> impl Fn(&str) -> bool {
    let words: Vec<String> = words.split_whitespace().map(str::to_lowercase).collect();
    move |text| {
        let text = text.to_lowercase();
        words.iter().all(|word| text.contains(word))
    }
}

/// The rows of page `page`, which counts from 0, and the total number of rows.
pub fn paged<T>(all: &[T], page: usize, row: impl Fn(&T) -> Value) -> Value {
    let page = page.min(all.len().saturating_sub(1) / PAGE);
    let rows: Vec<_> = all.iter().skip(page * PAGE).take(PAGE).map(row).collect();
    json!({ "total": all.len(), "page": page, "pageSize": PAGE, "rows": rows })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_their_rows_and_the_last_one_what_is_left() {
        let all: Vec<usize> = (0..10_020).collect();
        let page = |number| paged(&all, number, |row| json!(row));
        assert_eq!(page(200)["rows"].as_array().map(Vec::len), Some(20));
        assert_eq!((&page(3)["total"], &page(3)["rows"][0]), (&json!(10_020), &json!(150)));
        assert_eq!(page(usize::MAX), page(200));
    }

    #[test]
    fn a_search_finds_all_its_words_in_either_case() {
        assert!(search("paid ORDER")("OrderPaid") && search("")("x"));
        assert!(!search("order refund")("OrderPaid"));
    }
}
