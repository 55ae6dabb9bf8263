//! Finds groups whose clients subscribe differently. Such a group loses messages. Each client must
//! be asked, because a broker knows only the newest subscription of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skua_protocol::body::ConsumerRunningInfo;
use skua_protocol::names;
use skua_protocol::request::GetConsumerRunningInfo;

use super::Metrics;
use crate::client::Cluster;
use crate::client::several;

/// The same clients are asked again after this time.
const AGAIN_MS: i64 = 300_000;
/// Most groups of one measurement. The others follow in the next ones.
const GROUPS_MAX: usize = 16;
/// Longest wait for the clients of a group, because some kinds of clients never answer.
pub const CLIENTS_TIME: Duration = Duration::from_secs(3);

pub fn running(group: &str, client: &str, jstack_enable: bool) -> GetConsumerRunningInfo {
    GetConsumerRunningInfo { consumer_group: group.into(), client_id: client.into(), jstack_enable }
}

/// The filter of a client for each topic. Tags are sorted, so that equal filters have equal texts.
pub fn filters(info: &ConsumerRunningInfo) -> BTreeMap<String, String> {
    let own = info.subscription_set.iter().filter(|of| !names::is_of_group(&of.topic));
    let own = own.map(|of| {
        if of.tags_set.is_empty() {
            (of.topic.clone(), of.sub_string.clone())
        } else {
            (of.topic.clone(), Vec::from_iter(of.tags_set.clone()).join(" || "))
        }
    });
    own.collect()
}

pub async fn compare(cluster: &Cluster, metrics: &mut Metrics, last: &Metrics, now: i64) {
    let mut due = Vec::new();
    for (name, group) in metrics.groups.iter_mut().filter(|of| of.1.connected.len() > 1) {
        if let Some(last) = last.groups.get(name) {
            group.differs = last.differs;
            if last.connected.keys().eq(group.connected.keys()) {
                group.compared = last.compared;
            }
        }
        if !group.system && now - group.compared >= AGAIN_MS {
            due.push((name, group));
        }
    }
    due.sort_by_key(|(_, group)| group.compared);
    let until = tokio::time::Instant::now() + CLIENTS_TIME;
    several(due.into_iter().take(GROUPS_MAX).map(|(name, group)| async move {
        let addr = &group.broker;
        let answers = several(group.connected.keys().map(|client| async move {
            let header = running(name, client, false);
            let answer = tokio::time::timeout_at(until, cluster.broker(addr, &header)).await;
            Some(filters(&answer.ok()?.ok()?.json::<ConsumerRunningInfo>().ok()?))
        }))
        .await;
        // A client that was busy gets its next question sooner.
        group.compared = if answers.contains(&None) { now - AGAIN_MS * 9 / 10 } else { now };
        let kinds: BTreeSet<_> = answers.into_iter().flatten().collect();
        group.differs = (kinds.len() > 1).then_some(group.differs.unwrap_or(now));
    }))
    .await;
}
