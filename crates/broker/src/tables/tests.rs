mod deleted_topics;
mod elections;
mod failed_deletions;
mod locking;
mod quota;
mod user_keys;

use std::task::Poll;

use skua_protocol::body::{
    LockBatch, LockBatchResponse, MessageQueue, SubscriptionGroupConfig, TopicConfig,
};
use skua_protocol::header::ExtFields;
use skua_protocol::record::{Message, NewRecord};
use skua_protocol::request::{
    AckMessage, DeleteTopicInBroker, PopMessage, QueryConsumerOffset, UpdateConsumerOffset,
};
use skua_protocol::{Command, RequestCode, ResponseCode, names};
use skua_store::StoreControl;

use super::simulation::make_topic;
use super::*;
use crate::broker::scheduler::LINGER_MS;
use crate::group_queue::GroupQueue;
use crate::role::Role;
use crate::tables::METADATA_QUEUE_ID;
use crate::tables::quota::TableWriter;
use crate::test_broker::{TestBroker, poll, ready};

const MEMBER: &str = "enableDLegerCommitLog=true\ndLegerPeers=n0-h:1\ndLegerSelfId=n0\n";

fn agree(store: &StoreControl) {
    store.confirm(store.appended());
    store.complete_leadership_checks(store.leadership_checks());
    while store.dispatch() > 0 {}
}

fn leader() -> TestBroker {
    let test = TestBroker::with(MEMBER);
    agree(&test.store);
    lead(&test, 1);
    test
}

fn lead(test: &TestBroker, term: i64) {
    assert!(test.store.open_appends().is_some());
    drop(
        test.broker
            .lead(term, crate::LogCompleteness::Clean, test.now)
            .expect("nothing fails on this disk"),
    );
    // A new leader writes its first record at once.
    agree(&test.store);
}

fn commit(offset: i64) -> Command {
    Command::request(&UpdateConsumerOffset {
        consumer_group: "TOOLS_CONSUMER".into(),
        topic: "T".into(),
        queue_id: 0,
        commit_offset: offset,
    })
}

fn query() -> Command {
    Command::request(&QueryConsumerOffset {
        consumer_group: "TOOLS_CONSUMER".into(),
        topic: "T".into(),
        queue_id: 0,
        set_zero_if_not_found: Some(false),
    })
}

/// Copies the records that the group has agreed on.
fn replicate(from: &TestBroker, to: &mut TestBroker) {
    let (at, end) = (to.store.appended(), from.store.confirmed());
    if at < end {
        let bytes = from.store.log_bytes(at, (end.0 - at.0) as usize).expect("its log");
        to.store.append_copy(at, &bytes).expect("nothing fails on this disk");
    }
    agree(&to.store);
    to.run_after(1);
}

#[test]
fn a_commit_is_answered_when_the_group_agrees_and_reaches_the_followers() {
    let leader = leader();
    let mut follower = TestBroker::with(MEMBER);
    leader.create_topic(TopicConfig::new("T", 1, 6));
    let Err(waiting) = leader.start(&leader.peer, commit(5)) else { panic!("not agreed on yet") };
    agree(&leader.store);
    assert_eq!(ready(waiting).code, 0);
    replicate(&leader, &mut follower);
    assert_eq!(
        follower.broker.tables.offsets.committed(GroupQueue {
            topic: "T",
            group: "TOOLS_CONSUMER",
            queue: 0
        }),
        Some(5)
    );
    assert!(follower.broker.tables.topics.contains("T"));
    // The leader also asks the group before it answers a query, but writes nothing.
    let end = leader.store.appended();
    let Err(waiting) = leader.start(&leader.peer, query()) else { panic!("not agreed on yet") };
    agree(&leader.store);
    assert_eq!(ready(waiting).fields.get("offset"), Some("5"));
    assert_eq!(leader.store.appended(), end);
}

