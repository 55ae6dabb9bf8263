//! The objects of one broker name. Every call to the bucket is made here, so each one has a time limit,
//! is counted, and has its answer checked.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use skua_protocol::Millis;
use skua_protocol::body::TieredRequests;
use skua_protocol::sync::lock;

use crate::bucket::{
    Bucket, BucketError, BucketFuture, ListedObject, ListedPage, TieredRuntime, blocking, within,
};
use crate::error::{Result, TieredError};
use crate::name::{ObjectKind, ObjectName};
use crate::object::{
    EncodedObject, FORMAT_VERSION, ObjectHeader, PageKind, PageLocation, VerifiedObject,
};
use crate::options::ToolOptions;
use crate::segment::point_at;

/// The time limit of a call with little content.
const RPC_TIMEOUT_MS: i64 = 10_000;
/// A call with more bytes has no time limit, because the link may be slow.
const RPC_BYTES_MAX: u64 = 16 << 10;
/// The expected bytes of one request of a listing.
const LISTING_BYTES: u64 = 256 << 10;
/// A transfer is expected to need this many milliseconds for each MiB, unless the last one was slower.
const EXPECTED_MS_PER_MIB: u64 = 2000;
/// The pauses of a tool between the repetitions of a call.
const RETRY_PAUSE_MS: Range<i64> = 200..10_000;
/// The most missing and damaged objects that are remembered.
const DAMAGED_OBJECTS_MAX: usize = 16;
/// A *tip* is an empty object whose name says that a generation goes on after an index.
const TIP_FOLDER: &str = "tip";
const TIP_SUFFIX: &str = ".tip";
const PROBE_FOLDER: &str = "probe";

/// The listed objects with the times at which they were stored.
pub(crate) type ObjectListing = BTreeMap<ObjectName, Millis>;

pub(crate) struct ObjectClient {
    bucket: Arc<dyn Bucket>,
    pub host: Arc<dyn TieredRuntime>,
    folder: String,
    /// Only a tool repeats calls here. A broker reports the failure, and tries again in its next round.
    tool: Option<ToolOptions>,
    /// The milliseconds for each MiB of the last long put, and of the last long get.
    ms_per_mib: [AtomicU64; 2],
    requests: Mutex<TieredRequests>,
    damaged: Mutex<BTreeMap<ObjectName, TieredError>>,
    /// The physical offsets whose objects may be gone.
    dispensable: Mutex<Vec<Range<u64>>>,
}

/// A listing that is read one request at a time.
pub(crate) struct PagedListing<'a> {
    objects: &'a ObjectClient,
    kind: ObjectKind,
    /// The names that are not listed yet.
    rest: Option<Range<String>>,
    /// The objects of the wrong length. No page has them.
    pub cut: Vec<ObjectName>,
}

impl PagedListing<'_> {
    pub(crate) fn has_more(&self) -> bool {
        self.rest.is_some()
    }

    pub(crate) async fn next_page(&mut self) -> Result<Option<ObjectListing>> {
        let folder = self.kind.folder();
        let Some(page) = self.objects.list_page(folder, &mut self.rest).await? else {
            return Ok(None);
        };
        let mut listing = ObjectListing::new();
        for ListedObject { name, len, modified } in page {
            match ObjectName::parse(&name).filter(|it| it.kind.folder() == folder) {
                Some(name) if name.len == len => drop(listing.insert(name, modified)),
                name => self.cut.extend(name),
            }
        }
        Ok(Some(listing))
    }
}

impl ObjectClient {
    pub(crate) fn new(
        bucket: Arc<dyn Bucket>,
        host: Arc<dyn TieredRuntime>,
        folder: &str,
        tool: Option<ToolOptions>,
    ) -> Self {
        let (folder, (ms_per_mib, requests, damaged, dispensable)) =
            (folder.to_owned(), Default::default());
        Self { bucket, host, folder, tool, ms_per_mib, requests, damaged, dispensable }
    }

    pub(crate) fn requests(&self) -> TieredRequests {
        *lock(&self.requests)
    }

    pub(crate) fn path(&self, name: ObjectName) -> String {
        format!("{}/{}/{name}", self.folder, name.kind.folder())
    }

    /// Some objects that were missing or damaged when they were last used.
    pub(crate) fn damaged(&self) -> BTreeMap<ObjectName, TieredError> {
        lock(&self.damaged).clone()
    }

    pub(crate) fn is_damaged(&self, name: ObjectName) -> bool {
        self.is_dispensable(name) || lock(&self.damaged).contains_key(&name)
    }

    fn is_dispensable(&self, name: ObjectName) -> bool {
        let covers = |it: &Range<u64>| it.start <= name.from.offset && name.to.offset <= it.end;
        lock(&self.dispensable).iter().any(covers)
    }

