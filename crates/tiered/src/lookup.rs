//! Finds messages in the objects: by queue offset, by time, by physical offset and by key.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::KeyQuery;

use crate::cache::{ObjectReader, yield_once};
use crate::catalog::{ObjectCatalog, TieredQueue};
use crate::error::{Result, TieredError};
use crate::index::{SegmentQueueRange, rows};
use crate::name::{ObjectKind, ObjectName};
use crate::object::{ObjectHeader, PageKind, PageLocation};
use crate::segment::{StoredEntry, entries, key_hash};

/// The most lost indexes that a search goes around. A bisection of ten years needs 24 steps.
const LOST_INDEXES_MAX: usize = 32;
/// The most segments of an index that a search returns.
const RUNS_MAX: usize = 64;
/// The most messages of one read.
const MESSAGES_PER_READ_MAX: usize = 256;
/// The most links of one read, because each may need a page of its own.
const LINKS_PER_READ_MAX: usize = 8;
/// A search by key asks this many indexes at a time, and leaves the other calls to consumers.
const CONCURRENT_SEARCHES_MAX: usize = 8;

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

    /// Whether the target in `queue` is after an entry of a segment. A segment can also have the messages of
    /// a deleted topic with the same name.
    fn is_after(
        self,
        queue: &TieredQueue,
        of_entry: (&str, u32),
        position: u64,
        (end, time): (u64, Millis),
    ) -> bool {
        let key = (queue.topic.as_str(), queue.queue);
        of_entry < key
            || of_entry == key && (position < queue.state.start || !self.is_reached(end, time))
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

/// The messages of a queue in one segment.
type Run = (ObjectName, SegmentQueueRange);

/// An index in which a queue has reached a target.
struct IndexHit {
    /// The queue's runs in that index, from the target on.
    runs: Vec<Run>,
    /// No earlier index has the target.
    is_first: bool,
}

/// One search.
#[derive(Clone)]
pub(crate) struct MessageLookup {
    pub reader: ObjectReader,
    pub catalog: Arc<ObjectCatalog>,
}

impl MessageLookup {
    /// The page of an index that has the row of a queue.
    async fn page_with_row(&self, index: ObjectName, queue: &TieredQueue) -> Result<Bytes> {
        let (head, key) = (self.reader.head(index).await?, (queue.topic.as_str(), queue.queue));
        let mut numbers =
            head.pages_from(PageKind::Queues, |it| (it.topic.as_str(), it.queue) < key);
        self.reader.nth_page(index, &head, numbers.next()).await
    }

    /// The queue offset of the first message from a physical offset on. A segment must begin there.
    async fn offset_from(&self, queue: &TieredQueue, position: u64) -> Result<u64> {
        if position > queue.state.last {
            return Ok(queue.state.end);
        }
        if position <= queue.state.start {
            return Ok(queue.state.first);
        }
        let Some(index) = self.catalog.indexes.containing(&self.reader, position).await? else {
            return Ok(queue.state.first);
        };
        let (head, page) =
            (self.reader.head(index).await?, self.page_with_row(index, queue).await?);
        let row = rows(&page).find(|row| (row.topic, row.queue) == (&queue.topic, queue.queue));
        let row = row.ok_or_else(|| self.reader.damaged(index))?;
        let earlier = head.segments.partition_point(|it| it.from.offset < position);
        let last = row.runs().take_while(|run| usize::from(run.segment) < earlier).last();
        Ok(last.map_or(row.before, |run| run.end))
    }

    /// Returns `None` if the target is after this index.
    async fn probe(
        &self,
        index: ObjectName,
        queue: &TieredQueue,
        target: SeekTarget,
    ) -> Result<Option<IndexHit>> {
        if index.time < target.time {
            return Ok(None);
        }
        let (head, page) =
            (self.reader.head(index).await?, self.page_with_row(index, queue).await?);
        let row = rows(&page).find(|row| (row.topic, row.queue) == (&queue.topic, queue.queue));
        let row = row.ok_or_else(|| self.reader.damaged(index))?;
        if !target.is_reached(row.state.end, row.state.time) {
            return Ok(None);
        }
        let runs = row.runs().skip_while(|run| !target.is_reached(run.end, run.time));
        let named =
            |run: SegmentQueueRange| Some((*head.segments.get(usize::from(run.segment))?, run));
        let runs: Option<_> = runs.take(RUNS_MAX).map(named).collect();
        let runs = runs.ok_or_else(|| self.reader.damaged(index))?;
        Ok(Some(IndexHit { runs, is_first: row.before <= target.offset }))
    }

    /// Bisects the indexes of a range of physical offsets. Returns the run that has the target, and some after
    /// it; none if the target is after these indexes. A lost index fails only the searches for its own messages.
    async fn runs_from(
        &self,
        queue: &TieredQueue,
        target: SeekTarget,
        within: Range<u64>,
    ) -> Result<Vec<Run>> {
        let start = self.catalog.indexes.start().unwrap_or_default().offset;
        let mut low = within.start.max(queue.state.start);
        let mut high = within.end.min(queue.state.last.saturating_add(1));
        if low >= high || within.end <= start {
            return Ok(Vec::new());
        }
        // The lost indexes between `low` and `high`, ascending. The search first looks after them.
        let (mut lost, mut lost_count) = (Vec::<(ObjectName, TieredError)>::new(), 0);
        let (mut found, mut has_miss) = (Ok(Vec::new()), false);
        loop {
            let from = lost.last().map_or(low, |(index, _)| index.to.offset);
            let some = self.catalog.indexes.some_in(&self.reader, from..high).await?;
            let Some(&index) = some.get(some.len() / 2) else {
                let Some((index, error)) = lost.pop() else { break };
                (high, found) = (index.from.offset, Err(error));
                continue;
            };
            if index.time >= target.time && !self.reader.has_head(index) {
                yield_once().await;
                some.iter().for_each(|it| self.reader.prefetch(*it, None));
            }
            match self.probe(index, queue, target).await {
                Ok(None) => (low, lost, has_miss) = (index.to.offset, Vec::new(), true),
                Ok(Some(hit)) if hit.is_first && !hit.runs.is_empty() => return Ok(hit.runs),
                Ok(Some(hit)) if !hit.runs.is_empty() => {
                    (high, found) = (index.from.offset, Ok(hit.runs));
                }
                Ok(Some(_)) => {
                    (high, found) = (index.from.offset, Err(TieredError::Gap(index.from.offset)));
                }
                Err(error) if error.is_of_object() && lost_count < LOST_INDEXES_MAX => {
                    lost.push((index, error));
                    lost_count += 1;
                }
                Err(error) => return Err(error),
            }
        }
        match found {
            // The target is before the first index.
            Ok(_) if !has_miss => Err(TieredError::Gap(high)),
            found => found,
        }
    }

    /// The numbers of the pages of a segment that have a queue's messages, from the target on.
    fn pages_from(head: &ObjectHeader, queue: &TieredQueue, target: SeekTarget) -> Range<usize> {
        head.pages_from(PageKind::Records, |it| {
            target.is_after(queue, (it.topic.as_str(), it.queue), it.position, (it.end, it.time))
        })
    }

    /// Starts to fetch about `window` bytes of a queue, but at least two pages. A page counts as at least
    /// `page_cost` bytes, because each one needs a call.
    pub(crate) async fn prefetch(
        &self,
        queue: &TieredQueue,
        mut offset: u64,
        (window, page_cost): (usize, usize),
    ) -> Result<()> {
        let (mut bytes, mut count) = (0, 0);
        let mut fetches_more = |segment, page: PageLocation| {
            self.reader.prefetch(segment, Some(page));
            (bytes, count) = (bytes + page_cost.max(page.content_len as usize), count + 1);
            bytes < window || count < 2
        };
        while offset < queue.state.end {
            let (from, runs) =
                (offset, self.runs_from(queue, SeekTarget::at(offset), 0..u64::MAX).await?);
            for (nth, &(segment, run)) in runs.iter().enumerate() {
                let target = SeekTarget::at(std::mem::replace(&mut offset, run.end));
                if let Some(page) = run.page {
                    if !fetches_more(segment, page) {
                        return Ok(());
                    }
                    continue;
                }
                // Each of these runs has more than one page.
                let later = runs[nth..].iter().take(2 + window / (8 * page_cost));
                later.for_each(|(segment, run)| self.reader.prefetch(*segment, run.page));
                let head = self.reader.head(segment).await?;
                for page in &head.pages[Self::pages_from(&head, queue, target)] {
                    if !fetches_more(segment, page.location) {
                        return Ok(());
                    }
                    let last = &page.last;
                    if (&last.topic, last.queue) != (&queue.topic, queue.queue)
                        || last.end >= run.end
                    {
                        break;
                    }
                }
            }
            if offset <= from {
                break;
            }
        }
        Ok(())
    }

    /// Goes around an accepted loss only if an object of it is still missing, so an operator can put it back.
    pub(crate) async fn find(
        &self,
        queue: &TieredQueue,
        mut target: SeekTarget,
    ) -> Result<LookupResult> {
        target.offset = target.offset.max(queue.offsets().start);
        let lost = self.catalog.indexes.lost();
        match self.find_within(queue, target, 0..u64::MAX).await {
            Err(error) if error.is_of_object() && !lost.is_empty() => {
                self.find_around(queue, target, lost).await
            }
            found => found,
        }
    }

    /// Like [`find`](Self::find), but begins at the first objects that the folder has.
    pub(crate) async fn find_after_missing_start(
        &self,
        queue: &TieredQueue,
        target: SeekTarget,
    ) -> Result<LookupResult> {
        let (chain, objects) = (&self.catalog.indexes, &self.reader.cache.objects);
        let mut from = chain.start().unwrap_or_default().offset;
        for kind in [ObjectKind::Index, ObjectKind::Segment] {
            let listed = objects.listing(kind, from..u64::MAX).next_page().await?;
            from = listed.and_then(|it| Some(it.keys().next()?.from.offset)).unwrap_or(from);
        }
        from = chain.lost_at(from).map_or(from, |lost| lost.end);
        let later = chain.lost().iter().filter(|it| it.start > from).cloned();
        self.find_around(queue, target, &Vec::from_iter(std::iter::once(0..from).chain(later)))
            .await
    }

    /// Leaves out the messages in these ascending ranges of physical offsets.
    async fn find_around(
        &self,
        queue: &TieredQueue,
        mut target: SeekTarget,
        lost: &[Range<u64>],
    ) -> Result<LookupResult> {
        let (mut low, mut high) = (0, lost.len());
        while low < high {
            let middle = low + (high - low) / 2;
            if self.offset_from(queue, lost[middle].end).await? <= target.offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let mut from = lost[..low].last().map_or(0, |passed| passed.end);
        for range in &lost[low..] {
            let found = self.find_within(queue, target, from..range.start).await?;
            if !found.messages.is_empty() {
                return Ok(found);
            }
            skua_coverage::mark!("a read goes around lost objects");
            (from, target.offset) = (range.end, self.offset_from(queue, range.end).await?);
        }
        self.find_within(queue, target, from..u64::MAX).await
    }

    /// Finds nothing if the target is after a range of physical offsets. It must not be before that range.
    async fn find_within(
        &self,
        queue: &TieredQueue,
        target: SeekTarget,
        within: Range<u64>,
    ) -> Result<LookupResult> {
        if !target.is_reached(queue.state.end, queue.state.time) {
            return Ok(LookupResult::default());
        }
        let (end, runs) = (within.end, self.runs_from(queue, target, within).await?);
        let Some(&(segment, run)) = runs.first().filter(|it| it.0.from.offset < end) else {
            return Ok(LookupResult::default());
        };
        let page = match run.page {
            Some(page) => self.reader.page(segment, page).await?,
            None => {
                let head = self.reader.head(segment).await?;
                let number = Self::pages_from(&head, queue, target).next();
                self.reader.nth_page(segment, &head, number).await?
            }
        };
        let is_before = |it: &StoredEntry<'_>| {
            target.is_after(queue, (it.topic, it.queue), it.position, (it.end(), it.time))
        };
        let own = entries(segment, &page)
            .skip_while(is_before)
            .take_while(|it| (it.topic, it.queue) == (queue.topic.as_str(), queue.queue));
        let mut found = LookupResult::default();
        for entry in own {
            found.page_end = entry.end();
            if found.messages.len() < MESSAGES_PER_READ_MAX {
                found.messages.push(Message::new(&page, &entry));
            }
        }
        if found.messages.is_empty() { Err(self.reader.damaged(segment)) } else { Ok(found) }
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
        let Some(index) = self.catalog.indexes.containing(&self.reader, position).await? else {
            return Ok(None);
        };
        let head = self.reader.head(index).await?;
        let segment = head.segments.iter().find(|it| it.offsets().contains(&position));
        let segment = *segment.ok_or_else(|| self.reader.damaged(index))?;
        let key = (position - segment.from.offset) as u32;
        let Some(number) = self.reader.numbers(segment, PageKind::Positions, key).await?.pop()
        else {
            return Ok(None);
        };
        let head = self.reader.head(segment).await?;
        let page = self.reader.nth_page(segment, &head, Some(number)).await?;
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
        let chain = &self.catalog.indexes;
        // The index after the last earlier one can begin within the time of the query.
        let earlier = chain.last_where(&self.reader, |it| it.time <= query.end).await?;
        let mut end = before
            .min(earlier.map_or(chain.start(), |it| Some(it.to)).unwrap_or_default().offset + 1);
        loop {
            let mut searches = Vec::new();
            while searches.len() < CONCURRENT_SEARCHES_MAX
                && let Some(index) = self.unpinned().index_before(end, &query).await?
            {
                searches.push(self.unpinned().reader.segments_with(index, hash));
                end = index.from.offset;
            }
            if searches.is_empty() {
                return Ok(found);
            }
            let segments = join_all(searches).await.into_iter().collect::<Result<Vec<_>>>()?;
            for segment in segments.concat() {
                if segment.from.offset >= before
                    || segment.time < query.begin
                    || chain.lost_at(segment.from.offset).is_some()
                {
                    continue;
                }
                let head = self.unpinned().reader.head(segment).await?;
                let numbers = self.unpinned().reader.numbers(segment, PageKind::Keys, hash).await?;
                for number in numbers.into_iter().rev() {
                    let page =
                        self.unpinned().reader.nth_page(segment, &head, Some(number)).await?;
                    let matches = |it: &StoredEntry<'_>| {
                        it.topic == query.topic
                            && it.position < before
                            && self.is_of_queue(it)
                            && Record::parse_with(it.bytes, true).is_ok_and(|it| query.matches(&it))
                    };
                    let hits: Vec<_> = entries(segment, &page).filter(matches).collect();
                    for hit in hits.into_iter().rev() {
                        len += hit.bytes.len();
                        if !found.is_empty() && len > query.len_max {
                            return Ok(found);
                        }
                        found.insert(hit.position, Bytes::copy_from_slice(hit.bytes));
                        if found.len() >= query.count {
                            return Ok(found);
                        }
                    }
                }
            }
        }
    }

    /// The last index that begins before a physical offset, unless it is older than a query.
    pub(crate) async fn index_before(
        &self,
        end: u64,
        query: &KeyQuery<'_>,
    ) -> Result<Option<ObjectName>> {
        let chain = &self.catalog.indexes;
        let end = end.min(chain.end().unwrap_or_default().offset);
        let Some(last) = chain.without_lost(0..end).pop().map(|kept| kept.end - 1) else {
            return Ok(None);
        };
        Ok(chain.containing(&self.reader, last).await?.filter(|it| it.time >= query.begin))
    }

    /// For a search that reads more than the cache can hold.
    fn unpinned(&self) -> Self {
        Self { reader: self.reader.cache.reader(), catalog: self.catalog.clone() }
    }
}
