//! The metrics of the port for gRPC clients. Names and labels are those of RocketMQ's proxy if it has the
//! metric (Java: `ProxyMetricsConstant`, `RemotingMetricsConstant`).

use std::sync::Arc;

use skua_grpc::Front;

use super::held::Connections;
use crate::http::Family;
use crate::http::metric::{self, Metric};

/// The labels that RocketMQ's proxy gives to all its metrics.
#[derive(Clone, Debug)]
pub struct Node {
    pub cluster: String,
    pub name: String,
    /// `local` for the port of a broker, `cluster` for that of a proxy.
    pub mode: &'static str,
}

pub struct WatchedPort {
    pub(super) front: Arc<Front>,
    pub(super) connections: Arc<Connections>,
    pub(super) node: Node,
}

impl WatchedPort {
    pub fn figures(&self) -> Vec<Family> {
        let Node { cluster, name, mode } = &self.node;
        let [cluster, node_type, node_id, mode] = [
            ("cluster", cluster.as_str()),
            ("node_type", "proxy"),
            ("node_id", name.as_str()),
            ("proxy_mode", mode),
        ];
        let mut latency = Family::of(metric::RPC_LATENCY);
        for (method, code, times) in self.front.calls.all() {
            let [protocol, method, code] =
                [("protocol_type", "grpc"), ("request_code", method), ("response_code", code)];
            let labels = [cluster, node_type, node_id, mode, protocol, method, code];
            latency.add_times(labels, &times);
        }
        let [clients, connected] = self.front.clients();
        let of_clients = |connected| [cluster, node_type, node_id, mode, ("connected", connected)];
        let (calls, bytes) = self.connections.in_use();
        let gauge = |metric: Metric, value: u64| {
            Family::of(metric).with([cluster, node_type, node_id, mode], value)
        };
        vec![
            latency,
            gauge(metric::PROXY_UP, 1),
            Family::of(metric::GRPC_CLIENTS)
                .with(of_clients("true"), connected)
                .with(of_clients("false"), clients - connected),
            gauge(metric::GRPC_CONNECTIONS, self.connections.count() as u64),
            gauge(metric::GRPC_CALLS_IN_FLIGHT, calls),
            gauge(metric::GRPC_BUFFERED_BYTES, bytes),
        ]
    }
}
