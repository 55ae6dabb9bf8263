//! Reads the revive topic, and stores messages again that are due. [`revive`](crate::pop::revive) makes
//! the decisions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use skua_protocol::names::{
    PREFIXED_TOPIC_LEN_MAX, RETRY_PREFIX, SYSTEM_GROUP_PREFIX, attempts_before, normal_topic,
};
use skua_protocol::record::{NewRecord, Record};
use skua_protocol::sync::{lock, try_lock};
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{AppendError, ExtraFilters, ReadLimits, ReadStatus, Store};

use super::deletion::DeletionBatch;
use super::messages::MessageReader;
use super::metadata_log::MetadataLog;
use super::scheduler::MetadataScheduler;
use super::statistics::Statistics;
use crate::clock::{BrokerClock, earlier, is_due};
use crate::error::DeliveryError;
use crate::escaped::EscapedMessages;
use crate::expired_unread::{CountMergeMode, ExpiredUnreadTable, LossReportCutoff, UnreadCounts};
use crate::group_queue::GroupQueue;
use crate::identity::BrokerIdentity;
use crate::long_poll::WakeReason;
use crate::outage::AcceptingSince;
use crate::pop::receipt::{ReceiptHandle, retry_topic_v1, retry_topic_v2};
use crate::pop::record::{
    Ack, CheckPoint, ReviveBatch, ReviveEntry, StoredReviveEntry, is_retried_for,
    is_retried_for_other, offset_in, revived_properties,
};
use crate::pop::resume::{ResumeMarker, ResumeOffsets};
use crate::pop::revive::{DueMessages, PoppedQueue, ReviveQueueState, weight};
use crate::pop::{PopRecovery, PopState};
use crate::role::RoleState;
use crate::runtime::ScheduledTaskKind;
use crate::settings::LiveSettings;
use crate::suspended::SuspendedRequests;
use crate::tables::MetadataTables;
use crate::topic_table::queue_id;

/// Entries in one read.
const ENTRIES_PER_READ: u32 = 64;
/// How long new entries wait before they are read, if nothing is due.
const READ_DELAY_MS: i64 = 50;
/// Pause before checking again whether the appended entries can be read.
const DISPATCH_POLL_INTERVAL_MS: i64 = 5;
/// Pause after a message could not be read or stored.
const RETRY_DELAY_MS: i64 = 1000;
/// After an outage, clients have this time to repeat the acknowledgements that were refused.
const OUTAGE_GRACE_MS: i64 = 3000;
/// Maximum number of check points of each revive queue in one round.
const CHECK_POINTS_PER_STEP: usize = 32;
/// Maximum number of reads of each revive queue in one step, because other timed work waits for it.
const READS_PER_STEP: usize = 8;
/// An old check point is written again if more than this many entries follow it, and more than
/// [`REWRITE_THRESHOLD_PER_PENDING`] for each pending check point. So a start need not read many more
/// entries.
const REWRITE_THRESHOLD_ENTRIES: i64 = 100_000;
const REWRITE_THRESHOLD_PER_PENDING: i64 = 4;

/// The group whose offsets say how far the revive topic is settled.
pub(crate) fn revive_group() -> String {
    format!("{SYSTEM_GROUP_PREFIX}REVIVE_GROUP")
}

/// Writes and reads the revive topic, and delivers popped messages again.
pub(crate) struct PopReviver<'a> {
    pub(super) pop: &'a PopState,
    pub(super) expired_unread: &'a ExpiredUnreadTable,
    pub(super) store: &'a Store,
    pub(super) tables: &'a MetadataTables,
    pub(super) waiting: &'a SuspendedRequests,
    pub(super) escaped: &'a EscapedMessages,
    pub(super) identity: &'a BrokerIdentity,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) clock: &'a BrokerClock,
    /// Locked while messages are stored again, so that no deletion begins meanwhile.
    pub(super) running_deletion: &'a Mutex<DeletionBatch>,
    pub(super) messages: MessageReader<'a>,
    pub(super) metadata_log: MetadataLog<'a>,
    pub(super) scheduler: MetadataScheduler<'a>,
    pub(super) stats: Statistics<'a>,
}

