//! The brokers that were registered and are gone. Routes forget them at once, so tools could not tell
//! that a broker is missing. The list is only in memory. It leaves out a broker that was closed to all
//! clients, because no client misses it.

use std::collections::VecDeque;

use skua_protocol::Millis;
use skua_protocol::body::{LossCause, LostBroker};
use skua_protocol::names::MASTER_ID;

use crate::route::RemovedMember;

/// Maximum number of brokers in the list. The oldest is forgotten first.
const LOST_BROKERS_MAX: usize = 256;
/// A broker with longer names and address is not listed, so that the list stays small.
const BROKER_IDENTITY_LEN_MAX: usize = 768;

/// Each broker has the time of its loss.
#[derive(Default)]
pub(crate) struct LostBrokers(VecDeque<(LostBroker, Millis)>);

impl LostBrokers {
    pub(crate) fn add(&mut self, members: &[RemovedMember], cause: LossCause, now: Millis) {
        for RemovedMember { cluster, broker_name, broker_id, member, was_closed } in members {
            let addr = &member.addr;
            if *was_closed
                || cluster.len() + broker_name.len() + addr.len() > BROKER_IDENTITY_LEN_MAX
            {
                continue;
            }
            if self.0.len() == LOST_BROKERS_MAX {
                self.0.pop_front();
            }
            let lost = LostBroker {
                address: addr.clone(),
                broker_id: *broker_id,
                broker_name: broker_name.to_string(),
                cause,
                cluster: cluster.clone(),
                ..LostBroker::default()
            };
            self.0.push_back((lost, now));
        }
    }

    /// A broker has registered at an address that the routes did not have.
    pub(crate) fn came(&mut self, name: &str, id: i64, address: &str, has_master: bool) {
        if self.forget(name, Some(address)) {
            return;
        }
        // A broker may come back at another address. A master that was replaced also has another id.
        let find =
            |id| self.0.iter().position(|(it, _)| it.broker_name == name && it.broker_id == id);
        if let Some(at) = find(id).or_else(|| find(MASTER_ID).filter(|_| has_master)) {
            self.0.remove(at);
        }
    }

    /// Returns false if the list has no such broker.
    pub(crate) fn forget(&mut self, name: &str, address: Option<&str>) -> bool {
        let before = self.0.len();
        self.0
            .retain(|(it, _)| it.broker_name != name || address.is_some_and(|of| of != it.address));
        self.0.len() < before
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(it, _)| it.broker_name == name)
    }

    pub(crate) fn all(&self, now: Millis) -> Vec<LostBroker> {
        let shown = |(lost, at): &(LostBroker, Millis)| LostBroker {
            millis: now.since(*at).max(0),
            ..lost.clone()
        };
        self.0.iter().map(shown).collect()
    }
}
