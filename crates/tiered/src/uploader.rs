//! Keeps the bucket and the catalog up to date. Every broker finds the indexes of its own log, and a
//! master also copies the log.
//!
//! A master puts one object at a time, so its chain has no holes. It reads each segment back before the
//! segment gets into an index, and only an index lets a broker delete local files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::future::{Either, join, select};
use skua_coverage::PastBug;
use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::backup::intact;
use crate::bucket::blocking;
use crate::buffer::ReusableBuffer;
use crate::catalog::ObjectCatalog;
use crate::cleaner::ObjectCleaner;
use crate::deletion_guard::DeletionGuard;
use crate::error::{Result, TieredError};
use crate::index::IndexBuilder;
use crate::name::{LogPosition, ObjectKind, ObjectName, ObjectsByEnd};
use crate::object::{EncodedObject, ObjectHeader, RestoreRequirement};
use crate::objects::ObjectListing;
use crate::options::UploadSource;
use crate::segment::LogChunk;
use crate::tiered_store::TieredStore;

/// The longest pause between two rounds.
const POLL_INTERVAL_MS: i64 = 1000;

/// The work in the background of a broker with an object store.
pub struct UploadWorker {
    log: LocalLog,
    /// `Some` at a master that knows where the copy ends.
    open: Option<UnindexedTail>,
    /// Indexes of other logs.
    rejected: BTreeSet<ObjectName>,
    /// When the bucket is listed next, on the monotonic clock.
    next_listing: Millis,
    /// This master has found only other logs in its folder.
    is_refused: bool,
}

/// The local log and its broker.
#[derive(Clone)]
struct LocalLog {
    tiered: Arc<TieredStore>,
    source: Arc<dyn UploadSource>,
}

/// The part of a master's copy after the last index.
struct UnindexedTail {
    uploader: Uploader,
    indexer: Indexer,
    buffers: UploadBuffers,
    /// The next listing begins here. That is one index back, because tails may be left there.
    list_from: u64,
    /// For each object of the last listing, whether its content is in this log. `None` if that was not
    /// checked.
    listed: BTreeMap<ObjectName, Option<bool>>,
}

/// The memory of a master that has something to copy.
#[derive(Default)]
struct UploadBuffers {
    /// For the part of the log that is encoded, and then for the segment that is read back.
    input: ReusableBuffer,
    /// For the object that is put.
    output: ReusableBuffer,
}

struct Uploader {
    /// The end of the last index.
    start: LogPosition,
    /// The chain from there on: first segments, then tails.
    segments: Vec<ObjectName>,
    tails: Vec<ObjectName>,
    /// The next object. A failed put is repeated unchanged, because it may have worked.
    unsent: Option<EncodedObject>,
    /// The newest result of [`UploadSource::needed_from`] that the chain has reached. Each later object repeats
    /// it, because the tail that had it first is deleted.
    reached: Option<RestoreRequirement>,
    /// A newer result, for the first object that reaches its end of the log.
    asked: Option<RestoreRequirement>,
    /// When the open end is copied next, on the monotonic clock.
    next_tail: Millis,
    /// The objects that this run has stored or found since the last listing.
    own: Vec<ObjectName>,
}

#[derive(Default)]
struct Indexer {
    builder: Option<IndexBuilder>,
    /// A complete index, and its segments.
    unsent: Option<(EncodedObject, Vec<ObjectName>)>,
}

/// The result of one step of the [`Indexer`].
enum IndexStepResult {
    Nothing,
    Segment,
    /// This segment must be stored again.
    Damaged(ObjectName, TieredError),
    /// An index is stored and verified. It has this many segments.
    Index(ObjectName, usize),
}

impl UploadWorker {
    pub fn new(tiered: Arc<TieredStore>, source: Arc<dyn UploadSource>) -> Self {
        let log = LocalLog { tiered, source };
        Self {
            log,
            open: None,
            rejected: BTreeSet::new(),
            next_listing: Millis(i64::MIN),
            is_refused: false,
        }
    }

