//! The servers with their clients, and the operator who causes and repairs faults.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use skua_broker::Role;
use skua_protocol::body::RouteData;
use skua_protocol::names::{AUTO_CREATE_TOPIC, MASTER_ID, RETRY_PREFIX};
use skua_protocol::request::{
    AuthCreateUser, AuthGetUser, ControllerElectMaster, GetRouteInfoByTopic, HandOver, RaftControl,
};
use skua_protocol::{Command, json};
use skua_store::disk::{Crash, Faults};
use skua_store::{Disk, Worker};

use crate::client::admin::Admin;
use crate::client::link::Route;
use crate::client::{Client, nasty, pop, producer, push, witness};
use crate::history::{History, What};
use crate::machine::{Machine, QUEUES_MAX, Site};
use crate::plan::{Brokers, ConsumeMode, DELAY_LEVELS, Fault, Group, Plan};
use crate::planted::Planted;
use crate::servers::Servers;
use crate::world::{OPERATOR, World};

/// The topic that is created and deleted again and again.
const SHORT_LIVED: &str = "Short";
/// The number of the clients' host.
const CLIENTS: u8 = 200;
/// The most milliseconds between two questions of clients to a name server.
const ROUTE_MS: i64 = 3000;
/// Milliseconds between two looks of the operator at the brokers.
const LOOK_MS: i64 = 3000;

pub struct Cluster {
    pub servers: Servers,
    route: Rc<Route>,
    /// The operator's tools.
    tools: Rc<Client>,
    plan: Plan,
    members: RefCell<Vec<Rc<Member>>>,
    /// True when producers must send no new messages.
    pub sending_ends: Rc<Cell<bool>>,
    pub is_ready: Cell<bool>,
    /// A fault is going on whose end the checker must see.
    pub is_in_long_fault: Cell<bool>,
    is_moving_lead: Cell<bool>,
}

impl Cluster {
    pub fn new(site: &Site, plan: &Plan) -> Rc<Self> {
        let servers = Servers::new(site, plan);
        let master = Cell::new(servers.brokers[0].addr());
        let route = Rc::new(Route { site: site.clone(), host: site.host(CLIENTS), master });
        Rc::new(Self {
            servers,
            tools: Client::new(&route),
            route,
            plan: plan.clone(),
            members: RefCell::default(),
            sending_ends: Rc::default(),
            is_ready: Cell::new(false),
            is_in_long_fault: Cell::new(false),
            is_moving_lead: Cell::new(false),
        })
    }

    fn world(&self) -> &World {
        &self.route.site.world
    }

    fn note(&self, what: What) {
        self.route.site.history.note(what);
    }

    fn broker_addrs(&self) -> Vec<SocketAddr> {
        self.servers.brokers.iter().map(|machine| machine.addr()).collect()
    }

    /// The master in a topic's route at one name server.
    fn master_at(&self, name_server: &Machine, topic: &str) -> Option<SocketAddr> {
        let header = GetRouteInfoByTopic { topic: topic.into(), ..GetRouteInfoByTopic::default() };
        let answer =
            self.tools.link.pool.call_at_once(name_server.addr(), Command::request(&header))?;
        let mut route: RouteData = json::from_slice(&answer.body).ok()?;
        route.broker_datas.pop()?.broker_addrs.remove(&MASTER_ID)?.parse().ok()
    }

    /// Keeps the route of the clients up to date. They keep an old route if they get no new one.
    async fn follow_master(self: Rc<Self>) {
        let world = self.world();
        loop {
            world.sleep(world.paced(world.between(10, ROUTE_MS))).await;
            let name_server = world.pick(&self.servers.name_servers);
            if let Some(master) = self.master_at(&name_server, AUTO_CREATE_TOPIC) {
                self.route.master.set(master);
            }
        }
    }

