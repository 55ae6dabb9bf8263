//! The sums over the queues of a broker's topics and groups. A Skua broker tells them in pages. For
//! other brokers, and for users without the right on the cluster, each name needs its own requests.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::de::DeserializeOwned;
use skua_protocol::body::{
    BrokerConsumeStats, ConsumeStats, ConsumerConnection, GroupList, GroupSummary,
    SubscriptionGroupTable, SummaryPage, TopicConfig, TopicConfigSerializeWrapper, TopicProgress,
    TopicStats, TopicSummary,
};
use skua_protocol::names::{self, SystemTopics};
use skua_protocol::request::{
    GetAllSubscriptionGroupConfig, GetAllTopicConfig, GetBrokerConsumeStats, GetConsumeStats,
    GetConsumerConnectionList, GetGroupSums, GetSumsOfGroup, GetTopicConfig, GetTopicStatsInfo,
    GetTopicSums, QueryTopicConsumeByWho, Request,
};
use skua_protocol::{Command, ResponseCode};

use super::SnapshotScope;
use super::broker_query::BrokerQuery;
use super::snapshot::{BrokerEntry, GroupOnBroker, QueryKind, TopicOnBroker};
use crate::client::several;
use crate::failure::{AdminError, ServerRole};
use crate::offsets::has_read_queues;
use crate::time;

/// Longest wait for the table of all consumer offsets.
const OFFSET_TABLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn is_system_topic(system: &SystemTopics, topic: &str) -> bool {
    system.contains(topic) || names::is_of_group(topic)
}

/// The topics and groups of a scope at one broker.
pub(crate) async fn parts(
    visit: &BrokerQuery<'_>,
    scope: SnapshotScope<'_>,
) -> (Vec<TopicOnBroker>, Vec<GroupOnBroker>) {
    match scope {
        SnapshotScope::Servers => Default::default(),
        SnapshotScope::Cluster | SnapshotScope::Findings => {
            let with_offsets = matches!(scope, SnapshotScope::Cluster);
            tokio::join!(topics(visit, |_| true, with_offsets), groups(visit, |_| true))
        }
        SnapshotScope::Topics(filter) => {
            let key = &visit.source.key;
            let system = SystemTopics::new(&key.cluster, &key.name, None);
            let shows = |name: &str| filter.shows(name, is_system_topic(&system, name));
            (topics(visit, shows, true).await, Vec::new())
        }
        SnapshotScope::Groups(filter) => {
            let shows = |name: &str| filter.shows(name, names::is_system_group(name));
            (Vec::new(), groups(visit, shows).await)
        }
        SnapshotScope::Topic(name) => {
            let header = QueryTopicConsumeByWho { topic: name.into() };
            let readers: Option<GroupList> =
                visit.or_gap(QueryKind::Groups, visit.json(name, &header).await);
            let readers = readers.map(|readers| readers.group_list).unwrap_or_default();
            let groups = detailed_groups(visit, readers, Some(name)).await;
            (Vec::from_iter(topic(visit, name).await), groups)
        }
        SnapshotScope::Group(name) => {
            let groups = detailed_groups(visit, vec![name.to_owned()], None).await;
            let letters = names::dlq_topic(name);
            // Only a Skua master counts the dead letters in the sums of the group.
            let is_counted = |part: &GroupOnBroker| part.is_full && part.source.key.id == 0;
            let has_letters = !groups.iter().all(is_counted)
                && !visit
                    .cluster
                    .route(&letters)
                    .await
                    .is_err_and(|it| it.is_code(ResponseCode::TopicNotExist));
            let config = TopicConfig::new(&letters, 1, 0);
            let letters = if has_letters { Some(topic_of(visit, config).await) } else { None };
            (Vec::from_iter(letters), groups)
        }
    }
}

fn part<Summary, Detail>(
    visit: &BrokerQuery<'_>,
    summary: Summary,
    is_known: bool,
) -> BrokerEntry<Summary, Detail> {
    let (source, at) = (visit.source.clone(), is_known.then(time::now));
    BrokerEntry { source, summary, at, is_full: false, detail: None }
}

/// The rows of all pages; `None` if the broker does not serve the request, or not to this user.
/// Another failure is a gap, because a busy broker must not get a request for each name instead.
async fn pages<H: Request, Summary: DeserializeOwned, Detail>(
    visit: &BrokerQuery<'_>,
    check: QueryKind,
    header: impl Fn(Option<&str>) -> H,
) -> Option<Vec<BrokerEntry<Summary, Detail>>> {
    let (mut parts, mut after) = (Vec::new(), None);
    loop {
        let page = visit.json::<SummaryPage<Summary>>("", &header(after.as_deref())).await;
        if page.as_ref().is_err_and(is_not_served) {
            return None;
        }
        let Some(page) = visit.or_gap(check, page) else { return Some(parts) };
        let (source, at) = (&visit.source, Some(time::now()));
        let full = |summary| BrokerEntry {
            source: source.clone(),
            summary,
            at,
            is_full: true,
            detail: None,
        };
        parts.extend(page.rows.into_iter().map(full));
        // A name that does not grow would repeat the pages for ever.
        if page.next <= after {
            return Some(parts);
        }
        after = page.next;
    }
}

