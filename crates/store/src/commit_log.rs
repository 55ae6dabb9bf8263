//! The commit log: all messages in one append-only log. Its files have the same length and are
//! named by the offset of their first byte.
//!
//! The thread that stores a message appends it, under one short lock. It fills in the offsets,
//! copies the record into a mapped window of the active file and advances the `appended` offset.
//! Readers see everything before that offset, in the windows at the end of the log or in the files.
//! The windows bound the memory, whatever the file size is. `write.rs` has the ways in which a
//! record reaches its file.

mod abort_file;
mod append;
mod blocks;
mod checked;
mod checksums;
mod expire;
mod extent;
mod folders;
mod properties;
mod read;
mod repair;
mod replica;
mod search;
mod truncate;
mod window;
mod write;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock};

use arc_swap::ArcSwap;
use skua_protocol::sync::{lock, read_lock, write_lock};
use skua_protocol::{Millis, PhysicalOffset};

pub(crate) use self::abort_file::AbortFile;
use crate::disk::{
    DirectoryEntry, Disk, DiskError, DiskFile, DiskResult, FileAllocation, WriteMethod,
};
use crate::error::{FatalStoreError, OpenError};
use crate::file_names::base_of;
use crate::handles::{FileHandleCache, FileKey};
use crate::options::StoreOptions;
use crate::repair_source::RepairSource;
use crate::signal::WakeSignal;
use crate::watermark::Epoch;
use window::{ActiveWindow, PreallocatedWindow, ReadableWindow};

pub(crate) use append::{AppendPart, AppendResult, ExpectedOffset, QueueOffsetAssigner};
pub(crate) use blocks::{CachedBlock, should_read_blocks};
pub(crate) use checksums::{CHECKSUM_BLOCK_LEN, ChecksumFiles, summed_files};
pub(crate) use extent::LOG_EXTENT_FILE;
pub(crate) use extent::LogExtent;
pub(crate) use properties::PropertyReader;
pub(crate) use repair::FETCH_BYTES_MAX;
pub use repair::{LogHealth, RepairResult};
pub(crate) use search::{MAGIC_LEN, MAGIC_POSITION, NextRecord};

pub(crate) use folders::CommitLogFolders;

/// Length of the filler that ends every file: size and magic. No record uses these last bytes.
pub(crate) const END_OF_FILE_LEN: u64 = 8;
/// The log's owner number in [`FileHandleCache`].
const LOG_OWNER_ID: u64 = 0;

/// The commit log. `tail` is the append lock; all other fields are read without it.
pub(crate) struct CommitLog {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    folders: CommitLogFolders,
    /// The content of [`LOG_EXTENT_FILE`]. Held while that file is written.
    saved_extent: Mutex<Option<Vec<u8>>>,
    file_size: u64,
    window_size: u64,
    write_by: WriteMethod,
    /// The log was synced since it was opened.
    has_synced: AtomicBool,
    hot_windows: usize,
    /// Each record gets a checksum as its last property (`enabledAppendPropCRC`).
    seals: bool,
    handles: Arc<FileHandleCache>,
    other_copies: Option<Arc<dyn RepairSource>>,
    checksums: ChecksumFiles,
    /// Held while checksums change, or bytes that may have checksums. Taken before `tail`.
    rewriting: Mutex<()>,
    /// First offsets of damaged blocks, with the result of the attempts to heal them.
    damaged: Mutex<BTreeMap<u64, RepairResult>>,
    healed_bytes: AtomicU64,
    /// First offsets of the files, ascending, one file length apart. The last file may still be
    /// empty.
    files: RwLock<Vec<u64>>,
    /// Held while a file is created, so that readers of `files` do not wait for the disk.
    making: Mutex<()>,
    /// Mapped windows at the end of the log, ascending. The last may still be empty.
    hot: ArcSwap<Vec<ReadableWindow>>,
    blocks: blocks::BlockCache,
    tail: Mutex<AppendState>,
    /// The next window, prepared by the files thread.
    prepared: Mutex<Option<PreallocatedWindow>>,
    /// End of the log: everything before it can be read.
    appended: AtomicU64,
    /// The offset of the first byte in `AppendState::gathered`; `u64::MAX` if it is empty.
    gathered_from: AtomicU64,
    /// Store time of the last record, or a later time if that record was copied or recovered.
    last_timestamp: AtomicU64,
    /// Returns the current time.
    clock: OnceLock<Box<dyn Fn() -> Millis + Send + Sync>>,
    failure: OnceLock<FatalStoreError>,
    pub(crate) abort_file: AbortFile,
    window_wanted: AtomicBool,
    /// False until the pages of the active window were asked for after the start.
    has_read_window: AtomicBool,
    /// Whether readers of cold data read ahead (`dataReadAheadEnable`).
    pub(crate) read_ahead: AtomicBool,
    /// Wakes the files thread when the active window is half full.
    pub(crate) files_wanted: WakeSignal,
}

