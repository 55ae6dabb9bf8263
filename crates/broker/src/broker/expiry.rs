//! The broker's part in the deletion of old files: which messages still wait in a file, which groups
//! lose unread messages with it, and when the next loss will come.
//!
//! A file stays while one of its messages waits, and a master stores such messages again if it can.
//! Only `protectWaitingMessages=false` lets a broker that lacks space delete them, with a report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use skua_protocol::body::{
    AbandonedTransactions, NextUnreadExpiry, RetentionReason, RetentionState,
};
use skua_protocol::names::{
    self, CHECK_MAX_TIME_TOPIC, HALF_TOPIC, RETRY_PREFIX, SCHEDULE_TOPIC, TIMER_TOPIC,
    TRANSACTION_GROUP,
};
use skua_protocol::properties::{PGROUP, REAL_TOPIC};
use skua_protocol::record::Record;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{BoundaryType, ReadLimits, Store};
use smol_str::SmolStr;

use super::clients::SubscriptionLookup;
use super::messages::MessageReader;
use super::revive::PopReviver;
use super::transactions::Transactions;
use crate::client::ConsumerRegistry;
use crate::clock::BrokerClock;
use crate::delay::DelayLevels;
use crate::expired_unread::{
    CountMergeMode, ExpiredUnreadTable, LossReportCutoff, UNDELIVERED_PSEUDO_GROUP, UnreadCounts,
};
use crate::group_queue::GroupQueue;
use crate::role::RoleState;
use crate::runtime::ScheduledTaskKind;
use crate::settings::LiveSettings;
use crate::tables::MetadataTables;
use crate::topic_table::queue_id;

/// Maximum number of queues that one forecast loads.
const QUEUE_LOADS_MAX: u32 = 100;
/// Maximum number of given-up transactions that are read for their names.
const ABANDONED_TRANSACTION_READS_MAX: u32 = 16;

/// The result of the last search for the oldest unread message.
#[derive(Default)]
pub(crate) struct OldestUnreadCache(Mutex<Option<OldestUnreadSearch>>);

#[derive(Clone)]
struct OldestUnreadSearch {
    /// On the monotonic clock.
    valid_until: Millis,
    /// The message's physical offset, a group that has not read it, and its topic.
    found: Option<(PhysicalOffset, SmolStr, SmolStr)>,
}

/// A queue in which a user's group has messages left.
struct LaggingQueue<'a> {
    group: &'a SmolStr,
    topic: &'a SmolStr,
    queue: QueueId,
    committed: Option<u64>,
}

/// The messages that are deleted with one file.
pub(super) struct ExpiredMessages {
    messages: Vec<UnreadCounts>,
    /// The end of the file, if the unread messages were counted.
    counted_until: Option<PhysicalOffset>,
}

pub(crate) struct ExpiryTracker<'a> {
    pub(super) table: &'a ExpiredUnreadTable,
    pub(super) oldest_unread: &'a OldestUnreadCache,
    pub(super) store: &'a Store,
    pub(super) tables: &'a MetadataTables,
    pub(super) delay: &'a DelayLevels,
    pub(super) transactions: &'a Transactions,
    pub(super) consumers: &'a ConsumerRegistry,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) clock: &'a BrokerClock,
    pub(super) messages: MessageReader<'a>,
    pub(super) clients: SubscriptionLookup<'a>,
    pub(super) pops: PopReviver<'a>,
}

