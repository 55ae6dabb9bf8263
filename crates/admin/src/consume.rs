//! `skua consume`: prints the messages of a topic, and with `--follow` new ones as they arrive.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use skua_protocol::record::Message;

use crate::client::consumer::{Consumer, From, PullStatus, Pulled, TOOLS_GROUP};
use crate::client::route::{self, Queue};
use crate::client::{CALL_TIMEOUT, Cluster, split_addresses};
use crate::failure::Failure;
use crate::message::{MessageFields, plain_body};
use crate::time;

/// The longest time that a broker waits for a new message before it answers. Java's push consumers
/// use the same time.
const HOLD: Duration = Duration::from_secs(15);

/// Print the messages of a topic.
#[derive(Debug, Parser)]
pub struct Args {
    /// Name servers, `host:port` separated by `;`.
    #[arg(short = 'n', long, env = "NAMESRV_ADDR", default_value = "127.0.0.1:9876")]
    namesrv: String,
    /// The topic to read.
    #[arg(short, long)]
    topic: String,
    /// Read with the rights of this consumer group. Its offsets do not change.
    #[arg(short, long, default_value = TOOLS_GROUP)]
    group: String,
    /// The position to start at in each queue: `beginning`, `end`, an offset, or a time such as
    /// `2026-01-31`, `2026-01-31T12:30:00` or `@` and milliseconds since 1970.
    #[arg(long, default_value = "beginning", value_parser = from)]
    from: From,
    /// Continue with new messages as they arrive.
    #[arg(short, long)]
    follow: bool,
    /// End after this many messages.
    #[arg(short, long)]
    max: Option<u64>,
    /// Only messages with one of these tags, `a || b`.
    #[arg(long, default_value = "*")]
    tag: String,
    /// `text`: the body and a line end; `json`: one object a line, with all fields.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
}

fn from(text: &str) -> Result<From, String> {
    match text {
        "beginning" => return Ok(From::Beginning),
        "end" => return Ok(From::End),
        _ => {}
    }
    if let Ok(offset) = text.parse::<u64>() {
        return i64::try_from(offset).map(From::Offset).map_err(|cause| cause.to_string());
    }
    // A plain number is an offset; with `@` it is a time.
    let number = text.parse::<i64>().is_ok();
    time::parse(text.strip_prefix('@').unwrap_or(text), time::now())
        .filter(|_| !number)
        .map(From::Time)
        .ok_or_else(|| "not beginning, end, an offset or a time".to_owned())
}

/// A message as JSON.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Printed<'a> {
    #[serde(flatten)]
    fields: MessageFields,
    broker: &'a str,
    message_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    unique_id: Option<&'a str>,
    flag: i32,
    sys_flag: i32,
    /// The body if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    /// The body in hex if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_hex: Option<String>,
}

