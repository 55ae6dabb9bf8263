//! Moves the producers of an ordered topic to a successor, so that no send fails and no message passes
//! an older one with its key.
//!
//! A producer maps a key to a position in the topic's list of queues. The successor takes the positions of
//! the drained broker in one step, so no other key moves. Its queues cannot be read until all producers
//! have the new route and all groups have consumed the old queues.

use std::collections::BTreeMap;

use skua_coverage::mark;
use skua_protocol::Millis;
use skua_protocol::body::{PERM_READ, PERM_WRITE, QueueData, RouteData, TopicConfig};
use skua_protocol::names::ORDER_TOPIC_CONFIG;

use super::readers::{ConsumerGroups, ConsumerProgress, QueueRanges};
use super::record::{DrainRecord, DrainStage, TopicHandover};
use super::wait::{BlockerKind, DrainBlocker};
use super::{DrainOptions, queues_in, with_perm};
use crate::client::{ClusterClient, each};
use crate::failure::AdminError;
use crate::model::{BrokerMetadata, PERM_READ_WRITE, RegisteredBrokers};

/// The ordered topics that change their broker in one step.
const TOPICS_PER_HANDOVER_STEP: usize = 200;

/// Broker names with their numbers of queues, in the order in which producers list them.
pub(crate) type BrokerQueueCounts = Vec<(String, i32)>;

/// Reads an entry of `ORDER_TOPIC_CONFIG`, such as `broker-a:4;broker-b:4`.
pub(crate) fn positions_in(list: &str) -> BrokerQueueCounts {
    let position = |part: &str| {
        let (name, count) = part.split_once(':')?;
        Some((name.to_owned(), count.parse().ok()?))
    };
    list.split(';').filter_map(position).collect()
}

/// The entry of `ORDER_TOPIC_CONFIG` without `broker`. A successor that is not in it takes its position.
pub(crate) fn list_without(list: &str, broker: &str, successor: Option<&str>) -> String {
    let positions = positions_in(list);
    let successor = successor.filter(|new| positions.iter().all(|(name, _)| name != new));
    let part = |(name, count): &(String, i32)| {
        Some(format!("{}:{count}", if name == broker { successor? } else { name }))
    };
    Vec::from_iter(positions.iter().filter_map(part)).join(";")
}

/// The brokers to which a route sends producers, unless it has an entry of `ORDER_TOPIC_CONFIG`.
pub(crate) fn writers(route: &RouteData) -> BrokerQueueCounts {
    let queues = route.queue_datas.iter();
    let open = queues.filter(|it| it.perm & PERM_WRITE != 0 && it.write_queue_nums.get() > 0);
    let mut all =
        Vec::from_iter(open.map(|it| (it.broker_name.clone(), it.write_queue_nums.get())));
    all.sort();
    all
}

/// How the producers of one topic choose their queues.
pub(crate) struct QueueLayout<'a> {
    pub broker: &'a str,
    /// It has `broker`.
    pub writers: BrokerQueueCounts,
    /// The entry of `ORDER_TOPIC_CONFIG`, if routes have it.
    pub listed: Option<BrokerQueueCounts>,
    /// gRPC proxies choose queues, too. They sort them by name, and use a consistent hash.
    pub has_message_groups: bool,
    /// The name servers can change a route in one step.
    pub is_atomic: bool,
}

impl QueueLayout<'_> {
    /// The hand-over to `successor`, or the reason why it would move other keys, too.
    pub(crate) fn hand_over(&self, successor: &str) -> Result<TopicHandover, String> {
        let Self { broker, writers, listed, has_message_groups, is_atomic } = self;
        let has = |list: &BrokerQueueCounts| list.iter().any(|(name, _)| name == successor);
        let by_name = (listed.is_none() || *has_message_groups).then_some(writers);
        let is_merge = has(writers);
        if is_merge || listed.as_ref().is_some_and(has) {
            // (hash % 2n) % n is hash % n, so the keys of the successor stay in their queues.
            let is_half =
                |list: &BrokerQueueCounts| has(list) && matches!(&list[..], [a, b] if a.1 == b.1);
            if !is_merge || !by_name.into_iter().chain(listed).all(is_half) {
                return Err(format!("keys would move between the queues of {successor}"));
            }
            if *has_message_groups && successor > *broker {
                return Err(format!("message groups would move between the queues of {successor}"));
            }
        } else if let Some(writers) = by_name {
            let (first, last) = (successor.min(broker), successor.max(broker));
            if let Some((name, _)) = writers.iter().find(|(it, _)| first < &**it && &**it < last) {
                return Err(format!("{name} comes between {first} and {last} in the route"));
            }
            if writers.len() > 1 && !is_atomic {
                return Err("the name servers cannot change a route in one step".to_owned());
            }
        }
        Ok(TopicHandover { successor: successor.to_owned(), is_merge, ..TopicHandover::default() })
    }
}