fn is_not_served(failure: &AdminError) -> bool {
    failure.is_denied() || failure.is_code(ResponseCode::RequestCodeNotSupported)
}

async fn topics(
    visit: &BrokerQuery<'_>,
    shows: impl Fn(&str) -> bool,
    with_offsets: bool,
) -> Vec<TopicOnBroker> {
    let header = |after: Option<&str>| GetTopicSums { after: after.map(Into::into), only: None };
    if let Some(mut parts) = pages(visit, QueryKind::Topics, header).await {
        parts.retain(|part: &TopicOnBroker| shows(&part.summary.topic));
        return parts;
    }
    let table = visit.json::<TopicConfigSerializeWrapper>("", &GetAllTopicConfig::default()).await;
    let table = visit.or_gap(QueryKind::Topics, table).unwrap_or_default().topic_config_table;
    let shown = table.into_values().filter(|config| shows(&config.topic_name));
    if !with_offsets {
        return shown.map(|config| part(visit, TopicSummary::new(&config), false)).collect();
    }
    several(shown.map(async |config| BrokerEntry { detail: None, ..topic_of(visit, config).await }))
        .await
}

/// Makes the sums from the offsets of each queue.
pub(crate) async fn topic_of(visit: &BrokerQuery<'_>, config: TopicConfig) -> TopicOnBroker {
    let name = &config.topic_name;
    let stats =
        visit.json::<TopicStats>(name, &GetTopicStatsInfo { topic: name.as_str().into() }).await;
    let mut summary = TopicSummary::new(&config);
    // The topic was deleted a moment ago, or this broker has no part of it.
    if stats.as_ref().is_err_and(|failure| failure.is_code(ResponseCode::TopicNotExist)) {
        return part(visit, summary, true);
    }
    let Some(stats) = visit.or_gap(QueryKind::Topics, stats) else {
        return part(visit, summary, false);
    };
    summary.per_second = stats.topic_put_tps;
    for queue in stats.offset_table.values() {
        summary.add(queue.min_offset, queue.max_offset);
        summary.last = summary.last.max(queue.last_update_timestamp);
    }
    BrokerEntry { detail: Some(Box::new((config, stats))), ..part(visit, summary, true) }
}

async fn topic(visit: &BrokerQuery<'_>, name: &str) -> Option<TopicOnBroker> {
    let config = match visit.json(name, &GetTopicConfig { topic: name.into() }).await {
        Err(old) if old.is_code(ResponseCode::RequestCodeNotSupported) => {
            visit.cluster.topic(&visit.source.addr, name).await
        }
        config => config,
    };
    let mut part = topic_of(visit, visit.or_gap(QueryKind::Topics, config)?).await;
    let header = GetTopicSums { after: None, only: Some(name.into()) };
    let rows = visit.json::<SummaryPage<TopicSummary>>("", &header).await.map(|page| page.rows);
    if let Some(summary) = rows.into_iter().flatten().find(|summary| summary.topic == name) {
        (part.summary, part.is_full) = (summary, true);
    }
    Some(part)
}

async fn groups(visit: &BrokerQuery<'_>, shows: impl Fn(&str) -> bool) -> Vec<GroupOnBroker> {
    let header = |after: Option<&str>| GetGroupSums { after: after.map(Into::into) };
    if let Some(mut parts) = pages(visit, QueryKind::Groups, header).await {
        parts.retain(|part: &GroupOnBroker| shows(&part.summary.group));
        return parts;
    }
    let Some(table) = group_table(visit).await else { return Vec::new() };
    let shown = table.subscription_group_table.keys().filter(|name| shows(name));
    named_groups(visit, shown.cloned().collect(), Some(table)).await
}

/// Asks for the whole table, because RocketMQ's request for one group creates the group.
async fn group_table(visit: &BrokerQuery<'_>) -> Option<SubscriptionGroupTable> {
    visit.or_gap(QueryKind::Groups, visit.json("", &GetAllSubscriptionGroupConfig::default()).await)
}

