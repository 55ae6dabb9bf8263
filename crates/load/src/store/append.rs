//! Appends with a fixed number in flight, as connections cause them. At most two threads append;
//! each starts new appends as soon as earlier ones are done.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use super::baseline::record_len;
use super::fixture::{QUEUE_COUNT, StoreFixture, TempFolder, body, record, wait};
use super::report::AppendRate;
use super::{BenchError, RunLimits};
use crate::meter::ThroughputMeter;
use crate::timestamp::now_ms as now;

/// Maximum number of threads that append.
const APPEND_THREADS_MAX: usize = 2;

/// Measures appends with `writers` of them in flight. With `sync` an append is done when it is on
/// the disk.
pub(crate) fn rate(
    dir: &Path,
    size: usize,
    writers: usize,
    sync: bool,
    pace: RunLimits,
) -> Result<AppendRate, BenchError> {
    let folder = TempFolder::new(dir)?;
    let rig = StoreFixture::open(&folder, sync)?;
    let body = body(size);
    let most = pace.bytes / record_len(size);
    let count = AtomicU64::new(0);
    // This creates the first file before the measurement starts.
    rig.store.append(&record(0, &body), now())?;
    let mut meter = ThroughputMeter::start();
    let threads = writers.clamp(1, APPEND_THREADS_MAX);
    thread::scope(|scope| -> Result<(), BenchError> {
        let work = |nth: usize| {
            let (store, body, count, meter) = (&rig.store, &body, &count, &meter);
            let share = (writers + nth) / threads;
            move || -> Result<(), BenchError> {
                let (mut queue, mut in_flight) = (nth as u32, VecDeque::with_capacity(share));
                while meter.is_within(pace.duration) && count.load(Ordering::Relaxed) < most {
                    let free = share - in_flight.len();
                    for _ in 0..free {
                        queue = (queue + 1) % QUEUE_COUNT;
                        let receipt = store.append_only(&record(queue, body), now())?;
                        if sync {
                            in_flight.push_back((receipt.end, store.flushed(receipt.end)));
                        }
                    }
                    store.dispatch_inline();
                    count.fetch_add(free as u64, Ordering::Relaxed);
                    if let Some((_, oldest)) = in_flight.pop_front() {
                        wait(oldest)?;
                    }
                    let flushed = store.flushed_offset();
                    while in_flight.front().is_some_and(|(end, _)| *end <= flushed) {
                        in_flight.pop_front();
                    }
                }
                for (_, flushed) in in_flight {
                    wait(flushed)?;
                }
                Ok(())
            }
        };
        let running: Vec<_> = (0..threads).map(|nth| scope.spawn(work(nth))).collect();
        for thread in running {
            thread.join().expect("a panic has been printed")?;
        }
        Ok(())
    })?;
    let count = count.into_inner();
    meter.add(count, count * record_len(size));
    let speed = meter.speed();
    rig.close()?;
    Ok(AppendRate { size, writers, sync, speed })
}
