//! `skua message`. Reading joins no group and moves no offset.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use skua_protocol::Millis;
use skua_protocol::names::{DLQ_PREFIX, dlq_topic, is_of_group};
use skua_protocol::properties::KEYS;
use skua_protocol::record::Message;

use super::survey::addr;
use super::table::{counted, facts, joined, one_line, table};
use super::{Consent, Needs, Tool, moment, plain};
use crate::client::consumer::Consumer;
use crate::client::producer::{Producer, SendStatus};
use crate::client::route::{self, Queue};
use crate::consume::{self, printed};
use crate::failure::Failure;
use crate::message::{plain_body, properties};
use crate::stored::{self, Found, PRODUCER_GROUP};
use crate::{text, time};

/// Characters of a body in a table.
const PREVIEW: usize = 48;

#[derive(Debug, Subcommand)]
pub enum What {
    /// Find messages by key, id or time, or show the newest
    Find {
        #[command(flatten)]
        wanted: Wanted,
        /// Show this many of the newest matches
        #[arg(short, long, value_name = "COUNT", default_value_t = 20)]
        limit: u32,
        /// Show all properties and the whole body [default with --id]
        #[arg(long)]
        full: bool,
    },
    /// Show the newest messages of a topic, and then new ones as they arrive
    Tail(Tail),
    /// Send copies of messages to their topic or to one group, and dead letters to their group
    #[command(group = ArgGroup::new("chosen").required(true).multiple(true)
        .args(["id", "key", "since", "until", "dead_letters"]))]
    Resend(Resend),
}

#[derive(Debug, Args)]
pub struct Wanted {
    /// The name of the topic
    #[arg(required_unless_present = "dead_letters")]
    topic: Option<String>,
    /// Look in the dead letters of this group instead of a topic
    #[arg(long, value_name = "GROUP", conflicts_with = "topic")]
    dead_letters: Option<String>,
    /// Only messages with this key
    #[arg(short, long)]
    key: Option<String>,
    /// Only the message with this id (unique id or offset id)
    #[arg(long, conflicts_with = "key")]
    id: Option<String>,
    /// Stored at this time or later: 15m (ago), 10:00 (today), 2026-01-31T10:00
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<Millis>,
    /// Stored before this time
    #[arg(long, value_name = "TIME", value_parser = moment)]
    until: Option<Millis>,
}

#[derive(Debug, Args)]
pub struct Tail {
    /// The name of the topic
    topic: String,
    /// Start with this many stored messages
    #[arg(short, long, value_name = "COUNT", default_value_t = 10)]
    last: u32,
    /// Only messages with one of these tags, `a || b`
    #[arg(long, default_value = "*")]
    tag: String,
    /// End after this many new messages
    #[arg(short, long, value_name = "COUNT")]
    max: Option<u64>,
}

#[derive(Debug, Args)]
pub struct Resend {
    #[command(flatten)]
    wanted: Wanted,
    /// Only this consumer group gets the copies
    #[arg(short, long)]
    group: Option<String>,
    /// Send nothing if more messages match
    #[arg(short, long, value_name = "COUNT", default_value_t = 1000)]
    limit: u32,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn run(tool: &Tool, what: &What) -> Result<(), Failure> {
    match what {
        What::Find { wanted, limit, full } => {
            let (found, more) = wanted.find(tool, *limit).await?;
            let text = match *full || wanted.id.is_some() {
                _ if tool.json => String::new(),
                _ if found.is_empty() => "No message matches.\n".to_owned(),
                true => found.iter().map(details).collect::<Vec<_>>().join("\n"),
                false => list(&found),
            };
            let values = found.iter().map(|(broker, message)| value(broker, message));
            tool.print(&Value::from_iter(values), &text);
            more.inspect(|more| eprintln!("These are only the newest, because {more}."));
            Ok(())
        }
        What::Tail(args) => tokio::select! {
            done = tail(tool, args) => done,
            _ = tokio::signal::ctrl_c() => Ok(()),
        },
        What::Resend(args) => resend(tool, args).await,
    }
}

impl Wanted {
    fn topic(&self) -> String {
        self.dead_letters.as_deref().map(dlq_topic).or(self.topic.clone()).unwrap_or_default()
    }

