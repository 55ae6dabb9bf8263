//! A group of brokers that elects its master, with real processes, and the commands for it.
//! `FAILOVER=n` prints the time from the end of a leader to the next successful send, n times
//! (`./test figures how_long`).

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skua_interop::{
    Client, Driver, Kind, Namesrv, Process, Scene, check, log_files, skua, wait_until, wire,
};
use skua_seeds::number;

const LIMIT: Duration = Duration::from_secs(120);

pub(super) struct Node {
    pub addr: String,
    pub dir: std::path::PathBuf,
    pub process: Process,
}

pub(super) struct Group {
    pub scene: Scene,
    pub namesrv: Namesrv,
    pub nodes: Vec<Node>,
    /// The operator's account, if there is access control.
    pub operator: Option<(&'static str, &'static str)>,
}

pub(super) fn start(dir: &std::path::Path, namesrv: &str) -> Process {
    let mut command = skua();
    command.args(["broker", "-n", namesrv, "-c"]).arg(dir.join("broker.conf")).current_dir(dir);
    Process::start(&mut command, dir.join("broker.log"))
}

pub(super) type Fill = Box<dyn Fn(&std::path::Path)>;

/// Differences from a normal group.
#[derive(Default)]
pub(super) struct Plan {
    pub operator: Option<(&'static str, &'static str)>,
    /// The members' hosts, in turn. If the only host is `[::1]`, clients and name server use IPv6,
    /// too.
    pub hosts: &'static [&'static str],
    /// Fills the store of the first member. Gets the folder with its configuration file.
    pub moves_in: Option<Fill>,
}

impl Group {
    pub(crate) fn start(size: usize, settings: &str) -> Self {
        Self::start_as(size, settings, Plan::default())
    }

    pub(crate) fn start_as(size: usize, settings: &str, plan: Plan) -> Self {
        let Plan { operator, hosts, moves_in } = plan;
        let scene = Scene::new();
        let mut namesrv = Namesrv::start(&scene, Kind::Skua);
        let by_six = hosts == ["[::1]"];
        let own_host = if by_six { "::1" } else { "127.0.0.1" };
        if by_six {
            namesrv.addr = namesrv.addr.replace("127.0.0.1", "[::1]");
        }
        // A broker uses three ports in a row. The next one is the port for other members.
        let ports: Vec<u16> = (0..size).map(|_| skua_interop::free_port()).collect();
        let peers: Vec<String> = ports
            .iter()
            .enumerate()
            .map(|(nth, port)| {
                let host = hosts.iter().cycle().nth(nth).unwrap_or(&"127.0.0.1");
                format!("n{nth}-{host}:{}", port + 1)
            })
            .collect();
        let peers = peers.join(";");
        let mut nodes = Vec::new();
        for (nth, port) in ports.iter().enumerate() {
            let dir = scene.folder(&format!("node-{nth}"));
            let text = format!(
                "brokerClusterName=DefaultCluster\nbrokerName=group\nbrokerIP1={own_host}\n\
                 listenPort={port}\nstorePathRootDir={0}/store\n\
                 storePathCommitLog={0}/store/commitlog\nmappedFileSizeCommitLog=4194304\n\
                 diskSpaceWarningLevelRatio=99\nenableDLegerCommitLog=true\ndLegerGroup=group\n\
                 dLegerPeers={peers}\ndLegerSelfId=n{nth}\nslaveReadEnable=true\n{settings}\n",
                dir.display()
            );
            let text = text + &skua_interop::cluster_key_line(&dir, settings);
            fs::write(dir.join("broker.conf"), text).expect("a configuration file");
            if let Some(fill) = moves_in.as_ref().filter(|_| nth == 0) {
                fill(&dir);
            }
            let process = start(&dir, &namesrv.addr);
            let host = if by_six { hosts[0] } else { own_host };
            nodes.push(Node { addr: format!("{host}:{port}"), dir, process });
        }
        let group = Self { scene, namesrv, nodes, operator };
        group.wait_leader();
        group
    }

    pub(crate) fn status(&self, node: usize) -> Option<Value> {
        let addr = &self.nodes[node].addr;
        match self.operator {
            Some(user) => {
                let fields = super::access::signed(json!({ "action": "status" }), &[], user);
                wire::raft_status_for(addr, fields)
            }
            None => wire::raft_status(addr),
        }
    }

