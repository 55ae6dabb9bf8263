//! The object store as a running broker reads it.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures_util::FutureExt;
use skua_protocol::body::{ShorterRetention, TieredState};
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{Disk, KeyQuery, Store};
use smol_str::SmolStr;
use tokio::sync::Semaphore;

use crate::bucket::{Bucket, TieredRuntime, blocking, within};
use crate::cache::{ObjectCache, ObjectReader, PinnedPages, yield_once};
use crate::catalog::{ObjectCatalog, TieredQueue};
use crate::claim::{ClaimFile, ClaimKeeper};
use crate::error::{Result, TieredError};
use crate::lookup::{Message, MessageLookup, SeekTarget};
use crate::objects::ObjectClient;
use crate::options::{TieredOptions, UploadSource};
use crate::ownership::FolderOwnership;
use crate::read_ahead::ReadAhead;
use crate::retention;

/// This file in a store's root says that the object store has worked. With the text `copied OFFSET`, the object
/// store must have the log from that physical offset up to the first local file.
const MARKER_FILE: &str = "tieredStore";
/// A master that stops with its whole log copied writes the end of that log into this file. The next start
/// deletes it.
const FINAL_COPY_FILE: &str = "tieredStoreEnd";

/// The longest wait of a reader. Lite pull consumers give up after 10 s.
const READ_TIMEOUT_MS: i64 = 8000;
/// How long a start waits for an object store that has worked before.
const STARTUP_TIMEOUT_MS: i64 = 5000;
/// The pause between two looks for the catalog.
const CATALOG_POLL_INTERVAL_MS: i64 = 20;

/// The most results of searches that are remembered.
const CACHED_SEARCHES_MAX: usize = 16_384;

/// A search that has gone around missing objects is remembered for at most this long, because an operator may
/// put them back. A request ends earlier.
const SKIPPING_SEARCH_MS: i64 = 30_000;
/// The most reads in the background that keep their pages in the cache, and how long each does that. Their
/// callers try again after a second.
const PINNED_READS_MAX: usize = 64;
const PINNED_READ_MS: i64 = 2500;

/// The physical offset at which a queue begins, its id and topic, and the offset and time of a search. The last
/// part is the period in which a search counts that has gone around missing objects.
type SearchKey = (u64, u32, SmolStr, u64, Millis, Option<i64>);

/// The behaviour of a search if the oldest objects are missing, and nobody has accepted that loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingStart {
    Fail,
    Skip,
}

/// The files [`MARKER_FILE`] and [`FINAL_COPY_FILE`].
#[derive(Clone)]
pub(crate) struct MarkerFile {
    disk: Arc<dyn Disk>,
    pub path: PathBuf,
}

impl MarkerFile {
    pub(crate) fn new(disk: &Arc<dyn Disk>, root: &Path) -> Self {
        Self { disk: disk.clone(), path: root.join(MARKER_FILE) }
    }

    /// Whether the object store must have records from before a physical offset.
    pub(crate) fn is_copied_before(&self, offset: u64) -> Result<bool> {
        let content = self.disk.read_whole(&self.path)?.unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        // A damaged file counts as the whole log, so that consumers skip nothing.
        let from = text.strip_prefix("copied ").and_then(|it| it.trim().parse().ok()).unwrap_or(0);
        Ok(!text.is_empty() && from < offset)
    }

    pub(crate) fn final_copy(&self) -> Result<Option<u64>> {
        let text = self.disk.read_text(&self.path.with_file_name(FINAL_COPY_FILE))?;
        Ok(text.and_then(|text| text.trim().parse().ok()))
    }

    fn forget_final_copy(&self, root: &Path) -> Result<()> {
        if self.disk.exists(&root.join(FINAL_COPY_FILE)) {
            self.disk.remove(&root.join(FINAL_COPY_FILE))?;
            self.disk.sync_dir(root)?;
        }
        Ok(())
    }

    pub(crate) fn note_worked(&self) -> Result<()> {
        Ok(self.disk.replace(&self.path, b"")?)
    }

