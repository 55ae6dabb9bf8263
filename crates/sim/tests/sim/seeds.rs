//! Runs histories by seed. `SEED=n` runs one and prints it. `SEEDS=n` runs that many, starting with
//! `FROM=n`. `FAILURES=n` continues until that many have failed. `LOG=debug` prints the events of the
//! history together with the log lines of the brokers, and `LOG=info,skua_sim=trace` adds all requests.
//! `BROKERS=Group` runs only the short histories of that mode.

use skua_sim::plan::{BrokerTopology, SimulationPlan};
use skua_sim::run::run;
use skua_sim::shrink::shrink;

/// The number of histories in each mode, and of short ones in each mode.
const SEEDS: u64 = 30;
const SHORT: u64 = 30;
/// The number of lines that are printed of a failed history.
const LINES: usize = 80;

#[test]
fn every_history_keeps_the_promises() {
    skua_seeds::each(2 * SEEDS, |seed| {
        judge(&SimulationPlan::of_brokers(BrokerTopology::Single, seed))
    });
}

#[test]
fn a_pair_keeps_the_promises() {
    skua_seeds::each(SEEDS, |seed| judge(&SimulationPlan::of_brokers(BrokerTopology::Pair, seed)));
}

#[test]
fn a_group_keeps_the_promises() {
    skua_seeds::each(SEEDS, |seed| judge(&SimulationPlan::of_brokers(BrokerTopology::Group, seed)));
}

#[test]
fn an_async_pair_keeps_the_promises() {
    skua_seeds::each(SEEDS, |seed| {
        judge(&SimulationPlan::of_brokers(BrokerTopology::AsyncPair, seed))
    });
}

#[test]
fn a_slave_that_acts_keeps_the_promises() {
    skua_seeds::each(SEEDS, |seed| {
        judge(&SimulationPlan::of_brokers(BrokerTopology::ActingPair, seed))
    });
}

#[test]
fn controlled_brokers_keep_the_promises() {
    skua_seeds::each(SEEDS, |seed| {
        judge(&SimulationPlan::of_brokers(BrokerTopology::Controlled, seed))
    });
}

#[test]
fn masters_behind_a_proxy_keep_the_promises() {
    skua_seeds::each(SEEDS, |seed| {
        judge(&SimulationPlan::of_brokers(BrokerTopology::Proxied, seed))
    });
}

#[test]
fn short_histories_keep_the_promises() {
    let (modes, only) = (BrokerTopology::ALL.len() as u64, std::env::var("BROKERS").ok());
    let is_mode =
        |name: &String| BrokerTopology::ALL.iter().any(|mode| format!("{mode:?}") == *name);
    assert!(only.as_ref().is_none_or(is_mode), "BROKERS must be one of {:?}", BrokerTopology::ALL);
    skua_seeds::each(SHORT * modes, |seed| {
        let brokers = BrokerTopology::ALL[(seed % modes) as usize];
        if only.as_ref().is_none_or(|only| *only == format!("{brokers:?}")) {
            judge(&SimulationPlan::of_brokers(brokers, seed).shortened());
        }
    });
}

/// Prints the servers' log lines that match the filter in `LOG`, if `SEED` chooses one history.
pub(crate) fn with_log<T>(run: impl FnOnce() -> T) -> T {
    match std::env::var("LOG") {
        Ok(filter) if skua_seeds::number("SEED").is_some() => {
            let lines = tracing_subscriber::fmt().with_env_filter(filter).without_time();
            let lines = lines.with_writer(std::io::stderr).with_ansi(false).finish();
            tracing::subscriber::with_default(lines, run)
        }
        _ => run(),
    }
}

/// Panics with the end of the history if a promise was broken.
fn judge(plan: &SimulationPlan) {
    let plan = plan.clone();
    let seed = plan.seed;
    let is_alone = skua_seeds::number("SEED").is_some();
    let outcome = with_log(|| run(&plan));
    if is_alone {
        println!("{plan:#?}\n{}", outcome.history.text());
    }
    if outcome.violations.is_empty() {
        return;
    }
    let kinds = format!("{:?}, {:?}, {:?}", plan.brokers, plan.flush, plan.faults);
    let broken = |violations: &[skua_sim::checker::Violation]| {
        let lines: Vec<String> = violations.iter().map(ToString::to_string).collect();
        lines.join("\n")
    };
    // A smaller history is easier to read, but a run of many seeds has no time to search for it.
    let shrinks = skua_seeds::number("FAILURES").unwrap_or(1) == 1;
    let violations = broken(&outcome.violations);
    let (plan, outcome) = if shrinks { shrink(plan, outcome) } else { (plan, outcome) };
    let text = outcome.history.text();
    let lines: Vec<&str> = text.lines().collect();
    let end = lines[lines.len().saturating_sub(LINES)..].join("\n");
    let shrunk = if shrinks {
        format!("\n\nIn the smaller history:\n{}", broken(&outcome.violations))
    } else {
        String::new()
    };
    if is_alone {
        println!("The smaller plan:\n{plan:#?}\n{}", outcome.history.text());
    }
    panic!("seed {seed}, {kinds}\n{end}\n\nBroken promises:\n{violations}{shrunk}");
}
