//! `skua proxy`: the port for gRPC clients in front of all brokers of a cluster.

use std::sync::Arc;

use anyhow::Context;
use skua_acl::Credentials;
use skua_config::{AuthChecks, Settings};
use skua_grpc::{Endpoint, GrpcAuthorizer};
use skua_node::runtime::Task;
use skua_node::{NameServers, Runtime};
use skua_protocol::body::ProxyReport;
use skua_protocol::pushes::PushBudget;
use skua_protocol::tolerated::AccessReport;
use skua_remoting::{BindOptions, Listener};

use crate::auth_requirement::AuthRequirement;
use crate::cluster::ClusterBackend;
use crate::port::{GrpcServer, Transport};
use crate::remote_auth::RemoteAuthorizer;
use crate::runtime::EndpointRuntime;
use crate::{options, report};

/// A running proxy without its port. It ends when it is dropped.
pub struct ProxyNode {
    endpoint: Arc<Endpoint>,
    cluster: ClusterBackend,
    _following: Task,
}

impl ProxyNode {
    /// Does not wait for brokers. Clients get an error that names the reason while there is none.
    /// `account` is the brokers' account, if the brokers have access control.
    pub async fn start(
        runtime: &Runtime,
        settings: &Settings,
        account: Option<Credentials>,
    ) -> anyhow::Result<Self> {
        let config = &settings.proxy;
        let name_servers = NameServers::of_proxy(runtime, config).await?;
        let is_guarded = account.is_some();
        let name = config.cluster_name.clone();
        let demanded = AuthRequirement::of(settings.checks());
        let cluster =
            ClusterBackend::new(runtime, Some(name_servers), name, account, demanded, None);
        let gate = is_guarded
            .then(|| Arc::new(RemoteAuthorizer::new(cluster.clone())) as Arc<dyn GrpcAuthorizer>);
        let brokers = Arc::new(cluster.clone());
        let budget = runtime.system().memory();
        let pushes = Arc::new(PushBudget::new(budget.pushes() as u64));
        let options = options::of_endpoint(config, pushes, budget)?;
        let endpoint = Endpoint::new(brokers, EndpointRuntime::new(runtime), gate, options);
        let _following = runtime.spawn(cluster.clone().follow());
        Ok(Self { endpoint, cluster, _following })
    }

    /// Serves the calls. The port must call its `run_due` each second.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        &self.endpoint
    }
}

pub struct Proxy {
    node: ProxyNode,
    port: GrpcServer,
    _reporting: Task,
}

impl Proxy {
    /// Opens the port for clients.
    pub async fn open(
        node: ProxyNode,
        settings: &Settings,
        bind: &BindOptions,
        transport: &Transport,
    ) -> anyhow::Result<Self> {
        let (config, host) = (&settings.proxy, &settings.server.bind_address);
        let listener = Listener::bind(host, config.grpc_server_port, bind)
            .context("grpcServerPort, the port for clients")?;
        let idle_ms_max = options::idle_ms_max(config);
        let port = GrpcServer::serve(
            listener.into_socket(),
            node.endpoint.clone(),
            transport,
            idle_ms_max,
        )
        .await?;
        let mode = if settings.checks() == AuthChecks::None { "as brokers" } else { "on" };
        let own = ProxyReport {
            access: AccessReport { access_control: mode.to_owned(), ..AccessReport::default() },
            name: config.proxy_name.clone(),
            port: port.addr().port(),
            ..ProxyReport::default()
        };
        let reporting = report::run(node.cluster.clone(), own);
        Ok(Self { _reporting: node.cluster.runtime().spawn(reporting), node, port })
    }

    pub fn port(&self) -> &GrpcServer {
        &self.port
    }

    pub fn readiness(&self) -> Readiness {
        Readiness(self.node.cluster.clone())
    }

    pub async fn stop(self) {
        self.port.stop().await;
    }
}

/// Tells whether a [`Proxy`] can serve clients.
pub struct Readiness(ClusterBackend);

impl Readiness {
    pub fn why_not_ready(&self) -> Vec<String> {
        self.0.directory().last_error().into_iter().chain(self.0.why_unchecked()).collect()
    }
}
