//! Finds the deletion of a topic, plans a restore to the moment before it, and erases the topic.
//!
//! All topics share the objects, and their names form a chain of checksums. So an erased record stays as a
//! record without content that has the same length and the same CRC. No name, head or index changes.
//!
//! ```text
//! erased/TIME-TOPIC    the messages that this topic had before its deletion at TIME are erased
//! ```

use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use skua_protocol::names::{
    CHECK_MAX_TIME_TOPIC, DLQ_PREFIX, HALF_TOPIC, SCHEDULE_TOPIC, TIMER_TOPIC, is_of_group,
    normal_topic,
};
use skua_protocol::properties::{self, DELAY, ORIGIN_GROUP, REAL_TOPIC, RETRY_TOPIC, UNIQ_KEY};
use skua_protocol::record::{
    FLAG_COMPRESSED, FLAG_NEED_UNWRAP, FLAG_POSITION, NewRecord, Record, stamp,
};
use skua_protocol::{Millis, PhysicalOffset, QueueOffset};

use crate::backup::{Backup, CONCURRENT_HEADS_MAX};
use crate::bucket::blocking;
use crate::error::{Result, TieredError, intact};
use crate::name::{ObjectKind, ObjectName};
use crate::object::{EncodedObject, PageKind, VerifiedObject, force_crc};
use crate::options::{TopicChange, TopicChanges};
use crate::restore_plan::{RestorePlan, RestorePoint, refuse};
use crate::segment::{deletion_hash, entries};

const ERASED_FOLDER: &str = "erased";
/// The characters of topics that are awkward in the name of an object, and their replacements.
const ESCAPES: [(&str, &str); 2] = [("%", ".p"), ("|", ".b")];
/// The start of a deletion is looked for in so many bytes of the log before its end.
const DELETION_BYTES_MAX: u64 = 256 << 20;
/// An erasure ends after so many objects that it cannot change.
const FAULTS_MAX: usize = 1000;
/// The topics in which the broker keeps messages of other topics. The first range has the dead letters and
/// the retries.
const CARRIER_TOPICS: [RangeInclusive<&str>; 5] = [
    DLQ_PREFIX..="%RETRY&",
    HALF_TOPIC..=HALF_TOPIC,
    SCHEDULE_TOPIC..=SCHEDULE_TOPIC,
    CHECK_MAX_TIME_TOPIC..=CHECK_MAX_TIME_TOPIC,
    TIMER_TOPIC..=TIMER_TOPIC,
];

/// The last record of the current generation that deletes a topic.
#[derive(Clone, Debug)]
pub struct TopicDeletion {
    topic: String,
    generation: usize,
    position: u64,
    pub time: Millis,
}

#[derive(Debug, Default)]
pub struct ErasureReport {
    pub records: u64,
    pub objects: u64,
    /// The objects that may still have messages of the topic.
    pub faults: Vec<TieredError>,
}

impl TopicDeletion {
    /// Whether a record has a message of the topic, also as a timer, a retry or a dead letter. Producers can
    /// set all properties, so each one counts only where the broker has set it.
    fn has_message(&self, record: &Record<'_>) -> bool {
        let [real, retried, group] =
            record.properties().get_each([REAL_TOPIC, RETRY_TOPIC, ORIGIN_GROUP]);
        let waits = CARRIER_TOPICS[1..].iter().any(|it| it.contains(&record.topic()));
        let topic = real.filter(|_| waits).unwrap_or(record.topic());
        if topic == self.topic || !is_of_group(topic) {
            return topic == self.topic;
        }
        // The name of a retry topic of pops has the first topic. A dead letter can come from such a topic.
        let group = topic.strip_prefix(DLQ_PREFIX).or(group).unwrap_or_default();
        let popped = Some(normal_topic(topic, group)).filter(|it| *it != topic);
        popped.or(retried.map(|it| normal_topic(it, group))) == Some(&self.topic)
    }

    /// The content of a page without the topic's messages before a physical offset, and their number. Returns
    /// `None` if the page has none.
    fn erase_in(&self, segment: ObjectName, page: &[u8], before: u64) -> Option<(Vec<u8>, u64)> {
        let (mut erased, mut count) = (None, 0);
        for entry in entries(segment, page).filter(|it| it.position < before) {
            let record = Record::parse(entry.bytes).ok().filter(|it| self.has_message(it));
            if let Some(blank) = record.and_then(|it| blank(&it)).filter(|it| it != entry.bytes) {
                let at = entry.bytes.as_ptr().addr() - page.as_ptr().addr();
                erased.get_or_insert_with(|| page.to_vec())[at..at + blank.len()]
                    .copy_from_slice(&blank);
                count += 1;
            }
        }
        erased.map(|page| (page, count))
    }
}

