//! Skua with the servers of RocketMQ 4.9.8: pairs, name servers, stores, DLedger and `plain_acl.yml`.
//! Each test checks several subjects, so that few JVMs start.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use skua_interop::{
    Broker, Client, Driver, Host, Kind, Namesrv, Scene, Tuning, check, free_port, mqadmin, skua,
    wait_until, wire,
};

use super::access::{as_user, send_fields, signed};

const LIMIT: Duration = Duration::from_secs(120);
const COMMON: [&str; 8] = [
    "brokerIP2=127.0.0.1",
    "mappedFileSizeCommitLog=262144",
    // Level 2 is longer than a stop.
    "messageDelayLevel=1s 8s",
    "transactionTimeOut=1000",
    "transactionCheckInterval=1000",
    "transactionCheckMax=200",
    // A JVM is slow just after its start.
    "waitTimeMillsInSendQueue=20000",
    "pauseAfterLossMillis=0",
];

fn launch(scene: &Scene, kind: Kind, folder: &str, namesrv: &str, own: &[&'static str]) -> Broker {
    let tuning = Tuning { settings: [&COMMON[..], own].concat(), java_options: None };
    Broker::start_tuned(scene, kind, folder, namesrv, tuning)
}

/// Runs a tool of Skua in the folder of the test, and checks its exit status and its output.
#[track_caller]
fn tool(scene: &Scene, namesrv: &str, line: &str, status: i32, expected: &[&str]) -> String {
    let mut command = skua();
    command.args(line.split(' ')).env("NAMESRV_ADDR", namesrv).current_dir(scene.path());
    let output = command.output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let has_all = expected.iter().all(|part| text.contains(part));
    assert!(output.status.code() == Some(status) && has_all, "{line}: {}\n{text}", output.status);
    text
}

/// The body of an answer, without blanks and quotes.
fn table(addr: &str, code: i32) -> String {
    let body = wire::call(addr, code, json!({}), &[]).map(|(_, body)| body).unwrap_or_default();
    String::from_utf8_lossy(&body).replace([' ', '\t', '\n', '"'], "")
}

/// Leaves delayed messages and open transactions in the broker `java-a`.
fn leave_waiting(driver: &mut Driver, turn: &str) {
    driver.run(&format!("transactor t group=transactors-{turn} answer=unknown"));
    driver.run(&format!("transact t topic=tx count=2 prefix={turn}-half local=unknown"));
    driver.run("stop t");
    driver.run("producer w group=waiters timeout=20000");
    driver.run(&format!("send w topic=waits mode=sync count=3 prefix={turn}-later delay=2"));
    driver.run("stop w");
}

/// Checks that the messages of [`leave_waiting`] arrive, each once, and that the others are still there.
fn expect_waiting(driver: &mut Driver, addr: &str, turn: &str) {
    driver.run(&format!("transactor t group=transactors-{turn} answer=commit"));
    driver.run(&format!("transact t topic=tx count=1 prefix={turn}-fresh local=commit"));
    for (topic, sent) in [("waits", driver.sent("waits")), ("tx", driver.events("half"))] {
        wait_until("the waiting messages", LIMIT, || {
            let (header, _) = wire::call(addr, 30, json!({"topic": topic, "queueId": "0"}), &[])?;
            let end: usize = header["extFields"]["offset"].as_str()?.parse().ok()?;
            (end >= sent.len()).then_some(())
        });
        driver.run(&format!("scan {turn}-{topic} topic={topic}"));
        check::each_once(&sent, &driver.got(&format!("{turn}-{topic}")));
    }
    driver.run("stop t");
    driver.run(&format!("scan {turn}-plain topic=plain"));
    check::each_once(&driver.sent("plain"), &driver.got(&format!("{turn}-plain")));
    assert!(table(addr, 43).contains("plain@readers:{0:7"), "{}", table(addr, 43));
}

const FILE: &str = "topics:
- {name: plain, queues: 1}
- {name: codes, queues: 1}
- {name: later, queues: 1}
- {name: sorted, queues: 2, type: fifo, order: true}
- {name: waits, queues: 1, brokers: [java-a]}
- {name: tx, queues: 1, brokers: [java-a]}
groups:
- {name: readers, retries: 3, ordered: true}
";

#[test]
fn pairs_name_servers_and_stores_work_with_both_kinds() {
    let scene = Scene::new();
    let own = Namesrv::start(&scene, Kind::Skua);
    let old = Namesrv::start_at(&scene, Kind::Java4, "java-namesrv", &Host::default());
    let both = format!("{};{}", old.addr, own.addr);
    let slave = |kind, folder, name| {
        launch(&scene, kind, folder, &both, &[name, "brokerId=1", "brokerRole=SLAVE"])
    };
    let master = |kind, name| launch(&scene, kind, name, &both, &[]);
    let (mut java, mut skua) = (master(Kind::Java4, "java-a"), master(Kind::Skua, "skua-b"));
    skua.wait_registered();
    let mut java_slave = slave(Kind::Java4, "java-slave", "brokerName=skua-b");
    let mut driver = Driver::start(&scene, Client::Java4, &old.addr);
    java.wait_registered();
    let mut skua_slave = slave(Kind::Skua, "skua-slave", "brokerName=java-a");
    for broker in [&mut java, &mut skua, &mut java_slave, &mut skua_slave] {
        broker.wait_registered();
        wait_until("the broker at Skua's name server", LIMIT, || {
            wire::cluster_list(&own.addr)?.contains(&broker.addr).then_some(())
        });
        // RocketMQ 4 fails this request until it has taken the first sample of its statistics.
        wait_until("the runtime information", LIMIT, || {
            wire::call(&broker.addr, 28, json!({}), b"").filter(|it| it.0["code"] == 0)
        });
    }

    let run = |line: &str, status, expected: &[&str]| tool(&scene, &both, line, status, expected);
    fs::write(scene.path().join("file.yml"), FILE).expect("a file");
    run("apply -f file.yml --yes", 0, &["On java-a: this version of RocketMQ cannot keep `type`"]);
    run("apply -f file.yml", 0, &["No difference"]);
    assert!(!run("export -o all.yml", 0, &["6 topics, 1 group"]).contains("other settings"));
    run("apply -f all.yml --prune", 0, &["No difference"]);
    run("topic alter sorted --queues 3 --yes", 0, &["java-a", "skua-b"]);

    // An empty slave begins with the master's last file, so it must connect while there is only one.
    for (master, slave) in [(&java, &skua_slave), (&skua, &java_slave)] {
        assert_eq!(wire::send_code(&master.addr), 0);
        wait_until("the slave at its master", LIMIT, || (!slave.log().is_empty()).then_some(()));
    }

    // Asynchronous replication, with the tables and both kinds of offsets.
    driver.run("producer p group=producers timeout=20000");
    driver.run("send p topic=plain mode=sync count=200 prefix=async size=3000");
    driver.run("send p topic=later mode=sync count=4 prefix=later delay=1");
    driver.run("stop p");
    for master in [&java, &skua] {
        let commit = json!({"consumerGroup": "readers", "topic": "plain", "queueId": "0", "commitOffset": "7"});
        assert_eq!(wire::call(&master.addr, 15, commit, &[]).expect("an answer").0["code"], 0);
    }
    for namesrv in [&old.addr, &own.addr] {
        let brokers = [&*java.addr, &skua.addr, &java_slave.addr, &skua_slave.addr];
        tool(&scene, namesrv, "mqadmin clusterList", 0, &brokers);
        tool(&scene, namesrv, "mqadmin topicRoute -t plain", 0, &brokers);
        tool(&scene, namesrv, "topic describe plain", 0, &["java-a", "skua-b"]);
    }
    // This name server gives no answer to requests that it does not know. Tools must not wait for one.
    tool(&scene, &old.addr, "cluster forget nobody --yes", 1, &["nobody does not exist"]);
    assert!(mqadmin(&["topicRoute", "-n", &old.addr, "-t", "plain"]).contains("skua-b"));
    for (master, slave) in [(&java, &skua_slave), (&skua, &java_slave)] {
        wait_until("log, tables and offsets at the slave", LIMIT, || {
            // A slave of RocketMQ 4 writes the progress of delays into its file, and does not read it.
            let file = fs::read_to_string(slave.store().join("config/delayOffset.json"));
            let delays = file.unwrap_or_default().replace([' ', '"'], "") + &table(&slave.addr, 45);
            let has_all = table(&slave.addr, 21).contains("topicName:sorted")
                && table(&slave.addr, 201).contains("retryMaxTimes:3")
                && table(&slave.addr, 43).contains("plain@readers:{0:7")
                && delays.contains("1:2");
            (has_all && slave.log() == master.log()).then_some(())
        });
        assert!(master.log().len() > 1, "the log crossed the end of a file");
    }
    for namesrv in [&old.addr, &own.addr] {
        let output = skua_interop::skua().args(["doctor", "--json", "-n", namesrv]).output();
        let report: Value = serde_json::from_slice(&output.expect("it runs").stdout).expect("JSON");
        // Nobody consumes, and two topics are only on one broker.
        let findings = report["findings"].as_array().expect("a list").iter();
        let mut problems = findings.filter(|it| it["level"] != "note");
        assert!(
            report["brokers"] == 4
                && problems
                    .all(|it| it["code"] == "group-without-consumer"
                        || it["code"] == "topic-missing"),
            "{report}"
        );
    }

    // Synchronous replication: a send succeeds only while the slave gets it.
    let (header, _) =
        wire::call(&java.addr, 25, json!({}), b"brokerRole=SYNC_MASTER").expect("an answer");
    assert_eq!(header["code"], 0, "{header}");
    skua.stop();
    skua.set(&["brokerRole=SYNC_MASTER"]);
    skua.start_again(Kind::Skua);
    for (master, slave) in [(&java, &mut skua_slave), (&skua, &mut java_slave)] {
        wait_until("a send that has two copies", LIMIT, || {
            (wire::send_code(&master.addr) == 0).then_some(())
        });
        wait_until("the log at the slave", LIMIT, || (slave.log() == master.log()).then_some(()));
        slave.process.kill();
        // 11 is SLAVE_NOT_AVAILABLE.
        wait_until("a refused send", LIMIT, || {
            let (header, _) = wire::call(&master.addr, 310, send_fields("codes"), b"alone")?;
            assert_ne!(header["code"], 0, "a send was acknowledged without the slave");
            (header["code"] == 11).then_some(())
        });
    }
    wire::call(&java.addr, 25, json!({}), b"brokerRole=ASYNC_MASTER").expect("an answer");
    skua.stop();
    skua.set(&["brokerRole=ASYNC_MASTER"]);
    skua.start_again(Kind::Skua);

    // The store goes to Skua and back.
    for (turn, kind) in [("there", Kind::Skua), ("back", Kind::Java4)] {
        leave_waiting(&mut driver, turn);
        java.stop();
        java.start_again(kind);
        expect_waiting(&mut driver, &java.addr, turn);
    }
    // A late heartbeat of a stopped consumer keeps its group in use until the connection ends.
    drop(driver);
    fs::write(scene.path().join("file.yml"), "topics: []\ngroups: []").expect("a file");
    let deleted = ["- topic plain on java-a,skua-b with 200 messages", "- group readers on"];
    run("apply -f file.yml --prune --dry-run", 0, &deleted);
    run("apply -f file.yml --prune --yes --broker java-a", 0, &["- topic plain on java-a "]);
    assert!(!run("mqadmin topicRoute -t plain", 0, &["skua-b"]).contains("java-a"));
    run("apply -f file.yml --prune --broker java-a", 0, &["No difference"]);
}

const SECRET: &str = "the-secret";
/// The rights of each account, without its keys.
const ACCOUNTS: [&str; 13] = [
    "admin: true",
    "admin: yes",
    "admin: true, topicPerms: [write=PUB]",
    "admin: false",
    "defaultTopicPerm: 'PUB|SUB', defaultGroupPerm: SUB",
    "defaultTopicPerm: PUB, defaultGroupPerm: PUB",
    "defaultTopicPerm: pub, defaultGroupPerm: 'SUB|PUB'",
    "topicPerms: [read=SUB, write=PUB, 'both = SUB|PUB', closed=DENY], groupPerms: [mine=SUB, theirs=PUB]",
    "defaultTopicPerm: 'PUB|SUB', defaultGroupPerm: SUB, groupPerms: [theirs=DENY], \
     topicPerms: [read=SUB, write=PUB, closed=DENY, both=ANY]",
    "topicPerms: ['%RETRY%mine=SUB', '%RETRY%theirs=DENY', '%DLQ%mine=SUB', read=SUB], groupPerms: [theirs=SUB]",
    "topicPerms: [read=SUB, mine=SUB], groupPerms: ['%RETRY%mine=SUB', read=SUB]",
    "topicPerms: ['space%both=PUB|SUB', 'rea*=SUB'], groupPerms: ['space%mine=SUB']",
    "namespacePerms: [{namespace: space, topicPerm: 'PUB|SUB', groupPerm: SUB}], \
     resourcePerms: [{resource: both, type: TOPIC, perm: PUB}]",
];
/// Each of these is the white list of an account without rights. The test calls from 127.0.0.1.
const WHITE_LISTS: [&str; 17] = [
    "",
    "*",
    "*.*.*.*",
    "127.0.0.1",
    "127.0.0.2",
    "127.0.0.*",
    "127.0.1.*",
    "127.*.*.*",
    "127.0.0.1-9",
    "127.0.0.2-9",
    "127.0.0-3.*",
    "127.0.*.7",
    "126-128.*.*.*",
    "127.0.0.{1,2}",
    "127.0.0.{2,3}",
    "10.0.0.1,127.0.0.1",
    "::1",
];

fn plain_acl(global: &str) -> String {
    let white = WHITE_LISTS.iter().map(|list| format!("whiteRemoteAddress: '{list}'"));
    let accounts = ACCOUNTS.iter().map(ToString::to_string).chain(white).enumerate();
    let line =
        |(nth, rights)| format!("- {{accessKey: account-{nth}, secretKey: {SECRET}, {rights}}}\n");
    format!(
        "globalWhiteRemoteAddresses: ['{global}']\naccounts:\n{}",
        String::from_iter(accounts.map(line))
    )
}

/// A request, and the reason if Skua is stricter with it on purpose (`docs/run/mixed-access.md`).
struct Case {
    code: i32,
    fields: Value,
    body: String,
    stricter: Option<&'static str>,
}

fn cases() -> Vec<Case> {
    const RETRY: &str = "a send to a retry topic needs the right on the group of that topic";
    const SYSTEM: &str = "a default does not include the topics with messages of all users";
    const UNCHECKED: &str = "RocketMQ 4 checks no right for this request, but it writes or locks";
    const RECORD: &str = "a message that is found by its offset needs a right on its topic";
    const ADMIN: &str = "RocketMQ 4 lets every account move offsets or delete files";
    let mut all = Vec::new();
    let mut add = |code, fields, body: Value, stricter| {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        all.push(Case { code, fields, body, stricter });
    };
    let send = |group: &str, topic: &str| {
        let mut fields = send_fields(topic);
        fields["a"] = json!(group);
        fields
    };
    let long_send = |topic: &str| {
        json!({"producerGroup": "mine", "topic": topic, "defaultTopic": "TBW102", "queueId": "0",
            "defaultTopicQueueNums": "1", "sysFlag": "0", "bornTimestamp": "1", "flag": "0"})
    };
    let pull = |group: &str, topic: &str| {
        json!({"consumerGroup": group, "topic": topic, "queueId": "0", "queueOffset": "0",
            "maxMsgNums": "1", "sysFlag": "4", "commitOffset": "0", "suspendTimeoutMillis": "0",
            "subVersion": "0", "subscription": "*", "expressionType": "TAG"})
    };
    let query = |topic: &str| json!({"topic": topic, "key": "k", "maxNum": "1", "beginTimestamp": "0", "endTimestamp": "1"});
    let (none, text) = (Value::Null, json!("hello"));
    let topics = [
        "read",
        "write",
        "both",
        "closed",
        "space%both",
        "%DLQ%mine",
        "%RETRY%mine",
        "%RETRY%theirs",
    ];
    for topic in topics {
        let group = topic.strip_prefix("%RETRY%");
        add(310, send(group.unwrap_or("producers"), topic), text.clone(), None);
        add(10, long_send(topic), text.clone(), group.map(|_| RETRY));
        add(12, query(topic), none.clone(), None);
        for code in [14, 30, 31, 202, 300] {
            add(
                code,
                json!({"topic": topic, "queueId": "0", "consumerGroup": "theirs"}),
                none.clone(),
                None,
            );
        }
    }
    add(310, send("theirs", "%RETRY%mine"), text.clone(), None);
    add(310, send("read", "%RETRY%mine"), text.clone(), Some(RETRY));
    add(310, send("producers", "RMQ_SYS_TRACE_TOPIC"), text.clone(), None);
    add(11, pull("mine", "SCHEDULE_TOPIC_XXXX"), none.clone(), Some(SYSTEM));
    add(12, query("RMQ_SYS_TRACE_TOPIC"), none.clone(), Some(SYSTEM));
    for group in ["mine", "theirs", "space%mine"] {
        for topic in topics {
            add(11, pull(group, topic), none.clone(), None);
            let commit = json!({"consumerGroup": group, "topic": topic, "queueId": "0", "commitOffset": "0"});
            add(15, commit, none.clone(), None);
            let consumer = json!({"groupName": group, "consumeType": "CONSUME_ACTIVELY", "messageModel": "BROADCASTING",
                "consumeFromWhere": "CONSUME_FROM_LAST_OFFSET", "subscriptionDataSet": [{"topic": topic, "subString": "*"}]});
            add(
                34,
                json!({}),
                json!({"clientID": "c", "producerDataSet": [], "consumerDataSet": [consumer]}),
                None,
            );
        }
        let back = json!({"group": group, "originTopic": "read", "offset": "99999999999", "delayLevel": "0"});
        add(36, back, none.clone(), None);
        for code in [35, 38, 203, 208] {
            add(code, json!({"clientID": "c", "consumerGroup": group}), none.clone(), None);
        }
    }
    add(
        34,
        json!({}),
        json!({"clientID": "c", "producerDataSet": [{"groupName": "theirs"}], "consumerDataSet": []}),
        None,
    );
    add(35, json!({"clientID": "c", "producerGroup": "theirs"}), none.clone(), None);
    let topic = json!({"topic": "trial", "defaultTopic": "TBW102", "readQueueNums": "1", "writeQueueNums": "1",
        "perm": "6", "topicFilterType": "SINGLE_TAG", "order": "false"});
    add(17, topic, none.clone(), None);
    add(215, json!({"topic": "trial"}), none.clone(), None);
    add(200, json!({}), json!({"groupName": "trial"}), None);
    add(207, json!({"groupName": "trial"}), none.clone(), None);
    for code in [21, 25, 26, 28, 43, 45, 201, 305] {
        add(code, json!({}), none.clone(), None);
    }
    let queue = json!({"topic": "closed", "brokerName": "any", "queueId": 0});
    for code in [41, 42] {
        add(
            code,
            json!({}),
            json!({"clientId": "c", "consumerGroup": "theirs", "mqSet": [queue]}),
            Some(UNCHECKED),
        );
    }
    for (code, fields) in
        [(320, send("mine", "closed")), (324, long_send("closed")), (325, send("mine", "closed"))]
    {
        add(code, fields, none.clone(), Some(UNCHECKED));
    }
    add(
        309,
        json!({"consumerGroup": "theirs", "clientId": "nobody"}),
        none.clone(),
        Some(UNCHECKED),
    );
    // FIRST is the offset of a message in the topic `read`.
    add(33, json!({"offset": "FIRST"}), none.clone(), Some(RECORD));
    let back =
        json!({"group": "mine", "originTopic": "read", "offset": "FIRST", "delayLevel": "-1"});
    add(36, back, none.clone(), Some(RECORD));
    for code in [222, 306, 314, 316, 323, 329] {
        let fields = json!({"topic": "trial", "group": "trial", "timestamp": "0", "isForce": "true",
            "srcGroup": "trial", "destGroup": "other", "offline": "true", "msgId": "0"});
        add(code, fields, none.clone(), Some(ADMIN));
    }
    all
}

fn is_refused(answer: &(i64, String, String)) -> bool {
    answer.1.contains("AclException")
}

/// Sends the same requests to RocketMQ and to Skua, and compares which of them are refused.
fn compare_decisions(addrs: [&str; 2]) {
    let first = addrs.map(|addr| {
        let fields = signed(send_fields("read"), b"secret", ("account-0", SECRET));
        let (header, _) = wire::call(addr, 310, fields, b"secret").expect("an answer");
        let id = header["extFields"]["msgId"].as_str().unwrap_or_else(|| panic!("{header}"));
        i64::from_str_radix(&id[id.len() - 16..], 16).expect("an offset").to_string()
    });
    // This account may only consume the topic.
    for (addr, offset) in addrs.iter().zip(&first) {
        let back =
            json!({"group": "mine", "originTopic": "read", "offset": offset, "delayLevel": "-1"});
        let answer = as_user(addr, ("account-7", SECRET), 36, back, "");
        assert_eq!(answer.0, 0, "{addr}: {answer:?}");
    }
    let mut connections =
        addrs.map(|addr| wire::Connection::open(addr, LIMIT).expect("a connection"));
    let mut different = Vec::new();
    for case in cases() {
        let (mut is_stricter, mut allowed) = (false, 0);
        for (nth, rights) in ACCOUNTS.iter().enumerate() {
            let [java, skua] = [0, 1].map(|at| {
                let fields = case.fields.to_string().replace("FIRST", &first[at]);
                let (fields, body) =
                    (serde_json::from_str(&fields).expect("JSON"), case.body.as_bytes());
                let fields = signed(fields, body, (&format!("account-{nth}"), SECRET));
                // A broker sends requests to the connection of a consumer.
                let answer = match case.code {
                    34 => wire::call(addrs[at], case.code, fields, body),
                    _ => connections[at].call(case.code, fields, body),
                };
                let (header, _) =
                    answer.unwrap_or_else(|| panic!("no answer to {} {}", case.code, case.fields));
                !header["remark"].as_str().unwrap_or_default().contains("AclException")
            });
            (is_stricter, allowed) = (is_stricter || java && !skua, allowed + usize::from(skua));
            if java != skua && (skua || case.stricter.is_none()) {
                different.push(format!(
                    "{} {} {} by {{{rights}}}: RocketMQ {java}",
                    case.code, case.fields, case.body
                ));
            }
        }
        if allowed == 0 || case.stricter.is_some() && !is_stricter {
            different.push(format!(
                "{} {}: {allowed} accounts, {:?}",
                case.code, case.fields, case.stricter
            ));
        }
    }
    for (nth, list) in WHITE_LISTS.iter().enumerate() {
        let account = format!("account-{}", ACCOUNTS.len() + nth);
        let [java, skua] = addrs.map(|addr| as_user(addr, (&account, SECRET), 25, json!({}), ""));
        if is_refused(&java) != is_refused(&skua) {
            different.push(format!("the white list {list}: RocketMQ {java:?}, Skua {skua:?}"));
        }
    }
    let white = format!("account-{}", ACCOUNTS.len() + 1);
    for (name, is_accepted) in [("account-0", false), ("unknown", false), (&*white, true)] {
        for addr in addrs {
            let answer = as_user(addr, (name, "another-secret"), 28, json!({}), "");
            assert_eq!(is_refused(&answer), !is_accepted, "{name} at {addr}");
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}

/// `MEMBERS=3` starts a larger group.
#[test]
fn a_dledger_group_decides_like_skua_and_is_imported() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let count = std::env::var("MEMBERS").map_or(1, |count| count.parse().expect("a number"));
    let folders = Vec::from_iter((0..count).map(|nth| format!("n{nth}")));
    let write_lists = |global: &str| {
        for folder in folders.iter().map(String::as_str).chain(["skua"]) {
            let file = scene.folder(&format!("{folder}/conf")).join("plain_acl.yml");
            fs::write(file.with_extension("new"), plain_acl(global)).expect("a file");
            fs::rename(file.with_extension("new"), file).expect("a file");
        }
    };
    write_lists("10.0.0.*");
    let peers = Vec::from_iter(folders.iter().map(|id| format!("{id}-127.0.0.1:{}", free_port())));
    let peers: &str = format!("dLegerPeers={}", peers.join(";")).leak();
    let group = [
        "brokerName=java-a",
        "aclEnable=true",
        "enableDLegerCommitLog=true",
        "dLegerGroup=a",
        peers,
    ];
    let mut members = Vec::from_iter(folders.iter().map(|id| {
        let own = [&group[..], &[format!("dLegerSelfId={id}").leak()]].concat();
        launch(&scene, Kind::Java4, id, &namesrv.addr, &own)
    }));
    let home = format!("rocketmqHome={}", scene.folder("skua").display()).leak();
    let mut skua = launch(&scene, Kind::Skua, "skua", &namesrv.addr, &["aclEnable=true", home]);
    skua.wait_registered();
    members.iter_mut().for_each(Broker::wait_registered);
    let leader = wait_until("a leader", LIMIT, || {
        let send =
            |it: &Broker| as_user(&it.addr, ("account-0", SECRET), 310, send_fields("first"), "1");
        members.iter().position(|member| send(member).0 == 0)
    });
    let addr = members[leader].addr.clone();
    compare_decisions([&addr, &skua.addr]);

    assert!(!wire::send(&addr, "first") && !wire::send(&skua.addr, "first"), "without a signature");
    write_lists("127.0.0.*");
    let mut driver = Driver::start(&scene, Client::Java4, &namesrv.addr);
    for addr in [&addr, &skua.addr] {
        wait_until("the global white list", LIMIT, || wire::send(addr, "first").then_some(()));
    }
    skua.stop();
    let run =
        |line: &str, status, expected: &[&str]| tool(&scene, &namesrv.addr, line, status, expected);
    fs::write(scene.path().join("file.yml"), format!("{FILE}users: [{{name: ann}}]"))
        .expect("a file");
    run("apply -f file.yml --yes -b java-a", 1, &["cannot keep users"]);
    run("apply -f file.yml --yes -b java-a --only topics,groups", 0, &["+ topic plain on java-a"]);
    assert!(!run("export -b java-a", 0, &["plain_acl.yml are left out"]).contains("users:"));

    driver.run("producer p group=producers timeout=20000");
    for mode in ["sync", "batch"] {
        driver.run(&format!("send p topic=plain mode={mode} count=60 prefix={mode} size=3000"));
    }
    driver.run("stop p");
    let commit =
        json!({"consumerGroup": "readers", "topic": "plain", "queueId": "0", "commitOffset": "7"});
    wire::call(&addr, 15, commit, &[]).expect("an answer");
    leave_waiting(&mut driver, "import");
    members[leader].stop();
    members.iter_mut().for_each(|member| member.process.kill());
    scene.folder("imported");
    run(&format!("store import-dledger imported/store --from n{leader}/store"), 0, &[]);
    let mut imported =
        launch(&scene, Kind::Skua, "imported", &namesrv.addr, &["brokerName=java-a"]);
    imported.wait_registered();
    expect_waiting(&mut driver, &imported.addr, "import");
    check::at_their_offsets(&driver.sent("plain")[..60], &driver.got("import-plain"));
}
