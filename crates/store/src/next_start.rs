//! Files by which tools and operators tell the next start of a broker what has happened to its store.

use std::path::Path;

use crate::disk::{Disk, DiskResult};

/// The broker's own notes about its last run, in the root folder.
pub const LAST_RUN_FILE: &str = "lastRun";
/// If this file is in `config/`, the next start takes the tables from there and not from the log.
pub const USE_FILES_MARKER: &str = "useFiles";

/// This file exists from a disk error until everything is durable again. Java does not know it.
pub(crate) const DISK_FAILED_FILE: &str = "disk-failed";
/// Its content if no sync has failed. Any other content is safe, because a bad disk may not take this.
pub(crate) const NO_SYNC_FAILED_TEXT: &[u8] = b"no sync failed\n";

const RESTORED_MARKER_TEXT: &[u8] = b"restored\n";
const REPAIRED_MARKER_TEXT: &[u8] = b"repaired\n";

/// Makes the next start assume that records are lost. The broker must not be running.
pub fn note_possible_loss(disk: &dyn Disk, root: &Path) -> DiskResult<()> {
    disk.replace(&root.join(LAST_RUN_FILE), RESTORED_MARKER_TEXT)
}

/// Like [`note_possible_loss`], but the master of a pair does not count as promoted.
pub fn note_repair(disk: &dyn Disk, root: &Path) -> DiskResult<()> {
    disk.replace(&root.join(LAST_RUN_FILE), REPAIRED_MARKER_TEXT)
}

/// Whether no broker has started since [`note_possible_loss`] or [`note_repair`].
pub fn has_noted_loss(disk: &dyn Disk, root: &Path) -> bool {
    disk.read_whole(&root.join(LAST_RUN_FILE)).is_ok_and(|content| {
        matches!(content.as_deref(), Some(RESTORED_MARKER_TEXT | REPAIRED_MARKER_TEXT))
    })
}

/// Whether a sync has failed in the last run. Other failed calls lose no earlier write.
pub fn has_failed_sync(disk: &dyn Disk, root: &Path) -> DiskResult<bool> {
    Ok(disk.read_whole(&root.join(DISK_FAILED_FILE))?.is_some_and(|it| it != NO_SYNC_FAILED_TEXT))
}
