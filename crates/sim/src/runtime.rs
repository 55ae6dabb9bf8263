//! The [`Runtime`] of a simulated process. Each thread of the real process is one task here.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use send_wrapper::SendWrapper;
use skua_broker::ScheduledTaskKind;
use skua_config::{Settings, properties};
use skua_node::runtime::{
    AcceptedConnection, DialedConnection, Executor, Instant, Listener, Network, OperatingSystem,
    RpcOptions, RpcTransport, Runtime, ScopedFuture,
};
use skua_protocol::service::BoxFuture;
use skua_protocol::{Command, Millis, RequestCode};
use skua_raft::RaftOptions;
use skua_remoting::{CallError, DEAD_PEER_TIMEOUT, DialError};
use skua_store::{StoreOptions, TimerOptions, WorkerStep};
use skua_tiered::{Bucket, ObjectSizes};

use crate::bucket::SimBucket;
use crate::disk::ProcessDisk;
use crate::network::{ByteStream, Endpoint, Socket};
use crate::planted::InjectedBug;
use crate::process::{ExitReason, Process};
use crate::wire::{Connection, ConnectionPool, ListenerRegistry, SimCallError, StreamPort};
use crate::world::channel::{Receiver, WakerSignal, channel};
use crate::world::{START_TIME, SimExecutor};

/// A server's configuration file.
pub(crate) struct ConfigFile {
    pub text: RefCell<String>,
    /// Called after the server has changed the file.
    pub on_change: Box<dyn Fn(&str)>,
    /// Some of the server's writes fail.
    pub is_flaky: Cell<bool>,
}

/// The state of one process's runtime.
pub(crate) struct SimRuntimeState {
    process: Rc<Process>,
    ports: ListenerRegistry,
    file: Rc<ConfigFile>,
    planted: Option<InjectedBug>,
    started: Millis,
    /// A thread waits in [`Executor::block_on`]. Time stands still meanwhile.
    is_blocked: Cell<bool>,
    /// Milliseconds by which the running thread's clock is ahead, because of a planted mistake.
    thread_ahead_ms: Cell<i64>,
}

/// The product's traits need `Send`, but the simulation has only one thread.
#[derive(Clone)]
struct SimRuntime(SendWrapper<Rc<SimRuntimeState>>);

impl std::ops::Deref for SimRuntime {
    type Target = SimRuntimeState;

    fn deref(&self) -> &SimRuntimeState {
        &self.0
    }
}

impl SimRuntimeState {
    pub(crate) fn runtime(
        process: &Rc<Process>,
        ports: &ListenerRegistry,
        file: &Rc<ConfigFile>,
        planted: Option<InjectedBug>,
    ) -> Runtime {
        let shared = Arc::new(SimRuntime(SendWrapper::new(Rc::new(Self {
            process: process.clone(),
            ports: ports.clone(),
            file: file.clone(),
            planted,
            started: process.world().now(),
            is_blocked: Cell::new(false),
            thread_ahead_ms: Cell::new(0),
        }))));
        let disk = Arc::new(ProcessDisk {
            disk: process.host.disk.clone(),
            cache: process.host.cache.clone(),
            errors: process.host.errors.clone(),
            planted,
        });
        Runtime::new(shared.clone(), shared.clone(), shared, disk)
    }

    fn world(&self) -> &SimExecutor {
        self.process.world()
    }

    /// For the connections that this process opens.
    fn endpoint(&self) -> Endpoint {
        use InjectedBug::{SilentBrokersStayInUse, SilentConnectionsStay};
        let has_limit =
            !matches!(self.planted, Some(SilentConnectionsStay | SilentBrokersStayInUse));
        self.process.endpoint(has_limit.then(|| millis(DEAD_PEER_TIMEOUT)))
    }

    /// Threads run only when the system lets them and when the disk has answered.
    async fn wait_for_turn(&self, thread: &str) {
        let world = self.world();
        let lag = if world.one_in(4) { world.between(0, 5) } else { 0 };
        world.yield_now().await;
        world.sleep_until(self.process.hangs_until(thread).max(world.now().plus(lag))).await;
    }

