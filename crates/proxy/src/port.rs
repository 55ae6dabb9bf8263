//! The port for gRPC clients (8081). It accepts plain text and TLS; the first byte shows which.

use std::future::poll_fn;
use std::io::Cursor;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, ensure};
use http::request::Parts;
use skua_grpc::proto::{Address, AddressScheme, Endpoints};
use skua_grpc::{
    CallMetrics, ConnectionAddrs, Endpoint, Reply, ServiceRouter, delivers_messages, is_cheap,
    is_long_lived, request_max,
};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::refusals::ConnectionFault;
use skua_remoting::pool::MemoryPools;
use skua_remoting::proxy_protocol::{self, PREAMBLE_LEN_MAX, ProxyHeader};
use skua_remoting::tls::{MaybeTlsStream, ServerTls, TLS_HANDSHAKE_BYTE, TlsMode};
use skua_remoting::wrong_port::Protocol;
use skua_remoting::{HandoffConnection, ProtocolHandoff, TrustedProxies, canonical, descriptors};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::http2::{
    AcceptedCall, Http2Connection, Http2RequestBody, SendResponseFuture, keep_alive,
};
use self::memory::{
    CallReservation, Connection, ConnectionTable, MeteredReply, MeteredRequestBody, OpenConnection,
};
use self::scheduler::CallScheduler;

mod authority;
mod http2;
mod memory;
pub(crate) mod scheduler;
mod throttle;

/// Time until a connection has shown what it speaks.
const PROTOCOL_DETECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two looks at a preamble that has not come in full.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time for calls under way when the broker stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The last calls of an idle connection may take this many times [`DRAIN_TIMEOUT`].
const IDLE_DRAIN_TIMEOUT_FACTOR: u32 = 20;
/// How often clients that are gone are looked for.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// How clients reach the port, and how their requests reach other servers.
pub struct Transport {
    pub server_tls: Arc<ServerTls>,
    /// Proxies whose PROXY preamble counts.
    pub proxies: TrustedProxies,
    pub budget: MemoryBudget,
    /// The pools that all ports of the process share.
    pub pools: MemoryPools,
}

/// An open port for gRPC clients.
pub struct GrpcServer {
    addr: SocketAddr,
    stopping: watch::Sender<bool>,
    tasks: [JoinHandle<()>; 2],
    shared: Arc<GrpcServerState>,
}

/// State that all connections share.
struct GrpcServerState {
    endpoint: Arc<Endpoint>,
    services: ServiceRouter,
    tls: Arc<ServerTls>,
    /// Proxies whose PROXY preamble counts.
    proxies: TrustedProxies,
    budget: MemoryBudget,
    stopping: watch::Receiver<bool>,
    connections: Arc<ConnectionTable>,
}

impl GrpcServerState {
    /// Returns `None` if there is no room for the connection.
    fn enter(&self, remote: SocketAddr) -> Option<OpenConnection> {
        let place = self.connections.enter(QuotaOwner::at(remote.ip()));
        if place.is_none() {
            tracing::debug!(%remote, "gRPC connection refused: limit reached");
            let remark = "the gRPC port has no room for more connections of this address";
            self.endpoint.record_refused_connection(remote.ip(), ConnectionFault::Limit, remark);
        }
        place
    }

    /// Works on one call, until it has an answer or its client gives it up.
    #[expect(clippy::async_yields_async, reason = "a stream must not keep the state of its call")]
    fn serve(
        self: Arc<Self>,
        ends: ConnectionAddrs,
        accepted: AcceptedCall,
    ) -> impl Future<Output = SendResponseFuture> {
        // An `async fn` would keep a second copy of these parts.
        let AcceptedCall { mut head, body, mut respond, call } = accepted;
        async move {
            let mut answer = pin!(self.answer(ends, &mut head, body, &call));
            let reply = poll_fn(|context| match answer.as_mut().poll(context) {
                Poll::Ready(reply) => Poll::Ready(Some(reply)),
                Poll::Pending => respond.poll_reset(context).map(|_| None),
            });
            let reply = reply.await;
            SendResponseFuture::new(respond, reply)
        }
    }

