//! Replication: connections, epochs and in-sync replicas.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{BrokerMemberGroup, DataVersion};

/// Java: `HARuntimeInfo`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HaRuntimeInfo {
    pub ha_client_runtime_info: HaClientInfo,
    pub ha_connection_info: Vec<HaConnectionInfo>,
    pub in_sync_slave_nums: i32,
    pub master: bool,
    pub master_commit_log_max_offset: i64,
}

/// Java: `HARuntimeInfo.HAClientRuntimeInfo`. The slave's end of a connection.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HaClientInfo {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub activated: bool,
    pub last_read_timestamp: i64,
    pub last_write_timestamp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_addr: Option<String>,
    pub master_flush_offset: i64,
    pub max_offset: i64,
    pub transferred_byte_in_second: i64,
}

/// Java: `HARuntimeInfo.HAConnectionRuntimeInfo`. The master's end of the connection to one slave.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HaConnectionInfo {
    pub addr: String,
    pub diff: i64,
    pub in_sync: bool,
    pub slave_ack_offset: i64,
    pub transfer_from_where: i64,
    pub transferred_byte_in_second: i64,
}

/// Java: `EpochEntryCache`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EpochCache {
    pub broker_id: i64,
    pub broker_name: String,
    pub cluster_name: String,
    pub epoch_list: Vec<Epoch>,
    pub max_offset: i64,
}

/// Java: `EpochEntry`. The physical offsets that one master has written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Epoch {
    /// `i64::MAX` for the current epoch.
    pub end_offset: i64,
    pub epoch: i32,
    pub start_offset: i64,
}

impl Default for Epoch {
    fn default() -> Self {
        Self { end_offset: i64::MAX, epoch: 0, start_offset: 0 }
    }
}

/// The body of `CONTROLLER_GET_SYNC_STATE_DATA`.
pub type BrokerNames = BTreeSet<String>;

/// Java: `SyncStateSet`. A set of broker ids.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncStateSet {
    pub sync_state_set: BTreeSet<i64>,
    pub sync_state_set_epoch: i32,
}

/// Java: `ElectMasterResponseBody`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ElectMasterBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_member_group: Option<BrokerMemberGroup>,
    pub sync_state_set: BTreeSet<i64>,
}

/// Java: `BrokerReplicasInfo`. Replicas by broker name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerReplicasInfo {
    pub replicas_info_table: BTreeMap<String, ReplicasInfo>,
}

/// Java: `BrokerReplicasInfo.ReplicasInfo`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicasInfo {
    pub in_sync_replicas: Vec<ReplicaIdentity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_broker_id: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_epoch: Option<i32>,
    pub not_in_sync_replicas: Vec<ReplicaIdentity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_state_set_epoch: Option<i32>,
}

/// Java: `BrokerReplicasInfo.ReplicaIdentity`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicaIdentity {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alive: Option<bool>,
    pub broker_address: String,
    pub broker_id: i64,
    pub broker_name: String,
}

/// Java: `TimerMetricsSerializeWrapper`. The number of waiting timed messages, by topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TimerMetrics {
    pub data_version: DataVersion,
    pub timing_count: BTreeMap<String, TimerMetric>,
}

/// Java: `TimerMetrics.Metric`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TimerMetric {
    pub count: i64,
    pub time_stamp: i64,
}

/// The state of a group that elects its master, as one of its members sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RaftStatus {
    pub group: String,
    /// Tells this group from others with the same name: 16 hex digits. Skua 0.2.0 does not send it.
    pub origin: Option<String>,
    pub id: String,
    pub role: String,
    pub term: u64,
    pub leader: Option<String>,
    pub first_entry: u64,
    pub last_entry: u64,
    pub committed_entry: u64,
    pub confirmed_offset: u64,
    pub begun: bool,
    pub suspect: bool,
    pub waits_for_space: bool,
    /// The member that said that this member was removed from the group.
    pub removed_says: Option<String>,
    pub warning: Option<String>,
    pub members: Vec<RaftMember>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RaftMember {
    pub id: String,
    pub address: String,
    pub votes: bool,
    pub is_leader: bool,
    /// Milliseconds since the last frame of this member; `None` if none has come.
    pub heard_millis: Option<u64>,
    /// Like `heard_millis`, but counts from the start of the member that answers if no frame has come.
    pub silent_millis: Option<u64>,
    /// Milliseconds since its log last grew. A member knows this of itself, and the leader of all.
    pub advanced_millis: Option<u64>,
    /// Milliseconds in which the member has lacked entries and got none. Only the leader knows it.
    pub stalled_millis: Option<u64>,
    /// The lag in bytes. Only the leader knows it.
    pub lag_bytes: Option<u64>,
    pub is_copied_to: bool,
    /// True if the member's disk is full, fails or stalls.
    #[serde(rename = "lacksSpace")]
    pub is_degraded: bool,
    #[serde(rename = "trouble")]
    pub error: Option<String>,
}
