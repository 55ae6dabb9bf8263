//! Brokers know their peers by the replica set id, and not by names or addresses.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;

use skua_checker::EventKind;
use skua_config::ServerRole;
use skua_protocol::Command;
use skua_protocol::request::{ControllerElectMaster, HandOver, SendMessage, SendMessageV2};
use skua_sim::client::Client;
use skua_sim::client::link::ClientRoute;
use skua_sim::history::History;
use skua_sim::machine::{Machine, SimEnvironment, ip};
use skua_sim::network::Network;
use skua_sim::wire::ListenerRegistry;
use skua_sim::world::{OPERATOR_TASK_OWNER, SimExecutor};
use skua_store::disk::CrashKind;
use skua_store::{Disk, StoreOptions, move_aside};

const ID_FILE: &str = "/store/replicaSetId";
const MASTER: [(&str, &str); 2] = [("brokerRole", "SYNC_MASTER"), ("brokerId", "0")];
const SLAVE: [(&str, &str); 2] = [("brokerRole", "SLAVE"), ("brokerId", "1")];
const NO_SLAVE: i32 = 11;
/// The hosts of an installation have the numbers after one of these.
const OURS: u8 = 10;
const THEIRS: u8 = 20;

/// Installations that all use the same names.
struct Lab {
    site: SimEnvironment,
    client: Rc<Client>,
    machines: RefCell<Vec<Rc<Machine>>>,
}

impl Lab {
    fn new(seed: u64) -> Self {
        let world = SimExecutor::new(seed, 1);
        let (history, ports) = (History::new(&world), ListenerRegistry::new(Network::new(&world)));
        let site = SimEnvironment { world, history, ports, planted: None };
        let master = Cell::new((ip(1), 1).into());
        let client =
            Client::new(&Rc::new(ClientRoute { site: site.clone(), host: site.host(200), master }));
        Self { site, client, machines: RefCell::default() }
    }

    fn machine(&self, role: ServerRole, number: u8, conf: String) -> Rc<Machine> {
        let machine = Machine::new(&self.site, role, &format!("host {number}"), number, conf);
        self.machines.borrow_mut().push(machine.clone());
        machine
    }

    fn name_server(&self, at: u8) -> Rc<Machine> {
        self.machine(ServerRole::NameServer, at, String::new())
    }

    fn broker(&self, at: u8, nth: u8, keys: &[(&str, &str)]) -> Rc<Machine> {
        let own = ip(at + nth);
        let conf = format!(
            "brokerName=broker-a\nstorePathRootDir=/store\nstorePathCommitLog=/store/commitlog\n\
             mappedFileSizeCommitLog=131072\nmappedFileSizeConsumeQueue=4000\n\
             mappedFileSizeTimerLog=5216\nmaxHashSlotNum=100\nmaxIndexNum=1000\nmaxMessageSize=65536\n\
             brokerIP1={own}\nbrokerIP2={own}\nnamesrvAddr={}:9876\n",
            ip(at)
        );
        let broker = self.machine(ServerRole::Broker, at + nth, conf);
        broker.set_keys(keys);
        broker
    }

    /// A master, its slave and their name server.
    fn pair(&self, at: u8) -> Vec<Rc<Machine>> {
        vec![self.broker(at, 1, &MASTER), self.broker(at, 2, &SLAVE), self.name_server(at)]
    }

    /// Two brokers, their name server and three controllers.
    fn controlled(&self, at: u8) -> Vec<Rc<Machine>> {
        let addrs = controller_addrs(at);
        let keys = [
            ("enableControllerMode", "true"),
            ("allAckInSyncStateSet", "true"),
            ("controllerAddr", &addrs),
        ];
        let mut all =
            vec![self.broker(at, 1, &keys), self.broker(at, 2, &keys), self.name_server(at)];
        let peers = [0, 1, 2].map(|nth| format!("n{nth}-{}:9878", ip(at + 5 + nth))).join(";");
        all.extend((0..3).map(|nth| {
            let conf = format!(
                "controllerDLegerGroup=controllers\ncontrollerStorePath=/controller\n\
                 controllerDLegerSelfId=n{nth}\ncontrollerDLegerPeers={peers}\n"
            );
            self.machine(ServerRole::Controller, at + 5 + nth, conf)
        }));
        all
    }

