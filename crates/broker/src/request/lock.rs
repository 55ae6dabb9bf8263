//! Locks on ordered queues (41 and 42).

use skua_protocol::body::{LockBatch, LockBatchResponse};
use skua_protocol::quota::QuotaOwner;
use skua_protocol::{Command, RequestCode, json};

use super::context::{HandlerResult, RequestContext};
use crate::broker::Broker;
use crate::error::RequestError;
use crate::tables::quota::TableWriter;

/// A request holds the table of locks and its thread for all its queues.
const QUEUES_PER_REQUEST_MAX: usize = 20_000;

fn read_body(request: &Command) -> Result<LockBatch, RequestError> {
    let body: LockBatch = json::from_slice(&request.body)?;
    if body.mq_set.len() > QUEUES_PER_REQUEST_MAX {
        let value = format!("a list of {} queues", body.mq_set.len());
        return Err(RequestError::Parameter { name: "mqSet", value, accepted: "20000 queues" });
    }
    Ok(body)
}

/// The answer has the queues whose lock was granted. It is an error only if there was no room for any.
pub(crate) fn take(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let LockBatch { client_id, consumer_group, mq_set, .. } = read_body(&request)?;
    for (name, value) in [("clientId", &client_id), ("consumerGroup", &consumer_group)] {
        if value.is_empty() {
            return Err(RequestError::MissingMember(name));
        }
    }
    let queues = mq_set.into_iter().collect();
    let (by, at) = (call.table_writer(), broker.runtime.monotonic(now));
    let (locked, refusal) = broker.tables.locks.take(&by, &consumer_group, queues, &client_id, at);
    if let Some(refusal) = refusal.filter(|_| locked.is_empty()) {
        return Err(refusal.into());
    }
    broker.scheduler().wake_to_log_tables(now);
    let locked = locked.into_iter().collect();
    Ok(Command::success().with_body(json::to_vec(&LockBatchResponse { locked })))
}

/// Notes the locks that a RocketMQ master has granted or freed for a forwarded request. So the slave
/// that takes over knows the holders, because they renew their locks meanwhile.
pub(super) fn copy_from_master(
    broker: &Broker,
    holder: &QuotaOwner,
    request: &Command,
    answer: &Command,
) {
    let Ok(LockBatch { client_id, consumer_group: group, mq_set, .. }) = read_body(request) else {
        return;
    };
    let locks = &broker.tables.locks;
    if request.code == RequestCode::UnlockBatchMq as i32 {
        locks.give_back(&group, &Vec::from_iter(mq_set), &client_id);
    } else if let Ok(LockBatchResponse { locked }) = json::from_slice(&answer.body) {
        let now = broker.runtime.monotonic(broker.clock.now());
        let by = TableWriter::of(broker, holder.clone());
        locks.take(&by, &group, Vec::from_iter(locked), &client_id, now);
    }
}

pub(crate) fn give_back(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let LockBatch { client_id, consumer_group, mq_set, .. } = read_body(&request)?;
    let queues: Vec<_> = mq_set.into_iter().collect();
    broker.tables.locks.give_back(&consumer_group, &queues, &client_id);
    broker.scheduler().wake_to_log_tables(now);
    Ok(Command::success())
}
