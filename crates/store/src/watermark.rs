//! The confirmed offset: the members of a group have agreed on the log up to here.
//!
//! A broker outside of such a group has no watermark: readers see records at once. With a watermark
//! (`StoreOptions::confirmed`), dispatch and readers stop at the confirmed offset. Appends are
//! accepted only while this broker is the leader. Records after the confirmed offset may be rolled
//! back.
//!
//! A broker in controller mode has a watermark, too. Its sync-state set confirms the records.

mod leadership;

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use skua_protocol::sync::{Wait, Wakers, lock};
use skua_protocol::{PhysicalOffset, QueueId, QueueOffset};

use crate::consume_queue::is_storable_topic;
use crate::disk::{DiskError, DiskResult};
use crate::error::{Failure, ReplicateError, Unconfirmed};
use crate::{Store, StoreOptions};
use leadership::LeadershipChecks;

pub use leadership::LeadershipCheck;

/// The most ends of the log that are remembered until they are confirmed.
const ENDS_MAX: usize = 4096;

/// Counts how often this broker became leader and opened its log for appends. An offset identifies
/// a record only within one epoch, because another leader may have replaced the records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConfirmedBy {
    /// Readers see records at once.
    Nobody,
    Group,
    SyncStateSet,
}

/// Holds readers back at the confirmed offset, and knows who waits for it.
#[derive(Debug)]
pub(crate) struct Watermark {
    by: ConfirmedBy,
    /// The group has agreed on everything before this offset. `u64::MAX` without a watermark.
    confirmed: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The current epoch, or the last one if appends are closed.
    epoch: Epoch,
    /// The confirmed offset when that epoch ended; `None` while it lasts.
    ended_at: Option<u64>,
    waiting: Wakers<u64>,
    checks: LeadershipChecks,
    /// Earlier ends of the log after the confirmed offset, in controller mode.
    ends: VecDeque<u64>,
}

impl State {
    /// Returns whether the group has agreed on records that were appended in `epoch` before `end`.
    /// `None` if this is not decided yet.
    fn outcome(&self, epoch: Epoch, end: u64, confirmed: u64) -> Option<Result<(), Unconfirmed>> {
        if self.epoch != epoch {
            return Some(Err(Unconfirmed));
        }
        match self.ended_at {
            _ if self.ended_at.unwrap_or(confirmed) >= end => Some(Ok(())),
            Some(_) => Some(Err(Unconfirmed)),
            None => None,
        }
    }
}

impl Watermark {
    /// A watermark for a store that has dispatched its log up to `dispatched`.
    pub(crate) fn new(options: &StoreOptions, dispatched: u64) -> Self {
        let by = match options.confirmed {
            None => ConfirmedBy::Nobody,
            Some(_) if options.is_controlled => ConfirmedBy::SyncStateSet,
            Some(_) => ConfirmedBy::Group,
        };
        let ended_at = options.confirmed.map(|_| dispatched);
        let state = Mutex::new(State { ended_at, ..State::default() });
        Self { by, confirmed: AtomicU64::new(ended_at.unwrap_or(u64::MAX)), state }
    }

    fn is_on(&self) -> bool {
        self.by != ConfirmedBy::Nobody
    }

    pub(crate) fn is_raft(&self) -> bool {
        self.by == ConfirmedBy::Group
    }

    pub(crate) fn confirmed(&self) -> u64 {
        self.confirmed.load(Ordering::SeqCst)
    }

    /// Advances the confirmed offset and wakes everyone who waited for it.
    fn confirm(&self, end: u64) {
        let mut state = lock(&self.state);
        self.confirmed.fetch_max(end, Ordering::SeqCst);
        if state.ended_at.is_some() {
            return;
        }
        let served = state.waiting.take_until(end);
        drop(state);
        served.for_each(Waker::wake);
    }

    /// Sets the confirmed offset of an empty log that now begins at `at`.
    pub(crate) fn restart(&self, at: u64) {
        if self.is_on() {
            self.confirmed.store(at, Ordering::SeqCst);
        }
    }

