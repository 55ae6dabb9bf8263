//! The index: finds messages by their keys.
//!
//! Indexing runs after dispatch on its own thread, so consumers never wait for it. If it is slow,
//! it continues later from the log. Dispatch passes it the keys that it reads (`pending_keys.rs`), which
//! saves reading the log again. Entries are collected in memory and written tens of thousands at a
//! time (`batch.rs`). Searches use both memory and files (`query.rs`). The header of a file is
//! written only with the checkpoint, after all counted entries are durable, so that a start knows
//! which entries are valid (`load.rs`).
//!
//! Each file has `maxHashSlotNum` slots and `maxIndexNum` entries. When it is full, a new one is
//! created. Files are not mapped.

mod batch;
mod follow;
mod hashes;
pub(crate) mod layout;
mod load;
mod pending_keys;
mod query;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::checkpoint::LastShutdown;
use crate::checkpoint::{Checkpoint, IndexCheckpoint};
use crate::disk::{Disk, DiskFile, DiskResult, FileAllocation};
use crate::error::OpenError;
use crate::handles::{FileHandleCache, FileKey};
use crate::options::{IndexOptions, StoreOptions};
use batch::IndexBatch;
use layout::{IndexEntry, IndexFileHeader, IndexLayout, entry_hash, hash_on, name_at};

pub(crate) use hashes::{KeyProperties, key_hashes};
pub(crate) use pending_keys::PendingIndexKeys;
pub use query::{KeyKind, KeyQuery, KeyQueryResult};

/// Owner number of the index files among the open files. No queue has it.
const INDEX_OWNER_ID: u64 = u64::MAX;
/// Entries collected before they are written: about 2 MB. With this many, updating the slot table
/// costs little per entry.
const BATCH_ENTRIES: usize = 64 * 1024;
/// The value of `IndexState::keys_done` if the whole record is indexed.
const ALL_KEYS: usize = usize::MAX;

/// All index files of a store.
#[derive(Debug)]
pub(crate) struct KeyIndex {
    disk: Arc<dyn Disk>,
    handles: Arc<FileHandleCache>,
    dir: PathBuf,
    layout: IndexLayout,
    /// Held during a round of indexing. Locked before `state`.
    following: Mutex<IndexingBuffers>,
    state: Mutex<IndexState>,
    /// Keys from dispatch. The lock is held only briefly.
    handed: Mutex<PendingIndexKeys>,
}

/// Buffers for a round of indexing.
#[derive(Debug, Default)]
struct IndexingBuffers {
    /// Bytes read from the log.
    buffer: Vec<u8>,
    /// Keys from dispatch that are being added.
    keys: PendingIndexKeys,
}

#[derive(Debug, Default)]
struct IndexState {
    /// From the oldest to the newest. Only the newest gets new entries.
    files: Vec<KeyIndexFile>,
    /// Entries of the newest file that are not written yet.
    batch: IndexBatch,
    /// All records before this offset are indexed.
    position: u64,
    /// Number of keys of the record at `position` that are already indexed, because the next file
    /// could not be created; or [`ALL_KEYS`].
    keys_done: usize,
    /// The highest file name in use.
    last_name: u64,
    /// A file was created since the folder was last synced.
    has_new_file: bool,
}

/// One index file.
#[derive(Clone, Debug)]
struct KeyIndexFile {
    name: u64,
    /// The header, including entries that are not written yet.
    header: IndexFileHeader,
    /// The header as it is in the file.
    saved: IndexFileHeader,
    /// The slots must be rebuilt from the entries before they are used.
    needs_slots: bool,
}

/// The state of the index that a checkpoint makes durable.
#[derive(Debug)]
pub(crate) struct IndexSnapshot {
    /// Names and headers of changed files, from the oldest to the newest.
    changed: Vec<(u64, IndexFileHeader)>,
    has_new_file: bool,
    mark: IndexCheckpoint,
    /// Store time of the last message in the last full file.
    full_until: Option<u64>,
}

impl KeyIndex {
    /// Opens the index files and reads their headers. `log` is the range of offsets that the log
    /// contains.
    pub(crate) fn open(
        options: &StoreOptions,
        index: IndexOptions,
        disk: Arc<dyn Disk>,
        handles: Arc<FileHandleCache>,
        checkpoint: &Checkpoint,
        last_run: LastShutdown,
        log: Range<u64>,
    ) -> Result<Self, OpenError> {
        index.check()?;
        let dir = options.root.join("index");
        let layout = IndexLayout { slots: index.hash_slots, entries: index.entries };
        let state = load::load(&*disk, &dir, layout, checkpoint, last_run, log)?;
        let (following, state, handed) = (Mutex::default(), Mutex::new(state), Mutex::default());
        Ok(Self { disk, handles, dir, layout, following, state, handed })
    }

    /// Returns the offset up to which the log is indexed.
    pub(crate) fn position(&self) -> u64 {
        lock(&self.state).position
    }

    fn file(&self, name: u64) -> DiskResult<Arc<dyn DiskFile>> {
        self.handles.get(FileKey { owner: INDEX_OWNER_ID, base: name }, || path_of(&self.dir, name))
    }

    /// Rebuilds the slots of the newest file after a crash, which reads all its entries.
    fn make_ready(&self, state: &mut IndexState) -> DiskResult<()> {
        if let Some(newest) = state.files.last_mut()
            && newest.needs_slots
        {
            batch::rebuild_slots(&*self.file(newest.name)?, self.layout, &mut newest.header)?;
            newest.needs_slots = false;
        }
        Ok(())
    }