/// The groups that must consume these queues before the order is safe.
fn lags(
    progress: &ConsumerProgress,
    queues: &BTreeMap<String, QueueRanges>,
    options: &DrainOptions,
) -> Vec<DrainBlocker> {
    let all = queues.iter().flat_map(|(name, queues)| progress.lags(name, queues));
    all.filter(|lag| !lag.is_left(&options.leave)).collect()
}

/// A hand-over stops all consumers of the topic until the slowest is done. So it does not begin while
/// messages wait for a group without consumers.
pub(crate) async fn idle_groups(
    servers: &ClusterClient,
    (broker, progress): (&BrokerMetadata, &ConsumerProgress),
    topic: &str,
    options: &DrainOptions,
) -> Result<Option<DrainBlocker>, AdminError> {
    let queues = progress.all_queues(servers, &broker.addr, topic).await?;
    let idle = lags(progress, &queues, options).into_iter().find(|lag| lag.needs_action);
    Ok(idle.map(|lag| {
        let text = format!("the ordered topic {topic} stays at {}: {}", broker.name, lag.text);
        DrainBlocker { kind: BlockerKind::Topic, text, ..lag }
    }))
}

/// A hand-over lets producers write to queues that nobody can read yet. Broadcast consumers would skip
/// these messages.
pub(crate) fn broadcast(
    progress: &ConsumerProgress,
    topic: &str,
    options: &DrainOptions,
) -> Option<DrainBlocker> {
    let group = progress.broadcast_groups(topic, options).into_iter().next()?;
    let text = format!(
        "the broadcast consumers of {group} would skip messages of the ordered topic {topic}. Stop its \
         producers until the command is done, and add --accept-reordering"
    );
    let wait = DrainBlocker::new(BlockerKind::Topic, text).in_topic(topic);
    Some(DrainBlocker { group: Some(group), needs_action: true, ..wait })
}

/// An undo cannot take topics back from a successor that has passed them on.
pub(crate) fn check_way_back(
    broker: &BrokerMetadata,
    successor: &BrokerMetadata,
) -> Result<(), AdminError> {
    if successor.tables.drain_markers().next().is_none() {
        return Ok(());
    }
    let (own, other) = (&broker.name, &successor.name);
    Err(AdminError::other(format!(
        "{other} has got ordered topics from {own}, and has a drain of its own. Undo the drain of \
         {other} first"
    )))
}

/// One topic on its way from one broker to another.
struct TopicTransfer<'a> {
    old: &'a TopicConfig,
    new: &'a TopicConfig,
    /// The old broker keeps some of the keys.
    old_stays_open: bool,
    /// The new entry of `ORDER_TOPIC_CONFIG`.
    list: Option<String>,
}

impl TopicTransfer<'_> {
    fn topic(&self) -> &str {
        &self.old.topic_name
    }

    fn old_perm(&self) -> i32 {
        if self.old_stays_open { self.old.perm } else { self.old.perm & !PERM_WRITE }
    }

    /// Whether the producers are switched, and the new queues have this permission.
    fn has(&self, perm: i32) -> bool {
        self.old.perm == self.old_perm() && self.new.perm & PERM_READ_WRITE == perm
    }

    fn new_with(&self, perm: i32) -> TopicConfig {
        with_perm(self.new, self.new.perm & !PERM_READ_WRITE | perm)
    }
}

/// The hand-overs that this process has seen. After a new start, each waits for the clients again.
#[derive(Default)]
pub(crate) struct TopicHandovers {
    /// Since when all name servers have the new route, on the monotonic clock.
    switched_at: BTreeMap<String, Millis>,
    /// The ends of old queues that stay open, from the time when all producers had the new route.
    ends: BTreeMap<String, BTreeMap<String, QueueRanges>>,
    /// The readers at each successor, for an undo.
    readers: BTreeMap<String, ConsumerGroups>,
}

