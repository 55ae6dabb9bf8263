//! Reads, and appends while old data is read.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use skua_protocol::QueueId;
use skua_store::{ExtraFilters, ReadLimits, ReadResult, ReadStatus, Store};

use super::baseline::record_len;
use super::fixture::{QUEUE_COUNT, StoreFixture, TOPIC, TempFolder, body, forget_cache, record};
use super::report::{ReadRate, SendLatencies};
use super::{BenchError, RunLimits};
use crate::meter::{Latency, ThroughputMeter, histogram};
use crate::timestamp::now_ms as now;

const BODY_LEN: usize = 1024;
const READ_LIMITS: ReadLimits = ReadLimits { max_messages: 32 };

/// A store with messages of 1 KiB that was closed and opened again, and the number of messages in
/// each queue.
fn filled(folder: &TempFolder, pace: RunLimits) -> Result<(StoreFixture, u64), BenchError> {
    let rig = StoreFixture::open(folder, false)?;
    let body = body(BODY_LEN);
    let each = (pace.bytes / 2 / record_len(BODY_LEN) / u64::from(QUEUE_COUNT)).max(64);
    for _ in 0..each {
        for queue in 0..QUEUE_COUNT {
            rig.store.append_only(&record(queue, &body), now())?;
        }
        rig.store.dispatch_inline();
    }
    rig.close()?;
    Ok((StoreFixture::open(folder, false)?, each))
}

pub(crate) fn rates(dir: &Path, pace: RunLimits) -> Result<Vec<ReadRate>, BenchError> {
    let folder = TempFolder::new(dir)?;
    let (rig, each) = filled(&folder, pace)?;
    let mut rates = Vec::new();
    for cold in [true, false] {
        if cold {
            forget_cache(folder.path())?;
        }
        rates.push(sequential(&rig.store, each, cold)?);
    }
    for cold in [true, false] {
        if cold {
            forget_cache(folder.path())?;
        }
        rates.push(random(&rig.store, each, cold, pace.duration));
    }
    rig.close()?;
    Ok(rates)
}

/// Reads as a broker does for a pull: first what is in memory, else from the disk.
fn pull(store: &Store, queue: QueueId, from: i64, limits: ReadLimits) -> ReadResult {
    store
        .read_cached(TOPIC, queue, from, limits, &mut |_| true, ExtraFilters::default())
        .unwrap_or_else(|| store.read(TOPIC, queue, from, limits, &mut |_| true))
}

/// Reads all queues in turn from beginning to end, like consumers that are far behind.
fn sequential(store: &Store, each: u64, cold: bool) -> Result<ReadRate, BenchError> {
    let mut next = [0_i64; QUEUE_COUNT as usize];
    let mut meter = ThroughputMeter::start();
    let mut is_done = false;
    while !is_done {
        is_done = true;
        for (queue, from) in next.iter_mut().enumerate() {
            let read = pull(store, QueueId(queue as u32), *from, READ_LIMITS);
            if read.status == ReadStatus::Found {
                is_done = false;
                meter.add(u64::from(read.count), read.body.len() as u64);
                *from = read.next_offset;
            }
        }
    }
    let wanted = each * u64::from(QUEUE_COUNT);
    if meter.count != wanted {
        return Err(BenchError::Read(meter.count, wanted));
    }
    Ok(ReadRate { random: false, cold, speed: meter.speed() })
}

/// Reads single messages at random offsets.
fn random(store: &Store, each: u64, cold: bool, duration: Duration) -> ReadRate {
    let mut state = 1;
    let mut meter = ThroughputMeter::start();
    while meter.is_within(duration) {
        let state = crate::numbers::random(&mut state);
        let queue = QueueId((state >> 33) as u32 % QUEUE_COUNT);
        let from = ((state >> 20) % each) as i64;
        let read = pull(store, queue, from, ReadLimits { max_messages: 1 });
        meter.add(u64::from(read.count), read.body.len() as u64);
    }
    ReadRate { random: true, cold, speed: meter.speed() }
}

/// Latencies of appends alone, and while old data is read from the disk.
pub(crate) fn sends_beside_reads(
    dir: &Path,
    pace: RunLimits,
) -> Result<[SendLatencies; 2], BenchError> {
    let folder = TempFolder::new(dir)?;
    let (rig, each) = filled(&folder, pace)?;
    forget_cache(folder.path())?;
    let alone = sends(&rig.store, pace.duration)?;
    let over = AtomicBool::new(false);
    let read_bytes = AtomicU64::new(0);
    let beside = thread::scope(|scope| {
        scope.spawn(|| {
            while !over.load(Ordering::Relaxed) {
                if forget_cache(&folder.path().join("store/commitlog")).is_err() {
                    return;
                }
                for queue in 0..QUEUE_COUNT {
                    let mut from = 0;
                    while from < each as i64 && !over.load(Ordering::Relaxed) {
                        let read = pull(&rig.store, QueueId(queue), from, READ_LIMITS);
                        read_bytes.fetch_add(read.body.len() as u64, Ordering::Relaxed);
                        from = read.next_offset;
                    }
                }
            }
        });
        let mut meter = ThroughputMeter::start();
        let latency = sends(&rig.store, pace.duration);
        over.store(true, Ordering::Relaxed);
        meter.add(0, read_bytes.load(Ordering::Relaxed));
        let read = meter.speed().bytes_per_second;
        latency.map(|latency| SendLatencies { read_bytes_per_second: read, ..latency })
    })?;
    rig.close()?;
    Ok([alone, beside])
}

/// Appends a thousand messages a second and measures how long each takes.
fn sends(store: &Store, duration: Duration) -> Result<SendLatencies, BenchError> {
    const SEND_INTERVAL: Duration = Duration::from_millis(1);
    let body = body(BODY_LEN);
    let mut histogram = histogram();
    let started = Instant::now();
    let mut due = started;
    while started.elapsed() < duration {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        let before = Instant::now();
        store.append_only(&record(0, &body), now())?;
        // Measured from when the append was due, because otherwise one long wait would hide others.
        let waited =
            before.saturating_duration_since(due).saturating_sub(Duration::from_micros(500));
        histogram.saturating_record((before.elapsed() + waited).as_nanos() as u64);
        store.dispatch_inline();
        due += SEND_INTERVAL;
    }
    let Latency { p50, p99, p999, .. } = Latency::of(&histogram).unwrap_or_default();
    Ok(SendLatencies {
        count: histogram.len(),
        p50_us: p50 * 1e3,
        p99_us: p99 * 1e3,
        p999_us: p999 * 1e3,
        read_bytes_per_second: 0.0,
    })
}
