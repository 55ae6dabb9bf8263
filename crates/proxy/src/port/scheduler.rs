//! Serves the calls that arrive together in rounds, on the task of their connection.
//!
//! Most calls end at once. They need no task, their records are dispatched together, and their answers
//! leave in one write. A call that has to wait gets a task. So does a long call while others wait,
//! because another thread can then serve it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use skua_remoting::early_answers;

/// The most calls of a round. The client can work on their answers during the next round.
const CALLS_PER_ROUND_MAX: usize = 64;
/// After this time other connections have their turn.
const TIME_SLICE_MAX: Duration = Duration::from_millis(5);

thread_local! {
    static IS_ROUND_ACTIVE: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is in a round. Work that is needed once for all calls can wait for its end.
pub(crate) fn is_open() -> bool {
    IS_ROUND_ACTIVE.get()
}

/// A connection with calls.
pub(crate) trait CallSource {
    type Call;
    type End;

    /// Whether the call takes as long as dozens of others.
    fn is_long(call: &Self::Call) -> bool;

    /// Writes answers, and adds the calls that have arrived. Ready when the connection has ended.
    fn poll_calls(
        &mut self,
        context: &mut Context<'_>,
        calls: &mut VecDeque<Self::Call>,
    ) -> Poll<Self::End>;
}

/// Wakes the task of a connection, but not during a round, because that would wake a second thread.
#[derive(Default)]
struct ConnectionWaker {
    task: AtomicWaker,
    is_in_round: AtomicBool,
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_in_round.load(SeqCst) {
            self.task.wake();
        }
    }
}

pub(crate) struct CallScheduler<C: CallSource> {
    pub connection: C,
    /// Calls that have not started.
    waiting: VecDeque<C::Call>,
}

impl<C: CallSource> CallScheduler<C> {
    pub(crate) fn new(connection: C) -> Self {
        Self { connection, waiting: VecDeque::new() }
    }

    /// Runs the connection until it ends. `answer` works on a call, and returns the work that sends
    /// its answer. Calls `ended` after each round.
    pub(crate) async fn run<A, S>(
        &mut self,
        answer: impl Fn(C::Call) -> A,
        ended: impl Fn(),
    ) -> C::End
    where
        A: Future<Output = S> + Send + 'static,
        S: Future<Output = ()> + Send + Unpin + 'static,
    {
        let wakes = Arc::new(ConnectionWaker::default());
        let waker = Waker::from(wakes.clone());
        poll_fn(|task| {
            wakes.task.register(task.waker());
            let (context, started) = (&mut Context::from_waker(&waker), Instant::now());
            let (mut spare, mut is_split) = (None, false);
            loop {
                // This also makes up for the wakes during the last round.
                if let Poll::Ready(end) = self.connection.poll_calls(context, &mut self.waiting) {
                    return Poll::Ready(end);
                }
                if self.waiting.is_empty() {
                    // An idle connection keeps no memory for calls.
                    self.waiting = VecDeque::new();
                    return Poll::Pending;
                }
                if started.elapsed() > TIME_SLICE_MAX {
                    task.waker().wake_by_ref();
                    return Poll::Pending;
                }
                let early = if is_split { 0 } else { early_answers(self.waiting.len()) };
                is_split = early > 0;
                wakes.is_in_round.store(true, SeqCst);
                IS_ROUND_ACTIVE.set(true);
                for _ in 0..if is_split { early } else { CALLS_PER_ROUND_MAX } {
                    let Some(call) = self.waiting.pop_front() else { break };
                    if C::is_long(&call) && !self.waiting.is_empty() {
                        spawn(Box::pin(answer(call)));
                        continue;
                    }
                    start(answer(call), &mut spare);
                    if started.elapsed() > TIME_SLICE_MAX {
                        break;
                    }
                }
                IS_ROUND_ACTIVE.set(false);
                ended();
                wakes.is_in_round.store(false, SeqCst);
            }
        })
        .await
    }
}

/// Runs a call until it ends or has to wait. `spare` is the memory of an earlier call that has ended.
fn start<A, S>(call: A, spare: &mut Option<Pin<Box<A>>>)
where
    A: Future<Output = S> + Send + 'static,
    S: Future<Output = ()> + Send + Unpin + 'static,
{
    let mut answering = match spare.take() {
        Some(mut memory) => {
            memory.set(call);
            memory
        }
        None => Box::pin(call),
    };
    // A new task polls its work again, with a real waker.
    let context = &mut Context::from_waker(Waker::noop());
    let Poll::Ready(mut sending) = answering.as_mut().poll(context) else {
        return spawn(answering);
    };
    *spare = Some(answering);
    if Pin::new(&mut sending).poll(context).is_pending() {
        tokio::spawn(sending);
    }
}

/// Gives a call a task. The box is freed as soon as the answer is there, so a stream does not keep it.
fn spawn<A, S>(answering: Pin<Box<A>>)
where
    A: Future<Output = S> + Send + 'static,
    S: Future<Output = ()> + Send + 'static,
{
    tokio::spawn(async {
        let sending = answering.await;
        sending.await;
    });
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::Mutex;

    use futures_util::future::lazy;
    use skua_protocol::sync::lock;

    use super::*;

    /// Has these calls at first, and ends when all have started.
    struct Burst(Vec<u32>);

    impl CallSource for Burst {
        type Call = u32;
        type End = ();

        fn is_long(_: &u32) -> bool {
            false
        }

        fn poll_calls(&mut self, _: &mut Context<'_>, calls: &mut VecDeque<u32>) -> Poll<()> {
            calls.extend(self.0.drain(..));
            if calls.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        }
    }

    #[tokio::test]
    async fn calls_start_in_their_order() {
        let started = Arc::new(Mutex::new(Vec::new()));
        let answer = |call| {
            let started = started.clone();
            lazy(move |_| {
                lock(&started).push((call, is_open()));
                ready(())
            })
        };
        let rounds = Cell::new(0);
        CallScheduler::new(Burst((0..200).collect()))
            .run(answer, || rounds.set(rounds.get() + 1))
            .await;
        let expected: Vec<_> = (0..200).map(|call| (call, true)).collect();
        assert_eq!(*lock(&started), expected);
        assert!(rounds.get() > 200 / CALLS_PER_ROUND_MAX && !is_open());
    }
}
