//! Operators' requests to a broker that has never stored a message. None may fail because a folder
//! does not exist.

use skua_protocol::body::{PERM_READ, PERM_WRITE, TopicConfig};
use skua_protocol::header::ExtFields;
use skua_protocol::{RequestCode, ResponseCode};

use crate::tables::quota::TableWriter;
use crate::test_broker::TestBroker;

/// Requests with the fields that they need.
const REQUESTS: &[(RequestCode, &[(&str, &str)])] = {
    use RequestCode as C;
    const TOPIC_FIELDS: &[(&str, &str)] = &[("topic", "T")];
    const QUEUE_FIELDS: &[(&str, &str)] = &[("topic", "T"), ("queueId", "0"), ("timestamp", "0")];
    const GROUP_FIELDS: &[(&str, &str)] =
        &[("consumerGroup", "g"), ("groupName", "g"), ("group", "g"), ("topic", "T")];
    &[
        (C::GetMaxOffset, QUEUE_FIELDS),
        (C::GetMinOffset, QUEUE_FIELDS),
        (C::SearchOffsetByTimestamp, QUEUE_FIELDS),
        (C::GetEarliestMsgStoreTime, QUEUE_FIELDS),
        (C::GetTopicStatsInfo, TOPIC_FIELDS),
        (C::GetTopicConfig, TOPIC_FIELDS),
        (C::GetBrokerRuntimeInfo, &[]),
        (C::GetBrokerConsumeStats, &[("isOrder", "false")]),
        (C::GetConsumeStats, GROUP_FIELDS),
        (C::QueryConsumeTimeSpan, GROUP_FIELDS),
        (C::GetAllConsumerOffset, &[]),
        (C::GetAllDelayOffset, &[]),
        (C::GetTimerCheckPoint, &[]),
        (C::GetTimerMetrics, &[]),
        (C::GetBrokerHaStatus, &[]),
        (C::DeleteExpiredCommitLog, &[]),
        (C::CleanExpiredConsumeQueue, &[]),
        (C::CleanUnusedTopic, &[]),
        (
            C::InvokeBrokerToResetOffset,
            &[("topic", "T"), ("group", "g"), ("timestamp", "-1"), ("isForce", "true")],
        ),
        (
            C::CloneGroupOffset,
            &[("srcGroup", "g"), ("destGroup", "h"), ("topic", "T"), ("offline", "true")],
        ),
        (C::DeleteSubscriptionGroup, &[("groupName", "g"), ("cleanOffset", "true")]),
        (C::DeleteTopicInBroker, TOPIC_FIELDS),
        (C::DeleteTopicInBroker, &[("topic", "of batches")]),
        (C::DeleteTopicInBroker, &[("topic", "compacted")]),
        (C::DeleteTopicInBroker, &[("topic", "nobody's")]),
    ]
};

fn broker() -> TestBroker {
    let test = TestBroker::with("enableConsumeQueueExt=true\n");
    let kinds = [("T", "", ""), ("of batches", "+queue.type", "BatchCQ")];
    for (name, attribute, value) in
        kinds.into_iter().chain([("compacted", "+cleanup.policy", "COMPACTION")])
    {
        let attributes = (!attribute.is_empty()).then(|| (attribute.to_owned(), value.to_owned()));
        test.create_topic(TopicConfig {
            attributes: attributes.into_iter().collect(),
            ..TopicConfig::new(name, 1, PERM_READ | PERM_WRITE)
        });
    }
    test.broker.queues().tell_store_topic_kinds();
    let group = skua_protocol::body::SubscriptionGroupConfig::new("g");
    test.broker.tables.groups.update(vec![group], &TableWriter::BROKER, test.now).expect("saved");
    test
}

#[test]
fn no_request_of_an_operator_fails_without_messages() {
    let mut failed = Vec::new();
    for (code, fields) in REQUESTS {
        // Each request is the broker's first.
        let test = broker();
        let mut given = ExtFields::new();
        for (name, value) in *fields {
            given.push(*name, *value);
        }
        let answer = test.raw(*code as i32, given, "");
        if answer.code != ResponseCode::Success as i32 {
            failed.push((*code, fields, answer.code, answer.remark));
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}
