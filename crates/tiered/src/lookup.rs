//! Finds messages in the objects: by queue offset, by time, by physical offset and by key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::join_all;
use skua_protocol::record::Record;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::KeyQuery;

use crate::cache::{CacheEntry, ObjectCache};
use crate::catalog::{ObjectCatalog, TieredQueue};
use crate::error::{Result, TieredError};
use crate::index::rows;
use crate::name::ObjectName;
use crate::object::{ObjectHeader, ObjectPage, PageKind, slots};
use crate::segment::{StoredEntry, entries, key_hash};

/// The most messages of one read.
const MESSAGES_PER_READ_MAX: usize = 256;
/// The most links of one read, because each may need a page of its own.
const LINKS_PER_READ_MAX: usize = 8;
/// A search by key asks this many indexes at a time, and leaves the other calls to consumers.
const CONCURRENT_SEARCHES_MAX: usize = 8;
/// The most bytes that a search by key returns.
const RESULT_BYTES_MAX: usize = 2 << 20;

/// A record of a queue.
#[derive(Clone, Debug)]
pub struct Message {
    pub queue_offset: QueueOffset,
    /// The number of messages in the record.
    pub messages: u16,
    pub physical_offset: PhysicalOffset,
    pub store_time: Millis,
    pub bytes: Bytes,
}

impl Message {
    fn new(page: &Bytes, entry: &StoredEntry<'_>) -> Self {
        Self {
            queue_offset: QueueOffset(entry.offset),
            messages: entry.messages,
            physical_offset: PhysicalOffset(entry.position),
            store_time: entry.time,
            bytes: page.slice_ref(entry.bytes),
        }
    }
}

/// Keeps pages in the cache until it is dropped.
#[derive(Clone, Default)]
pub struct PinnedPages(Arc<Mutex<Vec<Arc<CacheEntry>>>>);

/// The first message that has this queue offset or a later one, and that was not stored before `time`.
#[derive(Clone, Copy)]
pub(crate) struct SeekTarget {
    pub offset: u64,
    pub time: Millis,
}

impl SeekTarget {
    pub(crate) fn at(offset: u64) -> Self {
        Self { offset, time: Millis(i64::MIN) }
    }

    /// Whether the target is among some messages whose last one has this end and this time.
    fn is_reached(self, end: u64, time: Millis) -> bool {
        end > self.offset && time >= self.time
    }
}

/// The messages of a queue in one page, from a target on.
#[derive(Default)]
pub(crate) struct LookupResult {
    /// Links have no bytes yet.
    pub messages: Vec<Message>,
    /// The queue offset after the queue's last message in the page.
    pub page_end: u64,
}

/// One search.
#[derive(Clone)]
pub(crate) struct MessageLookup {
    pub cache: Arc<ObjectCache>,
    pub catalog: Arc<ObjectCatalog>,
    pub pins: PinnedPages,
}

impl MessageLookup {
    fn damaged(&self, name: ObjectName) -> TieredError {
        self.cache.objects.note_damaged(name)
    }

    async fn get(&self, name: ObjectName, page: Option<&ObjectPage>) -> Result<Arc<CacheEntry>> {
        let cached = self.cache.get(name, page).await?;
        lock(&self.pins.0).push(cached.clone());
        Ok(cached)
    }

    async fn head(&self, name: ObjectName) -> Result<Arc<ObjectHeader>> {
        match &*self.get(name, None).await? {
            CacheEntry::Head(head) => Ok(head.clone()),
            CacheEntry::Page(_) => Err(self.damaged(name)),
        }
    }

    async fn page(
        &self,
        name: ObjectName,
        head: &ObjectHeader,
        number: Option<usize>,
    ) -> Result<Bytes> {
        let page = number.and_then(|it| head.pages.get(it)).ok_or_else(|| self.damaged(name))?;
        match &*self.get(name, Some(page)).await? {
            CacheEntry::Page(bytes) => Ok(bytes.clone()),
            CacheEntry::Head(_) => Err(self.damaged(name)),
        }
    }

    /// The numbers in the slots of an object that have this key, ascending.
    async fn numbers(&self, name: ObjectName, kind: PageKind, key: u32) -> Result<Vec<usize>> {
        let (head, mut numbers) = (self.head(name).await?, Vec::new());
        for number in head.pages_from(kind, |last| last.position < u64::from(key)) {
            let page = self.page(name, &head, Some(number)).await?;
            numbers
                .extend(slots(&page, key).take_while(|it| it.0 == key).map(|it| usize::from(it.1)));
            if head.pages[number].last.position > u64::from(key) {
                break;
            }
        }
        Ok(numbers)
    }

