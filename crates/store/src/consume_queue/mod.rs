//! The consume queues: each queue has files of 20-byte entries, one for each message, in order.
//!
//! A queue is loaded on its first use, not at the start of the broker. A binary search finds its
//! last entry whose record is in the log. The newest entries stay in memory. They are written when
//! the queues are flushed, or when a queue has too many of them. Only then are their files created.
//! Files are opened when needed, and their number is limited.

mod batch;
mod bounds;
mod deferred;
mod entry;
mod expire;
mod extension;
mod files;
mod load;
mod names;
mod put;
mod queue;
mod recent;
mod repair;
mod scrub;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use skua_protocol::blocking::block_in_place;
use skua_protocol::properties::INNER_BASE;
use skua_protocol::record::{
    FLAG_INNER_BATCH, FLAG_TRANSACTION_MASK, FLAG_TRANSACTION_PREPARED, FLAG_TRANSACTION_ROLLBACK,
    Record,
};
use skua_protocol::sync::{lock, read_lock, write_lock};
use skua_protocol::{QueueId, TopicQueue, by_name};
use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::commit_log::CommitLog;
use crate::disk::{Disk, DiskError, DiskResult, FileSystem};
use crate::error::AppendError;
use crate::error::OpenError;
use crate::file_names::{can_have_queues, is_storable_topic};
use crate::handles::FileHandleCache;
use crate::multi_dispatch::is_lmq;
use crate::options::{FileSize, StoreOptions};
use queue::merge;

pub(crate) use batch::{BATCH_ENTRY_LEN, BatchQueueEntry, inner_messages};
pub use entry::ConsumeQueueEntry;
pub(crate) use entry::tags_code;
pub(crate) use entry::{ENTRY_LEN, QUEUE_OFFSET_MAX, RawQueueEntry};
pub(crate) use extension::ExtensionUnit;
pub(crate) use files::found_file_size;
pub use load::QueueLoadCallback;
pub(crate) use load::bisect;
pub(crate) use queue::ConsumeQueue;
pub(crate) use recent::RecentQueues;
pub(crate) use scrub::QueueScrub;

const SHARD_COUNT: usize = 64;
/// Owner number of a queue without files.
const NO_OWNER: u64 = i64::MAX as u64;

/// Queues by topic, sorted by id. Short names and lists are in the table itself, because with many
/// topics each pointer misses the CPU's cache.
type QueuesByTopic = HashMap<SmolStr, SmallVec<[Arc<ConsumeQueue>; 4]>>;

/// The index of a queue among the sorted queues of its topic, like a binary search.
#[inline]
fn position(queues: &[Arc<ConsumeQueue>], id: QueueId) -> Result<usize, usize> {
    // Most topics use all their ids, and each other queue that is looked at may miss the CPU's cache.
    match queues.get(id.0 as usize) {
        Some(queue) if queue.id == id => Ok(id.0 as usize),
        _ => queues.binary_search_by_key(&id, |queue| queue.id),
    }
}

