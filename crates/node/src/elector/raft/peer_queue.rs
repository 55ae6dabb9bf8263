//! The outgoing connection to one member. Any thread may send by writing to the socket directly. A
//! task makes the connection and writes what the socket did not take at once.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use skua_protocol::sync::lock;
use skua_raft::OutgoingFrame;
use skua_remoting::DialError;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{Notify, watch};

use super::auth::{self, HandshakeAcceptor};
use super::keepalive::{ACK_TIMEOUT, PING_INTERVAL, PING_MAGIC};
use crate::peer_auth::PeerAuth;
use crate::runtime::{Runtime, Stream};

/// The most bytes that wait to be sent.
const QUEUED_BYTES_MAX: usize = 64 << 20;
// With less, a member that lags would get no heartbeats.
const _: () = assert!(QUEUED_BYTES_MAX >= 2 * skua_raft::IN_FLIGHT_BYTES_MAX);
const QUEUED_FRAMES_MAX: usize = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct PeerQueue {
    out: Mutex<SendBuffer>,
    wake: Notify,
    /// The host from which the member has connected last.
    pub seen_at: watch::Sender<Option<IpAddr>>,
}

#[derive(Default)]
struct SendBuffer {
    /// The connection, if it is greeted.
    stream: Option<Box<dyn Stream>>,
    waiting: VecDeque<OutgoingFrame>,
    /// The bytes of all waiting frames.
    bytes: usize,
    /// The bytes of the first waiting frame that are already written.
    written: usize,
    /// The task writes, because the connection did not take everything at once.
    is_behind: bool,
}

