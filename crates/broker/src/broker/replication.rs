//! Replication, as the broker sees it: how safe a stored message is, which tables slaves copy, and
//! the state of a slave's link.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::{Either, join, select};
use skua_config::{BrokerRole, FlushDiskType, Settings};
use skua_ha::{Copies, ReplicaView, Versions};
use skua_protocol::body::{
    ConsumerOffsets, DataVersion, MessageRequestModes, SubscriptionGroupTable, TimerMetrics,
    TopicConfigSerializeWrapper,
};
use skua_protocol::names::{HALF_TOPIC, SCHEDULE_TOPIC, TIMER_TOPIC};
use skua_protocol::properties::{REAL_QID, REAL_TOPIC};
use skua_protocol::record::Record;
use skua_protocol::request::UpdateConsumerOffset;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, PhysicalOffset, ResponseCode, json};
use skua_store::{FlushError, ReadError, TimerCheckpoint};

use super::Broker;
use super::deletion::deleted_by;
use crate::consumer_offsets::LocalCommit;
use crate::delay::TakeError;
use crate::deleted_topics::{Deletions, EmptyError};
use crate::error::RequestError;
use crate::files::SaveError;
use crate::pop::record::{Entry, Stored};
use crate::role::Role;
use crate::tables::TABLES_AT;

/// A slave creates unknown topics only for messages that are younger than this. Older messages may
/// belong to deleted topics.
const ADOPTED_MS: i64 = 60_000;

/// The topic and queue id where consumers get a message, now or after it has waited.
fn destination<'a>(record: &Record<'a>) -> (&'a str, i32) {
    if [SCHEDULE_TOPIC, TIMER_TOPIC, HALF_TOPIC].contains(&record.topic())
        && let [Some(topic), Some(queue)] = record.properties().get_each([REAL_TOPIC, REAL_QID])
    {
        return (topic, queue.parse().unwrap_or(0));
    }
    (record.topic(), record.queue_id())
}

/// Why a slave did not create the topics of its newest messages.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    Empty(#[from] EmptyError),
}

/// Copies that a SYNC_MASTER needs if no number is configured: its own and one more. RocketMQ 5
/// needs only its own, which contradicts the name.
const SYNC_COPIES: usize = 2;

/// How many records of the group's log the table in this answer includes.
pub fn copied_at(answer: &Command) -> Option<u64> {
    answer.fields.get(TABLES_AT)?.parse().ok()
}

/// A field for slaves of Skua that copy a table. The request asks for the end of the master's log,
/// and the answer has it. Java ignores the field.
pub const LOG_END: &str = "logEnd";

/// The end of the master's log after it had written the table in this answer.
pub fn log_end(answer: &Command) -> Option<u64> {
    answer.fields.get(LOG_END)?.parse().ok()
}

/// A field of request 770004. The answer then names the queues whose messages have all expired.
pub const ENDED_QUEUES: &str = "endedQueues";

/// A field of request 15 from slaves of Skua. The offset must not go back. Java ignores the field.
pub const ONLY_FORWARD: &str = "onlyForward";

/// The copies that a send waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopiesWanted {
    Nothing,
    Slaves(Copies),
    /// There are fewer slaves than the configuration asks for.
    NotAvailable,
}

impl Broker {
    /// Whether this slave is connected to its master.
    pub(crate) fn sees_master(&self) -> bool {
        self.slave_state.sees_master.load(Ordering::Relaxed) && !self.has_silent_master()
    }

    /// Whether the queues of this slave may still have the messages of a deleted topic with this
    /// name, because its log does not reach the deletion yet. Consumers must not see them.
    pub(crate) fn has_old_queues(&self, topic: &str) -> bool {
        if self.is_master() {
            return false;
        }
        // A dead master will not name its deletions any more, and consumers need this slave then.
        let will_know = self.sees_master() || self.store.is_in_group();
        will_know && self.slave_state.queues_are_old.load(Ordering::Relaxed)
            || self.lacks_records()
            || self.deleted_topics.is_pending(topic, self.store.min_physical_offset())
    }

    pub(crate) fn set_old_queues(&self, are_old: bool) {
        self.slave_state.queues_are_old.store(are_old, Ordering::Relaxed);
    }

