//! Table changes in the log of a group that elects its master. The group agrees on consumer
//! offsets, topics, subscription groups, ordered pops and queue locks in the same way as on
//! messages. An answer that depends on them waits until the group has agreed.
//!
//! The leader writes the changes to a topic of its own, many changes in one record ([`Change`]).
//! Followers read the topic and apply the changes to their own tables. A new leader has every
//! record that the group agreed on, and reads to the end before it leads. [`TableLog`] has
//! the rules.

use std::sync::atomic::Ordering;

use skua_protocol::body::{PERM_READ, PERM_WRITE, TopicConfig};
use skua_protocol::names::TABLES_TOPIC;
use skua_protocol::record::{Message, NewRecord};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId, json};
use skua_store::{AppendError, Epoch, ReadLimits, ReadStatus, Store, Unconfirmed};

use super::queues::TopicQueues;
use super::scheduler::{GATHER_MS, Scheduler};
use super::slave::SlaveState;
use crate::clock::Clock;
use crate::deleted_topics::{DeletedTopics, Deletions};
use crate::identity::Identity;
use crate::role::RoleState;
use crate::table_change::{Change, LoggedTable};
use crate::tables::Tables;
use crate::tables::log::{Step, TableLog};
use crate::transaction::WorkError;

pub const QUEUE: QueueId = QueueId(0);

/// How long an answer waits for the others. Java: `maxWaitAckTimeMs` of DLedger.
pub const WAIT_MS: i64 = 2_500;

/// How long a leader with a full disk keeps offsets that no other member has. Meanwhile a member
/// with disk space can become leader.
const HAND_OVER_MS: i64 = 5_000;

/// Most records in one read.
const RECORDS_READ: u32 = 32;

/// Facts about tables in an answer, beside the changes of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableAnswer<'a> {
    Changes,
    /// Table entries. No other leader may have changed them.
    Entries,
    /// Table entries, and the queues that a client of a group holds.
    QueueLocks {
        group: &'a str,
        client: &'a str,
    },
}

/// Why it is unknown whether the group agreed on a change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotLogged {
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("this broker does not lead its group any more")]
    Lost,
}

impl NotLogged {
    fn is_full(&self) -> bool {
        matches!(self, Self::Append(AppendError::NoSpace(_) | AppendError::DiskFull(_)))
    }
}

impl From<Unconfirmed> for NotLogged {
    fn from(_: Unconfirmed) -> Self {
        Self::Lost
    }
}

/// Writes table changes to the log of a Raft group, or applies the changes in that log.
pub(crate) struct Agreement<'a> {
    pub(super) tables: &'a Tables,
    pub(super) store: &'a Store,
    pub(super) deleted_topics: &'a DeletedTopics,
    pub(super) slave_state: &'a SlaveState,
    pub(super) identity: &'a Identity,
    pub(super) role: &'a RoleState,
    pub(super) clock: &'a Clock,
    pub(super) queues: TopicQueues<'a>,
    pub(super) scheduler: Scheduler<'a>,
}

