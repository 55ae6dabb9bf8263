//! The page of a topic, and how topics are created, changed and deleted.

use serde::Deserialize;
use serde_json::{Value, json};
use skua_cluster::client::ClusterClient;
use skua_cluster::deletion::Deletion;
use skua_cluster::failure::AdminError;
use skua_cluster::survey::kind_of;
use skua_cluster::topics::{
    self, TopicAtBroker, TopicChange, TopicCreation, max_rate, messages_in,
};
use skua_protocol::body::TopicConfig;
use skua_protocol::names::{MESSAGE_TYPE, SEND_LIMIT_ATTRIBUTE};

use super::lists::{group_row, topic_row};
use super::metrics::TopicMetrics;
use super::{DeleteRequest, LatestMeasurements, changed_meanwhile};

const QUEUES_MAX: i32 = 4096;
/// Maximum number of groups on the page of a topic, those with the most lag.
const LISTED_GROUPS_MAX: usize = 200;

/// The topic at all its brokers, except those of `without`.
pub(crate) async fn parts(
    cluster: &ClusterClient,
    name: &str,
    without: &[String],
) -> Result<Vec<TopicAtBroker>, AdminError> {
    let mut brokers = cluster.route(name).await?.broker_datas;
    brokers.retain(|broker| !without.contains(&broker.broker_name));
    topics::read(cluster, name, &brokers).await
}

pub(crate) fn queues(parts: &[TopicAtBroker]) -> Vec<Value> {
    let queues = parts.iter().flat_map(|part| &part.stats.offset_table);
    let rows = queues.map(|(queue, at)| {
        json!({
            "broker": queue.broker_name,
            "id": queue.queue_id,
            "min": at.min_offset,
            "max": at.max_offset,
            "last": at.last_update_timestamp,
        })
    });
    rows.collect()
}

fn settings(parts: &[TopicAtBroker]) -> Value {
    let rows = parts.iter().map(|TopicAtBroker { broker, config, .. }| {
        json!({
            "broker": broker,
            "read": config.read_queue_nums,
            "write": config.write_queue_nums,
            "perm": config.perm,
            "maxRate": max_rate(config),
            "kind": kind_of(config.attributes.get(MESSAGE_TYPE), config.order),
            "attributes": config.attributes,
        })
    });
    rows.collect()
}

pub(crate) async fn show(
    cluster: &ClusterClient,
    seen: &LatestMeasurements,
    name: &str,
) -> Result<Value, AdminError> {
    let metrics = &seen.metrics;
    let parts = parts(cluster, name, &metrics.without).await?;
    let groups = metrics.groups.iter();
    let mut readers: Vec<_> = groups.filter_map(|of| Some((of, of.1.topics.get(name)?))).collect();
    readers.sort_by_key(|(_, (lag, _))| -lag);
    let groups = readers.iter().take(LISTED_GROUPS_MAX).map(|((name, group), (lag, rate))| {
        let mut row = group_row(metrics, name, group);
        (row["lag"], row["rate"]) = (json!(lag), json!(rate));
        row
    });
    Ok(json!({
        "row": topic_row(metrics, name, metrics.topics.get(name).unwrap_or(&TopicMetrics::default())),
        "times": metrics.history.times(),
        "out": metrics.history.line(|point| Some(point.rates(name)?[1])),
        "readers": readers.len(),
        "groups": groups.collect::<Vec<_>>(),
        "queues": queues(&parts),
        "settings": settings(&parts),
    }))
}

fn check_queues(queues: i32) -> Result<i32, AdminError> {
    match queues {
        1..=QUEUES_MAX => Ok(queues),
        _ => Err(AdminError::other(format!("a topic has 1 to {QUEUES_MAX} queues, not {queues}"))),
    }
}

#[derive(Deserialize)]
pub(crate) struct CreateTopicRequest {
    name: String,
    cluster: String,
    queues: i32,
    perm: i32,
    kind: Option<String>,
}

/// Creates a topic on every master of a cluster, unless one of them has it.
pub(crate) async fn create(
    cluster: &ClusterClient,
    new: CreateTopicRequest,
) -> Result<Value, AdminError> {
    let name = &new.name;
    let mut config = TopicConfig::new(name, check_queues(new.queues)?, new.perm);
    config.attributes.extend(new.kind.map(|kind| (MESSAGE_TYPE.to_owned(), kind)));
    let brokers = cluster.brokers_of(&new.cluster).await?;
    let creation = TopicCreation::prepare(cluster, &brokers, name).await?;
    if creation.exists() {
        return Err(AdminError::other(format!("the topic {name} exists, and was not changed")));
    }
    Ok(json!({ "brokers": creation.run(&config).await?.len() }))
}

/// A value that is missing stays as it is, because brokers can have different ones.
#[derive(Deserialize)]
pub(crate) struct AlterTopicRequest {
    name: String,
    read: Option<i32>,
    write: Option<i32>,
    perm: Option<i32>,
    /// Most messages per second at each broker; 0 removes the limit.
    #[serde(rename = "maxRate")]
    max_rate: Option<u32>,
    /// Only tell the effect.
    #[serde(default)]
    dry: bool,
    /// The settings that the visitor saw.
    #[serde(default)]
    old: Value,
}

pub(crate) async fn change(
    cluster: &ClusterClient,
    change: AlterTopicRequest,
) -> Result<Value, AdminError> {
    let read = change.read.map(check_queues).transpose()?;
    let write = change.write.map(check_queues).transpose()?;
    let brokers = cluster.route(&change.name).await?.broker_datas;
    let prepared = TopicChange::prepare(cluster, &brokers, &change.name).await?;
    let (mut queues, mut messages) = (0, 0_i64);
    for part in &prepared.parts {
        let lost = read.unwrap_or(i32::MAX)..part.config.read_queue_nums.get();
        queues += lost.len();
        messages = messages.saturating_add(messages_in(&part.stats, &lost));
    }
    let old = settings(&prepared.parts);
    if !change.dry {
        if change.old != old {
            return Err(changed_meanwhile(&change.name));
        }
        let changed = |part: &TopicAtBroker| {
            let mut config = part.config.clone();
            config.read_queue_nums = read.map_or(config.read_queue_nums, Into::into);
            config.write_queue_nums = write.map_or(config.write_queue_nums, Into::into);
            config.perm = change.perm.unwrap_or(config.perm);
            match change.max_rate {
                None => None,
                Some(0) => config.attributes.remove(SEND_LIMIT_ATTRIBUTE),
                Some(rate) => {
                    config.attributes.insert(SEND_LIMIT_ATTRIBUTE.into(), rate.to_string())
                }
            };
            config
        };
        prepared.run(&Vec::from_iter(prepared.parts.iter().map(changed))).await?;
    }
    Ok(json!({ "old": old, "lostQueues": queues, "lostMessages": messages }))
}

pub(crate) async fn delete(
    cluster: &ClusterClient,
    deletion: DeleteRequest,
) -> Result<Value, AdminError> {
    let name = deletion.confirmed()?;
    let brokers = cluster.route(name).await?.broker_datas;
    Deletion::in_clusters(cluster, &brokers).await?.topic(name).await?;
    Ok(json!({}))
}
