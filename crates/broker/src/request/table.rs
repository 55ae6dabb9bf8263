//! How a broker serves each request, one row each. The facts that do not depend on the broker, such
//! as the right that the sender needs, are in [`RequestCode`](skua_protocol::RequestCode).

use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, RequestCode, served};

use super::audit::{self, AuditTargetKind};
use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use super::handler_spec::{
    HandlerSpec, HandlerThread, LogicalQueue, Promise, QueueOperation, RateLimitClass, ServedBy,
};
use super::{
    ack, assignment, auth, clean, client, config, dead_letters, deletion, fetching, group, ha,
    lite, lock, maintenance, notification, offset, pop, pull, query, recall, refusals, relay,
    runtime, send, send_back, static_topic, stats, summaries, timer, to_client, topic, transaction,
};
use crate::broker::Broker;
use crate::pop::receipt::is_of_ordered;
use Promise::*;
use QueueOperation::*;

const fn queue(topic: &'static str, queue: &'static str, about: QueueOperation) -> LogicalQueue {
    LogicalQueue { topic, queue, about }
}

/// Handlers return an answer that is ready, or whatever an [`ServiceOutcome`] can be.
trait IntoHandlerOutcome {
    fn into_served(self) -> HandlerOutcome;
}

impl IntoHandlerOutcome for ServiceOutcome {
    fn into_served(self) -> HandlerOutcome {
        Ok(self)
    }
}

impl IntoHandlerOutcome for HandlerResult {
    fn into_served(self) -> HandlerOutcome {
        self.map(ServiceOutcome::Reply)
    }
}

impl IntoHandlerOutcome for HandlerOutcome {
    fn into_served(self) -> HandlerOutcome {
        self
    }
}

macro_rules! table {
    ($(
        $code:ident => $handler:path, $runs:ident, $served_by:ident, $agrees:expr, $share:ident
        $([$subject:ident $(($action:literal))?])? $(, $queue:expr)?;
    )+) => {
        served! {
            /// The row of a request; `None` if a broker does not serve it.
            Broker: pub fn row -> HandlerSpec;
            $($code => HandlerSpec {
                handler: |call, request| {
                    fetching::serve(call, request, HandlerThread::$runs, |call, request| {
                        let handler = |call: &RequestContext<'_>, request| $handler(call, request).into_served();
                        first!(
                            $(audit::record(AuditTargetKind::$subject $(($action))?, handler, call, request),)?
                            handler(call, request)
                        )
                    })
                },
                #[cfg(test)]
                audit: first!($(Some(AuditTargetKind::$subject $(($action))?),)? None),
                runs: HandlerThread::$runs,
                served_by: ServedBy::$served_by,
                agrees: $agrees,
                share: RateLimitClass::$share,
                queue: first!($(Some($queue),)? None),
            },)+
        }
    };
}

macro_rules! first {
    ($first:expr $(, $other:expr)?) => {
        $first
    };
}