    /// Whether this is a slave without a live master. A broker whose role is changing does not
    /// count, because its registration could arrive late and report an old role.
    pub fn lacks_master(&self) -> bool {
        matches!(self.role(), Role::Slave(_)) && !self.sees_master()
    }

    /// Whether this broker has dispatched everything before `end` of its master's log. In a group
    /// that elects its master this is always true, because the leader only reports what the group
    /// has agreed on, and every new leader has that.
    pub fn has_log(&self, end: u64) -> bool {
        self.store.is_in_group() || self.store.dispatched().0 >= end
    }

    /// The end of the log here, as far as it is dispatched. `None` in a group that elects its
    /// master, because a member's log may be longer than its leader's.
    pub fn end_of_copy(&self) -> Option<u64> {
        (!self.store.is_in_group()).then(|| self.store.dispatched().0)
    }

    /// Whether the first messages of the log are gone, so that queues may exist whose messages were
    /// all in that part. A group that elects its master copies these queues with the log.
    pub fn may_lack_ended_queues(&self) -> bool {
        !self.store.is_in_group() && self.store.min_physical_offset().0 > 0
    }

    /// The names of all topics, including the system's.
    pub fn topic_names(&self) -> Vec<String> {
        self.tables
            .topics
            .all()
            .into_iter()
            .map(|topic| topic.config.topic_name.to_string())
            .collect()
    }

    /// Whether the store has timer messages.
    pub fn has_timer(&self) -> bool {
        self.store.has_timer()
    }

