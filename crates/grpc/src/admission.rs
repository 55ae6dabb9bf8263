//! Access control before a call: who calls is decided by the headers alone, so that a stranger's body is
//! never read.

use std::net::SocketAddr;
use std::sync::Arc;

use skua_protocol::Millis;
use tonic::codegen::http::HeaderMap;
use tonic::codegen::http::request::Parts;

use crate::bodies::{Reply, write_one};
use crate::client::SignedUser;
use crate::codec::method_at;
use crate::endpoint::{Endpoint, GrpcAuthorizer};
use crate::error::GrpcError;
use crate::memory::{CallMemory, CallMemoryHandle};
use crate::proto::{Code, HeartbeatResponse, SERVICE_NAME};

/// The service that balancers ask without an account.
const HEALTH_SERVICE_NAME: &str = "grpc.health.v1.Health";
/// Bytes of a user, a time and a signature together. Each client keeps them, also if nobody checks them.
const CREDENTIALS_LEN_MAX: usize = 512;

/// The two ends of the connection that a call came by.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionAddrs {
    /// The client's address; behind a proxy the one that the PROXY preamble named.
    pub remote: SocketAddr,
    pub local: SocketAddr,
}

/// The proof that [`Endpoint::admit`] has checked a call. No call is served without it.
#[derive(Debug)]
pub struct AdmittedCall {
    pub(crate) ends: ConnectionAddrs,
    pub(crate) signed: Option<Arc<SignedUser>>,
    pub(crate) memory: CallMemoryHandle,
    /// When the signature was checked; `None` if the call needs none.
    pub(crate) checked_at: Option<Millis>,
}

impl AdmittedCall {
    /// The user whose signature was checked.
    pub fn user(&self) -> Option<&Arc<str>> {
        self.signed.as_ref().map(|signed| &signed.user)
    }

    /// Lets `call` count the memory that the call causes.
    pub fn counted_by(self, call: Arc<dyn CallMemory>) -> Self {
        Self { memory: CallMemoryHandle(Some(call)), ..self }
    }
}

pub(crate) fn service_of(call: &Parts) -> &str {
    let path = call.uri.path().get(1..).unwrap_or_default();
    path.split_once('/').map_or(path, |(service, _)| service)
}

impl Endpoint {
    /// The gate that checks this call.
    fn gate_of(&self, call: &Parts) -> Option<&Arc<dyn GrpcAuthorizer>> {
        self.gate.as_ref().filter(|_| service_of(call) != HEALTH_SERVICE_NAME)
    }

    /// The user whose password [`admit`](Self::admit) checks for this call.
    pub fn user_of<'a>(&self, call: &'a Parts) -> Option<&'a str> {
        self.gate_of(call)?;
        let (user, _) = signer(call.headers.get("authorization")?.to_str().ok()?);
        (!user.is_empty()).then_some(user)
    }

    /// Checks the signature of a call.
    pub async fn admit(
        &self,
        call: &Parts,
        ends: ConnectionAddrs,
    ) -> Result<AdmittedCall, GrpcError> {
        let (mut admitted, mut checked_at) = (None, None);
        if let Some(gate) = self.gate_of(call) {
            admitted = signed(&call.headers)?.map(Arc::new);
            checked_at = Some(self.runtime.now());
            gate.authenticate(admitted.as_ref(), ends.remote).await?;
        }
        Ok(AdmittedCall { ends, signed: admitted, memory: CallMemoryHandle::default(), checked_at })
    }

    /// The answer to a call that is not admitted.
    pub fn refuse(&self, call: &Parts, refusal: GrpcError) -> Reply {
        if service_of(call) != SERVICE_NAME {
            return tonic::Status::unauthenticated(refusal.message).into();
        }
        if let Some(method) = method_at(call.uri.path()) {
            self.calls.count(method, refusal.code as i32, 0);
        }
        // All answers have their status in the same field.
        write_one(&HeartbeatResponse { status: Some(refusal.into()) })
    }
}

fn signed(headers: &HeaderMap) -> Result<Option<SignedUser>, GrpcError> {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let ((user, signature), text) = (signer(header("authorization")), header("x-mq-date-time"));
    let len = user.len() + text.len() + signature.len();
    if len > CREDENTIALS_LEN_MAX {
        let text =
            format!("user, time and signature of {len} bytes: accepted are {CREDENTIALS_LEN_MAX}");
        return Err(GrpcError::new(Code::Unauthorized, text));
    }
    let signed =
        || SignedUser { user: user.into(), text: text.into(), signature: signature.into() };
    Ok((!user.is_empty()).then(signed))
}

/// The user and the signature in `MQv2-HMAC-SHA1 Credential=USER/REGION/SERVICE, SignedHeaders=…,
/// Signature=…`.
fn signer(authorization: &str) -> (&str, &str) {
    let parts = authorization.split_once(' ').map_or("", |(_, parts)| parts);
    let value = |name: &str| {
        let mut pairs = parts.split(',').filter_map(|part| part.trim().split_once('='));
        pairs.find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    };
    (value("Credential").split('/').next().unwrap_or_default(), value("Signature"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signer_is_read_as_clients_write_it() {
        let header =
            "MQv2-HMAC-SHA1 Credential=me//Rocketmq, SignedHeaders=x-mq-date-time, Signature=AB";
        assert_eq!(signer(header), ("me", "AB"));
        assert_eq!([signer(""), signer("Basic x")], [("", ""); 2]);
    }

    #[test]
    fn a_long_signature_is_not_kept() {
        let is_kept = |len: usize| {
            let header = format!("MQv2-HMAC-SHA1 Credential=me, Signature={}", "A".repeat(len));
            let mut headers = HeaderMap::new();
            headers.insert("authorization", header.parse().expect("it is ASCII"));
            signed(&headers).is_ok_and(|signed| signed.is_some())
        };
        assert_eq!([40, CREDENTIALS_LEN_MAX].map(is_kept), [true, false]);
    }
}
