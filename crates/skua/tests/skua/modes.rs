//! Real processes in every mode that Skua exists for. The clients are `skua produce`, `skua consume`
//! and `skua mqadmin`. `./test official` has the same modes with official clients and more faults.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use skua_interop::{
    Broker, Cluster, ControlledCluster, Kind, Namesrv, Scene, Tuning, free_port, wait_until, wire,
};

use crate::common::{scene, skua, use_binary};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";
const SLAVE_NOT_AVAILABLE: i64 = 11;

/// Runs `skua WORDS` with this input. Returns its output, or its errors if it fails.
pub(crate) fn run(words: &str, input: &str) -> Result<String, String> {
    let mut command = skua();
    command.args(words.split(' ')).stdin(Stdio::piped());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    // A command that fails may not read its input.
    let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// A client that remembers which messages were acknowledged.
struct Client {
    namesrv: String,
    acknowledged: BTreeSet<String>,
}

impl Client {
    /// Creates the topic at all masters.
    fn new(namesrv: &str) -> Self {
        let create =
            format!("mqadmin updateTopic -n {namesrv} -c DefaultCluster -t {TOPIC} -r 2 -w 2");
        wait_until("the topic", LIMIT, || run(&create, "").ok());
        Self { namesrv: namesrv.to_owned(), acknowledged: BTreeSet::new() }
    }

    /// Sends 20 messages. Waits until the cluster takes them, because it may be electing a master.
    fn send(&mut self) {
        let first = self.acknowledged.len();
        let lines: Vec<_> = (first..first + 20).map(|nth| format!("message {nth}")).collect();
        let produce = format!("produce -n {} -t {TOPIC}", self.namesrv);
        wait_until("acknowledged sends", LIMIT, || run(&produce, &lines.join("\n")).ok());
        self.acknowledged.extend(lines);
    }

    fn reads_all(&self) {
        let consume = format!("consume -n {} -t {TOPIC} --from beginning", self.namesrv);
        wait_until("all acknowledged messages", LIMIT, || {
            let read: BTreeSet<_> = run(&consume, "").ok()?.lines().map(str::to_owned).collect();
            (read == self.acknowledged).then_some(())
        });
    }
}

pub(crate) fn broker(scene: &Scene, folder: &str, namesrv: &str, keys: &str) -> Broker {
    let common = "brokerIP2=127.0.0.1\nmappedFileSizeCommitLog=1048576\nslaveReadEnable=true";
    let settings = vec![common, keys.to_owned().leak()];
    Broker::start_tuned(scene, Kind::Skua, folder, namesrv, Tuning { settings, java_options: None })
}

/// A master with this role, and its slave.
fn pair(scene: &Scene, name: &str, namesrv: &str, role: &str) -> [Broker; 2] {
    let mut master = broker(scene, name, namesrv, &format!("brokerRole={role}"));
    master.wait_registered();
    let keys = format!("brokerName={name}\nbrokerId=1\nbrokerRole=SLAVE");
    let mut slave = broker(scene, &format!("{name}-slave"), namesrv, &keys);
    slave.wait_registered();
    wait_until("the slave", LIMIT, || wire::is_followed(&master.addr).then_some(()));
    [master, slave]
}

/// The line `dLegerPeers`, with free ports.
fn new_peers(size: usize) -> &'static str {
    let peers: Vec<_> = (0..size).map(|nth| format!("n{nth}-127.0.0.1:{}", free_port())).collect();
    format!("dLegerPeers={}", peers.join(";")).leak()
}

/// The members of a Raft group. Their folders have the name of the installation.
fn group(scene: &Scene, installation: &str, size: usize, namesrv: &str, keys: &str) -> Vec<Broker> {
    let peers = new_peers(size);
    let member = |nth| {
        let keys = format!(
            "brokerName=broker-a\nenableDLegerCommitLog=true\n{peers}\ndLegerSelfId=n{nth}\n{keys}"
        );
        broker(scene, &format!("{installation}-{nth}"), namesrv, &keys)
    };
    (0..size).map(member).collect()
}

fn member_with_role(members: &[Broker], role: &str) -> usize {
    let has_role = |member: &Broker| {
        let status = wire::raft_status(&member.addr);
        status.is_some_and(|status| status["role"] == role && status["leader"].is_string())
    };
    wait_until(role, LIMIT, || members.iter().position(has_role))
}

fn wait_same_logs(brokers: &[Broker]) {
    wait_until("the same log at all brokers", LIMIT, || {
        let first = brokers[0].log();
        (!first.is_empty() && brokers.iter().all(|broker| broker.log() == first)).then_some(())
    });
}

