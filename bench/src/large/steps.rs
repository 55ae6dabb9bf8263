//! The measurements of `--large`. Each function runs one round.

use std::collections::HashMap;
use std::process::Command;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use skua_interop::{Kind, Process, free_port, skua, wait_until, wire};
use skua_load::installation::WorkloadShape;
use skua_load::usage::{
    cpu_seconds, cpu_seconds_of_others, cpu_seconds_of_threads, prefer_thread, status_kib,
};

use super::cold_start::cold_start;
use super::results::{Measurements, TIMED_OUT};
use super::site::{Installation, SMALL, Stage};
use crate::args::Args;
use crate::generator::{self, SendOptions, number};
use crate::runs::BackgroundLoad;
use crate::setup::{READY_TIMEOUT, first_acknowledgement};
use crate::workload::{FilterBy, Setup};

/// Longest wait for a tool or a page.
const TOOL_TIMEOUT: Duration = Duration::from_secs(60);
const SQL_PASSES: u32 = 10;
const POP_TOPIC: &str = "pops";
const POP_QUEUES: u32 = 64;

pub(crate) struct Step {
    pub name: &'static str,
    pub stage: Stage,
    with_java: bool,
    pub run: fn(&mut Installation, &Args) -> Measurements,
}

pub(crate) const LARGE: &str = "traffic-large";
pub(crate) const SMALL_TRAFFIC: &str = "traffic-small";
pub(crate) const RAFT: &str = "traffic-raft";

/// The steps of a stage run in this order.
pub(crate) const STEPS: &[Step] = &[
    Step { name: "sql", stage: Stage::Pair, with_java: true, run: sql },
    Step { name: LARGE, stage: Stage::Large, with_java: true, run: traffic },
    Step { name: "requests", stage: Stage::Large, with_java: true, run: requests },
    Step { name: "tools", stage: Stage::Large, with_java: false, run: tools },
    Step { name: "join", stage: Stage::Large, with_java: true, run: join },
    Step { name: "restart", stage: Stage::Large, with_java: true, run: restart },
    Step { name: "send", stage: Stage::Large, with_java: true, run: send },
    Step { name: SMALL_TRAFFIC, stage: Stage::Small, with_java: true, run: traffic },
    Step { name: "serial", stage: Stage::Queues, with_java: false, run: serial },
    Step { name: "cold-start", stage: Stage::Cold, with_java: false, run: cold_start },
    Step { name: RAFT, stage: Stage::Raft, with_java: true, run: traffic },
    Step { name: "failover", stage: Stage::Raft, with_java: false, run: failover },
];

impl Step {
    pub(crate) fn is_for(&self, kind: Kind, args: &Args) -> bool {
        args.wants(self.name) && (kind == Kind::Skua || self.with_java)
    }

    pub(crate) fn rounds(&self, args: &Args) -> u32 {
        if self.name == RAFT { args.raft_rounds } else { args.rounds }
    }
}

/// A part of the time of the traffic in seconds, so that one option shortens all steps.
fn part_of_traffic(args: &Args, divisor: u32) -> String {
    args.sizes.traffic_seconds.div_ceil(divisor).to_string()
}

fn traffic(site: &mut Installation, args: &Args) -> Measurements {
    site.group.wait_ready();
    site.settle();
    let (rate, seconds) = (args.sizes.rate.to_string(), part_of_traffic(args, 1));
    let mut load = site.load(&["traffic", "--rate", &rate, "--floor", &site.floor.addr]);
    load.args(["--duration", &seconds, "--warm-up", &part_of_traffic(args, 15)]);
    for id in cpu_seconds_of_threads(site.floor.id()).into_keys() {
        prefer_thread(id);
    }
    let (started, before, mut memory) = (Instant::now(), site.cpu_seconds(), 0.0);
    let helpers = [site.group.namesrv.process.id(), site.floor.id()];
    let others = || cpu_seconds_of_others() - site.cpu_seconds() - cpu_seconds(&helpers);
    let others_before = others();
    let running = thread::spawn(move || generator::report(load));
    while !running.is_finished() {
        let each = site.pids().into_iter().map(|pid| status_kib(pid, "RssAnon:") / 1024.0);
        memory = each.fold(memory, f64::max);
        thread::sleep(Duration::from_millis(250));
    }
    let report = running.join().expect("the report of the traffic");
    if report["hasPriority"] != true {
        eprintln!(
            "  busy servers can delay the generator, because only root may raise its priority"
        );
    }
    let cores = (site.cpu_seconds() - before) / started.elapsed().as_secs_f64();
    let of = |key: &str| report[key].as_f64().expect("a figure of the report");
    let time = |of: &str, at: &str| report[of][at].as_f64().expect("a measured message");
    vec![
        ("median", time("endToEndMs", "p50")),
        ("p99.9", time("endToEndMs", "p999")),
        ("longest", time("endToEndMs", "max")),
        ("floor median", time("floorMs", "p50")),
        ("floor p99.9", time("floorMs", "p999")),
        ("floor longest", time("floorMs", "max")),
        ("memory", memory),
        ("brokers' cores", cores),
        ("generator's cores", of("generatorBusy")),
        ("other cores", (others() - others_before) / started.elapsed().as_secs_f64()),
        ("exporter's share", of("exporterDone")),
        ("visits", of("visits")),
        ("refused", of("refused")),
        ("missing", of("missing")),
        ("reconnections", of("reconnections")),
    ]
}

