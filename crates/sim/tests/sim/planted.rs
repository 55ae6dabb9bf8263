//! Checks that the simulation finds all planted mistakes. Otherwise it would not find real ones
//! either.

use skua_sim::plan::{BrokerTopology, Fault, SimulationPlan};
use skua_sim::planted::InjectedBug;
use skua_sim::run::run;

#[test]
fn every_planted_fault_is_found() {
    let plan_of = |seed, planted| match planted {
        // The store mends most queues, so only about one of 800 usual histories shows this mistake.
        InjectedBug::QueuesNotSynced => SimulationPlan {
            faults: vec![Fault::PowerCut],
            faulty_ms: 40_000,
            fault_every_ms: 10_000,
            ..SimulationPlan::of(seed)
        },
        _ => SimulationPlan::of(seed),
    };
    find_all(plan_of, 1_000);
}

/// Only about one short history in a thousand shows [`InjectedBug::QueuesNotSynced`].
#[test]
fn short_histories_find_every_planted_fault() {
    find_all(|seed, _| SimulationPlan::of(seed).shortened(), 10_000);
}

#[test]
fn mistakes_between_brokers_are_found() {
    for (planted, brokers, fault) in [
        (InjectedBug::SilentConnectionsStay, BrokerTopology::Controlled, Fault::Partition),
        (InjectedBug::FenceCoversOnlySends, BrokerTopology::Controlled, Fault::CutOff),
        (InjectedBug::RefusalUndoesEarlierAttempt, BrokerTopology::Pair, Fault::CrashInMove),
        (InjectedBug::SilentBrokersStayInUse, BrokerTopology::Proxied, Fault::MasterGoesDark),
    ] {
        let plan = |seed| SimulationPlan {
            faults: vec![fault],
            ..SimulationPlan::of_brokers(brokers, seed)
        };
        let seed = (0..100).find(|&seed| shows(&plan(seed), planted));
        let seed = seed.unwrap_or_else(|| panic!("{planted:?} is not found in {brokers:?}"));
        println!("{planted:?} is found in {brokers:?} after {} histories", seed + 1);
    }
}

fn shows(plan: &SimulationPlan, planted: InjectedBug) -> bool {
    let fails = |planted| !run(&SimulationPlan { planted, ..plan.clone() }).violations.is_empty();
    fails(Some(planted)) && !fails(None)
}

/// Ends at the first mistake that `within` histories do not show, because such a search takes minutes.
fn find_all(plan_of: fn(u64, InjectedBug) -> SimulationPlan, within: u64) {
    let from = skua_seeds::number("FROM").unwrap_or(0);
    for planted in InjectedBug::SINGLE_BROKER_BUGS {
        let seed = (from..from + within).find(|&seed| shows(&plan_of(seed, planted), planted));
        let seed = seed.unwrap_or_else(|| panic!("{within} histories do not show {planted:?}"));
        println!("{planted:?} is found after {} histories", seed - from + 1);
    }
}