    /// Does what the errors of brokers tell an operator to do.
    async fn look_after_brokers(self: Rc<Self>) {
        let brokers = &self.servers.brokers;
        loop {
            self.world().sleep(LOOK_MS).await;
            for machine in brokers {
                let link = machine.running().and_then(|running| running.broker.link_to_master());
                if link.and_then(|link| link.trouble).is_some_and(|text| text.contains("`touch ")) {
                    let _ = machine.host.disk.write_whole("/store/filling".as_ref(), b"");
                }
            }
            let log_of_slave = |one: &Rc<Machine>| {
                let running = one.running().filter(|_| is_slave(one))?;
                matches!(running.broker.role(), Role::Slave(_)).then(|| running.store.appended())
            };
            if brokers.iter().all(|one| log_of_slave(one).is_some())
                && let Some(successor) = brokers.iter().max_by_key(|one| log_of_slave(one))
            {
                let role =
                    if self.plan.brokers == Brokers::Pair { "SYNC_MASTER" } else { "ASYNC_MASTER" };
                successor.set_keys(&[("brokerRole", role), ("brokerId", "0")]);
                successor.restart();
            }
        }
    }

    /// Starts the servers, creates the topics and starts all clients.
    pub async fn begin(self: Rc<Self>) {
        let Self { route, plan, .. } = &*self;
        let world = self.world().clone();
        self.servers.all().for_each(Machine::start);
        if plan.brokers != Brokers::Single {
            world.spawn(OPERATOR, self.clone().follow_master());
            world.spawn(OPERATOR, self.clone().look_after_brokers());
        }
        let admin = Admin::new(&self.tools);
        for (topic, queues) in &plan.topics {
            admin.create_topic(topic, *queues).await;
        }
        // A master that is cut off keeps its lease, even if an operator has another one elected.
        let elects = |fault: &Fault| matches!(fault, Fault::LeadMoves | Fault::CrashInMove);
        let is_fenced = plan.promises.has_state_in_log || !plan.faults.iter().any(elects);
        if plan.brokers == Brokers::Group || plan.brokers == Brokers::Controlled && is_fenced {
            let (client, stops) = (Client::new(route), self.sending_ends.clone());
            world.spawn(OPERATOR, witness::ask_for_locks(client, self.broker_addrs(), stops));
        }
        for group in &plan.groups {
            for _ in 0..group.members {
                let member = Member::new(route, group, &plan.topics);
                self.members.borrow_mut().push(member.clone());
                let own = world.clone();
                world.spawn(OPERATOR, async move {
                    own.sleep(member.group.begins_ms).await;
                    member.start();
                });
            }
        }
        let habits = producer::Habits {
            topics: plan.topics.clone(),
            kinds: plan.kinds.clone(),
            pause_ms: plan.pause_ms,
            delay_levels: DELAY_LEVELS.to_vec(),
        };
        let numbers = producer::Numbers::default();
        for _ in 0..plan.producers {
            producer::start(&Client::new(&self.route), &habits, &numbers, &self.sending_ends);
        }
        if plan.has_nasty_client {
            nasty::start(&Client::new(&self.route), &self.sending_ends);
        }
        if plan.has_short_lived_topic {
            let cluster = self.clone();
            let lives = async move { cluster.topic_comes_and_goes(numbers).await };
            world.spawn(OPERATOR, lives);
        }
        self.is_ready.set(true);
    }

    /// Creates a topic, uses it and deletes it, again and again with the same name.
    async fn topic_comes_and_goes(&self, numbers: producer::Numbers) {
        let Self { route, sending_ends, .. } = self;
        let world = self.world();
        // If there are many queues, some get no message before the topic is deleted again.
        let topics = vec![(SHORT_LIVED.to_owned(), world.pick(&[2, QUEUES_MAX]))];
        let group = Group {
            name: "GShort".to_owned(),
            mode: if world.one_in(2) { ConsumeMode::Pop } else { ConsumeMode::Push },
            members: 1,
            fails_one_in: 0,
            begins_ms: 0,
            waits_ms: 0,
        };
        let admin = Admin::new(&Client::new(&self.route));
        let habits = producer::Habits {
            topics: topics.clone(),
            kinds: vec![crate::history::Kind::Plain],
            pause_ms: 300,
            delay_levels: Vec::new(),
        };
        while !sending_ends.get() {
            admin.create_topic(&topics[0].0, topics[0].1).await;
            let member = Member::new(route, &group, &topics);
            member.start();
            let producer = Client::new(&self.route);
            let stops = Rc::new(Cell::new(false));
            producer::start(&producer, &habits, &numbers, &stops);
            world.sleep(world.paced(world.between(500, 8000))).await;
            if sending_ends.get() {
                // The group must still get everything that is in the topic now.
                stops.set(true);
                self.members.borrow_mut().push(member);
                return;
            }
            world.kill(producer.owner);
            member.stop(true);
            // The consumer's last commit must not arrive after the topic was created again.
            world.sleep(100).await;
            admin.delete_topic(&topics[0].0).await;
        }
    }

