//! A store with the threads and options of a broker, in a temporary folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, JoinHandle, Thread};

use skua_protocol::QueueId;
use skua_protocol::record::NewRecord;
use skua_store::{
    FileSize, FlushFuture, IndexOptions, RealDisk, Store, StoreOptions, WorkerKind, WriteMethod,
};

use super::BenchError;
use crate::timestamp::{self, now_ms as now};

pub(crate) const TOPIC: &str = "SkuaBenchStore";
pub(crate) const QUEUE_COUNT: u32 = 8;
/// Typical properties of a message.
pub(crate) const SAMPLE_PROPERTIES: &[u8] =
    b"UNIQ_KEY\x017F0000010000000000000000000000025000\x02WAIT\x01true\x02TAGS\x01TagA\x02";
const FILE_SIZE: u64 = 1 << 30;

/// A folder that is deleted when this value is dropped.
pub(crate) struct TempFolder(PathBuf);

impl TempFolder {
    pub(crate) fn new(dir: &Path) -> Result<Self, BenchError> {
        let name = format!("skua-bench-{}-{}", std::process::id(), timestamp::now());
        let path = dir.join(name);
        std::fs::create_dir_all(&path)?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempFolder {
    fn drop(&mut self) {
        // There is no place to report an error.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

pub(crate) struct StoreFixture {
    pub store: Arc<Store>,
    threads: Vec<JoinHandle<()>>,
}

impl StoreFixture {
    /// With `sync` the store has the options of synchronous flush.
    pub(crate) fn open(folder: &TempFolder, sync: bool) -> Result<Self, BenchError> {
        let options = StoreOptions {
            commit_log_file_size: FileSize::AsFound { otherwise: FILE_SIZE },
            index: Some(IndexOptions::default()),
            write_by: if sync { WriteMethod::Call } else { WriteMethod::Mapping },
            ..StoreOptions::new(folder.path().join("store"))
        };
        let store = Arc::new(Store::open(options, Arc::new(RealDisk), now())?);
        store.expect_workers();
        let run = |worker| {
            let store = Arc::clone(&store);
            thread::spawn(move || store.run(worker, now))
        };
        let threads = WorkerKind::ALL.map(run).into();
        Ok(Self { store, threads })
    }

    pub(crate) fn close(self) -> Result<(), BenchError> {
        let closed = self.store.close();
        for thread in self.threads {
            // A panic has printed its message already.
            let _ = thread.join();
        }
        Ok(closed?)
    }
}

pub(crate) fn record(queue: u32, body: &[u8]) -> NewRecord<'_> {
    let host = ([127, 0, 0, 1], 10911).into();
    NewRecord {
        body,
        properties: SAMPLE_PROPERTIES,
        ..NewRecord::own(TOPIC, QueueId(queue), host, now())
    }
}

/// A body that does not compress well.
pub(crate) fn body(len: usize) -> Vec<u8> {
    (0..len).map(|n| b'a' + (n * 7 % 26) as u8).collect()
}

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks this thread until the append is on the disk.
pub(crate) fn wait(mut flushed: FlushFuture) -> Result<(), BenchError> {
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    let mut context = Context::from_waker(&waker);
    loop {
        match std::pin::Pin::new(&mut flushed).poll(&mut context) {
            Poll::Ready(done) => return Ok(done?),
            Poll::Pending => thread::park(),
        }
    }
}

/// Removes the folder's files from the page cache.
pub(crate) fn forget_cache(dir: &Path) -> Result<(), BenchError> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            forget_cache(&path)?;
            continue;
        }
        let file = std::fs::File::open(&path)?;
        file.sync_data()?;
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)
            .map_err(std::io::Error::from)?;
    }
    Ok(())
}
