//! Registers the broker at its name servers. Each name server has its own task, so that a dead one
//! does not delay the others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use skua_broker::{RecentDeletions, Registration};
use skua_protocol::body::DataVersion;
use skua_protocol::json;
use skua_protocol::request::{
    GetKvConfig, QueryDataVersion, QueryDataVersionResponse, REGISTRATION_MEMORY_FIELD,
    RegisterBrokerResponse, USERS_VERSION_FIELD, UnregisterBroker,
};
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_protocol::{Command, ResponseCode};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::deletion_notices::DeletionNotices;
use crate::name_servers::NameServers;
use crate::parts::NodeParts;
use crate::runtime::{Runtime, Task};

/// The time limit for a name server's answer.
const RPC_TIMEOUT_MS: u64 = 3_000;
/// How long a request that changed topics waits until the name servers know the change.
const REGISTRATION_TIMEOUT: Duration = Duration::from_millis(RPC_TIMEOUT_MS + 500);
/// The pause after a failed registration. It doubles each time, up to the period.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The pause between two probes of a name server.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The time limit of a probe.
const PROBE_TIMEOUT_MS: u64 = 2_000;
/// How often a slave without a master asks for its address. Closed connections cause no more
/// registrations than that either.
const MASTER_LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
/// The most registrations that wait for a slow name server. If there are more, it gets one with
/// everything instead.
const QUEUED_REGISTRATIONS_MAX: usize = 64;
/// The time limit for unregistering when the broker stops.
const UNREGISTER_TIMEOUT_MS: u64 = 1_000;

/// The broker's requests for a registration.
#[derive(Default)]
pub(crate) struct RegistrationRequests {
    asked: AtomicU64,
    /// Notified by each request.
    changed: Notify,
    /// Notified while the broker pauses after a possible loss.
    pub paused: Notify,
    /// See [`BrokerRuntime::is_unregistered`](skua_broker::BrokerRuntime::is_unregistered).
    pub has_failed: AtomicBool,
    /// The number of requests that are finished: every name server has answered or failed.
    done: watch::Sender<u64>,
}

impl RegistrationRequests {
    /// See [`BrokerRuntime::register`](skua_broker::BrokerRuntime::register).
    pub(crate) fn ask(&self, runtime: &Runtime) -> BoxFuture<()> {
        let mine = self.asked.fetch_add(1, Ordering::SeqCst) + 1;
        let (mut done, runtime) = (self.done.subscribe(), runtime.clone());
        self.changed.notify_one();
        Box::pin(async move {
            // After the time limit, or when the broker stops, the caller goes on anyway.
            let _ =
                runtime.timeout(REGISTRATION_TIMEOUT, done.wait_for(|done| *done >= mine)).await;
        })
    }
}

/// One name server.
struct NameServer {
    addr: String,
    /// It may have missed a change, so it gets everything next.
    wants_all: AtomicBool,
    /// The last registration succeeded.
    registered: AtomicBool,
    /// Its memory for the topics of this broker, as it has told last. RocketMQ tells none.
    memory: AtomicU64,
    /// The version of the users that it has got last.
    users_version: AtomicI64,
}

impl NameServer {
    /// Sends a request about the broker's topics, and notes the memory that the answer gives them.
    async fn call(&self, mut request: Command, parts: &NodeParts) -> anyhow::Result<Command> {
        request
            .fields
            .set(REGISTRATION_MEMORY_FIELD, parts.broker.registration_memory().to_string());
        let users_version = parts.broker.users_version();
        request.fields.set(USERS_VERSION_FIELD, users_version.to_string());
        let answer = parts.client.call(&self.addr, request, RPC_TIMEOUT_MS).await?;
        anyhow::ensure!(
            answer.code == ResponseCode::Success as i32,
            "it answered {}: {}",
            answer.code,
            answer.remark.as_deref().unwrap_or("")
        );
        let memory = answer.fields.get(REGISTRATION_MEMORY_FIELD).and_then(|it| it.parse().ok());
        self.memory.store(memory.unwrap_or(u64::MAX), Ordering::Relaxed);
        self.users_version.store(users_version, Ordering::Relaxed);
        Ok(answer)
    }

