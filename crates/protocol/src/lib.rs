//! RocketMQ's wire protocol, and the layout of a stored message.
//!
//! This crate turns bytes into typed values and back. It has no sockets, no files and no clock.
//! Start with [`frame`] for whole frames, [`request`] for the headers of each request code,
//! [`body`] for JSON bodies, and [`record`] for stored messages.

#[macro_use]
mod named;

pub mod attributes;
pub mod blocking;
pub mod body;
pub mod by_name;
pub mod command;
pub mod frame;
pub mod header;
pub mod json;
pub mod latency;
pub mod memory;
pub mod message_group;
pub mod message_id;
mod message_queue;
pub mod names;
pub mod permission;
pub mod properties;
pub mod pushes;
pub mod quota;
pub mod record;
pub mod refusals;
mod replica_set_id;
pub mod request;
pub mod request_code;
mod response_code;
mod search;
pub mod service;
pub mod shrink;
pub mod sync;
pub mod tolerated;
mod topic_queue;
pub mod unclaimed;
pub mod units;

pub use command::Command;
pub use replica_set_id::ReplicaSetId;
pub use request_code::RequestCode;
pub use response_code::ResponseCode;
pub use topic_queue::TopicQueue;
pub use units::{Millis, PhysicalOffset, QueueCount, QueueId, QueueOffset, TooManyQueues};