    fn begin(&self) -> Epoch {
        let mut state = lock(&self.state);
        state.epoch.0 += 1;
        state.ended_at = None;
        let (epoch, others) = (state.epoch, state.checks.take_waiting());
        drop(state);
        others.for_each(Waker::wake);
        epoch
    }

    /// Ends the epoch. Everyone who still waits gets the error [`Unconfirmed`].
    fn end(&self) {
        let mut state = lock(&self.state);
        if state.ended_at.is_some() {
            return;
        }
        state.ended_at = Some(self.confirmed());
        let all = state.waiting.take_all();
        let asking = state.checks.take_waiting();
        drop(state);
        all.chain(asking).for_each(Waker::wake);
    }
}

/// Future that is ready when records of an epoch are confirmed, or when this broker can no longer
/// know whether they will be. See [`Store::confirmed_when`].
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Confirmed {
    watermark: Arc<Watermark>,
    epoch: Epoch,
    wait: Wait<u64>,
}

impl Future for Confirmed {
    type Output = Result<(), Unconfirmed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        if !this.watermark.is_on() {
            return Poll::Ready(Ok(()));
        }
        let watermark = &this.watermark;
        let mut state = lock(&watermark.state);
        if let Some(outcome) = state.outcome(this.epoch, this.wait.mark, watermark.confirmed()) {
            return Poll::Ready(outcome);
        }
        state.waiting.register(&mut this.wait, context.waker());
        Poll::Pending
    }
}

impl Drop for Confirmed {
    fn drop(&mut self) {
        if self.wait.was_registered() {
            lock(&self.watermark.state).waiting.remove(&self.wait);
        }
    }
}

/// A queue whose messages have all expired, and the queue offset of its next message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedQueue {
    pub topic: String,
    pub queue_id: QueueId,
    pub next: QueueOffset,
}

/// Turns a disk error into a temporary one if the disk is full. Any other disk error stops all
/// writes.
fn no_space_or(failed: &dyn Fn(DiskError) -> Failure) -> impl Fn(DiskError) -> ReplicateError {
    |cause| match cause.is_temporary() {
        true => ReplicateError::NoSpace(cause),
        false => failed(cause).into(),
    }
}

impl Store {
    /// Returns the queue and its next offset if it had messages and all of them are before `min`.
    pub fn ended_queue(
        &self,
        topic: &str,
        queue_id: QueueId,
        min: PhysicalOffset,
    ) -> DiskResult<Option<EndedQueue>> {
        if self.queues.is_batch(topic) {
            return Ok(None);
        }
        let queue = self.queues.get(topic, queue_id)?;
        let next = queue.max();
        let ended = next > 0 && queue.physical_end() <= min.0;
        let topic = topic.to_owned();
        Ok(ended.then_some(EndedQueue { topic, queue_id, next: QueueOffset(next) }))
    }

    /// Returns true in a group that elects its master.
    pub fn is_raft(&self) -> bool {
        self.watermark.is_raft()
    }

    /// Returns true in controller mode.
    pub fn is_controlled(&self) -> bool {
        self.watermark.by == ConfirmedBy::SyncStateSet
    }

    /// Like [`confirm`](Self::confirm), for an offset that may lie inside a record or after the end of
    /// the log, as the offsets of Java's brokers do. The confirmed offset stops at an end that the log
    /// had during one of these calls. Returns true if it has advanced.
    pub fn confirm_records(&self, until: PhysicalOffset) -> bool {
        let mut state = lock(&self.watermark.state);
        let (ends, end) = (&mut state.ends, self.end.copyable());
        if ends.back() < Some(&end) {
            ends.truncate(ENDS_MAX - 1);
            ends.push_back(end);
        }
        let reached = ends.partition_point(|end| *end <= until.0);
        let end = ends.drain(..reached).next_back().filter(|end| *end > self.watermark.confirmed());
        drop(state);
        end.inspect(|end| self.watermark.confirm(*end)).is_some()
    }

    /// Makes the dispatch thread look for confirmed records.
    pub fn wake_dispatch(&self) {
        self.end.dispatch_wanted.wake();
    }