    /// Sends a new version of the users with the smallest request that has it.
    async fn tell_users_version(&self, parts: &NodeParts) {
        if self.users_version.load(Ordering::Relaxed) == parts.broker.users_version() {
            return;
        }
        let UnregisterBroker { broker_name, broker_addr, cluster_name, broker_id } =
            parts.broker.unregistration();
        let query = QueryDataVersion { broker_name, broker_addr, cluster_name, broker_id };
        let request = Command::request(&query).with_body(json::to_vec(&DataVersion::default()));
        if self.call(request, parts).await.is_err() {
            self.wants_all.store(true, Ordering::Release);
            parts.registrations.changed.notify_one();
        }
    }
}

enum RegistrationScope {
    Changes,
    Everything,
    /// Everything, but only if the name server has another version.
    EverythingIfChanged,
}

struct RegistrationJob {
    /// `None` if no topic has changed.
    registration: Option<Arc<Registration>>,
    content: RegistrationScope,
    /// A master's deletions of topics, if the name server may lack them.
    deletions: Option<RecentDeletions>,
    /// Dropped when the job is done.
    _done: oneshot::Sender<()>,
}

/// The name servers, with the result of the last registration at each.
pub struct RegistrationStatus {
    servers: ArcSwap<Vec<Arc<NameServer>>>,
    is_configured: bool,
    has_registered: AtomicBool,
}

impl RegistrationStatus {
    /// True if a registration has succeeded since the start.
    pub(crate) fn has_registered(&self) -> bool {
        self.has_registered.load(Ordering::Relaxed)
    }

    /// The number of name servers where the broker is registered, and the number of all.
    pub fn counts(&self) -> (usize, usize) {
        let servers = self.servers.load();
        let registered = servers.iter().filter(|server| server.registered.load(Ordering::Relaxed));
        (registered.count(), servers.len())
    }

    fn least_memory(&self) -> u64 {
        let servers = self.servers.load();
        servers.iter().map(|it| it.memory.load(Ordering::Relaxed)).min().unwrap_or(u64::MAX)
    }

    fn addrs(&self) -> Vec<String> {
        self.servers.load().iter().map(|server| server.addr.clone()).collect()
    }

    /// Returns a text if the broker should have name servers and is registered at none.
    pub(crate) fn why_unknown_to_clients(&self) -> Option<String> {
        match self.counts() {
            (0, 0) => self.is_configured.then(|| "no name server was found yet".to_owned()),
            (0, _) => {
                Some(format!("not registered at any name server of {}", self.addrs().join(";")))
            }
            _ => None,
        }
    }
}

/// The task of one name server. It ends when this is dropped.
struct NameServerLink {
    server: Arc<NameServer>,
    jobs: mpsc::Sender<RegistrationJob>,
    _task: Task,
}

/// One [`NameServerLink`] for each name server of the current list.
struct NameServerLinks {
    all: Vec<NameServerLink>,
    list: NameServers,
    reached: Arc<RegistrationStatus>,
    notices: DeletionNotices,
}

impl NameServerLinks {
    fn follow_list(&mut self, parts: &Arc<NodeParts>) {
        let addrs = self.list.now();
        self.all.retain(|link| addrs.contains(&link.server.addr));
        for addr in addrs {
            if self.all.iter().any(|link| link.server.addr == addr) {
                continue;
            }
            let server = Arc::new(NameServer {
                addr,
                wants_all: AtomicBool::new(true),
                registered: AtomicBool::new(false),
                memory: AtomicU64::new(u64::MAX),
                users_version: AtomicI64::new(0),
            });
            let (jobs, queue) = mpsc::channel(QUEUED_REGISTRATIONS_MAX);
            let (reached, notices) = (self.reached.clone(), self.notices.clone());
            let telling = tell(server.clone(), reached, queue, notices, parts.clone());
            self.all.push(NameServerLink { server, jobs, _task: parts.runtime.spawn(telling) });
        }
        let servers = self.all.iter().map(|link| link.server.clone());
        self.reached.servers.store(Arc::new(servers.collect()));
    }

    fn any_wants_all(&self) -> bool {
        self.all.iter().any(|link| link.server.wants_all.load(Ordering::Acquire))
    }
}

/// The tasks that register a broker.
pub(crate) struct Registrar {
    reached: Arc<RegistrationStatus>,
    parts: Arc<NodeParts>,
    task: Task,
}

