//! Indexes. One has the segments of a log file, and says which of them have a queue or a key.
//!
//! It has a row for every queue that exists at its end, also for those without a new message. So a
//! reader can bisect the indexes, and a restore learns the ends of all queues.
//!
//! ```text
//! a row:  | 2 n | n topic | 4 queue id | 8 start | 8 first | 8 end | 8 last | 8 time | 8 before | 2 runs |
//! a run:  | 2 number of the segment | 8 end | 8 time | 16 location of its only page, or zeros |
//! ```

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use skua_protocol::Millis;
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::record::Record;
use smol_str::SmolStr;

use crate::name::{LogPosition, ObjectKind, ObjectName};
use crate::object::{
    ByteReader, EncodedObject, KeySlot, ObjectHeader, PageKey, PageKind, PageLocation, PageWriter,
    VerifiedObject, put_text, slot, slots,
};
use crate::options::{ObjectSizes, TopicChange, TopicChanges};
use crate::segment::{StoredEntry, deletion_hash, entries};

const QUEUE_RANGE_ENTRY_LEN: usize = 18 + PageLocation::ENCODED_LEN;
/// An index ends when its keys and runs need this much memory.
const INDEX_BUILDER_BYTES_MAX: usize = 24 << 20;

/// A queue since its topic was last created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueState {
    /// The physical offset and the queue offset of the first message that was copied.
    pub start: u64,
    pub first: u64,
    /// The queue offset after the last message.
    pub end: u64,
    /// The physical offset and the store time of the last message.
    pub last: u64,
    pub time: Millis,
}

/// The messages of a queue in one segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentQueueRange {
    pub segment: u16,
    /// The queue offset after the last one, and its store time.
    pub end: u64,
    pub time: Millis,
    /// Set if they are all in one page. A reader then needs no head of the segment.
    pub page: Option<PageLocation>,
}

/// A row in a page of an index.
pub(crate) struct IndexRow<'a> {
    pub topic: &'a str,
    pub queue: u32,
    pub state: QueueState,
    /// The messages before this queue offset are in earlier indexes.
    pub before: u64,
    runs: &'a [u8],
}

impl IndexRow<'_> {
    pub(crate) fn runs(&self) -> impl Iterator<Item = SegmentQueueRange> {
        let mut input = ByteReader(self.runs);
        std::iter::from_fn(move || {
            Some(SegmentQueueRange {
                segment: input.u16()?,
                end: input.u64()?,
                time: input.time()?,
                page: Some(PageLocation::read(&mut input)?).filter(|it| it.content_len > 0),
            })
        })
    }
}

/// The rows in a page of an index.
pub(crate) fn rows(page: &[u8]) -> impl Iterator<Item = IndexRow<'_>> {
    let mut input = ByteReader(page);
    std::iter::from_fn(move || {
        let (topic, queue) = (input.text()?, input.u32()?);
        let (start, first, end) = (input.u64()?, input.u64()?, input.u64()?);
        let state = QueueState { start, first, end, last: input.u64()?, time: input.time()? };
        let (before, runs) = (input.u64()?, input.u16()?);
        Some(IndexRow {
            topic,
            queue,
            state,
            before,
            runs: input.take(usize::from(runs) * QUEUE_RANGE_ENTRY_LEN)?,
        })
    })
}

struct PendingIndexRow {
    state: QueueState,
    before: u64,
    runs: Vec<SegmentQueueRange>,
}

impl PendingIndexRow {
    fn beginning_with(first: &StoredEntry<'_>) -> Self {
        let StoredEntry { position, offset, time, .. } = *first;
        let state =
            QueueState { start: position, first: offset, end: offset, last: position, time };
        Self { state, before: offset, runs: Vec::new() }
    }
}

/// Makes an index, one segment after the other.
pub(crate) struct IndexBuilder {
    from: LogPosition,
    rows: BTreeMap<(SmolStr, u32), PendingIndexRow>,
    segments: Vec<ObjectName>,
    keys: Vec<KeySlot>,
    runs: usize,
}

impl IndexBuilder {
    /// `queues` are the rows of the index before this one.
    pub(crate) fn new(
        from: LogPosition,
        queues: impl Iterator<Item = ((SmolStr, u32), QueueState)>,
    ) -> Self {
        let row =
            |state: QueueState| PendingIndexRow { state, before: state.end, runs: Vec::new() };
        let rows = queues.map(|(key, state)| (key, row(state))).collect();
        Self { from, rows, segments: Vec::new(), keys: Vec::new(), runs: 0 }
    }

    /// The segments that were added.
    pub(crate) fn segments(&self) -> &[ObjectName] {
        &self.segments
    }

    /// The end of the last segment.
    fn end(&self) -> LogPosition {
        self.segments.last().map_or(self.from, |last| last.to)
    }

