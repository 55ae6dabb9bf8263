//! The requests to name servers that several tools make. `addr` is always the address of a name server.

use std::collections::BTreeMap;

use bytes::Bytes;
use skua_protocol::body::{
    BrokerData, ClusterInfo, KnownBrokers, KvTable, LostBroker, QueueData, RouteData, TopicList,
};
use skua_protocol::request::{
    DeleteKvConfig, ForgetBroker, GetAllTopicListFromNameServer, GetBrokerClusterInfo,
    GetKnownBrokers, GetKvConfig, GetKvConfigResponse, GetKvListByNamespace, GetNamesrvConfig,
    GetRouteInfoByTopic, PutKvConfig, RegisterTopicInNamesrv,
};
use skua_protocol::{ResponseCode, json};

use super::{ClusterClient, ServerResponse, all, each, route, unless};
use crate::failure::AdminError;

fn route_request(topic: &str) -> GetRouteInfoByTopic {
    GetRouteInfoByTopic { topic: topic.into(), accept_standard_json_only: Some(true) }
}

fn value_in(answer: Result<ServerResponse, AdminError>) -> Result<Option<String>, AdminError> {
    let Some(answer) = unless(ResponseCode::QueryNotFound, answer)? else { return Ok(None) };
    Ok(answer.header::<GetKvConfigResponse>()?.value.map(|value| value.to_string()))
}

impl ClusterClient {
    pub async fn info(&self) -> Result<ClusterInfo, AdminError> {
        self.namesrv(&GetBrokerClusterInfo {}).await?.json()
    }

    pub(crate) async fn info_at(&self, addr: &str) -> Result<ClusterInfo, AdminError> {
        self.namesrv_at(addr, &GetBrokerClusterInfo {}, Bytes::new()).await?.json()
    }

    /// The brokers of one cluster, by name.
    pub async fn brokers_of(&self, cluster: &str) -> Result<Vec<BrokerData>, AdminError> {
        Ok(route::brokers_of(&self.info().await?, cluster)?.into_iter().cloned().collect())
    }

    pub async fn name_server_config(
        &self,
        addr: &str,
    ) -> Result<BTreeMap<String, String>, AdminError> {
        Ok(self.namesrv_at(addr, &GetNamesrvConfig {}, Bytes::new()).await?.properties())
    }

    pub async fn topic_names(&self) -> Result<Vec<String>, AdminError> {
        Ok(self.namesrv(&GetAllTopicListFromNameServer {}).await?.json::<TopicList>()?.topic_list)
    }

    pub async fn route(&self, topic: &str) -> Result<RouteData, AdminError> {
        self.namesrv(&route_request(topic)).await?.json()
    }

    /// The route of a topic at each name server. It is empty where the topic is unknown.
    pub async fn routes(&self, topic: &str) -> Result<Vec<RouteData>, AdminError> {
        let mut routes = Vec::new();
        for addr in self.name_servers()? {
            let answer = self.namesrv_at(addr, &route_request(topic), Bytes::new()).await;
            let route = unless(ResponseCode::TopicNotExist, answer.and_then(|it| it.json()))?;
            routes.push(route.unwrap_or_default());
        }
        Ok(routes)
    }

    /// The name servers that run Skua, or RocketMQ from 5.1.4 on. Only they can
    /// [set a route](Self::set_route).
    pub(crate) async fn new_name_servers(&self) -> Result<Vec<&str>, AdminError> {
        const VERSION_V5_1_4: i32 = 441;
        let mut new = Vec::new();
        for addr in self.name_servers()? {
            let answer = self.namesrv_at(addr, &GetBrokerClusterInfo {}, Bytes::new()).await?;
            new.extend((answer.command.version >= VERSION_V5_1_4).then_some(&**addr));
        }
        Ok(new)
    }

    /// Replaces the queues of several brokers in a route, in one step at each of these name servers.
    pub(crate) async fn set_route(
        &self,
        addrs: &[&str],
        topic: &str,
        queues: Vec<QueueData>,
    ) -> Result<(), AdminError> {
        let header = RegisterTopicInNamesrv { topic: topic.into() };
        let body = Bytes::from(json::to_vec(&RouteData { queue_datas: queues, ..<_>::default() }));
        each(addrs.iter().map(|addr| self.namesrv_at(addr, &header, body.clone()))).await.map(drop)
    }

