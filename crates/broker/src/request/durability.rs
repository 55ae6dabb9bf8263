//! A successful answer promises three things, whichever handler gives it:
//!
//! - The records that the request stored are as safe as the configuration says (`SYNC_FLUSH`,
//!   `SYNC_MASTER`).
//! - The name servers know the topics that the request made or used.
//! - No other broker was the master when the request changed shared state.
//!
//! Handlers need no code for this. [`serve`] runs the handler, notes the records that it stored and the
//! topics that it used, and delays the answer until all promises are true. In a group that elects its leader,
//! [`raft_durability`](super::raft_durability) starts the wait for the records instead.

use std::future::poll_fn;
use std::sync::Arc;

use futures_util::future::{join, select};
use skua_protocol::names::TABLES_TOPIC;
use skua_protocol::record::NewRecord;
use skua_protocol::request::QueryConsumerOffsetResponse;
use skua_protocol::right::Right;
use skua_protocol::service::{BoxFuture, ConnectionId, Outcome};
use skua_protocol::{Command, PhysicalOffset, QueueId, ResponseCode, TopicQueue};
use skua_store::{AppendError, Epoch, note_appends};

use super::call::Call;
use super::row::About::{ByTime, Committed, Last};
use super::row::{Agrees, Row, Runs};
use crate::broker::Broker;
use crate::broker::durability::UnsafeAnswer;
use crate::broker::lost_offsets::is_new;
use crate::error::RequestError;
use crate::replica_set::Quorum;
use crate::topic_table::note_new_topics;

/// Longest wait of an answer until the name servers know its topics. Clients give up after 3
/// seconds, and a name server that hangs must not fail the first send to a topic.
const KNOWN_WITHIN_MS: i64 = 2_000;

/// The queue of [`TABLES_TOPIC`] for the records of [`when_still_master`].
const CONFIRMATIONS: QueueId = QueueId(2);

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
    /// This broker serves the request as the master, and the request may change state beside the log.
    changes_tables: bool,
    /// Its purpose is such a change, even if it also appends records.
    is_of_tables: bool,
    replication: Replication,
}

/// Who must have the records of a request.
#[derive(Clone, Copy)]
enum Replication {
    /// The slaves that the configuration asks for.
    Fixed,
    /// The sync-state set. Has the store's epoch when the request came.
    SyncStateSet(Option<Epoch>),
    /// A Raft group. That wait comes later, because the changed tables are appended first.
    Group,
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
    let replication = match call.broker.replica_set.quorum {
        Quorum::Slaves => Replication::Fixed,
        Quorum::SyncStateSet => Replication::SyncStateSet(call.broker.store.epoch()),
        Quorum::Majority => Replication::Group,
    };
    let changes_tables =
        call.is_in_flight && row.is_fenced(&request) && !matches!(row.agrees, Agrees::Log);
    let asked = RequestKind {
        late,
        replication,
        changes_tables,
        is_of_tables: changes_tables && row.agrees.is_of_tables(),
        is_one_way: request.is_one_way(),
    };
    run(call.broker, asked, Done::default(), || handle(call, row, request))
}

/// Runs the handler on the thread that its row names.
fn handle(call: &Call<'_>, row: &Row, request: Command) -> Outcome {
    let asked = row.queue.filter(|queue| matches!(queue.about, Committed | Last | ByTime));
    let asked = asked.and_then(|_| asked_offset(call.broker, &request));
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
        Some(queue) => remember_answer(call.broker, call.peer.id(), queue, outcome),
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
    let known = done.new_topics.then(|| topics_registered(broker));
    // The name servers are told in any case. Nobody waits for a one-way request, and an error
    // promises nothing.
    if asked.is_one_way || answer.code != ResponseCode::Success as i32 {
        return Ok(answer);
    }
    let durability = broker.durability();
    let safe: Result<_, BoxFuture<Command>> = match (done.end, asked.replication) {
        // The request may have waited for the disk or for messages since the first check.
        (_, Replication::SyncStateSet(_))
            if asked.changes_tables && !broker.runtime.has_lease() =>
        {
            Ok(no_lease(broker))
        }
        (None, Replication::SyncStateSet(epoch)) if asked.changes_tables => {
            when_still_master(broker, epoch, answer)
        }
        (None, _) | (_, Replication::Group) => Ok(answer),
        (Some(end), Replication::Fixed) => {
            durability.when_safe(answer, end, durability.of_fixed_master(end, asked.late))
        }
        (Some(end), Replication::SyncStateSet(Some(epoch))) => {
            let safe =
                durability.when_safe(answer, end, durability.of_sync_state_set(epoch, asked.late));
            if asked.is_of_tables && !broker.settings().store.all_ack_in_sync_state_set {
                let broker = broker.clone();
                Err(Box::pin(
                    async move { when_controller_confirms(&broker, wait(safe).await).await },
                ))
            } else {
                safe
            }
        }
        (Some(_), Replication::SyncStateSet(None)) => Ok(RequestError::NotAgreed.answer()),
    };
    let Some(known) = known else { return safe };
    Err(Box::pin(async move { join(known, wait(safe)).await.1 }))
}

