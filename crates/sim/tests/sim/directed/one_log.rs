//! The log has the whole state. No file and no copy beside the log counts.

use serde_json::json;
use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::Success;
use skua_sim::scenario::{RaftGroup, Scenario, Server, message, request, scenario};

use super::{
    ACCOUNTS, PASSWORD, TOPIC, count_in, create_user, has_pop_mode, has_user, locks, log_file,
    pop_mode,
};

/// Puts something into each table, and waits until a delayed message and a timer are delivered.
fn fill_tables(sim: &Scenario, leader: &Server) {
    leader.send_many(TOPIC, 9, 10);
    leader.create_group("readers");
    leader.commit("readers", TOPIC, 2);
    for change in [pop_mode(), create_user("hired"), create_user("fired")] {
        leader.must(change);
    }
    leader.must(request(Code::AuthDeleteUser, "username=fired"));
    let mapping =
        json!({ "topic": "fixed", "bname": "broker-a", "totalQueues": 1, "scope": "mapped" });
    let fields = "topic=fixed defaultTopic=TBW102 readQueueNums=1 writeQueueNums=1 perm=6 \
                  topicFilterType=SINGLE_TAG order=false";
    leader.must(request(Code::UpdateAndCreateStaticTopic, fields).with_body(mapping.to_string()));
    for delay in ["DELAY=1", "TIMER_DELAY_SEC=1"] {
        leader.must(message("later", 0, "due", delay));
    }
    sim.until("both deliveries", || leader.max_offset("later") == Some(2));
    sim.sleep(1500);
    assert!(locks(leader, "one"));
}

#[track_caller]
fn assert_tables(sim: &Scenario, leader: &Server) {
    assert!(!locks(leader, "other"));
    assert_unlocked_tables(sim, leader);
}

/// For a master from its start, which has no locks.
#[track_caller]
fn assert_unlocked_tables(sim: &Scenario, leader: &Server) {
    assert!(leader.has_topic(TOPIC) && leader.has_group("readers") && has_pop_mode(leader));
    assert!(has_user(leader, "hired") && !has_user(leader, "fired"));
    assert_eq!(leader.committed("readers", TOPIC), Some(2));
    assert!(leader.table(Code::GetAllTopicConfig).to_string().contains("mapped"));
    sim.sleep(3000);
    assert_eq!(leader.max_offset("later"), Some(2));
}

fn make_leader(sim: &Scenario, group: &RaftGroup, member: &Server) {
    let end = log_end(&group.leader());
    sim.until("the whole log", || log_end(member) >= end);
    // A member that was filled again refuses the lead until it may vote.
    sim.until("a member that votes", || member.raft_status()["suspect"] == false);
    group.change("transfer", member);
    sim.until("the new leader", || group.leader() == *member);
}

fn log_end(member: &Server) -> u64 {
    member.inside().store.appended().0
}

#[test]
fn an_empty_member_gets_all_tables_although_their_records_have_expired() {
    scenario(|sim| {
        let group = sim.raft_group(3, &format!("{ACCOUNTS} fileReservedTime=0"));
        let leader = group.leader();
        let [empty, _] = group.others(&leader);
        fill_tables(sim, &leader);
        assert_eq!(count_in(&leader, "/store/commitlog", PASSWORD), 0);
        empty.stop();
        empty.remove("/store");
        leader.send_many("filler", 50, 10_000);
        leader.must(request(Code::DeleteExpiredCommitLog, ""));
        sim.until("the expiry", || !leader.exists(&log_file(2)));
        empty.start();
        make_leader(sim, &group, &empty);
        assert_tables(sim, &empty);
    });
}

#[test]
fn old_and_damaged_files_at_all_members_do_not_overrule_the_log() {
    scenario(|sim| {
        let group = sim.raft_group(3, ACCOUNTS);
        fill_tables(sim, &group.leader());
        group.members.iter().for_each(Server::stop);
        for member in &group.members {
            for (file, right, wrong) in [
                ("consumerOffset", ":2}", ":6}"),
                ("topics", TOPIC, "orderz"),
                ("subscriptionGroup", "readers", "readerz"),
                ("auth", "hired", "fired"),
                ("messageRequestMode", "POP", "PULL"),
                ("delayOffset", ":1}", ":0}"),
            ] {
                let path = format!("/store/config/{file}.json");
                let text = member.read_text(&path);
                assert!(text.contains(right), "{file} is current after a stop: {text}");
                member.write(path, text.replace(right, wrong));
            }
            member.launch();
        }
        assert_tables(sim, &group.leader());
        assert!(!group.leader().has_topic("orderz"));
    });
}

