//! `skua cluster drain` with real processes. The simulation has it under faults, and `./test official`
//! with RocketMQ's brokers and clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use serde_json::{Value, json};
use skua_interop::{Broker, Kind, Namesrv, Scene, Tuning, wait_until, wire};

use crate::common::{scene, skua};

const LIMIT: Duration = Duration::from_secs(120);

struct Site {
    namesrv: Namesrv,
    scene: Scene,
}

impl Site {
    fn new() -> Self {
        let scene = scene();
        Self { namesrv: Namesrv::start(&scene, Kind::Skua), scene }
    }

    fn broker(&self, folder: &str, keys: &'static str) -> Broker {
        let settings = vec!["mappedFileSizeCommitLog=1048576", keys];
        let tuning = Tuning { settings, java_options: None };
        let mut broker =
            Broker::start_tuned(&self.scene, Kind::Skua, folder, &self.namesrv.addr, tuning);
        broker.wait_registered();
        broker
    }

    /// Runs `skua WORDS`. Returns whether it has succeeded, and all its output.
    fn run(&self, words: &str) -> (bool, String) {
        let mut command = skua();
        let output =
            command.args(words.split(' ')).env("NAMESRV_ADDR", &self.namesrv.addr).output();
        let output = output.expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }

    #[track_caller]
    fn must(&self, words: &str) -> String {
        let (is_ok, text) = self.run(words);
        assert!(is_ok, "{words}: {text}");
        text
    }

    #[track_caller]
    fn fails(&self, words: &str, parts: &[&str]) {
        let (is_ok, text) = self.run(words);
        assert!(!is_ok && parts.iter().all(|part| text.contains(part)), "{words}: {text}");
    }

    /// The permission of each broker in a topic's route, such as `a=4 b=6`.
    fn route(&self, topic: &str) -> String {
        let answer = wire::call(&self.namesrv.addr, 105, json!({ "topic": topic }), b"");
        let route: Value =
            serde_json::from_slice(&answer.expect("an answer").1).unwrap_or_default();
        let queues = route["queueDatas"].as_array().into_iter().flatten();
        let shown =
            |it: &Value| format!("{}={}", it["brokerName"].as_str().unwrap_or(""), it["perm"]);
        Vec::from_iter(queues.map(shown)).join(" ")
    }

    fn findings(&self) -> Vec<String> {
        let report: Value =
            serde_json::from_str(&self.must("cluster status --json")).expect("JSON");
        let all = report["findings"].as_array().expect("a list").iter();
        let codes = all.filter_map(|finding| finding["code"].as_str());
        let codes = codes
            .filter(|it| ["drain", "permission", "broker-gone", "messages-stranded"].contains(it));
        codes.map(str::to_owned).collect()
    }
}

fn commit(broker: &Broker, group: &str, topic: &str, offset: i64) {
    let fields = json!({
        "consumerGroup": group, "topic": topic, "queueId": "0", "commitOffset": offset.to_string()
    });
    assert_eq!(wire::call(&broker.addr, 15, fields, b"").expect("an answer").0["code"], 0);
}

/// Connects a push consumer that has no offsets. It answers all requests with the text that is returned.
fn consumer(broker: &Broker, group: &str, model: &str, topics: &[&str]) -> Arc<Mutex<String>> {
    fn write(mut stream: &TcpStream, header: &Value, body: &str) -> std::io::Result<()> {
        let header = header.to_string();
        let lengths = [4 + header.len() + body.len(), header.len()].map(|it| it as u32);
        let [total, own] = lengths.map(u32::to_be_bytes);
        stream.write_all(&[&total[..], &own, header.as_bytes(), body.as_bytes()].concat())
    }
    let subscriptions = Vec::from_iter(topics.iter().map(|topic| json!({ "topic": topic })));
    let groups = json!([{ "groupName": group, "consumeType": "CONSUME_PASSIVELY",
        "messageModel": model, "subscriptionDataSet": subscriptions }]);
    let heartbeat = json!({ "clientID": group, "consumerDataSet": groups }).to_string();
    let mut stream = TcpStream::connect(&broker.addr).expect("a connection");
    let header = json!({ "code": 34, "flag": 0, "language": "JAVA", "opaque": 1, "version": 475 });
    write(&stream, &header, &heartbeat).expect("it is sent");
    let answer = Arc::new(Mutex::new("{}".to_owned()));
    let (own_answer, (connected, is_connected)) = (answer.clone(), mpsc::channel());
    std::thread::spawn(move || -> std::io::Result<()> {
        loop {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            stream.read_exact(&mut frame)?;
            let end = 4 + usize::from(u16::from_be_bytes([frame[2], frame[3]]));
            let got: Value = serde_json::from_slice(&frame[4..end]).expect("JSON");
            if got["flag"] == 1 {
                _ = connected.send(());
            } else if got["flag"] == 0 {
                let header =
                    json!({ "code": 0, "flag": 1, "language": "JAVA", "opaque": got["opaque"] });
                write(&stream, &header, &own_answer.lock().expect("no panic"))?;
            }
        }
    });
    is_connected.recv_timeout(LIMIT).expect("the heartbeat is answered");
    answer
}

