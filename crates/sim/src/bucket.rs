//! Object stores in memory, which fail in the ways of real ones.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use send_wrapper::SendWrapper;
use skua_protocol::Millis;
use skua_protocol::service::BoxFuture;
use skua_tiered::{Bucket, BucketError, ListedObject, ListedPage, ObjectSizes};
use tokio::sync::oneshot;

use crate::world::{OPERATOR_TASK_OWNER, SimExecutor};

/// The longest delay of a call that is late.
const CALL_DELAY_MS_MAX: i64 = 30_000;
const SLOW_LINK_BYTES_PER_MS: usize = 8;
const ARCHIVE_AFTER_MS: i64 = 3_600_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BucketHealth {
    #[default]
    Good,
    /// Each call fails at once.
    Down,
    /// No call is answered.
    Silent,
    /// The credentials are wrong.
    Refuses,
    /// A call may fail, hang, lose its answer, or take effect long after its caller has given up.
    Flaky,
    /// The link to the bucket carries only a few kilobytes per second.
    Slow,
    /// The credentials allow only gets and listings.
    ReadOnly,
    /// Objects that are older than an hour cannot be read.
    Archived,
}

/// All object stores of a run, by their URLs.
#[derive(Default)]
pub struct ObjectStores {
    by_url: RefCell<BTreeMap<String, Rc<ObjectStore>>>,
    /// The sizes of all brokers. Without them, each start draws its own.
    pub sizes: Cell<Option<ObjectSizes>>,
}

impl ObjectStores {
    pub fn at(&self, url: &str) -> Rc<ObjectStore> {
        self.by_url.borrow_mut().entry(url.to_owned()).or_default().clone()
    }

    pub(crate) fn heal(&self) {
        self.by_url.borrow().values().for_each(|store| store.health.set(BucketHealth::Good));
    }

    /// Small sizes, so that a short history has many borders.
    pub(crate) fn sizes_of_start(&self, world: &SimExecutor) -> ObjectSizes {
        self.sizes.get().unwrap_or_else(|| ObjectSizes {
            segment: world.pick(&[20_000, 50_000, 1 << 20]),
            page: world.pick(&[512, 4096]),
            compressed_from: world.pick(&[256, usize::MAX]),
            cache: world.pick(&[200_000, 4 << 20]),
            tails: world.pick(&[2, 5, 64]),
            segments: world.pick(&[3, 256]),
        })
    }
}

#[derive(Default)]
pub struct ObjectStore {
    /// The content of each path, and when it was stored.
    pub objects: RefCell<BTreeMap<String, (Bytes, Millis)>>,
    pub health: Cell<BucketHealth>,
    /// Milliseconds by which its clock is ahead.
    pub clock_error_ms: Cell<i64>,
    /// More milliseconds that each call takes.
    pub latency_ms: Cell<i64>,
    /// The calls so far, the objects in their listings, and the bytes of their gets.
    pub calls: Cell<usize>,
    pub listed: Cell<usize>,
    pub downloaded: Cell<usize>,
    /// The health from this number of calls on.
    pub fails_at: Cell<Option<(usize, BucketHealth)>>,
    /// The hosts that have deleted a segment or an index.
    pub(crate) deleters: RefCell<BTreeSet<IpAddr>>,
    /// The hosts whose calls fail at once.
    pub(crate) cut_off: RefCell<BTreeSet<IpAddr>>,
}

impl ObjectStore {
    fn check_writable(&self) -> Result<(), BucketError> {
        let is_read_only = self.health.get() == BucketHealth::ReadOnly;
        if is_read_only { Err(BucketError::Refused("AccessDenied".to_owned())) } else { Ok(()) }
    }

    /// The paths that end with this text, ascending.
    pub fn paths(&self, end: &str) -> Vec<String> {
        self.objects.borrow().keys().filter(|path| path.ends_with(end)).cloned().collect()
    }
}

pub(crate) struct SimBucket(pub SendWrapper<(SimExecutor, Rc<ObjectStore>, IpAddr)>);

type BucketFuture<T> = BoxFuture<Result<T, BucketError>>;

