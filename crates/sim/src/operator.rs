//! The operator, who mostly does what the documents say. Faults may happen during each step.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_broker::Role;
use skua_checker::{Anomaly, Event, EventKind, Operation};
use skua_protocol::Command;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{ControllerElectMaster, HandOver, RaftControl};
use skua_store::Disk;
use skua_store::disk::CrashKind;

use crate::client::admin::AdminClient;
use crate::client::{Client, producer, witness};
use crate::cluster::Cluster;
use crate::drain;
use crate::machine::{Machine, Release, RunningBroker};
use crate::plan::{BrokerTopology, Fault, Feature, FlushMode, LIMITS};
use crate::servers::RAFT_PORT;
use crate::tiered::BUCKET_URL;
use crate::world::channel::Signal;
use crate::world::{OPERATOR_TASK_OWNER, SimExecutor};

/// Milliseconds between two looks of the operator at the brokers.
const POLL_INTERVAL_MS: i64 = 3000;
/// A slave with this file copies the whole log again.
const REFILL_MARKER: &str = "/store/filling";

pub(crate) struct Operator {
    cluster: Rc<Cluster>,
    /// The operator changes roles, members or stores, and does only one such thing at a time.
    is_busy: Cell<bool>,
    /// The master from which the last command was to move the role.
    old_master: Cell<Option<SocketAddr>>,
    faults_end: Signal,
}

impl Operator {
    pub(crate) fn start(cluster: &Rc<Cluster>) -> Rc<Self> {
        let (is_busy, old_master, faults_end) = Default::default();
        let operator = Rc::new(Self { cluster: cluster.clone(), is_busy, old_master, faults_end });
        cluster.world().spawn(OPERATOR_TASK_OWNER, operator.clone().repair_brokers());
        operator
    }

    fn world(&self) -> &SimExecutor {
        self.cluster.world()
    }

    fn note(&self, what: EventKind) {
        self.cluster.note(what);
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.get()
    }

    /// Interrupts a drain, so that its undo begins.
    pub(crate) fn end_commands(&self) {
        self.faults_end.give();
    }

    /// Describes a command that still runs, or that has not done its job.
    pub(crate) fn unfinished(&self) -> Option<(Anomaly, String)> {
        if self.is_busy() {
            return Some((Anomaly::FailedCommand, "a command does not end".to_owned()));
        }
        let mut brokers = self.cluster.servers.brokers().into_iter();
        let closed =
            brokers.find(|it| it.running().is_some_and(|it| it.broker.permission() != 6))?;
        Some((
            Anomaly::FailedCommand,
            format!("{} stays closed after an undone drain", closed.name),
        ))
    }

    async fn record(&self, operation: Operation, steps: impl Future<Output = ()>) {
        self.note(EventKind::Operator { operation, is_done: false });
        steps.await;
        self.note(EventKind::Operator { operation, is_done: true });
    }

    /// Runs a command in the background, unless the operator is busy.
    fn spawn_command(
        self: &Rc<Self>,
        operation: Operation,
        steps: impl Future<Output = ()> + 'static,
    ) {
        if self.is_busy.replace(true) {
            return;
        }
        let operator = self.clone();
        self.world().spawn(OPERATOR_TASK_OWNER, async move {
            operator.record(operation, steps).await;
            operator.is_busy.set(false);
        });
    }

