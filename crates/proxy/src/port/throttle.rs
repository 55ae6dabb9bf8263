//! Slows down gRPC clients that try passwords.

use skua_acl::ThrottleDecision;
use skua_grpc::proto::Code;
use skua_grpc::{AdmittedCall, ConnectionAddrs, Endpoint, GrpcError};
use skua_remoting::wall_clock;
use tokio::time::sleep;

use super::memory::Connection;

/// Checks the signature of a call when its turn comes.
pub(crate) async fn admit(
    endpoint: &Endpoint,
    connection: &Connection,
    ends: ConnectionAddrs,
    call: &http::request::Parts,
) -> Result<AdmittedCall, GrpcError> {
    let ((trials, id), from) = (connection.trials(), ends.remote.ip());
    let is_suspect =
        trials.is_suspect(id, from, || endpoint.user_of(call)) && endpoint.user_of(call).is_some();
    if is_suspect {
        match trials.turn(id, from, 0, wall_clock()) {
            ThrottleDecision::Now => {}
            ThrottleDecision::After(wait) => sleep(wait.time()).await,
            ThrottleDecision::Never => {
                let text = "too many wrong signatures from this address";
                return Err(GrpcError::new(Code::TooManyRequests, text));
            }
        }
    }
    let admitted = endpoint.admit(call, ends).await;
    match &admitted {
        Ok(_) => {
            if is_suspect && let Some(user) = endpoint.user_of(call) {
                trials.passed(id, user);
            }
        }
        Err(_) => {
            if endpoint.user_of(call).is_some() {
                trials.failed(id, from, wall_clock());
            }
        }
    }
    admitted
}
