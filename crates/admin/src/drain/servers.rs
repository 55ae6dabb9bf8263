//! The calls of a drain to name servers and brokers.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::body::{
    PERM_READ, PERM_WRITE, QueueData, RouteData, SubscriptionGroupConfig,
    SubscriptionGroupConfigList, SubscriptionGroupTable, TopicConfig, TopicConfigList,
    TopicConfigSerializeWrapper, TopicList,
};
use skua_protocol::names::{self, MASTER_ID, SystemTopics};
use skua_protocol::request::{
    GetSystemTopicListFromBroker, Request, UpdateAndCreateSubscriptionGroup,
    UpdateAndCreateSubscriptionGroupList, UpdateAndCreateTopicList,
};
use skua_protocol::{ResponseCode, json};

use crate::client::{ClusterClient, ServerResponse, unless};
use crate::failure::AdminError;

pub(crate) const PERM_READ_WRITE: i32 = PERM_READ | PERM_WRITE;
/// Maximum number of topics or groups in one request. A broker registers once for each request.
pub(crate) const BATCH_SIZE: usize = 200;

/// Keys with their values: a broker's configuration or its runtime information.
pub(crate) type KeyValues = BTreeMap<String, String>;

/// The broker names that any name server lists.
pub(crate) type BrokerRegistry = BTreeMap<String, RegisteredBroker>;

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
    pub config: KeyValues,
    pub runtime: KeyValues,
    pub topics: TopicConfigSerializeWrapper,
    pub groups: SubscriptionGroupTable,
    system_topics: SystemTopics,
    /// The system topics that the broker itself lists, for example its topic for traces.
    listed_system_topics: Vec<String>,
}

impl BrokerMetadata {
    pub(crate) fn topic(&self, name: &str) -> Option<&TopicConfig> {
        self.topics.topic_config_table.get(name)
    }

    pub(crate) fn is_system_topic(&self, name: &str) -> bool {
        self.system_topics.contains(name) || self.listed_system_topics.iter().any(|it| it == name)
    }

    /// The topics that an operator can change, and that are not static.
    pub(crate) fn own_topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.topics.topic_config_table.values().filter(|topic| {
            !self.is_system_topic(&topic.topic_name)
                && !self.topics.topic_queue_mapping_detail_map.contains_key(&topic.topic_name)
        })
    }

    /// The topics that a drain closes. Retries and dead letters must still be stored.
    pub(crate) fn producer_topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.own_topics().filter(|topic| !names::is_of_group(&topic.topic_name))
    }

    pub(crate) fn group(&self, name: &str) -> Option<&SubscriptionGroupConfig> {
        self.groups.subscription_group_table.get(name)
    }

    pub(crate) fn own_groups(&self) -> impl Iterator<Item = &SubscriptionGroupConfig> {
        let groups = self.groups.subscription_group_table.values();
        groups.filter(|group| !names::is_system_group(&group.group_name))
    }

    /// The groups by which drains have marked this broker.
    pub(crate) fn markers(&self) -> impl Iterator<Item = &String> {
        let groups = self.groups.subscription_group_table.keys();
        groups.filter(|name| name.starts_with(names::DRAIN_GROUP_PREFIX))
    }

    /// The permissions that clients have at the master now.
    pub(crate) fn permission(&self) -> i32 {
        let effective = self.runtime.get(names::PERMISSION_KEY).and_then(|it| it.parse().ok());
        effective.unwrap_or_else(|| permission(&self.config))
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.config.get(key).is_some_and(|value| value == "true")
    }

    pub(crate) fn is_skua(&self) -> bool {
        self.runtime.contains_key(names::SKUA_VERSION)
    }

    /// Such a broker may leave a request of RocketMQ 5 without an answer.
    pub(crate) fn is_version_4(&self) -> bool {
        self.runtime.get("brokerVersionDesc").is_some_and(|version| version.starts_with("V4"))
    }

    /// The address and the start time of the master's process.
    pub(crate) fn process(&self) -> (String, Option<String>) {
        (self.addr.clone(), self.runtime.get("bootTimestamp").cloned())
    }
}

/// The value of `brokerPermission`.
pub(crate) fn permission(config: &KeyValues) -> i32 {
    config.get("brokerPermission").and_then(|it| it.parse().ok()).unwrap_or(PERM_READ_WRITE)
}

/// Whether the marker of a drain closes this broker. RocketMQ and Skua 0.3.0 need keys in their files.
pub(crate) fn obeys_marker(runtime: &KeyValues) -> bool {
    runtime.contains_key(names::PERMISSION_KEY)
}

