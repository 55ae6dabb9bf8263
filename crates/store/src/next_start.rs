//! Files by which tools and operators tell the next start of a broker what has happened to its store.

use std::path::Path;

use crate::disk::{Disk, DiskResult};

/// The broker's own notes about its last run, in the root folder.
pub const LAST_RUN_FILE: &str = "lastRun";
/// If this file is in `config/`, the next start takes the tables from there and not from the log.
pub const USE_FILES_MARKER: &str = "useFiles";

const RESTORED_MARKER_TEXT: &[u8] = b"restored\n";

/// Makes the next start assume that records are lost. The broker must not be running.
pub fn note_possible_loss(disk: &dyn Disk, root: &Path) -> DiskResult<()> {
    disk.replace(&root.join(LAST_RUN_FILE), RESTORED_MARKER_TEXT)
}

/// Whether no broker has started since [`note_possible_loss`].
pub fn has_noted_loss(disk: &dyn Disk, root: &Path) -> bool {
    disk.read_whole(&root.join(LAST_RUN_FILE))
        .is_ok_and(|content| content.as_deref() == Some(RESTORED_MARKER_TEXT))
}
