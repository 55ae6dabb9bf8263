//! A name server, a master and a slave. Only the brokers have access control configured. Clients
//! without an account get nothing from any port; brokers and administrators can work.

mod passwords;
mod proxy;
mod start;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::common::{Server, ports, skua};
use bytes::BytesMut;
use skua_acl::Credentials;
use skua_protocol::header::ExtFields;
use skua_protocol::{Command, RequestCode, ResponseCode, frame};

const PATIENCE: Duration = Duration::from_secs(90);
const SECRET: &str = "the message of a tenant";
const ACCESS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"admin-pw"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-pw"}
"#;

fn call(port: u16, request: &Command) -> Option<Command> {
    call_after(b"", port, request)
}

fn call_after(preamble: &[u8], port: u16, request: &Command) -> Option<Command> {
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    socket.set_read_timeout(Some(PATIENCE)).ok()?;
    let mut bytes = BytesMut::from(preamble);
    frame::encode(request, &mut bytes);
    socket.write_all(&bytes).ok()?;
    let (mut answer, mut part) = (BytesMut::new(), [0; 4096]);
    loop {
        if let Some(answer) = frame::decode(&mut answer).ok()? {
            return Some(answer);
        }
        match socket.read(&mut part).ok()? {
            0 => return None,
            len => answer.extend_from_slice(&part[..len]),
        }
    }
}

