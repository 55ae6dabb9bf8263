//! Connections between clients and brokers.
//!
//! Requests of one connection arrive in the order in which they were sent, after a delay. A late
//! answer does not delay the next request. When a process ends, its connections end, too.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use skua_protocol::service::{BoxFuture, ConnectionId, Outcome, Peer, PeerError, Service};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis};

use crate::machine::{Machine, Process};
use crate::planted::Planted;
use crate::world::World;
use crate::world::channel::{Receiver, Sender, Signal, channel};

/// A client as a server sees it.
pub struct SimPeer {
    id: u64,
    /// One-way requests to the client that were not sent yet.
    notices: Mutex<Vec<Command>>,
    closed: AtomicBool,
}

impl SimPeer {
    pub fn new(world: &World) -> Arc<Self> {
        let id = world.new_owner().0;
        Arc::new(Self { id, notices: Mutex::default(), closed: AtomicBool::new(false) })
    }
}

impl Peer for SimPeer {
    fn id(&self) -> ConnectionId {
        ConnectionId(self.id)
    }

    fn remote_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 20_000 + (self.id % 40_000) as u16))
    }

    fn local_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 10_911))
    }

    fn notify(&self, request: Command) -> bool {
        lock(&self.notices).push(request);
        !self.closed.load(Ordering::SeqCst)
    }

    fn call(&self, _: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        Box::pin(std::future::ready(Err(PeerError::Timeout(timeout_ms))))
    }

    fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }
}

struct Sent {
    arrives: Millis,
    request: Command,
    answer: Option<Sender<Command>>,
}

/// Both ends of a connection. The client's end has `requests`.
pub struct Connection {
    peer: Arc<SimPeer>,
    to_client: Sender<Command>,
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// The broker is down.
    Refused,
    /// The connection has ended. The broker may have handled the request.
    Broken,
    /// There was no answer in time. The broker may still handle the request.
    Timeout,
}

impl std::fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Refused => "the broker is down",
            Self::Broken => "the connection broke",
            Self::Timeout => "no answer in time",
        })
    }
}

struct Open {
    process: Rc<Process>,
    requests: Sender<Sent>,
}

/// The master, as clients know it.
pub struct Route {
    master: RefCell<Rc<Machine>>,
}

impl Route {
    pub fn to(machine: &Rc<Machine>) -> Rc<Self> {
        Rc::new(Self { master: RefCell::new(machine.clone()) })
    }

    pub fn master(&self) -> Rc<Machine> {
        self.master.borrow().clone()
    }

    pub fn set_master(&self, machine: &Rc<Machine>) {
        *self.master.borrow_mut() = machine.clone();
    }
}

/// A client's end of a connection. It connects again if necessary.
pub struct Link {
    world: World,
    route: Rc<Route>,
    open: RefCell<Option<Open>>,
    notices: RefCell<Option<Receiver<Command>>>,
    connected: Signal,
    /// The longest delay of a message, in milliseconds.
    latency_ms: i64,
}

impl Link {
    pub fn new(route: &Rc<Route>) -> Rc<Self> {
        let world = route.master().world.clone();
        let latency_ms = if world.one_in(4) { 40 } else { 3 };
        Rc::new(Self {
            world,
            route: route.clone(),
            open: RefCell::default(),
            notices: RefCell::default(),
            connected: Signal::default(),
            latency_ms,
        })
    }

    /// Sends a request. The answer comes through the returned receiver.
    fn send(&self, request: Command) -> Option<Receiver<Command>> {
        let machine = self.route.master();
        let process = machine.process()?;
        let mut open = self.open.borrow_mut();
        let is_current = open.as_ref().is_some_and(|open| Rc::ptr_eq(&open.process, &process));
        if !is_current {
            *open = Some(self.connect(&machine, process));
        }
        let (answer, answered) = channel();
        let answer = (!request.is_one_way()).then_some(answer);
        let arrives = self.world.now().plus(self.world.between(0, self.latency_ms));
        open.as_ref()?.requests.send(Sent { arrives, request, answer });
        Some(answered)
    }

