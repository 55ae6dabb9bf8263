//! Measures groups that elect their master, for Skua and for Java, and prints Markdown tables. This
//! needs a quiet machine, so it runs only with `./test figures`:
//!
//! - `FAILOVERS=20`: the time from `kill -9` of the master under load to the next successful send.
//!   Measures Skua's group, Java's DLedger and both controller modes, each 20 times.
//!
//! `OF=Java` measures only those whose name contains `Java`.

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use skua_interop::{
    Broker, Client, Controllers, Driver, Kind, Namesrv, Scene, Tuning, free_port, wait_until, wire,
};
use skua_seeds::number;

/// After this time, a client that looks up the route every second knows the next master.
const SETTLED: Duration = Duration::from_millis(1500);
const LIMIT: Duration = Duration::from_secs(300);
/// Members that do not lead wait this long for the next leader before they refuse a request.
const ANSWER: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    SkuaGroup,
    SkuaController,
    JavaDledger,
    JavaController,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::SkuaGroup => "Skua, group of three",
            Self::SkuaController => "Skua, controller, three brokers",
            Self::JavaDledger => "Java 5.5.0, DLedger of three",
            Self::JavaController => "Java 5.5.0, controller, three brokers",
        }
    }

    /// Returns true if `OF` is not set or is a part of the name.
    fn is_wanted(self) -> bool {
        std::env::var("OF").map_or(true, |part| self.name().contains(&part))
    }

    fn kind(self) -> Kind {
        match self {
            Self::JavaDledger | Self::JavaController => Kind::Java,
            _ => Kind::Skua,
        }
    }
}

/// Makes a setting from a text that is only known at run time. Its memory is never freed.
fn setting(text: String) -> &'static str {
    Box::leak(text.into_boxed_str())
}

struct Side {
    mode: Mode,
    brokers: Vec<Broker>,
    namesrv: Namesrv,
    controllers: Option<Controllers>,
    scene: Scene,
}

impl Side {
    /// Starts the servers and waits until they accept messages for the topic `figures`.
    fn start(mode: Mode) -> Self {
        let scene = Scene::new();
        let kind = mode.kind();
        let has_controller = matches!(mode, Mode::SkuaController | Mode::JavaController);
        let controllers = has_controller.then(|| Controllers::start(&scene, kind, 1, &[]));
        let controller = controllers.as_ref().map(Controllers::addr).unwrap_or_default();
        let namesrv = Namesrv::start(&scene, Kind::Skua);
        let peers: Vec<_> = (0..3).map(|n| format!("n{n}-127.0.0.1:{}", free_port())).collect();
        let peers = peers.join(";");
        let mut brokers = Vec::new();
        for nth in 0..3 {
            let mut settings = vec![
                "brokerName=group",
                "brokerIP2=127.0.0.1",
                "slaveReadEnable=true",
                "mappedFileSizeCommitLog=268435456",
            ];
            match mode {
                Mode::SkuaGroup | Mode::JavaDledger => settings.extend([
                    "enableDLegerCommitLog=true",
                    "dLegerGroup=group",
                    setting(format!("dLegerPeers={peers}")),
                    setting(format!("dLegerSelfId=n{nth}")),
                    "sendMessageThreadPoolNums=16",
                ]),
                Mode::SkuaController | Mode::JavaController => settings.extend([
                    "enableControllerMode=true",
                    setting(format!("controllerAddr={controller}")),
                    "brokerId=-1",
                    "brokerRole=SLAVE",
                    "allAckInSyncStateSet=true",
                ]),
            }
            let tuning = Tuning { settings, java_options: Some("-Xms1g -Xmx1g") };
            let name = format!("member-{nth}");
            brokers.push(Broker::start_tuned(&scene, kind, &name, &namesrv.addr, tuning));
        }
        let side = Self { mode, brokers, namesrv, controllers, scene };
        side.wait_whole(None);
        side
    }

    /// Returns the master that the name server knows.
    fn master(&self) -> Option<String> {
        let list = wire::cluster_list(&self.namesrv.addr)?;
        // Java writes numeric keys without quotes.
        let start = ["{0:\"", ",0:\"", "\"0\":\""]
            .iter()
            .find_map(|mark| list.find(mark).map(|at| at + mark.len()))?;
        list[start..].split('"').next().map(str::to_owned)
    }

    /// Waits until a master other than `old` accepts messages and all others follow it.
    fn wait_whole(&self, old: Option<&str>) {
        let deadline = Instant::now() + LIMIT;
        wait_until("a whole group", LIMIT, || {
            assert!(Instant::now() < deadline);
            let master = self.master().filter(|master| Some(master.as_str()) != old)?;
            let list = wire::cluster_list(&self.namesrv.addr)?;
            let all = self.brokers.iter().all(|broker| list.contains(&broker.addr));
            (all && self.is_followed(&master) && wire::send(&master, "figures")).then_some(())
        });
        if self.mode.kind() == Kind::Java {
            // Java does not show how much a new follower still lacks. It is little.
            thread::sleep(Duration::from_secs(3));
        }
    }

