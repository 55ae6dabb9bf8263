//! Masters and slaves of Skua and Java. Logs must be equal byte for byte. Also tests official consumers
//! that continue at the slave, and the command that lets a slave start afresh.

use std::fs;
use std::time::Duration;

use serde_json::json;
use skua_interop::{
    Broker, Client, Driver, Kind, Namesrv, Scene, Tuning, check, skua, wait_until, wire,
};

const LIMIT: Duration = Duration::from_secs(120);
/// Small files, so that logs have several of them.
const FILE_SIZE: &str = "mappedFileSizeCommitLog=1048576";

fn master(scene: &Scene, kind: Kind, namesrv: &str, settings: &[&'static str]) -> Broker {
    let mut own = vec![FILE_SIZE, "slaveReadEnable=true", "brokerIP2=127.0.0.1"];
    if kind == Kind::Java {
        // A JVM is slow just after its start.
        own.push("waitTimeMillsInSendQueue=20000");
    }
    own.extend(settings);
    member(scene, kind, "broker-a", namesrv, own)
}

fn slave(scene: &Scene, kind: Kind, namesrv: &str, settings: &[&'static str]) -> Broker {
    let mut own = vec![
        FILE_SIZE,
        "slaveReadEnable=true",
        "brokerIP2=127.0.0.1",
        "brokerName=broker-a",
        "brokerId=1",
        "brokerRole=SLAVE",
    ];
    own.extend(settings);
    member(scene, kind, "slave", namesrv, own)
}

fn member(
    scene: &Scene,
    kind: Kind,
    folder: &str,
    namesrv: &str,
    settings: Vec<&'static str>,
) -> Broker {
    let tuning = Tuning { settings, java_options: None };
    let mut broker = Broker::start_tuned(scene, kind, folder, namesrv, tuning);
    broker.wait_registered();
    broker
}

fn wait_same_log(master: &Broker, slave: &Broker) {
    wait_until("the slave's log to be the master's", LIMIT, || {
        let (ours, theirs) = (master.log(), slave.log());
        (!ours.is_empty() && ours == theirs).then_some(())
    });
}

fn send(driver: &mut Driver, topic: &str, prefix: &str, count: u32) {
    let size = 3000;
    driver.run(&format!(
        "send p topic={topic} mode=sync count={count} prefix={prefix} size={size} tags=A"
    ));
}

/// Asynchronous replication with a slave that catches up, then restarts of both brokers, then
/// double writing. In the end both logs must be equal and have every acknowledged message.
fn pair(kinds: [Kind; 2]) {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut master = master(&scene, kinds[0], &namesrv.addr, &[]);
    let mut slave = slave(&scene, kinds[1], &namesrv.addr, &[]);
    let followed = |master: &Broker| {
        wait_until("the slave at its master", LIMIT, || is_followed(master).then_some(()));
    };
    followed(&master);
    let topic = "replicated";
    wait_until("the topic", LIMIT, || wire::send(&master.addr, topic).then_some(()));
    let mut driver = Driver::start(&scene, Client::Java5, &namesrv.addr);
    driver.run("producer p group=producers timeout=20000");
    send(&mut driver, topic, "steady", 200);
    wait_same_log(&master, &slave);

    slave.stop();
    send(&mut driver, topic, "behind", 500);
    slave.start_again(kinds[1]);
    wait_same_log(&master, &slave);

    master.process.kill();
    // RocketMQ 5 needs this setting for double writing.
    let copies: &[&str] = if kinds[0] == Kind::Java { &["inSyncReplicas=2"] } else { &[] };
    master.set(&[&["brokerRole=SYNC_MASTER"], copies].concat());
    master.start_again(kinds[0]);
    followed(&master);
    slave.crash();
    followed(&master);
    let mut sent = driver.sent(topic);
    // A client that has seen a route without a master would wait half a minute before it looks
    // again, so this is a new client.
    let mut driver = Driver::start(&scene, Client::Go, &namesrv.addr);
    driver.run("producer p group=producers timeout=20000");
    send(&mut driver, topic, "twice", 100);
    sent.extend(driver.sent(topic));
    // Every send was answered after both brokers had the message.
    assert!(is_followed(&master));
    wait_same_log(&master, &slave);
    assert!(master.log().len() > 1, "the log crossed the end of a file");

    let mut driver = Driver::start(&scene, Client::Java5, &namesrv.addr);
    driver.run(&format!("scan scanner topic={topic}"));
    check::at_their_offsets(&sent, &driver.got("scanner"));
}

fn is_followed(master: &Broker) -> bool {
    wire::is_followed(&master.addr)
}

#[test]
fn a_skua_slave_of_a_java_master() {
    pair([Kind::Java, Kind::Skua]);
}

#[test]
fn the_tables_of_a_java_master_overrule_those_that_skua_has_left_in_its_log() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut master = master(&scene, Kind::Skua, &namesrv.addr, &[]);
    wait_until("the first topic", LIMIT, || wire::send(&master.addr, "ofSkua").then_some(()));
    let mut slave = slave(&scene, Kind::Skua, &namesrv.addr, &[]);
    wait_same_log(&master, &slave);
    master.stop();
    master.start_again(Kind::Java);
    wait_until("the second topic", LIMIT, || wire::send(&master.addr, "ofJava").then_some(()));
    let has_topic = |slave: &Broker| {
        let (_, body) = wire::call(&slave.addr, 21, json!({}), &[])?;
        Some(String::from_utf8_lossy(&body).contains("\"ofJava\""))
    };
    wait_until("the topic at the slave", LIMIT, || has_topic(&slave).filter(|has| *has));
    master.process.kill();
    slave.stop();
    slave.start_again(Kind::Skua);
    assert!(wait_until("the slave's topics", LIMIT, || has_topic(&slave)));
}

#[test]
fn a_java_slave_of_a_skua_master() {
    pair([Kind::Skua, Kind::Java]);
}

#[test]
fn a_consumer_carries_on_from_the_slave_and_its_offsets_come_back() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut master = master(&scene, Kind::Skua, &namesrv.addr, &["brokerRole=SYNC_MASTER"]);
    let slave = slave(&scene, Kind::Skua, &namesrv.addr, &[]);
    wait_until("the slave", LIMIT, || is_followed(&master).then_some(()));
    let mut driver = Driver::start(&scene, Client::Java5, &namesrv.addr);
    driver.run("producer p group=producers timeout=10000 retries=0");
    driver.run("send p topic=takeover mode=sync count=50 prefix=before");
    driver.run("consumer c group=takeover topic=takeover kind=concurrent");
    driver.wait_got("c", 50);
    // The slave must copy these within five seconds.
    wait_until("topic and group at the slave", Duration::from_secs(5), || {
        let has = |code, name: &str| {
            let (_, body) = wire::call(&slave.addr, code, json!({}), &[])?;
            String::from_utf8_lossy(&body).contains(name).then_some(())
        };
        has(21, "\"takeover\"").and(has(201, "\"takeover\""))
    });
    driver.run("flood p topic=takeover prefix=flood threads=4 size=300");
    driver.wait("sends", |events| events.iter().filter(|e| e.word == "sent").count() > 500);
    master.process.kill();
    driver.run("halt p");
    // With double writing, every acknowledged message survives the loss of the master's disk.
    fs::remove_dir_all(master.store()).expect("the master's store");
    let sent = driver.sent("takeover");
    // The slave may also have messages whose send had no answer when the master was killed.
    wait_until("everything acknowledged from the slave", LIMIT, || {
        check::has_all(&sent, &driver.got("c")).then_some(())
    });
}

