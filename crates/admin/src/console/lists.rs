//! The first page and the long lists. They are searched, sorted and cut into pages here, so that a
//! browser never gets ten thousand rows.

use serde_json::{Value, json};
use skua_cluster::access;
use skua_cluster::client::ClusterClient;
use skua_cluster::findings::catalogue::{ACCESS_DIFFERS, SubjectKind};
use skua_cluster::findings::{Finding, Severity, Thresholds, first_of_each_code};

use super::metrics::{ClusterMetrics, GroupMetrics, TopicMetrics};
use super::{LatestMeasurements, QueryParams};

/// Rows on a page.
const PAGE_SIZE: usize = 50;
/// Maximum number of names of each kind that a search suggests.
const SUGGESTIONS_MAX: usize = 8;

/// The first findings of each code for this visitor. Only a visitor who may list users sees their names.
async fn shown<'a>(
    cluster: &ClusterClient,
    seen: &LatestMeasurements,
    findings: impl Iterator<Item = &'a (Finding, i64)>,
) -> Vec<Value> {
    let names_users = |finding: &Finding| finding.code() == ACCESS_DIFFERS.code;
    let mut is_shown = first_of_each_code();
    let mut findings: Vec<_> = findings.filter(|(finding, _)| is_shown(finding)).cloned().collect();
    let mut sees_users = findings.iter().any(|(finding, _)| finding.all().any(names_users));
    for node in seen.health.nodes.iter().filter(|node| node.silent.is_none()) {
        sees_users = sees_users && access::users_at(cluster, &node.addr).await.is_ok();
    }
    findings.retain_mut(|(finding, _)| {
        finding.related.retain(|related| sees_users || !names_users(related));
        sees_users || !names_users(finding)
    });
    let row = |(finding, since): (Finding, i64)| {
        let group =
            seen.metrics.groups.get(&finding.name).filter(|_| finding.about == SubjectKind::Group);
        let mut row = finding.json();
        row["since"] = json!(since);
        row["group"] = group.map(|of| group_row(&seen.metrics, &finding.name, of)).into();
        row
    };
    findings.into_iter().map(row).collect()
}

/// The findings of one group, topic or broker name.
pub(crate) async fn findings(
    cluster: &ClusterClient,
    seen: &LatestMeasurements,
    asked: &QueryParams,
) -> Value {
    let about = match &*asked.kind {
        "group" => SubjectKind::Group,
        "topic" => SubjectKind::Topic,
        _ => SubjectKind::Broker,
    };
    shown(cluster, seen, seen.health.concerning(about, &asked.name)).await.into()
}

pub(crate) async fn overview(
    cluster: &ClusterClient,
    seen: &LatestMeasurements,
    user: Option<&str>,
) -> Value {
    let LatestMeasurements { health, metrics, .. } = seen;
    let findings = || health.findings.iter().map(|(finding, _)| finding);
    let count = |level| findings().filter(|finding| finding.level == level).count();
    let groups = || metrics.groups.values().filter(|group| !group.system);
    let past = &health.history;
    json!({
        "time": health.time,
        "user": user,
        "problems": count(Severity::Critical),
        "warnings": count(Severity::Warning),
        "findings": shown(cluster, seen, health.findings.iter()).await,
        "complete": !findings().flat_map(Finding::all).any(Finding::is_about_unknown),
        "lagLimit": Thresholds::default().lag_messages,
        "nameServers": health.name_servers,
        "nodes": health.nodes,
        "groups": groups().count(),
        "troubled": groups().filter(|group| group.finding.is_some()).count(),
        "dead": groups().filter_map(|group| group.letters).map(|it| it.new.unwrap_or(it.kept)).sum::<i64>(),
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

pub(crate) fn find(seen: &LatestMeasurements, asked: &QueryParams) -> Value {
    let fits = search(&asked.search);
    let best = |mut names: Vec<(bool, &String)>| {
        names.retain(|(_, name)| fits(name));
        names.sort_by_key(|(system, name)| (*system, name.len()));
        json!(names.iter().take(SUGGESTIONS_MAX).map(|(_, name)| name).collect::<Vec<_>>())
    };
    let ClusterMetrics { topics, groups, .. } = &seen.metrics;
    json!({
        "topics": best(topics.iter().map(|(name, topic)| (topic.system, name)).collect()),
        "groups": best(groups.iter().map(|(name, group)| (group.system, name)).collect()),
    })
}

pub(crate) fn topics(seen: &LatestMeasurements, asked: &QueryParams) -> Value {
    let rows = seen.metrics.topics.iter().filter(|(_, topic)| {
        (asked.system || !topic.system) && (asked.kind.is_empty() || asked.kind == topic.kind)
    });
    let rows = sorted(rows, asked, |topic| match &*asked.sort {
        "out" => topic.consumed,
        "lag" => Some(topic.lag as f64),
        "kept" => topic.kept,
        "last" => Some(topic.last as f64),
        "queues" => Some(topic.queues as f64),
        "bytes" => topic.bytes.map(|bytes| bytes as f64),
        "bytesIn" => topic.bytes_per_second,
        _ => topic.sent,
    });
    paged(&rows, asked.page, |(name, topic)| topic_row(&seen.metrics, name, topic))
}

pub(crate) fn groups(seen: &LatestMeasurements, asked: &QueryParams) -> Value {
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

pub(crate) fn topic_row(metrics: &ClusterMetrics, name: &str, topic: &TopicMetrics) -> Value {
    let mut row = json!(topic);
    row["name"] = name.into();
    row["trend"] = metrics.history.line(|point| Some(point.rates(name)?[0])).into();
    row
}

pub(crate) fn group_row(metrics: &ClusterMetrics, name: &str, group: &GroupMetrics) -> Value {
    let mut row = json!(group);
    row["name"] = name.into();
    row["trend"] = metrics.history.line(|point| point.lag_of(name)).into();
    // JSON has no infinity.
    row["caughtUp"] = group.caught_up_in().map(|s| if s.is_finite() { s } else { -1.0 }).into();
    row["gone"] = group.gone.len().into();
    row["goneAt"] = group.gone.first().map(|(_, at)| *at).into();
    row["finding"] = json!(group.finding.map(|(level, kind)| {
        json!({ "level": level, "code": kind.code, "label": kind.label })
    }));
    row
}

/// The rows that the search finds, the greatest value first. `rows` must be sorted by name.
fn sorted<'a, T>(
    rows: impl Iterator<Item = (&'a String, &'a T)>,
    asked: &QueryParams,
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
pub(crate) fn search(words: &str) -> impl Fn(&str) -> bool {
    let words: Vec<String> = words.split_whitespace().map(str::to_lowercase).collect();
    move |text| {
        let text = text.to_lowercase();
        words.iter().all(|word| text.contains(word))
    }
}

/// The rows of page `page`, which counts from 0, and the total number of rows.
pub(crate) fn paged<T>(all: &[T], page: usize, row: impl Fn(&T) -> Value) -> Value {
    let page = page.min(all.len().saturating_sub(1) / PAGE_SIZE);
    let rows: Vec<_> = all.iter().skip(page * PAGE_SIZE).take(PAGE_SIZE).map(row).collect();
    json!({ "total": all.len(), "page": page, "pageSize": PAGE_SIZE, "rows": rows })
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
