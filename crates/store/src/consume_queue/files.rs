//! The files of the queues: reading and flushing entries.

use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::sync::lock;
use smol_str::SmolStr;

use super::entry::{ENTRY_LEN, RawQueueEntry};
use super::queue::{ConsumeQueue, QueueState};
use super::{ConsumeQueueEntry, ConsumeQueues, merge};
use crate::disk::{
    BlockingMode, Disk, DiskError, DiskFile, DiskResult, FileAllocation, FileSystem,
};
use crate::file_names::base_of;
use crate::flush::DirtyQueues;
use crate::handles::FileKey;

/// Page size for the flush rules.
const PAGE_SIZE: u64 = 4096;

impl ConsumeQueues {
    pub(super) fn queue_dir(&self, queue: &ConsumeQueue) -> PathBuf {
        self.topic_dir(&queue.topic, queue.is_batch()).join(queue.id.to_string())
    }

    fn path(&self, queue: &ConsumeQueue, base: u64) -> PathBuf {
        self.queue_dir(queue).join(format!("{base:020}"))
    }

    pub(super) fn topic_dir(&self, topic: &str, is_batch: bool) -> PathBuf {
        super::topic_folder(if is_batch { &self.batch_dir } else { &self.dir }, topic)
    }

    /// Returns the length of each of the queue's files in bytes.
    pub(super) fn file_size(&self, queue: &ConsumeQueue) -> u64 {
        if queue.is_batch() { self.batch_file_size } else { self.file_size }
    }

    /// Returns the first byte of the file that contains the queue's byte `at`.
    pub(super) fn base(&self, queue: &ConsumeQueue, at: u64) -> u64 {
        let file_size = self.file_size(queue);
        at / file_size * file_size
    }

    pub(super) fn file(&self, queue: &ConsumeQueue, base: u64) -> DiskResult<Arc<dyn DiskFile>> {
        self.handles.get(FileKey { owner: queue.owner, base }, || self.path(queue, base))
    }

    /// Returns the file if it is open.
    pub(super) fn open_file(&self, queue: &ConsumeQueue, base: u64) -> Option<Arc<dyn DiskFile>> {
        self.handles.find(FileKey { owner: queue.owner, base })
    }

    /// Reads from the queue's byte `at` on, inside one file. Opening a file waits for the disk.
    pub(super) fn read(
        &self,
        queue: &ConsumeQueue,
        at: u64,
        into: &mut [u8],
        wait: BlockingMode,
    ) -> DiskResult<()> {
        let base = self.base(queue, at);
        let file = match self.open_file(queue, base) {
            Some(file) => file,
            None if wait == BlockingMode::Never => {
                return Err(DiskError::new("open", &self.dir, io::ErrorKind::WouldBlock));
            }
            None => self.file(queue, base)?,
        };
        file.read(into, at - base, wait)
    }

    /// Like [`file`](Self::file), but replaces a file that has vanished by an empty one. Reads then
    /// rebuild its entries.
    pub(super) fn file_or_new(
        &self,
        queue: &ConsumeQueue,
        base: u64,
    ) -> DiskResult<Arc<dyn DiskFile>> {
        match self.file(queue, base) {
            Err(cause) if cause.is_not_found() && self.can_heal(queue) && !queue.is_deleted() => {
                self.disk.create(&cause.path, self.file_size(queue), FileAllocation::Sparse)
            }
            file => file,
        }
    }

    /// Creates the file at `base` and adds it to the queue's files.
    pub(super) fn add_file(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
        base: u64,
    ) -> DiskResult<Arc<dyn DiskFile>> {
        let path = self.path(queue, base);
        if queue.is_deleted() {
            // A flush that is late must not bring the folder back.
            return Err(DiskError::new("create", &path, io::ErrorKind::NotFound));
        }
        let file_size = self.file_size(queue);
        let file = self.create_file(&path, file_size)?;
        self.handles.insert(FileKey { owner: queue.owner, base }, Arc::clone(&file));
        if state.files.is_empty() {
            state.files = base..base + file_size;
        } else {
            state.files.end = base + file_size;
        }
        Ok(file)
    }

