//! Official gRPC clients while brokers are killed or change their roles.
//! `FAILOVER=n ./test slow a_failover --nocapture` kills the leader n times and prints each pause.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use skua_interop::{
    Broker, Client, ControlledCluster, Driver, Event, Kind, Namesrv, Scene, Tuning, check, grpc_of,
    wait_until,
};
use skua_seeds::number;

use super::access::{ACCESS, ADMIN, as_user, make_topic, users};
use super::grpc::CLIENTS;
use super::raft::{Group, Plan};
use super::switch::Pair;

const LIMIT: Duration = Duration::from_secs(120);
/// This user may use the topics and groups `own-*`.
const ANN: &str = "ak=ann sk=ann-secret";
/// Messages that each client sends before the kill, and again after the restart.
const EACH: usize = 10;

/// The consumers of a client: name, kind, and whether its group keeps the order.
fn consumers(client: Client) -> &'static [(&'static str, &'static str, bool)] {
    let all =
        &[("c", "simple invisible=10", true), ("push", "push", false), ("fifo", "push", true)];
    if matches!(client, Client::GrpcJava | Client::GrpcGo) { all } else { &all[..1] }
}

fn make_group(broker: &str, name: &str, is_ordered: bool) {
    // Messages that were on their way to a push consumer come again after this time.
    let config =
        json!({"groupName": name, "consumeMessageOrderly": is_ordered, "consumeTimeoutMinute": 1});
    assert_eq!(as_user(broker, ADMIN, 200, json!({}), &config.to_string()).0, 0);
}

fn wait_connected(broker: &str, group: &str) {
    wait_until(&format!("a client of {group} at {broker}"), LIMIT, || {
        (as_user(broker, ADMIN, 203, json!({"consumerGroup": group}), "").0 == 0).then_some(())
    });
}

fn bodies(events: &[Event]) -> Vec<&str> {
    events.iter().map(|event| event.get("body")).collect()
}

#[test]
fn a_restart_loses_nothing_and_keeps_the_order_for_every_client() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let tuning = Tuning { settings: ACCESS.to_vec(), ..Tuning::default() };
    let mut broker = Broker::start_tuned(&scene, Kind::Skua, "broker-a", &namesrv.addr, tuning);
    broker.wait_registered();
    users(&broker.addr);
    let mut drivers = CLIENTS.map(|client| {
        let mut driver = Driver::start(&scene, client, &grpc_of(&broker.addr));
        driver.run(&format!("producer p topic=own-1 {ANN}"));
        driver.run(&format!("send p topic=own-1 count=1 prefix={client:?} ordered={client:?}"));
        for &(name, kind, is_ordered) in consumers(client) {
            let group = format!("own-{client:?}-{name}");
            make_group(&broker.addr, &group, is_ordered);
            driver.run(&format!("consumer {name} group={group} topic=own-1 kind={kind} {ANN}"));
            driver.wait_got(name, 1);
        }
        driver
    });

    let (running, restarts) = (&AtomicUsize::new(0), &AtomicUsize::new(0));
    thread::scope(|threads| {
        for driver in &mut drivers {
            threads.spawn(move || {
                let (client, mut tries, mut before, mut after) = (driver.client, 0, 0, 0);
                wait_until(&format!("sends of {client:?}"), LIMIT, || {
                    tries += 1;
                    let message = format!("prefix={client:?}.{tries} ordered={client:?}");
                    driver.try_run(&format!("send p topic=own-1 count=1 {message}")).ok()?;
                    before += 1;
                    running.fetch_add(usize::from(before == EACH), SeqCst);
                    after += restarts.load(SeqCst);
                    (after >= EACH).then_some(())
                });
            });
        }
        wait_until("all clients", LIMIT, || (running.load(SeqCst) == CLIENTS.len()).then_some(()));
        broker.crash();
        restarts.store(1, SeqCst);
    });

    let last_send = Instant::now();
    let sent = drivers.each_ref().map(|driver| driver.sent("own-1"));
    let all = sent.concat();
    for driver in &drivers {
        let client = driver.client;
        for &(name, _, is_ordered) in consumers(client) {
            wait_until(&format!("everything at {client:?} {name}"), LIMIT, || {
                check::has_all(&all, &driver.got(name)).then_some(())
            });
            let got = driver.got(name);
            let first = check::first_deliveries(&got);
            let (count, duplicates) = (first.len(), got.len() - first.len());
            let took = first[count - 1].at.saturating_duration_since(last_send);
            println!("{client:?} {name}: {count} messages, {duplicates} duplicates, {took:?} late");
            for sent in sent.iter().filter(|_| is_ordered) {
                let (sent, mut got) = (bodies(sent), bodies(&first));
                got.retain(|body| sent.contains(body));
                assert_eq!(got, sent, "the order at {client:?} {name}");
            }
        }
    }
    // Operators see a client again after its next heartbeat. The Rust client would need 30 s.
    for client in CLIENTS.into_iter().filter(|client| *client != Client::GrpcRust) {
        wait_connected(&broker.addr, &format!("own-{client:?}-c"));
    }
}