impl SendBuffer {
    /// Writes the first waiting frame, or flushes if there is none. Returns true after the flush.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let stream = Pin::new(self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?);
        let Some(frame) = self.waiting.front() else {
            // TLS keeps the bytes until the flush.
            ready!(stream.poll_flush(context))?;
            self.is_behind = false;
            return Poll::Ready(Ok(true));
        };
        let mut slices = Vec::from_iter(frame.slices().map(IoSlice::new));
        let mut rest = &mut slices[..];
        IoSlice::advance_slices(&mut rest, self.written);
        let written = match rest {
            [only] => stream.poll_write(context, only),
            _ => stream.poll_write_vectored(context, rest),
        };
        match ready!(written)? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            len => self.written += len,
        }
        if self.written == frame.encoded_len() {
            self.bytes -= std::mem::take(&mut self.written);
            self.waiting.pop_front();
        }
        Poll::Ready(Ok(false))
    }

    /// Writes as much as the connection takes. Returns true if nothing is left to write.
    fn write_now(&mut self) -> bool {
        loop {
            match self.poll_write(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Ok(false)) => {}
                Poll::Ready(Ok(true)) => return true,
                // The task gets the same error and connects again.
                Poll::Ready(Err(_)) | Poll::Pending => return false,
            }
        }
    }

    /// Reads acknowledgements, which are all that the peer sends on this connection.
    fn poll_ack(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = Pin::new(self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?);
        let mut bytes = [0; 64];
        let mut acks = ReadBuf::new(&mut bytes);
        ready!(stream.poll_read(context, &mut acks))?;
        if acks.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl PeerQueue {
    fn out(&self) -> MutexGuard<'_, SendBuffer> {
        lock(&self.out)
    }

    /// Sends a frame, or drops it if too many bytes wait.
    pub(crate) fn send(&self, frame: OutgoingFrame) {
        let mut out = self.out();
        if out.bytes + frame.encoded_len() > QUEUED_BYTES_MAX
            || out.waiting.len() >= QUEUED_FRAMES_MAX
        {
            return;
        }
        out.bytes += frame.encoded_len();
        out.waiting.push_back(frame);
        if !out.is_behind && !out.write_now() {
            out.is_behind = true;
            drop(out);
            self.wake.notify_one();
        }
    }

    /// Lets other threads write to the connection until it ends, and writes what they could not.
    async fn serve(
        &self,
        runtime: &Runtime,
        stream: Box<dyn Stream>,
        mut on_ack: impl FnMut(),
    ) -> io::Result<Infallible> {
        self.out().stream = Some(stream);
        let rest = async {
            loop {
                if poll_fn(|context| self.out().poll_write(context)).await? {
                    self.wake.notified().await;
                }
            }
        };
        let acks = async {
            loop {
                runtime
                    .timeout(ACK_TIMEOUT, poll_fn(|context| self.out().poll_ack(context)))
                    .await??;
                on_ack();
            }
        };
        let pings = async {
            loop {
                self.send(PING_MAGIC.to_vec().into());
                runtime.sleep(PING_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            ended = acks => ended,
            ended = pings => ended,
            ended = rest => ended,
        }
    }
}

/// The port of `address` at this host. `None` if `address` needs no DNS.
fn at_host(address: &str, host: IpAddr) -> Option<String> {
    let (_, port) = address.rsplit_once(':').filter(|_| address.parse::<SocketAddr>().is_err())?;
    Some(SocketAddr::new(host, port.parse().ok()?).to_string())
}

/// Keeps a connection to the member. Never returns.
///
/// When the member connects from a host, the next attempt goes there. All other attempts use its
/// name, because the host may be only a gateway.
pub(crate) async fn send_all(
    runtime: Runtime,
    to: HandshakeAcceptor,
    address: String,
    auth: PeerAuth,
    greeting: Vec<u8>,
    queue: Arc<PeerQueue>,
) {
    let mut pause = BACKOFF_MIN;
    let mut was_there = None;
    let mut seen_at = queue.seen_at.subscribe();
    seen_at.mark_changed();
    let mut seen = async || loop {
        // The queue keeps the sender.
        let _ = seen_at.changed().await;
        if let Some(found) = seen_at.borrow_and_update().and_then(|host| at_host(&address, host)) {
            return found;
        }
    };
    let (mut wait, mut next_source) = (Duration::ZERO, None);
    loop {
        let source: Option<String> = next_source.take();
        let dial = async {
            if source.is_none() {
                runtime.sleep(wait).await;
            }
            runtime.network().connect(source.as_ref().unwrap_or(&address), CONNECT_TIMEOUT).await
        };
        let connected = tokio::select! {
            biased;
            found = seen() => {
                next_source = Some(found);
                continue;
            }
            connected = dial => connected,
        };
        let error = match connected {
            Ok((mut stream, _)) => {
                let began = runtime.instant();
                let sent = async {
                    let shown = auth::show(&mut stream, to, &auth, runtime.system().random()?);
                    runtime.timeout(CONNECT_TIMEOUT, shown).await??;
                    runtime.timeout(CONNECT_TIMEOUT, stream.write_all(&greeting)).await??;
                    let on_ack = || {
                        if was_there.replace(true) != Some(true) {
                            tracing::info!(member = %to.id, address, "connected to a member");
                        }
                    };
                    queue.serve(&runtime, stream, on_ack).await
                };
                let Err(ended) = sent.await;
                // A peer that closes each connection at once is not asked again at once.
                if runtime.elapsed(began) > BACKOFF_MAX {
                    pause = BACKOFF_MIN;
                }
                ended
            }
            Err(DialError::Lookup(error) | DialError::Connect(error)) => error,
            Err(DialError::Timeout) => io::ErrorKind::TimedOut.into(),
        };
        if was_there.replace(false) != Some(false) {
            skua_coverage::warn!(member = %to.id, address, %error, "no connection to a member");
        }
        // The waiting frames would be out of date on the next connection.
        *queue.out() = SendBuffer::default();
        (wait, pause) = (pause, (pause * 2).min(BACKOFF_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waiting_frames_count_for_the_limit() {
        let (queue, (stream, _peer)) = (PeerQueue::default(), tokio::io::duplex(25));
        queue.out().stream = Some(Box::new(stream));
        for waiting in [0, 0, 10, 20] {
            queue.send(vec![1; 10].into());
            assert_eq!(queue.out().bytes, waiting);
        }
    }
}
