//! Segments: parts of the commit log, sorted by queue. The log can be rebuilt from them byte by byte.
//!
//! ```text
//! a page of records has runs:  | 2 n | n topic | 4 queue id | 4 number of entries | entries |
//! an entry:  | 4 position in the segment | 8 queue offset | 2 messages | 8 store time | 4 n | n bytes |
//! ```
//! Bytes that are in no queue have an empty topic. An entry without bytes is a *link*: its record is in
//! another queue of the segment, as for light queues.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, BytesMut};
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::properties::{KEYS, TAGS, UNIQ_KEY, index_keys};
use skua_protocol::record::{MAGIC_END_OF_FILE, MAGIC_V1, MAGIC_V2, Record};
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::{KeyKind, Store};

use crate::error::{Result, TieredError};
use crate::name::{LogPosition, OBJECT_LEN_MAX, ObjectKind, ObjectName};
use crate::object::{
    ByteReader, EncodedObject, ObjectHeader, PageKey, PageKind, PageWriter, VerifiedObject,
    put_text, slot,
};
use crate::options::{ObjectSizes, TopicChange, TopicChanges};

/// The bytes of an entry without its record.
const ENTRY_LEN: usize = 26;
/// Size and magic of a record, or of the filler that ends a file.
const HEADER_LEN: usize = 8;
/// A segment ends after this many keys and entries, because one message can have thousands.
const SEGMENT_ENTRIES_MAX: usize = 1 << 19;
/// The log is read in steps that fit into the processor's cache, because the store checks the bytes.
const READ_CHUNK_BYTES: u64 = 128 << 10;

/// The hash of a key in the slots of segments and indexes.
pub(crate) fn key_hash(topic: &str, kind: KeyKind, key: &str) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for part in [topic.as_bytes(), &[kind as u8], key.as_bytes()] {
        hasher.update(part);
    }
    hasher.finalize()
}

/// The key by which an index finds the segments that delete a topic.
pub(crate) fn deletion_hash(topic: &str) -> u32 {
    key_hash(METADATA_TOPIC, KeyKind::Key, topic)
}

/// Bytes of the local log, within one file.
pub(crate) struct LogChunk {
    from: LogPosition,
    bytes: BytesMut,
    /// A record ends here, and the log is final up to here.
    end: u64,
    file_end: u64,
}

/// The content of a [`LogChunk`] at one position.
enum ChunkItem<'a> {
    Record(Record<'a>),
    Filler,
    /// A record that ends after the piece.
    Unfinished,
    Damage,
}

impl LogChunk {
    /// Reads the dispatched log up to `limit` into `room`, but at least one record. Waits for the disk.
    pub(crate) fn read(
        store: &Store,
        from: LogPosition,
        limit: u64,
        room: BytesMut,
    ) -> Result<Self> {
        let file_size = store.commit_log_file_size();
        let file_end = (from.offset / file_size + 1) * file_size;
        let end = store.dispatched().0.min(file_end);
        let mut piece = Self { from, bytes: room, end, file_end };
        piece.extend(store, limit)?;
        if let (ChunkItem::Unfinished, Some(size)) =
            (piece.part_at(0), ByteReader(&piece.bytes).u32())
        {
            piece.extend(store, from.offset + u64::from(size))?;
        }
        Ok(piece)
    }

    fn extend(&mut self, store: &Store, to: u64) -> Result<()> {
        let (mut at, to) = (self.from.offset + self.bytes.len() as u64, to.min(self.end));
        self.bytes.reserve(to.saturating_sub(at) as usize);
        while at < to {
            let next = to.min((at + 1).next_multiple_of(READ_CHUNK_BYTES));
            self.bytes.put_slice(&store.log_bytes(PhysicalOffset(at), (next - at) as usize)?);
            at = next;
        }
        Ok(())
    }

