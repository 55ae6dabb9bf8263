//! The memory that the connections of all ports share.
//!
//! A connection holds bytes of a [`MemoryPool`] through a [`MemoryLease`]. If there is no room, it waits, and TCP
//! slows its client down. Clients take turns. No code searches the connections for memory: a
//! connection that holds bytes checks its own [`StallDetector`], and ends if it is too slow while others wait.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use skua_protocol::memory::MemoryBudget;
use skua_protocol::quota::{FairQuota, QuotaOwner, QuotaPermit, room};
use skua_protocol::sync::lock;
use skua_protocol::unclaimed::UnclaimedAnswers;
use tokio::time::Instant;

use crate::connection_memory::ConnectionMemory;

/// Requests up to this length need no reservation, so they pass while long requests wait.
pub const SMALL_REQUEST_LEN_MAX: usize = 4 * 1024;
/// The room that a turn reserves: one message of the usual maximum size.
const DEFAULT_RESERVATION_BYTES: u64 = 4 << 20;
/// The time for which a stalled client may make others wait. Java's producers wait 3 s.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two warnings that a pool is full.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// All pools of a process. Clones share them. They are separate, so that no request waits for
/// memory that only a later request can free.
#[derive(Clone, Debug)]
pub struct MemoryPools {
    /// A long request reserves its whole length before it is read, so partly read requests cannot
    /// block each other. It counts until it is answered.
    pub long_requests: Arc<MemoryPool>,
    /// Unanswered short requests. If the pool is full, no connection gets more than an equal share.
    pub short_requests: Arc<MemoryPool>,
    /// The large ones among those that may wait long. Each connection may have one request beyond its
    /// share, so each user has a share of these, too.
    pub large_polls: FairQuota,
    /// Unread answers. The length of an answer is not known in advance, so a request that may have
    /// a long answer waits for a [turn](MemoryLease::poll_turn).
    pub answers: Arc<MemoryPool>,
    /// Answers of peers that wait for a turn in `answers`.
    pub unclaimed: Arc<UnclaimedAnswers>,
    pub connections: Arc<ConnectionMemory>,
}

impl MemoryPools {
    pub fn new(budget: MemoryBudget) -> Self {
        Self::with_patience(budget, STALL_TIMEOUT)
    }

    /// `patience` is the time for which a stalled client may make others wait.
    pub fn with_patience(budget: MemoryBudget, patience: Duration) -> Self {
        let pool = |name, limit, headroom| MemoryPool::new(name, limit, headroom, patience);
        let short_requests = budget.short_requests();
        Self {
            long_requests: pool("long_requests", budget.long_requests(), budget.pool_headroom()),
            short_requests: pool("short_requests", short_requests, short_requests / 4),
            large_polls: FairQuota::default(),
            answers: pool("answers", budget.answers(), budget.pool_headroom()),
            unclaimed: UnclaimedAnswers::new(budget.answers()),
            connections: ConnectionMemory::new(budget),
        }
    }

    /// The bytes of requests and answers, as far as they are within the limits.
    pub fn held(&self) -> u64 {
        self.all().iter().map(|pool| pool.held().min(pool.limit)).sum()
    }

    pub fn all(&self) -> [&MemoryPool; 3] {
        [&self.long_requests, &self.short_requests, &self.answers]
    }
}

/// A number of bytes, and the leases that wait for them.
#[derive(Debug)]
pub struct MemoryPool {
    name: &'static str,
    limit: u64,
    /// While one client fills the pool, each other one may have this many bytes beyond the limit. All
    /// together may have twice as many, because that client has a second share for its address.
    headroom: u64,
    /// The bytes of each client. Leases are counted here only while the pool is half full.
    holders: FairQuota,
    /// The client that had most bytes when the last ones were counted.
    largest: Mutex<Option<QuotaOwner>>,
    patience: Duration,
    held: AtomicU64,
    /// The length of the queue, so that nobody takes its lock while there is room.
    waiting: AtomicU64,
    waits: AtomicU64,
    stalls: AtomicU64,
    queue: Mutex<FairQueue>,
}

/// The place of a waiter: the bytes that its client will have got by then, and a serial number.
type FairQueuePosition = (u64, u64);

