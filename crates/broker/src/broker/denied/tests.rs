use std::sync::Arc;

use skua_acl::{User, UserType};
use skua_protocol::body::{
    AclInfo, HeartbeatData, PolicyEntryInfo, PolicyInfo, ProducerData, TopicConfig,
};
use skua_protocol::header::ExtFields;
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::properties::Properties;
use skua_protocol::record::NewRecord;
use skua_protocol::request::{
    ConsumeMessageDirectly, ConsumerSendMsgBack, EndTransaction, Request, ResumeCheckHalfMessage,
    SendMessageResponse, TRANSACTION_ROLLBACK, ViewMessageById,
};
use skua_protocol::{QueueId, ResponseCode, json};

use super::*;
use crate::test_broker::TestBroker;
use crate::test_peer::TestPeer;

const HALF: &str = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}UNIQ_KEY\u{1}0A\u{2}";

/// A broker that checks users. `alice` may use the topic `Victim`, and `mallory` the topic `Mine`.
fn tenants(conf: &str) -> TestBroker {
    let checks = "authenticationEnabled=true\nauthorizationEnabled=true\n";
    let test = TestBroker::with(&format!("{checks}{conf}"));
    for (user, topic, group) in [("alice", "Victim", "VictimG"), ("mallory", "Mine", "MineG")] {
        let rule = |resource: String| PolicyEntryInfo {
            actions: ["Pub", "Sub", "Get", "Update"].map(str::to_owned).to_vec(),
            decision: Some("Allow".into()),
            resource: Some(resource),
            source_ips: vec![],
        };
        let entries = vec![rule(format!("Topic:{topic}")), rule(format!("Group:{group}"))];
        let acl =
            AclInfo { policies: vec![PolicyInfo { entries, policy_type: None }], subject: None };
        let change = |acl_table: &skua_acl::AclTable| {
            let acl_table =
                acl_table.clone().with_user(User::new(user, "secret", UserType::Normal));
            acl_table.put_acl(Some(&format!("User:{user}")), &acl)
        };
        test.broker.tables.users.change(change).expect("saved");
        test.create_topic(TopicConfig::new(topic, 1, 6));
    }
    test
}

fn by(user: &str, header: &impl Request) -> Command {
    let mut request = Command::request(header);
    request.fields.set(ACCESS_KEY, user);
    request
}

fn sent(test: &TestBroker, topic: &str, properties: &str) -> SendMessageResponse {
    let answer = test.send(topic, 0, properties, "secret");
    assert_eq!(answer.code, ResponseCode::Success as i32, "{answer:?}");
    answer.header().expect("an answer to a send")
}

fn position(sent: &SendMessageResponse) -> i64 {
    parse_offset_id(&sent.msg_id).expect("an id").1.0 as i64
}

#[test]
fn a_message_found_by_its_offset_needs_the_right_to_its_real_topic() {
    let test = tenants("");
    let no_permission = ResponseCode::NoPermission as i32;
    for properties in ["", "DELAY\u{1}5\u{2}", "TIMER_DELAY_SEC\u{1}60\u{2}", HALF] {
        let (victims, own) = (sent(&test, "Victim", properties), sent(&test, "Mine", properties));
        let view = |user, offset, topic: Option<&str>| {
            let topic = topic.map(Into::into);
            test.call(by(user, &ViewMessageById { topic, offset })).code
        };
        for named in [None, Some("Mine")] {
            assert_eq!(view("mallory", position(&victims), named), no_permission, "{properties}");
            assert_eq!(view("mallory", position(&own), named), 0, "{properties}");
        }
        assert_eq!(view("alice", position(&victims), None), 0, "{properties}");
    }

    let (plain, half) = (sent(&test, "Victim", ""), sent(&test, "Victim", HALF));
    let back = ConsumerSendMsgBack {
        offset: position(&plain),
        group: "MineG".into(),
        delay_level: -1,
        ..ConsumerSendMsgBack::default()
    };
    let directly = ConsumeMessageDirectly {
        consumer_group: "MineG".into(),
        client_id: Some("client-1".into()),
        msg_id: Some(plain.msg_id.clone()),
        ..ConsumeMessageDirectly::default()
    };
    let end = EndTransaction {
        producer_group: "PG".into(),
        tran_state_table_offset: half.queue_offset,
        commit_log_offset: position(&half),
        commit_or_rollback: TRANSACTION_ROLLBACK,
        ..EndTransaction::default()
    };
    let resume = ResumeCheckHalfMessage { msg_id: Some(half.msg_id.clone()), topic: None };
    let by_mallory = [
        by("mallory", &back),
        by("mallory", &directly),
        by("mallory", &end),
        by("mallory", &resume),
    ];
    for request in by_mallory {
        let code = request.code;
        let answer = test.call(request);
        assert_eq!(answer.code, no_permission, "{code}: {answer:?}");
        let told = answer.remark.expect("a reason");
        assert!(
            told.starts_with("User:mallory has no permission to access Topic:Victim"),
            "{told}"
        );
    }
    assert_eq!(test.call(by("alice", &end)).code, 0);
}

#[test]
fn a_message_is_no_half_message_because_its_sender_says_so() {
    let test = tenants("");
    let properties = format!("{HALF}REAL_TOPIC\u{1}Victim\u{2}REAL_QID\u{1}0\u{2}");
    let host = test.broker.identity.store_host;
    test.append(&NewRecord {
        topic: "Mine",
        queue_id: QueueId(0),
        flag: 0,
        sys_flag: 0,
        born_timestamp: test.now,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"forged",
        properties: properties.as_bytes(),
    });
    let message = test.stored("Mine", 0).remove(0);
    let resume =
        ResumeCheckHalfMessage { msg_id: Some(message.offset_id().as_str().into()), topic: None };
    assert_ne!(test.call(by("mallory", &resume)).code, 0);
}

