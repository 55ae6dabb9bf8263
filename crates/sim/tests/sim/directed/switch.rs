//! Moves the role of a master to its slave, by hand and by one request.

use skua_protocol::RequestCode::{GetBrokerHaStatus, HandOver, TakeOver};
use skua_protocol::ResponseCode::Success;
use skua_sim::scenario::{SLAVE_CONF, message, request, scenario};

use super::TOPIC;

/// No send may fail, although the producer keeps its old route.
fn there_and_back(role: &str) {
    scenario(|sim| {
        let [a, b] = sim.pair(role, "");
        let (name_server, producer) = (sim.first_name_server(), sim.producer(&a, TOPIC, 30_000));
        for (from, to) in [(&a, &b), (&b, &a), (&a, &b)] {
            let moved = from.switch_to(to);
            assert_eq!(moved.fields.get("masterAddress"), Some(&*to.addr().to_string()));
            assert_eq!(name_server.id_of(to), Some(0));
            sim.until("the old master as a slave", || name_server.id_of(from) == Some(1));
            producer.wait_sent(50);
            sim.until("the slave in sync", || to.table(GetBrokerHaStatus)["inSyncSlaveNums"] == 1);
        }
        producer.check(&b);
        assert_eq!(producer.failures(), [""; 0]);
        sim.wait_same_logs([&a, &b]);
    });
}

#[test]
fn the_role_moves_there_and_back_and_no_send_fails() {
    there_and_back("ASYNC_MASTER");
}

#[test]
fn the_role_of_a_double_writing_master_moves_there_and_back_and_no_send_fails() {
    there_and_back("SYNC_MASTER");
}

#[test]
fn the_role_of_an_elected_master_moves_to_the_chosen_member_and_no_send_fails() {
    scenario(|sim| {
        let cluster = sim.controlled(3, "");
        let producer = sim.producer(&cluster.wait_in_sync(3), TOPIC, 30_000);
        for _ in 0..3 {
            let from = cluster.wait_in_sync(3);
            let (id, to) =
                (1..).zip(&cluster.brokers).filter(|(_, to)| **to != from).last().unwrap();
            from.must(request(HandOver, &format!("brokerId={id} slaveAddress={}", to.addr())));
            producer.wait_sent(50);
            assert_eq!(&cluster.wait_in_sync(3), to);
        }
        producer.check(&cluster.wait_in_sync(3));
        assert_eq!(producer.failures(), [""; 0]);
    });
}

#[test]
fn an_elected_master_goes_on_after_a_failed_move_although_records_are_not_confirmed() {
    for keys in ["", "allAckInSyncStateSet=true"] {
        scenario(|sim| {
            let cluster = sim.controlled(2, keys);
            let master = cluster.wait_in_sync(2);
            let (id, slave) = (1..).zip(&cluster.brokers).find(|(_, it)| **it != master).unwrap();
            let producer = sim.producer(&master, TOPIC, 30_000);
            producer.wait_sent(10);
            sim.cut(&master, slave);
            let store = master.inside().store;
            let end = store.appended();
            sim.until("a record that the slave lacks", || store.appended() > end);
            let asked = request(HandOver, &format!("brokerId={id} slaveAddress={}", slave.addr()));
            master.try_call(asked);
            master.wait_logged("the role was not moved");
            sim.heal_network();
            producer.wait_sent(50);
            producer.check(&cluster.wait_in_sync(2));
        });
    }
}

/// A successor that loses power in the handover gives the role back, and tells the old master first.
#[test]
fn an_old_master_answers_its_successor_while_it_waits_for_it() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let [old, new] = &cluster.brokers[..] else { unreachable!() };
        old.wait_send(TOPIC);
        new.stall_disk("/store", 15_000);
        old.call_within(100, request(HandOver, &format!("brokerId=2 slaveAddress={}", new.addr())));
        sim.until("the election", || cluster.master().as_ref() == Some(new));
        let fields =
            format!("masterAddress={} offset={} brokerRole=SYNC_MASTER", new.addr(), i64::MAX);
        assert_eq!(old.call_within(1000, request(TakeOver, &fields)).map(|it| it.code), Some(0));
    });
}

#[test]
fn a_moved_role_stays_over_restarts() {
    scenario(|sim| {
        let [a, b] = sim.pair("SYNC_MASTER", "");
        a.wait_send(TOPIC);
        a.switch_to(&b);
        a.crash();
        b.crash();
        b.wait_followed();
        assert_eq!(b.send(TOPIC), Success);
        assert_ne!(a.send(TOPIC), Success, "it does not remember having been master");
        assert_eq!(sim.first_name_server().id_of(&b), Some(0));
    });
}

#[test]
fn a_slave_started_again_as_master_takes_its_place() {
    scenario(|sim| {
        let [a, b] = sim.pair("SYNC_MASTER", "");
        a.wait_send(TOPIC);
        a.stop();
        b.stop();
        b.set("brokerRole=SYNC_MASTER brokerId=0");
        b.start();
        a.set(SLAVE_CONF);
        a.start();
        b.wait_followed();
        assert_eq!(b.send(TOPIC), Success);
        sim.wait_same_logs([&a, &b]);
    });
}

/// The slave's part of the switch waits in its process, so the error tells the operator to end that.
#[test]
fn a_switch_without_an_answer_is_finished_by_hand() {
    scenario(|sim| {
        let [a, b] = sim.pair("SYNC_MASTER", "");
        a.wait_send(TOPIC);
        b.freeze(40_000, || {
            let asked = request(HandOver, &format!("brokerId=1 slaveAddress={}", b.addr()));
            let error = a.call_within(30_000, asked).and_then(|answer| answer.remark);
            assert!(error.as_ref().is_some_and(|text| text.contains("Stop both")), "{error:?}");
            a.stop();
            b.kill();
            a.set("brokerRole=SYNC_MASTER brokerId=0");
            a.start();
        });
        b.start();
        a.wait_followed();
        assert_eq!(a.send(TOPIC), Success);
        assert_ne!(b.send(TOPIC), Success);
    });
}

/// The old master truncates its log if the new one comes back with a shorter log.
#[test]
fn a_power_cut_at_the_new_master_during_a_switch_loses_nothing() {
    (0..24).for_each(|disk_calls| {
        scenario(|sim| {
            let [a, b] = sim.pair("ASYNC_MASTER", "flushIntervalCommitLog=20000");
            a.send_many(TOPIC, 20, 1000);
            sim.wait_same_logs([&a, &b]);
            b.cut_power_in(disk_calls, 10);
            let asked = request(HandOver, &format!("brokerId=1 slaveAddress={}", b.addr()));
            let is_moved = a.call_within(30_000, asked).is_some_and(|answer| answer.code == 0);
            if is_moved {
                sim.until("all messages at the new master", || b.max_offset(TOPIC) == Some(20));
            }
        });
    });
}

#[test]
fn a_handover_just_after_a_delivery_does_not_repeat_a_delayed_message() {
    (0..12).for_each(|early_ms| {
        scenario(|sim| {
            let group = sim.raft_group(3, "messageDelayLevel=1s");
            let leader = group.leader();
            leader.wait_send("warm");
            leader.must(message(TOPIC, 0, "once", "DELAY=1"));
            sim.sleep(1000 - early_ms);
            let [next, _] = group.others(&leader);
            group.change("transfer", &next);
            sim.sleep(2000);
            assert_eq!(next.bodies(TOPIC), ["once"]);
        });
    });
}
