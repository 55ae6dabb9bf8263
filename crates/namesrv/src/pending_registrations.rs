//! Registrations that are still being read. A long body is read on another thread, while the
//! connection continues.

use std::collections::BTreeMap;

use skua_protocol::service::ConnectionId;

/// The number of such registrations by connection. The limit is the connection's limit of
/// unanswered requests.
#[derive(Debug, Default)]
pub struct PendingRegistrations(BTreeMap<ConnectionId, usize>);

impl PendingRegistrations {
    pub fn begin(&mut self, peer: ConnectionId) {
        *self.0.entry(peer).or_default() += 1;
    }

    /// Ends a registration that [`begin`](Self::begin) added. Returns false if the connection has
    /// ended meanwhile.
    pub fn end(&mut self, peer: ConnectionId) -> bool {
        let Some(count) = self.0.get_mut(&peer) else { return false };
        *count -= 1;
        if *count == 0 {
            self.0.remove(&peer);
        }
        true
    }

    /// Returns true if a registration of this connection waits, and the connection is still open.
    pub fn contains(&self, peer: ConnectionId) -> bool {
        self.0.contains_key(&peer)
    }

    pub fn closed(&mut self, peer: ConnectionId) {
        self.0.remove(&peer);
    }
}
