//! Finds filters that take none of the newest messages of a topic. The offsets of such a group
//! advance, so it has no lag although it gets nothing.
//!
//! The broker examines the ends of a few queues when a tool asks, so reads need no work for this.

use std::collections::BTreeMap;

use skua_protocol::body::{FilterMiss, SubscriptionData};
use skua_protocol::record::Record;
use skua_protocol::{Millis, QueueId, names, properties};
use skua_store::{ConsumeQueueEntry, ExtraFilters, ReadLimits};

use crate::broker::Broker;
use crate::broker::stuck::{NextMessage, NextMessageFinder};
use crate::client::ConsumerGroup;
use crate::filter::MessageFilter;
use crate::topic_table::{Topic, queue_id};

/// Limits for one topic: queues, messages of each queue, and different tags that are read.
const SAMPLED_QUEUES_MAX: usize = 4;
const SAMPLED_MESSAGES_MAX: i64 = 32;
const SAMPLED_TAGS_MAX: usize = 16;
/// Maximum number of topics that a group lists.
const LISTED_TOPICS_MAX: usize = 16;

/// Adds the number of its reads to `work`. Waits for the disk.
pub(crate) fn of_group(
    broker: &Broker,
    group: &ConsumerGroup,
    work: &mut usize,
) -> Vec<FilterMiss> {
    let (heads, tick) = (NextMessageFinder::from(broker), broker.counters.tick());
    let misses = group.subscriptions.iter().filter_map(|(name, subscription)| {
        let topic = broker.tables.topics.get(name)?;
        let filter = heads.filter(&group.name, name);
        let stats = topic.stats.find_group(&group.name);
        let gets_some = stats.is_some_and(|stats| stats.get_nums.in_last_minute(tick) > 0);
        // One of several tags can be wrong while the others match.
        let may_miss = match &filter {
            MessageFilter::All => false,
            MessageFilter::Tags(codes) if codes.len() > 1 => true,
            _ => !gets_some,
        };
        if !may_miss || !topic.stats.put_nums.is_used_in_last_hour(tick) {
            return None;
        }
        let mut sample = MessageSample::of(&heads, &topic, work);
        let expression = &subscription.data.sub_string;
        let similar =
            matches!(filter, MessageFilter::Tags(_)).then(|| sample.similar(expression)).flatten();
        let messages = sample.ranges.iter().map(|(_, from, end)| (end - from) as u64).sum();
        let misses = similar.is_some() || (!gets_some && messages > 0 && !sample.has(&filter));
        misses.then(|| FilterMiss {
            expression: names::shown(expression),
            messages,
            newest_tag: sample.newest_tag(),
            similar,
            topic: name.to_string(),
        })
    });
    misses.take(LISTED_TOPICS_MAX).collect()
}

/// The newest messages of a topic.
struct MessageSample<'a> {
    heads: &'a NextMessageFinder<'a>,
    topic: &'a str,
    /// Each queue, with the first offset and the end of its examined messages.
    ranges: Vec<(QueueId, i64, i64)>,
    work: &'a mut usize,
}

impl<'a> MessageSample<'a> {
    fn of(heads: &'a NextMessageFinder<'a>, topic: &'a Topic, work: &'a mut usize) -> Self {
        let (store, name) = (heads.store, &*topic.name);
        let queues = || (0..topic.config.read_queue_nums.get()).map(queue_id);
        let ranges =
            queues().zip(store.ends_for_statistics(name, queues())).filter_map(|(queue, end)| {
                let from = (end as i64 - SAMPLED_MESSAGES_MAX)
                    .max(store.start_for_statistics(name, queue) as i64);
                (from < end as i64).then_some((queue, from, end as i64))
            });
        Self { heads, topic: name, ranges: ranges.take(SAMPLED_QUEUES_MAX).collect(), work }
    }

    /// The store time and the tag of the first message from `from` on that passes `filter`.
    fn find(
        &mut self,
        queue: QueueId,
        from: i64,
        filter: &MessageFilter,
    ) -> Option<(Millis, Option<String>)> {
        *self.work += 1;
        let mut reads = SAMPLED_MESSAGES_MAX as usize;
        let Ok(NextMessage::Found(_, bytes)) =
            self.heads.find(self.topic, queue, from, filter, &mut reads)
        else {
            return None;
        };
        let record = Record::parse(&bytes).ok()?;
        Some((
            record.store_timestamp(),
            record.properties().get(properties::TAGS).map(names::shown),
        ))
    }

    fn has(&mut self, filter: &MessageFilter) -> bool {
        self.ranges
            .clone()
            .into_iter()
            .any(|(queue, from, _)| self.find(queue, from, filter).is_some())
    }

    fn newest_tag(&mut self) -> Option<String> {
        let ranges = self.ranges.clone().into_iter();
        let last =
            ranges.filter_map(|(queue, _, end)| self.find(queue, end - 1, &MessageFilter::All));
        last.max_by_key(|(time, _)| time.0)?.1
    }

    /// See [`FilterMiss::similar`]. Reads one record for each different tag.
    fn similar(&mut self, expression: &str) -> Option<(String, String)> {
        let mut codes = BTreeMap::new();
        for &(queue, from, _) in &self.ranges {
            let note = &mut |entry: &ConsumeQueueEntry| {
                if let Ok(code) = i32::try_from(entry.tags_code) {
                    codes.insert(code, (queue, from));
                }
                false
            };
            let (limits, more) =
                (ReadLimits { max_messages: 1 }, ExtraFilters { record: None, bits: None });
            let _ = self.heads.store.read_filtered(self.topic, queue, from, limits, note, more);
            *self.work += 1;
        }
        let parsed = |tags: &str| SubscriptionData::by_tags("", tags, Millis(0));
        let is_absent =
            |tag: &String| parsed(tag).code_set.iter().all(|it| !codes.contains_key(it));
        let absent: Vec<String> =
            parsed(expression).tags_set.into_iter().filter(is_absent).collect();
        if absent.is_empty() {
            return None;
        }
        // A filter can name both spellings on purpose.
        let wanted = parsed(expression).code_set;
        let others = codes.into_iter().filter(|(code, _)| !wanted.contains(code));
        let plain = |tag: &str| tag.split_whitespace().collect::<String>().to_lowercase();
        others.take(SAMPLED_TAGS_MAX).find_map(|(code, (queue, from))| {
            let found = self.find(queue, from, &MessageFilter::Tags([code].into()))?.1?;
            let own = absent.iter().find(|tag| plain(tag) == plain(&found))?;
            Some((names::shown(own), found))
        })
    }
}