/// All queues of the store.
pub(crate) struct ConsumeQueues {
    disk: Arc<dyn Disk>,
    log: Arc<CommitLog>,
    handles: Arc<FileHandleCache>,
    dir: PathBuf,
    file_size: u64,
    batch_dir: PathBuf,
    batch_file_size: u64,
    /// Topics with batch queues (attribute `queue.type=BatchCQ`).
    batch_topics: RwLock<HashSet<Arc<str>>>,
    any_batch: AtomicBool,
    extension_dir: PathBuf,
    extension_file_size: u64,
    /// Extra data is stored for queue entries (`enableConsumeQueueExt`).
    extends: bool,
    tail_entries: usize,
    delay_levels: Vec<i64>,
    shards: [RwLock<QueuesByTopic>; SHARD_COUNT],
    /// Owner number of the next queue. 0 is the commit log.
    next_owner: AtomicU64,
    /// When a queue is loaded, entries of records from this offset on are ignored, because these
    /// records are dispatched again.
    trusted: AtomicU64,
    /// True during recovery: entries on disk are compared instead of written again. When recovery
    /// ends, everything after the end of each queue is deleted.
    recovering: AtomicBool,
    /// Recovery also writes entries that are already correct, because the disk may have lost them.
    rewriting: AtomicBool,
    /// Record a gap between entries in `gap` instead of filling it.
    noting_gaps: AtomicBool,
    gap: AtomicBool,
    /// Recently deleted topics. Their records before the offset get no queue entries.
    deleted: Mutex<HashMap<Arc<str>, u64>>,
    any_deleted: AtomicBool,
    /// The topic whose files are being deleted. Its queues load as empty ones meanwhile, because a queue
    /// from the old files would stay in memory for the next topic of this name.
    deleting: Mutex<Option<Box<str>>>,
    /// The end of the newest record whose entry was deleted or left out with its topic.
    deleted_until: AtomicU64,
    /// Owner number and queue offset of entries that cannot be rebuilt, because their records are
    /// damaged as well.
    unrepairable: Mutex<HashSet<(u64, u64)>>,
    /// The last queue that an append has needed, while it cannot be loaded.
    unloadable: Mutex<Option<Arc<ConsumeQueue>>>,
    bounds: bounds::QueueBoundsCache,
    /// How often a queue has gone on after a gap.
    pub(crate) gaps: AtomicU64,
    names: names::TopicNames,
    deferral: Mutex<deferred::DeferredQueues>,
    on_load: std::sync::OnceLock<QueueLoadCallback>,
    /// Queues with entries that are not durable.
    dirty: Mutex<Vec<Arc<ConsumeQueue>>>,
    /// The number of entries since the last flush. Most of them may be only in memory.
    new_entries: AtomicUsize,
    checkpoint_entries: usize,
    /// The file system of the store's root. Open since the start, so that its sync reports writes
    /// that failed since then.
    file_system: Option<Arc<dyn FileSystem>>,
    sync_at_once_from: usize,
    /// Queues that were loaded, flushed or shortened since the last checkpoint.
    changed: Mutex<Vec<Arc<ConsumeQueue>>>,
}

impl ConsumeQueues {
    pub(crate) fn open(
        options: &StoreOptions,
        disk: Arc<dyn Disk>,
        log: Arc<CommitLog>,
        handles: Arc<FileHandleCache>,
    ) -> Result<Self, OpenError> {
        let dir = options.root.join("consumequeue");
        let batch_dir = options.root.join("batchconsumequeue");
        let mut batch_topics: HashSet<Arc<str>> =
            options.batch_topics.iter().map(|topic| Arc::from(topic.as_str())).collect();
        for listed in disk.list(&batch_dir)?.into_iter().filter(|entry| entry.is_dir) {
            batch_topics.insert(listed.name.into());
        }
        let extension_dir = options.root.join("consumequeue_ext");
        let FileSizes { file_size, batch_file_size, extension_file_size } =
            FileSizes::find(options, &*disk)?;
        let file_system = disk.file_system(&options.root)?;
        let deleted = options.deleted_topics.iter();
        Ok(Self {
            bounds: bounds::QueueBoundsCache::read(&*disk, &options.root)?,
            gaps: AtomicU64::new(0),
            disk,
            log,
            handles,
            dir,
            file_size,
            batch_dir,
            batch_file_size,
            any_batch: AtomicBool::new(!batch_topics.is_empty()),
            batch_topics: RwLock::new(batch_topics),
            extension_dir,
            extension_file_size,
            extends: options.consume_queue_ext,
            tail_entries: options.queue_tail_entries.max(1),
            delay_levels: options.delay_levels.clone(),
            shards: std::array::from_fn(|_| RwLock::default()),
            next_owner: AtomicU64::new(1),
            trusted: AtomicU64::new(0),
            recovering: AtomicBool::new(true),
            rewriting: AtomicBool::new(false),
            noting_gaps: AtomicBool::new(false),
            gap: AtomicBool::new(false),
            deleted: Mutex::new(deleted.map(|(topic, end)| (Arc::from(&**topic), *end)).collect()),
            any_deleted: AtomicBool::new(!options.deleted_topics.is_empty()),
            deleting: Mutex::default(),
            unrepairable: Mutex::default(),
            unloadable: Mutex::default(),
            dirty: Mutex::default(),
            new_entries: AtomicUsize::new(0),
            checkpoint_entries: options.flush.checkpoint_entries,
            file_system,
            sync_at_once_from: options.sync_at_once_from.max(1),
            changed: Mutex::default(),
            deleted_until: AtomicU64::new(0),
            names: names::TopicNames::default(),
            deferral: Mutex::default(),
            on_load: Default::default(),
        })
    }

