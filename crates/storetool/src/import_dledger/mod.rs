//! `skua store import-dledger`: makes an ordinary store from the directory of a broker that used
//! RocketMQ's DLedger.
//!
//! The source is read twice: first to check it and to measure its size, then to copy it. A mark in
//! the new directory prevents a broker from starting on an incomplete import. The same command
//! continues an interrupted import.

mod layout;
mod source;
mod target;

use std::io::Write;
use std::path::PathBuf;

use serde::Serialize;
use skua_store::inspect::DLedgerError;

use crate::{CommandOutcome, StoreLocation, StoreLocator, StoreToolError};
use source::{ImportError, ImportSource, SourceSummary};
use target::ImportTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct ImportDLedgerArgs {
    /// The new store, which must be empty or not exist.
    #[command(flatten)]
    location: StoreLocation,
    /// The root directory of the DLedger broker's store (its `storePathRootDir`). It is only read,
    /// and its broker must be stopped.
    #[arg(short = 'f', long = "from", value_name = "DIR")]
    from: PathBuf,
    /// The member (`dLegerSelfId`), if the root directory has the folders of several members.
    #[arg(long, value_name = "ID")]
    member: Option<String>,
    /// A folder with its data files, if they are not in the root directory
    /// (`storePathDLedgerCommitLog`). Can be given several times.
    #[arg(long, value_name = "DIR")]
    data: Vec<PathBuf>,
    /// A folder with its commit log from before DLedger, if that is not in the root directory
    /// (`storePathCommitLog`).
    #[arg(long, value_name = "DIR")]
    from_log: Vec<PathBuf>,
    /// Leave out entries after the last one that the member had recorded as committed. The member
    /// records this every few seconds, so after a kill you would lose acknowledged messages.
    #[arg(long)]
    committed_only: bool,
    /// Read and check everything, but write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ImportReport {
    member: String,
    /// The messages in DLedger's log, and those in the commit log from before it.
    messages: u64,
    plain_messages: u64,
    first_index: Option<u64>,
    last_index: Option<u64>,
    last_term: Option<i64>,
    committed_index: Option<u64>,
    /// The number of entries after the committed index, and how many of them are not imported.
    uncommitted: u64,
    left_out: u64,
    torn_bytes: u64,
    log_start: u64,
    log_end: u64,
    written: bool,
    /// True if this import continued an earlier one.
    resumed: bool,
    queues_continued: u64,
    topics_deleted: Vec<String>,
    /// Topics that have messages but are not in the table of topics.
    topics_unknown: Vec<String>,
    timer_units: u64,
    tables: u64,
}

impl ImportReport {
    fn of(source: &ImportSource, summary: &SourceSummary) -> Self {
        Self {
            member: source.dledger.id().to_owned(),
            messages: summary.messages,
            plain_messages: summary.plain_messages,
            first_index: summary.first,
            last_index: summary.last.map(|(index, _)| index),
            last_term: summary.last.map(|(_, term)| term),
            committed_index: source.dledger.committed(),
            uncommitted: summary.uncommitted,
            left_out: summary.left_out,
            torn_bytes: summary.torn,
            log_start: summary.start,
            log_end: summary.end,
            ..Self::default()
        }
    }

    fn print(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let Self { member, messages, plain_messages, uncommitted, left_out, .. } = self;
        let told = |number: Option<u64>| number.map_or("none".to_owned(), |n| n.to_string());
        writeln!(
            out,
            "member {member}: entries {} to {} (term {}), committed index {}: {messages} messages",
            told(self.first_index),
            told(self.last_index),
            self.last_term.unwrap_or_default(),
            told(self.committed_index),
        )?;
        if *plain_messages > 0 {
            writeln!(out, "{plain_messages} messages of the commit log from before DLedger")?;
        }
        if *uncommitted > 0 {
            let what = if *left_out > 0 { "left out" } else { "imported" };
            writeln!(out, "{uncommitted} entries after the committed index are {what}")?;
        }
        if self.torn_bytes > 0 {
            writeln!(out, "{} bytes at the end are an incomplete entry", self.torn_bytes)?;
        }
        if !self.written {
            return writeln!(out, "everything can be read; nothing was written");
        }
        let Self { log_start, log_end, queues_continued, timer_units, tables, .. } = self;
        writeln!(
            out,
            "commit log {log_start} to {log_end}, {tables} tables, {timer_units} timer units, \
             {queues_continued} queues without messages continue at their offsets"
        )?;
        for topic in &self.topics_deleted {
            writeln!(out, "topic {topic} was deleted before the import and has no queues")?;
        }
        for topic in &self.topics_unknown {
            writeln!(
                out,
                "topic {topic} has messages, but config/topics.json has no entry for it: create it \
                 again, or take config/ from the member that led last"
            )?;
        }
        Ok(())
    }
}

pub(crate) fn run(
    args: &ImportDLedgerArgs,
    locate: StoreLocator<'_>,
    out: &mut dyn Write,
) -> Result<CommandOutcome, StoreToolError> {
    match import(args, locate) {
        Ok(report) if args.json => {
            let text = serde_json::to_string(&report).map_err(std::io::Error::from)?;
            writeln!(out, "{text}")?;
            Ok(CommandOutcome::Good)
        }
        Ok(report) => {
            report.print(out)?;
            Ok(CommandOutcome::Good)
        }
        Err(ImportError::Source(DLedgerError::Damaged { path, position, reason })) => {
            if args.json {
                let path = path.to_string_lossy();
                let what = serde_json::json!({
                    "kind": "damage", "file": path, "position": position, "what": reason,
                });
                writeln!(out, "{what}")?;
            } else {
                writeln!(out, "damage: {} at byte {position}: {reason}", path.display())?;
                writeln!(
                    out,
                    "import another member's store, or a copy of this one that ends before the damage"
                )?;
            }
            Ok(CommandOutcome::Damage)
        }
        Err(ImportError::Source(DLedgerError::Disk(cause))) => Err(cause.into()),
        Err(ImportError::Source(cause)) => Err(StoreToolError::Usage(cause.to_string())),
        Err(ImportError::Other(failure)) => Err(failure),
    }
}

fn import(args: &ImportDLedgerArgs, locate: StoreLocator<'_>) -> Result<ImportReport, ImportError> {
    let options = locate(&args.location).map_err(StoreToolError::Usage)?;
    let source = ImportSource::open(args)?;
    let target = ImportTarget::examine(args, options, &source)?;
    let summary = source.summary(target.wanted_file_size())?;
    let mut report = ImportReport::of(&source, &summary);
    if args.dry_run {
        return Ok(report);
    }
    target.check_space(&source, &summary)?;
    target.fill(args, &source, &summary, &mut report)?;
    report.written = true;
    Ok(report)
}
