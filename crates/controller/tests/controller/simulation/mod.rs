//! Three brokers and two controllers on a network that delays, loses and doubles messages.
//!
//! The controllers and the brokers' `SyncStateTracker` and `Epochs` are the real ones. Logs, replication and
//! the agreement of the controllers are models. Brokers are killed, frozen and cut off. The leader
//! changes, also between a decision and its answer. `SEEDS=1000000` makes a long run.

mod broker;
mod world;

use world::{Flaw, World};

#[test]
fn no_acknowledged_message_is_missing_at_a_later_master() {
    let runs = skua_seeds::each(10_000, |seed| World::new(seed, None).run().expect("no fault"));
    let epochs: i64 = runs.iter().map(|(epoch, _)| i64::from(*epoch)).sum();
    let messages: usize = runs.iter().map(|(_, messages)| messages).sum();
    println!("{} seeds, {epochs} master epochs, {messages} acknowledged messages", runs.len());
}

#[test]
fn the_simulation_finds_planted_faults() {
    for flaw in [
        Flaw::UncleanElections,
        Flaw::AnswersBeforeAgreement,
        Flaw::AcceptsOldProposals,
        Flaw::NewLeaderIsImpatient,
        Flaw::MasterAcknowledgesAlone,
        Flaw::MasterShrinksAlone,
        Flaw::TimeoutCountsAsRefusal,
        Flaw::SlaveKeepsItsTail,
        Flaw::BrokersOnlyWaitForNotices,
    ] {
        let found =
            (0..20_000).find_map(|seed| Some((seed, World::new(seed, Some(flaw)).run().err()?)));
        println!("{flaw:?}: {found:?}");
        assert!(found.is_some(), "{flaw:?}");
    }
}
