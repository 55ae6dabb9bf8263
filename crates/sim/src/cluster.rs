//! The servers with their clients.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use skua_checker::{Anomaly, ClusterConfig, EventKind, MessageKind, Mode};
use skua_config::Settings;
use skua_protocol::body::RouteData;
use skua_protocol::names::{AUTO_CREATE_TOPIC, MASTER_ID, RETRY_PREFIX};
use skua_protocol::request::GetRouteInfoByTopic;
use skua_protocol::{Command, json};

use crate::client::admin::AdminClient;
use crate::client::link::ClientRoute;
use crate::client::tenant::{SCRATCH_TOPIC, Tenant};
use crate::client::{
    Client, auditor, grpc, grpc_push, nasty, pop, producer, push, reply, tables, witness,
};
use crate::history::History;
use crate::machine::{Machine, QUEUES_MAX, RunningBroker, SimEnvironment, ip};
use crate::network::Network;
use crate::plan::{
    BrokerTopology, ConsumeMode, Fault, Feature, FlushMode, GroupPlan, SimulationPlan,
};
use crate::servers::{SUCCESSOR_HOST, Servers};
use crate::tiered;
use crate::wire::ListenerRegistry;
use crate::world::{OPERATOR_TASK_OWNER, SimExecutor};

/// The topic that is created and deleted again and again.
const SHORT_LIVED_TOPIC: &str = "Short";
/// The number of the clients' host.
const CLIENT_HOST_ID: u8 = 200;

pub(crate) struct Cluster {
    pub servers: Servers,
    /// The route of remoting clients, and that of gRPC clients.
    pub route: Rc<ClientRoute>,
    pub to_proxy: Option<Rc<ClientRoute>>,
    /// The operator's tools.
    pub tools: Rc<Client>,
    pub plan: SimulationPlan,
    pub config: ClusterConfig,
    pub members: RefCell<Vec<Rc<GroupMember>>>,
    /// True when producers must send no new messages.
    pub sending_ends: Rc<Cell<bool>>,
    pub is_ready: Cell<bool>,
    pub numbers: producer::MessageIdGenerator,
}

impl Cluster {
    pub(crate) fn new(plan: &SimulationPlan) -> Rc<Self> {
        let world = SimExecutor::new(plan.seed, plan.pace);
        let (history, ports) = (History::new(&world), ListenerRegistry::new(Network::new(&world)));
        let site = &SimEnvironment { world, history, ports, planted: plan.planted };
        let servers = Servers::new(site, plan);
        let master = Cell::new(servers.brokers()[0].addr());
        let route =
            Rc::new(ClientRoute { site: site.clone(), host: site.host(CLIENT_HOST_ID), master });
        Rc::new(Self {
            to_proxy: servers.proxy.as_ref().map(|proxy| route.to(proxy.addr())),
            config: checker_config(plan, &servers),
            servers,
            tools: Client::new(&route),
            route,
            plan: plan.clone(),
            members: RefCell::default(),
            sending_ends: Rc::default(),
            is_ready: Cell::new(false),
            numbers: producer::MessageIdGenerator::default(),
        })
    }

    pub(crate) fn world(&self) -> &SimExecutor {
        &self.route.site.world
    }

    pub(crate) fn history(&self) -> &History {
        &self.route.site.history
    }

    /// Frees the memory at the end of a run.
    pub(crate) fn end(&self) {
        self.servers.end();
        self.world().end();
    }

    /// Returns when the topics exist and the clients have started.
    pub(crate) async fn until_ready(&self) {
        while !self.is_ready.get() {
            self.world().sleep(20).await;
        }
    }

    pub(crate) fn note(&self, what: EventKind) {
        self.route.site.history.note(what);
    }

    pub(crate) fn broker_addrs(&self) -> Vec<SocketAddr> {
        self.servers.brokers().iter().map(|machine| machine.addr()).collect()
    }

    /// The masters in a topic's route at one name server.
    fn masters_at(&self, name_server: &Machine, topic: &str) -> Vec<SocketAddr> {
        let header = GetRouteInfoByTopic { topic: topic.into(), ..GetRouteInfoByTopic::default() };
        let answer =
            self.tools.link.pool.call_at_once(name_server.addr(), Command::request(&header));
        let route = answer.and_then(|answer| json::from_slice::<RouteData>(&answer.body).ok());
        let brokers = route.into_iter().flat_map(|route| route.broker_datas);
        brokers.filter_map(|broker| broker.broker_addrs.get(&MASTER_ID)?.parse().ok()).collect()
    }

