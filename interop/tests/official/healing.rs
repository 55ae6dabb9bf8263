//! Logs that are damaged or have diverged: what the tools show and repair, and the slave of a Java master.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use skua_interop::{Broker, Kind, Namesrv, Scene, Tuning, skua, wait_until, wire};

use crate::replication_foreign_peers::{SLAVE, member, wait_code, written_twice};

const LIMIT: Duration = Duration::from_secs(120);

/// Sends 3.5 MB.
fn fill(master: &str) {
    (0..70).for_each(|_| assert_eq!(wire::send_body(master, &[b'b'; 50_000]), 0));
}

/// The records that a consumer gets now, from the first one on. It must skip none.
fn consume(addr: &str) -> Vec<u8> {
    let (mut all, mut next) = (Vec::new(), 0);
    let mut connection = wire::Connection::open(addr, LIMIT).expect("a connection");
    loop {
        let fields = json!({
            "consumerGroup": "readers", "topic": "codes", "queueId": "0",
            "queueOffset": next.to_string(), "maxMsgNums": "1", "sysFlag": "4",
            "commitOffset": "0", "suspendTimeoutMillis": "0", "subscription": "*",
            "subVersion": "0", "expressionType": "TAG",
        });
        let (header, record) = connection.call(11, fields, &[]).expect("an answer");
        // The broker cannot read the next message now.
        if header["code"] == 14 {
            return all;
        }
        next += usize::from(!record.is_empty());
        assert_eq!(header["extFields"]["nextBeginOffset"], next.to_string(), "{header}");
        if record.is_empty() {
            return all;
        }
        all.extend(record);
    }
}

fn log_file(store: &Path, nth: u64) -> PathBuf {
    store.join(format!("commitlog/{:020}", nth << 20))
}

fn open(store: &Path, nth: u64) -> fs::File {
    fs::File::options().write(true).open(log_file(store, nth)).expect("a log file")
}

/// Changes the flag of the first record, which no checksum of RocketMQ covers.
fn damage_header(store: &Path) {
    open(store, 0).write_all_at(b"!", 17).expect("written");
}

/// Damages each of the first three log files in another way.
fn damage_files(store: &Path) {
    damage_header(store);
    open(store, 0).write_all_at(&[0; 70_000], 200_000).expect("written");
    fs::remove_file(log_file(store, 1)).expect("deleted");
    open(store, 2).set_len(12_345).expect("shortened");
}

/// Waits until the first three log files have their checksums, and another broker is known.
pub(crate) fn wait_summed(store: &Path) {
    wait_until("the checksums", LIMIT, || {
        let fourth = store.join(format!("checksums/{:020}-{:020}", 3 << 20, 4 << 20));
        let files = [fourth, store.join("checksums/queues"), store.join("members")];
        files.iter().all(|file| file.exists()).then_some(())
    });
}

fn wait_same_log(master: &Broker, slave: &Broker) {
    wait_until("both logs to be the same", LIMIT, || (slave.log() == master.log()).then_some(()));
}

fn metric(broker: &Broker, name: &str) -> f64 {
    let (_, page) = wire::http(&broker.addr, "/metrics").expect("a page");
    let line = page.lines().find(|line| line.starts_with(name)).expect("the metric");
    line.rsplit(' ').next().and_then(|value| value.parse().ok()).expect("a number")
}

