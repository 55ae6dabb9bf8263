//! A controller: its store, and its part in the group of controllers. The rules are in
//! `skua_controller`.

mod counters;
mod service;

use std::sync::Arc;

use anyhow::Context;
use skua_config::Settings;
use skua_controller::ControllerLog;
use skua_store::{Store, StoreControl, check_start};

use crate::elector::raft::{self, RaftElector, peers};
use crate::peer_auth::PeerAuth;
use crate::runtime::{AcceptedConnection, Runtime, Task, Thread};
pub use counters::{ControllerMetrics, OperationMetrics};
pub use service::ControllerService;

/// A running controller, without its port.
pub struct ControllerNode {
    service: Arc<ControllerService>,
    raft: RaftElector,
    task: Task,
    threads: Vec<Thread>,
}

impl ControllerNode {
    /// Opens the log and joins the other controllers. The caller serves the controller's one port: it
    /// gives requests to [`service`](Self::service), and connections that begin with `SKUA` to
    /// [`acceptor`](Self::acceptor).
    pub async fn start(
        runtime: &Runtime,
        settings: Settings,
        auth: &PeerAuth,
    ) -> anyhow::Result<Self> {
        let mut group =
            peers::for_machine(peers::controller_options(&settings)?, runtime.system())?;
        let mut options = ControllerLog::store_options(&group.root);
        runtime.system().size_store(&mut options);
        let cannot_open = || {
            format!(
                "cannot open {} (controllerStorePath); the other controllers can fill an empty folder",
                group.root.display()
            )
        };
        check_start(&options, &**runtime.disk()).with_context(cannot_open)?;
        if crate::last_run::RunFacts::read(runtime, &options)?.was_killed {
            // A controller syncs before each answer, so the kind of the crash does not matter.
            group.lost_writes = skua_raft::LostWrites::Unacknowledged;
        }
        raft::prepare_store(runtime, &group, &mut options)?;
        let open = |runtime: &Runtime| Store::open(options, runtime.disk().clone(), runtime.now());
        let store =
            StoreControl::new(runtime.spawn_blocking(open).await?.with_context(cannot_open)?);
        ControllerLog::delete_old_files(&store);
        let raft = RaftElector::of_controller(runtime, group, &store, &settings, auth).await?;
        let threads = runtime.spawn_workers(&store)?;
        let service = ControllerService::new(runtime, settings, store, raft.control());
        let task = runtime.spawn(service.clone().run());
        Ok(Self { service, raft, task, threads })
    }

    pub fn service(&self) -> &Arc<ControllerService> {
        &self.service
    }

    /// Takes the connections of other controllers.
    pub fn acceptor(&self) -> impl Fn(AcceptedConnection) + Send + Sync + use<> {
        self.raft.acceptor()
    }

    /// Hands the leadership over, awaits `close_port`, and closes the store.
    pub async fn stop(self, close_port: impl Future<Output = ()>) -> anyhow::Result<()> {
        self.task.abort();
        self.task.join().await;
        // This comes before the connections end, because their end would count as the death of masters.
        self.service.follow();
        self.raft.leave().await;
        close_port.await;
        self.raft.stop().await;
        let closed = self.service.store.close();
        for thread in self.threads {
            thread.join().await;
        }
        closed.context("the controller's store was not closed cleanly")
    }
}
