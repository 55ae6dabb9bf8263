//! The promise of one response, and the broker's part in making it true.

use bytes::Bytes;
use skua_protocol::{Command, PhysicalOffset, ResponseCode};
use skua_store::{Epoch, FlushError};

use super::ReplicationError;
use crate::broker::Broker;
use crate::broker::metadata_log::MetadataCommitError;

const RECORD_TIMEOUT_REMARK: &str = "the record is stored, but not safe yet: the disk or a slave did not confirm it in time; try again";

const CHANGE_TIMEOUT_REMARK: &str = "the master has made the change, but it is not safe yet, because the disk or a \
    slave did not confirm it; a SYNC_MASTER needs a running slave (see mqadmin haStatus); try again";

/// The state that a response depends on, beside the records that its request has appended.
#[derive(Debug, PartialEq, Eq)]
pub enum Need {
    /// Nothing, and the request was not served in the role of master.
    Local,
    /// Nothing.
    Records,
    /// The state of pops. A table has that of ordered pops.
    Pops { is_ordered: bool },
    /// The tables that the request has changed.
    Tables,
    /// The queue locks of a client. Has the request's body.
    QueueLocks(Bytes),
    /// State that the request has changed, and that is not in the log.
    Leader,
    /// The table entries in the response. No newer master may have changed them.
    TableEntries,
}

impl Need {
    /// Whether the request may change shared state without a record of its own.
    #[inline]
    pub fn changes_state(&self) -> bool {
        !matches!(self, Self::Local | Self::Records | Self::TableEntries)
    }

    /// Whether the response says that no newer master exists, and promises no record of its own.
    #[inline]
    pub fn is_leadership(&self) -> bool {
        matches!(self, Self::Leader | Self::TableEntries | Self::QueueLocks(_))
    }

    #[inline]
    fn changes_tables(&self) -> bool {
        matches!(self, Self::Tables | Self::QueueLocks(_) | Self::Pops { is_ordered: true })
    }
}

/// The kind of a request's records. It decides how a client learns that they are not safe in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// The status of a send says so. Clients know that the message is stored.
    Message,
    /// The progress of a client, such as an acknowledgement. An error makes the client try again.
    Progress,
    /// A change of the tables. It fails also without a slave, because tables are as safe as messages.
    Change { awaits_slave: bool },
}

/// Why records lack their copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyError {
    NoSlave,
    Timeout,
}

/// Everything that a response waits for.
#[derive(Debug)]
pub struct Commit {
    /// The epoch before the handler ran. Its records belong to this epoch, or the epoch has ended.
    pub epoch: Option<Epoch>,
    /// The end of the last record that the request has appended.
    pub end: Option<PhysicalOffset>,
    pub need: Need,
    pub kind: WriteKind,
    /// Consumers need the request, also to make room on a full disk.
    pub is_for_consumers: bool,
    /// The request used a topic that the name servers may not know yet.
    pub(crate) has_new_topics: bool,
    /// This thread may wait for the disk.
    pub(crate) may_block: bool,
}

impl Commit {
    /// Appends the table changes that the response depends on, and returns the end of all its records.
    /// With `must_write`, a record is written even if nothing has changed.
    #[inline]
    pub fn log_tables(
        &self,
        broker: &Broker,
        must_write: bool,
    ) -> Result<Option<PhysicalOffset>, ReplicationError> {
        // Messages and pops must not outlive their topic or their group.
        let needs_definitions = !matches!(self.need, Need::Local)
            && self.end.is_some()
            && (self.has_new_topics
                || self.kind != WriteKind::Message && broker.tables.has_config_changes());
        if !(must_write || self.need.changes_tables() || needs_definitions) {
            return Ok(self.end);
        }
        // A replica holds the lock of its tables while it reads the disk.
        if broker.leadership().led_epoch().is_none() {
            return Err(ReplicationError::not_committed());
        }
        let end = match broker.metadata_log().log_for_answer(must_write) {
            Ok(end) => Some(end).filter(|end| end.0 > 0),
            Err(cause) if cause.is_full() && self.is_for_consumers => None,
            Err(MetadataCommitError::Append(cause)) => return Err(ReplicationError(cause.into())),
            Err(MetadataCommitError::Files(cause)) => return Err(ReplicationError(cause.into())),
            Err(MetadataCommitError::Lost) => return Err(ReplicationError::not_committed()),
        };
        // An operator's change outlives a power cut also with `ASYNC_FLUSH`, as RocketMQ's files do.
        if self.need.changes_tables() && self.may_block && !self.is_for_consumers {
            broker.store.flush_now().map_err(|cause| ReplicationError(cause.into()))?;
        }
        Ok(self.end.max(end))
    }

    /// Whether [`confirm_tables`](Self::confirm_tables) has anything to do.
    #[inline]
    pub fn depends_on_tables(&self, broker: &Broker) -> bool {
        self.need.changes_tables()
            || self.need.is_leadership()
            // The table no longer shows a new topic while another thread writes its record.
            || self.has_new_topics
            || broker.tables.has_config_changes()
    }

    /// An alternative to [`log_tables`](Self::log_tables), in which the responses of one round trip share
    /// a record. Returns true when the tables are confirmed, and the leadership if that is needed.
    pub async fn confirm_tables(&self, broker: &Broker, epoch: Epoch) -> bool {
        if !self.depends_on_tables(broker) {
            return true;
        }
        let committed = broker.metadata_log().tables_committed(epoch, &self.need).await;
        if let Err(cause) = &committed {
            skua_coverage::debug!(%cause, "the group has not agreed on an answer");
        }
        committed.is_ok()
    }
}

impl WriteKind {
    /// Changes `response` if its records are stored, but not safe. `flushed` has no cause after a
    /// time-out. Java: if both the disk and the slaves are late, the code is about the slaves.
    #[inline]
    pub fn report(
        self,
        response: &mut Command,
        copied: Result<(), CopyError>,
        flushed: Result<(), Option<FlushError>>,
    ) {
        let code = match copied {
            Err(CopyError::NoSlave) => ResponseCode::SlaveNotAvailable,
            Err(CopyError::Timeout) => ResponseCode::FlushSlaveTimeout,
            Ok(()) if flushed.is_err() => ResponseCode::FlushDiskTimeout,
            Ok(()) => return,
        };
        response.code = code as i32;
        match (flushed, self) {
            // The disk failed, so waiting longer would not help.
            (Err(Some(cause)), _) => response.remark = Some(cause.to_string().into()),
            (_, Self::Progress) => response.remark = Some(RECORD_TIMEOUT_REMARK.into()),
            (_, Self::Change { .. }) => response.remark = Some(CHANGE_TIMEOUT_REMARK.into()),
            (_, Self::Message) => {}
        }
        if self == Self::Progress {
            // Popped messages must not reach the client before their check point is safe.
            response.body = Bytes::new();
        }
    }
}
