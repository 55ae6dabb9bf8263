//! A slave acts for its dead master (`enableSlaveActingMaster`), with access control. With
//! `SKUA_INTEROP_SERVER=java`, the name server and the other master are RocketMQ's.

use std::time::Duration;

use serde_json::json;
use skua_interop::{Broker, Client, Driver, Kind, Namesrv, Scene, Tuning, check, wait_until};

use super::access::{ACCESS, ADMIN, as_user, make_topic, send_fields};

const LIMIT: Duration = Duration::from_secs(120);
const ACCOUNT: &str = "ak=admin sk=admin-secret poll=500";
const PAIR: [&str; 8] = [
    "brokerName=broker-a",
    "brokerIP2=127.0.0.1",
    "enableSlaveActingMaster=true",
    "enableRemoteEscape=true",
    "messageDelayLevel=10s",
    "transactionTimeOut=500",
    "transactionCheckInterval=500",
    "transactionCheckMax=1000",
];

#[test]
fn a_slave_delivers_what_waits_and_its_returning_master_repeats_nothing() {
    let scene = Scene::new();
    let tuning = |settings| Tuning { settings, java_options: None };
    let namesrv =
        Namesrv::start_tuned(&scene, Kind::under_test(), &tuning(vec!["supportActingMaster=true"]));
    let start = |kind, name, shared: &[&'static str], own: &[&'static str]| {
        let tuning = tuning([&ACCESS, shared, own].concat());
        let mut broker = Broker::start_tuned(&scene, kind, name, &namesrv.addr, tuning);
        broker.wait_registered();
        broker
    };
    let other = start(Kind::under_test(), "broker-b", &[], &[]);
    let mut master = start(Kind::Skua, "master", &PAIR, &["brokerRole=SYNC_MASTER"]);
    let slave = start(Kind::Skua, "slave", &PAIR, &["brokerRole=SLAVE", "brokerId=1"]);
    for topic in ["waiting", "popped", "lonely", "read", "probe"] {
        make_topic(&master.addr, topic);
    }
    make_topic(&other.addr, "popped");
    assert_eq!(as_user(&master.addr, ADMIN, 200, json!({}), r#"{"groupName":"probes"}"#).0, 0);
    let pops = json!({"topic": "popped", "consumerGroup": "popping", "mode": "POP"}).to_string();
    for broker in [&master, &other] {
        assert_eq!(as_user(&broker.addr, ADMIN, 401, json!({}), &pops).0, 0);
    }
    let wait_for_slave = |master: &Broker| {
        wait_until("the slave to have the log", LIMIT, || {
            (as_user(&master.addr, ADMIN, 310, send_fields("probe"), "x").0 == 0).then_some(())
        });
    };
    wait_for_slave(&master);

    let mut driver = Driver::start(&scene, Client::Java5, &namesrv.addr);
    driver.run(&format!("producer p group=producers timeout=20000 {ACCOUNT}"));
    driver.run(&format!("transactor yes group=commits {ACCOUNT}"));
    driver.run(&format!("transactor no group=rollbacks {ACCOUNT}"));
    driver.run("transact yes topic=waiting count=4 prefix=half local=unknown");
    let committed = driver.events("half");
    driver.run("transact no topic=waiting count=4 prefix=never local=unknown");
    driver.run("send p topic=read mode=sync count=1 prefix=read");
    driver.run("send p topic=popped mode=sync count=8 prefix=popped");
    driver.run(&format!("consumer q group=popping topic=popped kind=pop fail=1 {ACCOUNT}"));
    wait_until("the pops", LIMIT, || (driver.event_count("refused") >= 8).then_some(()));
    wait_until("the group at the slave", LIMIT, || {
        as_user(&slave.addr, ADMIN, 201, json!({}), "").2.contains("popping").then_some(())
    });
    // The messages of `lonely` come last, so the master has passed all others when they arrive.
    for topic in ["waiting", "lonely"] {
        driver.run(&format!("send p topic={topic} mode=sync count=4 prefix=level delay=1"));
        driver.run(&format!("send p topic={topic} mode=sync count=4 prefix=timer timer=sec:10"));
    }
    wait_for_slave(&master);
    master.process.kill();

    make_topic(&other.addr, "waiting");
    driver.run("answer yes answer=commit");
    driver.run("answer no answer=rollback");
    driver.run(&format!("consumer c group=readers topic=waiting kind=concurrent {ACCOUNT}"));
    driver.wait_got("c", 12);
    driver.wait_got("q", 8);
    // The slave serves consumers without `slaveReadEnable`. The master has their offsets before
    // it registers.
    driver.run(&format!("consumer r group=probes topic=read kind=concurrent {ACCOUNT}"));
    driver.wait_got("r", 1);
    let has_offset =
        |broker: &Broker| as_user(&broker.addr, ADMIN, 43, json!({}), "").2.contains("read@probes");
    wait_until("the offset at the slave", LIMIT, || has_offset(&slave).then_some(()));
    driver.run("stop r");
    master.start_again(Kind::Skua);
    assert!(has_offset(&master));

    driver.run(&format!("consumer l group=late topic=lonely kind=concurrent {ACCOUNT}"));
    driver.wait_got("l", 8);
    driver.run(&format!("scan s topic=waiting {ACCOUNT}"));
    check::each_once(&[driver.sent("waiting"), committed].concat(), &driver.got("s"));
    check::each_once(&driver.sent("lonely"), &driver.got("l"));
    check::contains_all(&driver.sent("popped"), &driver.got("q"));
}
