//! Runs a broker whose role a controller decides (`enableControllerMode`; Java: `ReplicasManager`).
//!
//! One task asks the controller who the master is, and gives the broker its role (`roles.rs`). The
//! controller's own notice, request 1008, only makes the task ask at once. So a forged or late notice
//! changes nothing. The rules of the sync-state set are in [`skua_ha::SyncStateTracker`].

mod controllers;
mod identity;
mod master;
pub(super) mod replication;
mod requests;
mod roles;

use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, ensure};
use skua_broker::SlaveLinkStatus;
use skua_config::Settings;
use skua_protocol::ResponseCode;
use skua_store::StoreOptions;
use tokio::sync::Mutex;

use crate::parts::NodeParts;
use crate::replica_set::ReplicaSet;
use crate::replication::EpochLog;
use crate::role::{BROKER_STOPPING_ERROR, ClosedLog, HandoverError};
use crate::runtime::{RpcClient, Runtime, Task};
use controllers::{ControllerClient, refusal};
use identity::BrokerIdentity;
use roles::RoleDriver;

/// The shortest pause between two questions to the controller.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The state that all tasks of this module share.
struct ElectorState {
    parts: Arc<NodeParts>,
    replica_set: Arc<ReplicaSet>,
    log: Arc<EpochLog>,
    identity: BrokerIdentity,
    controllers: Arc<ControllerClient>,
    client: RpcClient,
}

/// The tasks of a broker in controller mode. They end when this is dropped.
pub(crate) struct ControllerElector {
    shared: Arc<ElectorState>,
    roles: Arc<Mutex<RoleDriver>>,
    _tasks: Vec<Task>,
}

impl ControllerElector {
    /// Sets the options for a store whose readers see only confirmed records.
    pub(crate) fn prepare(runtime: &Runtime, options: &mut StoreOptions, settings: &Settings) {
        // Readers have seen the whole log if allAckInSyncStateSet is off or no epoch file exists.
        let has_tail = settings.store.all_ack_in_sync_state_set
            && runtime.disk().exists(&EpochLog::path(settings));
        options.confirmed = Some(if has_tail { 0 } else { u64::MAX });
        options.is_controlled = true;
    }

    pub(crate) fn start(
        parts: Arc<NodeParts>,
        replica_set: Arc<ReplicaSet>,
        log: Arc<EpochLog>,
        address: String,
    ) -> anyhow::Result<Self> {
        let runtime = parts.runtime.clone();
        let identity = BrokerIdentity::open(runtime.clone(), &parts.settings, address)?;
        let client = runtime.client();
        let controllers = ControllerClient::new(&parts, replica_set.clone(), client.clone());
        let mut tasks = Vec::new();
        if parts.settings.broker.fetch_controller_addr_by_dns_lookup {
            tasks.push(runtime.spawn(controllers.clone().follow_dns()));
        }
        let shared =
            Arc::new(ElectorState { parts, replica_set, log, identity, controllers, client });
        let roles = Arc::new(Mutex::new(RoleDriver::new(shared.clone())));
        tasks.push(runtime.spawn(run(shared.clone(), roles.clone())));
        Ok(Self { shared, roles, _tasks: tasks })
    }

    pub(crate) fn elections(&self) -> ManualElections {
        ManualElections { shared: Arc::downgrade(&self.shared), roles: Arc::downgrade(&self.roles) }
    }

    /// Hands the role of master to another member of the sync-state set if possible.
    pub(crate) async fn leave(&self) {
        if let Err(error) = self.roles.lock().await.hand_over().await {
            let error = crate::text::with_causes(&error);
            skua_coverage::warn!(error, "the role of master was not handed over");
        }
    }
}

/// The elections that an operator asks a broker for (`skua cluster switch`).
pub(crate) struct ManualElections {
    shared: Weak<ElectorState>,
    roles: Weak<Mutex<RoleDriver>>,
}

