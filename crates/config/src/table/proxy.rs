//! Keys of rmq-proxy.json.

use super::config_table;
use crate::check::{addresses, proxy_mode};
use crate::value::MetricsExporterType;

config_table! {
    |env|
    /// The proxy (Java: `ProxyConfig`).
    pub struct ProxyConfig("ProxyConfig");

    /// Seconds for which an unused access rule stays cached. In Skua the brokers check users.
    needless file "aclCacheExpiredSeconds": i32 = 300;
    /// The most cached access rules.
    needless file "aclCacheMaxNum": i32 = 20_000;
    /// Seconds after which a cached access rule is read again.
    needless file "aclCacheRefreshSeconds": i32 = 20;
    /// Not a key of RocketMQ's proxy, but guides name it: the same as enableACL.
    restart file @protects acl_enable "aclEnable": bool = false;
    /// The broker's configuration file, for proxyMode=LOCAL.
    restart file broker_config_path "brokerConfigPath": Option<String> = None;
    /// Seconds after which an unused channel to a client is removed.
    inert file "channelExpiredInSeconds": i32 = 60;
    /// Milliseconds without a sign after which a client is gone. Skua always uses this default.
    inert file "channelExpiredTimeout": i64 = 120_000;
    /// Threads for consumers.
    needless file "consumerProcessorThreadPoolNums": i32 = env.cores, shown "cores";
    /// Requests of consumers that may wait for a thread.
    needless file "consumerProcessorThreadPoolQueueCapacity": i32 = 10_000;
    /// Seconds after which the state of a call is removed.
    inert file "contextExpiredInSeconds": i32 = 30;
    /// Milliseconds for which a received message is invisible at first. Skua uses consumeTimeoutMinute of the group.
    inert file "defaultInvisibleTimeMills": i64 = 60_000;
    /// Milliseconds between two tests of a broker.
    inert file "detectInterval": i32 = 2000;
    /// Milliseconds that a test of a broker may take.
    inert file "detectTimeout": i32 = 200;
    /// Until RocketMQ 5.3.2: serves clients only through brokers that check users and their rights.
    restart file @protects enable_acl "enableACL": bool = false;
    /// Signs the proxy's own requests. Skua signs them if innerClientAuthenticationCredentials is set.
    inert file "enableAclRpcHookForClusterMode": bool = false;
    /// Joins acknowledgements in one request to the broker.
    inert file "enableBatchAck": bool = false;
    /// Uses Netty's own epoll.
    needless file "enableGrpcEpoll": bool = false;
    /// Refuses messages without a body.
    restart file refuse_empty_bodies "enableMessageBodyEmptyCheck": bool = true;
    /// Logs the stacks of threads if many requests wait.
    needless file "enablePrintJstack": bool = true;
    /// Keeps messages invisible while a push consumer works on them. Skua always does this.
    inert file "enableProxyAutoRenew": bool = true;
    /// Asks other proxies for their clients. Brokers of Skua know the clients of all proxies.
    inert file "enableProxyClientAdminCrossProxyQuery": bool = false;
    /// Removes old entries from the list of clients.
    inert file "enableProxyClientReadServiceCleaner": bool = false;
    /// Serves gRPC on remotingListenPort, too.
    inert file "enableRemotingLocalProxyGrpc": bool = true;
    /// Refuses messages whose type is not the message.type of their topic.
    restart file check_message_types "enableTopicMessageTypeCheck": bool = true;
    /// Uses every address of each host name in namesrvAddr as a name server. Only in Skua.
    restart file by_dns_lookup "fetchNameSrvAddrByDnsLookup": bool = false;
    /// Milliseconds between two searches for name servers, by DNS or at the address server. Only in Skua.
    restart file fetch_namesrv_addr_interval "fetchNamesrvAddrInterval": i64 = 10_000, in 100..=86_400_000;
    /// Netty threads that accept connections.
    needless file "grpcBossLoopNum": i32 = 1;
    /// The most messages in one answer. Skua always uses this default.
    inert file "grpcClientConsumerLongPollingBatchSize": i32 = 32;
    /// The longest time that a receive waits for messages. Skua always uses this default.
    inert file "grpcClientConsumerMaxLongPollingTimeoutMillis": i64 = 20_000;
    /// The shortest time that a receive waits for messages. Skua has no lower limit.
    inert file "grpcClientConsumerMinLongPollingTimeoutMillis": i64 = 5000;
    /// Milliseconds after which a connection without calls is closed.
    restart file idle_ms_max "grpcClientIdleTimeMills": i64 = 120_000;
    /// Threads for heartbeats and settings.
    needless file "grpcClientManagerThreadPoolNums": i32 = env.cores, shown "cores";
    /// Heartbeats that may wait for a thread.
    needless file "grpcClientManagerThreadQueueCapacity": i32 = 10_000;
    /// Milliseconds until a producer tries again for the first time. Skua always uses this default.
    inert file "grpcClientProducerBackoffInitialMillis": i64 = 10;
    /// The longest time until a producer tries again. Skua always uses this default.
    inert file "grpcClientProducerBackoffMaxMillis": i64 = 1000;
    /// Factor between two pauses of a producer that retries. Skua always uses this default.
    inert file "grpcClientProducerBackoffMultiplier": i32 = 2;
    /// The most attempts of a producer to send a message. Skua always uses this default.
    inert file "grpcClientProducerMaxAttempts": i32 = 3;
    /// Threads for calls of consumers.
    needless file "grpcConsumerThreadPoolNums": i32 = env.cores, shown "cores";
    /// Calls of consumers that may wait for a thread.
    needless file "grpcConsumerThreadQueueCapacity": i32 = 10_000;
    /// Not a key of RocketMQ: the endpoints given to clients, as `host:port;host:port`. Empty: those that each client dialled.
    restart file grpc_endpoints "grpcEndpoints": String = String::new(), checked addresses;
    /// The most calls of one connection at a time. Skua allows 16384.
    inert file "grpcMaxConcurrentCallsPerConnection": i32 = i32::MAX;
    /// The longest request in bytes. Skua always uses this default.
    inert file "grpcMaxInboundMessageSize": i32 = 136_314_880;
    /// Threads for calls of producers.
    needless file "grpcProducerThreadPoolNums": i32 = env.cores, shown "cores";
    /// Calls of producers that may wait for a thread.
    needless file "grpcProducerThreadQueueCapacity": i32 = 10_000;
    /// Seconds that a client may take to answer a broker's question.
    inert file "grpcProxyRelayRequestTimeoutInSeconds": i64 = 5;
    /// Threads for routes.
    needless file "grpcRouteThreadPoolNums": i32 = env.cores, shown "cores";
    /// Calls for routes that may wait for a thread.
    needless file "grpcRouteThreadQueueCapacity": i32 = 10_000;
    /// The shortest time between two pings of a client. Skua accepts any.
    inert file "grpcServerPermitKeepAliveTimeMillis": i64 = 30_000;
    /// Accepts pings without a call. Skua always does this.
    inert file "grpcServerPermitKeepAliveWithoutCalls": bool = true;
    /// Port for clients.
    restart file grpc_server_port "grpcServerPort": u16 = 8081, in 1..=65535;
    /// Seconds for calls in progress when the proxy stops. Skua waits for 3 seconds.
    inert file "grpcShutdownTimeSeconds": i64 = 30;
    /// Threads of the gRPC library.
    needless file "grpcThreadPoolNums": i32 = 16 + env.cores * 2, shown "16+cores*2";
    /// Calls that may wait for a thread of the gRPC library.
    needless file "grpcThreadPoolQueueCapacity": i32 = 100_000;
    /// Threads for the ends of transactions.
    needless file "grpcTransactionThreadPoolNums": i32 = env.cores, shown "cores";
    /// Ends of transactions that may wait for a thread.
    needless file "grpcTransactionThreadQueueCapacity": i32 = 10_000;
    /// Netty threads that read and write.
    needless file "grpcWorkerLoopNum": i32 = env.cores * 2, shown "cores*2";
    /// Threads that tell other proxies of clients. Skua's proxies need not know each other.
    needless file "heartbeatSyncerThreadPoolNums": i32 = 4;
    /// Messages to other proxies that may wait for a thread.
    needless file "heartbeatSyncerThreadPoolQueueCapacity": i32 = 100;
    /// Cluster of heartbeatSyncerTopicName.
    inert file "heartbeatSyncerTopicClusterName": String = String::new();
    /// Topic by which proxies tell each other of clients. Skua's proxies need none.
    inert file "heartbeatSyncerTopicName": String = "DefaultHeartBeatSyncerTopic".into();
    /// Milliseconds until others get the messages of a consumer that is gone. In Skua they get them at once.
    inert file "invisibleTimeMillisWhenClear": i64 = 1000;
    /// Milliseconds for the connection from remotingListenPort to grpcServerPort.
    inert file "localProxyConnectTimeoutMs": i32 = 3000;
    /// Address of this proxy for other proxies and routes. Skua's routes name the address that a client dialled.
    inert file "localServeAddr": String = String::new();
    /// Milliseconds to wait for the lock of a receipt handle.
    inert file "lockTimeoutMsInHandleGroup": i64 = 3000;
    /// Milliseconds between the answer to a receive and the client's time limit. Skua always uses 300 ms.
    inert file "longPollingReserveTimeInMillis": i64 = 100;
    /// The longest delay of a message. 0 or less means the limit of the brokers (timerMaxDelaySec).
    restart file max_delay_ms "maxDelayTimeMills": i64 = 86_400_000;
    /// The longest invisible time. Skua always uses this default.
    inert file "maxInvisibleTimeMills": i64 = 43_200_000;
    /// The most messages of lite topics that a client may have in hand.
    inert file "maxLiteRenewNumPerChannel": i32 = 100;
    /// Bytes in the name of a lite topic. 0 or less means no limit.
    restart file max_lite_topic_size "maxLiteTopicSize": i32 = 64;
    /// A message group must have fewer bytes. 0 or less means no limit.
    restart file max_message_group_size "maxMessageGroupSize": i32 = 64;
    /// Bytes in the body of a message. 0 or less means the limit of the brokers.
    restart file max_message_size "maxMessageSize": i32 = 4_194_304;
    /// The most attempts to prolong an invisible time.
    inert file "maxRenewRetryTimes": i32 = 3;
    /// Calls for lite subscriptions in one second.
    inert file "maxSyncLiteSubscriptionRate": i32 = 5000;
    /// The longest time until a broker asks about a transaction. Skua always uses this default.
    inert file "maxTransactionRecoverySecond": i64 = 3600;
    /// Bytes in the properties, tag and keys of a message. 0 or less means the limit of the brokers.
    restart file max_user_property_size "maxUserPropertySize": i32 = 16_384;
    /// Delay levels for useDelayLevel.
    inert file "messageDelayLevel": String = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h".into();
    /// Threads that read the configuration of topics and groups.
    needless file "metadataThreadPoolNums": i32 = 3;
    /// Reads of topics and groups that may wait for a thread.
    needless file "metadataThreadPoolQueueCapacity": i32 = 100_000;
    /// Endpoint to which clients send their metrics, if metricCollectorMode=on.
    inert file "metricCollectorAddress": String = String::new();
    /// Decides whether clients send metrics: off, on or proxy. In Skua they never do.
    inert file "metricCollectorMode": String = "off".into();
    /// Milliseconds between two exports by OTLP.
    inert file "metricGrpcExporterIntervalInMills": i64 = 60_000;
    /// Milliseconds that an export by OTLP may take.
    inert file "metricGrpcExporterTimeOutInMills": i64 = 3000;
    /// Milliseconds between two exports to the log.
    inert file "metricLoggingExporterIntervalInMills": i64 = 10_000;
    /// PROM serves /metrics at metricsPromExporterPort. Skua has no other exporters.
    restart file metrics_exporter_type "metricsExporterType": MetricsExporterType = MetricsExporterType::Disable;
    /// Headers of exports by OTLP.
    inert file "metricsGrpcExporterHeader": String = String::new();
    /// Receiver of exports by OTLP.
    inert file "metricsGrpcExporterTarget": String = String::new();
    /// Exports differences, not sums.
    inert file "metricsInDelta": bool = false;
    /// More labels for all metrics.
    inert file "metricsLabel": String = String::new();
    /// Address of metricsPromExporterPort. Empty: bindAddress.
    restart file metrics_prom_exporter_host "metricsPromExporterHost": String = String::new();
    /// Port of /metrics if metricsExporterType=PROM.
    restart file metrics_prom_exporter_port "metricsPromExporterPort": i32 = 5557, in 1..=65535;
    /// The shortest invisible time that a simple consumer can ask for. Skua always uses this default.
    inert file "minInvisibleTimeMillsForRecv": i64 = 10_000;
    /// Name servers, as `host:port;host:port`. The default is the variable NAMESRV_ADDR.
    restart file namesrv_addr "namesrvAddr": String = env.namesrv_addr.clone(), checked addresses, shown "null";
    /// HTTP address server that knows the name servers, as host or host:port, if namesrvAddr is empty.
    restart file namesrv_domain "namesrvDomain": String = String::new();
    /// Group of name servers at the address server.
    restart file namesrv_domain_subgroup "namesrvDomainSubgroup": String = String::new();
    /// Milliseconds between two logs of stacks.
    needless file "printJstackInMillis": i64 = 60_000;
    /// Milliseconds between two logs of thread pools.
    needless file "printThreadPoolStatusInMillis": i64 = 3000;
    /// Threads for producers.
    needless file "producerProcessorThreadPoolNums": i32 = env.cores, shown "cores";
    /// Requests of producers that may wait for a thread.
    needless file "producerProcessorThreadPoolQueueCapacity": i32 = 10_000;
    /// Other proxies to ask for their clients.
    inert file "proxyClientAdminPeerGrpcTargets": String = String::new();
    /// Milliseconds that another proxy may take to answer.
    inert file "proxyClientAdminPeerRequestTimeoutMillis": i64 = 2000;
    /// Milliseconds after which an entry of the list of clients is old.
    inert file "proxyClientReadServiceCleanerInactiveTimeoutMillis": i64 = 600_000;
    /// Milliseconds between two looks for old entries.
    inert file "proxyClientReadServiceCleanerIntervalMillis": i64 = 60_000;
    /// Name of the group of proxies, for metrics.
    restart file proxy_cluster_name "proxyClusterName": String = "DefaultCluster".into();
    /// CLUSTER serves all brokers of a cluster. LOCAL starts a broker, which serves clients itself.
    restart file proxy_mode "proxyMode": String = "CLUSTER".into(), checked proxy_mode;
    /// Name of this proxy, for metrics.
    restart file proxy_name "proxyName": String = env.host_name.clone(), shown "host name";
    /// Region that is written into messages. In Skua the brokers write it.
    inert file "regionId": String = String::new();
    /// Address of remotingListenPort for clients.
    inert file "remotingAccessAddr": String = String::new();
    /// Threads for other requests at remotingListenPort.
    needless file "remotingDefaultThreadPoolNums": i32 = env.cores * 4, shown "cores*4";
    /// Other requests at remotingListenPort that may wait for a thread.
    needless file "remotingDefaultThreadPoolQueueCapacity": i32 = 50_000;
    /// Threads for heartbeats at remotingListenPort.
    needless file "remotingHeartbeatThreadPoolNums": i32 = env.cores * 2, shown "cores*2";
    /// Heartbeats at remotingListenPort that may wait for a thread.
    needless file "remotingHeartbeatThreadPoolQueueCapacity": i32 = 50_000;
    /// Port for clients of RocketMQ 4. Skua's proxy has none: these clients connect to name servers and brokers.
    inert file "remotingListenPort": i32 = 8080;
    /// Threads for pulls at remotingListenPort.
    needless file "remotingPullMessageThreadPoolNums": i32 = env.cores * 4, shown "cores*4";
    /// Pulls at remotingListenPort that may wait for a thread.
    needless file "remotingPullThreadPoolQueueCapacity": i32 = 50_000;
    /// Threads for sends at remotingListenPort.
    needless file "remotingSendMessageThreadPoolNums": i32 = env.cores * 4, shown "cores*4";
    /// Sends at remotingListenPort that may wait for a thread.
    needless file "remotingSendThreadPoolQueueCapacity": i32 = 10_000;
    /// Threads for routes at remotingListenPort.
    needless file "remotingTopicRouteThreadPoolNums": i32 = env.cores * 2, shown "cores*2";
    /// Requests for routes at remotingListenPort that may wait for a thread.
    needless file "remotingTopicRouteThreadPoolQueueCapacity": i32 = 50_000;
    /// Threads for offsets at remotingListenPort.
    needless file "remotingUpdateOffsetThreadPoolNums": i32 = env.cores * 4, shown "cores*4";
    /// Requests for offsets at remotingListenPort that may wait for a thread.
    needless file "remotingUpdateOffsetThreadPoolQueueCapacity": i32 = 10_000;
    /// Milliseconds after which other waiting requests at remotingListenPort are refused.
    needless file "remotingWaitTimeMillsInDefaultQueue": i64 = 3000;
    /// Milliseconds after which waiting heartbeats at remotingListenPort are refused.
    needless file "remotingWaitTimeMillsInHeartbeatQueue": i64 = 31_000;
    /// Milliseconds after which waiting pulls at remotingListenPort are refused.
    needless file "remotingWaitTimeMillsInPullQueue": i64 = 5000;
    /// Milliseconds after which waiting sends at remotingListenPort are refused.
    needless file "remotingWaitTimeMillsInSendQueue": i64 = 3000;
    /// Milliseconds after which waiting requests for routes at remotingListenPort are refused.
    needless file "remotingWaitTimeMillsInTopicRouteQueue": i64 = 3000;
    /// Milliseconds after which waiting requests for offsets at remotingListenPort are refused.
    needless file "remotingWaitTimeMillsInUpdateOffsetQueue": i64 = 3000;
    /// Milliseconds before the end of an invisible time at which it is prolonged. Skua does it 30 seconds before.
    inert file "renewAheadTimeMillis": i64 = 10_000;
    /// The most threads that prolong invisible times.
    needless file "renewMaxThreadPoolNums": i32 = 4;
    /// Milliseconds for which invisible times are prolonged. Skua always uses this default.
    inert file "renewMaxTimeMillis": i64 = 10_800_000;
    /// Milliseconds between two looks for invisible times that end.
    inert file "renewSchedulePeriodMillis": i64 = 5000;
    /// Threads that prolong invisible times.
    needless file "renewThreadPoolNums": i32 = 2;
    /// Messages that may wait for a thread that prolongs their invisible time.
    needless file "renewThreadPoolQueueCapacity": i32 = 300;
    /// Threads that give messages back.
    needless file "returnHandleGroupThreadPoolNums": i32 = 2;
    /// Name of the cluster (brokerClusterName of its brokers).
    restart file cluster_name "rocketMQClusterName": String = "DefaultCluster".into(), in 1..=255;
    /// Connections to each broker. Skua's proxy has one for each client.
    needless file "rocketmqMQClientNum": i32 = 6;
    /// Prefers brokers that answer quickly.
    inert file "sendLatencyEnable": bool = false;
    /// Tests whether brokers can be reached.
    inert file "startDetectorEnable": bool = false;
    /// Seconds for which an unused group stays cached.
    needless file "subscriptionGroupConfigCacheExpiredSeconds": i32 = 300;
    /// The most cached groups.
    needless file "subscriptionGroupConfigCacheMaxNum": i32 = 20_000;
    /// Seconds after which a cached group is read again. Skua uses 5 seconds.
    needless file "subscriptionGroupConfigCacheRefreshSeconds": i32 = 20;
    /// PEM file with the certificate for clients, if tlsTestModeEnable=false. The default is conf/tls/rocketmq.crt in ROCKETMQ_HOME.
    restart file @protects tls_cert_path "tlsCertPath": Option<String> = env.installation().map(|home| format!("{home}/conf/tls/rocketmq.crt"));
    /// Milliseconds between two looks for a new certificate. Skua looks each second.
    inert file "tlsCertWatchIntervalMs": i32 = 3_600_000;
    /// Password of the key in tlsKeyPath.
    restart file tls_key_password "tlsKeyPassword": String = String::new();
    /// PEM file with the key of tlsCertPath.
    restart file @protects tls_key_path "tlsKeyPath": Option<String> = env.installation().map(|home| format!("{home}/conf/tls/rocketmq.key"));
    /// Uses a certificate that is made at the start.
    restart file @protects tls_test_mode "tlsTestModeEnable": bool = true;
    /// Seconds for which an unused topic stays cached.
    needless file "topicConfigCacheExpiredSeconds": i32 = 300;
    /// The most cached topics.
    needless file "topicConfigCacheMaxNum": i32 = 20_000;
    /// Seconds after which a cached topic is read again. Skua uses 1 second.
    needless file "topicConfigCacheRefreshSeconds": i32 = 20;
    /// Seconds for which an unused route stays cached.
    needless file "topicRouteServiceCacheExpiredSeconds": i32 = 300;
    /// The most cached routes.
    needless file "topicRouteServiceCacheMaxNum": i32 = 20_000;
    /// Seconds after which a cached route is read again. Skua uses 1 second.
    needless file "topicRouteServiceCacheRefreshSeconds": i32 = 20;
    /// Threads that read routes.
    needless file "topicRouteServiceThreadPoolNums": i32 = env.cores, shown "cores";
    /// Routes that may wait for a thread.
    needless file "topicRouteServiceThreadPoolQueueCapacity": i32 = 5000;
    /// Marks messages for tracing.
    inert file "traceOn": bool = false;
    /// Milliseconds after which the place of a half message is forgotten. In Skua the transaction id has the place.
    inert file "transactionDataExpireMillis": i64 = 30_000;
    /// Milliseconds between two searches for places of half messages to forget.
    inert file "transactionDataExpireScanPeriodMillis": i64 = 10_000;
    /// The most places of half messages for one transaction id.
    inert file "transactionDataMaxNum": i32 = 15;
    /// Milliseconds until the places of half messages are removed when the proxy stops.
    inert file "transactionDataMaxWaitClearMillis": i64 = 30_000;
    /// Producer groups in one heartbeat to a broker.
    inert file "transactionHeartbeatBatchNum": i32 = 100;
    /// Seconds between two heartbeats for producer groups. Skua sends one whenever a client does.
    inert file "transactionHeartbeatPeriodSecond": i32 = 20;
    /// Threads for the heartbeats of producer groups.
    needless file "transactionHeartbeatThreadPoolNums": i32 = 20;
    /// Heartbeats of producer groups that may wait for a thread.
    needless file "transactionHeartbeatThreadPoolQueueCapacity": i32 = 200;
    /// Delays messages by levels, not to the millisecond.
    inert file "useDelayLevel": bool = false;
    /// Routes name the port that the client dialled. Skua always does this.
    inert file "useEndpointPortFromRequest": bool = false;
    /// Seconds for which an unused user stays cached.
    needless file "userCacheExpiredSeconds": i32 = 300;
    /// The most cached users.
    needless file "userCacheMaxNum": i32 = 20_000;
    /// Seconds after which a cached user is read again.
    needless file "userCacheRefreshSeconds": i32 = 20;
    /// Properties that a client may set on a message. 0 or less means no limit.
    restart file user_property_max_num "userPropertyMaxNum": i32 = 128;
}
