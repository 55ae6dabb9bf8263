//! Requests that a broker forwards to its master for a client.
//!
//! A forwarded request keeps the client's fields and signature, so that the master checks the client's
//! rights. Its remark names the client: `forwarded for ADDRESS`. A broker with an account adds ` by `
//! and a binding, which proves that a broker forwards the request. Without access control, the proof is
//! that the sender's host replicates with the receiver. An unproved remark loses its address. The request
//! is still not forwarded again, which can harm only its sender.
//!
//! A proxy does the same for its gRPC clients. They sign only the time of a call, so the proxy adds this
//! text in `SIGNED_TEXT_FIELD`. The broker checks the client's signature and rights itself.
//!
//! A proxy that is told to check [wraps](wrap) each request in a code that only access control knows. So
//! a broker without access control serves no such request, even if it is a broker of RocketMQ.

use std::net::SocketAddr;

use skua_protocol::{Command, RequestCode, ResponseCode};

use crate::sign::{ACCESS_KEY, SIGNATURE_FIELD};

const FORWARDED_FOR_PREFIX: &str = "forwarded for ";
const FORWARDED_BY_SEPARATOR: &str = " by ";
/// The field with the text that a gRPC client has signed.
pub(crate) const SIGNED_TEXT_FIELD: &str = "AccessSignedText";
/// The field of an answer that access control has refused a forwarded request.
const ACCESS_DENIED_FIELD: &str = "accessDenied";

/// The code of a wrapped request. It must not get a row in the table of requests.
const WRAPPED_REQUEST_CODE: i32 = 779_000;
/// The fields of a wrapped request with its own code, and with the [`RequiredAuth`].
const WRAPPED_CODE_FIELD: &str = "AccessWrappedCode";
const REQUIRED_AUTH_FIELD: &str = "AccessDemand";
/// See [`mark_shared`].
const SHARED_FIELD: &str = "AccessShared";
/// See [`SignatureAge::Any`].
const ANY_AGE_FIELD: &str = "AccessAnyAge";

/// The checks that a proxy demands of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAuth {
    Authentication,
    /// Authentication and authorization.
    Authorization,
}

/// Changes a request so that only a broker that makes these checks can serve it.
pub fn wrap(mut request: Command, demand: RequiredAuth) -> Command {
    request.fields.set(WRAPPED_CODE_FIELD, request.code.to_string());
    let name = match demand {
        RequiredAuth::Authentication => "authentication",
        RequiredAuth::Authorization => "authorization",
    };
    request.fields.set(REQUIRED_AUTH_FIELD, name);
    Command { code: WRAPPED_REQUEST_CODE, ..request }
}

/// The demand of a wrapped request.
pub fn demand(request: &Command) -> Option<RequiredAuth> {
    (request.code == WRAPPED_REQUEST_CODE).then(|| match request.fields.get(REQUIRED_AUTH_FIELD) {
        Some("authentication") => RequiredAuth::Authentication,
        _ => RequiredAuth::Authorization,
    })
}

/// Gives a wrapped request its own code again, and returns its demand.
pub(crate) fn unwrap(request: &mut Command) -> Option<RequiredAuth> {
    let demand = demand(request)?;
    request.fields.remove(REQUIRED_AUTH_FIELD);
    request.code = request.fields.remove(WRAPPED_CODE_FIELD)?.parse().ok()?;
    Some(demand)
}

/// The answer of a broker that does not meet a demand. Brokers that do not know the code say the same.
pub fn unmet() -> Command {
    let remark = format!(" request type {WRAPPED_REQUEST_CODE} not supported");
    Command::error(ResponseCode::RequestCodeNotSupported, remark)
}

/// Returns true if a broker has refused a wrapped request, because it does not make the checks.
pub fn is_unmet(answer: &Command) -> bool {
    answer.code == ResponseCode::RequestCodeNotSupported as i32
        && answer
            .remark
            .as_ref()
            .is_some_and(|remark| remark.contains(&WRAPPED_REQUEST_CODE.to_string()))
}

