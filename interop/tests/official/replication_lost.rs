//! Masters that have lost records while a slave still has them: with a Java slave, and at the HTTP port.
//!
//! To simulate a power cut, the test restores a copy of the store that was made after an earlier kill.

use std::fs;
use std::time::Duration;

use skua_interop::{Broker, Kind, Namesrv, Scene, Tuning, wait_until, wire};

use crate::replication_foreign_peers::{
    SLAVE, copy_tree, member, wait_code, wait_followed, written_twice,
};

const LIMIT: Duration = Duration::from_secs(120);
const OK: i64 = 0;

/// Makes the master lose the last five messages that it has acknowledged.
fn lose_end(scene: &Scene, master: &mut Broker) {
    let copy = scene.path().join("copy");
    master.process.kill();
    copy_tree(&master.store(), &copy);
    master.start_again(Kind::Skua);
    wait_code(master, OK);
    (0..5).for_each(|_| assert_eq!(wire::send_code(&master.addr), OK));
    wait_followed(master);
    master.process.kill();
    fs::remove_dir_all(master.store()).expect("its store");
    copy_tree(&copy, &master.store());
}

fn wait_same_log(master: &Broker, slave: &Broker) {
    wait_until("both logs to be the same", LIMIT, || {
        (wire::is_followed(&master.addr) && slave.log() == master.log()).then_some(())
    });
}

#[test]
fn a_master_gets_it_from_a_slave_of_rocketmq_too() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    // A JVM on a busy machine can need more than the default of 5 s.
    let keys = ["brokerRole=SYNC_MASTER", "maxWaitForReplicasMillis=60000"];
    let mut master = member(&scene, "broker-a", &namesrv.addr, &keys);
    let settings = [&SLAVE[..], &["mappedFileSizeCommitLog=1048576", "brokerIP2=127.0.0.1"]];
    let tuning = Tuning { settings: settings.concat(), java_options: None };
    let mut slave = Broker::start_tuned(&scene, Kind::Java, "slave", &namesrv.addr, tuning);
    slave.wait_registered();
    wait_code(&master, OK);
    lose_end(&scene, &mut master);
    let starts_with_all = |master: &mut Broker| {
        let whole = slave.log();
        master.start_again(Kind::Skua);
        wait_code(master, OK);
        wait_same_log(master, &slave);
        for (name, bytes) in whole {
            assert!(master.log()[&name].starts_with(&bytes), "everything acknowledged is there");
        }
    };
    starts_with_all(&mut master);

    // RocketMQ can also fill an empty store, as long as its log has only one file.
    master.process.kill();
    fs::remove_dir_all(master.store()).expect("its store");
    fs::create_dir(master.store()).expect("an empty store");
    fs::write(master.store().join("filling"), "").expect("the operator's decision");
    starts_with_all(&mut master);
}

#[test]
fn an_empty_master_beside_a_full_slave_is_not_ready_and_says_why() {
    let scene = Scene::new();
    let (_namesrv, mut master, _slave) = written_twice(&scene);
    master.process.kill();
    fs::remove_dir_all(master.store()).expect("its store");
    master.launch_again();
    wait_until("the word of it", LIMIT, || {
        let (status, page) = wire::http(&master.addr, "/ready")?;
        (status != 200 && page.contains("is empty") && page.contains("touch")).then_some(())
    });
}
