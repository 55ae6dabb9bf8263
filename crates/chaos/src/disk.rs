//! A real file system for each machine, on a loop device.

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};

use crate::system::{retry, shell, try_shell};

/// xfs needs at least 300 MiB.
const SIZE_MIB: u64 = 512;
const MOUNT_TIMEOUT_MS: u64 = 60_000;

/// Makes the folder for images. It is in memory, so that other users of the real disk delay no sync.
pub(crate) fn prepare() {
    // Each server has a copy of this mount namespace, and an unmount must reach all copies.
    shell("mount --make-rshared /; mkdir images; mount -t tmpfs none images");
}

pub(crate) struct Disk {
    image: String,
    folder: String,
}

impl Disk {
    pub(crate) fn new(machine: &str, is_xfs: bool) -> Self {
        let (image, folder) = (format!("images/{machine}"), format!("{machine}/disk"));
        let format = if is_xfs { "mkfs.xfs -q" } else { "mkfs.ext4 -q -m 0 -b 4096" };
        shell(&format!("mkdir -p {folder}; truncate -s {SIZE_MIB}M {image}; {format} {image}"));
        // Histories compete for the next free loop device.
        let mount = format!("mount -o loop {image} {folder}");
        retry(MOUNT_TIMEOUT_MS, || try_shell(&mount)).expect("a loop device");
        shell(&format!("touch {folder}/filler; sync -f {folder}"));
        Self { image, folder }
    }

    pub(crate) fn sync(&self) {
        shell(&format!("sync -f {}", self.folder));
    }

    /// Shuts the file system down without its journal, and mounts it again. The server must have ended,
    /// because ext4 can report success for a sync that the shutdown has dropped.
    pub(crate) fn lose_unsynced_writes(&self) {
        let Self { image, folder } = self;
        shell(&format!("xfs_io -x -c shutdown {folder}"));
        // A mount gets the dead file system again while an ending process still holds that. The last
        // step fails then.
        let remount = format!(
            "if grep -q '/{folder} ' /proc/mounts; then umount {folder}; fi
             mount -o loop {image} {folder}
             : >>{folder}/filler"
        );
        retry(MOUNT_TIMEOUT_MS, || try_shell(&remount)).expect("a new mount");
    }

    pub(crate) fn erase(&self) {
        shell(&format!("rm -rf {}/store", self.folder));
        self.sync();
    }

    /// Takes all free blocks.
    pub(crate) fn fill(&self) {
        let filler = self.filler();
        let (mut len, mut step) = (0, SIZE_MIB << 19);
        while step >= 4096 {
            match fallocate(&filler, FallocateFlags::empty(), len, step) {
                Ok(()) => len += step,
                Err(_) => step /= 2,
            }
        }
    }

    /// Undoes [`fill`](Self::fill) so that no power cut brings the filler back.
    pub(crate) fn free(&self) {
        let filler = self.filler();
        filler.set_len(0).and_then(|()| filler.sync_all()).expect("an empty filler");
    }

    fn filler(&self) -> File {
        File::options().write(true).open(format!("{}/filler", self.folder)).expect("the filler")
    }

    /// Drops the clean pages of all files, as a kernel does that needs memory.
    pub(crate) fn evict_cache(&self) {
        evict(self.folder.as_ref());
    }

    /// Copies the store to a folder that outlives the history.
    pub(crate) fn save_store(&self) {
        let _ = try_shell(&format!("cp -a --sparse=always {0}/store {0}/..", self.folder));
    }
}

/// Ignores errors, because the server renames and deletes files meanwhile.
fn evict(path: &Path) {
    if let Ok(entries) = fs::read_dir(path) {
        entries.flatten().for_each(|entry| evict(&entry.path()));
    } else if let Ok(file) = File::open(path) {
        let _ = fadvise(file, 0, None, Advice::DontNeed);
    }
}
