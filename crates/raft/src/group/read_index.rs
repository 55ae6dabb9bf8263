//! Confirms with a round of heartbeats that this member still leads. No entry is written.
//!
//! Callers ask through the store ([`skua_store::StoreControl::confirm_leadership`]). Only one round is in
//! progress at a time. It answers everybody who asked before it started. Later questions are
//! answered together by the next round. If the frames of a round are lost, the next heartbeats
//! repeat them. A leader that hears no majority loses the leadership, and the store then gives the
//! callers an error.

use raft::ReadState;

use super::RaftNode;

/// The questions of one term.
#[derive(Debug)]
pub(super) struct ReadIndexRequests {
    /// The newest question that a round was started for.
    asked: u64,
    /// True while that round is in progress.
    is_asking: bool,
    /// The entry that was committed when the round started, if the round is over and the entry is
    /// not applied here yet.
    waits_for: Option<u64>,
}

impl ReadIndexRequests {
    /// Earlier questions belong to earlier terms.
    pub(crate) fn after(asked: u64) -> Self {
        Self { asked, is_asking: false, waits_for: None }
    }

    /// True if `context` belongs to the round in progress.
    pub(crate) fn is_asked(&self, context: &[u8]) -> bool {
        self.is_asking && context == self.asked.to_be_bytes()
    }
}

impl RaftNode {
    pub(super) fn ask_members(&mut self) {
        // The library may drop the question before appends are taken, and nobody asks before then.
        let Some(leading) = self.leading.as_mut().filter(|leading| leading.takes_appends()) else {
            return;
        };
        let asked = self.store.leadership_checks();
        let questions = &mut leading.questions;
        if !questions.is_asking && questions.asked < asked {
            (questions.asked, questions.is_asking) = (asked, true);
            self.node.read_index(asked.to_be_bytes().to_vec());
        }
    }

    /// Takes the results of finished rounds.
    pub(super) fn take_answers(&mut self, states: &[ReadState]) {
        let Some(leading) = &mut self.leading else { return };
        let questions = &mut leading.questions;
        let is_this = |state: &&ReadState| state.request_ctx == questions.asked.to_be_bytes();
        if let Some(state) = states.iter().find(is_this).filter(|_| questions.is_asking) {
            questions.waits_for = Some(state.index);
        }
        let applied = self.log.lock().applied;
        if questions.waits_for.is_some_and(|index| index <= applied) {
            (questions.is_asking, questions.waits_for) = (false, None);
            self.store.complete_leadership_checks(questions.asked);
        }
    }
}