/// The brokers of some transfers.
struct TransferDirection<'a> {
    servers: &'a ClusterClient,
    options: &'a DrainOptions,
    from: &'a BrokerMetadata,
    to: &'a BrokerMetadata,
}

impl TopicHandovers {
    /// Takes the next step of each hand-over in the record. An undo finishes each one first, and then
    /// does it the other way round.
    pub(crate) async fn advance(
        &mut self,
        (servers, options): (&ClusterClient, &DrainOptions),
        (registry, broker): (&RegisteredBrokers, &BrokerMetadata),
        readers: &mut ConsumerGroups,
        record: &mut DrainRecord,
    ) -> Result<Vec<DrainBlocker>, AdminError> {
        let is_undo = record.stage == DrainStage::Undoing;
        let mut by_successor = BTreeMap::<String, Vec<String>>::new();
        let mut reopened = Vec::new();
        for (topic, hand_over) in &record.hand_overs {
            if is_undo || !hand_over.is_done {
                by_successor.entry(hand_over.successor.clone()).or_default().push(topic.clone());
            } else if let Some(own) = broker.topic(topic).filter(|it| it.is_writable()) {
                mark!("a new master lacks the change that has closed an ordered topic");
                reopened.push(with_perm(own, own.perm & !PERM_WRITE));
            }
        }
        let (before, mut waits) = (record.clone(), Vec::new());
        if !reopened.is_empty() {
            record.check(servers, broker).await?;
            broker.writer(servers).change_topics(&reopened).await?;
            waits.push(DrainBlocker::new(BlockerKind::Topic, "ordered topics are closed again"));
        }
        for (name, topics) in by_successor {
            let has_master = registry.get(&name).is_some_and(|it| it.has_master());
            if is_undo && options.accepts_reordering && !has_master {
                mark!("an undo gives up a successor that is down");
                for topic in topics {
                    if record.hand_overs.remove(&topic).is_some_and(|it| !it.is_done) {
                        record.closed_copies.entry(name.clone()).or_default().insert(topic);
                    }
                }
                continue;
            }
            let successor = &servers.master(registry, &name).await?;
            if is_undo {
                check_way_back(broker, successor)?;
            }
            record.check(servers, broker).await?;
            let (mut forward, mut back) = (Vec::new(), Vec::new());
            for topic in topics {
                let (TopicHandover { is_merge, is_back, .. }, list) =
                    (&before.hand_overs[&topic], before.order_lists.get(&topic));
                let Some((own, other)) = broker.topic(&topic).zip(successor.topic(&topic)) else {
                    mark!("an operator has deleted a topic during its handover");
                    record.hand_overs.remove(&topic);
                    continue;
                };
                if *is_back {
                    let (old_stays_open, list) = (*is_merge, list.cloned());
                    back.push(TopicTransfer { old: other, new: own, old_stays_open, list });
                } else {
                    let list = list.map(|list| list_without(list, &broker.name, Some(&name)));
                    forward.push(TopicTransfer {
                        old: own,
                        new: other,
                        old_stays_open: false,
                        list,
                    });
                }
            }
            let is_done = |it: &TopicTransfer<'_>| {
                before.hand_overs[it.topic()].is_done || it.has(PERM_READ_WRITE)
            };
            let (arrived, forward): (Vec<_>, _) = forward.into_iter().partition(is_done);
            let (returned, back): (Vec<_>, _) =
                back.into_iter().partition(|it| it.has(PERM_READ_WRITE));
            for transfer in returned {
                record.hand_overs.remove(transfer.topic());
                record.order_lists.remove(transfer.topic());
            }
            for transfer in &arrived {
                record.hand_overs.entry(transfer.topic().to_owned()).or_default().is_done = true;
            }
            let direction = TransferDirection { servers, options, from: broker, to: successor };
            waits.extend(self.transfer(&direction, readers, &forward).await?);
            if !is_undo {
                continue;
            }
            let mut readers = self.readers.remove(&name).unwrap_or_default();
            readers.refresh(servers, successor).await?;
            let progress = readers.progress(servers, successor).await?;
            for topic in arrived.iter().map(TopicTransfer::topic) {
                let idle = idle_groups(servers, (successor, &progress), topic, options).await?;
                let idle = broadcast(&progress, topic, options).or(idle);
                let idle = idle.filter(|_| !options.accepts_reordering);
                record.hand_overs.entry(topic.to_owned()).or_default().is_back = idle.is_none();
                let text = format!("the ordered topic {topic} is about to return");
                waits.push(idle.unwrap_or_else(|| {
                    DrainBlocker::new(BlockerKind::Topic, text).in_topic(topic)
                }));
            }
            let direction = TransferDirection { from: successor, to: broker, ..direction };
            waits.extend(self.transfer(&direction, &mut readers, &back).await?);
            self.readers.insert(name, readers);
        }
        if *record != before {
            record.save(servers, broker).await?;
            // The next round sees what the changed record asks for.
            waits.push(DrainBlocker::new(BlockerKind::Topic, "the last steps of ordered topics"));
        }
        Ok(waits)
    }

    /// Each transfer gives a wait, because only the next reading of the brokers shows its end.
    async fn transfer(
        &mut self,
        direction: &TransferDirection<'_>,
        readers: &mut ConsumerGroups,
        transfers: &[TopicTransfer<'_>],
    ) -> Result<Vec<DrainBlocker>, AdminError> {
        let TransferDirection { servers, options, from, to } = *direction;
        if transfers.is_empty() {
            return Ok(Vec::new());
        }
        let is_new = |it: &&TopicTransfer<'_>| {
            !it.has(PERM_WRITE) || !self.switched_at.contains_key(it.topic())
        };
        let new: Vec<_> = transfers.iter().filter(is_new).collect();
        for batch in new.chunks(TOPICS_PER_HANDOVER_STEP) {
            batch.iter().for_each(|it| _ = self.switched_at.remove(it.topic()));
            direction.switch(batch).await?;
            let shown = each(batch.iter().map(|it| direction.is_in_routes(it))).await?;
            let now = servers.monotonic();
            for (transfer, _) in batch.iter().zip(shown).filter(|(_, is_shown)| *is_shown) {
                self.switched_at.insert(transfer.topic().to_owned(), now);
                self.ends.remove(transfer.topic());
            }
        }
        let (now, mut waits, mut free) = (servers.monotonic(), Vec::new(), Vec::new());
        let progress = readers.progress(servers, from).await?;
        let is_hurried = options.is_undo && options.accepts_reordering;
        for transfer in transfers {
            let topic = transfer.topic();
            let since = self.switched_at.get(topic).map_or(0, |at| now.since(*at));
            let mut lag = None;
            let reason = if since < options.client_refresh_ms && !is_hurried {
                "producers can still have the old route".to_owned()
            } else {
                let queues = match self.ends.remove(topic).filter(|_| transfer.old_stays_open) {
                    Some(ends) => ends,
                    None => progress.all_queues(servers, &from.addr, topic).await?,
                };
                lag = lags(&progress, &queues, options).into_iter().next().filter(|_| !is_hurried);
                self.ends.insert(topic.to_owned(), queues);
                if lag.is_none() {
                    free.push(transfer.new_with(PERM_READ_WRITE));
                }
                lag.as_ref().map_or("it is being opened".to_owned(), |lag| lag.text.clone())
            };
            let text = format!("the ordered topic {topic} cannot be read at {}: {reason}", to.name);
            let wait =
                lag.unwrap_or_else(|| DrainBlocker::new(BlockerKind::Topic, "").in_topic(topic));
            waits.push(DrainBlocker { kind: BlockerKind::Topic, text, ..wait });
        }
        to.writer(servers).change_topics(&free).await?;
        Ok(waits)
    }
}

