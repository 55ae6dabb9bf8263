//! Slows down gRPC clients that try passwords.

use skua_acl::Turn;
use skua_grpc::proto::Code;
use skua_grpc::{Admitted, Ends, Front, Refusal};
use tokio::time::sleep;

use super::held::Connection;
use crate::clock;

/// Checks the signature of a call when its turn comes.
pub async fn admit<B>(
    front: &Front,
    connection: &Connection,
    ends: Ends,
    call: &hyper::Request<B>,
) -> Result<Admitted, Refusal> {
    let ((trials, id), from) = (connection.trials(), ends.remote.ip());
    let is_suspect =
        trials.is_suspect(id, from, || front.user_of(call)) && front.user_of(call).is_some();
    if is_suspect {
        match trials.turn(id, from, 0, clock::now()) {
            Turn::Now => {}
            Turn::After(wait) => sleep(wait.time()).await,
            Turn::Never => {
                let text = "too many wrong signatures from this address";
                return Err(Refusal::new(Code::TooManyRequests, text));
            }
        }
    }
    let admitted = front.admit(call, ends).await;
    match &admitted {
        Ok(_) => {
            if is_suspect && let Some(user) = front.user_of(call) {
                trials.passed(id, user);
            }
        }
        Err(_) => {
            if front.user_of(call).is_some() {
                trials.failed(id, from, clock::now());
            }
        }
    }
    admitted
}