/// The doctor's findings with this code.
fn findings(namesrv: &str, code: &str) -> Vec<Value> {
    let output = skua().args(["doctor", "--json", "-n", namesrv]).output().expect("it runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let all = report["findings"].as_array().expect("a list");
    all.iter().filter(|finding| finding["code"] == code).cloned().collect()
}

fn route(namesrv: &str, topic: &str) -> Option<Value> {
    let (_, body) = wire::call(namesrv, 105, json!({ "topic": topic }), b"")?;
    skua_protocol::json::from_trusted(&body).ok()
}

#[test]
fn one_master_creates_a_topic_on_the_first_send_and_keeps_it_through_a_crash() {
    let scene = scene();
    let mut cluster = Cluster::start_of(&scene, Kind::Skua);
    let namesrv = cluster.namesrv().to_owned();
    let mut client = Client { namesrv, acknowledged: BTreeSet::new() };
    client.send();
    cluster.crash();
    client.send();
    client.reads_all();
}

#[test]
fn several_masters_share_a_topic_and_one_serves_while_the_other_is_down() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut masters = ["a", "b"].map(|name| broker(&scene, name, &namesrv.addr, ""));
    masters.iter_mut().for_each(Broker::wait_registered);
    let mut client = Client::new(&namesrv.addr);
    client.send();
    assert!(masters.iter().all(|master| !master.log().is_empty()), "both have messages");
    masters[0].process.kill();
    client.send();
    masters[0].start_again(Kind::Skua);
    client.reads_all();
}

#[test]
fn an_asynchronous_slave_catches_up_and_serves_consumers_without_its_master() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut brokers = pair(&scene, "a", &namesrv.addr, "ASYNC_MASTER");
    let mut client = Client::new(&namesrv.addr);
    brokers[1].process.kill();
    client.send();
    brokers[1].start_again(Kind::Skua);
    wait_same_logs(&brokers);
    client.reads_all();
    wait_until("the topic at the slave", LIMIT, || {
        let (_, topics) = wire::call(&brokers[1].addr, 21, json!({}), b"")?;
        String::from_utf8_lossy(&topics).contains(TOPIC).then_some(())
    });
    brokers[0].process.kill();
    client.reads_all();
}

#[test]
fn a_synchronous_master_acknowledges_only_what_its_slave_has() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut brokers = pair(&scene, "a", &namesrv.addr, "SYNC_MASTER");
    let mut client = Client::new(&namesrv.addr);
    client.send();
    brokers.iter_mut().for_each(|broker| broker.process.kill());
    assert!(brokers[1].log() == brokers[0].log(), "the slave has all acknowledged messages");
    brokers[0].start_again(Kind::Skua);
    assert_eq!(wire::send_code(&brokers[0].addr), SLAVE_NOT_AVAILABLE);
    brokers[1].start_again(Kind::Skua);
    client.send();
    client.reads_all();
}

#[test]
fn two_masters_and_two_slaves_serve_while_one_of_four_name_servers_lives() {
    let scene = scene();
    let mut namesrvs = [(); 4].map(|()| Namesrv::start(&scene, Kind::Skua));
    let all = namesrvs.each_ref().map(|namesrv| namesrv.addr.as_str()).join(";");
    let pairs = ["a", "b"].map(|name| pair(&scene, name, &all, "SYNC_MASTER"));
    for namesrv in &namesrvs {
        wait_until("all brokers at each name server", LIMIT, || {
            let list = wire::cluster_list(&namesrv.addr)?;
            pairs.iter().flatten().all(|broker| list.contains(&broker.addr)).then_some(())
        });
    }
    let mut client = Client::new(&all);
    client.send();
    namesrvs[..3].iter_mut().for_each(|namesrv| namesrv.process.kill());
    client.send();
    client.reads_all();
    pairs.iter().for_each(|pair| wait_same_logs(pair));
}

#[test]
fn a_raft_group_loses_nothing_when_its_leaders_are_killed() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut members = group(&scene, "member", 3, &namesrv.addr, "");
    let mut client = Client::new(&namesrv.addr);
    for _ in 0..2 {
        client.send();
        let leader = member_with_role(&members, "leader");
        members[leader].process.kill();
        client.send();
        client.reads_all();
        members[leader].launch_again();
        wait_same_logs(&members);
    }
}

