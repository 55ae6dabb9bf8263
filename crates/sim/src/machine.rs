//! A machine with one server: a broker, a controller, a proxy or a name server.
//!
//! The servers are the product's own code on a `SimRuntimeState` runtime. This module only does what the
//! binary's `main` and a service manager do: it opens the port, and starts and stops the process.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use skua_broker::Broker;
use skua_checker::{Anomaly, DamagedData, EventKind, Impairment, ShutdownKind};
use skua_config::{Environment, Properties, ServerRole, Settings};
use skua_namesrv::{BrokerNotifier, FileStorage, Namesrv, NamesrvOptions};
use skua_node::{
    BrokerNode, ControllerNode, NodeOptions, PeerAuth, Readiness, RestartRequired, Runtime,
    ServingContext, open_backup, restore_target,
};
use skua_protocol::{Command, Millis, QueueId};
use skua_proxy::ProxyNode;
use skua_store::disk::{CrashKind, DiskFaults, SimDisk, SyncStall};
use skua_store::{CorruptionPolicy, Disk, Store, StoreControl};
use skua_tiered::{Backup, ToolOptions};

use crate::bucket::BucketHealth;
use crate::damage::{self, FileDamage};
use crate::disk::CallFault;
use crate::grpc::GrpcPort;
use crate::history::History;
use crate::planted::InjectedBug;
use crate::process::{ExitReason, Host, Process};
use crate::runtime::{self, ConfigFile, SimRuntimeState};
use crate::wire::ListenerRegistry;
use crate::world::channel::Signal;
use crate::world::{OPERATOR_TASK_OWNER, SimExecutor};

/// The most queues of a topic.
pub(crate) const QUEUES_MAX: i32 = 16;
/// The default of `TimeoutStopSec` in systemd.
const STOP_TIMEOUT_MS: i64 = 90_000;

/// What all machines and clients of a run share.
#[derive(Clone)]
pub struct SimEnvironment {
    pub world: SimExecutor,
    pub history: History,
    pub ports: ListenerRegistry,
    pub planted: Option<InjectedBug>,
}

impl SimEnvironment {
    /// The host `10.0.0.number`.
    pub fn host(&self, number: u8) -> Rc<Host> {
        let (world, disk) = (self.world.clone(), SimDisk::new(self.world.below(u64::MAX)));
        Rc::new(Host {
            world,
            ip: ip(number),
            disk,
            cache: Arc::default(),
            errors: Arc::default(),
            clock_error_ms: Cell::new(0),
            stall_ends: Cell::new(None),
        })
    }
}

pub fn ip(number: u8) -> IpAddr {
    [10, 0, 0, number].into()
}

pub(crate) fn port_of(role: ServerRole) -> u16 {
    match role {
        ServerRole::NameServer => 9876,
        ServerRole::Controller => 9878,
        ServerRole::Proxy => 8081,
        ServerRole::Broker => 10_911,
    }
}

/// A broker that has started.
#[derive(Clone)]
pub struct RunningBroker {
    pub broker: Arc<Broker>,
    pub store: StoreControl,
    pub readiness: Readiness,
}

impl RunningBroker {
    /// The next queue offsets of all topics.
    pub(crate) fn queue_ends(&self) -> BTreeMap<String, Vec<u64>> {
        let end = |topic: &str, queue| {
            self.store.max_offset(topic, QueueId(queue)).map_or(0, |offset| offset.0)
        };
        let ends = |topic: String| {
            let ends = (0..QUEUES_MAX as u32).map(|queue| end(&topic, queue)).collect();
            (topic, ends)
        };
        self.broker.topic_names().into_iter().map(ends).collect()
    }
}

/// The program of a broker. The next release is this code, with one more format of table changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Release {
    Current,
    Next,
    /// The operator has also raised `formatVersion`.
    NextWithNewFormat,
}

