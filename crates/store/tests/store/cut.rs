//! A log that is cut at a given offset at the next start (`StoreOptions::ends_at`). Queues, index
//! and timer must match it.

use std::sync::Arc;

use crate::common::{NOW, dispatch_all, message, messages, small_options};
use skua_protocol::properties::{REAL_QID, REAL_TOPIC, TIMER_OUT_MS, UNIQ_KEY, append};
use skua_protocol::record::NewRecord;
use skua_protocol::{Millis, PhysicalOffset, QueueId};
use skua_store::disk::{CrashKind, Disk, DiskFaults, SimDisk};
use skua_store::{
    FileSize, IndexOptions, KeyKind, KeyQuery, Store, StoreOptions, TIMER_TOPIC, TimerOptions,
};

const MESSAGES: usize = 60;
const DUE: i64 = NOW.0 + 50_000;

fn options(ends_at: Option<PhysicalOffset>) -> StoreOptions {
    let timer = TimerOptions {
        precision_ms: 1000,
        slots: 160,
        roll_window: 90,
        log_file_size: FileSize::Exactly(5 * 52 + 30),
        flush_interval_ms: 1000,
        delivers: true,
    };
    let index = Some(IndexOptions { hash_slots: 10, entries: 40 });
    let ends_at = ends_at.map(|end| end.0);
    StoreOptions { timer: Some(timer), index, ends_at, ..small_options() }
}

fn open(disk: &SimDisk, ends_at: Option<PhysicalOffset>) -> Store {
    Store::open(options(ends_at), Arc::new(disk.clone()), NOW).expect("the store opens")
}

/// Stores a message; every third is a timer message.
fn store_one(store: &Store, number: usize) -> PhysicalOffset {
    let body = format!("{number}:{}", "x".repeat(number * 37 % 300));
    let mut properties = Vec::new();
    append(&mut properties, UNIQ_KEY, &format!("K{number}"));
    let is_timed = number.is_multiple_of(3);
    if is_timed {
        append(&mut properties, TIMER_OUT_MS, &DUE.to_string());
        append(&mut properties, REAL_TOPIC, "Due");
        append(&mut properties, REAL_QID, "0");
    }
    let topic = if is_timed { TIMER_TOPIC } else { "T" };
    let record = NewRecord { properties: &properties, ..message(topic, 0, body.as_bytes()) };
    store.append(&record, NOW).expect("stored").end
}

fn work(store: &Store, now: Millis) {
    dispatch_all(store);
    while store.index(now) > 0 {}
    while store.timer_due(now).is_some_and(|at| at <= now) {}
    store.flush_due(now);
    store.checkpoint_due(now);
}

fn numbers(store: &Store, topic: &str) -> Vec<usize> {
    let number = |body: &[u8]| {
        let text = String::from_utf8_lossy(body);
        text.split(':').next().and_then(|number| number.parse().ok()).expect("a number")
    };
    messages(store, topic, 0).iter().map(|message| number(&message.body)).collect()
}

#[test]
fn queues_index_and_timer_fit_a_log_that_was_cut() {
    for kept in [1, 2, 17, 18, 41, MESSAGES] {
        for closes in [true, false] {
            let disk = SimDisk::new(kept as u64);
            let store = open(&disk, None);
            let mut ends = Vec::new();
            for number in 0..MESSAGES {
                ends.push(store_one(&store, number));
                if number % 7 == 0 {
                    work(&store, Millis(NOW.0 + number as i64 * 10));
                }
            }
            work(&store, Millis(NOW.0 + 9_000));
            store.flush().expect("nothing fails");
            if closes {
                store.close().expect("closes");
            }
            drop(store);
            disk.reboot(CrashKind::Power);

            let end = ends[kept - 1];
            let store = open(&disk, Some(end));
            assert_eq!(store.appended(), end);
            drop(store);
            disk.reboot(CrashKind::Power);
            // The next start finds no damage.
            let store = open(&disk, None);
            assert_eq!(store.appended(), end, "{kept} of {MESSAGES}");
            // New messages replace those that were cut.
            for number in 100..120 {
                store_one(&store, number);
            }
            work(&store, Millis(NOW.0 + 20_000));
            let is_there = |number: &usize| *number < kept || *number >= 100;
            let all = || (0..120).filter(is_there);
            let plain: Vec<_> = all().filter(|number| number % 3 != 0).collect();
            let timed: Vec<_> = all().filter(|number| number % 3 == 0).collect();
            assert_eq!(numbers(&store, "T"), plain);
            assert_eq!(numbers(&store, TIMER_TOPIC), timed);
            for number in 0..120 {
                let key = format!("K{number}");
                let topic = if number % 3 == 0 { TIMER_TOPIC } else { "T" };
                let (begin, end) = (Millis(0), Millis(i64::MAX));
                let query = KeyQuery {
                    topic,
                    key: &key,
                    kind: KeyKind::Key,
                    count: 64,
                    len_max: 12 << 20,
                    begin,
                    end,
                };
                let found = store.find_by_key(&query, NOW).expect("readable").messages.len();
                assert_eq!(found, usize::from(is_there(&number)), "{key}");
            }
            let mut now = Millis(DUE);
            while let Some(at) = store.timer_due(now) {
                now = now.max(at);
                dispatch_all(&store);
            }
            dispatch_all(&store);
            let mut delivered = numbers(&store, "Due");
            delivered.sort_unstable();
            assert_eq!(delivered, timed, "each once");
            assert_eq!(store.max_offset(TIMER_TOPIC, QueueId(1)), None);
        }
    }
}