/// A record with the same length and CRC. Its body has only zeros, and it keeps only the properties by which
/// a store puts it into its queues. A timer or a retry no longer knows its topic, so it is not delivered there.
fn blank(record: &Record<'_>) -> Option<Vec<u8>> {
    let mut kept = Vec::new();
    for (name, value) in record.properties().iter() {
        let is_of_store = |known: &str| known.starts_with("INNER_") || known.starts_with("TIMER_");
        if [UNIQ_KEY, DELAY].contains(&name) || properties::ALL.contains(&name) && is_of_store(name)
        {
            properties::append(&mut kept, name, value);
        }
    }
    let mut new = NewRecord {
        sys_flag: record.sys_flag() & !(FLAG_COMPRESSED | FLAG_NEED_UNWRAP),
        prepared_transaction_offset: record.prepared_transaction_offset(),
        body: &[],
        properties: &kept,
        ..NewRecord::copy_of(record)
    };
    // The last property may have had no separator.
    if new.encoded_len() > record.size() {
        new.properties = &kept[..kept.len().checked_sub(1)?];
    }
    let (zeros, mut bytes) = (vec![0; record.size().checked_sub(new.encoded_len())?], Vec::new());
    NewRecord { body: &zeros, ..new }.encode(&mut bytes).ok()?;
    let (offset, position) = (record.queue_offset() as u64, record.physical_offset() as u64);
    stamp(&mut bytes, QueueOffset(offset), PhysicalOffset(position), record.store_timestamp());
    force_crc(&mut bytes, FLAG_POSITION, crc32fast::hash(record.bytes()));
    Some(bytes)
}

impl Backup {
    /// Searches from the newest record backwards, so it takes longer the older the deletion is. `progress` gets
    /// the bytes of the log that are searched, and all bytes.
    pub async fn last_deletion(
        &self,
        topic: &str,
        topic_changes: TopicChanges,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<TopicDeletion> {
        let nth = self.current_generation().await?;
        let generation = &self.generations()[nth];
        let (chain, deleted) = (&generation.indexes, (topic.to_owned(), TopicChange::Deleted));
        let deletion = |record: &Record<'_>| {
            topic_changes(record).contains(&deleted).then(|| TopicDeletion {
                topic: topic.to_owned(),
                generation: nth,
                position: record.physical_offset() as u64,
                time: record.store_timestamp(),
            })
        };
        let mut segments = Vec::from_iter(generation.unindexed.iter().rev().copied());
        // A master never leaves a deletion in a tail.
        segments.retain(|it| it.kind == ObjectKind::Segment);
        let (start, mut end) = (generation.from().0, chain.end().unwrap_or_default().offset);
        loop {
            let searches = stream::iter(segments).map(|it| self.find_table_change(it, deletion));
            let mut searches = searches.buffered(CONCURRENT_HEADS_MAX);
            while let Some(found) = searches.next().await {
                if let Some(found) = found? {
                    return Ok(found);
                }
            }
            let mut indexes = Vec::new();
            while indexes.len() < CONCURRENT_HEADS_MAX
                && let Some(kept) = chain.without_lost(start..end).pop()
                && let Some(index) = chain.containing(&self.reader(), kept.end - 1).await?
            {
                indexes.push(self.reader().segments_with(index, deletion_hash(topic)));
                end = index.from.offset;
            }
            if indexes.is_empty() {
                return refuse(format!(
                    "the backup has no deletion of the topic {topic}. A new deletion needs up to \
                     tieredStoreCopyMillis to get there"
                ));
            }
            segments = stream::iter(indexes).buffered(CONCURRENT_HEADS_MAX).try_concat().await?;
            segments.retain(|it| chain.lost_at(it.from.offset).is_none());
            progress(generation.to().0 - end, generation.to().0 - start);
        }
    }

