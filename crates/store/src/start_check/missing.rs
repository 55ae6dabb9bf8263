//! Parts of a store that are out of reach, because a disk is not mounted or a path is wrong. The
//! other parts show that they existed.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use serde_json::Value;
use skua_protocol::record::{MAGIC_V1, MAGIC_V2, Record};

use super::foreign::has_entries;
use crate::checkpoint::{Checkpoint, CheckpointFile};
use crate::commit_log::{CommitLogFolders, LOG_EXTENT_FILE, LogExtent, dirty_bytes, summed_files};
use crate::consume_queue::found_file_size;
use crate::disk::{DirectoryEntry, Disk, DiskFile, DiskResult};
use crate::error::StartupBlocker;
use crate::file_names::base_of;
use crate::file_walk::{LogFile, LogScanItem, walk_log};
use crate::options::StoreOptions;
use crate::timer::TimerCheckpoint;

const MOUNT_ADVICE: &str = "Mount the disk, or correct storePathCommitLog";
const SET_ASIDE_ADVICE: &str = "To start with an empty store instead, run `skua store set-aside -c FILE` \
                         with the broker's file";
/// Tables with queue offsets. An offset above 0 shows that there was a message.
const OFFSET_TABLES: [&str; 3] =
    ["consumerOffset.json", "lmqConsumerOffset.json", "delayOffset.json"];

/// The files of the commit log, and what the root folder knows about them.
pub(super) struct CommitLogListing<'a> {
    options: &'a StoreOptions,
    disk: &'a dyn Disk,
    folders: &'a CommitLogFolders,
    checkpoint: Checkpoint,
    extent: Option<LogExtent>,
    pub listed: Vec<(PathBuf, DirectoryEntry)>,
    /// The log has checksums, so other brokers can replace single files.
    pub can_heal: bool,
    pub is_of_member: bool,
}

/// A file of the log that is not empty.
struct ListedLogFile<'a> {
    path: &'a Path,
    base: u64,
    end: u64,
}

impl<'a> CommitLogListing<'a> {
    pub(crate) fn examine(
        options: &'a StoreOptions,
        disk: &'a dyn Disk,
        folders: &'a CommitLogFolders,
    ) -> DiskResult<Self> {
        // Read these before the list, because the log of a running broker grows.
        let checkpoint = CheckpointFile::new(&options.root).read(disk)?;
        let extent = LogExtent::read(disk, &options.root)?.filter(|_| !checkpoint.is_javas());
        let has_size = |len: u64| options.commit_log_file_size.resolve(Some(len)) == len;
        let checksummed_end = summed_files(disk, &options.root)?.pop();
        Ok(Self {
            options,
            disk,
            folders,
            checkpoint,
            extent,
            listed: folders.list(disk)?,
            can_heal: checksummed_end.is_some_and(|file| has_size(file.end - file.start)),
            is_of_member: !disk.list(&options.root.join("raft"))?.is_empty(),
        })
    }

    pub(crate) fn find_missing(&self) -> DiskResult<Option<StartupBlocker>> {
        if let Some(link) = self.broken_link()? {
            return Ok(Some(link));
        }
        let files: Vec<_> = self.listed.iter().filter_map(ListedLogFile::of).collect();
        if files.is_empty() || self.is_blank(&files)? {
            return self.whole_log();
        }
        if let Some(missing) = self.root()? {
            return Ok(Some(missing));
        }
        match self.some_files(&files)? {
            None => self.other_log(&files),
            missing => Ok(missing),
        }
    }

    /// Operators put the queues or the tables on another disk with a symbolic link.
    fn broken_link(&self) -> DiskResult<Option<StartupBlocker>> {
        const STORE_FOLDERS: [&str; 5] =
            ["config", "consumequeue", "batchconsumequeue", "timerlog", "raft"];
        let root = &self.options.root;
        let listed = self.disk.list(root)?.into_iter();
        let links = listed.filter(|entry| !entry.is_dir && STORE_FOLDERS.contains(&&*entry.name));
        let leads_nowhere = |path: &PathBuf| self.disk.space(path).is_err_and(|e| e.is_not_found());
        let what = "this link leads nowhere. Mount the disk, or correct the link. If the files are \
                    lost, remove the link";
        let path = links.map(|link| root.join(link.name)).find(leads_nowhere);
        Ok(path.map(|path| StartupBlocker { path, what: what.to_owned() }))
    }