    /// Creates a file after the end of a queue. A file that is already there has nothing of this queue. It
    /// is replaced, because one topic must not stop all writes.
    pub(super) fn create_file(&self, path: &Path, len: u64) -> DiskResult<Arc<dyn DiskFile>> {
        let create = || self.disk.create(path, len, FileAllocation::Sparse);
        match create() {
            Err(error) if error.cause.kind() == io::ErrorKind::AlreadyExists => {
                skua_coverage::warn!(path = %path.display(), "a file of a former queue is replaced");
                self.disk.remove(path)?;
                create()
            }
            created => created,
        }
    }

    pub(super) fn remove_file(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
        base: u64,
    ) -> DiskResult<()> {
        let file_size = self.file_size(queue);
        self.handles.forget(FileKey { owner: queue.owner, base });
        self.disk.remove(&self.path(queue, base))?;
        if base == state.files.start {
            state.files.start = base + file_size;
        }
        if base + file_size == state.files.end {
            state.files.end = base;
        }
        if state.files.start >= state.files.end {
            state.files = 0..0;
        }
        Ok(())
    }

    /// Reads the entry at `index` from its file. The entry must not be one of those that are only
    /// in memory.
    pub(super) fn slot(&self, queue: &ConsumeQueue, index: u64) -> DiskResult<RawQueueEntry> {
        let at = index * ENTRY_LEN as u64;
        let base = self.base(queue, at);
        let mut bytes = [0; ENTRY_LEN];
        self.file(queue, base)?.read_at(&mut bytes, at - base)?;
        Ok(RawQueueEntry::decode(&bytes))
    }

    /// Appends up to `count` entries from queue offset `from` on to `out`, fewer at the end of the
    /// queue. For a batch queue, appends the entries of the next `count` messages.
    pub(crate) fn entries(
        &self,
        queue: &ConsumeQueue,
        from: u64,
        count: usize,
        wait: BlockingMode,
        out: &mut Vec<ConsumeQueueEntry>,
    ) -> DiskResult<()> {
        if from >= queue.max() {
            return Ok(());
        }
        if queue.is_batch() {
            return self.batches(queue, from, count, wait, out);
        }
        // The requested entries that are only in memory, if the first ones are in files.
        let newest: Vec<ConsumeQueueEntry>;
        let to = {
            let state = queue.state();
            // The end changes only under this lock. It moves back when a replica empties the queue.
            let end = queue.max();
            if from >= end {
                return Ok(());
            }
            let to = end.min(from + count as u64);
            let tail_start = end - state.tail.len() as u64;
            let in_memory = |range: Range<u64>| {
                let slots = (range.start - tail_start) as usize..(range.end - tail_start) as usize;
                state.tail.range(slots).zip(range).map(|(slot, index)| slot.at(index))
            };
            if from >= tail_start {
                out.extend(in_memory(from..to));
                return Ok(());
            }
            let written = end - state.unwritten as u64;
            newest = in_memory(written..to.max(written)).collect();
            to.min(written)
        };
        let mut index = from;
        let mut bytes = Vec::new();
        while index < to {
            let at = index * ENTRY_LEN as u64;
            let base = self.base(queue, at);
            let end = (to * ENTRY_LEN as u64).min(base + self.file_size(queue));
            bytes.resize((end - at) as usize, 0);
            self.read(queue, at, &mut bytes, wait)?;
            let (slots, _) = bytes.as_chunks::<ENTRY_LEN>();
            out.extend(
                slots
                    .iter()
                    .zip(index..)
                    .map(|(slot, index)| RawQueueEntry::decode(slot).at(index)),
            );
            index = end / ENTRY_LEN as u64;
        }
        out.extend(newest);
        Ok(())
    }

    /// Returns the entry of the message at queue offset `index`; `None` after the end of the queue.
    pub(crate) fn entry(
        &self,
        queue: &ConsumeQueue,
        index: u64,
        wait: BlockingMode,
    ) -> DiskResult<Option<ConsumeQueueEntry>> {
        let mut entries = Vec::with_capacity(1);
        self.entries(queue, index, 1, wait, &mut entries)?;
        Ok(entries.first().copied())
    }

    /// Returns the first queue offset of the file after the one that contains `index`. For a batch
    /// queue, returns the next index.
    pub(crate) fn next_file(&self, queue: &ConsumeQueue, index: u64) -> u64 {
        if queue.is_batch() {
            return index + 1;
        }
        (self.base(queue, index * ENTRY_LEN as u64) + self.file_size) / ENTRY_LEN as u64
    }

