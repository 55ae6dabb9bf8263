//! The name servers' knowledge of a cluster: its brokers, their addresses, and the queues of topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use skua_broker::Broker;
use skua_node::runtime::{Instant, RpcClient};
use skua_node::{NameServers, Runtime};
use skua_protocol::body::{ClusterInfo, RouteData};
use skua_protocol::header::ExtFields;
use skua_protocol::names::{ANY_TOPIC_TYPE, MESSAGE_GROUP_QUEUES_FIELD};
use skua_protocol::request::{GetBrokerClusterInfo, GetRouteInfoByTopic};
use skua_protocol::sync::lock;
use skua_protocol::{Command, QueueCount, RequestCode, ResponseCode, json};
use skua_remoting::{CallError, read_answer};

use crate::call_timeout::{CallTimeout, FailureDetector};

/// Time for one name server's answer.
const NAME_SERVER_TIMEOUT: CallTimeout = CallTimeout { poll_ms: 0, answer_ms: 1_000 };
/// Shortest time between two questions for the brokers of the cluster.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// A broker that could not be reached, or that was late, is the last choice for this long.
const FAILED_BROKER_BACKOFF: Duration = Duration::from_secs(5);

pub(crate) struct BrokerDirectory {
    runtime: Runtime,
    client: RpcClient,
    /// `None` in a broker, which knows its master itself.
    name_servers: Option<NameServers>,
    cluster: String,
    known: Mutex<KnownMasters>,
    silent_brokers: FailureDetector,
    silent_name_servers: FailureDetector,
    /// The broker of this process, if it forwards to its own master.
    member: OnceLock<Weak<Broker>>,
    /// When the name servers were last asked for the brokers. One task asks at a time.
    asked: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Default)]
struct KnownMasters {
    /// Addresses of each broker's master, by broker name. There are several if the name servers do not agree.
    masters: BTreeMap<Arc<str>, Vec<Arc<str>>>,
    /// The addresses in `masters` that have the broker id 0. The others are slaves without a master.
    registered: BTreeSet<Arc<str>>,
    /// Names of the brokers of the cluster.
    members: BTreeSet<Arc<str>>,
    /// When a broker could not be reached, by its name.
    failed: BTreeMap<Arc<str>, Instant>,
    /// Why there are no brokers.
    last_error: Option<String>,
}

impl KnownMasters {
    /// Takes what the name servers have said about the cluster `own`.
    fn take(&mut self, own: &str, answers: Vec<Result<ClusterInfo, String>>) {
        let (mut masters, mut members) = (BTreeMap::<_, Vec<Arc<str>>>::new(), BTreeSet::new());
        let (mut clusters, mut errors) = (BTreeSet::new(), Vec::new());
        let (mut has_answer, mut registered) = (false, BTreeSet::new());
        for answer in answers {
            let info = match answer {
                Ok(info) => info,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            has_answer = true;
            for (name, broker) in info.broker_addr_table {
                // The master has the smallest id. Without a master, another member knows who is next.
                let Some((id, addr)) = broker.broker_addrs.into_iter().next() else { continue };
                registered.extend((id == 0).then(|| Arc::from(&*addr)));
                let known: &mut Vec<Arc<str>> = masters.entry(name.into()).or_default();
                if known.iter().all(|known| **known != *addr) {
                    known.push(addr.into());
                }
            }
            for (cluster, names) in info.cluster_addr_table {
                if cluster == own {
                    members.extend(names.into_iter().map(Arc::from));
                } else {
                    clusters.insert(cluster);
                }
            }
        }
        if !has_answer {
            // The name servers may be away for a while. The brokers are where they were.
            if self.members.is_empty() && !errors.is_empty() {
                self.last_error = Some(format!("no name server answers: {}", errors.join("; ")));
            }
            return;
        }
        self.last_error = members.is_empty().then(|| {
            if clusters.is_empty() {
                format!("no broker of cluster {own} is registered yet")
            } else {
                format!(
                    "no broker of cluster {own} is registered, but there are brokers of cluster \
                     {}; rocketMQClusterName names the cluster",
                    clusters.into_iter().collect::<Vec<_>>().join(" and ")
                )
            }
        });
        (self.masters, self.registered, self.members) = (masters, registered, members);
    }
}

impl BrokerDirectory {
    pub(crate) fn new(
        runtime: &Runtime,
        client: RpcClient,
        name_servers: Option<NameServers>,
        cluster: String,
    ) -> Self {
        let to_brokers = Command::raw_request(RequestCode::CheckClientConfig, ExtFields::new());
        let to_name_servers = Command::request(&GetBrokerClusterInfo {});
        Self {
            silent_brokers: FailureDetector::new(runtime, client.clone(), to_brokers),
            silent_name_servers: FailureDetector::new(runtime, client.clone(), to_name_servers),
            runtime: runtime.clone(),
            client,
            name_servers,
            cluster,
            known: Mutex::default(),
            member: OnceLock::new(),
            asked: tokio::sync::Mutex::default(),
        }
    }

