use std::sync::Arc;

use skua_protocol::body::{ConsumerData, HeartbeatData, MessageModel, TopicConfig};
use skua_protocol::header::Fields;
use skua_protocol::names::SCHEDULE_TOPIC;
use skua_protocol::record::NewRecord;
use skua_protocol::request::{
    GetMaxOffset, PULL_COMMIT_OFFSET, PULL_SUBSCRIPTION, PULL_SUSPEND, PullMessage,
    PullMessageResponse, QueryConsumerOffset, UpdateConsumerOffset,
};
use skua_protocol::{Command, QueueId, RequestCode, ResponseCode, json};
use skua_store::disk::SimDisk;

use super::sent_back::DOUBT_MS;
use crate::group_queue::GroupQueue;
use crate::slave_tables::SlaveTables;
use crate::test_broker::{LOSES_POWER, START, TestBroker, ready};
use crate::test_peer::TestPeer;

const SEEDS: u64 = 50;

/// A broker whose topic `T` and group `g` are safe on the disk.
fn on(seed: u64, conf: &str) -> TestBroker {
    let test = TestBroker::on(SimDisk::new(seed), conf, START);
    test.create_topic(TopicConfig::new("T", 1, 6));
    test.broker.tables.topics.save().expect("the disk is good");
    test.request(&pull(0));
    test
}

fn pull(from: i64) -> PullMessage {
    PullMessage {
        consumer_group: "g".into(),
        topic: "T".into(),
        queue_offset: from,
        max_msg_nums: 32,
        sys_flag: PULL_SUBSCRIPTION,
        subscription: Some("*".into()),
        ..PullMessage::default()
    }
}

fn commit(offset: i64) -> UpdateConsumerOffset {
    UpdateConsumerOffset {
        consumer_group: "g".into(),
        topic: "T".into(),
        queue_id: 0,
        commit_offset: offset,
    }
}

fn committed(test: &TestBroker) -> i64 {
    test.broker
        .tables
        .offsets
        .committed(GroupQueue { topic: "T", group: "g", queue: 0 })
        .unwrap_or(0)
}

fn end(test: &TestBroker) -> i64 {
    test.store.end_of_queue("T", QueueId(0)).expect("readable").0 as i64
}

/// The offset that a pull is sent to, and how many messages it gets.
fn pulled(test: &TestBroker, from: i64) -> (i64, usize) {
    pulled_by(test, &test.peer, from)
}

fn pulled_by(test: &TestBroker, peer: &Arc<TestPeer>, from: i64) -> (i64, usize) {
    let Ok(answer) = test.start(peer, Command::request(&pull(from))) else {
        panic!("a pull from {from} waits");
    };
    let header: PullMessageResponse = answer.header().expect("a pull's answer");
    let messages = skua_protocol::record::Message::decode_all(&answer.body).expect("records");
    (header.next_begin_offset, messages.len())
}

#[test]
fn what_a_group_has_committed_is_never_ahead_of_the_log() {
    for seed in 0..SEEDS {
        let mut test = on(seed, "");
        (0..6).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        assert_eq!(pulled(&test, 0), (6, 6));
        test.request(&commit(6));
        test.run_after(5_000);
        let test = test.cut_power();
        assert_eq!((committed(&test), end(&test)), (6, 6), "seed {seed}");
    }
}

#[test]
fn delayed_messages_outlive_a_cut_after_their_delivery() {
    for seed in 0..SEEDS {
        let mut test = on(seed, "messageDelayLevel=1s");
        test.send("T", 0, "DELAY\u{1}1\u{2}", "late");
        test.store.flush_now().expect("the disk is good");
        test.run_after(1_000);
        // The progress of delay levels is saved at this interval.
        test.run_after(10_000);
        let mut test = test.cut_power();
        test.run_after(1_000);
        test.dispatch();
        assert!(end(&test) >= 1, "seed {seed}: the message is lost");
    }
}

