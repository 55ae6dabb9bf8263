//! Flushing: making written bytes durable, and waking everyone who waits for it.
//!
//! One sync answers all waiting requests whose bytes it covers (group commit). Waiting is a plain
//! future that needs no async runtime.

use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use skua_protocol::sync::{WakerKey, Wakers, lock};
use skua_protocol::{Millis, PhysicalOffset};

use crate::error::FlushError;
use crate::options::FlushOptions;
use crate::signal::WakeSignal;

/// Page size for the flush rules.
const PAGE_SIZE: u64 = 4096;
/// A checkpoint writes a page for each busy queue. So it waits for this many bytes of log for each of
/// them, or it would cost more than the messages did.
const LOG_BYTES_PER_QUEUE: u64 = 16 * PAGE_SIZE;

/// The flushed offset, and who waits for it.
#[derive(Debug, Default)]
pub(crate) struct FlushWatermark {
    flushed: AtomicU64,
    waiters: Mutex<FlushWaiters>,
    /// Wakes the flush thread when somebody waits.
    pub(crate) wanted: WakeSignal,
}

#[derive(Debug, Default)]
struct FlushWaiters {
    waiting: Wakers<u64>,
    /// Set when nothing will be flushed any more.
    over: Option<FlushError>,
}

impl FlushWatermark {
    pub(crate) fn get(&self) -> u64 {
        self.flushed.load(Ordering::SeqCst)
    }

    /// Sets the flushed offset to `end` and wakes everyone who waited for it.
    pub(crate) fn advance(&self, end: u64) {
        let mut waiters = lock(&self.waiters);
        self.flushed.fetch_max(end, Ordering::SeqCst);
        let served = waiters.waiting.take_until(end);
        drop(waiters);
        served.for_each(Waker::wake);
    }

    /// Moves the flushed offset back to `end`, because the log was cut there.
    pub(crate) fn retract(&self, end: u64) {
        let _waiters = lock(&self.waiters);
        self.flushed.fetch_min(end, Ordering::SeqCst);
    }

    /// Ends all flushing. Everyone who still waits gets `why`.
    pub(crate) fn end(&self, why: FlushError) {
        let mut waiters = lock(&self.waiters);
        waiters.over.get_or_insert(why);
        let all = waiters.waiting.take_all();
        drop(waiters);
        all.for_each(Waker::wake);
    }

    pub(crate) fn is_waited_for(&self) -> bool {
        lock(&self.waiters).waiting.first_mark().is_some()
    }

    pub(crate) fn wait(mark: &Arc<Self>, end: PhysicalOffset) -> FlushFuture {
        FlushFuture { mark: Arc::clone(mark), wait: WakerKey::until(end.0) }
    }
}

/// Completes when all bytes before its offset are flushed, or can no longer be flushed. See
/// [`Store::flushed`](crate::Store::flushed).
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct FlushFuture {
    mark: Arc<FlushWatermark>,
    wait: WakerKey<u64>,
}

impl Future for FlushFuture {
    type Output = Result<(), FlushError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let mark = Arc::clone(&this.mark);
        if mark.get() >= this.wait.mark {
            return Poll::Ready(Ok(()));
        }
        let mut waiters = lock(&mark.waiters);
        // Check again under the lock, because `advance` moves the offset under it.
        if mark.get() >= this.wait.mark {
            return Poll::Ready(Ok(()));
        }
        if let Some(why) = &waiters.over {
            return Poll::Ready(Err(why.clone()));
        }
        waiters.waiting.register(&mut this.wait, context.waker());
        drop(waiters);
        mark.wanted.wake_if_asleep();
        Poll::Pending
    }
}

impl Drop for FlushFuture {
    fn drop(&mut self) {
        if self.wait.was_registered() {
            lock(&self.mark.waiters).waiting.remove(&self.wait);
        }
    }
}

/// Decides when to flush the commit log (Java: `FlushRealTimeService`, `GroupCommitService`).
#[derive(Debug)]
pub(crate) struct FlushScheduler {
    rules: FlushOptions,
    checked_at: Millis,
    thorough: Millis,
}

impl FlushScheduler {
    pub(crate) fn new(rules: FlushOptions, now: Millis) -> Self {
        Self { rules, checked_at: now, thorough: now }
    }

    /// Returns true if a flush of the `unflushed` bytes is due at `now`, and counts it as done.
    pub(crate) fn due(&mut self, now: Millis, unflushed: Range<u64>, is_waited_for: bool) -> bool {
        let has_enough = self.rules.log_is_due(unflushed.end, unflushed.start);
        let mut is_due = is_waited_for || (self.rules.log_on_append && has_enough);
        if is_over(self.checked_at, self.rules.log_interval_ms, now) {
            self.checked_at = now;
            let thorough = is_over(self.thorough, self.rules.log_thorough_ms, now);
            is_due |= has_enough || (thorough && !unflushed.is_empty());
        }
        if is_due {
            self.thorough = now;
        }
        is_due
    }

