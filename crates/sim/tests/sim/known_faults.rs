//! Expected failures: the faults that the search finds, and that are not mended yet. `docs/status.md`
//! describes them for users. Delete a row when you mend its fault.
//!
//! A seed gives its history only with the same code. So each row also says how its fault shows in any
//! history. Keep that narrow, because it hides every violation that it matches.

use std::collections::BTreeSet;

use skua_checker::Anomaly::{self, *};
use skua_checker::{Event, EventKind, Impairment, Operation, ShutdownKind, Violation};
use skua_sim::plan::{BrokerTopology, ConsumeMode, Fault, SimulationPlan};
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
        name: "a slow link stops the backup",
        seed: Some(10000000000041310),
        anomalies: &[FailedCommand],
        matches: |it| it.says("Degraded(Slow): the log is not copied"),
    },
    KnownFault {
        name: "archived objects stop the backup",
        seed: Some(6000000008949),
        anomalies: &[FailedCommand],
        matches: |it| it.says("Degraded(Archived): the log is not copied"),
    },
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
        name: "a transaction is given up while its producer is not connected",
        seed: Some(3000000040280),
        anomalies: &[LostMessage, SkippedMessage],
        matches: |it| {
            it.says("Transaction")
                && it.logged(0, EVER, "no producer of the group to ask")
                && it.logged(0, EVER, "no producer has decided in transactionCheckMax rounds")
        },
    },
    KnownFault {
        name: "refused credentials of the bucket stop a start",
        seed: Some(3000000000187),
        anomalies: &[RefusedStart],
        matches: |it| it.says("the object store refuses"),
    },
    KnownFault {
        name: "a restore gives up at errors of the bucket",
        seed: Some(1609),
        anomalies: &[FailedCommand],
        matches: |it| {
            it.says("from a flaky bucket")
                && (it.says("the object store") || it.says("does not end"))
        },
    },
    KnownFault {
        name: "a drain creates a topic again that was just deleted",
        seed: Some(30005000000000271),
        anomalies: &[LostChange],
        matches: |it| it.says("the deletion of") && it.is_near(Operation::Drain),
    },
    KnownFault {
        name: "damage after the last checkpoint counts as a torn tail",
        seed: None,
        anomalies: &[NoRecovery],
        matches: |it| {
            it.says("the last copy: an intact message is not served")
                && it.logged(80_000, 0, "tail of the commit log")
        },
    },
    KnownFault {
        name: "a returning master goes on with a pause that its slave has ended",
        seed: None,
        anomalies: &[OffsetRewind],
        matches: |it| it.says("is sent from") && it.has_only_slave_ended_pause(),
    },
    KnownFault {
        name: "a pause returns if the record of its end is lost",
        seed: None,
        anomalies: &[OffsetRewind],
        matches: |it| it.says("is sent from") && it.has_lost_end_of_pause(),
    },
    KnownFault {
        name: "pops and their acknowledgements do not wait for the slave",
        seed: None,
        anomalies: &[Redelivery, TwoHolders],
        matches: |it| {
            it.plan.brokers == BrokerTopology::Pair
                && it.says("is popped by")
                && it.has_lost_uncopied_pop()
        },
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
        name: "a handover to a full disk looks like a promotion by hand at the next start",
        seed: None,
        anomalies: &[NeedlessPause],
        matches: |it| {
            let earlier = || it.events.iter().filter(|event| event.at <= it.violation.at);
            let machine = it.violation.details.clone();
            let promotion = EventKind::RoleSaved { machine, is_master: true };
            let Some(promoted) = earlier().rfind(|event| event.what == promotion) else {
                return false;
            };
            earlier().any(|event| match &event.what {
                EventKind::Logged { machine, text } => {
                    it.says(machine)
                        && text.contains("the next start may not notice a loss")
                        && (event.at - promoted.at).abs() < 1000
                }
                _ => false,
            })
        },
    },
    KnownFault {
        name: "an acting slave tells offsets that are older than its master's",
        seed: None,
        anomalies: &[OffsetRewind],
        matches: |it| {
            let is_fault = |what: &EventKind| {
                matches!(what, EventKind::Impaired { .. } | EventKind::WentDown { .. })
            };
            it.plan.brokers == BrokerTopology::ActingPair
                && it.says("but reads")
                && it.has(0, 0, |what| *what == EventKind::Note("a slave tells an offset".into()))
                && it.has(EVER, 0, is_fault)
        },
    },
    KnownFault {
        name: "a crash in the first start of a moved store causes a pause",
        seed: Some(249),
        anomalies: &[NeedlessPause],
        matches: |it| {
            it.plan.faults.contains(&Fault::StoreMoved)
                && it.logged(EVER, 0, "the store is a copy of one that was not stopped")
        },
    },
    KnownFault {
        name: "a proxy stores one send twice",
        seed: Some(408356),
        anomalies: &[DuplicateWrite],
        matches: |it| {
            let has_lost_answer = it.plan.brokers == BrokerTopology::Proxied
                && it.says("(Plain)")
                && it.has(35_000, 0, |what| matches!(what, EventKind::WentDown { .. }));
            has_lost_answer || it.says("{0/") && it.says(", 1/")
        },
    },
    KnownFault {
        name: "retries from the object store push each other out of the cache",
        seed: None,
        anomalies: &[SkippedMessage],
        matches: |it| {
            let text = "it is being fetched from the object store";
            it.logged(-200_000, EVER, text)
        },
    },
    KnownFault {
        name: "ordered pops go back when a master returns to a slave that has acted",
        seed: None,
        anomalies: &[Redelivery, TwoHolders],
        matches: |it| {
            let mut ordered =
                it.plan.groups.iter().filter(|group| group.mode == ConsumeMode::OrderedPop);
            ordered.any(|group| it.says(&group.name))
                && it.logged(EVER, 0, "this slave acts for its master")
        },
    },
    KnownFault {
        name: "a thread with deadlines syncs the log after damage or a failed read",
        seed: Some(2000000004091),
        anomalies: &[Panic],
        matches: |it| {
            [Fault::FileDamage, Fault::CallsFail].iter().any(|fault| it.plan.faults.contains(fault))
                && it.says("has deadlines, and waits for a sync of /store/commitlog")
        },
    },
    KnownFault {
        name: "a master whose disk stalls keeps its role",
        seed: None,
        anomalies: &[Unavailable],
        matches: |it| {
            it.events.windows(2).any(|pair| match (&pair[0].what, &pair[1].what) {
                (EventKind::Impaired { machine, ms, .. }, EventKind::Note(text)) => {
                    text.starts_with("only syncs below")
                        && it.says(machine)
                        && pair[0].at < it.violation.at + 5000
                        && it.violation.at < pair[0].at + ms
                }
                _ => false,
            })
        },
    },
    KnownFault {
        name: "a broker cannot heal from bytes after the high watermark of a slave without a master",
        seed: None,
        anomalies: OUTAGE,
        matches: |it| {
            it.plan.brokers == BrokerTopology::Controlled
                && it.logged(40_000, 0, "cannot be read yet")
                && it.logged(40_000, 0, "the commit log is damaged")
        },
    },
    KnownFault {
        name: "a replica keeps the queues of a deleted topic after a failed call",
        seed: None,
        anomalies: &[AbortedRead, NoConvergence, OffsetConflict, SkippedMessage],
        matches: |it| {
            it.plan.faults.contains(&Fault::CallsFail)
                && it.logged(EVER, 0, "the queues of a deleted topic are not empty")
                && it.is_about("Short")
        },
    },
    KnownFault {
        name: "a pause begins again because its end could not be logged",
        seed: Some(143),
        anomalies: &[OffsetRewind],
        matches: |it| {
            let has = |event: &Event, part| matches!(&event.what, EventKind::Logged { text, .. } if text.contains(part));
            let is_unlogged = |pair: &[Event]| {
                has(&pair[0], "loss is over") && has(&pair[1], "not written to the log")
            };
            it.says("is sent from") && it.events.windows(2).any(is_unlogged)
        },
    },
    KnownFault {
        name: "a moved store pauses if it is elected while another replica is silent",
        seed: None,
        anomalies: &[NeedlessPause],
        matches: |it| {
            it.plan.brokers == BrokerTopology::Controlled
                && it.logged(35_000, 0, "the store is a copy. Before")
                && it.has(35_000, 0, |what| {
                    matches!(
                        what,
                        EventKind::Impaired { .. }
                            | EventKind::WentDown { how: ShutdownKind::Killed, .. }
                    )
                })
        },
    },
    KnownFault {
        name: "retries expire although protectUnconsumedData is on",
        seed: None,
        anomalies: &[SkippedMessage],
        matches: |it| {
            it.plan.has(skua_sim::plan::Feature::FilesExpire) && it.has(0, EVER, |what| matches!(what, EventKind::OffsetMoved { group, queue, from: 0, .. } if it.says(group) && queue.0.starts_with("%RETRY%")))
        },
    },
    KnownFault {
        name: "a Raft leader panics at a failed read for a member that lags",
        seed: None,
        anomalies: &[Panic],
        matches: |it| it.says("unexpected error: Store(Other(Read(Disk"),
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

    fn is_about(&self, name: &str) -> bool {
        self.says(name)
            || self.has(EVER, 0, |what| match what {
                EventKind::Sends { message, topic, .. } => {
                    Some(*message) == self.violation.message && topic == name
                }
                _ => false,
            })
    }

    fn logged(&self, before: i64, after: i64, part: &str) -> bool {
        self.has(
            before,
            after,
            |what| matches!(what, EventKind::Logged { text, .. } if text.contains(part)),
        )
    }

    /// True if the slave of a pair has ended a pause, and no master has done so since.
    fn has_only_slave_ended_pause(&self) -> bool {
        let mut earlier = self.events.iter().rev().skip_while(|it| it.at > self.violation.at);
        let last = earlier.find_map(|it| match &it.what {
            EventKind::Logged { machine, text } if text.contains("loss is over") => Some(machine),
            _ => None,
        });
        let was_master = earlier.find_map(|it| match &it.what {
            EventKind::RoleSaved { machine, is_master } if Some(machine) == last => {
                Some(*is_master)
            }
            _ => None,
        });
        was_master == Some(false)
    }

    /// True if a broker has ended the last pause while it could not flush, and has lost power then.
    fn has_lost_end_of_pause(&self) -> bool {
        let earlier = || self.events.iter().rev().skip_while(|it| it.at > self.violation.at);
        let end = earlier().find_map(|it| match &it.what {
            EventKind::Logged { machine, text } if text.contains("loss is over") => {
                Some((it.at, machine))
            }
            _ => None,
        });
        let Some((end, broker)) = end else { return false };
        let stalls = earlier().filter_map(|it| match &it.what {
            EventKind::Impaired { machine, how: Impairment::FlushStall, ms }
                if machine == broker && it.at <= end =>
            {
                Some(it.at + ms)
            }
            _ => None,
        });
        let unflushed = end..=stalls.max().unwrap_or(0);
        let cut = EventKind::WentDown { machine: broker.clone(), how: ShutdownKind::PowerCut };
        earlier().any(|it| it.what == cut && unflushed.contains(&it.at))
    }

    /// True if sends have only failed between the last work on the message and a loss at the master.
    fn has_lost_uncopied_pop(&self) -> bool {
        let earlier = &self.events[..self.events.partition_point(|it| it.at < self.violation.at)];
        let work = earlier.iter().rposition(|it| match &it.what {
            EventKind::Delivered(skua_checker::Delivery { message, group, .. })
            | EventKind::AckConfirmed { message, group } => {
                Some(*message) == self.violation.message && self.says(group)
            }
            _ => false,
        });
        let later = earlier[work.unwrap_or(earlier.len())..].iter().map(|it| &it.what);
        let mut uncopied = later.take_while(|it| !matches!(it, EventKind::Acknowledged { .. }));
        uncopied.any(|it| matches!(it, EventKind::NotAcknowledged { why, .. } if why.starts_with("code 11") || why.starts_with("code 12")))
            && uncopied.any(|it| matches!(it, EventKind::PauseBegins { .. }))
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
