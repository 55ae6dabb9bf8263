//! The file of a proxy counts: its limits in the mode LOCAL, and its demand that brokers check clients.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use ring::hmac;
use serde_json::json;
use skua_protocol::RequestCode;

use super::{ACCESS, PATIENCE, call, request, signed, start, wait};
use crate::common::{Server, ports, skua};

/// A short field of protobuf.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, content.len() as u8], content].concat()
}

/// Makes one gRPC call, and returns the bytes of the answer as text.
fn grpc(port: u16, method: &str, body: &[u8], password: Option<&str>) -> Option<String> {
    grpc_after(b"", port, method, body, password)
}

/// The same after a PROXY preamble.
fn grpc_after(
    preamble: &[u8],
    port: u16,
    method: &str,
    body: &[u8],
    password: Option<&str>,
) -> Option<String> {
    let path = format!("/apache.rocketmq.v2.MessagingService/{method}");
    let now = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let authorization = password.map(|password| {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes());
        let tag = hmac::sign(&key, now.as_bytes());
        let hex: String = tag.as_ref().iter().map(|byte| format!("{byte:02X}")).collect();
        format!("MQv2-HMAC-SHA1 Credential=admin, Signature={hex}")
    });
    let mut headers = Vec::new();
    for (name, value) in [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", &path),
        (":authority", "127.0.0.1:1"),
        ("content-type", "application/grpc"),
        ("x-mq-client-id", "client"),
        ("x-mq-date-time", &now),
        ("authorization", authorization.as_deref().unwrap_or("none")),
    ] {
        headers.extend([&[0, name.len() as u8], name.as_bytes()].concat());
        headers.extend([&[value.len() as u8], value.as_bytes()].concat());
    }
    let frame = |kind: u8, flags: u8, stream: u8, content: &[u8]| {
        let len = (content.len() as u32).to_be_bytes();
        [&len[1..], &[kind, flags, 0, 0, 0, stream], content].concat()
    };
    let message = [&[0, 0, 0, 0, body.len() as u8], body].concat();
    let frames = [frame(4, 0, 0, &[]), frame(1, 4, 1, &headers), frame(0, 1, 1, &message)];
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    socket.set_read_timeout(Some(PATIENCE)).ok()?;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    socket.write_all(&[preamble, preface, &frames.concat()].concat()).ok()?;
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).ok()?;
        let mut content = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        socket.read_exact(&mut content).ok()?;
        if head[3] == 0 {
            return Some(String::from_utf8_lossy(&content).into_owned());
        }
    }
}

/// A request that sends the body `hi` to the topic `T`.
fn message() -> Vec<u8> {
    field(1, &[field(1, &field(2, b"T")), field(3, &field(3, b"ID")), field(4, b"hi")].concat())
}

#[test]
fn a_broker_with_enable_proxy_obeys_the_usual_file_of_the_proxy() {
    let dir = tempfile::tempdir().expect("there is space");
    let [listen, port] = ports();
    let conf = format!(
        "bindAddress=127.0.0.1\nhttpPort=-1\nlistenPort={listen}\nbrokerIP1=127.0.0.1\n\
         mappedFileSizeCommitLog=16777216\nstorePathRootDir={}/store",
        dir.path().display()
    );
    let file = json!({ "grpcServerPort": port, "maxMessageSize": 1 });
    fs::create_dir(dir.path().join("conf")).expect("made");
    fs::write(dir.path().join("conf/rmq-proxy.json"), file.to_string()).expect("written");
    fs::write(dir.path().join("broker.conf"), conf).expect("written");
    let mut command = skua();
    command.args(["broker", "--enable-proxy", "-c", "broker.conf", "--log-file", "log"]);
    command.env("ROCKETMQ_HOME", dir.path()).current_dir(&dir);
    let _broker = Server(command.stdout(std::process::Stdio::null()).spawn().expect("it runs"));
    wait("the limit of the proxy's file", || {
        let answer = grpc(port, "SendMessage", &message(), None).unwrap_or_default();
        answer.contains("cannot exceed the max 1,")
    });
}