/// The groups with these names that exist. A list passes the `table` that the names come from.
async fn named_groups(
    visit: &BrokerQuery<'_>,
    names: Vec<String>,
    table: Option<SubscriptionGroupTable>,
) -> Vec<GroupOnBroker> {
    let ask = async |name: &String| {
        visit.json(name, &GetSumsOfGroup { group: name.as_str().into() }).await
    };
    let told: Vec<Result<GroupSummary, _>> = several(names.iter().map(ask)).await;
    let (mut parts, mut rest) = (Vec::new(), Vec::new());
    for (name, told) in names.into_iter().zip(told) {
        match told {
            Ok(summary) => parts.push(BrokerEntry { is_full: true, ..part(visit, summary, true) }),
            Err(none) if none.is_code(ResponseCode::SubscriptionGroupNotExist) => {}
            Err(_) => rest.push(name),
        }
    }
    let (table, mut offsets) = match table {
        _ if rest.is_empty() => return parts,
        Some(table) => (table, all_offsets(visit).await.unwrap_or_default()),
        None => (group_table(visit).await.unwrap_or_default(), HashMap::new()),
    };
    let asked = rest.iter().filter_map(|name| {
        let (config, stats) = (table.subscription_group_table.get(name)?, offsets.remove(name));
        Some(async move {
            let stats = match stats {
                None => progress(visit, name, None).await.map(|stats| vec![stats]),
                stats => stats,
            };
            let mut summary = of_group(name, stats.iter().flatten());
            summary.clients = clients(visit, name).await.map(|clients| clients.connection_set);
            summary.set_config(config);
            part(visit, summary, stats.is_some())
        })
    });
    parts.extend(several(asked).await);
    parts
}

/// The offsets of all groups in one answer. This fails without the right on the cluster, and if the
/// answer is too long for a frame.
async fn all_offsets(
    visit: &BrokerQuery<'_>,
) -> Result<HashMap<String, Vec<ConsumeStats>>, AdminError> {
    let topics: TopicConfigSerializeWrapper = visit.json("", &GetAllTopicConfig::default()).await?;
    let header = GetBrokerConsumeStats { is_order: false };
    let call = visit.cluster.call_within(
        &visit.source.addr,
        Command::request(&header),
        OFFSET_TABLE_TIMEOUT,
    );
    let answer = visit.remembered::<GetBrokerConsumeStats>("", async {
        call.await?.accepted(ServerRole::Broker)
    });
    let all = answer.await?.json::<BrokerConsumeStats>()?.consume_stats_list.into_iter().flatten();
    Ok(all.filter(|(_, stats)| has_read_queues(stats, &topics)).collect())
}

/// The groups with their offsets in each queue of `topic`, or of all topics.
async fn detailed_groups(
    visit: &BrokerQuery<'_>,
    names: Vec<String>,
    topic: Option<&str>,
) -> Vec<GroupOnBroker> {
    let parts = named_groups(visit, names, None).await;
    several(parts.into_iter().map(async |mut part| {
        let name = &part.summary.group;
        let clients = if topic.is_none() { clients(visit, name).await } else { None };
        let stats = progress(visit, name, topic).await;
        part.detail = stats.map(|stats| Box::new((stats, clients.unwrap_or_default())));
        part
    }))
    .await
}

async fn progress(
    visit: &BrokerQuery<'_>,
    group: &str,
    topic: Option<&str>,
) -> Option<ConsumeStats> {
    let (consumer_group, topic) = (group.into(), topic.map(Into::into));
    let header = GetConsumeStats { consumer_group, topic, topic_list: None };
    visit.or_gap(QueryKind::Groups, visit.json(group, &header).await)
}

async fn clients(visit: &BrokerQuery<'_>, group: &str) -> Option<ConsumerConnection> {
    match visit.json(group, &GetConsumerConnectionList { consumer_group: group.into() }).await {
        Err(none) if none.is_code(ResponseCode::ConsumerNotOnline) => Some(Default::default()),
        answer => visit.or_gap(QueryKind::Groups, answer),
    }
}

/// The sums of a group's offsets. They have neither its clients nor its settings.
fn of_group<'a>(group: &str, all: impl IntoIterator<Item = &'a ConsumeStats>) -> GroupSummary {
    let mut summary = GroupSummary { group: group.to_owned(), ..GroupSummary::default() };
    let mut topics = BTreeMap::<&str, TopicProgress>::new();
    for stats in all {
        summary.per_second += stats.consume_tps;
        for (queue, at) in &stats.offset_table {
            topics.entry(&queue.topic).or_default().add(at.consumer_offset, at.broker_offset);
        }
    }
    let named =
        |(topic, progress): (&str, _)| TopicProgress { topic: topic.to_owned(), ..progress };
    GroupSummary { topics: topics.into_iter().map(named).collect(), ..summary }
}
