//! A backup in memory whose objects are edited, and then read, verified and restored.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn, ready};
use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, QueueId, QueueOffset};
use skua_store::disk::SimDisk;
use skua_store::{Disk, KeyKind, KeyQuery, Store};
use skua_tiered::{
    Backup, Bucket, BucketError, ListedObject, ListedPage, MissingStart, ObjectSizes, PendingRead,
    RestoreTarget, TieredError, TieredOptions, TieredRuntime, TieredStore, ToolOptions,
    UploadSource, UploadWorker,
};

use super::{START, edit, record, store_options};

const FOLDER: &str = "cluster/broker";

type Objects = BTreeMap<String, Vec<u8>>;
type Answer<T> = BoxFuture<Result<T, BucketError>>;

/// The bucket, the clock and the tasks. All run on one thread, so that an input repeats its run.
#[derive(Default)]
struct World {
    objects: Mutex<Objects>,
    elapsed_ms: Arc<Mutex<i64>>,
    tasks: Mutex<Vec<BoxFuture<()>>>,
}

impl World {
    fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        let (mut work, mut context) = (pin!(work), Context::from_waker(Waker::noop()));
        let mut tasks = Vec::new();
        for _ in 0..100_000 {
            let result = work.as_mut().poll(&mut context);
            tasks.append(&mut lock(&self.tasks));
            if let Poll::Ready(result) = result {
                return result;
            }
            tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
            *lock(&self.elapsed_ms) += 100;
        }
        panic!("the work never ends");
    }
}

impl TieredRuntime for World {
    fn now(&self) -> Millis {
        START.plus(*lock(&self.elapsed_ms))
    }

    fn monotonic(&self) -> Millis {
        self.now()
    }

    fn sleep(&self, ms: i64) -> BoxFuture<()> {
        let (elapsed, end) = (self.elapsed_ms.clone(), lock(&self.elapsed_ms).saturating_add(ms));
        Box::pin(poll_fn(move |context| {
            context.waker().wake_by_ref();
            if *lock(&elapsed) > end { Poll::Ready(()) } else { Poll::Pending }
        }))
    }

