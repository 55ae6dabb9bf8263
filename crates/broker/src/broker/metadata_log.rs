//! Table changes in the log. The replicas agree on their tables in the same way as on messages, and
//! an answer that depends on a change waits as long as a send does.
//!
//! The master (here also: the leader) writes the changes to a topic of its own, many changes in one
//! record ([`MetadataRecord`]). Replicas read the topic and apply the changes to their own tables. A new
//! master reads to the end before it leads. [`MetadataLogState`] has the rules.
//!
//! The log also has a [`MetadataSnapshot`] of all tables, and does not expire from there on. So a member with
//! the log has the whole state. It restores its tables from there after a start and after it has led,
//! because its files can be damaged and its own changes can be lost.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::body::{LockBatch, PERM_READ, PERM_WRITE, TopicConfig};
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::record::{Message, NewRecord};
use skua_protocol::{Millis, PhysicalOffset, QueueId, json};
use skua_store::{AppendError, Epoch, LeadershipLost, ReadLimits, ReadStatus, Store};

use super::queues::TopicQueues;
use super::scheduler::{LINGER_MS, MetadataScheduler};
use crate::clock::BrokerClock;
use crate::consumer_offsets::LocalCommit;
use crate::delay::DelayLevels;
use crate::files::{LoadError, SaveError};
use crate::group_queue::GroupQueue;
use crate::identity::BrokerIdentity;
use crate::replica_set::ReplicaSetOptions;
use crate::replication::{LogTransition, Need, Replication};
use crate::role::{PromotionError, RoleState};
use crate::runtime::ScheduledTaskKind;
use crate::settings::LiveSettings;
use crate::table_change::{
    MetadataRecord, MetadataRecordHeader, MetadataSnapshot, ReplicatedTable,
};
use crate::tables::log::{CommitStep, Lengths, MetadataLogState, MetadataSource, PartialSnapshot};
use crate::tables::quota::TableWriter;
use crate::tables::{METADATA_QUEUE_ID, MetadataTables, records_in};
use crate::transaction::TransactionError;
use crate::users::cipher::UserCipher;

/// How long an answer waits for the others. Java: `maxWaitAckTimeMs` of DLedger.
pub const COMMIT_TIMEOUT_MS: i64 = 2_500;

/// How long a leader with a full disk keeps offsets that no other member has. Meanwhile a member
/// with disk space can become leader.
const HANDOVER_TIMEOUT_MS: i64 = 5_000;

/// Maximum number of records in one read.
const RECORDS_PER_READ: u64 = 32;

/// The entries of a snapshot that are written at a time. Answers that depend on the tables wait meanwhile.
const SNAPSHOT_ENTRIES_PER_WRITE: usize = 1000;

/// The shortest time between two restores of a follower that has entries of its own.
const RESTORE_INTERVAL_MS_MIN: i64 = 5_000;

/// Why it is unknown whether the group agreed on a change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MetadataCommitError {
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("this broker does not lead its group any more")]
    Lost,
    /// See [`MetadataTables::note_files_taken`].
    #[error(transparent)]
    Files(#[from] SaveError),
}

impl MetadataCommitError {
    pub(crate) fn is_full(&self) -> bool {
        matches!(
            self,
            Self::Append(AppendError::NoSpace(_) | AppendError::DiskFull(_)) | Self::Files(_)
        )
    }
}

impl From<LeadershipLost> for MetadataCommitError {
    fn from(_: LeadershipLost) -> Self {
        Self::Lost
    }
}

/// The newest snapshot of a log.
struct RestoredSnapshot {
    snapshot: Option<MetadataSnapshot>,
    /// Its state with all later changes. `None` if there is none, or if a record is damaged.
    whole: Option<(MetadataRecord, Lengths)>,
}

/// Writes table changes to the log, or applies the changes in the log.
pub(crate) struct MetadataLog<'a> {
    pub(super) tables: &'a MetadataTables,
    pub(super) store: &'a Store,
    pub(super) delay: &'a DelayLevels,
    pub(super) identity: &'a BrokerIdentity,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) replica_set: ReplicaSetOptions,
    pub(super) replication: &'a dyn Replication,
    pub(super) clock: &'a BrokerClock,
    pub(super) queues: TopicQueues<'a>,
    pub(super) scheduler: MetadataScheduler<'a>,
}

