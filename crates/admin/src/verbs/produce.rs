//! `skua produce` and `skua message send`. They differ only in where the bodies come from.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::json;
use skua_cluster::client::producer::{NewMessage, Producer, SendReceipt};
use skua_cluster::failure::AdminError;
use skua_cluster::table::{counted, span};
use skua_protocol::ResponseCode;
use skua_protocol::properties::{SHARDING_KEY, TIMER_DELAY_SEC};

use super::CliContext;
use super::arguments::{TopicName, duration};
use super::lookup::check_spelling;

/// Longest message in bytes. The broker's own limit is lower by default.
const LINE_LEN_MAX: usize = 16 * 1024 * 1024;
/// Maximum number of bytes of one batch. Brokers accept 4 MiB by default.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, clap::Args)]
pub(crate) struct MessageArgs {
    /// Keys by which `skua message find` finds the message, separated by blanks
    #[arg(short, long)]
    key: Option<String>,
    /// The tag, by which consumers filter
    #[arg(long)]
    tag: Option<String>,
    /// A property; can be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = property)]
    property: Vec<(String, String)>,
    /// Deliver this much later: 10s, 15m, 2h or 1d
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delay: Option<Duration>,
    /// Messages with the same key here go to the same queue, so they stay in order
    #[arg(long, value_name = "KEY", conflicts_with = "delay", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    message_group: Option<String>,
    /// Create a missing topic even if its name is almost that of another one
    #[arg(long)]
    create: bool,
    /// The producer group
    #[arg(short, long, value_name = "NAME", default_value = "skua_produce")]
    group: String,
}

#[derive(Debug, clap::Args)]
pub struct ProduceArgs {
    #[command(flatten)]
    topic: TopicName,
    /// The file; the standard input if it is `-` or missing
    #[arg(value_hint = clap::ValueHint::FilePath)]
    file: Option<String>,
    #[command(flatten)]
    sending: MessageArgs,
    /// Send the whole file as one message
    #[arg(short, long)]
    whole: bool,
    /// Send this many lines as one batch
    #[arg(short, long, value_name = "COUNT", default_value_t = 1, conflicts_with = "delay", value_parser = clap::value_parser!(u16).range(1..=1024))]
    batch: u16,
}

#[derive(Debug, clap::Args)]
pub struct SendArgs {
    #[command(flatten)]
    topic: TopicName,
    /// The body [default: all of the standard input]
    body: Option<String>,
    #[command(flatten)]
    sending: MessageArgs,
}

fn property(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.into(), value.into())).ok_or("not NAME=VALUE")
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct SendCounts {
    topic: String,
    /// The topic did not exist before the first message.
    created: bool,
    messages: i64,
    bytes: i64,
    /// Empty lines, because a message must have a body.
    skipped_empty: i64,
    seconds: f64,
}

struct MessageSender<'a> {
    producer: Producer<'a>,
    sending: &'a MessageArgs,
    is_new: bool,
    counts: SendCounts,
}

impl<'a> MessageSender<'a> {
    async fn new(
        tool: &'a CliContext,
        topic: &str,
        sending: &'a MessageArgs,
    ) -> Result<Self, AdminError> {
        let cluster = &tool.cluster;
        let is_new = match cluster.route(topic).await {
            Err(none) if none.is_code(ResponseCode::TopicNotExist) => true,
            route => route.map(|_| false)?,
        };
        if is_new && !sending.create {
            let known = cluster.topic_names().await.unwrap_or_default();
            check_spelling("topic", topic, &known, "Add --create to create it")?;
        }
        let missing = |option| {
            let advice = format!("`skua topic create {topic}{option}` creates it");
            AdminError::other(format!("topic {topic} does not exist. {advice}"))
        };
        // The queue of a message group depends on the queues of the topic.
        if is_new && sending.message_group.is_some() {
            return Err(missing(" --type fifo"));
        }
        let producer = match Producer::new(cluster, topic, &sending.group).await {
            Err(none) if none.is_code(ResponseCode::TopicNotExist) => return Err(missing("")),
            producer => producer?,
        };
        let counts = SendCounts { topic: topic.to_owned(), ..SendCounts::default() };
        Ok(Self { producer, sending, is_new, counts })
    }

    fn message(&self, body: Vec<u8>) -> Result<NewMessage, AdminError> {
        if body.is_empty() {
            return Err(AdminError::other("the message would be empty"));
        }
        if body.len() > LINE_LEN_MAX {
            return Err(AdminError::other(format!(
                "a message is longer than {LINE_LEN_MAX} bytes"
            )));
        }
        let MessageArgs { key, tag, property, delay, message_group, .. } = self.sending;
        let delay = delay.map(|delay| (TIMER_DELAY_SEC.to_owned(), delay.as_secs().to_string()));
        let group = message_group.clone().map(|group| (SHARDING_KEY.to_owned(), group));
        let properties = property.iter().cloned().chain(delay).chain(group).collect();
        Ok(NewMessage { body: body.into(), tag: tag.clone(), keys: key.clone(), properties })
    }

