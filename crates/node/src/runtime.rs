//! The machine as a node sees it: clocks, tasks, network and disk.

use std::io;
use std::net::SocketAddr;
use std::ops::Add;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{AbortHandle, Either, abortable, select};
use skua_acl::ClusterKeys;
use skua_broker::MachineInfo;
use skua_broker::ScheduledTaskKind;
use skua_config::Settings;
use skua_protocol::blocking::as_deadline_thread;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::request::Request;
use skua_protocol::service::{BoxFuture, Service};
use skua_protocol::tolerated::AccessReport;
use skua_protocol::{Command, Millis};
use skua_raft::RaftOptions;
use skua_remoting::{CallError, DialError, RpcHook, ServerCheck, read_answer};
use skua_store::{Disk, Store, StoreOptions, WorkerKind, WorkerStep};
use skua_tiered::{Bucket, ObjectSizes};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;

/// A future that may borrow.
pub type ScopedFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A moment of the monotonic clock, as the time since that clock began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub Duration);

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

/// Clocks, tasks and threads.
pub trait Executor: Send + Sync {
    /// The wall clock, which may be wrong and may jump.
    fn now(&self) -> Millis;
    fn instant(&self) -> Instant;
    fn sleep_until(&self, at: Instant) -> BoxFuture<()>;
    fn yield_now(&self) -> BoxFuture<()>;
    /// Runs a task to its end. Any thread may call this.
    fn spawn(&self, task: BoxFuture<()>);
    /// Runs work that may wait for the disk, without delaying any task.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);
    /// Calls `step` on a thread of its own until it has ended, and then drops it.
    fn spawn_thread(&self, name: &'static str, step: WorkerStep) -> io::Result<()>;
    /// Runs a future to its end while the caller waits. The future must not need other tasks.
    fn block_on(&self, future: ScopedFuture<'_, ()>) -> io::Result<()>;
}

/// The bytes of a connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A stream, with the user that the other side's certificate names.
pub type CertifiedStream = (Box<dyn Stream>, Option<Arc<str>>);

/// A connection that another server has opened.
pub struct AcceptedConnection {
    pub remote: SocketAddr,
    pub local: SocketAddr,
    /// Ends after the TLS handshake, if there is one. Has no time limit.
    pub stream: BoxFuture<io::Result<CertifiedStream>>,
}

/// A port for replication, or for the members of a Raft group.
pub trait Listener: Send + Sync {
    fn accept(&self) -> ScopedFuture<'_, io::Result<AcceptedConnection>>;
}

/// Sends requests of the remoting protocol. Its connections end when it is dropped.
pub trait RpcTransport: Send + Sync {
    /// See [`skua_remoting::Client::call`].
    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
        timeout_ms: u64,
    ) -> ScopedFuture<'a, Result<Command, CallError>>;
    fn one_way<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
    ) -> ScopedFuture<'a, Result<(), CallError>>;
}

#[derive(Clone, Default)]
pub struct RpcOptions {
    /// Each connection must pass this check first.
    pub check: Option<Arc<dyn ServerCheck>>,
    /// The time limit for a connection, if it is shorter than the usual one.
    pub connect_timeout_ms: Option<u64>,
    /// Set if the requests are those of a proxy's clients.
    pub proxied: Option<ProxiedOptions>,
    /// Notified when a connection ends. Not for a proxy's clients.
    pub closed: Option<Arc<tokio::sync::Notify>>,
}

/// Options for the requests that a proxy sends for its clients.
#[derive(Clone)]
pub struct ProxiedOptions {
    /// Whom long answers count for, while they are in memory.
    pub holder: skua_protocol::quota::QuotaOwner,
    /// Changes every request, instead of the signature with the server's own account.
    pub hook: Option<RpcHook>,
    /// Serves the requests that the other server sends.
    pub handler: Option<Arc<dyn Service>>,
}

/// A new connection, and the address that its name stood for.
pub type DialedConnection = Result<(Box<dyn Stream>, SocketAddr), DialError>;

