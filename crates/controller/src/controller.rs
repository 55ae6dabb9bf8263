//! The state of one controller, and the rules for each change of the table.

use std::collections::BTreeSet;

use skua_coverage::mark;
use skua_protocol::body::SyncStateSet;
use skua_protocol::request::BrokerHeartbeat;
use skua_protocol::service::ConnectionId;
use skua_protocol::{Millis, ReplicaSetId};

use crate::election::{Election, ElectionTrigger};
use crate::error::ControllerError;
use crate::liveness::BrokerLiveness;
use crate::table::{
    BROKER_NAMES_MAX, BrokerId, BrokerSet, BrokerSetTable, REPLICAS_MAX, check_text,
};

/// A longer time between two calls of [`Controller::run_due`] means that the process stood still.
const STALL_THRESHOLD_MS: i64 = 1000;

/// A new row of the table. The owner must write it into the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSetChange {
    pub name: String,
    /// `None` if the broker name was removed.
    pub set: Option<BrokerSet>,
    /// True if a master was elected or lost.
    pub is_election: bool,
    /// The brokers that get a notice of the new master when the change is confirmed.
    pub notify: Vec<BrokerId>,
}

/// One controller. All times are from a clock that is never set.
#[derive(Clone, Debug, Default)]
pub struct Controller {
    /// `enableElectUncleanMaster`.
    pub allows_unclean: bool,
    /// `None` unless this controller leads. Includes changes that are not confirmed yet.
    table: Option<BrokerSetTable>,
    liveness: BrokerLiveness,
    changes: Vec<BrokerSetChange>,
    ran_at: Millis,
}

impl Controller {
    /// Starts to decide, with the table from the whole log.
    pub fn lead(&mut self, table: BrokerSetTable, now: Millis) {
        for (name, set) in &table {
            self.liveness.forget_foreign_peers(name, set.replica_set_id);
        }
        self.table = Some(table);
        (self.liveness.listens_since, self.ran_at) = (now, now);
    }

    /// Stops deciding, and forgets the changes that were not taken.
    pub fn follow(&mut self) {
        self.table = None;
        self.changes.clear();
    }

    /// Takes the changes since the last call, oldest first.
    pub fn changes(&mut self) -> Vec<BrokerSetChange> {
        std::mem::take(&mut self.changes)
    }

    pub fn table(&self) -> Result<&BrokerSetTable, ControllerError> {
        self.table.as_ref().ok_or(ControllerError::NotLeader)
    }

    pub fn get(&self, name: &str) -> Result<&BrokerSet, ControllerError> {
        self.table()?.get(name).ok_or(ControllerError::UnknownName)
    }

    pub fn is_alive(&self, name: &str, id: BrokerId, now: Millis) -> bool {
        self.liveness.alive(name, id, now).is_some()
    }

    /// Refuses a broker that names another replica set than the table. `id` is the text from its
    /// request. Brokers of RocketMQ, new brokers and tools name none.
    pub(crate) fn check_replica_set(
        &self,
        name: &str,
        id: Option<&str>,
    ) -> Result<(), ControllerError> {
        let recorded = self.get(name).ok().and_then(|set| set.replica_set_id);
        match ReplicaSetId::conflict(id.and_then(|id| id.parse().ok()), recorded) {
            Some((broker, recorded)) => Err(ControllerError::OtherReplicaSet { broker, recorded }),
            None => Ok(()),
        }
    }

    pub fn heartbeat(
        &mut self,
        on: ConnectionId,
        beat: &BrokerHeartbeat,
        now: Millis,
    ) -> Result<(), ControllerError> {
        let id = beat.broker_id.ok_or(ControllerError::Missing("brokerId"))?;
        check_text("brokerName", &beat.broker_name)?;
        check_text("brokerAddr", &beat.broker_addr)?;
        let set = self.get(&beat.broker_name).ok();
        if let Some(set) = set.filter(|set| *set.cluster != *beat.cluster_name) {
            return Err(ControllerError::OtherCluster(set.cluster.clone()));
        }
        self.check_replica_set(&beat.broker_name, beat.replica_set_id.as_deref())?;
        match set.and_then(|set| set.replicas.get(&id)) {
            Some(known) if *known.address == *beat.broker_addr => {}
            Some(known) => return Err(ControllerError::IdInUse(known.address.clone())),
            None => self.liveness.check_room(&beat.broker_name, id)?,
        }
        self.liveness.hear(on, id, beat, now);
        Ok(())
    }

