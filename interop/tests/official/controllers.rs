//! Skua's controllers: with Java's brokers, client and mqadmin, and with requests made by hand.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use skua_interop::wire::{self, Connection};
use skua_interop::{
    Admin, Broker, Client, Controllers, Driver, Kind, Namesrv, Relay, Scene, Tuning, check,
    wait_until,
};

use super::access::{ACCESS, ADMIN, as_user, signed};
use super::raft::wait_sent;

const LIMIT: Duration = Duration::from_secs(180);
const NAME: &str = "managed";
const INNER: (&str, &str) = ("inner", "inner-secret");
/// The lines with the accounts of the administrator and of the brokers.
const ACCOUNTS: [&str; 2] = [ACCESS[4], ACCESS[5]];

/// Sends a request to the leader until a leader accepts it.
fn accepted(group: &Controllers, user: (&str, &str), code: i32, fields: &Value, body: &str) {
    wait_until(&format!("a success of request {code}"), LIMIT, || {
        let answer = as_user(&group.addrs[group.leader()], user, code, fields.clone(), body);
        // The last two say that an earlier attempt has taken effect.
        matches!(answer.0, 0 | 2011 | 2013).then_some(())
    });
}

fn make_leader(group: &Controllers, nth: usize) {
    accepted(group, ADMIN, 770_003, &json!({"action": "transfer", "id": nth.to_string()}), "");
}

/// The fields of all requests of a broker. Nothing listens at its address.
fn fields_of(id: u8) -> Value {
    let (addr, id) = (format!("127.0.0.1:{id}"), id.to_string());
    json!({
        "clusterName": "C", "brokerName": NAME, "brokerId": id, "appliedBrokerId": id,
        "masterBrokerId": id, "masterEpoch": "1", "brokerAddr": addr, "brokerAddress": addr,
        "registerCheckCode": addr, "designateElect": "false", "heartbeatTimeoutMills": "600000",
    })
}

/// The broker lives for this controller until the connection is dropped.
fn heartbeat(addr: &str, id: u8) -> Connection {
    let mut connection = wait_until("the port", LIMIT, || Connection::open(addr, LIMIT));
    let answer = connection.call(904, signed(fields_of(id), b"", INNER), b"").expect("an answer");
    assert_eq!(answer.0["code"], 0, "{answer:?}");
    connection
}

fn strangers_change_nothing(addr: &str) {
    for code in [904, 1001, 1002, 1003, 1009, 1010, 1011, 1013, 770_003] {
        assert_eq!(
            wire::call(addr, code, fields_of(2), b"").expect("an answer").0["code"],
            16,
            "{code}"
        );
    }
    assert_eq!(as_user(addr, ("inner", "guessed"), 1002, fields_of(2), "").0, 16);
    assert_eq!(as_user(addr, INNER, 1011, fields_of(2), "").0, 16);
    assert_eq!(as_user(addr, INNER, 103, fields_of(2), "").0, 3);
    let mut member = TcpStream::connect(addr).expect("the port");
    member.set_read_timeout(Some(LIMIT)).expect("a socket");
    member.write_all(b"SKUAPEER\0\0\0\0\0\0\0\x09\0\0\0\x0b127.0.0.1:1").expect("a greeting");
    assert_eq!(member.read(&mut [0]).expect("the end of the connection"), 0);
}

