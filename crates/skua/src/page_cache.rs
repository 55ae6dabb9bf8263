//! Names the page cache that holds the unsynced writes to a folder.
//!
//! Linux keeps that cache as long as the file system's *superblock*: from the first mount until the last
//! one ends. A new container or sandbox gets new mounts of the same superblock, so the id of a mount
//! changes more often than the cache does.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// See [`OperatingSystem::page_cache_id`](skua_node::runtime::OperatingSystem::page_cache_id).
pub(crate) fn id(folder: &Path) -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let boot = boot.split_whitespace().next()?;
    // A new store has no folders yet.
    let folder = std::path::absolute(folder).ok()?;
    let folder = folder.ancestors().find(|folder| folder.exists())?;
    Some(format!("{boot}/{}", superblock(folder).or_else(|| mount(folder))?))
}

/// These file systems create a folder in sysfs for each superblock. Since Linux 4.14, sysfs counts its
/// inode numbers upwards. Earlier versions give the next folder the same number.
fn superblock(folder: &Path) -> Option<String> {
    let system = rustix::system::uname();
    let mut version = system.release().to_str().ok()?.split(['.', '-']).map(str::parse::<u32>);
    if (version.next()?.ok()?, version.next()?.ok()?) < (4, 14) {
        return None;
    }
    let device = rustix::fs::stat(folder).ok()?.st_dev;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let device = fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    ["ext4", "xfs"].into_iter().find_map(|kind| {
        let entry = fs::metadata(Path::new("/sys/fs").join(kind).join(device.file_name()?));
        Some(format!("{kind}-{}", entry.ok()?.ino()))
    })
}

#[cfg(target_os = "linux")]
fn mount(folder: &Path) -> Option<String> {
    use rustix::fs::{AtFlags, CWD, FsWord, StatxFlags};
    const TMPFS_MAGIC: FsWord = 0x0102_1994;
    /// Linux 6.8 has added this id. The older id of a mount is used again.
    const STATX_MNT_ID_UNIQUE: u32 = 0x4000;
    if rustix::fs::statfs(folder).ok()?.f_type == TMPFS_MAGIC {
        // No file outlives this cache.
        return Some("tmpfs".to_owned());
    }
    let wanted = StatxFlags::from_bits_retain(STATX_MNT_ID_UNIQUE);
    let found = rustix::fs::statx(CWD, folder, AtFlags::empty(), wanted).ok()?;
    (found.stx_mask & STATX_MNT_ID_UNIQUE != 0).then(|| format!("mount-{}", found.stx_mnt_id))
}

#[cfg(not(target_os = "linux"))]
fn mount(_: &Path) -> Option<String> {
    None
}
