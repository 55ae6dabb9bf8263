//! `skua message`. Reading joins no group and moves no offset.

mod resend;

use std::fmt::Write;
use std::ops::Range;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use skua_cluster::client::consumer::Consumer;
use skua_cluster::client::route::RoutedQueue;
use skua_cluster::failure::AdminError;
use skua_cluster::message::{plain_body, printed, properties};
use skua_cluster::stored::{self, FoundMessages};
use skua_cluster::table::{counted, facts, joined, one_line, table};
use skua_cluster::time;
use skua_protocol::Millis;
use skua_protocol::names::dlq_topic;
use skua_protocol::properties::KEYS;
use skua_protocol::record::Message;

use super::arguments::QueuePosition;
use super::consume::{ReadArgs, read, until_ended};
use super::{CliContext, moment, produce};
use crate::text;

/// Characters of a body in a table.
const BODY_PREVIEW_CHARS: usize = 48;

#[derive(Debug, Subcommand)]
pub enum MessageCommand {
    /// Send one message
    Send(produce::SendArgs),
    /// Find messages by key, id, time or offset, or show the newest
    Find {
        #[command(flatten)]
        wanted: MessageQueryArgs,
        /// Show this many of the newest matches
        #[arg(short, long, value_name = "COUNT", default_value_t = 20)]
        limit: u32,
        /// Show all properties and the whole body [default with --id or --offset]
        #[arg(long)]
        full: bool,
    },
    /// Show the newest messages of a topic, and then new ones as they arrive
    Tail(TailArgs),
    /// Send copies of messages to their topic or to one group, and dead letters to their group
    #[command(group = ArgGroup::new("chosen").required(true).multiple(true)
        .args(["id", "key", "since", "until", "offset", "dead_letters"]))]
    Resend(resend::ResendArgs),
}

#[derive(Debug, Args)]
pub struct MessageQueryArgs {
    /// The name of the topic
    #[arg(required_unless_present_any = ["dead_letters", "topic_option"])]
    topic: Option<String>,
    /// The other way to name the topic
    #[arg(short = 't', long = "topic", value_name = "TOPIC", hide = true)]
    #[arg(conflicts_with_all = ["topic", "dead_letters"])]
    topic_option: Option<String>,
    /// Look in the dead letters of this group instead of a topic
    #[arg(long, value_name = "GROUP", conflicts_with = "topic")]
    dead_letters: Option<String>,
    /// Only messages with this key
    #[arg(short, long, conflicts_with = "offset")]
    key: Option<String>,
    /// Only the message with this id (unique id or offset id)
    #[arg(long, conflicts_with_all = ["key", "offset"])]
    id: Option<String>,
    /// Stored at this time or later: 15m (ago), 10:00 (today), 2026-01-31T10:00
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<Millis>,
    /// Stored before this time
    #[arg(long, value_name = "TIME", value_parser = moment)]
    until: Option<Millis>,
    #[command(flatten)]
    position: QueuePosition,
}

#[derive(Debug, Args)]
pub struct TailArgs {
    #[command(flatten)]
    reading: ReadArgs,
    /// Start with this many stored messages
    #[arg(short, long, value_name = "COUNT", default_value_t = 10)]
    last: u32,
}

pub(super) async fn run(tool: &CliContext, what: &MessageCommand) -> Result<(), AdminError> {
    match what {
        MessageCommand::Find { wanted, limit, full } => {
            let (found, more) = wanted.find(tool, *limit).await?;
            let is_full = *full || wanted.id.is_some() || wanted.position.offset.is_some();
            let text = if found.is_empty() {
                "No message matches.\n".to_owned()
            } else if is_full {
                found.iter().map(details).collect::<Vec<_>>().join("\n")
            } else {
                list(&found)
            };
            let values = found.iter().map(|(broker, message)| value(broker, message));
            tool.print(&Value::from_iter(values), &text);
            more.inspect(|more| eprintln!("These are only the newest, because {more}."));
            Ok(())
        }
        MessageCommand::Send(args) => produce::send(tool, args).await,
        MessageCommand::Tail(args) => tail(tool, args).await,
        MessageCommand::Resend(args) => resend::run(tool, args).await,
    }
}

impl MessageQueryArgs {
    fn topic(&self) -> String {
        let named = self.topic.clone().or(self.topic_option.clone());
        self.dead_letters.as_deref().map(dlq_topic).or(named).unwrap_or_default()
    }

    fn is_filtered(&self) -> bool {
        self.key.is_some()
            || self.id.is_some()
            || self.since.or(self.until).is_some()
            || self.position.is_given()
    }