    /// From now on this broker names the master, because it knows a new one before the name servers do.
    pub(crate) fn use_master_of(&self, member: &Arc<Broker>) {
        self.member.get_or_init(|| Arc::downgrade(member));
    }

    fn name_servers(&self) -> Vec<String> {
        self.name_servers.as_ref().map_or_else(Vec::new, NameServers::now)
    }

    fn known(&self) -> MutexGuard<'_, KnownMasters> {
        lock(&self.known)
    }

    /// Names of the brokers of the cluster, sorted. Brokers that could not be reached lately come last.
    pub(crate) fn members(&self) -> Vec<Arc<str>> {
        let members = self.known().members.iter().cloned().collect();
        self.reachable_first(members)
    }

    /// Puts the brokers last that could not be reached lately.
    pub(crate) fn reachable_first(&self, mut names: Vec<Arc<str>>) -> Vec<Arc<str>> {
        let mut known = self.known();
        known.failed.retain(|_, at| self.runtime.elapsed(*at) < FAILED_BROKER_BACKOFF);
        if !known.failed.is_empty() {
            names.sort_by_key(|name| known.failed.contains_key(name));
        }
        names
    }

    pub(crate) fn has_failed(&self, broker: &Arc<str>) {
        self.known().failed.insert(broker.clone(), self.runtime.instant());
    }

    /// The addresses of a broker's master.
    pub(crate) fn masters(&self, broker: &str) -> Vec<Arc<str>> {
        if let Some(member) = self.member.get().and_then(Weak::upgrade) {
            return member.master_address().map(Arc::from).into_iter().collect();
        }
        self.known().masters.get(broker).cloned().unwrap_or_default()
    }

    /// Whether a name server has last listed this address as a master.
    pub(crate) fn is_registered_master(&self, addr: &str) -> bool {
        self.known().registered.contains(addr)
    }

    /// Watches the addresses of masters.
    pub(crate) fn silent_brokers(&self) -> &FailureDetector {
        &self.silent_brokers
    }

    /// True if a master of the broker is known, and all its addresses are silent.
    pub(crate) fn is_silent(&self, broker: &str) -> bool {
        let masters = self.masters(broker);
        !masters.is_empty() && masters.iter().all(|addr| self.silent_brokers.is_silent(addr))
    }

    /// Whether `addr` is no longer the master of `broker`, and another address is. Asks the name
    /// servers first if `addr` is silent.
    pub(crate) async fn is_replaced(&self, broker: &str, addr: &str) -> bool {
        if self.silent_brokers.is_silent(addr) {
            self.refresh().await;
        }
        let masters = self.masters(broker);
        let is_master =
            |it: &Arc<str>| self.member.get().is_some() || self.is_registered_master(it);
        masters.iter().any(is_master) && masters.iter().all(|master| **master != *addr)
    }

    /// The addresses of all masters.
    fn all_masters(&self) -> BTreeSet<Arc<str>> {
        if let Some(member) = self.member.get().and_then(Weak::upgrade) {
            return member.master_address().map(Arc::from).into_iter().collect();
        }
        self.known().masters.values().flatten().cloned().collect()
    }