impl Registrar {
    /// Registers the broker at its name servers: first when `serves` becomes true, then after each
    /// change and every `registerNameServerPeriod`.
    pub(crate) fn start(
        parts: Arc<NodeParts>,
        notices: DeletionNotices,
        mut serves: watch::Receiver<bool>,
    ) -> Self {
        let list = parts.name_servers.clone();
        let reached = Arc::new(RegistrationStatus {
            servers: ArcSwap::default(),
            is_configured: list.is_configured(),
            has_registered: false.into(),
        });
        let mut links =
            NameServerLinks { all: Vec::new(), list, reached: reached.clone(), notices };
        links.follow_list(&parts);
        let rounds = rounds(parts.clone(), links);
        let pauses = count_pauses(parts.clone(), reached.clone());
        let task = parts.runtime.spawn(async move {
            if serves.wait_for(|serves| *serves).await.is_ok() {
                tokio::join!(biased; rounds, pauses);
            }
        });
        Self { reached, parts, task }
    }

    pub(crate) fn reached(&self) -> Arc<RegistrationStatus> {
        self.reached.clone()
    }

    /// Makes no more registrations, so that the name servers keep the present role.
    pub(crate) fn keep_role(&self) {
        self.task.abort();
    }

    /// Ends the tasks and unregisters the broker at every name server.
    pub(crate) async fn stop(self) {
        self.task.abort();
        // The end of this task ends the tasks of the name servers.
        self.task.join().await;
        let farewell = self.parts.broker.unregistration();
        join_all(self.reached.addrs().iter().map(|addr| async {
            if let Err(error) =
                self.parts.client.request(addr, &farewell, UNREGISTER_TIMEOUT_MS).await
            {
                skua_coverage::warn!(%error, "not unregistered");
            }
        }))
        .await;
    }
}

/// Tells a pausing broker in which periods clients could find it and reach it.
async fn count_pauses(parts: Arc<NodeParts>, reached: Arc<RegistrationStatus>) {
    let NodeParts { runtime, broker, registrations, .. } = &*parts;
    loop {
        while !broker.is_paused() {
            registrations.paused.notified().await;
        }
        let (began, servers) = (runtime.instant(), reached.servers.load_full());
        let mut probes = FuturesUnordered::new();
        for server in servers.iter().filter(|it| it.registered.load(Ordering::Relaxed)) {
            probes.push(probe(&server.addr, &parts));
        }
        let mut answers = false;
        while !answers && let Some(answer) = probes.next().await {
            answers = answer;
        }
        runtime.sleep_until(began + PROBE_INTERVAL).await;
        // A process that was frozen has served nobody meanwhile.
        let ms = (runtime.elapsed(began).as_millis() as u64).min(PROBE_TIMEOUT_MS);
        broker.count_pause(ms, answers || !reached.is_configured).await;
    }
}

