//! The commands of `docs/reference/command-line.md`, against running servers.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::common::{Server, ports, skua};
use serde_json::{Value, json};
use skua_admin::client::Cluster;
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::request::ConsumerSendMsgBack;

const PATIENCE: Duration = Duration::from_secs(60);

/// An operator's folder, with the servers that run in it.
struct Desk {
    servers: Vec<Server>,
    dir: tempfile::TempDir,
    port: u16,
}

impl Desk {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("there is space");
        Self { servers: Vec::new(), dir, port: ports::<1>()[0] }
    }

    /// Starts a broker. The first one brings the name server.
    fn start(&mut self, name: &str, more: &str) {
        let ([listen, ha, http], store) = (ports(), self.dir.path().join(name));
        let (role, store) = if self.servers.is_empty() {
            (format!("standalone --data {name} --namesrv-port {}", self.port), String::new())
        } else {
            ("broker -n ADDR".to_owned(), format!("storePathRootDir={}", store.display()))
        };
        let conf = format!(
            "brokerName={name}\nbrokerIP1=127.0.0.1\nlistenPort={listen}\nhaListenPort={ha}\n\
             httpPort={http}\ngrpcServerPort=-1\nmappedFileSizeCommitLog=16777216\n{store}\n{more}"
        );
        self.write(&format!("{name}.conf"), &conf);
        let mut command = self.command(&format!("{role} -c {name}.conf --log-file {name}.log"));
        self.servers.push(Server(command.stdout(Stdio::null()).spawn().expect("it runs")));
        self.wait("mqadmin clusterList", &listen.to_string());
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("written");
    }

    /// `ADDR` is the name server. Words after `<` are the lines of the standard input.
    fn command(&self, line: &str) -> Command {
        let line = line.replace("ADDR", &format!("127.0.0.1:{}", self.port));
        let (line, input) = line.split_once(" < ").unwrap_or((&line, ""));
        self.write("input", &input.replace(' ', "\n"));
        let mut command = skua();
        command.args(line.split(' ')).current_dir(&self.dir);
        command.stdin(std::fs::File::open(self.dir.path().join("input")).expect("written"));
        command.env("XDG_CONFIG_HOME", self.dir.path());
        command
    }

    #[track_caller]
    fn says(&self, line: &str, expected: &str) -> String {
        let (is_done, text) = output(&mut self.command(line));
        assert!(is_done && text.contains(expected), "{line}: {text}");
        text
    }

    #[track_caller]
    fn fails(&self, line: &str, expected: &str) {
        let (is_done, text) = output(&mut self.command(line));
        assert!(!is_done && text.contains(expected), "{line}: {text}");
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        let output = self.command(&format!("{line} --json")).output().expect("it runs");
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("nothing but JSON")
    }

    #[track_caller]
    fn wait(&self, line: &str, expected: &str) {
        let begun = Instant::now();
        while let (_, text) = output(&mut self.command(line))
            && !text.contains(expected)
        {
            assert!(begun.elapsed() < PATIENCE, "{line}: {text}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn completes(&self, line: &str) -> String {
        let mut command = self.command(&format!("-- {line}"));
        command.env("_CLAP_COMPLETE_INDEX", line.matches(' ').count().to_string());
        output(command.env("SKUA_COMPLETE", "bash")).1
    }
}

/// Success, and both outputs with single blanks between their words.
fn output(command: &mut Command) -> (bool, String) {
    let output = command.output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().expect("a list").iter().map(|row| row[name].clone()).collect()
}

fn with_broker() -> Desk {
    let mut desk = Desk::new();
    desk.says("context add test -n ADDR", "Commands use context test");
    desk.start("a", "");
    desk
}

#[test]
fn topics_and_offsets_change_only_as_shown_and_confirmed() {
    let mut desk = with_broker();
    desk.start("b", "useServerSideResetOffset=false");
    desk.says("topic create orders -q 2 --attribute queue.type=SimpleCQ", "2 queues on a,b");
    desk.fails("topic create orders -q 9", "exists already");
    desk.says("topic create orders -q 9 --if-not-exists", "Nothing was changed");
    desk.says("produce -t orders < 1 2 3 4 5 6 7 8", "");
    desk.wait("topic list", "orders normal 4 8");
    assert_eq!(column(&desk.json("topic list"), "topic"), json!(["orders"]));
    desk.fails("topic describe ordes", "Did you mean orders?");

    desk.says("mqadmin updateSubGroup -c DefaultCluster -g billing", "");
    desk.says("group reset-offset billing -t orders --to end -y", "orders a 4 0 0 orders b 4 0 0");
    desk.fails("group reset-offset billing --to beginning", "add --yes");
    desk.says("group reset-offset billing --to 1h --dry-run", "orders b 0 4 4 Nothing was changed");
    desk.says("group list", "billing 0 0 0 orders");
    assert_eq!(desk.json("group reset-offset billing --to beginning -y")["done"], true);
    assert_eq!(column(&desk.json("group describe billing")["queues"], "lag"), json!([2, 2, 2, 2]));
    assert_eq!(desk.json("topic describe orders")["groups"][0]["lag"], 8);
    desk.fails("group describe biling", "Did you mean billing?");
    let top = desk.json("top -i 0.1");
    assert_eq!(column(&top["brokers"], "role"), json!(["master", "master"]));
    assert_eq!(column(&top["groups"], "lag"), json!([8]));

    assert_eq!(desk.completes("skua topic describe or"), "orders");
    let by_bash = format!("skua topic delete --context = test -n 127.0.0.1 : {} or", desk.port);
    assert_eq!(desk.completes(&by_bash), "orders");
    assert_eq!(desk.completes("skua group describe bi"), "billing");
    assert_eq!(desk.completes("skua mqadmin topicStatus -t or"), "orders");
    assert_eq!(desk.completes("skua consume -n 127.0.0.1 : 1 -t or"), "");

    desk.fails("topic alter orders -q 1", "1 queue with 2 messages will no longer be read");
    desk.fails("topic alter orders --write-queues 3", "only 2 can be read");
    desk.says("topic alter orders -q 3", "a queues 2 3");
    desk.says("topic alter orders --access read --type fifo -y", "producers will be refused");
    desk.says("topic describe orders", "b 3 3 fifo read queue.type=SimpleCQ");
    desk.fails("topic delete orders", "with 8 messages will be deleted on a,b");
    desk.says("topic delete orders --yes", "These groups read it: billing");
    desk.fails("topic describe orders", "does not exist");
    desk.says("changes orders", "- readQueueNums=2, writeQueueNums=2 + readQueueNums=3");
}

#[test]
fn messages_are_found_followed_and_sent_again() {
    let desk = with_broker();
    desk.says("topic create t -q 1", "");
    desk.says("mqadmin updateSubGroup -c DefaultCluster -g g", "");
    desk.says("produce -t t --key k1 < first", "");
    desk.says("produce -t t < second \x1b[2J", "");
    desk.wait("message find t --key k1", "first");
    desk.wait("message find t", r"\u{1b}[2J");
    let bodies = |line: &str| column(&desk.json(&format!("message find {line}")), "body");
    assert_eq!(bodies("t --since 1h --limit 2"), json!(["second", "\x1b[2J"]));
    for none in ["t --until 1h", "t --key other", "--dead-letters g"] {
        assert_eq!(bodies(none), json!([]), "{none}");
    }
    let first = &desk.json("message find t --key k1")[0];
    let ids = ["uniqueId", "messageId"].map(|id| first[id].as_str().expect("an id"));
    for id in ids {
        desk.says(&format!("message find t --id {id}"), "t on a, queue 0, offset 0");
    }

    let mut tail = desk.command("message tail t --last 1 --max 1");
    let mut tail = Server(tail.stdout(Stdio::piped()).spawn().expect("it runs"));
    let mut lines = BufReader::new(tail.0.stdout.take().expect("piped")).lines();
    assert!(lines.next().expect("a line").expect("text").contains("a:0@2"));
    desk.fails("message resend t --since 1h", "3 messages will be sent again to all groups");
    desk.fails("message resend t --since 1h --limit 2 -y", "nothing was sent");
    desk.says("message resend t --key k1 -y", "Sent 1 message");
    assert!(lines.next().expect("a line").expect("text").ends_with("a:0@3  -  k1  first"));
    assert!(lines.next().is_none());

    // A consumer gives up on the first message.
    let (broker, offset) = parse_offset_id(ids[1]).expect("an offset id");
    let (offset, group) = (offset.0 as i64, "g".into());
    let back = ConsumerSendMsgBack { offset, group, delay_level: -1, ..Default::default() };
    let sent =
        async { Cluster::new(Vec::new(), PATIENCE).broker(&broker.to_string(), &back).await };
    skua_admin::block_on(sent).expect("accepted");
    desk.wait("group describe g", "Dead letters 1");
    desk.says("message resend --dead-letters g -y", "Sent 1 message to group g");
    desk.wait("message find %RETRY%g --full", "RETRY_TOPIC t");
    assert_eq!(desk.json("topic describe t")["messages"], 4, "other groups get nothing");
}

#[test]
fn contexts_bring_user_and_tls_and_no_output_has_a_password() {
    let mut desk = Desk::new();
    desk.says("context add prod -n ADDR --tls-insecure -u root --password-stdin < hush-1", "");
    desk.says(
        "context add ann -n ADDR --tls-insecure -u ann --password-stdin < hush-2",
        "use context prod",
    );
    desk.says("context add plain -n ADDR", "");
    let conf = r#"authenticationEnabled=true
        authorizationEnabled=true
        tls.server.mode=enforcing
        # before: hush-0
        initAuthenticationUser={"username":"root","password":"hush-1"}
        innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"hush-3"}"#;
    desk.start("a", conf);
    desk.says("mqadmin createUser -c DefaultCluster -u ann -p hush-2 --context prod", "");
    let change = &desk.json("changes")[0];
    assert_eq!((&change["user"], &change["action"]), (&json!("root"), &json!("create user")));
    assert!(change["address"].as_str().is_some_and(|from| from.starts_with("127.0.0.1:")));
    desk.fails("--context ann changes", "no permission");
    desk.fails("changes --context plain --timeout 1", "127.0.0.1");
    // Other addresses do not get the account, unless the command line names the context.
    let other = format!("changes -n localhost:{}", desk.port);
    desk.fails(&format!("{other} --timeout 1"), "");
    desk.says(&format!("{other} --context prod"), "create user");
    let elsewhere = |line| output(desk.command(line).env("NAMESRV_ADDR", "127.0.0.1:1")).0;
    assert!(!elsewhere("topic list") && elsewhere("topic list --context=prod"));
    assert!(!desk.says("context list --json", "insecure").contains("hush"));

    desk.write("old.log", "INFO set tls.server.keyPassword=hush-4\n");
    desk.says("produce -t t < hush-5", "");
    desk.says("support-bundle -o help.tgz --data a -c a.conf --logs .", "Wrote help.tgz");
    desk.fails("support-bundle -o help.tgz", "cannot create");
    let open = |name| std::fs::File::open(desk.dir.path().join(name)).expect("a file");
    let mut all = String::new();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(open("help.tgz")));
    for mut entry in archive.entries().expect("an archive").map(|entry| entry.expect("a file")) {
        all += &format!("{}\n", entry.path().expect("a path").display());
        entry.read_to_string(&mut all).expect("text");
    }
    assert_eq!(all.lines().find(|line| line.contains("hush")), None);
    assert_eq!(all.rsplit_once("missing.txt\n").map(|(_, missing)| missing), Some(""));
    for part in ["doctor.txt", "a-0/metrics.txt", "store.txt", "brokerName=a", "changed by request"]
    {
        assert!(all.contains(part), "{part}");
    }
    for name in ["help.tgz", "skua/contexts.json"] {
        assert_eq!(open(name).metadata().expect("a file").permissions().mode() & 0o077, 0);
    }
}

