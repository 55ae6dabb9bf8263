//! `raft/index/`: the position in the commit log of each entry of the Raft log.
//!
//! A file has a head of 64 bytes and a fixed number of slots. Its name is the index of its first
//! entry:
//!
//! ```text
//! | 8 "SKUARAFT" | 4 version | 8 first index | 8 slots | zeros | 4 CRC of all before, at 60 |
//! ```

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_protocol::blocking::block_in_place;
use skua_store::Disk;
use skua_store::disk::{DiskError, DiskFile, DiskResult, FileAllocation};

use crate::dirty::DirtyFiles;
use crate::options::RaftOptions;
use crate::slot::{IndexSlot, SLOT_LEN};

const HEADER_LEN: usize = 64;
const MAGIC: &[u8; 8] = b"SKUARAFT";
const FORMAT_VERSION: u32 = 1;
/// The most slots that are kept in memory.
const CACHED_SLOTS_MAX: usize = 1 << 16;
/// The number of slots that are read at a time when the index is opened.
const SLOTS_PER_READ: u64 = 4096;

/// The last entry that was removed from the start of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CompactedEntry {
    pub index: u64,
    pub term: u64,
    /// The offset in the commit log at which the entry after the base starts.
    pub end: u64,
}

#[derive(Debug)]
struct IndexFile {
    first: u64,
    file: Arc<dyn DiskFile>,
}

/// The index files, and the newest slots in memory.
#[derive(Debug)]
pub(crate) struct RaftIndex {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    pub dirty: Arc<DirtyFiles>,
    file_slots: u64,
    base: CompactedEntry,
    last: u64,
    files: VecDeque<IndexFile>,
    /// The newest slots, up to `last`.
    recent: VecDeque<IndexSlot>,
}

impl RaftIndex {
    pub(crate) fn dir(root: &Path) -> PathBuf {
        root.join("raft").join("index")
    }

