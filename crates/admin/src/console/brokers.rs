//! The page of a broker, the roles of its members, and the audit log.

use std::collections::HashMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use skua_cluster::changes::{self, AuditEntry};
use skua_cluster::client::{self, ClusterClient, route};
use skua_cluster::failure::AdminError;
use skua_cluster::raft;
use skua_cluster::switch::MasterSwitch;
use skua_protocol::body::BrokerData;
use skua_protocol::request::RaftControl;

use super::lists::{paged, search};
use super::{QueryParams, changed_meanwhile};

/// Longest wait for a change of roles. An HTTP connection may be closed after a minute.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(55);
/// The part of that time in which the slave must catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(25);
/// Changes that are read from each broker.
const AUDIT_ENTRIES_MAX: usize = 1000;
/// Equal changes at several brokers within this time are shown as one.
const AUDIT_MERGE_WINDOW_MS: u64 = 10_000;

/// Status and configuration of a broker. The address must be registered, because a visitor, or a
/// page that abuses the visitor's browser, must not make this process connect anywhere else.
pub(crate) async fn show(cluster: &ClusterClient, addr: &str) -> Result<Value, AdminError> {
    route::broker_name_of(&cluster.info().await?, addr)?;
    let (status, config) = (cluster.runtime(addr).await?, cluster.broker_config(addr).await?);
    Ok(json!({ "status": status, "config": config }))
}

async fn registered(cluster: &ClusterClient, name: &str) -> Result<BrokerData, AdminError> {
    let found = cluster.info().await?.broker_addr_table.remove(name);
    found.ok_or_else(|| AdminError::other(format!("broker {name} is not registered")))
}

#[derive(Deserialize)]
pub(crate) struct SwitchMasterRequest {
    name: String,
    /// The address of the slave.
    to: String,
}

pub(crate) async fn switch(
    cluster: &ClusterClient,
    switch: SwitchMasterRequest,
) -> Result<Value, AdminError> {
    let broker = registered(cluster, &switch.name).await?;
    let slave = broker.broker_addrs.iter().find(|(id, addr)| **id > 0 && **addr == switch.to);
    let (Some(master), Some((&broker_id, _))) = (route::master_addr(&broker), slave) else {
        return Err(changed_meanwhile(&switch.name));
    };
    let (slave, catch_up) = ((broker_id, &*switch.to), CATCH_UP_TIMEOUT);
    let done =
        MasterSwitch { cluster, master, slave, catch_up, client_refresh: None }.hand_over().await?;
    Ok(json!({ "waitedMillis": done.waited_millis }))
}

/// The address and the status of the leader of a Raft group.
async fn leader(cluster: &ClusterClient, name: &str) -> Result<(String, Value), AdminError> {
    let addrs: Vec<_> = registered(cluster, name).await?.broker_addrs.into_values().collect();
    raft::query_status(cluster, &addrs).await
}

pub(crate) async fn members(cluster: &ClusterClient, name: &str) -> Result<Value, AdminError> {
    Ok(leader(cluster, name).await?.1)
}

#[derive(Deserialize)]
pub(crate) struct MembershipRequest {
    name: String,
    /// `transfer`, `add` or `remove`.
    action: String,
    member: i64,
    address: Option<String>,
}

pub(crate) async fn change_members(
    cluster: &ClusterClient,
    change: MembershipRequest,
) -> Result<Value, AdminError> {
    let MembershipRequest { name, action, member, address } = change;
    let address = address.map(Into::into);
    let header = RaftControl { action: action.into(), id: Some(member), address };
    raft::control(cluster, &leader(cluster, &name).await?.0, header, SWITCH_TIMEOUT).await
}

/// The audit logs of all brokers as one list, the newest change first.
pub(crate) async fn changes(
    cluster: &ClusterClient,
    asked: &QueryParams,
) -> Result<Value, AdminError> {
    let info = cluster.info().await?;
    let addrs = info.broker_addr_table.values().flat_map(|broker| broker.broker_addrs.values());
    let logs = addrs
        .map(|addr| async move { (addr, changes::newest(cluster, addr, AUDIT_ENTRIES_MAX).await) });
    let (mut all, mut failures) = (Vec::new(), Vec::new());
    for (addr, log) in client::all(logs).await {
        match log {
            Ok(log) => all.extend(log.into_iter().map(|change| (addr, change))),
            Err(failure) => failures.push(failure),
        }
    }
    if all.is_empty()
        && let Some(failure) = failures.pop()
    {
        return Err(failure);
    }
    all.sort_by_key(|(_, change)| std::cmp::Reverse(change.time));
    let fits = search(&asked.search);
    let mut rows: Vec<(AuditEntry, Vec<&String>)> = Vec::new();
    let mut row_of = HashMap::<String, usize>::new();
    for (addr, change) in all {
        let AuditEntry { user, action, target, old, new, .. } = &change;
        let text = format!("{user}\n{action}\n{target}\n{old}\n{new}");
        match row_of.get(&text).map(|at| &mut rows[*at]) {
            Some((same, at))
                if same.time.abs_diff(change.time) < AUDIT_MERGE_WINDOW_MS
                    && !at.contains(&addr) =>
            {
                at.push(addr);
            }
            _ if fits(&text) => {
                row_of.insert(text, rows.len());
                rows.push((change, vec![addr]));
            }
            _ => {}
        }
    }
    let mut page = paged(&rows, asked.page, |(change, brokers)| {
        let mut row = json!(change);
        row["brokers"] = json!(brokers);
        row
    });
    page["missing"] = failures.iter().map(AdminError::to_string).collect();
    Ok(page)
}
