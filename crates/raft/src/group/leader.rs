//! The leader's part: makes entries from the bytes that connections append.

use raft::StateRole;
use skua_protocol::PhysicalOffset;
use skua_protocol::blocking::block_in_place;
use skua_store::Epoch;

use super::RaftNode;
use super::read_index::ReadIndexRequests;
use crate::error::{ChangeError, GroupError};
use crate::log::DataHeader;
use crate::log_chunk;
use crate::members::MembershipChange;
use crate::options::{ADDRESS_LEN_MAX, PEERS_MAX, PeerId};

/// The most bytes that a learner may lag when it gets the vote.
const PROMOTE_LAG_BYTES_MAX: u64 = 4 << 20;
/// Milliseconds that a successor has to catch up.
const LEADER_TRANSFER_TIMEOUT_MS: i64 = 3000;

/// The state of an elected leader.
#[derive(Debug)]
pub(super) struct LeaderState {
    pub term: u64,
    /// `None` until this leader takes appends.
    epoch: Option<Epoch>,
    /// The offset up to which the log was proposed.
    proposed: u64,
    transfer: Option<LeaderTransfer>,
    /// The last committed entry that the followers were told about.
    told_committed: u64,
    pub questions: ReadIndexRequests,
}

#[derive(Debug)]
struct LeaderTransfer {
    to: u64,
    until: i64,
    is_sent: bool,
}

impl LeaderState {
    pub(crate) fn takes_appends(&self) -> bool {
        self.epoch.is_some()
    }
}

impl RaftNode {
    /// Notices that this member was elected or has lost the leadership.
    pub(super) fn check_leading(&mut self) -> Result<(), GroupError> {
        let leads = self.node.raft.state == StateRole::Leader;
        let term = self.node.raft.term;
        if let Some(leading) = &self.leading
            && !(leads && leading.term == term)
        {
            // This also ends appends that wait for the group.
            self.store.close_appends();
            self.leading = None;
            self.outgoing.clear();
            let end = self.log.lock().index.end();
            // Bytes that were never proposed exist only here.
            block_in_place(|| self.store.truncate_to(PhysicalOffset(end)))?;
        }
        if leads && self.leading.is_none() {
            self.generate_origin()?;
            self.leading = Some(LeaderState {
                term,
                epoch: None,
                proposed: self.store.appended().0,
                transfer: None,
                told_committed: 0,
                questions: ReadIndexRequests::after(self.store.leadership_checks()),
            });
        }
        Ok(())
    }

    /// Takes appends once all earlier entries are committed and dispatched.
    pub(super) fn try_open(&mut self) {
        let Some(leading) = &mut self.leading else { return };
        if leading.takes_appends() || !self.node.raft.apply_to_current_term() {
            return;
        }
        self.store.dispatch_inline();
        // Connections append as soon as the store is open, and their bytes are not proposed yet.
        if let Some((epoch, end)) = self.store.open_appends() {
            leading.epoch = Some(epoch);
            leading.proposed = end.0;
        }
    }

    /// Proposes the next piece of the log. Returns false if there is none, or if it must wait.
    pub(super) fn propose_next(&mut self) -> Result<bool, GroupError> {
        let confirmed = self.store.confirmed().0;
        let Some(leading) = &mut self.leading else { return Ok(false) };
        let from = leading.proposed;
        let under_way = from.saturating_sub(confirmed);
        if !leading.takes_appends()
            || self.node.raft.lead_transferee.is_some()
            || under_way >= self.options.uncommitted_bytes
        {
            return Ok(false);
        }
        let until = self.store.appended().0;
        assert!(from <= until, "a leader has cut bytes that it has proposed");
        let log = &self.node.raft.raft_log;
        let rounds = log.last_index() - log.committed;
        let is_full = until.saturating_sub(from) >= self.options.entry_bytes as u64;
        if rounds >= self.options.rounds && !is_full {
            return Ok(false);
        }
        let Some(piece) =
            log_chunk::next_piece(&self.store, from, until, self.options.entry_bytes)?
        else {
            return Ok(false);
        };
        let DataHeader { len, .. } = piece.header;
        let before = self.node.raft.raft_log.last_index();
        match self.node.propose(piece.header.encode(), piece.data.to_vec()) {
            Ok(()) if self.node.raft.raft_log.last_index() == before + 1 => {
                leading.proposed = from + u64::from(len);
                Ok(true)
            }
            Ok(()) | Err(raft::Error::ProposalDropped) => Ok(false),
            Err(cause) => Err(cause.into()),
        }
    }

    /// Tells the followers up to where the log is committed, if no entry has told them.
    pub(super) fn tick_commit(&mut self) {
        let committed = self.node.raft.raft_log.committed;
        if let Some(leading) = &mut self.leading
            && leading.told_committed < committed
        {
            leading.told_committed = committed;
            self.node.ping();
        }
    }

