//! The previous release and this one run side by side. Each server is upgraded under load, one at a
//! time, and then goes back. The master is killed while both releases run.
//!
//! `interop/previous-release` builds the other binary, unless `SKUA_PREVIOUS` names it.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use serde_json::Value;
use skua_interop::{
    Client, Clients, Ledger, Process, Scene, Traffic, child_command, free_port, skua, skua_binary,
    wait_until, wire,
};

const LIMIT: Duration = Duration::from_secs(120);
/// The clients ask for routes every second.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(3);

static PREVIOUS: LazyLock<PathBuf> = LazyLock::new(|| {
    std::env::var_os("SKUA_PREVIOUS").map(PathBuf::from).unwrap_or_else(|| {
        let built =
            child_command(concat!(env!("CARGO_MANIFEST_DIR"), "/previous-release")).output();
        let built = built.expect("a script of this folder");
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        String::from_utf8_lossy(&built.stdout).trim().into()
    })
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Pair,
    Raft,
    Controller,
}

struct Server {
    role: &'static str,
    addr: String,
    file: PathBuf,
    binary: &'static Path,
    process: Process,
}

impl Server {
    fn start(role: &'static str, port: u16, file: PathBuf, binary: &'static Path) -> Self {
        let mut command = child_command(binary);
        let process =
            Process::start(command.args([role, "-c"]).arg(&file), file.with_extension("log"));
        Self { role, addr: format!("127.0.0.1:{port}"), file, binary, process }
    }

    fn start_again(&mut self, binary: &'static Path) {
        let port = self.addr.rsplit(':').next().and_then(|it| it.parse().ok()).expect("a port");
        *self = Self::start(self.role, port, self.file.clone(), binary);
    }
}

struct Cluster {
    mode: Mode,
    servers: Vec<Server>,
    name_servers: String,
    scene: Scene,
}

impl Cluster {
    /// All servers run the previous release.
    fn start(mode: Mode) -> Self {
        let (scene, mut servers) = (Scene::new(), Vec::new());
        let ports = |count| Vec::from_iter((0..count).map(|_| free_port()));
        let list = |ports: &[u16], has_ids: bool| {
            let id = |nth| if has_ids { format!("n{nth}-") } else { String::new() };
            let all =
                ports.iter().enumerate().map(|(nth, port)| format!("{}127.0.0.1:{port}", id(nth)));
            Vec::from_iter(all).join(";")
        };
        let mut start = |role: &'static str, port: u16, keys: &dyn Fn(&str) -> String| {
            let folder = scene.folder(&format!("{role}-{port}"));
            let file = folder.join("server.conf");
            std::fs::write(&file, keys(&folder.to_string_lossy())).expect("a file in the scene");
            servers.push(Server::start(role, port, file, &PREVIOUS));
        };
        let (of_name_servers, peers) = (ports(2), ports(3));
        let name_servers = list(&of_name_servers, false);
        for port in of_name_servers {
            start("namesrv", port, &|folder| {
                format!("listenPort={port}\nkvConfigPath={folder}/kv.json\n")
            });
        }
        for (nth, port) in peers.iter().enumerate().filter(|_| mode == Mode::Controller) {
            start("controller", *port, &|folder| {
                format!(
                    "controllerDLegerGroup=controllers\ncontrollerDLegerPeers={}\n\
                     controllerDLegerSelfId=n{nth}\ncontrollerStorePath={folder}\n",
                    list(&peers, true)
                )
            });
        }
        for (nth, port) in ports(if mode == Mode::Raft { 3 } else { 2 }).into_iter().enumerate() {
            let of_mode = match mode {
                Mode::Pair => {
                    format!("brokerId={nth}\nbrokerRole={}", ["ASYNC_MASTER", "SLAVE"][nth])
                }
                Mode::Raft => format!(
                    "enableDLegerCommitLog=true\ndLegerPeers={}\ndLegerSelfId=n{nth}",
                    list(&peers, true)
                ),
                Mode::Controller => format!(
                    "enableControllerMode=true\nallAckInSyncStateSet=true\ncontrollerAddr={}",
                    list(&peers, false)
                ),
            };
            start("broker", port, &|folder| {
                format!(
                    "brokerName=broker-a\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nlistenPort={port}\n\
                     grpcServerPort=-1\nnamesrvAddr={name_servers}\nregisterNameServerPeriod=10000\n\
                     storePathRootDir={folder}/store\nmappedFileSizeCommitLog=16777216\n\
                     diskSpaceWarningLevelRatio=99\nclientRefreshMillis=3000\n{of_mode}\n"
                )
            });
        }
        let cluster = Self { mode, servers, name_servers, scene };
        cluster.wait_whole();
        cluster
    }

    /// Runs a tool of this release. Returns its output if it succeeds.
    fn tool(&self, words: &str) -> Option<String> {
        let mut command = skua();
        let output =
            command.args(words.split(' ')).env("NAMESRV_ADDR", &self.name_servers).output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn brokers(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| server.role == "broker")
    }

    /// Waits until all name servers know all brokers, and all servers have caught up.
    fn wait_whole(&self) {
        wait_until("all servers", LIMIT, || {
            for name_server in self.name_servers.split(';') {
                let known = wire::cluster_list(name_server)?;
                self.brokers().all(|broker| known.contains(&broker.addr)).then_some(())?;
            }
            let report: Value = serde_json::from_str(&self.tool("cluster status --json")?).ok()?;
            let mut codes =
                report["findings"].as_array()?.iter().filter_map(|it| it["code"].as_str());
            let parts = ["slave", "raft", "sync", "controller", "master"];
            (!codes.any(|code| parts.iter().any(|part| code.contains(part)))).then_some(())
        });
    }

    fn master(&self) -> usize {
        wait_until("a master", LIMIT, || {
            let report: Value = serde_json::from_str(&self.tool("cluster status --json")?).ok()?;
            let master = report["brokers"].as_array()?.iter().find(|it| it["role"] == "master")?;
            self.servers.iter().position(|server| master["address"] == *server.addr)
        })
    }

    fn replace(&mut self, nth: usize, binary: &'static Path) {
        if self.mode == Mode::Pair && self.master() == nth {
            self.tool("cluster switch -b broker-a").expect("a switch");
            // The previous release does not forward at its stop, so clients must have moved.
            let began = Instant::now();
            wait_until("new routes", LIMIT, || (began.elapsed() > ROUTE_AGE_MAX).then_some(()));
        }
        let server = &mut self.servers[nth];
        server.process.terminate();
        assert!(server.process.wait(LIMIT).success(), "{}", server.process.output());
        server.start_again(binary);
        self.wait_whole();
    }
}

