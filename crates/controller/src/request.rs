//! The requests to a controller, and its notice to brokers.

use std::collections::BTreeSet;

use skua_protocol::body::{
    BrokerMemberGroup, BrokerNames, BrokerReplicasInfo, ElectMasterBody, ReplicaIdentity,
    ReplicasInfo,
};
use skua_protocol::request::{
    CleanBrokerData, ControllerAlterSyncStateSet, ControllerAlterSyncStateSetResponse,
    ControllerApplyBrokerId, ControllerApplyBrokerIdResponse, ControllerElectMaster,
    ControllerElectMasterResponse, ControllerGetMetadataInfoResponse, ControllerGetNextBrokerId,
    ControllerGetNextBrokerIdResponse, ControllerGetReplicaInfo, ControllerGetReplicaInfoResponse,
    ControllerRegisterBroker, ControllerRegisterBrokerResponse, NotifyBrokerRoleChanged,
};
use skua_protocol::{Command, Millis, ReplicaSetId, RequestCode, ResponseCode, json};

use crate::{BrokerSet, Controller, ControllerError, ElectionTrigger};

/// The most broker names in one question, because strangers may ask and the table is locked meanwhile.
const NAMES_PER_REQUEST_MAX: usize = 1000;

pub type HandlerResult = Result<Command, ControllerError>;

/// The way in which a request is served.
#[derive(Clone, Copy)]
pub enum Handler {
    /// Only the leader answers, and only after the other controllers have confirmed.
    Leader(fn(&mut Controller, &Command, Millis) -> HandlerResult),
    Heartbeat,
    Metadata,
    GetConfig,
    UpdateConfig,
    /// `skua raft`.
    Group,
}

skua_protocol::served! {
    Controller: fn own_handler -> Handler;
    ControllerGetNextBrokerId => Handler::Leader(next_id),
    ControllerApplyBrokerId => Handler::Leader(apply_id),
    ControllerRegisterBroker => Handler::Leader(register),
    ControllerElectMaster => Handler::Leader(elect),
    ControllerGetReplicaInfo => Handler::Leader(replica_info),
    ControllerAlterSyncStateSet => Handler::Leader(alter),
    ControllerGetSyncStateData => Handler::Leader(sync_state_data),
    CleanBrokerData => Handler::Leader(clean),
    ControllerGetMetadataInfo => Handler::Metadata,
    GetControllerConfig => Handler::GetConfig,
    UpdateControllerConfig => Handler::UpdateConfig,
}

/// The handler of each request that a controller serves. Other servers serve two of them, too.
pub fn handler(code: RequestCode) -> Option<Handler> {
    match code {
        RequestCode::BrokerHeartbeat => Some(Handler::Heartbeat),
        RequestCode::RaftControl => Some(Handler::Group),
        code => own_handler(code),
    }
}

/// The one-way request that tells a broker the new master.
pub fn notice(set: &BrokerSet) -> Command {
    let header = NotifyBrokerRoleChanged {
        master_address: set.master_address().map(Into::into),
        master_epoch: Some(set.master_epoch),
        sync_state_set_epoch: Some(set.in_sync_epoch),
        master_broker_id: set.master,
    };
    Command::request(&header).with_body(members_of(set)).one_way()
}

/// The answer that names the controllers. `peers` has ids such as `n0` with their addresses.
pub fn metadata(
    group: &str,
    peers: &[(String, String)],
    own: &str,
    leader: Option<&str>,
) -> Command {
    let address = peers.iter().find(|(id, _)| Some(&**id) == leader);
    let peers: Vec<_> = peers.iter().map(|(id, address)| format!("{id}:{address};")).collect();
    Command::success().with_header(&ControllerGetMetadataInfoResponse {
        group: Some(group.into()),
        controller_leader_id: leader.map(Into::into),
        controller_leader_address: address.map(|(_, address)| address.as_str().into()),
        is_leader: Some(leader == Some(own)),
        peers: Some(peers.concat().into()),
    })
}

fn members_of(set: &BrokerSet) -> Vec<u8> {
    json::to_vec(&set.sync_state_set())
}

