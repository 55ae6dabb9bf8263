//! The operator, who causes faults, and who does what the documents say.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use skua_broker::Role;
use skua_protocol::Command;
use skua_protocol::names::{MASTER_ID, SCHEDULE_TOPIC};
use skua_protocol::request::{ControllerElectMaster, HandOver, RaftControl};
use skua_store::disk::{CrashKind, DiskFaults, SimDisk, SyncStall};
use skua_store::{Disk, WorkerKind};

use crate::client::admin::AdminClient;
use crate::client::{Client, TIMEOUT_MS, grpc, witness};
use crate::cluster::Cluster;
use crate::history::{EventKind, MessageId, MessageKind};
use crate::machine::Machine;
use crate::plan::{BrokerTopology, ConsumeMode, Fault};
use crate::servers::{RAFT_PORT, Servers};
use crate::world::{OPERATOR_TASK_OWNER, START_TIME, SimExecutor};

/// Milliseconds between two looks of the operator at the brokers.
const POLL_INTERVAL_MS: i64 = 3000;
/// The longest stall of a disk.
const DISK_STALL_MS_MAX: i64 = 8000;
const COMMIT_LOG: &str = "/store/commitlog";

pub(crate) struct FaultInjector {
    cluster: Rc<Cluster>,
    /// A fault is going on whose end the checker must see.
    pub is_in_long_fault: Cell<bool>,
    /// A command runs that changes the master or the members. Other faults may happen meanwhile.
    pub is_busy: Cell<bool>,
    /// Two flipped bits could damage all copies of a record.
    has_flipped_bit: Cell<bool>,
    /// The master from which the last command was to move the role.
    old_master: Cell<Option<SocketAddr>>,
}

impl FaultInjector {
    pub(crate) fn new(cluster: &Rc<Cluster>) -> Rc<Self> {
        let (is_in_long_fault, is_busy, has_flipped_bit, old_master) = Default::default();
        Rc::new(Self {
            cluster: cluster.clone(),
            is_in_long_fault,
            is_busy,
            has_flipped_bit,
            old_master,
        })
    }

    fn world(&self) -> &SimExecutor {
        self.cluster.world()
    }

    fn note(&self, what: EventKind) {
        self.cluster.note(what);
    }

    /// Does what the errors of brokers tell an operator to do.
    pub(crate) async fn repair_brokers(self: Rc<Self>) {
        loop {
            self.world().sleep(POLL_INTERVAL_MS).await;
            let brokers = &self.cluster.servers.brokers();
            for machine in brokers {
                let link = machine.running().and_then(|running| running.broker.link_to_master());
                if link.and_then(|link| link.error).is_some_and(|text| text.contains("`touch ")) {
                    let _ = machine.host.disk.write_whole("/store/filling".as_ref(), b"");
                }
            }
            let log_of_slave = |one: &Rc<Machine>| {
                let running = one.running().filter(|_| is_slave(one))?;
                matches!(running.broker.role(), Role::Slave(_)).then(|| running.store.appended())
            };
            let was_master = |one: &Machine| self.old_master.get() == Some(one.addr());
            if brokers.iter().all(|one| log_of_slave(one).is_some())
                && let Some(successor) =
                    brokers.iter().max_by_key(|one| (log_of_slave(one), was_master(one)))
            {
                for one in brokers {
                    one.stop().await;
                }
                if brokers.iter().all(|one| is_slave(one)) {
                    if !was_master(successor) {
                        let action = format!("{} has the longer log", successor.name);
                        self.note(EventKind::ByHand {
                            action,
                            lacks_since: None,
                            is_promotion: true,
                        });
                    }
                    self.make_master(successor);
                }
                self.world().sleep(10).await;
                brokers.iter().for_each(|one| one.start());
            }
        }
    }

    /// Causes faults until the task is ended.
    pub(crate) async fn fail(self: Rc<Self>) {
        let world = self.world();
        loop {
            world.sleep(world.between(1, 2 * self.cluster.plan.fault_every_ms)).await;
            let fault = world.pick(&self.cluster.plan.faults);
            self.is_in_long_fault.set(fault.is_long());
            self.deal(fault).await;
            self.is_in_long_fault.set(false);
        }
    }

