//! Measures replication, for Skua and for Java, and prints the results. This needs a quiet machine,
//! so it runs only with `./test figures`:
//!
//! - `TAKEOVER_RUNS=5`: the time from `kill -9` of a master until the consumer looks up its route
//!   again, and from then until it has received the waiting messages from the slave.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use skua_interop::{Broker, Client, Driver, Kind, Namesrv, Relay, Scene, Tuning, wait_until, wire};
use skua_seeds::number;

const LIMIT: Duration = Duration::from_secs(180);

/// The settings of a master for double writing. RocketMQ 5 needs more than the role.
fn double_write(kind: Kind) -> Vec<&'static str> {
    match kind {
        Kind::Skua => vec!["brokerRole=SYNC_MASTER"],
        Kind::Java | Kind::Java4 => vec!["brokerRole=SYNC_MASTER", "inSyncReplicas=2"],
    }
}

#[test]
#[ignore = "a long measurement; `./test figures` runs it"]
fn kill_of_a_master_until_what_waits_comes_from_its_slave() {
    let runs = number("TAKEOVER_RUNS").unwrap_or(3);
    let mut rows = Vec::new();
    // The default interval of clients, and a shorter one that they can be configured to use.
    for poll_ms in [30_000, 1000] {
        for kind in [Kind::Java, Kind::Skua] {
            let taken: Vec<_> = (0..runs).map(|_| takeover(kind, poll_ms)).collect();
            let what = format!("{kind:?}, routes looked up every {poll_ms} ms");
            println!("{what}: until the look, and from then to all messages: {taken:.2?}");
            let median = |mut times: Vec<Duration>| {
                times.sort();
                times[times.len() / 2]
            };
            let (looks, rests) = taken.into_iter().unzip();
            let poll = Duration::from_millis(poll_ms);
            let (look, rest) = (median(looks), median(rests));
            rows.push(format!("| {kind:?} | {poll:?} | {look:.2?} | {rest:.2?} |"));
        }
    }
    println!("\n| broker | routes looked up every | kill to the look | look to all messages |");
    println!("|---|---|---|---|");
    rows.iter().for_each(|row| println!("{row}"));
}

/// The time from a look-up of the route to the kill. It is the same for both servers.
const KILL_AFTER_POLL: Duration = Duration::from_secs(20);

/// Returns two times. The first is from the kill until the consumer asks for the route again, which
/// depends only on the consumer. The second is from then until it has received all waiting messages
/// from the slave.
fn takeover(kind: Kind, poll_ms: u64) -> (Duration, Duration) {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let member = |folder: &str, own: &[&'static str]| {
        let mut settings = vec!["slaveReadEnable=true", "brokerIP2=127.0.0.1"];
        settings.extend(own);
        let tuning = Tuning { settings, java_options: None };
        let mut broker = Broker::start_tuned(&scene, kind, folder, &namesrv.addr, tuning);
        broker.wait_registered();
        broker
    };
    let mut master = member("broker-a", &double_write(kind));
    let slave = member("slave", &["brokerName=broker-a", "brokerId=1", "brokerRole=SLAVE"]);
    wait_until("the topic", LIMIT, || wire::send(&master.addr, "taken").then_some(()));
    wait_until("the slave", LIMIT, || wire::is_followed(&master.addr).then_some(()));
    wait_until("the topic at the slave", LIMIT, || {
        let (_, body) = wire::call(&slave.addr, 21, serde_json::json!({}), &[])?;
        String::from_utf8_lossy(&body).contains("\"taken\"").then_some(())
    });
    let mut producer = Driver::start(&scene, Client::Java5, &namesrv.addr);
    producer.run("producer p group=producers timeout=20000");
    let looks = Arc::<Mutex<Vec<Instant>>>::default();
    let heard = looks.clone();
    let relay = Relay::start_observed(namesrv.addr.parse().expect("ip:port"), move |bytes| {
        let text = String::from_utf8_lossy(bytes);
        if text.contains("\"code\":105") && text.contains("\"topic\":\"taken\"") {
            heard.lock().expect("no panic under it").push(Instant::now());
        }
    });
    let last_look = || looks.lock().expect("no panic under it").last().copied();
    let mut consumer = Driver::start(&scene, Client::Java5, &relay.addr.to_string());
    consumer.run(&format!("consumer c group=readers topic=taken kind=concurrent poll={poll_ms}"));
    consumer.wait_got("c", 1);
    // The pulls in progress cannot return all of these messages, so the slave must deliver the
    // rest.
    consumer.signal("-STOP");
    let last = last_look().expect("it knows where to pull");
    producer.run("send p topic=taken mode=sync count=400 prefix=waiting");
    println!("{kind:?}: all was sent {:.2?} after the look before", last.elapsed());
    let pause = KILL_AFTER_POLL.checked_sub(last.elapsed()).expect("a machine that is not so busy");
    thread::sleep(pause);
    master.process.kill();
    let killed = Instant::now();
    consumer.signal("-CONT");
    consumer.wait_got("c", 401);
    let all = consumer.got("c")[400].at;
    let looks = looks.lock().expect("no panic under it");
    let look = *looks.iter().find(|look| **look > killed).expect("it looked");
    (look - killed, all - look)
}