    fn spawn(&self, task: BoxFuture<()>) {
        lock(&self.tasks).push(task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

impl Bucket for World {
    fn put(&self, path: &str, content: Vec<Bytes>) -> Answer<()> {
        lock(&self.objects).insert(path.to_owned(), content.concat());
        Box::pin(ready(Ok(())))
    }

    fn get(&self, path: &str, range: Range<u64>, _: BytesMut) -> Answer<Bytes> {
        let found = lock(&self.objects).get(path).map(|object| {
            let [start, end] = [range.start, range.end].map(|at| object.len().min(at as usize));
            Bytes::copy_from_slice(&object[start..end])
        });
        Box::pin(ready(found.ok_or_else(|| BucketError::NotFound(path.to_owned()))))
    }

    fn list(&self, folder: &str, names: Range<String>) -> Answer<ListedPage> {
        let objects = lock(&self.objects);
        let listed = objects.iter().filter_map(|(path, object)| {
            let name = path.strip_prefix(folder)?.strip_prefix('/')?.to_owned();
            names.contains(&name).then_some(ListedObject {
                name,
                len: object.len() as u64,
                modified: START,
            })
        });
        Box::pin(ready(Ok(ListedPage { objects: listed.collect(), has_more: false })))
    }

    fn delete(&self, path: &str) -> Answer<()> {
        lock(&self.objects).remove(path);
        Box::pin(ready(Ok(())))
    }
}

impl UploadSource for World {
    fn is_master(&self) -> bool {
        true
    }

    fn needed_from(&self) -> u64 {
        0
    }

    fn longest_reserve_ms(&self) -> i64 {
        0
    }
}

async fn start_broker(world: &Arc<World>, disk: SimDisk) -> Option<(Arc<Store>, Arc<TieredStore>)> {
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let store = Arc::new(Store::open(store_options(), disk.clone(), START).expect("a store"));
    let options = TieredOptions {
        url: "memory:".to_owned(),
        folder: FOLDER.to_owned(),
        writer: "broker:1".to_owned(),
        copy_ms: 1000,
        behind_ms_max: None,
        keep_ms: None,
        sizes: ObjectSizes {
            segment: 2048,
            page: 1024,
            compressed_from: 1000,
            ..ObjectSizes::default()
        },
        topic_changes: |_| Vec::new(),
    };
    let root = (&disk, Path::new("/store"));
    let tiered = TieredStore::open(options, (world.clone(), world.clone()), store.clone(), root)
        .await
        .ok()?;
    world.spawn(Box::pin(UploadWorker::new(tiered.clone(), world.clone()).run(pending())));
    Some((store, tiered))
}

/// A broker's disk, and its segments, tails and indexes.
static SAMPLE: LazyLock<(SimDisk, Objects)> = LazyLock::new(|| {
    let (world, disk) = (Arc::new(World::default()), SimDisk::new(0));
    world.block_on(async {
        let (store, _) = start_broker(&world, disk.clone()).await.expect("an empty bucket");
        for nth in 0..44 {
            store.append(&record(nth), START.plus(nth.into())).expect("a valid record");
        }
        store.flush_now().expect("a healthy disk");
        while store.dispatch() > 0 {}
        world.sleep(10_000).await;
        store.close().expect("a healthy disk");
    });
    let objects = lock(&world.objects).clone();
    (disk, objects)
});

/// Corrects the checksums of the pages, as far as the head can be read. The layout is in
/// `docs/inside/object-store.md`.
fn seal_pages(head: &mut [u8], mut pages: &[u8]) -> Option<()> {
    let number = |head: &[u8], at: usize, len: usize| {
        Some(head.get(at..at + len)?.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
    };
    let after_text = |head: &[u8], at| Some(at + 2 + number(head, at, 2)?);
    let at = after_text(head, 1)? + 50;
    let at = (0..number(head, at, 4)?).try_fold(at + 4, |at, _| after_text(head, at))?;
    let mut at = (0..number(head, at, 4)?).try_fold(at + 4, |at, _| after_text(head, at + 4))?;
    loop {
        let page = pages.split_off(..number(head, at + 5, 4)?)?;
        head.get_mut(at + 13..at + 17)?.copy_from_slice(&crc32fast::hash(page).to_be_bytes());
        at = after_text(head, at + 17)? + 28;
    }
}

/// Returns the path with the new checksum of the head; `None` for an object without a head.
fn seal(path: &str, object: &mut [u8]) -> Option<String> {
    let (start, end) = path.rsplit_once('-')?;
    let (head, pages) = object.split_at_mut_checked(start.rsplit_once('-')?.1.parse().ok()?)?;
    seal_pages(head, pages);
    Some(format!("{start}-{:08x}{}", crc32fast::hash(head), end.get(8..)?))
}

fn edited_objects(edits: &[u8]) -> Objects {
    let (mut objects, count) = (Objects::new(), SAMPLE.1.len());
    let mut renamed = Vec::<[Vec<u8>; 2]>::new();
    // `log/` comes before `index/`, because an index has the names of its segments.
    for (nth, (path, original)) in SAMPLE.1.iter().rev().enumerate() {
        let (mut object, mut new_path) = (original.clone(), path.clone().into_bytes());
        for [old, new] in renamed.iter().filter(|[old, new]| old != new && old.len() == new.len()) {
            if let Some(at) = object.windows(old.len()).position(|it| it == old) {
                object[at..at + old.len()].copy_from_slice(new);
            }
        }
        edit(&mut object, nth, 2 * count, edits);
        object.resize(original.len(), 0);
        edit(&mut new_path, count + nth, 2 * count, edits);
        let new_path = String::from_utf8_lossy(&new_path).into_owned();
        let new_path = seal(&new_path, &mut object).unwrap_or(new_path);
        renamed.push([path, &new_path].map(|it| it.rsplit('/').next().unwrap_or_default().into()));
        objects.insert(new_path, object);
    }
    objects
}

async fn restore(world: &Arc<World>) -> Result<bool, TieredError> {
    let backup = Backup::open(
        (world.clone(), world.clone()),
        ("memory:", FOLDER),
        |_| None,
        ToolOptions::default(),
    )
    .await?;
    let damage = backup.verify(Millis(0)..=Millis(i64::MAX), |_, _| ()).await;
    let _ = backup.plan(None, Some(START.plus(30)), false).await;
    let disk = Arc::new(SimDisk::new(0));
    let target = RestoreTarget {
        options: store_options(),
        disk,
        topic_changes: |_| Vec::new(),
        is_read_only: true,
        lease_ms: 0,
    };
    backup.restore(&mut backup.plan(None, None, true).await?, target, |_, _, _| ()).await?;
    Ok(damage?.is_empty())
}

async fn fetched<T>(read: impl Fn() -> Result<T, PendingRead>) -> Option<T> {
    let _pages = match read() {
        Ok(result) => return Some(result),
        Err(pending) => pending.wait().await.ok()?,
    };
    read().ok()
}

async fn read(world: &Arc<World>) -> Option<bool> {
    let (store, tiered) = start_broker(world, SAMPLE.0.copy()).await?;
    let query = KeyQuery {
        topic: "T",
        key: "k",
        kind: KeyKind::Key,
        count: 64,
        len_max: 12 << 20,
        begin: START,
        end: START.plus(100),
    };
    let by_key = tiered.find_by_key(query, store.appended()).await;
    for id in 0..2 {
        let queue = fetched(|| tiered.queue("T", QueueId(id))).await??;
        fetched(|| {
            tiered.first_message(&queue, QueueOffset(0), START.plus(30), MissingStart::Fail)
        })
        .await;
        for offset in queue.offsets().step_by(4).take(8) {
            let messages = fetched(|| tiered.messages(&queue, QueueOffset(offset))).await?;
            let position = messages.first()?.physical_offset;
            fetched(|| tiered.record_at(position)).await;
        }
    }
    Some(!by_key.ok()?.is_empty())
}

pub fn bucket_objects(edits: &[u8]) -> bool {
    let world = Arc::new(World { objects: edited_objects(edits).into(), ..World::default() });
    let is_restored = world.block_on(restore(&world)).unwrap_or(false);
    world.block_on(read(&world)).unwrap_or(false) && is_restored
}
