//! Routes of topics from the name servers, kept for a short time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skua_protocol::body::RouteData;
use skua_protocol::names::PREFIXED_TOPIC_LEN_MAX;
use skua_protocol::request::GetRouteInfoByTopic;
use skua_protocol::sync::lock;
use skua_protocol::{Command, ResponseCode, json};

use crate::name_servers::NameServers;
use crate::runtime::{Instant, RpcClient, Runtime};

/// Longest wait for one name server's answer.
const RPC_TIMEOUT_MS: u64 = 3_000;
/// Longest use of a route. New queues may be assigned this much later.
const ROUTE_TTL: Duration = Duration::from_secs(5);
/// Maximum number of routes that are kept.
const CACHED_ROUTES_MAX: usize = 10_000;

type CachedRoutes = HashMap<String, (Instant, Option<Arc<RouteData>>)>;

pub(crate) struct RouteCache {
    runtime: Runtime,
    client: RpcClient,
    addrs: NameServers,
    kept: Mutex<CachedRoutes>,
}

impl RouteCache {
    pub(crate) fn new(runtime: Runtime, client: RpcClient, addrs: NameServers) -> Arc<Self> {
        Arc::new(Self { runtime, client, addrs, kept: Mutex::default() })
    }

    /// The topic's route; `None` if no name server knows the topic. While none answers, the last one stays.
    pub(crate) async fn of(&self, topic: &str) -> Option<Arc<RouteData>> {
        // No name server has such a topic, and the cache limits only the number of its names.
        if topic.len() > PREFIXED_TOPIC_LEN_MAX {
            return None;
        }
        let runtime = &self.runtime;
        let kept = || lock(&self.kept);
        let last = kept().get(topic).cloned();
        let route = match last {
            Some((at, route)) if runtime.elapsed(at) < ROUTE_TTL => return route,
            last => self.ask(topic, last.and_then(|it| it.1)).await,
        };
        let mut kept = kept();
        if kept.len() >= CACHED_ROUTES_MAX {
            kept.clear();
        }
        kept.insert(topic.to_owned(), (runtime.instant(), route.clone()));
        route
    }

    async fn ask(&self, topic: &str, mut last: Option<Arc<RouteData>>) -> Option<Arc<RouteData>> {
        let header = GetRouteInfoByTopic { topic: topic.into(), ..GetRouteInfoByTopic::default() };
        for addr in &self.addrs.now() {
            match self.client.call(addr, Command::request(&header), RPC_TIMEOUT_MS).await {
                Ok(answer) if answer.code == ResponseCode::Success as i32 => {
                    return json::from_slice(&answer.body).ok().map(Arc::new);
                }
                Ok(answer) => {
                    tracing::debug!(topic, code = answer.code, "no route");
                    last = None;
                }
                Err(error) => {
                    skua_coverage::warn!(topic, %error, "a name server does not return a route")
                }
            }
        }
        last
    }
}