#[test]
fn offsets_after_the_end_of_a_queue_are_set_to_that_end_for_good() {
    let test = on(1, "messageDelayLevel=1s");
    test.send("T", 0, "", "old");
    test.broker.tables.offsets.commit(GroupQueue { topic: "T", group: "g", queue: 0 }, 6, test.now);
    test.broker.tables.offsets.commit(
        GroupQueue { topic: "none", group: "g", queue: 3 },
        6,
        test.now,
    );
    test.broker.tables.offsets.commit(
        GroupQueue { topic: "revive", group: "CID_RMQ_SYS_REVIVE_GROUP", queue: 0 },
        9,
        test.now,
    );
    let files = test.store.config_files();
    let delays =
        br#"{"dataVersion":{"counter":1,"stateVersion":0,"timestamp":1},"offsetTable":{1:7}}"#;
    let test = test.restart_after(|| files.write(crate::delay::FILE, delays).expect("written"));
    assert_eq!((committed(&test), end(&test)), (1, 1));
    assert_eq!(
        test.broker.tables.offsets.committed(GroupQueue { topic: "none", group: "g", queue: 3 }),
        Some(0)
    );
    assert_eq!(test.broker.delay.progress(&test.store), []);
    assert_eq!(test.store.max_offset(SCHEDULE_TOPIC, QueueId(0)), None);
    for n in 0..8 {
        test.send("T", 0, "", &n.to_string());
    }
    // Another crash must not bring the old offset back.
    let test = test.crash();
    assert_eq!(committed(&test), 1);
}

#[test]
fn a_consumer_that_comes_back_skips_no_new_message() {
    let mut lost = 0;
    for seed in 0..SEEDS {
        let test = on(seed, "");
        test.send("T", 0, "", "old");
        test.store.flush_now().expect("the disk is good");
        (0..5).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        assert_eq!(pulled(&test, 0), (6, 6));
        let test = test.cut_power();
        let left = end(&test);
        lost += usize::from(left < 6);
        (0..10).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        // The client commits the offset that it knows, and then goes on pulling there.
        test.request(&commit(6));
        assert!(committed(&test) <= left, "seed {seed}");
        let (next, count) = pulled(&test, 6);
        let expected = if left < 6 { (left, 0) } else { (16, 10) };
        assert_eq!((next, count), expected, "seed {seed}");
        if left < 6 {
            // The client commits its old offset until it pulls from the new one.
            test.request(&commit(6));
            assert!(committed(&test) <= left, "seed {seed}");
        }
    }
    assert!(lost > 0, "no cut took a message");
}

#[test]
fn a_consumer_that_was_away_during_two_losses_skips_no_new_message() {
    let mut lost = 0;
    for seed in 0..SEEDS {
        let test = on(seed, "");
        test.send("T", 0, "", "old");
        test.store.flush_now().expect("the disk is good");
        (0..5).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        assert_eq!(pulled(&test, 0), (6, 6));
        let test = test.cut_power();
        let left = end(&test);
        (0..10).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        test.store.flush_now().expect("the disk is good");
        // Half of the runs end in order, the others in a power cut.
        let test = if seed % 2 == 0 { test.cut_power() } else { test.restart() };
        if left < 6 {
            lost += 1;
            assert_eq!(pulled(&test, 6), (left, 0), "seed {seed}");
        }
    }
    assert!(lost > 0, "no cut took a message");
}

#[test]
fn a_consumer_of_a_log_that_was_lost_completely_skips_no_new_message() {
    let mut lost = 0;
    for seed in 0..SEEDS {
        let test = on(seed, "");
        (0..5).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        assert_eq!(pulled(&test, 0), (5, 5));
        let test = test.cut_power();
        if test.store.appended().0 == 0 {
            lost += 1;
            (0..10).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
            assert_eq!(pulled(&test, 5), (0, 0), "seed {seed}");
        }
    }
    assert!(lost > 0, "no cut took the whole log");
}

