//! Serves the calls that arrive together in one round, on the task of their connection.
//!
//! Most calls end at once. They need no task, their records are dispatched together, and their answers
//! leave in one write. A call that has to wait gets a task.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;

/// After this time the other calls of a round get tasks, so that other connections have their turn.
const ROUND_MAX: Duration = Duration::from_millis(5);

thread_local! {
    static IS_OPEN: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is in a round. Work that is needed once for all calls can wait for its end.
pub fn is_open() -> bool {
    IS_OPEN.get()
}

/// Wakes the task of a connection, but not during a round, because that would wake a second thread.
#[derive(Default)]
struct ConnectionWaker {
    task: AtomicWaker,
    is_in_round: AtomicBool,
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_in_round.load(SeqCst) {
            self.task.wake();
        }
    }
}

/// The calls of a connection that have not started.
#[derive(Default)]
pub struct Rounds(Arc<Calls>);

type Calls = Mutex<Vec<BoxFuture<()>>>;

/// Adds calls to the next round. It does not own them, because hyper gives each call a clone of it.
#[derive(Clone)]
pub struct Executor(Weak<Calls>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, call: F) {
        if let Some(calls) = self.0.upgrade() {
            lock(&calls).push(Box::pin(call));
        }
    }
}

impl Rounds {
    pub fn executor(&self) -> Executor {
        Executor(Arc::downgrade(&self.0))
    }

    /// Runs the connection that has this executor, and its calls. Calls `ended` after each round.
    pub fn drive<C: Future>(
        &self,
        mut connection: Pin<&mut C>,
        ended: impl Fn(),
    ) -> impl Future<Output = C::Output> {
        let wakes = Arc::new(ConnectionWaker::default());
        let waker = Waker::from(wakes.clone());
        poll_fn(move |task| -> Poll<C::Output> {
            wakes.task.register(task.waker());
            let context = &mut Context::from_waker(&waker);
            let polled = connection.as_mut().poll(context);
            let calls = std::mem::take(&mut *lock(&self.0));
            if polled.is_ready() || calls.is_empty() {
                return polled;
            }
            wakes.is_in_round.store(true, SeqCst);
            Self::serve(calls, &ended);
            wakes.is_in_round.store(false, SeqCst);
            // This writes the answers, and makes up for the wakes during the round.
            let polled = connection.as_mut().poll(context);
            if !lock(&self.0).is_empty() {
                task.waker().wake_by_ref();
            }
            polled
        })
    }

    fn serve(calls: Vec<BoxFuture<()>>, ended: impl Fn()) {
        IS_OPEN.set(true);
        let started = Instant::now();
        // A new task polls its call again, with a real waker.
        let context = &mut Context::from_waker(Waker::noop());
        for mut call in calls {
            // A panic ends only its own call, as it does in a task.
            let waits = AssertUnwindSafe(|| call.as_mut().poll(context).is_pending());
            if started.elapsed() > ROUND_MAX || catch_unwind(waits).unwrap_or(false) {
                tokio::spawn(call);
            }
        }
        IS_OPEN.set(false);
        ended();
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor as _;

    use super::*;

    #[test]
    fn calls_that_never_began_end_with_their_connection() {
        let (rounds, memory) = (Rounds::default(), Arc::new(()));
        let of_call = (rounds.executor(), memory.clone());
        rounds.executor().execute(async move { drop(of_call) });
        drop(rounds);
        assert_eq!(Arc::strong_count(&memory), 1);
    }

    #[tokio::test]
    async fn a_call_that_panics_does_not_end_the_others() {
        let (answer, answered) = tokio::sync::oneshot::channel();
        let good = async move { answer.send(()).expect("the test waits") };
        Rounds::serve(vec![Box::pin(async { panic!("a fault") }), Box::pin(good)], || ());
        answered.await.expect("the second call ran");
        assert!(!is_open());
    }
}
