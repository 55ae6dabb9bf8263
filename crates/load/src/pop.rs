//! `skua bench consume --pop`: pops messages and acknowledges each of them.

use std::time::Duration;

use bytes::BytesMut;
use skua_protocol::command::HeaderCodec;
use skua_protocol::header::ToFields;
use skua_protocol::names::RETRY_PREFIX;
use skua_protocol::record::{PeekedRecord, Record, next};
use skua_protocol::request::{AckMessage, PopMessage};
use skua_protocol::{Command, RequestCode, ResponseCode, frame};

use crate::args::ConsumeArgs;
use crate::drive::{self, ConnectionWorkload, JobStep, Workload};
use crate::frames::{OPAQUE_BASE, RequestTemplate, ResponseFrame, digits};
use crate::report::{BenchReport, RunCounters};
use crate::target::TargetTopic;
use crate::{BenchError, timestamp};

/// Placeholder of the time of the pop, in milliseconds.
const BORN_TIME_PLACEHOLDER: &str = "1699999999999";
/// The time for which a popped message is invisible to other consumers.
const INVISIBLE_TIME: Duration = Duration::from_secs(60);
/// The same with `--no-ack`.
const NO_ACK_INVISIBLE_TIME: Duration = Duration::from_secs(3600);
/// A connection stops after this many empty answers in a row for each of its slots. One is not
/// enough, because other pops may have locked the queues.
const EMPTY_RESPONSES_MAX: usize = 20;

pub(crate) async fn run(
    args: &ConsumeArgs,
    target: &TargetTopic,
) -> Result<BenchReport, BenchError> {
    let common = &args.common;
    // A new group starts at the first message.
    let group =
        format!("skua_bench_pop_{}_{}", std::process::id(), timestamp::now() % 1_000_000_007);
    let mut shares = Vec::new();
    for (index, slots) in common.slots().enumerate() {
        let addr = &target.brokers[index % target.brokers.len()];
        let queue = target.queues.iter().find(|queue| &queue.addr == addr);
        let jobs = PopWorkload {
            template: template(args, &target.topic, &group)?,
            group: group.clone(),
            broker_name: queue.map_or("", |queue| &queue.broker_name).to_owned(),
            codec: common.header.into(),
            popped: vec![PoppedMessages::default(); slots],
            empty: 0,
            no_ack: args.no_ack,
        };
        let connection = common.connect(addr).await?;
        shares.push(ConnectionWorkload { connection, jobs, slots });
    }
    Ok(drive::run(shares, &common.pace(), None, "pop", target.topic.clone()).await?.0)
}

fn template(args: &ConsumeArgs, topic: &str, group: &str) -> Result<RequestTemplate, BenchError> {
    let invisible = if args.no_ack { NO_ACK_INVISIBLE_TIME } else { INVISIBLE_TIME };
    let header = PopMessage {
        consumer_group: group.into(),
        topic: topic.into(),
        queue_id: -1,
        max_msg_nums: args.batch,
        invisible_time: invisible.as_millis() as i64,
        poll_time: 0,
        init_mode: 0,
        exp_type: Some("TAG".into()),
        exp: Some("*".into()),
        order: Some(false),
        ..Default::default()
    };
    let mut fields = header.to_fields();
    fields.set("bornTime", BORN_TIME_PLACEHOLDER);
    let mut request = Command::raw_request(RequestCode::PopMessage, fields);
    request.codec = args.common.header.into();
    Ok(RequestTemplate::new(request, &[BORN_TIME_PLACEHOLDER])?)
}

/// The messages that one slot has popped.
#[derive(Clone, Debug, Default)]
struct PoppedMessages {
    messages: u64,
    bytes: u64,
    unacknowledged: u64,
}

struct PopWorkload {
    template: RequestTemplate,
    group: String,
    /// Acknowledgements contain this name, but brokers do not check it.
    broker_name: String,
    codec: HeaderCodec,
    popped: Vec<PoppedMessages>,
    /// Empty answers in a row.
    empty: usize,
    no_ack: bool,
}

