//! One connection of the load generator.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use skua_acl::Credentials;
use skua_protocol::frame;
use skua_remoting::tls::ClientTls;
use tokio::time::Sleep;

use crate::frames::{ReadBuffer, ResponseError, ResponseFrame};
use crate::socket::Socket;

/// Bytes that are read at once.
const READ_CHUNK_BYTES: usize = 256 * 1024;
/// Requests are collected up to this many bytes before they are written.
pub(crate) const WRITE_BUFFER_BYTES: usize = 256 * 1024;

pub(crate) struct Connection {
    pub addr: String,
    stream: Socket,
    account: Option<Credentials>,
    input: ReadBuffer,
    /// Requests that are not written yet.
    pub output: Vec<u8>,
    /// Bytes of `output` that may be written. With an account, these are signed.
    prepared: usize,
    written: usize,
    timeout: Duration,
    last_read: Instant,
    /// Wakes up now and then to compare `last_read` with `timeout`, because a timer for every wait
    /// would cost far more.
    alarm: Pin<Box<Sleep>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("cannot connect to {addr}: {cause}")]
    Connect { addr: String, cause: io::Error },
    #[error("connection to {addr} failed: {cause}")]
    Io { addr: String, cause: io::Error },
    #[error("{addr} closed the connection")]
    Closed { addr: String },
    #[error("no answer from {addr} within {} s", .waited.as_secs())]
    Silent { addr: String, waited: Duration },
    #[error("the timer failed: {0}")]
    Timer(io::Error),
    #[error("cannot read the answer of {addr}: {cause}")]
    Unreadable { addr: String, cause: ResponseError },
}

impl Connection {
    pub(crate) async fn open(addr: &str, timeout: Duration) -> Result<Self, ConnectionError> {
        Self::open_with(addr, timeout, None, None).await
    }

    /// Like [`Connection::open`], with TLS and with an account that signs each request.
    pub(crate) async fn open_with(
        addr: &str,
        timeout: Duration,
        tls: Option<Arc<ClientTls>>,
        account: Option<Credentials>,
    ) -> Result<Self, ConnectionError> {
        let stream = tokio::time::timeout(timeout, Socket::connect(addr, tls))
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|cause| ConnectionError::Connect { addr: addr.to_owned(), cause })?;
        Ok(Self {
            addr: addr.to_owned(),
            stream,
            account,
            input: ReadBuffer::new(READ_CHUNK_BYTES),
            output: Vec::with_capacity(WRITE_BUFFER_BYTES),
            prepared: 0,
            written: 0,
            timeout,
            last_read: Instant::now(),
            alarm: Box::pin(tokio::time::sleep(timeout)),
        })
    }

    /// The socket alone, without the buffers.
    pub(crate) fn into_stream(self) -> Socket {
        self.stream
    }

    fn io(&self, cause: io::Error) -> ConnectionError {
        ConnectionError::Io { addr: self.addr.clone(), cause }
    }

    /// Writes the collected requests as far as the kernel accepts them now.
    pub(crate) fn flush(&mut self) -> Result<(), ConnectionError> {
        self.sign().map_err(|cause| self.io(cause))?;
        self.prepared = self.output.len();
        // No waker is needed, because `answers` writes the rest.
        match self.poll_output(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Err(cause)) => Err(self.io(cause)),
            _ => Ok(()),
        }
    }

    /// Signs the new requests. A template cannot have the signature, because that covers the
    /// patched fields.
    fn sign(&mut self) -> io::Result<()> {
        let Some(account) = &self.account else { return Ok(()) };
        let mut unsigned = BytesMut::from(&self.output[self.prepared..]);
        let mut signed = BytesMut::with_capacity(2 * unsigned.len());
        while let Some(mut request) = frame::decode(&mut unsigned).map_err(io::Error::other)? {
            account.sign(&mut request);
            frame::encode(&request, &mut signed);
        }
        self.output.truncate(self.prepared);
        self.output.extend_from_slice(&signed);
        Ok(())
    }

    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.prepared {
            let left = &self.output[self.written..self.prepared];
            self.written += ready!(self.stream.poll_write(cx, left))?;
        }
        self.output.drain(..self.prepared);
        (self.prepared, self.written) = (0, 0);
        self.stream.poll_flush(cx)
    }

    /// Waits for at least one answer, while it writes the requests that are left. Gives each answer
    /// to `take` with the time of its arrival.
    ///
    /// # Errors
    /// [`ConnectionError::Silent`] if nothing arrives for the time limit of [`Connection::open`].
    pub(crate) async fn answers(
        &mut self,
        mut take: impl FnMut(&ResponseFrame<'_>, Instant),
    ) -> Result<(), ConnectionError> {
        let mut answers = 0;
        while answers == 0 {
            let count = poll_fn(|cx| self.poll_input(cx)).await?;
            if count == 0 {
                return Err(ConnectionError::Closed { addr: self.addr.clone() });
            }
            self.input.received(count);
            let arrived = Instant::now();
            self.last_read = arrived;
            let read = self.input.frames(|answer| {
                if answer.is_response {
                    take(answer, arrived);
                    answers += 1;
                }
            });
            read.map_err(|cause| ConnectionError::Unreadable { addr: self.addr.clone(), cause })?;
        }
        Ok(())
    }

    /// Reads some bytes. Until they arrive, it writes the requests that are left.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, ConnectionError>> {
        if let Poll::Ready(read) = self.stream.poll_read(cx, self.input.room()) {
            return Poll::Ready(read.map_err(|cause| self.io(cause)));
        }
        if let Poll::Ready(Err(cause)) = self.poll_output(cx) {
            return Poll::Ready(Err(self.io(cause)));
        }
        loop {
            ready!(self.alarm.as_mut().poll(cx));
            let next = self.last_read + self.timeout;
            if next <= Instant::now() {
                let (addr, waited) = (self.addr.clone(), self.timeout);
                return Poll::Ready(Err(ConnectionError::Silent { addr, waited }));
            }
            self.alarm.as_mut().reset(next.into());
        }
    }
}
