//! The gRPC protocol of RocketMQ 5.
//!
//! Each call is translated into the requests that a remoting client would send. [`Brokers`] serves these
//! requests: the broker of the same process ([`OneBroker`]), or all brokers of a cluster. This crate has no
//! sockets, clock or runtime. It gets them through [`GrpcRuntime`].
//!
//! Start at `service` for the methods, at `endpoint` for what they
//! share, and at `client` for what is kept of each client.

mod bodies;
mod brokers;
mod calls;
mod client;
mod codec;
mod endpoint;
mod entry;
mod facts;
mod handle;
mod lite;
mod memory;
mod message;
mod namespace;
mod open;
pub mod proto;
mod pull;
mod receive;
mod refusal;
mod route;
mod runtime;
mod send;
mod service;
mod services;
mod settle;
#[cfg(test)]
mod simulation;
mod subscriptions;
mod telemetry;
mod transaction;

pub use bodies::{Incoming, Reply};
pub use brokers::{
    BROKER_NAME_FIELD, Brokers, DENIED_FIELD, FoundTopic, Needs, OneBroker, Queues, To,
};
pub use calls::Calls;
pub use client::Signed;
pub use endpoint::{Endpoint, Gate, Options};
pub use entry::{Admitted, Ends};
pub use memory::{CallMemory, Reservation};
pub use message::MessageLimits;
pub use refusal::Refusal;
pub use runtime::GrpcRuntime;
pub use services::{Kept, Services, delivers_messages, is_long_lived, request_max};
