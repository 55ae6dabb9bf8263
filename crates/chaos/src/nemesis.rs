//! Causes the faults of a plan.

use std::collections::BTreeMap;
use std::process::Command;
use std::{slice, thread};

use rustix::process::Signal;
use skua_checker::{Anomaly, EventKind, Impairment, Mode, Operation, ShutdownKind};
use skua_interop::skua_binary;
use skua_seeds::Random;

use crate::cluster::{ADMIN, Cluster, SLAVE_KEYS, broker_name};
use crate::disk::Disk;
use crate::history::History;
use crate::machine::{Machine, Role};
use crate::network::{self, PacketFilter};
use crate::plan::{Fault, FaultKind, Feature, Target};
use crate::run::RECOVERY_TIMEOUT_MS;
use crate::system::{retry, sleep_ms};
use crate::workload::hostile;

/// The longest wait for an acknowledged send before an incident.
const TRAFFIC_WAIT_MS: u64 = 30_000;
/// The exit status of `timeout` for a command that it has ended.
const TIMED_OUT: i32 = 124;

/// Returns after the end of the last fault, with the number of faults of each kind.
pub(crate) fn run(cluster: &Cluster) -> BTreeMap<FaultKind, usize> {
    let Cluster { plan, history, .. } = cluster;
    let (end, mut counts) = (history.now() + plan.faulty_ms as i64, BTreeMap::new());
    let recovers = || retry(RECOVERY_TIMEOUT_MS, || cluster.check_health()).is_ok();
    for (nth, faults) in plan.incidents.iter().enumerate() {
        let needs_health = plan.needs_healthy_cluster(faults[0].kind);
        if history.now() > end || needs_health && !recovers() {
            break;
        }
        // Most incidents meet traffic. The others meet the recovery from the incident before.
        if needs_health || nth % 4 != 3 {
            history.wait_for_acknowledgement(TRAFFIC_WAIT_MS);
        }
        thread::scope(|scope| {
            for fault in faults {
                *counts.entry(fault.kind).or_default() += 1;
                scope.spawn(|| inject(cluster, fault));
            }
        });
    }
    history.record(EventKind::FaultsEnd);
    counts
}

fn choose_machine<'a>(cluster: &'a Cluster, fault: &Fault, random: &mut Random) -> &'a Machine {
    use FaultKind::*;
    let master = cluster.master(random.below(cluster.plan.replica_sets as u64) as usize);
    let other = |random: &mut Random| {
        *random.pick(&Vec::from_iter(cluster.brokers().iter().filter(|it| it.ip != master.ip)))
    };
    let machine = match fault.target {
        Target::Master => master,
        Target::Broker => random.pick(cluster.brokers()),
        Target::Coordinator => random.pick(cluster.coordinators()),
    };
    match (fault.kind, machine.role) {
        (DiskLoss, Role::Broker { .. }) if !cluster.plan.is_pair() => machine,
        (Handover | DiskLoss | ManualFailover, _) => other(random),
        (VolumeFailure | CacheEviction | DiskFull, Role::NameServer)
        | (SlowClients, Role::NameServer | Role::Controller) => master,
        _ => machine,
    }
}

/// Causes one fault, and returns at its end.
fn inject(cluster: &Cluster, fault: &Fault) {
    let (history, random) = (cluster.history, &mut Random(fault.seed));
    let Fault { kind, delay_ms, duration_ms, .. } = *fault;
    sleep_ms(delay_ms);
    // The newest write is the easiest one to lose.
    history.wait_for_acknowledgement(200);
    let machine = choose_machine(cluster, fault, random);
    let (name, one, since) = (&machine.name, slice::from_ref(machine), history.now());
    history.record(EventKind::Note(format!("fault: {kind:?}, {name}, {duration_ms} ms")));
    let hold = || sleep_ms(duration_ms);
    let hold_filter = |_filter: PacketFilter| {
        hold();
        Impairment::Network
    };
    let mut down = |machines, how| take_down(history, machines, how, duration_ms, random);
    let others = cluster.machines.iter().filter(|it| it.ip != machine.ip);
    let paths = Vec::from_iter(others.flat_map(|it| [(machine.ip, it.ip), (it.ip, machine.ip)]));
    let how = match kind {
        FaultKind::Kill => return down(one, ShutdownKind::Killed),
        FaultKind::KillAll => return down(cluster.brokers(), ShutdownKind::Killed),
        FaultKind::Stop => return down(one, ShutdownKind::Stopped),
        FaultKind::PowerCut => return down(one, ShutdownKind::PowerCut),
        FaultKind::PowerCutOfAll => return down(&cluster.machines, ShutdownKind::PowerCut),
        FaultKind::VolumeFailure => return down(one, ShutdownKind::VolumeFailure),
        FaultKind::CacheEviction => {
            history.record(EventKind::CacheEvicted { machine: name.clone() });
            return machine.with_disk(Disk::evict_cache);
        }
        FaultKind::Handover => return hand_over(cluster, machine),
        FaultKind::DiskLoss => return lose_disk(cluster, machine, hold),
        FaultKind::ManualFailover => return fail_over(cluster, machine, hold),
        FaultKind::SlowClients => {
            return hostile::exhaust_memory_pools(cluster, machine, duration_ms);
        }
        FaultKind::Freeze => {
            machine.signal(Signal::STOP);
            hold();
            machine.signal(Signal::CONT);
            Impairment::FlushStall
        }
        FaultKind::DiskFull => {
            machine.set_disk_full(true);
            hold();
            machine.set_disk_full(false);
            Impairment::DiskFull
        }
        FaultKind::Partition => hold_filter(PacketFilter::between(&paths, true)),
        FaultKind::OneWayPartition => {
            hold_filter(PacketFilter::between(&[*random.pick(&paths)], true))
        }
        FaultKind::Unreachable => hold_filter(PacketFilter::between(&paths, false)),
        FaultKind::Isolation => hold_filter(PacketFilter::around(machine.ip)),
        FaultKind::SlowLink => {
            network::with_rate_limit(name, *random.pick(&[64, 256, 4000]), hold);
            Impairment::Network
        }
        FaultKind::ConnectionResets => {
            for _ in 0..3 {
                sleep_ms(duration_ms / 3);
                network::reset_connections(name);
            }
            Impairment::Network
        }
    };
    history.record_impairment(name, how, since);
}