    /// When a queue is loaded, trust only entries of records before `physical_offset`.
    pub(crate) fn trust_before(&self, physical_offset: u64) {
        self.trusted.store(physical_offset, Ordering::SeqCst);
    }

    /// Makes recovery also write entries that are already correct.
    pub(crate) fn rewrite(&self) {
        self.rewriting.store(true, Ordering::SeqCst);
    }

    /// Turns recording of gaps on or off, for a recovery that can start again from an earlier
    /// offset. Clears the recorded gap.
    pub(crate) fn note_gaps(&self, note: bool) {
        self.noting_gaps.store(note, Ordering::SeqCst);
        self.gap.store(false, Ordering::SeqCst);
    }

    pub(crate) fn has_gap(&self) -> bool {
        self.gap.load(Ordering::SeqCst)
    }

    /// Ends recovery: deletes everything after the end of each queue that recovery loaded.
    pub(crate) fn recovered(&self) -> DiskResult<()> {
        self.recovering.store(false, Ordering::SeqCst);
        self.rewriting.store(false, Ordering::SeqCst);
        for queue in self.loaded() {
            self.trim(&queue)?;
        }
        Ok(())
    }

    fn shard(&self, topic: &str) -> &RwLock<QueuesByTopic> {
        &self.shards[by_name::mix(0, topic) as usize % SHARD_COUNT]
    }

    /// Returns the queue, which may not be loaded yet.
    pub(super) fn known(&self, topic: &str, id: QueueId) -> Arc<ConsumeQueue> {
        let shard = self.shard(topic);
        if let Some(queues) = by_name::find(&read_lock(shard), topic)
            && let Ok(at) = position(queues, id)
        {
            return Arc::clone(&queues[at]);
        }
        let mut topics = write_lock(shard);
        let is_batch = self.is_batch(topic);
        let name =
            topics.get_key_value(topic).map_or_else(|| topic.into(), |(name, _)| name.clone());
        let queues = topics.entry(SmolStr::clone(&name)).or_default();
        match position(queues, id) {
            Ok(at) => Arc::clone(&queues[at]),
            Err(at) => {
                let owner = self.next_owner.fetch_add(1, Ordering::Relaxed);
                let queue = Arc::new(ConsumeQueue::new(name, id, owner, is_batch));
                queues.insert(at, Arc::clone(&queue));
                queue
            }
        }
    }

    /// Returns true if the topic has batch queues.
    pub(crate) fn is_batch(&self, topic: &str) -> bool {
        self.any_batch.load(Ordering::Relaxed) && read_lock(&self.batch_topics).contains(topic)
    }

    /// Declares that the topic has batch queues. It must have no messages yet.
    pub(crate) fn set_batch(&self, topic: &str) {
        if self.is_batch(topic) {
            return;
        }
        // A reader may have added them to the table as normal queues.
        let gone = self.forget_if(topic, |batch_topics| {
            self.any_batch.store(true, Ordering::SeqCst);
            batch_topics.insert(Arc::from(topic))
        });
        gone.iter().for_each(|queue| self.forget_files(queue));
    }

    /// Makes the folder of a new batch topic. Without it, every start would take the batch queues
    /// for lost, and read the whole log.
    pub(crate) fn make_batch_folder(&self, topic: &str) -> DiskResult<()> {
        // A disk makes folders only for files.
        let file = self.topic_dir(topic, true).join("new");
        block_in_place(|| {
            self.create_file(&file, 1)?;
            self.disk.remove(&file)
        })
    }