    /// Keeps the route of the clients up to date. They keep an old route if they get no new one.
    async fn follow_master(self: Rc<Self>) {
        let world = self.world();
        loop {
            world.sleep(world.between(1, self.plan.route_refresh_ms())).await;
            let name_server = world.pick(&self.servers.name_servers);
            let mut masters = self.masters_at(&name_server, AUTO_CREATE_TOPIC).into_iter();
            if let Some(master) = masters.rfind(|master| master.ip() != ip(SUCCESSOR_HOST)) {
                self.route.master.set(master);
            }
        }
    }

    /// Starts the servers, creates the topics and starts all clients.
    pub(crate) async fn begin(self: Rc<Self>) {
        let Self { route, plan, .. } = &*self;
        let world = self.world().clone();
        if !self.replicas().is_empty() {
            world.spawn(OPERATOR_TASK_OWNER, self.clone().follow_master());
        }
        if plan.has(Feature::ExpiredStart) {
            self.expire_first_files().await;
        }
        self.servers.all().iter().for_each(Machine::start);
        let mut masters = vec![route.clone()];
        if plan.brokers == BrokerTopology::Proxied {
            masters.push(route.to(self.broker_addrs()[1]));
        }
        if !self.servers.controllers.is_empty() {
            world.spawn(OPERATOR_TASK_OWNER, auditor::watch_sync_state_set(self.clone()));
        }
        for client in masters.iter().map(Client::new) {
            let admin = AdminClient::new(&client);
            for (topic, queues) in &plan.topics {
                admin.create_topic(topic, *queues).await;
            }
            for group in &plan.groups {
                let is_ordered = group.mode == ConsumeMode::OrderedPop;
                if is_ordered || self.to_proxy.is_some() && plan.has(Feature::GrpcPush) {
                    admin.create_group(&group.name, is_ordered).await;
                }
            }
            if plan.has(Feature::ObjectStore) || plan.has(Feature::FilesExpire) {
                tiered::commit_starts(&self, &client).await;
            }
        }
        if plan.has(Feature::FilesExpire) {
            // The first offsets protect the files, so no power cut may take them.
            world.sleep(self.config.flush_interval_ms + 500).await;
        }
        if plan.has(Feature::Prober) {
            world.spawn(OPERATOR_TASK_OWNER, witness::measure_outages(self.clone()));
        }
        if plan.has(Feature::Auditor) {
            world.spawn(OPERATOR_TASK_OWNER, auditor::audit(self.clone()));
        }
        if plan.has(Feature::Replies) {
            world.spawn(OPERATOR_TASK_OWNER, reply::exchange_replies(self.clone()));
        }
        if plan.has(Feature::Assignments) {
            world.spawn(OPERATOR_TASK_OWNER, pop::ask_for_assignments(self.clone()));
        }
        if plan.has(Feature::Bulk) {
            let (client, ms) = (Client::new(route), plan.faulty_ms);
            world.spawn(
                OPERATOR_TASK_OWNER,
                async move { producer::send_bulk(&client, 30, ms).await },
            );
        }
        if !plan.tables.is_empty() {
            let (client, stops) = (Client::new(route), self.sending_ends.clone());
            let cluster = self.clone();
            let master = move || {
                let addr = cluster.route.master.get();
                let mut brokers = cluster.servers.brokers().into_iter();
                brokers.any(|one| one.addr() == addr && is_master(&one)).then_some(addr)
            };
            world.spawn(
                OPERATOR_TASK_OWNER,
                tables::change(client, plan.tables.clone(), master, stops),
            );
        }
        if matches!(plan.brokers, BrokerTopology::Group | BrokerTopology::Controlled) {
            let (client, stops) = (Client::new(route), self.sending_ends.clone());
            let cluster = self.clone();
            world.spawn(
                OPERATOR_TASK_OWNER,
                witness::ask_for_locks(client, move || cluster.broker_addrs(), stops),
            );
        }
        // In the other modes a send needs the same replicas as a lock.
        if plan.mode() == Mode::AsyncController {
            world.spawn(OPERATOR_TASK_OWNER, witness::send_to_each(self.clone()));
        }
        for group in &plan.groups {
            for _ in 0..group.members {
                let member = GroupMember::new(&self, group, &plan.topics);
                self.members.borrow_mut().push(member.clone());
                let own = world.clone();
                world.spawn(OPERATOR_TASK_OWNER, async move {
                    own.sleep(member.group.begins_ms).await;
                    member.start();
                });
            }
        }
        let habits = producer::ProducerOptions::of(plan);
        let (numbers, decisions) = (self.numbers.clone(), Rc::default());
        for _ in 0..plan.producers {
            let (client, stops) =
                (Client::new(self.to_proxy.as_ref().unwrap_or(route)), &self.sending_ends);
            if self.to_proxy.is_none() {
                producer::start(&client, &habits, &numbers, stops);
                continue;
            }
            world.spawn(
                client.owner,
                grpc::produce(
                    client,
                    habits.clone(),
                    numbers.clone(),
                    stops.clone(),
                    Rc::clone(&decisions),
                ),
            );
        }
        if plan.has(Feature::InvalidRequests) {
            nasty::start(&Client::new(&self.route), &self.sending_ends);
        }
        if plan.has(Feature::Tenant) {
            let tenant = Tenant {
                client: Client::new(route),
                numbers: numbers.clone(),
                name_servers: self.servers.name_servers.iter().map(|it| it.addr()).collect(),
                grpc: self.to_proxy.as_ref().map(Client::new),
            };
            let stops = self.sending_ends.clone();
            world.spawn(tenant.client.owner, tenant.run(plan.faulty_ms / 15, move || !stops.get()));
        }
        if plan.has(Feature::RemoteEscape) {
            self.servers.start_successor();
            let second =
                Client::new(&route.to((ip(SUCCESSOR_HOST), route.master.get().port()).into()));
            world.spawn(second.owner, async move {
                AdminClient::new(&second).create_topic(SCRATCH_TOPIC, 1).await
            });
        }
        if plan.has(Feature::ShortLivedTopic) {
            let cluster = self.clone();
            let lives = async move { cluster.topic_comes_and_goes(numbers).await };
            world.spawn(OPERATOR_TASK_OWNER, lives);
        }
        self.is_ready.set(true);
    }

