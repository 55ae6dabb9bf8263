//! Causes the faults of a plan.
//!
//! Faults come in incidents. An incident has up to three faults, mostly on different brokers, which
//! begin close to each other and have independent lengths. Each incident and each fault has its own
//! random stream, so a seed keeps its faults when the timing of the servers changes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use skua_checker::{Anomaly, Event, EventKind, Impairment, MessageId, MessageKind};
use skua_seeds::Random;
use skua_store::disk::{CrashKind, DiskFaults, SyncStall};
use skua_store::{Disk, WorkerKind};

use crate::bucket::BucketHealth;
use crate::client::admin::AdminClient;
use crate::client::{Client, TIMEOUT_MS, grpc, witness};
use crate::cluster::Cluster;
use crate::damage::{COMMIT_LOG, DamageInjector, any_file};
use crate::disk::{CallFault, FailingCalls, FileKinds};
use crate::machine::Machine;
use crate::operator::Operator;
use crate::plan::{ConsumeMode, Fault, Feature, log_uniform};
use crate::servers::Servers;
use crate::tiered::BUCKET_URL;
use crate::world::channel::channel;
use crate::world::{OPERATOR_TASK_OWNER, SimExecutor};

/// The longest wait for the first start, and for a command that still runs at the planned end.
const EXTRA_WAIT_MS_MAX: i64 = 90_000;

pub(crate) struct FaultInjector {
    cluster: Rc<Cluster>,
    pub operator: Rc<Operator>,
    damage: DamageInjector,
    is_done: Cell<bool>,
}

impl FaultInjector {
    pub(crate) fn start(cluster: &Rc<Cluster>) -> Rc<Self> {
        let (operator, (damage, is_done)) = (Operator::start(cluster), Default::default());
        let injector = Rc::new(Self { cluster: cluster.clone(), operator, damage, is_done });
        let run = cluster.world().with_seed(cluster.plan.fault_seed(), injector.clone().run());
        cluster.world().spawn(OPERATOR_TASK_OWNER, run);
        injector
    }

    /// True after the end of the last incident.
    pub(crate) fn is_done(&self) -> bool {
        self.is_done.get()
    }

    fn world(&self) -> &SimExecutor {
        self.cluster.world()
    }

    /// Milliseconds up to `most`. Very short and very long times are both common.
    fn duration(&self, most: i64) -> i64 {
        let world = self.world();
        match world.below(3) {
            0 => log_uniform(&mut Random(world.below(u64::MAX)), 1, most),
            1 => world.between(1, most / 4),
            _ => world.between(1 + most / 4, most),
        }
    }

    /// Returns just after the next acknowledged send, or after a step of a recovery. A fault at a random
    /// time would seldom hit these moments.
    async fn next_step(&self, is_healthy: bool) {
        let (world, history) = (self.world(), self.cluster.history());
        let waits_for_write = is_healthy || !world.one_in(3);
        let is_step = |event: &Event| match event.what {
            EventKind::Acknowledged { .. } => waits_for_write,
            EventKind::Started { .. } => !waits_for_write && world.one_in(2),
            _ => false,
        };
        loop {
            let seen = history.events().len();
            world.sleep(10).await;
            if history.events()[seen..].iter().any(is_step) {
                break;
            }
        }
        world.sleep(self.duration(if waits_for_write { 20 } else { 500 })).await;
    }

    async fn run(self: Rc<Self>) {
        let (world, plan) = (self.world(), &self.cluster.plan);
        if plan.has(Feature::CrashesInRecovery) {
            world.spawn(OPERATOR_TASK_OWNER, world.fork(self.clone().crash_in_recoveries()));
        }
        if plan.has(Feature::ConfigWritesFail) {
            self.cluster.servers.brokers().iter().for_each(|it| it.fail_config_writes());
        }
        if plan.has(Feature::FaultsFromStart) {
            self.make_disks_flaky(plan.faulty_ms.min(3000));
            world.sleep(self.duration(1000)).await;
            world.fork(self.incident(&plan.faults)).await;
        }
        world.within(EXTRA_WAIT_MS_MAX, self.cluster.until_ready()).await;
        let end = world.now().plus(plan.faulty_ms);
        self.make_disks_flaky(plan.faulty_ms);
        while world.now() < end {
            world.sleep(world.between(1, 2 * plan.fault_every_ms)).await;
            world.fork(self.incident(&plan.faults)).await;
        }
        // Faults must also meet the last steps of a long command.
        let mut others = plan.faults.clone();
        others.retain(|fault| !fault.is_command());
        while self.operator.is_busy() && world.now() < end.plus(EXTRA_WAIT_MS_MAX) {
            world.sleep(world.between(1, 2 * plan.fault_every_ms)).await;
            world.fork(self.incident(&others)).await;
        }
        if plan.has(Feature::CrashesInRecovery) {
            world.pause(3000).await;
        }
        self.operator.end_commands();
        self.is_done.set(true);
    }