table! {
    SendMessage => send::send, Inline, Master, Log, Counted, queue("topic", "queueId", Send);
    SendMessageV2 => send::send, Inline, Master, Log, Counted, queue("b", "e", Send);
    SendBatchMessage => send::send, Inline, Master, Log, Counted, queue("b", "e", Send);
    SendReplyMessage => send::send, Inline, Master, Log, Counted;
    SendReplyMessageV2 => send::send, Inline, Master, Log, Counted;

    PullMessage => pull::pull, Reads, Anyone, Nothing, Consumes, queue("topic", "queueId", Pull);
    LitePullMessage => pull::pull, Reads, Anyone, Nothing, Consumes, queue("topic", "queueId", Pull);

    PopMessage => pop::pop, Polls, Master, LogOr(is_ordered_pop), Consumes;
    AckMessage => ack::ack, Inline, Master, LogOr(is_of_ordered_pop), Exempt;
    BatchAckMessage => ack::batch_ack, Inline, Master, LogOr(may_be_of_ordered_pop), Exempt;
    CheckReceipt => ack::check_receipt, Blocking, Master, Nothing, Exempt;
    ChangeMessageInvisibleTime => ack::change_invisible_time, Inline, Master, LogOr(is_of_ordered_pop), Exempt;
    Notification => notification::notification, Polls, Anyone, Nothing, Consumes;
    PollingInfo => notification::polling_info, Blocking, Anyone, Nothing, Consumes;
    PeekMessage => notification::peek, Blocking, Anyone, Nothing, Consumes;
    PopRollback => pop::rollback, Inline, Anyone, Nothing, Counted;
    QueryAssignment => assignment::query, Inline, Anyone, Nothing, Counted;
    SetMessageRequestMode => assignment::set_mode, Blocking, Replica, Tables, Counted [RequestMode];
    GetAllMessageRequestMode => assignment::all_modes, Blocking, Anyone, CopiedTable, Counted;

    ConsumerSendMsgBack => send_back::send_back, Blocking, Master, Log, Counted;
    RecallMessage => recall::recall, Inline, Master, Log, Counted;

    GetTimerCheckPoint => timer::check_point, Blocking, Anyone, CopiedTable, Counted;
    GetTimerMetrics => timer::metrics, Blocking, Anyone, CopiedTable, Counted;
    SwitchTimerEngine => timer::switch_engine, Inline, Anyone, Nothing, Counted;

    EndTransaction => transaction::end, Inline, Master, Log, Exempt;
    ResumeCheckHalfMessage => transaction::resume_check, Blocking, Master, Log, Counted;

    HeartBeat => client::heartbeat, Inline, Anyone, Nothing, Exempt;
    UnregisterClient => client::unregister, Inline, Anyone, Nothing, Exempt;
    CheckClientConfig => client::check_config, Inline, Anyone, Nothing, Counted;
    GetConsumerListByGroup => client::list, Inline, Anyone, Nothing, Exempt;
    GetConsumerConnectionList => client::consumers, Inline, Anyone, Nothing, Counted;
    GetProducerConnectionList => client::producers, Inline, Anyone, Nothing, Counted;
    GetAllProducerInfo => client::all_producers, Blocking, Anyone, Nothing, Counted;

    QueryConsumerOffset => offset::query, Inline, Anyone, TableEntries, Counted, queue("topic", "queueId", Committed);
    UpdateConsumerOffset => offset::update, Inline, Replica, Tables, Exempt, queue("topic", "queueId", Commit);
    GetMaxOffset => offset::max, Blocking, Anyone, Nothing, Counted, queue("topic", "queueId", Last);
    GetMinOffset => offset::min, Blocking, Anyone, Nothing, Counted, queue("topic", "queueId", First);
    SearchOffsetByTimestamp => offset::by_time, Blocking, Anyone, Nothing, Counted, queue("topic", "queueId", ByTime);
    GetEarliestMsgStoreTime => offset::earliest_time, Blocking, Anyone, Nothing, Counted, queue("topic", "queueId", FirstTime);
    GetAllConsumerOffset => offset::all, Blocking, Anyone, CopiedTable, Counted;
    GetAllDelayOffset => offset::all_delay, Inline, Anyone, CopiedTable, Counted;
    InvokeBrokerToResetOffset => offset::reset, Blocking, Replica, Tables, Counted [Offsets];
    CloneGroupOffset => offset::clone_group, Blocking, Replica, Tables, Counted [ClonedOffsets];
    SkipMessage => dead_letters::skip, Blocking, Master, Tables, Counted [Skipped];
    MarkDeadLetters => dead_letters::mark, Blocking, Master, Tables, Counted [DeadLetters];
    QueryCorrectionOffset => offset::correction, Blocking, Anyone, Nothing, Counted;

    InvokeBrokerToGetConsumerStatus => to_client::status, Inline, Anyone, Nothing, Counted;
    GetConsumerRunningInfo => to_client::running_info, Inline, Anyone, Nothing, Counted;
    RelayToProducer => relay::serve, Inline, Anyone, Nothing, Exempt;
    ConsumeMessageDirectly => to_client::consume_directly, Blocking, Anyone, Nothing, Counted;

    PopLiteMessage => lite::pop, Polls, Replica, Tables, Counted;
    LiteSubscriptionCtl => lite::subscribe, Blocking, Replica, Leader, Counted;
    GetBrokerLiteInfo => lite::broker_info, Blocking, Anyone, Nothing, Counted;
    GetParentTopicInfo => lite::parent_info, Blocking, Anyone, Nothing, Counted;
    GetLiteTopicInfo => lite::topic_info, Blocking, Anyone, Nothing, Counted;
    GetLiteClientInfo => lite::client_info, Blocking, Anyone, Nothing, Counted;
    GetLiteGroupInfo => lite::group_info, Blocking, Anyone, Nothing, Counted;
    TriggerLiteDispatch => lite::trigger_dispatch, Blocking, Anyone, Nothing, Counted;

    LockBatchMq => lock::take, Inline, Master, QueueLocks, Exempt;
    UnlockBatchMq => lock::give_back, Inline, Master, Tables, Exempt;

    UpdateAndCreateTopic => topic::update, Blocking, Master, Tables, Counted [Topic];
    UpdateAndCreateTopicList => topic::update_list, Blocking, Master, Tables, Counted [TopicList];
    UpdateAndCreateStaticTopic => static_topic::update, Blocking, Replica, Tables, Counted [Topic];
    DeleteTopicInBroker => topic::delete, Blocking, Master, Tables, Counted [Topic];
    DeleteTopicInBrokerList => topic::delete_list, Blocking, Master, Tables, Counted [DeletedTopics];
    DropDeletions => deletion::drop_failed, Blocking, Master, Tables, Counted [FailedDeletions];
    GetTopicConfig => topic::get, Inline, Anyone, Nothing, Counted;
    GetAllTopicConfig => topic::get_all, Blocking, Anyone, CopiedTable, Counted;
    GetSystemTopicListFromBroker => topic::system_list, Inline, Anyone, Nothing, Counted;
    QueryTopicConsumeByWho => topic::consumed_by, Inline, Anyone, Nothing, Counted;
    QueryTopicsByConsumer => topic::of_consumer, Inline, Anyone, Nothing, Counted;

    UpdateAndCreateSubscriptionGroup => group::update, Blocking, Master, Tables, Counted [Group];
    UpdateAndCreateSubscriptionGroupList => group::update_list, Blocking, Master, Tables, Counted [GroupList];
    DeleteSubscriptionGroup => group::delete, Blocking, Master, Tables, Counted [NamedGroup];
    DeleteSubscriptionGroupList => group::delete_list, Blocking, Master, Tables, Counted [DeletedGroups];
    GetSubscriptionGroupConfig => group::get, Blocking, Anyone, Nothing, Counted;
    GetAllSubscriptionGroupConfig => group::get_all, Blocking, Anyone, CopiedTable, Counted;
    UpdateAndGetGroupForbidden => group::forbidden, Blocking, Replica, Tables, Counted [Readable];
    QuerySubscriptionByConsumer => group::subscription, Inline, Anyone, Nothing, Counted;

    UpdateBrokerConfig => config::update, Blocking, Anyone, Nothing, Exempt [Configuration];
    GetBrokerConfig => config::get, Inline, Anyone, Nothing, Counted;

    ExchangeBrokerHaInfo => ha::exchange, Inline, Anyone, Nothing, Counted;
    GetBrokerEpochCache => ha::epochs, Inline, Anyone, Nothing, Counted;
    NotifyBrokerRoleChanged => ha::role_changed, Inline, Anyone, Nothing, Counted;
    GetBrokerHaStatus => ha::status, Inline, Anyone, Nothing, Counted;
    ResetMasterFlushOffset => ha::reset_flushed, Blocking, Anyone, Nothing, Counted [Files("reset master flush offset")];
    ReadLog => ha::read_log, Blocking, Anyone, Nothing, Counted;
    ReadCompactedFile => ha::read_compacted_file, Blocking, Anyone, Nothing, Counted;
    GetEndedQueues => ha::ended_queues, Blocking, Anyone, CopiedTable, Counted;
    GetEscaped => ha::escaped, Blocking, Anyone, Nothing, Exempt;
    RaftControl => ha::raft_control, Inline, Anyone, Nothing, Counted [Members];
    HandOver => ha::hand_over, Inline, Anyone, Nothing, Counted [Role("hand over master")];
    Vouch => ha::vouch, Inline, Anyone, Nothing, Counted;
    TakeOver => ha::take_over, Inline, Anyone, Nothing, Counted [Role("take over master")];

    DeleteExpiredCommitLog => clean::expired_commit_log, Blocking, Anyone, Nothing, Counted [Files("delete expired commit log")];
    CleanExpiredConsumeQueue => clean::expired_consume_queues, Blocking, Anyone, Nothing, Counted [Files("delete expired consume queues")];
    CleanUnusedTopic => clean::unused_topics, Blocking, Anyone, Nothing, Counted [Files("delete unused queues")];
    UpdateColdDataFlowCtrConfig => maintenance::set_cold_data, Blocking, Anyone, Nothing, Counted [ColdData];
    RemoveColdDataFlowCtrConfig => maintenance::unset_cold_data, Blocking, Anyone, Nothing, Counted [ColdData];
    GetColdDataFlowCtrInfo => maintenance::cold_data, Inline, Anyone, Nothing, Counted;
    SetCommitLogReadMode => maintenance::set_read_mode, Blocking, Anyone, Nothing, Counted [Configuration];
    CheckRocksDbCqWriteProgress => maintenance::check_rocksdb, Inline, Anyone, Nothing, Counted;
    ExportRocksDbConfigToJson => maintenance::export_rocksdb, Inline, Anyone, Nothing, Counted;
    NotifyMinBrokerIdChange => maintenance::min_broker_id, Inline, Anyone, Nothing, Counted;

    GetChanges => audit::newest, Blocking, Anyone, Nothing, Counted;
    GetAccessReport => auth::report, Blocking, Anyone, Nothing, Counted;
    GetRefusals => refusals::list, Blocking, Anyone, Nothing, Counted;
    ReportProxy => refusals::keep_report, Blocking, Anyone, Nothing, Exempt;
    GetLoggedErrors => runtime::logged_errors, Blocking, Anyone, Nothing, Counted;
    GetBrokerRuntimeInfo => runtime::info, Blocking, Anyone, Nothing, Counted;

    GetTopicStatsInfo => stats::topic, Blocking, Anyone, Nothing, Counted;
    GetConsumeStats => stats::consume, Blocking, Anyone, Nothing, Counted;
    GetBrokerConsumeStats => stats::consume_all, Blocking, Anyone, Nothing, Counted;
    GetGroupSums => summaries::groups, Blocking, Anyone, Nothing, Counted;
    GetSumsOfGroup => summaries::group, Blocking, Anyone, Nothing, Counted;
    GetTopicSums => summaries::topics, Blocking, Anyone, Nothing, Counted;
    QueryConsumeTimeSpan => stats::time_span, Blocking, Anyone, Nothing, Counted;
    ViewBrokerStatsData => stats::view, Inline, Anyone, Nothing, Counted;

    QueryConsumeQueue => query::consume_queue, Blocking, Anyone, Nothing, Counted;
    QueryMessage => query::by_key, Blocking, Anyone, Nothing, Counted;
    ViewMessageById => query::view, Blocking, Anyone, Nothing, Counted;

    AuthCreateUser => auth::create_user, Blocking, Master, Tables, Counted [User];
    AuthUpdateUser => auth::update_user, Blocking, Master, Tables, Counted [User];
    AuthDeleteUser => auth::delete_user, Blocking, Master, Tables, Counted [User];
    AuthCreateAcl => auth::put_acl, Blocking, Master, Tables, Counted [Rules];
    AuthUpdateAcl => auth::put_acl, Blocking, Master, Tables, Counted [Rules];
    AuthDeleteAcl => auth::delete_acl, Blocking, Master, Tables, Counted [Rules];
    AuthGetUser => auth::get_user, Inline, Anyone, Nothing, Counted;
    AuthListUser => auth::list_users, Inline, Anyone, Nothing, Counted;
    AuthGetAcl => auth::get_acl, Inline, Anyone, Nothing, Counted;
    AuthListAcl => auth::list_acls, Inline, Anyone, Nothing, Counted;
}

