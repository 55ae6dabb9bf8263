//! Orderly consumers of the official client keep their locks when the leader of a group is killed.

use std::thread;
use std::time::Duration;

use skua_interop::{Client, Driver, check, wait_until, wire};

use super::raft::Group;

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "held";

/// Kills the leader. Returns it and the next leader, after the name server sends clients there.
fn kill_leader(group: &mut Group) -> (usize, usize) {
    let leader = group.wait_leader();
    group.nodes[leader].process.kill();
    let next =
        wait_until("another leader", LIMIT, || group.leader().filter(|next| *next != leader));
    group.wait_master(next);
    (leader, next)
}

/// Two consumers of a group in separate processes. Each keeps its queues while the leader changes,
/// and the new leader gets the heartbeat of one before that of the other.
#[test]
fn orderly_consumers_keep_the_order_when_the_leader_is_killed() {
    let mut group = Group::start(3, "");
    let leader = group.wait_leader();
    wire::make_topic(&group.nodes[leader].addr, TOPIC, 4);
    let namesrv = group.namesrv.addr.clone();
    let mut sender = Driver::start(&group.scene, Client::Java5, &namesrv);
    sender.run("producer p group=producers timeout=3000 retries=0 poll=500");
    let mut consumers: Vec<Driver> =
        (0..2).map(|_| Driver::start(&group.scene, Client::Java5, &namesrv)).collect();
    for (nth, consumer) in consumers.iter_mut().enumerate() {
        consumer.run(&format!("consumer c{nth} group=orderly topic={TOPIC} kind=orderly poll=500"));
    }
    sender.run(&format!("flood p topic={TOPIC} prefix=m threads=1 pause=5"));
    let got_more = |consumers: &mut [Driver]| {
        for consumer in consumers {
            let before = consumer.events("got").len();
            consumer.wait("more", |events| {
                events.iter().filter(|event| event.word == "got").count() >= before + 30
            });
        }
    };
    got_more(&mut consumers);
    for _ in 0..2 {
        let (killed, _) = kill_leader(&mut group);
        got_more(&mut consumers);
        group.restart(killed);
        thread::sleep(Duration::from_secs(1));
        group.wait_leader();
    }
    sender.run("halt p");
    let sent = sender.sent(TOPIC);
    wait_until("every message", LIMIT, || {
        let got: Vec<_> = consumers.iter().flat_map(|consumer| consumer.events("got")).collect();
        check::has_all(&sent, &got).then_some(())
    });
    // The messages of all consumers, because queues can move between them.
    let mut got: Vec<_> = consumers.iter().flat_map(|consumer| consumer.events("got")).collect();
    got.sort_by_key(|event| event.at);
    let first = check::first_deliveries(&got);
    eprintln!("{} sent, {} got, {} again", sent.len(), got.len(), got.len() - first.len());
    check::in_order(&first);
}
