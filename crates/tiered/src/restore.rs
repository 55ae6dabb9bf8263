//! Makes a store from the objects. It gets only the part of the log that the broker's state needs. The
//! broker reads older messages in the object store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::{FutureExt, StreamExt, stream};
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::disk::DiskLock;
use skua_store::{Disk, FileSize, IMPORT_MARKER_FILE, Store, StoreOptions, note_possible_loss};

use crate::backup::Backup;
use crate::bucket::blocking;
use crate::claim::ClaimState;
use crate::error::{Result, TieredError};
use crate::name::{ObjectKind, ObjectName};
use crate::object::VerifiedObject;
use crate::options::{TopicChange, TopicChanges};
use crate::restore_plan::{RestorePlan, refuse};
use crate::segment::in_log_order;
use crate::tiered_store::MarkerFile;

/// Bytes that are given to the store at a time.
const WRITE_CHUNK_BYTES: usize = 1 << 20;
/// A restore first saves its objects in this folder of the new store, so that a second run can use them.
const DOWNLOAD_FOLDER: &str = "restore";
/// The marker of an unfinished restore has this text while the folders have no part of a store.
const MARKER_TEXT: &str = "skua backup restore\n";

/// The steps of a restore, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    Download,
    Write,
}

/// The store that a restore makes.
pub struct RestoreTarget {
    pub options: StoreOptions,
    pub disk: Arc<dyn Disk>,
    pub topic_changes: TopicChanges,
    /// The store replaces no other one, and its broker writes nothing to the object store.
    pub is_read_only: bool,
    /// The old master may serve for this many milliseconds after a claim (`siteMaxBehindMillis`).
    pub lease_ms: i64,
}

impl Backup {
    /// Writes a store into an empty folder, or into that of a restore which has failed. No broker starts on
    /// such a folder. `progress` gets the bytes of the log that a step has done, and those of the plan. A plan
    /// that skips damage changes when the restore meets some.
    ///
    /// The restore fences the old brokers. If the object store refuses that, it returns the refusal, and the
    /// new broker fences them when it can.
    pub async fn restore(
        &self,
        plan: &mut RestorePlan,
        target: RestoreTarget,
        mut progress: impl FnMut(RestoreStep, u64, u64),
    ) -> Result<Option<TieredError>> {
        let (host, file_size) = (&*self.objects.host, plan.file_size);
        let folder =
            Arc::new(blocking(host, move || RestoreFolder::open(target, file_size)).await?);
        loop {
            let (own, own_plan) = (folder.clone(), plan.clone());
            let wanted = blocking(host, move || own.reset(&own_plan)).await?;
            let mut lost = self.download(plan, wanted, &folder, &mut progress).await?;
            if lost.is_none() {
                lost = self.write_store(plan, &folder, &mut progress).await?;
            }
            match lost {
                None => return self.take_over(plan, folder).await,
                Some(lost) if plan.skips_damage => self.skip(plan, lost).await?,
                Some((_, error)) => return Err(error),
            }
        }
    }

    /// Claims the folder for a complete store, and lets its broker start.
    async fn take_over(
        &self,
        plan: &mut RestorePlan,
        folder: Arc<RestoreFolder>,
    ) -> Result<Option<TieredError>> {
        let (host, target) = (&*self.objects.host, &folder.target);
        let (mut state, mut refusal) = (ClaimState::ReadOnly, None);
        if !target.is_read_only {
            let claim = self.next_claim(plan.to.0).await?;
            match claim.put(&self.objects).await {
                Ok(()) if plan.is_sealed => {}
                Ok(()) => host.sleep(target.lease_ms).await,
                Err(error @ TieredError::Refused(_)) => refusal = Some(error),
                Err(error) => return Err(error),
            }
            state = ClaimState::Holds(claim);
            if plan.may_lack_end && self.has_grown().await? {
                plan.losses.push(TieredError::Other(
                    "a master has copied later messages during the restore. To get them, stop it, move \
                     this store away, and restore again"
                        .to_owned(),
                ));
            }
        }
        let file = self.claim_file(&target.disk, &target.options.root);
        let finish = move || {
            let (disk, root) = (&folder.target.disk, &folder.target.options.root);
            file.write(state)?;
            disk.remove_dir(&folder.downloads())?;
            disk.remove(&root.join(IMPORT_MARKER_FILE))?;
            Ok(disk.sync_dir(root)?)
        };
        blocking(host, finish).await.map(|()| refusal)
    }

