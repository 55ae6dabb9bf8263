//! The commands of `docs/reference/command-line.md`, against running servers.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::common::{Server, ports, skua};
use serde_json::{Value, json};
use skua_cluster::client::RawClient;
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::request::{ConsumerSendMsgBack, HeartBeat, UpdateConsumerOffset};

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
    assert_eq!(desk.completes("skua consume or"), "orders");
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

    changes_of_users_can_be_repeated(&desk);
    desk.start("c", "brokerClusterName=other");
    desk.says("group create billing -c other", "on c");
    desk.fails("group delete billing -y", "choose a --cluster");
    desk.says("group delete billing -c other -y", "deleted on c with");
    desk.fails("group alter billing -c other --retries 3", "does not exist");
    desk.says("group alter billing -c DefaultCluster --retries 3", "b retries 16 3");
}

/// Each change begins as if an earlier try had reached only broker a.
fn changes_of_users_can_be_repeated(desk: &Desk) {
    let brokers = column(&desk.json("cluster status")["brokers"], "address");
    let [a, b] = [0, 1].map(|nth| brokers[nth].as_str().expect("an address"));
    desk.says(&format!("mqadmin createUser -b {a} -u ann -p hush-1"), "");
    desk.fails("user allow ann pub -t orders", &format!("done only on {a}: not on {b}"));
    desk.says("user create ann --password-stdin < hush-1", "keep the old password");
    desk.fails("user create ann --password-stdin < hush-1", "exists already");
    desk.says("user revoke ann -t orders -y", "Removed 1 rule");
    desk.says(&format!("mqadmin deleteUser -b {a} -u ann"), "");
    desk.says("user delete ann -y", "Deleted user ann");
    desk.fails("user describe ann", "does not exist");
}

