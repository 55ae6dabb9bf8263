//! The replication of a master whose role is in its configuration. Records are safe when the disk and
//! the slaves have them, as far as `flushDiskType`, `brokerRole` and `inSyncReplicas` ask for that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join;
use skua_broker::{
    Admission, Broker, Commit, CopyError, LogTransition, Replication, ReplicationError, Role, Wait,
    WriteKind,
};
use skua_config::{BrokerRole, FlushDiskType, Settings};
use skua_ha::{Replicas, RequiredSlaveAcks};
use skua_protocol::{Command, PhysicalOffset};
use skua_store::{Epoch, StoreControl};

use super::ElectorReplication;

/// Copies that a SYNC_MASTER needs if no number is configured: its own and one more. RocketMQ 5
/// needs only its own, which contradicts the name.
const DEFAULT_SYNC_REPLICAS: usize = 2;

pub(super) struct FixedReplication {
    pub store: StoreControl,
    pub replicas: Arc<Replicas>,
    /// How often this broker has lost the role of master without a handover.
    pub depositions: Arc<AtomicU64>,
}

impl FixedReplication {
    /// The slaves that must have the log before `end`. Fails if too few are there to wait for.
    fn required_acks(
        &self,
        settings: &Settings,
        end: PhysicalOffset,
        awaits_slaves: impl FnOnce() -> bool,
    ) -> Result<Option<RequiredSlaveAcks>, CopyError> {
        let keys = &settings.store;
        if keys.broker_role != BrokerRole::SyncMaster {
            return Ok(None);
        }
        let given = settings.is_given("inSyncReplicas");
        let count = |key: i32| usize::try_from(key).unwrap_or(1);
        let in_sync = self.replicas.in_sync(end.0);
        let mut copies = if given { count(keys.in_sync_replicas) } else { DEFAULT_SYNC_REPLICAS };
        if keys.enable_auto_in_sync_replicas {
            copies = copies.min(in_sync + 1).max(count(keys.min_in_sync_replicas));
        }
        match copies.saturating_sub(1) {
            slaves if keys.all_ack_in_sync_state_set => {
                Ok(Some(RequiredSlaveAcks::EverySynced(slaves)))
            }
            0 => Ok(None),
            // RocketMQ 4 does not wait for missing slaves. RocketMQ 5 does if a number is configured.
            slaves if !given && in_sync < slaves && !awaits_slaves() => Err(CopyError::NoSlave),
            slaves => Ok(Some(RequiredSlaveAcks::AtLeast(slaves))),
        }
    }
}

impl Replication for FixedReplication {
    fn epoch(&self) -> Option<Epoch> {
        Some(Epoch::default())
    }

    fn admit(&self, _: &Broker, admission: Admission<'_>) -> Result<(), ReplicationError> {
        if let Admission::Message(settings) = admission
            && settings.store.broker_role == BrokerRole::SyncMaster
            && settings.is_given("minInSyncReplicas")
        {
            let slaves = self.replicas.in_sync(self.store.appended().0);
            return ReplicationError::check_replicas(1 + slaves, settings);
        }
        Ok(())
    }

    fn commit(&self, broker: &Arc<Broker>, commit: Commit, mut response: Command) -> Wait<Command> {
        let end = match commit.log_tables(broker, false) {
            Ok(Some(end)) => end,
            Ok(None) => return Wait::Ready(response),
            Err(error) => return Wait::Ready(error.response()),
        };
        let (settings, kind) = (broker.settings(), commit.kind);
        let acks = match (self.required_acks(&settings, end, || broker.awaits_slaves()), kind) {
            // Operators make changes just after they have started both brokers.
            (Err(_), WriteKind::Change { awaits_slave: true }) => {
                Ok(Some(RequiredSlaveAcks::AtLeast(DEFAULT_SYNC_REPLICAS - 1)))
            }
            // Otherwise consumers would stop, because they could not even acknowledge messages.
            (Err(_), WriteKind::Progress) => Ok(None),
            (acks, _) => acks,
        };
        let keys = &settings.store;
        let flush = (keys.flush_disk_type == FlushDiskType::SyncFlush)
            .then(|| (broker.deadline(keys.sync_flush_timeout.into()), self.store.flushed(end)));
        let copy = acks.ok().flatten().map(|acks| {
            let deadline = broker.deadline(keys.slave_timeout.into());
            (deadline, self.replicas.wait(end.0, acks), self.store.clone())
        });
        if flush.is_none() && copy.is_none() {
            kind.report(&mut response, acks.map(drop), Ok(()));
            return Wait::Ready(response);
        }
        let (depositions, before) =
            (self.depositions.clone(), self.depositions.load(Ordering::SeqCst));
        Wait::from_future(async move {
            let flushed = async {
                let Some((deadline, flushed)) = flush else { return Ok(()) };
                deadline.limit(flushed).await.ok_or(None)?.map_err(Some)
            };
            let copied = async {
                let Some((deadline, copied, store)) = copy else { return acks.map(drop) };
                deadline.limit(copied).await.ok_or(CopyError::Timeout)?;
                // The slave's link may not have saved it yet.
                store.raise_saved_watermark(end);
                Ok(())
            };
            let (flushed, mut copied) = join(flushed, copied).await;
            if depositions.load(Ordering::SeqCst) != before {
                // A new master may not have the records.
                copied = copied.and(Err(CopyError::Timeout));
            }
            kind.report(&mut response, copied, flushed);
            response
        })
    }

    fn confirm(&self, _: Epoch) -> Wait<bool> {
        Wait::Ready(true)
    }

    fn transition(&self, transition: LogTransition) -> Option<Epoch> {
        match transition {
            LogTransition::Open | LogTransition::Reopen => self.store.become_primary(),
            LogTransition::Close => _ = self.store.become_replica(),
            LogTransition::Depose => {
                self.store.become_replica();
                self.depositions.fetch_add(1, Ordering::SeqCst);
            }
        }
        None
    }

    /// Lets consumers see the records whose producers could be told `SEND_OK`.
    fn update_high_watermark(&self, broker: &Broker) -> bool {
        let (store, leadership) = (&self.store, broker.leadership());
        let is_master = leadership.led_epoch().is_some();
        let acks =
            self.required_acks(&broker.settings(), store.appended(), || broker.awaits_slaves());
        let held = match acks {
            _ if !is_master => None,
            Ok(acks) => acks.map(|acks| PhysicalOffset(self.replicas.held(acks))),
            Err(_) => Some(PhysicalOffset(0)),
        };
        let has_more = store.show_until(held);
        if has_more && held.is_none() {
            store.wake_dispatch();
        }
        // A master has no role while it asks its slaves at a start, and must keep its watermark then.
        if is_master || matches!(leadership.role, Role::Slave(_)) {
            broker.messages_released(&store.save_high_watermark(held));
        }
        has_more
    }
}

impl ElectorReplication for FixedReplication {
    fn slaves_needed(&self, settings: &Settings) -> usize {
        use RequiredSlaveAcks::{AtLeast, EverySynced};
        match self.required_acks(settings, self.store.appended(), || true) {
            Ok(Some(AtLeast(slaves) | EverySynced(slaves))) => slaves,
            Ok(None) | Err(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests;
