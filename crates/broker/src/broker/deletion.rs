//! Deletes topics, lite topics and subscription groups.
//!
//! A deletion cannot be undone. So a master first writes it to the log. An elected master deletes
//! only when that record is confirmed. A second record says that the work is done. If that record is
//! missing, the next master or the next start does the work again. Nobody may send to the topics or create them
//! between the two records.
//!
//! Deletions are done in the order of the log. A deletion that fails is logged again after those
//! that wait for it, so that it cannot block them. An operator can drop it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};
use skua_coverage::PastBug;
use skua_protocol::body::FailedDeletions;
use skua_protocol::names::{METADATA_TOPIC, RETRY_PREFIX};
use skua_protocol::quota::{FairQuota, QuotaOwner, QuotaPermit};
use skua_protocol::record::{NewRecord, Record};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId, json};
use skua_store::{AppendReceipt, ReadLimits, Store};
use tokio::sync::oneshot::{self, Receiver, Sender};

use super::lite_topics::LiteTopics;
use super::metadata_log::MetadataLog;
use super::queues::TopicQueues;
use super::revive::PopReviver;
use super::scheduler::MetadataScheduler;
use crate::clock::is_due;
use crate::error::RequestError;
use crate::expired_unread::ExpiredUnreadTable;
use crate::filter_registry::FilterRegistry;
use crate::identity::BrokerIdentity;
use crate::limits::RateLimits;
use crate::lite::clients::BrokerView;
use crate::lite::{is_parent, parent_of};
use crate::pop::PopState;
use crate::pop::receipt::{retry_topic_v1, retry_topic_v2};
use crate::replica_set::ReplicaSetOptions;
use crate::role::RoleState;
use crate::settings::LiveSettings;
use crate::stats::BrokerCounters;
use crate::tables::MetadataTables;

/// The queue of [`METADATA_TOPIC`] that has the records.
pub(crate) const DELETION_QUEUE_ID: QueueId = QueueId(1);
/// The pause after a deletion has failed.
const RETRY_DELAY_MS: i64 = 1_000;
/// The most names in one request, and in the unfinished deletions of one user. Each of them waits for the
/// disk, and the deletions of all users wait for each other.
pub(crate) const DELETED_NAMES_MAX: usize = 1_000;

/// The things that are deleted together.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DeletionBatch {
    pub topics: BTreeSet<String>,
    /// Queues of expired lite topics, with their ends. A queue stays if it has grown since.
    pub expired: BTreeMap<String, u64>,
    /// Subscription groups. True: their offsets are deleted, too.
    pub groups: BTreeMap<String, bool>,
}

impl DeletionBatch {
    /// Whether this deletes the group, the popped queue's topic, or a retry topic of both.
    pub(super) fn affects_pops(&self, topic: &str, group: &str) -> bool {
        let retries = || [retry_topic_v1(topic, group), retry_topic_v2(topic, group)];
        self.groups.contains_key(group)
            || self.expired.contains_key(topic)
            || !self.topics.is_empty()
                && (self.topics.contains(topic)
                    || parent_of(topic).is_some_and(|parent| self.topics.contains(parent))
                    || retries().iter().any(|retry| self.topics.contains(retry)))
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        self.topics.iter().chain(self.expired.keys()).chain(self.groups.keys())
    }
}

/// The body of a record. It has `started` or `done`, or both if a failed deletion is logged again.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct DeletionRecord {
    /// See [`skua_config::FORMAT_VERSION_MAX`].
    format: u32,
    started: Option<DeletionBatch>,
    /// The epoch or term of the master that started.
    epoch: i64,
    /// The deletions before this queue offset are done.
    done: u64,
}

/// The topics whose deletion a record of [`DELETION_QUEUE_ID`] starts.
pub(crate) fn started_topics(record: &Record<'_>) -> BTreeSet<String> {
    let logged = json::from_trusted::<DeletionRecord>(record.body()).ok();
    logged.and_then(|it| it.started).unwrap_or_default().topics
}

