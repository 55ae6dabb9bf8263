//! The tests of this crate: connections, TLS and hostile clients.

mod client;
mod common;
#[path = "../../../protocol/tests/protocol/counting.rs"]
mod counting;
mod hostile;
mod hostile_tls;
mod memory;
mod server;
mod tls;
