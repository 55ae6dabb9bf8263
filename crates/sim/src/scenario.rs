//! Directed scenarios: a test starts servers, causes faults and sends requests, step by step.
//!
//! A scenario is plain code without `await`. Simulated time passes only inside the calls that wait
//! for something, such as a request or [`Scenario::until`]. The seed decides the order of the
//! servers' tasks and the delays of the network.
//!
//! ```
//! skua_sim::scenario::scenario(|sim| {
//!     let [master, slave] = sim.pair("SYNC_MASTER", "");
//!     master.send_many("orders", 3, 100);
//!     master.kill();
//!     sim.until("the messages at the slave", || slave.max_offset("orders") == Some(3));
//! });
//! ```
//!
//! A failed scenario prints the last log lines of its servers. `SEED=n` repeats it and prints all
//! lines. `SEEDS=n` runs more seeds.

mod clients;
mod controllers;
mod proxy;
mod raft;
mod requests;
mod scale;
mod server;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_config::ServerRole;
use skua_protocol::{Command, Millis};

use crate::bucket::ObjectStores;
use crate::history::History;
use crate::logs;
use crate::machine::{Machine, SimEnvironment, ip, port_of};
use crate::network::Network;
use crate::process::Process;
use crate::wire::{ConnectionPool, ListenerRegistry, SimCallError};
use crate::world::SimExecutor;
pub use clients::{Producer, TransactionProducer};
pub use controllers::ControllerCluster;
pub use proxy::Proxy;
pub use raft::RaftGroup;
pub use requests::{PoppedMessage, body_of, message, pull, request};
pub use server::{FileContents, Server};

/// The number of seeds of each scenario.
const SEED_COUNT: u64 = 3;
/// The longest wait for a condition, and the pause between two looks at it.
const WAIT_TIMEOUT_MS: i64 = 60_000;
const POLL_INTERVAL_MS: i64 = 50;
/// Bytes of a file of the commit log.
pub const LOG_FILE_BYTES: u64 = 1 << 17;
/// The number of the clients' host.
const CLIENT_HOST_ID: u8 = 200;

/// The keys of all brokers. Files are small, because the simulated disk keeps them in memory.
const BROKER_CONF: &str = "\
brokerName=broker-a
storePathRootDir=/store
storePathCommitLog=/store/commitlog
mappedFileSizeConsumeQueue=4000
mappedFileSizeTimerLog=5216
maxHashSlotNum=100
maxIndexNum=1000
maxMessageSize=65536
cleanFileForciblyEnable=false
";

/// The keys that make a broker the slave of a pair.
pub const SLAVE_CONF: &str = "brokerRole=SLAVE brokerId=1";

/// Runs a scenario with a few seeds.
pub fn scenario(steps: impl Fn(&Scenario) + Sync) {
    skua_seeds::each(SEED_COUNT, |seed| {
        let _logs = logs::record();
        let sim = Scenario::new(seed);
        steps(&sim);
        sim.0.machines.take().iter().for_each(|(_, machine)| machine.remove());
        sim.world().end();
    });
}

/// All clones are the same scenario.
#[derive(Clone)]
pub struct Scenario(Rc<ScenarioState>);

