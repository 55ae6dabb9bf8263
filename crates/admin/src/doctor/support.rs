//! The settings, the state and the metrics of all servers, for `skua support-bundle`.

use std::collections::BTreeMap;
use std::time::Duration;

use skua_cluster::client::{self, ClusterClient, split_addresses};
use skua_cluster::failure::AdminError;
use skua_cluster::survey::{BrokerSnapshot, SnapshotCollector, SnapshotScope, http_addr, http_get};
use skua_config::{REDACTED_TEXT, is_secret, properties};

/// The name of a file, with its content or the reason why it is missing.
pub type SupportFile = (String, Result<String, AdminError>);

/// Keys and values as a properties file, with all secrets hidden.
pub fn without_secrets(pairs: BTreeMap<String, String>) -> String {
    properties::write(pairs.iter().map(|(key, value)| {
        let hides = !value.is_empty() && (is_secret(key) || is_secret(value));
        (key.as_str(), if hides { REDACTED_TEXT } else { value })
    }))
}

/// One part of a path. A name from a server must not lead out of the archive's folder.
pub fn file_name(text: &str) -> String {
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    text.replace(|letter| !is_safe(letter), "_")
}

pub async fn files(name_servers: &str, timeout: Duration) -> Vec<SupportFile> {
    let cluster = &ClusterClient::new(split_addresses(name_servers), timeout);
    let mut files = client::all(split_addresses(name_servers).into_iter().map(|addr| async move {
        let answer = cluster.name_server_config(&addr).await;
        let name = format!("name-servers/{}.conf", file_name(&addr));
        (name, answer.map(without_secrets))
    }))
    .await;
    let brokers = SnapshotCollector::default()
        .take(cluster, SnapshotScope::Servers)
        .await
        .map(|taken| taken.brokers);
    match brokers
        .and_then(|all| if all.is_empty() { Err(AdminError::no_broker()) } else { Ok(all) })
    {
        Ok(brokers) => {
            let asked = brokers.into_iter().map(|one| broker(one, timeout));
            files.extend(client::all(asked).await.into_iter().flatten());
        }
        Err(failure) => files.push(("brokers".to_owned(), Err(failure))),
    }
    files
}

async fn broker(
    BrokerSnapshot { key, addr, answer }: BrokerSnapshot,
    timeout: Duration,
) -> Vec<SupportFile> {
    let folder = format!("brokers/{}-{}", file_name(&key.name), key.id);
    let answer = match answer {
        Ok(answer) => answer,
        Err(none) => return vec![(folder, Err(AdminError::other(none.cause)))],
    };
    // A snapshot keeps only a few metrics.
    let metrics = match http_addr(&addr, &answer) {
        Some(http) => {
            let page = http_get(&http, "/metrics", timeout).await;
            page.ok_or_else(|| AdminError::other(format!("no answer from {http}")))
        }
        None => Err(AdminError::other("the broker has no httpPort")),
    };
    let config = Some(answer.config).filter(|config| !config.is_empty()).map(without_secrets);
    let config = config.ok_or_else(|| AdminError::other("the broker does not tell its settings"));
    vec![
        (format!("{folder}/settings.conf"), config),
        (format!("{folder}/status.txt"), Ok(without_secrets(answer.runtime))),
        (format!("{folder}/metrics.txt"), metrics),
    ]
}