impl PopReviver<'_> {
    /// Stores entries in a queue of the revive topic. With `on_connection`, the connection
    /// dispatches them after its answers.
    #[inline]
    pub(crate) fn append_pop_entries(
        &self,
        revive_queue: i32,
        entries: &[ReviveEntry],
        on_connection: bool,
        now: Millis,
    ) -> Result<(), AppendError> {
        self.append_with(revive_queue, entries, now, |records| {
            let receipts = if on_connection {
                self.store.append_batch_only(records, now)?
            } else {
                self.store.append_batch(records, now)?
            };
            for (entry, receipt) in entries.iter().zip(receipts) {
                if let ReviveEntry::CheckPoint(CheckPoint { group, broker_name, .. }) = entry {
                    lock(&self.pop.unread).add(
                        receipt.end,
                        group.into(),
                        weight(group, broker_name),
                    );
                }
            }
            Ok(())
        })
    }

    fn append_with(
        &self,
        revive_queue: i32,
        entries: &[ReviveEntry],
        now: Millis,
        append: impl FnOnce(&[NewRecord<'_>]) -> Result<(), AppendError>,
    ) -> Result<(), AppendError> {
        let outgoing = ReviveBatch::new(entries, now);
        let queue = self.pop.revive_queue(revive_queue).unwrap_or(QueueId(0));
        let topic = &self.pop.revive_topic;
        let records: Vec<_> =
            outgoing.records(topic, queue, self.identity.store_host, now).collect();
        append(&records)?;
        for entry in entries {
            self.stats.count_pop_entry(entry, |stats| &stats.pop_entries_written);
        }
        Ok(())
    }

    /// Begins to read the part of the revive topic that may not be settled. A master goes on with it
    /// in [`run_pops`](Self::run_pops), and only pops wait for the end.
    ///
    /// After a crash the committed offsets may be older than the check points. Then each group goes
    /// on after the messages that it has popped, because those are either acknowledged or delivered
    /// again.
    pub(crate) fn begin_recovery(&self, offsets_are_old: bool) {
        let mut recovery = lock(&self.pop.recovery);
        self.pop.is_recovered.store(false, Ordering::SeqCst);
        *lock(&self.pop.barrier) = None;
        *lock(&self.pop.unconfirmed) = None;
        *lock(&self.pop.unread) = <_>::default();
        for (queue, revival) in (0..).zip(&self.pop.revivals) {
            *lock(revival) = self.unread_revival(queue);
        }
        let queues = self.pop.revivals.iter().filter(|_| offsets_are_old);
        *recovery = queues.map(|_| ResumeOffsets::default()).collect();
    }

    /// Does a short step of the recovery, unless another thread does. Returns when to call this again.
    pub(crate) fn recover_some(&self, now: Millis) -> Option<Millis> {
        let Some(mut recovery) = try_lock(&self.pop.recovery) else {
            return Some(now.plus(READ_DELAY_MS));
        };
        (!self.recover(&mut recovery, now)).then_some(now)
    }

    /// Does the rest of the recovery. Call this before offsets are copied, deleted or saved for the next
    /// start.
    pub(crate) fn finish_recovery(&self, now: Millis) {
        while !self.recover(&mut lock(&self.pop.recovery), now) {}
    }

    /// Returns true if the recovery is done.
    fn recover(&self, recovery: &mut PopRecovery, now: Millis) -> bool {
        if self.pop.is_recovered() {
            return true;
        }
        let mut has_all = true;
        for (queue, revival) in self.pop.revivals.iter().enumerate() {
            let mut resume = recovery.get_mut(queue);
            let note = |stored: &Option<StoredReviveEntry>| {
                resume.iter_mut().for_each(|resume| resume.note(stored.as_ref()));
            };
            has_all &= self.read_into(&mut lock(revival), queue as i32, READS_PER_STEP, note);
        }
        if !has_all {
            return false;
        }
        for resume in std::mem::take(recovery) {
            for (GroupQueue { topic, group, queue }, next) in resume.next_offsets() {
                let key = GroupQueue::<&str> { topic, group, queue: *queue };
                if !self.tables.offsets.resume_at(key, next, now) {
                    continue;
                }
                // Other queues are checked when they are loaded.
                if let Ok(id) = u32::try_from(*queue).map(QueueId)
                    && self.store.is_queue_loaded(topic, id)
                    && let Ok(end) = self.store.end_of_queue(topic, id)
                {
                    self.tables.offsets.check(key, end.0 as i64, now);
                }
                self.scheduler.wake_to_save_offsets(now);
            }
        }
        self.count_pending();
        self.pop.is_recovered.store(true, Ordering::SeqCst);
        self.waiting.pops.wake_all(WakeReason::Arrival);
        true
    }

    /// The state of a revive queue before its first entry that may not be settled.
    fn unread_revival(&self, queue: i32) -> ReviveQueueState {
        let settled = self.tables.offsets.committed(GroupQueue {
            topic: &self.pop.revive_topic,
            group: &revive_group(),
            queue,
        });
        ReviveQueueState::new(
            settled.map_or(0, |settled| settled + 1).max(0),
            self.pop.early_acks_max,
        )
    }

    /// Reads the pending check points of all revive queues, without changing the broker's own state.
    pub(super) fn read_revivals(&self) -> Vec<ReviveQueueState> {
        let read = |queue| {
            let mut revival = self.unread_revival(queue);
            self.read_into(&mut revival, queue, usize::MAX, |_| {});
            revival
        };
        (0..self.pop.revivals.len() as i32).map(read).collect()
    }

    /// The physical offset of the first check point that may not be settled. Reads the disk.
    pub(super) fn first_unsettled(&self) -> Option<PhysicalOffset> {
        let of_queue = |queue: usize| {
            let next = QueueOffset(self.unread_revival(queue as i32).next() as u64);
            self.store.physical_offset(&self.pop.revive_topic, QueueId(queue as u32), next)
        };
        (0..self.pop.revivals.len()).filter_map(of_queue).min()
    }

    /// The first message in each queue that a group has popped and not acknowledged. `None` if a revive queue
    /// cannot be read now. Reads the disk.
    pub(super) fn first_in_flight(&self) -> Option<HashMap<PoppedQueue, i64>> {
        let (mut firsts, mut has_all) = (HashMap::new(), true);
        let mut add = |revival: &ReviveQueueState| {
            has_all &= !revival.is_unreadable;
            for (key, offset) in revival.first_open() {
                let first = firsts.entry(key).or_insert(offset);
                *first = offset.min(*first);
            }
        };
        if self.role.is_master() && self.pop.is_recovered() {
            for (queue, revival) in (0..).zip(&self.pop.revivals) {
                self.read_entries(queue);
                add(&lock(revival));
            }
        } else {
            self.read_revivals().iter().for_each(add);
        }
        has_all.then_some(firsts)
    }

    /// Ends the invisible time of the messages in flight that are in these queues and before `end`,
    /// and stores them again. This counts as no failed attempt. Returns false if some are left.
    pub(super) fn revive_before(
        &self,
        queues: &HashMap<PoppedQueue, i64>,
        end: PhysicalOffset,
        now: Millis,
    ) -> bool {
        let may_revive =
            self.pop.is_recovered() && self.escaped.is_complete(self.clock.monotonic(now));
        // This lock also keeps `follow_revive_topic` from storing the same messages.
        let Some(deletion) = try_lock(self.running_deletion).filter(|_| may_revive) else {
            return false;
        };
        let topics: BTreeSet<_> = queues.keys().map(|key| &key.topic).collect();
        let mut has_all = true;
        for (queue, revival) in (0..).zip(&self.pop.revivals) {
            let mut all: Vec<_> = topics.iter().flat_map(|it| lock(revival).of_topic(it)).collect();
            all.retain_mut(|due| {
                let after =
                    self.store.offset_by_position(&due.name.topic, queue_id(due.name.queue), end);
                has_all &= after.is_ok();
                let after = after.map_or(0, |after| after.0 as i64);
                due.offsets.retain(|offset| *offset < after);
                due.suspend = true;
                !due.offsets.is_empty()
            });
            has_all &= self.revive_all(queue, all, &deletion, now);
        }
        has_all
    }

    /// Writes a mark, so that earlier check points no longer say where groups go on.
    pub(crate) fn mark_pops(&self, mark: ResumeMarker<'_>, now: Millis) -> Result<(), AppendError> {
        for queue in 0..self.pop.revivals.len() as i32 {
            let entry = mark.entry(self.identity.name.as_str(), now);
            self.append_pop_entries(queue, &[entry], false, now)?;
        }
        Ok(())
    }

    /// Forgets the pops of a deleted topic. Their messages are not delivered again, even if a new
    /// topic gets the same name.
    pub(crate) fn forget_pops_of(&self, topic: &str, now: Millis) -> Result<(), AppendError> {
        /// A record can have 13 KiB, and a topic can have a million check points.
        const BATCH_LEN_MAX: usize = 64;
        // The reviver must not write one of these check points again after its end.
        let _reviver = lock(self.running_deletion);
        self.store.dispatch_inline();
        let append = |queue, entries: &[ReviveEntry]| {
            self.append_with(queue, entries, now, |it| self.store.append_for_deletion(it, now))
        };
        let mut popped = false;
        for queue in 0..self.pop.revivals.len() as i32 {
            self.read_entries(queue);
            let pending = lock(&self.pop.revivals[queue as usize]).of_topic(topic);
            popped |= !pending.is_empty();
            for batch in pending.chunks(BATCH_LEN_MAX) {
                append(queue, &Vec::from_iter(batch.iter().map(DueMessages::end)))?;
                let mut revival = lock(&self.pop.revivals[queue as usize]);
                for due in batch {
                    revival.drop_check_point(due.revive_offset);
                }
            }
        }
        self.tables.orders.remove_topic(topic);
        if popped
            || self
                .tables
                .offsets
                .groups_of(topic)
                .iter()
                .any(|group| self.tables.groups.contains(group))
        {
            let mark = ResumeMarker { topic, group: None, queue: None };
            for queue in 0..self.pop.revivals.len() as i32 {
                append(queue, &[mark.entry(self.identity.name.as_str(), now)])?;
            }
        }
        Ok(())
    }

    /// The check point of a receipt, if the message is neither acknowledged nor stored again. Only a
    /// master may call this. It waits for the disk.
    pub(crate) fn awaiting_ack(
        &self,
        key: GroupQueue<&str>,
        offset: i64,
        receipt: &ReceiptHandle,
        now: Millis,
    ) -> Option<CheckPoint> {
        let queue = self.pop.revive_queue(receipt.revive_queue)?;
        self.finish_recovery(now);
        let end = self.store.appended();
        while self.store.dispatched() < end && self.store.dispatch() > 0 {}
        self.read_entries(receipt.revive_queue);
        lock(&self.pop.revivals[queue.0 as usize]).awaiting_ack(key, offset, receipt)
    }

    /// Handles a new entry in the revive topic.
    #[inline]
    pub(crate) fn revive_entry_arrived(&self) {
        let at = self.clock.now().plus(READ_DELAY_MS);
        if self.pop.read_at.at().is_none() && self.pop.read_at.set(at) {
            self.clock.wake_at(ScheduledTaskKind::Deliveries, at);
        }
    }

    /// Reads new entries of the revive topic, and stores messages again that are due. Returns when
    /// to call this again.
    pub(crate) fn run_pops(
        &self,
        accepting: Option<AcceptingSince>,
        now: Millis,
    ) -> Option<Millis> {
        let (free, mut next) = self.tables.orders.run_due(now);
        for GroupQueue { topic, group, queue } in free {
            self.waiting.wake_pops(GroupQueue { topic: &topic, group: &group, queue });
        }
        // The master handles the check points that a slave has copied.
        if !self.role.is_master() {
            return next;
        }
        if !self.pop.is_recovered()
            && let Some(again) = self.recover_some(now)
        {
            return earlier(next, Some(again));
        }
        let Some(since) = accepting else { return next };
        let resumes = since.time().plus(OUTAGE_GRACE_MS);
        if !is_due(resumes, OUTAGE_GRACE_MS, now) {
            return earlier(next, Some(resumes));
        }
        if self.escaped.is_complete(self.clock.monotonic(now)) {
            next = earlier(next, self.follow_revive_topic(since, now));
            for revival in &self.pop.revivals {
                next = earlier(next, lock(revival).follow_clock(now, || self.clock.catch_up()));
            }
        }
        next
    }

    fn follow_revive_topic(&self, since: AcceptingSince, now: Millis) -> Option<Millis> {
        let read_at = self.pop.read_at.at();
        let barrier = *lock(&self.pop.barrier);
        let due = barrier.is_some() || self.next_due_pop().is_some_and(|due| due <= now);
        if !due && read_at.is_none_or(|at| !is_due(at, READ_DELAY_MS, now)) {
            return earlier(read_at, self.next_due_pop());
        }
        // Entries that arrive from now on set the time again.
        self.pop.read_at.clear();
        // An acknowledgement counts if it was stored before the message was due.
        let (end, time) = barrier.unwrap_or((self.store.appended(), now));
        let (mut read_until, mut has_all) = (self.store.dispatched(), true);
        for (queue, revival) in (0..).zip(&self.pop.revivals) {
            let mut revival = lock(revival);
            if !self.read_into(&mut revival, queue, READS_PER_STEP, |_| {}) {
                has_all = false;
                read_until = read_until.min(revival.read_until);
            }
        }
        let readable = read_until >= end;
        self.count_pending();
        lock(&self.pop.unread).remove_until(read_until);
        if due {
            self.commit_settled(now);
        }
        let mut next = None;
        if !has_all {
            self.pop.read_at.clear();
            self.pop.read_at.set(now);
            next = Some(now);
        } else if self.pop.revivals.iter().any(|revival| lock(revival).is_unreadable) {
            // No further entry may arrive that would cause the next read.
            let at = now.plus(READ_DELAY_MS);
            self.pop.read_at.set(at);
            next = Some(at);
        }
        // A check point of this step may be due, and its acknowledgement may come in the next step.
        if !readable && (due || !has_all) {
            *lock(&self.pop.barrier) = Some((end, time));
            next = earlier(next, Some(now.plus(DISPATCH_POLL_INTERVAL_MS)));
        } else {
            // A deletion must find every retry topic that has messages of its topic.
            let Some(deletion) = try_lock(self.running_deletion) else {
                return earlier(next, Some(now.plus(READ_DELAY_MS)));
            };
            *lock(&self.pop.barrier) = None;
            for queue in 0..self.pop.revivals.len() as i32 {
                next = earlier(next, self.revive_due(queue, time.min(now), since, &deletion, now));
                if has_all {
                    self.shorten(queue, now);
                    lock(&self.pop.revivals[queue as usize]).forget_early_acks(now);
                }
            }
            next = earlier(next, self.next_due_pop());
        }
        self.commit_settled(now);
        self.count_pending();
        next
    }

    fn next_due_pop(&self) -> Option<Millis> {
        let deadlines = self.pop.revivals.iter().map(|revival| lock(revival).next_deadline());
        deadlines.fold(None, earlier)
    }

    fn count_pending(&self) {
        let pending = self.pop.revivals.iter().map(|revival| lock(revival).weight()).sum();
        self.pop.pending.store(pending, Ordering::Relaxed);
    }

    /// Reads the new entries of a revive queue.
    fn read_entries(&self, queue: i32) {
        self.read_into(&mut lock(&self.pop.revivals[queue as usize]), queue, usize::MAX, |_| {});
    }

    /// Returns false if `reads_max` reads have not reached the end of the queue.
    fn read_into(
        &self,
        revival: &mut ReviveQueueState,
        queue: i32,
        reads_max: usize,
        mut each: impl FnMut(&Option<StoredReviveEntry>),
    ) -> bool {
        let Some(queue_id) = self.pop.revive_queue(queue) else { return true };
        let limits = ReadLimits { max_messages: ENTRIES_PER_READ };
        for _ in 0..reads_max {
            let from = revival.next();
            let topic = &self.pop.revive_topic;
            let read = self.store.read(topic, queue_id, from, limits, &mut |_| true);
            revival.is_unreadable =
                read.status == ReadStatus::OffsetFoundNull && read.next_offset == from;
            match read.status {
                _ if revival.is_unreadable => return true,
                ReadStatus::Found => {
                    let mut rest = &read.body[..];
                    while let Ok(record) = Record::parse(rest) {
                        rest = &rest[record.size()..];
                        let stored = self.entry_of(&record);
                        each(&stored);
                        if let Some(StoredReviveEntry { entry, .. }) = &stored {
                            self.stats.count_pop_entry(entry, |stats| &stats.pop_entries_read);
                        }
                        revival.note(record.queue_offset(), stored);
                        revival.read_until = PhysicalOffset(record.physical_offset() as u64);
                    }
                }
                ReadStatus::OffsetTooSmall
                | ReadStatus::OffsetOverflowBadly
                | ReadStatus::OffsetFoundNull
                | ReadStatus::MessageWasRemoving
                | ReadStatus::NoMatchedMessage => {
                    skua_coverage::warn!(
                        queue,
                        from,
                        to = read.next_offset,
                        status = read.status.name(),
                        "entries of the revive topic are gone"
                    );
                }
                ReadStatus::OffsetOverflowOne
                | ReadStatus::NoMatchedLogicQueue
                | ReadStatus::NoMessageInQueue
                | ReadStatus::OffsetReset => return true,
            }
            if read.next_offset == from {
                return true;
            }
            revival.skip_to(read.next_offset);
        }
        false
    }

    fn entry_of(&self, record: &Record<'_>) -> Option<StoredReviveEntry> {
        let mut stored = ReviveEntry::read(record);
        match &mut stored {
            // Java: acknowledgements of old brokers have no broker name.
            Some(StoredReviveEntry { entry: ReviveEntry::Ack(ack), .. })
                if ack.broker_name.is_empty() =>
            {
                ack.broker_name = self.identity.name.clone();
            }
            None => skua_coverage::warn!(
                offset = record.physical_offset(),
                "a record of the revive topic cannot be read"
            ),
            _ => {}
        }
        stored
    }

    /// Stores messages again that were due at `time`.
    fn revive_due(
        &self,
        queue: i32,
        time: Millis,
        since: AcceptingSince,
        deletion: &DeletionBatch,
        now: Millis,
    ) -> Option<Millis> {
        let mut due = lock(&self.pop.revivals[queue as usize]).due(time, CHECK_POINTS_PER_STEP);
        // An attempt has not failed if its acknowledgement may have been refused.
        due.iter_mut().for_each(|due| due.suspend |= due.name.pop_time < since.time().0);
        let more = due.len() == CHECK_POINTS_PER_STEP;
        self.revive_all(queue, due, deletion, now);
        more.then_some(now)
    }

    /// Returns false if a message is tried again later.
    fn revive_all(
        &self,
        queue: i32,
        all: Vec<DueMessages>,
        deletion: &DeletionBatch,
        now: Millis,
    ) -> bool {
        let (revival, mut has_all) = (&self.pop.revivals[queue as usize], true);
        for due in all {
            let topic = match due.name.topic.len() {
                // A shortened name does not tell its first topic.
                PREFIXED_TOPIC_LEN_MAX => &due.name.topic,
                _ => normal_topic(&due.name.topic, &due.name.group),
            };
            let group = &*due.name.group;
            // The deletion must find these check points, and each retry topic with messages of its topics.
            if [topic, &due.name.topic].iter().any(|topic| deletion.affects_pops(topic, group)) {
                lock(revival).postpone(due.revive_offset, now.plus(RETRY_DELAY_MS));
                has_all = false;
                continue;
            }
            if !self.tables.topics.contains(topic) || !self.tables.groups.contains(group) {
                skua_coverage::info!(topic, group, "topic or group is gone, nothing is revived");
                lock(revival).drop_check_point(due.revive_offset);
                continue;
            }
            let mut expired = 0;
            for &offset in &due.offsets {
                match self.revive(queue, &due, offset, now) {
                    Ok(()) => lock(revival).finish(due.revive_offset, offset),
                    Err(DeliveryError::Permanent(cause)) => {
                        skua_coverage::warn!(
                            topic = &*due.name.topic,
                            group,
                            queue = due.name.queue,
                            offset,
                            cause,
                            "a popped message cannot be revived"
                        );
                        lock(revival).finish(due.revive_offset, offset);
                        let min = self.store.min_physical_offset();
                        let kept = self.store.offset_by_position(
                            &due.name.topic,
                            queue_id(due.name.queue),
                            min,
                        );
                        expired += u64::from(kept.is_ok_and(|kept| offset < kept.0 as i64));
                    }
                    Err(DeliveryError::Transient(cause)) => {
                        skua_coverage::warn!(
                            topic = &*due.name.topic,
                            group,
                            queue = due.name.queue,
                            offset,
                            cause,
                            "a popped message is not revived yet"
                        );
                        lock(revival).postpone(due.revive_offset, now.plus(RETRY_DELAY_MS));
                        has_all = false;
                        break;
                    }
                }
            }
            if expired > 0 {
                let lost =
                    UnreadCounts { group: group.into(), topic: topic.into(), messages: expired };
                let acknowledged = self.settings.load().broker.losses_acknowledged_until;
                let after = LossReportCutoff::new(acknowledged, now);
                self.expired_unread.add(vec![lost], CountMergeMode::Anew, None, after, now);
            }
        }
        has_all
    }

    /// The record of a popped message, if the group may get it again.
    pub(super) fn popped_record(
        &self,
        due: &DueMessages,
        offset: i64,
    ) -> Result<Bytes, DeliveryError> {
        let source = u32::try_from(due.name.queue).map(QueueId);
        let source =
            source.map_err(|_| DeliveryError::Permanent(format!("queue {}", due.name.queue)))?;
        let limits = ReadLimits { max_messages: 1 };
        let mut read = self.store.read(&due.name.topic, source, offset, limits, &mut |_| true);
        if read.status == ReadStatus::OffsetTooSmall {
            let (queue, all) = ((&*due.name.topic, source), ExtraFilters::default());
            read = self.messages.read(queue, offset, limits, &mut |_| true, all).map_err(
                |pending| {
                    pending.start();
                    DeliveryError::Transient("it is being fetched from the object store".to_owned())
                },
            )?;
        }
        let gone = |why: &str| DeliveryError::Permanent(why.to_owned());
        match read.status {
            ReadStatus::Found => {}
            ReadStatus::OffsetFoundNull => {
                return Err(DeliveryError::Transient("its queue cannot be read".to_owned()));
            }
            other => return Err(gone(other.name())),
        }
        let record = Record::parse(&read.body)?;
        if offset_in(&record, &due.name.topic) != offset {
            return Err(gone("another message has its offset"));
        }
        // A receipt may name any offset of a retry topic that several groups share.
        let is_own = due.name.topic.strip_prefix(RETRY_PREFIX) == Some(&*due.name.group);
        if due.name.topic.starts_with(RETRY_PREFIX)
            && !is_own
            && !is_retried_for(&due.name.group, record.properties())
            || is_retried_for_other(&due.name.group, &due.name.topic, record.properties())
        {
            return Err(gone("the message belongs to another group"));
        }
        Ok(read.body)
    }

    /// Stores a message in the group's retry topic, together with an acknowledgement, so that the
    /// next start does not store it again.
    fn revive(
        &self,
        queue: i32,
        due: &DueMessages,
        offset: i64,
        now: Millis,
    ) -> Result<(), DeliveryError> {
        if self.escaped.has(|| due.key(offset)) {
            return Ok(());
        }
        let bytes = self.popped_record(due, offset)?;
        let record = Record::parse(&bytes)?;
        let retry_topic = self.ensure_retry_topic(&due.name.topic, &due.name.group, now)?;
        let properties = revived_properties(&record, due.name.pop_time, &due.name.group);
        let attempts = attempts_before(&due.name.topic, record.reconsume_times());
        let again = NewRecord {
            topic: &retry_topic,
            queue_id: QueueId(0),
            born_host: self.identity.store_host,
            store_host: self.identity.store_host,
            reconsume_times: attempts.saturating_add(i32::from(!due.suspend)),
            properties: properties.as_bytes(),
            ..NewRecord::copy_of(&record)
        };
        let done = ReviveEntry::Ack(Ack { offset, ..due.name.ack() });
        let outgoing = ReviveBatch::new(std::slice::from_ref(&done), now);
        let revive_queue = QueueId(queue as u32);
        let mut records = vec![again];
        records.extend(outgoing.records(
            &self.pop.revive_topic,
            revive_queue,
            self.identity.store_host,
            now,
        ));
        let receipts = self.store.append_batch(&records, now)?;
        self.pop.note_unconfirmed(&receipts);
        self.stats.count_revived(&due.name.topic, &due.name.group);
        if !due.suspend {
            self.stats.count_retry(&due.name.topic, &due.name.group);
        }
        self.stats.count_pop_entry(&done, |stats| &stats.pop_entries_written);
        let size = receipts.first().map_or(0, |receipt| receipt.size);
        self.stats.count_stored(&retry_topic, QueueId(0), size, now);
        Ok(())
    }

    fn ensure_retry_topic(
        &self,
        topic: &str,
        group: &str,
        now: Millis,
    ) -> Result<String, DeliveryError> {
        let name = if topic.starts_with(RETRY_PREFIX) {
            topic.to_owned()
        } else if self.settings.load().broker.enable_retry_topic_v2 {
            retry_topic_v2(topic, group)
        } else {
            retry_topic_v1(topic, group)
        };
        // The offset protects the retries from expiry, so it goes into the log with the topic.
        let key = GroupQueue { topic: &*name, group, queue: 0 };
        if self.tables.offsets.committed(key).is_none() {
            self.tables.offsets.commit_own(key, 0, now);
        }
        self.metadata_log
            .ensure_own_topic(&name, now)
            .map_err(|error| DeliveryError::Transient(error.to_string()))?;
        Ok(name)
    }

    /// Writes the oldest entry again that a start needs, if too many entries follow it.
    fn shorten(&self, queue: i32, now: Millis) {
        let oldest = {
            let revival = lock(&self.pop.revivals[queue as usize]);
            let kept = REWRITE_THRESHOLD_PER_PENDING.saturating_mul(revival.needed() as i64);
            revival.oldest_to_rewrite(kept.max(REWRITE_THRESHOLD_ENTRIES))
        };
        let Some(oldest) = oldest else { return };
        if let Err(error) = self.append_pop_entries(queue, &[oldest], false, now) {
            skua_coverage::warn!(%error, "an old entry of the revive topic cannot be written again");
        }
    }

    /// Commits how far the revive queues are settled, as soon as the log is sure to keep the messages
    /// that were stored again.
    fn commit_settled(&self, now: Millis) {
        let unconfirmed = *lock(&self.pop.unconfirmed);
        if let Some((epoch, end)) = unconfirmed {
            let Some(outcome) = self.store.is_confirmed(end, Some(epoch)) else { return };
            *lock(&self.pop.unconfirmed) = None;
            if outcome.is_err() {
                // Only the log says which messages were stored again.
                for (queue, revival) in (0..).zip(&self.pop.revivals) {
                    *lock(revival) = self.unread_revival(queue);
                    self.read_entries(queue);
                }
                self.revive_entry_arrived();
            }
        }
        let group = revive_group();
        for (queue, revival) in (0..).zip(&self.pop.revivals) {
            let settled = lock(revival).settled() - 1;
            let topic = &self.pop.revive_topic;
            let key = GroupQueue { topic: &**topic, group: &*group, queue };
            if settled >= 0 && self.tables.offsets.committed(key) != Some(settled) {
                self.tables.offsets.commit_own(key, settled, now);
                self.scheduler.wake_to_save_offsets(now);
            }
        }
    }
}
