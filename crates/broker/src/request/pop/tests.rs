use skua_protocol::ResponseCode;
use skua_protocol::body::TopicConfig;
use skua_protocol::record::Message;
use skua_protocol::request::{
    AckMessage, ChangeMessageInvisibleTime, DeleteSubscriptionGroup, DeleteTopicInBroker,
};
use skua_protocol::service::Service;

use super::*;
use crate::group_queue::GroupQueue;
use crate::pop::receipt::{ORDERED_REVIVE_QUEUE_ID, ReceiptHandle};
use crate::test_broker::{PendingResponse, Refusal, TestBroker, poll, ready};
use crate::test_peer::TestPeer;

const INVISIBLE_MS: i64 = 10_000;
const POLL_MS: i64 = 15_000;

pub(crate) fn with_topic(conf: &str) -> TestBroker {
    let test = TestBroker::with(conf);
    test.create_topic(TopicConfig::new("T", 1, 6));
    test
}

pub(crate) fn request(most: i32) -> PopMessage {
    PopMessage {
        consumer_group: "g".into(),
        topic: "T".into(),
        queue_id: -1,
        max_msg_nums: most,
        invisible_time: INVISIBLE_MS,
        init_mode: 0,
        ..PopMessage::default()
    }
}

/// A popped message, and its receipt.
#[derive(Clone, Debug)]
pub(crate) struct Popped {
    pub message: Message,
    pub body: String,
    pub topic: String,
    pub receipt: String,
}

fn code(answer: &Command) -> ResponseCode {
    ResponseCode::from_i32(answer.code).expect("a code of the table")
}

fn header(answer: &Command) -> PopMessageResponse {
    answer.header().expect("a pop's answer")
}

/// Builds receipts from the texts in the answer, like Java's client.
pub(crate) fn popped(answer: &Command) -> Vec<Popped> {
    let header = header(answer);
    let starts = header.start_offset_info.clone().unwrap_or_default();
    let messages = Message::decode_all(&answer.body).expect("records");
    let of = |message: Message| {
        let properties = skua_protocol::properties::Properties::new(&message.properties);
        let given = properties.get(skua_protocol::properties::POP_CK);
        let receipt = given.map(str::to_owned).unwrap_or_else(|| {
            let place = format!("0 {} ", message.queue_id);
            let start = starts.split(';').find_map(|item| item.strip_prefix(&place));
            let receipt = ReceiptHandle {
                start_offset: start.expect("of its queue").parse().expect("a number"),
                pop_time: header.pop_time,
                invisible_time: header.invisible_time,
                revive_queue: header.revive_qid,
                broker_name: "broker-a".to_owned(),
            };
            receipt.text(&message.topic, message.queue_id, message.queue_offset)
        });
        let kind = receipt.split(' ').nth(4).expect("five parts").to_owned();
        let topic = crate::pop::receipt::real_topic(&message.topic, "g", &kind);
        Popped {
            body: String::from_utf8_lossy(&message.body).into_owned(),
            topic: topic.expect("a known kind"),
            receipt,
            message,
        }
    };
    messages.into_iter().map(of).collect()
}

pub(crate) fn bodies(answer: &Command) -> Vec<String> {
    popped(answer).into_iter().map(|popped| popped.body).collect()
}

pub(crate) fn ack(popped: &Popped) -> AckMessage {
    AckMessage {
        consumer_group: "g".into(),
        topic: popped.topic.as_str().into(),
        queue_id: popped.message.queue_id,
        extra_info: popped.receipt.as_str().into(),
        offset: popped.message.queue_offset,
        lite_topic: None,
    }
}

pub(crate) fn change(popped: &Popped, invisible_time: i64) -> ChangeMessageInvisibleTime {
    ChangeMessageInvisibleTime {
        consumer_group: "g".into(),
        topic: popped.topic.as_str().into(),
        queue_id: popped.message.queue_id,
        extra_info: popped.receipt.as_str().into(),
        offset: popped.message.queue_offset,
        invisible_time,
        ..ChangeMessageInvisibleTime::default()
    }
}

/// Lets time pass, and does the broker's timed work.
fn after(test: &mut TestBroker, ms: i64) {
    test.dispatch();
    test.pass(ms);
    for _ in 0..3 {
        test.dispatch();
        test.run_after(BARRIER_MS);
    }
    test.dispatch();
}