/// Whether a broker says that it is a master. RocketMQ 4 tells that only in its configuration.
pub(crate) fn is_master(runtime: &KeyValues, config: &KeyValues) -> bool {
    match runtime.get("brokerActive") {
        Some(active) => active == "true",
        None => config.get("brokerRole").is_some_and(|role| role != "SLAVE"),
    }
}

/// A change of a topic's permission. Its attributes stay, because a request lists only their changes.
pub(crate) fn with_perm(topic: &TopicConfig, perm: i32) -> TopicConfig {
    TopicConfig { perm, attributes: BTreeMap::new(), ..topic.clone() }
}

/// A broker's queues in a route.
pub(crate) fn queues_in<'a>(route: &'a RouteData, broker: &str) -> Option<&'a QueueData> {
    route.queue_datas.iter().find(|queues| queues.broker_name == broker)
}

impl ClusterClient {
    /// Fails if a name server does not answer, because its clients may have any route.
    pub(crate) async fn registry(&self) -> Result<BrokerRegistry, AdminError> {
        let mut registry = BrokerRegistry::new();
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
        registry: &BrokerRegistry,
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
        let (runtime, config) = (self.runtime(addr).await?, self.broker_config(addr).await?);
        if !is_master(&runtime, &config) {
            return Err(AdminError::other(format!("{addr} does not work as master of {name}")));
        }
        let listed: TopicList = self.broker_json(addr, &GetSystemTopicListFromBroker {}).await?;
        Ok(BrokerMetadata {
            name: name.to_owned(),
            cluster: cluster.clone(),
            addr: addr.clone(),
            members: members.clone(),
            config,
            runtime,
            topics: self.topics(addr).await?,
            groups: self.groups(addr).await?,
            system_topics: SystemTopics::new(cluster, name, None),
            listed_system_topics: listed.topic_list,
        })
    }

    /// Sends a request that not all versions have. Returns `None` if the broker lacks it.
    pub(crate) async fn send_if_known(
        &self,
        broker: &BrokerMetadata,
        header: &impl Request,
        body: Vec<u8>,
    ) -> Result<Option<ServerResponse>, AdminError> {
        if broker.is_version_4() {
            return Ok(None);
        }
        unless(
            ResponseCode::RequestCodeNotSupported,
            self.broker_with(&broker.addr, header, body).await,
        )
    }

    /// Creates or changes topics. Their attributes are changes, such as `+name`.
    pub(crate) async fn put_topics(
        &self,
        broker: &BrokerMetadata,
        topics: &[TopicConfig],
    ) -> Result<(), AdminError> {
        self.send_topics(broker, UpdateAndCreateTopicList::default(), topics).await
    }

    /// Like [`put_topics`](Self::put_topics), but Skua does not create a topic again that was just deleted.
    pub(crate) async fn change_topics(
        &self,
        broker: &BrokerMetadata,
        topics: &[TopicConfig],
    ) -> Result<(), AdminError> {
        let header = UpdateAndCreateTopicList { only_existing: Some(true) };
        self.send_topics(broker, header, topics).await
    }

    async fn send_topics(
        &self,
        broker: &BrokerMetadata,
        header: UpdateAndCreateTopicList,
        topics: &[TopicConfig],
    ) -> Result<(), AdminError> {
        for batch in topics.chunks(BATCH_SIZE) {
            let body = json::to_vec(&TopicConfigList { topic_config_list: batch.to_vec() });
            if self.send_if_known(broker, &header, body).await?.is_none() {
                for topic in batch {
                    self.put_topic(&broker.addr, topic).await?;
                }
            }
        }
        Ok(())
    }

    /// Creates or changes groups. Their attributes are changes, such as `+name`.
    pub(crate) async fn put_groups(
        &self,
        broker: &BrokerMetadata,
        groups: &[SubscriptionGroupConfig],
    ) -> Result<(), AdminError> {
        for batch in groups.chunks(BATCH_SIZE) {
            let list = SubscriptionGroupConfigList { group_config_list: batch.to_vec() };
            let header = UpdateAndCreateSubscriptionGroupList {};
            if self.send_if_known(broker, &header, json::to_vec(&list)).await?.is_none() {
                for group in batch {
                    let header = UpdateAndCreateSubscriptionGroup {};
                    self.broker_with(&broker.addr, &header, json::to_vec(group)).await?;
                }
            }
        }
        Ok(())
    }
}