/// The deletions of this master that are in the log but not done, by their queue offset.
#[derive(Default)]
pub(crate) struct PendingDeletions {
    all: Mutex<BTreeMap<u64, PendingDeletion>>,
    /// The names that each user has asked to delete, until that is done.
    requested: FairQuota,
    /// Saves sends the lock.
    has_any: AtomicBool,
    /// Held during the work of a deletion.
    pub(super) turn: Mutex<()>,
    /// The deletion that holds `turn`, or an empty one. The reviver holds this lock while it works, and
    /// skips the pops of these topics and groups.
    pub(super) running: Mutex<DeletionBatch>,
}

#[derive(Default)]
struct PendingDeletion {
    deletion: DeletionBatch,
    done: Option<Sender<()>>,
    not_before: Millis,
    /// The error of the last attempt.
    failure: Option<String>,
    /// It outlives the request, because its sender may hang up.
    permit: Option<QuotaPermit>,
}

impl PendingDeletions {
    fn any(&self, has: impl Fn(&DeletionBatch) -> bool) -> bool {
        self.has_any.load(Ordering::SeqCst) && lock(&self.all).values().any(|it| has(&it.deletion))
    }

    /// Counts a deletion for the user who asks for it. A user without other deletions is never refused.
    pub(crate) fn admit(
        &self,
        user: QuotaOwner,
        deletion: &DeletionBatch,
    ) -> Result<QuotaPermit, RequestError> {
        let permit = self.requested.take(user, deletion.names().count().max(1) as u64);
        let (_, own) = self.requested.taken_and_own(permit.holder());
        if own > permit.amount().max(DELETED_NAMES_MAX as u64) {
            let (user, names) = (permit.holder().clone(), own - permit.amount());
            return Err(RequestError::TooManyDeletions { user, names });
        }
        Ok(permit)
    }

    /// The deletions that have failed, and the last error.
    pub(crate) fn failed(&self) -> Option<FailedDeletions> {
        let all = lock(&self.all);
        let failed = all.values().filter(|it| it.failure.is_some());
        let error = failed.clone().next_back()?.failure.clone()?;
        let mut names = failed.flat_map(|it| it.deletion.names());
        let first = names.next()?.clone();
        Some(FailedDeletions { count: 1 + names.count(), error, first })
    }

    /// The topics and groups whose deletion has failed.
    pub(crate) fn failed_names(&self) -> Vec<String> {
        let all = lock(&self.all);
        all.values()
            .filter(|it| it.failure.is_some())
            .flat_map(|it| it.deletion.names())
            .cloned()
            .collect()
    }

    /// Refuses a topic or lite queue that is being deleted.
    pub(crate) fn check_topic_stays(&self, topic: &str) -> Result<(), RequestError> {
        let goes = self.any(|it| it.topics.contains(topic) || it.expired.contains_key(topic));
        if goes { Err(RequestError::BeingDeleted(topic.to_owned())) } else { Ok(()) }
    }

    /// Refuses a subscription group that is being deleted.
    pub(crate) fn check_group_stays(&self, group: &str) -> Result<(), RequestError> {
        let goes = self.any(|it| it.groups.contains_key(group));
        if goes { Err(RequestError::BeingDeleted(group.to_owned())) } else { Ok(()) }
    }
}

/// Deletes topics, lite topics and subscription groups from every part that knows them.
pub(crate) struct ResourceDeleter<'a> {
    pub(super) deletions: &'a PendingDeletions,
    pub(super) store: &'a Store,
    pub(super) tables: &'a MetadataTables,
    pub(super) counters: &'a BrokerCounters,
    pub(super) filters: &'a FilterRegistry,
    pub(super) limits: &'a RateLimits,
    pub(super) expired_unread: &'a ExpiredUnreadTable,
    pub(super) pop: &'a PopState,
    pub(super) identity: &'a BrokerIdentity,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) metadata_log: MetadataLog<'a>,
    pub(super) replica_set: ReplicaSetOptions,
    pub(super) lite_topics: LiteTopics<'a>,
    pub(super) pops: PopReviver<'a>,
    pub(super) queues: TopicQueues<'a>,
    pub(super) scheduler: MetadataScheduler<'a>,
}