    async fn answer(
        &self,
        ends: ConnectionAddrs,
        head: &mut Parts,
        body: Http2RequestBody,
        call: &Arc<CallReservation>,
    ) -> MeteredReply {
        let connection = call.connection();
        let short = |reply: Reply| {
            call.is_done();
            MeteredReply::new(reply, call, false)
        };
        let limit = self.endpoint.time_limit(&head.headers);
        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));
        connection.caught_up().await;
        let admitted =
            until(deadline, pin!(throttle::admit(&self.endpoint, connection, ends, head))).await;
        let admitted = match admitted {
            Ok(Ok(admitted)) => admitted.counted_by(call.clone()),
            Ok(Err(refusal)) => return short(self.endpoint.refuse(head, refusal)),
            Err(late) => return short(late.into()),
        };
        if let Some(user) = admitted.user() {
            connection.is_of(QuotaOwner::User(user.clone()));
        }
        let path = head.uri.path();
        let (message_max, is_long_lived) = (request_max(path), is_long_lived(path));
        let (delivers_messages, is_cheap) = (delivers_messages(path), is_cheap(path));
        let body = MeteredRequestBody::new(body, call.clone(), message_max, is_long_lived);
        let served = pin!(self.services.call(head, body, admitted));
        let answer = pin!(async {
            MeteredReply::new(served.await.unwrap_or_else(Reply::from), call, delivers_messages)
        });
        let answer = pin!(async {
            // The connection to another server waits for memory itself, before it reads messages.
            if delivers_messages && !self.endpoint.forwards() {
                connection.in_turns(answer).await
            } else {
                answer.await
            }
        });
        let answer = if is_cheap {
            until(deadline, answer).await
        } else {
            let answer = self.connections.worker_time.share(|| connection.holder(), answer);
            until(deadline, pin!(answer)).await
        };
        if !is_long_lived {
            call.is_done();
        }
        answer.unwrap_or_else(|late| short(late.into()))
    }
}

/// Ends `work` at the deadline of its client.
async fn until<T>(
    deadline: Option<Instant>,
    work: Pin<&mut impl Future<Output = T>>,
) -> Result<T, tonic::Status> {
    let Some(deadline) = deadline else { return Ok(work.await) };
    let late = |_| tonic::Status::deadline_exceeded("no answer within the time limit of the call");
    timeout_at(deadline, work).await.map_err(late)
}

impl GrpcServer {
    /// Serves the clients that connect to `listener`. Closes connections without calls after `idle_ms_max`.
    pub(crate) async fn serve(
        listener: TcpListener,
        endpoint: Arc<Endpoint>,
        transport: &Transport,
        idle_ms_max: u64,
    ) -> anyhow::Result<Self> {
        let addr = listener.local_addr()?;
        let (stopping, stops) = watch::channel(false);
        let shared = Arc::new(GrpcServerState {
            endpoint: endpoint.clone(),
            services: ServiceRouter::new(endpoint.clone()).await,
            tls: transport.server_tls.clone(),
            proxies: transport.proxies.clone(),
            budget: transport.budget,
            stopping: stops,
            connections: ConnectionTable::new(transport.budget, transport.pools.clone()),
        });
        let ticking = tokio::spawn({
            let connections = shared.connections.clone();
            async move {
                loop {
                    sleep(TICK_INTERVAL).await;
                    connections.close_unused(idle_ms_max);
                    endpoint.run_due();
                }
            }
        });
        let tasks = [tokio::spawn(accept(listener, shared.clone())), ticking];
        Ok(Self { addr, stopping, tasks, shared })
    }

