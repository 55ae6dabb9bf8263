//! Pops whose check points a group may still lose.
//!
//! A popped message is delivered again because its check point is in the log. A leader that loses
//! its place may also lose the check point, and then the group must continue at the message. Until the
//! check point is dispatched, only this list keeps the message from expiring.

use skua_protocol::PhysicalOffset;

use super::{ConsumerOffsets, GroupOffsets, QueueOffsetEntry};
use crate::group_queue::GroupQueue;

/// The most pops of a topic and group that are remembered one by one. Above this number, the last
/// pops of a queue are merged.
const TRACKED_POPS_MAX: usize = 16;

/// A pop whose check point was not dispatched when it was last looked at.
#[derive(Clone, Copy, Debug)]
pub(super) struct UncommittedPop {
    queue: i32,
    /// The queue offset of the first message.
    from: i64,
    /// The end of the check point in the log.
    end: PhysicalOffset,
}

impl GroupOffsets {
    /// The committed offset without the pops whose check points end after `confirmed`.
    pub(super) fn sure(&self, marks: &QueueOffsetEntry, confirmed: PhysicalOffset) -> Option<i64> {
        let open = self.popped.iter().filter(|pop| pop.queue == marks.queue && pop.end > confirmed);
        Some(open.fold(marks.committed?, |offset, pop| offset.min(pop.from)))
    }
}

impl ConsumerOffsets {
    /// Sets offsets back before the pops whose check points end after `confirmed`.
    pub(super) fn undo_pops_after(&self, confirmed: PhysicalOffset) {
        self.for_each(|_, _, progress| {
            for at in 0..progress.queues.len() {
                progress.queues[at].committed = progress.sure(&progress.queues[at], confirmed);
            }
            progress.popped = Vec::new();
        });
    }

    /// The topic, queue and first offset of each pop whose check point ends after `position`.
    pub(crate) fn pops_after(&self, position: PhysicalOffset) -> Vec<(String, i32, i64)> {
        let mut pops = Vec::new();
        self.for_each(|topic, _, progress| {
            let later = progress.popped.iter().filter(|pop| pop.end > position);
            pops.extend(later.map(|pop| (topic.to_owned(), pop.queue, pop.from)));
        });
        pops
    }

    /// Notes that the messages from queue offset `from` on are popped. Call this before the next
    /// offset is committed. `end` is the end of the check point in the log. Dispatch never passes the
    /// confirmed offset, so earlier pops before `dispatched` are forgotten.
    pub(crate) fn note_pop(
        &self,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
        from: i64,
        end: PhysicalOffset,
        dispatched: PhysicalOffset,
    ) {
        if dispatched >= end {
            return;
        }
        self.with_known(group, topic, |progress| {
            let popped = &mut progress.popped;
            popped.retain(|pop| pop.end > dispatched);
            let is_full = popped.len() >= TRACKED_POPS_MAX;
            match popped.iter_mut().rfind(|pop| pop.queue == queue) {
                Some(last) if is_full => (last.from, last.end) = (last.from.min(from), end),
                _ => popped.push(UncommittedPop { queue, from, end }),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::Millis;

    use super::*;

    #[test]
    fn a_pop_without_its_check_point_is_undone() {
        let offsets =
            ConsumerOffsets::new(1, skua_protocol::memory::MemoryBudget::UNLIMITED, Millis(0));
        offsets.add_own(GroupQueue { topic: "T", group: "g", queue: 0 });
        let pop = |from: i64, end: u64, confirmed: u64| {
            let (end, confirmed) = (PhysicalOffset(end), PhysicalOffset(confirmed));
            offsets.note_pop(GroupQueue { topic: "T", group: "g", queue: 0 }, from, end, confirmed);
            offsets.commit(GroupQueue { topic: "T", group: "g", queue: 0 }, from + 10, Millis(0));
        };
        pop(0, 100, 0);
        pop(10, 200, 100);
        pop(20, 300, 100);
        assert_eq!(offsets.committed(GroupQueue { topic: "T", group: "g", queue: 0 }), Some(30));
        offsets.follow(PhysicalOffset(200));
        assert_eq!(offsets.committed(GroupQueue { topic: "T", group: "g", queue: 0 }), Some(20));
    }
}
