//! Checks the table of the threat model: a stranger sends every request to every port.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use skua_acl::binding::BINDING_FIELD;
use skua_grpc::proto::Code;
use skua_interop::{Process, Proxy, free_port, grpc_of, wait_until, wire};
use skua_protocol::names::MESSAGE_GROUP_QUEUES_FIELD;
use skua_protocol::{Command, RequestCode, ResponseCode};

use super::cluster::{Client, Cluster, PATIENCE, Topology};
use super::generator::{Case, Generator};
use super::grpc::{self, GrpcClient};
use super::schema::RequestKind;
use crate::common::{scene, skua};

const THREAT_MODEL: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/threat-model.md");
/// The code in which a proxy wraps its requests.
const WRAPPED: i32 = 779_000;

/// The names in the row of a port, in the table of what answers a stranger.
fn promised(port: &str) -> BTreeSet<String> {
    let page = std::fs::read_to_string(THREAT_MODEL).expect("the page");
    let (_, table) = page.split_once("## Requests that answer a stranger").expect("a section");
    let row = table.lines().find_map(|line| line.strip_prefix(&format!("| {port} |")));
    row.expect("a row").split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

fn at(addr: &str, offset: i16) -> String {
    let mut addr: SocketAddr = addr.parse().expect("an address");
    addr.set_port(addr.port().wrapping_add_signed(offset));
    addr.to_string()
}

/// The requests that get another answer than a refusal.
fn remoting(addr: &str) -> BTreeSet<String> {
    let known = RequestCode::ALL.iter().map(|code| (*code as i32, code.name().to_owned()));
    let answers = |(code, _): &(i32, String)| {
        let fields = json!({
            "topic": "bob-topic", "consumerGroup": "bob-group", "brokerName": "broker-a", "queueId": "0",
            "namespace": "skua", "key": "k", "value": "v", "messageGroupQueues": "anyType",
        });
        let (header, body) = wire::call(addr, *code, fields, b"").expect("an answer");
        assert!(!String::from_utf8_lossy(&body).contains("content of bob-"), "{code}");
        let refusals = [ResponseCode::NoPermission, ResponseCode::RequestCodeNotSupported];
        !refusals.iter().any(|refusal| header["code"] == *refusal as i32)
    };
    known.chain([(WRAPPED, WRAPPED.to_string())]).filter(answers).map(|(_, name)| name).collect()
}

fn grpc(addr: &str) -> BTreeSet<String> {
    let answers = |method: &grpc::Method| {
        let mut client = GrpcClient::connect(addr, method).expect("a connection");
        client.password = "guessed";
        let mut generator = Generator::new(RequestKind::Grpc(method), BTreeMap::new());
        let body = client.call(&mut generator, &Case::new()).expect("an answer");
        grpc::status(&body).is_some_and(|status| status.code() != Code::Unauthorized)
    };
    grpc::methods().filter(answers).map(|method| method.name().to_owned()).collect()
}

/// The paths that get a page. The console's API has one route, so one name stands for all of them.
fn http(addr: &str) -> BTreeSet<String> {
    let paths = "/ /health /ready /master /metrics /console.js /console.css /icon.svg /api/findings /api/none";
    let answers = |path: &&str| {
        let (status, _) = wire::http_within(PATIENCE, addr, path).expect("an answer");
        ![401, 403, 404].contains(&status)
    };
    paths.split(' ').filter(answers).map(str::to_owned).collect()
}

/// Fails if a port between servers answers one of the first words that it knows with more than a refusal.
fn assert_closed(addr: &str) {
    let request = wire::frame(0, RequestCode::ReadLog as i32, json!({}), b"");
    let greetings =
        [&[0; 8][..], b"SKUAPEER", &[b"SKUAAUTH", &[1; 64][..], b"SKUAPEER"].concat(), &request];
    for greeting in greetings {
        let mut socket = TcpStream::connect(addr).expect("a connection");
        socket.set_read_timeout(Some(PATIENCE)).expect("a limit");
        socket.write_all(&[greeting, &[0; 64]].concat()).expect("sent");
        let _ = socket.shutdown(Shutdown::Write);
        let mut answer = Vec::new();
        // A reset is a refusal, too.
        let _ = socket.read_to_end(&mut answer);
        assert!(answer.len() <= 64, "{addr} answers {greeting:?} with {answer:?}");
    }
}

fn files(folder: &Path) -> BTreeSet<String> {
    let names = std::fs::read_dir(folder).expect("a folder").flatten().map(|it| it.file_name());
    names
        .map(|name| name.to_string_lossy().into_owned())
        .filter(|it| !it.starts_with("audit-"))
        .collect()
}

fn as_admin(cluster: &Cluster) -> std::process::Command {
    let mut command = skua();
    command.env("SKUA_ACCESS_KEY", "admin").env("SKUA_SECRET_KEY", "admin-pw");
    command.env("NAMESRV_ADDR", &cluster.namesrv.addr);
    command
}

#[test]
fn a_stranger_gets_only_what_the_threat_model_says() {
    let scene = scene();
    let cluster = Cluster::start(&scene, Topology::Controlled).expect("a cluster");
    let (namesrv, broker) = (&cluster.namesrv.addr, &cluster.brokers[0].addr);
    let account =
        r#""innerClientAuthenticationCredentials": {"accessKey":"inner","secretKey":"inner-pw"},"#;
    let proxy = Proxy::start(&scene, "proxy", namesrv, account);
    let console = format!("127.0.0.1:{}", free_port());
    let _console = Process::start(
        as_admin(&cluster).args(["console", "--listen", &console]),
        scene.unused("console.log"),
    );
    wait_until("the console", PATIENCE, || TcpStream::connect(&console).ok());
    let before = files(&scene.folder("namesrv"));

    let controller = cluster.controller.as_ref().expect("it was started").addr();
    for (port, answered) in [
        ("broker", remoting(broker)),
        ("broker", remoting(&at(broker, -2))),
        ("name server", remoting(namesrv)),
        ("controller", remoting(&controller)),
        ("gRPC", grpc(&grpc_of(broker))),
        ("gRPC", grpc(&proxy.addr)),
        ("HTTP", http(&at(broker, 3))),
        ("HTTP", http(&at(namesrv, 3))),
        ("console", http(&console)),
    ] {
        assert_eq!(answered, promised(port), "{port}");
    }
    assert_closed(&at(broker, 1));
    assert_eq!(
        files(&scene.folder("namesrv")),
        before,
        "a stranger has made the name server write"
    );

    let fields = [("topic", "t"), (MESSAGE_GROUP_QUEUES_FIELD, "anyType"), (BINDING_FIELD, "x")];
    let route =
        Command::raw_request(RequestCode::GetRouteInfoByTopic, fields.into_iter().collect());
    Client::connect(namesrv, "guess").and_then(|mut it| it.call(route)).expect("an answer");
    let change = "mqadmin updateKvConfig -s space -k key -v text";
    assert!(as_admin(&cluster).args(change.split(' ')).status().expect("it runs").success());
    let change = format!(
        "mqadmin updateControllerConfig -a {controller} -k notifyBrokerRoleChanged -v true"
    );
    assert!(as_admin(&cluster).args(change.split(' ')).status().expect("it runs").success());
    let audit = |options: &str| {
        let output = as_admin(&cluster)
            .args(["changes", "--json", "-l", "999"])
            .args(options.split_whitespace())
            .output();
        let entries: Vec<Value> =
            serde_json::from_slice(&output.expect("it runs").stdout).expect("a list");
        let text = |it: &Value| {
            ["broker", "user", "action", "target", "new"]
                .map(|name| it[name].as_str().unwrap_or_default())
                .join(",")
        };
        Vec::from_iter(entries.iter().map(text))
    };
    let wait_for = |options: &str, start: String| {
        let has_entry = || audit(options).iter().any(|it| it.starts_with(&start)).then_some(());
        wait_until(&start, PATIENCE, has_entry);
    };
    wait_for("", format!("{namesrv},admin,put kv config,space/key"));
    wait_for(
        "",
        format!("{controller},admin,update controller config,,notifyBrokerRoleChanged=true"),
    );
    for refusal in [
        format!("{namesrv},,refuse,PUT_KV_CONFIG"),
        format!("{namesrv},guess,refuse,GET_ROUTEINFO_BY_TOPIC"),
        format!("{controller},,refuse,CONTROLLER_ELECT_MASTER"),
        "broker-a,,refuse,SEND_MESSAGE".into(),
    ] {
        wait_for("--refused", refusal);
    }
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    // The requests above have used up the share of this address for a minute.
    for addr in [namesrv, &controller] {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 2], 0).into()).expect("a loopback address");
        let stream = runtime.block_on(socket.connect(addr.parse().expect("an address")));
        let mut stream = stream.and_then(|it| it.into_std()).expect("a connection");
        stream.write_all(b"\x16\x03\x01\x00\x04none").expect("sent");
        wait_for("--refused", format!("{addr},,refuse,connection"));
    }
    let security = as_admin(&cluster).args(["security", "--json"]).output().expect("it runs");
    let reports: Vec<Value> = serde_json::from_slice(&security.stdout).expect("a list");
    for addr in [&controller, &proxy.addr] {
        assert!(reports.iter().any(|it| it["address"] == **addr), "{addr}: {reports:?}");
    }
}

