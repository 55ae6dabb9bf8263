//! The part of the [`MemoryPools`] that one connection holds.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use skua_protocol::Command;
use skua_protocol::quota::keeping;
use skua_protocol::sync::lock;
use skua_protocol::unclaimed::Unclaimed;
use tokio::time::Instant;

use crate::in_flight::ResponseContext;
use crate::pool::{
    BlockedOn, ConnectionStalled, MemoryLease, MemoryPools, SMALL_REQUEST_LEN_MAX, StallDetector,
};
use crate::read_buffer::ReadBatch;
use crate::shared::ConnectionRegistration;

/// The longest request with a filter: its expression, and the rest of its header.
const FILTER_REQUEST_LEN_MAX: usize = (64 << 10) + SMALL_REQUEST_LEN_MAX;
/// The memory that an unanswered short request needs besides its frame.
const REQUEST_OVERHEAD: u64 = 1024;
/// The memory of a field besides its text.
const FIELD_OVERHEAD: u64 = 32;
/// Each connection of a port can afford one waiting request with this memory.
const SMALL_POLL_BYTES_MAX: u64 = 4096;

#[derive(Default)]
pub(super) struct ConnectionMemory {
    /// Made at their first use, because many connections never hold anything.
    leases: Option<Box<MemoryLeases>>,
    /// Bytes of unanswered requests. The leases follow at the end of each wake-up, so a request
    /// that is answered at once never touches a pool.
    long_bytes: u64,
    short_bytes: u64,
    /// The number of unanswered requests that keep each read in memory. `short_bytes` has its bytes once.
    batches: BTreeMap<ReadBatch, u32>,
    /// The most `short_bytes` in this wake-up.
    share: u64,
    was_over_share: bool,
    wants_turn: bool,
    /// Bytes of long requests that were read or answered in this wake-up.
    moved: u64,
}

pub(super) type SharedLease = Arc<Mutex<MemoryLease>>;

struct MemoryLeases {
    /// The reservation for the frame that is being read.
    frame: MemoryLease,
    /// Jobs share it, because they keep their requests after the end of the connection.
    long_requests: SharedLease,
    short_requests: MemoryLease,
    answers: MemoryLease,
    turn: MemoryLease,
    request_pace: StallDetector,
    answer_pace: StallDetector,
}

impl MemoryLeases {
    fn new(pools: &MemoryPools) -> Box<Self> {
        Box::new(Self {
            frame: pools.long_requests.lease(),
            long_requests: Arc::new(Mutex::new(pools.long_requests.lease())),
            short_requests: pools.short_requests.lease(),
            answers: pools.answers.lease(),
            turn: pools.answers.lease(),
            request_pace: StallDetector::default(),
            answer_pace: StallDetector::default(),
        })
    }
}

/// The state of a connection at the end of a wake-up.
pub(super) struct MemoryUsage {
    /// Bytes of the read buffer.
    pub read: u64,
    /// Bytes of the write queue.
    pub queued: u64,
    pub written: u64,
    pub is_paused: bool,
}

impl ConnectionMemory {
    fn leases(&mut self, pools: &MemoryPools) -> &mut MemoryLeases {
        self.leases.get_or_insert_with(|| MemoryLeases::new(pools))
    }

    /// Begins a wake-up.
    pub(crate) fn begin(&mut self, cx: &Context<'_>, of: &ConnectionRegistration, share: u64) {
        (self.share, self.wants_turn) = (share, false);
        if let Some(leases) = self.leases.as_mut().filter(|leases| leases.frame.is_waiting()) {
            // A connection that is paused for another reason must also see that it holds bytes.
            let _ = leases.frame.poll_reserve(cx, 0, || of.holder());
        }
    }

