//! Pages of groups and topics with sums over their queues (770007 and 770008). Lists would otherwise
//! need one request for each name.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde::Serialize;
use skua_protocol::body::{
    GroupSummary, LastMinuteCounts, SubscriptionGroupConfig, TopicProgress, TopicSummary,
};
use skua_protocol::request::{GetGroupSums, GetSumsOfGroup, GetTopicSums};
use skua_protocol::{Command, Millis, json};
use skua_tiered::PendingRead;

use super::context::{HandlerResult, RequestContext};
use super::stats::keep_subscribed;
use crate::broker::Broker;
use crate::broker::expiry::ExpiryTracker;
use crate::broker::messages::MessageReader;
use crate::filter_misses;
use crate::group_queue::GroupQueue;
use crate::topic_table::{Topic, queue_id};

/// A page ends after this many rows, queues and clients. So it fits into a frame, and it comes in
/// time even if all its queues must be loaded.
const PAGE_ITEMS_MAX: usize = if cfg!(test) { 20 } else { 8192 };

/// A page also ends after this many bytes, because tenants choose the length of their rows.
const PAGE_LEN_MAX: usize = 4 << 20;
/// The delays of a retry policy in a page. Tools keep all pages, so only the answer about one group has more.
const LISTED_DELAYS_MAX: usize = 32;

/// A read of the commit log counts as this many items.
const LOG_READ_ITEMS: usize = if cfg!(test) { 1 } else { 16 };

/// The answer about one group has the jumps and pops of at most this many topics.
const DETAILED_TOPICS_MAX: usize = 64;

pub(crate) fn groups(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let GetGroupSums { after } = request.header()?;
    let groups = call.broker.tables.groups.after(after.as_deref());
    let row = |group: &SubscriptionGroupConfig| {
        let (mut sums, items) = of_group(call.broker, group, call.now);
        if let Some(config) = &mut sums.config {
            config.subscription_data_set = None;
            let policy = config.group_retry_policy.customized_retry_policy.as_mut();
            policy.into_iter().for_each(|it| it.next.truncate(LISTED_DELAYS_MAX));
        }
        (GroupSummary { slow: Vec::new(), ..sums }, items)
    };
    Ok(page(groups, |group| &group.group_name, row))
}

pub(crate) fn group(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let GetSumsOfGroup { group } = request.header()?;
    let config = call.broker.tables.groups.get(&group);
    let config = config.ok_or_else(|| {
        crate::error::RequestError::NoGroupToPull(skua_protocol::names::shown(&group))
    })?;
    let (mut sums, offsets) =
        (of_group(call.broker, &config, call.now).0, &call.broker.tables.offsets);
    // Consumers that broadcast, or that have never committed, have no progress.
    let connected = call.broker.consumers.get(&group);
    let subscribed = connected.iter().flat_map(|it| it.subscriptions.keys()).map(|it| &**it);
    let topics = BTreeSet::from_iter(sums.topics.iter().map(|it| &*it.topic).chain(subscribed));
    let own = topics.into_iter().filter(|it| !skua_protocol::names::is_of_group(it));
    for topic in own.take(DETAILED_TOPICS_MAX) {
        sums.jumps.extend(offsets.jumps(&group, topic, call.now));
        sums.last_pop = sums.last_pop.or(offsets.last_pop(&group, topic));
    }
    Ok(Command::success().with_body(json::to_vec(&sums)))
}

pub(crate) fn topics(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let GetTopicSums { after, only } = request.header()?;
    let table = &call.broker.tables.topics;
    let all = only.is_none().then(|| table.after(after.as_deref())).into_iter().flatten();
    let topics = all.chain(only.and_then(|name| table.get(&name)));
    Ok(page(topics, |topic| &topic.config.topic_name, |topic| of_topic(call.broker, topic)))
}