#[test]
fn the_group_agrees_on_an_offset_before_it_is_answered() {
    let leader = leader();
    leader.create_topic(TopicConfig::new("T", 1, 6));
    let waiting = leader.start(&leader.peer, commit(5)).expect_err("not agreed on yet");
    // This query comes before the commit is agreed on. A confirmed leadership is not enough.
    let mut asked = leader.start(&leader.peer, query()).expect_err("not agreed on yet");
    leader.store.complete_leadership_checks(leader.store.leadership_checks());
    assert!(poll(&mut asked).is_pending());
    agree(&leader.store);
    assert_eq!(ready(waiting).code, 0);
    assert_eq!(ready(asked).fields.get("offset"), Some("5"));
    // A commit that no answer waits for is written to the log with the query.
    leader.broker.tables.offsets.commit_own(
        GroupQueue { topic: "T", group: "TOOLS_CONSUMER", queue: 0 },
        6,
        leader.now,
    );
    let end = leader.store.appended();
    let asked = leader.start(&leader.peer, query()).expect_err("not agreed on yet");
    assert!(leader.store.appended() > end);
    leader.store.confirm(leader.store.appended());
    assert_eq!(ready(asked).fields.get("offset"), Some("6"));
    // A leader that loses leadership meanwhile does not answer the query.
    let asked = leader.start(&leader.peer, query()).expect_err("not agreed on yet");
    leader.store.close_appends();
    assert_ne!(ready(asked).code, 0);
}

#[test]
fn commits_of_a_quiet_topic_wait_for_a_second_unless_they_are_the_first_or_go_back() {
    let mut leader = leader();
    let mut is_logged_at_once = |offset| {
        let (key, before) =
            (GroupQueue { topic: "T", group: "g", queue: 0 }, records_in(&leader.store));
        leader.broker.tables.offsets.commit_own(key, offset, leader.now);
        leader.broker.scheduler().wake_to_save_offsets(leader.now);
        leader.run_after(LINGER_MS);
        agree(&leader.store);
        records_in(&leader.store) > before
    };
    assert_eq!([5, 6, 7, 4].map(&mut is_logged_at_once), [true, false, false, true]);
    assert_eq!((5..25).filter(|offset| is_logged_at_once(*offset)).count(), 1);
}

#[test]
fn changes_that_no_answer_waits_for_share_a_record_and_reach_the_followers() {
    let mut leader = leader();
    let mut follower = TestBroker::with(MEMBER);
    for queue in 0..5_i32 {
        leader.broker.tables.offsets.commit_own(
            GroupQueue { topic: "T", group: "g", queue },
            7,
            leader.now,
        );
        leader.broker.scheduler().wake_to_save_offsets(leader.now);
    }
    leader.broker.tables.offsets.commit_own(
        GroupQueue { topic: "Gone", group: "g", queue: 0 },
        7,
        leader.now,
    );
    let groups = ["kept", "dropped"].map(SubscriptionGroupConfig::new).to_vec();
    leader.broker.tables.groups.update(groups, &TableWriter::BROKER, leader.now).expect("saved");
    let before = records_in(&leader.store);
    leader.run_after(LINGER_MS);
    agree(&leader.store);
    assert_eq!(records_in(&leader.store), before + 1);
    replicate(&leader, &mut follower);
    assert_eq!(follower.broker.tables.offsets.committed_queues("g", "T").len(), 5);
    assert!(follower.broker.tables.groups.contains("dropped"));

    leader.broker.tables.offsets.remove_topic("Gone");
    leader.broker.tables.groups.remove("dropped", leader.now);
    leader
        .broker
        .tables
        .groups
        .set_readable("kept", "T", false, &TableWriter::BROKER, leader.now)
        .expect("there is room");
    leader.broker.scheduler().wake_to_save_offsets(leader.now);
    leader.run_after(LINGER_MS);
    agree(&leader.store);
    replicate(&leader, &mut follower);
    assert_eq!(
        follower.broker.tables.offsets.committed(GroupQueue {
            topic: "Gone",
            group: "g",
            queue: 0
        }),
        None
    );
    assert!(!follower.broker.tables.groups.contains("dropped"));
    assert!(!follower.broker.tables.groups.may_read("kept", "T"));
    assert_eq!(
        follower.broker.tables.groups.snapshot().data_version,
        leader.broker.tables.groups.snapshot().data_version
    );

    // Nothing has changed, so nothing is written.
    let end = leader.store.appended();
    leader.broker.tables.offsets.commit_own(
        GroupQueue { topic: "T", group: "g", queue: 0 },
        7,
        leader.now,
    );
    leader.broker.scheduler().wake_to_save_offsets(leader.now);
    leader.run_after(LINGER_MS);
    assert_eq!(leader.store.appended(), end);
}

