//! The store's only access to files.
//!
//! [`RealDisk`] is the machine's file system. [`SimDisk`] is a simulated one in memory that loses,
//! tears and fails, controlled by a seed. The store accesses files only through the traits in this
//! module, so tests can simulate every crash.

mod real;
mod sim;
mod window;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use skua_protocol::Millis;
use skua_protocol::sync::lock;

pub use real::RealDisk;
pub use sim::{CrashKind, DiskCallCounts, DiskFaults, SimDisk, SyncStall};
pub(crate) use window::WindowSlice;
pub use window::{MappedWindow, WindowReader, WindowWriter};

/// Error of a call to the disk.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot {call} {}: {cause}", path.display())]
pub struct DiskError {
    /// The attempted action, as a verb such as "open".
    pub call: &'static str,
    pub path: PathBuf,
    #[source]
    pub cause: Arc<io::Error>,
}

#[derive(Debug, thiserror::Error)]
#[error("physical offset {0} is damaged, and a broker that may have a copy cannot be reached")]
struct NoIntactReplica(u64);

impl DiskError {
    pub fn new(call: &'static str, path: &Path, cause: impl Into<io::Error>) -> Self {
        Self { call, path: path.to_owned(), cause: Arc::new(cause.into()) }
    }

    /// The error of a read that finds damage at physical offset `at` and waits for another broker.
    pub(crate) fn no_copy(path: &Path, at: u64) -> Self {
        Self::new("read", path, io::Error::other(NoIntactReplica(at)))
    }

    /// Returns true if bytes are damaged, and a broker that may have them cannot be reached now.
    pub(crate) fn waits_for_copy(&self) -> bool {
        self.cause.get_ref().is_some_and(|cause| cause.is::<NoIntactReplica>())
    }

    /// Returns true if something is missing that comes back: space on the disk, room in a quota,
    /// file descriptors, or the broker that has a copy of damaged bytes.
    pub fn is_temporary(&self) -> bool {
        let kind = self.cause.kind();
        matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            || self.wants_descriptors()
            || self.waits_for_copy()
    }

    /// Returns true if the error says nothing about the stored bytes. A reader must then ask again, and
    /// skip nothing.
    pub fn hides_content(&self) -> bool {
        self.is_temporary()
            || self.cause.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
    }

    /// The process, or the machine, has as many files open as it may. The disk was not asked.
    pub(crate) fn wants_descriptors(&self) -> bool {
        use rustix::io::Errno;
        let number = self.cause.raw_os_error();
        [Errno::MFILE, Errno::NFILE].into_iter().any(|errno| number == Some(errno.raw_os_error()))
    }

    /// Returns true if the call would have had to wait for the disk and was not allowed to. The
    /// disk is fine.
    pub(crate) fn would_block(&self) -> bool {
        self.cause.kind() == io::ErrorKind::WouldBlock
    }

    /// Returns true if a sync has failed. The kernel may then drop writes that had succeeded.
    pub(crate) fn is_of_sync(&self) -> bool {
        self.call.starts_with("sync") && !self.wants_descriptors()
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.cause.kind() == io::ErrorKind::NotFound
    }
}

pub type DiskResult<T> = Result<T, DiskError>;

/// Whether a read may wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockingMode {
    /// The read waits for the disk, and for other brokers if it finds damage in the log.
    ForDisk,
    /// The read waits for the disk. Damage in the log makes it fail with `WouldBlock`.
    OnlyForDisk,
    /// If the disk would be needed, the read fails with an error for which
    /// [`would_block`](DiskError::would_block) is true.
    Never,
}

impl dyn DiskFile {
    /// Reads into `into` from `offset` on.
    pub(crate) fn read(&self, into: &mut [u8], offset: u64, wait: BlockingMode) -> DiskResult<()> {
        match wait {
            BlockingMode::ForDisk | BlockingMode::OnlyForDisk => self.read_at(into, offset),
            BlockingMode::Never => self.read_cached(into, offset),
        }
    }
}

/// How a new file gets its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileAllocation {
    /// All blocks are reserved now, so that later writes cannot fail because the disk is full.
    Reserved,
    /// Blocks are allocated when they are written.
    Sparse,
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryEntry {
    pub name: String,
    /// Bytes; 0 for a directory.
    pub len: u64,
    pub is_dir: bool,
    /// Last change of the content; 0 for a directory.
    pub modified: Millis,
}

/// Space of a file system in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// Free space that this process may use.
    pub available: u64,
    /// All free space, including what is reserved for the administrator.
    pub free: u64,
}

