//! Name servers, which run the real code ([`skua_namesrv`]), and the registrations of brokers.
//! [`register`] replaces the tasks of `skua/src/role/registration.rs`.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use skua_config::Role;
use skua_namesrv::{Files, Namesrv, NamesrvOptions, Outbound};
use skua_protocol::body::RouteData;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::GetRouteInfoByTopic;
use skua_protocol::service::{Outcome, Peer, Service};
use skua_protocol::{Command, json};

use crate::machine::{Machine, OPERATOR, Process, load_settings};
use crate::planted::Planted;
use crate::wire::SimPeer;
use crate::world::World;

/// Milliseconds between two registrations of all topics (`registerNameServerPeriod`).
const PERIOD_MS: i64 = 30_000;
/// Milliseconds until a broker repeats a registration that has failed.
const RETRY_MS: i64 = 200;

/// A name server's machine.
pub struct NameServer {
    world: World,
    running: RefCell<Option<Arc<Namesrv>>>,
    /// The connection of all clients.
    clients: Arc<dyn Peer>,
}

/// The simulated name servers store nothing and call no broker.
struct Nothing;

impl Files for Nothing {
    fn read(&self, _: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn write(&self, _: &str, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

impl Outbound for Nothing {
    fn one_way(&self, _: &str, _: Command) {}
}

impl NameServer {
    pub fn new(world: &World) -> Rc<Self> {
        let clients = SimPeer::new(world);
        let server = Self { world: world.clone(), running: RefCell::default(), clients };
        server.start();
        Rc::new(server)
    }

    /// Starts the name server if it does not run. It knows no broker then.
    pub fn start(&self) {
        self.running.borrow_mut().get_or_insert_with(|| {
            let options = NamesrvOptions {
                settings: load_settings(Role::NameServer, String::new()).expect("the defaults"),
                files: Arc::new(Nothing),
                outbound: Arc::new(Nothing),
                now: self.world.now(),
            };
            Arc::new(Namesrv::new(options).expect("there is no file to read"))
        });
    }

    pub fn kill(&self) {
        self.running.take();
    }

    /// The answer to a request; `None` if the name server is down or refuses.
    fn ask(&self, peer: &Arc<dyn Peer>, request: Command) -> Option<Command> {
        let namesrv = self.running.borrow().clone()?;
        namesrv.run_due(self.world.now());
        let mut outcome = namesrv.serve(peer, request, self.world.now());
        loop {
            match outcome {
                Outcome::Reply(answer) => return Some(answer).filter(|answer| answer.code == 0),
                Outcome::Blocking(work) => outcome = work(),
                Outcome::Later(_) => unreachable!("a name server waits for nothing"),
            }
        }
    }

    /// The address of the master in the topic's route.
    pub fn master_of(&self, topic: &str) -> Option<String> {
        let header = GetRouteInfoByTopic { topic: topic.into(), ..GetRouteInfoByTopic::default() };
        let answer = self.ask(&self.clients, Command::request(&header))?;
        let mut route: RouteData = json::from_slice(&answer.body).ok()?;
        route.broker_datas.pop()?.broker_addrs.remove(&MASTER_ID)
    }

    /// Handles the end of a broker's process. After a power cut nobody calls this, because the
    /// connection stays open.
    pub fn broker_ends(self: &Rc<Self>, process: &Process, in_order: bool) {
        let farewell = in_order.then(|| Command::request(&process.broker.unregistration()));
        let (server, peer) = (self.clone(), process.as_client.clone());
        self.world.spawn(OPERATOR, async move {
            if let Some(farewell) = farewell {
                server.ask(&peer, farewell);
            }
            // The broker may have started again before the name server notices the end.
            server.world.sleep(server.world.between(0, 100)).await;
            if let Some(namesrv) = &*server.running.borrow() {
                namesrv.closed(peer.id(), server.world.now());
            }
        });
    }
}

/// Registers the broker at its start, after each change, and periodically.
pub async fn register(machine: Rc<Machine>, process: Rc<Process>) {
    let world = &machine.world;
    let mut wants_all = true;
    let mut told = None;
    let mut all_due = world.now();
    loop {
        let registration = if wants_all || world.now() >= all_due {
            all_due = world.now().plus(world.paced(PERIOD_MS));
            Some(process.broker.registration())
        } else {
            process.broker.changes()
        };
        wants_all = false;
        for (server, registration) in machine.name_servers.iter().zip(registration.iter().cycle()) {
            world.sleep(world.between(0, 3)).await;
            let request =
                Command::request(&registration.header).with_body(registration.body.clone());
            match server.ask(&process.as_client, request) {
                Some(answer) => process.broker.registered(&answer.body, world.now()),
                None => wants_all = true,
            }
        }
        drop(told);
        while machine.planted == Some(Planted::RegistersOnce) {
            process.wants_to_register().await;
        }
        let pause_ms = if wants_all { RETRY_MS } else { all_due.since(world.now()) };
        told = world.within(pause_ms, process.wants_to_register()).await;
    }
}
