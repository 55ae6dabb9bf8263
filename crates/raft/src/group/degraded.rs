//! Keeps members that are degraded or about to stop from leading while others can lead.
//!
//! A member is *degraded* while its disk is full, fails or is slow. It tells the others, and has a lower
//! priority in elections. Members that could lead themselves and whose log is as long do not vote for
//! it. A degraded leader names a successor ([`RaftNodeStatus::successor`](crate::RaftNodeStatus::successor)), and
//! its owner hands the leadership over. If all members are degraded, the leader stays.

use raft::StateRole;
use skua_protocol::Millis;

use super::RaftNode;
use crate::frame::FrameBody;
use crate::options::PeerId;

/// Milliseconds for which a member counts as degraded after it has said so. This is longer
/// than the time between two such messages, so that the leadership does not move back and forth at
/// the limit.
const DEGRADED_TTL_MS: i64 = 10_000;
/// A disk stalls if a sync takes this many milliseconds. That is half the time that clients wait.
const SYNC_STALL_MS: i64 = 1500;
/// A sync of a leader is late if it ends this many milliseconds after those of a majority, and takes
/// this many times as long.
const SYNC_LATE_MS: u64 = 75;
const SYNC_LATE_FACTOR: u64 = 4;
/// A disk is slow if most syncs are late in a period of at least this time and this many syncs.
const SLOW_PERIOD_MS_MIN: i64 = 3000;
const SLOW_PERIOD_SYNCS_MIN: u32 = 5;
/// A successor must have been heard within this many milliseconds, and must lag by at most this
/// many bytes.
const LAST_CONTACT_MS_MAX: i64 = 2000;
const LAG_BYTES_MAX: u64 = 1 << 20;

/// Priorities in an election.
pub(super) const PRIORITY_UNKNOWN: i64 = i64::MIN;
const PRIORITY_CANNOT_LEAD: i64 = -2;
const PRIORITY_SHOULD_NOT_LEAD: i64 = -1;
const PRIORITY_CAN_LEAD: i64 = 0;

/// Counts late syncs. A leader answers a send only after its own sync, but no follower delays a send.
#[derive(Debug, Default)]
pub(super) struct SlowDiskDetector {
    period_start: Millis,
    syncs: u32,
    late_syncs: u32,
    /// The result of the last period.
    is_slow: bool,
}

impl SlowDiskDetector {
    /// A sync that began at `since` has ended, `late_ms` after those of the others.
    pub(super) fn record(&mut self, since: Millis, late_ms: u64, now: Millis) {
        let others_ms = (now.since(since) as u64).saturating_sub(late_ms);
        let is_late =
            late_ms >= SYNC_LATE_MS && others_ms + late_ms >= others_ms * SYNC_LATE_FACTOR;
        if self.syncs == 0 {
            self.period_start = now;
        }
        self.syncs += 1;
        self.late_syncs += u32::from(is_late);
        if self.syncs >= SLOW_PERIOD_SYNCS_MIN && now.since(self.period_start) >= SLOW_PERIOD_MS_MIN
        {
            *self = Self { is_slow: self.late_syncs > self.syncs / 2, ..Self::default() };
        }
    }
}

impl RaftNode {
    /// Adds a tick to each sync that only this member's disk delays. So a leader is not slow if all disks are.
    pub(super) fn tick_late_syncs(&mut self) {
        let awaited = match self.node.raft.state {
            StateRole::Leader => self.node.raft.raft_log.committed,
            // A follower cannot compare. It stays slow until its syncs are fast, so that it does not lead again.
            _ if self.slow_disk.is_slow => u64::MAX,
            _ => return,
        };
        for sync in self.awaited_syncs.iter_mut().take_while(|it| it.last_index <= awaited) {
            sync.late_ms += self.options.tick_ms;
        }
    }

    /// True if acknowledgements have waited too long for this member's disk.
    pub(super) fn is_sync_stalled(&self) -> bool {
        self.awaited_syncs.front().is_some_and(|it| self.now.since(it.since) >= SYNC_STALL_MS)
    }

    pub(super) fn is_degraded(&self) -> bool {
        self.store.is_degraded() || self.is_sync_stalled() || self.slow_disk.is_slow
    }

    pub(super) fn set_priority(&mut self) {
        let priority = match (self.may_campaign(), self.is_degraded() || self.is_leaving) {
            // In term 0 the library cannot send a refusal, so nobody may have a lower priority.
            _ if self.node.raft.term == 0 => PRIORITY_UNKNOWN,
            (false, _) => PRIORITY_CANNOT_LEAD,
            (true, true) => PRIORITY_SHOULD_NOT_LEAD,
            (true, false) => PRIORITY_CAN_LEAD,
        };
        self.node.raft.set_priority(priority);
    }

    /// From now on, the others do not choose this member as their leader if they can avoid it.
    pub fn leave(&mut self) {
        self.is_leaving = true;
        self.tell_limits();
    }

    /// Tells all members if this one is degraded or is about to stop.
    pub(super) fn tell_limits(&mut self) {
        let is_degraded = self.is_degraded() || self.pending.is_some();
        let limits = [
            is_degraded.then_some(FrameBody::Degraded),
            self.is_leaving.then_some(FrameBody::Leaves),
        ];
        for body in limits.iter().flatten() {
            let own = self.options.id.0;
            let members: Vec<u64> = self.log.lock().state.members.ids().collect();
            for id in members.into_iter().filter(|id| *id != own) {
                self.send(id, body);
            }
        }
    }

    pub(super) fn is_leaving(&self, id: u64) -> bool {
        self.heard.get(&id).is_some_and(|heard| heard.is_leaving)
    }

    pub(super) fn take_degraded(&mut self, from: u64) {
        let until = self.now.plus(DEGRADED_TTL_MS);
        if let Some(heard) = self.heard.get_mut(&from) {
            heard.degraded_until = until;
        }
    }

    pub(super) fn is_peer_degraded(&self, id: u64) -> bool {
        let until = self.heard.get(&id).map_or(Millis(0), |heard| heard.degraded_until);
        until > self.now
    }

    /// The member that should lead instead of this one. `None` unless this member leads and is
    /// degraded.
    pub(super) fn successor(&self) -> Option<PeerId> {
        let takes_appends = self.leading.as_ref().is_some_and(|leading| leading.takes_appends());
        if self.node.raft.state != StateRole::Leader || !takes_appends || !self.is_degraded() {
            return None;
        }
        let log = self.log.lock();
        let lag = |id: u64| {
            let matched = self.node.raft.prs().get(id)?.matched;
            let end = log.index.end_of(matched).ok()??;
            (matched > 0).then(|| log.index.end().saturating_sub(end))
        };
        let is_heard = |id: u64| {
            self.heard.get(&id).is_some_and(|heard| self.now.since(heard.at) < LAST_CONTACT_MS_MAX)
        };
        let others = log.state.members.voters.iter().filter(|id| **id != self.options.id.0);
        let can_lead = others
            .filter(|id| is_heard(**id) && !self.is_peer_degraded(**id) && !self.is_leaving(**id));
        let near = can_lead.filter_map(|id| Some((lag(*id)?, *id)));
        near.filter(|(lag, _)| *lag <= LAG_BYTES_MAX).min().map(|(_, id)| PeerId(id))
    }
}
