//! Checks that the same seed gives the same history, byte by byte.

use skua_sim::plan::SimulationPlan;
use skua_sim::run::run;

#[test]
fn a_seed_gives_its_history_again() {
    skua_seeds::each(10, |seed| {
        let plan = SimulationPlan::of(seed);
        let (first, second) = (run(&plan), run(&plan));
        assert!(first.history.events().len() > 20, "too little happens");
        let (first, second) = (first.history.text(), second.history.text());
        if let Some((one, other)) = first.lines().zip(second.lines()).find(|(a, b)| a != b) {
            panic!("two histories part:\n{one}\n{other}");
        }
        assert_eq!(first, second);
    });
}