impl MetadataLog<'_> {
    #[inline]
    fn epoch(&self) -> Option<Epoch> {
        self.replication.epoch()
    }

    /// Whether this broker leads its group and has read the records of every earlier leader, so
    /// that its tables are the group's.
    #[inline]
    pub(crate) fn leads_tables(&self) -> bool {
        self.tables.log.leads(self.epoch())
    }

    /// True if this broker has lost leadership, or lost and regained it, since it became master.
    /// Then it does not know yet what another leader has done. False without elections.
    #[inline]
    pub(crate) fn has_lost_leadership(&self) -> bool {
        self.led_epoch().is_none()
    }

    /// The epoch in which this broker became master, unless it has ended.
    #[inline]
    pub(crate) fn led_epoch(&self) -> Option<Epoch> {
        let mastered = self.tables.mastered.load(Ordering::SeqCst);
        self.epoch().filter(|epoch| epoch.0 == mastered)
    }

    /// Ends when the group has agreed on all table changes so far. If the answer has table entries,
    /// the group must also have confirmed that this broker still leads.
    pub(crate) async fn tables_committed(
        &self,
        epoch: Epoch,
        need: &Need,
    ) -> Result<(), MetadataCommitError> {
        let leads = need.is_leadership();
        let locks = match need {
            Need::QueueLocks(body) => json::from_slice::<LockBatch>(body).ok(),
            _ => None,
        };
        let is_new_holder =
            |it: &LockBatch| self.tables.locks.has_changes_of(&it.consumer_group, &it.client_id);
        let (ticket, writes) = {
            let log = self.tables.log.lock_async().await;
            let has_changes = self.tables.has_changes();
            (log.ticket(has_changes), has_changes)
        };
        // If the group agrees on a new record of this broker, that also confirms its leadership.
        let mut still = (leads && !writes).then(|| self.replication.confirm(epoch));
        loop {
            // Release the lock before waiting.
            let step = {
                let mut log = self.tables.log.lock_async().await;
                if !log.leads(self.epoch()) || !log.leads(Some(epoch)) {
                    return Err(MetadataCommitError::Lost);
                }
                let step = log.step(ticket, self.store.confirmed());
                if step == CommitStep::Append
                    && let Err(cause) = self.append_changes(&mut log, self.clock.now())
                {
                    let mut needs_record = || match &locks {
                        Some(locks) => is_new_holder(locks),
                        // Another member is about to become leader, and it lacks these offsets.
                        None => {
                            self.tables.offsets.has_changes()
                                && log.found_full(self.clock.now()) < HANDOVER_TIMEOUT_MS
                        }
                    };
                    if !leads || !cause.is_full() || needs_record() {
                        return Err(cause);
                    }
                    // Consumers may make room on the disk. The group cannot agree on anything before.
                    still = Some(self.replication.confirm(epoch));
                    break;
                }
                step
            };
            match step {
                CommitStep::Append => {}
                CommitStep::Wait(end) => self.store.confirmed_when(end, epoch).await?,
                CommitStep::Done => break,
            }
        }
        match still {
            Some(still) => still.resolve().await.then_some(()).ok_or(MetadataCommitError::Lost),
            None => Ok(()),
        }
    }

    /// Writes all changes to the log for an answer. Returns the end of the newest record, which may
    /// be another answer's. With `must_write`, a record is written even if nothing has changed.
    pub(crate) fn log_for_answer(
        &self,
        must_write: bool,
    ) -> Result<PhysicalOffset, MetadataCommitError> {
        let mut log = self.tables.log.lock();
        if !log.leads(self.epoch()) {
            return Err(MetadataCommitError::Lost);
        }
        if must_write || self.tables.has_changes() {
            self.append_changes(&mut log, self.clock.now())?;
        }
        Ok(log.end())
    }

    /// Writes all changes to the log; an empty record if there are none.
    fn append_changes(
        &self,
        log: &mut MetadataLogState,
        now: Millis,
    ) -> Result<(), MetadataCommitError> {
        self.tables.note_files_taken(self.store)?;
        if log.lacks_snapshot() {
            self.begin_whole_snapshot(log);
        }
        let mut is_first = true;
        while std::mem::take(&mut is_first) || self.tables.has_changes() {
            let format = self.tables.format(&self.settings.load());
            let mut change = self.tables.take_changes(log.next(), format);
            change.snapshot = log.snapshot_for_record(!self.tables.has_changes());
            // A follower corrects its own commits when it reads of a pause.
            let sets_back = change.offsets.sets_back() || change.pause.is_some();
            if change.has_definitions() {
                self.scheduler.wake_to_export(now);
            }
            let body = json::to_vec(&change);
            let record = NewRecord {
                body: &body,
                ..NewRecord::own(METADATA_TOPIC, METADATA_QUEUE_ID, self.identity.store_host, now)
            };
            match self.store.append(&record, now) {
                Ok(receipt) => {
                    if !log.appended(receipt.queue_offset.0, receipt.end, receipt.epoch) {
                        skua_coverage::warn!(
                            at = change.at,
                            written_at = receipt.queue_offset.0,
                            "another leader has written table changes"
                        );
                        return Err(MetadataCommitError::Lost);
                    }
                    log.wrote(change.snapshot, body.len() as u64, self.clock.monotonic(now));
                    let deletes = change.note_deletions(receipt.physical_offset.0);
                    if deletes {
                        let deleted_topics = &self.tables.deleted_topics;
                        deleted_topics.add(&deleted_topics.new_in(&change));
                        // The name servers pass deletions on to replicas that are away.
                        drop(self.scheduler.register_topics());
                    }
                    if sets_back || deletes {
                        log.set_back();
                    }
                }
                Err(cause) => {
                    self.tables.put_back(change);
                    return Err(cause.into());
                }
            }
        }
        log.has_all();
        self.scheduler.wake_to_save_offsets(now);
        Ok(())
    }

    /// Whether an offset was set back in a record that a follower has not read, if it has read
    /// `read` records.
    pub(crate) fn offsets_set_back_since(&self, read: u64) -> bool {
        read < self.tables.log.lock().set_back_at()
    }

    /// This follower serves no messages until it has read `records` records.
    pub(crate) fn follow_up_to(&self, records: u64) {
        self.tables.must_follow.fetch_max(records, Ordering::SeqCst);
        if self.tables.lacks_records() {
            self.tables_arrived();
        }
    }

    /// A record of table changes can be read. Followers apply it at once.
    pub(crate) fn tables_arrived(&self) {
        let now = self.clock.now();
        if self.role.is_master() {
            self.scheduler.wake_to_log_tables(now);
        } else {
            self.clock.log_tables.set(now);
            self.clock.wake_at(ScheduledTaskKind::Tables, now);
        }
    }

    /// Writes collected changes to the log, or applies the changes in it. Returns when to call this again.
    pub(crate) fn run_tables(&self, sees_master: bool, now: Millis) -> Option<Millis> {
        if self.role.is_master() {
            self.tables.progress.sample(self.delay, self.store);
            if self.tables.has_changes() {
                self.scheduler.wake_to_log_tables(now);
            }
        } else if sees_master {
            self.drop_own_entries(self.clock.monotonic(now));
        }
        self.clock.log_tables.run_due(LINGER_MS, now, || self.write_or_follow_tables(now))
    }

    fn follows_java(&self) -> bool {
        self.tables.follows_java.load(Ordering::SeqCst)
    }

    /// Clients create groups at a follower, too, and a slow request can end after a change of roles.
    /// Such entries are dropped unless the leader's records bring them. A slave without a master keeps
    /// them, because its consumers need them.
    fn drop_own_entries(&self, now: Millis) {
        let mut log = self.tables.log.lock();
        let since = log.differs_since.take().unwrap_or(now);
        if log.source != MetadataSource::Log
            || log.leads(self.epoch())
            || !self.tables.has_changes()
        {
            return;
        }
        if now.since(since) < RESTORE_INTERVAL_MS_MIN {
            log.differs_since = Some(since);
        } else {
            log.source = MetadataSource::Unchecked;
            self.tables_arrived();
        }
    }

    fn write_or_follow_tables(&self, now: Millis) {
        let mut log = self.tables.log.lock();
        if !log.leads(self.epoch()) {
            // A master that has lost its leadership must not apply the records of its successor
            // yet.
            if !self.role.is_master() {
                self.follow_tables(&mut log, self.records_in_files());
            }
            return;
        }
        // Read the end first. If this broker still leads after that, the records before the end
        // are its own or older.
        let max = records_in(self.store);
        if log.leads(self.epoch()) {
            log.committed_up_to(max);
            self.keep_snapshot(&log);
        }
        if !self.role.is_master() {
            return;
        }
        let wanted_from = self.tables.snapshot_wanted_from.load(Ordering::SeqCst);
        let due_at = log.snapshot_due_at(self.store.commit_log_file_size(), wanted_from);
        self.tables.snapshot_due_at.store(due_at, Ordering::Relaxed);
        let is_due = log.draft.is_none() && self.store.appended().0 >= due_at;
        let monotonic = self.clock.monotonic(now);
        if is_due && log.is_snapshot_early(due_at, monotonic) && !self.store.lacks_space() {
            self.scheduler.wake_to_log_tables(now);
        } else if is_due {
            log.drafted = Some(monotonic);
            // The list takes long, and answers need the lock. Later changes are in later records.
            let (snapshot, epoch) = (self.next_snapshot(&log), self.epoch());
            drop(log);
            let left = self.tables.entry_names();
            log = self.tables.log.lock();
            if !log.leads(epoch) {
                return;
            }
            log.draft = Some(PartialSnapshot { snapshot, len: 0, left });
        }
        if let Some(PartialSnapshot { left, .. }) = &mut log.draft {
            let some = left.drain(left.len().saturating_sub(SNAPSHOT_ENTRIES_PER_WRITE)..);
            some.for_each(|entry| self.tables.note_entry(entry));
        }
        if log.draft.is_none() && !self.tables.has_changes() {
            return;
        }
        let is_urgent = log.draft.is_some() || self.tables.has_urgent_changes();
        if !is_urgent && log.are_commits_early(self.store.appended(), monotonic) {
            self.scheduler.wake_to_log_tables(now);
        } else if let Err(cause) = self.append_changes(&mut log, now) {
            skua_coverage::warn!(%cause, "table changes are not in the log yet");
            self.scheduler.wake_to_log_tables(now);
        }
    }

    /// Notes all entries at once, so that no answer comes before the log has them.
    fn begin_whole_snapshot(&self, log: &mut MetadataLogState) {
        log.draft =
            Some(PartialSnapshot { snapshot: self.next_snapshot(log), len: 0, left: Vec::new() });
        self.tables.progress.sample(self.delay, self.store);
        self.tables.entry_names().into_iter().for_each(|entry| self.tables.note_entry(entry));
    }

    /// A snapshot that begins with the next record.
    fn next_snapshot(&self, log: &MetadataLogState) -> MetadataSnapshot {
        MetadataSnapshot { from: log.next(), position: self.store.appended().0 }
    }

    /// Keeps the newest snapshot from expiring, or the first one that may be on its way.
    pub(crate) fn keep_snapshot(&self, log: &MetadataLogState) {
        let otherwise = if self.follows_java() { u64::MAX } else { self.store.dispatched().0 };
        self.store.keep_from(PhysicalOffset(log.needed_from().unwrap_or(otherwise)));
    }

    /// The records that the files are from. It counts only while the log has records that cannot be
    /// read yet, because a file must not overrule the log.
    fn records_in_files(&self) -> u64 {
        if self.store.dispatched() < self.store.appended() { self.tables.in_files } else { 0 }
    }

    /// Takes the tables from the log at a start. Returns false if they are still those of the files.
    pub(super) fn open_tables(&self) -> Result<bool, LoadError> {
        let mut log = self.tables.log.lock();
        self.keep_snapshot(&log);
        let lacks_some =
            || self.records_in_files() == 0 && records_in(self.store) < self.tables.in_files;
        if lacks_some() && self.store.appended().0 > 0 {
            let healed = self.store.heal_end_of_queue(METADATA_TOPIC, METADATA_QUEUE_ID);
            if lacks_some() {
                skua_coverage::warn!(
                    in_files = self.tables.in_files,
                    in_log = records_in(self.store),
                    error = healed.err().map(|error| error.to_string()),
                    "the commit log has fewer changes of tables than the files in config/"
                );
            }
        }
        let (records, has_files) = (self.records(), log.source == MetadataSource::Files);
        let is_current = records.end >= self.records_in_files();
        let restored = (is_current && !has_files).then(|| self.read_snapshot(records.clone()));
        let restored = restored.flatten().filter(|it| it.whole.is_some());
        // The store has taken the topics with batch queues from the file, so it must be intact.
        let whole = restored.as_ref().and_then(|it| it.whole.as_ref());
        if !has_files && whole.is_none_or(|(whole, _)| whole.has_batch_topics()) {
            self.tables.load_large_files()?;
        }
        if let Some(restored) = restored {
            log.took(records.end);
            // The files are written again, which also repairs them.
            let has_new_topics = self.restore(&mut log, restored);
            self.publish(&log, has_new_topics);
            self.scheduler.wake_to_save_offsets(self.clock.now());
        } else if is_current {
            self.follow_tables(&mut log, 0);
        }
        Ok(log.source == MetadataSource::Log)
    }

    /// The queue offsets of the records that can be read.
    fn records(&self) -> Range<u64> {
        self.store.min_offset(METADATA_TOPIC, METADATA_QUEUE_ID).map_or(0, |min| min.0)
            ..records_in(self.store)
    }

    /// Applies the whole log. Returns true if the log has a snapshot, and so all tables.
    pub(crate) fn follow_to_end(&self) -> bool {
        let mut log = self.tables.log.lock();
        self.follow_tables(&mut log, 0);
        if self.tables.has_changes() || log.source == MetadataSource::Files {
            log.source = MetadataSource::Unchecked;
            self.follow_tables(&mut log, 0);
        }
        log.source == MetadataSource::Log
    }

    /// Whether this record is newer than the files.
    fn counts(&self, record: &Message) -> bool {
        record.physical_offset as u64 >= self.tables.founded.load(Ordering::SeqCst)
    }

    /// Applies all records that can be read. Tables that may differ from the log are then restored,
    /// unless there are fewer than `least` records, because the files would be newer. A leader reads
    /// nothing before it has given up, because its handover may still fail.
    fn follow_tables(&self, log: &mut MetadataLogState, least: u64) {
        if log.is_leader() {
            return;
        }
        let Range { start: min, end: max } = self.records();
        if log.bound(min, max) {
            // The missing records may have set offsets back.
            self.tables.offsets.forget_local();
        }
        let (from, mut has_new_topics) = (log.next(), false);
        let (next, is_intact) = self.read_records(from..max, |change, message| {
            if self.counts(message) {
                log.read(change.snapshot, message.body.len() as u64);
                has_new_topics |= self.follow_record(change);
            }
        });
        log.took(next);
        if !is_intact {
            log.source = MetadataSource::Unchecked;
        }
        let restores = log.source == MetadataSource::Unchecked && next >= least.max(1);
        if restores && let Some(restored) = self.read_snapshot(min..next) {
            has_new_topics |= self.restore(log, restored);
        }
        self.publish(log, has_new_topics);
        self.retry_deletions();
        if restores || next > from {
            self.scheduler.wake_to_save_offsets(self.clock.now());
        }
    }

    /// Tells the other parts of the broker that records were applied.
    fn publish(&self, log: &MetadataLogState, has_new_topics: bool) {
        self.tables.followed.store(log.next(), Ordering::SeqCst);
        if has_new_topics {
            if let Err(error) = self.tables.topics.changed() {
                skua_coverage::error!(%error, "topics from the log are not saved");
            }
            self.scheduler.wake_to_export(self.clock.now());
            self.queues.tell_store_topic_kinds();
            drop(self.scheduler.register_topics());
        }
        self.scheduler.register_users();
        if log.source == MetadataSource::Log {
            self.tables.progress.publish(self.delay, self.store, self.clock.now());
        }
    }

    /// Reads the newest snapshot of these records, and the records after it. `None` if a record cannot
    /// be read yet.
    fn read_snapshot(
        &self,
        Range { start: min, end: next }: Range<u64>,
    ) -> Option<RestoredSnapshot> {
        let mut named = None;
        // The last records may be void.
        for at in (min..next).rev() {
            let name = |change: MetadataRecord, record: &Message| {
                named = Some(change.snapshot.filter(|_| self.counts(record)));
            };
            if self.read_records(at..at + 1, name).0 == at {
                return None;
            }
            if named.is_some() {
                break;
            }
        }
        let snapshot = named.flatten();
        let (mut whole, mut lens, mut is_read) =
            (MetadataRecord::whole(), Lengths::default(), false);
        if let Some(MetadataSnapshot { from, .. }) =
            snapshot.filter(|it| (min..next).contains(&it.from))
        {
            let (end, is_intact) = self.read_records(from..next, |change, message| {
                lens.replay += message.body.len() as u64;
                lens.later_records += u64::from(lens.snapshot > 0);
                if lens.snapshot == 0 && change.snapshot == snapshot {
                    lens.snapshot = lens.replay;
                }
                whole.add(change);
            });
            if end < next {
                return None;
            }
            is_read = is_intact;
        }
        Some(RestoredSnapshot { snapshot, whole: is_read.then_some((whole, lens)) })
    }

    /// Replaces the tables if the snapshot could be read. Returns true if topics have changed.
    fn restore(
        &self,
        log: &mut MetadataLogState,
        RestoredSnapshot { snapshot, whole }: RestoredSnapshot,
    ) -> bool {
        let is_first = log.kept_snapshot().is_none();
        log.restored(snapshot, whole.as_ref().map(|(_, lens)| *lens));
        self.keep_snapshot(log);
        let Some((whole, lens)) = whole else { return false };
        if is_first {
            skua_coverage::info!(
                bytes = lens.replay,
                "the tables are taken from the commit log, and changes by hand in config/ are \
                 ignored; to use them, create the file config/useFiles before a start"
            );
        }
        let has_new_topics = self.apply(whole);
        self.tables.knows_pause.store(true, Ordering::SeqCst);
        has_new_topics
    }

    /// Gives the valid records in `range` to `visit`. Returns the offset of the first record that it
    /// could not reach, and false if it has skipped a damaged one.
    fn read_records(
        &self,
        range: Range<u64>,
        mut visit: impl FnMut(MetadataRecord, &Message),
    ) -> (u64, bool) {
        let (mut from, mut parsed) = (range.start, 0);
        while from < range.end {
            let limits =
                ReadLimits { max_messages: (range.end - from).min(RECORDS_PER_READ) as u32 };
            let read = self.store.read(
                METADATA_TOPIC,
                METADATA_QUEUE_ID,
                from as i64,
                limits,
                &mut |_| true,
            );
            if read.status != ReadStatus::Found && read.next_offset <= from as i64 {
                skua_coverage::warn!(from, status = ?read.status, "records of table changes cannot be read");
                break;
            }
            for message in Message::decode_all(&read.body).unwrap_or_default() {
                let change = json::from_trusted::<MetadataRecord>(&message.body).ok();
                let head = || {
                    json::from_trusted::<MetadataRecordHeader>(&message.body)
                        .map_or(0, |it| it.format)
                };
                let format = change.as_ref().map_or_else(head, |change| change.format);
                if format > self.settings.load().format_version_max {
                    skua_coverage::error!("{}", PromotionError::Format(format));
                    self.tables.unknown_format.store(format, Ordering::SeqCst);
                    return ((message.queue_offset as u64).max(from), true);
                }
                let Some(mut change) = change else { continue };
                self.tables.log_format.fetch_max(format, Ordering::SeqCst);
                change.note_deletions(message.physical_offset as u64);
                parsed += 1;
                if change.at as i64 == message.queue_offset {
                    visit(change, &message);
                }
            }
            from = (read.next_offset as u64).clamp(from + 1, range.end);
        }
        let skipped = (from - range.start).saturating_sub(parsed);
        if skipped > 0 {
            skua_coverage::error!(
                skipped,
                before = from,
                "damaged records of table changes are skipped"
            );
        }
        (from, skipped == 0)
    }

    /// Applies a record or a whole state. Returns true if topics have changed.
    fn apply(&self, mut change: MetadataRecord) -> bool {
        // A deletion before the log has no messages here, and its queues belong to a new topic.
        let log_begin = self.store.min_physical_offset().0;
        let new = self.tables.deleted_topics.new_in(&change).into_iter();
        let new = new.filter(|(_, position)| *position >= log_begin);
        for (topic, position) in Vec::from_iter(new.map(|(topic, at)| (topic.to_owned(), at))) {
            // Otherwise this member would deliver the old messages if it led after the topic was
            // created again.
            let Err(error) = self.store.empty_deleted_topic(&topic, PhysicalOffset(position))
            else {
                self.tables.unemptied.remove(&topic);
                continue;
            };
            skua_coverage::error!(%topic, %error, "the queues of a deleted topic are not empty");
            // The next start also tries again, because the table lacks this deletion.
            change.deletions.iter_mut().for_each(|it| _ = it.entries.remove(&topic));
            self.tables.unemptied.insert(&topic, Arc::new(position));
        }
        self.tables.apply_logged(change)
    }

    /// Tries again to empty the queues of deleted topics. The caller holds the lock of the log.
    fn retry_deletions(&self) {
        let unemptied = &self.tables.unemptied;
        for (topic, position) in unemptied.entries() {
            if self.store.empty_deleted_topic(&topic, PhysicalOffset(*position)).is_ok() {
                self.tables.deleted_topics.add(&[(&topic, *position)]);
                unemptied.remove(&topic);
            }
        }
        if unemptied.len() > 0 {
            self.scheduler.wake_to_log_tables(self.clock.now());
        }
    }

    /// Returns true if topics have changed.
    fn follow_record(&self, change: MetadataRecord) -> bool {
        let is_of_pause = change.pause.is_some();
        if is_of_pause {
            // The records that this follower waits for may be lost.
            self.tables.must_follow.store(0, Ordering::SeqCst);
        }
        let has_new_topics = self.apply(change);
        if let Some(log_end) = self.tables.pause.log_end().filter(|_| is_of_pause) {
            self.correct_local_commits(log_end);
        }
        has_new_topics
    }

    /// Consumers may have committed offsets of lost messages here while the master was away.
    fn correct_local_commits(&self, log_end: PhysicalOffset) {
        for LocalCommit { topic, group, queue, offset } in self.tables.offsets.local_commits() {
            let Ok(id) = u32::try_from(queue) else { continue };
            let end = self.store.offset_by_position(&topic, QueueId(id), log_end);
            let end = end.map_or(0, |end| end.0 as i64);
            if offset > end {
                let key = GroupQueue { topic: &*topic, group: &*group, queue };
                self.tables.offsets.commit(key, end, self.clock.now());
            }
        }
    }

    /// This broker becomes leader. Applies the whole log, opens it for appends, and
    /// records its own changes from then on. Returns false if the tables are from the files.
    pub(crate) fn lead_tables(&self) -> Result<bool, PromotionError> {
        // Read the epoch first. If this broker loses and regains leadership meanwhile, it has not
        // read the records in between.
        let epoch = self.epoch();
        self.tables.follows_java.store(false, Ordering::SeqCst);
        self.tables.has_met_skua.store(true, Ordering::SeqCst);
        self.tables.log.lock().give_up();
        let is_from_log = self.follow_to_end();
        self.tables.trust_log_from(self.store.appended())?;
        let mut log = self.tables.log.lock();
        if log.next() < records_in(self.store)
            || log.source == MetadataSource::Unchecked && log.next() > 0
        {
            return Err(self.tables.unknown_format().unwrap_or(PromotionError::Tables));
        }
        let epoch = self.replication.transition(LogTransition::Open).or(epoch);
        log.lead(epoch);
        self.tables.knows_pause.store(true, Ordering::SeqCst);
        self.tables.must_follow.store(0, Ordering::SeqCst);
        self.tables.snapshot_wanted_from.store(0, Ordering::SeqCst);
        self.tables.mastered.store(epoch.map_or(0, |epoch| epoch.0), Ordering::SeqCst);
        self.tables.offsets.lead();
        if self.is_blank() {
            // The first record makes the snapshot due.
            self.tables.snapshot_due_at.store(0, Ordering::Relaxed);
            return Ok(is_from_log);
        }
        if self.tables.users.lead() || !is_from_log {
            tracing::info!("the tables in config/ are written to the commit log");
            self.begin_whole_snapshot(&mut log);
        } else {
            self.tables.topics.note_new_system_topics();
        }
        drop(log);
        self.scheduler.wake_to_log_tables(self.clock.now());
        Ok(is_from_log)
    }

    /// Whether there is neither a record nor anything to write. A Raft leader always writes, because
    /// its followers may have changes that nobody has agreed on.
    pub(crate) fn is_blank(&self) -> bool {
        self.store.appended().0 == 0 && self.tables.are_blank() && self.replica_set.keeps_log_blank
    }

    /// Takes new keys for the users. A leader writes all users with them.
    pub(super) fn set_user_cipher(&self, cipher: UserCipher) {
        let mut log = self.tables.log.lock();
        self.tables.users.set_cipher(cipher);
        if log.leads(self.epoch()) && !self.is_blank() && self.tables.users.lead() {
            self.begin_whole_snapshot(&mut log);
        }
        drop(log);
        self.scheduler.register_users();
        self.scheduler.wake_to_log_tables(self.clock.now());
    }

    /// Opens the log again, because this broker stays leader after a failed handover.
    pub(crate) fn resume_leading_tables(&self) {
        if let Some(epoch) = self.replication.transition(LogTransition::Reopen) {
            self.tables.log.lock().resume_leading(Some(epoch));
            self.tables.mastered.store(epoch.0, Ordering::SeqCst);
        }
    }

    /// A slave that was empty gets the log from `start` on, so it needs a snapshot after that.
    pub(crate) fn want_snapshot_from(&self, start: PhysicalOffset) {
        self.tables.snapshot_wanted_from.fetch_max(start.0, Ordering::SeqCst);
        self.scheduler.wake_to_log_tables(self.clock.now());
    }

    /// Writes all changes to the log now. Returns false if that fails.
    pub(crate) fn log_tables(&self, now: Millis) -> bool {
        let mut log = self.tables.log.lock();
        if log.leads(self.epoch())
            && self.tables.has_changes()
            && let Err(cause) = self.append_changes(&mut log, now)
        {
            skua_coverage::warn!(%cause, "table changes were not written to the log");
            return false;
        }
        true
    }

    /// Prepares a topic with one queue for a message that the broker stores without a request.
    ///
    /// No answer waits for the group here. So the topic must be in the log before the message, or
    /// the next leader could have the message without its topic.
    pub(super) fn ensure_own_topic(
        &self,
        topic: &str,
        now: Millis,
    ) -> Result<(), TransactionError> {
        if !self.tables.topics.contains(topic) {
            let config = TopicConfig::new(topic, 1, PERM_READ | PERM_WRITE);
            self.tables.topics.ensure(config, &TableWriter::BROKER, now)?;
            drop(self.scheduler.register_topics());
        }
        let is_logged = !self.tables.has_config_changes()
            || self.log_tables(now) && !self.has_lost_leadership();
        if is_logged { Ok(()) } else { Err(TransactionError::TopicNotLogged(topic.to_owned())) }
    }

    /// This broker does not lead any more.
    pub(crate) fn stop_leading_tables(&self) {
        let mut log = self.tables.log.lock();
        log.give_up();
        self.tables.mastered.store(0, Ordering::SeqCst);
        self.tables.snapshot_due_at.store(u64::MAX, Ordering::Relaxed);
        self.tables.followed.store(log.next(), Ordering::SeqCst);
        self.tables.offsets.follow(self.store.confirmed());
        self.tables.locks.follow();
        drop(log);
        self.tables_arrived();
    }
}