/// Connects all clients. They send heartbeats until the result is dropped.
fn connect(site: &Installation) -> BackgroundLoad {
    let clients = BackgroundLoad::start(site.load(&["connect"]));
    site.settle();
    clients
}

fn requests(site: &mut Installation, _: &Args) -> Measurements {
    let _clients = connect(site);
    let (broker, floor) =
        (site.report(&["ask"]), site.report(&["ask", "--broker", &site.floor.addr]));
    vec![
        ("300", number(&broker["groupsOfTopicMs"])),
        ("208", number(&broker["progressOfGroupMs"])),
        ("floor 300", number(&floor["groupsOfTopicMs"])),
        ("floor 208", number(&floor["progressOfGroupMs"])),
    ]
}

/// The seconds until `workload` has succeeded.
fn seconds_of(work: impl FnOnce() -> bool) -> f64 {
    let started = Instant::now();
    if work() { started.elapsed().as_secs_f64() } else { TIMED_OUT }
}

fn tools(site: &mut Installation, _: &Args) -> Measurements {
    let _clients = connect(site);
    let (broker, namesrv) = (&site.group.brokers[0].addr, &site.group.namesrv.addr);
    let before = site.cpu_seconds();
    let answer = wire::http(broker, "/metrics").filter(|(status, _)| *status == 200);
    let metrics = answer.map_or(TIMED_OUT, |_| site.cpu_seconds() - before);

    let group_list = seconds_of(|| {
        let mut list = Command::new("timeout");
        list.arg(TOOL_TIMEOUT.as_secs().to_string()).arg(skua_interop::skua_binary());
        let output = list.args(["group", "list", "-n", namesrv]).output().expect("timeout runs");
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        let last = WorkloadShape::group(site.shape.groups - 1);
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains(&last)
    });
    site.settle();

    let addr = format!("127.0.0.1:{}", free_port());
    let mut console = skua();
    console.args(["console", "-n", namesrv, "--listen", &addr]);
    let _console = Process::start(&mut console, site.floor.scene.unused("console.log"));
    let loads = |page: &str| {
        let answer = wire::http_within(TOOL_TIMEOUT, &addr, &format!("/api/{page}"));
        answer.is_some_and(|(status, _)| status == 200)
    };
    let first_page = seconds_of(|| {
        let started = Instant::now();
        let tries = (0..).take_while(|_| started.elapsed() < TOOL_TIMEOUT);
        tries.inspect(|_| thread::sleep(Duration::from_millis(10))).any(|_| loads("overview"))
    });
    let (topic, group) = (WorkloadShape::topic(0), WorkloadShape::group(0));
    let pages = [
        "overview".to_owned(),
        "topics".to_owned(),
        "groups".to_owned(),
        "find?search=1".to_owned(),
        format!("topic?name={topic}"),
        format!("group?name={group}"),
        format!("clients?group={group}"),
        format!("broker?addr={broker}"),
    ];
    let times = pages.iter().map(|page| (seconds_of(|| loads(page)), page));
    let (slowest, page) = times.max_by(|a, b| a.0.total_cmp(&b.0)).expect("there are pages");
    eprintln!("  the slowest page is {page}");
    vec![
        ("metrics", metrics),
        ("group list", group_list),
        ("first page", first_page),
        ("slowest page", slowest),
    ]
}

fn join(site: &mut Installation, _: &Args) -> Measurements {
    site.settle();
    let report =
        site.report(&["join", "--consumers", &site.shape.connections.div_ceil(10).to_string()]);
    vec![("all", number(&report["all"])), ("in a second", number(&report["mostInASecond"]))]
}

/// Measures the CPU time of a send here. For Skua, a new broker with one topic follows.
fn send(site: &mut Installation, args: &Args) -> Measurements {
    let micros = |site: &Installation, divisor| {
        let before = site.cpu_seconds();
        let (rate, seconds) = (args.sizes.send_rate.to_string(), part_of_traffic(args, divisor));
        let report = site.report(&["send", "--rate", &rate, "--duration", &seconds]);
        // The rest of a checkpoint counts too.
        site.settle();
        (site.cpu_seconds() - before) / messages(&report) * 1e6
    };
    let large = {
        site.group.warm_up(args.java_warm_up);
        let _clients = connect(site);
        // Skua writes its busy queues once a minute. So its sends last that long, and all queues are busy.
        site.fill();
        micros(site, if site.group.kind == Kind::Skua { 5 } else { 20 })
    };
    if site.group.kind == Kind::Java {
        return vec![("large", large)];
    }
    // Its checkpoint and its unwritten pages would slow the other broker down.
    site.group.freeze();
    rustix::fs::sync();
    let small = Installation::of(SMALL, Setup::Plain, site.group.kind, args);
    let one_topic = micros(&small, 20);
    site.group.thaw();
    vec![("large", large), ("one topic", one_topic), ("ratio", large / one_topic)]
}

