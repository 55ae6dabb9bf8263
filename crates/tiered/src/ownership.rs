//! Whether a store may write to its folder in the bucket. It may if it has found the folder unused, or
//! if the folder has a record of its log. Otherwise the folder is the backup of another cluster, or of
//! a store that was lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skua_coverage::PastBug;
use skua_store::{Disk, Store};

use crate::bucket::blocking;
use crate::error::{Result, TieredError, intact};
use crate::name::{ObjectKind, ObjectName};
use crate::object::FORMAT_VERSION;
use crate::objects::ObjectClient;
use crate::options::TieredOptions;
use crate::segment::LogChunk;

/// This file in a store's root names the folder for which the proof has succeeded. A log that loses all
/// its records in a power cut could not repeat the proof.
const OWNERSHIP_FILE: &str = "tieredStoreFolder";
/// The most objects that are compared with the log.
const COMPARED_OBJECTS_MAX: usize = 8;

pub(crate) struct FolderOwnership {
    objects: Arc<ObjectClient>,
    store: Arc<Store>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    folder: String,
    /// The content of [`OWNERSHIP_FILE`] for this folder.
    location: String,
    is_proven: AtomicBool,
}

fn is_empty(store: &Store) -> bool {
    store.appended() == store.min_physical_offset()
}

/// Whether the log has a segment, or at least its first record. After a restore, a truncation or a loss, it
/// has only a part of an object.
pub(crate) async fn begins_in_log(
    objects: &ObjectClient,
    store: &Arc<Store>,
    name: ObjectName,
) -> Result<bool> {
    let (host, own) = (&*objects.host, store.clone());
    if blocking(host, move || LogChunk::is_in_log(&own, name)).await? {
        return Ok(true);
    }
    if is_empty(store) {
        return Ok(false);
    }
    let (segment, own) = (objects.whole(name).await?, store.clone());
    blocking(host, move || LogChunk::has_first_record(&own, &segment)).await
}

impl FolderOwnership {
    pub(crate) fn open(
        options: &TieredOptions,
        objects: Arc<ObjectClient>,
        store: Arc<Store>,
        (disk, root): (&Arc<dyn Disk>, &Path),
    ) -> Result<Self> {
        let (path, folder) = (root.join(OWNERSHIP_FILE), options.folder.clone());
        let location = format!("{}\n{folder}\nformat {FORMAT_VERSION}\n", options.url);
        // Only a crash can empty a log. Otherwise somebody has removed it, and has left this file.
        if is_empty(&store) && !store.recovered().was_killed && disk.exists(&path) {
            disk.remove(&path)?;
            disk.sync_dir(root)?;
        }
        let is_proven = disk.read_whole(&path)?.is_some_and(|it| it == location.as_bytes()).into();
        Ok(Self { objects, store, disk: disk.clone(), path, folder, location, is_proven })
    }

    pub(crate) fn is_proven(&self) -> bool {
        self.is_proven.load(Ordering::SeqCst)
    }

    pub(crate) fn is_log_empty(&self) -> bool {
        is_empty(&self.store)
    }

    /// Returns false if the folder has only other logs. Fails if its objects have another format.
    pub(crate) async fn prove(&self) -> Result<bool> {
        if self.is_proven() {
            return Ok(true);
        }
        // `is_used` comes first, because the master may store its first object between the two calls.
        if !PastBug::NoFolderOwner.is_planted()
            && self.is_used().await?
            && !self.has_own_record().await?
        {
            return Ok(false);
        }
        let (disk, path, location) = (self.disk.clone(), self.path.clone(), self.location.clone());
        let save = move || Ok(disk.replace(&path, location.as_bytes())?);
        // A full disk needs the copy.
        if let Err(error) = blocking(&*self.objects.host, save).await {
            skua_coverage::warn!(%error, "the next start compares the object store with the log again");
        }
        self.is_proven.store(true, Ordering::SeqCst);
        Ok(true)
    }

    /// The error for a failed [proof](Self::prove).
    pub(crate) fn refusal(&self) -> TieredError {
        let folder = &self.folder;
        TieredError::Other(if self.is_log_empty() {
            format!(
                "this store is empty, but the object store has a backup in {folder}. To get its \
                 messages back, stop all brokers of this name, empty their stores, and run `skua backup \
                 restore`. To begin without them, move that folder away, or give tieredStoreUrl another \
                 prefix"
            )
        } else {
            format!(
                "the object store has the backup of another commit log in {folder}. Give each cluster \
                 its own prefix in tieredStoreUrl, and restart. If this store has replaced a lost one, \
                 move it away and run `skua backup restore`"
            )
        })
    }

    async fn is_used(&self) -> Result<bool> {
        for kind in [ObjectKind::Index, ObjectKind::Segment] {
            let mut listing = self.objects.listing(kind, 0..u64::MAX);
            while let Some(page) = listing.next_page().await? {
                if let Some(&first) = page.keys().next() {
                    // The head has the format.
                    intact(self.objects.head(first).await)?;
                    return Ok(true);
                }
            }
        }
        Ok(!self.objects.list(ObjectKind::Start, 0..u64::MAX).await?.is_empty())
    }

    async fn has_own_record(&self) -> Result<bool> {
        let objects = &self.objects;
        let (start, end) = (self.store.min_physical_offset().0, self.store.appended().0);
        if start == end {
            return Ok(false);
        }
        let mut listed = objects.list(ObjectKind::Segment, start..start + 1).await?;
        // The first master may have had fewer files than this broker.
        if listed.is_empty() {
            listed = objects.list(ObjectKind::Segment, start..end).await?;
        }
        for name in listed.into_keys().filter(|it| it.has_records()).take(COMPARED_OBJECTS_MAX) {
            if intact(begins_in_log(objects, &self.store, name).await)? == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