#[test]
fn a_stranger_gets_nothing_from_the_members_of_a_raft_group() {
    let scene = scene();
    let cluster = Cluster::start(&scene, Topology::RaftGroup).expect("a cluster");
    for broker in &cluster.brokers {
        assert_eq!(remoting(&broker.addr), promised("broker"));
    }
    let file = std::fs::read_to_string(cluster.brokers[0].config_file()).expect("a file");
    let peers = file.lines().find_map(|line| line.strip_prefix("dLegerPeers=")).expect("members");
    peers
        .split(';')
        .filter_map(|peer| peer.split_once('-'))
        .for_each(|(_, addr)| assert_closed(addr));
}

#[test]
fn connections_with_full_buffers_are_closed_before_the_memory_runs_out() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("it is allowed");
    let scene = scene();
    let cluster = Cluster::start(&scene, Topology::Single).expect("a broker");
    let mut bob = cluster.connect("bob").expect("a connection");
    let request = || Command::raw_request(RequestCode::CheckClientConfig, <_>::default());
    bob.call(request()).expect("an answer");

    // The preface, empty settings, and a header of 60,000 bytes in frames of which the last is incomplete.
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for (kind, start) in [(1, &b"\0\x01a\x7f\xe0\xd4\x03"[..]), (9, b""), (9, b""), (9, b"")] {
        bytes.extend([0, 0x40, 0, kind, 0, 0, 0, 0, 1]);
        bytes.extend(start.iter().chain(&[b'a'; 0x4000]).take(0x4000));
    }
    let (port, mut open) = (grpc_of(&cluster.brokers[0].addr), Vec::new());
    for _ in 0..1200 {
        let mut socket = TcpStream::connect(&port).expect("a connection");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        // The server may have closed the connection already.
        let _ = socket.write_all(&bytes[..bytes.len() - 6000]).and_then(|()| socket.read(&mut [0]));
        open.push(socket);
        cluster.check_memory().expect("the limit holds");
    }
    assert!(cluster.brokers[0].process.output().contains("because the memory is nearly full"));
    bob.call(request()).expect("the connection of another client stays");
}