/// State that the append lock guards.
#[derive(Debug)]
struct AppendState {
    /// The offset of the next record.
    end: u64,
    /// Windows that contain `end` or come after it, ascending.
    windows: VecDeque<ActiveWindow>,
    /// The records before `end` that are not in the file yet. They belong into the first window.
    gathered: Vec<u8>,
    /// When the log reaches this offset, the files thread must prepare the next window.
    wake_at: u64,
    closed: bool,
    /// The epoch in which this broker appends its own messages. `None` if the log accepts only
    /// copies of another broker's records.
    epoch: Option<Epoch>,
}

impl CommitLog {
    /// Lists the files. Recovery reads their content and then calls [`start_at`](Self::start_at).
    pub(crate) fn open(
        options: &StoreOptions,
        disk: Arc<dyn Disk>,
        handles: Arc<FileHandleCache>,
    ) -> Result<Self, OpenError> {
        let folders = CommitLogFolders::new(options);
        if folders.is_empty() {
            return Err(OpenError::NoWritableFolder);
        }
        let file_size = log_file_size(options, &*disk, &folders.list(&*disk)?)?;
        let log = Self {
            checksums: ChecksumFiles::open(
                Arc::clone(&disk),
                Arc::clone(&handles),
                &options.root,
                file_size,
            )?,
            abort_file: AbortFile::new(Arc::clone(&disk), &options.root),
            rewriting: Mutex::default(),
            damaged: Mutex::default(),
            healed_bytes: AtomicU64::new(0),
            saved_extent: Mutex::new(disk.read_whole(&options.root.join(LOG_EXTENT_FILE))?),
            disk,
            root: options.root.clone(),
            folders,
            file_size,
            window_size: options.window_bytes.min(file_size.next_multiple_of(1 << 16)),
            write_by: options.write_by,
            has_synced: AtomicBool::new(false),
            hot_windows: options.hot_windows,
            seals: options.append_prop_crc,
            handles,
            other_copies: options.other_copies.clone(),
            files: RwLock::default(),
            making: Mutex::default(),
            hot: ArcSwap::default(),
            blocks: blocks::BlockCache::new(options.block_cache_bytes),
            tail: Mutex::new(AppendState {
                end: 0,
                windows: VecDeque::new(),
                gathered: Vec::new(),
                wake_at: u64::MAX,
                closed: false,
                epoch: (options.confirmed.is_none() && !options.is_copy).then(Epoch::default),
            }),
            prepared: Mutex::default(),
            appended: AtomicU64::new(0),
            gathered_from: AtomicU64::new(u64::MAX),
            last_timestamp: AtomicU64::new(0),
            clock: OnceLock::new(),
            failure: OnceLock::new(),
            window_wanted: AtomicBool::new(false),
            has_read_window: AtomicBool::new(false),
            read_ahead: AtomicBool::new(true),
            files_wanted: WakeSignal::default(),
        };
        log.restore_files()?;
        let files = log.find_files()?;
        log.forget_checksums(0..files.first().copied().unwrap_or(u64::MAX))?;
        log.start_at(files.first().copied().unwrap_or(0), 0);
        *write_lock(&log.files) = files;
        Ok(log)
    }

    /// Returns the first offsets of the files. Fails if a file is missing or has a wrong length.
    fn find_files(&self) -> Result<Vec<u64>, OpenError> {
        let (disk, folders, file_size) = (&self.disk, &self.folders, self.file_size);
        let listed = folders.list(&**disk)?;
        let files = check_log_files(&listed, file_size)?;
        for (path, entry) in listed.iter().skip(files.len()) {
            disk.remove(path)?;
            base_of(&entry.name).inspect(|base| folders.forget(*base));
        }
        if !files.is_empty() {
            // The last run may have created a file and stopped before it synced the folder.
            folders.sync(&**disk)?;
        }
        Ok(files)
    }

    /// Sets the end of the log that recovery found. Appends continue there.
    pub(crate) fn start_at(&self, end: u64, last_timestamp: u64) {
        let mut tail = lock(&self.tail);
        tail.end = end;
        tail.windows.clear();
        self.last_timestamp.store(last_timestamp, Ordering::Relaxed);
        self.appended.store(end, Ordering::SeqCst);
        self.blocks.clear();
    }