    /// Causes faults until the task is ended.
    pub async fn fail(self: Rc<Self>) {
        let world = self.world();
        loop {
            world.sleep(world.between(1, 2 * self.plan.fault_every_ms)).await;
            self.deal(world.pick(&self.plan.faults)).await;
        }
    }

    /// Ends all lasting faults and starts everything that has stopped.
    pub fn heal(&self) {
        self.route.site.ports.network.heal();
        self.servers.all().for_each(Machine::heal);
        self.members.borrow().iter().for_each(|member| member.start());
    }

    /// Returns true if all brokers have the same log.
    fn has_one_log(&self) -> bool {
        let end = |machine: &Machine| machine.running().map(|running| running.store.appended());
        self.servers.brokers.iter().all(|machine| end(machine) == end(&self.servers.brokers[0]))
    }

    /// Returns true if all brokers have the same log and the same topics and queues. Consumers then
    /// get the same messages from each of them.
    pub fn is_copied(&self) -> bool {
        let queues = |machine: &Machine| machine.running().map(|running| running.queue_ends());
        let mut others = self.servers.brokers[1..].iter();
        others.len() == 0
            || self.has_one_log() && {
                let first = queues(&self.servers.brokers[0]);
                others.all(|machine| queues(machine) == first)
            }
    }

    /// A topic of the clients for which a name server does not name the master.
    pub fn topic_without_route(&self) -> Option<String> {
        let leads = |machine: &Rc<Machine>| {
            let running = machine.running().filter(|running| running.broker.is_master())?;
            Some((machine.addr(), running.broker.topic_names()))
        };
        let Some((addr, topics)) = self.servers.brokers.iter().find_map(leads) else {
            return Some(self.plan.topics[0].0.clone());
        };
        let is_used = |topic: &String| {
            topic.starts_with(RETRY_PREFIX)
                || topic == SHORT_LIVED
                || self.plan.topics.iter().any(|(name, _)| name == topic)
        };
        let servers = &self.servers.name_servers;
        topics
            .into_iter()
            .filter(is_used)
            .find(|topic| servers.iter().any(|server| self.master_at(server, topic) != Some(addr)))
    }

