//! A commit log in several folders.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::common::{NOW, dispatch_all, message, messages, small_options};
use skua_protocol::Millis;
use skua_store::disk::{CrashKind, SimDisk};
use skua_store::{Disk, OpenError, Store, StoreOptions};

fn options() -> StoreOptions {
    let mut options = small_options();
    options.commit_log = "/b/log".into();
    options.commit_log_more = vec!["/a/log".into(), "/c/log".into()];
    options
}

fn open(disk: &SimDisk, options: StoreOptions) -> Store {
    Store::open(options, Arc::new(disk.clone()), NOW).expect("the store opens")
}

fn append(store: &Store, count: usize) {
    for _ in 0..count {
        store.append(&message("TopicA", 0, &[b'x'; 1500]), NOW).expect("nothing fails");
    }
    dispatch_all(store);
}

fn files(disk: &SimDisk, dir: &str) -> Vec<u64> {
    let listed = disk.list(Path::new(dir)).expect("readable");
    listed.into_iter().map(|entry| entry.name.parse::<u64>().expect("an offset") / 4096).collect()
}

#[test]
fn files_go_round_the_folders_by_their_names_as_javas_do() {
    let disk = SimDisk::new(1);
    let store = open(&disk, options());
    append(&store, 13);
    drop(store);
    disk.reboot(CrashKind::Process);
    assert_eq!(files(&disk, "/a/log"), [0, 3, 6]);
    assert_eq!(files(&disk, "/b/log"), [1, 4]);
    assert_eq!(files(&disk, "/c/log"), [2, 5]);
    let store = open(&disk, options());
    assert_eq!(messages(&store, "TopicA", 0).len(), 13);
}

#[test]
fn read_only_folders_are_read_and_expire_but_get_no_files() {
    let disk = SimDisk::new(1);
    let store = open(&disk, options());
    append(&store, 5);
    store.close().expect("nothing fails");
    drop(store);
    let mut options = options();
    options.commit_log_read_only = vec![PathBuf::from("/a/log"), PathBuf::from("/d/log")];
    options.retention.reserved_ms = 1000;
    options.retention.delete_hours = (0..24).collect();
    let store = open(&disk, options.clone());
    assert_eq!(messages(&store, "TopicA", 0).len(), 5);
    append(&store, 8);
    assert_eq!(files(&disk, "/a/log"), [0], "none since");
    assert_eq!(files(&disk, "/b/log"), [1, 4, 6]);
    assert_eq!(files(&disk, "/c/log"), [2, 3, 5]);
    for second in 1..400 {
        store.files_due(Millis(NOW.0 + 1000 * second));
    }
    assert_eq!(files(&disk, "/a/log"), [0; 0]);
    assert!(store.min_physical_offset().0 > 4096, "{:?}", store.min_physical_offset());
    options.commit_log_read_only.extend(["/b/log".into(), "/c/log".into()]);
    drop(store);
    disk.reboot(CrashKind::Process);
    let refused = Store::open(options, Arc::new(disk.clone()), NOW);
    assert!(matches!(refused, Err(OpenError::NoWritableFolder)));
}

/// Moves all files of a folder to another one.
fn move_files(disk: &SimDisk, from: &str, to: &str) {
    for file in disk.list(Path::new(from)).expect("readable") {
        let [from, to] = [from, to].map(|dir| Path::new(dir).join(&file.name));
        disk.rename(&from, &to).expect("moved");
    }
}