    /// Lets recovery read up to `end` while it searches for the true end.
    pub(crate) fn show_until(&self, end: u64) {
        self.appended.store(end, Ordering::SeqCst);
    }

    /// Removes everything from `end` on: deletes later files and overwrites the rest of this file
    /// with zeros, durably, so that no old record can follow a new one. Returns how many bytes were
    /// not zero.
    pub(crate) fn cut(&self, end: u64) -> DiskResult<u64> {
        let mut cut = 0;
        self.blocks.clear();
        self.save_extent_before(end)?;
        while let [.., last] = self.files()[..] {
            // Keep a file that begins exactly at the end if it is empty, because it was prepared
            // for the next records, or if it is the only one, because its name alone says where the
            // log ends.
            let is_only = self.files().len() == 1;
            if last < end || (last == end && (is_only || dirty_bytes(&*self.file(last)?, 0)? == 0))
            {
                break;
            }
            cut += dirty_bytes(&*self.file(last)?, 0)?;
            self.remove_last(last)?;
        }
        if let Some(base) = self.file_of(end) {
            let file = self.file(base)?;
            let from = end - base;
            let dirty = dirty_bytes(&*file, from)?;
            if dirty > 0 {
                cut += dirty;
                self.cut_file(&*file, from..self.file_size, FileAllocation::Reserved)?;
            }
        }
        Ok(cut)
    }

    /// Fills a range of any file of the store with zeros, durably. A failure stops all writes.
    pub(crate) fn cut_file(
        &self,
        file: &dyn DiskFile,
        range: std::ops::Range<u64>,
        how: FileAllocation,
    ) -> DiskResult<()> {
        self.abort_file.cut(file, range, how, |cause| drop(self.fail(cause.clone())))
    }

    pub(crate) fn appended(&self) -> u64 {
        self.appended.load(Ordering::SeqCst)
    }

    /// Runs `with` on the end of the log while no append can happen. Returns that end, the store
    /// time of the last record before it, and the result.
    pub(crate) fn with_appends_locked<T>(&self, with: impl FnOnce(u64) -> T) -> (u64, Millis, T) {
        let tail = lock(&self.tail);
        let result = with(tail.end);
        (tail.end, Millis(self.last_timestamp.load(Ordering::Relaxed) as i64), result)
    }

    /// Returns the first offset of the log.
    pub(crate) fn min(&self) -> u64 {
        let files = read_lock(&self.files);
        files.first().copied().unwrap_or_else(|| self.appended())
    }

    pub(crate) fn file_size(&self) -> u64 {
        self.file_size
    }

    /// Returns the first offsets of the files.
    pub(crate) fn files(&self) -> Vec<u64> {
        read_lock(&self.files).clone()
    }

    /// Returns true if the file after the active one exists already.
    pub(crate) fn has_next_file(&self) -> bool {
        let end = self.appended();
        read_lock(&self.files).last().is_some_and(|last| *last >= end)
    }

    /// Returns the first offset of the file that contains `offset`; `None` if there is no such
    /// file.
    pub(crate) fn file_of(&self, offset: u64) -> Option<u64> {
        let files = read_lock(&self.files);
        let base = files[..files.partition_point(|base| *base <= offset)].last().copied()?;
        (offset - base < self.file_size).then_some(base)
    }

    pub(crate) fn path(&self, base: u64) -> PathBuf {
        self.folders.of(base).join(format!("{base:020}"))
    }

    pub(crate) fn dir(&self) -> &Path {
        self.folders.first()
    }

    pub(crate) fn folders(&self) -> &CommitLogFolders {
        &self.folders
    }

    fn file(&self, base: u64) -> DiskResult<Arc<dyn DiskFile>> {
        self.handles.get(FileKey { owner: LOG_OWNER_ID, base }, || self.path(base))
    }

    /// Makes the bytes `from..to` durable.
    pub(crate) fn sync(&self, from: u64, to: u64) -> DiskResult<()> {
        self.write_before(to)?;
        self.sync_files(from, to)
    }

