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
    loop {
        let mut report = ProxyReport { refusals: cluster.recent_refusals(), ..own.clone() };
        report.refusals.truncate(ProxyReport::ITEMS_MAX);
        cluster.runtime().system().report_tls(&mut report.access);
        let uses = &mut report.access.uses;
        uses.sort_by_key(|it| (it.connections == 0, it.last_millis));
        report.access.left_out += uses.len().saturating_sub(ProxyReport::ITEMS_MAX) as u64;
        uses.truncate(ProxyReport::ITEMS_MAX);
        let request = Command::request(&ReportProxy {}).with_body(json::to_vec(&report));
        let pause = send(&cluster, &request).await;
        cluster.runtime().sleep(pause).await;
    }
}

/// Gives the report to one master, so that the tools count no refusal twice. Returns the time until the
/// next report.
async fn send(cluster: &ClusterBackend, request: &Command) -> Duration {
    let (directory, mut pause) = (cluster.directory(), INTERVAL);
    let masters = directory.members().into_iter().flat_map(|name| directory.masters(&name));
    for addr in Vec::from_iter(masters) {
        match cluster.own_client().call(&addr, request.clone(), TIMEOUT_MS).await {
            Ok(answer) if answer.code == ResponseCode::Success as i32 => return INTERVAL,
            Ok(answer) if answer.code == ResponseCode::RequestCodeNotSupported as i32 => {
                pause = UNSUPPORTED_INTERVAL;
            }
            Ok(answer) => {
                let why = answer.remark.as_deref();
                tracing::warn!(%addr, why, "a broker refuses this proxy's report, so the tools may lack it");
            }
            Err(_) => {}
        }
    }
    pause
}