    /// The segment that has the target; `None` if the target is after the last message.
    async fn segment_of(
        &self,
        queue: &TieredQueue,
        target: SeekTarget,
    ) -> Result<Option<ObjectName>> {
        let (indexes, key) = (&self.catalog.indexes, (queue.topic.as_str(), queue.queue));
        let mut low = indexes.partition_point(|it| it.to.offset <= queue.state.start);
        let mut high = indexes.partition_point(|it| it.from.offset <= queue.state.last);
        // The search of a queue whose messages are all in a gap must meet that gap.
        high = high.max(usize::from(self.catalog.has_gap));
        let mut found = Ok(None);
        while low < high {
            let middle = low + (high - low) / 2;
            let (index, head) = (indexes[middle], self.head(indexes[middle]).await?);
            let number =
                head.pages_from(PageKind::Queues, |it| (it.topic.as_str(), it.queue) < key).next();
            let page = self.page(index, &head, number).await?;
            let row = rows(&page).find(|row| (row.topic, row.queue) == key);
            let row = row.ok_or_else(|| self.damaged(index))?;
            if !target.is_reached(row.state.end, row.state.time) {
                low = middle + 1;
                continue;
            }
            high = middle;
            let run = row.runs().find(|run| target.is_reached(run.end, run.time));
            let segment = run.and_then(|run| head.segments.get(usize::from(run.segment)));
            found = match segment {
                Some(segment) if middle > 0 || target.offset >= row.before => Ok(Some(*segment)),
                _ => Err(TieredError::Gap(index.from.offset)),
            };
        }
        found
    }

    pub(crate) async fn find(
        &self,
        queue: &TieredQueue,
        mut target: SeekTarget,
    ) -> Result<LookupResult> {
        target.offset = target.offset.max(queue.offsets().start);
        if !target.is_reached(queue.state.end, queue.state.time) {
            return Ok(LookupResult::default());
        }
        let Some(segment) = self.segment_of(queue, target).await? else {
            return Ok(LookupResult::default());
        };
        let (head, key) = (self.head(segment).await?, (queue.topic.as_str(), queue.queue));
        // A segment can also have the messages of a deleted topic with the same name.
        let is_before = |other: (&str, u32), position: u64, end: u64, time: Millis| {
            other < key
                || other == key && (position < queue.state.start || !target.is_reached(end, time))
        };
        let mut numbers = head.pages_from(PageKind::Records, |it| {
            is_before((it.topic.as_str(), it.queue), it.position, it.end, it.time)
        });
        let page = self.page(segment, &head, numbers.next()).await?;
        let own = entries(segment, &page)
            .skip_while(|it| is_before((it.topic, it.queue), it.position, it.end(), it.time))
            .take_while(|it| (it.topic, it.queue) == key);
        let mut found = LookupResult::default();
        for entry in own {
            found.page_end = entry.end();
            if found.messages.len() < MESSAGES_PER_READ_MAX {
                found.messages.push(Message::new(&page, &entry));
            }
        }
        if found.messages.is_empty() { Err(self.damaged(segment)) } else { Ok(found) }
    }

    /// Gives the links their records, and drops the messages after too many of them.
    pub(crate) async fn follow_links(&self, messages: &mut Vec<Message>) -> Result<()> {
        let links: Vec<usize> =
            (0..messages.len()).filter(|at| messages[*at].bytes.is_empty()).collect();
        for (nth, at) in links.into_iter().enumerate() {
            if nth == LINKS_PER_READ_MAX {
                messages.truncate(at);
                break;
            }
            let PhysicalOffset(position) = messages[at].physical_offset;
            let record = self.entry_at(position, |_| true).await?;
            messages[at].bytes = record.ok_or(TieredError::Gap(position))?;
        }
        Ok(())
    }

    /// The record that begins at a physical offset, if it is in a queue that still exists.
    pub(crate) async fn record_at(&self, position: u64) -> Result<Option<Bytes>> {
        self.entry_at(position, |entry| self.is_of_queue(entry)).await
    }

