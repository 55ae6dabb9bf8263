//! Calls to other servers. Connections are kept by address, and requests are pipelined on them.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use skua_protocol::command::Command;
use skua_protocol::header::DecodeFieldsError;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::request::Request;
use skua_protocol::service::{ConnectionId, Peer, PeerError, Service, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::units::Millis;
use skua_protocol::{ResponseCode, frame};
use tokio::time::{Instant, timeout_at};

use crate::dial::{self, DialError};
use crate::link::ConnectionHandle;
use crate::pool::MemoryPools;
use crate::shared::{ShutdownStage, TransportState};
use crate::tls::{ClientTls, MaybeTlsStream};
use crate::{RemotingMetrics, TransportLimits, connection};

#[derive(Clone, Debug)]
pub struct ClientOptions {
    pub limits: TransportLimits,
    /// Milliseconds for finding the address and connecting. The time limit of the call also covers
    /// them (Java: `connectTimeoutMillis`).
    pub connect_timeout_ms: u64,
    /// Changes every request before it is sent.
    pub hook: Option<RpcHook>,
    /// If set, every connection uses TLS.
    pub tls: Option<Arc<ClientTls>>,
    /// If set, a new connection is used only after the server has passed this check.
    pub check: Option<Arc<dyn ServerCheck>>,
    /// A connection ends if a request waits for [`DEAD_PEER_TIMEOUT`](crate::DEAD_PEER_TIMEOUT) to reach the other
    /// machine. It is replaced if calls time out, and it has no answer for that long. An idle one
    /// stays, because a name server forgets a broker whose connection ends.
    pub limits_silence: bool,
    /// Set if a proxy makes the calls for one of its clients.
    pub proxied_for: Option<ProxiedClient>,
}

/// The client of a proxy, for whom the connections use the pools of the process. A connection does not
/// read a long answer before `holder` has got room for it. The answer counts until its body is dropped.
#[derive(Clone, Debug)]
pub struct ProxiedClient {
    pub holder: QuotaOwner,
    pub pools: MemoryPools,
}

/// The first request on each connection, because an address may lead to the wrong server.
pub trait ServerCheck: std::fmt::Debug + Send + Sync {
    /// The request for the server at `to`. The [`RpcHook`] does not get it.
    fn request(&self, to: SocketAddr) -> Command;
    /// Returns why the server that gave this answer must get no requests.
    fn judge(&self, answer: &Command) -> Result<(), String>;
}

/// The function of a [`RpcHook`].
type HookFn = dyn Fn(&mut Command, SocketAddr) + Send + Sync;

/// Usually signs requests (Java: `RPCHook.doBeforeRequest`). The function gets the address that the
/// request is sent to.
#[derive(Clone)]
pub struct RpcHook(pub Arc<HookFn>);

impl std::fmt::Debug for RpcHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hook")
    }
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            limits: TransportLimits::default(),
            connect_timeout_ms: 3_000,
            hook: None,
            tls: None,
            check: None,
            limits_silence: false,
            proxied_for: None,
        }
    }
}

/// The reason why a call has no answer, or not the expected one.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("cannot find the address of {addr}: {source}")]
    Lookup { addr: String, source: io::Error },
    #[error("cannot connect to {addr}: {source}")]
    Connect { addr: String, source: io::Error },
    #[error("cannot connect to {addr} within {timeout_ms} ms")]
    ConnectTimeout { addr: String, timeout_ms: u64 },
    #[error("no answer from {addr} within {timeout_ms} ms")]
    Timeout { addr: String, timeout_ms: u64 },
    #[error("connection to {addr} ended: {cause}")]
    Closed { addr: String, cause: Arc<str> },
    #[error("too many requests wait for {addr}: {cause}")]
    Full { addr: String, cause: PeerError },
    #[error("{addr} has answered, but {}", PeerError::Dropped)]
    Dropped { addr: String },
    /// The next call opens a new connection.
    #[error("{addr} is stopping and asked to go away")]
    GoAway { addr: String },
    #[error("{addr} answered {}: {remark}", ResponseCodeText(*code))]
    Refused { addr: String, code: i32, remark: String },
    #[error("answer of {addr}: {source}")]
    Header { addr: String, source: DecodeFieldsError },
}

