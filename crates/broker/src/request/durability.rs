//! A successful answer promises three things, whichever handler gives it:
//!
//! - The records that the request stored, and its changes of tables, are as safe as the configuration says (`SYNC_FLUSH`,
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
use skua_protocol::permission::RequiredPermission;
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_protocol::{Command, PhysicalOffset, ResponseCode};
use skua_store::{Epoch, note_appends};

use super::context::RequestContext;
use super::handler_spec::{HandlerSpec, HandlerThread, Promise, RateLimitClass};
use crate::broker::Broker;
use crate::broker::durability::NotDurableResponse;
use crate::broker::metadata_log::MetadataCommitError;
use crate::error::RequestError;
use crate::replica_set::Quorum;
use crate::topic_table::note_new_topics;

/// Longest wait of an answer until the name servers know its topics. Clients give up after 3
/// seconds, and a name server that hangs must not fail the first send to a topic.
const REGISTRATION_TIMEOUT_MS: i64 = 2_000;

/// The work of a request so far that its answer has to wait for.
#[derive(Clone, Copy, Default)]
struct PendingWrites {
    /// End of the last record that the request appended.
    end: Option<PhysicalOffset>,
    /// The request used a topic that the name servers may not know yet.
    new_topics: bool,
}

impl PendingWrites {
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
    late: NotDurableResponse,
    is_one_way: bool,
    /// This broker serves the request as the master.
    is_masters: bool,
    /// It does, and the request may change shared state without a record of its own.
    changes_tables: bool,
    /// The answer promises such a change.
    promises_tables: bool,
    /// Consumers need the request, also to make room on a full disk.
    is_for_consumers: bool,
    /// This thread may wait for the disk.
    may_block: bool,
    /// Its purpose is such a change, even if it also appends records.
    is_of_tables: bool,
    replication: ReplicationRequirement,
}

/// Who must have the records of a request.
#[derive(Clone, Copy)]
enum ReplicationRequirement {
    /// The slaves that the configuration asks for.
    Fixed,
    /// The sync-state set. Has the store's epoch when the request came.
    SyncStateSet(Option<Epoch>),
    /// A Raft group. That wait comes later, because the changed tables are appended first.
    Group,
}

/// Runs the handler of a request. Its answer comes when it is true.
pub(super) fn serve(
    call: &RequestContext<'_>,
    row: &HandlerSpec,
    request: Command,
) -> ServiceOutcome {
    if row.runs == HandlerThread::Reads {
        return handle(call, row, request);
    }
    let late = match call.code.right() {
        RequiredPermission::Send(_) | RequiredPermission::Reply(_) => NotDurableResponse::Status,
        _ if matches!(row.agrees, Promise::Tables) && row.runs != HandlerThread::Polls => {
            NotDurableResponse::Change { awaits_slave: row.share != RateLimitClass::Exempt }
        }
        _ => NotDurableResponse::Error,
    };
    let replication = match call.broker.replica_set.quorum {
        Quorum::Slaves => ReplicationRequirement::Fixed,
        Quorum::SyncStateSet => ReplicationRequirement::SyncStateSet(call.broker.store.epoch()),
        Quorum::Majority => ReplicationRequirement::Group,
    };
    let changes_tables =
        call.is_in_flight && row.is_fenced(&request) && !matches!(row.agrees, Promise::Log);
    let promises_tables = changes_tables
        && match row.agrees {
            Promise::LogOr(is_of_tables) => is_of_tables(call.broker, &request),
            agrees => agrees.is_of_tables(),
        };
    let asked = RequestKind {
        late,
        replication,
        is_masters: call.is_in_flight,
        changes_tables,
        promises_tables,
        is_for_consumers: row.runs != HandlerThread::Blocking,
        is_of_tables: changes_tables && row.agrees.is_of_tables(),
        may_block: false,
        is_one_way: request.is_one_way(),
    };
    run(call.broker, asked, PendingWrites::default(), || handle(call, row, request))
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
                let call =
                    &RequestContext { broker: &broker, peer: &peer, code, now, is_in_flight };
                handler(call, request)
            }))
        }
    }
}

fn run(
    broker: &Arc<Broker>,
    asked: RequestKind,
    mut done: PendingWrites,
    work: impl FnOnce() -> ServiceOutcome,
) -> ServiceOutcome {
    match done.note(work) {
        ServiceOutcome::Reply(answer) => match await_commit(broker, asked, done, answer) {
            Ok(answer) => ServiceOutcome::Reply(answer),
            Err(later) => ServiceOutcome::Later(later),
        },
        ServiceOutcome::Later(mut later) => {
            let broker = broker.clone();
            ServiceOutcome::Later(Box::pin(async move {
                let answer = poll_fn(|context| done.note(|| later.as_mut().poll(context))).await;
                match await_commit(&broker, RequestKind { may_block: false, ..asked }, done, answer)
                {
                    Ok(answer) => answer,
                    Err(later) => later.await,
                }
            }))
        }
        ServiceOutcome::Blocking(work) => {
            let broker = broker.clone();
            let asked = RequestKind { may_block: true, ..asked };
            ServiceOutcome::Blocking(Box::new(move || run(&broker, asked, done, work)))
        }
    }
}

