//! Asks all servers for the facts that the rules need. A failed request leaves its fact empty, or
//! puts the cause in its place; it never stops the examination.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use skua_protocol::body::{
    AclInfo, BrokerReplicasInfo, ClusterInfo, PolicyEntryInfo, TopicConfigSerializeWrapper,
    TopicList, UserInfo,
};
use skua_protocol::names::{
    DLQ_PREFIX, RETRY_PREFIX, SYSTEM_TOPIC_PREFIX, SYSTEM_TOPIC_PREFIX_UPPER,
};
use skua_protocol::request::{
    AuthListAcl, AuthListUser, ControllerGetMetadataInfo, ControllerGetMetadataInfoResponse,
    ControllerGetSyncStateData, GetAllTopicListFromNameServer, GetBrokerClusterInfo,
    GetBrokerHaStatus, GetControllerConfig, GetSystemTopicListFromBroker, RaftControl,
};
use skua_protocol::{Command, json};
use skua_remoting::{Client, ClientOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::facts::{
    Answer, Broker, BrokerKey, ConfigFile, Controllers, Facts, Group, NameServer, Seen,
};
use crate::client::{self, Cluster};
use crate::failure::{Failure, Role};
use crate::sums;
use crate::time;

/// Pause between two measurements of the end of a log.
const GROWTH_TIME: Duration = Duration::from_secs(1);
/// Longest wait for the table of all consumer offsets.
const TABLE_TIME: Duration = Duration::from_secs(30);
/// Consumers are counted for this many groups of a broker, those with the most lag.
const GROUPS_MAX: usize = 200;
/// Largest page of metrics in bytes. Ten thousand topics need less.
const PAGE_MAX: u64 = 8 * 1024 * 1024;
/// The HTTP port is by default `listenPort` plus this.
const HTTP_PORT_STEP: u16 = 3;
/// The field of request 106 that asks a name server for [`Seen::displaced`], and of its answer.
const DISPLACED: &str = "displacedBrokers";
/// Prefixes of topics that clients and brokers create for themselves.
const SYSTEM_PREFIXES: [&str; 4] =
    [RETRY_PREFIX, DLQ_PREFIX, SYSTEM_TOPIC_PREFIX, SYSTEM_TOPIC_PREFIX_UPPER];

pub async fn facts(name_servers: Vec<String>, files: &[PathBuf], timeout: Duration) -> Facts {
    facts_through(&Cluster::new(Vec::new(), timeout), name_servers, files).await
}

/// The facts that the account of `cluster` may see.
pub async fn facts_through(
    cluster: &Cluster,
    name_servers: Vec<String>,
    files: &[PathBuf],
) -> Facts {
    let seen = client::all(name_servers.iter().map(|addr| name_server(cluster, addr))).await;
    let name_servers: Vec<NameServer> = name_servers
        .into_iter()
        .zip(seen)
        .map(|(addr, seen)| NameServer { addr, seen: seen.map_err(|cause| cause.to_string()) })
        .collect();
    let seen = || name_servers.iter().filter_map(|server| server.seen.as_ref().ok());
    let routed: BTreeSet<(BrokerKey, String)> =
        seen().flat_map(|seen| seen.brokers.clone()).collect();
    let mut addresses = routed.clone();
    addresses.extend(seen().flat_map(|seen| seen.displaced.clone()));
    let answers = client::all(addresses.iter().map(|(key, addr)| broker(cluster, key, addr))).await;
    let (brokers, displaced): (Vec<Broker>, _) = addresses
        .into_iter()
        .zip(answers)
        .map(|((key, addr), answer)| Broker {
            key,
            addr,
            answer: answer.map_err(|cause| cause.to_string()),
        })
        .partition(|broker| routed.contains(&(broker.key.clone(), broker.addr.clone())));
    let files = files
        .iter()
        .map(|path| ConfigFile {
            path: path.display().to_string(),
            content: std::fs::read(path).map_err(|cause| cause.to_string()),
        })
        .collect();
    let mut managed = BTreeMap::<String, BTreeSet<String>>::new();
    for broker in &brokers {
        if let Some(answer) = broker.answer.as_ref().ok().filter(|answer| answer.has_controller()) {
            let listed = answer.setting("controllerAddr").unwrap_or_default();
            managed.entry(listed.to_owned()).or_default().insert(broker.key.name.clone());
        }
    }
    let asked =
        managed.into_iter().map(|(listed, names)| controllers(cluster, &brokers, listed, names));
    let controllers = client::all(asked).await;
    Facts { name_servers, brokers, displaced, controllers, files }
}

async fn controllers(
    cluster: &Cluster,
    brokers: &[Broker],
    listed: String,
    broker_names: BTreeSet<String>,
) -> Controllers {
    async fn ask(
        cluster: &Cluster,
        addr: &str,
        request: Command,
    ) -> Result<client::Answer, Failure> {
        cluster.call(addr, request).await?.accepted(Role::Controller)
    }
    let has_users = brokers.iter().any(|broker| {
        broker_names.contains(&broker.key.name)
            && broker.answer.as_ref().is_ok_and(|answer| answer.access.is_some())
    });
    let mut group = Controllers { listed, broker_names, ..Controllers::default() };
    for addr in client::split_addresses(&group.listed) {
        let told = ask(cluster, &addr, Command::request(&ControllerGetMetadataInfo {})).await;
        let told: ControllerGetMetadataInfoResponse = match told.and_then(|told| told.header()) {
            Ok(told) => told,
            Err(cause) => {
                group.silent.push((addr, cause.to_string()));
                continue;
            }
        };
        group.members = client::split_addresses(&told.peers.unwrap_or_default()).len();
        if let Ok(config) = ask(cluster, &addr, Command::request(&GetControllerConfig {})).await {
            let unclean = config.properties().remove("enableElectUncleanMaster");
            group.allows_unclean |= unclean.as_deref() == Some("true");
        }
        if has_users {
            let (stranger, request) =
                (Client::new(ClientOptions::default()), Command::request(&GetControllerConfig {}));
            let answer = stranger.call(&addr, request, cluster.timeout().as_millis() as u64).await;
            group.is_open |= answer.is_ok_and(|answer| answer.code == 0);
        }
        if let Some(leader) = told.controller_leader_address.filter(|_| group.sets.is_none()) {
            let request = Command::request(&ControllerGetSyncStateData {});
            let sets =
                ask(cluster, &leader, request.with_body(json::to_vec(&group.broker_names))).await;
            let sets = sets.and_then(|sets| sets.json::<BrokerReplicasInfo>());
            group.sets = sets.ok().map(|sets| sets.replicas_info_table);
        }
    }
    group
}

async fn name_server(cluster: &Cluster, addr: &str) -> Result<Seen, Failure> {
    let mut request = Command::request(&GetBrokerClusterInfo {});
    request.fields.push(DISPLACED, "true");
    let answer = cluster.call(addr, request).await?.accepted(Role::NameServer)?;
    let info: ClusterInfo = answer.json()?;
    let listed = answer.command.fields.get(DISPLACED).unwrap_or_default();
    let listed: Vec<(String, String, i64, String)> =
        serde_json::from_str(listed).unwrap_or_default();
    let displaced = listed
        .into_iter()
        .map(|(cluster, name, id, addr)| (BrokerKey { cluster, name, id }, addr))
        .collect();
    let topics: TopicList =
        cluster.namesrv_at(addr, &GetAllTopicListFromNameServer {}, Vec::new()).await?.json()?;
    let mut brokers = BTreeMap::new();
    for (cluster, names) in &info.cluster_addr_table {
        for broker in names.iter().filter_map(|name| info.broker_addr_table.get(name)) {
            for (id, addr) in &broker.broker_addrs {
                let name = broker.broker_name.to_string();
                let key = BrokerKey { cluster: cluster.clone(), name, id: *id };
                brokers.insert(key, addr.to_string());
            }
        }
    }
    let topics = topics.topic_list.iter().map(ToString::to_string).collect();
    Ok(Seen { brokers, displaced, topics })
}

async fn broker(cluster: &Cluster, key: &BrokerKey, addr: &str) -> Result<Answer, Failure> {
    let before = time::now();
    // A broker that does not answer this request counts as unreachable.
    let runtime = cluster.runtime(addr).await?;
    let took = time::now().since(before);
    let mut answer = Answer { asked_at: before.plus(took / 2), runtime, ..Answer::default() };
    let looked = tokio::time::Instant::now();
    answer.config = cluster.broker_config(addr).await.unwrap_or_default();
    if let Ok(ha) = cluster.broker(addr, &GetBrokerHaStatus {}).await {
        answer.ha = ha.json().ok();
    }
    if answer.is_skua() && answer.elects() {
        let status = RaftControl { action: "status".into(), id: None, address: None };
        answer.raft = cluster.broker(addr, &status).await.and_then(|told| told.json()).ok();
    }
    let table = cluster.topics(addr).await.unwrap_or_default();
    answer.topics = topics(cluster, key, addr, &table).await.unwrap_or_default();
    if key.id == 0 {
        answer.groups = groups(cluster, addr).await.unwrap_or_default();
    }
    // RocketMQ's brokers do not tell this setting. Without access control they refuse the request.
    if answer.setting("authenticationEnabled") != Some("false") {
        answer.access = access(cluster, addr).await;
    }
    if let Some(http) = http_addr(addr, &answer) {
        let wait = cluster.timeout();
        if let Some(page) = get(&http, "/metrics", wait).await {
            answer.metrics = metrics(&page);
        }
        if let Some(page) = get(&http, "/ready", wait).await {
            answer.not_ready = reasons(&page);
        }
    }
    if answer.metrics.is_empty() {
        tokio::time::sleep_until(looked + GROWTH_TIME).await;
        let between = looked.elapsed();
        if let Ok(again) = cluster.runtime(addr).await
            && let Some(end) = again.get("commitLogMaxOffset").and_then(|text| text.parse().ok())
        {
            answer.later = Some((between, end));
        }
    }
    Ok(answer)
}

async fn topics(
    cluster: &Cluster,
    key: &BrokerKey,
    addr: &str,
    all: &TopicConfigSerializeWrapper,
) -> Result<BTreeSet<String>, Failure> {
    let own: TopicList = cluster.broker(addr, &GetSystemTopicListFromBroker {}).await?.json()?;
    let own: BTreeSet<&str> = own.topic_list.iter().map(|topic| &**topic).collect();
    let is_own = |topic: &str| {
        own.contains(topic)
            || topic == key.name
            || topic == key.cluster
            || SYSTEM_PREFIXES.iter().any(|prefix| topic.starts_with(prefix))
    };
    Ok(all.topic_config_table.keys().filter(|topic| !is_own(topic)).cloned().collect())
}

async fn access(cluster: &Cluster, addr: &str) -> Option<BTreeSet<String>> {
    let users = cluster.broker(addr, &AuthListUser { filter: None }).await.ok()?;
    let users: Vec<UserInfo> = users.json().ok()?;
    let request = AuthListAcl { subject_filter: None, resource_filter: None };
    // The body is empty if there are no rules.
    let rules: Vec<AclInfo> = cluster.broker(addr, &request).await.ok()?.json().unwrap_or_default();
    let users = users.into_iter().filter_map(|user| Some(format!("User:{}", user.username?)));
    let rules = rules.into_iter().flat_map(|rules| {
        let subject = rules.subject.unwrap_or_default();
        let entries = rules.policies.into_iter().flat_map(|policy| policy.entries);
        entries.map(move |entry| rule(&subject, entry)).collect::<Vec<_>>()
    });
    let access: BTreeSet<String> = users.chain(rules).collect();
    (!access.is_empty()).then_some(access)
}

/// An access rule as text, for example `User:ann Allow Pub+Sub Topic:orders`.
fn rule(subject: &str, mut entry: PolicyEntryInfo) -> String {
    entry.actions.sort();
    entry.source_ips.sort();
    let decision = entry.decision.unwrap_or_default();
    let resource = entry.resource.unwrap_or_default();
    let from = if entry.source_ips.is_empty() {
        String::new()
    } else {
        format!(" from {}", entry.source_ips.join("+"))
    };
    format!("{subject} {decision} {} {resource}{from}", entry.actions.join("+"))
}

/// The groups that have consumed from this broker. Consumers are counted only for groups with lag.
async fn groups(cluster: &Cluster, addr: &str) -> Result<Vec<Group>, Failure> {
    let mut all = sums::groups(cluster, addr, TABLE_TIME).await?;
    all.sort_by_cached_key(|sums| std::cmp::Reverse(sums.lag()));
    let mut groups = Vec::new();
    for sums in all {
        let lag = sums.lag();
        let consumers = match sums.clients {
            _ if lag == 0 || groups.len() >= GROUPS_MAX => None,
            Some(clients) => Some(clients.len()),
            None => {
                cluster.consumers(addr, &sums.group).await.ok().map(|it| it.connection_set.len())
            }
        };
        groups.push(Group { name: sums.group, lag, consumers });
    }
    Ok(groups)
}

/// The address of a Skua broker's metrics.
pub fn http_addr(addr: &str, answer: &Answer) -> Option<String> {
    let (host, listens) = addr.rsplit_once(':')?;
    let port = match answer.setting("httpPort")?.parse::<i32>().ok()? {
        -1 => return None,
        0 => listens.parse::<u16>().ok()?.checked_add(HTTP_PORT_STEP)?,
        port => u16::try_from(port).ok()?,
    };
    Some(format!("{host}:{port}"))
}

/// The body of an HTTP answer, whatever its status.
pub async fn get(addr: &str, path: &str, wait: Duration) -> Option<String> {
    let ask = async {
        let mut socket = TcpStream::connect(addr).await.ok()?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await.ok()?;
        let mut answer = String::new();
        socket.take(PAGE_MAX).read_to_string(&mut answer).await.ok()?;
        let (_, body) = answer.split_once("\r\n\r\n")?;
        Some(body.to_owned())
    };
    tokio::time::timeout(wait, ask).await.ok().flatten()
}

/// Reads the names and values of a page in OpenMetrics text format.
fn metrics(page: &str) -> BTreeMap<String, Vec<f64>> {
    let mut metrics: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let Some((series, value)) = line.rsplit_once(' ') else { continue };
        let name = series.split('{').next().unwrap_or(series);
        if let Ok(value) = value.parse() {
            metrics.entry(name.to_owned()).or_default().push(value);
        }
    }
    metrics
}

