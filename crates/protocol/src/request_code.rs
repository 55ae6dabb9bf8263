//! The table of all requests (Java: `RequestCode` of 5.5.0, and Skua's own codes from 770001 on).
//!
//! Each row has the number, Java's name, the program that serves the request, whether the request
//! changes anything there, and the right that the sender needs. Access control, mqadmin's dry run
//! and the table in `docs/reference/compatibility.md` use these rows. A row that lacks one of these values
//! does not compile. A row may end with [flags](RequestFlag). Each of them lifts a limit, so a row without
//! flags is on the safe side.
//!
//! If a request to a server of Skua has a JSON body, the type in [`crate::body`] follows the name
//! in parentheses. The tests generate hostile requests from the types of header and body.
//!
//! ```
//! skua_protocol::requests! {
//!     /// A row that is complete.
//!     pub enum Complete;
//!     DeleteAll = 1, "DELETE_ALL", Broker, Changes, Cluster(&[Delete]);
//! }
//! # fn main() {}
//! ```
//! ```compile_fail
//! skua_protocol::requests! {
//!     /// Nobody has said who may send it.
//!     pub enum WithoutRight;
//!     DeleteAll = 1, "DELETE_ALL", Broker, Changes;
//! }
//! ```
//!
//! The headers are in [`crate::request`]. A broker's handlers are in `skua-broker`,
//! `request/table.rs`.

/// The program that serves a request in RocketMQ. The servers of Skua serve all of their requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    Broker,
    NameServer,
    /// A client, which gets the request from a broker.
    Client,
    Controller,
    /// A container that runs several brokers in one process. Skua has none.
    Container,
    /// RocketMQ defines the number but has no handler for it.
    Nobody,
}

impl ServerKind {
    /// The remark with which this server refuses a request that it does not serve. It begins like
    /// Java's, and names the mistake if the request is for another kind of server.
    pub fn refusal_of(self, code: i32) -> String {
        let text = format!(" request type {code} not supported");
        let meant = RequestCode::from_i32(code).map(RequestCode::server).filter(|it| *it != self);
        let Some(((here, _), (meant, port))) = self.kind().zip(meant.and_then(Self::kind)) else {
            return text;
        };
        format!("{text}: this is a {here}, but the request is for a {meant} (usually port {port})")
    }

    /// The name and the usual port of a server that Skua has.
    fn kind(self) -> Option<(&'static str, u16)> {
        match self {
            Self::Broker => Some(("broker", 10911)),
            Self::NameServer => Some(("name server", 9876)),
            Self::Controller => Some(("controller", 9878)),
            Self::Client | Self::Container | Self::Nobody => None,
        }
    }
}

/// Whether a request changes the state of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestEffect {
    Reads,
    Changes,
}

/// The optional values at the end of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFlag {
    /// Brokers send the request to each other or to name servers, with their own account. Proxies use it,
    /// too. That account may send no other requests.
    FromBrokers = 1,
    /// The request is frequent and its answer is always short, so it does not wait for memory for that answer.
    ShortAnswer = 2,
    /// The answer of a broker's read does not grow with its tables, so it does not use the threads for reports.
    BoundedAnswer = 4,
}