fn messages(report: &Value) -> f64 {
    let messages = number(&report["messages"]);
    assert!(messages > 0.0, "no message succeeded: {report}");
    messages
}

/// Kills the broker right after sends, so that its start has something to recover.
fn restart(site: &mut Installation, args: &Args) -> Measurements {
    site.settle();
    let rate = args.sizes.rate.to_string();
    messages(&site.report(&["send", "--rate", &rate, "--duration", &part_of_traffic(args, 30)]));
    let broker = &mut site.group.brokers[0];
    broker.process.kill();
    let started = Instant::now();
    broker.launch_again();
    let seconds =
        first_acknowledgement(&broker.addr, &WorkloadShape::topic(0), started).as_secs_f64();
    let cpu = site.cpu_seconds();
    site.group.wait_ready();
    vec![("CPU", cpu), ("seconds", seconds)]
}

/// The competitors take turns, because this ratio follows the speed of the machine, and that
/// speed can change by a third within minutes.
fn sql(site: &mut Installation, _: &Args) -> Measurements {
    site.group.thaw();
    site.settle();
    // One pass takes only a part of a second.
    let seconds: f64 =
        (0..SQL_PASSES).map(|_| site.group.filter(FilterBy::Sql).per_second.recip()).sum();
    site.group.freeze();
    // Unwritten pages would slow the other competitor down.
    rustix::fs::sync();
    vec![("rate", f64::from(SQL_PASSES) / seconds)]
}

/// Measures the share of the busiest thread that has no twin. The threads of a pool have one name.
fn serial(site: &mut Installation, args: &Args) -> Measurements {
    site.settle();
    let pid = site.pids()[0];
    let (before, all_before) = (cpu_seconds_of_threads(pid), site.cpu_seconds());
    let seconds = part_of_traffic(args, 5);
    let sent =
        messages(&site.report(&["send", "--evenly", "--rate", "20000", "--duration", &seconds]));
    let (after, all) = (cpu_seconds_of_threads(pid), site.cpu_seconds() - all_before);
    let mut by_name = HashMap::<&str, Vec<f64>>::new();
    for (id, (name, seconds)) in &after {
        by_name.entry(name).or_default().push(seconds - before.get(id).map_or(0.0, |it| it.1));
    }
    let single = by_name.into_iter().filter(|(_, threads)| threads.len() == 1);
    let mut single: Vec<_> =
        single.map(|(name, threads)| (name, threads[0] / all * 100.0)).collect();
    single.sort_by(|a, b| b.1.total_cmp(&a.1));
    eprintln!("  percent of each thread: {single:.1?}");
    vec![("percent", single[0].1), ("µs of a send", all / sent * 1e6)]
}

/// Kills the leader, and measures the time until another member accepts a message.
fn failover(site: &mut Installation, args: &Args) -> Measurements {
    site.group.wait_ready();
    if !std::mem::replace(&mut site.has_pops, true) {
        let count = args.sizes.pops.to_string();
        let all = ["--count", &count, "--warm-up", "0"];
        let sends =
            SendOptions { size: 100, batch: 32, queues: POP_QUEUES, ..SendOptions::plain(16) };
        site.group.produce(POP_TOPIC, sends, &all);
        let one_each = [&all[..], &["--pop", "--no-ack", "--batch", "1"]].concat();
        let report = site.group.consume(POP_TOPIC, POP_QUEUES, &one_each);
        assert!(messages(&report) >= args.sizes.pops.into(), "too few pops: {report}");
    }
    site.settle();
    let topic = WorkloadShape::topic(0);
    let brokers = &mut site.group.brokers;
    // A send does not show who leads, because the other members forward it.
    let leads = |addr: &str| wire::raft_status(addr).is_some_and(|it| it["role"] == "leader");
    let leader = wait_until("a leader that accepts messages", READY_TIMEOUT, || {
        brokers.iter().position(|broker| leads(&broker.addr) && wire::send(&broker.addr, &topic))
    });
    let (killed, took) = (Instant::now(), OnceLock::new());
    brokers[leader].process.kill();
    // Each member has a thread, so that a member that does not answer delays nothing.
    thread::scope(|scope| {
        for addr in brokers.iter().map(|broker| &broker.addr) {
            scope.spawn(|| {
                while took.get().is_none() && killed.elapsed() < READY_TIMEOUT {
                    if wire::send(addr, &topic) {
                        took.get_or_init(|| killed.elapsed().as_secs_f64());
                    }
                    thread::sleep(Duration::from_millis(5));
                }
            });
        }
    });
    brokers[leader].launch_again();
    brokers[leader].wait_registered();
    vec![("seconds", took.into_inner().unwrap_or(TIMED_OUT))]
}