    /// Returns the confirmed offset; the end of the log if there is no watermark.
    pub fn confirmed(&self) -> PhysicalOffset {
        PhysicalOffset(self.watermark.confirmed().min(self.log.appended()))
    }

    /// Waits until the group has agreed on the records before `end` that were appended in `epoch`
    /// ([`Receipt::epoch`](crate::Receipt::epoch)). Without a watermark the future is ready at once.
    /// Returns an error if this broker stops being leader first; the messages may then be kept or
    /// lost.
    pub fn confirmed_when(&self, end: PhysicalOffset, epoch: Epoch) -> Confirmed {
        Confirmed { watermark: Arc::clone(&self.watermark), epoch, wait: Wait::until(end.0) }
    }

    /// Like [`confirmed_when`](Self::confirmed_when), but does not wait: `None` if it is not
    /// decided yet. `epoch` is what [`epoch`](Self::epoch) returned before the append.
    ///
    /// For records that the broker writes on its own. Their work is done only when they are
    /// confirmed, because a leader that loses its leadership also loses records that no other
    /// member has.
    pub fn is_confirmed(
        &self,
        end: PhysicalOffset,
        epoch: Option<Epoch>,
    ) -> Option<Result<(), Unconfirmed>> {
        if !self.watermark.is_on() {
            return Some(Ok(()));
        }
        let Some(epoch) = epoch else { return Some(Err(Unconfirmed)) };
        let state = lock(&self.watermark.state);
        state.outcome(epoch, end.0, self.watermark.confirmed())
    }

    /// Advances the confirmed offset to `end`: the group has agreed on everything before it. The
    /// caller must call [`dispatch_here`](Self::dispatch_here) soon, because this wakes no other
    /// thread.
    pub fn confirm(&self, end: PhysicalOffset) {
        if !self.watermark.is_on() || end.0 <= self.watermark.confirmed() {
            return;
        }
        self.watermark.confirm(end.0);
    }

    /// Opens the log for appends as leader. Returns the new epoch and the offset of the first
    /// append. Returns `None` if some records are not confirmed or not dispatched yet, because new
    /// queue offsets follow those in the queues.
    pub fn open_appends(&self) -> Option<(Epoch, PhysicalOffset)> {
        let dispatcher = lock(&self.dispatcher);
        let end = self.log.appended();
        if dispatcher.position < end || self.watermark.confirmed() < end {
            return None;
        }
        let open = || {
            for queue in self.queues.loaded() {
                queue.reset_next();
            }
            self.watermark.begin()
        };
        Some((self.log.open_appends(end, open)?, PhysicalOffset(end)))
    }

    /// Refuses appends from now on. When this returns, no append is running and everyone who waited
    /// for confirmation has an answer.
    pub fn close_appends(&self) {
        if self.watermark.is_on() {
            self.log.close_appends();
            self.watermark.end();
        }
    }

    /// Refuses appends for a while. Everyone who waits for confirmation continues to wait.
    pub fn pause_appends(&self) {
        if self.watermark.is_on() {
            self.log.close_appends();
        }
    }

    /// Accepts appends again after [`pause_appends`](Self::pause_appends), in the same epoch.
    pub fn resume_appends(&self) {
        let state = lock(&self.watermark.state);
        if state.ended_at.is_none() {
            self.log.resume_appends(state.epoch);
        }
    }

    /// Returns the current epoch; `None` if appends are closed or there is no watermark.
    pub fn epoch(&self) -> Option<Epoch> {
        let state = lock(&self.watermark.state);
        (self.watermark.is_on() && state.ended_at.is_none()).then_some(state.epoch)
    }

    /// Returns true unless the watermark is closed for appends. Another reason, such as a full disk, may
    /// still refuse them.
    pub fn takes_appends(&self) -> bool {
        !self.watermark.is_on() || lock(&self.watermark.state).ended_at.is_none()
    }

