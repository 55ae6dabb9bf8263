//! Records at the name servers that a master has had a slave.
//!
//! A master with an empty store cannot tell a new installation from a lost disk, and a name server
//! that has just started lists no slaves. So the fact is kept in the name servers' key-value
//! configuration, which they save on their disks. RocketMQ's name servers do that, too.
//!
//! The value is the master's `storePathRootDir`, so that another installation with the same names
//! does not count.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use skua_config::Settings;
use skua_protocol::names::SKUA_NAMESPACE;
use skua_protocol::request::{GetKvConfig, PutKvConfig};
use skua_protocol::sync::lock;
use skua_protocol::{Command, ResponseCode};

use crate::name_servers::NameServers;
use crate::runtime::{Client, Runtime};

/// The time limit of one answer, in milliseconds.
const CALL_MS: u64 = 1_000;
/// How often the entry is checked, because a name server may be new or may have lost its disk.
const AGAIN: Duration = Duration::from_secs(30);

/// The entry of one broker name.
#[derive(Clone)]
pub struct HadSlaves {
    client: Client,
    namesrvs: NameServers,
    key: String,
    root: String,
    /// The name servers whose last answer had the entry.
    seen_at: Arc<Mutex<BTreeSet<String>>>,
}

impl HadSlaves {
    pub fn new(client: Client, namesrvs: NameServers, settings: &Settings) -> Self {
        let names = &settings.broker;
        let key = format!("hadSlaves/{}/{}", names.broker_cluster_name, names.broker_name);
        let root = settings.store.store_path_root_dir.clone();
        Self { client, namesrvs, key, root, seen_at: Arc::default() }
    }

    /// Whether any name server has the entry. For one that is silent, its last answer counts.
    pub async fn is_recorded(&self) -> bool {
        let namesrvs = self.namesrvs.now();
        let answers = join_all(namesrvs.iter().map(|namesrv| self.is_at(namesrv))).await;
        let mut seen_at = lock(&self.seen_at);
        let has = |(namesrv, answer): (String, Option<bool>)| {
            answer.unwrap_or_else(|| seen_at.contains(&namesrv)).then_some(namesrv)
        };
        *seen_at = namesrvs.into_iter().zip(answers).filter_map(has).collect();
        !seen_at.is_empty()
    }

    /// Whether this name server has the entry; `None` if it does not answer.
    async fn is_at(&self, namesrv: &str) -> Option<bool> {
        let asked = GetKvConfig { namespace: SKUA_NAMESPACE.into(), key: self.key.as_str().into() };
        let answer = self.client.call(namesrv, Command::request(&asked), CALL_MS).await.ok()?;
        let is_missing = answer.code == ResponseCode::QueryNotFound as i32;
        let root = answer.fields.get("value").map(Path::new);
        (answer.code == 0 || is_missing).then(|| root == Some(Path::new(&self.root)))
    }

    /// Keeps the entry at all name servers. Never ends.
    pub async fn keep(self, runtime: Runtime) {
        let put = PutKvConfig {
            namespace: SKUA_NAMESPACE.into(),
            key: self.key.as_str().into(),
            value: self.root.as_str().into(),
        };
        let (own, put, mut has_warned) = (&self, &put, false);
        loop {
            let tell = |namesrv: String| async move {
                own.is_at(&namesrv).await.filter(|has| !has)?;
                own.client.request(&namesrv, put, CALL_MS).await.err()
            };
            let errors = join_all(self.namesrvs.now().into_iter().map(tell)).await;
            if let Some(error) = errors.into_iter().flatten().next().filter(|_| !has_warned) {
                has_warned = true;
                tracing::warn!(
                    %error,
                    "a name server has not saved that this master has a slave; check its kvConfigPath"
                );
            }
            runtime.sleep(AGAIN).await;
        }
    }

    /// The command that removes the entry.
    pub fn how_to_remove(&self) -> String {
        let namesrvs = self.namesrvs.now().join(";");
        format!("mqadmin deleteKvConfig -n '{namesrvs}' -s {SKUA_NAMESPACE} -k {}", self.key)
    }
}