struct ScenarioState {
    site: SimEnvironment,
    machines: RefCell<Vec<(ServerRole, Rc<Machine>)>>,
    /// The process that sends all requests.
    client: Rc<Process>,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let world = SimExecutor::new(seed, 1);
        let (history, ports) = (History::new(&world), ListenerRegistry::new(Network::new(&world)));
        let site = SimEnvironment { world, history, ports, planted: None };
        let client = Process::new(&site.host(CLIENT_HOST_ID));
        Self(Rc::new(ScenarioState { site, machines: RefCell::default(), client }))
    }

    pub fn world(&self) -> &SimExecutor {
        &self.0.site.world
    }

    pub fn object_stores(&self) -> &ObjectStores {
        &self.0.site.ports.object_stores
    }

    /// Adds this many milliseconds to the delay of each packet.
    pub fn set_distance(&self, ms: i64) {
        self.0.site.ports.network.set_distance(ms);
    }

    pub fn now(&self) -> Millis {
        self.world().now()
    }

    pub fn sleep(&self, ms: i64) {
        self.world().run_until(self.now().plus(ms), || false);
    }

    /// Waits until the condition holds. Panics with `what` after a minute.
    #[track_caller]
    pub fn until(&self, what: &str, holds: impl FnMut() -> bool) {
        self.within(WAIT_TIMEOUT_MS, what, holds);
    }

    /// Like [`until`](Self::until), if the time limit is part of the promise.
    #[track_caller]
    pub fn within(&self, ms: i64, what: &str, mut holds: impl FnMut() -> bool) {
        let end = self.now().plus(ms);
        while !holds() {
            assert!(self.now() < end, "not within {ms} ms: {what}");
            self.sleep(POLL_INTERVAL_MS);
        }
    }

    /// Waits until `probe` returns a value.
    #[track_caller]
    pub fn wait_for<T>(&self, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
        let mut value = None;
        self.until(what, || {
            value = probe();
            value.is_some()
        });
        value.expect("the wait ends with a value")
    }

    /// Runs a client in the background, until its future or the scenario ends.
    pub fn spawn(&self, client: impl Future<Output = ()> + 'static) {
        self.0.client.spawn(client);
    }

    /// Lets time pass until the future is ready.
    fn block_on<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> T {
        self.world().finish(100 * WAIT_TIMEOUT_MS, future).expect("each request has a time limit")
    }

    fn pool(&self, notices: impl Fn(Command) + 'static) -> ConnectionPool {
        let ScenarioState { site, client, .. } = &*self.0;
        ConnectionPool::new(&site.ports, client, client.endpoint(None), notices)
    }

    /// Sends a request on a connection of its own. This is for clients in the background.
    pub async fn call(
        &self,
        to: SocketAddr,
        request: Command,
        ms: i64,
    ) -> Result<Command, SimCallError> {
        let pool = self.pool(drop);
        let connection = pool.connection(to, ms).await?;
        pool.call_on(&connection, request, ms).await
    }

    /// The address that the `nth` of the next servers gets, with this port.
    fn next_addr(&self, nth: usize, port: u16) -> SocketAddr {
        (ip((1 + self.0.machines.borrow().len() + nth) as u8), port).into()
    }

    /// The value of `dLegerPeers` for the next servers.
    fn next_peers(&self, count: usize, port: u16) -> String {
        let peers = (0..count).map(|nth| format!("n{nth}-{}", self.next_addr(nth, port)));
        peers.collect::<Vec<_>>().join(";")
    }

    fn servers(&self, role: ServerRole) -> Vec<Server> {
        let machines = self.0.machines.borrow();
        let of_role = machines.iter().filter(|(own, _)| *own == role);
        of_role.map(|(_, machine)| Server::new(self, machine)).collect()
    }

    fn addrs(&self, role: ServerRole) -> String {
        let addrs = self.servers(role).into_iter().map(|server| server.addr().to_string());
        addrs.collect::<Vec<_>>().join(";")
    }

    /// Starts a server on a new machine, and does not wait for it.
    fn launch(&self, role: ServerRole, conf: String, keys: &str) -> Server {
        let number = 1 + self.0.machines.borrow().len() as u8;
        let machine = Machine::new(&self.0.site, role, &ip(number).to_string(), number, conf);
        self.0.machines.borrow_mut().push((role, machine.clone()));
        let server = Server::new(self, &machine);
        server.set(keys);
        server.launch();
        server
    }

    /// Starts a name server. Brokers that start later register there.
    pub fn name_server(&self) -> Server {
        let server = self.launch(ServerRole::NameServer, String::new(), "");
        self.until("the name server", || server.routes().is_some());
        server
    }

    /// The first name server. It is started if there is none.
    pub fn first_name_server(&self) -> Server {
        self.servers(ServerRole::NameServer)
            .into_iter()
            .next()
            .unwrap_or_else(|| self.name_server())
    }

    /// Starts a broker with these keys (see [`Server::set`]), and does not wait for it.
    pub fn launch_broker(&self, keys: &str) -> Server {
        self.first_name_server();
        let own = self.next_addr(0, port_of(ServerRole::Broker)).ip();
        let conf = format!(
            "{BROKER_CONF}mappedFileSizeCommitLog={LOG_FILE_BYTES}\nbrokerIP1={own}\nbrokerIP2={own}\n\
             namesrvAddr={}\n",
            self.addrs(ServerRole::NameServer)
        );
        self.launch(ServerRole::Broker, conf, keys)
    }

    /// Starts a broker, and waits until the name server knows it.
    #[track_caller]
    pub fn broker(&self, keys: &str) -> Server {
        let broker = self.launch_broker(keys);
        broker.start();
        broker
    }

    /// Starts a master with this `brokerRole`, and its slave. Both get the keys.
    #[track_caller]
    pub fn pair(&self, role: &str, keys: &str) -> [Server; 2] {
        let master = self.broker(&format!("{keys} brokerRole={role}"));
        let slave = self.broker(&format!("{keys} {SLAVE_CONF}"));
        master.wait_followed();
        [master, slave]
    }

    /// Waits until these brokers have the same commit log, byte by byte.
    #[track_caller]
    pub fn wait_same_logs<'a>(&self, brokers: impl IntoIterator<Item = &'a Server>) {
        let brokers: Vec<_> = brokers.into_iter().collect();
        self.until("the same log at all brokers", || {
            let first = brokers[0].log();
            !first.is_empty() && brokers[1..].iter().all(|broker| broker.log() == first)
        });
    }

    /// Drops all packets between two servers, until [`heal_network`](Self::heal_network).
    pub fn cut(&self, one: &Server, other: &Server) {
        let (network, ips) = (&self.0.site.ports.network, [one, other].map(|it| it.addr().ip()));
        network.cut(ips[0], ips[1], 100 * WAIT_TIMEOUT_MS);
        network.cut(ips[1], ips[0], 100 * WAIT_TIMEOUT_MS);
    }

    /// Drops all later requests of a server with this code, as a proxy does that has lost one connection.
    pub fn drop_requests(&self, from: &Server, code: skua_protocol::RequestCode) {
        self.0.site.ports.dropped.borrow_mut().insert((from.addr().ip(), code as i32));
    }

    /// Lets `ms` milliseconds pass, and returns each request code that the server has got, with its count.
    pub fn count_requests(&self, at: &Server, ms: i64) -> Vec<(i32, usize)> {
        let received = &self.0.site.ports.received;
        received.take();
        self.sleep(ms);
        let own = received.take().into_iter().filter(|((to, _), _)| *to == at.addr());
        own.map(|((_, code), count)| (code, count)).collect()
    }

    /// Changes all later answers of all servers.
    pub fn forge_answers(&self, forge: fn(&mut Command)) {
        self.0.site.ports.forge.set(Some(forge));
    }

    /// Lets DNS answer this name with the host that has this number. The first server has the number 1.
    pub fn set_name(&self, name: &str, host: u8) {
        self.0.site.ports.network.set_name(name, ip(host));
    }

    pub fn heal_network(&self) {
        self.0.site.ports.network.heal();
    }
}
