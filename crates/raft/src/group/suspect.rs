//! A member that may have lost entries that it acknowledged, in a power cut or with its store.
//!
//! Such a member does not vote. It votes again when its log is as long as the longest log of all
//! voters (`lost_store.rs`), or as long as the leader's log was when the member asked. Every
//! acknowledged entry that was committed is in those logs.
//!
//! A silent voter may be the only one with such an entry, so only an operator can give it up.

use raft::{INVALID_ID, ProgressState, StateRole};
use skua_protocol::Millis;

use super::RaftNode;
use crate::error::GroupError;
use crate::frame::FrameBody;
use crate::state::Loss;
use crate::status::RaftRole;

/// Milliseconds between two questions.
const REQUEST_RETRY_INTERVAL_MS: i64 = 200;

/// The entry that the log must reach before the member has caught up, or votes again.
#[derive(Debug)]
pub(super) struct CatchUpTarget {
    leader: u64,
    term: u64,
    asked: Millis,
    last: Option<u64>,
}

impl RaftNode {
    /// Says whether this member may have lost committed entries, and no leader has made up for that
    /// yet. Its votes then tell the candidate, whose own log may never have had these entries.
    pub fn set_may_lack_entries(&mut self, may_lack_entries: bool) {
        self.may_lack_entries = may_lack_entries;
    }

    /// Asks the leader for its last entry, unless it has answered already.
    pub(super) fn ask_last_entry(&mut self, leader: u64, term: u64) {
        if self.has_caught_up && self.loss() == Loss::None {
            return;
        }
        let now = self.now;
        match &mut self.target {
            Some(target) if (target.leader, target.term) == (leader, term) => {
                if target.last.is_some() || now.since(target.asked) < REQUEST_RETRY_INTERVAL_MS {
                    return;
                }
                target.asked = now;
            }
            other => *other = Some(CatchUpTarget { leader, term, asked: now, last: None }),
        }
        self.send(leader, &FrameBody::AskLastEntry);
    }

    pub(super) fn tell_last_entry(&mut self, to: u64) {
        if self.node.raft.state == StateRole::Leader {
            let (term, last) = (self.node.raft.term, self.node.raft.raft_log.last_index());
            self.send(to, &FrameBody::LastEntry { term, last });
        }
    }

    pub(super) fn take_target(
        &mut self,
        from: u64,
        term: u64,
        last: u64,
    ) -> Result<(), GroupError> {
        if let Some(target) = &mut self.target
            && (target.leader, target.term) == (from, term)
            && target.last.is_none()
        {
            target.last = Some(last);
        }
        self.resume_voting()
    }

    /// Whether the log has all entries that the leader had when this member asked.
    fn is_filled(&self) -> bool {
        let target = self.target.as_ref().filter(|target| target.term == self.node.raft.term);
        target.and_then(|target| target.last).is_some_and(|last| self.log.lock().applied >= last)
    }

    /// Notes the first time in this run that this member leads, or has what its leader had.
    pub(super) fn note_caught_up(&mut self) {
        let is_current = matches!(self.role, RaftRole::Leader { .. }) || self.is_filled();
        if !self.has_caught_up && is_current && self.log.lock().is_whole() {
            self.has_caught_up = true;
            // A later suspicion needs a later answer.
            self.target = None;
        }
    }

    /// Lets the member vote again if it has everything.
    pub(super) fn resume_voting(&mut self) -> Result<(), GroupError> {
        if self.loss() == Loss::None || !self.has_begun() || self.log.lock().state.copying {
            return Ok(());
        }
        let persisted = self.node.raft.raft_log.persisted;
        let durable = (self.log.lock().index.term(persisted)?.unwrap_or(0), persisted);
        let term = self.node.raft.term;
        let target = self.target.as_ref().filter(|target| target.term == term);
        let is_filled = self.is_filled();
        if !is_filled && self.longest_log().is_none_or(|longest| durable < longest) {
            return Ok(());
        }
        if let Some(leader) = target.map(|target| target.leader)
            && self.node.raft.vote == INVALID_ID
        {
            // The member may have voted for somebody else in this term before it lost its store.
            self.node.raft.vote = leader;
        }
        self.target = None;
        let mut log = self.log.lock();
        log.state.loss = Loss::None;
        log.save(true)?;
        skua_coverage::info!("this member has all entries again and votes");
        Ok(())
    }

    /// Notes that a follower has lost entries that it had acknowledged, so that the library sends
    /// them again.
    pub(super) fn take_entries_lost(&mut self, from: u64, term: u64, last: u64) {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Leader || raft.term != term {
            return;
        }
        if let Some(progress) = raft.mut_prs().get_mut(from)
            && last < progress.matched
        {
            skua_coverage::warn!(
                member = %crate::PeerId(from),
                last,
                matched = progress.matched,
                "the peer has lost entries that it had acknowledged"
            );
            progress.matched = last;
            if progress.state != ProgressState::Snapshot {
                progress.become_probe();
            }
        }
    }
}
