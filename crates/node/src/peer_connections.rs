//! The places of a port that only a few servers need: slaves, or members of a group.
//!
//! A connection that has not shown yet that it is one of them gives way to a new one. So strangers cannot
//! keep a server out, however many connections they open.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use skua_protocol::quota::{QuotaOwner, QuotaUsage, evict};
use skua_protocol::sync::lock;
use tokio::sync::Notify;

/// Maximum number of connections at a time, which is more than any port of this kind needs.
const CONNECTIONS_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct PeerConnections {
    /// By the order in which they came.
    open: Mutex<BTreeMap<u64, Arc<Connection>>>,
}

struct Connection {
    holder: QuotaOwner,
    /// It comes from an address where one of the servers is.
    is_known: bool,
    is_proved: AtomicBool,
    gives_way: Notify,
}

impl PeerConnections {
    /// Returns a place for a new connection. If there is none, the oldest unproved connection gives way, from
    /// the address that has the most. Connections from known addresses are the last to do so. `None` if all
    /// places are in use by servers.
    pub(crate) fn enter(self: &Arc<Self>, from: IpAddr, is_known: bool) -> Option<PeerPermit> {
        let mut open = lock(&self.open);
        if open.len() >= CONNECTIONS_MAX {
            let oldest = |is_known: bool| {
                let unproved = open
                    .iter()
                    .filter(|(_, one)| one.is_known == is_known && !one.is_proved.load(Relaxed));
                let parts = unproved.map(|(&number, one)| QuotaUsage {
                    holder: one.holder.clone(),
                    amount: 1,
                    since: number,
                    id: number,
                });
                evict(parts, 1).pop().map(|part| part.id)
            };
            let gone = oldest(false).or_else(|| oldest(true))?;
            if let Some(gone) = open.remove(&gone) {
                gone.gives_way.notify_one();
            }
        }
        let number = open.last_key_value().map_or(0, |(last, _)| last + 1);
        let connection = Arc::new(Connection {
            holder: QuotaOwner::at(from),
            is_known,
            is_proved: AtomicBool::new(false),
            gives_way: Notify::new(),
        });
        open.insert(number, connection.clone());
        Some(PeerPermit { all: self.clone(), number, connection })
    }
}

/// The place of an open connection.
pub(crate) struct PeerPermit {
    all: Arc<PeerConnections>,
    number: u64,
    connection: Arc<Connection>,
}

impl PeerPermit {
    /// The other side has shown that it belongs here, and keeps its place.
    pub(crate) fn prove(&self) {
        self.connection.is_proved.store(true, Relaxed);
    }

    /// Serves the connection until it ends or gives way.
    pub(crate) async fn serve(&self, connection: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = connection => {}
            () = self.connection.gives_way.notified() => {}
        }
    }
}

impl Drop for PeerPermit {
    fn drop(&mut self) {
        let mut open = lock(&self.all.open);
        // The number may belong to a newer connection if this one gave way.
        if open.get(&self.number).is_some_and(|one| Arc::ptr_eq(one, &self.connection)) {
            open.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    #[test]
    fn strangers_give_way_to_each_other_and_servers_stay() {
        let permits = Arc::<PeerConnections>::default();
        let slave = permits.enter(at(1), false).expect("a free place");
        slave.prove();
        let knocks = permits.enter(at(2), false).expect("a free place");
        let strangers: Vec<_> = (0..500).map(|_| permits.enter(at(3), false)).collect();
        assert!(strangers.iter().all(Option::is_some));
        let is_open = |permit: &PeerPermit| lock(&permits.open).contains_key(&permit.number);
        assert!(is_open(&slave) && is_open(&knocks));
        assert_eq!(lock(&permits.open).len(), CONNECTIONS_MAX);
        drop((strangers, knocks, slave));
        assert!(lock(&permits.open).is_empty());
    }

    #[test]
    fn known_addresses_give_way_last_and_servers_never() {
        let permits = Arc::<PeerConnections>::default();
        let known = permits.enter(at(1), true).expect("a free place");
        let others: Vec<_> = (0..200).map(|last| permits.enter(at(2 + last), false)).collect();
        assert!(lock(&permits.open).contains_key(&known.number));
        drop((known, others));
        let servers: Vec<_> =
            (0..CONNECTIONS_MAX).filter_map(|_| permits.enter(at(9), true)).collect();
        servers.iter().for_each(PeerPermit::prove);
        assert!(permits.enter(at(10), true).is_none());
    }
}
