//! How safe a record must be before its answer: on the disk, and at slaves.
//!
//! [`DurabilityWaiter::await_durable`] is the only wait for that. Each kind of replication supplies
//! its conditions as a [`DurabilityPolicy`].

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{Either, join, select};
use skua_config::{BrokerRole, FlushDiskType, Settings};
use skua_ha::{Replicas, RequiredSlaveAcks};
use skua_protocol::service::BoxFuture;
use skua_protocol::{Command, PhysicalOffset, ResponseCode};
use skua_store::{Epoch, FlushError, Store};

use super::controlled::ControllerModeState;
use super::lite_topics::LiteTopics;
use super::slave::SlaveState;
use crate::clock::{BrokerClock, Sleep};
use crate::error::RequestError;
use crate::lite;
use crate::replica_set::Quorum;
use crate::role::{Role, RoleState};
use crate::settings::LiveSettings;
use crate::suspended::SuspendedRequests;

/// Copies that a SYNC_MASTER needs if no number is configured: its own and one more. RocketMQ 5
/// needs only its own, which contradicts the name.
const DEFAULT_SYNC_REPLICAS: usize = 2;

/// The copies that a send waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequiredAcks {
    Nothing,
    Slaves(RequiredSlaveAcks),
    /// There are fewer slaves than the configuration asks for.
    NotAvailable,
}

/// Whether the disk must have the records.
enum FlushRequirement {
    No,
    /// The flush has a time limit of its own, and the wait for copies does not depend on it.
    Separate(Sleep),
    /// The flush is the first step, because only records on the disk are confirmed.
    First,
}

/// The conditions under which records are safe, and the answer if they are not met in time.
pub(crate) struct DurabilityPolicy {
    disk: FlushRequirement,
    /// The confirmed offset must reach the records in this epoch of the store. Without an epoch,
    /// this broker must stay master during the wait.
    epoch: Option<Epoch>,
    copies: RequiredAcks,
    /// The time limit for everything but a separate flush.
    limit: Option<Sleep>,
    late: NotDurableResponse,
}

impl DurabilityPolicy {
    /// Leaves out `inSyncReplicas`, because consumers go on with a sync-state set of any size.
    pub(crate) fn without_count_of_slaves(self) -> Self {
        Self { copies: RequiredAcks::Nothing, ..self }
    }

    /// Records are safe when a Raft group has agreed on them. Most members have synced them then.
    pub(crate) fn of_group(epoch: Epoch, limit: Sleep) -> Self {
        Self {
            disk: FlushRequirement::No,
            epoch: Some(epoch),
            copies: RequiredAcks::Nothing,
            limit: Some(limit),
            late: NotDurableResponse::NotCommitted,
        }
    }
}

/// Waits until records are as safe as the configuration demands.
pub(crate) struct DurabilityWaiter<'a> {
    pub(super) store: &'a Arc<Store>,
    pub(super) quorum: Quorum,
    pub(super) controlled: &'a ControllerModeState,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) slave_state: &'a SlaveState,
    pub(super) role: &'a Arc<RoleState>,
    pub(super) settings: &'a LiveSettings,
    pub(super) clock: &'a BrokerClock,
    pub(super) waiting: &'a SuspendedRequests,
    pub(super) lite_topics: LiteTopics<'a>,
}

