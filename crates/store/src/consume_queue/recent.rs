//! A cache of the queues that dispatch used last, because dispatch needs a queue for every record.

use std::ops::Index;
use std::sync::Arc;

use skua_protocol::QueueId;
use skua_protocol::by_name::mix;

use super::{ConsumeQueue, ConsumeQueues};

/// Number of queues that can be found. The name of a queue decides its only possible place.
const CACHE_SLOTS: usize = 512;

/// Gives out numbers instead of queues, because a clone of a queue costs two atomic writes.
#[derive(Default)]
pub(crate) struct RecentQueues {
    queues: Vec<Arc<ConsumeQueue>>,
    /// The hash of a queue, and its position in `queues`. That may be another queue, or after the end.
    slots: Vec<(usize, usize)>,
}

impl RecentQueues {
    /// Returns the index of a queue in this cache, which is valid until [`trim`](Self::trim). The
    /// queue may not be loaded yet.
    pub(crate) fn get(&mut self, queues: &ConsumeQueues, topic: &str, id: QueueId) -> usize {
        if self.slots.is_empty() {
            self.slots.resize(CACHE_SLOTS, (0, 0));
        }
        let hash = (mix(0, topic) as usize).wrapping_add(id.0 as usize);
        let slot = &mut self.slots[hash % CACHE_SLOTS];
        let is_wanted =
            |it: &Arc<ConsumeQueue>| it.id() == id && it.topic() == topic && !it.is_deleted();
        if slot.0 != hash || !self.queues.get(slot.1).is_some_and(is_wanted) {
            *slot = (hash, self.queues.len());
            self.queues.push(queues.known(topic, id));
        }
        slot.1
    }

    /// Empties the cache if most of its queues have lost their place.
    pub(crate) fn trim(&mut self) {
        if self.queues.len() > 4 * CACHE_SLOTS {
            self.queues = Vec::new();
        }
    }
}

impl Index<usize> for RecentQueues {
    type Output = Arc<ConsumeQueue>;

    fn index(&self, index: usize) -> &Arc<ConsumeQueue> {
        &self.queues[index]
    }
}