    /// Runs the brokers without an object store until their first files have expired, and stops them.
    async fn expire_first_files(&self) {
        let brokers = self.servers.brokers();
        let keys = tiered::ZERO_RETENTION_CONF.split(' ').filter_map(|key| key.split_once('='));
        let keys = Vec::from_iter(keys.chain([("tieredStoreUrl", "")]));
        brokers.iter().for_each(|broker| broker.set_keys(&keys));
        self.servers.all().iter().for_each(Machine::start);
        while brokers[0].running().is_none_or(|it| it.store.min_physical_offset().0 == 0) {
            producer::send_bulk(&self.tools, 4, 1000).await;
        }
        let has_bucket = self.plan.has(Feature::ObjectStore);
        let key = if has_bucket {
            ("tieredStoreUrl", tiered::BUCKET_URL)
        } else {
            ("fileReservedTime", "72")
        };
        for broker in &brokers {
            broker.stop_or_kill().await;
            broker.set_keys(&[key]);
        }
    }

    /// Creates a topic, uses it and deletes it, again and again with the same name.
    async fn topic_comes_and_goes(&self, numbers: producer::MessageIdGenerator) {
        let sending_ends = &self.sending_ends;
        let world = self.world();
        // If there are many queues, some get no message before the topic is deleted again.
        let topics = vec![(SHORT_LIVED_TOPIC.to_owned(), world.pick(&[2, QUEUES_MAX]))];
        let group = GroupPlan {
            name: "GShort".to_owned(),
            mode: if world.one_in(2) { ConsumeMode::Pop } else { ConsumeMode::Push },
            members: 1,
            fails_one_in: 0,
            begins_ms: 0,
            waits_ms: 0,
        };
        let admin = AdminClient::new(&Client::new(&self.route));
        let habits = producer::ProducerOptions {
            topics: topics.clone(),
            kinds: vec![MessageKind::Plain],
            pause_ms: 300,
            ..producer::ProducerOptions::default()
        };
        while !sending_ends.get() {
            admin.create_topic(&topics[0].0, topics[0].1).await;
            let member = GroupMember::new(self, &group, &topics);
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
            let holds = [Fault::Freeze, Fault::DiskStalls, Fault::StallThenCut];
            if holds.iter().any(|fault| self.plan.faults.contains(fault)) {
                // A held broker may handle that commit, or a send, after the deletion. A send creates the
                // topic again.
                world.sleep(100).await;
                admin.delete_topic(&topics[0].0).await;
            }
        }
    }

