//! The heads and pages that readers have fetched. Readers of the same page share one call.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, Shared, WeakShared};
use skua_protocol::Millis;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use tokio::sync::Semaphore;

use crate::error::{Result, TieredError};
use crate::name::{ObjectKind, ObjectName};
use crate::object::{ObjectHeader, PageKind, PageLocation, slots};
use crate::objects::ObjectClient;

/// The most calls of readers at a time, and the most that wait for their turn.
const CONCURRENT_FETCHES_MAX: usize = 64;
const QUEUED_FETCHES_MAX: usize = 1024;
/// No prefetch starts while this many calls are open, because prefetches would delay the readers.
const PREFETCHES_MAX: usize = 2 * CONCURRENT_FETCHES_MAX;
/// So many bytes come with the head of an index, because they have all rows of a small broker.
const ROWS_WITH_HEAD_BYTES: u64 = 32 << 10;
/// A missing or damaged object is not fetched again for this long.
const FAULT_CACHE_MS: i64 = 1000;
/// The memory that an entry needs beside its content.
const ENTRY_OVERHEAD_BYTES: usize = 400;

enum CacheEntry {
    Head(Arc<ObjectHeader>),
    Page(Bytes),
    /// The object was missing or damaged at this monotonic time. A search that goes around such an object
    /// can only end if the cache has that fact.
    Fault(TieredError, Millis),
}

impl CacheEntry {
    fn memory(&self) -> usize {
        ENTRY_OVERHEAD_BYTES
            + match self {
                Self::Head(head) => {
                    let names = size_of_val(&head.segments[..]) + size_of_val(&head.links[..]);
                    size_of_val(&head.pages[..]) + names
                }
                Self::Page(bytes) => bytes.len(),
                Self::Fault(..) => 0,
            }
    }
}

/// An object, and one of its pages or its head.
type CacheKey = (ObjectName, Option<PageLocation>);
type Fetch = BoxFuture<Result<Arc<CacheEntry>>>;

pub(crate) struct ObjectCache {
    pub objects: Arc<ObjectClient>,
    len_max: usize,
    calls: Semaphore,
    state: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    /// Each entry with the number of its last use.
    entries: BTreeMap<CacheKey, (Arc<CacheEntry>, u64)>,
    by_use: BTreeMap<u64, CacheKey>,
    uses: u64,
    len: usize,
    /// Weak, because the calls refer to the cache.
    fetches: BTreeMap<CacheKey, WeakShared<Fetch>>,
}

impl CacheState {
    fn get(&mut self, key: CacheKey) -> Option<Arc<CacheEntry>> {
        let (cached, used) = self.entries.get_mut(&key)?;
        self.by_use.remove(used);
        self.uses += 1;
        *used = self.uses;
        self.by_use.insert(self.uses, key);
        Some(cached.clone())
    }

    fn remove(&mut self, key: CacheKey) {
        if let Some((cached, used)) = self.entries.remove(&key) {
            self.len -= cached.memory();
            self.by_use.remove(&used);
        }
    }

    /// Removes the least recently used entries, but none that a reader holds. Otherwise a reader could
    /// lose its page again before it has used it.
    fn insert(&mut self, key: CacheKey, cached: Arc<CacheEntry>, len_max: usize) {
        self.remove(key);
        self.len += cached.memory();
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        self.entries.insert(key, (cached, self.uses));
        let mut from = 0;
        while self.len > len_max
            && let Some((&used, &key)) = self.by_use.range(from..).next()
        {
            from = used + 1;
            if Arc::strong_count(&self.entries[&key].0) == 1 {
                self.remove(key);
            }
        }
    }
}

impl ObjectCache {
    pub(crate) fn new(objects: Arc<ObjectClient>, len_max: usize) -> Self {
        Self {
            objects,
            len_max,
            calls: Semaphore::new(CONCURRENT_FETCHES_MAX),
            state: Mutex::default(),
        }
    }

    pub(crate) fn reader(self: &Arc<Self>) -> ObjectReader {
        ObjectReader { cache: self.clone(), pins: PinnedPages::default() }
    }

    /// A fault counts only while a reader holds it, or for a moment.
    fn cached(&self, state: &mut CacheState, key: CacheKey) -> Option<Arc<CacheEntry>> {
        let cached = state.get(key)?;
        let CacheEntry::Fault(_, time) = *cached else { return Some(cached) };
        let is_fresh = self.objects.host.monotonic().since(time) < FAULT_CACHE_MS;
        // One reference is this one, and one is the cache's.
        (Arc::strong_count(&cached) > 2 || is_fresh && self.objects.is_damaged(key.0))
            .then_some(cached)
    }

    /// The first poll only looks into the cache.
    async fn get(self: &Arc<Self>, key: CacheKey) -> Result<Arc<CacheEntry>> {
        let cached = self.cached(&mut lock(&self.state), key);
        if let Some(cached) = cached {
            return Ok(cached);
        }
        yield_once().await;
        match self.start(key, QUEUED_FETCHES_MAX) {
            Some(Either::Left(cached)) => Ok(cached),
            Some(Either::Right(fetch)) => fetch.await,
            None => Err(TieredError::Other(format!(
                "{QUEUED_FETCHES_MAX} reads already wait for the object store"
            ))),
        }
    }

