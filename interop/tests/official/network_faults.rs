//! A master, its slave and two name servers, each in its own network namespace, under load. The
//! network between them fails in all possible ways. `HOLD_MS=n` sets the length of each fault. With
//! 150000, name servers remove a broker.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::json;
use skua_interop::{
    Broker, Client, Driver, Kind, Namesrv, Net, Node, Scene, Tuning, check, wait_until, wire,
};

const LIMIT: Duration = Duration::from_secs(180);
const PRODUCERS: usize = 4;
const QUEUES: i32 = 4;
const TOPIC: &str = "network";
const GROUP: &str = "readers";

fn hold_ms() -> u64 {
    let given = std::env::var("HOLD_MS").ok().and_then(|text| text.parse().ok());
    given.unwrap_or(700)
}

fn hold() {
    thread::sleep(Duration::from_millis(hold_ms()));
}

/// Milliseconds between two sends of a producer. Long runs send more slowly, so that the log stays
/// small.
fn pause_ms() -> u64 {
    (hold_ms() / 10_000).clamp(1, 20)
}

/// Makes a setting from a text that is only known at run time. Its memory is never freed.
fn setting(text: String) -> &'static str {
    Box::leak(text.into_boxed_str())
}

fn is_followed(master: &Broker) -> bool {
    wire::is_followed(&master.addr)
}