/// Declares the table. Public only for the documentation tests above.
#[doc(hidden)]
#[macro_export]
macro_rules! requests {
    (
        $(#[$meta:meta])*
        pub enum $name:ident;
        $(
            $(#[$doc:meta])*
            $variant:ident $(($body:ident))? = $number:literal, $text:literal, $server:ident,
                $effect:ident, $right:expr $(, $flag:ident)*;
        )+
    ) => {
        $crate::codes! {
            $(#[$meta])*
            pub enum $name;
            $($(#[$doc])* $variant = $number, $text;)+
        }

        /// Calls a macro with all rows of the table, each as `Server Name;` or `Server Name(Body);`.
        #[macro_export]
        macro_rules! with_requests {
            ($callback:ident) => {
                $callback! { $($server $variant $(($body))?;)+ }
            };
        }

        impl $name {
            pub const fn server(self) -> $crate::request_code::ServerKind {
                use $crate::request_code::ServerKind;
                match self {
                    $(Self::$variant => ServerKind::$server,)+
                }
            }

            pub const fn effect(self) -> $crate::request_code::RequestEffect {
                use $crate::request_code::RequestEffect;
                match self {
                    $(Self::$variant => RequestEffect::$effect,)+
                }
            }

            pub const fn has(self, flag: $crate::request_code::RequestFlag) -> bool {
                let flags = match self {
                    $(Self::$variant => 0 $(| $crate::request_code::RequestFlag::$flag as u8)*,)+
                };
                flags & flag as u8 != 0
            }

            /// The right that the sender needs.
            #[allow(unused_imports, reason = "small tables need few of them")]
            pub const fn right(self) -> $crate::permission::RequiredPermission {
                use $crate::permission::{Action::*, BodyResources::*, ResourceField::*, RequiredPermission::*};
                match self {
                    $(Self::$variant => $right,)+
                }
            }
        }
    };
}

/// Declares a function that returns a server's row for a request code.
///
/// This does not compile if the row of a request is missing, or if a row belongs to another
/// server's request.
#[macro_export]
macro_rules! served {
    (
        $(#[$meta:meta])*
        $server:ident: $vis:vis fn $name:ident -> $row:ty;
        $($code:ident => $value:expr,)+
    ) => {
        $(#[$meta])*
        $vis const fn $name(code: $crate::RequestCode) -> Option<$row> {
            match code {
                $($crate::RequestCode::$code => Some($value),)+
                _ => None,
            }
        }

        const _: () = {
            let mut at = 0;
            while at < $crate::RequestCode::ALL.len() {
                let code = $crate::RequestCode::ALL[at];
                let is_ours = matches!(code.server(), $crate::request_code::ServerKind::$server);
                assert!(is_ours == $name(code).is_some(), "a row is missing, or belongs to another server's request");
                at += 1;
            }
        };
    };
}

requests! {
    /// The code of a request.
    pub enum RequestCode;

    /// Send one message, with long field names.
    SendMessage = 10, "SEND_MESSAGE", Broker, Changes, Send("topic"), ShortAnswer;
    /// Fetch messages of a queue, with long polling.
    PullMessage = 11, "PULL_MESSAGE", Broker, Reads, Consume(&[Sub]), FromBrokers, BoundedAnswer;
    /// Find messages by key or unique id.
    QueryMessage = 12, "QUERY_MESSAGE", Broker, Reads, On(&[Sub, Get], &[Topic("topic")]), BoundedAnswer;
    /// Number without a handler.
    QueryBrokerOffset = 13, "QUERY_BROKER_OFFSET", Nobody, Reads, Known;
    /// Committed offset of a consumer group in a queue.
    QueryConsumerOffset = 14, "QUERY_CONSUMER_OFFSET", Broker, Reads, Consume(&[Sub, Get]), FromBrokers,
        BoundedAnswer;
    /// Commit a consumer group's offset.
    UpdateConsumerOffset = 15, "UPDATE_CONSUMER_OFFSET", Broker, Changes, Consume(&[Sub, Update]), FromBrokers,
        ShortAnswer;
    /// Create or change a topic.
    UpdateAndCreateTopic = 17, "UPDATE_AND_CREATE_TOPIC", Broker, Changes,
        On(&[Create], &[Topic("topic")]);
    /// Create or change several topics.
    UpdateAndCreateTopicList(TopicConfigList) = 18, "UPDATE_AND_CREATE_TOPIC_LIST", Broker, Changes,
        Body(Topics);
    /// All topics of a broker with their configuration.
    GetAllTopicConfig = 21, "GET_ALL_TOPIC_CONFIG", Broker, Reads, Known, FromBrokers;
    /// Number without a handler.
    GetTopicConfigList = 22, "GET_TOPIC_CONFIG_LIST", Nobody, Reads, Known;
    /// Number without a handler.
    GetTopicNameList = 23, "GET_TOPIC_NAME_LIST", Nobody, Reads, Known;
    /// Change broker configuration while running.
    UpdateBrokerConfig = 25, "UPDATE_BROKER_CONFIG", Broker, Changes, Cluster(&[Update]);
    /// Broker configuration as properties text.
    GetBrokerConfig = 26, "GET_BROKER_CONFIG", Broker, Reads, Known, FromBrokers;
    /// Number without a handler.
    TriggerDeleteFiles = 27, "TRIGGER_DELETE_FILES", Nobody, Reads, Known;
    /// The broker's counters and state as a key-value table.
    GetBrokerRuntimeInfo = 28, "GET_BROKER_RUNTIME_INFO", Broker, Reads, Known, FromBrokers, BoundedAnswer;
    /// Queue offset of the message stored at a time.
    SearchOffsetByTimestamp = 29, "SEARCH_OFFSET_BY_TIMESTAMP", Broker, Reads,
        On(&[Get], &[Topic("topic")]), FromBrokers, BoundedAnswer;
    /// Queue offset after the last message.
    GetMaxOffset = 30, "GET_MAX_OFFSET", Broker, Reads, On(&[Get], &[Topic("topic")]), FromBrokers,
        BoundedAnswer;
    /// Queue offset of the first message that still exists.
    GetMinOffset = 31, "GET_MIN_OFFSET", Broker, Reads, On(&[Get], &[Topic("topic")]), FromBrokers,
        BoundedAnswer;
    /// Store time of the first message that still exists.
    GetEarliestMsgStoreTime = 32, "GET_EARLIEST_MSG_STORETIME", Broker, Reads,
        On(&[Get], &[Topic("topic")]), FromBrokers, BoundedAnswer;
    /// One message by its physical offset.
    ViewMessageById = 33, "VIEW_MESSAGE_BY_ID", Broker, Reads,
        On(&[Get], &[Maybe(&Topic("topic"))]), BoundedAnswer;
    /// A client reports its groups and subscriptions.
    HeartBeat(HeartbeatData) = 34, "HEART_BEAT", Broker, Changes, Body(Heartbeat), ShortAnswer;
    /// A client unregisters before it stops.
    UnregisterClient = 35, "UNREGISTER_CLIENT", Broker, Changes,
        On(&[Sub], &[Maybe(&Group("consumerGroup"))]);
    /// A consumer returns a message that it wants to get again later.
    ConsumerSendMsgBack = 36, "CONSUMER_SEND_MSG_BACK", Broker, Changes,
        On(&[Sub], &[Group("group")]), ShortAnswer;
    /// Commit or roll back a half message.
    EndTransaction = 37, "END_TRANSACTION", Broker, Changes,
        On(&[Pub], &[Maybe(&Topic("topic"))]), ShortAnswer;
    /// Client ids of a consumer group.
    GetConsumerListByGroup = 38, "GET_CONSUMER_LIST_BY_GROUP", Broker, Reads,
        On(&[Sub, Get], &[Group("consumerGroup")]);
    /// Broker asks a producer for the state of a half message.
    CheckTransactionState = 39, "CHECK_TRANSACTION_STATE", Client, Reads, Known;
    /// Broker tells consumers that the members of their group changed.
    NotifyConsumerIdsChanged = 40, "NOTIFY_CONSUMER_IDS_CHANGED", Client, Changes, Known;
    /// Take order locks on queues.
    LockBatchMq(LockBatch) = 41, "LOCK_BATCH_MQ", Broker, Changes, Body(QueueLocks), FromBrokers;
    /// Release order locks on queues.
    UnlockBatchMq(LockBatch) = 42, "UNLOCK_BATCH_MQ", Broker, Changes,
        Body(QueueLocks), FromBrokers;
    /// All consumer offsets, for a slave.
    GetAllConsumerOffset = 43, "GET_ALL_CONSUMER_OFFSET", Broker, Reads, Cluster(&[Get]), FromBrokers;
    /// Progress of the delay levels, for a slave.
    GetAllDelayOffset = 45, "GET_ALL_DELAY_OFFSET", Broker, Reads, Known, FromBrokers;
    /// Check a subscription before a consumer starts.
    CheckClientConfig(CheckClient) = 46, "CHECK_CLIENT_CONFIG", Broker, Reads, Known;
    /// Number without a handler.
    GetClientConfig = 47, "GET_CLIENT_CONFIG", Nobody, Reads, Known;
    /// Timer checkpoint, for a slave.
    GetTimerCheckPoint = 60, "GET_TIMER_CHECK_POINT", Broker, Reads, Known, FromBrokers;
    /// Timer metrics, for a slave.
    GetTimerMetrics = 61, "GET_TIMER_METRICS", Broker, Reads, Known, FromBrokers;
    /// Store a configuration value at the name server.
    PutKvConfig = 100, "PUT_KV_CONFIG", NameServer, Changes, Known;
    /// Read a configuration value of the name server.
    GetKvConfig = 101, "GET_KV_CONFIG", NameServer, Reads, Known;
    /// Delete a configuration value of the name server.
    DeleteKvConfig = 102, "DELETE_KV_CONFIG", NameServer, Changes, Known;
    /// A broker registers with its topics.
    RegisterBroker(RegisterBrokerBody) = 103, "REGISTER_BROKER", NameServer, Changes,
        Known, FromBrokers;
    /// A broker unregisters.
    UnregisterBroker = 104, "UNREGISTER_BROKER", NameServer, Changes, Known, FromBrokers;
    /// Brokers and queues of a topic.
    GetRouteInfoByTopic = 105, "GET_ROUTEINFO_BY_TOPIC", NameServer, Reads, Route("topic");
    /// All brokers of all clusters.
    GetBrokerClusterInfo = 106, "GET_BROKER_CLUSTER_INFO", NameServer, Reads, Known;
    /// Create or change a subscription group.
    UpdateAndCreateSubscriptionGroup(SubscriptionGroupConfig) = 200,
        "UPDATE_AND_CREATE_SUBSCRIPTIONGROUP", Broker, Changes, Body(OneGroup);
    /// All subscription groups of a broker.
    GetAllSubscriptionGroupConfig = 201, "GET_ALL_SUBSCRIPTIONGROUP_CONFIG", Broker, Reads, Known, FromBrokers;
    /// Offsets of a topic's queues.
    GetTopicStatsInfo = 202, "GET_TOPIC_STATS_INFO", Broker, Reads, On(&[Get], &[Topic("topic")]);
    /// Connections and subscriptions of a consumer group.
    GetConsumerConnectionList = 203, "GET_CONSUMER_CONNECTION_LIST", Broker, Reads,
        On(&[Get], &[Group("consumerGroup")]);
    /// Connections of a producer group.
    GetProducerConnectionList = 204, "GET_PRODUCER_CONNECTION_LIST", Broker, Reads, Cluster(&[Get]);
    /// Remove the write permission from all topics of a broker.
    WipeWritePermOfBroker = 205, "WIPE_WRITE_PERM_OF_BROKER", NameServer, Changes, Known;
    /// All topics that the name server knows.
    GetAllTopicListFromNameServer = 206, "GET_ALL_TOPIC_LIST_FROM_NAMESERVER", NameServer, Reads,
        Known;
    /// Delete a subscription group.
    DeleteSubscriptionGroup = 207, "DELETE_SUBSCRIPTIONGROUP", Broker, Changes,
        On(&[Delete], &[Group("groupName")]);
    /// Progress of a consumer group.
    GetConsumeStats = 208, "GET_CONSUME_STATS", Broker, Reads,
        On(&[Get], &[Group("consumerGroup"), Maybe(&Topic("topic")), Maybe(&TopicList("topicList", ';'))]);
    /// Number without a handler.
    SuspendConsumer = 209, "SUSPEND_CONSUMER", Nobody, Reads, Known;
    /// Number without a handler.
    ResumeConsumer = 210, "RESUME_CONSUMER", Nobody, Reads, Known;
    /// Number without a handler.
    ResetConsumerOffsetInConsumer = 211, "RESET_CONSUMER_OFFSET_IN_CONSUMER", Nobody, Reads, Known;
    /// Number without a handler.
    ResetConsumerOffsetInBroker = 212, "RESET_CONSUMER_OFFSET_IN_BROKER", Nobody, Reads, Known;
    /// Number without a handler.
    AdjustConsumerThreadPool = 213, "ADJUST_CONSUMER_THREAD_POOL", Nobody, Reads, Known;
    /// Number without a handler.
    WhoConsumeTheMessage = 214, "WHO_CONSUME_THE_MESSAGE", Nobody, Reads, Known;
    /// Delete a topic on a broker.
    DeleteTopicInBroker = 215, "DELETE_TOPIC_IN_BROKER", Broker, Changes,
        On(&[Delete], &[Topic("topic")]);
    /// Delete a topic at the name server.
    DeleteTopicInNamesrv = 216, "DELETE_TOPIC_IN_NAMESRV", NameServer, Changes, Known;
    /// Register one topic's queues at the name server.
    RegisterTopicInNamesrv(RouteData) = 217, "REGISTER_TOPIC_IN_NAMESRV", NameServer, Changes,
        Known, FromBrokers;
    /// All configuration values of a namespace.
    GetKvListByNamespace = 219, "GET_KVLIST_BY_NAMESPACE", NameServer, Reads, Known;
    /// Broker tells consumers to reset offsets.
    ResetConsumerClientOffset = 220, "RESET_CONSUMER_CLIENT_OFFSET", Client, Changes, Known;
    /// Broker asks a consumer for its offsets.
    GetConsumerStatusFromClient = 221, "GET_CONSUMER_STATUS_FROM_CLIENT", Client, Reads, Known;
    /// Reset a consumer group's offsets.
    InvokeBrokerToResetOffset = 222, "INVOKE_BROKER_TO_RESET_OFFSET", Broker, Changes,
        On(&[Update], &[Group("group"), Topic("topic")]);
    /// Offsets as the consumers of a group see them.
    InvokeBrokerToGetConsumerStatus = 223, "INVOKE_BROKER_TO_GET_CONSUMER_STATUS", Broker, Reads,
        On(&[Get], &[Topic("topic"), Group("group")]);
    /// Topics of a cluster.
    GetTopicsByCluster = 224, "GET_TOPICS_BY_CLUSTER", NameServer, Reads, Known;
    /// Create or change several subscription groups.
    UpdateAndCreateSubscriptionGroupList(SubscriptionGroupConfigList) = 225,
        "UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST", Broker, Changes, Body(Groups);
    /// Consumer groups of a topic.
    QueryTopicConsumeByWho = 300, "QUERY_TOPIC_CONSUME_BY_WHO", Broker, Reads,
        On(&[Get], &[Topic("topic")]);
    /// Removed feature, number without a handler.
    RegisterFilterServer = 301, "REGISTER_FILTER_SERVER", Nobody, Reads, Known;
    /// Removed feature, number without a handler.
    RegisterMessageFilterClass = 302, "REGISTER_MESSAGE_FILTER_CLASS", Nobody, Reads, Known;
    /// The store times that a group has consumed, per queue.
    QueryConsumeTimeSpan = 303, "QUERY_CONSUME_TIME_SPAN", Broker, Reads,
        On(&[Get], &[Topic("topic"), Group("group")]);
    /// System topics, from the name server.
    GetSystemTopicListFromNs = 304, "GET_SYSTEM_TOPIC_LIST_FROM_NS", NameServer, Reads, Known;
    /// System topics, from a broker.
    GetSystemTopicListFromBroker = 305, "GET_SYSTEM_TOPIC_LIST_FROM_BROKER", Broker, Reads, Known;
    /// Delete consume queue files that are no longer needed.
    CleanExpiredConsumeQueue = 306, "CLEAN_EXPIRED_CONSUMEQUEUE", Broker, Changes,
        Cluster(&[Update]);
    /// The state of a running consumer. The broker forwards the request to the client.
    GetConsumerRunningInfo = 307, "GET_CONSUMER_RUNNING_INFO", Broker, Reads,
        On(&[Get], &[Group("consumerGroup")]);
    /// Offsets that would correct a group's position.
    QueryCorrectionOffset = 308, "QUERY_CORRECTION_OFFSET", Broker, Reads,
        On(&[Get], &[Maybe(&GroupList("filterGroups", ',')), Group("compareGroup"), Topic("topic")]);
    /// Make one client consume one message now. The broker forwards the request to the client.
    ConsumeMessageDirectly = 309, "CONSUME_MESSAGE_DIRECTLY", Broker, Changes,
        On(&[Sub], &[Group("consumerGroup"), Maybe(&Topic("topic"))]);
    /// Send one message, with one-letter field names.
    SendMessageV2 = 310, "SEND_MESSAGE_V2", Broker, Changes, Send("b"), FromBrokers, ShortAnswer;
    /// Topics with the unit flag.
    GetUnitTopicList = 311, "GET_UNIT_TOPIC_LIST", NameServer, Reads, Known;
    /// Topics with the unit subscription flag.
    GetHasUnitSubTopicList = 312, "GET_HAS_UNIT_SUB_TOPIC_LIST", NameServer, Reads, Known;
    /// Topics with the unit subscription flag but not the unit flag.
    GetHasUnitSubUnunitTopicList = 313, "GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST", NameServer, Reads,
        Known;
    /// Copy a group's offsets to another group.
    CloneGroupOffset = 314, "CLONE_GROUP_OFFSET", Broker, Changes,
        On(&[Update], &[Group("destGroup"), Group("srcGroup"), Maybe(&Topic("topic"))]);
    /// One statistics counter of a broker.
    ViewBrokerStatsData = 315, "VIEW_BROKER_STATS_DATA", Broker, Reads, Cluster(&[Get]);
    /// Delete consume queues of deleted topics.
    CleanUnusedTopic = 316, "CLEAN_UNUSED_TOPIC", Broker, Changes, Cluster(&[Update]);
    /// Progress of all consumer groups of a broker.
    GetBrokerConsumeStats = 317, "GET_BROKER_CONSUME_STATS", Broker, Reads, Cluster(&[Get]);
    /// Change name server configuration while running.
    UpdateNamesrvConfig = 318, "UPDATE_NAMESRV_CONFIG", NameServer, Changes, Known;
    /// Name server configuration as properties text.
    GetNamesrvConfig = 319, "GET_NAMESRV_CONFIG", NameServer, Reads, Cluster(&[Get]);
    /// Send several messages in one body.
    SendBatchMessage = 320, "SEND_BATCH_MESSAGE", Broker, Changes, Send("b"), ShortAnswer;
    /// Entries of a consume queue.
    QueryConsumeQueue = 321, "QUERY_CONSUME_QUEUE", Broker, Reads,
        On(&[Get], &[Topic("topic"), Maybe(&Group("consumerGroup"))]);
    /// Ask whether the name server has a broker's current data.
    QueryDataVersion(DataVersion) = 322, "QUERY_DATA_VERSION", NameServer, Changes,
        Known, FromBrokers;
    /// Check a half message again that the broker had given up.
    ResumeCheckHalfMessage = 323, "RESUME_CHECK_HALF_MESSAGE", Broker, Changes,
        On(&[Update], &[Maybe(&Topic("topic"))]);
    /// Send a reply, with long field names.
    SendReplyMessage = 324, "SEND_REPLY_MESSAGE", Broker, Changes, Reply("topic"), ShortAnswer;
    /// Send a reply, with one-letter field names.
    SendReplyMessageV2 = 325, "SEND_REPLY_MESSAGE_V2", Broker, Changes, Reply("b"), ShortAnswer;
    /// Broker forwards a reply to the client that waits for it.
    PushReplyMessageToClient = 326, "PUSH_REPLY_MESSAGE_TO_CLIENT", Client, Changes, Known;
    /// Restore the write permission of all topics of a broker.
    AddWritePermOfBroker = 327, "ADD_WRITE_PERM_OF_BROKER", NameServer, Changes, Known;
    /// All connected producers.
    GetAllProducerInfo = 328, "GET_ALL_PRODUCER_INFO", Broker, Reads, Cluster(&[Get]);
    /// Delete expired commit log files.
    DeleteExpiredCommitLog = 329, "DELETE_EXPIRED_COMMITLOG", Broker, Changes, Cluster(&[Update]);
    /// Topics that a consumer group reads.
    QueryTopicsByConsumer = 343, "QUERY_TOPICS_BY_CONSUMER", Broker, Reads,
        On(&[Get], &[Group("group")]);
    /// A group's subscription to a topic.
    QuerySubscriptionByConsumer = 345, "QUERY_SUBSCRIPTION_BY_CONSUMER", Broker, Reads,
        On(&[Get], &[Group("group"), Topic("topic")]);
    /// Configuration of one topic.
    GetTopicConfig = 351, "GET_TOPIC_CONFIG", Broker, Reads, Route("topic"), BoundedAnswer;
    /// Configuration of one subscription group.
    GetSubscriptionGroupConfig = 352, "GET_SUBSCRIPTIONGROUP_CONFIG", Broker, Reads,
        On(&[Sub, Get], &[Group("group")]), BoundedAnswer;
    /// Allow or forbid a group to read a topic.
    UpdateAndGetGroupForbidden = 353, "UPDATE_AND_GET_GROUP_FORBIDDEN", Broker, Changes,
        On(&[Update], &[Group("group"), Topic("topic")]);
    /// Compare RocksDB consume queues with files.
    CheckRocksDbCqWriteProgress = 354, "CHECK_ROCKSDB_CQ_WRITE_PROGRESS", Broker, Reads,
        On(&[Get], &[Topic("topic")]);
    /// Export RocksDB configuration as JSON.
    ExportRocksDbConfigToJson = 355, "EXPORT_ROCKSDB_CONFIG_TO_JSON", Broker, Changes,
        Cluster(&[Get]);
    /// Fetch messages like code 11, for a lite pull consumer.
    LitePullMessage = 361, "LITE_PULL_MESSAGE", Broker, Reads, Consume(&[Sub]), FromBrokers, BoundedAnswer;
    /// Cancel a delayed message that is not delivered yet.
    RecallMessage = 370, "RECALL_MESSAGE", Broker, Changes, On(&[Pub], &[Topic("topic")]);
    /// Queues that a client should read. The broker assigns them.
    QueryAssignment(QueryAssignmentBody) = 400, "QUERY_ASSIGNMENT", Broker, Reads, Body(Assignment);
    /// Choose between pull and pop for a group and a topic.
    SetMessageRequestMode(MessageRequestModeConfig) = 401, "SET_MESSAGE_REQUEST_MODE", Broker,
        Changes, Body(RequestMode);
    /// All choices between pull and pop, for a slave.
    GetAllMessageRequestMode = 402, "GET_ALL_MESSAGE_REQUEST_MODE", Broker, Reads, Known, FromBrokers;
    /// Create or change a static topic.
    UpdateAndCreateStaticTopic(TopicQueueMappingDetail) = 513, "UPDATE_AND_CREATE_STATIC_TOPIC",
        Broker, Changes, On(&[Create], &[Topic("topic")]);
    /// Addresses of all brokers of one broker name.
    GetBrokerMemberGroup = 901, "GET_BROKER_MEMBER_GROUP", NameServer, Reads, Known;
    /// Start a broker in a container.
    AddBroker = 902, "ADD_BROKER", Container, Changes, Known;
    /// Stop a broker of a container.
    RemoveBroker = 903, "REMOVE_BROKER", Container, Changes, Known;
    /// A broker reports that it is alive.
    BrokerHeartbeat = 904, "BROKER_HEARTBEAT", NameServer, Changes, Known, FromBrokers, ShortAnswer;
    /// The smallest broker id of a broker name changed.
    NotifyMinBrokerIdChange = 905, "NOTIFY_MIN_BROKER_ID_CHANGE", Broker, Changes, Cluster(&[Update]), FromBrokers;
    /// Master and slave exchange their HA state.
    ExchangeBrokerHaInfo = 906, "EXCHANGE_BROKER_HA_INFO", Broker, Changes, Cluster(&[Update]), FromBrokers;
    /// State of the replication connections.
    GetBrokerHaStatus = 907, "GET_BROKER_HA_STATUS", Broker, Reads, Known, FromBrokers;
    /// Set the flush offset that a slave has learned from its master.
    ResetMasterFlushOffset = 908, "RESET_MASTER_FLUSH_OFFSET", Broker, Changes, Cluster(&[Update]), FromBrokers;
    /// Change the set of in-sync replicas.
    ControllerAlterSyncStateSet(SyncStateSet) = 1001, "CONTROLLER_ALTER_SYNC_STATE_SET", Controller,
        Changes, Cluster(&[Update]), FromBrokers;
    /// Elect a master.
    ControllerElectMaster = 1002, "CONTROLLER_ELECT_MASTER", Controller, Changes,
        Cluster(&[Update]), FromBrokers;
    /// A broker registers at the controller.
    ControllerRegisterBroker = 1003, "CONTROLLER_REGISTER_BROKER", Controller, Changes,
        Cluster(&[Update]), FromBrokers;
    /// Master of a broker name.
    ControllerGetReplicaInfo = 1004, "CONTROLLER_GET_REPLICA_INFO", Controller, Reads, Known, FromBrokers,
        ShortAnswer;
    /// State of the controller group.
    ControllerGetMetadataInfo = 1005, "CONTROLLER_GET_METADATA_INFO", Controller, Reads, Known, FromBrokers;
    /// In-sync replicas of broker names.
    ControllerGetSyncStateData(BrokerNames) = 1006, "CONTROLLER_GET_SYNC_STATE_DATA", Controller, Reads,
        Known, FromBrokers;
    /// Epochs of a broker's log.
    GetBrokerEpochCache = 1007, "GET_BROKER_EPOCH_CACHE", Broker, Reads, Cluster(&[Get]), FromBrokers;
    /// Controller tells a broker its role.
    NotifyBrokerRoleChanged(SyncStateSet) = 1008, "NOTIFY_BROKER_ROLE_CHANGED", Broker, Changes,
        Cluster(&[Update]), FromBrokers;
    /// Change controller configuration while running.
    UpdateControllerConfig = 1009, "UPDATE_CONTROLLER_CONFIG", Controller, Changes, Cluster(&[Update]);
    /// Controller configuration as properties text.
    GetControllerConfig = 1010, "GET_CONTROLLER_CONFIG", Controller, Reads, Cluster(&[Get]);
    /// Remove replicas of a broker name.
    CleanBrokerData = 1011, "CLEAN_BROKER_DATA", Controller, Changes, Cluster(&[Update]);
    /// Ask the controller for a free broker id.
    ControllerGetNextBrokerId = 1012, "CONTROLLER_GET_NEXT_BROKER_ID", Controller, Reads, Known, FromBrokers;
    /// Claim a broker id.
    ControllerApplyBrokerId = 1013, "CONTROLLER_APPLY_BROKER_ID", Controller, Changes,
        Cluster(&[Update]), FromBrokers;
    /// Internal to the controller's Raft log.
    BrokerCloseChannelRequest = 1014, "BROKER_CLOSE_CHANNEL_REQUEST", Nobody, Changes, Known;
    /// Internal to the controller's Raft log.
    CheckNotActiveBrokerRequest = 1015, "CHECK_NOT_ACTIVE_BROKER_REQUEST", Nobody, Changes,
        Known;
    /// Internal to the controller's Raft log.
    GetBrokerLiveInfoRequest = 1016, "GET_BROKER_LIVE_INFO_REQUEST", Nobody, Changes, Known;
    /// Internal to the controller's Raft log.
    GetSyncStateDataRequest = 1017, "GET_SYNC_STATE_DATA_REQUEST", Nobody, Changes, Known;
    /// Internal to the controller's Raft log.
    RaftBrokerHeartBeatEventRequest = 1018, "RAFT_BROKER_HEART_BEAT_EVENT_REQUEST", Nobody, Changes,
        Known;
    /// Limit how fast a group reads old messages.
    UpdateColdDataFlowCtrConfig = 2001, "UPDATE_COLD_DATA_FLOW_CTR_CONFIG", Broker, Changes,
        Cluster(&[Update]);
    /// Remove a group's limit for old messages.
    RemoveColdDataFlowCtrConfig = 2002, "REMOVE_COLD_DATA_FLOW_CTR_CONFIG", Broker, Changes,
        Cluster(&[Update]);
    /// Limits for old messages, and how much was read.
    GetColdDataFlowCtrInfo = 2003, "GET_COLD_DATA_FLOW_CTR_INFO", Broker, Reads, Known;
    /// Choose how commit log files are read ahead.
    SetCommitLogReadMode = 2004, "SET_COMMITLOG_READ_MODE", Broker, Changes, Cluster(&[Update]);
    /// Create a user.
    AuthCreateUser(UserInfo) = 3001, "AUTH_CREATE_USER", Broker, Changes, Users(&[Update]);
    /// Change a user.
    AuthUpdateUser(UserInfo) = 3002, "AUTH_UPDATE_USER", Broker, Changes, Users(&[Update]);
    /// Delete a user.
    AuthDeleteUser = 3003, "AUTH_DELETE_USER", Broker, Changes, Users(&[Update]);
    /// One user.
    AuthGetUser = 3004, "AUTH_GET_USER", Broker, Reads, Users(&[Get]);
    /// All users.
    AuthListUser = 3005, "AUTH_LIST_USER", Broker, Reads, Users(&[Get]);
    /// Create access rules.
    AuthCreateAcl(AclInfo) = 3006, "AUTH_CREATE_ACL", Broker, Changes, Users(&[Update]);
    /// Change access rules.
    AuthUpdateAcl(AclInfo) = 3007, "AUTH_UPDATE_ACL", Broker, Changes, Users(&[Update]);
    /// Delete access rules.
    AuthDeleteAcl = 3008, "AUTH_DELETE_ACL", Broker, Changes, Users(&[Update]);
    /// Access rules of one subject.
    AuthGetAcl = 3009, "AUTH_GET_ACL", Broker, Reads, Users(&[Get]);
    /// All access rules.
    AuthListAcl = 3010, "AUTH_LIST_ACL", Broker, Reads, Users(&[Get]);
    /// Choose the engine for timed messages.
    SwitchTimerEngine = 5001, "SWITCH_TIMER_ENGINE", Broker, Changes, Cluster(&[Update]);
    /// Delete several topics on a broker. Since RocketMQ 5.5.1.
    DeleteTopicInBrokerList(TopicList) = 5002, "DELETE_TOPIC_IN_BROKER_LIST", Broker, Changes,
        Body(DeletedTopics);
    /// Delete several subscription groups. Since RocketMQ 5.5.1.
    DeleteSubscriptionGroupList(GroupsToDelete) = 5003, "DELETE_SUBSCRIPTION_GROUP_LIST", Broker,
        Changes, Body(DeletedGroups);
    /// Take messages for a limited time (pop).
    PopMessage = 200050, "POP_MESSAGE", Broker, Changes,
        On(&[Sub], &[Group("consumerGroup"), Topic("topic")]);
    /// Acknowledge a popped message.
    AckMessage = 200051, "ACK_MESSAGE", Broker, Changes, Acknowledge, ShortAnswer;
    /// Read messages without popping them.
    PeekMessage = 200052, "PEEK_MESSAGE", Broker, Reads,
        On(&[Sub], &[Group("consumerGroup"), Topic("topic")]), BoundedAnswer;
    /// Change the time for which a popped message stays invisible.
    ChangeMessageInvisibleTime = 200053, "CHANGE_MESSAGE_INVISIBLETIME", Broker, Changes,
        Acknowledge, ShortAnswer;
    /// Wait until a queue has messages to pop.
    Notification = 200054, "NOTIFICATION", Broker, Reads,
        On(&[Sub], &[Group("consumerGroup"), Topic("topic")]), BoundedAnswer;
    /// Number of pop requests that wait.
    PollingInfo = 200055, "POLLING_INFO", Broker, Reads,
        On(&[Get], &[Group("consumerGroup"), Topic("topic")]), BoundedAnswer;
    /// Copy pop state from RocksDB back to the store.
    PopRollback = 200056, "POP_ROLLBACK", Broker, Changes, Known;
    /// Pop messages of lite topics.
    PopLiteMessage = 200070, "POP_LITE_MESSAGE", Broker, Changes,
        On(&[Sub], &[Group("consumerGroup"), Topic("topic")]);
    /// Change a client's lite subscriptions.
    LiteSubscriptionCtl(LiteSubscriptions) = 200071, "LITE_SUBSCRIPTION_CTL", Broker, Changes,
        Body(LiteSubscriptions);
    /// Number without a handler.
    AckLiteMessage = 200072, "ACK_LITE_MESSAGE", Nobody, Reads, Known;
    /// Broker tells a proxy that a lite subscription ended.
    NotifyUnsubscribeLite = 200073, "NOTIFY_UNSUBSCRIBE_LITE", Client, Changes, Known;
    /// Lite topics of a broker.
    GetBrokerLiteInfo = 200074, "GET_BROKER_LITE_INFO", Broker, Reads, Cluster(&[Get]);
    /// Lite topics below a parent topic.
    GetParentTopicInfo = 200075, "GET_PARENT_TOPIC_INFO", Broker, Reads,
        On(&[Get], &[Topic("topic")]);
    /// One lite topic.
    GetLiteTopicInfo = 200076, "GET_LITE_TOPIC_INFO", Broker, Reads,
        On(&[Get], &[Topic("parentTopic")]);
    /// Lite topics of a client.
    GetLiteClientInfo = 200077, "GET_LITE_CLIENT_INFO", Broker, Reads,
        On(&[Get], &[Topic("parentTopic"), Group("group")]);
    /// Lite topics of a group.
    GetLiteGroupInfo = 200078, "GET_LITE_GROUP_INFO", Broker, Reads, On(&[Get], &[Group("group")]);
    /// Dispatch lite events now.
    TriggerLiteDispatch = 200079, "TRIGGER_LITE_DISPATCH", Broker, Changes,
        On(&[Update], &[Group("group")]);
    /// Acknowledge several popped messages.
    BatchAckMessage(BatchAckBody) = 200151, "BATCH_ACK_MESSAGE", Broker, Changes,
        Body(Acknowledgements), ShortAnswer;
    /// Skua only: tell the master to hand its role over to a slave.
    HandOver = 770001, "SKUA_HAND_OVER", Broker, Changes, Cluster(&[Update]);
    /// Skua only: tell a slave to take over its master's role.
    TakeOver = 770002, "SKUA_TAKE_OVER", Broker, Changes, Cluster(&[Update]), FromBrokers;
    /// Skua only: show the state of a group that elects its master, or change the group.
    RaftControl = 770003, "SKUA_RAFT_CONTROL", Broker, Changes, Cluster(&[Update]);
    /// Skua only: the queues of a master whose messages have all expired, for a new slave.
    GetEndedQueues = 770004, "SKUA_GET_ENDED_QUEUES", Broker, Reads, Cluster(&[Get]), FromBrokers;
    /// Skua only: a name server asks a broker who signed a request. Needs no account.
    Vouch = 770005, "SKUA_VOUCH", Broker, Reads, Known, BoundedAnswer;
    /// Skua only: the audit log. It shows users and rules, so it needs the right to read them.
    GetChanges = 770006, "SKUA_GET_CHANGES", Broker, Reads, Users(&[Get]);
    /// Skua only: a page of groups with their lags and clients.
    GetGroupSums = 770007, "SKUA_GET_GROUP_SUMS", Broker, Reads, Cluster(&[Get]);
    /// Skua only: a page of topics with their numbers of messages.
    GetTopicSums = 770008, "SKUA_GET_TOPIC_SUMS", Broker, Reads, Cluster(&[Get]);
    /// Skua only: bytes of the commit log, for a damaged copy. They hold all topics, so the sender
    /// needs the right with which it could give itself all other rights.
    ReadLog = 770010, "SKUA_READ_LOG", Broker, Reads, Users(&[Update]), FromBrokers, BoundedAnswer;
    /// Skua only: bytes of the compacted file of a queue, for a replica that lacks its messages.
    ReadCompactedFile = 770011, "SKUA_READ_COMPACTED_FILE", Broker, Reads, Users(&[Update]), FromBrokers,
        BoundedAnswer;
    /// Skua only: the messages that a slave has settled for its master. The slave stops acting.
    GetEscaped = 770020, "SKUA_GET_ESCAPED", Broker, Changes, Cluster(&[Update]), FromBrokers;
    /// Skua only: pass a reply, or a question about a transaction, to a producer of this replica.
    RelayToProducer = 770021, "SKUA_RELAY_TO_PRODUCER", Broker, Changes, Cluster(&[Update]), FromBrokers;
    /// Skua only: move a group past its next message in a queue, and keep a copy as a dead letter.
    SkipMessage = 770040, "SKUA_SKIP_MESSAGE", Broker, Changes,
        On(&[Update], &[Group("group"), Topic("topic")]);
    /// Skua only: note how far the dead letters of a group are handled.
    MarkDeadLetters = 770041, "SKUA_MARK_DEAD_LETTERS", Broker, Changes,
        On(&[Update], &[Group("group")]);
    /// Skua only: one group with its lags and clients.
    GetSumsOfGroup = 770042, "SKUA_GET_SUMS_OF_GROUP", Broker, Reads, On(&[Get], &[Group("group")]);
    /// Skua only: the brokers that a name server has lost.
    GetKnownBrokers = 770043, "SKUA_GET_KNOWN_BROKERS", NameServer, Reads, Known;
    /// Skua only: tell a name server that a lost broker will not come back.
    ForgetBroker = 770044, "SKUA_FORGET_BROKER", NameServer, Changes, Known;
    /// Skua only: whether a receipt still holds its popped message.
    CheckReceipt = 770045, "SKUA_CHECK_RECEIPT", Broker, Reads,
        Acknowledge, BoundedAnswer;
    /// Skua only: the requests of clients that a broker has refused lately.
    GetRefusals = 770046, "SKUA_GET_REFUSALS", Broker, Reads, Cluster(&[Get]);
    /// Skua only: give up the deletions that fail at a master.
    DropDeletions = 770047, "SKUA_DROP_DELETIONS", Broker, Changes, Cluster(&[Update]);
    /// Skua only: who would be refused after the next step of a change. Name servers answer it, too.
    GetAccessReport = 770048, "SKUA_GET_ACCESS_REPORT", Broker, Reads, Users(&[Get]);
    /// Skua only: the errors in a broker's own log in the last hour.
    GetLoggedErrors = 770049, "SKUA_GET_LOGGED_ERRORS", Broker, Reads, Cluster(&[Get]);
    /// Skua only: a proxy tells a broker its refusals and the state of its TLS, for the tools.
    ReportProxy(ProxyReport) = 770050, "SKUA_REPORT_PROXY", Broker, Changes, Cluster(&[Update]), FromBrokers;
}

impl RequestCode {
    /// True if brokers send the request with their own account (`innerClientAuthenticationCredentials`).
    pub const fn is_from_brokers(self) -> bool {
        self.has(RequestFlag::FromBrokers)
    }

    /// True if the request only reads but needs the right to change users. Its answer holds secrets
    /// or all messages, so its signature must be bound to the request and to the server.
    pub fn needs_bound_signature(self) -> bool {
        use crate::permission::{Action, RequiredPermission};
        self.effect() == RequestEffect::Reads
            && matches!(self.right(), RequiredPermission::Users(actions) if actions.contains(&Action::Update))
    }
}

#[cfg(test)]
mod tests {
    use super::RequestCode;

    #[test]
    fn every_number_finds_its_own_code() {
        for &code in RequestCode::ALL {
            assert_eq!(RequestCode::from_i32(code as i32), Some(code));
        }
        assert_eq!(RequestCode::from_i32(9999), None);
        assert_eq!(RequestCode::SendMessageV2.name(), "SEND_MESSAGE_V2");
    }

    #[test]
    fn only_the_files_of_the_store_need_a_bound_signature() {
        let mut codes = RequestCode::ALL.to_vec();
        codes.retain(|code| code.needs_bound_signature());
        assert_eq!(codes, [RequestCode::ReadLog, RequestCode::ReadCompactedFile]);
    }
}
