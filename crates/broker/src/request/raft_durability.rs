//! Answers in a group that elects its master. An answer waits until the group has agreed on the
//! records and table changes of its request. If that fails, the answer is
//! [`RequestError::NotCommitted`].

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use skua_protocol::body::LockBatch;
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, ResponseCode};
use skua_store::Epoch;

use super::context::RequestContext;
use super::handler_spec::{HandlerSpec, Promise};
use super::{forward, lock, run};
use crate::broker::Broker;
use crate::broker::durability::DurabilityPolicy;
use crate::broker::metadata_log::{COMMIT_TIMEOUT_MS, MetadataResponseInfo};
use crate::error::RequestError;

/// The promise of an answer. The group must agree before the client gets it.
#[derive(Debug, PartialEq)]
enum PendingPromise {
    /// The records that the request appended.
    Records,
    /// The appended records, and the changed tables.
    Tables,
    /// No newer leader existed when the request had its effect.
    Leader,
    /// The table entries in the answer. No newer leader may have changed them.
    TableEntries,
    /// The client holds queues. No newer leader may have given them to another client. Has the
    /// request's body, if it can be read.
    QueueLocks(Option<LockBatch>),
}

impl PendingPromise {
    fn of(broker: &Broker, agrees: Promise, request: &Command) -> Self {
        match agrees {
            Promise::Nothing | Promise::Log | Promise::CopiedTable => Self::Records,
            Promise::LogOr(is_of_tables) if !is_of_tables(broker, request) => Self::Records,
            Promise::LogOr(_) | Promise::Tables => Self::Tables,
            Promise::Leader => Self::Leader,
            Promise::TableEntries => Self::TableEntries,
            Promise::QueueLocks => Self::QueueLocks(lock::asks(request)),
        }
    }
}

pub(super) fn serve(
    call: &RequestContext<'_>,
    row: &HandlerSpec,
    request: Command,
) -> ServiceOutcome {
    let broker = call.broker;
    if request.is_one_way() {
        return run(call, row, request);
    }
    // Read the epoch before anything is stored. Records that are stored later belong to this epoch,
    // or the request fails.
    let Some(epoch) = broker.store.epoch() else {
        // This broker does not lead any more. It might lead again before the handler ends, and then
        // the answer would not wait for the group.
        return if broker.role.forwards_to_master() {
            forward::serve(call, request)
        } else {
            ServiceOutcome::Reply(RequestError::NoMaster.answer())
        };
    };
    let promised = PendingPromise::of(broker, row.agrees, &request);
    when_agreed(broker, epoch, promised, run(call, row, request))
}

fn when_agreed(
    broker: &Arc<Broker>,
    epoch: Epoch,
    promised: PendingPromise,
    outcome: ServiceOutcome,
) -> ServiceOutcome {
    match outcome {
        ServiceOutcome::Reply(answer) if !is_promise(&promised, &answer) => {
            ServiceOutcome::Reply(answer)
        }
        ServiceOutcome::Reply(answer) => {
            // Read the end of the log before the epoch. If the epoch is unchanged, the end belongs
            // to it.
            let end = broker.store.appended();
            let is_log = promised == PendingPromise::Records && !broker.tables.has_config_changes();
            if is_log && broker.store.epoch() == Some(epoch) && broker.store.confirmed() >= end {
                return ServiceOutcome::Reply(answer);
            }
            let broker = broker.clone();
            ServiceOutcome::Later(Box::pin(async move {
                agreed(&broker, epoch, promised, answer).await
            }))
        }
        ServiceOutcome::Later(later) => {
            let broker = broker.clone();
            ServiceOutcome::Later(Box::pin(async move {
                let answer = later.await;
                if is_promise(&promised, &answer) {
                    agreed(&broker, epoch, promised, answer).await
                } else {
                    answer
                }
            }))
        }
        ServiceOutcome::Blocking(work) => {
            let broker = broker.clone();
            ServiceOutcome::Blocking(Box::new(move || {
                when_agreed(&broker, epoch, promised, work())
            }))
        }
    }
}

/// Errors promise nothing, with one exception: "no offset" sends a consumer back to its start.
fn is_promise(promised: &PendingPromise, answer: &Command) -> bool {
    *promised == PendingPromise::TableEntries || answer.code == ResponseCode::Success as i32
}

/// Gets the promised tables into the log, and then waits until the log is safe. Both steps share one
/// time limit.
async fn agreed(
    broker: &Broker,
    epoch: Epoch,
    promised: PendingPromise,
    answer: Command,
) -> Command {
    let mut limit = broker.clock.sleep(COMMIT_TIMEOUT_MS);
    if promised != PendingPromise::Records || broker.tables.has_config_changes() {
        let tells = match &promised {
            PendingPromise::Records | PendingPromise::Tables => MetadataResponseInfo::Changes,
            PendingPromise::QueueLocks(Some(LockBatch { consumer_group, client_id, .. })) => {
                MetadataResponseInfo::QueueLocks { group: consumer_group, client: client_id }
            }
            PendingPromise::Leader
            | PendingPromise::TableEntries
            | PendingPromise::QueueLocks(None) => MetadataResponseInfo::Entries,
        };
        let metadata_log = broker.metadata_log();
        match select(pin!(metadata_log.tables_committed(epoch, tells)), &mut limit).await {
            Either::Left((Ok(()), _)) => {}
            Either::Left((Err(cause), _)) => {
                skua_coverage::debug!(%cause, "the group has not agreed on an answer");
                return RequestError::NotCommitted.answer();
            }
            Either::Right(_) => return RequestError::NotCommitted.answer(),
        }
    }
    if matches!(
        promised,
        PendingPromise::Leader | PendingPromise::TableEntries | PendingPromise::QueueLocks(_)
    ) {
        return answer;
    }
    let end = broker.store.appended();
    if broker.store.epoch() != Some(epoch) {
        return RequestError::NotCommitted.answer();
    }
    match broker.durability().await_durable(answer, end, DurabilityPolicy::of_group(epoch, limit)) {
        Ok(answer) => answer,
        Err(later) => later.await,
    }
}
