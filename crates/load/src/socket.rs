//! The socket of a connection, with or without TLS.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use skua_remoting::tls::{ClientTls, MaybeTlsStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub(crate) enum Socket {
    Plain(TcpStream),
    Tls(MaybeTlsStream),
}

impl Socket {
    pub(crate) async fn connect(addr: &str, tls: Option<Arc<ClientTls>>) -> io::Result<Self> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        match tls {
            Some(tls) => tls.connect(stream, addr).await.map(Self::Tls),
            None => Ok(Self::Plain(stream)),
        }
    }

    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        room: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            // Read before waiting, because under load the next bytes are often there already.
            Self::Plain(stream) => loop {
                match stream.try_read(room) {
                    Err(cause) if cause.kind() == ErrorKind::WouldBlock => {}
                    read => return Poll::Ready(read),
                }
                ready!(stream.poll_read_ready(cx))?;
            },
            Self::Tls(stream) => {
                let mut room = ReadBuf::new(room);
                Pin::new(stream).poll_read(cx, &mut room).map_ok(|()| room.filled().len())
            }
        }
    }

    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(stream) => loop {
                match stream.try_write(bytes) {
                    Err(cause) if cause.kind() == ErrorKind::WouldBlock => {}
                    written => return Poll::Ready(written),
                }
                ready!(stream.poll_write_ready(cx))?;
            },
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    /// Writes the bytes that TLS has accepted but not sent.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(_) => Poll::Ready(Ok(())),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }
}
