//! The network: hosts, ports, and connections that behave like TCP.
//!
//! A connection keeps its order and loses nothing. While packets are dropped, the sender repeats them
//! with TCP's growing pauses, so the connection stays silent for some time after the path is back.
//! The end of a process closes its connections. After a power cut nobody is told.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use send_wrapper::SendWrapper;
use skua_protocol::Millis;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::world::{OPERATOR_TASK_OWNER, SimExecutor, Sleep};

/// The first and the longest pause before packets are repeated, and the time after which TCP gives
/// up (Linux: `TCP_RTO_MIN`, `TCP_RTO_MAX`, `tcp_retries2`).
const RETRANSMIT_MS_MIN: i64 = 200;
const RETRANSMIT_MS_MAX: i64 = 120_000;
const TCP_TIMEOUT_MS: i64 = 924_000;
/// The first pause before a request for a connection is repeated (Linux: `TCP_TIMEOUT_INIT`).
const CONNECT_RETRY_DELAY_MS: i64 = 1000;

/// All clones are the same network.
#[derive(Clone)]
pub struct Network(Rc<NetworkState>);

struct NetworkState {
    world: SimExecutor,
    /// Until when packets from one host to another are dropped.
    cuts: RefCell<BTreeMap<(IpAddr, IpAddr), Millis>>,
    /// The number of power cuts of each host, and whether the host is off.
    power: RefCell<BTreeMap<IpAddr, (u32, bool)>>,
    pipes: RefCell<Vec<Weak<dyn PipeFaults>>>,
    next_port: Cell<u16>,
    /// Each packet needs at least this many milliseconds.
    distance_ms: Cell<i64>,
    /// The answers of DNS.
    names: RefCell<BTreeMap<String, IpAddr>>,
}

/// One end of a connection, before it exists.
#[derive(Clone)]
pub struct Endpoint {
    pub host: IpAddr,
    /// False as soon as the process has ended. It may still run to its next wait, but nothing that
    /// it sends counts.
    pub is_alive: Rc<dyn Fn() -> bool>,
    /// The connection ends if the other host is silent for this many milliseconds, also while it is idle.
    pub silence_limit_ms: Option<i64>,
    /// The longest delay of what this end sends.
    pub latency_ms: i64,
}

impl Network {
    pub fn new(world: &SimExecutor) -> Self {
        Self(Rc::new(NetworkState {
            world: world.clone(),
            cuts: RefCell::default(),
            power: RefCell::default(),
            pipes: RefCell::default(),
            next_port: Cell::new(20_000),
            distance_ms: Cell::new(0),
            names: RefCell::default(),
        }))
    }

    pub fn set_name(&self, name: &str, host: IpAddr) {
        self.0.names.borrow_mut().insert(name.to_owned(), host);
    }

    /// Adds this many milliseconds to the delay of each packet.
    pub fn set_distance(&self, ms: i64) {
        self.0.distance_ms.set(ms);
    }

    /// The address that `host:port` stands for.
    pub(crate) fn lookup(&self, addr: &str) -> io::Result<SocketAddr> {
        let by_name = || {
            let (name, port) = addr.rsplit_once(':')?;
            Some(SocketAddr::new(*self.0.names.borrow().get(name)?, port.parse().ok()?))
        };
        addr.parse().ok().or_else(by_name).ok_or(io::ErrorKind::NotFound.into())
    }

    /// Drops all packets in one direction for `ms` milliseconds.
    pub fn cut(&self, from: IpAddr, to: IpAddr, ms: i64) {
        let until = self.0.world.now().plus(ms);
        let mut cuts = self.0.cuts.borrow_mut();
        let known = cuts.entry((from, to)).or_insert(until);
        *known = until.max(*known);
        drop(cuts);
        self.probe_all();
    }

    /// Lets the open connections to a port accept all data and drop it, as a broken balancer does.
    pub fn black_hole(&self, port: u16) {
        let pipes = self.0.pipes.borrow();
        pipes.iter().filter_map(Weak::upgrade).for_each(|pipe| pipe.black_hole(port));
    }

    /// Resets the connections of `host` to `peer`. The peer does not learn of it at once.
    pub(crate) fn reset(&self, host: IpAddr, peer: IpAddr) {
        let pipes = self.0.pipes.borrow();
        pipes.iter().filter_map(Weak::upgrade).for_each(|pipe| pipe.reset(host, peer));
    }

    pub(crate) fn heal(&self) {
        self.0.cuts.borrow_mut().clear();
    }

    pub(crate) fn power_off(&self, host: IpAddr) {
        let boots = self.boots(host) + 1;
        self.0.power.borrow_mut().insert(host, (boots, true));
        self.probe_all();
    }

