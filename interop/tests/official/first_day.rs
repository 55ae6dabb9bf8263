//! The first hours with Skua: usual mistakes, RocketMQ's ways to start, and the packages.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;
use skua_interop::{
    Broker, Host, Kind, Namesrv, Process, Relay, Scene, Tuning, free_port, skua, untested,
    wait_until, wire,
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

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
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
        &["listenPort: cannot listen", &format!("listenPort={port} ")],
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
fn standalone_serves_on_its_bind_address_only_and_tools_know_time_zones() {
    let scene = Scene::new();
    let (names, port) = (free_port(), free_port());
    let mut command = server(&scene, "standalone", port, "bindAddress=127.0.0.2");
    let _server = Process::start(
        command.args(["--namesrv-port", &names.to_string()]),
        scene.path().join("log"),
    );
    let (namesrv, broker) = (format!("127.0.0.2:{names}"), format!("127.0.0.2:{port}"));
    wait_listed(&namesrv, &broker);
    assert!([names, port].iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_err()));

    let update = ["mqadmin", "updateTopic", "-b", &broker, "-t", "T", "-r", "1", "-w", "2"];
    has(&said(skua().args(update), true), &["warning: -r is less than -w"]);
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
    let Some(host) = Host::with_names(&hosts) else { return };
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
        host,
    );
    let (answer, _) =
        wait_until("an answer", LIMIT, || wire::call(&broker.addr, 28, json!({}), &[]));
    has(&answer.to_string(), &["brokerIP1=own.test cannot be resolved"]);

    known("127.0.0.1 own.test\n127.0.0.2 names.test\n127.0.0.3 names.test\n");
    namesrvs[..2].iter().for_each(|(namesrv, ..)| wait_listed(&namesrv.addr, "own.test"));
    assert!(wire::send(&broker.addr, "T"));
    known("127.0.0.1 own.test\n127.0.0.3 names.test\n127.0.0.4 names.test\n");
    wait_listed(&namesrvs[2].0.addr, "own.test");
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

#[test]
fn the_image_runs_the_commands_of_rocketmqs_image() {
    let alone = || {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc", "--net"]);
        command
    };
    if !alone()
        .args(["busybox", "true"])
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|end| end.success())
    {
        untested("the image: it needs busybox, and the right to make namespaces");
        return;
    }
    let scene = Scene::new();
    let mut make = Command::new(in_repository("packaging/image"));
    let image = said(make.arg(skua_interop::skua_binary()).arg(scene.path()), true);
    let script = in_repository("interop/image.py");
    said(alone().arg("python3").arg(script).arg(image.trim()).arg(scene.folder("root")), true);
}