impl DurabilityWaiter<'_> {
    /// Refuses a message if too few replicas are in sync.
    #[inline]
    pub(crate) fn check_copies(&self, settings: &Settings) -> Result<(), RequestError> {
        let is_asked = || {
            settings.store.broker_role == BrokerRole::SyncMaster
                && settings.is_given("minInSyncReplicas")
        };
        let there = match self.quorum {
            Quorum::Slaves if is_asked() => 1 + self.replicas.in_sync(self.store.appended().0),
            Quorum::SyncStateSet => self.controlled.members(),
            Quorum::Slaves | Quorum::Majority => return Ok(()),
        };
        let (there, least) = (there as i32, settings.store.min_in_sync_replicas);
        if there < least && !(matches!(self.quorum, Quorum::SyncStateSet) && self.awaits_slaves()) {
            return Err(RequestError::NotEnoughReplicas { there, least });
        }
        Ok(())
    }

    /// The slaves that must be in sync, so that a send gets `SEND_OK`.
    pub(crate) fn slaves_needed(&self) -> usize {
        let settings = self.settings.load();
        match self.quorum {
            Quorum::Majority => 0,
            Quorum::SyncStateSet => slaves_wanted(&settings, NotDurableResponse::Status),
            Quorum::Slaves => match self.wanted(&settings, self.store.appended()) {
                RequiredAcks::Nothing => 0,
                RequiredAcks::Slaves(
                    RequiredSlaveAcks::AtLeast(slaves) | RequiredSlaveAcks::EverySynced(slaves),
                ) => slaves,
                RequiredAcks::NotAvailable => DEFAULT_SYNC_REPLICAS - 1,
            },
        }
    }

    /// True while the slaves of a new master have time to connect.
    fn awaits_slaves(&self) -> bool {
        self.clock.monotonic(self.clock.now()) < self.slave_state.grace()
    }

    fn wanted(&self, settings: &Settings, end: PhysicalOffset) -> RequiredAcks {
        let store = &settings.store;
        if store.broker_role != BrokerRole::SyncMaster {
            return RequiredAcks::Nothing;
        }
        let given = settings.is_given("inSyncReplicas");
        let count = |key: i32| usize::try_from(key).unwrap_or(1);
        let in_sync = self.replicas.in_sync(end.0);
        let mut copies = if given { count(store.in_sync_replicas) } else { DEFAULT_SYNC_REPLICAS };
        if store.enable_auto_in_sync_replicas {
            copies = copies.min(in_sync + 1).max(count(store.min_in_sync_replicas));
        }
        let slaves = copies.saturating_sub(1);
        if store.all_ack_in_sync_state_set {
            return RequiredAcks::Slaves(RequiredSlaveAcks::EverySynced(slaves));
        }
        match slaves {
            0 => RequiredAcks::Nothing,
            // RocketMQ 4 does not wait for missing slaves. RocketMQ 5 does if a number is
            // configured. After a change of roles the old master is about to connect as a slave, so
            // wait for it.
            _ if !given && in_sync < slaves && !self.awaits_slaves() => RequiredAcks::NotAvailable,
            _ => RequiredAcks::Slaves(RequiredSlaveAcks::AtLeast(slaves)),
        }
    }

    /// Lets consumers of a master without elections see the records whose producers could be told
    /// `SEND_OK`. Returns true if there are more records to dispatch.
    pub(crate) fn update_high_watermark(&self) -> bool {
        if self.quorum != Quorum::Slaves {
            return false;
        }
        let is_master = self.role.holds_epoch();
        let wanted = match is_master {
            true => self.wanted(&self.settings.load(), self.store.appended()),
            false => RequiredAcks::Nothing,
        };
        let held = match wanted {
            RequiredAcks::Nothing => None,
            RequiredAcks::Slaves(copies) => Some(PhysicalOffset(self.replicas.held(copies))),
            RequiredAcks::NotAvailable => Some(PhysicalOffset(0)),
        };
        let has_more = self.store.show_until(held);
        if has_more && wanted == RequiredAcks::Nothing {
            self.store.wake_dispatch();
        }
        // A master has no role while it asks its slaves at a start, and must keep its watermark then.
        if is_master || matches!(self.role.get(), Role::Slave(_)) {
            let released = self.store.save_high_watermark(held);
            for queue in released.iter().filter(|topic| lite::is_queue(topic)) {
                self.lite_topics.lite_arrived(queue, self.clock.now());
            }
            if !released.is_empty() {
                self.waiting.wake_all();
            }
        }
        has_more
    }

    /// The conditions of a master whose role is in its configuration, for the records before `end`.
    #[inline]
    pub(crate) fn of_fixed_master(
        &self,
        end: PhysicalOffset,
        late: NotDurableResponse,
    ) -> DurabilityPolicy {
        let settings = self.settings.load();
        let keys = &settings.store;
        let copies = match (self.wanted(&settings, end), late) {
            // Operators make changes just after they have started both brokers.
            (RequiredAcks::NotAvailable, NotDurableResponse::Change { awaits_slave: true }) => {
                RequiredAcks::Slaves(RequiredSlaveAcks::AtLeast(DEFAULT_SYNC_REPLICAS - 1))
            }
            (wanted, _) => wanted,
        };
        let disk = match keys.flush_disk_type {
            FlushDiskType::SyncFlush => {
                FlushRequirement::Separate(self.limit(keys.sync_flush_timeout))
            }
            FlushDiskType::AsyncFlush => FlushRequirement::No,
        };
        let limit =
            matches!(copies, RequiredAcks::Slaves(_)).then(|| self.limit(keys.slave_timeout));
        DurabilityPolicy { disk, epoch: None, copies, limit, late }
    }

    /// The conditions of a master with a sync-state set, for records that were appended in `epoch`.
    pub(crate) fn of_sync_state_set(
        &self,
        epoch: Epoch,
        late: NotDurableResponse,
    ) -> DurabilityPolicy {
        let settings = self.settings.load();
        let disk = match settings.store.flush_disk_type {
            FlushDiskType::SyncFlush => FlushRequirement::First,
            FlushDiskType::AsyncFlush => FlushRequirement::No,
        };
        let copies = match slaves_wanted(&settings, late) {
            0 => RequiredAcks::Nothing,
            slaves => RequiredAcks::Slaves(RequiredSlaveAcks::AtLeast(slaves)),
        };
        let limit = Some(self.limit(settings.store.slave_timeout));
        DurabilityPolicy { disk, epoch: Some(epoch), copies, limit, late }
    }

    fn limit(&self, timeout_ms: i32) -> Sleep {
        self.clock.sleep(timeout_ms.into())
    }

    /// Returns `answer` when the log before `end` is safe, at once or by a future. The answer is
    /// changed if that fails or takes too long.
    pub(crate) fn await_durable(
        &self,
        mut answer: Command,
        end: PhysicalOffset,
        DurabilityPolicy { disk, epoch, copies, limit, late }: DurabilityPolicy,
    ) -> Result<Command, BoxFuture<Command>> {
        let store = self.store;
        let (separate_flush, first_flush) = match disk {
            FlushRequirement::No => (None, None),
            FlushRequirement::Separate(limit) => (Some((store.flushed(end), limit)), None),
            FlushRequirement::First => (None, Some(store.clone())),
        };
        let confirmed = epoch.map(|epoch| store.confirmed_when(end, epoch));
        let copied = match copies {
            RequiredAcks::Slaves(copies) => {
                Some((self.replicas.wait(end.0, copies), store.clone()))
            }
            RequiredAcks::Nothing | RequiredAcks::NotAvailable => None,
        };
        if let (None, None, None, None) = (&separate_flush, &first_flush, &confirmed, &copied) {
            late.tell(&mut answer, copies, true, Ok(()));
            return Ok(answer);
        }
        let tenure = epoch.is_none().then(|| self.role.tenure());
        Err(Box::pin(async move {
            let flushed = async {
                let Some((flushed, limit)) = separate_flush else { return Ok(()) };
                within(Some(limit), flushed).await.ok_or(None)?.map_err(Some)
            };
            let steps = pin!(async {
                if let Some(store) = &first_flush {
                    let flushed = store.flushed(end).await;
                    flushed.map_err(|cause| RequestError::Other(cause.to_string()))?;
                }
                if let Some(confirmed) = confirmed {
                    confirmed.await.map_err(|cause| {
                        skua_coverage::debug!(%cause, "the records of an answer are not confirmed");
                        RequestError::NotCommitted
                    })?;
                }
                if let Some((copied, store)) = copied {
                    copied.await;
                    // The slave's link may not have saved it yet.
                    store.raise_saved_watermark(end);
                }
                Ok::<_, RequestError>(())
            });
            let (flushed, steps) = join(flushed, within(limit, steps)).await;
            let (copied, flushed) = match steps {
                Some(Err(error)) => return error.answer(),
                // A new master may not have the message.
                Some(Ok(())) => (!tenure.is_some_and(|tenure| tenure.is_over()), flushed),
                None if first_flush.as_ref().is_some_and(|store| store.copyable() < end) => {
                    (true, Err(None))
                }
                None => (false, flushed),
            };
            late.tell(&mut answer, copies, copied, flushed);
            answer
        }))
    }
}