    /// Does what the errors of brokers tell an operator to do.
    async fn repair_brokers(self: Rc<Self>) {
        let plan = &self.cluster.plan;
        // The last common record of two logs can expire only in these plans.
        let expires_at_once = plan.has(Feature::ObjectStore) || plan.has(Feature::FilesExpire);
        let replaces_logs =
            plan.faults.iter().any(|it| matches!(it, Fault::CopyRestored | Fault::PromotedByHand));
        loop {
            self.world().sleep(POLL_INTERVAL_MS).await;
            let brokers = &self.cluster.servers.brokers();
            for machine in brokers {
                let link = machine.running().and_then(|running| running.broker.link_to_master());
                let error = link.and_then(|link| link.error).unwrap_or_default();
                if error.contains("slaveRefill=DIVERGED") && expires_at_once {
                    machine.set_keys(&[("slaveRefill", "DIVERGED")]);
                    machine.keep_down(machine.stop_or_kill()).await;
                }
                if error.contains("no record in common") && (expires_at_once || replaces_logs) {
                    assert!(error.contains("`skua store set-aside`"), "no way out in: {error}");
                    machine.lose_store();
                    machine.start();
                }
                if error.contains("`touch ") {
                    self.note(EventKind::Note(format!(
                        "{} is told to fill its store again",
                        machine.name
                    )));
                    let _ = machine.host.disk.write_whole(REFILL_MARKER.as_ref(), b"");
                }
                self.correct_broker_id(machine);
                self.correct_members(machine);
                if let Some(why) = machine.refusal.take() {
                    // With wrong clocks, the earlier of two promotions can have the later epoch.
                    if why.contains("`echo restored")
                        && !is_slave(machine)
                        && brokers.iter().filter(|it| !is_slave(it)).count() == 1
                        && knows_successor(machine)
                    {
                        self.note(EventKind::Note(format!(
                            "{} is told to stay master",
                            machine.name
                        )));
                        let _ =
                            skua_store::note_possible_loss(&machine.host.disk, "/store".as_ref());
                    }
                    machine.start();
                }
            }
            self.repair_waiting_brokers();
            let log_of_slave = |one: &Rc<Machine>| {
                let running = one.running().filter(|_| is_slave(one))?;
                matches!(running.broker.role(), Role::Slave(_)).then(|| running.store.appended())
            };
            let was_master = |one: &Machine| self.old_master.get() == Some(one.addr());
            if let [first, second] = &brokers[..]
                && brokers.iter().all(|one| log_of_slave(one).is_some())
                && let Some(successor) =
                    brokers.iter().max_by_key(|one| (log_of_slave(one), was_master(one)))
                && !self.is_busy.replace(true)
            {
                let steps = async {
                    first.stop_or_kill().await;
                    second.stop_or_kill().await;
                    if is_slave(first) && is_slave(second) {
                        self.make_master(successor);
                    }
                };
                first.keep_down(second.keep_down(steps)).await;
                self.is_busy.set(false);
            }
        }
    }

    /// Takes `brokerIdentity` from a backup, when the broker's log names that file.
    fn correct_broker_id(&self, machine: &Rc<Machine>) {
        let complains = |event: &Event| {
            matches!(&event.what, EventKind::Logged { machine: name, text }
                if *name == machine.name && text.contains("does not know broker id"))
        };
        if machine.has_damaged("/store/brokerIdentity")
            && self.cluster.history().events().iter().any(complains)
        {
            machine.crash(CrashKind::Process);
            machine.undo_damage(&machine.host.disk);
            machine.start();
        }
    }

    /// Repairs a broker from the files of the others, if their starts wait for each other.
    fn repair_waiting_brokers(&self) {
        let mut waiting = self.cluster.replicas();
        waiting
            .iter()
            .filter(|it| it.running().is_some())
            .for_each(|it| it.waits_for_copy.set(false));
        waiting.retain(|it| it.waits_for_copy.get());
        let [first, others @ ..] = &waiting[..] else { return };
        if !others.is_empty() {
            first.waits_for_copy.set(false);
            first.crash(CrashKind::Process);
            let result = first.repair_from(others);
            self.note(EventKind::Note(format!(
                "{} is repaired from files: {result:?}",
                first.name
            )));
            first.start();
        }
    }

    /// Ends the wait of a pair's master for a slave that exists only in a damaged file.
    fn correct_members(&self, machine: &Rc<Machine>) {
        let (disk, path) = (&machine.host.disk, "/store/members".as_ref());
        let waits = machine.key("brokerRole").is_some_and(|role| role != "SLAVE")
            && machine.running().is_some_and(|it| it.broker.role() == Role::Neither(MASTER_ID));
        let Some(Ok(Some(text))) = waits.then(|| disk.read_text(path)) else { return };
        let brokers = self.cluster.servers.brokers();
        if !text.lines().all(|line| brokers.iter().any(|it| it.addr().to_string() == line)) {
            machine.crash(CrashKind::Process);
            let _ = disk.write_whole(path, b"");
            machine.start();
        }
    }

    pub(crate) async fn reset_offsets(&self) {
        let (world, Cluster { plan, route, .. }) = (self.world(), &*self.cluster);
        let (group, topic) = (world.pick(&plan.groups).name, world.pick(&plan.topics).0);
        let back_ms = world.one_in(2).then(|| world.paced(world.between(0, 20_000)));
        AdminClient::new(&Client::new(route)).reset_offsets(&group, &topic, back_ms).await;
    }

