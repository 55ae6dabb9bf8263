//! The bodies of the fuzz targets, shared with the tests of the crates.

#[path = "../../crates/acl/tests/acl/hostile/targets.rs"]
pub mod acl;
#[path = "../../crates/broker/tests/hostile/targets.rs"]
pub mod broker;
#[cfg(feature = "sockets")]
#[path = "../../crates/skua/tests/skua/hostile/targets.rs"]
pub mod http;
#[path = "../../crates/skua/tests/skua/hostile_peers/targets.rs"]
pub mod peers;
#[path = "../../crates/protocol/tests/protocol/hostile/targets.rs"]
pub mod protocol;
#[cfg(feature = "sockets")]
#[path = "../../crates/remoting/tests/remoting/hostile_tls/targets.rs"]
pub mod tls;
