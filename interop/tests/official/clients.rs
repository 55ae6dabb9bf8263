//! Official clients send and receive in all their modes.

use std::time::Duration;

use skua_interop::{Client, Cluster, Driver, Encoding, Event, Scene, check, wait_until};

/// Sends to `topic` in every mode and returns the sent messages.
fn send_every_way(driver: &mut Driver, topic: &str) -> Vec<Event> {
    driver.run("producer p group=producers");
    for mode in ["sync", "async", "oneway", "batch"] {
        // The first send creates the topic.
        driver.run(&format!(
            "send p topic={topic} mode={mode} count=40 prefix={topic}-{mode} tags=A,B"
        ));
    }
    // The clients compress bodies above 4 KiB.
    driver.run(&format!("send p topic={topic} mode=sync count=4 prefix={topic}-big size=20000"));
    driver.run("stop p");
    driver.sent(topic)
}

/// Receives `sent` from `topic` with every kind of consumer.
fn receive_every_way(driver: &mut Driver, topic: &str, sent: &[Event]) {
    for kind in ["concurrent", "orderly", "broadcast", "lite"] {
        driver.run(&format!("consumer {kind} group={topic}-{kind} topic={topic} kind={kind}"));
    }
    driver.run(&format!("consumer tagged group={topic}-tag topic={topic} kind=concurrent tags=B"));
    driver.run(&format!("scan scanner topic={topic} group={topic}-scan"));
    for by in ["concurrent", "orderly", "broadcast", "lite", "scanner"] {
        driver.wait_got(by, sent.len());
        check::each_once(sent, &driver.got(by));
    }
    let acknowledged: Vec<_> = sent.iter().filter(|e| e.has("queue")).cloned().collect();
    check::at_their_offsets(&acknowledged, &driver.got("scanner"));
    check::dense(&driver.got("scanner"));
    check::in_order(&driver.got("orderly"));
    check::in_order(&driver.got("lite"));
    let tagged: Vec<_> = sent.iter().filter(|e| e.get("tag") == "B").cloned().collect();
    driver.wait_got("tagged", tagged.len());
    check::each_once(&tagged, &driver.got("tagged"));
}

/// Waits for a message in each of four queues. A new group starts at the end of an empty queue,
/// like with Java's broker, so it could miss messages that arrive while it starts.
fn wait_for_first(sender: &Driver) {
    sender.wait("messages in each queue", |events| {
        events.iter().filter(|e| e.word == "sent").count() >= 8
    });
}

/// Runs one consumer, then three, then two while messages arrive. No message may be missed, and
/// each queue must keep its order.
pub(super) fn join_and_leave(scene: &Scene, client: Client, namesrv: &str, kind: &str) {
    let topic = format!("joins-{client:?}-{kind}");
    let mut sender = Driver::start(scene, client, namesrv);
    let mut group = Driver::start(scene, client, namesrv);
    sender.run("producer p group=producers");
    sender.run(&format!("flood p topic={topic} prefix=m threads=1 pause=10"));
    wait_for_first(&sender);
    let join = |group: &mut Driver, name: &str| {
        group.run(&format!("consumer {name} group={topic} topic={topic} kind={kind}"));
        group.wait_got(name, 20);
    };
    join(&mut group, "one");
    join(&mut group, "two");
    join(&mut group, "three");
    group.run("stop two");
    let (one, three) = (group.got("one").len(), group.got("three").len());
    group.wait_got("one", one + 20);
    group.wait_got("three", three + 20);
    sender.run("halt p");
    let sent = sender.sent(&topic);
    group.wait_got_all(&sent);
    // If a queue moves before its offset was committed, the next consumer gets some messages again.
    let first = check::first_deliveries(&group.events("got"));
    check::each_once(&sent, &first);
    if kind == "orderly" {
        check::in_order(&first);
    }
}

fn every_way(client: Client, topic: &str) {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let mut driver = Driver::start(&scene, client, cluster.namesrv());
    let sent = send_every_way(&mut driver, topic);
    receive_every_way(&mut driver, topic, &sent);
    driver.finish();
    join_and_leave(&scene, client, cluster.namesrv(), "concurrent");
    join_and_leave(&scene, client, cluster.namesrv(), "orderly");
}

#[test]
fn java_5_sends_and_receives_in_every_way() {
    every_way(Client::Java5, "java-5");
}

#[test]
fn java_4_sends_and_receives_in_every_way() {
    every_way(Client::Java4, "java-4");
}

#[test]
fn go_sends_and_receives_in_every_way() {
    every_way(Client::Go, "go");
}

#[test]
fn java_clients_with_binary_headers_send_and_receive_in_every_way() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    for (client, topic) in [(Client::Java5, "binary-5"), (Client::Java4, "binary-4")] {
        let mut driver = Driver::start_with(&scene, client, Encoding::Binary, cluster.namesrv());
        let sent = send_every_way(&mut driver, topic);
        receive_every_way(&mut driver, topic, &sent);
        driver.finish();
    }
}

#[test]
fn clients_of_three_kinds_share_one_group() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let clients = [Client::Java5, Client::Java4, Client::Go];
    let mut drivers = clients.map(|client| Driver::start(&scene, client, cluster.namesrv()));
    drivers[0].run("producer p group=producers");
    drivers[0].run("flood p topic=mixed prefix=m threads=1 pause=10");
    wait_for_first(&drivers[0]);
    // The name is part of the client's id, which must differ within a group.
    for (driver, name) in drivers.iter_mut().zip(["one", "two", "three"]) {
        driver.run(&format!("consumer {name} group=mixed topic=mixed kind=concurrent"));
        driver.wait_got(name, 20);
    }
    drivers[0].run("halt p");
    let sent = drivers[0].sent("mixed");
    let got = || -> Vec<_> { drivers.iter().flat_map(|d| d.events("got")).collect() };
    wait_until("every message", Duration::from_secs(120), || {
        check::has_all(&sent, &got()).then_some(())
    });
    check::same_set(&sent, &got());
}