    /// Causes one fault and then does what an operator would do.
    async fn deal(self: &Rc<Self>, fault: Fault) {
        let world = self.world();
        let brokers = self.cluster.servers.brokers();
        let master = brokers.iter().find(|one| one.addr() == self.cluster.route.master.get());
        let machine = match master {
            Some(master) if world.one_in(3) => master.clone(),
            _ => world.pick(&brokers),
        };
        let off_ms = world.paced(world.between(10, 3000));
        match fault {
            Fault::Restart => machine.stop().await,
            Fault::KillProcess => machine.crash(CrashKind::Process),
            Fault::PowerCut => machine.crash(CrashKind::Power),
            Fault::LongOutage => {
                machine.crash(CrashKind::Process);
                world.sleep(world.paced(world.between(0, 30_000))).await;
            }
            Fault::OffsetFlips => return self.flip_offsets(&machine).await,
            Fault::BitFlips => return self.flip_bit(&machine).await,
            Fault::PromotedByHand => return self.promote_by_hand().await,
            Fault::CopyRestored => return self.restore_copy(&machine).await,
            Fault::MemberReplaced => return self.replace_member(machine),
            Fault::MasterGoesDark => return self.go_dark(&machine).await,
            Fault::CutInCall => {
                let crash = world.pick(&[CrashKind::Process, CrashKind::Power]);
                return machine.crash_in(
                    world.below(world.paced(200).max(60) as u64),
                    crash,
                    off_ms,
                );
            }
            Fault::DiskStalls => {
                let below =
                    world.pick(&[COMMIT_LOG, "/", "/", "/store/consumequeue", "/store/config"]);
                let ms = world.paced(world.between(500, DISK_STALL_MS_MAX));
                return self.stall_disk(&machine, below, ms, world.one_in(2)).await;
            }
            Fault::StallThenCut => {
                let ms = world.paced(world.between(500, DISK_STALL_MS_MAX));
                self.stall_disk(&machine, COMMIT_LOG, ms, true).await;
                world.sleep(world.between(1, ms)).await;
                machine.crash(CrashKind::Power);
            }
            Fault::WorkHangs => {
                let threads: Vec<_> = WorkerKind::ALL
                    .iter()
                    .map(|worker| worker.name())
                    .chain(skua_broker::ScheduledTaskKind::ALL.map(|work| work.thread_name()))
                    .chain(["raft-sync"])
                    .collect();
                return machine.hang(world.pick(&threads), world.paced(world.between(100, 5000)));
            }
            Fault::DiskFull => {
                let ms = world.paced(world.between(100, 5000));
                self.note(EventKind::DiskFull { machine: machine.name.clone(), ms });
                machine.fail_disk(Some(DiskFaults { no_space: true, ..DiskFaults::default() }));
                world.sleep(ms).await;
                return machine.fail_disk(None);
            }
            Fault::SyncFails => {
                let sync_fails_in = Some(world.below(5));
                self.note(EventKind::SyncFails { machine: machine.name.clone() });
                machine.fail_disk(Some(DiskFaults { sync_fails_in, ..DiskFaults::default() }));
                world.sleep(off_ms).await;
                machine.fail_disk(None);
                if !machine.has_failed() {
                    return;
                }
                machine.stop().await;
            }
            Fault::ConsumerRestarts => {
                let member = world.pick(&self.cluster.members.borrow());
                // The model keeps such offsets only in memory.
                if member.group.mode == ConsumeMode::OwnOffsets {
                    return;
                }
                member.stop(world.one_in(2));
                world.sleep(off_ms).await;
                return member.start();
            }
            Fault::CopyLost => {
                let is_copy = match self.cluster.plan.brokers {
                    BrokerTopology::Single
                    | BrokerTopology::Proxied
                    | BrokerTopology::Controlled => false,
                    BrokerTopology::Pair
                    | BrokerTopology::AsyncPair
                    | BrokerTopology::ActingPair => {
                        let masters = brokers.iter().filter(|one| !is_slave(one));
                        is_slave(&machine) && masters.count() == 1 && !self.is_busy.get()
                    }
                    // This member may have the only copy of some messages.
                    BrokerTopology::Group => self.cluster.has_one_log() && !self.is_busy.get(),
                };
                if !is_copy {
                    return;
                }
                machine.lose_store();
            }
            Fault::NameServerRestarts => {
                let server = world.pick(&self.cluster.servers.name_servers);
                server.crash(CrashKind::Process);
                world.sleep(off_ms).await;
                return server.start();
            }
            Fault::ControllerRestarts | Fault::ProxyRestarts => {
                let Servers { proxy, controllers, .. } = &self.cluster.servers;
                let server = proxy.clone().unwrap_or_else(|| world.pick(controllers));
                match world.pick(&[None, Some(CrashKind::Process), Some(CrashKind::Power)]) {
                    Some(crash) => server.crash(crash),
                    None => server.stop().await,
                }
                world.sleep(off_ms * world.pick(&[1, 1, 6])).await;
                return server.start();
            }
            Fault::CutOff => {
                let ms = world.paced(world.between(100, 25_000));
                return self.cut_off(&machine, ms);
            }
            Fault::OneWay => {
                let other = world.pick(&self.cluster.servers.all());
                let (from, to) = world.pick(&[(&machine, &other), (&other, &machine)]);
                let ms = world.paced(world.between(100, 15_000));
                self.note(EventKind::CutOff { machine: machine.name.clone(), ms });
                self.note(EventKind::Note(format!(
                    "only packets from {} to {}",
                    from.name, to.name
                )));
                if from.host.ip != to.host.ip {
                    self.cluster.route.site.ports.network.cut(from.host.ip, to.host.ip, ms);
                }
                return;
            }
            Fault::Partition => return self.partition(world.between(1000, 70_000)).await,
            Fault::Freeze => return machine.freeze(world.paced(world.between(100, 15_000))),
            Fault::ClockJumps => {
                let ms = world.pick(&[2000, 90_000, 3_600_000]);
                machine.set_clock_error(world.pick(&[ms, ms, -ms]));
                world.sleep(off_ms * 3).await;
                return machine.set_clock_error(0);
            }
            Fault::LeadMoves => return self.move_lead(false),
            Fault::CrashInMove => return self.move_lead(true),
            Fault::LeadReturns => return self.return_lead().await,
            Fault::AllLosePower => {
                self.cluster
                    .servers
                    .brokers()
                    .iter()
                    .for_each(|machine| machine.crash(CrashKind::Power));
                world.sleep(off_ms).await;
                return self.cluster.servers.brokers().iter().for_each(|machine| machine.start());
            }
            Fault::OffsetsReset => {
                let group = world.pick(&self.cluster.plan.groups).name;
                let topic = world.pick(&self.cluster.plan.topics).0;
                let back_ms = if world.one_in(2) {
                    Some(world.paced(world.between(0, 20_000)))
                } else {
                    None
                };
                let admin = AdminClient::new(&Client::new(&self.cluster.route));
                return admin.reset_offsets(&group, &topic, back_ms).await;
            }
        }
        world.sleep(off_ms).await;
        machine.start();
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

    /// Makes syncs below a path wait for a long time, or again and again for a moment.
    async fn stall_disk(&self, machine: &Machine, below: &str, ms: i64, is_one: bool) {
        let (world, keeps_from_flushing) = (self.world(), Path::new(COMMIT_LOG).starts_with(below));
        let (name, ends) = (machine.name.clone(), world.now().plus(ms));
        self.note(EventKind::Hangs { machine: name, work: "the disk", ms, keeps_from_flushing });
        self.note(EventKind::Note(format!("only syncs below {below}")));
        let stall = || SyncStall { below: below.into(), saves_first: world.one_in(2) };
        if is_one {
            return machine.stall_disk(stall(), ms);
        }
        while world.now() < ends {
            let moment = world.between(1, 100).min(ends.since(world.now()));
            machine.stall_disk(stall(), moment);
            world.sleep(moment + world.between(1, 3)).await;
        }
    }

    /// Flips a bit in a file of any kind.
    async fn flip_bit(&self, machine: &Rc<Machine>) {
        let (world, disk) = (self.world(), &machine.host.disk);
        // The commit log can heal only from another broker, and only after it has its checksums.
        let is_copied = !self.cluster.replicas().is_empty() && self.cluster.has_one_log();
        let Some(before) = machine.running() else { return };
        let copied = if is_copied { before.store.appended().0 } else { 0 };
        self.cluster.heal();
        world.sleep(3000).await;
        let is_same = machine.running().is_some_and(|now| Arc::ptr_eq(&now.store, &before.store));
        drop(before);
        let kinds = disk.list("/store".as_ref()).unwrap_or_default();
        if !is_same || kinds.is_empty() || self.has_flipped_bit.get() {
            return;
        }
        let kind = world.pick(&kinds).name;
        let Some(path) = self.any_file(disk, Path::new("/store").join(&kind)) else { return };
        let content = disk.read_whole(&path).ok().flatten().unwrap_or_default();
        let mut used =
            content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
        if kind == "commitlog" {
            let begins = path.file_name().and_then(|name| name.to_str()?.parse().ok());
            used = used.min(copied.saturating_sub(begins.unwrap_or(u64::MAX)));
        }
        if used == 0 {
            return;
        }
        let (offset, file) = (world.below(used) as usize, path.display().to_string());
        let is_delivery_time = file.contains(SCHEDULE_TOPIC) && offset % 20 >= 12;
        let is_logged =
            ["/topics", "/subscriptionGroup", "/consumerOffset", "/auth", "/delayOffset"]
                .iter()
                .any(|table| file.contains(table));
        let can_heal = is_logged
            || !matches!(&*kind, "config" | "timerwheel" | "timerlog") && !is_delivery_time;
        self.note(EventKind::BitFlips { machine: machine.name.clone(), file, offset, can_heal });
        self.has_flipped_bit.set(true);
        match world.pick(&[None, None, Some(CrashKind::Process)]) {
            Some(crash) => {
                machine.crash(crash);
                machine.flip_bit(path, offset, content[offset]);
                machine.start();
            }
            None => machine.flip_bit(path, offset, content[offset]),
        }
    }

    /// A file that is `path` or lies below it.
    fn any_file(&self, disk: &SimDisk, path: PathBuf) -> Option<PathBuf> {
        if disk.open(&path).is_ok() {
            return Some(path);
        }
        let listed = disk.list(&path).ok().filter(|listed| !listed.is_empty())?;
        self.any_file(disk, path.join(self.world().pick(&listed).name))
    }

    /// Ends all other faults, and returns true when sends work and no command runs.
    async fn settle(&self) -> bool {
        let (world, Cluster { tools, .. }) = (self.world(), &*self.cluster);
        self.cluster.heal();
        world.sleep(DISK_STALL_MS_MAX).await;
        self.cluster.heal();
        let brokers = self.cluster.broker_addrs();
        let served = world.within(30_000, witness::until_served(tools, &brokers)).await;
        served.is_some() && !self.is_busy.get()
    }

    /// The master of a pair fails, and the operator follows "Manual failover" in `switch-master.md`.
    async fn promote_by_hand(&self) {
        let (slaves, masters): (Vec<_>, Vec<_>) =
            self.cluster.servers.brokers().into_iter().partition(|one| is_slave(one));
        let ([slave], [master], false) = (&slaves[..], &masters[..], self.is_busy.get()) else {
            return;
        };
        slave.heal();
        let (Some(old), Some(new)) = (master.running(), slave.running()) else { return };
        if !old.broker.is_master() || new.store.appended().0 == 0 {
            return;
        }
        master.crash(CrashKind::Process);
        slave.stop().await;
        let lacks_since = (new.store.flushed_offset() != old.store.appended()).then_some(0);
        let action = format!("{} is made master by hand", slave.name);
        self.note(EventKind::ByHand { action, lacks_since, is_promotion: true });
        master.set_keys(&[("brokerRole", "SLAVE"), ("brokerId", "1")]);
        self.make_master(slave);
        self.world().pause(self.world().between(10, 5000)).await;
        master.start();
    }

    fn make_master(&self, slave: &Rc<Machine>) {
        let is_sync = self.cluster.plan.brokers == BrokerTopology::Pair;
        let role = if is_sync { "SYNC_MASTER" } else { "ASYNC_MASTER" };
        slave.set_keys(&[("brokerRole", role), ("brokerId", "0")]);
        slave.restart();
    }

    /// Copies a store, and restores it some seconds later, as `backup.md` says.
    async fn restore_copy(&self, machine: &Rc<Machine>) {
        let world = self.world();
        if !self.settle().await || is_slave(machine) {
            return;
        }
        machine.stop().await;
        let (copy, copied_at) = (machine.host.disk.copy(), world.now().since(START_TIME));
        machine.start();
        world.sleep(world.between(1000, 10_000)).await;
        let Some(running) = machine.running() else { return };
        machine.stop().await;
        let has_all = |other: &Rc<Machine>| {
            other.running().is_some_and(|other| other.store.appended() >= running.store.appended())
        };
        let lacks_since = (!self.cluster.replicas().iter().any(has_all)).then_some(copied_at);
        let action = format!("{} is restored from its copy", machine.name);
        self.note(EventKind::ByHand { action, lacks_since, is_promotion: false });
        machine.host.disk.restore(&copy);
        machine.start();
        // The other brokers must stay until this one has their newer messages.
        self.settle().await;
    }

    /// Follows "Replace a machine" in `change-members.md`. Other faults may happen meanwhile.
    fn replace_member(self: &Rc<Self>, old: Rc<Machine>) {
        if self.is_busy.replace(true) {
            return;
        }
        let operator = self.clone();
        self.world().spawn(OPERATOR_TASK_OWNER, async move {
            let (world, servers) = (operator.world(), &operator.cluster.servers);
            let new = servers.add_member();
            operator.note(EventKind::LeadMoves {
                to: format!("{} if {} leads", new.name, old.name),
                is_handover: true,
            });
            new.start();
            let address = format!("{}:{RAFT_PORT}", new.host.ip);
            let ask = async |action: &str, member: &Machine| {
                let (id, address) = (Some(member_id(member)), Some(address.as_str().into()));
                let request = Command::request(&RaftControl { action: action.into(), id, address });
                let answer = operator.cluster.tools.link.call(request, 10_000).await;
                let said = match answer {
                    Ok(answer) if answer.code == 0 => "done".to_owned(),
                    Ok(answer) => answer.remark.unwrap_or_default().to_string(),
                    Err(why) => why.to_string(),
                };
                operator.note(EventKind::Note(format!("raft {action} {}: {said}", member.name)));
                said
            };
            // A command without an answer may have been done. Its repetition then says so.
            for (action, member, repeated) in
                [("add", &new, "is a member already"), ("remove", &old, "is not a member")]
            {
                loop {
                    let said = ask(action, member).await;
                    if said == "done" || said.contains(repeated) {
                        break;
                    }
                    if said.contains("transfer the leadership first") {
                        ask("transfer", &new).await;
                    }
                    world.sleep(1000).await;
                }
            }
            servers.remove_member(&old);
            operator.is_busy.set(false);
        });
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
                TIMEOUT_MS,
            );
            let began = world.now();
            let _ = probe.await;
            world.now().since(began) > TIMEOUT_MS - 500
        };
        if !self.settle().await {
            return;
        }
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
        self.note(EventKind::SlowSends { count });
        machine.start();
    }

    /// Drops the packets between a machine and all other servers.
    fn cut_off(&self, machine: &Machine, ms: i64) {
        let (network, own) = (&self.cluster.route.site.ports.network, machine.host.ip);
        for other in self
            .cluster
            .servers
            .all()
            .iter()
            .map(|other| other.host.ip)
            .filter(|other| *other != own)
        {
            network.cut(own, other, ms);
            network.cut(other, own, ms);
        }
        self.note(EventKind::CutOff { machine: machine.name.clone(), ms });
    }

    /// Separates all servers of a healthy cluster, and measures when service is back afterwards.
    async fn partition(&self, ms: i64) {
        let (world, cluster) = (self.world(), &self.cluster);
        if self.settle().await {
            cluster.servers.all().iter().for_each(|machine| self.cut_off(machine, ms));
            world.sleep(ms).await;
            let (ended, brokers) = (world.now(), cluster.broker_addrs());
            world.within(120_000, witness::until_served(&cluster.tools, &brokers)).await;
            self.note(EventKind::ServiceBack { ms: world.now().since(ended) });
        }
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

    /// Moves the role of master with the command of the mode. Other faults may happen meanwhile.
    fn move_lead(self: &Rc<Self>, crashes: bool) {
        let (world, brokers) = (self.world(), &self.cluster.servers.brokers());
        let leads = |one: &&Rc<Machine>| one.running().is_some_and(|it| it.broker.is_master());
        let (Some(from), nth) = (brokers.iter().find(leads), world.below(brokers.len() as u64))
        else {
            return;
        };
        let to = brokers[nth as usize].clone();
        let Some(id) = to.running().map(|running| running.broker.role().id()) else { return };
        if id == MASTER_ID || self.is_busy.replace(true) {
            return;
        }
        let is_handover =
            self.cluster.plan.brokers != BrokerTopology::Controlled || world.one_in(2);
        let (addr, request) = match self.cluster.plan.brokers {
            BrokerTopology::Group => {
                let asked = RaftControl {
                    action: "transfer".into(),
                    id: Some(member_id(&to)),
                    address: None,
                };
                (from.addr(), Command::request(&asked))
            }
            BrokerTopology::Controlled if !is_handover => {
                let asked = ControllerElectMaster {
                    cluster_name: "DefaultCluster".into(),
                    broker_name: "broker-a".into(),
                    broker_id: id,
                    designate_elect: true,
                    invoke_time: None,
                };
                (world.pick(&self.cluster.servers.controllers).addr(), Command::request(&asked))
            }
            _ => {
                let slave_address = to.addr().to_string().into();
                let asked = HandOver {
                    broker_id: id,
                    slave_address,
                    timeout_millis: Some(3000),
                    ..HandOver::default()
                };
                (from.addr(), Command::request(&asked))
            }
        };
        self.note(EventKind::LeadMoves { to: to.name.clone(), is_handover });
        self.old_master.set(Some(from.addr()));
        if crashes {
            let crash = world.pick(&[CrashKind::Process, CrashKind::Process, CrashKind::Power]);
            world.pick(&[from, &to]).crash_in(world.below(40), crash, world.pick(&[10, 10, 2000]));
        }
        let operator = self.clone();
        world.spawn(OPERATOR_TASK_OWNER, async move {
            let cluster = &operator.cluster;
            // Sometimes the operator ends the command at once.
            let (tool, ms) =
                (Client::new(&cluster.route), cluster.world().pick(&[60_000, 60_000, 10]));
            let answer = tool.link.call_at(addr, request, ms).await;
            let said = answer.map(|answer| answer.remark.unwrap_or("done".into()).to_string());
            cluster.note(EventKind::Note(format!("the move ends: {said:?}")));
            operator.is_busy.set(false);
        });
    }
}

/// The number in the name of a group's member.
fn member_id(machine: &Machine) -> i64 {
    machine.name[1..].parse().expect("brokers are named n0, n1 and so on")
}

fn is_slave(machine: &Machine) -> bool {
    machine.key("brokerRole").as_deref() == Some("SLAVE")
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