/// Gives each client the same number of bytes, however many connections it has (fair queueing).
#[derive(Debug, Default)]
struct FairQueue {
    waiters: BTreeMap<FairQueuePosition, LeaseWaiter>,
    /// For each client that waits: the number of its waiters, and the position of its last one.
    clients: HashMap<QuotaOwner, (usize, u64)>,
    /// Counts the bytes that waiters have got, until their leases see that.
    granted: HashMap<FairQueuePosition, QuotaPermit>,
    /// The position of the last waiter that got its bytes within the limit.
    position: u64,
    serial: u64,
    warned: Option<Instant>,
}

struct Headroom {
    /// The client that has filled the pool.
    largest: QuotaOwner,
    free: u64,
}

#[derive(Debug)]
struct LeaseWaiter {
    bytes: u64,
    holder: QuotaOwner,
    waker: Waker,
}

impl FairQueue {
    fn push(&mut self, waiter: LeaseWaiter) -> FairQueuePosition {
        let (count, last) = self.clients.entry(waiter.holder.clone()).or_default();
        *count += 1;
        *last = self.position.max(*last) + waiter.bytes;
        self.serial += 1;
        let place = (*last, self.serial);
        self.waiters.insert(place, waiter);
        place
    }

    fn remove(&mut self, place: FairQueuePosition) -> Option<LeaseWaiter> {
        self.granted.remove(&place);
        let waiter = self.waiters.remove(&place)?;
        match self.clients.get_mut(&waiter.holder) {
            Some((count, _)) if *count > 1 => *count -= 1,
            _ => drop(self.clients.remove(&waiter.holder)),
        }
        Some(waiter)
    }
}

impl MemoryPool {
    fn new(name: &'static str, limit: usize, headroom: usize, patience: Duration) -> Arc<Self> {
        Arc::new(Self {
            name,
            limit: limit as u64,
            headroom: headroom as u64,
            holders: FairQuota::default(),
            largest: Mutex::default(),
            patience,
            held: AtomicU64::new(0),
            waiting: AtomicU64::new(0),
            waits: AtomicU64::new(0),
            stalls: AtomicU64::new(0),
            queue: Mutex::default(),
        })
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    pub fn held(&self) -> u64 {
        self.held.load(Relaxed)
    }

    /// The number of leases that wait now.
    pub fn waiting(&self) -> u64 {
        self.waiting.load(SeqCst)
    }

    /// How often a client was slowed down or refused.
    pub fn waits(&self) -> u64 {
        self.waits.load(Relaxed)
    }

    /// The number of connections that were too slow while others waited.
    pub fn stalls(&self) -> u64 {
        self.stalls.load(Relaxed)
    }

    /// True if no byte is free, or if the free bytes are too few for a lease that waits.
    pub fn is_full(&self) -> bool {
        self.held() >= self.limit || self.waiting() > 0
    }

    fn is_half_full(&self) -> bool {
        self.held() > self.limit / 2
    }

    /// The bytes that a connection of `holder` may hold now. The port has so many `connections`.
    pub fn share(
        &self,
        connections: impl FnOnce() -> u64,
        holder: impl FnOnce() -> QuotaOwner,
    ) -> u64 {
        let is_limited = self.is_full() && !self.has_headroom(&holder(), 0);
        if is_limited { self.limit / connections().max(1) } else { u64::MAX }
    }

    /// The time after which a connection that is slowed down, or too slow, checks that again.
    pub(crate) fn recheck(&self) -> Duration {
        self.patience / 4
    }

    /// A lease without bytes.
    pub fn lease(self: &Arc<Self>) -> MemoryLease {
        MemoryLease { pool: Arc::clone(self), bytes: 0, place: None, permit: None }
    }

    /// Counts that a client is slowed down or refused, and tells the operator from time to time.
    pub fn count_wait(&self) {
        self.waits.fetch_add(1, Relaxed);
        let mut queue = lock(&self.queue);
        if queue.warned.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            queue.warned = Some(Instant::now());
            drop(queue);
            let (pool, limit) = (self.name, self.limit);
            skua_coverage::warn!(
                pool,
                limit,
                "clients are slowed down, because a pool of memory is full. The pools grow with the \
                 memory of the process (its cgroup, memoryLimitMiB)"
            );
        }
    }

