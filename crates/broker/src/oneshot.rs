//! A channel for one value that needs no runtime.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use skua_protocol::sync::lock;

struct OneshotSlot<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

/// Sends one value to a [`Receiver`].
pub(crate) struct Sender<T>(Arc<Mutex<OneshotSlot<T>>>);

/// A future that is ready when the [`Sender`] has sent its value.
pub(crate) struct Receiver<T>(Arc<Mutex<OneshotSlot<T>>>);

/// A channel for one value.
pub(crate) fn oneshot<T>() -> (Sender<T>, Receiver<T>) {
    let slot = Arc::new(Mutex::new(OneshotSlot { value: None, waker: None }));
    (Sender(slot.clone()), Receiver(slot))
}

impl<T> Sender<T> {
    pub(crate) fn send(self, value: T) {
        let waker = {
            let mut slot = lock(&self.0);
            slot.value = Some(value);
            slot.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Future for Receiver<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let mut slot = lock(&self.0);
        match slot.value.take() {
            Some(value) => Poll::Ready(value),
            None => {
                slot.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
        Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_value_given_before_or_after_the_first_poll_arrives() {
        let (sender, mut receiver) = oneshot();
        sender.send(1);
        assert_eq!(poll_once(&mut receiver), Poll::Ready(1));
        let (sender, mut receiver) = oneshot();
        assert_eq!(poll_once(&mut receiver), Poll::Pending);
        sender.send(2);
        assert_eq!(poll_once(&mut receiver), Poll::Ready(2));
    }
}
