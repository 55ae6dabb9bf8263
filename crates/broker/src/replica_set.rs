//! The facts about a replica set that a broker's tables depend on. The wait for a safe answer is in
//! [`Replication`](crate::Replication).

use skua_config::Settings;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSetOptions {
    /// Another broker can become master at any time, without an operator.
    pub has_elections: bool,
    /// An election can make a Java broker the master.
    pub may_elect_java: bool,
    /// A master without topics writes no record, so that it can still join another replica set.
    pub keeps_log_blank: bool,
    /// An offset that is set back is flushed before the answer, because it may have no other copy.
    pub flushes_rewinds: bool,
}

impl ReplicaSetOptions {
    pub fn of(settings: &Settings) -> Self {
        let is_controlled = settings.broker.enable_controller_mode;
        let is_group = settings.store.enable_dleger_commit_log && !is_controlled;
        Self {
            has_elections: is_controlled || is_group,
            may_elect_java: is_controlled,
            keeps_log_blank: !is_group,
            flushes_rewinds: !is_group,
        }
    }
}
