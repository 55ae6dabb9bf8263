//! Runs a plan and checks the resulting history.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use skua_checker::{Anomaly, Delivery, Event, EventKind, Violation};
use skua_coverage::PastBug;

use crate::client::auditor;
use crate::cluster::Cluster;
use crate::faults::FaultInjector;
use crate::history::History;
use crate::plan::{Feature, SimulationPlan};
use crate::planted::InjectedBug;
use crate::tiered::BackupCheck;
use crate::world::OPERATOR_TASK_OWNER;
use crate::{last_copy, logs};

/// Milliseconds after the last fault within which a producer must succeed. It may need a new route.
const RECOVERY_TIMEOUT_MS: i64 = 120_000;
/// After that, the test gives up if no group consumes a missing message for this long.
const DELIVERY_TIMEOUT_MS: i64 = 240_000;
/// Milliseconds for which producers continue after the last fault.
const TRAFFIC_AFTER_FAULTS_MS: i64 = 5000;
/// The shortest time between two checks whether everything is done.
const POLL_INTERVAL_MS: i64 = 2000;

/// The result of a run.
pub struct RunOutcome {
    pub history: History,
    /// The worst kind comes first.
    pub violations: Vec<Violation>,
}

/// Runs a plan from start to end.
pub fn run(plan: &SimulationPlan) -> RunOutcome {
    PastBug::plant(plan.planted.and_then(InjectedBug::inside));
    let cluster = Cluster::new(plan);
    let history = cluster.history().clone();
    let _logs = logs::record_in(&history);
    let violations =
        catch_unwind(AssertUnwindSafe(|| run_and_check(&cluster))).unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
            vec![Anomaly::Panic.at(history.now(), text)]
        });
    PastBug::plant(None);
    RunOutcome { history, violations }
}

fn run_and_check(cluster: &Rc<Cluster>) -> Vec<Violation> {
    let (injector, history) = (FaultInjector::start(cluster), cluster.history());
    cluster.world().spawn(OPERATOR_TASK_OWNER, cluster.clone().begin());
    let backup = cluster.plan.has(Feature::ObjectStore).then(|| BackupCheck::start(cluster));
    let is_whole = run_to_end(cluster, &injector);
    let missing = missing_pause(&history.events(), cluster.config.pause_ms);
    if let Some(details) = missing {
        history.report(Anomaly::OffsetConflict, details);
    }
    let mut violations = skua_checker::check(&history.events(), &cluster.config);
    if let Some(Err(why)) = backup.filter(|_| is_whole).map(BackupCheck::finish) {
        violations.push(Anomaly::FailedCommand.at(history.now(), why));
        violations.sort_by_key(|violation| violation.anomaly);
    }
    if violations.is_empty()
        && cluster.plan.has(Feature::LastCopy)
        && let Err(why) = last_copy::check(cluster)
    {
        violations.push(Anomaly::NoRecovery.at(history.now(), format!("the last copy: {why:#}")));
    }
    cluster.end();
    violations
}

/// Finds a new message at an offset that a consumer has pulled, although no master has paused. The
/// checker sees that only if the consumer comes back late enough to skip a message.
fn missing_pause(events: &[Event], pause_ms: i64) -> Option<String> {
    let (mut topics, mut pulled, mut pause_ends) = (BTreeMap::new(), BTreeMap::new(), 0);
    for Event { at, what } in events {
        match what {
            EventKind::Sends { message, topic, .. } => _ = topics.insert(message, topic),
            EventKind::PauseBegins { .. } => pause_ends = at + pause_ms,
            EventKind::TopicDeletion { topic, .. } => pulled.retain(|(own, _), _| *own != topic),
            EventKind::Delivered(Delivery {
                message,
                position: Some(position),
                invisible: None,
                ..
            }) => {
                pulled.entry((*topics.get(message)?, position)).or_insert((message, *at));
            }
            EventKind::Read { messages, .. } => {
                for (message, position) in messages {
                    if let Some(&(old, read_at)) = pulled.get(&(*topics.get(message)?, position))
                        // A deposed master can still have an older message there.
                        && old < message
                        && pause_ends < read_at
                    {
                        return Some(format!("{message} has replaced {old} without a pause"));
                    }
                }
            }
            _ => {}
        }
    }
    None
}

/// Returns true if the cluster has recovered, and has all messages.
fn run_to_end(cluster: &Rc<Cluster>, injector: &FaultInjector) -> bool {
    let (world, history) = (cluster.world(), cluster.history());
    while !injector.is_done() {
        world.run_until(world.now().plus(POLL_INTERVAL_MS), || injector.is_done());
    }
    history.note(EventKind::FaultsEnd);
    if !recovers(cluster, injector) {
        history.report(Anomaly::NoRecovery, "no producer succeeds after the last fault");
        return false;
    }
    cluster.sending_ends.set(true);

    let (start, mut progress) = (world.now(), (usize::MAX, world.now()));
    loop {
        let waited = world.now().since(start);
        world.run_until(world.now().plus(world.paced(POLL_INTERVAL_MS).max(waited / 4)), || false);
        cluster.heal();
        let unconsumed = skua_checker::unconsumed(&history.events(), &cluster.config).len();
        progress = progress.min((unconsumed, world.now()));
        let is_late = world.now().since(progress.1) >= DELIVERY_TIMEOUT_MS;
        let unfinished = injector.operator.unfinished().or_else(|| cluster.divergence());
        if !is_late && (unfinished.is_some() || unconsumed > 0) {
            continue;
        }
        // Each message may have to come from a slow object store.
        let limit_ms = DELIVERY_TIMEOUT_MS + 100 * history.events().len() as i64;
        let read_all = || world.finish(limit_ms, auditor::read_all(cluster.clone())).flatten();
        // The first read can meet a connection that a power cut has ended.
        let reads = read_all().or_else(|| is_late.then(read_all).flatten());
        if is_late || reads.as_ref().is_some_and(|reads| has_all_messages(cluster, reads)) {
            let unread = (Anomaly::NoConvergence, "the master cannot be read".to_owned());
            if let Some((anomaly, details)) = unfinished.or(reads.is_none().then_some(unread)) {
                history.report(anomaly, details);
            }
            reads.into_iter().flatten().for_each(|read| history.note(read));
            return !is_late;
        }
    }
}

/// Waits until a producer has a message acknowledged.
fn recovers(cluster: &Cluster, injector: &FaultInjector) -> bool {
    let (world, history) = (cluster.world(), cluster.history());
    let first = history.events().len();
    let deadline = world.now().plus(RECOVERY_TIMEOUT_MS + cluster.plan.pause_ms);
    while world.now() < deadline {
        cluster.heal();
        world.run_until(world.now().plus(world.paced(TRAFFIC_AFTER_FAULTS_MS)), || false);
        let is_ack = |event: &Event| matches!(event.what, EventKind::Acknowledged { .. });
        if history.events()[first..].iter().any(is_ack) {
            return true;
        }
    }
    if let Some((anomaly, details)) = injector.operator.unfinished() {
        history.report(anomaly, details);
    }
    false
}

/// False while messages still wait for their time, for a consumer, or for the end of a pause.
fn has_all_messages(cluster: &Cluster, reads: &[EventKind]) -> bool {
    let (at, mut events) = (cluster.history().now(), cluster.history().events().clone());
    events.extend(reads.iter().map(|what| Event { at, what: what.clone() }));
    let found = skua_checker::check(&events, &cluster.config);
    found.iter().all(|violation| {
        !matches!(violation.anomaly, Anomaly::LostMessage | Anomaly::SkippedMessage)
    })
}
