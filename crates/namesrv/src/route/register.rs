//! Registrations of brokers and their topics.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use skua_config::NamesrvConfig;
use skua_protocol::Millis;
use skua_protocol::body::{DataVersion, PERM_WRITE, QueueData, TopicConfig, TopicQueueMappingInfo};
use skua_protocol::request::{NotifyMinBrokerIdChange, RegisterBrokerResponse};
use skua_protocol::service::Peer;

use super::{
    BROKER_TIMEOUT_MS, Broker, BrokerReplica, MASTER_ID, MinBrokerIdChange, QueueDataRow,
    RouteTable, TopicRoute, estimate,
};
use crate::memory::{QuotaExceeded, text_bytes};

/// A broker's registration (request code 103): its header and body.
pub(crate) struct Registration {
    pub cluster: String,
    pub broker_name: String,
    pub broker_addr: String,
    /// The address for clients that ask at the external port.
    pub external_addr: Option<String>,
    pub broker_id: i64,
    pub ha_server_addr: String,
    pub zone_name: Option<String>,
    /// Milliseconds that the broker may be silent; `None` means [`BROKER_TIMEOUT_MS`].
    pub timeout_ms: Option<i64>,
    /// `None` for brokers older than 5.0. Their slaves never register topics.
    pub enable_acting_master: Option<bool>,
    pub data_version: DataVersion,
    pub topics: BTreeMap<String, TopicConfig>,
    pub mappings: BTreeMap<String, TopicQueueMappingInfo>,
    /// Whether `topics` has all topics of a master. RocketMQ does not say that.
    pub is_complete: Option<bool>,
    pub filter_servers: Vec<String>,
    pub peer: Arc<dyn Peer>,
}

impl Registration {
    fn member(&self, now: Millis) -> BrokerReplica {
        BrokerReplica {
            addr: self.broker_addr.clone(),
            external_addr: self.external_addr.clone(),
            ha_server_addr: self.ha_server_addr.clone(),
            filter_servers: self.filter_servers.clone(),
            data_version: self.data_version,
            timeout_ms: self.timeout_ms.unwrap_or(BROKER_TIMEOUT_MS),
            last_seen: now,
            peer: self.peer.clone(),
            bytes: self.member_bytes(),
        }
    }

    pub(super) fn member_bytes(&self) -> usize {
        estimate::of_member(&self.broker_addr, &self.ha_server_addr, &self.filter_servers)
            + self.external_addr.as_deref().map_or(0, text_bytes)
    }

    /// True if the broker's topics that this registration does not list are deleted. Java: if a broker
    /// has static topics, its list need not contain all topics.
    pub(super) fn deletes_unlisted(&self, rules: &NamesrvConfig) -> bool {
        self.is_complete
            .unwrap_or(rules.delete_topic_with_broker_registration && self.mappings.is_empty())
    }

    /// Only the master registers topics. From 5.0 on, the smallest slave does so if there is no
    /// master. `broker` is the entry of this broker name before the registration.
    pub(super) fn has_say_on_topics(&self, broker: Option<&Broker>) -> bool {
        let mut smaller = broker.into_iter().flat_map(|it| it.members.range(..self.broker_id));
        self.broker_id == MASTER_ID
            || self.enable_acting_master.is_some()
                && smaller.all(|(_, member)| member.addr == self.broker_addr)
    }
}

/// The result of an accepted or ignored registration.
pub(crate) enum RegisterResult {
    Accepted {
        /// True if the address was unknown before.
        new: bool,
        /// The address of a connected broker that has lost this id without a change of roles.
        duplicate: Option<String>,
        notice: Option<MinBrokerIdChange>,
    },
    /// Another address has registered the same broker id with a newer state version, so this
    /// registration is ignored. Java answers with success, without the address of a master.
    Outdated { holder: String },
}