/// The name of a fault, and the function that causes and ends it.
type Fault = (&'static str, fn(&Field));

struct Field {
    master: Broker,
    slave: Broker,
    master_node: Node,
    slave_node: Node,
    name_nodes: Vec<Node>,
    namesrvs: Vec<Namesrv>,
    scene: Scene,
    _net: Net,
}

impl Field {
    fn start(mut net: Net, role: &'static str) -> Self {
        let scene = Scene::new();
        let name_nodes = vec![net.node(), net.node()];
        let named = |(n, node): (usize, &Node)| {
            Namesrv::start_at(&scene, Kind::Skua, &format!("namesrv-{n}"), &node.host())
        };
        let namesrvs: Vec<_> = name_nodes.iter().enumerate().map(named).collect();
        let all = all(&namesrvs);
        let member = |node: &Node, name: &str, own: &[&'static str]| {
            let mut settings = vec![
                "mappedFileSizeCommitLog=4194304",
                "slaveReadEnable=true",
                "haSendHeartbeatInterval=300",
                "haHousekeepingInterval=2000",
                setting(format!("brokerIP2={}", node.ip)),
                setting(format!("defaultTopicQueueNums={QUEUES}")),
            ];
            settings.extend(own);
            let tuning = Tuning { settings, java_options: None };
            let mut broker = Broker::start_at(&scene, Kind::Skua, name, &all, tuning, node.host());
            broker.wait_registered();
            broker
        };
        let (master_node, slave_node) = (net.node(), net.node());
        let master = member(&master_node, "broker-a", &[role, "slaveTimeout=600"]);
        let as_slave = ["brokerName=broker-a", "brokerId=1", "brokerRole=SLAVE"];
        let slave = member(&slave_node, "slave", &as_slave);
        wait_until("the slave", LIMIT, || is_followed(&master).then_some(()));
        Self { master, slave, master_node, slave_node, name_nodes, namesrvs, scene, _net: net }
    }

    fn name_ips(&self) -> Vec<Ipv4Addr> {
        self.name_nodes.iter().map(|node| node.ip).collect()
    }

    /// All faults. Each function ends the fault after a while.
    fn faults() -> [Fault; 10] {
        [
            ("what the master sends to the slave is lost", |field| {
                field.master_node.drop_packets_to(field.slave_node.ip);
                hold();
                field.master_node.deliver_packets_to(field.slave_node.ip);
            }),
            ("what the slave sends to the master is lost", |field| {
                field.slave_node.drop_packets_to(field.master_node.ip);
                hold();
                field.slave_node.deliver_packets_to(field.master_node.ip);
            }),
            ("lost in both directions", |field| {
                field.master_node.drop_packets_to(field.slave_node.ip);
                field.slave_node.drop_packets_to(field.master_node.ip);
                hold();
                field.master_node.deliver_packets_to(field.slave_node.ip);
                field.slave_node.deliver_packets_to(field.master_node.ip);
            }),
            ("the slave has no route to its master", |field| {
                field.slave_node.block_route_to(field.master_node.ip);
                hold();
                field.slave_node.restore_route_to(field.master_node.ip);
            }),
            ("the slave's cable is out", |field| {
                field.slave_node.unplug();
                hold();
                field.slave_node.plug();
            }),
            ("a narrow link", |field| {
                field.master_node.limit_rate("4mbit");
                field.slave_node.limit_rate("1mbit");
                hold();
                field.master_node.remove_rate_limit();
                field.slave_node.remove_rate_limit();
            }),
            ("connections are reset", |field| {
                for _ in 0..5 {
                    field.master_node.reset(field.slave_node.ip);
                    thread::sleep(Duration::from_millis(150));
                }
            }),
            ("the slave is cut from the name servers", |field| {
                field.cut_from_names(&field.slave_node);
            }),
            ("the master is cut from the name servers", |field| {
                field.cut_from_names(&field.master_node);
            }),
            ("the master stands still", |field| {
                field.master.process.freeze();
                hold();
                field.master.process.thaw();
            }),
        ]
    }

    fn cut_from_names(&self, node: &Node) {
        self.name_ips().into_iter().for_each(|ip| node.drop_packets_to(ip));
        self.name_nodes.iter().for_each(|name| name.drop_packets_to(node.ip));
        hold();
        self.name_ips().into_iter().for_each(|ip| node.deliver_packets_to(ip));
        self.name_nodes.iter().for_each(|name| name.deliver_packets_to(node.ip));
    }
}

fn all(namesrvs: &[Namesrv]) -> String {
    namesrvs.iter().map(|namesrv| namesrv.addr.clone()).collect::<Vec<_>>().join(";")
}

/// Reads the committed offsets of the group at both brokers all the time. Reports the cases in
/// which a broker's offset went back.
struct Watch {
    over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<String>>,
}

impl Watch {
    fn start(brokers: [String; 2]) -> Self {
        let over = Arc::<AtomicBool>::default();
        let asked = over.clone();
        let thread = thread::spawn(move || {
            let (mut last, mut wrong) = (BTreeMap::new(), Vec::new());
            while !asked.load(Ordering::SeqCst) {
                for (broker, queue) in brokers.iter().flat_map(|b| (0..QUEUES).map(move |q| (b, q)))
                {
                    let Some(offset) = committed(broker, queue) else { continue };
                    let before = last.insert((broker.clone(), queue), offset).unwrap_or(0);
                    if offset < before {
                        wrong.push(format!("{broker} queue {queue}: {offset} after {before}"));
                    }
                }
                thread::sleep(Duration::from_millis(50));
            }
            assert!(!last.is_empty(), "offsets were committed");
            wrong
        });
        Self { over, thread }
    }

    fn finish(self) {
        self.over.store(true, Ordering::SeqCst);
        let wrong = self.thread.join().expect("it ends");
        assert!(wrong.is_empty(), "offsets went back: {wrong:?}");
    }
}

fn committed(broker: &str, queue: i32) -> Option<i64> {
    let fields = json!({
        "consumerGroup": GROUP, "topic": TOPIC, "queueId": queue.to_string(),
    });
    let (header, _) = wire::call(broker, 14, fields, &[])?;
    header["extFields"]["offset"].as_str()?.parse().ok()
}

fn run(role: &'static str, is_double: bool) {
    let net = Net::start();
    let mut field = Field::start(net, role);
    let all = all(&field.namesrvs);
    let mut driver = Driver::start(&field.scene, Client::Java5, &all);
    wait_until("the topic", LIMIT, || wire::send(&field.master.addr, TOPIC).then_some(()));
    driver.run(&format!("consumer c group={GROUP} topic={TOPIC} kind=orderly"));
    for n in 0..PRODUCERS {
        driver.run(&format!("producer p{n} group=producers{n} timeout=3000 retries=0"));
        driver.run(&format!(
            "flood p{n} topic={TOPIC} prefix=p{n} threads=1 size=300 pause={}",
            pause_ms()
        ));
    }
    driver.wait_got("c", 10);
    let watch = Watch::start([field.master.addr.clone(), field.slave.addr.clone()]);
    let wait_sent = |driver: &Driver, after: &str| {
        let before = driver.event_count("sent");
        let what = format!("sends {after}");
        wait_until(&what, LIMIT, || (driver.event_count("sent") >= before + 100).then_some(()));
    };
    for (what, fault) in Field::faults() {
        let before = driver.event_count("sent");
        fault(&field);
        let during = driver.event_count("sent") - before;
        eprintln!("{what}: {during} acknowledged meanwhile");
        wait_sent(&driver, &format!("after: {what}"));
    }
    let halt = |driver: &mut Driver| {
        (0..PRODUCERS).for_each(|n| driver.run(&format!("halt p{n}")));
    };
    if is_double {
        // The slave must have every message that was acknowledged until now. The master's messages
        // are lost.
        field.master.process.kill();
        fs::remove_dir_all(field.master.store()).expect("the master's store");
        halt(&mut driver);
    } else {
        halt(&mut driver);
        let sent = driver.sent(TOPIC).len();
        wait_until("everything at the consumer", LIMIT, || {
            // The number of deliveries is the faster check. Repeated deliveries can only make it
            // larger.
            let all = driver.event_count("got") > sent;
            (all && check::first_deliveries(&driver.got("c")).len() > sent).then_some(())
        });
        wait_until("the slave to have all", LIMIT, || is_followed(&field.master).then_some(()));
        field.master.process.kill();
    }
    watch.finish();
    field.slave.stop();
    field.slave.set(&["brokerRole=ASYNC_MASTER", "brokerId=0"]);
    field.slave.start_again(Kind::Skua);
    let sent = driver.sent(TOPIC);
    check::in_order_of_sends(&sent);
    check::in_order(&check::first_deliveries(&driver.got("c")));
    let mut scanner = Driver::start(&field.scene, Client::Java5, &all);
    scanner.run(&format!("scan s topic={TOPIC}"));
    let got = scanner.got("s");
    check::dense(&got);
    check::at_their_offsets(&sent, &got);
    eprintln!("{} acknowledged, {} stored", sent.len(), got.len());
}

#[test]
#[ignore = "the simulation has these faults, too; `./test slow` runs it"]
fn what_was_written_twice_survives_a_bad_network_and_then_the_loss_of_the_master() {
    run("brokerRole=SYNC_MASTER", true);
}

#[test]
#[ignore = "the simulation has these faults, too; `./test slow` runs it"]
fn an_asynchronous_slave_catches_up_over_a_bad_network() {
    run("brokerRole=ASYNC_MASTER", false);
}
