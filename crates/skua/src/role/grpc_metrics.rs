//! The metrics of the port for gRPC clients. Names and labels are those of RocketMQ's proxy if it has the
//! metric (Java: `ProxyMetricsConstant`, `RemotingMetricsConstant`).

use skua_proxy::GrpcServerMetrics;

use crate::http::MetricFamily;
use crate::http::metric::{self, Metric};

/// A port, with the labels that RocketMQ's proxy gives to all its metrics.
pub(crate) struct GrpcMetricsSource {
    pub metrics: GrpcServerMetrics,
    pub cluster: String,
    pub name: String,
    /// `local` for the port of a broker, `cluster` for that of a proxy.
    pub mode: &'static str,
}

impl GrpcMetricsSource {
    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        let Self { metrics, cluster, name, mode } = self;
        let [cluster, node_type, node_id, mode] = [
            ("cluster", cluster.as_str()),
            ("node_type", "proxy"),
            ("node_id", name.as_str()),
            ("proxy_mode", mode),
        ];
        let mut latency = MetricFamily::of(metric::RPC_LATENCY);
        for (method, code, times) in metrics.calls().all() {
            let [protocol, method, code] =
                [("protocol_type", "grpc"), ("request_code", method), ("response_code", code)];
            let labels = [cluster, node_type, node_id, mode, protocol, method, code];
            latency.add_times(labels, &times);
        }
        let mut failed = MetricFamily::of(metric::SENDS_FAILED);
        for (reason, count) in metrics.calls().unsent() {
            failed.add([cluster, node_type, node_id, ("reason", reason)], count);
        }
        let [clients, connected] = metrics.clients();
        let of_clients = |connected| [cluster, node_type, node_id, mode, ("connected", connected)];
        let (calls, bytes) = metrics.in_use();
        let single = |metric: Metric, value: u64| {
            MetricFamily::of(metric).with([cluster, node_type, node_id, mode], value)
        };
        vec![
            latency,
            failed,
            single(metric::PROXY_UP, 1),
            MetricFamily::of(metric::GRPC_CLIENTS)
                .with(of_clients("true"), connected)
                .with(of_clients("false"), clients - connected),
            single(metric::GRPC_CONNECTIONS, metrics.connections() as u64),
            single(metric::GRPC_CALLS_IN_FLIGHT, calls),
            single(metric::GRPC_WORKER_WAITS, metrics.worker_waits()),
            single(metric::GRPC_BUFFERED_BYTES, bytes),
        ]
    }
}