/// Why a registration of a broker or a topic has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RegisterError {
    /// The broker must register again with all its topics.
    #[error(
        "broker {broker_name} id {broker_id} is not registered, so it cannot register the one topic {topic}"
    )]
    OneTopic { broker_name: String, broker_id: i64, topic: String },
    #[error("topic {topic} names the unknown broker {broker_name}")]
    UnknownBroker { topic: String, broker_name: String },
    #[error(transparent)]
    Full(#[from] QuotaExceeded),
}

impl RouteTable {
    pub(crate) fn register(
        &mut self,
        registration: Registration,
        rules: &NamesrvConfig,
        now: Millis,
    ) -> Result<RegisterResult, RegisterError> {
        let broker = self.brokers.get(registration.broker_name.as_str());
        let holder = match broker.and_then(|broker| broker.members.get(&registration.broker_id)) {
            // A broker sends a single topic when only that topic has changed. For an unknown
            // broker, that would become its whole list.
            None if registration.topics.len() == 1 => {
                return Err(RegisterError::OneTopic {
                    broker_name: registration.broker_name,
                    broker_id: registration.broker_id,
                    topic: registration.topics.into_keys().next().unwrap_or_default(),
                });
            }
            Some(holder)
                if holder.addr != registration.broker_addr
                    && holder.data_version.state_version
                        > registration.data_version.state_version =>
            {
                Some(holder.addr.clone())
            }
            _ => None,
        };
        let growth = self.growth(&registration, holder.is_some(), rules);
        if let Err(full) = self.account.admit(growth, now) {
            // A broker that cannot add topics still lives, and must keep the routes that it has.
            let Registration { cluster, broker_name, broker_addr, .. } = &registration;
            self.refresh(cluster, broker_name, broker_addr, now);
            return Err(full.into());
        }
        let admitted = self.account.used() + growth;
        let registered = match holder {
            Some(holder) => {
                self.displace_outdated(&registration, now);
                RegisterResult::Outdated { holder }
            }
            None => self.accept(registration, rules, now),
        };
        debug_assert!(self.account.used() <= admitted, "the growth was underestimated");
        Ok(registered)
    }

    /// The answer to an accepted registration. A slave gets the addresses of its master.
    pub(crate) fn registration_response(&self, name: &str, id: i64) -> RegisterBrokerResponse {
        let broker = self.brokers.get(name).filter(|_| id != MASTER_ID);
        let master = broker.and_then(|broker| broker.members.get(&MASTER_ID));
        RegisterBrokerResponse {
            master_addr: master.map(|master| master.addr.as_str().into()),
            ha_server_addr: master.map(|master| master.ha_server_addr.as_str().into()),
        }
    }

    /// An equal part of the free memory for each broker name, because all can grow at the same time.
    pub(crate) fn free_memory_per_broker(&self) -> usize {
        self.account.limit().saturating_sub(self.account.used()) / self.brokers.len().max(1)
    }

    /// Removes the rows of this address. It has lost its old broker id and may not have the new
    /// one.
    fn displace_outdated(&mut self, registration: &Registration, now: Millis) {
        if let Some(broker) = self.brokers.get_mut(registration.broker_name.as_str()) {
            let before = broker.bytes(&registration.broker_name);
            broker.members.retain(|_, member| member.addr != registration.broker_addr);
            broker.displaced.retain(|(_, member)| member.addr != registration.broker_addr);
            broker.displace(registration.broker_id, registration.member(now));
            self.account.replace(before, broker.bytes(&registration.broker_name));
            self.cache.clear();
        }
    }