    /// Reserves the first frame of the read buffer, which has `read` of its `len` bytes. Returns the
    /// reserved bytes. A length alone reserves nothing.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &Context<'_>,
        of: &ConnectionRegistration,
        len: usize,
        read: usize,
    ) -> Poll<usize> {
        if len <= SMALL_REQUEST_LEN_MAX || read < SMALL_REQUEST_LEN_MAX {
            return Poll::Ready(0);
        }
        let frame = &mut self.leases(&of.shared.limits.pools).frame;
        frame.poll_reserve(cx, len as u64, || of.holder()).map(|()| len)
    }

    pub(crate) fn count_read(&mut self, len: usize) {
        self.moved += self.leases.as_ref().map_or(0, |leases| leases.frame.bytes()).min(len as u64);
    }

    /// Lets a long answer of `len` bytes count until its caller takes it. For a proxy's client, it counts
    /// until its body is dropped.
    pub(crate) fn count_answer(
        of: &ConnectionRegistration,
        mut answer: Command,
        len: usize,
    ) -> Unclaimed<Command> {
        if of.shared.proxied_for.is_none() {
            return of.shared.limits.pools.unclaimed.hold(answer, len);
        }
        if len > SMALL_REQUEST_LEN_MAX {
            let mut lease = of.shared.limits.pools.long_requests.lease();
            lease.set(len as u64);
            answer.body = keeping(answer.body, lease);
        }
        Unclaimed::uncounted(answer)
    }

    /// Ends the reservation of a frame that was served.
    pub(crate) fn frame_served(&mut self) {
        if let Some(leases) = self.leases.as_mut().filter(|leases| leases.frame.bytes() > 0) {
            lock(&leases.long_requests).set(self.long_bytes);
            leases.frame.set(0);
        }
    }

    /// Returns true if the connection may make long answers in this wake-up. Otherwise it is woken.
    pub(crate) fn has_turn(&mut self, cx: &Context<'_>, of: &ConnectionRegistration) -> bool {
        // A proxy's client has only short answers for a broker.
        if of.shared.proxied_for.is_some() {
            return true;
        }
        self.wants_turn = true;
        self.leases(&of.shared.limits.pools).turn.poll_turn(cx, || of.holder()).is_ready()
    }

    /// Counts the write queue before the end of the wake-up.
    pub(crate) fn count_answers(&mut self, of: &ConnectionRegistration, queued: usize) {
        self.leases(&of.shared.limits.pools).answers.set_for(queued as u64, || of.holder());
    }

    /// Counts a large request that may wait long for its sender. The error is the text of the refusal.
    pub(crate) fn admit(
        of: &ConnectionRegistration,
        ticket: &mut ResponseContext,
    ) -> Result<(), String> {
        let bytes = memory_of(ticket);
        if bytes <= SMALL_POLL_BYTES_MAX || !ticket.needs_turn() || is_long(ticket) {
            return Ok(());
        }
        let (pools, holder) = (&of.shared.limits.pools, of.holder());
        let limit = pools.short_requests.limit() / 2;
        if !pools.large_polls.has_room(limit, &holder, bytes) {
            pools.short_requests.count_wait();
            return Err(format!(
                "the large requests of {holder} that wait have used up their share of {limit} bytes: \
                 use shorter filters, or give the server more memory"
            ));
        }
        ticket.permit = Some(Box::new(pools.large_polls.take(holder, bytes)));
        Ok(())
    }

    /// Counts a request that is not answered at once.
    pub(crate) fn hold(&mut self, ticket: &ResponseContext) {
        self.short_bytes += copies_of(ticket) + u64::from(ticket.extra_bytes);
        if let Some(batch) = ticket.batch {
            *self.batches.entry(batch).or_insert_with(|| {
                self.short_bytes += u64::from(batch.len);
                0
            }) += 1;
        }
        match ticket.bytes as u64 {
            bytes if is_long(ticket) => self.long_bytes += bytes,
            _ => self.short_bytes += memory_of(ticket),
        }
    }

    /// The lease for a job. It counts the job's request after the end of the connection.
    pub(crate) fn share_lease(&mut self, of: &ConnectionRegistration) -> SharedLease {
        self.leases(&of.shared.limits.pools).long_requests.clone()
    }

    /// Counts the unanswered requests for the jobs that outlive the connection, such as one-way sends.
    /// Returns false if the pool has no room for them.
    pub(crate) fn leave_to_jobs(&mut self, of: &ConnectionRegistration) -> bool {
        let (pool, more) = (&of.shared.limits.pools.long_requests, self.short_bytes);
        let has_room = !pool.is_full() && pool.held() + more <= pool.limit();
        if has_room {
            lock(&self.share_lease(of)).set_for(self.long_bytes + more, || of.holder());
        }
        has_room
    }

    pub(crate) fn release(&mut self, ticket: &ResponseContext) {
        self.short_bytes -= copies_of(ticket) + u64::from(ticket.extra_bytes);
        if let Some(Entry::Occupied(mut requests)) = ticket.batch.map(|it| self.batches.entry(it)) {
            *requests.get_mut() -= 1;
            if *requests.get() == 0 {
                self.short_bytes -= u64::from(requests.remove_entry().0.len);
            }
        }
        match ticket.bytes as u64 {
            bytes if is_long(ticket) => {
                self.long_bytes -= bytes;
                self.moved += bytes;
            }
            _ => self.short_bytes -= memory_of(ticket),
        }
    }

    /// Returns true if the unanswered requests have too many bytes for another request.
    pub(crate) fn is_full(&self, long_bytes_max: usize) -> bool {
        self.long_bytes >= long_bytes_max as u64 || self.short_bytes > self.share
    }

    /// Ends a wake-up, and tells the pools what the connection holds.
    pub(crate) fn end(&mut self, of: &ConnectionRegistration, held: MemoryUsage, now: Instant) {
        let (pools, holder) = (&of.shared.limits.pools, || of.holder());
        let moved = std::mem::take(&mut self.moved);
        if self.leases.is_none()
            && self.long_bytes + self.short_bytes + held.read + held.queued == 0
        {
            return;
        }
        let leases = self.leases.get_or_insert_with(|| MemoryLeases::new(pools));
        let frame = leases.frame.bytes();
        let unreserved = if frame > 0 { 0 } else { held.read };
        lock(&leases.long_requests).set_for(self.long_bytes, holder);
        leases.short_requests.set_for(self.short_bytes + unreserved, holder);
        leases.answers.set_for(held.queued, holder);
        if !(self.wants_turn && leases.turn.is_waiting()) {
            leases.turn.set(0);
        }
        let is_over_share = self.short_bytes > self.share;
        if !std::mem::replace(&mut self.was_over_share, is_over_share) && is_over_share {
            pools.short_requests.count_wait();
        }
        let reads = frame > 0 && !held.is_paused;
        let waits_for = if reads { BlockedOn::Client } else { BlockedOn::Server };
        leases.request_pace.note(frame + self.long_bytes, moved, waits_for, now);
        leases.answer_pace.note(held.queued, held.written, BlockedOn::Client, now);
    }

    /// The time of the next [`check`](Self::check).
    pub(crate) fn due(&self, pools: &MemoryPools, now: Instant) -> Option<Instant> {
        let leases = self.leases.as_ref()?;
        // Nothing wakes the connection when its share grows.
        let share = self.was_over_share.then(|| now + pools.short_requests.recheck());
        let requests = leases.request_pace.due(&pools.long_requests);
        [requests, leases.answer_pace.due(&pools.answers), share].into_iter().flatten().min()
    }

    /// Fails if the connection is too slow while others wait for its memory.
    pub(crate) fn check(
        &mut self,
        pools: &MemoryPools,
        now: Instant,
    ) -> Result<(), ConnectionStalled> {
        let Some(leases) = &mut self.leases else { return Ok(()) };
        leases.request_pace.check(&pools.long_requests, now)?;
        leases.answer_pace.check(&pools.answers, now)
    }
}

fn memory_of(ticket: &ResponseContext) -> u64 {
    ticket.bytes as u64 + FIELD_OVERHEAD * ticket.field_count as u64 + REQUEST_OVERHEAD
}

/// The memory for the decoded fields of a job. They are copied for a later check of the rights, and for
/// a retry after a handover.
fn copies_of(ticket: &ResponseContext) -> u64 {
    let copies = if ticket.is_job { 3 } else { 0 };
    copies * (ticket.header_len as u64 + FIELD_OVERHEAD * ticket.field_count as u64)
}

/// Whether an unanswered request must leave its pool soon. A long poll may stay, also with a long filter.
fn is_long(ticket: &ResponseContext) -> bool {
    ticket.bytes > if ticket.needs_turn() { FILTER_REQUEST_LEN_MAX } else { SMALL_REQUEST_LEN_MAX }
}
