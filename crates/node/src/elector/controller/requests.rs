//! The requests of a registered broker to its controller.

use anyhow::{Context, anyhow};
use skua_controller::{CANDIDATES_FIELD, UNCLEAN_ELECTION_FIELD};
use skua_protocol::body::{BrokerReplicasInfo, ReplicaIdentity, SyncStateSet};
use skua_protocol::request::{
    BrokerHeartbeat, ControllerAlterSyncStateSet, ControllerElectMaster, ControllerGetReplicaInfo,
    ControllerGetSyncStateData,
};
use skua_protocol::{Millis, ReplicaSetId, ResponseCode, json};

use super::ElectorState;
use super::controllers::refusal;
use crate::role::HandoverError;

/// The state of this broker name at the controller.
pub(super) struct ReplicaSetView {
    pub epoch: i32,
    /// The master's broker id, and its address for requests.
    pub master: Option<(i64, String)>,
    pub set: SyncStateSet,
    /// From when this answer renews the lease of its master.
    pub lease_from: Millis,
    /// Only the controllers of Skua record this id.
    pub replica_set_id: Option<ReplicaSetId>,
    /// See [`UNCLEAN_ELECTION_FIELD`].
    pub is_unclean: bool,
    /// See [`CANDIDATES_FIELD`]. Empty with the controllers of RocketMQ.
    pub candidates: Vec<i64>,
}

/// The kinds of request 1002.
#[derive(Clone, Copy)]
pub(super) enum ElectionKind {
    /// The broker with this id sees no master.
    AskedBy(i64),
    /// This member must become master.
    Of(i64),
    /// This broker has given up the role of master in this epoch.
    EndEpoch(i32),
}

impl ElectorState {
    pub(super) fn heartbeat(&self, id: i64) -> BrokerHeartbeat {
        let (store, keys) = (&self.parts.store, &self.parts.settings.broker);
        BrokerHeartbeat {
            cluster_name: self.identity.cluster.as_str().into(),
            broker_addr: self.identity.address.as_str().into(),
            broker_name: self.identity.name.as_str().into(),
            broker_id: Some(id),
            epoch: Some(self.log.epochs().last().unwrap_or(-1)),
            max_offset: Some(store.appended().0 as i64),
            confirm_offset: Some(store.confirmed().0 as i64),
            heartbeat_timeout_millis: Some(keys.controller_timeout_ms),
            election_priority: Some(keys.broker_election_priority),
            replica_set_id: self.replica_set.settled_id(store).map(|id| id.to_string().into()),
        }
    }

    pub(super) async fn view(&self) -> anyhow::Result<ReplicaSetView> {
        let asked_at = self.parts.runtime.monotonic();
        let ask =
            ControllerGetReplicaInfo { broker_name: Some(self.identity.name.as_str().into()) };
        let ((answer, body), fields) = self.controllers.call_with_fields(&ask, Vec::new()).await?;
        let epoch = answer.master_epoch.filter(|epoch| *epoch >= 0);
        let candidates = fields.get(CANDIDATES_FIELD).unwrap_or_default().split(' ');
        Ok(ReplicaSetView {
            epoch: epoch.context("the controller names no master epoch")?,
            master: answer.master_broker_id.zip(answer.master_address.map(String::from)),
            set: json::from_slice(&body)?,
            lease_from: self.lease_from(asked_at),
            replica_set_id: fields.get(ReplicaSetId::FIELD).and_then(|id| id.parse().ok()),
            is_unclean: fields.get(UNCLEAN_ELECTION_FIELD).is_some(),
            candidates: candidates.filter_map(|id| id.parse().ok()).collect(),
        })
    }

    /// From when an answer renews the lease, if its request was sent at `asked_at`. The controller
    /// counts only heartbeats, and those have another connection.
    pub(super) fn lease_from(&self, asked_at: Millis) -> Millis {
        asked_at.min(self.controllers.last_heartbeat().unwrap_or(Millis(i64::MIN)))
    }

    /// Asks for an election. Returns true if there is a new master.
    pub(super) async fn elect(&self, election: ElectionKind) -> anyhow::Result<bool> {
        let runtime = &self.parts.runtime;
        use ResponseCode as C;
        let ask = ControllerElectMaster {
            cluster_name: self.identity.cluster.as_str().into(),
            broker_name: self.identity.name.as_str().into(),
            broker_id: match election {
                ElectionKind::AskedBy(id) | ElectionKind::Of(id) => id,
                ElectionKind::EndEpoch(_) => -1,
            },
            designate_elect: matches!(election, ElectionKind::Of(_)),
            invoke_time: Some(runtime.now().0),
            resigned_epoch: match election {
                ElectionKind::EndEpoch(epoch) => Some(epoch),
                _ => None,
            },
        };
        let Err(error) = self.controllers.call(&ask, Vec::new()).await else { return Ok(true) };
        match refusal(&error) {
            Some(
                C::ControllerMasterStillExist
                | C::ControllerMasterNotAvailable
                | C::ControllerElectMasterFailed,
            ) => Ok(false),
            _ => Err(error),
        }
    }

    /// Has the controller elect the member `id` of the sync-state set.
    pub(super) async fn elect_member(&self, id: i64) -> Result<(), HandoverError> {
        let is_elected = self.elect(ElectionKind::Of(id)).await.map_err(HandoverError::Unknown)?;
        // One cause of a refusal is that another broker is the master already.
        let refused = || anyhow!("the controller does not elect broker {id}");
        if is_elected { Ok(()) } else { Err(HandoverError::Unknown(refused())) }
    }

    /// Proposes a sync-state set as master `id` of `epoch`. Returns the set with its new epoch.
    pub(super) async fn alter(
        &self,
        id: i64,
        epoch: i32,
        set: SyncStateSet,
    ) -> anyhow::Result<SyncStateSet> {
        let runtime = &self.parts.runtime;
        let ask = ControllerAlterSyncStateSet {
            broker_name: Some(self.identity.name.as_str().into()),
            master_broker_id: Some(id),
            master_epoch: Some(epoch),
            invoke_time: Some(runtime.now().0),
        };
        self.controllers.call(&ask, json::to_vec(&set)).await?;
        tracing::info!(members = ?set.sync_state_set, "the sync-state set has changed");
        Ok(SyncStateSet { sync_state_set_epoch: set.sync_state_set_epoch.saturating_add(1), ..set })
    }

    /// The other replicas of this broker name. Fails if `epoch` has ended.
    pub(super) async fn others(&self, epoch: i32) -> anyhow::Result<Vec<ReplicaIdentity>> {
        let name = &self.identity.name;
        let ask = ControllerGetSyncStateData {};
        let ((), body) = self.controllers.call(&ask, json::to_vec(&[name])).await?;
        let info = json::from_slice::<BrokerReplicasInfo>(&body)?.replicas_info_table.remove(name);
        let info = info.filter(|info| info.master_epoch == Some(epoch));
        let info = info.with_context(|| format!("master epoch {epoch} has ended"))?;
        let all = info.in_sync_replicas.into_iter().chain(info.not_in_sync_replicas);
        Ok(all.filter(|other| other.broker_address != self.identity.address).collect())
    }
}
