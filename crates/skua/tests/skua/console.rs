//! The web console over HTTP, against a running server. The test `console` of `interop` opens the
//! page in a browser.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::common::{Server, ports, skua};
use serde_json::{Value, json};

const PATIENCE: Duration = Duration::from_secs(60);

/// Status, head and body; `None` if the connection fails.
pub(crate) fn http(port: u16, request: &str) -> Option<(u16, String, String)> {
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    socket.set_read_timeout(Some(PATIENCE)).ok()?;
    socket.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, head.to_owned(), body.to_owned()))
}

struct ConsoleScene {
    console: u16,
    namesrv: String,
    dir: tempfile::TempDir,
    _server: Server,
}

impl ConsoleScene {
    fn start(conf: &str) -> Self {
        let dir = tempfile::tempdir().expect("there is space");
        let [namesrv, broker, console, ha] = ports();
        let file = dir.path().join("broker.conf");
        let conf = format!(
            "brokerName=broker-a\nbrokerIP1=127.0.0.1\nhaListenPort={ha}\nhttpPort=-1\nmappedFileSizeCommitLog=16777216\n{conf}"
        );
        std::fs::write(&file, conf).expect("written");
        let mut command = skua();
        command.args(["standalone", "--namesrv-port", &namesrv.to_string()]);
        command.args(["--listen-port", &broker.to_string()]);
        command.args(["--console", &format!("127.0.0.1:{console}")]);
        command.arg("--data").arg(dir.path().join("data")).arg("-c").arg(&file);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let server = Server(command.spawn().expect("the binary runs"));
        let namesrv = format!("127.0.0.1:{namesrv}");
        Self { console, namesrv, dir, _server: server }
    }