    /// Removes the topic's queues from memory if `change` returns true. The kind of a topic changes only
    /// here, so that all its queues in memory have the same kind.
    fn forget_if(
        &self,
        topic: &str,
        change: impl FnOnce(&mut HashSet<Arc<str>>) -> bool,
    ) -> Vec<Arc<ConsumeQueue>> {
        let mut topics = write_lock(self.shard(topic));
        let forgets = change(&mut write_lock(&self.batch_topics));
        let gone = forgets.then(|| topics.remove(topic)).flatten().unwrap_or_default();
        for queue in &gone {
            queue.mark_deleted();
        }
        gone.into_vec()
    }

    fn forget_files(&self, queue: &ConsumeQueue) {
        self.handles.forget_owner(queue.owner);
        self.handles.forget_owner(Self::extension_owner(queue));
    }

    /// Returns true if extra data is stored for the queue's entries.
    pub(crate) fn extends(&self, queue: &ConsumeQueue) -> bool {
        self.extends && !queue.is_batch()
    }

    /// Returns true if the record's topic has batch queues. Dispatch learns that from the record, because a
    /// broker can copy a record before it knows the topic.
    pub(crate) fn is_batch_record(&self, record: &Record<'_>) -> bool {
        if record.sys_flag() & FLAG_INNER_BATCH != 0
            && record.properties().get(INNER_BASE).is_some()
        {
            self.set_batch(record.topic());
        }
        self.is_batch(record.topic())
    }

    /// Returns the queue, loaded.
    pub(crate) fn get(&self, topic: &str, id: QueueId) -> DiskResult<Arc<ConsumeQueue>> {
        let queue = self.known(topic, id);
        if !queue.is_loaded() {
            self.load(&queue)?;
        }
        Ok(queue)
    }

    /// Like [`get`](Self::get), but remembers a failure that is not caused by the name.
    pub(crate) fn for_append(
        &self,
        topic: &str,
        id: QueueId,
    ) -> Result<Arc<ConsumeQueue>, AppendError> {
        self.get(topic, id).map_err(AppendError::Queue).inspect_err(|error| {
            if !error.is_of_the_message() {
                let queue = self.known(topic, id);
                *lock(&self.unloadable) = Some(queue);
            }
        })
    }

    /// Whether an append has failed because its queue cannot be loaded, and that still holds.
    pub(crate) fn has_unloadable(&self) -> bool {
        lock(&self.unloadable).as_ref().is_some_and(|it| !it.is_loaded() && !it.is_deleted())
    }

    /// Tries to load that queue again, because a broker that has given its role up gets no appends.
    pub(crate) fn retry_unloadable(&self) {
        let queue = lock(&self.unloadable).clone();
        if let Some(queue) = queue.filter(|it| it.is_deleted() || self.load(it).is_ok()) {
            lock(&self.unloadable).take_if(|it| Arc::ptr_eq(it, &queue));
        }
    }

    /// Returns the queue for a reader. A light queue that does not exist is not kept in memory,
    /// because clients can ask for any name.
    pub(crate) fn find(&self, topic: &str, id: QueueId) -> DiskResult<Arc<ConsumeQueue>> {
        if let Some(queue) = self.get_loaded(topic, id) {
            return Ok(queue);
        }
        if !can_have_queues(topic)
            || is_lmq(topic) && !self.exists(topic, id, &self.topic_dir(topic, false))?
        {
            let queue = ConsumeQueue::new(topic.into(), id, NO_OWNER, false);
            queue.set_loaded(true);
            return Ok(Arc::new(queue));
        }
        self.get(topic, id)
    }

    /// Returns the queue, loaded, if it is in memory or has files.
    pub(crate) fn existing(
        &self,
        topic: &str,
        id: QueueId,
    ) -> DiskResult<Option<Arc<ConsumeQueue>>> {
        let dir = || self.topic_dir(topic, self.is_batch(topic)).join(id.to_string());
        match self.get_loaded(topic, id) {
            None if is_storable_topic(topic) && self.exists(topic, id, &dir())? => {
                self.get(topic, id).map(Some)
            }
            loaded => Ok(loaded),
        }
    }