#[test]
fn a_queue_that_was_another_consumers_meanwhile_is_not_read_from_an_old_offset() {
    let mut lost = 0;
    for seed in 0..SEEDS {
        let test = on(seed, "");
        test.send("T", 0, "", "old");
        test.store.flush_now().expect("the disk is good");
        (0..5).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        assert_eq!(pulled(&test, 0), (6, 6));
        let test = test.cut_power();
        let left = end(&test);
        (0..10).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        let other = TestPeer::new(77);
        assert_eq!(pulled_by(&test, &other, left).0, left + 10, "seed {seed}");
        if left < 6 {
            lost += 1;
            test.request(&commit(6));
            assert!(committed(&test) <= left, "seed {seed}");
            assert_eq!(pulled(&test, 6), (left, 0), "seed {seed}");
        }
        // Both consumers go on, like consumers that all read every message.
        assert_eq!(pulled(&test, left).0, left + 10, "seed {seed}");
        assert_eq!(pulled_by(&test, &other, left + 10), (left + 10, 0), "seed {seed}");
        assert_eq!(pulled(&test, left + 10), (left + 10, 0), "seed {seed}");
    }
    assert!(lost > 0, "no cut took a message");
}

#[test]
fn a_consumer_that_asked_since_begins_where_it_was_told() {
    let test = on(1, "");
    test.send("T", 0, "", "old");
    let test = test.crash();
    test.send("T", 0, "", "new");
    let ask = GetMaxOffset { topic: "T".into(), queue_id: 0, ..GetMaxOffset::default() };
    test.request(&ask);
    assert_eq!(pulled(&test, 2), (2, 0));
    test.request(&commit(2));
    let test = test.crash();
    test.send("T", 0, "", "newer");
    test.broker.tables.offsets.commit(GroupQueue { topic: "T", group: "g", queue: 0 }, 3, test.now);
    let ask = QueryConsumerOffset {
        consumer_group: "g".into(),
        topic: "T".into(),
        queue_id: 0,
        set_zero_if_not_found: None,
    };
    test.request(&ask);
    assert_eq!(pulled(&test, 3), (3, 0));
}

#[test]
fn a_group_that_was_set_back_stays_so() {
    for seed in 0..SEEDS {
        let mut test = on(seed, "");
        (0..6).for_each(|n| drop(test.send("T", 0, "", &n.to_string())));
        assert_eq!(pulled(&test, 0), (6, 6));
        test.request(&commit(6));
        test.run_after(5_000);
        test.request(&commit(2));
        assert_eq!(committed(&test.cut_power()), 2, "seed {seed}");
    }
}

#[test]
fn with_synchronous_flush_nobody_sees_what_is_not_on_the_disk() {
    for (conf, seen) in [("", 0), ("readUnCommitted=true\n", 1)] {
        let test = on(1, &format!("flushDiskType=SYNC_FLUSH\n{conf}"));
        let message = Command::request(&test.message("T", 0, "")).with_body("x");
        let sent = test.start(&test.peer, message);
        assert!(sent.is_err(), "the disk does not have it yet");
        while test.store.dispatch() > 0 {}
        assert_eq!(pulled(&test, 0), (seen, seen as usize), "{conf}");
        test.store.flush_now().expect("the disk is good");
        while test.store.dispatch() > 0 {}
        assert_eq!(pulled(&test, 0), (1, 1), "{conf}");
    }
}

#[test]
fn a_consumer_that_comes_back_to_a_slave_skips_no_new_message() {
    let (master, slave) = (on(1, ""), on(2, "brokerRole=SLAVE\nbrokerId=1\nslaveReadEnable=true"));
    master.send("T", 0, "", "old");
    slave.copy_log(&master);
    // The consumer has read five more messages, which both brokers have lost.
    let (master, slave) = (master.crash(), slave.crash());
    slave.request(&commit(6));
    let sys_flag = PULL_SUBSCRIPTION | PULL_SUSPEND | PULL_COMMIT_OFFSET;
    let early = PullMessage { sys_flag, commit_offset: 6, suspend_timeout_millis: 9000, ..pull(6) };
    let early = slave.start(&slave.peer, Command::request(&early)).expect_err("it waits");

    slave.reach("master", &master);
    let mut tables = SlaveTables::new(slave.broker.clone());
    tables.connected();
    ready(tables.copy("master", Some(master.broker.table_versions()))).expect("copied");
    (0..10).for_each(|_| drop(master.send("T", 0, "", "new")));
    slave.copy_log(&master);
    assert!(ready(early).body.is_empty());
    slave.request(&commit(6));
    assert_eq!(committed(&slave), 0);
    assert_eq!([6, 1, 11].map(|from| pulled(&slave, from)), [(1, 0), (11, 10), (11, 0)]);
}