    /// Returns when to check again if nobody waits for a flush.
    pub(crate) fn next(&self) -> Millis {
        self.checked_at.plus(clamp(self.rules.log_interval_ms))
    }
}

/// Work of the checkpoint thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointWork {
    /// Flush queues that have at least this many dirty pages.
    Queues { least_pages: u64 },
    /// Flush all queues and write the checkpoint.
    Checkpoint,
}

/// The queues with entries that are not durable, and the number of their entries since the last flush.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirtyQueues {
    pub queues: usize,
    pub entries: usize,
}

/// Decides when to flush the queues and to write the checkpoint (Java: `FlushConsumeQueueService`).
#[derive(Debug)]
pub(crate) struct CheckpointScheduler {
    rules: FlushOptions,
    checked_at: Millis,
    thorough: Millis,
    checkpointed: u64,
}

impl CheckpointScheduler {
    pub(crate) fn new(rules: FlushOptions, now: Millis, checkpointed: u64) -> Self {
        Self { rules, checked_at: now, thorough: now, checkpointed }
    }

    /// Returns what is due at `now`, and counts it as done.
    pub(crate) fn due(
        &mut self,
        now: Millis,
        dispatched: u64,
        dirty: DirtyQueues,
    ) -> Option<CheckpointWork> {
        if !is_over(self.checked_at, self.rules.queue_interval_ms, now) {
            return None;
        }
        self.checked_at = now;
        let thorough = is_over(self.thorough, self.rules.queue_thorough_ms, now);
        let behind = dispatched.saturating_sub(self.checkpointed);
        let are_few = dirty.queues <= self.rules.few_queues;
        let most = if are_few {
            self.rules.checkpoint_few_bytes
        } else {
            self.rules.checkpoint_bytes.max(dirty.queues as u64 * LOG_BYTES_PER_QUEUE)
        };
        let is_much = behind > most || dirty.entries > self.rules.checkpoint_entries;
        if is_much || (thorough && behind > 0) {
            (self.thorough, self.checkpointed) = (now, dispatched);
            return Some(CheckpointWork::Checkpoint);
        }
        if thorough {
            self.thorough = now;
        }
        // Many queues wait for the checkpoint, because recovery begins there anyway.
        are_few.then_some(CheckpointWork::Queues { least_pages: self.rules.queue_least_pages })
    }

    /// Returns when to check again.
    pub(crate) fn next(&self) -> Millis {
        self.checked_at.plus(clamp(self.rules.queue_interval_ms))
    }
}

impl FlushOptions {
    /// Returns true if the log has enough dirty pages for a flush.
    pub(crate) fn log_is_due(&self, appended: u64, flushed: u64) -> bool {
        appended > flushed && appended / PAGE_SIZE - flushed / PAGE_SIZE >= self.log_least_pages
    }
}

/// Returns true if the interval is over. If the clock was set back, the interval counts as over,
/// because otherwise nothing would be flushed for a long time.
fn is_over(since: Millis, interval_ms: u64, now: Millis) -> bool {
    let passed = now.since(since);
    passed < 0 || passed >= clamp(interval_ms)
}