    /// Whether a queue that is not loaded has files in `dir`, or entries that wait for its load.
    fn exists(&self, topic: &str, id: QueueId, dir: &Path) -> DiskResult<bool> {
        Ok(self.is_known(topic, id) || !block_in_place(|| self.disk.list(dir))?.is_empty())
    }

    /// Whether the queue is in memory, loaded or not.
    fn is_known(&self, topic: &str, id: QueueId) -> bool {
        let topics = read_lock(self.shard(topic));
        by_name::find(&topics, topic).is_some_and(|queues| position(queues, id).is_ok())
    }

    /// Returns the queue if it is loaded.
    pub(crate) fn get_loaded(&self, topic: &str, id: QueueId) -> Option<Arc<ConsumeQueue>> {
        let topics = read_lock(self.shard(topic));
        let queues = by_name::find(&topics, topic)?;
        let at = position(queues, id).ok()?;
        queues[at].is_loaded().then(|| Arc::clone(&queues[at]))
    }

    /// Returns the queue offsets of each of these queues that is loaded.
    pub(crate) fn loaded_offsets(
        &self,
        topic: &str,
        ids: impl Iterator<Item = QueueId>,
        with_undispatched: bool,
    ) -> Vec<Option<Range<u64>>> {
        let topics = read_lock(self.shard(topic));
        let queues = by_name::find(&topics, topic).map_or(&[][..], |queues| queues);
        let found = ids.map(|id| Some(&queues[position(queues, id).ok()?]));
        let end = |queue: &ConsumeQueue| if with_undispatched { queue.next() } else { queue.max() };
        found.map(|queue| queue.filter(|it| it.is_loaded()).map(|it| it.min()..end(it))).collect()
    }

    /// Returns the queues in memory, loaded or not, that `is_chosen` accepts. It must take no lock.
    pub(crate) fn known_queues(
        &self,
        is_chosen: impl Fn(&ConsumeQueue) -> bool,
    ) -> Vec<Arc<ConsumeQueue>> {
        let mut known = Vec::new();
        for shard in &self.shards {
            let topics = read_lock(shard);
            known.extend(topics.values().flatten().filter(|queue| is_chosen(queue)).cloned());
        }
        known
    }

    /// Returns every loaded queue.
    pub(crate) fn loaded(&self) -> Vec<Arc<ConsumeQueue>> {
        self.known_queues(ConsumeQueue::is_loaded)
    }

    /// Removes all queues from memory, for a recovery that starts again.
    pub(crate) fn unload(&self) {
        for shard in &self.shards {
            let mut topics = write_lock(shard);
            for queue in topics.values().flatten() {
                // Others may still hold the queue; this tells them not to use it.
                queue.mark_deleted();
                self.forget_files(queue);
            }
            topics.clear();
        }
        lock(&self.dirty).clear();
        lock(&self.changed).clear();
        *lock(&self.deferral) = deferred::DeferredQueues::default();
        self.names.clear();
    }

    /// Returns topics and queue ids that have files or messages, sorted.
    pub(crate) fn list(&self) -> DiskResult<Vec<TopicQueue<String>>> {
        let mut all = BTreeSet::new();
        for dir in [&self.dir, &self.batch_dir] {
            for topic in self.disk.list(dir)?.into_iter().filter(|entry| entry.is_dir) {
                for queue in self.disk.list(&dir.join(&topic.name))? {
                    if let Ok(id) = queue.name.parse() {
                        all.insert(TopicQueue { topic: topic.name.clone(), queue: QueueId(id) });
                    }
                }
            }
        }
        for queue in self.known_queues(|_| true) {
            if queue.max() > 0 || queue.physical_end() > 0 {
                all.insert(TopicQueue { topic: queue.topic.to_string(), queue: queue.id });
            }
        }
        Ok(all.into_iter().collect())
    }

    /// Returns the topic's queues that have files or are in memory, loaded.
    pub(crate) fn of_topic(&self, topic: &str) -> DiskResult<Vec<Arc<ConsumeQueue>>> {
        let folders = self.disk.list(&self.topic_dir(topic, self.is_batch(topic)))?;
        let mut ids: BTreeSet<_> =
            folders.iter().filter_map(|it| it.name.parse().ok().map(QueueId)).collect();
        ids.extend(read_lock(self.shard(topic)).get(topic).into_iter().flatten().map(|it| it.id));
        ids.into_iter().map(|id| self.get(topic, id)).collect()
    }

