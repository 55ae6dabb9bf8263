//! When records reach their files, and how files end for any mix of sizes.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::common::{NOW, dispatch_all, message, messages, small_options};
use proptest::prelude::*;
use skua_protocol::PhysicalOffset;
use skua_protocol::record::MAGIC_END_OF_FILE;
use skua_store::disk::{CrashKind, Disk, DiskFaults, SimDisk};
use skua_store::{AppendError, AppendReceipt, FileSize, Store, StoreOptions, WriteMethod};

/// Opens a store with files of 1 MiB, whose windows have 64 KiB.
fn open_with(disk: &SimDisk, write_by: WriteMethod) -> Store {
    let commit_log_file_size = FileSize::Exactly(1 << 20);
    let options = StoreOptions { commit_log_file_size, write_by, ..small_options() };
    Store::open(options, Arc::new(disk.clone()), NOW).expect("the store opens")
}

/// Returns the end of the log that a start would find after this crash.
fn end_after(disk: &SimDisk, crash: CrashKind) -> PhysicalOffset {
    let disk = disk.copy();
    disk.reboot(crash);
    open_with(&disk, WriteMethod::Call).appended()
}

#[test]
fn one_call_writes_the_records_of_a_round() {
    let disk = SimDisk::new(1);
    let store = open_with(&disk, WriteMethod::Call);
    store.append(&message("TopicA", 0, b"first"), NOW).expect("stored");
    disk.set_faults(DiskFaults { write_fails_in: Some(1), ..DiskFaults::default() });
    for _ in 0..20 {
        store.append_only(&message("TopicA", 0, b"body"), NOW).expect("stored");
    }
    store.flush_now().expect("one write is enough");
    assert_eq!(end_after(&disk, CrashKind::Power), store.appended());
}

#[test]
fn gathered_records_are_written_for_whoever_needs_them() {
    let record = message("TopicA", 0, b"body");
    type Need<'a> = &'a dyn Fn(&Store, AppendReceipt);
    let needs: [Need<'_>; 4] = [
        &|store, _| store.dispatch_inline(),
        &|store, _| assert!(store.append(&record, NOW).is_ok()),
        &|store, _| assert!(store.unawaited(|| store.append_only(&record, NOW)).is_ok()),
        &|store, at| {
            let found = store.appended_record_at(at.physical_offset, None);
            assert!(found.expect("readable").is_some());
        },
    ];
    for need in needs {
        let disk = SimDisk::new(1);
        let store = open_with(&disk, WriteMethod::Call);
        let receipt = store.append_only(&record, NOW).expect("stored");
        assert_eq!(end_after(&disk, CrashKind::Process).0, 0);
        need(&store, receipt);
        assert_eq!(end_after(&disk, CrashKind::Process), store.appended());
    }
}

#[test]
fn senders_hear_that_the_write_of_their_round_has_failed() {
    let disk = SimDisk::new(1);
    let store = open_with(&disk, WriteMethod::Call);
    let receipt = store.append_only(&message("TopicA", 0, b"body"), NOW).expect("stored");
    disk.set_faults(DiskFaults { write_fails_in: Some(0), ..DiskFaults::default() });
    store.dispatch_inline();
    let flushed = pin!(store.flushed(receipt.end)).poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(flushed, Poll::Ready(Err(_))), "{flushed:?}");
    assert!(store.append_only(&message("TopicA", 0, b"body"), NOW).is_err());
}

#[test]
fn a_failed_sync_of_zeros_stops_all_writes() {
    let disk = SimDisk::new(1);
    let store = open_with(&disk, WriteMethod::Call);
    let receipt = store.append(&message("TopicA", 0, &[7; 40_000]), NOW).expect("stored");
    disk.set_faults(DiskFaults { sync_fails_in: Some(0), ..DiskFaults::default() });
    store.files_due(NOW);
    assert!(store.flush_now().is_err(), "that sync has also lost the record");
    assert!(store.flushed_offset() < receipt.end);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_file_ends_with_a_filler_and_every_record_leaves_room_for_one(
        file_size in 600u64..140_000,
        sizes in prop::collection::vec(0usize..1500, 1..120),
        restart_every in 5usize..60,
    ) {
        let disk = SimDisk::new(file_size);
        let open = || {
            let mut options = StoreOptions::new("/store");
            options.commit_log_file_size = FileSize::Exactly(file_size);
            options.window_bytes = 64 * 1024;
            Store::open(options, Arc::new(disk.clone()), NOW).expect("the store opens")
        };
        let mut store = open();
        let mut stored = Vec::new();
        for (number, size) in sizes.iter().enumerate() {
            let body = vec![b'a' + (number % 26) as u8; *size];
            let record = message("TopicA", 0, &body);
            match store.append(&record, NOW) {
                Ok(receipt) => stored.push((receipt, body)),
                Err(AppendError::TooLarge { size, max }) => {
                    prop_assert_eq!(max, file_size - 8);
                    prop_assert!(size > max);
                }
                Err(other) => panic!("{other}"),
            }
            if number % 3 == 0 {
                store.files_due(NOW);
            }
            if number % restart_every == restart_every - 1 {
                drop(store);
                store = open();
            }
        }
        dispatch_all(&store);
        let mut expected = 0;
        for (receipt, _) in &stored {
            let (start, end) = (receipt.physical_offset.0, receipt.end.0);
            let file = start / file_size;
            if start != expected {
                // The record is in the next file because the one before had no room for it.
                prop_assert_eq!(start, file * file_size);
                let remaining = start - expected;
                prop_assert!(u64::from(receipt.size) + 8 > remaining);
                prop_assert!(remaining >= 8);
                let path = format!("/store/commitlog/{:020}", start - file_size);
                let content = disk.read_whole(Path::new(&path)).expect("readable").expect("there");
                let at = (expected - (start - file_size)) as usize;
                prop_assert_eq!(&content[at..at + 4], &(remaining as u32).to_be_bytes()[..]);
                prop_assert_eq!(&content[at + 4..at + 8], &MAGIC_END_OF_FILE.to_be_bytes()[..]);
                prop_assert!(content[at + 8..].iter().all(|byte| *byte == 0));
            }
            prop_assert!((file + 1) * file_size - end >= 8);
            expected = end;
        }
        let found = messages(&store, "TopicA", 0);
        prop_assert_eq!(found.len(), stored.len());
        for (message, (receipt, body)) in found.iter().zip(&stored) {
            prop_assert_eq!(message.body.as_ref(), &body[..]);
            prop_assert_eq!(message.physical_offset as u64, receipt.physical_offset.0);
        }
    }
}