/// Writes a [`SummaryPage`](skua_protocol::body::SummaryPage). `rest` is sorted by name. `row` also returns the number of its queues and clients.
fn page<T, R: Serialize>(
    rest: impl Iterator<Item = Arc<T>>,
    name: impl Fn(&T) -> &str,
    row: impl Fn(&T) -> (R, usize),
) -> Command {
    let (mut rows, mut next, mut items) = (b"[".to_vec(), None, 0);
    for one in rest {
        let (row, more) = row(&one);
        if items > 0 {
            rows.push(b',');
        }
        serde_json::to_writer(&mut rows, &row).expect("a row has text keys, and memory takes all");
        items += 1 + more;
        if items >= PAGE_ITEMS_MAX || rows.len() >= PAGE_LEN_MAX {
            next = Some(name(&one).to_owned());
            break;
        }
    }
    let parts: [&[u8]; 5] = [br#"{"next":"#, &json::to_vec(&next), br#","rows":"#, &rows, b"]}"];
    Command::success().with_body(parts.concat())
}

/// The id and the end of each of the first `queues` queues.
fn ends_of(broker: &Broker, topic: &str, queues: i32) -> impl Iterator<Item = (i32, i64)> {
    let ends = broker.store.ends_for_statistics(topic, (0..queues).map(queue_id));
    (0..).zip(ends.map(|end| end as i64))
}

fn of_group(
    broker: &Broker,
    config: &SubscriptionGroupConfig,
    now: Millis,
) -> (GroupSummary, usize) {
    let group = &*config.group_name;
    let members = broker.consumers.get(group).map(|it| it.members.all()).unwrap_or_default();
    let clients = Some(members.iter().map(|member| member.connection()).collect());
    let mut sums = GroupSummary { clients, group: group.to_owned(), ..GroupSummary::default() };
    sums.set_config(config);
    let reported = ExpiryTracker::from(broker).reported_after(now);
    sums.expired_unread = broker.expired_unread.of_group(group, reported);
    // Settings can have 64 KiB.
    let config_len = sums.config.as_ref().map_or(0, |config| json::to_vec(config).len());
    let mut items = members.len() + config_len / 256;
    broker.add_group_conditions(&mut sums, now);
    let of_sets = sums.subscriptions.iter().map(|set| set.clients.len() + set.filters.len());
    items += of_sets.sum::<usize>() + sums.stuck.len();
    if let Some(connected) = broker.consumers.get(group).filter(|_| broker.is_master()) {
        sums.filter_misses = filter_misses::of_group(broker, &connected, &mut items);
    }
    let mut names = broker.tables.offsets.topics_of(group);
    // No client subscribes to the retry topics of pops, and consumers that broadcast have no offsets.
    let connected = broker.consumers.get(group);
    let subscribed = connected.iter().flat_map(|it| it.subscriptions.iter()).map(|it| &**it.0);
    let read = BTreeSet::from_iter(names.iter().map(|it| &**it).chain(subscribed));
    for stats in read.iter().filter_map(|it| broker.tables.topics.get(it)?.stats.find_group(group))
    {
        let [acks, deliveries, retries] = [&stats.acks, &stats.get_nums, &stats.retries]
            .map(|item| item.in_last_minute(broker.counters.tick()));
        sums.recent = sums.recent.plus(LastMinuteCounts { acks, deliveries, retries });
    }
    sums.last_departure = broker.consumers.last_departure(group, now);
    sums.asked_millis = broker.tables.offsets.last_read_ms(group, now);
    // The lag, the topic, the queue and the next offset of the queue that is furthest behind.
    let mut furthest: Option<(i64, _, _, _)> = None;
    keep_subscribed(broker, group, &mut names, now);
    for name in names {
        let Some(topic) = broker.tables.topics.get(&name) else { continue };
        if let Some(counted) = topic.stats.find_group(group) {
            sums.per_second += counted.get_nums.per_second(broker.counters.tick());
        }
        let mut progress = TopicProgress::default();
        for (queue, end) in ends_of(broker, &name, topic.config.read_queue_nums.get()) {
            let committed =
                broker.tables.offsets.committed(GroupQueue { topic: &name, group, queue });
            let next = committed.unwrap_or(0).max(0);
            progress.add(next, end);
            if next < end {
                // Deleted messages are no lag.
                let min =
                    MessageReader::from(broker).start_for_statistics(&name, queue_id(queue)) as i64;
                progress.lag -= (min.min(end) - next).max(0);
                let next = next.max(min);
                if end - next > furthest.as_ref().map_or(0, |(lag, ..)| *lag) {
                    furthest = Some((end - next, topic.name.clone(), queue, next));
                }
            }
            items += 1;
        }
        sums.topics.push(TopicProgress { topic: name, ..progress });
    }
    if let Some((_, topic, queue, next)) = furthest.filter(|_| members.is_empty()) {
        let stored = MessageReader::from(broker).store_time(&topic, queue_id(queue), next as u64);
        // The next answer has the time of a message in the object store.
        let stored = stored.map_err(PendingRead::start).ok().flatten();
        sums.waiting_millis = stored.map(|at| now.since(at).max(0));
        items += LOG_READ_ITEMS;
    }
    (sums, items)
}

fn of_topic(broker: &Broker, topic: &Topic) -> (TopicSummary, usize) {
    let (config, mut sums) = (&topic.config, TopicSummary::new(&topic.config));
    let (name, queues) = (&config.topic_name, sums.read_queues.max(config.write_queue_nums.get()));
    for (queue, end) in ends_of(broker, name, queues) {
        let min = MessageReader::from(broker).start_for_statistics(name, queue_id(queue));
        sums.add(min as i64, end);
    }
    if sums.kept > 0 {
        sums.last = broker.store.newest_store_time(name, queues as u32).map_or(0, |time| time.0);
    }
    let stats = &topic.stats;
    sums.rollbacks = stats.rollbacks.load(Ordering::Relaxed) as usize;
    sums.per_second = stats.put_nums.per_second(broker.counters.tick());
    sums.bytes_per_second = stats.put_size.per_second(broker.counters.tick());
    let newest = || broker.store.newest_size(name, queues as u32).map(u64::from);
    sums.kept_bytes_estimate = match sums.kept as u64 {
        0 => Some(0),
        kept => (stats.put_size.value().checked_div(stats.put_nums.value()).or_else(newest))
            .map(|size| size.saturating_mul(kept)),
    };
    // Nobody is meant to consume these topics.
    if !broker.system_topics.contains(name) && !name.starts_with(skua_protocol::names::DLQ_PREFIX) {
        sums.stranded = broker.queues().stranded(config);
    }
    (sums, queues as usize)
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use skua_protocol::body::SummaryPage;
    use skua_protocol::body::{SubscriptionData, TopicConfig};

    use super::*;
    use crate::test_broker::TestBroker;

    /// The rows of all pages, and the number of pages.
    fn all<T: DeserializeOwned>(ask: impl Fn(Option<String>) -> Command) -> (Vec<T>, usize) {
        let (mut rows, mut pages, mut after) = (Vec::new(), 0, None);
        while pages == 0 || after.is_some() {
            let page: SummaryPage<T> = json::from_slice(&ask(after).body).expect("a page");
            rows.extend(page.rows);
            (pages, after) = (pages + 1, page.next);
        }
        (rows, pages)
    }

    #[test]
    fn a_filter_that_takes_no_message_is_told_with_the_tags() {
        let mut test = TestBroker::new();
        test.create_topic(TopicConfig::new("T", 2, 6));
        for (queue, tag) in [(0, "new"), (0, "paidOut"), (1, "new"), (0, "sent")] {
            test.pass(10);
            test.send("T", queue, &format!("TAGS\u{1}{tag}\u{2}"), "x");
        }
        let miss = |group: &str, filter: &str| {
            test.beat(&test.peer, group, vec![SubscriptionData::by_tags("T", filter, Millis(1))]);
            let answer = test.request(&GetSumsOfGroup { group: group.to_owned().into() });
            json::from_slice::<GroupSummary>(&answer.body).expect("sums").filter_misses.pop()
        };
        let rare = miss("a", "refund").expect("told");
        assert_eq!((rare.messages, rare.newest_tag, rare.similar), (4, Some("sent".into()), None));
        let similar = Some(("PaidOut".to_owned(), "paidOut".to_owned()));
        assert_eq!(miss("b", "PaidOut").expect("told").similar, similar);
        assert_eq!(miss("c", "new || PaidOut").expect("told").similar, similar);
        assert_eq!(
            [miss("d", "*"), miss("e", "new"), miss("f", "new || refund")],
            [None, None, None]
        );
    }

    #[test]
    fn deliveries_retries_and_acknowledgements_of_retry_topics_count() {
        let test = TestBroker::new();
        test.beat(&test.peer, "g", vec![SubscriptionData::by_tags("T", "*", Millis(1))]);
        for name in ["T", "%RETRY%g_T"] {
            test.create_topic(TopicConfig::new(name, 1, 6));
            let key = GroupQueue { topic: name, group: "g", queue: 0 };
            test.broker.tables.offsets.commit_own(key, 0, test.now);
            let (topic, stats) =
                (test.broker.tables.topics.get(name).expect("made"), test.broker.stats());
            let got = crate::stats::Traffic { queue: 0, messages: 3, bytes: 9 };
            stats.count_got(&topic, "g", got, test.now);
            stats.count_retry(name, "g");
            stats.count_acks(&topic, "g", 2);
        }
        let answer = test.request(&GetSumsOfGroup { group: "g".into() });
        let sums: GroupSummary = json::from_slice(&answer.body).expect("sums");
        assert_eq!(sums.recent, LastMinuteCounts { acks: 4, deliveries: 6, retries: 2 });
        assert_eq!(sums.connected_millis, Some(0));
    }

    #[test]
    fn the_pages_have_each_name_once_with_its_sums() {
        let mut test = TestBroker::new();
        for nth in 0..12 {
            let (topic, group) = (&format!("T{nth}"), &format!("g{nth}"));
            test.create_topic(TopicConfig::new(topic, 4, 6));
            test.beat(&test.peer, group, vec![SubscriptionData::by_tags(topic, "*", Millis(1))]);
            test.broker.tables.offsets.commit_own(
                GroupQueue { topic, group, queue: 3 },
                1,
                test.now,
            );
        }
        for queue in [3, 3, 0, 2] {
            test.pass(10);
            test.send("T7", queue, "", "x");
        }

        let ask =
            |after: Option<String>| test.request(&GetGroupSums { after: after.map(Into::into) });
        let (groups, pages) = all::<GroupSummary>(ask);
        let names: Vec<Arc<str>> = groups.iter().map(|of| of.group.as_str().into()).collect();
        assert!(pages > 3 && names == test.broker.tables.groups.names(), "{pages}: {names:?}");
        let group = groups.iter().find(|of| of.group == "g7").expect("listed");
        assert_eq!(group.topics, [TopicProgress { committed: 1, lag: 3, topic: "T7".into() }]);
        assert_eq!(group.clients.as_ref().map(Vec::len), Some(1));
        assert_eq!(group.config, None);
        assert_eq!(Some(group.config().into()), test.broker.tables.groups.get("g7"));

        let ask = |after: Option<String>| {
            test.request(&GetTopicSums { after: after.map(Into::into), only: None })
        };
        let (topics, pages) = all::<TopicSummary>(ask);
        assert!(pages > 3 && topics.is_sorted_by(|a, b| a.topic < b.topic));
        assert_eq!(topics.len(), test.broker.tables.topics.count());
        let topic = topics.iter().find(|of| of.topic == "T7").expect("listed");
        assert_eq!((topic.end, topic.kept, topic.read_queues, topic.last), (4, 4, 4, test.now.0));
    }
}