/// The first and the next queue offset of the queue of `send_body` (codes 31 and 30).
fn bounds(broker: &Broker) -> Option<[i64; 2]> {
    let ask = |code| {
        let fields = json!({ "topic": "codes", "queueId": "0" });
        let (header, _) = wire::call(&broker.addr, code, fields, &[])?;
        header["extFields"]["offset"].as_str()?.parse::<i64>().ok()
    };
    Some([ask(31)?, ask(30)?])
}

#[test]
fn a_slave_that_was_away_too_long_is_told_the_command_and_then_filled_from_the_first_file() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut master = master(&scene, Kind::Skua, &namesrv.addr, &[]);
    let mut slave = slave(&scene, Kind::Skua, &namesrv.addr, &["slaveRefill=NEVER"]);
    let send = |count| {
        (0..count).for_each(|_| assert_eq!(wire::send_body(&master.addr, &[b'x'; 30_000]), 0))
    };
    send(10);
    wait_same_log(&master, &slave);
    slave.stop();
    send(90);
    master.stop();
    // The first file of the master expires. The slave has nothing else.
    assert!(master.log().len() > 2);
    fs::remove_file(master.commit_log().join("0".repeat(20))).expect("its first file");
    master.start_again(Kind::Skua);
    let old = slave.log();
    slave.start_again(Kind::Skua);
    for broker in [&slave, &master] {
        wait_until("the word of it", LIMIT, || {
            broker.process.output().contains("skua store set-aside").then_some(())
        });
    }
    assert!(slave.log() == old, "nothing was appended");
    slave.stop();
    let file = slave.store().with_file_name("broker.conf");
    let output = skua().args(["store", "set-aside", "-c"]).arg(file).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    slave.start_again(Kind::Skua);
    wait_same_log(&master, &slave);
    wait_until("the same bounds of the queue", LIMIT, || {
        let ours = bounds(&master)?;
        (ours[0] > 0 && bounds(&slave)? == ours).then_some(())
    });
}