    /// Replaces at once the masters that have sent their heartbeats on this connection.
    pub fn closed(&mut self, connection: ConnectionId, now: Millis) {
        if self.liveness.close(connection) {
            self.run_due(now);
        }
    }

    /// Replaces lost masters, and elects missing ones. Must be called several times a second.
    pub fn run_due(&mut self, now: Millis) {
        self.notice_pause(now);
        self.liveness.expire(now);
        let mut changed = Vec::new();
        for (name, set) in self.table.iter().flatten() {
            let election = self.election(name, now);
            let master = election.choose(set, ElectionTrigger::Automatic).ok();
            if election.is_outdated(set) {
                mark!("the brokers have later epochs than the table, so they are adopted");
                let BrokerSet { cluster, replicas, last_id, replica_set_id, .. } = set.clone();
                let adopted = BrokerSet {
                    cluster,
                    replicas,
                    last_id,
                    replica_set_id,
                    is_adopted: true,
                    ..BrokerSet::default()
                };
                changed.push((name.clone(), adopted));
            } else if master != set.master {
                mark!("a master is lost, or a missing one is elected");
                let mut set = set.clone();
                set.set_master(master);
                changed.push((name.clone(), set));
            } else if let Some(set) = self.with_adopted(name, set, now) {
                changed.push((name.clone(), set));
            } else if let Some(set) = self.with_id_of_master(name, set, now) {
                changed.push((name.clone(), set));
            }
        }
        for (name, set) in changed {
            self.liveness.forget_foreign_peers(&name, set.replica_set_id);
            self.put(&name, set, now);
        }
    }

    /// After a pause, heartbeats wait unread in the sockets. So the silence does not count.
    fn notice_pause(&mut self, now: Millis) {
        if now.since(std::mem::replace(&mut self.ran_at, now)) > STALL_THRESHOLD_MS {
            mark!("the silence during a stall of the controller does not count");
            self.liveness.listens_since = now;
        }
    }

    /// Records the replica set id. Only the master counts, because any other broker may be a stranger.
    fn with_id_of_master(&self, name: &str, set: &BrokerSet, now: Millis) -> Option<BrokerSet> {
        let master = set.master.filter(|_| set.replica_set_id.is_none())?;
        let id = self.liveness.alive(name, master, now)?.replica_set_id?;
        Some(BrokerSet { replica_set_id: Some(id), ..set.clone() })
    }

    /// Adds a running broker to an adopted set. Such a broker only sends heartbeats, because it has
    /// registered at its former controllers.
    fn with_adopted(&self, name: &str, set: &BrokerSet, now: Millis) -> Option<BrokerSet> {
        if !set.is_adopted || set.replicas.len() >= REPLICAS_MAX {
            return None;
        }
        let mut heard = self.liveness.all_alive(name, now);
        let (id, contact) = heard.find(|(id, _)| *id > 0 && !set.replicas.contains_key(id))?;
        mark!("a running broker joins an adopted set");
        let mut set = set.clone();
        set.add(id, &contact.address, "").ok().map(|()| set)
    }

    pub fn next_id(&self, name: &str) -> Result<BrokerId, ControllerError> {
        Ok(self.table()?.get(name).map_or(1, |set| set.last_id + 1))
    }

