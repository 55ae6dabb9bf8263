//! Serves the calls that arrive together in one round, on the task of their connection.
//!
//! Most calls end at once. They need no task, their records are dispatched together, and their answers
//! leave in one write. A call that has to wait gets a task.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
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

/// Ends the round, also if a call panics.
struct Open<F: Fn()>(F);

impl<F: Fn()> Drop for Open<F> {
    fn drop(&mut self) {
        IS_OPEN.set(false);
        self.0();
    }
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

/// The calls of a connection that have not begun.
#[derive(Clone, Default)]
pub struct Rounds(Arc<Mutex<Vec<BoxFuture<()>>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Rounds {
    fn execute(&self, call: F) {
        lock(&self.0).push(Box::pin(call));
    }
}

impl Rounds {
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
        let (_open, begun) = (Open(ended), Instant::now());
        // A new task polls its call again, with a real waker.
        let context = &mut Context::from_waker(Waker::noop());
        for mut call in calls {
            if begun.elapsed() > ROUND_MAX || call.as_mut().poll(context).is_pending() {
                tokio::spawn(call);
            }
        }
    }
}
