//! The response code of each error.

use skua_acl::{AclTableError, AuthError};
use skua_protocol::ResponseCode;
use skua_store::AppendError;

use super::{RequestError, SettingsError};
use crate::group_table::GroupError;
use crate::lite::clients::SubscribeError;
use crate::static_topics::MappingError;
use crate::tables::quota::TableQuotaError;
use crate::topic_table::UpdateError;

impl RequestError {
    pub(crate) fn code(&self) -> ResponseCode {
        use RequestError as E;
        match self {
            E::NotSupported(_) => ResponseCode::RequestCodeNotSupported,
            E::Name(_)
            | E::SystemTopic(_)
            | E::MixedType
            | E::Parameter { .. }
            | E::SendQueue { .. }
            | E::PullQueue { .. }
            | E::CommitQueue { .. }
            | E::OffsetOfLostMessage { .. }
            | E::PopTooMany { .. }
            | E::InvisibleTime { .. }
            | E::BlankTopic
            | E::TimerEngine(_)
            | E::BlankUser
            | E::UpdateGroup(
                GroupError::Name(_)
                | GroupError::Queues(_)
                | GroupError::TooManyNew(_)
                | GroupError::TooLong(_),
            )
            | E::UpdateTopic(UpdateError::Queues(_))
            | E::Mapping(MappingError::Queues(_)) => ResponseCode::InvalidParameter,
            E::Table(error)
            | E::UpdateGroup(GroupError::Table(error))
            | E::UpdateTopic(UpdateError::Table(error)) => match error {
                TableQuotaError::Name(_) | TableQuotaError::TooLong { .. } => {
                    ResponseCode::InvalidParameter
                }
                TableQuotaError::Full { .. }
                | TableQuotaError::Registration { .. }
                | TableQuotaError::DiskFull(_) => ResponseCode::SystemError,
            },
            E::Users(error) => users_code(error),
            E::LiteRequest(_)
            | E::LiteName(_)
            | E::LiteGroupForbidden
            | E::LiteSubscribe(SubscribeError::Wildcard) => ResponseCode::IllegalOperation,
            E::LiteSubscribe(SubscribeError::TooMany(_)) => {
                ResponseCode::LiteSubscriptionQuotaExceeded
            }
            E::LitePopTooMany { .. }
            | E::NotParentToPop(_)
            | E::LiteBoundElsewhere(_)
            | E::LiteAckBinding
            | E::LiteAckQueue
            | E::NotParentTopic(_)
            | E::NotLiteGroup(_)
            | E::LiteBinding { .. } => ResponseCode::InvalidParameter,
            E::NoTopicToPop(_) | E::NoParentTopic(_) => ResponseCode::TopicNotExist,
            E::NoLiteGroup(_) | E::NoGroupToPop(_) => ResponseCode::SubscriptionGroupNotExist,
            E::LiteAckOffset { .. } => ResponseCode::NoMessage,
            E::LiteAckUnknown { .. } => ResponseCode::MessageIllegal,
            E::LiteMaxCount | E::LiteTopK => ResponseCode::SystemError,
            E::BrokerNotWritable { .. }
            | E::ClosedTopic(_)
            | E::TopicNotWritable(_)
            | E::TransactionsRejected { .. }
            | E::BrokerNotReadable { .. }
            | E::LitePullForbidden { .. }
            | E::GroupNotReadable(_)
            | E::TopicNotReadable(_)
            | E::BroadcastForbidden(_)
            | E::SubscriptionForbidden { .. }
            | E::PopForbidden { .. }
            | E::TopicNotPeekable(_)
            | E::RetryTopicMode
            | E::RecallForbidden
            | E::LiteOff(_) => ResponseCode::NoPermission,
            E::Settings(SettingsError::Config(error)) if error.is_forbidden() => {
                ResponseCode::NoPermission
            }
            E::Denied(denial) => denial.code(),
            E::NoTopicToSend(_)
            | E::NoTopicToPull(_)
            | E::NoTopicToCommit(_)
            | E::NoTopicConfig(_)
            | E::RecallNoTopic(_)
            | E::NoTopic(_)
            | E::NoTopicToReset(_) => ResponseCode::TopicNotExist,
            E::NoGroupToSend(_)
            | E::NoGroupToPull(_)
            | E::NoGroupToCommit(_)
            | E::NoGroupForMode
            | E::NoGroupConfig(_) => ResponseCode::SubscriptionGroupNotExist,
            E::EmptyBody
            | E::TooManyDispatchQueues { .. }
            | E::BatchTopicLength(_)
            | E::BatchToRetry(_)
            | E::DelayedBatch
            | E::HalfBatch
            | E::Batch(_)
            | E::KeyMissing
            | E::BadProperty { .. }
            | E::InnerBatch(_)
            | E::InnerBatchLength(_)
            | E::BatchLength(_)
            | E::AckQueue { .. }
            | E::AckOrder { .. }
            | E::TimerIllegal { .. }
            | E::MessageSize { .. } => ResponseCode::MessageIllegal,
            E::AckOffset { .. } => ResponseCode::NoMessage,
            E::PopTooLate { .. } => ResponseCode::PollingTimeout,
            E::QueueUnavailable(_) => ResponseCode::ServiceNotAvailable,
            E::RecallOnSlave => ResponseCode::SlaveNotAvailable,
            E::RecallUnavailable
            | E::NoMaster
            | E::NoLease(_)
            | E::BackupBehind(_)
            | E::BeingDeleted(_) => ResponseCode::ServiceNotAvailable,
            E::RecallHandle | E::RecallOtherTopic | E::RecallOtherBroker | E::RecallTime => {
                ResponseCode::IllegalOperation
            }
            E::Append(error) => append_code(error),
            E::Slave
            | E::TooManySuspended { .. }
            | E::TooManyForwardedPolls(_)
            | E::ForwardedPollTooLong(_)
            | E::TooManyCollectedAnswers(..)
            | E::TooManyDeletions { .. }
            | E::TooManyRequestFilters { .. }
            | E::LiteRateLimited { .. }
            | E::TooManyCheckPoints { .. }
            | E::TooManyTransactions(_)
            | E::ColdData
            | E::OffsetsFull(_)
            | E::RateLimited(_) => ResponseCode::SystemBusy,
            E::PullRateLimited(_) => ResponseCode::FlowControl,
            E::NotLeader { .. } => ResponseCode::NotLeaderForQueue,
            E::GroupNotConnected | E::NoSubscription | E::PullConsumerRejected => {
                ResponseCode::SubscriptionNotExist
            }
            E::OldSubscription => ResponseCode::SubscriptionNotLatest,
            E::BadSubscription
            | E::SubscriptionLength(_)
            | E::FilterOff(_)
            | E::FilterSyntax(_) => ResponseCode::SubscriptionParseFailed,
            E::NoFilter | E::NoRoomForFilter(_) => ResponseCode::FilterDataNotExist,
            E::OldFilter => ResponseCode::FilterDataNotLatest,
            E::OffsetUnknown | E::OffsetUnknownNotZero => ResponseCode::QueryNotFound,
            E::ConsumerOffline(_) | E::NobodyToReset { .. } => ResponseCode::ConsumerNotOnline,
            E::ClientTimeout { .. } => ResponseCode::ConsumeMsgTimeout,
            E::TransactionOnSlave => ResponseCode::SlaveNotAvailable,
            E::TransactionTooLate { .. } => ResponseCode::IllegalOperation,
            E::Header(_)
            | E::MissingMember(_)
            | E::TimerFlow { .. }
            | E::TimerDisabled
            | E::RecallFailed
            | E::Json(_)
            | E::NotServingYet(_)
            | E::Drained
            | E::NoMessageAt(_)
            | E::OtherMessageAt { .. }
            | E::NoMessageToView(_)
            | E::FilterType(_)
            | E::PopWithoutTimer { .. }
            | E::Receipt(_)
            | E::ReviveQueue(_)
            | E::RetryKind(_)
            | E::BitSet(_)
            | E::AckTooLarge { .. }
            | E::Read(_)
            | E::Tiered(_)
            | E::NotFetched(_)
            | E::ReserveTime { .. }
            | E::Disk(_)
            | E::NoConsumer(_)
            | E::NoProducer(_)
            | E::ClientOffline { .. }
            | E::UndecidedQueue(_)
            | E::NoMappedTime
            | E::Forward { .. }
            | E::MasterUnreachable { .. }
            | E::NotCommitted
            | E::NotHandedOver(_)
            | E::NotTakenOver(_)
            | E::ClientTooOld { .. }
            | E::ClientCall { .. }
            | E::UpdateTopic(_)
            | E::UpdateGroup(_)
            | E::Save(_)
            | E::Mapping(_)
            | E::NotEnoughReplicas { .. }
            | E::Transaction(_)
            | E::TransactionWork(_)
            | E::UsersTooLong { .. }
            | E::Settings(_)
            | E::TooManyQueuesInAnswer(_)
            | E::Other(_) => ResponseCode::SystemError,
        }
    }
}

/// Java: refusals by its managers are `NO_PERMISSION`, refusals by its handlers are `SYSTEM_ERROR`.
fn users_code(error: &AclTableError) -> ResponseCode {
    match error {
        AclTableError::CreateSuper
        | AclTableError::MakeSuper
        | AclTableError::UnknownSubject(_)
        | AclTableError::NoAcl
        | AclTableError::Full { .. } => ResponseCode::SystemError,
        _ => ResponseCode::NoPermission,
    }
}

pub(crate) fn append_code(error: &AppendError) -> ResponseCode {
    match error {
        AppendError::Failed(_)
        | AppendError::NoSpace(_)
        | AppendError::DiskFull(_)
        | AppendError::Copy
        | AppendError::Closed => ResponseCode::ServiceNotAvailable,
        AppendError::TooLarge { .. } | AppendError::Record(_) | AppendError::Zeros(_) => {
            ResponseCode::MessageIllegal
        }
        AppendError::Queue(_) => ResponseCode::SystemError,
    }
}

/// Java: ACL 1.0 ends a request by an exception.
pub(crate) fn refusal_code(refusal: &AuthError) -> ResponseCode {
    if refusal.is_plain() { ResponseCode::SystemError } else { ResponseCode::NoPermission }
}