    /// Causes one fault and then does what an operator would do.
    async fn deal(self: &Rc<Self>, fault: Fault) {
        let world = self.world();
        let master = self.servers.brokers.iter().find(|one| one.addr() == self.route.master.get());
        let machine = match master {
            Some(master) if world.one_in(3) => master.clone(),
            _ => world.pick(&self.servers.brokers),
        };
        let off_ms = world.paced(world.between(10, 3000));
        match fault {
            Fault::Restart => machine.stop().await,
            Fault::KillProcess => machine.crash(Crash::Process),
            Fault::PowerCut => machine.crash(Crash::Power),
            Fault::LongOutage => {
                machine.crash(Crash::Process);
                world.sleep(world.paced(world.between(0, 30_000))).await;
            }
            Fault::OffsetFlips => return self.flip_offsets(&machine).await,
            Fault::UserCreated => return self.create_user_without(&machine).await,
            Fault::CutInCall => {
                let crash = world.pick(&[Crash::Process, Crash::Power]);
                return machine.crash_in(
                    world.below(world.paced(200).max(60) as u64),
                    crash,
                    off_ms,
                );
            }
            Fault::FlushStalls => {
                return machine.hang("flush", world.paced(world.between(500, 8000)));
            }
            Fault::StallThenCut => {
                let ms = world.paced(world.between(500, 8000));
                machine.hang("flush", ms);
                world.sleep(world.between(1, ms)).await;
                machine.crash(Crash::Power);
            }
            Fault::WorkHangs => {
                let threads: Vec<_> =
                    Worker::ALL.iter().map(|worker| worker.name()).chain(["due"]).collect();
                return machine.hang(world.pick(&threads), world.paced(world.between(100, 5000)));
            }
            Fault::DiskFull => {
                let ms = world.paced(world.between(100, 5000));
                self.note(What::DiskFull { machine: machine.name.clone(), ms });
                machine.fail_disk(Some(Faults { no_space: true, ..Faults::default() }));
                world.sleep(ms).await;
                return machine.fail_disk(None);
            }
            Fault::SyncFails => {
                let sync_fails_in = Some(world.below(5));
                self.note(What::SyncFails { machine: machine.name.clone() });
                machine.fail_disk(Some(Faults { sync_fails_in, ..Faults::default() }));
                world.sleep(off_ms).await;
                machine.fail_disk(None);
                if !machine.has_failed() {
                    return;
                }
                machine.stop().await;
            }
            Fault::ConsumerRestarts => {
                let member = world.pick(&self.members.borrow());
                member.stop(world.one_in(2));
                world.sleep(off_ms).await;
                return member.start();
            }
            Fault::CopyLost => {
                let is_copy = match self.plan.brokers {
                    Brokers::Single | Brokers::Controlled => false,
                    Brokers::Pair | Brokers::AsyncPair | Brokers::ActingPair => {
                        let masters = self.servers.brokers.iter().filter(|one| !is_slave(one));
                        is_slave(&machine) && masters.count() == 1 && !self.is_moving_lead.get()
                    }
                    // This member may have the only copy of some messages.
                    Brokers::Group => self.has_one_log(),
                };
                if !is_copy {
                    return;
                }
                machine.lose_store();
            }
            Fault::NameServerRestarts => {
                let server = world.pick(&self.servers.name_servers);
                server.crash(Crash::Process);
                world.sleep(off_ms).await;
                return server.start();
            }
            Fault::ControllerRestarts => {
                let server = world.pick(&self.servers.controllers);
                match world.pick(&[None, Some(Crash::Process), Some(Crash::Power)]) {
                    Some(crash) => server.crash(crash),
                    None => server.stop().await,
                }
                world.sleep(off_ms * world.pick(&[1, 1, 6])).await;
                return server.start();
            }
            Fault::CutOff => {
                let ms = world.paced(world.between(100, 25_000));
                return self.cut_off(&machine, ms);
            }
            Fault::OneWay => {
                let other = world.pick(&self.servers.all().collect::<Vec<_>>());
                let (from, to) = world.pick(&[(&machine, other), (other, &machine)]);
                let ms = world.paced(world.between(100, 15_000));
                self.note(What::CutOff { machine: machine.name.clone(), ms });
                self.note(What::Note(format!("only packets from {} to {}", from.name, to.name)));
                if from.host.ip != to.host.ip {
                    self.route.site.ports.network.cut(from.host.ip, to.host.ip, ms);
                }
                return;
            }
            Fault::Partition => return self.partition(world.between(1000, 70_000)).await,
            Fault::Freeze => return machine.freeze(world.paced(world.between(100, 15_000))),
            Fault::ClockJumps => {
                let ms = world.pick(&[2000, 90_000, 3_600_000]);
                machine.set_clock_error(world.pick(&[ms, ms, -ms]));
                world.sleep(off_ms * 3).await;
                return machine.set_clock_error(0);
            }
            Fault::LeadMoves => return self.move_lead(false),
            Fault::CrashInMove => return self.move_lead(true),
            Fault::AllLosePower => {
                self.servers.brokers.iter().for_each(|machine| machine.crash(Crash::Power));
                world.sleep(off_ms).await;
                return self.servers.brokers.iter().for_each(|machine| machine.start());
            }
            Fault::OffsetsReset => {
                let group = world.pick(&self.plan.groups).name;
                let topic = world.pick(&self.plan.topics).0;
                let back_ms = if world.one_in(2) {
                    Some(world.paced(world.between(0, 20_000)))
                } else {
                    None
                };
                let admin = Admin::new(&Client::new(&self.route));
                return admin.reset_offsets(&group, &topic, back_ms).await;
            }
        }
        world.sleep(off_ms).await;
        machine.start();
    }

