//! The things that a rolling restart relies on: readiness, a stop that clients do not notice, and
//! members that find each other while DNS is out of date.

use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::{Success, SystemError};
use skua_sim::scenario::{Scenario, Server, message, request, scenario};

use super::TOPIC;

/// The number of a host that does not exist.
const NOBODY: u8 = 99;

/// Starts the member `nth` of a group whose members have the names `m0`, `m1` and so on.
fn named_member(sim: &Scenario, nth: usize, size: usize, keys: &str) -> Server {
    let peers = Vec::from_iter((0..size).map(|it| format!("n{it}-m{it}:40911"))).join(";");
    sim.launch_broker(&format!(
        "enableDLegerCommitLog=true dLegerPeers={peers} dLegerSelfId=n{nth} {keys}"
    ))
}

/// The host of the member `nth`. The name server has the first host.
fn host(nth: usize) -> u8 {
    nth as u8 + 2
}

fn leader_of(sim: &Scenario, members: &[Server]) -> Server {
    let leads = |member: &&Server| member.raft_status()["role"] == "leader";
    sim.wait_for("a leader", || members.iter().find(leads).cloned())
}

/// A replica is not ready without a master, gets ready with all messages, and then stays ready.
fn check_readiness(sim: &Scenario, master: &Server, replica: &Server, others: &[Server]) {
    sim.until("a ready replica", || replica.is_ready());
    replica.stop();
    master.send_many(TOPIC, 40, 20_000);
    others.iter().for_each(|other| sim.cut(replica, other));
    replica.launch();
    sim.sleep(8000);
    assert!(!replica.is_ready());
    sim.heal_network();
    sim.until("the replica's return", || replica.is_ready());
    assert!(replica.inside().store.appended().0 > 800_000);
    others.iter().chain([&sim.first_name_server()]).for_each(Server::kill);
    sim.sleep(40_000);
    assert!(replica.is_ready());
}

#[test]
fn a_member_is_ready_once_it_has_caught_up() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let leader = group.leader();
        let [member, _] = group.others(&leader);
        check_readiness(sim, &leader, &member, &group.others(&member));
    });
}

#[test]
fn a_slave_is_ready_once_it_has_caught_up() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        check_readiness(sim, &master, &slave, std::slice::from_ref(&master));
    });
}

#[test]
fn a_broker_in_controller_mode_is_ready_once_it_is_in_the_sync_state_set() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let [master, slave] = &cluster.brokers[..] else { unreachable!() };
        slave.stop();
        cluster.wait_in_sync(1);
        sim.cut(master, slave);
        slave.launch();
        sim.sleep(8000);
        assert!(!slave.is_ready());
        sim.heal_network();
        sim.until("the slave's return", || slave.is_ready());
        assert_eq!(cluster.replicas()["inSyncReplicas"].as_array().map(Vec::len), Some(2));
    });
}

#[test]
fn a_preferred_leader_that_stops_forwards_for_a_client_that_sends_seldom() {
    scenario(|sim| {
        let group = sim.raft_group(3, "preferredLeaderId=n0");
        let leader = group.members[0].clone();
        sim.until("the preferred leader", || group.leader() == leader);
        // The client keeps its connection and its route.
        let producer = sim.slow_producer(&leader, TOPIC, 30_000, 5000);
        leader.stop();
        producer.wait_sent(8);
        producer.check(&group.leader());
        assert_eq!(producer.failures(), [""; 0]);
    });
}

#[test]
fn a_follower_does_not_wait_for_a_silent_leader_that_has_been_replaced() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let leader = group.leader();
        let [follower, _] = group.others(&leader);
        follower.wait_send(TOPIC);
        leader.freeze(20_000, || {
            // The leader may have stored the message, so only the client may repeat it.
            let answer = follower.call_within(2000, message(TOPIC, 0, "under way", ""));
            assert_eq!(answer.map(|it| it.code), Some(SystemError as i32));
            assert_eq!(follower.send(TOPIC), Success);
        });
    });
}

