//! Requests from the name server to brokers.

use skua_protocol::Command;

/// Sends requests to the address where a broker listens. The connection that the broker has
/// registered with cannot be used, because Java brokers serve no requests that arrive there.
pub trait BrokerNotifier: Send + Sync + 'static {
    /// Sends a request without waiting for an answer. Must not block.
    fn one_way(&self, addr: &str, request: Command);
}
