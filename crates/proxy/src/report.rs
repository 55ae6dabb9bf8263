//! Sends the refusals of a proxy and the state of its TLS to a broker, where the tools find them.

use std::time::Duration;

use skua_protocol::body::ProxyReport;
use skua_protocol::request::ReportProxy;
use skua_protocol::{Command, ResponseCode, json};

use crate::cluster::ClusterBackend;

const INTERVAL: Duration = Duration::from_millis(ProxyReport::INTERVAL_MS.unsigned_abs());
/// The pause if the brokers know no reports. RocketMQ writes an error into its log for each one.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT_MS: u64 = 2000;

/// Reports until it is dropped. `own` has the facts that never change.
pub(crate) async fn run(cluster: ClusterBackend, own: ProxyReport) {
    let mut unsent = Vec::new();
    loop {
        if unsent.is_empty() {
            unsent = cluster.take_audited();
        }
        let (audited, refusals) = (unsent.clone(), cluster.recent_refusals());
        let mut report = ProxyReport { audited, refusals, ..own.clone() };
        cluster.runtime().system().report_tls(&mut report.access);
        let request = Command::request(&ReportProxy {}).with_body(encode(&mut report));
        let sent = send(&cluster, &request).await;
        if sent.is_ok() {
            unsent.drain(..report.audited.len());
        }
        cluster.runtime().sleep(sent.err().unwrap_or(INTERVAL)).await;
    }
}

/// Cuts the lists of the report until it fits, and returns its JSON.
fn encode(report: &mut ProxyReport) -> Vec<u8> {
    report.access.uses.sort_by_key(|it| (it.connections == 0, it.last_millis));
    let mut items_max = ProxyReport::ITEMS_MAX;
    loop {
        report.access.left_out += report.access.uses.len().saturating_sub(items_max) as u64;
        report.access.uses.truncate(items_max);
        report.audited.truncate(items_max);
        report.refusals.truncate(items_max);
        let body = json::to_vec(report);
        if body.len() <= ProxyReport::LEN_MAX || items_max == 0 {
            return body;
        }
        items_max /= 2;
    }
}

/// Gives the report to one master, so that the tools count no refusal twice. The error is the time until
/// the next try.
async fn send(cluster: &ClusterBackend, request: &Command) -> Result<(), Duration> {
    let (directory, mut pause) = (cluster.directory(), INTERVAL);
    let masters = directory.members().into_iter().flat_map(|name| directory.masters(&name));
    for addr in Vec::from_iter(masters) {
        match cluster.own_client().call(&addr, request.clone(), TIMEOUT_MS).await {
            Ok(answer) if answer.code == ResponseCode::Success as i32 => return Ok(()),
            Ok(answer) if answer.code == ResponseCode::RequestCodeNotSupported as i32 => {
                pause = UNSUPPORTED_INTERVAL;
            }
            Ok(answer) => {
                let why = answer.remark.as_deref();
                skua_coverage::warn!(%addr, why, "a broker refuses this proxy's report, so the tools may lack it");
            }
            Err(_) => {}
        }
    }
    Err(pause)
}
