//! The three ways in which a broker gets the role of master: from an operator, from controllers, or
//! from its Raft group. Each implements the broker's [`Replication`].

pub(crate) mod controller;
mod fixed;
pub(crate) mod raft;

use std::sync::Arc;

use skua_broker::Replication;
use skua_config::Settings;
use skua_ha::Replicas;
use skua_store::StoreControl;

use crate::replication::EpochLog;
use controller::replication::SyncStateReplication;
use fixed::FixedReplication;
use raft::replication::RaftReplication;

/// A [`Replication`] that can describe itself to operators.
pub(crate) trait ElectorReplication: Replication {
    /// The slaves that must be in sync, so that a send gets `SEND_OK`.
    fn slaves_needed(&self, settings: &Settings) -> usize;
}

/// The replication of the mode that the store was opened for.
pub(crate) fn replication(
    store: StoreControl,
    replicas: Arc<Replicas>,
    epoch_log: Option<Arc<EpochLog>>,
) -> Arc<dyn ElectorReplication> {
    match epoch_log {
        Some(log) => Arc::new(SyncStateReplication { store, replicas, log }),
        None if store.is_raft() => Arc::new(RaftReplication { store }),
        None => Arc::new(FixedReplication { store, replicas, depositions: Arc::default() }),
    }
}