fn join(test: &TestBroker, peer: &Arc<TestPeer>, user: &str, client: &str) {
    let heartbeat = HeartbeatData {
        client_id: client.to_owned(),
        producer_data_set: vec![ProducerData { group_name: "PG".to_owned() }],
        ..HeartbeatData::default()
    };
    let fields = ExtFields::from_iter([(ACCESS_KEY, user)]);
    let request = Command::raw_request(RequestCode::HeartBeat, fields);
    let answer = test.start(peer, request.with_body(json::to_vec(&heartbeat)));
    assert_eq!(answer.unwrap_or_else(|_| panic!("it waits")).code, 0);
}

#[test]
fn producers_are_asked_about_transactions_of_topics_that_they_may_publish_to() {
    let mut test = tenants("");
    let stranger = TestPeer::new(2);
    join(&test, &stranger, "mallory", "stranger");
    let ask = |test: &mut TestBroker| {
        for _ in 0..2 {
            test.run_after(30_000);
            test.dispatch();
        }
        (test.peer.take_notified().len(), stranger.take_notified().len())
    };
    sent(&test, "Victim", HALF);
    assert_eq!(ask(&mut test), (0, 0), "nobody else is in the group");
    join(&test, &test.peer.clone(), "alice", "producer");
    assert!(matches!(ask(&mut test), (1.., 0)), "alice alone is asked");
}

#[test]
fn nobody_takes_the_replies_to_another_users_client() {
    let test = tenants("");
    let ids = |number| format!("REPLY_TO_CLIENT\u{1}client\u{2}CORRELATION_ID\u{1}{number}\u{2}");
    let receiver = |number| {
        let found = test.broker.producers.receiver_of(Properties::new(&ids(number)));
        found.map(|client| client.peer.id())
    };
    join(&test, &TestPeer::new(2), "mallory", "client");
    for (user, topic) in [("alice", "Victim"), ("mallory", "Mine")] {
        assert_eq!(test.call(by(user, &test.message(topic, 0, &ids(1))).with_body("?")).code, 0);
    }
    assert_eq!(receiver(1), None, "mallory came first, but alice has asked");
    for connection in [TestPeer::new(3), TestPeer::new(4)] {
        join(&test, &connection, "alice", "client");
        assert_eq!(receiver(1), Some(connection.id()), "her newest connection");
    }
    assert_eq!(receiver(2), None, "the request went to another broker, and two users have the id");
}

#[test]
fn only_brokers_relay_and_only_to_the_user_who_has_asked() {
    use skua_protocol::request::{PushReplyMessageToClient, RelayToProducer};

    let test = tenants(
        r#"innerClientAuthenticationCredentials={"accessKey":"brokers","secretKey":"their-own"}"#,
    );
    let alice = TestPeer::new(2);
    join(&test, &alice, "alice", "client");
    let properties = Some("REPLY_TO_CLIENT\u{1}client\u{2}".into());
    let reply = Command::request(&PushReplyMessageToClient { properties, ..Default::default() });
    let other = Command::request(&ConsumeMessageDirectly::default());
    for (sender, call, user, calls) in [
        ("mallory", &reply, Some("alice"), 0),
        ("brokers", &other, Some("alice"), 0),
        ("brokers", &reply, Some("bob"), 0),
        ("brokers", &reply, None, 0),
        ("brokers", &reply, Some("alice"), 1),
    ] {
        let mut body = bytes::BytesMut::new();
        skua_protocol::frame::encode(call, &mut body);
        let relay = by(sender, &RelayToProducer { user: user.map(Into::into) }).with_body(body);
        drop(test.start(&test.peer, relay));
        assert_eq!(alice.take_called().len(), calls, "{sender} for {user:?}");
    }
}

#[test]
fn a_message_is_dispatched_to_queues_that_its_sender_may_publish_to() {
    let test = tenants("enableLmq=true\nenableMultiDispatch=true\n");
    let send = |queues: &str| {
        let properties = format!("INNER_MULTI_DISPATCH\u{1}{queues}\u{2}");
        test.call(by("mallory", &test.message("Mine", 0, &properties)).with_body("x")).code
    };
    assert_eq!(send("Mine"), 0);
    for queues in ["Victim", "Mine,%LMQ%$Victim$lite"] {
        assert_eq!(send(queues), ResponseCode::NoPermission as i32, "{queues}");
    }
}

#[test]
fn refusals_that_depend_on_the_content_are_in_the_audit_log() {
    use skua_protocol::request::{AuthCreateUser, RelayToProducer, UpdateBrokerConfig};

    let test = tenants(
        "enableMultiDispatch=true\nauthorizationWhitelist=3001\nauthenticationWhitelist=3001\n",
    );
    let further = test.message("Mine", 0, "INNER_MULTI_DISPATCH\u{1}Victim\u{2}");
    let create = AuthCreateUser { username: Some("root".into()) };
    for request in [
        by("mallory", &further).with_body("x"),
        by("mallory", &create).with_body(r#"{"password":"x","userType":"Super"}"#),
        by("mallory", &UpdateBrokerConfig {}).with_body("authorizationEnabled=false"),
        by("mallory", &RelayToProducer { user: None }),
    ] {
        let (name, answer) = (name_of(&request), test.call(request));
        let entries = test.broker.authorizer.denials.take_audited(test.now);
        let [entry] = &entries[..] else { panic!("{name}: {answer:?}, {entries:?}") };
        assert_eq!((&*entry.user, &*entry.target), ("mallory", name));
    }
}
