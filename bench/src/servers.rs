//! The servers: started once for all workloads of a setup, and frozen while another server is loaded.

use std::io::{self, BufRead, BufReader};
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use skua_interop::{
    Broker, Kind, Namesrv, Process, Relay, S3Server, Scene, Tuning, grpc_of, wait_until, wire,
};
use skua_load::memory;
use skua_load::usage::status_kib;

use crate::args::Args;
use crate::generator::{self, SendOptions};
use crate::metrics::{Competitor, IDLE_MEMORY, Metrics, Run};
use crate::peers::secured;
use crate::profile;
use crate::setup::{BrokerLauncher, JAVA_OPTIONS, JAVA_OPTIONS_OF_NAMESRV, Preset, READY_TIMEOUT};
use crate::warm_up::WarmUp;
use crate::workload::{Setup, Workload};

/// A Raft group that was frozen may elect another master, so it gets this time to settle.
pub(crate) const ELECTION_WAIT: Duration = Duration::from_millis(1500);
const RESIDENT: &str = "VmRSS:";
const ANONYMOUS: &str = "RssAnon:";

/// The servers of one setup.
pub(crate) struct Servers {
    floor: EchoServer,
    groups: Vec<Cluster>,
}

/// Name server and brokers of one kind.
pub(crate) struct Cluster {
    pub kind: Kind,
    pub setup: Setup,
    pub namesrv: Namesrv,
    pub brokers: Vec<Broker>,
    /// Messages a second that the broker accepts while a consumer gets them all, once measured.
    pub capacity: Option<f64>,
    pub relays: Vec<Relay>,
    /// Its CPU time does not count as that of the servers.
    bucket: Option<S3Server>,
    _scene: Scene,
}

/// `skua bench echo`.
pub(crate) struct EchoServer {
    child: Child,
    pub addr: String,
    /// A folder on the disk of the servers' stores.
    pub scene: Scene,
}

impl Drop for EchoServer {
    fn drop(&mut self) {
        // Errors mean that the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Cluster {
    /// A build that counts its branches (`packaging/release --guided`) writes the counts only if it
    /// exits normally.
    fn drop(&mut self) {
        if std::env::var_os("LLVM_PROFILE_FILE").is_none() || thread::panicking() {
            return;
        }
        self.processes().for_each(Process::thaw);
        let brokers = self.brokers.iter_mut().map(|broker| &mut broker.process);
        for process in brokers.chain([&mut self.namesrv.process]) {
            process.terminate();
            assert!(process.wait(READY_TIMEOUT).success(), "no counts: {}", process.output());
        }
    }
}

impl Servers {
    pub(crate) fn start(setup: Setup, args: &Args, metrics: &mut Metrics) -> Self {
        Self::start_with(args.wants_java(setup), setup, args, metrics)
    }

    pub(crate) fn start_with(java: bool, setup: Setup, args: &Args, metrics: &mut Metrics) -> Self {
        let kinds: &[Kind] = if java { &[Kind::Java, Kind::Skua] } else { &[Kind::Skua] };
        let mut groups: Vec<Cluster> = Vec::new();
        for kind in kinds {
            eprintln!("{}: {kind:?} starts", setup.name());
            let group = Cluster::start(*kind, setup, None, metrics);
            if let Some(warm_up) = group.warm_up(args.java_warm_up) {
                metrics.add_warm_up(setup, Competitor::Java, &warm_up);
            }
            group.freeze();
            groups.push(group);
        }
        Self { floor: EchoServer::start(), groups }
    }