impl DiskSpace {
    /// Returns the used percentage of the usable space, rounded up like `df` and Java (Java:
    /// `UtilAll.getDiskPartitionSpaceUsedPercent`).
    pub fn used_percent(&self) -> u8 {
        let used = u128::from(self.total.saturating_sub(self.free));
        let usable = used + u128::from(self.available);
        // At most 100, because `used` is never greater than `usable`.
        if usable == 0 { 100 } else { (used * 100).div_ceil(usable) as u8 }
    }

    /// Returns the bytes that can be written until more than `percent` are used.
    pub(crate) fn available_until(&self, percent: u8) -> u64 {
        let used = self.total.saturating_sub(self.free);
        let usable = u128::from(used) + u128::from(self.available);
        let limit = usable * u128::from(percent) / 100;
        u64::try_from(limit).unwrap_or(u64::MAX).saturating_sub(used)
    }
}

/// A locked file. Dropping this releases the lock.
pub trait DiskLock: Send + Sync + fmt::Debug {
    /// Whether RocketMQ or Skua 0.2.0 has held this lock since the last [`sign`](Self::sign). They
    /// write `lock` into the file at a start (Java: `DefaultMessageStore.start`).
    fn was_held_by_other(&self) -> bool {
        false
    }

    /// Marks the file as Skua's, durably.
    fn sign(&self) -> DiskResult<()> {
        Ok(())
    }
}

/// An open file system.
pub trait FileSystem: Send + Sync + fmt::Debug + 'static {
    /// Returns true if `dir` is on this file system.
    fn holds(&self, dir: &Path) -> bool;

    /// Makes all writes and all creations, renames and deletions of files on it durable.
    fn sync(&self) -> DiskResult<()>;
}

/// Files and directories.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> DiskResult<Arc<dyn DiskFile>>;

    /// Opens an existing file for reading only.
    fn open_read(&self, path: &Path) -> DiskResult<Arc<dyn DiskFile>> {
        self.open(path)
    }

    /// Creates a file of `len` zeros, and missing directories above it. Leaves no file after an
    /// error. The new file name is durable only after [`sync_dir`](Self::sync_dir).
    fn create(&self, path: &Path, len: u64, how: FileAllocation) -> DiskResult<Arc<dyn DiskFile>>;

    /// Writes `content` to a file, replaces an existing one, and syncs it.
    fn write_whole(&self, path: &Path, content: &[u8]) -> DiskResult<()>;
    /// Like [`write_whole`](Self::write_whole), but only the file's owner can read it.
    fn write_private(&self, path: &Path, content: &[u8]) -> DiskResult<()> {
        self.write_whole(path, content)
    }

    /// Returns the whole content; `None` if the file does not exist.
    fn read_whole(&self, path: &Path) -> DiskResult<Option<Vec<u8>>>;

    /// The text of a file; `None` if it does not exist. Bytes that are not UTF-8 are replaced.
    fn read_text(&self, path: &Path) -> DiskResult<Option<String>> {
        Ok(self.read_whole(path)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Gives a file new content. After a crash it has the old content or the new.
    fn replace(&self, path: &Path, content: &[u8]) -> DiskResult<()> {
        let path = self.resolve(path).unwrap_or_else(|| path.to_owned());
        let mut new = path.clone();
        new.as_mut_os_string().push(".tmp");
        self.write_whole(&new, content)?;
        self.rename(&new, &path)?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        self.sync_dir(dir.unwrap_or(Path::new(".")))
    }

    /// The path of a file or directory without links; `None` if it does not exist.
    fn resolve(&self, path: &Path) -> Option<PathBuf>;

    /// A number that a file keeps when it is written or renamed, and that a copy of it does not have.
    /// `None` if the file does not exist, or if this disk has no such numbers.
    fn identity(&self, _path: &Path) -> Option<u128> {
        None
    }

    fn exists(&self, path: &Path) -> bool {
        self.resolve(path).is_some()
    }

    /// Creates a directory, and missing ones above it. An existing one is not an error.
    fn create_dir(&self, dir: &Path) -> DiskResult<()>;

    /// Lists a directory, sorted by name. The list is empty if the directory does not exist.
    fn list(&self, dir: &Path) -> DiskResult<Vec<DirectoryEntry>>;

    /// Returns the names of up to `most` directories in `dir`, sorted. Reads no further entries.
    fn some_dirs(&self, dir: &Path, most: usize) -> DiskResult<Vec<String>> {
        let dirs = self.list(dir)?.into_iter().filter(|entry| entry.is_dir);
        Ok(dirs.take(most).map(|entry| entry.name).collect())
    }

    /// Deletes a file. A missing file is not an error.
    fn remove(&self, path: &Path) -> DiskResult<()>;

    /// Deletes a directory and its content. A missing directory is not an error.
    fn remove_dir(&self, dir: &Path) -> DiskResult<()>;

    /// Renames a file or directory. Replaces an existing file `to` atomically.
    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()>;

    /// Makes creations, renames and deletions of the direct entries of `dir` durable.
    fn sync_dir(&self, dir: &Path) -> DiskResult<()>;

    /// Like [`sync_dir`](Self::sync_dir), for use after deletions: a missing directory is not an
    /// error.
    fn sync_deletions(&self, dir: &Path) -> DiskResult<()> {
        match self.sync_dir(dir) {
            Err(cause) if cause.is_not_found() => Ok(()),
            synced => synced,
        }
    }

    fn space(&self, path: &Path) -> DiskResult<DiskSpace>;

    /// Opens the file system of `dir`, whose `sync` makes everything on it durable in one call.
    /// Returns `None` if that call would not report every write that failed since this open.
    fn file_system(&self, dir: &Path) -> DiskResult<Option<Arc<dyn FileSystem>>>;

    /// Locks the file that keeps a second broker, also a Java one, out of the directory (Java:
    /// `DefaultMessageStore`, an `fcntl` write lock on the file's first byte). Returns `None` if
    /// another process holds the lock.
    fn lock(&self, path: &Path) -> DiskResult<Option<Box<dyn DiskLock>>>;
}

/// One open file.
pub trait DiskFile: Send + Sync + fmt::Debug + 'static {
    fn path(&self) -> &Path;

    fn len(&self) -> u64;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Sets the length; new bytes are zero.
    fn set_len(&self, len: u64) -> DiskResult<()>;

    /// Reads into `into` from `offset` on. Returns an error if the file ends earlier.
    fn read_at(&self, into: &mut [u8], offset: u64) -> DiskResult<()>;

    /// Like [`read_at`](Self::read_at), but never waits for the disk. If it would have to, returns
    /// an error for which `would_block` is true.
    fn read_cached(&self, into: &mut [u8], offset: u64) -> DiskResult<()>;

    /// A hint that `range` will be read soon. Does not wait.
    fn will_need(&self, range: Range<u64>);

    fn write_at(&self, bytes: &[u8], offset: u64) -> DiskResult<()>;

    /// Returns the ranges after `from` that may contain bytes other than zero. Does not read them.
    fn data(&self, from: u64) -> DiskResult<Vec<Range<u64>>>;

    /// Fills `range` with zeros. `how` says whether its blocks stay reserved.
    fn zero(&self, range: Range<u64>, how: FileAllocation) -> DiskResult<()>;

    /// Maps `range` as a writable window. Its first `published` bytes count as written. `range`
    /// must begin at a multiple of `WINDOW_ALIGNMENT`. Returns an error if it overlaps a window
    /// that is still in use.
    fn window(
        &self,
        range: Range<u64>,
        published: usize,
        by: WriteMethod,
    ) -> DiskResult<WindowWriter>;

    /// Makes all written content durable, including writes through windows.
    fn sync(&self) -> DiskResult<()>;

    /// Like [`sync`](Self::sync), but the content from `end` on may stay unsynced.
    fn sync_before(&self, end: u64) -> DiskResult<()>;
}