/// A name in DNS can lead to a broker of another installation. Here a wrong port does the same.
#[test]
fn a_follower_does_not_take_a_stranger_at_its_leaders_address_for_its_leader() {
    let scene = scene();
    let [their_namesrv, our_namesrv] = [(); 2].map(|()| Namesrv::start(&scene, Kind::Skua));
    let theirs = group(&scene, "theirs", 1, &their_namesrv.addr, "");
    Client::new(&their_namesrv.addr).send();
    let (_, port) = theirs[0].addr.rsplit_once(':').expect("host:port");
    let ours = group(&scene, "ours", 2, &our_namesrv.addr, &format!("advertisedPort={port}"));
    let follower = &ours[member_with_role(&ours, "follower")];
    assert_ne!(wire::send_code(&follower.addr), 0, "the stranger has stored our message");
    wait_until("the cause in the log", LIMIT, || {
        follower.process.output().contains("in another group with the same name").then_some(())
    });
    let (_, topics) = wire::call(&follower.addr, 21, json!({}), b"").expect("an answer");
    assert!(!String::from_utf8_lossy(&topics).contains(TOPIC));
}

#[test]
fn a_controller_elects_the_slave_when_the_master_is_killed() {
    use_binary();
    let mut cluster = ControlledCluster::start((Kind::Skua, 3), &[Kind::Skua; 2], &[]);
    let mut client = Client::new(&cluster.namesrv.addr);
    client.send();
    let master = cluster.wait_in_sync(2);
    cluster.brokers[master].process.kill();
    assert_ne!(cluster.wait_in_sync(1), master);
    client.reads_all();
    cluster.brokers[master].launch_again();
    cluster.wait_in_sync(2);
    client.send();
    client.reads_all();
    cluster.wait_same_logs();
}

#[test]
fn a_raft_group_goes_on_at_new_addresses() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut members = group(&scene, "member", 3, &namesrv.addr, "");
    let mut client = Client::new(&namesrv.addr);
    client.send();
    wait_same_logs(&members);
    members.iter_mut().for_each(|member| member.process.kill());
    // A member with an empty store learns the old addresses from the others.
    std::fs::remove_dir_all(members[2].store()).expect("its store");
    let peers = new_peers(3);
    members.iter_mut().for_each(|member| member.launch_moved(&[peers]));
    client.send();
    client.reads_all();
    wait_same_logs(&members);
    assert!(findings(&namesrv.addr, "raft-list-differs").is_empty());
}

#[test]
fn a_member_that_is_added_again_at_a_new_address_is_reached_despite_old_files() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut members = group(&scene, "member", 3, &namesrv.addr, "");
    let mut client = Client::new(&namesrv.addr);
    client.send();
    let moved = member_with_role(&members, "follower");
    let status = wire::raft_status(&members[moved].addr).expect("a status");
    let address = format!("127.0.0.1:{}", free_port());
    let listed = (0..3).map(|nth| {
        if nth == moved {
            format!("n{nth}-{address}")
        } else {
            format!("n{nth}-{}", status["members"][nth]["address"].as_str().expect("text"))
        }
    });
    let peers: &str = format!("dLegerPeers={}", listed.collect::<Vec<_>>().join(";")).leak();
    let raft = |action: &str, words: &str| {
        let command = format!("raft {action} -n {} -b broker-a {words}", namesrv.addr);
        wait_until(action, LIMIT, || run(&command, "").ok());
    };
    members[moved].process.kill();
    raft("remove", &format!("n{moved}"));
    std::fs::remove_dir_all(members[moved].store()).expect("its store");
    members[moved].launch_moved(&[peers]);
    raft("add", &format!("n{moved} {address}"));
    client.send();
    wait_same_logs(&members);

    // The doctor advises to correct the other files, and to restart these members.
    assert!(!findings(&namesrv.addr, "raft-list-differs").is_empty());
    for nth in (0..3).filter(|nth| *nth != moved) {
        members[nth].process.kill();
        members[nth].set(&[peers]);
        members[nth].start_again(Kind::Skua);
    }
    client.send();
    wait_same_logs(&members);
    assert!(findings(&namesrv.addr, "raft-list-differs").is_empty());
}

#[test]
fn controllers_and_their_brokers_go_on_at_new_addresses() {
    use_binary();
    let mut cluster = ControlledCluster::start((Kind::Skua, 3), &[Kind::Skua; 2], &[]);
    let mut client = Client::new(&cluster.namesrv.addr);
    client.send();
    cluster.brokers.iter_mut().for_each(|broker| broker.process.kill());
    cluster.controllers.move_all();
    let controllers: &str = format!("controllerAddr={}", cluster.controllers.addr()).leak();
    cluster.brokers.iter_mut().for_each(|broker| broker.launch_moved(&[controllers]));
    cluster.wait_in_sync(2);
    client.send();
    client.reads_all();
    cluster.wait_same_logs();
}

