//! A broker in controller mode, reduced to its log and its role.

use skua_ha::{Epochs, SyncStateOptions, SyncStateTracker};
use skua_protocol::Millis;
use skua_protocol::body::SyncStateSet;
use skua_protocol::request::BrokerHeartbeat;

pub(crate) const HEARTBEAT_TIMEOUT_MS: i64 = 2000;

/// The content of an answer or a notice.
#[derive(Clone)]
pub(crate) struct View {
    pub master: Option<i64>,
    pub epoch: i32,
    pub set: SyncStateSet,
}

#[derive(Clone)]
pub(crate) enum Request {
    Register,
    Elect,
    Look,
    Alter(i32, SyncStateSet),
}

/// Everything that a kill removes.
#[derive(Default)]
pub(crate) struct Memory {
    pub is_registered: bool,
    /// The highest master epoch that the broker knows, and its master.
    pub epoch: i32,
    pub master: Option<i64>,
    pub leads: Option<SyncStateTracker>,
    /// The log before this offset needs no more acknowledgements.
    pub answered: usize,
    /// The epoch of the master that the log was compared with.
    pub linked: Option<i32>,
    /// When the request was sent that waits for its answer.
    pub asked_at: Option<Millis>,
    pub next_look: Millis,
}

#[derive(Default)]
pub(crate) struct Broker {
    pub id: i64,
    /// Each message is a number that is used once.
    pub log: Vec<u32>,
    pub epochs: Epochs,
    pub memory: Memory,
    pub heartbeat: BrokerHeartbeat,
    pub connection: u64,
    /// The broker is dead or frozen until then.
    pub runs_from: Millis,
    pub reaches_controllers_from: Millis,
    pub reaches_brokers_from: Millis,
}

impl Broker {
    pub(crate) fn new(id: i64) -> Self {
        let heartbeat_timeout_millis = Some(HEARTBEAT_TIMEOUT_MS);
        let heartbeat = BrokerHeartbeat { heartbeat_timeout_millis, ..crate::heartbeat(id) };
        Self { id, heartbeat, connection: id as u64, ..Self::default() }
    }

    pub(crate) fn end(&self) -> u64 {
        self.log.len() as u64
    }

    pub(crate) fn learn(&mut self, view: View, all_ack: bool, at: Millis) {
        let (end, memory) = (self.end(), &mut self.memory);
        if view.epoch > memory.epoch {
            (memory.epoch, memory.master) = (view.epoch, view.master);
            (memory.leads, memory.linked, memory.asked_at) = (None, None, None);
            if view.master == Some(self.id) {
                // The lease outlasts the timeout here, because safety must not depend on clocks.
                let rules = SyncStateOptions {
                    all_ack,
                    lag_max_ms: 1500,
                    lease_ms: 2 * HEARTBEAT_TIMEOUT_MS,
                };
                self.epochs.begin(view.epoch, end);
                memory.leads = Some(SyncStateTracker::new(rules, self.id, view.set, end, at));
                memory.answered = self.log.len();
            }
        } else if let Some(set) = memory.leads.as_mut().filter(|_| view.epoch == memory.epoch) {
            set.heard(view.set, at);
        }
    }

    pub(crate) fn next_request(&mut self, now: Millis) -> Option<Request> {
        let memory = &mut self.memory;
        if memory.asked_at.is_some() {
            return None;
        }
        if !memory.is_registered {
            return Some(Request::Register);
        }
        if now >= memory.next_look {
            memory.next_look = now.plus(1500);
            return Some(if memory.master.is_none() { Request::Elect } else { Request::Look });
        }
        Some(Request::Alter(memory.epoch, memory.leads.as_mut()?.propose(now)?))
    }

    /// Copies at most `most` messages. Returns false if `master` is not the master of its epoch.
    pub(crate) fn copy_from(&mut self, master: &Self, most: usize, truncates: bool) -> bool {
        if master.memory.leads.is_none() || master.memory.epoch != self.memory.epoch {
            return false;
        }
        if self.memory.linked.replace(self.memory.epoch).is_none() {
            let common = self.epochs.common_end(self.end(), &master.epochs, master.end());
            self.log.truncate(if truncates { common.unwrap_or(0) } else { master.end() } as usize);
        }
        self.log.extend(master.log.iter().skip(self.log.len()).take(most));
        let epochs = master.epochs.until(self.end());
        if self.epochs.entries() != epochs {
            self.epochs = epochs.iter().copied().collect();
        }
        true
    }
}
