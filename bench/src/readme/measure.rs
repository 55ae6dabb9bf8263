//! Measures one row for Java and for Skua.

use std::thread;
use std::time::{Duration, Instant};

use skua_interop::{Kind, wait_until};
use skua_load::memory;

use super::results::{Comparison, Metric, PRODUCERS};
use crate::args::Args;
use crate::generator::{QUEUES, SendOptions, pace, run_of, with_cpu};
use crate::metrics::{Competitor, IDLE_MEMORY, Metrics, Run, STARTUP_TIME};
use crate::numbers::precise;
use crate::servers::Cluster;
use crate::warm_up::WarmUp;
use crate::workload::{Link, Rate, Setup};

const KINDS: [Kind; 2] = [Kind::Java, Kind::Skua];
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a member of a Raft group to become a follower before the next failover.
const REJOIN_WAIT: Duration = Duration::from_secs(4);
/// More than one second of these workloads writes. `--touch` need not fill more memory.
const TOUCH_MIB_PER_SECOND: u32 = 192;

/// Keeps the servers and the starts that several rows share.
pub(super) struct Runner<'a> {
    args: &'a Args,
    clusters: Option<[Cluster; 2]>,
    /// The startup time and the idle memory of each round.
    starts: Vec<Metrics>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(args: &'a Args) -> Self {
        Self { args, clusters: None, starts: Vec::new() }
    }

    /// `limit` gives the longest warm-up, once the servers run. Panics if a server fails.
    pub(super) fn measure(&mut self, metric: Metric, limit: impl Fn() -> Duration) -> Comparison {
        let setup = match metric {
            Metric::Startup => return self.at_start(STARTUP_TIME),
            Metric::Memory => return self.at_start(IDLE_MEMORY),
            Metric::Failover => return without_warm_up(|kind| failovers(kind, self.args.rounds)),
            Metric::ReplicatedSend => Setup::DoubleWrite(Link::Fast),
            Metric::Send | Metric::Consume | Metric::Latency | Metric::GrpcSend => Setup::Grpc,
        };
        // A panic drops the servers, because their state is unknown.
        let running = self.clusters.take().filter(|[java, _]| java.setup == setup);
        let mut clusters = running.unwrap_or_else(|| KINDS.map(|kind| start(kind, setup)));
        let comparison = under_load(metric, &mut clusters, limit(), self.args);
        self.clusters = Some(clusters);
        comparison
    }

    fn at_start(&mut self, name: &str) -> Comparison {
        self.starts.resize_with(self.args.rounds as usize, || {
            let mut metrics = Metrics::default();
            for kind in KINDS {
                Cluster::start(kind, Setup::Plain, None, &mut metrics);
            }
            metrics
        });
        without_warm_up(|kind| {
            let rounds = self.starts.iter().filter_map(|it| it.once_of(name, Competitor::of(kind)));
            rounds.map(|metric| metric.value).collect()
        })
    }
}

fn start(kind: Kind, setup: Setup) -> Cluster {
    Cluster::start(kind, setup, None, &mut Metrics::default())
}

fn without_warm_up(values: impl Fn(Kind) -> Vec<f64>) -> Comparison {
    let run = |value| Run { value: Some(value), ..Run::default() };
    let [java, skua] = KINDS.map(|kind| values(kind).into_iter().map(run).collect());
    Comparison { java, skua, java_warm_up: None }
}

/// Warms Java with the workload of the row. Then both take turns, so that a change in the speed of
/// the machine affects both.
fn under_load(
    metric: Metric,
    [java, skua]: &mut [Cluster; 2],
    limit: Duration,
    args: &Args,
) -> Comparison {
    // Skua is idle but not frozen here, because its registrations would expire.
    let warm_up = WarmUp::run(&java.pids(), limit, || {
        let value = metric.value(&sample(metric, java, args));
        if metric.is_rate() { value } else { value.max(f64::EPSILON).recip() }
    });
    let round = |cluster: &mut Cluster, other: &Cluster| {
        other.freeze();
        if !matches!(metric, Metric::Consume | Metric::Latency) {
            let mib = args.touch.min(TOUCH_MIB_PER_SECOND * (args.seconds + args.warm_up));
            memory::touch(&args.servers_dir(), mib.into()).expect("space on the disk");
        }
        let run = sample(metric, cluster, args);
        other.thaw();
        eprintln!("  {:?}: {}", cluster.kind, precise(metric.value(&run)));
        assert!(run.per_second > 0.0, "no message was delivered: {run:?}");
        run
    };
    let (java, skua) = (0..args.rounds).map(|_| (round(java, skua), round(skua, java))).unzip();
    Comparison { java, skua, java_warm_up: Some(warm_up) }
}

fn sample(metric: Metric, cluster: &mut Cluster, args: &Args) -> Run {
    match metric {
        Metric::Consume => cluster.catch_up(1024, QUEUES, QUEUES),
        Metric::Latency => cluster.end_to_end(Rate::Fixed(1000), args),
        _ => {
            let mut options = pace(args).to_vec();
            options.push(format!("--connections={PRODUCERS}"));
            options.extend((metric == Metric::GrpcSend).then(|| cluster.by_grpc()));
            let options: Vec<&str> = options.iter().map(String::as_str).collect();
            let report = cluster.produce("send", SendOptions::plain(PRODUCERS), &options);
            with_cpu(run_of(&report), &report, args)
        }
    }
}

/// Freezes the master of a Raft group, which then is silent like a lost machine. Returns for each
/// round the milliseconds until another member is registered as master and accepts a message.
fn failovers(kind: Kind, rounds: u32) -> Vec<f64> {
    let cluster = start(kind, Setup::Raft(Link::Fast));
    let failover = |_| {
        thread::sleep(REJOIN_WAIT);
        let master = wait_until("a master", FAILOVER_TIMEOUT, || cluster.master_except(None));
        let frozen = Instant::now();
        master.process.freeze();
        wait_until("a new master", FAILOVER_TIMEOUT, || cluster.master_except(Some(master)));
        let ms = frozen.elapsed().as_secs_f64() * 1e3;
        master.process.thaw();
        eprintln!("  {kind:?}: {ms:.0} ms");
        ms
    };
    (0..rounds).map(failover).collect()
}
