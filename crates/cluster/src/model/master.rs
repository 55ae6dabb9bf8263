//! The masters on which all name servers agree, with their topics and groups.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::body::{
    SubscriptionGroupConfig, SubscriptionGroupTable, TopicConfig, TopicConfigSerializeWrapper,
    TopicList,
};
use skua_protocol::names::{self, MASTER_ID, SystemTopics};
use skua_protocol::request::GetSystemTopicListFromBroker;

use super::BrokerState;
use crate::client::{BatchWriter, ClusterClient};
use crate::failure::AdminError;

/// The broker names that any name server lists.
pub(crate) type RegisteredBrokers = BTreeMap<String, RegisteredBroker>;

#[derive(Default)]
pub(crate) struct RegisteredBroker {
    pub cluster: String,
    pub members: BTreeSet<String>,
    /// The address of the master, by name server.
    masters: BTreeMap<String, String>,
}

impl RegisteredBroker {
    pub(crate) fn has_master(&self) -> bool {
        !self.masters.is_empty()
    }
}

/// A broker name with the tables of its master.
pub(crate) struct BrokerMetadata {
    pub name: String,
    pub cluster: String,
    /// The address of the master.
    pub addr: String,
    /// The addresses of all registered brokers of this name.
    pub members: BTreeSet<String>,
    pub state: BrokerState,
    pub tables: BrokerTables,
    system_topics: SystemTopics,
}

pub(crate) struct BrokerTables {
    pub topics: TopicConfigSerializeWrapper,
    pub groups: SubscriptionGroupTable,
    /// The system topics that the broker itself lists, for example its topic for traces.
    pub system_topics: Vec<String>,
}

impl BrokerTables {
    pub(crate) async fn read(cluster: &ClusterClient, addr: &str) -> Result<Self, AdminError> {
        let listed: TopicList = cluster.broker_json(addr, &GetSystemTopicListFromBroker {}).await?;
        let (topics, groups) = (cluster.topics(addr).await?, cluster.groups(addr).await?);
        Ok(Self { topics, groups, system_topics: listed.topic_list })
    }

    /// The groups by which drains have marked this broker.
    pub(crate) fn drain_markers(&self) -> impl Iterator<Item = &String> {
        let groups = self.groups.subscription_group_table.keys();
        groups.filter(|name| name.starts_with(names::DRAIN_GROUP_PREFIX))
    }
}

impl BrokerMetadata {
    pub(crate) fn topic(&self, name: &str) -> Option<&TopicConfig> {
        self.tables.topics.topic_config_table.get(name)
    }

    pub(crate) fn is_system_topic(&self, name: &str) -> bool {
        self.system_topics.contains(name) || self.tables.system_topics.iter().any(|it| it == name)
    }

    /// The topics that an operator can change, and that are not static.
    pub(crate) fn own_topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.tables.topics.topic_config_table.values().filter(|topic| {
            !self.is_system_topic(&topic.topic_name)
                && !self
                    .tables
                    .topics
                    .topic_queue_mapping_detail_map
                    .contains_key(&topic.topic_name)
        })
    }

    /// The topics that a drain closes. Retries and dead letters must still be stored.
    pub(crate) fn producer_topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.own_topics().filter(|topic| !names::is_of_group(&topic.topic_name))
    }

    pub(crate) fn group(&self, name: &str) -> Option<&SubscriptionGroupConfig> {
        self.tables.groups.subscription_group_table.get(name)
    }

    pub(crate) fn own_groups(&self) -> impl Iterator<Item = &SubscriptionGroupConfig> {
        let groups = self.tables.groups.subscription_group_table.values();
        groups.filter(|group| !names::is_system_group(&group.group_name))
    }

    /// The address and the start time of the master's process.
    pub(crate) fn process(&self) -> (String, Option<i64>) {
        (self.addr.clone(), self.state.status.started_at)
    }

    pub(crate) fn writer<'a>(&'a self, cluster: &'a ClusterClient) -> BatchWriter<'a> {
        BatchWriter::new(cluster, &self.addr, self.state.software())
    }
}

impl ClusterClient {
    /// Fails if a name server does not answer, because its clients may have any route.
    pub(crate) async fn registry(&self) -> Result<RegisteredBrokers, AdminError> {
        let mut registry = RegisteredBrokers::new();
        for server in self.name_servers()? {
            let info = self.info_at(server).await?;
            for (name, data) in info.broker_addr_table {
                let broker = registry.entry(name).or_default();
                let master = data.broker_addrs.get(&MASTER_ID);
                broker.masters.extend(master.map(|addr| (server.clone(), addr.clone())));
                broker.members.extend(data.broker_addrs.into_values());
                broker.cluster = data.cluster;
            }
        }
        Ok(registry)
    }

    /// Fails unless all name servers name the same master.
    pub(crate) async fn master(
        &self,
        registry: &RegisteredBrokers,
        name: &str,
    ) -> Result<BrokerMetadata, AdminError> {
        let Some(RegisteredBroker { cluster, members, masters }) = registry.get(name) else {
            let known = Vec::from_iter(registry.keys().map(String::as_str)).join(", ");
            return Err(AdminError::other(format!(
                "broker {name} is not registered (known: {known})"
            )));
        };
        let lacking = self.name_servers()?.iter().find(|server| !masters.contains_key(*server));
        if let Some(server) = lacking {
            return Err(AdminError::other(format!(
                "name server {server} knows no master of {name}"
            )));
        }
        let addrs = BTreeSet::from_iter(masters.values());
        let (Some(&addr), 1) = (addrs.first(), addrs.len()) else {
            return Err(AdminError::other(format!(
                "the name servers know several masters of {name}"
            )));
        };
        let state = BrokerState::read(self, addr).await?;
        if !state.is_master() {
            return Err(AdminError::other(format!("{addr} does not work as master of {name}")));
        }
        Ok(BrokerMetadata {
            name: name.to_owned(),
            cluster: cluster.clone(),
            addr: addr.clone(),
            members: members.clone(),
            state,
            tables: BrokerTables::read(self, addr).await?,
            system_topics: SystemTopics::new(cluster, name, None),
        })
    }
}
