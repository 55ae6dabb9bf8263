//! The rules of a broker: request handlers, and the state that they work on.
//!
//! This crate opens no socket, starts no thread and reads no clock. The caller gives requests, new
//! messages and the time to [`Broker`], which is a [`Service`](skua_protocol::service::Service).
//! Start reading at [`request`] for the requests and at [`broker`] for the state.

mod address_warnings;
mod after_loss;
mod audit_log;
pub mod broker;
pub mod client;
mod cold_data;
mod consumer_offsets;
mod delay;
mod deleted_topics;
mod denied;
mod elected;
mod figures;
mod files;
mod filter;
mod filters;
mod group_table;
mod later;
mod limits;
mod lite;
mod long_poll;
pub use skua_protocol::names;
mod divergence;
mod pop;
mod queue_locks;
mod registration;
mod replication;
pub mod request;
mod retention;
mod role;
mod slave_tables;
pub mod sql92;
mod static_topics;
mod stats;
mod store_options;
mod swap_map;
mod tables;
#[cfg(test)]
mod test_broker;
#[cfg(test)]
mod test_group;
#[cfg(test)]
mod test_peer;
mod topic_table;
mod transaction;
mod users;
mod waiting;

pub use broker::{Broker, BrokerOptions, CallFailed, Outside};
pub use consumer_offsets::LocalCommit;
pub use denied::deny;
pub use divergence::{SearchStep, TRUNCATED_SPAN_MAX_MS, TruncationSearch, log_age_ms, walk_log};
pub use elected::{Elected, ElectedRole};
pub use figures::{Figures, Lag};
pub use registration::Registration;
pub use replication::{ENDED_QUEUES, LOG_END, SlaveView, copied_at, log_end};
pub use request::{NOT_TAKEN, is_consuming};
pub use role::{Changed, LeadError, MASTER_ID, NoteError, Role};
pub use slave_tables::{CopiedProgress, CopyError, SlaveTables};
pub use store_options::{Machine, store_options};
pub use tables::ended_queues;
pub use users::{ChangeError, UsersError, brokers_administer, configured_users, inner_credentials};

use skua_protocol::Millis;

/// The earlier deadline; `None` if neither exists.
pub(crate) fn earlier(a: Option<Millis>, b: Option<Millis>) -> Option<Millis> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}
