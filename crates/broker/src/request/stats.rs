//! The progress and the counters of topics and groups (202, 208, 303, 315 and 317).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use skua_protocol::body::{
    BrokerConsumeStats, ConsumeOffset, ConsumeStats, ConsumeTimeSpans, QueueTimeSpan, TopicOffset,
    TopicStats,
};
use skua_protocol::request::{
    GetBrokerConsumeStats, GetConsumeStats, GetTopicStatsInfo, QueryConsumeTimeSpan,
    ViewBrokerStatsData,
};
use skua_protocol::{Command, Millis, json};

use super::bounds::{end_of, exact_min_of, high_watermark_of, min_of};
use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use super::fetching::{OptionalFetches, with_optional};
use crate::broker::Broker;
use crate::broker::messages::MessageReader;
use crate::error::RequestError;
use crate::group_queue::GroupQueue;
use crate::topic_table::Topic;

/// The memory of a queue in an answer, besides the copies of its topic's name.
const QUEUE_ROW_BYTES: usize = 256;
const QUEUE_ROW_NAME_COPIES: usize = 3;

/// Counts the memory of the queues in an answer. One offset of a group stands for all queues of its topic,
/// so an answer can be much longer than the table of offsets.
struct QueueRows {
    bytes: usize,
    limit: usize,
}

impl QueueRows {
    fn new(broker: &Broker) -> Self {
        Self { bytes: 0, limit: broker.runtime.memory().answers() }
    }

    /// Returns `queues` if the answer has room for them.
    fn add(&mut self, topic: &Topic, queues: i32) -> Result<i32, RequestError> {
        let row = QUEUE_ROW_BYTES + QUEUE_ROW_NAME_COPIES * topic.name.len();
        self.bytes += row * usize::try_from(queues).unwrap_or(0);
        if self.bytes > self.limit {
            return Err(RequestError::TooManyQueuesInAnswer(self.limit));
        }
        Ok(queues)
    }
}

/// The offsets of a topic's queues.
pub(crate) fn topic(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    with_optional(call, request, |call, request, optional| {
        let broker = call.broker;
        let header: GetTopicStatsInfo = request.header()?;
        let Some(topic) = broker.tables.topics.get(&header.topic) else {
            return Err(RequestError::NoTopic(header.topic.to_string()));
        };
        let config = &topic.config;
        let mut stats = TopicStats {
            topic_put_tps: topic.stats.put_nums.per_second(broker.counters.tick()),
            ..TopicStats::default()
        };
        for queue_id in 0..config.write_queue_nums.get().max(config.read_queue_nums.get()) {
            let max_offset = end_of(broker, &config.topic_name, queue_id)?;
            let newest = high_watermark_of(broker, &config.topic_name, queue_id) - 1;
            let last = stored_at(broker, optional, &config.topic_name, queue_id, newest);
            let min = optional.take(exact_min_of(broker, &config.topic_name, queue_id));
            let offset = TopicOffset {
                last_update_timestamp: last.unwrap_or(0),
                max_offset,
                min_offset: min.unwrap_or_else(|| min_of(broker, &config.topic_name, queue_id)),
            };
            stats.offset_table.insert(broker.identity.queue(&config.topic_name, queue_id), offset);
        }
        Ok(Command::success().with_body(stats.to_json()))
    })
}

/// When a message was stored; `None` if it does not exist.
fn stored_at(
    broker: &Broker,
    optional: &mut OptionalFetches,
    topic: &str,
    queue: i32,
    offset: i64,
) -> Option<i64> {
    let queue = broker.queues().find(topic, queue)?;
    let time = MessageReader::from(broker).store_time(topic, queue, u64::try_from(offset).ok()?);
    optional.take(time)?.map(|time| time.0)
}

/// A group's progress, in the given topics or in all topics with a committed offset. Java: leaves
/// out topics that a connected group does not subscribe to, unless the request lists them.
pub(crate) fn consume(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    with_optional(call, request, |call, request, optional| {
        let RequestContext { broker, now, .. } = *call;
        let header: GetConsumeStats = request.header()?;
        let group = &*header.consumer_group;
        let listed: BTreeSet<String> = header
            .topic_list
            .as_deref()
            .unwrap_or_default()
            .split(';')
            .filter(|topic| !topic.is_empty())
            .map(str::to_owned)
            .collect();
        let topics = if listed.is_empty() {
            let mut topics = match header.topic.as_deref() {
                Some(topic) if !topic.trim().is_empty() => [topic.to_owned()].into(),
                _ => broker.tables.offsets.topics_of(group),
            };
            keep_subscribed(broker, group, &mut topics, now);
            topics
        } else {
            listed
        };
        let (mut stats, mut rows) = (ConsumeStats::default(), QueueRows::new(broker));
        for topic in topics.iter().filter_map(|topic| broker.tables.topics.get(topic)) {
            add_consumed(
                broker,
                optional,
                group,
                &topic,
                rows.add(&topic, topic.config.read_queue_nums.get())?,
                &mut stats,
            )?;
        }
        Ok(Command::success().with_body(stats.to_json()))
    })
}

/// Removes the topics that a connected group does not subscribe to.
pub(crate) fn keep_subscribed(
    broker: &Broker,
    group: &str,
    topics: &mut BTreeSet<String>,
    now: Millis,
) {
    if let Some(connected) = broker.consumers.get(group)
        && !connected.subscriptions.is_empty()
    {
        topics.retain(|topic| {
            connected.subscriptions.contains_key(topic.as_str())
                || broker.clients().subscription_data(group, topic, now).is_some()
        });
    }
}

