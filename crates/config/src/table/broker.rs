//! Keys of the broker.

use super::config_table;
use crate::check::{address, addresses, host, key_names, request_mode, table_format};
use crate::value::INT_MAX;
use crate::value::MetricsExporterType;

config_table! {
    |env|
    /// The broker: names, addresses, topics, sends, pulls (Java: `BrokerConfig`).
    pub struct BrokerConfig("BrokerConfig");

    /// Counts traffic per account.
    inert open "accountStatsEnable": bool = true;
    /// Also prints account counters that are zero.
    inert open "accountStatsPrintZeroValues": bool = true;
    /// Threads for acknowledgements of popped messages.
    needless open "ackMessageThreadPoolNums": i32 = 16;
    /// Acknowledgements that may wait for a thread.
    needless open "ackThreadPoolQueueCapacity": i32 = 100_000;
    /// Checks requests with the access control lists of RocketMQ 4: `conf/plain_acl.yml` and `conf/acl/*.yml` below rocketmqHome.
    restart file @important @protects acl_enable "aclEnable": bool = false;
    /// Threads for administration requests.
    needless open "adminBrokerThreadPoolNums": i32 = 16;
    /// Administration requests that may wait for a thread.
    needless open "adminBrokerThreadPoolQueueCapacity": i32 = 10_000;
    /// Not a key of RocketMQ: the port that clients get, if address translation changes it. 0 means listenPort.
    restart guarded advertised_port "advertisedPort": u16 = 0;
    /// Allows delayed messages to be cancelled while the broker takes no sends.
    live open allow_recall_when_broker_not_writeable "allowRecallWhenBrokerNotWriteable": bool = true;
    /// Stores acknowledgements of popped messages without waiting.
    needless open "appendAckAsync": bool = false;
    /// Stores check points of pop without waiting.
    needless open "appendCkAsync": bool = false;
    /// Handles sends asynchronously within the broker.
    needless open "asyncSendEnable": bool = true;
    /// Creates a subscription group when its first consumer connects.
    live open @important auto_create_subscription_group "autoCreateSubscriptionGroup": bool = true;
    /// Creates a topic when the first message is sent to it, with the configuration of topic TBW102.
    live open @important auto_create_topic_enable "autoCreateTopicEnable": bool = true;
    /// Removes the counters of deleted topics and groups.
    inert open "autoDeleteUnusedStats": bool = true;
    /// Since RocketMQ 5.5.1: groups of a list that are deleted per second.
    inert open "batchDeleteSubscriptionGroupMaxRate": f64 = 10.0;
    /// Since RocketMQ 5.5.1: topics of a list that are deleted per second.
    inert open "batchDeleteTopicMaxRate": f64 = 10.0;
    /// Seconds after which a broadcasting client's offset always expires.
    inert open "broadcastOffsetExpireMaxSecond": i64 = 300;
    /// Seconds without a pull after which a broadcasting client's offset expires.
    inert open "broadcastOffsetExpireSecond": i64 = 120;
    /// Cluster that the broker belongs to.
    restart guarded @important broker_cluster_name "brokerClusterName": String = "DefaultCluster".into(), in 1..=255;
    /// File with the broker's configuration.
    needless file "brokerConfigPath": Option<String> = None;
    /// Rank among candidates for master in controller mode. Lower numbers are preferred.
    restart open broker_election_priority "brokerElectionPriority": i32 = i32::MAX;
    /// Refuses requests that waited too long for a thread.
    needless open "brokerFastFailureEnable": bool = true;
    /// Milliseconds between two heartbeats to controllers, or to name servers if a slave may act as master.
    restart open broker_heartbeat_interval "brokerHeartbeatInterval": i32 = 1000, in 1..=INT_MAX;
    /// 0 for a master, above 0 for a slave. A master always gets 0. Controller mode ignores the key, and allows -1.
    restart guarded @important broker_id "brokerId": i64 = 0, in -1..=i64::MAX;
    /// IP address or host name that clients get. The default is found from the machine's interfaces.
    restart guarded @important broker_ip1 "brokerIP1": String = env.ip.clone(), checked host, shown "<first non-loopback IPv4 of the machine>";
    /// Address that slaves get for replication. The default is found from the machine's interfaces.
    restart guarded @important broker_ip2 "brokerIP2": String = env.ip.clone(), checked host, shown "<first non-loopback IPv4 of the machine>";
    /// Name that a master and its slaves share. The default is the machine's name.
    restart guarded @important broker_name "brokerName": String = env.host_name.clone(), in 1..=255, shown "<host name>";
    /// Milliseconds of silence after which name servers drop the broker, if a slave may act as master.
    restart open broker_not_active_timeout_millis "brokerNotActiveTimeoutMillis": i64 = 10_000;
    /// Permissions of clients, as a sum: 2 for writing, 4 for reading.
    live open @important broker_permission "brokerPermission": i32 = 6, in 0..=7;
    /// Creates a topic with the broker's name at the start.
    restart open broker_topic_enable "brokerTopicEnable": bool = true;
    /// Bytes of cold data that a consumer group may read in a period.
    live open cg_cold_read_threshold "cgColdReadThreshold": i64 = 3_145_728;
    /// Milliseconds without a heartbeat after which a client is removed.
    restart open channel_expired_timeout "channelExpiredTimeout": i64 = 120_000, in 1..=i64::MAX;
    /// Milliseconds between two checks which slaves have caught up, in controller mode.
    needless open "checkSyncStateSetPeriod": i64 = 5000;
    /// Milliseconds between two removals of missing brokers from the client's routes.
    ignored open "cleanOfflineBrokerInterval": i32 = 30_000;
    /// Deletes the pop retry topics of a topic together with it, and those of a group together with its offsets.
    live open clear_retry_topic_when_delete_topic "clearRetryTopicWhenDeleteTopic": bool = true;
    /// Client requests that may wait for a thread.
    needless open "clientManagerThreadPoolQueueCapacity": i32 = 1_000_000;
    /// Threads for client requests.
    needless open "clientManageThreadPoolNums": i32 = 32;
    /// Not a key of RocketMQ: milliseconds for which a client can keep an old route: its pollNameServerInterval, and 5 s more. A broker that stops forwards requests until this time after it was last master, while clients are connected.
    live open client_refresh_millis "clientRefreshMillis": u32 = 35_000, in 0..=600_000;
    /// Creates a topic with the cluster's name at the start.
    restart open cluster_topic_enable "clusterTopicEnable": bool = true;
    /// Slows down groups that read cold data.
    live open cold_ctr_strategy_enable "coldCtrStrategyEnable": bool = false;
    /// Factor of the commercial message counters.
    inert open "commercialBaseCount": i32 = 1;
    /// Bytes that count as one message in the commercial counters.
    inert open "commercialSizePerMsg": i32 = 4096;
    /// Expects name servers of RocketMQ 4.
    needless open "compatibleWithOldNameSrv": bool = true;
    /// Compresses the body of registrations at name servers.
    live open compressed_register "compressedRegister": bool = false;
    /// Keys that no request may change, separated by `;`.
    live file @protects config_black_list "configBlackList": String = "configBlackList;brokerConfigPath".into(), checked key_names;
    /// The format in which topics, groups and offsets are stored; v1 means JSON files.
    rocksdb open "configManagerVersion": String = "v1".into(), checked table_format;
    /// Bytes that a consumer may lag before disableConsumeIfConsumerReadSlowly stops it.
    inert open "consumerFallbehindThreshold": i64 = 17_179_869_184;
    /// Consumer requests that may wait for a thread.
    needless open "consumerManagerThreadPoolQueueCapacity": i32 = 1_000_000;
    /// Threads for consumer requests.
    needless open "consumerManageThreadPoolNums": i32 = 32;
    /// Offset commits after which the version of the offsets increases, which slaves read.
    restart open consumer_offset_update_version_step "consumerOffsetUpdateVersionStep": i64 = 500, in 1..=i64::MAX;
    /// Controllers, separated by `;`.
    restart guarded @important controller_addr "controllerAddr": String = String::new(), checked addresses;
    /// Milliseconds of silence after which a controller drops the broker. A master's lease is a tenth shorter.
    restart open controller_timeout_ms "controllerHeartBeatTimeoutMills": i64 = 10_000, in 100..=INT_MAX;
    /// The way in which consumers fetch messages if no request has set it: PULL or POP.
    live open default_message_request_mode "defaultMessageRequestMode": String = "PULL".into(), checked request_mode;
    /// Queues that a popping client shares; -1 for all.
    live open default_pop_share_queue_num "defaultPopShareQueueNum": i32 = -1;
    /// Queues of topic TBW102. A topic that is created by its first message gets at most this many.
    restart open @important default_topic_queue_nums "defaultTopicQueueNums": i32 = 8, in 1..=65535;
    /// Delayed deliveries after which the version of the delay offsets increases, which slaves read.
    restart open delay_offset_update_version_step "delayOffsetUpdateVersionStep": i64 = 200, in 1..=i64::MAX;
    /// Stops consumer groups that lag far behind.
    inert open "disableConsumeIfConsumerReadSlowly": bool = false;
    /// Keeps offsets of broadcasting clients that connect through a proxy.
    inert open "enableBroadcastOffsetStore": bool = true;
    /// Calculates filter bit maps while consume queues are built.
    restart open enable_calc_filter_bit_map "enableCalcFilterBitMap": bool = false;
    /// Exports metrics about connections.
    inert open "enableConnectionMetrics": bool = true;
    /// Lets a controller decide who is master.
    restart guarded @important enable_controller_mode "enableControllerMode": bool = false;
    /// Creates RocketMQ's own subscription groups when their first consumer connects.
    live open enable_create_sys_group "enableCreateSysGroup": bool = true;
    /// Counts traffic per topic and group in detail.
    live open enable_detail_stat "enableDetailStat": bool = true;
    /// Handles the end of a client's connection only through its groups.
    needless open "enableFastChannelEventProcess": bool = false;
    /// Exports metrics about lag and dead letters.
    inert open "enableLagAndDlqMetrics": bool = true;
    /// Delivers lite topics by events.
    live open enable_lite_event_mode "enableLiteEventMode": bool = true;
    /// Logs pops of lite topics.
    inert open "enableLitePopLog": bool = false;
    /// Counts traffic of light message queues.
    inert open "enableLmqStats": bool = false;
    /// Not a key of RocketMQ: a master in controller mode refuses sends and other changes if no controller has answered for nearly controllerHeartBeatTimeoutMills.
    live open enable_master_lease "enableMasterLease": bool = true;
    /// Exports metrics of the store.
    inert open "enableMessageStoreMetrics": bool = true;
    /// Allows topics for messages of mixed types.
    live open enable_mixed_message_type "enableMixedMessageType": bool = false;
    /// Limits traffic by the load of the network.
    inert open "enableNetWorkFlowControl": bool = false;
    /// Wakes waiting pops when an ordered pop releases its queue.
    needless open "enableNotifyAfterPopOrderLockRelease": bool = true;
    /// Wakes waiting pops before lag is calculated.
    inert open "enableNotifyBeforePopCalculateLag": bool = true;
    /// Stores acknowledgements of popped messages in batches.
    needless open "enablePopBatchAck": bool = false;
    /// Merges check points and acknowledgements of pop in memory.
    needless open "enablePopBufferMerge": bool = false;
    /// Logs pops.
    inert open "enablePopLog": bool = false;
    /// Limits the unacknowledged messages of a popping group.
    live open enable_pop_message_threshold "enablePopMessageThreshold": bool = false;
    /// Exports metrics of pop.
    inert open "enablePopMetrics": bool = true;
    /// Filters by SQL expressions over message properties.
    live open @important enable_property_filter "enablePropertyFilter": bool = false;
    /// Tracks producers.
    inert open "enableRegisterProducer": bool = true;
    /// A slave that acts for its master sends due messages to masters of other broker names.
    live open enable_remote_escape "enableRemoteEscape": bool = false;
    /// Exports metrics of requests.
    inert open "enableRemotingMetrics": bool = true;
    /// Exports metrics of request sizes and times.
    inert open "enableRequestMetrics": bool = true;
    /// Uses the second form of names for pop retry topics.
    live open enable_retry_topic_v2 "enableRetryTopicV2": bool = false;
    /// Registers only the changed topic.
    inert open "enableSingleTopicRegister": bool = false;
    /// Skips check points whose acknowledgements never come.
    inert open "enableSkipLongAwaitingAck": bool = false;
    /// The slave with the smallest id goes on with the delays, timers, transactions and popped messages of a lost master.
    restart open @important enable_slave_acting_master "enableSlaveActingMaster": bool = false;
    /// Sends the list of all topics or groups in parts if the request asks for that.
    live open enable_split_metadata "enableSplitMetadata": bool = true;
    /// Splits registrations with very many topics.
    inert open "enableSplitRegistration": bool = false;
    /// Exports traffic counters as metrics.
    inert open "enableStatsMetrics": bool = true;
    /// Exports metrics of transactions.
    inert open "enableTransactionMetrics": bool = true;
    /// Requests to end transactions that may wait for a thread.
    needless open "endTransactionPoolQueueCapacity": i32 = 100_000;
    /// Threads that end transactions.
    needless open "endTransactionThreadPoolNums": i32 = (8 + 2 * env.cores).max(4 * env.cores.min(4)), shown "max(8+2*cores,4*sendMessageThreadPoolNums)";
    /// Estimates the lag of filtered subscriptions by sampling.
    inert open "estimateAccumulation": bool = true;
    /// Expected consumers per topic, which decides the size of filter bit maps.
    restart open expect_consumer_num_use_filter "expectConsumerNumUseFilter": i32 = 32, in 1..=1 << 20;
    /// Not a key of RocketMQ: a second address of this broker, as `host:port`. Clients get it if they ask a name server at its externalListenPort.
    live guarded external_addr "externalAddr": Option<String> = None, checked address;
    /// Not a key of RocketMQ: replaces externalAddr while this broker is master. It is the address of a load balancer that follows the master, as `host:port`.
    live guarded external_master_addr "externalMasterAddr": Option<String> = None, checked address;
    /// Takes every address of the names in controllerAddr for a controller.
    restart guarded fetch_controller_addr_by_dns_lookup "fetchControllerAddrByDnsLookup": bool = false;
    /// Gets the name servers from an HTTP address server, if namesrvAddr is empty.
    restart guarded @important by_address_server "fetchNamesrvAddrByAddressServer": bool = false;
    /// Uses every address of each host name in namesrvAddr as a name server.
    restart guarded @important by_dns_lookup "fetchNameSrvAddrByDnsLookup": bool = false;
    /// Milliseconds between two searches for name servers, by DNS or at the address server.
    restart open fetch_namesrv_addr_interval "fetchNamesrvAddrInterval": i64 = 10_000, in 100..=INT_MAX;
    /// Milliseconds for which the filters of a disconnected consumer are kept.
    live open filter_data_clean_time_span "filterDataCleanTimeSpan": i64 = 86_400_000;
    /// Applies SQL filters to retried messages.
    live open filter_support_retry "filterSupportRetry": bool = false;
    /// Milliseconds between two writes of earlier offsets.
    ignored open "flushConsumerOffsetHistoryInterval": i32 = 60_000;
    /// Milliseconds between two writes of `consumerOffset.json`, but at least 10 s for each MB of it. The commit log has each change.
    live open flush_consumer_offset_interval "flushConsumerOffsetInterval": i32 = 5000, in 1..=INT_MAX;
    /// Always registers all topics. Otherwise the broker registers only where a name server has an older version.
    restart open force_register "forceRegister": bool = true;
    /// Not a key of RocketMQ: the format of the table changes that a master writes to the commit log. Raise it only when all brokers of this name know the new format. Older releases cannot use the store afterwards, and a lower value then has no effect.
    live guarded format_version "formatVersion": u32 = 1, in 1..=i64::from(crate::FORMAT_VERSION_MAX);
    /// Time limit for forwarding a request to another broker, in milliseconds.
    live open forward_timeout "forwardTimeout": i64 = 3000;
    /// Bytes of cold data that all groups together may read in a period.
    live open global_cold_read_threshold "globalColdReadThreshold": i64 = 104_857_600;
    /// Not a key of broker.conf in RocketMQ: the endpoints given to clients of the gRPC protocol, as `host:port;host:port`. Empty: those that each client dialled.
    restart guarded grpc_endpoints "grpcEndpoints": String = String::new(), checked addresses;
    /// Not a key of broker.conf in RocketMQ but of rmq-proxy.json: port for clients of the gRPC protocol; -1 for none. The broker starts without it if another program has the port, unless the key is given.
    restart guarded grpc_server_port "grpcServerPort": i32 = 8081, in -1..=65535;
    /// Threads for heartbeats.
    needless open "heartbeatThreadPoolNums": i32 = env.cores.min(32), shown "min(32,cores)";
    /// Heartbeats that may wait for a thread.
    needless open "heartbeatThreadPoolQueueCapacity": i32 = 50_000;
    /// Counts less exactly, for more speed.
    ignored open "highSpeedMode": bool = false;
    /// The broker runs in a container with several brokers.
    inert open "inBrokerContainer": bool = false;
    /// A new popping group starts at the oldest message if that is in memory.
    live open init_pop_offset_by_check_msg_in_mem "initPopOffsetByCheckMsgInMem": bool = true;
    /// The process is a container with several brokers.
    unset open "isBrokerContainer": bool = false;
    /// The broker runs in a container with several brokers.
    unset open "isInBrokerContainer": bool = false;
    /// Gives each broker of a machine its own log folder.
    inert open "isolateLogEnable": bool = false;
    /// Port that clients connect to; the default is 10911. The broker also listens on this port minus 2.
    restart guarded @important listen_port "listenPort": u16 = 6888;
    /// Since RocketMQ 5.5.1: milliseconds for which a client's limit of lite events is cached.
    needless open "liteEventCapacityCacheTtlMs": i64 = 5000;
    /// Milliseconds between two checks of lite events.
    live open lite_event_check_interval "liteEventCheckInterval": i64 = 10_000;
    /// Milliseconds before all lite events of a client are dispatched.
    live open lite_event_full_dispatch_delay_time "liteEventFullDispatchDelayTime": i64 = 10_000;
    /// Like liteEventFullDispatchDelayTime, for groups that subscribe with a wildcard.
    live open lite_event_full_dispatch_delay_time_for_wildcard_group "liteEventFullDispatchDelayTimeForWildcardGroup": i64 = 10_000;
    /// Exports lag counts of lite topics.
    inert open "liteLagCountMetricsEnable": bool = false;
    /// Collects the lag times of lite topics.
    live open lite_lag_latency_collect_enable "liteLagLatencyCollectEnable": bool = false;
    /// Exports lag times of lite topics.
    inert open "liteLagLatencyMetricsEnable": bool = false;
    /// Lite topics whose lag is exported, starting with the largest.
    live open lite_lag_latency_top_k "liteLagLatencyTopK": i32 = 50;
    /// Serves lite pull (request code 361).
    live open lite_pull_message_enable "litePullMessageEnable": bool = true;
    /// Threads for lite pulls.
    needless open "litePullMessageThreadPoolNums": i32 = 16 + 2 * env.cores, shown "16+2*cores";
    /// Lite pulls that may wait for a thread.
    needless open "litePullThreadPoolQueueCapacity": i32 = 100_000;
    /// Milliseconds between two checks of lite subscriptions.
    live open lite_subscription_check_interval "liteSubscriptionCheckInterval": i64 = 120_000;
    /// Milliseconds without renewal after which a lite subscription ends.
    live open lite_subscription_check_timeout_mills "liteSubscriptionCheckTimeoutMills": i64 = 180_000;
    /// Milliseconds between two checks for expired lite topics.
    live open lite_ttl_check_interval "liteTtlCheckInterval": i64 = 120_000;
    /// Milliseconds between two reads of routes for balancing on the server.
    needless open "loadBalancePollNameServerInterval": i64 = 30_000;
    /// Threads for balancing on the server.
    needless open "loadBalanceProcessorThreadPoolNums": i32 = 32;
    /// Balancing requests that may wait for a thread.
    needless open "loadBalanceThreadPoolQueueCapacity": i32 = 100_000;
    /// Locks queues on a majority of replicas instead of one.
    inert open "lockInStrictMode": bool = false;
    /// A pull without messages waits as long as its client asks for. Otherwise it waits for shortPollingTimeMills.
    live open long_polling_enable "longPollingEnable": bool = true;
    /// Not a key of RocketMQ: a time in milliseconds since 1970. Unread messages that were deleted until then, and transactions that were given up until then, are no longer reported.
    live open losses_acknowledged_until "lossesAcknowledgedUntil": i64 = 0;
    /// Lite events that are kept per client.
    live open max_client_event_count "maxClientEventCount": i32 = 100;
    /// Percent of wrong matches that filter bit maps may have.
    restart open max_error_rate_of_bloom_filter "maxErrorRateOfBloomFilter": i32 = 20, in 1..=99;
    /// The most lite subscriptions of a broker.
    live open max_lite_subscription_count "maxLiteSubscriptionCount": i64 = 100_000;
    /// Messages that are checked before a waiting pop continues.
    inert open "maxMessageFilterNumForNotification": i32 = 64;
    /// Not a key of RocketMQ: the most messages that a subscription group gets per second. 0 means no limit.
    live open max_messages_per_second_of_group "maxMessagesPerSecondOfGroup": i32 = 0, in 0..=INT_MAX;
    /// Not a key of RocketMQ: the most messages that can be sent to a topic per second. 0 means no limit.
    live open max_messages_per_second_of_topic "maxMessagesPerSecondOfTopic": i32 = 0, in 0..=INT_MAX;
    /// The most waiting pops of all queues.
    live open max_pop_polling_size "maxPopPollingSize": i64 = 100_000;
    /// Not a key of RocketMQ: the most requests of a connection per second. Heartbeats, acknowledgements and similar requests do not count. 0 means no limit.
    live open max_requests_per_second_of_connection "maxRequestsPerSecondOfConnection": i32 = 0, in 0..=INT_MAX;
    /// Minutes after which an unused counter is removed; -1 means never.
    inert open "maxStatsIdleTimeInMinutes": i32 = -1;
    /// Not a key of RocketMQ: milliseconds that a new master waits for silent replicas, if its disk may have lost writes. In controller mode the default is 600000. A Raft group waits without a limit.
    live open max_wait_for_replicas_ms "maxWaitForReplicasMillis": i64 = 5_000, in 0..=i64::MAX;
    /// Not a key of RocketMQ: the most pulls of a subscription group that wait for messages at the same time. 0 means no limit.
    live open max_waiting_pulls_of_group "maxWaitingPullsOfGroup": i32 = 0, in 0..=INT_MAX;
    /// Java classes that wrap the store, such as the tiered store.
    unserved open "messageStorePlugIn": String = String::new();
    /// Milliseconds between two exports to an OpenTelemetry collector.
    inert open "metricGrpcExporterIntervalInMills": i64 = 60_000;
    /// Milliseconds that an export to an OpenTelemetry collector may take.
    inert open "metricGrpcExporterTimeOutInMills": i64 = 3000;
    /// Milliseconds between two exports of metrics to the log.
    inert open "metricLoggingExporterIntervalInMills": i64 = 10_000;
    /// Since RocketMQ 5.5.1: parts of an export by OTLP that are sent at once.
    inert open "metricsExportBatchMaxConcurrent": i32 = 4;
    /// Data points per export.
    inert open "metricsExportBatchMaxDataPoints": i32 = 1000;
    /// Since RocketMQ 5.5.1: splits large exports by OTLP.
    inert open "metricsExportBatchSplitEnabled": bool = true;
    /// The exporter of metrics. Skua always serves metrics over HTTP, see httpPort. PROM moves them to metricsPromExporterPort. OTLP_GRPC and LOG are not supported.
    restart guarded metrics_exporter_type "metricsExporterType": MetricsExporterType = MetricsExporterType::Disable;
    /// Since RocketMQ 5.5.1: how Java's exporter of metrics uses memory.
    needless open "metricsExportOtelMemoryMode": String = "IMMUTABLE_DATA".into();
    /// Headers of exports to an OpenTelemetry collector.
    inert guarded "metricsGrpcExporterHeader": String = String::new();
    /// Address of the OpenTelemetry collector.
    inert guarded "metricsGrpcExporterTarget": String = String::new();
    /// Exports differences instead of sums.
    inert open "metricsInDelta": bool = false;
    /// Labels of all metrics, as key:value, separated by commas.
    inert open "metricsLabel": String = String::new();
    /// Label sets of one metric.
    inert open "metricsOtelCardinalityLimit": i32 = 50_000;
    /// Address that Prometheus reads metrics from.
    restart guarded metrics_prom_exporter_host "metricsPromExporterHost": String = String::new();
    /// Port that Prometheus reads metrics from.
    restart guarded metrics_prom_exporter_port "metricsPromExporterPort": i32 = 5557, in 1..=65535;
    /// The shortest lifetime of a lite topic, in milliseconds.
    live open min_lite_ttl "minLiteTTl": i64 = 900_000;
    /// Name of the message trace topic.
    restart open @important msg_trace_topic_name "msgTraceTopicName": String = "RMQ_SYS_TRACE_TOPIC".into(), in 1..=127;
    /// Name servers for registration, as host:port, separated by `;`. The default comes from NAMESRV_ADDR.
    restart guarded @important namesrv_addr "namesrvAddr": String = env.namesrv_addr.clone(), checked addresses, shown "null";
    /// Tells the consumers of a group when a consumer joins or leaves.
    live open notify_consumer_ids_changed_enable "notifyConsumerIdsChangedEnable": bool = true;
    /// Not a key of RocketMQ: milliseconds for which consumers that pull get no new messages after messages may have been lost. Consumers with offsets of lost messages are sent back meanwhile. It should be longer than the clients' `pollNameServerInterval`.
    live open pause_after_loss_ms "pauseAfterLossMillis": i64 = 35_000, in 0..=3_600_000;
    /// Writes only changed offsets.
    needless open "persistConsumerOffsetIncrementally": bool = false;
    /// Check points of pop kept in memory.
    needless open "popCkMaxBufferSize": i32 = 200_000;
    /// Check points of pop kept in memory per queue.
    needless open "popCkOffsetMaxQueueSize": i32 = 20_000;
    /// Milliseconds that a check point of pop stays in memory.
    needless open "popCkStayBufferTime": i32 = 10_000;
    /// Milliseconds before its time when a check point of pop leaves memory.
    needless open "popCkStayBufferTimeOut": i32 = 3000;
    /// Starts the storage of pops in files.
    needless open "popConsumerFSServiceInit": bool = true;
    /// Stores pops in RocksDB.
    rocksdb open "popConsumerKVServiceEnable": bool = false;
    /// Starts the storage of pops in RocksDB.
    rocksdb open "popConsumerKVServiceInit": bool = false;
    /// Logs the storage of pops in RocksDB.
    needless open "popConsumerKVServiceLog": bool = false;
    /// Percent of pops that read the retry topic first.
    live open pop_from_retry_probability "popFromRetryProbability": i32 = 20;
    /// Percent of pops that read the retry topic first, for priority topics.
    live open pop_from_retry_probability_for_priority "popFromRetryProbabilityForPriority": i32 = 0;
    /// Unacknowledged messages at which a popping group gets no more.
    live open pop_inflight_message_threshold "popInflightMessageThreshold": i64 = 10_000;
    /// Skipped messages after which a waiting pop always continues.
    needless open "popLongPollingForceNotifyInterval": i64 = 800;
    /// Since RocketMQ 5.5.1: milliseconds of a tick of the timer for ordered pops.
    needless open "popOrderLockTimerTickMs": i64 = 100;
    /// Since RocketMQ 5.5.1: slots of the timer for ordered pops.
    needless open "popOrderLockTimerTicksPerWheel": i32 = 512;
    /// Seconds for which an unused table of waiting pops is kept.
    needless open "popPollingMapExpireTimeSeconds": i32 = 600;
    /// The most topics with waiting pops.
    needless open "popPollingMapSize": i32 = 100_000;
    /// The most waiting pops of one queue.
    live open pop_polling_size "popPollingSize": i32 = 1024;
    /// Answers to pops contain the name of the retry topic.
    live open pop_response_return_actual_retry_topic "popResponseReturnActualRetryTopic": bool = false;
    /// Messages that are revived at the same time.
    needless open "popReviveConcurrency": i32 = 32;
    /// Attempts to revive a message.
    inert open "popReviveMaxAttemptTimes": i32 = 16;
    /// Messages read at a time to find what to revive.
    needless open "popReviveMaxReturnSizePerRead": i32 = 16_384;
    /// Does not revive messages for deleted groups.
    inert open "popReviveSkipIfGroupAbsent": bool = true;
    /// Logs the groups of each connection.
    inert open "printChannelGroups": bool = false;
    /// Groups that a connection must have before they are logged.
    inert open "printChannelGroupsMinNum": i32 = 5;
    /// A higher queue id means a higher priority.
    live open priority_order_asc "priorityOrderAsc": bool = true;
    /// Threads for replies.
    needless open "processReplyMessageThreadPoolNums": i32 = 16 + 2 * env.cores, shown "16+2*cores";
    /// Threads for pulls.
    needless open @important "pullMessageThreadPoolNums": i32 = 16 + 2 * env.cores, shown "16+2*cores";
    /// Pulls that may wait for a thread.
    needless open "pullThreadPoolQueueCapacity": i32 = 100_000;
    /// Threads that complete sends.
    needless open "putMessageFutureThreadPoolNums": i32 = env.cores.min(4), shown "min(cores,4)";
    /// Sends that may wait to be completed.
    needless open "putThreadPoolQueueCapacity": i32 = 10_000;
    /// Threads for queries.
    needless open "queryMessageThreadPoolNums": i32 = 8 + env.cores, shown "8+cores";
    /// Queries that may wait for a thread.
    needless open "queryThreadPoolQueueCapacity": i32 = 20_000;
    /// Not a key of RocketMQ: milliseconds after which a queue counts as stuck, if a message waits there and the offset of a connected group does not move. 0 means never.
    live open queue_stuck_millis "queueStuckMillis": i64 = 60_000, in 0..=INT_MAX;
    /// Tells consumers of a change at once instead of later.
    inert open "realTimeNotifyConsumerChange": bool = true;
    /// Allows timer messages to be cancelled.
    live open recall_message_enable "recallMessageEnable": bool = false;
    /// Recovers consume queues in parallel.
    needless open @important "recoverConcurrently": bool = false;
    /// Threads of a parallel recovery.
    needless open "recoverThreadPoolNums": i32 = 32;
    /// The region in the properties of stored messages and in answers to sends.
    restart open region_id "regionId": String = "DefaultRegion".into();
    /// Time limit for a registration at a name server, in milliseconds.
    inert open "registerBrokerTimeoutMills": i32 = 24_000;
    /// Milliseconds between two registrations. The effective value is at least 10000 and at most 60000.
    restart open register_name_server_period "registerNameServerPeriod": i32 = 30_000, in 1..=INT_MAX;
    /// Refuses pulls from consumers that are not push consumers.
    live open reject_pull_consumer_enable "rejectPullConsumerEnable": bool = false;
    /// Refuses transaction messages.
    live open @important reject_transaction_message "rejectTransactionMessage": bool = false;
    /// Replies that may wait for a thread.
    needless open "replyThreadPoolQueueCapacity": i32 = 10_000;
    /// Also reads pop retry topics whose names have the first form.
    live open retrieve_message_from_pop_retry_topic_v1 "retrieveMessageFromPopRetryTopicV1": bool = true;
    /// Milliseconds to wait for missing acknowledgements.
    needless open "reviveAckWaitMs": i64 = 180_000;
    /// Milliseconds between two searches for messages to revive.
    needless open "reviveInterval": i64 = 1000;
    /// Slow searches before one is logged.
    needless open "reviveMaxSlow": i64 = 3;
    /// Queues of the revive topic.
    restart open revive_queue_num "reviveQueueNum": i32 = 8, in 1..=65535;
    /// Time limit for one search for messages to revive, in milliseconds.
    needless open "reviveScanTime": i64 = 10_000;
    /// Host of the address server, or host:port. The default port is 8080.
    restart guarded address_server_domain "rmqAddressServerDomain": Option<String> = None;
    /// Last part of the path /rocketmq/nsaddr at the address server.
    restart guarded address_server_sub_group "rmqAddressServerSubGroup": Option<String> = None;
    /// Folder of the RocketMQ installation. The access control lists of aclEnable are below it.
    restart file @important rocketmq_home "rocketmqHome": Option<String> = env.installation(), shown "$ROCKETMQ_HOME";
    /// Time limit for a heartbeat to a name server, in milliseconds.
    restart open send_heartbeat_timeout_millis "sendHeartbeatTimeoutMillis": i32 = 1000;
    /// Threads for sends.
    needless open @important "sendMessageThreadPoolNums": i32 = env.cores.min(4), shown "min(cores,4)";
    /// Sends that may wait for a thread.
    needless open "sendThreadPoolQueueCapacity": i32 = 10_000;
    /// The server distributes queues among consumers.
    live open server_load_balancer_enable "serverLoadBalancerEnable": bool = true;
    /// Milliseconds that a pull without messages waits if longPollingEnable is false.
    live open short_polling_time_mills "shortPollingTimeMills": i64 = 1000, in 0..=i64::MAX;
    /// A master starts without waiting for the progress of a slave that acted for it.
    restart open skip_pre_online "skipPreOnline": bool = false;
    /// Removes check points that were stored again too often.
    inert open "skipWhenCKRePutReachMaxTimes": bool = false;
    /// Lets consumers read old messages from a slave.
    live open @important slave_read_enable "slaveReadEnable": bool = false;
    /// The most topics or groups in one part of an answer.
    live open split_metadata_size "splitMetadataSize": i32 = 2000, in 1..=INT_MAX;
    /// Topics in one part of a registration.
    inert open "splitRegistrationSize": i32 = 800;
    /// Sends are refused before this time, in milliseconds since 1970.
    live open start_accept_send_request_time_stamp "startAcceptSendRequestTimeStamp": i64 = 0;
    /// Keeps replies whose requester has disconnected.
    live open store_reply_message_enable "storeReplyMessageEnable": bool = true;
    /// Milliseconds after which a subscription from a pull or pop is removed.
    live open subscription_expired_timeout "subscriptionExpiredTimeout": i64 = 600_000;
    /// Milliseconds between two requests for the group's brokers.
    restart open sync_broker_member_group_period "syncBrokerMemberGroupPeriod": i32 = 1000;
    /// Milliseconds between two requests for the group's state to the controller.
    needless open "syncBrokerMetadataPeriod": i64 = 5000;
    /// Milliseconds between two requests for the leader of the controllers.
    needless open "syncControllerMetadataPeriod": i64 = 10_000;
    /// Answers to sends tell producers to trace their messages.
    live open trace_on "traceOn": bool = true;
    /// Creates the message trace topic at the start.
    restart open @important trace_topic_enable "traceTopicEnable": bool = false;
    /// Milliseconds between two rounds in which producers are asked about open transactions.
    live open @important transaction_check_interval "transactionCheckInterval": i64 = 30_000, in 1..=i64::MAX;
    /// Questions about one open transaction before the broker gives it up.
    live open @important transaction_check_max "transactionCheckMax": i32 = 15, in 0..=INT_MAX;
    /// Threads that ask about transactions in RocksDB.
    needless open "transactionCheckRocksdbCoreThreads": i32 = 2;
    /// The most threads that ask about transactions in RocksDB.
    needless open "transactionCheckRocksdbMaxThreads": i32 = 5;
    /// Questions about transactions in RocksDB that may wait.
    needless open "transactionCheckRocksdbQueueCapacity": i32 = 2000;
    /// Milliseconds between two writes of transaction counters.
    inert open "transactionMetricFlushInterval": i64 = 10_000;
    /// Milliseconds for which results of transactions are collected.
    live open transaction_op_batch_interval "transactionOpBatchInterval": i32 = 3000, in 0..=INT_MAX;
    /// Bytes of one collection of results.
    live open transaction_op_msg_max_size "transactionOpMsgMaxSize": i32 = 4096, in 1..=1_048_576;
    /// Milliseconds before producers are asked about a transaction for the first time.
    live open @important transaction_time_out "transactionTimeOut": i64 = 6000, in 0..=i64::MAX;
    /// Copies messages through memory instead of directly from the file to the socket.
    needless open "transferMsgByHeap": bool = true;
    /// Milliseconds between two checks whether the list of name servers has changed.
    needless open "updateNameServerAddrPeriod": i32 = 120_000;
    /// Applies filters before a waiting pop continues.
    inert open "useMessageFilterForNotification": bool = true;
    /// Slows down readers of cold data with a control loop.
    live open use_pid_cold_ctr_strategy "usePIDColdCtrStrategy": bool = true;
    /// Gives a retry topic as many queues as its topic, so that retries keep their priority.
    inert open "useSeparateRetryQueue": bool = false;
    /// The broker keeps offsets that were reset until consumers read them.
    live open use_server_side_reset_offset "useServerSideResetOffset": bool = true;
    /// Stores topics, groups and offsets in one RocksDB.
    rocksdb open "useSingleRocksDBForAllConfigs": bool = false;
    /// Reads subscriptions from configuration instead of heartbeats.
    inert open "useStaticSubscription": bool = false;
    /// Refuses requests that create or change RocketMQ's own topics.
    live open validate_system_topic_when_update_topic "validateSystemTopicWhenUpdateTopic": bool = true;
    /// Milliseconds that an acknowledgement may wait for a thread.
    needless open "waitTimeMillsInAckQueue": i64 = 3000;
    /// Milliseconds that an administration request may wait for a thread.
    needless open "waitTimeMillsInAdminBrokerQueue": i64 = 5000;
    /// Milliseconds that a heartbeat may wait for a thread.
    needless open "waitTimeMillsInHeartbeatQueue": i64 = 31_000;
    /// Milliseconds that a lite pull may wait for a thread.
    needless open "waitTimeMillsInLitePullQueue": i64 = 5000;
    /// Milliseconds that a pull may wait for a thread.
    needless open "waitTimeMillsInPullQueue": i64 = 5000;
    /// Milliseconds that a send may wait for a thread.
    needless open "waitTimeMillsInSendQueue": i64 = 200;
    /// Milliseconds that a request to end a transaction may wait for a thread.
    needless open "waitTimeMillsInTransactionQueue": i64 = 3000;
}
