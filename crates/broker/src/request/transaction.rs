//! Transactions (37 and 323).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use skua_protocol::message_id::{self, parse_offset_id};
use skua_protocol::names::{CHECK_MAX_TIME_TOPIC, HALF_TOPIC};
use skua_protocol::record::Record;
use skua_protocol::refusals::{ClientOperation, RefusedRequest};
use skua_protocol::request::{
    EndTransaction, ResumeCheckHalfMessage, TRANSACTION_COMMIT, TRANSACTION_ROLLBACK,
    TRANSACTION_UNKNOWN,
};
use skua_protocol::service::Peer;
use skua_protocol::{Command, Millis, PhysicalOffset, properties};

use super::context::{HandlerOutcome, HandlerResult, RequestContext, reply};
use crate::broker::Broker;
use crate::broker::denied::{open_message, open_record};
use crate::broker::transactions::{
    EndTransactionResult, HalfMessage, TransactionDecision, TransactionOutcome,
};
use crate::error::RequestError;

const ALREADY_ENDED_REMARK: &str = "The transaction has been ended before";
const LATE_COMMIT_REMARK: &str = "the producer's commit came after its transaction had ended. If its \
    checker has answered with a rollback, the message is lost. A checker must answer UNKNOWN while the \
    local transaction may still run";

/// A checked request to end a transaction.
struct EndRequest {
    header: EndTransaction,
    ending: TransactionDecision,
    half_at: PhysicalOffset,
    at_slave: bool,
}

/// Ends a transaction, by the producer's own decision or after the broker has asked. This does not
/// read the disk if the half message is new.
pub(crate) fn end(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let Some(asked) = checked(call, &request)? else {
        // Java gives no answer at all. The producer is asked again later.
        return Ok(reply(Ok(Command::success())));
    };
    // A producer may answer before the disk has the copy of the half message that it was asked
    // about.
    if !asked.at_slave
        && let Some(found) = broker.store.hot_record(asked.half_at)
    {
        let bytes = open_record(broker, &**peer, &request, found)?;
        let half = asked.half(broker, bytes, now)?;
        if let Some(ended) = broker.transaction_context().try_end(&half, asked.ending, now) {
            return Ok(reply(Ok(asked.answer(broker, &**peer, &half, ended?))));
        }
    }
    let peer = peer.clone();
    Ok(call.blocking(move |broker| {
        let found = broker.store.appended_record_at(asked.half_at, None)?.ok_or_else(missing)?;
        let bytes = open_record(broker, &*peer, &request, found)?;
        let half = asked.half(broker, bytes, now)?;
        let ended = if asked.at_slave {
            broker.acting_slave().end_acting(&half, asked.ending.decision, now)?
        } else {
            broker.transaction_context().end(&half, asked.ending, now)?
        };
        Ok(asked.answer(broker, &*peer, &half, ended))
    }))
}

/// Returns `None` if the producer has not decided yet.
fn checked(
    call: &RequestContext<'_>,
    request: &Command,
) -> Result<Option<EndRequest>, RequestError> {
    let header: EndTransaction = request.header()?;
    let at_slave = call.broker.role.is_slave() && !call.is_in_flight;
    if at_slave && !call.broker.is_acting(call.now) {
        return Err(RequestError::TransactionOnSlave);
    }
    let decision = match header.commit_or_rollback {
        TRANSACTION_COMMIT => TransactionOutcome::Commit,
        TRANSACTION_ROLLBACK => TransactionOutcome::RollBack,
        TRANSACTION_UNKNOWN => return Ok(None),
        other => {
            return Err(RequestError::Parameter {
                name: "commitOrRollback",
                value: other.to_string(),
                accepted: "0, 8, 12",
            });
        }
    };
    let half_at = u64::try_from(header.commit_log_offset).map_err(|_| missing())?;
    let ending = TransactionDecision { decision, is_awaited: !request.is_one_way() };
    Ok(Some(EndRequest { header, ending, half_at: PhysicalOffset(half_at), at_slave }))
}

fn missing() -> RequestError {
    RequestError::Transaction("Find prepared transaction message failed")
}

