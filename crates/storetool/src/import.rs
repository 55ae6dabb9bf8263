//! `skua store import`: stores exported messages again. Queue ids, properties, bodies and birth
//! times stay the same. Queue offsets and store times are new.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use skua_protocol::record::{FLAG_TRANSACTION_MASK, NewRecord};
use skua_protocol::{Millis, QueueId};
use skua_store::{RealDisk, Store, has_noted_loss};

use crate::export::{ExportHeader, FORMAT_VERSION};
use crate::message_line::MessageLine;
use crate::{CommandOutcome, StoreLocation, StoreLocator, StoreToolError, topics};

#[derive(Debug, clap::Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    location: StoreLocation,
    /// The exported file, or `-` for standard input.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    file: PathBuf,
    /// The topic to store the messages in, if it is not the topic in the file.
    #[arg(short, long)]
    topic: Option<String>,
}

pub(crate) fn run(
    args: &ImportArgs,
    locate: StoreLocator<'_>,
    out: &mut dyn Write,
) -> Result<CommandOutcome, StoreToolError> {
    let named = |why: String| StoreToolError::Usage(format!("{}: {why}", args.file.display()));
    let mut input: Box<dyn BufRead> = if args.file.as_os_str() == "-" {
        Box::new(std::io::stdin().lock())
    } else {
        let file = File::open(&args.file).map_err(|why| named(why.to_string()))?;
        Box::new(BufReader::new(file))
    };
    let mut text = String::new();
    input.read_line(&mut text)?;
    let head: ExportHeader = serde_json::from_str(&text)
        .map_err(|why| named(format!("line 1 is not the header of an export: {why}")))?;
    if head.skua_export != "topic" || head.version != FORMAT_VERSION {
        let found = format!("{} of version {}", head.skua_export, head.version);
        return Err(named(format!(
            "line 1 describes a {found}, but only a topic of version {FORMAT_VERSION} can be imported"
        )));
    }
    let topic = args.topic.clone().unwrap_or(head.topic);

    let options = locate(&args.location).map_err(StoreToolError::Usage)?;
    // The broker will take its tables from the files, so these must be current.
    if options.root.join("abort").exists() || has_noted_loss(&RealDisk, &options.root) {
        return Err(StoreToolError::Usage(format!(
            "{} is in use, or has crashed or was repaired; stop the broker in order, after a start if needed",
            options.root.display()
        )));
    }
    let store = Store::open(options, Arc::new(RealDisk), now())?;
    if head.topic_config.as_ref().is_some_and(topics::has_batch_queues) {
        store.set_batch_topic(&topic);
    }
    let imported = import(&store, &topic, &mut *input, &named);
    // Messages that are already stored stay, even if a later one fails.
    let closed = store.config_files();
    let result = imported.and_then(|(count, queues)| {
        let added = topics::add(&closed, &topic, head.topic_config.as_ref(), queues)?;
        if added {
            closed.write(skua_store::USE_FILES_MARKER, b"")?;
        }
        Ok((count, added))
    });
    store.close()?;
    let (count, added) = result?;
    writeln!(out, "{count} messages imported into {topic}")?;
    if added {
        writeln!(out, "{topic} added to config/{}", topics::TOPICS_FILE)?;
    }
    Ok(CommandOutcome::Good)
}

/// Stores the messages. Returns their number, and the number of queues that the topic needs.
fn import(
    store: &Store,
    topic: &str,
    input: &mut dyn BufRead,
    named: &dyn Fn(String) -> StoreToolError,
) -> Result<(u64, u32), StoreToolError> {
    let (mut count, mut queues) = (0, 0);
    let mut text = String::new();
    for number in 2_u64.. {
        text.clear();
        if input.read_line(&mut text)? == 0 {
            break;
        }
        if text.trim().is_empty() {
            continue;
        }
        let wrong = |why: String| named(format!("line {number}: {why}"));
        let line: MessageLine =
            serde_json::from_str(&text).map_err(|why| wrong(why.to_string()))?;
        let properties = line.encoded_properties().map_err(&wrong)?;
        let body = line.body_bytes().map_err(&wrong)?;
        let record = NewRecord {
            topic,
            queue_id: QueueId(line.queue_id),
            flag: line.flag,
            // The half message of a committed message is not imported, so the message becomes an
            // ordinary one.
            sys_flag: line.sys_flag & !FLAG_TRANSACTION_MASK,
            born_timestamp: Millis(line.born_time),
            born_host: line.born_host,
            store_host: line.store_host,
            reconsume_times: line.reconsume_times,
            prepared_transaction_offset: 0,
            body: &body,
            properties: &properties,
        };
        store.append(&record, now()).map_err(|why| wrong(why.to_string()))?;
        queues = queues.max(line.queue_id.saturating_add(1));
        count += 1;
        if count % 1024 == 0 {
            while store.dispatch() > 0 {}
        }
    }
    Ok((count, queues))
}

pub(crate) fn now() -> Millis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
