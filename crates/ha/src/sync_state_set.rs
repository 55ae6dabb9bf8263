//! The sync-state set as its master sees it, the confirm offset, and the master's lease.
//!
//! The controller elects only members of the set. So a record is confirmed when every replica has
//! it that *may* be a member at the controller. A slave counts from before the master asks to add
//! it, until the controller has said that it is out. No clock is needed for that rule.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::Millis;
use skua_protocol::body::SyncStateSet;

/// A slave may join if it lags by at most this time.
const JOIN_LAG_MS_MAX: i64 = 1_000;
/// The pause before a slave is proposed again that the controller has refused.
const PROPOSAL_RETRY_DELAY_MS: i64 = 1_000;
/// How long a new master waits for a slave before it confirms records alone.
const SLAVE_WAIT_TIMEOUT_MS: i64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub struct SyncStateOptions {
    /// Records are confirmed only when all members have them (`allAckInSyncStateSet`).
    pub all_ack: bool,
    /// Milliseconds that a member may lag (`haMaxTimeSlaveNotCatchup`).
    pub lag_max_ms: i64,
    /// Milliseconds for which an answer of the controller lets the master take sends.
    pub lease_ms: i64,
}

/// A connected slave.
#[derive(Clone, Copy, Debug)]
struct Slave {
    acked: u64,
    /// The slave has everything that the log had at this time.
    caught_up_at: Option<Millis>,
    /// An end of the log that the slave must reach next, and when the log had that end.
    target: (u64, Millis),
    refused_at: Option<Millis>,
}

/// The state of a master in one epoch. All times come from a clock that never goes back.
#[derive(Clone, Debug)]
pub struct SyncStateTracker {
    pub rules: SyncStateOptions,
    own_id: i64,
    epoch_start: u64,
    /// The newest set that the controller has named.
    agreed: SyncStateSet,
    /// The proposal that waits for its answer.
    asked: Option<BTreeSet<i64>>,
    /// The replicas in proposals without an answer. The controller may still accept these proposals.
    doubtful: BTreeSet<i64>,
    /// The last proposal that the controller refused.
    refused: Option<BTreeSet<i64>>,
    slaves: BTreeMap<i64, Slave>,
    confirmed: u64,
    alone_from: Option<Millis>,
    heard_at: Millis,
}

impl SyncStateTracker {
    /// For a master that was just elected, and whose log ends at `epoch_start`.
    pub fn new(
        rules: SyncStateOptions,
        own_id: i64,
        agreed: SyncStateSet,
        epoch_start: u64,
        now: Millis,
    ) -> Self {
        Self {
            rules,
            own_id,
            epoch_start,
            agreed,
            asked: None,
            doubtful: BTreeSet::new(),
            refused: None,
            slaves: BTreeMap::new(),
            confirmed: epoch_start,
            alone_from: Some(now.plus(SLAVE_WAIT_TIMEOUT_MS)),
            heard_at: now,
        }
    }

    /// Lets the lease begin earlier than the epoch, because the promotion has taken time.
    pub fn with_lease_from(self, heard_at: Millis) -> Self {
        Self { heard_at, ..self }
    }

    /// The members as the controller has named them, including the master.
    pub fn members(&self) -> &BTreeSet<i64> {
        &self.agreed.sync_state_set
    }

    /// The slaves among the members that have the log up to `end`.
    pub fn members_with(&self, end: u64) -> impl Iterator<Item = i64> {
        let has_log = move |id: &i64| self.slaves.get(id).is_some_and(|slave| slave.acked >= end);
        self.members().iter().copied().filter(has_log)
    }

    /// Ends the wait of a new master for its first slave, because no other replica lives.
    pub fn stop_waiting_for_slaves(&mut self) {
        self.alone_from = None;
    }

    /// Notes that a slave has the log up to `offset`. The master's log ends at `end`. Do not call
    /// this for a slave with `asyncLearner`.
    pub fn acked(&mut self, id: i64, offset: u64, end: u64, now: Millis) {
        if id != self.own_id {
            let new = Slave { acked: 0, caught_up_at: None, target: (end, now), refused_at: None };
            self.slaves.entry(id).or_insert(new).acked = offset;
        }
    }

    /// Notes that the connection of a slave has ended.
    pub fn disconnected(&mut self, id: i64) {
        self.slaves.remove(&id);
    }

    /// Returns the confirm offset of a log that ends at `end`. Call this after each event, and
    /// several times a second. The offset never goes back.
    pub fn confirm(&mut self, end: u64, now: Millis) -> u64 {
        for slave in self.slaves.values_mut().filter(|slave| slave.acked >= slave.target.0) {
            slave.caught_up_at = Some(if slave.acked >= end { now } else { slave.target.1 });
            slave.target = (end, now);
        }
        // The offset also waits for slaves that are about to join. Under load they would never
        // reach it otherwise.
        let electable = self.members().iter().chain(self.asked.iter().flatten());
        let needed = electable.chain(&self.doubtful).copied().chain(self.near(now));
        let acked = |id| self.slaves.get(&id).map_or(0, |slave| slave.acked);
        let held = match needed.filter(|id| *id != self.own_id).map(acked).min() {
            _ if !self.rules.all_ack => end,
            Some(least) => least.min(end),
            None if self.alone_from.is_some_and(|from| now < from) => 0,
            None => end,
        };
        self.confirmed = self.confirmed.max(held);
        self.confirmed
    }

