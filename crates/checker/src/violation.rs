//! Broken guarantees.

use std::fmt;

use crate::MessageId;

/// The kinds of broken guarantees, the worst one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Anomaly {
    /// A server has panicked.
    Panic,
    /// No send succeeds after all faults have ended.
    NoRecovery,
    /// An acknowledged message is not in its queue at the end.
    LostMessage,
    /// A group has never consumed a message.
    SkippedMessage,
    /// An acknowledged change of a topic, a group or a user is gone.
    LostChange,
    /// A consumer got bytes that nobody has sent.
    CorruptMessage,
    /// One queue offset has named two messages.
    OffsetConflict,
    /// A message has come although it was refused, rolled back or deleted.
    AbortedRead,
    /// A server has served a client that lacks the right.
    UnauthorizedAccess,
    /// Two brokers of one name are masters at the same time.
    TwoMasters,
    /// A broker does not start.
    RefusedStart,
    /// A command has failed, hangs, or has exited with 0 without doing its job.
    FailedCommand,
    /// Replicas or routes still differ long after the last fault.
    NoConvergence,
    /// A server has used more memory than its limit.
    MemoryOveruse,
    OutOfOrder,
    /// A message has come before its delivery time.
    EarlyDelivery,
    /// A message has come during its invisible time, or while its ordered queue was taken.
    TwoHolders,
    /// One request has stored a message twice.
    DuplicateWrite,
    /// A message has come again after its acknowledgement was confirmed.
    Redelivery,
    /// A group's offset has gone back behind a confirmed commit.
    OffsetRewind,
    /// Sends fail for too long while enough servers are healthy.
    Unavailable,
    /// The reply to a request has not reached a healthy client.
    LostReply,
    /// Consumers had to pause without a failure that allows it, or for too long.
    NeedlessPause,
    /// A master has said that a queue ends before an acknowledged message.
    StaleRead,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub anomaly: Anomaly,
    /// When it was seen. For a message that is missing, when that was sent.
    pub at: i64,
    pub message: Option<MessageId>,
    pub details: String,
}

impl Anomaly {
    /// Whether clients can see this while two masters serve.
    pub(crate) fn follows_from_two_logs(self) -> bool {
        use Anomaly::*;
        matches!(self, LostMessage | SkippedMessage | LostChange | OffsetConflict | OutOfOrder)
            || matches!(self, OffsetRewind | Redelivery | TwoHolders | StaleRead | DuplicateWrite)
    }

    pub fn at(self, at: i64, details: impl Into<String>) -> Violation {
        Violation { anomaly: self, at, message: None, details: details.into() }
    }

    pub(crate) fn of(self, message: MessageId, at: i64, details: impl fmt::Display) -> Violation {
        Violation { message: Some(message), ..self.at(at, format!("{message} {details}")) }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {} ms: {}", self.anomaly, self.at, self.details)
    }
}