fn reasons(page: &str) -> Vec<String> {
    let value: serde_json::Value = serde_json::from_str(page).unwrap_or_default();
    let reasons = value["reasons"].as_array().into_iter().flatten();
    reasons.filter_map(|reason| reason.as_str().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_read_by_name() {
        let page =
            "# HELP a A\n# TYPE a gauge\na{x=\"1 2\"} 3.0\na{x=\"2\"} 4\nb_total 1e3\n# EOF\n";
        let read = metrics(page);
        assert_eq!((&read["a"], &read["b_total"]), (&vec![3.0, 4.0], &vec![1000.0]));
    }

    #[test]
    fn the_http_port_is_three_above_unless_it_is_given() {
        let with = |port: &str| Answer {
            config: BTreeMap::from([("httpPort".to_owned(), port.to_owned())]),
            ..Answer::default()
        };
        assert_eq!(http_addr("h:10911", &with("0")).as_deref(), Some("h:10914"));
        assert_eq!(http_addr("h:10911", &with("8080")).as_deref(), Some("h:8080"));
        assert_eq!(http_addr("h:10911", &with("-1")), None);
        assert_eq!(http_addr("h:10911", &Answer::default()), None);
    }

    #[test]
    fn reasons_are_read() {
        assert_eq!(reasons(r#"{"ready":false,"reasons":["starting"]}"#), ["starting"]);
        assert!(reasons("404 page not found").is_empty());
    }
}