#[test]
fn a_start_from_the_log_keeps_the_version_of_the_offsets() {
    let test = TestBroker::with("consumerOffsetUpdateVersionStep=1\n");
    assert_eq!(test.call(make_topic("T", 1)).code, 0);
    assert_eq!(test.call(commit(1)).code, 0);
    let version = test.broker.tables.offsets.version();
    assert_eq!(version.counter, 1);
    assert_eq!(test.restart().broker.tables.offsets.version(), version);
}

#[test]
fn a_member_that_was_killed_reads_on_where_its_files_end() {
    let leader = leader();
    let mut follower = TestBroker::with(MEMBER);
    leader.create_topic(TopicConfig::new("T", 1, 6));
    let waiting = leader.start(&leader.peer, commit(1)).expect_err("not agreed on yet");
    agree(&leader.store);
    ready(waiting);
    replicate(&leader, &mut follower);
    follower.broker.tables.save_offsets(&follower.broker.store).expect("saved");
    let waiting = leader.start(&leader.peer, commit(2)).expect_err("not agreed on yet");
    agree(&leader.store);
    ready(waiting);
    replicate(&leader, &mut follower);
    let follower = follower.crash();
    assert_eq!(
        follower.broker.tables.offsets.committed(GroupQueue {
            topic: "T",
            group: "TOOLS_CONSUMER",
            queue: 0
        }),
        Some(1)
    );
    // It does not know yet how far the log is agreed on.
    agree(&follower.store);
    lead(&follower, 2);
    assert_eq!(
        follower.broker.tables.offsets.committed(GroupQueue {
            topic: "T",
            group: "TOOLS_CONSUMER",
            queue: 0
        }),
        Some(2)
    );
}

#[test]
fn a_master_that_has_lost_leadership_does_not_answer() {
    let leader = leader();
    leader.create_topic(TopicConfig::new("T", 1, 6));
    let waiting = leader.start(&leader.peer, commit(1)).expect_err("not agreed on yet");
    leader.store.close_appends();
    assert_ne!(ready(waiting).code, 0);
    assert_eq!(leader.broker.role(), Role::Master);
    assert!(!leader.broker.metadata_log().leads_tables());
    // Elected again, it may have missed another leader's changes. It must become master again.
    leader.store.truncate_to(leader.store.confirmed()).expect("nothing fails on this disk");
    assert!(leader.store.open_appends().is_some());
    assert!(!leader.broker.metadata_log().leads_tables());
    leader.broker.demote(1);
    leader.broker.follow(1, leader.now);
    drop(
        leader
            .broker
            .lead(3, crate::LogCompleteness::Clean, leader.now)
            .expect("nothing fails on this disk"),
    );
    assert!(leader.broker.metadata_log().leads_tables());
}

/// Appends messages until the file is full and the disk has no room for the next file.
fn fill_disk(leader: &TestBroker) {
    let faults = skua_store::disk::DiskFaults { no_space: true, ..Default::default() };
    leader.disk.set_faults(faults);
    let host = ([127, 0, 0, 1], 1).into();
    let record = NewRecord {
        topic: "T",
        queue_id: METADATA_QUEUE_ID,
        flag: 0,
        sys_flag: 0,
        born_timestamp: leader.now,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"x",
        properties: &[],
    };
    while leader.store.append(&record, leader.now).is_ok() {
        agree(&leader.store);
    }
}

#[test]
fn a_leader_with_a_full_disk_answers_queries_if_it_stays_leader_and_refuses_commits() {
    let mut leader = leader();
    leader.create_topic(TopicConfig::new("T", 1, 6));
    let waiting = leader.start(&leader.peer, commit(1)).expect_err("not agreed on yet");
    agree(&leader.store);
    ready(waiting);
    fill_disk(&leader);
    let waiting = leader.start(&leader.peer, commit(2)).map(|answer| answer.code);
    assert_ne!(waiting.unwrap_or_else(|waiting| ready(waiting).code), 0);
    // A member with disk space may become leader, and it does not have the offset.
    let told = leader.start(&leader.peer, query()).unwrap_or_else(ready);
    assert_ne!(told.code, 0);
    leader.pass(5_000);
    let told = leader.start(&leader.peer, query()).expect_err("the leader asks the group");
    leader.store.complete_leadership_checks(leader.store.leadership_checks());
    let told = ready(told);
    assert_eq!(told.fields.get("offset"), Some("2"));
}