#[test]
fn neither_idle_time_nor_an_election_writes_the_tables_again() {
    scenario(|sim| {
        let group = sim.raft_group(3, ACCOUNTS);
        let leader = group.leader();
        fill_tables(sim, &leader);
        leader.must(message("later", 0, "waits", "TIMER_DELAY_SEC=3600"));
        sim.sleep(3000);
        let end = log_end(&leader);
        sim.sleep(20_000);
        assert_eq!(log_end(&leader), end);
        leader.kill();
        assert_tables(sim, &group.leader());
        assert!(log_end(&group.leader()) < end + 1000);
    });
}

#[test]
fn a_user_can_be_created_at_each_member_in_any_order() {
    scenario(|sim| {
        let group = sim.raft_group(3, ACCOUNTS);
        let leader = group.leader();
        let [first, last] = group.others(&leader);
        for member in [&first, &leader, &last] {
            member.must(create_user("new"));
            assert!(has_user(member, "new") && has_user(&leader, "new"));
        }
        assert_ne!(first.code(create_user("new").with_body(r#"{"password":"other"}"#)), Success);
    });
}

#[test]
fn users_stay_when_each_member_gets_another_key_in_one_step() {
    scenario(|sim| {
        let group = sim.raft_group(3, ACCOUNTS);
        fill_tables(sim, &group.leader());
        for member in &group.members {
            member.stop();
            member.set(&ACCOUNTS.replace("firstKey", "secondKey"));
            member.start();
            sim.wait_same_logs(&group.members);
        }
        let leader = group.leader();
        leader.must(create_user("later"));
        sim.until("the user at all members", || {
            group.members.iter().all(|it| has_user(it, "later"))
        });
        assert_tables(sim, &leader);
    });
}

#[test]
fn the_files_count_if_the_store_has_run_without_its_group() {
    scenario(|sim| {
        let group = sim.raft_group(1, "");
        let broker = group.leader();
        broker.create_topic("before", 1);
        broker.stop();
        broker.remove("/store/raft");
        broker.set("enableDLegerCommitLog=false");
        broker.start();
        broker.create_topic("meanwhile", 1);
        broker.set("enableDLegerCommitLog=true");
        for _ in 0..2 {
            broker.stop();
            broker.start();
            broker.wait_send(TOPIC);
            assert!(broker.has_topic("before") && broker.has_topic("meanwhile"));
        }
    });
}

/// The log of a RocketMQ store has no tables, and the other members copy only the log.
#[test]
fn a_new_group_has_the_tables_of_its_first_store_although_that_member_dies_at_once() {
    for lives_ms in 0..3 {
        scenario(|sim| {
            let group = sim.raft_group(3, "");
            let first = &group.members[0];
            for member in &group.members {
                member.kill();
                member.remove("/store");
            }
            first.set("enableDLegerCommitLog=false");
            first.start();
            first.send_many(TOPIC, 9, 10);
            first.create_group("before");
            first.commit("before", TOPIC, 7);
            first.stop();
            for path in
                ["/store/config/subscriptionGroup.json", "/store/config/consumerOffset.json"]
            {
                first.write(path, first.read_text(path).replace("before", "edited"));
            }
            first.write("/store/config/useFiles", "");
            first.set("enableDLegerCommitLog=true");
            group.members.iter().for_each(Server::launch);
            while group.others(first).iter().all(|member| member.log().is_empty()) {
                sim.sleep(1);
            }
            sim.sleep(lives_ms);
            first.kill();
            sim.sleep(5000);
            first.launch();
            let leader = group.leader();
            assert!(leader.has_group("edited") && leader.has_topic(TOPIC));
            assert_eq!(leader.committed("edited", TOPIC), Some(7));
            assert_eq!(leader.consume(TOPIC, 0).len(), 9);
        });
    }
}

#[test]
fn a_leader_with_another_key_keeps_the_users_that_it_cannot_read() {
    scenario(|sim| {
        let group = sim.raft_group(3, ACCOUNTS);
        let leader = group.leader();
        let [other, _] = group.others(&leader);
        leader.must(create_user("ann"));
        other.stop();
        other.remove("/store");
        other.set(&ACCOUNTS.replace("firstKey", "secondKey"));
        other.start();
        make_leader(sim, &group, &other);
        assert_ne!(other.code(create_user("bob")), Success);
        // This causes new snapshots.
        other.send_many("filler", 30, 10_000);
        sim.sleep(1000);
        other.stop();
        other.set(ACCOUNTS);
        other.start();
        sim.until("the user at all members", || group.members.iter().all(|it| has_user(it, "ann")));
    });
}

#[test]
fn a_snapshot_that_fills_most_of_a_file_does_not_cause_the_next_one() {
    scenario(|sim| {
        let leader = sim.raft_group(1, "").leader();
        let queues: Vec<_> = (0..90)
            .map(|id| json!({ "topic": TOPIC, "brokerName": "broker-a", "queueId": id }))
            .collect();
        let body = json!({ "clientId": "c".repeat(1000), "consumerGroup": "g", "mqSet": queues });
        leader.must(request(Code::LockBatchMq, "").with_body(body.to_string()));
        leader.send_many("filler", 10, 10_000);
        sim.sleep(1000);
        let end = log_end(&leader);
        sim.sleep(2000);
        assert_eq!(log_end(&leader), end);
    });
}

#[test]
fn a_member_that_cannot_read_the_users_acknowledges_no_change_of_them() {
    let other_key = ACCOUNTS.replace("firstKey", "secondKey");
    for keys in ["authenticationEnabled=false", &other_key] {
        scenario(|sim| {
            let group = sim.raft_group(3, ACCOUNTS);
            let leader = group.leader();
            let [other, third] = group.others(&leader);
            other.stop();
            leader.must(create_user("fired"));
            other.set(keys);
            other.start();
            sim.wait_same_logs(&group.members);
            sim.sleep(1000);
            let deletion = request(Code::AuthDeleteUser, "username=fired");
            assert_ne!(other.code(deletion.clone()), Success);
            make_leader(sim, &group, &other);
            for member in [&other, &third] {
                let remark = member.call(deletion.clone()).remark.unwrap_or_default();
                assert!(remark.contains("clusterKeyFile"), "{remark}");
            }
        });
    }
}

#[test]
fn no_client_reads_a_record_of_the_tables() {
    scenario(|sim| {
        let leader = sim.raft_group(1, ACCOUNTS).leader();
        leader.wait_send(TOPIC);
        let offset = log_end(&leader);
        leader.must(create_user("new"));
        assert!(log_end(&leader) > offset);
        let view = request(Code::ViewMessageById, &format!("offset={offset}"));
        assert_ne!(leader.code(view), Success);
    });
}

#[test]
fn a_snapshot_of_large_entries_may_be_longer_than_a_file() {
    scenario(|sim| {
        let leader = sim.raft_group(1, ACCOUNTS).leader();
        let rule = |n| json!({ "resource": format!("Topic:t{n}"), "actions": ["Pub"], "decision": "Allow" });
        let rules: Vec<_> = (0..60).map(rule).collect();
        for name in (0..66).map(|n| format!("user{n}")) {
            leader.must(create_user(&name));
            let subject = format!("User:{name}");
            let acl = json!({ "subject": subject, "policies": [{ "entries": rules }] });
            let fields = format!("subject={subject}");
            leader.must(request(Code::AuthCreateAcl, &fields).with_body(acl.to_string()));
        }
        leader.send_many("filler", 150, 10_000);
        sim.sleep(1000);
        leader.must(request(Code::AuthDeleteUser, "username=user0"));
    });
}

#[test]
fn files_of_an_earlier_group_do_not_keep_the_log_from_expiring() {
    scenario(|sim| {
        let group = sim.raft_group(3, "fileReservedTime=0");
        let leader = group.leader();
        let [follower, _] = group.others(&leader);
        leader.wait_send(TOPIC);
        follower.stop();
        follower.remove("/store");
        follower.write("/store/config/groupTables.json", r#"{"next":300}"#);
        follower.start();
        sim.wait_same_logs(&group.members);
        leader.send_many("filler", 50, 10_000);
        sim.wait_same_logs(&group.members);
        follower.must(request(Code::DeleteExpiredCommitLog, ""));
        sim.until("the expiry", || !follower.exists(&log_file(0)));
    });
}

#[test]
fn a_slave_that_is_promoted_has_all_tables_without_any_file() {
    scenario(|sim| {
        let [master, slave] =
            sim.pair("SYNC_MASTER", &format!("{ACCOUNTS} pauseAfterLossMillis=0"));
        fill_tables(sim, &master);
        master.kill();
        slave.stop();
        slave.remove("/store/config");
        slave.write("/store/config/topics.json", "");
        slave.set("brokerRole=ASYNC_MASTER brokerId=0");
        slave.start();
        assert_unlocked_tables(sim, &slave);
    });
}

#[test]
fn files_that_were_edited_count_only_if_the_operator_says_so() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        master.create_topic("before", 1);
        for is_asked in [false, true] {
            master.stop();
            let path = "/store/config/topics.json";
            master.write(path, master.read_text(path).replace("before", "edited"));
            if is_asked {
                master.write("/store/config/useFiles", "");
            }
            master.start();
            master.wait_followed();
            for broker in [&master, &slave] {
                sim.until("the topic", || broker.has_topic("edited") == is_asked);
                assert_eq!(broker.has_topic("before"), !is_asked);
            }
            // The wrong file must not stay for RocketMQ.
            master.stop();
            assert_eq!(master.read_text(path).contains("edited"), is_asked);
            master.start();
        }
        assert!(!master.exists("/store/config/useFiles"));
    });
}

#[test]
fn a_sync_master_acknowledges_no_change_that_its_slave_lacks() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", ACCOUNTS);
        master.must(create_user("first"));
        slave.kill();
        for change in [pop_mode(), create_user("second")] {
            assert_ne!(master.code(change), Success);
        }
    });
}

