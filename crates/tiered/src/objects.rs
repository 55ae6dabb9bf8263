//! The objects of one broker name. Every call to the bucket is made here, so each one has a time limit,
//! is counted, and has its answer checked.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use skua_protocol::Millis;
use skua_protocol::body::TieredRequests;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;

use crate::bucket::{Bucket, BucketError, ListedObject, TieredRuntime, blocking, within};
use crate::error::{Result, TieredError};
use crate::name::{ObjectKind, ObjectName};
use crate::object::{EncodedObject, ObjectHeader, ObjectPage, PageKind, VerifiedObject};
use crate::segment::point_at;

/// The time limit of a call without content.
const RPC_TIMEOUT_MS: i64 = 10_000;
/// A call gets one more millisecond per this many bytes.
const SLOWEST_BYTES_PER_MS: u64 = 512;
/// The time limit of a listing of a broker, which has a few pages.
pub(crate) const LIST_TIMEOUT_MS: i64 = 60_000;
/// The most missing and damaged objects that are remembered.
const DAMAGED_OBJECTS_MAX: usize = 16;

/// The listed objects with the times at which they were stored.
pub(crate) type ObjectListing = BTreeMap<ObjectName, Millis>;

pub(crate) struct ObjectClient {
    bucket: Arc<dyn Bucket>,
    pub host: Arc<dyn TieredRuntime>,
    folder: String,
    list_ms: i64,
    requests: Mutex<TieredRequests>,
    damaged: Mutex<BTreeMap<ObjectName, TieredError>>,
}

impl ObjectClient {
    pub(crate) fn new(
        bucket: Arc<dyn Bucket>,
        host: Arc<dyn TieredRuntime>,
        folder: &str,
        list_ms: i64,
    ) -> Self {
        let (requests, damaged) = Default::default();
        Self { bucket, host, folder: folder.to_owned(), list_ms, requests, damaged }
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
        if damaged.len() < DAMAGED_OBJECTS_MAX && damaged.insert(name, error.clone()).is_none() {
            skua_coverage::error!("{error}");
        }
        error
    }

    async fn call<T>(
        &self,
        (verb, path): (&str, &str),
        limit_ms: i64,
        call: BoxFuture<std::result::Result<T, BucketError>>,
    ) -> Result<T> {
        let error = match within(&*self.host, limit_ms, call).await {
            Some(Ok(result)) => return Ok(result),
            Some(Err(BucketError::NotFound(_))) if matches!(verb, "get" | "delete") => {
                return Err(TieredError::Missing(path.to_owned()));
            }
            Some(Err(BucketError::NotFound(why) | BucketError::Refused(why))) => {
                TieredError::Refused(format!("{verb} {path}: {why}"))
            }
            Some(Err(BucketError::Failed(why))) => {
                TieredError::Failed(format!("{verb} {path}: {why}"))
            }
            None => TieredError::Failed(format!("{verb} {path}: no answer within {limit_ms} ms")),
        };
        lock(&self.requests).failures += 1;
        Err(error)
    }

    async fn put_at(&self, path: &str, content: Vec<Bytes>) -> Result<()> {
        let len = content.iter().map(|part| part.len() as u64).sum();
        lock(&self.requests).puts += 1;
        self.call(("put", path), limit_for(len), self.bucket.put(path, content)).await?;
        lock(&self.requests).upload_bytes += len;
        Ok(())
    }

    async fn get_at(&self, path: &str, range: Range<u64>, room: BytesMut) -> Result<Bytes> {
        let limit_ms = limit_for(range.end - range.start);
        lock(&self.requests).gets += 1;
        let bytes = self.call(("get", path), limit_ms, self.bucket.get(path, range, room)).await?;
        lock(&self.requests).download_bytes += bytes.len() as u64;
        Ok(bytes)
    }

    async fn list_at(&self, folder: &str, names: Range<String>) -> Result<Vec<ListedObject>> {
        let folder = format!("{}/{folder}", self.folder);
        lock(&self.requests).lists += 1;
        self.call(("list", &folder), self.list_ms, self.bucket.list(&folder, names)).await
    }

    async fn delete_at(&self, path: &str) -> Result<()> {
        lock(&self.requests).deletes += 1;
        match self.call(("delete", path), RPC_TIMEOUT_MS, self.bucket.delete(path)).await {
            Err(TieredError::Missing(_)) => Ok(()),
            deleted => deleted,
        }
    }

