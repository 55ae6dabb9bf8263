//! `--large`: measures Skua and Java in a large installation, and compares the figures with their
//! limits. The figures are saved after each round, so that an interruption loses only that round.

mod cold_start;
mod results;
mod rows;
mod site;
mod steps;

use std::collections::VecDeque;
use std::process::ExitCode;
use std::time::Instant;
use std::{fs, io};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use skua_interop::Kind;

use crate::args::Args;
use crate::machine::Machine;
use crate::measure::caught;
use crate::metrics::Competitor;
use crate::plan;
use results::Results;
use site::{Installation, Stage};
use steps::{STEPS, Step};

/// Open files that a broker needs besides its connections.
const RESERVED_DESCRIPTORS: u64 = 4096;

pub(crate) fn run(args: &Args) -> io::Result<ExitCode> {
    if !STEPS.iter().any(|step| args.wants(step.name)) {
        let names: Vec<&str> = STEPS.iter().map(|step| step.name).collect();
        return Err(io::Error::other(format!("--only takes a part of: {}", names.join(", "))));
    }
    allow_open_files(u64::from(args.sizes.shape.connections) + RESERVED_DESCRIPTORS)?;
    let file = args.out.join("large.json");
    let mut results = Results::new(Machine::here(args), args.sizes.clone());
    if args.resume {
        results.take_over(&file)?;
    }
    if args.again {
        STEPS
            .iter()
            .filter(|step| args.wants(step.name))
            .for_each(|it| results.forget_skua(it.name));
    }
    let kinds = if args.without_java { &[Kind::Skua][..] } else { &[Kind::Skua, Kind::Java] };
    let started = Instant::now();
    for stage in Stage::ALL {
        for together in kinds.chunks(stage.competitors_at_once()) {
            let mut sites: Vec<_> = together.iter().map(|kind| (*kind, None)).collect();
            for step in STEPS.iter().filter(|step| step.stage == stage) {
                let mut turns: VecDeque<_> =
                    sites.iter_mut().filter(|(kind, _)| step.is_for(*kind, args)).collect();
                while let Some(turn) = turns.pop_front() {
                    let (kind, site) = (turn.0, &mut turn.1);
                    if results.rounds(step.name, Competitor::of(kind)) >= step.rounds(args) {
                        continue;
                    }
                    if round(step, kind, site, args, &mut results) {
                        turns.push_back(turn);
                    }
                    results.write(&file)?;
                    eprintln!("  after {}", plan::minutes(started.elapsed()));
                }
            }
        }
    }
    let (text, passed) = rows::markdown(&results, args);
    print!("{text}");
    fs::write(args.out.join("large.md"), text)?;
    Ok(ExitCode::from(u8::from(!passed)))
}

/// Runs one round of a step, and starts the servers if there are none. Returns false if it failed.
fn round(
    step: &Step,
    kind: Kind,
    site: &mut Option<Installation>,
    args: &Args,
    results: &mut Results,
) -> bool {
    let competitor = Competitor::of(kind);
    eprintln!("{}, {kind:?}, round {}", step.name, results.rounds(step.name, competitor) + 1);
    let figures = caught(|| {
        // A panic drops the servers, because their state is unknown. That also prints their logs.
        let mut servers =
            site.take().unwrap_or_else(|| Installation::start(step.stage, kind, args));
        let figures = (step.run)(&mut servers, args);
        *site = Some(servers);
        figures
    });
    match &figures {
        Ok(figures) => results.add(step.name, competitor, figures),
        Err(()) => results.fail(step.name, competitor),
    }
    figures.is_ok()
}

/// Raises the limit of this process, which the servers and the generator inherit.
fn allow_open_files(needed: u64) -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Some(allowed) = maximum.filter(|allowed| *allowed < needed) {
        return Err(io::Error::other(format!(
            "a process may open {allowed} files, but needs {needed}: raise `ulimit -Hn`, or lower \
             --connections"
        )));
    }
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}