    /// Serves gRPC clients that have connected to a port of the remoting protocol.
    pub fn guests(&self) -> ProtocolHandoff {
        let shared = self.shared.clone();
        ProtocolHandoff::http2(Arc::new(move |client: HandoffConnection| {
            let HandoffConnection { stream, read, remote_addr, local_addr } = client;
            let ends =
                ConnectionAddrs { remote: canonical(remote_addr), local: canonical(local_addr) };
            let Some(place) = shared.enter(ends.remote) else { return };
            let (rest, write) = tokio::io::split(stream);
            let stream = tokio::io::join(Cursor::new(read).chain(rest), write);
            let (state, held) = (shared.clone(), place.0.clone());
            let serving = async move { serve(stream, ends, &state, &held).await };
            watch_over(shared.connections.clone(), place, remote_addr, serving);
        }))
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn metrics(&self) -> GrpcServerMetrics {
        GrpcServerMetrics(self.shared.clone())
    }

    /// Ends the port: calls under way are answered, then connections are closed.
    pub async fn stop(self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        let GrpcServerState { endpoint, connections, .. } = &*self.shared;
        endpoint.stop();
        self.stopping.send_replace(true);
        let all_closed = || async {
            while connections.count() > 0 {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(DRAIN_TIMEOUT, all_closed()).await.is_err() {
            tracing::info!(connections = connections.count(), "gRPC connections cut off");
            // No call may be answered later, because the broker now saves its tables for the last time.
            connections.close_all();
            all_closed().await;
        }
    }
}

/// Reads the counters of a [`GrpcServer`].
pub struct GrpcServerMetrics(Arc<GrpcServerState>);

impl GrpcServerMetrics {
    /// The calls that were answered.
    pub fn calls(&self) -> &CallMetrics {
        &self.0.endpoint.calls
    }

    /// How many clients there are, and how many of them have a telemetry stream.
    pub fn clients(&self) -> [usize; 2] {
        self.0.endpoint.clients()
    }

    pub fn connections(&self) -> usize {
        self.0.connections.count()
    }

    /// See [`skua_remoting::WorkerTime::waits`].
    pub fn worker_waits(&self) -> u64 {
        self.0.connections.worker_time.waits.load(Relaxed)
    }

    /// The number of calls that have not ended, and the bytes that are held for clients.
    pub fn in_use(&self) -> (u64, u64) {
        self.0.connections.in_use()
    }
}

/// `host:port;host:port`
pub(crate) fn endpoints(text: &str) -> anyhow::Result<Endpoints> {
    let mut addresses = Vec::new();
    for part in text.split(';').map(str::trim).filter(|part| !part.is_empty()) {
        let (host, port) = part.rsplit_once(':').unwrap_or((part, ""));
        let port = port.parse::<u16>().with_context(|| {
            format!("grpcEndpoints={text}: accepted is host:port;host:port, not `{part}`")
        })?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        addresses.push(Address { host, port: port.into() });
    }
    let is = |v6: bool| {
        addresses
            .iter()
            .all(|address| address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6() == v6))
    };
    let scheme = match (is(false), is(true)) {
        (true, _) => AddressScheme::IPv4,
        (_, true) => AddressScheme::IPv6,
        _ => AddressScheme::DomainName,
    };
    ensure!(
        scheme != AddressScheme::DomainName || addresses.len() == 1,
        "grpcEndpoints={text}: clients take several IP addresses, or one name"
    );
    Ok(Endpoints { scheme: scheme as i32, addresses })
}

async fn accept(listener: TcpListener, shared: Arc<GrpcServerState>) {
    loop {
        let (socket, remote) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(cause) => {
                skua_coverage::warn!(%cause, "cannot accept on the gRPC port");
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (holder, all) = (QuotaOwner::at(remote.ip()), &shared.connections.pools.connections);
        let Some(socket) = descriptors::admit(socket, &holder, all).await else {
            let remark = descriptors::TOO_FEW_DESCRIPTORS;
            shared.endpoint.record_refused_connection(remote.ip(), ConnectionFault::Limit, remark);
            continue;
        };
        let Some(place) = shared.enter(remote) else { continue };
        let (state, held) = (shared.clone(), place.0.clone());
        let serving = async move { connection(socket, &state, &held).await };
        watch_over(shared.connections.clone(), place, remote, serving);
    }
}

/// Serves a connection until it ends or has to give way to others.
fn watch_over<F>(all: Arc<ConnectionTable>, place: OpenConnection, remote: SocketAddr, serving: F)
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    // Without the box, the task would have room for the future twice.
    let mut serving = Box::pin(serving);
    tokio::spawn(async move {
        // The time of the frames, of refused calls and of cheap calls counts here.
        let serving = all.worker_time.share(|| place.0.holder(), serving.as_mut());
        let ended = tokio::select! {
            ended = serving => ended,
            () = place.0.closed() => Err(anyhow::anyhow!("it had to give way")),
        };
        if let Err(cause) = ended {
            tracing::debug!(%remote, cause = format!("{cause:#}"), "gRPC connection ended");
        }
    });
}

async fn connection(
    socket: TcpStream,
    shared: &Arc<GrpcServerState>,
    held: &Arc<Connection>,
) -> anyhow::Result<()> {
    socket.set_nodelay(true)?;
    let local = canonical(socket.local_addr()?);
    let opened = Box::pin(timeout(PROTOCOL_DETECT_TIMEOUT, open(socket, shared, held))).await;
    let (stream, remote) = opened.context("nothing came")??;
    let ends = ConnectionAddrs { remote, local };
    serve(stream, ends, shared, held).await
}

/// Serves the calls of a connection.
async fn serve<S>(
    stream: S,
    ends: ConnectionAddrs,
    shared: &Arc<GrpcServerState>,
    held: &Arc<Connection>,
) -> anyhow::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // The box keeps the state of the handshake out of the task of an idle connection.
    let opened = Box::pin(timeout(
        PROTOCOL_DETECT_TIMEOUT,
        Http2Connection::open(stream, shared.budget, held.clone()),
    ))
    .await;
    let mut rounds = CallScheduler::new(opened.context("HTTP/2 did not start")??);
    let pings = rounds.connection.streams.ping_pong().expect("nobody has taken it");
    let answer = |accepted| shared.clone().serve(ends, accepted);
    let round_ended = || shared.endpoint.round_ended();
    let mut stopping = shared.stopping.clone();
    tokio::select! {
        biased;
        ended = rounds.run(answer, round_ended) => return Ok(ended?),
        cause = keep_alive(pings, held) => return Err(cause),
        _ = stopping.wait_for(|stops| *stops) => {}
        () = held.idle() => {
            tracing::debug!(remote = %ends.remote, "gRPC connection closed, because it had no call for serverChannelMaxIdleTimeSeconds (proxy: grpcClientIdleTimeMills)");
        }
    }
    rounds.connection.streams.graceful_shutdown();
    // A last call may arrive while an idle connection closes. That call gets time for a long poll.
    for _ in 0..IDLE_DRAIN_TIMEOUT_FACTOR {
        match timeout(DRAIN_TIMEOUT, rounds.run(answer, round_ended)).await {
            Ok(ended) => return Ok(ended?),
            Err(_) if *stopping.borrow() || !held.has_calls() => break,
            Err(_) => {}
        }
    }
    Ok(())
}

/// Takes the PROXY preamble off, and TLS if the client begins with it. Returns the client's address, too.
async fn open(
    mut socket: TcpStream,
    shared: &GrpcServerState,
    held: &Arc<Connection>,
) -> anyhow::Result<(MaybeTlsStream, SocketAddr)> {
    let mut seen = vec![0; 256];
    let mut proxied = None;
    loop {
        let len = socket.peek(&mut seen).await?;
        ensure!(len > 0, "closed before it said anything");
        match proxy_protocol::parse(&seen[..len])? {
            ProxyHeader::Absent => break,
            ProxyHeader::Incomplete => {
                if len == seen.len() {
                    seen.resize((2 * len).min(PREAMBLE_LEN_MAX), 0);
                } else {
                    sleep(POLL_INTERVAL).await;
                }
            }
            ProxyHeader::Present { len, source } => {
                let mut preamble = vec![0; len];
                socket.read_exact(&mut preamble).await?;
                proxied = source;
                // Only one is taken.
                socket.peek(&mut seen).await?;
                break;
            }
        }
    }
    let is_tls = seen[0] == TLS_HANDSHAKE_BYTE;
    let remote = canonical(socket.peer_addr()?);
    let client = proxied.filter(|_| shared.proxies.include(remote.ip())).map_or(remote, canonical);
    held.is_of(QuotaOwner::at(client.ip()));
    let refuse = |fault, remark: &str| {
        shared.endpoint.record_refused_connection(client.ip(), fault, remark);
        anyhow::anyhow!("{remark}")
    };
    let tls_fault = |remark: &str| refuse(ConnectionFault::Tls, remark);
    let stream = match shared.tls.mode() {
        TlsMode::Disabled if is_tls => {
            Err(tls_fault("a gRPC client wants TLS, which tls.server.mode=disabled refuses"))
        }
        TlsMode::Enforcing if !is_tls => {
            Err(tls_fault("plain text at the gRPC port, which tls.server.mode=enforcing refuses"))
        }
        _ if is_tls => {
            held.begin_handshake();
            let accepted = shared.tls.accept(socket).await;
            held.end_handshake();
            accepted.map_err(|cause| tls_fault(&cause.to_string()))
        }
        _ if Protocol::of(&seen) == Some(Protocol::Remoting) => {
            let refusal = refuse(ConnectionFault::WrongPort, Protocol::Remoting.advice());
            Protocol::Remoting.refuse(socket, client).await;
            Err(refusal)
        }
        _ => Ok(MaybeTlsStream::plain(socket)),
    };
    let mut stream = stream?;
    shared.tls.admit(&mut stream, client.ip())?;
    Ok((stream, client))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_written_as_clients_write_them() {
        let two = endpoints("10.0.0.1:8081; 10.0.0.2:18081").expect("well-formed");
        assert_eq!((two.scheme, two.addresses.len()), (AddressScheme::IPv4 as i32, 2));
        assert_eq!(two.addresses[1].port, 18081);
        assert_eq!(endpoints("[::1]:8081").expect("too").addresses[0].host, "::1");
        let name = endpoints("mq.example.org:443").expect("too");
        assert_eq!(name.scheme, AddressScheme::DomainName as i32);
        for wrong in ["mq.example.org", "a:1;b:2", "10.0.0.1:x"] {
            assert!(endpoints(wrong).is_err(), "{wrong}");
        }
    }
}
