//! `skua proxy`: the port for gRPC clients in front of all brokers of a cluster.

use std::sync::Arc;

use anyhow::Context;
use skua_acl::Credentials;
use skua_config::{ProxyConfig, Settings};
use skua_grpc::{Front, Gate, MessageLimits, Options};
use skua_remoting::{BindOptions, Listener};
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::demand::Demanded;
use crate::directory::NameServers;
use crate::gate::AtBrokers;
use crate::port::{Port, Transport, endpoints};
use crate::runtime::Runtime;

pub struct Proxy {
    port: Port,
    cluster: Cluster,
    following: JoinHandle<()>,
}

impl Proxy {
    /// Listens at once. Clients get an error that names the reason while there is no broker.
    /// `account` is the brokers' account, if the brokers have access control.
    pub async fn start(
        settings: &Settings,
        name_servers: NameServers,
        account: Option<Credentials>,
        bind: &BindOptions,
        transport: &Transport,
    ) -> anyhow::Result<Self> {
        let config = &settings.proxy;
        let is_guarded = account.is_some();
        let name = config.cluster_name.clone();
        let demanded = Demanded::of(settings.checks());
        let calls = transport.calls.clone();
        let cluster = Cluster::new(Some(name_servers), name, account, demanded, calls);
        let gate = is_guarded.then(|| Arc::new(AtBrokers::new(cluster.clone())) as Arc<dyn Gate>);
        let host = &settings.server.bind_address;
        let listener = Listener::bind(host, config.grpc_server_port, bind)
            .context("grpcServerPort, the port for clients")?;
        let brokers = Arc::new(cluster.clone());
        let front = Front::new(brokers, Arc::new(Runtime::new()), gate, options(config)?);
        let idle_ms_max = config.idle_ms_max.max(1000).unsigned_abs();
        let port = Port::serve(listener.into_socket(), front, transport, idle_ms_max).await?;
        let following = tokio::spawn(cluster.clone().follow());
        Ok(Self { port, cluster, following })
    }

    pub fn port(&self) -> &Port {
        &self.port
    }

    pub fn readiness(&self) -> Readiness {
        Readiness(self.cluster.clone())
    }

    pub async fn stop(self) {
        self.following.abort();
        self.port.stop().await;
    }
}

/// Tells whether a [`Proxy`] can serve clients.
pub struct Readiness(Cluster);

impl Readiness {
    pub fn why_not_ready(&self) -> Vec<String> {
        self.0.directory().trouble().into_iter().chain(self.0.why_unchecked()).collect()
    }
}

fn options(config: &ProxyConfig) -> anyhow::Result<Options> {
    let given = config.grpc_endpoints.trim();
    // Java: 0 and less mean no limit.
    let limit = |given: i32| usize::try_from(given).ok().filter(|given| *given > 0);
    let limit = |given| limit(given).unwrap_or(usize::MAX);
    Ok(Options {
        cluster: config.cluster_name.clone(),
        endpoints: if given.is_empty() { None } else { Some(endpoints(given)?) },
        message: MessageLimits {
            body_max: limit(config.max_message_size),
            user_properties_max: limit(config.user_property_max_num),
            properties_bytes_max: limit(config.max_user_property_size),
            group_bytes_max: limit(config.max_message_group_size),
            lite_topic_bytes_max: limit(config.max_lite_topic_size),
            allows_empty_bodies: !config.refuse_empty_bodies,
            allows_any_type: !config.check_message_types,
            delay_ms_max: config.max_delay_ms,
        },
        pushes: Arc::default(),
    })
}