    pub(crate) fn change_key(&self, machine: &Machine) {
        let world = self.world();
        let (key, least, most) = world.pick(&LIMITS);
        if key == "transactionCheckMax" && self.cluster.plan.brokers == BrokerTopology::Proxied {
            return;
        }
        // The guarantees of `ASYNC_FLUSH` also hold for a mix of both modes.
        let (key, value) = if self.cluster.plan.flush == FlushMode::Async && world.one_in(2) {
            ("flushDiskType", world.pick(&["SYNC_FLUSH", "ASYNC_FLUSH"]).to_owned())
        } else {
            (key, world.between(least, most).to_string())
        };
        self.note(EventKind::Note(format!("{} gets {key}={value}", machine.name)));
        machine.set_keys(&[(key, &value)]);
    }

    /// Does one step of "Version compatibility" in `upgrade.md`. The old process may crash instead of
    /// its stop.
    pub(crate) async fn upgrade(&self, machine: &Rc<Machine>, crash: Option<CrashKind>, ms: i64) {
        let steps = async {
            match crash {
                Some(crash) => machine.crash(crash),
                None => machine.stop_or_kill().await,
            }
            let brokers = self.cluster.servers.brokers();
            let any_has = |release| brokers.iter().any(|it| it.release.get() == release);
            let release = match machine.release.get() {
                Release::Next if !any_has(Release::NextWithNewFormat) && self.world().one_in(3) => {
                    Release::Current
                }
                _ if any_has(Release::Current) => Release::Next,
                _ => Release::NextWithNewFormat,
            };
            machine.release.set(release);
            self.note(EventKind::Note(format!("{} gets the release {release:?}", machine.name)));
            self.world().sleep(ms).await;
        };
        machine.keep_down(steps).await;
    }

    /// Gives a broker an empty disk, if other brokers have all its messages.
    pub(crate) async fn replace_disk(&self, machine: &Rc<Machine>, ms: i64) {
        let is_copy = if self.cluster.plan.brokers == BrokerTopology::Group {
            self.cluster.has_one_log() && self.cluster.is_ready.get()
        } else {
            is_slave(machine) && !self.cluster.servers.brokers().iter().all(|one| is_slave(one))
        };
        if is_copy && !self.is_busy() {
            machine.lose_store();
            machine.keep_down(self.world().sleep(ms)).await;
        }
    }

    /// The master of a pair fails for `ms`, and the operator follows "Manual failover" in
    /// `switch-master.md`. Sometimes the old master boots before its file is changed.
    pub(crate) async fn promote_by_hand(&self, crash: CrashKind, ms: i64) {
        let (slaves, masters): (Vec<_>, Vec<_>) =
            self.cluster.servers.brokers().into_iter().partition(|one| is_slave(one));
        let (world, ([slave], [master])) = (self.world(), (&slaves[..], &masters[..])) else {
            return;
        };
        let is_copy = slave.running().is_some_and(|it| it.store.appended().0 > 0)
            && !slave.host.disk.exists(REFILL_MARKER.as_ref());
        if !is_copy || !self.cluster.is_only_master(master) || self.is_busy.replace(true) {
            return;
        }
        let demote = || master.set_keys(&[("brokerRole", "SLAVE"), ("brokerId", "1")]);
        let promote = master.keep_down(async {
            let edit = async {
                slave.stop_or_kill().await;
                self.make_master(slave);
            };
            slave.keep_down(edit).await;
            world.sleep(ms).await;
        });
        let epoch_of = |it: &Machine| {
            it.running().filter(|it| it.broker.is_master()).map(|it| it.broker.logged_epoch())
        };
        let old_epoch = epoch_of(master);
        master.crash(crash);
        if world.one_in(3) {
            let mistake = async {
                promote.await;
                let (since, had_successor) =
                    (self.cluster.history().now(), epoch_of(slave) > old_epoch);
                let hears = async {
                    while !is_slave(master) && !knows_successor(master) {
                        world.sleep(200).await;
                    }
                    let machine = master.name.clone();
                    self.note(EventKind::StaleMasterRan { machine, since, had_successor });
                };
                let correction = async {
                    master.stop_or_kill().await;
                    demote();
                };
                let notices = async {
                    world.sleep(world.between(1, self.cluster.plan.fault_ms_max)).await;
                    master.keep_down(correction).await;
                };
                tokio::join!(biased; hears, notices);
            };
            self.record(Operation::StaleMaster, mistake).await;
        } else {
            demote();
            promote.await;
        }
        self.is_busy.set(false);
    }

