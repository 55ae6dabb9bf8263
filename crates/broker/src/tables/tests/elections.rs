//! Deletions and new topics that meet a change of the master.

use skua_protocol::request::DeleteSubscriptionGroup;

use super::*;
use crate::group_queue::GroupQueue;
use crate::request::pop_tests;

const CONTROLLED: &str = "enableControllerMode=true\ncontrollerAddr=127.0.0.1:1\n";
const GROUP: &str = "TOOLS_CONSUMER";

fn ok(at: &TestBroker, request: Command) {
    let answer = agreed(at, request);
    assert_eq!(answer.code, 0, "{:?}", answer.remark);
}

fn message(at: &TestBroker, topic: &str, queue: i32, properties: &str) -> Command {
    Command::request(&at.message(topic, queue, properties)).with_body("x")
}

fn send(at: &TestBroker, count: usize) {
    (0..count).for_each(|_| ok(at, message(at, "T", 0, "")));
}

fn delete() -> Command {
    Command::request(&DeleteTopicInBroker { topic: "T".into() })
}

fn elect(at: &TestBroker, epoch: i64) {
    agree(&at.store);
    lead(at, epoch);
}

fn step_down(at: &TestBroker) {
    at.store.close_appends();
    at.store.truncate_to(at.store.confirmed()).expect("the disk works");
    at.broker.demote(1);
    at.broker.follow(1, at.now);
}

/// A master and its follower. Both have three messages in `T`, and an offset of 2.
fn pair(conf: &str) -> (TestBroker, TestBroker) {
    let (a, mut b) = (TestBroker::with(conf), TestBroker::with(conf));
    elect(&a, 1);
    ok(&a, make_topic("T", 1));
    send(&a, 3);
    ok(&a, commit(2));
    replicate(&a, &mut b);
    (a, b)
}

/// The number of messages in `T`, and the group's offset.
fn state(at: &TestBroker) -> (usize, Option<i64>) {
    (
        at.stored("T", 0).len(),
        at.broker.tables.offsets.committed(GroupQueue { topic: "T", group: GROUP, queue: 0 }),
    )
}

#[test]
fn a_deletion_that_nobody_agreed_on_deletes_nothing() {
    let group = DeleteSubscriptionGroup { group_name: GROUP.into(), clean_offset: Some(true) };
    for conf in [MEMBER, CONTROLLED] {
        for request in [delete(), Command::request(&group)] {
            let (mut a, b) = pair(conf);
            let answer = a.start(&a.peer, request);
            a.run_after(LINGER_MS);
            assert_eq!(state(&a), (3, Some(2)));
            step_down(&a);
            assert_ne!(answer.unwrap_or_else(ready).code, 0);
            elect(&b, 2);
            send(&b, 1);
            replicate(&b, &mut a);
            elect(&a, 3);
            send(&a, 1);
            assert_eq!(state(&a), (5, Some(2)));
        }
    }
}

#[test]
fn a_popped_message_comes_again_if_the_leader_loses_the_record_that_revived_it() {
    fn work(at: &mut TestBroker, agrees: bool) {
        for _ in 0..5 {
            at.run_after(LINGER_MS);
            if agrees {
                agree(&at.store);
            }
        }
    }
    let pop = |at: &TestBroker| {
        let answer = agreed(at, Command::request(&pop_tests::request(1)));
        if answer.code == 0 { pop_tests::bodies(&answer).len() } else { 0 }
    };
    for conf in [MEMBER, CONTROLLED] {
        // The broker may hear late that it has lost the leadership, or never.
        for (works_on, steps_down) in [(false, true), (true, true), (true, false)] {
            let mut a = TestBroker::with(conf);
            elect(&a, 1);
            ok(&a, make_topic("T", 1));
            send(&a, 1);
            // The first time creates the retry topic.
            for agrees in [true, false] {
                assert_eq!(pop(&a), 1);
                work(&mut a, true);
                a.pass(20_000);
                work(&mut a, agrees);
            }
            let confirmed = a.store.confirmed();
            assert!(a.store.appended() > confirmed, "the message is revived");
            a.store.close_appends();
            a.store.truncate_to(confirmed).expect("the disk works");
            if works_on {
                // Other records take the place of the lost ones.
                assert!(a.store.open_appends().is_some());
                let body = vec![1; 5000];
                let host = ([127, 0, 0, 1], 1).into();
                let other = NewRecord::own("Other", skua_protocol::QueueId(0), host, a.now);
                a.append(&NewRecord { body: &body, ..other });
                agree(&a.store);
                a.broker.pops().revive_entry_arrived();
                work(&mut a, true);
            }
            if steps_down {
                step_down(&a);
                elect(&a, 2);
            }
            work(&mut a, true);
            let retries = a.stored("%RETRY%g_T", 0).len();
            assert_eq!(retries, 2, "{conf} {works_on} {steps_down}");
        }
    }
}

