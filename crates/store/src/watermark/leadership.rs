//! Checks that this broker is still the leader of its group. A reader needs this check for data
//! outside the log, which may be out of date after another broker became leader. One round of
//! heartbeats answers many checks.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use skua_protocol::sync::{WakerKey, Wakers, lock};

use super::{Epoch, HighWatermark};
use crate::error::LeadershipLost;

/// All checks that were requested. Their numbers continue over all epochs.
#[derive(Debug, Default)]
pub(super) struct LeadershipChecks {
    asked: u64,
    /// Checks up to this number were successful, if their epoch still lasts.
    answered: u64,
    waiting: Wakers<u64>,
}

impl LeadershipChecks {
    /// Returns everyone who waits, because an epoch begins or ends and their checks fail.
    pub(crate) fn take_waiting(&mut self) -> impl Iterator<Item = Waker> + use<> {
        self.waiting.take_all()
    }
}

/// Future that is ready when a majority of the group has confirmed, after this check was requested,
/// that it knows no later leader. See [`StoreControl::confirm_leadership`](crate::StoreControl::confirm_leadership).
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct LeadershipCheck {
    watermark: Arc<HighWatermark>,
    epoch: Epoch,
    wait: WakerKey<u64>,
}

impl Future for LeadershipCheck {
    type Output = Result<(), LeadershipLost>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        if !this.watermark.is_on() {
            return Poll::Ready(Ok(()));
        }
        let mut state = lock(&this.watermark.state);
        // Check this first, because `answered` belongs to the current epoch only.
        if state.epoch != this.epoch {
            return Poll::Ready(Err(LeadershipLost));
        }
        if state.checks.answered >= this.wait.mark {
            return Poll::Ready(Ok(()));
        }
        if state.ended_at.is_some() {
            return Poll::Ready(Err(LeadershipLost));
        }
        state.checks.waiting.register(&mut this.wait, context.waker());
        Poll::Pending
    }
}

impl Drop for LeadershipCheck {
    fn drop(&mut self) {
        lock(&self.watermark.state).checks.waiting.remove(&self.wait);
    }
}

impl HighWatermark {
    pub(crate) fn request_check(self: &Arc<Self>, epoch: Epoch) -> LeadershipCheck {
        let mut state = lock(&self.state);
        state.checks.asked += 1;
        LeadershipCheck {
            watermark: Arc::clone(self),
            epoch,
            wait: WakerKey::until(state.checks.asked),
        }
    }

    pub(crate) fn leadership_checks(&self) -> u64 {
        lock(&self.state).checks.asked
    }

    pub(crate) fn complete_checks(&self, number: u64) {
        let mut state = lock(&self.state);
        if state.ended_at.is_some() || number <= state.checks.answered {
            return;
        }
        state.checks.answered = number;
        let served = state.checks.waiting.take_until(number);
        drop(state);
        served.for_each(Waker::wake);
    }
}