impl TransferDirection<'_> {
    /// Sends the producers to the new queues. The brokers then register the same route.
    async fn switch(&self, transfers: &[&TopicTransfer<'_>]) -> Result<(), AdminError> {
        let Self { servers, from, to, .. } = *self;
        let readable = transfers.iter().filter(|it| it.new.is_readable());
        let hidden = Vec::from_iter(readable.map(|it| it.new_with(it.new.perm & PERM_WRITE)));
        to.writer(servers).change_topics(&hidden).await?;
        let queues = |broker: &BrokerMetadata, topic: &TopicConfig, perm| QueueData {
            broker_name: broker.name.clone(),
            perm,
            read_queue_nums: topic.read_queue_nums,
            topic_sys_flag: topic.topic_sys_flag,
            write_queue_nums: topic.write_queue_nums,
        };
        let name_servers = servers.new_name_servers().await?;
        each(transfers.iter().map(async |it| {
            let both = vec![queues(from, it.old, it.old_perm()), queues(to, it.new, PERM_WRITE)];
            servers.set_route(&name_servers, it.topic(), both).await?;
            let Some(list) = &it.list else { return Ok(()) };
            servers.put_value(ORDER_TOPIC_CONFIG, it.topic(), list).await
        }))
        .await?;
        let closed = transfers.iter().filter(|it| !it.new.is_writable());
        let opened = Vec::from_iter(closed.map(|it| it.new_with(PERM_WRITE)));
        to.writer(servers).change_topics(&opened).await?;
        let open = transfers.iter().filter(|it| it.old.perm != it.old_perm());
        let closed = Vec::from_iter(open.map(|it| with_perm(it.old, it.old_perm())));
        from.writer(servers).change_topics(&closed).await
    }

    async fn is_in_routes(&self, transfer: &TopicTransfer<'_>) -> Result<bool, AdminError> {
        let shows = |route: &RouteData| {
            let perm =
                |broker: &BrokerMetadata| queues_in(route, &broker.name).map_or(0, |it| it.perm);
            perm(self.to) & (PERM_READ | PERM_WRITE) == PERM_WRITE
                && (transfer.old_stays_open || perm(self.from) & PERM_WRITE == 0)
        };
        Ok(self.servers.routes(transfer.topic()).await?.iter().all(shows))
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::message_group::place_of_group;

    use super::*;

    fn layout(writers: &str, has_message_groups: bool) -> QueueLayout<'static> {
        let writers = positions_in(writers);
        QueueLayout { broker: "c", writers, listed: None, has_message_groups, is_atomic: true }
    }

    /// The queue of a key for a `MessageQueueSelector`, and for a gRPC proxy.
    fn queues_of(key: i32, positions: &BrokerQueueCounts) -> [(String, i32); 2] {
        let all = positions.iter().flat_map(|(name, n)| (0..*n).map(|id| (name.clone(), id)));
        let all: Vec<_> = all.collect();
        let hashed = place_of_group(&format!("key-{key}"), positions.iter().cloned());
        [all[key as usize % all.len()].clone(), hashed.expect("there are queues")]
    }

    #[test]
    fn an_accepted_hand_over_moves_only_the_keys_of_the_drained_broker() {
        let mut accepted = 0;
        for writers in ["c:4", "a:4;c:4", "a:2;c:4", "c:4;e:4", "a:4;c:4;e:4", "b:4;c:4;d:3"] {
            for (successor, is_hashed) in
                ["a", "b", "d", "e", "f"].into_iter().flat_map(|it| [(it, false), (it, true)])
            {
                if layout(writers, is_hashed).hand_over(successor).is_err() {
                    continue;
                }
                let before = positions_in(writers);
                let mut after = positions_in(&list_without(writers, "c", Some(successor)));
                after.sort();
                for key in 0..200 {
                    let moves = queues_of(key, &before).into_iter().zip(queues_of(key, &after));
                    for (old, new) in moves.take(1 + usize::from(is_hashed)) {
                        let is_safe = old == new || old.0 == "c" && new.0 == successor;
                        assert!(is_safe, "{writers} to {successor}: {old:?} becomes {new:?}");
                    }
                }
                accepted += 1;
            }
        }
        assert!(accepted > 30, "{accepted}");
    }

    #[test]
    fn old_name_servers_need_a_list_if_the_topic_has_other_brokers() {
        let old = QueueLayout { is_atomic: false, ..layout("a:4;c:4", false) };
        assert!(old.hand_over("d").is_err());
        let listed = QueueLayout { listed: Some(positions_in("c:4;a:4")), ..old };
        assert!(listed.hand_over("d").is_ok());
        assert_eq!(list_without("c:4;a:4", "c", Some("d")), "d:4;a:4");
        assert_eq!(list_without("c:4;a:4", "c", Some("a")), "a:4");
    }
}