const BARRIER_MS: i64 = 10;

fn ok(answer: &Command) {
    assert_eq!(code(answer), ResponseCode::Success, "{:?}", answer.remark);
}

/// A topic with four priorities. The body of each message is its priority.
fn with_priorities(conf: &str, priorities: &[&str]) -> TestBroker {
    let test = TestBroker::with(conf);
    let attributes = [("+message.type".to_owned(), "PRIORITY".to_owned())].into();
    test.create_topic(TopicConfig { attributes, ..TopicConfig::new("T", 4, 6) });
    for priority in priorities {
        test.send("T", 1, &format!("_SYS_MSG_PRIORITY_\x01{priority}\x02"), priority);
    }
    test.dispatch();
    test
}

fn one_by_one(test: &TestBroker, pops: usize) -> String {
    (0..pops).flat_map(|_| bodies(&test.request(&request(1)))).collect()
}

#[test]
fn the_highest_priority_comes_first() {
    for (conf, expected) in [("", "392210"), ("priorityOrderAsc=false", "012239")] {
        let test = with_priorities(conf, &["2", "0", "3", "1", "9", "2"]);
        assert_eq!(one_by_one(&test, 6), expected);
    }
}

#[test]
fn a_group_can_do_without_priority() {
    let test = with_priorities("", &["0", "3"].repeat(20));
    let group = r#"{"groupName":"g","attributes":{"+priority.factor":"0"}}"#;
    ok(&test.raw(200, Default::default(), group));
    assert!(one_by_one(&test, 20).contains('0'));
}

#[test]
fn an_ordered_message_keeps_its_queue_and_loses_its_priority() {
    let test = with_priorities("", &[]);
    test.send("T", 1, "_SYS_MSG_PRIORITY_\x013\x02__SHARDINGKEY\x01k\x02", "m");
    test.dispatch();
    assert_eq!(test.stored("T", 1)[0].property("_SYS_MSG_PRIORITY_"), None);
}

#[test]
fn what_is_acknowledged_does_not_come_again_and_the_rest_does() {
    let mut test = with_topic("");
    for body in ["a", "b", "c"] {
        test.send("T", 0, "", body);
    }
    let answer = test.request(&request(2));
    assert_eq!(bodies(&answer), ["a", "b"]);
    assert_eq!(header(&answer).rest_num, 1);
    assert_eq!(bodies(&test.request(&request(32))), ["c"]);
    assert_eq!(code(&test.request(&request(32))), ResponseCode::PollingTimeout);

    let popped = popped(&answer);
    ok(&test.request(&ack(&popped[0])));
    after(&mut test, INVISIBLE_MS - 100);
    assert_eq!(bodies(&test.request(&request(32))), [""; 0]);
    after(&mut test, 100);
    let mut again = self::popped(&test.request(&request(32)));
    again.sort_by(|a, b| a.body.cmp(&b.body));
    assert_eq!(again.iter().map(|p| &*p.body).collect::<Vec<_>>(), ["b", "c"]);
    assert_eq!(again[0].topic, "%RETRY%g_T");
    assert_eq!(&*again[0].message.topic, "T");
    assert_eq!(again[0].message.reconsume_times, 1);
    for popped in &again {
        ok(&test.request(&ack(popped)));
    }
    after(&mut test, 2 * INVISIBLE_MS);
    assert_eq!(bodies(&test.request(&request(32))), [""; 0]);
    assert_eq!(test.broker.pop.pending(), 0);
}

#[test]
fn check_points_and_acknowledgements_survive_a_crash() {
    let mut test = with_topic("");
    for body in ["a", "b"] {
        test.send("T", 0, "", body);
    }
    let first = popped(&test.request(&request(32)));
    ok(&test.request(&ack(&first[0])));
    test.dispatch();
    // No table was written. The offset and the order come from the log.
    test = test.crash();
    assert_eq!(bodies(&test.request(&request(32))), [""; 0]);
    ok(&test.request(&ack(&first[1])));
    after(&mut test, INVISIBLE_MS);
    assert_eq!(bodies(&test.request(&request(32))), [""; 0]);
}

