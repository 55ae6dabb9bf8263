//! Finds the brokers at which nobody reads a topic that a group reads at other brokers. Such a broker
//! often has no offsets of the group, and so it tells no lag.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::body::{GroupSummary, PERM_READ, TopicConfig, TopicProgress};
use skua_protocol::names::{self, MASTER_ID};

use super::broker_query::BrokerQuery;
use super::snapshot::{
    BrokerEntry, ClusterSnapshot, GroupSnapshot, QueryKind, TopicOnBroker, UnconsumedTopic,
};
use super::summaries;
use crate::client::several;

/// A client has reached all brokers after this time, because it sends a heartbeat every 30 s.
const CLIENT_UPTIME_MS_MIN: i64 = 40_000;

/// The topics that a group reads with clients that have had the time to reach all brokers.
fn settled_topics(group: &GroupSnapshot) -> BTreeSet<&str> {
    let settled = group
        .summary()
        .filter(|it| !group.is_system && it.connected_millis > Some(CLIENT_UPTIME_MS_MIN));
    let topics = settled.flat_map(|summary| &summary.topics).map(|progress| &*progress.topic);
    topics.filter(|topic| !names::is_of_group(topic)).collect()
}

/// True if the group surely has no client at this broker, and has got nothing from it.
fn is_absent(group: &GroupSnapshot, broker: &str) -> bool {
    group.parts.iter().filter(|part| part.source.key.name == broker).all(
        |BrokerEntry { summary, at, .. }| {
            let is_idle = summary.recent.deliveries == 0 && summary.per_second == 0.0;
            at.is_some() && is_idle && summary.clients.as_ref().is_some_and(Vec::is_empty)
        },
    )
}

/// Adds the topics that [`fill`] needs to a survey of groups. Asks nothing if each group has clients
/// at all brokers.
pub(super) async fn add_topics(visits: &[BrokerQuery<'_>], snapshot: &mut ClusterSnapshot) {
    let mut wanted = BTreeMap::<&str, BTreeSet<usize>>::new();
    for group in snapshot.groups.values() {
        for topic in settled_topics(group) {
            for at in (0..visits.len()).filter(|at| is_absent(group, &visits[*at].source.key.name))
            {
                wanted.entry(topic).or_default().insert(at);
            }
        }
    }
    let asked = wanted.into_iter().map(|(topic, all)| async move {
        let mut parts = Vec::new();
        let Ok(route) = visits[0].cluster.route(topic).await else { return parts };
        for visit in all.into_iter().map(|at| &visits[at]) {
            let own = route.queue_datas.iter().find(|it| it.broker_name == visit.source.key.name);
            if let Some(own) = own {
                parts.push(summaries::topic_of(visit, TopicConfig::new(topic, 1, own.perm)).await);
            }
        }
        parts
    });
    let parts: Vec<Vec<TopicOnBroker>> = several(asked.collect::<Vec<_>>()).await;
    for part in parts.into_iter().flatten() {
        snapshot.topics.entry(part.summary.topic.clone()).or_default().parts.push(part);
    }
}

/// Fills [`ClusterSnapshot::unread`]. Messages without an offset of the group become a part of its lag.
pub fn fill(snapshot: &mut ClusterSnapshot) {
    let gaps = snapshot.gaps.iter().filter(|gap| gap.check == QueryKind::Groups);
    // The clients of a broker that has just started are not back yet.
    let new = snapshot.answers().filter(|(broker, answer)| {
        let times = answer.status.clock.zip(answer.status.started_at);
        broker.is_master()
            && times.is_some_and(|(now, start)| now.saturating_sub(start) < CLIENT_UPTIME_MS_MIN)
    });
    let unknown: BTreeSet<String> = gaps
        .map(|gap| &gap.source.key)
        .chain(new.map(|(it, _)| &it.key))
        .map(|key| key.name.clone())
        .collect();
    for (name, group) in &mut snapshot.groups {
        let topics =
            settled_topics(group).into_iter().filter_map(|topic| snapshot.topics.get(topic));
        let parts = topics.flat_map(|topic| &topic.parts).filter(|part| {
            let key = &part.source.key;
            let is_open = key.id == MASTER_ID && part.summary.perm & PERM_READ != 0;
            is_open && !unknown.contains(&key.name) && is_absent(group, &key.name)
        });
        let parts: Vec<&TopicOnBroker> = parts.collect();
        let is_chosen = group.summary().any(|summary| summary.chooses_queues);
        for TopicOnBroker { source, summary, at, .. } in parts {
            let own = group.parts.iter().position(|it| it.source.key.name == source.key.name);
            let offsets = own.and_then(|own| {
                group.parts[own].summary.topics.iter().find(|it| it.topic == summary.topic)
            });
            let (has_offsets, messages) =
                (offsets.is_some(), offsets.map_or(summary.kept, |it| it.lag));
            if messages == 0 {
                continue;
            }
            let (topic, broker) = (summary.topic.clone(), source.key.name.clone());
            if !has_offsets && !is_chosen {
                let own = own.unwrap_or_else(|| {
                    let summary = GroupSummary {
                        group: name.clone(),
                        clients: Some(Vec::new()),
                        ..<_>::default()
                    };
                    group.parts.push(BrokerEntry {
                        source: source.clone(),
                        summary,
                        at: *at,
                        is_full: true,
                        detail: None,
                    });
                    group.parts.len() - 1
                });
                let committed = summary.end.saturating_sub(messages);
                group.parts[own].summary.topics.push(TopicProgress {
                    committed,
                    lag: messages,
                    topic: topic.clone(),
                });
            }
            let unread = UnconsumedTopic { topic, broker, messages, has_offsets, is_chosen };
            snapshot.unread.entry(name.clone()).or_default().push(unread);
        }
    }
}