    /// Runs until `stop` gives a physical offset, and then until the log is copied up to there. The broker
    /// need not be master any more for that.
    pub async fn run(mut self, stop: impl Future<Output = u64>) {
        let LocalLog { tiered, source } = self.log.clone();
        let cleaner = pin!(ObjectCleaner::new(tiered.clone(), source.clone()).run());
        let pause_ms = POLL_INTERVAL_MS.min(tiered.options.copy_ms / 4);
        let guard = pin!(DeletionGuard::new(tiered.clone()).run(pause_ms));
        let copier = pin!(async move {
            let (host, mut stop) = (&tiered.objects.host, pin!(stop));
            let end = loop {
                let has_more = self.reported_round(source.is_master()).await;
                let pause = host.sleep(if has_more { 0 } else { pause_ms });
                if let Either::Left((end, _)) = select(stop.as_mut(), pause).await {
                    break end;
                }
            };
            while tiered.check_copied(end).is_err() {
                self.open.iter_mut().for_each(|open| open.uploader.next_tail = Millis(i64::MIN));
                if !self.reported_round(true).await && tiered.check_copied(end).is_err() {
                    host.sleep(pause_ms).await;
                }
            }
        });
        select(copier, select(cleaner, guard)).await;
    }

    /// Returns true if the next round should follow at once.
    async fn reported_round(&mut self, is_master: bool) -> bool {
        let tiered = self.log.tiered.clone();
        {
            let mut status = lock(&tiered.status);
            if !std::mem::replace(&mut status.is_master, is_master) {
                (status.copied, status.copied_at) = (None, tiered.objects.host.now());
            }
            status.other_writer.take_if(|_| !is_master);
        }
        let result = self.round(is_master).await;
        tiered.allow_deletions();
        let mut status = lock(&tiered.status);
        match (&result, status.failure.take()) {
            (Ok(_), None) => {}
            (Ok(_), Some(_)) => tracing::info!("the object store works again"),
            (Err(error), Some((_, since))) => status.failure = Some((error.clone(), since)),
            (Err(error), None) => {
                skua_coverage::warn!(%error, "the broker goes on without the object store, and deletes no file");
                status.failure = Some((error.clone(), tiered.objects.host.monotonic()));
            }
        }
        result.unwrap_or(false)
    }

    async fn round(&mut self, is_master: bool) -> Result<bool> {
        let (log, tiered) = (self.log.clone(), self.log.tiered.clone());
        let host = &tiered.objects.host;
        if !is_master {
            self.open = None;
        }
        let is_lost = tiered.catalog().is_none() || is_master && self.open.is_none();
        if is_lost || host.monotonic() >= self.next_listing {
            self.find_catalog(is_master).await?;
            self.check_ownership(is_master).await?;
            if is_master {
                self.find_open_end().await?;
            }
            self.next_listing = host.monotonic().plus(tiered.options.copy_ms / 2);
        }
        let (Some(open), Some(catalog)) = (&mut self.open, tiered.catalog()) else {
            return Ok(false);
        };
        let (start, segments) = (open.uploader.start, open.uploader.segments.clone());
        // In this order, because the copy must have the records that made the deleted files needless.
        let log_start = tiered.store.min_physical_offset().0;
        let (now, dispatched) = (host.now(), tiered.store.dispatched().0);
        let prepared = open.uploader.prepare(&log, dispatched, &mut open.buffers).await;
        let indexing = open.indexer.step(&log, &catalog, start, &segments, &mut open.buffers.input);
        let (uploaded, indexed) = join(open.uploader.put(&log), indexing).await;
        let (uploaded, is_complete) =
            (prepared.and(uploaded), open.uploader.end().offset >= dispatched);
        if is_complete {
            let mut status = lock(&tiered.status);
            (status.copied_at, status.needed_from) = (now, status.needed_from.max(log_start));
        }
        match indexed? {
            IndexStepResult::Nothing => {
                if is_complete {
                    open.buffers = UploadBuffers::default();
                }
                return uploaded;
            }
            IndexStepResult::Segment => {}
            IndexStepResult::Damaged(name, error) => {
                open.uploader.store_again(&log, name).await?;
                // The round fails, so that a store which damages every object is reported.
                return Err(error);
            }
            IndexStepResult::Index(name, count) => {
                let indexes = catalog.indexes.iter().copied().chain([name]).collect();
                log.adopt(indexes, catalog.has_gap).await?;
                // An index without records has the name of the one that could not be proven.
                self.rejected.remove(&name);
                open.indexer.unsent = None;
                open.uploader.segments.drain(..count);
                open.uploader.start = name.to;
            }
        }
        uploaded.map(|_| true)
    }

