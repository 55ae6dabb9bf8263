//! The first hours with Skua: usual mistakes, and RocketMQ's ways to start.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use skua_interop::{
    Broker, Host, Kind, Namesrv, Process, Relay, Scene, Tuning, free_port, skua, wait_until, wire,
};

const LIMIT: Duration = Duration::from_secs(60);

/// Runs a command, checks whether it succeeded, and returns all that it wrote.
fn said(command: &mut Command, succeeds: bool) -> String {
    let output = command.output().expect("the command runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.success(), succeeds, "{command:?}: {text}");
    text
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

fn wait_said(process: &Process, text: &str) {
    wait_until(text, LIMIT, || process.output().contains(text).then_some(()));
}

fn wait_listed(namesrv: &str, text: &str) {
    wait_until(text, LIMIT, || wire::cluster_list(namesrv)?.contains(text).then_some(()));
}

/// A server with a file that has these keys. Its store is below the scene's folder.
fn server(scene: &Scene, program: &str, port: u16, keys: &str) -> Command {
    let file = scene.path().join(format!("{port}.conf"));
    let usual = "grpcServerPort=-1\nmappedFileSizeCommitLog=8388608\ndiskSpaceWarningLevelRatio=99";
    fs::write(&file, format!("listenPort={port}\n{usual}\n{keys}\n")).expect("written");
    let mut command = skua();
    command.args([program, "-c"]).arg(file).env("HOME", scene.path()).current_dir(scene.path());
    command
}

#[test]
fn a_start_that_fails_names_the_key_to_change() {
    let scene = Scene::new();
    let port = free_port();
    let first = Process::start(&mut server(&scene, "broker", port, ""), scene.path().join("log"));
    wait_said(&first, "boot success");
    wait_said(&first, "it has no name server");
    let refused = |port, keys: &str| said(&mut server(&scene, "broker", port, keys), false);
    has(&refused(free_port(), ""), &["give each broker its own storePathRootDir"]);
    has(
        &refused(port + 3, "httpPort=-1"),
        &["listenPort: cannot listen", &format!("has port {port}, set httpPort")],
    );
    has(&refused(free_port(), &format!("httpPort={port}")), &["httpPort: cannot listen"]);
    let text = refused(free_port(), "storePathRootDir=/proc/nope");
    has(&text, &["storePathRootDir=/proc/nope"]);
    assert_eq!(text.matches("os error").count(), 1, "{text}");
    let keys = "aclEnable=true\nrocketmqHome=$HOME\nstorePathRootDir=$HOME/other";
    has(&refused(free_port(), keys), &["no account in", "plain_acl.yml", "remove aclEnable"]);
}

#[test]
fn words_and_properties_for_java_are_obeyed_or_named() {
    let scene = Scene::new();
    let mut command =
        server(&scene, "broker", 10_911, "sendMessageThreadPoolNums=99\nserverWorkerThreads=9");
    command.args(["autoCreateTopicEnable=true", "-p", "enablePropertyFilter=true"]);
    let options = "-Xmx1g -Drocketmq.namesrv.addr=a:1 -Duser.home=/opt \
        -Drocketmq.broker.diskSpaceWarningLevelRatio=0.40 -Dcom.rocketmq.remoting.frameMaxLength=1";
    let text = said(command.env("JAVA_OPT_EXT", options).env("TZ", "Asia/Nowhere"), true);
    has(
        &text,
        &["namesrvAddr=a:1", "storePathRootDir=/opt/store", "diskSpaceWarningLevelRatio=40"],
    );
    has(&text, &["frameMaxLength has no effect", "`enablePropertyFilter` on the command line"]);
    has(&text, &["not needed in Skua: sendMessageThreadPoolNums, serverWorkerThreads"]);
    has(&text, &["TZ=Asia/Nowhere is unknown"]);
    assert!(!text.contains("`autoCreateTopicEnable`"), "{text}");
}

#[test]
fn keys_and_options_of_another_role_are_named() {
    let scene = Scene::new();
    let mut namesrv =
        server(&scene, "namesrv", 9876, "showPasswords=true\ncontrollerDLegerGroup=g");
    let text = said(namesrv.args(["-p", "-n", "a:1"]), true);
    has(
        &text,
        &[
            "showPasswords has no effect here",
            "-n has no effect",
            "needs enableControllerInNamesrv",
        ],
    );
    let text =
        said(server(&scene, "broker", 10_911, "namesrvAddr=b:2").args(["-p", "-n", "a:1"]), true);
    has(&text, &["namesrvAddr has no effect, because this command sets it to a:1"]);

    // No store can be made there, so the broker ends after its warnings.
    let with_proxy = |keys: serde_json::Value| {
        fs::write(scene.path().join("proxy.json"), keys.to_string()).expect("written");
        let mut broker = server(&scene, "broker", free_port(), "storePathRootDir=/proc/nope");
        said(broker.args(["--enable-proxy", "-pc", "proxy.json", "traceOn=false"]), false)
    };
    let text = with_proxy(json!({ "userPropertyMaxNum": 5, "metricsPromExporterPort": 5 }));
    let warnings =
        ["metricsPromExporterPort of the proxy has no effect", "`traceOn` on the command"];
    has(&text, &warnings);
    assert!(!text.contains("userPropertyMaxNum"), "{text}");
    let keys = json!({ "authenticationEnabled": true });
    has(&with_proxy(keys), &["authenticationEnabled=true must be in the broker's file"]);
}

#[test]
fn standalone_serves_on_its_bind_address_only_and_tools_know_time_zones() {
    let scene = Scene::new();
    let (names, port) = (free_port(), free_port());
    let mut command = server(&scene, "standalone", port, "bindAddress=127.0.0.2");
    let running = Process::start(
        command.args(["--namesrv-port", &names.to_string()]),
        scene.path().join("log"),
    );
    let (namesrv, broker) = (format!("127.0.0.2:{names}"), format!("127.0.0.2:{port}"));
    wait_listed(&namesrv, &broker);
    assert!([names, port].iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_err()));

    let update = ["mqadmin", "updateTopic", "-b", &broker, "-t", "T", "-r", "1", "-w", "2"];
    has(&said(skua().args(update), true), &["warning: -r is less than -w"]);
    for (key, warning) in [
        ("flushIntervalCommitLog", "only after a restart"),
        ("serverWorkerThreads", "not needed in Skua"),
    ] {
        let update = ["mqadmin", "updateBrokerConfig", "-b", &broker, "-k", key, "-v", "9"];
        has(&said(skua().args(update), true), &[warning]);
        wait_said(&running, warning);
    }
    assert!(wire::send(&broker, "T"));
    let status = |name, value| {
        said(
            skua().args(["mqadmin", "topicStatus", "-n", &namesrv, "-t", "T"]).env(name, value),
            true,
        )
    };
    wait_until("the time of the message", LIMIT, || {
        (status("TZ", "UTC") != status("TZ", "CST-8")).then_some(())
    });
    wire::make_topic(&broker, "%RETRY%A", 1);
    let clone = "mqadmin cloneGroupOffset -s A -d B -t T -o true -n".split(' ');
    let commit = json!({ "consumerGroup": "A", "topic": "T", "queueId": "0", "commitOffset": "1" });
    said(skua().args(["mqadmin", "updateSubGroup", "-b", &broker, "-g", "A"]), true);
    said(skua().args(["mqadmin", "updateSubGroup", "-b", &broker, "-g", "B"]), true);
    wire::call(&broker, 15, commit, b"").expect("an answer");
    has(&said(skua().args(clone).arg(&namesrv), true), &["option -o had no effect"]);
    assert_eq!(status("TZ", "Asia/Shanghai"), status("TZ", "CST-8"));
    assert_eq!(status("JAVA_OPT", "-Duser.timezone=GMT+08"), status("TZ", "CST-8"));
}

#[test]
fn a_playground_starts_whole_or_not_at_all() {
    let scene = Scene::new();
    // Above the ports of all other tests, and below those of outgoing connections.
    let port = 32_610 + (std::process::id() % 5) as u16 * 30;
    let dir = scene.path().join("playground");
    let play = |mode: &str, namesrvs: &str, succeeds| {
        let input = scene.path().join("input");
        fs::write(&input, "status\nquit\n").expect("written");
        let mut command = skua();
        command.args(["playground", mode, "--namesrvs", namesrvs, "--dir"]).arg(&dir);
        command.args([
            "--namesrv-port",
            &port.to_string(),
            "--listen-port",
            &(port + 20).to_string(),
        ]);
        let text = said(command.stdin(fs::File::open(input).expect("there")), succeeds);
        assert_eq!(text.matches("running").count(), if succeeds { 10 } else { 0 }, "{text}");
        text
    };
    let stranger = TcpListener::bind(("0.0.0.0", port + 1)).expect("a free port");
    has(&play("single", "4", false), &["namesrv-2 needs port", "--namesrv-port"]);
    assert!(!dir.exists());
    drop(stranger);
    wait_until("a free port", LIMIT, || TcpStream::connect(("127.0.0.1", port + 1)).err());

    play("single", "4", true);
    has(&play("2m", "4", false), &["has a playground `single`"]);
    has(&play("single", "1", false), &["must have namesrvAddr="]);
    let file = fs::File::options().append(true).open(dir.join("broker-a/broker.conf"));
    writeln!(file.expect("there"), "deleteWhen=25").expect("written");
    has(&play("single", "4", false), &["broker-a did not start", "deleteWhen=25"]);
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err(), "the name servers were stopped");
}

