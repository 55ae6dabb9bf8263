//! The messages of a queue, as consumers and tools see them: the local log, before it the object store,
//! and none that is older than its topic's time to keep.
//!
//! No method waits for the object store. It returns a [`PendingRead`] instead, and is called again after that.

use std::sync::Arc;

use bytes::BytesMut;
use skua_protocol::attributes::RESERVE_TIME_ATTRIBUTE;
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{
    BoundaryType, ConsumeQueueEntry, ExtraFilters, ReadLimits, ReadResult, ReadStatus, Store,
    UncheckedRecord,
};
use skua_tiered::{Message, MissingStart, PendingRead, TieredQueue, TieredStore};

use crate::clock::BrokerClock;
use crate::error::RequestError;
use crate::topic_table::{Topic, TopicTable};

/// The topic's own time to keep its messages, in milliseconds.
pub(crate) fn reserve_ms(topic: &Topic) -> Option<i64> {
    let hours = topic.number::<i64>(RESERVE_TIME_ATTRIBUTE).filter(|hours| *hours > 0)?;
    Some(hours.saturating_mul(3_600_000))
}

#[derive(Clone, Copy)]
pub(crate) struct MessageReader<'a> {
    pub(super) store: &'a Store,
    pub(super) tiered: Option<&'a Arc<TieredStore>>,
    pub(super) topics: &'a TopicTable,
    pub(super) clock: &'a BrokerClock,
}

/// Messages from before this store time are hidden.
#[derive(Clone, Copy)]
enum RetentionCutoff {
    /// By the topic's own time.
    All(Millis),
    /// By the broker's time for the object store. Local files have their own time.
    Remote(Millis),
}