fn request(code: RequestCode, fields: &[(&'static str, &str)], body: &str) -> Command {
    let fields = fields.iter().map(|(name, value)| (*name, value.to_string()));
    Command::raw_request(code, ExtFields::from_iter(fields)).with_body(body.to_owned())
}

/// Signs a request as the clients of RocketMQ do.
fn signed(mut request: Command, user: &str) -> Command {
    Credentials::new(user, &format!("{user}-pw")).sign(&mut request);
    request
}

fn code(port: u16, request: &Command) -> i32 {
    call(port, request).expect("an answer").code
}

fn wait(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < PATIENCE, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn start(role: &str, folder: &Path, conf: &str) -> Server {
    std::fs::create_dir(folder).expect("made");
    let file = folder.join("server.conf");
    std::fs::write(&file, conf).expect("written");
    let mut command = skua();
    command.arg(role).arg("-c").arg(&file).stdout(Stdio::null()).stderr(Stdio::null());
    Server(command.spawn().expect("the binary runs"))
}

fn registration(cluster: &str, name: &str, addr: &str) -> Command {
    let fields = [
        ("brokerName", name),
        ("brokerAddr", addr),
        ("clusterName", cluster),
        ("haServerAddr", addr),
        ("brokerId", "0"),
    ];
    request(RequestCode::RegisterBroker, &fields, "")
}

#[test]
fn clients_without_an_account_get_nothing_and_replication_works() {
    const OK: i32 = ResponseCode::Success as i32;
    const DENIED: i32 = ResponseCode::NoPermission as i32;
    let dir = tempfile::tempdir().expect("there is space");
    let [namesrv, master, master_ha, slave, slave_ha] = ports();
    let home = dir.path().display();
    let _namesrv = start(
        "namesrv",
        &dir.path().join("n"),
        &format!(
            "listenPort={namesrv}\nbindAddress=127.0.0.1\nhttpPort=-1\nkvConfigPath={home}/n/kv.json\n"
        ),
    );
    let keys = crate::common::scene();
    let key = keys.cluster_key_file().display().to_string();
    let broker = |folder: &str, port: u16, ha: u16, role: &str| {
        let conf = format!(
            "{ACCESS}clusterKeyFile={key}\n{role}\nlistenPort={port}\nhaListenPort={ha}\nhttpPort=-1\nbrokerName=b\n\
             bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\n\
             namesrvAddr=127.0.0.1:{namesrv}\nmappedFileSizeCommitLog=16777216\n\
             storePathRootDir={home}/{folder}/store\n"
        );
        start("broker", &dir.path().join(folder), &conf)
    };
    let _master = broker("m", master, master_ha, "");
    // The name server has no accounts. It lets the master check them, before it lists the master.
    let clusters = request(RequestCode::GetBrokerClusterInfo, &[], "");
    let is_listed = |answer: Command| String::from_utf8_lossy(&answer.body).contains("127.0.0.1");
    wait("the master's registration", || call(namesrv, &clusters).is_some_and(is_listed));
    let probe = request(RequestCode::WipeWritePermOfBroker, &[("brokerName", "none")], "");
    assert_eq!(code(namesrv, &probe), DENIED);
    let forged = b"PROXY TCP4 10.9.8.7 127.0.0.1 1234 9876\r\n";
    assert_eq!(call_after(forged, namesrv, &probe).map(|answer| answer.code), Some(DENIED));
    let refusals = request(RequestCode::GetChanges, &[("count", "9"), ("refused", "true")], "");
    let audit = || {
        let answer = call(namesrv, &signed(refusals.clone(), "admin")).expect("an answer");
        String::from_utf8_lossy(&answer.body).into_owned()
    };
    let listed = audit();
    assert!(listed.contains("127.0.0.1") && !listed.contains("10.9.8.7"), "{listed}");
    let mut abandoned = BytesMut::new();
    frame::encode(&signed(probe.clone(), "hasty"), &mut abandoned);
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, namesrv));
    socket.and_then(|mut socket| socket.write_all(&abandoned)).expect("written");
    wait("the refusal of a sender that has hung up", || audit().contains("hasty"));
    let _slave = broker("s", slave, slave_ha, "brokerRole=SLAVE\nbrokerId=1");

    // The slave signs its requests and gets the log.
    let topic = [
        ("topic", "T"),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "1"),
        ("writeQueueNums", "1"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
    ];
    let make = signed(request(RequestCode::UpdateAndCreateTopic, &topic, ""), "admin");
    wait("the master", || call(master, &make).is_some_and(|answer| answer.code == OK));
    let message = [
        ("a", "P"),
        ("b", "T"),
        ("c", "TBW102"),
        ("d", "1"),
        ("e", "0"),
        ("f", "0"),
        ("g", "1"),
        ("h", "0"),
        ("i", ""),
        ("j", "0"),
    ];
    let send = signed(request(RequestCode::SendMessageV2, &message, SECRET), "admin");
    assert_eq!(code(master, &send), OK);
    let end = signed(
        request(RequestCode::GetMaxOffset, &[("topic", "T"), ("queueId", "0")], ""),
        "admin",
    );
    wait("the message at the slave", || {
        let answer = call(slave, &end);
        answer.is_some_and(|answer| answer.fields.get("offset") == Some("1"))
    });

    // A client that asks as a slave of RocketMQ does, without a signature, gets no bytes.
    for ha in [master_ha, slave_ha] {
        let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, ha)).expect("it listens");
        socket.set_read_timeout(Some(PATIENCE)).expect("a time");
        socket.write_all(&0_i64.to_be_bytes()).expect("sent");
        let mut got = Vec::new();
        // The server may close the connection with a reset.
        let _ = socket.read_to_end(&mut got);
        assert!(got.is_empty(), "{} bytes for a stranger", got.len());
    }

    let route = request(RequestCode::GetRouteInfoByTopic, &[("topic", "T")], "");
    wait("the route", || code(namesrv, &route) == OK);
    let here = "127.0.0.1:9";
    let changes = [
        registration("DefaultCluster", "b", here),
        registration("Other", "c", here),
        request(RequestCode::UpdateNamesrvConfig, &[], "logLevel=off"),
        request(RequestCode::DeleteTopicInNamesrv, &[("topic", "T")], ""),
        signed(registration("DefaultCluster", "b", here), "nobody"),
        // The brokers' account may register brokers and change nothing else.
        signed(request(RequestCode::UpdateNamesrvConfig, &[], "logLevel=info"), "inner"),
    ];
    for change in &changes {
        let answer = call(namesrv, change).expect("an answer");
        assert_eq!(answer.code, DENIED, "{change:?}: {answer:?}");
    }
    // Brokers and administration tools of RocketMQ sign in this way.
    let java = signed(registration("DefaultCluster", "java", "127.0.0.1:8"), "inner");
    assert_eq!(code(namesrv, &java), OK);
    let delete = request(RequestCode::DeleteTopicInNamesrv, &[("topic", "Other")], "");
    assert_eq!(code(namesrv, &signed(delete, "admin")), OK);
    let route = call(namesrv, &route).expect("an answer");
    let route = String::from_utf8_lossy(&route.body).into_owned();
    assert!(route.contains(&format!("127.0.0.1:{master}")) && !route.contains(here), "{route}");

    let users = signed(request(RequestCode::AuthListUser, &[], ""), "admin");
    let users = call(master, &users).expect("an answer").body;
    let users = String::from_utf8_lossy(&users);
    assert!(users.contains("inner") && !users.contains("-pw"), "{users}");

    // The slave follows changes of users that only the master was told.
    let ann =
        |code| signed(request(code, &[("username", "ann")], r#"{"password":"ann-pw"}"#), "admin");
    let has_ann =
        || !call(slave, &ann(RequestCode::AuthGetUser)).expect("an answer").body.is_empty();
    assert_eq!(code(master, &ann(RequestCode::AuthCreateUser)), OK);
    wait("the new user at the slave", has_ann);

    // A user who may delete a topic may remove its route, and no other route.
    let rule = r#"{"subject":"User:ann","policies":[{"policyType":"Custom","entries":[
        {"resource":"Topic:own","actions":["Delete"],"decision":"Allow"},
        {"resource":"Topic:TBW102","actions":["Delete"],"decision":"Allow"}]}]}"#;
    let rule = request(RequestCode::AuthCreateAcl, &[("subject", "User:ann")], rule);
    assert_eq!(code(master, &signed(rule, "admin")), OK);
    let as_ann = |what, fields: &[(&'static str, &str)]| {
        code(namesrv, &signed(request(what, fields, ""), "ann"))
    };
    let unroute = |(topic, cluster): (&str, &str)| {
        as_ann(RequestCode::DeleteTopicInNamesrv, &[("topic", topic), ("clusterName", cluster)])
    };
    let routes =
        [("own", "DefaultCluster"), ("T", "DefaultCluster"), ("own", "Other"), ("own", "")];
    assert_eq!(routes.map(unroute), [OK, DENIED, DENIED, DENIED]);
    assert_eq!(unroute(("TBW102", "DefaultCluster")), DENIED, "brokers keep their own topics");
    let remove = |(namespace, key): (&str, &str)| {
        as_ann(RequestCode::DeleteKvConfig, &[("namespace", namespace), ("key", key)])
    };
    let keys = [("ORDER_TOPIC_CONFIG", "own"), ("ORDER_TOPIC_CONFIG", "T"), ("other", "own")];
    assert_eq!(keys.map(remove), [OK, DENIED, DENIED]);

    assert_eq!(code(master, &ann(RequestCode::AuthDeleteUser)), OK);
    wait("the deletion at the slave", || !has_ann());
}

