//! The [`GrpcRuntime`] of the gRPC endpoint, on the node's [`Runtime`].

use std::sync::Arc;

use skua_grpc::GrpcRuntime;
use skua_node::Runtime;
use skua_protocol::Millis;
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use tokio::sync::Semaphore;

/// Calls that wait for a thread that may wait for the disk.
const QUEUED_BLOCKING_CALLS_MAX: usize = 4_096;

/// The clock, tasks and threads of this process.
pub(crate) struct EndpointRuntime {
    runtime: Runtime,
    threads: Arc<Semaphore>,
    places_for_messages: Arc<Semaphore>,
    /// Each blocking call that waits or runs has a clone.
    waiting: Arc<()>,
}

impl EndpointRuntime {
    pub(crate) fn new(runtime: &Runtime) -> Arc<Self> {
        let count = runtime.system().memory().disk_threads();
        let [threads, places_for_messages] = [count; 2].map(Semaphore::new).map(Arc::new);
        Arc::new(Self {
            runtime: runtime.clone(),
            threads,
            places_for_messages,
            waiting: Arc::default(),
        })
    }
}

impl GrpcRuntime for EndpointRuntime {
    fn now(&self) -> Millis {
        self.runtime.now()
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.runtime.detach(task);
    }

    fn place_for_messages(&self) -> BoxFuture<Box<dyn Send>> {
        let places = self.places_for_messages.clone();
        Box::pin(async move { Box::new(places.acquire_owned().await) as _ })
    }

    fn blocking(
        &self,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
    ) -> BoxFuture<Option<ServiceOutcome>> {
        let (threads, place) = (self.threads.clone(), self.waiting.clone());
        let runtime = self.runtime.clone();
        Box::pin(async move {
            if Arc::strong_count(&place) - 1 > QUEUED_BLOCKING_CALLS_MAX {
                return None;
            }
            let thread = threads.acquire_owned().await.ok()?;
            let work = move |_: &Runtime| {
                let outcome = work();
                drop((thread, place));
                outcome
            };
            runtime.spawn_blocking(work).await.ok()
        })
    }
}