impl CallError {
    /// Whether the other side has surely not served the request.
    pub fn is_not_sent(&self) -> bool {
        use CallError::{Connect, ConnectTimeout, Full, GoAway, Lookup};
        matches!(
            self,
            Lookup { .. } | Connect { .. } | ConnectTimeout { .. } | Full { .. } | GoAway { .. }
        )
    }
}

struct ResponseCodeText(i32);

impl std::fmt::Display for ResponseCodeText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match ResponseCode::from_i32(self.0) {
            Some(code) => code.fmt(f),
            None => self.0.fmt(f),
        }
    }
}

/// A pool of outbound connections, cheap to clone. Addresses are `host:port`. The first call to an
/// address connects, and so does the first call after its connection ended. Dropping the last clone
/// closes all connections.
#[derive(Clone)]
pub struct Client(Arc<ClientState>);

struct ClientState {
    shared: Arc<TransportState>,
    connect_timeout: Duration,
    hook: Option<RpcHook>,
    tls: Option<Arc<ClientTls>>,
    check: Option<Arc<dyn ServerCheck>>,
    limits_silence: bool,
    slots: Mutex<HashMap<String, Arc<ConnectionSlot>>>,
}

/// The connection to one address.
#[derive(Default)]
struct ConnectionSlot {
    link: Mutex<Option<Arc<ConnectionHandle>>>,
    /// Held while connecting, so that callers who arrive meanwhile share the connection.
    connecting: tokio::sync::Mutex<()>,
}

impl Drop for ClientState {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Client {
    pub fn uses_tls(&self) -> bool {
        self.0.tls.is_some()
    }

    /// Creates a client that answers requests from servers with REQUEST_CODE_NOT_SUPPORTED.
    pub fn new(options: ClientOptions) -> Self {
        Self::with_handler(options, Arc::new(RejectingService))
    }

    /// Creates a client that passes requests from servers to `handler`.
    pub fn with_handler(options: ClientOptions, handler: Arc<dyn Service>) -> Self {
        let mut limits = options.limits;
        let mut proxied_for = None;
        if let Some(ProxiedClient { holder, pools }) = options.proxied_for {
            // The directions are those of a server. Here long frames are answers, and requests are queued.
            (limits.pools.long_requests, limits.pools.answers) =
                (pools.answers, pools.short_requests);
            limits.pools.connections = pools.connections;
            proxied_for = Some(holder);
        }
        Self(Arc::new(ClientState {
            connect_timeout: Duration::from_millis(options.connect_timeout_ms),
            hook: options.hook,
            tls: options.tls,
            check: options.check,
            limits_silence: options.limits_silence,
            shared: Arc::new(TransportState::of_client(handler, limits, proxied_for)),
            slots: Mutex::default(),
        }))
    }

    pub fn metrics(&self) -> &Arc<RemotingMetrics> {
        &self.0.shared.metrics
    }

