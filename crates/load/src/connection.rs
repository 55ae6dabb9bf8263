//! One connection of the load generator.

use std::io;
use std::pin::Pin;
use std::time::{Duration, Instant};

use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Sleep;

use crate::frames::{ReadBuffer, ResponseError, ResponseFrame};

/// Bytes that are read at once.
const READ_CHUNK_BYTES: usize = 256 * 1024;
/// Requests are collected up to this many bytes before they are written.
pub(crate) const WRITE_BUFFER_BYTES: usize = 256 * 1024;

pub(crate) struct Connection {
    pub addr: String,
    stream: TcpStream,
    input: ReadBuffer,
    /// Requests that are not written yet.
    pub output: Vec<u8>,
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
        let stream = tokio::time::timeout(timeout, TcpStream::connect(addr))
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .and_then(|stream| stream.set_nodelay(true).map(|()| stream))
            .map_err(|cause| ConnectionError::Connect { addr: addr.to_owned(), cause })?;
        Ok(Self {
            addr: addr.to_owned(),
            stream,
            input: ReadBuffer::new(READ_CHUNK_BYTES),
            output: Vec::with_capacity(WRITE_BUFFER_BYTES),
            written: 0,
            timeout,
            last_read: Instant::now(),
            alarm: Box::pin(tokio::time::sleep(timeout)),
        })
    }

    /// The socket alone, without the buffers.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.stream
    }

    fn io(&self, cause: io::Error) -> ConnectionError {
        ConnectionError::Io { addr: self.addr.clone(), cause }
    }

    /// Writes the collected requests as far as the kernel accepts them now.
    pub(crate) fn flush(&mut self) -> Result<(), ConnectionError> {
        while self.written < self.output.len() {
            match self.stream.try_write(&self.output[self.written..]) {
                Ok(count) => self.written += count,
                Err(cause) if cause.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(cause) => return Err(self.io(cause)),
            }
        }
        self.output.clear();
        self.written = 0;
        Ok(())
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
        loop {
            // Read before waiting, because under load the next bytes are often there already.
            match self.stream.try_read(self.input.room()) {
                Ok(0) => return Err(ConnectionError::Closed { addr: self.addr.clone() }),
                Ok(count) => {
                    self.input.received(count);
                    let arrived = Instant::now();
                    self.last_read = arrived;
                    let mut answers = 0;
                    let read = self.input.frames(|answer| {
                        if answer.is_response {
                            take(answer, arrived);
                            answers += 1;
                        }
                    });
                    read.map_err(|cause| ConnectionError::Unreadable {
                        addr: self.addr.clone(),
                        cause,
                    })?;
                    if answers > 0 {
                        return Ok(());
                    }
                }
                Err(cause) if cause.kind() == io::ErrorKind::WouldBlock => self.wait().await?,
                Err(cause) => return Err(self.io(cause)),
            }
        }
    }

    /// Waits until there is something to read, or room to write the requests that are left.
    async fn wait(&mut self) -> Result<(), ConnectionError> {
        let interest = if self.written < self.output.len() {
            Interest::READABLE | Interest::WRITABLE
        } else {
            Interest::READABLE
        };
        loop {
            tokio::select! {
                biased;
                ready = self.stream.ready(interest) => {
                    if ready.map_err(|cause| self.io(cause))?.is_writable() {
                        self.flush()?;
                    }
                    return Ok(());
                }
                () = &mut self.alarm => {
                    let next = self.last_read + self.timeout;
                    if next <= Instant::now() {
                        let (addr, waited) = (self.addr.clone(), self.timeout);
                        return Err(ConnectionError::Silent { addr, waited });
                    }
                    self.alarm.as_mut().reset(next.into());
                }
            }
        }
    }
}
