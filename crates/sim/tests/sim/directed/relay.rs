//! A producer with an old route is connected only to the former master.

use skua_protocol::RequestCode as Code;
use skua_sim::scenario::{Scenario, Server, message, request, scenario};

use super::{ACCOUNTS, TOPIC};

const KEYS: &str = "transactionCheckInterval=3000 transactionTimeOut=1000";

fn reaches_producer(sim: &Scenario, old: &Server, new: &Server, hand_over: impl FnOnce()) {
    let producer = sim.transactor_at(std::slice::from_ref(old));
    let mut reply = message("DefaultCluster_REPLY_TOPIC", 0, "reply", "REPLY_TO_CLIENT=transactor");
    reply.code = Code::SendReplyMessageV2 as i32;
    sim.until("the first reply", || old.try_call(reply.clone()).is_some());
    producer.prepare(old, TOPIC, "half");
    hand_over();
    old.must(reply.clone());
    new.must(reply);
    producer.commit_all();
    sim.within(15_000, "the committed message", || new.bodies(TOPIC) == ["half"]);
}

#[test]
fn replies_and_checks_pass_the_former_master_of_a_pair() {
    for keys in ["", "enableSlaveActingMaster=true", ACCOUNTS] {
        scenario(|sim| {
            let [old, new] = sim.pair("ASYNC_MASTER", &format!("{KEYS} {keys}"));
            reaches_producer(sim, &old, &new, || drop(old.switch_to(&new)));
        });
    }
}

#[test]
fn replies_and_checks_pass_the_former_leader() {
    scenario(|sim| {
        let group = sim.raft_group(3, KEYS);
        let old = group.leader();
        let [new, _] = group.others(&old);
        reaches_producer(sim, &old, &new, || {
            group.change("transfer", &new);
            sim.until("the new leader", || group.leader() == new);
        });
    });
}

#[test]
fn replies_and_checks_pass_the_former_master_in_controller_mode() {
    scenario(|sim| {
        let set = sim.controlled(2, KEYS);
        let old = set.wait_in_sync(2);
        let new = set.brokers.iter().find(|it| **it != old).expect("a slave");
        let fields = format!("brokerId=2 slaveAddress={} timeoutMillis=5000", new.addr());
        reaches_producer(sim, &old, new, || drop(old.must(request(Code::HandOver, &fields))));
    });
}