    /// Sends `request` and waits at most `timeout_ms` for its answer, including the time to
    /// connect. GO_AWAY is an error; any other response code is `Ok`.
    ///
    /// A request that is too large for a frame gets SYSTEM_ERROR without being sent. The server would
    /// close the connection, and so fail the calls of other users.
    pub async fn call(
        &self,
        addr: &str,
        mut request: Command,
        timeout_ms: u64,
    ) -> Result<Command, CallError> {
        let due = Instant::now() + Duration::from_millis(timeout_ms);
        let link = self.link(addr, due).await?;
        if let Err(remark) = self.0.prepare(&mut request, &link) {
            return Ok(Command::error(ResponseCode::SystemError, remark));
        }
        let left_ms = match due.saturating_duration_since(Instant::now()) {
            Duration::ZERO => return Err(CallError::Timeout { addr: addr.to_owned(), timeout_ms }),
            left => left.as_millis().max(1) as u64,
        };
        let answer = match link.start_call(request, left_ms) {
            Ok(waiting) => waiting.answer().await,
            Err(error) => Err(error),
        };
        // A proxy in between may accept bytes that never arrive. The connection is not closed, because
        // a server that is only frozen would take this side for dead.
        if answer.is_err() && self.0.limits_silence && link.is_silent_for(dial::DEAD_PEER_TIMEOUT) {
            link.retire();
        }
        let answer = answer.map_err(|error| match error {
            PeerError::Timeout(_) => CallError::Timeout { addr: addr.to_owned(), timeout_ms },
            cause @ PeerError::Full { .. } => CallError::Full { addr: addr.to_owned(), cause },
            PeerError::Closed => closed(addr, &link),
            PeerError::Dropped => CallError::Dropped { addr: addr.to_owned() },
        })?;
        if answer.code == ResponseCode::GoAway as i32 {
            link.retire();
            return Err(CallError::GoAway { addr: addr.to_owned() });
        }
        Ok(answer)
    }

    /// Like [`call`](Self::call), with typed headers. Any response code except SUCCESS is an error.
    pub async fn request_with_body<H: Request>(
        &self,
        addr: &str,
        header: &H,
        body: impl Into<Bytes>,
        timeout_ms: u64,
    ) -> Result<(H::Response, Bytes), CallError> {
        let request = Command::request(header).with_body(body);
        read_answer::<H>(addr, self.call(addr, request, timeout_ms).await?)
    }

    /// Queues a request that gets no answer. `Ok` means that it is queued, not that it arrived.
    pub async fn one_way(&self, addr: &str, mut request: Command) -> Result<(), CallError> {
        let due = Instant::now() + self.0.connect_timeout;
        let link = self.link(addr, due).await?;
        self.0.prepare(&mut request, &link).map_err(|remark| {
            let code = ResponseCode::SystemError as i32;
            CallError::Refused { addr: addr.to_owned(), code, remark }
        })?;
        link.send(request).map_err(|error| match error {
            cause @ PeerError::Full { .. } => CallError::Full { addr: addr.to_owned(), cause },
            _ => closed(addr, &link),
        })
    }

    /// Waits at most `drain` for open calls and for queued one-way requests, then closes all
    /// connections. Later calls fail.
    pub async fn close(&self, drain: Duration) {
        self.0.shared.stop(drain).await;
    }

    /// Returns an open connection to `addr`.
    async fn link(&self, addr: &str, due: Instant) -> Result<Arc<ConnectionHandle>, CallError> {
        let slot = self.slot(addr);
        if let Some(link) = slot.open_link() {
            return Ok(link);
        }
        if self.0.shared.stage() != ShutdownStage::Running {
            return Err(CallError::Closed {
                addr: addr.to_owned(),
                cause: "closed by this side".into(),
            });
        }
        let started = Instant::now();
        let due = due.min(started + self.0.connect_timeout);
        let timed_out = || CallError::ConnectTimeout {
            addr: addr.to_owned(),
            timeout_ms: due.saturating_duration_since(started).as_millis() as u64,
        };
        let _connecting = timeout_at(due, slot.connecting.lock()).await.map_err(|_| timed_out())?;
        if let Some(link) = slot.open_link() {
            return Ok(link);
        }
        let link = self.connect(addr, due).await.map_err(|error| match error {
            DialError::Lookup(source) => CallError::Lookup { addr: addr.to_owned(), source },
            DialError::Connect(source) => CallError::Connect { addr: addr.to_owned(), source },
            DialError::Timeout => timed_out(),
        })?;
        *slot.lock() = Some(Arc::clone(&link));
        Ok(link)
    }

