//! The disk as a server's process sees it: with the page cache, failing calls and planted mistakes.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;
use skua_seeds::Random;
use skua_store::disk::{
    DirectoryEntry, DiskError, DiskFile, DiskLock, DiskResult, DiskSpace, FileAllocation,
    FileSystem, SimDisk, WindowWriter,
};
use skua_store::{Disk, WriteMethod};

use self::FailingCalls::{Lists, Opens, Reads, Removals, WholeReads, WholeWrites, Writes};
use crate::planted::InjectedBug;

#[derive(Debug, Default)]
pub(crate) struct PageCache {
    /// The files that have been used since the kernel dropped its clean pages; `None` if it never has.
    files: Mutex<Option<BTreeSet<PathBuf>>>,
    mounts: Mutex<u64>,
}

impl PageCache {
    pub(crate) fn remount(&self) {
        *lock(&self.mounts) += 1;
    }

    pub(crate) fn mounts(&self) -> u64 {
        *lock(&self.mounts)
    }

    pub(crate) fn evict(&self) {
        *lock(&self.files) = Some(BTreeSet::new());
    }

    fn load(&self, path: &Path) {
        if let Some(files) = &mut *lock(&self.files) {
            files.insert(path.to_owned());
        }
    }

    fn has(&self, path: &Path) -> bool {
        lock(&self.files).as_ref().is_none_or(|files| files.contains(path))
    }
}

/// The calls that fail for a while. A failed call changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailingCalls {
    /// `EMFILE` for each call that needs a new file descriptor.
    Opens,
    /// `EIO` for reads.
    Reads,
    /// `EIO` for writes and for changes of folders.
    Writes,
    /// `EIO` only for the reads of whole files, such as those of tables.
    WholeReads,
    /// `EIO` only for the writes of whole files.
    WholeWrites,
    /// `EIO` only for the reads of folders.
    Lists,
    /// `EIO` only for the deletion of files and folders.
    Removals,
}

/// A random part of all kinds of files, also of those that do not exist yet. Paths that differ only in
/// their digits are of one kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileKinds {
    pub one_in: u64,
    pub salt: u64,
}

impl FileKinds {
    fn has(self, path: &Path) -> bool {
        let letters = path.as_os_str().as_encoded_bytes().iter().filter(|it| !it.is_ascii_digit());
        let hash = letters.fold(self.salt, |hash, byte| Random(hash ^ u64::from(*byte)).number());
        hash.is_multiple_of(self.one_in)
    }
}

#[derive(Debug)]
pub(crate) struct CallFault {
    pub calls: FailingCalls,
    pub below: PathBuf,
    /// `None` for all files below that path.
    pub files: Option<FileKinds>,
    pub one_in: u64,
    pub dice: Random,
}

#[derive(Debug, Default)]
pub(crate) struct CallErrors(Mutex<Option<CallFault>>);

impl CallErrors {
    pub(crate) fn set(&self, fault: Option<CallFault>) {
        *lock(&self.0) = fault;
    }

    pub(crate) fn is_on(&self) -> bool {
        lock(&self.0).is_some()
    }

    /// True if the page cache must not hide the failing reads of this file.
    fn bypasses_cache(&self, path: &Path) -> bool {
        let fault = lock(&self.0);
        let files = fault.as_ref().filter(|it| it.calls == Reads).and_then(|it| it.files);
        files.is_some_and(|files| files.has(path))
    }