pub struct Machine {
    site: SimEnvironment,
    pub name: String,
    pub host: Rc<Host>,
    role: ServerRole,
    file: Rc<ConfigFile>,
    process: RefCell<Option<Rc<Process>>>,
    running: RefCell<Option<RunningBroker>>,
    /// SIGTERM for the process.
    terminate: RefCell<Signal>,
    /// The operator wants the server to run.
    is_wanted: Cell<bool>,
    /// The crash that happens when the disk's countdown ends, and how many milliseconds the machine
    /// is off.
    countdown: Cell<(CrashKind, i64)>,
    /// The disk has had a fault since the process started.
    has_bad_disk: Cell<bool>,
    full_disk: RefCell<Option<DiskFaults>>,
    damage: RefCell<Vec<FileDamage>>,
    /// The number of faults and operators that keep the server from starting.
    start_blockers: Cell<u32>,
    next_restart: Cell<Millis>,
    /// The release for the next start.
    pub(crate) release: Cell<Release>,
    /// Why the last start was refused.
    pub refusal: RefCell<Option<String>>,
    /// The last start has failed, because no other broker has sent its copy of damaged bytes.
    pub(crate) waits_for_copy: Cell<bool>,
}

impl Machine {
    pub fn new(
        site: &SimEnvironment,
        role: ServerRole,
        name: &str,
        number: u8,
        conf: String,
    ) -> Rc<Self> {
        let (history, machine) = (site.history.clone(), name.to_owned());
        let on_change = Box::new(move |text: &str| {
            if let Some(role) = Properties::parse(text.as_bytes(), "").get("brokerRole") {
                let (machine, is_master) = (machine.clone(), role != "SLAVE");
                history.note(EventKind::RoleSaved { machine, is_master });
            }
        });
        on_change(&conf);
        Rc::new(Self {
            site: site.clone(),
            name: name.to_owned(),
            host: site.host(number),
            role,
            file: Rc::new(ConfigFile {
                text: RefCell::new(conf),
                on_change,
                is_flaky: Cell::new(false),
            }),
            process: RefCell::default(),
            running: RefCell::default(),
            terminate: RefCell::default(),
            is_wanted: Cell::new(false),
            countdown: Cell::new((CrashKind::Process, 0)),
            has_bad_disk: Cell::new(false),
            full_disk: RefCell::default(),
            damage: RefCell::default(),
            start_blockers: Cell::new(0),
            next_restart: Cell::default(),
            release: Cell::new(Release::Current),
            refusal: RefCell::default(),
            waits_for_copy: Cell::new(false),
        })
    }

    /// The address for requests.
    pub fn addr(&self) -> SocketAddr {
        (self.host.ip, port_of(self.role)).into()
    }

    /// `None` also while the broker's locks may be taken, because its disk stalls.
    pub fn running(&self) -> Option<RunningBroker> {
        let is_free = self.process.borrow().as_ref().is_some_and(|process| !process.may_block());
        self.running.borrow().clone().filter(|_| is_free)
    }

    /// The value of a key in the configuration file.
    pub(crate) fn key(&self, key: &str) -> Option<String> {
        Properties::parse(self.file.text.borrow().as_bytes(), "").get(key).map(str::to_owned)
    }

    /// Changes keys in the configuration file, for the next start.
    pub fn set_keys(&self, keys: &[(&str, &str)]) {
        let text = skua_config::properties::edit(self.file.text.borrow().as_bytes(), keys.to_vec());
        (self.file.on_change)(&text);
        self.file.text.replace(text);
    }

    /// 0 for `broker-a`, and 1 for any other name.
    pub(crate) fn replica_set(&self) -> u8 {
        u8::from(!self.file.text.borrow().contains("brokerName=broker-a"))
    }

    fn note(&self, what: EventKind) {
        self.site.history.note(what);
    }

    pub(crate) fn note_impairment(&self, how: Impairment, ms: i64) {
        self.note(EventKind::Impaired { machine: self.name.clone(), how, ms });
    }

