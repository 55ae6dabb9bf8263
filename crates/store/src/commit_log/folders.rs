//! The folders of the commit log's files.
//!
//! With several folders (Java: `MultiPathMappedFileQueue`), new files are spread over those that
//! are neither read-only nor nearly full. The file with number n, its first offset divided by the
//! file length, goes to folder n modulo their count, in the order of their names.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::RwLock;

use skua_protocol::sync::{read_lock, write_lock};

use crate::disk::{DirectoryEntry, Disk, DiskResult};
use crate::file_names::base_of;
use crate::options::StoreOptions;

/// All folders of the commit log, and which file is in which.
#[derive(Debug)]
pub(crate) struct CommitLogFolders {
    /// The writable folders by name, then the read-only ones.
    all: Vec<PathBuf>,
    writable: usize,
    /// First offsets of files that are not in the first folder.
    elsewhere: RwLock<HashMap<u64, usize>>,
    /// Folders that are nearly full.
    full: RwLock<Vec<usize>>,
}

impl CommitLogFolders {
    pub(crate) fn new(options: &StoreOptions) -> Self {
        let is_read_only = |dir: &PathBuf| options.commit_log_read_only.contains(dir);
        let given = std::iter::once(&options.commit_log).chain(&options.commit_log_more);
        let mut all: Vec<_> = given.filter(|dir| !is_read_only(dir)).cloned().collect();
        all.sort();
        all.dedup();
        let writable = all.len();
        let mut read_only = options.commit_log_read_only.clone();
        read_only.sort();
        read_only.dedup();
        all.extend(read_only);
        Self { all, writable, elsewhere: RwLock::default(), full: RwLock::default() }
    }

    /// Returns the first writable folder.
    pub(crate) fn first(&self) -> &Path {
        &self.all[0]
    }

    pub(crate) fn all(&self) -> &[PathBuf] {
        &self.all
    }

    pub(crate) fn writable(&self) -> &[PathBuf] {
        &self.all[..self.writable]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.writable == 0
    }

    /// Lists the files of all folders by name, and remembers the folder of each.
    pub(crate) fn list(&self, disk: &dyn Disk) -> DiskResult<Vec<(PathBuf, DirectoryEntry)>> {
        let mut listed = Vec::new();
        for (nth, dir) in self.all.iter().enumerate() {
            for entry in disk.list(dir)?.into_iter().filter(|entry| !entry.is_dir) {
                if nth > 0
                    && let Some(base) = base_of(&entry.name)
                {
                    self.elsewhere().insert(base, nth);
                }
                listed.push((dir.join(&entry.name), entry));
            }
        }
        listed.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        Ok(listed)
    }

    /// Returns the folder of the file at `base`; the first folder if the file is not known.
    pub(crate) fn of(&self, base: u64) -> &Path {
        if self.all.len() == 1 {
            return self.first();
        }
        let elsewhere = read_lock(&self.elsewhere);
        &self.all[elsewhere.get(&base).copied().unwrap_or(0)]
    }

    /// Chooses the folder for a new file and remembers it.
    pub(crate) fn choose(&self, base: u64, file_size: u64) -> &Path {
        if self.writable == 1 {
            return self.first();
        }
        let full = read_lock(&self.full);
        let mut able: Vec<_> = (0..self.writable).filter(|nth| !full.contains(nth)).collect();
        if able.is_empty() {
            able = (0..self.writable).collect();
        }
        let nth = able[(base / file_size % able.len() as u64) as usize];
        if nth > 0 {
            self.elsewhere().insert(base, nth);
        }
        &self.all[nth]
    }

    /// Forgets the file at `base`, which was deleted.
    pub(crate) fn forget(&self, base: u64) {
        if self.all.len() > 1 {
            self.elsewhere().remove(&base);
        }
    }

    /// Sets the nearly full folders, as indexes into [`writable`](Self::writable). New files go
    /// elsewhere as long as another folder has space.
    pub(crate) fn set_full(&self, full: Vec<usize>) {
        *write_lock(&self.full) = full;
    }

    /// Syncs all folders that exist.
    pub(crate) fn sync(&self, disk: &dyn Disk) -> DiskResult<()> {
        self.all.iter().try_for_each(|dir| disk.sync_deletions(dir))
    }

    fn elsewhere(&self) -> std::sync::RwLockWriteGuard<'_, HashMap<u64, usize>> {
        write_lock(&self.elsewhere)
    }
}