    fn is_followed(&self, master: &str) -> bool {
        match self.mode {
            Mode::SkuaGroup => {
                let status = wire::raft_status(master).unwrap_or_default();
                let members = status["members"].as_array().cloned().unwrap_or_default();
                members.len() == 3
                    && members.iter().all(|member| {
                        let heard = member["heardMillis"].as_u64().is_some_and(|ms| ms < 1000);
                        let near = member["lagBytes"].as_u64().is_some_and(|lag| lag < 65536);
                        member["isLeader"] == true || (heard && near)
                    })
            }
            Mode::JavaDledger => true,
            // A member that is not in sync cannot be elected.
            Mode::SkuaController | Mode::JavaController => {
                self.controllers.iter().all(|group| group.wait_in_sync("group", 3) == master)
            }
        }
    }
}

/// Sends a message to queue 0 of the topic `figures`.
fn send(addr: &str) -> bool {
    let fields = json!({
        "a": "interop", "b": "figures", "c": "TBW102", "d": "4", "e": "0", "f": "0",
        "g": "1700000000000", "h": "0", "i": "", "j": "0", "k": "false", "l": "0", "m": "false",
    });
    let answer = wire::call_within(ANSWER, addr, 310, fields, b"figure");
    answer.is_some_and(|(header, _)| header["code"] == 0)
}

/// Milliseconds from a kill to three events.
struct Times {
    /// Any of the remaining members accepts a send.
    server: u128,
    /// The name server knows the next master.
    route: u128,
    /// The Java client, which looks up the route every second, has sent a message.
    client: u128,
}

fn fail_over(side: &mut Side, driver: &Driver) -> Times {
    let master = side.master().expect("a master");
    let dead = side.brokers.iter().position(|broker| broker.addr == master).expect("one of them");
    let others: Vec<_> =
        side.brokers.iter().map(|broker| broker.addr.clone()).filter(|a| *a != master).collect();
    side.brokers[dead].process.kill();
    let killed = Instant::now();
    let first = Mutex::new(None);
    let is_first = |at: Instant| {
        let mut first = first.lock().expect("no panic under it");
        let known = first.unwrap_or(at);
        *first = Some(known.min(at));
    };
    let is_over = || first.lock().expect("no panic under it").is_some();
    let mut route = None;
    // The client's interruption is the longest time without an answer. Answers from before the kill
    // may be read after it, so the first answer after the kill does not count.
    let (mut longest, mut client) = (Duration::ZERO, killed);
    thread::scope(|scope| {
        for addr in &others {
            scope.spawn(|| {
                while !is_over() && killed.elapsed() < LIMIT {
                    if send(addr) {
                        is_first(Instant::now())
                    } else {
                        thread::sleep(Duration::from_millis(5))
                    }
                }
            });
        }
        let (mut seen, mut heard) = (driver.event_count("sent"), killed);
        loop {
            thread::sleep(Duration::from_millis(5));
            assert!(killed.elapsed() < LIMIT, "no route and no send");
            if route.is_none() && side.master().is_some_and(|now| others.contains(&now)) {
                route = Some(Instant::now());
            }
            let (now, count) = (Instant::now(), driver.event_count("sent"));
            if std::mem::replace(&mut seen, count) != count {
                let stopped = now - std::mem::replace(&mut heard, now);
                if stopped > longest {
                    (longest, client) = (stopped, now);
                }
            }
            if route.is_some_and(|at| heard > at && now > at + SETTLED) {
                break;
            }
        }
    });
    let first = first.into_inner().expect("no panic under it").expect("a good send");
    let [server, route, client] = [first, route.expect("waited for"), client]
        .map(|at| at.saturating_duration_since(killed).as_millis());
    side.brokers[dead].launch_again();
    side.wait_whole(Some(&master));
    Times { server, route, client }
}

#[test]
#[ignore = "a long measurement; `./test figures` runs it"]
fn from_the_kill_of_a_leader_to_the_next_good_send() {
    let rounds = number("FAILOVERS").unwrap_or(20);
    let mut rows = Vec::new();
    let modes = [Mode::SkuaGroup, Mode::JavaDledger, Mode::SkuaController, Mode::JavaController];
    for mode in modes.into_iter().filter(|mode| mode.is_wanted()) {
        let mut side = Side::start(mode);
        let mut driver = Driver::start(&side.scene, Client::Java5, &side.namesrv.addr);
        driver.run("producer p group=producers timeout=3000 retries=0 poll=1000");
        driver.run("flood p topic=figures prefix=f threads=4 size=1024 pause=5");
        wait_until("sends", LIMIT, || (driver.event_count("sent") > 100).then_some(()));
        let mut times = Vec::new();
        for round in 0..rounds {
            let took = fail_over(&mut side, &driver);
            eprintln!(
                "{}, round {round}: {} ms to a good send, {} to the route, {} to the client's send",
                mode.name(),
                took.server,
                took.route,
                took.client
            );
            times.push(took);
        }
        let of = |what: fn(&Times) -> u128| {
            let mut sorted: Vec<_> = times.iter().map(what).collect();
            sorted.sort_unstable();
            format!("{} / {}", sorted[sorted.len() / 2], sorted[sorted.len() - 1])
        };
        let (server, route) = (of(|times| times.server), of(|times| times.route));
        let client = of(|times| times.client);
        rows.push(format!("| {} | {server} | {route} | {client} |", mode.name()));
    }
    println!("\nkill -9 of the master under load, {rounds} rounds; ms, median / longest\n");
    println!(
        "| | first good send, any member asked | next master at the name server | first good send of a Java client that looks up routes each second |"
    );
    println!("|---|---|---|---|");
    rows.iter().for_each(|row| println!("{row}"));
}