/// Connections to other servers. TLS and the signatures of requests are below this trait.
pub trait Network: Send + Sync {
    /// Connects to another server's [`Listener`] at `host:port`.
    fn connect<'a>(&'a self, addr: &'a str, limit: Duration) -> ScopedFuture<'a, DialedConnection>;
    fn listen(&self, host: &str, port: u16) -> anyhow::Result<Box<dyn Listener>>;
    /// The addresses of `host:port`. Has no time limit.
    fn lookup<'a>(&'a self, addr: &'a str) -> ScopedFuture<'a, io::Result<Vec<SocketAddr>>>;
    /// The text of a page; `None` if there is none within `limit`.
    fn http_get<'a>(
        &'a self,
        addr: &'a str,
        path: &'a str,
        limit: Duration,
    ) -> ScopedFuture<'a, Option<String>>;
    /// A caller with connections of its own.
    fn caller(&self, options: RpcOptions) -> Arc<dyn RpcTransport>;
    /// The object store of a `tieredStoreUrl`. This makes no call yet.
    fn bucket(&self, url: &str) -> anyhow::Result<Arc<dyn Bucket>>;
}

/// The operating system and the process.
pub trait OperatingSystem: Send + Sync {
    fn machine(&self) -> MachineInfo;
    fn cores(&self) -> usize;
    fn memory(&self) -> MemoryBudget {
        MemoryBudget::UNLIMITED
    }
    /// A word that stays the same as long as the kernel keeps the unsynced writes to this folder. It
    /// changes with a boot, and when the file system is mounted again. `None` if the system cannot tell.
    fn page_cache_id(&self, folder: &std::path::Path) -> Option<String>;
    fn process_id(&self) -> u32;
    /// Gives the calling thread less processor time than others, while they compete for it.
    fn lower_thread_priority(&self) {}
    /// Bytes that nobody can predict.
    fn random(&self) -> io::Result<[u8; 32]>;
    /// See [`BrokerRuntime::certificate_end`](skua_broker::BrokerRuntime::certificate_end).
    fn certificate_end(&self) -> Option<Millis> {
        None
    }
    /// See [`BrokerRuntime::logged_errors`](skua_broker::BrokerRuntime::logged_errors).
    fn logged_errors(&self) -> Vec<skua_protocol::body::LoggedError> {
        Vec::new()
    }
    /// See [`BrokerRuntime::report_tls`](skua_broker::BrokerRuntime::report_tls).
    fn report_tls(&self, _report: &mut AccessReport) {}
    /// Reads a `clusterKeyFile`.
    fn cluster_keys(&self, path: &str) -> anyhow::Result<ClusterKeys>;
    /// See [`BrokerRuntime::local_text`](skua_broker::BrokerRuntime::local_text).
    fn local_text(&self, at: Millis) -> String;
    /// See [`BrokerRuntime::save_settings`](skua_broker::BrokerRuntime::save_settings).
    fn save_settings(&self, settings: &Settings) -> io::Result<()>;
    /// Ends the process at once with an error. If this returns, nothing that the caller does
    /// afterwards reaches another server.
    fn exit(&self);
    /// Fits the sizes of a store to this machine.
    fn size_store(&self, options: &mut StoreOptions);
    /// Fits the sizes of a Raft member to this machine.
    fn size_group(&self, _options: &mut RaftOptions) {}
    /// Fits the sizes of the objects in an object store to this machine.
    fn size_objects(&self, sizes: ObjectSizes) -> ObjectSizes;
}

/// All that a node uses of its machine. Clones are cheap.
#[derive(Clone)]
pub struct Runtime(Arc<RuntimeComponents>);

struct RuntimeComponents {
    executor: Arc<dyn Executor>,
    network: Arc<dyn Network>,
    system: Arc<dyn OperatingSystem>,
    disk: Arc<dyn Disk>,
}

/// A time limit has passed.
#[derive(Debug, thiserror::Error)]
#[error("the time limit has passed")]
pub struct Elapsed;

