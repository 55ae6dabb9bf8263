//! Five kinds of RocketMQ clusters move to Skua while official clients send and receive. The tests
//! know no steps of their own: they do what `skua migrate check` prints.
//!
//! Each move has a short form, with fewer servers and with clients that ask for routes every second.
//! The long form has default clients, and `./test slow moves:: --nocapture` prints its results.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Output;
use std::time::{Duration, Instant};

use serde_json::Value;
use skua_interop::{
    Account, Broker, Client, Clients, Controllers, Host, Kind, Ledger, Namesrv, Process, Scene,
    Traffic, Tuning, free_port, skua, wait_until, wire,
};

use super::access::{ACCESS, ADMIN, ANN};

const LIMIT: Duration = Duration::from_secs(180);
/// The `--client-refresh` for clients that ask for routes every second.
const SHORT_REFRESH: &str = "4";
/// The tools often ask for a broker's runtime information, which is too slow with the usual options.
/// DLedger takes 4 MiB of the heap for each thread that stores a message.
const JAVA_OPTIONS: &str = concat!(
    "-Xms256m -Xmx1g -XX:MaxDirectMemorySize=1g -XX:+UseSerialGC -Dtls.server.mode=disabled \
     -XX:+UnlockDiagnosticVMOptions -XX:-DisplayVMOutput -XX:CompilerDirectivesFile=",
    env!("CARGO_MANIFEST_DIR"),
    "/java/compiler-directives.json"
);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Short,
    Long,
}

impl Form {
    fn choose<T>(self, short: T, long: T) -> T {
        if self == Self::Short { short } else { long }
    }
}

/// A server of either kind, as an operator knows it.
struct Server {
    file: PathBuf,
    process: Process,
}

/// The machines of a cluster, and the shell of its operator.
struct Site {
    /// By address.
    servers: BTreeMap<String, Server>,
    namesrv: String,
    kind: Kind,
    form: Form,
    has_users: bool,
    scene: Scene,
}

impl Site {
    fn start(kind: Kind, form: Form) -> Self {
        Self::with_name_servers(kind, form, form.choose(1, 2))
    }

    fn with_name_servers(kind: Kind, form: Form, count: usize) -> Self {
        let (scene, mut servers) = (Scene::new(), BTreeMap::new());
        for nth in 0..count {
            let name = format!("namesrv-{nth}");
            let Namesrv { addr, process } =
                Namesrv::start_at(&scene, kind, &name, &Host::default());
            let file = scene.path().join(name).join("namesrv.conf");
            servers.insert(addr, Server { file, process });
        }
        let namesrv = Vec::from_iter(servers.keys().cloned()).join(";");
        Self { servers, namesrv, kind, form, has_users: false, scene }
    }