    /// A reservation above the limit gets the pool alone.
    fn try_take(&self, bytes: u64) -> bool {
        let add = |held: u64| (held == 0 || held + bytes <= self.limit).then_some(held + bytes);
        self.held.fetch_update(SeqCst, SeqCst, add).is_ok()
    }

    /// Counts `bytes` for `holder`, until the permit is dropped.
    fn attribute(&self, holder: QuotaOwner, bytes: u64) -> QuotaPermit {
        let permit = self.holders.take(holder, bytes);
        let own = |holder| self.holders.taken_and_own(holder).1;
        let mut largest = lock(&self.largest);
        if largest.as_ref().is_none_or(|it| own(it) < own(permit.holder())) {
            *largest = Some(permit.holder().clone());
        }
        permit
    }

    /// The room beyond the limit that is left for other clients, if one client has filled the pool.
    fn headroom(&self) -> Option<Headroom> {
        if self.is_overrun() {
            return None;
        }
        let mut largest = lock(&self.largest);
        let counts = |holder: &Option<_>| Some(self.holders.taken_and_own(holder.as_ref()?));
        // The largest client may have given its bytes back.
        if counts(&largest).is_some_and(|(all, most)| 2 * most < all) {
            *largest = self.holders.largest();
        }
        let (all, most) = counts(&largest)?;
        let used = (all - most).min(self.held().saturating_sub(self.limit));
        let free = (2 * self.headroom).checked_sub(used)?;
        // A user and its address have half each at worst. Many equal clients must wait for each other.
        largest
            .clone()
            .filter(|_| most > 0 && 3 * most >= all)
            .map(|largest| Headroom { largest, free })
    }

    fn fits(&self, headroom: &Headroom, holder: &QuotaOwner, bytes: u64) -> bool {
        bytes <= headroom.free
            && *holder != headroom.largest
            && self.holders.taken_and_own(holder).1 + bytes <= self.headroom
    }

    /// Whether `holder` may take `bytes` although the pool is full.
    fn has_headroom(&self, holder: &QuotaOwner, bytes: u64) -> bool {
        self.headroom().is_some_and(|headroom| self.fits(&headroom, holder, bytes))
    }

    /// Whether the pool is far above its limit. That can happen, because some bytes are counted only when
    /// they exist.
    fn is_overrun(&self) -> bool {
        self.held() > 2 * self.limit + self.headroom
    }

    /// Whether `holder` may have overrun the pool. Even its requests with short answers must wait then,
    /// because many of them are long together. An address may stand for any user.
    pub(crate) fn is_overrun_by(&self, holder: &QuotaOwner) -> bool {
        let is_address = matches!(holder, QuotaOwner::Address(_));
        self.is_overrun() && (is_address || lock(&self.largest).as_ref() == Some(holder))
    }

    fn release(&self, bytes: u64) {
        self.held.fetch_sub(bytes, SeqCst);
        self.serve_waiters();
    }

    fn serve_waiters(&self) {
        if self.waiting() > 0 {
            self.change_queue(|_| ());
        }
    }

    /// Takes the bytes of the next waiter that can have them, and returns its place. Waiters get the
    /// headroom as soon as there is some, or else new requests could pass them for ever.
    fn take_for_next(&self, queue: &mut FairQueue) -> Option<FairQueuePosition> {
        let (&place, first) = queue.waiters.first_key_value()?;
        if self.try_take(first.bytes) {
            queue.position = place.0;
            return Some(place);
        }
        // A waiter for most of the pool keeps others out like a client that has filled it.
        let behind_long_waiter = || {
            let free = self.limit.saturating_sub(self.held());
            (first.bytes > self.headroom).then(|| Headroom { largest: first.holder.clone(), free })
        };
        let place = self
            .first_that_fits(queue, self.headroom())
            .or_else(|| self.first_that_fits(queue, behind_long_waiter()))?;
        self.held.fetch_add(queue.waiters[&place].bytes, SeqCst);
        Some(place)
    }

    fn first_that_fits(
        &self,
        queue: &FairQueue,
        headroom: Option<Headroom>,
    ) -> Option<FairQueuePosition> {
        let headroom = headroom?;
        if queue.clients.keys().all(|client| *client == headroom.largest) {
            return None;
        }
        let mut waiters = queue.waiters.iter();
        waiters.find(|(_, it)| self.fits(&headroom, &it.holder, it.bytes)).map(|(place, _)| *place)
    }

