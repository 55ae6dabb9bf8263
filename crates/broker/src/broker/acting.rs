//! A slave that acts for its dead master (`enableSlaveActingMaster`).
//!
//! The slave's log and progress stay exact copies. [`backlog`] finds the messages that are due,
//! [`escape`] sends them to masters of other broker names, and [`crate::escaped`] lists them.
//! [`members`] decides who acts, and copies that list. Everything that is not in the list stays the
//! master's work, so a failure here can delay or repeat a message, but cannot lose it.

mod backlog;
mod escape;
pub mod members;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use skua_config::Settings;
use skua_protocol::Millis;
use skua_protocol::sync::lock;

use super::Broker;
use super::transactions::{Decision, Ended, HalfMessage};
use crate::escaped::{ENTRIES_MAX, Key};
use crate::pop::record::Ack;
use crate::transaction::WorkError;
use backlog::Backlog;
pub use escape::{ESCAPED, Escape};

#[derive(Default)]
pub(crate) struct Acting {
    /// `brokerNotActiveTimeoutMillis` at the start; `None` if the mode is off.
    pub timeout_ms: Option<i64>,
    /// The name servers know no broker of this name with a lower id.
    is_lowest: AtomicBool,
    /// A broker with a lower id has asked for the list, so this slave does not act before this time.
    yields_until: AtomicI64,
    /// Messages are on their way, and are not in the list yet.
    is_sending: AtomicBool,
    backlog: Mutex<Option<Backlog>>,
}

impl Acting {
    pub fn new(settings: &Settings) -> Self {
        let keys = &settings.broker;
        let timeout_ms =
            keys.enable_slave_acting_master.then_some(keys.broker_not_active_timeout_millis);
        Self { timeout_ms, ..Self::default() }
    }
}

impl Broker {
    /// Whether the name servers have removed the master, and it has sent nothing for as long.
    pub(super) fn has_silent_master(&self) -> bool {
        let is_silent = |ms| self.clock.now().since(self.slave_view().heard) >= ms;
        self.acting.is_lowest.load(Ordering::SeqCst)
            && self.acting.timeout_ms.is_some_and(is_silent)
    }

    /// Whether this slave acts for its master.
    pub(crate) fn is_acting(&self, now: Millis) -> bool {
        self.acting.is_lowest.load(Ordering::SeqCst)
            && now.0 >= self.acting.yields_until.load(Ordering::SeqCst)
            && self.lacks_master()
    }

    /// Does the due work of an acting slave, and saves the list of settled messages. The caller
    /// passes the result to [`escape`](Self::escape), and that result to the next call as `sent`.
    /// Waits for the disk. Must not run twice at the same time.
    pub fn act(&self, sent: Vec<Escape>, now: Millis) -> Result<Vec<Escape>, WorkError> {
        let mut backlog = lock(&self.acting.backlog);
        if let Some(backlog) = &mut *backlog {
            backlog.put_back(sent, now);
        }
        self.save_escaped()?;
        let end = self.store.appended();
        let acts = self.is_acting(now) && !self.slave_view().diverged;
        if backlog.take_if(|backlog| !acts || backlog.log_end != end).is_some() {
            tracing::info!(
                settled = self.escaped.count(),
                "this slave stops acting for its master"
            );
        }
        if !acts || self.store.dispatched() < end {
            return Ok(Vec::new());
        }
        let escapes = self.settings().broker.enable_remote_escape;
        let Some(known) = &mut *backlog else {
            // A master that comes back must not wait until the log is read.
            drop(backlog);
            let read = Backlog::read(self, now);
            *lock(&self.acting.backlog) = Some(read);
            tracing::warn!(enableRemoteEscape = escapes, "this slave acts for its master");
            return Ok(Vec::new());
        };
        if self.escaped.count() >= ENTRIES_MAX {
            return Err(WorkError::TooManyEscaped(ENTRIES_MAX));
        }
        known.ask_producers(self, now);
        let due = if escapes { known.take_due(self, now)? } else { Vec::new() };
        self.acting.is_sending.store(!due.is_empty(), Ordering::SeqCst);
        Ok(due)
    }

    /// Makes the list of settled messages durable.
    pub fn save_escaped(&self) -> Result<(), WorkError> {
        Ok(self.escaped.save(self.store.min_physical_offset())?)
    }

    /// Changes the backlog for a client, and makes the result durable.
    fn settle_acting<T>(
        &self,
        now: Millis,
        settle: impl FnOnce(&mut Backlog) -> T,
    ) -> Result<T, WorkError> {
        if self.escaped.count() >= ENTRIES_MAX {
            return Err(WorkError::TooManyEscaped(ENTRIES_MAX));
        }
        let mut backlog = lock(&self.acting.backlog);
        let settled = backlog.as_mut().filter(|_| self.is_acting(now)).map(settle);
        drop(backlog);
        self.save_escaped()?;
        settled.ok_or(WorkError::ChangingHands)
    }

    /// Commits or rolls back a transaction at an acting slave. Waits for the disk.
    pub(crate) fn end_acting(
        &self,
        half: &HalfMessage,
        decision: Decision,
        now: Millis,
    ) -> Result<Ended, WorkError> {
        self.settle_acting(now, |backlog| backlog.end(self, half, decision))?
            .ok_or(WorkError::ChangingHands)
    }

    /// Acknowledges popped messages at an acting slave. Waits for the disk.
    pub(crate) fn ack_acting(&self, ack: &Ack, now: Millis) -> Result<(), WorkError> {
        self.settle_acting(now, |backlog| {
            for &offset in ack.offsets() {
                let key = Key::popped((&ack.topic, &ack.group, ack.queue_id), offset, ack.pop_time);
                // Invented receipts must not fill the list.
                if backlog.popped.remove(&key) {
                    self.escaped.add(key, backlog.log_end);
                }
            }
        })
    }
}

#[cfg(test)]
mod tests;