#[test]
fn a_message_is_tracked_in_the_queue_of_its_own_broker() {
    let mut desk = with_broker();
    desk.start("b", "");
    desk.says("topic create t -q 1", "");
    desk.wait("topic describe t", "b 1 1 normal");
    let cluster = RawClient::new(vec![format!("127.0.0.1:{}", desk.port)], PATIENCE);
    let beat = json!({"clientID": "c", "consumerDataSet": [{"groupName": "g",
        "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
        "subscriptionDataSet": [{"topic": "t", "subString": "*"}]}]});
    let tracked = async {
        for (name, broker) in cluster.info().await?.broker_addr_table {
            let addr = &broker.broker_addrs[&0];
            desk.says(&format!("mqadmin sendMessage -t t -p x -b {name} -i 0"), "SEND_OK");
            cluster.broker_with(addr, &HeartBeat {}, beat.to_string()).await?;
            let (consumer_group, topic, commit_offset) =
                ("g".into(), "t".into(), (name == "b").into());
            cluster
                .broker(
                    addr,
                    &UpdateConsumerOffset { consumer_group, topic, queue_id: 0, commit_offset },
                )
                .await?;
        }
        desk.wait("mqadmin queryMsgByOffset -t t -b b -i 0 -o 0", "trackType=CONSUMED");
        desk.wait("mqadmin topicRoute -t %RETRY%g", r#""a""#);
        desk.says("mqadmin queryMsgByOffset -t t -b a -i 0 -o 0", "trackType=NOT_CONSUME_YET");
        Ok::<_, skua_cluster::failure::AdminError>(())
    };
    skua_admin::block_on(tracked).expect("accepted");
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
        async { RawClient::new(Vec::new(), PATIENCE).broker(&broker.to_string(), &back).await };
    skua_admin::block_on(sent).expect("accepted");
    desk.wait("group describe g", "Dead letters 1");
    desk.says("message resend --dead-letters g -y", "Sent 1 message to group g");
    desk.wait("message find %RETRY%g --full", "RETRY_TOPIC t");
    assert_eq!(desk.json("topic describe t")["messages"], 4, "other groups get nothing");

    one_grammar(&desk);
    groups_and_limits(&desk);
    skips_and_dead_letters(&desk);
}

fn one_grammar(desk: &Desk) {
    desk.says("produce Greetings < a b c", "Created topic Greetings");
    desk.wait("topic describe Greetings", "Messages 3");
    for line in ["produce Greeting < a", "consume Greeting", "message send Greeting a"] {
        desk.fails(line, "Did you mean Greetings?");
    }
    desk.says("message send Greeting a --create", "Created topic Greeting,");
    desk.fails("consume t -t t", "named twice");
    assert_eq!(desk.json("consume t --from 10m --max 1")["body"], "first");
    desk.fails("consume t --since 1760000000000", "not a time");
    assert_eq!(desk.json("consume t --since 10m --max 1")["body"], "first");
    desk.says("message find -t t --key k1", "first");
    desk.says("message send t later --delay 1h", "It is due in");
    desk.says("message find t --queue 0 --offset 1", "queue 0, offset 1");
    desk.fails("message find t --queue 0 --offset 4", "has offsets 0 to 3");
    desk.fails("message find t --queue 1 --offset 0", "It has queue 0 on a");

    // These are the queues that Java's proxy chooses.
    desk.says("topic create steps --type fifo", "group create GROUP --ordered");
    assert_eq!(desk.json("message send steps x --message-group order-1")["queueId"], 3);
    desk.says("produce steps --message-group user-42 --batch 2 < y z", "Sent 2 messages");
    assert_eq!(column(&desk.json("message find steps --queue 1"), "body"), json!(["y", "z"]));

    desk.says("user create ann --password-stdin < hush-1", "access control is off");
    desk.says("user allow ann pub,sub --topic t --group g", "Saved 2 rules");
    desk.fails("user deny ann pub --topic t", "will be replaced");
    desk.says("user revoke ann --group g -y", "Removed 1 rule");
    desk.says("user alter ann --enabled false -y", "will be refused");
    desk.says("user describe ann", "Enabled no RESOURCE DECISION ACTIONS ONLY FROM Topic:t Allow");
    desk.fails("user delete an", "Did you mean ann?");
    desk.says("user delete ann -y", "Deleted user ann");

    desk.fails("cluster forget a", "no name server has lost a broker a");
    let broker = desk.json("cluster status")["brokers"][0]["address"].take();
    let broker = broker.as_str().expect("an address");
    for line in ["topic list", "produce t", "mqadmin topicList", "cluster status", "doctor"] {
        desk.fails(&format!("{line} -n {broker}"), "name server is at");
    }
}

fn groups_and_limits(desk: &Desk) {
    desk.says("group create trial --retries 1", "Created group trial on a");
    desk.fails("group create trial", "exists already");
    assert_eq!(desk.says("consume t -g trial --commit --max 2", ""), "first second");
    desk.says("group describe trial", "Lag 2");
    desk.fails("consume t -g tial --commit", "Did you mean trial?");
    desk.says("consume t -g trail --max 1", "first");
    for skips in ["--from end", "--since 1s", "--tag A"] {
        desk.fails(&format!("consume t -g trial --commit {skips}"), "cannot be used with");
    }
    desk.says("consume t -g trial --commit", "first");
    assert_eq!(desk.says("consume t -g trial --commit", ""), "");
    desk.fails("group alter trial --enabled false", "add --yes");
    desk.says("group alter trial --retries 5", "a retries 1 5");
    desk.says("group delete trial -y", "Deleted group trial");
    desk.fails("group describe trial", "does not exist");

    desk.says("topic create slow -q 1 --max-rate 500", "");
    desk.fails("topic alter slow --max-rate 1", "sends above the limit will be refused");
    desk.says("topic alter slow --max-rate 1 -y", "a max rate 500 1");
    let many = format!("produce slow < {}", ["x"; 20].join(" "));
    desk.fails(&many, "refuses");
    desk.says("topic alter slow --max-rate none", "a max rate 1 -");
    desk.says(&many, "Sent 20 messages");
}

fn skips_and_dead_letters(desk: &Desk) {
    let letters = |group| desk.json(&format!("group describe {group}"))["deadLetterState"].take();
    desk.says("message resend --dead-letters g -y", "no new dead letters");
    desk.fails("group skip g", "no broker reports a stuck queue");
    desk.fails("group skip g -t t -q 0 -o 0", "first Group g will skip this message");
    desk.fails("group skip g -t t -q 0 -o 1 -y", "the next message of g has the offset 0");
    for offset in 0..2 {
        desk.says(&format!("group skip g -t t -q 0 -o {offset} -y"), "Skipped offset");
    }
    desk.fails("message resend --dead-letters g -y", "while one of its consumers runs");
    desk.says("consume %RETRY%g -g g --commit", "first");
    desk.says("message resend --dead-letters g -q 0 -o 2 -y", "No dead letter was marked");
    assert_eq!(letters("g")["new"], 2);
    desk.says("message resend --dead-letters g -y", "Sent 2 messages to group g");
    desk.says("group describe g", "3 (2 sent again at");
    desk.says("message resend --dead-letters g --all -y", "Sent 3 messages");
    desk.says("group skip g -t t -q 0 -o 2 -y", "");
    for both in ["--dismiss -o 3", "--all -o 3", "--dismiss -l 1", "--dismiss-first a --all"] {
        desk.fails(&format!("message resend --dead-letters g {both} -y"), "cannot be used with");
    }
    desk.says("message resend --dead-letters g --dismiss -y", "Dismissed 1 new dead letter");
    assert_eq!(letters("g")["new"], 0);

    // An ordered group reads no retries. Its letter returns to the queue of its message group.
    desk.says("group create shipping --ordered", "Created ordered group");
    desk.says("group skip shipping -t steps -q 3 -o 0 -y", "");
    desk.fails("message resend --dead-letters shipping -y", "--to topic");
    desk.says("group describe shipping", "resend --dead-letters shipping --to topic");
    desk.says("message resend --dead-letters shipping --to topic -y", "all groups of steps");
    assert_eq!(desk.json("message find steps -q 3 -o 1")[0]["body"], "x");
    assert_eq!(letters("shipping")["new"], 0);

    // The second of three letters has lost its topic.
    desk.says("topic create gone -q 1", "");
    desk.says("message send gone x", "");
    for place in ["steps -q 1 -o 0", "gone -q 0 -o 0", "steps -q 1 -o 1"] {
        desk.says(&format!("group skip shipping -t {place} -y"), "");
    }
    desk.says("topic delete gone -y", "");
    let resend = "message resend --dead-letters shipping --to topic -y";
    desk.fails(resend, "sent 1 of 3 messages: stopped at the dead letter at offset 2 on a");
    desk.fails(resend, "--dismiss-first a");
    desk.says(&format!("{resend} --dismiss-first a"), "at offset 2 on a");
    desk.says(resend, "Sent 1 message");

    // The retry topic of a group that pops has the topic in its name, and that name is no group.
    desk.says("mqadmin updateTopic -c DefaultCluster -t %RETRY%g_t -r 1 -w 1", "");
    desk.wait("mqadmin topicRoute -t %RETRY%g_t", r#""a""#);
    desk.says("message send %RETRY%g_t x", "");
    desk.fails("group describe g_t", "does not exist");
}

/// Each consumer may write such letters for its own group, so the sender's rights do not matter here.
#[test]
fn a_forged_dead_letter_does_not_leave_its_group() {
    let mut desk = Desk::new();
    desk.says("context add test -n ADDR -u root --password-stdin < secret-1", "");
    let conf = r#"authenticationEnabled=true
        authorizationEnabled=true
        initAuthenticationUser={"username":"root","password":"secret-1"}"#;
    desk.start("a", conf);
    for line in ["topic create paid -q 1", "group create g", "group create other"] {
        desk.says(line, "");
    }
    desk.says("message send paid real --tag A", "");
    desk.says("group skip g -t paid -q 0 -o 0 -y", "");
    desk.wait("message find %DLQ%g", "real");
    let resend = "message resend --dead-letters g --to topic -y";
    desk.says(resend, "Sent 1 message to all groups of paid");

    let real = &desk.json("message find %DLQ%g -q 0 -o 0")[0]["properties"];
    let id = real["ORIGIN_MESSAGE_ID"].as_str().expect("an id");
    let forged = [
        "-p RETRY_TOPIC=paid",
        "-p DLQ_ORIGIN_TOPIC=paid",
        "-p RETRY_TOPIC=%RETRY%g_paid -p ORIGIN_GROUP=other",
        &format!("-p RETRY_TOPIC=paid -p ORIGIN_MESSAGE_ID={id}"),
    ];
    for (offset, properties) in (1..).zip(forged) {
        desk.says(&format!("message send %DLQ%g forged {properties}"), "");
        desk.wait(&format!("message find %DLQ%g -q 0 -o {offset}"), "forged");
        desk.fails(resend, "--trust-topic paid");
        desk.fails(&format!("{resend} --trust-topic another"), "--trust-topic paid");
        let to_other = format!("message resend --dead-letters g -q 0 -o {offset} -g other -y");
        desk.fails(&to_other, "has no message with its id and body");
        desk.says(&format!("{resend} --dismiss-first a"), "");
    }
    assert_eq!(column(&desk.json("message find paid"), "body"), json!(["real", "real"]));
    desk.says("message resend --dead-letters g -q 0 -o 1 --to topic --trust-topic paid -y", "Sent");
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

    std::fs::create_dir(desk.dir.path().join("deeper")).expect("a folder");
    desk.write("deeper/old.log", "INFO set tls.server.keyPassword=hush-4\n");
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
    for part in [
        "doctor.txt",
        "a-0/metrics.txt",
        "store.txt",
        "brokerName=a",
        "changed by request",
        "deeper-old.log",
    ] {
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
    desk.says("version", env!("CARGO_PKG_VERSION"));
    desk.says("help group skip", "dead letter");
    desk.fails("broker list", "skua cluster status");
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
}
