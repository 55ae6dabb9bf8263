//! Warns if a client connects to another address than the one that the broker gives to clients.
//! Other clients may not reach the given address at all.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Mutex;

use skua_protocol::service::Peer;
use skua_protocol::sync::lock;

/// The most addresses that are logged. Each is logged once.
const LOGGED_ADDRESSES_MAX: usize = 16;

/// The addresses that were logged.
#[derive(Debug, Default)]
pub(crate) struct AddressWarnings(Mutex<BTreeSet<IpAddr>>);

impl AddressWarnings {
    /// Logs a warning if `peer` is connected to another address than `given`, the IP address of
    /// `address`, which the broker gives to clients.
    pub(crate) fn check(&self, peer: &dyn Peer, given: IpAddr, address: &str) {
        let at = peer.local_addr().ip().to_canonical();
        let from = peer.remote_addr().ip().to_canonical();
        if !is_doubtful(given, at, from) {
            return;
        }
        let mut warned = lock(&self.0);
        if warned.len() < LOGGED_ADDRESSES_MAX && warned.insert(at) {
            skua_coverage::warn!(
                client = %from,
                reached_at = %at,
                given = address,
                "a client uses another address than the one that the broker gives to clients; if \
                 they cannot reach the given address, set brokerIP1 (and advertisedPort)"
            );
        }
    }
}

/// A client on the same machine reaches all its addresses, so its connection proves nothing.
fn is_doubtful(given: IpAddr, at: IpAddr, from: IpAddr) -> bool {
    at != given && !from.is_loopback() && from != at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_from_elsewhere_by_another_address_is_doubtful() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        let doubtful = |given, at, from| is_doubtful(ip(given), ip(at), ip(from));
        assert!(doubtful("172.17.0.2", "10.0.0.1", "10.0.0.9"));
        assert!(doubtful("127.0.0.1", "10.0.0.1", "10.0.0.9"));
        assert!(!doubtful("10.0.0.1", "10.0.0.1", "10.0.0.9"));
        assert!(!doubtful("10.0.0.1", "127.0.0.1", "127.0.0.1"));
        assert!(!doubtful("172.17.0.2", "10.0.0.1", "10.0.0.1"));
    }
}