    /// Gives a broker its id. `check_code` is `address;time`; the same code gets the same id again.
    pub fn apply_id(
        &mut self,
        cluster: &str,
        name: &str,
        id: BrokerId,
        check_code: &str,
        now: Millis,
    ) -> Result<(), ControllerError> {
        let mut set = self.existing_or_new(cluster, name)?;
        check_text("registerCheckCode", check_code)?;
        if set.replicas.get(&id).is_some_and(|replica| replica.check_code == check_code) {
            mark!("a broker gets the same id again");
            return Ok(());
        }
        let is_new = set.last_id == 0;
        // An empty broker must not become the first master of brokers that have messages.
        let has_others = is_new && self.liveness.all_alive(name, now).next().is_some();
        if has_others || set.is_adopted && set.master_epoch == 0 {
            mark!("a new broker waits until the ids of the others are known");
            return Err(ControllerError::IdsUnknown);
        }
        if id <= set.last_id || is_new && id != 1 {
            return Err(ControllerError::IdNotFree(id));
        }
        set.add(id, check_code.split(';').next().unwrap_or_default(), check_code)?;
        self.put(name, set, now);
        Ok(())
    }

    /// Records that a broker has started at `address`.
    ///
    /// A master that has restarted never continues its epoch, because it may have lost the end of
    /// its log. Brokers of an unknown name are adopted; an operator must choose their first master.
    pub fn register(
        &mut self,
        cluster: &str,
        name: &str,
        id: BrokerId,
        address: &str,
        now: Millis,
    ) -> Result<(), ControllerError> {
        self.notice_pause(now);
        let mut set = self.existing_or_new(cluster, name)?;
        check_text("brokerAddress", address)?;
        set.is_adopted |= set.last_id == 0;
        match set.replicas.get_mut(&id) {
            Some(replica)
                if replica.address != address && !self.liveness.is_lost(name, id, now) =>
            {
                return Err(ControllerError::IdInUse(replica.address.clone()));
            }
            Some(replica) => address.clone_into(&mut replica.address),
            None if set.is_adopted => set.add(id, address, "")?,
            None => return Err(ControllerError::NotRegistered),
        }
        self.liveness.expect(name, id, now);
        if set.in_sync.contains(&id) {
            set.restarted.insert(id);
        }
        let is_gone = |master| master == id || self.liveness.is_lost(name, master, now);
        if set.master.is_some_and(is_gone) {
            mark!("a registration ends the epoch of a master that has restarted or is lost");
            set.master = None;
            set.set_master(self.election(name, now).choose(&set, ElectionTrigger::Automatic).ok());
        }
        self.put(name, set, now);
        Ok(())
    }

    /// Counts the master of `epoch` as lost. It has closed its connection, but a controller that has just
    /// started may never have had that connection.
    pub(crate) fn note_resignation(
        &mut self,
        name: &str,
        epoch: i32,
        now: Millis,
    ) -> Result<(), ControllerError> {
        let set = self.get(name)?;
        if let Some(master) = set.master.filter(|_| set.master_epoch == epoch) {
            self.liveness.mark_lost(name, master, now);
        }
        Ok(())
    }

    /// Holds an election. Returns false if the present master stays.
    pub fn elect(
        &mut self,
        name: &str,
        ballot: ElectionTrigger,
        now: Millis,
    ) -> Result<bool, ControllerError> {
        self.notice_pause(now);
        let set = self.table()?.get(name).ok_or(ControllerError::NotRegistered)?;
        let election = self.election(name, now);
        let master = Some(election.choose(set, ballot)?);
        if master == set.master {
            return Ok(false);
        }
        let mut set = set.clone();
        if set.master_epoch == 0 {
            election.skip_used_epochs(&mut set);
        }
        set.set_master(master);
        self.put(name, set, now);
        Ok(true)
    }

