//! Clients without rights, and clients that hold a broker's memory.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use skua_checker::{Anomaly, EventKind, MessageKind, SendOutcome};
use skua_interop::wire;

use super::{
    LARGE_BODY_LEN, PROBE_TOPIC, READER_GROUP, STRANGER, TENANT, TOPIC, Workload, body_of,
    pull_request, send_request,
};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::system::sleep_ms;

/// This many large bodies do not fit into a pool of a broker with the smallest memory limit.
const SLOW_CONNECTIONS: usize = 10;
/// The answers to these pulls do not fit into the buffers of a socket.
const UNREAD_PULLS: usize = 8;

/// Sends and pulls at all brokers: without a signature, with a wrong password, and without rights.
pub(super) fn start_intruder(workload: &'static Workload) {
    let (cluster, history) = (workload.cluster, workload.cluster.history);
    workload.repeat_writing(300, move |random| {
        // Wrong passwords are rare, because a broker then slows down all clients at this address.
        let guess = random.one_in(10).then_some((TENANT.0, "guessed"));
        let account = guess.or(random.one_in(2).then_some(STRANGER));
        let asked = if random.one_in(2) {
            pull_request(READER_GROUP, TOPIC, 0, 0, 0)
        } else {
            // Nobody may ever read this message, whatever the answer is.
            let message = workload.begin_send(None, MessageKind::Plain);
            let (outcome, why) = (SendOutcome::NotStored, "it is the intruder's".to_owned());
            history.record(EventKind::NotAcknowledged { message, outcome, why });
            send_request(TOPIC, 0, 0, "", body_of(message, 1))
        };
        let (machine, code) = (random.pick(cluster.brokers()), asked.code);
        if Client::new(account).call_ok(machine.addr(), asked).is_ok() {
            let details = format!("{} serves request {code} of {account:?}", machine.name);
            history.report(Anomaly::UnauthorizedAccess, details);
        }
    });
}

/// For `ms`, holds connections that read no answers, and others that stop within a long request.
pub(crate) fn exhaust_memory_pools(cluster: &Cluster, machine: &Machine, ms: u64) {
    let mut client = cluster.client(TENANT);
    let pulls =
        client.encode(pull_request(READER_GROUP, PROBE_TOPIC, 0, 0, 0)).repeat(UNREAD_PULLS);
    let send = client.encode(send_request(PROBE_TOPIC, 0, 0, "", "x".repeat(LARGE_BODY_LEN)));
    let open = |bytes: &[u8]| {
        let mut stream = TcpStream::connect_timeout(&machine.addr(), client.timeout).ok()?;
        stream.set_write_timeout(Some(Duration::from_millis(20))).ok()?;
        // A broker with a full pool stops reading.
        let _ = stream.write_all(bytes);
        Some(stream)
    };
    let requests = [&pulls[..], &send[..send.len() - 1]].repeat(SLOW_CONNECTIONS);
    let _connections = Vec::from_iter(requests.into_iter().map_while(open));
    sleep_ms(ms);
}

/// Fails if a pool still holds a large body, although no client sends or reads one.
pub(crate) fn check_memory_pools(cluster: &Cluster) -> Result<(), String> {
    for machine in cluster.brokers() {
        let (_, page) = wire::http(&machine.addr().to_string(), "/metrics").unwrap_or_default();
        let pools =
            Vec::from_iter(page.lines().filter(|it| it.starts_with("skua_memory_pool_bytes")));
        let is_free = |line: &&str| {
            let bytes = line.rsplit(' ').next().and_then(|it| it.parse::<f64>().ok());
            bytes.is_some_and(|bytes| bytes < LARGE_BODY_LEN as f64 / 4.0)
        };
        if pools.is_empty() || !pools.iter().all(is_free) {
            return Err(format!("the memory pools of {} are not free: {pools:?}", machine.name));
        }
    }
    Ok(())
}
