//! The servers of NATS JetStream and Kafka, each with a load generator that uses its own client.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use skua_interop::{Process, Scene, child_command, free_port};
use skua_load::usage::cpu_seconds;

use super::source;
use crate::args::Args;
use crate::generator::{run_of, with_cpu};
use crate::metrics::{Competitor, Metrics, Run};
use crate::runs::BackgroundLoad;
use crate::servers::{ELECTION_WAIT, touch};
use crate::setup::{JAVA_OPTIONS, JAVA_OPTIONS_OF_THREE, RAFT_NODES, READY_TIMEOUT};
use crate::warm_up::WarmUp;
use crate::workload::{Load, Workload};

const WARM_UP_SAMPLE_SECONDS: u32 = 3;
/// Kafka is slow for some seconds after it was frozen.
const WARM_UP_AFTER_THAW_SECONDS: u32 = 8;
const KAFKA_CLUSTER_ID: &str = "c2t1YS1iZW5jaC1rYWZrYQ";
/// The long time limits keep Kafka from moving partitions after its servers were frozen. With -1,
/// the kernel chooses the size of a socket's buffers, as it does for the other servers.
const KAFKA_SETTINGS: &str = "process.roles=broker,controller
controller.listener.names=CONTROLLER
broker.session.timeout.ms=3600000
replica.lag.time.max.ms=3600000
controller.quorum.fetch.timeout.ms=3600000
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1";

/// One server or a group of three. They are frozen between the runs.
pub(super) struct Peer {
    /// One process for all runs, so that the JVM of Kafka's client stays warm too.
    generator: BackgroundLoad,
    servers: Vec<Process>,
    has_jvm: bool,
    _scene: Scene,
}

impl Peer {
    pub(super) fn nats(work: &Workload) -> Self {
        eprintln!("{}: NATS starts", work.setup.name());
        let (programs, scene, ports) = (fetch("nats"), Scene::new(), ports(work));
        let routes = list(&ports, |_, port| format!("\"nats://127.0.0.1:{}\"", port + 1));
        let sync = if work.setup.syncs() { ", sync_interval: always" } else { "" };
        let start = |(nth, port): (usize, &u16)| {
            let mut config = format!(
                "server_name: n{nth}\nlisten: 127.0.0.1:{port}\njetstream {{ store_dir: store{sync} }}\n"
            );
            if ports.len() > 1 {
                let listen = format!("127.0.0.1:{}", port + 1);
                config +=
                    &format!("cluster {{ name: bench, listen: {listen}, routes: [{routes}] }}\n");
            }
            let dir = configured(&scene, nth, &config);
            let mut command = child_command(programs.join("nats-server"));
            Process::start(command.args(["-c", "config"]).current_dir(&dir), dir.join("nats.log"))
        };
        let servers = ports.iter().enumerate().map(start).collect();
        let mut peer = Self::of(child_command(programs.join("produce")), &ports, servers, scene);
        peer.send(work, 0, 1);
        peer.freeze();
        peer
    }

    /// Each server is a broker and a controller (KRaft).
    pub(super) fn kafka(work: &Workload, args: &Args, metrics: &mut Metrics) -> Self {
        eprintln!("{}: Kafka starts", work.setup.name());
        let (programs, scene, ports) = (fetch("kafka"), Scene::new(), ports(work));
        let java = |options: &str, class: &str| {
            let mut command = child_command("java");
            command.args(options.split(' ')).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
            command.arg("-cp").arg(format!("{0}:{0}/lib/*", programs.display())).arg(class);
            command
        };
        let voters = list(&ports, |nth, port| format!("{nth}@127.0.0.1:{}", port + 1));
        let options = if ports.len() > 1 { JAVA_OPTIONS_OF_THREE } else { JAVA_OPTIONS };
        let start = |(nth, port): (usize, &u16)| {
            let config = format!(
                "{KAFKA_SETTINGS}\nnode.id={nth}\nlog.dirs=store\ncontroller.quorum.voters={voters}\n\
                 listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{}\n",
                port + 1
            );
            let dir = configured(&scene, nth, &config);
            let mut format = java("-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool");
            format.args(["format", "-c", "config", "-t", KAFKA_CLUSTER_ID]).current_dir(&dir);
            let mut format = Process::start(&mut format, dir.join("format.log"));
            assert!(format.wait(READY_TIMEOUT).success(), "Kafka's store cannot be formatted");
            let mut server = java(options, "kafka.Kafka");
            Process::start(server.arg("config").current_dir(&dir), dir.join("kafka.log"))
        };
        let servers = ports.iter().enumerate().map(start).collect();
        // The client would warn of each server that is not up yet.
        let client =
            "-Xms1g -Xmx1g -XX:+UseParallelGC -Dorg.slf4j.simpleLogger.log.org.apache=error";
        let mut peer = Self::of(java(client, "Produce"), &ports, servers, scene);
        peer.has_jvm = true;
        // The start of the servers must not use up the time for the warm-up.
        peer.send(work, 0, 1);
        let pids = [peer.pids(), vec![peer.generator.id()]].concat();
        let warm_up = WarmUp::run(&pids, Duration::from_secs(args.java_warm_up.into()), || {
            // Otherwise the host's slow pages would look like a plateau.
            touch(work, args);
            run_of(&peer.send(work, 0, WARM_UP_SAMPLE_SECONDS)).per_second
        });
        metrics.add_warm_up(work.setup, Competitor::Kafka, &warm_up);
        peer.freeze();
        peer
    }

