//! Deleting the oldest file.

use std::sync::Arc;

use skua_protocol::sync::{lock, write_lock};

use super::{CommitLog, LOG_OWNER_ID};
use crate::disk::DiskResult;

impl CommitLog {
    /// Deletes the first file if it begins at `base` and is not the last one.
    pub(crate) fn remove_first(&self, base: u64) -> DiskResult<()> {
        let rewriting = lock(&self.rewriting);
        {
            // Remove the file from the list first, so that no reader opens it.
            let mut files = write_lock(&self.files);
            if files.len() < 2 || files[0] != base {
                return Ok(());
            }
            files.remove(0);
        }
        // The checksums go first. Otherwise the next start might restore the file.
        let forgotten =
            self.forget_checksums(0..base + self.file_size).and_then(|()| self.save_extent());
        drop(rewriting);
        if let Err(cause) = forgotten.and_then(|()| self.disk.remove(&self.path(base))) {
            // The file still exists. Without it in the list, the next deletion would leave a gap in
            // the log.
            write_lock(&self.files).insert(0, base);
            return Err(cause);
        }
        let min = self.min();
        // The disk space is free only when all mappings and open descriptors are gone.
        let gone = {
            let _tail = lock(&self.tail);
            let hot = self.hot.load();
            let kept = hot.iter().filter(|window| window.range.end > min).cloned().collect();
            self.hot.swap(Arc::new(kept))
        };
        drop(gone);
        self.handles.forget_before(LOG_OWNER_ID, min);
        // Sync after each file, so that a power cut cannot leave a gap between two files.
        let dir = self.folders.of(base).to_owned();
        self.folders.forget(base);
        self.disk.sync_deletions(&dir)
    }
}