async fn wait(answer: Result<Command, BoxFuture<Command>>) -> Command {
    match answer {
        Ok(answer) => answer,
        Err(later) => later.await,
    }
}

pub(super) fn no_lease(broker: &Broker) -> Command {
    RequestError::NoLease(broker.settings().broker.controller_timeout_ms).answer()
}

/// Lets the sync-state set confirm an empty record. The lease is not enough, because an operator can
/// have another member elected before its end. That member confirms nothing more. If the set cannot
/// confirm a record, the controller is asked.
fn when_still_master(
    broker: &Broker,
    epoch: Option<Epoch>,
    answer: Command,
) -> Result<Command, BoxFuture<Command>> {
    if !broker.settings().store.all_ack_in_sync_state_set {
        return Err(when_controller_confirms(broker, answer));
    }
    let now = broker.clock.now();
    let record = NewRecord::own(TABLES_TOPIC, CONFIRMATIONS, broker.identity.store_host, now);
    match (broker.store.append(&record, now), epoch) {
        (Ok(receipt), Some(epoch)) => {
            let durability = broker.durability();
            let safety = durability.of_sync_state_set(epoch, UnsafeAnswer::Error);
            durability.when_safe(answer, receipt.end, safety.without_count_of_slaves())
        }
        // Consumers and operators must be able to make room.
        (Err(AppendError::NoSpace(_) | AppendError::DiskFull(_)), Some(_)) => {
            Err(when_controller_confirms(broker, answer))
        }
        _ => Ok(RequestError::NotAgreed.answer()),
    }
}

fn when_controller_confirms(broker: &Broker, answer: Command) -> BoxFuture<Command> {
    if !broker.settings().broker.enable_master_lease {
        // The operator wants a master that goes on without a controller.
        return Box::pin(std::future::ready(answer));
    }
    let is_master = broker.runtime.confirm_master();
    Box::pin(async { if is_master.await { answer } else { RequestError::NotAgreed.answer() } })
}

/// The queue whose offset a client asks for; `None` if that does not matter.
fn asked_offset(broker: &Broker, request: &Command) -> Option<TopicQueue<String, i32>> {
    broker.tables.old_offsets.log_end()?;
    let queue = request.fields.get("queueId")?.parse().ok()?;
    Some(TopicQueue { topic: request.fields.get("topic")?.to_owned(), queue })
}

/// Remembers the offset in the answer for this connection, if it is from after the loss.
fn remember_answer(
    broker: &Arc<Broker>,
    connection: ConnectionId,
    TopicQueue { topic, queue }: TopicQueue<String, i32>,
    outcome: Outcome,
) -> Outcome {
    let Some(log_end) = broker.tables.old_offsets.log_end() else { return outcome };
    let broker = broker.clone();
    outcome.inspect(move |answer: &Command| {
        if answer.code != ResponseCode::Success as i32 {
            return;
        }
        // Three answers have this field, with the same meaning.
        let Ok(QueryConsumerOffsetResponse { offset }) = answer.header() else { return };
        if let Some(id) = broker.queues().find(&topic, queue)
            && is_new(&broker.store, &topic, id, offset, log_end)
        {
            broker.tables.old_offsets.remember(connection, &topic, queue, offset);
        }
    })
}

/// Registers all topics. The future ends when the name servers know them, or after
/// [`KNOWN_WITHIN_MS`]. The registration does not depend on the future.
pub(super) fn topics_registered(broker: &Arc<Broker>) -> BoxFuture<()> {
    let change = broker.tables.topics.last_change();
    let told = broker.scheduler().register_topics();
    let broker = broker.clone();
    Box::pin(async move {
        let limit = Box::pin(async { broker.clock.sleep(KNOWN_WITHIN_MS).await });
        select(told, limit).await;
        broker.tables.topics.set_known(change);
    })
}

#[cfg(test)]
mod tests;
