//! The columns of the [`table`](super::table) of requests.

use skua_protocol::Command;
use skua_protocol::service::ServiceOutcome;

use super::context::RequestContext;
use crate::broker::Broker;

/// One request's row.
#[derive(Clone, Copy)]
pub(crate) struct HandlerSpec {
    pub handler: fn(&RequestContext<'_>, Command) -> ServiceOutcome,
    pub runs: HandlerThread,
    pub served_by: ServedBy,
    pub agrees: Promise,
    pub share: RateLimitClass,
    /// The subject for the audit log, in brackets in the table. `handler` records its changes.
    #[cfg(test)]
    pub audit: Option<super::audit::AuditTargetKind>,
    /// The queue that the request is about, if a static topic may have it on another broker.
    pub queue: Option<LogicalQueue>,
}

/// The thread that a handler runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandlerThread {
    /// The connection's thread. The handler must not wait for the disk.
    Inline,
    /// Like `Inline`, for long polls, which may wait for messages.
    Polls,
    /// Like `Polls`, for handlers that store nothing and create no topic.
    Reads,
    /// A thread of the pool that may wait for the disk.
    Blocking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServedBy {
    /// The request appends to the log, or gives a queue or a message to one client alone. Other
    /// brokers forward the request to their master.
    Master,
    /// The request changes state that all brokers of the name share. If the master is elected, this is
    /// like `Master`. Otherwise a slave changes its own copy, unless an operator asks for the change.
    Replica,
    Anyone,
}

impl HandlerSpec {
    /// Whether an operator changes a table with the request. Every slave forwards it, unless it will
    /// not get the change from its master's log.
    pub(super) fn is_admin_change(&self) -> bool {
        matches!(self.agrees, Promise::Tables) && self.runs == HandlerThread::Blocking
    }

    /// Whether a slave that acts for its master may serve the request instead of forwarding it. The
    /// master would not learn of a changed topic or group, but consumers need their commits and locks.
    pub(super) fn is_for_acting_slave(&self) -> bool {
        self.share == RateLimitClass::Exempt
            || !matches!(self.agrees, Promise::Tables | Promise::Leader)
    }

    /// Whether a master needs its lease for this request. One-way changes of a replica's state promise
    /// nothing.
    pub(super) fn is_fenced(&self, request: &Command) -> bool {
        match self.served_by {
            ServedBy::Master => true,
            ServedBy::Replica => !request.is_one_way(),
            ServedBy::Anyone => false,
        }
    }
}

/// The replicas have to agree on this before the broker answers.
#[derive(Clone, Copy)]
pub(crate) enum Promise {
    Nothing,
    /// The records that the request has appended.
    Log,
    /// The appended records. The changed tables, too, if the function returns true.
    LogOr(fn(&Broker, &Command) -> bool),
    /// The tables that the request has changed.
    Tables,
    /// The leadership of this broker. The request changes state that is not in the log.
    Leader,
    /// The table entries in the answer. No newer leader may have changed them.
    TableEntries,
    /// The queue locks of the client: no newer leader may have given them to another client.
    QueueLocks,
    /// Nothing. The answer is a table that slaves of RocketMQ copy.
    CopiedTable,
}

impl Promise {
    /// Whether only the leader can serve the request, because the answer depends on tables.
    pub(super) fn is_of_tables(self) -> bool {
        matches!(self, Self::Tables | Self::TableEntries | Self::QueueLocks)
    }
}

/// Whether `maxRequestsPerSecondOfConnection` limits the request, and whether the second port serves
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RateLimitClass {
    Counted,
    /// Counted. The second port (`listenPort` - 2) refuses the request, so that sends get through
    /// there.
    Consumes,
    /// Never refused, because the request keeps a client alive or gives something back.
    Exempt,
}

/// The fields that name a topic and its queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogicalQueue {
    pub topic: &'static str,
    pub queue: &'static str,
    pub about: QueueOperation,
}

/// The operation on the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueOperation {
    Send,
    Pull,
    Commit,
    Committed,
    First,
    FirstTime,
    Last,
    ByTime,
}
