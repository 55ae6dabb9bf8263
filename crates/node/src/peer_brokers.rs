//! Calls the other brokers of the cluster. Finds their addresses at the name servers.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skua_protocol::body::BrokerMemberGroupResponse;
use skua_protocol::request::GetBrokerMemberGroup;
use skua_protocol::sync::lock;
use skua_protocol::{Command, json};

use crate::name_servers::NameServers;
use crate::runtime::{Instant, RpcClient, Runtime};

/// How long a broker's address is used before the name servers are asked again.
const ADDRESS_TTL: Duration = Duration::from_secs(30);
/// Maximum number of addresses that are remembered. Beyond this, all are forgotten.
const CACHED_ADDRESSES_MAX: usize = 1024;

pub(crate) struct PeerBrokerClient {
    runtime: Runtime,
    client: RpcClient,
    namesrvs: NameServers,
    cluster: String,
    addrs: Mutex<HashMap<String, (String, Instant)>>,
}

impl PeerBrokerClient {
    pub(crate) fn new(
        runtime: Runtime,
        client: RpcClient,
        namesrvs: NameServers,
        cluster: String,
    ) -> Arc<Self> {
        Arc::new(Self { runtime, client, namesrvs, cluster, addrs: Mutex::default() })
    }

    /// Calls a broker by its name. Returns its answer, or why there is none.
    pub(crate) async fn call(
        &self,
        name: &str,
        request: Command,
        timeout_ms: u64,
    ) -> Result<Command, String> {
        let addr = self.find(name, timeout_ms).await?;
        let answer = self.client.call(&addr, request, timeout_ms).await;
        answer.map_err(|error| {
            self.addrs().remove(name);
            error.to_string()
        })
    }

    fn addrs(&self) -> std::sync::MutexGuard<'_, HashMap<String, (String, Instant)>> {
        lock(&self.addrs)
    }

    async fn find(&self, name: &str, timeout_ms: u64) -> Result<String, String> {
        let runtime = &self.runtime;
        let believed = self.addrs().get(name).cloned();
        if let Some((addr, _)) = believed.filter(|(_, since)| runtime.elapsed(*since) < ADDRESS_TTL)
        {
            return Ok(addr);
        }
        let mut why = "there is no name server".to_owned();
        for namesrv in &self.namesrvs.now() {
            let members =
                match members_at(&self.client, namesrv, &self.cluster, name, timeout_ms).await {
                    Ok(members) => members,
                    Err(error) => {
                        why = error.to_string();
                        continue;
                    }
                };
            // The master, or the broker that acts for it.
            if let Some(addr) = members.into_values().next() {
                let mut addrs = self.addrs();
                if addrs.len() >= CACHED_ADDRESSES_MAX {
                    addrs.clear();
                }
                addrs.insert(name.to_owned(), (addr.clone(), runtime.instant()));
                return Ok(addr);
            }
            why = format!("name server {namesrv} does not know it");
        }
        Err(why)
    }
}

/// The ids and addresses of the brokers of one name, as one name server knows them.
pub(crate) async fn members_at(
    client: &RpcClient,
    namesrv: &str,
    cluster: &str,
    name: &str,
    timeout_ms: u64,
) -> anyhow::Result<BTreeMap<i64, String>> {
    let asked = GetBrokerMemberGroup { cluster_name: cluster.into(), broker_name: name.into() };
    let ((), body) = client.request_with_body(namesrv, &asked, "", timeout_ms).await?;
    Ok(json::from_slice::<BrokerMemberGroupResponse>(&body)?.broker_member_group.broker_addrs)
}
