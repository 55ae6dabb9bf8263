//! An entry in the key-value configuration of the name servers.
//!
//! Brokers of one replica set keep a fact there if they need it while they cannot reach each other.
//! Name servers save these entries on their disks. RocketMQ's name servers do that, too.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use skua_config::BrokerConfig;
use skua_protocol::names::SKUA_NAMESPACE;
use skua_protocol::request::{GetKvConfig, PutKvConfig};
use skua_protocol::sync::lock;
use skua_protocol::{Command, ResponseCode};

use crate::name_servers::NameServers;
use crate::runtime::{RpcClient, Runtime};

/// The time limit of one answer, in milliseconds.
const RPC_TIMEOUT_MS: u64 = 1_000;
/// The pause after a name server has not saved a value.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The answers of all name servers for one entry.
pub(crate) struct KvLookupResult {
    /// The values of those that have the entry. For a silent name server, its last answer counts until
    /// another one changes its value.
    pub values: Vec<String>,
    /// There are name servers, and none has answered this time.
    pub is_silent: bool,
}

/// All clones share what the name servers have answered.
#[derive(Clone)]
pub(crate) struct NameServerEntry {
    client: RpcClient,
    namesrvs: NameServers,
    key: String,
    state: Arc<Mutex<KvEntryState>>,
}

#[derive(Default)]
struct KvEntryState {
    /// The name servers whose last answer had the entry, with its value.
    values: BTreeMap<String, String>,
    has_warned: bool,
}

impl NameServerEntry {
    /// The entry `KIND/CLUSTER/BROKER_NAME`.
    pub(crate) fn new(
        kind: &str,
        client: RpcClient,
        namesrvs: NameServers,
        names: &BrokerConfig,
    ) -> Self {
        let key = format!("{kind}/{}/{}", names.broker_cluster_name, names.broker_name);
        Self { client, namesrvs, key, state: Arc::default() }
    }

    /// Asks all name servers.
    pub(crate) async fn read(&self) -> KvLookupResult {
        let namesrvs = self.namesrvs.now();
        let answers = join_all(namesrvs.iter().map(|namesrv| self.value_at(namesrv))).await;
        let is_silent = self.namesrvs.is_configured() && answers.iter().all(Option::is_none);
        let values = &mut lock(&self.state).values;
        // A master writes to all name servers, so a changed value is newer than those of the silent ones.
        let is_changed = |(namesrv, answer): (&String, &Option<Option<String>>)| matches!((values.get(namesrv), answer), (Some(old), Some(Some(new))) if old != new);
        if namesrvs.iter().zip(&answers).any(is_changed) {
            values.clear();
        }
        let known = |(namesrv, answer): (String, Option<Option<String>>)| {
            let value = answer.unwrap_or_else(|| values.remove(&namesrv))?;
            Some((namesrv, value))
        };
        *values = namesrvs.into_iter().zip(answers).filter_map(known).collect();
        KvLookupResult { values: values.values().cloned().collect(), is_silent }
    }

    /// The value at one name server. The outer `None` means that it is silent or busy.
    pub(crate) async fn value_at(&self, namesrv: &str) -> Option<Option<String>> {
        let asked = GetKvConfig { namespace: SKUA_NAMESPACE.into(), key: self.key.as_str().into() };
        let answer =
            self.client.call(namesrv, Command::request(&asked), RPC_TIMEOUT_MS).await.ok()?;
        let is_busy = answer.code == ResponseCode::SystemBusy as i32;
        (!is_busy).then(|| answer.fields.get("value").map(str::to_owned))
    }

    /// Saves the value at one name server. Returns false after a failure, and logs the first one.
    pub(crate) async fn put(&self, namesrv: &str, value: &str) -> bool {
        let (namespace, key) = (SKUA_NAMESPACE.into(), self.key.as_str().into());
        let put = PutKvConfig { namespace, key, value: value.into() };
        let Err(error) = self.client.request(namesrv, &put, RPC_TIMEOUT_MS).await else {
            return true;
        };
        if !std::mem::replace(&mut lock(&self.state).has_warned, true) {
            skua_coverage::warn!(
                %error,
                key = self.key,
                "a name server has not saved an entry of this master; check its kvConfigPath"
            );
        }
        false
    }

    /// Saves the value at each name server that has another one, and again when a name server may have
    /// lost it. Never ends.
    pub(crate) async fn keep(&self, runtime: &Runtime, value: &str) {
        let put = |namesrv: String| async move {
            let Some(old) = self.value_at(&namesrv).await else { return false };
            old.as_deref() == Some(value) || self.put(&namesrv, value).await
        };
        let mut resets = self.namesrvs.resets.subscribe();
        loop {
            if join_all(self.namesrvs.now().into_iter().map(put)).await.contains(&false) {
                runtime.timeout(RETRY_DELAY, resets.changed()).await.ok();
            } else {
                resets.changed().await.ok();
            }
        }
    }

    /// The command that removes the entry.
    pub(crate) fn how_to_remove(&self) -> String {
        let namesrvs = self.namesrvs.now().join(";");
        format!("mqadmin deleteKvConfig -n '{namesrvs}' -s {SKUA_NAMESPACE} -k {}", self.key)
    }
}