    /// Changes the queue, and then gives bytes to its first waiters.
    fn change_queue<T>(&self, change: impl FnOnce(&mut FairQueue) -> T) -> T {
        let mut queue = lock(&self.queue);
        let result = change(&mut queue);
        // Stored first, so that a release either sees the waiter or leaves its bytes for the loop.
        self.waiting.store(queue.waiters.len() as u64, SeqCst);
        let mut wakers = Vec::new();
        while let Some(place) = self.take_for_next(&mut queue)
            && let Some(LeaseWaiter { bytes, holder, waker }) = queue.remove(place)
        {
            queue.granted.insert(place, self.attribute(holder, bytes));
            wakers.push(waker);
        }
        self.waiting.store(queue.waiters.len() as u64, SeqCst);
        drop(queue);
        wakers.into_iter().for_each(Waker::wake);
        result
    }
}

/// Bytes of a [`MemoryPool`], until the lease is dropped.
#[derive(Debug)]
pub struct MemoryLease {
    pool: Arc<MemoryPool>,
    /// While `place` is set, these bytes are held only if the queue no longer has that place.
    bytes: u64,
    place: Option<FairQueuePosition>,
    /// See [`MemoryPool::holders`].
    permit: Option<QuotaPermit>,
}

impl MemoryLease {
    pub fn bytes(&self) -> u64 {
        if self.is_waiting() { 0 } else { self.bytes }
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.place.is_some()
    }

    /// Counts bytes that are in memory already, even above the limit. Ends a wait.
    pub fn set(&mut self, bytes: u64) {
        self.permit = None;
        if let Some(place) = self.place.take()
            && self.pool.change_queue(|queue| queue.remove(place)).is_some()
        {
            self.bytes = 0;
        }
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.pool.held.fetch_add(bytes - before, SeqCst);
        } else if bytes < before {
            self.pool.release(before - bytes);
        }
    }

    /// Like [`set`](Self::set), for bytes that `holder` can keep in the pool.
    pub fn set_for(&mut self, bytes: u64, holder: impl FnOnce() -> QuotaOwner) {
        self.set(bytes);
        if bytes > 0 && self.pool.is_half_full() {
            self.permit = Some(self.pool.attribute(holder(), bytes));
            self.pool.serve_waiters();
        }
    }

    /// Gets `bytes` for an empty lease, as soon as they are free and `holder` has its turn. Ready at
    /// once if the lease has bytes.
    pub fn poll_reserve(
        &mut self,
        cx: &Context<'_>,
        bytes: u64,
        holder: impl Fn() -> QuotaOwner,
    ) -> Poll<()> {
        if self.bytes == 0 {
            self.bytes = bytes;
            let pool = &self.pool;
            let mut is_taken = pool.waiting() == 0 && pool.try_take(bytes);
            if !is_taken && pool.has_headroom(&holder(), bytes) {
                pool.held.fetch_add(bytes, SeqCst);
                is_taken = true;
            }
            if !is_taken {
                let waiter = LeaseWaiter { bytes, holder: holder(), waker: cx.waker().clone() };
                self.place = Some(pool.change_queue(|queue| queue.push(waiter)));
                pool.count_wait();
            } else if pool.is_half_full() {
                self.permit = Some(pool.attribute(holder(), bytes));
            }
        }
        if let Some(place) = self.place {
            let mut queue = lock(&self.pool.queue);
            if let Some(waiter) = queue.waiters.get_mut(&place) {
                waiter.waker.clone_from(cx.waker());
                return Poll::Pending;
            }
            self.permit = queue.granted.remove(&place);
        }
        self.place = None;
        Poll::Ready(())
    }

    /// Ready if the caller may make an answer of unknown length. The caller counts that answer with
    /// another lease, and then empties this one.
    pub fn poll_turn(&mut self, cx: &Context<'_>, holder: impl Fn() -> QuotaOwner) -> Poll<()> {
        if self.bytes == 0 && (!self.pool.is_full() || self.pool.has_headroom(&holder(), 0)) {
            return Poll::Ready(());
        }
        self.poll_reserve(cx, DEFAULT_RESERVATION_BYTES.min(self.pool.limit / 4), holder)
    }
}