    pub(crate) fn note_copied(&self, from: u64) -> Result<()> {
        if !self.is_copied_before(from + 1)? {
            self.disk.replace(&self.path, format!("copied {from}\n").as_bytes())?;
        }
        Ok(())
    }
}

/// For a start without `tieredStoreUrl`. Fails if consumers would skip the messages in the object store.
pub fn check_switched_off(disk: &Arc<dyn Disk>, root: &Path, store: &Store) -> Result<()> {
    let (mark, start) = (MarkerFile::new(disk, root), store.min_physical_offset().0);
    if mark.is_copied_before(start)? {
        return Err(TieredError::Other(format!(
            "tieredStoreUrl is not set, but the messages before physical offset {start} are only in an \
             object store. Set the key again. If nobody needs these messages, delete the file {}",
            mark.path.display()
        )));
    }
    if disk.exists(&mark.path) {
        disk.remove(&mark.path)?;
    }
    mark.forget_final_copy(root)
}

/// The state of the copier. Times are monotonic, unless their comment says otherwise.
#[derive(Default)]
pub(crate) struct UploadStatus {
    pub is_master: bool,
    /// The end of the copy; `None` while a master does not know it.
    pub copied: Option<u64>,
    /// The copy has all records from before this time of the wall clock.
    pub copied_at: Millis,
    /// A restore of the newest moment needs the objects from this physical offset on.
    pub needed_from: u64,
    /// No file after this physical offset may be deleted, because its objects may be lost.
    pub present_until: u64,
    /// The error of the last round, and the time of the first round that failed.
    pub failure: Option<(TieredError, Millis)>,
    /// The last proof has found only other logs in the folder.
    pub is_foreign: bool,
    /// When this broker was first kept from becoming master, because its log is empty.
    pub refused_since: Option<Millis>,
    /// Another master that has written since this broker became master. It is never forgotten, because a
    /// quiet master looks like one that has stopped.
    pub other_writer: Option<String>,
    pub shorter_retention: Option<ShorterRetention>,
}

/// A read that needs the object store. Nothing is fetched until it is awaited or started.
pub struct PendingRead {
    tiered: Arc<TieredStore>,
    pins: PinnedPages,
    /// The lock only makes errors with a pending read `Sync`.
    search: Mutex<BoxFuture<Result<()>>>,
}

impl fmt::Debug for PendingRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pending")
    }
}

impl PendingRead {
    /// Fetches what the read needs. The read then succeeds at once, as long as the result is kept.
    pub async fn wait(self) -> Result<PinnedPages> {
        let search = self.search.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.tiered.in_time(search).await?;
        Ok(self.pins)
    }

    /// Fetches in the background, for a caller that tries again later. Some of these reads keep their pages
    /// until then, because many of them would push each other out of the cache for ever.
    pub fn start(self) {
        let tiered = self.tiered.clone();
        tiered.objects.host.clone().spawn(Box::pin(async move {
            if let (Ok(_pins), Ok(_turn)) = (self.wait().await, tiered.pinned_reads.try_acquire()) {
                tiered.objects.host.sleep(PINNED_READ_MS).await;
            }
        }));
    }
}

/// A broker's messages in the object store. No method waits. A read whose pages are not in memory
/// returns a [`PendingRead`], and the caller repeats the read after that.
pub struct TieredStore {
    pub(crate) options: TieredOptions,
    pub(crate) objects: Arc<ObjectClient>,
    pub(crate) store: Arc<Store>,
    pub(crate) mark: MarkerFile,
    pub(crate) ownership: FolderOwnership,
    pub(crate) claim: ClaimKeeper,
    /// The monotonic time until which a master with `siteMaxBehindMillis` may take changes.
    lease_end: AtomicI64,
    pub(crate) cache: Arc<ObjectCache>,
    pinned_reads: Semaphore,
    read_ahead: Mutex<ReadAhead>,
    /// `None` until the copier has found this log's objects.
    catalog: Mutex<Option<Arc<ObjectCatalog>>>,
    pub(crate) status: Mutex<UploadStatus>,
    /// Results of [`first_message`](Self::first_message). A request for all queues of a topic needs more
    /// pages than the cache holds.
    firsts: Mutex<BTreeMap<SearchKey, Option<(QueueOffset, Millis)>>>,
}

