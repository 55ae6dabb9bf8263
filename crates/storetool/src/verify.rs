//! `skua store verify`: checks all files of a store against each other.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use serde_json::json;
use skua_store::inspect::{Finding, Severity};
use skua_store::{CopyRequest, Disk, RealDisk, RepairSource, ReplicaFetchResult, heal_log};

use crate::{CommandOutcome, StoreLocation, StoreLocator, StoreToolError, open};

#[derive(Debug, clap::Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    location: StoreLocation,
    /// Print one JSON object per finding, and a summary at the end.
    #[arg(long)]
    json: bool,
    /// First replace damaged bytes of the commit log with those of the broker at this address
    /// (host:listenPort), or from this folder with its commit log files.
    /// No broker may be running on this store.
    #[arg(long, value_name = "PEER")]
    repair_from: Option<String>,
}

pub(crate) fn run(
    args: &VerifyArgs,
    locate: StoreLocator<'_>,
    out: &mut dyn Write,
) -> Result<CommandOutcome, StoreToolError> {
    if let Some(peer) = &args.repair_from {
        open(&args.location, locate)?;
        let is_folder = Path::new(peer).is_dir();
        let address = (!is_folder).then(|| peer.clone());
        let location = StoreLocation { peer: address, ..args.location.clone() };
        let mut options = locate(&location).map_err(StoreToolError::Usage)?;
        if is_folder {
            options.other_copies = Some(Arc::new(LogFolder(peer.clone())));
        }
        let bytes = heal_log(&options, Arc::new(RealDisk))?.healed_bytes;
        if args.json {
            writeln!(out, "{}", json!({ "healedBytes": bytes }))?
        } else {
            writeln!(out, "{bytes} bytes of the commit log were replaced")?
        }
    }
    let directory = open(&args.location, locate)?;
    let mut printed = Ok(());
    let verified = directory.verify(&mut |finding| {
        if printed.is_ok() {
            printed = print(out, &finding, args.json);
        }
    })?;
    printed?;
    let good = verified.damage == 0;
    if args.json {
        let counts = json!({
            "records": verified.records,
            "queueEntries": verified.queue_entries,
            "indexEntries": verified.index_entries,
            "tables": verified.tables,
            "damage": verified.damage,
            "notes": verified.notes,
        });
        writeln!(out, "{counts}")?;
    } else {
        writeln!(
            out,
            "{} records, {} queue entries, {} index entries, {} tables: {}",
            verified.records,
            verified.queue_entries,
            verified.index_entries,
            verified.tables,
            if good { "all intact".to_owned() } else { format!("{} damaged", verified.damage) }
        )?;
    }
    Ok(if good { CommandOutcome::Good } else { CommandOutcome::Damage })
}

fn print(out: &mut dyn Write, finding: &Finding, as_json: bool) -> std::io::Result<()> {
    let Finding { severity, path, position, what } = finding;
    let severity = match severity {
        Severity::Damage => "damage",
        Severity::Note => "note",
    };
    if as_json {
        let path = path.to_string_lossy();
        let finding = json!({"kind": severity, "file": path, "position": position, "what": what});
        writeln!(out, "{finding}")
    } else {
        writeln!(out, "{severity}: {} at byte {position}: {what}", path.display())
    }
}

/// Commit log files of a stopped broker or of a backup.
#[derive(Debug)]
struct LogFolder(String);

impl RepairSource for LogFolder {
    fn members(&self) -> Vec<String> {
        vec![self.0.clone()]
    }

    fn read(&self, folder: &str, CopyRequest { at, len, .. }: CopyRequest) -> ReplicaFetchResult {
        let folder = Path::new(folder);
        let found = RealDisk.list(folder).unwrap_or_default().into_iter().find_map(|file| {
            let position = at.0.checked_sub(file.name.parse().ok()?).filter(|at| *at < file.len)?;
            let mut bytes = vec![0; (file.len - position).min(len as u64) as usize];
            RealDisk.open_read(&folder.join(file.name)).ok()?.read_at(&mut bytes, position).ok()?;
            Some(ReplicaFetchResult::Bytes(bytes.into()))
        });
        found.unwrap_or(ReplicaFetchResult::Missing)
    }
}