    /// Lets nobody start the server during these steps, and starts it afterwards.
    pub(crate) async fn keep_down<T>(self: &Rc<Self>, steps: impl Future<Output = T>) -> T {
        self.start_blockers.update(|count| count + 1);
        let result = steps.await;
        self.start_blockers.update(|count| count - 1);
        self.start();
        result
    }

    /// Switches the server off for good.
    pub(crate) fn retire(&self) {
        self.start_blockers.update(|count| count + 1);
        self.crash(CrashKind::Process);
        self.note(EventKind::Removed { machine: self.name.clone() });
    }

    /// Starts the server if it does not run. This must succeed after all faults.
    pub fn start(self: &Rc<Self>) {
        self.is_wanted.set(true);
        if self.process.borrow().is_some() || self.start_blockers.get() > 0 {
            return;
        }
        if let Some(full) = self.full_disk.borrow().clone() {
            self.fail_disk(Some(full));
        }
        self.site.ports.network.power_on(self.host.ip);
        let process = Process::new(&self.host);
        self.process.replace(Some(process.clone()));
        self.terminate.take();
        self.note_start(&process);
        let (machine, own) = (self.clone(), process.clone());
        process.spawn_thread(async move { own.exit(machine.main(&own).await) });
        let machine = self.clone();
        self.site.world.spawn(OPERATOR_TASK_OWNER, async move {
            if let Some(exit) = process.exited().await {
                machine.has_exited(exit);
            }
        });
    }

    /// The first start of a store needs its object store. So the broker counts as down until that has answered.
    fn note_start(self: &Rc<Self>, process: &Rc<Process>) {
        let started = EventKind::Started { machine: self.name.clone() };
        let bucket = self.key("tieredStoreUrl").map(|url| self.site.ports.object_stores.at(&url));
        let has_worked = |it: &Self| it.host.disk.exists("/store/tieredStore".as_ref());
        if bucket.is_none_or(|it| it.health.get() == BucketHealth::Good) || has_worked(self) {
            return self.note(started);
        }
        let (machine, process) = (self.clone(), process.clone());
        self.site.world.spawn(OPERATOR_TASK_OWNER, async move {
            while machine.process.borrow().as_ref().is_some_and(|it| Rc::ptr_eq(it, &process)) {
                if has_worked(&machine) {
                    return machine.note(started);
                }
                machine.site.world.sleep(10).await;
            }
        });
    }

    async fn main(&self, process: &Rc<Process>) -> ExitReason {
        let runtime =
            SimRuntimeState::runtime(process, &self.site.ports, &self.file, self.site.planted);
        let settings = load_settings(self.role, self.file.text.borrow().clone());
        let served = match (settings, self.role) {
            (Err(why), _) => return ExitReason::CannotStart(why),
            (Ok(settings), ServerRole::Broker) => {
                self.run_broker(process, &runtime, settings).await
            }
            (Ok(settings), ServerRole::Controller) => {
                self.run_controller(process, &runtime, settings).await
            }
            (Ok(settings), ServerRole::Proxy) => self.run_proxy(process, &runtime, settings).await,
            (Ok(settings), ServerRole::NameServer) => {
                self.run_name_server(process, &runtime, settings).await
            }
        };
        served.unwrap_or_else(|error| {
            if error.is::<RestartRequired>() {
                return ExitReason::Stopped { is_clean: false, starts_again: true };
            }
            ExitReason::CannotStart(format!("{error:#}"))
        })
    }

    async fn until_terminated(&self) {
        let terminate = self.terminate.borrow().clone();
        terminate.wait().await;
    }

