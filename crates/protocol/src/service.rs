//! The interface between connections and the roles of a server.
//!
//! A role, such as the broker, implements [`Service`]. It has no sockets and starts no tasks.
//! `remoting` implements [`Peer`] for a socket; tests implement it in memory.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::command::Command;
use crate::quota::QuotaOwner;
use crate::units::Millis;

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Identifies a connection. An id is never used again while the process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

impl ConnectionId {
    /// An id that nothing in this process has yet.
    pub fn next() -> Self {
        static NEXT_CONNECTION_ID: AtomicU64 = AtomicU64::new(1);
        Self(NEXT_CONNECTION_ID.fetch_add(1, Ordering::Relaxed))
    }
}

/// The other end of one connection.
pub trait Peer: Send + Sync + 'static {
    fn id(&self) -> ConnectionId;
    /// The client's address. Behind a proxy, this is the address in the PROXY header.
    fn remote_addr(&self) -> SocketAddr;
    /// Whom the connection counts for where something is scarce.
    fn holder(&self) -> QuotaOwner {
        QuotaOwner::at(self.remote_addr().ip())
    }
    /// The user who signs the connection's requests, once the signature of one was right.
    fn signed_by(&self, _user: &str) {}
    /// The user that the client's certificate names, if the server lets certificates name users.
    fn certified_user(&self) -> Option<&str> {
        None
    }
    /// Keeps a clone of `counter` as long as the connection, so that its owner can count connections.
    fn count_in(&self, _counter: &Arc<()>) {}
    /// Call this in [`Service::serve`] if the request keeps more memory than usual until it is answered.
    fn count_for_request(&self, _bytes: u32) {}
    /// The address that the client has connected to.
    fn local_addr(&self) -> SocketAddr;
    /// Queues a one-way request to the client. Returns false if the connection has ended or its
    /// queue is full.
    fn notify(&self, request: Command) -> bool;
    /// Sends a request to the client and waits for its answer for at most `timeout_ms`.
    fn call(&self, request: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>>;
    /// Ends the connection. `Service::closed` is called afterwards.
    fn close(&self);
    /// True if [`Service::closed`] may have been called already.
    fn has_ended(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    #[error("the connection is closed")]
    Closed,
    #[error("no answer within {0} ms")]
    Timeout(u64),
    #[error("at most {limit} {what} may wait")]
    Full { what: &'static str, limit: u64 },
    #[error("the answer was dropped for lack of memory, because its client reads too slowly")]
    Dropped,
}

/// How a handler answers a request. For one-way requests the caller drops the answer.
pub enum ServiceOutcome {
    /// The answer is ready.
    Reply(Command),
    /// The answer comes later, for example after a long poll, a flush or a slave's acknowledgement.
    /// The future must not block its thread.
    Later(BoxFuture<Command>),
    /// Work that may wait for the disk, such as reads of old messages. The caller runs it on a
    /// limited pool of blocking threads. The result is an outcome again, because a read may end in
    /// a long poll.
    Blocking(Box<dyn FnOnce() -> ServiceOutcome + Send>),
}

impl ServiceOutcome {
    /// Calls `look` with the answer when there is one.
    pub fn inspect(self, look: impl FnOnce(&Command) + Send + 'static) -> Self {
        self.map(move |answer| {
            look(&answer);
            answer
        })
    }

    /// Changes the answer when there is one.
    pub fn map(self, change: impl FnOnce(Command) -> Command + Send + 'static) -> Self {
        match self {
            Self::Reply(answer) => Self::Reply(change(answer)),
            Self::Later(answer) => Self::Later(Box::pin(async move { change(answer.await) })),
            Self::Blocking(work) => Self::Blocking(Box::new(move || work().map(change))),
        }
    }
}

/// The unanswered requests after which a server stops reading a connection.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 16_384;
/// Bytes that a request to another server needs without its fields and its body: the state of its call, and a
/// short answer.
pub const FORWARD_OVERHEAD_BYTES: u32 = 8 << 10;

/// See [`Service::prefetch`].
pub type Prefetch = Box<dyn FnOnce() + Send>;

/// A role of the server: name server or broker.
pub trait Service: Send + Sync + 'static {
    /// Returns the reads of the disk that [`serve`](Self::serve) would have to wait for. The caller runs
    /// them on its pool of blocking threads, and serves this request and the later ones of the
    /// connection afterwards. So their order stays, and no thread waits for each connection.
    ///
    /// Nobody has checked the sender yet, so the work must only fill caches.
    fn prefetch(self: Arc<Self>, _request: &Command) -> Option<Prefetch> {
        None
    }

    /// Returns a wait if the sender of this request is too fast. The caller serves this request and the later ones
    /// of the connection afterwards. The caller must not stop polling this future, because other requests of
    /// the same user wait behind it.
    fn backpressure(&self, _peer: &dyn Peer, _request: &Command) -> Option<BoxFuture<()>> {
        None
    }

    /// Handles one request. Runs on the connection's task, so it must not block. `now` is the time
    /// of the wall clock. The caller sets the answer's `opaque` and codec.
    fn serve(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome;

    /// Called on a connection's task after each round of requests. The answers of the round are
    /// already written to the socket, except those that come later. This is the place for work that
    /// could wait until then. It must not block.
    fn round_ended(&self) {}

    /// Called for each connection after it has ended for any reason. If requests of that connection still
    /// run, it is called again after the last one, because they may have stored something for it.
    fn closed(&self, peer: ConnectionId, now: Millis);
}
