//! Entries that recovery has found for queues which it does not load.
//!
//! Loading a queue takes a dozen system calls, and a start after a crash may find records of
//! 200,000 queues. So recovery loads only the first queues, which show whether many queue files are
//! lost. The entries of the other queues wait in memory until the queue is used, or until the next
//! checkpoint needs them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::sync::lock;
use smol_str::SmolStr;

use super::queue::DeferredEntries;
use super::{ConsumeQueue, ConsumeQueues, RawQueueEntry};
use crate::disk::DiskResult;

/// The queues whose entries wait.
#[derive(Debug, Default)]
pub(super) struct DeferredQueues {
    /// The number of queues that recovery still loads at once.
    loads: usize,
    /// The number of further entries that may wait. Recovery loads the queues of later ones.
    room: usize,
    /// Whether a topic had a folder when recovery met it first.
    has_folder: HashMap<SmolStr, bool>,
    /// Some of these may be loaded by now.
    pub queues: Vec<Arc<ConsumeQueue>>,
}

impl ConsumeQueues {
    /// Makes recovery load only `loads` queues, or all queues with `None`.
    pub(crate) fn defer_after(&self, loads: Option<usize>) {
        let mut deferral = lock(&self.deferral);
        deferral.loads = loads.unwrap_or(0);
        deferral.has_folder = HashMap::new();
        // Entries also come while a checkpoint runs.
        let room = 2 * self.checkpoint_entries;
        deferral.room = if loads.is_some() && !self.extends { room } else { 0 };
    }

    /// Keeps new entries of a queue for its load, and returns true. Otherwise loads the queue.
    pub(crate) fn defer_or_load(
        &self,
        queue: &Arc<ConsumeQueue>,
        first: u64,
        slots: &[RawQueueEntry],
    ) -> DiskResult<bool> {
        if queue.is_loaded() {
            return Ok(false);
        }
        if self.recovering.load(Ordering::Relaxed) && self.defer(queue, first, slots) {
            return Ok(true);
        }
        self.load(queue).map(|()| false)
    }

    fn defer(&self, queue: &Arc<ConsumeQueue>, first: u64, slots: &[RawQueueEntry]) -> bool {
        let mut deferred = queue.loading();
        let mut deferral = lock(&self.deferral);
        if deferral.loads > 0 {
            deferral.loads -= 1;
            return false;
        }
        let follows = deferred.as_ref().is_none_or(|it| it.first + it.slots.len() as u64 == first);
        if !follows || queue.is_batch() || slots.len() > deferral.room {
            return false;
        }
        // Recovery must see that gap now, so that one pass over the log fills it for all queues.
        if deferred.is_none() && first > 0 && !self.has_folder(&queue.topic, &mut deferral) {
            return false;
        }
        deferral.room -= slots.len();
        self.new_entries.fetch_add(slots.len(), Ordering::Relaxed);
        let deferred = deferred.get_or_insert_with(|| {
            deferral.queues.push(Arc::clone(queue));
            self.names.insert(&queue.topic);
            let from = self.trusted.load(Ordering::SeqCst);
            Box::new(DeferredEntries { from, first, slots: Vec::new() })
        });
        deferred.slots.extend_from_slice(slots);
        queue.state().physical_end = slots.last().map_or(0, RawQueueEntry::end);
        true
    }

    fn has_folder(&self, topic: &SmolStr, deferral: &mut DeferredQueues) -> bool {
        let look = || self.disk.exists(&self.topic_dir(topic, false));
        *deferral.has_folder.entry(topic.clone()).or_insert_with(look)
    }

    /// Loads all queues whose entries wait. A checkpoint must do this first.
    pub(crate) fn load_deferred(&self) -> DiskResult<()> {
        loop {
            // The queue stays in the list meanwhile, so that a second caller waits for it, too.
            let Some(queue) = lock(&self.deferral).queues.last().cloned() else { return Ok(()) };
            if !queue.is_deleted() {
                self.load(&queue).or_else(|cause| queue.is_deleted().then_some(()).ok_or(cause))?;
            }
            lock(&self.deferral).queues.pop_if(|last| Arc::ptr_eq(last, &queue));
        }
    }
}
