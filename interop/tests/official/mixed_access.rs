//! Access control in a cluster of both kinds: Java's and Skua's brokers follow each other and register
//! at name servers of both kinds, and clients work with all of them.

use std::cell::RefCell;
use std::fs;
use std::time::Duration;

use serde_json::json;
use skua_interop::{
    Admin, Broker, Client, Driver, Host, Kind, Namesrv, Scene, Tuning, skua, wait_until, wire,
};

use super::access::{ACCESS, ADMIN, ANN, as_user, make_topic, send_fields, users};

const LIMIT: Duration = Duration::from_secs(90);
/// A send is answered with 0 only if the slave has the message.
const MASTER: [&str; 2] = ["brokerRole=SYNC_MASTER", "inSyncReplicas=2"];

/// A pair with this broker name. The folders are named after the broker name and the role.
fn pair(scene: &Scene, kinds: [Kind; 2], name: &'static str, namesrv: &str) -> [Broker; 2] {
    let name: &'static str = format!("brokerName={name}").leak();
    let start = |kind, own: [&'static str; 2]| {
        let common = [name, "brokerIP2=127.0.0.1", "slaveReadEnable=true"];
        let settings = [&ACCESS[..], &common, &own].concat();
        let folder = format!("{}-{}", &name["brokerName=".len()..], own[0]);
        let tuning = Tuning { settings, java_options: None };
        Broker::start_tuned(scene, kind, &folder, namesrv, tuning)
    };
    [start(kinds[0], MASTER), start(kinds[1], ["brokerRole=SLAVE", "brokerId=1"])]
}

/// Checks that `skua apply` reaches masters and slaves of both kinds, and that each keeps all settings.
fn apply_and_export(scene: &Scene, namesrv: &str, java_slave: &str) {
    const FILE: &str = "topics:
- {name: mine, queues: 1}
- {name: sorted, queues: 2, type: fifo, order: true, attributes: {max.messages.per.second: 9}}
groups:
- {name: pops, pop: [{topic: sorted, shareQueues: 1}], forbiddenTopics: [mine], retryPolicy: {multiplier: 3}}
- {name: lists, retryPolicy: {delaysMillis: [1, 2]}, attributes: {priority.factor: 5}, subscriptions: [{topic: mine}]}
users:
- {name: eve, passwordEnv: EVE, rules: [{resource: 'Topic:*', allow: [get], from: [127.0.0.0/8], default: true}]}
";
    let run = |line: &str, password: &str, expected: &str| {
        let mut command = skua();
        command.args(line.split(' ')).args(["-n", namesrv]).current_dir(scene.path());
        if !line.starts_with("mqadmin") {
            // A JVM that shares the machine with other tests can need more than the usual 5 s.
            command.args(["--timeout", "30"]);
        }
        command.envs([
            ("SKUA_ACCESS_KEY", ADMIN.0),
            ("SKUA_SECRET_KEY", ADMIN.1),
            ("EVE", password),
        ]);
        let output = command.output().expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let is_right =
            output.status.success() && text.contains(expected) && !text.contains("-secret");
        assert!(is_right, "{line}: {text}");
    };
    fs::write(scene.path().join("file.yml"), FILE).expect("a file");
    run("apply -f file.yml --yes", "first-secret", "+ user eve on java-a,java-a/1,skua-b,skua-b/1");
    run("apply -f file.yml --yes", "eve-secret", "password old -> new");
    run("apply -f file.yml", "eve-secret", "No difference");
    let fields = json!({"topic": "mine", "queueId": "0"});
    assert_eq!(as_user(java_slave, ("eve", "eve-secret"), 30, fields, "").0, 0);
    run("export -o all.yml", "", "3 topics, 2 groups, 6 users");
    run("export -b java-a --passwords secrets", "", "passwordFile");
    run("apply -f all.yml --prune", "", "No difference");
    let less = "topics: [{name: mine, queues: 1}, {name: sorted, queues: 2, brokers: [java-a]}]\ngroups: []";
    fs::write(scene.path().join("file.yml"), less).expect("a file");
    run("apply -f file.yml --prune --yes", "", "- topic sorted on skua-b ");
    run("apply -f file.yml --prune", "", "No difference");
    run("mqadmin topicRoute -t sorted", "", "java-a");
}