    /// Returns an entry or its call. Returns `None` instead of starting more than `fetches_max` calls.
    fn start(
        self: &Arc<Self>,
        key: CacheKey,
        fetches_max: usize,
    ) -> Option<Either<Arc<CacheEntry>, Shared<Fetch>>> {
        let mut state = lock(&self.state);
        if let Some(cached) = self.cached(&mut state, key) {
            return Some(Either::Left(cached));
        }
        if let Some(running) = state.fetches.get(&key).and_then(WeakShared::upgrade) {
            return Some(Either::Right(running));
        }
        if state.fetches.len() >= fetches_max {
            return None;
        }
        let fetch = self.clone().fetch(key).boxed().shared();
        state.fetches.extend(fetch.downgrade().map(|weak| (key, weak)));
        drop(state);
        // The call goes on if its reader gives up, so the reader's next attempt can succeed.
        self.objects.host.spawn(Box::pin(fetch.clone().map(drop)));
        Some(Either::Right(fetch))
    }

    async fn fetch(self: Arc<Self>, key: CacheKey) -> Result<Arc<CacheEntry>> {
        let _turn = self.calls.acquire().await;
        let fetched = match key {
            (name, None) => self.fetch_head(name).await,
            (name, Some(page)) => {
                self.objects.pages(name, &[page]).await.map(|mut it| CacheEntry::Page(it.remove(0)))
            }
        };
        let fetched = match fetched {
            Err(error) if error.is_of_object() => {
                Ok(CacheEntry::Fault(error, self.objects.host.monotonic()))
            }
            fetched => fetched,
        };
        let (fetched, mut state) = (fetched.map(Arc::new), lock(&self.state));
        state.fetches.remove(&key);
        if let Ok(cached) = &fetched {
            state.insert(key, cached.clone(), self.len_max);
        }
        fetched
    }

    async fn fetch_head(&self, name: ObjectName) -> Result<CacheEntry> {
        let more = if name.kind == ObjectKind::Index { ROWS_WITH_HEAD_BYTES } else { 0 };
        let (head, bytes) = self.objects.head_and_more(name, more).await?;
        for page in head.pages[head.pages_of(PageKind::Queues)].iter().map(|it| it.location) {
            let Some(rows) = page.content(name, 0, &bytes) else { break };
            // A copy, because a part would keep all fetched bytes in memory.
            let rows = Arc::new(CacheEntry::Page(Bytes::copy_from_slice(&rows)));
            let mut state = lock(&self.state);
            if !state.entries.contains_key(&(name, Some(page))) {
                state.insert((name, Some(page)), rows, self.len_max);
            }
        }
        Ok(CacheEntry::Head(Arc::new(head)))
    }
}

/// Keeps pages in the cache until it is dropped.
#[derive(Clone, Default)]
pub struct PinnedPages(Arc<Mutex<Vec<Arc<CacheEntry>>>>);

/// Reads through the cache, and keeps there what it has read.
#[derive(Clone)]
pub(crate) struct ObjectReader {
    pub cache: Arc<ObjectCache>,
    pub pins: PinnedPages,
}

impl ObjectReader {
    pub(crate) fn damaged(&self, name: ObjectName) -> TieredError {
        self.cache.objects.note_damaged(name)
    }

    async fn get(&self, key: CacheKey) -> Result<Arc<CacheEntry>> {
        let cached = self.cache.get(key).await?;
        lock(&self.pins.0).push(cached.clone());
        match &*cached {
            CacheEntry::Fault(error, _) => Err(error.clone()),
            _ => Ok(cached),
        }
    }

    pub(crate) async fn head(&self, name: ObjectName) -> Result<Arc<ObjectHeader>> {
        match &*self.get((name, None)).await? {
            CacheEntry::Head(head) => Ok(head.clone()),
            _ => Err(self.damaged(name)),
        }
    }

    pub(crate) async fn page(&self, name: ObjectName, page: PageLocation) -> Result<Bytes> {
        match &*self.get((name, Some(page))).await? {
            CacheEntry::Page(bytes) => Ok(bytes.clone()),
            _ => Err(self.damaged(name)),
        }
    }

    /// The page with this number. The object is damaged if it has none.
    pub(crate) async fn nth_page(
        &self,
        name: ObjectName,
        head: &ObjectHeader,
        number: Option<usize>,
    ) -> Result<Bytes> {
        let page = number.and_then(|it| head.pages.get(it)).ok_or_else(|| self.damaged(name))?;
        self.page(name, page.location).await
    }

    /// The numbers in the slots of an object that have this key, ascending.
    pub(crate) async fn numbers(
        &self,
        name: ObjectName,
        kind: PageKind,
        key: u32,
    ) -> Result<Vec<usize>> {
        let (head, mut numbers) = (self.head(name).await?, Vec::new());
        for number in head.pages_from(kind, |last| last.position < u64::from(key)) {
            let page = self.nth_page(name, &head, Some(number)).await?;
            numbers
                .extend(slots(&page, key).take_while(|it| it.0 == key).map(|it| usize::from(it.1)));
            if head.pages[number].last.position > u64::from(key) {
                break;
            }
        }
        Ok(numbers)
    }

    /// The segments of an index that have the hash of a key, newest first.
    pub(crate) async fn segments_with(
        self,
        index: ObjectName,
        hash: u32,
    ) -> Result<Vec<ObjectName>> {
        let numbers = self.numbers(index, PageKind::Keys, hash).await?;
        let head = self.head(index).await?;
        Ok(numbers.into_iter().rev().filter_map(|it| head.segments.get(it).copied()).collect())
    }

    pub(crate) fn has_head(&self, name: ObjectName) -> bool {
        self.cache.cached(&mut lock(&self.cache.state), (name, None)).is_some()
    }

    /// Starts to fetch a page or a head that a reader will want soon.
    pub(crate) fn prefetch(&self, name: ObjectName, page: Option<PageLocation>) {
        self.cache.start((name, page), PREFETCHES_MAX);
    }
}

/// Is ready at its second poll.
pub(crate) async fn yield_once() {
    let mut is_first = true;
    poll_fn(move |context| {
        if std::mem::take(&mut is_first) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    })
    .await;
}
