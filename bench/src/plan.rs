//! The jobs of a run and estimates of their time.

use std::time::Duration;

use crate::args::Args;
use crate::metrics::{Competitor, Metrics};
use crate::workload::{Load, Rate, Setup, WORKLOADS, Workload};

const EXPECTED_WARM_UP_SECONDS: u32 = 90;

/// One round of a workload for one server.
#[derive(Clone, Copy)]
pub(crate) struct Job {
    pub work: &'static Workload,
    pub competitor: Competitor,
    pub round: u32,
}

/// The remaining jobs of one setup, ordered by round, workload and server.
pub(crate) fn jobs(setup: Setup, args: &Args, metrics: &Metrics) -> Vec<Job> {
    let mut jobs = Vec::new();
    for round in 0..args.rounds {
        for work in WORKLOADS.iter().filter(|work| work.setup == setup && is_wanted(work, args)) {
            for competitor in Competitor::ALL {
                let done = metrics.runs(work.name, competitor) > round as usize;
                let again = !work.once || round == 0;
                if !done && again && takes_part(competitor, work, args) {
                    jobs.push(Job { work, competitor, round });
                }
            }
        }
    }
    jobs
}

fn is_wanted(work: &Workload, args: &Args) -> bool {
    (!args.gate || work.gate.is_some()) && args.wants(work.name)
}

fn takes_part(competitor: Competitor, work: &Workload, args: &Args) -> bool {
    match competitor {
        // The workloads with one broker have the same floors.
        Competitor::Floor if work.setup.replicates() => false,
        Competitor::Floor => match work.load {
            Load::Send { .. } | Load::GrpcSend { .. } | Load::CatchUp { .. } => true,
            Load::EndToEnd { rate } => matches!(rate, Rate::Fixed(_)),
            _ => false,
        },
        Competitor::Java => args.wants_java(work.setup),
        Competitor::Skua => true,
        Competitor::Nats | Competitor::Kafka => false,
    }
}

/// Expected time until the servers of a setup are ready.
pub(crate) fn start(setup: Setup, args: &Args) -> Duration {
    let skua = 2.0;
    let warm_up = f64::from(args.java_warm_up.min(EXPECTED_WARM_UP_SECONDS));
    let java = match setup {
        _ if !args.wants_java(setup) => 0.0,
        Setup::Fresh => 15.0,
        Setup::Raft(_) => 40.0 + warm_up,
        Setup::NameServer => 5.0 + warm_up,
        _ => 20.0 + warm_up,
    };
    Duration::from_secs_f64(skua + java)
}

impl Job {
    /// The expected time on two cores. Work that is done once is spread over the rounds.
    pub(crate) fn estimate(&self, args: &Args) -> Duration {
        let pace = f64::from(args.seconds + args.warm_up);
        let rounds = f64::from(args.rounds);
        let java = self.competitor == Competitor::Java;
        let by = |of_java: f64, of_skua: f64| if java { of_java } else { of_skua };
        let seconds = match self.work.load {
            Load::CatchUp { .. } if self.competitor == Competitor::Floor => 1.0,
            Load::Send { topics, .. } if topics > 1000 => pace + 2.0 + by(20.0, 8.0) / rounds,
            Load::Send { .. } => pace,
            Load::CatchUp { size: 100, .. } => by(4.0, 2.0) + by(35.0, 10.0) / rounds,
            Load::CatchUp { .. } => by(2.0, 1.5) + by(8.0, 4.0) / rounds,
            Load::Filter { .. } => by(1.5, 1.0) + by(4.0, 2.0) / rounds,
            Load::EndToEnd { .. } | Load::Tail { .. } => pace + 1.5,
            Load::Cold { .. } => by(25.0, 6.0) + by(10.0, 5.0) / rounds,
            Load::BesideReader { .. } => pace + by(22.0, 4.0),
            Load::Pop { .. } => f64::from(args.seconds) + by(8.0, 4.0) / rounds,
            Load::Transactions { .. } | Load::GrpcSend { .. } => pace,
            Load::Delayed => by(5.0, 3.0),
            Load::Timers => 11.0,
            Load::Connections { .. } => by(10.0, 4.0),
            Load::Recover { .. } => by(8.0, 2.0) + by(20.0, 10.0) / rounds,
            Load::Register { .. } => 2.0 * pace + by(6.0, 3.0),
            Load::Routes { .. } => 2.0 * pace + by(6.0, 3.0),
        };
        let turn = match self.work.setup {
            _ if self.competitor == Competitor::Floor => 0.2,
            Setup::Raft(_) => 2.5,
            _ => 0.5,
        };
        // The time to fill memory if each page comes from the host.
        let touch = match self.competitor {
            Competitor::Floor => 0.0,
            _ if self.work.load.fills_memory() => f64::from(args.touch) / 700.0,
            _ => 0.0,
        };
        Duration::from_secs_f64(seconds + turn + touch)
    }
}

/// The expected time for all remaining jobs.
pub(crate) fn left(args: &Args, metrics: &Metrics) -> Duration {
    let of_setup = |setup| {
        let jobs = jobs(setup, args, metrics);
        let start = if jobs.is_empty() { Duration::ZERO } else { start(setup, args) };
        start + jobs.iter().map(|job| job.estimate(args)).sum::<Duration>()
    };
    Setup::ALL.into_iter().map(of_setup).sum()
}

/// Prints the workloads of a run and their expected time.
pub(crate) fn list(args: &Args) {
    let nothing = Metrics::default();
    for setup in Setup::ALL {
        let jobs = jobs(setup, args, &nothing);
        if !jobs.is_empty() {
            println!("{}, {} to start", setup.name(), minutes(start(setup, args)));
        }
        for work in WORKLOADS.iter().filter(|work| work.setup == setup && is_wanted(work, args)) {
            let of_work = |job: &&Job| job.work.name == work.name;
            let time: Duration = jobs.iter().filter(of_work).map(|job| job.estimate(args)).sum();
            println!("  {}: {}", work.name, minutes(time));
        }
    }
    println!("{}", minutes(left(args, &nothing)));
}

/// A duration as text.
pub(crate) fn minutes(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..90 => format!("{seconds} s"),
        seconds => format!("{} minutes", (seconds + 30) / 60),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::metrics::Run;

    #[test]
    fn the_whole_table_takes_about_eighty_minutes() {
        let time = left(&Args::parse_from(["skua-bench"]), &Metrics::default());
        assert!((70..=90).contains(&(time.as_secs() / 60)), "{}", minutes(time));
    }

    #[test]
    fn what_was_done_is_not_done_again() {
        let args = Args::parse_from(["skua-bench", "--rounds", "2", "--only", "16 in flight"]);
        let mut metrics = Metrics::default();
        let all = jobs(Setup::SyncFlush, &args, &metrics);
        assert_eq!(all.len(), 6);
        let first = all[0].work.name;
        metrics.add((first, None), Competitor::Floor, Run::default());
        metrics.add((first, None), Competitor::Java, Run::default());
        let left: Vec<_> = jobs(Setup::SyncFlush, &args, &metrics)
            .iter()
            .map(|job| (job.round, job.competitor))
            .collect();
        use Competitor::{Floor, Java, Skua};
        let second_round = [Floor, Java, Skua].map(|competitor| (1, competitor));
        assert_eq!(left, [&[(0, Skua)], &second_round[..]].concat());
    }

    #[test]
    fn each_work_has_a_name_of_its_own() {
        for (nth, work) in WORKLOADS.iter().enumerate() {
            assert!(
                WORKLOADS[nth + 1..].iter().all(|other| other.name != work.name),
                "{}",
                work.name
            );
        }
    }
}
