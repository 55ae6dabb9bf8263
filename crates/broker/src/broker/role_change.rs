//! Changes the role of a running broker.
//!
//! A master hands over its role in three steps. [`Broker::stop_accepting`] refuses new requests,
//! [`Broker::close_log`] fixes the end of the log, and [`Broker::follow`] makes the broker a slave.
//! The new master calls [`Broker::lead`] when it has the whole log. The name servers get the new
//! role at once, before any step that may wait for the disk.

use std::sync::atomic::Ordering;

use skua_config::BrokerRole;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};

use super::Broker;
use crate::error::SettingsError;
use crate::role::{Changed, LeadError, Role, Succession};
use crate::table_change::LoggedTable;

impl Broker {
    pub fn role(&self) -> Role {
        self.role.get()
    }

    /// Whether this broker accepts messages.
    pub fn is_master(&self) -> bool {
        self.role.is_master()
    }

    /// Whether this broker leads its group, and has the group's tables.
    pub(crate) fn leads_tables(&self) -> bool {
        self.agreement().leads_tables()
    }

    /// True if this broker has lost leadership, or lost and regained it, since it became master.
    pub(crate) fn has_lost_leadership(&self) -> bool {
        self.agreement().has_lost_leadership()
    }

    /// Ends when the role or the master's address has changed.
    pub fn role_changed(&self) -> Changed {
        self.role.changed()
    }

    /// The address of the master, which may be this broker.
    pub fn master_address(&self) -> Option<String> {
        match self.role() {
            Role::Master => Some(self.identity.address.clone()),
            Role::Slave(_) => self.outside.master(),
            Role::Neither(_) => None,
        }
    }

    /// Whether this broker forwards requests that only a master can serve.
    pub(crate) fn forwards_to_master(&self) -> bool {
        self.role.forwards_to_master.load(Ordering::SeqCst)
    }

    /// From now on, this broker forwards requests that only a master can serve while it is not
    /// master itself, because clients may not know the new master yet. It also serves consumers.
    pub fn forward_to_master(&self) {
        self.role.forwards_to_master.store(true, Ordering::SeqCst);
    }

    pub fn note_forwarded(&self, now: Millis) {
        self.role.forwarded_at.store(now.0, Ordering::Relaxed);
    }

    /// When a client with an old route last sent a request for the master.
    pub fn last_forwarded_at(&self) -> Millis {
        Millis(self.role.forwarded_at.load(Ordering::Relaxed))
    }

    /// Wakes the tasks that wait, because the master's address has changed.
    pub fn master_has_moved(&self) {
        self.role.notify();
    }

    /// Refuses new requests that only a master can serve. Requests that are being served go on. The
    /// name servers keep the old role.
    pub fn stop_accepting(&self) {
        let _changing = lock(&self.role.changing);
        self.role.set(Role::Neither(self.role.get().id()));
    }

    /// Whether all requests that were being served as master are done.
    pub fn is_idle(&self) -> bool {
        self.role.is_idle()
    }

    /// Writes everything that is known but not written yet. Then closes the log and returns its
    /// end. Call this after [`stop_accepting`](Self::stop_accepting). Writes to the disk.
    pub fn close_log(&self, now: Millis) -> PhysicalOffset {
        let _changing = lock(&self.role.changing);
        // Wait for the timed work to end, because only then its results are noted.
        let _running = lock(&self.clock.running);
        self.store.set_timer_delivers(false);
        self.transactions.shutdown(&self.transaction_context(), now);
        self.agreement().log_tables(now);
        self.store.become_copy()
    }

    /// Ends the role of master at once, because another broker may already have it. Waiting answers
    /// do not say that their message is safe. The name servers are told at once.
    pub fn demote(&self, id: i64) -> PhysicalOffset {
        let _changing = lock(&self.role.changing);
        let end = self.store.become_copy();
        if self.is_master() {
            self.role.note_loss();
        }
        self.role.set(Role::Neither(id));
        self.controlled.note_topics_known(self.store.dispatched().0);
        self.agreement().yield_tables();
        drop(self.scheduler().register_all());
        self.store.set_timer_delivers(false);
        end
    }