    /// Why no broker of the cluster is known, if that is so.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.known().last_error.clone()
    }

    /// Asks all name servers for the brokers. Callers that come at the same time share one question.
    pub(crate) async fn refresh(&self) {
        let came = self.runtime.instant();
        let mut asked = self.asked.lock().await;
        if let Some(at) = *asked {
            if at > came {
                return;
            }
            self.runtime.sleep_until(at + REFRESH_INTERVAL_MIN).await;
        }
        let started = self.runtime.instant();
        let addrs = self.name_servers();
        let mut answers = join_all(addrs.iter().map(|addr| self.clusters(addr))).await;
        if addrs.is_empty() && self.name_servers.is_some() {
            answers.push(Err("the address server has named none yet".into()));
        }
        self.known().take(&self.cluster, answers);
        *asked = Some(started);
        let masters = self.all_masters();
        self.silent_brokers.retain(|addr| masters.contains(addr));
        self.silent_name_servers.retain(|addr| addrs.iter().any(|listed| listed == addr));
    }

    /// Calls a name server. Fails at once if the name server is known to be silent.
    async fn ask(&self, addr: &str, request: Command) -> Result<Command, CallError> {
        if self.silent_name_servers.is_silent(addr) {
            let timeout_ms = NAME_SERVER_TIMEOUT.answer_ms;
            return Err(CallError::Timeout { addr: addr.to_owned(), timeout_ms });
        }
        let (detector, is_replaced) = (&self.silent_name_servers, || async { false });
        detector.call(&self.client, addr, request, NAME_SERVER_TIMEOUT, || (), is_replaced).await
    }

    async fn clusters(&self, name_server: &str) -> Result<ClusterInfo, String> {
        let answer = self.ask(name_server, Command::request(&GetBrokerClusterInfo {})).await;
        let answer =
            answer.and_then(|answer| read_answer::<GetBrokerClusterInfo>(name_server, answer));
        let ((), body) = answer.map_err(|error| error.to_string())?;
        json::from_slice(&body).map_err(|error| format!("answer of {name_server}: {error}"))
    }

    /// The queues of a topic. All name servers are asked, because one that has just started may not know
    /// all brokers of the topic's message groups. `of_any_type` means that any topic may have such groups.
    pub(crate) async fn route(
        &self,
        topic: &str,
        of_any_type: bool,
    ) -> Result<RouteLookup, Command> {
        let header = GetRouteInfoByTopic { topic: topic.into(), ..GetRouteInfoByTopic::default() };
        let mut request = Command::request(&header);
        request
            .fields
            .push(MESSAGE_GROUP_QUEUES_FIELD, if of_any_type { ANY_TOPIC_TYPE } else { "true" });
        let addrs = self.name_servers();
        let answers = join_all(addrs.iter().map(|addr| self.ask(addr, request.clone()))).await;
        let (mut route, mut errors) = (RouteLookup::default(), Vec::new());
        for (addr, answer) in addrs.iter().zip(answers) {
            let taken = answer.map_err(|error| error.to_string());
            errors.extend(taken.and_then(|answer| route.take(addr, &answer)).err());
        }
        if errors.len() < addrs.len() {
            return Ok(route);
        }
        let why = format!("no name server answers: {}", errors.join("; "));
        Err(Command::error(ResponseCode::ServiceNotAvailable, why))
    }
}

/// The name servers' answers about a topic. The first one that knows something counts.
#[derive(Default)]
pub(crate) struct RouteLookup {
    /// `None` if no registered broker has the topic.
    pub data: Option<RouteData>,
    /// The queues of its message groups by broker name, also of brokers that are down. RocketMQ's name
    /// servers do not know them.
    pub group_queues: BTreeMap<String, QueueCount>,
}

impl RouteLookup {
    fn take(&mut self, addr: &str, answer: &Command) -> Result<(), String> {
        let broken = |error| format!("answer of {addr}: {error}");
        match ResponseCode::from_i32(answer.code) {
            Some(ResponseCode::Success) if self.data.is_none() => {
                self.data = Some(json::from_slice(&answer.body).map_err(broken)?);
            }
            Some(ResponseCode::Success | ResponseCode::TopicNotExist) => {}
            _ => return Err(answer.remark.as_deref().unwrap_or_default().to_owned()),
        }
        if let Some(queues) = answer.fields.get(MESSAGE_GROUP_QUEUES_FIELD) {
            let later = json::from_slice(queues.as_bytes()).map_err(broken)?;
            let mut earlier = std::mem::replace(&mut self.group_queues, later);
            self.group_queues.append(&mut earlier);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::body::BrokerData;

    use super::*;

    fn info(cluster: &str, broker: &str, addrs: &[(i64, &str)]) -> ClusterInfo {
        let broker_addrs = addrs.iter().map(|(id, addr)| (*id, (*addr).to_owned())).collect();
        let data = BrokerData { broker_addrs, ..BrokerData::default() };
        ClusterInfo {
            broker_addr_table: [(broker.to_owned(), data)].into(),
            cluster_addr_table: [(cluster.to_owned(), [broker.to_owned()].into())].into(),
        }
    }

    #[test]
    fn all_name_servers_count_and_old_answers_stay_while_none_answers() {
        let mut known = KnownMasters::default();
        known.take("C", vec![Err("refused".into())]);
        assert!(known.last_error.as_ref().is_some_and(|why| why.contains("refused")));
        known.take("C", vec![Ok(info("Other", "x", &[(0, "1")]))]);
        assert!(known.last_error.as_ref().is_some_and(|why| why.contains("Other")));
        let old = info("C", "a", &[(0, "old"), (1, "slave")]);
        known.take("C", vec![Ok(old), Ok(info("C", "a", &[(0, "new")])), Ok(info("C", "b", &[]))]);
        assert_eq!(known.last_error, None);
        assert_eq!(known.masters["a"], [Arc::from("old"), Arc::from("new")]);
        assert_eq!(known.members, [Arc::from("a"), Arc::from("b")].into());
        known.take("C", vec![Err("refused".into())]);
        assert_eq!(known.masters["a"].len(), 2);
        assert_eq!(known.registered.len(), 2);
        known.take("C", vec![Ok(info("C", "a", &[(1, "slave")]))]);
        assert_eq!((known.masters["a"].len(), known.registered.len()), (1, 0));
    }
}