impl From<Elapsed> for io::Error {
    fn from(_: Elapsed) -> Self {
        io::ErrorKind::TimedOut.into()
    }
}

impl Runtime {
    pub fn new(
        executor: Arc<dyn Executor>,
        network: Arc<dyn Network>,
        system: Arc<dyn OperatingSystem>,
        disk: Arc<dyn Disk>,
    ) -> Self {
        Self(Arc::new(RuntimeComponents { executor, network, system, disk }))
    }

    pub(crate) fn network(&self) -> &dyn Network {
        &*self.0.network
    }

    pub fn system(&self) -> &dyn OperatingSystem {
        &*self.0.system
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.0.disk
    }

    /// The wall clock.
    pub fn now(&self) -> Millis {
        self.0.executor.now()
    }

    /// The monotonic clock.
    pub fn instant(&self) -> Instant {
        self.0.executor.instant()
    }

    pub fn elapsed(&self, since: Instant) -> Duration {
        self.instant().0.saturating_sub(since.0)
    }

    /// The monotonic clock, for the state machines of other crates.
    pub fn monotonic(&self) -> Millis {
        Millis(self.instant().0.as_millis() as i64)
    }

    /// The time until `monotonic` returns `deadline`.
    pub(crate) fn until(&self, deadline: Millis) -> Duration {
        Duration::from_millis(u64::try_from(deadline.since(self.monotonic())).unwrap_or(0))
    }

    /// The time starts at the first poll, so a sleep that is never polled costs nothing.
    pub async fn sleep(&self, time: Duration) {
        self.sleep_until(self.instant() + time).await;
    }

    pub async fn sleep_until(&self, at: Instant) {
        self.0.executor.sleep_until(at).await;
    }

    pub async fn timeout<F: Future>(&self, limit: Duration, work: F) -> Result<F::Output, Elapsed> {
        let at = self.instant() + limit;
        match select(pin!(work), pin!(self.sleep_until(at))).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(Elapsed),
        }
    }

    pub(crate) async fn yield_now(&self) {
        self.0.executor.yield_now().await;
    }

    /// Runs a task until it ends or the result is dropped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Task {
        let ((task, abort), (running, ended)) = (abortable(task), oneshot::channel());
        self.detach(async move {
            let _ = task.await;
            drop(running);
        });
        Task { abort, ended }
    }

    /// Runs a task to its end.
    pub fn detach(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.executor.spawn(Box::pin(task));
    }

    /// Starts a task that runs to its end even if the result is dropped.
    pub(crate) fn run_to_end<F: Future<Output: Send> + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = io::Result<F::Output>> + use<F> {
        let (done, result) = oneshot::channel();
        self.detach(async move { drop(done.send(work.await)) });
        async { result.await.map_err(|_| io::Error::other("the process is stopping")) }
    }

    /// Starts work that may wait for the disk. It runs to its end even if the result is dropped.
    pub fn spawn_blocking<T: Send + 'static, F: FnOnce(&Self) -> T + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = io::Result<T>> + use<T, F> {
        let ((done, result), runtime) = (oneshot::channel(), self.clone());
        self.0.executor.spawn_blocking(Box::new(move || drop(done.send(work(&runtime)))));
        async { result.await.map_err(|_| io::Error::other("the process is stopping")) }
    }

    /// Starts a thread that calls `step` until it has ended.
    pub(crate) fn spawn_thread(
        &self,
        name: &'static str,
        mut step: WorkerStep,
    ) -> io::Result<Thread> {
        let (done, ended) = oneshot::channel();
        let mut done = Some(done);
        let has_deadlines = ["raft", WorkerKind::Timer.name()].contains(&name)
            || ScheduledTaskKind::ALL
                .iter()
                .any(|it| it.thread_name() == name && it.has_deadlines());
        let step: WorkerStep = Box::new(move |context| {
            as_deadline_thread(has_deadlines.then_some(name), || step(context)).or_else(|| {
                let _ = done.take()?.send(());
                None
            })
        });
        self.0.executor.spawn_thread(name, step).map(|()| Thread { ended })
    }

    /// Starts the threads of a store. They end when it is closed.
    pub(crate) fn spawn_workers(&self, store: &Arc<Store>) -> io::Result<Vec<Thread>> {
        store.expect_workers();
        let spawn = |worker: WorkerKind| {
            let (store, runtime) = (store.clone(), self.clone());
            // A checkpoint of many queues needs seconds of processor time, and no client waits for it.
            let mut is_to_lower = worker == WorkerKind::Checkpoint;
            let step: WorkerStep = Box::new(move |context| {
                if std::mem::take(&mut is_to_lower) {
                    runtime.system().lower_thread_priority();
                }
                store.step(worker, context, &|| runtime.now())
            });
            self.spawn_thread(worker.name(), step)
        };
        WorkerKind::ALL.into_iter().map(spawn).collect()
    }

    /// See [`Executor::block_on`].
    pub(crate) fn block_on<T: Send>(
        &self,
        future: impl Future<Output = T> + Send,
    ) -> io::Result<T> {
        let mut result = None;
        self.0.executor.block_on(Box::pin(async { result = Some(future.await) }))?;
        result.ok_or_else(|| io::Error::other("the call has not ended"))
    }

    /// A client with connections of its own.
    pub fn client(&self) -> RpcClient {
        self.client_with(RpcOptions::default())
    }

    pub fn client_with(&self, options: RpcOptions) -> RpcClient {
        RpcClient(self.0.network.caller(options))
    }

    /// The options of a broker's store on this machine.
    pub fn store_options(&self, settings: &Settings) -> anyhow::Result<StoreOptions> {
        let machine = self.system().machine();
        let mut options = skua_broker::store_options(settings, &**self.disk(), machine)?;
        self.system().size_store(&mut options);
        Ok(options)
    }
}

