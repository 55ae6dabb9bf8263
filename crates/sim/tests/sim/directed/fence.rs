//! A broker that may have lost its role acknowledges no change, and gives no queue to a second client.

use serde_json::json;
use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::{
    PullNotFound, PullOffsetMoved, PullRetryImmediately, ServiceNotAvailable, Success,
};
use skua_sim::scenario::{SLAVE_CONF, Server, message, pull, request, scenario};

use super::{ACCOUNTS, TOPIC, create_user, has_pop_mode, has_user, lock_request, locks, pop_mode};

#[test]
fn a_deposed_master_passes_changes_to_its_successor() {
    scenario(|sim| {
        let cluster = sim.controlled(2, ACCOUNTS);
        let [old, new] = &cluster.brokers[..] else { unreachable!() };
        old.send_many(TOPIC, 3, 10);
        old.create_group("readers");
        cluster.elect(2);
        sim.until("the new master", || cluster.wait_in_sync(2) == *new);
        old.must(pop_mode());
        old.commit("readers", TOPIC, 2);
        old.must(create_user("new"));
        assert!(has_pop_mode(new) && has_user(new, "new") && has_user(old, "new"));
        // Tools send the change to each broker.
        new.must(create_user("new"));
        assert_eq!(new.committed("readers", TOPIC), Some(2));
    });
}

#[test]
fn the_old_master_of_a_pair_passes_changes_of_users_to_its_successor() {
    scenario(|sim| {
        let [old, new] = sim.pair("SYNC_MASTER", ACCOUNTS);
        old.wait_send(TOPIC);
        old.switch_to(&new);
        new.wait_followed();
        old.must(create_user("first"));
        assert!(has_user(&new, "first") && has_user(&old, "first"));
        // Tools send the change to each broker, in any order.
        new.must(create_user("first"));
        new.must(create_user("second"));
        old.must(create_user("second"));
        new.kill();
        assert_ne!(old.code(create_user("lost")), Success);
    });
}

#[test]
fn a_leader_that_is_cut_off_acknowledges_no_user_and_no_request_mode() {
    for change in [pop_mode(), create_user("new"), request(Code::AuthDeleteUser, "username=new")] {
        scenario(|sim| {
            let group = sim.raft_group(3, ACCOUNTS);
            let leader = group.leader();
            leader.wait_send(TOPIC);
            group.others(&leader).iter().for_each(|other| sim.cut(&leader, other));
            assert_ne!(leader.code(change.clone()), Success);
            // It knows by now that it does not lead.
            assert_ne!(leader.code(change.clone()), Success);
            assert!(!has_user(&leader, "new") && !has_pop_mode(&leader));
        });
    }
}

#[test]
fn a_change_is_not_acknowledged_if_the_lease_has_ended_while_it_waited() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let master = cluster.wait_in_sync(2);
        master.wait_send(TOPIC);
        sim.cut(&master, &cluster.controller);
        master.stall_disk("/store/config", 12_000);
        let answer = master.call_within(20_000, pop_mode()).expect("an answer");
        assert_eq!(answer.code, ServiceNotAvailable as i32);
    });
}

#[test]
fn a_master_with_a_lease_acknowledges_nothing_after_another_one_was_elected() {
    for (all_ack, is_full) in [(true, false), (false, false), (true, true)] {
        scenario(|sim| {
            let keys =
                format!("controllerHeartBeatTimeoutMills=60000 allAckInSyncStateSet={all_ack}");
            let cluster = sim.controlled(2, &keys);
            let [old, new] = &cluster.brokers[..] else { unreachable!() };
            old.wait_send(TOPIC);
            assert!(locks(old, "one"));
            sim.cut(old, &cluster.controller);
            if is_full {
                old.fill_disk();
                for len in [5000, 1] {
                    sim.until("a full log", || {
                        old.code(message(TOPIC, 0, vec![1; len], "")) != Success
                    });
                }
            }
            cluster.elect(2);
            // Otherwise the new master waits for the lease.
            if all_ack {
                new.wait_send(TOPIC);
            }
            let deletion = request(Code::DeleteTopicInBroker, "topic=orders");
            for change in [lock_request(Code::LockBatchMq, "one"), pop_mode(), deletion] {
                assert_ne!(old.code(change), Success);
            }
        });
    }
}

