//! The slaves of a master as it knows them, and the sends that wait for them.
//!
//! Each connection updates its own row. The row that completes the copies of a send wakes it. A
//! waiting send is a plain future that needs no runtime.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use skua_protocol::sync::{WakerKey, Wakers, lock};

/// The most hosts whose progress is remembered after a disconnect.
const TRACKED_HOSTS_MAX: usize = 64;

/// The number of slaves that must have a message. The master's own copy does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequiredSlaveAcks {
    AtLeast(usize),
    /// Every slave that is in sync, and at least this many.
    EverySynced(usize),
}

/// The progress of one slave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The slave surely has everything before this offset. `None` if nothing is sure yet.
    pub acked: Option<u64>,
    /// The offset that the slave reports. The master waits for a slave with a high offset, but does
    /// not rely on the offset.
    pub reported: Option<u64>,
    pub sent: u64,
    /// The offset at which the transfer started; `None` before that.
    pub requested: Option<u64>,
    pub broker_id: Option<i64>,
    pub lag_ms: i64,
    /// Bytes of log that were sent in the last full second.
    pub bytes_per_second: u64,
}

/// A slave as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub addr: SocketAddr,
    pub progress: ReplicaProgress,
    pub in_sync: bool,
}

#[derive(Debug)]
struct ReplicaEntry {
    addr: SocketAddr,
    progress: ReplicaProgress,
    /// The offset that the slave had reported when a later connection with the same broker id
    /// started to report.
    succeeded_at: Option<u64>,
    is_reported: bool,
}

/// Two running slaves that have the same broker id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DuplicateBrokerId {
    pub broker_id: i64,
    pub one: SocketAddr,
    pub other: SocketAddr,
}

#[derive(Debug, Default)]
struct ReplicaTable {
    rows: BTreeMap<u64, ReplicaEntry>,
    next_row: u64,
    /// The offset up to which each slave surely has the log, the highest first. Each send reads
    /// this and `reported`, so they are computed when a row changes.
    acked: Vec<u64>,
    /// The offset that each slave reports, the highest first.
    reported: Vec<u64>,
    waiting: BTreeMap<RequiredSlaveAcks, Wakers<u64>>,
    /// By host, the offset up to which it was sent the log.
    hosts: BTreeMap<IpAddr, u64>,
    /// Hosts that were refused because their log differs, and why.
    diverged: BTreeMap<IpAddr, String>,
}

/// All slaves of a master.
#[derive(Debug)]
pub struct Replicas {
    /// A slave that lags by at most this many bytes counts as in sync (`haMaxGapNotInSync`).
    gap_max: u64,
    table: Mutex<ReplicaTable>,
}

impl Replicas {
    pub fn new(gap_max: u64) -> Arc<Self> {
        Arc::new(Self { gap_max, table: Mutex::default() })
    }