/// Makes a registration after each change and in every period, and passes it to the tasks of all
/// name servers.
async fn rounds(parts: Arc<NodeParts>, mut links: NameServerLinks) {
    let NodeParts { runtime, broker, registrations: requests, settings, .. } = &*parts;
    let period_ms =
        settings.broker.register_name_server_period.clamp(10_000, 60_000).unsigned_abs();
    let (period, force) = (Duration::from_millis(period_ms.into()), settings.broker.force_register);
    let mut retry = RETRY_DELAY;
    let mut whole_due = runtime.instant();
    let mut last_whole = whole_due;
    let mut announced = None;
    let own_addresses = Arc::<OwnAddresses>::default();
    loop {
        if broker.lacks_master() {
            // A slave learns its master's address from the answer. A master that has lost the end
            // of its log finds its slaves through the name servers, which may have restarted, too.
            whole_due = whole_due.min(last_whole + MASTER_LOOKUP_INTERVAL.min(period));
        }
        let due = if links.any_wants_all() {
            whole_due.min(runtime.instant() + retry)
        } else {
            retry = RETRY_DELAY;
            whole_due
        };
        let timed = tokio::select! {
            biased;
            () = requests.changed.notified() => false,
            () = runtime.sleep_until(due) => true,
            // A name server forgets a broker whose connection ends.
            () = parts.closed.notified() => {
                whole_due = whole_due.min(last_whole + MASTER_LOOKUP_INTERVAL);
                continue;
            }
            () = links.list.changed() => {
                links.follow_list(&parts);
                retry = RETRY_DELAY;
                true
            }
        };
        let number = requests.asked.load(Ordering::SeqCst);
        let missed = links.any_wants_all();
        if timed {
            last_whole = runtime.instant();
            whole_due = last_whole + period;
            retry = (retry * 2).min(period);
        }
        let (own, force) = (broker.clone(), force || broker.has_dead_routes());
        // A registration with everything includes the pending changes, so all name servers get it.
        let encode = move |_: &Runtime| {
            if timed || missed { Some(own.registration()) } else { own.changes() }
        };
        let registration = runtime.spawn_blocking(encode).await.ok().flatten().map(Arc::new);
        if let Some(Registration { header, .. }) = registration.as_deref()
            && broker.authorizer().is_enabled()
        {
            let addrs = [&header.broker_addr].into_iter().chain(&header.external_addr);
            own_addresses.resolve(&parts, addrs.map(ToString::to_string).collect(), timed);
        }
        // After the topics, so that no new topic is registered without the deletion of its old one.
        let before = std::mem::replace(&mut announced, broker.deletions_to_announce());
        let deletions = announced.clone().filter(|_| timed || missed || announced != before);
        let mut waiting = Vec::new();
        for NameServerLink { server, jobs, .. } in &links.all {
            let (done, waits) = oneshot::channel();
            let content = match (timed || missed, timed && !force && !missed) {
                (true, true) => RegistrationScope::EverythingIfChanged,
                (true, false) => RegistrationScope::Everything,
                (false, _) => RegistrationScope::Changes,
            };
            let (registration, deletions) = (registration.clone(), deletions.clone());
            let job = RegistrationJob { registration, content, deletions, _done: done };
            if jobs.try_send(job).is_err() {
                server.wants_all.store(true, Ordering::Release);
            }
            waiting.push(waits);
        }
        let requests = requests.clone();
        runtime.detach(async move {
            join_all(waiting).await;
            requests.done.send_modify(|done| *done = number.max(*done));
        });
    }
}

/// The socket addresses of each registered address. The authorizer needs them, because tools sign their
/// requests for the address that they dial.
#[derive(Default)]
struct OwnAddresses(Mutex<BTreeMap<String, Vec<SocketAddr>>>);

impl OwnAddresses {
    /// Looks up the new ones of `addrs` in the background, or all if `is_due`.
    fn resolve(self: &Arc<Self>, parts: &NodeParts, addrs: Vec<String>, is_due: bool) {
        let mut known = lock(&self.0);
        known.retain(|addr, _| addrs.contains(addr));
        for addr in addrs {
            if !is_due && known.contains_key(&addr) {
                continue;
            }
            known.entry(addr.clone()).or_default();
            let (own, runtime, broker) =
                (self.clone(), parts.runtime.clone(), parts.broker.clone());
            parts.runtime.detach(async move {
                // A failure of DNS must not lock the tools out.
                let Ok(found) = runtime.network().lookup(&addr).await else { return };
                let mut known = lock(&own.0);
                known.entry(addr).and_modify(|old| *old = found);
                let all = known.values().flatten().copied();
                broker.authorizer().set_registered_addresses(all.collect());
            });
        }
    }
}

