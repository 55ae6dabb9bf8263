//! The high watermark of a master without elections, from one run to the next.
//!
//! Such a master dispatches its whole log at a start, because new queue offsets and its tables follow
//! from the queues. So consumers need a limit of their own, until the slaves have that part of the log.
//!
//! The watermark is written to the checkpoint file at each change, and is not synced. So it is exact
//! after the end of a process, but not after a power failure.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;
use skua_protocol::{PhysicalOffset, QueueId, QueueOffset};

use super::Store;
use crate::checkpoint;
use crate::consume_queue::Queue;
use crate::disk::{DiskFile, DiskResult};

const NO_LIMIT: u64 = u64::MAX;

pub(super) struct SavedWatermark {
    /// Consumers get no record from here on, although it is dispatched; or [`NO_LIMIT`].
    withheld_from: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The watermark in the file.
    written: Option<u64>,
    file: Option<Arc<dyn DiskFile>>,
    has_warned: bool,
}

impl Default for SavedWatermark {
    fn default() -> Self {
        Self { withheld_from: AtomicU64::new(NO_LIMIT), state: Mutex::default() }
    }
}

impl Store {
    /// Keeps the records after the saved high watermark from consumers, and returns that watermark if
    /// there are such records. Call this before anybody reads. If the watermark may be older than the
    /// log (`!is_exact`), it is dropped, because it would hide acknowledged messages.
    pub fn restore_high_watermark(&self, is_exact: bool) -> DiskResult<Option<PhysicalOffset>> {
        let saved = self.checkpoint_file.read_watermark(&*self.disk)?;
        let mut state = lock(&self.saved_watermark.state);
        state.written = saved;
        let saved = saved.filter(|_| is_exact && !self.watermark.is_on());
        let from = saved.filter(|from| *from < self.recovered.end);
        self.saved_watermark.withheld_from.store(from.unwrap_or(NO_LIMIT), Ordering::SeqCst);
        self.write_watermark(&mut state, saved.map(|saved| saved.min(self.recovered.end)));
        Ok(from.map(PhysicalOffset))
    }

    /// Saves the high watermark after [`show_until`](Self::show_until) with the same `held`. If consumers
    /// may now get the withheld records, returns the topics of these records.
    pub fn save_high_watermark(&self, held: Option<PhysicalOffset>) -> BTreeSet<String> {
        let SavedWatermark { withheld_from, state } = &self.saved_watermark;
        let mut state = lock(state);
        let mut released = BTreeSet::new();
        let from = withheld_from.load(Ordering::SeqCst);
        if from != NO_LIMIT && held.is_none_or(|held| held.0 >= self.recovered.end) {
            withheld_from.store(NO_LIMIT, Ordering::SeqCst);
            let queues = self.queues.loaded();
            let withheld = queues.iter().filter(|queue| queue.physical_end() > from);
            released.extend(withheld.map(|queue| queue.topic().to_owned()));
        }
        let watermark = withheld_from.load(Ordering::SeqCst).min(self.watermark.confirmed());
        self.write_watermark(&mut state, Some(watermark).filter(|it| *it != NO_LIMIT));
        released
    }

    /// A failure harms no message, so the store goes on.
    fn write_watermark(&self, state: &mut State, watermark: Option<u64>) {
        if state.written == watermark {
            return;
        }
        let file = state.file.take().map_or_else(|| self.checkpoint_file.open(&*self.disk), Ok);
        match file.and_then(|file| checkpoint::write_watermark(&*file, watermark).map(|()| file)) {
            Ok(file) => (state.file, state.written) = (Some(file), watermark),
            Err(cause) if !std::mem::replace(&mut state.has_warned, true) => {
                tracing::warn!(%cause, "the high watermark is not saved for the next start");
            }
            Err(_) => {}
        }
    }

    /// From where consumers get no records of this queue, if it has such records.
    #[inline]
    pub(super) fn withheld_from(&self, queue: &Queue) -> Option<PhysicalOffset> {
        let from = self.saved_watermark.withheld_from.load(Ordering::SeqCst);
        (from != NO_LIMIT && queue.physical_end() > from).then_some(PhysicalOffset(from))
    }

    /// Like [`max_offset`](Self::max_offset), without the messages that consumers must not get yet. Reads
    /// the disk if the queue has such messages.
    pub fn consumable_end(&self, topic: &str, queue_id: QueueId) -> Option<QueueOffset> {
        let queue = self.queues.find(topic, queue_id).ok()?;
        match self.withheld_from(&queue) {
            Some(from) => self.offset_by_position(topic, queue_id, from).ok(),
            None => (queue.max() > 0).then(|| QueueOffset(queue.max())),
        }
    }
}
