//! The events of a run as clients and operators saw them. The checker gets nothing else.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use crate::world::{START_TIME, SimExecutor};

/// Identifies a message in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub u32);

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.0)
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

/// A table of a broker that an administrator changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataTable {
    Topics,
    Groups,
    Users,
}

/// The way in which a broker's process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownKind {
    Stopped,
    Killed,
    PowerCut,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A producer sends a message, for the first time or again.
    Sends {
        message: MessageId,
        topic: String,
        queue: i32,
        kind: MessageKind,
    },
    /// The broker has acknowledged the message.
    Acknowledged {
        message: MessageId,
        queue_offset: i64,
    },
    NotAcknowledged {
        message: MessageId,
        why: String,
    },
    /// The producer has committed or rolled back a transaction.
    Decided {
        message: MessageId,
        commits: bool,
    },

    /// The group's first consumer has started. The group must get everything that is sent from now
    /// on.
    GroupBegins {
        group: String,
        topic: String,
    },
    /// Another member of a group starts, so queues move to it.
    MemberStarts {
        group: String,
        client: u64,
    },
    MemberEnds {
        group: String,
        client: u64,
        in_order: bool,
    },
    /// A consumer got a message.
    Delivered {
        message: MessageId,
        group: String,
        client: u64,
        queue: i32,
        offset: i64,
        /// The message has come before, and this copy is in a retry topic.
        is_retry: bool,
    },
    /// The application has finished with the message.
    Consumed {
        message: MessageId,
        group: String,
    },
    /// The consumer has returned the message, and the broker has confirmed that.
    SentBack {
        message: MessageId,
        group: String,
    },
    /// The broker has told a consumer to continue at another offset.
    OffsetMoved {
        group: String,
        queue: (String, i32),
        from: i64,
        to: i64,
    },
    /// The master does not have a change that it or an earlier master had acknowledged.
    ChangeUndone {
        table: MetadataTable,
        change: String,
        /// When the change was acknowledged.
        acknowledged: i64,
    },
    /// A consumer got a message that nobody has sent.
    Unknown {
        group: String,
        text: String,
    },

    TopicCreated {
        topic: String,
    },
    /// An administrator deletes a topic. With `is_done`, the broker has confirmed it.
    TopicDeletion {
        topic: String,
        is_done: bool,
    },
    /// An administrator resets a group's offsets to an earlier time, or to the end of the topic.
    OffsetsReset {
        group: String,
        topic: String,
        back_ms: Option<i64>,
        is_done: bool,
    },

    /// A broker begins to stop in order.
    Stops {
        machine: String,
    },
    /// A broker's configuration file has this role now.
    RoleSaved {
        machine: String,
        is_master: bool,
    },
    /// These brokers give the lock of one queue to different clients at the same time.
    LockShared {
        brokers: Vec<String>,
    },
    /// A partition of all servers has ended, and no send was acknowledged for this long afterwards.
    ServiceBack {
        ms: i64,
    },
    /// A machine's wall clock is this far ahead from now on.
    ClockSet {
        machine: String,
        error_ms: i64,
    },
    /// Something has happened to a name server or a controller.
    OfOtherServer(Box<EventKind>),
    WentDown {
        machine: String,
        how: ShutdownKind,
    },
    Started {
        machine: String,
    },
    CannotStart {
        machine: String,
        why: String,
    },
    /// A thread, the whole process or the disk stands still.
    Hangs {
        machine: String,
        work: &'static str,
        ms: i64,
        keeps_from_flushing: bool,
    },
    /// A machine's store is lost for good.
    StoreLost {
        machine: String,
    },
    /// Records whether the slave has the whole log at the end of the run.
    Follows {
        slave: String,
        is_whole: bool,
    },
    /// At the end of the run, a name server does not know the master of this topic.
    NoRoute {
        topic: String,
    },
    DiskFull {
        machine: String,
        ms: i64,
    },
    SyncFails {
        machine: String,
    },
    /// Packets between the machine and other servers are dropped, in one direction or in both.
    CutOff {
        machine: String,
        ms: i64,
    },
    /// An operator moves the role of master.
    LeadMoves {
        to: String,
        /// False if the old master gets no time to finish its work, as with `electMaster`.
        is_handover: bool,
    },
    /// An operator makes a broker master by its file, or restores a store from a copy.
    ByHand {
        action: String,
        /// Records from this time on may be missing afterwards; `None` if the log is whole.
        lacks_since: Option<i64>,
        /// True if only records can be missing that a `SYNC_MASTER` has not acknowledged.
        is_promotion: bool,
    },
    /// One bit of a file changes.
    BitFlips {
        machine: String,
        file: String,
        offset: usize,
        /// False if the file has no checksum and cannot be made again from the log.
        can_heal: bool,
    },
    /// A master has been without power for some seconds, and this many sends still waited for it.
    SlowSends {
        count: u32,
    },
    /// At the end of the run, a command of the operator still does not succeed.
    CommandHangs,
    /// No more faults happen after this event.
    FaultsEnd,
    /// Additional information for readers of the history.
    Note(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEvent {
    /// Milliseconds since the start of the history.
    pub at: i64,
    pub what: EventKind,
}

impl fmt::Display for HistoryEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, what } = self;
        write!(f, "{:>4}.{:03} s  {what}", at / 1000, at % 1000)
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventKind::Sends { message, topic, queue, kind } => {
                write!(f, "{message} is sent to queue {queue} of {topic}")?;
                match kind {
                    MessageKind::Plain => Ok(()),
                    MessageKind::Delayed(ms) => write!(f, ", to be delivered after {ms} ms"),
                    MessageKind::Timer(ms) => {
                        write!(f, ", to be delivered by the timer after {ms} ms")
                    }
                    MessageKind::Transaction => write!(f, ", in a transaction"),
                }
            }
            EventKind::Acknowledged { message, queue_offset } => {
                write!(f, "{message} is acknowledged, at offset {queue_offset}")
            }
            EventKind::NotAcknowledged { message, why } => {
                write!(f, "{message} is not acknowledged: {why}")
            }
            EventKind::Decided { message, commits: true } => write!(f, "{message} is committed"),
            EventKind::Decided { message, commits: false } => write!(f, "{message} is rolled back"),
            EventKind::GroupBegins { group, topic } => {
                write!(f, "{group} begins to consume {topic}")
            }
            EventKind::MemberStarts { group, client } => {
                write!(f, "client {client} of {group} starts")
            }
            EventKind::MemberEnds { group, client, in_order } => {
                let how = if *in_order { "ends" } else { "is killed" };
                write!(f, "client {client} of {group} {how}")
            }
            EventKind::Delivered { message, group, client, queue, offset, .. } => {
                write!(
                    f,
                    "{group} gets {message} (client {client}, queue {queue}, offset {offset})"
                )
            }
            EventKind::Consumed { message, group } => write!(f, "{group} has consumed {message}"),
            EventKind::SentBack { message, group } => {
                write!(f, "{group} has returned {message} and will get it again")
            }
            EventKind::Unknown { group, text } => {
                write!(f, "{group} gets something that nobody has sent: {text}")
            }
            EventKind::OffsetMoved { group, queue: (topic, queue), from, to } => {
                write!(f, "{group} is sent from offset {from} to {to} of queue {queue} of {topic}")
            }
            EventKind::ChangeUndone { table, change, acknowledged } => {
                write!(f, "the master has forgotten {change} in {table:?} at {acknowledged} ms")
            }
            EventKind::TopicCreated { topic } => write!(f, "topic {topic} is created"),
            EventKind::TopicDeletion { topic, is_done } => {
                let how = if *is_done { "is deleted" } else { "is being deleted" };
                write!(f, "topic {topic} {how}")
            }
            EventKind::OffsetsReset { group, topic, back_ms, is_done } => {
                let how = if *is_done { "was reset" } else { "is being reset" };
                match back_ms {
                    Some(ms) => write!(f, "{group} {how} back by {ms} ms in {topic}"),
                    None => write!(f, "{group} {how} to the end of {topic}"),
                }
            }
            EventKind::Stops { machine } => write!(f, "{machine} begins to stop"),
            EventKind::RoleSaved { machine, is_master } => {
                write!(f, "{machine}'s file says {}", if *is_master { "master" } else { "slave" })
            }
            EventKind::LockShared { brokers } => write!(f, "{brokers:?} grant the same lock"),
            EventKind::ServiceBack { ms } => {
                write!(f, "service is back {ms} ms after the partition")
            }
            EventKind::ClockSet { machine, error_ms } => {
                write!(f, "{machine}'s clock is {error_ms} ms ahead now")
            }
            EventKind::OfOtherServer(what) => what.fmt(f),
            EventKind::WentDown { machine, how } => match how {
                ShutdownKind::Stopped => write!(f, "{machine} is stopped in order"),
                ShutdownKind::Killed => write!(f, "{machine}'s process is killed"),
                ShutdownKind::PowerCut => write!(f, "{machine} loses power"),
            },
            EventKind::Started { machine } => write!(f, "{machine} starts"),
            EventKind::CannotStart { machine, why } => write!(f, "{machine} cannot start: {why}"),
            EventKind::LeadMoves { to, .. } => write!(f, "the lead is moved to {to}"),
            EventKind::CutOff { machine, ms } => write!(f, "{machine} is cut off for {ms} ms"),
            EventKind::Hangs { machine, work, ms, .. } => {
                write!(f, "{machine}: {work} hangs for {ms} ms")
            }
            EventKind::StoreLost { machine } => write!(f, "{machine} has lost its store"),
            EventKind::Follows { slave, is_whole: true } => write!(f, "{slave} has the whole log"),
            EventKind::Follows { slave, .. } => write!(f, "{slave} does not have the whole log"),
            EventKind::NoRoute { topic } => {
                write!(f, "a name server has no right route for {topic}")
            }
            EventKind::DiskFull { machine, ms } => {
                write!(f, "{machine}'s disk is full for {ms} ms")
            }
            EventKind::SyncFails { machine } => {
                write!(f, "{machine}'s disk fails at the next sync")
            }
            EventKind::ByHand { action, lacks_since: None, .. } => f.write_str(action),
            EventKind::ByHand { action, .. } => write!(f, "{action}, and lacks records"),
            EventKind::BitFlips { machine, file, offset, .. } => {
                write!(f, "a bit flips at {machine}, in byte {offset} of {file}")
            }
            EventKind::SlowSends { count } => write!(f, "{count} sends wait for a silent master"),
            EventKind::CommandHangs => write!(f, "the operator's command does not succeed"),
            EventKind::FaultsEnd => write!(f, "no more faults from now on"),
            EventKind::Note(text) => f.write_str(text),
        }
    }
}

/// Collects the events of a run. All clones share one history.
#[derive(Clone)]
pub struct History {
    world: SimExecutor,
    events: Rc<RefCell<Vec<HistoryEvent>>>,
}

impl History {
    pub fn new(world: &SimExecutor) -> Self {
        Self { world: world.clone(), events: Rc::default() }
    }

    pub(crate) fn note(&self, what: EventKind) {
        let at = self.world.now().since(START_TIME);
        let event = HistoryEvent { at, what };
        tracing::info!(target: "history", "{event}");
        self.events.borrow_mut().push(event);
    }

    pub fn events(&self) -> std::cell::Ref<'_, Vec<HistoryEvent>> {
        self.events.borrow()
    }

    /// All events, with one per line.
    pub fn text(&self) -> String {
        use fmt::Write;
        let mut text = String::new();
        for event in &*self.events() {
            let _ = writeln!(text, "{event}");
        }
        text
    }
}