#[test]
fn a_master_with_a_lease_sends_no_consumer_back_after_another_one_was_elected() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "controllerHeartBeatTimeoutMills=60000");
        let [old, new] = &cluster.brokers[..] else { unreachable!() };
        old.wait_send(TOPIC);
        assert_eq!(old.code(pull(TOPIC, 0, 4)), PullOffsetMoved);
        sim.cut(old, &cluster.controller);
        cluster.elect(2);
        (0..3).for_each(|_| new.wait_send(TOPIC));
        let answer = old.call_within(10_000, pull(TOPIC, 0, 4)).expect("an answer");
        assert_eq!(answer.code, PullRetryImmediately as i32);
    });
}

#[test]
fn without_all_ack_an_elected_broker_waits_only_for_a_lease_that_may_be_in_use() {
    scenario(|sim| {
        let keys = "controllerHeartBeatTimeoutMills=20000 allAckInSyncStateSet=false";
        let cluster = sim.controlled(3, keys);
        let [first, second, third] = &cluster.brokers[..] else { unreachable!() };
        let is_master = |broker: &Server| broker.inside().broker.is_master();
        first.wait_send(TOPIC);
        cluster.elect(2);
        sim.within(3000, "an election that all replicas know", || is_master(second));
        cluster.wait_in_sync(3);

        sim.cut(second, &cluster.controller);
        cluster.elect(3);
        assert_eq!(second.send(TOPIC), Success, "its lease goes on");
        sim.until("the next master", || is_master(third));
        assert_eq!(second.send(TOPIC), ServiceNotAvailable);

        second.kill();
        cluster.wait_in_sync(2);
        third.switch_to(first);
        assert!(is_master(first) && first.logged("may still have a lease") == 0);
    });
}

/// The controller counts heartbeats, and they have a connection of their own.
#[test]
fn the_lease_ends_before_the_election_if_only_heartbeats_are_lost() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let old = cluster.wait_in_sync(2);
        sim.drop_requests(&old, Code::BrokerHeartbeat);
        sim.sleep(3000);
        sim.cut(&old, &cluster.controller);
        sim.until("another master", || cluster.master().is_some_and(|new| new != old));
        assert_eq!(old.code(lock_request(Code::LockBatchMq, "one")), ServiceNotAvailable);
    });
}

#[test]
fn a_follower_does_not_give_out_the_messages_of_a_lite_topic_again() {
    scenario(|sim| {
        let group = sim.raft_group(3, "enableLmq=true enableMultiDispatch=true");
        let leader = group.leader();
        let [follower, _] = group.others(&leader);
        let topic = "topic=parent defaultTopic=TBW102 readQueueNums=1 writeQueueNums=1 perm=6 \
                     topicFilterType=SINGLE_TAG order=false attributes=+message.type=LITE";
        leader.must(request(Code::UpdateAndCreateTopic, topic));
        let lite = json!({ "groupName": "lite", "attributes": { "+lite.bind.topic": "parent" } });
        leader
            .must(request(Code::UpdateAndCreateSubscriptionGroup, "").with_body(lite.to_string()));
        leader.must(message("parent", 0, "first", "__LITE_TOPIC=one"));
        sim.wait_same_logs(&group.members);
        sim.until("the group at the follower", || follower.has_group("lite"));
        let pops = |member: &Server, client: &str| {
            let entry = json!({ "action": "PARTIAL_ADD", "clientId": client, "group": "lite",
                "topic": "parent", "liteTopicSet": ["one"], "version": 1 });
            let body = json!({ "subscriptionSet": [entry] }).to_string();
            member.must(request(Code::LiteSubscriptionCtl, "").with_body(body));
            member.must(message("parent", 0, client.to_owned(), "__LITE_TOPIC=one"));
            let fields = format!(
                "clientId={client} consumerGroup=lite topic=parent maxMsgNum=9 invisibleTime=60000 \
                 pollTime=2000 bornTime=0 attemptId={client}"
            );
            !member.call(request(Code::PopLiteMessage, &fields)).body.is_empty()
        };
        assert!(pops(&leader, "first"));
        assert!(!pops(&follower, "second"), "the first client has not acknowledged");
    });
}