impl EndRequest {
    /// Returns the half message in `bytes`, if it belongs to this request and the request is not
    /// too late.
    fn half(
        &self,
        broker: &Broker,
        bytes: Option<Bytes>,
        now: Millis,
    ) -> Result<HalfMessage, RequestError> {
        let half = bytes.and_then(HalfMessage::of).ok_or_else(missing)?;
        let (header, record) = (&self.header, half.record());
        let [unique_id, immunity, group] = record.properties().get_each([
            properties::UNIQ_KEY,
            properties::CHECK_IMMUNITY_TIME_IN_SECONDS,
            properties::PGROUP,
        ]);
        let ids = [&header.transaction_id, &header.msg_id].into_iter().flatten();
        let mut ids = ids.filter(|id| !id.is_empty()).peekable();
        if ids.peek().is_some() && !ids.any(|id| message_id::fits(id, unique_id, self.half_at)) {
            // The producer's half message was lost in a power cut.
            return Err(missing());
        }
        if header.from_transaction_check != Some(true)
            && let Some(immunity) = immunity
        {
            let timeout_ms = broker.settings().broker.transaction_time_out;
            let immunity_ms = immunity.parse::<i64>().unwrap_or(0).saturating_mul(1000);
            let limit_ms = immunity_ms.max(timeout_ms);
            if now.since(record.born_timestamp()) > limit_ms {
                return Err(RequestError::TransactionTooLate { limit_ms });
            }
        }
        if group != Some(&*header.producer_group) {
            return Err(RequestError::Transaction("The producer group wrong"));
        }
        if record.queue_offset() != header.tran_state_table_offset {
            return Err(RequestError::Transaction("The transaction state table offset wrong"));
        }
        Ok(half)
    }

    fn answer(
        &self,
        broker: &Broker,
        peer: &dyn Peer,
        half: &HalfMessage,
        ended: EndTransactionResult,
    ) -> Command {
        if ended != EndTransactionResult::AlreadyEnded {
            return Command::success();
        }
        let topic = half.record().properties().get(properties::REAL_TOPIC);
        // The broker does not keep how a transaction has ended. Without rollbacks, this commit is a repetition.
        let has_rollbacks = topic
            .and_then(|topic| broker.tables.topics.get(topic))
            .is_some_and(|topic| topic.stats.rollbacks.load(Ordering::Relaxed) > 0);
        if self.ending.decision == TransactionOutcome::Commit
            && self.header.from_transaction_check != Some(true)
            && has_rollbacks
        {
            broker.record_refusal(RefusedRequest {
                operation: ClientOperation::Send,
                client: Some(peer.remote_addr().ip()),
                topic,
                code: "TRANSACTION_ENDED",
                remark: LATE_COMMIT_REMARK,
                ..RefusedRequest::default()
            });
        }
        Command::success().with_remark(ALREADY_ENDED_REMARK)
    }
}

/// Lets the broker ask again about a half message that was given up.
pub(crate) fn resume_check(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: ResumeCheckHalfMessage = request.header()?;
    // Java's text for every failure, followed by the cause.
    let failed = |cause: &dyn std::fmt::Display| {
        RequestError::Other(format!(
            "Exception was thrown when putting message back to RMQ_SYS_TRANS_HALF_TOPIC. {cause}"
        ))
    };
    let (_, offset) = parse_offset_id(header.msg_id.as_deref().unwrap_or_default())
        .map_err(|error| failed(&error))?;
    let missing = || failed(&"there is no such message");
    let bytes = open_message(broker, &**peer, &request, offset)?.ok_or_else(missing)?;
    let record = Record::parse(&bytes).map_err(|error| failed(&error))?;
    // In other topics, a sender can write any real topic into the properties.
    let is_half = [CHECK_MAX_TIME_TOPIC, HALF_TOPIC].contains(&record.topic());
    if !is_half || record.properties().get(properties::TRAN_MSG).is_none() {
        return Err(failed(&"the message is not a transaction's"));
    }
    broker.transaction_context().resume(&record, broker.admit_transaction(&**peer)?, now)?;
    Ok(Command::success())
}