    /// Changes the file of a stopped slave.
    fn make_master(&self, slave: &Machine) {
        let is_sync = self.cluster.plan.brokers == BrokerTopology::Pair;
        let role = if is_sync { "SYNC_MASTER" } else { "ASYNC_MASTER" };
        self.note(EventKind::ManualFailover { machine: slave.name.clone() });
        slave.set_keys(&[("brokerRole", role), ("brokerId", "0")]);
    }

    /// Copies a store, and restores it after `ms`, as `backup.md` says.
    pub(crate) async fn restore_copy(&self, machine: &Rc<Machine>, ms: i64) {
        let (world, cluster) = (self.world(), &self.cluster);
        if !cluster.is_ready.get() || is_slave(machine) || self.is_busy.replace(true) {
            return;
        }
        let copied_at = cluster.history().now();
        let backup = async {
            machine.stop_or_kill().await;
            let copy = machine.host.disk.copy();
            skua_store::note_possible_loss(&copy, "/store".as_ref())
                .expect("a disk without faults");
            copy
        };
        let copy = machine.keep_down(backup).await;
        world.sleep(ms).await;
        let restore = async {
            let store = machine.running().map(|running| running.store);
            machine.stop_or_kill().await;
            let has_all = |other: &Rc<Machine>| {
                other
                    .running()
                    .zip(store.as_ref())
                    .is_some_and(|(other, own)| other.store.appended() >= own.appended())
            };
            // Another fault could take that broker away before this one has its messages.
            let is_kept = cluster.plan.faults.iter().all(|fault| *fault == Fault::CopyRestored)
                && !cluster.plan.has(Feature::CrashesInRecovery)
// The copy can end before the first file of that broker.
&& !cluster.plan.has(Feature::FilesExpire)
                && cluster.replicas().iter().any(has_all);
            let lacks_since = (!is_kept).then_some(copied_at);
            self.note(EventKind::Restored { machine: machine.name.clone(), lacks_since });
            machine.host.disk.restore(&copy);
        };
        machine.keep_down(restore).await;
        world.within(30_000, witness::until_served(&cluster.tools, cluster)).await;
        self.is_busy.set(false);
    }

    /// Copies a store to another disk, if its broker has stopped in order.
    pub(crate) async fn move_store(&self, machine: &Rc<Machine>, ms: i64) {
        let steps = async {
            machine.stop_or_kill().await;
            let disk = &machine.host.disk;
            if !disk.exists("/store/abort".as_ref()) {
                disk.restore(&disk.copy());
            }
            self.world().sleep(ms).await;
            self.note(EventKind::StoreMoved { machine: machine.name.clone() });
        };
        machine.keep_down(steps).await;
    }

    /// Follows "A master with an empty store" in `after-a-crash.md`, if the slave has flushed the whole log.
    pub(crate) async fn replace_disk_of_master(&self, ms: i64) {
        let (world, cluster) = (self.world(), &self.cluster);
        let Some(master) = cluster.master().filter(|it| cluster.is_only_master(it)) else { return };
        let Some(store) = master.running().map(|running| running.store) else { return };
        if !cluster.is_ready.get() || is_slave(&master) || self.is_busy.replace(true) {
            return;
        }
        let steps = async {
            master.stop_or_kill().await;
            world.sleep(ms).await;
            let mut others = cluster.replicas().into_iter().filter_map(|it| it.running());
            if others.any(|slave| slave.store.flushed_offset() == store.appended()) {
                master.lose_store();
                self.note(EventKind::Restored { machine: master.name.clone(), lacks_since: None });
            }
        };
        master.keep_down(steps).await;
        self.is_busy.set(false);
    }

    /// All members lose power. The operator runs `skua raft give-up` for the one that boots last.
    pub(crate) async fn give_up_voter(&self, late: &Rc<Machine>, ms: i64) {
        let (world, cluster) = (self.world(), &self.cluster);
        let asked =
            RaftControl { action: "give-up".into(), id: Some(member_id(late)), address: None };
        let steps = async {
            for member in cluster.servers.brokers() {
                member.crash(CrashKind::Power);
                member.start();
            }
            world.sleep(2000).await;
            for member in cluster.broker_addrs() {
                let _ = cluster.tools.link.call_at(member, Command::request(&asked), 500).await;
            }
            world.sleep(ms).await;
        };
        late.keep_down(steps).await;
    }

