//! The replication of a master in controller mode. Records are safe when the sync-state set has
//! confirmed them, and a master accepts changes only while it has its lease.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_broker::{
    Admission, Broker, Commit, CopyError, LogTransition, Need, Replication, ReplicationError, Wait,
    WriteKind,
};
use skua_config::{FlushDiskType, Settings};
use skua_ha::{Replicas, RequiredSlaveAcks};
use skua_protocol::{Command, PhysicalOffset};
use skua_store::{Epoch, StoreControl};

use crate::elector::ElectorReplication;
use crate::replication::EpochLog;

pub(crate) struct SyncStateReplication {
    pub store: StoreControl,
    pub replicas: Arc<Replicas>,
    pub log: Arc<EpochLog>,
}

impl SyncStateReplication {
    /// Waits for the disk, the sync-state set and the slaves, within one time limit.
    fn await_records(
        &self,
        broker: &Broker,
        settings: &Settings,
        commit: &Commit,
        (epoch, end): (Epoch, PhysicalOffset),
        mut response: Command,
    ) -> Wait<Command> {
        let (keys, kind) = (&settings.store, commit.kind);
        // Consumers go on with a sync-state set of any size.
        let is_exempt = commit.end.is_none() && commit.is_for_consumers;
        let slaves = if is_exempt { 0 } else { slaves_wanted(settings, kind) };
        let deadline = broker.deadline(keys.slave_timeout.into());
        let to_flush =
            (keys.flush_disk_type == FlushDiskType::SyncFlush).then(|| self.store.clone());
        let confirmed = self.store.confirmed_when(end, epoch);
        let copied =
            (slaves > 0).then(|| self.replicas.wait(end.0, RequiredSlaveAcks::AtLeast(slaves)));
        // If no member must confirm, only the lease rules out a newer master after the wait.
        let lease = (!keys.all_ack_in_sync_state_set).then(|| self.log.clone());
        Wait::from_future(async move {
            let steps = pin!(async {
                // Only records on the disk are confirmed.
                if let Some(store) = &to_flush {
                    store.flushed(end).await?;
                }
                confirmed.await.map_err(|cause| {
                    skua_coverage::debug!(%cause, "the records of an answer are not confirmed");
                    ReplicationError::not_committed()
                })?;
                if let Some(copied) = copied {
                    copied.await;
                }
                Ok::<_, ReplicationError>(())
            });
            match deadline.limit(steps).await {
                Some(Ok(())) if lease.as_ref().is_some_and(|log| !log.has_lease()) => {
                    return ReplicationError::not_committed().response();
                }
                Some(Ok(())) => {}
                Some(Err(error)) => return error.response(),
                None if to_flush.as_ref().is_some_and(|store| store.copyable() < end) => {
                    kind.report(&mut response, Ok(()), Err(None));
                }
                None => kind.report(&mut response, Err(CopyError::Timeout), Ok(())),
            }
            response
        })
    }
}

impl Replication for SyncStateReplication {
    fn epoch(&self) -> Option<Epoch> {
        self.store.epoch()
    }

    fn admit(&self, broker: &Broker, admission: Admission<'_>) -> Result<(), ReplicationError> {
        match admission {
            Admission::Change if self.log.has_lease() => Ok(()),
            Admission::Change => Err(ReplicationError::no_lease(broker)),
            Admission::Message(settings) => {
                ReplicationError::check_replicas(self.log.members.load(Ordering::Relaxed), settings)
                    .or_else(|error| if broker.awaits_slaves() { Ok(()) } else { Err(error) })
            }
        }
    }

    fn commit(&self, broker: &Arc<Broker>, commit: Commit, response: Command) -> Wait<Command> {
        let (settings, changes_state) = (broker.settings(), commit.need.changes_state());
        let all_ack = settings.store.all_ack_in_sync_state_set;
        // The lease is not enough, because an operator can have another member elected before its end.
        // The elected member then confirms no new record of this master.
        let lacks_record = changes_state && commit.end.is_none();
        let end = match commit.log_tables(broker, lacks_record && all_ack && self.log.has_lease()) {
            Ok(end) => end,
            Err(error) => return Wait::Ready(error.response()),
        };
        // The request may have waited for the disk or for messages since it was admitted.
        if changes_state && !self.log.has_lease() {
            return Wait::Ready(ReplicationError::no_lease(broker).response());
        }
        let safe = match (commit.epoch, end) {
            (_, None) => Wait::Ready(response),
            (None, Some(_)) => return Wait::Ready(ReplicationError::not_committed().response()),
            (Some(epoch), Some(end)) => {
                self.await_records(broker, &settings, &commit, (epoch, end), response)
            }
        };
        let needs_proof = lacks_record || matches!(commit.need, Need::Tables | Need::QueueLocks(_));
        let has_proof = all_ack && end.is_some();
        // Without the lease, the operator wants a master that goes on without a controller.
        if !needs_proof || has_proof || !settings.broker.enable_master_lease {
            return safe;
        }
        let log = self.log.clone();
        Wait::from_future(async move {
            let response = safe.resolve().await;
            if log.confirm_master().await {
                response
            } else {
                ReplicationError::not_committed().response()
            }
        })
    }

    /// The lease is not enough, because a controller does not always wait for its end.
    fn confirm(&self, _: Epoch) -> Wait<bool> {
        if !self.log.has_lease() || self.log.has_endless_lease() {
            return Wait::Ready(self.log.has_lease());
        }
        Wait::from_future(self.log.clone().confirm_master())
    }

    fn transition(&self, transition: LogTransition) -> Option<Epoch> {
        match transition {
            LogTransition::Open => self.store.become_primary(),
            LogTransition::Reopen => self.store.stay_primary(),
            LogTransition::Close | LogTransition::Depose => _ = self.store.become_replica(),
        }
        self.store.epoch()
    }
}

impl ElectorReplication for SyncStateReplication {
    fn slaves_needed(&self, settings: &Settings) -> usize {
        slaves_wanted(settings, WriteKind::Message)
    }
}

/// The number of slaves that must have a record, whether they are in the sync-state set or not.
fn slaves_wanted(settings: &Settings, kind: WriteKind) -> usize {
    let keys = &settings.store;
    // Java ignores `inSyncReplicas` if the file has `allAckInSyncStateSet=true`.
    let is_ignored = || keys.all_ack_in_sync_state_set && settings.is_given("allAckInSyncStateSet");
    let copies = if keys.in_sync_replicas <= 1 || is_ignored() { 1 } else { keys.in_sync_replicas };
    // The set may shrink while a send waits. Consumers go on with a set of any size.
    let least = if kind == WriteKind::Message { keys.min_in_sync_replicas } else { 1 };
    usize::try_from(copies.max(least) - 1).unwrap_or(0)
}
