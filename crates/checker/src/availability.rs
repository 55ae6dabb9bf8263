//! When a cluster must serve, and with how many masters.

use std::collections::BTreeSet;

use crate::faults::{Fault, FaultKind, Faults, SETTLE_MS};
use crate::guarantees::RECOVERY_MS_MAX;
use crate::{
    Anomaly, Event, EventKind, Impairment, Interval, Mode, Operation, ShutdownKind, Violation,
};

/// An outage is searched for healthy periods in steps of this length.
const STEP_MS: usize = 250;

pub(crate) fn check(events: &[Event], faults: &Faults<'_>) -> Vec<Violation> {
    let check = |&Event { at, ref what }: &Event| match what {
        EventKind::Observed { anomaly, details } => Some(anomaly.at(at, details)),
        EventKind::Outage { since } => needless_outage(faults, Interval(*since, at)),
        EventKind::PauseBegins { machine } if !faults.may_pause(at) => {
            Some(Anomaly::NeedlessPause.at(at, machine))
        }
        EventKind::ReplyFailed { sent, why } => {
            // After a fault, a client needs a new route, and then a heartbeat.
            let mut recent = faults.during(Interval(sent - 2 * SETTLE_MS, at));
            let is_calm = recent.all(|it| it.kind == FaultKind::Operator(Operation::Handover));
            is_calm.then(|| Anomaly::LostReply.at(at, why))
        }
        EventKind::RoleSaved { is_master: true, .. } => {
            let masters = faults.masters_at(at);
            let is_mistake =
                faults.has(FaultKind::Operator(Operation::StaleMaster), Interval(at, at));
            (masters.len() > 1 && !is_mistake)
                .then(|| Anomaly::TwoMasters.at(at, format!("the files of {masters:?} say master")))
        }
        _ => None,
    };
    events.iter().filter_map(check).collect()
}

/// Finds a part of an outage that is longer than guaranteed, although enough servers were healthy.
fn needless_outage(faults: &Faults<'_>, outage: Interval) -> Option<Violation> {
    let limits = [
        (0, Some(RECOVERY_MS_MAX + faults.config.bucket_wait_ms)),
        (1, faults.config.mode.failover_ms_max()),
    ];
    limits.into_iter().find_map(|(tolerated, ms)| {
        let ms = ms.filter(|_| tolerated == 0 || can_fail_over(faults, outage))?;
        (outage.0..outage.1 - ms).step_by(STEP_MS).find_map(|from| {
            let faulty = faulty_brokers(faults, Interval(from, from + ms))?;
            let has_successor = faults.config.mode == Mode::Raft
                || faults
                    .sync_state_sets(Interval(from, from + ms))
                    .all(|set| set.iter().any(|machine| !faulty.contains(&**machine)));
            let Interval(since, until) = outage;
            (faulty.is_empty() || faulty.len() <= tolerated && has_successor).then(|| {
                let details = format!("no send from {since} to {until} ms; faulty: {faulty:?}");
                Anomaly::Unavailable.at(from, details)
            })
        })
    })
}

/// False if the healthy brokers may lack records, so that they must wait for the faulty one.
fn can_fail_over(faults: &Faults<'_>, outage: Interval) -> bool {
    use FaultKind::*;
    let recent = || faults.during(Interval(outage.0 - SETTLE_MS, outage.1));
    let may_lack_records = |fault: &Fault<'_>| match fault.kind {
        Down(how) => matches!(how, ShutdownKind::PowerCut | ShutdownKind::VolumeFailure),
        Impaired(how) => how == Impairment::SyncFailure,
        Damaged(_) | StoreLost | Restored { .. } => true,
        Stopping | Operator(_) | Clock { .. } | ManualFailover => false,
    };
    let is_one_machine = BTreeSet::from_iter(recent().map(|fault| fault.machine)).len() <= 1;
    // A new cluster waits for all its members.
    outage.0 > 0 && (is_one_machine || !recent().any(may_lack_records))
}

/// The brokers that had a fault in this time. `None` if something else can stop all sends.
fn faulty_brokers<'a>(faults: &Faults<'a>, time: Interval) -> Option<BTreeSet<&'a str>> {
    let config = faults.config;
    // A slave finds its master through the name servers, which need the next registration for that.
    let mut recent = faults.during(Interval(time.0 - SETTLE_MS, time.1));
    if config.mode == Mode::SyncPair
        && recent.any(|fault| config.name_servers.iter().any(|it| it == fault.machine))
    {
        return None;
    }
    let relevant = faults.during(time).filter(|fault| faults.may_change_master(fault));
    relevant
        .filter(|fault| fault.kind != FaultKind::Operator(Operation::SecondCluster))
        .map(|fault| Some(fault.machine).filter(|it| !it.is_empty() && config.is_broker(it)))
        .collect()
}
