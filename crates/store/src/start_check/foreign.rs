//! State that RocketMQ has left in formats that Skua does not read: DLedger's log, RocksDB and the
//! tiered store. The files decide, not the keys, because an operator may have removed the keys.

use std::path::{Path, PathBuf};

use skua_protocol::names::ROCKSDB_HALF_TOPIC;

use crate::disk::{Disk, DiskResult, Listed};
use crate::error::Obstacle;
use crate::file_names::base_of;
use crate::options::StoreOptions;

const HELP: &str = "docs/help/rocksdb.md";
const EXPORT: &str = "Run RocketMQ's `mqadmin rocksDBConfigToJson` against the running Java broker";
const REBUILT: &str = "Skua builds the queues again from the commit log. Stop the Java broker";
/// Timers, transactions and the index share this RocksDB. RocketMQ 5.5.0 makes it at every start.
const SHARED: &str = "rocksdbstore";
/// Users and rules in Skua's format. They replace those in RocksDB.
const USERS_FILE: &str = "config/auth.json";
const COPY_USERS: &str = "Copy them into config/auth.json with `mqadmin copyUser` and `copyAcl`";

/// The folder of each RocksDB, its content, and what to do before it is moved away.
const ROCKSDBS: [(&str, &str, &str); 11] = [
    ("config/topics", "topics (storeType)", EXPORT),
    ("config/subscriptionGroups", "subscription groups (storeType)", EXPORT),
    ("config/consumerOffsets", "consumer offsets (storeType)", EXPORT),
    ("config/metadata", "topics, groups and offsets (useSingleRocksDBForAllConfigs)", EXPORT),
    (
        "config/rdb",
        "topics, groups and offsets (configManagerVersion)",
        "Let a slave copy them from the running Java broker, and take the slave's JSON files",
    ),
    ("consumequeue", "consume queues (storeType, rocksdbCQDoubleWriteEnable)", REBUILT),
    ("consumequeue_r", "consume queues (storeType, rocksdbCQDoubleWriteEnable)", REBUILT),
    (
        "kvStore",
        "popped messages (popConsumerKVServiceEnable)",
        "Let the Java broker run until consumers have acknowledged all popped messages",
    ),
    (
        SHARED,
        "timers, transactions or the index (timerRocksDBEnable, transRocksDBEnable, \
         indexRocksDBEnable)",
        "Let the Java broker run until no transaction is open. Delivered timers may come again",
    ),
    ("config/users", "users", COPY_USERS),
    ("config/acls", "access rules", COPY_USERS),
];

/// RocksDB writes one empty batch into a new write-ahead log: a header of at most 11 bytes, and 12
/// bytes.
const EMPTY_WAL_LEN_MAX: u64 = 23;

pub(super) fn find(options: &StoreOptions, disk: &dyn Disk) -> DiskResult<Vec<Obstacle>> {
    let mut found = dledgers(options, disk)?;
    found.extend(rocksdbs(&options.root, disk)?);
    found.extend(tiered_store(&options.root, disk)?);
    Ok(found)
}

/// A member always has its folder in the root, also if its data files are elsewhere.
fn dledgers(options: &StoreOptions, disk: &dyn Disk) -> DiskResult<Vec<Obstacle>> {
    let (root, mut found) = (&options.root, Vec::new());
    for entry in disk.list(root)? {
        let Some(id) = entry.name.strip_prefix("dledger-") else { continue };
        let path = root.join(&entry.name);
        let mut more = String::new();
        for data in &options.dledger_data {
            if has_entries(data, disk)? {
                more += &format!(" --data {}", data.display());
            }
        }
        let has_data = has_entries(&path.join("data"), disk)?;
        if !has_data && more.is_empty() {
            if !has_entries(&path.join("index"), disk)? {
                continue;
            }
            more += " --data FOLDER_OF_storePathDLedgerCommitLog";
        }
        for older in std::iter::once(&options.commit_log).chain(&options.commit_log_more) {
            if *older != root.join("commitlog") && has_entries(older, disk)? {
                more += &format!(" --from-log {}", older.display());
            }
        }
        let what = format!(
            "this is the log of a member of RocketMQ's DLedger, which Skua does not read. Run `skua \
             store import-dledger NEW_FOLDER --from {} --member {id}{more}`, then set \
             storePathRootDir=NEW_FOLDER and storePathCommitLog=NEW_FOLDER/commitlog. See \
             docs/run/change-members.md",
            root.display()
        );
        found.push(Obstacle { path, what });
    }
    Ok(found)
}

/// Returns true if a file that is named by an offset does not begin with zeros.
pub(super) fn has_entries(dir: &Path, disk: &dyn Disk) -> DiskResult<bool> {
    for file in list_folder(dir, disk)? {
        let mut head = [0; 8];
        if base_of(&file.name).is_some() && file.len >= head.len() as u64 {
            disk.open_read(&dir.join(&file.name))?.read_at(&mut head, 0)?;
        }
        if head != [0; 8] {
            return Ok(true);
        }
    }
    Ok(false)
}

fn rocksdbs(root: &Path, disk: &dyn Disk) -> DiskResult<Vec<Obstacle>> {
    let has_users = !matches!(disk.open_read(&root.join(USERS_FILE)), Err(e) if e.is_not_found());
    let halves = root.join("consumequeue").join(ROCKSDB_HALF_TOPIC);
    let mut found = Vec::new();
    for (folder, content, first) in ROCKSDBS {
        if first == COPY_USERS && has_users {
            continue;
        }
        let path: PathBuf = root.join(folder);
        // The folder of the queues may have a million entries.
        if !disk.exists(&path.join("CURRENT")) {
            continue;
        }
        let files = list_folder(&path, disk)?;
        if !files.iter().any(|file| file.name == "CURRENT" && !file.is_dir) {
            continue;
        }
        // After a kill, half messages may be in the commit log only. RocketMQ reads them again.
        if files.iter().any(has_rows) || (folder == SHARED && !disk.list(&halves)?.is_empty()) {
            let what = format!(
                "RocketMQ keeps {content} in this RocksDB, which Skua does not read. {first}. Then \
                 move this folder out of the store. See {HELP}"
            );
            found.push(Obstacle { path, what });
        }
    }
    Ok(found)
}

/// After a kill, the rows of a RocksDB may be in its write-ahead log only.
fn has_rows(file: &Listed) -> bool {
    file.name.ends_with(".sst") || (file.name.ends_with(".log") && file.len > EMPTY_WAL_LEN_MAX)
}

fn tiered_store(root: &Path, disk: &dyn Disk) -> DiskResult<Option<Obstacle>> {
    const OF_A_SEGMENT: &str = "\"baseOffset\"";
    let path = root.join("config/tieredStoreMetadata.json");
    let content = disk.read_whole(&path)?.unwrap_or_default();
    let what = "RocketMQ has messages in its tiered store (messageStorePlugIn), which Skua does not \
                read. Consume them with RocketMQ. When nobody needs them, move this file out of the \
                store";
    let has_segments = String::from_utf8_lossy(&content).contains(OF_A_SEGMENT);
    Ok(has_segments.then(|| Obstacle { path, what: what.to_owned() }))
}

/// Like [`Disk::list`], but a file counts as an empty folder, for example `dledger-n0.tar`.
fn list_folder(dir: &Path, disk: &dyn Disk) -> DiskResult<Vec<Listed>> {
    match disk.list(dir) {
        Err(error) if error.cause.kind() == std::io::ErrorKind::NotADirectory => Ok(Vec::new()),
        listed => listed,
    }
}
