//! Tells whether a broker can do its work, for `/ready`.
//!
//! Kubernetes stops the next broker as soon as this one is ready. So a broker is ready only when it could
//! take over. It stays ready when other servers fail later, because it still serves what it can.

use std::sync::Arc;

use skua_broker::HoldReason;

use crate::elector::raft::RaftAdmin;
use crate::registration::RegistrationStatus;
use crate::role::RoleChanger;

#[derive(Clone)]
pub struct Readiness {
    pub(crate) role: Arc<RoleChanger>,
    pub(crate) registered_at: Arc<RegistrationStatus>,
    pub(crate) group: Option<Arc<RaftAdmin>>,
}

impl Readiness {
    /// Empty if the broker is ready.
    pub fn why_not_ready(&self) -> Vec<String> {
        let mut reasons = self.role.broker.why_not_ready();
        if !self.role.has_been_ready() {
            reasons.push(skua_protocol::names::CATCHING_UP_REASON.to_owned());
        }
        if !self.registered_at.has_registered() {
            reasons.extend(self.registered_at.why_unknown_to_clients());
        }
        reasons
    }

    /// Faults of other servers, and the pause. A pausing broker is ready, because consumers must reach it.
    pub fn warnings(&self) -> Vec<String> {
        let broker = &self.role.broker;
        let cause = broker.not_following();
        let mut warnings =
            Vec::from_iter(cause.map(|it| format!("this slave does not follow: {it}")));
        let in_sync = broker.slaves().0.iter().filter(|slave| slave.in_sync).count();
        let needed = broker.slaves_needed();
        if in_sync < needed {
            warnings.push(format!(
                "sends do not get SEND_OK: slaves in sync: {in_sync}, needed: {needed}"
            ));
        }
        if self.group.as_ref().is_some_and(|group| group.status().leader.is_none()) {
            warnings.push("this member knows no leader of its Raft group".to_owned());
        }
        let holds = HoldReason::ALL.into_iter().filter(|it| broker.held_from(*it).is_some());
        warnings.extend(holds.map(|reason| reason.to_string()));
        if self.registered_at.has_registered() {
            warnings.extend(self.registered_at.why_unknown_to_clients());
        }
        warnings
    }
}