    /// Fails at a master whose folder has only other logs. A replica is not judged, because it may not have
    /// copied enough yet.
    async fn check_ownership(&mut self, is_master: bool) -> Result<()> {
        let tiered = &self.log.tiered;
        // A master's proof is not repeated, because it downloads objects.
        self.is_refused &= is_master;
        if !self.is_refused && (is_master || tiered.ownership.is_log_empty()) {
            let is_foreign = !tiered.ownership.prove().await?;
            lock(&tiered.status).is_foreign = is_foreign;
            self.is_refused = is_foreign && is_master;
        }
        if self.is_refused { Err(tiered.ownership.refusal()) } else { Ok(()) }
    }

    /// Finds the newest index whose content is in the local log. The indexes before it belong to this
    /// log, too, because its name has their checksum.
    async fn find_catalog(&mut self, is_master: bool) -> Result<()> {
        let (log, tiered) = (self.log.clone(), self.log.tiered.clone());
        let (start, end) = (tiered.store.min_physical_offset().0, tiered.store.dispatched().0);
        let known = tiered.catalog().unwrap_or_default();
        // An intact catalog has the indexes of deleted files, so this work does not grow with the kept log.
        let is_known =
            !known.indexes.is_empty() && !known.has_gap && tiered.objects.damaged().is_empty();
        let from =
            if is_known { start.saturating_sub(tiered.store.commit_log_file_size()) } else { 0 };
        let listed = tiered.objects.list_indexes(from..u64::MAX).await?;
        self.rejected.retain(|name| listed.contains_key(name));
        let is_candidate =
            |it: &ObjectName| it.kind == ObjectKind::Index && (start..=end).contains(&it.to.offset);
        let mut candidates: Vec<_> = listed.keys().copied().filter(is_candidate).collect();
        // At a master, an index after a lost one comes last, so that the lost one is made again.
        let starts = listed.keys().filter(|it| it.kind == ObjectKind::Start);
        let mut reached: BTreeSet<_> = starts.map(|it| it.to).collect();
        for ObjectName { from, to, .. } in &candidates {
            if from.offset <= start || from.is_root() || reached.contains(from) {
                reached.insert(*to);
            }
        }
        let rank = |it: &ObjectName| {
            (is_master && reached.contains(&it.to), it.to.offset, known.indexes.last() == Some(it))
        };
        candidates.sort_by_key(rank);
        for &index in candidates.iter().rev() {
            if self.rejected.contains(&index) {
                continue;
            }
            match log.try_index(index, &listed, &known).await {
                Ok(true) => return Ok(()),
                Ok(false) if index.to.offset > start => drop(self.rejected.insert(index)),
                Err(error) if !error.is_of_object() => return Err(error),
                // A master makes a damaged index again, from the one before it.
                Ok(false) | Err(_) => {}
            }
        }
        // A new replica cannot tell whether these objects are its own, until it has copied more.
        if !is_master && candidates.iter().any(|index| index.to.offset == start) {
            tiered.set_catalog(None);
            return Ok(());
        }
        let mark = tiered.mark.clone();
        let was_copied =
            start > 0 && blocking(&*tiered.objects.host, move || mark.is_marked_copied()).await?;
        if was_copied {
            self.open = None;
            tiered.set_catalog(None);
            return Err(TieredError::Other(format!(
                "the object store has no index of this commit log, and the disk lacks its beginning. \
                 Correct tieredStoreUrl, or put the objects back. To give up the messages before \
                 physical offset {start}, delete the file {}",
                tiered.mark.path.display()
            )));
        }
        tiered.set_catalog(Some(ObjectCatalog::empty(start)));
        Ok(())
    }