impl Agreement<'_> {
    /// Whether this broker leads its group and has read the records of every earlier leader, so
    /// that its tables are the group's.
    #[inline]
    pub(crate) fn leads_tables(&self) -> bool {
        lock(&self.tables.log).leads(self.store.epoch())
    }

    /// True if this broker has lost leadership, or lost and regained it, since it became master.
    /// Then it does not know yet what another leader has done. False outside of a group.
    #[inline]
    pub(crate) fn has_lost_leadership(&self) -> bool {
        let mastered = self.tables.mastered.load(Ordering::SeqCst);
        self.tables.are_logged() && self.store.epoch().is_none_or(|epoch| epoch.0 != mastered)
    }

    /// Ends when the group has agreed on all table changes so far. If the answer has table entries,
    /// the group must also have confirmed that this broker still leads.
    pub(crate) async fn tables_agreed(
        &self,
        epoch: Epoch,
        answer: TableAnswer<'_>,
    ) -> Result<(), NotLogged> {
        let leads = answer != TableAnswer::Changes;
        let is_new_holder = || match answer {
            TableAnswer::QueueLocks { group, client } => {
                self.tables.locks.has_changes_of(group, client)
            }
            TableAnswer::Changes | TableAnswer::Entries => false,
        };
        let (ticket, writes) = {
            let log = lock(&self.tables.log);
            let has_changes = self.tables.has_changes();
            (log.ticket(has_changes), has_changes)
        };
        // If the group agrees on a new record of this broker, that also confirms its leadership.
        let mut still = (leads && !writes).then(|| self.store.confirm_leadership(epoch));
        loop {
            // Release the lock before waiting.
            let step = {
                let mut log = lock(&self.tables.log);
                if !log.leads(self.store.epoch()) || !log.leads(Some(epoch)) {
                    return Err(NotLogged::Lost);
                }
                let step = log.step(ticket, self.store.confirmed());
                if step == Step::Append {
                    match self.append_changes(&mut log, self.clock.now()) {
                        // Another member is about to become leader, and it does not have these
                        // offsets.
                        Err(cause)
                            if answer == TableAnswer::Entries
                                && cause.is_full()
                                && self.tables.offsets.has_changes()
                                && log.found_full(self.clock.now()) < HAND_OVER_MS =>
                        {
                            return Err(cause);
                        }
                        // Consumers may make room on the disk. The group cannot agree on anything
                        // before.
                        Err(cause) if leads && cause.is_full() && !is_new_holder() => {
                            still = Some(self.store.confirm_leadership(epoch));
                            Step::Done
                        }
                        appended => {
                            appended?;
                            step
                        }
                    }
                } else {
                    step
                }
            };
            match step {
                Step::Append => {}
                Step::Wait(end) => self.store.confirmed_when(end, epoch).await?,
                Step::Done => break,
            }
        }
        match still {
            Some(still) => Ok(still.await?),
            None => Ok(()),
        }
    }

    /// Writes all changes to the log; an empty record if there are none.
    fn append_changes(&self, log: &mut TableLog, now: Millis) -> Result<(), NotLogged> {
        let mut is_first = true;
        while std::mem::take(&mut is_first) || self.tables.has_changes() {
            let change = self.tables.take_changes(log.next());
            let sets_back = change.offsets.sets_back();
            let body = json::to_vec(&change);
            let record = NewRecord {
                body: &body,
                ..NewRecord::own(TABLES_TOPIC, QUEUE, self.identity.store_host, now)
            };
            match self.store.append(&record, now) {
                Ok(receipt) => {
                    if !log.appended(receipt.queue_offset.0, receipt.end, receipt.epoch) {
                        tracing::warn!(
                            at = change.at,
                            written_at = receipt.queue_offset.0,
                            "another leader has written table changes"
                        );
                        return Err(NotLogged::Lost);
                    }
                    let topics = change.topics.into_iter().flat_map(|topics| topics.entries);
                    let deleted = topics.filter(|(_, config)| config.is_none());
                    let end = receipt.physical_offset.0;
                    log.deletes(change.at, deleted.map(|(topic, _)| (topic, end)).collect());
                    if sets_back {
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
        Ok(())
    }

    /// How many records the tables of this leader include at least.
    pub(crate) fn tables_written(&self) -> Option<u64> {
        let log = lock(&self.tables.log);
        log.leads(self.store.epoch()).then(|| log.next())
    }

    /// Whether an offset was set back in a record that a follower has not read, if it has read
    /// `read` records.
    pub(crate) fn offsets_set_back_since(&self, read: u64) -> bool {
        self.tables.are_logged() && read < lock(&self.tables.log).set_back_at()
    }

    /// This follower serves no messages until it has read `records` records.
    pub(crate) fn follow_up_to(&self, records: u64) {
        self.tables.must_follow.fetch_max(records, Ordering::SeqCst);
        if self.tables.lacks_records() {
            self.tables_arrived();
        }
    }

    /// Applies a copy of the master's table. In a group the copy includes `at` records. It is
    /// ignored if this follower has read more, because it would undo them.
    pub(crate) fn take_copy<E>(
        &self,
        at: Option<u64>,
        take: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.tables.are_logged() {
            return take();
        }
        let mut log = lock(&self.tables.log);
        log.copied(at.unwrap_or(0));
        self.slave_state.set_old_queues(log.is_behind_copy());
        if at.is_some_and(|at| log.takes_copy(at)) && !self.role.is_master() {
            take()
        } else {
            Ok(())
        }
    }

    /// A record of table changes can be read. Followers apply it at once.
    pub(crate) fn tables_arrived(&self) {
        if !self.role.is_master() {
            let now = self.clock.now();
            self.clock.log_tables.set(now);
            self.clock.wake_at(now);
        }
    }

    /// Writes collected changes to the log, or applies the changes in it.
    pub(crate) fn run_tables(&self, now: Millis) -> Option<Millis> {
        if !self.tables.are_logged() {
            return None;
        }
        self.clock.log_tables.run_due(GATHER_MS, now, || self.write_or_follow_tables(now))
    }

    fn write_or_follow_tables(&self, now: Millis) {
        let mut log = lock(&self.tables.log);
        if !log.leads(self.store.epoch()) {
            // A master that has lost its leadership must not apply the records of its successor
            // yet.
            if !self.role.is_master() {
                self.follow_tables(&mut log);
            }
        } else {
            // Read the end first. If this broker still leads after that, the records before the end
            // are its own or older.
            let max = self.store.max_offset(TABLES_TOPIC, QUEUE).map_or(0, |max| max.0);
            if log.leads(self.store.epoch()) {
                self.keep_deletions(log.agreed_up_to(max));
            }
            if self.role.is_master()
                && self.tables.has_changes()
                && let Err(cause) = self.append_changes(&mut log, now)
            {
                tracing::warn!(%cause, "table changes are not in the log yet");
                drop(log);
                self.scheduler.wake_to_log_tables(now);
            }
        }
    }

    /// Applies all records that can be read.
    fn follow_tables(&self, log: &mut TableLog) {
        let bounds = || {
            let min = self.store.min_offset(TABLES_TOPIC, QUEUE).map_or(0, |min| min.0);
            (min, self.store.max_offset(TABLES_TOPIC, QUEUE).map_or(0, |max| max.0))
        };
        let (min, max) = bounds();
        if log.bound(min, max) {
            // The missing records may have set offsets back.
            self.tables.offsets.forget_local();
        }
        let mut took = false;
        while log.next() < max {
            let limits = ReadLimits { max_messages: RECORDS_READ };
            let from = log.next() as i64;
            let read = self.store.read(TABLES_TOPIC, QUEUE, from, limits, &mut |_| true);
            let messages = match read.status {
                ReadStatus::Found => Message::decode_all(&read.body),
                status => {
                    tracing::warn!(from, ?status, "records of table changes cannot be read");
                    break;
                }
            };
            match messages {
                Ok(messages) => messages.iter().for_each(|message| self.follow_record(message)),
                Err(cause) => tracing::error!(from, %cause, "records of table changes are skipped"),
            }
            took = true;
            log.took(read.next_offset.max(from + 1) as u64);
        }
        self.tables.followed.store(log.next(), Ordering::SeqCst);
        if took {
            self.slave_state.set_old_queues(log.is_behind_copy());
            self.scheduler.wake_to_save_offsets(self.clock.now());
        }
    }

    /// Saves deletions that the group has agreed on, so that rebuilt queues lack their messages.
    fn keep_deletions(&self, agreed: Deletions) {
        if !agreed.is_empty()
            && let Err(error) = self.deleted_topics.add(agreed, self.store.min_physical_offset())
        {
            tracing::error!(%error, "deletions of topics are not saved");
        }
    }

    fn follow_record(&self, message: &Message) {
        let change = match json::from_trusted::<Change>(&message.body) {
            Ok(change) => change,
            Err(cause) => {
                let at = message.queue_offset;
                tracing::error!(at, %cause, "a record of table changes is skipped");
                return;
            }
        };
        if change.at as i64 != message.queue_offset {
            return;
        }
        if let Some(loss) = change.loss {
            // The records that this follower waits for may be lost.
            self.tables.must_follow.store(0, Ordering::SeqCst);
            self.tables.old_offsets.follow_loss(loss, self.clock.now());
        }
        self.tables.apply_logged(change, |deleted| {
            let end = PhysicalOffset(message.physical_offset as u64);
            self.keep_deletions(deleted.iter().map(|topic| (topic.clone(), end.0)).collect());
            for topic in deleted {
                // Otherwise this member would deliver the old messages if it led after the topic
                // was created again.
                if let Err(error) = self.store.empty_deleted_topic(&topic, end) {
                    tracing::error!(%topic, %error, "the queues of a deleted topic are not empty");
                }
            }
            if let Err(error) = self.tables.topics.save() {
                tracing::error!(%error, "topics from the group's log are not saved");
            }
            self.queues.tell_store_topic_kinds();
            drop(self.scheduler.register_topics());
        });
    }

    /// This broker becomes leader. Applies the whole log, and records its own changes from now on.
    pub(crate) fn lead_tables(&self) {
        if !self.tables.are_logged() {
            return;
        }
        let mut log = lock(&self.tables.log);
        // Read the epoch first. If this broker loses and regains leadership meanwhile, it has not
        // read the records in between.
        let epoch = self.store.epoch();
        self.follow_tables(&mut log);
        log.lead(epoch);
        self.tables.must_follow.store(0, Ordering::SeqCst);
        self.tables.mastered.store(epoch.map_or(0, |epoch| epoch.0), Ordering::SeqCst);
        // Write all entries to the log. Some may be in no log, because this broker accepted them
        // when it led before, or copied them from a leader that is gone. Followers delete entries
        // that are missing, because the group never agreed on those.
        self.tables.begin_journals();
        drop(log);
        self.scheduler.wake_to_log_tables(self.clock.now());
    }

    /// Writes all changes to the log now. Returns false if that fails.
    pub(crate) fn log_tables(&self, now: Millis) -> bool {
        let mut log = lock(&self.tables.log);
        if log.leads(self.store.epoch())
            && self.tables.has_changes()
            && let Err(cause) = self.append_changes(&mut log, now)
        {
            tracing::warn!(%cause, "table changes were not written to the log");
            return false;
        }
        true
    }

    /// Prepares a topic with one queue for a message that the broker stores without a request.
    ///
    /// No answer waits for the group here. So the topic must be in the log before the message, or
    /// the next leader could have the message without its topic.
    pub(super) fn ensure_own_topic(&self, topic: &str, now: Millis) -> Result<(), WorkError> {
        if !self.tables.topics.contains(topic) {
            self.tables.topics.ensure(TopicConfig::new(topic, 1, PERM_READ | PERM_WRITE), now)?;
            drop(self.scheduler.register_topics());
        }
        let is_logged = !self.tables.are_logged()
            || !self.tables.has_config_changes()
            || self.log_tables(now) && !self.has_lost_leadership();
        if is_logged { Ok(()) } else { Err(WorkError::TopicNotLogged(topic.to_owned())) }
    }

    /// This broker does not lead any more.
    pub(crate) fn yield_tables(&self) {
        let mut log = lock(&self.tables.log);
        log.give_up();
        self.tables.mastered.store(0, Ordering::SeqCst);
        self.tables.end_journals(self.store.confirmed());
        drop(log);
        self.tables_arrived();
    }
}
