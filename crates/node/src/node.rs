//! Starts and stops a broker with its store, its timed work, its elector and its registrations.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use skua_broker::{Broker, BrokerOptions, ReplicaSetOptions, ScheduledTaskKind};
use skua_config::{BrokerRole, Settings};
use skua_ha::Replicas;
use skua_protocol::Millis;
use skua_raft::{LostWrites, RaftOptions};
use skua_remoting::ServerCheck;
use skua_store::{StoreControl, WorkerStep, check_start, check_tables};
use tokio::sync::{Notify, mpsc, watch};

use crate::acting::ActingMasterTasks;
use crate::deletion_notices::DeletionNotices;
use crate::elector;
use crate::elector::controller::ControllerElector;
use crate::elector::raft::{self, RaftAdmin, RaftElector, peers};
use crate::forwarder::Forwarder;
use crate::java_slaves::JavaSlaves;
use crate::last_run::{LastRun, RunFacts, Verdict};
use crate::name_servers::NameServers;
use crate::outbound::OutboundCalls;
use crate::parts::NodeParts;
use crate::peer_auth::PeerAuth;
use crate::readiness::Readiness;
use crate::refill::{self, StoreRequests};
use crate::registration::{Registrar, RegistrationStatus};
use crate::repair_peers::{LocalBroker, RepairPeers};
use crate::replica_set::ReplicaSet;
use crate::replication::from_slaves::{SLAVE_CONNECT_TIMEOUT_MS, SlaveDiscovery, SlaveFacts};
use crate::replication::pair_epoch::{OtherMaster, PeerEpochs};
use crate::replication::{EpochLog, Replication};
use crate::role::{Promotion, RoleChanger};
use crate::role_requests;
use crate::routes::RouteCache;
use crate::runtime::{RpcOptions, Runtime, Task, Thread};
use crate::start_plan::{
    ConfiguredRole, EpochClaim, FirstStep, Mandate, StartFacts, StartPlan, StorePlan,
};
use crate::switch::MasterSwitch;
use crate::text::host_and_port;
use crate::tiered::{self, UploadTask};

/// Longest sleep of timed work, so that a clock that goes back delays it by no more than this.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The smallest jump of the wall clock that the log names.
const CLOCK_JUMP_MS_MIN: i64 = 1000;

pub struct NodeOptions {
    pub settings: Settings,
    /// The address in message ids.
    pub store_host: SocketAddr,
    /// The address that name servers give to clients, as `host:port`.
    pub address: String,
    /// False for a broker that only a tool reads. It has no port for slaves, and follows no master.
    pub replicates: bool,
}

/// What the ports for clients need.
pub struct ServingContext<'a> {
    pub settings: &'a Arc<Settings>,
    pub broker: &'a Arc<Broker>,
    pub java_slaves: &'a Arc<JavaSlaves>,
    /// Each connection to the master must pass this check.
    pub leader_check: Option<Arc<dyn ServerCheck>>,
}

/// A running broker, without its ports for clients.
pub struct BrokerNode {
    broker: Arc<Broker>,
    store: StoreControl,
    role: Arc<RoleChanger>,
    outbound: Arc<OutboundCalls>,
    registrar: Registrar,
    acting: Option<ActingMasterTasks>,
    replication: Option<Replication>,
    raft: Option<RaftElector>,
    member: Option<ControllerElector>,
    copying: Option<UploadTask>,
    /// The scrub of the log, and the notices of deletions.
    tasks: Vec<Task>,
    /// `None` in a Raft group.
    switch: Option<Arc<MasterSwitch>>,
    _role_requests: Task,
    threads: Vec<Thread>,
}

