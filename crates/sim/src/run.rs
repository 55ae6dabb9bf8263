//! Runs a plan and checks the resulting history.

use crate::checker::{Checker, Violation};
use crate::cluster::Cluster;
use crate::group;
use crate::history::{History, What};
use crate::machine::{Machine, OPERATOR};
use crate::name_server::NameServer;
use crate::plan::{Brokers, Plan, SLAVE};
use crate::wire::Route;
use crate::world::{START, World};

/// Milliseconds after the last fault within which all messages must reach all groups.
const HEALED_WITHIN_MS: i64 = 240_000;
/// Milliseconds for which producers continue after the last fault.
const SENDS_AFTER_MS: i64 = 5000;
/// Milliseconds between two checks whether everything is done.
const LOOK_EVERY_MS: i64 = 2000;

/// The result of a run.
pub struct Outcome {
    pub history: History,
    pub violations: Vec<Violation>,
    /// The number of times that a task has run.
    pub steps: u64,
}

/// Runs a plan from start to end.
pub fn run(plan: &Plan) -> Outcome {
    let world = World::new(plan.seed, plan.pace);
    let history = History::new(&world);
    let conf = plan.broker_conf();
    let names: &[&str] = match plan.brokers {
        Brokers::Single => &["broker-a"],
        Brokers::Pair => &["broker-a", SLAVE],
        Brokers::Group => &["n0", "n1", "n2"],
    };
    let name_servers: Vec<_> = names.iter().take(2).map(|_| NameServer::new(&world)).collect();
    let new =
        |name: &&str| Machine::new(&world, &history, &name_servers, name, &conf, plan.planted);
    let machines: Vec<_> = names.iter().map(new).collect();
    let route = Route::to(&machines[0]);
    match plan.brokers {
        Brokers::Single => {}
        Brokers::Pair => machines[1].set_master(&machines[0]),
        Brokers::Group => group::join(&machines, &route),
    }
    machines.iter().for_each(|machine| machine.start());
    let cluster = Cluster::new(machines, &route, plan);
    world.spawn(OPERATOR, cluster.clone().begin());
    world.run_until(START.plus(20_000), || cluster.is_ready.get());

    let faults = world.new_owner();
    if !plan.faults.is_empty() {
        world.spawn(faults, cluster.clone().fail());
    }
    let faults_end = world.now().plus(plan.faulty_ms);
    world.run_until(faults_end, || false);
    world.kill(faults);
    cluster.heal();
    history.note(What::FaultsEnd);
    let mut checker = Checker::default();
    for _ in 0..plan.pace {
        world.run_until(world.now().plus(world.paced(SENDS_AFTER_MS)), || false);
        checker.read(&history.events());
        if checker.has_served_since_faults() {
            break;
        }
    }
    cluster.sending_ends.set(true);

    let promises = plan.promises();
    let last = faults_end.plus(HEALED_WITHIN_MS);
    let is_done = loop {
        world.run_until(world.now().plus(world.paced(LOOK_EVERY_MS)), || false);
        checker.read(&history.events());
        let is_done = checker.missing(&promises).is_empty()
            && cluster.is_copied()
            && cluster.topic_without_route().is_none();
        if world.now() >= last || is_done {
            break is_done;
        }
    };
    if !is_done && let Some(topic) = cluster.topic_without_route() {
        history.note(What::NoRoute { topic });
    }
    for copy in &cluster.machines[1..] {
        let is_whole = cluster.is_copied();
        if !is_whole {
            let state = |machine: &Machine| {
                machine.process().map(|process| (process.store.appended(), process.queue_ends()))
            };
            let (first, own) = (state(&cluster.machines[0]), state(copy));
            history.note(What::Note(format!("ends of log and queues: {first:?} and {own:?}")));
        }
        history.note(What::Follows { slave: copy.name.clone(), is_whole });
    }
    checker.read(&history.events());
    let violations = checker.finish(&promises);
    let steps = world.polls();
    cluster.machines.iter().rev().for_each(|machine| machine.stop());
    world.end();
    Outcome { history, violations, steps }
}
