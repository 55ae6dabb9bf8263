//! `skua store export`: writes a topic's messages as JSON lines. The first line describes the file.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::message_line::MessageLine;
use crate::select::{MessageSelection, SelectedMessage};
use crate::{CommandOutcome, StoreLocation, StoreLocator, StoreToolError, open, topics};

/// The version of the file format.
pub(crate) const FORMAT_VERSION: u32 = 1;

#[derive(Debug, clap::Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    location: StoreLocation,
    /// The topic.
    #[arg(short, long)]
    topic: String,
    /// The file to write, or `-` for standard output.
    #[arg(short = 'f', long = "file", value_name = "FILE", default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    selection: MessageSelection,
}

/// The first line of an exported file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExportHeader {
    /// Always `topic`.
    pub skua_export: String,
    pub version: u32,
    pub topic: String,
    /// The topic's entry in `topics.json`.
    #[serde(default)]
    pub topic_config: Option<Value>,
}

pub(crate) fn run(
    args: &ExportArgs,
    locate: StoreLocator<'_>,
    out: &mut dyn Write,
) -> Result<CommandOutcome, StoreToolError> {
    let directory = open(&args.location, locate)?;
    let table = directory.table(topics::TOPICS_FILE)?.unwrap_or_default();
    let head = ExportHeader {
        skua_export: "topic".to_owned(),
        version: FORMAT_VERSION,
        topic: args.topic.clone(),
        topic_config: topics::entry(&table, &args.topic),
    };
    // The topic is checked first, so that a wrong topic leaves no file.
    directory.queues_of(&args.topic)?;
    let to_stdout = args.file.as_os_str() == "-";
    let mut file;
    let into: &mut dyn Write = if to_stdout {
        out
    } else {
        let made = File::create_new(&args.file);
        let named =
            |why| StoreToolError::Usage(format!("cannot create {}: {why}", args.file.display()));
        file = BufWriter::new(made.map_err(named)?);
        &mut file
    };
    let (mut count, mut damage) = (0_u64, 0_u64);
    line(into, &head)?;
    args.selection.walk(&directory, Some(&args.topic), &mut |shown| {
        match shown {
            SelectedMessage::Message(record) => {
                line(into, &MessageLine::of(record))?;
                count += 1;
            }
            SelectedMessage::Damage { offset, reason } => {
                damage += 1;
                eprintln!("skua store: no message at physical offset {offset}: {reason}");
            }
        }
        Ok(())
    })?;
    into.flush()?;
    eprintln!("{count} messages of {} exported", args.topic);
    Ok(if damage == 0 { CommandOutcome::Good } else { CommandOutcome::Damage })
}

fn line<T: Serialize>(out: &mut dyn Write, value: &T) -> std::io::Result<()> {
    serde_json::to_writer(&mut *out, value).map_err(std::io::Error::from)?;
    writeln!(out)
}
