//! A slave that acts for its dead master (`enableSlaveActingMaster`).
//!
//! The slave's log and progress stay exact copies. [`backlog`] finds the messages that are due,
//! [`escape`] sends them to masters of other broker names, and [`crate::escaped`] lists them.
//! [`members`] decides who acts, and copies that list. Everything that is not in the list stays the
//! master's work, so a failure here can delay or repeat a message, but cannot lose it.

mod backlog;
mod escape;
pub(crate) mod members;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use skua_protocol::Millis;
use skua_protocol::sync::lock;
use skua_store::Store;

use super::Broker;
use super::revive::PopReviver;
use super::slave::{SlaveState, SlaveStatus};
use super::transactions::{
    EndTransactionResult, HalfMessage, TransactionContext, TransactionOutcome,
};
use crate::delay::DelayLevels;
use crate::escaped::{ESCAPED_MESSAGES_MAX, EscapeKey, EscapedMessages};
use crate::group_queue::GroupQueue;
use crate::identity::BrokerIdentity;
use crate::pop::PopState;
use crate::pop::record::Ack;
use crate::role::RoleState;
use crate::runtime::BrokerRuntime;
use crate::settings::LiveSettings;
use crate::static_topics::StaticTopics;
use crate::tables::MetadataTables;
use crate::transaction::TransactionError;
use backlog::EscapeBacklog;
pub(crate) use escape::ESCAPED_FIELD;
pub(crate) use escape::EscapingMessage;

#[derive(Default)]
pub(crate) struct ActingMasterState {
    /// A broker with a lower id has asked for the list, so this slave does not act before this time.
    yields_until: AtomicI64,
    /// Messages are on their way, and are not in the list yet.
    is_sending: AtomicBool,
    backlog: Mutex<Option<EscapeBacklog>>,
}

impl ActingMasterState {
    /// Whether this slave acts for its master.
    fn is_acting(&self, slave: &SlaveStatus<'_>, now: Millis) -> bool {
        slave.slave_state.is_lowest.load(Ordering::SeqCst)
            && slave.clock.monotonic(now).0 >= self.yields_until.load(Ordering::SeqCst)
            && slave.lacks_master()
    }
}

/// Does the due work of a dead master.
pub struct ActingMaster<'a> {
    pub(super) acting: &'a ActingMasterState,
    pub(super) slave_state: &'a SlaveState,
    pub(super) escaped: &'a EscapedMessages,
    pub(super) store: &'a Store,
    pub(super) tables: &'a MetadataTables,
    pub(super) static_topics: &'a StaticTopics,
    pub(super) delay: &'a DelayLevels,
    pub(super) pop: &'a PopState,
    pub(super) identity: &'a BrokerIdentity,
    pub(super) role: &'a RoleState,
    pub(super) settings: &'a LiveSettings,
    pub(super) runtime: &'a dyn BrokerRuntime,
    pub(super) slave: SlaveStatus<'a>,
    pub(super) pops: PopReviver<'a>,
    pub(super) transactions: TransactionContext<'a>,
}

impl ActingMaster<'_> {
    /// Saves the list of settled messages, and returns the messages that are due. The caller passes
    /// them to [`escape`](Self::escape), and that result to the next call as `sent`. Waits for the
    /// disk. Must not run twice at the same time.
    pub fn act(
        &self,
        sent: Vec<EscapingMessage>,
        now: Millis,
    ) -> Result<Vec<EscapingMessage>, TransactionError> {
        let mut backlog = lock(&self.acting.backlog);
        if let Some(backlog) = &mut *backlog {
            backlog.put_back(sent, now);
        }
        self.save_escaped()?;
        let end = self.store.appended();
        let acts = self.acting.is_acting(&self.slave, now) && !self.slave_state.view().diverged;
        if backlog.take_if(|backlog| !acts || backlog.log_end != end).is_some() {
            tracing::info!(
                settled = self.escaped.count(),
                "this slave stops acting for its master"
            );
        }
        if !acts || self.store.dispatched() < end {
            return Ok(Vec::new());
        }
        let escapes = self.settings.load().broker.enable_remote_escape;
        let Some(known) = &mut *backlog else {
            // A master that comes back must not wait until the log is read.
            drop(backlog);
            let read = EscapeBacklog::read(self, now);
            *lock(&self.acting.backlog) = Some(read);
            skua_coverage::warn!(enableRemoteEscape = escapes, "this slave acts for its master");
            return Ok(Vec::new());
        };
        if self.escaped.count() >= ESCAPED_MESSAGES_MAX {
            return Err(TransactionError::TooManyEscaped(ESCAPED_MESSAGES_MAX));
        }
        known.check_transactions(self, now);
        let due = if escapes { known.take_due(self, now)? } else { Vec::new() };
        self.acting.is_sending.store(!due.is_empty(), Ordering::SeqCst);
        Ok(due)
    }

    /// Makes the list of settled messages durable.
    pub fn save_escaped(&self) -> Result<(), TransactionError> {
        Ok(self.escaped.save(self.store.min_physical_offset())?)
    }

    /// Changes the backlog for a client, and makes the result durable.
    fn settle_acting<T>(
        &self,
        now: Millis,
        settle: impl FnOnce(&mut EscapeBacklog) -> T,
    ) -> Result<T, TransactionError> {
        if self.escaped.count() >= ESCAPED_MESSAGES_MAX {
            return Err(TransactionError::TooManyEscaped(ESCAPED_MESSAGES_MAX));
        }
        let mut backlog = lock(&self.acting.backlog);
        let settled =
            backlog.as_mut().filter(|_| self.acting.is_acting(&self.slave, now)).map(settle);
        drop(backlog);
        self.save_escaped()?;
        settled.ok_or(TransactionError::HandoverInProgress)
    }

    /// Commits or rolls back a transaction at an acting slave. Waits for the disk.
    pub(crate) fn end_acting(
        &self,
        half: &HalfMessage,
        decision: TransactionOutcome,
        now: Millis,
    ) -> Result<EndTransactionResult, TransactionError> {
        self.settle_acting(now, |backlog| backlog.end(self, half, decision))?
            .ok_or(TransactionError::HandoverInProgress)
    }

    /// Acknowledges popped messages at an acting slave. Waits for the disk.
    pub(crate) fn ack_acting(&self, ack: &Ack, now: Millis) -> Result<(), TransactionError> {
        self.settle_acting(now, |backlog| {
            let queue = GroupQueue { topic: &*ack.topic, group: &*ack.group, queue: ack.queue_id };
            for &offset in ack.offsets() {
                let key = EscapeKey::popped(queue, offset, ack.pop_time);
                // Invented receipts must not fill the list.
                if backlog.popped.remove(&key) {
                    self.escaped.add(key, backlog.log_end);
                }
            }
        })
    }
}

impl Broker {
    /// Whether this slave acts for its master.
    pub(crate) fn is_acting(&self, now: Millis) -> bool {
        self.acting.is_acting(&self.slave(), now)
    }
}

#[cfg(test)]
mod tests;
