//! A simulated disk in memory that crashes, loses, tears and fails, controlled by a seed.
//!
//! The disk has two states: what a program sees (the page cache), and what would survive a power
//! cut. A power cut keeps any subset of the unsynced sectors of each file, each in any state it has
//! had. It keeps the first of the unsynced creations, renames and deletions. A crash of the
//! process keeps everything that was written up to the call in which it happened.

mod file;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use skua_protocol::Millis;
use skua_protocol::blocking::assert_may_wait;
use skua_protocol::sync::{lock, yield_thread};

use super::{
    DirectoryEntry, Disk, DiskError, DiskFile, DiskLock, DiskResult, DiskSpace, FileAllocation,
    FileSystem, WindowsInUse,
};
use file::SimFile;
use state::{DirectoryChange, Inode, SimDiskState, names_below};

/// The unit in which a file gets space.
const BLOCK_BYTES: usize = 4096;

/// How the machine went down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// The process ends; the page cache survives.
    Process,
    /// Power cut: only synced data is sure to survive.
    Power,
}

/// Faults to inject.
#[derive(Clone, Debug, Default)]
pub struct DiskFaults {
    /// The machine crashes after this many modifying calls, in the middle of the next one.
    pub crash_in: Option<u64>,
    /// After this many writes, all further writes fail.
    pub write_fails_in: Option<u64>,
    /// After this many syncs, one sync fails. The data that it should have saved is never saved.
    pub sync_fails_in: Option<u64>,
    /// The disk is full: no file can be created. A write to a file without reserved blocks fails
    /// half of the time, and then writes only a part. So does the write of a whole file that needs
    /// more blocks than it had.
    pub no_space: bool,
    /// Nothing can be deleted.
    pub remove_fails: bool,
    /// The disk refuses every path that has a file or directory with this name.
    pub refused_name: Option<String>,
    /// Available bytes that the disk reports, of 2^40. `None`: the real number.
    pub available: Option<u64>,
    /// The disk reports no available bytes for this folder.
    pub full_folder: Option<PathBuf>,
}

/// Syncs that do not return until the stall is taken away.
#[derive(Clone, Debug)]
pub struct SyncStall {
    /// Only files and directories below this path stall.
    pub below: PathBuf,
    /// True if a sync saves its data first. It then lacks what is written while it waits.
    pub saves_first: bool,
}

/// Counts the calls of a disk. Tests compare this at two sizes of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCallCounts {
    /// All calls, also those that sync.
    pub calls: u64,
    pub syncs: u64,
    /// Entries of directories that were listed.
    pub listed: u64,
    pub written_bytes: u64,
}

/// The simulated disk. Clones share their content.
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<SimDiskState>>,
}

#[derive(Debug)]
struct SimFileSystem {
    disk: SimDisk,
    boot: u64,
    dir: PathBuf,
}

impl FileSystem for SimFileSystem {
    fn holds(&self, _: &Path) -> bool {
        true
    }

    fn sync(&self) -> DiskResult<()> {
        let synced = self.disk.stalling(&self.dir, || {
            let mut state = lock(&self.disk.state);
            state.alive(self.boot).and_then(|()| state.sync_all())
        });
        synced.map_err(|e| DiskError::new("sync the file system of", &self.dir, e))
    }
}

impl SimDisk {
    pub fn new(seed: u64) -> Self {
        Self { state: Arc::new(Mutex::new(SimDiskState::new(seed))) }
    }

    pub fn set_faults(&self, faults: DiskFaults) {
        lock(&self.state).faults = faults;
    }

    /// Begins or ends a stall. A reboot also ends it.
    pub fn set_stall(&self, stall: Option<SyncStall>) {
        lock(&self.state).stall = stall;
    }

    /// Makes all calls fail until the next [`reboot`](Self::reboot), also those that stall now.
    pub fn go_down(&self) {
        let mut state = lock(&self.state);
        (state.down, state.stall) = (true, None);
    }