impl BrokerNode {
    /// Opens the store, which may include recovery, calls `open_ports`, and starts to register.
    ///
    /// If the error is [`RestartRequired`](raft::RestartRequired), the caller starts the process again.
    pub async fn start<Ports>(
        runtime: &Runtime,
        NodeOptions { mut settings, store_host, address, replicates }: NodeOptions,
        open_ports: impl AsyncFnOnce(ServingContext<'_>) -> anyhow::Result<Ports>,
    ) -> anyhow::Result<(Self, Ports)> {
        let auth = PeerAuth::of(&settings)?;
        let cluster_keys =
            settings.cluster_key_file().map(|path| runtime.system().cluster_keys(path));
        let cluster_keys = cluster_keys.transpose()?.unwrap_or_default();
        let group = peers::group_options(&settings)?;
        let mut group =
            group.map(|group| peers::for_machine(group, runtime.system())).transpose()?;
        if let Some(group) = &group {
            // Java: the broker id of a follower is its member number plus one.
            settings.broker.broker_id = i64::try_from(group.id.0).unwrap_or(1);
        }
        let settings = Arc::new(settings);
        let opened = open_store(runtime, &settings, group.as_mut(), &address).await?;
        let facts = opened.read_facts().await;
        let plan = StartPlan::of(&facts);
        plan.log(settings.store.store_path_root_dir.as_ref());

        // The rest builds the parts of the node, and carries the plan out.
        let OpenedStore { control, copies, closed, slaves, .. } = opened;
        let (store, local, client) = (control.shared(), slaves.own.clone(), slaves.client.clone());
        let (root, name_servers, replica_set) =
            (local.root(), &local.name_servers, &local.replica_set);
        // Otherwise the next start would take this one for a crash.
        let close = |_: &anyhow::Error| {
            if !store.recovered().was_killed {
                let _ = store.close();
            }
        };
        let tiered = tiered::open(runtime, &settings, &store, &address).await.inspect_err(close)?;

        let withheld = store.restore_high_watermark(plan.has_all_writes)?;
        if let Some(from) =
            withheld.filter(|_| settings.store.broker_role == BrokerRole::SyncMaster)
        {
            skua_coverage::info!(
                from = from.0,
                to = store.appended().0,
                "consumers get this part of the commit log only when a slave has it"
            );
        }
        let last_run =
            Arc::new(LastRun::new(runtime, &settings, facts.run.page_cache, plan.verdict));
        // A member of a group first repairs its own files after a loss. The word `restored` stays until the
        // promotion, because that can be refused.
        let is_restored =
            plan.mandate == Some(Mandate::Promoted) && plan.verdict == Verdict::MayHaveLost;
        if !is_restored && (!facts.has_raft_state || plan.has_all_writes) {
            last_run.record();
        }

        let lacks = plan.missing_log();
        // An empty master may still get its log from a slave. Its promotion is checked after that.
        if let Some(tiered) = &tiered
            && (plan.first_step == FirstStep::Lead || lacks.is_some() && !facts.is_log_empty)
        {
            tiered::check_folder(tiered, &settings).inspect_err(close)?;
        }
        if lacks.is_some() {
            control.become_replica();
            store.set_timer_delivers(false);
        }
        let net = group
            .as_ref()
            .map(|group| raft::PeerNetwork::new(runtime, group, address.clone(), &auth));
        let leader_check = match &net {
            Some(net) => raft::leader_check(runtime, net, &auth),
            None => replica_set.as_ref().and_then(|set| set.check(&store, &auth)),
        };
        let checked = RpcOptions { check: leader_check.clone(), ..RpcOptions::default() };
        let to_replicas = runtime.client_with(checked.clone());
        let (role_requests, requests) = mpsc::channel(role_requests::QUEUED_REQUESTS_MAX);
        let epoch_log =
            store.is_controlled().then(|| EpochLog::open(runtime, control.clone(), &settings));
        let epoch_log = epoch_log.transpose()?;
        let replicas =
            Replicas::new(u64::try_from(settings.store.ha_max_gap_not_in_sync).unwrap_or(0));
        let outbound = Arc::new(OutboundCalls {
            runtime: runtime.clone(),
            registrations: Arc::default(),
            timed_work: Default::default(),
            ends_timed_work: false.into(),
            routes: RouteCache::new(runtime.clone(), client.clone(), name_servers.clone()),
            peers: copies.clone(),
            replica_call_bytes: Arc::new(tokio::sync::Semaphore::new(
                crate::outbound::REPLICA_CALL_BYTES_MAX,
            )),
            client: client.clone(),
            replicas: replicas.clone(),
            replication: elector::replication(control.clone(), replicas.clone(), epoch_log.clone()),
            role_requests,
            group: net.clone(),
            forwarder: Forwarder::new(runtime.clone(), checked, to_replicas.clone()),
            to_replicas,
            replica_set: replica_set.clone(),
            epoch_log: epoch_log.clone(),
        });
        let options = BrokerOptions {
            settings: settings.clone(),
            store: store.clone(),
            tiered: tiered.clone(),
            runtime: outbound.clone(),
            replica_set: ReplicaSetOptions::of(&settings),
            cluster_keys,
            takes_files: plan.tables_from_files,
            replication: outbound.replication.clone(),
            address: store_host,
            broker_addr: address.clone(),
            ha_address: host_and_port(&settings.broker.broker_ip2, settings.store.ha_listen_port),
            process_id: runtime.system().process_id() as u16,
            salt: runtime.now().0 as u32,
        };
        let broker = Broker::new(options, runtime.now())?;
        auth.record_refusals_in(broker.clone().refusal_recorder());
        if plan.first_step == FirstStep::FoundGroup && !broker.has_tables_from_log() {
            // The other members copy only the log, and each of them may be the first leader.
            control.open_appends();
            broker.log_tables_of_files(last_run.succession(), runtime.now())?;
            control.close_appends();
        }
        let (own, is_logged) = (broker.logged_epoch(), broker.has_tables_from_log());
        let claim = plan.mandate.map(|mandate| EpochClaim { mandate, own, is_logged });
        let epoch = match claim.map_or(Ok(None), |it| it.decide(facts.epochs, runtime.now())) {
            Ok(epoch) => epoch,
            Err(other) => {
                if other == OtherMaster::IsLater {
                    last_run.set(Verdict::Replaced);
                }
                return Err(other.refusal(root)).inspect_err(close);
            }
        };
        let role = RoleChanger::new(
            runtime.clone(),
            broker.clone(),
            store.clone(),
            &settings,
            replica_set.clone(),
            last_run,
            tiered.clone(),
        );
        if plan.first_step == FirstStep::Lead {
            let promotion = Promotion {
                epoch,
                succession: role.last_run.succession(),
                slaves_come_ms: plan.awaits_slaves.then_some(SLAVE_CONNECT_TIMEOUT_MS),
            };
            drop(role.promote(promotion, || Ok(())).await?);
        }
        if facts.was_used_by_other && !plan.tables_from_files {
            store.sign()?;
        }
        if facts.asks_for_files {
            runtime.disk().remove(&use_files_marker(root))?;
        }
        if lacks.is_some() || epoch_log.is_some() {
            // Requests wait for a short time, until the broker has its role.
            broker.forward_to_master();
        }
        broker.set_filling(plan.first_step == FirstStep::Follow && facts.is_log_empty);
        broker.follow_store();

        let raft = match group.zip(net) {
            Some((group, net)) => {
                match RaftElector::start(runtime, group, &role, &control, &settings, net).await {
                    Ok(raft) => Some(raft),
                    Err(error) => {
                        return Err(
                            raft::replace_if_broken(runtime, error, &settings, &copies).await
                        );
                    }
                }
            }
            None => None,
        };
        let mut tasks = vec![
            runtime.spawn(copies.clone().note_masters(broker.clone())),
            runtime.spawn(copies.clone().scrub(
                broker.clone(),
                store.clone(),
                raft.as_ref().map(RaftElector::control),
            )),
        ];
        let mut threads = runtime.spawn_workers(&store)?;
        for work in ScheduledTaskKind::ALL {
            let step = timed_work(work, &role, outbound.clone());
            threads.push(runtime.spawn_thread(work.thread_name(), step)?);
        }

        let copying = tiered.map(|tiered| UploadTask::start(runtime, tiered, &broker));

        let parts = Arc::new(NodeParts {
            runtime: runtime.clone(),
            settings: settings.clone(),
            broker: broker.clone(),
            store: store.clone(),
            role: role.clone(),
            client,
            closed,
            name_servers: name_servers.clone(),
            registrations: outbound.registrations.clone(),
            auth,
            replicas,
            peers: copies,
            slaves,
            java_slaves: Arc::default(),
            serves: watch::Sender::new(raft.is_some()),
        });
        let notices = DeletionNotices::new(parts.clone());
        if lacks.is_none() {
            // Before the ports open, because topics may have been deleted while this broker was down.
            notices.ask().await;
        }
        tasks.push(runtime.spawn(notices.clone().poll_forever()));

        let serving = ServingContext {
            settings: &settings,
            broker: &broker,
            java_slaves: &parts.java_slaves,
            leader_check,
        };
        let ports = open_ports(serving).await?;

        let (mut replication, mut member, mut switch) = (None, None, None);
        if let Some(set) = replica_set.as_ref().filter(|_| replicates) {
            replication =
                Some(Replication::start(&parts, set, epoch_log.clone(), lacks.zip(claim))?);
            if let Some(log) = epoch_log {
                member = Some(ControllerElector::start(parts.clone(), set.clone(), log, address)?);
            }
            let elections = member.as_ref().map(ControllerElector::elections);
            switch = Some(MasterSwitch::new(parts.clone(), elections));
        }
        let admin = raft.as_ref().map(RaftElector::control);
        let serving =
            role_requests::serve(runtime.clone(), requests, role.clone(), switch.clone(), admin);
        let mut online = parts.serves.subscribe();
        let acting = ActingMasterTasks::start(&parts, &mut online);
        let registrar = Registrar::start(parts, notices, online);
        let node = Self {
            broker,
            store: control,
            role,
            outbound,
            registrar,
            acting,
            replication,
            raft,
            member,
            copying,
            tasks,
            switch,
            _role_requests: runtime.spawn(serving),
            threads,
        };
        Ok((node, ports))
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    pub fn store(&self) -> &StoreControl {
        &self.store
    }

    pub fn registered_at(&self) -> Arc<RegistrationStatus> {
        self.registrar.reached()
    }

    pub fn readiness(&self) -> Readiness {
        Readiness {
            role: self.role.clone(),
            registered_at: self.registered_at(),
            group: self.group(),
        }
    }

    /// The Raft group, if the broker is a member of one.
    pub fn group(&self) -> Option<Arc<RaftAdmin>> {
        self.raft.as_ref().map(RaftElector::control)
    }

    /// Returns when the process must restart, because the store must be replaced or truncated. A replaced
    /// master or a fenced broker also restarts, and that start fails with the reason.
    pub async fn wants_restart(&self) {
        let of_store = async {
            match (&self.replication, &self.raft) {
                (Some(replication), _) => replication.wants_restart().await,
                (None, Some(raft)) => raft.wants_restart().await,
                (None, None) => std::future::pending().await,
            }
        };
        match &self.copying {
            Some(copying) => {
                tokio::select! { biased; () = of_store => {}, () = copying.fenced() => {} }
            }
            None => of_store.await,
        }
        // The broker is back at once, and copies nothing until then.
        self.role.skip_late_requests();
    }

    /// Gives the role of master to another broker, if the role is elected.
    async fn hand_over(&self) {
        if let Some(raft) = &self.raft {
            raft.leave().await;
        }
        if let Some(member) = &self.member {
            // Routes would have no master if this broker registered as a slave before its successor.
            self.registrar.keep_role();
            member.leave().await;
        }
    }

    /// Hands the role over, forwards until clients have moved, unregisters, awaits `close_ports`, saves
    /// every table, flushes the store and removes its abort file. Fails after all that if this broker was
    /// the master, and its object store lacks the end of the log.
    pub async fn stop(self, close_ports: impl Future<Output = ()>) -> anyhow::Result<()> {
        let runtime = &self.outbound.runtime;
        if let Some(switch) = &self.switch {
            switch.stop().await;
        }
        let was_master = self.broker.is_master();
        self.hand_over().await;
        if !self.broker.is_master() {
            self.role.forward_late_requests().await;
            // This broker may have been elected again meanwhile.
            self.hand_over().await;
        }
        drop(self.member);
        if let Some(acting) = self.acting {
            acting.stop().await;
        }
        self.registrar.stop().await;
        drop(self.tasks);
        // Answer parked pulls now, because they would delay the stop.
        self.broker.shutdown(runtime.now());
        close_ports.await;
        self.outbound.ends_timed_work.store(true, Ordering::SeqCst);
        self.outbound.timed_work.iter().for_each(|thread| thread.wake());
        drop(self.replication);
        // Save again, because some requests came meanwhile.
        self.broker.shutdown(runtime.now());
        // A successor may be stopping, too, so it cannot be trusted to copy the rest of the log.
        let was_last_master = was_master || self.broker.is_master() || self.role.lacks_successor();
        let copied = match self.copying.filter(|_| was_last_master) {
            Some(copying) => copying.finish(runtime, &self.store).await,
            None => Ok(()),
        };
        if let Some(raft) = self.raft {
            raft.stop().await;
        }
        let closed = self.store.close();
        for thread in self.threads {
            thread.join().await;
        }
        closed.context("the store was not closed cleanly")?;
        copied?;
        tracing::info!("stopped");
        Ok(())
    }
}

struct OpenedStore {
    control: StoreControl,
    copies: Arc<RepairPeers>,
    /// Notified when a connection of the client in `slaves` ends.
    closed: Arc<Notify>,
    slaves: SlaveDiscovery,
    has_raft_state: bool,
    run: RunFacts,
}

impl OpenedStore {
    async fn read_facts(&self) -> StartFacts {
        let (store, local) = (&self.control, &self.slaves.own);
        let role = ConfiguredRole::of(&local.settings);
        let (mut slaves, mut epochs) = (SlaveFacts::default(), PeerEpochs::default());
        if let Some(set) = local.replica_set.as_ref().filter(|_| role == ConfiguredRole::Master) {
            let noted = self.copies.count();
            // A copy can be older than the first slave.
            let verdict = self.run.judge().verdict;
            let may_have_slaves =
                noted.is_some() || self.run.is_copy() || verdict == Verdict::Copied;
            let was_in_pair = may_have_slaves || verdict == Verdict::Slave;
            let ask_epochs = async {
                if was_in_pair {
                    PeerEpochs::ask(&self.slaves, &self.copies, set, &[]).await
                } else {
                    PeerEpochs::default()
                }
            };
            (slaves, epochs) = tokio::join!(biased; self.slaves.read_facts(store, noted, may_have_slaves), ask_epochs);
        }
        StartFacts {
            role,
            run: self.run.clone(),
            is_log_empty: store.appended() == store.min_physical_offset(),
            log_file_size: store.commit_log_file_size(),
            was_used_by_other: store.was_used_by_other(),
            has_raft_state: self.has_raft_state,
            asks_for_files: local.runtime.disk().exists(&use_files_marker(local.root())),
            slaves,
            epochs,
        }
    }
}

fn use_files_marker(root: &Path) -> PathBuf {
    root.join("config").join(skua_store::USE_FILES_MARKER)
}

/// Does what the last run has requested, and opens the store. Damage is healed from other brokers.
async fn open_store(
    runtime: &Runtime,
    settings: &Arc<Settings>,
    mut group: Option<&mut RaftOptions>,
    address: &str,
) -> anyhow::Result<OpenedStore> {
    let (mut options, disk) = (runtime.store_options(settings)?, &**runtime.disk());
    let role = ConfiguredRole::of(settings);
    let root = options.root.clone();
    let cannot_open = || format!("cannot open the store (storePathRootDir={})", root.display());
    refill::apply(StorePlan::of(role, &StoreRequests::read(disk, &root)?), disk, &mut options)?;
    // Some of the next steps write into the store's folder before the store is opened.
    check_start(&options, disk).with_context(cannot_open)?;
    if role == ConfiguredRole::Master {
        check_tables(&options, disk).with_context(cannot_open)?;
    }
    let replica_set = group.is_none().then(|| ReplicaSet::open(runtime, &root));
    let local = Arc::new(LocalBroker {
        replica_set: replica_set.transpose().with_context(cannot_open)?,
        name_servers: NameServers::start(runtime, &settings.broker).await?,
        runtime: runtime.clone(),
        settings: settings.clone(),
        address: address.to_owned(),
    });
    let copies = RepairPeers::of_broker(&local);
    let run = RunFacts::read(runtime, &options).with_context(cannot_open)?;
    run.adopt_copy(runtime, settings);
    let lost = run.judge().lost;
    options.has_all_writes = lost == LostWrites::None;
    if let Some(group) = &mut group {
        group.lost_writes = lost;
    }
    if let Some(group) = &group
        && let Err(error) = raft::prepare_store(runtime, group, &mut options)
    {
        return Err(raft::replace_if_broken(runtime, error, settings, &copies).await);
    }
    if settings.broker.enable_controller_mode {
        ControllerElector::prepare(runtime, &mut options, settings);
    }
    let has_raft_state = options.void_from.is_some();
    let ends_at = options.ends_at;
    let store = match copies.open_store(options).await {
        Err(error) if group.is_some() => {
            Err(raft::replace_if_broken(runtime, error, settings, &copies).await)
        }
        opened => opened,
    };
    let control = StoreControl::new(store.with_context(cannot_open)?);
    if ends_at.is_some() {
        refill::truncation_done(disk, &root)?;
    }
    let closed = Arc::<Notify>::default();
    let client =
        runtime.client_with(RpcOptions { closed: Some(closed.clone()), ..RpcOptions::default() });
    let slaves = SlaveDiscovery::new(local, client);
    Ok(OpenedStore { control, copies, closed, slaves, has_raft_state, run })
}

/// Runs one kind of the broker's timed work at each of its deadlines, and when the broker asks for it.
fn timed_work(
    work: ScheduledTaskKind,
    role: &RoleChanger,
    outbound: Arc<OutboundCalls>,
) -> WorkerStep {
    let (broker, last_run) = (role.broker.clone(), role.last_run.clone());
    let runtime = outbound.runtime.clone();
    let mut offset_ms = clock_offset_ms(&runtime);
    Box::new(move |context| {
        if work == ScheduledTaskKind::Deliveries {
            warn_of_clock_jump(&runtime, &mut offset_ms);
        }
        if work == ScheduledTaskKind::Upkeep {
            last_run.retry();
        }
        outbound.timed_work[work as usize].register(context.waker());
        if outbound.ends_timed_work.load(Ordering::SeqCst) {
            return None;
        }
        let next = broker.run_due(work, runtime.now());
        if work == ScheduledTaskKind::Tables && broker.is_paused() {
            outbound.registrations.paused.notify_one();
        }
        let until = |at: Millis| Duration::from_millis(at.since(runtime.now()).max(0) as u64);
        Some(next.map_or(SLEEP_MAX, until).min(SLEEP_MAX))
    })
}

/// Compares [`clock_offset_ms`] with its last value, and replaces that.
fn warn_of_clock_jump(runtime: &Runtime, offset_ms: &mut Option<i64>) {
    let jump_ms = clock_offset_ms(runtime).map(|now| now - offset_ms.replace(now).unwrap_or(now));
    if let Some(jump_ms) = jump_ms.filter(|ms| ms.abs() >= CLOCK_JUMP_MS_MIN) {
        let direction = if jump_ms > 0 { "forward" } else { "back" };
        skua_coverage::warn!(
            ms = jump_ms.abs(),
            "the clock of this machine has jumped {direction}"
        );
    }
}

/// The wall clock minus the monotonic clock, which changes only if the wall clock jumps. `None` if the
/// thread was paused between its looks at the two.
fn clock_offset_ms(runtime: &Runtime) -> Option<i64> {
    let (before, now) = (runtime.instant(), runtime.now());
    (runtime.elapsed(before) < Duration::from_millis(10))
        .then(|| now.0 - before.0.as_millis() as i64)
}