fn required<T>(field: &'static str, value: Option<T>) -> Result<T, ControllerError> {
    value.ok_or(ControllerError::Missing(field))
}

/// Refuses a request from a broker of another replica set.
fn check_sender(controller: &Controller, request: &Command) -> Result<(), ControllerError> {
    let name = request.fields.get("brokerName").unwrap_or_default();
    controller.check_replica_set(name, request.fields.get(ReplicaSetId::FIELD))
}

fn next_id(controller: &mut Controller, request: &Command, _: Millis) -> HandlerResult {
    let ControllerGetNextBrokerId { cluster_name, broker_name } = request.header()?;
    let next_broker_id = Some(controller.next_id(required("brokerName", broker_name.as_deref())?)?);
    let header = ControllerGetNextBrokerIdResponse { cluster_name, broker_name, next_broker_id };
    Ok(Command::success().with_header(&header))
}

fn apply_id(controller: &mut Controller, request: &Command, now: Millis) -> HandlerResult {
    check_sender(controller, request)?;
    let asked: ControllerApplyBrokerId = request.header()?;
    controller.apply_id(
        required("clusterName", asked.cluster_name.as_deref())?,
        required("brokerName", asked.broker_name.as_deref())?,
        required("appliedBrokerId", asked.applied_broker_id)?,
        required("registerCheckCode", asked.register_check_code.as_deref())?,
        now,
    )?;
    let (cluster_name, broker_name) = (asked.cluster_name, asked.broker_name);
    Ok(Command::success()
        .with_header(&ControllerApplyBrokerIdResponse { cluster_name, broker_name }))
}

fn register(controller: &mut Controller, request: &Command, now: Millis) -> HandlerResult {
    check_sender(controller, request)?;
    let asked: ControllerRegisterBroker = request.header()?;
    let name = required("brokerName", asked.broker_name.as_deref())?;
    controller.register(
        required("clusterName", asked.cluster_name.as_deref())?,
        name,
        required("brokerId", asked.broker_id)?,
        required("brokerAddress", asked.broker_address.as_deref())?,
        now,
    )?;
    let set = controller.get(name)?;
    let header = ControllerRegisterBrokerResponse {
        cluster_name: asked.cluster_name,
        broker_name: asked.broker_name,
        master_broker_id: set.master,
        master_address: set.master_address().map(Into::into),
        master_epoch: set.master.map(|_| set.master_epoch),
        sync_state_set_epoch: set.master.map(|_| set.in_sync_epoch),
    };
    Ok(Command::success().with_header(&header).with_body(members_of(set)))
}

fn elect(controller: &mut Controller, request: &Command, now: Millis) -> HandlerResult {
    check_sender(controller, request)?;
    let asked: ControllerElectMaster = request.header()?;
    let ballot = if asked.designate_elect {
        ElectionTrigger::Designated(asked.broker_id)
    } else {
        ElectionTrigger::AskedBy(asked.broker_id)
    };
    if let Some(epoch) = asked.resigned_epoch {
        controller.note_resignation(&asked.broker_name, epoch, now)?;
    }
    let is_new = controller.elect(&asked.broker_name, ballot, now)?;
    let set = controller.get(&asked.broker_name)?;
    let header = ControllerElectMasterResponse {
        master_broker_id: set.master,
        master_address: set.master_address().map(Into::into),
        master_epoch: Some(set.master_epoch),
        sync_state_set_epoch: Some(set.in_sync_epoch),
    };
    let broker_member_group = is_new.then(|| BrokerMemberGroup {
        broker_addrs: set.replicas.iter().map(|(id, one)| (*id, one.address.clone())).collect(),
        broker_name: asked.broker_name.to_string(),
        cluster: set.cluster.clone(),
    });
    let body = ElectMasterBody { broker_member_group, sync_state_set: set.in_sync.clone() };
    let answer = if is_new {
        Command::success()
    } else {
        // Java: brokers read header and body of this refusal as those of a success.
        Command::error(ResponseCode::ControllerMasterStillExist, "the master stays")
    };
    Ok(answer.with_header(&header).with_body(json::to_vec(&body)))
}

