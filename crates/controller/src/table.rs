//! The table that the controllers agree on.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skua_protocol::ReplicaSetId;
use skua_protocol::body::SyncStateSet;

use crate::error::ControllerError;

/// The most broker names. Further names are refused.
pub const BROKER_NAMES_MAX: usize = 4096;
/// The most replicas of a broker name, including dead ones that nobody has cleaned.
pub const REPLICAS_MAX: usize = 64;
/// The most bytes of a name, an address or a check code.
const TEXT_LEN_MAX: usize = 300;

/// The id that a broker keeps for life. The first is 1.
pub type BrokerId = i64;

/// The broker sets by broker name.
pub type BrokerSetTable = BTreeMap<String, BrokerSet>;

/// The brokers of one broker name. The log stores this type as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerSet {
    pub cluster: String,
    pub replicas: BTreeMap<BrokerId, Replica>,
    /// The highest id that was ever given.
    pub last_id: BrokerId,
    pub master: Option<BrokerId>,
    /// Grows whenever a master is elected or lost. 0 before the first election.
    pub master_epoch: i32,
    /// The sync-state set: the replicas that may become master.
    pub in_sync: BTreeSet<BrokerId>,
    /// Grows with each change of the sync-state set.
    pub in_sync_epoch: i32,
    /// Members of the sync-state set that have restarted since they entered it. A power cut may have
    /// shortened their logs.
    pub restarted: BTreeSet<BrokerId>,
    /// The brokers got their ids from other controllers, whose table is not known here.
    pub is_adopted: bool,
    /// The id that the first master with an id has named. Brokers with another id are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_set_id: Option<ReplicaSetId>,
    /// The master was elected from outside the sync-state set, so it may lack confirmed records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unclean: bool,
    /// The sync-state set just before the last election. Its members had all confirmed records then.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub candidates: BTreeSet<BrokerId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The address for clients.
    pub address: String,
    /// A broker that repeats its request for the id shows this code. Empty for adopted brokers.
    pub check_code: String,
}

impl BrokerSet {
    pub(crate) fn master_address(&self) -> Option<&str> {
        Some(&self.replicas.get(&self.master?)?.address)
    }

    pub fn sync_state_set(&self) -> SyncStateSet {
        SyncStateSet {
            sync_state_set: self.in_sync.clone(),
            sync_state_set_epoch: self.in_sync_epoch,
        }
    }

    pub(crate) fn add(
        &mut self,
        id: BrokerId,
        address: &str,
        code: &str,
    ) -> Result<(), ControllerError> {
        if !(1..i64::from(i32::MAX)).contains(&id) {
            return Err(ControllerError::IdNotFree(id));
        }
        if self.replicas.len() >= REPLICAS_MAX {
            return Err(ControllerError::Full {
                what: "replicas of a broker name",
                max: REPLICAS_MAX,
            });
        }
        self.replicas.insert(id, Replica { address: address.into(), check_code: code.into() });
        self.last_id = self.last_id.max(id);
        Ok(())
    }

    /// The master is in the sync-state set, and all members of that set are replicas.
    fn is_consistent(&self) -> bool {
        self.master.is_none_or(|id| self.in_sync.contains(&id))
            && self.in_sync.iter().all(|id| self.replicas.contains_key(id))
    }

    /// Checks a change of a row. The old row may come from the log, so nothing is demanded of it.
    pub(crate) fn assert_follows(&self, old: &Self) {
        assert!(self.is_consistent() || !old.is_consistent(), "{old:?} becomes {self:?}");
        assert!(self.last_id >= old.last_id, "a broker id could be given twice");
        // The epochs begin again when brokers are adopted.
        if old.master_epoch > 0 && self.master_epoch > 0 {
            let grows = |old: i32, new: i32, must: bool| new >= old.saturating_add(must.into());
            assert!(
                grows(old.master_epoch, self.master_epoch, self.master != old.master),
                "one epoch has two masters"
            );
            assert!(
                grows(old.in_sync_epoch, self.in_sync_epoch, self.in_sync != old.in_sync),
                "one epoch has two sync-state sets"
            );
        }
    }

    pub(crate) fn set_in_sync(&mut self, members: BTreeSet<BrokerId>) {
        self.restarted.retain(|id| members.contains(id));
        self.in_sync = members;
        self.in_sync_epoch = self.in_sync_epoch.saturating_add(1);
    }

    /// Starts a master epoch. Without a master the sync-state set stays, because only its members
    /// have all messages.
    pub(crate) fn set_master(&mut self, master: Option<BrokerId>) {
        self.master = master;
        self.is_unclean =
            master.is_some_and(|id| !self.in_sync.is_empty() && !self.in_sync.contains(&id));
        self.candidates.clone_from(&self.in_sync);
        self.master_epoch = self.master_epoch.saturating_add(1);
        if let Some(id) = master {
            self.restarted.clear();
            self.set_in_sync([id].into());
        }
    }
}

/// Checks a text from the network before it enters a table or a line of the log.
pub(crate) fn check_text(field: &'static str, text: &str) -> Result<(), ControllerError> {
    if text.is_empty() || text.len() > TEXT_LEN_MAX || text.contains(char::is_control) {
        return Err(ControllerError::BadText { field, len: text.len(), max: TEXT_LEN_MAX });
    }
    Ok(())
}
