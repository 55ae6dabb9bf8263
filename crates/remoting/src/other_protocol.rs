//! Connections that speak another protocol on a port of the remoting protocol, as gRPC clients and
//! controllers do. Another part of the process serves them.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use crate::tls::MaybeTlsStream;

/// Takes over the connections of another protocol.
#[derive(Clone)]
pub struct ProtocolHandoff {
    /// The first bytes of the protocol. These bytes must not be a valid frame length.
    pub start: [u8; 4],
    pub serve: Arc<dyn Fn(HandoffConnection) + Send + Sync>,
}

impl ProtocolHandoff {
    pub fn http2(serve: Arc<dyn Fn(HandoffConnection) + Send + Sync>) -> Self {
        Self { start: *b"PRI ", serve }
    }
}

impl fmt::Debug for ProtocolHandoff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ProtocolHandoff").field(&self.start).finish()
    }
}

/// A connection that has just started.
pub struct HandoffConnection {
    pub stream: MaybeTlsStream,
    /// Bytes that were read from the stream already.
    pub read: Bytes,
    /// The client's address; behind a proxy the one that the PROXY preamble named.
    pub remote_addr: SocketAddr,
    pub local_addr: SocketAddr,
}
