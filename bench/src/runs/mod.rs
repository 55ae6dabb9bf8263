//! Runs one workload once.

mod clock;
mod cold;
mod hold;
mod read;
mod service;

pub(crate) use cold::drop_pages;

use std::time::Duration;

use serde_json::Value;

use crate::args::Args;
use crate::floor;
use crate::generator::{self, QUEUES, SendOptions, cpu_of, pace, run_of, with_cpu};
use crate::metrics::Run;
use crate::servers::{Cluster, EchoServer};
use crate::workload::{Load, Rate, Workload};

pub(crate) use clock::IN_FLIGHT as FIXED_RATE_IN_FLIGHT;
pub(crate) use hold::BackgroundLoad;

/// Bytes of each message in a pull's answer in addition to its body.
const RECORD_OVERHEAD_BYTES: u32 = 150;

impl EchoServer {
    /// Returns `None` if the machine has no limit to measure for this workload.
    pub(crate) fn run(&self, work: &Workload, args: &Args) -> Option<Run> {
        match work.load {
            // No server that waits for the disk before it answers can be faster.
            Load::Send { size, in_flight, batch, .. } if work.setup.syncs() => {
                let in_flight = in_flight * batch;
                let bytes = (size + RECORD_OVERHEAD_BYTES) as usize * in_flight as usize;
                let measured = Duration::from_secs(args.seconds.into());
                let syncs = floor::write_and_sync(self.scene.path(), bytes, measured);
                let syncs = syncs.expect("a file");
                Some(Run { per_second: syncs.per_second * f64::from(in_flight), ..syncs })
            }
            Load::Send { size, in_flight, batch, topics } => {
                let sends =
                    SendOptions { size, in_flight, batch, topics, queues: queues_of(topics) };
                let watched = cpu_of(&[self.id()]);
                let target = ["--broker", &self.addr, &watched[0], &watched[1]];
                let report = generator::produce(&target, "floor", sends, &pace(args));
                Some(with_cpu(run_of(&report), &report, args))
            }
            Load::GrpcSend { in_flight } => {
                let watched = cpu_of(&[self.id()]);
                let target =
                    ["--broker", &self.addr, &watched[0], &watched[1], "--grpc", &self.addr];
                let report = generator::produce(
                    &target,
                    "floor",
                    SendOptions::plain(in_flight),
                    &pace(args),
                );
                Some(with_cpu(run_of(&report), &report, args))
            }
            // The time up to the answer: how long the machine itself delays a request.
            Load::EndToEnd { rate: Rate::Fixed(rate) } => {
                let watched = cpu_of(&[self.id()]);
                let target = ["--broker", &self.addr, &watched[0], &watched[1]];
                let by_clock = ["--rate", &rate.to_string(), "-c", "1"].map(str::to_owned);
                let pace = [&pace(args)[..], &by_clock[..]].concat();
                let report = generator::produce(
                    &target,
                    "floor",
                    SendOptions::plain(clock::IN_FLIGHT),
                    &pace,
                );
                Some(with_cpu(run_of(&report), &report, args))
            }
            // The bytes of a pull's answer, copied over the loopback interface.
            Load::CatchUp { size, .. } => {
                let rate = floor::loopback_copy(Duration::from_secs(1)).expect("the loopback");
                let per_second = rate / f64::from(size + RECORD_OVERHEAD_BYTES);
                Some(Run { per_second, ..Run::default() })
            }
            _ => None,
        }
    }
}

impl Cluster {
    pub(crate) fn run(&mut self, work: &Workload, args: &Args) -> Run {
        match work.load {
            Load::Send { size, in_flight, batch, topics } => {
                let sends =
                    SendOptions { size, in_flight, batch, topics, queues: queues_of(topics) };
                let topic = if topics == 1 { "send" } else { "many" };
                if topics > 1 {
                    // Send to every queue once, so that its files exist.
                    let first = (topics * queues_of(topics) * 4).to_string();
                    self.fill_as(topic, "many0", sends, &first, &[]);
                }
                self.send(topic, sends, args)
            }
            Load::CatchUp { size, pulls, queues } => self.catch_up(size, pulls, queues),
            Load::Filter { by } => self.filter(by),
            Load::EndToEnd { rate } => self.end_to_end(rate, args),
            Load::Tail { consumers, rate } => self.tail(consumers, rate, args),
            Load::Cold { pulls } => self.cold(pulls, args),
            Load::BesideReader { reader } => self.beside_reader(reader, args),
            Load::Pop { in_flight } => self.pop(in_flight, args),
            Load::Transactions { in_flight } => self.transactions(in_flight, args),
            Load::GrpcSend { in_flight } => self.grpc_send(in_flight, args),
            Load::Delayed => self.delayed(),
            Load::Timers => self.timers(),
            Load::Connections { count } => self.connections(count),
            Load::Recover { mib } => self.recover(mib),
            Load::Register { brokers, topics } => self.register(brokers, topics, args),
            Load::Routes { brokers, topics } => self.routes(brokers, topics, args),
        }
    }

    /// Sends for the time that the arguments give.
    pub(crate) fn send(&self, topic: &str, sends: SendOptions, args: &Args) -> Run {
        let pace = pace(args);
        let pace: Vec<&str> = pace.iter().map(String::as_str).collect();
        let report = self.produce(topic, sends, &pace);
        with_cpu(run_of(&report), &report, args)
    }
}

/// The figures of a run that ended after a number of messages.
fn counted(report: &Value, messages: f64) -> Run {
    assert!(messages > 0.0, "there was nothing to read: is the disk too full? {report}");
    let spent = report["serverCpuSeconds"].as_f64();
    let cpu_per_million = spent.map(|spent| spent / messages * 1e6);
    Run { cpu_per_million, ..run_of(report) }
}

/// Queues of each topic. Thousands of topics have one queue each, because Java maps a file for each
/// queue and Linux allows 65,530 mappings.
fn queues_of(topics: u32) -> u32 {
    if topics > 1000 { 1 } else { QUEUES }
}
