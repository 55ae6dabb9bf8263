//! Compares Skua with the Java broker 5.5.0 and with the limits of the machine under the same load.
//!
//! `cargo run -p skua-bench` starts the servers and loads them in turn for several rounds, while
//! the others are frozen. The results are medians, ranges and ratios as Markdown, JSON and
//! a picture. See `bench/README.md`.

mod args;
mod cleanup;
mod floor;
mod generator;
mod large;
mod machine;
mod measure;
mod metrics;
mod numbers;
mod peers;
mod picture;
mod plan;
mod profile;
mod readme;
mod runs;
mod servers;
mod setup;
mod store;
mod table;
mod warm_up;
mod workload;

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::{fs, io};

use clap::Parser;
use skua_interop::skua_binary;

use args::Args;
use machine::Machine;
use metrics::{Competitor, Metrics, read_json};
use workload::{WORKLOADS, Workload};

fn main() -> io::Result<ExitCode> {
    let mut args = Args::parse();
    if let Some(file) = &args.from {
        if args.readme {
            return readme::write_pages(file).map(|()| ExitCode::SUCCESS);
        }
        return show(&read_json(file)?, &args).map(|()| ExitCode::SUCCESS);
    }
    args.without_java |= args.gate;
    if args.list {
        plan::list(&args);
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(path) = &args.generator {
        generator::use_binary(path.clone());
    }
    let servers_dir = servers_dir(&args)?;
    let code = run(&args)?;
    fs::remove_dir_all(servers_dir)?;
    Ok(code)
}

/// Creates the folder of the servers beside the results, because that is on a real disk. The next
/// run removes what an interrupted run has left there.
fn servers_dir(args: &Args) -> io::Result<PathBuf> {
    fs::create_dir_all(&args.out)?;
    let servers_dir = args.servers_dir();
    if servers_dir.exists() {
        cleanup::remove_queues(&servers_dir);
        fs::remove_dir_all(&servers_dir)?;
    }
    fs::create_dir(&servers_dir)?;
    tempfile::env::override_temp_dir(&servers_dir.canonicalize()?)
        .map_err(|other| io::Error::other(format!("temporary files go to {}", other.display())))?;
    Ok(servers_dir)
}

fn run(args: &Args) -> io::Result<ExitCode> {
    if args.readme {
        return readme::run(args).map(|()| ExitCode::SUCCESS);
    }
    if args.large {
        return large::run(args);
    }
    if args.peers {
        return peers::run(args);
    }
    if args.object_store {
        // The tests with real object stores have the server and the slow gateway.
        let mut command = Command::new("interop/object_store/rates.py");
        command.env("SKUA_BIN", skua_binary()).env("TMPDIR", args.servers_dir().canonicalize()?);
        return Ok(ExitCode::from(u8::from(!command.status()?.success())));
    }
    if let Some(dir) = &args.store {
        store::run(args, dir)?;
        eprintln!("written to {}", args.out.display());
        return Ok(ExitCode::SUCCESS);
    }
    let mut metrics = Metrics { machine: Machine::here(args), ..Metrics::default() };
    if args.resume {
        metrics = resumed(&metrics.machine, args)?;
    }
    measure::all(&mut metrics, args)?;
    show(&metrics, args)?;
    let missed = WORKLOADS.iter().filter(|work| args.gate && !passes(work, &metrics)).count();
    let passed = missed == 0 && metrics.failed.is_empty() && table::behind(&metrics).is_empty();
    Ok(ExitCode::from(u8::from(!passed)))
}

/// The figures of an earlier run, if they can be combined with those of this run.
fn resumed(now: &Machine, args: &Args) -> io::Result<Metrics> {
    let file = args.results();
    let mut metrics: Metrics = read_json(&file)?;
    if let Some(what) = now.differs(&metrics.machine) {
        let text = format!("{} comes from a different kind of run: {what}", file.display());
        return Err(io::Error::other(text));
    }
    metrics.machine.rounds = metrics.machine.rounds.max(args.rounds);
    // Failed workloads are tried again.
    metrics.failed.clear();
    Ok(metrics)
}

/// Writes the tables and the picture.
fn show(metrics: &Metrics, args: &Args) -> io::Result<()> {
    fs::create_dir_all(&args.out)?;
    let text = table::markdown(metrics);
    print!("{text}");
    fs::write(args.out.join("results.md"), &text)?;
    picture::draw(metrics, &args.out.join("works.svg")).map_err(io::Error::other)?;
    eprintln!("written to {}", args.out.display());
    Ok(())
}

/// True if Skua reaches its share of the floor's rate. If not, prints both.
fn passes(work: &Workload, metrics: &Metrics) -> bool {
    let Some(least) = work.gate else { return true };
    let rate = |competitor| {
        metrics.of(work.name, competitor).map_or(0.0, |row| row.median(|run| run.per_second))
    };
    let share = rate(Competitor::Skua) / rate(Competitor::Floor);
    let passed = share >= least;
    if !passed {
        eprintln!("{}: {share:.2} of the floor's rate, must be {least} at least", work.name);
    }
    passed
}
