//! The queues that a run uses. Topics that do not exist are created.

use futures_util::{StreamExt, TryStreamExt, stream};
use skua_cluster::client::route::{self, RoutedQueue};
use skua_cluster::client::{self, RawClient};
use skua_cluster::failure::AdminError;
use skua_protocol::ResponseCode;
use skua_protocol::body::{PERM_READ, PERM_WRITE, RouteData, TopicConfig, TopicConfigList};
use skua_protocol::json;
use skua_protocol::request::UpdateAndCreateTopicList;

/// Routes that are requested at the same time.
const CONCURRENT_ROUTE_QUERIES: usize = 64;
/// Topics that one request creates.
const TOPICS_PER_REQUEST: usize = 1000;

#[derive(Clone, Debug)]
pub(crate) struct TargetTopic {
    pub topic: String,
    pub queues: Vec<RoutedQueue>,
    /// The different addresses of `queues`.
    pub brokers: Vec<String>,
}

impl TargetTopic {
    /// The queues of each topic that `choose` selects. Missing topics are created with `queues`
    /// queues. With the address of a `broker`, no name server is needed.
    pub(crate) async fn find_all(
        cluster: &RawClient,
        topics: &[String],
        broker: Option<&str>,
        queues: i32,
        choose: fn(&RouteData) -> Vec<RoutedQueue>,
    ) -> Result<Vec<Self>, AdminError> {
        if let Some(addr) = broker {
            create_all(cluster, addr, topics, queues).await?;
            let queue = |id| RoutedQueue { broker_name: String::new(), id, addr: addr.to_owned() };
            let target = |topic: &String| Self::of(topic, (0..queues).map(queue).collect());
            return Ok(topics.iter().map(target).collect());
        }
        let asked = stream::iter(topics).map(|topic| async move {
            match cluster.route(topic).await {
                Err(refused) if refused.is_code(ResponseCode::TopicNotExist) => Ok(None),
                found => found.map(Some),
            }
        });
        let routes: Vec<Option<RouteData>> =
            asked.buffered(CONCURRENT_ROUTE_QUERIES).try_collect().await?;
        let is_missing =
            |(topic, route): (&String, &Option<RouteData>)| route.is_none().then(|| topic.clone());
        let missing: Vec<String> = topics.iter().zip(&routes).filter_map(is_missing).collect();
        if !missing.is_empty() {
            let info = cluster.info().await?;
            for addr in info.broker_addr_table.values().filter_map(route::master_addr) {
                create_all(cluster, addr, &missing, queues).await?;
            }
        }
        let targets = stream::iter(topics.iter().zip(routes)).map(|(topic, route)| async move {
            let route = match route {
                Some(route) => route,
                None => wait_for_route(cluster, topic).await?,
            };
            let target = Self::of(topic, choose(&route));
            if target.queues.is_empty() {
                return Err(AdminError::other(format!("topic {topic} has no queue to use")));
            }
            Ok(target)
        });
        targets.buffered(CONCURRENT_ROUTE_QUERIES).try_collect().await
    }

    fn of(topic: &str, queues: Vec<RoutedQueue>) -> Self {
        let mut brokers: Vec<String> = queues.iter().map(|queue| queue.addr.clone()).collect();
        brokers.sort();
        brokers.dedup();
        Self { topic: topic.to_owned(), queues, brokers }
    }
}

/// Creates topics. Many go in lists, because a broker writes all its topics to a file after each
/// request, which would take minutes for thousands of requests.
async fn create_all(
    cluster: &RawClient,
    addr: &str,
    topics: &[String],
    queues: i32,
) -> Result<(), AdminError> {
    let config = |topic: &String| TopicConfig::new(topic, queues, PERM_READ | PERM_WRITE);
    if let [topic] = topics {
        return cluster.put_topic(addr, &config(topic)).await;
    }
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let list = TopicConfigList { topic_config_list: topics.iter().map(config).collect() };
        let body = json::to_vec(&list);
        cluster.broker_with(addr, &UpdateAndCreateTopicList::default(), body).await?;
    }
    Ok(())
}

/// Waits until the brokers have registered a new topic with the name servers.
async fn wait_for_route(cluster: &RawClient, topic: &str) -> Result<RouteData, AdminError> {
    let mut tries = 0;
    loop {
        match cluster.route(topic).await {
            Err(refused) if refused.is_code(ResponseCode::TopicNotExist) && tries < 100 => {
                tries += 1;
                tokio::time::sleep(client::ROUTE_RETRY_DELAY).await;
            }
            done => return done,
        }
    }
}