    fn accept(
        &mut self,
        registration: Registration,
        rules: &NamesrvConfig,
        now: Millis,
    ) -> RegisterResult {
        let Registration { broker_id, enable_acting_master, data_version, .. } = registration;
        let member = registration.member(now);
        let acting = enable_acting_master.unwrap_or(false);
        let old = self.brokers.get_key_value(registration.broker_name.as_str());
        let has_say = registration.has_say_on_topics(old.map(|(_, broker)| broker));
        let (name, first_of_name, bytes_before) = match old {
            Some((name, broker)) => (name.clone(), false, broker.bytes(name)),
            None => (Arc::from(registration.broker_name.as_str()), true, 0),
        };
        let broker = self.brokers.entry(name.clone()).or_insert_with(|| Broker {
            cluster: registration.cluster.clone(),
            zone_name: registration.zone_name.clone(),
            enable_acting_master: acting,
            members: BTreeMap::new(),
            displaced: Vec::new(),
            topics: HashSet::new(),
        });
        let mut shows = first_of_name
            || broker.cluster != registration.cluster
            || broker.zone_name != registration.zone_name
            || broker.enable_acting_master != acting;
        broker.cluster = registration.cluster.clone();
        broker.zone_name = registration.zone_name.clone();
        broker.enable_acting_master = acting;

        // Java uses 0 for a broker without members, so the first member does not count as a change.
        let min_changed = broker_id < broker.min_id().unwrap_or(MASTER_ID);

        // A slave that becomes master registers with its old address and a new id.
        let mut known = None;
        broker.members.retain(|id, member| {
            let same = member.addr == registration.broker_addr;
            if same {
                known = Some(member.data_version);
                shows |= member.filter_servers != registration.filter_servers;
            }
            !same || *id == broker_id
        });
        let replaced = broker.members.insert(broker_id, member);
        shows |= replaced.as_ref().is_none_or(|old| old.addr != registration.broker_addr);
        let all_changed = replaced.is_none() || known != Some(data_version);

        let was_displaced = broker
            .displaced
            .extract_if(.., |(_, member)| member.addr == registration.broker_addr)
            .last();
        let had_other_id = known.is_some() || was_displaced.is_some_and(|(id, _)| id != broker_id);
        let mut duplicate = None;
        // A broker that changes its address while it runs keeps its connection.
        let is_other = |old: &BrokerReplica| {
            old.addr != registration.broker_addr && old.peer.id() != registration.peer.id()
        };
        if let Some(old) = replaced.filter(is_other) {
            let is_role_change =
                had_other_id || old.data_version.state_version < data_version.state_version;
            duplicate = (!is_role_change).then(|| old.addr.clone());
            broker.displace(broker_id, old);
        }

        self.account.replace(bytes_before, broker.bytes(&name));

        let notice = (min_changed && rules.notify_min_broker_id_changed)
            .then(|| broker.min_id_change(None, Some(registration.ha_server_addr.clone())))
            .flatten();
        if shows {
            self.cache.clear();
        }
        if has_say {
            self.take_topics(&name, registration, all_changed, rules);
        }
        RegisterResult::Accepted { new: known.is_none(), duplicate, notice }
    }

    /// `all_changed` is true if existing rows are replaced, too.
    fn take_topics(
        &mut self,
        broker: &Arc<str>,
        new: Registration,
        all_changed: bool,
        rules: &NamesrvConfig,
    ) {
        let wipe_write = new.broker_id != MASTER_ID && new.enable_acting_master == Some(true);
        if new.deletes_unlisted(rules)
            && let Some(entry) = self.brokers.get_mut(broker)
        {
            let left_out = |name: &Arc<str>| !new.topics.contains_key(name.as_ref());
            let names: Vec<Arc<str>> = entry.topics.extract_if(left_out).collect();
            self.remove_rows(broker, &names);
        }
        for (key, config) in new.topics {
            let name = if config.topic_name.is_empty() { key } else { config.topic_name };
            let known =
                self.topics.get(name.as_str()).is_some_and(|topic| topic.find(broker).is_ok());
            if known && !all_changed {
                continue;
            }
            // The topic may have been deleted, and made again without a mapping.
            if new.is_complete == Some(true) && !new.mappings.contains_key(&name) {
                self.remove_mapping(&name, broker);
            }
            let perm = if wipe_write { config.perm & !PERM_WRITE } else { config.perm };
            self.put_row(
                &name,
                QueueDataRow {
                    broker: broker.clone(),
                    read_queue_nums: config.read_queue_nums,
                    write_queue_nums: config.write_queue_nums,
                    perm,
                    topic_sys_flag: config.topic_sys_flag,
                    mapping: None,
                },
            );
        }
        if !all_changed {
            return;
        }
        for (name, mapping) in new.mappings {
            // Brokers send only their own part of a static topic, so others are ignored.
            if mapping.bname != broker.as_ref() {
                continue;
            }
            if let Some(row) =
                self.topics.get_mut(name.as_str()).and_then(|topic| topic.row_mut(broker))
            {
                let before = row.bytes();
                row.mapping = Some(Box::new(mapping));
                self.account.replace(before, row.bytes());
                self.cache.remove(&name);
            }
        }
    }