    /// Returns the end of the newest record of a deleted topic that has been dispatched in this
    /// run. A recovery that begins before it would bring entries of that topic back.
    pub(crate) fn deleted_until(&self) -> u64 {
        self.deleted_until.load(Ordering::SeqCst)
    }

    /// Removes a deleted topic from memory. Records from `end` on belong to a new topic of the same
    /// name. The caller holds the append lock, and stops dispatch until it has called `delete_files`.
    pub(crate) fn detach(&self, topic: &str, end: u64) -> Vec<Arc<ConsumeQueue>> {
        *lock(&self.deleting) = Some(topic.into());
        self.note_deleted(topic, end);
        self.forget_if(topic, |batch_topics| {
            batch_topics.remove(topic);
            true
        })
    }

    /// Makes dispatch skip the topic's records before `end`.
    pub(super) fn note_deleted(&self, topic: &str, end: u64) {
        let mut deleted = lock(&self.deleted);
        let known = deleted.entry(Arc::from(topic)).or_default();
        *known = end.max(*known);
        self.any_deleted.store(true, Ordering::SeqCst);
    }

    /// Returns true if the record at `position` belongs to a deleted topic.
    pub(crate) fn was_deleted(&self, topic: &str, position: u64) -> bool {
        let was_deleted = self.any_deleted.load(Ordering::Relaxed)
            && lock(&self.deleted).get(topic).is_some_and(|end| position < *end);
        if was_deleted {
            self.deleted_until.fetch_max(position + 1, Ordering::SeqCst);
        }
        was_deleted
    }

    /// Forgets the deletions after the end of a truncated log. Returns false if there are none.
    pub(crate) fn forget_deleted_after(&self, log_end: u64) -> bool {
        let mut deleted = lock(&self.deleted);
        let before = deleted.len();
        deleted.retain(|_, end| *end <= log_end);
        deleted.len() < before
    }

    /// The log was cut at `to`. Deletions must not hide the records that come there next.
    pub(crate) fn cut_deleted(&self, to: u64) {
        lock(&self.deleted).values_mut().for_each(|end| *end = to.min(*end));
    }

    /// Forgets deletions before `position`, which dispatch has reached.
    pub(crate) fn forget_deleted(&self, position: u64) {
        if self.any_deleted.load(Ordering::Relaxed) {
            let mut deleted = lock(&self.deleted);
            deleted.retain(|_, end| *end > position);
            self.any_deleted.store(!deleted.is_empty(), Ordering::SeqCst);
        }
    }

    /// Deletes the topic's files, after [`detach`](Self::detach) has returned its queues.
    pub(crate) fn delete_files(
        &self,
        topic: &str,
        detached: &[Arc<ConsumeQueue>],
    ) -> DiskResult<()> {
        let removed = self.remove_topic_files(topic, detached);
        *lock(&self.deleting) = None;
        if removed.is_err() {
            // Queues that were loaded as empty ones may still have files.
            self.forget_if(topic, |_| true);
        }
        removed
    }

    fn remove_topic_files(&self, topic: &str, detached: &[Arc<ConsumeQueue>]) -> DiskResult<()> {
        for queue in detached {
            // The locks also wait for a load or a flush that is creating a file.
            let deferred = queue.loading();
            let end =
                deferred.as_ref().and_then(|it| it.slots.last()).map_or(0, RawQueueEntry::end);
            self.deleted_until.fetch_max(end.max(queue.physical_end()), Ordering::SeqCst);
            self.forget_files(queue);
        }
        self.forget_bounds(topic)?;
        // A topic can have files of both kinds, because delayed messages also arrive while it does not exist.
        for parent in [&self.batch_dir, &self.extension_dir, &self.dir] {
            let dir = topic_folder(parent, topic);
            if parent != &self.dir && !self.disk.exists(&dir) {
                continue;
            }
            for queue in self.disk.list(&dir)?.into_iter().filter(|entry| entry.is_dir) {
                self.disk.remove_dir(&dir.join(&queue.name))?;
            }
            self.disk.remove_dir(&dir)?;
            self.disk.sync_deletions(parent)?;
        }
        self.names.remove(topic);
        Ok(())
    }