    /// Returns the command `skua` with the operator's account.
    fn skua(&self) -> std::process::Command {
        let mut command = skua();
        if let Some((user, secret)) = self.operator {
            command.env("SKUA_ACCESS_KEY", user).env("SKUA_SECRET_KEY", secret);
        }
        command
    }

    pub(crate) fn leader(&self) -> Option<usize> {
        let leads =
            |node: &usize| self.status(*node).is_some_and(|status| status["role"] == "leader");
        (0..self.nodes.len()).find(leads)
    }

    /// Waits for a leader that accepts messages.
    pub(crate) fn wait_leader(&self) -> usize {
        let leader = wait_until("a leader", LIMIT, || self.leader());
        wait_until("a master at the name server", LIMIT, || {
            let list = wire::cluster_list(&self.namesrv.addr)?;
            (list.contains("0:\"") || list.contains("\"0\":")).then_some(())
        });
        leader
    }

    /// Waits until the name server sends clients to this member.
    pub(crate) fn wait_master(&self, node: usize) {
        let place = format!(":\"{}\"", self.nodes[node].addr);
        let places = [format!("0{place}"), format!("\"0\"{place}")];
        wait_until("it is the master", LIMIT, || {
            let list = wire::cluster_list(&self.namesrv.addr)?;
            places.iter().any(|place| list.contains(place)).then_some(())
        });
    }

    pub(crate) fn restart(&mut self, node: usize) {
        let process = start(&self.nodes[node].dir, &self.namesrv.addr);
        self.nodes[node].process = process;
    }

    fn log(&self, node: usize) -> BTreeMap<String, Vec<u8>> {
        log_files(&self.nodes[node].dir.join("store/commitlog"))
    }

    pub(crate) fn wait_same_logs(&self) {
        wait_until("the logs to be the same", LIMIT, || {
            let first = self.log(0);
            let same = |node: usize| self.log(node) == first;
            (!first.is_empty() && (1..self.nodes.len()).all(same)).then_some(())
        });
    }

    pub(crate) fn make_topic(&self, topic: &str) {
        wait_until("the topic", LIMIT, || {
            let made = self
                .skua()
                .args(["mqadmin", "updateTopic", "-c", "DefaultCluster", "-t", topic])
                .args(["-n", &self.namesrv.addr])
                .output();
            made.is_ok_and(|made| made.status.success()).then_some(())
        });
    }

    /// Starts one more broker as member `id`. Its list has the other members, but they do not know
    /// it yet. Returns the address of its port for other members.
    pub(crate) fn newcomer(&mut self, id: usize) -> String {
        let port = skua_interop::free_port();
        let file = self.nodes[0].dir.join("broker.conf");
        let first = fs::read_to_string(file).expect("its file");
        let peers = first.lines().find(|line| line.starts_with("dLegerPeers=")).expect("given");
        let dir = self.scene.folder(&format!("node-{id}"));
        let own = first.lines().filter(|line| {
            !["listenPort=", "storePath", "dLegerPeers=", "dLegerSelfId="]
                .iter()
                .any(|key| line.trim_start().starts_with(key))
        });
        let address = format!("127.0.0.1:{}", port + 1);
        let text = format!(
            "{}\nlistenPort={port}\nstorePathRootDir={1}/store\n\
             storePathCommitLog={1}/store/commitlog\n{peers};n{id}-{address}\ndLegerSelfId=n{id}\n",
            own.collect::<Vec<_>>().join("\n"),
            dir.display()
        );
        fs::write(dir.join("broker.conf"), text).expect("a configuration file");
        let process = start(&dir, &self.namesrv.addr);
        self.nodes.push(Node { addr: format!("127.0.0.1:{port}"), dir, process });
        address
    }

