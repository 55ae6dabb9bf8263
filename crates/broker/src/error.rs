//! The errors of requests, and their remarks. [`code`] has their response codes.
//!
//! The remarks are Java's, because clients show them, some clients compare them, and mqadmin prints
//! them.

pub(crate) mod code;

use std::io;
use std::net::SocketAddr;

use skua_acl::AclTableError;
use skua_config::ConfigError;
use skua_protocol::header::DecodeFieldsError;
use skua_protocol::json::JsonError;
use skua_protocol::names::NameError;
use skua_protocol::record::RecordError;
use skua_protocol::service::PeerError;
use skua_protocol::{Command, Millis, ResponseCode};
use skua_store::{AppendError, DiskError, ReadError};
use skua_tiered::{PendingRead, TieredError};

use crate::consumer_offsets::OffsetTableFull;
use crate::files::SaveError;
use crate::filter::SubscriptionTooLong;
use crate::group_table::GroupError;
use crate::held::HoldReason;
use crate::limits::LimitExceeded;
use crate::lite::clients::SubscribeError;
use crate::pop::INVISIBLE_MS_MAX;
use crate::pop::receipt::ReceiptError;
use crate::sql92::consumer_filters::FilterRegisterError;
use crate::static_topics::MappingError;
use crate::tables::quota::TableQuotaError;
use crate::topic_table::{Topic, UpdateError};
use crate::transaction::TransactionError;
use crate::users::UserChangeError;

/// End of remarks that the documentation of RocketMQ explains.
const FAQ_REMARK_SUFFIX: &str =
    "\nSee https://rocketmq.apache.org/docs/bestPractice/06FAQ for further details.";
/// Start of the remark of every refusal for lack of room. Clients slow down when they get its code.
pub(crate) const FLOW_CONTROL_REMARK: &str = "start flow control for a while";