    /// Saves objects in the folder. Stops at the first one that is missing.
    async fn download(
        &self,
        plan: &RestorePlan,
        mut wanted: Vec<ObjectName>,
        folder: &Arc<RestoreFolder>,
        progress: &mut impl FnMut(RestoreStep, u64, u64),
    ) -> Result<Option<(ObjectName, TieredError)>> {
        let covered = |it: &ObjectName| it.to.offset.min(plan.to.0) - it.from.offset;
        let (all, mut left) = (plan.to.0 - plan.from.0, wanted.iter().map(covered).sum::<u64>());
        // The tails first, because a running master soon replaces them.
        wanted.sort_by_key(|it| it.kind != ObjectKind::Tail);
        let save = |name| async move {
            let (bytes, folder) =
                (self.objects.download(name, BytesMut::new()).await?, folder.clone());
            let write =
                move || Ok(folder.target.disk.write_whole(&folder.path_of(name), &bytes)?);
            blocking(&*self.objects.host, write).await
        };
        let saves = stream::iter(wanted).map(|name| save(name).map(move |saved| (name, saved)));
        let mut saves = saves.buffered(self.parallel);
        while let Some((name, saved)) = saves.next().await {
            match saved {
                Err(error) if error.is_of_object() => return Ok(Some((name, error))),
                saved => saved?,
            }
            left -= covered(&name);
            progress(RestoreStep::Download, all - left, all);
        }
        Ok(None)
    }

    /// Makes the store from the saved objects. Stops at the first one that is damaged.
    async fn write_store(
        &self,
        plan: &mut RestorePlan,
        folder: &Arc<RestoreFolder>,
        progress: &mut impl FnMut(RestoreStep, u64, u64),
    ) -> Result<Option<(ObjectName, TieredError)>> {
        let (host, own, from) = (&*self.objects.host, folder.clone(), plan.from);
        let now = host.now();
        let mut writer = blocking(host, move || RestoreWriter::create(own, from, now)).await?;
        for &name in &plan.segments {
            let own = folder.clone();
            let saved =
                blocking(host, move || Ok(own.target.disk.read_whole(&own.path_of(name))?));
            let mut segment =
                self.objects.verify(name, saved.await?.unwrap_or_default().into()).await;
            if segment.is_err() {
                // A crash may have damaged the file, or an operator may have put the object back since.
                segment = self.objects.whole(name).await;
            }
            let (segment, to) = match segment {
                Err(error) if error.is_of_object() => return Ok(Some((name, error))),
                segment => (segment?, plan.to.0),
            };
            writer = blocking(host, move || writer.append(&segment, to).map(|()| writer)).await?;
            progress(RestoreStep::Write, name.to.offset.min(to) - from.0, to - from.0);
        }
        plan.deleted_topics = writer.deletions.keys().cloned().collect();
        let plan = plan.clone();
        blocking(host, move || writer.finish(&plan).map(|()| None)).await
    }
}

/// The folders of a store that is being restored.
struct RestoreFolder {
    target: RestoreTarget,
    _lock: Box<dyn DiskLock>,
}

impl RestoreFolder {
    /// Fails unless the folders are empty, or have only what a restore has put there.
    fn open(mut target: RestoreTarget, file_size: u64) -> Result<Self> {
        let RestoreTarget { options, disk, .. } = &mut target;
        if matches!(options.commit_log_file_size, FileSize::Exactly(size) if size != file_size) {
            return refuse(format!("the backup needs mappedFileSizeCommitLog={file_size}"));
        }
        options.commit_log_file_size = FileSize::Exactly(file_size);
        // The first start makes the files of the timer, from the log and the progress in its tables.
        (options.is_copy, options.continues_import, options.timer) = (true, true, None);
        let (root, marker) = (&options.root, options.root.join(IMPORT_MARKER_FILE));
        let found = disk.read_text(&marker)?;
        if found != Some(marker_of_writing(&**disk, options)) {
            // A crash may have left the temporary file of the marker.
            let is_own = |path: &Path| match found.as_deref() {
                _ if path != marker && path.file_stem() == marker.file_name() => true,
                Some(text) if text.starts_with(MARKER_TEXT) => {
                    path == marker || path == root.join(DOWNLOAD_FOLDER)
                }
                _ => false,
            };
            if let Some((path, _)) = contents(&**disk, options)?.iter().find(|it| !is_own(&it.0)) {
                let folder = path.parent().unwrap_or(root).display();
                return refuse(format!("{folder} is not empty. Move its content away first"));
            }
            disk.create_dir(root)?;
            disk.replace(&marker, MARKER_TEXT.as_bytes())?;
        }
        disk.create_dir(&root.join(DOWNLOAD_FOLDER))?;
        let Some(lock) = disk.lock(&root.join(DOWNLOAD_FOLDER).join("lock"))? else {
            return refuse(format!("another restore into {} is running", root.display()));
        };
        Ok(Self { target, _lock: lock })
    }

