//! The traits by which this crate reaches an object store, the clock and tasks.

use std::ops::Range;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use skua_protocol::Millis;
use skua_protocol::service::BoxFuture;
use tokio::sync::oneshot;

use crate::error::{Result, TieredError};

/// An object store. Paths have `/` between their parts. No call has a condition, because some stores
/// refuse or ignore conditions. A call may never end, so the caller limits its time.
pub trait Bucket: Send + Sync {
    /// Stores the concatenated `content`. Readers see the whole object or none.
    fn put(&self, path: &str, content: Vec<Bytes>) -> BucketFuture<()>;
    /// Returns fewer bytes if the object ends within the range. `room` is empty memory for the result.
    fn get(&self, path: &str, range: Range<u64>, room: BytesMut) -> BucketFuture<Bytes>;
    /// The first objects in a folder whose names are in the range, by one request.
    fn list(&self, folder: &str, names: Range<String>) -> BucketFuture<ListedPage>;
    fn delete(&self, path: &str) -> BucketFuture<()>;
}

pub(crate) type BucketFuture<T> = BoxFuture<std::result::Result<T, BucketError>>;

/// The answer to one request of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedPage {
    /// Sorted by name.
    pub objects: Vec<ListedObject>,
    /// The range may have objects after these.
    pub has_more: bool,
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// The last part of the path.
    pub name: String,
    pub len: u64,
    /// When the object was stored, by the clock of the object store.
    pub modified: Millis,
}

/// Why a call has failed, with the words of the server or the library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketError {
    /// The object or the bucket does not exist.
    NotFound(String),
    /// The credentials are wrong, or lack a right.
    Refused(String),
    /// The object is in a storage class that cannot be read at once.
    Archived,
    Failed(String),
}

/// The clock and the tasks of the process.
pub trait TieredRuntime: Send + Sync {
    /// The wall clock, which may be wrong.
    fn now(&self) -> Millis;
    fn monotonic(&self) -> Millis;
    fn sleep(&self, ms: i64) -> BoxFuture<()>;
    /// Runs a task to its end. Any thread may call this.
    fn spawn(&self, task: BoxFuture<()>);
    /// Runs work that may wait for the disk, or that needs the processor for a long time.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);
}

/// Runs `work` by [`TieredRuntime::spawn_blocking`].
pub(crate) async fn blocking<T: Send + 'static>(
    host: &dyn TieredRuntime,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (done, result) = oneshot::channel();
    host.spawn_blocking(Box::new(move || drop(done.send(work()))));
    result.await.map_err(|_| TieredError::Other("blocking work has not ended".to_owned()))?
}

/// Work that runs beside its owner, and ends when this value is dropped.
pub(crate) struct Task<T>(oneshot::Receiver<Result<T>>);

impl<T: Send + 'static> Task<T> {
    pub(crate) fn spawn(
        host: &dyn TieredRuntime,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Self {
        let (mut done, result) = oneshot::channel();
        host.spawn(Box::pin(async move {
            let output = match select(pin!(work), pin!(done.closed())).await {
                Either::Left((output, _)) => output,
                Either::Right(_) => return,
            };
            drop(done.send(output));
        }));
        Self(result)
    }

    /// Returns `None` if the work has not ended after `ms` milliseconds. A task has only one result.
    pub(crate) async fn result(&mut self, host: &dyn TieredRuntime, ms: i64) -> Option<Result<T>> {
        let lost = |_| Err(TieredError::Other("a task has not ended".to_owned()));
        Some(within(host, ms, &mut self.0).await?.unwrap_or_else(lost))
    }
}

/// Returns `None` if `work` takes more than `ms` milliseconds.
pub(crate) async fn within<F: Future>(
    host: &dyn TieredRuntime,
    ms: i64,
    work: F,
) -> Option<F::Output> {
    match select(pin!(work), host.sleep(ms)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}