/// Loses leadership and the records that were not agreed on. Then becomes leader again.
fn lead_again(test: &TestBroker, term: i64) {
    test.store.close_appends();
    test.store.truncate_to(test.store.confirmed()).expect("nothing fails on this disk");
    test.broker.demote(1);
    test.broker.follow(1, test.now);
    lead(test, term);
}

#[test]
fn changes_from_a_lost_term_are_agreed_on_before_they_are_answered() {
    let mut leader = leader();
    let mut follower = TestBroker::with(MEMBER);
    let waiting = leader.start(&leader.peer, make_topic("Kept", 1)).expect_err("not agreed on yet");
    agree(&leader.store);
    ready(waiting);
    replicate(&leader, &mut follower);
    // It does not read records again that it knows to be agreed on.
    leader.run_after(LINGER_MS);
    leader.broker.scheduler().wake_to_log_tables(leader.now);
    leader.run_after(LINGER_MS);
    // A leader creates one topic and deletes another, but cannot answer. Both requests come again.
    let made = leader.start(&leader.peer, make_topic("Again", 1)).expect_err("not agreed on yet");
    let delete = || Command::request(&DeleteTopicInBroker { topic: "Kept".into() });
    let gone = leader.start(&leader.peer, delete()).expect_err("not agreed on yet");
    lead_again(&leader, 3);
    assert_ne!(ready(made).code, 0);
    assert_ne!(ready(gone).code, 0);
    assert!(!leader.broker.tables.topics.contains("Again"), "only the log counts");
    for request in [make_topic("Again", 1), delete()] {
        assert_eq!(agreed(&leader, request).code, 0);
    }
    replicate(&leader, &mut follower);
    assert!(follower.broker.tables.topics.contains("Again"));
    assert!(!follower.broker.tables.topics.contains("Kept"));
}

fn lock_body(client: &str, queue_id: i32) -> Vec<u8> {
    let queue = MessageQueue { topic: "T".into(), broker_name: "broker-a".into(), queue_id };
    json::to_vec(&LockBatch {
        client_id: client.into(),
        consumer_group: "g".into(),
        mq_set: [queue].into(),
        only_this_broker: false,
    })
}

fn lock_request(code: RequestCode, client: &str) -> Command {
    Command::raw_request(code, ExtFields::new()).with_body(lock_body(client, 0))
}

/// The answer to a request. Lets the group agree if the answer waits for that.
fn agreed(test: &TestBroker, request: Command) -> Command {
    match test.start(&test.peer, request) {
        Ok(answer) => answer,
        Err(mut waiting) => {
            for _ in 0..5 {
                agree(&test.store);
                crate::test_broker::run_all(&test.broker, test.now);
                if let Poll::Ready(answer) = poll(&mut waiting) {
                    return answer;
                }
            }
            panic!("there is no answer")
        }
    }
}

fn takes_lock(test: &TestBroker, client: &str) -> bool {
    let answer = agreed(test, lock_request(RequestCode::LockBatchMq, client));
    assert_eq!(answer.code, 0);
    !json::from_slice::<LockBatchResponse>(&answer.body).expect("an answer").locked.is_empty()
}

#[test]
fn a_new_lock_is_agreed_on_and_respected_by_the_next_leader() {
    let mut leader = leader();
    let mut follower = TestBroker::with(MEMBER);
    let request = || lock_request(RequestCode::LockBatchMq, "one");
    let granted = leader.start(&leader.peer, request()).expect_err("not agreed on yet");
    agree(&leader.store);
    assert_eq!(ready(granted).code, 0);
    // A renewal writes nothing. A leader that has lost leadership does not answer it.
    let end = leader.store.appended();
    let renewed = leader.start(&leader.peer, request()).expect_err("the leader asks the group");
    assert_eq!(leader.store.appended(), end);
    leader.store.complete_leadership_checks(leader.store.leadership_checks());
    assert_eq!(ready(renewed).code, 0);
    let renewed = leader.start(&leader.peer, request()).expect_err("the leader asks the group");
    replicate(&leader, &mut follower);
    leader.store.close_appends();
    assert_ne!(ready(renewed).code, 0);

    // The lock was granted long ago, but its lease begins again with the new leader.
    follower.run_after(500_000);
    lead(&follower, 2);
    assert!(!takes_lock(&follower, "two"));
    follower.run_after(40_000);
    assert!(takes_lock(&follower, "one"));
    follower.run_after(40_000);
    assert!(!takes_lock(&follower, "two"), "renewed");
    let given_back = agreed(&follower, lock_request(RequestCode::UnlockBatchMq, "one"));
    assert_eq!(given_back.code, 0);
    assert!(takes_lock(&follower, "two"));
    // A client that has died blocks its queues only until its lease ends.
    follower.run_after(60_001);
    assert!(takes_lock(&follower, "one"));

    // The old leader reads this, even after its process was killed.
    leader.store.truncate_to(leader.store.confirmed()).expect("nothing fails on this disk");
    leader.broker.demote(1);
    leader.broker.follow(1, leader.now);
    replicate(&follower, &mut leader);
    leader.run_after(10_000);
    let leader = leader.crash();
    agree(&leader.store);
    lead(&leader, 3);
    assert!(!takes_lock(&leader, "two"));
    assert!(takes_lock(&leader, "one"));
}

