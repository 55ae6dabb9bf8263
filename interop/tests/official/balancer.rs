//! A Raft group behind the HAProxy of docs/run/balancer.md. Each member is a machine of its own,
//! which is lost without closing a connection. `FAILOVER=n ./test figures balancer` measures n
//! losses for clients with default settings, with and without the balancer.

use std::fs;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use skua_interop::{
    Broker, Client, Driver, Event, Kind, Namesrv, Net, Node, Process, Scene, Tuning, child_command,
    free_port, skua, wait_until, wire,
};
use skua_seeds::number;

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";
const MEMBERS: usize = 3;

/// The first block of the page that has this text, without its indentation.
fn documented(text: &str) -> String {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/run/balancer.md");
    let page = fs::read_to_string(page).expect(page).replace("\n   ", "\n");
    let block = page.split("```").skip(1).step_by(2).find(|block| block.contains(text));
    block.and_then(|block| block.split_once('\n')).expect(text).1.to_owned()
}

struct BalancedGroup {
    _balancer: Process,
    members: Vec<(Broker, Node)>,
    namesrv: Namesrv,
    /// The name server's port for the clients of the balancer.
    external: String,
    scene: Scene,
    _net: Net,
}

impl BalancedGroup {
    fn start(flush: &'static str) -> Self {
        let (mut net, scene) = (Net::start(), Scene::new());
        let (external_port, balanced) = (free_port(), format!("127.0.0.1:{}", free_port()));
        let own_address = |text: &str| documented(text).replace("127.0.0.1:20911", &balanced);
        let second_port =
            documented("externalListenPort").replace("9877", &external_port.to_string());
        let tuning = Tuning { settings: vec![second_port.leak()], java_options: None };
        let namesrv = Namesrv::start_tuned(&scene, Kind::Skua, &tuning);
        let for_members = namesrv.addr.replace("127.0.0.1", &net.here().to_string());

        let nodes: Vec<Node> = (0..MEMBERS).map(|_| net.node()).collect();
        let peers = nodes.iter().enumerate().map(|(nth, node)| format!("n{nth}-{}:40911", node.ip));
        let peers = peers.collect::<Vec<_>>().join(";");
        let mut config = own_address("httpchk");
        let mut members = Vec::new();
        for (nth, node) in nodes.into_iter().enumerate() {
            config = config.replace(&format!("10.0.0.{}:", nth + 1), &format!("{}:", node.ip));
            let settings = format!(
                "brokerName=broker-a\nenableDLegerCommitLog=true\ndLegerPeers={peers}\n\
                 dLegerSelfId=n{nth}\nflushDiskType={flush}\n{}",
                own_address("externalMasterAddr")
            );
            let tuning = Tuning { settings: vec![settings.leak()], java_options: None };
            let (name, host) = (format!("n{nth}"), node.host());
            members.push((
                Broker::start_at(&scene, Kind::Skua, &name, &for_members, tuning, host),
                node,
            ));
        }

        let file = scene.path().join("haproxy.cfg");
        // Without a limit, HAProxy takes memory for as many connections as it may open files.
        // Java 5 opens one for each thread that repeats a send.
        fs::write(&file, format!("global\n    maxconn 1000\n{config}")).expect("a file");
        let mut command = child_command("/usr/sbin/haproxy");
        command.args(["-db", "-f"]).arg(file);
        let mut balancer = Process::start(&mut command, scene.path().join("balancer.log"));
        wait_until("the balancer's port", LIMIT, || {
            balancer.assert_alive();
            TcpStream::connect(&balanced).ok()
        });

        let external = format!("127.0.0.1:{external_port}");
        let group = Self { _balancer: balancer, members, namesrv, external, scene, _net: net };
        wire::make_topic(&group.members[group.wait_complete()].0.addr, TOPIC, 4);
        group
    }

    /// Waits until all members are ready and in the routes, and returns the leader.
    fn wait_complete(&self) -> usize {
        wait_until("one leader, and all members", LIMIT, || {
            let list = wire::cluster_list(&self.namesrv.addr)?;
            let mut leaders = Vec::new();
            for (nth, (member, _)) in self.members.iter().enumerate() {
                let status = |path| wire::http(&member.addr, path).map(|(status, _)| status);
                (list.contains(&member.addr) && status("/ready")? == 200).then_some(())?;
                leaders.extend((status("/master")? == 200).then_some(nth));
            }
            (leaders.len() == 1).then(|| leaders[0])
        })
    }

    /// Takes the leader's machine away until each driver reports `word` again. Returns the moment
    /// of the loss.
    fn lose_leader(&self, drivers: &[Driver], word: &str) -> Instant {
        let (_, machine) = &self.members[self.wait_complete()];
        machine.ip("link set eth0 down");
        let lost = Instant::now();
        wait_events(drivers, word, 50);
        machine.ip("link set eth0 up");
        lost
    }
}

/// Waits until each driver reports `word` for `count` more messages.
fn wait_events(drivers: &[Driver], word: &str, count: usize) {
    let before: Vec<_> = drivers.iter().map(|driver| driver.event_count(word)).collect();
    for (driver, before) in drivers.iter().zip(before) {
        wait_until("more messages", LIMIT, || {
            (driver.event_count(word) > before + count).then_some(())
        });
    }
}