    fn part_at(&self, at: usize) -> ChunkItem<'_> {
        let (rest, position) = (&self.bytes[at..], self.from.offset + at as u64);
        let mut input = ByteReader(rest);
        let (Some(size), Some(magic)) = (input.u32(), input.u32()) else {
            let has_more = position + (rest.len() as u64) < self.end;
            return if has_more { ChunkItem::Unfinished } else { ChunkItem::Damage };
        };
        let ends = position + u64::from(size);
        match magic {
            MAGIC_END_OF_FILE if ends == self.file_end => ChunkItem::Filler,
            MAGIC_V1 | MAGIC_V2 if size as usize > rest.len() && ends <= self.end => {
                ChunkItem::Unfinished
            }
            MAGIC_V1 | MAGIC_V2 => match Record::parse(rest) {
                Ok(record) if record.physical_offset() as u64 == position => {
                    ChunkItem::Record(record)
                }
                _ => ChunkItem::Damage,
            },
            _ => ChunkItem::Damage,
        }
    }

    /// Gives each record to `visit` until that returns false, and returns where it has stopped. Other
    /// bytes come without a record, so that damage in the log cannot stop the copying.
    fn walk<'a>(
        &'a self,
        mut visit: impl FnMut(Range<usize>, Option<Record<'a>>) -> bool,
    ) -> LogPosition {
        let (mut at, mut is_closed, mut goes_on) = (0, false, true);
        let mut checksum = crc32fast::Hasher::new_with_initial(self.from.checksum);
        while goes_on && !is_closed && at < self.bytes.len() {
            let (len, record) = match self.part_at(at) {
                ChunkItem::Record(record) => (record.size(), Some(record)),
                ChunkItem::Unfinished => break,
                ChunkItem::Filler => {
                    is_closed = true;
                    (HEADER_LEN, None)
                }
                ChunkItem::Damage => {
                    let is_intact = |at: &usize| !matches!(self.part_at(*at), ChunkItem::Damage);
                    (
                        (at + 1..self.bytes.len()).find(is_intact).unwrap_or(self.bytes.len()) - at,
                        None,
                    )
                }
            };
            // This also brings the record into the processor's cache for `visit`.
            checksum.update(&self.bytes[at..at + len]);
            goes_on = visit(at..at + len, record);
            at += len;
        }
        // Replicas may have different bytes after a filler, so those do not count.
        LogPosition {
            offset: if is_closed { self.file_end } else { self.from.offset + at as u64 },
            checksum: checksum.finalize(),
        }
    }

    pub(crate) fn deletes_topic(&self, topic_changes: TopicChanges) -> bool {
        let mut deletes = false;
        self.walk(|_, record| {
            let changes = record.filter(|it| it.topic() == METADATA_TOPIC);
            let changes = changes.map(|it| topic_changes(&it)).unwrap_or_default();
            deletes = changes.iter().any(|(_, change)| *change == TopicChange::Deleted);
            !deletes
        });
        deletes
    }

    /// Whether the local log has the first record of a segment. Waits for the disk.
    pub(crate) fn has_first_record(store: &Store, segment: &VerifiedObject) -> Result<bool> {
        let Some(&first) = in_log_order(segment).first() else { return Ok(false) };
        let (at, len) = (first.position, first.bytes.len());
        Ok(at >= store.min_physical_offset().0
            && at + len as u64 <= store.appended().0
            && store.log_bytes(PhysicalOffset(at), len)? == first.bytes)
    }

    /// Whether the local log has the content of a segment. Waits for the disk.
    pub(crate) fn is_in_log(store: &Store, name: ObjectName) -> Result<bool> {
        let (from, to) = (name.from.offset, name.to.offset);
        if from < store.min_physical_offset().0 || to > store.dispatched().0 {
            return Ok(false);
        }
        let piece = Self::read(store, name.from, to.min(from + OBJECT_LEN_MAX), BytesMut::new())?;
        Ok(piece.walk(|_, _| true) == name.to)
    }

    /// Makes a segment or a tail in `room`. `head` gets the end of the piece, and returns the object's head.
    pub(crate) fn encode(
        &self,
        store: &Store,
        kind: ObjectKind,
        sizes: ObjectSizes,
        mut room: BytesMut,
        head: impl FnOnce(u64) -> ObjectHeader,
    ) -> Result<EncodedObject> {
        let mut queues = BTreeMap::<(&str, u32), Vec<PendingEntry>>::new();
        let (mut hashes, mut count, mut last_time) = (Vec::new(), 0, Millis(0));
        let to = self.walk(|range, record| {
            let (at, len) = (range.start as u32, range.len() as u32);
            let mut item = PendingEntry { at, len, ..PendingEntry::default() };
            let mut own = ("", 0);
            if let Some(record) = &record {
                last_time = record.store_timestamp();
                item.time = last_time;
            }
            if let Some(record) = record
                && let Some(entries) = store.queue_entries_of(&record)
            {
                own = (record.topic(), record.queue_id() as u32);
                (item.offset, item.messages) = (record.queue_offset() as u64, entries.messages);
                let first = hashes.len() as u32;
                add_hashes(&record, &mut hashes);
                item.hashes = first..hashes.len() as u32;
                for (queue, offset) in entries.further {
                    let link = PendingEntry {
                        at,
                        offset,
                        messages: 1,
                        time: item.time,
                        ..PendingEntry::default()
                    };
                    queues.entry((queue.topic, queue.queue.0)).or_default().push(link);
                    count += 1;
                }
            }
            queues.entry(own).or_default().push(item);
            count += 1;
            count + hashes.len() < SEGMENT_ENTRIES_MAX
        });
        if to.offset == self.from.offset {
            let at = to.offset;
            return Err(TieredError::Other(format!("the commit log has no record at offset {at}")));
        }

        let names_len: usize = queues.keys().map(|(topic, _)| topic.len() + ENTRY_LEN).sum();
        let runs_len = self.bytes.len() / sizes.page * 300;
        room.reserve(self.bytes.len() + count * ENTRY_LEN + names_len + runs_len);
        let mut pages = PageWriter::new(room, sizes);
        let (mut positions, mut keys) =
            (Vec::with_capacity(count), Vec::with_capacity(hashes.len()));
        for (&(topic, queue), items) in &queues {
            // Only small queues share a page, so a reader fetches little that it does not want.
            let is_large =
                items.iter().map(PendingEntry::encoded_len).sum::<usize>() >= sizes.small_page();
            let mut rest = &items[..];
            while !rest.is_empty() {
                if is_large || pages.open.len() >= sizes.small_page() {
                    pages.close(PageKind::Records);
                }
                let run;
                (run, rest) = rest.split_at(fitting(rest, sizes.page));
                let page = pages.number();
                for item in run.iter().filter(|item| item.len > 0) {
                    let own = &hashes[item.hashes.start as usize..item.hashes.end as usize];
                    keys.extend(own.iter().map(|hash| slot(*hash, page)));
                    positions.push(slot(item.at, page));
                }
                self.write_run(&mut pages, (topic, queue), run);
            }
            if is_large {
                pages.close(PageKind::Records);
            }
        }
        pages.close(PageKind::Records);
        pages.add_slots(PageKind::Positions, positions, sizes.small_page());
        pages.add_slots(PageKind::Keys, keys, sizes.small_page());
        Ok(pages.finish(ObjectName::new(kind, self.from, to, last_time), head(to.offset)))
    }

    fn write_run(&self, pages: &mut PageWriter, (topic, queue): (&str, u32), run: &[PendingEntry]) {
        let out = &mut pages.open;
        put_text(out, topic);
        out.put_u32(queue);
        out.put_u32(run.len() as u32);
        for item in run {
            out.put_u32(item.at);
            out.put_u64(item.offset);
            out.put_u16(item.messages);
            out.put_i64(item.time.0);
            out.put_u32(item.len);
            out.put_slice(&self.bytes[item.at as usize..][..item.len as usize]);
        }
        if let Some(last) = run.last() {
            let position = self.from.offset + u64::from(last.at);
            let end = last.offset.saturating_add(last.messages.into());
            pages.last = PageKey { topic: topic.into(), queue, position, end, time: last.time };
        }
    }
}

