//! Bounds the bytes that a server sends by itself and that wait for its clients: questions, notices,
//! replies, and messages that a client shall consume now.
//!
//! Answers need no such bound, because a client that does not read its answers is not read either. But
//! others decide how much a client is sent without asking.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use crate::memory::MemoryBudget;
use crate::quota::{FairQuota, QuotaOwner, QuotaPermit, QuotaUsage, evict, room};
use crate::service::{ConnectionId, PeerError};
use crate::sync::lock;
use crate::units::Millis;

/// Clients give way first if they have read nothing for this long.
const STALL_THRESHOLD_MS: i64 = 1_000;
/// How soon clients are looked through again after none gave way.
const EVICTION_SCAN_INTERVAL_MS: i64 = 100;
/// The memory of a call while it waits for its answer.
const CALL_BYTES: u64 = 512;

/// A connection or a stream on which bytes wait for a client.
pub trait EvictableConnection: Send + Sync {
    fn owner(&self) -> QuotaOwner;
    /// Ends the connection or stream. Its bytes must be freed at once, because they count no longer.
    fn evict(&self);
}

/// The bytes that wait for all clients of a server, whatever protocol they use.
pub struct PushBudget {
    max: u64,
    table: Mutex<PushTable>,
    /// The calls that wait for the answers of clients.
    calls: FairQuota,
}

#[derive(Default)]
struct PushTable {
    bytes: u64,
    /// Clients for which something waits.
    clients: HashMap<ConnectionId, PendingPushes>,
    /// The holder of the most bytes when there was no room, and when that was.
    refused: Option<(Millis, QuotaOwner)>,
}

struct PendingPushes {
    peer: Weak<dyn EvictableConnection>,
    holder: QuotaOwner,
    bytes: u64,
    /// When the client last took some of them.
    moved: Millis,
}

impl Default for PushBudget {
    fn default() -> Self {
        Self::new(MemoryBudget::UNLIMITED.pushes() as u64)
    }
}

impl fmt::Debug for PushBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushBudget").field("max", &self.max).finish_non_exhaustive()
    }
}

impl PushBudget {
    pub fn new(max: u64) -> Self {
        Self { max, table: Mutex::default(), calls: FairQuota::default() }
    }

    fn table(&self) -> MutexGuard<'_, PushTable> {
        lock(&self.table)
    }
}

impl PushTable {
    fn parts(
        &self,
        still_ms: i64,
        now: Millis,
    ) -> impl Iterator<Item = QuotaUsage<QuotaOwner, ConnectionId>> {
        // A clock that was set back makes nobody move.
        let is_still = move |one: &PendingPushes| now.since(one.moved).abs() >= still_ms;
        let clients = self.clients.iter().filter(move |(_, one)| is_still(one));
        clients.map(|(id, one)| QuotaUsage {
            holder: one.holder.clone(),
            amount: one.bytes,
            since: one.moved.0.unsigned_abs(),
            id: *id,
        })
    }

    /// Removes clients so that `len` more bytes fit: first those that do not read, then those of another
    /// holder than `by`.
    fn make_room(
        &mut self,
        len: u64,
        max: u64,
        by: &QuotaOwner,
        now: Millis,
    ) -> Result<Vec<Arc<dyn EvictableConnection>>, PeerError> {
        let full = PeerError::Full { what: "bytes for all clients", limit: max };
        let is_recent = |at: &Millis| (0..EVICTION_SCAN_INTERVAL_MS).contains(&now.since(*at));
        if self.refused.as_ref().is_some_and(|(at, most)| is_recent(at) && most == by) {
            return Err(full);
        }
        let needed = (self.bytes + len).saturating_sub(max);
        let missing = needed.max(room(max));
        let mut gone = evict(self.parts(STALL_THRESHOLD_MS, now), missing);
        if gone.iter().map(|part| part.amount).sum::<u64>() < needed {
            gone = evict(self.parts(0, now), missing);
            if gone.first().is_none_or(|first| first.holder == *by) {
                self.refused = Some((now, by.clone()));
                return Err(full);
            }
        }
        let gone = gone.into_iter().filter_map(|part| {
            let waiting = self.clients.remove(&part.id)?;
            self.bytes -= waiting.bytes;
            waiting.peer.upgrade()
        });
        Ok(gone.collect())
    }
}

/// The bytes that wait for one client.
pub struct Outbox {
    all: Arc<PushBudget>,
    id: ConnectionId,
    peer: Weak<dyn EvictableConnection>,
}