/// Runs a tool. Returns its exit code and its output.
fn tool(args: &[&str]) -> (i32, String) {
    let output = skua().args(args).output().expect("skua runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("an exit code"), text)
}

#[test]
fn metrics_and_tools_show_damage_and_a_command_repairs_it() {
    let scene = Scene::new();
    let (namesrv, master, mut slave) = written_twice(&scene);
    fill(&master.addr);
    let right = consume(&master.addr);
    // The first pull creates the consumer's group, and its record reaches the log a moment later.
    let has_group = |file: &Vec<u8>| file.windows(7).any(|bytes| bytes == b"readers");
    wait_until("the group's record", LIMIT, || master.log().values().any(has_group).then_some(()));
    wait_same_log(&master, &slave);
    let log = master.log();
    wait_summed(&master.store());
    wait_summed(&slave.store());

    // Consumers wait while the only intact copy is away.
    slave.stop();
    damage_header(&master.store());
    assert!(consume(&master.addr).is_empty());
    assert!(metric(&master, "skua_storage_damaged") > 0.0);
    let (_, findings) = tool(&["doctor", "-n", &namesrv.addr]);
    assert!(findings.contains("the commit log is damaged"), "{findings}");
    slave.start_again(Kind::Skua);
    wait_until("all messages", LIMIT, || (consume(&master.addr) == right).then_some(()));
    assert!(metric(&master, "skua_storage_healed_bytes") > 0.0);
    assert!(metric(&master, "skua_storage_damaged") < 1.0);

    slave.stop();
    let store = slave.store().display().to_string();
    damage_header(&slave.store());
    let (code, text) = tool(&["store", "verify", &store]);
    assert!(code == 1 && text.contains("do not match their checksums"), "{text}");
    damage_files(&slave.store());
    let (code, text) = tool(&["store", "verify", &store, "--repair-from", &slave.addr]);
    assert!(code == 2 && text.contains("does not send its log"), "{text}");
    let (code, text) = tool(&["store", "verify", &store, "--repair-from", &master.addr]);
    assert!(code == 0 && text.contains("all intact"), "{text}");
    damage_files(&slave.store());
    let folder = master.commit_log().display().to_string();
    assert_eq!(tool(&["store", "verify", &store, "--repair-from", &folder]).0, 0);
    assert!(slave.log() == log && master.log() == log);
}

#[test]
fn the_slave_of_a_java_master_cuts_and_heals_its_log() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let settings = vec![
        "mappedFileSizeCommitLog=1048576",
        "brokerIP2=127.0.0.1",
        "waitTimeMillsInSendQueue=20000",
        "osPageCacheBusyTimeOutMills=20000",
    ];
    let tuning = Tuning { settings, java_options: None };
    let mut master = Broker::start_tuned(&scene, Kind::Java, "broker-a", &namesrv.addr, tuning);
    master.wait_registered();
    let mut slave = member(&scene, "slave", &namesrv.addr, &SLAVE);
    (0..20).for_each(|_| wait_code(&master, 0));

    // First the logs differ in their first file. Then the slave's log is only longer.
    for master_goes_on in [true, false] {
        wait_same_log(&master, &slave);
        let common = slave.log();
        slave.stop();
        slave.set(&["brokerName=elsewhere", "brokerId=0", "brokerRole=ASYNC_MASTER"]);
        slave.start_again(Kind::Skua);
        (0..30).for_each(|_| assert_eq!(wire::send_body(&slave.addr, &[b's'; 50_000]), 0));
        slave.stop();
        if master_goes_on {
            fill(&master.addr);
        }
        slave.set(&SLAVE);
        slave.start_again(Kind::Skua);
        wait_same_log(&master, &slave);
        let folders = fs::read_dir(slave.store()).expect("its store").flatten();
        let kept = folders.map(|entry| entry.path()).filter(|path| path.join("truncated").exists());
        let kept = kept.max().expect("a folder with the removed records");
        assert!(slave.process.output().contains(&kept.display().to_string()), "the log names it");
        let range = fs::read_to_string(kept.join("truncated")).expect("its range");
        let (name, bytes) = common.last_key_value().expect("a file");
        let end = name.parse::<usize>().expect("an offset") + bytes.len();
        assert!(range.starts_with(&format!("{end}..")), "{range} was cut, not from {end}");
        wait_code(&master, 0);
    }

    wait_same_log(&master, &slave);
    wait_summed(&slave.store());
    slave.stop();
    damage_files(&slave.store());
    slave.start_again(Kind::Skua);
    wait_same_log(&master, &slave);
}
