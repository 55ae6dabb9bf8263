//! The table of topics, brokers and their addresses (Java: `RouteInfoManager`).
//!
//! A broker name has members by broker id, and each member has the time of its last sign of life. A
//! topic has one row for each broker name that serves it. A row is removed together with its
//! broker. The code here only changes the table: it gets the time as an argument, and returns the
//! requests to send and the connections to close.

mod cache;
mod estimate;
mod growth;
mod register;
mod remove;
mod view;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use skua_protocol::body::{DataVersion, PERM_READ, PERM_WRITE, TopicQueueMappingInfo};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::NotifyMinBrokerIdChange;
use skua_protocol::service::Peer;
use skua_protocol::{Millis, QueueCount};

use crate::memory::{MemoryQuota, ResponseSizeLimit};
use cache::RouteCache;

pub(crate) use register::RegisterError;
pub(crate) use register::{RegisterResult, Registration};
pub(crate) use remove::RemovedMember;
pub(crate) use view::ClientNetwork;
pub(crate) use view::{UnitTopics, ZoneFilter};

/// Milliseconds after which a silent broker is removed, if it has not set another time.
pub(crate) const BROKER_TIMEOUT_MS: i64 = 120_000;

/// The most displaced members that are kept for one broker name. The oldest is forgotten first.
const DISPLACED_BROKERS_MAX: usize = 8;

/// A notice for the members of a broker whose smallest broker id has changed.
pub(crate) struct MinBrokerIdChange {
    pub header: NotifyMinBrokerIdChange,
    /// Addresses of the members to tell.
    pub tell: Vec<String>,
}

/// Topics, their routes, and brokers. The lock of the name server protects the table.
pub(crate) struct RouteTable {
    /// A hash map, because every route query searches it. Lists are sorted when they are requested.
    topics: HashMap<Arc<str>, TopicRoute>,
    brokers: BTreeMap<Arc<str>, Broker>,
    /// Counts `topics` and `brokers`, by the estimates in [`estimate`].
    account: MemoryQuota,
    cache: RouteCache,
    answer_limit: ResponseSizeLimit,
}

struct Broker {
    cluster: String,
    zone_name: Option<String>,
    enable_acting_master: bool,
    /// By broker id; never empty.
    members: BTreeMap<i64, BrokerReplica>,
    /// Brokers that are still connected, but whose broker id another address holds. Routes do not
    /// show them. They are kept so that `skua doctor` can find two brokers with one id.
    displaced: Vec<(i64, BrokerReplica)>,
    /// Topics that have a row for this broker. Only they are searched when the broker leaves.
    topics: HashSet<Arc<str>>,
}

pub(crate) struct BrokerReplica {
    pub addr: String,
    external_addr: Option<String>,
    ha_server_addr: String,
    filter_servers: Vec<String>,
    data_version: DataVersion,
    pub timeout_ms: i64,
    last_seen: Millis,
    /// The connection of the last registration.
    pub peer: Arc<dyn Peer>,
    /// The estimate of its memory.
    bytes: usize,
}

struct TopicRoute {
    /// Sorted by broker name; never empty.
    rows: Vec<QueueDataRow>,
}

struct QueueDataRow {
    broker: Arc<str>,
    read_queue_nums: QueueCount,
    write_queue_nums: QueueCount,
    perm: i32,
    topic_sys_flag: i32,
    /// The part of a static topic that lies on this broker.
    mapping: Option<Box<TopicQueueMappingInfo>>,
}

impl Broker {
    fn min_id(&self) -> Option<i64> {
        self.members.keys().next().copied()
    }

    fn displace(&mut self, id: i64, member: BrokerReplica) {
        if self.displaced.len() == DISPLACED_BROKERS_MAX {
            self.displaced.remove(0);
        }
        self.displaced.push((id, member));
    }

    /// Java: `isNoMasterExists`.
    fn has_no_master(&self) -> bool {
        self.min_id().is_none_or(|id| id > MASTER_ID)
    }
}

impl BrokerReplica {
    pub(crate) fn expires_at(&self) -> Millis {
        self.last_seen.plus(self.timeout_ms)
    }
}

impl TopicRoute {
    fn find(&self, broker: &str) -> Result<usize, usize> {
        self.rows.binary_search_by(|row| row.broker.as_ref().cmp(broker))
    }

    fn row_mut(&mut self, broker: &str) -> Option<&mut QueueDataRow> {
        let at = self.find(broker).ok()?;
        Some(&mut self.rows[at])
    }
}

/// A change of the write permission by [`RouteTable::set_write_perm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WritePerm {
    Wipe,
    /// Java: sets read and write permission, and clears all other bits.
    Add,
}

impl RouteTable {
    pub(crate) fn new(budget: MemoryBudget) -> Self {
        Self {
            topics: HashMap::new(),
            brokers: BTreeMap::new(),
            account: MemoryQuota::new("routes", budget.routes()),
            cache: RouteCache::new(budget.route_cache()),
            answer_limit: ResponseSizeLimit(budget.name_server_answer()),
        }
    }

    /// The memory of the table and of its cache.
    pub(crate) fn accounts(&self) -> [MemoryQuota; 2] {
        [self.account, self.cache.account]
    }

    /// Makes every encoded route outdated, because data outside the table that routes contain has
    /// changed.
    pub(crate) fn invalidate(&mut self) {
        self.cache.clear();
    }

    /// Records a sign of life. Returns false if the broker is not in the table and must register
    /// again.
    pub(crate) fn refresh(&mut self, cluster: &str, name: &str, addr: &str, now: Millis) -> bool {
        let Some(broker) = self.brokers.get_mut(name).filter(|b| b.cluster == cluster) else {
            return false;
        };
        if let Some((_, member)) = broker.displaced.iter_mut().find(|(_, m)| m.addr == addr) {
            member.last_seen = now;
        }
        let Some(member) = broker.members.values_mut().find(|m| m.addr == addr) else {
            return false;
        };
        member.last_seen = now;
        true
    }

    /// Returns the data version of the broker's last registration.
    pub(crate) fn data_version(
        &self,
        cluster: &str,
        name: &str,
        addr: &str,
    ) -> Option<&DataVersion> {
        let broker = self.brokers.get(name).filter(|b| b.cluster == cluster)?;
        broker.members.values().find(|m| m.addr == addr).map(|m| &m.data_version)
    }

    /// Changes the write permission of all topics of the broker, until it registers a newer data
    /// version. Returns the number of its topics.
    pub(crate) fn set_write_perm(&mut self, broker: &str, change: WritePerm) -> usize {
        self.cache.clear();
        let mut count = 0;
        for topic in self.topics.values_mut() {
            let Some(row) = topic.row_mut(broker) else { continue };
            row.perm = match change {
                WritePerm::Wipe => row.perm & !PERM_WRITE,
                WritePerm::Add => PERM_READ | PERM_WRITE,
            };
            count += 1;
        }
        count
    }
}
