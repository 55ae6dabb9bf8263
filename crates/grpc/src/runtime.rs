//! The clock and the threads that the process lends to this crate.

use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::{BoxFuture, Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode};

/// The runtime around the endpoint, which has no clock and starts nothing itself.
pub trait GrpcRuntime: Send + Sync + 'static {
    fn now(&self) -> Millis;
    fn spawn(&self, task: BoxFuture<()>);
    /// Runs work that may wait for the disk. `None` if `owner` has too much of it waiting already.
    fn blocking(
        &self,
        owner: QuotaOwner,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
    ) -> BoxFuture<Option<ServiceOutcome>>;
    /// Waits for one of the few permits for this work. It is free again when the result is dropped.
    fn permit(&self, _work: LimitedWork, _owner: QuotaOwner) -> BoxFuture<Box<dyn Send>> {
        Box::pin(std::future::ready(Box::new(()) as _))
    }
}

/// Work that needs memory before its call can count it.
#[derive(Clone, Copy, Debug)]
pub enum LimitedWork {
    /// A pop that reads the disk.
    Read,
    /// The decompression and the hash of a long body.
    Decompression,
}

/// Waits for the answer to a request of `peer`.
pub(crate) async fn finish(
    runtime: &dyn GrpcRuntime,
    peer: &dyn Peer,
    mut outcome: ServiceOutcome,
) -> Command {
    loop {
        outcome = match outcome {
            ServiceOutcome::Reply(answer) => return answer,
            ServiceOutcome::Later(answer) => return answer.await,
            ServiceOutcome::Blocking(work) => match runtime.blocking(peer.holder(), work).await {
                Some(outcome) => outcome,
                None => return too_busy(),
            },
        }
    }
}

pub(crate) fn too_busy() -> Command {
    Command::error(ResponseCode::SystemBusy, "too many requests wait for the disk")
}