impl ManualElections {
    /// Hands the role of this master to the member `id` of the sync-state set.
    pub(crate) async fn hand_over(&self, id: i64) -> anyhow::Result<ClosedLog> {
        let roles = self.roles.upgrade().context(BROKER_STOPPING_ERROR)?;
        roles.lock().await.hand_over_to(id).await
    }

    /// Notes where the master's log has ended, before the master has this broker elected.
    pub(crate) async fn expect_election(&self, offset: i64) -> anyhow::Result<()> {
        let shared = self.shared.upgrade().context(BROKER_STOPPING_ERROR)?;
        let NodeParts { runtime, role, .. } = &*shared.parts;
        role.handed_over_at.store(offset as u64, std::sync::atomic::Ordering::SeqCst);
        if offset != master::LOST_LOG_END_OFFSET {
            return Ok(());
        }
        shared.log.note_incomplete();
        let last_run = role.last_run.clone();
        let is_saved = runtime.spawn_blocking(move |_| last_run.note_behind()).await;
        is_saved.unwrap_or(false).then_some(()).context("it cannot write the file lastRun")
    }

    /// Fails unless the broker `id` is in the sync-state set.
    pub(crate) async fn check_in_sync(&self, id: i64) -> anyhow::Result<()> {
        let view = self.shared.upgrade().context(BROKER_STOPPING_ERROR)?.view().await?;
        ensure!(view.set.sync_state_set.contains(&id), "broker {id} is not in the sync-state set");
        Ok(())
    }

    /// Has the controller elect this slave, whose id is `id`.
    pub(crate) async fn elect(&self, id: i64) -> Result<(), HandoverError> {
        let shared = self.shared.upgrade().context(BROKER_STOPPING_ERROR);
        let shared = shared.map_err(HandoverError::NothingDone)?;
        let elected = shared.elect_member(id).await;
        shared.log.ask_controller.notify_one();
        elected
    }
}

async fn run(shared: Arc<ElectorState>, roles: Arc<Mutex<RoleDriver>>) {
    let runtime = &shared.parts.runtime;
    let mut said = String::new();
    let mut unsettled_pause = POLL_INTERVAL_MIN;
    let mut was_refused = false;
    loop {
        let stepped = roles.lock().await.step().await;
        // Only an operator can end this refusal, so `/ready` shows it.
        let is_lasting =
            |error: &&_| refusal(error) == Some(ResponseCode::ControllerInvalidRequest);
        let error = stepped.as_ref().err().filter(is_lasting).map(crate::text::with_causes);
        let diverged = error.is_some();
        if std::mem::replace(&mut was_refused, diverged) || diverged {
            shared.parts.broker.set_slave_view(SlaveLinkStatus {
                error,
                diverged,
                ..SlaveLinkStatus::default()
            });
        }
        let pause = match stepped {
            Ok(true) => {
                said.clear();
                unsettled_pause = POLL_INTERVAL_MIN;
                shared.period()
            }
            Ok(false) => {
                unsettled_pause = (unsettled_pause + POLL_INTERVAL_MIN).min(shared.period());
                unsettled_pause
            }
            Err(error) => {
                let error = crate::text::with_causes(&error);
                if error != said {
                    skua_coverage::warn!(error, "the broker cannot follow its controller for now");
                    said = error;
                }
                runtime.sleep(RETRY_DELAY).await;
                continue;
            }
        };
        runtime.sleep(POLL_INTERVAL_MIN).await;
        let _ = runtime.timeout(pause, shared.log.ask_controller.notified()).await;
    }
}

impl ElectorState {
    /// The time between two heartbeats, and between two questions that renew the lease.
    fn period(&self) -> Duration {
        let keys = &self.parts.settings.broker;
        let ms = i64::from(keys.broker_heartbeat_interval).min(keys.controller_timeout_ms / 4);
        Duration::from_millis(ms.unsigned_abs()).max(POLL_INTERVAL_MIN)
    }
}
