//! `skua bench produce`: sends messages, batches or transactions.

use std::collections::BTreeSet;

use skua_cluster::client::route::RoutedQueue;
use skua_protocol::header::{ExtFields, ToFields};
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::names::AUTO_CREATE_TOPIC;
use skua_protocol::record::encode_batch_item;
use skua_protocol::request::{EndTransaction, TRANSACTION_COMMIT};
use skua_protocol::{Command, RequestCode, ResponseCode};

use crate::args::ProduceArgs;
use crate::drive::{self, ConnectionWorkload, JobStep, Workload};
use crate::frames::{RequestTemplate, ResponseFrame, digits, hex};
use crate::message::{BORN_TIME_PLACEHOLDER, nth_payload};
use crate::report::{BenchReport, RunCounters};
use crate::target::TargetTopic;
use crate::{BenchError, timestamp};

const PRODUCER_GROUP: &str = "skua_bench";
/// Placeholder of the end of a unique id: time and counter.
const UNIQUE_ID_PLACEHOLDER: &str = "FEDCBA987654";
/// The same within a batch, where four hex digits with the message's number follow.
const BATCH_ID_PLACEHOLDER: &str = "FEDCBA98";
/// Placeholders of a half message's queue offset and physical offset.
const OFFSET_PLACEHOLDERS: [&str; 2] = ["7777777777777777777", "6666666666666666666"];
/// `MessageSysFlag.TRANSACTION_PREPARED_TYPE`.
const TRANSACTION_PREPARED_FLAG: &str = "4";
/// Unique ids contain the milliseconds of the month.
const MONTH_MS: u64 = 31 * 24 * 3600 * 1000;

pub(crate) async fn run(
    args: &ProduceArgs,
    targets: &[TargetTopic],
) -> Result<BenchReport, BenchError> {
    let common = &args.common;
    let brokers: BTreeSet<&String> = targets.iter().flat_map(|target| &target.brokers).collect();
    let brokers: Vec<&String> = brokers.into_iter().collect();
    let mut shares = Vec::new();
    for (index, slots) in common.slots().enumerate() {
        let addr = brokers[index % brokers.len()];
        let body = |nth| nth_payload(args.size as usize, index as u32 * args.bodies + nth);
        let bodies: Vec<_> = (0..args.bodies).map(body).collect();
        let queues = targets
            .iter()
            .flat_map(|target| target.queues.iter().map(|queue| (&target.topic, queue)))
            .filter(|(_, queue)| &queue.addr == addr);
        let queues = bodies
            .iter()
            .flat_map(|body| queues.clone().map(move |(topic, queue)| (topic, queue, body)))
            .map(|(topic, queue, body)| {
                let plain = (args.one_in > 1).then(|| send(args, topic, queue, body, false));
                Ok(QueueRequests {
                    marked: send(args, topic, queue, body, true)?,
                    plain: plain.transpose()?,
                })
            })
            .collect::<Result<Vec<_>, BenchError>>()?;
        let jobs = SendWorkload {
            queues,
            next_queue: index,
            one_in: args.one_in as usize,
            batch: args.batch as usize,
            size: args.size.into(),
            born: (0, [0; BORN_TIME_PLACEHOLDER.len()]),
            count: (index as u64) << 12,
            commit: args.transaction.then(|| commit(args)).transpose()?,
            committing: vec![false; slots],
        };
        let connection = common.connect(addr).await?;
        shares.push(ConnectionWorkload { connection, jobs, slots });
    }
    let topic = match targets {
        [only] => only.topic.clone(),
        several => format!("{} topics", several.len()),
    };
    let what = if args.transaction { "transact" } else { "produce" };
    Ok(drive::run(shares, &common.pace(), args.rate, what, topic).await?.0)
}

/// A send of `body` to `queue`. `marked` messages have the tag and the properties of the options.
fn send(
    args: &ProduceArgs,
    topic: &str,
    queue: &RoutedQueue,
    body: &[u8],
    marked: bool,
) -> Result<RequestTemplate, BenchError> {
    let properties = |unique_end: &str| {
        let process = std::process::id() as u16;
        let unique = format!("7F000001{process:04X}00005B0A{unique_end}");
        let mut properties = format!("UNIQ_KEY\u{1}{unique}\u{2}WAIT\u{1}true\u{2}");
        let tag = args.tag.iter().map(|tag| ("TAGS", tag.as_str()));
        let given = args.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let transaction = [("TRAN_MSG", "true"), ("PGROUP", PRODUCER_GROUP)];
        let own = transaction.into_iter().filter(|_| args.transaction);
        for (name, value) in tag.chain(given).filter(|_| marked).chain(own) {
            properties.push_str(&format!("{name}\u{1}{value}\u{2}"));
        }
        properties
    };
    let is_batch = args.batch > 1;
    let queue_id = queue.id.to_string();
    let outer = if is_batch { String::new() } else { properties(UNIQUE_ID_PLACEHOLDER) };
    let fields: ExtFields = [
        ("a", PRODUCER_GROUP),
        ("b", topic),
        ("c", AUTO_CREATE_TOPIC),
        ("d", "8"),
        ("e", &queue_id),
        ("f", if args.transaction { TRANSACTION_PREPARED_FLAG } else { "0" }),
        ("g", BORN_TIME_PLACEHOLDER),
        ("h", "0"),
        ("i", &outer),
        ("j", "0"),
        ("k", "false"),
        ("m", if is_batch { "true" } else { "false" }),
        ("n", &queue.broker_name),
    ]
    .into_iter()
    .map(|(name, value)| (name, value.to_owned()))
    .collect();
    let mut marks = vec![BORN_TIME_PLACEHOLDER.to_owned()];
    let (code, body) = if is_batch {
        let mut encoded = Vec::new();
        for number in 0..args.batch {
            let unique_end = format!("{BATCH_ID_PLACEHOLDER}{number:04X}");
            encode_batch_item(&mut encoded, 0, body, properties(&unique_end).as_bytes())
                .map_err(|cause| BenchError::Batch(cause.to_string()))?;
            marks.push(unique_end);
        }
        (RequestCode::SendBatchMessage, encoded)
    } else {
        marks.push(UNIQUE_ID_PLACEHOLDER.to_owned());
        if body.starts_with(timestamp::TIMESTAMP_PLACEHOLDER.as_bytes()) {
            marks.push(timestamp::TIMESTAMP_PLACEHOLDER.to_owned());
        }
        (RequestCode::SendMessageV2, body.to_vec())
    };
    let mut request = Command::raw_request(code, fields);
    request.codec = args.common.header.into();
    let marks: Vec<&str> = marks.iter().map(String::as_str).collect();
    Ok(RequestTemplate::new(request.with_body(body), &marks)?)
}