    async fn run_broker(
        &self,
        process: &Rc<Process>,
        runtime: &Runtime,
        mut settings: Settings,
    ) -> anyhow::Result<ExitReason> {
        let (SimEnvironment { world, ports, planted, .. }, addr) = (&self.site, self.addr());
        let release = self.release.get();
        settings.format_version_max += u32::from(release != Release::Current);
        if release == Release::NextWithNewFormat || *planted == Some(InjectedBug::NewFormatAtOnce) {
            settings.broker.format_version = settings.format_version_max;
        }
        let options =
            NodeOptions { settings, store_host: addr, address: addr.to_string(), replicates: true };
        let open_ports = async |serving: ServingContext<'_>| {
            let server = ports.serve(process, addr.port(), serving.broker.clone(), *planted);
            // Other threads serve requests while the start goes on.
            world.sleep(world.pick(&[0, 0, 2, 100])).await;
            Ok(server)
        };
        let (node, server) = BrokerNode::start(runtime, options, open_ports).await?;
        let (broker, store) = (node.broker().clone(), node.store().clone());
        self.running.replace(Some(RunningBroker { broker, store, readiness: node.readiness() }));
        let starts_again = tokio::select! {
            biased;
            () = self.until_terminated() => false,
            () = node.wants_restart() => true,
        };
        self.note(EventKind::Stops { machine: self.name.clone() });
        Ok(ExitReason::Stopped { is_clean: node.stop(server.stop()).await.is_ok(), starts_again })
    }

    async fn run_controller(
        &self,
        process: &Rc<Process>,
        runtime: &Runtime,
        settings: Settings,
    ) -> anyhow::Result<ExitReason> {
        let (ports, port) = (&self.site.ports, self.addr().port());
        let node = ControllerNode::start(runtime, settings, &PeerAuth::default()).await?;
        let _members = runtime::listen(ports, process, port, node.acceptor());
        let server = ports.serve(process, port, node.service().clone(), None);
        self.until_terminated().await;
        Ok(ExitReason::Stopped {
            is_clean: node.stop(server.stop()).await.is_ok(),
            starts_again: false,
        })
    }

    async fn run_proxy(
        &self,
        process: &Rc<Process>,
        runtime: &Runtime,
        settings: Settings,
    ) -> anyhow::Result<ExitReason> {
        let node = ProxyNode::start(runtime, &settings, None).await?;
        let port = Arc::new(GrpcPort(node.endpoint().clone()));
        let _server = self.site.ports.serve(process, self.addr().port(), port, None);
        while self.site.world.within(1000, self.until_terminated()).await.is_none() {
            node.endpoint().run_due();
        }
        Ok(ExitReason::Stopped { is_clean: true, starts_again: false })
    }

    async fn run_name_server(
        &self,
        process: &Rc<Process>,
        runtime: &Runtime,
        settings: Settings,
    ) -> anyhow::Result<ExitReason> {
        let outside =
            Arc::new(NameServerRuntime { runtime: runtime.clone(), client: runtime.client() });
        let (files, now) = (outside.clone(), runtime.now());
        let budget = runtime.system().memory();
        let options = NamesrvOptions { settings, budget, files, outbound: outside, now };
        let namesrv = Arc::new(Namesrv::new(options)?);
        let _server = self.site.ports.serve(process, self.addr().port(), namesrv.clone(), None);
        while self.site.world.within(1000, self.until_terminated()).await.is_none() {
            namesrv.run_due(runtime.now());
        }
        Ok(ExitReason::Stopped { is_clean: true, starts_again: false })
    }

    /// Does what a service manager does after the end of the process.
    fn has_exited(self: &Rc<Self>, exit: ExitReason) {
        let has_bad_disk = self.has_bad_disk.get();
        match exit {
            ExitReason::InCall => {
                let (crash, off_ms) = self.countdown.get();
                self.crash(crash);
                self.start_after(off_ms);
            }
            // A service manager tries again. If the refusal is wrong, the cluster does not recover.
            ExitReason::CannotStart(why) if why.contains("cannot start as master") => {
                self.end(CrashKind::Process, ShutdownKind::Killed);
                self.refusal.replace(Some(why));
                self.restart_after(self.site.world.paced(5000));
            }
            ExitReason::CannotStart(why) if !has_bad_disk && !self.damage.borrow().is_empty() => {
                self.end(CrashKind::Process, ShutdownKind::Killed);
                self.note(EventKind::Note(format!("{} refuses to start: {why}", self.name)));
                self.waits_for_copy.set(why.contains("see `skua store verify --help`"));
                // A refused start must have harmed nothing.
                self.undo_damage(&self.host.disk);
                self.restart_after(1000);
            }
            // The first start of a store needs its object store.
            ExitReason::CannotStart(why)
                if why.contains("the object store fails to")
                    || why.contains("the object store refuses to")
                        && !self.host.disk.exists("/store/tieredStore".as_ref()) =>
            {
                self.end(CrashKind::Process, ShutdownKind::Killed);
                self.restart_after(1000);
            }
            ExitReason::CannotStart(why) if !has_bad_disk => {
                self.end(CrashKind::Process, ShutdownKind::Killed);
                self.refusal.replace(Some(why.clone()));
                self.site.history.report(Anomaly::RefusedStart, format!("{}: {why}", self.name));
            }
            ExitReason::CannotStart(_) | ExitReason::Error => {
                self.end(CrashKind::Process, ShutdownKind::Killed);
                self.restart_after(1000);
            }
            ExitReason::Stopped { is_clean, starts_again } => {
                self.end(
                    CrashKind::Process,
                    if is_clean { ShutdownKind::Stopped } else { ShutdownKind::Killed },
                );
                if starts_again || self.is_wanted.get() {
                    self.start();
                }
            }
        }
    }

    /// A service manager has only one timer, however often an operator starts the server meanwhile.
    fn restart_after(self: &Rc<Self>, ms: i64) {
        let now = self.site.world.now();
        if self.next_restart.get() <= now {
            self.next_restart.set(now.plus(ms));
            self.start_after(ms);
        }
    }

    pub(crate) fn start_after(self: &Rc<Self>, ms: i64) {
        let machine = self.clone();
        self.site.world.spawn(OPERATOR_TASK_OWNER, async move {
            machine.site.world.sleep(ms).await;
            machine.start();
        });
    }

    /// Sends SIGTERM, and waits for the end of the process.
    pub async fn stop(&self) {
        self.is_wanted.set(false);
        self.terminate.borrow().give();
        let Some(process) = self.process.borrow().clone() else { return };
        while process.is_alive() {
            self.site.world.sleep(20).await;
        }
    }

    /// Like [`stop`](Self::stop), with the time limit of a service manager.
    pub(crate) async fn stop_or_kill(&self) {
        self.site.world.within(STOP_TIMEOUT_MS, self.stop()).await;
        // The machine cleans up a moment after the end of the process.
        self.site.world.sleep(1).await;
        if self.process.borrow().is_some() {
            self.crash(CrashKind::Process);
        }
    }

    /// Kills the process or cuts the power.
    pub fn crash(&self, crash: CrashKind) {
        self.end(
            crash,
            if crash == CrashKind::Power { ShutdownKind::PowerCut } else { ShutdownKind::Killed },
        );
    }

    fn end(&self, crash: CrashKind, how: ShutdownKind) {
        if how == ShutdownKind::PowerCut {
            self.site.ports.network.power_off(self.host.ip);
        }
        self.process.take().inspect(|process| process.kill());
        self.running.take();
        self.host.disk.reboot(crash);
        if crash == CrashKind::Power {
            self.host.cache.remount();
        }
        self.host.stall_ends.set(None);
        self.has_bad_disk.set(self.host.errors.is_on());
        self.note(EventKind::WentDown { machine: self.name.clone(), how });
    }

    /// Kills the process and empties the disk.
    pub fn lose_store(&self) {
        self.crash(CrashKind::Process);
        damage::remove(&self.host.disk, "/store".as_ref());
        self.note(EventKind::StoreLost { machine: self.name.clone() });
    }

    /// The runtime and the settings of a tool that gets this broker's configuration file.
    fn tool(&self) -> (Runtime, Settings) {
        let runtime =
            SimRuntimeState::runtime(&Process::new(&self.host), &self.site.ports, &self.file, None);
        (runtime, self.settings())
    }

    pub(crate) fn settings(&self) -> Settings {
        load_settings(self.role, self.file.text.borrow().clone()).expect("valid keys")
    }

    /// Does what `skua backup verify` does. Returns the number of generations, and the faults.
    pub async fn verify_backup(&self) -> (usize, Vec<String>) {
        let (runtime, settings) = self.tool();
        let backup = open_backup(&runtime, &settings, ToolOptions::default()).await;
        let backup = backup.expect("the object store works");
        let faults = backup.verify(Millis(i64::MIN)..=Millis(i64::MAX), |_, _| {}).await;
        let faults = faults.expect("the object store works");
        (backup.generations().len(), faults.iter().map(ToString::to_string).collect())
    }

    /// Does what `skua backup restore` does. Also fails if the restored store lacks messages.
    pub async fn restore_backup(
        &self,
        generation: Option<usize>,
        time: Option<Millis>,
    ) -> anyhow::Result<()> {
        let losses = self.restore_with_losses(generation, time, false).await?;
        losses.into_iter().next().map_or(Ok(()), |loss| Err(anyhow::anyhow!(loss)))
    }

    /// Does what `skua backup restore` does, and returns what the store lacks.
    pub async fn restore_with_losses(
        &self,
        generation: Option<usize>,
        time: Option<Millis>,
        skips_damage: bool,
    ) -> anyhow::Result<Vec<String>> {
        let (runtime, settings) = self.tool();
        let backup = open_backup(&runtime, &settings, ToolOptions::default()).await?;
        let mut plan = backup.plan(generation, time, skips_damage).await?;
        backup.restore(&mut plan, restore_target(&runtime, &settings)?, |_, _, _| {}).await?;
        Ok(plan.losses.iter().map(ToString::to_string).collect())
    }

    /// Opens the backup, as each `skua backup` command does.
    pub async fn backup(&self) -> anyhow::Result<Backup> {
        let (runtime, settings) = self.tool();
        open_backup(&runtime, &settings, ToolOptions::default()).await
    }

    /// Does what `skua backup seal` does.
    pub async fn seal_backup(&self) -> anyhow::Result<()> {
        let (runtime, settings) = self.tool();
        let backup = open_backup(&runtime, &settings, ToolOptions::default()).await?;
        Ok(backup.seal(runtime.disk(), settings.store.store_path_root_dir.as_ref()).await?)
    }

    /// Opens the store of a broker that does not run, without changing its log.
    pub(crate) fn open_store(&self) -> Store {
        let (runtime, settings) = self.tool();
        let options = runtime.store_options(&settings).expect("valid keys");
        Store::open(options, runtime.disk().clone(), runtime.now()).expect("an intact store")
    }

    /// Does what `skua store verify --repair-from` does with the log folders of other machines.
    pub(crate) fn repair_from(&self, others: &[Rc<Self>]) -> anyhow::Result<()> {
        let (runtime, settings) = self.tool();
        let mut options = runtime.store_options(&settings)?;
        options.other_copies = Some(Arc::new(crate::damage::LogFolders::of(others)));
        Ok(skua_store::heal_log(&options, runtime.disk().clone()).map(drop)?)
    }

    /// Does what `skua store repair --bridge` does.
    pub(crate) fn repair_store(&self) -> anyhow::Result<()> {
        let (runtime, settings) = self.tool();
        let mut options = runtime.store_options(&settings)?;
        (options.read_whole_log, options.on_damage) = (true, CorruptionPolicy::Bridge);
        let store = Store::open(options, runtime.disk().clone(), runtime.now())?;
        for queue in store.queue_list()? {
            store.max_offset(&queue.topic, queue.queue);
        }
        skua_store::note_possible_loss(&self.host.disk, "/store".as_ref())?;
        Ok(store.close()?)
    }

    /// Crashes the machine during one of the next calls to its disk, after `calls` other calls. The
    /// machine starts again after `off_ms`.
    pub fn crash_in(&self, calls: u64, crash: CrashKind, off_ms: i64) {
        self.countdown.set((crash, off_ms));
        self.host.disk.set_faults(DiskFaults { crash_in: Some(calls), ..DiskFaults::default() });
    }

    /// Makes the disk fail until the next call of this method.
    pub(crate) fn fail_disk(&self, faults: Option<DiskFaults>) {
        self.has_bad_disk.set(self.has_bad_disk.get() || faults.is_some());
        self.host.disk.set_faults(faults.unwrap_or_default());
    }

    /// Makes syncs wait inside their calls for `ms` milliseconds, unless the disk stalls already.
    pub fn stall_disk(&self, stall: SyncStall, ms: i64) {
        let (host, ends) = (self.host.clone(), self.site.world.now().plus(ms));
        if host.stall_ends.get().is_some() {
            return;
        }
        host.stall_ends.set(Some(ends));
        host.disk.set_stall(Some(stall));
        self.site.world.spawn(OPERATOR_TASK_OWNER, async move {
            host.world.sleep_until(ends).await;
            if host.stall_ends.get() == Some(ends) {
                host.stall_ends.set(None);
                host.disk.set_stall(None);
            }
        });
    }

    /// The disk stays full for `ms` milliseconds, also if the server starts again meanwhile.
    pub(crate) async fn fill_disk(&self, ms: i64) {
        self.note_impairment(Impairment::DiskFull, ms);
        let available = self.site.world.one_in(2).then_some(0);
        self.full_disk.replace(Some(DiskFaults {
            no_space: true,
            available,
            ..DiskFaults::default()
        }));
        self.fail_disk(self.full_disk.borrow().clone());
        self.site.world.sleep(ms).await;
        self.full_disk.take();
        self.fail_disk(None);
    }

    /// Lets calls to the disk fail for `ms` milliseconds, also if the server starts again meanwhile.
    pub(crate) async fn fail_calls(self: &Rc<Self>, fault: CallFault, ms: i64) {
        // The guarantees are those of a full disk that may also miss its flushes.
        self.note_impairment(Impairment::DiskFull, ms);
        self.note_impairment(Impairment::FlushStall, ms);
        let kinds = fault.files.map(|it| format!(", for one in {} kinds of files", it.one_in));
        self.note(EventKind::Note(format!(
            "only one in {} {:?} below {}{}",
            fault.one_in,
            fault.calls,
            fault.below.display(),
            kinds.unwrap_or_default()
        )));
        self.has_bad_disk.set(true);
        self.host.errors.set(Some(fault));
        self.site.world.sleep(ms).await;
        self.host.errors.set(None);
        self.restart_if_failed();
    }

    /// Lets some writes of the configuration file fail, until the machine is healed.
    pub(crate) fn fail_config_writes(&self) {
        self.file.is_flaky.set(true);
    }

    pub(crate) fn evict_cache(&self) {
        self.host.cache.evict();
        self.note(EventKind::CacheEvicted { machine: self.name.clone() });
    }

    /// The volume loses what was not synced, and the process ends. The machine does not boot.
    pub(crate) fn fail_volume(&self) {
        self.end(CrashKind::Power, ShutdownKind::VolumeFailure);
        self.host.cache.evict();
    }

    pub(crate) fn has_damaged_log(&self) -> bool {
        let damage = self.damage.borrow();
        damage.iter().any(|it| it.data() == DamagedData::CommitLog && it.remains(&self.host.disk))
    }

    /// Takes this machine's damaged files from a backup, on its disk or on a copy of it. The commit log must
    /// heal by itself. Returns false if no such file was damaged.
    pub(crate) fn undo_damage(&self, disk: &SimDisk) -> bool {
        let mut damage = self.damage.borrow_mut();
        let files = Vec::from_iter(damage.extract_if(.., |it| it.data() != DamagedData::CommitLog));
        let was_damaged = files.iter().any(|file| file.remains(disk));
        files.iter().rev().for_each(|file| file.undo(disk));
        was_damaged
    }

    pub(crate) fn has_damaged(&self, path: &str) -> bool {
        self.damage
            .borrow()
            .iter()
            .any(|it| it.path.as_os_str() == path && it.remains(&self.host.disk))
    }

    pub(crate) fn record_damage(&self, damage: FileDamage) {
        self.damage.borrow_mut().push(damage);
    }

    /// Restarts a broker whose store has stopped because of its disk, as its error says.
    pub(crate) fn restart_if_failed(self: &Rc<Self>) {
        if self.running.borrow().as_ref().is_some_and(|it| it.store.failure().is_some()) {
            self.terminate.borrow().give();
            self.start();
        }
    }

    /// Makes the thread with this name wait for some time.
    pub(crate) fn hang(&self, thread: &'static str, ms: i64) {
        self.process.borrow().as_ref().inspect(|process| process.hang(thread, ms));
        let flushes = matches!(thread, "flush" | "raft-sync");
        self.note_impairment(
            if flushes { Impairment::FlushStall } else { Impairment::OtherStall },
            ms,
        );
        self.note(EventKind::Note(format!("only the thread {thread}")));
    }

    /// Stops all threads for some time, as SIGSTOP or a paused virtual machine does.
    pub fn freeze(&self, ms: i64) {
        let until = self.site.world.now().plus(ms);
        self.process.borrow().as_ref().inspect(|process| process.freeze_until(until));
        self.note_impairment(Impairment::FlushStall, ms);
    }

    /// Sets the wall clock this many milliseconds ahead of the right time.
    pub fn set_clock_error(&self, ms: i64) {
        if self.host.clock_error_ms.replace(ms) != ms {
            self.note(EventKind::ClockSet { machine: self.name.clone(), error_ms: ms });
        }
    }

    /// Ends all lasting faults.
    pub(crate) fn heal(self: &Rc<Self>) {
        self.process.borrow().as_ref().inspect(|process| process.heal());
        self.fail_disk(None);
        self.set_clock_error(0);
        self.file.is_flaky.set(false);
        self.restart_if_failed();
        self.start();
    }

    /// Frees the memory of a machine at the end of a run.
    pub fn remove(&self) {
        self.process.take().inspect(|process| process.kill());
        self.running.take();
    }
}

