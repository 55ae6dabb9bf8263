//! Starts an election early when the leader's connection ends, because the leader has then most
//! likely died.
//!
//! A wrong guess does no harm. A member that asks for votes early must first win a pre-vote.
//! Members that still hear the leader refuse it, and so does the leader. Terms do not grow by a
//! lost pre-vote.

use raft::StateRole;

use super::RaftNode;
use crate::error::GroupError;
use crate::options::PeerId;

/// The number of early attempts of each member. After that it waits for the election timeout.
const EARLY_ELECTION_ATTEMPTS: u32 = 4;

/// A leader whose connection has ended.
#[derive(Debug)]
pub(super) struct LostLeader {
    leader: u64,
    term: u64,
    /// The tick of the next attempt.
    at: u64,
    tries: u32,
}

impl RaftNode {
    /// Tells the group that the connection that brought a peer's frames has ended, and that there
    /// is no newer one. Call this at once. A wrong call costs only a few frames.
    pub fn peer_disconnected(&mut self, peer: PeerId) {
        let raft = &mut self.node.raft;
        let follows = raft.state == StateRole::Follower && raft.leader_id == peer.0;
        if !follows || peer.0 == 0 || self.ticks < self.ignore_disconnects_until {
            return;
        }
        // From now on this member gives its vote to a candidate. The next message from the leader
        // ends that.
        raft.election_elapsed = raft.election_elapsed.max(self.options.election_ticks);
        self.ignore_disconnects_until = self.ticks + self.options.election_ticks as u64;
        let at = self.ticks + 1 + self.rank(peer.0);
        self.lost_leader =
            Some(LostLeader { leader: peer.0, term: self.node.raft.term, at, tries: 0 });
    }

    /// This member's position in the order in which the followers try.
    fn rank(&self, leader: u64) -> u64 {
        let log = self.log.lock();
        let others = log.state.members.voters.iter().filter(|id| **id != leader);
        others.take_while(|id| **id != self.options.id.0).count() as u64
    }

    pub(super) fn tick_lost_leader(&mut self) -> Result<(), GroupError> {
        let Some(LostLeader { leader, term, at, tries }) = self.lost_leader else { return Ok(()) };
        let raft = &self.node.raft;
        let is_heard = raft.election_elapsed < self.options.election_ticks;
        let waits = match raft.state {
            StateRole::Follower => raft.leader_id == leader && !is_heard,
            // The last attempt had no answer.
            StateRole::PreCandidate => tries > 0,
            StateRole::Candidate | StateRole::Leader => false,
        };
        if !waits || raft.term != term || tries >= EARLY_ELECTION_ATTEMPTS {
            self.lost_leader = None;
            return Ok(());
        }
        if self.ticks < at || !raft.promotable() || !self.may_campaign() {
            return Ok(());
        }
        let others = self.log.lock().state.members.voters.len().saturating_sub(1) as u64;
        self.lost_leader =
            Some(LostLeader { leader, term, at: self.ticks + others.max(1), tries: tries + 1 });
        // The library does the same when its timeout has passed.
        self.node.raft.election_elapsed = 0;
        Ok(self.node.campaign()?)
    }
}
