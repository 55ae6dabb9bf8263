//! State that all connections of one server or client share, and how they are stopped.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use skua_protocol::pushes::PushBudget;
use skua_protocol::quota::{QuotaOwner, QuotaUsage, evict, room};
use skua_protocol::refusals::RefusalRecorder;
use skua_protocol::service::{ConnectionId, Peer, Service};
use skua_protocol::sync::lock;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::blocking::BlockingPool;
use crate::connection_memory::{
    ConnectionPermit, Evictable, Evictor, PLAIN_CONNECTION_BYTES, TLS_CONNECTION_BYTES,
};
use crate::link::{ConnectionHandle, wall_clock};
use crate::proxy_protocol::TrustedProxies;
use crate::tls::ServerTls;
use crate::worker_time::WorkerTime;
use crate::{ProtocolHandoff, RemotingMetrics, ServerOptions, TransportLimits};

/// State that all connections of one server or client share.
pub(crate) struct TransportState {
    pub service: Arc<dyn Service>,
    pub limits: TransportLimits,
    pub metrics: Arc<RemotingMetrics>,
    /// True if connections come from clients. They may begin with a PROXY preamble and with TLS.
    pub is_server: bool,
    /// The client of a proxy for whom long answers [count](crate::ProxiedClient).
    pub proxied_for: Option<QuotaOwner>,
    pub tls: Option<Arc<ServerTls>>,
    pub proxies: TrustedProxies,
    /// Counts what a server sends to its clients without a request.
    pub pushes: Option<Arc<PushBudget>>,
    pub other_protocol: Option<ProtocolHandoff>,
    pub refusals: RefusalRecorder,
    /// True after the first warning about an ignored preamble. There is only one.
    pub preamble_warned: AtomicBool,
    /// Unfinished TLS handshakes.
    pub handshakes: AtomicUsize,
    pub blocking: Arc<BlockingPool>,
    pub reports: Arc<BlockingPool>,
    pub worker_time: WorkerTime,
    stage: AtomicU8,
    links: Mutex<HashMap<ConnectionId, Arc<ConnectionHandle>>>,
    all_gone: Notify,
    started: Instant,
    evictor: Evictor,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd)]
#[repr(u8)]
pub(crate) enum ShutdownStage {
    Running = 0,
    /// Open requests are answered, then connections end.
    Draining = 1,
    /// Connections end at once.
    Closing = 2,
}

impl TransportState {
    pub(crate) fn of_server(service: Arc<dyn Service>, options: ServerOptions) -> Self {
        let ServerOptions { limits, tls, proxies, pushes, other_protocol, refusals } = options;
        let common = Self::of_client(service, limits, None);
        Self {
            is_server: true,
            tls,
            proxies,
            pushes: Some(pushes),
            other_protocol,
            refusals,
            ..common
        }
    }

    pub(crate) fn of_client(
        service: Arc<dyn Service>,
        limits: TransportLimits,
        proxied_for: Option<QuotaOwner>,
    ) -> Self {
        let worker_time = WorkerTime::default();
        let worker_waits = worker_time.waits.clone();
        Self {
            blocking: BlockingPool::new(limits.blocking_threads_max, limits.blocking_waiting_max),
            reports: BlockingPool::for_reports(limits.blocking_waiting_max),
            service,
            limits,
            metrics: Arc::new(RemotingMetrics { worker_waits, ..<_>::default() }),
            is_server: false,
            proxied_for,
            tls: None,
            proxies: TrustedProxies::default(),
            pushes: None,
            other_protocol: None,
            refusals: RefusalRecorder::default(),
            preamble_warned: AtomicBool::new(false),
            handshakes: AtomicUsize::new(0),
            worker_time,
            stage: AtomicU8::new(ShutdownStage::Running as u8),
            links: Mutex::default(),
            all_gone: Notify::new(),
            started: Instant::now(),
            evictor: Evictor::default(),
        }
    }

    /// Milliseconds since the start, plus 1, because 0 stands for "never".
    pub(crate) fn clock(&self) -> u64 {
        1 + self.started.elapsed().as_millis() as u64
    }

    /// Returns the connections to close so that `wanted` of a resource becomes free. `held` returns
    /// how much of it a connection uses, and since when.
    fn evict(
        &self,
        wanted: u64,
        held: impl Fn(&ConnectionHandle) -> Option<(u64, u64)>,
    ) -> Vec<Arc<ConnectionHandle>> {
        let links = self.links();
        let parts = links.values().filter_map(|link| {
            let (amount, since) = held(link)?;
            Some(QuotaUsage { holder: link.holder(), amount, since, id: Arc::clone(link) })
        });
        evict(parts, wanted).into_iter().map(|part| part.id).collect()
    }

