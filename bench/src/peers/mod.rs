//! `--peers`: measures Skua beside NATS JetStream, Kafka and Java with equal promises, a group with
//! everything on, and a group with a sick member. Compares the figures with their aims.

mod aims;
pub(crate) mod secured;
mod servers;
pub(crate) mod sick;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;
use std::{fs, io};

use crate::args::Args;
use crate::machine::Machine;
use crate::measure::caught;
use crate::metrics::Competitor::{self, Floor, Java, Kafka, Nats, Skua};
use crate::metrics::{Metrics, Run, write_json};
use crate::servers::Servers;
use crate::workload::{Extras, Link, Setup, Workload, send};
use crate::{plan, table};
use servers::Peer;

const MESSAGES_IN_FLIGHT: u32 = 256;
const BATCH: u32 = 32;
const GROUP: Setup = Setup::Raft(Link::Fast);
const SYNCED: Setup = Setup::SyncRaft(Extras::None);

/// The workloads of one promise: single messages, and batches.
const PROMISES: [[Workload; 2]; 3] = [
    [
        sends(Setup::Plain, "one server, beside NATS", 1),
        sends(Setup::Plain, "one server, batches beside Kafka", BATCH),
    ],
    [
        sends(GROUP, "three members, beside NATS", 1),
        sends(GROUP, "three members, batches beside Kafka", BATCH),
    ],
    [SYNCED_SENDS, sends(SYNCED, "three members, synced, batches beside Kafka", BATCH)],
];
const SYNCED_SENDS: Workload = sends(SYNCED, "three members, synced, beside NATS", 1);
const EVERYTHING_ON: Workload =
    sends(Setup::SyncRaft(Extras::Everything), "three members, synced, everything on", 1);

const fn sends(setup: Setup, name: &'static str, batch: u32) -> Workload {
    send(setup, name, 1024, MESSAGES_IN_FLIGHT / batch, batch, 1)
}

pub(crate) fn run(args: &Args) -> io::Result<ExitCode> {
    let started = Instant::now();
    let mut metrics = Metrics { machine: Machine::here(args), ..Metrics::default() };
    let mut kafka = None;
    for [singles, batches] in &PROMISES {
        let turns = turns(singles, batches, args);
        if turns.is_empty() {
            continue;
        }
        // A panic drops the servers, because their state is unknown.
        if caught(|| take_turns(&turns, &mut kafka, &mut metrics, args)).is_err() {
            metrics.fail(singles.setup.name(), None);
        }
        eprintln!("  after {}", plan::minutes(started.elapsed()));
    }
    drop(kafka);
    if caught(|| sick::measure(&mut metrics, args)).is_err() {
        metrics.fail(sick::SETUP.name(), None);
    }
    if metrics.rows.is_empty() && metrics.failed.is_empty() {
        return Err(io::Error::other("--only takes a part of a row's name, such as `NATS`"));
    }
    write_json(&metrics, &args.out.join("peers.json"))?;
    let (text, passed) = aims::markdown(&metrics);
    print!("{text}");
    fs::write(args.out.join("peers.md"), text)?;
    eprintln!("written to {} after {}", args.out.display(), plan::minutes(started.elapsed()));
    Ok(ExitCode::from(u8::from(!passed)))
}

/// The runs of one round with one promise.
fn turns(singles: &Workload, batches: &Workload, args: &Args) -> Vec<(Workload, Competitor)> {
    let mut turns = Vec::new();
    if args.wants(singles.name) {
        turns.extend([Floor, Java, Nats, Skua].map(|competitor| (*singles, competitor)));
    }
    if singles.setup == SYNCED && args.wants(EVERYTHING_ON.name) {
        turns.extend(turns.is_empty().then_some((*singles, Skua)));
        turns.push((EVERYTHING_ON, Skua));
    }
    if args.wants(batches.name) {
        turns.extend([Floor, Kafka, Skua].map(|competitor| (*batches, competitor)));
    }
    turns.retain(|(work, competitor)| match competitor {
        Java => args.wants_java(work.setup),
        Kafka => !args.without_java,
        _ => true,
    });
    turns
}

/// Starts the servers, and runs all rounds. Kafka's group serves two promises, because its topics
/// decide about syncs. That saves a warm-up.
fn take_turns(
    turns: &[(Workload, Competitor)],
    kafka_group: &mut Option<Peer>,
    metrics: &mut Metrics,
    args: &Args,
) {
    let (first, _) = &turns[0];
    let work_of = |peer| turns.iter().find(|turn| turn.1 == peer).map(|turn| &turn.0);
    let start_kafka = || work_of(Kafka).map(|work| Peer::kafka(work, args, metrics));
    let mut kafka = kafka_group.take().or_else(start_kafka);
    let mut nats = work_of(Nats).map(Peer::nats);
    let mut plain = Servers::start_with(work_of(Java).is_some(), first.setup, args, metrics);
    let has_everything = turns.iter().any(|(work, _)| work.setup.has_everything());
    let mut everything = has_everything.then(|| Servers::start(EVERYTHING_ON.setup, args, metrics));
    for _ in 0..args.rounds {
        for (work, competitor) in turns {
            if work.setup.syncs() {
                // Otherwise the syncs of this run wait for the pages of earlier runs.
                rustix::fs::sync();
            }
            let run = match competitor {
                Nats => nats.as_mut().map(|peer| peer.run(work, args)),
                Kafka => kafka.as_mut().map(|peer| peer.run(work, args)),
                _ if work.setup == first.setup => plain.run(*competitor, work, args),
                _ => everything.as_mut().and_then(|servers| servers.run(*competitor, work, args)),
            };
            record(metrics, (work.name, None), *competitor, run.expect("its server was started"));
        }
    }
    if let Some(servers) = everything {
        let mib = servers.bytes_in_bucket() >> 20;
        assert!(mib > 0, "the bucket has got no messages, so their copy has cost nothing");
        let run = Run { value: Some(mib as f64), ..Run::default() };
        record(metrics, ("everything on: in the bucket after all rounds", Some("MiB")), Skua, run);
    }
    *kafka_group = kafka.filter(|_| first.setup == GROUP);
}

fn record(metrics: &mut Metrics, row: (&str, Option<&str>), competitor: Competitor, run: Run) {
    let (name, round) = (row.0, metrics.runs(row.0, competitor) + 1);
    eprintln!("{name}, round {round}, {}: {}", competitor.name(), table::brief(&run, row.1));
    assert!(run.per_second > 0.0 || run.value.is_some(), "no message was accepted: {run:?}");
    metrics.add(row, competitor, run);
}

/// A file of the folder `bench/peers`.
fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("peers").join(name)
}