    async fn run_thread(&self, name: &'static str, mut step: WorkerStep) {
        let world = self.world();
        let (signal, waker) = WakerSignal::new();
        let planted = self.planted.filter(|_| name == ScheduledTaskKind::Deliveries.thread_name());
        loop {
            self.wait_for_turn(name).await;
            if planted == Some(InjectedBug::TimedWorkStops)
                && world.now() > self.started.plus(world.paced(5000))
            {
                return;
            }
            self.thread_ahead_ms.set(if planted == Some(InjectedBug::DeliversTooEarly) {
                1500
            } else {
                0
            });
            let pause = step(&mut Context::from_waker(&waker));
            self.thread_ahead_ms.set(0);
            match pause {
                None => return,
                Some(Duration::ZERO) => {}
                Some(pause) => drop(world.within(millis(pause), signal.wait()).await),
            }
        }
    }
}

fn millis(time: Duration) -> i64 {
    time.as_nanos().div_ceil(1_000_000).min(1 << 40) as i64
}

fn local<'a, T>(future: impl Future<Output = T> + 'a) -> ScopedFuture<'a, T> {
    Box::pin(SendWrapper::new(future))
}

impl Executor for SimRuntime {
    fn now(&self) -> Millis {
        self.process.host.now().plus(self.thread_ahead_ms.get())
    }

    fn instant(&self) -> Instant {
        Instant(Duration::from_millis(self.world().now().since(START_TIME) as u64))
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<()> {
        let at = if self.is_blocked.get() { START_TIME } else { START_TIME.plus(millis(at.0)) };
        local(self.world().sleep_until(at))
    }

    fn yield_now(&self) -> BoxFuture<()> {
        local(self.world().yield_now())
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.process.spawn(task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let own = self.clone();
        self.process.spawn_thread(async move {
            own.wait_for_turn("blocking").await;
            work();
        });
    }

    fn spawn_thread(&self, name: &'static str, step: WorkerStep) -> io::Result<()> {
        let own = self.clone();
        self.process.spawn_thread(async move { own.run_thread(name, step).await });
        Ok(())
    }

    fn block_on(&self, mut future: ScopedFuture<'_, ()>) -> io::Result<()> {
        let was_blocked = self.is_blocked.replace(true);
        let mut poll = || future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let has_ended = (0..100).any(|_| poll() == Poll::Ready(()));
        self.is_blocked.set(was_blocked);
        assert!(has_ended, "a blocked thread waits for another task");
        Ok(())
    }
}

impl Network for SimRuntime {
    fn connect<'a>(&'a self, addr: &'a str, limit: Duration) -> ScopedFuture<'a, DialedConnection> {
        local(async move {
            let (to, from) =
                (self.ports.network.lookup(addr).map_err(DialError::Lookup)?, self.endpoint());
            let connected = self.world().within(millis(limit), self.ports.connect(&from, to)).await;
            let socket = connected.ok_or(DialError::Timeout)?.map_err(DialError::Connect)?;
            Ok((Box::new(ByteStream::new(socket)) as _, to))
        })
    }

    fn listen(&self, _: &str, port: u16) -> anyhow::Result<Box<dyn Listener>> {
        let (sender, sockets) = channel();
        let endpoint = self.process.endpoint(None);
        let accept = Box::new(move |socket| sender.send(accepted(socket)));
        let port = self.ports.listen(port, StreamPort { endpoint, accept });
        Ok(Box::new(PeerPort(SendWrapper::new((sockets, port)))))
    }

    fn lookup<'a>(&'a self, addr: &'a str) -> ScopedFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(std::future::ready(self.ports.network.lookup(addr).map(|addr| vec![addr])))
    }

    fn http_get<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        _: Duration,
    ) -> ScopedFuture<'a, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    fn caller(&self, options: RpcOptions) -> Arc<dyn RpcTransport> {
        let handler = options.proxied.as_ref().and_then(|proxied| proxied.handler.clone());
        let process = self.process.clone();
        let mut pool =
            ConnectionPool::new(&self.ports, &self.process, self.endpoint(), move |request| {
                if let Some(handler) = &handler {
                    crate::wire::serve_notice(&process, handler.clone(), request);
                }
            });
        pool.closed = options.closed.clone().unwrap_or_default();
        let calls =
            RpcState { shared: self.clone(), pool, options, registered: RefCell::default() };
        Arc::new(SimRpcTransport(SendWrapper::new(calls)))
    }

    fn bucket(&self, url: &str) -> anyhow::Result<Arc<dyn Bucket>> {
        let store = self.ports.object_stores.at(url);
        Ok(Arc::new(SimBucket(SendWrapper::new((
            self.world().clone(),
            store,
            self.process.host.ip,
        )))))
    }
}

