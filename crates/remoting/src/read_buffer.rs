//! Bytes that were read from a connection and are not decoded yet.
//!
//! Connections read into a buffer of the worker thread and copy out exactly the bytes that came. So
//! an idle connection holds no memory, and a waiting request only the bytes of its read. Frames longer than
//! that buffer are read in place, into memory of their length.

use std::cell::RefCell;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use skua_protocol::frame;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use crate::pool::SMALL_REQUEST_LEN_MAX;
use crate::proxy_protocol;

/// Frames up to this length are read through the buffer of the thread.
const SCRATCH_LEN: usize = 128 * 1024;
/// The most bytes of one read, unless a longer frame has begun. Then other connections get their
/// turn, even if this client never stops sending.
const READ_CHUNK_BYTES: usize = 64 * 1024;
const _: () = assert!(SCRATCH_LEN > proxy_protocol::PREAMBLE_LEN_MAX);

/// How many answers to a burst of `requests` are written early, so that the client works while the server
/// serves the others. In large bursts both sides are busy anyway. In small ones, the second system call
/// costs more than it gains.
pub fn early_answers(requests: usize) -> usize {
    if (8..=32).contains(&requests) { requests / 2 } else { 0 }
}

thread_local! {
    static SCRATCH_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Frees the read buffer of a thread that stops serving connections.
pub fn free_thread_buffer() {
    SCRATCH_BUFFER.take();
}

#[derive(Default)]
pub(crate) struct ReadBuffer {
    pub bytes: BytesMut,
    /// True if decoded frames share the memory of `bytes`. Code that takes frames out of `bytes`
    /// sets this.
    pub shared: bool,
    pub batch: ReadBatch,
}

/// The allocation of a short read. Each of its frames keeps all of it in memory.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadBatch {
    serial: u32,
    /// 0 while a long frame is read in place.
    pub len: u32,
}

impl ReadBatch {
    fn next(self, len: usize) -> Self {
        Self { serial: self.serial.wrapping_add(1), len: len as u32 }
    }
}

impl ReadBuffer {
    /// Heap bytes of the unfinished frame, or 0 if every connection may hold that much.
    pub(crate) fn held(&self) -> usize {
        match self.bytes.capacity() {
            capacity if capacity > SMALL_REQUEST_LEN_MAX => capacity,
            _ => 0,
        }
    }

    /// Reads once. `reserved` is the length of the first frame if it has a reservation, or else 0. If
    /// memory `is_short`, reads little besides that frame. `Ready(0)` means the end of the stream.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut (impl AsyncRead + Unpin),
        reserved: usize,
        is_short: bool,
    ) -> Poll<io::Result<usize>> {
        if reserved > SCRATCH_LEN {
            if self.bytes.capacity() < reserved {
                let start = std::mem::replace(&mut self.bytes, BytesMut::with_capacity(reserved));
                self.bytes.extend_from_slice(&start);
                self.batch = self.batch.next(0);
                self.shared = false;
            }
            return pin!(socket.read_buf(&mut self.bytes)).poll(cx);
        }
        SCRATCH_BUFFER.with_borrow_mut(|scratch| {
            scratch.resize(SCRATCH_LEN, 0);
            let start = self.bytes.len();
            let more = if is_short { SMALL_REQUEST_LEN_MAX } else { READ_CHUNK_BYTES };
            let end = reserved.max(start + more).min(SCRATCH_LEN);
            let mut target = ReadBuf::new(&mut scratch[..end - start]);
            ready!(Pin::new(socket).poll_read(cx, &mut target))?;
            let n = target.filled().len();
            if n > 0 {
                let mut bytes = BytesMut::with_capacity(start + n);
                bytes.extend_from_slice(&self.bytes);
                bytes.extend_from_slice(target.filled());
                (self.bytes, self.batch) = (bytes, self.batch.next(start + n));
                self.shared = false;
            }
            Poll::Ready(Ok(n))
        })
    }

    /// Returns the [`early_answers`] for the whole frames in the buffer.
    pub(crate) fn buffered_early_answers(&self) -> usize {
        // This counts all frames. A loop that stops earlier makes LLVM 22 hang (constraint
        // elimination).
        early_answers(frame::count(&self.bytes))
    }

    /// Frees memory that is shared with decoded frames, by copying the remaining bytes.
    pub(crate) fn release(&mut self) {
        if self.shared {
            self.bytes = BytesMut::from(&self.bytes[..]);
            self.batch = self.batch.next(self.bytes.len());
            self.shared = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_are_of_few_whole_frames() {
        let frame = [0, 0, 0, 5, 1, 2, 3, 4, 5];
        for (frames, half) in [(0, 0), (7, 0), (8, 4), (15, 7), (32, 16), (33, 0), (4000, 0)] {
            let bytes = frame.repeat(frames);
            let with_rest = |rest: &[u8]| ReadBuffer {
                bytes: BytesMut::from(&[&bytes[..], rest].concat()[..]),
                ..Default::default()
            };
            for rest in [&[][..], &frame[..3], &frame[..8], &[0xff; 9]] {
                assert_eq!(with_rest(rest).buffered_early_answers(), half, "{frames} and {rest:?}");
            }
        }
    }
}
