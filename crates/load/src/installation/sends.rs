//! Sends to the topics of an installation. One template serves all topics.

use std::time::Duration;

use skua_protocol::names::AUTO_CREATE_TOPIC;
use skua_protocol::{RequestCode, ResponseCode};

use super::RPC_TIMEOUT;
use super::client::{PRODUCER_GROUP, request};
use super::shape::WorkloadShape;
use crate::connection::Connection;
use crate::drive::{self, ConnectionWorkload, JobStep, Workload};
use crate::frames::{RequestTemplate, ResponseFrame, TemplateError, digits, hex};
use crate::message::{BORN_TIME_PLACEHOLDER, payload};
use crate::numbers::{parse_seconds, seconds};
use crate::report::{BenchReport, RunCounters};
use crate::{BenchError, RunLength, timestamp};

const BODY_LEN: usize = 1024;
const CONNECTION_COUNT: u32 = 4;
const IN_FLIGHT_PER_CONNECTION: usize = 64;
/// Refused requests that one connection sends again. The limit ends a run with a former master.
const RETRIES_MAX: u32 = 10_000;
/// Placeholders of the numbers of a topic and of a group.
const TOPIC_PLACEHOLDER: u32 = 999_998;
const GROUP_PLACEHOLDER: u32 = 999_997;

#[derive(Debug, clap::Args)]
pub(crate) struct SendArgs {
    /// Seconds of load.
    #[arg(short, long, value_parser = parse_seconds)]
    duration: f64,
    /// Messages a second. Without this option, 256 sends are in flight.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: Option<u32>,
    /// Send to all queues in turn, instead of most messages to a few topics.
    #[arg(long)]
    evenly: bool,
}

/// An encoded send for each queue id.
#[derive(Clone)]
pub(crate) struct SendTemplates(Vec<RequestTemplate>);

impl SendTemplates {
    pub(crate) fn new() -> Result<Self, TemplateError> {
        let (born, unique) = (BORN_TIME_PLACEHOLDER, "FEDCBA9876543210");
        let properties = format!("UNIQ_KEY\u{1}7F00000100005B0A{unique}\u{2}WAIT\u{1}true\u{2}");
        let template = |queue| {
            let send = request(
                RequestCode::SendMessageV2,
                &[
                    ("a", &PRODUCER_GROUP),
                    ("b", &WorkloadShape::topic(TOPIC_PLACEHOLDER)),
                    ("c", &AUTO_CREATE_TOPIC),
                    ("d", &WorkloadShape::QUEUES),
                    ("e", &queue),
                    ("f", &0),
                    ("g", &born),
                    ("h", &0),
                    ("i", &properties),
                    ("j", &0),
                    ("k", &false),
                    ("m", &false),
                ],
            );
            let marks =
                [&TOPIC_PLACEHOLDER.to_string(), born, unique, timestamp::TIMESTAMP_PLACEHOLDER];
            RequestTemplate::new(send.with_body(payload(BODY_LEN)), &marks)
        };
        (0..WorkloadShape::QUEUES).map(template).collect::<Result<_, _>>().map(Self)
    }

    /// Appends a send to the queue with the id `turn` modulo the number of queues.
    pub(crate) fn write(&self, slot: u32, topic: u32, turn: u32, due: i128, out: &mut Vec<u8>) {
        let (mut born, mut unique) = ([0; BORN_TIME_PLACEHOLDER.len()], [0; 16]);
        let mut time = [0; timestamp::TIMESTAMP_PLACEHOLDER.len()];
        digits((due / 1_000_000) as u64, &mut born);
        hex((due as u64) << 8 | u64::from(turn % 256), &mut unique);
        timestamp::write(due, &mut time);
        let template = &self.0[(turn % WorkloadShape::QUEUES) as usize];
        template.write(slot, &[&number(topic), &born, &unique, &time], out);
    }
}

fn number(value: u32) -> [u8; 6] {
    let mut text = [0; 6];
    digits(value.into(), &mut text);
    text
}

pub(crate) async fn send(
    addr: &str,
    shape: WorkloadShape,
    args: &SendArgs,
) -> Result<BenchReport, BenchError> {
    let (messages, evenly) = (SendTemplates::new()?, args.evenly);
    let write = move |slot, turn: u32, due, out: &mut Vec<u8>| {
        let mut state = u64::from(turn).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let topic = if evenly {
            turn / WorkloadShape::QUEUES % shape.topics
        } else {
            shape.popular_topic(&mut state)
        };
        // Each connection has every fourth turn, and should still send to all queues.
        messages.write(
            slot,
            topic,
            turn + turn / CONNECTION_COUNT % WorkloadShape::QUEUES,
            due,
            out,
        );
    };
    run(addr, u32::MAX - CONNECTION_COUNT, Some(seconds(args.duration)), args.rate, write).await
}

