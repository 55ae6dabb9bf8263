//! The outgoing connection to one member. Any thread may send by writing to the socket directly. A
//! task makes the connection and writes what the socket did not take at once.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use skua_protocol::sync::lock;
use skua_remoting::{DialError, dial};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::entry::{self, Listening};
use crate::security::{Brokers, Tls};

/// The most bytes that wait to be sent.
const BYTES_MAX: usize = 64 << 20;
// With less, a member that lags would get no heartbeats.
const _: () = assert!(BYTES_MAX >= 2 * skua_raft::IN_FLIGHT_MAX);
const FRAMES_MAX: usize = 4096;
const CONNECT: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A connection whose peer takes nothing for this long is replaced.
const STUCK: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct PeerQueue {
    out: Mutex<Out>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Out {
    /// The socket, if it is connected and greeted and has no TLS. Then any thread may write to it.
    socket: Option<Arc<TcpStream>>,
    waiting: VecDeque<Vec<u8>>,
    /// The bytes of all waiting frames.
    bytes: usize,
    /// The bytes of the first waiting frame that are already written.
    written: usize,
}

impl Out {
    /// Writes as much as the socket takes. Returns true if nothing is left to write.
    fn write_now(&mut self, socket: &TcpStream) -> io::Result<bool> {
        while let Some(frame) = self.waiting.front() {
            match socket.try_write(&frame[self.written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(len) => self.written += len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
            if self.written == frame.len() {
                self.pop();
            }
        }
        Ok(true)
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        let frame = self.waiting.pop_front()?;
        self.bytes -= frame.len();
        self.written = 0;
        Some(frame)
    }
}

impl PeerQueue {
    fn out(&self) -> MutexGuard<'_, Out> {
        lock(&self.out)
    }

    /// Sends a frame, or drops it if too many bytes wait.
    pub fn send(&self, frame: Vec<u8>) {
        let mut out = self.out();
        if out.bytes + frame.len() > BYTES_MAX || out.waiting.len() >= FRAMES_MAX {
            return;
        }
        let is_first = out.waiting.is_empty();
        out.bytes += frame.len();
        out.waiting.push_back(frame);
        let is_done = match out.socket.clone().filter(|_| is_first) {
            // The task gets the same error and connects again.
            Some(socket) => out.write_now(&socket).unwrap_or(false),
            None => false,
        };
        drop(out);
        if !is_done {
            self.wake.notify_one();
        }
    }

    /// Drops all waiting frames, because they would be out of date on the next connection.
    fn clear(&self) {
        *self.out() = Out::default();
    }
}

/// Keeps a connection to the member. Never returns.
pub async fn send_all(
    to: Listening,
    address: String,
    tls: Tls,
    greeting: Vec<u8>,
    queue: Arc<PeerQueue>,
) {
    let brokers = tls.brokers.clone();
    let mut pause = PAUSE_MIN;
    let mut was_there = None;
    loop {
        let error = match dial(&address, CONNECT).await {
            Ok(mut stream) => {
                let began = Instant::now();
                let mut greeted = || {
                    if was_there.replace(true) != Some(true) {
                        tracing::info!(member = %to.id, address, "connected to a member");
                    }
                };
                let ended = match &tls.replication {
                    Some(tls) => match timeout(CONNECT, tls.connect(stream, &address)).await {
                        Ok(Ok(mut stream)) => match shown(&mut stream, to, &brokers).await {
                            Ok(()) => {
                                greeted();
                                send_by_turns(stream, &greeting, &queue).await
                            }
                            Err(error) => error,
                        },
                        Ok(Err(error)) => error,
                        Err(_) => io::ErrorKind::TimedOut.into(),
                    },
                    None => match shown(&mut stream, to, &brokers).await {
                        Ok(()) => {
                            greeted();
                            send_directly(stream, &greeting, &queue).await
                        }
                        Err(error) => error,
                    },
                };
                // A peer that closes each connection at once is not asked again at once.
                if began.elapsed() > PAUSE_MAX {
                    pause = PAUSE_MIN;
                }
                ended
            }
            Err(DialError::Lookup(error) | DialError::Connect(error)) => error,
            Err(DialError::Late) => io::ErrorKind::TimedOut.into(),
        };
        if was_there.replace(false) != Some(false) {
            tracing::warn!(member = %to.id, address, %error, "no connection to a member");
        }
        queue.clear();
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

async fn shown(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    to: Listening,
    brokers: &Brokers,
) -> io::Result<()> {
    timeout(CONNECT, entry::show(stream, to, brokers)).await?
}

/// Lets other threads write to the socket until it ends, and writes what they could not.
async fn send_directly(mut socket: TcpStream, greeting: &[u8], queue: &PeerQueue) -> io::Error {
    if let Err(error) = stuck(socket.write_all(greeting)).await {
        return error;
    }
    let socket = Arc::new(socket);
    queue.out().socket = Some(socket.clone());
    let rest = async {
        loop {
            let is_done = queue.out().write_now(&socket)?;
            match is_done {
                true => queue.wake.notified().await,
                false => stuck(socket.writable()).await?,
            }
        }
    };
    // The peer sends nothing on this connection, so only its end can be read.
    let end = async {
        loop {
            socket.readable().await?;
            match socket.try_read(&mut [0; 1]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
                Ok(_) => return Err(io::ErrorKind::ConnectionReset.into()),
            }
        }
    };
    first_error(rest, end).await
}

/// Writes everything in this task, because TLS cannot take a part of a frame.
async fn send_by_turns(
    stream: skua_remoting::tls::Stream,
    greeting: &[u8],
    queue: &PeerQueue,
) -> io::Error {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let rest = async {
        stuck(write(&mut writer, greeting)).await?;
        loop {
            let frame = queue.out().pop();
            match frame {
                Some(frame) => stuck(write(&mut writer, &frame)).await?,
                None => queue.wake.notified().await,
            }
        }
    };
    let end = async {
        let mut nothing = [0; 1];
        let _ = reader.read(&mut nothing).await?;
        Err(io::ErrorKind::ConnectionReset.into())
    };
    first_error(rest, end).await
}

async fn first_error(
    one: impl Future<Output = io::Result<Infallible>>,
    other: impl Future<Output = io::Result<Infallible>>,
) -> io::Error {
    let Err(error) = tokio::select! {
        ended = one => ended,
        ended = other => ended,
    };
    error
}

async fn stuck<T>(io: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(STUCK, io).await?
}

async fn write(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    // TLS keeps the bytes until the flush.
    writer.flush().await
}
