//! Queries of clients and tools.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use skua_config::NamesrvConfig;
use skua_protocol::body::{
    BrokerData, BrokerMemberGroup, ClusterInfo, PERM_WRITE, QueueData, RouteData, TopicList,
};
use skua_protocol::json;
use skua_protocol::names::SYNC_BROKER_MEMBER_PREFIX;

use super::{Broker, BrokerReplica, MASTER_ID, QueueDataRow, RouteTable, TopicRoute, estimate};
use crate::memory::{ResponseSizeLimit, ResponseTooLong, text_bytes};

/// Topic system flag bits (Java: `TopicSysFlag`).
const FLAG_UNIT: i32 = 1;
const FLAG_UNIT_SUB: i32 = 2;

/// The topics that [`RouteTable::unit_topics`] lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnitTopics {
    Unit,
    HasUnitSub,
    HasUnitSubButIsNoUnit,
}

/// The zone of a client that wants to see only brokers of this zone (Java: `ZoneRouteRPCHook`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZoneFilter(pub String);

/// The network through which a client asks. The client gets the addresses of that network, as in Kafka
/// (KIP-103).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientNetwork {
    Internal,
    /// The client has connected to `externalListenPort`.
    External,
}

impl RouteTable {
    /// Replaces the addresses of a broker's members by those for this network. A member without an
    /// external address keeps its only one.
    pub(crate) fn translate(
        &self,
        network: ClientNetwork,
        name: &str,
        addrs: &mut BTreeMap<i64, String>,
    ) {
        if let Some(broker) = self.brokers.get(name).filter(|_| network == ClientNetwork::External)
        {
            for (id, addr) in addrs {
                // Only a slave that acts as the master is listed under another id.
                let mut members = broker.members.get(id).into_iter().chain(broker.members.values());
                if let Some(member) = members.find(|member| member.addr == *addr) {
                    member.addr_in(network).clone_into(addr);
                }
            }
        }
    }

    /// Returns the encoded route of a topic. Calls `order_conf` only if the route must be encoded
    /// again.
    pub(crate) fn encoded_route(
        &mut self,
        name: &str,
        rules: &NamesrvConfig,
        order_conf: impl FnOnce() -> Option<String>,
    ) -> Result<Option<Bytes>, ResponseTooLong> {
        if let Some(encoded) = self.cache.get(name) {
            return Ok(Some(encoded));
        }
        let Some(mut route) = self.route(name, rules)? else { return Ok(None) };
        route.order_topic_conf = order_conf();
        let encoded = Bytes::from(json::to_vec(&route).into_boxed_slice());
        self.cache.insert(name, &encoded);
        Ok(Some(encoded))
    }

    pub(crate) fn route(
        &self,
        name: &str,
        rules: &NamesrvConfig,
    ) -> Result<Option<RouteData>, ResponseTooLong> {
        let Some(topic) = self.topics.get(name) else { return Ok(None) };
        let of_row = |row: &QueueDataRow| row.bytes() + self.bytes_of_broker(&row.broker);
        self.answer_limit.admit(topic.rows.iter().map(of_row).sum())?;
        Ok(Some(build(name, topic, &self.brokers, rules)))
    }

    pub(crate) fn brokers_of(&self, topic: &str) -> impl Iterator<Item = &str> {
        self.topics.get(topic).into_iter().flat_map(|topic| &topic.rows).map(|row| &*row.broker)
    }

    /// The number of queues of a topic that producers can write at a broker, if there are any.
    pub(crate) fn writable_queues(&self, topic: &str, broker: &str) -> Option<i32> {
        let row = self.row(topic, broker).filter(|row| row.perm & PERM_WRITE != 0)?;
        Some(row.write_queue_nums.get()).filter(|count| *count > 0)
    }

    pub(crate) fn has_master(&self, broker: &str) -> bool {
        self.brokers.get(broker).is_some_and(|broker| !broker.has_no_master())
    }

    fn bytes_of_broker(&self, name: &str) -> usize {
        self.brokers.get(name).map_or(0, |broker| broker.bytes(name))
    }

    /// Checks that an answer has room for all brokers.
    fn admit_all_brokers(&self) -> Result<(), ResponseTooLong> {
        self.answer_limit.admit(self.brokers.iter().map(|(name, broker)| broker.bytes(name)).sum())
    }

