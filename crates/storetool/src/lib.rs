//! The commands of `skua store`, which show, check and repair the directory of a store.
//!
//! `inspect`, `verify`, `dump` and `export` only read, through [`skua_store::inspect`]. They work
//! while a broker uses the directory. `repair`, `import`, `import-dledger` and `set-aside` take the
//! store's lock, so no broker may be running. This crate knows no file format; `skua_store` does.

mod dump;
mod export;
mod format;
mod import;
mod import_dledger;
mod inspect;
mod message_line;
mod repair;
mod select;
mod set_aside;
mod topics;
mod verify;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Parser, Subcommand};
use skua_store::inspect::StoreDirectory;
use skua_store::{DiskError, OpenError, RealDisk, StoreOptions};

/// Show, check, repair and copy the directory of a store.
#[derive(Debug, Parser)]
pub struct StoreToolArgs {
    #[command(subcommand)]
    what: StoreCommand,
}

#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// Show files, topics, queues, offsets and times.
    Inspect(inspect::InspectArgs),
    /// Check every record, queue entry and index entry. Exits with 0 if all are valid, and with 1
    /// if not.
    Verify(verify::VerifyArgs),
    /// Print messages.
    Dump(dump::DumpArgs),
    /// Show damage in the commit log, and repair it in the way that you choose. No broker may be
    /// running.
    Repair(repair::RepairArgs),
    /// Move the log, and all files made from it, into a folder. The next start finds an empty
    /// store, for example for a slave that must copy its master's log again. No broker may be
    /// running.
    SetAside(set_aside::SetAsideArgs),
    /// Write the messages of a topic to a file, as one JSON object per line.
    Export(export::ExportArgs),
    /// Store the messages of an exported file. No broker may be running.
    Import(import::ImportArgs),
    /// Make a store from the directory of a broker that used RocketMQ's DLedger. The tool only
    /// reads that directory. No broker may be running on either directory.
    ImportDledger(import_dledger::ImportDLedgerArgs),
}

/// The store that a command works on.
#[derive(Clone, Debug, clap::Args)]
pub struct StoreLocation {
    /// The store's root directory (`storePathRootDir`), or the folder given to `standalone --data`.
    #[arg(value_name = "DIR", required_unless_present = "config")]
    pub dir: Option<PathBuf>,
    /// The broker's configuration file, which has the folders and the sizes of the files.
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The address of a broker that has another copy of the log.
    #[arg(skip)]
    pub peer: Option<String>,
}

/// Finds the store's options. The binary does this, because only it reads configuration files.
pub type StoreLocator<'a> = &'a dyn Fn(&StoreLocation) -> Result<StoreOptions, String>;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreToolError {
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("cannot print: {0}")]
    Print(#[from] io::Error),
}

/// The result of a command that has done its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommandOutcome {
    Good,
    Damage,
}

/// Runs the command and prints to standard output. The exit code is 0 for success, 1 if damage was
/// found, and 2 for any other failure.
pub fn run(args: &StoreToolArgs, locate: StoreLocator<'_>) -> ExitCode {
    ExitCode::from(run_on(args, locate, &mut BufWriter::new(io::stdout().lock())))
}

/// Like [`run`], but writes to `out`. Returns the exit code.
pub fn run_on(args: &StoreToolArgs, locate: StoreLocator<'_>, out: &mut dyn Write) -> u8 {
    let outcome = match &args.what {
        StoreCommand::Inspect(args) => inspect::run(args, locate, out),
        StoreCommand::Verify(args) => verify::run(args, locate, out),
        StoreCommand::Dump(args) => dump::run(args, locate, out),
        StoreCommand::Repair(args) => repair::run(args, locate, out),
        StoreCommand::SetAside(args) => set_aside::run(args, locate, out),
        StoreCommand::Export(args) => export::run(args, locate, out),
        StoreCommand::Import(args) => import::run(args, locate, out),
        StoreCommand::ImportDledger(args) => import_dledger::run(args, locate, out),
    };
    match outcome.and_then(|outcome| Ok(out.flush().map(|()| outcome)?)) {
        Ok(CommandOutcome::Good) => 0,
        Ok(CommandOutcome::Damage) => 1,
        // The reader has closed the pipe, as `head` does.
        Err(StoreToolError::Print(cause)) if cause.kind() == io::ErrorKind::BrokenPipe => 0,
        Err(failure) => {
            eprintln!("skua store: {failure}");
            2
        }
    }
}

/// Opens the directory. Returns an error if there is no store.
fn open(
    location: &StoreLocation,
    locate: StoreLocator<'_>,
) -> Result<StoreDirectory, StoreToolError> {
    let options = locate(location).map_err(StoreToolError::Usage)?;
    let directory = StoreDirectory::open(options, Arc::new(RealDisk))?;
    if !directory.exists()? {
        let root = directory.root().display();
        return Err(StoreToolError::Usage(format!("there is no store in {root}")));
    }
    Ok(directory)
}