    /// Whether the index takes no further segment.
    pub(crate) fn is_full(&self, file_size: u64, sizes: ObjectSizes) -> bool {
        !self.segments.is_empty() && self.end().offset.is_multiple_of(file_size)
            || self.segments.len() >= sizes.segments
            || size_of_val(&self.keys[..]) + self.runs * size_of::<SegmentQueueRange>()
                >= INDEX_BUILDER_BYTES_MAX
    }

    pub(crate) fn add(&mut self, object: &VerifiedObject, topic_changes: TopicChanges) {
        assert_eq!(object.name.from, self.end(), "the segments of an index follow each other");
        let segment = self.segments.len() as u16;
        self.segments.push(object.name);
        let pages = object.pages(PageKind::Records);
        let all = pages.flat_map(|(at, page)| entries(object.name, page).map(move |it| (it, at)));
        let all: Vec<_> = all.filter(|(entry, _)| entry.messages > 0).collect();
        for run in all.chunk_by(|(a, _), (b, _)| (a.queue, a.topic) == (b.queue, b.topic)) {
            let ((first, first_page), (last, last_page)) = (&run[0], &run[run.len() - 1]);
            let row = self.rows.entry((first.topic.into(), first.queue));
            let row = row.or_insert_with(|| PendingIndexRow::beginning_with(first));
            // The topic was deleted and created again.
            if let Some((first, _)) = run.iter().rfind(|(entry, _)| entry.offset == 0) {
                *row = PendingIndexRow::beginning_with(first);
            }
            let (end, time) = (last.end(), last.time);
            row.state = QueueState { end, last: last.position, time, ..row.state };
            let page = Some(*first_page).filter(|it| it == last_page);
            row.runs.push(SegmentQueueRange { segment, end, time, page });
            self.runs += 1;
        }
        for (entry, _) in all.iter().filter(|(entry, _)| entry.topic == METADATA_TOPIC) {
            let changes = Record::parse(entry.bytes).map(|record| topic_changes(&record));
            for (topic, change) in changes.unwrap_or_default() {
                if change == TopicChange::Deleted {
                    self.keys.push(slot(deletion_hash(&topic), segment));
                    self.delete(topic.into(), entry.position);
                }
            }
        }
        let hashes = object.pages(PageKind::Keys).flat_map(|(_, page)| slots(page, 0));
        self.keys.extend(hashes.map(|(hash, _)| slot(hash, segment)));
    }

    /// Removes the topic's queues that have no message after its deletion.
    fn delete(&mut self, topic: SmolStr, position: u64) {
        let of_topic = self.rows.range((topic.clone(), 0)..=(topic, u32::MAX));
        let old = of_topic.filter(|(_, row)| row.state.last < position).map(|(key, _)| key.clone());
        for key in old.collect::<Vec<_>>() {
            self.rows.remove(&key);
        }
    }

    pub(crate) fn finish(self, head: ObjectHeader, sizes: ObjectSizes) -> EncodedObject {
        let last = self.segments.iter().rfind(|segment| segment.has_records());
        let time = last.or(head.links.last().map(|it| &it.name)).map_or(Millis(0), |it| it.time);
        let name = ObjectName::new(ObjectKind::Index, self.from, self.end(), time);
        let mut pages = PageWriter::new(BytesMut::new(), sizes);
        for ((topic, queue), PendingIndexRow { state, before, runs }) in self.rows {
            let out = &mut pages.open;
            put_text(out, &topic);
            out.put_u32(queue);
            [state.start, state.first, state.end, state.last]
                .into_iter()
                .for_each(|it| out.put_u64(it));
            out.put_i64(state.time.0);
            out.put_u64(before);
            out.put_u16(runs.len() as u16);
            for run in runs {
                out.put_u16(run.segment);
                out.put_u64(run.end);
                out.put_i64(run.time.0);
                run.page.unwrap_or_default().put(out);
            }
            pages.last = PageKey { topic, queue, ..PageKey::default() };
            if pages.open.len() >= sizes.small_page() {
                pages.close(PageKind::Queues);
            }
        }
        pages.close(PageKind::Queues);
        pages.add_slots(PageKind::Keys, self.keys, sizes.small_page());
        pages.finish(name, ObjectHeader { segments: self.segments, ..head })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_removes_only_the_older_queues_of_its_topic() {
        let queues = [("deleted", 0, 90), ("deleted", 1, 110), ("other", 0, 80)].map(
            |(topic, queue, last)| {
                (
                    (topic.into(), queue),
                    QueueState { start: last, first: 0, end: 1, last, time: Millis(0) },
                )
            },
        );
        let mut builder = IndexBuilder::new(LogPosition::root(0), queues.into_iter());
        builder.delete("deleted".into(), 100);
        let kept: Vec<_> = builder.rows.into_keys().collect();
        assert_eq!(kept, [("deleted".into(), 1), ("other".into(), 0)]);
    }
}
