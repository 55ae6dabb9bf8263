//! The part of the [`Pools`] that one connection holds.

use std::task::{Context, Poll};

use skua_protocol::service::Peer;
use tokio::time::Instant;

use crate::link::Link;
use crate::pool::{Lease, Pace, Pools, SHORT_LEN_MAX, Stalled, WaitsFor};
use crate::under_way::Ticket;

/// The longest request with a filter: its expression, and the rest of its header.
const FILTERED_LEN_MAX: usize = (64 << 10) + SHORT_LEN_MAX;
/// The memory that an unanswered short request needs besides its frame.
const REQUEST_OVERHEAD: u64 = 1024;

pub(super) struct Memory {
    /// The reservation for the frame that is being read.
    frame: Lease,
    /// Bytes of unanswered requests. The leases follow at the end of each wake-up, so a request
    /// that is answered at once never touches a pool.
    long_bytes: u64,
    short_bytes: u64,
    long_requests: Lease,
    short_requests: Lease,
    /// The most `short_bytes` in this wake-up.
    share: u64,
    was_over_share: bool,
    answers: Lease,
    turn: Lease,
    wants_turn: bool,
    /// Bytes of long requests that were read or answered in this wake-up.
    moved: u64,
    request_pace: Pace,
    answer_pace: Pace,
}

/// The state of a connection at the end of a wake-up.
pub(super) struct Held {
    /// Bytes of the read buffer.
    pub read: u64,
    /// Bytes of the write queue.
    pub queued: u64,
    pub written: u64,
    pub is_paused: bool,
}

impl Memory {
    pub fn new(pools: &Pools) -> Self {
        Self {
            frame: pools.long_requests.lease(),
            long_bytes: 0,
            short_bytes: 0,
            long_requests: pools.long_requests.lease(),
            short_requests: pools.short_requests.lease(),
            share: u64::MAX,
            was_over_share: false,
            answers: pools.answers.lease(),
            turn: pools.answers.lease(),
            wants_turn: false,
            moved: 0,
            request_pace: Pace::default(),
            answer_pace: Pace::default(),
        }
    }

    /// Begins a wake-up.
    pub fn begin(&mut self, cx: &Context<'_>, link: &Link, share: u64) {
        (self.share, self.wants_turn) = (share, false);
        if self.frame.is_waiting() {
            // A connection that is paused for another reason must also see that it holds bytes.
            let _ = self.frame.poll_reserve(cx, 0, || link.holder());
        }
    }

    /// Reserves the first frame of the read buffer, which has `read` of its `len` bytes. Returns the
    /// reserved bytes. A length alone reserves nothing.
    pub fn poll_frame(
        &mut self,
        cx: &Context<'_>,
        link: &Link,
        len: usize,
        read: usize,
    ) -> Poll<usize> {
        if len <= SHORT_LEN_MAX || read < SHORT_LEN_MAX {
            return Poll::Ready(0);
        }
        self.frame.poll_reserve(cx, len as u64, || link.holder()).map(|()| len)
    }

    pub fn count_read(&mut self, len: usize) {
        self.moved += self.frame.bytes().min(len as u64);
    }

    /// Ends the reservation of a frame that was served.
    pub fn frame_served(&mut self) {
        if self.frame.bytes() > 0 {
            self.long_requests.set(self.long_bytes);
            self.frame.set(0);
        }
    }

    /// Returns true if the connection may make long answers in this wake-up. Otherwise it is woken.
    pub fn has_turn(&mut self, cx: &Context<'_>, link: &Link) -> bool {
        self.wants_turn = true;
        self.turn.poll_turn(cx, || link.holder()).is_ready()
    }

    /// Counts the write queue before the end of the wake-up.
    pub fn count_answers(&mut self, queued: usize) {
        self.answers.set(queued as u64);
    }

    /// Counts a request that is not answered at once.
    pub fn hold(&mut self, ticket: &Ticket) {
        match ticket.bytes as u64 {
            bytes if is_long(ticket) => self.long_bytes += bytes,
            bytes => self.short_bytes += bytes + REQUEST_OVERHEAD,
        }
    }

    pub fn release(&mut self, ticket: &Ticket) {
        match ticket.bytes as u64 {
            bytes if is_long(ticket) => {
                self.long_bytes -= bytes;
                self.moved += bytes;
            }
            bytes => self.short_bytes -= bytes + REQUEST_OVERHEAD,
        }
    }

    /// Returns true if the unanswered requests have too many bytes for another request.
    pub fn is_full(&self, long_bytes_max: usize) -> bool {
        self.long_bytes >= long_bytes_max as u64 || self.short_bytes > self.share
    }

    /// Ends a wake-up, and tells the pools what the connection holds.
    pub fn end(&mut self, pools: &Pools, held: Held, now: Instant) {
        let unreserved = if self.frame.bytes() > 0 { 0 } else { held.read };
        self.long_requests.set(self.long_bytes);
        self.short_requests.set(self.short_bytes + unreserved);
        self.answers.set(held.queued);
        if !(self.wants_turn && self.turn.is_waiting()) {
            self.turn.set(0);
        }
        let is_over_share = self.short_bytes > self.share;
        if !std::mem::replace(&mut self.was_over_share, is_over_share) && is_over_share {
            pools.short_requests.count_wait();
        }
        let reads = self.frame.bytes() > 0 && !held.is_paused;
        let waits_for = if reads { WaitsFor::Client } else { WaitsFor::Server };
        let (long, moved) = (self.frame.bytes() + self.long_bytes, std::mem::take(&mut self.moved));
        self.request_pace.note(long, moved, waits_for, now);
        self.answer_pace.note(held.queued, held.written, WaitsFor::Client, now);
    }

    /// The time of the next [`check`](Self::check).
    pub fn due(&self, pools: &Pools, now: Instant) -> Option<Instant> {
        // Nothing wakes the connection when its share grows.
        let share = self.was_over_share.then(|| now + pools.short_requests.recheck());
        let requests = self.request_pace.due(&pools.long_requests);
        [requests, self.answer_pace.due(&pools.answers), share].into_iter().flatten().min()
    }

    /// Fails if the connection is too slow while others wait for its memory.
    pub fn check(&mut self, pools: &Pools, now: Instant) -> Result<(), Stalled> {
        self.request_pace.check(&pools.long_requests, now)?;
        self.answer_pace.check(&pools.answers, now)
    }
}

/// Whether an unanswered request must leave its pool soon. A long poll may stay, also with a long filter.
fn is_long(ticket: &Ticket) -> bool {
    ticket.bytes > if ticket.needs_turn() { FILTERED_LEN_MAX } else { SHORT_LEN_MAX }
}