    fn downloads(&self) -> PathBuf {
        self.target.options.root.join(DOWNLOAD_FOLDER)
    }

    fn path_of(&self, name: ObjectName) -> PathBuf {
        self.downloads().join(name.to_string())
    }

    /// Removes all that an earlier attempt has written, except the objects that this plan needs. Returns
    /// the other objects of the plan, if there is space for them and for the log.
    fn reset(&self, plan: &RestorePlan) -> Result<Vec<ObjectName>> {
        let RestoreTarget { options, disk, .. } = &self.target;
        for (path, is_dir) in contents(&**disk, options)? {
            if path != self.downloads() && path != options.root.join(IMPORT_MARKER_FILE) {
                if is_dir { disk.remove_dir(&path) } else { disk.remove(&path) }?;
            }
        }
        let (mut wanted, mut saved_bytes) = (BTreeSet::from_iter(plan.segments.iter().copied()), 0);
        for file in disk.list(&self.downloads())? {
            match ObjectName::parse(&file.name) {
                Some(name) if name.len == file.len && wanted.remove(&name) => {
                    saved_bytes += name.len
                }
                Some(name) => disk.remove(&self.path_of(name))?,
                None => {}
            }
        }
        let mut available = 0;
        for folder in log_folders(options) {
            disk.create_dir(folder)?;
            disk.sync_dir(folder)?;
            available += disk.space(folder)?.available;
        }
        disk.sync_dir(&options.root)?;
        disk.replace(&options.root.join(IMPORT_MARKER_FILE), MARKER_TEXT.as_bytes())?;
        // Each object is deleted when its records are in the log.
        let freed = if options.commit_log.starts_with(&options.root) { saved_bytes } else { 0 };
        let log_bytes = plan.to.0.next_multiple_of(plan.file_size) - plan.from.0;
        let for_log = (&options.commit_log, log_bytes.saturating_sub(freed), available);
        let download_bytes = wanted.iter().map(|it| it.len).sum();
        let for_downloads = (&options.root, download_bytes, disk.space(&options.root)?.available);
        for (folder, needed, available) in [for_log, for_downloads] {
            if needed > available {
                return refuse(format!(
                    "the restore needs {needed} bytes in {}, but only {available} are free. Add space, and \
                     run it again",
                    folder.display()
                ));
            }
        }
        Ok(Vec::from_iter(wanted))
    }
}

/// The text of the marker while a restore writes its store. Only then may a second run delete what it finds,
/// and only in the same folders, because an operator may have mounted a volume with another log since.
fn marker_of_writing(disk: &dyn Disk, options: &StoreOptions) -> String {
    let folders = log_folders(options).map(|folder| (folder, disk.identity(folder)));
    format!("{MARKER_TEXT}{:?}\n", Vec::from_iter(folders))
}

fn log_folders(options: &StoreOptions) -> impl Iterator<Item = &PathBuf> {
    [&options.commit_log].into_iter().chain(&options.commit_log_more)
}

/// The files and folders in the folders of a store, each with whether it is a folder.
fn contents(disk: &dyn Disk, options: &StoreOptions) -> Result<Vec<(PathBuf, bool)>> {
    let mut all = Vec::new();
    for folder in [&options.root].into_iter().chain(log_folders(options)) {
        let entries = disk.list(folder)?.into_iter().filter(|entry| entry.name != "lost+found");
        all.extend(entries.map(|entry| (folder.join(entry.name), entry.is_dir)));
    }
    all.retain(|(path, _)| log_folders(options).all(|folder| !folder.starts_with(path)));
    Ok(all)
}

