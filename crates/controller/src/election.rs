//! The choice of a master (Java: `DefaultElectPolicy`).

use std::cmp::Reverse;

use skua_coverage::mark;
use skua_protocol::Millis;

use crate::error::ControllerError;
use crate::liveness::BrokerLiveness;
use crate::table::{BrokerId, BrokerSet};

/// The master epochs that are skipped for adopted brokers, because a running broker may know of
/// later epochs than its log has.
const ADOPTED_EPOCH_GAP: i32 = 100;
/// Heartbeats do not tell the epoch of the sync-state set. So adopted brokers are assumed to have
/// seen fewer changes than this in an average master epoch.
const ADOPTED_CHANGES_PER_EPOCH: i32 = 1000;
/// The highest epoch that is taken from a heartbeat, so that room is left for later elections.
const HEARTBEAT_EPOCH_MAX: i32 = 1_000_000;

/// The cause of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionTrigger {
    /// The controller looks for a master by itself.
    Automatic,
    /// This broker knows no master.
    AskedBy(BrokerId),
    /// An operator, or a master that stops, wants this broker as master.
    Designated(BrokerId),
}

/// The facts of an election, apart from the table.
pub(crate) struct Election<'a> {
    pub name: &'a str,
    pub liveness: &'a BrokerLiveness,
    /// `enableElectUncleanMaster`.
    pub allows_unclean: bool,
    pub now: Millis,
}

impl Election<'_> {
    /// Returns the broker that should be master. This may be the present master.
    pub(crate) fn choose(
        &self,
        set: &BrokerSet,
        ballot: ElectionTrigger,
    ) -> Result<BrokerId, ControllerError> {
        let Self { name, liveness, now, .. } = *self;
        let is_lost = |id: &BrokerId| liveness.is_lost(name, *id, now);
        if self.is_outdated(set) {
            return Err(ControllerError::NotElected(
                "the brokers have later epochs than the controller",
            ));
        }
        if let ElectionTrigger::Designated(id) = ballot {
            if !set.replicas.contains_key(&id) || liveness.alive(name, id, now).is_none() {
                return Err(ControllerError::NotElected("that broker sends no heartbeats"));
            }
            let may = set.in_sync.contains(&id) || set.in_sync.is_empty() || self.allows_unclean;
            return may
                .then_some(id)
                .ok_or(ControllerError::NotElected("that broker is not in the sync-state set"));
        }
        if let Some(master) = set.master.filter(|master| !is_lost(master)) {
            return Ok(master);
        }
        // The request of a Java broker can overtake its first heartbeat.
        let asker = match ballot {
            ElectionTrigger::AskedBy(id) if set.replicas.contains_key(&id) && !is_lost(&id) => {
                Some(id)
            }
            _ => None,
        };
        if set.master_epoch == 0 && !set.is_adopted {
            return asker
                .ok_or(ControllerError::NotElected("the first master must ask for itself"));
        }
        if set.in_sync.is_empty() {
            return Err(ControllerError::NotElected(
                "no replica is known to have all messages; choose one with `mqadmin electMaster`",
            ));
        }
        let clean = self.best(set, |id| set.in_sync.contains(&id));
        let unclean = || {
            let is_allowed = self.allows_unclean && set.in_sync.iter().all(is_lost);
            self.best(set, |id| is_allowed && set.replicas.contains_key(&id))
        };
        let chosen = clean.or(asker.filter(|id| set.in_sync.contains(id)));
        let chosen = chosen.or_else(|| unclean().inspect(|_| mark!("an election is unclean")));
        chosen
            .ok_or(ControllerError::NotElected("no member of the sync-state set sends heartbeats"))
    }

    /// True if a broker has an epoch that the table has not reached, as after the restore of a backup.
    /// A replica outside the sync-state set cannot unseat a living master in this way.
    pub(crate) fn is_outdated(&self, set: &BrokerSet) -> bool {
        let Self { name, liveness, now, .. } = *self;
        let has_master = || set.master.is_some_and(|id| liveness.alive(name, id, now).is_some());
        let counts =
            |id| set.in_sync.contains(&id) || set.replicas.contains_key(&id) && !has_master();
        let mut heard = liveness.all_alive(name, now);
        set.master_epoch > 0
            && heard.any(|(id, heard)| heard.epoch > set.master_epoch && counts(id))
    }

    fn best(&self, set: &BrokerSet, may: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let candidates = self.liveness.all_alive(self.name, self.now).filter(|(id, _)| may(*id));
        let best = candidates.max_by_key(|(id, heard)| {
            let has_kept_log = !set.restarted.contains(id);
            // If a dead broker is elected, nobody can follow it, because it is the only member then.
            let is_fresh = heard.is_fresh(self.now);
            (
                has_kept_log,
                is_fresh,
                heard.epoch,
                heard.max_offset,
                Reverse(heard.priority),
                Reverse(*id),
            )
        });
        best.map(|(id, _)| id)
    }

    /// Raises the epochs before the first election, because brokers ignore epochs that are not above
    /// those of their former controllers.
    pub(crate) fn skip_used_epochs(&self, set: &mut BrokerSet) {
        let heard = self.liveness.all_alive(self.name, self.now).map(|(_, heard)| heard.epoch);
        set.master_epoch = heard.max().unwrap_or(0).clamp(0, HEARTBEAT_EPOCH_MAX);
        if set.is_adopted {
            set.master_epoch += ADOPTED_EPOCH_GAP;
            set.in_sync_epoch = set.master_epoch * ADOPTED_CHANGES_PER_EPOCH;
        }
    }
}