/// A running task. It ends when this is dropped.
#[must_use = "the task ends when this is dropped"]
pub struct Task {
    abort: AbortHandle,
    ended: oneshot::Receiver<()>,
}

impl Task {
    /// Ends the task at its next wait.
    pub(crate) fn abort(&self) {
        self.abort.abort();
    }

    /// Returns when the task has ended and has dropped all that it had.
    pub(crate) async fn join(mut self) {
        if !self.ended.is_terminated() {
            let _ = (&mut self.ended).await;
        }
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.ended.try_recv() == Err(oneshot::error::TryRecvError::Empty)
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.abort();
    }
}

/// A running thread.
pub struct Thread {
    ended: oneshot::Receiver<()>,
}

impl Thread {
    /// Returns after the thread's last step.
    pub(crate) async fn join(self) {
        let _ = self.ended.await;
    }
}

/// Calls other servers, like [`skua_remoting::Client`]. Dropping the last clone closes all
/// connections.
#[derive(Clone)]
pub struct RpcClient(Arc<dyn RpcTransport>);

impl RpcClient {
    pub(crate) fn has_clones(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub async fn call(
        &self,
        addr: &str,
        request: Command,
        timeout_ms: u64,
    ) -> Result<Command, CallError> {
        self.0.call(addr, request, timeout_ms).await
    }

    pub(crate) async fn request<H: Request>(
        &self,
        addr: &str,
        header: &H,
        timeout_ms: u64,
    ) -> Result<H::Response, CallError> {
        Ok(self.request_with_body(addr, header, Bytes::new(), timeout_ms).await?.0)
    }

    pub(crate) async fn request_with_body<H: Request>(
        &self,
        addr: &str,
        header: &H,
        body: impl Into<Bytes>,
        timeout_ms: u64,
    ) -> Result<(H::Response, Bytes), CallError> {
        let request = Command::request(header).with_body(body);
        read_answer::<H>(addr, self.call(addr, request, timeout_ms).await?)
    }

    pub async fn one_way(&self, addr: &str, request: Command) -> Result<(), CallError> {
        self.0.one_way(addr, request).await
    }
}