impl Drop for MemoryLease {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Who must act so that the bytes of a connection become free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockedOn {
    /// The client must send or read them.
    Client,
    /// The server must answer first. It has five times as long, because it may wait for a disk.
    Server,
}

/// Whether the bytes of a connection move. A sixteenth of them must move within the patience of the
/// pool, so that a client cannot keep a large reservation with a few bytes now and then.
#[derive(Debug, Default)]
pub struct StallDetector {
    held: u64,
    moved: u64,
    /// The time from which `moved` counts.
    since: Option<Instant>,
    is_slowed: bool,
    /// The time of the last check that found it late.
    late: Option<Instant>,
}

/// A connection was too slow while others waited for its memory.
#[derive(Debug, thiserror::Error)]
#[error("it holds {held} bytes that hardly move, and others wait for the {limit} bytes for {pool}")]
pub struct ConnectionStalled {
    pool: &'static str,
    limit: u64,
    held: u64,
}

impl StallDetector {
    /// Notes that the connection holds `held` bytes, and has `moved` bytes since the last call.
    pub fn note(&mut self, held: u64, moved: u64, waits_for: BlockedOn, now: Instant) {
        (self.held, self.moved) = (held, self.moved + moved);
        if held == 0 || self.since.is_none() || self.moved >= room(held) {
            *self = Self { held, since: (held > 0).then_some(now), ..Self::default() };
        }
        // The longer time stays until bytes move, because the server has used a part of it.
        self.is_slowed |= waits_for == BlockedOn::Server;
    }

    /// The time of the next [`check`](Self::check).
    pub(crate) fn due(&self, pool: &MemoryPool) -> Option<Instant> {
        let first =
            self.since? + pool.patience * if self.is_slowed { 5 } else { 1 } - pool.recheck();
        Some(self.late.map_or(first, |late| first.max(late + pool.recheck())))
    }