    /// From now on, the loss of an object in these ranges of physical offsets is not reported.
    pub(crate) fn set_dispensable(&self, ranges: Vec<Range<u64>>) {
        *lock(&self.dispensable) = ranges;
        lock(&self.damaged).retain(|name, _| !self.is_dispensable(*name));
    }

    pub(crate) fn forget_damage(&self, name: ObjectName) {
        lock(&self.damaged).remove(&name);
    }

    pub(crate) fn note_missing(&self, name: ObjectName) -> TieredError {
        self.note(name, TieredError::Missing(self.path(name)))
    }

    pub(crate) fn note_damaged(&self, name: ObjectName) -> TieredError {
        self.note(name, TieredError::Damaged(self.path(name)))
    }

    fn note(&self, name: ObjectName, error: TieredError) -> TieredError {
        let mut damaged = lock(&self.damaged);
        if damaged.len() < DAMAGED_OBJECTS_MAX
            && !self.is_dispensable(name)
            && damaged.insert(name, error.clone()).is_none()
        {
            skua_coverage::error!("{error}");
        }
        error
    }

    /// Makes a call that moves about `len` bytes. `start` may be used several times.
    async fn call<T>(
        &self,
        (verb, path): (&str, &str),
        len: u64,
        mut start: impl FnMut() -> BucketFuture<T>,
    ) -> Result<T> {
        let (mut first_failure, mut pause_ms) = (None, RETRY_PAUSE_MS.start);
        loop {
            let error = match self.attempt(verb == "put", len, &mut start).await {
                Ok(result) => return Ok(result),
                Err(BucketError::NotFound(_)) if matches!(verb, "get" | "delete") => {
                    return Err(TieredError::Missing(path.to_owned()));
                }
                Err(BucketError::Archived) => return Err(TieredError::Archived(path.to_owned())),
                Err(BucketError::NotFound(why) | BucketError::Refused(why)) => {
                    TieredError::Refused(format!("{verb} {path}: {why}"))
                }
                Err(BucketError::Failed(why)) => {
                    TieredError::Failed(format!("{verb} {path}: {why}"))
                }
            };
            lock(&self.requests).failures += 1;
            let now = self.host.monotonic();
            let failing_ms = now.since(*first_failure.get_or_insert(now));
            match (self.tool, &error) {
                (Some(tool), TieredError::Failed(_)) if failing_ms < tool.retry_ms => {
                    (tool.on_retry)(&error);
                }
                _ => return Err(error),
            }
            self.host.sleep(pause_ms).await;
            pause_ms = RETRY_PAUSE_MS.end.min(2 * pause_ms);
        }
    }

    /// Nobody can tell a slow transfer from one that hangs, because buffers hide its progress. So a late
    /// transfer goes on as long as the server answers other calls, and a second one runs beside it.
    async fn attempt<T>(
        &self,
        is_put: bool,
        len: u64,
        start: &mut impl FnMut() -> BucketFuture<T>,
    ) -> std::result::Result<T, BucketError> {
        let (host, began, first) = (&*self.host, self.host.monotonic(), start());
        let silent = || Err(BucketError::Failed(format!("no answer within {RPC_TIMEOUT_MS} ms")));
        if len <= RPC_BYTES_MAX {
            return within(host, RPC_TIMEOUT_MS, first).await.unwrap_or_else(silent);
        }
        let measured = &self.ms_per_mib[usize::from(is_put)];
        let ms_per_mib = EXPECTED_MS_PER_MIB.max(2 * measured.load(Ordering::Relaxed));
        let mut wait_ms = RPC_TIMEOUT_MS + (len.saturating_mul(ms_per_mib) >> 20) as i64;
        let hedges = async {
            host.sleep(wait_ms).await;
            loop {
                let probe =
                    self.bucket.list(&format!("{}/{PROBE_FOLDER}", self.folder), all_names());
                let Some(probed) = within(host, RPC_TIMEOUT_MS, probe).await else {
                    return silent();
                };
                skua_coverage::mark!("a second transfer runs beside a late one");
                match within(host, wait_ms.saturating_mul(2), start()).await {
                    Some(Err(BucketError::Failed(_))) if probed.is_ok() => {
                        host.sleep(RPC_TIMEOUT_MS).await;
                    }
                    Some(result) => return result,
                    None => wait_ms = wait_ms.saturating_mul(2),
                }
            }
        };
        let result = match select(first, pin!(hedges)).await {
            Either::Left((result, _)) => result,
            Either::Right((result, _)) => return result,
        };
        if result.is_ok() && len >= 1 << 20 {
            let ms = host.monotonic().since(began).max(0) as u64;
            measured.store((ms << 20) / len, Ordering::Relaxed);
        }
        result
    }

