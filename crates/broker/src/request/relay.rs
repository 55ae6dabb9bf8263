//! Calls to a producer that is connected to another replica (770021).
//!
//! A producer sends heartbeats only to the master of its route. After a handover that is the former
//! master, until the producer has a new route. Consumers need no relay, because all replicas get their
//! heartbeats.

use bytes::BytesMut;
use skua_protocol::properties::{PGROUP, Properties};
use skua_protocol::record::Record;
use skua_protocol::request::{PushReplyMessageToClient, RelayToProducer};
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_protocol::{Command, RequestCode, ResponseCode, frame};

use super::context::{HandlerOutcome, RequestContext};
use crate::error::RequestError;
use crate::runtime::BrokerRuntime;

/// How long a client may take to accept a reply.
pub(super) const PUSH_TIMEOUT_MS: u64 = 10_000;

/// Sends `call` to the other replicas, also if the result is dropped. The result is true if a producer
/// has got the call.
pub(crate) fn send(
    runtime: &dyn BrokerRuntime,
    call: &Command,
    user: Option<&str>,
) -> BoxFuture<bool> {
    let mut body = BytesMut::new();
    frame::encode(call, &mut body);
    let header = RelayToProducer { user: user.map(Into::into) };
    runtime.call_replicas(Command::request(&header).with_body(body))
}

/// Passes the call to a producer of this broker. The call is never relayed again.
pub(super) fn serve(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let (producers, authorizer) = (&call.broker.producers, call.broker.authorizer());
    // The call could carry any message to any user, so no rule can allow it.
    let brokers = authorizer.brokers().map(|account| account.access_key());
    if authorizer.is_enabled() && (brokers.is_none() || brokers != authorizer.user_of(&request)) {
        let why = "only brokers relay calls";
        call.broker.audit_refusal(&request, call.peer.remote_addr(), why);
        return Ok(ServiceOutcome::Reply(Command::error(ResponseCode::NoPermission, why)));
    }
    let RelayToProducer { user } = request.header()?;
    let invalid = || RequestError::Other("the body is no call to a producer".to_owned());
    let absent = || RequestError::Other("the producer is not connected here".to_owned());
    let inner =
        frame::decode(&mut BytesMut::from(&request.body[..])).ok().flatten().ok_or_else(invalid)?;
    let code = RequestCode::from_i32(inner.code).ok_or_else(invalid)?;
    let inner = Command::raw_request(code, inner.fields).with_body(inner.body);
    match code {
        RequestCode::CheckTransactionState => {
            let half = Record::parse(&inner.body).map_err(|_| invalid())?;
            let group = half.properties().get(PGROUP).ok_or_else(invalid)?;
            let is_asked = producers.notify_one((group, half.topic()), &inner, authorizer);
            is_asked.then(|| ServiceOutcome::Reply(Command::success())).ok_or_else(absent)
        }
        RequestCode::PushReplyMessageToClient => {
            let properties =
                inner.header::<PushReplyMessageToClient>()?.properties.unwrap_or_default();
            let client =
                producers.receiver_of_relayed(Properties::new(&*properties), user.as_deref());
            let answer = client.ok_or_else(absent)?.peer.call(inner, PUSH_TIMEOUT_MS);
            Ok(ServiceOutcome::Later(Box::pin(async move {
                match answer.await {
                    Ok(answer) if answer.code == ResponseCode::Success as i32 => Command::success(),
                    _ => Command::error(ResponseCode::SystemError, "the reply is not accepted"),
                }
            })))
        }
        _ => Err(invalid()),
    }
}
