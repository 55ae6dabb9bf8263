//! Masters whose disks stall give their roles away.

use skua_sim::scenario::{Scenario, Server, message, scenario};

use super::TOPIC;

#[track_caller]
fn assert_replaced_within(sim: &Scenario, brokers: &[Server], master: &Server, ms: i64) {
    master.wait_send(TOPIC);
    master.stall_disk("/store", 40_000);
    let stores = |broker: &Server| {
        broker.call_within(100, message(TOPIC, 0, "body", "")).is_some_and(|it| it.code == 0)
    };
    sim.within(ms, "a send", || brokers.iter().any(stores));
    sim.sleep(40_000);
    sim.wait_same_logs(brokers);
}

#[test]
fn a_leader_whose_disk_stalls_is_replaced() {
    scenario(|sim| {
        let group = sim.raft_group(3, "flushDiskType=SYNC_FLUSH");
        assert_replaced_within(sim, &group.members, &group.leader(), 5000);
    });
}

/// Sends for `ms` milliseconds. Returns the longest time that a send has needed.
fn longest_send(sim: &Scenario, leader: &Server, ms: i64) -> i64 {
    let (end, mut longest) = (sim.now().plus(ms), 0);
    while sim.now() < end {
        let start = sim.now();
        leader.call(message(TOPIC, 0, "body", ""));
        longest = longest.max(sim.now().since(start));
        sim.sleep(20);
    }
    longest
}

#[test]
fn one_slow_disk_does_not_slow_a_group() {
    scenario(|sim| {
        let group = sim.raft_group(3, "flushDiskType=SYNC_FLUSH");
        let slow = group.leader();
        slow.wait_send(TOPIC);
        let healthy = longest_send(sim, &slow, 3000);
        slow.slow_down_disk(200, 60_000);
        sim.within(10_000, "another leader", || {
            slow.call_within(1000, message(TOPIC, 0, "body", ""));
            group.leader().addr() != slow.addr()
        });
        let leader = group.leader();
        leader.wait_send(TOPIC);
        let longest = longest_send(sim, &leader, 20_000);
        assert!(longest <= 2 * healthy, "{longest} ms instead of {healthy} ms");
    });
}

#[test]
fn a_leader_stays_if_all_disks_are_slow() {
    scenario(|sim| {
        let group = sim.raft_group(3, "flushDiskType=SYNC_FLUSH");
        let leader = group.leader();
        leader.wait_send(TOPIC);
        group.members.iter().for_each(|member| member.slow_down_disk(200, 20_000));
        longest_send(sim, &leader, 20_000);
        assert_eq!(leader.logged("another member leads now"), 0);
    });
}

#[test]
fn a_master_in_controller_mode_whose_disk_stalls_is_replaced() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "flushDiskType=SYNC_FLUSH");
        assert_replaced_within(sim, &cluster.brokers, &cluster.wait_in_sync(2), 10_000);
    });
}
