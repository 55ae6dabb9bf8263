//! The interface between a broker and the mechanism that makes its log safe.
//!
//! The broker says what a response needs, as a [`Commit`]. Each elector of the node implements
//! [`Replication`], and decides who must have the records.

mod commit;
#[cfg(test)]
pub(crate) mod scripted;

use std::sync::Arc;

use skua_config::Settings;
use skua_protocol::Command;
use skua_protocol::service::BoxFuture;
use skua_store::{Epoch, FlushError};

use crate::broker::Broker;
use crate::error::RequestError;
pub use commit::{Commit, CopyError, Need, WriteKind};

/// Decides whether a broker may acknowledge, and when.
pub trait Replication: Send + Sync + 'static {
    /// The epoch of the records that are appended now. `None` if an election has closed the log.
    fn epoch(&self) -> Option<Epoch>;

    /// Fails if a master must refuse this now, before it stores anything.
    fn admit(&self, broker: &Broker, admission: Admission<'_>) -> Result<(), ReplicationError>;

    /// Returns `response` when its promise is true. Returns a failure instead if that takes too long,
    /// or if the epoch ends first.
    fn commit(&self, broker: &Arc<Broker>, commit: Commit, response: Command) -> Wait<Command>;

    /// Whether this broker was still the master of `epoch` at the time of this call, as surely as
    /// a read needs it. The wait has no time limit.
    fn confirm(&self, epoch: Epoch) -> Wait<bool>;

    /// Opens or closes the log in a change of the role. Returns the epoch if this call begins one.
    fn transition(&self, transition: LogTransition) -> Option<Epoch>;

    /// Moves the high watermark if it depends on the broker's role or settings. Returns true if there
    /// are more records to dispatch.
    fn update_high_watermark(&self, _broker: &Broker) -> bool {
        false
    }
}

/// The subject of [`Replication::admit`].
#[derive(Clone, Copy)]
pub enum Admission<'a> {
    /// Any change of shared state. This is the fence.
    Change,
    /// A new message that has passed the fence, with the settings of its request.
    Message(&'a Settings),
}

/// The log's part in a change of the role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTransition {
    /// The broker becomes master, and has read its whole log.
    Open,
    /// The broker appends nothing more, for example in a handover.
    Close,
    /// A handover has failed, and nobody has changed the log since `Close`.
    Reopen,
    /// Like `Close`, for a master that loses its role without a handover.
    Depose,
}

/// A value or its future. A value that is ready needs no allocation.
pub enum Wait<T> {
    Ready(T),
    Later(BoxFuture<T>),
}

impl<T> Wait<T> {
    pub fn from_future(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self::Later(Box::pin(future))
    }

    pub async fn resolve(self) -> T {
        match self {
            Self::Ready(value) => value,
            Self::Later(future) => future.await,
        }
    }
}

/// Why a request is refused, or cannot be acknowledged.
#[derive(Debug)]
pub struct ReplicationError(RequestError);

impl ReplicationError {
    /// Another broker may be the master by now.
    pub fn no_lease(broker: &Broker) -> Self {
        Self(RequestError::NoLease(broker.settings().broker.controller_timeout_ms))
    }

    /// The next master may or may not have the records.
    pub fn not_committed() -> Self {
        Self(RequestError::NotCommitted)
    }

    /// Fails if `in_sync` replicas, with the master, are fewer than `minInSyncReplicas`.
    #[inline]
    pub fn check_replicas(in_sync: usize, settings: &Settings) -> Result<(), Self> {
        let (there, least) = (in_sync as i32, settings.store.min_in_sync_replicas);
        if there < least {
            Err(Self(RequestError::NotEnoughReplicas { there, least }))
        } else {
            Ok(())
        }
    }

    pub fn response(&self) -> Command {
        self.0.answer()
    }
}

impl From<FlushError> for ReplicationError {
    fn from(cause: FlushError) -> Self {
        Self(RequestError::Other(cause.to_string()))
    }
}

impl From<ReplicationError> for RequestError {
    fn from(error: ReplicationError) -> Self {
        error.0
    }
}
