//! Finds out where groups go on after a crash, or on a new master. The saved offsets may be older
//! than the check points in the log, and all messages of those were handed out. When an operator
//! sets a group's offset, or a topic is deleted, each revive queue gets a mark. Check points before
//! the mark do not count.

use std::collections::BTreeMap;

use skua_protocol::Millis;

use super::record::{Ack, ReviveEntry, StoredReviveEntry};
use crate::group_queue::GroupQueue;

/// The start offset of a mark. No check point has it, so the mark acknowledges nothing for Java's
/// broker.
const RESUME_MARKER_OFFSET: i64 = -1;
/// Means all queues of a topic.
const ALL_QUEUES: i32 = -1;

/// A mark, for check points that no longer say where groups go on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResumeMarker<'a> {
    pub topic: &'a str,
    /// `None`: all groups.
    pub group: Option<&'a str>,
    /// `None`: all queues.
    pub queue: Option<i32>,
}

impl ResumeMarker<'_> {
    pub(crate) fn entry(&self, broker_name: &str, now: Millis) -> ReviveEntry {
        ReviveEntry::Ack(Ack {
            offset: RESUME_MARKER_OFFSET,
            offsets: None,
            broker_name: broker_name.to_owned(),
            group: self.group.unwrap_or_default().to_owned(),
            invisible_time: None,
            pop_time: now.0,
            queue_id: self.queue.unwrap_or(ALL_QUEUES),
            start_offset: RESUME_MARKER_OFFSET,
            topic: self.topic.to_owned(),
        })
    }
}

/// The deleted topic, if the mark is for one.
pub(crate) fn deleted_topic(ack: &Ack) -> Option<&str> {
    (ack.start_offset == RESUME_MARKER_OFFSET && ack.group.is_empty()).then_some(&ack.topic)
}

/// Where the groups of one revive queue go on. Gets the entries in their order.
#[derive(Debug, Default)]
pub(crate) struct ResumeOffsets(BTreeMap<GroupQueue<String>, i64>);

impl ResumeOffsets {
    pub(crate) fn note(&mut self, stored: Option<&StoredReviveEntry>) {
        match stored.map(|stored| &stored.entry) {
            Some(ReviveEntry::CheckPoint(ck)) if !ck.again => {
                let Some(next) = ck.next_offset() else { return };
                let key = GroupQueue {
                    topic: ck.topic.clone(),
                    group: ck.group.clone(),
                    queue: ck.queue_id,
                };
                let largest = self.0.entry(key).or_insert(next);
                *largest = next.max(*largest);
            }
            Some(ReviveEntry::Ack(ack)) if ack.start_offset == RESUME_MARKER_OFFSET => {
                let (topic, group) = (ack.topic.clone(), ack.group.clone());
                let is_marked = |key: &&GroupQueue<String>| {
                    key.topic == ack.topic && (ack.group.is_empty() || key.group == ack.group)
                };
                let from = self.0.range(GroupQueue { topic, group, queue: i32::MIN }..);
                let marked = from.map(|(key, _)| key).take_while(is_marked);
                let marked = marked.filter(|key| [ALL_QUEUES, key.queue].contains(&ack.queue_id));
                for key in marked.cloned().collect::<Vec<_>>() {
                    self.0.remove(&key);
                }
            }
            _ => {}
        }
    }

    /// The offset after the last check point, by topic, group and queue.
    pub(crate) fn next_offsets(&self) -> impl Iterator<Item = (&GroupQueue<String>, i64)> {
        self.0.iter().map(|(key, &next)| (key, next))
    }
}