    async fn connect(&self, addr: &str, due: Instant) -> Result<Arc<ConnectionHandle>, DialError> {
        let link = |candidate| async move {
            let mut socket = dial::connect(candidate).await?;
            if let Some(holder) = &self.0.shared.proxied_for {
                let connections = &self.0.shared.limits.pools.connections;
                let admitted = crate::descriptors::admit(socket, holder, connections).await;
                let refusal = || std::io::Error::other(crate::descriptors::TOO_FEW_DESCRIPTORS);
                socket = admitted.ok_or_else(refusal)?;
            }
            if self.0.limits_silence {
                dial::set_dead_peer_timeout(&socket)?;
            }
            let stream = match &self.0.tls {
                Some(tls) => tls.connect(socket, addr).await?,
                None => MaybeTlsStream::plain(socket),
            };
            let link = connection::spawn(&self.0.shared, stream, candidate)?;
            match &self.0.check {
                Some(check) => checked(link, &**check, due).await,
                None => Ok(link),
            }
        };
        dial::dial_by(addr, due, link).await
    }

    fn slot(&self, addr: &str) -> Arc<ConnectionSlot> {
        let mut slots = lock(&self.0.slots);
        if let Some(slot) = slots.get(addr) {
            return Arc::clone(slot);
        }
        // Removes addresses that have no open connection and that no call uses.
        slots.retain(|_, slot| Arc::strong_count(slot) > 1 || slot.open_link().is_some());
        Arc::clone(slots.entry(addr.to_owned()).or_default())
    }
}

impl ClientState {
    /// Signs a request. Returns the reason if it is too large then.
    fn prepare(&self, request: &mut Command, link: &ConnectionHandle) -> Result<(), String> {
        if let Some(hook) = &self.hook {
            (hook.0)(request, link.remote_addr());
        }
        frame::check_size(request).map_err(|cause| {
            format!("the request was not sent to {}: {cause}; make it smaller", link.remote_addr())
        })
    }
}

impl ConnectionSlot {
    fn open_link(&self) -> Option<Arc<ConnectionHandle>> {
        self.lock().as_ref().filter(|link| link.is_open()).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<ConnectionHandle>>> {
        lock(&self.link)
    }
}

/// The header and the body of the answer from `addr`. Any response code except SUCCESS is an error.
pub fn read_answer<H: Request>(
    addr: &str,
    answer: Command,
) -> Result<(H::Response, Bytes), CallError> {
    if answer.code != ResponseCode::Success as i32 {
        let remark = answer.remark.map(String::from).unwrap_or_default();
        return Err(CallError::Refused { addr: addr.to_owned(), code: answer.code, remark });
    }
    match answer.header() {
        Ok(header) => Ok((header, answer.body)),
        Err(source) => Err(CallError::Header { addr: addr.to_owned(), source }),
    }
}

/// Returns the connection if its server passes the check. Otherwise the connection is closed.
async fn checked(
    link: Arc<ConnectionHandle>,
    check: &dyn ServerCheck,
    due: Instant,
) -> io::Result<Arc<ConnectionHandle>> {
    /// Also closes the connection if the caller stops waiting.
    struct UnverifiedConnection(Option<Arc<ConnectionHandle>>);
    impl Drop for UnverifiedConnection {
        fn drop(&mut self) {
            self.0.take().inspect(|link| link.retire());
        }
    }
    let mut unchecked = UnverifiedConnection(Some(link.clone()));
    let left_ms = due.saturating_duration_since(Instant::now()).as_millis().max(1) as u64;
    let call = link.start_call(check.request(link.remote_addr()), left_ms);
    let answer = call.map_err(io::Error::other)?.answer().await.map_err(io::Error::other)?;
    check.judge(&answer).map_err(io::Error::other)?;
    unchecked.0 = None;
    Ok(link)
}

fn closed(addr: &str, link: &ConnectionHandle) -> CallError {
    let cause = link.ended().unwrap_or_else(|| "closed by this side".into());
    CallError::Closed { addr: addr.to_owned(), cause }
}

/// Refuses requests from servers.
struct RejectingService;

impl Service for RejectingService {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, request: Command, _: Millis) -> ServiceOutcome {
        let remark = format!(" request type {} not supported", request.code);
        ServiceOutcome::Reply(Command::error(ResponseCode::RequestCodeNotSupported, remark))
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}
