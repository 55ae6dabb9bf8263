//! The name server: tells clients which broker serves which topic.
//!
//! This crate opens no socket, reads no clock and starts no thread. Requests arrive through
//! [`Service::serve`], the time through [`Namesrv::run_due`]. Files and outgoing requests go
//! through [`FileStorage`] and [`BrokerNotifier`]. One lock protects all state.
//!
//! Start reading at `request/mod.rs` for the requests and at `route.rs` for the table of topics and
//! brokers. `memory.rs` limits what peers can make it keep. Name servers do not know each other.
//!
//! [`Service::serve`]: skua_protocol::service::Service::serve

mod error;
mod files;
mod kv;
mod lost_brokers;
mod memory;
mod message_groups;
mod namesrv;
mod outbound;
mod pending_registrations;
mod request;
mod route;

pub use files::FileStorage;
pub use memory::MemoryQuota;
pub use namesrv::{Namesrv, NamesrvOptions, OpenError};
pub use outbound::BrokerNotifier;
pub use pending_registrations::PendingRegistrations;
