//! Measures how long a store takes to open.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use skua_store::{RealDisk, Store, StoreOptions};

use super::baseline::record_len;
use super::fixture::{QUEUE_COUNT, TempFolder, body, record};
use super::report::StartupResult;
use super::{BenchError, RunLimits};
use crate::timestamp::now_ms as now;

/// Maximum number of bytes that a start reads, because checkpoints are written that often (`checkpoint_bytes`).
const RECOVERY_BYTES_MAX: u64 = 512 << 20;

pub(crate) fn starts(dir: &Path, pace: RunLimits) -> Result<Vec<StartupResult>, BenchError> {
    let folder = TempFolder::new(dir)?;
    let options = || StoreOptions::new(folder.path().join("store"));
    let open = || Store::open(options(), Arc::new(RealDisk), now());
    let body = body(1024);
    let count = RECOVERY_BYTES_MAX.min(pace.bytes / 2) / record_len(1024);
    let store = open()?;
    for nth in 0..count {
        store.append_only(&record(nth as u32 % QUEUE_COUNT, &body), now())?;
        store.dispatch_inline();
    }
    // Without `close` this is like a crash: no checkpoint was written.
    drop(store);
    let mut starts = Vec::new();
    for killed in [true, false] {
        let started = Instant::now();
        let store = open()?;
        let seconds = started.elapsed().as_secs_f64();
        let found = store.recovered();
        starts.push(StartupResult {
            killed,
            records: found.records,
            bytes: found.end - found.from,
            seconds,
        });
        store.close()?;
    }
    Ok(starts)
}
