//! Sums over the queues of all groups and topics of a broker, for lists. A Skua broker tells them in
//! pages. For other brokers, and for users without the right on the cluster, they are made from the
//! answers to RocketMQ's requests.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::DeserializeOwned;
use skua_protocol::Command;
use skua_protocol::body::{
    BrokerConsumeStats, ConsumeStats, GroupSums, Page, TopicConfig, TopicProgress, TopicStats,
    TopicSums,
};
use skua_protocol::request::{GetBrokerConsumeStats, GetGroupSums, GetTopicSums, Request};

use crate::client::Cluster;
use crate::failure::{Failure, Role};
use crate::offsets::has_read_queues;

/// All groups of a Skua broker; `None` if the broker does not serve this request.
pub async fn group_pages(cluster: &Cluster, addr: &str) -> Result<Option<Vec<GroupSums>>, Failure> {
    pages(cluster, addr, |after| GetGroupSums { after: after.map(Into::into) }).await
}

/// All topics of a Skua broker; `None` if the broker does not serve this request.
pub async fn topic_pages(cluster: &Cluster, addr: &str) -> Result<Option<Vec<TopicSums>>, Failure> {
    pages(cluster, addr, |after| GetTopicSums { after: after.map(Into::into) }).await
}

async fn pages<H: Request, T: DeserializeOwned>(
    cluster: &Cluster,
    addr: &str,
    header: impl Fn(Option<&str>) -> H,
) -> Result<Option<Vec<T>>, Failure> {
    let (mut rows, mut after) = (Vec::new(), None);
    loop {
        let answer = cluster.broker(addr, &header(after.as_deref())).await;
        let page: Page<T> = match answer.and_then(|answer| answer.json()) {
            Ok(page) => page,
            Err(Failure::Refused { .. } | Failure::Unreadable { .. }) if after.is_none() => {
                return Ok(None);
            }
            Err(failure) => return Err(failure),
        };
        rows.extend(page.rows);
        // A name that does not grow would repeat the pages for ever.
        if page.next <= after {
            return Ok(Some(rows));
        }
        after = page.next;
    }
}

/// All groups of any broker. The answer with the offsets of all queues may take `wait`.
pub async fn groups(
    cluster: &Cluster,
    addr: &str,
    wait: Duration,
) -> Result<Vec<GroupSums>, Failure> {
    if let Some(groups) = group_pages(cluster, addr).await? {
        return Ok(groups);
    }
    let request = Command::request(&GetBrokerConsumeStats { is_order: false });
    let answer = cluster.call_within(addr, request, wait).await?;
    let all: BrokerConsumeStats = answer.accepted(Role::Broker)?.json()?;
    let (topics, mut groups) = (cluster.topics(addr).await?, Vec::new());
    for (group, mut stats) in all.consume_stats_list.into_iter().flatten() {
        if !has_read_queues(&stats, &topics) {
            let own = cluster.progress(&[addr.to_owned()], &group, None).await;
            stats = own.map_or(stats, |own| vec![own]);
        }
        groups.push(of_group(&group, &stats));
    }
    Ok(groups)
}

/// The sums of a group's offsets. They have neither its clients nor its settings.
pub fn of_group<'a>(group: &str, all: impl IntoIterator<Item = &'a ConsumeStats>) -> GroupSums {
    let mut sums = GroupSums { group: group.to_owned(), ..GroupSums::default() };
    let mut topics = BTreeMap::<&str, TopicProgress>::new();
    for stats in all {
        sums.per_second += stats.consume_tps;
        for (queue, at) in &stats.offset_table {
            topics.entry(&queue.topic).or_default().add(at.consumer_offset, at.broker_offset);
        }
    }
    let named =
        |(topic, progress): (&str, _)| TopicProgress { topic: topic.to_owned(), ..progress };
    GroupSums { topics: topics.into_iter().map(named).collect(), ..sums }
}

pub fn of_topic(config: &TopicConfig, stats: &TopicStats) -> TopicSums {
    let mut sums = TopicSums { per_second: stats.topic_put_tps, ..TopicSums::new(config) };
    for queue in stats.offset_table.values() {
        sums.add(queue.min_offset, queue.max_offset);
        sums.last = sums.last.max(queue.last_update_timestamp);
    }
    sums
}