#[test]
fn a_master_and_its_slave_go_on_at_new_addresses() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut brokers = pair(&scene, "a", &namesrv.addr, "SYNC_MASTER");
    let mut client = Client::new(&namesrv.addr);
    client.send();
    brokers.iter_mut().for_each(|broker| broker.process.kill());
    brokers.iter_mut().for_each(|broker| broker.launch_moved(&[]));
    client.send();
    client.reads_all();
    wait_same_logs(&brokers);
}

#[test]
fn two_brokers_with_one_name_and_id_are_named_until_one_is_stopped() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut brokers = ["first", "second"].map(|folder| {
        let mut broker = broker(&scene, folder, &namesrv.addr, "brokerName=a");
        broker.wait_registered();
        broker
    });
    let names_both = |text: &str| {
        text.contains("same name and id") && brokers.iter().all(|one| text.contains(&one.addr))
    };
    let found = findings(&namesrv.addr, "broker-duplicate");
    assert!(found.len() == 1 && names_both(&found[0].to_string()), "{found:?}");
    wait_until("the line in the name server's log", LIMIT, || {
        namesrv.process.output().lines().any(names_both).then_some(())
    });
    brokers[0].stop();
    assert!(findings(&namesrv.addr, "broker-duplicate").is_empty());
}

#[test]
fn update_topic_obeys_every_option() {
    let scene = scene();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut masters = ["a", "b"].map(|name| broker(&scene, name, &namesrv.addr, ""));
    masters.iter_mut().for_each(Broker::wait_registered);
    let update =
        |options: &str| run(&format!("mqadmin updateTopic -n {} {options}", namesrv.addr), "");
    let config = |master: &Broker, topic: &str| {
        let (_, body) = wire::call(&master.addr, 21, json!({}), b"").expect("an answer");
        serde_json::from_slice::<Value>(&body).expect("JSON")["topicConfigTable"][topic].take()
    };
    let values = |config: Value| {
        let keys =
            ["readQueueNums", "writeQueueNums", "perm", "order", "topicSysFlag", "attributes"];
        Value::from_iter(keys.map(|key| config[key].clone()))
    };

    update("-c DefaultCluster -t plain").expect("created");
    update("-c DefaultCluster -t all -r 3 -w 2 -p 4 -o true -u true -s true -a +message.type=FIFO")
        .expect("created");
    for master in &masters {
        assert_eq!(values(config(master, "plain")), json!([8, 8, 6, false, 0, {}]));
        let attributes = json!({ "message.type": "FIFO" });
        assert_eq!(values(config(master, "all")), json!([3, 2, 4, true, 3, attributes]));
    }
    let queues = route(&namesrv.addr, "all").expect("a route")["queueDatas"].take();
    assert_eq!(queues.as_array().map(Vec::len), Some(2), "{queues}");
    assert!(run(&format!("produce -n {} -t all", namesrv.addr), "x").is_err(), "it is read-only");

    update(&format!("-b {} -t all -r 5 -w 5 -o true -a -message.type", masters[0].addr))
        .expect("changed");
    assert_eq!(values(config(&masters[0], "all")), json!([5, 5, 6, true, 0, {}]));
    assert_eq!(config(&masters[1], "all")["readQueueNums"], 3);
    assert!(update("-t nowhere").is_err(), "-b or -c is needed");
}

#[test]
fn messages_are_sent_received_and_acknowledged_by_grpc() {
    let scene = scene();
    let cluster = Cluster::start_of(&scene, Kind::Skua);
    let bench = |what: &str, count: u32| {
        let (namesrv, endpoint) = (cluster.namesrv(), cluster.grpc());
        let options = format!("-n {namesrv} --grpc {endpoint} -t {TOPIC} --json --warm-up 0 -i 1");
        let report = run(&format!("bench {what} {options} --count {count}"), "").expect("a report");
        let report: Value = serde_json::from_str(&report).expect("JSON");
        assert_eq!(report["errors"], json!([]), "{report}");
        report["messages"].as_u64().expect("a number")
    };
    assert_eq!(bench("produce", 50), 50);
    assert_eq!(bench("consume", 50), 50);
}