    /// The newest `limit` matches in the order of time, and the reason if these may not be all.
    async fn find(&self, tool: &Tool, limit: u32) -> Result<(Found, Option<String>), Failure> {
        let (cluster, topic) = (&tool.cluster, &self.topic());
        let route = match (tool.route(topic).await, &self.dead_letters) {
            // The first dead letter creates the topic.
            (Err(Failure::Other(_)), Some(group)) => {
                tool.group_config(&tool.brokers().await?, group).await?;
                return Ok(Default::default());
            }
            (route, _) => route?,
        };
        let times = self.since.map_or(0, |at| at.0)..self.until.map_or(i64::MAX, |at| at.0);
        let mut more = None;
        let mut found = match (&self.id, &self.key) {
            (Some(id), _) => stored::by_id(cluster, topic, id).await?,
            (_, Some(key)) => {
                let found = stored::indexed(cluster, topic, key, false, times.clone()).await?;
                if found.chunk_by(|a, b| a.0 == b.0).any(|of| of.len() >= stored::BY_KEY_MAX) {
                    more = Some(format!(
                        "a broker finds at most {} messages for a key: use --since and --until",
                        stored::BY_KEY_MAX
                    ));
                }
                found
            }
            _ => {
                let consumer = Consumer::new(cluster, topic, "*");
                let queues = readable(topic, route::readable(&route))?;
                newest(&consumer, &queues, &times, limit.saturating_add(1)).await?.0
            }
        };
        found.retain(|(_, message)| times.contains(&message.store_timestamp.0));
        if found.len() > limit as usize {
            more = Some(format!("more than {limit} messages match: raise --limit"));
        }
        keep_newest(&mut found, limit);
        Ok((found, more))
    }
}

fn readable(topic: &str, queues: Vec<Queue>) -> Result<Vec<Queue>, Failure> {
    if queues.is_empty() {
        Err(Failure::other(format!("topic {topic} has no queue that can be read")))
    } else {
        Ok(queues)
    }
}

fn keep_newest(found: &mut Found, count: u32) {
    found.sort_by_key(|(_, message)| (message.store_timestamp, message.physical_offset));
    found.drain(..found.len().saturating_sub(count as usize));
}

/// The last `count` messages within `times`, and the offset after them in each queue.
async fn newest(
    consumer: &Consumer<'_>,
    queues: &[Queue],
    times: &Range<i64>,
    count: u32,
) -> Result<(Found, Vec<i64>), Failure> {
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

fn value(broker: &str, message: &Message) -> Value {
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

fn list(found: &[(String, Message)]) -> String {
    let rows = found.iter().map(|(_, of)| {
        let (tag, keys) = (joined(of.tags()), joined(of.property(KEYS)));
        [time::with_millis(of.store_timestamp), id(of), tag, keys, preview(of, PREVIEW)]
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

async fn tail(tool: &Tool, args: &Tail) -> Result<(), Failure> {
    let queues = readable(&args.topic, route::readable(&tool.route(&args.topic).await?))?;
    let consumer = Consumer::new(&tool.cluster, &args.topic, &args.tag);
    let show = |broker: &str, of: &Message| {
        let at = time::with_millis(of.store_timestamp);
        let place = format!("{broker}:{}@{}", of.queue_id, of.queue_offset);
        let [tag, keys] = [of.tags(), of.property(KEYS)].map(|text| text.unwrap_or("-"));
        let line = format!("{at}  {place}  {tag}  {keys}  {}", preview(of, usize::MAX));
        tool.print(&value(broker, of), &(one_line(&line) + "\n"));
    };
    let (found, ends) = newest(&consumer, &queues, &stored::ANY_TIME, args.last).await?;
    found.iter().for_each(|(broker, message)| show(broker, message));
    consume::read(&consumer, queues.iter().zip(ends), true, args.max, |queue, messages| {
        messages.iter().for_each(|message| show(&queue.broker_name, message));
        Ok(())
    })
    .await
}

async fn resend(tool: &Tool, args: &Resend) -> Result<(), Failure> {
    let (cluster, topic) = (&tool.cluster, args.wanted.topic());
    let group = args.group.as_deref().or(topic.strip_prefix(DLQ_PREFIX));
    let brokers = tool.brokers().await?;
    if let Some(group) = group {
        tool.group_config(&brokers, group).await?;
    }
    let (found, more) = args.wanted.find(tool, args.limit).await?;
    if let Some(why) = more.or(found.is_empty().then(|| "no message matches".to_owned())) {
        return Err(Failure::other(format!("nothing was sent, because {why}")));
    }
    // Prepare all copies first, so that a bad one stops the command before any is sent.
    let (mut producers, mut copies) = (BTreeMap::new(), Vec::new());
    for (broker, message) in &found {
        let first = if is_of_group(&topic) { stored::first_topic(message)? } else { &topic };
        let mut copy = stored::copy(message)?;
        copy.properties
            .extend(group.into_iter().flat_map(|of| stored::retry_properties(of, first)));
        copies.push((copy, first));
        if producers.contains_key(first) {
            continue;
        }
        let at = brokers.iter().find(|of| of.broker_name == *broker).map_or("", addr);
        let to = match group {
            Some(group) => stored::retries(cluster, at, group, first).await?,
            None => topic.clone(),
        };
        producers.insert(first, Producer::new(cluster, &to, PRODUCER_GROUP).await?);
    }
    let count = counted(found.len() as i64, "message");
    let to = group.map_or(format!("all groups of {topic}"), |group| format!("group {group}"));
    let sample = list(&found[..found.len().min(10)]);
    let effect = format!("{sample}{count} will be sent again to {to}. The originals stay.\n");
    let goes = args.consent.ask(tool, &effect, Needs::Yes)?;
    let mut sent = Vec::new();
    for ((broker, message), (copy, first)) in found.iter().zip(&copies).filter(|_| goes) {
        // The same queue keeps the order of a key.
        let mut queues = producers[first].queues().iter();
        let queue = queues.find(|at| at.broker_name == *broker && at.id == message.queue_id);
        let done = producers[first].send(copy, queue).await.map_err(|failure| {
            let (sent, at, cause) = (sent.len(), message.store_timestamp, plain(&failure));
            Failure::other(format!("sent {sent} of {count}; go on with --since @{at}: {cause}"))
        })?;
        if done.status != SendStatus::Ok {
            eprintln!(
                "The copy of {} is stored with {}.",
                one_line(&id(message)),
                done.status.name()
            );
        }
        sent.push(json!({"id": id(message), "newId": done.unique_ids.first()}));
    }
    let plan = json!({"topic": topic, "group": group, "messages": found.len(), "sent": sent});
    tool.print_change(plan, goes, &format!("Sent {count} to {to}."));
    Ok(())
}
