//! Checks that the search finds all planted mistakes. Otherwise it would not find real ones either.

use skua_checker::Anomaly::{self, *};
use skua_coverage::PastBug::*;
use skua_sim::plan::BrokerTopology::{self, *};
use skua_sim::plan::SimulationPlan;
use skua_sim::planted::InjectedBug::{self, *};
use skua_sim::run::run;

use crate::seeds::has_texts;

/// The most histories that are run for one mistake.
const HISTORIES_MAX: usize = 300;
/// The search first tries this many schedules of the plan that has shown the mistake before.
const SCHEDULES_MAX: usize = 30;

/// A mistake, what the checker must say, and the seed at which the search begins. To save time, it runs
/// only the plans that have these brokers and these texts. `FROM=0` shows how long a search takes,
/// and `ONLY=NAME` searches for one mistake.
#[rustfmt::skip]
const MISTAKES: &[(InjectedBug, Anomaly, u64, BrokerTopology, &str)] = &[
    (LogNotSynced, LostMessage, 30000000000000079, Single, "PowerCut"),
    (QueuesNotSynced, LostMessage, 70000000000000310, Single, "PowerCut"),
    (AnswersBeforeFlush, LostMessage, 90, Single, "PowerCut"),
    (FilesOverruleLog, OffsetRewind, 50000000000002379, Single, "KillProcess"),
    (PullSkipsOne, SkippedMessage, 0, Single, ""),
    (CommitsOneMore, SkippedMessage, 20000000000000070, Single, "ConsumerRestarts"),
    (DeliversTooEarly, EarlyDelivery, 10000000000000000, Single, ""),
    (TimedWorkStops, SkippedMessage, 0, Single, ""),
    (SendBackDoesNothing, SkippedMessage, 49, Single, ""),
    (PopsCountAsAcknowledged, SkippedMessage, 29, Single, ""),
    (RegistersOnce, NoConvergence, 9, Single, ""),
    (SilentConnectionsStay, Unavailable, 40003000000000855, Controlled, "Partition"),
    (FenceCoversOnlySends, TwoMasters, 10001000000000165, Controlled, "CutOff"),
    (NoAnswerCountsAsRefusal, TwoMasters, 2000000023171, Pair, "CrashInMove"),
    (SilentBrokersStayInUse, Unavailable, 66, Proxied, "MasterGoesDark"),
    (AcknowledgesWrongOffset, OffsetConflict, 29, Single, "KillProcess"),
    (StoresTwice, DuplicateWrite, 29, Single, "KillProcess"),
    (AckDoesNothing, Redelivery, 29, Single, "KillProcess"),
    (CommitDoesNothing, OffsetRewind, 149, Single, "KillProcess"),
    (RefusesAfterStoring, AbortedRead, 0, Single, ""),
    (PopIgnoresOrder, TwoHolders, 59, Single, ""),
    (PopIgnoresOrder, TwoHolders, 40000000000000066, Proxied, ""),
    (InvisibleTimeHalved, TwoHolders, 29, Single, ""),
    (RefusesRepairs, NoConvergence, 60000000000002321, Pair, "FileDamage"),
    (RefusesRepairs, NoConvergence, 6000000020267, Group, "FileDamage;MemberReplaced"),
    (SlowElections, Unavailable, 304, Group, "Freeze"),
    (SkipsAtFileEnd, SkippedMessage, 2000000000110, Single, ""),
    (NewFormatAtOnce, NoConvergence, 10000000000000174, Group, "Upgrade"),
    (Past(ChecksWithoutLease), LostMessage, 10000000001607568, Controlled, "ControllersCutOff;Transaction;CheckInterval;CheckMax;fault_ms_max: 90000"),
    (Past(SegmentsLackRestoreStart), FailedCommand, 50001000000000350, Single, "ObjectStore;ExpiredStart"),
    (Past(NoRetentionGrace), FailedCommand, 36000000003249, Single, "Retention"),
    (Past(NoFolderOwner), TwoMasters, 339, Single, "SecondCluster"),
];

#[test]
fn every_planted_mistake_is_found() {
    let mut missed = Vec::new();
    for &(mistake, anomaly, first, brokers, texts) in MISTAKES {
        if std::env::var("ONLY").is_ok_and(|only| !only.contains(&format!("{mistake:?}"))) {
            continue;
        }
        let shows = |plan: &SimulationPlan, planted| {
            let plan = SimulationPlan { planted, ..plan.clone() };
            run(&plan).violations.iter().any(|it| it.anomaly == anomaly)
        };
        let from = skua_seeds::number("FROM");
        let known = SimulationPlan::schedules_of(first).take(from.map_or(SCHEDULES_MAX, |_| 0));
        let plans = known.chain((from.unwrap_or(first + 1)..).map(SimulationPlan::of));
        let plans = plans.filter(|it| it.brokers == brokers && has_texts(it, texts));
        let mut plans = plans.take(HISTORIES_MAX).zip(1..);
        match plans.find(|(plan, _)| shows(plan, Some(mistake)) && !shows(plan, None)) {
            Some((plan, count)) => {
                println!("{mistake:?}: seed {}, after {count} histories", plan.seed)
            }
            None => missed.push(mistake),
        }
    }
    assert!(
        missed.is_empty(),
        "{HISTORIES_MAX} histories do not show {missed:?}; repeat one with ONLY=NAME"
    );
}