fn upgrade_and_go_back(mode: Mode) {
    let mut cluster = Cluster::start(mode);
    let kinds = [Traffic::Plain, Traffic::Delayed, Traffic::Transactional, Traffic::Timed];
    for kind in kinds {
        let create = format!("mqadmin updateTopic -c DefaultCluster -t {}", kind.name());
        cluster.tool(&create).expect("a topic");
    }
    let clients = Clients { client: Client::Java5, has_defaults: false, account: None };
    let mut ledger = Ledger::start(&cluster.scene, &cluster.name_servers, clients, &kinds);
    ledger.warm_up();
    let last = cluster.servers.len() - 1;
    (0..last).for_each(|nth| cluster.replace(nth, skua_binary()));
    assert!(ledger.failed_sends().is_empty(), "{:?}", ledger.failed_sends());

    let master = cluster.master();
    let killed = &mut cluster.servers[master];
    killed.process.kill();
    killed.start_again(killed.binary);
    cluster.wait_whole();
    ledger.warm_up();

    cluster.replace(last, skua_binary());
    (0..=last).rev().for_each(|nth| cluster.replace(nth, &PREVIOUS));
    let account = ledger.close();
    println!("{mode:?}: {account}");
    assert!(account.failed_sends.is_empty(), "{:?}", account.failed_sends);
}

#[test]
#[ignore = "it builds the previous release; `./test slow` runs it"]
fn a_pair() {
    upgrade_and_go_back(Mode::Pair);
}

#[test]
#[ignore = "it builds the previous release; `./test slow` runs it"]
fn a_raft_group() {
    upgrade_and_go_back(Mode::Raft);
}

#[test]
#[ignore = "it builds the previous release; `./test slow` runs it"]
fn brokers_with_controllers() {
    upgrade_and_go_back(Mode::Controller);
}
