//! The roles of a process, with their ports.

pub(crate) mod access;
pub(crate) mod address;
mod authorizing;
pub(crate) mod broker;
pub(crate) mod controller;
mod fast_port;
mod grpc_metrics;
mod metrics;
pub(crate) mod namesrv;
mod namesrv_audit;
mod namesrv_checks;
mod namesrv_guard;
mod namesrv_user_versions;
pub(crate) mod proxy;
mod user_peer;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use skua_acl::IpNetwork;
use skua_protocol::pushes::PushBudget;
use skua_proxy::Transport;
use skua_remoting::{
    BindOptions, Listener, Server, ServerOptions, TransportLimits, TrustedProxies,
};

use crate::memory::MemoryLimits;
use crate::security::TlsContext;

/// How long a role that stops waits for running requests.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Stops servers at the same time, after their running requests are answered. Logs how many
/// connections were closed before that.
pub(crate) async fn stop_servers(servers: Vec<Server>) {
    let stopping: Vec<_> =
        servers.into_iter().map(|server| tokio::spawn(server.stop(DRAIN_TIMEOUT))).collect();
    for stopped in stopping {
        if let Ok(report) = stopped.await
            && report.cut_off > 0
        {
            tracing::warn!(
                connections = report.cut_off,
                "connections were closed before their requests were answered"
            );
        }
    }
}

/// Binds a port. The error names the `key` that sets the port.
fn listen(key: &str, host: &str, port: u16, options: &BindOptions) -> anyhow::Result<Listener> {
    Listener::bind(host, port, options).map_err(|error| {
        let advice = match error.source.kind() {
            ErrorKind::AddrInUse => format!(
                "`ss -ltnp sport = {port}` shows who uses the port. If another Skua server has port \
                 {}, set httpPort there, because it uses this port for /health and /metrics",
                port.saturating_sub(crate::http::HTTP_PORT_OFFSET)
            ),
            ErrorKind::PermissionDenied => "Choose a port above 1023".to_owned(),
            _ => "Check bindAddress".to_owned(),
        };
        anyhow::anyhow!("{key}: {error}: {}. {advice}", error.source)
    })
}

/// Socket and connection settings from the configuration.
pub(crate) fn server_options(
    config: &skua_config::ServerConfig,
    tls: &TlsContext,
) -> (BindOptions, ServerOptions) {
    let MemoryLimits { budget, pools, .. } = MemoryLimits::get();
    let buffer_size = |given: u32| match given {
        0 => budget.socket_buffer().unwrap_or(0),
        given => given as usize,
    };
    let bind = BindOptions {
        backlog: config.server_socket_backlog,
        send_buffer_size: buffer_size(config.server_socket_snd_buf_size),
        receive_buffer_size: buffer_size(config.server_socket_rcv_buf_size),
    };
    let limits = TransportLimits {
        idle_ms_max: u64::from(config.server_channel_max_idle_time_seconds) * 1000,
        pools: pools.clone(),
        ..TransportLimits::new(*budget)
    };
    let proxies = proxies(config, tls.brokers.guarded);
    let tls = Some(tls.server.clone());
    let pushes = Arc::new(PushBudget::new(budget.pushes() as u64));
    (bind, ServerOptions { limits, tls, proxies, pushes, ..ServerOptions::default() })
}

/// The TLS, the trusted proxies and the options for calls of a port for gRPC clients.
fn grpc_transport(settings: &skua_config::Settings, tls: &TlsContext) -> Transport {
    // Brokers believe the addresses that a server with their account names, also if it checks nothing.
    let proxies = proxies(&settings.server, tls.brokers.guarded || tls.brokers.account.is_some());
    let MemoryLimits { budget, pools, .. } = MemoryLimits::get();
    Transport { server_tls: tls.server.clone(), proxies, budget: *budget, pools: pools.clone() }
}

/// Decides which senders may name a client's address (PROXY protocol). With access control the
/// default is nobody, because rules and white lists may contain addresses.
fn proxies(config: &skua_config::ServerConfig, guarded: bool) -> TrustedProxies {
    let given = config.proxy_protocol_from.as_deref();
    if given.is_none() && !guarded {
        return TrustedProxies::Anyone;
    }
    let parts = given.unwrap_or_default().split(',').map(str::trim);
    // The table of keys has checked the networks.
    let networks: Vec<_> = parts.filter_map(|part| IpNetwork::parse(part).ok()).collect();
    TrustedProxies::Only(Arc::new(move |addr| {
        networks.iter().any(|network| network.contains(addr))
    }))
}
