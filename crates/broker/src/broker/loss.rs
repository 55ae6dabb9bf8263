//! Keeps consumers from skipping messages after a loss.
//!
//! Old offsets are in two places. The saved ones are corrected before the broker serves. Consumers
//! bring the others during the [pause](crate::tables::pause).

use skua_protocol::names::TABLES_TOPIC;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{DiskError, Store};

use crate::delay::DelayLevels;
use crate::group_queue::GroupQueue;
use crate::role::RoleState;
use crate::tables::{QUEUE, Tables, records_in};

/// Decides how far consumers may pull, and corrects saved offsets.
pub(crate) struct LossGuard<'a> {
    pub(super) store: &'a Store,
    pub(super) tables: &'a Tables,
    pub(super) delay: &'a DelayLevels,
    pub(super) role: &'a RoleState,
}

impl LossGuard<'_> {
    /// The end of a queue for consumers during a pause. A greater offset is from before the loss.
    #[inline]
    pub(crate) fn paused_end(&self, topic: &str, queue: QueueId) -> Option<i64> {
        Some(self.end_at(topic, queue, self.tables.pause.log_end()?)?.0 as i64)
    }

    /// The physical offset from which on pulls get no messages now. At a replica this is also the first
    /// record of tables that is not applied yet, because it may begin a pause or delete the topic.
    /// Call this after the read.
    #[inline]
    pub(crate) fn held_from(&self) -> Option<PhysicalOffset> {
        // In this order, because a record counts as read only after its pause has begun.
        let read = self.tables.records_read();
        let unread = (self.role.is_slave() && read < records_in(self.store))
            .then(|| self.store.physical_offset(TABLES_TOPIC, QUEUE, QueueOffset(read)));
        unread.flatten().into_iter().chain(self.tables.pause.log_end()).min()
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
    pub(crate) fn correct_offsets(&self, now: Millis) -> Result<(), DiskError> {
        let end_of = |topic: &str, queue: i32| match u32::try_from(queue) {
            Ok(queue) => self.store.end_of_queue(topic, QueueId(queue)).map(|end| end.0 as i64),
            Err(_) => Ok(i64::MAX),
        };
        let mut corrected = 0;
        let mut example = None;
        for (topic, group) in self.tables.offsets.committed_pairs() {
            for (queue, offset) in self.tables.offsets.committed_queues(&group, &topic) {
                if offset <= 0 {
                    continue;
                }
                let end = end_of(&topic, queue)?;
                if offset > end {
                    let key = GroupQueue { topic: &*topic, group: &*group, queue };
                    self.tables.offsets.commit(key, end, now);
                    corrected += 1;
                    example.get_or_insert_with(|| format!("{group} in {topic}:{queue}"));
                }
            }
        }
        let pops = self.tables.orders.forget_after(end_of)?;
        let delays = self.delay.correct(self.store)?;
        if corrected + pops + delays > 0 {
            tracing::warn!(
                consumers = corrected,
                ordered_pops = pops,
                delay_levels = delays,
                example,
                "saved offsets after the end of their queue were set to that end"
            );
        }
        Ok(())
    }
}
