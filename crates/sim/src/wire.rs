//! The ports of servers, and requests of the remoting protocol on the [`Network`].
//!
//! Requests travel as values, not as bytes. A late answer does not delay the next request.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use send_wrapper::SendWrapper;
use skua_protocol::blocking::as_deadline_thread;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError, Service, ServiceOutcome};
use skua_protocol::{Command, RequestCode, ResponseCode};
use tokio::sync::watch;

use crate::bucket::ObjectStores;
use crate::network::{Endpoint, Network, Socket};
use crate::planted::InjectedBug;
use crate::process::Process;
use crate::world::channel::{Sender, channel};

/// A request or an answer. The number is `None` for a one-way request.
type Frame = (Option<u64>, Command);

/// Who listens at which address. All clones are the same.
#[derive(Clone)]
pub struct ListenerRegistry {
    pub object_stores: Rc<ObjectStores>,
    /// The senders and codes of requests that never arrive.
    pub dropped: Rc<RefCell<BTreeSet<(IpAddr, i32)>>>,
    /// The number of requests that each address has got, by their code.
    pub received: RequestCounts,
    /// Changes all answers on their way.
    pub forge: Rc<Cell<Option<CommandMutator>>>,
    pub network: Network,
    services: ListenerTable<Server>,
    streams: ListenerTable<StreamPort>,
}

type RequestCounts = Rc<RefCell<BTreeMap<(SocketAddr, i32), usize>>>;
type CommandMutator = fn(&mut Command);
type ListenerTable<T> = Rc<RefCell<BTreeMap<SocketAddr, Weak<T>>>>;

/// A port for connections of bytes. It is open until it is dropped.
pub(crate) struct StreamPort {
    pub endpoint: Endpoint,
    pub accept: Box<dyn Fn(Socket<Bytes>)>,
}

/// A port of the remoting protocol. It is open until it is dropped.
pub struct Server {
    process: Rc<Process>,
    service: Arc<dyn Service>,
    planted: Option<InjectedBug>,
    connections: RefCell<Vec<Weak<Socket<Frame>>>>,
    /// Each request that is being served has a clone.
    running: Rc<()>,
    received: RequestCounts,
}

fn refused() -> io::Error {
    io::ErrorKind::ConnectionRefused.into()
}

impl ListenerRegistry {
    pub fn new(network: Network) -> Self {
        Self {
            object_stores: Rc::default(),
            network,
            services: Rc::default(),
            streams: Rc::default(),
            dropped: Rc::default(),
            forge: Rc::default(),
            received: Rc::default(),
        }
    }

    pub(crate) fn listen(&self, port: u16, listener: StreamPort) -> Rc<StreamPort> {
        let listener = Rc::new(listener);
        let addr = SocketAddr::new(listener.endpoint.host, port);
        self.streams.borrow_mut().insert(addr, Rc::downgrade(&listener));
        listener
    }

    pub(crate) async fn connect(
        &self,
        from: &Endpoint,
        to: SocketAddr,
    ) -> io::Result<Socket<Bytes>> {
        self.network.until_reached(from.host, to.ip()).await;
        let port = self.streams.borrow().get(&to).and_then(Weak::upgrade);
        let port = port.filter(|_| (from.is_alive)()).ok_or_else(refused)?;
        let (near, far) = self.network.connect(from, &port.endpoint, to.port());
        (port.accept)(far);
        Ok(near)
    }

    pub(crate) fn serve(
        &self,
        process: &Rc<Process>,
        port: u16,
        service: Arc<dyn Service>,
        planted: Option<InjectedBug>,
    ) -> Rc<Server> {
        let (connections, running) = Default::default();
        let server = Rc::new(Server {
            process: process.clone(),
            service,
            planted,
            connections,
            running,
            received: self.received.clone(),
        });
        self.services.borrow_mut().insert((process.host.ip, port).into(), Rc::downgrade(&server));
        server
    }

    fn server(&self, from: &Endpoint, to: SocketAddr) -> io::Result<Rc<Server>> {
        if !self.network.reaches(from.host, to.ip()) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.services.borrow().get(&to).and_then(Weak::upgrade).ok_or_else(refused)
    }