#[test]
fn a_broker_waits_for_its_own_name_and_follows_all_addresses_of_its_name_servers() {
    let scene = Scene::new();
    let hosts = scene.path().join("hosts");
    let known = |lines: &str| fs::write(&hosts, lines).expect("written");
    known("127.0.0.1 localhost\n");
    let host = Host::with_names(&hosts);
    let port = free_port();
    let namesrvs = [2, 3, 4].map(|last| {
        let scene = Scene::new();
        let namesrv = Namesrv::start(&scene, Kind::Skua);
        let relay = Relay::start_at(
            ([127, 0, 0, last], port).into(),
            namesrv.addr.parse().expect("ip:port"),
        );
        (namesrv, relay, scene)
    });
    let settings = vec![
        "brokerIP1=own.test",
        "fetchNameSrvAddrByDnsLookup=true",
        "fetchNamesrvAddrInterval=100",
    ];
    let tuning = Tuning { settings, java_options: None };
    let broker = Broker::start_at(
        &scene,
        Kind::Skua,
        "broker-a",
        &format!("names.test:{port}"),
        tuning,
        host.clone(),
    );
    let (answer, _) =
        wait_until("an answer", LIMIT, || wire::call(&broker.addr, 28, json!({}), &[]));
    has(&answer.to_string(), &["brokerIP1=own.test cannot be resolved"]);

    known("127.0.0.1 own.test\n127.0.0.2 names.test\n127.0.0.3 names.test\n");
    namesrvs[..2].iter().for_each(|(namesrv, ..)| wait_listed(&namesrv.addr, "own.test"));
    assert!(wire::send(&broker.addr, "T"));
    known("127.0.0.1 own.test\n127.0.0.3 names.test\n127.0.0.4 names.test\n");
    wait_listed(&namesrvs[2].0.addr, "own.test");

    let keys = json!({ "namesrvAddr": format!("names.test:{port}"), "grpcServerPort": free_port(),
        "fetchNameSrvAddrByDnsLookup": true, "fetchNamesrvAddrInterval": 100 });
    let file = scene.path().join("proxy.json");
    fs::write(&file, keys.to_string()).expect("written");
    known("127.0.0.8 names.test\n127.0.0.9 names.test\n");
    let mut command = skua();
    command.args(["proxy", "-pc"]).arg(file);
    let proxy = Process::start(&mut host.command(&command), scene.path().join("proxy.log"));
    wait_said(&proxy, &format!("127.0.0.8:{port};127.0.0.9:{port}"));
    known("127.0.0.1 own.test\n127.0.0.4 names.test\n127.0.0.9 names.test\n");
    wait_said(&proxy, "brokers found");
}