    /// Lists the objects after the last index. A new master finds the end of the copy. Later listings
    /// show lost objects, replaced tails and other masters.
    async fn find_open_end(&mut self) -> Result<()> {
        let (log, tiered) = (self.log.clone(), self.log.tiered.clone());
        let Some(catalog) = tiered.catalog() else { return Ok(()) };
        let start =
            catalog.end().unwrap_or(LogPosition::root(tiered.store.min_physical_offset().0));
        // Another broker has been master, and has written an index.
        self.open.take_if(|open| open.uploader.start != start);
        let before_last = catalog.indexes.last().map_or(start.offset, |last| last.from.offset);
        let from = self.open.as_ref().map_or(before_last, |open| open.list_from);
        // After a restore to an earlier time, the old generation can have weeks of later objects. Only
        // their end is listed again, because a second master would write there.
        let known = self
            .open
            .as_ref()
            .and_then(|open| open.listed.keys().rfind(|it| it.kind == ObjectKind::Segment));
        let skipped = tiered.store.dispatched().0 + 1..known.map_or(0, |last| last.from.offset);
        let listed = if skipped.is_empty() {
            tiered.objects.list(ObjectKind::Segment, from..u64::MAX).await?
        } else {
            let mut near = tiered.objects.list(ObjectKind::Segment, from..skipped.start).await?;
            near.append(
                &mut tiered.objects.list(ObjectKind::Segment, skipped.end..u64::MAX).await?,
            );
            near
        };
        let open = match &mut self.open {
            Some(open) => open,
            none => {
                // Before the first object, so that the next run cannot shorten its time at once.
                tiered.agree_on_retention(&log.source).await?;
                none.insert(UnindexedTail::find(&log, start, &listed).await?)
            }
        };
        open.judge(&log, &listed, skipped).await?;
        open.list_from = before_last;
        let chain = [&open.uploader.segments[..], &open.uploader.tails[..]].concat();
        for name in chain {
            if !listed.contains_key(&name) {
                open.uploader.store_again(&log, name).await?;
            }
        }
        open.delete_replaced_tails(&log);
        Ok(())
    }
}

impl LocalLog {
    async fn has_segment(&self, name: ObjectName) -> Result<bool> {
        let store = self.tiered.store.clone();
        blocking(&*self.tiered.objects.host, move || LogChunk::is_in_log(&store, name)).await
    }

