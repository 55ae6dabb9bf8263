//! Runs `skua bench` as a process and reads its report.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use serde_json::Value;
use skua_interop::{child_command, skua};

use crate::args::Args;
use crate::metrics::Run;

/// Options of `skua bench produce`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendOptions {
    pub size: u32,
    pub in_flight: u32,
    pub batch: u32,
    pub topics: u32,
    /// Queues of each topic that is created.
    pub queues: u32,
}

impl SendOptions {
    /// Messages of 1 KiB to one topic.
    pub(crate) const fn plain(in_flight: u32) -> Self {
        Self { size: 1024, in_flight, batch: 1, topics: 1, queues: QUEUES }
    }
}

/// Longest wait for an answer in seconds, because the first sends to thousands of topics create
/// files.
const REQUEST_TIMEOUT_SECONDS: &str = "60";

/// Queues of a topic, unless a workload needs another number.
pub(crate) const QUEUES: u32 = 8;

/// The options for the time of a run.
pub(crate) fn pace(args: &Args) -> [String; 4] {
    let (seconds, warm_up) = (args.seconds.to_string(), args.warm_up.to_string());
    ["--duration".into(), seconds, "--warm-up".into(), warm_up]
}

static BINARY: OnceLock<PathBuf> = OnceLock::new();

/// Makes the load with this binary instead of the server's.
pub(crate) fn use_binary(path: PathBuf) {
    BINARY.get_or_init(|| path);
}

/// `skua bench`.
pub(crate) fn command() -> Command {
    let mut command = BINARY.get().map_or_else(skua, child_command);
    command.arg("bench");
    command
}

pub(crate) fn bench(what: &str, target: &[&str], topic: &str) -> Command {
    let mut command = command();
    command.args([what, "--json", "-t", topic, "--timeout", REQUEST_TIMEOUT_SECONDS]).args(target);
    command
}

pub(crate) fn produce<P: AsRef<OsStr>>(
    target: &[&str],
    topic: &str,
    sends: SendOptions,
    pace: &[P],
) -> Value {
    let mut command = produce_of(target, topic, sends);
    command.args(pace);
    report(command)
}

/// The command without its time.
pub(crate) fn produce_of(target: &[&str], topic: &str, sends: SendOptions) -> Command {
    let mut command = bench("produce", target, topic);
    let SendOptions { size, in_flight, batch, topics, queues } = sends;
    command.args(["-i", &in_flight.to_string(), "-s", &size.to_string()]);
    if topics > 1 {
        command.args(["--topics", &topics.to_string()]);
    }
    if batch > 1 {
        command.args(["--batch", &batch.to_string()]);
    }
    command.args(["--queues", &queues.to_string()]);
    command
}

/// Runs `skua bench` and reads its report.
pub(crate) fn report(mut command: Command) -> Value {
    let output = command.output().expect("the skua binary runs");
    let text = String::from_utf8_lossy(&output.stdout);
    serde_json::from_str(&text)
        .unwrap_or_else(|e| panic!("{e}: {text}\n{}", String::from_utf8_lossy(&output.stderr)))
}

pub(crate) fn run_of(report: &Value) -> Run {
    let refused = report["errors"].as_array().into_iter().flatten();
    let run = Run {
        refused: refused.map(|error| number(&error["count"])).sum::<f64>() as u64,
        per_second: number(&report["messagesPerSecond"]),
        generator_busy: report["generatorBusy"].as_f64(),
        ..Run::default()
    };
    with_times(run, &report["latencyMs"])
}

/// `run` with these percentiles.
pub(crate) fn with_times(run: Run, times: &Value) -> Run {
    Run {
        p50_ms: number(&times["p50"]),
        p99_ms: number(&times["p99"]),
        p999_ms: number(&times["p999"]),
        longest_ms: number(&times["max"]),
        ..run
    }
}

/// `run` with the CPU time for a million messages. The report has the CPU time of warm-up and
/// measurement together, so only the measured share of it counts.
pub(crate) fn with_cpu(run: Run, report: &Value, args: &Args) -> Run {
    let share = f64::from(args.seconds) / f64::from(args.seconds + args.warm_up);
    let spent = report["serverCpuSeconds"].as_f64().filter(|_| number(&report["messages"]) > 0.0);
    let per_message = |spent| spent * share / number(&report["messages"]);
    Run { cpu_per_million: spent.map(|spent| per_message(spent) * 1e6), ..run }
}

/// The options for the processes whose CPU time is reported.
pub(crate) fn cpu_of(pids: &[u32]) -> Vec<String> {
    pids.iter().flat_map(|pid| ["--cpu-of".to_owned(), pid.to_string()]).collect()
}

pub(crate) fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}
