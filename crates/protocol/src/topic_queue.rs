//! The name of a queue on one broker.

use crate::QueueId;

/// A queue of a topic. Sorted by topic and queue id.
///
/// `S` is the type of the name, borrowed or owned. `Q` is [`QueueId`] for a queue that is known to
/// be valid, and `i32` for the id in a request or a record, which may be negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicQueue<S, Q = QueueId> {
    pub topic: S,
    pub queue: Q,
}