const DRAIN: &str = "cluster drain a --yes --client-refresh 1 --max-wait 100s";
const ONE_ROUND: &str = "cluster drain a --yes --client-refresh 1 --max-wait 1s";

#[test]
fn a_drain_is_interrupted_repeated_and_undone() {
    let site = Site::new();
    let mut a = site.broker("a", "");
    site.fails("cluster drain a --yes", &["nothing was changed", "no other master"]);
    site.fails("cluster drain x --yes", &["x is not registered (known: a)"]);
    for words in ["orders", "archive --access read", "unread", "fifo --type fifo"] {
        site.must(&format!("topic create {words} --queues 1"));
    }
    site.must(&format!("mqadmin updateSubGroup -b {} -g shop -r 3", a.addr));
    assert!(["orders", "unread"].iter().all(|topic| wire::send(&a.addr, topic)));
    commit(&a, "shop", "orders", 0);
    let b = site.broker("b", "");

    let plan = site.must("cluster drain a --dry-run");
    for part in ["b gets 4 topics, 1 group", "--leave group:shop", "--leave unread", ": fifo."] {
        assert!(plan.contains(part), "{plan}");
    }
    site.fails("cluster drain a", &["add --yes"]);
    assert_eq!(site.route("orders"), "a=6");

    site.fails(ONE_ROUND, &["stopped at step 1", "--undo", "has not consumed 1 message of orders"]);
    assert_eq!([site.route("orders"), site.route("archive")], ["a=4 b=6", "a=4 b=4"]);
    let (_, group) = wire::call(&b.addr, 352, json!({ "group": "shop" }), b"").expect("an answer");
    assert!(String::from_utf8_lossy(&group).contains(r#""retryMaxTimes":3,"#));
    let asked = json!({
        "consumerGroup": "shop", "topic": "orders", "queueId": "0", "setZeroIfNotFound": "false"
    });
    let (offset, _) = wire::call(&b.addr, 14, asked, b"").expect("an answer");
    assert_eq!(offset["extFields"]["offset"], "0", "the group starts at the first message");
    assert!(wire::send(&a.addr, "orders"), "a client with the old route can still send");
    assert_eq!(site.findings(), ["drain"]);
    site.fails("cluster drain b --yes", &["nothing was changed", "the drain of a"]);

    a.crash();
    commit(&a, "shop", "orders", 2);
    let end = site.must(&format!("{DRAIN} --leave unread --json"));
    let end: Value = serde_json::from_str(end.lines().last().expect("lines")).expect("JSON");
    assert!(end["done"] == true && end["left"][0]["topic"] == "unread", "{end}");
    assert_eq!([site.route("orders"), site.route("fifo")], ["a=0 b=6"; 2]);
    assert_eq!(site.route("TBW102"), "a=0 b=7");
    assert!(!wire::send(&a.addr, "orders"), "nobody would read this message");
    assert!(site.must(&format!("{DRAIN} --leave unread")).contains("a is drained and can be"));
    assert_eq!(site.findings(), ["drain"]);

    assert!(site.must(&format!("{DRAIN} --undo")).contains("a takes messages again"));
    let routes = ["orders", "archive", "fifo", "TBW102"].map(|topic| site.route(topic));
    assert_eq!(routes, ["a=6 b=6", "a=4 b=4", "a=6 b=4", "a=7 b=7"]);
    assert!(wire::send(&a.addr, "orders") && site.findings().is_empty());
    assert!(site.must("cluster drain a --undo").contains("a is not being drained"));
}

#[test]
fn a_drained_broker_is_not_missed_and_a_new_one_with_its_name_starts_afresh() {
    let site = Site::new();
    let (mut a, _b) = (site.broker("a", ""), site.broker("b", ""));
    site.must("topic create orders --queues 1");
    // The broker cannot replace its file if that name is taken.
    std::fs::create_dir(site.scene.path().join("a/broker.conf.tmp")).expect("a folder");
    site.must(DRAIN);
    a.stop();
    wait_until("the end of the broker", LIMIT, || (site.route("orders") == "b=6").then_some(()));
    assert_eq!(site.findings(), [""; 0]);

    let mut new = site.broker("new", "brokerName=a");
    assert_eq!(site.findings(), [""; 0]);
    assert!(site.must("cluster drain a --undo").contains("a is not being drained"));
    assert!(!site.must("cluster drain a --dry-run").contains("The drain is at"));
    new.process.kill();
    wait_until("the loss", LIMIT, || (site.findings() == ["broker-gone"]).then_some(()));
}

#[test]
fn an_ordered_topic_is_read_at_its_successor_only_after_the_old_queues() {
    let site = Site::new();
    let (a, _c) = (site.broker("a", ""), site.broker("c", ""));
    site.must("topic create fifo --type fifo --queues 1");
    let _d = site.broker("d", "");
    for to in ["", " --to c", " --to d"] {
        let parts = ["nothing was changed", "fifo would lose its order", "--accept-reordering"];
        site.fails(&format!("{DRAIN}{to}"), &parts);
    }
    assert!(site.must("cluster drain a --dry-run --accept-reordering").contains("can lose their"));

    let _b = site.broker("b", "");
    site.must(&format!("mqadmin updateSubGroup -b {} -g shop", a.addr));
    assert!(wire::send(&a.addr, "fifo"));
    commit(&a, "shop", "fifo", 0);
    site.fails(ONE_ROUND, &["the ordered topic fifo stays at a"]);
    assert_eq!(site.route("fifo"), "a=6 c=6", "no consumer could end the pause");

    let mut consumer = wire::Connection::open(&a.addr, LIMIT).expect("a connection");
    let subscriptions = json!([{ "topic": "fifo" }]);
    let groups = json!([{ "groupName": "shop", "consumeType": "CONSUME_ACTIVELY",
        "subscriptionDataSet": subscriptions }]);
    let heartbeat = json!({ "clientID": "one", "consumerDataSet": groups }).to_string();
    consumer.call(34, json!({}), heartbeat.as_bytes()).expect("an answer");
    let waits = "fifo cannot be read at b: group shop has not consumed 1 message";
    site.fails("cluster drain a --yes --client-refresh 1 --max-wait 3s", &[waits]);
    assert_eq!(site.route("fifo"), "a=4 b=2 c=6");

    commit(&a, "shop", "fifo", 1);
    site.must(DRAIN);
    assert_eq!(site.route("fifo"), "a=0 b=6 c=6");

    site.fails("cluster drain b --yes --accept-reordering --max-wait 1s", &["stopped at step 1"]);
    site.must(DRAIN);
    site.fails(&format!("{DRAIN} --undo"), &["nothing was changed", "Undo the drain of b first"]);
    assert_eq!(site.route("fifo"), "a=0 b=4 c=6", "a finished hand-over is not done again");
}

#[test]
fn no_group_is_passed_over_and_no_ordered_topic_is_forgotten() {
    let site = Site::new();
    let a = site.broker("a", "");
    for topic in ["news", "steps"] {
        site.must(&format!("topic create {topic} --queues 1"));
        assert!(wire::send(&a.addr, topic));
    }
    let mut b = site.broker("b", "");
    let all = consumer(&a, "all", "BROADCASTING", &["news"]);
    let orderly = consumer(&a, "orderly", "CLUSTERING", &["steps"]);
    *orderly.lock().unwrap() =
        json!({ "properties": { "PROP_CONSUMEORDERLY": "true" } }).to_string();
    site.must(&format!("mqadmin updateSubGroup -b {} -g idle", a.addr));
    commit(&a, "idle", "steps", 0);

    site.fails(&format!("{DRAIN} --ordered news"), &["nothing was changed", "all would skip"]);
    site.fails(ONE_ROUND, &["stopped at step 1"]);
    assert_eq!([site.route("news"), site.route("steps")], ["a=6 b=4", "a=6"]);
    let offsets = wire::call(&b.addr, 43, json!({}), b"").expect("an answer").1;
    assert!(!String::from_utf8_lossy(&offsets).contains("news@all"));

    *orderly.lock().unwrap() = "{}".to_owned();
    site.must(&format!("mqadmin updateSubGroup -b {} -g late", b.addr));
    commit(&b, "late", "news", 0);
    let plan = site.must("cluster drain a --dry-run");
    for part in [
        "the ordered topic steps stays at a",
        "not all broadcast consumers of all say that they read news at b",
        "do not tell their offsets (--leave group:all)",
        "exists only at other brokers (--leave group:late)",
    ] {
        assert!(plan.contains(part), "{part}: {plan}");
    }

    *all.lock().unwrap() =
        r#"{"mqTable":{{"brokerName":"b","queueId":0,"topic":"news"}:{}}}"#.to_owned();
    wait_until("the new routes", LIMIT, || {
        site.fails(&format!("{ONE_ROUND} --leave group:idle"), &["stopped at step 1"]);
        ([site.route("news"), site.route("steps")] == ["a=4 b=6", "a=4 b=2"]).then_some(())
    });

    b.stop();
    let end = site.must(&format!("{DRAIN} --undo --accept-reordering"));
    assert!(end.contains("has not opened these topics at b: steps. "), "{end}");
    assert_eq!(site.route("steps"), "a=6");
}

#[test]
fn the_commands_of_the_page_are_understood() {
    let page = include_str!("../../../../docs/run/drain.md");
    let commands =
        Vec::from_iter(page.lines().filter_map(|it| it.trim().strip_prefix("skua cluster drain ")));
    assert!(commands.len() >= 4);
    for words in commands {
        let mut command = skua();
        command
            .args(["cluster", "drain"])
            .args(words.split(' '))
            .env("NAMESRV_ADDR", "127.0.0.1:1");
        let errors =
            String::from_utf8_lossy(&command.output().expect("it runs").stderr).into_owned();
        assert!(errors.contains("nothing was changed"), "{words}: {errors}");
    }
}
