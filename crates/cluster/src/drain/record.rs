//! The facts that a drain needs to go on or back. The name servers keep them in their key-value
//! configuration, so any machine can repeat or undo the command.
//!
//! A record counts only while the broker has the record's marker, a consumer group. So a new broker
//! with the same name does not inherit it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skua_protocol::body::{PERM_INHERIT, PERM_READ, PERM_WRITE};
use skua_protocol::json;
use skua_protocol::names::{DRAIN_GROUP_PREFIX, SKUA_NAMESPACE};

use crate::client::ClusterClient;
use crate::failure::AdminError;
use crate::model::BrokerMetadata;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrainStage {
    /// The topics leave the routes of producers. The broker still serves all requests.
    #[default]
    Emptying,
    /// The system's topics also leave these routes.
    ReadOnly,
    /// The broker refuses all sends, and leaves the routes of consumers.
    Closed,
    /// Nothing waited in the closed broker.
    Drained,
    Undoing,
}

impl DrainStage {
    pub fn text(self) -> &'static str {
        match self {
            Self::Emptying => "step 1 of 3 (producers leave, consumers read the rest)",
            Self::ReadOnly => "step 2 of 3 (the broker is read-only)",
            Self::Closed | Self::Drained => "step 3 of 3 (the broker is closed)",
            Self::Undoing => "the undo",
        }
    }

    /// The bits of `brokerPermission` that this stage takes away.
    pub(super) fn withheld_permission(self) -> i32 {
        match self {
            Self::Emptying | Self::Undoing => 0,
            Self::ReadOnly => PERM_WRITE,
            Self::Closed | Self::Drained => PERM_READ | PERM_WRITE | PERM_INHERIT,
        }
    }

    pub(super) fn is_closed(self) -> bool {
        matches!(self, Self::Closed | Self::Drained)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DrainRecord {
    /// The time of the start.
    pub id: i64,
    /// Counts the changes, because a name server can miss one.
    pub revision: u64,
    pub stage: DrainStage,
    /// The former `brokerPermission` of each member that needs keys in its file, by address.
    pub permissions: BTreeMap<String, i32>,
    /// The topics that producers could not write before the drain.
    pub read_only: BTreeSet<String>,
    /// The ordered topics whose producers are sent to a successor.
    pub hand_overs: BTreeMap<String, TopicHandover>,
    /// The ordered topics that have had to wait. Their consumers may not tell that at a repeat.
    pub ordered: BTreeSet<String>,
    /// The topics that wait at another broker until the drain opens them, by broker. A hand-over has
    /// its topic here only after an undo has given it up.
    pub closed_copies: BTreeMap<String, BTreeSet<String>>,
    /// The former entries of `ORDER_TOPIC_CONFIG`, by topic.
    pub order_lists: BTreeMap<String, String>,
    /// The drain has left messages behind.
    pub has_left: bool,
    /// The name servers had lost the record, so the former permissions are not known.
    pub is_rebuilt: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct TopicHandover {
    pub successor: String,
    /// Producers already sent to the successor before the drain.
    pub is_merge: bool,
    /// The successor has opened the topic. The drain never does that again, because the topic may
    /// have moved on.
    pub is_done: bool,
    /// An undo sends the producers back.
    pub is_back: bool,
}

fn key(broker: &BrokerMetadata) -> String {
    format!("drain/{}/{}", broker.cluster, broker.name)
}

impl DrainRecord {
    pub(crate) fn marker(&self) -> String {
        format!("{DRAIN_GROUP_PREFIX}{}", self.id)
    }

    pub(crate) fn is_of(&self, broker: &BrokerMetadata) -> bool {
        broker.group(&self.marker()).is_some()
    }

    /// The newest record for this broker name, and whether all name servers have it.
    pub(crate) async fn load(
        servers: &ClusterClient,
        broker: &BrokerMetadata,
    ) -> Result<Option<(Self, bool)>, AdminError> {
        let (key, count) = (key(broker), servers.name_servers()?.len());
        let records: Vec<Self> =
            servers.records(SKUA_NAMESPACE, &key, "the record of the drain").await?;
        let newest = records.iter().max_by_key(|record| record.revision);
        Ok(newest.map(|newest| {
            let copies = records.iter().filter(|record| *record == newest).count();
            (newest.clone(), copies == count)
        }))
    }

    /// Fails if another command has changed or deleted the record. Call this before a change of the
    /// broker, because a round can take longer than a whole undo.
    pub(crate) async fn check(
        &self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
    ) -> Result<(), AdminError> {
        let stored = Self::load(servers, broker).await?;
        // A new record replaces one that has lost its marker.
        let is_current = stored.map_or(self.revision == 0, |(stored, _)| {
            stored.revision == self.revision && (stored.id == self.id || !self.is_of(broker))
        });
        if is_current {
            return Ok(());
        }
        skua_coverage::mark!("a step ends, because the record has changed since it was read");
        let name = &broker.name;
        Err(AdminError::other(format!("the record of the drain of {name} has just changed")))
    }

    /// Saves a change. The record stays as it was if that fails.
    pub(crate) async fn update(
        &mut self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), AdminError> {
        let mut changed = self.clone();
        change(&mut changed);
        if changed != *self {
            changed.save(servers, broker).await?;
            *self = changed;
        }
        Ok(())
    }

    /// Call this before the change that the record describes.
    pub(crate) async fn save(
        &mut self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
    ) -> Result<(), AdminError> {
        self.check(servers, broker).await?;
        self.revision += 1;
        servers.put_value(SKUA_NAMESPACE, &key(broker), &json::to_string(self)).await
    }

    pub(crate) async fn delete(
        servers: &ClusterClient,
        broker: &BrokerMetadata,
    ) -> Result<(), AdminError> {
        servers.remove_value(SKUA_NAMESPACE, &key(broker)).await
    }
}
