//! Finds out whether a member has lost its store.
//!
//! A member's votes and acknowledged entries are in its store. If the store was lost, emptied or
//! replaced by an old copy, the member could help to elect a leader that lacks acknowledged
//! messages. So every member asks all others at its start in which earlier life they heard it. A
//! life is one run of the process. The store is lost if it is empty, or if it does not know of that
//! life. A member that has lost its store
//!
//! - follows no leader before all other voters have answered, or [`LOST_STORE_WAIT_MS`] have passed;
//! - does not vote in a term that a voter knew when it answered, because the member may have voted
//!   in that term already;
//! - votes only for a member whose log is as long as the longest log of a voter when it answered,
//!   because every acknowledged entry is in that log;
//! - does not try to become the leader before its own log is that long.
//!
//! A voter that does not answer may be the only one with an acknowledged entry. Then the member
//! votes again only after a leader, elected by others, has filled it (`suspect.rs`).
//!
//! A new group cannot wait for members that have never started. If a majority has answered within
//! `bootstrap_wait_ms`, and no log has an entry of a leader, the group is new.

use std::collections::{BTreeMap, BTreeSet};

use raft::{INVALID_ID, StateRole};

use super::RaftNode;
use crate::PeerId;
use crate::error::{ChangeError, GroupError};
use crate::frame::{FrameBody, FrameHeader, LastIncarnation};
use crate::state::Loss;

/// Milliseconds between two questions.
const REQUEST_RETRY_INTERVAL_MS: i64 = 100;
/// How often the log names the voters for which a member waits.
const WARN_INTERVAL_MS: i64 = 10_000;
/// The time for which a member asks if nothing seems to be lost.
const INCARNATION_QUERY_TIMEOUT_MS: i64 = 10_000;
/// The time for which a member that has lost its store waits for answers before it follows a
/// leader.
const LOST_STORE_WAIT_MS: i64 = 2000;
/// The time after its start for which a member refuses its vote to a candidate that has not
/// answered yet.
const STARTUP_VOTE_DELAY_MS: i64 = 1000;
/// A life is a time in milliseconds. Greater numbers are ignored, because no clock is that far
/// ahead.
const INCARNATION_MAX: u64 = u64::MAX / 2;

/// Term and index of a log's last entry. The greater of two ends belongs to the log that has all
/// acknowledged entries of both.
pub(super) type LogEnd = (u64, u64);

/// The answers of the other members to the question after earlier lives.
#[derive(Debug)]
pub(super) struct LostStoreCheck {
    /// The life before this one, as the store says; 0 if there was none.
    previous: u64,
    asked: i64,
    answers: BTreeMap<u64, LastIncarnation>,
    /// An operator has accepted the loss of the entries that only these voters have.
    given_up: BTreeSet<u64>,
}

impl LostStoreCheck {
    pub(crate) fn after(previous: u64) -> Self {
        Self {
            previous,
            asked: -REQUEST_RETRY_INTERVAL_MS,
            answers: BTreeMap::new(),
            given_up: BTreeSet::new(),
        }
    }

    pub(crate) fn forget(&mut self, peer: u64) {
        self.answers.remove(&peer);
    }
}

impl RaftNode {
    pub(super) fn is_bootstrap_late(&self) -> bool {
        self.now.0 >= self.options.bootstrap_wait_ms as i64
    }

    pub(super) fn loss(&self) -> Loss {
        self.log.lock().state.loss
    }

    /// The other voters. Before the group has started, the other configured peers.
    fn other_voters(&self) -> Vec<u64> {
        let own = self.options.id.0;
        let log = self.log.lock();
        let voters = if log.state.members.is_empty() {
            self.options.peers.iter().map(|peer| peer.id.0).collect()
        } else {
            log.state.members.voters.clone()
        };
        voters.into_iter().filter(|id| *id != own).collect()
    }

    /// The greatest end of a log that a voter reported. `None` while too few voters have answered.
    pub(super) fn longest_log(&self) -> Option<LogEnd> {
        let mut others = self.other_voters();
        if self.loss() != Loss::Store {
            let LostStoreCheck { answers, given_up, .. } = &self.lost_store_check;
            others.retain(|id| answers.contains_key(id) || !given_up.contains(id));
        }
        let answers: Vec<_> =
            others.iter().filter_map(|id| self.lost_store_check.answers.get(id)).collect();
        let longest = answers.iter().map(|answer| answer.log_end).max().unwrap_or_default();
        let is_new_group = || {
            answers.len() + 1 > others.len().div_ceil(2)
                && self.is_bootstrap_late()
                && self.log.lock().is_new()
                && answers.iter().all(|answer| answer.is_new)
        };
        (answers.len() == others.len() || is_new_group()).then_some(longest)
    }

    /// The silent voters that keep this member from voting, each with a text for operators.
    pub(super) fn awaited_voters(&self) -> Vec<(PeerId, String)> {
        if self.loss() != Loss::Entries || self.node.raft.leader_id != INVALID_ID {
            return Vec::new();
        }
        let LostStoreCheck { answers, given_up, .. } = &self.lost_store_check;
        let mut silent = self.other_voters();
        silent.retain(|id| !answers.contains_key(id) && !given_up.contains(id));
        let own = self.options.id;
        let describe = |id| {
            let text = format!(
                "{own} does not vote until {id} answers, because only {id} may still have some \
                 acknowledged messages. Start {id}. If it is lost, see `skua raft give-up --help`"
            );
            (id, text)
        };
        silent.into_iter().map(PeerId).map(describe).collect()
    }