/// Returns the reports of the sends and of the commits.
pub(crate) async fn fill(addr: &str, shape: WorkloadShape) -> Result<[BenchReport; 2], BenchError> {
    let messages = SendTemplates::new()?;
    let send = move |slot, turn, due, out: &mut Vec<u8>| {
        messages.write(slot, turn / WorkloadShape::QUEUES, turn, due, out);
    };
    let sent = run(addr, shape.topics * WorkloadShape::QUEUES, None, None, send).await?;

    let template = |queue| {
        let (group, topic) =
            (WorkloadShape::group(GROUP_PLACEHOLDER), WorkloadShape::topic(TOPIC_PLACEHOLDER));
        let commit = request(
            RequestCode::UpdateConsumerOffset,
            &[
                ("consumerGroup", &group),
                ("topic", &topic),
                ("queueId", &queue),
                ("commitOffset", &1),
            ],
        );
        RequestTemplate::new(
            commit,
            &[&GROUP_PLACEHOLDER.to_string(), &TOPIC_PLACEHOLDER.to_string()],
        )
    };
    let templates = (0..WorkloadShape::QUEUES).map(template).collect::<Result<Vec<_>, _>>()?;
    let commit = move |slot, turn: u32, _, out: &mut Vec<u8>| {
        let topic = turn / WorkloadShape::QUEUES;
        let template = &templates[(turn % WorkloadShape::QUEUES) as usize];
        template.write(slot, &[&number(WorkloadShape::group_of(topic)), &number(topic)], out);
    };
    Ok([sent, run(addr, shape.offsets(), None, None, commit).await?])
}

/// Sends the requests that `write` makes for the turns below `end`.
async fn run(
    addr: &str,
    end: u32,
    duration: Option<Duration>,
    rate: Option<u32>,
    write: impl Fn(u32, u32, i128, &mut Vec<u8>) + Clone + 'static,
) -> Result<BenchReport, BenchError> {
    let mut shares = Vec::new();
    for turn in 0..CONNECTION_COUNT {
        let connection = Connection::open(addr, RPC_TIMEOUT).await?;
        let jobs = SequenceWorkload {
            turn,
            end,
            write: write.clone(),
            sent: [0; _],
            refused: Vec::new(),
            retries: RETRIES_MAX,
        };
        shares.push(ConnectionWorkload { connection, jobs, slots: IN_FLIGHT_PER_CONNECTION });
    }
    let pace = RunLength { warm_up: Duration::ZERO, duration, count: None, cpu_of: Vec::new() };
    Ok(drive::run(shares, &pace, rate, "produce", "installation".to_owned()).await?.0)
}

struct SequenceWorkload<F> {
    turn: u32,
    end: u32,
    write: F,
    /// The turn of each slot.
    sent: [u32; IN_FLIGHT_PER_CONNECTION],
    /// Turns that are sent again, and how many more may be.
    refused: Vec<u32>,
    retries: u32,
}

impl<F: Fn(u32, u32, i128, &mut Vec<u8>)> Workload for SequenceWorkload<F> {
    fn messages(&self) -> u64 {
        1
    }

    fn has_next(&self) -> bool {
        self.turn < self.end || !self.refused.is_empty()
    }

    fn begin(&mut self, slot: u32, due: i128, out: &mut Vec<u8>) {
        let turn = self.refused.pop().unwrap_or_else(|| {
            self.turn += CONNECTION_COUNT;
            self.turn - CONNECTION_COUNT
        });
        self.sent[slot as usize] = turn;
        (self.write)(slot, turn, due, out);
    }

    fn answered(
        &mut self,
        slot: u32,
        answer: &ResponseFrame<'_>,
        _: Option<&mut RunCounters>,
        _: &mut Vec<u8>,
    ) -> JobStep {
        if answer.code == ResponseCode::Success as i32 {
            return JobStep::Done { messages: 1, bytes: BODY_LEN as u64 };
        }
        if let Some(left) = self.retries.checked_sub(1) {
            self.retries = left;
            self.refused.push(self.sent[slot as usize]);
        }
        JobStep::Refused { messages: 1 }
    }
}