impl TieredStore {
    /// Keeps the store's files until they are copied. The first start tries the object store with a real
    /// object. A later one fails only for another format or a fence, because a broker can serve its disk.
    pub async fn open(
        options: TieredOptions,
        (bucket, host): (Arc<dyn Bucket>, Arc<dyn TieredRuntime>),
        store: Arc<Store>,
        (disk, root): (&Arc<dyn Disk>, &Path),
    ) -> Result<Arc<Self>> {
        store.keep_uncopied(PhysicalOffset(0));
        let objects = Arc::new(ObjectClient::new(bucket, host.clone(), &options.folder, None));
        let mark = MarkerFile::new(disk, root);
        let ownership =
            FolderOwnership::open(&options, objects.clone(), store.clone(), (disk, root))?;
        let claim = ClaimKeeper::open(ClaimFile::new(disk, root, &options.url, &options.folder))?;
        mark.forget_final_copy(root)?;
        let is_own = async {
            let log_end = (!ownership.is_log_empty()).then(|| store.appended().0);
            let is_own = ownership.prove().await?;
            claim.check(&objects, log_end, is_own).await.map(|()| is_own)
        };
        let is_foreign = if disk.exists(&mark.path) {
            match within(&*host, STARTUP_TIMEOUT_MS, is_own).await {
                Some(Err(error @ (TieredError::Format { .. } | TieredError::Fenced(_)))) => {
                    return Err(error);
                }
                is_own => is_own == Some(Ok(false)),
            }
        } else {
            let is_own = is_own.await?;
            objects.probe(&options.writer).await?;
            mark.note_worked()?;
            !is_own
        };
        if is_foreign && ownership.is_log_empty() {
            skua_coverage::warn!(
                "this store is empty, but the object store has a backup. If no other broker of this name \
                 has the log, run `skua backup restore`"
            );
        }
        // The log of a new replica will begin later, and it must not take the rest for expired.
        if store.min_physical_offset().0 == 0 {
            mark.note_copied(0)?;
        }
        let status = Mutex::new(UploadStatus {
            copied_at: host.now(),
            is_foreign,
            ..UploadStatus::default()
        });
        let cache = Arc::new(ObjectCache::new(objects.clone(), options.sizes.cache));
        Ok(Arc::new(Self {
            options,
            objects,
            store,
            mark,
            ownership,
            claim,
            lease_end: i64::MIN.into(),
            cache,
            pinned_reads: Semaphore::new(PINNED_READS_MAX),
            read_ahead: Mutex::default(),
            catalog: Mutex::default(),
            firsts: Mutex::default(),
            status,
        }))
    }

    /// Returns when a restore has replaced this broker, or its epoch is sealed. It must stop then.
    pub async fn fenced(&self) {
        self.claim.fenced().await;
    }

    /// The epoch of the folder to which this store belongs. Each restore begins one.
    pub fn epoch(&self) -> u16 {
        self.claim.claim().epoch
    }

    /// Fails if a master must refuse changes. The error has `siteMaxBehindMillis`.
    pub fn check_lease(&self) -> std::result::Result<(), i64> {
        let has_ended =
            |_: &i64| self.objects.host.monotonic().0 >= self.lease_end.load(Ordering::Relaxed);
        self.options.behind_ms_max.filter(has_ended).map_or(Ok(()), Err)
    }

    /// `listed_at` is the monotonic time before the last listing of the claims.
    pub(crate) fn renew_lease(&self, listed_at: Millis) {
        let Some(lease_ms) = self.options.behind_ms_max else { return };
        if !self.claim.is_established(self.objects.host.monotonic().plus(-lease_ms)) {
            return;
        }
        let behind_ms = self.state().behind_millis.unwrap_or(0) as i64;
        let since = listed_at.min(self.objects.host.monotonic().plus(-behind_ms));
        self.lease_end.store(since.plus(lease_ms).0, Ordering::Relaxed);
    }

    /// For a broker that starts as master. Fails if its folder has only other logs.
    pub fn check_folder(&self) -> Result<()> {
        if lock(&self.status).is_foreign {
            return Err(self.ownership.refusal());
        }
        self.check_promotion()
    }

