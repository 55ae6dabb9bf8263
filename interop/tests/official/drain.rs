//! `skua cluster drain` empties a broker of RocketMQ under its official clients.

use serde_json::Value;
use skua_interop::{
    Broker, Client, Clients, Driver, Kind, Ledger, Namesrv, Scene, Traffic, Tuning, skua, wire,
};

/// Short times, so that the broker settles retries and transactions soon.
const SETTINGS: [&str; 4] = [
    "messageDelayLevel=1s 3s 1s 1s 1s",
    "transactionCheckInterval=2000",
    "transactionTimeOut=1000",
    "transactionOpBatchInterval=100",
];

fn run(namesrv: &str, words: &str) -> String {
    let output = skua().args(words.split(' ')).env("NAMESRV_ADDR", namesrv).output();
    let output = output.expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{words}: {text}");
    text
}

/// Drains a broker of RocketMQ into one of Skua, and kills it at the moment when that is allowed.
/// Returns the kinds of all waits.
fn drain(java: Kind, settings: &[&'static str], kinds: &[Traffic]) -> Vec<String> {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, if java == Kind::Java4 { java } else { Kind::Skua });
    let addr = &*namesrv.addr;
    let start = |kind, name, own: &[&'static str]| {
        let tuning = Tuning { settings: [&SETTINGS, own].concat(), java_options: None };
        let mut broker = Broker::start_tuned(&scene, kind, name, addr, tuning);
        broker.wait_registered();
        broker
    };
    let mut old = start(java, "broker-a", settings);
    let names = kinds.iter().map(|kind| kind.name());
    names.chain(["last".to_owned()]).for_each(|name| wire::make_topic(&old.addr, &name, 4));
    if kinds.contains(&Traffic::Popped) {
        run(addr, &format!("mqadmin updateSubGroup -b {} -g popped", old.addr));
        run(addr, &format!("mqadmin setConsumeMode -b {} -t popped -g popped -m POP", old.addr));
    }
    let client = if java == Kind::Java4 { Client::Java4 } else { Client::Java5 };
    let clients = Clients { client, has_defaults: false, account: None };
    let ledger = Ledger::start(&scene, addr, clients, kinds);

    // These messages wait longer than the clients need for their new routes.
    let mut driver = Driver::start(&scene, client, addr);
    driver.run(
        "consumer retries group=retries topic=last kind=concurrent fail=2 poll=1000 beat=1000",
    );
    driver.run("consumer all group=all topic=last kind=broadcast poll=1000 beat=1000");
    driver.run("producer p group=p poll=1000");
    let late = if java == Kind::Java4 { "delay=2" } else { "timer=delay:12000" };
    driver.run(&format!("send p topic=last mode=sync count=4 prefix=late {late}"));

    let _new = start(Kind::Skua, "broker-b", &[]);
    let lines = run(addr, "cluster drain broker-a --yes --json --client-refresh 3 --max-wait 4m");
    old.process.kill();
    println!("{lines}");
    driver.wait_got("all", 4);
    driver.wait_got("retries", 4);
    let account = ledger.close();
    println!("{account}");
    assert!(account.failed_sends.is_empty(), "{:?}", account.failed_sends);
    let reports = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let waits = reports.flat_map(|report| report["waits"].as_array().cloned().unwrap_or_default());
    waits.filter_map(|wait| wait["kind"].as_str().map(str::to_owned)).collect()
}

#[test]
#[ignore = "takes over a minute, and `moves::` drains a Java broker, too; `./test slow` runs it"]
fn a_broker_of_rocketmq_5_is_drained_without_a_failed_send_or_a_lost_message() {
    let kinds = drain(Kind::Java, &[], &Traffic::ALL[..5]);
    for kind in ["topic", "delayed", "timers", "transactions"] {
        assert!(kinds.iter().any(|it| it == kind), "{kind} is not in {kinds:?}");
    }
}

#[test]
#[ignore = "slow: RocketMQ settles a pop only after its invisible time of a minute"]
fn pops_of_rocketmq_5_are_drained() {
    assert!(drain(Kind::Java, &[], &Traffic::ALL).iter().any(|kind| kind == "pops"));
}

#[test]
#[ignore = "slow: it starts two more Java servers"]
fn a_broker_of_rocketmq_4_is_drained() {
    drain(Kind::Java4, &[], &Traffic::OF_VERSION_4);
}

#[test]
#[ignore = "slow: it starts one more Java server"]
fn a_broker_with_all_state_in_rocksdb_is_drained() {
    let settings = [
        "storeType=defaultRocksDB",
        "popConsumerKVServiceInit=true",
        "popConsumerKVServiceEnable=true",
        "timerRocksDBEnable=true",
        "timerStopEnqueue=true",
        "transRocksDBEnable=true",
        "transWriteOriginTransHalfEnable=false",
    ];
    let kinds = drain(Kind::Java, &settings, &Traffic::ALL);
    assert!(["timers", "transactions"].iter().all(|kind| kinds.iter().any(|it| it == kind)));
}
