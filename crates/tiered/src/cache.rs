//! The heads and pages that readers have fetched. Readers of the same page share one call.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::WeakShared;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use tokio::sync::Semaphore;

use crate::error::{Result, TieredError};
use crate::name::ObjectName;
use crate::object::{ObjectHeader, ObjectPage};
use crate::objects::ObjectClient;

/// The most calls of readers at a time, and the most that wait for their turn.
const CONCURRENT_FETCHES_MAX: usize = 16;
const QUEUED_FETCHES_MAX: usize = 1024;
/// The memory that an entry needs beside its content.
const ENTRY_OVERHEAD_BYTES: usize = 400;

pub(crate) enum CacheEntry {
    Head(Arc<ObjectHeader>),
    Page(Bytes),
}

impl CacheEntry {
    fn memory(&self) -> usize {
        ENTRY_OVERHEAD_BYTES
            + match self {
                Self::Head(head) => size_of_val(&head.pages[..]) + size_of_val(&head.segments[..]),
                Self::Page(bytes) => bytes.len(),
            }
    }
}

/// An object, and the position of a page in it. The head is at 0.
type CacheKey = (ObjectName, u64);
/// Weak, because the call refers to the cache.
type PendingFetch = WeakShared<BoxFuture<Result<Arc<CacheEntry>>>>;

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
    fetches: BTreeMap<CacheKey, PendingFetch>,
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

    /// Removes the least recently used entries, but none that a reader holds. Otherwise a reader could
    /// lose its page again before it has used it.
    fn insert(&mut self, key: CacheKey, cached: Arc<CacheEntry>, len_max: usize) {
        self.len += cached.memory();
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        let old = self.entries.insert(key, (cached, self.uses));
        assert!(old.is_none(), "only one call fetches a page");
        let mut from = 0;
        while self.len > len_max
            && let Some((&used, &key)) = self.by_use.range(from..).next()
        {
            from = used + 1;
            let cached = &self.entries[&key].0;
            if Arc::strong_count(cached) == 1 {
                self.len -= cached.memory();
                self.entries.remove(&key);
                self.by_use.remove(&used);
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

    /// A page of an object, or its head. The first poll only looks into the cache.
    pub(crate) async fn get(
        self: &Arc<Self>,
        name: ObjectName,
        page: Option<&ObjectPage>,
    ) -> Result<Arc<CacheEntry>> {
        let key = (name, page.map_or(0, |page| page.range_in(name).start));
        let cached = lock(&self.state).get(key);
        if let Some(cached) = cached {
            return Ok(cached);
        }
        yield_once().await;
        let (fetch, is_new) = {
            let mut state = lock(&self.state);
            if let Some(cached) = state.get(key) {
                return Ok(cached);
            }
            let running = state.fetches.get(&key).and_then(PendingFetch::upgrade);
            let is_new = running.is_none();
            if is_new && state.fetches.len() >= QUEUED_FETCHES_MAX {
                let text = format!("{QUEUED_FETCHES_MAX} reads already wait for the object store");
                return Err(TieredError::Other(text));
            }
            let fetch =
                running.unwrap_or_else(|| self.clone().fetch(key, page.cloned()).boxed().shared());
            state.fetches.extend(fetch.downgrade().map(|weak| (key, weak)));
            (fetch, is_new)
        };
        if is_new {
            // The call goes on if its reader gives up, so the reader's next attempt can succeed.
            self.objects.host.spawn(Box::pin(fetch.clone().map(drop)));
        }
        fetch.await
    }

    async fn fetch(
        self: Arc<Self>,
        key: CacheKey,
        page: Option<ObjectPage>,
    ) -> Result<Arc<CacheEntry>> {
        let _turn = self.calls.acquire().await;
        let fetched = match page {
            None => self.objects.head(key.0).await.map(|head| CacheEntry::Head(Arc::new(head))),
            Some(page) => self
                .objects
                .pages(key.0, &[page])
                .await
                .map(|mut it| CacheEntry::Page(it.remove(0))),
        };
        let (fetched, mut state) = (fetched.map(Arc::new), lock(&self.state));
        state.fetches.remove(&key);
        if let Ok(cached) = &fetched {
            state.insert(key, cached.clone(), self.len_max);
        }
        fetched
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