#[test]
fn an_old_master_that_acts_for_its_successor_acknowledges_no_topic() {
    scenario(|sim| {
        let [old, new] = sim.pair("ASYNC_MASTER", "enableSlaveActingMaster=true");
        old.wait_send(TOPIC);
        old.switch_to(&new);
        new.wait_followed();
        let before = old.logged("this slave acts for its master");
        new.kill();
        sim.until("the acting slave", || old.logged("this slave acts for its master") > before);
        let topic = "topic=lost defaultTopic=TBW102 readQueueNums=1 writeQueueNums=1 perm=6 \
                     topicFilterType=SINGLE_TAG order=false";
        assert_eq!(old.code(request(Code::UpdateAndCreateTopic, topic)), ServiceNotAvailable);
    });
}

#[test]
fn a_lock_stays_when_the_clock_jumps() {
    scenario(|sim| {
        let broker = sim.broker("");
        assert!(locks(&broker, "one"));
        broker.set_clock_error(120_000);
        assert!(!locks(&broker, "other"));
        assert!(locks(&broker, "one"));
        broker.set_clock_error(0);
        sim.sleep(61_000);
        assert!(locks(&broker, "other"));
    });
}

/// The followers are a majority, so their consumers can be ahead of the leader's queues.
#[test]
fn a_leader_whose_disk_stalls_does_not_send_consumers_back() {
    scenario(|sim| {
        let group = sim.raft_group(3, "flushDiskType=SYNC_FLUSH");
        let leader = group.leader();
        let [follower, _] = group.others(&leader);
        leader.wait_send(TOPIC);
        leader.consume(TOPIC, 0);
        let end = leader.max_offset(TOPIC).expect("an offset") + 1;
        leader.stall_disk("/store/commitlog", 8000);
        leader.call_within(10, message(TOPIC, 0, "later", ""));
        sim.until("the message at a follower", || follower.max_offset(TOPIC) == Some(end));
        assert_eq!(leader.code(pull(TOPIC, 0, end as usize)), PullNotFound);
    });
}

/// The master's log would undo a change that the slave made in its own tables.
#[test]
fn a_slave_passes_the_changes_of_an_operator_to_its_master_or_refuses_them() {
    scenario(|sim| {
        let master = sim.broker("");
        master.wait_send(TOPIC);
        master.kill();
        let slave = sim.broker(SLAVE_CONF);
        let deletion = || request(Code::DeleteTopicInBroker, &format!("topic={TOPIC}"));
        assert_ne!(slave.code(deletion()), Success, "it has not met its master yet");
        assert_ne!(slave.code(pop_mode()), Success);
        master.start();
        master.wait_followed();
        slave.must(pop_mode());
        assert!(has_pop_mode(&master) && has_pop_mode(&slave));
        slave.must(deletion());
        slave.create_topic("new", 1);
        for broker in [&master, &slave] {
            assert!(!broker.has_topic(TOPIC) && broker.has_topic("new"));
        }
    });
}

/// The consumer has read at the next master, which the old one does not know yet.
#[test]
fn a_master_that_is_cut_off_sends_no_consumer_back() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let leader = group.leader();
        leader.wait_send(TOPIC);
        assert_eq!(leader.code(pull(TOPIC, 0, 5)), PullOffsetMoved);
        group.others(&leader).iter().for_each(|other| sim.cut(&leader, other));
        assert_eq!(leader.code(pull(TOPIC, 0, 5)), PullRetryImmediately);
    });
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let master = cluster.wait_in_sync(2);
        master.wait_send(TOPIC);
        assert_eq!(master.code(pull(TOPIC, 0, 5000)), PullOffsetMoved);
        sim.cut(&master, &cluster.controller);
        sim.until("the end of the lease", || master.send(TOPIC) == ServiceNotAvailable);
        assert_eq!(master.code(pull(TOPIC, 0, 5000)), PullRetryImmediately);
    });
}
