//! A broker in this process: a [`BrokerNode`], and its ports for clients.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use skua_config::Settings;
use skua_node::{BrokerNode, NodeOptions, ServingContext};
use skua_proxy::GrpcServer;
use skua_remoting::{Server, ServerOptions};

use super::access::start_authorizer;
use super::address::BrokerAddress;
use super::authorizing::guarded;
use super::fast_port::VipChannelService;
use super::grpc_metrics::GrpcMetricsSource;
use super::metrics::BrokerMetricsSource;
use super::{grpc_transport, listen, server_options, stop_servers};
use crate::http::HealthRegistry;
use crate::runtime;
use crate::security::TlsContext;

pub(crate) struct BrokerRole {
    node: BrokerNode,
    servers: Vec<Server>,
    grpc: Option<GrpcServer>,
    address: String,
}

impl BrokerRole {
    /// Opens the store, which may include recovery, listens, and starts to register.
    pub(crate) async fn start(
        settings: Settings,
        config_file: Option<PathBuf>,
        tls: &TlsContext,
        health: &HealthRegistry,
    ) -> anyhow::Result<Self> {
        let port = settings.server.listen_port;
        let (bind, options) = server_options(&settings.server, tls);
        let host = &settings.server.bind_address;
        // Listen first, so that a second broker stops here before it changes anything.
        let listener = listen("listenPort", host, port, &bind)?;
        let given = BrokerAddress::of(&settings.broker, listener.local_addr()?.port())?;
        let fast = match port.checked_sub(2) {
            Some(fast @ 1..) => {
                Some(listen("listenPort - 2, the second port of a broker", host, fast, &bind)?)
            }
            _ => None,
        };
        let runtime = runtime::of_server(tls, config_file);
        let open_ports = async |serving: ServingContext<'_>| {
            let ServingContext { settings, broker, java_slaves, leader_check } = serving;
            let authorizer = start_authorizer(settings, broker)?;
            tls.follow();
            let pushes = options.pushes.clone();
            let transport = grpc_transport(settings, tls);
            let grpc = GrpcServer::of_broker(
                &runtime,
                settings,
                broker.clone(),
                &authorizer,
                &transport,
                pushes,
                leader_check,
            )
            .await?;
            let options = ServerOptions { refusals: broker.clone().refusal_recorder(), ..options };
            let other_protocol = grpc.as_ref().map(GrpcServer::guests);
            let main = ServerOptions { other_protocol, ..options.clone() };
            let service = guarded(broker.clone(), broker, java_slaves);
            let mut servers = vec![Server::start(listener, service, main)?];
            if let Some(fast) = fast {
                let service =
                    guarded(Arc::new(VipChannelService(broker.clone())), broker, java_slaves);
                servers.push(Server::start(fast, service, options)?);
            }
            Ok((servers, grpc))
        };
        let options = NodeOptions {
            settings,
            store_host: given.host,
            address: given.text.clone(),
            replicates: true,
        };
        let (node, (servers, grpc)) = BrokerNode::start(&runtime, options, open_ports).await?;
        let broker = node.broker();
        let names = &broker.current_settings().broker;
        let (cluster, name) = (&names.broker_cluster_name, &names.broker_name);
        let of_servers = servers.iter().map(|server| server.metrics().clone());
        health.watch(Arc::new(BrokerMetricsSource {
            broker: broker.clone(),
            store: node.store().shared(),
            cluster: cluster.clone(),
            name: name.clone(),
            address: given.text.clone(),
            tls: tls.server.clone(),
            ports: ["broker", "fast"].into_iter().zip(of_servers).collect(),
            reached: node.registered_at(),
            readiness: node.readiness(),
            group: node.group(),
            grpc: grpc.as_ref().map(|grpc| {
                let (cluster, name) = (cluster.clone(), name.clone());
                GrpcMetricsSource { metrics: grpc.metrics(), cluster, name, mode: "local" }
            }),
        }));
        Ok(Self { node, servers, grpc, address: given.text })
    }

    /// The address for clients.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The addresses on which the broker listens, for people.
    pub(crate) fn listens_on(&self) -> String {
        let addrs = self.servers.iter().map(|server| server.local_addr().to_string());
        addrs.collect::<Vec<_>>().join(" and ")
    }

    /// The address for clients of the gRPC protocol.
    pub(crate) fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref().map(GrpcServer::addr)
    }

    /// See [`BrokerNode::wants_restart`].
    pub(crate) async fn wants_restart(&self) {
        self.node.wants_restart().await;
    }

    /// Answers the running requests, and stops the node.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        let Self { node, servers, grpc, .. } = self;
        let close_ports = async {
            // These ports come first, because they pass gRPC connections on.
            stop_servers(servers).await;
            if let Some(grpc) = grpc {
                grpc.stop().await;
            }
        };
        node.stop(close_ports).await
    }
}