    /// Runs one workload, or returns `None` if this server does not take part in it.
    pub(crate) fn run(
        &mut self,
        competitor: Competitor,
        work: &Workload,
        args: &Args,
    ) -> Option<Run> {
        let started = Instant::now();
        let (run, pids) = if competitor == Competitor::Floor {
            (self.floor.run(work, args)?, vec![self.floor.id()])
        } else {
            let group =
                self.groups.iter_mut().find(|group| Competitor::of(group.kind) == competitor)?;
            group.thaw();
            touch(work, args);
            let run = group.run(work, args);
            group.freeze();
            (run, group.pids())
        };
        Some(Run {
            resident_mib: Some(mib(&pids, RESIDENT)),
            anonymous_mib: Some(mib(&pids, ANONYMOUS)),
            took_seconds: started.elapsed().as_secs_f64(),
            ..run
        })
    }

    pub(crate) fn bytes_in_bucket(&self) -> u64 {
        self.groups.iter().flat_map(|group| &group.bucket).map(S3Server::stored_bytes).sum()
    }

    /// Runs one workload of Skua under `perf`.
    pub(crate) fn profile(&mut self, work: &Workload, args: &Args) -> io::Result<()> {
        let skua = self.groups.iter_mut().find(|group| group.kind == Kind::Skua);
        let skua = skua.expect("Skua takes part in every setup");
        skua.thaw();
        touch(work, args);
        let taken = profile::take(work.name, &args.out, || {
            // Some workloads start a broker again.
            let before = skua.pids();
            skua.run(work, args);
            [before, skua.pids()].concat()
        });
        skua.freeze();
        taken
    }
}

/// Fills and frees memory before a workload that writes as fast as possible (`--touch`).
pub(crate) fn touch(work: &Workload, args: &Args) {
    if work.load.fills_memory() {
        memory::touch(&args.servers_dir(), args.touch.into()).expect("space on the disk");
    }
}

impl Cluster {
    pub(crate) fn start(
        kind: Kind,
        setup: Setup,
        preset: Option<Preset<'_>>,
        metrics: &mut Metrics,
    ) -> Self {
        let scene = Scene::new();
        let java_options = match setup {
            Setup::NameServer => Some(JAVA_OPTIONS),
            _ => preset.as_ref().map(|_| JAVA_OPTIONS_OF_NAMESRV),
        };
        let has_everything = setup.has_everything();
        let settings = has_everything.then_some(secured::NAMESRV_SETTING).into_iter().collect();
        let tuning = Tuning { settings, java_options };
        let namesrv = Namesrv::start_tuned(&scene, kind, &tuning);
        let bucket = has_everything.then(|| S3Server::start(&scene, "https"));
        let mut launcher = BrokerLauncher {
            scene: &scene,
            kind,
            namesrv: &namesrv.addr,
            preset,
            relays: Vec::new(),
            bucket: bucket.as_ref(),
        };
        let brokers = launcher.start(setup, metrics);
        let relays = launcher.relays;
        let group =
            Self { kind, setup, namesrv, brokers, capacity: None, relays, bucket, _scene: scene };
        if has_everything {
            secured::add_user(&group.namesrv.addr);
        }
        group.wait_ready();
        if setup == Setup::Plain {
            let competitor = Competitor::of(kind);
            let pids = group.pids();
            metrics.set_once("memory, idle", competitor, mib(&pids, RESIDENT), "MiB");
            metrics.set_once(IDLE_MEMORY, competitor, mib(&pids, ANONYMOUS), "MiB");
        }
        group
    }

    /// Loads a Java server until its rate stops rising, but at most for `seconds_max`.
    pub(crate) fn warm_up(&self, seconds_max: u32) -> Option<WarmUp> {
        if self.kind != Kind::Java || self.setup == Setup::Fresh {
            return None;
        }
        let mut pace = vec!["--duration", "4", "--warm-up", "0"];
        let grpc = (self.setup == Setup::Grpc).then(|| self.by_grpc());
        pace.extend(grpc.as_deref());
        let limit = Duration::from_secs(seconds_max.into());
        let warm_up = WarmUp::run(&self.pids(), limit, || match self.setup {
            Setup::NameServer => self.sample_route_rate(),
            _ => {
                generator::run_of(&self.produce("warm-up", SendOptions::plain(64), &pace))
                    .per_second
            }
        });
        if matches!(self.setup, Setup::Plain | Setup::Cold) {
            self.consume("warm-up", 8, &["--count", "1000000", "--warm-up", "0"]);
        }
        Some(warm_up)
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.brokers.iter().map(|broker| &broker.process).chain([&self.namesrv.process])
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes().map(Process::id).collect()
    }

