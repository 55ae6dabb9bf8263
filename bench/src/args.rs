//! The command line.

use std::path::PathBuf;

use crate::work::{Link, Setup};
use clap::Parser;

pub const RESULTS: &str = "results.json";

#[derive(Debug, Parser)]
pub struct Args {
    /// Rounds: how many times each server is measured.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// Measured seconds of each run.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=600))]
    pub seconds: u32,
    /// Seconds of load before each measurement.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=600))]
    pub warm_up: u32,
    /// Seconds of load before the first round, so that Java's compiler has done its work.
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u32).range(0..=600))]
    pub java_warm_up: u32,
    /// MiB of memory to fill and free before each run that writes as fast as possible, so that no
    /// server waits for the host of a virtual machine.
    #[arg(long, default_value_t = 2048, value_parser = clap::value_parser!(u32).range(0..=65_536))]
    pub touch: u32,
    /// Only works whose name contains one of these.
    #[arg(long)]
    pub only: Vec<String>,
    /// Only works that an aim needs.
    #[arg(long)]
    pub aims: bool,
    /// Without the Java servers.
    #[arg(long)]
    pub without_java: bool,
    /// Run each of Skua's works once more under `perf`, and write where its time goes into the
    /// folder `profiles`. The profiled run does not count for the rates and times.
    #[arg(long, conflicts_with_all = ["gate", "growth", "store"])]
    pub profile: bool,
    /// Check that Skua reaches the required shares of the floor's rate, and end with status 1 if
    /// not. The test command uses this; it takes about a minute.
    #[arg(long)]
    pub gate: bool,
    /// Measure only what a send costs Skua with more and more topics, queues, groups, connections
    /// and stored messages. Writes `growth.md`, `growth.json` and `growth.svg`.
    #[arg(long, conflicts_with = "gate")]
    pub growth: bool,
    /// Measure only the stores of Skua and Java on the disk of this folder, and starts of both
    /// brokers on the same files. Writes `store.md` and `store.json`.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["gate", "growth"])]
    pub store: Option<PathBuf>,
    /// With --store: most MiB that one measurement writes. The log for the starts has a quarter of
    /// that.
    #[arg(long, default_value_t = 2048, value_parser = clap::value_parser!(u64).range(64..))]
    pub store_mib: u64,
    /// The folder for `results.md`, `results.json`, `results.svg` (the aims) and `works.svg`.
    #[arg(long, default_value = "target/bench")]
    pub out: PathBuf,
    /// Continue with the `results.json` of a run that was interrupted, or that had fewer rounds or
    /// works.
    #[arg(long, conflicts_with_all = ["gate", "growth", "store"])]
    pub resume: bool,
    /// Measure nothing; write tables and pictures from this `results.json`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["gate", "growth", "store", "resume"])]
    pub from: Option<PathBuf>,
    /// The file for the picture of the aims, in place of `results.svg`.
    #[arg(long, value_name = "FILE")]
    pub svg: Option<PathBuf>,
    /// Measure nothing; print the works and how long they would take.
    #[arg(long)]
    pub list: bool,
}

impl Args {
    pub fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|text| name.contains(text.as_str()))
    }

    /// Java does not run with slow links, because no aim needs its figures there.
    pub fn wants_java(&self, setup: Setup) -> bool {
        !self.without_java && setup.link() == Link::Fast
    }

    pub fn results(&self) -> PathBuf {
        self.out.join(RESULTS)
    }

    /// The folder of the servers.
    pub fn ground(&self) -> PathBuf {
        self.out.join("servers")
    }
}