impl MessageReader<'_> {
    pub(crate) fn is_tiered(self) -> bool {
        self.tiered.is_some()
    }

    #[inline]
    fn cutoff(self, topic: Option<&Topic>) -> Option<RetentionCutoff> {
        // Whole minutes, so that the object store can remember the search for this time.
        let before = |ms: i64| Millis(self.clock.now().0.saturating_sub(ms) / 60_000 * 60_000);
        let own = topic.and_then(reserve_ms).map(|ms| RetentionCutoff::All(before(ms)));
        own.or_else(|| Some(RetentionCutoff::Remote(before(self.tiered?.keep_ms()?))))
    }

    /// The part of a queue in the object store, if that has messages before the queue offset `local`.
    #[inline]
    fn remote(
        self,
        topic: &str,
        queue: QueueId,
        local: u64,
    ) -> Result<Option<TieredQueue>, PendingRead> {
        let Some(tiered) = self.tiered.filter(|_| local > 0) else { return Ok(None) };
        Ok(tiered.queue(topic, queue)?.filter(|kept| kept.offsets().start < local))
    }

    /// The first offset of a queue whose local part begins at `local`. It may be too small, because it
    /// includes hidden messages. A consumer that starts there skips nothing.
    #[inline]
    pub(super) fn first_stored(self, topic: &str, queue: QueueId, local: u64) -> u64 {
        self.remote(topic, queue, local)
            .map_or(0, |kept| kept.map_or(local, |it| it.offsets().start))
    }

    fn local_min(self, topic: &str, queue: QueueId) -> u64 {
        self.store.min_offset(topic, queue).map_or(0, |min| min.0)
    }

    /// An offset that is not after the queue's first message.
    pub(crate) fn start(self, topic: &str, queue: QueueId) -> u64 {
        self.first_stored(topic, queue, self.local_min(topic, queue))
    }

    /// Like [`start`](Self::start), for metrics and lists. See [`Store::start_for_statistics`].
    pub(crate) fn start_for_statistics(self, topic: &str, queue: QueueId) -> u64 {
        self.first_stored(topic, queue, self.store.start_for_statistics(topic, queue))
    }

    /// The offset of the first message that consumers can get. Reads the disk.
    pub(crate) fn min_offset(self, topic: &str, queue: QueueId) -> Result<u64, PendingRead> {
        self.first_visible(topic, queue, MissingStart::Fail)
    }

    fn first_visible(
        self,
        topic: &str,
        queue: QueueId,
        missing: MissingStart,
    ) -> Result<u64, PendingRead> {
        let local = self.local_min(topic, queue);
        match self.cutoff(self.topics.get(topic).as_deref()) {
            Some(RetentionCutoff::All(time)) => self.first_since(topic, queue, time, missing),
            cutoff => match (self.remote(topic, queue, local)?, cutoff) {
                (None, _) => Ok(local),
                (Some(kept), None) => Ok(kept.offsets().start),
                (Some(kept), Some(RetentionCutoff::Remote(time) | RetentionCutoff::All(time))) => {
                    let first = self.first_remote(&kept, 0, time, missing)?;
                    Ok(first.map_or(local, |first| first.0.min(local)))
                }
            },
        }
    }

    fn first_remote(
        self,
        kept: &TieredQueue,
        from: u64,
        time: Millis,
        missing: MissingStart,
    ) -> Result<Option<(u64, Millis)>, PendingRead> {
        let Some(tiered) = self.tiered else { return Ok(None) };
        let first = tiered.first_message(kept, QueueOffset(from), time, missing)?;
        Ok(first.map(|(offset, time)| (offset.0, time)))
    }

    /// The first stored message from `time` on, or the end of the queue.
    fn first_since(
        self,
        topic: &str,
        queue: QueueId,
        time: Millis,
        missing: MissingStart,
    ) -> Result<u64, PendingRead> {
        // In this order, because a file may be deleted in between.
        let found =
            self.store.offset_by_time(topic, queue, time, BoundaryType::Lower).map_or(0, |it| it.0);
        let local = self.local_min(topic, queue);
        if found > local {
            return Ok(found);
        }
        let Some(kept) = self.remote(topic, queue, local)? else { return Ok(found) };
        Ok(self.first_remote(&kept, 0, time, missing)?.map_or(local, |first| first.0.min(local)))
    }

    /// Like [`Store::offset_by_time`]. It finds the first message that exists if the oldest objects are
    /// missing, so that an operator can move a group there.
    pub(crate) fn offset_by_time(
        self,
        topic: &str,
        queue: QueueId,
        time: Millis,
        boundary: BoundaryType,
    ) -> Result<Option<u64>, PendingRead> {
        let cutoff = self.cutoff(self.topics.get(topic).as_deref());
        let local = self.store.offset_by_time(topic, queue, time, boundary);
        if local.is_none() || self.tiered.is_none() && cutoff.is_none() {
            return Ok(local.map(|it| it.0));
        }
        let first_since = |time| self.first_since(topic, queue, time, MissingStart::Skip);
        let found = match boundary {
            BoundaryType::Lower => first_since(time)?,
            BoundaryType::Upper => first_since(time.plus(1))?.saturating_sub(1),
        };
        // A search among the local messages must not depend on the object store.
        if found >= self.local_min(topic, queue) && !matches!(cutoff, Some(RetentionCutoff::All(_)))
        {
            return Ok(Some(found));
        }
        Ok(Some(found.max(self.first_visible(topic, queue, MissingStart::Skip)?)))
    }

    /// The store time of a message; `None` if it does not exist. Reads the disk.
    pub(crate) fn store_time(
        self,
        topic: &str,
        queue: QueueId,
        offset: u64,
    ) -> Result<Option<Millis>, PendingRead> {
        if let Some(time) = self.store.store_time(topic, queue, QueueOffset(offset)) {
            return Ok(Some(time));
        }
        let local = self.local_min(topic, queue);
        if offset >= local {
            return Ok(None);
        }
        match self.remote(topic, queue, local)?.filter(|kept| kept.offsets().contains(&offset)) {
            Some(kept) if offset + 1 == kept.offsets().end => Ok(Some(kept.last_time())),
            Some(kept) => {
                let first =
                    self.first_remote(&kept, offset, Millis(i64::MIN), MissingStart::Fail)?;
                Ok(first.map(|first| first.1))
            }
            None => Ok(None),
        }
    }

    /// The store time of the queue's first message.
    pub(crate) fn earliest_time(
        self,
        topic: &str,
        queue: QueueId,
    ) -> Result<Option<Millis>, PendingRead> {
        self.store_time(topic, queue, self.min_offset(topic, queue)?)
    }

    /// Like [`Store::read_cached`]. Also returns `None` if the read begins before the local messages.
    #[inline]
    pub(crate) fn read_cached(
        self,
        (topic, queue): (&Topic, QueueId),
        from: i64,
        limits: ReadLimits,
        keep: &mut dyn FnMut(&ConsumeQueueEntry) -> bool,
        more: ExtraFilters<'_>,
    ) -> Option<ReadResult> {
        let mut read = self.store.read_cached(&topic.name, queue, from, limits, keep, more)?;
        if self.tiered.is_some() {
            if read.status == ReadStatus::OffsetTooSmall {
                return None;
            }
            read.min_offset = self.first_stored(&topic.name, queue, read.min_offset as u64) as i64;
        }
        (!self.begins_hidden(Some(topic), &read, false)).then_some(read)
    }

    /// Like [`Store::read_filtered`].
    pub(crate) fn read(
        self,
        (topic, queue): (&str, QueueId),
        from: i64,
        limits: ReadLimits,
        keep: &mut dyn FnMut(&ConsumeQueueEntry) -> bool,
        mut more: ExtraFilters<'_>,
    ) -> Result<ReadResult, PendingRead> {
        let mut read = self.store.read_filtered(topic, queue, from, limits, keep, more.by_ref());
        let local = read.min_offset as u64;
        let mut is_remote = false;
        if read.status != ReadStatus::OffsetTooSmall {
            read.min_offset = self.first_stored(topic, queue, local) as i64;
        } else if let (Some(kept), Some(tiered)) = (self.remote(topic, queue, local)?, self.tiered)
        {
            let offsets = kept.offsets();
            read.min_offset = offsets.start as i64;
            if from < read.min_offset {
                read.next_offset = read.min_offset;
            } else if offsets.contains(&(from as u64)) {
                let messages = tiered.messages(&kept, QueueOffset(from as u64))?;
                self.select(&messages, local, &mut read, limits, keep, more);
                is_remote = true;
            }
        }
        if self.begins_hidden(self.topics.get(topic).as_deref(), &read, is_remote) {
            let first = self.min_offset(topic, queue)? as i64;
            // Store times go back only with a wrong clock, and then the message stays visible.
            if first > from {
                let (status, max_offset) = (ReadStatus::OffsetTooSmall, read.max_offset);
                let next_offset = first.min(max_offset);
                return Ok(ReadResult {
                    status,
                    next_offset,
                    min_offset: first,
                    max_offset,
                    ..ReadResult::default()
                });
            }
        }
        Ok(read)
    }

    /// Fills `read` with messages of the object store from before the queue offset `local`.
    fn select(
        self,
        messages: &[Message],
        local: u64,
        read: &mut ReadResult,
        limits: ReadLimits,
        keep: &mut dyn FnMut(&ConsumeQueueEntry) -> bool,
        mut more: ExtraFilters<'_>,
    ) {
        let (rules, mut body) = (self.store.transfer_rules(), BytesMut::new());
        read.status = ReadStatus::NoMatchedMessage;
        for message in messages.iter().take_while(|it| it.queue_offset.0 < local) {
            let Message { queue_offset, physical_offset, messages, .. } = *message;
            let is_full = read.count + u32::from(messages) > limits.max_messages
                || read.count >= rules.count_in_memory
                || (body.len() + message.bytes.len()) as u64 > rules.bytes_in_memory;
            if read.count > 0 && is_full {
                break;
            }
            read.next_offset = (queue_offset.0 + u64::from(messages)).min(local) as i64;
            (read.behind, read.suggest_slave) = self.store.distance_to_end(physical_offset);
            let Ok(record) = Record::parse_with(&message.bytes, true) else {
                let offset = physical_offset.0;
                skua_coverage::error!(
                    offset,
                    "a message was damaged before it was copied, and is skipped"
                );
                continue;
            };
            let (size, tags_code) = (record.size() as u32, record.tags_code());
            if keep(&ConsumeQueueEntry { queue_offset, physical_offset, size, tags_code, messages })
                && more.record.as_mut().is_none_or(|keep| keep(record.properties()))
            {
                body.extend_from_slice(&message.bytes);
                (read.status, read.count) = (ReadStatus::Found, read.count + u32::from(messages));
            }
        }
        read.body = body.freeze();
    }

    #[inline]
    fn begins_hidden(self, topic: Option<&Topic>, read: &ReadResult, is_remote: bool) -> bool {
        self.cutoff(topic).is_some_and(|cutoff| {
            Record::parse(&read.body)
                .is_ok_and(|first| cutoff.hides(first.store_timestamp(), is_remote))
        })
    }

    /// Whether a record that was found by its offset or its key is too old.
    pub(crate) fn is_hidden(self, bytes: &[u8]) -> bool {
        Record::parse(bytes).is_ok_and(|record| {
            let is_remote = (record.physical_offset() as u64) < self.store.min_physical_offset().0;
            let cutoff = self.cutoff(self.topics.get(record.topic()).as_deref());
            cutoff.is_some_and(|cutoff| cutoff.hides(record.store_timestamp(), is_remote))
        })
    }

    /// The record that the broker itself has written at this offset, unless its topic was deleted since.
    /// Reads the disk.
    pub(crate) fn record_at(
        self,
        offset: PhysicalOffset,
    ) -> Result<Option<UncheckedRecord>, RequestError> {
        let found = match (self.store.record_at(offset, None)?, self.tiered) {
            (Some(found), _) if self.store.has_written(&found)? => Some(found.for_broker()),
            (_, Some(tiered)) if offset < self.store.min_physical_offset() => {
                let is_of_queue = |record: Record<'_>| {
                    let local = self.local_min(record.topic(), QueueId(record.queue_id() as u32));
                    // The object store learns of a deletion only with its next index.
                    (record.queue_offset() as u64) < local
                };
                let found = tiered.record_at(offset)?;
                found.filter(|bytes| Record::parse_with(bytes, true).is_ok_and(is_of_queue))
            }
            _ => None,
        };
        Ok(found.filter(|bytes| !self.is_hidden(bytes)).map(UncheckedRecord::new))
    }
}

impl RetentionCutoff {
    fn hides(self, stored: Millis, is_remote: bool) -> bool {
        match self {
            Self::All(time) => stored < time,
            Self::Remote(time) => is_remote && stored < time,
        }
    }
}