    /// Starts an installation, and stores messages in the topic. Its brokers come first in `all`.
    fn start(&self, all: Vec<Rc<Machine>>, topic: &str, messages: usize) -> Vec<Rc<Machine>> {
        all.iter().for_each(Machine::start);
        self.until("the slave follows", || is_copied(&all[0], &all[1]));
        (0..messages).for_each(|_| self.store_twice(&all, topic));
        all
    }

    fn run<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(RefCell::new(None));
        let own = result.clone();
        self.site
            .world
            .spawn(OPERATOR_TASK_OWNER, async move { drop(own.replace(Some(work.await))) });
        self.until("the operator's work ends", || result.borrow().is_some());
        result.take().expect("it has ended")
    }

    #[track_caller]
    fn until(&self, what: &str, is_done: impl Fn() -> bool) {
        let world = &self.site.world;
        world.run_until(world.now().plus(120_000), &is_done);
        let peer_errors =
            || self.machines.borrow().iter().map(|one| error(one)).collect::<Vec<_>>();
        assert!(is_done(), "{what}: {:?}\n{}", peer_errors(), self.site.history.text());
    }

    fn pass(&self, ms: i64) {
        self.site.world.run_until(self.site.world.now().plus(ms), || false);
    }

    fn stop(&self, machine: &Rc<Machine>) {
        let machine = machine.clone();
        self.run(async move { machine.stop().await });
    }

    /// Returns the response code, or -1.
    fn call(&self, to: &Machine, request: Command) -> i32 {
        let (client, to) = (self.client.clone(), to.addr());
        self.run(
            async move { client.link.call_at(to, request, 5000).await.map_or(-1, |it| it.code) },
        )
    }

    fn send(&self, to: &Machine, topic: &str) -> i32 {
        let header = SendMessage {
            producer_group: "producers".into(),
            topic: topic.into(),
            default_topic: "TBW102".into(),
            default_topic_queue_nums: 1,
            ..SendMessage::default()
        };
        self.call(to, Command::request(&SendMessageV2::from(header)).with_body("body"))
    }

    /// Stores a message, and waits until both brokers have it.
    #[track_caller]
    fn store_twice(&self, all: &[Rc<Machine>], topic: &str) {
        let is_stored = (0..100).any(|_| {
            self.until("the slave follows", || is_copied(&all[0], &all[1]));
            self.pass(300);
            all[..2].iter().any(|one| is_master(one) && self.send(one, topic) == 0)
        });
        assert!(is_stored, "{}", self.site.history.text());
        let have_topic = || all[..2].iter().all(|one| has_topic(one, topic));
        self.until("both have the message", || is_copied(&all[0], &all[1]) && have_topic());
        self.until("both have one id", || id(&all[0]).is_some() && id(&all[0]) == id(&all[1]));
    }

    fn switch(&self, from: &Machine, to: &Machine) {
        let slave_address = to.addr().to_string().into();
        let asked = HandOver { broker_id: 1, slave_address, ..HandOver::default() };
        assert_eq!(self.call(from, Command::request(&asked)), 0);
    }

    /// Waits until the broker says that it is in the wrong place. The text must have both ids.
    #[track_caller]
    fn until_refused(&self, broker: &Machine, other: &Machine) {
        let words = [id(broker), id(other), Some("skua store set-aside".to_owned())];
        let says =
            |word: &Option<String>| word.as_ref().is_some_and(|it| error(broker).contains(it));
        self.until("the refusal", || words.iter().all(says));
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.machines.borrow().iter().for_each(|machine| machine.remove());
        self.site.world.end();
    }
}