    /// Runs `skua raft` and returns the new number of members.
    pub(crate) fn change(&self, words: &[&str]) -> usize {
        let output = self
            .skua()
            .arg("raft")
            .args(&words[..1])
            .args(["--json", "-n", &self.namesrv.addr, "-b", "group"])
            .args(&words[1..])
            .output()
            .expect("skua runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let status: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        status["members"].as_array().expect("members").len()
    }
}

pub(super) fn wait_sent(driver: &Driver, more: usize) {
    let before = driver.events("sent").len();
    driver.wait("more sends", |events| {
        events.iter().filter(|event| event.word == "sent").count() >= before + more
    });
}

/// Checks that every acknowledged message is at its offset, that queues have no gaps, and that all
/// logs are equal.
pub(super) fn check_history(group: &Group, drivers: &[&Driver], topic: &str) {
    let sent: Vec<_> = drivers.iter().flat_map(|driver| driver.sent(topic)).collect();
    let mut scanner = Driver::start(&group.scene, Client::Java5, &group.namesrv.addr);
    scanner.run(&format!("scan s topic={topic}"));
    let got = scanner.got("s");
    check::dense(&got);
    check::at_their_offsets(&sent, &got);
    group.wait_same_logs();
}

#[test]
fn the_last_member_becomes_the_group_if_an_operator_agrees() {
    let mut group = Group::start(3, "");
    let last = group.wait_leader();
    wait_until("a send", LIMIT, || wire::send(&group.nodes[last].addr, "goeson").then_some(()));
    group.nodes.iter_mut().for_each(|node| node.process.kill());
    let file = group.nodes[last].dir.join("broker.conf");
    let restore = |more: &[&str]| {
        let mut command = skua();
        command.args(["raft", "restore", "-c"]).arg(&file).args(more);
        command.current_dir(&group.nodes[last].dir).status().expect("skua runs").success()
    };
    assert!(!restore(&[]), "not without a word about the loss");
    assert!(restore(&["--accept-loss"]));
    group.restart(last);
    wait_until("a send to the one that is left", LIMIT, || {
        wire::send(&group.nodes[last].addr, "goeson").then_some(())
    });
}

#[test]
fn a_group_that_cannot_be_one_is_refused() {
    let scene = Scene::new();
    let dir = scene.folder("bad");
    let refused = |keys: &str| {
        let text = format!(
            "brokerName=group\nbrokerIP1=127.0.0.1\nlistenPort={}\nstorePathRootDir={}/store\n\
             enableDLegerCommitLog=true\n{keys}\n",
            skua_interop::free_port(),
            dir.display()
        );
        fs::write(dir.join("broker.conf"), text).expect("a configuration file");
        let output =
            skua().args(["broker", "-c"]).arg(dir.join("broker.conf")).output().expect("skua runs");
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let said = refused("dLegerPeers=n0-127.0.0.1:1;n1-127.0.0.1:2\ndLegerSelfId=n2");
    assert!(said.contains("dLegerSelfId=n2 is not among the members"), "{said}");
    let said = refused("dLegerPeers=n0-127.0.0.1:1;n0-127.0.0.1:2\ndLegerSelfId=n0");
    assert!(said.contains("two members are n0"), "{said}");
    assert!(refused("dLegerPeers=n0-127.0.0.1:1").contains("needs dLegerSelfId"));
    assert!(refused("dLegerPeers=n0\ndLegerSelfId=n0").contains("is not id-host:port"));
}

/// Measures the time from the end of the leader to the first successful send. The sender tries all
/// members at once, so the time does not depend on when a client looks up the route.
#[test]
#[ignore = "a long measurement; `./test figures` runs it"]
fn how_long_a_failover_takes() {
    let rounds = number("FAILOVER").unwrap_or(20);
    let mut group = Group::start(3, "");
    wait_until("a send", LIMIT, || {
        let leader = group.leader()?;
        wire::send(&group.nodes[leader].addr, "timed").then_some(())
    });
    let mut times = Vec::new();
    for _ in 0..rounds {
        let leader = group.wait_leader();
        let others: Vec<_> = (0..3).filter(|node| *node != leader).collect();
        group.nodes[leader].process.kill();
        let began = Instant::now();
        while !others.iter().any(|node| wire::send(&group.nodes[*node].addr, "timed")) {}
        times.push(began.elapsed().as_millis());
        group.restart(leader);
        wait_until("the member back", LIMIT, || group.status(leader));
        std::thread::sleep(Duration::from_secs(1));
    }
    times.sort_unstable();
    println!("kill -9 to the first good send, ms: {times:?}, median {}", times[times.len() / 2]);
    group.wait_same_logs();
}