/// Adds the group's progress in the first `queues` queues of a topic.
fn add_consumed(
    broker: &Broker,
    optional: &mut OptionalFetches,
    group: &str,
    topic: &Topic,
    queues: i32,
    stats: &mut ConsumeStats,
) -> Result<(), RequestError> {
    let name = &topic.config.topic_name;
    let counted = topic.stats.find_group(group);
    stats.consume_tps +=
        counted.map_or(0.0, |group| group.get_nums.per_second(broker.counters.tick()));
    for queue_id in 0..queues {
        let key = GroupQueue { topic: name.as_str(), group, queue: queue_id };
        let consumer_offset = broker.tables.offsets.committed(key).unwrap_or(-1).max(0);
        let pulled = broker.tables.offsets.pulled(key).unwrap_or(-1);
        let offset = ConsumeOffset {
            broker_offset: end_of(broker, name, queue_id)?,
            consumer_offset,
            last_timestamp: stored_at(broker, optional, name, queue_id, consumer_offset - 1)
                .unwrap_or(0),
            pull_offset: pulled.max(consumer_offset),
        };
        stats.offset_table.insert(broker.identity.queue(name, queue_id), offset);
    }
    Ok(())
}

/// The progress of all groups, for ordered topics only if the request says so. Java: leaves out
/// messages that were handed out but not committed.
pub(crate) fn consume_all(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    with_optional(call, request, |call, request, optional| {
        let broker = call.broker;
        let header: GetBrokerConsumeStats = request.header()?;
        let mut all = BrokerConsumeStats {
            broker_addr: broker.identity.address.clone(),
            ..Default::default()
        };
        let mut rows = QueueRows::new(broker);
        let mut topics_of = HashMap::<_, BTreeSet<_>>::new();
        for (topic, group) in broker.tables.offsets.committed_pairs() {
            topics_of.entry(group).or_default().insert(topic);
        }
        for group in broker.tables.groups.names() {
            let connected = broker.consumers.get(&group);
            let mut of_group = Vec::new();
            for topic in topics_of.remove(&*group).unwrap_or_default() {
                let Some(topic) = broker.tables.topics.get(&topic) else { continue };
                let passed_over = connected.as_ref().is_some_and(|group| {
                    !group.subscriptions.is_empty()
                        && !group.subscriptions.contains_key(topic.config.topic_name.as_str())
                });
                if passed_over || header.is_order && !topic.config.order {
                    continue;
                }
                let mut stats = ConsumeStats::default();
                add_consumed(
                    broker,
                    optional,
                    &group,
                    &topic,
                    rows.add(&topic, topic.config.write_queue_nums.get())?,
                    &mut stats,
                )?;
                for offset in stats.offset_table.values_mut() {
                    offset.pull_offset = 0;
                    // A client may commit any offset.
                    let lag = offset.broker_offset - offset.consumer_offset;
                    all.total_diff = all.total_diff.saturating_add(lag);
                    all.total_inflight_diff =
                        all.total_inflight_diff.saturating_sub(offset.consumer_offset);
                }
                of_group.push(stats);
            }
            all.consume_stats_list.push(BTreeMap::from([(group.to_string(), of_group)]));
        }
        Ok(Command::success().with_body(all.to_json()))
    })
}

/// When a topic's first and last messages were stored, and the messages that a group consumes next.
pub(crate) fn time_span(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    with_optional(call, request, |call, request, optional| {
        let RequestContext { broker, now, .. } = *call;
        let header: QueryConsumeTimeSpan = request.header()?;
        let name = &*header.topic;
        let Some(topic) = broker.tables.topics.get(name) else {
            return Err(RequestError::NoTopic(name.to_owned()));
        };
        let mut spans = ConsumeTimeSpans::default();
        for queue_id in 0..topic.config.write_queue_nums.get() {
            // The times of messages that wait for a slave cannot be read yet.
            let max = high_watermark_of(broker, name, queue_id);
            let consumed = broker
                .tables
                .offsets
                .committed(GroupQueue { topic: name, group: &header.group, queue: queue_id })
                .unwrap_or(-1);
            let queue = broker.queues().find(name, queue_id);
            let earliest = queue.and_then(|queue| {
                optional.take(MessageReader::from(&**broker).earliest_time(name, queue))?
            });
            let mut time =
                |offset| stored_at(broker, optional, name, queue_id, offset).unwrap_or(-1);
            let min_time_stamp = earliest.map_or(-1, |time| time.0);
            let max_time_stamp = time(max - 1);
            let consume_time_stamp = if consumed > 0 { time(consumed - 1) } else { min_time_stamp };
            let text = |time| Some(broker.runtime.local_text(Millis(time)));
            spans.consume_time_span_set.push(QueueTimeSpan {
                message_queue: broker.identity.queue(name, queue_id),
                min_time_stamp,
                min_time_stamp_str: text(min_time_stamp),
                max_time_stamp,
                max_time_stamp_str: text(max_time_stamp),
                consume_time_stamp,
                consume_time_stamp_str: text(consume_time_stamp),
                delay_time: if consumed < max { now.0 - time(consumed) } else { 0 },
            });
        }
        Ok(Command::success().with_body(json::to_vec(&spans)))
    })
}

/// The counter `name` for `key` in the last minute, hour and day.
pub(crate) fn view(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: ViewBrokerStatsData = request.header()?;
    let (name, key) = (&*header.stats_name, &*header.stats_key);
    match broker.stats().counted(name, key) {
        Some(windows) => Ok(Command::success().with_body(json::to_vec(&windows))),
        None => Err(RequestError::Other(format!("The stats <{name}> <{key}> not exist"))),
    }
}

#[cfg(test)]
mod tests;