    /// Damages the offsets in a file of a broker that is not the master, while no consumer runs.
    async fn flip_offsets(&self, machine: &Rc<Machine>) {
        if machine.running().is_none_or(|running| running.broker.is_master()) {
            return;
        }
        self.members.borrow().iter().for_each(|member| member.stop(true));
        self.world().sleep(3000).await;
        machine.stop().await;
        self.world().sleep(100).await;
        let (disk, path) = (&machine.host.disk, "/store/config/consumerOffset.json".as_ref());
        let content = disk.read_whole(path).ok().flatten().unwrap_or_default();
        if let Some(damaged) = Planted::OffsetsSavedEarly.falsify(path, &content) {
            let _ = disk.write_whole(path, &damaged);
        }
        machine.start();
        self.world().sleep(3000).await;
        self.members.borrow().iter().for_each(|member| member.start());
    }

    /// Creates a user at all brokers but one, which is down. Later asks the master for the user.
    async fn create_user_without(&self, machine: &Rc<Machine>) {
        let (world, link) = (self.world(), &self.tools.link);
        machine.crash(Crash::Process);
        world.sleep(3000).await;
        let username = Some(format!("user{}", world.now().0).into());
        let request = Command::request(&AuthCreateUser { username: username.clone() });
        let request = request.with_body(r#"{"password":"secret","userType":"Normal"}"#);
        let mut is_created = true;
        for other in self.servers.brokers.iter().filter(|other| other.name != machine.name) {
            let answer = link.call_at(other.addr(), request.clone(), 3000).await;
            is_created &= answer.is_ok_and(|answer| answer.code == 0);
        }
        machine.start();
        world.sleep(15_000).await;
        let answer = link.call(Command::request(&AuthGetUser { username }), 3000).await;
        if is_created && answer.is_ok_and(|answer| answer.code == 0 && answer.body.is_empty()) {
            self.note(What::ChangeUndone { change: "a new user".to_owned() });
        }
    }

    /// Drops the packets between a machine and all other servers.
    fn cut_off(&self, machine: &Machine, ms: i64) {
        let (network, own) = (&self.route.site.ports.network, machine.host.ip);
        for other in self.servers.all().map(|other| other.host.ip).filter(|other| *other != own) {
            network.cut(own, other, ms);
            network.cut(other, own, ms);
        }
        self.note(What::CutOff { machine: machine.name.clone(), ms });
    }

    /// Separates all servers of a healthy cluster, and measures when service is back afterwards.
    async fn partition(&self, ms: i64) {
        let (world, brokers) = (self.world(), self.broker_addrs());
        let is_served =
            async |ms| world.within(ms, witness::until_served(&self.tools, &brokers)).await;
        self.is_in_long_fault.set(true);
        self.heal();
        // Earlier faults may still delay threads.
        world.sleep(8000).await;
        if is_served(30_000).await.is_some() && !self.is_moving_lead.get() {
            self.servers.all().for_each(|machine| self.cut_off(machine, ms));
            world.sleep(ms).await;
            let ended = world.now();
            is_served(120_000).await;
            self.note(What::ServiceBack { ms: world.now().since(ended) });
        }
        self.is_in_long_fault.set(false);
    }

    /// Moves the role of master with the command of the mode. Other faults may happen meanwhile.
    fn move_lead(self: &Rc<Self>, crashes: bool) {
        let (world, brokers) = (self.world(), &self.servers.brokers);
        let leads = |one: &&Rc<Machine>| one.running().is_some_and(|it| it.broker.is_master());
        let (Some(from), nth) = (brokers.iter().find(leads), world.below(brokers.len() as u64))
        else {
            return;
        };
        let to = brokers[nth as usize].clone();
        let Some(id) = to.running().map(|running| running.broker.role().id()) else { return };
        if id == MASTER_ID || self.is_moving_lead.replace(true) {
            return;
        }
        let (addr, request) = match self.plan.brokers {
            Brokers::Group => {
                let asked =
                    RaftControl { action: "transfer".into(), id: Some(nth as _), address: None };
                (from.addr(), Command::request(&asked))
            }
            Brokers::Controlled => {
                let asked = ControllerElectMaster {
                    cluster_name: "DefaultCluster".into(),
                    broker_name: "broker-a".into(),
                    broker_id: id,
                    designate_elect: true,
                    invoke_time: None,
                };
                (world.pick(&self.servers.controllers).addr(), Command::request(&asked))
            }
            _ => {
                let slave_address = to.addr().to_string().into();
                let asked = HandOver { broker_id: id, slave_address, timeout_millis: Some(3000) };
                (from.addr(), Command::request(&asked))
            }
        };
        self.note(What::LeadMoves { to: to.name.clone() });
        if crashes {
            let crash = world.pick(&[Crash::Process, Crash::Process, Crash::Power]);
            world.pick(&[from, &to]).crash_in(world.below(40), crash, world.pick(&[10, 10, 2000]));
        }
        let cluster = self.clone();
        world.spawn(OPERATOR, async move {
            // Sometimes the operator ends the command at once.
            let (tool, ms) =
                (Client::new(&cluster.route), cluster.world().pick(&[60_000, 60_000, 10]));
            let answer = tool.link.call_at(addr, request, ms).await;
            let said = answer.map(|answer| answer.remark.unwrap_or("done".into()).to_string());
            cluster.note(What::Note(format!("the move ends: {said:?}")));
            cluster.is_moving_lead.set(false);
        });
    }
}

fn is_slave(machine: &Machine) -> bool {
    machine.key("brokerRole").as_deref() == Some("SLAVE")
}

/// A member of a group. It is one consumer at a time, which can be replaced.
struct Member {
    route: Rc<Route>,
    history: History,
    group: Group,
    topics: Vec<(String, i32)>,
    running: RefCell<Option<Running>>,
}

/// The consumer is `Some` if the group uses push or pull consumers.
type Running = (Rc<Client>, Option<Rc<push::PushConsumer>>);

impl Member {
    fn new(route: &Rc<Route>, group: &Group, topics: &[(String, i32)]) -> Rc<Self> {
        Rc::new(Self {
            route: route.clone(),
            history: route.site.history.clone(),
            group: group.clone(),
            topics: topics.to_vec(),
            running: RefCell::default(),
        })
    }

