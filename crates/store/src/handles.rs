//! A bounded number of open files. Files that are not used for a while are closed, and opened again
//! when needed. Hundreds of thousands of queues share them.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;

use crate::disk::{Disk, DiskFile, DiskResult};

/// Identifies a file of the store: its owner, and its first offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FileKey {
    /// 0 is the commit log; other numbers are queues, or the index.
    pub owner: u64,
    pub base: u64,
}

/// Closes files by the clock algorithm: the hand closes a file that was not used since its last
/// round.
#[derive(Debug)]
pub(crate) struct FileHandleCache {
    disk: Arc<dyn Disk>,
    capacity: usize,
    open: Mutex<OpenFiles>,
}

#[derive(Debug, Default)]
struct OpenFiles {
    slots: Vec<CacheSlot>,
    index: HashMap<FileKey, usize>,
    hand: usize,
}

#[derive(Debug)]
struct CacheSlot {
    key: FileKey,
    file: Arc<dyn DiskFile>,
    used: bool,
}

impl FileHandleCache {
    pub(crate) fn new(disk: Arc<dyn Disk>, capacity: usize) -> Self {
        Self { disk, capacity: capacity.max(1), open: Mutex::default() }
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
                lock(&self.open).close_half();
                self.disk.open(&path)?
            }
            opened => opened?,
        };
        self.insert(key, Arc::clone(&file));
        Ok(file)
    }

    /// Returns the file if it is open.
    pub(crate) fn find(&self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        let mut open = lock(&self.open);
        let slot = *open.index.get(&key)?;
        open.slots[slot].used = true;
        Some(Arc::clone(&open.slots[slot].file))
    }

    /// Adds an open file.
    pub(crate) fn insert(&self, key: FileKey, file: Arc<dyn DiskFile>) {
        let mut open = lock(&self.open);
        let slot = CacheSlot { key, file, used: true };
        if let Some(at) = open.index.get(&key).copied() {
            open.slots[at] = slot;
        } else if open.slots.len() < self.capacity {
            let at = open.slots.len();
            open.index.insert(key, at);
            open.slots.push(slot);
        } else {
            let at = open.next_unused();
            let gone = open.slots[at].key;
            open.index.remove(&gone);
            open.index.insert(key, at);
            open.slots[at] = slot;
        }
    }

    /// Closes a file that is being deleted.
    pub(crate) fn forget(&self, key: FileKey) {
        lock(&self.open).remove(key);
    }

    /// Closes the files of one owner that begin before `base`.
    pub(crate) fn forget_before(&self, owner: u64, base: u64) {
        let mut open = lock(&self.open);
        let is_gone = |key: &&FileKey| key.owner == owner && key.base < base;
        let keys: Vec<_> = open.index.keys().filter(is_gone).copied().collect();
        for key in keys {
            open.remove(key);
        }
    }

    /// Closes all files of one owner.
    pub(crate) fn forget_owner(&self, owner: u64) {
        let mut open = lock(&self.open);
        let keys: Vec<_> = open.index.keys().filter(|key| key.owner == owner).copied().collect();
        for key in keys {
            open.remove(key);
        }
    }

    /// Returns the number of open files.
    pub(crate) fn count(&self) -> usize {
        lock(&self.open).slots.len()
    }
}

impl OpenFiles {
    fn next_unused(&mut self) -> usize {
        loop {
            let at = self.hand % self.slots.len();
            self.hand = at + 1;
            if !std::mem::replace(&mut self.slots[at].used, false) {
                return at;
            }
        }
    }

    fn close_half(&mut self) {
        let kept = self.slots.len() / 2;
        while self.slots.len() > kept {
            let at = self.next_unused();
            let key = self.slots[at].key;
            self.remove(key);
        }
    }

    fn remove(&mut self, key: FileKey) {
        if let Some(at) = self.index.remove(&key) {
            self.slots.swap_remove(at);
            if let Some(moved) = self.slots.get(at) {
                self.index.insert(moved.key, at);
            }
        }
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
        lock(&handles.open).close_half();
        assert_eq!(handles.count(), 2);
        handles.forget_owner(1);
        handles.forget(FileKey { owner: 2, base: 19 });
        assert_eq!(handles.count(), 0);
        let gone = handles.get(FileKey { owner: 1, base: 99 }, || Path::new("/q/x").into());
        assert!(gone.is_err_and(|error| error.is_not_found()));
    }
}
