//! Lets a task stop in the middle of a call, as a thread does that waits for the disk or for a lock.
//!
//! While a disk stalls, the tasks of its process are polled on stacks of their own. The product's
//! locks and the simulated disk call [`switch`] instead of waiting, and the poll goes on later.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::ptr;
use std::task::{Context, Poll, Waker};

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use skua_broker::note_new_topics;
use skua_protocol::blocking::{as_deadline_thread, assert_may_wait_for_lock};
use skua_store::note_appends;

/// Only the pages that a poll touches cost memory.
const STACK_LEN: usize = 4 << 20;

pub(crate) type Task = Pin<Box<dyn Future<Output = ()>>>;

thread_local! {
    /// Belongs to the poll that runs now; null if that has no stack of its own.
    static YIELDER: Cell<*const Yielder<(), ()>> = const { Cell::new(ptr::null()) };
    /// True if the poll that runs now was blocked before, or has started after the stall.
    static WAS_STALLED: Cell<bool> = const { Cell::new(false) };
    static FREE_STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// A poll that waits inside a call.
pub(crate) struct BlockedPoll(Coroutine<(), (), (Task, Poll<()>)>);

pub(crate) enum PollOutcome {
    Blocked(BlockedPoll),
    Returned(Task, Poll<()>),
}

/// Polls a task once, on a stack of its own. `is_stalled`: the disk stalls now.
pub(crate) fn poll(mut task: Task, waker: Waker, is_stalled: bool) -> PollOutcome {
    skua_protocol::sync::simulate_threads(switch);
    let stack = FREE_STACKS.with_borrow_mut(Vec::pop);
    let stack = stack.unwrap_or_else(|| DefaultStack::new(STACK_LEN).expect("there is memory"));
    let poll = move |yielder: &Yielder<(), ()>, ()| {
        YIELDER.set(yielder);
        WAS_STALLED.set(!is_stalled);
        let polled = task.as_mut().poll(&mut Context::from_waker(&waker));
        (task, polled)
    };
    BlockedPoll(Coroutine::with_stack(stack, poll)).resume()
}

impl BlockedPoll {
    /// Lets the call look again whether it can go on.
    pub(crate) fn resume(mut self) -> PollOutcome {
        /// Also clears the pointer when the task panics.
        struct YielderGuard;
        impl Drop for YielderGuard {
            fn drop(&mut self) {
                YIELDER.set(ptr::null());
            }
        }
        let _clear = YielderGuard;
        match self.0.resume(()) {
            CoroutineResult::Yield(()) => PollOutcome::Blocked(self),
            CoroutineResult::Return((task, polled)) => {
                FREE_STACKS.with_borrow_mut(|free| free.push(self.0.into_stack()));
                PollOutcome::Returned(task, polled)
            }
        }
    }
}

/// Goes back to the caller of [`BlockedPoll::resume`], and returns after its next call.
fn switch() {
    let yielder = YIELDER.get();
    assert!(!yielder.is_null(), "the simulation itself waits for a server whose disk stalls");
    // A wait is judged if it begins during a stall. Its cause can end before the lock is free, because the tasks of a
    // chain of locks go on in any order.
    if !WAS_STALLED.get() {
        assert_may_wait_for_lock();
    }
    // SAFETY: The pointer is set only while the coroutine that owns the yielder runs, so this
    // code runs in that coroutine. The yielder lives until the coroutine's function returns.
    let suspend = || unsafe { &*yielder }.suspend(());
    // Each real thread has its own notes. These calls keep them while other tasks run.
    as_deadline_thread(None, || note_appends(|| note_new_topics(suspend)));
    YIELDER.set(yielder);
    WAS_STALLED.set(true);
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::sync::Mutex;

    use skua_protocol::sync::{lock, yield_thread};

    use super::*;

    #[test]
    fn a_task_waits_for_the_lock_of_a_blocked_task() {
        let order = Rc::new(Mutex::new(Vec::new()));
        let start = |number: u8| {
            let order = order.clone();
            let task = async move {
                let mut order = lock(&order);
                if number == 1 {
                    yield_thread();
                }
                order.push(number);
            };
            poll(Box::pin(task), Waker::noop().clone(), true)
        };
        let (PollOutcome::Blocked(first), PollOutcome::Blocked(second)) = (start(1), start(2))
        else {
            panic!("both must wait")
        };
        let PollOutcome::Blocked(second) = second.resume() else { panic!("the lock is not free") };
        for blocked in [first, second] {
            assert!(matches!(blocked.resume(), PollOutcome::Returned(_, Poll::Ready(()))));
        }
        assert_eq!(*lock(&order), [1, 2]);
    }
}