/// The user of a gRPC client, with its signature over a text.
#[derive(Clone, Copy, Debug)]
pub struct GrpcCaller<'a> {
    pub user: &'a str,
    pub text: &'a str,
    pub signature: &'a str,
}

/// Writes the client's address into the remark of a request that is forwarded.
pub fn mark(request: Command, client: SocketAddr) -> Command {
    request.with_remark(format!("{FORWARDED_FOR_PREFIX}{client}"))
}

/// Writes a gRPC client into a request that a proxy makes for it.
pub fn mark_call(request: Command, client: SocketAddr, caller: Option<GrpcCaller<'_>>) -> Command {
    let mut request = mark(request, client);
    request.fields.set(SIGNED_TEXT_FIELD, caller.map_or("", |caller| caller.text));
    if let Some(GrpcCaller { user, signature, .. }) = caller {
        request.fields.set(ACCESS_KEY, user);
        request.fields.set(SIGNATURE_FIELD, signature);
    }
    request
}

/// Notes that a proxy sends the request on a connection that all its clients share.
pub fn mark_shared(request: &mut Command) {
    request.fields.set(SHARED_FIELD, "true");
}

/// Returns true if the connection must not count for the user of this request. Ask before the request is
/// admitted, and believe it afterwards, because only a proved proxy may send the text of a signature.
pub fn is_shared(request: &Command) -> bool {
    let has = |field| request.fields.get(field).is_some();
    is_forwarded(request) && has(SHARED_FIELD) && has(SIGNED_TEXT_FIELD)
}

/// How old the signature of a gRPC call may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureAge {
    Recent,
    /// The call was accepted earlier, and is still open. Only its password is in doubt.
    Any,
}

/// The request with which a proxy asks whether a signature is right. Every user may send it.
pub fn signature_question(age: SignatureAge) -> Command {
    let fields = (age == SignatureAge::Any).then_some((ANY_AGE_FIELD, "true"));
    Command::raw_request(RequestCode::CheckClientConfig, fields.into_iter().collect())
}

pub(crate) fn signature_age(request: &Command) -> SignatureAge {
    let is_question = request.code == RequestCode::CheckClientConfig as i32;
    let is_any = is_question && request.fields.get(ANY_AGE_FIELD).is_some();
    if is_any { SignatureAge::Any } else { SignatureAge::Recent }
}

/// Marks the answer to a request that access control has refused.
pub fn mark_denied(mut answer: Command) -> Command {
    answer.fields.push(ACCESS_DENIED_FIELD, "true");
    answer
}

/// Returns true if access control has refused the forwarded request.
pub fn is_denied(answer: &Command) -> bool {
    answer.fields.get(ACCESS_DENIED_FIELD).is_some()
}

pub(crate) fn remark(client: SocketAddr, binding: &str) -> String {
    format!("{FORWARDED_FOR_PREFIX}{client}{FORWARDED_BY_SEPARATOR}{binding}")
}

/// Returns true if the remark says that a broker forwards the request. This is not proved yet.
pub fn is_forwarded(request: &Command) -> bool {
    request.remark.as_ref().is_some_and(|remark| remark.starts_with(FORWARDED_FOR_PREFIX))
}

/// Returns the client's address. When a handler gets the request, only a proved address is left.
pub fn client(request: &Command) -> Option<SocketAddr> {
    parts(request)?.0.parse().ok()
}

/// The binding that proves the remark.
pub(crate) fn binding(request: &Command) -> Option<&str> {
    parts(request)?.1
}

/// Keeps only a proved address in the remark.
pub fn settle(request: &mut Command, client: Option<SocketAddr>) {
    let client = client.map(|client| client.to_string()).unwrap_or_default();
    request.remark = Some(format!("{FORWARDED_FOR_PREFIX}{client}").into());
}

fn parts(request: &Command) -> Option<(&str, Option<&str>)> {
    let rest = request.remark.as_ref()?.strip_prefix(FORWARDED_FOR_PREFIX)?;
    Some(match rest.split_once(FORWARDED_BY_SEPARATOR) {
        Some((client, binding)) => (client, Some(binding)),
        None => (rest, None),
    })
}
