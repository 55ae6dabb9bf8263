//! State of queues that only the master has: ordered pops, and queue locks. Slaves copy it, so that
//! a slave that becomes master can go on with it.

use serde::{Deserialize, Serialize};
use skua_protocol::json::{self, JsonError};
use skua_protocol::{Millis, QueueId, QueueOffset, TopicQueue};
use skua_store::{DiskError, EndedQueue, Store};

use crate::deleted_topics::{DeletedTopics, Deletions};
use crate::pop::order;
use crate::queue_locks::Holders;
use crate::table_change::Loss;
use crate::tables::Tables;

/// A field of request 770004. The answer then has only the deleted topics and a recent loss.
pub const ONLY_DELETIONS: &str = "onlyDeletions";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct QueueState {
    pub orders: order::File,
    pub locks: Holders,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ended: Vec<Ended>,
    #[serde(skip_serializing_if = "Deletions::is_empty")]
    deleted_topics: Deletions,
    #[serde(skip_serializing_if = "Option::is_none")]
    loss: Option<Loss>,
}

/// A queue whose messages have all expired. Its next message gets the offset `next`, although a new
/// slave's log has no message that says so.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Ended {
    topic: String,
    queue: u32,
    next: u64,
}

/// The queues whose messages have all expired, as the answer to request 770004 names them.
pub fn ended_queues(body: &[u8]) -> Result<Vec<EndedQueue>, JsonError> {
    let ended = json::from_trusted::<QueueState>(body)?.ended.into_iter();
    let queue = |Ended { topic, queue, next }| EndedQueue {
        topic,
        queue_id: QueueId(queue),
        next: QueueOffset(next),
    };
    Ok(ended.map(queue).collect())
}

/// The deleted topics that the answer to request 770004 names.
pub fn deletions(body: &[u8]) -> Result<Deletions, JsonError> {
    Ok(json::from_slice::<QueueState>(body)?.deleted_topics)
}

/// The recent loss that the answer to request 770004 names.
pub fn loss(body: &[u8]) -> Option<Loss> {
    json::from_slice::<QueueState>(body).ok()?.loss
}

/// The answer to request 770004 with [`ONLY_DELETIONS`].
pub(crate) fn encode_deletions(tables: &Tables, deleted: &DeletedTopics, now: Millis) -> Vec<u8> {
    let loss = tables.old_offsets.recent_loss(now);
    json::to_vec(&QueueState { deleted_topics: deleted.all(), loss, ..QueueState::default() })
}

/// The answer to request 770004, for slaves. `with_ended` looks at every queue.
pub(crate) fn encode(
    tables: &Tables,
    deleted: &DeletedTopics,
    store: &Store,
    with_ended: bool,
) -> Result<Vec<u8>, DiskError> {
    let (orders, locks) = (tables.orders.snapshot(), tables.locks.snapshot());
    let mut ended = Vec::new();
    if with_ended {
        let min = store.min_physical_offset();
        for TopicQueue { topic, queue } in store.queue_list()? {
            let queue = store.ended_queue(&topic, queue, min)?;
            ended.extend(queue.map(|EndedQueue { topic, queue_id, next }| Ended {
                topic,
                queue: queue_id.0,
                next: next.0,
            }));
        }
    }
    let deleted_topics = deleted.all();
    Ok(json::to_vec(&QueueState { orders, locks, ended, deleted_topics, loss: None }))
}