    /// Compares the end of an index with the log, or else an object that follows the index. Any log can
    /// have the same filler, so only records prove something.
    async fn has_index(&self, index: ObjectName) -> Result<bool> {
        let (objects, end) = (&self.tiered.objects, index.to.offset);
        if end <= self.tiered.store.min_physical_offset().0 {
            for next in objects.list(ObjectKind::Segment, end..end + 1).await?.into_keys() {
                if next.from == index.to && next.has_records() && self.has_segment(next).await? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        let segments = objects.head(index).await?.segments;
        let Some(last) = segments.iter().rposition(|it| it.has_records()) else { return Ok(false) };
        for segment in &segments[last..] {
            if !self.has_segment(*segment).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Makes the chain up to `index` the catalog, if the index belongs to this log.
    async fn try_index(
        &self,
        index: ObjectName,
        listed: &ObjectListing,
        known: &ObjectCatalog,
    ) -> Result<bool> {
        if !known.indexes.iter().rev().any(|own| *own == index) && !self.has_index(index).await? {
            return Ok(false);
        }
        // An index that is known stays in the chain if it is missing, so that reads can name it.
        let links = ObjectsByEnd::of(listed.keys().chain(&known.indexes).copied());
        let mut indexes = links.chain_to(index.from);
        indexes.push(index);
        let has_gap = links.is_gap(indexes[0]);
        if (&indexes, has_gap) != (&known.indexes, known.has_gap) {
            self.adopt(indexes, has_gap).await?;
        }
        Ok(true)
    }

    async fn adopt(&self, indexes: Vec<ObjectName>, has_gap: bool) -> Result<()> {
        let (objects, mark) = (&self.tiered.objects, self.tiered.mark.clone());
        let catalog = ObjectCatalog::load(objects, indexes, has_gap).await?;
        // A full disk needs the deletions that the catalog allows. The next index tries again.
        if let Err(error) = blocking(&*objects.host, move || mark.note_copied()).await {
            skua_coverage::warn!(%error, "a start without the object store would not be refused");
        }
        self.tiered.set_catalog(Some(catalog));
        Ok(())
    }

    fn head(&self, needs: Option<RestoreRequirement>) -> ObjectHeader {
        let (writer, file_size) =
            (self.tiered.options.writer.clone(), self.tiered.store.commit_log_file_size());
        ObjectHeader { writer, file_size, needs, ..ObjectHeader::default() }
    }

    /// Makes an object of the log from `from` up to `limit`. It has the first of `needs` whose end it
    /// reaches.
    async fn encode(
        &self,
        kind: ObjectKind,
        from: LogPosition,
        limit: u64,
        needs: [Option<RestoreRequirement>; 2],
        (input, output): (BytesMut, BytesMut),
    ) -> Result<EncodedObject> {
        let log = self.clone();
        let encode = move || {
            let (store, sizes) = (&log.tiered.store, log.tiered.options.sizes);
            let head = |end| log.head(needs.into_iter().flatten().find(|it| it.as_of <= end));
            LogChunk::read(store, from, limit, input)?.encode(store, kind, sizes, output, head)
        };
        blocking(&*self.tiered.objects.host, encode).await
    }

    async fn needs(&self) -> Result<RestoreRequirement> {
        let log = self.clone();
        let ask = move || {
            // In this order, because the log must have the records that made older ones needless.
            let from = log.source.needed_from().max(log.tiered.store.min_physical_offset().0);
            Ok(RestoreRequirement { from, as_of: log.tiered.store.appended().0 })
        };
        blocking(&*self.tiered.objects.host, ask).await
    }
}

impl UnindexedTail {
    /// Finds the longest chain from `start` on whose content is in the log.
    async fn find(log: &LocalLog, start: LogPosition, listed: &ObjectListing) -> Result<Self> {
        let is_later = |it: &ObjectName| it.from.offset >= start.offset;
        let last_indexed = listed.keys().copied().find(|it| it.to == start);
        let all: Vec<_> = listed.keys().copied().filter(is_later).collect();
        let links =
            ObjectsByEnd::of(all.iter().copied().filter(|it| it.kind == ObjectKind::Segment));
        let (end, mut segments) = (log.tiered.store.dispatched().0, Vec::new());
        let ends: Vec<_> = links.ends().filter(|it| it.offset <= end).collect();
        for end in ends.into_iter().rev() {
            let chain = links.chain_to(end);
            let (Some(&first), Some(&last)) = (chain.first(), chain.last()) else { continue };
            if first.from == start && last.has_records() && log.has_segment(last).await? {
                segments = chain;
                break;
            }
        }
        let (own, next_tail) = (segments.clone(), Millis(i64::MIN));
        let mut uploader = Uploader {
            start,
            segments,
            tails: Vec::new(),
            unsent: None,
            reached: None,
            asked: None,
            next_tail,
            own,
        };
        let mut checked: BTreeMap<_, _> = listed.keys().map(|name| (*name, None)).collect();
        for &tail in listed.keys() {
            if tail.kind == ObjectKind::Tail {
                let is_own = log.has_segment(tail).await?;
                checked.insert(tail, Some(is_own));
                if is_own && tail.from == uploader.end() {
                    uploader.tails.push(tail);
                }
            }
        }
        let last = uploader.tails.last().or(uploader.segments.last());
        if let Some(&last) = last.or(last_indexed.as_ref()) {
            uploader.reached = intact(log.tiered.objects.head(last).await)?.and_then(|it| it.needs);
        }
        let copied = uploader.end().offset;
        let mut chain = uploader.segments.iter().chain(&uploader.tails);
        let last = chain.rfind(|it| it.has_records()).map(|last| last.time);
        let mut status = lock(&log.tiered.status);
        (status.copied, status.copied_at) = (Some(copied), last.unwrap_or(status.copied_at));
        status.needed_from = uploader.reached.map_or(0, |needs| needs.from);
        tracing::info!(from = copied, "this master copies the commit log to the object store");
        let (indexer, buffers) = Default::default();
        Ok(Self { uploader, indexer, buffers, list_from: start.offset, listed: checked })
    }

    /// Compares new objects with the log. A former master may have stored one late, but only a second
    /// master stores other records.
    async fn judge(
        &mut self,
        log: &LocalLog,
        listed: &ObjectListing,
        skipped: Range<u64>,
    ) -> Result<()> {
        let own =
            self.uploader.own.drain(..).chain(self.uploader.unsent.as_ref().map(|it| it.name));
        self.listed.extend(own.map(|name| (name, Some(true))));
        self.listed
            .retain(|name, _| listed.contains_key(name) || skipped.contains(&name.from.offset));
        let (objects, log_start) = (&log.tiered.objects, log.tiered.store.min_physical_offset().0);
        let mut foreign = None;
        for &name in listed.keys() {
            if !self.listed.contains_key(&name) && name.from.offset >= log_start {
                let is_own = log.has_segment(name).await?;
                self.listed.insert(name, Some(is_own));
                foreign = if is_own { foreign } else { Some(name) };
            }
        }
        let Some(foreign) = foreign else { return Ok(()) };
        let writer =
            objects.head(foreign).await.map_or_else(|_| "unknown".to_owned(), |it| it.writer);
        if lock(&log.tiered.status).other_writer.replace(writer.clone()).is_none() {
            skua_coverage::error!(
                writer,
                "another master copies another log to the same object store"
            );
        }
        Ok(())
    }

    /// Deletes the tails that a segment has replaced, unless another chain needs them.
    fn delete_replaced_tails(&self, log: &LocalLog) {
        let sealed = self.uploader.sealed().offset;
        let near = || self.listed.keys().copied().take_while(|it| it.from.offset <= sealed);
        let is_replaced = |name: &ObjectName| {
            name.kind == ObjectKind::Tail
                && name.to.offset <= sealed
                && self.listed[name] == Some(true)
        };
        let (mut replaced, others): (BTreeSet<_>, BTreeSet<_>) = near().partition(is_replaced);
        let links = ObjectsByEnd::of(near());
        for other in others {
            let mut before = links.before(other.from);
            while let Some(needed) = before.filter(|it| replaced.remove(it)) {
                before = links.before(needed.from);
            }
        }
        let objects = log.tiered.objects.clone();
        log.tiered.objects.host.spawn(Box::pin(async move {
            // The last one first, so that the others still form a chain. The next listing has the rest.
            for name in replaced.into_iter().rev() {
                if objects.delete(name).await.is_err() {
                    return;
                }
            }
        }));
    }
}

impl Uploader {
    /// The end of the last segment.
    fn sealed(&self) -> LogPosition {
        self.segments.last().map_or(self.start, |last| last.to)
    }

    fn end(&self) -> LogPosition {
        self.tails.last().map_or(self.sealed(), |last| last.to)
    }

    /// Makes the next object, if one is due for a log that ends at `dispatched`.
    async fn prepare(
        &mut self,
        log: &LocalLog,
        dispatched: u64,
        buffers: &mut UploadBuffers,
    ) -> Result<()> {
        let TieredStore { objects, store, options, .. } = &*log.tiered;
        let (now, sealed, file_size) =
            (objects.host.monotonic(), self.sealed(), store.commit_log_file_size());
        let file_end = (sealed.offset / file_size + 1) * file_size;
        let limit = file_end.min(sealed.offset + options.sizes.segment);
        let (kind, from) = match self.tails.len() {
            _ if self.unsent.is_some() => return Ok(()),
            _ if dispatched >= limit => (ObjectKind::Segment, sealed),
            _ if dispatched <= self.end().offset || now < self.next_tail => return Ok(()),
            tails if tails >= options.sizes.tails => (ObjectKind::Segment, sealed),
            _ => (ObjectKind::Tail, self.end()),
        };
        if dispatched < limit {
            self.next_tail = now.plus(options.copy_ms / 2);
        }
        if self.asked.is_none() {
            self.asked = Some(log.needs().await?);
        }
        // An object is longer than its part of the log. Room that is not used costs no memory.
        let len = 2 * dispatched.min(limit).saturating_sub(from.offset);
        let room = (buffers.input.take(len), buffers.output.take(len));
        let reached = self.reached.filter(|_| !PastBug::SegmentsLackRestoreStart.is_planted());
        let object = log.encode(kind, from, limit, [self.asked, reached], room).await?;
        self.reached = self.asked.take_if(|it| it.as_of <= object.name.to.offset).or(self.reached);
        self.unsent = Some(object);
        Ok(())
    }

    /// Stores the next object. Returns false if there is none.
    async fn put(&mut self, log: &LocalLog) -> Result<bool> {
        let Some(object) = self.unsent.clone() else { return Ok(false) };
        let name = object.name;
        log.tiered.objects.put(object).await?;
        self.unsent = None;
        self.own.push(name);
        if name.kind == ObjectKind::Segment {
            self.tails.clear();
            self.segments.push(name);
        } else {
            self.tails.push(name);
        }
        let mut status = lock(&log.tiered.status);
        status.copied = Some(name.to.offset);
        if let Some(needs) = self.reached.filter(|it| it.as_of <= name.to.offset) {
            status.needed_from = needs.from;
        }
        if name.has_records() {
            status.copied_at = name.time;
        }
        Ok(true)
    }

    /// Replaces an object that is missing or damaged, and that no index has yet.
    async fn store_again(&mut self, log: &LocalLog, old: ObjectName) -> Result<()> {
        let objects = &log.tiered.objects;
        let needs = [self.asked, self.reached];
        let object = log.encode(old.kind, old.from, old.to.offset, needs, <_>::default()).await?;
        let new = object.name;
        if new.to != old.to {
            let path = objects.path(old);
            return Err(TieredError::Other(format!(
                "the commit log has lost the records of {path}"
            )));
        }
        self.own.push(new);
        objects.put(object).await?;
        skua_coverage::warn!(object = objects.path(new), "a lost object was stored again");
        for name in self.segments.iter_mut().chain(&mut self.tails).filter(|it| **it == old) {
            *name = new;
        }
        if new != old {
            objects.delete(old).await?;
        }
        Ok(())
    }
}

impl Indexer {
    /// Reads one segment back and adds it to the next index, or stores that index. `segments` begin at
    /// `start`.
    async fn step(
        &mut self,
        log: &LocalLog,
        catalog: &ObjectCatalog,
        start: LogPosition,
        segments: &[ObjectName],
        buffer: &mut ReusableBuffer,
    ) -> Result<IndexStepResult> {
        let TieredStore { objects, store, options, .. } = &*log.tiered;
        // A segment that was stored again has a new name.
        self.unsent.take_if(|(_, own)| !segments.starts_with(own));
        self.builder.take_if(|builder| !segments.starts_with(builder.segments()));
        if let Some((index, own)) = self.unsent.clone() {
            let name = index.name;
            objects.put(index).await?;
            objects.whole_in(name, buffer.take(name.len)).await?;
            return Ok(IndexStepResult::Index(name, own.len()));
        }
        let done = self.builder.as_ref().map_or(0, |builder| builder.segments().len());
        let Some(&next) = segments.get(done) else { return Ok(IndexStepResult::Nothing) };
        let segment = match objects.whole_in(next, buffer.take(next.len)).await {
            Err(error) if error.is_of_object() => return Ok(IndexStepResult::Damaged(next, error)),
            segment => segment?,
        };
        let mut builder = self.builder.take().unwrap_or_else(|| {
            let queues = catalog.queues.iter().map(|it| ((it.topic.clone(), it.queue), it.state));
            IndexBuilder::new(start, queues)
        });
        let (log, file_size) = (log.clone(), store.commit_log_file_size());
        let (sizes, topic_changes) = (options.sizes, options.topic_changes);
        let add = move || {
            builder.add(&segment, topic_changes);
            drop(segment);
            Ok(if builder.is_full(file_size, sizes) {
                let own = builder.segments().to_vec();
                let head =
                    ObjectHeader { reserve_ms: log.source.longest_reserve_ms(), ..log.head(None) };
                Self { builder: None, unsent: Some((builder.finish(head, sizes), own)) }
            } else {
                Self { builder: Some(builder), unsent: None }
            })
        };
        *self = blocking(&*objects.host, add).await?;
        Ok(IndexStepResult::Segment)
    }
}