/// Whether the second port refuses the request.
pub fn is_consuming(code: i32) -> bool {
    let row = RequestCode::from_i32(code).and_then(row);
    row.is_some_and(|row| row.share == RateLimitClass::Consumes)
}

/// Whether the request may wait for messages.
pub fn is_long_poll(code: RequestCode) -> bool {
    row(code).is_some_and(|row| matches!(row.runs, HandlerThread::Polls | HandlerThread::Reads))
}

/// Ordered pops have no check point in the log. A table has the state of their queue.
fn is_ordered_pop(_: &Broker, request: &Command) -> bool {
    request.fields.get("order") == Some("true")
}

fn is_of_ordered_pop(_: &Broker, request: &Command) -> bool {
    request.fields.get("extraInfo").is_some_and(is_of_ordered)
}

fn may_be_of_ordered_pop(broker: &Broker, _: &Command) -> bool {
    broker.tables.orders.count() > 0
}

#[cfg(test)]
mod tests {
    use skua_protocol::request_code::RequestEffect;

    use super::*;

    /// Requests that change only this process or its files, or that servers send about their roles.
    const LOCAL: &str = "PopRollback SwitchTimerEngine HeartBeat UnregisterClient ConsumeMessageDirectly \
        TriggerLiteDispatch UpdateBrokerConfig ExchangeBrokerHaInfo NotifyBrokerRoleChanged \
        ResetMasterFlushOffset GetEscaped RaftControl HandOver TakeOver DeleteExpiredCommitLog \
        CleanExpiredConsumeQueue CleanUnusedTopic UpdateColdDataFlowCtrConfig \
        RemoveColdDataFlowCtrConfig SetCommitLogReadMode ExportRocksDbConfigToJson \
        NotifyMinBrokerIdChange RelayToProducer ReportProxy";

    #[test]
    fn every_change_of_shared_state_is_behind_the_fence() {
        for &code in RequestCode::ALL.iter().filter(|code| code.effect() == RequestEffect::Changes)
        {
            let is_local = LOCAL.split(' ').any(|name| name == format!("{code:?}"));
            let is_fenced = row(code).map(|row| row.is_fenced(&Command::success()));
            assert_ne!(is_fenced, Some(is_local), "{code:?}");
        }
    }
}
