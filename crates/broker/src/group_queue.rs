//! The key for the state that a subscription group has in one queue.

use skua_protocol::QueueId;

/// A queue, and the subscription group that consumes it.
///
/// `S` is the type of the names, borrowed or owned. `Q` is `i32` for the id in a request, which may
/// be negative, and [`QueueId`] for a queue that is known to be valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct GroupQueue<S, Q = i32> {
    pub topic: S,
    pub group: S,
    pub queue: Q,
}

impl<'a> From<GroupQueue<&'a str, QueueId>> for GroupQueue<&'a str> {
    fn from(GroupQueue { topic, group, queue }: GroupQueue<&'a str, QueueId>) -> Self {
        Self { topic, group, queue: queue.0 as i32 }
    }
}