    /// Fails if the log is empty and the folder may have a backup. As master, this broker would give the
    /// offsets of the messages there to new ones. Does not call the object store.
    pub fn check_promotion(&self) -> Result<()> {
        let mut status = lock(&self.status);
        let Some(refusal) = self.refusal_of_promotion(&status) else { return Ok(()) };
        status.refused_since.get_or_insert(self.objects.host.monotonic());
        Err(refusal)
    }

    fn refusal_of_promotion(&self, status: &UploadStatus) -> Option<TieredError> {
        let unknown =
            || TieredError::Failed("say whether it has a backup of this empty store".into());
        (!self.ownership.is_proven() && self.ownership.is_log_empty())
            .then(|| if status.is_foreign { self.ownership.refusal() } else { unknown() })
    }

    /// The catalog, if it has all messages that the local log lacks.
    pub(crate) fn catalog(&self) -> Option<Arc<ObjectCatalog>> {
        let catalog = lock(&self.catalog).clone();
        catalog.filter(|it| self.store.min_physical_offset().0 <= it.valid_until)
    }

    pub(crate) fn set_catalog(&self, catalog: Option<ObjectCatalog>) {
        *lock(&self.catalog) = catalog.map(Arc::new);
        self.allow_deletions();
    }

    /// Lets the store delete the files whose copies are not known to be lost. The file with the end of the
    /// last index stays, because a broker finds its objects by comparing that index with its log.
    pub(crate) fn allow_deletions(&self) {
        let (catalog, log_start) =
            (self.catalog().unwrap_or_default(), self.store.min_physical_offset().0);
        // A loss is still reported while the disk has its records, because they can be copied again.
        let expired = catalog.indexes.expired().map(|start| 0..start.to.offset);
        let gone = expired.into_iter().chain(catalog.indexes.lost().iter().cloned());
        self.objects.set_dispensable(gone.map(|it| it.start..it.end.min(log_start)).collect());
        // Nobody knows the indexes before one that cannot be read.
        let end = catalog.indexes.end().filter(|_| catalog.fault.is_none());
        let end = end.map_or(0, |end| end.offset - 1);
        let end = end.min(lock(&self.status).present_until);
        let damaged = self.objects.damaged().into_keys().filter(|it| it.to.offset > log_start);
        let until = damaged.map(|name| name.from.offset).fold(end, u64::min);
        self.store.keep_uncopied(PhysicalOffset(until));
    }

    /// The time after which old messages are hidden, unless their topic has its own.
    pub fn keep_ms(&self) -> Option<i64> {
        self.options.keep_ms
    }

    /// Fails unless this broker knows that the object store has its log up to the physical offset `end`.
    pub fn check_copied(&self, end: u64) -> Result<()> {
        let status = lock(&self.status);
        let lacks = match status.copied {
            _ if end == 0 || !self.claim.may_write() => return Ok(()),
            Some(copied) if copied >= end => return Ok(()),
            Some(copied) => format!("lacks the last {} bytes", end - copied),
            None => "may lack the end".to_owned(),
        };
        let cause = status.failure.as_ref().map(|(error, _)| error.to_string());
        let cause =
            cause.unwrap_or_else(|| "the object store has not taken them in time".to_owned());
        Err(TieredError::Other(format!("the backup {lacks} of the commit log: {cause}")))
    }

    /// For a master that has stopped. Notes if the object store has its whole log. Waits for the disk.
    pub fn note_final_copy(&self) -> Result<()> {
        let end = self.store.appended().0;
        if lock(&self.status).copied == Some(end) && self.claim.may_write() {
            let path = self.mark.path.with_file_name(FINAL_COPY_FILE);
            self.mark.disk.replace(&path, format!("{end}\n").as_bytes())?;
        }
        Ok(())
    }

