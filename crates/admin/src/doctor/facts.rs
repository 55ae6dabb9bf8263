//! The facts about a cluster that the rules check.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skua_protocol::Millis;
use skua_protocol::body::{HaRuntimeInfo, RaftStatus, ReplicasInfo};

#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub name_servers: Vec<NameServer>,
    pub brokers: Vec<Broker>,
    /// The brokers of [`Seen::displaced`] that are not in `brokers`.
    pub displaced: Vec<Broker>,
    pub controllers: Vec<Controllers>,
    pub files: Vec<ConfigFile>,
}

/// The controllers that brokers name in `controllerAddr`.
#[derive(Clone, Debug, Default)]
pub struct Controllers {
    /// The value of that key.
    pub listed: String,
    pub broker_names: BTreeSet<String>,
    /// The addresses that did not answer, with the causes.
    pub silent: Vec<(String, String)>,
    /// The size of the controllers' group; 0 if none has answered.
    pub members: usize,
    pub allows_unclean: bool,
    /// The brokers check users, but a controller obeys requests without a signature.
    pub is_open: bool,
    /// The replicas by broker name; `None` if no leader has answered.
    pub sets: Option<BTreeMap<String, ReplicasInfo>>,
}

/// A name server of option `-n`.
#[derive(Clone, Debug)]
pub struct NameServer {
    pub addr: String,
    /// The table of the name server, or the reason why it did not answer.
    pub seen: Result<Seen, String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    /// The address of each broker, as clients get it.
    pub brokers: BTreeMap<BrokerKey, String>,
    /// Connected brokers whose id another address has taken. Only Skua's name servers tell this.
    pub displaced: BTreeSet<(BrokerKey, String)>,
    pub topics: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerKey {
    pub cluster: String,
    pub name: String,
    pub id: i64,
}

impl std::fmt::Display for BrokerKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.name, self.id)
    }
}

/// A broker at an address that clients get from a name server.
#[derive(Clone, Debug)]
pub struct Broker {
    pub key: BrokerKey,
    pub addr: String,
    /// The broker's answers, or why it did not answer.
    pub answer: Result<Answer, String>,
}

impl Broker {
    pub fn is_master(&self) -> bool {
        self.key.id == 0
    }
}

/// The answers of a broker. Missing ones are empty.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// The time of this machine at half of the wait for `runtime`.
    pub asked_at: Millis,
    pub runtime: BTreeMap<String, String>,
    pub config: BTreeMap<String, String>,
    pub ha: Option<HaRuntimeInfo>,
    /// The group that elects its master, as this member sees it. Only Skua tells this.
    pub raft: Option<RaftStatus>,
    /// Topics without system topics.
    pub topics: BTreeSet<String>,
    pub groups: Vec<Group>,
    /// Users and access rules, each as a text. `None` without access control, or without the right to
    /// see them.
    pub access: Option<BTreeSet<String>>,
    /// A second measurement of the end of the log, and the time since the first one.
    pub later: Option<(Duration, u64)>,
    /// Metrics by name. A metric with several label sets has several values.
    pub metrics: BTreeMap<String, Vec<f64>>,
    /// The reasons that `/ready` gives if the broker is not ready.
    pub not_ready: Vec<String>,
}

impl Answer {
    pub fn number(&self, key: &str) -> Option<f64> {
        self.runtime.get(key)?.trim().parse().ok()
    }

    pub fn setting(&self, key: &str) -> Option<&str> {
        self.config.get(key).map(String::as_str)
    }

    pub fn metric(&self, name: &str) -> Option<f64> {
        self.metrics.get(name)?.first().copied()
    }

    /// True if the broker says that it has this name and id now.
    pub fn claims(&self, key: &BrokerKey) -> bool {
        let is_configured = self.setting("brokerId") == Some(&key.id.to_string());
        // An elected master may have another id in its settings.
        let has_id = match &self.ha {
            Some(ha) if ha.master => key.id == 0,
            Some(_) => key.id != 0 && is_configured,
            None => is_configured,
        };
        has_id && self.setting("brokerName") == Some(&key.name)
    }

    /// True if the broker is in a group that elects its master.
    pub fn elects(&self) -> bool {
        self.setting("enableDLegerCommitLog").is_some_and(|on| on.eq_ignore_ascii_case("true"))
    }

    pub fn has_controller(&self) -> bool {
        self.setting("enableControllerMode").is_some_and(|on| on.eq_ignore_ascii_case("true"))
    }

    /// True for Skua, because Java's broker does not have the key `httpPort`.
    pub fn is_skua(&self) -> bool {
        self.config.contains_key("httpPort")
    }
}

/// A consumer group at one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub name: String,
    /// Messages of all queues that the group has not consumed yet.
    pub lag: i64,
    /// Connected consumers; `None` if they were not counted, because the group has no lag.
    pub consumers: Option<usize>,
}

/// A configuration file of option `-c`.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    pub path: String,
    pub content: Result<Vec<u8>, String>,
}
