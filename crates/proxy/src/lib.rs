//! The port for gRPC clients, and the way of their requests to brokers. The crate `grpc` translates the
//! calls; this crate gives it sockets, tasks and a clock.
//!
//! A broker opens its own port with [`GrpcServer::of_broker`]. [`Proxy`] is a port in front of all brokers of a
//! cluster. [`ProxyNode`] is that proxy without its port. It uses only the node's `Runtime`, so the
//! simulation runs it, too.
//!
//! Start at `port.rs` for connections, and at `cluster.rs` for the way of a request to a broker.

mod auth_requirement;
mod call_timeout;
mod cluster;
mod directory;
mod local;
mod master_forwarder;
mod options;
mod port;
mod proxy;
mod remote_auth;
mod report;
mod runtime;
#[cfg(test)]
mod tests;

pub use options::PORT_KEYS;
pub use port::{GrpcServer, GrpcServerMetrics, Transport};
pub use proxy::{Proxy, ProxyNode, Readiness};
