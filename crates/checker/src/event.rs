//! The events of a history.

use std::fmt;

use crate::{Anomaly, Interval, SendOutcome};

/// Identifies a message in a history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub u32);

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.0)
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// When consumers should get a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// At once, in the order in which its producer sent to the queue.
    Plain,
    /// After this many milliseconds, with a delay level.
    Delayed(i64),
    /// After this many milliseconds, with the timer.
    Timer(i64),
    /// When its producer commits the transaction.
    Transaction,
}

/// A topic and a queue id.
pub type Queue = (String, i32);

/// The place of a message in its topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Numbers the broker names.
    pub replica_set: u8,
    pub queue: i32,
    pub offset: i64,
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}@{}", self.replica_set, self.queue, self.offset)
    }
}

/// A consumer has got a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub message: MessageId,
    pub group: String,
    pub client: u64,
    /// `None` for a copy in a retry topic.
    pub position: Option<Position>,
    /// For a pull of such a copy: its offset in the retry topic.
    pub retry_offset: Option<i64>,
    /// For a pop: the invisible time, by the broker's clock.
    pub invisible: Option<Interval>,
}

/// The way in which a server's process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownKind {
    Stopped,
    Killed,
    PowerCut,
    /// The volume has lost its page cache, but the machine has not booted.
    VolumeFailure,
}

/// A fault that lasts for some time, while the process lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// The process, a thread or the disk stands still, and the commit log is not flushed.
    FlushStall,
    /// A thread or a part of the disk stands still, but the commit log is flushed.
    OtherStall,
    DiskFull,
    /// A sync may fail. The kernel then drops what it could not write.
    SyncFailure,
    /// Packets are dropped, or connections are reset.
    Network,
}

/// Work of an operator that takes some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A master gives its role to another broker.
    Handover,
    /// `mqadmin electMaster`: the old master gets no time to finish its work.
    Election,
    MemberChange,
    /// From the start of a drain to the end of its undo.
    Drain,
    /// A mistake: a replaced master runs with its old file.
    StaleMaster,
    /// A mistake: another cluster uses the same bucket.
    SecondCluster,
}

/// The kind of data in a damaged part of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedData {
    CommitLog,
    /// These files have no checksums.
    TimerFiles,
    /// The delivery times in the queue of a delay level. They have no checksums.
    DeliveryTimes,
    /// The file that says how the last run has ended.
    LastRun,
    Other,
}