    /// Plans to restore all records before the start of a deletion.
    pub async fn plan_before(
        &self,
        deletion: &TopicDeletion,
        topic_changes: TopicChanges,
        skips_damage: bool,
    ) -> Result<RestorePlan> {
        let TopicDeletion { generation, position, time, ref topic } = *deletion;
        let end = RestorePoint { offset: position, last_stored: time };
        let start = |record: &Record<'_>| {
            let offset = Some(record.physical_offset() as u64).filter(|it| *it < position)?;
            topic_changes(record).into_iter().filter(|it| it.0 == *topic).find_map(|it| {
                match it.1 {
                    TopicChange::DeletionStarted => {
                        Some(RestorePoint { offset, last_stored: record.store_timestamp() })
                    }
                    // This is an earlier deletion. A master of RocketMQ logs no start.
                    TopicChange::Deleted => Some(end),
                    TopicChange::Exists { .. } => None,
                }
            })
        };
        let near = position.saturating_sub(DELETION_BYTES_MAX)..position + 1;
        let mut cut = None;
        for segment in
            self.segments_in(&self.generations()[generation], near).await?.into_iter().rev()
        {
            if cut.is_none() {
                cut = intact(self.find_table_change(segment, start).await)?.flatten();
            }
        }
        let mut plan = self.plan(Some(generation), Some(time), skips_damage).await?;
        // Other records can have the same time, and the clock may have been set back.
        self.shorten(&mut plan, cut.unwrap_or(end)).await?;
        Ok(plan)
    }

    /// The erased topics that were deleted at this time or later.
    pub(crate) async fn erased_after(&self, time: Millis) -> Result<Vec<String>> {
        let topic_of = |name: &str| {
            let (deleted, topic) = name.split_once('-')?;
            let topic = ESCAPES.iter().fold(topic.to_owned(), |it, (a, b)| it.replace(b, a));
            (deleted.parse::<i64>().ok()? >= time.0).then_some(topic)
        };
        let listed = self.objects.list_folder(ERASED_FOLDER).await?;
        Ok(listed.iter().filter_map(|it| topic_of(&it.name)).collect())
    }

    /// Erases the messages that a topic had before its deletion, in all generations. Looks into every segment
    /// of the folder. A second run changes only what the first one has left.
    pub async fn erase(
        &self,
        deletion: &TopicDeletion,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<ErasureReport> {
        let topic = ESCAPES.iter().fold(deletion.topic.clone(), |it, (a, b)| it.replace(a, b));
        self.objects.put_empty(ERASED_FOLDER, &format!("{}-{topic}", deletion.time.0)).await?;
        let end = self.generations().iter().map(|it| it.to().0).max().unwrap_or(0);
        let mut listing = self.objects.listing(ObjectKind::Segment, 0..u64::MAX);
        let mut report = ErasureReport::default();
        while report.faults.len() < FAULTS_MAX
            && let Some(page) = listing.next_page().await?
        {
            let erase = |name| self.erase_object(deletion, name).map(move |it| (name, it));
            let mut results = stream::iter(page.into_keys()).map(erase).buffered(self.parallel);
            while let Some((name, result)) = results.next().await {
                match result {
                    // A master has replaced it, or it has expired.
                    Ok(0) | Err(TieredError::Missing(_)) => {}
                    Ok(records) => {
                        (report.records, report.objects) =
                            (report.records + records, report.objects + 1);
                    }
                    Err(error @ (TieredError::Failed(_) | TieredError::Refused(_))) => {
                        return Err(error);
                    }
                    Err(error) => report.faults.push(error),
                }
                progress(name.to.offset.min(end), end);
            }
        }
        let cut = listing.cut.iter().map(|it| TieredError::Damaged(self.objects.path(*it)));
        report.faults.extend(cut);
        Ok(report)
    }

    /// Returns the number of erased records. Downloads the whole object only if it has some.
    async fn erase_object(&self, deletion: &TopicDeletion, name: ObjectName) -> Result<u64> {
        let is_replaced =
            name.to.offset > deletion.position && self.is_replaced(deletion, name).await?;
        let before = if is_replaced { u64::MAX } else { deletion.position };
        if name.from.offset >= before {
            return Ok(0);
        }
        let (head, own) = (self.objects.head(name).await?, deletion.topic.as_str());
        let mut runs = Vec::from_iter(
            [own..=own].into_iter().chain(CARRIER_TOPICS).map(|it| head.pages_of_topics(it)),
        );
        runs.sort();
        runs.dedup();
        let mut has_topic = false;
        for run in runs {
            has_topic = has_topic || {
                let pages = self.objects.pages(name, &run).await?;
                pages.iter().any(|page| deletion.erase_in(name, page, before).is_some())
            };
        }
        if !has_topic {
            return Ok(0);
        }
        let old = self.objects.download(name, BytesMut::new()).await?;
        let segment = self.objects.verify(name, old.clone()).await?;
        let (own, path) = (deletion.clone(), self.objects.path(name));
        let rewrite = move || {
            without_topic(&own, &segment, &old, before).ok_or_else(|| {
                TieredError::Other(format!("{path} has no room for the erased records"))
            })
        };
        let (new, count) = blocking(&*self.objects.host, rewrite).await?;
        self.objects.verify(name, new.clone()).await?;
        self.objects.put(EncodedObject { name, content: vec![new] }).await?;
        Ok(count)
    }

    /// Whether an object belongs to a generation that was replaced before the deletion. Later objects can have
    /// messages of a new topic with the same name.
    async fn is_replaced(&self, deletion: &TopicDeletion, name: ObjectName) -> Result<bool> {
        if name.time >= deletion.time {
            return Ok(false);
        }
        // The clock may have been set back.
        let current = &self.generations()[deletion.generation];
        let own = intact(self.segment_at(current, name.to.offset - 1).await)?.flatten();
        Ok(own.is_none_or(|it| it.to != name.to))
    }
}

/// The bytes of a segment without a topic, and the number of erased records.
fn without_topic(
    deletion: &TopicDeletion,
    segment: &VerifiedObject,
    stored: &[u8],
    before: u64,
) -> Option<(Bytes, u64)> {
    let (mut new, mut sum) = (stored.to_vec(), 0);
    for (location, page) in segment.pages(PageKind::Records) {
        if let Some((content, count)) = deletion.erase_in(segment.name, page, before) {
            let range = location.range_in(segment.name);
            new[range.start as usize..range.end as usize]
                .copy_from_slice(&location.replacement(content)?);
            sum += count;
        }
    }
    Some((new.into(), sum))
}
