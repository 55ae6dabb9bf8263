//! The reasons why a connection between master and slave ends.

use skua_protocol::ReplicaSetId;
use skua_protocol::record::RecordError;

/// Why a master and a slave cannot continue over this connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("the slave has {slave} bytes of log, more than the master's {master}: it has diverged")]
    SlaveAhead { slave: u64, master: u64 },
    #[error("the logs differ before offset {end}: the slave has diverged")]
    LogDiverged { end: u64 },
    #[error(
        "the epochs show that the master does not have the slave's records from offset {at} on"
    )]
    EpochsDiverged {
        at: u64,
        /// The master has copied this log up to `at`. If `at` is 0, it knows that it has lost nothing.
        has_followed: bool,
    },
    #[error("the master has epoch {master}, but the controller has started epoch {known}")]
    StaleMasterEpoch { master: i32, known: i32 },
    #[error("a frame is unexpected; enableControllerMode must be the same at master and slave")]
    OtherMode,
    /// The next connection waits longer for the hello, which avoids this error.
    #[error("the master's hello came too late")]
    LateHello,
    /// The next connection compares another part of the log.
    #[error("the log from offset {from} on cannot be read, so it cannot be compared")]
    TailGone { from: u64 },
    #[error(
        "the slave's log ends at {end}, before the first offset {min} that the master still has; \
         stop the slave, set its log aside (`skua store set-aside`) and start it to have it filled again"
    )]
    TooFarBehind { end: u64, min: u64 },
    #[error("the slave has another broker name or cluster")]
    OtherGroup,
    #[error(
        "the slave belongs to replica set {slave}, but the master to replica set {master}. If this is \
         the wrong master, correct namesrvAddr, haMasterAddress, controllerAddr or DNS. Otherwise \
         decide whose messages count. Stop the other broker, run `skua store set-aside` there, and \
         start it as a slave"
    )]
    OtherReplicaSet { slave: ReplicaSetId, master: ReplicaSetId },
    /// The logs fit together. The slave saves this id and connects again.
    #[error("the slave must save the replica set id {0} first")]
    MustAdopt(ReplicaSetId),
    #[error(
        "the master has access control, and the slave has not shown the master's \
         innerClientAuthenticationCredentials yet; a slave of RocketMQ shows them within seconds, by \
         its requests for tables"
    )]
    Unauthenticated,
    #[error("broker id {0} is not the id of a slave")]
    BrokerId(i64),
    #[error(
        "mappedFileSizeCommitLog is {slave} at the slave and {master} at the master; both must be \
         the same"
    )]
    FileSize { slave: u64, master: u64 },
    #[error("the slave reports offset {reported}, but the master has sent only up to {sent}")]
    NotSent { reported: u64, sent: u64 },
    #[error("the slave reports {0}, which is not an offset")]
    BadReport(i64),
    #[error("the master sends offset {sent}, but the slave's log ends at {wanted}")]
    UnexpectedOffset { sent: i64, wanted: u64 },
    #[error("a frame has an invalid size of {0} bytes")]
    FrameSize(i32),
    #[error("offset {offset} of the master's log: {cause}")]
    NoRecord { offset: u64, cause: RecordError },
    #[error("the record at {offset} of the master's log says it is at {says}")]
    PhysicalOffsetMismatch { offset: u64, says: i64 },
    #[error("the record at {offset} has {size} bytes, but at most {max} are allowed")]
    TooLarge { offset: u64, size: usize, max: usize },
    #[error("a file of the master's log ends at {end}, where no file ends here")]
    FileEnd { end: u64 },
    #[error("the master refuses: {0}")]
    Refused(String),
    #[error("nothing was heard for {0} ms")]
    Silent(i64),
    #[error("the other side asked for nothing within {0} ms, so it is not a slave")]
    AsksNothing(i64),
}

impl LinkError {
    /// True if the two logs differ. Then the slave cannot continue from its own log.
    pub fn is_divergence(&self) -> bool {
        matches!(
            self,
            Self::SlaveAhead { .. } | Self::LogDiverged { .. } | Self::TooFarBehind { .. }
        ) || matches!(self, Self::UnexpectedOffset { .. } | Self::PhysicalOffsetMismatch { .. })
            || matches!(self, Self::NoRecord { .. } | Self::EpochsDiverged { .. })
            || matches!(self, Self::OtherReplicaSet { .. })
    }

    /// Names the real cause if the ids of slave and master are in `conflict`. The slave must not
    /// truncate or replace its log for such a master.
    pub(crate) fn between(self, conflict: Option<(ReplicaSetId, ReplicaSetId)>) -> Self {
        match conflict {
            Some((slave, master)) if !matches!(self, Self::MustAdopt(_)) => {
                Self::OtherReplicaSet { slave, master }
            }
            _ => self,
        }
    }
}
