//! Reads index files: their headers and their entries.

use std::ops::ControlFlow;
use std::path::PathBuf;

use super::{LogChunkReader, StoreDirectory};
use crate::disk::DiskResult;
use crate::index::layout::{
    ENTRY_LEN, HEADER_LEN, IndexEntry, IndexFileHeader, IndexLayout, name_of,
};

/// One index file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexFile {
    pub path: PathBuf,
    pub len: u64,
    /// `None` if the file is too short for a header.
    pub header: Option<IndexFileHeader>,
    /// True if the file's length matches the configured `maxHashSlotNum` and `maxIndexNum`.
    pub fits: bool,
}

impl StoreDirectory {
    fn index_layout(&self) -> IndexLayout {
        let options = self.options.index.unwrap_or_default();
        IndexLayout { slots: options.hash_slots, entries: options.entries }
    }

    /// Returns the index files from the oldest to the newest.
    pub fn index_files(&self) -> DiskResult<Vec<IndexFile>> {
        let dir = self.options.root.join("index");
        let fitting = self.index_layout().file_size();
        let mut files = Vec::new();
        for entry in self.disk.list(&dir)?.into_iter().filter(|entry| !entry.is_dir) {
            if name_of(&entry.name).is_none() {
                continue;
            }
            let path = dir.join(&entry.name);
            let mut bytes = [0; HEADER_LEN];
            let header = if entry.len >= HEADER_LEN as u64 {
                self.disk.open_read(&path)?.read_at(&mut bytes, 0)?;
                Some(IndexFileHeader::decode(&bytes))
            } else {
                None
            };
            files.push(IndexFile { path, len: entry.len, header, fits: entry.len == fitting });
        }
        Ok(files)
    }

    /// Passes each counted entry to `visit`: its position in the file, the entry, and whether it
    /// links to an older entry only.
    pub(super) fn walk_index(
        &self,
        file: &IndexFile,
        visit: &mut dyn FnMut(u64, &IndexEntry, bool) -> ControlFlow<()>,
    ) -> DiskResult<()> {
        let layout = self.index_layout();
        let count = file.header.map_or(0, |header| header.count).min(layout.entries);
        let mut pieces = LogChunkReader::new(self.disk.open_read(&file.path)?);
        for number in 1..count {
            let at = layout.entry_at(number);
            let Some(bytes) = pieces.bytes(at, ENTRY_LEN)?.first_chunk() else { return Ok(()) };
            let entry = IndexEntry::decode(bytes);
            if visit(at, &entry, entry.older < number).is_break() {
                return Ok(());
            }
        }
        Ok(())
    }
}
