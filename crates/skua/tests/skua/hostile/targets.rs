//! Code that reads bytes from the HTTP ports. Each function accepts any bytes and panics only if
//! the code under test has a fault. `cargo test` runs them with mutated requests, and cargo-fuzz
//! from `/fuzz`.

use std::sync::Arc;
use std::time::Duration;

use skua::http::{
    HealthRegistry, MetricFamily, MetricsSource, connection, console, metric, routes,
};
use skua_remoting::ClientOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A name, and the function that takes the bytes.
pub type Target = (&'static str, fn(&[u8]));

pub const TARGETS: &[Target] = &[("http_watch", watch), ("http_console", visit)];

/// Bytes of answers that are kept for a check; the rest is dropped.
const ANSWER_MAX: usize = 256 * 1024;
const KEPT: Duration = Duration::from_secs(20);

struct Role;

impl MetricsSource for Role {
    fn why_not_ready(&self) -> Vec<String> {
        vec!["it is a test".to_owned()]
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        vec![MetricFamily::of(metric::BUILD_INFO).with([("version", "\"\n\\")], 1_u32)]
    }
}

/// Sends the bytes on one connection, closes the sending side and returns the answers.
fn answered(routes: axum::Router, data: &[u8]) -> Vec<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let (mut answers, mut asks) = tokio::io::split(client);
        let ask = async {
            // The server may have closed the connection before it read everything.
            let _ = asks.write_all(data).await;
            let _ = asks.shutdown().await;
        };
        let mut answer = Vec::new();
        let read = async {
            let mut part = [0; 4096];
            loop {
                match answers.read(&mut part).await.expect("a pipe") {
                    0 => break,
                    len if answer.len() < ANSWER_MAX => answer.extend_from_slice(&part[..len]),
                    _ => {}
                }
            }
        };
        tokio::join!(connection(server, routes, KEPT), ask, read);
        answer
    })
}

/// Status and content type of each answer.
fn statuses(answer: &[u8]) -> Vec<(u16, String)> {
    let text = String::from_utf8_lossy(answer).into_owned();
    let mut found = Vec::new();
    for part in text.split("HTTP/1.").skip(1) {
        let head = part.split("\r\n\r\n").next().unwrap_or_default().to_ascii_lowercase();
        let status = head.split(' ').nth(1).and_then(|word| word.get(..3)?.parse().ok());
        let kind = head.lines().find_map(|line| line.strip_prefix("content-type: "));
        if let Some(status) = status {
            found.push((status, kind.unwrap_or_default().to_owned()));
        }
    }
    found
}

/// The port of health and metrics.
pub fn watch(data: &[u8]) {
    let health = Arc::<HealthRegistry>::default();
    health.watch(Arc::new(Role));
    for (status, _) in statuses(&answered(routes(health), data)) {
        assert!([200, 400, 404, 405, 408, 413, 414, 431, 503].contains(&status), "{status}");
    }
}

/// The console of a cluster that cannot be reached. Without the cluster no account can be checked,
/// so the console shows only the page.
pub fn visit(data: &[u8]) {
    let routes = console::routes(vec![], vec!["127.0.0.1:1".to_owned()], ClientOptions::default());
    for (status, kind) in statuses(&answered(routes, data)) {
        assert_ne!(status, 500);
        assert!(status != 200 || !kind.contains("json"), "{status} {kind}");
    }
}