    pub(crate) fn cluster_info(&self) -> Result<ClusterInfo, ResponseTooLong> {
        self.admit_all_brokers()?;
        let mut clusters: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, broker) in &self.brokers {
            clusters.entry(broker.cluster.clone()).or_default().insert(name.to_string());
        }
        let brokers =
            self.brokers.iter().map(|(name, broker)| (name.to_string(), broker_data(name, broker)));
        Ok(ClusterInfo { broker_addr_table: brokers.collect(), cluster_addr_table: clusters })
    }

    /// Returns cluster and name of each broker name, with the numbers of its masters, its slaves and
    /// its [displaced](Self::displaced) brokers.
    pub(crate) fn member_counts(&self) -> impl Iterator<Item = (&str, &str, [usize; 3])> {
        self.brokers.iter().map(|(name, broker)| {
            let masters = usize::from(!broker.has_no_master());
            let counts = [masters, broker.members.len() - masters, broker.displaced.len()];
            (&*broker.cluster, &**name, counts)
        })
    }

    /// Returns the names whose master has topics, but none that producers may write.
    pub(crate) fn closed_brokers(&self) -> Vec<String> {
        let is_closed = |(name, broker): &(&Arc<str>, &Broker)| {
            let mut rows = broker.topics.iter().filter_map(|it| self.row(it, name)).peekable();
            !broker.has_no_master()
                && rows.peek().is_some()
                && rows.all(|row| row.perm & PERM_WRITE == 0)
        };
        self.brokers.iter().filter(is_closed).map(|(name, _)| name.to_string()).collect()
    }

    pub(crate) fn has_broker(&self, name: &str) -> bool {
        self.brokers.contains_key(name)
    }

    /// Returns cluster, broker name, broker id and address of each connected broker whose id
    /// another address has taken.
    pub(crate) fn displaced(&self) -> Vec<(&str, &str, i64, &str)> {
        let mut all = Vec::new();
        for (name, broker) in &self.brokers {
            for (id, member) in &broker.displaced {
                all.push((&*broker.cluster, &**name, *id, &*member.addr));
            }
        }
        all
    }

    /// Returns the members of a broker name. The list is empty if the name is unknown.
    pub(crate) fn member_group(
        &self,
        cluster: &str,
        broker_name: &str,
    ) -> Result<BrokerMemberGroup, ResponseTooLong> {
        self.answer_limit.admit(self.bytes_of_broker(broker_name))?;
        Ok(BrokerMemberGroup {
            broker_addrs: self.brokers.get(broker_name).map(addrs).unwrap_or_default(),
            broker_name: broker_name.to_owned(),
            cluster: cluster.to_owned(),
        })
    }

    pub(crate) fn all_topics(&self) -> TopicNames {
        self.topics_where(|_| true)
    }

    pub(crate) fn topics_by_cluster(&self, cluster: &str) -> TopicNames {
        let in_cluster = |row: &QueueDataRow| {
            self.brokers.get(&row.broker).is_some_and(|broker| broker.cluster == cluster)
        };
        self.topics_where(|topic| topic.rows.iter().any(in_cluster))
    }

    pub(crate) fn unit_topics(&self, which: UnitTopics) -> TopicNames {
        self.topics_where(|topic| {
            let flag = topic.rows.first().map_or(0, |row| row.topic_sys_flag);
            let (unit, unit_sub) = (flag & FLAG_UNIT != 0, flag & FLAG_UNIT_SUB != 0);
            match which {
                UnitTopics::Unit => unit,
                UnitTopics::HasUnitSub => unit_sub,
                UnitTopics::HasUnitSubButIsNoUnit => unit_sub && !unit,
            }
        })
    }

    /// Returns the names of clusters and brokers, which are also names of topics, and the address
    /// of a broker that has more system topics.
    pub(crate) fn system_topics(
        &self,
        network: ClientNetwork,
    ) -> Result<TopicList, ResponseTooLong> {
        self.admit_all_brokers()?;
        let mut names: BTreeSet<&str> = self.brokers.keys().map(AsRef::as_ref).collect();
        names.extend(self.brokers.values().map(|broker| broker.cluster.as_str()));
        let first = self.brokers.values().find_map(|broker| broker.members.values().next());
        Ok(TopicList {
            broker_addr: first.map(|member| member.addr_in(network).to_owned()),
            topic_list: names.into_iter().map(str::to_owned).collect(),
        })
    }

    fn topics_where(&self, keep: impl Fn(&TopicRoute) -> bool) -> TopicNames {
        let kept = self.topics.iter().filter(|(_, topic)| keep(topic));
        TopicNames(kept.map(|(name, _)| name.clone()).collect(), self.answer_limit)
    }
}

