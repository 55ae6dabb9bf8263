//! A connection with or without TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, TlsAcceptor, TlsStream};

use super::{ClientTls, ServerTls};

/// A socket whose first bytes were already read. They are returned first.
pub(crate) struct PrefixedStream {
    before: Bytes,
    socket: TcpStream,
}

impl PrefixedStream {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self { before: Bytes::new(), socket }
    }
}

impl AsyncRead for PrefixedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.before.is_empty() {
            return Pin::new(&mut self.socket).poll_read(cx, buf);
        }
        let n = self.before.len().min(buf.remaining());
        buf.put_slice(&self.before[..n]);
        self.before.advance(n);
        if self.before.is_empty() {
            self.before = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PrefixedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }
}

/// The bytes of a connection, after decryption if it uses TLS.
pub struct MaybeTlsStream {
    kind: StreamKind,
    session: Option<Box<Session>>,
}

/// The check of the peer's certificate. It is repeated when the files of TLS change, with the time at which
/// the connection was opened. Otherwise a renewal would cut all connections whose certificates have expired.
enum Session {
    Client(ClientSession),
    Server(ServerSession),
}

/// A client's knowledge of the server that it has connected to.
pub(super) struct ServerSession {
    pub tls: Arc<ClientTls>,
    pub name: ServerName<'static>,
    pub server: IpAddr,
    pub opened: UnixTime,
    /// The reloads of the client's files that the certificate was checked against.
    pub reloads: u64,
    /// Counts the connection as open.
    pub _tolerated: Option<Arc<()>>,
}

/// A server's knowledge of a client's connection. See [`ServerTls::admit`].
pub(super) struct ClientSession {
    pub tls: Arc<ServerTls>,
    pub client: IpAddr,
    pub opened: UnixTime,
    /// The reloads of the server's files that the certificate was checked against.
    pub reloads: u64,
    pub user: Option<Arc<str>>,
    /// Counts the connection as open.
    pub _tolerated: Option<Arc<()>>,
}

enum StreamKind {
    Plain(TcpStream),
    /// A TLS handshake in progress. Reads and writes continue it.
    Accepting(Box<Accept<PrefixedStream>>),
    Tls(Box<TlsStream<PrefixedStream>>),
    /// The handshake failed.
    Failed,
}

impl MaybeTlsStream {
    pub fn plain(socket: TcpStream) -> Self {
        Self { kind: StreamKind::Plain(socket), session: None }
    }

    pub(super) fn connected(stream: TlsStream<PrefixedStream>, session: ServerSession) -> Self {
        let session = Some(Box::new(Session::Server(session)));
        Self { kind: StreamKind::Tls(Box::new(stream)), session }
    }

    /// Accepts a TLS connection whose first bytes, `before`, were already read.
    pub(crate) fn accept(socket: TcpStream, before: Bytes, config: Arc<ServerConfig>) -> Self {
        let accept = TlsAcceptor::from(config).accept(PrefixedStream { before, socket });
        Self { kind: StreamKind::Accepting(Box::new(accept)), session: None }
    }

    /// Changes a plain connection to TLS. `before` was already read. Does nothing if TLS is in use.
    pub(crate) fn start_tls(&mut self, before: Bytes, config: Arc<ServerConfig>) {
        self.kind = match std::mem::replace(&mut self.kind, StreamKind::Failed) {
            StreamKind::Plain(socket) => Self::accept(socket, before, config).kind,
            other => other,
        };
    }

    /// The user that the client's certificate names, if the server lets certificates name users.
    pub fn certified_user(&self) -> Option<Arc<str>> {
        let Session::Client(session) = self.session.as_deref()? else { return None };
        session.user.clone()
    }

    pub(crate) fn has_tls(&self) -> bool {
        !matches!(self.kind, StreamKind::Plain(_))
    }

