//! Checks that the simulation finds all planted mistakes. Otherwise it would not find real ones
//! either.

use skua_sim::plan::{Brokers, Fault, Plan};
use skua_sim::planted::Planted;
use skua_sim::run::run;

/// Each planted mistake must be found within this many histories. Only about one short history in a
/// thousand shows [`Planted::QueuesNotSynced`].
const WITHIN: u64 = 10_000;

#[test]
fn every_planted_fault_is_found() {
    find_all(Plan::of);
}

#[test]
fn short_histories_find_every_planted_fault() {
    find_all(|seed| Plan::of(seed).shortened());
}

#[test]
fn mistakes_between_brokers_are_found() {
    for (planted, brokers, fault) in [
        (Planted::SilentConnectionsStay, Brokers::Controlled, Fault::Partition),
        (Planted::FenceCoversOnlySends, Brokers::Controlled, Fault::CutOff),
        (Planted::RefusalUndoesEarlierAttempt, Brokers::Pair, Fault::CrashInMove),
        (Planted::SilentBrokersStayInUse, Brokers::Proxied, Fault::MasterGoesDark),
    ] {
        let plan = |seed| Plan { faults: vec![fault], ..Plan::of_brokers(brokers, seed) };
        let seed = (0..100).find(|&seed| shows(&plan(seed), planted));
        let seed = seed.unwrap_or_else(|| panic!("{planted:?} is not found in {brokers:?}"));
        println!("{planted:?} is found in {brokers:?} after {} histories", seed + 1);
    }
}

fn shows(plan: &Plan, planted: Planted) -> bool {
    let fails = |planted| !run(&Plan { planted, ..plan.clone() }).violations.is_empty();
    fails(Some(planted)) && !fails(None)
}

fn find_all(plan_of: fn(u64) -> Plan) {
    let from = skua_seeds::number("FROM").unwrap_or(0);
    let mut missed = Vec::new();
    for planted in Planted::OF_ONE_BROKER {
        let found = (from..from + WITHIN).find(|&seed| shows(&plan_of(seed), planted));
        match found {
            Some(seed) => println!("{planted:?} is found after {} histories", seed - from + 1),
            None => missed.push(planted),
        }
    }
    assert!(missed.is_empty(), "not found within {WITHIN} histories: {missed:?}");
}
