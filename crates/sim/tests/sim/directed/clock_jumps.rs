//! A jump of the wall clock ends no link, and changes no time limit.

use skua_protocol::ResponseCode::{
    FlushSlaveTimeout, PollingTimeout, PullNotFound, ServiceNotAvailable, SlaveNotAvailable,
};
use skua_protocol::{Command, RequestCode, ResponseCode};
use skua_sim::scenario::{Scenario, Server, message, pull, request, scenario};

use super::TOPIC;

const HOUR_MS: i64 = 3_600_000;

/// Checks that a request waits for about `ms`, while the clock jumps forward and while it jumps back.
#[track_caller]
fn waits(sim: &Scenario, broker: &Server, asked: &Command, code: ResponseCode, ms: i64) {
    for error_ms in [HOUR_MS, 0] {
        let (world, own, began) = (sim.world().clone(), broker.clone(), sim.now());
        sim.spawn(async move {
            world.sleep(200).await;
            own.set_clock_error(error_ms);
        });
        let answer = broker.call_within(ms + 200, asked.clone());
        assert_eq!(answer.map(|answer| answer.code), Some(code as i32));
        assert!(sim.now().since(began) > ms - 200, "only {} ms", sim.now().since(began));
    }
}

#[test]
fn the_replication_link_stays() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "");
        let before = master.logged("a slave follows");
        for (broker, ms) in [(&master, HOUR_MS), (&slave, HOUR_MS), (&master, 0), (&slave, 0)] {
            broker.set_clock_error(ms);
            sim.sleep(25_000);
        }
        assert!(master.is_followed());
        assert_eq!(master.logged("a slave follows"), before);
    });
}

#[test]
fn long_polls_keep_their_time() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.create_topic(TOPIC, 1);
        let mut asked = pull(TOPIC, 0, 0);
        for (field, value) in [("sysFlag", "6"), ("suspendTimeoutMillis", "3000")] {
            asked.fields.remove(field);
            asked.fields.push(field, value);
        }
        waits(sim, &broker, &asked, PullNotFound, 3000);
        let fields = format!(
            "consumerGroup=readers topic={TOPIC} queueId=-1 maxMsgNums=1 invisibleTime=60000 \
             pollTime=3000 bornTime=0 initMode=0"
        );
        waits(sim, &broker, &request(RequestCode::PopMessage, &fields), PollingTimeout, 3000);
    });
}

#[test]
fn a_send_keeps_its_time_for_the_slave() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "slaveTimeout=3000");
        master.wait_send(TOPIC);
        let asked = message(TOPIC, 0, "body", "");
        slave.freeze(10_000, || waits(sim, &master, &asked, FlushSlaveTimeout, 3000));
    });
}

#[test]
fn a_request_keeps_its_time_for_finding_a_master() {
    scenario(|sim| {
        let [old, new] = sim.pair("SYNC_MASTER", "");
        old.wait_send(TOPIC);
        old.switch_to(&new);
        new.kill();
        sim.sleep(1000);
        waits(sim, &old, &message(TOPIC, 0, "body", ""), ServiceNotAvailable, 2500);
    });
}

#[test]
fn a_new_master_stops_waiting_for_its_slave() {
    scenario(|sim| {
        let [old, new] = sim.pair("SYNC_MASTER", "");
        old.wait_send(TOPIC);
        old.switch_to(&new);
        old.kill();
        new.set_clock_error(-HOUR_MS);
        sim.until("an answer without a wait", || new.send(TOPIC) == SlaveNotAvailable);
    });
}

#[test]
fn a_leader_that_stops_forwards_only_while_requests_come() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let leader = group.leader();
        leader.wait_send(TOPIC);
        let (world, own, began) = (sim.world().clone(), leader.clone(), sim.now());
        sim.spawn(async move {
            world.sleep(1000).await;
            own.set_clock_error(-HOUR_MS);
        });
        leader.stop();
        assert!(sim.now().since(began) < 5000);
    });
}