    /// Hands the leadership to another voter. Until then the store refuses new sends, and the sends
    /// in progress are answered. [`RaftNodeStatus::transferring`](crate::RaftNodeStatus::transferring) shows the
    /// progress.
    pub fn transfer(&mut self, to: PeerId) -> Result<(), ChangeError> {
        let is_voter = self.log.lock().state.members.voters.contains(&to.0);
        let is_worse = self.is_peer_degraded(to.0) && !self.is_degraded();
        let Some(leading) = &mut self.leading else { return Err(ChangeError::NotLeader) };
        if !is_voter {
            return Err(ChangeError::Unknown(to.0));
        }
        if leading.transfer.is_some() || !leading.takes_appends() {
            return Err(ChangeError::Busy);
        }
        if to == self.options.id {
            return Ok(());
        }
        if is_worse {
            return Err(ChangeError::Degraded(to.0));
        }
        self.store.pause_appends();
        let until = self.now.0 + LEADER_TRANSFER_TIMEOUT_MS;
        leading.transfer = Some(LeaderTransfer { to: to.0, until, is_sent: false });
        Ok(())
    }

    pub(super) fn transferring(&self) -> Option<PeerId> {
        let transfer = self.leading.as_ref()?.transfer.as_ref()?;
        Some(PeerId(transfer.to))
    }

    pub(super) fn tick_transfer(&mut self) -> Result<(), GroupError> {
        // A leader confirms only records that are on its own disk.
        let all_agreed = self.store.appended() == self.store.confirmed() || self.is_sync_stalled();
        let last = self.node.raft.raft_log.last_index();
        let Some(leading) = &mut self.leading else { return Ok(()) };
        let Some(transfer) = &mut leading.transfer else { return Ok(()) };
        let has_all =
            self.node.raft.prs().get(transfer.to).is_some_and(|peer| peer.matched == last);
        if !transfer.is_sent && all_agreed && has_all {
            transfer.is_sent = true;
            let to = transfer.to;
            self.node.transfer_leader(to);
            return self.advance();
        }
        let is_over = self.now.0 >= transfer.until;
        if is_over || (transfer.is_sent && self.node.raft.lead_transferee.is_none()) {
            skua_coverage::warn!(
                to = %PeerId(transfer.to),
                "the leadership was not taken over, so this member keeps it"
            );
            if self.node.raft.lead_transferee.is_some() {
                self.node.raft.abort_leader_transfer();
            }
            leading.transfer = None;
            self.store.resume_appends();
            return self.advance();
        }
        Ok(())
    }

    /// Proposes a change of the members. The status shows when it is done.
    pub fn propose_change(&mut self, change: &MembershipChange) -> Result<(), ChangeError> {
        if self.leading.as_ref().is_none_or(|leading| !leading.takes_appends()) {
            return Err(ChangeError::NotLeader);
        }
        if self.pending.is_some()
            || self.node.raft.has_pending_conf()
            || self.node.raft.lead_transferee.is_some()
        {
            return Err(ChangeError::Busy);
        }
        self.check_change(change)?;
        let before = self.node.raft.raft_log.last_index();
        let raft_change = change.to_raft();
        match self.node.propose_conf_change(change.encode(), raft_change) {
            Ok(()) if self.node.raft.raft_log.last_index() == before + 1 => {}
            Ok(()) | Err(raft::Error::ProposalDropped) => return Err(ChangeError::Busy),
            Err(cause) => return Err(ChangeError::Invalid(cause.to_string())),
        }
        if let Err(cause) = self.advance() {
            // The next tick returns this error and ends the process.
            let what = cause.to_string();
            self.failed = Some(cause);
            return Err(ChangeError::LeaderFails(what));
        }
        Ok(())
    }

    fn check_change(&self, change: &MembershipChange) -> Result<(), ChangeError> {
        let id = change.id().0;
        let log = self.log.lock();
        let members = &log.state.members;
        let (votes, learns) = (members.voters.contains(&id), members.learners.contains(&id));
        match change {
            MembershipChange::AddLearner(peer) => {
                let address = &peer.address;
                if id == 0 || address.is_empty() || address.len() > ADDRESS_LEN_MAX {
                    return Err(ChangeError::Invalid(format!("invalid peer address {address:?}")));
                }
                if members.ids().count() >= PEERS_MAX {
                    return Err(ChangeError::Invalid(format!(
                        "the group can have at most {PEERS_MAX} members"
                    )));
                }
                if votes || learns { Err(ChangeError::Known(id)) } else { Ok(()) }
            }
            MembershipChange::Promote(_) if !learns => Err(ChangeError::Unknown(id)),
            MembershipChange::Promote(_) => {
                let matched = self.node.raft.prs().get(id).map_or(0, |peer| peer.matched);
                let at = log.index.end_of(matched).ok().flatten().unwrap_or(0);
                let lag = log.index.end().saturating_sub(at);
                if lag > PROMOTE_LAG_BYTES_MAX || matched == 0 {
                    return Err(ChangeError::Behind { id, lag });
                }
                Ok(())
            }
            MembershipChange::Remove(_) if !votes && !learns => Err(ChangeError::Unknown(id)),
            MembershipChange::Remove(id) if *id == self.options.id => Err(ChangeError::Leads),
            MembershipChange::Remove(_) => Ok(()),
        }
    }
}
