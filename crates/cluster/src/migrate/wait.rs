//! Checks whether a server that was replaced does its work.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use skua_protocol::body::{BrokerReplicasInfo, ClusterInfo, ReplicasInfo, TopicList};
use skua_protocol::names::{AUTO_CREATE_TOPIC, MASTER_ID};
use skua_protocol::request::{
    ControllerGetSyncStateData, GetAllTopicListFromNameServer, GetBrokerClusterInfo,
    GetRouteInfoByTopic,
};
use skua_protocol::{Command, ResponseCode, json};

use super::inventory::metadata;
use super::state::ServerProperties;
use crate::client::route::master_addr;
use crate::client::{ClusterClient, split_addresses};
use crate::failure::{AdminError, ServerRole};

pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A slave has caught up if it gets its master's newest record within this time.
const LAG_MAX: Duration = Duration::from_secs(1);

/// A broker, a name server or a controller by its address, or a broker name.
pub struct AwaitedServer {
    pub target: String,
    /// The brokers that a name server or a controller must know, separated by `;`. Without them, it must know
    /// those that any name server knows.
    pub brokers: Option<String>,
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), AdminError> {
    if holds { Ok(()) } else { Err(AdminError::other(otherwise())) }
}

/// Fails with the reason why the server is not ready.
pub async fn check(cluster: &ClusterClient, args: &AwaitedServer) -> Result<(), AdminError> {
    let target = &args.target;
    if !target.contains(':') {
        for answer in cluster.every_namesrv(&GetBrokerClusterInfo {}).await? {
            let info: ClusterInfo = answer.json()?;
            let master = info.broker_addr_table.get(target).and_then(master_addr);
            require(master.is_some(), || format!("{} knows no master of {target}", answer.addr))?;
        }
        return Ok(());
    }
    if !cluster.name_servers()?.contains(target) {
        match cluster.broker_config(target).await {
            Err(other) if other.is_code(ResponseCode::RequestCodeNotSupported) => {}
            config => return broker(cluster, target, ServerProperties(&config?)).await,
        }
        match metadata(cluster, target).await {
            Err(other) if other.is_code(ResponseCode::RequestCodeNotSupported) => {}
            _ => return controller(cluster, args).await,
        }
    }
    name_server(cluster, args).await
}

fn addrs_in(info: &ClusterInfo) -> impl Iterator<Item = &String> {
    info.broker_addr_table.values().flat_map(|broker| broker.broker_addrs.values())
}

/// The tables of the name servers that answer.
async fn all_infos(cluster: &ClusterClient) -> Result<Vec<ClusterInfo>, AdminError> {
    let asked = cluster.name_servers()?.iter().map(|addr| cluster.info_at(addr));
    Ok(crate::client::all(asked).await.into_iter().flatten().collect())
}

async fn name_server(cluster: &ClusterClient, args: &AwaitedServer) -> Result<(), AdminError> {
    let (addr, info) = (&args.target, cluster.info_at(&args.target).await?);
    let wanted = match &args.brokers {
        Some(brokers) => split_addresses(brokers),
        None => all_infos(cluster).await?.iter().flat_map(addrs_in).cloned().collect(),
    };
    let known = BTreeSet::from_iter(addrs_in(&info));
    require(!known.is_empty(), || "no broker has registered".to_owned())?;
    for broker in &wanted {
        require(known.contains(broker), || format!("the broker {broker} has not registered"))?;
    }
    // With needWaitForService, it refuses routes for some time.
    let route =
        GetRouteInfoByTopic { topic: AUTO_CREATE_TOPIC.into(), accept_standard_json_only: None };
    match cluster.namesrv_at(addr, &route, Vec::new()).await {
        Err(refusal) if !refusal.is_code(ResponseCode::TopicNotExist) => return Err(refusal),
        _ => {}
    }
    let listed = match cluster.namesrv_at(addr, &GetAllTopicListFromNameServer {}, Vec::new()).await
    {
        // With enableAllTopicList=false, the registrations must be enough.
        Err(AdminError::Refused { .. }) => return Ok(()),
        answer => BTreeSet::from_iter(answer?.json::<TopicList>()?.topic_list),
    };
    for master in info.broker_addr_table.values().filter_map(master_addr) {
        for topic in cluster.topics(master).await?.topic_config_table.keys() {
            require(listed.contains(topic), || format!("{master} has not registered {topic}"))?;
        }
    }
    Ok(())
}

