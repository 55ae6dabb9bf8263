//! The confirmed offset: the members of a group have agreed on the log up to here.
//!
//! A broker outside of such a group has no watermark: readers see records at once. With a watermark
//! (`StoreOptions::confirmed`), dispatch and readers stop at the confirmed offset. Appends are
//! accepted only while this broker is the leader. Records after the confirmed offset may be rolled
//! back.
//!
//! A broker in controller mode has a watermark, too. Its sync-state set confirms the records.
//!
//! A `SYNC_MASTER` has no epochs and rolls nothing back. But it holds readers at the offset that its
//! slaves have ([`HighWatermark::hold`]).

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use skua_protocol::sync::{WakerKey, Wakers, lock};

use crate::error::LeadershipLost;
use crate::options::StoreOptions;

/// The most ends of the log that are remembered until they are confirmed.
const UNCONFIRMED_OFFSETS_MAX: usize = 4096;

/// Counts how often this broker became leader and opened its log for appends. An offset identifies
/// a record only within one epoch, because another leader may have replaced the records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConfirmMode {
    /// Readers see records at once.
    Nobody,
    Group,
    SyncStateSet,
}

/// Holds readers back at the confirmed offset, and knows who waits for it.
#[derive(Debug)]
pub(crate) struct HighWatermark {
    by: ConfirmMode,
    /// The group has agreed on everything before this offset. `u64::MAX` without a watermark.
    confirmed: AtomicU64,
    state: Mutex<WatermarkState>,
}

#[derive(Debug, Default)]
struct WatermarkState {
    /// The current epoch, or the last one if appends are closed.
    epoch: Epoch,
    /// The confirmed offset when that epoch ended; `None` while it lasts.
    ended_at: Option<u64>,
    /// The futures of each [`Subject`].
    waiting: [Wakers<u64>; 2],
    /// The number of leadership checks in all epochs.
    checks_asked: u64,
    /// Checks up to this number were successful, if their epoch still lasts.
    checks_answered: u64,
    /// Earlier ends of the log after the confirmed offset, in controller mode.
    ends: VecDeque<u64>,
}

/// The fact that a group must confirm.
#[derive(Clone, Copy, Debug)]
enum Subject {
    /// The records before an offset are safe.
    Records,
    /// This broker still led after a numbered check was requested. A reader needs that for data outside
    /// the log. One round of heartbeats answers many checks.
    Leadership,
}

impl HighWatermark {
    /// A watermark for a store that has dispatched its log up to `dispatched`.
    pub(crate) fn new(options: &StoreOptions, dispatched: u64) -> Self {
        let by = match options.confirmed {
            None => ConfirmMode::Nobody,
            Some(_) if options.is_controlled => ConfirmMode::SyncStateSet,
            Some(_) => ConfirmMode::Group,
        };
        let ended_at = options.confirmed.map(|_| dispatched);
        let state = Mutex::new(WatermarkState { ended_at, ..WatermarkState::default() });
        Self { by, confirmed: AtomicU64::new(ended_at.unwrap_or(u64::MAX)), state }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.by != ConfirmMode::Nobody
    }

    pub(crate) fn is_raft(&self) -> bool {
        self.by == ConfirmMode::Group
    }

    pub(crate) fn confirmed(&self) -> u64 {
        self.confirmed.load(Ordering::SeqCst)
    }

    /// Advances the confirmed offset and wakes everyone who waited for it.
    pub(crate) fn confirm(&self, end: u64) {
        let mut state = lock(&self.state);
        self.confirmed.fetch_max(end, Ordering::SeqCst);
        if state.ended_at.is_some() {
            return;
        }
        let served = state.waiting[Subject::Records as usize].take_until(end);
        drop(state);
        served.for_each(Waker::wake);
    }

    /// Without epochs: stops readers at `end`, unless they are held already. `None` lets them go.
    pub(crate) fn hold(&self, end: Option<u64>) {
        assert!(!self.is_on(), "only an elector moves the confirmed offset of this store");
        let _state = lock(&self.state);
        if end.is_none() || self.confirmed() == u64::MAX {
            self.confirmed.store(end.unwrap_or(u64::MAX), Ordering::SeqCst);
        }
    }

    pub(crate) fn is_controlled(&self) -> bool {
        self.by == ConfirmMode::SyncStateSet
    }

    /// `log_end` is called under the lock, so that the remembered ends only grow.
    pub(crate) fn confirm_records(&self, until: u64, log_end: impl FnOnce() -> u64) -> bool {
        let mut state = lock(&self.state);
        let (ends, end) = (&mut state.ends, log_end());
        if ends.back() < Some(&end) {
            ends.truncate(UNCONFIRMED_OFFSETS_MAX - 1);
            ends.push_back(end);
        }
        let reached = ends.partition_point(|end| *end <= until);
        let end = ends.drain(..reached).next_back().filter(|end| *end > self.confirmed());
        drop(state);
        end.inspect(|end| self.confirm(*end)).is_some()
    }