    /// The newest `limit` matches in the order of time, and the reason if these may not be all.
    async fn find(
        &self,
        tool: &CliContext,
        limit: u32,
    ) -> Result<(FoundMessages, Option<String>), AdminError> {
        let (cluster, topic) = (&tool.cluster, &self.topic());
        match (tool.route(topic).await, &self.dead_letters) {
            // The first dead letter creates the topic.
            (Err(AdminError::Other(_)), Some(group)) => {
                tool.group_config(&tool.brokers().await?, group).await?;
                return Ok(Default::default());
            }
            (route, _) => drop(route?),
        }
        let times = self.since.map_or(0, |at| at.0)..self.until.map_or(i64::MAX, |at| at.0);
        let mut more = None;
        let mut found = match (&self.id, &self.key) {
            (Some(id), _) => stored::by_id(cluster, topic, id).await?,
            (_, Some(key)) => {
                let found = stored::indexed(cluster, topic, key, false, times.clone()).await?;
                if found
                    .chunk_by(|a, b| a.0 == b.0)
                    .any(|of| of.len() >= stored::KEY_QUERY_RESULTS_MAX)
                {
                    more = Some(format!(
                        "a broker finds at most {} messages for a key: use --since and --until",
                        stored::KEY_QUERY_RESULTS_MAX
                    ));
                }
                found
            }
            _ => {
                let consumer = Consumer::new(cluster, topic, "*");
                let queues = self.position.choose(topic, tool.readable(topic).await?)?;
                match self.position.offset {
                    Some(offset) => stored::at_each(cluster, topic, &queues, offset).await?,
                    None => newest(&consumer, &queues, &times, limit.saturating_add(1)).await?.0,
                }
            }
        };
        found.retain(|(broker, it)| {
            times.contains(&it.store_timestamp.0) && self.position.has(broker, it.queue_id)
        });
        if found.len() > limit as usize {
            more = Some(format!("more than {limit} messages match: raise --limit"));
        }
        keep_newest(&mut found, limit);
        Ok((found, more))
    }
}

fn keep_newest(found: &mut FoundMessages, count: u32) {
    found.sort_by_key(|(_, message)| (message.store_timestamp, message.physical_offset));
    found.drain(..found.len().saturating_sub(count as usize));
}

/// The last `count` messages within `times`, and the offset after them in each queue.
async fn newest(
    consumer: &Consumer<'_>,
    queues: &[RoutedQueue],
    times: &Range<i64>,
    count: u32,
) -> Result<(FoundMessages, Vec<i64>), AdminError> {
    let (mut found, mut ends) = (Vec::new(), Vec::new());
    for queue in queues {
        let end = match times.end {
            i64::MAX => consumer.max_offset(queue).await?,
            until => consumer.offset_at(queue, Millis(until)).await?,
        };
        let first = consumer.offset_at(queue, Millis(times.start)).await?;
        let read = stored::read(consumer, queue, first.max(end - i64::from(count))..end).await?;
        found.extend(read.into_iter().map(|message| (queue.broker_name.clone(), message)));
        keep_newest(&mut found, count);
        ends.push(end);
    }
    Ok((found, ends))
}

/// A body that cannot be decompressed is shown as it is.
fn body(message: &Message) -> bytes::Bytes {
    plain_body(message).unwrap_or_else(|_| message.body.clone())
}

pub(super) fn value(broker: &str, message: &Message) -> Value {
    json!(printed(message, broker, &body(message)))
}

fn id(message: &Message) -> String {
    message.unique_id().map_or_else(|| message.offset_id(), str::to_owned)
}

/// At most `len` characters of a body.
fn preview(message: &Message, len: usize) -> String {
    let body = body(message);
    match std::str::from_utf8(&body).map(|all| text::front(all, len)) {
        Ok(front) if front.len() < body.len() => format!("{front}…"),
        Ok(all) => all.to_owned(),
        Err(_) => format!("({}, binary)", counted(body.len() as i64, "byte")),
    }
}

pub(super) fn list(found: &[(String, Message)]) -> String {
    let rows = found.iter().map(|(_, of)| {
        let (tag, keys) = (joined(of.tags()), joined(of.property(KEYS)));
        [time::with_millis(of.store_timestamp), id(of), tag, keys, preview(of, BODY_PREVIEW_CHARS)]
    });
    table(["STORED", "ID", "TAG", "KEYS", "BODY"], rows)
}

fn details((broker, of): &(String, Message)) -> String {
    let mut text = facts([
        ("Id", id(of)),
        ("Offset id", of.offset_id()),
        (
            "Place",
            format!("{} on {broker}, queue {}, offset {}", of.topic, of.queue_id, of.queue_offset),
        ),
        ("Sent", format!("{} from {}", time::with_millis(of.born_timestamp), of.born_host)),
        ("Stored", time::with_millis(of.store_timestamp)),
        ("Retries", of.reconsume_times.to_string()),
    ]);
    text += &facts(properties(of).iter().map(|(name, value)| (&**name, value.clone())));
    text.push('\n');
    let body = body(of);
    match std::str::from_utf8(&body) {
        Ok(body) => text.extend(body.lines().map(|line| one_line(line) + "\n")),
        Err(_) => {
            for (line, bytes) in body.chunks(16).enumerate() {
                let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
                let _ = writeln!(text, "{:08x} {hex}", line * 16);
            }
        }
    }
    text
}

async fn tail(tool: &CliContext, TailArgs { reading, last }: &TailArgs) -> Result<(), AdminError> {
    let show = |broker: &str, of: &Message| {
        let at = time::with_millis(of.store_timestamp);
        let location = format!("{broker}:{}@{}", of.queue_id, of.queue_offset);
        let [tag, keys] = [of.tags(), of.property(KEYS)].map(|text| text.unwrap_or("-"));
        let line = format!("{at}  {location}  {tag}  {keys}  {}", preview(of, usize::MAX));
        tool.print(&value(broker, of), &(one_line(&line) + "\n"));
    };
    until_ended(async {
        let topic = reading.topic.alone()?;
        let queues = tool.readable(topic).await?;
        let consumer = Consumer::new(&tool.cluster, topic, &reading.tag);
        let (found, ends) = newest(&consumer, &queues, &stored::FULL_TIME_RANGE, *last).await?;
        found.iter().for_each(|(broker, message)| show(broker, message));
        read(&consumer, queues.iter().zip(ends), true, reading.max, async |queue, messages, _| {
            messages.iter().for_each(|message| show(&queue.broker_name, message));
            Ok(())
        })
        .await
    })
    .await
}
