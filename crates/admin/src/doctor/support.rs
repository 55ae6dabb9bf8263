//! The settings, the state and the metrics of all servers, for `skua support-bundle`.

use std::collections::BTreeMap;
use std::time::Duration;

use skua_config::{HIDDEN, is_secret, properties};
use skua_protocol::request::GetNamesrvConfig;

use super::facts::Answer;
use super::gather::{get, http_addr};
use crate::client::{self, Cluster, split_addresses};
use crate::failure::Failure;

/// The name of a file, with its content or the reason why it is missing.
pub type File = (String, Result<String, Failure>);

/// Keys and values as a properties file, with all secrets hidden.
pub fn without_secrets(pairs: BTreeMap<String, String>) -> String {
    properties::write(pairs.iter().map(|(key, value)| {
        let hides = !value.is_empty() && (is_secret(key) || is_secret(value));
        (key.as_str(), if hides { HIDDEN } else { value })
    }))
}

/// One part of a path. A name from a server must not lead out of the archive's folder.
pub fn file_name(text: &str) -> String {
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    text.replace(|letter| !is_safe(letter), "_")
}

pub async fn files(name_servers: &str, timeout: Duration) -> Vec<File> {
    let cluster = &Cluster::new(split_addresses(name_servers), timeout);
    let mut files = client::all(split_addresses(name_servers).into_iter().map(|addr| async move {
        let answer = cluster.namesrv_at(&addr, &GetNamesrvConfig {}, Vec::new()).await;
        let name = format!("name-servers/{}.conf", file_name(&addr));
        (name, answer.map(|answer| without_secrets(answer.properties())))
    }))
    .await;
    match cluster.info().await {
        Ok(info) => {
            let asked = info.broker_addr_table.iter().flat_map(|(name, of)| {
                let folder = move |id| format!("brokers/{}-{id}", file_name(name));
                of.broker_addrs.iter().map(move |(id, addr)| broker(cluster, folder(id), addr))
            });
            files.extend(client::all(asked).await.into_iter().flatten());
        }
        Err(failure) => files.push(("brokers".to_owned(), Err(failure))),
    }
    files
}

async fn broker(cluster: &Cluster, folder: String, addr: &str) -> Vec<File> {
    let answer = match cluster.broker_config(addr).await {
        Ok(config) => Answer { config, ..Answer::default() },
        Err(failure) => return vec![(folder, Err(failure))],
    };
    let metrics = match http_addr(addr, &answer) {
        Some(http) => {
            let page = get(&http, "/metrics", cluster.timeout()).await;
            page.ok_or_else(|| Failure::other(format!("no answer from {http}")))
        }
        None => Err(Failure::other("the broker has no httpPort")),
    };
    vec![
        (format!("{folder}/settings.conf"), Ok(without_secrets(answer.config))),
        (format!("{folder}/status.txt"), cluster.runtime(addr).await.map(without_secrets)),
        (format!("{folder}/metrics.txt"), metrics),
    ]
}
