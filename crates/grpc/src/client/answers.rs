//! Finds out whether a push consumer got an answer with messages.
//!
//! The protocol has no receipt for an answer, and a lost answer must not keep its messages from other
//! consumers for hours. But a push consumer asks for a queue again as soon as it has the answer, or, if
//! its cache is full, as soon as it has finished a message of that queue. So its next receive confirms
//! the answer, unless that receive shows a timeout or a new connection. An answer may also be lost if the
//! telemetry stream ends before the confirmation.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use skua_protocol::Millis;

use super::Caller;

/// The queue that a receive names.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestedQueue {
    pub topic: String,
    pub broker: String,
    pub id: i32,
}

/// A receive of a push consumer. The messages of its answer share it.
#[derive(Debug)]
pub(crate) struct ReceiveResponse {
    queue: RequestedQueue,
    /// The `attempt_id` of the call, unless the broker repeats attempts itself.
    pub attempt: Option<Box<str>>,
    connection: SocketAddr,
    deadline: Option<Millis>,
    may_be_lost: AtomicBool,
}

impl ReceiveResponse {
    pub(crate) fn new(caller: &Caller, queue: RequestedQueue, attempt: Option<&str>) -> Self {
        Self {
            queue,
            attempt: attempt.map(Into::into),
            connection: caller.addr,
            deadline: caller.deadline,
            may_be_lost: AtomicBool::new(false),
        }
    }

    /// If true, the invisible time of its messages is not extended.
    pub(crate) fn may_be_lost(&self) -> bool {
        self.may_be_lost.load(Relaxed)
    }
}

/// The answers that one client has not confirmed yet: at most one for each queue.
#[derive(Default)]
pub(crate) struct UnconfirmedResponses {
    by_queue: HashMap<RequestedQueue, UnconfirmedResponse>,
    /// The connection of the open telemetry stream.
    stream_connection: Option<SocketAddr>,
    /// False behind a balancer of calls, because there each call may have a new connection.
    has_one_connection: bool,
}

struct UnconfirmedResponse {
    answer: Weak<ReceiveResponse>,
    /// A full cache explains a late receive only if the client has finished a message since.
    has_finished_another: bool,
}

impl UnconfirmedResponses {
    pub(crate) fn sent(&mut self, answer: &Arc<ReceiveResponse>) {
        let new =
            UnconfirmedResponse { answer: Arc::downgrade(answer), has_finished_another: false };
        // A receive on a broken connection can be open beside the client's next one.
        let replaced = self.by_queue.insert(answer.queue.clone(), new);
        if let Some(last) = replaced.and_then(|last| last.answer.upgrade()) {
            last.may_be_lost.store(self.has_reconnected(&last, answer), Relaxed);
        }
    }

    fn has_reconnected(&self, last: &ReceiveResponse, next: &ReceiveResponse) -> bool {
        self.has_one_connection && last.connection != next.connection
    }

    /// The client has started the receive `next`.
    pub(crate) fn asked(&mut self, next: &ReceiveResponse, now: Millis) {
        self.has_one_connection |= self.stream_connection == Some(next.connection);
        let Some(last) = self.by_queue.remove(&next.queue) else { return };
        let Some(answer) = last.answer.upgrade() else { return };
        let has_timed_out =
            !last.has_finished_another && answer.deadline.is_some_and(|at| at < now);
        answer.may_be_lost.store(has_timed_out || self.has_reconnected(&answer, next), Relaxed);
    }

    /// The client has finished a message of `answer`, so it has got that answer.
    pub(crate) fn finished(&mut self, answer: &Arc<ReceiveResponse>) {
        answer.may_be_lost.store(false, Relaxed);
        match self.by_queue.get_mut(&answer.queue) {
            Some(last) if std::ptr::eq(last.answer.as_ptr(), Arc::as_ptr(answer)) => {
                self.by_queue.remove(&answer.queue);
            }
            Some(last) => last.has_finished_another = true,
            None => {}
        }
    }

    /// A telemetry stream has started on `connection`, or has ended.
    pub(crate) fn stream_changed(&mut self, connection: Option<SocketAddr>) {
        if std::mem::replace(&mut self.stream_connection, connection).is_some() {
            let answers = self.by_queue.drain().filter_map(|(_, last)| last.answer.upgrade());
            answers.for_each(|answer| answer.may_be_lost.store(true, Relaxed));
        }
    }

    /// Forgets the answers whose messages are all gone.
    pub(crate) fn clean(&mut self) {
        self.by_queue.retain(|_, last| last.answer.strong_count() > 0);
        self.by_queue.shrink_to(4 * self.by_queue.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::tests::caller;

    const DEADLINE: Millis = Millis(23_000);

    fn connection(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn receive(port: u16) -> Arc<ReceiveResponse> {
        let caller = Caller { addr: connection(port), deadline: Some(DEADLINE), ..caller(None) };
        let queue = RequestedQueue { topic: "T".into(), broker: "a".into(), id: 0 };
        Arc::new(ReceiveResponse::new(&caller, queue, None))
    }

    /// The client has its stream on the connection 1, and gets an answer on the connection `port`.
    fn may_be_lost(
        port: u16,
        then: impl FnOnce(&mut UnconfirmedResponses, &Arc<ReceiveResponse>),
    ) -> bool {
        let (mut answers, answer) = (UnconfirmedResponses::default(), receive(port));
        answers.stream_changed(Some(connection(1)));
        answers.asked(&answer, Millis(0));
        answers.sent(&answer);
        then(&mut answers, &answer);
        answer.may_be_lost()
    }

    #[test]
    fn an_answer_may_be_lost_after_a_reset_a_timeout_or_the_end_of_the_stream() {
        assert!(may_be_lost(1, |answers, _| answers.asked(&receive(2), Millis(1))));
        assert!(may_be_lost(1, |answers, _| answers.asked(&receive(1), DEADLINE.plus(1))));
        assert!(may_be_lost(1, |answers, _| answers.sent(&receive(2))));
        assert!(may_be_lost(1, |answers, _| answers.stream_changed(None)));
        assert!(may_be_lost(2, |answers, _| answers.stream_changed(Some(connection(3)))));
    }

    #[test]
    fn the_next_receive_or_a_finished_message_confirms_an_answer() {
        // The second pair is behind nginx, which also ends the stream each minute.
        for (first, next) in [(1, 1), (2, 3)] {
            assert!(!may_be_lost(first, |answers, _| {
                answers.asked(&receive(next), Millis(1));
                answers.stream_changed(None);
            }));
        }
        assert!(!may_be_lost(1, |answers, answer| {
            answers.stream_changed(None);
            answers.finished(answer);
        }));
        // The cache of this client was full.
        assert!(!may_be_lost(1, |answers, _| {
            answers.finished(&receive(1));
            answers.asked(&receive(1), DEADLINE.plus(1));
        }));
    }
}