    /// Copies the progress and the counters of the master's timer, so that this broker does not
    /// deliver the same messages again if it becomes master.
    pub fn take_timer(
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

    /// Numbers that change with the tables that slaves copy.
    pub fn table_versions(&self) -> Versions {
        let number = |version: DataVersion| {
            (version.counter as u64)
                .wrapping_mul(0x9E37_79B9_7F4A_7C15)
                .wrapping_add(version.timestamp as u64)
        };
        let configs = self.pop.modes.changes().wrapping_add(self.users.version() as u64);
        Versions {
            topics: number(self.tables.topics.version()),
            groups: number(self.tables.groups.version()),
            // A group has the offsets in its log.
            offsets: if self.store.is_in_group() { 0 } else { self.tables.offsets.changes() },
            delays: self.delay.changes(),
            others: configs.wrapping_add(match self.store.is_in_group() {
                true => 0,
                false => self
                    .tables
                    .orders
                    .changes()
                    .wrapping_add(self.tables.locks.changes())
                    .wrapping_add(self.deleted_topics.changes()),
            }),
        }
    }

    /// Refuses a message if too few slaves are in sync.
    pub(crate) fn check_copies(&self, settings: &Settings) -> Result<(), RequestError> {
        if self.store.is_controlled() {
            return self.check_sync_state(settings);
        }
        let store = &settings.store;
        if store.broker_role != BrokerRole::SyncMaster
            || !settings.is_given("minInSyncReplicas")
            || self.store.is_in_group()
        {
            return Ok(());
        }
        let least = store.min_in_sync_replicas;
        let there = 1 + self.replicas.in_sync(self.store.appended().0) as i32;
        if there < least {
            return Err(RequestError::TooFewCopies { there, least });
        }
        Ok(())
    }

    fn wanted(&self, settings: &Settings, end: PhysicalOffset) -> CopiesWanted {
        let store = &settings.store;
        if store.broker_role != BrokerRole::SyncMaster || self.store.is_in_group() {
            return CopiesWanted::Nothing;
        }
        let given = settings.is_given("inSyncReplicas");
        let count = |key: i32| usize::try_from(key).unwrap_or(1);
        let in_sync = self.replicas.in_sync(end.0);
        let mut copies = if given { count(store.in_sync_replicas) } else { SYNC_COPIES };
        if store.enable_auto_in_sync_replicas {
            copies = copies.min(in_sync + 1).max(count(store.min_in_sync_replicas));
        }
        let slaves = copies.saturating_sub(1);
        if store.all_ack_in_sync_state_set {
            return CopiesWanted::Slaves(Copies::EverySynced(slaves));
        }
        match slaves {
            0 => CopiesWanted::Nothing,
            // RocketMQ 4 does not wait for missing slaves. RocketMQ 5 does if a number is
            // configured. After a change of roles the old master is about to connect as a slave, so
            // wait for it.
            _ if self.clock.now() < self.slave_state.grace() => {
                CopiesWanted::Slaves(Copies::AtLeast(slaves))
            }
            _ if !given && in_sync < slaves => CopiesWanted::NotAvailable,
            _ => CopiesWanted::Slaves(Copies::AtLeast(slaves)),
        }
    }

    /// Returns `answer` when the log before `end` is as safe as the configuration demands, at once
    /// or by a future. If that takes too long, `late` changes the answer.
    pub(crate) fn when_safe(
        self: &Arc<Self>,
        mut answer: Command,
        end: PhysicalOffset,
        late: UnsafeAnswer,
    ) -> Result<Command, BoxFuture<Command>> {
        let settings = self.settings();
        let wanted = self.wanted(&settings, end);
        // The group's agreement already means that most members have synced the record.
        let flushes =
            settings.store.flush_disk_type == FlushDiskType::SyncFlush && !self.store.is_in_group();
        if let (CopiesWanted::Nothing | CopiesWanted::NotAvailable, false) = (wanted, flushes) {
            late.tell(&mut answer, wanted, true, Ok(()));
            return Ok(answer);
        }
        let now = self.clock.now();
        let flushed = flushes.then(|| {
            let limit = now.plus(i64::from(settings.store.sync_flush_timeout));
            (self.store.flushed(end), self.clock.sleep_until(limit))
        });
        let copied = match wanted {
            CopiesWanted::Slaves(copies) => {
                let limit = now.plus(i64::from(settings.store.slave_timeout));
                Some((self.replicas.wait(end.0, copies), self.clock.sleep_until(limit)))
            }
            CopiesWanted::Nothing | CopiesWanted::NotAvailable => None,
        };
        let tenure = self.role.tenure();
        Err(Box::pin(async move {
            let flushed = async {
                match flushed {
                    Some((flushed, limit)) => match select(flushed, limit).await {
                        Either::Left((flushed, _)) => flushed.map_err(Some),
                        Either::Right(_) => Err(None),
                    },
                    None => Ok(()),
                }
            };
            let copied = async {
                match copied {
                    Some((copied, limit)) => matches!(select(copied, limit).await, Either::Left(_)),
                    None => true,
                }
            };
            let (flushed, mut copied) = join(flushed, copied).await;
            // A new master may not have the message.
            copied &= !tenure.is_over();
            late.tell(&mut answer, wanted, copied, flushed);
            answer
        }))
    }
}

/// How an answer says that its records are stored, but not as safe as the configuration demands.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UnsafeAnswer {
    /// By the status of a send. Clients know that the message is stored.
    Status,
    /// By an error, so that the client tries again. It knows only success and failure.
    Error,
}

impl UnsafeAnswer {
    /// Changes `answer` because the disk, or else a slave, was too slow.
    pub fn timed_out(self, answer: &mut Command, by_disk: bool) {
        self.tell(answer, CopiesWanted::Nothing, by_disk, if by_disk { Err(None) } else { Ok(()) });
    }

    /// Changes `answer` if the records are not safe. Java: if both the disk and the slaves are
    /// late, the code is about the slaves.
    fn tell(
        self,
        answer: &mut Command,
        wanted: CopiesWanted,
        copied: bool,
        flushed: Result<(), Option<FlushError>>,
    ) {
        let no_slave = wanted == CopiesWanted::NotAvailable;
        let code = match self {
            Self::Status if no_slave => ResponseCode::SlaveNotAvailable,
            _ if !copied => ResponseCode::FlushSlaveTimeout,
            _ if flushed.is_err() => ResponseCode::FlushDiskTimeout,
            // A master without slaves answers as usual. Otherwise its consumers would stop, because
            // they could not even acknowledge messages.
            _ => return,
        };
        answer.code = code as i32;
        if let Err(Some(cause)) = flushed {
            // The disk failed, so waiting longer would not help.
            answer.remark = Some(cause.to_string().into());
        } else if matches!(self, Self::Error) {
            answer.remark = Some(LATE.into());
        }
        if matches!(self, Self::Error) {
            // Popped messages must not reach the client before their check point is safe.
            answer.body = Bytes::new();
        }
    }
}