fn controller_addrs(at: u8) -> String {
    [5, 6, 7].map(|nth| format!("{}:9878", ip(at + nth))).join(";")
}

fn id(machine: &Machine) -> Option<String> {
    // A call to the disk itself would count for a planned crash.
    let disk = machine.host.disk.copy();
    let text = disk.read_whole(ID_FILE.as_ref()).ok()??;
    Some(String::from_utf8_lossy(&text[..16]).into_owned())
}

fn end(machine: &Machine) -> Option<u64> {
    Some(machine.running()?.store.appended().0)
}

fn is_master(machine: &Machine) -> bool {
    machine.running().is_some_and(|running| running.broker.is_master())
}

fn has_topic(machine: &Machine, topic: &str) -> bool {
    machine
        .running()
        .is_some_and(|running| running.broker.topic_names().iter().any(|it| it == topic))
}

/// The text that `/ready` and the doctor show.
fn error(machine: &Machine) -> String {
    let link = machine.running().and_then(|running| running.broker.link_to_master());
    link.filter(|link| link.diverged).and_then(|link| link.error).unwrap_or_default()
}

/// True if one of the two is the master, and counts the other one as a whole copy.
fn is_copied(one: &Machine, other: &Machine) -> bool {
    let counts = |master: &Machine, slave: &Machine| {
        let slaves = master.running().map(|running| running.broker.slaves().0).unwrap_or_default();
        let mut copies = slaves.iter().filter(|it| it.addr.ip() == slave.host.ip);
        is_master(master) && copies.any(|it| it.acked == end(master))
    };
    end(one) == end(other) && (counts(one, other) || counts(other, one))
}

/// Copies a folder between stopped machines.
fn copy(from: &Machine, to: &Machine, dir: &Path) {
    for entry in from.host.disk.list(dir).expect("a folder") {
        let (path, disk) = (dir.join(entry.name), &to.host.disk);
        if entry.is_dir {
            disk.create_dir(&path).expect("created");
            copy(from, to, &path);
        } else {
            let content = from.host.disk.read_whole(&path).expect("read").expect("a file");
            disk.write_whole(&path, &content).expect("written");
        }
    }
}

fn copy_store(from: &Machine, to: &Machine) {
    to.lose_store();
    copy(from, to, "/store".as_ref());
}

fn remove(machine: &Machine, path: &str) {
    machine.host.disk.remove(path.as_ref()).expect("removed");
}

fn set_aside(machine: &Machine) {
    let options = StoreOptions::new("/store");
    move_aside(&machine.host.disk, &options, "aside-1", &mut |_, _| ()).expect("set aside");
}

#[test]
fn a_slave_takes_nothing_from_the_master_of_another_installation() {
    for own_messages in [0, 1, 5] {
        let lab = Lab::new(1);
        let ours = lab.start(lab.pair(OURS), "Ours", own_messages);
        let theirs = lab.start(lab.pair(THEIRS), "Theirs", 3);
        let (slave, stranger, before) = (&ours[1], &theirs[0], end(&ours[1]));
        lab.stop(&theirs[1]);
        lab.stop(slave);
        slave.set_keys(&[
            ("namesrvAddr", &theirs[2].addr().to_string()),
            ("slaveRefill", "DIVERGED"),
        ]);
        slave.start();
        lab.pass(20_000);
        assert_eq!((end(slave), has_topic(slave, "Theirs")), (before, false));
        assert_eq!(lab.send(stranger, "Theirs"), NO_SLAVE);
        lab.until_refused(slave, stranger);

        lab.stop(slave);
        set_aside(slave);
        slave.start();
        lab.store_twice(&[stranger.clone(), slave.clone()], "Theirs");
    }
}