fn replica_info(controller: &mut Controller, request: &Command, _: Millis) -> HandlerResult {
    check_sender(controller, request)?;
    let ControllerGetReplicaInfo { broker_name } = request.header()?;
    let set = controller.get(&required("brokerName", broker_name)?)?;
    let header = ControllerGetReplicaInfoResponse {
        master_broker_id: set.master,
        master_address: set.master_address().map(Into::into),
        master_epoch: Some(set.master_epoch),
    };
    let mut answer = Command::success().with_header(&header).with_body(members_of(set));
    if let Some(id) = set.replica_set_id {
        answer.fields.push(ReplicaSetId::FIELD, id.to_string());
    }
    if set.is_unclean {
        answer.fields.push(crate::UNCLEAN_ELECTION_FIELD, "true");
    }
    let candidates = Vec::from_iter(set.candidates.iter().map(ToString::to_string));
    if !candidates.is_empty() {
        answer.fields.push(crate::CANDIDATES_FIELD, candidates.join(" "));
    }
    Ok(answer)
}

fn alter(controller: &mut Controller, request: &Command, now: Millis) -> HandlerResult {
    check_sender(controller, request)?;
    let asked: ControllerAlterSyncStateSet = request.header()?;
    let name = required("brokerName", asked.broker_name)?;
    let master = required("masterBrokerId", asked.master_broker_id)?;
    let epoch = required("masterEpoch", asked.master_epoch)?;
    let wanted = json::from_slice(&request.body)?;
    let header =
        |epoch| ControllerAlterSyncStateSetResponse { new_sync_state_set_epoch: Some(epoch) };
    if let Err(refusal) = controller.alter(&name, master, epoch, wanted, now) {
        return Ok(refusal.answer().with_header(&header(0)));
    }
    let set = controller.get(&name)?;
    Ok(Command::success().with_header(&header(set.in_sync_epoch)).with_body(members_of(set)))
}

fn sync_state_data(controller: &mut Controller, request: &Command, now: Millis) -> HandlerResult {
    let table = controller.table()?;
    if request.body.split(|byte| *byte == b',').nth(NAMES_PER_REQUEST_MAX).is_some() {
        return Err(ControllerError::Failed(format!(
            "ask for at most {NAMES_PER_REQUEST_MAX} broker names at once"
        )));
    }
    let mut body = BrokerReplicasInfo::default();
    for name in json::from_slice::<BrokerNames>(&request.body)? {
        let Some(set) = table.get(&name) else { continue };
        let replicas = set.replicas.iter().map(|(id, replica)| ReplicaIdentity {
            alive: Some(controller.is_alive(&name, *id, now)),
            broker_address: replica.address.clone(),
            broker_id: *id,
            broker_name: name.clone(),
        });
        let (in_sync_replicas, not_in_sync_replicas) =
            replicas.partition(|replica| set.in_sync.contains(&replica.broker_id));
        let info = ReplicasInfo {
            in_sync_replicas,
            master_address: set.master_address().map(Into::into),
            master_broker_id: set.master,
            master_epoch: Some(set.master_epoch),
            not_in_sync_replicas,
            sync_state_set_epoch: Some(set.in_sync_epoch),
        };
        body.replicas_info_table.insert(name, info);
    }
    Ok(Command::success().with_body(json::to_vec(&body)))
}

fn clean(controller: &mut Controller, request: &Command, now: Millis) -> HandlerResult {
    let asked: CleanBrokerData = request.header()?;
    let list = asked.broker_controller_ids_to_clean.unwrap_or_default();
    let ids: Result<_, _> =
        list.trim().split_terminator(';').map(|id| id.trim().parse::<i64>()).collect();
    let ids: BTreeSet<_> = ids.map_err(|_| {
        ControllerError::NotCleaned(format!("`{:.64}` is not a list of ids such as 1;2", &*list))
    })?;
    controller.clean(&asked.broker_name, &ids, asked.is_clean_living_broker == Some(true), now)?;
    Ok(Command::success())
}
