//! Expected failures: the faults that the search finds, and that are not mended yet. `docs/status.md`
//! describes them for users. Delete a row when you mend its fault.
//!
//! A seed gives its history only with the same code. So each row also says how its fault shows in any
//! history. Keep that narrow, because it hides every violation that it matches.

use std::collections::BTreeSet;

use skua_checker::Anomaly::{self, *};
use skua_checker::{DamagedData, Event, EventKind, Impairment, Operation, ShutdownKind, Violation};
use skua_sim::plan::{BrokerTopology, ConsumeMode, Fault, Feature, SimulationPlan};
use skua_sim::run::{RunOutcome, run};

/// The most schedules with which the plan of a known fault is run.
const SCHEDULES_MAX: u64 = 50;

struct KnownFault {
    name: &'static str,
    /// A seed that shows it. `None` if the fault needs so exact a timing that only a long search meets it.
    seed: Option<u64>,
    anomalies: &'static [Anomaly],
    matches: fn(&Evidence<'_>) -> bool,
}

/// All that follows when brokers do not come back.
const OUTAGE: &[Anomaly] = &[
    NoRecovery,
    RefusedStart,
    FailedCommand,
    Unavailable,
    NoConvergence,
    SkippedMessage,
    LostReply,
];
const EVER: i64 = i64::MAX / 2;

const KNOWN_FAULTS: &[KnownFault] = &[
    KnownFault {
        name: "a drain waits for a group that keeps its own offsets",
        seed: Some(29099),
        anomalies: &[NoRecovery, FailedCommand],
        matches: |it| {
            let mut own =
                it.plan.groups.iter().filter(|group| group.mode == ConsumeMode::OwnOffsets);
            own.any(|group| { let wait = format!("group {} has not consumed", group.name); it.has(EVER, 0, |what| matches!(what, EventKind::Note(text) if text.contains("Undoing") && text.contains(&wait))) })
        },
    },
    KnownFault {
        name: "replication stops at damage that has no checksum",
        seed: None,
        anomalies: OUTAGE,
        matches: |it| it.logged(EVER, EVER, "and one copy is damaged"),
    },
    KnownFault {
        name: "damage stays if a power cut takes its checksum",
        seed: Some(2682),
        anomalies: &[NoConvergence],
        matches: |it| {
            let own = it.events.iter().filter_map(|event| match &event.what {
                EventKind::Damaged { machine, data: DamagedData::CommitLog } => {
                    Some((machine, true))
                }
                EventKind::WentDown { machine, how: ShutdownKind::PowerCut } => {
                    Some((machine, false))
                }
                _ => None,
            });
            let own = Vec::from_iter(own.filter(|(machine, _)| it.says(machine)).map(|it| it.1));
            it.says("is not healed") && own.windows(2).any(|pair| pair == [true, false])
        },
    },
    KnownFault {
        name: "a transaction is given up while its producer is not connected",
        seed: Some(50003000000040280),
        anomalies: &[LostMessage, SkippedMessage],
        matches: |it| {
            it.says("Transaction")
                && it.logged(0, EVER, "no producer of the group to ask")
                && it.logged(0, EVER, "no producer has decided in transactionCheckMax rounds")
        },
    },
    KnownFault {
        name: "a damaged queue stays short if its saved bounds are damaged too",
        seed: None,
        anomalies: &[NoRecovery],
        matches: |it| {
            it.says("the last copy: an intact message is not served")
                && it.has(EVER, 0, |what| matches!(what, EventKind::Note(text) if text.starts_with("the last copy") && text.contains("/store/checksums/queues")))
        },
    },
    KnownFault {
        name: "a damaged broker id needs an operator",
        seed: None,
        anomalies: &[NoConvergence],
        matches: |it| {
            it.logged(EVER, 0, "the controller does not know broker id")
                && it.has(EVER, 0, |what| matches!(what, EventKind::Note(text) if text.ends_with("of /store/brokerIdentity")))
        },
    },
    KnownFault {
        name: "a replica that copies the log again lacks the compacted messages of expired files",
        seed: None,
        anomalies: &[LostMessage],
        matches: |it| {
            let is_compacted = |what: &EventKind| {
                matches!(what, EventKind::Sends { message, topic, .. }
                    if topic == "Compacted" && it.says(&format!("{message} ")))
            };
            it.has(0, 0, is_compacted) && it.logged(0, EVER, "consume queue has a gap")
        },
    },
    KnownFault {
        name: "a drain overlooks a group that has no offset and no heartbeat since a restart",
        seed: None,
        anomalies: &[SkippedMessage],
        matches: |it| {
            let is_end = |what: &EventKind| matches!(what, EventKind::Note(text) if text.contains("can be switched off"));
            let commits = |what: &EventKind| matches!(what, EventKind::Commits { group, .. } if it.says(group));
            let mut pulling = it.plan.groups.iter().filter(|group| group.mode != ConsumeMode::Pop);
            pulling.any(|group| it.says(&group.name))
                && !it.has(EVER, EVER, commits)
                && it.events.iter().filter(|event| is_end(&event.what)).any(|end| {
                    let until = end.at - it.violation.at;
                    it.has(30_000 - until, until, |what| matches!(what, EventKind::Started { .. }))
                })
        },
    },
    KnownFault {
        name: "a drain creates a topic again that was just deleted",
        seed: Some(60005000000000271),
        anomalies: &[LostChange],
        matches: |it| it.says("the deletion of") && it.is_near(Operation::Drain),
    },
    KnownFault {
        name: "two damaged brokers wait for each other at their starts",
        seed: None,
        anomalies: &[NoRecovery, SkippedMessage],
        matches: |it| {
            let end = it.events.last().map_or(0, |last| last.at);
            let last = it.events.iter().filter(|event| event.at > end - 70_000);
            let waiting = last.filter_map(|event| match &event.what {
                EventKind::Note(text) if text.contains("may have a copy cannot be reached") => {
                    Some(text.split_once(" refuses to start")?.0)
                }
                _ => None,
            });
            BTreeSet::from_iter(waiting).len() > 1
        },
    },
    KnownFault {
        name: "a proxy stores one send twice",
        seed: Some(408356),
        anomalies: &[DuplicateWrite],
        matches: |it| {
            let has_lost_answer = it.plan.brokers == BrokerTopology::Proxied
                && it.says("(Plain)")
                && it.has(35_000, 0, |what| {
                    matches!(
                        what,
                        EventKind::WentDown { .. }
                            | EventKind::Impaired { how: Impairment::Network, .. }
                    )
                });
            has_lost_answer || it.says("{0/") && it.says(", 1/")
        },
    },
    KnownFault {
        name: "a thread with deadlines syncs the log after damage or a failed read",
        seed: Some(17000000004091),
        anomalies: &[Panic],
        matches: |it| {
            let faults = [Fault::FileDamage, Fault::FileLost, Fault::CallsFail];
            (faults.iter().any(|fault| it.plan.faults.contains(fault))
                || it.plan.has(Feature::FlakyDisks))
                && ["commitlog", "members"].iter().any(|file| {
                    it.says(&format!("has deadlines, and waits for a sync of /store/{file}"))
                })
        },
    },
    KnownFault {
        name: "a thread with deadlines waits for a lock to heal the log after a failed read",
        seed: None,
        anomalies: &[Panic],
        matches: |it| {
            let noted = |part| {
                it.has(
                    60_000,
                    0,
                    |what| matches!(what, EventKind::Note(text) if text.contains(part)),
                )
            };
            it.says("`due` has deadlines, and waits for a lock")
                && noted(" Reads below")
                && noted("only syncs below /store/commitlog")
        },
    },
    KnownFault {
        name: "the thread for timers creates a file to heal a queue",
        seed: None,
        anomalies: &[Panic],
        matches: |it| {
            it.says("`timer` has deadlines, and waits for the disk to create /store/consumequeue")
                && it.logged(5000, 0, "consume queue is damaged")
        },
    },
    KnownFault {
        name: "a controller that has just started does not notice that a master resigns",
        seed: Some(21575),
        anomalies: &[Unavailable],
        matches: |it| {
            let leads = |what: &EventKind| matches!(what, EventKind::Note(text) if text.contains("this controller leads"));
            it.logged(5000, 0, "this master resigns") && it.has(5000, 0, leads)
        },
    },
    KnownFault {
        name: "damage without checksums does not heal from a slave that has restarted without a master",
        seed: None,
        anomalies: OUTAGE,
        matches: |it| {
            it.plan.brokers == BrokerTopology::Controlled
                && it.logged(EVER, EVER, "cannot be read yet")
                && it.has(EVER, EVER, |what| matches!(what, EventKind::Note(text) if text.contains("may have a copy cannot be reached")))
        },
    },
    KnownFault {
        name: "a slave that starts while its master is cut off finds it only after its next registration",
        seed: Some(51351),
        anomalies: &[Unavailable],
        matches: |it| {
            let has_restarted_in = |cut: &Event| match &cut.what {
                EventKind::Impaired { machine, how: Impairment::Network, ms } => {
                    let since = it.violation.at - cut.at;
                    since - ms < 1000
                        && it.has(since, ms - since, |what| matches!(what, EventKind::Started { machine: other } if other != machine))
                }
                _ => false,
            };
            it.plan.brokers == BrokerTopology::Pair
                && it.events.iter().filter(|cut| cut.at < it.violation.at).any(has_restarted_in)
        },
    },
    KnownFault {
        name: "a master without file descriptors keeps its role",
        seed: Some(94217),
        anomalies: &[Unavailable],
        matches: |it| {
            it.has(5000, 0, |what| {
                matches!(what, EventKind::Logged { machine, text }
                    if it.says(machine)
                        && text.contains("no space for the next file")
                        && text.contains("Too many open files"))
            })
        },
    },
    KnownFault {
        name: "a master whose disk stalls keeps its role",
        seed: Some(56437),
        anomalies: &[Unavailable],
        matches: |it| {
            it.events.windows(2).any(|pair| match (&pair[0].what, &pair[1].what) {
                (EventKind::Impaired { machine, ms, .. }, EventKind::Note(text)) => {
                    (text.starts_with("only syncs below") || text == "only the thread raft-sync")
                        && it.says(machine)
                        && pair[0].at < it.violation.at + 5000
                        && it.violation.at < pair[0].at + ms
                }
                _ => false,
            })
        },
    },
];

/// A violation, with its history.
struct Evidence<'a> {
    plan: &'a SimulationPlan,
    events: &'a [Event],
    violation: &'a Violation,
}