#[test]
fn on_a_full_disk_locks_are_renewed_but_not_granted() {
    let leader = leader();
    leader.create_topic(TopicConfig::new("T", 2, 6));
    assert!(takes_lock(&leader, "one"));
    fill_disk(&leader);
    let end = leader.store.appended();
    let ask = |request| {
        let answer = leader.start(&leader.peer, request);
        leader.store.complete_leadership_checks(leader.store.leadership_checks());
        answer.unwrap_or_else(ready)
    };
    let renews = || {
        let renewed = ask(lock_request(RequestCode::LockBatchMq, "one"));
        let locked = || json::from_slice::<LockBatchResponse>(&renewed.body).expect("an answer");
        renewed.code == 0 && locked().locked.len() == 1
    };
    assert!(renews());
    let other = Command::raw_request(RequestCode::LockBatchMq, ExtFields::new());
    assert_ne!(ask(other.with_body(lock_body("two", 1))).code, 0, "no record could say so");
    assert!(renews(), "whatever others ask for");
    assert_ne!(ask(lock_request(RequestCode::UnlockBatchMq, "one")).code, 0);
    assert_ne!(ask(lock_request(RequestCode::LockBatchMq, "two")).code, 0);
    assert_eq!(leader.store.appended(), end);
    leader.disk.set_faults(skua_store::disk::DiskFaults::default());
    assert!(takes_lock(&leader, "two"), "as soon as there is room");
}

#[test]
fn a_lock_that_does_not_fit_into_a_record_is_not_granted() {
    let leader = leader();
    assert!(!takes_lock(&leader, &"long".repeat(1000)));
    assert!(takes_lock(&leader, "one"));
}

fn pop_in_order() -> Command {
    Command::request(&PopMessage {
        consumer_group: "TOOLS_CONSUMER".into(),
        topic: "T".into(),
        max_msg_nums: 1,
        invisible_time: 5_000,
        order: Some(true),
        ..PopMessage::default()
    })
}

#[test]
fn the_next_leader_knows_ordered_pops_and_their_acknowledgements() {
    let leader = leader();
    let mut follower = TestBroker::with(MEMBER);
    leader.create_topic(TopicConfig::new("T", 1, 6));
    for _ in 0..2 {
        let message = leader.message("T", 0, "");
        let sent = agreed(&leader, Command::request(&message).with_body(b"x".to_vec()));
        assert_eq!(sent.code, 0);
    }
    let popped = leader.start(&leader.peer, pop_in_order()).expect_err("not agreed on yet");
    agree(&leader.store);
    let popped = ready(popped);
    assert_eq!(popped.code, 0);
    let time = popped.fields.get("popTime").expect("a time").to_owned();
    replicate(&leader, &mut follower);
    lead(&follower, 2);
    assert_ne!(agreed(&follower, pop_in_order()).code, 0, "it is hidden");
    let ack = Command::request(&AckMessage {
        consumer_group: "TOOLS_CONSUMER".into(),
        topic: "T".into(),
        queue_id: 0,
        extra_info: format!("0 {time} 5000 999 0 broker-a 0 0").into(),
        offset: 0,
        lite_topic: None,
    });
    let acknowledged = follower.start(&follower.peer, ack).expect_err("not agreed on yet");
    agree(&follower.store);
    assert_eq!(ready(acknowledged).code, 0);
    let next = agreed(&follower, pop_in_order());
    let messages = Message::decode_all(&next.body).expect("whole");
    assert_eq!(messages.iter().map(|message| message.queue_offset).collect::<Vec<_>>(), [1]);
}