    /// Starts a Java broker, and returns its address.
    fn add_java(&mut self, folder: &str, own: &[&'static str]) -> String {
        let mut settings = vec![
            "mappedFileSizeCommitLog=4194304",
            "brokerIP2=127.0.0.1",
            // A JVM is slow just after its start.
            "brokerFastFailureEnable=false",
            "osPageCacheBusyTimeOutMills=20000",
            "transactionTimeOut=2000",
            "transactionCheckInterval=3000",
            "transactionCheckMax=100",
        ];
        settings.extend(self.form.choose(
            &[
                "registerNameServerPeriod=10000",
                "haSendHeartbeatInterval=500",
                "timerFlushIntervalMs=5000",
            ][..],
            &[],
        ));
        settings.extend(own);
        let java_options = (self.kind == Kind::Java).then_some(JAVA_OPTIONS);
        let tuning = Tuning { settings, java_options };
        let Broker { addr, process, .. } =
            Broker::start_tuned(&self.scene, self.kind, folder, &self.namesrv, tuning);
        let file = self.scene.path().join(folder).join("broker.conf");
        self.servers.insert(addr.clone(), Server { file, process });
        addr
    }

    /// Starts a Java master with a Skua slave, and returns their addresses.
    fn add_mixed_pair(&mut self) -> (String, String) {
        let master = self.add_java("broker-a", &["brokerRole=SYNC_MASTER"]);
        let keys = serde_json::json!({ "set": {
            "brokerName": "broker-a", "brokerId": "1", "brokerRole": "SLAVE",
            "mappedFileSizeCommitLog": "4194304", "transactionCheckInterval": "3000",
        } });
        let known = Vec::from_iter(self.servers.keys().cloned());
        self.add_skua(&keys);
        let slave = self.servers.keys().find(|addr| !known.contains(addr)).expect("new").clone();
        self.wait_registered(&[master.clone(), slave.clone()], 1);
        (master, slave)
    }

    fn switch(&self, refresh: &str) -> Output {
        self.try_run(&["cluster", "switch", "-b", "broker-a", "--client-refresh", refresh])
    }

    /// Runs the command that the refusal of a first switch names.
    fn follow_advice_of_switch(&self) {
        let refusal = error(self.switch(SHORT_REFRESH));
        let advice = refusal.split('`').nth(1).and_then(|it| it.strip_prefix("skua mqadmin "));
        self.mqadmin(advice.unwrap_or_else(|| panic!("no command in: {refusal}")));
    }

    /// Waits until all name servers know these brokers, and a master for each of their names.
    fn wait_registered(&mut self, brokers: &[String], names: usize) {
        wait_until("the brokers at the name servers", LIMIT, || {
            self.servers.values_mut().for_each(|server| server.process.assert_alive());
            let is_whole = |namesrv| {
                let list = wire::cluster_list(namesrv).unwrap_or_default().replace('"', "");
                brokers.iter().all(|addr| list.contains(addr))
                    && list.matches("{0:").count() == names
            };
            self.namesrv.split(';').all(is_whole).then_some(())
        });
    }

    fn try_run(&self, words: &[&str]) -> Output {
        let mut command = skua();
        command.args(words).env("NAMESRV_ADDR", &self.namesrv);
        if self.has_users {
            command.env("SKUA_ACCESS_KEY", ADMIN.0).env("SKUA_SECRET_KEY", ADMIN.1);
        }
        command.output().expect("skua runs")
    }

    /// Runs a command of `skua` that must succeed, and returns its output.
    fn run(&self, words: &[&str]) -> String {
        let output = self.try_run(words);
        let [said, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(output.status.success(), "skua {}: {said}{errors}", words.join(" "));
        said.into_owned()
    }

    fn mqadmin(&self, line: &str) {
        self.run(&Vec::from_iter(["mqadmin"].into_iter().chain(line.split(' '))));
    }

    /// Creates topics and groups, and starts the clients.
    fn start_clients(&self) -> Ledger {
        let (client, kinds) = match self.kind {
            Kind::Java4 => (Client::Java4, &Traffic::OF_VERSION_4[..]),
            _ => (Client::Java5, &Traffic::ALL[..]),
        };
        for name in kinds.iter().map(|kind| kind.name()) {
            self.mqadmin(&format!("updateTopic -c DefaultCluster -t {name} -r 2 -w 2"));
            self.mqadmin(&format!("updateSubGroup -c DefaultCluster -g {name}"));
        }
        if kinds.contains(&Traffic::Popped) {
            self.mqadmin("setConsumeMode -c DefaultCluster -t popped -g popped -m POP -q 0");
        }
        for name in kinds.iter().map(|kind| kind.name()) {
            wait_until("the topic's route", LIMIT, || {
                self.try_run(&["mqadmin", "topicRoute", "-t", &name]).status.success().then_some(())
            });
        }
        let (has_defaults, account) = (self.form == Form::Long, self.has_users.then_some(ANN));
        Ledger::start(&self.scene, &self.namesrv, Clients { client, has_defaults, account }, kinds)
    }

    /// The steps that `skua migrate check` prints now.
    fn steps(&self) -> Vec<Value> {
        let refresh = self.form.choose(&["--client-refresh", SHORT_REFRESH][..], &[]);
        // A JVM that has just started is slow, and here it shares the machine with all the others.
        let check = ["migrate", "check", "--json", "--timeout", "60", "-n", &self.namesrv];
        let printed = self.run(&[&check, refresh].concat());
        assert!(![ADMIN.1, ANN.1, "inner-secret"].iter().any(|secret| printed.contains(secret)));
        let report: Value = serde_json::from_str(&printed).expect("JSON");
        report["steps"].as_array().expect("a list of steps").clone()
    }

    /// Does all steps under load, and checks that only Skua is left.
    fn move_in(mut self, title: &str) -> Account {
        let mut ledger = self.start_clients();
        // Only RocketMQ runs so far.
        ledger.warm_up();
        let began = Instant::now();
        for step in self.steps() {
            let failed = ledger.failed_sends().len();
            eprintln!("{:5.1?} ({failed} failed) {}", began.elapsed(), step["text"]);
            self.take(&step);
        }
        let took = began.elapsed();
        let account = ledger.close();
        println!("{title}: {took:.0?}; {account}");
        assert_eq!(self.steps(), [] as [Value; 0]);
        account
    }

    fn take(&mut self, step: &Value) {
        let addr = step["server"]["address"].as_str().unwrap_or_default();
        let file = self.servers.get(addr).map(|server| server.file.display().to_string());
        let words = step["command"].as_array().into_iter().flatten().skip(1);
        let words = Vec::from_iter(words.map(|word| match word.as_str().expect("a word") {
            "FILE" => file.as_deref().expect("the step names its server"),
            word => word,
        }));
        match step["action"].as_str().expect("an action") {
            "run" | "wait" => drop(self.run(&words)),
            "stop" => {
                let process = &mut self.servers.get_mut(addr).expect("a known server").process;
                process.terminate();
                process.wait(LIMIT);
            }
            "edit" => {
                let file = file.as_deref().expect("the step names its server");
                let removed = step["remove"].as_array().cloned().unwrap_or_default();
                let text = fs::read_to_string(file).expect("the server's file");
                let is_kept = |line: &&str| {
                    let key = line.split('=').next().unwrap_or_default();
                    !removed.contains(&key.into()) && step["set"].get(key).is_none()
                };
                let kept =
                    String::from_iter(text.lines().filter(is_kept).map(|it| format!("{it}\n")));
                fs::write(file, kept + &lines(&step["set"])).expect("the server's file");
            }
            "start" => {
                let file = PathBuf::from(file.as_deref().expect("the step names its server"));
                if step["server"]["kind"] == "broker" {
                    let text = fs::read_to_string(&file).expect("the server's file");
                    fs::write(&file, text + &shared_machine(addr)).expect("the server's file");
                }
                self.start_skua(addr, file, &words);
            }
            "add" => self.add_skua(step),
            other => panic!("no such action: {other}"),
        }
    }

    fn start_skua(&mut self, addr: &str, file: PathBuf, words: &[&str]) {
        let folder = file.parent().expect("a folder");
        let mut process =
            Process::start(skua().args(words).current_dir(folder), folder.join("skua.log"));
        wait_until("the server's port", LIMIT, || {
            process.assert_alive();
            TcpStream::connect(addr).ok()
        });
        self.servers.insert(addr.to_owned(), Server { file, process });
    }

    /// Starts new brokers. Their addresses and folders are the operator's choice.
    fn add_skua(&mut self, step: &Value) {
        let ports = Vec::from_iter((0..step["count"].as_u64().unwrap_or(1)).map(|_| free_port()));
        let peers = (0..ports.len()).map(|nth| format!("n{nth}-127.0.0.1:{}", free_port()));
        let peers = Vec::from_iter(peers).join(";");
        for (nth, port) in ports.into_iter().enumerate() {
            let (addr, folder) =
                (format!("127.0.0.1:{port}"), self.scene.folder(&format!("new-{port}")));
            let mut text = lines(&step["set"]) + &shared_machine(&addr);
            text += &format!(
                "namesrvAddr={}\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nlistenPort={port}\n\
                 storePathRootDir={1}/store\nstorePathCommitLog={1}/store/commitlog\n",
                self.namesrv,
                folder.display()
            );
            if step["set"]["enableDLegerCommitLog"] == "true" {
                text += &format!("dLegerPeers={peers}\ndLegerSelfId=n{nth}\n");
            }
            let file = folder.join("broker.conf");
            fs::write(&file, text).expect("a configuration file");
            self.start_skua(&addr, file.clone(), &["broker", "-c", &file.display().to_string()]);
        }
    }
}

/// The keys of a step as lines of a file.
fn lines(keys: &Value) -> String {
    let keys = keys.as_object().into_iter().flatten();
    keys.map(|(key, value)| format!("{key}={}\n", value.as_str().expect("a text"))).collect()
}

/// The keys that a Skua broker needs only because it shares this machine and its disk with others.
fn shared_machine(addr: &str) -> String {
    let grpc = skua_interop::grpc_of(addr);
    let port = grpc.rsplit(':').next().expect("a port");
    format!("\ngrpcServerPort={port}\ndiskSpaceWarningLevelRatio=99\n")
}

fn error(output: Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The address that a name server gives for the master of its only broker name.
fn master_at(namesrv: &str) -> Option<String> {
    let list = wire::cluster_list(namesrv)?.replace('"', "");
    Some(list.split_once("{0:")?.1.split([',', '}']).next()?.to_owned())
}

fn wait_in_routes(namesrv: &str, addr: &str) {
    wait_until("the master in the routes", LIMIT, || master_at(namesrv).filter(|it| it == addr));
}

fn no_send_failed(account: &Account) {
    assert!(account.failed_sends.is_empty(), "{account}: {:#?}", account.failed_sends.first());
}

fn masters_and_slaves_of_version_4(form: Form) {
    let mut site = Site::start(Kind::Java4, form);
    let mut brokers = Vec::new();
    for (folder, name) in [("a", "brokerName=broker-a"), ("b", "brokerName=broker-b")] {
        brokers.push(site.add_java(&format!("master-{folder}"), &[name]));
        let own = [name, "brokerId=1", "brokerRole=SLAVE"];
        brokers.push(site.add_java(&format!("slave-{folder}"), &own));
    }
    site.wait_registered(&brokers, 2);
    no_send_failed(&site.move_in("2 masters and 2 slaves of 4.9.8"));
}

fn dledger_group(form: Form) {
    let mut site = Site::start(Kind::Java, form);
    let count = form.choose(1, 3);
    let peers = Vec::from_iter((0..count).map(|nth| format!("n{nth}-127.0.0.1:{}", free_port())));
    let peers: &str = format!("dLegerPeers={}", peers.join(";")).leak();
    let brokers = Vec::from_iter((0..count).map(|nth| {
        let id: &str = format!("dLegerSelfId=n{nth}").leak();
        let group = ["brokerName=broker-a", "enableDLegerCommitLog=true", "dLegerGroup=broker-a"];
        site.add_java(&format!("member-{nth}"), &[&group[..], &[peers, id]].concat())
    }));
    site.wait_registered(&brokers, 1);
    no_send_failed(&site.move_in("a DLedger group"));
}

fn controller_mode(form: Form) {
    let mut site = Site::start(Kind::Java, form);
    let controllers = Controllers::start(&site.scene, Kind::Java, form.choose(1, 3), &[]);
    let addrs: &str = format!("controllerAddr={}", controllers.addr()).leak();
    let own = ["brokerName=broker-a", "enableControllerMode=true", "allAckInSyncStateSet=true"];
    let own = [&own[..], &["brokerId=-1", "brokerRole=SLAVE", addrs]].concat();
    let count = form.choose(2, 3);
    let brokers =
        Vec::from_iter((0..count).map(|nth| site.add_java(&format!("replica-{nth}"), &own)));
    controllers.wait_in_sync("broker-a", count);
    let Controllers { addrs, processes, .. } = controllers;
    for (nth, (addr, process)) in addrs.into_iter().zip(processes).enumerate() {
        let file = site.scene.path().join(format!("controller-{nth}/controller.conf"));
        site.servers.insert(addr, Server { file, process });
    }
    site.wait_registered(&brokers, 1);
    no_send_failed(&site.move_in("controller mode"));
}

fn broker_with_users(form: Form) {
    let mut site = Site::start(Kind::Java, form);
    site.has_users = true;
    let broker = site.add_java("broker-a", &ACCESS);
    site.wait_registered(std::slice::from_ref(&broker), 1);
    site.mqadmin(&format!("createUser -b {broker} -u {} -p {}", ANN.0, ANN.1));
    let rule = "-r Topic:*,Group:* -a Pub,Sub,Get -d Allow";
    site.mqadmin(&format!("createAcl -b {broker} -s User:{} {rule}", ANN.0));
    site.move_in("a broker with ACL 2.0");
}

fn broker_with_rocksdb(form: Form) {
    let mut site = Site::start(Kind::Java, form);
    let broker = site.add_java("broker-a", &["storeType=defaultRocksDB"]);
    site.wait_registered(&[broker], 1);
    site.move_in("a broker with storeType=defaultRocksDB");
}

macro_rules! in_both_forms {
    ($($name:ident),+) => {
        mod short {
            $(#[test]
            fn $name() {
                super::$name(super::Form::Short);
            })+
        }

        mod long {
            $(#[test]
            #[ignore = "default clients need minutes for this; `./test slow` runs it"]
            fn $name() {
                super::$name(super::Form::Long);
            })+
        }
    };
}

in_both_forms!(
    masters_and_slaves_of_version_4,
    dledger_group,
    controller_mode,
    broker_with_users,
    broker_with_rocksdb
);

/// The only pair of a cluster, so no other master can take a send.
#[test]
fn a_switch_from_rocketmq_is_refused_or_given_up_or_done_but_fails_no_send() {
    let mut site = Site::start(Kind::Java, Form::Short);
    let (master, slave) = site.add_mixed_pair();
    let ledger = site.start_clients();
    site.follow_advice_of_switch();

    // The slave is stopped while clients take it for the master.
    std::thread::scope(|scope| {
        let switching = scope.spawn(|| error(site.switch("12")));
        wait_in_routes(&site.namesrv, &slave);
        site.mqadmin("updateTopic -c DefaultCluster -t meanwhile");
        site.servers[&slave].process.terminate();
        let said = switching.join().expect("no panic");
        assert!(said.contains(&format!("{master} is still the master")), "{said}");
    });
    let Server { file, mut process } = site.servers.remove(&slave).expect("known");
    process.wait(LIMIT);
    wait_in_routes(&site.namesrv, &master);
    site.start_skua(&slave, file.clone(), &["broker", "-c", &file.display().to_string()]);
    site.wait_registered(std::slice::from_ref(&slave), 1);
    wait_until("the slave at its master", LIMIT, || wire::is_followed(&master).then_some(()));

    let done = site.switch(SHORT_REFRESH);
    assert!(done.status.success(), "{}", error(done));
    let saved = fs::read_to_string(&site.servers[&master].file).expect("the master's file");
    assert!(saved.contains("brokerRole=SLAVE\n") && saved.contains("brokerId=1\n"), "{saved}");
    site.servers.remove(&master);
    site.run(&["topic", "describe", "meanwhile"]);
    let account = ledger.close();
    println!("{}{account}", String::from_utf8_lossy(&done.stdout));
    no_send_failed(&account);
}

/// A silent name server makes the slave register again after the master is back at the other one.
#[test]
#[ignore = "takes over a minute, and a similar test is in this file; `./test slow` runs it"]
fn a_switch_that_is_given_up_leaves_no_name_server_without_a_master() {
    let mut site = Site::with_name_servers(Kind::Java, Form::Short, 2);
    let (master, slave) = site.add_mixed_pair();
    wait_until("the slave at its master", LIMIT, || wire::is_followed(&master).then_some(()));
    site.follow_advice_of_switch();
    let (awake, silent) = site.namesrv.split_once(';').expect("two name servers");
    std::thread::scope(|scope| {
        let switching = scope.spawn(|| error(site.switch("20")));
        wait_in_routes(awake, &slave);
        wait_in_routes(silent, &slave);
        site.servers[silent].process.freeze();
        site.servers[&slave].process.terminate();
        wait_in_routes(awake, &master);
        site.servers[silent].process.thaw();
        wait_until("the end of the switch", LIMIT, || {
            assert_eq!(master_at(awake).as_ref(), Some(&master));
            assert_ne!(master_at(silent), None);
            switching.is_finished().then_some(())
        });
    });
    assert_eq!(master_at(silent), Some(master));
}