    fn flushed(&self) -> u64 {
        self.checkpoint.own.map_or(0, |own| own.flushed)
    }

    /// Returns true if the only file never got a message, although the log had some. A start on an
    /// empty mount point leaves such a file there.
    fn is_blank(&self, files: &[ListedLogFile<'_>]) -> DiskResult<bool> {
        let [ListedLogFile { path, base: 0, .. }] = files else { return Ok(false) };
        let had_messages = self.flushed() > 0 || self.checkpoint.is_javas();
        if !had_messages || self.can_heal || self.is_of_member {
            return Ok(false);
        }
        Ok(!has_entries(path.parent().unwrap_or(path), self.disk)?
            && dirty_bytes(&*self.disk.open_read(path)?, 0)? == 0)
    }

    fn whole_log(&self) -> DiskResult<Option<StartupBlocker>> {
        if self.extent.is_some_and(LogExtent::is_empty) {
            return Ok(None);
        }
        let Some(witness) = self.witness()? else { return Ok(None) };
        let others: Vec<_> = self.folders.all()[1..].iter().map(|dir| dir.display()).collect();
        let others: String = others.iter().map(|dir| format!(" or in {dir}")).collect();
        let what = format!(
            "there is no commit log in this folder{others}, but {} shows that the store had \
             messages. {MOUNT_ADVICE}. {SET_ASIDE_ADVICE}",
            witness.display()
        );
        Ok(Some(StartupBlocker { path: self.folders.first().to_owned(), what }))
    }

    /// Returns a file or folder that exists only if the log had a message.
    fn witness(&self) -> DiskResult<Option<PathBuf>> {
        let (root, disk) = (&self.options.root, self.disk);
        if self.flushed() > 0 || self.checkpoint.physic_timestamp > 0 {
            return Ok(Some(root.join("checkpoint")));
        }
        for queues in ["consumequeue", "batchconsumequeue"].map(|name| root.join(name)) {
            if found_file_size(disk, &queues, 1)?.is_some() {
                return Ok(Some(queues));
            }
        }
        let timers = root.join("timerlog");
        if has_entries(&timers, disk)? {
            return Ok(Some(timers));
        }
        if self.options.is_copy {
            // A slave copies its master's tables before it has a message.
            return Ok(None);
        }
        let config = root.join("config");
        let timer = config.join("timercheck");
        if TimerCheckpoint::decode(&disk.read_whole(&timer)?.unwrap_or_default()).queue_offset > 0 {
            return Ok(Some(timer));
        }
        for name in OFFSET_TABLES {
            for path in [config.join(name), config.join(format!("{name}.bak"))] {
                let content = disk.read_whole(&path)?.unwrap_or_default();
                match skua_protocol::json::from_trusted::<Value>(&content) {
                    Ok(table) if has_progress(&table["offsetTable"]) => return Ok(Some(path)),
                    Ok(_) => break,
                    Err(_) => {}
                }
            }
        }
        Ok(None)
    }

    /// Finds a log with messages whose root folder is away.
    fn root(&self) -> DiskResult<Option<StartupBlocker>> {
        const STORE_FILE_NAMES: [&str; 4] = ["config", "checkpoint", "consumequeue", "abort"];
        let root = &self.options.root;
        if self.disk.list(root)?.iter().any(|entry| STORE_FILE_NAMES.contains(&&*entry.name)) {
            return Ok(None);
        }
        for folder in self.folders.all().iter().filter(|folder| !folder.starts_with(root)) {
            if has_entries(folder, self.disk)? {
                let what = format!(
                    "there are no topics, offsets or queues in this folder, but {} \
                     (storePathCommitLog) has messages. Mount the disk, or correct \
                     storePathRootDir. If the folder is lost, create {} to go on with the messages \
                     alone. {SET_ASIDE_ADVICE}",
                    folder.display(),
                    root.join("config").display()
                );
                return Ok(Some(StartupBlocker { path: root.clone(), what }));
            }
        }
        Ok(None)
    }

    /// Finds a log that lacks its oldest, its newest or other files.
    fn some_files(&self, files: &[ListedLogFile<'_>]) -> DiskResult<Option<StartupBlocker>> {
        let (Some(first), Some(last)) = (files.first(), files.last()) else { return Ok(None) };
        let (root, all) = (&self.options.root, self.folders.all());
        let is_empty = |dir: &&PathBuf| !files.iter().any(|file| file.path.parent() == Some(dir));
        let empty = all.iter().find(is_empty);
        let extent = self.extent.filter(|extent| !extent.is_empty());
        // With all folders in place, an operator has deleted old files, or single files are lost.
        let is_away = empty.is_some() || extent.is_some_and(|it| it.folders > all.len() as u64);
        let end = extent.filter(|_| is_away).map_or(0, |extent| extent.end).max(self.flushed());
        let forget = |names: &[&str]| {
            let paths: Vec<_> =
                names.iter().map(|it| root.join(it).display().to_string()).collect();
            format!("If the files are lost, delete {} to go on without them", paths.join(" and "))
        };
        // A shortened file is damage of another kind.
        let len = files.iter().map(|file| file.end - file.base).max().unwrap_or(0);
        let gap = files.windows(2).find(|pair| pair[1].base - pair[0].base > len);
        let (at, otherwise) = if let Some(pair) = gap.filter(|_| is_away) {
            (pair[0].end, SET_ASIDE_ADVICE.to_owned())
        } else if let Some(extent) = extent.filter(|it| is_away && it.start < first.base) {
            (extent.start, forget(&[LOG_EXTENT_FILE]))
        } else if last.end < end && (is_away || (!self.is_repaired() && self.has_size(last, len))) {
            let names = ["checkpoint", LOG_EXTENT_FILE];
            (
                last.end,
                format!(
                    "{}. {SET_ASIDE_ADVICE}",
                    forget(&names[..1 + usize::from(extent.is_some())])
                ),
            )
        } else if is_away && self.checkpoint.is_javas() && self.is_full(last)? {
            (last.end, format!("{}. {SET_ASIDE_ADVICE}", forget(&["checkpoint"])))
        } else {
            return Ok(None);
        };
        let what = format!(
            "the commit log had a file for physical offset {at}, but it is missing. {MOUNT_ADVICE}. \
             {otherwise}"
        );
        let path = empty.map_or(self.folders.first(), |dir| dir).to_owned();
        Ok(Some(StartupBlocker { path, what }))
    }

    /// Returns true if the start may complete or cut a log that does not fit the checkpoint.
    fn is_repaired(&self) -> bool {
        self.can_heal
            || self.is_of_member
            || self.options.ends_at.is_some()
            || self.options.on_damage != crate::CorruptionPolicy::Stop
    }

    /// Finds the log of another store, for example one that lies under the mount point. The own log
    /// has a record that ends where the checkpoint says, and is not newer than the checkpoint.
    fn other_log(&self, files: &[ListedLogFile<'_>]) -> DiskResult<Option<StartupBlocker>> {
        let flushed = self.flushed();
        let file = files.iter().find(|file| file.base < flushed && flushed < file.end);
        let Some(file) = file.filter(|_| !self.is_repaired() && !self.options.is_copy) else {
            return Ok(None);
        };
        // Without complete queues, recovery reads the whole log and judges it.
        let queues = self.options.root.join("consumequeue");
        let is_rebuilding = self.checkpoint.own.is_some_and(|own| own.dispatched <= files[0].base);
        if is_rebuilding || found_file_size(self.disk, &queues, 1)?.is_none() {
            return Ok(None);
        }
        let (opened, end) = (self.disk.open_read(file.path)?, flushed - file.base);
        let newest = self.checkpoint.physic_timestamp;
        // After a crash, a record after the checkpoint may be torn.
        let was_closed = self.disk.read_whole(&self.options.root.join("abort"))?.is_none();
        let next = if was_closed { store_time_at(&*opened, end)? } else { None };
        if next.is_none_or(|time| time >= newest) && has_record_before(&*opened, end, newest)? {
            return Ok(None);
        }
        let checkpoint = self.options.root.join("checkpoint");
        let what = format!(
            "this is not the commit log that {0} describes, because it lacks the record that ends \
             at physical offset {flushed}. {MOUNT_ADVICE}. If this is the right log, it is damaged or an \
             older copy: delete {0} to go on with it. {SET_ASIDE_ADVICE}",
            checkpoint.display()
        );
        Ok(Some(StartupBlocker { path: file.path.to_owned(), what }))
    }

    fn has_size(&self, file: &ListedLogFile<'_>, len: u64) -> bool {
        file.end - file.base == self.options.commit_log_file_size.resolve(Some(len))
    }

    /// Java's checkpoint has no offsets. But Java ends a file only to write into the next one.
    fn is_full(&self, file: &ListedLogFile<'_>) -> DiskResult<bool> {
        let mut is_full = false;
        let (path, base, len) = (file.path.to_owned(), Some(file.base), file.end - file.base);
        walk_log(self.disk, &[LogFile { path, base, len }], file.base, &mut |_, piece| {
            is_full = matches!(piece, LogScanItem::EndOfFile);
            ControlFlow::Continue(())
        })?;
        Ok(is_full)
    }
}

impl<'a> ListedLogFile<'a> {
    fn of((path, listed): &'a (PathBuf, DirectoryEntry)) -> Option<Self> {
        let base = base_of(&listed.name).filter(|_| listed.len > 0)?;
        Some(Self { path, base, end: base.saturating_add(listed.len) })
    }
}

/// The length of a record's first two fields: its size and its magic code.
const HEADER_LEN: usize = 8;

fn record_size(head: [u8; HEADER_LEN]) -> Option<u64> {
    let head = u64::from_be_bytes(head);
    [MAGIC_V1, MAGIC_V2].contains(&(head as u32)).then_some(head >> 32)
}

/// Returns true if a record that is not newer than `newest` ends at `end`. Searches backwards, so
/// it reads the whole file only if there is none.
fn has_record_before(file: &dyn DiskFile, end: u64, newest: u64) -> DiskResult<bool> {
    const READ_CHUNK_BYTES: u64 = 64 << 10;
    let mut bytes = Vec::new();
    for from in (0..end.div_ceil(READ_CHUNK_BYTES)).rev().map(|step| step * READ_CHUNK_BYTES) {
        bytes.resize((end - from).min(READ_CHUNK_BYTES + HEADER_LEN as u64 - 1) as usize, 0);
        file.read_at(&mut bytes, from)?;
        for (at, head) in (from..).zip(bytes.windows(HEADER_LEN)) {
            if head.first_chunk().and_then(|head| record_size(*head)) == Some(end - at)
                && store_time_at(file, at)?.is_some_and(|time| time <= newest)
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The store time of the record at `at`; `None` if no record begins there.
fn store_time_at(file: &dyn DiskFile, at: u64) -> DiskResult<Option<u64>> {
    let (mut head, left) = ([0; HEADER_LEN], file.len().saturating_sub(at));
    if left >= HEADER_LEN as u64 {
        file.read_at(&mut head, at)?;
    }
    let Some(size) = record_size(head).filter(|size| *size <= left) else { return Ok(None) };
    let mut bytes = vec![0; size as usize];
    file.read_at(&mut bytes, at)?;
    let record = Record::parse_with(&bytes, false).ok();
    Ok(record.map(|record| record.store_timestamp().0.max(0) as u64))
}

fn has_progress(offsets: &Value) -> bool {
    match offsets {
        Value::Object(table) => table.values().any(has_progress),
        offset => offset.as_u64().is_some_and(|offset| offset > 0),
    }
}
