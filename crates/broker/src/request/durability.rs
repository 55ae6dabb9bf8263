//! A successful answer promises three things, whichever handler gives it:
//!
//! - The records that the request stored, and its changes of tables, are as safe as the configuration says (`SYNC_FLUSH`,
//!   `SYNC_MASTER`).
//! - The name servers know the topics that the request made or used.
//! - No other broker was the master when the request changed shared state.
//!
//! Handlers need no code for this. [`serve`] runs the handler, notes the records that it stored and the
//! topics that it used, and delays the answer until all promises are true.
//! The broker's [`Replication`](crate::Replication) decides when the first and the last are.

use std::future::poll_fn;
use std::sync::Arc;

use futures_util::future::{join, select};
use skua_protocol::permission::RequiredPermission;
use skua_protocol::service::{BoxFuture, Peer, ServiceOutcome};
use skua_protocol::{Command, ResponseCode};
use skua_store::note_appends;

use super::context::RequestContext;
use super::handler_spec::{HandlerSpec, HandlerThread, Promise, RateLimitClass};
use crate::broker::Broker;
use crate::replication::{Commit, Need, Wait, WriteKind};
use crate::topic_table::note_new_topics;

/// Longest wait of an answer until the name servers know its topics. Clients give up after 3
/// seconds, and a name server that hangs must not fail the first send to a topic.
const REGISTRATION_TIMEOUT_MS: i64 = 2_000;

/// Runs the handler of a request. Its answer comes when it is true.
pub(super) fn serve(
    call: &RequestContext<'_>,
    row: &HandlerSpec,
    request: Command,
) -> ServiceOutcome {
    if row.runs == HandlerThread::Reads {
        return handle(call, row, request);
    }
    serve_with(call, row, request, |request| handle(call, row, request))
}

/// Like [`serve`], with another handler than that of the row.
#[inline]
pub(super) fn serve_with(
    call: &RequestContext<'_>,
    row: &HandlerSpec,
    request: Command,
    handler: impl FnOnce(Command) -> ServiceOutcome,
) -> ServiceOutcome {
    let kind = match call.code.right() {
        RequiredPermission::Send(_) | RequiredPermission::Reply(_) => WriteKind::Message,
        _ if matches!(row.agrees, Promise::Tables) && row.runs != HandlerThread::Polls => {
            WriteKind::Change { awaits_slave: row.share != RateLimitClass::Exempt }
        }
        _ => WriteKind::Progress,
    };
    let need = match row.agrees {
        _ if !call.is_in_flight => Need::Local,
        Promise::Log | Promise::CopiedTable => Need::Records,
        // A master's only request without a promise checks the receipt of a pop.
        Promise::Nothing => Need::Pops { is_ordered: false },
        Promise::LogOr(is_ordered) => Need::Pops { is_ordered: is_ordered(call.broker, &request) },
        Promise::Tables => Need::Tables,
        Promise::QueueLocks => Need::QueueLocks(request.body.clone()),
        Promise::Leader => Need::Leader,
        Promise::TableEntries => Need::TableEntries,
    };
    let commit = Commit {
        epoch: call.broker.replication.epoch(),
        end: None,
        need,
        kind,
        is_for_consumers: row.runs != HandlerThread::Blocking,
        has_new_topics: false,
        may_block: false,
    };
    run(call.broker, call.peer, commit, request.is_one_way(), || handler(request))
}

/// Runs the handler on the thread that its row names.
fn handle(call: &RequestContext<'_>, row: &HandlerSpec, request: Command) -> ServiceOutcome {
    match row.runs {
        HandlerThread::Inline | HandlerThread::Polls | HandlerThread::Reads => {
            (row.handler)(call, request)
        }
        HandlerThread::Blocking => {
            let (broker, peer) = (call.broker.clone(), call.peer.clone());
            let RequestContext { code, now, is_in_flight, .. } = *call;
            let handler = row.handler;
            ServiceOutcome::Blocking(Box::new(move || {
                let call = &RequestContext {
                    broker: &broker,
                    peer: &peer,
                    code,
                    now,
                    is_in_flight,
                    retry: None,
                };
                handler(call, request)
            }))
        }
    }
}

/// Runs `work`, and adds its records and topics to `commit`.
fn note<T>(commit: &mut Commit, work: impl FnOnce() -> T) -> T {
    let ((result, has_new_topics), end) = note_appends(|| note_new_topics(work));
    commit.end = end.or(commit.end);
    commit.has_new_topics |= has_new_topics;
    result
}

fn run(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    mut commit: Commit,
    is_one_way: bool,
    work: impl FnOnce() -> ServiceOutcome,
) -> ServiceOutcome {
    let backpressure = &broker.backpressure;
    let is_writing_job = commit.may_block && commit.need == Need::Records;
    let first =
        (is_writing_job && backpressure.is_active()).then(|| backpressure.block(&peer.holder()));
    let start = broker.store.appended();
    let outcome = note(&mut commit, work);
    // A send with `WAIT=false` does not tell the end of its record.
    let unawaited = || matches!(commit.kind, WriteKind::Message).then(|| broker.store.appended());
    if let Some(end) = commit.end.or_else(unawaited) {
        backpressure.count(broker, (start, end), || peer.holder());
    }
    drop(first);
    match outcome {
        ServiceOutcome::Reply(answer) => match await_commit(broker, commit, is_one_way, answer) {
            Wait::Ready(answer) => ServiceOutcome::Reply(answer),
            Wait::Later(later) => ServiceOutcome::Later(later),
        },
        ServiceOutcome::Later(mut later) => {
            let broker = broker.clone();
            commit.may_block = false;
            ServiceOutcome::Later(Box::pin(async move {
                let answer =
                    poll_fn(|context| note(&mut commit, || later.as_mut().poll(context))).await;
                await_commit(&broker, commit, is_one_way, answer).resolve().await
            }))
        }
        ServiceOutcome::Blocking(work) => {
            let (broker, peer) = (broker.clone(), peer.clone());
            commit.may_block = true;
            ServiceOutcome::Blocking(Box::new(move || {
                run(&broker, &peer, commit, is_one_way, work)
            }))
        }
    }
}

/// Delays the answer until it is true.
#[inline]
fn await_commit(
    broker: &Arc<Broker>,
    commit: Commit,
    is_one_way: bool,
    answer: Command,
) -> Wait<Command> {
    // The name servers are told in any case.
    let registered = commit.has_new_topics.then(|| topics_registered(broker));
    // Errors promise nothing, with one exception: "no offset" sends a consumer back to its start.
    let is_promise =
        answer.code == ResponseCode::Success as i32 || commit.need == Need::TableEntries;
    if is_one_way || !is_promise {
        return Wait::Ready(answer);
    }
    let Some(registered) = registered else {
        return broker.replication.commit(broker, commit, answer);
    };
    let safe = broker.replication.commit(broker, commit, answer);
    Wait::from_future(async { join(registered, safe.resolve()).await.1 })
}

/// Registers all topics. The future ends when the name servers know them, or after
/// [`REGISTRATION_TIMEOUT_MS`]. The registration does not depend on the future.
pub(super) fn topics_registered(broker: &Arc<Broker>) -> BoxFuture<()> {
    let change = broker.tables.topics.last_change();
    let told = broker.scheduler().register_topics();
    let broker = broker.clone();
    Box::pin(async move {
        let limit = Box::pin(async { broker.clock.sleep(REGISTRATION_TIMEOUT_MS).await });
        select(told, limit).await;
        broker.tables.topics.set_known(change);
    })
}

#[cfg(test)]
mod tests;