#[test]
fn a_former_master_forwards_nothing_to_a_stranger_at_the_address_of_its_successor() {
    let lab = Lab::new(2);
    let ours = lab.start(lab.pair(OURS), "Ours", 1);
    let theirs = lab.start(lab.pair(THEIRS), "Theirs", 3);
    lab.switch(&ours[0], &ours[1]);
    lab.store_twice(&ours, "Ours");
    assert_eq!(lab.send(&ours[0], "Ours"), 0, "forwarded");
    lab.stop(&theirs[0]);
    copy_store(&theirs[0], &ours[1]);
    ours[1].start();
    lab.until("the stranger serves", || is_master(&ours[1]));
    let before = end(&ours[1]);
    assert_ne!(lab.send(&ours[0], "Ours"), 0);
    assert_eq!(end(&ours[1]), before);
    lab.until_refused(&ours[0], &ours[1]);
}

#[test]
fn a_master_that_has_lost_its_store_takes_the_id_of_its_slave() {
    for (messages, calls) in (0..60).step_by(3).map(|calls| (2, calls)).chain([(0, 1 << 30)]) {
        let lab = Lab::new(calls);
        let ours = lab.start(lab.pair(OURS), "Ours", messages);
        let (master, before) = (&ours[0], id(&ours[0]));
        lab.pass(1000);
        master.lose_store();
        master.start();
        if messages > 0 {
            lab.until("the advice", || error(master).contains("`touch /store/filling`"));
            master.host.disk.write_whole("/store/filling".as_ref(), b"").expect("written");
            master.host.disk.sync_dir("/store".as_ref()).expect("synced");
        }
        master.crash_in(calls, CrashKind::Power, 10);
        lab.store_twice(&ours, "Ours");
        assert_eq!(id(master), before);
    }
}

#[test]
fn a_power_cut_at_the_first_start_leaves_one_id() {
    for (make, step) in [(Lab::pair as fn(&Lab, u8) -> _, 3), (Lab::controlled, 7)] {
        for calls in (0..200).step_by(step) {
            let lab = Lab::new(calls);
            let ours = make(&lab, OURS);
            ours[calls as usize % 2].crash_in(calls, CrashKind::Power, 10);
            lab.start(ours, "Ours", 2);
        }
    }
}

/// Stores of RocketMQ and of Skua 0.2.0 have no id.
#[test]
fn stores_without_an_id_join_their_replica_set() {
    for make in [Lab::pair, Lab::controlled] {
        for without in [&[0, 1][..], &[0], &[1]] {
            let lab = Lab::new(3);
            let ours = lab.start(make(&lab, OURS), "Ours", 2);
            ours[..2].iter().rev().for_each(|broker| lab.stop(broker));
            without.iter().for_each(|nth| remove(&ours[*nth], ID_FILE));
            lab.start(ours, "Ours", 1);
        }
    }
}

#[test]
fn the_id_stays_with_backups_copies_and_a_promotion_by_hand() {
    let lab = Lab::new(4);
    let ours = lab.start(lab.pair(OURS), "Ours", 1);
    let (backup, before) = (lab.broker(THEIRS, 1, &[]), id(&ours[0]));
    lab.stop(&ours[0]);
    copy_store(&ours[0], &backup);
    ours[0].start();
    // The second time, the backup is from a version without ids.
    for _ in 0..2 {
        lab.store_twice(&ours, "Ours");
        lab.stop(&ours[0]);
        copy_store(&backup, &ours[0]);
        ours[0].start();
        lab.store_twice(&ours, "Ours");
        let _ = backup.host.disk.remove(ID_FILE.as_ref());
    }
    ours[..2].iter().for_each(|broker| lab.stop(broker));
    copy_store(&ours[1], &ours[0]);
    ours[0].set_keys(&SLAVE);
    ours[1].set_keys(&MASTER);
    let ours = lab.start(ours, "Ours", 1);
    assert_eq!(id(&ours[1]), before);
}

