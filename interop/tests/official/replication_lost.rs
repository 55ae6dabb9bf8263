//! Masters that have lost the end of their log in a power cut, or their whole store, while a slave
//! still has it. Also slaves that have more than their master, or fewer messages than the tables
//! that they copy refer to.
//!
//! To simulate a power cut, the tests restore a copy of the store that was made after an earlier
//! kill.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use skua_interop::{Broker, Kind, Namesrv, Relay, Scene, Tuning, skua, wait_until, wire};

use crate::replication_strangers::{
    SLAVE, copy_tree, member, wait_code, wait_followed, written_twice,
};

const LIMIT: Duration = Duration::from_secs(120);
const OK: i64 = 0;
const NO_SLAVE: i64 = 11;
const NO_MASTER: i64 = 14;

/// Makes the master lose the last five messages that it has acknowledged.
fn lose_end(scene: &Scene, master: &mut Broker, slave: &mut Broker, slave_is_there: bool) {
    let copy = scene.path().join("copy");
    master.process.kill();
    copy_tree(&master.store(), &copy);
    master.start_again(Kind::Skua);
    wait_code(master, OK);
    (0..5).for_each(|_| assert_eq!(wire::send_code(&master.addr), OK));
    wait_followed(master);
    if !slave_is_there {
        slave.stop();
    }
    master.process.kill();
    fs::remove_dir_all(master.store()).expect("its store");
    copy_tree(&copy, &master.store());
}

fn wait_same_log(master: &Broker, slave: &Broker) {
    wait_until("both logs to be the same", LIMIT, || {
        (wire::is_followed(&master.addr) && slave.log() == master.log()).then_some(())
    });
}

/// Requests an offset of queue 0.
fn offset(broker: &Broker, code: i32, mut fields: Value) -> Option<i64> {
    fields["queueId"] = json!("0");
    let (header, _) = wire::call(&broker.addr, code, fields, &[])?;
    (header["code"] == 0).then(|| header["extFields"]["offset"].as_str()?.parse().ok())?
}

fn max_offset(broker: &Broker, topic: &str) -> Option<i64> {
    offset(broker, 30, json!({ "topic": topic }))
}

fn committed(broker: &Broker, topic: &str) -> Option<i64> {
    let asked = json!({ "topic": topic, "consumerGroup": "G", "setZeroIfNotFound": "false" });
    offset(broker, 14, asked)
}

fn has_topic(broker: &Broker, topic: &str) -> bool {
    let answer = wire::call(&broker.addr, 351, json!({ "topic": topic }), &[]);
    answer.is_some_and(|(header, _)| header["code"] == 0)
}

fn make_group(broker: &Broker) {
    let group = json!({ "groupName": "G", "consumeEnable": true, "retryQueueNums": 1 });
    let (header, _) =
        wire::call(&broker.addr, 200, json!({}), group.to_string().as_bytes()).expect("an answer");
    assert_eq!(header["code"], 0, "{header}");
}

fn commit(broker: &Broker, topic: &str, offset: i64) {
    let fields = json!({
        "consumerGroup": "G", "topic": topic, "queueId": "0", "commitOffset": offset.to_string(),
    });
    let (header, _) = wire::call(&broker.addr, 15, fields, &[]).expect("an answer");
    assert_eq!(header["code"], 0, "{header}");
}

#[test]
fn a_master_gets_from_its_slave_what_a_power_cut_took() {
    let scene = Scene::new();
    let (_namesrv, mut master, mut slave) = written_twice(&scene);
    lose_end(&scene, &mut master, &mut slave, true);
    let whole = slave.log();
    master.start_again(Kind::Skua);
    wait_code(&master, OK);
    wait_same_log(&master, &slave);
    for (name, bytes) in whole {
        assert!(master.log()[&name].starts_with(&bytes), "everything acknowledged is there");
    }
    assert!(!slave.process.output().contains("diverged"));
}

