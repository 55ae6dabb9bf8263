//! Corrects offsets from before a loss of messages. [`crate::after_loss`] says why.

use skua_config::FlushDiskType;
use skua_protocol::body::{ConsumeType, MessageModel};
use skua_protocol::service::ConnectionId;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{DiskError, ReadStatus, Store};

use super::scheduler::Scheduler;
use crate::after_loss::KEPT_MS;
use crate::client::Consumers;
use crate::clock::Clock;
use crate::delay::DelayLevels;
use crate::group_queue::GroupQueue;
use crate::role::RoleState;
use crate::settings::LiveSettings;
use crate::tables::{Tables, records_in};

/// How long a client may commit offsets from before the loss. A client that is silent for longer
/// has lost its queues to other clients (`channelExpiredTimeout`).
const OLD_COMMITS_MS: i64 = 120_000;
/// Offsets up to this many messages after a loss always count as old, because a quiet queue grows
/// slowly.
const NEAR_MESSAGES: i64 = 1000;

/// Whether `offset` is from after the loss: the message before it was stored after the loss, or
/// does not exist.
pub(crate) fn is_new(
    store: &Store,
    topic: &str,
    queue: QueueId,
    offset: i64,
    log_end: PhysicalOffset,
) -> bool {
    let Some(last) = u64::try_from(offset).ok().and_then(|offset| offset.checked_sub(1)) else {
        return false;
    };
    let end = store.max_offset(topic, queue).map_or(0, |end| end.0);
    let position = |last| store.physical_offset(topic, queue, QueueOffset(last));
    last >= end || position(last).is_some_and(|at| at >= log_end)
}

/// Judges the offsets that consumers bring, and corrects the saved ones.
pub(crate) struct LostOffsets<'a> {
    pub(super) store: &'a Store,
    pub(super) tables: &'a Tables,
    pub(super) consumers: &'a Consumers,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) clock: &'a Clock,
}

