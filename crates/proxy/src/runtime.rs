//! The [`GrpcRuntime`] of the gRPC endpoint, on the node's [`Runtime`].

use std::sync::Arc;

use skua_grpc::{GrpcRuntime, LimitedWork};
use skua_node::Runtime;
use skua_protocol::Millis;
use skua_protocol::quota::{FairQuota, QuotaOwner};
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_remoting::FairSemaphore;

/// Calls that wait for a thread that may wait for the disk.
const QUEUED_BLOCKING_CALLS_MAX: u64 = 4_096;
/// Long bodies that are opened at a time. The threads for this also read the disk.
const CONCURRENT_DECOMPRESSIONS_MAX: usize = 4;

/// The clock, tasks and threads of this process.
pub(crate) struct EndpointRuntime {
    runtime: Runtime,
    threads: FairSemaphore,
    reads: FairSemaphore,
    decompressions: FairSemaphore,
    /// Counts the blocking calls that wait or run.
    blocking_calls: FairQuota,
}

impl EndpointRuntime {
    pub(crate) fn new(runtime: &Runtime) -> Arc<Self> {
        // One user may have all permits but one.
        let semaphore = |permits: usize| FairSemaphore::new(permits, (permits - 1).max(1));
        let disk_threads = runtime.system().memory().disk_threads();
        Arc::new(Self {
            runtime: runtime.clone(),
            threads: semaphore(disk_threads),
            reads: semaphore(disk_threads),
            decompressions: semaphore(CONCURRENT_DECOMPRESSIONS_MAX),
            blocking_calls: FairQuota::default(),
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

    fn permit(&self, work: LimitedWork, owner: QuotaOwner) -> BoxFuture<Box<dyn Send>> {
        let permit = match work {
            LimitedWork::Read => self.reads.acquire(owner),
            LimitedWork::Decompression => self.decompressions.acquire(owner),
        };
        Box::pin(async move { Box::new(permit.await) as _ })
    }

    fn blocking(
        &self,
        owner: QuotaOwner,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
    ) -> BoxFuture<Option<ServiceOutcome>> {
        if !self.blocking_calls.has_room(QUEUED_BLOCKING_CALLS_MAX, &owner, 1) {
            return Box::pin(std::future::ready(None));
        }
        let counted = self.blocking_calls.take(owner.clone(), 1);
        let (thread, runtime) = (self.threads.acquire(owner), self.runtime.clone());
        Box::pin(async move {
            let thread = thread.await;
            let work = move |_: &Runtime| {
                let outcome = work();
                drop((thread, counted));
                outcome
            };
            runtime.spawn_blocking(work).await.ok()
        })
    }
}