    /// Like [`sync`](Self::sync), but leaves out the records that are not in a file yet.
    pub(crate) fn sync_files(&self, from: u64, to: u64) -> DiskResult<()> {
        for base in self.files() {
            if base < to && from < base + self.file_size {
                let file = self.file(base)?;
                // The creation of the file, or an earlier run, can leave unsynced bytes anywhere.
                let is_first_sync = from <= base || !self.has_synced.load(Ordering::Relaxed);
                if is_first_sync || self.write_by == WriteMethod::Call {
                    file.sync()?;
                } else {
                    // A sync of the prepared zeros after `to` would make their pages read-only, and
                    // the appends would then get a page fault for each of them.
                    file.sync_before(to - base)?;
                }
            }
        }
        self.has_synced.fetch_or(from < to, Ordering::Relaxed);
        Ok(())
    }

    /// Writes the bytes `from..to` again unchanged, because a failed sync may have lost them.
    pub(crate) fn rewrite(&self, from: u64, to: u64) -> DiskResult<()> {
        let mut buffer = Vec::new();
        let mut at = from;
        while at < to {
            let Some(base) = self.file_of(at) else { break };
            let end = to.min(base + self.file_size).min(at + (1 << 20));
            buffer.resize((end - at) as usize, 0);
            let file = self.file(base)?;
            file.read_at(&mut buffer, at - base)?;
            file.write_at(&buffer, at - base)?;
            at = end;
        }
        Ok(())
    }

    /// Creates the file that begins at `base`, unless it exists.
    fn add_file(&self, base: u64) -> DiskResult<()> {
        let _making = lock(&self.making);
        let files = self.files();
        if files.binary_search(&base).is_ok() {
            return Ok(());
        }
        // The log may have been moved to another offset since the file was requested.
        let fits = match files.last() {
            Some(last) => base == last + self.file_size,
            None => base == self.appended(),
        };
        if !fits {
            return Ok(());
        }
        let dir = self.folders.choose(base, self.file_size);
        let path = dir.join(format!("{base:020}"));
        let file = self.disk.create(&path, self.file_size, FileAllocation::Reserved)?;
        // The next try must be able to create the file again.
        self.disk.sync_dir(dir).inspect_err(|_| drop(self.disk.remove(&path)))?;
        self.handles.insert(FileKey { owner: LOG_OWNER_ID, base }, file);
        write_lock(&self.files).push(base);
        self.save_extent()
    }

    /// Deletes the last file, which begins at `base`, durably.
    fn remove_last(&self, base: u64) -> DiskResult<()> {
        self.handles.forget(FileKey { owner: LOG_OWNER_ID, base });
        self.disk.remove(&self.path(base))?;
        self.disk.sync_dir(self.folders.of(base))?;
        self.folders.forget(base);
        write_lock(&self.files).pop();
        Ok(())
    }

    /// Stops all writes. Only the first cause is kept.
    pub(crate) fn fail(&self, cause: DiskError) -> FatalStoreError {
        let failure = self.failure.get_or_init(|| {
            skua_coverage::error!(%cause, "no more writes; restart the broker when the disk works again");
            FatalStoreError(Arc::new(cause))
        });
        failure.clone()
    }

    /// Returns true if appends have requested a window that is not prepared yet.
    pub(crate) fn is_window_wanted(&self) -> bool {
        self.window_wanted.load(Ordering::SeqCst)
    }

    pub(crate) fn failure(&self) -> Option<FatalStoreError> {
        self.failure.get().cloned()
    }

    /// Switches between a log of another broker's records (`is_copy`) and one of own messages.
    /// Returns the end of the log. Appends of the other kind are refused from now on.
    pub(crate) fn set_copy(&self, is_copy: bool) -> u64 {
        let mut tail = lock(&self.tail);
        tail.epoch = (!is_copy).then(Epoch::default);
        tail.end
    }

    pub(crate) fn is_copy(&self) -> bool {
        lock(&self.tail).epoch.is_none()
    }

    /// Refuses all further appends.
    pub(crate) fn close(&self) {
        lock(&self.tail).closed = true;
    }

    /// Overwrites the bytes at `at`, durably. Only for damaged bytes, because readers may be
    /// reading them.
    pub(crate) fn overwrite(&self, at: u64, bytes: &[u8]) -> DiskResult<()> {
        let _rewriting = lock(&self.rewriting);
        let Some(base) = self.file_of(at) else { return Ok(()) };
        self.forget_checksums(at..at + bytes.len() as u64)?;
        let file = self.file(base)?;
        file.write_at(bytes, at - base)?;
        file.sync()
    }
}