/// How writes through a window reach the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMethod {
    /// Through mapped pages. This is the cheapest way to write. A flush, however, makes each mapped
    /// page read-only again and interrupts all processors for that.
    Mapping,
    /// Through system calls; pages are mapped only for readers. This is cheaper if each append is
    /// flushed (`docs/inside/performance.md`). One call writes many small records.
    Call,
}

/// Every window begins at a multiple of this, which is the largest page size in use.
pub(crate) const WINDOW_ALIGNMENT: u64 = 64 * 1024;

/// The windows in use on one open file.
#[derive(Debug, Default)]
struct WindowsInUse(std::sync::Mutex<Vec<(Range<u64>, std::sync::Weak<MappedWindow>)>>);

impl WindowsInUse {
    /// Calls `make` and adds the new window. Returns an error if `range` overlaps a window in use.
    fn add(
        &self,
        path: &Path,
        range: Range<u64>,
        make: impl FnOnce() -> DiskResult<WindowWriter>,
    ) -> DiskResult<WindowWriter> {
        let mut in_use = lock(&self.0);
        in_use.retain(|(_, window)| window.upgrade().is_some_and(|window| !window.is_retired()));
        if in_use.iter().any(|(other, _)| other.start < range.end && range.start < other.end) {
            let cause = io::Error::other(format!("bytes {range:?} are in use by another window"));
            return Err(DiskError::new("map a window of", path, cause));
        }
        let writer = make()?;
        in_use.push((range, Arc::downgrade(writer.reader())));
        Ok(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_space_until_a_limit_leaves_out_used_and_reserved_bytes() {
        let space = DiskSpace { total: 1100, free: 700, available: 600 };
        assert_eq!(
            [30, 40, 75, 100].map(|percent| space.available_until(percent)),
            [0, 0, 350, 600]
        );
    }
}