#[test]
fn a_consumer_that_comes_back_to_a_follower_skips_no_new_message() {
    let conf =
        format!("enableDLegerCommitLog=true\ndLegerPeers=n0-h:1\ndLegerSelfId=n0\n{LOSES_POWER}");
    let (leader, mut follower) = (on(1, &conf).crash(), on(2, &conf).crash());
    follower.broker.forward_to_master();
    assert_eq!(pulled(&follower, 6), (6, 0));
    assert!(leader.store.open_appends().is_some());
    // The leader's clock is ahead.
    drop(
        leader
            .broker
            .lead(2, crate::Succession::MayLackRecords, START.plus(500))
            .expect("the disk is good"),
    );
    let new = NewRecord::own("T", QueueId(0), leader.broker.store_host(), START);
    (0..10).for_each(|_| leader.append(&new));
    leader.store.confirm(leader.store.appended());
    follower.copy_log(&leader);
    follower.store.confirm(follower.store.appended());
    follower.dispatch();
    assert_eq!(pulled(&follower, 6), (6, 0), "it has not read of the loss yet");
    follower.run_after(1);
    assert_eq!([6, 0, 10].map(|from| pulled(&follower, from)), [(0, 0), (10, 10), (10, 0)]);
}

#[test]
fn a_loss_is_recent_as_long_as_the_last_one_in_a_row() {
    let mut test = on(1, "").crash();
    test.pass(super::KEPT_MS - 1);
    let test = test.crash();
    assert!(test.broker.tables.old_offsets.recent_loss(test.now.plus(10)).is_some());
}

#[test]
fn a_consumer_that_is_sent_back_gets_the_messages_that_it_had_not_consumed() {
    let test = on(1, "");
    (0..4).for_each(|_| drop(test.send("T", 0, "", "old")));
    let test = test.crash();
    (0..4).for_each(|_| drop(test.send("T", 0, "", "new")));
    let sys_flag = PULL_SUBSCRIPTION | PULL_COMMIT_OFFSET;
    let answer = test.request(&PullMessage { sys_flag, commit_offset: 2, ..pull(6) });
    assert_eq!(answer.fields.get("nextBeginOffset"), Some("2"));
    test.request(&commit(1));
    assert_eq!(pulled(&test, 6), (1, 0));
}

/// A broker that has four messages from before a crash, and four from after it.
fn with_consumer_of(message_model: MessageModel) -> TestBroker {
    let test = on(1, "");
    (0..4).for_each(|_| drop(test.send("T", 0, "", "old")));
    let test = test.crash();
    (0..4).for_each(|_| drop(test.send("T", 0, "", "new")));
    let consumer =
        ConsumerData { group_name: "g".to_owned(), message_model, ..ConsumerData::default() };
    let beat = HeartbeatData {
        client_id: "c".to_owned(),
        consumer_data_set: vec![consumer],
        ..HeartbeatData::default()
    };
    let request = Command::raw_request(RequestCode::HeartBeat, Fields::new());
    assert_eq!(test.call(request.with_body(json::to_vec(&beat))).code, 0);
    test
}

#[test]
fn a_push_consumer_that_has_consumed_nothing_is_sent_back_to_the_first_message() {
    assert_eq!(pulled(&with_consumer_of(MessageModel::Clustering), 6), (0, 0));
}

#[test]
fn a_broadcast_consumer_goes_back_and_keeps_the_messages_that_it_has_pulled() {
    let test = with_consumer_of(MessageModel::Broadcasting);
    let waits = PullMessage { sys_flag: PULL_SUBSCRIPTION | PULL_SUSPEND, ..pull(6) };
    assert_eq!(test.request(&waits).code, ResponseCode::PullRetryImmediately as i32);
    assert_eq!([6, 4].map(|from| pulled(&test, from)), [(4, 0), (8, 4)]);
}

#[test]
fn a_consumer_with_its_own_offsets_does_not_go_back_to_a_loss_of_long_ago() {
    let mut test = with_consumer_of(MessageModel::Broadcasting);
    test.pass(super::KEPT_MS + 1);
    (0..1000).for_each(|_| drop(test.send("T", 0, "", "much later")));
    assert_eq!(pulled_by(&test, &TestPeer::new(77), 1005), (1008, 3));
    assert_eq!(pulled_by(&test, &TestPeer::new(78), 1004), (4, 0), "it may have been away");
}

