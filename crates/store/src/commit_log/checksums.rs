//! `checksums/`: a checksum for every block of a replicated commit log.
//!
//! A record's own CRC covers only its body. These checksums cover every byte. They also prove that
//! the bytes from another broker are the ones that were here before.
//!
//! Each file of the log has a file named `FIRST-END` by its offsets, with one entry per block:
//!
//! ```text
//! | 4 CRC-32 of the block's first n bytes | 2 n | 2 checksum of this entry and the block's offset |
//! ```
//! A block with an invalid entry has no checksum. Entries describe only durable bytes, so any of
//! them may be lost. They are removed durably before the bytes change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use skua_protocol::sync::{lock, read_lock, write_lock};

use crate::disk::{BlockingMode, Disk, DiskFile, DiskResult, FileAllocation};
use crate::file_names::CHECKSUMS_FOLDER;
use crate::file_names::base_of;
use crate::handles::{FileHandleCache, FileKey};

/// Bytes of a block. Blocks count from the start of their file.
pub(crate) const CHECKSUM_BLOCK_LEN: u64 = 4096;
const ENTRY_LEN: usize = 8;
/// The owner number of these files in [`FileHandleCache`]. No queue gets so high a number.
const CHECKSUM_OWNER_ID: u64 = 1 << 61;

/// The checksum of the first `len` bytes of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockChecksum {
    pub len: usize,
    crc: u32,
}

impl BlockChecksum {
    pub(crate) fn matches(self, block: &[u8]) -> bool {
        block.get(..self.len).is_some_and(|bytes| crc32fast::hash(bytes) == self.crc)
    }

    /// Adds the rest of `block`. The first bytes are not read again, because they may have been
    /// damaged since.
    pub(super) fn extended(self, block: &[u8]) -> Self {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.crc);
        hasher.update(block.get(self.len..).unwrap_or_default());
        Self { len: self.len.max(block.len()), crc: hasher.finalize() }
    }

    fn encode(self, at: u64) -> [u8; ENTRY_LEN] {
        let entry = u64::from(self.crc) << 32 | (self.len as u64) << 16;
        let check = crc32fast::hash([entry, at].map(u64::to_be_bytes).as_flattened());
        (entry | u64::from(check as u16)).to_be_bytes()
    }

    fn decode(bytes: [u8; ENTRY_LEN], at: u64) -> Option<Self> {
        let entry = u64::from_be_bytes(bytes);
        let sum = Self { crc: (entry >> 32) as u32, len: usize::from((entry >> 16) as u16) };
        ((1..=CHECKSUM_BLOCK_LEN).contains(&(sum.len as u64)) && sum.encode(at) == bytes)
            .then_some(sum)
    }
}

/// The files with checksums. Callers that change them hold the log's `rewriting` lock.
#[derive(Debug)]
pub(crate) struct ChecksumFiles {
    disk: Arc<dyn Disk>,
    handles: Arc<FileHandleCache>,
    dir: PathBuf,
    /// First offsets of the log files that have checksums.
    files: RwLock<BTreeSet<u64>>,
    /// Bytes of a log file.
    file_size: u64,
    /// No byte from this offset on has a checksum.
    end: AtomicU64,
    /// First offsets of the log files whose checksums are not durable, and whether their files are new.
    unsynced: Mutex<BTreeMap<u64, bool>>,
}

/// Returns the ranges of the log files that have checksums.
pub(crate) fn summed_files(disk: &dyn Disk, root: &Path) -> DiskResult<Vec<Range<u64>>> {
    let range = |name: &str| {
        let (first, end) = name.split_once('-')?;
        Some(base_of(first)?..base_of(end)?).filter(|range| !range.is_empty())
    };
    let listed = disk.list(&root.join(CHECKSUMS_FOLDER))?;
    Ok(listed.iter().filter_map(|file| range(&file.name)).collect())
}

