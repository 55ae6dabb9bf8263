//! The controller: gives brokers their ids, records which replicas are in sync, and elects masters.
//!
//! This crate opens no socket, reads no clock and starts no thread. Every controller listens to
//! heartbeats, but only the leader has the table and decides. The owner of a [`Controller`] writes
//! its [`BrokerSetChange`]s into the [`ControllerLog`]. The owner sends an answer or a notice only after the other
//! controllers have confirmed the log and the leadership.
//!
//! Start reading at `controller.rs` for the rules, `election.rs` for the choice of a master, and
//! `request.rs` for the requests.

mod controller;
mod election;
mod error;
mod liveness;
mod log;
pub mod request;
mod table;

pub use controller::{BrokerSetChange, Controller};
pub use election::ElectionTrigger;
pub use error::ControllerError;
pub use log::{ControllerLog, LogError};
pub use table::{BROKER_NAMES_MAX, BrokerId, BrokerSet, BrokerSetTable, REPLICAS_MAX, Replica};

/// A field of the answer to request 1004: the master was elected from outside the sync-state set.
/// RocketMQ's controllers do not say that.
pub const UNCLEAN_ELECTION_FIELD: &str = "uncleanElection";
/// A field of the answer to request 1004: the broker ids in [`BrokerSet::candidates`], with spaces between them.
pub const CANDIDATES_FIELD: &str = "electionCandidates";
