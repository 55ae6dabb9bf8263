//! The data and the actions of the web console, as JSON.
//!
//! Lists and charts come from a `watch`, which measures the cluster in the background. All other
//! pages, and all actions, call the cluster with the account of the visitor. The public functions
//! block, so the HTTP server calls them on threads that may wait.

mod access;
mod brokers;
mod groups;
mod health;
mod history;
mod lists;
mod messages;
mod metrics;
mod sending;
mod topics;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skua_cluster::client::{ClusterClient, route};
use skua_cluster::failure::AdminError;
use skua_cluster::findings::why::Diagnosis;
use skua_cluster::survey::QueryKind;
use skua_protocol::Command;
use skua_protocol::body::ClusterInfo;
use skua_remoting::{ClientOptions, RpcHook};

use crate::mqadmin;
use watch::LatestMeasurements;
pub use watch::{ClusterMonitors, HealthReport};

const RPC_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster as one visitor may see it.
pub struct Console {
    pub watches: Arc<ClusterMonitors>,
    /// The visitor's account, never that of this process.
    pub options: ClientOptions,
    pub account: Option<Account>,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    pub user: String,
    /// A hash of user and password.
    pub digest: Vec<u8>,
}

/// The parameters of all pages.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct QueryParams {
    name: String,
    addr: String,
    cluster: String,
    kind: String,
    system: bool,
    search: String,
    sort: String,
    up: bool,
    page: usize,
    topic: String,
    group: String,
    client: String,
    id: String,
    key: String,
    tag: String,
    broker: String,
    queue: i32,
    offset: Option<i64>,
    from: Option<i64>,
    to: Option<i64>,
}

impl Console {
    fn cluster(&self) -> ClusterClient {
        self.watches.cluster(&self.options)
    }

    /// Succeeds if a broker accepts the visitor's account. Name servers do not check accounts.
    pub fn check_read_access(&self) -> Result<(), AdminError> {
        crate::block_on(async {
            let (first, addrs, config) = accepted(&self.cluster()).await?;
            let has_lists = |config: &BTreeMap<String, String>| {
                config.get("aclEnable").is_some_and(|on| on == "true")
            };
            if !has_lists(&config) {
                return Ok(());
            }
            // A broker that trusts the address of the console, for all or for this name, needs no password.
            let hook = self.options.hook.clone().map(|signs| {
                RpcHook(Arc::new(move |request: &mut Command, to| {
                    (signs.0)(request, to);
                    request.fields.remove(skua_acl::SIGNATURE_FIELD);
                }))
            });
            let nobody = self.watches.cluster(&ClientOptions { hook, ..self.options.clone() });
            // Each broker has its own lists.
            let mut asked: FuturesUnordered<_> =
                addrs.iter().map(async |addr| (addr, nobody.broker_config(addr).await)).collect();
            while let Some((addr, answer)) = asked.next().await {
                // Only this broker has checked the password, so it must show that it needs one.
                let answer = match answer {
                    Err(failure) if *addr == first && !failure.is_denied() => return Err(failure),
                    answer => answer,
                };
                if answer.is_ok_and(|config| has_lists(&config)) {
                    return Err(AdminError::other(format!(
                        "the console serves nobody, because the broker {addr} accepts its requests without \
                         a password: run it on a host that is not in globalWhiteRemoteAddresses or \
                         whiteRemoteAddress"
                    )));
                }
            }
            Ok(())
        })
    }

    /// The data of a page; `None` if there is no such page.
    pub fn show(&self, page: &str, asked: &QueryParams) -> Result<Option<Value>, AdminError> {
        if page == "clusters" {
            return Ok(mqadmin::answer(&["clusterList"], self.cluster())?.into_iter().next());
        }
        crate::block_on(async {
            let cluster = &self.cluster();
            let seen = self.watches.seen_by(self, cluster);
            let user = self.account.as_ref().map(|account| account.user.as_str());
            Ok(Some(match page {
                "overview" => lists::overview(cluster, &*seen.await?, user).await,
                "findings" => lists::findings(cluster, &*seen.await?, asked).await,
                "why" if asked.kind == "topic" => {
                    Diagnosis::of_topic(cluster, &asked.name).await?.json()
                }
                "why" => Diagnosis::of_group(cluster, &asked.name).await?.json(),
                "find" => lists::find(&*seen.await?, asked),
                "topics" => {
                    let seen = seen.await?;
                    seen.metrics.check_list(QueryKind::Topics)?;
                    lists::topics(&seen, asked)
                }
                "groups" => {
                    let seen = seen.await?;
                    seen.metrics.check_list(QueryKind::Groups)?;
                    lists::groups(&seen, asked)
                }
                "topic" => topics::show(cluster, &*seen.await?, &asked.name).await?,
                "producers" => messages::producers(cluster, &asked.topic).await?,
                "group" => groups::show(cluster, &*seen.await?, &asked.name).await?,
                "clients" => groups::clients(cluster, &*seen.await?, &asked.group).await?,
                "stack" => groups::stack(cluster, asked).await?,
                "messages" => messages::find(cluster, &asked.topic, asked).await?,
                "fate" => messages::fate(cluster, asked).await?,
                "dead-letters" => messages::dead_letters(cluster, asked).await?,
                "broker" => brokers::show(cluster, &asked.addr).await?,
                "raft" => brokers::members(cluster, &asked.name).await?,
                "changes" => brokers::changes(cluster, asked).await?,
                "access" => access::show(cluster, &asked.cluster).await?,
                _ => return Ok(None),
            }))
        })
    }

