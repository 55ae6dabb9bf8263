//! Deletes topics and groups. Each tool needs a [`Deletion`] for that, so all tools make the same checks.

use std::collections::BTreeSet;

use skua_protocol::ResponseCode;
use skua_protocol::body::{BrokerData, GroupsToDelete, TopicList};
use skua_protocol::json::to_vec;
use skua_protocol::names::ORDER_TOPIC_CONFIG;
use skua_protocol::request::{
    DeleteSubscriptionGroup, DeleteSubscriptionGroupList, DeleteTopicInBroker,
    DeleteTopicInBrokerList, DeleteTopicInNamesrv, DropDeletions,
};

use crate::client::{BatchWriter, ClusterClient, route};
use crate::failure::AdminError;
use crate::{groups, stored};

/// The names in one request. Each deletion waits for the broker's disk.
const BATCH_SIZE: usize = 50;

/// Gives up the deletions that fail at a broker's master. Returns the names of their topics and groups.
pub async fn drop_failed(
    cluster: &ClusterClient,
    broker: &BrokerData,
) -> Result<Vec<String>, AdminError> {
    let no_master = || AdminError::other(format!("broker {} has no master", broker.broker_name));
    cluster
        .broker(route::master_addr(broker).ok_or_else(no_master)?, &DropDeletions {})
        .await?
        .json()
}

/// The proof that a deletion at some brokers can be whole: they have masters, and all name servers answer
/// and agree.
pub struct Deletion<'a> {
    cluster: &'a ClusterClient,
    brokers: Vec<BrokerData>,
}

impl<'a> Deletion<'a> {
    /// Also fails if a broker in the clusters of `brokers` is gone, because it could bring the deleted thing
    /// back.
    pub async fn in_clusters(
        cluster: &'a ClusterClient,
        brokers: &[BrokerData],
    ) -> Result<Self, AdminError> {
        let deletion = Self::at_brokers(cluster, brokers).await?;
        match cluster.gone_broker(|name| deletion.has_cluster(name)).await? {
            Some(name) => Err(AdminError::Unchanged(format!(
                "the broker {name} is gone. Start it, or run `skua cluster forget {name}` if it will \
                 not return"
            ))),
            None => Ok(deletion),
        }
    }

    /// For an operator who has chosen these brokers, and wants the others to stay as they are.
    pub(crate) async fn at_brokers(
        cluster: &'a ClusterClient,
        brokers: &[BrokerData],
    ) -> Result<Self, AdminError> {
        route::require_masters(brokers)?;
        let (deletion, mut first) = (Self { cluster, brokers: brokers.to_vec() }, None);
        for addr in cluster.name_servers()? {
            let info = cluster.info_at(addr).await.map_err(|failure| {
                AdminError::Unchanged(format!(
                    "{}. Start this name server, or leave it out of the list of name servers",
                    failure.plain()
                ))
            })?;
            let listed = info.broker_addr_table.into_values();
            let listed = listed.filter(|it| deletion.has_cluster(&it.cluster));
            let names = BTreeSet::from_iter(listed.map(|it| it.broker_name));
            let (other, expected) = first.get_or_insert_with(|| (addr, names.clone()));
            if let Some(name) = names.symmetric_difference(expected).next() {
                return Err(AdminError::Unchanged(format!(
                    "only one of the name servers {other} and {addr} lists the broker {name}. Try \
                     again when it has registered at both"
                )));
            }
        }
        Ok(deletion)
    }

    /// Repeats the checks of the masters and the name servers.
    pub async fn check_again(&self) -> Result<(), AdminError> {
        Self::at_brokers(self.cluster, &self.brokers).await.map(drop)
    }

    fn has_cluster(&self, name: &str) -> bool {
        self.brokers.iter().any(|it| it.cluster == name)
    }

    /// Deletes a topic from the brokers, then from the name servers.
    pub async fn topic(&self, name: &str) -> Result<(), AdminError> {
        self.topic_from(&self.brokers, name).await?;
        self.order_list(name).await
    }

    /// Like [`topic`](Self::topic), but keeps the list of the queues of an ordered topic, as Java's mqadmin does.
    pub async fn topic_without_order_list(&self, name: &str) -> Result<(), AdminError> {
        self.topic_from(&self.brokers, name).await
    }