    /// Ends the wait for a silent voter, for this run. Entries that only this voter has are then lost.
    /// A member that waits for nobody does nothing.
    pub fn give_up(&mut self, voter: PeerId) -> Result<(), ChangeError> {
        if !self.other_voters().contains(&voter.0) {
            return Err(ChangeError::Unknown(voter.0));
        } else if self.loss() == Loss::Store {
            return Err(ChangeError::Invalid(format!(
                "{} has lost its store, so it cannot vote. Run `skua raft restore` at another member",
                self.options.id
            )));
        }
        if self.awaited_voters().iter().any(|(id, _)| *id == voter) {
            skua_coverage::warn!(%voter, "an operator has given up the messages that only this voter has");
            self.lost_store_check.given_up.insert(voter.0);
        }
        Ok(())
    }

    /// True if this member has lost its store and must still wait for answers.
    pub(super) fn waits_for_answers(&self) -> bool {
        self.loss() == Loss::Store
            && self.now.0 < LOST_STORE_WAIT_MS
            && self.longest_log().is_none()
    }

    /// True if `candidate` might know of a lost store and has not answered yet.
    pub(super) fn may_know_of_lost_store(&self, candidate: u64) -> bool {
        self.now.0 < STARTUP_VOTE_DELAY_MS
            && !self.lost_store_check.answers.contains_key(&candidate)
    }

    pub(super) fn ask_last_incarnations(&mut self) {
        let age = self.now.0;
        if age - self.lost_store_check.asked < REQUEST_RETRY_INTERVAL_MS
            || (age >= INCARNATION_QUERY_TIMEOUT_MS && self.loss() == Loss::None)
        {
            return;
        }
        let last = std::mem::replace(&mut self.lost_store_check.asked, age);
        if last / WARN_INTERVAL_MS < age / WARN_INTERVAL_MS {
            for (_, cause) in self.awaited_voters() {
                skua_coverage::error!(cause, "this member waits for a voter");
            }
        }
        for id in self.other_voters() {
            if !self.lost_store_check.answers.contains_key(&id) {
                self.send(id, &FrameBody::AskLastIncarnation);
            }
        }
    }

    /// Answers which earlier life of the asking member is known, and where this log ends.
    pub(super) fn tell_last_incarnation(&mut self, head: &FrameHeader) {
        if !self.heard.contains_key(&head.from) {
            return;
        }
        let answer = {
            let log = self.log.lock();
            let heard = log.state.incarnations.get(&head.from).copied().unwrap_or_default();
            let known = if heard.last == head.incarnation { heard.before } else { heard.last };
            let last = log.index.last();
            let term = log.index.term(last).ok().flatten().unwrap_or(0);
            let log_end = (term, last);
            let term = self.node.raft.term;
            LastIncarnation { asked: head.incarnation, known, term, log_end, is_new: log.is_new() }
        };
        self.send(head.from, &FrameBody::LastIncarnation(answer));
    }

    pub(super) fn take_last_incarnation(
        &mut self,
        head: &FrameHeader,
        answer: LastIncarnation,
    ) -> Result<(), GroupError> {
        let (from, known, incarnation) =
            (head.from, answer.known, self.log.lock().state.incarnation);
        if answer.asked != incarnation || known >= INCARNATION_MAX {
            return Ok(());
        }
        self.answered_origins.insert(from, head.origin);
        let has_answered = self.lost_store_check.answers.contains_key(&from);
        let leads = self.node.raft.state == StateRole::Leader;
        if known > incarnation && (has_answered || leads) {
            // This store is not older than that life, so a stranger has used this member's id.
            let mut log = self.log.lock();
            log.state.incarnation = known + 1;
            log.save(true)?;
        }
        if has_answered {
            return Ok(());
        }
        if known > self.lost_store_check.previous && !leads {
            self.note_unknown_incarnation(known)?;
            if known > incarnation {
                // This life has just changed, and the other members ignore the old one. They are
                // asked again.
                return Ok(());
            }
        }
        self.lost_store_check.answers.insert(from, answer);
        if self.loss() == Loss::Store && self.longest_log().is_some() {
            self.skip_voted_terms();
        }
        self.resume_voting()
    }

    /// Notes that another member heard this one in a life that the store does not know.
    fn note_unknown_incarnation(&mut self, known: u64) -> Result<(), GroupError> {
        let mut log = self.log.lock();
        let state = &mut log.state;
        if known > state.incarnation {
            // The clock was set back.
            state.incarnation = known + 1;
            self.lost_store_check.answers.clear();
            self.lost_store_check.asked = -REQUEST_RETRY_INTERVAL_MS;
        }
        drop(log);
        self.distrust_store()
    }

    /// Marks the store as lost: it lacks votes or entries that this member has given.
    pub(super) fn distrust_store(&mut self) -> Result<(), GroupError> {
        let mut log = self.log.lock();
        if log.state.loss != Loss::Store {
            skua_coverage::warn!(
                "the store is older than this member's last run; this member does not vote until the others \
                 have filled it"
            );
        }
        log.state.loss = Loss::Store;
        log.save(true)?;
        drop(log);
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Follower {
            raft.become_follower(raft.term, INVALID_ID);
        }
        Ok(())
    }

    /// Prevents a vote in a term in which this member may have voted before it lost its store. Such
    /// a vote only counted for a candidate that knew the term by then, so later terms are safe.
    fn skip_voted_terms(&mut self) {
        let others = self.other_voters();
        let answers = others.iter().filter_map(|id| self.lost_store_check.answers.get(id));
        let newest = answers.map(|answer| answer.term).max().unwrap_or(0);
        let own = self.options.id.0;
        let raft = &mut self.node.raft;
        if raft.term < newest {
            raft.become_follower(newest, INVALID_ID);
        }
        if raft.term == newest && raft.term > 0 && raft.vote == INVALID_ID {
            raft.vote = own;
        }
    }
}
