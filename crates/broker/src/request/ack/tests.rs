use skua_protocol::body::TopicConfig;
use skua_protocol::request::{ConsumerSendMsgBack, PopMessage};

use super::*;
use crate::request::pop::tests::{Popped, bodies, change, popped, request, with_topic};
use crate::test_broker::TestBroker;

/// Lets all popped messages become due.
fn revive_all(test: &mut TestBroker) {
    for ms in [10_000, 10] {
        test.dispatch();
        test.run_after(ms);
    }
    test.dispatch();
}

#[test]
fn bit_sets_are_read_from_base64() {
    assert_eq!(bits("BQ==").expect("one byte"), [0, 2]);
    assert_eq!(bits("AQE=").expect("two bytes"), [0, 8]);
    assert_eq!(bits("").expect("nothing"), [0; 0]);
    assert!(bits("?").is_err());
    assert!(bits(&"/".repeat(10_000)).is_err(), "too many");
}

#[test]
fn a_batch_acknowledges_what_is_there() {
    let mut test = with_topic("");
    for body in ["a", "b", "c"] {
        test.send("T", 0, "", body);
    }
    let answer = test.request(&request(32));
    let receipt = ReceiptHandle::parse(&popped(&answer)[0].receipt).expect("whole");
    let item = BatchAck {
        // The first and the third message, and one that does not exist.
        bit_set: "hQ==".to_owned(),
        consumer_group: "g".to_owned(),
        invisible_time: receipt.invisible_time,
        pop_time: receipt.pop_time,
        queue_id: 0,
        retry: "0".to_owned(),
        revive_queue_id: receipt.revive_queue,
        start_offset: receipt.start_offset,
        topic: "T".to_owned(),
    };
    let batch = BatchAckBody { acks: vec![item], broker_name: "broker-a".to_owned() };
    let header = skua_protocol::request::BatchAckMessage {};
    let invented = BatchAckBody { acks: batch.acks.clone(), broker_name: "b".repeat(128) };
    let answer = test.with_body(&header, json::to_vec(&invented));
    assert_eq!(answer.code, ResponseCode::InvalidParameter as i32, "{answer:?}");
    let answer = test.with_body(&header, json::to_vec(&batch));
    assert_eq!(answer.code, ResponseCode::Success as i32, "{answer:?}");
    revive_all(&mut test);
    assert_eq!(bodies(&test.request(&request(32))), ["b"]);
}

#[test]
fn a_receipt_cannot_name_a_revive_queue_that_is_not_there() {
    let test = with_topic("");
    test.send("T", 0, "", "a");
    let first = popped(&test.request(&request(1))).remove(0);
    let mut parts: Vec<&str> = first.receipt.split(' ').collect();
    parts[3] = "8";
    let ack = AckMessage {
        extra_info: parts.join(" ").into(),
        ..crate::request::pop::tests::ack(&first)
    };
    let answer = test.request(&ack);
    assert_eq!(answer.code, ResponseCode::SystemError as i32);
    assert_eq!(answer.remark.as_deref(), Some("the receipt's revive queue 8 does not exist"));
}

#[test]
fn a_proxy_cannot_give_back_a_message_that_is_acknowledged() {
    let mut test = with_topic("");
    for body in ["acknowledged", "open"] {
        test.send("T", 0, "", body);
    }
    let messages = popped(&test.request(&request(32)));
    test.request(&crate::request::pop::tests::ack(&messages[0]));
    let give_back = |message: &Popped| {
        let header =
            ChangeMessageInvisibleTime { only_in_flight: Some(true), ..change(message, 0) };
        ResponseCode::from_i32(test.request(&header).code).expect("a known code")
    };
    assert_eq!(give_back(&messages[0]), ResponseCode::NoMessage);
    assert_eq!(give_back(&messages[1]), ResponseCode::Success);
    assert_eq!(give_back(&messages[1]), ResponseCode::NoMessage, "its receipt is replaced");
    revive_all(&mut test);
    assert_eq!(bodies(&test.request(&request(32))), ["open"]);
}

#[test]
fn a_receipt_holds_until_its_renewed_time_is_over() {
    for order in [None, Some(true)] {
        let mut test = with_topic("");
        test.send("T", 0, "", "long work");
        let pop = skua_protocol::request::PopMessage { order, invisible_time: 1000, ..request(1) };
        let message = popped(&test.request(&pop)).remove(0);
        let (only_in_flight, keep_receipt) = (Some(true), Some(true));
        let renewal =
            ChangeMessageInvisibleTime { only_in_flight, keep_receipt, ..change(&message, 5000) };
        test.request(&renewal);
        let ChangeMessageInvisibleTime { consumer_group, topic, extra_info, .. } = renewal;
        let check = CheckReceipt { consumer_group, topic, extra_info, ..CheckReceipt::default() };
        let holds = [4000, 2000].map(|ms| {
            test.pass(ms);
            test.request(&check).code == ResponseCode::Success as i32
        });
        assert_eq!(holds, [true, false], "{order:?}");
    }
}

#[test]
fn the_retries_of_a_dead_letter_count_from_zero() {
    let mut test = with_topic("");
    test.create_topic(TopicConfig::new("%DLQ%other", 1, 6));
    test.send("T", 0, "", "dead");
    let first = popped(&test.request(&request(1))).remove(0);
    let back = ConsumerSendMsgBack {
        offset: first.message.physical_offset,
        group: "other".into(),
        delay_level: -1,
        ..ConsumerSendMsgBack::default()
    };
    assert_eq!(test.request(&back).code, ResponseCode::Success as i32);
    let read = PopMessage { topic: "%DLQ%other".into(), ..request(1) };
    let attempts = [(); 3].map(|()| {
        revive_all(&mut test);
        popped(&test.request(&read))[0].message.reconsume_times
    });
    assert_eq!(attempts, [1, 1, 2], "the stored dead letter, and two retries");
}

#[test]
fn no_client_can_send_a_check_point() {
    let test = with_topic("");
    let send = test.message(&test.broker.pop.revive_topic, 0, "TAGS\u{1}ck");
    let answer = test.with_body(&send, "{}");
    assert!(answer.remark.is_some_and(|it| it.contains("is forbidden")));
}

#[test]
fn check_points_count_before_the_reviver_has_read_them() {
    let mut test = with_topic("");
    test.send("T", 0, "", "a");
    assert_eq!(bodies(&test.request(&request(1))), ["a"]);
    assert_eq!((test.broker.pop.pending(), test.broker.pop.usage().0), (0, 1));
    test.dispatch();
    test.run_after(100);
    assert_eq!((test.broker.pop.pending(), test.broker.pop.usage().0), (1, 1));
    revive_all(&mut test);
    assert_eq!(test.broker.pop.usage().0, 0);
}
