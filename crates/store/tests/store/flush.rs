//! When the flush thread is woken, and what it does after a disk error.

use std::sync::Arc;

use crate::common::{NOW, dispatch_all, message, small_options};
use skua_protocol::PhysicalOffset;
use skua_store::disk::{CrashKind, DiskFaults, SimDisk};
use skua_store::{Store, StoreOptions, WorkerKind, WriteMethod};

#[test]
fn an_append_that_nobody_waits_for_is_flushed_at_once_if_appends_wake_the_flush() {
    let mut options = small_options();
    options.flush.log_on_append = true;
    options.flush.log_least_pages = 0;
    options.flush.log_interval_ms = 3_600_000;
    let disk = SimDisk::new(1);
    let store = Store::open(options, Arc::new(disk), NOW).expect("the store opens");
    std::thread::scope(|scope| {
        scope.spawn(|| store.run(WorkerKind::Flush, || NOW));
        for _ in 0..20 {
            let receipt = store.append(&message("TopicA", 0, b"x"), NOW).expect("nothing fails");
            while store.flushed_offset() < receipt.end {
                std::thread::yield_now();
            }
        }
        store.close().expect("nothing fails");
    });
}

/// Appends messages, and then lets each write fail. Returns the end of the log, too.
fn failed_store(disk: &SimDisk) -> (Store, PhysicalOffset) {
    let options = StoreOptions { write_by: WriteMethod::Call, ..small_options() };
    let store = Store::open(options, Arc::new(disk.clone()), NOW).expect("the store opens");
    for _ in 0..3 {
        store.append(&message("TopicA", 0, &[1; 600]), NOW).expect("nothing fails");
    }
    dispatch_all(&store);
    let end = store.appended();
    disk.set_faults(DiskFaults { write_fails_in: Some(0), ..DiskFaults::default() });
    drop(store.append(&message("TopicA", 0, b"x"), NOW));
    assert!(store.failure().is_some());
    (store, end)
}

#[test]
fn a_store_that_has_stopped_still_syncs_its_acknowledged_messages() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let (store, end) = failed_store(&disk);
        match seed % 2 {
            0 => _ = store.flush_due(NOW),
            _ => assert!(store.close().is_err()),
        }
        drop(store);
        disk.reboot(CrashKind::Power);
        let store = Store::open(small_options(), Arc::new(disk), NOW).expect("the store opens");
        assert!(store.appended() >= end, "seed {seed}");
    }
}

#[test]
fn a_disk_that_refuses_all_writes_does_not_look_like_a_failed_sync() {
    let disk = SimDisk::new(1);
    failed_store(&disk).0.flush_due(NOW);
    disk.reboot(CrashKind::Process);
    assert!(!skua_store::has_failed_sync(&disk, "/store".as_ref()).expect("nothing fails"));
}
