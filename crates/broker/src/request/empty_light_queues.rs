//! A consumer that has reached an empty light queue gets every later message.

use skua_protocol::body::TopicConfig;
use skua_protocol::header::ExtFields;
use skua_protocol::record::Message;
use skua_protocol::{Command, QueueId, RequestCode as Code};

use crate::group_queue::GroupQueue;
use crate::test_broker::TestBroker;

/// No message counts as in memory, so a group without an offset starts at the end.
const BROKER_CONF: &str =
    "enableLmq=true\nenableMultiDispatch=true\naccessMessageInMemoryMaxRatio=0\n";
const LMQ_NAME: &str = "%LMQ%commands";
const LITE_QUEUE: &str = "%LMQ%$P$one";
const PULL_FIELDS: &str = "queueOffset=0 maxMsgNums=32 commitOffset=0 suspendTimeoutMillis=0 \
                    subscription=* subVersion=0 expressionType=TAG";
const POP_FIELDS: &str = "maxMsgNums=32 invisibleTime=60000 pollTime=0 bornTime=0 initMode=1";

fn ask(test: &TestBroker, code: Code, pairs: &str, body: &str) -> Command {
    let mut fields = ExtFields::new();
    for (name, value) in pairs.split(' ').filter_map(|pair| pair.split_once('=')) {
        fields.push(name, value);
    }
    test.raw(code as i32, fields, body.to_owned())
}

fn send_three(test: &TestBroker, topic: &str, property: &str, value: &str) {
    for _ in 0..3 {
        assert_eq!(test.send(topic, 0, &format!("{property}\u{1}{value}\u{2}"), "x").code, 0);
    }
}

/// Reads the table, because a query can also answer 0 for a group without an offset.
fn stored_offset(test: &TestBroker, group: &str, topic: &str) -> Option<i64> {
    test.broker.tables.offsets.committed(GroupQueue { topic, group, queue: 0 })
}

fn count(answer: &Command) -> usize {
    Message::decode_all(&answer.body).expect("records").len()
}

#[test]
fn each_way_to_consume_leaves_an_offset_that_outlives_a_restart() {
    let ways = [
        (Code::UpdateConsumerOffset, "commitOffset=0".to_owned()),
        (Code::PullMessage, format!("sysFlag=5 {PULL_FIELDS}")),
        (Code::PopMessage, POP_FIELDS.to_owned()),
        (Code::PopMessage, format!("order=true {POP_FIELDS}")),
    ];
    for group in ["%LMQ%device", "g"] {
        for (code, fields) in &ways {
            let test = TestBroker::with(BROKER_CONF);
            test.beat(&test.peer, "g", Vec::new());
            let place = format!("consumerGroup={group} topic={LMQ_NAME} queueId=0");
            let first = ask(&test, *code, &format!("{place} {fields}"), "");
            assert!(!test.store.is_queue_loaded(LMQ_NAME, QueueId(0)), "{code:?} uses memory");

            let test = test.restart();
            assert_eq!(
                stored_offset(&test, group, LMQ_NAME),
                Some(0),
                "{group} {code:?}: {first:?}"
            );
            send_three(&test, "T", "INNER_MULTI_DISPATCH", LMQ_NAME);
            let offset = ask(&test, Code::QueryConsumerOffset, &place, "");
            assert_eq!(offset.fields.get("offset"), Some("0"), "{group} {code:?}: {first:?}");
            assert_eq!(
                count(&ask(&test, Code::PopMessage, &format!("{place} {POP_FIELDS}"), "")),
                3
            );
        }
    }
}

#[test]
fn names_with_an_at_sign_keep_their_offsets_in_a_restart() {
    let (groups, topic) = (["%LMQ%device", "%LMQ%ann@home", "g"], "%LMQ%to%ann@example.com%");
    let test = TestBroker::with(BROKER_CONF);
    test.beat(&test.peer, "g", Vec::new());
    for group in groups {
        let commit = format!("consumerGroup={group} topic={topic} queueId=0 commitOffset=0");
        assert_eq!(ask(&test, Code::UpdateConsumerOffset, &commit, "").code, 0);
    }
    let test = test.restart();
    assert_eq!(groups.map(|group| stored_offset(&test, group, topic)), [Some(0); 3]);
}