    async fn put_at(&self, path: &str, content: Vec<Bytes>) -> Result<()> {
        let len = content.iter().map(|part| part.len() as u64).sum();
        let start = || {
            lock(&self.requests).puts += 1;
            self.bucket.put(path, content.clone())
        };
        self.call(("put", path), len, start).await?;
        lock(&self.requests).upload_bytes += len;
        Ok(())
    }

    async fn get_at(&self, path: &str, range: Range<u64>, mut room: BytesMut) -> Result<Bytes> {
        let start = || {
            lock(&self.requests).gets += 1;
            self.bucket.get(path, range.clone(), std::mem::take(&mut room))
        };
        let bytes = self.call(("get", path), range.end - range.start, start).await?;
        lock(&self.requests).download_bytes += bytes.len() as u64;
        Ok(bytes)
    }

    /// Lists the first objects of `rest`, and takes their names from it.
    async fn list_page(
        &self,
        folder: &str,
        rest: &mut Option<Range<String>>,
    ) -> Result<Option<Vec<ListedObject>>> {
        let Some(names) = rest.take().filter(|it| !it.is_empty()) else { return Ok(None) };
        let folder = format!("{}/{folder}", self.folder);
        let start = || {
            lock(&self.requests).lists += 1;
            self.bucket.list(&folder, names.clone())
        };
        let ListedPage { objects, has_more } =
            self.call(("list", &folder), LISTING_BYTES, start).await?;
        let last = objects.last().filter(|last| has_more && last.name >= names.start);
        *rest = last.map(|last| format!("{}!", last.name)..names.end);
        Ok(Some(objects))
    }

    async fn delete_at(&self, path: &str) -> Result<()> {
        let start = || {
            lock(&self.requests).deletes += 1;
            self.bucket.delete(path)
        };
        match self.call(("delete", path), 0, start).await {
            Err(TieredError::Missing(_)) => Ok(()),
            deleted => deleted,
        }
    }

    /// Lists a folder that has only a few objects.
    pub(crate) async fn list_folder(&self, folder: &str) -> Result<Vec<ListedObject>> {
        let (mut rest, mut all) = (Some(all_names()), Vec::new());
        while let Some(page) = self.list_page(folder, &mut rest).await? {
            all.extend(page);
        }
        Ok(all)
    }

    pub(crate) async fn put_empty(&self, folder: &str, name: &str) -> Result<()> {
        self.put_at(&format!("{}/{folder}/{name}", self.folder), Vec::new()).await
    }

    pub(crate) async fn delete_in(&self, folder: &str, name: &str) -> Result<()> {
        self.delete_at(&format!("{}/{folder}/{name}", self.folder)).await
    }

    pub(crate) async fn put(&self, object: EncodedObject) -> Result<()> {
        self.put_at(&self.path(object.name), object.content).await?;
        self.forget_damage(object.name);
        Ok(())
    }

    pub(crate) async fn delete(&self, name: ObjectName) -> Result<()> {
        self.delete_at(&self.path(name)).await?;
        self.forget_damage(name);
        Ok(())
    }

    /// The indexes that have a tip, with the times of their tips.
    pub(crate) async fn tips(&self) -> Result<ObjectListing> {
        let parse = |tip: ListedObject| {
            let index = ObjectName::parse(tip.name.strip_suffix(TIP_SUFFIX)?)?;
            (index.kind == ObjectKind::Index).then_some((index, tip.modified))
        };
        Ok(self.list_folder(TIP_FOLDER).await?.into_iter().filter_map(parse).collect())
    }

    pub(crate) async fn put_tip(&self, index: ObjectName) -> Result<()> {
        self.put_empty(TIP_FOLDER, &format!("{index}{TIP_SUFFIX}")).await
    }

    pub(crate) async fn delete_tip(&self, index: ObjectName) -> Result<()> {
        self.delete_in(TIP_FOLDER, &format!("{index}{TIP_SUFFIX}")).await
    }

