//! A store whose clock was ahead and is right again.

use std::path::Path;
use std::sync::Arc;

use crate::common::{NOW, dispatch_all, message, small_options};
use skua_protocol::{Millis, QueueId, QueueOffset};
use skua_store::disk::{CrashKind, Disk, SimDisk};
use skua_store::{
    AppendReceipt, CorruptionPolicy, IndexOptions, KeyKind, KeyQuery, Store, StoreOptions,
};

const AHEAD: Millis = Millis(NOW.0 + 8 * 3_600_000);

/// Opens a store whose clock shows `now`.
fn open(disk: &SimDisk, on_damage: CorruptionPolicy, now: Millis) -> Store {
    let index = Some(IndexOptions { hash_slots: 64, entries: 256 });
    let options = StoreOptions { on_damage, index, ..small_options() };
    let store = Store::open(options, Arc::new(disk.clone()), now).expect("the store opens");
    store.set_clock(Box::new(move || now));
    store
}

fn append(store: &Store, now: Millis) -> AppendReceipt {
    store.append(&message("TopicA", 0, &[b'x'; 100]), now).expect("nothing fails")
}

fn close(disk: &SimDisk, store: Store) {
    dispatch_all(&store);
    store.close().expect("nothing fails");
    drop(store);
    disk.reboot(CrashKind::Process);
}

#[test]
fn an_append_that_has_waited_does_not_lower_the_store_time() {
    let store = open(&SimDisk::new(1), CorruptionPolicy::Stop, NOW.plus(1));
    append(&store, NOW);
    for waited_ms in [1, 5000, 3_600_000] {
        assert_eq!(append(&store, NOW.plus(-waited_ms)).store_timestamp, NOW);
    }
}

#[test]
fn store_times_follow_the_clock_after_a_restart() {
    let disk = SimDisk::new(1);
    for now in [AHEAD, NOW, NOW.plus(1)] {
        let store = open(&disk, CorruptionPolicy::Stop, now);
        assert_eq!(append(&store, now).store_timestamp, now);
        close(&disk, store);
    }
}

#[test]
fn recovery_finds_the_time_of_the_last_record_and_not_that_of_the_checkpoint() {
    let disk = SimDisk::new(1);
    let store = open(&disk, CorruptionPolicy::Stop, AHEAD);
    append(&store, AHEAD);
    close(&disk, store);
    append(&open(&disk, CorruptionPolicy::Stop, NOW), NOW);
    disk.reboot(CrashKind::Process);
    assert_eq!(open(&disk, CorruptionPolicy::Stop, NOW).dispatched_time(), NOW);
}

#[test]
fn damage_where_the_clock_went_back_costs_no_later_record() {
    let disk = SimDisk::new(1);
    let store = open(&disk, CorruptionPolicy::Stop, NOW);
    let receipts = [AHEAD, AHEAD, NOW, NOW].map(|now| append(&store, now));
    close(&disk, store);
    let log = Path::new("/store/commitlog/00000000000000000000");
    disk.damage(log, receipts[1].physical_offset.0 + 4, b"damage");
    disk.reboot(CrashKind::Process);
    disk.remove_dir(Path::new("/store/consumequeue")).expect("nothing fails");
    let store = open(&disk, CorruptionPolicy::Bridge, NOW);
    dispatch_all(&store);
    assert_eq!(store.appended(), receipts[3].end);
    assert_eq!(store.max_offset("TopicA", QueueId(0)), Some(QueueOffset(4)));
}

#[test]
fn an_index_file_that_begins_in_the_future_finds_new_messages() {
    let store = open(&SimDisk::new(1), CorruptionPolicy::Stop, NOW);
    append(&store, AHEAD);
    append(&store, NOW);
    dispatch_all(&store);
    let (begin, end) = (NOW.plus(-1000), NOW.plus(1000));
    let query = KeyQuery {
        topic: "TopicA",
        key: "k",
        kind: KeyKind::Key,
        count: 8,
        len_max: 12 << 20,
        begin,
        end,
    };
    assert_eq!(store.find_by_key(&query, NOW).expect("readable").messages.len(), 1);
}
