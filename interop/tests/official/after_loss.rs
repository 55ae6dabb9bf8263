//! Java's push and broadcast consumers keep their offsets in memory while their broker is replaced,
//! restored or killed. They must skip nothing, and must not go back without a loss.

use std::fs;
use std::time::Duration;

use skua_interop::{Broker, Client, Driver, Kind, Namesrv, Scene, check, wait_until, wire};

use crate::replication_foreign_peers::{SLAVE, copy_tree, member, wait_code, wait_followed};

/// The topic of [`wire::send_code`].
const TOPIC: &str = "codes";
const CONSUMERS: [&str; 2] = ["push", "broadcast"];
/// The consumers ask for routes each second, and pull again 3 s after an error.
const PAUSE: &str = "pauseAfterLossMillis=12000";

fn start_clients(scene: &Scene, namesrv: &Namesrv, master: &Broker) -> Driver {
    wire::make_topic(&master.addr, TOPIC, 1);
    let mut driver = Driver::start(scene, Client::Java5, &namesrv.addr);
    driver.run(&format!("consumer push group=push topic={TOPIC} kind=concurrent poll=1000"));
    driver.run(&format!("consumer broadcast group=all topic={TOPIC} kind=broadcast poll=1000"));
    send_and_get(&mut driver, "first", 3);
    driver
}

/// Sends with a new producer, and waits until both consumers have all messages of this call.
fn send_and_get(driver: &mut Driver, prefix: &str, count: usize) {
    let before = driver.sent(TOPIC).len();
    driver.run(&format!("producer {prefix} group=producers poll=1000"));
    driver.run(&format!("send {prefix} topic={TOPIC} mode=sync count={count} prefix={prefix}"));
    driver.run(&format!("stop {prefix}"));
    let sent = driver.sent(TOPIC).split_off(before);
    for by in CONSUMERS {
        wait_until(&format!("{prefix} at {by}"), Duration::from_secs(120), || {
            check::has_all(&sent, &driver.got(by)).then_some(())
        });
    }
}

fn slave_is_promoted(role: &'static str) {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut master = member(&scene, "broker-a", &namesrv.addr, &[role]);
    let mut slave = member(&scene, "slave", &namesrv.addr, &[&SLAVE[..], &[PAUSE]].concat());
    wait_followed(&master);
    let mut driver = start_clients(&scene, &namesrv, &master);
    wait_followed(&master);
    slave.stop();
    if role.ends_with("=SYNC_MASTER") {
        wait_code(&master, 11);
        (0..4).for_each(|_| assert_eq!(wire::send_code(&master.addr), 11));
    } else {
        send_and_get(&mut driver, "lost", 5);
    }
    master.process.kill();
    slave.set(&["brokerId=0", "brokerRole=ASYNC_MASTER"]);
    slave.start_again(Kind::Skua);
    send_and_get(&mut driver, "new", 10);
    for by in CONSUMERS {
        // They have got no message that was not acknowledged.
        check::same_set(&driver.sent(TOPIC), &driver.got(by));
    }
}

#[test]
fn the_slave_of_a_sync_master_is_promoted_by_hand() {
    slave_is_promoted("brokerRole=SYNC_MASTER");
}

#[test]
fn the_slave_of_an_async_master_is_promoted_by_hand() {
    slave_is_promoted("brokerRole=ASYNC_MASTER");
}

#[test]
fn a_broker_is_killed_and_later_restored_from_a_backup() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let settings = ["flushDiskType=SYNC_FLUSH", PAUSE];
    let mut broker = member(&scene, "broker-a", &namesrv.addr, &settings);
    let mut driver = start_clients(&scene, &namesrv, &broker);
    for prefix in ["killed", "again"] {
        broker.crash();
        send_and_get(&mut driver, prefix, 100);
    }
    CONSUMERS.iter().for_each(|by| check::each_once(&driver.sent(TOPIC), &driver.got(by)));
    let fields = serde_json::json!({ "consumerGroup": "push", "topic": TOPIC, "queueId": "0" });
    wait_until("the commit from a new connection", Duration::from_secs(60), || {
        let (header, _) = wire::call(&broker.addr, 14, fields.clone(), b"")?;
        (header["extFields"]["offset"] == "203").then_some(())
    });

    let backup = scene.path().join("backup");
    broker.stop();
    copy_tree(&broker.store(), &backup);
    fs::write(backup.join("lastRun"), "restored\n").expect("the mark of a backup");
    broker.start_again(Kind::Skua);
    send_and_get(&mut driver, "lost", 5);
    broker.stop();
    fs::remove_dir_all(broker.store()).expect("its store");
    copy_tree(&backup, &broker.store());
    broker.start_again(Kind::Skua);
    send_and_get(&mut driver, "new", 10);
}