    /// Ends a broker's process just after a server has logged a warning that is new in this history. A
    /// warning shows a rare step, and all state that is only in memory is then lost in that step.
    async fn crash_in_recoveries(self: Rc<Self>) {
        let (world, history) = (self.world(), self.cluster.history());
        let mut known = BTreeSet::new();
        while !self.is_done() {
            let seen = history.events().len();
            world.sleep(5).await;
            let is_new = |event: &&Event| matches!(&event.what, EventKind::Logged { text, .. } if known.insert(String::from_iter(text.chars().take(30))));
            if history.events()[seen..].iter().filter(is_new).count() == 0 || world.one_in(2) {
                continue;
            }
            world.sleep(self.duration(world.pick(&[10, 100]))).await;
            let machine = world.pick(&self.cluster.servers.brokers());
            if !self.is_done() {
                self.take_down(&machine, Some(CrashKind::Process), self.duration(1000)).await;
            }
        }
    }

    /// With [`Feature::FlakyDisks`], some kinds of calls fail at each broker for `ms` milliseconds. The
    /// kinds change a few times. So a fault is already there when a rare call comes.
    fn make_disks_flaky(&self, ms: i64) {
        if !self.cluster.plan.has(Feature::FlakyDisks) {
            return;
        }
        let (world, ends) = (self.world(), self.world().now().plus(ms));
        for machine in self.cluster.servers.brokers() {
            let own = world.clone();
            let phases = world.fork(async move {
                while own.now() < ends {
                    let phase_ms = own.between(1 + ms / 4, ms / 2).min(ends.since(own.now()));
                    machine.fail_calls(fault_by_kind(&own), phase_ms).await;
                }
            });
            world.spawn(OPERATOR_TASK_OWNER, phases);
        }
    }

    async fn incident(self: &Rc<Self>, kinds: &[Fault]) {
        let (world, plan) = (self.world(), &self.cluster.plan);
        if kinds.is_empty() {
            return;
        }
        let count = world.between(1, plan.overlap_max + 1).min(plan.overlap_max);
        let mut faults = Vec::from_iter((0..count).map(|_| world.pick(kinds)));
        if let Some(&fault) = faults.iter().find(|fault| fault.is_scripted()) {
            faults = vec![fault];
        }
        let (mut unharmed, mut ends) = (Vec::new(), Vec::new());
        for fault in faults {
            if world.one_in(2) {
                world.within(plan.fault_ms_max, world.fork(self.next_step(ends.is_empty()))).await;
            } else if !ends.is_empty() {
                let gap_ms_max = plan.fault_ms_max.min(world.pick(&[50, 50, 3000, 30_000]));
                world.sleep(self.duration(gap_ms_max)).await;
            }
            if unharmed.is_empty() || world.one_in(4) {
                unharmed = self.cluster.servers.brokers();
            }
            let master =
                unharmed.iter().position(|it| it.addr() == self.cluster.route.master.get());
            let any = world.below(unharmed.len() as u64) as usize;
            let hits_master = world.one_in(4);
            let machine = unharmed.remove(master.filter(|_| hits_master).unwrap_or(any));
            let (injector, (ended, end)) = (self.clone(), channel());
            let inject = world.fork(async move {
                injector.inject(fault, &machine).await;
                ended.send(());
            });
            world.spawn(OPERATOR_TASK_OWNER, inject);
            ends.push(end);
        }
        for end in ends {
            end.next().await;
        }
    }

