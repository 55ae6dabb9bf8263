//! The faults of `docs/status.md` that these histories can meet. Delete a row when you mend its fault.
//!
//! Keep each rule narrow, because it hides every violation that it matches.

use skua_checker::Anomaly::{self, *};
use skua_checker::{Event, EventKind, Impairment, Mode, Violation};

use crate::plan::Plan;

struct KnownFault {
    name: &'static str,
    anomalies: &'static [Anomaly],
    matches: fn(&Evidence<'_>) -> bool,
}

const KNOWN_FAULTS: &[KnownFault] = &[
    KnownFault {
        name: "a slave cannot find a master whose connections to the name servers were reset",
        anomalies: &[Unavailable],
        matches: |it| {
            it.plan.mode == Mode::SyncPair
                && it.has_network_fault(35_000, 0)
                && it.has(10_000, 0, |what| matches!(what, EventKind::Started { .. }))
        },
    },
    KnownFault {
        name: "the slave of a pair answers with old offsets while it is filled again",
        anomalies: &[OffsetRewind],
        matches: |it| {
            // Clients ask that slave only until they have the route to the new master.
            it.has(30_000, 0, |what| matches!(what, EventKind::ManualFailover { .. }))
                && it.has(
                    3000,
                    30_000,
                    |what| matches!(what, EventKind::Note(text) if text.starts_with("the route")),
                )
        },
    },
];

/// A violation, with its history.
struct Evidence<'a> {
    plan: &'a Plan,
    events: &'a [Event],
    violation: &'a Violation,
}

impl Evidence<'_> {
    /// True if such an event lies at most this many milliseconds before or after the violation.
    fn has(&self, before: i64, after: i64, is_wanted: impl Fn(&EventKind) -> bool) -> bool {
        let time = self.violation.at - before..=self.violation.at + after;
        self.events.iter().any(|event| time.contains(&event.at) && is_wanted(&event.what))
    }

    fn has_network_fault(&self, before: i64, after: i64) -> bool {
        self.has(before, after, |what| {
            matches!(what, EventKind::Impaired { how: Impairment::Network, .. })
        })
    }
}

/// The name of the known fault that explains a violation.
pub(crate) fn explain(
    plan: &Plan,
    events: &[Event],
    violation: &Violation,
) -> Option<&'static str> {
    let evidence = Evidence { plan, events, violation };
    let mut candidates = KNOWN_FAULTS.iter().filter(|it| it.anomalies.contains(&violation.anomaly));
    candidates.find(|fault| (fault.matches)(&evidence)).map(|fault| fault.name)
}
