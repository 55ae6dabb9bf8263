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

#[test]
fn a_master_in_controller_mode_whose_disk_stalls_is_replaced() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "flushDiskType=SYNC_FLUSH");
        assert_replaced_within(sim, &cluster.brokers, &cluster.wait_in_sync(2), 10_000);
    });
}
