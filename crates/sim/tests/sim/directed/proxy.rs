//! A proxy in front of servers that accept connections and do not answer.

use skua_sim::scenario::{Proxy, Scenario, Server, scenario};

use super::TOPIC;

/// The time that clients wait unless told otherwise.
const CLIENT_MS: i64 = 3000;
/// Shorter than every time limit of the proxy.
const QUICK_MS: i64 = 900;

/// Returns the proxy, and the first of its two masters.
fn two_masters(sim: &Scenario) -> (Proxy, Server) {
    let masters = ["broker-a", "broker-b"].map(|name| sim.broker(&format!("brokerName={name}")));
    masters.iter().for_each(|master| master.create_topic(TOPIC, 1));
    let proxy = sim.proxy(TOPIC);
    assert_eq!(proxy.route(TOPIC).len(), 2);
    assert!(proxy.send(TOPIC, QUICK_MS));
    (proxy, masters[0].clone())
}

/// The number of sends that fail, out of `count` with half a second between them.
fn failures(sim: &Scenario, proxy: &Proxy, count: usize, ms: i64) -> usize {
    let fails = |_: &usize| {
        sim.sleep(500);
        !proxy.send(TOPIC, ms)
    };
    (0..count).filter(fails).count()
}

#[test]
fn a_silent_broker_costs_one_slow_send_and_is_used_again_when_it_answers() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        silent.freeze(20_000, || assert_eq!(failures(sim, &proxy, 24, CLIENT_MS), 1));
        sim.sleep(100);
        let before = silent.max_offset(TOPIC);
        sim.within(6000, "a message at the broker", || {
            proxy.send(TOPIC, QUICK_MS) && silent.max_offset(TOPIC) > before
        });
    });
}

#[test]
fn clients_that_give_up_early_also_find_a_silent_broker() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        silent.freeze(20_000, || {
            sim.until("a send that waits", || !proxy.send(TOPIC, 300));
            sim.sleep(2000);
            assert_eq!(failures(sim, &proxy, 4, QUICK_MS), 0);
        });
    });
}

#[test]
fn a_simple_consumer_does_not_wait_for_a_broker_that_is_known_to_be_silent() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        let queue = &proxy.route(TOPIC)[0];
        silent.freeze(20_000, || {
            sim.until("a send that waits", || !proxy.send(TOPIC, CLIENT_MS));
            let began = sim.now();
            assert!(proxy.receive(queue, 0).is_some());
            assert!(sim.now().since(began) < QUICK_MS);
        });
    });
}

#[test]
fn a_silent_name_server_costs_one_slow_call() {
    scenario(|sim| {
        let [first, _] = [sim.name_server(), sim.name_server()];
        let master = sim.broker("");
        let topics = [TOPIC, "one", "two", "three"];
        topics.iter().for_each(|topic| master.create_topic(topic, 1));
        let proxy = sim.proxy(TOPIC);
        first.freeze(20_000, || {
            let is_slow = |topic: &&&str| {
                let began = sim.now();
                assert_eq!(proxy.route(topic).len(), 1);
                sim.now().since(began) >= QUICK_MS
            };
            assert_eq!(topics[1..].iter().filter(is_slow).count(), 1);
        });
    });
}

#[test]
fn a_long_poll_is_no_failure() {
    scenario(|sim| {
        let (proxy, first) = two_masters(sim);
        let queue = &proxy.route(TOPIC)[0];
        sim.until("a poll that waits", || {
            proxy.receive(queue, 5).is_some_and(|got| got.is_empty())
        });
        let before = first.max_offset(TOPIC);
        assert_eq!(failures(sim, &proxy, 2, QUICK_MS), 0);
        assert!(first.max_offset(TOPIC) > before);
    });
}
