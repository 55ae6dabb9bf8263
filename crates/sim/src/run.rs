//! Runs a plan and checks the resulting history.

use std::rc::Rc;

use crate::checker::{HistoryChecker, Violation};
use crate::cluster::Cluster;
use crate::history::{EventKind, History};
use crate::machine::{Machine, SimEnvironment};
use crate::network::Network;
use crate::operator::FaultInjector;
use crate::plan::SimulationPlan;
use crate::wire::ListenerRegistry;
use crate::world::{OPERATOR_TASK_OWNER, START_TIME, SimExecutor};

/// Milliseconds after the last fault within which all messages must reach all groups.
const DELIVERY_TIMEOUT_MS: i64 = 240_000;
/// Milliseconds after the last fault within which a send must be acknowledged.
const RECOVERY_TIMEOUT_MS: i64 = 60_000;
/// Milliseconds for which producers continue after the last fault.
const TRAFFIC_AFTER_FAULTS_MS: i64 = 5000;
/// Milliseconds between two checks whether everything is done.
const POLL_INTERVAL_MS: i64 = 2000;

/// The result of a run.
pub struct RunOutcome {
    pub history: History,
    pub violations: Vec<Violation>,
    /// The number of times that a task has run.
    pub steps: u64,
}

/// Runs a plan from start to end.
pub fn run(plan: &SimulationPlan) -> RunOutcome {
    run_with(plan, |_| {}, |_| {})
}

/// Also calls `begin` before the first fault, and `end` after a history without broken promises.
pub(crate) fn run_with(
    plan: &SimulationPlan,
    begin: impl FnOnce(&Rc<Cluster>),
    end: impl FnOnce(&Rc<Cluster>),
) -> RunOutcome {
    let world = SimExecutor::new(plan.seed, plan.pace);
    let history = History::new(&world);
    let ports = ListenerRegistry::new(Network::new(&world));
    let site = SimEnvironment {
        world: world.clone(),
        history: history.clone(),
        ports,
        planted: plan.planted,
    };
    let cluster = Cluster::new(&site, plan);
    let operator = FaultInjector::new(&cluster);
    world.spawn(OPERATOR_TASK_OWNER, cluster.clone().begin());
    world.spawn(OPERATOR_TASK_OWNER, operator.clone().repair_brokers());
    world.run_until(START_TIME.plus(20_000), || cluster.is_ready.get());

    begin(&cluster);
    let faults = world.new_owner();
    if !plan.faults.is_empty() {
        world.spawn(faults, operator.clone().fail());
    }
    world.run_until(world.now().plus(plan.faulty_ms), || false);
    if operator.is_in_long_fault.get() {
        world.run_until(world.now().plus(DELIVERY_TIMEOUT_MS), || !operator.is_in_long_fault.get());
    }
    let faults_end = world.now();
    world.kill(faults);
    cluster.heal();
    history.note(EventKind::FaultsEnd);
    let mut checker = HistoryChecker::default();
    // Connections that a fault has silenced need some time to end.
    while !checker.has_served_since_faults() && world.now() < faults_end.plus(RECOVERY_TIMEOUT_MS) {
        world.run_until(world.now().plus(world.paced(TRAFFIC_AFTER_FAULTS_MS)), || false);
        // A store can still fail at the end of a stall.
        cluster.heal();
        checker.read(&history.events());
    }
    cluster.sending_ends.set(true);

    let promises = plan.promises();
    let last = faults_end.plus(DELIVERY_TIMEOUT_MS);
    let is_done = loop {
        world.run_until(world.now().plus(world.paced(POLL_INTERVAL_MS)), || false);
        checker.read(&history.events());
        let is_done = checker.missing(&promises).is_empty()
            && !operator.is_busy.get()
            && cluster.is_copied()
            && cluster.topic_without_route().is_none();
        if world.now() >= last || is_done {
            break is_done;
        }
    };
    if !is_done && let Some(topic) = cluster.topic_without_route() {
        history.note(EventKind::NoRoute { topic });
    }
    if !is_done && operator.is_busy.get() {
        history.note(EventKind::CommandHangs);
    }
    let replicas = cluster.replicas();
    for copy in replicas.iter().skip(1) {
        let is_whole = cluster.is_copied();
        if !is_whole {
            let state = |machine: &Machine| {
                machine.running().map(|running| (running.store.appended(), running.queue_ends()))
            };
            let (first, own) = (state(&replicas[0]), state(copy));
            history.note(EventKind::Note(format!("ends of log and queues: {first:?} and {own:?}")));
        }
        history.note(EventKind::Follows { slave: copy.name.clone(), is_whole });
    }
    checker.read(&history.events());
    let violations = checker.finish(&promises);
    let steps = world.polls();
    if violations.is_empty() {
        end(&cluster);
    }
    cluster.servers.end();
    world.end();
    RunOutcome { history, violations, steps }
}
