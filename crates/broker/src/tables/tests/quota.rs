//! One tenant fills a table in each way that a request can, and others go on.

use std::sync::Arc;

use serde_json::json;
use skua_protocol::request::{GetSubscriptionGroupConfig, UpdateAndGetGroupForbidden};
use skua_protocol::service::Peer;

use super::*;
use crate::test_peer::TestPeer;

const SMALL: &str = r#"memoryLimitMiB=64
initAuthenticationUser={"username":"admin","password":"one"}
"#;

type MakeRequest = fn(&TestBroker, &str, usize) -> Command;

fn peer(id: u64, user: &str) -> Arc<TestPeer> {
    let peer = TestPeer::new(id);
    peer.signed_by(user);
    peer
}

fn with_body(code: RequestCode, body: &serde_json::Value) -> Command {
    Command::raw_request(code, ExtFields::new()).with_body(json::to_vec(body))
}

fn locks(_: &TestBroker, user: &str, nth: usize) -> Command {
    let queue = |id| json!({"topic": "None", "brokerName": "b", "queueId": nth * 20 + id});
    let queues = Vec::from_iter((0..20).map(queue));
    let body = json!({"clientId": "c".repeat(1024), "consumerGroup": user, "mqSet": queues});
    with_body(RequestCode::LockBatchMq, &body)
}

fn wide_topic(_: &TestBroker, user: &str, nth: usize) -> Command {
    make_topic(&format!("{user}{nth}"), 256)
}

/// Each way to add entries, by a user and a number.
const WAYS: [(&str, MakeRequest); 7] = [
    ("locks", locks),
    ("topics", wide_topic),
    ("first sends", |test, user, nth| {
        Command::request(&test.message(&format!("{user}{nth}"), 0, "")).with_body("x")
    }),
    ("first use of groups", |_, user, nth| {
        Command::request(&GetSubscriptionGroupConfig { group: format!("{user}{nth:0110}").into() })
    }),
    ("groups", |_, user, nth| {
        let topics = Vec::from_iter((0..100).map(|id| json!({"topic": format!("{id:0100}")})));
        let body = json!({"groupName": format!("{user}{nth}"), "subscriptionDataSet": topics});
        with_body(RequestCode::UpdateAndCreateSubscriptionGroup, &body)
    }),
    ("forbidden topics", |_, user, nth| {
        let (group, topic) = (format!("{user}{nth:0110}").into(), "t".repeat(127).into());
        Command::request(&UpdateAndGetGroupForbidden { group, topic, readable: Some(false) })
    }),
    ("deletions", |_, user, nth| {
        let topics = Vec::from_iter((0..100).map(|id| format!("{user}{nth}-{id:0240}")));
        with_body(RequestCode::DeleteTopicInBrokerList, &json!({"topicList": topics}))
    }),
];

fn ask(test: &TestBroker, peer: &Arc<TestPeer>, request: Command) -> Command {
    test.start(peer, request).ok().expect("nothing waits")
}

/// Returns the refusal.
fn fill(test: &TestBroker, peer: &Arc<TestPeer>, request: MakeRequest) -> String {
    let mut answers = (0..20_000).map(|nth| ask(test, peer, request(test, "eve", nth)));
    let refusal = answers.find(|answer| answer.code != 0).expect("the table has a limit");
    refusal.remark.as_deref().unwrap_or_default().to_owned()
}

#[test]
fn a_tenant_gets_only_its_share_of_each_table() {
    for (way, request) in WAYS {
        let test = TestBroker::with(SMALL);
        let refusal = fill(&test, &peer(1, "eve"), request);
        assert!(
            refusal.contains("are of User:eve") && refusal.contains("memory"),
            "{way}: {refusal}"
        );
        for (id, user) in [(2, "ann"), (3, "admin")] {
            let answer = ask(&test, &peer(id, user), request(&test, user, 0));
            assert_eq!(answer.code, 0, "{way}: {:?}", answer.remark);
        }
        test.settle_tables();
        let percent = |test: &TestBroker| test.broker.tables.quota.percent_taken(&test.store);
        let before = percent(&test);
        assert!((80..100).contains(&before), "{way}: {before}");
        // A broker without replicas frees all locks at its start.
        if way != "locks" {
            assert_eq!(percent(&test.restart()), before, "{way}: the log has the sizes");
        }
    }
}

#[test]
fn full_tables_stop_no_consumer_and_a_deletion_makes_room() {
    let (test, eve) = (TestBroker::with(SMALL), peer(1, "eve"));
    fill(&test, &eve, wide_topic);
    assert_eq!(ask(&test, &eve, locks(&test, "eve", 0)).code, 0);
    assert_eq!(ask(&test, &eve, make_topic("eve0", 8)).code, 0, "a change that takes no room");
    let delete = Command::request(&DeleteTopicInBroker { topic: "eve1".into() });
    assert_eq!(ask(&test, &eve, delete).code, 0);
    assert_eq!(ask(&test, &eve, wide_topic(&test, "new", 0)).code, 0);
}

#[test]
fn an_entry_that_would_not_fit_into_a_file_of_the_log_is_refused() {
    let (test, admin) = (TestBroker::with(SMALL), peer(1, "admin"));
    let forbid: MakeRequest = |_, _, nth| {
        let (group, topic) = ("g".into(), format!("{nth:0127}").into());
        Command::request(&UpdateAndGetGroupForbidden { group, topic, readable: Some(false) })
    };
    assert!(fill(&test, &admin, forbid).contains("the limit for one entry"));
    assert_eq!(ask(&test, &admin, make_topic("T", 1)).code, 0);
}
