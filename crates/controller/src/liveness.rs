//! The heartbeats that this controller has heard. They are not in the log.
//!
//! A broker is *alive* while its last heartbeat counts. It is *lost* when its connection has ended,
//! or when the leader has listened for a whole timeout in vain. In between it is neither elected nor
//! replaced, so a new leader starts no needless election.

use std::collections::BTreeMap;

use skua_protocol::request::BrokerHeartbeat;
use skua_protocol::service::ConnectionId;
use skua_protocol::{Millis, ReplicaSetId};

use crate::error::ControllerError;
use crate::table::{BROKER_NAMES_MAX, BrokerId, REPLICAS_MAX};

/// The timeout of a broker that has named none (Java: `controllerHeartBeatTimeoutMills`).
const HEARTBEAT_TIMEOUT_MS: i64 = 10_000;
const HEARTBEAT_TIMEOUT_MS_MAX: i64 = 600_000;

/// The last sign of life of a broker.
#[derive(Clone, Debug)]
pub(crate) struct LastHeartbeat {
    at: Millis,
    timeout_ms: i64,
    link: ConnectionState,
    pub address: String,
    /// The last epoch in the broker's log, or -1.
    pub epoch: i32,
    pub max_offset: i64,
    pub priority: i32,
    pub replica_set_id: Option<ReplicaSetId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionState {
    /// The broker has registered, and has sent no heartbeat since.
    Expected,
    Open(ConnectionId),
    Closed,
}

impl LastHeartbeat {
    fn expected(at: Millis) -> Self {
        Self {
            at,
            timeout_ms: HEARTBEAT_TIMEOUT_MS,
            link: ConnectionState::Expected,
            address: String::new(),
            epoch: -1,
            max_offset: -1,
            priority: i32::MAX,
            replica_set_id: None,
        }
    }

    /// False if the broker has been silent for a quarter of its timeout.
    pub(crate) fn is_fresh(&self, now: Millis) -> bool {
        now.since(self.at) <= self.timeout_ms / 4
    }

    fn is_alive(&self, now: Millis) -> bool {
        matches!(self.link, ConnectionState::Open(_)) && now.since(self.at) < self.timeout_ms
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerLiveness {
    contacts: BTreeMap<String, BTreeMap<BrokerId, LastHeartbeat>>,
    /// Silence before this time does not count, because this controller may have been cut off.
    pub listens_since: Millis,
}

impl BrokerLiveness {
    /// Returns an error if a broker that is not in the table would need room that is used up.
    pub(crate) fn check_room(&self, name: &str, id: BrokerId) -> Result<(), ControllerError> {
        match self.contacts.get(name) {
            None if self.contacts.len() >= BROKER_NAMES_MAX => {
                Err(ControllerError::Full { what: "broker names", max: BROKER_NAMES_MAX })
            }
            Some(ids) if ids.len() >= REPLICAS_MAX && !ids.contains_key(&id) => {
                Err(ControllerError::Full { what: "replicas of a broker name", max: REPLICAS_MAX })
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn hear(
        &mut self,
        on: ConnectionId,
        id: BrokerId,
        beat: &BrokerHeartbeat,
        now: Millis,
    ) {
        let contact = self.entry(&beat.broker_name, id, now);
        // A late heartbeat on an old connection must not make the end of that connection count.
        let is_same = *contact.address == *beat.broker_addr;
        if is_same
            && contact.is_alive(now)
            && matches!(contact.link, ConnectionState::Open(newer) if newer > on)
        {
            skua_coverage::mark!("a late heartbeat on an old connection is ignored");
            return;
        }
        let timeout_ms = beat.heartbeat_timeout_millis.filter(|ms| *ms > 0);
        contact.timeout_ms =
            timeout_ms.unwrap_or(HEARTBEAT_TIMEOUT_MS).min(HEARTBEAT_TIMEOUT_MS_MAX);
        (contact.at, contact.link) = (now, ConnectionState::Open(on));
        (*beat.broker_addr).clone_into(&mut contact.address);
        contact.priority = beat.election_priority.unwrap_or(i32::MAX);
        contact.epoch = beat.epoch.unwrap_or(-1);
        contact.max_offset = beat.max_offset.unwrap_or(-1);
        contact.replica_set_id = beat.replica_set_id.as_ref().and_then(|id| id.parse().ok());
    }

    /// Forgets the brokers of other replica sets, which were heard before `id` was known here.
    pub(crate) fn forget_foreign_peers(&mut self, name: &str, id: Option<ReplicaSetId>) {
        if let Some(contacts) = self.contacts.get_mut(name) {
            contacts.retain(|_, one| ReplicaSetId::conflict(one.replica_set_id, id).is_none());
        }
    }

    /// Forgets the heartbeats from before a broker's start, and waits for new ones.
    pub(crate) fn expect(&mut self, name: &str, id: BrokerId, now: Millis) {
        *self.entry(name, id, now) = LastHeartbeat::expected(now);
    }

    pub(crate) fn mark_lost(&mut self, name: &str, id: BrokerId, now: Millis) {
        let contact = self.entry(name, id, now);
        (contact.at, contact.link) = (now, ConnectionState::Closed);
    }

    fn entry(&mut self, name: &str, id: BrokerId, now: Millis) -> &mut LastHeartbeat {
        let ids = self.contacts.entry(name.to_owned()).or_default();
        ids.entry(id).or_insert_with(|| LastHeartbeat::expected(now))
    }

    /// Returns true if a broker has sent its heartbeats on this connection.
    pub(crate) fn close(&mut self, connection: ConnectionId) -> bool {
        let mut was_used = false;
        for contact in self.contacts.values_mut().flat_map(BTreeMap::values_mut) {
            if contact.link == ConnectionState::Open(connection) {
                (contact.link, was_used) = (ConnectionState::Closed, true);
            }
        }
        was_used
    }

    /// Removes contacts that would also count as lost if they were unknown.
    pub(crate) fn expire(&mut self, now: Millis) {
        let since = self.listens_since;
        self.contacts.retain(|_, ids| {
            ids.retain(|_, one| {
                now.since(one.at.max(since)) < one.timeout_ms.max(HEARTBEAT_TIMEOUT_MS)
            });
            !ids.is_empty()
        });
    }

    pub(crate) fn alive(&self, name: &str, id: BrokerId, now: Millis) -> Option<&LastHeartbeat> {
        self.contacts.get(name)?.get(&id).filter(|contact| contact.is_alive(now))
    }

    pub(crate) fn all_alive(
        &self,
        name: &str,
        now: Millis,
    ) -> impl Iterator<Item = (BrokerId, &LastHeartbeat)> {
        let all = self.contacts.get(name).into_iter().flatten();
        all.filter(move |(_, contact)| contact.is_alive(now)).map(|(id, contact)| (*id, contact))
    }

    pub(crate) fn is_lost(&self, name: &str, id: BrokerId, now: Millis) -> bool {
        let since = self.listens_since;
        let Some(contact) = self.contacts.get(name).and_then(|ids| ids.get(&id)) else {
            return now.since(since) >= HEARTBEAT_TIMEOUT_MS;
        };
        // An end shortly before the leadership counts, because one machine often runs both the
        // master and the old leader.
        let has_closed =
            contact.link == ConnectionState::Closed && since.since(contact.at) < contact.timeout_ms;
        has_closed || now.since(contact.at.max(since)) >= contact.timeout_ms
    }
}
