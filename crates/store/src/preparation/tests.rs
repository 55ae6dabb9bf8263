//! `prepared.tar.gz` has the RocksDB folders of three brokers of RocketMQ 5.5.0, one for each
//! [`TableLayout`], with their preparations:
//!
//! - `running`: a copy while the broker ran, after a group or a user was changed.
//! - `stopped`: after a new preparation, 600 commits, the first retry of the group `POP` in the topic
//!   `T`, and an orderly stop.

use std::process::Command;
use std::sync::Arc;

use skua_protocol::record::NewRecord;

use super::*;
use crate::disk::{CrashKind, DiskFaults, SimDisk};
use crate::{FileSize, Store, StoreOptions, check_start};

const NOW: Millis = Millis(1_700_000_000_000);
const LAYOUTS: [&str; 3] = ["separate", "single", "v2"];
const RETRIES: &str = "%RETRY%POP_T";

struct Fixtures(tempfile::TempDir);

fn root() -> &'static Path {
    Path::new("/store")
}

fn options() -> StoreOptions {
    let mut options = StoreOptions::new(root());
    options.commit_log_file_size = FileSize::Exactly(4096);
    options.consume_queue_file_size = FileSize::Exactly(200);
    options.window_bytes = 64 * 1024;
    (options.index, options.timer) = (None, None);
    options
}

fn open(disk: &SimDisk) -> Result<Store, OpenError> {
    Store::open(options(), Arc::new(disk.clone()), NOW)
}

fn put(disk: &SimDisk, name: &str, content: &[u8]) {
    disk.replace(&root().join(name), content).expect("written");
}

fn text(disk: &SimDisk, name: &str) -> String {
    disk.read_text(&root().join(name)).expect("read").unwrap_or_default()
}

fn edit(disk: &SimDisk, change: impl FnOnce(&mut MigrationSnapshot)) {
    let mut prepared = MigrationSnapshot::read(disk, root()).expect("read").expect("a preparation");
    change(&mut prepared);
    put(disk, PREPARED_FILE, &prepared.to_json());
}

fn refusal(disk: &SimDisk) -> String {
    let refused = check_start(&options(), disk).expect_err("a refusal").to_string();
    assert!(refused.contains("skua migrate prepare"), "{refused}");
    refused
}

impl Fixtures {
    fn unpack() -> Self {
        let dir = tempfile::tempdir().expect("there is space");
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/prepared.tar.gz");
        let tar = Command::new("tar").arg("xzf").arg(archive).current_dir(&dir).status();
        assert!(tar.expect("tar is installed").success());
        Self(dir)
    }

    fn copy(&self, disk: &SimDisk, from: &str, folder: &str) {
        for entry in std::fs::read_dir(self.0.path().join(from).join(folder)).expect("a folder") {
            let path = entry.expect("an entry").path();
            let name = Path::new(folder).join(path.file_name().expect("a name"));
            let name = name.to_str().expect("a text");
            match std::fs::read(&path) {
                Ok(content) => put(disk, name, &content),
                Err(_) => self.copy(disk, from, name),
            }
        }
    }

    fn disk(&self, name: &str) -> SimDisk {
        let disk = SimDisk::new(1);
        self.copy(&disk, name, "");
        disk
    }

    /// With a log in which the messages of `OLD` have expired, and `T` has 12.
    fn with_log(&self, seed: u64) -> SimDisk {
        let disk = SimDisk::new(seed);
        let store = open(&disk).expect("a new store");
        for (topic, count, len) in [("OLD", 5, 10), ("FILL", 2, 3000), ("T", 12, 10)] {
            let body = vec![b'x'; len];
            let own = NewRecord::own(topic, QueueId(0), ([127, 0, 0, 1], 1).into(), NOW);
            let record = NewRecord { body: &body, ..own };
            for _ in 0..count {
                store.append(&record, NOW).expect("stored");
            }
        }
        store.close().expect("closed");
        drop(store);
        for file in ["commitlog/00000000000000000000", "checkpoint"] {
            disk.remove(&root().join(file)).expect("removed");
        }
        for folder in ["consumequeue", "checksums"] {
            disk.remove_dir(&root().join(folder)).expect("removed");
        }
        disk.sync_dir(&root().join("commitlog")).expect("synced");
        disk.sync_dir(root()).expect("synced");
        self.copy(&disk, "separate/stopped", "");
        disk
    }
}

