//! Finding messages by a key.

use std::sync::Arc;

use bytes::Bytes;
use skua_protocol::properties::{TAGS, UNIQ_KEY};
use skua_protocol::record::Record;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};

use super::KeyIndex;
use super::layout::{ENTRY_LEN, IndexEntry, IndexFileHeader, IndexLayout, SLOT_LEN};
use crate::disk::{DiskFile, DiskResult};
use crate::error::ReadError;

/// Maximum number of entries read for one search. Java has no limit, so a tag with millions of
/// messages and a short time range can take minutes.
const SCANNED_ENTRIES_MAX: u32 = 2_000_000;
/// Entries read at a time, because older entries of a slot are often close.
const ENTRIES_PER_READ: u32 = 64;

/// The kind of key that the search compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// The unique id or one of the keys.
    Key,
    /// The tag.
    Tag,
}

/// A search for messages.
#[derive(Clone, Copy, Debug)]
pub struct KeyQuery<'a> {
    pub topic: &'a str,
    pub key: &'a str,
    pub kind: KeyKind,
    /// Maximum number of messages.
    pub count: usize,
    /// Maximum bytes of the messages. The first one may be longer.
    pub len_max: usize,
    /// First and last store time, both included.
    pub begin: Millis,
    pub end: Millis,
}

impl KeyQuery<'_> {
    pub fn matches(&self, record: &Record<'_>) -> bool {
        let properties = record.properties();
        let has_key = match self.kind {
            KeyKind::Key => {
                properties.get(UNIQ_KEY) == Some(self.key)
                    || properties.keys().any(|key| key == self.key)
            }
            KeyKind::Tag => properties.get(TAGS) == Some(self.key),
        };
        // Java compares only the seconds of the entry. This makes no difference, because clients send
        // whole hours or no limits.
        record.topic() == self.topic
            && has_key
            && (self.begin..=self.end).contains(&record.store_timestamp())
    }
}

/// The messages found, from the oldest to the newest.
#[derive(Clone, Debug, Default)]
pub struct KeyQueryResult {
    pub messages: Vec<Bytes>,
    /// Store time of the newest message in the index. `last_offset` is its offset.
    pub last_time: Millis,
    pub last_offset: PhysicalOffset,
}

/// One file in its state at the beginning of the search.
struct IndexFileView {
    header: IndexFileHeader,
    file: Arc<dyn DiskFile>,
    /// Entries from this number on are not in the file, or were added later.
    written: u32,
}

impl KeyIndex {
    /// Calls `hit` with the offsets of messages that may have a key with this hash, newest first,
    /// until it returns false.
    pub(crate) fn search(
        &self,
        hash: u32,
        begin: u64,
        end: u64,
        hit: &mut dyn FnMut(u64) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let (views, waiting) = self.views(hash)?;
        let mut scanned = 0;
        for (nth, view) in views.iter().rev().enumerate() {
            let header = &view.header;
            let (first, last) = (header.first_time, header.last_time);
            // The first time is the later one if the clock was set back.
            if begin <= last && end >= first.min(last) {
                let waiting = if nth == 0 { &waiting[..] } else { &[] };
                for entry in waiting.iter().rev() {
                    if is_within(header, entry, begin, end) && !hit(entry.offset)? {
                        return Ok(());
                    }
                }
                let mut chain = HashChain::new(view, self.layout, hash)?;
                while let Some(entry) = chain.next()? {
                    scanned += 1;
                    let is_hit = entry.hash == hash && is_within(header, &entry, begin, end);
                    if scanned > SCANNED_ENTRIES_MAX || (is_hit && !hit(entry.offset)?) {
                        return Ok(());
                    }
                }
            }
            if first < begin {
                break;
            }
        }
        Ok(())
    }

    /// Returns the files from the oldest to the newest, and the entries with this hash that are not
    /// written yet.
    fn views(&self, hash: u32) -> DiskResult<(Vec<IndexFileView>, Vec<IndexEntry>)> {
        let mut state = lock(&self.state);
        self.make_ready(&mut state)?;
        let in_batch = state.batch.entries.len() as u32;
        let waiting = state.batch.entries.iter().filter(|entry| entry.hash == hash);
        let waiting = waiting.copied().collect();
        let newest = state.files.len().saturating_sub(1);
        let mut views = Vec::with_capacity(state.files.len());
        for (nth, file) in state.files.iter().enumerate() {
            let header = file.header;
            let written = if nth == newest { header.count - in_batch } else { header.count };
            views.push(IndexFileView { header, file: self.file(file.name)?, written });
        }
        Ok((views, waiting))
    }

    pub(crate) fn last(&self) -> (Millis, PhysicalOffset) {
        let state = lock(&self.state);
        state.files.last().map_or_else(Default::default, |file| {
            (Millis(file.header.last_time as i64), PhysicalOffset(file.header.last_offset))
        })
    }
}

fn is_within(header: &IndexFileHeader, entry: &IndexEntry, begin: u64, end: u64) -> bool {
    // Entries contain only seconds, and 0 for all times before the first one of the file.
    let time = header.first_time + u64::from(entry.seconds) * 1000;
    time + 999 >= begin && (time <= end || entry.seconds == 0)
}

/// The entries of one slot in one file, from the newest to the oldest.
struct HashChain<'a> {
    view: &'a IndexFileView,
    layout: IndexLayout,
    next: u32,
    block: Vec<u8>,
    block_start: u32,
}

impl<'a> HashChain<'a> {
    fn new(view: &'a IndexFileView, layout: IndexLayout, hash: u32) -> DiskResult<Self> {
        let mut slot = [0; SLOT_LEN as usize];
        view.file.read_at(&mut slot, layout.slot_at(layout.slot_of(hash)))?;
        let next = u32::from_be_bytes(slot);
        Ok(Self { view, layout, next, block: Vec::new(), block_start: 0 })
    }

    fn next(&mut self) -> DiskResult<Option<IndexEntry>> {
        loop {
            let number = self.next;
            if number == 0 || number >= self.layout.entries {
                return Ok(None);
            }
            let in_block = number.wrapping_sub(self.block_start) as usize * ENTRY_LEN;
            if number < self.block_start || in_block + ENTRY_LEN > self.block.len() {
                self.block_start = number.saturating_sub(ENTRIES_PER_READ - 1);
                let count = number - self.block_start + 1;
                self.block.resize(count as usize * ENTRY_LEN, 0);
                let at = self.layout.entry_at(self.block_start);
                self.view.file.read_at(&mut self.block, at)?;
            }
            let at = (number - self.block_start) as usize;
            let (entries, _) = self.block.as_chunks::<ENTRY_LEN>();
            let entry = IndexEntry::decode(&entries[at]);
            // A link to a newer entry would cause an endless loop.
            self.next = if entry.older < number { entry.older } else { 0 };
            if number < self.view.written {
                return Ok(Some(entry));
            }
        }
    }
}