    fn check(&self, call: &'static str, kinds: &[FailingCalls], path: &Path) -> DiskResult<()> {
        const EIO: i32 = 5;
        const EMFILE: i32 = 24;
        if let Some(CallFault { calls, below, files, one_in, dice }) = &mut *lock(&self.0)
            && kinds.contains(calls)
            && path.starts_with(below)
            && files.is_none_or(|files| files.has(path))
            && dice.one_in(*one_in)
        {
            let number = if *calls == Opens { EMFILE } else { EIO };
            return Err(DiskError::new(call, path, io::Error::from_raw_os_error(number)));
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct ProcessDisk {
    pub errors: Arc<CallErrors>,
    pub disk: SimDisk,
    pub cache: Arc<PageCache>,
    pub planted: Option<InjectedBug>,
}

impl ProcessDisk {
    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        let skips_syncs = self.planted.is_some_and(|planted| planted.skips_sync_of(file.path()));
        Arc::new(ProcessFile {
            file,
            errors: self.errors.clone(),
            cache: self.cache.clone(),
            skips_syncs,
        })
    }
}

impl Disk for ProcessDisk {
    fn open(&self, path: &Path) -> DiskResult<Arc<dyn DiskFile>> {
        self.errors.check("open", &[Opens], path)?;
        Ok(self.wrap(self.disk.open(path)?))
    }

    fn create(&self, path: &Path, len: u64, how: FileAllocation) -> DiskResult<Arc<dyn DiskFile>> {
        self.errors.check("create", &[Opens, Writes], path)?;
        self.cache.load(path);
        Ok(self.wrap(self.disk.create(path, len, how)?))
    }

    fn write_whole(&self, path: &Path, content: &[u8]) -> DiskResult<()> {
        self.errors.check("write", &[Opens, Writes, WholeWrites], path)?;
        self.cache.load(path);
        self.disk.write_whole(path, content)
    }

    fn read_whole(&self, path: &Path) -> DiskResult<Option<Vec<u8>>> {
        self.errors.check("read", &[Opens, Reads, WholeReads], path)?;
        self.cache.load(path);
        self.disk.read_whole(path)
    }

    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        let overrules = self.planted == Some(InjectedBug::FilesOverruleLog);
        if overrules && path.ends_with(skua_store::USE_FILES_MARKER) {
            return Some(path.to_owned());
        }
        self.disk.resolve(path)
    }

    fn identity(&self, path: &Path) -> Option<u128> {
        self.disk.identity(path)
    }

    fn create_dir(&self, dir: &Path) -> DiskResult<()> {
        self.errors.check("create", &[Writes], dir)?;
        self.disk.create_dir(dir)
    }

    fn list(&self, dir: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        self.errors.check("list", &[Opens, Reads, Lists], dir)?;
        self.disk.list(dir)
    }

    fn remove(&self, path: &Path) -> DiskResult<()> {
        self.errors.check("remove", &[Writes, Removals], path)?;
        self.disk.remove(path)
    }

    fn remove_dir(&self, dir: &Path) -> DiskResult<()> {
        self.errors.check("remove", &[Opens, Writes, Removals], dir)?;
        self.disk.remove_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.errors.check("rename", &[Writes], to)?;
        self.cache.load(to);
        self.disk.rename(from, to)
    }

    fn sync_dir(&self, dir: &Path) -> DiskResult<()> {
        self.errors.check("open", &[Opens], dir)?;
        self.disk.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> DiskResult<DiskSpace> {
        self.disk.space(path)
    }

    fn file_system(&self, dir: &Path) -> DiskResult<Option<Arc<dyn FileSystem>>> {
        self.disk.file_system(dir)
    }

    fn lock(&self, path: &Path) -> DiskResult<Option<Box<dyn DiskLock>>> {
        self.disk.lock(path)
    }
}

#[derive(Debug)]
struct ProcessFile {
    file: Arc<dyn DiskFile>,
    cache: Arc<PageCache>,
    errors: Arc<CallErrors>,
    skips_syncs: bool,
}

impl DiskFile for ProcessFile {
    fn path(&self) -> &Path {
        self.file.path()
    }

    fn len(&self) -> u64 {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> DiskResult<()> {
        self.file.set_len(len)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> DiskResult<()> {
        self.errors.check("read", &[Reads], self.path())?;
        self.cache.load(self.path());
        self.file.read_at(into, offset)
    }

    fn read_cached(&self, into: &mut [u8], offset: u64) -> DiskResult<()> {
        if self.cache.has(self.path()) && !self.errors.bypasses_cache(self.path()) {
            return self.file.read_cached(into, offset);
        }
        // The simulated disk never has the second page, so this returns `WouldBlock`.
        self.file.read_cached(&mut [0], 4096)
    }

    fn will_need(&self, range: Range<u64>) {
        self.cache.load(self.path());
        self.file.will_need(range);
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> DiskResult<()> {
        self.errors.check("write", &[Writes], self.path())?;
        self.cache.load(self.path());
        self.file.write_at(bytes, offset)
    }

    fn data(&self, from: u64) -> DiskResult<Vec<Range<u64>>> {
        self.file.data(from)
    }

    fn zero(&self, range: Range<u64>, how: FileAllocation) -> DiskResult<()> {
        self.file.zero(range, how)
    }

    fn window(
        &self,
        range: Range<u64>,
        published: usize,
        by: WriteMethod,
    ) -> DiskResult<WindowWriter> {
        self.file.window(range, published, by)
    }

    fn sync(&self) -> DiskResult<()> {
        if self.skips_syncs { Ok(()) } else { self.file.sync() }
    }

    fn sync_before(&self, end: u64) -> DiskResult<()> {
        if self.skips_syncs { Ok(()) } else { self.file.sync_before(end) }
    }
}