    /// Adds one entry. After an error, nothing has changed.
    fn put(
        &self,
        state: &mut IndexState,
        hash: u32,
        offset: u64,
        time: u64,
        now: Millis,
    ) -> DiskResult<()> {
        if state.files.last().is_none_or(|newest| newest.header.count >= self.layout.entries) {
            self.add_file(state, now)?;
        } else if state.batch.entries.len() >= BATCH_ENTRIES || state.batch.is_linked() {
            // A batch that could not be written has its links already, so new entries must not be
            // added to it.
            self.write_batch(state)?;
        }
        if let Some(newest) = state.files.last_mut() {
            let seconds = newest.header.seconds(time);
            state.batch.entries.push(IndexEntry { hash, offset, seconds, older: 0 });
            newest.header.note(offset, time);
        }
        Ok(())
    }

    fn add_file(&self, state: &mut IndexState, now: Millis) -> DiskResult<()> {
        self.write_batch(state)?;
        let newest = state.files.last();
        let name = name_at(now).max(state.last_name + 1);
        let header = IndexFileHeader::after(newest.map(|newest| &newest.header));
        let size = self.layout.file_size();
        let file = self.disk.create(&path_of(&self.dir, name), size, FileAllocation::Sparse)?;
        self.handles.insert(FileKey { owner: INDEX_OWNER_ID, base: name }, file);
        state.last_name = name;
        state.has_new_file = true;
        state.files.push(KeyIndexFile {
            name,
            header,
            saved: IndexFileHeader::default(),
            needs_slots: false,
        });
        Ok(())
    }

    /// Writes the collected entries to their file.
    fn write_batch(&self, state: &mut IndexState) -> DiskResult<()> {
        match state.files.last_mut() {
            Some(newest) if !state.batch.entries.is_empty() => {
                let file = self.file(newest.name)?;
                state.batch.write(&*file, self.layout, &mut newest.header)
            }
            _ => Ok(()),
        }
    }

    /// Deletes files whose messages are all before `min`, except the newest (Java:
    /// `IndexService.deleteExpiredFile`).
    fn delete_expired(&self, state: &mut IndexState, min: u64) -> DiskResult<()> {
        while state.files.len() > 1 && state.files[0].header.last_offset < min {
            let name = state.files[0].name;
            self.handles.forget(FileKey { owner: INDEX_OWNER_ID, base: name });
            self.disk.remove(&path_of(&self.dir, name))?;
            state.files.remove(0);
        }
        Ok(())
    }

    /// First step of a checkpoint: writes all entries to the files. The log must be made durable
    /// after this and before [`save`](Self::save).
    pub(crate) fn prepare(&self) -> DiskResult<IndexSnapshot> {
        let mut state = lock(&self.state);
        self.make_ready(&mut state)?;
        self.write_batch(&mut state)?;
        let changed = state.files.iter().filter(|file| file.header != file.saved);
        let full = state.files.iter().rfind(|file| file.header.count >= self.layout.entries);
        Ok(IndexSnapshot {
            changed: changed.map(|file| (file.name, file.header)).collect(),
            has_new_file: state.has_new_file,
            mark: IndexCheckpoint {
                position: state.position,
                header: state
                    .files
                    .last()
                    .map_or(IndexCheckpoint::NO_FILE, |newest| newest.header.fingerprint()),
            },
            full_until: full.map(|file| file.header.last_time),
        })
    }

    /// Second step of a checkpoint: syncs the entries, then writes the headers, the newest file
    /// first. So a valid header of a full file never exists without the files after it. Returns the
    /// values for the checkpoint.
    pub(crate) fn save(
        &self,
        snapshot: IndexSnapshot,
    ) -> DiskResult<(IndexCheckpoint, Option<u64>)> {
        if snapshot.has_new_file {
            self.disk.sync_dir(&self.dir)?;
            if let Some(root) = self.dir.parent() {
                self.disk.sync_dir(root)?;
            }
        }
        for (name, _) in &snapshot.changed {
            self.file(*name)?.sync()?;
        }
        for (name, header) in snapshot.changed.iter().rev() {
            let file = self.file(*name)?;
            file.write_at(&header.encode(), 0)?;
            file.sync()?;
        }
        let mut state = lock(&self.state);
        for (name, header) in &snapshot.changed {
            if let Some(file) = state.files.iter_mut().find(|file| file.name == *name) {
                file.saved = *header;
            }
        }
        let newest = snapshot.changed.last().map_or(0, |(name, _)| *name);
        if state.files.last().is_none_or(|file| file.name <= newest) {
            state.has_new_file = false;
        }
        Ok((snapshot.mark, snapshot.full_until))
    }
}

fn path_of(dir: &Path, name: u64) -> PathBuf {
    dir.join(format!("{name:017}"))
}

/// Returns the hash of a key in entries: that of `topic#key` or `topic#T#tag` (Java:
/// `IndexService.buildKey`).
pub(crate) fn key_hash(topic: &str, kind: KeyKind, key: &str) -> u32 {
    let start = hash_on(hash_on(0, topic), "#");
    entry_hash(match kind {
        KeyKind::Key => hash_on(start, key),
        KeyKind::Tag => hash_on(hash_on(start, "T#"), key),
    })
}

#[cfg(test)]
mod tests;
