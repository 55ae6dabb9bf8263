//! The refusals of requests, with their response codes. The codes are those of Java's controller.

use skua_protocol::header::DecodeFieldsError;
use skua_protocol::json::JsonError;
use skua_protocol::{Command, ReplicaSetId, ResponseCode};

/// The reason why a request is refused.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    #[error("{}", skua_protocol::request_code::ServerKind::Controller.refusal_of(*.0))]
    NotSupported(i32),
    #[error(transparent)]
    Header(#[from] DecodeFieldsError),
    #[error("the body cannot be read: {0}")]
    Body(#[from] JsonError),
    #[error("the request has no {0}")]
    Missing(&'static str),
    #[error("{field} needs 1 to {max} bytes without control characters; it has {len} bytes")]
    BadText { field: &'static str, len: usize, max: usize },
    #[error("at most {max} {what} are allowed; `mqadmin cleanBrokerMetadata` removes old ones")]
    Full { what: &'static str, max: usize },
    #[error("The controller is not in leader state")]
    NotLeader,
    #[error("the other controllers have not confirmed the change; it may still take effect")]
    Unconfirmed,
    #[error("the controller does not know this broker name")]
    UnknownName,
    #[error("this broker name belongs to the cluster {0}")]
    OtherCluster(String),
    #[error(
        "the broker belongs to replica set {broker}, but its broker name to replica set {recorded}. \
         If these are the wrong controllers, correct controllerAddr or DNS. If they are the right \
         ones, stop the broker, run `skua store set-aside` there, delete its file brokerIdentity, \
         and start it to have it filled again"
    )]
    OtherReplicaSet { broker: ReplicaSetId, recorded: ReplicaSetId },
    #[error("the broker id {0} is not free")]
    IdNotFree(i64),
    #[error(
        "the broker at {0} has this id; if this broker has moved from there, wait until the \
         controller misses the heartbeats of that address; if both run, the copied store needs a \
         new id, so delete its file brokerIdentity"
    )]
    IdInUse(String),
    #[error("brokers of this name have ids from other controllers; elect one of them first")]
    IdsUnknown,
    #[error("the controller does not know this broker name or this broker id")]
    NotRegistered,
    #[error("the sync-state set was not changed, because {0}")]
    NotAltered(&'static str),
    #[error("broker {0} is not the master")]
    NotMaster(i64),
    #[error("the master epoch is {current}, not {given}")]
    MasterEpoch { current: i32, given: i32 },
    #[error("the epoch of the sync-state set is {current}, not {given}")]
    InSyncEpoch { current: i32, given: i32 },
    #[error("broker {0} is not a replica of this broker name")]
    UnknownReplica(i64),
    #[error("broker {0} sends no heartbeats")]
    DeadReplica(i64),
    #[error("no master was elected, because {0}")]
    NotElected(&'static str),
    #[error("nothing was cleaned, because {0}")]
    NotCleaned(String),
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Failed(String),
}

impl ControllerError {
    pub fn code(&self) -> ResponseCode {
        match self {
            Self::NotSupported(_) => ResponseCode::RequestCodeNotSupported,
            Self::Header(_) | Self::Body(_) | Self::Unconfirmed | Self::Failed(_) => {
                ResponseCode::SystemError
            }
            Self::Missing(_) | Self::BadText { .. } | Self::Full { .. } | Self::OtherCluster(_) => {
                ResponseCode::ControllerInvalidRequest
            }
            Self::OtherReplicaSet { .. } => ResponseCode::ControllerInvalidRequest,
            Self::NotLeader => ResponseCode::ControllerNotLeader,
            Self::UnknownName => ResponseCode::ControllerBrokerMetadataNotExist,
            Self::IdNotFree(_) | Self::IdInUse(_) | Self::IdsUnknown => {
                ResponseCode::ControllerBrokerIdInvalid
            }
            Self::NotRegistered => ResponseCode::ControllerBrokerNeedToBeRegistered,
            Self::NotAltered(_) => ResponseCode::ControllerAlterSyncStateSetFailed,
            Self::NotMaster(_) => ResponseCode::ControllerInvalidMaster,
            Self::MasterEpoch { .. } => ResponseCode::ControllerFencedMasterEpoch,
            Self::InSyncEpoch { .. } => ResponseCode::ControllerFencedSyncStateSetEpoch,
            Self::UnknownReplica(_) => ResponseCode::ControllerInvalidReplicas,
            Self::DeadReplica(_) => ResponseCode::ControllerBrokerNotAlive,
            Self::NotElected(_) => ResponseCode::ControllerElectMasterFailed,
            Self::NotCleaned(_) => ResponseCode::ControllerInvalidCleanBrokerMetadata,
            Self::Forbidden(_) => ResponseCode::NoPermission,
        }
    }

    pub fn answer(&self) -> Command {
        Command::error(self.code(), self.to_string())
    }
}
