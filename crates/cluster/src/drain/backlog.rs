//! Finds all messages that still wait in a broker.
//!
//! Messages move inside a broker, for example from a timer to a topic, and from a pop to a retry topic.
//! Each move first appends to one queue, and then advances the progress of another. So a reading takes
//! all progress first, makes sure that the log is dispatched, and then takes the ends of all queues. If
//! no end is after its progress, nothing waited at the moment between these steps.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::Millis;
use skua_protocol::body::{
    BrokerStatus, ConsumeQueueEntries, ParentTopicInfo, SummaryPage, TopicConfig, TopicOffset,
    TopicSummary,
};
use skua_protocol::names::{
    self, CHECK_MAX_TIME_TOPIC, DLQ_PREFIX, HALF_TOPIC, LMQ_PREFIX, SCHEDULE_TOPIC,
    SYSTEM_GROUP_PREFIX, TRANSACTION_GROUP,
};
use skua_protocol::record::java_hash;
use skua_protocol::request::{GetParentTopicInfo, GetTopicSums, PopRollback, QueryConsumeQueue};

use super::readers::{
    self, ConsumerGroups, ConsumerProgress, OffsetsByQueue, QueueRanges, message_type,
    messages_from,
};
use super::scan::{RocksDbTransactions, TimerScan, TimerState};
use super::wait::{BlockerKind, DrainBlocker};
use crate::client::{ClusterClient, each};
use crate::failure::AdminError;
use crate::model::{BrokerMetadata, BrokerState};
use crate::table::{TIME_UNITS, counted};

/// Entries of a revive queue in one request.
const REVIVE_ENTRIES_PER_REQUEST: i32 = 1000;
/// The attribute of a dead letter topic with the offset up to which an operator has handled it.
const HANDLED_OFFSET_ATTRIBUTE: &str = "handled.offset";

/// The part of a broker that a reading covers.
#[derive(Clone, Copy)]
pub(crate) enum BacklogScope<'a> {
    /// These topics, and the queues of the broker itself. This shows progress, but proves nothing.
    Topics(&'a BTreeSet<String>),
    All,
    /// Like `All`. RocketMQ first moves the pops that it keeps in RocksDB to its timer, because no
    /// request shows them there. Messages that are in flight then come twice.
    Proof,
}

/// The results of earlier readings of one master.
#[derive(Default)]
pub(crate) struct Backlog {
    timers: TimerScan,
    transactions: RocksDbTransactions,
}

impl Backlog {
    /// For a broker that was empty when it was closed. Its old messages are not read again.
    pub(crate) fn of_drained() -> Self {
        Self { timers: TimerScan::from_end(), transactions: RocksDbTransactions::from_end() }
    }

    pub(crate) async fn read(
        &mut self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
        readers: &mut ConsumerGroups,
        scope: BacklogScope<'_>,
    ) -> Result<Vec<DrainBlocker>, AdminError> {
        let addr = &*broker.addr;
        let progress = readers.progress(servers, broker).await?;
        let timer = TimerState::read(servers, broker).await?;
        let delivered = delay_progress(&servers.runtime(addr).await?);
        self.transactions.read_ends(servers, broker).await?;
        if matches!(scope, BacklogScope::Proof) && broker.state.is_on("popConsumerKVServiceEnable")
        {
            servers.broker(addr, &PopRollback {}).await?;
        }

        let mut waits = Vec::new();
        let runtime = servers.runtime(addr).await?;
        if BrokerStatus::from_table(&runtime).dispatch_lag_bytes != Some(0) {
            waits.push(DrainBlocker::new(
                BlockerKind::Unknown,
                "the newest records are not in their queues yet",
            ));
        }

        let reading = BacklogScan { servers, broker, progress: &progress };
        waits.extend(reading.topics(scope).await?);
        waits.extend(reading.delayed(&delivered, &runtime).await?);
        waits.extend(reading.transactions().await?);
        waits.extend(reading.pops().await?);
        if let Some(timer) = timer {
            waits.extend(self.timers.read(servers, broker, &timer).await?);
        }
        waits.extend(self.transactions.read_open(servers, broker).await?);

        if matches!(scope, BacklogScope::Topics(_)) {
            return Ok(waits);
        }
        let state = BrokerState::read(servers, addr).await?;
        if state.status.started_at != broker.state.status.started_at || !state.is_master() {
            return Err(AdminError::other(format!("the master of {} has changed", broker.name)));
        }
        Ok(waits)
    }
}

/// The next offset and the end of each delay level, by queue id.
fn delay_progress(runtime: &BTreeMap<String, String>) -> BTreeMap<i32, (i64, i64)> {
    let level = |(key, value): (&String, &String)| {
        let level: i32 = key.strip_prefix("scheduleMessageOffset_")?.parse().ok()?;
        let (next, end) = value.split_once(',')?;
        Some((level.checked_sub(1)?, (next.parse().ok()?, end.parse().ok()?)))
    };
    runtime.iter().filter_map(level).collect()
}

/// Compares the progress with the ends of the queues.
struct BacklogScan<'a> {
    servers: &'a ClusterClient,
    broker: &'a BrokerMetadata,
    progress: &'a ConsumerProgress,
}