#[test]
fn commits_new_retry_topics_and_an_orderly_stop_are_no_changes() {
    let fixtures = Fixtures::unpack();
    for layout in LAYOUTS {
        let disk = fixtures.disk(&format!("{layout}/stopped"));
        assert!(!text(&disk, PREPARED_FILE).contains(RETRIES), "{layout}");
        check_start(&options(), &disk).expect(layout);
        open(&disk).expect(layout);
        assert!(text(&disk, "config/topics.json").contains(RETRIES), "{layout}");
        assert!(text(&disk, "config/subscriptionGroup.json").contains("G2"), "{layout}");
    }
}

#[test]
fn a_change_is_found_in_a_write_ahead_log_and_in_a_table_file() {
    let fixtures = Fixtures::unpack();
    for (layout, changed) in LAYOUTS.into_iter().zip(["changed users", "a group", "a group"]) {
        let refused = refusal(&fixtures.disk(&format!("{layout}/running")));
        assert!(refused.contains(changed), "{layout}: {refused}");
        // The preparation is one change older than the RocksDB.
        for (topics, groups, changed) in [(1, 0, "a topic"), (0, 1, "a group")] {
            let disk = fixtures.disk(&format!("{layout}/stopped"));
            edit(&disk, |prepared| {
                let versions = prepared.versions.as_mut().expect("tables");
                (versions.topics, versions.groups) =
                    (versions.topics - topics, versions.groups - groups);
            });
            assert!(refusal(&disk).contains(changed), "{layout}");
        }
    }
    for (folder, changed) in [(POP_DB_PATH, "popped messages"), (ACL_DB_PATHS[1], "access rules")] {
        let disk = fixtures.disk("separate/stopped");
        edit(&disk, |it| {
            let known = it.databases.get_mut(folder).expect("noted");
            known.sequence = known.sequence.map(|last| last - 1);
        });
        assert!(refusal(&disk).contains(changed));
    }
}

