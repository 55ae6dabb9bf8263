//! `skua bench consume`: pulls all queues of a topic.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use skua_cluster::client::consumer::{Consumer, StartPosition};
use skua_cluster::client::route::RoutedQueue;
use skua_protocol::header::ToFields;
use skua_protocol::names::TOOLS_GROUP;
use skua_protocol::record::{PeekedRecord, Record, next};
use skua_protocol::request::{PULL_SUBSCRIPTION, PULL_SUSPEND, PullMessage};
use skua_protocol::{Command, RequestCode, ResponseCode};

use crate::args::ConsumeArgs;
use crate::drive::{self, ConnectionWorkload, JobStep, Workload};
use crate::frames::{RequestTemplate, ResponseFrame, digits};
use crate::report::{BenchReport, RunCounters};
use crate::target::TargetTopic;
use crate::{BenchError, timestamp};

/// Placeholder of the offset to pull from.
const OFFSET_PLACEHOLDER: &str = "7777777777777777777";
/// With `--follow`: how long a broker may wait for a new message.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Queue offsets that are requested at the same time.
const CONCURRENT_OFFSET_QUERIES: usize = 64;
/// Printed on the error output with `--follow` when the run misses no further message.
const FOLLOW_READY_TEXT: &str = "following";

/// A queue and the offset up to which it was read.
struct QueueCursor {
    template: RequestTemplate,
    offset: u64,
}

pub(crate) async fn run(
    args: &ConsumeArgs,
    target: &TargetTopic,
) -> Result<BenchReport, BenchError> {
    let common = &args.common;
    let cluster = common.cluster()?;
    let consumer = Consumer::new(&cluster, &target.topic, "*");
    let from = if args.follow { StartPosition::End } else { StartPosition::Beginning };
    let offsets = stream::iter(&target.queues).map(|queue| consumer.start(queue, from));
    let offsets: Vec<i64> = offsets.buffered(CONCURRENT_OFFSET_QUERIES).try_collect().await?;
    let mut by_broker: Vec<VecDeque<QueueCursor>> =
        target.brokers.iter().map(|_| VecDeque::new()).collect();
    for (queue, offset) in target.queues.iter().zip(offsets) {
        let template = template(args, &target.topic, queue)?;
        let reading = QueueCursor { template, offset: u64::try_from(offset).unwrap_or(0) };
        if let Some(at) = target.brokers.iter().position(|addr| addr == &queue.addr) {
            by_broker[at].push_back(reading);
        }
    }

    // Each broker gets every n-th connection, and these share the broker's queues.
    let brokers = target.brokers.len();
    let in_flight = (common.in_flight as usize).min(target.queues.len());
    let connections = common.connections().min(target.queues.len()).max(brokers);
    let mut idle: Vec<VecDeque<QueueCursor>> = (0..connections).map(|_| VecDeque::new()).collect();
    for (broker, readings) in by_broker.into_iter().enumerate() {
        let own: Vec<usize> = (broker..connections).step_by(brokers).collect();
        for (turn, reading) in readings.into_iter().enumerate() {
            idle[own[turn % own.len()]].push_back(reading);
        }
    }
    let mut shares = Vec::with_capacity(connections);
    for (index, idle) in idle.into_iter().enumerate() {
        let slots = in_flight.div_ceil(connections).min(idle.len());
        let addr = &target.brokers[index % brokers];
        let connection = common.connect(addr).await?;
        let busy = (0..slots).map(|_| None).collect();
        shares.push(ConnectionWorkload {
            connection,
            jobs: PullWorkload { idle, busy, follow: args.follow },
            slots,
        });
    }
    if args.follow {
        eprintln!("{FOLLOW_READY_TEXT}");
    }
    let topic = target.topic.clone();
    Ok(drive::run(shares, &common.pace(), args.rate, "consume", topic).await?.0)
}