    /// Records how long this master wants objects to stay.
    pub(crate) async fn agree_on_retention(
        &self,
        source: &Arc<dyn UploadSource>,
    ) -> Result<retention::AgreedRetention> {
        let (source, TieredOptions { keep_ms, writer, .. }) = (source.clone(), &self.options);
        let wanted_ms = match *keep_ms {
            Some(keep_ms) => {
                let longest = move || Ok(source.longest_reserve_ms().max(keep_ms));
                blocking(&*self.objects.host, longest).await?
            }
            None => retention::UNLIMITED_RETENTION_MS,
        };
        let has_indexes = self.catalog().is_none_or(|it| it.indexes.last().is_some());
        retention::agree(&self.objects, writer, wanted_ms, has_indexes).await
    }

    pub fn state(&self) -> TieredState {
        let (host, catalog) = (&self.objects.host, self.catalog());
        let chain = catalog.as_ref().map(|it| &it.indexes);
        let stored = chain.and_then(|it| Some(it.end()?.offset - it.start()?.offset));
        let damaged = self.objects.damaged().into_values();
        let (start, end) = (self.store.min_physical_offset().0, self.store.dispatched().0);
        let (requests, status) = (self.objects.requests(), lock(&self.status));
        let behind = end.saturating_sub(status.copied.unwrap_or(start));
        let age = if behind == 0 { 0 } else { host.now().since(status.copied_at).max(0) };
        let refused =
            status.refused_since.and_then(|at| Some((self.refusal_of_promotion(&status)?, at)));
        let failure = refused.as_ref().or(status.failure.as_ref());
        let failing = failure.map(|(_, since)| host.monotonic().since(*since));
        TieredState {
            behind_millis: status.is_master.then_some(age as u64),
            behind_bytes: status.is_master.then_some(behind),
            copy_millis: self.options.copy_ms as u64,
            damaged: damaged.map(|error| error.to_string()).collect(),
            error: failure.map(|(error, _)| error.to_string()),
            failing_millis: failing.unwrap_or(0) as u64,
            other_writer: status.other_writer.clone(),
            shorter_retention: status.shorter_retention.filter(|_| status.is_master),
            stored_bytes: stored.unwrap_or(0),
            requests,
        }
    }

    async fn in_time<T>(&self, search: impl Future<Output = Result<T>>) -> Result<T> {
        within(&*self.objects.host, READ_TIMEOUT_MS, search).await.unwrap_or_else(|| {
            let failure = lock(&self.status).failure.clone();
            let late = || TieredError::Failed(format!("answer a read within {READ_TIMEOUT_MS} ms"));
            Err(failure.map_or_else(late, |(error, _)| error))
        })
    }

    async fn lookup(&self, pins: PinnedPages) -> Result<MessageLookup> {
        loop {
            if let Some(catalog) = self.catalog() {
                let reader = ObjectReader { cache: self.cache.clone(), pins };
                return catalog.fault.clone().map_or(Ok(MessageLookup { reader, catalog }), Err);
            }
            yield_once().await;
            self.objects.host.sleep(CATALOG_POLL_INTERVAL_MS).await;
        }
    }

