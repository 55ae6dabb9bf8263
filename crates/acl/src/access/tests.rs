use skua_protocol::header::ExtFields;
use skua_protocol::record::NewRecord;
use skua_protocol::{Millis, QueueId};

use super::*;

fn wants(code: RequestCode, fields: &[(&'static str, &'static str)], body: &str) -> Vec<String> {
    let fields = fields.iter().copied().collect::<ExtFields>();
    let request = Command::raw_request(code, fields).with_body(body.to_owned());
    let wanted = accesses(&request, "C").expect("readable");
    let show = |access: &ResourceAccess| {
        let actions: Vec<_> = access.actions.iter().map(|action| action.name()).collect();
        format!("{} {}", access.resource(), actions.join(","))
    };
    wanted.iter().map(show).collect()
}

#[test]
fn sends_need_the_topic_and_sends_to_retry_topics_the_group() {
    use RequestCode::{SendBatchMessage, SendMessage, SendMessageV2};
    assert_eq!(wants(SendMessage, &[("topic", "t")], ""), ["Topic:t Pub"]);
    for code in [SendMessageV2, SendBatchMessage] {
        assert_eq!(wants(code, &[("b", "t"), ("a", "p")], ""), ["Topic:t Pub"]);
        // The group of the topic counts, not the group that the sender names.
        assert_eq!(wants(code, &[("a", "mine"), ("b", "%RETRY%g")], ""), ["Group:g Sub"]);
        assert_eq!(wants(code, &[("topic", "mine")], ""), ["Topic:null Pub"]);
    }
}

#[test]
fn replies_need_their_topic_unless_it_is_the_clusters_own() {
    use RequestCode::{SendReplyMessage, SendReplyMessageV2};
    assert_eq!(wants(SendReplyMessage, &[("topic", "t")], ""), ["Topic:t Pub"]);
    assert_eq!(wants(SendReplyMessageV2, &[("b", "t")], ""), ["Topic:t Pub"]);
    assert!(wants(SendReplyMessageV2, &[("b", "C_REPLY_TOPIC")], "").is_empty());
    let others = "D_REPLY_TOPIC";
    assert_eq!(wants(SendReplyMessageV2, &[("b", others)], ""), ["Topic:D_REPLY_TOPIC Pub"]);
}

#[test]
fn reads_need_topic_and_group() {
    use RequestCode::{LitePullMessage, PopMessage, PullMessage, QueryConsumerOffset};
    let fields = [("consumerGroup", "g"), ("topic", "t")];
    for code in [PullMessage, LitePullMessage] {
        assert_eq!(wants(code, &fields, ""), ["Topic:t Sub", "Group:g Sub"]);
        let own = [("consumerGroup", "g"), ("topic", "%RETRY%g")];
        assert_eq!(wants(code, &own, ""), ["Group:g Sub"]);
        let others = [("consumerGroup", "g"), ("topic", "%RETRY%h")];
        assert_eq!(wants(code, &others, ""), ["Group:h Sub", "Group:g Sub"]);
    }
    assert_eq!(wants(PopMessage, &fields, ""), ["Group:g Sub", "Topic:t Sub"]);
    assert_eq!(wants(QueryConsumerOffset, &fields, ""), ["Topic:t Sub,Get", "Group:g Sub,Get"]);
}

#[test]
fn acknowledgements_of_popped_retries_need_their_group_alone() {
    let ack =
        |topic| wants(RequestCode::AckMessage, &[("consumerGroup", "g"), ("topic", topic)], "");
    assert_eq!(ack("t"), ["Group:g Sub", "Topic:t Sub"]);
    assert_eq!(ack("%RETRY%g_t"), ["Group:g Sub"]);
    assert_eq!(ack("%RETRY%g+t"), ["Group:g Sub"]);
    assert_eq!(ack("%RETRY%h_t"), ["Group:g Sub", "Group:h_t Sub"]);
}

