//! The broker's part when it takes over from a RocketMQ master. The node has the steps
//! (`switch/java_takeover.rs`).

use skua_protocol::service::BoxFuture;

use crate::broker::Broker;
use crate::role::{Role, Takeover};

pub struct TakeoverState<'a>(pub &'a Broker);

impl TakeoverState<'_> {
    /// Whether this slave is connected to a master of RocketMQ.
    pub fn follows_java(&self) -> bool {
        self.0.slave().follows_java() && self.0.slave().sees_master()
    }

    /// Sets the phase of a slave's takeover, or ends it. The result ends when the name servers know.
    pub fn set(&self, phase: Option<Takeover>) -> BoxFuture<()> {
        let mut changes_routes = false;
        self.0.role.publish(|next| {
            let phase = phase.filter(|_| matches!(next.role, Role::Slave(_)));
            let is_master_in_routes =
                |phase: Option<Takeover>| phase.map(|it| it != Takeover::Reverting);
            changes_routes = is_master_in_routes(phase) != is_master_in_routes(next.takeover);
            next.takeover = phase;
        });
        if changes_routes {
            self.0.scheduler().register_all()
        } else {
            Box::pin(std::future::ready(()))
        }
    }
}
