//! All limits of connections, and what happens when one is reached.

use skua_protocol::frame::FRAME_LEN_MAX;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::service::REQUESTS_IN_FLIGHT_MAX;

use crate::pool::MemoryPools;

/// Limits of one [`Server`](crate::Server) or [`Client`](crate::Client).
///
/// Unless noted otherwise, the server stops reading from a connection that is at its limit. TCP
/// then slows the client down, and nothing is lost.
#[derive(Clone, Debug)]
pub struct TransportLimits {
    /// Open connections of a server. At the limit, a new connection is accepted and closed at once,
    /// unless another client has most connections; then its oldest ones are closed instead. The
    /// same happens if the process runs short of file descriptors, see [`crate::descriptors`].
    pub connections_max: usize,
    /// Bytes of the longest frame that the other side may send. A longer frame ends the connection.
    pub frame_len_max: usize,
    /// Unanswered requests of one connection. The limit is high because a consumer waits with one
    /// long poll per queue on a single connection, and its heartbeats must still arrive. A waiting
    /// request costs about 1 KiB.
    pub requests_in_flight_max: usize,
    /// Bytes of the long frames of unanswered requests, so that one connection leaves room for others.
    pub request_bytes_in_flight_max: usize,
    /// Bytes of answers queued on one connection because its client does not read them. The default
    /// is four answers of the usual 256 KiB to a pull; more would not be faster. The last answer
    /// may exceed the limit. At the limit, requests in progress are not polled either.
    pub answer_bytes_queued_max: usize,
    /// Bytes of requests that this side wants to send on one connection. At the limit, `notify`
    /// returns false and `call` fails with `PeerError::Full`.
    /// [`PushBudget`](skua_protocol::pushes::PushBudget) has the limit for all clients of a server.
    pub outgoing_bytes_queued_max: usize,
    /// Calls on one connection that wait for an answer from the other side. At the limit, `call`
    /// fails.
    pub calls_max: usize,
    /// The memory for requests and answers of all connections. The ports of a process share it.
    pub pools: MemoryPools,
    /// Milliseconds without progress after which a connection is closed, as Netty's
    /// `IdleStateHandler(ALL_IDLE)` does (Java: `serverChannelMaxIdleTimeSeconds`). Progress is a
    /// whole frame, `PROGRESS_BYTES` of a long one, or any bytes written.
    pub idle_ms_max: u64,
    /// Milliseconds that a client has for its TLS handshake before the connection is closed.
    pub tls_handshake_ms_max: u64,
    /// Unfinished TLS handshakes of a server. Each may hold 64 KiB. At the limit, a new handshake
    /// ends the oldest ones of the client that has most.
    pub tls_handshakes_max: usize,
    /// Threads for work that may wait for the disk.
    pub blocking_threads_max: usize,
    /// Blocking jobs of one connection that run or wait in the pool at a time.
    pub blocking_per_connection_max: usize,
    /// Blocking jobs that wait for a thread. At the limit, requests of the client that has most are
    /// answered with SYSTEM_BUSY.
    pub blocking_waiting_max: usize,
}

/// Bytes of an unfinished frame that count as progress. Slow connections may take their time for a
/// long message, but a client that sends single bytes to keep a connection open is idle.
pub(crate) const PROGRESS_BYTES: usize = 4096;

impl Default for TransportLimits {
    fn default() -> Self {
        Self::new(MemoryBudget::UNLIMITED)
    }
}

impl TransportLimits {
    /// The limits for a process with this memory, with new pools.
    pub fn new(budget: MemoryBudget) -> Self {
        Self {
            connections_max: budget.connections(),
            frame_len_max: FRAME_LEN_MAX,
            requests_in_flight_max: REQUESTS_IN_FLIGHT_MAX,
            request_bytes_in_flight_max: budget.long_requests() / 4,
            answer_bytes_queued_max: 1 << 20,
            outgoing_bytes_queued_max: budget.pushes() / 4,
            calls_max: 65_536,
            pools: MemoryPools::new(budget),
            idle_ms_max: 120_000,
            tls_handshake_ms_max: 10_000,
            tls_handshakes_max: budget.tls_handshakes(),
            blocking_threads_max: budget.disk_threads(),
            blocking_per_connection_max: 8,
            blocking_waiting_max: 4_096,
        }
    }
}