    /// Sets the modification time for further writes.
    pub fn set_time(&self, now: Millis) {
        lock(&self.state).now = now;
    }

    /// If `cold`, every read that must not wait for the disk fails.
    pub fn set_cold(&self, cold: bool) {
        lock(&self.state).cold = cold;
    }

    /// Returns the work of this disk since the last call.
    pub fn take_work(&self) -> DiskCallCounts {
        std::mem::take(&mut lock(&self.state).work)
    }

    pub fn is_down(&self) -> bool {
        lock(&self.state).down
    }

    /// Restarts the machine or the process after a crash. Files opened before can no longer be
    /// used, locks are released, and faults are removed.
    pub fn reboot(&self, crash: CrashKind) {
        lock(&self.state).reboot(crash);
    }

    /// Returns a copy of the disk with the present content, like a backup.
    pub fn copy(&self) -> Self {
        let mut state = lock(&self.state).copy();
        state.reboot(CrashKind::Process);
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Replaces the content by that of `backup`. No file may be open.
    pub fn restore(&self, backup: &Self) {
        let (copy, mut state) = (lock(&backup.state).clone(), lock(&self.state));
        let boot = state.boot;
        *state = copy;
        state.boot = boot + 1;
    }

    /// Changes bytes of a file without the store's knowledge, like a bad disk.
    pub fn damage(&self, path: &Path, offset: u64, bytes: &[u8]) {
        let mut state = lock(&self.state);
        let inode = state.names[path];
        state.inodes[inode].write(bytes, offset);
        state.sync(inode).expect("no fault is set on a disk that is being damaged");
    }

    fn run<T>(
        &self,
        call: &'static str,
        path: &Path,
        run: impl FnOnce(&mut SimDiskState) -> io::Result<T>,
    ) -> DiskResult<T> {
        // The kernel has the names of recent files in memory, but a folder may need the disk.
        if !matches!(call, "open" | "ask the space of") {
            assert_may_wait(format_args!("the disk to {call} {}", path.display()));
        }
        let mut state = lock(&self.state);
        let boot = state.boot;
        state.work.calls += 1;
        if let Some(name) = &state.faults.refused_name
            && path.iter().any(|part| part == name.as_str())
        {
            return Err(DiskError::new(call, path, io::ErrorKind::InvalidFilename));
        }
        state.alive(boot).and_then(|()| run(&mut state)).map_err(|e| DiskError::new(call, path, e))
    }

    /// Runs a sync of `path`, and waits before or after it while there is a [`SyncStall`].
    fn stalling<T>(&self, path: &Path, sync: impl FnOnce() -> T) -> T {
        lock(&self.state).work.syncs += 1;
        assert_may_wait(format_args!("a sync of {}", path.display()));
        let saves_first = || {
            let state = lock(&self.state);
            let stall = state.stall.as_ref().filter(|stall| path.starts_with(&stall.below));
            stall.map(|stall| stall.saves_first)
        };
        while saves_first() == Some(false) {
            yield_thread();
        }
        let synced = sync();
        while saves_first().is_some() {
            yield_thread();
        }
        synced
    }

    fn sync_with(
        &self,
        call: &'static str,
        path: &Path,
        sync: impl FnOnce(&mut SimDiskState) -> io::Result<()>,
    ) -> DiskResult<()> {
        self.stalling(path, || self.run(call, path, sync))
    }

    fn file(&self, state: &SimDiskState, path: &Path, inode: usize) -> Arc<dyn DiskFile> {
        Arc::new(SimFile {
            disk: self.clone(),
            boot: state.boot,
            path: path.to_owned(),
            inode,
            windows: WindowsInUse::default(),
        })
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> DiskResult<Arc<dyn DiskFile>> {
        self.run("open", path, |state| match state.names.get(path) {
            Some(inode) => Ok(self.file(state, path, *inode)),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }

    fn create(&self, path: &Path, len: u64, how: FileAllocation) -> DiskResult<Arc<dyn DiskFile>> {
        self.run("create", path, |state| {
            if state.names.contains_key(path) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            if state.faults.no_space {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let inode = state.inodes.len();
            let sparse = how == FileAllocation::Sparse;
            state.inodes.push(Inode { modified: state.now, sparse, ..Inode::default() });
            state.change_names(DirectoryChange::Create(path.to_owned(), inode));
            // A crash can happen between the creation of the file and setting its length.
            state.may_crash()?;
            state.inodes[inode].content = vec![0; len as usize];
            state.inodes[inode].durable = vec![0; len as usize];
            Ok(self.file(state, path, inode))
        })
    }

    fn write_whole(&self, path: &Path, content: &[u8]) -> DiskResult<()> {
        self.sync_with("write", path, |state| {
            let mut room = 0;
            let inode = match state.names.get(path) {
                Some(inode) => {
                    let inode = *inode;
                    room = state.inodes[inode].content.len().next_multiple_of(BLOCK_BYTES);
                    state.inodes[inode].content.clear();
                    state.inodes[inode].durable.clear();
                    inode
                }
                None => {
                    let inode = state.inodes.len();
                    state.inodes.push(Inode { modified: state.now, ..Inode::default() });
                    state.change_names(DirectoryChange::Create(path.to_owned(), inode));
                    inode
                }
            };
            if state.faults.no_space && content.len() > room && state.below(2) == 0 {
                state.store(inode, &content[..room], 0)?;
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.write(inode, content, 0)?;
            state.sync(inode)
        })
    }

    fn read_whole(&self, path: &Path) -> DiskResult<Option<Vec<u8>>> {
        self.run("read", path, |state| {
            Ok(state.names.get(path).map(|inode| state.inodes[*inode].content.clone()))
        })
    }

    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        names_below(&lock(&self.state).names, path).next().map(|_| path.to_owned())
    }

    fn identity(&self, path: &Path) -> Option<u128> {
        let state = lock(&self.state);
        Some(u128::from(state.copies) << 64 | *state.names.get(path)? as u128)
    }

    fn create_dir(&self, dir: &Path) -> DiskResult<()> {
        self.run("create", dir, |state| {
            state.dirs.extend(dir.ancestors().map(Path::to_owned));
            Ok(())
        })
    }

    fn list(&self, dir: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        self.run("list", dir, |state| {
            let mut listed = BTreeMap::new();
            for (path, inode) in names_below(&state.names, dir) {
                let Ok(below) = path.strip_prefix(dir) else { continue };
                let mut parts = below.components();
                let Some(name) = parts.next() else { continue };
                let Some(name) = name.as_os_str().to_str() else { continue };
                let is_dir = parts.next().is_some();
                let len = if is_dir { 0 } else { state.inodes[*inode].content.len() as u64 };
                let modified = if is_dir { Millis(0) } else { state.inodes[*inode].modified };
                let entry = DirectoryEntry { name: name.to_owned(), len, is_dir, modified };
                listed.insert(name.to_owned(), entry);
            }
            state.work.listed += listed.len() as u64;
            Ok(listed.into_values().collect())
        })
    }

    fn some_dirs(&self, dir: &Path, most: usize) -> DiskResult<Vec<String>> {
        self.run("list", dir, |state| {
            let mut names: Vec<String> = Vec::new();
            for (path, _) in names_below(&state.names, dir) {
                let mut parts = path.strip_prefix(dir).into_iter().flatten();
                let Some((name, _)) = parts.next().zip(parts.next()) else { continue };
                if names.len() >= most {
                    break;
                }
                if names.last().is_none_or(|last| name != &**last) {
                    names.extend(name.to_str().map(str::to_owned));
                }
            }
            state.work.listed += names.len() as u64;
            Ok(names)
        })
    }

    fn remove(&self, path: &Path) -> DiskResult<()> {
        self.run("delete", path, |state| {
            if state.faults.remove_fails {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            state.may_crash()?;
            if state.names.contains_key(path) {
                state.change_names(DirectoryChange::Remove(path.to_owned()));
            }
            Ok(())
        })
    }

    fn remove_dir(&self, dir: &Path) -> DiskResult<()> {
        self.run("delete", dir, |state| {
            let under: Vec<PathBuf> =
                names_below(&state.names, dir).map(|(path, _)| path.clone()).collect();
            for path in under {
                state.may_crash()?;
                state.change_names(DirectoryChange::Remove(path));
            }
            state.dirs.retain(|other| !other.starts_with(dir));
            Ok(())
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.run("rename", from, |state| {
            state.may_crash()?;
            if names_below(&state.names, from).next().is_none() {
                return Err(io::ErrorKind::NotFound.into());
            }
            if !state.names.contains_key(from) {
                state.rename_dirs(from, to);
            }
            state.change_names(DirectoryChange::Rename(from.to_owned(), to.to_owned()));
            Ok(())
        })
    }

    fn sync_dir(&self, dir: &Path) -> DiskResult<()> {
        self.sync_with("sync directory", dir, |state| {
            state.may_crash()?;
            if !state.dirs.contains(dir) {
                return Err(io::ErrorKind::NotFound.into());
            }
            let journal = std::mem::take(&mut state.journal);
            for change in journal {
                let went_with_its_dir = || {
                    matches!(&change,
                        DirectoryChange::Create(path, _) | DirectoryChange::Remove(path)
                        if is_gone_below(dir, path, &state.names))
                };
                if change.is_under(dir) || went_with_its_dir() {
                    change.apply(&mut state.durable_names);
                } else {
                    state.journal.push(change);
                }
            }
            Ok(())
        })
    }

    fn space(&self, path: &Path) -> DiskResult<DiskSpace> {
        self.run("ask the space of", path, |state| {
            let total = 1 << 40;
            let used = state.names.values().map(|inode| state.inodes[*inode].content.len() as u64);
            let is_full =
                state.faults.no_space || state.faults.full_folder.as_deref() == Some(path);
            let available = if is_full { 0 } else { total - used.sum::<u64>() };
            let available = state.faults.available.unwrap_or(available).min(total);
            Ok(DiskSpace { total, available, free: available })
        })
    }

    fn file_system(&self, dir: &Path) -> DiskResult<Option<Arc<dyn FileSystem>>> {
        self.run("open", dir, |state| {
            let (disk, dir) = (self.clone(), dir.to_owned());
            let opened = SimFileSystem { disk, boot: state.boot, dir };
            Ok(Some(Arc::new(opened) as Arc<dyn FileSystem>))
        })
    }

    fn lock(&self, path: &Path) -> DiskResult<Option<Box<dyn DiskLock>>> {
        self.run("lock", path, |state| {
            if !state.locks.insert(path.to_owned()) {
                return Ok(None);
            }
            state.dirs.extend(path.ancestors().skip(1).map(Path::to_owned));
            let lock = SimLock { disk: self.clone(), boot: state.boot, path: path.to_owned() };
            Ok(Some(Box::new(lock) as Box<dyn DiskLock>))
        })
    }
}

/// Returns true if the directory under `dir` that contained `path` was deleted. Syncing `dir` then
/// makes the deletion of `path` durable as well.
fn is_gone_below(dir: &Path, path: &Path, names: &BTreeMap<PathBuf, usize>) -> bool {
    let Ok(below) = path.strip_prefix(dir) else { return false };
    let Some(first) = below.components().next() else { return false };
    let child = dir.join(first);
    names_below(names, &child).next().is_none()
}

#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    boot: u64,
    path: PathBuf,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = lock(&self.disk.state);
        if state.boot == self.boot {
            state.locks.remove(&self.path);
        }
    }
}

#[cfg(test)]
mod tests;
