//! A listening socket and the connections that it accepts.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use skua_protocol::memory::MemoryBudget;
use skua_protocol::pushes::PushBudget;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::refusals::{ConnectionFault, RefusalRecorder, RefusedRequest};
use skua_protocol::service::Service;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::connection;
use crate::descriptors;
use crate::proxy_protocol::TrustedProxies;
use crate::shared::TransportState;
use crate::tls::{MaybeTlsStream, ServerTls};
use crate::{ProtocolHandoff, RemotingMetrics, TransportLimits};

/// Pause after `accept` has failed, usually because there are no file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Socket options, named after the keys of Java's `NettyServerConfig`.
#[derive(Clone, Debug)]
pub struct BindOptions {
    /// `serverSocketBacklog`
    pub backlog: u32,
    /// `serverSocketSndBufSize` in bytes; 0 leaves it to the kernel.
    pub send_buffer_size: usize,
    /// `serverSocketRcvBufSize` in bytes; 0 leaves it to the kernel.
    pub receive_buffer_size: usize,
}

impl Default for BindOptions {
    fn default() -> Self {
        Self::new(MemoryBudget::UNLIMITED)
    }
}

impl BindOptions {
    /// The options for a process with this memory.
    pub fn new(budget: MemoryBudget) -> Self {
        let buffer_size = budget.socket_buffer().unwrap_or(0);
        Self { backlog: 1024, send_buffer_size: buffer_size, receive_buffer_size: buffer_size }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {host}:{port}")]
pub struct BindError {
    pub host: String,
    pub port: u16,
    pub source: io::Error,
}

/// A bound socket. It accepts no connections before [`Server::start`].
#[derive(Debug)]
pub struct Listener(TcpListener);

impl Listener {
    /// Binds `host` (a name or an address) and `port` (0 means any free port). Like in Java, the
    /// IPv4 wildcard also listens on IPv6 if the machine has it. Call this inside the runtime.
    pub fn bind(host: &str, port: u16, options: &BindOptions) -> Result<Self, BindError> {
        bind(host, port, options).map(Self).map_err(|source| BindError {
            host: host.to_owned(),
            port,
            source,
        })
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Returns the socket, for protocols other than remoting.
    pub fn into_socket(self) -> TcpListener {
        self.0
    }
}

fn bind(host: &str, port: u16, options: &BindOptions) -> io::Result<TcpListener> {
    let addr = match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port),
        Err(_) => (host, port)
            .to_socket_addrs()?
            .next()
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the name has no address"))?,
    };
    if addr.ip() == IpAddr::V4(Ipv4Addr::UNSPECIFIED) {
        match bind_addr(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port), options) {
            // A port in use is an error. Any other failure means that the machine has no IPv6.
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {}
            bound => return bound,
        }
    }
    bind_addr(addr, options)
}

fn bind_addr(addr: SocketAddr, options: &BindOptions) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    if addr.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit the next three options.
    socket.set_tcp_nodelay(true)?;
    if options.send_buffer_size > 0 {
        socket.set_send_buffer_size(options.send_buffer_size)?;
    }
    if options.receive_buffer_size > 0 {
        socket.set_recv_buffer_size(options.receive_buffer_size)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    socket.listen(i32::try_from(options.backlog).unwrap_or(i32::MAX))?;
    TcpListener::from_std(socket.into())
}

#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    pub limits: TransportLimits,
    /// Without this, TLS is refused.
    pub tls: Option<Arc<ServerTls>>,
    pub proxies: TrustedProxies,
    /// Bounds what is sent to clients by itself. Several ports of a server can share it.
    pub pushes: Arc<PushBudget>,
    /// Without it connections that speak another protocol are closed.
    pub other_protocol: Option<ProtocolHandoff>,
    /// Gets the connections that the port does not serve.
    pub refusals: RefusalRecorder,
}

/// Result of [`Server::stop`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopReport {
    /// Connections that still had open requests when the time was over.
    pub cut_off: usize,
}

/// A service on a listening socket. Dropping it closes everything at once; [`Server::stop`] waits.
pub struct Server {
    shared: Arc<TransportState>,
    local_addr: SocketAddr,
    accepting: JoinHandle<()>,
}

impl Server {
    /// Starts to accept connections. Call this inside the runtime.
    pub fn start(
        listener: Listener,
        service: Arc<dyn Service>,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let local_addr = listener.local_addr()?;
        let shared = Arc::new(TransportState::of_server(service, options));
        let accepting = tokio::spawn(accept(listener.0, Arc::clone(&shared), local_addr));
        Ok(Self { shared, local_addr, accepting })
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    pub fn metrics(&self) -> &Arc<RemotingMetrics> {
        &self.shared.metrics
    }

    /// Stops accepting connections, waits at most `drain` for open requests, then closes all
    /// connections.
    ///
    /// A connection is served until it has no open request. Like RocketMQ by default, the server
    /// sends no `GO_AWAY`, because after it a Java client can forget a pull for two minutes.
    pub async fn stop(mut self, drain: Duration) -> StopReport {
        self.accepting.abort();
        // The task ends only when it is aborted. Then the listening socket is closed.
        let _ = (&mut self.accepting).await;
        StopReport { cut_off: self.shared.stop(drain).await }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.accepting.abort();
        self.shared.close();
    }
}

async fn accept(listener: TcpListener, shared: Arc<TransportState>, local_addr: SocketAddr) {
    // Each problem is logged once, until it is over.
    let (mut refused_at, mut is_failing) = (None, false);
    loop {
        let (socket, remote_addr) = match listener.accept().await {
            Ok(accepted) => accepted,
            // The client disconnected before it was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    skua_coverage::error!(%local_addr, %error, "cannot accept connections");
                }
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        is_failing = false;
        let limit = shared.limits.connections_max;
        let holder = QuotaOwner::at(remote_addr.ip());
        let socket = descriptors::admit(socket, &holder, &shared.limits.pools.connections).await;
        let (open, is_short) = (shared.metrics.connections_now.load(Relaxed), socket.is_none());
        let Some(socket) = socket.filter(|_| open < limit as u64 || shared.make_room(&holder))
        else {
            RemotingMetrics::add(&shared.metrics.connections_refused, 1);
            let remark = if is_short {
                descriptors::TOO_FEW_DESCRIPTORS
            } else {
                "the port has no room for more connections, and this address has most of them"
            };
            let refused =
                RefusedRequest::connection(remote_addr.ip(), ConnectionFault::Limit, remark);
            shared.refusals.record(refused);
            if refused_at.replace(open).is_none() {
                let open_files_max = descriptors::max();
                skua_coverage::warn!(%local_addr, %remote_addr, open, limit, open_files_max, "connection refused: limit reached");
            }
            continue;
        };
        // The problem is over when a sixteenth of all connections has closed, not after one.
        refused_at.take_if(|then| open < *then - *then / 16);
        RemotingMetrics::add(&shared.metrics.connections_accepted, 1);
        start(&shared, socket, remote_addr);
    }
}

fn start(shared: &Arc<TransportState>, socket: TcpStream, remote_addr: SocketAddr) {
    if let Err(error) = connection::spawn(shared, MaybeTlsStream::plain(socket), remote_addr) {
        tracing::debug!(client = %remote_addr, %error, "connection was gone before it started");
    }
}