impl SimBucket {
    /// A call takes effect even if its process has ended meanwhile.
    fn call<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&ObjectStore, Millis) -> Result<T, BucketError> + 'static,
    ) -> BucketFuture<T> {
        let ((world, store, host), (answer, answered)) = ((*self.0).clone(), oneshot::channel());
        let failed = || Err(BucketError::Failed("connection reset".to_owned()));
        let own = world.clone();
        world.spawn(OPERATOR_TASK_OWNER, async move {
            store.calls.update(|calls| calls + 1);
            if let Some((_, health)) = store.fails_at.get().filter(|it| it.0 == store.calls.get()) {
                store.health.set(health);
            }
            let is_cut_off = store.cut_off.borrow().contains(&host);
            let health = if is_cut_off { BucketHealth::Down } else { store.health.get() };
            let is_flaky = |chances| health == BucketHealth::Flaky && own.one_in(chances);
            let delay = |is_late| {
                own.sleep(if is_late {
                    own.paced(own.between(0, CALL_DELAY_MS_MAX))
                } else {
                    own.between(0, 9)
                })
            };
            delay(is_flaky(10)).await;
            if store.latency_ms.get() > 0 {
                own.sleep(store.latency_ms.get()).await;
            }
            let result = match health {
                BucketHealth::Refuses => {
                    Err(BucketError::Refused("SignatureDoesNotMatch".to_owned()))
                }
                _ if health == BucketHealth::Silent || is_flaky(30) => return,
                _ if health == BucketHealth::Down || is_flaky(8) => failed(),
                _ => effect(&store, own.now().plus(store.clock_error_ms.get())),
            };
            delay(is_flaky(10)).await;
            let _ = answer.send(if is_flaky(8) { failed() } else { result });
        });
        Box::pin(async {
            match answered.await {
                Ok(result) => result,
                Err(_) => std::future::pending().await,
            }
        })
    }
}

impl Bucket for SimBucket {
    fn put(&self, path: &str, content: Vec<Bytes>) -> BucketFuture<()> {
        let (path, content) = (path.to_owned(), Bytes::from(content.concat()));
        let (bucket, is_slow) = (Self(self.0.clone()), self.0.1.health.get() == BucketHealth::Slow);
        let transfer_ms = (content.len() / SLOW_LINK_BYTES_PER_MS) as i64;
        let store = move |store: &ObjectStore, now| {
            store.check_writable()?;
            store.objects.borrow_mut().insert(path, (content, now));
            Ok(())
        };
        if !is_slow {
            return self.call(store);
        }
        Box::pin(SendWrapper::new(async move {
            bucket.0.0.sleep(transfer_ms).await;
            bucket.call(store).await
        }))
    }

    fn get(&self, path: &str, range: Range<u64>, mut room: BytesMut) -> BucketFuture<Bytes> {
        let path = path.to_owned();
        self.call(move |store, now| {
            let found = store.objects.borrow().get(&path).cloned();
            let (content, stored) = found.ok_or(BucketError::NotFound(path))?;
            if store.health.get() == BucketHealth::Archived && now.since(stored) > ARCHIVE_AFTER_MS
            {
                return Err(BucketError::Archived);
            }
            let within = |at: u64| content.len().min(at as usize);
            room.extend_from_slice(&content[within(range.start)..within(range.end)]);
            store.downloaded.update(|bytes| bytes + room.len());
            Ok(room.freeze())
        })
    }

    fn list(&self, folder: &str, names: Range<String>) -> BucketFuture<ListedPage> {
        // A server may answer with fewer objects than it is asked for.
        let (folder, page_len) = (format!("{folder}/"), self.0.0.pick(&[5, 1000, 1000]));
        self.call(move |store, _| {
            let objects = store.objects.borrow();
            let range =
                objects.range(format!("{folder}{}", names.start)..format!("{folder}{}", names.end));
            let mut listed = range.map(|(path, (content, modified))| ListedObject {
                name: path[folder.len()..].to_owned(),
                len: content.len() as u64,
                modified: *modified,
            });
            let objects: Vec<_> = listed.by_ref().take(page_len).collect();
            store.listed.update(|count| count + objects.len());
            Ok(ListedPage { objects, has_more: listed.next().is_some() })
        })
    }

    fn delete(&self, path: &str) -> BucketFuture<()> {
        let (path, host) = (path.to_owned(), self.0.2);
        self.call(move |store, _| {
            store.check_writable()?;
            if path.ends_with(".segment") || path.ends_with(".index") {
                store.deleters.borrow_mut().insert(host);
            }
            store.objects.borrow_mut().remove(&path);
            Ok(())
        })
    }
}