    fn start(&self) {
        if self.running.borrow().is_some() {
            return;
        }
        let client = Client::new(&self.route);
        let (group, number) = (self.group.name.clone(), client.number);
        self.history.note(What::MemberStarts { group, client: number });
        let (group, topics) = (self.group.name.clone(), self.topics.clone());
        let fails_one_in = self.group.fails_one_in;
        let consumer = match self.group.mode {
            mode @ (ConsumeMode::Push | ConsumeMode::Pull | ConsumeMode::OwnOffsets) => {
                let waits_ms = client.world.paced(self.group.waits_ms);
                let (is_pull, keeps_offsets) =
                    (mode != ConsumeMode::Push, mode == ConsumeMode::OwnOffsets);
                let habits = push::Habits {
                    group,
                    topics,
                    is_pull,
                    keeps_offsets,
                    fails_one_in,
                    waits_ms,
                    work_ms: 5,
                };
                Some(push::PushConsumer::start(&client, &habits))
            }
            ConsumeMode::Pop => {
                let habits = pop::Habits {
                    group,
                    topics,
                    invisible_ms: client.world.paced(10_000),
                    forgets_one_in: fails_one_in,
                    work_ms: 5,
                };
                pop::start(&client, &habits);
                None
            }
        };
        *self.running.borrow_mut() = Some((client, consumer));
    }

    fn stop(&self, in_order: bool) {
        let Some((client, consumer)) = self.running.borrow_mut().take() else { return };
        let (group, number) = (self.group.name.clone(), client.number);
        self.history.note(What::MemberEnds { group, client: number, in_order });
        match consumer.filter(|_| in_order) {
            Some(consumer) => consumer.stop(),
            None => client.world.kill(client.owner),
        }
    }
}
