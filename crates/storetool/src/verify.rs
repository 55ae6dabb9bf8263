//! `skua store verify`: checks all files of a store against each other.

use std::io::Write;
use std::sync::Arc;

use serde_json::json;
use skua_store::inspect::{Finding, Severity};
use skua_store::{RealDisk, heal_log};

use crate::{Failure, Locate, Outcome, StoreLocation, open};

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    location: StoreLocation,
    /// Print one JSON object per finding, and a summary at the end.
    #[arg(long)]
    json: bool,
    /// First replace damaged bytes of the commit log with those of the broker at this address
    /// (host:listenPort). No broker may be running on this store.
    #[arg(long, value_name = "PEER")]
    repair_from: Option<String>,
}

pub fn run(args: &Args, locate: Locate<'_>, out: &mut dyn Write) -> Result<Outcome, Failure> {
    if args.repair_from.is_some() {
        open(&args.location, locate)?;
        let location = StoreLocation { peer: args.repair_from.clone(), ..args.location.clone() };
        let options = locate(&location).map_err(Failure::Usage)?;
        let bytes = heal_log(&options, Arc::new(RealDisk))?.healed_bytes;
        match args.json {
            true => writeln!(out, "{}", json!({ "healedBytes": bytes }))?,
            false => writeln!(out, "{bytes} bytes of the commit log were replaced")?,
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
    Ok(if good { Outcome::Good } else { Outcome::Damage })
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