/// The result of `work`; `None` if `limit` ends first.
async fn within<T>(limit: Option<Sleep>, work: impl Future<Output = T> + Unpin) -> Option<T> {
    let Some(limit) = limit else { return Some(work.await) };
    match select(work, limit).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}

/// How an answer says that its records are stored, but not as safe as the configuration demands.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NotDurableResponse {
    /// By the status of a send. Clients know that the message is stored.
    Status,
    /// By an error, so that the client tries again. It knows only success and failure.
    Error,
    /// By an error, also if no slave is connected, because the tables are as safe as messages.
    Change { awaits_slave: bool },
    /// By [`RequestError::NotCommitted`], because the next leader may not have the records.
    NotCommitted,
}

impl NotDurableResponse {
    /// Changes `answer` if the records are not safe. Java: if both the disk and the slaves are
    /// late, the code is about the slaves.
    fn tell(
        self,
        answer: &mut Command,
        wanted: RequiredAcks,
        copied: bool,
        flushed: Result<(), Option<FlushError>>,
    ) {
        let no_slave = wanted == RequiredAcks::NotAvailable;
        let code = match self {
            Self::Status | Self::Change { .. } if no_slave => ResponseCode::SlaveNotAvailable,
            Self::NotCommitted if !copied => {
                *answer = RequestError::NotCommitted.answer();
                return;
            }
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
            answer.remark = Some(RECORD_TIMEOUT_REMARK.into());
        } else if matches!(self, Self::Change { .. }) {
            answer.remark = Some(CHANGE_TIMEOUT_REMARK.into());
        }
        if matches!(self, Self::Error) {
            // Popped messages must not reach the client before their check point is safe.
            answer.body = Bytes::new();
        }
    }
}

/// The remark if the answer is an error for this reason.
const RECORD_TIMEOUT_REMARK: &str = "the record is stored, but not safe yet: the disk or a slave did not confirm it in time; try again";

const CHANGE_TIMEOUT_REMARK: &str = "the master has made the change, but it is not safe yet, because the disk or a \
    slave did not confirm it; a SYNC_MASTER needs a running slave (see mqadmin haStatus); try again";

/// The number of slaves that must have a record, whether they are in the sync-state set or not.
fn slaves_wanted(settings: &Settings, late: NotDurableResponse) -> usize {
    let keys = &settings.store;
    // Java ignores `inSyncReplicas` if the file has `allAckInSyncStateSet=true`.
    let is_ignored = || keys.all_ack_in_sync_state_set && settings.is_given("allAckInSyncStateSet");
    let copies = if keys.in_sync_replicas <= 1 || is_ignored() { 1 } else { keys.in_sync_replicas };
    // The set may shrink while a send waits. Consumers go on with a set of any size.
    let least =
        if matches!(late, NotDurableResponse::Status) { keys.min_in_sync_replicas } else { 1 };
    usize::try_from(copies.max(least) - 1).unwrap_or(0)
}
