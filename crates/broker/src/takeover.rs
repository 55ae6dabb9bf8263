//! The broker's part when it takes over from a RocketMQ master. The node has the steps
//! (`switch/java_takeover.rs`).

use skua_protocol::service::BoxFuture;

use crate::broker::Broker;
use crate::role::{Role, TakeoverPhase};

impl Broker {
    /// Whether this slave is connected to a master of RocketMQ.
    pub fn is_connected_to_java_master(&self) -> bool {
        self.slave().follows_java() && self.slave().sees_master()
    }

    /// Sets the phase of a slave's takeover, or ends it. The result ends when the name servers know.
    pub fn set_takeover(&self, phase: Option<TakeoverPhase>) -> BoxFuture<()> {
        let mut changes_routes = false;
        self.role.publish(|next| {
            let phase = phase.filter(|_| matches!(next.role, Role::Slave(_)));
            let is_master_in_routes =
                |phase: Option<TakeoverPhase>| phase.map(|it| it != TakeoverPhase::Reverting);
            changes_routes = is_master_in_routes(phase) != is_master_in_routes(next.takeover);
            next.takeover = phase;
        });
        if changes_routes {
            self.scheduler().register_all()
        } else {
            Box::pin(std::future::ready(()))
        }
    }
}