impl Evidence<'_> {
    fn says(&self, text: &str) -> bool {
        self.violation.details.contains(text)
    }

    /// True if such an event lies at most this many milliseconds before or after the violation.
    fn has(&self, before: i64, after: i64, is_wanted: impl Fn(&EventKind) -> bool) -> bool {
        let time = self.violation.at - before..=self.violation.at + after;
        self.events.iter().any(|event| time.contains(&event.at) && is_wanted(&event.what))
    }

    fn logged(&self, before: i64, after: i64, part: &str) -> bool {
        self.has(
            before,
            after,
            |what| matches!(what, EventKind::Logged { text, .. } if text.contains(part)),
        )
    }

    /// True during this work of the operator, and for a minute after it.
    fn is_near(&self, operation: Operation) -> bool {
        let never_ends =
            !self.has(EVER, EVER, |what| *what == EventKind::Operator { operation, is_done: true });
        // A violation has the time of the first send, and a client repeats that for up to 9 s.
        self.has(EVER, 9000, |what| *what == EventKind::Operator { operation, is_done: false })
            && (never_ends
                || self.has(60_000, EVER, |what| {
                    *what == EventKind::Operator { operation, is_done: true }
                }))
    }
}

/// The name of the known fault that explains a violation.
pub(crate) fn explain(
    plan: &SimulationPlan,
    outcome: &RunOutcome,
    violation: &Violation,
) -> Option<&'static str> {
    let evidence = Evidence { plan, events: &outcome.history.events(), violation };
    let mut candidates = KNOWN_FAULTS.iter().filter(|it| it.anomalies.contains(&violation.anomaly));
    candidates.find(|fault| (fault.matches)(&evidence)).map(|fault| fault.name)
}