    async fn topic_from(&self, brokers: &[BrokerData], name: &str) -> Result<(), AdminError> {
        for addr in brokers.iter().filter_map(route::master_addr) {
            self.topic_at(addr, name).await?;
        }
        self.routes(name, brokers.iter().map(|broker| broker.cluster.as_str())).await
    }

    async fn topic_at(&self, addr: &str, name: &str) -> Result<(), AdminError> {
        self.cluster.broker(addr, &DeleteTopicInBroker { topic: name.into() }).await.map(drop)
    }

    async fn order_list(&self, topic: &str) -> Result<(), AdminError> {
        if self.cluster.value(ORDER_TOPIC_CONFIG, topic).await?.is_some() {
            self.cluster.remove_value(ORDER_TOPIC_CONFIG, topic).await?;
        }
        Ok(())
    }

    /// Deletes the routes of a topic to all brokers of these clusters, at every name server.
    pub async fn routes(
        &self,
        topic: &str,
        clusters: impl Iterator<Item = &str>,
    ) -> Result<(), AdminError> {
        for name in BTreeSet::from_iter(clusters) {
            let header =
                DeleteTopicInNamesrv { topic: topic.into(), cluster_name: Some(name.into()) };
            self.cluster.every_namesrv(&header).await?;
        }
        Ok(())
    }

    /// Deletes a group with its offsets, its retries and its dead letters.
    pub async fn group(&self, name: &str) -> Result<(), AdminError> {
        let masters = self.brokers.iter().filter_map(route::master_addr);
        let addrs = Vec::from_iter(masters.map(str::to_owned));
        let own = stored::own_topics(self.cluster, &addrs, name).await?;
        let mut done = Vec::new();
        for (addr, _) in groups::configs(self.cluster, &addrs, name).await? {
            self.group_at(&addr, name).await.map_err(|failure| failure.after(&done))?;
            done.push(addr);
        }
        for (at, topic) in own.iter().enumerate() {
            self.topic_of_group(topic).await.map_err(|failure| {
                let (left, cause) = (own[at..].join(" and "), failure.plain());
                AdminError::other(format!("group {name} is deleted, but not {left}: {cause}"))
            })?;
        }
        Ok(())
    }

    async fn group_at(&self, addr: &str, name: &str) -> Result<(), AdminError> {
        let header = DeleteSubscriptionGroup { group_name: name.into(), clean_offset: Some(true) };
        self.cluster.broker(addr, &header).await.map(drop)
    }

    /// Deletes a topic at those of the brokers that have it.
    async fn topic_of_group(&self, topic: &str) -> Result<(), AdminError> {
        let mut holders = match self.cluster.route(topic).await {
            Err(none) if none.is_code(ResponseCode::TopicNotExist) => return Ok(()),
            route => route?.broker_datas,
        };
        holders.retain(|it| self.brokers.iter().any(|own| own.broker_name == it.broker_name));
        route::require_masters(&holders)?;
        self.topic_from(&holders, topic).await?;
        self.order_list(topic).await
    }

    /// Deletes many topics at one broker. Their [routes](Self::routes) stay.
    pub(crate) async fn topics_at(
        &self,
        broker: &BatchWriter<'_>,
        names: &[String],
    ) -> Result<(), AdminError> {
        let body = |all: &[_]| to_vec(&TopicList { broker_addr: None, topic_list: all.to_vec() });
        let send_one = async |name: &String| self.topic_at(broker.addr, name).await;
        broker.send(names.chunks(BATCH_SIZE), &DeleteTopicInBrokerList {}, body, send_one).await
    }

    /// Deletes many groups with their offsets at one broker. Their topics stay.
    pub(crate) async fn groups_at(
        &self,
        broker: &BatchWriter<'_>,
        names: &[String],
    ) -> Result<(), AdminError> {
        let body = |all: &[_]| {
            to_vec(&GroupsToDelete { group_name_list: all.to_vec(), clean_offset: true })
        };
        let send_one = async |name: &String| self.group_at(broker.addr, name).await;
        broker.send(names.chunks(BATCH_SIZE), &DeleteSubscriptionGroupList {}, body, send_one).await
    }
}