impl BacklogScan<'_> {
    async fn topics(&self, scope: BacklogScope<'_>) -> Result<Vec<DrainBlocker>, AdminError> {
        let Self { servers, broker, progress } = *self;
        // A retry can have created its topic since the broker was last asked.
        let table = servers.topics(&broker.addr).await?;
        let (names, summary): (BTreeSet<&String>, _) = match scope {
            BacklogScope::Topics(names) => (names.iter().collect(), BTreeMap::new()),
            BacklogScope::All | BacklogScope::Proof => {
                let light = progress.topics_from(LMQ_PREFIX.to_owned());
                (table.topic_config_table.keys().chain(light).collect(), self.summary().await?)
            }
        };
        let asked = names.into_iter().map(async |name| {
            if let Some(mapping) = table.topic_queue_mapping_detail_map.get(name) {
                return Ok(Vec::from_iter(static_parts(name, mapping, &broker.name)));
            }
            self.topic(name, table.topic_config_table.get(name), summary.get(name)).await
        });
        Ok(each(asked).await?.concat())
    }

    /// The sums of all topics. Only Skua has them.
    async fn summary(&self) -> Result<BTreeMap<String, TopicSummary>, AdminError> {
        let (mut summary, mut header) = (BTreeMap::new(), GetTopicSums::default());
        while self.broker.state.is_skua() {
            let page: SummaryPage<TopicSummary> =
                self.servers.broker_json(&self.broker.addr, &header).await?;
            summary.extend(page.rows.into_iter().map(|row| (row.topic.clone(), row)));
            let Some(next) = page.next else { break };
            header.after = Some(next.into());
        }
        Ok(summary)
    }

    async fn topic(
        &self,
        name: &str,
        config: Option<&TopicConfig>,
        summary: Option<&TopicSummary>,
    ) -> Result<Vec<DrainBlocker>, AdminError> {
        let Self { servers, broker, progress } = *self;
        let (is_system, has_readers) =
            (broker.is_system_topic(name), progress.groups.contains_key(name));
        let is_empty =
            summary.is_some_and(|summary| summary.kept == 0 && summary.stranded.is_none());
        if is_empty || is_system && !has_readers && name != CHECK_MAX_TIME_TOPIC {
            return Ok(Vec::new());
        }
        let stranded =
            summary.and_then(|summary| summary.stranded).map_or(0, |it| it.read_queues_needed);
        let queues = progress.queues(servers, &broker.addr, name, stranded).await?;
        let mut waits = progress.lags(name, &queues);
        waits.iter_mut().for_each(|wait| wait.is_of_system_topic = is_system);
        let visible = queues.values().map(|it| it.max_offset).fold(0, i64::saturating_add);
        if !is_system && summary.is_some_and(|summary| summary.end > visible) {
            let text = format!("consumers cannot get the newest messages of {name} yet");
            waits.push(DrainBlocker::new(BlockerKind::Unknown, text).in_topic(name));
        }
        let Some(config) = config else { return Ok(waits) };
        let handled =
            config.attributes.get(HANDLED_OFFSET_ATTRIBUTE).and_then(|it| it.parse().ok());
        let handled = handled.filter(|offset| *offset <= visible).map(|offset| (0, offset));
        let kept = messages_from(&OffsetsByQueue::from_iter(handled), &queues);
        let messages = counted(kept, "message");
        let (kind, text) = if kept == 0 {
            return Ok(waits);
        } else if config.is_compacted() {
            (BlockerKind::Kept, format!("the compacted topic {name} keeps its messages only here"))
        } else if message_type(config) == "LITE" && !has_readers {
            waits.extend(self.unread_lite_topics(name).await?);
            return Ok(waits);
        } else if has_readers {
            return Ok(waits);
        } else if let Some(group) = name.strip_prefix(DLQ_PREFIX) {
            (
                BlockerKind::DeadLetters,
                format!("group {group} has {}", counted(kept, "dead letter")),
            )
        } else if name == CHECK_MAX_TIME_TOPIC {
            (
                BlockerKind::DeadLetters,
                format!("{name} has {messages} whose transaction was given up"),
            )
        } else {
            (BlockerKind::Unread, format!("topic {name} has {messages}, and no group reads it"))
        };
        waits.push(DrainBlocker::counted(kind, kept, text).in_topic(name));
        Ok(waits)
    }

    async fn unread_lite_topics(&self, topic: &str) -> Result<Option<DrainBlocker>, AdminError> {
        let header = GetParentTopicInfo { topic: topic.into() };
        let info: ParentTopicInfo = self.servers.broker_json(&self.broker.addr, &header).await?;
        let read = self.progress.lite_queues(topic).count() as i64;
        let unread = i64::from(info.lite_topic_count) - read;
        let text = format!("{topic} has {} that no group reads", counted(unread, "lite topic"));
        Ok((unread > 0).then(|| DrainBlocker::new(BlockerKind::Unread, text).in_topic(topic)))
    }

    /// RocketMQ lists a delay level only after its first delivery, so all queues are asked.
    async fn delayed(
        &self,
        delivered: &BTreeMap<i32, (i64, i64)>,
        runtime: &BTreeMap<String, String>,
    ) -> Result<Option<DrainBlocker>, AdminError> {
        let levels = self.broker.state.config.get("messageDelayLevel").map_or("", String::as_str);
        let delay = |level: &str| {
            let of_unit = |(unit, ms): &(&str, i64)| {
                Some(i64::from(level.strip_suffix(unit)?.parse::<u32>().ok()?) * ms)
            };
            TIME_UNITS.iter().find_map(of_unit)
        };
        let delays: Vec<_> = levels.split_whitespace().map(delay).collect();
        let listed = delay_progress(runtime);
        let ids = (0..delays.len() as i32).chain(listed.keys().copied());
        let mut queues =
            readers::queues(self.servers, &self.broker.addr, SCHEDULE_TOPIC, ids).await?;
        for (id, queue) in &mut queues {
            queue.max_offset = queue.max_offset.max(listed.get(id).map_or(0, |(_, end)| *end));
        }
        let next: OffsetsByQueue = delivered.iter().map(|(id, (next, _))| (*id, *next)).collect();
        queues.retain(|id, queue| queue.max_offset > next.get(id).map_or(0, |next| *next));
        let due = |(id, queue): (&i32, &TopicOffset)| {
            let stored = Some(queue.last_update_timestamp).filter(|at| *at > 0)?;
            Some(Millis(stored).plus((*delays.get(*id as usize)?)?).0)
        };
        let count = messages_from(&next, &queues);
        let text = format!("{} in delay levels, retries included", counted(count, "message"));
        let last_due = queues.iter().filter_map(due).max();
        Ok((count > 0).then(|| DrainBlocker {
            last_due,
            ..DrainBlocker::counted(BlockerKind::Delayed, count, text)
        }))
    }

    /// RocketMQ passes the ended transactions only when it checks the open ones.
    async fn transactions(&self) -> Result<Option<DrainBlocker>, AdminError> {
        let queues = readers::queues(self.servers, &self.broker.addr, HALF_TOPIC, [0]).await?;
        let count = messages_from(&self.progress.of_system(HALF_TOPIC, TRANSACTION_GROUP), &queues);
        let text = format!("up to {}", counted(count, "open transaction"));
        Ok((count > 0).then(|| DrainBlocker::counted(BlockerKind::Transactions, count, text)))
    }

    /// The offset of a revive queue names its last settled check point. Acknowledgements can follow it
    /// for ever, so only check points count.
    async fn pops(&self) -> Result<Option<DrainBlocker>, AdminError> {
        let Self { servers, broker, progress } = *self;
        let topic = names::revive_topic(&broker.cluster);
        let settled = progress.of_system(&topic, &format!("{SYSTEM_GROUP_PREFIX}REVIVE_GROUP"));
        let queues: QueueRanges = readers::queues(servers, &broker.addr, &topic, []).await?;
        let (mut count, check_point) = (0, i64::from(java_hash("ck")));
        for (queue_id, queue) in queues {
            let next = settled.get(&queue_id).map_or(0, |last| last.saturating_add(1));
            let mut index = next.max(queue.min_offset);
            while index < queue.max_offset {
                let header = QueryConsumeQueue {
                    topic: Some(topic.as_str().into()),
                    queue_id,
                    index,
                    count: REVIVE_ENTRIES_PER_REQUEST,
                    consumer_group: None,
                };
                let page: ConsumeQueueEntries = servers.broker_json(&broker.addr, &header).await?;
                let entries = page.queue_data;
                // RocketMQ can keep the tags in another file. Then each entry may be a check point.
                let is_open = |code: i64| code == check_point || i32::try_from(code).is_err();
                let found = entries.iter().filter(|entry| is_open(entry.tags_code)).count() as i64;
                index += entries.len() as i64;
                if found > 0 || entries.is_empty() {
                    count += found + (queue.max_offset - index).max(0);
                    break;
                }
            }
        }
        let text = format!("up to {} without acknowledgement", counted(count, "pop"));
        Ok((count > 0).then(|| DrainBlocker::counted(BlockerKind::Pops, count, text)))
    }
}

/// For each logical queue of a static topic, the brokers that have its parts. The last one is written.
pub(crate) fn static_queues(mapping: &serde_json::Value) -> impl Iterator<Item = Vec<&str>> {
    let queues = mapping["hostedQueues"].as_object().into_iter().flat_map(|it| it.values());
    queues.map(|parts| {
        parts.as_array().into_iter().flatten().filter_map(|part| part["bname"].as_str()).collect()
    })
}

/// The offsets of a static topic are spread over its brokers, so each part counts as unread.
fn static_parts(topic: &str, mapping: &serde_json::Value, broker: &str) -> Option<DrainBlocker> {
    let count = static_queues(mapping).filter(|parts| parts.contains(&broker)).count();
    let queues = counted(count as i64, "queue");
    let text = format!("{queues} of the static topic {topic} have messages here until they expire");
    (count > 0).then(|| DrainBlocker::new(BlockerKind::Kept, text).in_topic(topic))
}