    fn remove_mapping(&mut self, topic: &str, broker: &str) {
        let row = self.topics.get_mut(topic).and_then(|topic| topic.row_mut(broker));
        if let Some(mapping) = row.and_then(|row| row.mapping.take()) {
            self.account.replace(estimate::of_mapping(&mapping), 0);
        }
    }

    /// Creates or changes the topic's row for one broker. An existing mapping is kept.
    fn put_row(&mut self, topic: &str, mut row: QueueDataRow) {
        let name = match self.topics.get_key_value(topic) {
            Some((name, _)) => name.clone(),
            None => {
                self.account.replace(0, estimate::of_topic(topic));
                Arc::from(topic)
            }
        };
        if let Some(broker) = self.brokers.get_mut(&row.broker) {
            broker.topics.insert(name.clone());
        }
        let empty = || TopicRoute { rows: Vec::new() };
        let entry = self.topics.entry(name).or_insert_with(empty);
        match entry.find(&row.broker) {
            Ok(at) => {
                row.mapping = entry.rows[at].mapping.take();
                entry.rows[at] = row;
            }
            Err(at) => {
                self.account.replace(0, row.bytes());
                entry.rows.reserve_exact(1);
                entry.rows.insert(at, row);
            }
        }
        self.cache.remove(topic);
    }

    /// Adds rows for a topic, if all its brokers are known (request code 217).
    pub(crate) fn register_topic(
        &mut self,
        topic: &str,
        queues: &[QueueData],
        now: Millis,
    ) -> Result<(), RegisterError> {
        let mut rows = Vec::with_capacity(queues.len());
        for queue in queues {
            let Some((broker, _)) = self.brokers.get_key_value(queue.broker_name.as_str()) else {
                return Err(RegisterError::UnknownBroker {
                    topic: topic.to_owned(),
                    broker_name: queue.broker_name.clone(),
                });
            };
            rows.push(QueueDataRow {
                broker: broker.clone(),
                read_queue_nums: queue.read_queue_nums,
                write_queue_nums: queue.write_queue_nums,
                perm: queue.perm,
                topic_sys_flag: queue.topic_sys_flag,
                mapping: None,
            });
        }
        let growth = self.growth_by_rows(topic, &rows);
        self.account.admit(growth, now)?;
        for row in rows {
            self.put_row(topic, row);
        }
        Ok(())
    }
}

impl Broker {
    /// Returns the notice about a new smallest broker id. When a member has joined, Java tells the
    /// other members; when one has left, it tells all that remain.
    pub(super) fn min_id_change(
        &self,
        offline_broker_addr: Option<String>,
        ha_broker_addr: Option<String>,
    ) -> Option<MinBrokerIdChange> {
        let (&min_broker_id, min) = self.members.first_key_value()?;
        let all = offline_broker_addr.is_some() || self.members.len() == 1;
        let tell = self.members.iter().filter(|(id, _)| all || **id != min_broker_id);
        let header = NotifyMinBrokerIdChange {
            min_broker_id: Some(min_broker_id),
            broker_name: None,
            min_broker_addr: Some(min.addr.as_str().into()),
            offline_broker_addr: offline_broker_addr.map(Into::into),
            ha_broker_addr: ha_broker_addr.map(Into::into),
        };
        Some(MinBrokerIdChange { header, tell: tell.map(|(_, it)| it.addr.clone()).collect() })
    }
}