    fn table(&self) -> MutexGuard<'_, ReplicaTable> {
        lock(&self.table)
    }

    /// Adds a row for a new connection.
    pub fn connected(self: &Arc<Self>, addr: SocketAddr) -> Replica {
        let mut table = self.table();
        let row = table.next_row;
        table.next_row += 1;
        let progress = ReplicaProgress::default();
        let entry = ReplicaEntry { addr, progress, succeeded_at: None, is_reported: false };
        table.rows.insert(row, entry);
        Replica { replicas: Arc::clone(self), row, host: addr.ip() }
    }

    /// Returns true if a slave at this host is connected and copies the log.
    pub fn has_slave_at(&self, host: IpAddr) -> bool {
        let is_there = |row: &ReplicaEntry| row.addr.ip().to_canonical() == host.to_canonical();
        self.table().rows.values().any(|row| is_there(row) && row.progress.requested.is_some())
    }

    /// The offset up to which earlier connections have sent the log to the host.
    pub fn trusted(&self, host: IpAddr) -> u64 {
        self.table().hosts.get(&host).copied().unwrap_or(0)
    }

    /// The number of slaves that are in sync with a log that ends at `end`.
    pub fn in_sync(&self, end: u64) -> usize {
        self.table().reported.partition_point(|reported| self.is_near(*reported, end))
    }

    fn is_near(&self, offset: u64, end: u64) -> bool {
        end.saturating_sub(offset) <= self.gap_max
    }

    /// The offset up to which the copies exist.
    pub fn held(&self, copies: RequiredSlaveAcks) -> u64 {
        self.table().held(copies, self.gap_max)
    }

    /// A future that is ready when `copies` slaves have everything before `end`.
    pub fn wait(self: &Arc<Self>, end: u64, copies: RequiredSlaveAcks) -> ReplicaAckFuture {
        ReplicaAckFuture { replicas: Arc::clone(self), copies, wait: WakerKey::until(end) }
    }

    pub fn views(&self, end: u64) -> Vec<ReplicaStatus> {
        let table = self.table();
        let view = |row: &ReplicaEntry| ReplicaStatus {
            addr: row.addr,
            progress: row.progress,
            in_sync: row.progress.reported.is_some_and(|reported| self.is_near(reported, end)),
        };
        table.rows.values().filter(|row| row.progress.requested.is_some()).map(view).collect()
    }

    /// The hosts that were refused because their log differs, and why.
    pub fn diverged(&self) -> Vec<(IpAddr, String)> {
        self.table().diverged.iter().map(|(host, why)| (*host, why.clone())).collect()
    }

    /// Records why a host was refused. Returns true if the reason is new. A reason that differs
    /// only in its numbers is not new.
    pub fn note_diverged(&self, host: IpAddr, why: &str) -> bool {
        let mut table = self.table();
        if table.diverged.len() >= TRACKED_HOSTS_MAX && !table.diverged.contains_key(&host) {
            table.diverged.pop_first();
        }
        let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        let before = table.diverged.insert(host, why.to_owned());
        before.is_none_or(|before| words(&before) != words(why))
    }
}

impl ReplicaTable {
    /// Computes `acked` and `reported` again. Call this after a row has changed.
    fn count_rows(&mut self) {
        self.acked = self.each(|progress| progress.acked);
        self.reported = self.each(|progress| progress.reported);
    }

    /// The offsets of all slaves, the highest first. Two connections with the same broker id count
    /// as one slave.
    fn each(&self, offset: fn(&ReplicaProgress) -> Option<u64>) -> Vec<u64> {
        let mut known = BTreeMap::<i64, u64>::new();
        let mut offsets = Vec::new();
        for row in self.rows.values() {
            let Some(offset) = offset(&row.progress) else { continue };
            match row.progress.broker_id {
                // The later connection counts, because the earlier one may belong to a process that
                // is gone.
                Some(id) => drop(known.insert(id, offset)),
                None => offsets.push(offset),
            }
        }
        offsets.extend(known.into_values());
        offsets.sort_unstable_by(|a, b| b.cmp(a));
        offsets
    }

    /// Returns the two slaves if this row's slave still reports although a later connection has the
    /// same broker id. A slave that has only reconnected no longer uses its earlier connection.
    fn duplicate_id(&mut self, number: u64) -> Option<DuplicateBrokerId> {
        let row = self.rows.get(&number)?;
        let (id, one) = (row.progress.broker_id?, row.addr);
        let is_later = |(later, row): &(&u64, &ReplicaEntry)| {
            **later > number && row.progress.broker_id == Some(id)
        };
        let other = self.rows.iter().find(is_later).map(|(_, row)| row.addr)?;
        let row = self.rows.get_mut(&number)?;
        let reported = row.progress.reported?;
        let at = *row.succeeded_at.get_or_insert(reported);
        if reported == at || row.is_reported {
            return None;
        }
        row.is_reported = true;
        Some(DuplicateBrokerId { broker_id: id, one, other })
    }

    /// The offset up to which the copies exist.
    fn held(&self, copies: RequiredSlaveAcks, gap_max: u64) -> u64 {
        let nth = |count: usize| match count.checked_sub(1) {
            None => u64::MAX,
            Some(nth) => self.acked.get(nth).copied().unwrap_or(0),
        };
        match copies {
            RequiredSlaveAcks::AtLeast(count) => nth(count),
            RequiredSlaveAcks::EverySynced(least) => {
                let furthest = self.reported.first().copied().unwrap_or(0);
                let synced = self.reported.partition_point(|offset| furthest - offset <= gap_max);
                nth(synced.max(least))
            }
        }
    }