#[test]
fn a_restart_another_store_or_a_damaged_file_is_refused_and_nothing_changes() {
    let fixtures = Fixtures::unpack();
    for (file, content, cause) in [
        ("rocksdbstore/CURRENT", "MANIFEST-000013\n", "started again"),
        ("config/rdb/CURRENT", "MANIFEST-000005\n", "started again"),
        ("config/topics/IDENTITY", "other", "another store"),
        (PREPARED_FILE, r#"{"files":"adminsecret"}"#, "damaged"),
    ] {
        let disk = fixtures.disk("separate/stopped");
        put(&disk, file, content.as_bytes());
        let refused = refusal(&disk);
        assert!(refused.contains(cause) && !refused.contains("secret"), "{refused}");
        assert!(open(&disk).is_err() && !disk.exists(&root().join("config/auth.json")));
    }
}

#[test]
fn a_broker_that_runs_without_its_keys_cannot_hand_the_rows_over() {
    let disk = Fixtures::unpack().disk("separate/stopped");
    let tables = Some(TableLayout::Separate);
    let all = RocksDbContents { tables, pops: true, users: true, rules: true, shared: false };
    let unread =
        |keys: RocksDbContents| keys.find_unread(&disk, root()).expect("read").map(|it| it.path);
    assert_eq!(unread(all), None);
    assert_eq!(unread(RocksDbContents { tables: None, ..all }), Some(root().join(TOPICS_DB_PATH)));
    assert_eq!(unread(RocksDbContents { pops: false, ..all }), Some(root().join(POP_DB_PATH)));
    // The key for another layout does not read these rows.
    for (layout, folder) in [("v2", CONFIG_V2_DB_PATH), ("single", METADATA_DB_PATH)] {
        let disk = Fixtures::unpack().disk(&format!("{layout}/stopped"));
        let unread = all.find_unread(&disk, root()).expect("read");
        assert_eq!(unread.map(|it| it.path), Some(root().join(folder)));
    }
}

#[test]
fn damaged_files_of_rocksdb_cause_no_panic() {
    let disk = Fixtures::unpack().disk("single/running");
    let folder = root().join(METADATA_DB_PATH);
    let db = RocksDb::find(&disk, root(), METADATA_DB_PATH).expect("read").expect("a RocksDB");
    for file in disk.list(&folder).expect("listed") {
        let path = folder.join(&file.name);
        let whole = disk.read_whole(&path).expect("read").expect("listed");
        for at in (0..whole.len()).rev().step_by(whole.len() / 40 + 1) {
            let changed = [&whole[..at], &[0xff; 9], &whole[whole.len().min(at + 9)..]].concat();
            for content in [&whole[..at], &changed] {
                disk.write_whole(&path, content).expect("written");
                let _ = (db.last_sequence(), db.rows("topic", |_| true));
            }
        }
        disk.write_whole(&path, &whole).expect("written");
    }
}

#[test]
fn a_start_that_crashes_anywhere_is_finished_by_the_next_one() {
    let fixtures = Fixtures::unpack();
    let prepared = fixtures.with_log(1);
    for calls in 0.. {
        let mut is_done = true;
        for crash in [CrashKind::Process, CrashKind::Power] {
            let disk = prepared.copy();
            disk.set_faults(DiskFaults { crash_in: Some(calls), ..DiskFaults::default() });
            is_done &= open(&disk).is_ok() && !disk.is_down();
            disk.reboot(crash);
            let store = open(&disk).unwrap_or_else(|error| panic!("after {calls} calls: {error}"));
            let ends = ["OLD", "T"].map(|it| store.end_of_queue(it, QueueId(0)).expect("read").0);
            assert_eq!(ends, [5, 12], "after {calls} calls");
            for (file, part) in
                [("topics", RETRIES), ("consumerOffset", "T@G"), ("auth", "annsecret2")]
            {
                assert!(text(&disk, &format!("config/{file}.json")).contains(part), "{calls}");
            }
            assert!(!text(&disk, PREPARED_FILE).contains("secret"));
        }
        if is_done {
            return assert!(calls > 20, "only {calls} calls");
        }
    }
}

#[test]
fn a_preparation_is_taken_once_and_later_changes_of_users_are_still_found() {
    let fixtures = Fixtures::unpack();
    let disk = fixtures.with_log(1);
    open(&disk).expect("prepared").close().expect("closed");
    put(&disk, "config/consumerOffset.json", b"{}");
    // RocketMQ runs again, and changes no user.
    let manifest = disk.read_whole(&root().join("config/users/MANIFEST-000005")).expect("read");
    put(&disk, "config/users/MANIFEST-000020", &manifest.expect("a manifest"));
    put(&disk, "config/users/CURRENT", b"MANIFEST-000020\n");
    open(&disk).expect("taken").close().expect("closed");
    assert_eq!(text(&disk, "config/consumerOffset.json"), "{}");

    let batch = [&[0, 0, 0, 0, 15, 0, 1][..], &99_u64.to_le_bytes(), &[1, 0, 0, 0, 0, 1, b'a']];
    put(&disk, "config/users/000021.log", &batch.concat());
    assert!(refusal(&disk).contains("keeps users in this RocksDB"));
}

/// Writes a log with records of these topics, queues and properties. Returns the end of each.
fn write_log(disk: &SimDisk, records: &[(&str, u32, &str)]) -> Vec<u64> {
    let store = open(disk).expect("a new store");
    let ends = Vec::from_iter(records.iter().map(|(topic, id, properties)| {
        let own = NewRecord::own(topic, QueueId(*id), ([127, 0, 0, 1], 1).into(), NOW);
        let record = NewRecord { body: b"x", properties: properties.as_bytes(), ..own };
        store.append(&record, NOW).expect("stored");
        store.appended().0
    }));
    store.close().expect("closed");
    drop(store);
    disk.remove(&root().join("checkpoint")).expect("removed");
    for folder in ["consumequeue", "checksums"] {
        disk.remove_dir(&root().join(folder)).expect("removed");
    }
    ends
}

#[test]
fn the_messages_of_deleted_topics_do_not_come_back() {
    let fixtures = Fixtures::unpack();
    // T:2 is a queue that the broker did not name, because T has fewer queues now.
    let queues =
        [("T", 0), ("T", 1), ("T", 2), ("GONE", 0), ("rmq_sys_x", 0), ("T", 3), ("NEW", 0)];
    for (has_all_topics, gone) in [(true, 0), (false, 1)] {
        let disk = SimDisk::new(1);
        let ends = write_log(&disk, &queues.map(|(topic, id)| (topic, id, "")));
        fixtures.copy(&disk, "separate/stopped", "");
        edit(&disk, |it| {
            it.queue_ends = [("T".to_owned(), [(0, 1), (1, 0), (3, 0)].into())].into();
            (it.log_end, it.has_all_topics) = (Some(ends[4]), has_all_topics);
        });
        // The second start follows a kill.
        for _ in 0..2 {
            let store = open(&disk).expect("prepared");
            let ends = queues.map(|(it, id)| store.end_of_queue(it, QueueId(id)).expect("read").0);
            assert_eq!(ends, [1, 0, 1, gone, 1, 1, 1]);
        }
    }
}

#[test]
fn topics_that_v2_does_not_save_are_taken_from_the_log() {
    let disk = SimDisk::new(1);
    let retry = (SCHEDULE_TOPIC, 2, "REAL_TOPIC\u{1}%RETRY%NEW\u{2}");
    let ends = write_log(&disk, &[("GONE", 0, ""), ("AUTO", 5, ""), ("%DLQ%NEW", 0, ""), retry]);
    Fixtures::unpack().copy(&disk, "v2/stopped", "");
    edit(&disk, |it| it.log_end = Some(ends[0]));
    open(&disk).expect("prepared");
    let topics: TopicConfigSerializeWrapper =
        json::from_trusted(text(&disk, "config/topics.json").as_bytes()).expect("a table");
    let queues = ["GONE", "AUTO", "%DLQ%NEW", "%RETRY%NEW"]
        .map(|name| topics.topic_config_table.get(name).map(|it| it.read_queue_nums));
    assert_eq!(queues, [None, Some(6.into()), Some(1.into()), Some(1.into())]);
}

#[test]
fn rocketmq_after_a_failed_start_is_not_prepared_again() {
    let fixtures = Fixtures::unpack();
    let disk = fixtures.with_log(1);
    let unfinished = || MigrationSnapshot::find_unfinished(&disk, root()).expect("read");
    assert!(unfinished().is_none());
    MigrationSnapshot::take(&disk, &options()).expect("renamed");
    assert!(unfinished().is_some());
    check_start(&options(), &disk).expect("Skua can start again");
    // RocketMQ creates the folder again.
    fixtures.copy(&disk, "separate/running", TOPICS_DB_PATH);
    put(&disk, "config/topics/IDENTITY", b"new");
    let refused = refusal(&disk);
    assert!(refused.contains("its old name") && !refused.contains("out of date"), "{refused}");
}

#[test]
fn open_pops_are_read_and_searched_in_the_log() {
    let fixtures = Fixtures::unpack();
    // The preparation has moved the pops, so RocksDB has only deleted rows.
    for state in ["running", "stopped"] {
        let disk = fixtures.disk(&format!("separate/{state}"));
        assert!(UnackedPop::all(&disk, root()).expect(state).is_empty(), "{state}");
    }
    // The beginning of the write-ahead log has the rows before their deletion.
    let disk = fixtures.disk("separate/running");
    let files = disk.list(&root().join(POP_DB_PATH)).expect("listed");
    let name = files.iter().map(|it| &it.name).filter(|it| it.ends_with(".log")).max();
    let name = format!("{POP_DB_PATH}/{}", name.expect("a write-ahead log"));
    let whole = disk.read_whole(&root().join(&name)).expect("read").expect("listed");
    let pops = (0..whole.len()).step_by(50).find_map(|len| {
        put(&disk, &name, &whole[..len]);
        Some(UnackedPop::all(&disk, root()).expect("read")).filter(|it| !it.is_empty())
    });
    let moved = pops.expect("a pop").remove(0);
    let lost = UnackedPop { offset: 77, ..moved.clone() };

    let disk = SimDisk::new(1);
    let id = |pop: &UnackedPop| format!("UNIQ_KEY\u{1}{}@broker-a@ck\u{2}", pop.id());
    let ends = write_log(&disk, &[("A", 0, &id(&lost)), ("A", 0, &id(&moved))]);
    let missing =
        UnackedPop::missing_in(&disk, &options(), ends[0], vec![moved, lost]).expect("read");
    assert_eq!(Vec::from_iter(missing.iter().map(|it| it.offset)), [77]);
}
