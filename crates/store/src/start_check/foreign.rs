//! State that RocketMQ has left in formats that Skua does not read: DLedger's log, RocksDB and the
//! tiered store. The files decide, not the keys, because an operator may have removed the keys.

use std::path::Path;

use skua_protocol::names::ROCKSDB_HALF_TOPIC;

use crate::disk::{DirectoryEntry, Disk, DiskResult};
use crate::error::{OpenError, StartupBlocker};
use crate::file_names::base_of;
use crate::options::StoreOptions;
use crate::preparation::{MigrationSnapshot, PREPARE_ADVICE};
use crate::rocksdb::{ACL_DB_PATHS, DB_FOLDERS, RocksDb, SHARED_DB_PATH};

/// Users and rules in Skua's format.
const USERS_FILE: &str = "config/auth.json";

pub(super) fn find(
    options: &StoreOptions,
    disk: &dyn Disk,
) -> Result<Vec<StartupBlocker>, OpenError> {
    let (root, mut found) = (&options.root, dledgers(options, disk)?);
    match MigrationSnapshot::read(disk, root)? {
        Some(new) if !new.is_taken() => found.extend(new.find_obstacle(disk, root)?),
        taken => found.extend(rocksdbs(root, disk, taken.as_ref())?),
    }
    found.extend(tiered_store(root, disk)?);
    Ok(found)
}

/// A member always has its folder in the root, also if its data files are elsewhere.
fn dledgers(options: &StoreOptions, disk: &dyn Disk) -> DiskResult<Vec<StartupBlocker>> {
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
        found.push(StartupBlocker { path, what });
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

/// `taken` is the preparation that an earlier start has taken.
fn rocksdbs(
    root: &Path,
    disk: &dyn Disk,
    taken: Option<&MigrationSnapshot>,
) -> DiskResult<Vec<StartupBlocker>> {
    let halves = root.join("consumequeue").join(ROCKSDB_HALF_TOPIC);
    let mut found = Vec::new();
    for (folder, content) in DB_FOLDERS {
        let Some(db) = RocksDb::find(disk, root, folder)? else { continue };
        let is_access = ACL_DB_PATHS.contains(&folder);
        let is_copied = match taken.filter(|it| is_access && it.knows(folder)) {
            Some(taken) => taken.has_all_of(folder, &db)?,
            // After a kill, half messages may be in the commit log only. RocketMQ reads them again.
            None if !db.has_rows()? => folder != SHARED_DB_PATH || disk.list(&halves)?.is_empty(),
            // Earlier releases asked the operator to copy the users.
            None => is_access && taken.is_none() && disk.exists(&root.join(USERS_FILE)),
        };
        if !is_copied {
            let what = format!(
                "RocketMQ keeps {content} in this RocksDB, which Skua does not read. {PREPARE_ADVICE}"
            );
            found.push(StartupBlocker { path: db.path, what });
        }
    }
    Ok(found)
}

fn tiered_store(root: &Path, disk: &dyn Disk) -> DiskResult<Option<StartupBlocker>> {
    const TIERED_SEGMENT_JSON_KEY: &str = "\"baseOffset\"";
    let path = root.join("config/tieredStoreMetadata.json");
    let content = disk.read_whole(&path)?.unwrap_or_default();
    let what = "RocketMQ has messages in its tiered store (messageStorePlugIn), which Skua does not \
                read. Consume them with RocketMQ: `skua migrate check` prints the steps. When nobody \
                needs them, move this file out of the store";
    let has_segments = String::from_utf8_lossy(&content).contains(TIERED_SEGMENT_JSON_KEY);
    Ok(has_segments.then(|| StartupBlocker { path, what: what.to_owned() }))
}

/// Like [`Disk::list`], but a file counts as an empty folder, for example `dledger-n0.tar`.
fn list_folder(dir: &Path, disk: &dyn Disk) -> DiskResult<Vec<DirectoryEntry>> {
    match disk.list(dir) {
        Err(error) if error.cause.kind() == std::io::ErrorKind::NotADirectory => Ok(Vec::new()),
        listed => listed,
    }
}
