//! A client that gets a successful answer finds the route of its topic at the name servers.

use skua_protocol::RequestCode;
use skua_protocol::body::{ConsumerData, HeartbeatData};
use skua_protocol::header::ExtFields;
use skua_protocol::request::{SendMessage, UpdateAndCreateTopic};

use super::*;
use crate::test_peer::TestPeer;

/// A broker whose name servers do not answer.
fn with_hanging_name_servers() -> TestBroker {
    let test = TestBroker::new();
    test.create_topic(TopicConfig::new("T", 1, PERM_READ | PERM_WRITE));
    test.broker.tables.topics.set_known(test.broker.tables.topics.last_change());
    test.asked.hang_name_servers();
    test
}

fn begin(test: &TestBroker, request: Command) -> PendingResponse {
    test.start(&test.peer, request).expect_err("no name server knows the topic")
}

fn ends(test: &TestBroker, mut waiting: PendingResponse) {
    assert!(poll(&mut waiting).is_pending());
    test.asked.revive_name_servers();
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);
}

fn heartbeat(client: &str) -> Command {
    let consumer = ConsumerData { group_name: "g".to_owned(), ..ConsumerData::default() };
    let heartbeat = HeartbeatData {
        client_id: client.to_owned(),
        consumer_data_set: vec![consumer],
        ..HeartbeatData::default()
    };
    let request = Command::raw_request(RequestCode::HeartBeat, ExtFields::new());
    request.with_body(json::to_vec(&heartbeat))
}

fn to(test: &TestBroker, topic: &str) -> Command {
    Command::request(&test.message(topic, 0, "")).with_body("x")
}

#[test]
fn a_new_group_learns_of_its_consumers_when_its_retry_topic_is_known() {
    let test = with_hanging_name_servers();
    let other = TestPeer::new(2);
    let mut first = begin(&test, heartbeat("one"));
    // The topic exists, but the name servers may not know it yet.
    let mut second = test.start(&other, heartbeat("two")).expect_err("nor is it now");
    assert!(poll(&mut first).is_pending() && poll(&mut second).is_pending());
    assert!(test.peer.take_notified().is_empty(), "it would look for the route too early");
    assert!(test.broker.consumers.get("g").is_none());
    test.asked.revive_name_servers();
    assert_eq!(ready(first).code, ResponseCode::Success as i32);
    assert_eq!(ready(second).code, ResponseCode::Success as i32);
    assert!(!test.peer.take_notified().is_empty());
    // From now on no answer waits for name servers.
    test.asked.hang_name_servers();
    assert!(test.start(&test.peer, heartbeat("one")).is_ok());
}

#[test]
fn name_servers_that_hang_are_waited_for_once_and_not_for_long() {
    let mut test = with_hanging_name_servers();
    let waiting = begin(&test, to(&test, "new"));
    test.run_after(2_000);
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);
    assert!(test.start(&test.peer, to(&test, "new")).is_ok());
}

#[test]
fn sends_to_a_topic_that_they_make() {
    let test = with_hanging_name_servers();
    let first = begin(&test, to(&test, "new"));
    let second = begin(&test, to(&test, "new"));
    ends(&test, first);
    assert_eq!(ready(second).code, ResponseCode::Success as i32);
}

#[test]
fn messages_given_back_and_dead_letters() {
    let test = with_hanging_name_servers();
    test.send("T", 0, "", "x");
    let message = test.stored("T", 0).remove(0);
    let back = ConsumerSendMsgBack {
        offset: message.physical_offset,
        group: "g".into(),
        ..ConsumerSendMsgBack::default()
    };
    let waiting = begin(&test, Command::request(&back));
    ends(&test, waiting);
    test.asked.hang_name_servers();
    let dead = ConsumerSendMsgBack { delay_level: -1, ..back };
    let waiting = begin(&test, Command::request(&dead));
    ends(&test, waiting);

    test.create_topic(TopicConfig::new("%RETRY%h", 1, PERM_READ | PERM_WRITE));
    test.call(to(&test, "%RETRY%h"));
    test.asked.hang_name_servers();
    let spent = SendMessage {
        reconsume_times: Some(17),
        max_reconsume_times: Some(16),
        ..test.message("%RETRY%h", 0, "")
    };
    let waiting = begin(&test, Command::request(&spent).with_body("x"));
    ends(&test, waiting);
    assert!(test.broker.tables.topics.contains("%DLQ%h"));
}

#[test]
fn topics_made_by_an_operator_even_if_another_has_just_made_them() {
    let test = with_hanging_name_servers();
    let make = || {
        Command::request(&UpdateAndCreateTopic {
            topic: "new".into(),
            default_topic: "TBW102".into(),
            read_queue_nums: 4,
            write_queue_nums: 4,
            perm: 6,
            topic_filter_type: "SINGLE_TAG".into(),
            ..UpdateAndCreateTopic::default()
        })
    };
    let first = begin(&test, make());
    let second = begin(&test, make());
    ends(&test, first);
    assert_eq!(ready(second).code, ResponseCode::Success as i32);
}