#[test]
fn a_long_name_does_not_reach_the_log() {
    let (test, long) = (TestBroker::with(BROKER_CONF), format!("%LMQ%{}", "x".repeat(2000)));
    let before = (test.store.appended(), test.broker.tables.offsets.text_len());
    for (code, fields) in [
        (Code::UpdateConsumerOffset, format!("consumerGroup=%LMQ%device topic={long}")),
        (Code::UpdateConsumerOffset, format!("consumerGroup={long} topic={LMQ_NAME}")),
        (Code::DeleteTopicInBroker, format!("topic={long}")),
    ] {
        assert_ne!(ask(&test, code, &format!("{fields} queueId=0 commitOffset=0"), "").code, 0);
    }
    assert_eq!((test.store.appended(), test.broker.tables.offsets.text_len()), before);
}

#[test]
fn a_pull_without_a_commit_stores_nothing() {
    let test = TestBroker::with(BROKER_CONF);
    let before = test.broker.tables.offsets.text_len();
    let pull =
        format!("consumerGroup=%LMQ%device topic={LMQ_NAME} queueId=0 sysFlag=4 {PULL_FIELDS}");
    assert_eq!(ask(&test, Code::PullMessage, &pull, "").code, 19);
    assert_eq!(test.broker.tables.offsets.text_len(), before);
}

/// A broker with the parent topic `P`, whose lite topics live for an hour, and its group `L`.
fn with_lite_topics(conf: &str) -> TestBroker {
    let test = TestBroker::with(&format!("{BROKER_CONF}{conf}"));
    let attributes = [("+message.type", "LITE"), ("+lite.topic.expiration", "60")];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    test.create_topic(TopicConfig { attributes, ..TopicConfig::new("P", 1, 6) });
    let group = r#"{"groupName":"L","attributes":{"+lite.bind.topic":"P"}}"#;
    assert_eq!(ask(&test, Code::UpdateAndCreateSubscriptionGroup, "", group).code, 0);
    test
}

fn subscribe(test: &TestBroker, action: &str) {
    let entry = r#""clientId":"c","group":"L","topic":"P","liteTopicSet":["one"]"#;
    let body = format!(r#"{{"subscriptionSet":[{{"action":"{action}",{entry}}}]}}"#);
    assert_eq!(ask(test, Code::LiteSubscriptionCtl, "", &body).code, 0);
}

#[test]
fn a_subscriber_of_an_empty_lite_topic_gets_all_its_messages() {
    for (action, by_events) in [("PARTIAL_ADD", true), ("COMPLETE_ADD", false)] {
        let test = with_lite_topics(&format!("enableLiteEventMode={by_events}"));
        subscribe(&test, action);
        let test = test.restart();
        send_three(&test, "P", "__LITE_TOPIC", "one");
        subscribe(&test, action);
        let pop = "clientId=c consumerGroup=L topic=P maxMsgNum=9 invisibleTime=60000 pollTime=0 \
                   bornTime=0";
        assert_eq!(count(&ask(&test, Code::PopLiteMessage, pop, "")), 3, "{action}");
    }
}

#[test]
fn the_offset_in_an_empty_lite_topic_expires_only_without_subscribers() {
    let mut test = with_lite_topics("");
    let mut offset_after = |minutes: i64, is_subscribed: bool| {
        for _ in 0..minutes {
            if is_subscribed {
                subscribe(&test, "COMPLETE_ADD");
            }
            test.run_after(60_000);
        }
        test.broker.tables.offsets.committed(GroupQueue { topic: LITE_QUEUE, group: "L", queue: 0 })
    };
    assert_eq!(offset_after(90, true), Some(0));
    assert_eq!(offset_after(55, false), Some(0));
    assert_eq!(offset_after(20, false), None);
}