    pub(crate) fn freeze(&self) {
        self.processes().for_each(Process::freeze);
        self.bucket.iter().for_each(|bucket| bucket.process.freeze());
    }

    /// Continues the servers and waits until they have found each other again.
    pub(crate) fn thaw(&self) {
        self.bucket.iter().for_each(|bucket| bucket.process.thaw());
        self.processes().for_each(Process::thaw);
        self.wait_ready();
        if self.setup.is_raft() {
            thread::sleep(ELECTION_WAIT);
            self.wait_ready();
        }
    }

    /// Waits until a master accepts messages and is registered.
    pub(crate) fn wait_ready(&self) {
        if !self.brokers.is_empty() {
            wait_until("a master that is known and takes messages", READY_TIMEOUT, || {
                self.master_except(None)
            });
        }
    }

    /// The broker that accepts messages and is registered as master. A `frozen` broker is not asked.
    pub(crate) fn master_except(&self, frozen: Option<&Broker>) -> Option<&Broker> {
        let list = wire::cluster_list(&self.namesrv.addr)?;
        // Java writes numbers as bare keys.
        let leads = |broker: &&Broker| {
            let [bare, quoted] = ["0", "\"0\""].map(|id| format!("{id}:\"{}\"", broker.addr));
            (list.contains(&bare) || list.contains(&quoted)) && self.accepts(broker)
        };
        let runs = |broker: &&Broker| frozen.is_none_or(|frozen| frozen.addr != broker.addr);
        self.brokers.iter().filter(runs).find(leads)
    }

    fn accepts(&self, broker: &Broker) -> bool {
        if self.setup.has_everything() {
            secured::send(&broker.addr)
        } else {
            wire::send(&broker.addr, "first")
        }
    }

    /// Options of `skua bench`: the name server, the account, and the processes whose CPU time it
    /// reports.
    fn target(&self) -> Vec<String> {
        let mut target = vec!["-n".to_owned(), self.namesrv.addr.clone()];
        target.extend(generator::cpu_of(&self.pids()));
        if self.setup.has_everything() {
            target.extend(secured::client_options());
        }
        target
    }

    /// The option of `skua bench` for load by gRPC.
    pub(crate) fn by_grpc(&self) -> String {
        format!("--grpc={}", grpc_of(&self.brokers[0].addr))
    }

    pub(crate) fn produce(&self, topic: &str, sends: SendOptions, pace: &[&str]) -> Value {
        let target = self.target();
        let target: Vec<&str> = target.iter().map(String::as_str).collect();
        generator::produce(&target, topic, sends, pace)
    }

    pub(crate) fn consume(&self, topic: &str, pulls: u32, pace: &[&str]) -> Value {
        let mut command = generator::bench("consume", &[], topic);
        command.args(self.target()).args(["-i", &pulls.to_string()]).args(pace);
        generator::report(command)
    }
}

/// The memory of these processes together.
fn mib(pids: &[u32], key: &str) -> f64 {
    pids.iter().map(|pid| status_kib(*pid, key)).sum::<f64>() / 1024.0
}

impl EchoServer {
    pub(crate) fn start() -> Self {
        let (mut command, scene) = (generator::command(), Scene::new());
        command.arg("echo").stdout(Stdio::piped());
        let mut child = command.spawn().expect("the skua binary runs");
        let mut addr = String::new();
        let output = child.stdout.take().expect("piped");
        BufReader::new(output).read_line(&mut addr).expect("its address");
        Self { child, addr: addr.trim().to_owned(), scene }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }
}
