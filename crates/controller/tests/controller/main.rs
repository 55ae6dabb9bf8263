//! Tests of the controller's rules, requests and log.

mod golden;
mod log;
mod rules;
mod simulation;

use skua_protocol::request::BrokerHeartbeat;

const CLUSTER: &str = "Lab";
const NAME: &str = "ctl-a";

/// The addresses of the brokers in the recorded frames.
fn address(id: i64) -> String {
    format!("127.0.0.1:{}", 26018 + 3 * id)
}

fn heartbeat(id: i64) -> BrokerHeartbeat {
    BrokerHeartbeat {
        cluster_name: CLUSTER.into(),
        broker_name: NAME.into(),
        broker_addr: address(id).into(),
        broker_id: Some(id),
        ..BrokerHeartbeat::default()
    }
}