/// The answer if it is true already, else a future that gives it when it is.
fn await_commit(
    broker: &Arc<Broker>,
    asked: RequestKind,
    mut done: PendingWrites,
    answer: Command,
) -> Result<Command, BoxFuture<Command>> {
    let known = done.new_topics.then(|| topics_registered(broker));
    // The name servers are told in any case. Nobody waits for a one-way request, and an error
    // promises nothing.
    if asked.is_one_way || answer.code != ResponseCode::Success as i32 {
        return Ok(answer);
    }
    let has_records = done.end.is_some();
    match log_tables(broker, asked, done) {
        Ok(end) => done.end = done.end.max(end),
        Err(cause) if cause.is_full() && asked.is_for_consumers => {}
        Err(MetadataCommitError::Append(cause)) => return Ok(RequestError::from(cause).answer()),
        Err(MetadataCommitError::Files(cause)) => return Ok(RequestError::from(cause).answer()),
        Err(MetadataCommitError::Lost) => return Ok(RequestError::NotCommitted.answer()),
    }
    // An operator's change outlives a power cut also with `ASYNC_FLUSH`, as RocketMQ's files do.
    if asked.promises_tables
        && asked.may_block
        && !asked.is_for_consumers
        && !matches!(asked.replication, ReplicationRequirement::Group)
        && let Err(cause) = broker.store.flush_now()
    {
        return Ok(RequestError::from(cause).answer());
    }
    let durability = broker.durability();
    let safe: Result<_, BoxFuture<Command>> = match (done.end, asked.replication) {
        // The request may have waited for the disk or for messages since the first check.
        (_, ReplicationRequirement::SyncStateSet(_))
            if asked.changes_tables && !broker.runtime.has_lease() =>
        {
            Ok(no_lease(broker))
        }
        // The sync-state set cannot confirm a record.
        (None, ReplicationRequirement::SyncStateSet(_)) if asked.changes_tables => {
            Err(when_controller_confirms(broker, answer))
        }
        (None, _) | (_, ReplicationRequirement::Group) => Ok(answer),
        (Some(end), ReplicationRequirement::Fixed) => {
            durability.await_durable(answer, end, durability.of_fixed_master(end, asked.late))
        }
        (Some(end), ReplicationRequirement::SyncStateSet(Some(epoch))) => {
            let mut safety = durability.of_sync_state_set(epoch, asked.late);
            if !has_records && asked.is_for_consumers {
                safety = safety.without_count_of_slaves();
            }
            let safe = durability.await_durable(answer, end, safety);
            let is_of_tables = asked.is_of_tables || asked.changes_tables && !has_records;
            if is_of_tables && !broker.settings().store.all_ack_in_sync_state_set {
                let broker = broker.clone();
                Err(Box::pin(
                    async move { when_controller_confirms(&broker, wait(safe).await).await },
                ))
            } else {
                safe
            }
        }
        (Some(_), ReplicationRequirement::SyncStateSet(None)) => {
            Ok(RequestError::NotCommitted.answer())
        }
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

/// Writes the table changes that an answer depends on to the log, and returns their end.
fn log_tables(
    broker: &Broker,
    asked: RequestKind,
    done: PendingWrites,
) -> Result<Option<PhysicalOffset>, MetadataCommitError> {
    // The lease is not enough, because an operator can have another member elected before its end.
    // That member confirms no further record.
    let must_write = match asked.replication {
        ReplicationRequirement::Group => return Ok(None),
        ReplicationRequirement::Fixed => false,
        ReplicationRequirement::SyncStateSet(_) => {
            asked.changes_tables
                && done.end.is_none()
                && broker.runtime.has_lease()
                && broker.settings().store.all_ack_in_sync_state_set
        }
    };
    // Messages and pops must not outlive their topic or their group.
    let needs_definitions = asked.is_masters
        && done.end.is_some()
        && (done.new_topics
            || !matches!(asked.late, NotDurableResponse::Status)
                && broker.tables.has_config_changes());
    if !(must_write || asked.promises_tables || needs_definitions) {
        return Ok(None);
    }
    let end = broker.metadata_log().log_for_answer(must_write)?;
    Ok(Some(end).filter(|end| end.0 > 0))
}

fn when_controller_confirms(broker: &Broker, answer: Command) -> BoxFuture<Command> {
    if !broker.settings().broker.enable_master_lease {
        // The operator wants a master that goes on without a controller.
        return Box::pin(std::future::ready(answer));
    }
    let is_master = broker.runtime.confirm_master();
    Box::pin(async { if is_master.await { answer } else { RequestError::NotCommitted.answer() } })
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