    pub(crate) fn power_on(&self, host: IpAddr) {
        let boots = self.boots(host);
        self.0.power.borrow_mut().insert(host, (boots, false));
    }

    /// The number of power cuts of a host.
    pub(crate) fn boots(&self, host: IpAddr) -> u32 {
        self.0.power.borrow().get(&host).map_or(0, |(boots, _)| *boots)
    }

    fn is_open(&self, from: IpAddr, to: IpAddr) -> bool {
        let is_off = self.0.power.borrow().get(&to).is_some_and(|(_, is_off)| *is_off);
        let cut = self.0.cuts.borrow().get(&(from, to)).copied();
        !is_off && cut.is_none_or(|until| until <= self.0.world.now())
    }

    /// True if packets and their acknowledgements get through.
    pub(crate) fn reaches(&self, from: IpAddr, to: IpAddr) -> bool {
        self.is_open(from, to) && self.is_open(to, from)
    }

    /// Returns when a request for a connection is answered.
    pub(crate) async fn until_reached(&self, from: IpAddr, to: IpAddr) {
        let mut pause = CONNECT_RETRY_DELAY_MS;
        while !self.reaches(from, to) {
            self.0.world.sleep(pause).await;
            pause *= 2;
        }
    }

    fn probe_all(&self) {
        self.0.pipes.borrow_mut().retain(|pipe| pipe.strong_count() > 0);
        let pipes: Vec<_> = self.0.pipes.borrow().iter().filter_map(Weak::upgrade).collect();
        pipes.into_iter().for_each(PipeFaults::probe);
    }

    /// Makes a connection from `client` to a port of `server`. Returns their ends.
    pub(crate) fn connect<T: 'static>(
        &self,
        client: &Endpoint,
        server: &Endpoint,
        port: u16,
    ) -> (Socket<T>, Socket<T>) {
        let own_port = self.0.next_port.get();
        self.0.next_port.set(own_port.checked_add(1).unwrap_or(20_000));
        let (near, far) = (SocketAddr::new(client.host, own_port), (server.host, port).into());
        let inboxes = [(); 2].map(|()| Rc::<RefCell<Inbox<T>>>::default());
        let socket = |from: &Endpoint, to: IpAddr, nth: usize, local, remote| {
            let pipe = Rc::new(Pipe {
                network: self.clone(),
                from: from.clone(),
                to,
                boots: (self.boots(from.host), self.boots(to)),
                own: inboxes[nth].clone(),
                other: inboxes[1 - nth].clone(),
                unsent: RefCell::default(),
                port,
                is_black_hole: Cell::new(false),
            });
            self.0.pipes.borrow_mut().push(Rc::downgrade(&pipe) as _);
            Socket { pipe, local, remote }
        };
        (socket(client, server.host, 0, near, far), socket(server, client.host, 1, far, near))
    }
}

/// Data, or the end of a connection.
type Packet<T> = Option<T>;

struct Inbox<T> {
    packets: VecDeque<(Millis, Packet<T>)>,
    waker: Option<Waker>,
    /// The wait for the first packet.
    arrival: Option<Sleep>,
    is_closed: bool,
}

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        Self { packets: VecDeque::new(), waker: None, arrival: None, is_closed: false }
    }
}

impl<T> Inbox<T> {
    fn push(&mut self, at: Millis, packet: Packet<T>) {
        if self.is_closed {
            return;
        }
        self.packets.push_back((at, packet));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// One direction of a connection.
struct Pipe<T> {
    network: Network,
    from: Endpoint,
    to: IpAddr,
    /// The power cuts of both hosts when the connection was made.
    boots: (u32, u32),
    own: Rc<RefCell<Inbox<T>>>,
    other: Rc<RefCell<Inbox<T>>>,
    /// `Some` while the sender waits for an acknowledgement.
    unsent: RefCell<Option<Vec<Packet<T>>>>,
    /// The port of the server.
    port: u16,
    is_black_hole: Cell<bool>,
}

trait PipeFaults {
    /// Lets an idle connection notice a fault, as TCP's keepalive does.
    fn probe(self: Rc<Self>);
    fn black_hole(&self, port: u16);
    fn reset(&self, host: IpAddr, peer: IpAddr);
}

impl<T: 'static> PipeFaults for Pipe<T> {
    fn black_hole(&self, port: u16) {
        if self.port == port {
            self.is_black_hole.set(true);
        }
    }

    fn reset(&self, host: IpAddr, peer: IpAddr) {
        if (self.from.host, self.to) == (host, peer) {
            self.own.borrow_mut().push(self.world().now(), None);
        }
    }

    fn probe(self: Rc<Self>) {
        if self.from.silence_limit_ms.is_some() && !self.network.reaches(self.from.host, self.to) {
            self.stall();
        }
    }
}

impl<T: 'static> Pipe<T> {
    fn world(&self) -> &SimExecutor {
        &self.network.0.world
    }

