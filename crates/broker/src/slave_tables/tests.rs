use skua_protocol::body::TopicConfig;
use skua_protocol::request::{DeleteTopicInBroker, PULL_SUBSCRIPTION, PullMessage};

use super::*;
use crate::test_broker::{TestBroker, ready};

#[test]
fn a_slave_that_loses_its_master_hides_only_messages_of_deleted_topics() {
    let master = TestBroker::new();
    let slave = TestBroker::with("brokerRole=SLAVE\nbrokerId=1\nslaveReadEnable=true\n");
    slave.reach("master", &master);
    let shows = |topic: &str, queue_id| {
        let pull = PullMessage {
            consumer_group: "TOOLS_CONSUMER".into(),
            topic: topic.into(),
            queue_id,
            max_msg_nums: 32,
            sys_flag: PULL_SUBSCRIPTION,
            subscription: Some("*".into()),
            ..PullMessage::default()
        };
        slave.request(&pull).code == 0
    };
    master.send("Kept", 0, "", "kept");
    master.send("T", 0, "", "old");
    slave.copy_log(&master);
    master.send("T", 0, "", "not copied yet");
    master.request(&DeleteTopicInBroker { topic: "T".into() });
    master.create_topic(TopicConfig::new("T", 2, 6));
    master.send("T", 1, "", "new");

    let mut tables = SlaveTables::new(slave.broker.clone());
    tables.connected();
    ready(tables.copy("master", Some(master.broker.table_versions()))).expect("copied");
    assert!(tables.ready().is_none());
    assert_eq!([shows("Kept", 0), shows("T", 0)], [true, false]);

    // The log reaches the deletion just before the master dies.
    slave.copy_log(&master);
    slave.broker.adopt_topics(tables.adopt_from().expect("work"), slave.now).expect("saved");
    assert_eq!([shows("Kept", 0), shows("T", 0), shows("T", 1)], [true, false, true]);
}
