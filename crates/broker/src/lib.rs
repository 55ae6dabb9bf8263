//! The rules of a broker: request handlers, and the state that they work on.
//!
//! This crate opens no socket, starts no thread and reads no clock. The caller gives requests, new
//! messages and the time to [`Broker`], which is a [`Service`](skua_protocol::service::Service).
//!
//! Imports run in one direction. `request/` has the handlers, which use `broker/`. `broker/` joins
//! the parts: tables, waiting clients, the clock and so on. No part knows the broker.

mod address_warnings;
mod audit_log;
mod broker;
mod client;
mod clock;
mod cold_data;
mod conditions;
mod consumer_offsets;
mod copy_on_write_map;
mod delay;
mod deleted_topics;
mod error;
mod escaped;
mod expired_unread;
mod fair_queue;
mod files;
mod filter;
mod filter_misses;
mod filter_registry;
mod fingerprint;
mod group_queue;
mod group_table;
mod group_users;
mod held;
mod identity;
mod java_metadata_sync;
mod limits;
mod lite;
mod long_poll;
mod master_client;
mod outage;
mod pending_records;
mod pop;
mod proxy_reports;
mod queue_locks;
mod registration;
mod replica_deletions;
mod replica_set;
mod replication;
mod request;
mod retention;
mod role;
mod runtime;
mod settings;
pub mod sql92;
mod static_topics;
mod stats;
mod store_options;
mod suspended;
mod table_change;
mod tables;
mod takeover;
#[cfg(test)]
mod test_broker;
#[cfg(test)]
mod test_group;
#[cfg(test)]
mod test_peer;
mod tiered_source;
mod topic_table;
mod transaction;
mod users;

pub use audit_log::AuditLog;
pub use broker::acting::members::PeerReplicas;
pub use broker::controlled::{
    IS_DEGRADED_FIELD, IS_LEARNER_FIELD, IS_SKUA_FIELD, KNOWN_EPOCH_FIELD,
};
pub use broker::denied::deny;
pub use broker::metadata_log::COMMIT_TIMEOUT_MS;
pub use broker::metrics::{
    BrokerMetrics, ConsumerLag, LAG_SERIES_MAX, MessagesIn, MessagesOut, TopicMetric,
};
pub use broker::registering::REGISTERED_EPOCH_BITS;
pub use broker::slave::SlaveLinkStatus;
pub use broker::{Broker, BrokerOptions};
pub use clock::Sleep;
pub use consumer_offsets::LocalCommit;
pub use deleted_topics::RecentDeletions;
pub use error::SettingsError;
pub use held::HoldReason;
pub use java_metadata_sync::SyncedOffsets;
pub use master_client::{MasterClient, MasterSyncError};
pub use registration::Registration;
pub use replica_deletions::ReplicaReads;
pub use replica_set::ReplicaSetOptions;
pub use replication::{
    Admission, Commit, CopyError, LogTransition, Need, Replication, ReplicationError, Wait,
    WriteKind,
};
pub use request::{
    EPOCH_FIELD, GROUP_ORIGIN_FIELD, NOT_ACCEPTED_FIELD, REFUSED_BY_SLAVE_FIELD, has_replica_at,
    is_consuming, is_long_poll,
};
pub use role::{Leadership, LogCompleteness, MasterAddresses, PromotionError, Role, TakeoverPhase};
pub use runtime::{BrokerRuntime, RoleRequest, RpcError, ScheduledTaskKind, SlaveProgress};
pub use stats::Distribution;
pub use store_options::{MachineInfo, store_options};
pub use tiered_source::{TieredSource, snapshot_position, topic_changes};
pub use topic_table::note_new_topics;
pub use users::{
    UserChangeError, UsersError, broker_account_is_admin, configured_users, inner_credentials,
};
