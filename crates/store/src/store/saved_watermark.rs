//! The high watermark of a master without elections, from one run to the next.
//!
//! Such a master dispatches its whole log at a start, because new queue offsets and its tables follow
//! from the queues. So consumers need a limit of their own, until the slaves have that part of the log.
//!
//! The watermark is written to the checkpoint file before a producer or a consumer learns of it, and
//! is not synced. So it is exact after the end of a process, but not after a power failure.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;
use skua_protocol::{PhysicalOffset, QueueId, QueueOffset};

use super::Store;
use crate::checkpoint;
use crate::consume_queue::ConsumeQueue;
use crate::disk::{DiskFile, DiskResult};

const NO_LIMIT: u64 = u64::MAX;

pub(super) struct SavedWatermark {
    /// Consumers get no record from here on, although it is dispatched; or [`NO_LIMIT`].
    withheld_from: AtomicU64,
    /// The records before this offset have no copies on the way; [`NO_LIMIT`] while a slave is missing.
    overdue_until: AtomicU64,
    /// The watermark in the file, or [`NO_LIMIT`]. It changes only under the lock of `state`.
    written: AtomicU64,
    state: Mutex<WatermarkFileState>,
}

#[derive(Default)]
struct WatermarkFileState {
    file: Option<Arc<dyn DiskFile>>,
    has_warned: bool,
}

impl Default for SavedWatermark {
    fn default() -> Self {
        Self {
            withheld_from: NO_LIMIT.into(),
            overdue_until: 0.into(),
            written: NO_LIMIT.into(),
            state: Mutex::default(),
        }
    }
}

impl Store {
    /// Keeps the records after the saved high watermark from consumers, and returns that watermark if
    /// there are such records. Call this before anybody reads. If the watermark may be older than the
    /// log (`!is_exact`), it is dropped, because it would hide acknowledged messages.
    pub fn restore_high_watermark(&self, is_exact: bool) -> DiskResult<Option<PhysicalOffset>> {
        let saved = self.checkpoint_file.read_watermark(&*self.disk)?;
        let mut state = lock(&self.saved_watermark.state);
        self.saved_watermark.written.store(saved.unwrap_or(NO_LIMIT), Ordering::SeqCst);
        let saved = saved.filter(|_| is_exact && !self.watermark.is_on());
        let from = saved.filter(|from| *from < self.recovered.end);
        self.saved_watermark.withheld_from.store(from.unwrap_or(NO_LIMIT), Ordering::SeqCst);
        self.write_watermark(&mut state, saved.map_or(NO_LIMIT, |it| it.min(self.recovered.end)));
        Ok(from.map(PhysicalOffset))
    }

    /// Notes for the next start that the records before `end` have their copies. Call this before a client
    /// learns of that. It costs nothing if the file has this watermark, a higher one, or none.
    #[inline]
    pub fn raise_saved_watermark(&self, end: PhysicalOffset) {
        let SavedWatermark { written, state, .. } = &self.saved_watermark;
        if written.load(Ordering::SeqCst) < end.0 {
            let mut state = lock(state);
            self.write_watermark(&mut state, written.load(Ordering::SeqCst).max(end.0));
        }
    }

    /// Saves whether there is a high watermark, after [`show_until`](crate::StoreControl::show_until) with the same
    /// `held`. If consumers may now get the withheld records, returns the topics of these records.
    pub fn save_high_watermark(&self, held: Option<PhysicalOffset>) -> BTreeSet<String> {
        let SavedWatermark { withheld_from, written, state, .. } = &self.saved_watermark;
        let mut state = lock(state);
        let from = withheld_from.load(Ordering::SeqCst);
        let releases = from != NO_LIMIT && held.is_none_or(|held| held.0 >= self.recovered.end);
        let watermark = self.watermark.confirmed().min(if releases { NO_LIMIT } else { from });
        let saved = written.load(Ordering::SeqCst);
        if saved == NO_LIMIT || saved < watermark {
            self.write_watermark(&mut state, watermark);
        }
        if !releases {
            return BTreeSet::new();
        }
        withheld_from.store(NO_LIMIT, Ordering::SeqCst);
        let queues = self.queues.known_queues(|_| true);
        let withheld = queues.iter().filter(|queue| queue.physical_end() > from);
        withheld.map(|queue| queue.topic().to_owned()).collect()
    }

    /// A failure harms no message, so the store goes on.
    fn write_watermark(&self, state: &mut WatermarkFileState, watermark: u64) {
        let written = &self.saved_watermark.written;
        if written.load(Ordering::SeqCst) == watermark {
            return;
        }
        let limit = Some(watermark).filter(|it| *it != NO_LIMIT);
        let file = state.file.take().map_or_else(|| self.checkpoint_file.open(&*self.disk), Ok);
        match file.and_then(|file| checkpoint::write_watermark(&*file, limit).map(|()| file)) {
            Ok(file) => {
                state.file = Some(file);
                written.store(watermark, Ordering::SeqCst);
            }
            Err(cause) if !std::mem::replace(&mut state.has_warned, true) => {
                skua_coverage::warn!(%cause, "the high watermark is not saved; after a restart, consumers may get the newer messages only when a slave follows");
            }
            Err(_) => {}
        }
    }

    /// Notes whether the slaves are there. `copied` is the offset that they have, and 0 without them.
    pub(super) fn note_copies(&self, copied: u64) {
        let until = &self.saved_watermark.overdue_until;
        if copied == 0 {
            until.store(NO_LIMIT, Ordering::SeqCst);
        } else if until.load(Ordering::SeqCst) == NO_LIMIT && copied >= self.confirmed().0 {
            until.store(self.log.appended(), Ordering::SeqCst);
        }
    }

    /// Notes that a send was answered without its copies. An elected master ignores that, because its
    /// unconfirmed records may be rolled back, and so have no place in their queues yet.
    pub fn note_late_copies(&self) {
        if !self.watermark.is_on() {
            self.saved_watermark.overdue_until.fetch_max(self.log.appended(), Ordering::SeqCst);
        }
    }

    /// The physical offset from which records are held, because a slave is missing or late. `None`
    /// while records wait only for the usual round trip.
    #[inline]
    pub fn held_for_slave(&self) -> Option<PhysicalOffset> {
        let SavedWatermark { withheld_from, overdue_until, .. } = &self.saved_watermark;
        let (withheld, confirmed) =
            (withheld_from.load(Ordering::SeqCst), self.watermark.confirmed());
        let is_overdue =
            confirmed < overdue_until.load(Ordering::SeqCst) && confirmed < self.log.appended();
        (is_overdue || withheld != NO_LIMIT).then(|| PhysicalOffset(confirmed.min(withheld)))
    }

    /// Counts the messages from `position` on, in the loaded queues of the topics that `counts` accepts.
    /// Reads the disk.
    pub fn count_messages_from(
        &self,
        position: PhysicalOffset,
        counts: impl Fn(&str) -> bool,
    ) -> u64 {
        let has_held = self.held_for_slave().is_some();
        let count = |queue: &Arc<ConsumeQueue>| {
            let search = || self.offset_by_position(queue.topic(), queue.id(), position).ok();
            let first = (queue.physical_end() > position.0).then(search).flatten();
            let end = if has_held { queue.next() } else { queue.max() };
            end.saturating_sub(first.map_or(queue.max(), |first| first.0))
        };
        self.queues.loaded().iter().filter(|queue| counts(queue.topic())).map(count).sum()
    }

    /// From where consumers get no records of this queue, if it has such records.
    #[inline]
    pub(super) fn withheld_from(&self, queue: &ConsumeQueue) -> Option<PhysicalOffset> {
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
