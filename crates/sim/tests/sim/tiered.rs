//! Histories with an object store. `SEED=n` prints one, and `SEEDS=n` runs more.

use skua_sim::plan::BrokerTopology;
use skua_sim::tiered::{plan_of, run};

/// The number of lines that are printed of a failed history.
const LINES: usize = 40;

#[test]
fn every_restore_equals_the_history_at_its_moment() {
    let modes = BrokerTopology::ALL.len() as u64;
    let with_deletions = skua_seeds::each(10 * modes, |seed| {
        let plan = plan_of(BrokerTopology::ALL[(seed % modes) as usize], seed, seed % 10 != 0);
        let (outcome, has_deleted) = super::seeds::with_log(|| run(&plan));
        let text = outcome.history.text();
        if skua_seeds::number("SEED").is_some() {
            println!("{plan:#?}\n{text}");
        }
        let lines = Vec::from_iter(text.lines());
        assert!(
            outcome.violations.is_empty(),
            "seed {seed}, {:?}, {:?}\n{}\n{:?}",
            plan.brokers,
            plan.faults,
            lines[lines.len().saturating_sub(LINES)..].join("\n"),
            outcome.violations
        );
        has_deleted
    });
    let (count, all) = (with_deletions.iter().filter(|it| **it).count(), with_deletions.len());
    println!("{count} of {all} histories have read messages that only the object store had");
    assert!(all < 20 || count > all / 3, "too few histories reach the object store");
}
