//! Decides at a start which index files are valid, and from where to continue indexing.

use super::layout::{HEADER_LEN, IndexFileHeader, IndexLayout, name_of};
use super::{ALL_KEYS, IndexState, KeyIndexFile, path_of};
use crate::checkpoint::LastShutdown;
use crate::checkpoint::{Checkpoint, IndexCheckpoint};
use crate::disk::{Disk, DiskResult};
use std::path::Path;

/// Checks the files and deletes those that may be wrong. Their messages are indexed again.
///
/// After a clean end, all files are valid. After a crash, a file is valid if it was full and
/// durable before the checkpoint (Java's rule), or if the checkpoint contains the fingerprint of
/// its header, because a header is written only when all its entries are durable.
pub(super) fn load(
    disk: &dyn Disk,
    dir: &Path,
    layout: IndexLayout,
    checkpoint: &Checkpoint,
    last_run: LastShutdown,
    log: std::ops::Range<u64>,
) -> DiskResult<IndexState> {
    let mark = checkpoint.own.map(|own| own.index).unwrap_or_default();
    let mut files = Vec::new();
    let mut last_name = 0;
    for listed in disk.list(dir)?.into_iter().filter(|listed| !listed.is_dir) {
        let Some(name) = name_of(&listed.name) else { continue };
        last_name = last_name.max(name);
        if listed.len == 0 {
            // A crash while the file was created leaves it empty.
            disk.remove(&path_of(dir, name))?;
            continue;
        }
        if listed.len != layout.file_size() {
            skua_coverage::warn!(file = %listed.name, bytes = listed.len, expected = layout.file_size(),
                "index file does not match maxHashSlotNum and maxIndexNum and is not used");
            continue;
        }
        let mut bytes = [0; HEADER_LEN];
        disk.open(&path_of(dir, name))?.read_at(&mut bytes, 0)?;
        let header = IndexFileHeader::decode(&bytes);
        files.push(KeyIndexFile { name, header, saved: header, needs_slots: false });
    }
    files.sort_by_key(|file| file.name);

    // Offset at which the oldest deleted file began.
    let mut again = 0;
    while let Some(last) = files.last_mut() {
        let header = &last.header;
        let is_full = header.count >= layout.entries;
        let is_noted = header.fingerprint() == mark.header;
        let was_durable = is_full && header.last_time <= checkpoint.index_timestamp;
        let trusted = match last_run {
            LastShutdown::Closed => true,
            LastShutdown::Killed => was_durable || is_noted,
            LastShutdown::DiskFailed => was_durable,
        };
        if trusted
            && !header.is_empty()
            && header.count <= layout.entries
            && header.last_offset < log.end
        {
            // Its slots may point to entries that were written after the checkpoint.
            last.needs_slots = last_run != LastShutdown::Closed && !was_durable;
            break;
        }
        // A header that was never written contains no offset.
        again = if header.is_empty() { 0 } else { header.first_offset };
        disk.remove(&path_of(dir, last.name))?;
        files.pop();
    }
    let (position, is_record_done) = match files.last() {
        Some(last) if last.header.fingerprint() == mark.header => (mark.position, false),
        // If a Java broker was killed, other keys of the last message may have been in a deleted
        // file.
        Some(last) => (last.header.last_offset, last_run == LastShutdown::Closed),
        None if mark.header == IndexCheckpoint::NO_FILE => (mark.position, false),
        // If all files were deleted by hand, the whole log is indexed again.
        None => (again, false),
    };
    let is_in_log = log.contains(&position) || position == log.end;
    let keys_done = if is_record_done && is_in_log { ALL_KEYS } else { 0 };
    let position = if is_in_log { position } else { log.start };
    Ok(IndexState { files, position, keys_done, last_name, ..IndexState::default() })
}