impl Outbox {
    pub fn new(all: &Arc<PushBudget>, peer: Weak<dyn EvictableConnection>) -> Self {
        Self { all: all.clone(), id: ConnectionId::next(), peer }
    }

    /// Counts `len` more bytes for this client of `holder`. Returns the clients that had to give way. The
    /// caller calls [`EvictableConnection::evict`], and must not hold a lock of a client when it does.
    ///
    /// # Errors
    /// If there is no room, and no other holder has more bytes.
    pub fn add(
        &self,
        holder: QuotaOwner,
        len: u64,
        now: Millis,
    ) -> Result<Vec<Arc<dyn EvictableConnection>>, PeerError> {
        let mut table = self.all.table();
        let mut gone = Vec::new();
        if table.bytes + len > self.all.max {
            gone = table.make_room(len, self.all.max, &holder, now)?;
        }
        table.bytes += len;
        let waiting = table.clients.entry(self.id).or_insert_with(|| PendingPushes {
            peer: self.peer.clone(),
            holder,
            bytes: 0,
            moved: now,
        });
        waiting.bytes += len;
        Ok(gone)
    }

    /// Counts a call to this client of `holder`. It must count until its answer or its timeout, also if its
    /// caller is gone.
    ///
    /// # Errors
    /// If the clients of `holder` have their share of calls.
    pub fn begin_call(&self, holder: QuotaOwner) -> Result<QuotaPermit, PeerError> {
        let limit = self.all.max / CALL_BYTES;
        if !self.all.calls.has_room(limit, &holder, 1) {
            return Err(PeerError::Full { what: "calls to all clients", limit });
        }
        Ok(self.all.calls.take(holder, 1))
    }

    /// The client takes `len` of its bytes.
    pub fn sent(&self, len: u64, now: Millis) {
        let PushTable { bytes, clients, .. } = &mut *self.all.table();
        let Some(waiting) = clients.get_mut(&self.id) else { return };
        let len = len.min(waiting.bytes);
        waiting.bytes -= len;
        waiting.moved = now;
        *bytes -= len;
        if waiting.bytes == 0 {
            clients.remove(&self.id);
        }
    }

    /// Nothing waits for the client any more.
    pub fn clear(&self) {
        let mut table = self.all.table();
        if let Some(waiting) = table.clients.remove(&self.id) {
            table.bytes -= waiting.bytes;
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Client(&'static str);

    impl EvictableConnection for Client {
        fn owner(&self) -> QuotaOwner {
            user(self.0)
        }

        fn evict(&self) {}
    }

    fn user(name: &str) -> QuotaOwner {
        QuotaOwner::User(name.into())
    }

    #[test]
    fn clients_that_do_not_read_give_way_and_the_largest_user_is_refused() {
        let all = Arc::new(PushBudget::new(1600));
        let clients = ["1", "2", "3", "4"].map(|name| Arc::new(Client(name)));
        let outboxes = clients.each_ref().map(|client| {
            let peer: Weak<dyn EvictableConnection> = Arc::<Client>::downgrade(client);
            Outbox::new(&all, peer)
        });
        let [deaf, deaf_too, alive, other] = &outboxes;
        let ids = |gone: Vec<Arc<dyn EvictableConnection>>| {
            gone.iter().map(|gone| gone.owner()).collect::<Vec<_>>()
        };
        let now = Millis(1_000_000);
        assert_eq!(deaf.add(user("eve"), 800, now.plus(-1)).map(ids), Ok(vec![]));
        assert_eq!(deaf_too.add(user("eve"), 800, now).map(ids), Ok(vec![]));
        let full = PeerError::Full { what: "bytes for all clients", limit: 1600 };
        assert_eq!(alive.add(user("eve"), 100, now).map(ids), Err(full));
        assert_eq!(
            other.add(user("ann"), 100, now).map(ids),
            Ok(vec![user("1")]),
            "others go on at once"
        );
        let later = now.plus(STALL_THRESHOLD_MS);
        other.sent(100, later);
        assert_eq!(
            alive.add(user("eve"), 1000, later).map(ids),
            Ok(vec![user("2")]),
            "and so do its own"
        );
        alive.sent(1000, later);
        assert_eq!(all.table().bytes, 0);
        assert!(other.add(user("ann"), 100, later).is_ok());
        drop(outboxes);
        assert_eq!(all.table().bytes, 0);
    }
}