/// Returns the position of the last byte that is not zero. Checks 256 bytes at a time, because log
/// files end in many megabytes of zeros.
fn last_not_zero(bytes: &[u8]) -> Option<usize> {
    const SCAN_CHUNK_BYTES: usize = 256;
    let mut end = bytes.len();
    for line in bytes.rchunks(SCAN_CHUNK_BYTES) {
        if line.iter().fold(0, |all, byte| all | byte) != 0 {
            let in_line = line.iter().rposition(|byte| *byte != 0)?;
            return Some(end - line.len() + in_line);
        }
        end -= line.len();
    }
    None
}

/// Returns the length that all files of the log must have.
pub(crate) fn log_file_size(
    options: &StoreOptions,
    disk: &dyn Disk,
    listed: &[(PathBuf, DirectoryEntry)],
) -> Result<u64, OpenError> {
    let found = listed.iter().map(|(_, entry)| entry.len).find(|len| *len > 0);
    // The names of the checksum files are right even if a log file was shortened.
    let checksummed_end = summed_files(disk, &options.root)?.pop();
    let found = checksummed_end.map(|file| file.end - file.start).or(found);
    let value = options.commit_log_file_size.resolve(found);
    if value <= END_OF_FILE_LEN {
        return Err(OpenError::Option {
            key: "mappedFileSizeCommitLog",
            value,
            must: "more than 8",
        });
    }
    Ok(value)
}

/// Returns false if a file of the log is missing or has a wrong length.
pub(crate) fn has_whole_files(options: &StoreOptions, disk: &dyn Disk) -> Result<bool, OpenError> {
    let listed = CommitLogFolders::new(options).list(disk)?;
    Ok(check_log_files(&listed, log_file_size(options, disk, &listed)?).is_ok())
}

/// Returns the first offsets of the listed files, without an empty last one. Fails if a file is
/// missing or has a wrong length.
pub(crate) fn check_log_files(
    listed: &[(PathBuf, DirectoryEntry)],
    file_size: u64,
) -> Result<Vec<u64>, OpenError> {
    let mut files = Vec::with_capacity(listed.len());
    for (nth, (path, entry)) in listed.iter().enumerate() {
        let base = base_of(&entry.name).ok_or_else(|| OpenError::FileName(path.clone()))?;
        // A crash while the last file was created leaves it empty.
        if nth + 1 == listed.len() && entry.len == 0 {
            break;
        }
        if entry.len != file_size {
            return Err(OpenError::FileSize {
                path: path.clone(),
                found: entry.len,
                expected: file_size,
                key: "mappedFileSizeCommitLog",
            });
        }
        if let Some(last) = files.last()
            && base != last + file_size
        {
            return Err(OpenError::MissingFile {
                dir: path.parent().unwrap_or(path).to_owned(),
                missing: PhysicalOffset(last + file_size),
                next: PhysicalOffset(base),
            });
        }
        files.push(base);
    }
    Ok(files)
}

/// Returns the number of bytes from `from` up to and including the last one that is not zero.
pub(crate) fn dirty_bytes(file: &dyn DiskFile, from: u64) -> DiskResult<u64> {
    dirty_bytes_in(file, from..u64::MAX)
}

/// Like [`dirty_bytes`], but ignores the bytes after `range`.
fn dirty_bytes_in(file: &dyn DiskFile, range: std::ops::Range<u64>) -> DiskResult<u64> {
    let from = range.start;
    let mut buffer = Vec::new();
    let mut last = from;
    // List all parts before reading any: read-ahead turns holes into cached zeros, which count as
    // data.
    for stretch in file.data(from)?.into_iter().rev() {
        let mut end = stretch.end.min(range.end);
        while end > stretch.start && last == from {
            let start = end.saturating_sub(1 << 20).max(stretch.start);
            buffer.resize((end - start) as usize, 0);
            file.read_at(&mut buffer, start)?;
            if let Some(position) = last_not_zero(&buffer) {
                last = start + position as u64 + 1;
            }
            end = start;
        }
    }
    Ok(last - from)
}

#[cfg(test)]
mod tests {
    use super::last_not_zero;

    #[test]
    fn the_last_byte_that_is_not_zero_is_found_wherever_it_stands() {
        assert_eq!(last_not_zero(&[]), None);
        assert_eq!(last_not_zero(&[7, 7, 0]), Some(1));
        for len in [1, 255, 256, 257, 1000] {
            assert_eq!(last_not_zero(&vec![0; len]), None, "{len}");
            for at in 0..len {
                let mut bytes = vec![0; len];
                bytes[at] = 1;
                bytes[at / 2] = 0x80;
                assert_eq!(last_not_zero(&bytes), Some(at), "{at} of {len}");
            }
        }
    }
}