#[test]
fn what_stands_in_bodies_is_looked_at() {
    let heartbeat = r#"{"clientID":"c","consumerDataSet":[{"groupName":"g","subscriptionDataSet":
        [{"topic":"t"},{"topic":"%RETRY%g"}]}],"producerDataSet":[{"groupName":"p"}]}"#;
    assert_eq!(wants(RequestCode::HeartBeat, &[], heartbeat), ["Group:g Sub", "Topic:t Sub"]);
    let lock = r#"{"consumerGroup":"g","mqSet":[{"topic":"t","brokerName":"b","queueId":0},
        {"topic":"t","brokerName":"b","queueId":1}]}"#;
    assert_eq!(wants(RequestCode::LockBatchMq, &[], lock), ["Group:g Sub", "Topic:t Sub"]);
    let acks = r#"{"acks":[{"c":"g","t":"t"},{"consumerGroup":"h","topic":"t"}]}"#;
    assert_eq!(
        wants(RequestCode::BatchAckMessage, &[], acks),
        ["Group:g Sub", "Topic:t Sub", "Group:h Sub"]
    );
    let group = r#"{"groupName":"g"}"#;
    let code = RequestCode::UpdateAndCreateSubscriptionGroup;
    assert_eq!(wants(code, &[], group), ["Group:g Create,Update"]);
    for code in [RequestCode::HeartBeat, RequestCode::LockBatchMq, code] {
        let request = Command::raw_request(code, ExtFields::new()).with_body(&b"{"[..]);
        assert_eq!(accesses(&request, "C"), Err(UnparsableRequest::Body));
    }
}