/// The commit of a half message.
fn commit(args: &ProduceArgs) -> Result<RequestTemplate, BenchError> {
    let header = EndTransaction {
        producer_group: PRODUCER_GROUP.into(),
        commit_or_rollback: TRANSACTION_COMMIT,
        from_transaction_check: Some(false),
        msg_id: Some("skua".into()),
        transaction_id: Some("skua".into()),
        ..Default::default()
    };
    let mut fields = header.to_fields();
    fields.set("tranStateTableOffset", OFFSET_PLACEHOLDERS[0]);
    fields.set("commitLogOffset", OFFSET_PLACEHOLDERS[1]);
    let mut request = Command::raw_request(RequestCode::EndTransaction, fields);
    request.codec = args.common.header.into();
    Ok(RequestTemplate::new(request, &OFFSET_PLACEHOLDERS)?)
}

/// The requests for one queue and one body.
struct QueueRequests {
    marked: RequestTemplate,
    /// Without tag and properties, if not all messages have them.
    plain: Option<RequestTemplate>,
}

struct SendWorkload {
    queues: Vec<QueueRequests>,
    next_queue: usize,
    one_in: usize,
    /// Messages of a request, and bytes of each.
    batch: usize,
    size: u64,
    /// The last time of sending in milliseconds, and the same as text.
    born: (u64, [u8; BORN_TIME_PLACEHOLDER.len()]),
    /// The last number in a unique id.
    count: u64,
    /// Present for transactions.
    commit: Option<RequestTemplate>,
    /// For each slot: true if its half message is stored.
    committing: Vec<bool>,
}

impl Workload for SendWorkload {
    fn messages(&self) -> u64 {
        self.batch as u64
    }

    fn begin(&mut self, slot: u32, due: i128, out: &mut Vec<u8>) {
        let queues = self.queues.len();
        let requests = &self.queues[self.next_queue % queues];
        let template = match &requests.plain {
            Some(plain) if !(self.next_queue / queues).is_multiple_of(self.one_in) => plain,
            _ => &requests.marked,
        };
        self.next_queue += 1;
        let millis = (due / 1_000_000) as u64;
        if self.born.0 != millis {
            self.born.0 = millis;
            digits(millis, &mut self.born.1);
        }
        let count = &mut self.count;
        let mut next_unique = || {
            let mut text = [0; UNIQUE_ID_PLACEHOLDER.len()];
            *count += 1;
            hex((millis % MONTH_MS) << 16 | *count & 0xffff, &mut text);
            text
        };
        if self.batch == 1 {
            let mut moment = [0; timestamp::TIMESTAMP_PLACEHOLDER.len()];
            timestamp::write(due, &mut moment);
            template.write(slot, &[&self.born.1, &next_unique(), &moment], out);
        } else {
            let ids: Vec<_> = (0..self.batch).map(|_| next_unique()).collect();
            let ids = ids.iter().map(|text| &text[..]);
            let texts: Vec<&[u8]> = [&self.born.1[..]].into_iter().chain(ids).collect();
            template.write(slot, &texts, out);
        }
    }

    fn answered(
        &mut self,
        slot: u32,
        answer: &ResponseFrame<'_>,
        _: Option<&mut RunCounters>,
        out: &mut Vec<u8>,
    ) -> JobStep {
        let messages = self.batch as u64;
        let done = JobStep::Done { messages, bytes: self.size * messages };
        // A send that was not flushed or copied in time lacks its promise, although it is stored.
        let is_success = answer.code == ResponseCode::Success as i32;
        let Some(commit) = &self.commit else {
            return if is_success { done } else { JobStep::Refused { messages } };
        };
        let committing = std::mem::take(&mut self.committing[slot as usize]);
        if !is_success {
            return JobStep::Refused { messages };
        }
        if committing {
            return done;
        }
        let id = answer.text("msgId").and_then(|id| parse_offset_id(id).ok());
        let offset = answer.number("queueOffset").and_then(|offset| u64::try_from(offset).ok());
        let (Some((_, physical)), Some(offset)) = (id, offset) else {
            return JobStep::Refused { messages };
        };
        let mut texts = [[0; OFFSET_PLACEHOLDERS[0].len()]; 2];
        digits(offset, &mut texts[0]);
        digits(physical.0, &mut texts[1]);
        commit.write(slot, &[&texts[0], &texts[1]], out);
        self.committing[slot as usize] = true;
        JobStep::Continue
    }
}