#[test]
fn some_commands_need_no_server() {
    let desk = Desk::new();
    desk.fails("mqadmin updateTopc", "Did you mean updateTopic?");
    assert_eq!(desk.completes("mqadmin updateTopic --readQ"), "--readQueueNums");
    desk.says("completion zsh", "mqadmin");
    desk.fails("context add x -n nowhere", "not HOST:PORT");
    desk.says("context add down -n 127.0.0.1:1", "");
    assert_eq!(desk.completes("skua context use d"), "down");
    desk.fails("topic list --context up", "known: down");
    for line in ["top", "consume -t t", "mqadmin topicList", "bench produce -t t"] {
        desk.fails(line, "127.0.0.1:1");
    }
    desk.says("support-bundle", "Missing: brokers");
    desk.says("context delete down", "no context");

    for (what, word) in [
        ("grafana", "panels"),
        ("alerts", "expr:"),
        ("scrape", "job_name"),
        ("systemd namesrv", "skua namesrv"),
    ] {
        desk.says(&format!("generate {what}"), word);
    }
    let objects = desk.says("generate k8s", "StatefulSet");
    let keys: Vec<_> = objects.split(' ').filter(|word| word.contains('=')).collect();
    desk.write("pod.conf", &keys.join("\n"));
    let mut pod = desk.command("broker -p -c pod.conf");
    let (_, settings) = output(pod.env("POD_INDEX", "1").env("POD_IP", "10.0.0.7"));
    for setting in ["dLegerSelfId=n1", "brokerIP1=10.0.0.7"] {
        assert!(settings.contains(setting), "{settings}");
    }
}
