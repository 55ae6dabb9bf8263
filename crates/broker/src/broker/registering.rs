//! Registrations at the name servers: their content and their time.

use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::body::{DataVersion, PERM_READ, PERM_WRITE};
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::UnregisterBroker;

use super::Broker;
use crate::registration::{EncodedRegisterBody, RegisterBodySource, Registration, ordered_topics};
use crate::role::{Role, TakeoverPhase};
use crate::topic_table::Topic;

/// The lower bits of a registered state version, which have the master's epoch. The others have the epoch of
/// the folder in the object store.
pub const REGISTERED_EPOCH_BITS: u32 = 47;

impl Broker {
    /// The bits of `brokerPermission` that a drain leaves.
    pub fn permission(&self) -> i32 {
        self.settings().broker.broker_permission & !self.tables.groups.withheld_permission()
    }

    pub(crate) fn may_read(&self) -> bool {
        self.permission() & PERM_READ != 0
    }

    pub(crate) fn may_write(&self) -> bool {
        self.permission() & PERM_WRITE != 0
    }

    /// True in the last step of a drain. Nobody would read a new message then.
    pub(crate) fn is_closed_by_drain(&self) -> bool {
        self.tables.groups.withheld_permission() & PERM_READ != 0
    }

    /// The registration for a name server that knows nothing yet. It has all topics, so this can
    /// take long.
    pub fn registration(&self) -> Registration {
        self.tables.topics.free_dead_routes();
        // Take the version first. Topics that change meanwhile are then registered once more.
        let (version, _) = self.tables.topics.take_unregistered();
        self.registration_of(version, None)
    }

    /// See [`USERS_VERSION_FIELD`](skua_protocol::request::USERS_VERSION_FIELD).
    pub fn users_version(&self) -> i64 {
        self.tables.users.version()
    }

    /// Whether name servers need all topics even if they have the present version.
    pub fn has_dead_routes(&self) -> bool {
        self.tables.topics.has_dead_routes()
    }

    /// The topics changed since the last registration; `None` if none did. This can take long.
    pub fn changes(&self) -> Option<Registration> {
        let (version, topics) = self.tables.topics.take_unregistered();
        let has_any = topics.as_ref().is_none_or(|topics| !topics.is_empty());
        has_any.then(|| self.registration_of(version, topics))
    }

    /// Without `topics`, the registration has all topics.
    fn registration_of(
        &self,
        mut version: DataVersion,
        topics: Option<Vec<Arc<Topic>>>,
    ) -> Registration {
        let leadership = self.leadership();
        // Name servers ignore a master whose state version is lower. With equal versions, the last
        // registration would win, so the two brokers never have the same version.
        version.state_version = version.state_version.saturating_add(match leadership.takeover {
            None => 0,
            Some(TakeoverPhase::Forwarding | TakeoverPhase::Holding) => 1,
            Some(TakeoverPhase::Reverting) => -1,
        });
        // A restored broker wins against the old one, even if that cannot see its fence.
        let restores = self.tiered.as_ref().map_or(0, |it| i64::from(it.epoch()));
        version.state_version =
            version.state_version.saturating_add(restores << REGISTERED_EPOCH_BITS);
        let settings = self.settings();
        let source = RegisterBodySource {
            version,
            permission: self.permission(),
            compressed: settings.broker.compressed_register,
        };
        let is_complete =
            topics.is_none() && leadership.role == Role::Master && leadership.takeover.is_none();
        let body = match topics {
            Some(topics) => {
                EncodedRegisterBody::encode(source, &topics, &self.tables.static_topics)
            }
            None => self.whole_registration.get(source, &self.tables),
        };
        let mut registration = self.identity.registration(leadership.role.id(), version, body);
        let given = |addr: &Option<String>| addr.clone().filter(|addr| !addr.is_empty());
        let own = given(&settings.broker.external_addr).map(Into::into);
        registration.header.external_addr = match given(&settings.broker.external_master_addr) {
            Some(balancer) if leadership.role == Role::Master => Some(balancer.into()),
            // Consumers must reach each slave, so that a new master knows them at once.
            Some(_) => own.or_else(|| Some(registration.header.broker_addr.clone())),
            None => own,
        };
        registration.header.is_complete = Some(is_complete);
        if leadership.takeover.is_some() {
            registration.header.broker_id = MASTER_ID;
            // Other slaves go on copying from the real master.
            if let Some(ha) = &leadership.master.ha {
                registration.header.ha_server_addr = ha.as_str().into();
            }
        }
        if let Some(timeout_ms) = self.slave_state.acting_timeout_ms {
            registration.header.enable_acting_master = Some(true);
            registration.header.heartbeat_timeout_millis = Some(timeout_ms);
        }
        registration
    }

    /// The request that removes this broker from the name servers when it stops.
    pub fn unregistration(&self) -> UnregisterBroker {
        self.identity.unregistration(self.role().id())
    }

    /// Handles a name server's answer to a registration. Its body lists the ordered topics.
    pub fn registered(&self, body: &[u8], now: Millis) {
        let topics = ordered_topics(body);
        if let Err(error) = self.tables.topics.mark_ordered(topics.iter().map(String::as_str), now)
        {
            skua_coverage::error!(%error, "ordered topics not saved");
        }
    }

    /// The bytes of memory that the topics need at a name server, at most.
    pub fn registration_memory(&self) -> u64 {
        self.tables.quota.registration_memory()
    }

    /// Takes the memory that the smallest name server has for the topics of this broker.
    pub fn set_name_server_memory(&self, bytes: u64) {
        self.tables.quota.set_name_server_memory(bytes);
    }

    /// Registers again, because a name server has removed this broker.
    pub fn register_again(&self) {
        drop(self.scheduler().register_all());
    }
}