    /// Sends one message, or a batch.
    async fn send(&mut self, messages: &[NewMessage]) -> Result<SendReceipt, AdminError> {
        let queue = match &self.sending.message_group {
            Some(group) => Some(self.producer.queue_of(group).await?),
            None => None,
        };
        let sent = match messages {
            [single] => self.producer.send(single, queue).await?,
            several => self.producer.send_batch(several, queue).await?,
        };
        if std::mem::take(&mut self.is_new) {
            self.counts.created = true;
            eprintln!("Created topic {}, because it did not exist.", self.counts.topic);
        }
        let sent = sent.confirmed()?;
        self.counts.messages += messages.len() as i64;
        self.counts.bytes += messages.iter().map(|message| message.body.len() as i64).sum::<i64>();
        Ok(sent)
    }

    async fn send_whole(&mut self, input: &mut InputFile) -> Result<SendReceipt, AdminError> {
        let mut body = Vec::new();
        let read = (&mut input.reader).take(LINE_LEN_MAX as u64 + 1).read_to_end(&mut body);
        read.map_err(|cause| input.failed(cause))?;
        self.send(&[self.message(body)?]).await
    }

    async fn send_lines(
        &mut self,
        input: &mut InputFile,
        batch_max: usize,
    ) -> Result<(), AdminError> {
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        while let Some(line) = line(&mut input.reader).map_err(|cause| input.failed(cause))? {
            if line.is_empty() {
                self.counts.skipped_empty += 1;
                continue;
            }
            batch_bytes += line.len();
            batch.push(self.message(line)?);
            if batch.len() >= batch_max || batch_bytes > BATCH_BYTES_MAX {
                self.send(&std::mem::take(&mut batch)).await?;
                batch_bytes = 0;
            }
        }
        if batch.is_empty() { Ok(()) } else { self.send(&batch).await.map(drop) }
    }
}

struct InputFile {
    path: String,
    reader: Box<dyn BufRead>,
}

impl InputFile {
    fn open(path: Option<&str>) -> Result<Self, AdminError> {
        let path = path.unwrap_or("-").to_owned();
        if path == "-" {
            if io::stdin().is_terminal() {
                eprintln!("Type the text. Ctrl-D ends it.");
            }
            return Ok(Self { path, reader: Box::new(io::stdin().lock()) });
        }
        match File::open(&path) {
            Ok(file) => Ok(Self { path, reader: Box::new(BufReader::new(file)) }),
            Err(cause) => Err(AdminError::File { path, cause }),
        }
    }

    fn failed(&self, cause: io::Error) -> AdminError {
        AdminError::File { path: self.path.clone(), cause }
    }
}

/// The next line without its end; `None` at the end of the input.
fn line(input: &mut dyn BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let read = input.take(LINE_LEN_MAX as u64 + 1).read_until(b'\n', &mut line)?;
    if read == 0 {
        return Ok(None);
    }
    if line.last() == Some(&b'\n') {
        line.pop();
        if line.last() == Some(&b'\r') {
            line.pop();
        }
    }
    Ok(Some(line))
}

/// Sends all messages and prints their number, even after a failure.
pub(super) async fn run(tool: &CliContext, args: &ProduceArgs) -> Result<(), AdminError> {
    let (topic, file) = args.topic.and(args.file.as_deref())?;
    let (mut sender, start) =
        (MessageSender::new(tool, topic, &args.sending).await?, Instant::now());
    let input = &mut InputFile::open(file)?;
    let done = if args.whole {
        sender.send_whole(input).await.map(drop)
    } else {
        sender.send_lines(input, args.batch.into()).await
    };
    let counts = SendCounts { seconds: start.elapsed().as_secs_f64(), ..sender.counts };
    let (messages, bytes) = (counted(counts.messages, "message"), counted(counts.bytes, "byte"));
    let mut text = format!("Sent {messages} ({bytes}) to {topic} in {:.3} s.", counts.seconds);
    if counts.skipped_empty > 0 {
        text += &format!(" Skipped {}.", counted(counts.skipped_empty, "empty line"));
    }
    tool.print(&counts, &(text + "\n"));
    done
}

pub(super) async fn send(tool: &CliContext, args: &SendArgs) -> Result<(), AdminError> {
    let (topic, body) = args.topic.and(args.body.as_deref())?;
    let mut sender = MessageSender::new(tool, topic, &args.sending).await?;
    let SendReceipt { queue, queue_offset, unique_ids, .. } = match body {
        Some(body) => sender.send(&[sender.message(body.into())?]).await?,
        None => sender.send_whole(&mut InputFile::open(None)?).await?,
    };
    let (id, broker) = (unique_ids.concat(), &queue.broker_name);
    let mut value = json!({"topic": topic, "created": sender.counts.created, "uniqueId": id,
                           "broker": broker});
    // A delayed message gets its offset when it is due.
    let location = if let Some(delay) = args.sending.delay {
        format!(". It is due in {}", span(delay.as_millis() as i64))
    } else {
        (value["queueId"], value["queueOffset"]) = (queue.id.into(), queue_offset.into());
        format!(", queue {}, offset {queue_offset}", queue.id)
    };
    tool.print(&value, &format!("Sent message {id} to {topic} on {broker}{location}.\n"));
    Ok(())
}
