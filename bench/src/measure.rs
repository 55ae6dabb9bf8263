//! Runs all jobs, setup by setup. The figures are saved after each job, so that an interruption
//! loses only the job under way.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use crate::args::Args;
use crate::metrics::{Competitor, Metrics, write_json};
use crate::plan::{self, Job};
use crate::servers::Servers;
use crate::table;
use crate::workload::Setup;

/// Number of jobs after which the estimate is corrected by the time that they took.
const CALIBRATION_JOBS: usize = 6;

/// The finished jobs, with their expected and their real time.
#[derive(Default)]
struct Progress {
    all: usize,
    done: usize,
    expected: Duration,
    taken: Duration,
}

impl Progress {
    fn took(&mut self, expected: Duration, since: Instant) {
        self.expected += expected;
        self.taken += since.elapsed();
    }

    /// The remaining time, corrected by the speed of this machine.
    fn corrected(&self, left: Duration) -> Duration {
        if self.done < CALIBRATION_JOBS {
            return left;
        }
        left.mul_f64(self.taken.as_secs_f64() / self.expected.as_secs_f64().max(1.0))
    }
}

pub(crate) fn all(metrics: &mut Metrics, args: &Args) -> io::Result<()> {
    let count = |setup| plan::jobs(setup, args, metrics).len();
    let all = Setup::ALL.into_iter().map(count).sum();
    let mut progress = Progress { all, ..Progress::default() };
    eprintln!("{all} runs, about {}", plan::minutes(plan::left(args, metrics)));
    for setup in Setup::ALL {
        one_setup(setup, &mut progress, metrics, args)?;
    }
    Ok(())
}

fn one_setup(
    setup: Setup,
    progress: &mut Progress,
    metrics: &mut Metrics,
    args: &Args,
) -> io::Result<()> {
    let mut servers: Option<Servers> = None;
    for job in plan::jobs(setup, args, metrics) {
        let Job { work, competitor, round } = job;
        // A workload that failed once is not tried again.
        if metrics.has_failed(work.name, competitor) {
            continue;
        }
        let ready = match servers.take() {
            Some(ready) => ready,
            None => {
                let since = Instant::now();
                let Ok(started) = caught(|| Servers::start(setup, args, metrics)) else {
                    metrics.fail(setup.name(), None);
                    write_json(metrics, &args.results())?;
                    return Ok(());
                };
                progress.took(plan::start(setup, args), since);
                started
            }
        };
        let ready = servers.insert(ready);
        let since = Instant::now();
        match caught(|| ready.run(competitor, work, args)) {
            Ok(Some(run)) => {
                progress.took(job.estimate(args), since);
                progress.done += 1;
                metrics.add((work.name, work.unit), competitor, run);
                write_json(metrics, &args.results())?;
                eprintln!(
                    "{}/{}, {} left: {}, round {}, {competitor:?}: {}",
                    progress.done,
                    progress.all,
                    plan::minutes(progress.corrected(plan::left(args, metrics))),
                    work.name,
                    round + 1,
                    table::brief(&run, work.unit)
                );
                if args.profile && competitor == Competitor::Skua && round == 0 {
                    ready.profile(work, args)?;
                }
            }
            Ok(None) => {}
            Err(()) => {
                metrics.fail(work.name, Some(competitor));
                write_json(metrics, &args.results())?;
                // Start new servers, because the state of these is unknown.
                servers = None;
            }
        }
    }
    Ok(())
}

/// Turns a panic into an error, because a failure must end only the job under way. The panic has
/// printed its message.
pub(crate) fn caught<T>(what: impl FnOnce() -> T) -> Result<T, ()> {
    catch_unwind(AssertUnwindSafe(what)).map_err(drop)
}
