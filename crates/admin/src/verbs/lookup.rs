//! Finds brokers, topics and groups by name, and suggests a name for one that does not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skua_cluster::client::route::RoutedQueue;
use skua_cluster::client::{self, route};
use skua_cluster::failure::AdminError;
use skua_cluster::table::joined;
use skua_protocol::ResponseCode;
use skua_protocol::body::{BrokerData, RouteData, SubscriptionGroupConfig};
use skua_protocol::names::{SystemTopics, check_topic, is_of_group, is_system_group};

use super::CliContext;
use super::arguments::ClusterName;

#[derive(Clone, Copy, Debug)]
pub enum ResourceKind {
    Topic,
    Group,
}

/// Names for completion in a shell. Gives up soon and silently, because somebody is typing.
pub fn names(name_servers: &str, kind: ResourceKind) -> Vec<String> {
    let found = crate::block_on(async {
        let tool = CliContext::new(name_servers, Duration::from_secs(2), false);
        let brokers = tool.brokers().await?;
        let system: Vec<_> = brokers.iter().map(system_topics).collect();
        let mut names = match kind {
            ResourceKind::Topic => tool.cluster.topic_names().await?,
            ResourceKind::Group => tool.group_configs(&brokers).await.into_keys().collect(),
        };
        names.retain(|name| !is_system_group(name) && !system.iter().any(|all| all.contains(name)));
        // A shell inserts a name without quotes.
        names.retain(|name| check_topic(name).is_ok() && !name.contains('|'));
        names.sort();
        Ok::<_, AdminError>(names)
    });
    found.unwrap_or_default()
}

fn system_topics(broker: &BrokerData) -> SystemTopics {
    SystemTopics::new(&broker.cluster, &broker.broker_name, None)
}

/// The address for reading.
pub(crate) fn addr(broker: &BrokerData) -> &str {
    route::any_addr(broker).unwrap_or_default()
}

pub(crate) fn unknown<'a>(
    kind: &str,
    name: &str,
    known: impl Iterator<Item = &'a String>,
) -> AdminError {
    let nearest = skua_config::nearest(name, known.map(String::as_str));
    let hint = nearest.map(|name| format!(" Did you mean {name}?")).unwrap_or_default();
    AdminError::other(format!("{kind} {name} does not exist.{hint}"))
}

/// Fails if `name` is new and looks like a misspelt known name, because a broker would create it.
pub(crate) fn check_spelling(
    kind: &str,
    name: &str,
    known: &[String],
    way_out: &str,
) -> Result<(), AdminError> {
    // Short names are all alike, and brokers choose the names of retry topics.
    if name.len() < 4 || is_of_group(name) {
        return Ok(());
    }
    // `orders-2` is not a misspelling of `orders-1`.
    let letters = |name: &str| name.replace(|letter: char| letter.is_ascii_digit(), "");
    let others = known.iter().map(String::as_str).filter(|it| letters(it) != letters(name));
    match skua_config::nearest(name, others) {
        Some(meant) if known.iter().all(|it| it != name) => Err(AdminError::other(format!(
            "{kind} {name} does not exist. Did you mean {meant}? {way_out}"
        ))),
        _ => Ok(()),
    }
}

impl CliContext {
    pub(crate) async fn brokers(&self) -> Result<Vec<BrokerData>, AdminError> {
        let brokers = self.cluster.info().await?.broker_addr_table;
        if brokers.is_empty() {
            Err(AdminError::no_broker())
        } else {
            Ok(brokers.into_values().collect())
        }
    }

    /// The addresses of the controllers that these brokers name. A broker that does not answer names none.
    pub(crate) async fn controllers_of(&self, brokers: &[BrokerData]) -> BTreeSet<String> {
        let named = brokers.iter().flat_map(|of| of.broker_addrs.values()).map(async |addr| {
            let mut config = self.cluster.broker_config(addr).await.ok()?;
            config.remove("enableControllerMode").filter(|it| it == "true")?;
            Some(client::split_addresses(&config.remove("controllerAddr")?))
        });
        client::all(named).await.into_iter().flatten().flatten().collect()
    }

    /// The brokers of the named cluster, or of the only one. There is at least one.
    pub(crate) async fn brokers_of(
        &self,
        name: &ClusterName,
    ) -> Result<Vec<BrokerData>, AdminError> {
        let mut brokers = self.brokers().await?;
        let clusters: BTreeSet<String> = brokers.iter().map(|of| of.cluster.clone()).collect();
        match &name.cluster {
            Some(name) if clusters.contains(name) => brokers.retain(|of| of.cluster == *name),
            Some(name) => return Err(unknown("cluster", name, clusters.iter())),
            None if clusters.len() > 1 => {
                return Err(AdminError::other(format!("choose a --cluster: {}", joined(clusters))));
            }
            None => {}
        }
        Ok(brokers)
    }

    /// The queues of a topic that can be read. There is at least one.
    pub(crate) async fn readable(&self, topic: &str) -> Result<Vec<RoutedQueue>, AdminError> {
        let queues = route::readable(&self.route(topic).await?);
        if queues.is_empty() {
            return Err(AdminError::other(format!("topic {topic} has no queue that can be read")));
        }
        Ok(queues)
    }

    pub(crate) async fn route(&self, topic: &str) -> Result<RouteData, AdminError> {
        match self.cluster.route(topic).await {
            Err(failure) if failure.is_code(ResponseCode::TopicNotExist) => {
                let known = self.cluster.topic_names().await.unwrap_or_default();
                Err(unknown("topic", topic, known.iter()))
            }
            route => route,
        }
    }

    /// The answers of all brokers. A broker that fails leaves a gap.
    pub(crate) async fn ask_all<T>(
        &self,
        brokers: &[BrokerData],
        ask: impl AsyncFn(&str) -> Result<T, AdminError>,
    ) -> Vec<T> {
        let answers = client::all(brokers.iter().map(|broker| ask(addr(broker)))).await;
        answers.into_iter().filter_map(|answer| self.or_gap(answer)).collect()
    }

    /// Reads the whole table, because the request for one group creates an unknown group.
    pub(crate) async fn group_configs(
        &self,
        brokers: &[BrokerData],
    ) -> BTreeMap<String, SubscriptionGroupConfig> {
        let tables = self.ask_all(brokers, async |addr| self.cluster.groups(addr).await).await;
        tables.into_iter().flat_map(|table| table.subscription_group_table).collect()
    }

    pub(crate) async fn group_config(
        &self,
        brokers: &[BrokerData],
        group: &str,
    ) -> Result<SubscriptionGroupConfig, AdminError> {
        let mut configs = self.group_configs(brokers).await;
        configs.remove(group).ok_or_else(|| match self.gaps.take().pop_first() {
            Some(gap) => AdminError::other(gap),
            None => unknown("group", group, configs.keys()),
        })
    }
}