#[test]
fn a_master_gets_it_from_a_slave_of_rocketmq_too() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut master = member(&scene, "broker-a", &namesrv.addr, &["brokerRole=SYNC_MASTER"]);
    let settings = [&SLAVE[..], &["mappedFileSizeCommitLog=1048576", "brokerIP2=127.0.0.1"]];
    let tuning = Tuning { settings: settings.concat(), java_options: None };
    let mut slave = Broker::start_tuned(&scene, Kind::Java, "slave", &namesrv.addr, tuning);
    slave.wait_registered();
    wait_code(&master, OK);
    lose_end(&scene, &mut master, &mut slave, true);
    let whole = slave.log();
    master.start_again(Kind::Skua);
    wait_code(&master, OK);
    wait_same_log(&master, &slave);
    for (name, bytes) in whole {
        assert!(master.log()[&name].starts_with(&bytes), "everything acknowledged is there");
    }
}

fn aside(broker: &Broker) -> Vec<PathBuf> {
    let entries = fs::read_dir(broker.store()).expect("its store").flatten();
    let is_aside = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("aside-"))
    };
    entries.map(|entry| entry.path()).filter(is_aside).collect()
}

fn messages_in(store: &Path) -> usize {
    let output = skua().args(["store", "dump"]).arg(store).output().expect("skua runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.matches("codes").count()
}

#[test]
fn a_slave_that_comes_when_the_master_has_gone_on_cuts_what_only_it_has() {
    let scene = Scene::new();
    let (_namesrv, mut master, mut slave) = written_twice(&scene);
    lose_end(&scene, &mut master, &mut slave, false);
    master.start_again(Kind::Skua);
    (0..3).for_each(|_| assert_eq!(wire::send_code(&master.addr), NO_SLAVE));
    slave.start_again(Kind::Skua);
    wait_same_log(&master, &slave);
    wait_code(&master, OK);
    let [kept] = &aside(&slave)[..] else { panic!("one folder: {:?}", aside(&slave)) };
    assert!(slave.process.output().contains(&kept.display().to_string()), "its log names it");
    assert!(messages_in(kept) >= 5, "what was cut can be read");
    assert!(!slave.store().join("cut").exists(), "asked for once");
    // Both brokers must have the next messages at the same queue offsets.
    let end = max_offset(&master, "codes");
    wait_until("the slave's queue", LIMIT, || (max_offset(&slave, "codes") == end).then_some(()));
}

#[test]
fn an_empty_master_beside_a_full_slave_serves_nobody_until_it_is_filled() {
    let scene = Scene::new();
    let (_namesrv, mut master, slave) = written_twice(&scene);
    make_group(&master);
    commit(&master, "codes", 7);
    wait_until("the offset at the slave", LIMIT, || {
        (committed(&slave, "codes") == Some(7)).then_some(())
    });
    let (whole, end) = (slave.log(), max_offset(&slave, "codes"));
    master.process.kill();
    fs::remove_dir_all(master.store()).expect("its store");
    master.launch_again();
    wait_until("the word of it", LIMIT, || {
        let (status, page) = wire::http(&master.addr, "/ready")?;
        (status != 200 && page.contains("is empty") && page.contains("touch")).then_some(())
    });
    assert_eq!(wire::send_code(&master.addr), NO_MASTER);
    // In this time the slave connects, and could copy the master's empty tables.
    thread::sleep(Duration::from_secs(6));
    assert!(has_topic(&slave, "codes"), "an empty master takes no topics away");
    fs::write(master.store().join("filling"), "").expect("as it says");
    master.wait_registered();
    assert_eq!(wire::send_code(&master.addr) % NO_SLAVE, OK);
    assert!(max_offset(&master, "codes") > end);
    assert_eq!(committed(&master, "codes"), Some(7));
    for (name, bytes) in whole {
        assert!(master.log()[&name].starts_with(&bytes), "everything is there");
    }
    wait_code(&master, OK);
    wait_same_log(&master, &slave);
}

/// The master must also get topics that were created after the copy.
#[test]
fn a_master_whose_store_is_an_older_copy_gets_the_rest_from_its_slave() {
    let scene = Scene::new();
    let (_namesrv, mut master, slave) = written_twice(&scene);
    wait_code(&master, OK);
    let copy = scene.path().join("copy");
    master.stop();
    copy_tree(&master.store(), &copy);
    master.start_again(Kind::Skua);
    wait_code(&master, OK);
    wire::make_topic(&master.addr, "Newer", 1);
    assert!(wire::send(&master.addr, "Newer"));
    wait_until("the topic at the slave", LIMIT, || has_topic(&slave, "Newer").then_some(()));
    wait_followed(&master);
    let whole = slave.log();
    master.stop();
    fs::remove_dir_all(master.store()).expect("its store");
    copy_tree(&copy, &master.store());
    master.start_again(Kind::Skua);
    wait_code(&master, OK);
    wait_same_log(&master, &slave);
    for (name, bytes) in whole {
        assert!(master.log()[&name].starts_with(&bytes), "everything acknowledged is there");
    }
    assert_eq!(max_offset(&master, "Newer"), Some(1));
    assert!(has_topic(&master, "Newer") && has_topic(&slave, "Newer"));
}

#[test]
fn a_topic_made_just_before_the_master_was_lost_is_at_its_slave() {
    let scene = Scene::new();
    let (_namesrv, mut master, slave) = written_twice(&scene);
    for n in 0..5 {
        let topic = format!("New{n}");
        wait_code(&master, OK);
        wire::make_topic(&master.addr, &topic, 1);
        // The send was answered after the slave had the message, too.
        assert!(wire::send(&master.addr, &topic));
        master.process.kill();
        wait_until("the topic at the slave", LIMIT, || has_topic(&slave, &topic).then_some(()));
        assert_eq!(max_offset(&slave, &topic), Some(1));
        master.start_again(Kind::Skua);
    }
}

#[test]
fn a_refilled_slave_knows_where_queues_go_on_whose_messages_have_expired() {
    let scene = Scene::new();
    let (_namesrv, mut master, mut slave) = written_twice(&scene);
    wire::make_topic(&master.addr, "Old", 1);
    (0..8)
        .for_each(|_| assert!(wire::send(&master.addr, "Old") || !wire::is_followed(&master.addr)));
    let next = max_offset(&master, "Old").expect("it has messages");
    assert!(next > 0);
    let body = vec![b'b'; 256 << 10];
    for _ in 0..12 {
        wire::send_body(&master.addr, &body);
    }
    wait_followed(&master);
    // Deletes the first file, like its expiry would.
    master.stop();
    let first = master.log().into_keys().next().expect("a file");
    fs::remove_file(master.commit_log().join(first)).expect("the oldest file");
    master.start_again(Kind::Skua);
    assert_eq!(offset(&master, 31, json!({ "topic": "Old" })), Some(next), "all have expired");
    slave.stop();
    fs::remove_dir_all(slave.store()).expect("its store");
    slave.start_again(Kind::Skua);
    wait_same_log(&master, &slave);
    wait_until("the queue's next offset", LIMIT, || {
        (max_offset(&slave, "Old") == Some(next)).then_some(())
    });
}

#[test]
fn a_slave_takes_no_offset_over_before_it_has_the_messages() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let master = member(&scene, "broker-a", &namesrv.addr, &["brokerRole=ASYNC_MASTER"]);
    let addr: SocketAddr = master.addr.parse().expect("an address");
    let relay = Relay::start((addr.ip(), addr.port() + 1).into());
    let ha: &'static str = format!("haMasterAddress={}", relay.addr).leak();
    let slave = member(
        &scene,
        "slave",
        &namesrv.addr,
        &[&SLAVE[..], &[ha, "haHousekeepingInterval=600000"]].concat(),
    );
    wait_followed(&master);
    make_group(&master);
    wire::make_topic(&master.addr, "T", 1);
    assert!(wire::send(&master.addr, "T"));
    commit(&master, "T", 1);
    wait_until("the offset", LIMIT, || (committed(&slave, "T") == Some(1)).then_some(()));

    // The transfer of the log stops, but requests continue.
    relay.stall();
    (0..4).for_each(|_| assert!(wire::send(&master.addr, "T")));
    commit(&master, "T", 5);
    // Tables are copied in order. When the slave has a later topic, it has also seen the earlier
    // changes.
    for topic in ["Later", "Latest"] {
        wire::make_topic(&master.addr, topic, 1);
        wait_until("a topic at the slave", LIMIT, || has_topic(&slave, topic).then_some(()));
    }
    assert_eq!(max_offset(&slave, "T"), Some(1));
    assert_eq!(committed(&slave, "T"), Some(1), "no further than the messages");
    relay.pass();
    wait_until("the offset with the messages", LIMIT, || {
        (committed(&slave, "T") == Some(5)).then_some(())
    });
    assert_eq!(max_offset(&slave, "T"), Some(5));
}
