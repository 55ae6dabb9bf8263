//! Bare loops of system calls, which show what the disk can do.

use std::path::Path;

use skua_store::disk::FileAllocation;
use skua_store::{Disk, RealDisk};

use super::fixture::{TempFolder, body, record};
use super::report::AppendRate;
use super::{BenchError, RunLimits};
use crate::meter::ThroughputMeter;

/// Bytes of a stored message with a body of `size`.
pub(crate) fn record_len(size: usize) -> u64 {
    record(0, &body(size)).encoded_len() as u64
}

/// Writes records one after another into a file whose space is reserved.
pub(crate) fn write(dir: &Path, size: usize, pace: RunLimits) -> Result<AppendRate, BenchError> {
    run(dir, size, 1, false, pace)
}

/// Writes one record for each writer, then calls `fdatasync`, again and again. No store that waits
/// for the disk before it answers a writer can be faster.
pub(crate) fn group_commit(
    dir: &Path,
    size: usize,
    writers: usize,
    pace: RunLimits,
) -> Result<AppendRate, BenchError> {
    run(dir, size, writers, true, pace)
}

fn run(
    dir: &Path,
    size: usize,
    writers: usize,
    sync: bool,
    pace: RunLimits,
) -> Result<AppendRate, BenchError> {
    let folder = TempFolder::new(dir)?;
    let len = record_len(size);
    let file_len = pace.bytes.max(len * writers as u64);
    let file = RealDisk.create(&folder.path().join("bare"), file_len, FileAllocation::Reserved)?;
    file.sync()?;
    let bytes = body(len as usize);
    let mut meter = ThroughputMeter::start();
    while meter.is_within(pace.duration) && meter.bytes + len * writers as u64 <= file_len {
        for _ in 0..writers {
            file.write_at(&bytes, meter.bytes)?;
            meter.add(1, len);
        }
        if sync {
            file.sync()?;
        }
    }
    Ok(AppendRate { size, writers, sync, speed: meter.speed() })
}
