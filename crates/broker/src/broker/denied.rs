//! The answer and the log line for a request that access control refuses.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use skua_acl::{ACCESS_KEY, AuthError, Authorizer, forwarded};
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::service::Peer;
use skua_protocol::{Command, Millis, PhysicalOffset, RequestCode};
use skua_store::UncheckedRecord;

use super::Broker;
use super::messages::MessageReader;
use crate::client::sender;
use crate::error::RequestError;
use crate::error::code::refusal_code;

/// Whether a producer sends messages or a reply with this request.
#[inline]
pub(crate) fn is_send(request: &Command) -> bool {
    use RequestCode as Code;
    const SEND_REQUEST_CODES: [i32; 5] = [
        Code::SendMessage as i32,
        Code::SendMessageV2 as i32,
        Code::SendBatchMessage as i32,
        Code::SendReplyMessage as i32,
        Code::SendReplyMessageV2 as i32,
    ];
    SEND_REQUEST_CODES.contains(&request.code)
}

/// Counts and logs a refusal, and returns the answer.
pub fn deny(
    authorizer: &Authorizer,
    request: &Command,
    from: SocketAddr,
    refusal: &AuthError,
    now: Millis,
) -> Command {
    if is_send(request) {
        authorizer.denials.sends.fetch_add(1, Ordering::Relaxed);
    }
    let user = request.fields.get(ACCESS_KEY);
    let what = RequestCode::from_i32(request.code).map_or("UNKNOWN", RequestCode::name);
    authorizer.denials.audit(from, user, what, &refusal.to_string(), now);
    if let Some(unlogged) = authorizer.denials.count(refusal.check(), now) {
        let who = user.unwrap_or("nobody");
        skua_coverage::warn!(
            %who, what, code = request.code, %from, why = %refusal, unlogged_before = unlogged,
            "request denied"
        );
    }
    let answer = Command::error(refusal_code(refusal), refusal.to_string());
    if forwarded::is_forwarded(request) { forwarded::mark_denied(answer) } else { answer }
}

/// Returns the bytes of a record that the handler found by an offset or an id. The sender of
/// `request` needs the right to the record's real topic. `None` if there is no such message.
pub(crate) fn open_record(
    broker: &Broker,
    peer: &dyn Peer,
    request: &Command,
    found: UncheckedRecord,
    now: Millis,
) -> Result<Option<Bytes>, RequestError> {
    if !broker.store.has_written(&found)? {
        return Ok(None);
    }
    open_written(&broker.authorizer, peer, request, found, now)
}

/// Like [`open_record`], for the message at an offset. It may be in the object store.
pub(crate) fn open_message(
    broker: &Broker,
    peer: &dyn Peer,
    request: &Command,
    offset: PhysicalOffset,
    now: Millis,
) -> Result<Option<Bytes>, RequestError> {
    let Some(found) = MessageReader::from(broker).record_at(offset)? else { return Ok(None) };
    open_written(&broker.authorizer, peer, request, found, now)
}

fn open_written(
    authorizer: &Authorizer,
    peer: &dyn Peer,
    request: &Command,
    found: UncheckedRecord,
    now: Millis,
) -> Result<Option<Bytes>, RequestError> {
    let mut is_message = false;
    let bytes = found.for_sender(|record| {
        // Records of tables have encrypted passwords, which a client could try to guess.
        is_message = record.topic() != METADATA_TOPIC;
        if !authorizer.is_enabled() {
            return Ok(());
        }
        let from = sender(peer, request);
        authorizer.check_record(request, from.ip(), record).map_err(|refusal| {
            deny(authorizer, request, from, &refusal, now);
            RequestError::Denied(refusal)
        })
    })?;
    Ok(bytes.filter(|_| is_message))
}

#[cfg(test)]
mod tests;
