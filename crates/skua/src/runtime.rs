//! The [`Runtime`] of a real process: tokio, TCP with TLS, and the machine's file system.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use skua_acl::ClusterKeys;
use skua_broker::MachineInfo;
use skua_config::Settings;
use skua_node::runtime::{
    AcceptedConnection, DialedConnection, Executor, Instant, Listener, Network, OperatingSystem,
    ProxiedOptions, RpcOptions, RpcTransport, Runtime, ScopedFuture,
};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::tolerated::AccessReport;
use skua_protocol::{Command, Millis, ResponseCode};
use skua_raft::RaftOptions;
use skua_remoting::tls::{ClientTls, MaybeTlsStream, ServerTls, TLS_HANDSHAKE_BYTE, TlsMode};
use skua_remoting::{
    BindOptions, CallError, Client, ClientOptions, DialError, ProxiedClient, TransportLimits,
    descriptors, dial,
};
use skua_store::{RealDisk, StoreOptions, WorkerStep, run_steps};
use skua_tiered::{Bucket, ObjectSizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use crate::memory::MemoryLimits;
use crate::security::{TlsContext, nonce, read_cluster_keys};
use crate::{clock, files};

/// Longest answer that other servers may send. Slaves copy whole tables, which can be longer than the
/// frames of clients.
const RESPONSE_LEN_MAX: usize = 256 << 20;

/// The runtime of a server. Changed keys are written to `config_file`.
pub(crate) fn of_server(tls: &TlsContext, config_file: Option<PathBuf>) -> Runtime {
    let (peer_tls, server_tls) = (tls.replication.clone(), Some(tls.server.clone()));
    new(
        TcpNetwork { calls: tls.signed_calls(), peer_tls, server_tls },
        LinuxSystem { config_file, tls: Some(tls.clone()) },
    )
}

/// The runtime of a tool. Outside of tokio, it can only [block on](Runtime::block_on) calls.
pub(crate) fn of_tool(calls: ClientOptions) -> Runtime {
    new(
        TcpNetwork { calls, peer_tls: None, server_tls: None },
        LinuxSystem { config_file: None, tls: None },
    )
}

fn new(network: TcpNetwork, system: LinuxSystem) -> Runtime {
    let executor =
        TokioExecutor { handle: Handle::try_current().ok(), began: std::time::Instant::now() };
    Runtime::new(Arc::new(executor), Arc::new(network), Arc::new(system), Arc::new(RealDisk))
}

struct TokioExecutor {
    /// `None` in a tool.
    handle: Option<Handle>,
    began: std::time::Instant,
}

impl TokioExecutor {
    fn handle(&self) -> &Handle {
        self.handle.as_ref().expect("only servers start tasks")
    }
}

/// Lets other tasks go on during `work`. The runtime of the thread `heal` has no other thread for them,
/// and tokio would panic there.
pub(crate) fn block_in_place(work: &mut dyn FnMut()) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(tokio::runtime::RuntimeFlavor::MultiThread) => {
            // Another thread serves the connections from now on.
            skua_remoting::free_thread_buffer();
            tokio::task::block_in_place(work);
        }
        _ => work(),
    }
}

impl Executor for TokioExecutor {
    fn now(&self) -> Millis {
        clock::now()
    }

    fn instant(&self) -> Instant {
        Instant(self.began.elapsed())
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<()> {
        let Some(at) = self.began.checked_add(at.0) else {
            return Box::pin(std::future::pending());
        };
        // A time limit must also end work that uses up the task's budget.
        Box::pin(tokio::task::unconstrained(tokio::time::sleep_until(at.into())))
    }

    fn yield_now(&self) -> BoxFuture<()> {
        Box::pin(tokio::task::yield_now())
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.handle().spawn(task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.handle().spawn_blocking(work);
    }

    fn spawn_thread(&self, name: &'static str, step: WorkerStep) -> io::Result<()> {
        thread::Builder::new().name(name.into()).spawn(move || run_steps(step)).map(drop)
    }

    /// The future gets its own thread and runtime, because the caller may be blocking a worker.
    fn block_on(&self, future: ScopedFuture<'_, ()>) -> io::Result<()> {
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(future);
            runtime.shutdown_background();
            Ok(())
        };
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("heal".into()).spawn_scoped(scope, run)?;
            thread.join().map_err(|_| io::Error::other("the call has panicked"))?
        })
    }
}