#[test]
fn a_slave_that_becomes_master_goes_on_with_locks_and_ordered_pops() {
    let master = TestBroker::new();
    master.create_topic(TopicConfig::new("T", 1, 6));
    master.send("T", 0, "", "x");
    assert!(takes_lock(&master, "one"));
    assert_eq!(master.call(pop_in_order()).code, 0);
    let slave = TestBroker::with("brokerRole=SLAVE\nbrokerId=1");
    slave.copy_log(&master);
    drop(slave.broker.lead(0, crate::LogCompleteness::Clean, slave.now).expect("the disk works"));
    assert!(!takes_lock(&slave, "two"));
    assert!(takes_lock(&slave, "one"));
    assert_ne!(slave.call(pop_in_order()).code, 0, "it is hidden");
}

#[test]
fn a_slave_gives_no_message_to_an_ordered_pop() {
    let master = TestBroker::new();
    master.create_topic(TopicConfig::new("T", 1, 6));
    master.send("T", 0, "", "x");
    let slave = TestBroker::with("brokerRole=SLAVE\nbrokerId=1");
    slave.copy_log(&master);
    assert_eq!(slave.call(pop_in_order()).code, ResponseCode::ServiceNotAvailable as i32);
}

#[test]
fn the_marker_of_a_drain_closes_and_opens_every_replica() {
    use skua_protocol::body::SubscriptionGroupConfig;
    use skua_protocol::request::{GetSubscriptionGroupConfig, UpdateAndCreateSubscriptionGroup};
    let name = format!("{}1", names::DRAIN_GROUP_PREFIX);
    let mark = |test: &TestBroker, broker_id| {
        let marker = SubscriptionGroupConfig { broker_id, ..SubscriptionGroupConfig::new(&name) };
        let before = test.broker.registration().version;
        assert_eq!(
            test.with_body(&UpdateAndCreateSubscriptionGroup {}, json::to_vec(&marker)).code,
            0
        );
        assert_ne!(test.broker.registration().version, before, "name servers must notice it");
    };
    let takes_send = |test: &TestBroker| test.with_body(&test.message("T", 0, ""), "x").code == 0;
    let master = TestBroker::new();
    master.create_topic(TopicConfig::new("T", 1, 6));
    let first_use = master.request(&GetSubscriptionGroupConfig { group: name.as_str().into() });
    assert_ne!(first_use.code, 0, "no consumer may create a marker");
    mark(&master, 2);
    assert_eq!((master.broker.permission(), takes_send(&master)), (4, true));
    mark(&master, 7);
    let master = master.restart();
    assert_eq!((master.broker.permission(), takes_send(&master)), (0, false));

    let slave = TestBroker::with("brokerRole=SLAVE\nbrokerId=1");
    slave.copy_log(&master);
    drop(slave.broker.lead(0, crate::LogCompleteness::Clean, slave.now).expect("the disk works"));
    assert!(!takes_send(&slave));
    mark(&slave, 0);
    assert_eq!((slave.broker.permission(), takes_send(&slave)), (6, true));
}

#[test]
fn the_next_release_writes_its_new_format_only_after_the_operator_has_asked() {
    let formats_after_change = |test: &TestBroker, topic: &str| {
        let before = test.stored(names::METADATA_TOPIC, 0).len();
        assert_eq!(test.call(make_topic(topic, 1)).code, 0);
        test.settle_tables();
        let records = test.stored(names::METADATA_TOPIC, 0).split_off(before);
        let format =
            |it: &Message| json::from_trusted::<MetadataRecord>(&it.body).expect("JSON").format;
        std::collections::BTreeSet::from_iter(records.iter().map(format))
    };
    let test = TestBroker::new();
    assert_eq!(formats_after_change(&test, "A"), [1].into());

    let mut settings = (**test.broker.settings()).clone();
    settings.broker.format_version = settings.format_version_max;
    test.broker.settings.set(settings);
    assert_eq!(formats_after_change(&test, "B"), [2].into());
    // The file of this start still has the old value.
    assert_eq!(formats_after_change(&test.restart(), "C"), [2].into());
}