#[test]
fn what_is_popped_from_a_light_queue_and_not_acknowledged_comes_again() {
    let mut test = with_topic("enableLmq=true\nenableMultiDispatch=true");
    test.send("T", 0, "", "only in the topic");
    for body in ["a", "b"] {
        test.send("T", 0, "INNER_MULTI_DISPATCH\u{1}%LMQ%q", body);
    }
    let pop = PopMessage { topic: "%LMQ%q".into(), ..request(32) };
    let answer = test.request(&pop);
    assert_eq!(header(&answer).msg_offset_info.as_deref(), Some("0 0 0,1"));
    after(&mut test, INVISIBLE_MS);
    assert_eq!(bodies(&test.request(&pop)), ["a", "b"]);
}

#[test]
fn what_was_popped_before_a_restart_comes_again_after_it() {
    let mut test = with_topic("enableRetryTopicV2=true\n");
    test.send("T", 0, "", "a");
    assert_eq!(bodies(&test.request(&request(32))), ["a"]);
    test.dispatch();
    test = test.restart();
    after(&mut test, INVISIBLE_MS);
    let again = popped(&test.request(&request(32)));
    assert_eq!(again[0].topic, "%RETRY%g+T");
    ok(&test.request(&ack(&again[0])));
    // The messages of the first check point are not stored a second time.
    test.dispatch();
    test = test.crash();
    after(&mut test, 2 * INVISIBLE_MS);
    assert_eq!(bodies(&test.request(&request(32))), [""; 0]);
}

#[test]
fn a_changed_time_counts_from_the_change() {
    let mut test = with_topic("");
    test.send("T", 0, "", "a");
    let first = popped(&test.request(&request(32)));
    after(&mut test, 5000);
    let answer = test.request(&change(&first[0], 8000));
    ok(&answer);
    after(&mut test, 7000);
    assert_eq!(bodies(&test.request(&request(32))), [""; 0]);
    after(&mut test, 1000);
    assert_eq!(bodies(&test.request(&request(32))), ["a"]);
}

#[test]
fn two_changes_in_one_millisecond_lose_nothing() {
    let mut test = with_topic("");
    test.send("T", 0, "", "a");
    let mut first = popped(&test.request(&request(32))).remove(0);
    for _ in 0..2 {
        let answer = test.request(&change(&first, 1000));
        let changed: skua_protocol::request::ChangeMessageInvisibleTimeResponse =
            answer.header().expect("a changed time");
        let receipt = ReceiptHandle {
            start_offset: 0,
            pop_time: changed.pop_time,
            invisible_time: changed.invisible_time,
            revive_queue: changed.revive_qid,
            broker_name: "broker-a".to_owned(),
        };
        first.receipt = receipt.text("T", 0, 0);
    }
    after(&mut test, 2000);
    assert_eq!(bodies(&test.request(&request(32))), ["a"]);
}

fn waiting(test: &TestBroker, peer: &Arc<TestPeer>) -> PendingResponse {
    let request = PopMessage { poll_time: POLL_MS, born_time: test.now.0, ..request(1) };
    test.start(peer, Command::request(&request)).expect_err("there is nothing to answer with")
}

#[test]
fn a_pop_of_large_messages_does_not_read_all_queues() {
    let test = TestBroker::new();
    test.create_topic(TopicConfig::new("T", 12, 6));
    for queue in 0..12 {
        ok(&test.send("T", queue, "", &"x".repeat(200_000)));
    }
    let first = test.request(&request(32));
    assert_eq!((popped(&first).len(), header(&first).rest_num), (6, 6));
    let others = (0..6).map(|_| popped(&test.request(&request(32))).len());
    assert_eq!(others.sum::<usize>(), 6);
}

