//! The tests of this crate: recorded frames, requests and hostile input.

mod common;
mod golden;
mod hostile;
mod liveness;
mod memory;
mod message_groups;
mod networks;
mod registration;
mod requests;
mod sequences;
