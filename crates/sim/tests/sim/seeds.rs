//! The random search.
//!
//! ```text
//! SEEDS=100000 FAILURES=20 cargo test --profile seeds -p skua-sim --test sim seeds:: -- --nocapture
//! SEED=7 cargo test -p skua-sim --test sim seeds:: -- --nocapture
//! ```
//!
//! `FROM=n` starts at another seed. `ONLY='brokers: Group;PowerCut'` runs only the plans that have all
//! these texts. `SEED=n` prints one plan and its history, with the servers' warnings. `LOG=debug` adds
//! more of their lines, and `LOG=info,skua_sim=trace` all requests. `SHRINK=1` prints a smaller history
//! that fails in the same way.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use skua_sim::plan::SimulationPlan;
use skua_sim::run::run;
use skua_sim::shrink::shrink;

use crate::marks::MarkReport;

const SEEDS: u64 = 300;

/// True if the printed plan has all texts. Semicolons separate them.
pub(crate) fn has_texts(plan: &SimulationPlan, texts: &str) -> bool {
    let printed = format!("{plan:?}");
    texts.split(';').all(|text| printed.contains(text))
}

#[test]
fn every_history_keeps_the_guarantees() {
    search(SEEDS);
}

pub(crate) fn search(seeds: u64) {
    let reached = MarkReport::default();
    let words = std::env::var("ONLY").unwrap_or_default();
    let judged = skua_seeds::each(seeds, |seed| {
        let plan = SimulationPlan::of(seed);
        has_texts(&plan, &words).then(|| {
            let _watchdog = report_if_slow(seed);
            judge(&plan);
            reached.print_new(seed);
            format!("{:?}", plan.mode())
        })
    });
    let mut counts = BTreeMap::<_, u64>::new();
    judged.into_iter().flatten().for_each(|mode| *counts.entry(mode).or_default() += 1);
    assert!(!counts.is_empty(), "no plan has {words:?}");
    println!("these histories have run: {counts:?}");
}

/// Prints the seed after each minute until the result is dropped, so that a search which hangs names it.
fn report_if_slow(seed: u64) -> Sender<()> {
    let (sender, end) = channel();
    std::thread::spawn(move || {
        while end.recv_timeout(Duration::from_secs(60)) == Err(RecvTimeoutError::Timeout) {
            println!("seed {seed} is still running");
        }
    });
    sender
}

/// Panics if a guarantee is broken.
pub(crate) fn judge(plan: &SimulationPlan) {
    let (mut plan, mut outcome) = (plan.clone(), run(plan));
    if skua_seeds::number("SHRINK").is_some() {
        (plan, outcome) = shrink(plan, outcome);
    }
    if skua_seeds::number("SEED").is_some() {
        println!("{plan:?}\n{}", outcome.history.text());
        outcome.violations.iter().for_each(|violation| println!("violation: {violation}"));
    }
    let SimulationPlan { seed, brokers, flush, faults, .. } = &plan;
    if let Some(violation) = outcome.violations.first() {
        panic!("seed {seed}: {violation} ({brokers:?}, {flush:?}, {faults:?})");
    }
}