#[test]
fn the_next_master_finishes_an_agreed_deletion_once() {
    for conf in [MEMBER, CONTROLLED] {
        for crashes in [false, true] {
            let (mut a, mut b) = pair(conf);
            drop(a.start(&a.peer, delete()));
            agree(&a.store);
            replicate(&a, &mut b);
            // The old master deletes the queues after a long record that only it has.
            drop(a.start(&a.peer, message(&a, "Other", 0, "").with_body(vec![1; 50_000])));
            a.run_after(1);
            step_down(&a);
            if crashes {
                b = b.crash();
            }
            elect(&b, 2);
            for early in [make_topic("T", 1), message(&b, "T", 0, "")] {
                assert_eq!(b.call(early).code, ResponseCode::ServiceNotAvailable as i32);
            }
            b.run_after(1);
            assert!(!b.broker.tables.topics.contains("T"));
            assert_eq!(state(&b), (0, None));
            ok(&b, make_topic("T", 1));
            send(&b, 1);
            replicate(&b, &mut a);
            elect(&a, 3);
            a.run_after(1);
            assert!(a.broker.tables.topics.contains("T"));
            assert_eq!(state(&a), (1, None));
        }
    }
}

#[test]
fn a_topic_stays_if_a_java_master_has_used_it_since_its_deletion_started() {
    let (mut a, _) = pair(CONTROLLED);
    drop(a.start(&a.peer, delete()));
    a.append(&NewRecord {
        body: b"x",
        ..NewRecord::own("T", METADATA_QUEUE_ID, a.broker.store_host(), a.now)
    });
    agree(&a.store);
    step_down(&a);
    elect(&a, 3);
    a.run_after(1);
    assert_eq!(state(&a), (4, Some(2)));
}

#[test]
fn a_master_without_a_lease_deletes_no_topic() {
    let (master, _) = pair(CONTROLLED);
    for has_lease in [false, true] {
        master.replication.lacks_lease.store(!has_lease, std::sync::atomic::Ordering::SeqCst);
        assert_eq!(agreed(&master, delete()).code == 0, has_lease);
        assert_eq!(master.broker.tables.topics.contains("T"), !has_lease);
        let changes = master.broker.audit_log.newest(9, false).expect("the disk works");
        assert_eq!(changes.iter().any(|change| change.action == "delete topic"), has_lease);
    }
}

#[test]
fn a_lite_topic_expires_at_all_members_or_at_none() {
    let (mut a, mut b) = pair(&format!("{MEMBER}enableLmq=true\nenableMultiDispatch=true\n"));
    let attributes = [("+message.type", "LITE"), ("+lite.topic.expiration", "1")];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    a.create_topic(TopicConfig { attributes, ..TopicConfig::new("P", 1, 6) });
    let to = |lite| format!("{}\u{1}{lite}\u{2}", skua_protocol::properties::LITE_TOPIC);
    let lens = |at: &TestBroker| ["%LMQ%$P$old", "%LMQ%$P$used"].map(|q| at.stored(q, 0).len());
    for lite in ["old", "used"] {
        ok(&a, message(&a, "P", 0, &to(lite)));
    }
    replicate(&a, &mut b);
    a.pass(3_600_000);
    drop(a.start(&a.peer, message(&a, "P", 0, &to("used"))));
    a.run_after(1);
    assert_eq!(lens(&a), [1, 1]);
    agree(&a.store);
    a.run_after(1);
    agree(&a.store);
    replicate(&a, &mut b);
    assert_eq!([lens(&a), lens(&b)], [[0, 2]; 2]);
}