    /// Fails if the connection must end. The first late check never fails, because this process may
    /// have stood still, and not the client.
    pub fn check(&mut self, pool: &MemoryPool, now: Instant) -> Result<(), ConnectionStalled> {
        if self.due(pool).is_none_or(|due| now < due) {
            return Ok(());
        }
        if self.late.replace(now).is_some() && pool.waiting() > 0 {
            pool.stalls.fetch_add(1, Relaxed);
            return Err(ConnectionStalled { pool: pool.name, limit: pool.limit, held: self.held });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    fn reserve(lease: &mut MemoryLease, bytes: u64, client: u8) -> bool {
        let holder = || QuotaOwner::at([10, 0, 0, client].into());
        lease.poll_reserve(&Context::from_waker(Waker::noop()), bytes, holder).is_ready()
    }

    #[test]
    fn a_client_with_many_connections_does_not_make_another_wait_for_all_of_them() {
        let pool = MemoryPool::new("test", 100, 0, STALL_TIMEOUT);
        let mut many: Vec<_> = (0..50).map(|_| pool.lease()).collect();
        assert_eq!(many.iter_mut().filter_map(|one| reserve(one, 100, 1).then_some(())).count(), 1);
        let mut other = pool.lease();
        assert!(!reserve(&mut other, 60, 2));
        many.remove(0);
        assert!(reserve(&mut other, 60, 2));
        assert!(!reserve(&mut pool.lease(), 10, 1), "a short one does not pass its own client");
        drop(other);
        // The first one has its bytes, but has not seen that yet.
        drop(many);
        assert_eq!((pool.held(), pool.waiting()), (0, 0));
        assert!(lock(&pool.queue).clients.is_empty());
        assert!(reserve(&mut pool.lease(), 1000, 1), "more than the limit, but alone");
    }

    #[test]
    fn a_client_that_holds_the_whole_pool_does_not_stop_another() {
        let pool = MemoryPool::new("test", 100, 25, STALL_TIMEOUT);
        let [mut whole, mut more, mut other, mut third] = [(); 4].map(|()| pool.lease());
        assert!(reserve(&mut whole, 100, 1) && !reserve(&mut more, 10, 1));
        assert!(reserve(&mut other, 20, 2));
        assert!(!reserve(&mut pool.lease(), 20, 2), "each client gets half of the headroom");
        assert!(reserve(&mut third, 20, 3));
        assert!(!reserve(&mut pool.lease(), 20, 4), "the headroom has a limit, too");

        let pool = MemoryPool::new("test", 100, 25, STALL_TIMEOUT);
        let [slow, other] = [1, 2].map(|it| move || QuotaOwner::at([10, 0, 0, it].into()));
        let mut unread = pool.lease();
        unread.set_for(150, slow);
        assert_eq!([slow, other].map(|it| pool.share(|| 10, it)), [10, u64::MAX]);
        let context = Context::from_waker(Waker::noop());
        assert_eq!(
            [slow, other].map(|it| pool.lease().poll_turn(&context, it).is_ready()),
            [false, true]
        );
    }

    /// Client 1 and its address, client 2, take what they can and give bytes back only at random.
    #[test]
    fn a_small_client_waits_only_while_the_pool_is_overrun() {
        for seed in 0..300 {
            let (pool, mut random) =
                (MemoryPool::new("test", 100, 25, STALL_TIMEOUT), skua_seeds::Random(seed));
            let (mut hostile, mut small) = (Vec::new(), pool.lease());
            for step in 0..200 {
                let (mut lease, bytes) = (pool.lease(), 1 + random.below(60));
                match random.below(5) {
                    // Answers need no reservation, but an address gets no long ones.
                    0 | 1 if seed % 2 == 0 => {
                        lease.set_for(bytes, || QuotaOwner::at([10, 0, 0, 1].into()))
                    }
                    client @ 0..3 if seed % 2 == 1 => {
                        _ = reserve(&mut lease, bytes, client.max(1) as u8)
                    }
                    _ if hostile.is_empty() => {}
                    _ => drop(hostile.swap_remove(random.below(hostile.len() as u64) as usize)),
                }
                hostile.extend((lease.bytes > 0).then_some(lease));
                if reserve(&mut small, 10, 3) {
                    small.set(0);
                } else {
                    assert!(pool.is_overrun(), "seed {seed}, step {step}");
                }
            }
            drop((hostile, small));
            assert_eq!(
                (pool.held(), pool.holders.taken_and_own(&QuotaOwner::User("".into())).0),
                (0, 0)
            );
        }
    }

    #[test]
    fn a_release_wakes_one_connection_however_many_wait() {
        struct Wakes(AtomicU64);
        impl Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, SeqCst);
            }
        }
        for count in [10, 10_000] {
            let (pool, wakes) =
                (MemoryPool::new("test", 100, 0, STALL_TIMEOUT), Arc::new(Wakes(0.into())));
            let waker = Waker::from(wakes.clone());
            let mut leases: Vec<_> = (0..count).map(|_| pool.lease()).collect();
            for lease in &mut leases {
                let holder = || QuotaOwner::User("ann".into());
                let _ = lease.poll_reserve(&Context::from_waker(&waker), 100, holder);
            }
            leases[0].set(0);
            assert_eq!(wakes.0.load(SeqCst), 1, "of {count}");
        }
    }

    #[test]
    fn a_slow_connection_ends_only_while_others_wait() {
        let (pool, start) = (MemoryPool::new("test", 1600, 0, STALL_TIMEOUT), Instant::now());
        let (mut held, mut other) = (pool.lease(), pool.lease());
        held.set(1600);
        // The number of the first check that fails, with a check every half second.
        let ends_at = |moved: u64, waits_for| {
            let mut pace = StallDetector::default();
            (0..100).find(|&step| {
                let now = start + pool.recheck() * step;
                pace.note(1600, moved, waits_for, now);
                pace.check(&pool, now).is_err()
            })
        };
        assert_eq!(ends_at(0, BlockedOn::Client), None);
        assert!(!reserve(&mut other, 1, 2));
        assert_eq!(ends_at(0, BlockedOn::Client), Some(4));
        assert_eq!(ends_at(20, BlockedOn::Client), Some(4), "it drips");
        assert_eq!(ends_at(25, BlockedOn::Client), None);
        assert_eq!(ends_at(0, BlockedOn::Server), Some(20));
    }
}