#[test]
fn a_broker_gets_its_name_servers_from_an_address_server() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let keys = format!(
        "brokerName=found\nbrokerIP1=127.0.0.1\nfetchNamesrvAddrByAddressServer=true\n\
         fetchNamesrvAddrInterval=100\nrmqAddressServerDomain={}",
        listener.local_addr().expect("bound")
    );
    let list = format!("200 OK\r\n\r\n{}\n", namesrv.addr);
    std::thread::spawn(move || {
        for answer in ["503 Busy\r\n\r\n<html>", &list, &list] {
            let (mut socket, _) = listener.accept().expect("a broker");
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            has(&head, &["GET /rocketmq/nsaddr "]);
            let _ = write!(socket, "HTTP/1.0 {answer}");
        }
    });
    let port = free_port();
    let broker =
        Process::start(&mut server(&scene, "broker", port, &keys), scene.path().join("log"));
    wait_listed(&namesrv.addr, "found");
    // The list stays when the address server is gone.
    wait_said(&broker, "nsaddr does not answer");
    assert!(wire::send(&format!("127.0.0.1:{port}"), "later"));
    wait_until("the route", LIMIT, || {
        let (answer, _) = wire::call(&namesrv.addr, 105, json!({ "topic": "later" }), &[])?;
        (answer["code"] == 0).then_some(())
    });
}