fn template(
    args: &ConsumeArgs,
    topic: &str,
    queue: &RoutedQueue,
) -> Result<RequestTemplate, BenchError> {
    let (kind, expression) = args.sql.as_ref().map_or(("TAG", &args.tag), |sql| ("SQL92", sql));
    let header = PullMessage {
        consumer_group: TOOLS_GROUP.into(),
        topic: topic.into(),
        queue_id: queue.id,
        max_msg_nums: args.batch,
        sys_flag: PULL_SUBSCRIPTION | if args.follow { PULL_SUSPEND } else { 0 },
        suspend_timeout_millis: LONG_POLL_TIMEOUT.as_millis() as i64,
        subscription: Some(expression.as_str().into()),
        expression_type: Some(kind.into()),
        ..Default::default()
    };
    let mut fields = header.to_fields();
    fields.set("queueOffset", OFFSET_PLACEHOLDER);
    let mut request = Command::raw_request(RequestCode::PullMessage, fields);
    request.codec = args.common.header.into();
    Ok(RequestTemplate::new(request, &[OFFSET_PLACEHOLDER])?)
}

struct PullWorkload {
    /// Queues without a pull in flight.
    idle: VecDeque<QueueCursor>,
    /// The queue that each slot pulls.
    busy: Vec<Option<QueueCursor>>,
    follow: bool,
}

impl Workload for PullWorkload {
    fn messages(&self) -> u64 {
        0
    }

    fn has_next(&self) -> bool {
        !self.idle.is_empty()
    }

    fn begin(&mut self, slot: u32, _: i128, out: &mut Vec<u8>) {
        let Some(reading) = self.idle.pop_front() else { return };
        let mut offset = [0; OFFSET_PLACEHOLDER.len()];
        digits(reading.offset, &mut offset);
        reading.template.write(slot, &[&offset], out);
        self.busy[slot as usize] = Some(reading);
    }

    fn answered(
        &mut self,
        slot: u32,
        answer: &ResponseFrame<'_>,
        mut tally: Option<&mut RunCounters>,
        _: &mut Vec<u8>,
    ) -> JobStep {
        let Some(mut reading) = self.busy[slot as usize].take() else { return JobStep::Nothing };
        let next = answer.number("nextBeginOffset").and_then(|offset| u64::try_from(offset).ok());
        let (step, next) = match ResponseCode::from_i32(answer.code) {
            Some(ResponseCode::Success) => {
                let late = tally.as_deref_mut().filter(|_| self.follow);
                let (messages, bytes) = count(answer.body, late);
                (JobStep::Done { messages, bytes }, next.unwrap_or(reading.offset + messages))
            }
            Some(ResponseCode::PullRetryImmediately | ResponseCode::PullOffsetMoved) => {
                (JobStep::Done { messages: 0, bytes: 0 }, next.unwrap_or(reading.offset))
            }
            Some(ResponseCode::PullNotFound) if self.follow => (JobStep::Nothing, reading.offset),
            // The queue is read to its end, or cannot be read.
            Some(ResponseCode::PullNotFound) => return JobStep::Nothing,
            _ => return JobStep::Refused { messages: 1 },
        };
        if let Some(tally) = tally {
            tally.gone_over += next.saturating_sub(reading.offset);
        }
        reading.offset = next;
        self.idle.push_back(reading);
        step
    }
}

/// Number and bytes of the messages in a pull's body. Their end-to-end times go to `tally`.
fn count(mut body: &[u8], mut tally: Option<&mut RunCounters>) -> (u64, u64) {
    let now = if tally.is_some() { timestamp::now() } else { 0 };
    let (mut messages, mut bytes) = (0, 0);
    while let Ok(PeekedRecord::Message { size }) = next(body) {
        let Some((message, rest)) = body.split_at_checked(size) else { break };
        if let Some(tally) = &mut tally
            && let Ok(record) = Record::parse(message)
        {
            let born = timestamp::read(record.body())
                .unwrap_or_else(|| i128::from(record.born_timestamp().0) * 1_000_000);
            let nanos = u64::try_from(now - born).unwrap_or(0);
            tally.end_to_end.saturating_record(nanos.max(1));
        }
        messages += 1;
        bytes += size as u64;
        body = rest;
    }
    (messages, bytes)
}