fn clamp(interval_ms: u64) -> i64 {
    i64::try_from(interval_ms).unwrap_or(i64::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn poll(flushed: &mut FlushFuture, count: &Arc<Count>) -> Poll<Result<(), FlushError>> {
        let waker = Waker::from(Arc::clone(count));
        Pin::new(flushed).poll(&mut Context::from_waker(&waker))
    }

    #[test]
    fn one_flush_answers_everyone_before_it_and_nobody_behind() {
        let (mark, count) = (Arc::new(FlushWatermark::default()), Arc::new(Count::default()));
        let mut waiting: Vec<_> =
            [10, 20, 30].map(|end| FlushWatermark::wait(&mark, PhysicalOffset(end))).into();
        for flushed in &mut waiting {
            assert!(poll(flushed, &count).is_pending());
        }
        mark.advance(20);
        assert_eq!(count.0.load(Ordering::SeqCst), 2);
        let ready: Vec<_> = waiting.iter_mut().map(|flushed| poll(flushed, &count)).collect();
        assert!(matches!(ready[..], [Poll::Ready(Ok(())), Poll::Ready(Ok(())), Poll::Pending]));
        assert!(mark.is_waited_for());
        waiting.clear();
        assert!(!mark.is_waited_for(), "who gives up waits no longer");
    }

    #[test]
    fn when_flushing_is_over_waiters_hear_why_but_what_is_durable_stays_so() {
        let (mark, count) = (Arc::new(FlushWatermark::default()), Arc::new(Count::default()));
        mark.advance(10);
        let mut waiting = FlushWatermark::wait(&mark, PhysicalOffset(11));
        assert!(poll(&mut waiting, &count).is_pending());
        mark.end(FlushError::Closed);
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert!(matches!(poll(&mut waiting, &count), Poll::Ready(Err(FlushError::Closed))));
        let mut before = FlushWatermark::wait(&mark, PhysicalOffset(10));
        assert!(matches!(poll(&mut before, &count), Poll::Ready(Ok(()))));
    }

    #[test]
    fn the_log_waits_for_enough_pages_until_the_thorough_interval() {
        let mut clock = FlushScheduler::new(FlushOptions::default(), Millis(0));
        assert!(!clock.due(Millis(499), 0..1 << 20, false));
        assert!(!clock.due(Millis(500), 0..4 * 4096 - 1, false));
        assert!(clock.due(Millis(1000), 0..4 * 4096, false));
        assert!(!clock.due(Millis(9000), 99..100, false));
        assert!(clock.due(Millis(11_000), 99..100, false));
        assert!(!clock.due(Millis(30_000), 100..100, false), "nothing is dirty");
    }

    #[test]
    fn whoever_waits_is_flushed_for_at_once() {
        let mut clock = FlushScheduler::new(FlushOptions::default(), Millis(0));
        assert!(clock.due(Millis(1), 99..100, true));
    }

    #[test]
    fn if_appends_wake_the_flush_it_does_not_wait_for_its_interval() {
        let rules = FlushOptions { log_on_append: true, ..FlushOptions::default() };
        let mut clock = FlushScheduler::new(rules, Millis(0));
        assert!(!clock.due(Millis(1), 0..3 * 4096, false), "too few pages");
        assert!(clock.due(Millis(2), 0..4 * 4096, false));
        let mut clock =
            FlushScheduler::new(FlushOptions { log_least_pages: 0, ..rules }, Millis(0));
        assert!(clock.due(Millis(3), 99..100, false));
        assert!(!clock.due(Millis(4), 100..100, false), "nothing is dirty");
    }

    const CHECKPOINT: Option<CheckpointWork> = Some(CheckpointWork::Checkpoint);
    const QUEUES: Option<CheckpointWork> = Some(CheckpointWork::Queues { least_pages: 2 });

    fn dirty(queues: usize) -> DirtyQueues {
        DirtyQueues { queues, entries: queues }
    }

    #[test]
    fn with_very_many_queues_the_checkpoint_waits_for_more_bytes_or_entries() {
        let mut clock = CheckpointScheduler::new(FlushOptions::default(), Millis(0), 0);
        assert_eq!(clock.due(Millis(1000), 6 << 30, dirty(100_000)), None);
        assert_eq!(clock.due(Millis(2000), 7 << 30, dirty(100_000)), CHECKPOINT);
        let small_messages = DirtyQueues { queues: 100_000, entries: 9 << 20 };
        assert_eq!(clock.due(Millis(3000), 8 << 30, small_messages), CHECKPOINT);
    }

    #[test]
    fn the_checkpoint_follows_time_or_bytes() {
        let mut clock = CheckpointScheduler::new(FlushOptions::default(), Millis(0), 0);
        assert_eq!(clock.due(Millis(1000), 100, dirty(8)), QUEUES);
        assert_eq!(clock.due(Millis(2000), 1 << 30, dirty(1000)), CHECKPOINT);
        assert_eq!(clock.due(Millis(61_000), 1 << 30, dirty(8)), QUEUES, "nothing is new");
        assert_eq!(clock.due(Millis(122_000), (1 << 30) + 1, dirty(1000)), CHECKPOINT);
    }

    #[test]
    fn with_few_queues_to_flush_the_checkpoint_comes_sooner() {
        let mut clock = CheckpointScheduler::new(FlushOptions::default(), Millis(0), 0);
        assert_eq!(
            clock.due(Millis(1000), 100 << 20, dirty(1000)),
            None,
            "many wait for the checkpoint"
        );
        assert_eq!(clock.due(Millis(1500), 100 << 20, dirty(8)), None, "once a second");
        assert_eq!(clock.due(Millis(2000), 100 << 20, dirty(8)), CHECKPOINT);
        assert_eq!(clock.due(Millis(3000), 110 << 20, dirty(8)), QUEUES, "too little is new");
    }
}