    /// Lists a folder that has only a few objects.
    pub(crate) async fn list_folder(&self, folder: &str) -> Result<Vec<ListedObject>> {
        self.list_at(folder, "!".to_owned().."~".to_owned()).await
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

    /// The objects in the folder of `kind` that begin in a range of physical offsets. An object of the
    /// wrong length counts as missing.
    pub(crate) async fn list(
        &self,
        kind: ObjectKind,
        offsets: Range<u64>,
    ) -> Result<ObjectListing> {
        self.list_with_cut(kind, offsets, &mut Vec::new()).await
    }

    /// Like [`list`](Self::list). Adds the objects of the wrong length to `cut`.
    pub(crate) async fn list_with_cut(
        &self,
        kind: ObjectKind,
        offsets: Range<u64>,
        cut: &mut Vec<ObjectName>,
    ) -> Result<ObjectListing> {
        let names = format!("{:020}", offsets.start)..format!("{:020}", offsets.end);
        let mut listing = ObjectListing::new();
        for ListedObject { name, len, modified } in self.list_at(kind.folder(), names).await? {
            match ObjectName::parse(&name).filter(|it| it.kind.folder() == kind.folder()) {
                Some(name) if name.len == len => drop(listing.insert(name, modified)),
                name => cut.extend(name),
            }
        }
        Ok(listing)
    }

    /// The indexes that begin in a range of physical offsets, and all starts. The starts are listed last,
    /// because a start is stored before the indexes that it replaces are deleted.
    pub(crate) async fn list_indexes(&self, offsets: Range<u64>) -> Result<ObjectListing> {
        let mut listed = self.list(ObjectKind::Index, offsets).await?;
        listed.append(&mut self.list(ObjectKind::Start, 0..u64::MAX).await?);
        Ok(listed)
    }

    async fn get(&self, name: ObjectName, range: Range<u64>, room: BytesMut) -> Result<Bytes> {
        match self.get_at(&self.path(name), range, room).await {
            Err(TieredError::Missing(_)) => Err(self.note_missing(name)),
            got => got,
        }
    }

    pub(crate) async fn head(&self, name: ObjectName) -> Result<ObjectHeader> {
        let bytes = self.get(name, 0..name.head_len.into(), BytesMut::new()).await?;
        ObjectHeader::decode(name, &bytes).ok_or_else(|| self.note_damaged(name))
    }

    /// Fetches pages that follow each other, with one call.
    pub(crate) async fn pages(&self, name: ObjectName, pages: &[ObjectPage]) -> Result<Vec<Bytes>> {
        let (Some(first), Some(last)) = (pages.first(), pages.last()) else {
            return Ok(Vec::new());
        };
        let range = first.range_in(name).start..last.range_in(name).end;
        let mut rest = self.get(name, range, BytesMut::new()).await?;
        let split = |page: &ObjectPage| {
            let Range { start, end } = page.range_in(name);
            let bytes = rest.split_to(rest.len().min((end - start) as usize));
            if page.has_content(&bytes) { Ok(bytes) } else { Err(self.note_damaged(name)) }
        };
        pages.iter().map(split).collect()
    }

    /// The pages with the rows of an index.
    pub(crate) async fn rows(&self, index: ObjectName) -> Result<Vec<Bytes>> {
        let head = self.head(index).await?;
        self.pages(index, &head.pages[head.pages_of(PageKind::Queues)]).await
    }

    /// Fetches an object and checks all of it. A segment must give the log that its name promises.
    pub(crate) async fn whole(&self, name: ObjectName) -> Result<VerifiedObject> {
        self.whole_in(name, BytesMut::new()).await
    }

    /// Like [`whole`](Self::whole), in the given memory.
    pub(crate) async fn whole_in(
        &self,
        name: ObjectName,
        room: BytesMut,
    ) -> Result<VerifiedObject> {
        let bytes = self.get(name, 0..name.len, room).await?;
        let is_whole = move |object: &VerifiedObject| {
            name.kind == ObjectKind::Index || point_at(object, name.to.offset) == Some(name.to)
        };
        let check = move || Ok(VerifiedObject::decode(name, bytes).filter(is_whole));
        let object = blocking(&*self.host, check).await?.ok_or_else(|| self.note_damaged(name))?;
        self.forget_damage(name);
        Ok(object)
    }

    /// Puts, reads, lists and deletes an object, because only that proves the rights. Returns the time
    /// of the object store.
    pub(crate) async fn probe(&self, writer: &str) -> Result<Millis> {
        const PROBE_CONTENT: &[u8] = b"Skua tries the object store";
        let name = writer.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let path = format!("{}/probe/{name}", self.folder);
        self.put_at(&path, vec![Bytes::from_static(PROBE_CONTENT)]).await?;
        let part = self.get_at(&path, 5..10, BytesMut::new()).await?;
        let listed = self.list_folder("probe").await?;
        self.delete_at(&path).await?;
        let own =
            listed.into_iter().find(|it| it.name == name).filter(|_| part == PROBE_CONTENT[5..10]);
        let wrong = || TieredError::Refused(format!("show {path} as it was stored"));
        own.map(|own| own.modified).ok_or_else(wrong)
    }
}

fn limit_for(len: u64) -> i64 {
    RPC_TIMEOUT_MS + (len / SLOWEST_BYTES_PER_MS) as i64
}