struct TcpNetwork {
    calls: ClientOptions,
    /// Set if replication and the members of a group use TLS.
    peer_tls: Option<Arc<ClientTls>>,
    /// `None` in a tool.
    server_tls: Option<Arc<ServerTls>>,
}

impl Network for TcpNetwork {
    fn connect<'a>(&'a self, addr: &'a str, limit: Duration) -> ScopedFuture<'a, DialedConnection> {
        Box::pin(async move {
            let socket = dial(addr, limit).await?;
            let to = socket.peer_addr().map_err(DialError::Connect)?;
            let Some(tls) = &self.peer_tls else { return Ok((Box::new(socket) as _, to)) };
            let connected = tokio::time::timeout(limit, tls.connect(socket, addr)).await;
            let stream = connected.map_err(|_| DialError::Timeout)?.map_err(DialError::Connect)?;
            Ok((Box::new(stream) as _, to))
        })
    }

    fn listen(&self, host: &str, port: u16) -> anyhow::Result<Box<dyn Listener>> {
        let socket = skua_remoting::Listener::bind(host, port, &BindOptions::default())?;
        // Peers switch TLS on one by one, and RocketMQ's slaves cannot use it at all.
        let uses_tls = self.peer_tls.is_some();
        let tls = self.server_tls.clone().filter(|tls| uses_tls || tls.has_own_certificate());
        let is_enforcing =
            uses_tls && tls.as_ref().is_some_and(|it| it.mode() == TlsMode::Enforcing);
        Ok(Box::new(PeerListener { socket: socket.into_socket(), tls, is_enforcing }))
    }

    fn lookup<'a>(&'a self, addr: &'a str) -> ScopedFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(tokio::net::lookup_host(addr).await?.collect()) })
    }

    fn http_get<'a>(
        &'a self,
        addr: &'a str,
        path: &'a str,
        limit: Duration,
    ) -> ScopedFuture<'a, Option<String>> {
        Box::pin(skua_cluster::survey::http_get(addr, path, limit))
    }

    fn caller(&self, options: RpcOptions) -> Arc<dyn RpcTransport> {
        let RpcOptions { check, connect_timeout_ms, proxied, closed } = options;
        let connect_timeout_ms = connect_timeout_ms.unwrap_or(self.calls.connect_timeout_ms);
        let own = ClientOptions { check, connect_timeout_ms, ..self.calls.clone() };
        let Some(ProxiedOptions { holder, hook, handler }) = proxied else {
            let mut limits =
                TransportLimits { frame_len_max: RESPONSE_LEN_MAX, ..TransportLimits::default() };
            limits.pools.unclaimed = MemoryLimits::get().pools.unclaimed.clone();
            let handler = Arc::new(CloseListener(closed.unwrap_or_default()));
            let client = Client::with_handler(ClientOptions { limits, ..own }, handler);
            return Arc::new(RemotingTransport(client));
        };
        let proxied_for = Some(ProxiedClient { holder, pools: MemoryLimits::get().pools.clone() });
        let options = ClientOptions { hook, proxied_for, ..own };
        Arc::new(RemotingTransport(match handler {
            Some(handler) => Client::with_handler(options, handler),
            None => Client::new(options),
        }))
    }

    fn bucket(&self, url: &str) -> anyhow::Result<Arc<dyn Bucket>> {
        crate::object_store::open(url)
    }
}

struct PeerListener {
    socket: TcpListener,
    tls: Option<Arc<ServerTls>>,
    is_enforcing: bool,
}

/// A client of TLS speaks at once, but a slave of RocketMQ may wait for seconds.
async fn begins_with_tls(socket: &TcpStream) -> bool {
    let mut first = [0];
    let peeked = tokio::time::timeout(Duration::from_secs(2), socket.peek(&mut first)).await;
    peeked.is_ok() && first == [TLS_HANDSHAKE_BYTE]
}

impl Listener for PeerListener {
    fn accept(&self) -> ScopedFuture<'_, io::Result<AcceptedConnection>> {
        Box::pin(async {
            let (socket, remote) = descriptors::accept(&self.socket).await?;
            let (local, tls, is_enforcing) =
                (socket.local_addr()?, self.tls.clone(), self.is_enforcing);
            let stream = Box::pin(async move {
                socket.set_nodelay(true)?;
                skua_remoting::keep_alive(&socket)?;
                let Some(tls) = tls else { return Ok((Box::new(socket) as _, None)) };
                let mut stream = if is_enforcing || begins_with_tls(&socket).await {
                    tls.accept(socket).await?
                } else {
                    MaybeTlsStream::plain(socket)
                };
                tls.admit(&mut stream, remote.ip())?;
                let certified = stream.certified_user();
                Ok((Box::new(stream) as _, certified))
            });
            Ok(AcceptedConnection { remote, local, stream })
        })
    }
}