    /// Causes one fault, and returns at its end.
    async fn inject(&self, fault: Fault, machine: &Rc<Machine>) {
        let (world, Self { cluster, operator, .. }) = (self.world(), self);
        let ms = self.duration(cluster.plan.fault_ms_max);
        let any_crash = world.pick(&[CrashKind::Process, CrashKind::Power]);
        cluster.note(EventKind::Note(format!("fault: {fault:?}, {}, {ms} ms", machine.name)));
        match fault {
            Fault::Restart => return self.take_down(machine, None, ms).await,
            Fault::KillProcess => {
                return self.take_down(machine, Some(CrashKind::Process), ms).await;
            }
            Fault::PowerCut => return self.take_down(machine, Some(CrashKind::Power), ms).await,
            Fault::MemoryPressure => {
                machine.evict_cache();
                if world.one_in(2) {
                    return self.take_down(machine, Some(CrashKind::Process), ms).await;
                }
            }
            Fault::VolumeFails => {
                machine.fail_volume();
                return machine.keep_down(world.sleep(ms)).await;
            }
            Fault::AllCrash => {
                for broker in cluster.servers.brokers() {
                    broker.crash(any_crash);
                    broker.start_after(world.pick(&[ms, world.between(1, ms)]));
                }
            }
            Fault::CutInCall => {
                return machine.crash_in(
                    world.below(world.paced(200).max(60) as u64),
                    any_crash,
                    ms,
                );
            }
            Fault::DiskStalls => {
                let below =
                    world.pick(&[COMMIT_LOG, "/", "/", "/store/consumequeue", "/store/config"]);
                if world.one_in(2) {
                    return self.slow_down_disk(machine, below, ms).await;
                }
                self.stall_disk(machine, below, ms);
            }
            Fault::StallThenCut => {
                self.stall_disk(machine, COMMIT_LOG, ms + 1);
                world.sleep(ms).await;
                return self.take_down(machine, Some(CrashKind::Power), self.duration(ms)).await;
            }
            Fault::DiskFull => return machine.fill_disk(ms).await,
            Fault::CallsFail if cluster.plan.has(Feature::AnyPathFails) => {
                return self.fail_any_path(machine, ms).await;
            }
            Fault::CallsFail => {
                let paths = ["/", "/", COMMIT_LOG, "/store/consumequeue", "/store/config"];
                return machine.fail_calls(self.call_fault(&paths.map(PathBuf::from)), ms).await;
            }
            Fault::ServerDiskFails => {
                let Servers { name_servers, controllers, .. } = &cluster.servers;
                let server = world.pick(&[&name_servers[..], controllers, controllers].concat());
                if world.one_in(2) {
                    return server.fill_disk(ms).await;
                }
                server.fail_calls(self.call_fault(&["/".into()]), ms).await;
                // A store takes no writes after an error of its disk, so the operator restarts the server.
                return self.take_down(&server, None, 1).await;
            }
            Fault::FileLost => return self.damage.lose_file(cluster, machine).await.unwrap_or(()),
            Fault::SyncFails => {
                machine.note_impairment(Impairment::SyncFailure, ms);
                let sync_fails_in = Some(world.below(5));
                machine.fail_disk(Some(DiskFaults { sync_fails_in, ..DiskFaults::default() }));
                world.sleep(ms).await;
                machine.fail_disk(None);
                return machine.restart_if_failed();
            }
            Fault::FileDamage => return self.damage.damage(cluster, machine).await.unwrap_or(()),
            Fault::OffsetFlips => return self.flip_offsets(machine).await,
            Fault::CopyLost => return operator.replace_disk(machine, ms).await,
            Fault::WorkHangs => {
                let threads: Vec<_> = WorkerKind::ALL
                    .iter()
                    .map(|worker| worker.name())
                    .chain(skua_broker::ScheduledTaskKind::ALL.map(|work| work.thread_name()))
                    .chain(["raft-sync"])
                    .collect();
                machine.hang(world.pick(&threads), ms);
            }
            Fault::Freeze => machine.freeze(ms),
            Fault::ClockJumps => {
                // An ordered pop can block its queue for as long as the clock was ahead.
                let hour =
                    if cluster.plan.has_group(ConsumeMode::OrderedPop) { 1 } else { 3_600_000 };
                let error_ms = world.pick(&[2000, 90_000, hour]);
                machine.set_clock_error(world.pick(&[error_ms, error_ms, -error_ms]));
                world.sleep(ms).await;
                return machine.set_clock_error(0);
            }
            Fault::CutOff => self.cut_off(machine, ms),
            Fault::Isolated => {
                self.cut_off(machine, ms);
                self.separate(machine.host.ip, cluster.route.host.ip, ms);
            }
            Fault::OneWay => {
                let mut others = cluster.servers.all();
                others.retain(|other| !Rc::ptr_eq(other, machine));
                let other = world.pick(&others);
                let (from, to) = world.pick(&[(machine, &other), (&other, machine)]);
                machine.note_impairment(Impairment::Network, ms);
                cluster.note(EventKind::Note(format!("only from {} to {}", from.name, to.name)));
                cluster.route.site.ports.network.cut(from.host.ip, to.host.ip, ms);
            }
            Fault::Partition => cluster.servers.all().iter().for_each(|it| self.cut_off(it, ms)),
            Fault::ConsumerRestarts => {
                let mut members = cluster.members.borrow().clone();
                // The model keeps such offsets only in memory.
                members.retain(|member| member.group.mode != ConsumeMode::OwnOffsets);
                let Some(member) = members.get(world.below(members.len() as u64) as usize) else {
                    return;
                };
                member.stop(world.one_in(2));
                world.sleep(ms).await;
                return member.start();
            }
            Fault::NameServerRestarts => {
                let server = world.pick(&cluster.servers.name_servers);
                return self.take_down(&server, Some(any_crash), ms).await;
            }
            Fault::ControllersCutOff => {
                cluster.servers.controllers.iter().for_each(|it| self.cut_off(it, ms));
            }
            Fault::ControllerRestarts | Fault::ProxyRestarts => {
                let Servers { proxy, controllers, .. } = &cluster.servers;
                let server = proxy.clone().unwrap_or_else(|| world.pick(controllers));
                return self.take_down(&server, (!world.one_in(3)).then_some(any_crash), ms).await;
            }
            Fault::RequestsLost => return self.lose_requests(ms).await,
            Fault::MasterGoesDark => return self.go_dark(machine).await,
            Fault::BucketFails => {
                use BucketHealth::{Down, Flaky, Good, Refuses, Silent};
                let store = cluster.route.site.ports.object_stores.at(BUCKET_URL);
                store.health.set(world.pick(&[Flaky, Flaky, Down, Silent, Refuses]));
                cluster.note(EventKind::Note(format!("the bucket: {:?}", store.health.get())));
                world.sleep(ms).await;
                return store.health.set(Good);
            }
            Fault::LeadReturns => return self.return_lead().await,
            Fault::OffsetsReset => return operator.reset_offsets().await,
            Fault::LeadMoves => return operator.move_lead(false),
            Fault::CrashInMove => return operator.move_lead(true),
            Fault::PromotedByHand => return operator.promote_by_hand(any_crash, ms).await,
            Fault::CopyRestored => return operator.restore_copy(machine, ms).await,
            Fault::MemberReplaced => return operator.replace_member(machine.clone()),
            Fault::DrainUndone => return operator.drain_and_undo(),
            Fault::KeyChanged => {
                operator.change_key(machine);
                return self.take_down(machine, world.one_in(2).then_some(any_crash), ms).await;
            }
            Fault::Upgrade => {
                return operator.upgrade(machine, world.one_in(3).then_some(any_crash), ms).await;
            }
            Fault::SecondCluster => return operator.run_second_cluster(ms).await,
            Fault::StoreMoved => return operator.move_store(machine, ms).await,
            Fault::MasterDiskReplaced => return operator.replace_disk_of_master(ms).await,
            Fault::VoterGivenUp => return operator.give_up_voter(machine, ms).await,
            Fault::PasswordChanged => {
                let user =
                    format!(r#"{{"username":"admin","password":"number {}"}}"#, world.below(2));
                machine.set_keys(&[("initAuthenticationUser", &user)]);
                return self.take_down(machine, None, ms).await;
            }
        }
        world.sleep(ms).await;
    }

    fn call_fault(&self, paths: &[PathBuf]) -> CallFault {
        use FailingCalls::{Opens, Reads, Writes};
        let world = self.world();
        let (calls, below) = (world.pick(&[Opens, Reads, Writes]), world.pick(paths));
        let (one_in, dice) = (world.pick(&[1, 3, 20]), Random(world.below(u64::MAX)));
        CallFault { calls, below, files: None, one_in, dice }
    }

    /// Lets the calls for one file or folder fail. A stop and a start then get as far as to that path.
    async fn fail_any_path(&self, machine: &Rc<Machine>, ms: i64) {
        let world = self.world();
        let root =
            PathBuf::from(world.pick(&["/store", "/store", "/store", "/store/config", COMMIT_LOG]));
        let file = any_file(world, &machine.host.disk, root.clone()).unwrap_or(root);
        let paths = file.ancestors().filter(|path| path.starts_with("/store"));
        let fault = self.call_fault(&Vec::from_iter(paths.map(Path::to_owned)));
        let restart = async {
            if world.one_in(2) {
                world.sleep(world.between(0, ms / 2)).await;
                // The restart of another broker gives this one new work, or another role.
                let other = world.pick(&self.cluster.servers.brokers());
                let crash =
                    world.pick(&[None, None, Some(CrashKind::Process), Some(CrashKind::Power)]);
                self.take_down(world.pick(&[machine, &other]), crash, self.duration(ms)).await;
            }
        };
        tokio::join!(machine.fail_calls(fault, ms), restart);
    }

    /// Ends a server, and starts it after `ms`. Without a crash, it stops in order.
    async fn take_down(&self, machine: &Rc<Machine>, crash: Option<CrashKind>, ms: i64) {
        let outage = async {
            match crash {
                Some(crash) => machine.crash(crash),
                None => machine.stop_or_kill().await,
            }
            self.world().sleep(ms).await;
        };
        machine.keep_down(outage).await;
    }

    /// Damages the offsets in a file of a broker that is not the master, while no consumer runs.
    async fn flip_offsets(&self, machine: &Rc<Machine>) {
        if machine.running().is_none_or(|running| running.broker.is_master()) {
            return;
        }
        self.cluster.members.borrow().iter().for_each(|member| member.stop(true));
        self.world().sleep(3000).await;
        machine.stop().await;
        self.world().sleep(100).await;
        let (disk, path) = (&machine.host.disk, "/store/config/consumerOffset.json".as_ref());
        let content = disk.read_whole(path).ok().flatten().unwrap_or_default();
        if let Some(damaged) = with_larger_offsets(&content) {
            let _ = disk.write_whole(path, damaged.as_bytes());
        }
        machine.start();
        self.world().sleep(3000).await;
        self.cluster.members.borrow().iter().for_each(|member| member.start());
    }

    fn stall_disk(&self, machine: &Machine, below: &str, ms: i64) {
        self.note_stall(machine, below, ms);
        machine
            .stall_disk(SyncStall { below: below.into(), saves_first: self.world().one_in(2) }, ms);
    }

    /// Makes syncs below a path wait again and again.
    async fn slow_down_disk(&self, machine: &Machine, below: &str, ms: i64) {
        self.note_stall(machine, below, ms);
        let world = self.world();
        let (ends, longest) = (world.now().plus(ms), world.pick(&[100, 2000]));
        while world.now() < ends {
            let moment = world.between(1, longest).min(ends.since(world.now()));
            machine.stall_disk(
                SyncStall { below: below.into(), saves_first: world.one_in(2) },
                moment,
            );
            world.sleep(moment + world.between(1, 3)).await;
        }
    }

    fn note_stall(&self, machine: &Machine, below: &str, ms: i64) {
        let has_log = Path::new(COMMIT_LOG).starts_with(below);
        machine.note_impairment(
            if has_log { Impairment::FlushStall } else { Impairment::OtherStall },
            ms,
        );
        self.cluster.note(EventKind::Note(format!("only syncs below {below}")));
    }

    /// Cuts the power of a master behind the proxy, and counts the sends that still wait for it.
    async fn go_dark(&self, machine: &Rc<Machine>) {
        /// The proxy has this long to notice it.
        const FAILURE_DETECTION_MS: i64 = 4000;
        let (world, Some(route)) = (self.world(), &self.cluster.to_proxy) else { return };
        let client = Client::new(route);
        let send = async || {
            let probe = grpc::send(
                &client,
                witness::PROBE_TOPIC,
                MessageId(1),
                MessageKind::Plain,
                None,
                TIMEOUT_MS,
            );
            let began = world.now();
            let _ = probe.await;
            world.now().since(began) > TIMEOUT_MS - 500
        };
        // The proxy must know both masters as healthy.
        self.cluster.heal();
        world.sleep(35_000).await;
        self.cluster.heal();
        for broker in self.cluster.broker_addrs() {
            AdminClient::new(&Client::new(&route.to(broker)))
                .create_topic(witness::PROBE_TOPIC, 1)
                .await;
        }
        world.sleep(15_000).await;
        machine.crash(CrashKind::Power);
        let (began, mut count) = (world.now(), 0);
        while world.now() < began.plus(20_000) {
            let is_counted = world.now() > began.plus(FAILURE_DETECTION_MS);
            count += u32::from(send().await && is_counted);
            world.sleep(300).await;
        }
        if count > 0 {
            let details = format!("{count} sends have waited for a silent master");
            self.cluster.history().report(Anomaly::Unavailable, details);
        }
        machine.start();
    }

    /// Drops the packets between a machine and all other servers. Some firewalls also reset connections.
    fn cut_off(&self, machine: &Machine, ms: i64) {
        machine.note_impairment(Impairment::Network, ms);
        let (own, resets) = (machine.host.ip, self.world().one_in(4));
        for other in self.cluster.servers.all().iter().filter(|other| other.host.ip != own) {
            self.separate(own, other.host.ip, ms);
            if resets {
                self.cluster.route.site.ports.network.reset(other.host.ip, own);
            }
        }
    }

    /// Drops some kinds of the proxy's requests. So a call fails also between two of its requests.
    async fn lose_requests(&self, ms: i64) {
        let (world, Cluster { servers, route, .. }) = (self.world(), &*self.cluster);
        let (Some(proxy), ports) = (&servers.proxy, &route.site.ports) else { return };
        let mut codes = BTreeSet::from_iter(ports.received.borrow().keys().map(|(_, code)| *code));
        codes.retain(|_| world.one_in(3));
        servers.brokers().iter().for_each(|it| it.note_impairment(Impairment::Network, ms));
        self.cluster.note(EventKind::Note(format!("only the proxy's requests {codes:?}")));
        ports.dropped.borrow_mut().extend(codes.iter().map(|code| (proxy.host.ip, *code)));
        world.sleep(ms).await;
        ports.dropped.borrow_mut().retain(|(_, code)| !codes.contains(code));
    }

    fn separate(&self, one: IpAddr, other: IpAddr, ms: i64) {
        let network = &self.cluster.route.site.ports.network;
        network.cut(one, other, ms);
        network.cut(other, one, ms);
    }

    /// Lets a leader lose the end of its log, and gives it a chance to be the next master, too.
    async fn return_lead(&self) {
        let world = self.world();
        let leads = |one: &Rc<Machine>| one.running().is_some_and(|it| it.store.epoch().is_some());
        let (leaders, others): (Vec<_>, Vec<_>) =
            self.cluster.servers.brokers().into_iter().partition(leads);
        let [leader] = &leaders[..] else { return };
        let ms = world.between(1000, 3500);
        // A promotion needs these threads.
        others.iter().for_each(|other| other.hang("blocking", ms + 3000));
        self.cut_off(leader, ms);
        world.sleep(ms + 2000).await;
        let Some(successor) = others.into_iter().find(leads) else { return };
        successor.crash(CrashKind::Process);
        world.sleep(2000).await;
        successor.start();
    }
}

/// Draws the kind of call and the kinds of files, so that rare calls fail as often as common ones.
fn fault_by_kind(world: &SimExecutor) -> CallFault {
    use FailingCalls::{Lists, Opens, Reads, Removals, WholeReads, WholeWrites, Writes};
    let calls = world.pick(&[
        Opens,
        Reads,
        Reads,
        Writes,
        WholeReads,
        WholeWrites,
        WholeWrites,
        Lists,
        Removals,
    ]);
    // A start gets to its later calls only if few kinds of files fail.
    let files = FileKinds { one_in: world.pick(&[1, 3, 3, 10]), salt: world.below(u64::MAX) };
    let (one_in, dice) = (world.pick(&[1, 1, 3]), Random(world.below(u64::MAX)));
    CallFault { calls, below: "/".into(), files: Some(files), one_in, dice }
}

/// The content of `consumerOffset.json`, with one added to each offset.
fn with_larger_offsets(content: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(content).ok()?;
    let (head, offsets) = text.split_at(text.find("\"offsetTable\"")?);
    let larger = |part: &str| {
        let (number, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        number.parse::<u64>().map_or_else(|_| part.to_owned(), |it| format!("{}{rest}", it + 1))
    };
    Some(head.to_owned() + &offsets.split(':').map(larger).collect::<Vec<_>>().join(":"))
}
