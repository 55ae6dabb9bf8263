//! Mistakes that are added to the broker on purpose. The simulation must find each of them.
//!
//! Most mistakes are outside the broker: in its disk, its clock, and its requests and answers. So
//! the product's code needs no switches for them. Each one makes a correct broker behave as if it
//! had the mistake.

use std::path::Path;

use skua_coverage::PastBug;
use skua_protocol::body::{LockBatchResponse, MessageQueue};
use skua_protocol::{Command, RequestCode, ResponseCode, json};

/// One mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// The commit log counts as flushed without a sync.
    LogNotSynced,
    /// Consume queues count as flushed without a sync.
    QueuesNotSynced,
    /// Sends are answered before the log is flushed.
    AnswersBeforeFlush,
    /// Each start takes the tables from the files in `config/`, which may be older than the log.
    FilesOverruleLog,
    /// The answer to a pull makes the consumer skip one message.
    PullSkipsOne,
    /// The broker commits one more than the consumer has sent.
    CommitsOneMore,
    /// The clock for timed work is ahead.
    DeliversTooEarly,
    /// Timed work stops a few seconds after a start.
    TimedWorkStops,
    /// A message that a consumer returns is not stored.
    SendBackDoesNothing,
    /// Popped messages count as acknowledged.
    PopsCountAsAcknowledged,
    /// The broker registers only at its start, and does not wait for later registrations.
    RegistersOnce,
    /// A connection between servers has no limit for silence.
    SilentConnectionsStay,
    /// A master without a lease refuses sends, but grants locks.
    FenceCoversOnlySends,
    /// A master that hands its role over takes a missing answer for a refusal.
    NoAnswerCountsAsRefusal,
    /// A proxy keeps its connection to a silent broker, and does not probe that broker.
    SilentBrokersStayInUse,
    /// The answer to a send names the next offset.
    AcknowledgesWrongOffset,
    /// Each send is served twice.
    StoresTwice,
    /// Some stored messages are answered with `SYSTEM_BUSY`.
    RefusesAfterStoring,
    /// The acknowledgement of a popped message is confirmed, but has no effect.
    AckDoesNothing,
    /// The same for the commit of an offset.
    CommitDoesNothing,
    /// An ordered pop is served like any other one.
    PopIgnoresOrder,
    /// Popped messages are invisible for half of their time.
    InvisibleTimeHalved,
    /// A broker gives others no bytes for their damaged logs.
    RefusesRepairs,
    /// The members of a group wait twenty times as long for a silent leader.
    SlowElections,
    /// A pull skips a message when it passes the end of the first file of a consume queue.
    SkipsAtFileEnd,
    /// The next release writes its new format before the operator has raised `formatVersion`.
    NewFormatAtOnce,
    /// A drain takes this topic for empty.
    DrainOverlooks(&'static str),
    /// A mistake inside the broker.
    Past(PastBug),
}

impl InjectedBug {
    pub(crate) fn inside(self) -> Option<PastBug> {
        if let Self::Past(bug) = self { Some(bug) } else { None }
    }

    pub(crate) fn skips_sync_of(self, path: &Path) -> bool {
        let is_below = |dir: &str| path.components().any(|part| part.as_os_str() == dir);
        match self {
            Self::LogNotSynced => is_below("commitlog"),
            Self::QueuesNotSynced => is_below("consumequeue"),
            _ => false,
        }
    }

    /// Changes a request as the mistake requires. Returns an answer if the broker must not see the
    /// request.
    pub fn receive(self, request: &mut Command) -> Option<Command> {
        match self {
            Self::CommitsOneMore if request.code == RequestCode::UpdateConsumerOffset as i32 => {
                add_one(request, "commitOffset");
            }
            Self::SendBackDoesNothing
                if request.code == RequestCode::ConsumerSendMsgBack as i32 =>
            {
                return Some(Command::success());
            }
            Self::AckDoesNothing if request.code == RequestCode::AckMessage as i32 => {
                return Some(Command::success());
            }
            Self::CommitDoesNothing if request.code == RequestCode::UpdateConsumerOffset as i32 => {
                return Some(Command::success());
            }
            Self::RefusesRepairs if request.code == RequestCode::ReadLog as i32 => {
                return Some(Command::response(ResponseCode::SystemError));
            }
            Self::PopIgnoresOrder if request.code == RequestCode::PopMessage as i32 => {
                request.fields.set("order", "false");
            }
            Self::InvisibleTimeHalved if request.code == RequestCode::PopMessage as i32 => {
                let half = number(request, "invisibleTime")? / 2;
                request.fields.set("invisibleTime", half.to_string());
            }
            _ => {}
        }
        None
    }

    /// Changes the answer to a request with this code.
    pub(crate) fn answer(self, request: i32, answer: &mut Command) {
        let is_pull = request == RequestCode::PullMessage as i32 && answer.code == 0;
        if self == Self::PullSkipsOne && is_pull {
            add_one(answer, "nextBeginOffset");
        }
        if self == Self::SkipsAtFileEnd && is_pull && number(answer, "nextBeginOffset") == Some(200)
        {
            add_one(answer, "nextBeginOffset");
        }
        let is_send = request == RequestCode::SendMessageV2 as i32 && answer.code == 0;
        if self == Self::AcknowledgesWrongOffset && is_send {
            add_one(answer, "queueOffset");
        }
        if self == Self::RefusesAfterStoring && is_send && number(answer, "queueOffset") < Some(3) {
            answer.code = ResponseCode::SystemBusy as i32;
        }
        let lacks_lease =
            || answer.remark.as_ref().is_some_and(|why| why.contains("no controller"));
        let is_lock = request == RequestCode::LockBatchMq as i32;
        if self == Self::FenceCoversOnlySends && is_lock && lacks_lease() {
            let granted = LockBatchResponse { locked: [MessageQueue::default()].into() };
            *answer = Command::success().with_body(json::to_vec(&granted));
        }
    }
}

fn number(command: &Command, field: &str) -> Option<i64> {
    command.fields.get(field)?.parse().ok()
}

fn add_one(command: &mut Command, field: &str) {
    if let Some(number) = number(command, field) {
        command.fields.set(field, number.saturating_add(1).to_string());
    }
}
