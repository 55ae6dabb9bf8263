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
pub struct ReplicaSetRules {
    pub quorum: Quorum,
    /// Another broker can become master at any time, without an operator.
    pub has_elections: bool,
    /// An election can make a Java broker the master.
    pub may_elect_java: bool,
}

/// The facts about a replica set that a broker is created with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSetOptions {
    pub rules: ReplicaSetRules,
    /// Changes of the tables are records in the log. Otherwise slaves copy the tables by requests.
    pub tables_are_logged: bool,
    /// This store has not been in its group before.
    pub is_new: bool,
}

impl ReplicaSetOptions {
    pub fn of(settings: &Settings) -> Self {
        let (quorum, has_elections, may_elect_java, tables_are_logged) =
            if settings.broker.enable_controller_mode {
                (Quorum::SyncStateSet, true, true, false)
            } else if settings.store.enable_dleger_commit_log {
                (Quorum::Majority, true, false, true)
            } else {
                (Quorum::Slaves, false, false, false)
            };
        Self {
            rules: ReplicaSetRules { quorum, has_elections, may_elect_java },
            tables_are_logged,
            is_new: false,
        }
    }
}
