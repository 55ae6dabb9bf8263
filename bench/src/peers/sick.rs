//! A Raft group with synchronous flush in which the link or the disk of one member is slow.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use skua_interop::{Broker, Host, Kind, Relay, wait_until};

use super::{record, source};
use crate::args::Args;
use crate::generator::{self, SendOptions, pace, run_of, with_cpu};
use crate::metrics::{Competitor, Metrics, Run};
use crate::runs::{BackgroundLoad, FIXED_RATE_IN_FLIGHT};
use crate::servers::Cluster;
use crate::setup::READY_TIMEOUT;
use crate::workload::{Extras, Setup};

pub(super) const SETUP: Setup = Setup::SyncRaft(Extras::Faults);
pub(super) const HEALTHY: &str = "sick member: none";
pub(super) const SLOW_LINK: &str = "sick member: a follower's link needs 200 ms";
pub(super) const SLOW_DISK: &str = "sick member: a follower's disk needs 200 ms";
pub(super) const SLOW_LEADER: &str = "sick member: the leader's disk needs 200 ms";

const DELAY: Duration = Duration::from_millis(200);
const FIXED_RATE: [&str; 2] = ["--rate=2000", "--connections=1"];
const SENDS: SendOptions = SendOptions::plain(FIXED_RATE_IN_FLIGHT);
/// The figure of a leader that keeps its role.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(30);
/// Time for a member to catch up after its fault has ended.
const RECOVERY_WAIT: Duration = Duration::from_secs(1);
/// The disk of a member is slow while its folder has this file.
const SLOW_FILE: &str = "slow";

/// The host of the member with this folder. Builds the library that delays its syncs.
pub(crate) fn host(folder: &Path) -> Host {
    let library = folder.join("slow_disk.so");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", &format!("-DDELAY_MS={}", DELAY.as_millis()), "-o"]).arg(&library);
    let status = cc.arg(source("slow_disk.c")).arg("-ldl").status().expect("a C compiler, `cc`");
    assert!(status.success(), "{cc:?}: {status}");
    Host::default()
        .with_variable("LD_PRELOAD", &library)
        .with_variable("SLOW_PATH", folder)
        .with_variable("SLOW_WHILE", &folder.join(SLOW_FILE))
}

pub(super) fn measure(metrics: &mut Metrics, args: &Args) {
    let mut names = vec![HEALTHY, SLOW_LINK, SLOW_DISK, SLOW_LEADER];
    let needs_healthy = args.wants(SLOW_LINK) || args.wants(SLOW_DISK);
    names.retain(|name| args.wants(name) || (*name == HEALTHY && needs_healthy));
    if names.is_empty() {
        return;
    }
    rustix::fs::sync();
    let group = Cluster::start(Kind::Skua, SETUP, None, metrics);
    for name in (0..args.rounds).flat_map(|_| &names).copied() {
        thread::sleep(RECOVERY_WAIT);
        let leader = wait_until("a leader", READY_TIMEOUT, || group.master_except(None));
        let mut members = group.brokers.iter().zip(&group.relays);
        let (follower, link) = members.find(|(it, _)| it.addr != leader.addr).expect("three");
        let run = match name {
            SLOW_LINK => with_slow_link(link, args, || send(&group, args)),
            SLOW_DISK => with_slow_disk(follower, || send(&group, args)),
            SLOW_LEADER => transfer(&group, leader),
            _ => send(&group, args),
        };
        record(metrics, (name, run.value.map(|_| "s")), Competitor::Skua, run);
    }
}

fn send(group: &Cluster, args: &Args) -> Run {
    let pace = pace(args);
    let options: Vec<&str> = pace.iter().map(String::as_str).chain(FIXED_RATE).collect();
    let report = group.produce("send", SENDS, &options);
    with_cpu(run_of(&report), &report, args)
}

/// Makes the leader's disk slow under load. The value is the seconds until another member is
/// registered as master and accepts a message.
fn transfer(group: &Cluster, leader: &Broker) -> Run {
    let mut command = generator::produce_of(&["-n", &group.namesrv.addr], "send", SENDS);
    command.args(FIXED_RATE).arg(format!("--duration={}", 2 * TRANSFER_WAIT_MAX.as_secs()));
    let _load = BackgroundLoad::started(command);
    thread::sleep(RECOVERY_WAIT);
    let waited = with_slow_disk(leader, || {
        let since = Instant::now();
        wait_until("another leader, or the time limit", READY_TIMEOUT, || {
            let is_over = since.elapsed() >= TRANSFER_WAIT_MAX;
            (is_over || group.master_except(Some(leader)).is_some()).then(|| since.elapsed())
        })
    });
    Run { value: Some(waited.as_secs_f64()), ..Run::default() }
}

/// Panics if the follower's copies of the messages did not go through `link`, because the run would
/// then have measured a healthy group.
fn with_slow_link(link: &Relay, args: &Args, send: impl FnOnce() -> Run) -> Run {
    let before = link.delayed_bytes();
    link.delay(DELAY);
    let run = send();
    link.delay(Duration::ZERO);
    let delayed = link.delayed_bytes() - before;
    let sent = (run.per_second * f64::from(args.seconds * SENDS.size)) as u64;
    // The follower is behind, so the last messages are still with the leader.
    assert!(delayed >= sent / 2, "the slow link has delayed {delayed} of {sent} bytes");
    run
}

fn with_slow_disk<T>(member: &Broker, measure: impl FnOnce() -> T) -> T {
    let file = member.store().with_file_name(SLOW_FILE);
    fs::write(&file, "").expect("a file beside the store");
    let result = measure();
    fs::remove_file(file).expect("written above");
    result
}