/// Who forbids a pull: the field `forbiddenType` of the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForbiddenBy {
    Broker = 1,
    Group = 2,
    Topic = 3,
    Broadcasting = 4,
    Subscription = 5,
}

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(transparent)]
    Header(#[from] DecodeFieldsError),
    #[error(transparent)]
    Json(#[from] JsonError),
    #[error("{}", skua_protocol::request_code::ServerKind::Broker.refusal_of(*.0))]
    NotSupported(i32),
    #[error(transparent)]
    Denied(crate::broker::denied::Denial),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("missing `{0}` in the body")]
    MissingMember(&'static str),

    #[error(transparent)]
    Name(#[from] NameError),
    #[error("The topic[{0}] is conflict with system topic.")]
    SystemTopic(String),
    #[error("MIXED message type is not supported.")]
    MixedType,
    #[error("{name} cannot be {value}, accepted: {accepted}")]
    Parameter { name: &'static str, value: String, accepted: &'static str },

    #[error("broker unable to service, until {0} ms")]
    NotServingYet(Millis),
    #[error("the broker is closed by `skua cluster drain`")]
    Drained,
    #[error("the broker[{ip}] sending message is forbidden")]
    BrokerNotWritable { ip: String },
    #[error("Sending message to topic[{0}] is forbidden.")]
    ClosedTopic(String),
    #[error("the topic[{0}] sending message is forbidden")]
    TopicNotWritable(String),
    #[error("topic[{0}] not exist, apply first please!{see}", see = FAQ_REMARK_SUFFIX)]
    NoTopicToSend(String),
    #[error("request queueId[{queue}] is illegal, {topic} Producer: {peer}")]
    SendQueue { queue: i32, topic: String, peer: SocketAddr },
    #[error("the broker[{ip}] sending transaction message is forbidden")]
    TransactionsRejected { ip: String },
    #[error("{0}")]
    Transaction(&'static str),
    #[error("the broker is a slave: transactions end at their master")]
    TransactionOnSlave,
    #[error(
        "the transaction is older than {limit_ms} ms, the limit of its \
         CHECK_IMMUNITY_TIME_IN_SECONDS: the broker asks its producer"
    )]
    TransactionTooLate { limit_ms: i64 },
    #[error(transparent)]
    TransactionWork(TransactionError),
    #[error(transparent)]
    TooManyTransactions(#[from] crate::transaction::quota::TooManyTransactions),
    #[error("the message names {count} queues in INNER_MULTI_DISPATCH, the limit is {limit}")]
    TooManyDispatchQueues { count: usize, limit: usize },
    #[error("message body is empty")]
    EmptyBody,
    #[error("message topic length too long {0}")]
    BatchTopicLength(usize),
    #[error("batch request does not support retry group {0}")]
    BatchToRetry(String),
    #[error("the message is illegal: a batch cannot be delayed")]
    DelayedBatch,
    #[error("the message is illegal: a batch cannot be part of a transaction")]
    HalfBatch,
    #[error("a batch of this size holds at most {0} messages; split it")]
    BatchLength(usize),
    #[error("batch is malformed: {0}")]
    Batch(RecordError),
    #[error("Required message key is missing")]
    KeyMissing,
    #[error("property {name}: `{value}` is not a number")]
    BadProperty { name: &'static str, value: String },
    #[error("message is marked as an inner batch, but topic {0} has no batch queues")]
    InnerBatch(String),
    #[error("a record of a topic with batch queues holds at most 32767 messages, not {0}")]
    InnerBatchLength(usize),
    /// Java's text, followed by the real lengths.
    #[error(
        "the message is illegal, maybe msg body or properties length not matched. msg body length \
         limit {limit}B, msg properties length limit 31KB. body {body}B, properties {properties}B \
         (maxMessageSize is the limit of the body)"
    )]
    MessageSize { limit: usize, body: usize, properties: usize },
    #[error(
        "timer message illegal, the delay time should not be bigger than the max delay {max_ms}ms; \
         or if set del msg, the delay time should be bigger than the current time \
         (timerMaxDelaySec is the max delay)"
    )]
    TimerIllegal { max_ms: i64 },
    #[error(
        "timer message is under flow control, max num limit is {} or the current value is greater \
         than {limit} and less than {}, trigger random flow control. It is {waiting} \
         (timerCongestNumEachSlot={limit})", limit * 2, limit * 2
    )]
    TimerFlow { limit: i64, waiting: i64 },
    #[error("accurate timer message is not enabled, timerWheelEnable is false")]
    TimerDisabled,
    #[error("{0}")]
    TimerEngine(&'static str),

    #[error("recall failed, operation is forbidden")]
    RecallForbidden,
    #[error("recall failed, broker service not available")]
    RecallOnSlave,
    #[error("recall failed, broker service not available")]
    RecallUnavailable,
    #[error("recall failed, the topic[{0}] not exist")]
    RecallNoTopic(String),
    #[error("recall handle is invalid")]
    RecallHandle,
    #[error("recall failed, topic not match")]
    RecallOtherTopic,
    #[error("recall failed, broker service not available")]
    RecallOtherBroker,
    #[error("recall failed, timestamp invalid")]
    RecallTime,
    #[error("recall failed, execute error")]
    RecallFailed,
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("[REJECTREQUEST]system busy, {flow}: the broker is a slave", flow = FLOW_CONTROL_REMARK)]
    Slave,

    /// Starts with Java's text for this case.
    #[error(
        "in-sync replicas not enough: the group did not agree in time, or has another leader; \
         the message may be stored or not"
    )]
    NotCommitted,
    #[error(
        "offset {offset} is of a message that may have been lost, because the queue ends at {end}; \
         the consumer's next pull gets the right offset"
    )]
    OffsetOfLostMessage { offset: i64, end: i64 },
    #[error("service not available now: {0} is being deleted; try again")]
    BeingDeleted(String),
    #[error("the master role was not handed over: {0}")]
    NotHandedOver(String),
    #[error("the master role was not taken over: {0}")]
    NotTakenOver(String),
    #[error("forwarded to the master {master}, which does not answer: {cause}")]
    MasterUnreachable { master: String, cause: String },
    /// Java's text for the same state of its own Raft log.
    #[error(
        "service not available now. It may be caused by one of the following reasons: the \
         broker's disk is full, messages are put to the slave, message store has been shut \
         down, etc. Cause: the broker is not the master of its group at present"
    )]
    NoMaster,
    #[error(
        "service not available now: no controller has answered this master for nearly {0} ms \
         (controllerHeartBeatTimeoutMills), so another broker may be the master"
    )]
    NoLease(i64),

    #[error(
        "service not available now: this master has not brought its object store up to date for {0} ms \
         (siteMaxBehindMillis), so a restore may have replaced it"
    )]
    BackupBehind(i64),

    /// Java's text, followed by the numbers.
    #[error("in-sync replicas not enough: {there} copies, minInSyncReplicas={least}")]
    NotEnoughReplicas { there: i32, least: i32 },

    #[error("subscription group not exist, {0} {see}", see = FAQ_REMARK_SUFFIX)]
    NoGroupToSend(String),
    #[error("look message by offset failed, {0}")]
    NoMessageAt(i64),
    #[error("the message at offset {offset} is not {id}, which a power failure may have removed")]
    OtherMessageAt { offset: i64, id: String },
    #[error("can not find message by the offset, {0}")]
    NoMessageToView(i64),

    #[error("the broker[{ip}] pulling message is forbidden")]
    BrokerNotReadable { ip: String },
    #[error("the broker[{ip}] for lite pull consumer is forbidden")]
    LitePullForbidden { ip: String },
    #[error("subscription group [{0}] does not exist, {see}", see = FAQ_REMARK_SUFFIX)]
    NoGroupToPull(String),
    #[error("subscription group no permission, {0}")]
    GroupNotReadable(String),
    #[error("topic[{0}] not exist, apply first please! {see}", see = FAQ_REMARK_SUFFIX)]
    NoTopicToPull(String),
    #[error("the topic[{0}] pulling message is forbidden")]
    TopicNotReadable(String),
    #[error(
        "queueId[{queue}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{queues}] \
         consumer:[/{peer}]"
    )]
    PullQueue { queue: i32, topic: String, queues: i32, peer: SocketAddr },
    #[error("the consumer's group info not exist{see}", see = FAQ_REMARK_SUFFIX)]
    GroupNotConnected,
    #[error(
        "the consumer's group info not exist, or the pull consumer is rejected by server.{see}",
        see = FAQ_REMARK_SUFFIX
    )]
    PullConsumerRejected,
    #[error("the consumer group[{0}] can not consume by broadcast way")]
    BroadcastForbidden(String),
    #[error("the consumer group[{group}] is forbidden for topic[{topic}]")]
    SubscriptionForbidden { group: String, topic: String },
    #[error("the consumer's subscription not exist{see}", see = FAQ_REMARK_SUFFIX)]
    NoSubscription,
    #[error("the consumer's subscription not latest")]
    OldSubscription,
    #[error("parse the consumer's subscription failed")]
    BadSubscription,
    #[error(transparent)]
    SubscriptionLength(#[from] SubscriptionTooLong),
    #[error(
        "The broker does not support consumer to filter message by {0} (enablePropertyFilter is false)"
    )]
    FilterType(String),
    #[error("this broker does not filter by {0}: set enablePropertyFilter=true in broker.conf")]
    FilterOff(String),
    #[error("the filter expression is wrong: {0}")]
    FilterSyntax(String),
    #[error("The broker's consumer filter data is not exist!Your expression may be wrong!")]
    NoFilter,
    #[error("The broker's consumer filter data is not exist! There is no room for it: {0}")]
    NoRoomForFilter(FilterRegisterError),
    #[error("the consumer's consumer filter data not latest")]
    OldFilter,
    #[error(
        "[OVERLOAD]system busy, {flow}: {parked} pulls wait, the limit is {limit}",
        flow = FLOW_CONTROL_REMARK
    )]
    TooManySuspended { parked: usize, limit: usize },
    #[error(
        "[OVERLOAD]system busy, {flow}: too many polls of {0} wait at the master, because this \
         broker forwards them. Ask a name server for the new route",
        flow = FLOW_CONTROL_REMARK
    )]
    TooManyForwardedPolls(skua_protocol::quota::QuotaOwner),
    #[error(
        "[OVERLOAD]system busy, {flow}: this broker is not the master, and forwards only polls of up \
         to {0} ms. Ask a name server for the new route",
        flow = FLOW_CONTROL_REMARK
    )]
    ForwardedPollTooLong(i64),
    #[error(
        "[OVERLOAD]system busy, {flow}: the questions of {0} to the members of groups have used up \
         their share of {1} bytes. Ask one client at a time, or give the broker more memory",
        flow = FLOW_CONTROL_REMARK
    )]
    TooManyCollectedAnswers(skua_protocol::quota::QuotaOwner, u64),
    #[error(
        "the queues in this answer would need more than {0} bytes: ask for fewer topics or groups, or \
         give the broker more memory"
    )]
    TooManyQueuesInAnswer(usize),
    #[error(
        "[OVERLOAD]system busy, {flow}: the SQL filters in the waiting requests of {user} have used up \
         their share of {limit} bytes. Use shorter filters, or give the broker more memory",
        flow = FLOW_CONTROL_REMARK
    )]
    TooManyRequestFilters { user: skua_protocol::quota::QuotaOwner, limit: u64 },
    #[error(
        "[OVERLOAD]system busy, {flow}: {names} deletions of {user} are not finished yet. Try again \
         when they are",
        flow = FLOW_CONTROL_REMARK
    )]
    TooManyDeletions { user: skua_protocol::quota::QuotaOwner, names: u64 },
    #[error(
        "[OVERLOAD]system busy, {flow}: the requests of {user} about lite subscriptions take too much \
         time. Try again in {wait_ms} ms",
        flow = FLOW_CONTROL_REMARK
    )]
    LiteRateLimited { user: skua_protocol::quota::QuotaOwner, wait_ms: i64 },
    /// RocketMQ does not have this limit.
    #[error("[OVERLOAD]system busy, {flow}: {0}", flow = FLOW_CONTROL_REMARK)]
    RateLimited(#[from] LimitExceeded),
    /// Like [`RateLimited`](Self::RateLimited), for requests on whose code clients wait only a short time.
    #[error("[OVERLOAD]system busy, {flow}: {0}", flow = FLOW_CONTROL_REMARK)]
    PullRateLimited(LimitExceeded),
    #[error("[OVERLOAD]system busy, {flow}: {0}", flow = FLOW_CONTROL_REMARK)]
    OffsetsFull(#[from] OffsetTableFull),
    #[error(transparent)]
    Table(#[from] TableQuotaError),
    #[error("{topic}-{queue} does not exit in request process of current broker {broker}")]
    NotLeader { topic: String, queue: i32, broker: String },
    #[error("the offsets of logical queue {0} are not known yet")]
    UndecidedQueue(i32),
    #[error("the time of the logical queue's first message is not known")]
    NoMappedTime,
    #[error("broker {broker}, which has this part of the logical queue, does not answer: {cause}")]
    Forward { broker: String, cause: String },
    #[error("This consumer group is reading cold data. It has been flow control")]
    ColdData,

    #[error("the broker[{ip}] {what} message is forbidden")]
    PopForbidden { ip: String, what: &'static str },
    #[error("the broker[{ip}] pop message is timeout too much")]
    PopTooLate { ip: String },
    #[error("the broker[{ip}] pop message's num is greater than 32")]
    PopTooMany { ip: String },
    #[error("invisibleTime is {ms} ms, the limit is {} ms", INVISIBLE_MS_MAX)]
    InvisibleTime { ms: i64 },
    #[error("the broker[{ip}] pop message is forbidden because timerWheelEnable is false")]
    PopWithoutTimer { ip: String },
    #[error(
        "[OVERLOAD]system busy, {flow}: {pending} check points are pending, the limit is {limit}",
        flow = FLOW_CONTROL_REMARK
    )]
    TooManyCheckPoints { pending: u64, limit: u64 },
    #[error("the topic[{0}] peeking message is forbidden")]
    TopicNotPeekable(String),
    #[error(
        "queueId[{queue}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{queues}] \
         consumer:[/{peer}]"
    )]
    AckQueue { queue: i32, topic: String, queues: i32, peer: SocketAddr },
    #[error("offset is illegal, key:{topic}@{queue}, commit:{offset}, store:{min}~{max}")]
    AckOffset { topic: String, queue: i32, offset: i64, min: i64, max: i64 },
    #[error("offset is illegal, key:{key}, old:{old}, commit:{offset}, next:-1, /{peer}")]
    AckOrder { key: String, old: i64, offset: i64, peer: SocketAddr },
    #[error(transparent)]
    Receipt(#[from] ReceiptError),

    #[error(
        "lite topic {0} gets no messages: set enableLmq=true and enableMultiDispatch=true in \
         broker.conf, and restart the broker"
    )]
    LiteOff(String),
    #[error(
        "lite topic {0}: accepted are names without `,` and `$`, of at most 248 bytes together with their topic"
    )]
    LiteName(String),
    #[error("{0}")]
    LiteRequest(&'static str),
    #[error("Consumer group is not allowed to consume.")]
    LiteGroupForbidden,
    #[error(transparent)]
    LiteSubscribe(#[from] SubscribeError),
    #[error("the broker[{ip}] pop message's num is greater than 32")]
    LitePopTooMany { ip: String },
    #[error("topic [{0}] not exist, apply first please! {FAQ_REMARK_SUFFIX}")]
    NoTopicToPop(String),
    #[error("subscription group [{0}] not exist, {FAQ_REMARK_SUFFIX}")]
    NoGroupToPop(String),
    #[error("the topic [{0}] message type not match")]
    NotParentToPop(String),
    #[error("subscription bind topic not match, {0}")]
    LiteBoundElsewhere(String),
    #[error("group type or bind topic not match.")]
    LiteAckBinding,
    #[error("ack queue illegal.")]
    LiteAckQueue,
    #[error("ack offset illegal. The offset is {offset}, the lite topic's last is {max}")]
    LiteAckOffset { offset: i64, max: i64 },
    #[error("ack offset illegal. Offset {offset} was not popped")]
    LiteAckUnknown { offset: i64 },
    #[error("Topic [{0}] not exist.")]
    NoParentTopic(String),
    #[error("Topic [{0}] type not match.")]
    NotParentTopic(String),
    #[error("Group [{0}] not exist.")]
    NoLiteGroup(String),
    #[error("Group [{0}] is not a LITE group.")]
    NotLiteGroup(String),
    #[error("Subscription [{group}]-[{topic}] not match.")]
    LiteBinding { group: String, topic: String },
    #[error("[maxCount] field invalid")]
    LiteMaxCount,
    #[error("topK must be greater than 0")]
    LiteTopK,
    #[error("the receipt's revive queue {0} does not exist")]
    ReviveQueue(i32),
    #[error("retry `{0}` of an acknowledgement is not 0, 1 or 2")]
    RetryKind(String),

    #[error("The username is blank")]
    BlankUser,
    #[error(transparent)]
    Users(#[from] AclTableError),
    #[error("users and rules would take {len} bytes, which is too long")]
    UsersTooLong { len: usize },
    #[error("`{0}` is not a set of offsets")]
    BitSet(String),
    #[error(
        "an acknowledgement names {count} messages, but one pop gets at most {limit} from a queue"
    )]
    AckTooLarge { count: usize, limit: usize },
    #[error("retry topic is not allowed to set mode")]
    RetryTopicMode,
    #[error("subscription group does not exist")]
    NoGroupForMode,

    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("old messages cannot be read now: {0}")]
    Tiered(#[from] TieredError),
    #[error("service not available now: {0}")]
    QueueUnavailable(#[from] QueueUnavailable),
    /// The request is served again after this fetch.
    #[error("old messages are not fetched from the object store yet")]
    NotFetched(PendingRead),
    #[error(
        "reserve.time={hours} is longer than fileReservedTime={limit}, and this broker has no object \
         store. Set tieredStoreUrl, or raise fileReservedTime"
    )]
    ReserveTime { hours: i64, limit: i32 },
    #[error(transparent)]
    Disk(#[from] DiskError),

    #[error("Group {0} not exist!")]
    NoGroupToCommit(String),
    #[error("Topic {0} not exist!")]
    NoTopicToCommit(String),
    #[error("queueId[{queue}] is illegal, topic:[{topic}]")]
    CommitQueue { queue: i32, topic: String },
    #[error("Not found, do not set to zero, maybe this group boot first")]
    OffsetUnknown,
    #[error("Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first")]
    OffsetUnknownNotZero,
    #[error("no consumer for this group, {0}")]
    NoConsumer(String),
    #[error("the consumer group[{0}] not online")]
    ConsumerOffline(String),
    #[error("the producer group[{0}] not exist")]
    NoProducer(String),
    #[error("The Consumer <{group}> <{client}> not online")]
    ClientOffline { group: String, client: String },
    #[error(
        "The Consumer <{client}> Version <{version}> too low to finish, please upgrade it to \
         V3_1_8_SNAPSHOT"
    )]
    ClientTooOld { client: String, version: i32 },
    #[error("consumer <{group}> <{client}> Timeout: {cause}")]
    ClientTimeout { group: String, client: String, cause: PeerError },
    #[error("invoke consumer <{group}> <{client}> Exception: {cause}")]
    ClientCall { group: String, client: String, cause: PeerError },
    #[error("[reset-offset] reset offset failed, no topic in this broker. topic={0}")]
    NoTopicToReset(String),
    #[error(
        "Consumer not online, so can not reset offset, Group: {group} Topic: {topic} \
         Timestamp: {timestamp}"
    )]
    NobodyToReset { group: String, topic: String, timestamp: i64 },

    #[error("No topic in this broker. topic: {0}")]
    NoTopicConfig(String),
    #[error("topic[{0}] not exist")]
    NoTopic(String),
    #[error("The specified topic is blank.")]
    BlankTopic,
    #[error("No group in this broker: {0}")]
    NoGroupConfig(String),
    #[error(transparent)]
    UpdateTopic(#[from] UpdateError),
    #[error(transparent)]
    UpdateGroup(#[from] GroupError),
    #[error(transparent)]
    Mapping(#[from] MappingError),
    #[error(transparent)]
    Save(#[from] SaveError),
    /// An error that happens in one place and whose text says everything.
    #[error("{0}")]
    Other(String),
}

impl From<FilterRegisterError> for RequestError {
    fn from(cause: FilterRegisterError) -> Self {
        match cause {
            FilterRegisterError::Syntax(_) => Self::NoFilter,
            full @ FilterRegisterError::Full { .. } => Self::NoRoomForFilter(full),
        }
    }
}

impl From<UserChangeError> for RequestError {
    fn from(error: UserChangeError) -> Self {
        match error {
            UserChangeError::AclTable(error) => Self::Users(error),
            UserChangeError::Table(error) => Self::Table(error),
            UserChangeError::Save(error) => Self::Save(error),
            UserChangeError::TooLong { len } => Self::UsersTooLong { len },
            UserChangeError::OtherKey
            | UserChangeError::Configured(_)
            | UserChangeError::Migrated(_) => Self::Other(error.to_string()),
        }
    }
}

/// Why a broker cannot say yet what a queue has at some offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum QueueUnavailable {
    #[error("the queue has messages that are held back; {0}")]
    Held(HoldReason),
    #[error("the queue cannot be read; see the log of the broker")]
    Unreadable,
    #[error("this broker may lack the newest state of the queue")]
    Stale,
    #[error("the queue has changed during the request")]
    Changed,
}

impl From<PendingRead> for RequestError {
    fn from(pending: PendingRead) -> Self {
        Self::NotFetched(pending)
    }
}

impl From<TransactionError> for RequestError {
    fn from(error: TransactionError) -> Self {
        match error {
            TransactionError::Append(error) => Self::Append(error),
            TransactionError::Read(error) => Self::Read(error),
            TransactionError::Save(error) => Self::Save(error),
            other => Self::TransactionWork(other),
        }
    }
}

impl RequestError {
    pub(crate) fn remark(&self) -> String {
        match self {
            Self::Append(error) => append_remark(error),
            other => other.to_string(),
        }
    }

    /// Who forbids a pull that is refused for lack of permission.
    pub(crate) fn forbidden_by(&self) -> Option<ForbiddenBy> {
        match self {
            Self::BrokerNotReadable { .. } | Self::LitePullForbidden { .. } => {
                Some(ForbiddenBy::Broker)
            }
            Self::GroupNotReadable(_) => Some(ForbiddenBy::Group),
            Self::TopicNotReadable(_) => Some(ForbiddenBy::Topic),
            Self::BroadcastForbidden(_) => Some(ForbiddenBy::Broadcasting),
            Self::SubscriptionForbidden { .. } => Some(ForbiddenBy::Subscription),
            _ => None,
        }
    }

    pub(crate) fn answer(&self) -> Command {
        let code = self.code();
        tracing::debug!(%code, error = %self, "request refused");
        Command::error(code, self.remark())
    }
}

/// Java's text where clients know it, followed by the real cause.
fn append_remark(error: &AppendError) -> String {
    match code::append_code(error) {
        ResponseCode::ServiceNotAvailable => format!(
            "service not available now. It may be caused by one of the following reasons: the \
             broker's disk is full, messages are put to the slave, message store has been shut \
             down, etc. Cause: {error}"
        ),
        _ => error.to_string(),
    }
}

/// A topic's configuration, as Java prints it in remarks.
pub(crate) fn topic_text(topic: &Topic) -> String {
    let config = &topic.config;
    let flag = |bit: i32, letter: char| if config.perm & bit != 0 { letter } else { '-' };
    let perm: String = [flag(4, 'R'), flag(2, 'W'), flag(1, 'X')].iter().collect();
    let attributes: Vec<String> =
        config.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!(
        "TopicConfig [topicName={}, readQueueNums={}, writeQueueNums={}, perm={perm}, \
         topicFilterType={}, topicSysFlag={}, order={}, attributes={{{}}}]",
        config.topic_name,
        config.read_queue_nums.get(),
        config.write_queue_nums.get(),
        config.topic_filter_type,
        config.topic_sys_flag,
        config.order,
        attributes.join(", ")
    )
}

/// Why a delayed or popped message was not stored again.
#[derive(Debug)]
pub(crate) enum DeliveryError {
    /// The message is tried again later.
    Transient(String),
    Permanent(String),
}

impl From<AppendError> for DeliveryError {
    fn from(error: AppendError) -> Self {
        let text = error.to_string();
        if error.is_of_the_message() { Self::Permanent(text) } else { Self::Transient(text) }
    }
}

impl From<RecordError> for DeliveryError {
    fn from(error: RecordError) -> Self {
        Self::Permanent(error.to_string())
    }
}

/// Why the configuration did not change.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the configuration file cannot be written: {0}")]
    Save(#[from] io::Error),
}

#[cfg(test)]
mod tests;
