//! The clock and the threads that the process lends to this crate.

use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode};

/// The runtime around the endpoint, which has no clock and starts nothing itself.
pub trait GrpcRuntime: Send + Sync + 'static {
    fn now(&self) -> Millis;
    fn spawn(&self, task: BoxFuture<()>);
    /// Runs work that may wait for the disk. `None` if too much of it waits already.
    fn blocking(
        &self,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
    ) -> BoxFuture<Option<ServiceOutcome>>;
    /// Waits for one of the few places for messages that are read before their call can count them.
    /// The place is free again when the result is dropped.
    fn place_for_messages(&self) -> BoxFuture<Box<dyn Send>> {
        Box::pin(std::future::ready(Box::new(()) as _))
    }
}

/// Waits for the answer to a request.
pub(crate) async fn finish(runtime: &dyn GrpcRuntime, mut outcome: ServiceOutcome) -> Command {
    loop {
        outcome = match outcome {
            ServiceOutcome::Reply(answer) => return answer,
            ServiceOutcome::Later(answer) => return answer.await,
            ServiceOutcome::Blocking(work) => match runtime.blocking(work).await {
                Some(outcome) => outcome,
                None => return too_busy(),
            },
        }
    }
}

pub(crate) fn too_busy() -> Command {
    Command::error(ResponseCode::SystemBusy, "too many requests wait for the disk")
}
