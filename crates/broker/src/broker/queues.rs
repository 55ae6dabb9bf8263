//! The queues in the store: which may exist, which are deleted, and which groups still need.

use std::sync::atomic::{AtomicU32, Ordering};

use skua_protocol::body::{PERM_READ, StrandedMessages, TopicConfig};
use skua_protocol::names::{RETRY_PREFIX, SYSTEM_TOPIC_PREFIX};
use skua_protocol::{PhysicalOffset, QueueId, QueueOffset};
use skua_store::Store;

use super::messages::MessageReader;
use crate::consumer_offsets::GroupProgress;
use crate::group_queue::GroupQueue;
use crate::settings::LiveSettings;
use crate::tables::MetadataTables;

/// Requests may name queue ids up to this, because a topic may have had more queues than it has
/// now.
const REQUESTED_QUEUE_ID_MAX: i32 = 1024;

/// Counts the choices of a queue.
#[derive(Default)]
pub(crate) struct RoundRobin(AtomicU32);

impl RoundRobin {
    /// Chooses one of a topic's queues in turn, for a message whose sender names none.
    pub(crate) fn next_queue(&self, queues: i32) -> i32 {
        match u32::try_from(queues) {
            Ok(queues @ 1..) => (self.0.fetch_add(1, Ordering::Relaxed) % queues) as i32,
            _ => 0,
        }
    }
}

/// Keeps the queues in the store in line with the table of topics.
#[derive(Clone, Copy)]
pub(crate) struct TopicQueues<'a> {
    pub(super) store: &'a Store,
    pub(super) tables: &'a MetadataTables,
    pub(super) settings: &'a LiveSettings,
    pub(super) messages: MessageReader<'a>,
}

impl TopicQueues<'_> {
    /// The queue if it may have messages, now or later. Requests may name any topic and queue. Queues
    /// that cannot exist must not use memory in the store. The store itself keeps no light queue
    /// without messages.
    #[inline]
    pub(crate) fn find(&self, topic: &str, queue: i32) -> Option<QueueId> {
        let (id, is_configured) = self.checked_id(topic, queue)?;
        (is_configured || self.store.may_have_queue(topic, id)).then_some(id)
    }

    /// Whether the topic may have had this queue earlier. It may be an empty one.
    pub(crate) fn is_in_range(&self, topic: &str, queue: i32) -> bool {
        self.checked_id(topic, queue).is_some()
    }

    /// Checks the range of a queue id. Also returns whether the topic has this queue now.
    #[inline]
    fn checked_id(&self, topic: &str, queue: i32) -> Option<(QueueId, bool)> {
        let found = self.tables.topics.get(topic)?;
        let count = found.config.write_queue_nums.get().max(found.config.read_queue_nums.get());
        let id = u32::try_from(queue).ok().filter(|_| queue < count.max(REQUESTED_QUEUE_ID_MAX))?;
        Some((QueueId(id), queue < count))
    }

    /// The queue for a message that has waited, so that consumers can read it. It is one that the
    /// topic has, because no limit would count any other.
    pub(crate) fn for_delivery(&self, topic: &str, sent_to: QueueId) -> QueueId {
        let Some(found) = self.tables.topics.get(topic) else {
            return if topic.starts_with(SYSTEM_TOPIC_PREFIX) { sent_to } else { QueueId(0) };
        };
        let [read, write] = [found.config.read_queue_nums, found.config.write_queue_nums]
            .map(|queues| u32::try_from(queues.get()).unwrap_or(0));
        // The mapping of a static topic has chosen the queue, and it needs no read queue for that.
        let is_static = || self.tables.static_topics.get(topic).is_some();
        if sent_to.0 < read || sent_to.0 < write && is_static() {
            return sent_to;
        }
        QueueId(sent_to.0 % [read, write].into_iter().filter(|it| *it > 0).min().unwrap_or(1))
    }

    /// The messages in the topic's unreadable queues that a group has not read. If no group has an
    /// offset in such a queue, all its messages count.
    pub(crate) fn stranded(&self, config: &TopicConfig) -> Option<StrandedMessages> {
        let (topic, is_unreadable) = (config.topic_name.as_str(), config.perm & PERM_READ == 0);
        let read = config.read_queue_nums.get();
        let mut ids = self.store.queue_ids(topic);
        ids.retain(|id| is_unreadable || id.0 as i32 >= read);
        if ids.is_empty() || self.tables.static_topics.get(topic).is_some() {
            return None;
        }
        let mut groups = self.tables.offsets.groups_of(topic);
        groups.retain(|group| self.tables.groups.contains(group));
        let mut stranded =
            StrandedMessages { is_unreadable, messages: 0, read_queues_needed: read };
        for (&id, end) in ids.iter().zip(self.store.ends_for_statistics(topic, ids.iter().copied()))
        {
            let queue = id.0 as i32;
            let committed =
                |group: &String| self.tables.offsets.committed(GroupQueue { topic, group, queue });
            let next = groups.iter().filter_map(committed).min().unwrap_or(0).max(0) as u64;
            let unread =
                end.saturating_sub(next.max(self.messages.start_for_statistics(topic, id)));
            if unread > 0 {
                stranded.messages += unread;
                stranded.read_queues_needed = stranded.read_queues_needed.max(queue + 1);
            }
        }
        (stranded.messages > 0).then_some(stranded)
    }

    /// Tells the store which topics have batch queues, and which are compacted. The store must know
    /// this before it gets their first message.
    pub(crate) fn tell_store_topic_kinds(&self) {
        let compacts = self.settings.load().store.enable_compaction;
        self.tables.topics.take_changed_kinds(|topic, config| {
            if config.is_some_and(TopicConfig::has_batch_queues) {
                self.store.set_batch_topic(topic);
            }
            self.store
                .set_compacted(topic, compacts && config.is_some_and(TopicConfig::is_compacted));
        });
    }

    /// Whether the topic has messages at `position` of the log or later. True if that is unknown.
    pub(crate) fn has_messages_from(&self, topic: &str, position: PhysicalOffset) -> bool {
        !self.store.end_of_topic(topic).is_ok_and(|end| end <= position)
    }

    /// The smallest physical offset that an existing group still needs; `None` if all messages are
    /// consumed. Reads the disk.
    pub(crate) fn needed_from(&self) -> Option<PhysicalOffset> {
        let mut needed: Option<PhysicalOffset> = None;
        let mut note = |topic: &str, queue: i32, next: i64| {
            let Ok(queue) = u32::try_from(queue) else { return };
            let next = QueueOffset(u64::try_from(next).unwrap_or(0));
            if let Some(at) = self.store.physical_offset(topic, QueueId(queue), next) {
                needed = Some(needed.map_or(at, |least| least.min(at)));
            }
        };
        for GroupProgress { topic, group, queues } in self.tables.offsets.all_progress() {
            if !self.tables.groups.contains(&group) {
                continue;
            }
            queues.iter().for_each(|it| note(&topic, it.queue, it.committed));
            // A push consumer commits in its retry topic only after it has read there.
            let retries = format!("{RETRY_PREFIX}{group}");
            let count = self.tables.topics.get(&retries).map(|it| it.config.read_queue_nums.get());
            for queue in 0..count.unwrap_or(0) {
                let key = GroupQueue { topic: &*retries, group: &*group, queue };
                if self.tables.offsets.committed(key).is_none() {
                    note(&retries, queue, 0);
                }
            }
        }
        needed
    }
}
