//! `skua store dump`: prints messages for people or as JSON lines.

use std::io::Write;

use bytes::Bytes;
use skua_protocol::record::{Message, Record};

use crate::format::moment;
use crate::message_line::MessageLine;
use crate::select::{MessageSelection, SelectedMessage};
use crate::{CommandOutcome, StoreLocation, StoreLocator, StoreToolError, open};

/// The number of characters of a body that are printed.
const BODY_PREVIEW_CHARS: usize = 120;
/// The longest body, in bytes, that is decompressed.
const BODY_LEN_MAX: usize = 4 << 20;

#[derive(Debug, clap::Args)]
pub(crate) struct DumpArgs {
    #[command(flatten)]
    location: StoreLocation,
    /// The topic. Its messages are printed in the order in which they were stored. Without this
    /// option, all messages of the log are printed, including half messages.
    #[arg(short, long)]
    topic: Option<String>,
    #[command(flatten)]
    selection: MessageSelection,
    /// Print one JSON object per message, with the whole body and all properties.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(
    args: &DumpArgs,
    locate: StoreLocator<'_>,
    out: &mut dyn Write,
) -> Result<CommandOutcome, StoreToolError> {
    let directory = open(&args.location, locate)?;
    let mut outcome = CommandOutcome::Good;
    args.selection.walk(&directory, args.topic.as_deref(), &mut |shown| {
        match shown {
            SelectedMessage::Message(record) if args.json => {
                serde_json::to_writer(&mut *out, &MessageLine::of(record))
                    .map_err(std::io::Error::from)?;
                writeln!(out)?;
            }
            SelectedMessage::Message(record) => print(record, out)?,
            SelectedMessage::Damage { offset, reason } => {
                outcome = CommandOutcome::Damage;
                eprintln!("skua store: no message at physical offset {offset}: {reason}");
            }
        }
        Ok(())
    })?;
    Ok(outcome)
}

fn print(record: &Record<'_>, out: &mut dyn Write) -> std::io::Result<()> {
    let offset = record.queue_offset();
    let messages = messages(record);
    // A record of a batch queue can hold several messages.
    let offsets = match messages.len() as i64 {
        0 | 1 => format!("offset {offset}"),
        count => format!("offsets {offset} to {}", offset + count - 1),
    };
    writeln!(
        out,
        "{}  queue {}  {offsets}  physical offset {}  {} bytes  stored {}",
        record.topic(),
        record.queue_id(),
        record.physical_offset(),
        record.size(),
        moment(record.store_timestamp().0)
    )?;
    write!(out, "   ")?;
    for (name, value) in record.properties().iter() {
        write!(out, " {name}={value}")?;
    }
    writeln!(out)?;
    if messages.is_empty() {
        return writeln!(out, "    {}", body(record.body()));
    }
    for message in &messages {
        let plain = message.plain_body(BODY_LEN_MAX);
        let text = body(plain.as_deref().unwrap_or(&message.body));
        if messages.len() == 1 {
            return writeln!(out, "    {text}");
        }
        write!(out, "    {}:", message.queue_offset)?;
        for (name, value) in message.properties().iter() {
            write!(out, " {name}={value}")?;
        }
        writeln!(out, "\n        {text}")?;
    }
    Ok(())
}

/// The messages that a consumer would get from the record; none if the record cannot be decoded.
fn messages(record: &Record<'_>) -> Vec<Message> {
    Message::decode_all(&Bytes::copy_from_slice(record.bytes())).unwrap_or_default()
}

/// The start of the body as text, or as bytes if it is not text.
fn body(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => {
            let mut chars = text.chars();
            let start: String = chars.by_ref().take(BODY_PREVIEW_CHARS).collect();
            let start = start.escape_debug();
            if chars.next().is_some() { format!("{start}…") } else { start.to_string() }
        }
        Err(_) => {
            let start: Vec<_> = bytes.iter().take(32).map(|byte| format!("{byte:02x}")).collect();
            format!("{} bytes: {}", bytes.len(), start.join(" "))
        }
    }
}
