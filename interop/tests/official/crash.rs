//! Acknowledged messages survive `kill -9`. `SKUA_KILLS=100` sets the number of kills in each flush
//! mode; the default is 5, and 20 in the soak.

use skua_interop::{Broker, Client, Driver, Kind, Namesrv, Scene, Tuning, check};

const KILLS: usize = 5;
const KILLS_IN_SOAK: usize = 20;
/// The least number of acknowledged messages between two kills.
const SENDS: usize = 300;

fn rounds(usual: usize) -> usize {
    if let Some(kills) = std::env::var("SKUA_KILLS").ok().and_then(|text| text.parse().ok()) {
        return kills;
    }
    // A Java broker needs half a minute to start, so a few rounds must be enough to check the test
    // itself.
    if Kind::under_test() == Kind::Java { 3 } else { usual }
}

fn acknowledged_survives(flush: &'static str, kills: usize) {
    let kills = rounds(kills);
    let scene = Scene::new();
    let kind = Kind::under_test();
    let namesrv = Namesrv::start(&scene, kind);
    let tuning = Tuning { settings: vec![flush], ..Tuning::default() };
    let mut broker = Broker::start_tuned(&scene, kind, "broker-a", &namesrv.addr, tuning);
    broker.wait_registered();
    let mut driver = Driver::start(&scene, Client::Java5, &namesrv.addr);
    driver.run("producer p group=producers timeout=3000");
    driver.run("flood p topic=crash prefix=m threads=8 size=200");
    for _ in 0..kills {
        let before = driver.events("sent").len();
        driver.wait("more acknowledged", |events| {
            events.iter().filter(|e| e.word == "sent").count() >= before + SENDS
        });
        broker.crash();
    }
    let before = driver.events("sent").len();
    driver.wait("sends after the last kill", |events| {
        events.iter().filter(|e| e.word == "sent").count() > before
    });
    driver.run("halt p");

    let sent = driver.sent("crash");
    println!("{kills} kills with {flush}: {} messages acknowledged", sent.len());
    driver.run("scan scanner topic=crash");
    let got = driver.got("scanner");
    check::dense(&got);
    check::at_their_offsets(&sent, &got);

    // A consumer group gets all of them, and also the messages whose send had no answer.
    driver.run("consumer c group=crash topic=crash kind=concurrent");
    driver.wait_got("c", got.len());
    check::same_set(&got, &driver.got("c"));
}

#[test]
fn acknowledged_messages_survive_kills_in_the_midst_of_sends_with_asynchronous_flush() {
    acknowledged_survives("flushDiskType=ASYNC_FLUSH", KILLS);
}

#[test]
fn acknowledged_messages_survive_kills_in_the_midst_of_sends_with_synchronous_flush() {
    acknowledged_survives("flushDiskType=SYNC_FLUSH", KILLS);
}

#[test]
#[ignore = "the simulation has these faults, too; `./test slow` runs it"]
fn acknowledged_messages_survive_many_kills() {
    acknowledged_survives("flushDiskType=ASYNC_FLUSH", KILLS_IN_SOAK);
    acknowledged_survives("flushDiskType=SYNC_FLUSH", KILLS_IN_SOAK);
}