impl BrokerReplica {
    fn addr_in(&self, network: ClientNetwork) -> &str {
        self.external_addr
            .as_ref()
            .filter(|_| network == ClientNetwork::External)
            .unwrap_or(&self.addr)
    }
}

/// Topic names in any order. They are sorted after the lock of the table is free.
pub(crate) struct TopicNames(Vec<Arc<str>>, ResponseSizeLimit);

impl TopicNames {
    pub(crate) fn sorted(mut self) -> Result<TopicList, ResponseTooLong> {
        self.1.admit(
            self.0.iter().map(|name| estimate::STRING_OVERHEAD_BYTES + text_bytes(name)).sum(),
        )?;
        self.0.sort_unstable();
        Ok(TopicList {
            broker_addr: None,
            topic_list: self.0.iter().map(|name| name.to_string()).collect(),
        })
    }
}

fn build(
    name: &str,
    topic: &TopicRoute,
    brokers: &BTreeMap<Arc<str>, Broker>,
    rules: &NamesrvConfig,
) -> RouteData {
    let mut route = RouteData::default();
    for row in &topic.rows {
        let Some(broker) = brokers.get(&row.broker) else { continue };
        let mut data = broker_data(&row.broker, broker);
        for member in broker.members.values().filter(|member| !member.filter_servers.is_empty()) {
            route.filter_server_table.insert(member.addr.clone(), member.filter_servers.clone());
        }
        if rules.support_acting_master
            && broker.enable_acting_master
            && !name.starts_with(SYNC_BROKER_MEMBER_PREFIX)
        {
            show_acting_master(&mut data, row.perm);
        }
        route.broker_datas.push(data);
        route.queue_datas.push(QueueData {
            broker_name: row.broker.to_string(),
            read_queue_nums: row.read_queue_nums,
            write_queue_nums: row.write_queue_nums,
            perm: row.perm,
            topic_sys_flag: row.topic_sys_flag,
        });
        if let Some(mapping) = &row.mapping {
            route
                .topic_queue_mapping_by_broker
                .get_or_insert_default()
                .insert(row.broker.to_string(), mapping.as_ref().clone());
        }
    }
    route
}

/// If there is no master and clients cannot send to the broker, shows its smallest slave with the
/// id of a master.
fn show_acting_master(data: &mut BrokerData, perm: i32) {
    if data.broker_addrs.contains_key(&MASTER_ID) || perm & PERM_WRITE != 0 {
        return;
    }
    if let Some((_, addr)) = data.broker_addrs.pop_first() {
        data.broker_addrs.insert(MASTER_ID, addr);
    }
}

fn broker_data(name: &str, broker: &Broker) -> BrokerData {
    BrokerData {
        broker_addrs: addrs(broker),
        broker_name: name.to_owned(),
        cluster: broker.cluster.clone(),
        enable_acting_master: broker.enable_acting_master,
        zone_name: broker.zone_name.clone(),
    }
}

fn addrs(broker: &Broker) -> BTreeMap<i64, String> {
    broker.members.iter().map(|(id, member)| (*id, member.addr.clone())).collect()
}

impl ZoneFilter {
    /// Keeps the brokers of the zone, and brokers without a master, because any zone may read from
    /// them.
    pub(crate) fn apply(&self, route: &mut RouteData) {
        let (kept, removed): (Vec<_>, Vec<_>) =
            std::mem::take(&mut route.broker_datas).into_iter().partition(|data| {
                let zone = data.zone_name.as_deref().unwrap_or_default();
                !data.broker_addrs.contains_key(&MASTER_ID) || zone.eq_ignore_ascii_case(&self.0)
            });
        route.broker_datas = kept;
        for data in removed {
            route.queue_datas.retain(|queue| queue.broker_name != data.broker_name);
            for addr in data.broker_addrs.values() {
                route.filter_server_table.remove(addr);
            }
        }
    }
}
