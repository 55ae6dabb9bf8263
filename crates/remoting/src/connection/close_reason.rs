//! The reasons why a connection ends, and their log lines.

use std::io;
use std::sync::Arc;

use skua_protocol::frame::FrameError;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::refusals::{ClientOperation, ConnectionFault, RefusedRequest};

use super::{Connection, LocalCounters};
use crate::RemotingMetrics;
use crate::pool::ConnectionStalled;
use crate::proxy_protocol::ProxyHeaderError;
use crate::tls;
use crate::wrong_port::Protocol;

/// The reason why a connection ended. The text appears in the log and in the errors of open calls.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("closed by the other side")]
    PeerClosed,
    #[error("closed by the other side inside a frame, {0} bytes of it read")]
    InsideFrame(usize),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("no progress for {0} ms")]
    Idle(u64),
    #[error("bad frame: {0}")]
    Frame(#[from] FrameError),
    #[error("bad preamble: {0}")]
    Preamble(#[from] ProxyHeaderError),
    #[error("a TLS handshake, which this port does not serve (tls.server.mode=disabled)")]
    TlsRefused,
    #[error("no TLS handshake, and only TLS is served (tls.server.mode=enforcing)")]
    PlainRefused,
    #[error("TLS cannot be served: {0}")]
    TlsUnready(#[from] tls::TlsError),
    #[error("{0}")]
    Handshake(io::Error),
    #[error("no TLS handshake within {0} ms")]
    HandshakeTime(u64),
    #[error("{0}")]
    Stalled(#[from] ConnectionStalled),
    #[error("it speaks another protocol and is served elsewhere")]
    OtherProtocol,
    #[error("{}", .0.advice())]
    WrongPort(Protocol),
    #[error("closed by this side")]
    Closed,
    #[error("this side is stopping")]
    Stopped,
}

impl CloseReason {
    /// `None` for the usual ends of a connection.
    fn fault(&self) -> Option<ConnectionFault> {
        use CloseReason::*;
        match self {
            TlsRefused | PlainRefused | TlsUnready(_) | Handshake(_) | HandshakeTime(_) => {
                Some(ConnectionFault::Tls)
            }
            WrongPort(_) => Some(ConnectionFault::WrongPort),
            Frame(_) | Preamble(_) => Some(ConnectionFault::BadFrame),
            Stalled(_) => Some(ConnectionFault::Limit),
            PeerClosed | InsideFrame(_) | Io(_) | Idle(_) | OtherProtocol | Closed | Stopped => {
                None
            }
        }
    }
}

impl Connection {
    /// Removes the connection from the gauges and logs why it ended.
    pub(super) fn finish(&mut self, end: &CloseReason) {
        // Others may wait behind these.
        (self.worker_turn, self.deferred) = (None, None);
        self.set_paused(false);
        self.show_buffered(0);
        self.shared().end_handshake(self.link());
        // Jobs count for the address until a signature has shown the user.
        let holders = [self.peer.holder(), QuotaOwner::at(self.peer.remote_addr().ip())];
        // Nobody would read a report.
        holders.iter().for_each(|holder| self.shared().reports.cancel(self.peer.id(), holder));
        self.blocking_waiting.retain(|(ticket, _)| ticket.one_way && !ticket.is_report());
        let has_work = self.blocking_started + self.blocking_waiting.len() > 0
            || self.under_way.has_outliving();
        if has_work && self.memory.leave_to_jobs(&self.registration) {
            while let Some((ticket, job)) = self.blocking_waiting.pop_front() {
                self.submit(ticket, job);
            }
        } else if has_work {
            let client = self.peer.remote_addr();
            skua_coverage::warn!(%client, "the waiting requests of a closed connection are dropped, because the pool for long requests is full");
            holders.iter().for_each(|holder| self.shared().blocking.cancel(self.peer.id(), holder));
            self.under_way.keep_only_jobs();
        }
        if has_work {
            let (service, id) = (Arc::clone(&self.shared().service), self.peer.id());
            let lease = self.memory.share_lease(&self.registration);
            self.under_way.detach(move || {
                service.closed(id, crate::wall_clock());
                drop(lease);
            });
        }
        let metrics = self.metrics();
        let client = self.peer.remote_addr();
        match end {
            CloseReason::TlsUnready(error) => {
                skua_coverage::error!(%client, %error, "a client wants TLS, which cannot be served");
            }
            CloseReason::TlsRefused
            | CloseReason::PlainRefused
            | CloseReason::Handshake(_)
            | CloseReason::HandshakeTime(_) => {
                RemotingMetrics::add(&metrics.tls_failures, 1);
                RemotingMetrics::add(&metrics.bad_input, 1);
                skua_coverage::warn!(%client, cause = %end, "connection closed");
            }
            CloseReason::Stalled(_) => {
                skua_coverage::warn!(%client, cause = %end, "connection closed");
            }
            CloseReason::Frame(_) | CloseReason::Preamble(_) => {
                RemotingMetrics::add(&metrics.bad_input, 1);
                skua_coverage::warn!(%client, cause = %end, "connection closed");
            }
            CloseReason::WrongPort(_) => RemotingMetrics::add(&metrics.bad_input, 1),
            CloseReason::Idle(_) => {
                RemotingMetrics::add(&metrics.idle_closes, 1);
                tracing::debug!(%client, cause = %end, "connection closed");
            }
            _ => tracing::debug!(%client, cause = %end, "connection closed"),
        }
        RemotingMetrics::shift(&metrics.requests_in_flight_now, self.tally.in_flight_shown, 0);
        self.tally = LocalCounters::default();
        let cause = end.to_string();
        if let Some(fault) = end.fault() {
            let mut refused = RefusedRequest::connection(client.ip(), fault, &cause);
            // No client of RocketMQ speaks HTTP/1, but health checks do.
            if matches!(end, CloseReason::WrongPort(Protocol::Http)) {
                refused.operation = ClientOperation::Other;
            }
            self.shared().refusals.record(refused);
        }
        self.link().end(cause.into());
    }
}
