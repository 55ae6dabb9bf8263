//! The broker's address for clients.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use skua_config::{BrokerConfig, BrokerRole, Settings};
use skua_protocol::service::{ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode};
use skua_remoting::Server;

use super::{listen, server_options, stop_servers};
use crate::http::HealthRegistry;
use crate::security::TlsContext;

/// The pause between two look-ups of the broker's own name.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The address at which clients reach the broker.
#[derive(Debug)]
pub(crate) struct BrokerAddress {
    /// The address in message ids.
    pub host: SocketAddr,
    /// The address that name servers give to clients. Has the name if `brokerIP1` is a name.
    pub text: String,
}

impl BrokerAddress {
    /// `listened` is the port on which the broker listens. The port for clients may differ.
    pub(crate) fn of(config: &BrokerConfig, listened: u16) -> anyhow::Result<Self> {
        let port = match config.advertised_port {
            0 => listened,
            port => port,
        };
        let name = config.broker_ip1.as_str();
        if let Ok(ip) = name.parse::<IpAddr>() {
            let host = SocketAddr::new(ip, port);
            return Ok(Self { host, text: host.to_string() });
        }
        let mut hosts = (name, port)
            .to_socket_addrs()
            .with_context(|| format!("brokerIP1={name} cannot be resolved"))?
            .collect::<Vec<_>>();
        // Prefer IPv4, because every client can read such message ids.
        hosts.sort_by_key(SocketAddr::is_ipv6);
        let host = *hosts.first().with_context(|| format!("brokerIP1={name} has no address"))?;
        Ok(Self { host, text: format!("{name}:{port}") })
    }
}

/// Waits until `brokerIP1` has an address, because message ids contain it. Meanwhile the process
/// listens. A master without elections is also ready, because Kubernetes by default publishes the name
/// of a pod only when the pod is ready. All other brokers must catch up first.
pub(crate) async fn wait_for_own_name(
    settings: &Settings,
    tls: &TlsContext,
    health: &HealthRegistry,
) -> anyhow::Result<()> {
    let (name, port) = (settings.broker.broker_ip1.as_str(), settings.server.listen_port);
    let is_known = async || tokio::net::lookup_host((name, port)).await.is_ok();
    if is_known().await {
        return Ok(());
    }
    let reason =
        format!("brokerIP1={name} cannot be resolved; the broker starts when DNS knows this name");
    let (bind, options) = server_options(&settings.server, tls);
    let listener = listen("listenPort", &settings.server.bind_address, port, &bind)?;
    tracing::warn!("{reason}");
    let server = Server::start(listener, Arc::new(RejectingService(reason)), options)?;
    let waiting = async {
        while !is_known().await {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
        stop_servers(vec![server]).await;
    };
    let is_replica = skua_broker::ReplicaSetOptions::of(settings).has_elections
        || settings.store.broker_role == BrokerRole::Slave;
    if is_replica {
        waiting.await
    } else {
        health.ready_during(waiting).await
    }
    Ok(())
}

/// Refuses every request with this reason.
struct RejectingService(String);

impl Service for RejectingService {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, _: Command, _: Millis) -> ServiceOutcome {
        ServiceOutcome::Reply(Command::error(ResponseCode::ServiceNotAvailable, self.0.clone()))
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}

#[cfg(test)]
mod tests {
    use skua_node::host_and_port;

    use super::*;

    fn given(ip: &str, advertised_port: u16) -> String {
        let config = BrokerConfig { broker_ip1: ip.into(), advertised_port, ..of_the_table() };
        BrokerAddress::of(&config, 10_911)
            .map_or_else(|error| format!("{error:#}"), |given| given.text)
    }

    fn of_the_table() -> BrokerConfig {
        let env = skua_config::Environment::default();
        let nothing = skua_config::Properties::default();
        let (settings, _) =
            skua_config::Settings::load(skua_config::ServerRole::Broker, &nothing, &[], &env)
                .expect("the defaults hold");
        settings.broker.clone()
    }

    #[test]
    fn names_and_ports_are_given_as_they_are_configured() {
        assert_eq!(given("10.0.0.1", 0), "10.0.0.1:10911");
        assert_eq!(given("10.0.0.1", 30_911), "10.0.0.1:30911");
        assert_eq!(given("::1", 0), "[::1]:10911");
        assert_eq!(given("localhost", 0), "localhost:10911");
        let refused = given("no-such-host.invalid", 0);
        assert_eq!(host_and_port("fe80::1", 10_912), "[fe80::1]:10912");
        assert_eq!(host_and_port("broker-a", 10_912), "broker-a:10912");
        assert!(refused.starts_with("brokerIP1=no-such-host.invalid cannot be"), "{refused}");
    }
}