    /// Deletes the files of all queues.
    pub(crate) fn delete_all(&self) -> DiskResult<()> {
        self.forget_all_bounds()?;
        self.disk.remove_dir(&self.batch_dir)?;
        self.disk.remove_dir(&self.extension_dir)?;
        self.disk.remove_dir(&self.dir)?;
        // Do this last, because otherwise a reader could load a queue again while its files are
        // deleted.
        self.unload();
        Ok(())
    }

    /// Returns true if there are no normal queues on disk, or if batch topics exist but have no
    /// queues on disk.
    pub(crate) fn is_empty(&self) -> DiskResult<bool> {
        let is_empty = |dir| Ok::<_, DiskError>(self.disk.some_dirs(dir, 1)?.is_empty());
        let has_batch = self.any_batch.load(Ordering::Relaxed);
        Ok(is_empty(&self.dir)? || (has_batch && is_empty(&self.batch_dir)?))
    }
}

/// The lengths of the three kinds of queue files.
pub(crate) struct FileSizes {
    file_size: u64,
    batch_file_size: u64,
    extension_file_size: u64,
}

impl FileSizes {
    /// Fails if the existing files do not have the configured lengths.
    pub(crate) fn find(options: &StoreOptions, disk: &dyn Disk) -> Result<Self, OpenError> {
        let size = |folder: &str, wanted: FileSize, entry_len: usize, key| {
            let dir = options.root.join(folder);
            let found = found_file_size(disk, &dir, entry_len)?;
            // Java: MessageStoreConfig.getMappedFileSizeConsumeQueue rounds up to whole entries.
            let size = wanted.resolve(found).next_multiple_of(entry_len as u64);
            check_file_size(&dir, size, found, key).map(|()| size)
        };
        let (plain, batch) = (options.consume_queue_file_size, options.batch_queue_file_size);
        Ok(Self {
            file_size: size("consumequeue", plain, ENTRY_LEN, "mappedFileSizeConsumeQueue")?,
            batch_file_size: size(
                "batchconsumequeue",
                batch,
                BATCH_ENTRY_LEN,
                "mapperFileSizeBatchConsumeQueue",
            )?,
            extension_file_size: size(
                "consumequeue_ext",
                options.extension_file_size,
                1,
                "mappedFileSizeConsumeQueueExt",
            )?,
        })
    }
}

fn check_file_size(
    dir: &Path,
    file_size: u64,
    found: Option<u64>,
    key: &'static str,
) -> Result<(), OpenError> {
    if file_size == 0 {
        return Err(OpenError::Option { key, value: 0, must: "more than 0" });
    }
    match found {
        Some(found) if found != file_size => Err(OpenError::QueueFileSize {
            dir: dir.to_path_buf(),
            found,
            expected: file_size,
            key,
        }),
        _ => Ok(()),
    }
}

/// Returns true if a record gets a queue entry. Half messages and rolled back messages do not.
pub(crate) fn gets_queue_entry(sys_flag: i32) -> bool {
    let transaction = sys_flag & FLAG_TRANSACTION_MASK;
    transaction != FLAG_TRANSACTION_PREPARED && transaction != FLAG_TRANSACTION_ROLLBACK
}

/// The folder of a topic in `parent`. Names come from clients, so every such path is made here. A
/// name that would lead out of `parent` gives a path that no file system accepts.
pub(crate) fn topic_folder(parent: &Path, topic: &str) -> PathBuf {
    parent.join(if is_storable_topic(topic) { topic } else { "\0" })
}

/// Returns an error if the topic cannot be the name of a directory.
pub(crate) fn check_storable(topic: &str) -> DiskResult<()> {
    if can_have_queues(topic) {
        return Ok(());
    }
    Err(DiskError::new("name a directory", Path::new(topic), std::io::ErrorKind::InvalidFilename))
}

#[cfg(test)]
mod tests;