    /// Waits until the console lists the broker.
    fn wait(&self, account: Option<&str>) {
        let started = Instant::now();
        while !matches!(self.get_as("clusters", account), Some((200, value)) if !value[0].is_null())
        {
            assert!(started.elapsed() < PATIENCE, "no broker in the console");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn get_as(&self, path: &str, account: Option<&str>) -> Option<(u16, Value)> {
        let account =
            account.map_or(String::new(), |basic| format!("Authorization: Basic {basic}\r\n"));
        let request = format!(
            "GET /api/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n{account}\r\n"
        );
        let (status, _, body) = http(self.console, &request)?;
        Some((status, serde_json::from_str(&body).unwrap_or(Value::Null)))
    }

    fn get(&self, path: &str) -> Value {
        let (status, value) = self.get_as(path, None).expect("an answer");
        assert_eq!(status, 200, "{path}: {value}");
        value
    }

    fn get_when(&self, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
        let started = Instant::now();
        loop {
            match self.get_as(path, None) {
                Some((200, value)) if is_ready(&value) => return value,
                other => assert!(started.elapsed() < PATIENCE, "{path}: {other:?}"),
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn post(&self, path: &str, headers: &str, body: &Value) -> (u16, Value) {
        let body = body.to_string();
        let request = format!(
            "POST /api/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (status, _, body) = http(self.console, &request).expect("an answer");
        (status, serde_json::from_str(&body).unwrap_or(Value::Null))
    }

    fn run(&self, args: &[&str]) -> String {
        let ran = skua().args(args).args(["-n", &self.namesrv]).output().expect("ran");
        let err = String::from_utf8_lossy(&ran.stderr).into_owned();
        assert!(ran.status.success(), "{args:?}: {err}");
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }
}

const OWN: &str = "X-Skua-Console: 1\r\n";

#[test]
fn lists_need_no_request_for_each_name() {
    use skua_interop::{Broker, Kind, Namesrv, wire};
    let scene = crate::common::scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let broker = Broker::start(&scene, Kind::Skua, "a", &namesrv.addr);
    let requests = || {
        let (_, page) = wire::http(&broker.addr, "/metrics").expect("a page");
        let name = r#"skua_requests_total{port="broker"} "#;
        page.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok()).expect("a count")
    };
    let create = |code, list: &str, key: &str| {
        let rows: Vec<_> = (0..300)
            .map(|nth| json!({ key: format!("n{nth}"), "readQueueNums": 1, "writeQueueNums": 1 }))
            .collect();
        let answer =
            wire::call(&broker.addr, code, json!({}), json!({ list: rows }).to_string().as_bytes());
        assert_eq!(answer.expect("an answer").0["code"], 0);
    };
    create(18, "topicConfigList", "topicName");
    create(225, "groupConfigList", "groupName");
    let before = requests();
    for kind in ["group", "topic"] {
        let listed = skua().args([kind, "list", "-n", &namesrv.addr]).output().expect("ran");
        assert!(String::from_utf8_lossy(&listed.stdout).contains("n299"), "{listed:?}");
    }
    assert!(requests() - before < 10.0);
}

#[test]
fn the_console_shows_a_cluster_finds_messages_and_makes_changes() {
    let place = ConsoleScene::start("");
    place.wait(None);

    // The page loads nothing from other sites.
    for (path, has) in
        [("/", "console.js"), ("/console.js", "x-skua-console"), ("/console.css", "header")]
    {
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n");
        let (status, head, body) = http(place.console, &request).expect("an answer");
        assert_eq!(status, 200, "{path}");
        assert!(body.contains(has) && !body.contains("https://"), "{path}");
        assert!(head.contains("default-src 'self'"), "{head}");
    }

    // Requests with a foreign host name (DNS rebinding) are refused.
    for (host, expected) in [("evil.example", 403), ("localhost", 200), ("[::1]:8081", 200)] {
        let request =
            format!("GET /api/clusters HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        assert_eq!(http(place.console, &request).expect("an answer").0, expected, "{host}");
    }

    assert_eq!(place.get("clusters")[0]["brokerName"], "broker-a");
    assert_eq!(place.get("access?cluster=DefaultCluster")["checked"], false);
    let addr = place.get("clusters")[0]["addr"].as_str().expect("an address").to_owned();
    assert_eq!(place.get(&format!("broker?addr={addr}"))["status"]["brokerActive"], "true");

    // Creates a topic. The same request from another site is refused.
    let new = json!({"name": "Orders", "cluster": "DefaultCluster", "queues": 2, "perm": 6});
    assert_eq!(place.post("topic", "", &new).0, 403);
    assert_eq!(place.post("topic", OWN, &new).0, 200);
    let other = json!({"name": "Orders", "cluster": "DefaultCluster", "queues": 1, "perm": 4});
    assert_eq!(place.post("topic", OWN, &other).0, 422, "an existing topic is not changed");
    place.get_when("topics?search=ord", |list| list["rows"][0]["name"] == "Orders");
    assert_eq!(place.get("topics?search=nothing")["total"], 0);
    assert_eq!(place.get("topic?name=Orders")["settings"][0]["read"], 2);
    let (status, refused) = place.get_as("topic?name=Missing", None).expect("an answer");
    assert_eq!(status, 422);
    assert!(refused["error"].as_str().is_some_and(|error| error.contains("Missing")), "{refused}");

    // Finds a message by key, by id and by time.
    let sent = place.run(&[
        "mqadmin",
        "sendMessage",
        "-t",
        "Orders",
        "-p",
        "<b>ten</b>",
        "-k",
        "k-1",
        "--json",
    ]);
    let sent: Value = serde_json::from_str(&sent).expect("JSON");
    let id = sent["msgId"].as_str().expect("an id");
    // The index is written after the log.
    let by_key = place.get_when("messages?topic=Orders&key=k-1", |found| !found[0].is_null());
    assert_eq!(by_key[0]["body"], "<b>ten</b>");
    assert_eq!(place.get(&format!("messages?topic=Orders&id={id}"))[0]["uniqueId"], id);
    let offset_id = sent["offsetMsgId"].as_str().expect("an id");
    assert_eq!(place.get(&format!("messages?topic=Orders&id={offset_id}"))[0]["uniqueId"], id);
    assert_eq!(place.get("messages?topic=Orders&from=0")[0]["uniqueId"], id);
    assert_eq!(place.get("messages?topic=Orders&from=0&to=1"), json!([]));
    assert_eq!(place.get("messages?topic=Orders")[0]["properties"]["KEYS"], "k-1");

    // Sends a dead letter again, to its consumer group only.
    place.run(&["mqadmin", "updateSubGroup", "-b", &addr, "-g", "Billing"]);
    for topic in ["%DLQ%Billing", "%RETRY%Billing"] {
        place.run(&["mqadmin", "updateTopic", "-b", &addr, "-t", topic, "-r", "1", "-w", "1"]);
    }
    place.get_when("groups?search=bill", |list| list["rows"][0]["name"] == "Billing");
    assert_eq!(place.get("dead-letters?group=Billing")["messages"], json!([]));
    let file = place.dir.path().join("letter");
    std::fs::write(&file, "late\n").expect("written");
    let file = file.to_str().expect("a plain path");
    place.run(&["produce", "-t", "%DLQ%Billing", "-p", "RETRY_TOPIC=Orders", "-k", "k-2", file]);
    let page = place.get_when("dead-letters?group=Billing", |of| !of["messages"][0].is_null());
    let letters = &page["messages"];
    let letter = json!({
        "group": "Billing",
        "broker": letters[0]["broker"],
        "queueId": letters[0]["queueId"],
        "queueOffset": letters[0]["queueOffset"],
        // The answer must not pass offsets that the broker has not given.
        "count": 5,
    });
    let (status, again) = place.post("dead-letters", OWN, &letter);
    assert_eq!((status, again), (200, json!({"count": 1, "next": 1})));
    let retried = place.get_when("messages?topic=%25RETRY%25Billing", |of| !of[0].is_null());
    assert_eq!(retried[0]["body"], "late");
    assert_eq!(retried[0]["properties"]["RETRY_TOPIC"], "Orders");
    assert_ne!(retried[0]["uniqueId"], letters[0]["uniqueId"]);

    assert_eq!(place.get("dead-letters?group=Billing")["queues"][0]["firstNew"], 0);
    let mark = json!({"group": "Billing", "broker": "broker-a", "offset": 1, "resent": 1});
    assert_eq!(place.post("mark-dead-letters", OWN, &mark).0, 200);
    assert_eq!(place.get("dead-letters?group=Billing")["queues"][0]["firstNew"], 1);

    // A dead letter cannot choose the group that gets its copy.
    let forged = ["-p", "RETRY_TOPIC=Orders", "-p", "ORIGIN_GROUP=Foreign", file];
    place.run(&[&["produce", "-t", "%DLQ%Billing"][..], &forged].concat());
    place.get_when("dead-letters?group=Billing", |of| !of["messages"][1].is_null());
    let forged =
        json!({"topic": "%DLQ%Billing", "broker": "broker-a", "queueId": 0, "queueOffset": 1});
    assert_eq!(place.post("send-again", OWN, &forged).0, 200);
    place.get_when("messages?topic=%25RETRY%25Billing", |of| !of[1].is_null());

    // Finds a message by its offset, and skips it once.
    let queue = &by_key[0]["queueId"];
    assert_eq!(
        place.get(&format!("messages?topic=Orders&queue={queue}&offset=0"))[0]["uniqueId"],
        id
    );
    let skip = json!({"group": "Billing", "topic": "Orders", "broker": "broker-a", "queueId": queue,
                      "queueOffset": 0});
    assert_eq!(place.post("skip", OWN, &skip).0, 200);
    assert_ne!(place.post("skip", OWN, &skip).0, 200);

    // Limits a topic, and removes the limit.
    for (rate, shown) in [(100, json!(100)), (0, Value::Null)] {
        let old = &place.get("topic?name=Orders")["settings"];
        let change = json!({"name": "Orders", "maxRate": rate, "old": old});
        assert_eq!(place.post("change-topic", OWN, &change).0, 200);
        assert_eq!(place.get("topic?name=Orders")["settings"][0]["maxRate"], shown);
    }

    // Resets offsets.
    let reset = json!({"group": "Billing", "topic": "Orders", "time": "0"});
    let (status, done) = place.post("offset", OWN, &reset);
    assert_eq!(status, 200, "{done}");
    let wrong = json!({"group": "Billing", "topic": "Orders", "time": "soon"});
    assert_eq!(place.post("offset", OWN, &wrong).0, 400);

    // An action is refused if it would do more than the visitor saw.
    let more = json!({"group": "Billing", "time": "now", "skips": 0});
    assert_eq!(place.post("offset", OWN, &more).0, 422);
    assert_eq!(place.get("group?name=Billing")["queues"][0]["offset"], 0);
    let (_, dry) = place.post("change-topic", OWN, &json!({"name": "Orders", "dry": true}));
    let change = json!({"name": "Orders", "write": 1, "old": dry["old"]});
    assert_eq!(place.post("change-topic", OWN, &change).0, 200);
    assert_eq!(place.post("change-topic", OWN, &change).0, 422);
    assert_eq!(place.post("delete-topic", OWN, &json!({"name": "Orders", "typed": ""})).0, 422);

    // Bad input.
    assert_eq!(place.get_as("delete-topic?name=Orders", None).expect("an answer").0, 404);
    assert_eq!(place.post("topic", OWN, &json!({"name": 1})).0, 422);
    let long = json!({"name": "x".repeat(100_000), "cluster": "", "queues": 1, "perm": 6});
    assert_eq!(place.post("topic", OWN, &long).0, 413);
    assert_eq!(place.get_as("topics?page=-1", None).expect("an answer").0, 400);
}

/// The build of the page notes the hashes of all that it read and wrote.
#[test]
fn the_console_the_command_line_and_the_doctor_agree() {
    let place = ConsoleScene::start("useServerSideResetOffset=false");
    place.wait(None);
    let run = |line: &str| place.run(&line.split(' ').collect::<Vec<_>>());
    let printed = |line: &str| {
        let ran = skua().args(line.split(' ')).args(["-n", &place.namesrv]).output().expect("ran");
        String::from_utf8_lossy(&ran.stdout).into_owned()
    };
    run("mqadmin updateTopic -c DefaultCluster -t Orders -r 2 -w 2 -o true");
    run("mqadmin updateSubGroup -c DefaultCluster -g billing");
    run("mqadmin sendMessage -t Orders -p one -b broker-a -i 1");
    run("group reset-offset billing -t Orders --to beginning --yes");
    assert!(printed("doctor").contains("NOTE     group-without-consumer"), "a batch job may come");
    run("group alter billing --idle-time 1s");
    let is_reported =
        || printed("doctor").contains("WARNING  group-without-consumer").then_some(());
    skua_interop::wait_until("the end of the idle time", PATIENCE, is_reported);

    // The message is now in a queue that is only read.
    let old = &place.get("topic?name=Orders")["settings"];
    let change = json!({"name": "Orders", "write": 1, "old": old});
    assert_eq!(place.post("change-topic", OWN, &change).0, 200);
    let order = "mqadmin updateOrderConf -t Orders -m get";
    assert!(printed(order).contains("[broker-a:1]"), "producers still use the second queue");
    assert!(printed("group list billing --json").contains(r#""lag":1"#));
    let tools = ["doctor", "cluster status", "group describe billing", "topic describe Orders"];
    for tool in tools.into_iter().chain(["top -i 0.1"]) {
        let text = printed(tool);
        let has = ["group-without-consumer", "billing falls behind: 1 message waits"];
        assert!(has.iter().all(|part| text.contains(part)), "{tool}: {text}");
    }
    // The scrapes alone keep the findings fresh.
    let series =
        r#"skua_finding{level="warning",code="group-without-consumer",subject="billing"} 1"#;
    let (started, scrape) = (Instant::now(), "GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n");
    while let (_, _, page) = http(place.console, scrape).expect("an answer")
        && !(page.contains(series) && page.contains("skua_survey_success 1"))
    {
        assert!(started.elapsed() < PATIENCE, "{page}");
        std::thread::sleep(Duration::from_millis(50));
    }
    let shown = &place.get("findings?kind=group&name=billing")[0];
    assert_eq!(shown["look"], format!("skua group why billing -n '{}'", place.namesrv));
    let steps = |why: Value| {
        Vec::from_iter(
            why["steps"]
                .as_array()
                .expect("steps")
                .iter()
                .map(|it| (it["step"].clone(), it["state"].clone())),
        )
    };
    let of_command =
        steps(serde_json::from_str(&printed("group why billing --json")).expect("JSON"));
    assert_eq!(of_command.last(), Some(&(json!("consumers"), json!("wrong"))));
    assert_eq!(steps(place.get("why?kind=group&name=billing")), of_command);
    assert_eq!(shown["text"]["zh"]["risk"], "billing 消费堆积：1 条消息在等待");
    assert_eq!(
        place.get("overview")["nodes"][0]["version"],
        concat!("Skua ", env!("CARGO_PKG_VERSION"))
    );

    // This broker leaves a reset to the consumers, and the group has none.
    let (status, done) = place.post("offset", OWN, &json!({"group": "billing", "time": "now"}));
    assert_eq!((status, &done["topics"][0]["skips"]), (200, &json!(1)), "{done}");
    assert!(printed("group list billing --json").contains(r#""lag":0"#));

    let deletion = json!({"name": "Orders", "typed": "Orders"});
    assert_eq!(place.post("delete-topic", OWN, &deletion).0, 200);
    assert!(!printed(order).contains("broker-a"));
}

#[test]
fn the_built_page_is_not_stale() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../console");
    let noted = std::fs::read_to_string(folder.join("built.sha256")).expect("the list of hashes");
    assert!(noted.contains("src/main.tsx") && noted.contains("built/console.js"));
    for (hash, file) in noted.lines().map(|line| line.split_once("  ").expect("hash and file")) {
        let content = std::fs::read(folder.join(file)).unwrap_or_default();
        let digest = ring::digest::digest(&ring::digest::SHA256, &content);
        let found: String = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(found, hash, "{file} has changed: run `npm ci && npm run build` in console/");
    }
}

#[test]
fn accounts_of_the_cluster_are_checked() {
    let place = ConsoleScene::start(
        "authenticationEnabled=true\nauthorizationEnabled=true\ninitAuthenticationUser={\"username\":\"admin\",\"password\":\"secret12\"}\n",
    );
    // admin:secret12, admin:wrong
    let (right, wrong) = ("YWRtaW46c2VjcmV0MTI=", "YWRtaW46d3Jvbmc=");
    place.wait(Some(right));
    for account in [None, Some(wrong), Some("!!"), Some("bm8tY29sb24=")] {
        for path in ["clusters", "overview", "topics", "messages?topic=T"] {
            let (status, answer) = place.get_as(path, account).expect("an answer");
            assert_eq!(status, 401, "{path} as {account:?}: {answer}");
        }
    }
    let new = json!({"name": "T", "cluster": "DefaultCluster", "queues": 1, "perm": 6});
    assert_eq!(place.post("topic", OWN, &new).0, 401);
    let signed = format!("{OWN}Authorization: Basic {right}\r\n");
    assert_eq!(place.post("topic", &signed, &new).0, 200);
    let (_, access) =
        place.get_as("access?cluster=DefaultCluster", Some(right)).expect("an answer");
    assert_eq!(access["checked"], true, "{access}");
}

/// ACL 1.0 refuses an unknown account with a general error code, so the console looks at the text.
#[test]
fn accounts_of_acl_1_are_checked() {
    let home = tempfile::tempdir().expect("there is space");
    std::fs::create_dir(home.path().join("conf")).expect("made");
    let accounts = "accounts:\n- accessKey: administrator\n  secretKey: secret12\n  admin: true\n";
    std::fs::write(home.path().join("conf/plain_acl.yml"), accounts).expect("written");
    let place =
        ConsoleScene::start(&format!("aclEnable=true\nrocketmqHome={}\n", home.path().display()));
    // administrator:secret12, administrator:wrong
    let (right, wrong) = ("YWRtaW5pc3RyYXRvcjpzZWNyZXQxMg==", "YWRtaW5pc3RyYXRvcjp3cm9uZw==");
    place.wait(Some(right));
    let new = json!({"name": "T", "cluster": "DefaultCluster", "queues": 1, "perm": 6});
    let post = |account: &str| {
        place.post("topic", &format!("{OWN}Authorization: Basic {account}\r\n"), &new).0
    };
    assert_eq!(place.post("topic", OWN, &new).0, 401);
    assert_eq!(post(wrong), 401);
    assert_eq!(post(right), 200);
}

#[test]
fn behind_a_trusted_proxy_a_visitor_has_the_rights_of_the_user_in_the_header() {
    let place = ConsoleScene::start(
        r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"pw"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-pw"}"#,
    );
    let tool = |line: &str| {
        let mut command = skua();
        command.env("SKUA_ACCESS_KEY", "admin").env("SKUA_SECRET_KEY", "pw");
        command.env("NAMESRV_ADDR", &place.namesrv).args(line.split(' '));
        command
    };
    place.wait(Some("YWRtaW46cHc="));
    for line in [
        "mqadmin createUser -c DefaultCluster -u ann@example.org -p never-used",
        "user allow ann@example.org get,list,create -t ann-* --resource Cluster:DefaultCluster",
    ] {
        assert!(tool(line).status().expect("it runs").success(), "{line}");
    }
    let [trusting, other] = ports();
    let _consoles = [(trusting, "127.0.0.0/8"), (other, "192.0.2.1")].map(|(port, proxy)| {
        let mut command =
            tool(&format!("console --listen 127.0.0.1:{port} --trusted-proxy {proxy}"));
        Server(command.stdout(Stdio::null()).spawn().expect("it runs"))
    });
    let create = |port, users: &[&str], topic: &str| {
        let users = String::from_iter(users.iter().map(|it| format!("X-Forwarded-User: {it}\r\n")));
        let body = json!({ "name": topic, "cluster": "DefaultCluster", "queues": 1, "perm": 6 })
            .to_string();
        let request = format!(
            "POST /api/topic HTTP/1.0\r\n{OWN}{users}Content-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (status, _, text) =
            skua_interop::wait_until("the console", PATIENCE, || http(port, &request));
        (status, text)
    };
    let ann = "ann@example.org";
    let (status, text) = create(trusting, &[ann], "ann-own");
    assert_eq!(status, 200, "{text}");
    for (port, users, reason) in [
        (trusting, &[ann][..], "no permission"),
        (trusting, &["eve"], "does not exist"),
        (trusting, &[], "one header"),
        (trusting, &["admin", ann], "one header"),
        (other, &["admin"], "--trusted-proxy"),
    ] {
        let (status, text) = create(port, users, "foreign");
        assert!(status == 403 && text.contains(reason), "{users:?}: {status} {text}");
    }
    let changes = String::from_utf8(tool("changes").output().expect("it runs").stdout);
    assert!(changes.expect("text").contains("ann@example.org (by admin)"));
}
