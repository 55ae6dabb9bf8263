//! A bounded number of open files. Files that are not used for a while are closed, and opened again
//! when needed. Hundreds of thousands of queues share them.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;

use crate::clock_cache::ClockCache;
use crate::disk::{Disk, DiskFile, DiskResult};

/// Identifies a file of the store: its owner, and its first offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FileKey {
    /// 0 is the commit log; other numbers are queues, or the index.
    pub owner: u64,
    pub base: u64,
}

#[derive(Debug)]
pub(crate) struct FileHandleCache {
    disk: Arc<dyn Disk>,
    open: Mutex<ClockCache<FileKey, Arc<dyn DiskFile>>>,
}

impl FileHandleCache {
    pub(crate) fn new(disk: Arc<dyn Disk>, capacity: usize) -> Self {
        Self { disk, open: Mutex::new(ClockCache::new(capacity)) }
    }

    /// Returns the file, and opens it if necessary.
    pub(crate) fn get(
        &self,
        key: FileKey,
        path: impl FnOnce() -> PathBuf,
    ) -> DiskResult<Arc<dyn DiskFile>> {
        if let Some(file) = self.find(key) {
            return Ok(file);
        }
        let path = path();
        let file = match self.disk.open(&path) {
            Err(cause) if cause.wants_descriptors() => {
                lock(&self.open).evict_half();
                self.disk.open(&path)?
            }
            opened => opened?,
        };
        // A writer may have replaced the file meanwhile, and must not get the old one.
        let mut open = lock(&self.open);
        if let Some(newer) = open.get(key) {
            return Ok(Arc::clone(newer));
        }
        open.insert(key, Arc::clone(&file));
        Ok(file)
    }

    /// Returns the file if it is open.
    pub(crate) fn find(&self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        lock(&self.open).get(key).cloned()
    }

    /// Adds an open file.
    pub(crate) fn insert(&self, key: FileKey, file: Arc<dyn DiskFile>) {
        lock(&self.open).insert(key, file);
    }

    /// Closes a file that is being deleted.
    pub(crate) fn forget(&self, key: FileKey) {
        lock(&self.open).remove(key);
    }

    /// Closes the files of one owner that begin before `base`.
    pub(crate) fn forget_before(&self, owner: u64, base: u64) {
        lock(&self.open).remove_if(|key| key.owner == owner && key.base < base);
    }

    /// Closes all files of one owner.
    pub(crate) fn forget_owner(&self, owner: u64) {
        lock(&self.open).remove_if(|key| key.owner == owner);
    }

    /// Returns the number of open files.
    pub(crate) fn count(&self) -> usize {
        lock(&self.open).len()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{FileAllocation, SimDisk};

    #[test]
    fn no_more_than_the_capacity_is_open_and_every_file_is_found() {
        let disk = SimDisk::new(1);
        let path = |base: u64| PathBuf::from(format!("/q/{base}"));
        for base in 0..20 {
            disk.create(&path(base), base, FileAllocation::Sparse).expect("nothing fails");
        }
        let handles = FileHandleCache::new(Arc::new(disk), 4);
        for round in 0..3 {
            for base in 0..20 {
                let key = FileKey { owner: 1 + round % 2, base };
                let file = handles.get(key, || path(base)).expect("the file is there");
                assert_eq!(file.len(), base);
                assert!(handles.count() <= 4);
            }
        }
        lock(&handles.open).evict_half();
        assert_eq!(handles.count(), 2);
        handles.forget_owner(1);
        handles.forget(FileKey { owner: 2, base: 19 });
        assert_eq!(handles.count(), 0);
        let gone = handles.get(FileKey { owner: 1, base: 99 }, || Path::new("/q/x").into());
        assert!(gone.is_err_and(|error| error.is_not_found()));
    }
}