/// Prints messages up to the end of the topic or to `--max`; with `--follow` until an interrupt.
pub fn run(args: &Args) -> ExitCode {
    let result = crate::block_on(async {
        let cluster = Cluster::new(split_addresses(&args.namesrv), CALL_TIMEOUT);
        let mut out = io::BufWriter::new(io::stdout().lock());
        let result = tokio::select! {
            result = read_all(args, &cluster, &mut out) => result,
            _ = tokio::signal::ctrl_c() => Ok(()),
        };
        out.flush().map_err(Failure::Output).and(result)
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // The reader has closed the pipe, as `head` does.
        Err(Failure::Output(cause)) if cause.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(failure) => crate::fail("consume", &failure.to_string(), failure.exit_status()),
    }
}

async fn read_all(args: &Args, cluster: &Cluster, out: &mut impl Write) -> Result<(), Failure> {
    let queues = route::readable(&cluster.route(&args.topic).await?);
    if queues.is_empty() {
        return Err(Failure::other(format!("topic {} has no queue that can be read", args.topic)));
    }
    let consumer = &Consumer::new(cluster, &args.topic, &args.tag).in_group(Some(&args.group));
    let mut starts = Vec::new();
    for queue in &queues {
        starts.push((queue, consumer.start(queue, args.from).await?));
    }
    read(consumer, starts, args.follow, args.max, |queue, messages| {
        messages.iter().try_for_each(|message| print(message, queue, args.format, out))?;
        out.flush()
    })
    .await
}

/// Gives at most `max` messages to `take`, from each queue's offset in `starts` on.
pub(crate) async fn read<'a>(
    consumer: &Consumer<'_>,
    starts: impl IntoIterator<Item = (&'a Queue, i64)>,
    follow: bool,
    max: Option<u64>,
    mut take: impl FnMut(&Queue, &[Message]) -> io::Result<()>,
) -> Result<(), Failure> {
    let hold = follow.then_some(HOLD);
    let mut left = max.unwrap_or(u64::MAX);
    // Every queue has one pull under way until its end is reached.
    let mut pulls: FuturesUnordered<_> =
        starts.into_iter().map(|(queue, offset)| pull(consumer, queue, offset, hold)).collect();
    while left > 0
        && let Some((queue, offset, pulled)) = pulls.next().await
    {
        let Pulled { status, next_offset, messages, .. } = pulled?;
        let count = left.min(messages.len() as u64);
        take(queue, &messages[..count as usize]).map_err(Failure::Output)?;
        left -= count;
        let at_end = status == PullStatus::NoNewMessage && next_offset <= offset;
        // An offset out of range: the broker answers the nearest valid one.
        let stuck = status == PullStatus::OffsetIllegal && next_offset == offset;
        if follow || !(at_end || stuck) {
            pulls.push(pull(consumer, queue, next_offset, hold));
        }
    }
    Ok(())
}

async fn pull<'a>(
    consumer: &Consumer<'_>,
    queue: &'a Queue,
    offset: i64,
    hold: Option<Duration>,
) -> (&'a Queue, i64, Result<Pulled, Failure>) {
    (queue, offset, consumer.pull_some(queue, offset, hold).await)
}

fn print(message: &Message, queue: &Queue, format: Format, out: &mut impl Write) -> io::Result<()> {
    let body = plain_body(message).map_err(|cause| {
        io::Error::other(format!(
            "message at {}:{} offset {}: {cause}",
            queue.broker_name, queue.id, message.queue_offset
        ))
    });
    if format == Format::Text {
        out.write_all(&body?)?;
        return out.write_all(b"\n");
    }
    // A body that cannot be decompressed is printed as it is; sysFlag says that it is compressed.
    let body = body.unwrap_or_else(|_| message.body.clone());
    serde_json::to_writer(&mut *out, &printed(message, &queue.broker_name, &body))?;
    out.write_all(b"\n")
}

/// Longest body that the console decompresses.
pub(crate) const SHOWN_MAX: usize = 1 << 20;

/// A message as `--format json` prints it, for the console.
pub fn to_json(message: &Message, broker: &str) -> serde_json::Value {
    // A page has many messages, and a few bytes can be a long body. Longer ones are shown as they are.
    let body = message.plain_body(SHOWN_MAX).unwrap_or_else(|_| message.body.clone());
    // Text and numbers always convert.
    serde_json::to_value(printed(message, broker, &body)).unwrap_or_default()
}

pub(crate) fn printed<'a>(message: &'a Message, broker: &'a str, body: &'a [u8]) -> Printed<'a> {
    let text = std::str::from_utf8(body).ok();
    Printed {
        fields: MessageFields::of(message),
        broker,
        message_id: message.offset_id(),
        unique_id: message.unique_id(),
        flag: message.flag,
        sys_flag: message.sys_flag,
        body: text,
        body_hex: text.is_none().then(|| body.iter().map(|byte| format!("{byte:02x}")).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skua_protocol::Millis;

    #[test]
    fn every_place_to_begin_is_understood() {
        assert_eq!(from("beginning"), Ok(From::Beginning));
        assert_eq!(from("end"), Ok(From::End));
        assert_eq!(from("12"), Ok(From::Offset(12)));
        assert_eq!(from("@1577836800000"), Ok(From::Time(Millis(1_577_836_800_000))));
        assert_eq!(from("2020-01-01T00:00:00Z"), Ok(From::Time(Millis(1_577_836_800_000))));
        assert!(from("-1").is_err());
        assert!(from("sometime").is_err());
    }
}