/// A port for a server that takes connections by a function.
pub(crate) fn listen(
    ports: &ListenerRegistry,
    process: &Rc<Process>,
    port: u16,
    accept: impl Fn(AcceptedConnection) + 'static,
) -> Rc<StreamPort> {
    let accept = Box::new(move |socket| accept(accepted(socket)));
    ports.listen(port, StreamPort { endpoint: process.endpoint(None), accept })
}

fn accepted(socket: Socket<bytes::Bytes>) -> AcceptedConnection {
    let (remote, local) = (socket.remote, socket.local);
    let stream = Box::pin(std::future::ready(Ok((Box::new(ByteStream::new(socket)) as _, None))));
    AcceptedConnection { remote, local, stream }
}

struct PeerPort(SendWrapper<(Receiver<AcceptedConnection>, Rc<StreamPort>)>);

impl Listener for PeerPort {
    fn accept(&self) -> ScopedFuture<'_, io::Result<AcceptedConnection>> {
        local(async { self.0.0.next().await.ok_or(io::ErrorKind::NotConnected.into()) })
    }
}

struct SimRpcTransport(SendWrapper<RpcState>);

struct RpcState {
    shared: SimRuntime,
    pool: ConnectionPool,
    options: RpcOptions,
    /// The name servers that have got a registration, for [`InjectedBug::RegistersOnce`].
    registered: RefCell<BTreeSet<SocketAddr>>,
}

impl RpcState {
    async fn connection(&self, to: SocketAddr, ms: i64) -> Result<Rc<Connection>, SimCallError> {
        let connect_ms = self.options.connect_timeout_ms.map_or(ms, |limit| ms.min(limit as i64));
        let connection = self.pool.connection(to, connect_ms).await?;
        if let Some(check) = self.options.check.as_ref().filter(|_| !connection.is_checked.get()) {
            let answer = self.pool.call_on(&connection, check.request(to), ms).await;
            if !answer.is_ok_and(|answer| check.judge(&answer).is_ok()) {
                self.pool.retire(&connection);
                return Err(SimCallError::Refused);
            }
            connection.is_checked.set(true);
        }
        Ok(connection)
    }

    async fn call(
        &self,
        addr: &str,
        mut request: Command,
        ms: i64,
    ) -> Result<Command, SimCallError> {
        // The simulation has no signatures, but the handler of this request reads the sender's name.
        if request.code == RequestCode::RelayToProducer as i32 {
            request.fields.push("AccessKey", "brokers");
        }
        let (to, world) = (
            self.shared.ports.network.lookup(addr).map_err(|_| SimCallError::Refused)?,
            self.shared.world(),
        );
        if self.shared.is_blocked.get() {
            return self.pool.call_at_once(to, request).ok_or(SimCallError::Unreachable);
        }
        if self.shared.planted == Some(InjectedBug::RegistersOnce)
            && request.code == RequestCode::RegisterBroker as i32
            && !self.registered.borrow_mut().insert(to)
        {
            return Ok(Command::success());
        }
        if self.shared.planted == Some(InjectedBug::SilentBrokersStayInUse)
            && request.code == RequestCode::CheckClientConfig as i32
        {
            return Ok(Command::success());
        }
        let due = world.now().plus(ms);
        let connection = self.connection(to, ms).await?;
        self.pool.call_on(&connection, request, due.since(world.now())).await
    }
}