    /// Takes the wakers of all sends that need not wait any longer.
    fn served(&mut self, gap_max: u64) -> Vec<Waker> {
        let mut served = Vec::new();
        let waited_for = self.waiting.iter().filter(|(_, waiting)| waiting.first_mark().is_some());
        let kinds: Vec<RequiredSlaveAcks> = waited_for.map(|(copies, _)| *copies).collect();
        for copies in kinds {
            let held = self.held(copies, gap_max);
            let Some(waiting) = self.waiting.get_mut(&copies) else { continue };
            served.extend(waiting.take_until(held));
        }
        served
    }
}

/// The row of one connection. It is removed when this value is dropped.
#[derive(Debug)]
pub struct Replica {
    replicas: Arc<Replicas>,
    row: u64,
    host: IpAddr,
}

impl Replica {
    /// Updates the row. Returns the other slave with the same broker id, but only once.
    pub fn update(&self, progress: ReplicaProgress) -> Option<DuplicateBrokerId> {
        let gap_max = self.replicas.gap_max;
        let (served, duplicate) = {
            let mut table = self.replicas.table();
            let row = table.rows.get_mut(&self.row)?;
            let before = std::mem::replace(&mut row.progress, progress).acked;
            table.count_rows();
            if progress.requested.is_some() {
                table.diverged.remove(&self.host);
            }
            let duplicate = table.duplicate_id(self.row);
            if before == progress.acked {
                return duplicate;
            }
            (table.served(gap_max), duplicate)
        };
        served.into_iter().for_each(Waker::wake);
        duplicate
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let gap_max = self.replicas.gap_max;
        let served = {
            let mut table = self.replicas.table();
            if let Some(row) = table.rows.remove(&self.row)
                && row.progress.acked.is_some()
            {
                if table.hosts.len() >= TRACKED_HOSTS_MAX && !table.hosts.contains_key(&self.host) {
                    table.hosts.pop_first();
                }
                // The slave accepted the first bytes where its log ended, so the later bytes fit,
                // too.
                let held = table.hosts.entry(self.host).or_default();
                *held = row.progress.sent.max(*held);
            }
            table.count_rows();
            table.served(gap_max)
        };
        served.into_iter().for_each(Waker::wake);
    }
}

/// The future that [`Replicas::wait`] returns.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct ReplicaAckFuture {
    replicas: Arc<Replicas>,
    copies: RequiredSlaveAcks,
    wait: WakerKey<u64>,
}

impl Future for ReplicaAckFuture {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let replicas = Arc::clone(&this.replicas);
        let mut table = replicas.table();
        if table.held(this.copies, replicas.gap_max) >= this.wait.mark {
            return Poll::Ready(());
        }
        // The row that completed the copies has removed this waiter. The slave may have left since
        // then.
        let waiting = table.waiting.entry(this.copies).or_default();
        if waiting.has_taken(&this.wait) {
            return Poll::Ready(());
        }
        waiting.register(&mut this.wait, context.waker());
        Poll::Pending
    }
}