    /// Changes the sync-state set for its master. `wanted` has the new members and the old epoch.
    /// The checks have the same order as in Java.
    pub fn alter(
        &mut self,
        name: &str,
        master: BrokerId,
        master_epoch: i32,
        wanted: SyncStateSet,
        now: Millis,
    ) -> Result<(), ControllerError> {
        let SyncStateSet { sync_state_set: members, sync_state_set_epoch: given } = wanted;
        let set = self.table()?.get(name);
        let set = set.ok_or(ControllerError::NotAltered("the broker name is unknown"))?;
        if members == set.in_sync {
            return Err(ControllerError::NotAltered("it has these members already"));
        }
        if set.master != Some(master) {
            mark!("a former master cannot change the sync-state set");
            return Err(ControllerError::NotMaster(master));
        }
        if set.master_epoch != master_epoch {
            return Err(ControllerError::MasterEpoch {
                current: set.master_epoch,
                given: master_epoch,
            });
        }
        if set.in_sync_epoch != given {
            mark!("a change of an older sync-state set is refused");
            return Err(ControllerError::InSyncEpoch { current: set.in_sync_epoch, given });
        }
        for &id in &members {
            if !set.replicas.contains_key(&id) {
                return Err(ControllerError::UnknownReplica(id));
            }
            if self.liveness.is_lost(name, id, now) {
                mark!("a lost replica cannot be in the sync-state set");
                return Err(ControllerError::DeadReplica(id));
            }
        }
        if !members.contains(&master) {
            return Err(ControllerError::NotAltered("the master must be a member"));
        }
        let mut set = set.clone();
        set.set_in_sync(members);
        self.put(name, set, now);
        Ok(())
    }

    /// Removes replicas, or the whole broker name if `ids` is empty.
    pub fn clean(
        &mut self,
        name: &str,
        ids: &BTreeSet<BrokerId>,
        also_living: bool,
        now: Millis,
    ) -> Result<(), ControllerError> {
        let unknown = || ControllerError::NotCleaned("the broker name is unknown".into());
        let mut set = self.table()?.get(name).ok_or_else(unknown)?.clone();
        let goes = |id: &BrokerId| ids.is_empty() || ids.contains(id);
        let is_live = |id: &&BrokerId| goes(id) && !self.liveness.is_lost(name, **id, now);
        if let Some(id) = set.replicas.keys().find(is_live).filter(|_| !also_living) {
            return Err(ControllerError::NotCleaned(format!("broker {id} is still alive")));
        }
        set.replicas.retain(|id, _| !goes(id));
        if set.in_sync.iter().any(goes) {
            set.set_in_sync(set.in_sync.iter().copied().filter(|id| !goes(id)).collect());
        }
        if set.master.as_ref().is_some_and(goes) {
            set.set_master(None);
        }
        self.put(name, set, now);
        Ok(())
    }

    fn election<'a>(&'a self, name: &'a str, now: Millis) -> Election<'a> {
        Election { name, liveness: &self.liveness, allows_unclean: self.allows_unclean, now }
    }

    fn existing_or_new(&self, cluster: &str, name: &str) -> Result<BrokerSet, ControllerError> {
        let table = self.table()?;
        check_text("clusterName", cluster)?;
        check_text("brokerName", name)?;
        match table.get(name) {
            Some(set) if set.cluster == cluster => Ok(set.clone()),
            Some(set) => Err(ControllerError::OtherCluster(set.cluster.clone())),
            None if table.len() >= BROKER_NAMES_MAX => {
                Err(ControllerError::Full { what: "broker names", max: BROKER_NAMES_MAX })
            }
            None => Ok(BrokerSet { cluster: cluster.to_owned(), ..BrokerSet::default() }),
        }
    }

    /// Replaces a row and records the change. A set without replicas is removed.
    fn put(&mut self, name: &str, set: BrokerSet, now: Millis) {
        let Some(table) = &mut self.table else { return };
        let name = name.to_owned();
        if set.replicas.is_empty() {
            table.remove(&name);
            self.changes.push(BrokerSetChange {
                name,
                set: None,
                is_election: false,
                notify: Vec::new(),
            });
            return;
        }
        let old = table.insert(name.clone(), set.clone()).unwrap_or_default();
        if old == set {
            return;
        }
        set.assert_follows(&old);
        let is_election = old.master_epoch != set.master_epoch;
        assert!(
            self.allows_unclean || old.master_epoch == 0 || !(is_election && set.is_unclean),
            "{name} gets a master from outside its sync-state set"
        );
        let mut notify = Vec::new();
        if is_election && set.master.is_some() {
            // The old master may still hear the controller, although the controller does not hear it.
            let listens = |id: &&BrokerId| {
                old.master == Some(**id) || !self.liveness.is_lost(&name, **id, now)
            };
            notify.extend(set.replicas.keys().filter(listens));
        }
        self.changes.push(BrokerSetChange { name, set: Some(set), is_election, notify });
    }
}