    /// `None` for a name server of RocketMQ, because it does not remember lost brokers.
    pub async fn known_brokers(&self, addr: &str) -> Result<Option<KnownBrokers>, AdminError> {
        let answer = self.namesrv_at(addr, &GetKnownBrokers {}, Bytes::new()).await;
        unless(ResponseCode::RequestCodeNotSupported, answer.and_then(|answer| answer.json()))
    }

    /// The brokers that any name server has lost. A name server that does not answer is left out.
    pub async fn lost_brokers(&self) -> Result<Vec<LostBroker>, AdminError> {
        let known = all(self.name_servers()?.iter().map(|addr| self.known_brokers(addr))).await;
        let mut lost = Vec::from_iter(known.into_iter().flatten().flatten().flat_map(|it| it.lost));
        lost.sort_by_key(|it| (it.broker_name.clone(), it.address.clone()));
        lost.dedup_by_key(|it| (it.broker_name.clone(), it.address.clone()));
        Ok(lost)
    }

    /// A broker name of the chosen clusters that a name server has lost, and that has no other member.
    pub async fn gone_broker(
        &self,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Result<Option<String>, AdminError> {
        let registered = self.info().await?.broker_addr_table;
        let gone = self.lost_brokers().await?.into_iter().find(|lost| {
            (lost.cluster.is_empty() || is_chosen(&lost.cluster))
                && !registered.contains_key(&lost.broker_name)
        });
        Ok(gone.map(|lost| lost.broker_name))
    }

    /// Makes a name server forget the lost brokers of a name, or only the one that had `broker_addr`.
    pub async fn forget_broker(
        &self,
        addr: &str,
        name: &str,
        broker_addr: Option<&str>,
    ) -> Result<(), AdminError> {
        let header =
            ForgetBroker { broker_name: name.into(), address: broker_addr.map(Into::into) };
        let answer = self.namesrv_at(addr, &header, Bytes::new()).await;
        unless(ResponseCode::RequestCodeNotSupported, answer).map(drop)
    }

    /// The value of a key, from the first name server that can be reached.
    pub async fn value(&self, namespace: &str, key: &str) -> Result<Option<String>, AdminError> {
        value_in(self.namesrv(&GetKvConfig { namespace: namespace.into(), key: key.into() }).await)
    }

    /// The JSON record under a key at each name server that has one. `what` names it in an error.
    pub async fn records<T: serde::de::DeserializeOwned>(
        &self,
        namespace: &str,
        key: &str,
        what: &str,
    ) -> Result<Vec<T>, AdminError> {
        let header = GetKvConfig { namespace: namespace.into(), key: key.into() };
        let mut records = Vec::new();
        for addr in self.name_servers()? {
            let answer = self.namesrv_at(addr, &header, Bytes::new()).await;
            let Some(value) = value_in(answer)? else { continue };
            records.push(json::from_trusted(value.as_bytes()).map_err(|cause| {
                AdminError::other(format!(
                    "{what} at {addr} cannot be read: {cause}. Remove it with `mqadmin \
                     deleteKvConfig -s {namespace} -k {key}`"
                ))
            })?);
        }
        Ok(records)
    }

    /// All keys of a namespace with their values.
    pub(crate) async fn values_at(
        &self,
        addr: &str,
        namespace: &str,
    ) -> Result<BTreeMap<String, String>, AdminError> {
        let header = GetKvListByNamespace { namespace: namespace.into() };
        let answer = self.namesrv_at(addr, &header, Bytes::new()).await;
        let found =
            unless(ResponseCode::QueryNotFound, answer.and_then(|it| it.json::<KvTable>()))?;
        Ok(found.unwrap_or_default().table)
    }

    /// Sets the value of a key at every name server.
    pub async fn put_value(
        &self,
        namespace: &str,
        key: &str,
        value: &str,
    ) -> Result<(), AdminError> {
        let header =
            PutKvConfig { namespace: namespace.into(), key: key.into(), value: value.into() };
        self.every_namesrv(&header).await.map(drop)
    }

    /// Removes a key at every name server.
    pub async fn remove_value(&self, namespace: &str, key: &str) -> Result<(), AdminError> {
        let header = DeleteKvConfig { namespace: namespace.into(), key: key.into() };
        self.every_namesrv(&header).await.map(drop)
    }
}
