//! `skua bench store`: measures the store on a disk. Bare loops that write the same bytes to the
//! same kind of file show what the disk itself can do.

mod append;
mod baseline;
mod fixture;
mod many_queues;
mod read;
mod recover;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use skua_store::{AppendError, DiskError, FlushError, OpenError};

use crate::memory;
use report::StoreBenchReport;

#[derive(Debug, clap::Args)]
pub struct StoreBenchArgs {
    /// A folder on the disk to measure. All files in it are deleted afterwards.
    #[arg(value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// Seconds for each measurement.
    #[arg(short, long, default_value_t = 2.0, value_parser = crate::numbers::parse_seconds)]
    duration: f64,
    /// Lengths of message bodies.
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1024, 4096])]
    sizes: Vec<usize>,
    /// Numbers of appends in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64])]
    writers: Vec<usize>,
    /// Most MiB that one measurement writes. The disk must have twice as much free.
    #[arg(long, default_value_t = 2048)]
    mib: u64,
    /// MiB of memory to fill and free before each measurement of appends, so that a virtual machine
    /// need not wait for its host.
    #[arg(long, default_value_t = 2048)]
    touch: u64,
    /// Measure memory and starts of a store with this many queues, and nothing else.
    #[arg(long, value_name = "COUNT")]
    queues: Option<u32>,
    /// With --queues: GiB of old log files before the messages. They take no space on the disk.
    #[arg(long, value_name = "GIB", default_value_t = 0, requires = "queues")]
    history: u64,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
}

/// The limits of one measurement.
#[derive(Clone, Copy, Debug)]
struct RunLimits {
    duration: Duration,
    bytes: u64,
}

#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Flush(#[from] FlushError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("read only {0} of {1} messages")]
    Read(u64, u64),
}

pub(crate) fn run(args: &StoreBenchArgs) -> ExitCode {
    let measured = match args.queues {
        Some(queues) => many_queues::run(&args.dir, queues, args.history)
            .map(|states| report::states(&states, args.json)),
        None => measure(args)
            .map(|report| if args.json { format!("{}\n", report.json()) } else { report.text() }),
    };
    match measured {
        Ok(text) => {
            skua_admin::say(&text);
            ExitCode::SUCCESS
        }
        Err(cause) => skua_admin::fail("bench store", &cause.to_string(), 1),
    }
}

fn measure(args: &StoreBenchArgs) -> Result<StoreBenchReport, BenchError> {
    let pace =
        RunLimits { duration: crate::numbers::seconds(args.duration), bytes: args.mib << 20 };
    let mut report = StoreBenchReport::default();
    let ready = || memory::touch(&args.dir, args.touch);
    for size in &args.sizes {
        eprintln!("bodies of {size} bytes: bare loops");
        ready()?;
        let write = baseline::write(&args.dir, *size, pace)?;
        report.floors.push(write);
        for writers in &args.writers {
            ready()?;
            report.floors.push(baseline::group_commit(&args.dir, *size, *writers, pace)?);
        }
        for writers in &args.writers {
            for sync in [false, true] {
                eprintln!("bodies of {size} bytes: {writers} writers, sync {sync}");
                ready()?;
                report.appends.push(append::rate(&args.dir, *size, *writers, sync, pace)?);
            }
        }
    }
    eprintln!("reads");
    report.reads = read::rates(&args.dir, pace)?;
    eprintln!("sends while old data is read");
    report.beside = read::sends_beside_reads(&args.dir, pace)?;
    eprintln!("starts");
    report.starts = recover::starts(&args.dir, pace)?;
    Ok(report)
}
