//! A random search in which other threads use a topic while it is deleted.

use std::sync::atomic::{AtomicBool, Ordering};

use skua_protocol::QueueId;
use skua_seeds::Random;
use skua_store::disk::SimDisk;
use skua_store::{BoundaryType, Disk, ReadLimits, Store};

use crate::common::{NOW, dispatch_all, message, messages, open, small_options};

const TOPIC: &str = "T";
const QUEUES: u64 = 3;
const DELETIONS: u64 = 20;
/// The other threads end by themselves if the deleting thread panics.
const STEPS_MAX: usize = 100_000;

fn read_topic(store: &Store, random: &mut Random) {
    let queue = QueueId(random.below(QUEUES) as u32);
    match random.below(3) {
        0 => drop(store.max_offset(TOPIC, queue)),
        1 => drop(store.offset_by_time(TOPIC, queue, NOW, BoundaryType::Lower)),
        _ => {
            let (from, limits) = (random.below(8) as i64, ReadLimits { max_messages: 4 });
            store.read(TOPIC, queue, from, limits, &mut |_| true);
        }
    }
}

/// Does one random operation of a master. A master also does these for a topic that is in no table.
fn use_topic(store: &Store, random: &mut Random) {
    let queue = random.below(QUEUES) as u32;
    match random.below(12) {
        0..4 => drop(store.append(&message(TOPIC, queue, b"old"), NOW).expect("stored")),
        4..8 => read_topic(store, random),
        8 => drop(store.dispatch()),
        9 | 10 => store.flush().expect("flushed"),
        _ => store.set_batch_topic(TOPIC),
    }
}

/// A replica empties the queues in place, and appends nothing meanwhile.
fn delete_as_replica(store: &Store, random: &mut Random) {
    for _ in 0..20 {
        store.append(&message(TOPIC, random.below(QUEUES) as u32, b"old"), NOW).expect("stored");
    }
    dispatch_all(store);
    store.empty_deleted_topic(TOPIC, store.appended()).expect("emptied");
}

fn run(seed: u64) {
    let (disk, is_replica) = (SimDisk::new(seed), seed % 2 == 1);
    let (store, is_done) = (open(&disk), AtomicBool::new(false));
    let work = if is_replica { read_topic } else { use_topic };
    std::thread::scope(|scope| {
        for thread in 0..2 {
            let (store, is_done, mut random) = (&store, &is_done, Random(2 * seed + thread));
            scope.spawn(move || {
                for _ in (0..STEPS_MAX).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                    work(store, &mut random);
                }
            });
        }
        for nth in 0..DELETIONS {
            if is_replica {
                delete_as_replica(&store, &mut Random(!seed ^ nth));
            } else {
                // A deletion can meet a new folder. The broker then repeats it.
                let _ = store.delete_topic(TOPIC);
                std::thread::yield_now();
            }
        }
        is_done.store(true, Ordering::SeqCst);
    });
    let mut random = Random(seed);
    (0..30).for_each(|_| use_topic(&store, &mut random));

    store.delete_topic(TOPIC).expect("deleted");
    for folder in ["consumequeue", "batchconsumequeue"] {
        let folder = small_options().root.join(folder).join(TOPIC);
        assert!(!disk.exists(&folder), "seed {seed}: {} stays", folder.display());
    }
    for queue in 0..QUEUES as u32 {
        store.append(&message(TOPIC, queue, b"new"), NOW).expect("stored");
        dispatch_all(&store);
        let bodies = Vec::from_iter(messages(&store, TOPIC, queue).into_iter().map(|it| it.body));
        assert_eq!(bodies, [&b"new"[..]], "seed {seed}");
    }
    store.flush().expect("flushed");
}

#[test]
fn a_deletion_leaves_nothing_behind_and_stops_no_writes() {
    skua_seeds::each(40, run);
}