    /// The slaves that lag so little that they may join.
    fn near(&self, now: Millis) -> impl Iterator<Item = i64> {
        let most = JOIN_LAG_MS_MAX.min(self.rules.lag_max_ms);
        let is_near = move |slave: &Slave| {
            slave.caught_up_at.is_some_and(|at| now.since(at) <= most)
                && slave.refused_at.is_none_or(|at| now.since(at) >= PROPOSAL_RETRY_DELAY_MS)
        };
        self.slaves.iter().filter(move |(_, slave)| is_near(slave)).map(|(id, _)| *id)
    }

    fn is_in_sync(&self, id: i64, now: Millis) -> bool {
        let least = if self.rules.all_ack { self.confirmed } else { self.epoch_start };
        let keeps_up = |slave: &Slave| {
            let lag_ms = now.since(slave.caught_up_at.unwrap_or(slave.target.1));
            slave.acked >= least && lag_ms <= self.rules.lag_max_ms
        };
        id == self.own_id || self.slaves.get(&id).is_some_and(keeps_up)
    }

    /// True if [`propose`](Self::propose) has something to ask for.
    pub fn wants_change(&self, now: Millis) -> bool {
        self.asked.is_none()
            && (self.members().iter().any(|id| !self.is_in_sync(*id, now))
                || self.newcomer(now).is_some())
    }

    fn newcomer(&self, now: Millis) -> Option<i64> {
        self.near(now).find(|id| !self.members().contains(id) && self.is_in_sync(*id, now))
    }

    /// Returns the body of the next request 1001, if the set should change. Its outcome goes to
    /// [`heard`](Self::heard), [`refused`](Self::refused) or [`unanswered`](Self::unanswered).
    pub fn propose(&mut self, now: Millis) -> Option<SyncStateSet> {
        if !self.wants_change(now) {
            return None;
        }
        let mut wanted = self.members().clone();
        wanted.retain(|id| self.is_in_sync(*id, now));
        // The controller refuses every set with a replica that it takes for dead. So slaves join
        // one by one, and a smaller set that was refused shrinks to the master.
        if wanted == *self.members() {
            wanted.extend(self.newcomer(now));
        } else if self.refused.as_ref() == Some(&wanted) {
            wanted = BTreeSet::from([self.own_id]);
        }
        assert!(self.asked.is_none(), "two proposals wait for their answers");
        let has_confirmed = |id: &i64| {
            *id == self.own_id || self.slaves.get(id).is_some_and(|it| it.acked >= self.confirmed)
        };
        assert!(
            !self.rules.all_ack || wanted.iter().all(has_confirmed),
            "a slave that lacks confirmed records could be elected"
        );
        self.asked = Some(wanted.clone());
        Some(SyncStateSet { sync_state_set: wanted, ..self.agreed })
    }

    /// Takes the set from an answer that names this master in this epoch, and renews the lease.
    /// `lease_from` is no later than the request.
    pub fn heard(&mut self, set: SyncStateSet, lease_from: Millis) {
        self.heard_at = self.heard_at.max(lease_from);
        if set.sync_state_set_epoch > self.agreed.sync_state_set_epoch {
            // The controller refuses all earlier proposals now, because they have an old epoch.
            (self.agreed, self.asked, self.refused) = (set, None, None);
            self.doubtful.clear();
            self.alone_from = None;
        }
    }

    /// Notes that the controller will never accept the last proposal.
    pub fn refused(&mut self, now: Millis) {
        let Some(asked) = self.asked.take() else { return };
        for id in asked.difference(&self.agreed.sync_state_set) {
            self.slaves.entry(*id).and_modify(|slave| slave.refused_at = Some(now));
        }
        self.refused = Some(asked);
    }

    /// Notes that nobody knows whether the controller has accepted the last proposal, or will.
    pub fn unanswered(&mut self) {
        self.doubtful.extend(self.asked.take().into_iter().flatten());
    }

    /// True if only an election lets records be confirmed again: a slave is gone whose proposal has
    /// no answer. The master cannot cancel that proposal, because the controller refuses a set
    /// without a change. Ask this right after [`heard`](Self::heard).
    pub fn needs_election(&self, now: Millis) -> bool {
        self.rules.all_ack
            && self.asked.is_none()
            && !self.wants_change(now)
            && self.doubtful.iter().any(|id| !self.is_in_sync(*id, now))
    }

    /// False if the controller has been silent for so long that another master may exist.
    pub fn has_lease(&self, now: Millis) -> bool {
        now < self.lease_ends()
    }

    pub fn lease_ends(&self) -> Millis {
        Millis(self.heard_at.0.saturating_add(self.rules.lease_ms))
    }
}

#[cfg(test)]
mod tests;
