//! `--readme`: one short run of ordinary workloads, which writes the tables of both READMEs, their
//! pictures and the table of `docs/inside/benchmarks.md`.
//!
//! The results are saved after each row. The pages are written only if all rows are there.

mod measure;
mod pages;
mod results;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::args::Args;
use crate::machine::Machine;
use crate::measure::caught;
use crate::metrics::{read_json, write_json};
use crate::warm_up::has_plateau;
use measure::Runner;
use results::{Metric, Results};

/// The order of the measurements, each with its weight in the time for warm-ups. gRPC needs the
/// longest warm-up, so it comes last and gets the time that the other rows did not use.
const SCHEDULE: [(Metric, u32); 8] = [
    (Metric::Startup, 0),
    (Metric::Memory, 0),
    (Metric::Failover, 0),
    (Metric::ReplicatedSend, 3),
    (Metric::Send, 3),
    (Metric::Consume, 1),
    (Metric::Latency, 1),
    (Metric::GrpcSend, 3),
];

pub(crate) fn run(args: &Args) -> io::Result<()> {
    let file = args.out.join("readme.json");
    let mut results = Results { machine: Machine::here(args), rows: BTreeMap::new() };
    if args.resume {
        let earlier: Results = read_json(&file)?;
        if let Some(what) = results.machine.differs(&earlier.machine) {
            return Err(io::Error::other(format!("{} has another {what}", file.display())));
        }
        results = earlier;
    }
    let (started, mut runner) = (Instant::now(), Runner::new(args));
    let end = started + Duration::from_secs(60) * args.minutes;
    // Each of the two servers also needs some seconds to prepare a round.
    let row_time = Duration::from_secs(2) * args.rounds * (args.seconds + args.warm_up + 2);
    let missing: Vec<_> =
        SCHEDULE.iter().filter(|row| !results.rows.contains_key(&row.0)).collect();
    for (index, &&(metric, _)) in missing.iter().enumerate() {
        eprintln!("{metric:?}, after {} s", started.elapsed().as_secs());
        let weights: Vec<u32> = missing[index..].iter().map(|row| row.1).collect();
        let limit =
            || warm_up_limit(end.saturating_duration_since(Instant::now()), row_time, &weights);
        if let Ok(comparison) = caught(|| runner.measure(metric, limit)) {
            println!("{}", pages::detailed_row(metric, &comparison));
            // A cold JVM would make Skua look better than it is.
            if comparison.java_warm_up.as_ref().is_none_or(|it| has_plateau(&it.rates)) {
                results.rows.insert(metric, comparison);
            } else {
                eprintln!("  The row is left out, because Java's rate still rose: raise --minutes");
            }
        }
        write_json(&results, &file)?;
    }
    eprintln!("{} is written, after {} s", file.display(), started.elapsed().as_secs());
    write_pages(&file)
}

/// Writes the pages of the repository in the current directory from a `readme.json`.
pub(crate) fn write_pages(file: &Path) -> io::Result<()> {
    let results: Results = read_json(file)?;
    if let Some(metric) = Metric::ALL.iter().find(|metric| !results.rows.contains_key(metric)) {
        return Err(io::Error::other(format!("the row {metric:?} is missing: use --resume")));
    }
    pages::write(&results)
}

/// The longest warm-up for the first of the remaining rows, which have these weights.
fn warm_up_limit(time_left: Duration, row_time: Duration, weights: &[u32]) -> Duration {
    let spare = time_left.saturating_sub(row_time * weights.len() as u32);
    spare * weights[0] / weights.iter().sum::<u32>().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warm_ups_share_the_time_that_the_rounds_leave() {
        let limit = |left, weights: &[u32]| {
            warm_up_limit(Duration::from_secs(left), Duration::from_secs(30), weights).as_secs()
        };
        assert_eq!([limit(260, &[1, 3]), limit(260, &[3]), limit(20, &[3])], [50, 230, 0]);
    }
}
