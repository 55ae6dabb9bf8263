//! Everything between a broker and its machine: the start, registration, replication links,
//! elections, changes of the role, healing, and the acting master.
//!
//! This crate reaches clock, tasks, network and disk only through a [`Runtime`]. The binary and the
//! simulation each have one, and both start a broker with [`BrokerNode::start`] and a controller with
//! [`ControllerNode::start`]. `tokio::select!` is always `biased`, because a seed must decide the
//! order of all events.

mod acting;
mod controller;
mod deletion_notices;
mod elector;
mod forwarder;
mod java_slaves;
mod last_run;
mod name_server_entry;
mod name_servers;
mod node;
mod outbound;
mod parts;
mod peer_auth;
mod peer_connections;
mod readiness;
mod refill;
mod registration;
mod repair_peers;
mod replica_set;
mod replication;
mod role;
mod role_requests;
mod routes;
pub mod runtime;
mod scratch;
mod start_plan;
mod switch;
mod text;
mod tiered;

pub use controller::{ControllerMetrics, ControllerNode, ControllerService, OperationMetrics};
pub use elector::raft::peers::{controller_options, group_options};
pub use elector::raft::{RaftAdmin, RestartRequired};
pub use java_slaves::JavaSlaves;
pub use name_servers::NameServers;
pub use node::{BrokerNode, NodeOptions, ServingContext};
pub use peer_auth::PeerAuth;
pub use readiness::Readiness;
pub use registration::RegistrationStatus;
pub use repair_peers::RepairPeers;
pub use runtime::Runtime;
pub use scratch::{DrillReport, ScratchBroker, drill, with_scratch_broker};
pub use text::{host_and_port, with_causes};
pub use tiered::{missing_in_backup, open_backup, restore_target};