    fn has_power(&self) -> bool {
        self.network.boots(self.from.host) == self.boots.0
    }

    fn send(self: &Rc<Self>, packet: Packet<T>) {
        if !self.has_power() || self.is_black_hole.get() {
            return;
        }
        if let Some(unsent) = &mut *self.unsent.borrow_mut() {
            return unsent.push(packet);
        }
        if self.network.is_open(self.from.host, self.to) {
            self.deliver(vec![packet]);
            if !self.network.is_open(self.to, self.from.host) {
                self.stall();
            }
        } else {
            self.stall();
            self.unsent.borrow_mut().get_or_insert_default().push(packet);
        }
    }

    fn deliver(&self, packets: Vec<Packet<T>>) {
        let ms = self.network.0.distance_ms.get() + self.world().between(0, self.from.latency_ms);
        let at = self.world().now().plus(ms);
        let is_known =
            self.network.boots(self.to) == self.boots.1 && !self.other.borrow().is_closed;
        if is_known {
            packets.into_iter().for_each(|packet| self.other.borrow_mut().push(at, packet));
        } else if self.network.is_open(self.to, self.from.host) {
            // The other host resets a connection that it does not know.
            self.own.borrow_mut().push(at, None);
        }
    }

    /// Repeats the unsent packets until the other host answers.
    fn stall(self: &Rc<Self>) {
        if !self.has_power() || self.unsent.borrow().is_some() {
            return;
        }
        *self.unsent.borrow_mut() = Some(Vec::new());
        let pipe = self.clone();
        self.world().spawn(OPERATOR_TASK_OWNER, async move {
            let world = pipe.world();
            let give_up = world.now().plus(pipe.from.silence_limit_ms.unwrap_or(TCP_TIMEOUT_MS));
            let mut pause = RETRANSMIT_MS_MIN;
            while pipe.has_power() {
                world.sleep_until(world.now().plus(pause).min(give_up)).await;
                if world.now() >= give_up {
                    return pipe.own.borrow_mut().push(give_up, None);
                }
                if pipe.has_power() && pipe.network.reaches(pipe.from.host, pipe.to) {
                    return pipe.deliver(pipe.unsent.take().unwrap_or_default());
                }
                pause = (pause * 2).min(RETRANSMIT_MS_MAX);
            }
        });
    }
}

/// One end of a connection. Dropping it closes the connection.
pub(crate) struct Socket<T: 'static> {
    pipe: Rc<Pipe<T>>,
    pub local: SocketAddr,
    pub remote: SocketAddr,
}

impl<T> Socket<T> {
    pub(crate) fn send(&self, value: T) {
        if (self.pipe.from.is_alive)() {
            self.pipe.send(Some(value));
        }
    }

    /// The next value; `None` if the connection has ended.
    pub(crate) fn poll_next(&self, context: &mut Context<'_>) -> Poll<Option<T>> {
        let inbox = &mut *self.pipe.own.borrow_mut();
        let Some((at, packet)) = inbox.packets.front() else {
            inbox.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        let arrival = inbox.arrival.get_or_insert_with(|| self.pipe.world().sleep_until(*at));
        ready!(Pin::new(arrival).poll(context));
        inbox.arrival = None;
        if packet.is_none() {
            return Poll::Ready(None);
        }
        Poll::Ready(inbox.packets.pop_front().and_then(|(_, packet)| packet))
    }

    /// Makes this end see the end of the connection.
    pub(crate) fn shut_down(&self) {
        self.pipe.own.borrow_mut().push(self.pipe.world().now(), None);
    }
}

impl<T> Drop for Socket<T> {
    fn drop(&mut self) {
        let closed = self.pipe.own.replace(Inbox { is_closed: true, ..Inbox::default() });
        closed.waker.into_iter().for_each(Waker::wake);
        self.pipe.send(None);
    }
}

/// A connection of bytes.
pub(crate) struct ByteStream {
    socket: SendWrapper<Socket<Bytes>>,
    unread: Bytes,
}

impl ByteStream {
    pub(crate) fn new(socket: Socket<Bytes>) -> Self {
        Self { socket: SendWrapper::new(socket), unread: Bytes::new() }
    }
}

impl AsyncRead for ByteStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            self.unread = ready!(self.socket.poll_next(context)).unwrap_or_default();
        }
        let len = self.unread.len().min(into.remaining());
        into.put_slice(&self.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ByteStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !bytes.is_empty() {
            self.socket.send(Bytes::copy_from_slice(bytes));
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