#[test]
fn three_controllers_keep_their_table_and_obey_no_stranger() {
    let scene = Scene::new();
    let mut group =
        Controllers::start(&scene, Kind::Skua, 3, &[ACCOUNTS[0], ACCOUNTS[1], "useTLS=true"]);
    let [mut first, mut second] = [1, 2].map(|id| {
        accepted(&group, INNER, 1013, &fields_of(id), "");
        group.addrs.iter().map(|addr| heartbeat(addr, id)).collect::<Vec<_>>()
    });
    accepted(&group, INNER, 1002, &fields_of(1), "");
    accepted(&group, INNER, 1001, &fields_of(1), r#"{"syncStateSet":[1,2],"syncStateSetEpoch":1}"#);
    let row = group.replicas(NAME);
    group.addrs.iter().for_each(|addr| strangers_change_nothing(addr));
    let update = |line| as_user(&group.addrs[0], ADMIN, 1009, json!({}), line).0;
    assert_eq!(
        [update("controllerStorePath=/tmp"), update("notifyBrokerRoleChanged=false")],
        [16, 0]
    );

    // The leader stops in order, is killed, and loses its disk. No master changes.
    for nth in 0..3 {
        make_leader(&group, nth);
        match nth {
            0 => {
                group.processes[nth].terminate();
                assert!(group.processes[nth].wait(LIMIT).success());
            }
            1 => group.processes[nth].kill(),
            _ => group.destroy(nth),
        }
        assert_eq!(group.replicas(NAME), row);
        group.launch(nth);
        first.push(heartbeat(&group.addrs[nth], 1));
        second.push(heartbeat(&group.addrs[nth], 2));
    }
    make_leader(&group, 2);
    assert_eq!(group.replicas(NAME), row);
    drop(first);
    assert_eq!(group.wait_in_sync(NAME, 1), "127.0.0.1:2");
    wait_until("the metrics of a leader", LIMIT, || {
        let (_, page) = wire::http(&group.addrs[group.leader()], "/metrics")?;
        ["\nrole{", "\nrequest_total{", "\nskua_controller_has_master{"]
            .iter()
            .all(|name| page.contains(name))
            .then_some(())
    });

    // A leader without a majority confirms no master.
    let leader = group.leader();
    (0..3).filter(|nth| *nth != leader).for_each(|nth| group.processes[nth].kill());
    assert_eq!(as_user(&group.addrs[leader], INNER, 1004, fields_of(2), "").0, 2007);
    group.processes[leader].kill();
    (0..3).for_each(|nth| group.launch(nth));
    second.extend(group.addrs.iter().map(|addr| heartbeat(addr, 2)));
    assert_eq!(group.wait_in_sync(NAME, 1), "127.0.0.1:2");
    assert!(
        as_user(&group.addrs[0], ADMIN, 1010, json!({}), "")
            .2
            .contains("notifyBrokerRoleChanged=false")
    );
}

#[test]
fn a_flood_of_reads_waits_unless_it_comes_from_a_broker() {
    let scene = Scene::new();
    let group = Controllers::start(&scene, Kind::Skua, 1, &ACCOUNTS);
    let addr = &group.addrs[0];
    // Returns true if all of 20 connections get their 200 answers.
    let is_served = || {
        let reads = wire::frame(0, 1004, fields_of(1), b"").repeat(200);
        let sockets = [(); 20].map(|()| {
            let mut socket = TcpStream::connect(addr).expect("the port");
            socket.set_read_timeout(Some(LIMIT)).expect("a socket");
            let _ = socket.write_all(&reads);
            socket
        });
        let mut answers = sockets.iter().rev().flat_map(|socket| [socket; 200]);
        answers.all(|mut socket| {
            let mut len = [0; 4];
            socket.read_exact(&mut len).is_ok()
                && socket.read_exact(&mut vec![0; u32::from_be_bytes(len) as usize]).is_ok()
        })
    };
    assert_eq!(wire::call(addr, 904, fields_of(1), b"").expect("an answer").0["code"], 16);
    assert!(!is_served());
    wait_until("a heartbeat", LIMIT, || {
        wire::call(addr, 904, signed(fields_of(1), b"", INNER), b"")
            .filter(|(header, _)| header["code"] == 0)
    });
    assert!(is_served());
}

/// Starts a broker whose heartbeats go through relays.
fn java_broker(
    scene: &Scene,
    folder: &str,
    namesrv: &str,
    group: &Controllers,
) -> (Broker, Vec<Relay>) {
    let relays = group.addrs.iter().map(|addr| Relay::start(addr.parse().expect("an address")));
    let relays: Vec<_> = relays.collect();
    let addrs: Vec<_> = relays.iter().map(|relay| relay.addr.to_string()).collect();
    let settings = vec![
        "brokerName=managed",
        "brokerIP2=127.0.0.1",
        "enableControllerMode=true",
        format!("controllerAddr={}", addrs.join(";")).leak(),
        "allAckInSyncStateSet=true",
        ACCOUNTS[1],
        ACCESS[2],
        // The other lines only make the test shorter.
        "controllerHeartBeatTimeoutMills=6000",
        "syncControllerMetadataPeriod=500",
        "syncBrokerMetadataPeriod=500",
        "checkSyncStateSetPeriod=500",
        "haSendHeartbeatInterval=500",
        "registerNameServerPeriod=10000",
        "timerWheelEnable=false",
    ];
    let tuning = Tuning { settings, java_options: None };
    (Broker::start_tuned(scene, Kind::Java, folder, namesrv, tuning), relays)
}

#[test]
#[ignore = "takes over a minute, and `moves::` has such a cluster, too; `./test slow` runs it"]
fn javas_brokers_and_mqadmin_work_with_skuas_controllers() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut group = Controllers::start(&scene, Kind::Skua, 3, &ACCOUNTS);
    let mut brokers =
        ["one", "two"].map(|folder| java_broker(&scene, folder, &namesrv.addr, &group));
    let addrs = brokers.each_ref().map(|(broker, _)| broker.addr.clone());
    let master_of_both = |group: &Controllers| usize::from(group.wait_in_sync(NAME, 2) == addrs[1]);
    let wait_master = |group: &Controllers, nth: usize| {
        wait_until("the next master", LIMIT, || {
            (group.replicas(NAME)["masterAddress"] == addrs[nth]).then_some(())
        });
    };
    wire::make_topic(&addrs[master_of_both(&group)], "orders", 4);
    let mut driver = Driver::start(&scene, Client::Java5, &namesrv.addr);
    driver.run("producer p group=producers timeout=1000 retries=0 poll=500");
    // Java's old master can acknowledge alone in the moment before it learns of an election. So
    // nothing is sent while two masters run.
    let mut under_load = |prefix: &str, fault: &mut dyn FnMut()| {
        driver.run(&format!("flood p topic=orders prefix={prefix} threads=2 size=300 pause=20"));
        wait_sent(&driver, 20);
        fault();
        wait_sent(&driver, 20);
        driver.run("halt p");
    };

    let (master, leader) = (master_of_both(&group), group.leader());
    under_load("kill", &mut || {
        group.processes[leader].kill();
        brokers[master].0.process.kill();
        wait_master(&group, 1 - master);
    });
    group.launch(leader);
    brokers[master].0.launch_again();

    // The controller inside the name server decides from here on.
    make_leader(&group, 0);
    let master = master_of_both(&group);
    under_load("freeze", &mut || {
        brokers[master].0.process.freeze();
        wait_master(&group, 1 - master);
    });
    brokers[master].0.process.thaw();

    let master = master_of_both(&group);
    brokers[master].1.iter().for_each(Relay::cut);
    wait_master(&group, 1 - master);
    brokers[master].1.iter().for_each(Relay::pass);

    // New controllers adopt the running brokers, as after a move from Java's controllers.
    master_of_both(&group);
    let mut admin = Admin::java_as(ADMIN);
    let at = group.addrs[1].clone();
    let mut prints = |line: &str, wanted: &str| {
        let line = format!("{line} -a {at} -n {}", namesrv.addr);
        let output = admin.run(&line.split(' ').collect::<Vec<_>>());
        assert!(output.out.contains(wanted), "{line}: {output:?}");
    };
    let id = group.replicas(NAME)["masterBrokerId"].clone();
    (0..3).for_each(|nth| group.destroy(nth));
    (0..3).for_each(|nth| group.launch(nth));
    wait_until("both brokers at the new controllers", LIMIT, || {
        (group.replicas(NAME).to_string().matches("\"alive\":true").count() == 2).then_some(())
    });
    prints("getControllerMetaData", "#ControllerGroup\tcontrollers");
    prints(&format!("electMaster -c DefaultCluster -bn {NAME} -b {id}"), "#MasterEpoch\t1");

    let master = master_of_both(&group);
    let id = group.replicas(NAME)["masterBrokerId"].clone();
    under_load("stop", &mut || {
        brokers[master].0.process.terminate();
        wait_master(&group, 1 - master);
    });
    brokers[master].0.process.kill();
    prints(&format!("getSyncStateSet -b {NAME}"), &format!("#MasterAddr\t{}", addrs[1 - master]));
    prints(&format!("cleanBrokerMetadata -c DefaultCluster -bn {NAME} -b {id}"), "success");
    assert_eq!(group.replicas(NAME)["notInSyncReplicas"], json!([]));
    prints("updateControllerConfig -k electMasterMaxRetryCount -v 4711", "success");
    prints("getControllerConfig", "=  4711");

    driver.run("consumer c group=readers topic=orders kind=concurrent");
    let sent = driver.sent("orders");
    driver.wait_got_all(&sent);
    check::at_their_offsets(&sent, &driver.got("c"));
}
