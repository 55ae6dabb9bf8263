//! `skua cluster drain` under faults. `SEED=n` prints one history, and `SEEDS=n` runs more.

use skua_checker::{Anomaly, MessageKind};
use skua_protocol::names::{HALF_TOPIC, SCHEDULE_TOPIC, TIMER_TOPIC};
use skua_sim::drain::{plan_of, run};
use skua_sim::plan::{BrokerTopology, ConsumeMode, SimulationPlan};
use skua_sim::planted::InjectedBug;

use crate::marks::MarkReport;

const MODES: [BrokerTopology; 6] = [
    BrokerTopology::Single,
    BrokerTopology::Pair,
    BrokerTopology::AsyncPair,
    BrokerTopology::ActingPair,
    BrokerTopology::Group,
    BrokerTopology::Controlled,
];
/// The number of lines that are printed of a failed history.
const LINES: usize = 40;

#[test]
fn a_drain_ends_and_never_while_a_message_waits() {
    search(MODES.len() as u64);
}

pub(crate) fn search(seeds: u64) {
    let reached = MarkReport::default();
    skua_seeds::each(seeds, |seed| {
        let plan = plan_of(MODES[seed as usize % MODES.len()], seed);
        let outcome = run(&plan);
        reached.print_new(seed);
        let text = outcome.history.text();
        if skua_seeds::number("SEED").is_some() {
            println!("{plan:#?}\n{text}");
        }
        let lines = Vec::from_iter(text.lines().filter(|line| line.contains("drain")));
        assert!(
            outcome.violations.is_empty(),
            "seed {seed}, {:?}, {:?}\n{}\n{:?}",
            plan.brokers,
            plan.faults,
            lines[lines.len().saturating_sub(LINES)..].join("\n"),
            outcome.violations
        );
    });
}

#[test]
fn a_drain_that_overlooks_one_kind_of_message_is_found() {
    for (topic, kind, mode) in [
        ("T1", MessageKind::Plain, ConsumeMode::Push),
        (SCHEDULE_TOPIC, MessageKind::Delayed(30_000), ConsumeMode::Push),
        (TIMER_TOPIC, MessageKind::Timer(30_000), ConsumeMode::Push),
        (HALF_TOPIC, MessageKind::Transaction, ConsumeMode::Push),
        ("rmq_sys_REVIVE_LOG_DefaultCluster", MessageKind::Plain, ConsumeMode::Pop),
    ] {
        let shows = |seed| {
            let mut plan = SimulationPlan::plain(seed, skua_sim::plan::FlushMode::Async);
            (plan.kinds, plan.groups[0].mode) = (vec![kind], mode);
            plan.groups[0].fails_one_in = if mode == ConsumeMode::Pop { 2 } else { 0 };
            plan.groups[0].waits_ms = if topic == "T1" { 20_000 } else { 0 };
            plan.faulty_ms = 8000;
            plan.planted = Some(InjectedBug::DrainOverlooks(topic));
            run(&plan).violations.iter().any(|it| it.anomaly == Anomaly::SkippedMessage)
        };
        let seed = (0..20).find(|seed| shows(*seed));
        let seed =
            seed.unwrap_or_else(|| panic!("no history shows a drain that overlooks {topic}"));
        println!("a drain that overlooks {topic} is found after {} histories", seed + 1);
    }
}
