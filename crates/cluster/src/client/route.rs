//! Queues and broker addresses, read from a topic's route and from the table of clusters.

use skua_protocol::body::{
    BrokerData, ClusterInfo, PERM_INHERIT, PERM_READ, PERM_WRITE, QueueData, RouteData,
};

use crate::failure::AdminError;

pub use skua_protocol::names::MASTER_ID;

/// One queue and the address that serves it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoutedQueue {
    pub broker_name: String,
    pub id: i32,
    pub addr: String,
}

/// `RW-` (Java: `PermName.perm2String`).
pub fn perm_text(perm: i32) -> String {
    let letter = |bit, letter| if perm & bit == bit { letter } else { '-' };
    [letter(PERM_READ, 'R'), letter(PERM_WRITE, 'W'), letter(PERM_INHERIT, 'X')].iter().collect()
}

/// The master's address, or that of the slave with the lowest id if there is no master.
pub fn any_addr(broker: &BrokerData) -> Option<&str> {
    broker.broker_addrs.values().next().map(|addr| &**addr)
}

pub fn master_addr(broker: &BrokerData) -> Option<&str> {
    broker.broker_addrs.get(&MASTER_ID).map(|addr| &**addr)
}

/// The name and the master's address of each broker. Fails if one has no master, so that a change is not
/// made in part.
pub fn require_masters(brokers: &[BrokerData]) -> Result<Vec<(&str, &str)>, AdminError> {
    let masters = brokers.iter().map(|broker| {
        let name = &*broker.broker_name;
        let addr = master_addr(broker);
        Ok((name, addr.ok_or_else(|| AdminError::Unchanged(format!("{name} has no master")))?))
    });
    masters.collect()
}

/// Queues that can be written, sorted by broker name and queue id.
pub fn writable(route: &RouteData) -> Vec<RoutedQueue> {
    queues(route, PERM_WRITE, |data| data.write_queue_nums.get(), master_addr)
}

/// Queues that can be read, sorted by broker name and queue id.
pub fn readable(route: &RouteData) -> Vec<RoutedQueue> {
    queues(route, PERM_READ, |data| data.read_queue_nums.get(), any_addr)
}

/// As [`readable`], but also the queues of a topic whose permission forbids reading.
pub fn read_queues(route: &RouteData) -> Vec<RoutedQueue> {
    queues(route, 0, |data| data.read_queue_nums.get(), any_addr)
}

fn queues(
    route: &RouteData,
    perm: i32,
    count: impl Fn(&QueueData) -> i32,
    addr: impl Fn(&BrokerData) -> Option<&str>,
) -> Vec<RoutedQueue> {
    let mut list = Vec::new();
    for data in route.queue_datas.iter().filter(|data| data.perm & perm == perm) {
        let broker =
            route.broker_datas.iter().find(|broker| broker.broker_name == data.broker_name);
        let Some(addr) = broker.and_then(&addr) else { continue };
        list.extend((0..count(data)).map(|id| RoutedQueue {
            broker_name: data.broker_name.to_string(),
            id,
            addr: addr.to_owned(),
        }));
    }
    list.sort();
    list
}

/// One address for each broker name of a route: the master's if there is one.
pub fn broker_addrs(route: &RouteData) -> Vec<String> {
    route.broker_datas.iter().filter_map(any_addr).map(str::to_owned).collect()
}

/// The brokers of one cluster, by name.
pub fn brokers_of<'a>(
    info: &'a ClusterInfo,
    cluster: &str,
) -> Result<Vec<&'a BrokerData>, AdminError> {
    let names = info.cluster_addr_table.get(cluster).ok_or_else(|| {
        let known: Vec<&str> = info.cluster_addr_table.keys().map(|name| &**name).collect();
        AdminError::other(format!(
            "cluster {cluster} not found (known: {}). Make sure the specified clusterName \
             exists or the name server connected to is correct.",
            if known.is_empty() { "none".to_owned() } else { known.join(", ") }
        ))
    })?;
    let mut names: Vec<_> = names.iter().collect();
    names.sort();
    Ok(names.into_iter().filter_map(|name| info.broker_addr_table.get(name)).collect())
}

/// Addresses of the masters of `cluster`.
pub fn masters_of(info: &ClusterInfo, cluster: &str) -> Result<Vec<String>, AdminError> {
    let brokers = brokers_of(info, cluster)?;
    Ok(brokers.into_iter().filter_map(master_addr).map(str::to_owned).collect())
}

/// As [`masters_of`], but never empty.
pub(crate) fn some_masters_of(
    info: &ClusterInfo,
    cluster: &str,
) -> Result<Vec<String>, AdminError> {
    let masters = Some(masters_of(info, cluster)?).filter(|masters| !masters.is_empty());
    masters.ok_or_else(|| AdminError::other(format!("the cluster {cluster} has no master")))
}

/// Addresses of all brokers of `cluster`.
pub fn members_of(info: &ClusterInfo, cluster: &str) -> Result<Vec<String>, AdminError> {
    let brokers = brokers_of(info, cluster)?;
    Ok(brokers
        .into_iter()
        .flat_map(|broker| broker.broker_addrs.values())
        .map(|addr| addr.to_string())
        .collect())
}

/// The name of the broker at `addr`.
pub fn broker_name_of(info: &ClusterInfo, addr: &str) -> Result<String, AdminError> {
    info.broker_addr_table
        .values()
        .find(|broker| broker.broker_addrs.values().any(|known| &**known == addr))
        .map(|broker| broker.broker_name.to_string())
        .ok_or_else(|| {
            AdminError::other(format!("no broker at {addr} is registered with the name server"))
        })
}

/// A queue's text (Java: `MessageQueue.toString`).
pub fn java_queue(topic: &str, broker_name: &str, id: i32) -> String {
    format!("MessageQueue [topic={topic}, brokerName={broker_name}, queueId={id}]")
}