    /// Ends all lasting faults and starts everything that has stopped.
    pub(crate) fn heal(&self) {
        self.route.site.ports.network.heal();
        self.route.site.ports.object_stores.heal();
        self.servers.all().iter().for_each(Machine::heal);
        self.members.borrow().iter().for_each(|member| member.start());
    }

    /// The brokers that copy each other's log, if there are several.
    pub(crate) fn replicas(&self) -> Vec<Rc<Machine>> {
        let has_copies =
            !matches!(self.plan.brokers, BrokerTopology::Single | BrokerTopology::Proxied);
        if has_copies { self.servers.brokers() } else { Vec::new() }
    }

    /// True if `state` is the same at all replicas.
    fn agree_on<T: PartialEq>(&self, state: impl Fn(RunningBroker) -> T) -> bool {
        let states: Vec<_> = self.replicas().iter().map(|one| one.running().map(&state)).collect();
        states.iter().all(|state| state.is_some() && *state == states[0])
    }

    pub(crate) fn has_one_log(&self) -> bool {
        self.agree_on(|running| running.store.appended())
    }

    /// How replicas or routes differ. Without a difference, each broker would give the same messages.
    pub(crate) fn divergence(&self) -> Option<(Anomaly, String)> {
        let details = if !self.has_one_log() {
            let ends = self.replicas().into_iter().map(|it| Some(it.running()?.store.appended().0));
            format!("the logs end at {:?}", Vec::from_iter(ends))
        } else if !self.agree_on(|running| running.queue_ends()) {
            let ends =
                self.replicas().into_iter().filter_map(|it| Some(it.running()?.queue_ends()));
            let ends = Vec::from_iter(ends);
            let differs = |(topic, own): &(&String, &Vec<u64>)| {
                ends.iter().any(|it| it.get(*topic) != Some(own))
            };
            format!(
                "the queues differ: {:?}",
                Vec::from_iter(ends.iter().flatten().filter(differs))
            )
        } else if !self.agree_on(|running| running.broker.missed_deletions()) {
            "a replica has missed a deletion".to_owned()
        } else if self.plan.has(Feature::PreferredLeader)
            && self.plan.has(Feature::ObjectStore)
            && self.master().is_some_and(|it| it.name != "n2")
        {
            // The check of the backup needs a master that stays.
            "the preferred member does not lead".to_owned()
        } else if let Some(machine) = self.replicas().iter().find(|it| it.has_damaged_log()) {
            format!("the commit log of {} is not healed", machine.name)
        } else {
            format!("a name server lacks the master of {}", self.topic_without_route()?)
        };
        Some((Anomaly::NoConvergence, details))
    }

    /// True if all brokers of this name run, and no other one thinks it is master.
    pub(crate) fn is_only_master(&self, machine: &Machine) -> bool {
        let is_other_slave =
            |it: &Rc<Machine>| it.name == machine.name || it.running().is_some() && !is_master(it);
        is_master(machine) && self.replicas().iter().all(is_other_slave)
    }

    /// The first broker that thinks it is master.
    pub(crate) fn master(&self) -> Option<Rc<Machine>> {
        self.servers.brokers().into_iter().find(|machine| is_master(machine))
    }

    /// A topic of the clients for which a name server does not name the master.
    fn topic_without_route(&self) -> Option<String> {
        let master = self.master().and_then(|master| Some((master.addr(), master.running()?)));
        let Some((addr, running)) = master else { return Some(self.plan.topics[0].0.clone()) };
        let is_used = |topic: &String| {
            topic.starts_with(RETRY_PREFIX)
                || topic == SHORT_LIVED_TOPIC
                || self.plan.topics.iter().any(|(name, _)| name == topic)
        };
        let servers = &self.servers.name_servers;
        running.broker.topic_names().into_iter().filter(is_used).find(|topic| {
            servers.iter().any(|server| !self.masters_at(server, topic).contains(&addr))
        })
    }
}

