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
fn a_request_about_too_many_locks_is_refused() {
    let (test, eve) = (TestBroker::new(), peer(8, "eve"));
    let queue = |id| json!({"topic": "None", "brokerName": "b", "queueId": id});
    let queues = Vec::from_iter((0..20_001).map(queue));
    let body = json!({"clientId": "c", "consumerGroup": "eve", "mqSet": queues});
    for code in [RequestCode::LockBatchMq, RequestCode::UnlockBatchMq] {
        let answer = ask(&test, &eve, with_body(code, &body));
        assert!(answer.remark.is_some_and(|it| it.contains("20001 queues")), "{code:?}");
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
fn a_topic_that_gets_fewer_queues_frees_no_room() {
    let fewer: MakeRequest =
        |_, user, nth| make_topic(&format!("{user}{}", nth / 2), [256, 1][nth % 2]);
    assert!(fill(&TestBroker::with(SMALL), &peer(1, "eve"), fewer).contains("gets no room"));
}

#[test]
fn light_queues_count_for_the_sender_that_makes_them() {
    let test = TestBroker::with(&format!("{SMALL}enableLmq=true\nenableMultiDispatch=true"));
    let send: MakeRequest = |test, user, nth| {
        let queues = Vec::from_iter((0..100).map(|id| format!("%LMQ%{user}{nth}-{id:0200}")));
        let properties = format!("INNER_MULTI_DISPATCH\u{1}{}", queues.join(","));
        Command::request(&test.message("T", 0, &properties)).with_body("x")
    };
    let eve = peer(1, "eve");
    assert!(fill(&test, &eve, send).contains("are of User:eve"));
    assert_eq!(ask(&test, &eve, send(&test, "eve", 0)).code, 0, "queues that exist");
    assert_eq!(ask(&test, &peer(2, "ann"), send(&test, "ann", 0)).code, 0);
    let reply = Command { code: RequestCode::SendReplyMessage as i32, ..send(&test, "more", 0) };
    let end = test.store.appended();
    ask(&test, &eve, reply);
    assert_eq!(test.store.appended(), end, "a reply counts, too");
    let direct: MakeRequest = |test, user, nth| {
        Command::request(&test.message(&format!("%LMQ%{user}{nth}"), 0, "")).with_body("x")
    };
    assert!(fill(&test, &eve, direct).contains("are of User:eve"));
}

#[test]
fn the_deletions_of_lite_topics_count_for_the_sender_that_made_them() {
    let test = TestBroker::with(&format!("{SMALL}enableLmq=true\nenableMultiDispatch=true"));
    let (eve, mut parent) = (peer(1, "eve"), make_topic("T", 1));
    parent.fields.set("attributes", "+message.type=LITE");
    assert_eq!(ask(&test, &eve, parent).code, 0);
    for nth in 0..500 {
        let properties = format!("__LITE_TOPIC\u{1}{nth:060}");
        let send = Command::request(&test.message("T", 0, &properties)).with_body("x");
        assert_eq!(ask(&test, &eve, send).code, 0);
    }
    let delete = Command::request(&DeleteTopicInBroker { topic: "T".into() });
    assert_eq!(ask(&test, &peer(2, "ann"), delete).code, 0);
    // The refusal names the bytes of its sender.
    let topics = (0..20).map(|nth| json!({"topicName": format!("W{nth}"), "readQueueNums": 4096}));
    let list = json!({ "topicConfigList": Vec::from_iter(topics) });
    let refusal = ask(&test, &eve, with_body(RequestCode::UpdateAndCreateTopicList, &list)).remark;
    let refusal = refusal.expect("a reason");
    let own = refusal.rsplit(", and ").next().and_then(|it| it.split(' ').next()?.parse().ok());
    assert!(own > Some(500 * 500), "{refusal}");
}

#[test]
fn the_delayed_messages_of_a_deleted_topic_load_only_one_queue() {
    let (mut test, eve) = (TestBroker::with(SMALL), peer(1, "eve"));
    assert_eq!(ask(&test, &eve, make_topic("T", 8)).code, 0);
    (0..8).for_each(|queue| assert_eq!(test.send("T", queue, "DELAY\u{1}1", "x").code, 0));
    let delete = Command::request(&DeleteTopicInBroker { topic: "T".into() });
    assert_eq!(ask(&test, &eve, delete).code, 0);
    test.run_after(2000);
    test.dispatch();
    assert_eq!((test.stored("T", 0).len(), test.store.queue_ids("T").len()), (8, 1));
}

#[test]
fn the_files_of_queues_count_against_the_disk() {
    let test = TestBroker::new();
    test.store.files_due(test.now);
    let widest: MakeRequest = |_, user, nth| make_topic(&format!("{user}{nth}"), 4096);
    assert!(fill(&test, &peer(1, "eve"), widest).contains("the files of queues"));
    assert_eq!(ask(&test, &peer(2, "ann"), widest(&test, "ann", 0)).code, 0);
}

#[test]
fn the_topics_of_a_tenant_always_fit_into_a_registration() {
    let (test, eve) = (TestBroker::new(), peer(1, "eve"));
    let long: MakeRequest = |_, user, nth| {
        let mut topic = make_topic(&format!("{user}{nth}"), 1);
        topic.fields.set("attributes", format!("+brokers={}", "\u{3}".repeat(4096)));
        topic
    };
    assert!(fill(&test, &eve, long).contains("the registration of this broker"));
    assert!(test.broker.registration().body.len() < skua_protocol::frame::FRAME_LEN_MAX);
    assert_eq!(ask(&test, &peer(2, "ann"), long(&test, "ann", 0)).code, 0);
}

#[test]
fn the_topics_of_a_tenant_fit_into_the_smallest_name_server() {
    use skua_protocol::body::RegisterBrokerBody;
    let memory = skua_protocol::memory::MemoryBudget(0).name_server_body();
    let shapes: [MakeRequest; 3] = [
        |_, user, nth| make_topic(&format!("{user}{nth:0120}"), 1),
        |_, user, nth| {
            let mut topic = make_topic(&format!("{}{nth:x}", &user[..1]), 1);
            topic.fields.set("attributes", "+message.type=FIFO");
            topic
        },
        |_, user, nth| {
            let mut topic = make_topic(&format!("{user}{nth}"), 1);
            topic.fields.set("attributes", format!("+brokers={}", "\u{3}".repeat(4096)));
            topic
        },
    ];
    for shape in shapes {
        let test = TestBroker::new();
        test.broker.set_name_server_memory(memory as u64);
        assert!(fill(&test, &peer(1, "eve"), shape).contains("give the name servers more memory"));
        assert_eq!(ask(&test, &peer(2, "ann"), shape(&test, "ann", 0)).code, 0);
        let body = test.broker.registration().body;
        RegisterBrokerBody::decode_within(&body, skua_protocol::command::VERSION, memory)
            .expect("fits");
    }
}

#[test]
fn the_retry_topic_of_a_light_group_with_a_blank_does_not_spoil_the_registration() {
    use skua_protocol::body::RegisterBrokerBody;
    let test = TestBroker::with("enableLmq=true\ncompressedRegister=true");
    let consumers = json!([{"groupName": "%LMQ%G a", "subscriptionDataSet": [{"topic": "T"}]}]);
    let heartbeat = json!({"clientID": "c", "consumerDataSet": consumers});
    ask(&test, &peer(1, "eve"), with_body(RequestCode::HeartBeat, &heartbeat));
    assert!(!test.broker.tables.topics.contains("%RETRY%%LMQ%G a"));
    test.create_topic(TopicConfig::new("of an earlier release", 1, 6));
    let body = test.broker.registration().body;
    RegisterBrokerBody::decode(&body, skua_protocol::command::VERSION).expect("readable");
}

#[test]
fn a_deletion_loads_no_queue_for_retry_topics_that_do_not_exist() {
    let (test, eve) = (TestBroker::with(SMALL), peer(1, "eve"));
    assert_eq!(ask(&test, &eve, make_topic("T", 1)).code, 0);
    let key = crate::group_queue::GroupQueue { topic: "T", group: "g", queue: 0 };
    test.broker.tables.offsets.commit_own(key, 0, test.broker.clock.now());
    assert_eq!(
        ask(&test, &eve, Command::request(&DeleteTopicInBroker { topic: "T".into() })).code,
        0
    );
    assert_eq!(["%RETRY%g_T", "%RETRY%g+T"].map(|name| test.store.queue_ids(name).len()), [0, 0]);
}

#[test]
fn the_first_user_is_not_deleted_while_the_file_would_bring_it_back() {
    let test = TestBroker::with(SMALL);
    let delete = skua_protocol::request::AuthDeleteUser { username: Some("admin".into()) };
    let answer = ask(&test, &peer(1, "ann"), Command::request(&delete));
    assert!(answer.remark.is_some_and(|it| it.contains("initAuthenticationUser")));
}

#[test]
fn pops_of_lite_topics_count_until_they_are_acknowledged() {
    let test = TestBroker::with(&format!("{SMALL}enableLmq=true\nenableMultiDispatch=true"));
    let eve = peer(1, "eve");
    let mut parent = make_topic("T", 1);
    parent.fields.set("attributes", "+message.type=LITE");
    assert_eq!(ask(&test, &eve, parent).code, 0);
    let lites = Vec::from_iter((0..32).map(|nth| nth.to_string()));
    for lite in &lites {
        let send = test.message("T", 0, &format!("__LITE_TOPIC\u{1}{lite}"));
        assert_eq!(ask(&test, &eve, Command::request(&send).with_body("x")).code, 0);
    }
    test.dispatch();
    let call = |code, fields: &str, body: serde_json::Value| {
        let fields = fields.split('&').filter_map(|it| it.split_once('=')).collect();
        ask(&test, &eve, Command::raw_request(code, fields).with_body(json::to_vec(&body)))
    };
    let pop = |nth| {
        let (group, now) = (format!("g{nth}"), test.broker.clock.now().0);
        let config = json!({"groupName": group, "attributes": {"+lite.bind.topic": "T"}});
        assert_eq!(call(RequestCode::UpdateAndCreateSubscriptionGroup, "", config).code, 0);
        let wanted = json!({
            "action": "PARTIAL_ADD", "clientId": "c", "group": group, "topic": "T",
            "liteTopicSet": lites, "offsetOption": {"type": "POLICY", "value": 1},
        });
        let body = json!({"subscriptionSet": [wanted]});
        assert_eq!(call(RequestCode::LiteSubscriptionCtl, "", body).code, 0);
        let fields = format!(
            "clientId=c&consumerGroup={group}&topic=T&maxMsgNum=32&invisibleTime=60000&\
             pollTime=0&bornTime={now}&attemptId={nth:01024}"
        );
        call(RequestCode::PopLiteMessage, &fields, json!({}))
    };
    let time = pop(0).fields.get("popTime").expect("messages").to_owned();
    let refusal = (1..100).map(pop).find(|it| it.code != 0).expect("the pops have a limit");
    assert!(refusal.remark.as_deref().is_some_and(|it| it.contains("User:eve")), "{refusal:?}");
    for lite in &lites {
        let fields = format!(
            "consumerGroup=g0&topic=T&queueId=0&offset=0&liteTopic={lite}&\
             extraInfo=0 {time} 60000 999 0 b 0 0"
        );
        assert_eq!(call(RequestCode::AckMessage, &fields, json!({})).code, 0);
    }
    assert_eq!(pop(100).code, 0);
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

#[test]
fn a_user_is_not_deleted_while_each_start_would_copy_it_from_the_old_lists() {
    let (test, mut lists) = (TestBroker::with(SMALL), skua_acl::plain::PlainAcl::default());
    lists.add("accounts: [{accessKey: somebody, secretKey: 12345678}]").expect("valid");
    assert_eq!(test.broker.migrate_users(&lists).expect("saved"), 1);
    let delete = skua_protocol::request::AuthDeleteUser { username: Some("somebody".into()) };
    let answer = ask(&test, &peer(1, "admin"), Command::request(&delete));
    assert!(answer.remark.is_some_and(|it| it.contains("migrateAuthFromV1Enabled")));
}

#[test]
fn a_request_mode_ends_with_its_topic_and_its_group() {
    use skua_protocol::request::{DeleteSubscriptionGroup, DeleteTopicInBroker};

    let (master, mut slave) = (TestBroker::new(), TestBroker::with("brokerRole=SLAVE\nbrokerId=1"));
    master.send("T", 0, "", "x");
    let mode = json!({"topic": "T", "consumerGroup": "G", "mode": "POP"});
    let (topic, group_name) = ("T".into(), "G".into());
    for (request, is_kept) in [
        (with_body(RequestCode::SetMessageRequestMode, &mode), true),
        (Command::request(&DeleteTopicInBroker { topic }), true),
        (Command::request(&DeleteSubscriptionGroup { group_name, ..<_>::default() }), false),
    ] {
        assert_eq!(master.call(request).code, 0);
        master.settle_tables();
        slave.copy_log(&master);
        slave.run_after(LINGER_MS);
        let modes = [&master, &slave].map(|it| it.broker.tables.modes.get("T", "G").is_some());
        assert_eq!(modes, [is_kept; 2]);
    }
}

#[test]
fn the_longest_entries_of_all_tables_fit_into_one_record() {
    let test = TestBroker::new();
    let mapping = |queues: usize| {
        let items =
            (0..queues).map(|id| (id.to_string(), json!([{"bname": test.broker.identity.name}])));
        let body = json!({"topic": "M", "bname": test.broker.identity.name, "hostedQueues": serde_json::Map::from_iter(items)});
        let mut request = with_body(RequestCode::UpdateAndCreateStaticTopic, &body);
        request.fields = make_topic("M", 1).fields;
        request.fields.set("force", "true");
        test.call(request).code == 0
    };
    let forbids = |nth: &usize| {
        let (group, topic) = ("G".into(), format!("{nth:0127}").into());
        test.request(&UpdateAndGetGroupForbidden { group, topic, readable: Some(false) }).code == 0
    };
    let data = json!([{"topic": "M", "expression": "x".repeat(30_000)}]);
    let group = json!({"groupName": "G", "subscriptionDataSet": data});
    assert_eq!(test.call(with_body(RequestCode::UpdateAndCreateSubscriptionGroup, &group)).code, 0);
    assert!((0..4096).step_by(32).rev().any(mapping) && (0..).take_while(forbids).count() > 100);

    let tables = &test.broker.tables;
    tables.entry_names().into_iter().for_each(|entry| tables.note_entry(entry));
    while tables.has_changes() {
        // The other half is for a topic, a user and the short entries.
        let len = json::to_vec(&tables.take_changes(0, 0)).len() as u64;
        assert!(len <= test.store.commit_log_file_size() / 2, "{len}");
    }
}
