//! Asks a broker of Skua or RocketMQ about its log.

use anyhow::Context;
use skua_config::Properties;
use skua_protocol::body::KvTable;
use skua_protocol::request::{GetBrokerConfig, GetBrokerRuntimeInfo};
use skua_protocol::{Command, json};

use crate::runtime::RpcClient;

/// The part of the log that a broker has, and the address of its replication port.
pub(crate) async fn survey(
    client: &RpcClient,
    addr: &str,
    limit_ms: u64,
) -> anyhow::Result<PeerLogInfo> {
    let info = GetBrokerRuntimeInfo {};
    let ((), body) = client.request_with_body(addr, &info, "", limit_ms).await?;
    let KvTable { table } = json::from_trusted(&body)?;
    let offset = |key: &str| table.get(key)?.parse::<i64>().ok();
    let end = offset("commitLogMaxOffset").context("its answer does not say where its log ends")?;
    let min = offset("commitLogMinOffset").unwrap_or(0);
    let keys = config_of(client, addr, limit_ms).await?;
    let (host, port) = addr.rsplit_once(':').context("an address without a port")?;
    let ha_host = keys.get("brokerIP2").filter(|host| !host.is_empty()).unwrap_or(host);
    let ha_port = match keys.get("haListenPort").and_then(|port| port.parse::<u16>().ok()) {
        Some(port) if port > 0 => port,
        _ => port.parse::<u16>()?.saturating_add(1),
    };
    Ok(PeerLogInfo {
        min: min.max(0) as u64,
        end: end.max(0) as u64,
        ha: crate::text::host_and_port(ha_host, i32::from(ha_port)),
        // Only Skua has this key.
        is_skua: keys.get("slaveRefill").is_some(),
        has_controller: keys.get("enableControllerMode") == Some("true"),
    })
}

/// The configuration of a broker. It is empty if the broker refuses the question.
pub(crate) async fn config_of(
    client: &RpcClient,
    addr: &str,
    limit_ms: u64,
) -> anyhow::Result<Properties> {
    let answer = client.call(addr, Command::request(&GetBrokerConfig {}), limit_ms).await?;
    Ok(Properties::parse(&answer.body, addr))
}

pub(crate) struct PeerLogInfo {
    pub min: u64,
    pub end: u64,
    pub ha: String,
    pub is_skua: bool,
    pub has_controller: bool,
}
