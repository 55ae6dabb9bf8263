//! The name servers of a broker or proxy: a fixed list, all addresses of DNS names, or the list of an
//! HTTP address server.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use skua_config::{BrokerConfig, ProxyConfig, addresses};
use tokio::sync::watch;

use crate::runtime::Runtime;

/// The time limit for one search.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of name servers that a search can find. Each one costs a task and a connection.
const NAME_SERVERS_MAX: usize = 64;

/// The current list. The search for changes ends when the last clone is dropped.
#[derive(Clone)]
pub struct NameServers {
    list: watch::Receiver<Vec<String>>,
    is_configured: bool,
    /// Changes when a name server may be new, or may have lost its entries.
    pub(crate) resets: watch::Sender<()>,
}

impl NameServers {
    /// Returns after the first search, also if it has failed.
    pub(crate) async fn start(runtime: &Runtime, config: &BrokerConfig) -> anyhow::Result<Self> {
        let listed: Vec<_> = addresses::split(&config.namesrv_addr).map(str::to_owned).collect();
        let source = DiscoverySource::of(config, &listed)?;
        let is_configured = source.is_some() || !listed.is_empty();
        if !is_configured {
            skua_coverage::warn!(
                "clients cannot find this broker, because it has no name server: use -n HOST:9876, \
                 the key namesrvAddr or the variable NAMESRV_ADDR"
            );
        }
        let (sender, list) = watch::channel(listed);
        if let Some(source) = source {
            let period = Duration::from_millis(config.fetch_namesrv_addr_interval.unsigned_abs());
            let mut search = NameServerDiscovery { source, list: sender, has_failed: false };
            search.once(runtime).await;
            let own = runtime.clone();
            runtime.detach(async move {
                while !search.list.is_closed() {
                    own.sleep(period).await;
                    search.once(&own).await;
                }
            });
        }
        Ok(Self { list, is_configured, resets: watch::Sender::new(()) })
    }

    /// Searches like a broker, with the keys of a proxy.
    pub async fn of_proxy(runtime: &Runtime, config: &ProxyConfig) -> anyhow::Result<Self> {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let by_address_server = !config.namesrv_domain.is_empty();
        ensure!(
            by_address_server || addresses::split(&config.namesrv_addr).next().is_some(),
            "a proxy needs the addresses of name servers: -n HOST:9876, namesrvAddr or namesrvDomain \
             in rmq-proxy.json, or the variable NAMESRV_ADDR"
        );
        let config = BrokerConfig {
            namesrv_addr: config.namesrv_addr.clone(),
            by_dns_lookup: config.by_dns_lookup,
            fetch_namesrv_addr_interval: config.fetch_namesrv_addr_interval,
            by_address_server,
            address_server_domain: given(&config.namesrv_domain),
            address_server_sub_group: given(&config.namesrv_domain_subgroup),
            ..BrokerConfig::default()
        };
        Self::start(runtime, &config).await
    }

    pub fn now(&self) -> Vec<String> {
        self.list.borrow().clone()
    }

    /// True if the broker should have name servers, even if it has found none yet.
    pub(crate) fn is_configured(&self) -> bool {
        self.is_configured
    }

    /// Waits until the list changes.
    pub(crate) async fn changed(&mut self) {
        if self.list.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

enum DiscoverySource {
    /// Each name, with the addresses that it had last.
    Dns(Vec<(String, Vec<String>)>),
    AddressServer {
        addr: String,
        path: String,
    },
}

impl DiscoverySource {
    /// `None` for a fixed list. As in RocketMQ, `namesrvAddr` wins over the address server.
    fn of(config: &BrokerConfig, listed: &[String]) -> anyhow::Result<Option<Self>> {
        if !listed.is_empty() {
            if config.by_address_server {
                skua_coverage::warn!("the address server is not asked, because namesrvAddr is set");
            }
            let names = listed.iter().map(|name| (name.clone(), vec![name.clone()]));
            return Ok(config.by_dns_lookup.then(|| Self::Dns(names.collect())));
        }
        if !config.by_address_server {
            return Ok(None);
        }
        // RocketMQ has a default, but that domain belongs to somebody else.
        let domain = config.address_server_domain.as_deref().filter(|domain| !domain.is_empty());
        let domain =
            domain.context("fetchNamesrvAddrByAddressServer=true needs rmqAddressServerDomain")?;
        let addr = if domain.contains(':') { domain.to_owned() } else { format!("{domain}:8080") };
        ensure!(
            addresses::is_valid(&addr),
            "the address server {domain} is neither a host nor host:port"
        );
        let group = config.address_server_sub_group.as_deref().unwrap_or("nsaddr");
        Ok(Some(Self::AddressServer { addr, path: format!("/rocketmq/{group}") }))
    }

    async fn find(&mut self, runtime: &Runtime) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Dns(names) => {
                let found = join_all(names.iter().map(|(name, _)| resolve(runtime, name))).await;
                for ((_, last), found) in names.iter_mut().zip(found) {
                    // A failure of DNS must not take the broker from name servers that work.
                    if !found.is_empty() {
                        *last = found;
                    }
                }
                Ok(names.iter().flat_map(|(_, last)| last.clone()).collect())
            }
            Self::AddressServer { addr, path } => {
                let page = runtime.network().http_get(addr, path, DISCOVERY_TIMEOUT).await;
                let page = page.with_context(|| format!("http://{addr}{path} does not answer"))?;
                let line = page.trim().lines().next().unwrap_or_default();
                let found: Vec<_> =
                    addresses::split(line).take(NAME_SERVERS_MAX).map(str::to_owned).collect();
                let is_list =
                    !found.is_empty() && found.iter().all(|addr| addresses::is_valid(addr));
                ensure!(is_list, "the answer of http://{addr}{path} is not host:port;host:port");
                Ok(found)
            }
        }
    }
}

/// The addresses of a name. If it has IPv4 addresses, its IPv6 addresses are left out, because they
/// belong to the same servers.
pub(crate) async fn resolve(runtime: &Runtime, name: &str) -> Vec<String> {
    let Ok(Ok(found)) = runtime.timeout(DISCOVERY_TIMEOUT, runtime.network().lookup(name)).await
    else {
        return Vec::new();
    };
    let (v4, v6): (Vec<_>, Vec<_>) = found.into_iter().partition(SocketAddr::is_ipv4);
    let found = if v4.is_empty() { v6 } else { v4 };
    found.iter().take(NAME_SERVERS_MAX).map(SocketAddr::to_string).collect()
}

struct NameServerDiscovery {
    source: DiscoverySource,
    list: watch::Sender<Vec<String>>,
    has_failed: bool,
}

impl NameServerDiscovery {
    async fn once(&mut self, runtime: &Runtime) {
        let found = self.source.find(runtime).await;
        let had_failed = std::mem::replace(&mut self.has_failed, found.is_err());
        match found {
            Ok(mut found) => {
                found.sort();
                found.dedup();
                if found != *self.list.borrow() {
                    tracing::info!(addresses = found.join(";"), "name servers found");
                    self.list.send_replace(found);
                }
            }
            Err(_) if had_failed => {}
            Err(cause) => skua_coverage::warn!(%cause, "the list of name servers stays as it is"),
        }
    }
}