/// Ends these servers at the same moment. The first one stays down for `ms`, the others for less.
fn take_down(
    history: &History,
    machines: &[Machine],
    how: ShutdownKind,
    ms: u64,
    random: &mut Random,
) {
    // The steps of a power cut take time, in which no server may flush.
    let frozen_since = (how == ShutdownKind::PowerCut).then(|| history.now());
    if frozen_since.is_some() {
        machines.iter().for_each(|machine| machine.signal(Signal::STOP));
    }
    thread::scope(|scope| {
        for (nth, machine) in machines.iter().enumerate() {
            let ms = if nth == 0 { ms } else { random.below(ms) };
            scope.spawn(move || {
                // A machine without power does not close its connections.
                let silence = frozen_since.map(|_| PacketFilter::around(machine.ip));
                let _outage = machine.take_down(how);
                if let Some(since) = frozen_since {
                    history.record_impairment(&machine.name, Impairment::FlushStall, since);
                }
                sleep_ms(ms);
                drop(silence);
            });
        }
    });
}

/// Runs the operator's command. It may fail, but it must end.
fn hand_over(cluster: &Cluster, successor: &Machine) {
    let Cluster { plan, history, .. } = cluster;
    let words = if plan.mode == Mode::Raft {
        format!("raft transfer {}", successor.name)
    } else {
        format!("cluster switch --catch-up 3 --to {}", successor.addr())
    };
    let mut command = Command::new("timeout");
    command.arg("120").arg(skua_binary()).args(words.split(' ')).env("HOME", ".");
    command.args(["-n", &cluster.addrs(Role::NameServer), "-b", &broker_name(0)]);
    if plan.has(Feature::AccessControl) {
        command.env("SKUA_ACCESS_KEY", ADMIN.0).env("SKUA_SECRET_KEY", ADMIN.1);
    }
    history.record(EventKind::Operator { operation: Operation::Handover, is_done: false });
    let output = command.output().expect("skua runs");
    history.record(EventKind::Operator { operation: Operation::Handover, is_done: true });
    let (status, errors) = (output.status, String::from_utf8_lossy(&output.stderr));
    let result = format!("`skua {words}` ends with {status} {}", errors.trim());
    if status.code() == Some(TIMED_OUT) || status.success() && successor.has_slave_file() {
        history.report(Anomaly::FailedCommand, result);
    } else {
        history.record(EventKind::Note(result));
    }
}

fn lose_disk(cluster: &Cluster, machine: &Machine, while_down: impl FnOnce()) {
    let outage = machine.take_down(ShutdownKind::Killed);
    cluster.history.record(EventKind::StoreLost { machine: machine.name.clone() });
    machine.with_disk(Disk::erase);
    while_down();
    drop(outage);
    // A real copy of the log takes time, and the broker cannot serve as a replica meanwhile.
    let since = cluster.history.now();
    if let Err(why) = retry(RECOVERY_TIMEOUT_MS, || cluster.check_health()) {
        cluster.history.report(Anomaly::NoConvergence, why);
    }
    cluster.history.record_impairment(&machine.name, Impairment::OtherStall, since);
}

/// Follows "Manual failover" in `docs/run/switch-master.md`.
fn fail_over(cluster: &Cluster, slave: &Machine, while_down: impl FnOnce()) {
    let master = cluster.brokers().iter().find(|it| it.ip != slave.ip).expect("a pair");
    lose_disk(cluster, master, || {
        master.configure(SLAVE_KEYS);
        let outage = slave.take_down(ShutdownKind::Stopped);
        cluster.history.record(EventKind::ManualFailover { machine: slave.name.clone() });
        slave.configure(cluster.master_keys());
        drop(outage);
        while_down();
    });
}
