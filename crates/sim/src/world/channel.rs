//! Channels and signals between tasks.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Wake, Waker};

use skua_protocol::sync::lock;

/// The state that both ends of a channel share.
struct ChannelState<T> {
    values: VecDeque<T>,
    /// True after the sender was dropped.
    closed: bool,
    waker: Option<Waker>,
}

pub(crate) struct Sender<T>(Rc<RefCell<ChannelState<T>>>);

pub(crate) struct Receiver<T>(Rc<RefCell<ChannelState<T>>>);

pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let shared = ChannelState { values: VecDeque::new(), closed: false, waker: None };
    let shared = Rc::new(RefCell::new(shared));
    (Sender(shared.clone()), Receiver(shared))
}

impl<T> Sender<T> {
    pub(crate) fn send(&self, value: T) {
        let mut shared = self.0.borrow_mut();
        shared.values.push_back(value);
        let waker = shared.waker.take();
        drop(shared);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut shared = self.0.borrow_mut();
        shared.closed = true;
        let waker = shared.waker.take();
        drop(shared);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Receiver<T> {
    /// The next value. `None` if the sender was dropped and no value is left.
    pub(crate) fn next(&self) -> impl Future<Output = Option<T>> + '_ {
        std::future::poll_fn(|context| {
            let mut shared = self.0.borrow_mut();
            match shared.values.pop_front() {
                Some(value) => Poll::Ready(Some(value)),
                None if shared.closed => Poll::Ready(None),
                None => {
                    shared.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
    }
}

/// Wakes one waiting task. If no task waits, the signal is kept.
#[derive(Clone, Default)]
pub(crate) struct Signal(Rc<RefCell<(bool, Option<Waker>)>>);

impl Signal {
    pub(crate) fn give(&self) {
        let mut state = self.0.borrow_mut();
        state.0 = true;
        let waker = state.1.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn wait(&self) -> impl Future<Output = ()> + '_ {
        std::future::poll_fn(|context| {
            let mut state = self.0.borrow_mut();
            if std::mem::take(&mut state.0) {
                return Poll::Ready(());
            }
            state.1 = Some(context.waker().clone());
            Poll::Pending
        })
    }
}

/// A signal that the product's code gives through a [`Waker`].
#[derive(Default)]
pub(crate) struct WakerSignal(Mutex<(bool, Option<Waker>)>);

impl WakerSignal {
    pub(crate) fn new() -> (Arc<Self>, Waker) {
        let woken = Arc::<Self>::default();
        (woken.clone(), woken.into())
    }

    pub(crate) fn wait(&self) -> impl Future<Output = ()> + '_ {
        std::future::poll_fn(|context| {
            let mut state = lock(&self.0);
            let is_woken = std::mem::take(&mut state.0);
            state.1 = (!is_woken).then(|| context.waker().clone());
            if is_woken { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

impl Wake for WakerSignal {
    fn wake(self: Arc<Self>) {
        let (_, waiting) = std::mem::replace(&mut *lock(&self.0), (true, None));
        waiting.into_iter().for_each(Waker::wake);
    }
}