/// An entry before it is written.
#[derive(Default)]
struct PendingEntry {
    at: u32,
    len: u32,
    offset: u64,
    messages: u16,
    time: Millis,
    /// Its part of the hashes of all keys.
    hashes: Range<u32>,
}

impl PendingEntry {
    fn encoded_len(&self) -> usize {
        ENTRY_LEN + self.len as usize
    }
}

/// The number of items that fill a page. It is at least 1.
fn fitting(items: &[PendingEntry], page_len: usize) -> usize {
    let mut len = 0;
    let fills = |item: &PendingEntry| {
        len += item.encoded_len();
        len >= page_len
    };
    items.iter().position(fills).map_or(items.len(), |last| last + 1)
}

fn add_hashes(record: &Record<'_>, hashes: &mut Vec<u32>) {
    let [unique, keys, tag] = record.properties().get_each([UNIQ_KEY, KEYS, TAGS]);
    let keys = unique.into_iter().chain(index_keys(keys.unwrap_or_default()));
    hashes.extend(keys.map(|key| key_hash(record.topic(), KeyKind::Key, key)));
    hashes.extend(tag.map(|tag| key_hash(record.topic(), KeyKind::Tag, tag)));
}

/// An entry in a page of records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredEntry<'a> {
    pub topic: &'a str,
    pub queue: u32,
    /// The physical offset.
    pub position: u64,
    pub offset: u64,
    pub messages: u16,
    pub time: Millis,
    pub bytes: &'a [u8],
}