/// Reports the end of each outbound connection, and refuses the requests of servers.
struct CloseListener(Arc<tokio::sync::Notify>);

impl Service for CloseListener {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, _: Command, _: Millis) -> ServiceOutcome {
        ServiceOutcome::Reply(Command::response(ResponseCode::RequestCodeNotSupported))
    }

    fn closed(&self, _: ConnectionId, _: Millis) {
        self.0.notify_one();
    }
}

struct RemotingTransport(Client);

impl RpcTransport for RemotingTransport {
    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
        timeout_ms: u64,
    ) -> ScopedFuture<'a, Result<Command, CallError>> {
        Box::pin(self.0.call(addr, request, timeout_ms))
    }

    fn one_way<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
    ) -> ScopedFuture<'a, Result<(), CallError>> {
        Box::pin(self.0.one_way(addr, request))
    }
}

struct LinuxSystem {
    config_file: Option<PathBuf>,
    /// `None` in a tool.
    tls: Option<TlsContext>,
}

impl OperatingSystem for LinuxSystem {
    fn machine(&self) -> MachineInfo {
        MachineInfo {
            physical_memory: MemoryLimits::get().available,
            local_hour: clock::local_hour,
        }
    }

    fn memory(&self) -> MemoryBudget {
        MemoryLimits::get().budget
    }

    fn cores(&self) -> usize {
        thread::available_parallelism().map_or(1, usize::from)
    }

    fn page_cache_id(&self, folder: &std::path::Path) -> Option<String> {
        crate::page_cache::id(folder)
    }

    /// Only Linux has a priority for each thread. With 19, a thread that holds a lock would delay others.
    #[cfg(target_os = "linux")]
    fn lower_thread_priority(&self) {
        if let Err(error) = rustix::process::nice(10) {
            tracing::debug!(%error, "a background thread keeps its priority");
        }
    }

    fn process_id(&self) -> u32 {
        std::process::id()
    }

    fn random(&self) -> io::Result<[u8; 32]> {
        nonce().map_err(io::Error::other)
    }

    fn report_tls(&self, report: &mut AccessReport) {
        self.tls.iter().for_each(|tls| tls.add_to(report));
    }

    fn cluster_keys(&self, path: &str) -> anyhow::Result<ClusterKeys> {
        read_cluster_keys(path)
    }

    fn logged_errors(&self) -> Vec<skua_protocol::body::LoggedError> {
        crate::logging::recent_errors()
    }

    fn certificate_end(&self) -> Option<Millis> {
        self.tls.as_ref()?.server.certificate_end()
    }

    fn local_text(&self, at: Millis) -> String {
        clock::local_text(at)
    }

    fn save_settings(&self, settings: &Settings) -> io::Result<()> {
        match &self.config_file {
            Some(path) => files::save_settings(path, settings)?,
            None => tracing::warn!(
                "started without a configuration file: changes last until the next start"
            ),
        }
        if settings.changes().any(|(key, _)| key == "logLevel") {
            crate::logging::set_levels(&settings.server.log_level);
        }
        Ok(())
    }

    fn exit(&self) {
        std::process::exit(1)
    }

    fn size_store(&self, options: &mut StoreOptions) {
        // The rest is for connections and other files.
        let open_files_max = usize::try_from(descriptors::max() / 4);
        options.open_files = options.open_files.min(open_files_max.unwrap_or(usize::MAX)).max(16);
        options.block_cache_bytes = self.memory().block_cache();
        options.flush.checkpoint_entries = self.memory().queue_entries();
    }

    fn size_objects(&self, sizes: ObjectSizes) -> ObjectSizes {
        // A master has three segments in memory: one as log, one to put, and one that it reads back.
        let share = MemoryLimits::get().available / 32;
        let cache = sizes.cache.min(2 * share as usize);
        ObjectSizes { segment: sizes.segment.min(share), cache, ..sizes }
    }

    fn size_group(&self, options: &mut RaftOptions) {
        options.window = options.window.min(self.memory().raft_in_flight() / options.message_bytes);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_runtime_with_one_thread_may_block_in_place() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let mut has_run = false;
        runtime.block_on(async { super::block_in_place(&mut || has_run = true) });
        assert!(has_run);
    }
}
