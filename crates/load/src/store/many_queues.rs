//! Measures a store with many queues and old log files: memory, descriptors, and the time to open
//! it.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use skua_protocol::QueueId;
use skua_protocol::record::{MAGIC_END_OF_FILE, NewRecord};
use skua_store::{FileSize, IndexOptions, RealDisk, Store, StoreOptions};

use super::BenchError;
use super::fixture::{QUEUE_COUNT, TempFolder, body, record};
use super::report::ResourceUsage;
use crate::timestamp::now_ms;
use crate::usage::status_kib;

const LOG_FILE_LEN: u64 = 1 << 30;
/// Messages that are stored before the second crash.
const MESSAGES_BEFORE_CRASH: u32 = 1000;

/// Creates `queues` queues with one message each, after `history` GiB of old log, and measures
/// after each step.
pub(crate) fn run(dir: &Path, queues: u32, history: u64) -> Result<Vec<ResourceUsage>, BenchError> {
    let folder = TempFolder::new(dir)?;
    let path = folder.path().join("store");
    create_history(&path, history)?;
    let mut states = Vec::new();
    let mut open = |step| {
        let begun = Instant::now();
        let options = StoreOptions {
            commit_log_file_size: FileSize::Exactly(LOG_FILE_LEN),
            index: Some(IndexOptions::default()),
            ..StoreOptions::new(&path)
        };
        let store = Store::open(options, Arc::new(RealDisk), now_ms())?;
        states.push(state(step, begun, &store));
        Ok::<_, BenchError>(store)
    };

    let store = open("first start")?;
    let begun = Instant::now();
    append(&store, queues)?;
    let appended = state("a message to each queue", begun, &store);
    let begun = Instant::now();
    store.close()?;
    let closed = state("clean end", begun, &store);
    drop(store);
    drop(open("start after a clean end")?);
    let store = open("start after a crash")?;
    append(&store, queues.min(MESSAGES_BEFORE_CRASH))?;
    drop(store);
    let store = open("start after a crash with news")?;
    let begun = Instant::now();
    for number in 0..queues {
        store.max_offset(&topic(number), QueueId(number % QUEUE_COUNT));
    }
    let looked_up = state("offsets of all queues", begun, &store);
    states.splice(1..1, [appended, closed]);
    states.push(looked_up);
    Ok(states)
}

/// Log files that contain only the mark of a file's end. They are sparse, so they take no space.
fn create_history(store: &Path, gib: u64) -> std::io::Result<()> {
    let log = store.join("commitlog");
    std::fs::create_dir_all(&log)?;
    for nth in 0..gib {
        let path = log.join(format!("{:020}", nth * LOG_FILE_LEN));
        let mut end = (LOG_FILE_LEN as u32).to_be_bytes().to_vec();
        end.extend(MAGIC_END_OF_FILE.to_be_bytes());
        std::fs::write(&path, &end)?;
        std::fs::OpenOptions::new().write(true).open(&path)?.set_len(LOG_FILE_LEN)?;
    }
    Ok(())
}

fn topic(queue: u32) -> String {
    format!("Topic{:06}", queue / QUEUE_COUNT)
}

fn append(store: &Store, queues: u32) -> Result<(), BenchError> {
    let body = body(100);
    for number in 0..queues {
        let topic = topic(number);
        let record = NewRecord { topic: &topic, ..record(number % QUEUE_COUNT, &body) };
        store.append(&record, now_ms())?;
        if number % 1000 == 999 {
            store.dispatch();
        }
    }
    while store.dispatch() > 0 {}
    Ok(())
}

fn state(step: &'static str, begun: Instant, store: &Store) -> ResourceUsage {
    let seconds = begun.elapsed().as_secs_f64();
    let mib = |key| status_kib(std::process::id(), key) / 1024.0;
    ResourceUsage {
        step,
        seconds,
        anonymous_mib: mib("RssAnon:"),
        file_mib: mib("RssFile:"),
        descriptors: std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
        store_files: store.open_files(),
        mappings: std::fs::read_to_string("/proc/self/maps").map_or(0, |maps| maps.lines().count()),
    }
}