    /// Deletes the whole log, which then begins empty at `at`, the start of a file. `at` must be
    /// after the end of the old log, unless nothing in the old log is confirmed. `ended` are queues
    /// whose messages are all before `at`: they continue with their old queue offsets.
    pub fn restart_log(
        &self,
        at: PhysicalOffset,
        ended: &[EndedQueue],
    ) -> Result<(), ReplicateError> {
        if !at.0.is_multiple_of(self.log.file_size()) {
            return Err(ReplicateError::NoFileStart(at.0));
        }
        let mut dispatcher = lock(&self.dispatcher);
        let mut checkpoint = lock(&self.checkpoint);
        let end = self.log.appended();
        let nothing_seen = self.watermark.confirmed() <= self.log.min();
        if !self.watermark.is_on() || (at.0 < end && !nothing_seen) {
            return Err(ReplicateError::NotTheEnd { at: at.0, end });
        }
        let failed = |cause| self.failed(cause);
        if at.0 < end {
            // The old queue entries would be mistaken for those of the messages that are stored
            // again.
            self.queues.delete_all().map_err(failed)?;
            self.disk.sync_dir(&self.options.root).map_err(failed)?;
        }
        if let Some(own) = &mut checkpoint.own {
            // Otherwise the next start would report the missing records as damage.
            (own.flushed, own.dispatched) = (0, 0);
            self.checkpoint_file.write(&*self.disk, &checkpoint).map_err(failed)?;
            self.disk.sync_dir(&self.options.root).map_err(failed)?;
        }
        let _flushing = self.end.pause_flushing();
        self.log.restart_log(at.0).map_err(failed)?;
        self.end.mark.retract(at.0);
        self.end.mark.advance(at.0);
        dispatcher.position = at.0;
        lock(&self.dispatched).0 = at.0;
        self.watermark.restart(at.0);
        self.log.make_first(at.0)?;
        // Do this last. If it fails, the log is still empty, and the code that fills it asks for
        // the ended queues again.
        for EndedQueue { topic, queue_id, next } in ended {
            if !is_storable_topic(topic) || self.queues.is_batch(topic) {
                continue;
            }
            let queue = self.queues.get(topic, *queue_id).map_err(no_space_or(&failed))?;
            self.queues.continue_queue_at(&queue, next.0).map_err(no_space_or(&failed))?;
        }
        self.queues.flush(0).map_err(failed)?;
        Ok(())
    }

    /// Stops all writes after a disk error, and notes the error for the next start.
    fn failed(&self, cause: DiskError) -> Failure {
        self.fail(cause.clone());
        self.log.fail(cause)
    }

    /// Removes all records from `to` on, durably.
    ///
    /// # Panics
    /// If one of them is confirmed or dispatched, because somebody may have read it.
    pub fn truncate_to(&self, to: PhysicalOffset) -> Result<(), ReplicateError> {
        let to = to.0;
        // The locks keep dispatch, checkpoints and flushes from running in the meantime.
        let dispatcher = lock(&self.dispatcher);
        let mut checkpoint = lock(&self.checkpoint);
        if to >= self.log.appended() {
            return Ok(());
        }
        assert!(
            self.watermark.is_on() && to >= self.watermark.confirmed() && to >= dispatcher.position,
            "truncation to {to}, but confirmed are {} and dispatched {}",
            self.watermark.confirmed(),
            dispatcher.position
        );
        let failed = |cause| self.failed(cause);
        if let Some(own) = &mut checkpoint.own
            && own.flushed > to
        {
            // Otherwise the next start would report the missing records as damage.
            own.flushed = to;
            self.checkpoint_file.write(&*self.disk, &checkpoint).map_err(failed)?;
            self.disk.sync_dir(&self.options.root).map_err(failed)?;
        }
        let _flushing = self.end.pause_flushing();
        self.end.mark.retract(to);
        lock(&self.watermark.state).ends.clear();
        self.queues.cut_deleted(to);
        self.log.truncate(to).map_err(failed)?;
        let (flushed, end) = (self.end.mark.get(), self.log.appended());
        assert!(flushed <= end, "the truncated log ends at {end}, but {flushed} counts as flushed");
        Ok(())
    }
}