#[test]
fn a_proxy_that_is_told_to_check_serves_nobody_through_a_broker_that_does_not() {
    let dir = tempfile::tempdir().expect("there is space");
    let [namesrv, proxy, a, b] = ports();
    let home = dir.path().display();
    let usual = format!("bindAddress=127.0.0.1\nhttpPort=-1\nkvConfigPath={home}/kv.json");
    let names = format!("{usual}\nlistenPort={namesrv}\nauthenticationEnabled=false");
    let _namesrv = start("namesrv", &dir.path().join("n"), &names);
    let broker = |name: &str, port: u16, run: &str, access: &str| {
        let conf = format!(
            "{access}\n{usual}\nlistenPort={port}\nbrokerName={name}\nbrokerIP1=127.0.0.1\n\
             namesrvAddr=127.0.0.1:{namesrv}\nmappedFileSizeCommitLog=16777216\ngrpcServerPort=-1\n\
             storePathRootDir={home}/{name}"
        );
        start("broker", &dir.path().join(run), &conf)
    };
    let file = json!({
        "namesrvAddr": format!("127.0.0.1:{namesrv}"), "grpcServerPort": proxy,
        "bindAddress": "127.0.0.1", "httpPort": -1,
        "authenticationEnabled": true, "authorizationEnabled": true,
        "authenticationMetadataProvider": "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider",
        "authorizationMetadataProvider": "org.apache.rocketmq.proxy.auth.ProxyAuthorizationMetadataProvider",
        "innerClientAuthenticationCredentials": r#"{"accessKey":"inner","secretKey":"inner-pw"}"#,
    });
    fs::write(dir.path().join("proxy.json"), file.to_string()).expect("written");
    let mut command = skua();
    command.args(["proxy", "-pc", "proxy.json", "--log-file", "proxy.log"]).current_dir(&dir);
    let _proxy = Server(command.stdout(std::process::Stdio::null()).spawn().expect("it runs"));

    let topic = field(1, &field(2, b"T"));
    let send = |password| grpc(proxy, "SendMessage", &message(), password).unwrap_or_default();
    let admin = Some("admin-pw");
    let is_stored = |answer: &str| answer.contains("\u{2}OK");
    let refuses_all = |name: &str| {
        let why = format!("serves nobody through broker {name}");
        wait("the refusal", || {
            let answer = send(None);
            assert!(!is_stored(&answer), "a stranger's message was stored");
            answer.contains(&why)
        });
        for method in ["SendMessage", "QueryRoute", "Heartbeat", "Telemetry", "ReceiveMessage"] {
            for password in [None, Some("guessed"), admin] {
                let answer = grpc(proxy, method, &topic, password).expect("an answer");
                assert!(answer.contains(&why), "{method}: {answer}");
            }
        }
        let log = || fs::read_to_string(dir.path().join("proxy.log")).unwrap_or_default();
        wait("the line in the log", || log().contains(&why));
    };

    let open = broker("a", a, "open", "");
    refuses_all("a");
    drop(open);
    // The keys that the refusal names.
    let checking = broker("a", a, "checking", ACCESS);
    wait("a stored message", || is_stored(&send(admin)));
    assert!(send(None).contains("username cannot be null"));

    // A broker that joins gets no message, although the other one has checked the client.
    let joined = broker("b", b, "joined", "");
    wait("the new broker in the log", || {
        assert!(is_stored(&send(admin)));
        fs::read_to_string(dir.path().join("proxy.log")).is_ok_and(|log| log.contains("broker b,"))
    });
    drop((checking, joined));
    let _half = broker("a", a, "half", &ACCESS.replace("authorizationEnabled=true", ""));
    wait("the broker without rights", || {
        let answer = send(admin);
        assert!(!is_stored(&answer), "nobody has checked the rights");
        answer.contains("serves nobody through broker a")
    });
}

#[test]
fn a_proxy_with_the_account_of_the_brokers_believes_no_preamble() {
    let dir = tempfile::tempdir().expect("there is space");
    let [namesrv, proxy, broker] = ports();
    let home = dir.path().display();
    let usual = format!("bindAddress=127.0.0.1\nhttpPort=-1\nkvConfigPath={home}/kv.json");
    let names = format!("{usual}\nlistenPort={namesrv}\nauthenticationEnabled=false");
    let _namesrv = start("namesrv", &dir.path().join("n"), &names);
    let conf = format!(
        "{ACCESS}\n{usual}\nlistenPort={broker}\nbrokerIP1=127.0.0.1\ngrpcServerPort=-1\n\
         namesrvAddr=127.0.0.1:{namesrv}\nmappedFileSizeCommitLog=16777216\nstorePathRootDir={home}/a"
    );
    let _broker = start("broker", &dir.path().join("b"), &conf);
    let file = json!({
        "namesrvAddr": format!("127.0.0.1:{namesrv}"), "grpcServerPort": proxy,
        "bindAddress": "127.0.0.1", "httpPort": -1,
        "innerClientAuthenticationCredentials": r#"{"accessKey":"inner","secretKey":"inner-pw"}"#,
    });
    fs::write(dir.path().join("proxy.json"), file.to_string()).expect("written");
    let mut command = skua();
    command.args(["proxy", "-pc", "proxy.json", "--log-file", "proxy.log"]).current_dir(&dir);
    let _proxy = Server(command.stdout(std::process::Stdio::null()).spawn().expect("it runs"));

    let forged = b"PROXY TCP4 10.9.8.7 127.0.0.1 1234 8081\r\n";
    let question = request(RequestCode::GetChanges, &[("count", "9"), ("refused", "true")], "");
    wait("the refusal in the broker's audit log", || {
        grpc_after(forged, proxy, "SendMessage", &message(), Some("guessed"));
        let refusals = call(broker, &signed(question.clone(), "admin")).map(|answer| answer.body);
        let refusals = String::from_utf8_lossy(&refusals.unwrap_or_default()).into_owned();
        assert!(!refusals.contains("10.9.8.7"), "{refusals}");
        refusals.contains("127.0.0.1")
    });
}