    fn of(mut generator: Command, ports: &[u16], servers: Vec<Process>, _scene: Scene) -> Self {
        generator.arg(list(ports, |_, port| format!("127.0.0.1:{port}")));
        Self { generator: BackgroundLoad::started(generator), servers, has_jvm: false, _scene }
    }

    fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Process::id).collect()
    }

    fn freeze(&self) {
        self.servers.iter().for_each(Process::freeze);
    }

    pub(super) fn run(&mut self, work: &Workload, args: &Args) -> Run {
        self.servers.iter().for_each(Process::thaw);
        if work.setup.is_raft() {
            thread::sleep(ELECTION_WAIT);
        }
        if self.has_jvm {
            self.send(work, 0, WARM_UP_AFTER_THAW_SECONDS);
        }
        touch(work, args);
        let report = self.send(work, args.warm_up, args.seconds);
        self.freeze();
        with_cpu(run_of(&report), &report, args)
    }

    /// Runs the load once, and returns a report with the fields of `skua bench produce --json`.
    ///
    /// The generator reads a line `SIZE MESSAGES_IN_FLIGHT BATCH SYNCED WARM_UP SECONDS`. It prints
    /// a first line of JSON when the servers are ready, and the report after the load.
    fn send(&mut self, work: &Workload, warm_up: u32, seconds: u32) -> Value {
        let Load::Send { size, in_flight, batch, .. } = work.load else {
            unreachable!("peers only get sends")
        };
        let (messages, synced) = (in_flight * batch, work.setup.syncs());
        self.generator.tell(&format!("{size} {messages} {batch} {synced} {warm_up} {seconds}"));
        self.generator.read();
        let before = cpu_seconds(&self.pids());
        self.generator.read();
        let mut report = self.generator.report.take();
        report["serverCpuSeconds"] = (cpu_seconds(&self.pids()) - before).into();
        report
    }
}

/// Downloads and builds a peer if that is needed. Returns the folder with its programs.
fn fetch(peer: &str) -> PathBuf {
    let output = Command::new(source("fetch")).arg(peer).stderr(Stdio::inherit()).output();
    let output = output.expect("fetch is a script of this crate");
    assert!(output.status.success(), "bench/peers/fetch {peer}: {}", output.status);
    Path::new(String::from_utf8_lossy(&output.stdout).trim_end()).to_owned()
}

/// The port for clients of each server. The servers reach each other at the next port.
fn ports(work: &Workload) -> Vec<u16> {
    let count = if work.setup.is_raft() { RAFT_NODES } else { 1 };
    (0..count).map(|_| free_port()).collect()
}

/// A text for each server, separated by commas.
fn list(ports: &[u16], text: impl Fn(usize, u16) -> String) -> String {
    let texts: Vec<String> = ports.iter().enumerate().map(|(nth, port)| text(nth, *port)).collect();
    texts.join(",")
}

/// Creates the folder of a server with the file `config`.
fn configured(scene: &Scene, nth: usize, config: &str) -> PathBuf {
    let dir = scene.folder(&format!("node-{nth}"));
    fs::write(dir.join("config"), config).expect("a configuration file");
    dir
}