#[test]
fn the_log_of_an_idle_broker_does_not_grow_and_neither_does_that_of_an_idle_pair() {
    scenario(|sim| {
        let [master, _slave] = sim.pair("SYNC_MASTER", ACCOUNTS);
        fill_tables(sim, &master);
        master.must(message("later", 0, "waits", "TIMER_DELAY_SEC=3600"));
        sim.sleep(3000);
        let end = log_end(&master);
        sim.sleep(20_000);
        assert_eq!(log_end(&master), end);
    });
}

#[test]
fn a_queue_of_table_changes_that_has_lost_its_end_is_rebuilt() {
    scenario(|sim| {
        let broker = sim.broker("");
        ["first", "second", "third"].iter().for_each(|topic| broker.create_topic(topic, 1));
        sim.sleep(1000);
        broker.stop();
        broker.damage(
            "/store/consumequeue/rmq_sys_GROUP_TABLES/0/00000000000000000000",
            20,
            &[0; 200],
        );
        broker.start();
        assert!(broker.has_topic("third"));
    });
}

#[test]
fn a_broker_takes_its_files_on_a_full_disk() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.send_many(TOPIC, 3, 10);
        broker.stop();
        broker.write("/store/config/useFiles", "");
        broker.fill_disk();
        broker.start();
        assert_eq!(broker.bodies(TOPIC).len(), 3);
        broker.free_disk();
        broker.wait_send("new");
        broker.crash();
        assert!(broker.has_topic(TOPIC) && broker.has_topic("new"));
    });
}

