//! Keys of the controller.

use super::config_table;
use crate::value::MetricsExporterType;

config_table! {
    |env|
    /// The controller of RocketMQ 5 (Java: `ControllerConfig`).
    pub struct ControllerConfig("ControllerConfig");

    /// Keys that no request may change, separated by `;`.
    inert file "configBlackList": String = "configBlackList;configStorePath".into();
    /// File that updateControllerConfig writes.
    inert file @important "configStorePath": String = env.under_home("controller/controller.properties"), shown "${user.home}/controller/controller.properties";
    /// Name of the controllers' Raft group.
    inert guarded @important "controllerDLegerGroup": Option<String> = None;
    /// Members of the controllers' Raft group, as id-host:port, separated by `;`.
    inert guarded @important "controllerDLegerPeers": Option<String> = None;
    /// This controller's id in controllerDLegerPeers.
    inert guarded @important "controllerDLegerSelfId": Option<String> = None;
    /// Requests that may wait for a thread.
    needless open "controllerRequestThreadPoolQueueCapacity": i32 = 50_000;
    /// Folder of the controller's log; the default is `{user.home}/{controllerType}Controller`.
    inert file @important "controllerStorePath": String = String::new();
    /// Threads for requests.
    needless open "controllerThreadPoolNums": i32 = 16;
    /// Raft library of the controllers: DLedger or jRaft.
    inert open @important "controllerType": String = "DLedger".into();
    /// Attempts in one election.
    inert open "electMasterMaxRetryCount": i32 = 3;
    /// Allows a slave that lags to become master.
    inert open @important "enableElectUncleanMaster": bool = false;
    /// Passes reads through the Raft log.
    unset open "isProcessReadEvent": bool = false;
    /// Settings of the jRaft library.
    unset open "jraftConfig": String = "<object>".into();
    /// Bytes of one file of the controller's log.
    inert open "mappedFileSize": i32 = 1_073_741_824;
    /// Milliseconds between two exports to an OpenTelemetry collector.
    inert open "metricGrpcExporterIntervalInMills": i64 = 60_000;
    /// Milliseconds that an export to an OpenTelemetry collector may take.
    inert open "metricGrpcExporterTimeOutInMills": i64 = 3000;
    /// Milliseconds between two exports of metrics to the log.
    inert open "metricLoggingExporterIntervalInMills": i64 = 10_000;
    /// The exporter of metrics: DISABLE, OTLP_GRPC, PROM or LOG.
    inert guarded "metricsExporterType": MetricsExporterType = MetricsExporterType::Disable;
    /// Headers of exports to an OpenTelemetry collector.
    inert guarded "metricsGrpcExporterHeader": String = String::new();
    /// Address of the OpenTelemetry collector.
    inert guarded "metricsGrpcExporterTarget": String = String::new();
    /// Exports differences instead of sums.
    inert open "metricsInDelta": bool = false;
    /// Labels of all metrics, as key:value, separated by commas.
    inert open "metricsLabel": String = String::new();
    /// Address that Prometheus reads metrics from.
    inert guarded "metricsPromExporterHost": String = String::new();
    /// Port that Prometheus reads metrics from.
    inert guarded "metricsPromExporterPort": i32 = 5557;
    /// Tells brokers when their role has changed.
    inert open "notifyBrokerRoleChanged": bool = true;
    /// Passes reads through the Raft log.
    inert open "processReadEvent": bool = false;
    /// Folder of the RocketMQ installation.
    needless file @important "rocketmqHome": Option<String> = env.installation(), shown "$ROCKETMQ_HOME";
    /// Milliseconds between two scans for groups without a master.
    inert open "scanInactiveMasterInterval": i64 = 5000;
    /// Milliseconds between two scans for silent brokers.
    inert open @important "scanNotActiveBrokerInterval": i64 = 5000;
}
