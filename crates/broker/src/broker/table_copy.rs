//! Applies the tables that a slave has copied from its master, and passes its commits back.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::body::{ConsumerOffsets, TimerMetrics, TopicConfigSerializeWrapper};
use skua_protocol::json::{self, JsonError};
use skua_protocol::names::{HALF_TOPIC, SCHEDULE_TOPIC, SystemTopics, TIMER_TOPIC};
use skua_protocol::properties::{REAL_QID, REAL_TOPIC};
use skua_protocol::record::Record;
use skua_protocol::request::UpdateConsumerOffset;
use skua_protocol::{Command, Millis, PhysicalOffset, ResponseCode, TopicQueue};
use skua_store::{DiskError, EndedQueue, Store, TimerCheckpoint};

use super::deletion::deleted_by;
use super::queue_state::QueueState;
use super::queues::TopicQueues;
use super::replication::AdoptError;
use super::scheduler::Scheduler;
use crate::consumer_offsets::LocalCommit;
use crate::deleted_topics::{DeletedTopics, Deletions};
use crate::error::RequestError;
use crate::files::SaveError;
use crate::pop::record::{Entry, Stored};
use crate::role::RoleState;
use crate::settings::LiveSettings;
use crate::tables::{TABLES_AT, Tables};

/// A field of request 15 from slaves of Skua. The offset must not go back. Java ignores the field.
pub const ONLY_FORWARD: &str = "onlyForward";

/// A slave creates unknown topics only for messages that are younger than this. Older messages may
/// belong to deleted topics.
const ADOPTED_MS: i64 = 60_000;

/// The topic and queue id where consumers get a message, now or after it has waited.
fn destination<'a>(record: &Record<'a>) -> TopicQueue<&'a str, i32> {
    if [SCHEDULE_TOPIC, TIMER_TOPIC, HALF_TOPIC].contains(&record.topic())
        && let [Some(topic), Some(queue)] = record.properties().get_each([REAL_TOPIC, REAL_QID])
    {
        return TopicQueue { topic, queue: queue.parse().unwrap_or(0) };
    }
    TopicQueue { topic: record.topic(), queue: record.queue_id() }
}

/// Changes the tables of a slave to those of its master.
pub(crate) struct TableCopier<'a> {
    pub(super) store: &'a Store,
    pub(super) tables: &'a Tables,
    pub(super) deleted_topics: &'a DeletedTopics,
    pub(super) system_topics: &'a SystemTopics,
    pub(super) revive_topic: &'a str,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) queues: TopicQueues<'a>,
    pub(super) scheduler: Scheduler<'a>,
}

