//! Empties a store, and keeps its files in a folder.

use std::path::{Path, PathBuf};

use skua_protocol::Millis;

use crate::commit_log::LOG_EXTENT_FILE;
use crate::disk::{DirectoryEntry, Disk, DiskError, DiskResult};
use crate::error::OpenError;
use crate::options::StoreOptions;

/// These stay in the root: the lock, which is held while files are moved, the tables, the
/// broker's id in controller mode, and the folder of the file system.
const PRESERVED_FILES: [&str; 4] = ["lock", "config", "brokerIdentity", "lost+found"];
/// These tables are moved, too, because they say how far the timer has read the log.
const LOG_DEPENDENT_FILES: [&str; 2] = ["timercheck", "timermetrics"];
/// A member of a group keeps only its users, because its other tables follow from the log.
const USERS_FILE: &str = "auth.json";
const ASIDE_FOLDER_PREFIX: &str = "aside-";
/// This file marks a store that a slave will set aside at its next start. It is moved last.
pub const REFILL_MARKER_FILE: &str = "refill";

/// Why a store was not set aside.
#[derive(Debug, thiserror::Error)]
pub enum SetAsideError {
    #[error("{0:?} is not a valid name for a store that is set aside")]
    Name(String),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The name of the folder for a store that is set aside at `now`.
pub fn aside_name(now: Millis) -> String {
    format!("{ASIDE_FOLDER_PREFIX}{}", now.0)
}

/// True for the store of a member of a group, also if a part of it is in the folder `name` already.
pub fn is_of_member(disk: &dyn Disk, root: &Path, name: &str) -> bool {
    disk.exists(&root.join("raft")) || disk.exists(&root.join(name).join("raft"))
}

struct FileMove {
    from: PathBuf,
    to: PathBuf,
    /// False for a link to a directory.
    is_dir: bool,
}

/// Moves a store into the folder `name` in its root, and returns that folder. Commit log folders
/// that are outside the root are renamed where they are. The store must not be open. After a crash,
/// a second call with the same name continues.
pub fn move_aside(
    disk: &dyn Disk,
    options: &StoreOptions,
    name: &str,
    moved: &mut dyn FnMut(&Path, &Path),
) -> Result<PathBuf, SetAsideError> {
    if !name.starts_with(ASIDE_FOLDER_PREFIX) || name.contains(['/', '\\']) {
        return Err(SetAsideError::Name(name.to_owned()));
    }
    let root = &options.root;
    let path = root.join("lock");
    let _lock = disk.lock(&path)?.ok_or(OpenError::Locked(path))?;
    let aside = root.join(name);
    let identity = options.broker_identity.as_ref().and_then(|path| disk.resolve(path));
    let mut moves = Vec::new();
    for entry in disk.list(root)? {
        let name = entry.name.as_str();
        if name != REFILL_MARKER_FILE
            && !PRESERVED_FILES.contains(&name)
            && !name.starts_with(ASIDE_FOLDER_PREFIX)
        {
            add_moves(disk, &entry, (root, &aside), identity.as_deref(), &mut moves)?;
        }
    }
    let (config, is_member) = (root.join("config"), is_of_member(disk, root, name));
    let kept_config = aside.join("config");
    disk.create_dir(&config)?;
    for entry in disk.list(&config)? {
        let table = entry.name.trim_end_matches(".bak");
        if LOG_DEPENDENT_FILES.contains(&table)
            || is_member && table.ends_with(".json") && table != USERS_FILE
        {
            add_moves(disk, &entry, (&config, &kept_config), None, &mut moves)?;
        }
    }
    let more = options.commit_log_more.iter().chain(&options.commit_log_read_only);
    for folder in std::iter::once(&options.commit_log).chain(more) {
        let is_moved = moves.iter().any(|one| folder.starts_with(&one.from));
        if disk.list(folder)?.iter().all(|entry| entry.is_dir) {
            // A folder without files may be a mount point, which cannot be renamed.
            moves.retain(|one| one.from != *folder || !one.is_dir);
        } else if !is_moved {
            let to = PathBuf::from(format!("{}.{name}", folder.display()));
            moves.push(FileMove { from: folder.clone(), to, is_dir: true });
        }
    }
    disk.create_dir(&kept_config)?;
    let settle = || [root, &config, &aside].into_iter().try_for_each(|dir| disk.sync_dir(dir));
    for FileMove { from, to, .. } in &moves {
        disk.rename(from, to)?;
        moved(from, to);
    }
    // Otherwise the next start would take the offsets in the tables for a sign of a lost log.
    disk.write_whole(&root.join(LOG_EXTENT_FILE), b"")?;
    settle()?;
    if disk.exists(&root.join(REFILL_MARKER_FILE)) {
        disk.rename(&root.join(REFILL_MARKER_FILE), &aside.join(REFILL_MARKER_FILE))?;
        settle()?;
    }
    Ok(aside)
}

/// Plans to move an entry from one directory to another, except for the file `kept`, which is a
/// path without links.
fn add_moves(
    disk: &dyn Disk,
    entry: &DirectoryEntry,
    (from, to): (&Path, &Path),
    kept: Option<&Path>,
    moves: &mut Vec<FileMove>,
) -> DiskResult<()> {
    let (from, to) = (from.join(&entry.name), to.join(&entry.name));
    match kept.zip(disk.resolve(&from)) {
        Some((kept, found)) if kept == found => {}
        Some((kept, found)) if kept.starts_with(&found) => {
            disk.create_dir(&to)?;
            for entry in disk.list(&from)? {
                add_moves(disk, &entry, (&from, &to), Some(kept), moves)?;
            }
        }
        _ => moves.push(FileMove { from, to, is_dir: entry.is_dir }),
    }
    Ok(())
}
