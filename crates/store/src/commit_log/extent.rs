//! `commitlog-extent` in the root: which files the log must have. A start compares it with the
//! folders, because a disk that is not mounted looks like a folder whose files have expired.
//!
//! The file exists only in two cases. It is empty while the log has no file on purpose. For a log
//! in several folders it has three numbers: the start and the end of the files, and the number of
//! folders. It never promises a file that a crash may have removed.

use std::path::Path;

use skua_protocol::sync::lock;

use super::CommitLog;
use crate::disk::{Disk, DiskResult};

/// The name of the file. If it is empty, the store may start without a commit log.
pub(crate) const LOG_EXTENT_FILE: &str = "commitlog-extent";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogExtent {
    pub start: u64,
    pub end: u64,
    pub folders: u64,
}

impl LogExtent {
    /// Returns `None` if the file is missing or damaged.
    pub(crate) fn read(disk: &dyn Disk, root: &Path) -> DiskResult<Option<Self>> {
        let Some(content) = disk.read_whole(&root.join(LOG_EXTENT_FILE))? else { return Ok(None) };
        let text = String::from_utf8_lossy(&content);
        let numbers: Result<Vec<u64>, _> = text.split_whitespace().map(str::parse).collect();
        Ok(match numbers.as_deref() {
            Ok([]) => Some(Self::default()),
            Ok(&[start, end, folders]) => Some(Self { start, end, folders }),
            _ => None,
        })
    }

    pub(crate) fn is_empty(self) -> bool {
        self.end == 0
    }
}

impl CommitLog {
    /// Saves the extent of all files. Call this after a file was created, and before the oldest is
    /// deleted.
    pub(crate) fn save_extent(&self) -> DiskResult<()> {
        self.save_extent_of(|_, _| true)
    }

    /// Call this before the files from `offset` on are deleted, except for the first one.
    pub(super) fn save_extent_before(&self, offset: u64) -> DiskResult<()> {
        self.save_extent_of(|nth, base| nth == 0 || base < offset)
    }

    /// Call this before all files are deleted.
    pub(super) fn save_empty_extent(&self) -> DiskResult<()> {
        self.save_extent_of(|_, _| false)
    }

    fn save_extent_of(&self, stays: impl Fn(usize, u64) -> bool) -> DiskResult<()> {
        let mut saved = lock(&self.saved_extent);
        let files = self.files();
        let last = files.iter().enumerate().rfind(|(nth, base)| stays(*nth, **base));
        let (path, folders) = (self.root.join(LOG_EXTENT_FILE), self.folders.all().len());
        let content = match last {
            None => Some(Vec::new()),
            Some((_, last)) if folders > 1 => {
                Some(format!("{} {} {folders}\n", files[0], last + self.file_size).into_bytes())
            }
            Some(_) => None,
        };
        if *saved == content {
            return Ok(());
        }
        match content.as_ref().map(|content| self.disk.write_whole(&path, content)) {
            Some(Ok(())) => *saved = content,
            Some(Err(cause)) if !cause.is_temporary() => return Err(cause),
            // A full disk must not stop the deletion of files, and the old content would be wrong.
            Some(Err(_)) | None => {
                self.disk.remove(&path)?;
                *saved = None;
            }
        }
        self.disk.sync_dir(&self.root)
    }
}