impl TableCopier<'_> {
    /// Copies the progress and the counters of the master's timer, so that this broker does not
    /// deliver the same messages again if it becomes master.
    pub(crate) fn take_timer(
        &self,
        checkpoint: &[u8],
        metrics: &[u8],
        now: Millis,
    ) -> Result<(), RequestError> {
        let metrics = json::from_slice::<TimerMetrics>(metrics)?;
        self.store.follow_timer(TimerCheckpoint::decode(checkpoint), now)?;
        self.store.follow_timer_metrics(metrics);
        Ok(())
    }

    /// Copies the master's topics, the body of its answer to request 21.
    pub(crate) fn take_topics(&self, table: TopicConfigSerializeWrapper) -> Result<(), SaveError> {
        if self.tables.topics.copy_from_master(table)? {
            self.queues.tell_store_topic_kinds();
            drop(self.scheduler.register_topics());
        }
        Ok(())
    }

    /// Creates topics and queues that were new when the master was lost. This slave has their
    /// messages after `from`, but has not copied the master's table since. The next master's table
    /// replaces these topics. Reads the log from `from`, and returns where it stopped.
    /// Also empties the deleted topics whose deletion the log has reached.
    pub(crate) fn adopt_topics(&self, from: u64, now: Millis) -> Result<u64, AdoptError> {
        let end = self.store.dispatched().0;
        self.queues.take_deletions(self.deleted_topics.reached(PhysicalOffset(end)))?;
        // By topic and queue id, the position of the newest message.
        let mut newest = BTreeMap::<TopicQueue<String, i32>, u64>::new();
        let (mut groups, mut logged) = (BTreeSet::new(), Deletions::new());
        self.store.walk(PhysicalOffset(from), &mut |record| {
            if now.since(record.store_timestamp()) >= ADOPTED_MS {
                return;
            }
            logged.extend(deleted_by(record));
            if record.topic() == self.revive_topic
                && let Some(Stored { entry: Entry::CheckPoint(pop), .. }) = Entry::read(record)
            {
                groups.insert(pop.group);
            }
            let TopicQueue { topic, queue } = destination(record);
            if !self.tables.topics.has_queue(topic, queue) && !self.system_topics.contains(topic) {
                let key = TopicQueue { topic: topic.to_owned(), queue };
                newest.insert(key, record.physical_offset() as u64);
            }
        })?;
        self.queues.take_deletions(logged)?;
        let deleted = self.deleted_topics.all();
        newest.retain(|key, at| deleted.get(&key.topic).is_none_or(|end| *at >= *end));
        // The highest id of each topic comes last.
        let queues: BTreeMap<_, _> = newest.into_keys().map(|key| (key.topic, key.queue)).collect();
        // Popped messages of an unknown group would not be delivered again.
        for group in groups {
            self.tables.groups.find(&group, self.settings.auto_create_groups(), now)?;
        }
        for (topic, last) in queues {
            if self.role.is_master() {
                break;
            }
            let least = if topic.starts_with('%') || self.tables.topics.contains(&topic) {
                1
            } else {
                self.settings.load().broker.default_topic_queue_nums
            };
            let queues = last.saturating_add(1).max(least);
            tracing::warn!(
                topic,
                queues,
                "the topic or some queues are created from their messages, because the master was lost before its topics were copied"
            );
            self.tables.topics.ensure_queues(&topic, queues, now)?;
        }
        Ok(end)
    }

    /// Copies the master's offsets, the body of its answer to request 43. Larger offsets that were
    /// committed here stay, and are then sent to the master.
    pub(crate) fn take_offsets(&self, table: ConsumerOffsets, now: Millis) {
        self.tables.offsets.copy_from_master(table);
        self.scheduler.wake_to_save_offsets(now);
    }

    /// Makes queues of this slave continue at the master's next offset, or later. All their
    /// messages have expired at the master. Writes to the disk.
    pub(crate) fn take_ended(&self, queues: &[EndedQueue]) -> Result<(), DiskError> {
        let go_on = |queue: &EndedQueue| {
            self.store.continue_queue_at(&queue.topic, queue.queue_id, queue.next)
        };
        queues.iter().try_for_each(go_on)
    }

    /// Copies the state that the master holds, the body of its answer to request 770004.
    pub(crate) fn take_queue_state(&self, body: &[u8], now: Millis) -> Result<(), JsonError> {
        let QueueState { orders, locks, .. } = json::from_trusted::<QueueState>(body)?;
        self.tables.orders.copy_from_master(orders);
        self.tables.locks.copy_from_master(&locks);
        self.scheduler.wake_to_save_offsets(now);
        Ok(())
    }

    /// The request that sends a commit to the master.
    pub(crate) fn commit_request(&self, commit: &LocalCommit) -> Command {
        let mut request = Command::request(&UpdateConsumerOffset {
            consumer_group: commit.group.as_str().into(),
            topic: commit.topic.as_str().into(),
            queue_id: commit.queue,
            commit_offset: commit.offset,
        });
        request.fields.push(ONLY_FORWARD, "true");
        if self.tables.are_logged() {
            request.fields.push(TABLES_AT, self.tables.records_read().to_string());
        }
        request
    }

    /// Handles the master's answer to a commit. If the master could not serve it now, the commit is
    /// sent again.
    pub(crate) fn commit_answered(&self, commit: &LocalCommit, answer: &Command) {
        use ResponseCode as C;
        let is_for_later = |code| {
            matches!(code, C::SystemError | C::SystemBusy | C::ServiceNotAvailable | C::GoAway)
        };
        match ResponseCode::from_i32(answer.code) {
            Some(code) if is_for_later(code) => {}
            Some(C::Success) => self.tables.offsets.mark_commit_known(commit),
            // The topic or group was deleted at the master. It will be deleted here, too.
            _ => {
                let remark = answer.remark.as_deref().unwrap_or("");
                let LocalCommit { topic, group, queue, offset } = commit;
                tracing::warn!(topic, group, queue, offset, remark, "the master refuses an offset");
                self.tables.offsets.mark_commit_known(commit);
            }
        }
    }
}
