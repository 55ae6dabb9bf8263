//! The answer and the log line for a request that access control refuses.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use skua_acl::{ACCESS_KEY, AuthError, Authorizer, forwarded};
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::service::Peer;
use skua_protocol::{Command, Millis, PhysicalOffset, RequestCode, ResponseCode};
use skua_store::UncheckedRecord;

use super::Broker;
use super::messages::MessageReader;
use crate::client::sender;
use crate::error::RequestError;
use crate::error::code::refusal_code;
use crate::runtime::ScheduledTaskKind;

/// Refusals share a write of the audit log for this time.
const AUDIT_DELAY_MS: i64 = 1000;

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

/// A refusal of access control inside a handler. Only [`Broker::deny`] makes one, so each is in the audit log.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct Denial(AuthError);

impl Denial {
    pub(crate) fn code(&self) -> ResponseCode {
        refusal_code(&self.0)
    }
}

impl Broker {
    /// Counts and logs a refusal that depends on the content of a request.
    pub(crate) fn deny(
        &self,
        request: &Command,
        from: SocketAddr,
        refusal: AuthError,
    ) -> RequestError {
        log_denial(&self.authorizer, request, from, &refusal, self.clock.now());
        self.wake_to_save_refusals();
        RequestError::Denied(Denial(refusal))
    }

    /// Notes that the sender lacks a right which its handler checks by itself.
    pub(crate) fn audit_refusal(&self, request: &Command, from: SocketAddr, why: &str) {
        let user = request.fields.get(ACCESS_KEY);
        self.authorizer.denials.audit(from, user, name_of(request), why, self.clock.now());
        self.wake_to_save_refusals();
    }

    pub(crate) fn wake_to_save_refusals(&self) {
        if self.authorizer.denials.has_audited() {
            self.clock.wake_at(ScheduledTaskKind::Upkeep, self.clock.now().plus(AUDIT_DELAY_MS));
        }
    }
}

fn name_of(request: &Command) -> &'static str {
    RequestCode::from_i32(request.code).map_or("UNKNOWN", RequestCode::name)
}

/// Counts and logs the refusal of a request that no handler has got, and returns the answer.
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
    log_denial(authorizer, request, from, refusal, now);
    let answer = Command::error(refusal_code(refusal), refusal.to_string());
    if forwarded::is_forwarded(request) { forwarded::mark_denied(answer) } else { answer }
}

fn log_denial(
    authorizer: &Authorizer,
    request: &Command,
    from: SocketAddr,
    refusal: &AuthError,
    now: Millis,
) {
    let (user, what) = (request.fields.get(ACCESS_KEY), name_of(request));
    authorizer.denials.audit(from, user, what, &refusal.to_string(), now);
    if let Some(unlogged) = authorizer.denials.count(refusal.check(), now) {
        let who = user.unwrap_or("nobody");
        skua_coverage::warn!(
            %who, what, code = request.code, %from, why = %refusal, unlogged_before = unlogged,
            "request denied"
        );
    }
}

/// Returns the bytes of a record that the handler found by an offset or an id. The sender of
/// `request` needs the right to the record's real topic. `None` if there is no such message.
pub(crate) fn open_record(
    broker: &Broker,
    peer: &dyn Peer,
    request: &Command,
    found: UncheckedRecord,
) -> Result<Option<Bytes>, RequestError> {
    if !broker.store.has_written(&found)? {
        return Ok(None);
    }
    open_written(broker, peer, request, found)
}

/// Like [`open_record`], for the message at an offset. It may be in the object store.
pub(crate) fn open_message(
    broker: &Broker,
    peer: &dyn Peer,
    request: &Command,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, RequestError> {
    let Some(found) = MessageReader::from(broker).record_at(offset)? else { return Ok(None) };
    open_written(broker, peer, request, found)
}

fn open_written(
    broker: &Broker,
    peer: &dyn Peer,
    request: &Command,
    found: UncheckedRecord,
) -> Result<Option<Bytes>, RequestError> {
    let (authorizer, mut is_message) = (&broker.authorizer, false);
    let bytes = found.for_sender(|record| {
        // Records of tables have encrypted passwords, which a client could try to guess.
        is_message = record.topic() != METADATA_TOPIC;
        if !authorizer.is_enabled() {
            return Ok(());
        }
        let from = sender(peer, request);
        let checked = authorizer.check_record(request, from.ip(), record);
        checked.map_err(|refusal| broker.deny(request, from, refusal))
    })?;
    Ok(bytes.filter(|_| is_message))
}

#[cfg(test)]
mod tests;