    /// The objects in the folder of `kind` that begin in a range of physical offsets.
    pub(crate) fn listing(&self, kind: ObjectKind, offsets: Range<u64>) -> PagedListing<'_> {
        let names = format!("{:020}", offsets.start)..format!("{:020}", offsets.end);
        PagedListing { objects: self, kind, rest: Some(names), cut: Vec::new() }
    }

    /// A whole [`listing`](Self::listing). An object of the wrong length counts as missing.
    pub(crate) async fn list(
        &self,
        kind: ObjectKind,
        offsets: Range<u64>,
    ) -> Result<ObjectListing> {
        let (mut listing, mut all) = (self.listing(kind, offsets), ObjectListing::new());
        while let Some(page) = listing.next_page().await? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Stores a start or an accepted loss.
    pub(crate) async fn put_name(&self, name: ObjectName) -> Result<()> {
        self.put(EncodedObject { name, content: Vec::new() }).await
    }

    /// The starts and the accepted losses.
    pub(crate) async fn starts(&self) -> Result<ObjectListing> {
        self.list(ObjectKind::Start, 0..u64::MAX).await
    }

    async fn get(&self, name: ObjectName, range: Range<u64>, room: BytesMut) -> Result<Bytes> {
        if range.is_empty() || range.end > name.len {
            return Err(self.note_damaged(name));
        }
        match self.get_at(&self.path(name), range, room).await {
            Err(error) if error.is_of_object() => Err(self.note(name, error)),
            got => got,
        }
    }

    /// The error for bytes that should begin with the head of an object, but cannot be decoded.
    fn undecodable(&self, name: ObjectName, bytes: &[u8]) -> TieredError {
        match ObjectHeader::format(name, bytes) {
            None | Some(FORMAT_VERSION) => self.note_damaged(name),
            Some(format) => TieredError::Format { path: self.path(name), format },
        }
    }

    pub(crate) async fn head(&self, name: ObjectName) -> Result<ObjectHeader> {
        Ok(self.head_and_more(name, 0).await?.0)
    }

    /// Also returns the first bytes of the object: the head, and up to `more` bytes.
    pub(crate) async fn head_and_more(
        &self,
        name: ObjectName,
        more: u64,
    ) -> Result<(ObjectHeader, Bytes)> {
        let len = name.len.min(u64::from(name.head_len) + more);
        let bytes = self.get(name, 0..len, BytesMut::new()).await?;
        let head = ObjectHeader::decode(name, &bytes);
        Ok((head.ok_or_else(|| self.undecodable(name, &bytes))?, bytes))
    }

    /// Fetches the content of pages that follow each other, with one call.
    pub(crate) async fn pages(
        &self,
        name: ObjectName,
        pages: &[PageLocation],
    ) -> Result<Vec<Bytes>> {
        let (Some(first), Some(last)) = (pages.first(), pages.last()) else {
            return Ok(Vec::new());
        };
        let from = first.range_in(name).start;
        let bytes = self.get(name, from..last.range_in(name).end, BytesMut::new()).await?;
        let contents: Option<_> = pages.iter().map(|it| it.content(name, from, &bytes)).collect();
        contents.ok_or_else(|| self.note_damaged(name))
    }

    /// The head of an index, and the pages with its rows.
    pub(crate) async fn rows(&self, index: ObjectName) -> Result<(ObjectHeader, Vec<Bytes>)> {
        let head = self.head(index).await?;
        let pages = head.pages[head.pages_of(PageKind::Queues)].iter();
        let rows = self.pages(index, &Vec::from_iter(pages.map(|it| it.location))).await?;
        Ok((head, rows))
    }

    /// Fetches an object and checks all of it.
    pub(crate) async fn whole(&self, name: ObjectName) -> Result<VerifiedObject> {
        self.verify(name, self.download(name, BytesMut::new()).await?).await
    }

    /// Fetches an object into `room`, and checks nothing.
    pub(crate) async fn download(&self, name: ObjectName, room: BytesMut) -> Result<Bytes> {
        self.get(name, 0..name.len, room).await
    }

    /// Checks the bytes of a whole object. A segment must give the log that its name promises.
    pub(crate) async fn verify(&self, name: ObjectName, bytes: Bytes) -> Result<VerifiedObject> {
        let is_whole = move |object: &VerifiedObject| {
            name.kind == ObjectKind::Index || point_at(object, name.to.offset) == Some(name.to)
        };
        let own = bytes.clone();
        let check = move || Ok(VerifiedObject::decode(name, &own).filter(is_whole));
        let object = blocking(&*self.host, check).await?;
        let object = object.ok_or_else(|| self.undecodable(name, &bytes))?;
        self.forget_damage(name);
        Ok(object)
    }

    /// Puts, reads, lists and deletes an object, because only that proves the rights. Returns the time
    /// of the object store.
    pub(crate) async fn probe(&self, writer: &str) -> Result<Millis> {
        const PROBE_CONTENT: &[u8] = b"Skua tries the object store";
        let name = writer.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let path = format!("{}/{PROBE_FOLDER}/{name}", self.folder);
        self.put_at(&path, vec![Bytes::from_static(PROBE_CONTENT)]).await?;
        let part = self.get_at(&path, 5..10, BytesMut::new()).await?;
        let listed = self.list_folder(PROBE_FOLDER).await?;
        self.delete_at(&path).await?;
        let own =
            listed.into_iter().find(|it| it.name == name).filter(|_| part == PROBE_CONTENT[5..10]);
        let wrong = || TieredError::Refused(format!("show {path} as it was stored"));
        own.map(|own| own.modified).ok_or_else(wrong)
    }
}

fn all_names() -> Range<String> {
    "!".to_owned().."~".to_owned()
}
