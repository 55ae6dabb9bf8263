//! The result of a run, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::frames::ResponseFrame;
use crate::meter::{Latency, Throughput, histogram};
use crate::timestamp;
use crate::usage::cpu_seconds;

/// The counts without the warm-up.
#[derive(Clone, Debug)]
pub(crate) struct RunCounters {
    pub messages: u64,
    pub bytes: u64,
    /// Messages that pulls went over, including those that a filter removed.
    pub gone_over: u64,
    /// Refused messages by response code, with the first remark.
    pub errors: BTreeMap<i32, (u64, String)>,
    /// Time from a request to its answer; with a fixed rate from when the request was due.
    pub latency: Histogram<u64>,
    /// Time from when a message was due to its arrival, for consumers with `--follow`.
    pub end_to_end: Histogram<u64>,
}

impl RunCounters {
    pub(crate) fn new() -> Self {
        Self {
            messages: 0,
            bytes: 0,
            gone_over: 0,
            errors: BTreeMap::new(),
            latency: histogram(),
            end_to_end: histogram(),
        }
    }

    pub(crate) fn done(&mut self, messages: u64, bytes: u64, latency: Duration) {
        self.messages += messages;
        self.bytes += bytes;
        if messages > 0 {
            self.latency.saturating_record(latency.as_nanos().max(1) as u64);
        }
    }

    pub(crate) fn refused(&mut self, answer: &ResponseFrame<'_>, messages: u64) {
        self.errors.entry(answer.code).or_insert_with(|| (0, answer.remark())).0 += messages;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.gone_over += other.gone_over;
        for (code, (count, remark)) in &other.errors {
            self.errors.entry(*code).or_insert_with(|| (0, remark.clone())).0 += count;
        }
        // Both histograms have the same range, so these cannot fail.
        let _ = self.latency.add(&other.latency);
        let _ = self.end_to_end.add(&other.end_to_end);
    }
}

/// Measures the CPU time of this process and of servers.
#[derive(Clone, Debug)]
pub(crate) struct CpuMeter {
    started: Instant,
    cpu: Duration,
    servers: Vec<u32>,
    servers_cpu: f64,
}

impl CpuMeter {
    pub(crate) fn start(servers: &[u32]) -> Self {
        let servers_cpu = cpu_seconds(servers);
        Self { started: Instant::now(), cpu: cpu_time(), servers: servers.to_vec(), servers_cpu }
    }

    /// The share of one core that this process has used.
    pub(crate) fn busy(&self) -> f64 {
        let passed = self.started.elapsed().as_secs_f64().max(1e-9);
        cpu_time().saturating_sub(self.cpu).as_secs_f64() / passed
    }

    /// CPU seconds of the servers since the start, or `None` without servers.
    pub(crate) fn servers(&self) -> Option<f64> {
        (!self.servers.is_empty()).then(|| cpu_seconds(&self.servers) - self.servers_cpu)
    }
}

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ErrorCount {
    pub code: i32,
    pub count: u64,
    pub remark: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BenchReport {
    pub what: &'static str,
    pub topic: String,
    pub brokers: Vec<String>,
    pub in_flight: usize,
    pub connections: usize,
    /// Bytes of a message's body; for consumers the average of stored messages.
    pub message_bytes: u64,
    pub seconds: f64,
    pub messages: u64,
    pub messages_per_second: f64,
    pub megabytes_per_second: f64,
    /// Messages that pulls went over, including those that a filter removed.
    pub gone_over: u64,
    pub gone_over_per_second: f64,
    /// The share of one core that the load generator used. Near 1 it limits the rate itself.
    pub generator_busy: f64,
    /// CPU seconds of the servers of `--cpu-of`, including the warm-up.
    pub server_cpu_seconds: Option<f64>,
    /// The time of the last counted answer, in milliseconds since 1970.
    pub ended_at: f64,
    pub latency_ms: Option<Latency>,
    pub end_to_end_ms: Option<Latency>,
    pub errors: Vec<ErrorCount>,
    /// Requests without an answer.
    pub unanswered: u64,
}

/// The settings of a run for its report.
#[derive(Clone, Debug)]
pub(crate) struct RunSettings {
    pub what: &'static str,
    pub topic: String,
    pub brokers: Vec<String>,
    pub in_flight: usize,
    pub connections: usize,
    /// Started together with the load.
    pub watch: CpuMeter,
    /// The arrival of the last counted answer.
    pub last: Instant,
}

impl BenchReport {
    pub(crate) fn new(
        setting: RunSettings,
        tally: &RunCounters,
        measured: Duration,
        unanswered: u64,
    ) -> Self {
        let speed = Throughput::of(tally.messages, tally.bytes, measured);
        let seconds = measured.as_secs_f64().max(1e-9);
        Self {
            what: setting.what,
            topic: setting.topic,
            brokers: setting.brokers,
            in_flight: setting.in_flight,
            connections: setting.connections,
            message_bytes: tally.bytes.checked_div(tally.messages).unwrap_or(0),
            seconds,
            messages: tally.messages,
            gone_over: tally.gone_over,
            gone_over_per_second: tally.gone_over as f64 / seconds,
            generator_busy: setting.watch.busy(),
            server_cpu_seconds: setting.watch.servers(),
            ended_at: timestamp::now() as f64 / 1e6 - setting.last.elapsed().as_secs_f64() * 1e3,
            messages_per_second: speed.per_second,
            megabytes_per_second: speed.bytes_per_second / 1e6,
            latency_ms: Latency::of(&tally.latency),
            end_to_end_ms: Latency::of(&tally.end_to_end),
            errors: tally
                .errors
                .iter()
                .map(|(code, (count, remark))| ErrorCount {
                    code: *code,
                    count: *count,
                    remark: remark.clone(),
                })
                .collect(),
            unanswered,
        }
    }
}

impl fmt::Display for BenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} {} at {}: {} in flight over {} connection{}, {} B a message",
            self.what,
            self.topic,
            self.brokers.join(","),
            self.in_flight,
            self.connections,
            if self.connections == 1 { "" } else { "s" },
            self.message_bytes
        )?;
        writeln!(
            f,
            "{:.0} messages/s  {:.2} MB/s  ({} messages in {:.2} s)",
            self.messages_per_second, self.megabytes_per_second, self.messages, self.seconds
        )?;
        if self.gone_over > self.messages {
            writeln!(f, "gone over: {} ({:.0}/s)", self.gone_over, self.gone_over_per_second)?;
        }
        if let Some(latency) = &self.latency_ms {
            writeln!(f, "latency: {latency}")?;
        }
        if let Some(latency) = &self.end_to_end_ms {
            writeln!(f, "end to end: {latency}")?;
        }
        writeln!(f, "generator: {:.0} % of one core", self.generator_busy * 100.0)?;
        for ErrorCount { code, count, remark } in &self.errors {
            writeln!(f, "code {code}: {count} times, first: {remark}")?;
        }
        if self.unanswered > 0 {
            writeln!(f, "{} requests got no answer", self.unanswered)?;
        }
        Ok(())
    }
}
