//! Checks that the same seed gives the same history, byte by byte.

use skua_sim::plan::{BrokerTopology, SimulationPlan};
use skua_sim::run::run;

#[test]
fn a_seed_gives_its_history_again() {
    skua_seeds::each(14, |seed| {
        let plan = SimulationPlan::of_brokers(
            BrokerTopology::ALL[seed as usize % BrokerTopology::ALL.len()],
            seed,
        );
        let (first, second) = (run(&plan), run(&plan));
        assert!(first.steps > 100, "too little happens");
        let (first, second) = (first.history.text(), second.history.text());
        if let Some((one, other)) = first.lines().zip(second.lines()).find(|(a, b)| a != b) {
            panic!("two histories part:\n{one}\n{other}");
        }
        assert_eq!(first, second);
    });
}
