//! No deletion blocks the later ones.

use skua_protocol::request::{DeleteSubscriptionGroup, DropDeletions};
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::disk::DiskFaults;

use super::*;
use crate::broker::deletion;

fn delete(topic: &str) -> Command {
    Command::request(&DeleteTopicInBroker { topic: topic.into() })
}

fn refuse_name(at: &TestBroker, name: &str) {
    at.disk.set_faults(DiskFaults { refused_name: Some(name.to_owned()), ..DiskFaults::default() });
}

/// Does the timed work of some seconds.
fn work(at: &mut TestBroker) {
    for _ in 0..6 {
        agree(&at.store);
        at.run_after(1000);
    }
    agree(&at.store);
}

/// The code of the answer, with or without elections.
fn code(at: &mut TestBroker, request: Command) -> Option<i32> {
    let mut waiting = match at.start(&at.peer, request) {
        Ok(answer) => return Some(answer.code),
        Err(waiting) => waiting,
    };
    (0..3).find_map(|_| {
        work(at);
        match poll(&mut waiting) {
            Poll::Ready(answer) => Some(answer.code),
            Poll::Pending => None,
        }
    })
}

fn start_again(at: TestBroker, is_elected: bool) -> TestBroker {
    let mut at = at.restart();
    if is_elected {
        agree(&at.store);
        lead(&at, 2);
    }
    work(&mut at);
    at
}

fn deletion_records(at: &TestBroker) -> usize {
    at.dispatch();
    at.stored(names::METADATA_TOPIC, deletion::DELETION_QUEUE_ID.0).len()
}

#[test]
fn a_name_that_no_topic_can_have_is_refused_before_it_is_logged() {
    let mut test = TestBroker::new();
    let long = ["x".repeat(256), "ü".repeat(128), format!("%LMQ%{}", "x".repeat(251))];
    for name in long.iter().map(String::as_str).chain(["", ".", "..", "a/b", "a\0b"]) {
        let list = json::to_vec(&serde_json::json!({"topicList": ["T", name]}));
        let list =
            test.raw(RequestCode::DeleteTopicInBrokerList as i32, ExtFields::default(), list);
        assert!(list.code != 0 && test.call(delete(name)).code != 0, "{name}");
    }
    assert_eq!(deletion_records(&test), 0);
    assert_eq!(code(&mut test, delete(&"x".repeat(255))), Some(0));
}

#[test]
fn a_store_with_the_logged_deletion_of_a_long_name_deletes_again() {
    let long = "x".repeat(300);
    for is_elected in [false, true] {
        let mut test = if is_elected { leader() } else { TestBroker::new() };
        refuse_name(&test, &long);
        for topic in ["Blocked", "Later"] {
            assert_eq!(code(&mut test, make_topic(topic, 1)), Some(0));
        }
        // These are the records of Skua 0.3.0.
        for topic in [&long, "Blocked"] {
            let body = format!(r#"{{"started":{{"topics":["{topic}"]}},"epoch":1}}"#);
            let host = test.broker.identity.store_host;
            let record =
                NewRecord::own(names::METADATA_TOPIC, deletion::DELETION_QUEUE_ID, host, Millis(0));
            test.append(&NewRecord { body: body.as_bytes(), ..record });
        }
        agree(&test.store);

        let mut test = start_again(test, is_elected);
        assert!(!test.broker.tables.topics.contains("Blocked"));
        assert!(test.broker.deletions.check_topic_stays(&long).is_ok());
        let group = DeleteSubscriptionGroup { group_name: "g".into(), clean_offset: Some(true) };
        for request in [delete("Later"), Command::request(&group), make_topic("Blocked", 1)] {
            assert_eq!(code(&mut test, request), Some(0));
        }
        // Replicas and restores find the name in the table of deleted topics.
        test.store.empty_deleted_topic(&long, PhysicalOffset(1)).expect("there is nothing to do");
    }
}

#[test]
fn a_deletion_that_the_disk_refuses_lets_later_ones_pass_and_is_not_forgotten() {
    for is_elected in [false, true] {
        let mut test = if is_elected { leader() } else { TestBroker::new() };
        let send = |test: &mut TestBroker, topic| {
            let request = Command::request(&test.message(topic, 0, "")).with_body("x");
            code(test, request)
        };
        for topic in ["Bad", "Good"] {
            assert_eq!(code(&mut test, make_topic(topic, 1)), Some(0));
        }
        refuse_name(&test, "Bad");
        for _ in 0..2 {
            assert_ne!(code(&mut test, delete("Bad")), Some(0));
        }
        for request in [delete("Good"), make_topic("Good", 1)] {
            assert_eq!(code(&mut test, request), Some(0));
        }
        assert_eq!(send(&mut test, "Good"), Some(0));
        let records = deletion_records(&test);
        work(&mut test);
        assert_eq!(deletion_records(&test), records, "an idle log stands still");

        // The start resumes the failed deletion, but not the one that has passed it.
        let mut test = start_again(test, is_elected);
        assert_eq!(test.stored("Good", 0).len(), 1);
        assert_ne!(code(&mut test, make_topic("Bad", 1)), Some(0));
        test.disk.set_faults(DiskFaults::default());
        work(&mut test);
        assert_eq!(code(&mut test, make_topic("Bad", 1)), Some(0));
    }
}

#[test]
fn an_operator_sees_a_deletion_that_fails_and_drops_it_for_good() {
    for is_elected in [false, true] {
        let mut test = if is_elected { leader() } else { TestBroker::new() };
        assert_eq!(code(&mut test, make_topic("Bad", 1)), Some(0));
        refuse_name(&test, "Bad");
        assert_ne!(code(&mut test, delete("Bad")), Some(0));
        let failed = test.broker.deletions.failed().expect("it fails");
        assert_eq!((failed.count, &*failed.first), (1, "Bad"));

        assert_eq!(code(&mut test, Command::request(&DropDeletions {})), Some(0));
        let test = start_again(test, is_elected);
        assert_eq!(test.broker.deletions.failed(), None);
        assert!(test.broker.deletions.check_topic_stays("Bad").is_ok());
    }
}

/// The first record of this deletion just fits into a file of the log.
#[test]
fn a_long_list_of_long_group_names_does_not_block_the_tables() {
    let mut test = TestBroker::new();
    let names = Vec::from_iter((0..245).map(|nth| format!("{nth:01000}")));
    let list = json::to_vec(&serde_json::json!({"groupNameList": names, "cleanOffset": true}));
    let answer =
        test.raw(RequestCode::DeleteSubscriptionGroupList as i32, ExtFields::default(), list);
    assert_eq!(answer.code, 0, "{:?}", answer.remark);
    assert_eq!(code(&mut test, delete("T")), Some(0));
}

#[test]
fn no_setting_lets_the_topic_of_the_tables_be_deleted() {
    let test = TestBroker::with("validateSystemTopicWhenUpdateTopic=false");
    let topic = skua_protocol::names::METADATA_TOPIC.into();
    let answer = test.request(&skua_protocol::request::DeleteTopicInBroker { topic });
    assert_eq!(answer.code, skua_protocol::ResponseCode::InvalidParameter as i32);
}