impl Drop for ReplicaAckFuture {
    fn drop(&mut self) {
        if self.wait.was_registered() {
            let mut table = self.replicas.table();
            if let Some(waiting) = table.waiting.get_mut(&self.copies) {
                waiting.remove(&self.wait);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(acked: &mut ReplicaAckFuture) -> Poll<()> {
        Pin::new(acked).poll(&mut Context::from_waker(Waker::noop()))
    }

    fn host(last: u8) -> SocketAddr {
        ([10, 0, 0, last], 4000).into()
    }

    fn holds(acked: u64, broker_id: Option<i64>) -> ReplicaProgress {
        let reported = Some(acked);
        ReplicaProgress {
            acked: Some(acked),
            reported,
            requested: Some(0),
            broker_id,
            ..ReplicaProgress::default()
        }
    }

    #[test]
    fn a_send_is_answered_by_the_slave_that_completes_its_copies() {
        let replicas = Replicas::new(1000);
        let (mut one, mut two) = (
            replicas.wait(100, RequiredSlaveAcks::AtLeast(1)),
            replicas.wait(100, RequiredSlaveAcks::AtLeast(2)),
        );
        assert!(poll(&mut one).is_pending() && poll(&mut two).is_pending());
        let a = replicas.connected(host(1));
        a.update(holds(99, None));
        assert!(poll(&mut one).is_pending());
        a.update(holds(100, None));
        assert!(poll(&mut one).is_ready() && poll(&mut two).is_pending());
        let b = replicas.connected(host(2));
        b.update(ReplicaProgress { requested: Some(0), sent: 500, ..ReplicaProgress::default() });
        assert!(poll(&mut two).is_pending(), "what was only sent does not count");
        b.update(holds(200, None));
        assert!(poll(&mut two).is_ready());
    }

    #[test]
    fn a_send_counts_the_slaves_without_allocating() {
        let replicas = Replicas::new(1000);
        let rows = [1, 2, 3].map(|last| replicas.connected(host(last)));
        for (row, (acked, id)) in rows.iter().zip([(100, Some(1)), (5000, None), (4500, Some(2))]) {
            row.update(holds(acked, id));
        }
        let counted = allocation_counter::measure(|| {
            assert_eq!([0, 5000, 6000, 6001].map(|end| replicas.in_sync(end)), [3, 2, 1, 0]);
            assert!(poll(&mut replicas.wait(4500, RequiredSlaveAcks::EverySynced(1))).is_ready());
            assert_eq!(
                [1, 2, 3, 4].map(|copies| replicas.held(RequiredSlaveAcks::AtLeast(copies))),
                [5000, 4500, 100, 0]
            );
        });
        assert_eq!(counted.count_total, 0);
    }

    #[test]
    fn who_was_answered_by_a_slave_that_left_since_is_answered() {
        let replicas = Replicas::new(1000);
        let mut one = replicas.wait(100, RequiredSlaveAcks::AtLeast(1));
        assert!(poll(&mut one).is_pending());
        let slave = replicas.connected(host(1));
        slave.update(holds(100, None));
        drop(slave);
        assert!(poll(&mut one).is_ready());
        assert!(poll(&mut replicas.wait(100, RequiredSlaveAcks::AtLeast(1))).is_pending());
    }

    #[test]
    fn two_connections_with_one_broker_id_are_one_slave() {
        let replicas = Replicas::new(1000);
        let rows = [1, 2].map(|last| replicas.connected(host(last)));
        rows.iter().for_each(|row| assert_eq!(row.update(holds(100, Some(1))), None));
        assert_eq!(replicas.in_sync(100), 1);
        assert!(poll(&mut replicas.wait(100, RequiredSlaveAcks::AtLeast(2))).is_pending());
    }

    #[test]
    fn a_second_slave_with_a_broker_id_is_told_once_and_a_new_connection_of_one_is_not() {
        let replicas = Replicas::new(1000);
        let (one, other) = (host(1), host(2));
        let first = replicas.connected(one);
        assert_eq!(first.update(holds(100, Some(1))), None);
        let second = replicas.connected(other);
        assert_eq!(second.update(holds(100, Some(1))), None);
        assert_eq!(first.update(holds(100, Some(1))), None, "the earlier connection ends");
        assert_eq!(second.update(holds(150, Some(1))), None);
        assert_eq!(
            first.update(holds(120, Some(1))),
            Some(DuplicateBrokerId { broker_id: 1, one, other })
        );
        assert_eq!(first.update(holds(150, Some(1))), None, "said once");
    }

    #[test]
    fn every_synced_slave_is_waited_for_until_it_is_gone() {
        let replicas = Replicas::new(50);
        let rows = [1, 2].map(|last| replicas.connected(host(last)));
        rows[0].update(holds(100, None));
        rows[1].update(holds(90, None));
        let mut all = replicas.wait(100, RequiredSlaveAcks::EverySynced(1));
        assert!(poll(&mut all).is_pending());
        let [_kept, gone] = rows;
        drop(gone);
        assert!(poll(&mut all).is_ready());
    }
}