#[test]
fn brokers_and_name_servers_of_both_kinds_work_together() {
    let scene = Scene::new();
    // The account of the brokers.
    let tuning = Tuning { settings: vec![ACCESS[5]], java_options: None };
    let own = Namesrv::start_tuned(&scene, Kind::Skua, &tuning);
    let java = Namesrv::start_at(&scene, Kind::Java, "java-namesrv", &Host::default());
    let namesrv = format!("{};{}", own.addr, java.addr);
    let mut of_java = pair(&scene, [Kind::Java, Kind::Skua], "java-a", &namesrv);
    let mut of_skua = pair(&scene, [Kind::Skua, Kind::Java], "skua-b", &namesrv);
    let mut driver = Driver::start(&scene, Client::Java4, &namesrv);
    for broker in of_java.iter_mut().chain(&mut of_skua) {
        broker.wait_registered();
        wait_until("the broker at Java's name server", LIMIT, || {
            wire::cluster_list(&java.addr)?.contains(&broker.addr).then_some(())
        });
    }
    // Skua's SYNC_MASTER acknowledges no change without its slave.
    let send = || as_user(&of_skua[0].addr, ADMIN, 310, send_fields("first"), "hello").0;
    wait_until("Java's slave at its master", LIMIT, || (send() == 0).then_some(()));
    for [master, slave] in [&of_java, &of_skua] {
        users(&master.addr);
        users(&slave.addr);
        make_topic(&master.addr, "mine");
        let send = || as_user(&master.addr, ANN, 310, send_fields("mine"), "hello").0;
        wait_until("a message at master and slave", LIMIT, || (send() == 0).then_some(()));
        wait_until("the master's log at the slave", LIMIT, || {
            (slave.log() == master.log()).then_some(())
        });
    }

    apply_and_export(&scene, &namesrv, &of_skua[1].addr);

    let account = format!("ak={} sk={} poll=1000", ANN.0, ANN.1);
    driver.run(&format!("producer p group=producers {account} timeout=8000"));
    driver.run("send p topic=mine mode=sync count=40 prefix=m");
    let sent = driver.sent("mine");
    for broker in ["java-a", "skua-b"] {
        assert!(sent.iter().any(|sent| sent.get("broker") == broker), "nothing sent to {broker}");
    }
    // Skua's slave serves the messages of Java's master.
    let [master, slave] = &mut of_java;
    wait_until("the topic and the messages at the slave", LIMIT, || {
        let topic = as_user(&slave.addr, ADMIN, 351, json!({"topic": "mine"}), "");
        (topic.0 == 0 && slave.log() == master.log()).then_some(())
    });
    master.process.kill();
    driver.run(&format!("consumer c group=mine topic=mine kind=concurrent {account}"));
    driver.wait_got_all(&sent);
    driver.finish();
}

#[test]
fn mqadmin_of_java_copies_users_and_administers_both_kinds() {
    let scene = Scene::new();
    // Learns from Skua's broker who may change something.
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut brokers = [(Kind::Java, "java-a"), (Kind::Skua, "skua-b")].map(|(kind, name)| {
        let settings = [&ACCESS[..], &["showPasswords=true"]].concat();
        let tuning = Tuning { settings, java_options: None };
        Broker::start_tuned(&scene, kind, name, &namesrv.addr, tuning)
    });
    let admin = RefCell::new(Admin::java_as(ADMIN));
    brokers.iter_mut().for_each(Broker::wait_registered);
    let [java, skua] = [&brokers[0].addr, &brokers[1].addr];
    let run = |words: String| {
        let words = format!("{words} -n {}", namesrv.addr);
        let output = admin.borrow_mut().run(&words.split(' ').collect::<Vec<_>>());
        format!("{}{}", output.out, output.err)
    };
    let tells = |words: String, expected: &[&str]| {
        let told = run(words.clone());
        assert!(expected.iter().all(|text| told.contains(text)), "{words}: {told}");
    };

    tells(format!("createUser -b {java} -u ann -p ann-secret"), &["success"]);
    let rule = "-s User:ann -r Topic:mine,Group:mine -a Pub,Sub -d Allow";
    tells(format!("createAcl -b {java} {rule}"), &["success"]);
    tells(format!("copyUser -f {java} -t {skua}"), &["copy user of ann"]);
    tells(format!("copyAcl -f {java} -t {skua}"), &["copy acl of User:ann"]);
    tells(format!("copyUser -f {skua} -t {java}"), &["copy user of ann"]);
    tells("updateTopic -c DefaultCluster -t mine -r 1 -w 1".into(), &[java, skua]);
    tells("updateSubGroup -c DefaultCluster -g mine".into(), &[java, skua]);
    tells("clusterList".into(), &[java, skua]);
    tells("wipeWritePerm -b java-a".into(), &["OK"]);
    tells("addWritePerm -b java-a".into(), &["OK"]);
    for addr in [java, skua] {
        let sent = as_user(addr, ANN, 310, send_fields("mine"), "hello");
        assert_eq!(sent.0, 0, "{sent:?}");
        assert_eq!(as_user(addr, ANN, 310, send_fields("others"), "hello").0, 16);
        // `consumerProgress` finds the brokers of a group by this topic.
        make_topic(addr, "%RETRY%mine");
        let commit =
            json!({"consumerGroup": "mine", "topic": "mine", "queueId": "0", "commitOffset": "1"});
        assert_eq!(as_user(addr, ANN, 15, commit, "").0, 0);
    }
    wait_until("the progress at both brokers", LIMIT, || {
        let told = run("consumerProgress -g mine".into());
        (told.contains("java-a") && told.contains("skua-b")).then_some(())
    });
}