    /// Does an action; `None` if there is no such action.
    pub fn act(&self, action: &str, body: Value) -> Result<Option<Value>, AdminError> {
        let changes = body["dry"] != true;
        let done = crate::block_on(async {
            let cluster = &self.cluster();
            Ok::<_, AdminError>(Some(match action {
                "topic" => topics::create(cluster, read(body)?).await?,
                "change-topic" => topics::change(cluster, read(body)?).await?,
                "delete-topic" => topics::delete(cluster, read(body)?).await?,
                "group" => groups::create(cluster, read(body)?).await?,
                "change-group" => groups::change(cluster, read(body)?).await?,
                "delete-group" => groups::delete(cluster, read(body)?).await?,
                "offset" => groups::reset(cluster, read(body)?).await?,
                "skip" => groups::skip(cluster, read(body)?).await?,
                "send" => sending::send(cluster, read(body)?).await?,
                "send-again" => sending::again(cluster, read(body)?).await?,
                "dead-letters" => sending::dead_letters(cluster, read(body)?).await?,
                "mark-dead-letters" => sending::mark(cluster, read(body)?).await?,
                "access" => access::change(cluster, read(body)?).await?,
                "switch" => brokers::switch(cluster, read(body)?).await?,
                "raft" => brokers::change_members(cluster, read(body)?).await?,
                _ => return Ok(None),
            }))
        })?;
        if changes && done.is_some() {
            self.watches.hurry();
        }
        Ok(done)
    }
}

/// Returns the first broker that accepts the account, all brokers, and the configuration of that first one.
/// Asks all brokers at once, so that it does not wait for a silent one.
async fn accepted(
    cluster: &ClusterClient,
) -> Result<(String, Vec<String>, BTreeMap<String, String>), AdminError> {
    let info = cluster.info().await?;
    let addrs = info.broker_addr_table.values().flat_map(|broker| broker.broker_addrs.values());
    let mut asked: FuturesUnordered<_> =
        addrs.clone().map(async |addr| (addr, cluster.broker_config(addr).await)).collect();
    let mut failed = AdminError::other("no broker is registered that could be asked");
    while let Some((addr, answer)) = asked.next().await {
        match answer {
            Ok(config) => return Ok((addr.clone(), addrs.cloned().collect(), config)),
            Err(failure) if !failed.is_denied() => failed = failure,
            Err(_) => {}
        }
    }
    Err(failed)
}

fn read<T: DeserializeOwned>(body: Value) -> Result<T, AdminError> {
    serde_json::from_value(body)
        .map_err(|cause| AdminError::other(format!("wrong request: {cause}")))
}

/// Each broker name with one address: the master's if there is one.
fn leading(info: &ClusterInfo) -> Vec<(&str, &str)> {
    let brokers = info.broker_addr_table.iter();
    brokers.filter_map(|(name, broker)| Some((&**name, route::any_addr(broker)?))).collect()
}

#[derive(Deserialize)]
struct DeleteRequest {
    name: String,
    /// The name again, as the visitor typed it.
    typed: String,
}

impl DeleteRequest {
    fn confirmed(&self) -> Result<&str, AdminError> {
        if self.name == self.typed {
            Ok(&self.name)
        } else {
            Err(AdminError::other(format!("nothing was deleted: type {}", self.name)))
        }
    }
}

fn changed_meanwhile(name: &str) -> AdminError {
    AdminError::other(format!(
        "nothing was done, because {name} has changed since you looked at it"
    ))
}