#[test]
fn a_follower_does_not_take_a_new_topic_for_unused() {
    for conf in [MEMBER, CONTROLLED] {
        let (a, b) = pair(conf);
        ok(&a, message(&a, "New", 0, ""));
        b.copy_log(&a);
        agree(&b.store);
        assert_eq!(b.raw(RequestCode::CleanUnusedTopic as i32, ExtFields::new(), "").code, 0);
        assert_eq!(b.stored("New", 0).len(), 1);
    }
}

#[test]
fn a_new_master_has_the_queues_of_all_messages() {
    let (mut a, mut b) = pair(CONTROLLED);
    let sent =
        [("T", ""), ("Level", "DELAY\u{1}9\u{2}"), ("Timer", "TIMER_DELAY_SEC\u{1}900\u{2}")];
    for (topic, properties) in sent {
        ok(&a, make_topic(topic, 20));
        ok(&a, message(&a, topic, 19, properties));
    }
    // The slave gets the log, but no table for a long time.
    a.pass(100_000);
    b.pass(100_000);
    send(&a, 1);
    replicate(&a, &mut b);
    elect(&b, 2);
    let queues = |topic| Some(b.broker.tables.topics.get(topic)?.config.read_queue_nums.get());
    assert_eq!(sent.map(|(topic, _)| queues(topic)), [Some(20); 3]);
}

#[test]
fn a_new_master_has_no_offsets_of_a_topic_that_was_deleted_and_made_again() {
    let (a, mut b) = pair(CONTROLLED);
    ok(&a, delete());
    ok(&a, make_topic("T", 1));
    send(&a, 2);
    replicate(&a, &mut b);
    elect(&b, 2);
    assert_eq!(state(&b), (2, None));
}

#[test]
fn a_topic_stays_if_a_java_master_has_kept_it_in_its_table() {
    let (mut a, _) = pair(CONTROLLED);
    drop(a.start(&a.peer, delete()));
    agree(&a.store);
    step_down(&a);
    crate::MasterClient::overrule_log(&a.broker, a.store.appended()).expect("the disk works");
    a.broker.tables.topics.begin_state(2, true, a.now).expect("the disk works");
    elect(&a, 3);
    a.run_after(1);
    assert_eq!(state(&a), (3, Some(2)));
}

#[test]
fn a_master_with_a_nearly_full_disk_deletes() {
    for conf in [MEMBER, CONTROLLED] {
        let (a, _) = pair(conf);
        a.store.set_retention(crate::retention::retention_rules(&a.broker.settings().store));
        let available = Some((1 << 40) / 20);
        a.disk.set_faults(skua_store::disk::DiskFaults { available, ..Default::default() });
        a.store.files_due(a.now);
        assert_ne!(agreed(&a, message(&a, "T", 0, "")).code, 0);
        let group = DeleteSubscriptionGroup { group_name: GROUP.into(), clean_offset: Some(true) };
        ok(&a, Command::request(&group));
        ok(&a, delete());
    }
}

#[test]
fn a_member_that_has_a_revived_message_has_its_new_retry_topic() {
    let (mut a, mut b) = pair(MEMBER);
    let pop = PopMessage { order: None, ..pop_in_order().header().expect("a pop") };
    ok(&a, Command::request(&pop));
    let retries = format!("%RETRY%{GROUP}_T");
    let is_revived = (0..1000).any(|_| {
        a.run_after(10);
        agree(&a.store);
        a.store.max_offset(&retries, METADATA_QUEUE_ID).is_some_and(|end| end.0 == 1)
    });
    assert!(is_revived);
    replicate(&a, &mut b);
    elect(&b, 2);
    assert!(b.broker.tables.topics.contains(&retries));
}

#[test]
fn a_topic_that_nobody_agreed_on_leaves_the_file_of_topics() {
    let is_in_file = |at: &TestBroker| {
        at.broker.tables.topics.export().expect("the disk works");
        let file = at.store.config_files().read("topics.json").expect("the disk works");
        String::from_utf8_lossy(&file.expect("it is there")).contains("Lost")
    };
    let (mut a, _b) = pair(MEMBER);
    let _answer = a.start(&a.peer, make_topic("Lost", 1));
    a.run_after(LINGER_MS);
    assert!(is_in_file(&a));
    step_down(&a);
    a.run_after(LINGER_MS);
    assert!(!is_in_file(&a));
}