impl ExpiryTracker<'_> {
    /// The kind of message that still waits before `end`. A replica asks its own copy of the state,
    /// because it can become master.
    pub(super) fn kept_for(
        &self,
        end: PhysicalOffset,
        is_urgent: bool,
        now: Millis,
    ) -> Option<RetentionReason> {
        let is_before = |topic: &str, queue: QueueId, next: i64| {
            let next = QueueOffset(u64::try_from(next).unwrap_or(0));
            self.store.physical_offset(topic, queue, next).is_some_and(|at| at < end)
        };
        let waiting = self.waiting_queues().filter(|&(topic, id, next)| is_before(topic, id, next));
        let (half, delayed): (Vec<_>, Vec<_>) = waiting.partition(|it| it.0 == HALF_TOPIC);
        let mut kept_for = None;
        if !half.is_empty() {
            self.transactions.relocate_before(end);
            kept_for = Some(RetentionReason::OpenTransactions);
        }
        if !delayed.is_empty() {
            if is_urgent && self.settings.load().store.timer_wheel_enable {
                self.delay.relocate_before(end);
            }
            kept_for = Some(RetentionReason::DelayedMessages);
        }
        if kept_for.is_some() {
            // The delivery task makes the copies. It also commits the offset of the half queue
            // again, because an operator may have deleted it.
            self.clock.wake_at(ScheduledTaskKind::Deliveries, now);
            return kept_for;
        }
        if self.messages.is_tiered() {
            // A pause finds the ends of its queues only among local records.
            if self.tables.pause.log_end().is_some_and(|paused| paused < end) {
                return Some(RetentionReason::Other);
            }
            // The popped messages stay readable, so only their check points must stay.
            let is_needed = self.pops.first_unsettled().is_some_and(|first| first < end);
            return is_needed.then_some(RetentionReason::PoppedMessages);
        }
        // A check point that waits for the disk or for a slave is not in its revive queue yet.
        let mut held = self.tables.offsets.pops_after(self.store.dispatched()).into_iter();
        if !is_urgent && held.any(|(topic, queue, from)| is_before(&topic, queue_id(queue), from)) {
            return Some(RetentionReason::PoppedMessages);
        }
        // A check point comes after its messages in the log, so it stays with them.
        let Some(mut popped) = self.pops.first_in_flight() else {
            // The error may last until its own file is gone, and a full disk cannot wait for that.
            return (!is_urgent).then_some(RetentionReason::PoppedMessages);
        };
        popped.retain(|key, first| {
            let queue = queue_id(key.queue);
            self.tables.groups.contains(&key.group)
                && self.store.min_offset(&key.topic, queue).is_some()
                && is_before(&key.topic, queue, *first)
        });
        // A slow group always has a message in flight, so a full disk cannot wait until none
        // is left.
        let is_free = popped.is_empty()
            || is_urgent && (!self.role.is_master() || self.pops.revive_before(&popped, end, now));
        (!is_free).then_some(RetentionReason::PoppedMessages)
    }

    /// The first delayed message, half message or check point that still waits, or the first message that
    /// waits for the end of a pause. Reads the disk.
    pub(crate) fn first_waiting(&self) -> Option<PhysicalOffset> {
        let position = |(topic, queue, next): (&str, QueueId, i64)| {
            self.store.physical_offset(topic, queue, QueueOffset(next.max(0) as u64))
        };
        let others = [self.pops.first_unsettled(), self.tables.pause.log_end()];
        self.waiting_queues().map(position).chain(others).flatten().min()
    }

    /// Whether this broker counts the unread messages of deleted files. With an object store, none are lost.
    fn counts_unread(&self) -> bool {
        self.role.is_master() && !self.messages.is_tiered()
    }

    /// The queues of the delay levels and of the half messages, each with its first offset that waits.
    fn waiting_queues(&self) -> impl Iterator<Item = (&'static str, QueueId, i64)> {
        let levels = self.delay.progress(self.store).into_iter();
        let half = GroupQueue { topic: HALF_TOPIC, group: TRANSACTION_GROUP, queue: 0 };
        let half = (HALF_TOPIC, QueueId(0), self.tables.offsets.committed(half).unwrap_or(0));
        levels
            .map(|(level, next, _)| (SCHEDULE_TOPIC, QueueId(level as u32 - 1), next))
            .chain([half])
    }

    /// The messages that are deleted with the log before `end`. A replica does not count the unread
    /// ones, because its master may keep them longer.
    pub(super) fn lost_before(
        &self,
        end: PhysicalOffset,
        timers: u64,
        now: Millis,
    ) -> ExpiredMessages {
        self.catch_up(now);
        let from = self.store.min_physical_offset();
        let mut waiting = BTreeMap::from([(TIMER_TOPIC, timers)]);
        for (topic, queue, next) in self.waiting_queues() {
            let offset = |at| self.store.offset_by_position(topic, queue, at).map_or(0, |it| it.0);
            let first = offset(from).max(next.max(0) as u64);
            *waiting.entry(topic).or_default() += offset(end).saturating_sub(first);
        }
        let waiting = waiting.into_iter().filter(|(_, messages)| *messages > 0);
        let mut messages: Vec<_> = waiting
            .map(|(topic, messages)| UnreadCounts {
                group: UNDELIVERED_PSEUDO_GROUP.into(),
                topic: topic.into(),
                messages,
            })
            .collect();
        let counted_until = self.counts_unread().then_some(end);
        if counted_until.is_some() {
            messages.extend(self.count(Some(from), end, now));
            self.table.begin_deletion(end);
        }
        ExpiredMessages { messages, counted_until }
    }

    pub(super) fn note_deleted(
        &self,
        ExpiredMessages { messages, counted_until }: ExpiredMessages,
        now: Millis,
    ) {
        if counted_until.is_some() || !messages.is_empty() {
            self.table.add(
                messages,
                CountMergeMode::Anew,
                counted_until,
                self.reported_after(now),
                now,
            );
            self.table.save();
        }
    }

    /// Counts the losses in files that this master deleted as a replica, or just before a crash.
    pub(super) fn catch_up(&self, now: Millis) {
        let min = self.store.min_physical_offset();
        if self.counts_unread() && self.table.counted_until() < min {
            let unread = self.count(None, min, now);
            self.table.add(
                unread,
                CountMergeMode::FromOffsets,
                Some(min),
                self.reported_after(now),
                now,
            );
        }
        self.table.save();
    }

    /// Counts the unread messages before `end`. Without `from`, it counts from each committed offset.
    fn count(
        &self,
        from: Option<PhysicalOffset>,
        end: PhysicalOffset,
        now: Millis,
    ) -> Vec<UnreadCounts> {
        let mut counts = BTreeMap::<(SmolStr, SmolStr), u64>::new();
        // The groups of a topic come one after the other, so each queue is searched once.
        let (mut searched, mut ranges) = (SmolStr::default(), BTreeMap::new());
        self.each_behind(now, |LaggingQueue { group, topic, queue, committed }| {
            // This test loads no queue whose messages all exist.
            let has_gap =
                || committed.is_some_and(|at| at < self.store.start_for_statistics(topic, queue));
            if from.is_none() && !has_gap() {
                return;
            }
            if searched != *topic {
                (searched, ranges) = (topic.clone(), BTreeMap::new());
            }
            let range = *ranges.entry(queue.0).or_insert_with(|| {
                let first =
                    || self.store.position_for_statistics(topic, queue, QueueOffset(0), &mut 0);
                if from.is_some() && first().is_none_or(|first| first >= end) {
                    return None;
                }
                let offset = |at| Some(self.store.offset_by_position(topic, queue, at).ok()?.0);
                Some((from.and_then(offset), offset(end)?))
            });
            if let Some((first, after)) = range
                && let Some(first) = committed.max(first).filter(|first| *first < after)
            {
                *counts.entry((group.clone(), topic.clone())).or_default() += after - first;
            }
        });
        let unread = |((group, topic), messages): ((SmolStr, SmolStr), u64)| UnreadCounts {
            group: group.to_string(),
            topic: topic.to_string(),
            messages,
        };
        counts.into_iter().map(unread).collect()
    }

    /// Calls `visit` for each queue that counts for the lag of a user's group and has a lag. Returns the
    /// number of queues that it has looked at.
    fn each_behind(&self, now: Millis, mut visit: impl FnMut(LaggingQueue<'_>)) -> usize {
        let mut scanned = 0;
        for progress in self.tables.offsets.all_progress() {
            let (group, topic) = (&progress.group, &progress.topic);
            // A compacted topic keeps its messages in files of its own.
            let found = self.tables.topics.get(topic).filter(|it| !it.config.is_compacted());
            let Some(found) = found.filter(|_| self.reads(group, topic, now)) else { continue };
            // An application that pulls itself may read only some of the queues.
            let reads_some = self.consumers.get(group).is_some_and(|it| it.is_pull_consumer());
            let read = found.config.read_queue_nums.get();
            let further = progress.queues.iter().map(|it| it.queue).filter(|queue| *queue >= read);
            let ids = (0..read).chain(further);
            for (queue, end) in
                ids.clone().zip(self.store.ends_for_statistics(topic, ids.map(queue_id)))
            {
                let at = progress.queues.binary_search_by_key(&queue, |it| it.queue).ok();
                let committed = at.map(|at| progress.queues[at].committed.max(0) as u64);
                if committed.map_or(end > 0 && !reads_some, |committed| committed < end) {
                    visit(LaggingQueue { group, topic, queue: queue_id(queue), committed });
                }
                scanned += 1;
            }
        }
        scanned
    }

    /// False for the broker's own groups, and for offsets that an earlier subscription has left.
    fn reads(&self, group: &str, topic: &str, now: Millis) -> bool {
        let has_subscriptions =
            || self.consumers.get(group).is_some_and(|it| !it.subscriptions.is_empty());
        !names::is_system_group(group)
            && self.tables.groups.contains(group)
            && (topic.starts_with(RETRY_PREFIX)
                || topic.starts_with(names::LMQ_PREFIX)
                || !has_subscriptions()
                || self.clients.subscription_data(group, topic, now).is_some())
    }

    pub(crate) fn reported_after(&self, now: Millis) -> LossReportCutoff {
        LossReportCutoff::new(self.settings.load().broker.losses_acknowledged_until, now)
    }

    /// Reads the disk.
    pub(crate) fn state(&self, now: Millis) -> RetentionState {
        let losses = self.table.all(self.reported_after(now));
        let waiting = losses.iter().filter(|(group, _)| group == UNDELIVERED_PSEUDO_GROUP);
        RetentionState {
            deleted_waiting: waiting.map(|(_, loss)| loss.messages).sum(),
            expired_unread: losses.iter().map(|(_, loss)| loss.messages).sum(),
            expired_unread_at: losses.iter().map(|(_, loss)| loss.at).max().unwrap_or(0),
            first_loss: self.counts_unread().then(|| self.first_loss(now)).flatten(),
            ..self.store.retention_state()
        }
    }

    fn first_loss(&self, now: Millis) -> Option<NextUnreadExpiry> {
        let monotonic = self.clock.monotonic(now);
        let known = lock(&self.oldest_unread.0).clone().filter(|it| monotonic < it.valid_until);
        let (position, group, topic) = known.unwrap_or_else(|| self.search(now)).found?;
        let position = position.max(self.store.min_physical_offset());
        let (in_seconds, is_early) = self.store.seconds_until_deleted(position, now)?;
        Some(NextUnreadExpiry {
            group: group.to_string(),
            in_seconds,
            is_early,
            topic: topic.to_string(),
        })
    }

    fn search(&self, now: Millis) -> OldestUnreadSearch {
        let (mut found, mut loads) = (None::<(PhysicalOffset, SmolStr, SmolStr)>, QUEUE_LOADS_MAX);
        let scanned = self.each_behind(now, |LaggingQueue { group, topic, queue, committed }| {
            let next = QueueOffset(committed.unwrap_or(0));
            let Some(at) = self.store.position_for_statistics(topic, queue, next, &mut loads)
            else {
                return;
            };
            if found.as_ref().is_none_or(|(oldest, name, _)| (at, group) < (*oldest, name)) {
                found = Some((at, group.clone(), topic.clone()));
            }
        });
        // A long search is repeated less often, so that it takes only a small part of the time.
        let valid_ms = (scanned as i64 / 4).min(60_000);
        let search =
            OldestUnreadSearch { valid_until: self.clock.monotonic(now).plus(valid_ms), found };
        *lock(&self.oldest_unread.0) = Some(search.clone());
        search
    }

    /// The transactions that were given up, are still kept, and are not acknowledged. Reads the disk.
    pub(crate) fn given_up(&self) -> Option<AbandonedTransactions> {
        let (store, topic, queue) = (self.store, CHECK_MAX_TIME_TOPIC, QueueId(0));
        let acknowledged = Millis(self.settings.load().broker.losses_acknowledged_until);
        let end = self.tables.topics.get(topic).and_then(|_| store.max_offset(topic, queue))?.0;
        let at = store.store_time(topic, queue, QueueOffset(end - 1));
        let at = at.filter(|at| *at > acknowledged)?;
        let first =
            store.offset_by_time(topic, queue, acknowledged.plus(1), BoundaryType::Lower)?.0;
        let from = first.max(end.saturating_sub(ABANDONED_TRANSACTION_READS_MAX.into()));
        let limits = ReadLimits { max_messages: ABANDONED_TRANSACTION_READS_MAX };
        let read = store.read(topic, queue, from as i64, limits, &mut |_| true);
        let (mut rest, mut groups, mut topics) = (&read.body[..], BTreeSet::new(), BTreeSet::new());
        while let Ok(record) = Record::parse(rest) {
            rest = &rest[record.size()..];
            let [group, topic] = record.properties().get_each([PGROUP, REAL_TOPIC]);
            groups.extend(group.map(names::shown));
            topics.extend(topic.map(names::shown));
        }
        Some(AbandonedTransactions {
            at: at.0,
            messages: end.saturating_sub(first),
            producer_groups: groups.into_iter().collect(),
            topics: topics.into_iter().collect(),
        })
    }
}

#[cfg(test)]
mod tests;