#[test]
fn timers_whose_deliveries_are_cut_are_delivered_again() {
    let deliver_all = |store: &Store| {
        dispatch_all(store);
        let mut now = Millis(DUE);
        while let Some(at) = store.timer_due(now) {
            now = now.max(at);
            dispatch_all(store);
        }
        assert_eq!(numbers(store, "Due"), [0, 3]);
    };
    let disk = SimDisk::new(0);
    let store = open(&disk, None);
    let end = (0..4).map(|number| store_one(&store, number)).last();
    deliver_all(&store);
    store.close().expect("closes");
    drop(store);
    deliver_all(&open(&disk, end));
}

/// The next start sees the zeros of an unfinished cut in the page cache, and finds nothing to cut.
#[test]
fn a_cut_that_was_killed_or_whose_sync_failed_outlives_a_power_cut() {
    let kills = (0..40).map(|call| DiskFaults { crash_in: Some(call), ..DiskFaults::default() });
    let failures =
        (0..12).map(|sync| DiskFaults { sync_fails_in: Some(sync), ..DiskFaults::default() });
    for (faults, seed) in kills.chain(failures).flat_map(|it| (0..4).map(move |n| (it.clone(), n)))
    {
        let disk = SimDisk::new(seed);
        let start = |ends_at| {
            Store::open(StoreOptions { ends_at, ..small_options() }, Arc::new(disk.clone()), NOW)
        };
        let store = start(None).expect("the store opens");
        let append = |_| store.append(&message("T", 0, b"1:"), NOW).expect("stored").end;
        let end = (0..6).map(append).collect::<Vec<_>>()[2];
        store.close().expect("closes");
        drop(store);

        disk.set_faults(faults.clone());
        drop(start(Some(end.0)).map(|store| store.max_offset("T", QueueId(0))));
        disk.reboot(CrashKind::Process);
        let store = start(Some(end.0)).expect("the store opens");
        assert_eq!(numbers(&store, "T").len(), 3);
        drop(store);

        disk.reboot(CrashKind::Power);
        for (path, from) in [("commitlog", end.0 as usize), ("consumequeue/T/0", 3 * 20)] {
            let path = small_options().root.join(path).join(format!("{:020}", 0));
            let bytes = disk.read_whole(&path).expect("readable").expect("it is there");
            assert!(bytes[from..].iter().all(|byte| *byte == 0), "{path:?}, {faults:?}, {seed}");
        }
    }
}

#[test]
fn a_last_queue_entry_with_a_wrong_size_is_rebuilt_and_not_cut() {
    let disk = SimDisk::new(1);
    let store = crate::common::open(&disk);
    for _ in 0..2 {
        store.append(&message("T", 0, b"1:"), NOW).expect("stored");
    }
    store.close().expect("closes");
    drop(store);
    let queue = small_options().root.join(format!("consumequeue/T/0/{:020}", 0));
    disk.damage(&queue, 29, &[1]);
    assert_eq!(numbers(&crate::common::open(&disk), "T").len(), 2);
}
