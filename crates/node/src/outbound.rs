//! Implements what the broker needs from its process ([`BrokerRuntime`]).

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::select_ok;
use futures_util::task::AtomicWaker;
use skua_broker::{BrokerRuntime, RoleRequest, RpcError, ScheduledTaskKind, SlaveProgress};
use skua_config::Settings;
use skua_ha::{ReplicaProgress, ReplicaStatus, Replicas};
use skua_protocol::body::{Epoch, RaftStatus, RouteData};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::BoxFuture;
use skua_protocol::tolerated::AccessReport;
use skua_protocol::{Command, Millis, PhysicalOffset, ResponseCode};
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::elector::ElectorReplication;
use crate::elector::raft::{self, PeerNetwork};
use crate::forwarder::Forwarder;
use crate::registration::RegistrationRequests;
use crate::repair_peers::RepairPeers;
use crate::replica_set::ReplicaSet;
use crate::replication::EpochLog;
use crate::role::BROKER_STOPPING_ERROR;
use crate::role_requests::RoleCall;
use crate::routes::RouteCache;
use crate::runtime::{RpcClient, Runtime};

/// The time limit of a call to all replicas. Clients wait for 3 seconds by default.
const REPLICA_CALL_TIMEOUT_MS: u64 = 2_000;
/// The bytes of all such calls on their way, and of one call without its body. Further calls fail.
pub(crate) const REPLICA_CALL_BYTES_MAX: usize = 32 << 20;
const REPLICA_CALL_OVERHEAD_BYTES: usize = 32 << 10;

/// The services that the process gives to the broker: calls to other servers, registrations, timed
/// work and the configuration file.
pub(crate) struct OutboundCalls {
    pub runtime: Runtime,
    pub registrations: Arc<RegistrationRequests>,
    /// Wakes the thread of each kind of timed work.
    pub timed_work: [AtomicWaker; ScheduledTaskKind::ALL.len()],
    pub ends_timed_work: AtomicBool,
    pub routes: Arc<RouteCache>,
    pub peers: Arc<RepairPeers>,
    /// See [`REPLICA_CALL_BYTES_MAX`].
    pub replica_call_bytes: Arc<Semaphore>,
    pub client: RpcClient,
    pub replicas: Arc<Replicas>,
    pub replication: Arc<dyn ElectorReplication>,
    pub role_requests: mpsc::Sender<RoleCall>,
    /// The connections to the other members of a Raft group.
    pub group: Option<Arc<PeerNetwork>>,
    /// Calls only brokers of this replica set or Raft group.
    pub to_replicas: RpcClient,
    pub forwarder: Forwarder,
    /// `None` in a Raft group.
    pub replica_set: Option<Arc<ReplicaSet>>,
    /// Set in controller mode.
    pub epoch_log: Option<Arc<EpochLog>>,
}

fn call(
    client: &RpcClient,
    addr: &str,
    request: Command,
    timeout_ms: u64,
) -> BoxFuture<Result<Command, RpcError>> {
    let (client, addr) = (client.clone(), addr.to_owned());
    Box::pin(async move {
        client.call(&addr, request, timeout_ms).await.map_err(|error| match error {
            _ if error.is_not_sent() => RpcError::NotSent(error.to_string()),
            _ => RpcError::NoAnswer(error.to_string()),
        })
    })
}

impl BrokerRuntime for OutboundCalls {
    fn now(&self) -> Millis {
        self.runtime.now()
    }

    fn monotonic(&self, _: Millis) -> Millis {
        self.runtime.monotonic()
    }

    fn memory(&self) -> MemoryBudget {
        self.runtime.system().memory()
    }

    fn report_tls(&self, report: &mut AccessReport) {
        self.runtime.system().report_tls(report);
    }

    fn logged_errors(&self) -> Vec<skua_protocol::body::LoggedError> {
        self.runtime.system().logged_errors()
    }

    fn certificate_end(&self) -> Option<Millis> {
        self.runtime.system().certificate_end()
    }

    fn local_text(&self, at: Millis) -> String {
        self.runtime.system().local_text(at)
    }

    fn slaves(&self, end: PhysicalOffset) -> (Vec<SlaveProgress>, Vec<(IpAddr, String)>) {
        let slave = |ReplicaStatus { addr, in_sync, progress, .. }| {
            let ReplicaProgress { acked, reported, sent, lag_ms, bytes_per_second, .. } = progress;
            SlaveProgress { addr, in_sync, acked, reported, sent, lag_ms, bytes_per_second }
        };
        (self.replicas.views(end.0).into_iter().map(slave).collect(), self.replicas.diverged())
    }

