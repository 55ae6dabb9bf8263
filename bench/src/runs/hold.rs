//! Workloads about memory and starts: idle connections, the tables of a name server, a start after a
//! crash.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use skua_interop::{grpc_of, wait_until, wire};
use skua_load::usage::{cpu_seconds, status_kib};

use crate::args::Args;
use crate::generator::{self, SendOptions, number, pace, run_of, with_cpu};
use crate::metrics::Run;
use crate::servers::Cluster;
use crate::setup::{READY_TIMEOUT, first_acknowledgement};
use crate::workload::Setup;

/// Messages in each batch that fills a store before the crash.
const FILL_BATCH: u32 = 64;
const RECORD_BYTES: u64 = 1024 + 150;
/// Few, so that the warm-up leaves no large tables.
const WARM_UP_BROKERS: u32 = 100;
/// Pause before memory is measured.
const IDLE_WAIT: Duration = Duration::from_secs(1);

/// A running load generator; it is stopped when this value is dropped.
pub(crate) struct BackgroundLoad {
    child: Child,
    output: BufReader<ChildStdout>,
    /// Kept open, because the process may still write to it.
    _errors: Option<BufReader<ChildStderr>>,
    /// The last report.
    pub report: Value,
}

impl BackgroundLoad {
    /// Starts the command and waits for its first report.
    pub(crate) fn start(command: Command) -> Self {
        let mut held = Self::started(command);
        held.read();
        held
    }

    /// Starts a consumer and waits until it misses no further message.
    pub(crate) fn following(mut command: Command) -> Self {
        command.arg("--follow").stderr(Stdio::piped());
        let mut held = Self::started(command);
        let mut errors = BufReader::new(held.child.stderr.take().expect("piped"));
        let mut said = String::new();
        // If the process ends, its last lines are the reason.
        while errors.read_line(&mut said).expect("its error output") > 0 {
            if said.trim_end() == "following" {
                break;
            }
            eprint!("  {said}");
            said.clear();
        }
        held._errors = Some(errors);
        held
    }

    /// Starts the command without waiting.
    pub(crate) fn started(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the skua binary runs");
        let output = BufReader::new(child.stdout.take().expect("piped"));
        Self { child, output, _errors: None, report: Value::Null }
    }

    /// Waits at most `limit` for the end of the command and returns its report.
    pub(crate) fn read_within(&mut self, limit: Duration) -> Option<Value> {
        let deadline = Instant::now() + limit;
        while self.child.try_wait().expect("a child of this process").is_none() {
            if Instant::now() >= deadline {
                return None;
            }
            thread::sleep(Duration::from_millis(20));
        }
        self.read();
        Some(self.report.take())
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Writes a line to the standard input of the command.
    pub(crate) fn tell(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().expect("piped"), "{line}").expect("a running generator");
    }

    /// Waits for the next report.
    pub(crate) fn read(&mut self) {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("its report");
        self.report = serde_json::from_str(&line)
            .unwrap_or_else(|e| panic!("`{line}` of the generator: {e}"));
    }
}

impl Drop for BackgroundLoad {
    fn drop(&mut self) {
        // Errors mean that the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Cluster {
    /// The memory of a broker for each idle connection.
    pub(crate) fn connections(&self, count: u32) -> Run {
        let broker = &self.brokers[0];
        let resident = || status_kib(broker.process.id(), "RssAnon:");
        let before = resident();
        let pids = self.pids();
        let spent_before = cpu_seconds(&pids);
        let mut command = generator::command();
        command.args(["connect", "--count", &count.to_string(), "--timeout", "120"]);
        if self.setup == Setup::Grpc {
            command.args(["--grpc", "--broker", &grpc_of(&broker.addr), "--topic", "first"]);
        } else {
            command.args(["--broker", &broker.addr]);
        }
        let held = BackgroundLoad::start(command);
        thread::sleep(IDLE_WAIT);
        let spent = cpu_seconds(&pids) - spent_before;
        let kib = (resident() - before).max(0.0) / f64::from(count);
        let refused = number(&held.report["refused"]) as u64;
        Run { value: Some(kib), cpu_seconds: Some(spent), refused, ..Run::default() }
    }

    /// Kills a broker with a store of `mib` MiB, and measures the time from its next start to the
    /// first accepted message.
    pub(crate) fn recover(&mut self, mib: u64) -> Run {
        let messages = mib * 1024 * 1024 / RECORD_BYTES;
        let sends = SendOptions { batch: FILL_BATCH, ..SendOptions::plain(16) };
        self.fill("recover", sends, &messages.to_string(), &[]);
        let broker = &mut self.brokers[0];
        broker.process.kill();
        let started = Instant::now();
        broker.launch_again();
        let took = first_acknowledgement(&broker.addr, "first", started);
        let cpu_seconds = Some(cpu_seconds(&[broker.process.id()]));
        broker.wait_registered();
        Run { value: Some(took.as_secs_f64() * 1e3), cpu_seconds, ..Run::default() }
    }

    /// Simulated brokers register their topics again and again.
    pub(crate) fn register(&self, brokers: u32, topics: u32, args: &Args) -> Run {
        let pid = self.namesrv.process.id();
        let before = cpu_seconds(&[pid]);
        let held = self.simulate(brokers, topics, &pace(args));
        let spent = cpu_seconds(&[pid]) - before;
        self.of_name_server(held, spent, args)
    }

    /// Clients ask for routes after the registrations.
    pub(crate) fn routes(&self, brokers: u32, topics: u32, args: &Args) -> Run {
        let pid = self.namesrv.process.id();
        let mut held = self.simulate(brokers, topics, &pace(args));
        let before = cpu_seconds(&[pid]);
        held.read();
        let spent = cpu_seconds(&[pid]) - before;
        self.of_name_server(held, spent, args)
    }

    fn simulate(&self, brokers: u32, topics: u32, pace: &[String]) -> BackgroundLoad {
        let mut command = generator::command();
        command.args(["namesrv", "-n", &self.namesrv.addr, "--timeout", "60"]);
        command.args(pace);
        command.args(["--brokers", &brokers.to_string(), "--topics", &topics.to_string()]);
        BackgroundLoad::start(command)
    }

    /// The figures of a name server. Removes the simulated brokers for the next run.
    fn of_name_server(&self, held: BackgroundLoad, spent: f64, args: &Args) -> Run {
        let mut report = held.report.clone();
        report["serverCpuSeconds"] = spent.into();
        let mut run = with_cpu(run_of(&report), &report, args);
        run.value = Some(status_kib(self.namesrv.process.id(), "VmRSS:") / 1024.0);
        self.let_go(held);
        run
    }

    fn let_go(&self, held: BackgroundLoad) {
        drop(held);
        wait_until("the simulated brokers to be forgotten", READY_TIMEOUT, || {
            let list = wire::cluster_list(&self.namesrv.addr)?;
            (!list.contains("bench-broker")).then_some(())
        });
    }

    /// One sample of a name server's warm-up. Returns the routes per second.
    pub(crate) fn sample_route_rate(&self) -> f64 {
        let pace = ["--duration", "2", "--warm-up", "0"].map(str::to_owned);
        let mut held = self.simulate(WARM_UP_BROKERS, WARM_UP_BROKERS * 10, &pace);
        held.read();
        let rate = run_of(&held.report).per_second;
        self.let_go(held);
        rate
    }
}