#[test]
fn a_new_broker_that_was_started_as_a_master_by_mistake_can_be_a_slave() {
    let lab = Lab::new(5);
    let ours = lab.pair(OURS);
    ours[1].set_keys(&MASTER);
    ours[1..].iter().for_each(Machine::start);
    lab.until("it serves", || is_master(&ours[1]));
    lab.stop(&ours[1]);
    ours[1].set_keys(&SLAVE);
    lab.start(ours, "Ours", 1);
}

#[test]
fn a_damaged_file_stops_the_start_and_names_the_way_out() {
    let lab = Lab::new(6);
    let ours = lab.start(lab.pair(OURS), "Ours", 1);
    for (nth, broker) in ours[..2].iter().enumerate() {
        lab.stop(broker);
        broker.host.disk.damage(ID_FILE.as_ref(), 3, b"x");
        broker.start();
        let advice = format!("{ID_FILE} is damaged. Delete this file");
        let says = |what: &EventKind| matches!(what, EventKind::Observed { details, .. } if details.contains(&advice));
        let count = || lab.site.history.events().iter().filter(|event| says(&event.what)).count();
        lab.until("the error", || count() > nth);
        remove(broker, ID_FILE);
        broker.start();
        lab.store_twice(&ours, "Ours");
    }
}

#[test]
fn controllers_do_not_elect_a_broker_of_another_installation() {
    let lab = Lab::new(7);
    let ours = lab.start(lab.controlled(OURS), "Ours", 2);
    let theirs = lab.start(lab.controlled(THEIRS), "Theirs", 5);
    lab.pass(5000);
    // The stranger has the broker id of a member of the sync-state set.
    let stranger = &theirs[0];
    ours[..2].iter().chain(&theirs[..2]).for_each(|broker| broker.crash(CrashKind::Process));
    let (controllers, name_server) = (controller_addrs(OURS), ours[2].addr().to_string());
    stranger.set_keys(&[("controllerAddr", &controllers), ("namesrvAddr", &name_server)]);
    stranger.start();
    lab.pass(30_000);
    for (controller, broker_id) in ours[3..].iter().flat_map(|one| [(one, 1), (one, 2)]) {
        let asked = ControllerElectMaster {
            resigned_epoch: None,
            cluster_name: "DefaultCluster".into(),
            broker_name: "broker-a".into(),
            broker_id,
            designate_elect: true,
            invoke_time: None,
        };
        assert_ne!(lab.call(controller, Command::request(&asked)), 0);
    }
    assert!(!is_master(stranger));
    lab.until_refused(stranger, &ours[0]);
    let ours = lab.start(ours, "Ours", 1);

    assert!(error(stranger).contains("delete its file brokerIdentity"));
    lab.stop(stranger);
    set_aside(stranger);
    remove(stranger, "/store/brokerIdentity");
    stranger.start();
    lab.until("it follows", || ours[..2].iter().any(|one| is_copied(one, stranger)));
    assert_eq!(id(stranger), id(&ours[0]));
}

#[test]
fn an_installation_goes_on_when_all_its_machines_get_new_addresses() {
    for make in [Lab::pair, Lab::controlled] {
        for is_orderly in [true, false] {
            let lab = Lab::new(8);
            let old = lab.start(make(&lab, OURS), "Ours", 3);
            let (new, before) = (make(&lab, THEIRS), (id(&old[0]), end(&old[0])));
            lab.pass(5000);
            for (old, new) in old.iter().zip(&new) {
                if is_orderly {
                    lab.stop(old)
                } else {
                    old.crash(CrashKind::Process)
                }
                ["/store", "/controller"].iter().for_each(|dir| copy(old, new, dir.as_ref()));
            }
            let began = lab.site.world.now();
            let new = lab.start(new, "Ours", 1);
            assert!(lab.site.world.now().since(began) < 20_000);
            assert!(id(&new[0]) == before.0 && end(&new[0]) > before.1);
        }
    }
}