    /// Reads the slots after `base`, up to the first one that is invalid or does not follow the one
    /// before.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        options: &RaftOptions,
        base: CompactedEntry,
    ) -> DiskResult<Self> {
        let mut index = Self {
            disk,
            dir: Self::dir(&options.root),
            dirty: Arc::default(),
            file_slots: options.index_file_slots,
            base,
            last: base.index,
            files: VecDeque::new(),
            recent: VecDeque::new(),
        };
        index.find_files()?;
        index.find_last()?;
        index.cut()?;
        if !index.files.is_empty() {
            // The last run may have ended before it has synced the name of a file.
            index.dirty.add_folder(&index.disk, &index.dir);
        }
        Ok(index)
    }

    /// Keeps the consecutive files from the base on, and deletes all others.
    fn find_files(&mut self) -> DiskResult<()> {
        let mut useless = Vec::new();
        let mut next = None;
        for listed in self.disk.list(&self.dir)? {
            let path = self.dir.join(&listed.name);
            let first = listed.name.parse().ok().filter(|_| listed.name.len() == 20);
            let len = HEADER_LEN as u64 + self.file_slots * SLOT_LEN as u64;
            let (Some(first), true) = (first, listed.len == len) else {
                useless.push(path);
                continue;
            };
            let file = self.disk.open(&path)?;
            let mut head = [0; HEADER_LEN];
            file.read_at(&mut head, 0)?;
            let wanted = next.map_or(first <= self.base.index + 1, |next| first == next);
            if head != self.head(first) || !wanted || first + self.file_slots <= self.base.index + 1
            {
                useless.push(path);
                continue;
            }
            next = Some(first + self.file_slots);
            self.files.push_back(IndexFile { first, file });
        }
        for path in &useless {
            tracing::debug!(file = %path.display(), "unneeded index file is deleted");
            self.disk.remove(path)?;
        }
        if !useless.is_empty() {
            self.disk.sync_dir(&self.dir)?;
        }
        Ok(())
    }

    fn find_last(&mut self) -> DiskResult<()> {
        let mut buffer = Vec::new();
        let mut before = IndexSlot { term: self.base.term, ..empty_at(self.base.end) };
        'files: for nth in 0..self.files.len() {
            let IndexFile { first, file } = &self.files[nth];
            let mut at = (*first).max(self.base.index + 1);
            let end = first + self.file_slots;
            while at < end {
                let count = (end - at).min(SLOTS_PER_READ);
                buffer.resize(count as usize * SLOT_LEN, 0);
                file.read_at(&mut buffer, slot_offset(*first, at))?;
                for bytes in buffer.chunks_exact(SLOT_LEN) {
                    let bytes = bytes.try_into().unwrap_or(&[0; SLOT_LEN]);
                    match IndexSlot::decode(at, bytes) {
                        Some(slot) if slot.at == before.end() && slot.term >= before.term => {
                            before = slot;
                            if self.recent.len() >= CACHED_SLOTS_MAX {
                                self.recent.pop_front();
                            }
                            self.recent.push_back(slot);
                            self.last = at;
                        }
                        _ => break 'files,
                    }
                    at += 1;
                }
            }
        }
        Ok(())
    }

    /// Clears everything after the last slot, so that no old slot is taken for a new one later.
    fn cut(&mut self) -> DiskResult<()> {
        let next = self.last + 1;
        self.remove_files_from(next)?;
        if let Some(IndexFile { first, file }) = self.files.back() {
            let from = slot_offset(*first, next);
            // Also if only zeros follow, because the last run may have ended before their sync.
            if from < file.len() {
                file.zero(from..file.len(), FileAllocation::Reserved)?;
                file.sync()?;
            }
        }
        Ok(())
    }

    /// Deletes the files that begin at the entry `from` or later, the newest first.
    fn remove_files_from(&mut self, from: u64) -> DiskResult<()> {
        while let Some(file) = self.files.back().filter(|file| file.first >= from) {
            self.remove_file(file)?;
            self.files.pop_back();
        }
        Ok(())
    }

    fn remove_file(&self, file: &IndexFile) -> DiskResult<()> {
        self.dirty.forget(&file.file);
        self.disk.remove(&self.path(file.first))?;
        self.disk.sync_dir(&self.dir)
    }

    fn head(&self, first: u64) -> [u8; HEADER_LEN] {
        let mut head = [0; HEADER_LEN];
        head[..8].copy_from_slice(MAGIC);
        head[8..12].copy_from_slice(&FORMAT_VERSION.to_be_bytes());
        head[12..20].copy_from_slice(&first.to_be_bytes());
        head[20..28].copy_from_slice(&self.file_slots.to_be_bytes());
        let crc = crc32fast::hash(&head[..60]);
        head[60..].copy_from_slice(&crc.to_be_bytes());
        head
    }

    fn path(&self, first: u64) -> PathBuf {
        self.dir.join(format!("{first:020}"))
    }

    pub(crate) fn base(&self) -> CompactedEntry {
        self.base
    }

    pub(crate) fn first(&self) -> u64 {
        self.base.index + 1
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// The offset in the commit log at which the next entry starts.
    pub(crate) fn end(&self) -> u64 {
        self.recent.back().map_or(self.base.end, IndexSlot::end)
    }

    /// The slot of an entry. `None` if the index does not have the entry.
    pub(crate) fn slot(&self, index: u64) -> DiskResult<Option<IndexSlot>> {
        if index <= self.base.index || index > self.last {
            return Ok(None);
        }
        let from_last = (self.last - index) as usize;
        if let Some(nth) = self.recent.len().checked_sub(from_last + 1) {
            return Ok(Some(self.recent[nth]));
        }
        self.read(index).map(Some)
    }

    fn read(&self, index: u64) -> DiskResult<IndexSlot> {
        let nth = self.files.partition_point(|file| file.first <= index);
        let found = nth.checked_sub(1).map(|nth| &self.files[nth]);
        let path = self.path(index);
        let broken = || DiskError::new("find", &path, std::io::Error::other("no slot there"));
        let IndexFile { first, file } = found.ok_or_else(broken)?;
        let mut bytes = [0; SLOT_LEN];
        file.read_at(&mut bytes, slot_offset(*first, index))?;
        IndexSlot::decode(index, &bytes).ok_or_else(broken)
    }

    /// The term of an entry or of the base.
    pub(crate) fn term(&self, index: u64) -> DiskResult<Option<u64>> {
        if index == self.base.index {
            return Ok(Some(self.base.term));
        }
        Ok(self.slot(index)?.map(|slot| slot.term))
    }

    /// The offset in the commit log at which an entry or the base ends.
    pub(crate) fn end_of(&self, index: u64) -> DiskResult<Option<u64>> {
        if index == self.base.index {
            return Ok(Some(self.base.end));
        }
        Ok(self.slot(index)?.map(|slot| slot.end()))
    }

    /// The last entry that ends at or before `end`.
    pub(crate) fn last_before(&self, end: u64) -> DiskResult<u64> {
        let (mut low, mut high) = (self.base.index, self.last);
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            match self.end_of(middle)? {
                Some(at) if at <= end => low = middle,
                _ => high = middle - 1,
            }
        }
        Ok(low)
    }

    /// The last entry with bytes that ends at or before `end`. Entries without bytes may follow it
    /// and end there, too, but an offset in the commit log says nothing about them.
    pub(crate) fn last_with_bytes(&self, end: u64) -> DiskResult<u64> {
        let mut last = self.last_before(end)?;
        while self.slot(last)?.is_some_and(|slot| slot.len == 0) {
            last -= 1;
        }
        Ok(last)
    }

    /// Writes the slots from the entry `from` on again, unchanged. The next sync makes them
    /// durable.
    pub(crate) fn rewrite(&mut self, from: u64) -> DiskResult<()> {
        for index in from.max(self.first())..=self.last {
            let slot = self.read(index)?;
            let nth = self.files.partition_point(|file| file.first <= index);
            if let Some(IndexFile { first, file }) = nth.checked_sub(1).map(|nth| &self.files[nth])
            {
                file.write_at(&slot.encode(index), slot_offset(*first, index))?;
                self.dirty.add(file);
            }
        }
        Ok(())
    }

    /// Creates the next file if the next slot needs one, so that a full disk is noticed before
    /// anything is written.
    pub(crate) fn make_room(&mut self) -> DiskResult<()> {
        let index = self.last + 1;
        let fits = |file: &IndexFile| index < file.first + self.file_slots;
        if self.files.back().is_some_and(fits) {
            Ok(())
        } else {
            block_in_place(|| self.add_file(index))
        }
    }

    /// Writes the slot of the next entry. The next sync makes it durable.
    pub(crate) fn push(&mut self, slot: IndexSlot) -> DiskResult<()> {
        assert_eq!(slot.at, self.end(), "entries must cover the commit log without a gap");
        let index = self.last + 1;
        self.make_room()?;
        if let Some(IndexFile { first, file }) = self.files.back() {
            file.write_at(&slot.encode(index), slot_offset(*first, index))?;
            self.dirty.add(file);
        }
        self.last = index;
        if self.recent.len() >= CACHED_SLOTS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(slot);
        Ok(())
    }

    fn add_file(&mut self, first: u64) -> DiskResult<()> {
        let path = self.path(first);
        // An earlier run may have left the file without using it.
        self.disk.remove(&path)?;
        let len = HEADER_LEN as u64 + self.file_slots * SLOT_LEN as u64;
        let file = self.disk.create(&path, len, FileAllocation::Reserved)?;
        if let Err(cause) = file.write_at(&self.head(first), 0) {
            let _ = self.disk.remove(&path);
            return Err(cause);
        }
        self.dirty.add_folder(&self.disk, &self.dir);
        self.files.push_back(IndexFile { first, file });
        Ok(())
    }

    /// Removes the entries from `from` on, and syncs that.
    pub(crate) fn truncate(&mut self, from: u64) -> DiskResult<()> {
        if from > self.last {
            return Ok(());
        }
        skua_coverage::mark!("entries leave the Raft log");
        let last = self.last;
        self.remove_files_from(from)?;
        if let Some(IndexFile { first, file }) = self.files.back() {
            let to = (last + 1).min(first + self.file_slots);
            if from < to {
                let zeros = vec![0; (to - from) as usize * SLOT_LEN];
                file.write_at(&zeros, slot_offset(*first, from))?;
                file.sync()?;
            }
        }
        let gone = (last + 1 - from) as usize;
        self.last = from - 1;
        if gone < self.recent.len() {
            self.recent.truncate(self.recent.len() - gone);
            return Ok(());
        }
        self.recent.clear();
        if self.last > self.base.index {
            let slot = self.read(self.last)?;
            self.recent.push_back(slot);
        }
        Ok(())
    }

    /// Whether [`purge`](Self::purge) would delete a file.
    pub(crate) fn has_file_before(&self, base: CompactedEntry) -> bool {
        self.files.len() > 1 && self.files[0].first + self.file_slots <= base.index + 1
    }

    /// Deletes the files whose entries are all at or before `base`. If there are any, the base must
    /// already be durable in `raft/state`.
    pub(crate) fn purge(&mut self, base: CompactedEntry) -> DiskResult<()> {
        assert!(
            (self.base.index..=self.last).contains(&base.index),
            "the new base is not in the log"
        );
        self.base = base;
        while self.has_file_before(base)
            && let Some(file) = self.files.pop_front()
        {
            self.remove_file(&file)?;
        }
        let kept = (self.last - base.index) as usize;
        while self.recent.len() > kept {
            self.recent.pop_front();
        }
        Ok(())
    }

    /// Empties the index. The next entry follows `base`, which the caller saves in `raft/state`
    /// afterwards.
    pub(crate) fn clear(&mut self, base: CompactedEntry) -> DiskResult<()> {
        self.remove_files_from(0)?;
        self.recent.clear();
        self.base = base;
        self.last = base.index;
        Ok(())
    }
}

fn slot_offset(first: u64, index: u64) -> u64 {
    HEADER_LEN as u64 + (index - first) * SLOT_LEN as u64
}

/// An empty slot that stands before the first one.
fn empty_at(at: u64) -> IndexSlot {
    let kind = crate::slot::EntryKind::Empty;
    IndexSlot { term: 0, at, len: 0, kind, flags: 0, messages: 0, crc: 0 }
}
