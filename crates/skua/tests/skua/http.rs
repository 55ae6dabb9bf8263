//! The HTTP port of a running server: health, readiness and metrics.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use skua_protocol::request::GetBrokerClusterInfo;

use crate::common::{Server, ports, skua};

const PATIENCE: Duration = Duration::from_secs(60);

fn broker(dir: &Path, conf: &str) -> Server {
    start("broker", dir, conf)
}

fn start(role: &str, dir: &Path, conf: &str) -> Server {
    let file = dir.join(format!("{role}.conf"));
    std::fs::write(&file, conf).expect("the folder is there");
    let mut command = skua();
    command.arg(role).arg("-c").arg(file).stdout(Stdio::null()).stderr(Stdio::null());
    Server(command.spawn().expect("the binary runs"))
}

/// Status and body; `None` if the connection fails.
fn get(port: u16, path: &str) -> Option<(u16, String)> {
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    socket.set_read_timeout(Some(PATIENCE)).ok()?;
    write!(socket, "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n").ok()?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_broker_reports_health_readiness_and_metrics() {
    let dir = tempfile::tempdir().expect("there is space");
    let [listen, ha, http, namesrv] = ports();
    let conf = format!(
        "listenPort={listen}\nhaListenPort={ha}\nhttpPort={http}\nbrokerIP1=127.0.0.1\n\
         brokerName=a\nnamesrvAddr=127.0.0.1:{namesrv}\nstorePathRootDir={}\n\
         mappedFileSizeCommitLog=1048576\n",
        dir.path().join("store").display()
    );
    let _server = broker(dir.path(), &conf);

    let reason = format!("not registered at any name server of 127.0.0.1:{namesrv}");
    let (status, body) =
        until("the reason", || get(http, "/ready").filter(|(_, body)| body.contains(&reason)));
    assert_eq!(status, 503, "{body}");
    let (status, body) = get(http, "/health").expect("it lives");
    assert_eq!(status, 200, "{body}");
    assert!(body.contains("\"status\":\"degraded\"") && body.contains(&reason), "{body}");

    let (_, page) = get(http, "/metrics").expect("it lives");
    assert!(page.contains("\nskua_name_servers{registered=\"false\"} 1.0\n"), "{page}");

    // An empty master serves only after a name server has answered.
    let kv = dir.path().join("kv.json");
    let conf = format!("listenPort={namesrv}\nhttpPort=-1\nkvConfigPath={}\n", kv.display());
    let _namesrv = start("namesrv", dir.path(), &conf);
    until("readiness", || get(http, "/ready").filter(|(status, _)| *status == 200));
    until("the role", || get(http, "/master").filter(|(status, _)| *status == 200));
    let (status, page) = get(http, "/metrics").expect("it lives");
    assert_eq!(status, 200);
    let node = "cluster=\"DefaultCluster\",node_type=\"broker\",node_id=\"a\"";
    for line in [
        format!(
            "rocketmq_storage_size_bytes{{{node},storage_type=\"local\",storage_medium=\"disk\"}} 0.0"
        ),
        format!("rocketmq_pop_revive_lag{{{node},queue_id=\"0\"}} 0.0"),
        format!("rocketmq_broker_permission{{{node}}} 6.0"),
        format!(
            "rocketmq_storage_size{{{node},storage_type=\"local\",storage_medium=\"disk\"}} 0.0"
        ),
        format!("skua_storage_failed{{{node}}} 0.0"),
        "skua_name_servers{registered=\"true\"} 1.0".to_owned(),
        "# TYPE process_resident_memory_bytes gauge".to_owned(),
        "# EOF".to_owned(),
    ] {
        assert!(page.lines().any(|found| found == line), "{line}\n{page}");
    }
    assert_eq!(get(http, "/nothing").map(|(status, _)| status), Some(404));
}

#[test]
fn only_a_configured_port_that_is_taken_stops_the_start() {
    let dir = tempfile::tempdir().expect("there is space");
    let [listen, ha] = ports();
    let taken = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a free port");
    let http = taken.local_addr().expect("bound").port();
    let conf = |more: &str| {
        format!(
            "listenPort={listen}\nhaListenPort={ha}\nbrokerIP1=127.0.0.1\n{more}\n\
             storePathRootDir={}\nmappedFileSizeCommitLog=1048576\n",
            dir.path().join("store").display()
        )
    };
    let mut server = broker(dir.path(), &conf(&format!("httpPort={http}")));
    let status = until("its end", || server.0.try_wait().expect("a child"));
    assert!(!status.success());

    let Some(next) = listen.checked_add(3) else { return };
    let _taken = TcpListener::bind((Ipv4Addr::UNSPECIFIED, next));
    let _server = broker(dir.path(), &conf(""));
    until("the broker's port", || TcpStream::connect((Ipv4Addr::LOCALHOST, listen)).ok());
}

#[test]
fn a_slave_tells_why_it_does_not_follow_and_a_wrong_client_learns_the_port() {
    let dir = tempfile::tempdir().expect("there is space");
    let [listen, ha, http, master] = ports();
    let conf = format!(
        "listenPort={listen}\nhaListenPort={ha}\nhttpPort={http}\nbrokerIP1=127.0.0.1\n\
         brokerName=a\nbrokerId=1\nbrokerRole=SLAVE\nhaMasterAddress=127.0.0.1:{master}\n\
         storePathRootDir={}\nmappedFileSizeCommitLog=1048576\n",
        dir.path().join("store").display()
    );
    let _server = broker(dir.path(), &conf);
    let has_cause = |body: &str| body.contains("does not follow: ") && body.contains("refused");
    until("the cause", || get(http, "/ready").filter(|(_, body)| has_cause(body)));
    let (_, page) = get(http, "/metrics").expect("it lives");
    for (name, value) in [("skua_broker_is_master{", "0.0"), ("skua_replication_connected{", "0.0")]
    {
        assert!(page.lines().any(|line| line.starts_with(name) && line.ends_with(value)), "{page}");
    }

    for (port, advice) in [(listen, "this is a broker"), (http, "usually port 9876")] {
        let mut frame = bytes::BytesMut::new();
        let request = skua_protocol::Command::request(&GetBrokerClusterInfo {});
        skua_protocol::frame::encode(&request, &mut frame);
        let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("it listens");
        socket.write_all(&frame).expect("it reads");
        let mut len = [0; 4];
        socket.read_exact(&mut len).expect("an answer");
        let mut answer = vec![0; u32::from_be_bytes(len) as usize];
        socket.read_exact(&mut answer).expect("an answer");
        assert!(String::from_utf8_lossy(&answer).contains(advice), "{}", answer.escape_ascii());
    }
}