impl ChecksumFiles {
    /// Finds the checksums of log files that have `file_size` bytes. Changes nothing.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        handles: Arc<FileHandleCache>,
        root: &Path,
        file_size: u64,
    ) -> DiskResult<Self> {
        let found = summed_files(&*disk, root)?.into_iter();
        let files = found.filter(|file| file.end - file.start == file_size).map(|file| file.start);
        let (dir, files) = (root.join(CHECKSUMS_FOLDER), RwLock::new(files.collect()));
        let (end, unsynced) = Default::default();
        let checksums = Self { disk, handles, dir, files, file_size, end, unsynced };
        for base in checksums.files().into_iter().rev() {
            let blocks = checksums.get(base, base..base + file_size, BlockingMode::ForDisk)?;
            let mut ends = blocks.iter().filter_map(|(at, sum)| Some(at + (*sum)?.len as u64));
            if let Some(end) = ends.next_back() {
                checksums.end.store(end, Ordering::SeqCst);
                break;
            }
        }
        Ok(checksums)
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::SeqCst)
    }

    pub(super) fn files(&self) -> Vec<u64> {
        read_lock(&self.files).iter().copied().collect()
    }

    fn path(&self, base: u64) -> PathBuf {
        self.dir.join(format!("{base:020}-{:020}", base + self.file_size))
    }

    fn file(&self, base: u64) -> DiskResult<Arc<dyn DiskFile>> {
        self.handles.get(FileKey { owner: CHECKSUM_OWNER_ID, base }, || self.path(base))
    }

    /// Returns the first offset and the checksum of each block that has bytes of `range`, which is
    /// in the log file at `base`.
    pub(crate) fn get(
        &self,
        base: u64,
        range: Range<u64>,
        wait: BlockingMode,
    ) -> DiskResult<Vec<(u64, Option<BlockChecksum>)>> {
        let blocks = (range.start - base) / CHECKSUM_BLOCK_LEN
            ..(range.end - base).div_ceil(CHECKSUM_BLOCK_LEN);
        let mut entries = vec![[0; ENTRY_LEN]; (blocks.end - blocks.start) as usize];
        if read_lock(&self.files).contains(&base) {
            let position = blocks.start * ENTRY_LEN as u64;
            let read = self.file(base).and_then(|file| {
                let there = file.len().saturating_sub(position) as usize / ENTRY_LEN;
                let there = there.min(entries.len());
                file.read(entries[..there].as_flattened_mut(), position, wait)
            });
            match read {
                Err(cause) if cause.would_block() || cause.wants_descriptors() => {
                    return Err(cause);
                }
                // A damaged file of checksums must not make the log unreadable.
                Ok(()) | Err(_) => {}
            }
        }
        let offsets = blocks.map(|block| base + block * CHECKSUM_BLOCK_LEN);
        Ok(offsets.zip(entries).map(|(at, entry)| (at, BlockChecksum::decode(entry, at))).collect())
    }

    /// Opens the file for writing. Creates it if it is missing.
    fn writable(&self, base: u64) -> DiskResult<Arc<dyn DiskFile>> {
        let len = self.file_size.div_ceil(CHECKSUM_BLOCK_LEN) * ENTRY_LEN as u64;
        let file = match self.file(base) {
            Err(cause) if cause.is_not_found() => {
                self.disk.create(&self.path(base), len, FileAllocation::Reserved)?
            }
            opened => opened?,
        };
        if file.len() != len {
            file.set_len(len)?;
        }
        write_lock(&self.files).insert(base);
        Ok(file)
    }

    /// Writes the checksums of consecutive blocks, each with the block's first offset.
    pub(super) fn put(&self, base: u64, checksums: &[(u64, BlockChecksum)]) -> DiskResult<()> {
        let Some(((first, _), (last, sum))) = checksums.first().zip(checksums.last()) else {
            return Ok(());
        };
        let entries: Vec<u8> = checksums.iter().flat_map(|(at, sum)| sum.encode(*at)).collect();
        let is_new = !read_lock(&self.files).contains(&base);
        let file = self.writable(base)?;
        // A write that fails may still have stored some entries.
        self.end.fetch_max(last + sum.len as u64, Ordering::SeqCst);
        let written =
            file.write_at(&entries, (first - base) / CHECKSUM_BLOCK_LEN * ENTRY_LEN as u64);
        *lock(&self.unsynced).entry(base).or_default() |= is_new;
        written
    }

    /// Makes the written checksums durable. Otherwise a power cut would hide damage that came before it.
    pub(crate) fn sync(&self) -> DiskResult<()> {
        let unsynced = std::mem::take(&mut *lock(&self.unsynced));
        for &base in unsynced.keys() {
            match self.file(base) {
                Err(cause) if cause.is_not_found() => {}
                file => file?.sync()?,
            }
        }
        if unsynced.values().any(|is_new| *is_new) { self.disk.sync_dir(&self.dir) } else { Ok(()) }
    }

    /// Removes the checksums of all blocks that have bytes of `range`. `cut` writes durable zeros.
    pub(super) fn forget(
        &self,
        range: Range<u64>,
        cut: impl Fn(&dyn DiskFile, Range<u64>) -> DiskResult<()>,
    ) -> DiskResult<()> {
        for base in self.files().into_iter().rev() {
            let (from, to) = (range.start.max(base), range.end.min(base + self.file_size));
            if (from, to) == (base, base + self.file_size) {
                self.disk.remove(&self.path(base))?;
                write_lock(&self.files).remove(&base);
                self.handles.forget(FileKey { owner: CHECKSUM_OWNER_ID, base });
                self.disk.sync_deletions(&self.dir)?;
            } else if from < to.min(self.end()) {
                let (first, end) =
                    ((from - base) / CHECKSUM_BLOCK_LEN, (to - base).div_ceil(CHECKSUM_BLOCK_LEN));
                cut(&*self.writable(base)?, first * ENTRY_LEN as u64..end * ENTRY_LEN as u64)?;
            }
        }
        if range.end >= self.end() {
            self.end.fetch_min(range.start, Ordering::SeqCst);
        }
        Ok(())
    }
}