    /// `None` without TLS.
    pub(super) fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        let StreamKind::Tls(stream) = &self.kind else { return None };
        Some(stream.get_ref().1.peer_certificates().unwrap_or_default())
    }

    pub(super) fn set_session(&mut self, session: ClientSession) {
        self.session = Some(Box::new(Session::Client(session)));
    }

    /// Fails if new files do not trust the peer.
    fn check_session(&mut self) -> io::Result<()> {
        let new = match self.session.as_deref() {
            Some(Session::Client(old)) if old.reloads != old.tls.reloads() => Session::Client(
                old.tls.session(self.peer_certificates(), old.client, old.opened)?,
            ),
            Some(Session::Server(old)) if old.reloads != old.tls.reloads() => {
                Session::Server(old.tls.session(
                    self.peer_certificates(),
                    (old.name.clone(), old.server),
                    old.opened,
                )?)
            }
            _ => return Ok(()),
        };
        self.session = Some(Box::new(new));
        Ok(())
    }

    /// Fails during the TLS handshake.
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket().ok_or(io::ErrorKind::NotConnected)?.local_addr()
    }

    /// See [`keep_alive`](crate::keep_alive). Does nothing during the TLS handshake.
    pub fn keep_alive(&self) -> io::Result<()> {
        self.socket().map_or(Ok(()), crate::dial::keep_alive)
    }

    /// Returns true if the runtime has seen the end of the peer's bytes, also if some are unread.
    /// Makes no system call.
    pub(crate) fn has_peer_closed(&self) -> bool {
        let ready = self.socket().and_then(|it| it.ready(Interest::READABLE).now_or_never());
        matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
    }

    fn socket(&self) -> Option<&TcpStream> {
        match &self.kind {
            StreamKind::Plain(socket) => Some(socket),
            StreamKind::Tls(stream) => Some(&stream.get_ref().0.socket),
            StreamKind::Accepting(_) | StreamKind::Failed => None,
        }
    }

    /// Returns true during the TLS handshake.
    pub(crate) fn is_accepting(&self) -> bool {
        matches!(self.kind, StreamKind::Accepting(_))
    }

    /// Waits for the end of the TLS handshake.
    pub(crate) async fn established(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_established(cx)).await
    }

    fn poll_established(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let StreamKind::Accepting(accept) = &mut self.kind else { return Poll::Ready(Ok(())) };
        match ready!(Pin::new(accept).poll(cx)) {
            Ok(stream) => {
                self.kind = StreamKind::Tls(Box::new(stream.into()));
                Poll::Ready(Ok(()))
            }
            Err(error) => {
                self.kind = StreamKind::Failed;
                let why = format!("TLS handshake: {error}");
                Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, why)))
            }
        }
    }
}

fn failed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the TLS handshake has failed")
}

impl AsyncRead for MaybeTlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_established(cx))?;
        self.check_session()?;
        match &mut self.kind {
            StreamKind::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            StreamKind::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            StreamKind::Accepting(_) | StreamKind::Failed => Poll::Ready(Err(failed())),
        }
    }
}

impl AsyncWrite for MaybeTlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_established(cx))?;
        self.check_session()?;
        match &mut self.kind {
            StreamKind::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            StreamKind::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            StreamKind::Accepting(_) | StreamKind::Failed => Poll::Ready(Err(failed())),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_established(cx))?;
        self.check_session()?;
        match &mut self.kind {
            StreamKind::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, slices),
            StreamKind::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            StreamKind::Accepting(_) | StreamKind::Failed => Poll::Ready(Err(failed())),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.kind {
            StreamKind::Plain(socket) => Pin::new(socket).poll_flush(cx),
            StreamKind::Tls(stream) => Pin::new(stream).poll_flush(cx),
            // Nothing has been written yet.
            StreamKind::Accepting(_) | StreamKind::Failed => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.kind {
            StreamKind::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            StreamKind::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            StreamKind::Accepting(_) | StreamKind::Failed => Poll::Ready(Ok(())),
        }
    }
}
