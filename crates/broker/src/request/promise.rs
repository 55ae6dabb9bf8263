//! A successful answer promises two things, whichever handler gives it:
//!
//! - The records that the request stored are as safe as the configuration says (`SYNC_FLUSH`,
//!   `SYNC_MASTER`).
//! - The name servers know the topics that the request made or used.
//!
//! Handlers need no code for this. [`serve`] runs the handler, notes the records that it stored and the
//! topics that it used, and delays the answer until both promises are true. In a group that elects its leader,
//! [`agreed`](super::agreed) waits for the log instead.

use std::future::poll_fn;
use std::sync::Arc;

use futures_util::future::join;
use skua_protocol::right::Right;
use skua_protocol::service::{BoxFuture, Outcome};
use skua_protocol::{Command, PhysicalOffset, ResponseCode};
use skua_store::{Epoch, note_appends};

use super::call::Call;
use super::row::About::{ByTime, Committed, Last};
use super::row::{Row, Runs};
use crate::broker::Broker;
use crate::broker::replication::UnsafeAnswer;
use crate::topic_table::note_new_topics;

/// The work of a request so far that its answer has to wait for.
#[derive(Clone, Copy, Default)]
struct Done {
    /// End of the last record that the request appended.
    end: Option<PhysicalOffset>,
    /// The request used a topic that the name servers may not know yet.
    new_topics: bool,
}

impl Done {
    /// Runs `work` and adds what it does.
    fn note<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let ((result, new_topics), end) = note_appends(|| note_new_topics(work));
        self.end = end.or(self.end);
        self.new_topics |= new_topics;
        result
    }
}

/// How the client asked, and how it is told that its records are not safe in time.
#[derive(Clone, Copy)]
struct RequestKind {
    late: UnsafeAnswer,
    is_one_way: bool,
    /// In controller mode, the store's epoch when the request came.
    epoch: Option<Epoch>,
}

/// Runs the handler of a request. Its answer comes when it is true.
pub(super) fn serve(call: &Call<'_>, row: &Row, request: Command) -> Outcome {
    if row.runs == Runs::Reads {
        return handle(call, row, request);
    }
    let late = match call.code.right() {
        Right::Send(_) | Right::Reply(_) => UnsafeAnswer::Status,
        _ => UnsafeAnswer::Error,
    };
    let store = &call.broker.store;
    let epoch = if store.is_controlled() { store.epoch() } else { None };
    let asked = RequestKind { late, epoch, is_one_way: request.is_one_way() };
    run(call.broker, asked, Done::default(), || handle(call, row, request))
}

/// Runs the handler on the thread that its row names.
fn handle(call: &Call<'_>, row: &Row, request: Command) -> Outcome {
    let asked = row.queue.filter(|queue| matches!(queue.about, Committed | Last | ByTime));
    let asked = asked.and_then(|_| call.broker.asked_offset(&request));
    let outcome = match row.runs {
        Runs::Here | Runs::Polls | Runs::Reads => (row.handler)(call, request),
        Runs::Blocking => {
            let (broker, peer) = (call.broker.clone(), call.peer.clone());
            let Call { code, now, is_in_flight, .. } = *call;
            let handler = row.handler;
            Outcome::Blocking(Box::new(move || {
                let call = &Call { broker: &broker, peer: &peer, code, now, is_in_flight };
                handler(call, request)
            }))
        }
    };
    match asked {
        Some(queue) => call.broker.remember_answer(call.peer.id(), queue, outcome),
        None => outcome,
    }
}

fn run(
    broker: &Arc<Broker>,
    asked: RequestKind,
    mut done: Done,
    work: impl FnOnce() -> Outcome,
) -> Outcome {
    match done.note(work) {
        Outcome::Reply(answer) => match when_true(broker, asked, done, answer) {
            Ok(answer) => Outcome::Reply(answer),
            Err(later) => Outcome::Later(later),
        },
        Outcome::Later(mut later) => {
            let broker = broker.clone();
            Outcome::Later(Box::pin(async move {
                let answer = poll_fn(|context| done.note(|| later.as_mut().poll(context))).await;
                match when_true(&broker, asked, done, answer) {
                    Ok(answer) => answer,
                    Err(later) => later.await,
                }
            }))
        }
        Outcome::Blocking(work) => {
            let broker = broker.clone();
            Outcome::Blocking(Box::new(move || run(&broker, asked, done, work)))
        }
    }
}

/// The answer if it is true already, else a future that gives it when it is.
fn when_true(
    broker: &Arc<Broker>,
    asked: RequestKind,
    done: Done,
    answer: Command,
) -> Result<Command, BoxFuture<Command>> {
    let known = done.new_topics.then(|| broker.topics_registered());
    // The name servers are told in any case. Nobody waits for a one-way request, and an error
    // promises nothing.
    if asked.is_one_way || answer.code != ResponseCode::Success as i32 {
        return Ok(answer);
    }
    let safe = match done.end {
        Some(end) if broker.store.is_controlled() => {
            broker.when_confirmed(answer, end, asked.epoch, asked.late)
        }
        Some(end) => broker.when_safe(answer, end, asked.late),
        None => Ok(answer),
    };
    let Some(known) = known else { return safe };
    Err(Box::pin(async move {
        let safe = async {
            match safe {
                Ok(answer) => answer,
                Err(later) => later.await,
            }
        };
        join(known, safe).await.1
    }))
}

#[cfg(test)]
mod tests;