/// `sent` is always the time at which the request was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A producer sends a message, for the first time or again. Messages with the same `order_key`
    /// must stay in order. It is the queue id, or the number of a message group.
    Sends {
        message: MessageId,
        topic: String,
        order_key: Option<i32>,
        kind: MessageKind,
    },
    /// `position` is `None` if the answer does not name the place in the message's own topic.
    Acknowledged {
        message: MessageId,
        position: Option<Position>,
    },
    NotAcknowledged {
        message: MessageId,
        outcome: SendOutcome,
        why: String,
    },
    /// The producer has committed or rolled back a transaction.
    Decided {
        message: MessageId,
        commits: bool,
    },

    /// The group must get everything that is sent to the topic from now on.
    GroupBegins {
        group: String,
        topic: String,
    },
    Delivered(Delivery),
    /// The application has finished with the message.
    Consumed {
        message: MessageId,
        group: String,
    },
    /// A consumer that pulls returns the message for a retry.
    SendsBack {
        message: MessageId,
        group: String,
    },
    /// The broker has confirmed the return of a message.
    SentBack {
        message: MessageId,
        group: String,
        sent: i64,
    },
    /// The broker has confirmed the acknowledgement of a popped message within its invisible time.
    AckConfirmed {
        message: MessageId,
        group: String,
    },
    /// A change of the invisible time was late or got no answer, so it may have made a second retry.
    RenewalInDoubt {
        message: MessageId,
        group: String,
    },
    Commits {
        group: String,
        queue: Queue,
        offset: i64,
    },
    CommitConfirmed {
        group: String,
        queue: Queue,
        offset: i64,
        sent: i64,
    },
    /// The answer to the question where a group goes on.
    OffsetRead {
        group: String,
        queue: Queue,
        offset: i64,
        sent: i64,
        /// The slave of a pair has answered.
        at_slave: bool,
    },
    /// The broker has told a consumer to continue at another offset.
    OffsetMoved {
        group: String,
        queue: Queue,
        from: i64,
        to: i64,
    },

    /// Somebody outside of the groups has read messages at one replica.
    Read {
        machine: String,
        messages: Vec<(MessageId, Position)>,
    },
    /// The only master has answered that a queue has no message at this position.
    EndOfQueue {
        topic: String,
        position: Position,
        sent: i64,
    },
    /// All that the masters have in a topic at the end of the history.
    FinalRead {
        topic: String,
        messages: Vec<MessageId>,
    },
    /// A client that tries all brokers all the time has had no send acknowledged since then.
    Outage {
        since: i64,
    },
    ReplyFailed {
        sent: i64,
        why: String,
    },
    /// The master lacks a change of a table that was made and acknowledged in this interval.
    ChangeUndone {
        change: String,
        made: Interval,
    },

    /// With `is_done`, the broker has confirmed it.
    TopicDeletion {
        topic: String,
        is_done: bool,
    },
    OffsetsReset {
        group: String,
        topic: String,
        /// The group continues with the messages from this time on. `None` for the end of the topic.
        to: Option<i64>,
        is_done: bool,
    },
    Operator {
        operation: Operation,
        is_done: bool,
    },
    /// An operator makes the slave of a pair master by its file.
    ManualFailover {
        machine: String,
    },
    /// A replaced master has run with its old file, until it heard of its successor or was stopped.
    StaleMasterRan {
        machine: String,
        since: i64,
        /// The successor already had a later epoch.
        had_successor: bool,
    },
    /// An operator puts a copy of a store back. No running broker has the writes after `lacks_since`.
    Restored {
        machine: String,
        lacks_since: Option<i64>,
    },
    /// A member has left its group for good.
    Removed {
        machine: String,
    },

    Started {
        machine: String,
    },
    /// A broker begins to stop in order.
    Stops {
        machine: String,
    },
    WentDown {
        machine: String,
        how: ShutdownKind,
    },
    Impaired {
        machine: String,
        how: Impairment,
        ms: i64,
    },
    /// A machine's wall clock is this far ahead from now on.
    ClockSet {
        machine: String,
        error_ms: i64,
    },
    StoreLost {
        machine: String,
    },
    /// The files of a stopped broker have been copied to another disk, on which it starts next.
    StoreMoved {
        machine: String,
    },
    Damaged {
        machine: String,
        data: DamagedData,
    },
    /// The kernel has dropped the clean pages of the store. That allows nothing.
    CacheEvicted {
        machine: String,
    },
    /// No more faults happen after this event.
    FaultsEnd,

    /// A broker's configuration file has this role now.
    RoleSaved {
        machine: String,
        is_master: bool,
    },
    /// The controllers name these brokers now.
    SyncStateSet {
        machines: Vec<String>,
    },
    /// A broker has become master.
    Promoted {
        machine: String,
    },
    /// A master begins the pause after a possible loss.
    PauseBegins {
        machine: String,
    },
    /// A broker ends the pause, because its time is over.
    PauseEnds {
        machine: String,
    },
    /// The test has seen something that no fault allows.
    Observed {
        anomaly: Anomaly,
        details: String,
    },
    /// A warning or an error in a server's log. The checker does not read it.
    Logged {
        machine: String,
        text: String,
    },
    /// Additional information for readers of the history.
    Note(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: i64,
    pub what: EventKind,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>7} {}", self.at, format!("{:?}", self.what).replace('"', ""))
    }
}
