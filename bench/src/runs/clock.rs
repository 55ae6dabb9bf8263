//! Workloads in which consumers follow, most of them with sends at a fixed rate.

use super::{BackgroundLoad, counted};
use crate::args::Args;
use crate::generator::{QUEUES, SendOptions, bench, number, run_of, with_times};
use crate::metrics::Run;
use crate::servers::Cluster;
use crate::setup::READY_TIMEOUT;
use crate::workload::Rate;

/// With a fixed rate the clock decides, so this limit is never reached.
pub(crate) const IN_FLIGHT: u32 = 4096;
/// Sends in flight and connections for the measurement of capacity.
const CAPACITY_IN_FLIGHT: u32 = 256;
const CAPACITY_CONNECTIONS: &str = "4";

/// Queues of the topic that many consumers share.
const TAIL_QUEUES: u32 = 256;

/// The consumers that follow, each with a pull in flight for each of its queues.
#[derive(Clone, Copy)]
struct Consumers {
    connections: u32,
    queues: u32,
}

impl Consumers {
    const ONE: Self = Self { connections: 1, queues: QUEUES };
}

impl Cluster {
    pub(crate) fn end_to_end(&mut self, wanted: Rate, args: &Args) -> Run {
        let (topic, rate) = match wanted {
            Rate::Fixed(rate) => (format!("end-to-end-{rate}"), rate),
            Rate::OfCapacity { percent } => {
                let capacity = match self.capacity {
                    Some(known) => known,
                    None => self.measure_capacity(args),
                };
                (format!("end-to-end-{percent}-percent"), (capacity * percent / 100.0) as u32)
            }
        };
        let connections = if matches!(wanted, Rate::Fixed(_)) { "1" } else { CAPACITY_CONNECTIONS };
        let rate = rate.max(1).to_string();
        let by_clock = ["--rate", &rate, "-c", connections];
        self.followed(&topic, Consumers::ONE, IN_FLIGHT, &by_clock, args)
    }

    /// Many queues that consumers share, each with its own connection.
    pub(crate) fn tail(&self, consumers: u32, rate: Option<u32>, args: &Args) -> Run {
        let consumers = Consumers { connections: consumers, queues: TAIL_QUEUES };
        match rate {
            Some(rate) => {
                let by_clock = ["--rate", &rate.to_string(), "-c", "1"];
                self.followed("tail", consumers, IN_FLIGHT, &by_clock, args)
            }
            None => self.followed("tail", consumers, CAPACITY_IN_FLIGHT, &[], args),
        }
    }

    /// Messages a second that can be sent while a consumer gets all of them.
    fn measure_capacity(&mut self, args: &Args) -> f64 {
        let run = self.followed(
            "capacity",
            Consumers::ONE,
            CAPACITY_IN_FLIGHT,
            &["-c", CAPACITY_CONNECTIONS],
            args,
        );
        self.capacity = Some(run.per_second);
        run.per_second
    }

    /// Sends while consumers follow. Measures the rate at which messages arrive, and the time of
    /// each from when it was due.
    fn followed(
        &self,
        topic: &str,
        consumers: Consumers,
        in_flight: u32,
        more: &[&str],
        args: &Args,
    ) -> Run {
        let total = (args.seconds + args.warm_up).to_string();
        let Consumers { connections, queues } = consumers;
        // The topic must exist before its consumers start.
        let first = SendOptions { queues, ..SendOptions::plain(1) };
        self.produce(topic, first, &["--count", "8", "--warm-up", "0"]);
        let mut consumer = bench("consume", &["-n", &self.namesrv.addr], topic);
        consumer.args(["-i", &queues.to_string(), "-c", &connections.to_string()]);
        consumer.args(["--warm-up", &args.warm_up.to_string()]);
        consumer.args(["--duration", &args.seconds.to_string()]);
        let mut consumer = BackgroundLoad::following(consumer);
        let pace = [more, &["--warm-up", "0", "--duration", &total]].concat();
        let sent = self.produce(topic, SendOptions::plain(in_flight), &pace);
        let received = consumer.read_within(READY_TIMEOUT).expect("the consumer's report");
        let sends = run_of(&sent);
        let run = with_times(run_of(&received), &received["endToEndMs"]);
        Run {
            cpu_per_million: counted(&sent, number(&sent["messages"])).cpu_per_million,
            refused: sends.refused + run.refused,
            kept_up: Some(run.per_second / sends.per_second),
            // The busier of the two processes.
            generator_busy: [sends.generator_busy, run.generator_busy]
                .into_iter()
                .flatten()
                .reduce(f64::max),
            ..run
        }
    }
}
