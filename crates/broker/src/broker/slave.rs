//! A slave's link to its master, and what the slave may serve meanwhile.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use skua_config::Settings;
use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::clock::BrokerClock;
use crate::role::{Role, RoleState};
use crate::runtime::BrokerRuntime;
use crate::tables::MetadataTables;

/// The state of a slave's link to its master.
#[derive(Default)]
pub(crate) struct SlaveState {
    sees_master: AtomicBool,
    /// This slave has started empty, and still lacks a part of its master's log.
    pub is_filling: AtomicBool,
    /// A Java master's table has the topics of all records before this offset.
    pub topics_known_until: AtomicU64,
    /// Until this time a new master waits for slaves, although none is connected.
    pub grace_until: AtomicI64,
    view: Mutex<SlaveLinkStatus>,
    /// `brokerNotActiveTimeoutMillis` at the start; `None` if slaves do not act for their master.
    pub acting_timeout_ms: Option<i64>,
    /// The name servers know no broker of this name with a lower id.
    pub is_lowest: AtomicBool,
}

impl SlaveState {
    pub(crate) fn new(settings: &Settings) -> Self {
        let keys = &settings.broker;
        let acting_timeout_ms =
            keys.enable_slave_acting_master.then_some(keys.broker_not_active_timeout_millis);
        Self { acting_timeout_ms, ..Self::default() }
    }

    pub(crate) fn view(&self) -> SlaveLinkStatus {
        lock(&self.view).clone()
    }
}

/// A slave's link to its master, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlaveLinkStatus {
    /// The master's replication address, once it is known.
    pub master_ha: Option<String>,
    pub connected: bool,
    pub heard: Millis,
    pub told: Millis,
    pub bytes_per_second: u64,
    /// Why there is no connection, or why the last connection ended.
    pub error: Option<String>,
    /// The logs differ. An operator must repair that.
    pub diverged: bool,
}

/// Knows whether this broker sees its master, and whether its queues are current.
pub(crate) struct SlaveStatus<'a> {
    pub(super) slave_state: &'a SlaveState,
    pub(super) tables: &'a MetadataTables,
    pub(super) role: &'a RoleState,
    pub(super) clock: &'a BrokerClock,
}

impl SlaveStatus<'_> {
    /// Whether this slave is connected to its master.
    pub(crate) fn sees_master(&self) -> bool {
        self.slave_state.sees_master.load(Ordering::Relaxed) && !self.has_silent_master()
    }

    /// Whether the queues of this slave may still have the messages of a deleted topic, because its
    /// log does not reach the deletion yet. Consumers must not see them.
    #[inline]
    pub(crate) fn has_old_queues(&self) -> bool {
        self.tables.lacks_records() && self.role.is_slave()
    }

    /// Whether the offsets of groups at this slave may be of any age.
    pub(crate) fn lacks_offsets(&self) -> bool {
        self.role.is_slave() && self.slave_state.is_filling.load(Ordering::SeqCst)
            || self.has_old_queues()
    }

    /// Whether this slave's master is a RocketMQ broker.
    pub(crate) fn follows_java(&self) -> bool {
        self.tables.follows_java.load(Ordering::SeqCst)
    }

    /// Whether this is a slave without a live master. A broker whose role is changing does not
    /// count, because its registration could arrive late and report an old role.
    pub(crate) fn lacks_master(&self) -> bool {
        matches!(self.role.get(), Role::Slave(_)) && !self.sees_master()
    }

    /// Notes a change of the link to the master.
    pub(crate) fn set_view(&self, view: SlaveLinkStatus, runtime: &dyn BrokerRuntime) {
        let saw_master = self.slave_state.sees_master.swap(view.connected, Ordering::Relaxed);
        if saw_master && !view.connected && matches!(self.role.get(), Role::Slave(_)) {
            // Ask the name servers for the master sooner from now on.
            drop(runtime.register());
        }
        *lock(&self.slave_state.view) = view;
    }

    /// Whether the name servers have removed the master, and it has sent nothing for as long.
    fn has_silent_master(&self) -> bool {
        let is_silent = |ms| self.clock.now().since(self.slave_state.view().heard) >= ms;
        self.slave_state.is_lowest.load(Ordering::SeqCst)
            && self.slave_state.acting_timeout_ms.is_some_and(is_silent)
    }
}
