//! Finds connections between members that have gone silent. TCP's own limits are not enough, because
//! a balancer in between can accept bytes and drop them.
//!
//! The sender puts a [`PING_MAGIC`] between its frames, so a connection is never idle. The receiver answers
//! the first bytes in each tick with one byte. Any bytes count, because a ping may wait behind long
//! frames on a slow network.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::runtime::{Runtime, Task};

pub(crate) const PING_MAGIC: &[u8; 4] = b"SKPI";
/// The time between two pings, and between two acknowledgements.
pub(crate) const PING_INTERVAL: Duration = Duration::from_millis(400);
/// The sender replaces a connection without an acknowledgement for this long. That leaves time for an
/// election within 5 s.
pub(crate) const ACK_TIMEOUT: Duration = Duration::from_secs(3);
/// The receiver closes a connection without bytes for this many ticks, to free its place.
const IDLE_TICKS_MAX: u32 = 25;

/// A reader that acknowledges what it reads.
pub(crate) struct AckReader<S> {
    stream: S,
    /// A task counts these, so that a read needs no clock and no timer.
    silent_ticks: Arc<AtomicU32>,
}

impl<S> AckReader<S> {
    /// Also returns a task that ends when the sender has been silent for too long.
    pub(crate) fn new(runtime: &Runtime, stream: S) -> (Self, Task) {
        let silent_ticks = Arc::new(AtomicU32::new(1));
        let (ticks, clock) = (silent_ticks.clone(), runtime.clone());
        let silence = runtime.spawn(async move {
            while ticks.fetch_add(1, Ordering::Relaxed) < IDLE_TICKS_MAX {
                clock.sleep(PING_INTERVAL).await;
            }
        });
        (Self { stream, silent_ticks }, silence)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for AckReader<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_read(context, into))?;
        // Errors are left to the next read, so that no received frame is lost.
        if self.silent_ticks.load(Ordering::Relaxed) > 0
            && Pin::new(&mut self.stream).poll_write(context, &[0]).is_ready()
            && Pin::new(&mut self.stream).poll_flush(context).is_ready()
        {
            self.silent_ticks.store(0, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}
