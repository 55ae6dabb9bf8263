//! Pops, gRPC, delayed messages and transactions.

use std::time::Duration;

use serde_json::Value;
use skua_load::usage::cpu_seconds;

use super::{BackgroundLoad, counted};
use crate::args::Args;
use crate::generator::{SendOptions, bench, number, pace, run_of, with_cpu, with_times};
use crate::metrics::Run;
use crate::servers::Cluster;
use crate::workload::Setup;

/// Bytes of the messages to pop. Each run starts at the first message.
const POP_BYTES: u64 = 400 * 1024 * 1024;
const DELAYED_MESSAGES: u32 = 50_000;
/// Delay level 1.
const LEVEL_MS: f64 = 1000.0;
/// Delivery time of all timer messages, after the first is sent. Sending them takes less.
const TIMER_DELAY: Duration = Duration::from_secs(8);
/// Longest wait for the last timer message after its delivery time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    pub(crate) fn pop(&self, in_flight: u32, args: &Args) -> Run {
        let plain = SendOptions::plain(64);
        let topic = "pop";
        let count = (POP_BYTES / u64::from(plain.size + super::RECORD_OVERHEAD_BYTES)).to_string();
        let how = if self.setup == Setup::Grpc { self.by_grpc() } else { "--pop".to_owned() };
        // A fast server may reach the end earlier; then the run ends there.
        let pace = [&how, "--duration", &args.seconds.to_string(), "--warm-up", "0"];
        if self.fill(topic, plain, &count, &[]) {
            // The first run is for Java's compiler.
            self.consume(topic, in_flight, &pace);
        }
        let report = self.consume(topic, in_flight, &pace);
        counted(&report, number(&report["messages"]))
    }

    pub(crate) fn grpc_send(&self, in_flight: u32, args: &Args) -> Run {
        let [duration, seconds, warm, warm_up] = &pace(args);
        let pace = [&*self.by_grpc(), duration, seconds, warm, warm_up];
        let report = self.produce("grpc", SendOptions::plain(in_flight), &pace);
        with_cpu(run_of(&report), &report, args)
    }

    pub(crate) fn transactions(&self, in_flight: u32, args: &Args) -> Run {
        let [duration, seconds, warm, warm_up] = &pace(args);
        let pace = ["--transaction", duration, seconds, warm, warm_up];
        let report = self.produce("transaction", SendOptions::plain(in_flight), &pace);
        with_cpu(run_of(&report), &report, args)
    }

    /// Measures the rate of sends, and how late the messages arrive.
    pub(crate) fn delayed(&self) -> Run {
        let (run, received) = self.send_delayed("delay", "DELAY=1");
        let Some(received) = received else { return run };
        let mut run = with_times(run, &received["endToEndMs"]);
        for time in [&mut run.p50_ms, &mut run.p99_ms, &mut run.p999_ms, &mut run.longest_ms] {
            *time = (*time - LEVEL_MS).max(0.0);
        }
        run
    }

    /// Measures the rate of sends, and the time from the common delivery time to the last arrival.
    pub(crate) fn timers(&self) -> Run {
        let due = jiff::Timestamp::now().as_millisecond() + TIMER_DELAY.as_millis() as i64;
        let (run, received) = self.send_delayed("timer", &format!("TIMER_DELIVER_MS={due}"));
        let after = |received: Value| number(&received["endedAt"]) - due as f64;
        Run { value: received.map(after), ..run }
    }

    /// Sends messages and returns the report of a consumer that waits for all of them, or `None` if
    /// they do not arrive in time.
    fn send_delayed(&self, topic: &str, property: &str) -> (Run, Option<Value>) {
        let count = DELAYED_MESSAGES.to_string();
        // The topic must exist before its consumer starts.
        self.produce(topic, SendOptions::plain(1), &["--count", "8", "--warm-up", "0"]);
        let mut consumer = bench("consume", &["-n", &self.namesrv.addr], topic);
        consumer.args(["-i", "8", "--warm-up", "0", "--count", &count]);
        let before = cpu_seconds(&self.pids());
        let mut consumer = BackgroundLoad::following(consumer);
        let pace = ["--property", property, "--count", &count, "--warm-up", "0"];
        let sent = self.produce(topic, SendOptions::plain(64), &pace);
        let received = consumer.read_within(TIMER_DELAY + DELIVERY_TIMEOUT);
        if received.is_none() {
            eprintln!("  not all messages came within {} s", DELIVERY_TIMEOUT.as_secs());
        }
        let mut run = run_of(&sent);
        run.cpu_per_million =
            Some((cpu_seconds(&self.pids()) - before) / f64::from(DELAYED_MESSAGES) * 1e6);
        (run, received)
    }
}