fn refusal(disk: &SimDisk, options: StoreOptions) -> String {
    match Store::open(options, Arc::new(disk.clone()), NOW) {
        Err(refused @ OpenError::Refused(_)) => refused.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_folder_that_is_away_stops_the_start_whichever_files_it_has() {
    for (is_closed, dir) in [true, false]
        .into_iter()
        .flat_map(|is_closed| ["/a/log", "/b/log", "/c/log"].map(|dir| (is_closed, dir)))
    {
        let disk = SimDisk::new(1);
        let store = open(&disk, options());
        append(&store, 5);
        if is_closed {
            store.close().expect("nothing fails");
        }
        drop(store);
        disk.reboot(CrashKind::Process);
        move_files(&disk, dir, "/away");
        let text = refusal(&disk, options());
        assert!(text.contains(dir) && text.contains("storePathCommitLog"), "{text}");
        move_files(&disk, "/away", dir);
        assert_eq!(messages(&open(&disk, options()), "TopicA", 0).len(), 5);
    }
}

#[test]
fn a_start_goes_on_without_lost_files_when_the_named_files_are_deleted() {
    for (dir, left) in [("/a/log", 4096..4096 * 3), ("/c/log", 0..4096 * 2 + 1)] {
        let disk = SimDisk::new(1);
        let store = open(&disk, options());
        append(&store, 5);
        store.close().expect("nothing fails");
        move_files(&disk, dir, "/lost");
        let text = refusal(&disk, options());
        for named in text.split(' ').filter(|word| word.starts_with("/store/")) {
            disk.remove(Path::new(named)).expect("deleted");
        }
        let store = open(&disk, options());
        assert_eq!(store.min_physical_offset().0, left.start);
        assert!(left.contains(&store.appended().0));
    }
}

#[test]
fn the_newest_folder_of_a_store_of_java_is_missed() {
    let disk = SimDisk::new(1);
    let store = open(&disk, options());
    append(&store, 5);
    store.close().expect("nothing fails");
    // Java's checkpoint has only times.
    disk.damage(Path::new("/store/checkpoint"), 128, &[0; 4]);
    move_files(&disk, "/c/log", "/away");
    assert!(refusal(&disk, options()).contains("physical offset 8192"));
}

#[test]
fn a_new_folder_and_expired_files_do_not_stop_the_start() {
    let disk = SimDisk::new(1);
    let mut options = options();
    options.retention.reserved_ms = 1000;
    options.retention.delete_hours = (0..24).collect();
    let store = open(&disk, options.clone());
    append(&store, 5);
    for second in 1..400 {
        store.files_due(Millis(NOW.0 + 1000 * second));
    }
    assert!(store.min_physical_offset().0 > 0);
    drop(store);
    disk.reboot(CrashKind::Power);
    options.commit_log_more.push("/d/log".into());
    open(&disk, options);
}

#[test]
fn a_blank_file_on_the_mount_point_is_not_the_log() {
    let disk = SimDisk::new(1);
    let store = open(&disk, small_options());
    append(&store, 1);
    store.close().expect("nothing fails");
    disk.damage(Path::new("/store/commitlog/00000000000000000000"), 0, &[0; 4096]);
    assert!(refusal(&disk, small_options()).contains("there is no commit log"));
}

#[test]
fn the_log_of_another_store_is_refused_until_the_checkpoint_is_deleted() {
    // The other log is shorter, longer, or has records of the same lengths. It is older or newer.
    for (count, len, later_ms) in [(1, 10, -9), (9, 10, -9), (9, 10, 9), (5, 10, 9), (9, 17, -9)] {
        let disk = SimDisk::new(1);
        let fill = |name: &str, count, len, now: Millis| {
            let (root, commit_log) = (name.into(), Path::new(name).join("log"));
            let options = StoreOptions { root, commit_log, ..small_options() };
            let store = open(&disk, options.clone());
            for _ in 0..count {
                store.append(&message("TopicA", 0, &vec![b'x'; len]), now).expect("nothing fails");
            }
            store.close().expect("nothing fails");
            options
        };
        let (own, other) =
            (fill("/own", 5, 10, NOW), fill("/other", count, len, NOW.plus(later_ms)));
        let mixed = StoreOptions { commit_log: other.commit_log, ..own.clone() };
        let refused = Store::open(mixed.clone(), Arc::new(disk.clone()), NOW).expect_err("refused");
        assert!(refused.to_string().contains("delete /own/checkpoint"), "{refused}");
        let store = open(&disk, own);
        assert_eq!(messages(&store, "TopicA", 0).len(), 5);
        store.close().expect("nothing fails");
        disk.remove(Path::new("/own/checkpoint")).expect("nothing fails");
        assert_eq!(messages(&open(&disk, mixed), "TopicA", 0).len(), count);
    }
}

#[test]
fn the_flushed_offset_alone_shows_that_a_log_is_missing() {
    let disk = SimDisk::new(1);
    let store = Store::open(small_options(), Arc::new(disk.clone()), Millis(0)).expect("opens");
    store.append(&message("TopicA", 0, b"x"), Millis(0)).expect("nothing fails");
    store.close().expect("nothing fails");
    for dir in ["/store/commitlog", "/store/consumequeue"] {
        disk.remove_dir(Path::new(dir)).expect("nothing fails");
    }
    assert!(refusal(&disk, small_options()).contains("there is no commit log"));
}