fn checker_config(plan: &SimulationPlan, servers: &Servers) -> ClusterConfig {
    let names = |machines: &[Rc<Machine>]| machines.iter().map(|it| it.name.clone()).collect();
    let ordered = plan.groups.iter().filter(|group| group.mode != ConsumeMode::Pop);
    let Settings { broker: keys, store, .. } = servers.brokers()[0].settings();
    ClusterConfig {
        mode: plan.mode(),
        is_sync_flush: plan.flush == FlushMode::Sync,
        name_servers: names(&servers.name_servers),
        controllers: names(&servers.controllers),
        proxies: names(servers.proxy.as_slice()),
        ordered_groups: ordered.map(|group| group.name.clone()).collect(),
        flush_interval_ms: store.flush_interval_commit_log.into(),
        pause_ms: keys.pause_after_loss_ms,
        bucket_wait_ms: if plan.faults.contains(&Fault::BucketFails) { 5000 } else { 0 },
        replica_wait_ms: keys.max_wait_for_replicas_ms,
    }
}

fn is_master(machine: &Machine) -> bool {
    machine.running().is_some_and(|running| running.broker.is_master())
}

/// A member of a consumer group. It is one consumer at a time, which can be replaced.
pub(crate) struct GroupMember {
    route: Rc<ClientRoute>,
    /// The number of masters behind the proxy; `None` for a remoting client.
    proxied: Option<usize>,
    is_grpc_push: bool,
    history: History,
    pub group: GroupPlan,
    topics: Vec<(String, i32)>,
    running: RefCell<Option<Consumer>>,
}

/// The consumer is `Some` if the group uses push or pull consumers.
type Consumer = (Rc<Client>, Option<Rc<push::PushConsumer>>);

impl GroupMember {
    fn new(cluster: &Cluster, group: &GroupPlan, topics: &[(String, i32)]) -> Rc<Self> {
        let route = cluster.to_proxy.as_ref().unwrap_or(&cluster.route);
        Rc::new(Self {
            proxied: cluster.to_proxy.as_ref().map(|_| cluster.servers.brokers().len()),
            is_grpc_push: cluster.plan.has(Feature::GrpcPush),
            route: route.clone(),
            history: route.site.history.clone(),
            group: group.clone(),
            topics: topics.to_vec(),
            running: RefCell::default(),
        })
    }

    pub(crate) fn start(&self) {
        if self.running.borrow().is_some() {
            return;
        }
        let client = Client::new(&self.route);
        let (group, number) = (self.group.name.clone(), client.number);
        self.history.note(EventKind::Note(format!("client {number} of {group} starts")));
        let (group, topics) = (self.group.name.clone(), self.topics.clone());
        let fails_one_in = self.group.fails_one_in;
        let consumer = match self.group.mode {
            mode @ (ConsumeMode::Push
            | ConsumeMode::Pull
            | ConsumeMode::OwnOffsets
            | ConsumeMode::LightQueue) => {
                let waits_ms = client.world.paced(self.group.waits_ms);
                let (is_pull, keeps_offsets) =
                    (mode != ConsumeMode::Push, mode == ConsumeMode::OwnOffsets);
                let habits = push::PushConsumerOptions {
                    group,
                    topics,
                    is_pull,
                    keeps_offsets,
                    reads_light_queues: mode == ConsumeMode::LightQueue,
                    fails_one_in,
                    waits_ms,
                    work_ms: 5,
                };
                Some(push::PushConsumer::start(&client, &habits))
            }
            mode @ (ConsumeMode::Pop | ConsumeMode::OrderedPop) => {
                let habits = pop::PopConsumerOptions {
                    group,
                    topics,
                    invisible_ms: client.world.paced(10_000),
                    forgets_one_in: fails_one_in,
                    is_ordered: mode == ConsumeMode::OrderedPop,
                    work_ms: 5,
                };
                match self.proxied {
                    None => pop::start(&client, &habits),
                    Some(brokers) if self.is_grpc_push => {
                        grpc_push::start(&client, &habits, brokers)
                    }
                    Some(brokers) => {
                        for (topic, _) in &habits.topics {
                            let consume = grpc::consume(
                                client.clone(),
                                habits.clone(),
                                topic.clone(),
                                brokers,
                            );
                            client.world.spawn(client.owner, consume);
                        }
                    }
                }
                None
            }
        };
        *self.running.borrow_mut() = Some((client, consumer));
    }

    pub(crate) fn stop(&self, in_order: bool) {
        let Some((client, consumer)) = self.running.borrow_mut().take() else { return };
        let (group, number) = (self.group.name.clone(), client.number);
        self.history.note(EventKind::Note(format!("client {number} of {group} ends")));
        match consumer.filter(|_| in_order) {
            Some(consumer) => consumer.stop(),
            None => client.world.kill(client.owner),
        }
    }
}