/// Slaves of RocketMQ sign nothing if the brokers have the access control lists of RocketMQ 4.
#[test]
fn a_slave_of_rocketmq_in_the_white_list_gets_the_log() {
    let dir = tempfile::tempdir().expect("there is space");
    let [master, master_ha] = ports();
    let home = dir.path().display();
    std::fs::create_dir(dir.path().join("conf")).expect("made");
    let lists = "globalWhiteRemoteAddresses: [127.0.0.1]\naccounts: []\n";
    std::fs::write(dir.path().join("conf/plain_acl.yml"), lists).expect("written");
    let conf = format!(
        "aclEnable=true\nrocketmqHome={home}\nlistenPort={master}\nhaListenPort={master_ha}\n\
         httpPort=-1\nbindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nmappedFileSizeCommitLog=16777216\n\
         storePathRootDir={home}/store\n"
    );
    let _master = start("broker", &dir.path().join("m"), &conf);
    let message = [
        ("a", "P"),
        ("b", "T"),
        ("c", "TBW102"),
        ("d", "1"),
        ("e", "0"),
        ("f", "0"),
        ("g", "1"),
        ("h", "0"),
        ("i", ""),
        ("j", "0"),
    ];
    let send = request(RequestCode::SendMessageV2, &message, SECRET);
    wait("the master", || call(master, &send).is_some_and(|answer| answer.code == 0));

    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, master_ha)).expect("it listens");
    socket.set_read_timeout(Some(PATIENCE)).expect("a time");
    socket.write_all(&0_i64.to_be_bytes()).expect("sent");
    let (mut got, mut part) = (Vec::new(), [0; 4096]);
    while !String::from_utf8_lossy(&got).contains(SECRET) {
        let len = socket.read(&mut part).expect("the log");
        assert!(len > 0, "the master closed the connection");
        got.extend_from_slice(&part[..len]);
    }
}