    fn slaves_needed(&self, settings: &Settings) -> usize {
        self.replication.slaves_needed(settings)
    }

    fn epochs(&self) -> Option<Vec<Epoch>> {
        let epochs = self.epoch_log.as_ref()?.epochs();
        let entries = epochs.with_ends(i64::MAX as u64).map(|(entry, end)| Epoch {
            epoch: entry.epoch,
            start_offset: entry.start as i64,
            end_offset: end as i64,
        });
        Some(entries.collect())
    }

    fn ask_controller(&self) {
        if let Some(log) = self.epoch_log.as_ref() {
            log.ask_controller.notify_one();
        }
    }

    fn register(&self) -> BoxFuture<()> {
        self.registrations.ask(&self.runtime)
    }

    fn is_unregistered(&self) -> bool {
        self.registrations.has_failed.load(Ordering::Relaxed)
    }

    fn route(&self, topic: &str) -> BoxFuture<Option<RouteData>> {
        let (routes, topic) = (self.routes.clone(), topic.to_owned());
        Box::pin(async move { routes.of(&topic).await.map(|route| RouteData::clone(&route)) })
    }

    fn wake(&self, work: ScheduledTaskKind, _at: Millis) {
        self.timed_work[work as usize].wake();
    }

    fn call(
        &self,
        addr: &str,
        request: Command,
        timeout_ms: u64,
    ) -> BoxFuture<Result<Command, RpcError>> {
        call(&self.to_replicas, addr, request.compacted(), timeout_ms)
    }

    fn forward(
        &self,
        master: &str,
        owner: &QuotaOwner,
        mut request: Command,
        timeout_ms: u64,
    ) -> BoxFuture<Result<Command, RpcError>> {
        match self.forwarder.admit(master, owner, &mut request) {
            Some(client) => call(&client, master, request, timeout_ms),
            None => {
                let cause = format!("too many bytes of {owner} wait for {master}");
                Box::pin(std::future::ready(Err(RpcError::NotSent(cause))))
            }
        }
    }

    fn detach(&self, work: BoxFuture<()>) {
        self.runtime.detach(work);
    }

    fn call_replicas(&self, request: Command) -> BoxFuture<bool> {
        let addrs = self.peers.addresses();
        let bytes = u32::try_from(request.body.len() + REPLICA_CALL_OVERHEAD_BYTES).ok();
        let permit = bytes
            .and_then(|bytes| self.replica_call_bytes.clone().try_acquire_many_owned(bytes).ok());
        if addrs.is_empty() || permit.is_none() {
            return Box::pin(std::future::ready(false));
        }
        let calls = select_ok(addrs.iter().map(|addr| {
            let answer = self.call(addr, request.clone(), REPLICA_CALL_TIMEOUT_MS);
            Box::pin(async {
                answer.await.ok().filter(|it| it.code == ResponseCode::Success as i32).ok_or(())
            })
        }));
        let done = self.runtime.run_to_end(async move {
            let _permit = permit;
            calls.await.is_ok()
        });
        Box::pin(async { done.await.unwrap_or(false) })
    }

    fn call_other(
        &self,
        addr: &str,
        request: Command,
        timeout_ms: u64,
    ) -> BoxFuture<Result<Command, RpcError>> {
        call(&self.client, addr, request.compacted(), timeout_ms)
    }

    fn origin(&self) -> Option<String> {
        match &self.group {
            Some(group) => Some(group.origin()),
            None => Some(self.replica_set.as_ref()?.id()?.to_string()),
        }
    }

    fn change_roles(&self, request: RoleRequest) -> BoxFuture<Result<Command, String>> {
        let (sender, (reply, answer)) = (self.role_requests.clone(), oneshot::channel());
        Box::pin(async move {
            sender.send((request, reply)).await.map_err(|_| BROKER_STOPPING_ERROR)?;
            answer.await.map_err(|_| BROKER_STOPPING_ERROR)?
        })
    }

    fn group_status(&self) -> Option<RaftStatus> {
        Some(raft::describe(&self.group.as_ref()?.status()))
    }

    fn has_replica_at(&self, host: IpAddr) -> bool {
        self.replicas.has_slave_at(host)
            || self.group.as_ref().is_some_and(|group| group.has_guest_at(host))
    }

    fn save_settings(&self, settings: &Settings) -> io::Result<()> {
        self.runtime.system().save_settings(settings)
    }
}