impl ResourceDeleter<'_> {
    /// Returns false for a name that has no entry in the table of topics, and cannot have queues.
    pub(crate) fn can_exist(&self, topic: &str) -> bool {
        skua_store::can_have_queues(topic) || self.tables.topics.contains(topic)
    }

    /// The retry topics that are deleted together with `topics`, or with the offsets of `groups`. Only
    /// these offsets lead to them.
    pub(crate) fn pop_retry_topics(
        &self,
        topics: &BTreeSet<String>,
        groups: &BTreeMap<String, bool>,
    ) -> Vec<String> {
        let mut retries = Vec::new();
        if !self.settings.load().broker.clear_retry_topic_when_delete_topic {
            return retries;
        }
        let (offsets, mut pairs) = (&self.tables.offsets, BTreeSet::new());
        for topic in topics {
            pairs.extend(offsets.groups_of(topic).into_iter().map(|group| (topic.clone(), group)));
        }
        for (group, _) in groups.iter().filter(|(_, with_offsets)| **with_offsets) {
            pairs.extend(offsets.topics_of(group).into_iter().map(|topic| (topic, group.clone())));
        }
        for (topic, group) in pairs {
            retries.push(retry_topic_v2(&topic, &group));
            // The retry topic of another group can have the same name.
            let retry = retry_topic_v1(&topic, &group);
            if !self.tables.groups.contains(&format!("{group}_{topic}"))
                && self.tables.popping_groups(&retry).all(|popping| *popping == *group)
            {
                retries.push(retry);
            }
        }
        // An interrupted deletion may have left only the queue.
        // The store would keep a queue in memory for each name that it is asked about.
        let has_queue = |name: &str| {
            !self.store.queue_ids(name).is_empty()
                && self.store.max_offset(name, QueueId(0)).is_some()
        };
        let retries =
            retries.iter().filter(|name| self.tables.topics.contains(name) || has_queue(name));
        retries.cloned().collect()
    }

    /// Adds the retry topics that were created since the request. They have messages of the old
    /// topics, which consumers of new topics with these names must not get.
    fn with_new_retry_topics(&self, mut deletion: DeletionBatch) -> DeletionBatch {
        let known = deletion.topics.iter().filter(|topic| self.tables.topics.contains(topic));
        let retries = self.pop_retry_topics(&known.cloned().collect(), &deletion.groups);
        deletion.topics.extend(retries);
        deletion
    }

    /// Deletes at once. An elected master only starts: it returns the receipt of the first record,
    /// and a future for the end of the work. A slave of RocketMQ deletes its own copy.
    pub(crate) fn delete(
        &self,
        deletion: DeletionBatch,
        permit: Option<QuotaPermit>,
        now: Millis,
    ) -> Result<Option<(AppendReceipt, Receiver<()>)>, RequestError> {
        if self.replica_set.has_elections {
            return self.start(deletion, permit, now).map(Some);
        }
        let _turn = lock(&self.deletions.turn);
        if self.role.is_slave() && self.tables.follows_java.load(Ordering::SeqCst) {
            return self.delete_here(&self.with_new_retry_topics(deletion), now).map(|()| None);
        }
        let own = self.start(deletion, permit, now)?.0.queue_offset.0;
        while lock(&self.deletions.all).contains_key(&own) {
            self.finish_oldest(now)?;
        }
        Ok(None)
    }

    fn start(
        &self,
        deletion: DeletionBatch,
        permit: Option<QuotaPermit>,
        now: Millis,
    ) -> Result<(AppendReceipt, Receiver<()>), RequestError> {
        let logged = self.first_record(&deletion);
        let mut all = lock(&self.deletions.all);
        self.deletions.has_any.store(true, Ordering::SeqCst);
        let receipt = self.log_deletion(logged, now)?;
        let (done, receiver) = oneshot::channel();
        all.insert(
            receipt.queue_offset.0,
            PendingDeletion { deletion, done: Some(done), permit, ..PendingDeletion::default() },
        );
        Ok((receipt, receiver))
    }

    fn first_record(&self, deletion: &DeletionBatch) -> DeletionRecord {
        let epoch = self.tables.topics.version().state_version;
        DeletionRecord { started: Some(deletion.clone()), epoch, ..DeletionRecord::default() }
    }

    fn log_deletion(
        &self,
        logged: DeletionRecord,
        now: Millis,
    ) -> Result<AppendReceipt, RequestError> {
        let logged =
            &DeletionRecord { format: self.tables.format(&self.settings.load()), ..logged };
        self.check_may_delete()?;
        let record =
            NewRecord::own(METADATA_TOPIC, DELETION_QUEUE_ID, self.identity.store_host, now);
        Ok(self.store.append(&NewRecord { body: &json::to_vec(logged), ..record }, now)?)
    }

    /// A former master must not go on, because its queues may belong to a new topic already.
    fn check_may_delete(&self) -> Result<(), RequestError> {
        let is_former = self.role.is_slave() || self.metadata_log.has_lost_leadership();
        if self.replica_set.has_elections && is_former {
            Err(RequestError::NoMaster)
        } else {
            Ok(())
        }
    }

    /// Finishes the oldest deletion if its record is confirmed. Returns when to call this again.
    pub(super) fn run_deletions(&self, now: Millis) -> Option<Millis> {
        if !self.deletions.has_any.load(Ordering::SeqCst) {
            return None;
        }
        // The role cannot change from master to slave and back meanwhile.
        let _turn = lock(&self.deletions.turn);
        {
            let mut all = lock(&self.deletions.all);
            self.deletions.has_any.store(!all.is_empty(), Ordering::SeqCst);
            let (&at, first) = all.iter_mut().next()?;
            if self.replica_set.has_elections {
                // A queue has only confirmed records.
                self.store
                    .max_offset(METADATA_TOPIC, DELETION_QUEUE_ID)
                    .filter(|end| end.0 > at)?;
            }
            self.check_may_delete().ok().filter(|()| self.role.is_master())?;
            if !is_due(first.not_before, RETRY_DELAY_MS, now) {
                return Some(first.not_before);
            }
            first.not_before = now.plus(RETRY_DELAY_MS);
        }
        if let Err(error) = self.finish_oldest(now) {
            skua_coverage::warn!(%error, "a deletion is not finished yet");
        }
        Some(now)
    }

    /// Finishes the oldest deletion, or moves it out of the way. The caller holds the turn.
    fn finish_oldest(&self, now: Millis) -> Result<(), RequestError> {
        let oldest =
            lock(&self.deletions.all).iter().next().map(|(at, it)| (*at, it.deletion.clone()));
        let Some((at, deletion)) = oldest else { return Ok(()) };
        // This takes time, so it must not hold the lock that sends need. The reviver must create no
        // retry topic meanwhile.
        let mut running = lock(&self.deletions.running);
        let deletion = self.with_new_retry_topics(deletion);
        running.clone_from(&deletion);
        drop(running);
        lock(&self.deletions.all).entry(at).and_modify(|it| it.deletion = deletion.clone());
        let deleted = self.delete_here(&deletion, now);
        *lock(&self.deletions.running) = DeletionBatch::default();
        if let Err(error) = deleted {
            return self.postpone(at, &deletion, error, now);
        }
        self.log_done(at, now)
    }

    /// Gives up the deletions that have failed, and returns their names. The topics can be created
    /// again then, but they may still have their old messages.
    pub(crate) fn drop_failed(&self, now: Millis) -> Result<Vec<String>, RequestError> {
        let _turn = lock(&self.deletions.turn);
        let mut names = Vec::new();
        loop {
            let mut all = lock(&self.deletions.all);
            if all.values().all(|it| it.failure.is_none()) {
                return Ok(names);
            }
            // One record ends all earlier deletions, too.
            let Some((&at, oldest)) = all.iter_mut().next().filter(|it| it.1.failure.is_some())
            else {
                return Err(RequestError::Other("another deletion is running; try again".into()));
            };
            // The sender of the deletion must not hear of a success.
            oldest.done = None;
            names.extend(oldest.deletion.names().cloned());
            drop(all);
            self.log_done(at, now)?;
        }
    }

    /// Writes the second record of the oldest deletion.
    fn log_done(&self, at: u64, now: Millis) -> Result<(), RequestError> {
        // A member that has the second record must have the changed tables, too.
        if !self.metadata_log.log_tables(now) {
            return Err(RequestError::NotCommitted);
        }
        self.log_deletion(DeletionRecord { done: at + 1, ..DeletionRecord::default() }, now)?;
        if let Some(done) = lock(&self.deletions.all).remove(&at).and_then(|it| it.done) {
            let _ = done.send(());
        }
        Ok(())
    }

    /// Moves the oldest deletion, which has failed, after all others. Its topics stay closed, because
    /// they may still have old messages. Returns `error` if all others have failed too, so that
    /// failed deletions do not fill the log.
    fn postpone(
        &self,
        at: u64,
        deletion: &DeletionBatch,
        error: RequestError,
        now: Millis,
    ) -> Result<(), RequestError> {
        let logged = DeletionRecord { done: at + 1, ..self.first_record(deletion) };
        let mut all = lock(&self.deletions.all);
        // A failed deletion delays nobody, so it must not block the further deletions of its user.
        all.entry(at).and_modify(|it| (it.failure, it.permit) = (Some(error.to_string()), None));
        if all.values().all(|it| it.failure.is_some()) || PastBug::DeletionBlocksOthers.is_planted()
        {
            return Err(error);
        }
        let again = self.log_deletion(logged, now)?.queue_offset.0;
        if let Some(failed) = all.remove(&at) {
            all.insert(again, failed);
        }
        skua_coverage::warn!(%error, "a deletion has failed, and is tried again after the later ones");
        Ok(())
    }

    /// Finds the deletions that earlier masters have not finished. This broker leads in `epoch`.
    pub(super) fn resume_deletions(&self, epoch: i64) {
        let mut all = lock(&self.deletions.all);
        all.clear();
        let mut done =
            self.store.min_offset(METADATA_TOPIC, DELETION_QUEUE_ID).map_or(0, |min| min.0);
        let mut at =
            self.store.max_offset(METADATA_TOPIC, DELETION_QUEUE_ID).map_or(0, |max| max.0);
        while at > done {
            at -= 1;
            let Some((logged, position)) = self.read_deletion(at) else {
                skua_coverage::error!(
                    at,
                    "a record of deletions cannot be read; older ones count as done"
                );
                all.insert(at, PendingDeletion::default());
                break;
            };
            done = done.max(logged.done);
            let Some(mut deletion) = logged.started else { continue };
            if self.replica_set.may_elect_java && logged.epoch < epoch - 1 {
                // A Java master in between ignores the record, so its clients went on.
                let copied_epoch = self.tables.topics.version().state_version;
                let was_served = (logged.epoch + 1..epoch).contains(&copied_epoch);
                deletion
                    .topics
                    .retain(|topic| !was_served && !self.queues.has_messages_from(topic, position));
                deletion.expired.clear();
                deletion.groups.clear();
            }
            all.insert(at, PendingDeletion { deletion, ..PendingDeletion::default() });
        }
        self.deletions.has_any.store(!all.is_empty(), Ordering::SeqCst);
    }

    fn read_deletion(&self, at: u64) -> Option<(DeletionRecord, PhysicalOffset)> {
        let limits = ReadLimits { max_messages: 1 };
        let read =
            self.store.read(METADATA_TOPIC, DELETION_QUEUE_ID, at as i64, limits, &mut |_| true);
        let record = Record::parse(&read.body).ok().filter(|it| it.queue_offset() == at as i64)?;
        let position = PhysicalOffset(record.physical_offset() as u64);
        let logged = json::from_trusted::<DeletionRecord>(record.body()).ok()?;
        (logged.format <= self.settings.load().format_version_max).then_some((logged, position))
    }

    /// Does the work. It may be repeated.
    fn delete_here(&self, deletion: &DeletionBatch, now: Millis) -> Result<(), RequestError> {
        // The first record must outlive a power cut, and a stalled disk must not stop the work halfway.
        self.store.flush_now()?;
        self.pops.finish_recovery(now);
        // Retry topics go first, because only the offsets of their topics lead to them.
        let (retries, others): (Vec<_>, Vec<_>) =
            deletion.topics.iter().partition(|topic| topic.starts_with(RETRY_PREFIX));
        for topic in retries.into_iter().chain(others) {
            self.delete_topic(topic, now)?;
        }
        for (queue, end) in &deletion.expired {
            if self.store.end_of_queue(queue, QueueId(0))?.0 <= *end {
                self.delete_lite(queue, now)?;
            }
        }
        for (group, with_offsets) in &deletion.groups {
            self.check_may_delete()?;
            self.tables.change_groups(now, |groups| groups.remove(group, now));
            if *with_offsets {
                self.pop.wait_for_running_pops();
                self.tables.offsets.remove_group(group);
            }
            self.counters.forget_group(group);
            self.expired_unread.forget_group(group);
        }
        // Java keeps all modes. So a topic or a group that is created again must still find its own.
        let MetadataTables { topics, groups, modes, .. } = self.tables;
        if !deletion.topics.is_empty() || !deletion.groups.is_empty() {
            modes.remove(|topic, group| !topics.contains(topic) && !groups.contains(group));
        }
        self.scheduler.wake_to_save_offsets(now);
        Ok(())
    }

    fn delete_topic(&self, topic: &str, now: Millis) -> Result<(), RequestError> {
        self.check_may_delete()?;
        // Skua 0.3.0 has logged deletions of such names.
        if !self.can_exist(topic) {
            return Ok(());
        }
        self.delete_lites_of(topic, now)?;
        self.tables.topics.remove(topic, now)?;
        // A running pop could write its check point and its offset after they are removed.
        self.pop.wait_for_running_pops();
        self.pops.forget_pops_of(topic, now)?;
        self.queues.tell_store_topic_kinds();
        if self.tables.static_topics.get(topic).is_some() {
            // The route of a static topic can be as large as hundreds of others.
            self.tables.topics.free_dead_routes();
        }
        self.tables.static_topics.remove(topic, now);
        self.limits.forget_topic(topic);
        self.expired_unread.forget_topic(topic, self.tables.offsets.groups_of(topic));
        self.tables.offsets.remove_topic(topic);
        self.filters.topic_deleted(topic);
        self.check_may_delete()?;
        self.store.delete_topic(topic)?;
        self.store.forget_timer_metrics(topic);
        tracing::info!(topic, "topic deleted");
        Ok(())
    }

    /// Deletes the lite topics of a topic, if it is a parent.
    fn delete_lites_of(&self, topic: &str, now: Millis) -> Result<(), RequestError> {
        if !self.tables.topics.get(topic).is_some_and(|topic| is_parent(&topic)) {
            return Ok(());
        }
        self.lite_topics.queues_of(topic).iter().try_for_each(|queue| self.delete_lite(queue, now))
    }

    fn delete_lite(&self, queue: &str, now: Millis) -> Result<(), RequestError> {
        self.check_may_delete()?;
        // The table has no such entry, but this makes the followers of a group empty the queue.
        self.tables.topics.remove(queue, now)?;
        self.store.delete_topic(queue)?;
        tracing::info!(queue, "lite topic deleted");
        self.pop.wait_for_running_pops();
        self.lite_topics.forget(queue, now);
        Ok(())
    }
}