struct NameServerRuntime {
    runtime: Runtime,
    client: skua_node::runtime::RpcClient,
}

/// The place of a name server's file on the simulated disk.
fn name_server_file(path: &str) -> std::path::PathBuf {
    let name = std::path::Path::new(path).file_name().expect("it names a file");
    std::path::Path::new("/namesrv").join(name)
}

impl FileStorage for NameServerRuntime {
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.runtime.disk().read_whole(&name_server_file(path)).map_err(io::Error::other)
    }

    fn write(&self, path: &str, content: &[u8]) -> io::Result<()> {
        self.runtime.disk().replace(&name_server_file(path), content).map_err(io::Error::other)
    }
}

impl BrokerNotifier for NameServerRuntime {
    fn one_way(&self, addr: &str, request: Command) {
        let (client, addr) = (self.client.clone(), addr.to_owned());
        self.runtime.detach(async move { drop(client.one_way(&addr, request).await) });
    }
}

/// Reads each configuration only once, because that costs as much as the rest of a start.
fn load_settings(role: ServerRole, conf: String) -> Result<Settings, String> {
    thread_local! {
        static SETTINGS_CACHE: RefCell<BTreeMap<String, Result<Settings, String>>> = RefCell::default();
    }
    let load = |conf: &String| {
        let properties = Properties::parse(conf.as_bytes(), "broker.conf");
        Settings::load(role, &properties, &[], &Environment::default())
            .map(|(settings, _)| settings)
            .map_err(|error| format!("{error:?}"))
    };
    SETTINGS_CACHE.with_borrow_mut(|loaded| {
        // Nearly every plan has keys of its own.
        if loaded.len() > 200 {
            loaded.clear();
        }
        loaded.entry(conf).or_insert_with_key(load).clone()
    })
}
