//! A disk that refuses all writes. It opens files for reading only, so the kernel refuses writes to
//! them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{
    DirectoryEntry, Disk, DiskError, DiskFile, DiskLock, DiskResult, DiskSpace, FileAllocation,
    FileSystem,
};

#[derive(Debug)]
pub(super) struct ReadOnlyDisk(pub Arc<dyn Disk>);

fn refused<T>(call: &'static str, path: &Path) -> DiskResult<T> {
    Err(DiskError::new(call, path, io::Error::from(io::ErrorKind::ReadOnlyFilesystem)))
}

impl Disk for ReadOnlyDisk {
    fn open(&self, path: &Path) -> DiskResult<Arc<dyn DiskFile>> {
        self.0.open_read(path)
    }

    fn create(&self, path: &Path, _: u64, _: FileAllocation) -> DiskResult<Arc<dyn DiskFile>> {
        refused("create", path)
    }

    fn write_whole(&self, path: &Path, _: &[u8]) -> DiskResult<()> {
        refused("write", path)
    }

    fn read_whole(&self, path: &Path) -> DiskResult<Option<Vec<u8>>> {
        self.0.read_whole(path)
    }

    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        self.0.resolve(path)
    }

    fn create_dir(&self, dir: &Path) -> DiskResult<()> {
        refused("create", dir)
    }

    fn list(&self, dir: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        self.0.list(dir)
    }

    fn remove(&self, path: &Path) -> DiskResult<()> {
        refused("delete", path)
    }

    fn remove_dir(&self, dir: &Path) -> DiskResult<()> {
        refused("delete", dir)
    }

    fn rename(&self, from: &Path, _: &Path) -> DiskResult<()> {
        refused("rename", from)
    }

    fn file_system(&self, _: &Path) -> DiskResult<Option<Arc<dyn FileSystem>>> {
        Ok(None)
    }

    fn sync_dir(&self, dir: &Path) -> DiskResult<()> {
        refused("sync", dir)
    }

    fn space(&self, path: &Path) -> DiskResult<DiskSpace> {
        self.0.space(path)
    }

    fn lock(&self, path: &Path) -> DiskResult<Option<Box<dyn DiskLock>>> {
        refused("lock", path)
    }
}
