//! A broker with its clients, and the operator who causes and repairs faults.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use skua_protocol::names::RETRY_PREFIX;
use skua_store::disk::{Crash, Faults};

use crate::client::admin::Admin;
use crate::client::{Client, nasty, pop, producer, push};
use crate::history::{History, What};
use crate::machine::{Machine, OPERATOR, QUEUES_MAX, Work};
use crate::plan::{Brokers, ConsumeMode, DELAY_LEVELS, Fault, Group, Plan};
use crate::wire::Route;
use crate::world::World;

/// The topic that is created and deleted again and again.
const SHORT_LIVED: &str = "Short";

pub struct Cluster {
    /// The first machine is the master at the start, unless the machines elect one.
    pub machines: Vec<Rc<Machine>>,
    route: Rc<Route>,
    plan: Plan,
    members: RefCell<Vec<Rc<Member>>>,
    /// True when producers must send no new messages.
    pub sending_ends: Rc<Cell<bool>>,
    pub is_ready: Cell<bool>,
}

impl Cluster {
    pub fn new(machines: Vec<Rc<Machine>>, route: &Rc<Route>, plan: &Plan) -> Rc<Self> {
        Rc::new(Self {
            machines,
            route: route.clone(),
            plan: plan.clone(),
            members: RefCell::default(),
            sending_ends: Rc::default(),
            is_ready: Cell::new(false),
        })
    }

    fn world(&self) -> &World {
        &self.machines[0].world
    }

    /// Creates the topics and starts all clients.
    pub async fn begin(self: Rc<Self>) {
        let Self { route, plan, .. } = &*self;
        let world = self.world().clone();
        let admin = Admin::new(&Client::new(&self.route));
        for (topic, queues) in &plan.topics {
            admin.create_topic(topic, *queues).await;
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
        self.machines[0].name_servers.iter().for_each(|server| server.start());
        self.machines.iter().for_each(|machine| machine.heal());
        self.members.borrow().iter().for_each(|member| member.start());
    }

    /// Returns true if all brokers have the same log.
    fn has_one_log(&self) -> bool {
        let end = |machine: &Machine| machine.process().map(|process| process.store.appended());
        self.machines.iter().all(|machine| end(machine) == end(&self.machines[0]))
    }

    /// Returns true if all brokers have the same log and the same topics and queues. Consumers then
    /// get the same messages from each of them.
    pub fn is_copied(&self) -> bool {
        let queues = |machine: &Machine| machine.process().map(|process| process.queue_ends());
        let mut others = self.machines[1..].iter();
        others.len() == 0
            || self.has_one_log() && {
                let first = queues(&self.machines[0]);
                others.all(|machine| queues(machine) == first)
            }
    }

    /// A topic of the clients for which a name server does not name the master.
    pub fn topic_without_route(&self) -> Option<String> {
        let leads = |machine: &Rc<Machine>| {
            let process = machine.process().filter(|process| process.broker.is_master())?;
            Some((machine.addr(), process.broker.topic_names()))
        };
        let Some((addr, topics)) = self.machines.iter().find_map(leads) else {
            return Some(self.plan.topics[0].0.clone());
        };
        let is_used = |topic: &String| {
            topic.starts_with(RETRY_PREFIX)
                || topic == SHORT_LIVED
                || self.plan.topics.iter().any(|(name, _)| name == topic)
        };
        let servers = &self.machines[0].name_servers;
        topics.into_iter().filter(is_used).find(|topic| {
            servers.iter().any(|server| server.master_of(topic).as_ref() != Some(&addr))
        })
    }

    /// Causes one fault and then does what an operator would do.
    async fn deal(&self, fault: Fault) {
        let world = self.world();
        let machine = match self.plan.brokers {
            Brokers::Pair if !world.one_in(3) => self.machines[0].clone(),
            Brokers::Pair => self.machines[1].clone(),
            Brokers::Single | Brokers::Group => world.pick(&self.machines),
        };
        let off_ms = world.paced(world.between(10, 3000));
        match fault {
            Fault::Restart => machine.stop(),
            Fault::KillProcess => machine.crash(Crash::Process),
            Fault::PowerCut => machine.crash(Crash::Power),
            Fault::CutInCall => {
                let crash = world.pick(&[Crash::Process, Crash::Power]);
                return machine.crash_in(
                    world.below(world.paced(200).max(60) as u64),
                    crash,
                    off_ms,
                );
            }
            Fault::FlushStalls => {
                return machine.hang(Work::Flush, world.paced(world.between(500, 8000)));
            }
            Fault::StallThenCut => {
                let ms = world.paced(world.between(500, 8000));
                machine.hang(Work::Flush, ms);
                world.sleep(world.between(1, ms)).await;
                machine.crash(Crash::Power);
            }
            Fault::WorkHangs => {
                return machine.hang(world.pick(&Work::ALL), world.paced(world.between(100, 5000)));
            }
            Fault::DiskFull => {
                let ms = world.paced(world.between(100, 5000));
                machine.history.note(What::DiskFull { machine: machine.name.clone(), ms });
                machine.fail_disk(Some(Faults { no_space: true, ..Faults::default() }));
                world.sleep(ms).await;
                return machine.fail_disk(None);
            }
            Fault::SyncFails => {
                let sync_fails_in = Some(world.below(5));
                machine.history.note(What::SyncFails { machine: machine.name.clone() });
                machine.fail_disk(Some(Faults { sync_fails_in, ..Faults::default() }));
                world.sleep(off_ms).await;
                machine.fail_disk(None);
                if !machine.has_failed() {
                    return;
                }
                machine.stop();
            }
            Fault::ConsumerRestarts => {
                let member = world.pick(&self.members.borrow());
                member.stop(world.one_in(2));
                world.sleep(off_ms).await;
                return member.start();
            }
            Fault::CopyLost => {
                let copy = match self.plan.brokers {
                    Brokers::Single => return,
                    Brokers::Pair => self.machines[1].clone(),
                    // This member may have the only copy of some messages.
                    Brokers::Group if !self.has_one_log() => return,
                    Brokers::Group => machine,
                };
                copy.lose_store();
                world.sleep(off_ms).await;
                return copy.start();
            }
            Fault::NameServerRestarts => {
                let server = world.pick(&machine.name_servers);
                machine.history.note(What::Note("a name server is killed".to_owned()));
                server.kill();
                world.sleep(off_ms).await;
                return server.start();
            }
            Fault::CutOff => return machine.cut_off(world.paced(world.between(100, 15_000))),
            Fault::LeadMoves => {
                return self
                    .machines
                    .iter()
                    .for_each(|from| crate::group::move_lead(from, &machine));
            }
            Fault::AllLosePower => {
                self.machines.iter().for_each(|machine| machine.crash(Crash::Power));
                world.sleep(off_ms).await;
                return self.machines.iter().for_each(|machine| machine.start());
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
            history: route.master().history.clone(),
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
            mode @ (ConsumeMode::Push | ConsumeMode::Pull) => {
                let waits_ms = client.world.paced(self.group.waits_ms);
                let is_pull = mode == ConsumeMode::Pull;
                let habits =
                    push::Habits { group, topics, is_pull, fails_one_in, waits_ms, work_ms: 5 };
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