/// Sends the registrations to one name server, one after the other.
async fn tell(
    server: Arc<NameServer>,
    reached: Arc<RegistrationStatus>,
    mut jobs: mpsc::Receiver<RegistrationJob>,
    notices: DeletionNotices,
    parts: Arc<NodeParts>,
) {
    let mut was_well = None;
    // False while the name server answers probes but refuses registrations, so that the pauses grow.
    let mut may_hurry = true;
    // The deletions that the name server has, unless it has restarted since the last job.
    let mut announced = None;
    loop {
        let job = tokio::select! {
            biased;
            job = jobs.recv() => job,
            answers = probe(&server.addr, &parts), if was_well == Some(false) => {
                if answers && may_hurry {
                    parts.registrations.changed.notify_one();
                }
                may_hurry = !answers;
                continue;
            }
        };
        let Some(job) = job else { return };
        if job.registration.is_none() && was_well == Some(true) {
            server.tell_users_version(&parts).await;
        }
        if job.registration.is_none() && job.deletions.is_none() {
            // This job only waits for the earlier ones, which may contain its change.
            continue;
        }
        if was_well == Some(false) && matches!(job.content, RegistrationScope::Changes) {
            // A success would hide that the name server has missed earlier changes.
            continue;
        }
        // A name server that still knows this broker has not restarted, so it also has its entries.
        let is_whole = !matches!(job.content, RegistrationScope::Changes);
        let may_skip = matches!(job.content, RegistrationScope::EverythingIfChanged);
        let is_known = (may_skip || is_whole && announced.is_some())
            && has_version(&server, &job, &parts).await;
        let has_entries = is_known && announced == job.deletions;
        if is_whole && !has_entries {
            parts.name_servers.resets.send_replace(());
        }
        let announce = async {
            let Some(deletions) = job.deletions.clone() else { return false };
            has_entries || notices.announce(&server.addr, deletions).await
        };
        let register = async {
            if is_known && may_skip { Ok(()) } else { tell_one(&server, &job, &parts).await }
        };
        let (told, is_announced) = tokio::join!(biased; register, announce);
        // A registration of changes can hide a restart, so the next whole one checks the entries.
        announced = job.deletions.clone().filter(|_| is_whole && is_announced && told.is_ok());
        server.wants_all.store(told.is_err(), Ordering::Release);
        let well = told.is_ok();
        may_hurry |= well;
        server.registered.store(well, Ordering::Relaxed);
        parts.broker.set_name_server_memory(reached.least_memory());
        parts.registrations.has_failed.store(reached.counts().0 == 0, Ordering::Relaxed);
        reached.has_registered.fetch_or(well, Ordering::Relaxed);
        if was_well.replace(well) != Some(well) {
            match told {
                Ok(()) => tracing::info!(namesrv = %server.addr, "registered"),
                Err(error) => {
                    skua_coverage::warn!(namesrv = %server.addr, %error, "not registered")
                }
            }
        }
    }
}

/// After a pause, returns true if the name server gives any answer. This costs far less than a
/// registration with all topics.
async fn probe(addr: &str, parts: &NodeParts) -> bool {
    parts.runtime.sleep(PROBE_INTERVAL).await;
    let asked =
        GetKvConfig { namespace: skua_protocol::names::SKUA_NAMESPACE.into(), key: "probe".into() };
    parts.client.call(addr, Command::request(&asked), PROBE_TIMEOUT_MS).await.is_ok()
}

/// Whether the name server has this version of the topics. The question also counts as a heartbeat.
async fn has_version(server: &NameServer, job: &RegistrationJob, parts: &NodeParts) -> bool {
    let Some(Registration { header, version, .. }) = job.registration.as_deref() else {
        return false;
    };
    let query = QueryDataVersion {
        broker_name: header.broker_name.clone(),
        broker_addr: header.broker_addr.clone(),
        cluster_name: header.cluster_name.clone(),
        broker_id: header.broker_id,
    };
    let answer =
        server.call(Command::request(&query).with_body(json::to_vec(version)), parts).await;
    answer.is_ok_and(|it| matches!(it.header(), Ok(QueryDataVersionResponse { changed: false })))
}

async fn tell_one(
    server: &NameServer,
    job: &RegistrationJob,
    parts: &NodeParts,
) -> anyhow::Result<()> {
    let NodeParts { runtime, broker, role, .. } = parts;
    let Some(Registration { header, body, .. }) = job.registration.as_deref() else {
        return Ok(());
    };
    let answer = server.call(Command::request(header).with_body(body.clone()), parts).await?;
    if let Ok(RegisterBrokerResponse { master_addr, ha_server_addr, .. }) = answer.header()
        // A name server with old data may still name this broker as the master.
        && master_addr.as_ref() != Some(&header.broker_addr)
    {
        if header.broker_id != 0 {
            role.master_found(ha_server_addr.as_deref(), master_addr.as_deref());
        } else if master_addr.is_some() {
            role.outdated.notify_one();
        }
    }
    broker.registered(&answer.body, runtime.now());
    Ok(())
}
