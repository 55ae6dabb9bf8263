//! `skua store repair`: shows damage in the commit log, and repairs it in the way that the operator
//! chooses.

use std::io::Write;
use std::ops::ControlFlow;
use std::sync::Arc;

use skua_protocol::TopicQueue;
use skua_store::inspect::{LogScanItem, StoreDirectory};
use skua_store::{CorruptionPolicy, Disk, OpenError, RealDisk, Store, check_start};

use crate::format::size;
use crate::import::now;
use crate::{CommandOutcome, StoreLocation, StoreLocator, StoreToolError, open};

#[derive(Debug, clap::Args)]
pub(crate) struct RepairArgs {
    #[command(flatten)]
    location: StoreLocation,
    /// End the log before the first damage. All later messages are deleted.
    #[arg(long, conflicts_with = "bridge")]
    cut: bool,
    /// Replace each damaged part with a filler record that is in no queue. All later messages are
    /// kept.
    #[arg(long)]
    bridge: bool,
    /// Read the whole log and write every queue entry again.
    #[arg(long)]
    rebuild_queues: bool,
    /// Delete the index files and build them again.
    #[arg(long)]
    rebuild_index: bool,
}

/// A damaged part of the log.
struct DamagedRange {
    offset: u64,
    bytes: u64,
    reason: String,
    /// The number of intact messages after it.
    messages_after: u64,
}

pub(crate) fn run(
    args: &RepairArgs,
    locate: StoreLocator<'_>,
    out: &mut dyn Write,
) -> Result<CommandOutcome, StoreToolError> {
    let directory = open(&args.location, locate)?;
    let damage = show(&directory, out)?;
    if damage && !args.cut && !args.bridge {
        writeln!(out, "nothing was changed. Copy the directory, stop the broker, then choose:")?;
        writeln!(
            out,
            "  --bridge  messages in the damaged parts are lost, all later messages are kept"
        )?;
        writeln!(
            out,
            "  --cut     the log ends before the first damage, all later messages are deleted"
        )?;
        return Ok(CommandOutcome::Damage);
    }
    if !damage && !args.rebuild_queues && !args.rebuild_index {
        return Ok(CommandOutcome::Good);
    }
    let mut options = locate(&args.location).map_err(StoreToolError::Usage)?;
    options.read_whole_log = damage || args.rebuild_queues;
    options.on_damage = match (args.cut, args.bridge) {
        (true, _) => CorruptionPolicy::Cut,
        (_, true) => CorruptionPolicy::Bridge,
        _ => CorruptionPolicy::Stop,
    };
    if args.rebuild_index {
        check_start(&options, &RealDisk)?;
        let path = options.root.join("lock");
        let _lock = RealDisk.lock(&path)?.ok_or(OpenError::Locked(path))?;
        RealDisk.remove_dir(&options.root.join("index"))?;
    }
    let root = options.root.clone();
    let store = Store::open(options, Arc::new(RealDisk), now())?;
    // Reading a queue's maximum offset removes entries that are not in the log.
    for TopicQueue { topic, queue } in store.queue_list()? {
        store.max_offset(&topic, queue);
    }
    let found = store.recovered();
    // The next start will not see the crash any more.
    if damage || found.was_killed {
        skua_store::note_repair(&RealDisk, &root)?;
    }
    store.close()?;
    let cut = if found.cut > 0 { format!(", {} cut", size(found.cut)) } else { String::new() };
    writeln!(out, "{} records read, the log ends at {}{cut}", found.records, found.end)?;
    let again = open(&args.location, locate)?;
    Ok(if show(&again, out)? { CommandOutcome::Damage } else { CommandOutcome::Good })
}

/// Prints the damage. Returns true if there is any.
fn show(directory: &StoreDirectory, out: &mut dyn Write) -> Result<bool, StoreToolError> {
    let mut stretches: Vec<DamagedRange> = Vec::new();
    let mut messages = 0_u64;
    directory.walk_log(directory.log_start(), &mut |offset, piece| {
        match piece {
            LogScanItem::Message(_) => messages += 1,
            LogScanItem::Damage { reason, next } => {
                stretches.push(DamagedRange {
                    offset,
                    bytes: next - offset,
                    reason,
                    messages_after: messages,
                });
            }
            LogScanItem::EndOfFile | LogScanItem::End { .. } => {}
        }
        ControlFlow::Continue(())
    })?;
    stretches
        .iter_mut()
        .for_each(|stretch| stretch.messages_after = messages - stretch.messages_after);
    // A damaged part without messages after it is only the torn end of the log.
    stretches.retain(|stretch| stretch.messages_after > 0);
    for DamagedRange { offset, bytes, reason, messages_after } in &stretches {
        let file = directory.log_file_of(*offset);
        let (path, base) = file.map_or_else(Default::default, |file| {
            (file.path.display().to_string(), file.base.unwrap_or(0))
        });
        writeln!(
            out,
            "damage: {path} at byte {} (physical offset {offset}), {bytes} bytes: {reason}; \
             {messages_after} intact messages follow",
            offset - base
        )?;
    }
    if stretches.is_empty() {
        writeln!(out, "the commit log is intact: {messages} messages")?;
    }
    Ok(!stretches.is_empty())
}