/// Starts a producer whose threads each send a message, wait for the answer, and pause.
fn flood(scene: &Scene, client: Client, namesrv: &str, producer: &str, pace: &str) -> Driver {
    let mut driver = Driver::start(scene, client, namesrv);
    driver.run(&format!("producer p group=producers {producer}"));
    driver.run(&format!("flood p topic={TOPIC} prefix={client:?} {pace}"));
    driver
}

#[test]
fn clients_follow_the_leader_without_a_new_route() {
    let group = BalancedGroup::start("ASYNC_FLUSH");
    let never = "poll=3600000";
    let mut consumer = Driver::start(&group.scene, Client::Java5, &group.external);
    consumer.run(&format!("consumer c group=readers topic={TOPIC} kind=concurrent {never}"));
    let options = format!("{never} timeout=3000");
    // With a second thread, Java 5 can miss the end of its connection.
    let start =
        |client| flood(&group.scene, client, &group.external, &options, "threads=1 pause=10");
    let mut producers = [Client::Java5, Client::Java4].map(start);
    wait_events(&producers, "sent", 50);

    group.lose_leader(&producers, "sent");
    let next = format!("n{}", (group.wait_complete() + 1) % MEMBERS);
    let mut transfer = skua();
    transfer.args(["raft", "transfer", "-n", &group.namesrv.addr, "-b", "broker-a", &next]);
    let output = transfer.output().expect("skua runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    wait_events(&producers, "sent", 50);

    // Java 4 does not repeat the send that it had under way in each change.
    for (producer, failed_max) in producers.iter_mut().zip([0, 2]) {
        producer.run("halt p");
        assert!(producer.event_count("lost") <= failed_max, "{:?}", producer.events("lost"));
        consumer.wait_got_all(&producer.sent(TOPIC));
    }
}

/// The longest time without an event, among those that end after `since`.
fn longest_gap(events: &[Event], since: Instant) -> Duration {
    let gaps = events.windows(2).filter(|pair| pair[1].at > since);
    gaps.map(|pair| pair[1].at - pair[0].at).max().unwrap_or_default()
}

mod failover_figures {
    use super::*;

    const CLIENTS: [Client; 3] = [Client::Java5, Client::Java4, Client::Go];
    /// The clients' default, which the drivers would raise.
    const DEFAULTS: &str = "timeout=3000";

    fn one_thread(scene: &Scene, client: Client, namesrv: &str) -> Driver {
        flood(scene, client, namesrv, DEFAULTS, "threads=1 pause=10")
    }

    /// Like a web server: 50 sends a second, which do not wait for each other.
    fn many_threads(scene: &Scene, client: Client, namesrv: &str) -> Driver {
        let mut driver = flood(scene, client, namesrv, DEFAULTS, "threads=1 pause=1500");
        for nth in 1..100 {
            let pace = format!("threads=1 pause={}", 1500 + 11 * nth);
            driver.run(&format!("flood p topic={TOPIC} prefix={client:?}-{nth}- {pace}"));
        }
        driver
    }

    /// Prints the longest gap between two of the events `word` after each loss.
    fn measure(group: &BalancedGroup, drivers: &[Driver; 3], word: &str) {
        let mut gaps = CLIENTS.map(|_| Vec::new());
        let mut first_loss = None;
        for _ in 0..number("FAILOVER").unwrap_or(10) {
            // Each thread sends a few times first. Otherwise one send would meet several losses.
            wait_events(drivers, word, 250);
            let lost = group.lose_leader(drivers, word);
            first_loss.get_or_insert(lost);
            for (driver, gaps) in drivers.iter().zip(&mut gaps) {
                gaps.push(longest_gap(&driver.events(word), lost).as_millis());
            }
        }
        for ((driver, gaps), client) in drivers.iter().zip(gaps).zip(CLIENTS) {
            // The first sends of a Go client can fail while it looks up its route.
            let (count, failed) = (driver.event_count(word), driver.events("lost"));
            let early = failed.iter().filter(|it| Some(it.at) < first_loss).count();
            println!(
                "{client:?}: {count} {word}, {} failed, and {early} before the first loss; gaps in ms: {gaps:?}",
                failed.len() - early
            );
        }
    }

    fn measure_sends(has_balancer: bool, start: fn(&Scene, Client, &str) -> Driver) {
        let group = BalancedGroup::start("SYNC_FLUSH");
        let namesrv = if has_balancer { &group.external } else { &group.namesrv.addr };
        measure(&group, &CLIENTS.map(|client| start(&group.scene, client, namesrv)), "sent");
    }

    #[test]
    #[ignore = "a long measurement; `./test figures` runs it"]
    fn one_thread_with_the_balancer() {
        measure_sends(true, one_thread);
    }

    #[test]
    #[ignore = "a long measurement; `./test figures` runs it"]
    fn many_threads_with_the_balancer() {
        measure_sends(true, many_threads);
    }

    #[test]
    #[ignore = "a long measurement; `./test figures` runs it"]
    fn one_thread_without_the_balancer() {
        measure_sends(false, one_thread);
    }

    #[test]
    #[ignore = "a long measurement; `./test figures` runs it"]
    fn consumers_with_the_balancer() {
        let group = BalancedGroup::start("SYNC_FLUSH");
        let _producer = one_thread(&group.scene, Client::Java5, &group.external);
        let consumers = CLIENTS.map(|client| {
            let mut driver = Driver::start(&group.scene, client, &group.external);
            driver.run(&format!("consumer c group={client:?} topic={TOPIC} kind=concurrent"));
            driver
        });
        measure(&group, &consumers, "got");
    }
}
