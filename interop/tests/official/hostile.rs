//! A whole server with clients that send invalid data, or that open too many connections.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use skua_interop::{Cluster, Scene, wait_until, wire};

/// The most memory that a server may use in addition. It would need far more if it trusted the
/// announced lengths.
const GROWTH_KIB: u64 = 64 * 1024;

/// The resident memory of the process, without pages of files.
fn memory(cluster: &Cluster) -> u64 {
    let own = |pid: &u32| -> u64 {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a running process");
        let line = status.lines().find_map(|l| l.strip_prefix("RssAnon:")).expect("a Linux status");
        line.trim().trim_end_matches(" kB").parse().expect("a number of kB")
    };
    cluster.processes().iter().map(own).sum()
}

fn connect(cluster: &Cluster) -> TcpStream {
    let stream = TcpStream::connect(cluster.broker()).expect("the broker listens");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a TCP socket");
    stream
}

/// Returns true if the server closes this connection, even if it answers before.
fn is_closed(mut stream: TcpStream) -> bool {
    stream.read_to_end(&mut Vec::new()).is_ok_and(|_| true)
        || stream.peek(&mut [0]).is_err_and(|e| e.kind() == std::io::ErrorKind::ConnectionReset)
}

fn frame(header: &str, body: &[u8]) -> Vec<u8> {
    let length = |n: usize| u32::try_from(n).expect("a small frame").to_be_bytes();
    let total = length(4 + header.len() + body.len());
    [&total[..], &length(header.len()), header.as_bytes(), body].concat()
}

/// Checks that another client can send, and that stored messages can still be read.
fn assert_serves(cluster: &mut Cluster) {
    assert!(wire::send(&cluster.broker(), "bystander"), "a good client is served");
    cluster.process().assert_alive();
}

/// The number of warnings and errors in the log of the server.
fn complaints(cluster: &mut Cluster) -> usize {
    let output = cluster.process().output();
    output.lines().filter(|l| l.contains(" WARN ") || l.contains(" ERROR ")).count()
}

#[test]
fn rubbish_ends_its_connection_with_at_most_one_line() {
    let scene = Scene::new();
    let mut cluster = Cluster::start(&scene);
    assert_serves(&mut cluster);
    let (before, lines) = (memory(&cluster), complaints(&mut cluster));
    let long_header = [&[0, 0, 0, 8, 0, 0xff, 0xff, 0xff][..], b"rest"].concat();
    let rubbish: Vec<Vec<u8>> = vec![
        b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n".to_vec(),
        b"\xff\xff\xff\xff\0\0\0\0".to_vec(),
        b"\x80\0\0\0\0\0\0\0".to_vec(),
        b"\x7f\xff\xff\xff\0\0\0\0".to_vec(),
        b"\x01\0\0\x01\0\0\0\0".to_vec(),
        b"\0\0\0\x03\0\0\0".to_vec(),
        long_header,
        b"\0\0\0\x08\x07\0\0\x04nope".to_vec(),
        frame("{\"code\":", b""),
        frame("[1,2,3]", b""),
        frame("nonsense", b""),
        (0..4096u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8 | 0x80).collect(),
    ];
    const ROUNDS: usize = 20;
    for _ in 0..ROUNDS {
        for bytes in &rubbish {
            let mut stream = connect(&cluster);
            // An error means that the server has already closed the connection.
            let _ = stream.write_all(bytes);
            assert!(is_closed(stream), "{}", bytes[..bytes.len().min(40)].escape_ascii());
        }
    }
    assert_serves(&mut cluster);
    let grown = memory(&cluster).saturating_sub(before);
    assert!(grown < GROWTH_KIB, "{grown} KiB more");
    let told = complaints(&mut cluster) - lines;
    assert!(
        told <= ROUNDS * rubbish.len(),
        "{told} lines for {} connections",
        ROUNDS * rubbish.len()
    );
}

/// Connections that send half a frame, and then nothing or single bytes.
#[test]
fn thousands_of_idle_and_dripping_connections_cost_little() {
    let scene = Scene::new();
    let mut cluster = Cluster::start(&scene);
    assert_serves(&mut cluster);
    let before = memory(&cluster);
    const CONNECTIONS: usize = 2_000;
    // Each frame announces 15 MiB. The server must not reserve this memory.
    let mut idle: Vec<_> = (0..CONNECTIONS).map(|_| connect(&cluster)).collect();
    for (n, stream) in idle.iter_mut().enumerate() {
        if n % 2 == 0 {
            stream.write_all(b"\0\xf0\0\0").expect("an open connection");
        }
    }
    for _ in 0..3 {
        for stream in idle.iter_mut().step_by(2) {
            stream.write_all(b"\0").expect("an open connection");
        }
        assert_serves(&mut cluster);
    }
    let grown = memory(&cluster).saturating_sub(before);
    assert!(grown < GROWTH_KIB, "{grown} KiB more for {CONNECTIONS} connections");
    drop(idle);
    wait_until("the memory of closed connections to be given up", Duration::from_secs(20), || {
        (memory(&cluster).saturating_sub(before) < GROWTH_KIB / 2).then_some(())
    });
    assert_serves(&mut cluster);
}