    /// Accepts messages again after [`stop_accepting`](Self::stop_accepting). No other broker has
    /// become master.
    pub fn resume_accepting(&self, now: Millis) {
        let _changing = lock(&self.role.changing);
        self.start_accepting(now);
    }

    /// Makes this broker the master. Delayed messages, timers, transactions and pops go on from the
    /// state that was copied from the old master. `epoch` is the lowest state version of the
    /// topics, so that name servers ignore older masters. Reads the disk.
    ///
    /// The registration at the name servers begins before this returns. The future ends when it is
    /// done.
    pub fn lead(
        &self,
        epoch: i64,
        succession: Succession,
        now: Millis,
    ) -> Result<BoxFuture<()>, LeadError> {
        let may_have_lost =
            succession == Succession::MayLackRecords || self.tables.old_offsets.log_end().is_some();
        let _changing = lock(&self.role.changing);
        if self.is_master() {
            return Ok(Box::pin(std::future::ready(())));
        }
        // Timed work may still run since this broker was master before.
        let _running = lock(&self.clock.running);
        let (appended, dispatched) = (self.store.appended().0, self.store.dispatched().0);
        if dispatched < appended {
            return Err(LeadError::Behind { appended, dispatched });
        }
        self.agreement().lead_tables();
        // Deletions that the log has not reached are lost with the old master's last records.
        let reached = self.deleted_topics.reached(PhysicalOffset(appended));
        if let Err(error) = self.queues().take_deletions(reached) {
            tracing::error!(%error, "the queues of a deleted topic are not empty");
        }
        self.deleted_topics.announce(Default::default());
        self.deleter().resume_deletions(epoch);
        self.tables.locks.lead(now);
        // A Java broker that is elected next registers with its epoch, which must be greater.
        let next = self.tables.topics.version().state_version.saturating_add(1);
        let state = if self.store.is_controlled() { epoch } else { next.max(epoch) };
        self.tables.topics.begin_state(state, now)?;
        self.tables.offsets.become_master();
        self.delay.rescan();
        // The consumer offsets may be older than the last pops.
        self.pops().recover_pops(true, now);
        // In a group the log has the offsets, each after the messages that it depends on.
        if self.store.is_raft() {
            self.lost_offsets().lead_after_loss(now);
        } else {
            self.lost_offsets().correct_offsets(&self.delay, self.scheduler(), now)?;
            // Consumers may have seen messages of the old master that were not copied.
            self.tables.offsets.forget_pulls();
            if may_have_lost {
                self.tables.old_offsets.begin(self.store.appended(), now);
            }
        }
        self.start_accepting(now);
        if self.tables.old_offsets.has_changes() {
            // Before the next messages, so that the members know of the loss if they keep those.
            self.agreement().log_tables(now);
        }
        let told = self.scheduler().register_all();
        tracing::info!(end = appended, "this broker is the master now");
        Ok(told)
    }

    fn start_accepting(&self, now: Millis) {
        self.transactions.reload();
        self.store.become_own();
        self.role.set(Role::Master);
        self.store.set_timer_delivers(true);
        self.outside.wake(now);
    }

    /// Makes this broker a slave with this id. Offsets that were committed here stay if the
    /// master's are smaller.
    pub fn follow(&self, id: i64, now: Millis) {
        let _changing = lock(&self.role.changing);
        let was = self.role.get();
        self.store.become_copy();
        if was == Role::Master {
            self.role.note_loss();
        }
        self.store.set_timer_delivers(false);
        if self.store.is_controlled() {
            // An operator may have set offsets back at the new master meanwhile.
            self.tables.offsets.keep_local_commits();
        } else {
            self.tables.offsets.become_slave();
        }
        self.role.set(Role::Slave(id));
        self.agreement().yield_tables();
        drop(self.scheduler().register_all());
        self.outside.wake(now);
        tracing::info!(id, was_master = was == Role::Master, "this broker is a slave now");
    }

    /// Saves the role for the next start, if there is a configuration file.
    pub fn note_role(&self, role: BrokerRole, id: i64) -> Result<(), SettingsError> {
        let settings = self.settings().with_role(role, id)?;
        self.outside.save_settings(&settings)?;
        self.settings.set(settings);
        Ok(())
    }
}
