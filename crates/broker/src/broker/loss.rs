//! Keeps consumers from skipping messages after a loss.
//!
//! Old offsets are in two places. The saved ones are corrected before their queue is used. Consumers
//! bring the others during the [pause](crate::tables::pause).

use std::sync::atomic::Ordering;

use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{DiskError, Store};

use crate::delay::DelayLevels;
use crate::group_queue::GroupQueue;
use crate::role::{Role, RoleState};
use crate::tables::{METADATA_QUEUE_ID, MetadataTables, records_in};

const OFFSETS_CORRECTED_TEXT: &str =
    "saved offsets after the end of their queue were set to that end";

impl super::Broker {
    /// Whether the pause after a possible loss holds messages back.
    pub fn is_paused(&self) -> bool {
        self.tables.pause.log_end().is_some()
    }

    /// Reports that `ms` of a pause have passed, and whether a name server that knows this broker has
    /// answered in them. Ends the pause when its time is over.
    pub async fn count_pause(&self, ms: u64, is_registered: bool) {
        let (pause, slave) = (&self.tables.pause, self.slave());
        let pause_ms = self.settings().broker.pause_after_loss_ms.unsigned_abs();
        let is_over = pause.count(ms, is_registered) >= pause_ms;
        // No record will end the pause of such a slave, perhaps for days.
        let is_alone =
            slave.follows_java() || !self.replica_set.has_elections && !slave.sees_master();
        match self.role() {
            Role::Slave(_) if !is_alone => pause.leave_to_master(),
            Role::Slave(_) if is_over => pause.release(),
            // The operator's way out also works while the disk takes no record.
            Role::Master if pause_ms == 0 => {
                _ = self.end_pause().await;
                pause.release_if_ended();
            }
            Role::Master if is_over => _ = self.end_pause().await,
            _ => {}
        }
    }

    /// Consumers get the new messages only when no failure can undo the end of the pause, because a pause
    /// that returned would send them back to its beginning.
    async fn end_pause(&self) -> Option<()> {
        let epoch = self.metadata_log().led_epoch()?;
        self.tables.pause.note_end();
        let end = self.metadata_log().log_for_answer(false).ok()?;
        self.store.flushed(end).await.ok()?;
        self.store.confirmed_when(end, epoch).await.ok()?;
        self.tables.pause.release_if_ended();
        Some(())
    }
}

/// Decides how far consumers may pull, and corrects saved offsets.
pub(crate) struct ConsumerOffsetGuard<'a> {
    pub(super) store: &'a Store,
    pub(super) tables: &'a MetadataTables,
    pub(super) delay: &'a DelayLevels,
    pub(super) role: &'a RoleState,
}

impl ConsumerOffsetGuard<'_> {
    /// The end of a queue for consumers during a pause. A greater offset is from before the loss.
    #[inline]
    pub(crate) fn paused_end(&self, topic: &str, queue: QueueId) -> Option<i64> {
        Some(self.end_at(topic, queue, self.tables.pause.log_end()?)?.0 as i64)
    }

    /// The physical offset at which pulls stop now. At a replica, they also stop at the first
    /// metadata record that is not applied yet, because it may begin a pause or delete the topic.
    /// Call this after the read.
    #[inline]
    pub(crate) fn held_from(&self) -> Option<PhysicalOffset> {
        // In this order, because a record counts as read only after its pause has begun.
        let read = self.tables.records_read();
        let unread = (self.role.is_slave() && read < records_in(self.store)).then(|| {
            self.store.physical_offset(METADATA_TOPIC, METADATA_QUEUE_ID, QueueOffset(read))
        });
        unread.flatten().into_iter().chain(self.tables.pause.log_end()).min()
    }

    /// Whether this is a replica that still has the tables of its files, although its log has more to
    /// say. No file has the pause, so it must serve no pull.
    #[inline]
    pub(crate) fn may_miss_pause(&self) -> bool {
        let Self { store, tables, .. } = self;
        !tables.knows_pause.load(Ordering::SeqCst)
            && (store.dispatched().0 < store.recovered().end.min(store.appended().0)
                || tables.records_read() < records_in(store))
    }

    /// The queue offset after the last message before `position`. May read the disk.
    pub(crate) fn end_at(
        &self,
        topic: &str,
        queue: QueueId,
        position: PhysicalOffset,
    ) -> Option<QueueOffset> {
        self.store.offset_by_position(topic, queue, position).ok()
    }

    /// Whether this is a slave that lacks the message before `offset`. It may be late, or lost.
    pub(crate) fn is_behind(&self, topic: &str, queue: QueueId, offset: i64) -> bool {
        self.role.is_slave()
            && offset > self.store.max_offset(topic, queue).map_or(0, |end| end.0 as i64)
    }

    /// Sets every saved offset after the end of its queue to that end. Call this before the broker
    /// serves anybody as master, and after it has begun to note its changes.
    ///
    /// In the log, each offset comes after its messages. So such an offset is wrong only if this store
    /// has lost the files of the queue, and it is enough to [check it](Self::queue_loaded) at the load.
    pub(crate) fn correct_offsets(&self, is_from_log: bool, now: Millis) -> Result<(), DiskError> {
        let end_of = |topic: &str, queue: i32, is_logged: bool| match u32::try_from(queue) {
            Ok(queue) if !is_logged || self.store.is_queue_loaded(topic, QueueId(queue)) => {
                self.store.end_of_queue(topic, QueueId(queue)).map(|end| end.0 as i64)
            }
            _ => Ok(i64::MAX),
        };
        // The loads come first, because other groups may have offsets from the log in these queues.
        self.tables
            .offsets
            .begin_checks(|key, is_logged| end_of(key.topic, key.queue, is_logged).map(drop))?;
        let mut corrected = 0;
        let mut example = None;
        self.tables.offsets.begin_checks(|key, is_logged| {
            let GroupQueue { topic, group, queue } = key;
            let end = end_of(topic, queue, is_logged)?;
            if end < i64::MAX && self.tables.offsets.check(key, end, now) {
                corrected += 1;
                example.get_or_insert_with(|| format!("{group} in {topic}:{queue}"));
            }
            Ok::<_, DiskError>(())
        })?;
        let pops =
            self.tables.orders.forget_after(|topic, queue| end_of(topic, queue, is_from_log))?;
        let delays = self.delay.correct(self.store)?;
        if corrected + pops + delays > 0 {
            skua_coverage::warn!(
                consumers = corrected,
                ordered_pops = pops,
                delay_levels = delays,
                example,
                "{OFFSETS_CORRECTED_TEXT}"
            );
        }
        Ok(())
    }

    /// Corrects the unchecked offsets of a queue that ends at `end`. Returns true if there were any.
    pub(crate) fn queue_loaded(
        &self,
        topic: &str,
        queue: QueueId,
        end: QueueOffset,
        now: Millis,
    ) -> bool {
        let mut groups = self.tables.offsets.groups_of(topic);
        groups.retain(|group| {
            self.tables.offsets.check(
                GroupQueue { topic, group: &**group, queue }.into(),
                end.0 as i64,
                now,
            )
        });
        if let Some(example) = groups.first() {
            let example = format!("{example} in {topic}:{queue}");
            skua_coverage::warn!(consumers = groups.len(), example, "{OFFSETS_CORRECTED_TEXT}");
        }
        !groups.is_empty()
    }
}