    pub(crate) fn drain_and_undo(self: &Rc<Self>) {
        let (cluster, faults_end) = (self.cluster.clone(), self.faults_end.clone());
        if cluster.is_ready.get() {
            self.spawn_command(Operation::Drain, async move {
                drain::drain_and_undo(&cluster, faults_end.wait()).await;
            });
        }
    }

    pub(crate) async fn run_second_cluster(&self, ms: i64) {
        if !self.cluster.is_ready.get() || self.is_busy.replace(true) {
            return;
        }
        let steps = async {
            let other = self.cluster.servers.spare();
            let bucket = self.cluster.route.site.ports.object_stores.at(BUCKET_URL);
            let has_backup = bucket.paths(".segment").iter().any(|path| path.contains("broker-a"));
            other.start();
            let client = Client::new(&self.cluster.route.to(other.addr()));
            self.world().within(ms, producer::send_bulk(&client, 20, ms)).await;
            if has_backup && other.running().is_some() {
                self.cluster
                    .history()
                    .report(Anomaly::TwoMasters, "two clusters write to one folder of the bucket");
            }
            other.retire();
        };
        self.record(Operation::SecondCluster, steps).await;
        self.is_busy.set(false);
    }

    /// Follows "Replace a machine" in `change-members.md`. Other faults may happen meanwhile.
    pub(crate) fn replace_member(self: &Rc<Self>, old: Rc<Machine>) {
        if !self.cluster.servers.brokers().iter().any(|member| Rc::ptr_eq(member, &old)) {
            return;
        }
        let operator = self.clone();
        self.spawn_command(Operation::MemberChange, async move {
            let (world, servers) = (operator.world(), &operator.cluster.servers);
            let new = servers.add_member();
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
            let runs_on = operator.cluster.plan.has(Feature::RemovedMemberRuns);
            // A command without an answer may have been done. Its repetition then says so.
            for (action, member, repeated) in
                [("add", &new, "is a member already"), ("remove", &old, "is not a member")]
            {
                if runs_on && action == "remove" {
                    old.crash(CrashKind::Process);
                    old.start_after(world.between(1, 3000));
                }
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
            if runs_on {
                world.sleep(6000).await;
            }
            servers.remove_member(&old);
        });
    }

    /// Moves the role of master with the command of the mode. Other faults may happen meanwhile.
    pub(crate) fn move_lead(self: &Rc<Self>, crashes: bool) {
        let (world, brokers) = (self.world(), &self.cluster.servers.brokers());
        let leads = |one: &&Rc<Machine>| one.running().is_some_and(|it| it.broker.is_master());
        let (Some(from), nth) = (brokers.iter().find(leads), world.below(brokers.len() as u64))
        else {
            return;
        };
        let to = brokers[nth as usize].clone();
        let Some(id) = to.running().map(|running| running.broker.role().id()) else { return };
        if id == MASTER_ID || self.is_busy() {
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
                    resigned_epoch: None,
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
        self.note(EventKind::Note(format!("the role moves from {} to {}", from.name, to.name)));
        self.old_master.set(Some(from.addr()));
        if crashes {
            let crash = world.pick(&[CrashKind::Process, CrashKind::Process, CrashKind::Power]);
            world.pick(&[from, &to]).crash_in(world.below(40), crash, world.pick(&[10, 10, 2000]));
        }
        let (operator, from) = (self.clone(), from.clone());
        let operation = if is_handover { Operation::Handover } else { Operation::Election };
        self.spawn_command(operation, async move {
            let cluster = &operator.cluster;
            // Sometimes the operator ends the command at once.
            let (tool, ms) =
                (Client::new(&cluster.route), cluster.world().pick(&[60_000, 60_000, 10]));
            let answer = tool.link.call_at(addr, request, ms).await;
            let said = answer.map(|answer| answer.remark.unwrap_or("done".into()).to_string());
            cluster.note(EventKind::Note(format!("the move ends: {said:?}")));
            // The broker goes on with the handover after the command has ended, or begins it only then.
            if said.is_err() {
                cluster.world().sleep(1000).await;
            }
            let hands_over = |it: RunningBroker| {
                !it.broker.is_master() && it.broker.leadership().led_epoch().is_some()
            };
            while from.running().is_some_and(hands_over) {
                cluster.world().sleep(POLL_INTERVAL_MS).await;
            }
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

fn knows_successor(machine: &Machine) -> bool {
    let last_run = machine.host.disk.read_text("/store/lastRun".as_ref());
    last_run.ok().flatten().is_some_and(|text| text.contains("replaced"))
}
