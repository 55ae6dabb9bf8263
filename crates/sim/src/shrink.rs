//! Makes a failing plan smaller while it still fails, so that people have less to read.

use crate::plan::SimulationPlan;
use crate::run::{RunOutcome, run};

/// The most histories that are tried.
const SHRINK_ATTEMPTS_MAX: usize = 300;

/// Returns the smallest failing plan that was found, and its history.
pub fn shrink(plan: SimulationPlan, outcome: RunOutcome) -> (SimulationPlan, RunOutcome) {
    let worst = |outcome: &RunOutcome| outcome.violations.first().map(|it| it.anomaly);
    let anomaly = worst(&outcome);
    let mut best = (plan, outcome);
    let mut tries = 0;
    loop {
        let mut candidates = smaller(&best.0).into_iter();
        let found = candidates.find_map(|plan| {
            tries += 1;
            let outcome = (tries <= SHRINK_ATTEMPTS_MAX).then(|| run(&plan))?;
            (worst(&outcome) == anomaly).then_some((plan, outcome))
        });
        match found {
            Some(smaller) => best = smaller,
            None => return best,
        }
    }
}

/// All plans that have one thing less.
fn smaller(plan: &SimulationPlan) -> Vec<SimulationPlan> {
    let mut plans = Vec::new();
    let mut with = |change: &dyn Fn(&mut SimulationPlan)| {
        let mut smaller = plan.clone();
        change(&mut smaller);
        if smaller != *plan {
            plans.push(smaller);
        }
    };
    for &feature in &plan.features {
        with(&|plan| plan.remove(feature));
    }
    with(&|plan| plan.overlap_max = (plan.overlap_max - 1).max(1));
    with(&|plan| plan.tables.clear());
    with(&|plan| plan.producers = 1);
    with(&|plan| plan.topics.truncate(1));
    with(&|plan| plan.topics.iter_mut().for_each(|(_, queues)| *queues = 1));
    for nth in 0..plan.groups.len() {
        with(&|plan| {
            if plan.groups.len() > 1 {
                plan.groups.remove(nth);
            }
        });
    }
    with(&|plan| plan.groups.iter_mut().for_each(|group| group.members = 1));
    with(&|plan| plan.groups.iter_mut().for_each(|group| group.fails_one_in = 0));
    with(&|plan| plan.groups.iter_mut().for_each(|group| group.begins_ms = 0));
    with(&|plan| plan.groups.iter_mut().for_each(|group| group.waits_ms = 0));
    for nth in 0..plan.faults.len() {
        with(&|plan| {
            plan.faults.remove(nth);
        });
    }
    for nth in 0..plan.kinds.len() {
        with(&|plan| {
            if plan.kinds.len() > 1 {
                plan.kinds.remove(nth);
            }
        });
    }
    with(&|plan| plan.faulty_ms = (plan.faulty_ms / 2).max(2000));
    with(&|plan| plan.pause_ms = (plan.pause_ms * 2).min(5000));
    plans
}
