//! The gRPC protocol of RocketMQ 5.
//!
//! Each call is translated into the requests that a remoting client would send. [`BrokerBackend`] serves these
//! requests: the broker of the same process ([`LocalBroker`]), or all brokers of a cluster. This crate has no
//! sockets, clock or runtime. It gets them through [`GrpcRuntime`].
//!
//! Start at `service` for the methods, at `endpoint` for what they
//! share, and at `client` for what is kept of each client.

mod ack;
mod admission;
mod bodies;
mod brokers;
mod call_metrics;
mod client;
mod codec;
mod decompress;
mod endpoint;
mod error;
mod handle;
mod lite;
mod memory;
mod message;
mod metadata_cache;
mod namespace;
pub mod proto;
mod pull;
mod receive;
mod route;
mod runtime;
mod send;
mod service;
mod services;
#[cfg(test)]
mod simulation;
mod subscriptions;
mod telemetry;
mod transaction;

pub use admission::{AdmittedCall, ConnectionAddrs};
pub use bodies::{Reply, RequestBody};
pub use brokers::{
    BROKER_NAME_FIELD, BrokerBackend, BrokerQueues, DENIED_FIELD, Destination, LocalBroker,
    RequiredTopicInfo, TopicRoute,
};
pub use call_metrics::CallMetrics;
pub use client::SignedUser;
pub use endpoint::{Endpoint, EndpointOptions, GrpcAuthorizer};
pub use error::GrpcError;
pub use memory::{CallMemory, MemoryReservation};
pub use message::MessageLimits;
pub use runtime::{GrpcRuntime, LimitedWork};
pub use services::{
    RetainedBytes, ServiceRouter, delivers_messages, is_cheap, is_long_lived, request_max,
};