    pub(crate) fn confirmed_when(self: &Arc<Self>, end: u64, epoch: Epoch) -> ConfirmFuture {
        let wait = WakerKey::until(end);
        ConfirmFuture { watermark: Arc::clone(self), epoch, subject: Subject::Records, wait }
    }

    pub(crate) fn request_check(self: &Arc<Self>, epoch: Epoch) -> ConfirmFuture {
        let mut state = lock(&self.state);
        state.checks_asked += 1;
        let wait = WakerKey::until(state.checks_asked);
        ConfirmFuture { watermark: Arc::clone(self), epoch, subject: Subject::Leadership, wait }
    }

    pub(crate) fn leadership_checks(&self) -> u64 {
        lock(&self.state).checks_asked
    }

    pub(crate) fn complete_checks(&self, number: u64) {
        let mut state = lock(&self.state);
        if state.ended_at.is_some() || number <= state.checks_answered {
            return;
        }
        state.checks_answered = number;
        let served = state.waiting[Subject::Leadership as usize].take_until(number);
        drop(state);
        served.for_each(Waker::wake);
    }

    /// Whether the group has confirmed the subject up to `mark` in `epoch`. `None` if that is still open.
    fn outcome(
        &self,
        state: &WatermarkState,
        subject: Subject,
        epoch: Epoch,
        mark: u64,
    ) -> Option<Result<(), LeadershipLost>> {
        let reached = match subject {
            Subject::Records => state.ended_at.unwrap_or(self.confirmed()),
            Subject::Leadership => state.checks_answered,
        };
        if state.epoch == epoch && reached >= mark {
            return Some(Ok(()));
        }
        (state.epoch != epoch || state.ended_at.is_some()).then_some(Err(LeadershipLost))
    }

    pub(crate) fn is_confirmed(
        &self,
        end: u64,
        epoch: Option<Epoch>,
    ) -> Option<Result<(), LeadershipLost>> {
        if !self.is_on() {
            return Some(Ok(()));
        }
        let Some(epoch) = epoch else { return Some(Err(LeadershipLost)) };
        self.outcome(&lock(&self.state), Subject::Records, epoch, end)
    }

    /// Calls `act` unless the epoch has ended. The epoch cannot end during the call.
    pub(crate) fn in_open_epoch(&self, act: impl FnOnce(Epoch)) {
        let state = lock(&self.state);
        if state.ended_at.is_none() {
            act(state.epoch);
        }
    }

    pub(crate) fn epoch(&self) -> Option<Epoch> {
        let state = lock(&self.state);
        (self.is_on() && state.ended_at.is_none()).then_some(state.epoch)
    }

    /// Forgets the earlier ends of the log, because the log was truncated.
    pub(crate) fn forget_ends(&self) {
        lock(&self.state).ends.clear();
    }

    /// Sets the confirmed offset of an empty log that now begins at `at`.
    pub(crate) fn restart(&self, at: u64) {
        if self.is_on() {
            self.confirmed.store(at, Ordering::SeqCst);
        }
    }

    pub(crate) fn begin(&self) -> Epoch {
        let mut state = lock(&self.state);
        state.epoch.0 += 1;
        state.ended_at = None;
        let (epoch, others) = (state.epoch, state.waiting[Subject::Leadership as usize].take_all());
        drop(state);
        others.for_each(Waker::wake);
        epoch
    }

    /// Ends the epoch. Everyone who still waits gets the error [`LeadershipLost`].
    pub(crate) fn end(&self) {
        let mut state = lock(&self.state);
        if state.ended_at.is_some() {
            return;
        }
        state.ended_at = Some(self.confirmed());
        let all = state.waiting.each_mut().map(Wakers::take_all);
        drop(state);
        all.into_iter().flatten().for_each(Waker::wake);
    }
}

/// Future that is ready when records or the leadership of an epoch are confirmed, or when that epoch
/// has ended first. See [`Store::confirmed_when`](crate::Store::confirmed_when).
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct ConfirmFuture {
    watermark: Arc<HighWatermark>,
    epoch: Epoch,
    subject: Subject,
    wait: WakerKey<u64>,
}

impl Future for ConfirmFuture {
    type Output = Result<(), LeadershipLost>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        if !this.watermark.is_on() {
            return Poll::Ready(Ok(()));
        }
        let watermark = &this.watermark;
        let mut state = lock(&watermark.state);
        if let Some(outcome) = watermark.outcome(&state, this.subject, this.epoch, this.wait.mark) {
            return Poll::Ready(outcome);
        }
        state.waiting[this.subject as usize].register(&mut this.wait, context.waker());
        Poll::Pending
    }
}

impl Drop for ConfirmFuture {
    fn drop(&mut self) {
        if self.wait.was_registered() {
            lock(&self.watermark.state).waiting[self.subject as usize].remove(&self.wait);
        }
    }
}