/// The remark if the answer is an error for this reason.
const LATE: &str = "the record is stored, but not safe yet: the disk or a slave did not confirm it in time; try again";

/// The state of a slave's link to its master.
#[derive(Default)]
pub(crate) struct SlaveState {
    sees_master: AtomicBool,
    /// The copied topics may be newer than the queues here, and it is unknown which were deleted.
    queues_are_old: AtomicBool,
    /// Until this time a new master waits for slaves, although none is connected.
    grace_until: AtomicI64,
    view: Mutex<SlaveView>,
}

impl SlaveState {
    pub fn grace(&self) -> Millis {
        Millis(self.grace_until.load(Ordering::Relaxed))
    }
}

/// A slave's link to its master, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlaveView {
    /// The master's replication address, once it is known.
    pub master_ha: Option<String>,
    pub connected: bool,
    pub heard: Millis,
    pub told: Millis,
    pub bytes_per_second: u64,
    /// Why there is no connection, or why the last connection ended.
    pub trouble: Option<String>,
    /// The logs differ. An operator must repair that.
    pub diverged: bool,
}

impl Broker {
    /// Notes a change of the link to the master.
    pub fn set_slave_view(&self, view: SlaveView) {
        let saw_master = self.slave_state.sees_master.swap(view.connected, Ordering::Relaxed);
        if saw_master && !view.connected && matches!(self.role(), Role::Slave(_)) {
            // Ask the name servers for the master sooner from now on.
            drop(self.outside().register());
        }
        *lock(&self.slave_state.view) = view;
    }

    /// This broker took over from another master. Its slaves will connect by `until`.
    pub fn await_slaves(&self, until: Millis) {
        self.slave_state.grace_until.store(until.0, Ordering::Relaxed);
    }

    pub(crate) fn slave_view(&self) -> SlaveView {
        lock(&self.slave_state.view).clone()
    }

    /// Copies the master's topics, the body of its answer to request 21. `at` is the result of
    /// [`copied_at`] for the answer.
    pub fn take_topics(
        &self,
        table: TopicConfigSerializeWrapper,
        at: Option<u64>,
    ) -> Result<(), SaveError> {
        self.take_copy(at, || {
            if self.tables.topics.copy_from_master(table)? {
                self.tell_store_topic_kinds();
                drop(self.register_topics());
            }
            Ok(())
        })
    }