/// A pull consumer has consumed ten messages, and six of them are lost. The broker has sent it back
/// to offset 4, and it has pulled the `new` messages that came since.
fn with_consumer_that_was_sent_back(new: i64) -> TestBroker {
    let test = on(1, "");
    (0..4).for_each(|_| drop(test.send("T", 0, "", "old")));
    let test = test.crash();
    (0..new).for_each(|_| drop(test.send("T", 0, "", "new")));
    assert_eq!([10, 4].map(|from| pulled(&test, from)), [(4, 0), (4 + new, new as usize)]);
    test
}

fn committed_after(test: &TestBroker, offset: i64) -> i64 {
    test.request(&commit(offset));
    committed(test)
}

#[test]
fn the_old_offset_of_a_consumer_that_was_sent_back_is_not_committed() {
    for new in [0, 2, 6, 9] {
        let test = with_consumer_that_was_sent_back(new);
        assert_eq!(committed_after(&test, 10), 4, "{new} new messages");
        let sys_flag = PULL_SUBSCRIPTION | PULL_COMMIT_OFFSET;
        test.request(&PullMessage { sys_flag, commit_offset: 10, ..pull(4 + new) });
        assert_eq!(committed(&test), 4, "{new} new messages, a pull that commits");
    }
}

#[test]
fn the_old_offset_stays_in_doubt_after_another_start() {
    for start in [TestBroker::restart, TestBroker::crash] {
        let test = start(with_consumer_that_was_sent_back(0));
        (0..9).for_each(|_| drop(test.send("T", 0, "", "new")));
        assert_eq!(pulled(&test, 4), (13, 9));
        assert_eq!(committed_after(&test, 10), 4);
    }
}

#[test]
fn commits_count_again_when_the_consumer_has_passed_its_old_offset() {
    let test = with_consumer_that_was_sent_back(9);
    assert_eq!([3, 11, 7].map(|offset| committed_after(&test, offset)), [3, 11, 7]);
    let test = test.restart();
    assert_eq!(pulled(&test, 7), (13, 6));
    assert_eq!(committed_after(&test, 9), 9);
}

#[test]
fn commits_count_again_when_the_consumer_has_had_the_messages_for_a_while() {
    let mut test = with_consumer_that_was_sent_back(2);
    // Time alone proves nothing, because the consumer has not got the messages up to 10.
    for _ in 0..2 {
        assert_eq!(committed_after(&test, 10), 4);
        test.pass(DOUBT_MS);
    }
    assert_eq!(committed_after(&test, 5), 4);
    test.pass(DOUBT_MS);
    assert_eq!(committed_after(&test, 6), 6);
}

#[test]
fn a_tool_sets_the_offset_of_a_group_that_was_sent_back() {
    let (test, tool) = (with_consumer_that_was_sent_back(2), TestPeer::new(77));
    let ask = GetMaxOffset { topic: "T".into(), queue_id: 0, ..GetMaxOffset::default() };
    for request in [Command::request(&ask), Command::request(&commit(6))] {
        assert!(test.start(&tool, request).is_ok());
    }
    assert_eq!(committed(&test), 6);
    assert_eq!(committed_after(&test, 10), 6, "the old offset is still in doubt");
}

#[test]
fn a_tool_needs_no_question_if_the_doubt_is_old() {
    let mut test = with_consumer_that_was_sent_back(2);
    test.pass(super::KEPT_MS);
    assert_eq!(committed_after(&test, 10), 4);
    assert!(test.start(&TestPeer::new(77), Command::request(&commit(6))).is_ok());
    assert_eq!(committed(&test), 6);
}

#[test]
fn the_old_offset_of_a_paused_consumer_is_never_committed() {
    let mut test = on(1, "").crash();
    (0..9).for_each(|_| drop(test.send("T", 0, "", "new")));
    for _ in 0..2 {
        assert_eq!(committed_after(&test, 6), 0);
        test.pass(super::KEPT_MS);
    }
    assert_eq!(committed_after(&test, 7), 7, "it may read from a slave");
}
