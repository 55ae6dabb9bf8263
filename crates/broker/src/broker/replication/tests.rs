use skua_protocol::ResponseCode;
use skua_protocol::body::ConsumerOffsets;
use skua_protocol::request::{
    PULL_SUBSCRIPTION, PullMessage, PullMessageResponse, QueryConsumerOffset, UpdateConsumerOffset,
};

use skua_protocol::Command;

use super::*;
use crate::tables::ONLY_FORWARD_FIELD;
use crate::test_broker::TestBroker;

fn send(test: &TestBroker) -> Result<Command, crate::test_broker::PendingResponse> {
    let request = Command::request(&test.message("T", 0, "")).with_body(b"body".as_slice());
    test.start(&test.peer, request)
}

fn with_topic(conf: &str) -> TestBroker {
    let test = TestBroker::with(conf);
    test.create_topic(skua_protocol::body::TopicConfig::new("T", 4, 6));
    test
}

fn code(answer: Result<Command, crate::test_broker::PendingResponse>) -> i32 {
    answer.unwrap_or_else(|_| panic!("answered at once")).code
}

const SLAVE: &str = "brokerRole=SLAVE\nbrokerId=1\n";

#[test]
fn a_slave_takes_no_message() {
    let test = with_topic(SLAVE);
    assert_eq!(code(send(&test)), ResponseCode::SystemBusy as i32);
}

fn pull(test: &TestBroker) -> Command {
    test.request(&PullMessage {
        consumer_group: "g".into(),
        topic: "T".into(),
        max_msg_nums: 32,
        sys_flag: PULL_SUBSCRIPTION,
        subscription: Some("*".into()),
        ..PullMessage::default()
    })
}

#[test]
fn a_slave_serves_consumers_if_told_to_and_sends_them_back_while_there_is_a_master() {
    let test = with_topic(SLAVE);
    assert_eq!(pull(&test).code, ResponseCode::SystemBusy as i32);

    let test = with_topic(&format!("{SLAVE}slaveReadEnable=true\n"));
    assert_eq!(pull(&test).code, ResponseCode::PullNotFound as i32, "nobody to send it to");
    let view = SlaveLinkStatus { connected: true, ..SlaveLinkStatus::default() };
    test.broker.set_slave_view(view);
    let answer = pull(&test);
    assert_eq!(answer.code, ResponseCode::PullRetryImmediately as i32);
    let header: PullMessageResponse = answer.header().expect("a pull's answer");
    assert_eq!(header.suggest_which_broker_id, 0);
}

fn commit(offset: i64) -> UpdateConsumerOffset {
    UpdateConsumerOffset {
        consumer_group: "TOOLS_CONSUMER".into(),
        topic: "T".into(),
        queue_id: 0,
        commit_offset: offset,
    }
}

fn committed(test: &TestBroker) -> Option<i64> {
    let query = QueryConsumerOffset {
        consumer_group: "TOOLS_CONSUMER".into(),
        topic: "T".into(),
        queue_id: 0,
        ..QueryConsumerOffset::default()
    };
    test.request(&query).fields.get("offset").and_then(|offset| offset.parse().ok())
}

fn table(offset: i64) -> ConsumerOffsets {
    let queues = [(0, offset)].into();
    ConsumerOffsets {
        offset_table: [("T@TOOLS_CONSUMER".to_owned(), queues)].into(),
        ..ConsumerOffsets::default()
    }
}

#[test]
fn an_offset_committed_at_the_slave_stays_until_the_master_has_it() {
    let test = with_topic(SLAVE);
    test.broker.tables.offsets.copy_from_master(table(5));
    assert!(test.broker.tables.offsets.local_commits().is_empty());
    test.request(&commit(9));
    test.broker.tables.offsets.copy_from_master(table(6));
    assert_eq!(committed(&test), Some(9), "the master is behind");
    let local = test.broker.tables.offsets.local_commits();
    assert_eq!(local.iter().map(|commit| commit.offset).collect::<Vec<_>>(), [9]);
    test.broker.tables.offsets.mark_commit_known(&local[0]);
    assert!(test.broker.tables.offsets.local_commits().is_empty());
    // From now on the master's offsets replace the slave's, even smaller ones.
    test.broker.tables.offsets.copy_from_master(table(2));
    assert_eq!(committed(&test), Some(2));
}

#[test]
fn what_a_slave_sends_back_never_lowers_an_offset() {
    let test = with_topic("");
    test.request(&commit(7));
    let mut from_slave = Command::request(&commit(4));
    from_slave.fields.push(ONLY_FORWARD_FIELD, "true");
    test.call(from_slave);
    assert_eq!(committed(&test), Some(7));
    test.request(&commit(4));
    assert_eq!(committed(&test), Some(4), "the consumer itself may");
}