    /// Creates topics and queues that were new when the master was lost. This slave has their
    /// messages after `from`, but has not copied the master's table since. The next master's table
    /// replaces these topics. Reads the log from `from`, and returns where it stopped.
    /// Also empties the deleted topics whose deletion the log has reached.
    pub fn adopt_topics(&self, from: u64, now: Millis) -> Result<u64, AdoptError> {
        let end = self.store.dispatched().0;
        self.take_deletions(self.deleted_topics.reached(PhysicalOffset(end)))?;
        // By topic and queue id, the position of the newest message.
        let mut newest = BTreeMap::<(String, i32), u64>::new();
        let (mut groups, mut logged) = (BTreeSet::new(), Deletions::new());
        self.store.walk(PhysicalOffset(from), &mut |record| {
            if now.since(record.store_timestamp()) >= ADOPTED_MS {
                return;
            }
            logged.extend(deleted_by(record));
            if record.topic() == self.pop.revive_topic
                && let Some(Stored { entry: Entry::CheckPoint(pop), .. }) = Entry::read(record)
            {
                groups.insert(pop.group);
            }
            let (topic, queue) = destination(record);
            if !self.tables.topics.has_queue(topic, queue) && !self.system_topics.contains(topic) {
                newest.insert((topic.to_owned(), queue), record.physical_offset() as u64);
            }
        })?;
        self.take_deletions(logged)?;
        let deleted = self.deleted_topics.all();
        newest.retain(|(topic, _), at| deleted.get(topic).is_none_or(|end| *at >= *end));
        // The highest id of each topic comes last.
        let queues: BTreeMap<_, _> = newest.into_keys().collect();
        // Popped messages of an unknown group would not be delivered again.
        for group in groups {
            self.tables.groups.find(&group, self.auto_create_groups(), now)?;
        }
        for (topic, last) in queues {
            if self.is_master() {
                break;
            }
            let least = match topic.starts_with('%') || self.tables.topics.contains(&topic) {
                true => 1,
                false => self.settings().broker.default_topic_queue_nums,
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

    /// Copies the master's groups, the body of its answer to request 201.
    pub fn take_groups(
        &self,
        table: SubscriptionGroupTable,
        at: Option<u64>,
    ) -> Result<(), SaveError> {
        self.take_copy(at, || self.tables.groups.copy_from_master(table))
    }

    /// Copies the master's offsets, the body of its answer to request 43. Larger offsets that were
    /// committed here stay, and are then sent to the master.
    pub fn take_offsets(&self, table: ConsumerOffsets, at: Option<u64>, now: Millis) {
        let Ok(()) = self.take_copy(at, || {
            self.tables.offsets.copy_from_master(table, self.store.is_in_group());
            Ok::<_, Infallible>(())
        });
        self.wake_to_save_offsets(now);
    }

    /// Copies the master's progress with delayed messages, its answer to request 45.
    pub fn take_delays(&self, content: &[u8]) -> Result<(), TakeError> {
        self.delay.copy_from_master(content)
    }

    /// Copies which groups pop and which pull, the body of the master's answer to request 402.
    pub fn take_modes(&self, modes: MessageRequestModes) -> Result<(), SaveError> {
        self.pop.modes.copy_from_master(modes)
    }

    /// The slaves of this master, and the slaves that were refused because their log differs.
    pub fn slaves(&self) -> (Vec<ReplicaView>, Vec<(IpAddr, String)>) {
        (self.replicas.views(self.store.appended().0), self.replicas.diverged())
    }

    /// The link to the master, if this broker is a slave.
    pub fn link_to_master(&self) -> Option<SlaveView> {
        self.is_slave().then(|| self.slave_view())
    }

    /// Offsets that were committed at this slave and that the master does not have yet.
    pub fn local_commits(&self) -> Vec<LocalCommit> {
        self.tables.offsets.local_commits()
    }

    pub fn mark_commit_known(&self, commit: &LocalCommit) {
        self.tables.offsets.mark_commit_known(commit);
    }

    /// The request that sends a commit to the master.
    pub fn commit_request(&self, commit: &LocalCommit) -> Command {
        let mut request = Command::request(&UpdateConsumerOffset {
            consumer_group: commit.group.as_str().into(),
            topic: commit.topic.as_str().into(),
            queue_id: commit.queue,
            commit_offset: commit.offset,
        });
        request.fields.push(ONLY_FORWARD, "true");
        if self.store.is_in_group() {
            request.fields.push(TABLES_AT, self.tables_read().to_string());
        }
        request
    }

    /// Handles the master's answer to a commit. If the master could not serve it now, the commit is
    /// sent again.
    pub fn commit_answered(&self, commit: &LocalCommit, answer: &Command) {
        use ResponseCode as C;
        let is_for_later = |code| {
            matches!(code, C::SystemError | C::SystemBusy | C::ServiceNotAvailable | C::GoAway)
        };
        match ResponseCode::from_i32(answer.code) {
            Some(code) if is_for_later(code) => {}
            Some(C::Success) => self.mark_commit_known(commit),
            // The topic or group was deleted at the master. It will be deleted here, too.
            _ => {
                let remark = answer.remark.as_deref().unwrap_or("");
                let LocalCommit { topic, group, queue, offset } = commit;
                tracing::warn!(topic, group, queue, offset, remark, "the master refuses an offset");
                self.mark_commit_known(commit);
            }
        }
    }

    /// A broker that is no name server reports the master's address.
    pub fn master_is_at(&self, ha: &str, address: Option<&str>) {
        self.outside().master_is_at(ha, address);
        self.role.notify();
    }

    /// The settings as they are now.
    pub fn current_settings(&self) -> Arc<Settings> {
        self.settings().clone()
    }
}

#[cfg(test)]
mod tests;