impl PopWorkload {
    /// Takes the messages of a pop and writes their acknowledgements.
    fn acknowledge(
        &mut self,
        slot: u32,
        answer: &ResponseFrame<'_>,
        out: &mut Vec<u8>,
    ) -> Option<PoppedMessages> {
        let handles = ReceiptHandleFields::of(answer)?;
        let mut popped = PoppedMessages::default();
        let mut body = answer.body;
        while let Ok(PeekedRecord::Message { size }) = next(body) {
            let Some((message, rest)) = body.split_at_checked(size) else { break };
            body = rest;
            let Ok(record) = Record::parse(message) else { continue };
            popped.messages += 1;
            popped.bytes += size as u64;
            if self.no_ack {
                continue;
            }
            let header = AckMessage {
                consumer_group: self.group.as_str().into(),
                topic: record.topic().into(),
                queue_id: record.queue_id(),
                extra_info: handles.of_message(&record, &self.broker_name).into(),
                offset: record.queue_offset(),
                ..Default::default()
            };
            let mut request = Command::raw_request(RequestCode::AckMessage, header.to_fields());
            request.codec = self.codec;
            request.opaque = OPAQUE_BASE + slot as i32;
            let mut encoded = BytesMut::new();
            frame::encode(&request, &mut encoded);
            out.extend_from_slice(&encoded);
        }
        popped.unacknowledged = popped.messages;
        Some(popped).filter(|popped| popped.messages > 0)
    }
}

impl Workload for PopWorkload {
    fn messages(&self) -> u64 {
        0
    }

    fn has_next(&self) -> bool {
        self.empty < EMPTY_RESPONSES_MAX * self.popped.len()
    }

    fn begin(&mut self, slot: u32, due: i128, out: &mut Vec<u8>) {
        let mut born = [0; BORN_TIME_PLACEHOLDER.len()];
        digits((due / 1_000_000) as u64, &mut born);
        self.template.write(slot, &[&born], out);
    }

    fn answered(
        &mut self,
        slot: u32,
        answer: &ResponseFrame<'_>,
        _: Option<&mut RunCounters>,
        out: &mut Vec<u8>,
    ) -> JobStep {
        let success = answer.code == ResponseCode::Success as i32;
        let popped = &mut self.popped[slot as usize];
        if popped.unacknowledged > 0 {
            popped.unacknowledged -= 1;
            popped.messages -= u64::from(!success);
            return match popped.unacknowledged {
                0 => JobStep::Done { messages: popped.messages, bytes: popped.bytes },
                _ => JobStep::Continue,
            };
        }
        match ResponseCode::from_i32(answer.code) {
            Some(ResponseCode::Success) => self.empty = 0,
            Some(ResponseCode::PullNotFound | ResponseCode::PollingTimeout) => {
                self.empty += 1;
                return JobStep::Nothing;
            }
            _ => return JobStep::Refused { messages: 1 },
        }
        match self.acknowledge(slot, answer, out) {
            Some(PoppedMessages { messages, bytes, .. }) if self.no_ack => {
                JobStep::Done { messages, bytes }
            }
            Some(popped) => {
                self.popped[slot as usize] = popped;
                JobStep::Continue
            }
            None => JobStep::Refused { messages: 1 },
        }
    }
}

/// The fields of a pop's answer from which the handles of its messages are built.
struct ReceiptHandleFields {
    pop_time: i64,
    invisible_time: i64,
    revive_queue: i64,
    /// For each queue: `0` or the kind of retry topic, the queue id and the first offset.
    starts: Vec<(String, i32, i64)>,
}

impl ReceiptHandleFields {
    fn of(answer: &ResponseFrame<'_>) -> Option<Self> {
        let item = |item: &str| {
            let mut parts = item.split(' ');
            let retry = parts.next()?.to_owned();
            Some((retry, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
        };
        Some(Self {
            pop_time: answer.number("popTime")?,
            invisible_time: answer.number("invisibleTime")?,
            revive_queue: answer.number("reviveQid")?,
            starts: answer.text("startOffsetInfo")?.split(';').filter_map(item).collect(),
        })
    }

    /// The handle that acknowledges a message (Java: `ExtraInfoUtil.buildExtraInfo`).
    fn of_message(&self, record: &Record<'_>, broker_name: &str) -> String {
        let retried = record.topic().starts_with(RETRY_PREFIX);
        let of_queue = |(retry, queue, _): &&(String, i32, i64)| {
            *queue == record.queue_id() && (retry != "0") == retried
        };
        let (retry, start) = self
            .starts
            .iter()
            .find(of_queue)
            .map_or(("0", record.queue_offset()), |(retry, _, start)| (retry, *start));
        let Self { pop_time, invisible_time, revive_queue, .. } = self;
        let (queue, offset) = (record.queue_id(), record.queue_offset());
        format!(
            "{start} {pop_time} {invisible_time} {revive_queue} {retry} {broker_name} {queue} {offset}"
        )
    }
}