impl LostOffsets<'_> {
    /// Where the log ended after the loss. A slave judges offsets only for a while, because it
    /// cannot tell old offsets from those that consumers bring from the master.
    fn end_at_loss(&self) -> Option<PhysicalOffset> {
        let old = &self.tables.old_offsets;
        old.log_end()
            .filter(|_| self.role.is_master() || old.recent_loss(self.clock.now()).is_some())
    }

    /// Whether this follower has lost power, and has unread records that may report a loss. A
    /// consumer's first pull must wait then.
    pub(crate) fn may_learn_of_loss(
        &self,
        connection: ConnectionId,
        key: GroupQueue<&str, QueueId>,
    ) -> bool {
        self.role.is_slave()
            && self.may_have_lost()
            && self.tables.offsets.last_puller(key.into()) != Some(connection)
            && records_in(self.store) > self.tables.records_read()
    }

    /// Whether this is a slave that lacks the message before `offset`. It may be late, or lost.
    pub(crate) fn is_behind(&self, topic: &str, queue: QueueId, offset: i64) -> bool {
        self.role.is_slave()
            && offset > self.store.max_offset(topic, queue).map_or(0, |end| end.0 as i64)
    }

    /// If a consumer's first pull of a queue asks for an offset from before the loss, returns where
    /// the consumer must go back to, and the status for the answer. `consumed` is the offset that
    /// the pull wants to commit. `waits` is true for a long poll, as push consumers send it.
    pub(crate) fn old_offset_of_pull(
        &self,
        connection: ConnectionId,
        key: GroupQueue<&str, QueueId>,
        offset: i64,
        consumed: Option<i64>,
        waits: bool,
    ) -> Option<(i64, ReadStatus)> {
        let GroupQueue { topic, group, queue } = key;
        let log_end = self.end_at_loss()?;
        if self.is_behind(topic, queue, offset) {
            // The consumer gets nothing now, and its next pull is checked again.
            return None;
        }
        if self.tables.offsets.last_puller(key.into()) == Some(connection) {
            return None;
        }
        let (is_broadcast, is_push) = self.consumers.get(group).map_or((false, false), |it| {
            let is_broadcast = it.message_model == MessageModel::Broadcasting;
            (is_broadcast, !is_broadcast && it.consume_type == ConsumeType::Passively)
        });
        let committed = self.tables.offsets.committed(key.into()).filter(|_| !is_broadcast);
        let consumed = consumed.max(committed);
        let is_old = self.is_old(connection, key, offset, log_end);
        let end = is_old.then(|| self.store.offset_by_position(topic, queue, log_end).ok());
        // An offset that was committed after the loss is valid.
        let end = end.flatten().map(|end| (end.0 as i64).max(committed.unwrap_or(0)));
        // Without a committed offset, each new connection would go back to the loss for ever.
        let is_doubted = |end| consumed.is_some() || self.is_near_loss(topic, queue, offset, end);
        let Some(end) = end.filter(|end| offset > *end && is_doubted(*end)) else {
            self.tables.old_offsets.note_pull(connection, key.into());
            return None;
        };
        // A push consumer whose offset is moved drops the messages that it has not consumed yet.
        let first = || self.store.min_offset(topic, queue).map_or(0, |first| first.0 as i64);
        let (next, how) = match consumed.or_else(|| is_push.then(first)) {
            Some(consumed) => (consumed.clamp(0, end), ReadStatus::OffsetReset),
            // The consumer's progress is unknown, so the answer must not make it drop messages.
            None if waits => (end, ReadStatus::NoMatchedMessage),
            None => (end, ReadStatus::OffsetReset),
        };
        // A push consumer forgets its old offset, and a broadcast consumer commits none.
        if !is_push && !is_broadcast {
            self.tables.sent_back.add(key, end, offset, self.clock.now());
        }
        tracing::warn!(
            group,
            topic,
            queue = queue.0,
            offset,
            next,
            "a consumer comes back with an offset \
            of a message that was lost; it goes on at an earlier offset"
        );
        Some((next, how))
    }

    /// Whether `offset` is soon after `end`, the queue's end at the loss, by count or by time.
    fn is_near_loss(&self, topic: &str, queue: QueueId, offset: i64, end: i64) -> bool {
        let before = QueueOffset(offset.max(1) as u64 - 1);
        let began = self.tables.old_offsets.began();
        offset - end <= NEAR_MESSAGES
            || self
                .store
                .store_time(topic, queue, before)
                .is_none_or(|at| at.since(began) < KEPT_MS)
    }

    /// Whether the client can know `offset` only from before the loss. The broker has told it no
    /// offset as large since, and it has not pulled the queue. Pulls by other clients of the group
    /// do not count, because the queue may have been theirs while this client was away.
    fn is_old(
        &self,
        connection: ConnectionId,
        key: GroupQueue<&str, QueueId>,
        offset: i64,
        log_end: PhysicalOffset,
    ) -> bool {
        let GroupQueue { topic, queue, .. } = key;
        let id = queue.0 as i32;
        !self.tables.old_offsets.has_pulled(connection, key.into())
            && !self.tables.old_offsets.knows(connection, topic, id, offset)
            && is_new(self.store, topic, queue, offset, log_end)
    }

    /// Whether a client commits an offset that it can only know from before the loss.
    pub(crate) fn is_old_commit(
        &self,
        connection: ConnectionId,
        key: GroupQueue<&str, QueueId>,
        offset: i64,
        now: Millis,
    ) -> bool {
        let GroupQueue { topic, queue, .. } = key;
        let pulls_here = || self.tables.offsets.last_puller(key.into()) == Some(connection);
        if self.store.recovered().was_killed && self.is_behind(topic, queue, offset) {
            return true;
        }
        if self.role.is_slave() && self.tables.are_logged() {
            // A member cannot judge the offset before it leads, but it would keep the offset then.
            return (self.may_have_lost() || self.tables.old_offsets.recent_loss(now).is_some())
                && !pulls_here();
        }
        let Some(log_end) = self.end_at_loss() else { return false };
        let old = &self.tables.old_offsets;
        // A paused consumer does not pull, but it repeats its commit.
        let is_old = !pulls_here()
            && (now.since(old.began()) < OLD_COMMITS_MS
                || old.repeats_old_commit(connection, key.into(), offset))
            && self.is_old(connection, key, offset, log_end);
        if is_old {
            old.note_old_commit(connection, key.into(), offset);
        }
        is_old
    }

    /// The offset that the broker keeps if a client commits `offset`. It is smaller while it may be
    /// the old offset of a consumer that was sent back.
    pub(crate) fn safe_commit(
        &self,
        connection: ConnectionId,
        key: GroupQueue<&str, QueueId>,
        offset: i64,
        now: Millis,
    ) -> i64 {
        let GroupQueue { topic, queue, .. } = key;
        let (offsets, old, id) = (&self.tables.offsets, &self.tables.old_offsets, queue.0 as i32);
        let pulled = || offsets.pulled(key.into());
        let doubt = self.tables.sent_back.safe_instead_of(key, offset, pulled, now);
        let Some((safe, began)) = doubt else { return offset };
        // A tool does not pull. But a consumer that has just connected again has not pulled either.
        let is_tool = offsets.last_puller(key.into()) != Some(connection)
            && !old.has_pulled(connection, key.into())
            && (old.knows(connection, topic, id, offset) || now.since(began) >= KEPT_MS);
        if is_tool {
            return offset;
        }
        offsets.committed(key.into()).unwrap_or(safe).clamp(safe, offset)
    }

    /// With `ASYNC_FLUSH`, members that lose power together may lose what they have agreed on.
    fn may_have_lost(&self) -> bool {
        self.settings.load().store.flush_disk_type == FlushDiskType::AsyncFlush
            && self.store.may_lack_confirmed()
    }

    /// Prepares the leader of a group for consumers that know more than the log holds.
    pub(crate) fn lead_after_loss(&self, now: Millis) {
        self.tables.offsets.forget_pulls();
        if self.may_have_lost() {
            self.tables.old_offsets.begin(self.store.appended(), now);
        } else {
            self.tables.old_offsets.go_on(now);
        }
    }

    /// Sets every saved offset after the end of its queue to that end. Call this before the broker
    /// serves anybody as master.
    pub(crate) fn correct_offsets(
        &self,
        delay: &DelayLevels,
        scheduler: Scheduler<'_>,
        now: Millis,
    ) -> Result<(), DiskError> {
        let end_of = |topic: &str, queue: i32| match u32::try_from(queue) {
            Ok(queue) => self.store.end_of_queue(topic, QueueId(queue)).map(|end| end.0 as i64),
            Err(_) => Ok(i64::MAX),
        };
        let mut corrected = 0;
        let mut example = None;
        for (topic, group) in self.tables.offsets.committed_pairs() {
            for (queue, offset) in self.tables.offsets.committed_queues(&group, &topic) {
                if offset <= 0 {
                    continue;
                }
                let end = end_of(&topic, queue)?;
                if offset > end {
                    let key = GroupQueue { topic: &*topic, group: &*group, queue };
                    self.tables.offsets.commit(key, end, now);
                    corrected += 1;
                    example.get_or_insert_with(|| format!("{group} in {topic}:{queue}"));
                }
            }
        }
        let pops = self.tables.orders.forget_after(end_of)?;
        let delays = delay.correct(self.store)?;
        if corrected + pops + delays > 0 {
            // Save at once. After another crash the queue may have grown beyond the old offsets.
            let saved = self
                .tables
                .save_offsets(self.store)
                .and(self.tables.orders.save())
                .and(delay.save());
            if let Err(error) = saved {
                tracing::error!(%error, "corrected offsets are not saved yet");
                scheduler.save_offsets_after(now);
            }
            tracing::warn!(
                consumers = corrected,
                ordered_pops = pops,
                delay_levels = delays,
                example,
                "saved offsets after the end of their queue were set to that end"
            );
        }
        Ok(())
    }
}