/// Kills the leader `rounds` times. Returns the time from each kill until a consumer had a new message.
fn failover_pauses(rounds: u64) -> Vec<Duration> {
    let plan = Plan { operator: Some(ADMIN), ..Plan::default() };
    // The clients use the main ports, so any gRPC port will do.
    let mut group = Group::start_as(3, &(ACCESS.join("\n") + "\ngrpcServerPort=0"), plan);
    group.nodes.iter().for_each(|node| users(&node.addr));
    let mut pauses = Vec::new();
    for round in 1..=rounds {
        let leader = group.wait_leader();
        let name = format!("own-{round}");
        make_topic(&group.nodes[leader].addr, &name);
        let [mut producer, mut consumer] = [1, 2].map(|nth| {
            Driver::start(&group.scene, Client::GrpcGo, &group.nodes[(leader + nth) % 3].addr)
        });
        producer.run(&format!("producer p topic={name} {ANN}"));
        consumer.run(&format!("consumer c group={name} topic={name} kind=push {ANN}"));
        producer.run(&format!("send p topic={name} count=5 prefix=before"));
        consumer.wait_got("c", 5);
        wait_connected(&group.nodes[leader].addr, &name);

        let killed = Instant::now();
        group.nodes[leader].process.kill();
        producer.run(&format!("send p topic={name} count=1 prefix=after"));
        let pause = wait_until("the next message", LIMIT, || {
            let got = consumer.got("c");
            got.iter().find(|event| event.get("body") == "after-0").map(|event| event.at - killed)
        });
        pauses.push(pause);
        group.restart(leader);
        group.wait_same_logs();
    }
    pauses
}

#[test]
fn clients_of_the_other_members_go_on_after_the_leader_is_killed() {
    failover_pauses(1);
}

#[test]
#[ignore = "compares times, so it needs a quiet machine; `./test slow` runs it"]
fn a_failover_takes_less_than_a_second_for_clients_of_the_other_members() {
    let mut pauses = failover_pauses(number("FAILOVER").unwrap_or(5));
    println!("from the kill until the next message was sent and received: {pauses:.2?}");
    pauses.sort();
    assert!(pauses[pauses.len() / 2] < Duration::from_secs(1), "the median is too long");
}

#[test]
fn clients_of_a_slave_go_on_when_a_controller_replaces_the_killed_master() {
    let mut pair = ControlledCluster::start((Kind::Skua, 1), &[Kind::Skua; 2], &[]);
    let mut go = Driver::start(&pair.scene, Client::GrpcGo, &grpc_of(&pair.brokers[1].addr));
    go.run("producer p topic=T");
    go.run("send p topic=T count=5 prefix=before");
    go.run("consumer c group=G topic=T kind=push");
    go.wait_got("c", 5);
    assert_eq!(pair.wait_in_sync(2), 0);

    let killed = Instant::now();
    pair.brokers[0].process.kill();
    go.run("send p topic=T count=1 prefix=after");
    let sent = killed.elapsed();
    go.wait_got_all(&go.sent("T"));
    println!(
        "after the kill, a message was sent in {sent:?} and received in {:?}",
        killed.elapsed()
    );
}

#[test]
fn clients_of_a_slave_work_with_its_master_before_and_after_a_switch() {
    let mut pair = Pair::start(
        "brokerRole=ASYNC_MASTER\ntransactionTimeOut=1000\ntransactionCheckInterval=1000",
    );
    let at_slave = || Driver::start(&pair.scene, Client::GrpcJava, &grpc_of(&pair.b.addr));
    // The master asks another producer about the transaction of a killed one.
    let (mut killed, mut java) = (at_slave(), at_slave());
    killed.run("producer t topic=orphans");
    killed.run("send t topic=orphans count=1 prefix=m end=never");
    drop(killed);
    java.run("producer t topic=orphans");
    java.run("consumer t group=t topic=orphans kind=simple");
    java.wait_got("t", 1);
    assert!(java.event_count("asked") > 0);

    let mut go = Driver::start(&pair.scene, Client::GrpcGo, &grpc_of(&pair.a.addr));
    for driver in [&mut java, &mut go] {
        let client = driver.client;
        driver.run("producer p topic=T");
        driver.run(&format!("send p topic=T count=2 prefix=before-{client:?}"));
        driver.run(&format!("consumer c group={client:?} topic=T kind=push"));
        driver.wait_got("c", 2);
    }
    pair.switch();
    let switched = Instant::now();
    java.run("send p topic=T count=2 prefix=after-java");
    go.run("send p topic=T count=2 prefix=after-go");
    let sent = [java.sent("T"), go.sent("T")].concat();
    java.wait_got_all(&sent);
    go.wait_got_all(&sent);
    println!("from the switch until the next messages were received: {:?}", switched.elapsed());

    // A pair does not elect. The clients of the slave go on when the master is back.
    pair.b.crash();
    go.run("send p topic=T count=1 prefix=restarted");
    go.wait_got_all(&go.sent("T"));
}