#[test]
fn broken_files_do_not_stop_a_start_and_are_written_again() {
    const FILES: [&str; 7] = [
        "topics",
        "subscriptionGroup",
        "consumerOffset",
        "consumerOrderInfo",
        "messageRequestMode",
        "topicQueueMapping",
        "delayOffset",
    ];
    scenario(|sim| {
        let broker = sim.broker(ACCOUNTS);
        fill_tables(sim, &broker);
        broker.stop();
        for name in FILES {
            for end in ["json", "json.bak"] {
                broker.write(format!("/store/config/{name}.{end}"), "{broken");
            }
        }
        broker.start();
        assert_unlocked_tables(sim, &broker);
        broker.stop();
        broker.write("/store/config/useFiles", "");
        broker.start();
        assert_unlocked_tables(sim, &broker);
    });
}

#[test]
fn a_broken_file_of_topics_does_not_hide_the_messages_of_batch_queues() {
    scenario(|sim| {
        let broker = sim.broker("");
        let fields = "topic=batch defaultTopic=TBW102 readQueueNums=1 writeQueueNums=1 perm=6 \
                      topicFilterType=SINGLE_TAG order=false attributes=+queue.type=BatchCQ";
        broker.must(request(Code::UpdateAndCreateTopic, fields));
        (0..3).for_each(|_| assert_eq!(broker.send("batch"), Success));
        broker.stop();
        broker.remove("/store/consumequeue");
        broker.remove("/store/batchconsumequeue");
        broker.write("/store/config/topics.json", "{broken");
        broker.write("/store/config/topics.json.bak", "{broken");
        broker.launch();
        sim.until("the restored file", || {
            broker.exists("/store/config/topics.json")
                && broker.read_text("/store/config/topics.json").contains("BatchCQ")
        });
        sim.sleep(1000);
        broker.start();
        assert_eq!(broker.max_offset("batch"), Some(3));
    });
}