async fn sync_state(
    cluster: &ClusterClient,
    controller: &str,
    names: &BTreeSet<&String>,
) -> Result<Vec<ReplicasInfo>, AdminError> {
    let leader = metadata(cluster, controller).await?.controller_leader_address;
    let leader = leader.ok_or_else(|| AdminError::other("the controllers have no leader"))?;
    let request = Command::request(&ControllerGetSyncStateData {}).with_body(json::to_vec(names));
    let answer = cluster.call(&leader, request).await?.accepted(ServerRole::Controller)?;
    Ok(answer.json::<BrokerReplicasInfo>()?.replicas_info_table.into_values().collect())
}

async fn controller(cluster: &ClusterClient, args: &AwaitedServer) -> Result<(), AdminError> {
    let infos = all_infos(cluster).await?;
    let names = infos.iter().flat_map(|info| info.broker_addr_table.keys()).collect();
    let sets = sync_state(cluster, &args.target, &names).await?;
    let replicas =
        sets.iter().flat_map(|it| it.in_sync_replicas.iter().chain(&it.not_in_sync_replicas));
    let alive = replicas.filter(|replica| replica.alive != Some(false));
    let known = BTreeSet::from_iter(alive.map(|replica| &replica.broker_address));
    require(!known.is_empty(), || "no broker has registered".to_owned())?;
    let wanted = match &args.brokers {
        Some(brokers) => split_addresses(brokers),
        None => infos.iter().flat_map(addrs_in).cloned().collect(),
    };
    wanted.iter().try_for_each(|broker| {
        require(known.contains(broker), || format!("the broker {broker} has not registered"))
    })
}

async fn broker(
    cluster: &ClusterClient,
    addr: &str,
    config: ServerProperties<'_>,
) -> Result<(), AdminError> {
    let name = config.get("brokerName").unwrap_or_default().to_owned();
    let mut masters = BTreeSet::new();
    for answer in cluster.every_namesrv(&GetBrokerClusterInfo {}).await? {
        let data = answer.json::<ClusterInfo>()?.broker_addr_table.remove(&name);
        let mut addrs = data.unwrap_or_default().broker_addrs;
        let is_listed = addrs.values().any(|known| known == addr);
        require(is_listed, || format!("the name server {} does not list it", answer.addr))?;
        masters.insert(addrs.remove(&MASTER_ID));
    }
    require(masters.len() == 1, || "the name servers name different masters".to_owned())?;
    let master = masters.pop_first().flatten();
    let master = master.ok_or_else(|| AdminError::other(format!("{name} has no master")))?;
    if master == addr {
        return Ok(());
    }
    let (end, started) = (log_end(cluster, &master).await?, Instant::now());
    loop {
        let lag = end.saturating_sub(log_end(cluster, addr).await?);
        if lag <= 0 {
            break;
        }
        require(started.elapsed() < LAG_MAX, || format!("it is {lag} bytes behind {master}"))?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if !config.is_on("enableControllerMode") || config.is_on("asyncLearner") {
        return Ok(());
    }
    let mut answer = Err(AdminError::other("it has no controllerAddr"));
    for controller in split_addresses(config.get("controllerAddr").unwrap_or_default()) {
        if answer.is_err() {
            answer = sync_state(cluster, &controller, &[&name].into()).await;
        }
    }
    let is_in_set =
        answer?.iter().flat_map(|it| &it.in_sync_replicas).any(|it| it.broker_address == addr);
    require(is_in_set, || "it is not in the sync-state set".to_owned())
}

/// Fails for a slave that does not follow its master.
async fn log_end(cluster: &ClusterClient, addr: &str) -> Result<i64, AdminError> {
    let status = cluster.status(addr).await?;
    if let Some(cause) = status.not_following {
        return Err(AdminError::other(format!("{addr} does not follow its master: {cause}")));
    }
    status
        .log_end
        .ok_or_else(|| AdminError::other(format!("{addr} does not say where its log ends")))
}