    pub(super) fn note_dirty(
        &self,
        queue: &Arc<ConsumeQueue>,
        state: &mut QueueState,
        written: Range<u64>,
    ) {
        if state.dirty.is_none() {
            lock(&self.dirty).push(Arc::clone(queue));
        }
        state.mark_dirty(written);
    }

    pub(crate) fn dirty(&self) -> DirtyQueues {
        let deferred = lock(&self.deferral).queues.len();
        let queues = deferred + lock(&self.dirty).len();
        DirtyQueues { queues, entries: self.new_entries.load(Ordering::Relaxed) }
    }

    fn take_dirty(&self) -> Vec<Arc<ConsumeQueue>> {
        self.new_entries.store(0, Ordering::Relaxed);
        std::mem::take(&mut *lock(&self.dirty))
    }

    pub(super) fn note_changed(&self, queue: &Arc<ConsumeQueue>) {
        lock(&self.changed).push(Arc::clone(queue));
    }

    /// Makes all entries durable. A sync of each file would wait for the disk each time, so many
    /// queues get one sync of their file system.
    pub(crate) fn flush_all(&self) -> DiskResult<()> {
        self.load_deferred()?;
        let holds_queues = |file_system: &&dyn FileSystem| {
            let dirs = [&self.dir, &self.batch_dir, &self.extension_dir];
            dirs.iter().all(|dir| file_system.holds(dir) || !self.disk.exists(dir))
        };
        let are_many = self.dirty().queues >= self.sync_at_once_from;
        match self.file_system.as_deref().filter(|_| are_many).filter(holds_queues) {
            Some(file_system) => self.flush_at_once(file_system),
            None => self.flush(0),
        }
    }

    /// Writes the entries that are only in memory. Syncs the files of queues with at least
    /// `least_pages` dirty pages.
    pub(crate) fn flush(&self, least_pages: u64) -> DiskResult<()> {
        let mut dirty = self.take_dirty();
        let mut result = Ok(());
        let mut later = Vec::new();
        let mut new_in = HashSet::new();
        while let Some(queue) = dirty.pop() {
            if queue.is_deleted() {
                continue;
            }
            let mut state = queue.state();
            let Some(range) = state.dirty.clone() else { continue };
            let is_small = range.end / PAGE_SIZE - range.start / PAGE_SIZE < least_pages;
            let written = self.write_out(&queue, &mut state);
            if written.is_ok() && !is_small {
                state.dirty = None;
            }
            drop(state);
            let synced = written.and_then(|()| {
                if is_small {
                    return Ok(false);
                }
                self.sync_range(&queue, range.clone(), &mut new_in).map(|()| true)
            });
            match synced {
                Ok(true) => self.note_changed(&queue),
                Ok(false) => later.push(queue),
                Err(_) if queue.is_deleted() => {}
                Err(cause) => {
                    queue.state().mark_dirty(range);
                    later.push(queue);
                    result = Err(cause);
                    break;
                }
            }
        }
        later.append(&mut dirty);
        lock(&self.dirty).append(&mut later);
        result.and_then(|()| self.sync_topics(&new_in))
    }

    fn flush_at_once(&self, file_system: &dyn FileSystem) -> DiskResult<()> {
        let mut dirty = self.take_dirty();
        // Queues that were loaded together often have their folders and inodes in the same blocks.
        dirty.sort_by_cached_key(|queue| queue.owner);
        let mut flushed = Vec::with_capacity(dirty.len());
        let mut synced = Ok(());
        for queue in dirty.into_iter().filter(|queue| !queue.is_deleted()) {
            let mut state = queue.state();
            if synced.is_ok() {
                synced = self.write_out(&queue, &mut state);
                synced = synced.or_else(|cause| queue.is_deleted().then_some(()).ok_or(cause));
            }
            let units = state.extension.as_mut().and_then(|extension| extension.dirty.take());
            let entries = state.dirty.take();
            drop(state);
            flushed.push((queue, entries, units));
        }
        let synced = synced.and_then(|()| file_system.sync());
        if synced.is_ok() {
            lock(&self.changed).extend(flushed.into_iter().map(|(queue, ..)| queue));
            return Ok(());
        }
        for (queue, entries, units) in flushed {
            let mut state = queue.state();
            if let Some((extension, units)) = state.extension.as_mut().zip(units) {
                merge(&mut extension.dirty, units);
            }
            if let Some(entries) = entries {
                self.note_dirty(&queue, &mut state, entries);
            }
        }
        synced
    }