#[test]
fn only_an_operator_changes_the_marker_of_a_drain() {
    use RequestCode::*;
    let one = r#"{"groupName":"CID_RMQ_SYS_DRAIN_1"}"#;
    let fields = [("groupName", "CID_RMQ_SYS_DRAIN_1"), ("group", "CID_RMQ_SYS_DRAIN_1")];
    let needs_cluster =
        |code, body: &str| wants(code, &fields, body).contains(&"Cluster:C Update".to_owned());
    let list = format!(r#"{{"groupConfigList":[{{"groupName":"g"}},{one}]}}"#);
    assert!(needs_cluster(UpdateAndCreateSubscriptionGroup, one));
    assert!(needs_cluster(UpdateAndCreateSubscriptionGroupList, &list));
    assert!(needs_cluster(DeleteSubscriptionGroup, ""));
    assert!(needs_cluster(
        DeleteSubscriptionGroupList,
        r#"{"groupNameList":["CID_RMQ_SYS_DRAIN_1"]}"#
    ));
    assert!(!needs_cluster(GetSubscriptionGroupConfig, ""));
}

#[test]
fn a_retry_topic_of_the_second_form_needs_the_right_on_its_group() {
    use RequestCode::{DeleteTopicInBroker, PopMessage, PullMessage, QueryMessage, SendMessage};
    for code in [DeleteTopicInBroker, PopMessage, PullMessage, QueryMessage, SendMessage] {
        let fields = [("topic", "%RETRY%G+T"), ("consumerGroup", "Other")].into_iter().collect();
        let wanted = accesses(&Command::raw_request(code, fields), "C").expect("readable");
        assert!(wanted.iter().any(|it| it.resource() == "Group:G"), "{code:?}");
    }
}

#[test]
fn no_right_allows_a_name_that_is_longer_than_all_valid_ones() {
    for start in ["T", "%LMQ%$T$", "%RETRY%G"] {
        let body = format!(r#"{{"topic":"{start}{}","consumerGroup":"G"}}"#, "x".repeat(2000));
        let request = Command::raw_request(RequestCode::QueryAssignment, ExtFields::new());
        let wanted = accesses(&request.with_body(body), "C");
        assert!(matches!(wanted, Err(UnparsableRequest::LongName(_))), "{start}");
    }
}

#[test]
fn a_request_that_does_not_name_what_it_is_about_is_refused() {
    let ask = |code, fields: &[(&'static str, &'static str)]| {
        let fields = fields.iter().copied().collect::<ExtFields>();
        accesses(&Command::raw_request(code, fields), "C")
    };
    use RequestCode::{ConsumerSendMsgBack, DeleteTopicInBroker, EndTransaction, QueryMessage};
    for (code, field) in
        [(QueryMessage, "topic"), (DeleteTopicInBroker, "topic"), (ConsumerSendMsgBack, "group")]
    {
        assert_eq!(ask(code, &[("key", "k")]), Err(UnparsableRequest::Missing(field)));
    }
    // The half message contains the topic.
    assert_eq!(ask(EndTransaction, &[("topic", " ")]), Ok(vec![]));
    assert_eq!(ask(EndTransaction, &[("topic", "RMQ_SYS_TRANS_HALF_TOPIC")]), Ok(vec![]));
}

#[test]
fn a_lite_topic_needs_the_right_to_its_parent() {
    let fields = [("consumerGroup", "g"), ("topic", "%LMQ%$Parent$lite")];
    assert_eq!(wants(RequestCode::PullMessage, &fields, ""), ["Topic:Parent Sub", "Group:g Sub"]);
    let bound = r#"{"groupName":"g","attributes":{"+lite.bind.topic":"Parent"}}"#;
    let code = RequestCode::UpdateAndCreateSubscriptionGroup;
    assert_eq!(wants(code, &[], bound), ["Group:g Create,Update", "Topic:Parent Sub"]);
}

#[test]
fn the_broker_itself_is_its_cluster() {
    assert_eq!(wants(RequestCode::UpdateBrokerConfig, &[], ""), ["Cluster:C Update"]);
    assert_eq!(wants(RequestCode::AuthListUser, &[], ""), ["Cluster:C Get"]);
    assert!(wants(RequestCode::GetBrokerConfig, &[], "").is_empty());
}

#[test]
fn several_names_in_one_field_are_several_wishes() {
    let fields = [("filterGroups", "a,b"), ("compareGroup", "c"), ("topic", "t")];
    assert_eq!(
        wants(RequestCode::QueryCorrectionOffset, &fields, ""),
        ["Group:a Get", "Group:b Get", "Group:c Get", "Topic:t Get"]
    );
}

/// This would take hours if each name were compared with all earlier ones.
#[test]
fn bodies_with_thousands_of_names_are_read_at_once() {
    let names = 0..20_000;
    let queues: Vec<String> = names.clone().map(|n| format!(r#"{{"topic":"t{n}"}}"#)).collect();
    let lock = format!(r#"{{"consumerGroup":"g","mqSet":[{}]}}"#, queues.join(","));
    assert_eq!(wants(RequestCode::LockBatchMq, &[], &lock).len(), 20_001);
    let acks: Vec<String> = names.map(|n| format!(r#"{{"c":"g{n}","t":"t{n}"}}"#)).collect();
    let acks = format!(r#"{{"acks":[{}]}}"#, acks.join(","));
    assert_eq!(wants(RequestCode::BatchAckMessage, &[], &acks).len(), 40_000);
}

#[test]
fn deleting_a_list_needs_the_right_for_every_name() {
    for (code, body, resources) in [
        (
            RequestCode::DeleteTopicInBrokerList,
            r#"{"topicList":["%RETRY%g","T"]}"#,
            ["Group:g", "Topic:T"],
        ),
        (
            RequestCode::DeleteSubscriptionGroupList,
            r#"{"groupNameList":["g","h"]}"#,
            ["Group:g", "Group:h"],
        ),
    ] {
        let request = Command::raw_request(code, Default::default()).with_body(body);
        let wanted = accesses(&request, "C").expect("readable");
        assert_eq!(wanted.iter().map(ResourceAccess::resource).collect::<Vec<_>>(), resources);
        assert!(wanted.iter().all(|access| access.actions == [Action::Delete]));
    }
}

#[test]
fn a_retry_of_a_pop_needs_its_group_and_its_first_topic() {
    let wanted = |topic: &str, group: &str| {
        let properties = format!("ORIGIN_GROUP\u{1}{group}\u{2}RETRY_TOPIC\u{1}Older\u{2}");
        let own = NewRecord::own(topic, QueueId(0), ([127, 0, 0, 1], 1).into(), Millis(0));
        let mut bytes = Vec::new();
        NewRecord { properties: properties.as_bytes(), ..own }.encode(&mut bytes).expect("small");
        let record = Record::parse(&bytes).expect("a whole record");
        let wanted = of_record(RequestCode::ConsumerSendMsgBack as i32, &record);
        wanted.iter().map(ResourceAccess::resource).collect::<Vec<_>>()
    };
    for topic in ["%RETRY%G_T", "%RETRY%G+T"] {
        assert_eq!(wanted(topic, "G"), ["Topic:T", "Group:G"]);
    }
    // The name of this topic does not belong to the group of the record.
    assert_eq!(wanted("%RETRY%GG_T", "G"), ["Group:GG_T", "Group:G", "Topic:Older"]);
    assert_eq!(wanted("T", "G"), ["Topic:T"]);
}
