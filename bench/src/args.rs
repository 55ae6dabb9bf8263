//! The command line.

use std::path::PathBuf;

use clap::Parser;
use serde::{Deserialize, Serialize};
use skua_load::installation::WorkloadShape;

use crate::workload::{Link, Setup};

pub(crate) const RESULTS_FILE: &str = "results.json";

#[derive(Debug, Parser)]
pub(crate) struct Args {
    /// Measure the workloads of the README, and write its tables and pictures. Keeps the raw results
    /// in `readme.json`, which --resume and --from read. Run it in the root of the repository.
    #[arg(long, conflicts_with_all = ["gate", "large", "store", "list", "profile", "only", "without_java", "java_warm_up"])]
    pub readme: bool,
    /// With --readme: the time for the whole run, which limits Java's warm-ups.
    #[arg(long, default_value_t = 16, requires = "readme")]
    pub minutes: u32,
    /// Rounds: how many times each server is measured.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// Measured seconds of each run.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=600))]
    pub seconds: u32,
    /// Seconds of load before each measurement.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=600))]
    pub warm_up: u32,
    /// Longest warm-up of a Java server in seconds. It ends earlier when the rate stops rising.
    #[arg(long, default_value_t = 180, value_parser = clap::value_parser!(u32).range(1..=600))]
    pub java_warm_up: u32,
    /// MiB of memory to fill and free before each run that writes as fast as possible, so that no
    /// server waits for the host of a virtual machine.
    #[arg(long, default_value_t = 2048, value_parser = clap::value_parser!(u32).range(0..=65_536))]
    pub touch: u32,
    /// Only workloads, or steps of --large, whose name contains one of these.
    #[arg(long)]
    pub only: Vec<String>,
    /// Without the Java servers, which include Kafka.
    #[arg(long)]
    pub without_java: bool,
    /// Run each of Skua's workloads once more under `perf`, and write where its time goes into the
    /// folder `profiles`. The profiled run does not count for the rates and times.
    #[arg(long, conflicts_with_all = ["gate", "large", "store"])]
    pub profile: bool,
    /// Check that Skua reaches the required shares of the floor's rate, and end with status 1 if
    /// not. The test command uses this; it takes about a minute.
    #[arg(long)]
    pub gate: bool,
    /// Measure the large installation, and compare its figures with their limits. Writes `large.md`
    /// and `large.json`.
    #[arg(long, conflicts_with_all = ["gate", "list"])]
    pub large: bool,
    /// Measure only the stores of Skua and Java on the disk of this folder, and starts of both
    /// brokers on the same files. Writes `store.md` and `store.json`.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["gate", "large"])]
    pub store: Option<PathBuf>,
    /// Measure a broker whose object store is as far away as a cloud, and compare the figures with their
    /// limits. Run it as root, in the root of the repository.
    #[arg(long, conflicts_with_all = ["gate", "large", "list", "readme", "store"])]
    pub object_store: bool,
    /// Compare Skua with NATS JetStream and Kafka, and measure a group with everything on and with
    /// a sick member. Writes `peers.md` and `peers.json`.
    #[arg(long, conflicts_with_all = ["gate", "large", "list", "readme", "store", "object_store", "profile", "resume", "from"])]
    pub peers: bool,
    /// With --store: most MiB that one measurement writes. The log for the starts has a quarter of
    /// that.
    #[arg(long, default_value_t = 2048, value_parser = clap::value_parser!(u64).range(64..))]
    pub store_mib: u64,
    /// The folder for `results.md`, `results.json` and `workloads.svg`.
    #[arg(long, default_value = "target/bench")]
    pub out: PathBuf,
    /// Continue with the `results.json` of a run that was interrupted, or that had fewer rounds or
    /// workloads.
    #[arg(long, conflicts_with_all = ["gate", "store"])]
    pub resume: bool,
    /// Measure nothing; write the tables and the picture from this `results.json`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["gate", "large", "store", "resume"])]
    pub from: Option<PathBuf>,
    /// Measure nothing; print the workloads and how long they would take.
    #[arg(long)]
    pub list: bool,
    /// The `skua` binary that makes the load, if it is not the server's (`SKUA_BIN`).
    #[arg(long, value_name = "FILE")]
    pub generator: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Options of --large")]
    pub sizes: LargeOptions,
    /// Rounds of the traffic with a Raft group.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub raft_rounds: u32,
    /// With --resume: measure Skua again in the chosen steps, and keep Java's figures.
    #[arg(long, requires_all = ["large", "resume"])]
    pub again: bool,
    /// A further setting for Skua's brokers; may be given several times.
    #[arg(long, value_name = "KEY=VALUE", requires = "large")]
    pub set: Vec<String>,
    /// The same for Java's brokers.
    #[arg(long, value_name = "KEY=VALUE", requires = "large")]
    pub java_set: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LargeOptions {
    #[command(flatten)]
    pub shape: WorkloadShape,
    /// Messages a second of the traffic.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub rate: u32,
    /// Measured seconds of the traffic. The other steps take fixed parts of this time.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=3600))]
    pub traffic_seconds: u32,
    /// Messages a second while the CPU time of a send is measured. A slower server gets fewer.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub send_rate: u32,
    /// Open pops at the failover.
    #[arg(long, default_value_t = 850_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub pops: u32,
}

impl Args {
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|text| name.contains(text.as_str()))
    }

    /// Java does not run with slow links, because these workloads compare the modes of Skua. Its
    /// Raft groups (DLedger) have no synchronous flush.
    pub(crate) fn wants_java(&self, setup: Setup) -> bool {
        !self.without_java && setup.link() == Link::Fast && !matches!(setup, Setup::SyncRaft(_))
    }

    pub(crate) fn results(&self) -> PathBuf {
        self.out.join(RESULTS_FILE)
    }

    /// The folder of the servers.
    pub(crate) fn servers_dir(&self) -> PathBuf {
        self.out.join("servers")
    }
}