    /// Serves a request while time stands still, on a connection of its own. `None` if the answer
    /// needs time.
    pub(crate) fn call_at_once(
        &self,
        from: &Endpoint,
        to: SocketAddr,
        mut request: Command,
    ) -> Option<Command> {
        let server = self.server(from, to).ok()?;
        let Server { process, service, .. } = &*server;
        if !process.is_alive() || process.is_frozen() || process.may_block() {
            return None;
        }
        if let Some(answer) = server.planted.and_then(|planted| planted.receive(&mut request)) {
            return Some(answer);
        }
        *self.received.borrow_mut().entry((to, request.code)).or_default() += 1;
        let id = ConnectionId(process.world().new_owner().0);
        let (socket, remote) = (SendWrapper::new(Weak::new()), SocketAddr::new(from.host, 1));
        let peer: Arc<dyn Peer> =
            Arc::new(SimPeer { id, socket, local: to, remote, counter: <_>::default() });
        let mut outcome = service.clone().serve(&peer, request.one_way(), process.host.now());
        let answer = loop {
            match outcome {
                ServiceOutcome::Reply(answer) => break Some(answer),
                ServiceOutcome::Blocking(work) => outcome = as_deadline_thread(None, work),
                ServiceOutcome::Later(mut later) => {
                    match later.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                        Poll::Ready(answer) => break Some(answer),
                        Poll::Pending => break None,
                    }
                }
            }
        };
        service.closed(id, process.host.now());
        answer.filter(|_| process.is_alive())
    }
}

/// A client does not answer a reply with the first body, and refuses one with the second.
pub(crate) const IGNORED_REPLY: &str = "ignored";
pub(crate) const REFUSED_REPLY: &str = "refused";

/// A client as a server sees it.
struct SimPeer {
    counter: std::sync::OnceLock<Arc<()>>,
    id: ConnectionId,
    socket: SendWrapper<Weak<Socket<Frame>>>,
    local: SocketAddr,
    remote: SocketAddr,
}

impl Peer for SimPeer {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn remote_addr(&self) -> SocketAddr {
        self.remote
    }

    fn count_in(&self, counter: &Arc<()>) {
        self.counter.get_or_init(|| counter.clone());
    }

    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn notify(&self, request: Command) -> bool {
        self.socket.upgrade().map(|socket| socket.send((None, request))).is_some()
    }

    /// Clients answer replies, but no other request.
    fn call(&self, request: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        let is_reply = request.code == RequestCode::PushReplyMessageToClient as i32;
        let code = if request.body == REFUSED_REPLY {
            ResponseCode::SystemError
        } else {
            ResponseCode::Success
        };
        let is_answered = is_reply && request.body != IGNORED_REPLY && self.notify(request);
        let answer = is_answered.then(|| Command::response(code));
        Box::pin(std::future::ready(answer.ok_or(PeerError::Timeout(timeout_ms))))
    }

    fn close(&self) {
        self.socket.upgrade().inspect(|socket| socket.shut_down());
    }
}

/// The longest wait of a server that stops for its running requests.
const DRAIN_TIMEOUT_MS: i64 = 5000;

impl Server {
    /// Closes the port, and the connections when their requests are answered.
    pub async fn stop(self: Rc<Self>) {
        let (world, running) = (self.process.world().clone(), self.running.clone());
        let connections = self.connections.take();
        drop(self);
        let end = world.now().plus(DRAIN_TIMEOUT_MS);
        while Rc::strong_count(&running) > 1 + connections.iter().filter_map(Weak::upgrade).count()
            && world.now() < end
        {
            world.sleep(10).await;
        }
        connections.iter().filter_map(Weak::upgrade).for_each(|socket| socket.shut_down());
        while connections.iter().any(|socket| socket.strong_count() > 0) {
            world.sleep(10).await;
        }
    }