    /// Counts a TLS handshake that begins on `link`. At the limit, ends the oldest handshakes of
    /// the client that has most.
    pub(crate) fn begin_handshake(&self, link: &ConnectionHandle) {
        let limit = self.limits.tls_handshakes_max as u64;
        if self.handshakes.fetch_add(1, Relaxed) as u64 >= limit {
            let gone = self.evict(room(limit), |link| {
                let begun = link.handshake.load(Relaxed);
                (begun > 0).then_some((1, begun))
            });
            if let Some(first) = gone.first() {
                let (closed, holder) = (gone.len(), first.holder());
                skua_coverage::warn!(
                    closed,
                    %holder,
                    limit,
                    "connections closed in their TLS handshakes"
                );
            }
            for link in gone {
                self.end_handshake(&link);
                link.close();
            }
        }
        link.handshake.store(self.clock(), Relaxed);
    }

    /// Counts the end of a handshake. Does nothing if `link` has none.
    pub(crate) fn end_handshake(&self, link: &ConnectionHandle) {
        if link.handshake.swap(0, Relaxed) != 0 {
            self.handshakes.fetch_sub(1, Relaxed);
        }
    }

    /// Like [`Evictor::make_room`], for the connections of this port.
    pub(crate) fn make_room(&self, holder: &QuotaOwner) -> bool {
        let open = || self.links().iter().map(|(id, link)| (id.0, link.clone() as _)).collect();
        self.evictor.make_room(holder, open)
    }

    /// Waits at most `drain` for open requests, then closes all connections. Returns how many were
    /// closed before their requests were answered.
    pub(crate) async fn stop(&self, drain: Duration) -> usize {
        self.enter(ShutdownStage::Draining);
        if timeout(drain, self.wait_all_gone()).await.is_ok() {
            return 0;
        }
        let forced = self.links().len();
        self.enter(ShutdownStage::Closing);
        self.wait_all_gone().await;
        forced
    }

    /// Ends all connections without waiting for them.
    pub(crate) fn close(&self) {
        self.enter(ShutdownStage::Closing);
    }

    fn enter(&self, stage: ShutdownStage) {
        // Because of the lock, a new connection either sees the new stage or is woken here.
        let links = self.links();
        self.stage.fetch_max(stage as u8, Relaxed);
        links.values().for_each(|link| link.wake());
    }

    pub(crate) fn stage(&self) -> ShutdownStage {
        match self.stage.load(Relaxed) {
            0 => ShutdownStage::Running,
            1 => ShutdownStage::Draining,
            _ => ShutdownStage::Closing,
        }
    }

    async fn wait_all_gone(&self) {
        loop {
            let gone = self.all_gone.notified();
            if self.links().is_empty() {
                return;
            }
            gone.await;
        }
    }

    fn links(&self) -> MutexGuard<'_, HashMap<ConnectionId, Arc<ConnectionHandle>>> {
        lock(&self.links)
    }
}

/// Keeps a connection in the table of its server or client while its task lives.
pub(crate) struct ConnectionRegistration {
    pub shared: Arc<TransportState>,
    pub link: Arc<ConnectionHandle>,
    /// Set for the connections that clients cause: those of a server, and those of a proxy for its clients.
    pub permit: Option<ConnectionPermit>,
}

impl Evictable for ConnectionHandle {
    fn owner(&self) -> QuotaOwner {
        self.holder()
    }

    fn evict(&self) {
        self.close();
    }

    fn port(&self) -> u16 {
        self.local_addr().port()
    }
}

/// A connection that a proxy has opened for its client.
struct ProxiedConnection {
    link: Arc<ConnectionHandle>,
    client: QuotaOwner,
}

impl Evictable for ProxiedConnection {
    fn owner(&self) -> QuotaOwner {
        self.client.clone()
    }

    fn evict(&self) {
        self.link.close();
    }
}

impl ConnectionRegistration {
    pub(crate) fn new(
        shared: &Arc<TransportState>,
        link: &Arc<ConnectionHandle>,
        has_tls: bool,
    ) -> Self {
        RemotingMetrics::add(&shared.metrics.connections_now, 1);
        shared.links().insert(link.id(), Arc::clone(link));
        let evictable: Option<Arc<dyn Evictable>> = match shared.proxied_for.clone() {
            Some(client) => Some(Arc::new(ProxiedConnection { link: link.clone(), client })),
            None => shared.is_server.then(|| link.clone() as _),
        };
        let bytes = if has_tls { TLS_CONNECTION_BYTES } else { PLAIN_CONNECTION_BYTES };
        let permit = evictable.map(|it| shared.limits.pools.connections.add(it, bytes));
        Self { shared: Arc::clone(shared), link: Arc::clone(link), permit }
    }

    /// Whom the memory of the connection counts for.
    pub(crate) fn holder(&self) -> QuotaOwner {
        self.shared.proxied_for.clone().unwrap_or_else(|| self.link.holder())
    }
}

impl Drop for ConnectionRegistration {
    fn drop(&mut self) {
        // The connection has already ended, unless the runtime was shut down before the task.
        self.link.end("this side is stopping".into());
        self.shared.service.closed(self.link.id(), wall_clock());
        RemotingMetrics::shift(&self.shared.metrics.connections_now, 1, 0);
        let mut links = self.shared.links();
        links.remove(&self.link.id());
        if links.is_empty() {
            self.shared.all_gone.notify_waiters();
        }
    }
}