    fn is_of_queue(&self, entry: &StoredEntry<'_>) -> bool {
        let queue = self.catalog.queue(entry.topic, QueueId(entry.queue));
        queue.is_some_and(|queue| entry.position >= queue.state.start)
    }

    async fn entry_at(
        &self,
        position: u64,
        is_wanted: impl Fn(&StoredEntry<'_>) -> bool,
    ) -> Result<Option<Bytes>> {
        let containing = |names: &[ObjectName]| {
            let name = names.get(names.partition_point(|it| it.to.offset <= position));
            name.filter(|it| it.from.offset <= position).copied()
        };
        let Some(index) = containing(&self.catalog.indexes) else {
            let gap =
                self.catalog.start().filter(|it| self.catalog.has_gap && position < it.offset);
            return gap.map_or(Ok(None), |it| Err(TieredError::Gap(it.offset)));
        };
        let segment = containing(&self.head(index).await?.segments);
        let segment = segment.ok_or_else(|| self.damaged(index))?;
        let key = (position - segment.from.offset) as u32;
        let Some(number) = self.numbers(segment, PageKind::Positions, key).await?.pop() else {
            return Ok(None);
        };
        let head = self.head(segment).await?;
        let page = self.page(segment, &head, Some(number)).await?;
        let entry =
            entries(segment, &page).find(|it| it.position == position && !it.bytes.is_empty());
        Ok(entry.filter(is_wanted).map(|entry| page.slice_ref(entry.bytes)))
    }

    /// The newest messages before a physical offset that match, by their physical offsets.
    pub(crate) async fn find_by_key(
        &self,
        query: KeyQuery<'_>,
        before: u64,
    ) -> Result<BTreeMap<u64, Bytes>> {
        let hash = key_hash(query.topic, query.kind, query.key);
        let (mut found, mut len) = (BTreeMap::new(), 0);
        for indexes in
            indexes_for(&self.catalog.indexes, &query, before).chunks(CONCURRENT_SEARCHES_MAX)
        {
            let mut searches = Vec::new();
            for index in indexes {
                searches.push(self.unpinned().segments_with(*index, hash));
            }
            let segments = join_all(searches).await.into_iter().collect::<Result<Vec<_>>>()?;
            for segment in segments.concat() {
                if segment.from.offset >= before || segment.time < query.begin {
                    continue;
                }
                let head = self.unpinned().head(segment).await?;
                let numbers = self.unpinned().numbers(segment, PageKind::Keys, hash).await?;
                for number in numbers.into_iter().rev() {
                    let page = self.unpinned().page(segment, &head, Some(number)).await?;
                    let matches = |it: &StoredEntry<'_>| {
                        it.topic == query.topic
                            && it.position < before
                            && self.is_of_queue(it)
                            && Record::parse_with(it.bytes, true).is_ok_and(|it| query.matches(&it))
                    };
                    let hits: Vec<_> = entries(segment, &page).filter(matches).collect();
                    for hit in hits.into_iter().rev() {
                        len += hit.bytes.len();
                        found.insert(hit.position, Bytes::copy_from_slice(hit.bytes));
                        if found.len() >= query.count || len >= RESULT_BYTES_MAX {
                            return Ok(found);
                        }
                    }
                }
            }
        }
        Ok(found)
    }

    /// For a search that reads more than the cache can hold.
    fn unpinned(&self) -> Self {
        Self { pins: PinnedPages::default(), ..self.clone() }
    }

    /// The segments of an index that have the hash of a key, newest first.
    async fn segments_with(self, index: ObjectName, hash: u32) -> Result<Vec<ObjectName>> {
        let numbers = self.numbers(index, PageKind::Keys, hash).await?;
        let head = self.head(index).await?;
        Ok(numbers.into_iter().rev().filter_map(|it| head.segments.get(it).copied()).collect())
    }
}

/// The indexes that may have messages from the time of a search, newest first.
pub(crate) fn indexes_for(
    all: &[ObjectName],
    query: &KeyQuery<'_>,
    before: u64,
) -> Vec<ObjectName> {
    let may_match = |nth: &usize| {
        let (index, earlier) = (all[*nth], all[..*nth].last());
        index.from.offset < before
            && index.time >= query.begin
            && earlier.is_none_or(|earlier| earlier.time <= query.end)
    };
    (0..all.len()).rev().filter(may_match).map(|nth| all[nth]).collect()
}