    fn accept(&self, socket: Socket<Frame>) {
        let socket = Rc::new(socket);
        let mut connections = self.connections.borrow_mut();
        connections.retain(|socket| socket.strong_count() > 0);
        connections.push(Rc::downgrade(&socket));
        let (process, service) = (self.process.clone(), self.service.clone());
        let received = self.received.clone();
        let (planted, running) = (self.planted, self.running.clone());
        self.process.spawn(async move {
            let (host, world) = (&process.host, process.world());
            let peer: Arc<dyn Peer> = Arc::new(SimPeer {
                counter: <_>::default(),
                id: ConnectionId(world.new_owner().0),
                socket: SendWrapper::new(Rc::downgrade(&socket)),
                local: socket.local,
                remote: socket.remote,
            });
            let ends = watch::Sender::new(());
            while let Some((number, mut request)) = poll_fn(|cx| socket.poll_next(cx)).await {
                let code = request.code;
                *received.borrow_mut().entry((socket.local, code)).or_default() += 1;
                tracing::trace!(from = %socket.remote, to = %socket.local, code, fields = ?request.fields);
                if planted == Some(InjectedBug::StoresTwice) && code == RequestCode::SendMessageV2 as i32 {
                    drop(service.clone().serve(&peer, request.clone(), host.now()));
                }
                if let Some(prefetch) = service.clone().prefetch(&request) {
                    as_deadline_thread(None, prefetch);
                }
                let outcome = match planted.and_then(|planted| planted.receive(&mut request)) {
                    Some(answer) => ServiceOutcome::Reply(answer),
                    None => service.clone().serve(&peer, request, host.now()),
                };
                let (own, socket, running) =
                    (process.clone(), Rc::downgrade(&socket), running.clone());
                let ended = ends.subscribe();
                process.spawn(async move {
                    let Some(mut answer) = finish(&own, outcome, ended).await else { return };
                    planted.inspect(|planted| planted.answer(code, &mut answer));
                    if let Some(socket) = socket.upgrade().filter(|_| number.is_some()) {
                        socket.send((number, answer));
                    }
                    drop(running);
                });
                // Answers that are ready go out before the end of the round.
                world.yield_now().await;
                service.round_ended();
            }
            service.closed(peer.id(), host.now());
        });
    }
}

/// Serves a one-way request that has come on a connection which this process has opened.
pub(crate) fn serve_notice(process: &Process, service: Arc<dyn Service>, request: Command) {
    let addr = (process.host.ip, 0).into();
    let peer: Arc<dyn Peer> = Arc::new(SimPeer {
        counter: <_>::default(),
        id: ConnectionId(0),
        socket: SendWrapper::new(Weak::new()),
        local: addr,
        remote: addr,
    });
    drop(service.serve(&peer, request.one_way(), process.host.now()));
}

/// As in `remoting`, an answer that comes later is dropped when its connection has `ended`.
async fn finish(
    process: &Process,
    mut outcome: ServiceOutcome,
    mut ended: watch::Receiver<()>,
) -> Option<Command> {
    let world = process.world();
    loop {
        match outcome {
            ServiceOutcome::Reply(answer) => return Some(answer),
            ServiceOutcome::Later(later) => {
                return tokio::select! {
                    biased;
                    answer = later => Some(answer),
                    _ = ended.changed() => None,
                };
            }
            ServiceOutcome::Blocking(work) => {
                if world.one_in(4) {
                    world.sleep(world.between(1, 5)).await;
                }
                outcome = as_deadline_thread(None, work);
            }
        }
    }
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimCallError {
    /// Nobody listens there.
    Refused,
    /// The host does not answer. The request was not sent.
    Unreachable,
    /// The connection has ended. The server may have handled the request.
    Broken,
    /// There was no answer in time. The server may still handle the request.
    Timeout,
}

impl std::fmt::Display for SimCallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Refused => "the server is down",
            Self::Unreachable => "the server cannot be reached",
            Self::Broken => "the connection broke",
            Self::Timeout => "no answer in time",
        })
    }
}

/// The longest time for making a connection.
const CONNECT_TIMEOUT_MS: i64 = 3000;

/// The connections of one client, by address. They end when this is dropped.
pub struct ConnectionPool {
    ports: ListenerRegistry,
    process: Rc<Process>,
    endpoint: Endpoint,
    open: RefCell<BTreeMap<SocketAddr, Rc<Connection>>>,
    /// Gets the requests of servers.
    notices: Rc<dyn Fn(Command)>,
    /// Notified when the other side or the network ends a connection.
    pub(crate) closed: Arc<tokio::sync::Notify>,
}

/// A client's end of a connection.
pub(crate) struct Connection {
    socket: Socket<Frame>,
    /// `None` after the connection has ended.
    waiting: RefCell<Option<BTreeMap<u64, Sender<Command>>>>,
    /// Only for the connection's user: the server has passed its check.
    pub is_checked: Cell<bool>,
}