fn call_error(addr: &str, timeout_ms: u64, why: SimCallError) -> CallError {
    let addr = addr.to_owned();
    match why {
        SimCallError::Refused => {
            CallError::Connect { addr, source: io::ErrorKind::ConnectionRefused.into() }
        }
        SimCallError::Unreachable => CallError::ConnectTimeout { addr, timeout_ms },
        SimCallError::Broken => CallError::Closed { addr, cause: "reset".into() },
        SimCallError::Timeout => CallError::Timeout { addr, timeout_ms },
    }
}

impl RpcTransport for SimRpcTransport {
    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
        timeout_ms: u64,
    ) -> ScopedFuture<'a, Result<Command, CallError>> {
        local(async move {
            let hides_failure = self.0.shared.planted == Some(InjectedBug::NoAnswerCountsAsRefusal)
                && request.code == RequestCode::TakeOver as i32;
            let answer = self.0.call(addr, request, timeout_ms as i64).await;
            if hides_failure && answer.is_err() {
                return Ok(Command::response(skua_protocol::ResponseCode::SystemError));
            }
            answer.map_err(|why| call_error(addr, timeout_ms, why))
        })
    }

    fn one_way<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
    ) -> ScopedFuture<'a, Result<(), CallError>> {
        local(async move {
            let to = self
                .0
                .shared
                .ports
                .network
                .lookup(addr)
                .map_err(|_| call_error(addr, 0, SimCallError::Refused))?;
            let connection = self.0.connection(to, 3000).await;
            connection.map(|open| open.tell(request)).map_err(|why| call_error(addr, 3000, why))
        })
    }
}

impl OperatingSystem for SimRuntime {
    /// The name of the file stands for its key.
    fn cluster_keys(&self, name: &str) -> anyhow::Result<skua_acl::ClusterKeys> {
        Ok(skua_acl::ClusterKeys::parse(&format!("1 {name:A<43}="))?)
    }

    fn machine(&self) -> skua_broker::MachineInfo {
        skua_broker::MachineInfo { physical_memory: 8 << 30, local_hour: |_| 12 }
    }

    fn cores(&self) -> usize {
        4
    }

    fn page_cache_id(&self, _: &std::path::Path) -> Option<String> {
        Some(self.process.host.cache.mounts().to_string())
    }

    fn process_id(&self) -> u32 {
        7
    }

    fn random(&self) -> io::Result<[u8; 32]> {
        Ok(std::array::from_fn(|_| self.world().below(256) as u8))
    }

    fn local_text(&self, at: Millis) -> String {
        at.to_string()
    }

    fn save_settings(&self, settings: &Settings) -> io::Result<()> {
        if !self.process.is_alive() {
            return Err(io::Error::other("machine is down"));
        }
        if self.file.is_flaky.get() && self.world().one_in(3) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let text = properties::edit(self.file.text.borrow().as_bytes(), settings.changes());
        (self.file.on_change)(&text);
        self.file.text.replace(text);
        Ok(())
    }

    fn exit(&self) {
        self.process.exit(ExitReason::Error);
    }

    /// Small files and windows, because the simulated disk keeps them in memory.
    fn size_store(&self, options: &mut StoreOptions) {
        options.window_bytes = 1 << 16;
        options.timer =
            options.timer.map(|timer| TimerOptions { slots: 1200, roll_window: 600, ..timer });
        if !options.root.starts_with("/store") {
            options.commit_log_file_size = skua_store::FileSize::Exactly(1 << 17);
            options.consume_queue_file_size = skua_store::FileSize::Exactly(4000);
        }
    }

    fn size_objects(&self, _: ObjectSizes) -> ObjectSizes {
        self.ports.object_stores.sizes_of_start(self.world())
    }

    fn size_group(&self, options: &mut RaftOptions) {
        options.index_file_slots = 1000;
        if self.planted == Some(InjectedBug::SlowElections) {
            options.election_ticks *= 20;
        }
    }
}
