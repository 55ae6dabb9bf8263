//! A proxy in this process: the port for gRPC clients in front of all brokers of a cluster.

use std::sync::Arc;

use skua_config::Settings;
use skua_proxy::{Proxy, ProxyNode, Readiness};
use skua_remoting::tls::ServerTls;

use super::grpc_metrics::GrpcMetricsSource;
use super::metrics::of_certificate;
use super::{grpc_transport, server_options};
use crate::http::{HealthRegistry, MetricFamily, MetricsSource};
use crate::runtime;
use crate::security::TlsContext;

/// Listens at once. Clients get an error that names the reason while there is no broker.
pub(crate) async fn start(
    settings: &Settings,
    tls: &TlsContext,
    health: &HealthRegistry,
) -> anyhow::Result<Proxy> {
    let config = &settings.proxy;
    let (runtime, account) = (runtime::of_server(tls, None), tls.brokers.account.clone());
    let node = ProxyNode::start(&runtime, settings, account).await?;
    let (bind, _) = server_options(&settings.server, tls);
    let transport = grpc_transport(settings, tls);
    let proxy = Proxy::open(node, settings, &bind, &transport).await?;
    let port = GrpcMetricsSource {
        metrics: proxy.port().metrics(),
        cluster: config.proxy_cluster_name.clone(),
        name: config.proxy_name.clone(),
        mode: "cluster",
    };
    let readiness = proxy.readiness();
    health.watch(Arc::new(ProxyMetricsSource { readiness, port, tls: tls.server.clone() }));
    tls.follow();
    Ok(proxy)
}

struct ProxyMetricsSource {
    readiness: Readiness,
    port: GrpcMetricsSource,
    tls: Arc<ServerTls>,
}

impl MetricsSource for ProxyMetricsSource {
    fn why_not_ready(&self) -> Vec<String> {
        self.readiness.why_not_ready()
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.port.metrics().into_iter().chain(of_certificate("proxy", &self.tls)).collect()
    }
}