/// A store that is being restored.
struct RestoreWriter {
    store: Store,
    folder: Arc<RestoreFolder>,
    /// The last deletion of each topic in the restored part of the log.
    deletions: BTreeMap<String, u64>,
    batch_topics: BTreeSet<String>,
}

impl RestoreWriter {
    fn create(folder: Arc<RestoreFolder>, from: PhysicalOffset, now: Millis) -> Result<Self> {
        let RestoreTarget { options, disk, .. } = &folder.target;
        let marker = marker_of_writing(&**disk, options);
        disk.replace(&options.root.join(IMPORT_MARKER_FILE), marker.as_bytes())?;
        let store = Store::open(options.clone(), disk.clone(), now)?;
        store.begin_at(from)?;
        let (deletions, batch_topics) = Default::default();
        Ok(Self { store, folder, deletions, batch_topics })
    }

    /// Appends the records of a segment that are before the physical offset `to`.
    fn append(&mut self, segment: &VerifiedObject, to: u64) -> Result<()> {
        let (mut at, mut piece) = (segment.name.from.offset, Vec::new());
        for entry in in_log_order(segment).into_iter().take_while(|entry| entry.position < to) {
            if piece.len() >= WRITE_CHUNK_BYTES {
                self.store.append_copy(PhysicalOffset(at), &piece)?;
                at = entry.position;
                piece.clear();
            }
            piece.extend_from_slice(entry.bytes);
            if entry.topic == METADATA_TOPIC
                && let Ok(record) = Record::parse(entry.bytes)
            {
                for (topic, change) in (self.folder.target.topic_changes)(&record) {
                    if change != TopicChange::DeletionStarted {
                        self.batch_topics.remove(&topic);
                    }
                    if change == TopicChange::Deleted {
                        self.deletions.insert(topic, entry.position);
                    } else if change == (TopicChange::Exists { has_batch_queues: true }) {
                        self.batch_topics.insert(topic);
                    }
                }
            }
        }
        // Zeros follow a filler.
        piece.resize((segment.name.to.offset.min(to) - at) as usize, 0);
        self.store.append_copy(PhysicalOffset(at), &piece)?;
        self.store.flush_now()?;
        Ok(self.folder.target.disk.remove(&self.folder.path_of(segment.name))?)
    }

    fn finish(self, plan: &RestorePlan) -> Result<()> {
        let Self { store, folder, deletions, batch_topics } = self;
        let (disk, root) = (&folder.target.disk, &folder.target.options.root);
        // Dispatch comes last, because the snapshot of the tables can follow the messages of a topic.
        batch_topics.iter().for_each(|topic| store.set_batch_topic(topic));
        while store.dispatch() > 0 {}
        if let Some(failure) = store.failure() {
            return refuse(failure.to_string());
        }
        if store.dispatched() != plan.to {
            let (at, to) = (store.dispatched().0, plan.to.0);
            return refuse(format!(
                "the restored log can be read only up to offset {at}, not {to}"
            ));
        }
        for ((topic, queue), end) in plan.queue_ends() {
            if store.end_of_queue(topic, QueueId(queue))?.0 == 0 {
                store.continue_queue_at(topic, QueueId(queue), QueueOffset(end))?;
            }
        }
        for (topic, position) in deletions {
            store.empty_deleted_topic(&topic, PhysicalOffset(position))?;
        }
        store.sign()?;
        store.close()?;
        // The broker then also starts with the rights to get and list.
        let mark = MarkerFile::new(disk, root);
        if plan.rows.is_some() { mark.note_copied(plan.root) } else { mark.note_worked() }?;
        // Consumers may have read further, so the broker must begin with a pause.
        if !plan.is_sealed {
            note_possible_loss(&**disk, root)?;
        }
        // A start refuses a store without any file in this folder.
        let note = format!("up to physical offset {} and time {}\n", plan.to.0, plan.last_stored.0);
        disk.create_dir(&root.join("config"))?;
        Ok(disk.replace(&root.join("config/restored"), note.as_bytes())?)
    }
}