    /// Runs a search as far as the cache takes it.
    fn attempt<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        self: &Arc<Self>,
        search: impl FnOnce(MessageLookup) -> F + Send + 'static,
    ) -> std::result::Result<T, PendingRead> {
        let (tiered, pins) = (self.clone(), PinnedPages::default());
        let own = pins.clone();
        let mut search = Box::pin(async move { search(tiered.lookup(own).await?).await });
        let rest: BoxFuture<Result<()>> = match search.as_mut().now_or_never() {
            Some(Ok(found)) => return Ok(found),
            Some(Err(error)) => Box::pin(ready(Err(error))),
            None => Box::pin(search.map(|found| found.map(drop))),
        };
        Err(PendingRead { tiered: self.clone(), pins, search: Mutex::new(rest) })
    }

    /// A queue; `None` if the object store has no message of it. This is pending only shortly after a
    /// start, or while the object store has not answered since.
    pub fn queue(
        self: &Arc<Self>,
        topic: &str,
        queue: QueueId,
    ) -> std::result::Result<Option<TieredQueue>, PendingRead> {
        let catalog = match self.catalog().filter(|it| it.fault.is_none()) {
            Some(catalog) => catalog,
            None => self.attempt(|lookup| ready(Ok(lookup.catalog)))?,
        };
        Ok(catalog.queue(topic, queue).filter(|it| !it.offsets().is_empty()).cloned())
    }

    /// Some records of a queue, from the one with this queue offset on. Also starts to fetch the queue's
    /// next pages, because a consumer will want them soon.
    pub fn messages(
        self: &Arc<Self>,
        queue: &TieredQueue,
        QueueOffset(from): QueueOffset,
    ) -> std::result::Result<Vec<Message>, PendingRead> {
        let own = queue.clone();
        let found = self.attempt(move |lookup| async move {
            let mut found = lookup.find(&own, SeekTarget::at(from)).await?;
            lookup.follow_links(&mut found.messages).await?;
            Ok(found)
        });
        let (host, sizes) = (&self.objects.host, self.options.sizes);
        let read = (from, found.as_ref().ok().map(|it| it.page_end));
        let window = lock(&self.read_ahead).on_read(queue, read, sizes, host.monotonic());
        if let (Some(window), Some(catalog)) = (window, self.catalog()) {
            let (lookup, queue) =
                (MessageLookup { reader: self.cache.reader(), catalog }, queue.clone());
            // The read that needs a page reports its error.
            let prefetch =
                async move { drop(lookup.prefetch(&queue, from, (window, sizes.page / 4)).await) };
            host.spawn(Box::pin(prefetch));
        }
        Ok(found?.messages)
    }

    /// The queue offset and the store time of the first record from `from` on that was stored at `time`
    /// or later.
    pub fn first_message(
        self: &Arc<Self>,
        queue: &TieredQueue,
        QueueOffset(offset): QueueOffset,
        time: Millis,
        missing_start: MissingStart,
    ) -> std::result::Result<Option<(QueueOffset, Millis)>, PendingRead> {
        let (queue, tiered) = (queue.clone(), self.clone());
        let offset = offset.max(queue.offsets().start);
        let period = (missing_start == MissingStart::Skip)
            .then(|| self.objects.host.monotonic().0 / SKIPPING_SEARCH_MS);
        let mut key = (queue.state.start, queue.queue, queue.topic.clone(), offset, time, None);
        for period in [period, None] {
            key.5 = period;
            if let Some(first) = lock(&self.firsts).get(&key) {
                return Ok(*first);
            }
        }
        self.attempt(move |lookup| async move {
            let target = SeekTarget { offset, time };
            let found = match lookup.find(&queue, target).await {
                Err(TieredError::Missing(_)) if period.is_some() => {
                    key.5 = period;
                    lookup.find_after_missing_start(&queue, target).await?
                }
                found => found?,
            };
            let first = found.messages.first().map(|first| (first.queue_offset, first.store_time));
            let mut firsts = lock(&tiered.firsts);
            if firsts.len() >= CACHED_SEARCHES_MAX {
                firsts.clear();
            }
            // Later indexes can have a message that this search has not found.
            if first.is_some() || key.5.is_some() {
                firsts.insert(key, first);
            }
            Ok(first)
        })
    }

    /// The record that the broker has stored at this offset, unless its topic was deleted since.
    pub fn record_at(
        self: &Arc<Self>,
        PhysicalOffset(position): PhysicalOffset,
    ) -> std::result::Result<Option<Bytes>, PendingRead> {
        self.attempt(move |lookup| async move { lookup.record_at(position).await })
    }

    /// Whether [`find_by_key`](Self::find_by_key) could find anything.
    pub fn may_have(&self, query: &KeyQuery<'_>, PhysicalOffset(before): PhysicalOffset) -> bool {
        let last =
            async { self.lookup(PinnedPages::default()).await?.index_before(before, query).await };
        before > 0 && last.now_or_never() != Some(Ok(None))
    }

    /// The newest matching records before a physical offset, oldest first.
    pub async fn find_by_key(
        &self,
        query: KeyQuery<'_>,
        before: PhysicalOffset,
    ) -> Result<Vec<Bytes>> {
        let search =
            async { self.lookup(PinnedPages::default()).await?.find_by_key(query, before.0).await };
        Ok(self.in_time(search).await?.into_values().collect())
    }
}
