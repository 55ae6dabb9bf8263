//! The types of `proto/service.proto`. `tests/generated.rs` writes them.

#![allow(clippy::all, reason = "generated")]

include!("generated.rs");

/// The file's descriptors, which reflection shows.
pub(crate) const DESCRIPTORS: &[u8] = include_bytes!("descriptors.bin");

/// The first part of the path of each call.
pub const SERVICE_NAME: &str = "apache.rocketmq.v2.MessagingService";