#[test]
fn a_new_group_is_in_the_log_before_its_first_check_point() {
    let test = with_topic("reviveQueueNum=1\n");
    test.send("T", 0, "", "x");
    assert_eq!(popped(&test.request(&request(1))).len(), 1);
    test.dispatch();
    let records = test.stored(skua_protocol::names::METADATA_TOPIC, 0);
    let has_group = |record: &&Message| String::from_utf8_lossy(&record.body).contains(r#""g":{"#);
    let group = records.iter().find(has_group).expect("the group is in the log");
    assert!(
        group.physical_offset < test.stored(&test.broker.pop.revive_topic, 0)[0].physical_offset
    );
}

#[test]
fn waiting_pops_are_woken_by_arrivals_one_each() {
    let test = with_topic("");
    let (mut one, mut two) = (waiting(&test, &test.peer), waiting(&test, &test.peer));
    assert!(poll(&mut one).is_pending());
    test.send("T", 0, "", "a");
    let mut answers: Vec<Vec<String>> = Vec::new();
    for waiting in [&mut one, &mut two] {
        if let std::task::Poll::Ready(answer) = poll(waiting) {
            answers.push(bodies(&answer));
        }
    }
    assert_eq!(answers, [["a"]]);
    test.send("T", 0, "", "b");
    assert_eq!(bodies(&ready(two)), ["b"]);
}

#[test]
fn a_waiting_pop_of_a_deleted_group_takes_nothing_and_leaves_no_offset() {
    let test = with_topic("");
    let parked = waiting(&test, &test.peer);
    ok(&test
        .request(&DeleteSubscriptionGroup { group_name: "g".into(), clean_offset: Some(true) }));
    test.send("T", 0, "", "a");
    assert_eq!(code(&ready(parked)), ResponseCode::PollingTimeout);
    assert_eq!(test.broker.tables.offsets.text_len(), 0);
}

#[test]
fn a_waiting_pop_gets_no_offsets_beyond_the_share_of_its_sender() {
    let test = with_topic("memoryLimitMiB=64");
    let (parked, offsets) = (waiting(&test, &test.peer), &test.broker.tables.offsets);
    // A new group has the name of a deleted one.
    offsets.remove_group("g");
    let add = |queue| offsets.make_room("other", "T", queue..=queue, || Peer::holder(&*test.peer));
    assert!((0..).map(add).any(|room| room.is_err()));
    test.send("T", 0, "", "a");
    assert!(bodies(&ready(parked)).is_empty());
    assert!(offsets.committed_queues("g", "T").is_empty());
}

#[test]
fn a_waiting_pop_gets_no_check_point_beyond_the_share_of_its_sender() {
    let mut test = with_topic("memoryLimitMiB=64");
    let mut parked = waiting(&test, &test.peer);
    assert!(poll(&mut parked).is_pending());
    test.create_topic(TopicConfig::new("Other", 1, 6));
    (0..128).for_each(|_| ok(&test.send("Other", 0, "", "x")));
    let is_refused = (0..20_000).any(|nth| {
        let (consumer_group, topic) = (format!("g{}", nth / 128).into(), "Other".into());
        let answer = test.request(&PopMessage { consumer_group, topic, ..request(1) });
        if nth % 128 == 0 {
            test.dispatch();
            test.run_after(20);
        }
        code(&answer) == ResponseCode::SystemBusy
    });
    assert!(is_refused);
    test.send("T", 0, "", "a");
    assert_eq!(code(&ready(parked)), ResponseCode::SystemBusy);
}

#[test]
fn the_invisible_time_of_a_waiting_pop_begins_when_the_timer_delivers() {
    let mut test = with_topic("");
    test.send("T", 0, "TIMER_DELAY_SEC\u{1}9\u{2}", "a");
    test.run_timer();
    let mut woken = waiting(&test, &test.peer);
    assert!(poll(&mut woken).is_pending());
    test.pass(10_000);
    for _ in 0..20 {
        test.run_timer();
    }
    let answer = ready(woken);
    assert_eq!((bodies(&answer), header(&answer).pop_time), (vec!["a".to_owned()], test.now.0));
}

#[test]
fn waiting_pops_end_at_their_time_and_are_woken_by_what_is_revived() {
    let mut test = with_topic("");
    let mut none = waiting(&test, &test.peer);
    test.run_after(POLL_MS - 51);
    assert!(poll(&mut none).is_pending());
    test.run_after(1);
    assert_eq!(code(&ready(none)), ResponseCode::PollingTimeout);

    test.send("T", 0, "", "a");
    assert_eq!(bodies(&test.request(&request(1))), ["a"]);
    let mut woken = waiting(&test, &test.peer);
    assert!(poll(&mut woken).is_pending());
    after(&mut test, INVISIBLE_MS);
    assert_eq!(bodies(&ready(woken)), ["a"]);
}

fn ordered(most: i32, attempt: &str) -> PopMessage {
    PopMessage { order: Some(true), attempt_id: Some(attempt.into()), ..request(most) }
}

#[test]
fn an_ordered_ack_that_waits_for_a_thread_leaves_no_offset_in_a_deleted_topic() {
    let test = with_topic("");
    test.send("T", 0, "", "a");
    let ack = Command::request(&ack(&popped(&test.request(&ordered(1, "one")))[0]));
    let peer: Arc<dyn Peer> = test.peer.clone();
    let ServiceOutcome::Blocking(work) = test.broker.clone().serve(&peer, ack, test.now) else {
        panic!("an ordered ack waits for the lock of its queue");
    };
    ok(&test.request(&DeleteTopicInBroker { topic: "T".into() }));
    work();
    assert_eq!(
        test.broker.tables.offsets.committed(GroupQueue { topic: "T", group: "g", queue: 0 }),
        None
    );
}

#[test]
fn an_ordered_pop_ends_although_a_replica_has_brought_a_later_offset() {
    let test = with_topic("");
    for body in ["a", "b", "c"] {
        test.send("T", 0, "", body);
    }
    let first = popped(&test.request(&ordered(2, "one")));
    test.broker.tables.offsets.commit_own(
        GroupQueue { topic: "T", group: "g", queue: 0 },
        1,
        test.now,
    );
    for message in &first {
        ok(&test.request(&ack(message)));
    }
    assert_eq!(bodies(&test.request(&ordered(2, "two"))), ["c"]);
}

#[test]
fn an_ordered_queue_waits_for_what_was_popped_from_it() {
    let mut test = with_topic("");
    for body in ["a", "b", "c"] {
        test.send("T", 0, "", body);
    }
    let answer = test.request(&ordered(2, "one"));
    assert_eq!(header(&answer).revive_qid, ORDERED_REVIVE_QUEUE_ID);
    assert_eq!(header(&answer).order_count_info.as_deref(), Some("0 0 0"));
    assert_eq!(bodies(&answer), ["a", "b"]);
    assert_eq!(bodies(&test.request(&ordered(2, "two"))), [""; 0]);
    // The client repeats the attempt, because its answer was lost.
    assert_eq!(bodies(&test.request(&ordered(2, "one"))), ["a", "b"]);
    let first = popped(&test.request(&ordered(2, "one")));
    ok(&test.request(&ack(&first[0])));
    assert_eq!(bodies(&test.request(&ordered(2, "two"))), [""; 0]);
    after(&mut test, INVISIBLE_MS);
    // `b` comes again before `c`, with its count.
    let answer = test.request(&ordered(2, "two"));
    assert_eq!(bodies(&answer), ["b", "c"]);
    assert_eq!(header(&answer).order_count_info.as_deref(), Some("0 qo0%1 1;0 0 0"));
    for popped in popped(&answer) {
        ok(&test.request(&ack(&popped)));
    }
    after(&mut test, 2 * INVISIBLE_MS);
    assert_eq!(bodies(&test.request(&ordered(2, "three"))), [""; 0]);
}

#[test]
fn an_acknowledgement_wakes_a_pop_that_waits_for_the_ordered_queue() {
    let mut test = with_topic("");
    test.send("T", 0, "", "a");
    let first = popped(&test.request(&ordered(1, "one")));
    test.send("T", 0, "", "b");
    let asked = PopMessage { poll_time: POLL_MS, born_time: test.now.0, ..ordered(1, "two") };
    let mut next = test.start(&test.peer, Command::request(&asked)).expect_err("blocked");
    assert!(poll(&mut next).is_pending());
    ok(&test.request(&ack(&first[0])));
    let next = popped(&ready(next));
    assert_eq!(next[0].body, "b");
    // The end of the invisible time does the same.
    let attempt_id = Some("three".into());
    let asked = PopMessage { born_time: test.now.0, attempt_id, ..asked };
    let mut last = test.start(&test.peer, Command::request(&asked)).expect_err("blocked");
    assert!(poll(&mut last).is_pending());
    test.run_after(INVISIBLE_MS);
    assert_eq!(bodies(&ready(last)), ["b"]);
}

#[test]
fn a_message_is_not_invisible_for_ever() {
    let test = with_topic("");
    test.send("T", 0, "", "x");
    let pop = |invisible_time| test.request(&PopMessage { invisible_time, ..request(1) });
    let refused = pop(i64::MAX);
    assert_eq!(code(&refused), ResponseCode::InvalidParameter);
    assert!(refused.remark.as_deref().unwrap_or_default().contains("the limit is 259200000 ms"));
    assert_eq!(code(&pop(INVISIBLE_MS_MAX)), ResponseCode::Success);
}

#[test]
fn a_message_comes_again_although_the_name_of_its_retry_topic_is_too_long() {
    let topic = format!("%DLQ%{}", "t".repeat(245));
    let mut test = TestBroker::new();
    test.create_topic(TopicConfig::new(&topic, 1, 6));
    assert_eq!(test.send(&topic, 0, "", "one").code, 0);
    let pop_later = |test: &mut TestBroker| {
        test.dispatch();
        test.run_after(INVISIBLE_MS);
        test.dispatch();
        popped(&test.request(&PopMessage { topic: topic.as_str().into(), ..request(1) }))
    };
    for delivery in 1..=2 {
        assert_eq!(pop_later(&mut test).len(), 1, "delivery {delivery}");
    }
    let third = pop_later(&mut test);
    let of_client = AckMessage { topic: format!("%RETRY%g_{topic}").into(), ..ack(&third[0]) };
    assert_eq!(test.request(&of_client).code, 0);
    assert!(pop_later(&mut test).is_empty());
}

#[test]
fn messages_return_after_the_clock_was_ahead() {
    const ERROR_MS: i64 = 8 * 3_600_000;
    for was_read in [false, true] {
        let mut test = with_topic("");
        test.send("T", 0, "", "ahead");
        test.send("T", 0, "", "right");
        after(&mut test, ERROR_MS);
        assert_eq!(bodies(&test.request(&request(1))), ["ahead"]);
        after(&mut test, if was_read { 100 } else { 0 });
        test.pass(-ERROR_MS);
        assert_eq!(bodies(&test.request(&request(1))), ["right"]);
        after(&mut test, 0);
        after(&mut test, INVISIBLE_MS - 100);
        assert_eq!(bodies(&test.request(&request(2))), [""; 0]);
        after(&mut test, 100);
        assert_eq!(bodies(&test.request(&request(2))).len(), 2);
    }
}

#[test]
fn a_refused_acknowledgement_can_be_repeated_and_is_no_failed_attempt() {
    for cause in [Refusal::NoLease, Refusal::FullDisk] {
        let mut test = with_topic("");
        for body in ["a", "b"] {
            test.send("T", 0, "", body);
        }
        let first = popped(&test.request(&request(32)));
        test.refuse(cause, true);
        assert_ne!(test.request(&ack(&first[0])).code, 0);
        after(&mut test, 2 * INVISIBLE_MS);
        test.refuse(cause, false);
        after(&mut test, 1000);
        ok(&test.request(&ack(&first[0])));
        for attempts in [0, 1] {
            after(&mut test, INVISIBLE_MS);
            let [again] = &popped(&test.request(&request(32)))[..] else { panic!("{cause:?}") };
            assert_eq!((&*again.body, again.message.reconsume_times), ("b", attempts));
        }
    }
}

#[test]
fn a_refused_acknowledgement_of_an_ordered_pop_is_no_failed_attempt() {
    let mut test = with_topic("");
    test.send("T", 0, "", "a");
    let first = popped(&test.request(&ordered(1, "one")));
    test.refuse(Refusal::NoLease, true);
    assert_ne!(test.request(&ack(&first[0])).code, 0);
    test.refuse(Refusal::NoLease, false);
    for (attempt, count) in [("two", "0 0 0"), ("three", "0 0 1")] {
        after(&mut test, INVISIBLE_MS);
        let counts = header(&test.request(&ordered(1, attempt))).order_count_info;
        assert!(counts.as_deref().is_some_and(|it| it.contains(count)), "{counts:?}");
    }
}
