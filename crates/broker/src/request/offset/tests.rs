use skua_protocol::ResponseCode;
use skua_protocol::request::{CloneGroupOffset, InvokeBrokerToResetOffset, UpdateConsumerOffset};

use crate::group_queue::GroupQueue;
use crate::tables::quota::TableWriter;
use crate::test_broker::TestBroker;

/// A broker with topic `T`, and an offset of group `from` there.
fn with_offset(conf: &str) -> TestBroker {
    let test = TestBroker::with(conf);
    test.send("T", 0, "", "x");
    test.broker
        .tables
        .groups
        .update(
            vec![skua_protocol::body::SubscriptionGroupConfig::new("from")],
            &TableWriter::BROKER,
            test.now,
        )
        .expect("memory");
    let commit = UpdateConsumerOffset {
        consumer_group: "from".into(),
        topic: "T".into(),
        queue_id: 0,
        commit_offset: 1,
    };
    assert_eq!(test.request(&commit).code, ResponseCode::Success as i32);
    test
}

fn clone_to(test: &TestBroker, group: &str) -> i32 {
    let header = CloneGroupOffset {
        src_group: "from".into(),
        dest_group: group.into(),
        topic: Some("T".into()),
        offline: Some(true),
    };
    test.request(&header).code
}

#[test]
fn offsets_are_copied_to_groups_that_exist_or_that_their_first_use_creates() {
    let test = with_offset("");
    assert_eq!(clone_to(&test, "new"), ResponseCode::Success as i32);
    assert!(test.broker.tables.groups.contains("new"));
    assert_eq!(
        test.broker.tables.offsets.committed(GroupQueue { topic: "T", group: "new", queue: 0 }),
        Some(1)
    );

    let test = with_offset("autoCreateSubscriptionGroup=false");
    assert_eq!(clone_to(&test, "new"), ResponseCode::SubscriptionGroupNotExist as i32);
    assert_eq!(
        test.broker.tables.offsets.committed(GroupQueue { topic: "T", group: "new", queue: 0 }),
        None
    );
}

#[test]
fn a_queue_that_cannot_exist_gets_no_offset() {
    let test = with_offset("useServerSideResetOffset=true");
    let reset = |queue| {
        let header = InvokeBrokerToResetOffset {
            group: "from".into(),
            topic: "T".into(),
            queue_id: Some(queue),
            offset: Some(0),
            ..InvokeBrokerToResetOffset::default()
        };
        test.request(&header).code
    };
    assert_eq!([99, i32::MAX].map(reset), [ResponseCode::InvalidParameter as i32; 2]);
    let commit = |commit_offset| {
        let (consumer_group, topic) = ("from".into(), "T".into());
        test.request(&UpdateConsumerOffset { consumer_group, topic, queue_id: 900, commit_offset })
    };
    assert_eq!(commit(0).code, ResponseCode::Success as i32);
    assert_eq!(commit(1).code, ResponseCode::InvalidParameter as i32);
    let key = GroupQueue { topic: "T", group: "from", queue: 900 };
    assert_eq!(test.broker.tables.offsets.committed(key), None);
}
