//! Faults of the state beside the log that are not mended yet. The simulation must find each of them.
//!
//! When one is mended, its test fails. Move its plan to `known_faults.rs` then.

use skua_sim::checker::Violation;
use skua_sim::plan::{Brokers, ConsumeMode, Fault, Flush, Plan};
use skua_sim::run::run;

/// Each fault must be found within this many histories.
const WITHIN: u64 = 60;

fn find(plan: impl Fn(u64) -> Plan, is_wanted: impl Fn(&Violation) -> bool) {
    let shows = |seed: &u64| {
        let mut plan = plan(*seed);
        plan.promises.has_state_in_log = true;
        run(&plan).violations.iter().any(&is_wanted)
    };
    let seed = (0..WITHIN).find(shows).expect("no history shows the fault");
    println!("seed {seed} shows the fault");
}

fn plan(seed: u64, brokers: Brokers, fault: Fault) -> Plan {
    Plan { brokers, faults: vec![fault], ..Plan::plain(seed, Flush::Sync) }
}

#[test]
fn a_planned_election_sends_consumers_with_their_own_offsets_back() {
    let with_own_offsets = |seed| {
        let mut plan = plan(seed, Brokers::Controlled, Fault::LeadMoves);
        plan.groups[0].mode = ConsumeMode::OwnOffsets;
        plan
    };
    find(with_own_offsets, |violation| matches!(violation, Violation::SentBackWithoutLoss { .. }));
}

#[test]
fn the_old_master_of_a_pair_serves_a_topic_that_was_deleted() {
    find(
        |seed| Plan {
            has_short_lived_topic: true,
            fault_every_ms: 1000,
            ..plan(seed, Brokers::AsyncPair, Fault::CrashInMove)
        },
        |violation| matches!(violation, Violation::Resurrected { .. }),
    );
}

#[test]
fn consumers_skip_messages_after_a_store_was_restored() {
    find(
        |seed| Plan { faults: vec![Fault::CopyRestored], ..Plan::of(seed) },
        |violation| matches!(violation, Violation::Missing { .. } | Violation::OutOfOrder { .. }),
    );
}