/// The worst violation that no known fault explains.
pub(crate) fn unexplained<'a>(
    plan: &SimulationPlan,
    outcome: &'a RunOutcome,
) -> Option<&'a Violation> {
    outcome.violations.iter().find(|violation| explain(plan, outcome, violation).is_none())
}

/// The known faults that a history shows.
pub(crate) fn names(plan: &SimulationPlan, outcome: &RunOutcome) -> BTreeSet<&'static str> {
    outcome.violations.iter().filter_map(|violation| explain(plan, outcome, violation)).collect()
}

/// `ONLY=TEXT` tries only the faults with this text in their names, and `SCHEDULES=n` tries longer.
#[test]
fn each_known_fault_still_shows_with_its_plan() {
    let only = std::env::var("ONLY").unwrap_or_default();
    let schedules = skua_seeds::number("SCHEDULES").unwrap_or(SCHEDULES_MAX) as usize;
    let mut gone = Vec::new();
    for KnownFault { name, seed, .. } in KNOWN_FAULTS.iter().filter(|it| it.name.contains(&only)) {
        let Some(seed) = seed else { continue };
        let mut plans = SimulationPlan::schedules_of(*seed).take(schedules).zip(1..);
        match plans.find(|(plan, _)| names(plan, &run(plan)).contains(name)) {
            Some((plan, count)) => println!("{name}: seed {}, after {count} histories", plan.seed),
            None => gone.push(format!("ONLY='{name}' SCHEDULES={}", 10 * schedules)),
        }
    }
    assert!(gone.is_empty(), "if these are not mended, search for new seeds with {gone:#?}");
}
