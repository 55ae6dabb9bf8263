//! The memory that a call causes besides the bytes of its request and of its answer: its decoded lists,
//! and its requests to other servers. The port counts it for the caller, before it is taken.

use std::fmt;
use std::sync::Arc;

use skua_protocol::service::BoxFuture;

use crate::error::GrpcError;
use crate::proto::Code;

/// Counted bytes. They are free again when this is dropped, which may be after the end of their call.
pub type MemoryReservation = Box<dyn Send + Sync>;

/// The port's count of one call.
pub trait CallMemory: Send + Sync + 'static {
    /// An error tells the client which limit it has reached.
    fn reserve(&self, bytes: usize) -> Result<MemoryReservation, String>;
    /// Lets the bytes of the call's request count for longer than the call.
    fn of_request(&self) -> MemoryReservation;
    /// Lets the time of a task count for the caller, like that of the call itself.
    fn with_time_of(self: Arc<Self>, task: BoxFuture<()>) -> BoxFuture<()>;
}

/// The [`CallMemory`] of a call. The default counts nothing, for calls that come through no port.
#[derive(Clone, Default)]
pub(crate) struct CallMemoryHandle(pub(crate) Option<Arc<dyn CallMemory>>);

impl CallMemoryHandle {
    pub(crate) fn reserve(&self, bytes: usize) -> Result<MemoryReservation, GrpcError> {
        let Some(call) = &self.0 else { return Ok(Box::new(())) };
        call.reserve(bytes).map_err(|why| GrpcError::new(Code::TooManyRequests, why))
    }

    pub(crate) fn of_request(&self) -> Option<MemoryReservation> {
        self.0.as_ref().map(|call| call.of_request())
    }

    pub(crate) fn with_time_of(self, task: BoxFuture<()>) -> BoxFuture<()> {
        let Some(call) = self.0 else { return task };
        call.with_time_of(task)
    }
}

impl fmt::Debug for CallMemoryHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memory")
    }
}