impl ConnectionPool {
    pub fn new(
        ports: &ListenerRegistry,
        process: &Rc<Process>,
        endpoint: Endpoint,
        notices: impl Fn(Command) + 'static,
    ) -> Self {
        let (ports, process, notices) = (ports.clone(), process.clone(), Rc::new(notices));
        Self { ports, process, endpoint, open: RefCell::default(), notices, closed: Arc::default() }
    }

    pub(crate) fn call_at_once(&self, to: SocketAddr, request: Command) -> Option<Command> {
        self.ports.call_at_once(&self.endpoint, to, request).filter(|_| self.process.is_alive())
    }

    /// The open connection to `to`, or a new one if that needs no time.
    pub(crate) fn connection_now(&self, to: SocketAddr) -> Result<Rc<Connection>, SimCallError> {
        if let Some(open) =
            self.open.borrow().get(&to).filter(|open| open.waiting.borrow().is_some())
        {
            return Ok(open.clone());
        }
        let server = self.ports.server(&self.endpoint, to).map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => SimCallError::Unreachable,
            _ => SimCallError::Refused,
        })?;
        let far_end = server.process.endpoint(None);
        let (socket, far) = self.ports.network.connect(&self.endpoint, &far_end, to.port());
        server.accept(far);
        let waiting = RefCell::new(Some(BTreeMap::new()));
        let connection = Rc::new(Connection { socket, waiting, is_checked: Cell::new(false) });
        self.open.borrow_mut().insert(to, connection.clone());
        let (read, notices) = (Rc::downgrade(&connection), self.notices.clone());
        let closed = self.closed.clone();
        self.process.spawn(poll_fn(move |context| {
            while let Some(connection) = read.upgrade() {
                match std::task::ready!(connection.socket.poll_next(context)) {
                    Some((None, request)) => notices(request),
                    Some((Some(number), answer)) => {
                        let mut waiting = connection.waiting.borrow_mut();
                        let waits = waiting.as_mut().and_then(|waiting| waiting.remove(&number));
                        waits.inspect(|waits| waits.send(answer));
                    }
                    None => {
                        connection.waiting.take();
                        closed.notify_one();
                        break;
                    }
                }
            }
            Poll::Ready(())
        }));
        Ok(connection)
    }

    pub(crate) async fn connection(
        &self,
        to: SocketAddr,
        ms: i64,
    ) -> Result<Rc<Connection>, SimCallError> {
        let world = self.process.world();
        match self.connection_now(to) {
            Err(SimCallError::Unreachable) => {
                let reached = self.ports.network.until_reached(self.endpoint.host, to.ip());
                world
                    .within(ms.min(CONNECT_TIMEOUT_MS), reached)
                    .await
                    .ok_or(SimCallError::Unreachable)?;
                self.connection_now(to)
            }
            Err(refused) => {
                world.sleep(1).await;
                Err(refused)
            }
            open => open,
        }
    }

    /// The next call opens a new connection. The old one ends after its last call.
    pub(crate) fn retire(&self, connection: &Rc<Connection>) {
        self.open.borrow_mut().retain(|_, open| !Rc::ptr_eq(open, connection));
    }

    pub(crate) fn retire_all(&self) {
        drop(self.open.take());
    }

    pub(crate) async fn call_on(
        &self,
        connection: &Connection,
        request: Command,
        ms: i64,
    ) -> Result<Command, SimCallError> {
        let (world, (answer, answered)) = (self.process.world(), channel());
        let number = world.new_owner().0;
        connection
            .waiting
            .borrow_mut()
            .as_mut()
            .ok_or(SimCallError::Broken)?
            .insert(number, answer);
        if !self.ports.dropped.borrow().contains(&(self.endpoint.host, request.code)) {
            connection.socket.send((Some(number), request));
        }
        let answer = world.within(ms, answered.next()).await.ok_or(SimCallError::Timeout)?;
        let mut answer = answer.ok_or(SimCallError::Broken)?;
        self.ports.forge.get().inspect(|forge| forge(&mut answer));
        Ok(answer)
    }
}

impl Connection {
    /// Sends a one-way request.
    pub(crate) fn tell(&self, request: Command) {
        self.socket.send((None, request.one_way()));
    }
}