    /// Syncs the folders of the topics, and the folders that contain them. Each topic comes with the kind of
    /// its queue (true for batches), because a deletion may have changed the kind of the topic since.
    fn sync_topics(&self, topics: &HashSet<(SmolStr, bool)>) -> DiskResult<()> {
        if topics.is_empty() {
            return Ok(());
        }
        for (topic, is_batch) in topics {
            // The topic may have been deleted in the meantime.
            self.disk.sync_deletions(&self.topic_dir(topic, *is_batch))?;
        }
        for (dir, is_batch) in [(&self.dir, false), (&self.batch_dir, true)] {
            if topics.iter().any(|(_, has_batches)| *has_batches == is_batch) {
                self.disk.sync_dir(dir)?;
            }
        }
        Ok(())
    }

    /// Makes a range of the queue's bytes durable. Adds the topic to `new_in` if its folder may
    /// have new entries, because many queues share that folder.
    fn sync_range(
        &self,
        queue: &ConsumeQueue,
        range: Range<u64>,
        new_in: &mut HashSet<(SmolStr, bool)>,
    ) -> DiskResult<()> {
        self.sync_extension(queue)?;
        let mut base = self.base(queue, range.start);
        while base < range.end {
            let file = match self.file(queue, base) {
                // The file may have expired meanwhile, or the queue may have started again.
                Err(cause) if cause.is_not_found() => {
                    let state = queue.state();
                    state.files.contains(&base).then(|| self.file(queue, base)).transpose()?
                }
                file => Some(file?),
            };
            file.map_or(Ok(()), |file| file.sync())?;
            base += self.file_size(queue);
        }
        let dir = self.queue_dir(queue);
        if range.start == self.base(queue, range.start) {
            // The range contains the start of the first file, and its directories may be new as
            // well.
            self.disk.sync_dir(&dir)?;
            new_in.insert((queue.topic.clone(), queue.is_batch()));
        } else if self.base(queue, range.end - 1) != self.base(queue, range.start) {
            self.disk.sync_dir(&dir)?;
        }
        Ok(())
    }

    /// Frees the written entries of the queues that have changed since the last checkpoint, and saves
    /// their bounds. Call this after [`flush_all`](Self::flush_all).
    pub(crate) fn prepare_checkpoint(&self) -> DiskResult<()> {
        let mut changed = std::mem::take(&mut *lock(&self.changed));
        changed.sort_by_cached_key(|queue| queue.owner);
        changed.dedup_by_key(|queue| queue.owner);
        changed.iter().for_each(|queue| queue.state().free_written());
        self.save_bounds(changed)
    }
}

/// Maximum number of files checked for their length.
const CHECKED_FILES_MAX: usize = 16;

/// Returns the most frequent length of the first queue files found; `None` if there are no files.
pub(crate) fn found_file_size(
    disk: &dyn Disk,
    dir: &Path,
    entry_len: usize,
) -> DiskResult<Option<u64>> {
    let mut found = Vec::new();
    // There may be a million topics, but the first ones nearly always have enough files.
    'files: for most in [4 * CHECKED_FILES_MAX, usize::MAX] {
        found.clear();
        let topics = disk.some_dirs(dir, most)?;
        for topic in topics.iter().map(|name| dir.join(name)) {
            for queue in disk.some_dirs(&topic, usize::MAX)? {
                for file in disk.list(&topic.join(queue))? {
                    if !file.is_dir && file.len > 0 && base_of(&file.name).is_some() {
                        found.push(file.len);
                    }
                    if found.len() >= CHECKED_FILES_MAX {
                        break 'files;
                    }
                }
            }
        }
        if topics.len() < most {
            break;
        }
    }
    let votes = |len: u64| found.iter().filter(|other| **other == len).count();
    let whole = |len: u64| len.is_multiple_of(entry_len as u64);
    Ok(found.iter().copied().max_by_key(|len| (votes(*len), whole(*len), *len)))
}
