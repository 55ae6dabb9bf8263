//! Runs one plan and checks its history. The working folder gets all files.

use std::{fs, panic, process, thread};

use skua_checker::{Anomaly, ClusterConfig, Event, EventKind};

use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::nemesis;
use crate::plan::{Plan, Profile};
use crate::system::{retry, sleep_ms};
use crate::workload::{Workload, admin, auditor, hostile};

/// The limit for each step of a start or a recovery. It is far more than a busy machine needs.
pub(crate) const RECOVERY_TIMEOUT_MS: u64 = 90_000;
const HISTORY_TIMEOUT_MS: u64 = 900_000;
/// These sends take the offsets of lost messages, so that a consumer can skip them.
const SENDS_AFTER_FAULTS: usize = 10;
const PRINTED_VIOLATIONS_MAX: usize = 12;

/// Prints a report, and returns true if the history passes.
pub(crate) fn run(plan: Plan) -> bool {
    assert_eq!(
        process::id(),
        1,
        "a history changes mounts and routes, so it needs its own namespaces"
    );
    // A history must not pass because one of its clients has died.
    panic::set_hook(Box::new(|panic| {
        eprintln!("  {panic}");
        process::exit(1);
    }));
    fs::write("plan.txt", plan.to_string()).expect("a file");
    let cluster = Cluster::start(plan);
    thread::spawn(|| {
        sleep_ms(HISTORY_TIMEOUT_MS);
        save(&cluster.history.events());
        panic!("the history does not end");
    });
    let events = match Workload::start(cluster) {
        Ok(workload) => {
            println!("  faults: {:?}", nemesis::run(cluster));
            finish(workload)
        }
        Err(why) => give_up(cluster, Anomaly::RefusedStart, &format!("the first start: {why}")),
    };
    save(&events);
    let has_passed = judge(cluster, &events);
    if !has_passed {
        cluster.machines.iter().for_each(|machine| machine.with_disk(Disk::save_store));
    }
    has_passed
}

fn save(events: &[Event]) {
    let lines = Vec::from_iter(events.iter().map(ToString::to_string));
    fs::write("history.txt", lines.join("\n") + "\n").expect("a file");
}

fn give_up(cluster: &Cluster, anomaly: Anomaly, details: &str) -> Vec<Event> {
    cluster.history.report(anomaly, details);
    cluster.history.events()
}

/// Waits until the cluster has recovered and all groups have all messages. Returns the whole history.
fn finish(workload: &Workload) -> Vec<Event> {
    let (cluster, history) = (workload.cluster, workload.cluster.history);
    if !(0..SENDS_AFTER_FAULTS).all(|_| history.wait_for_acknowledgement(RECOVERY_TIMEOUT_MS)) {
        return give_up(cluster, Anomaly::NoRecovery, "no producer succeeds after the last fault");
    }
    workload.stop_writing();
    let config = cluster.checker_config();
    // A message can still become due during the final read, so that read may have to be repeated.
    let is_complete = |events: &Vec<Event>| {
        let mut anomalies = skua_checker::check(events, &config).into_iter().map(|it| it.anomaly);
        !anomalies.any(|it| matches!(it, Anomaly::LostMessage | Anomaly::SkippedMessage))
    };
    let complete = retry(RECOVERY_TIMEOUT_MS, || {
        sleep_ms(300);
        if !skua_checker::unconsumed(&history.events(), &config).is_empty() {
            return Err(());
        }
        with_final_state(workload).ok().filter(is_complete).ok_or(())
    });
    let events = complete.or_else(|()| retry(5000, || with_final_state(workload)));
    events.unwrap_or_else(|why| give_up(cluster, Anomaly::NoConvergence, &why))
}

/// The history so far, and then all that the brokers have now.
fn with_final_state(workload: &Workload) -> Result<Vec<Event>, String> {
    let cluster = workload.cluster;
    cluster.check_health()?;
    hostile::check_memory_pools(cluster)?;
    let state = [vec![auditor::read_all(cluster)?], admin::undone_changes(workload)?].concat();
    let (mut events, at) = (cluster.history.events(), cluster.history.now());
    events.extend(state.into_iter().map(|what| Event { at, what }));
    Ok(events)
}

fn judge(cluster: &Cluster, events: &[Event]) -> bool {
    let config = cluster.checker_config();
    let count =
        |is_wanted: fn(&EventKind) -> bool| events.iter().filter(|it| is_wanted(&it.what)).count();
    println!(
        "  {} sends, {} acknowledged, {} deliveries",
        count(|it| matches!(it, EventKind::Sends { .. })),
        count(|it| matches!(it, EventKind::Acknowledged { .. })),
        count(|it| matches!(it, EventKind::Delivered(_)))
    );
    let violations = skua_checker::check(events, &config);
    if !violations.is_empty() {
        println!("  {} violations, the worst first:", violations.len());
        violations.iter().take(PRINTED_VIOLATIONS_MAX).for_each(|it| println!("    {it}"));
        return false;
    }
    cluster.plan.profile != Profile::Planted || finds_planted_loss(events, config)
}

/// Shows that a power cut loses writes here, and that the checker sees it.
fn finds_planted_loss(events: &[Event], config: ClusterConfig) -> bool {
    let mut lost = skua_checker::check(events, &ClusterConfig { is_sync_flush: true, ..config });
    lost.retain(|it| it.anomaly == Anomaly::LostMessage);
    println!("  {} lost messages by the guarantees of SYNC_FLUSH; there must be some", lost.len());
    !lost.is_empty()
}