impl StoredEntry<'_> {
    /// The queue offset after this entry.
    pub(crate) fn end(&self) -> u64 {
        self.offset.saturating_add(self.messages.into())
    }
}

/// The entries in a page of a segment.
pub(crate) fn entries(segment: ObjectName, page: &[u8]) -> impl Iterator<Item = StoredEntry<'_>> {
    let (mut input, mut topic, mut queue, mut left) = (ByteReader(page), "", 0, 0);
    std::iter::from_fn(move || {
        while left == 0 {
            (topic, queue, left) = (input.text()?, input.u32()?, input.u32()?);
        }
        left -= 1;
        let position = segment.from.offset + u64::from(input.u32()?);
        let (offset, messages, time, len) =
            (input.u64()?, input.u16()?, input.time()?, input.u32()?);
        let bytes = input.take(len as usize)?;
        Some(StoredEntry { topic, queue, position, offset, messages, time, bytes })
    })
}

/// The entries of a segment in the order of the log, without links.
pub(crate) fn in_log_order(segment: &VerifiedObject) -> Vec<StoredEntry<'_>> {
    let all = segment.pages(PageKind::Records).flat_map(|(_, page)| entries(segment.name, page));
    let mut log: Vec<_> = all.filter(|entry| !entry.bytes.is_empty()).collect();
    log.sort_by_key(|entry| entry.position);
    log
}

/// The point in a segment at `offset`. `None` if its entries do not form a log that has this point.
pub(crate) fn point_at(segment: &VerifiedObject, offset: u64) -> Option<LogPosition> {
    let LogPosition { offset: mut end, checksum } = segment.name.from;
    let mut checksum = crc32fast::Hasher::new_with_initial(checksum);
    for StoredEntry { position, bytes, .. } in in_log_order(segment) {
        if position != end || position >= offset {
            break;
        }
        checksum.update(bytes);
        let mut head = ByteReader(bytes);
        end += match (head.u32(), head.u32()) {
            (Some(size), Some(MAGIC_END_OF_FILE))
                if position + u64::from(size) == segment.name.to.offset =>
            {
                u64::from(size)
            }
            _ => bytes.len() as u64,
        };
    }
    (end == offset).then(|| LogPosition { offset, checksum: checksum.finalize() })
}