    fn connect(&self, machine: &Rc<Machine>, process: Rc<Process>) -> Open {
        let (requests, sent) = channel();
        let (to_client, notices) = channel();
        *self.notices.borrow_mut() = Some(notices);
        self.connected.give();
        let peer = SimPeer::new(&self.world);
        let connection = Rc::new(Connection { peer, to_client });
        process.connections.borrow_mut().push(connection.clone());
        let served = serve(machine.clone(), process.clone(), connection, sent);
        self.world.spawn(process.owner, served);
        Open { process, requests }
    }

    pub async fn call(&self, request: Command, timeout_ms: i64) -> Result<Command, NoAnswer> {
        let Some(answered) = self.send(request) else {
            self.world.sleep(1).await;
            return Err(NoAnswer::Refused);
        };
        match self.world.within(timeout_ms, answered.next()).await {
            Some(Some(answer)) => Ok(answer),
            Some(None) => Err(NoAnswer::Broken),
            None => Err(NoAnswer::Timeout),
        }
    }

    pub fn world(&self) -> &World {
        &self.world
    }

    pub fn has_planted(&self, fault: Planted) -> bool {
        self.route.master().planted == Some(fault)
    }

    /// Sends a one-way request.
    pub fn tell(&self, request: Command) {
        let _ = self.send(request.one_way());
    }

    /// The next request from the broker to this client.
    pub async fn notice(&self) -> Command {
        loop {
            let notices = self.notices.borrow_mut().take();
            let Some(notices) = notices else {
                self.connected.wait().await;
                continue;
            };
            if let Some(next) = notices.next().await {
                self.notices.borrow_mut().get_or_insert(notices);
                return next;
            }
        }
    }
}

impl Process {
    /// Sends the broker's requests to clients.
    pub fn deliver_notices(&self) {
        for connection in &*self.connections.borrow() {
            let mut notices = lock(&connection.peer.notices);
            for notice in notices.drain(..) {
                connection.to_client.send(notice);
            }
        }
    }
}

/// The broker's end of a connection.
async fn serve(
    machine: Rc<Machine>,
    process: Rc<Process>,
    connection: Rc<Connection>,
    sent: Receiver<Sent>,
) {
    let world = machine.world.clone();
    while let Some(Sent { arrives, mut request, answer }) = sent.next().await {
        world.sleep_until(arrives).await;
        let peer: Arc<dyn Peer> = connection.peer.clone();
        let before = process.marks();
        machine.disk.set_time(world.now());
        let code = request.code;
        let outcome = match machine.planted.and_then(|planted| planted.receive(&mut request)) {
            Some(answer) => Outcome::Reply(answer),
            None => process.broker.clone().serve(&peer, request, world.now()),
        };
        // Sometimes the rest of a round is left to the background work.
        if !world.one_in(4) {
            process.broker.round_ended();
        }
        let waits = !matches!(outcome, Outcome::Reply(_));
        finish(&machine, &process, code, outcome, answer);
        process.deliver_notices();
        process.tell(before, waits);
        machine.look_at_disk();
        if world.is_dead(process.owner) {
            return;
        }
    }
    process.broker.closed(connection.peer.id(), world.now());
    process.connections.borrow_mut().retain(|other| !Rc::ptr_eq(other, &connection));
    process.deliver_notices();
}

/// Completes a request and sends the answer.
fn finish(
    machine: &Rc<Machine>,
    process: &Rc<Process>,
    code: i32,
    mut outcome: Outcome,
    answer: Option<Sender<Command>>,
) {
    let (machine, process) = (machine.clone(), process.clone());
    let (world, owner) = (machine.world.clone(), process.owner);
    let task = async move {
        let mut reply = loop {
            match outcome {
                Outcome::Reply(reply) => break reply,
                Outcome::Later(later) => break later.await,
                Outcome::Blocking(work) => {
                    if machine.world.one_in(4) {
                        machine.world.sleep(machine.world.between(1, 5)).await;
                    }
                    let before = process.marks();
                    machine.disk.set_time(machine.world.now());
                    outcome = work();
                    let waits = matches!(outcome, Outcome::Later(_));
                    process.deliver_notices();
                    process.tell(before, waits);
                    machine.look_at_disk();
                    if machine.world.is_dead(process.owner) {
                        return;
                    }
                }
            }
        };
        if let Some(planted) = machine.planted {
            planted.answer(code, &mut reply);
        }
        machine.world.sleep(machine.world.between(0, 2)).await;
        if let Some(answer) = answer {
            answer.send(reply);
        }
    };
    world.spawn(owner, task);
}