#[test]
fn a_master_hands_over_although_its_controller_restarts_at_the_same_time() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let [master, slave] = &cluster.brokers[..] else { unreachable!() };
        let producer = sim.producer(master, TOPIC, 30_000);
        cluster.controller.stop();
        master.begin_stop();
        sim.sleep(500);
        cluster.controller.launch();
        sim.sleep(45_000);
        producer.check(slave);
        assert_eq!(producer.failures(), [""; 0]);
    });
}

#[test]
fn a_leader_without_clients_stops_at_once() {
    scenario(|sim| {
        let leader = sim.raft_group(3, "").leader();
        leader.send_many(TOPIC, 3, 100);
        sim.sleep(1000);
        let began = sim.now();
        leader.stop();
        assert!(sim.now().since(began) < 3000);
    });
}

#[test]
fn a_member_with_a_new_address_is_answered_before_dns_knows_it() {
    scenario(|sim| {
        (0..3).for_each(|nth| sim.set_name(&format!("m{nth}"), host(nth)));
        let members = [0, 1, 2].map(|nth| named_member(sim, nth, 3, ""));
        let producer = sim.producer(&leader_of(sim, &members), TOPIC, 30_000);
        for (nth, member) in members.iter().enumerate().rev() {
            sim.until("all members", || members.iter().all(Server::is_ready));
            member.stop();
            sim.set_name(&format!("m{nth}"), NOBODY);
            member.launch();
            sim.within(3000, "the member's return", || member.is_ready());
            sim.set_name(&format!("m{nth}"), host(nth));
        }
        producer.check(&leader_of(sim, &members));
        assert_eq!(producer.failures(), [""; 0]);
    });
}

#[test]
fn a_majority_of_new_members_waits_for_the_group_and_gets_its_vote_by_itself() {
    scenario(|sim| {
        const KEYS: &str = "dLegerWaitForAllPeers=true";
        let first = named_member(sim, 0, 1, KEYS);
        first.wait_send(TOPIC);
        for nth in [1, 2] {
            let fields = format!("action=add-learner id={nth} address=m{nth}:40911");
            sim.until("the learner", || first.code(request(Code::RaftControl, &fields)) == Success);
        }
        // The new members find each other, but not the first one.
        let new = [1, 2].map(|nth| named_member(sim, nth, 3, KEYS));
        (1..3).for_each(|nth| sim.set_name(&format!("m{nth}"), host(nth)));
        new.iter().for_each(|member| sim.cut(&first, member));
        sim.sleep(30_000);
        assert!(new.iter().all(|member| member.raft_status()["begun"] == false));

        sim.set_name("m0", host(0));
        sim.heal_network();
        sim.until("the new members", || new.iter().all(Server::is_ready));
        first.kill();
        assert_eq!(leader_of(sim, &new).bodies(TOPIC).len(), 1);
    });
}

#[test]
fn a_member_leaves_a_stranger_when_dns_has_the_right_address_again() {
    scenario(|sim| {
        (0..3).for_each(|nth| sim.set_name(&format!("m{nth}"), host(nth)));
        let members = [0, 1, 2].map(|nth| named_member(sim, nth, 3, ""));
        sim.until("all members", || members.iter().all(Server::is_ready));
        // Another installation has a member with the same names at the address in DNS.
        let stranger = sim.launch_broker(
            "enableDLegerCommitLog=true dLegerPeers=n2-m2:40911 dLegerSelfId=n2 namesrvAddr=",
        );
        sim.until("the stranger", || stranger.raft_status()["role"] == "leader");
        sim.set_name("m2", host(3));
        members[2].kill();
        sim.sleep(5000);
        sim.set_name("m2", host(2));
        members[2].launch();
        sim.within(10_000, "the member's return", || members[2].is_ready());
    });
}

#[test]
fn a_member_refuses_itself_if_dns_gives_its_address_to_another_member() {
    scenario(|sim| {
        sim.first_name_server();
        ["m0", "m1"].into_iter().for_each(|name| sim.set_name(name, host(0)));
        named_member(sim, 0, 2, "").wait_logged("cannot connect to itself");
    });
}
