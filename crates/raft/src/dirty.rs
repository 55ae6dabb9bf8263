//! Files of the group with writes that are not synced yet.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;
use skua_store::disk::{Disk, DiskFile, DiskResult};

#[derive(Debug, Default)]
pub(crate) struct DirtyFiles {
    files: Mutex<Vec<Arc<dyn DiskFile>>>,
    /// The folder of the files, if it has a new one.
    folder: Mutex<Option<(Arc<dyn Disk>, PathBuf)>>,
}

impl DirtyFiles {
    pub(crate) fn add(&self, file: &Arc<dyn DiskFile>) {
        let mut files = lock(&self.files);
        if !files.iter().any(|other| other.path() == file.path()) {
            files.push(Arc::clone(file));
        }
    }

    /// Adds the folder of a new file. The folder may be new, too.
    pub(crate) fn add_folder(&self, disk: &Arc<dyn Disk>, folder: &Path) {
        *lock(&self.folder) = Some((disk.clone(), folder.to_owned()));
    }

    /// Removes a deleted file from the list.
    pub(crate) fn forget(&self, file: &Arc<dyn DiskFile>) {
        lock(&self.files).retain(|other| other.path() != file.path());
    }

    /// Syncs all files in the list. Calls must not overlap, because the second one would find the
    /// list empty and return before the first has synced.
    pub(crate) fn sync(&self) -> DiskResult<()> {
        let files = std::mem::take(&mut *lock(&self.files));
        files.iter().try_for_each(|file| file.sync())?;
        let Some((disk, folder)) = lock(&self.folder).take() else { return Ok(()) };
        folder.ancestors().take(2).try_for_each(|folder| disk.sync_dir(folder))
    }
}
