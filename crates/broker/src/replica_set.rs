//! The facts that a broker needs about its replica set. The node supplies them at the start, so
//! that no other code of this crate asks for the mode.

use skua_config::Settings;

/// Who must have a record before it is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// The slaves that `brokerRole` and `inSyncReplicas` ask for.
    Slaves,
    /// The sync-state set, whose size the node reports.
    SyncStateSet,
    /// Most members of the set.
    Majority,
}

/// How the master is chosen, and who confirms its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSetOptions {
    pub quorum: Quorum,
    /// Another broker can become master at any time, without an operator.
    pub has_elections: bool,
    /// An election can make a Java broker the master.
    pub may_elect_java: bool,
}

impl ReplicaSetOptions {
    pub fn of(settings: &Settings) -> Self {
        let (quorum, has_elections, may_elect_java) = if settings.broker.enable_controller_mode {
            (Quorum::SyncStateSet, true, true)
        } else if settings.store.enable_dleger_commit_log {
            (Quorum::Majority, true, false)
        } else {
            (Quorum::Slaves, false, false)
        };
        Self { quorum, has_elections, may_elect_java }
    }
}
