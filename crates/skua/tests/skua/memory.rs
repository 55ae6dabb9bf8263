//! A broker with little memory.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use skua_interop::{Broker, Kind, Namesrv, Process, Tuning, unavailable, wait_until, wire};

use crate::common::{ports, scene, skua};

const MIB: u64 = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(60);

fn metric(broker: &str, name: &str) -> u64 {
    let (_, page) = wire::http(broker, "/metrics").expect("the broker lives");
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    value.unwrap_or_else(|| panic!("{name} in {page}")) as u64
}

#[test]
fn the_key_sets_the_budget_and_the_log_and_the_metrics_show_it() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let tuning = Tuning { settings: vec!["memoryLimitMiB=96"], ..Tuning::default() };
    let mut broker = Broker::start_tuned(&scene, Kind::Skua, "a", &namesrv.addr, tuning);
    broker.wait_registered();
    assert_eq!(metric(&broker.addr, "skua_memory_limit_bytes"), 96 * MIB);
    assert_eq!(metric(&broker.addr, r#"skua_memory_pool_limit_bytes{pool="answers"}"#), 12 * MIB);
    let log = broker.process.output();
    let line = log.lines().find(|line| line.contains("memory budget")).expect("a line");
    assert!(line.contains("96") && line.contains("memoryLimitMiB"), "{line}");
}

#[test]
fn a_broker_takes_no_more_topics_than_its_name_server_can_read_after_a_restart() {
    let scene = scene();
    let tuning = Tuning { settings: vec!["memoryLimitMiB=64"], ..Tuning::default() };
    let mut namesrv = Namesrv::start_tuned(&scene, Kind::Skua, &tuning);
    let mut broker = Broker::start(&scene, Kind::Skua, "a", &namesrv.addr);
    broker.wait_registered();
    wire::make_topic(&broker.addr, "Innocent", 1);
    let mut connection = wire::Connection::open(&broker.addr, PATIENCE).expect("a connection");
    let refusal = (0..10_000).find_map(|nth| {
        let fields = json!({
            "topic": format!("T{nth}"), "defaultTopic": "TBW102", "readQueueNums": "1",
            "writeQueueNums": "1", "perm": "6", "topicFilterType": "SINGLE_TAG", "order": "false",
            "attributes": format!("+brokers={}", "\u{3}".repeat(4096)),
        });
        let (header, _) = connection.call(17, fields, b"").expect("an answer");
        (header["code"] != 0).then(|| header["remark"].to_string())
    });
    // The route of a deleted topic must not stay, because no quota counts it.
    for nth in 0..20 {
        connection.call(215, json!({"topic": format!("T{nth}")}), b"").expect("an answer");
    }
    wire::make_topic(&broker.addr, "Later", 1);
    wait_until("the end of the route", PATIENCE, || {
        wire::call(&namesrv.addr, 105, json!({"topic": "T0"}), b"").filter(|it| it.0["code"] == 17)
    });
    namesrv.process.kill();
    namesrv.start_again(&scene);
    wait_until("the route", PATIENCE, || {
        wire::call(&namesrv.addr, 105, json!({"topic": "Innocent"}), b"")
            .filter(|it| it.0["code"] == 0)
    });
    assert!(refusal.is_some_and(|it| it.contains("give the name servers more memory")));
}

/// A cgroup with a memory limit, which is removed when the value is dropped.
struct Cgroup(PathBuf);

impl Cgroup {
    fn new(limit: u64) -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        // In version 2, a group with processes cannot have children with limits.
        let (parent, limit_file, swap) = match own.lines().find_map(|it| it.split_once(":memory:/"))
        {
            Some((_, own)) => {
                let top = Path::new("/sys/fs/cgroup/memory");
                let parent = if top.join(own).is_dir() { top.join(own) } else { top.to_owned() };
                (parent, "memory.limit_in_bytes", "memory.swappiness")
            }
            None => ("/sys/fs/cgroup".into(), "memory.max", "memory.swap.max"),
        };
        let group = Self(parent.join(format!("skua-test-{}", std::process::id())));
        fs::create_dir(&group.0).ok()?;
        fs::write(group.0.join(limit_file), limit.to_string()).ok()?;
        // A kernel without swap has no such file.
        let _ = fs::write(group.0.join(swap), "0");
        Some(group)
    }

    /// A command that runs the binary in this group.
    fn skua(&self) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(self.0.join("cgroup.procs"));
        command.arg(skua().get_program());
        command
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// Runs `skua bench` with 32 connections. All its requests must succeed.
fn bench(namesrv: &str, load: &str) {
    let words = format!("bench {load} --json -n {namesrv} -t T -c 32 -w 0 --timeout 60");
    let output = skua().args(words.split(' ')).output();
    let output = output.expect("skua runs");
    let report = serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap_or_default();
    assert!(report["errors"] == json!([]) && report["unanswered"] == 0, "{output:?}");
}

/// 32 connections ask for eight messages each. They read only when the broker has no room left.
fn pull_late(broker: &str) {
    let pull = |queue: u32, offset: u32| {
        let fields = json!({
            "consumerGroup": "G", "topic": "T", "queueId": queue.to_string(),
            "queueOffset": offset.to_string(),
            "maxMsgNums": "1", "sysFlag": "4", "commitOffset": "0", "suspendTimeoutMillis": "0",
            "subscription": "*", "subVersion": "0",
        });
        wire::frame(wire::VERSION, 11, fields, b"")
    };
    let ask = |reader: u32| {
        let mut socket = TcpStream::connect(broker).expect("the broker lives");
        socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let pulls: Vec<u8> = (0..8).flat_map(|nth| pull(nth, reader % 4)).collect();
        socket.write_all(&pulls).expect("the broker lives");
        socket
    };
    let sockets: Vec<_> = (0..32).map(ask).collect();
    let waits = r#"skua_memory_pool_waits_total{pool="answers"}"#;
    wait_until("readers that wait", PATIENCE, || (metric(broker, waits) > 0).then_some(()));
    let read = |socket: TcpStream| {
        let read = std::io::copy(&mut socket.take(8 * MIB), &mut std::io::sink());
        read.is_ok_and(|read| read == 8 * MIB)
    };
    let readers = sockets.into_iter().map(|socket| std::thread::spawn(move || read(socket)));
    let readers: Vec<_> = readers.collect();
    let served = readers.into_iter().flat_map(|reader| reader.join()).filter(|is| *is).count();
    // On a busy machine the first readers may be too late.
    let closed = metric(broker, r#"skua_memory_pool_stalls_total{pool="answers"}"#);
    assert!(served > 0 && served as u64 + closed >= 32, "{served} served, {closed} closed");
}

#[test]
#[ignore = "needs root rights to make a cgroup; `./test system` runs it"]
fn a_broker_in_a_cgroup_of_128_mib_survives_large_messages() {
    let Some(cgroup) = Cgroup::new(128 * MIB) else { unavailable("a cgroup with a memory limit") };
    for flush in ["ASYNC_FLUSH", "SYNC_FLUSH"] {
        let scene = scene();
        let (dir, [namesrv, port, grpc]) = (scene.folder("standalone"), ports());
        let settings = format!(
            "bindAddress=127.0.0.1\nflushDiskType={flush}\nsyncFlushTimeout=60000\n\
             diskSpaceWarningLevelRatio=99\nmappedFileSizeCommitLog=67108864\n"
        );
        fs::write(dir.join("broker.conf"), settings).expect("a configuration file");
        let words = format!(
            "standalone --data . -c broker.conf --namesrv-port {namesrv} --listen-port {port} \
             --grpc-port {grpc}"
        );
        let mut command = cgroup.skua();
        command.args(words.split(' ')).current_dir(&dir);
        let mut process = Process::start(&mut command, dir.join("standalone.log"));
        let [namesrv, broker, grpc] = [namesrv, port, grpc].map(|port| format!("127.0.0.1:{port}"));
        wait_until("the broker", PATIENCE, || {
            process.assert_alive();
            wire::http(&broker, "/ready").filter(|(status, _)| *status == 200)
        });
        bench(&namesrv, "produce -s 1048576 -i 64 --count 64");
        bench(&namesrv, &format!("produce -s 1048576 -i 64 --count 64 --grpc {grpc}"));
        // The flush makes no difference to readers.
        if flush == "ASYNC_FLUSH" {
            pull_late(&broker);
            bench(&namesrv, &format!("consume -i 64 --count 100 --grpc {grpc}"));
        }
        process.assert_alive();
        assert_eq!(metric(&broker, "skua_memory_limit_bytes"), 128 * MIB);
    }
}
