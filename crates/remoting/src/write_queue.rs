//! Frames to be written. Small frames are collected in one buffer; large bodies are not copied.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use skua_protocol::command::Command;
use skua_protocol::frame;
use tokio::io::AsyncWrite;

/// Bodies of at least this size are not copied next to their header.
const BODY_BY_REFERENCE_LEN_MIN: usize = 4096;
/// Large answers are written before the next request is served if there are this many, with this
/// many bytes in total. Writing each large answer at once costs more calls than it gains
/// (`docs/inside/performance.md`).
const QUEUED_LARGE_RESPONSES_MAX: usize = 2;
const QUEUED_LARGE_BYTES_MAX: usize = 24 * 1024;
/// Maximum number of buffers of one system call.
const IO_SLICES_MAX: usize = 32;

/// Invariant: `tail` comes after all `pieces`; `len` is the sum of both.
#[derive(Default)]
pub(crate) struct WriteQueue {
    pieces: VecDeque<Bytes>,
    tail: BytesMut,
    len: usize,
    /// Written bytes of the first piece. They stay in memory until the whole piece is written.
    written_of_first: usize,
}

impl WriteQueue {
    /// Bytes in memory.
    pub(crate) fn held(&self) -> usize {
        self.len + self.written_of_first
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns true if there are enough large answers to write them before the next request is
    /// served.
    pub(crate) fn is_worth_writing(&self) -> bool {
        // A large answer has two pieces: its header and its body.
        self.pieces.len() >= 2 * QUEUED_LARGE_RESPONSES_MAX && self.len >= QUEUED_LARGE_BYTES_MAX
    }

    pub(crate) fn push(&mut self, command: &Command) {
        let before = self.tail.len();
        if command.body.len() < BODY_BY_REFERENCE_LEN_MIN {
            frame::encode(command, &mut self.tail);
            self.len += self.tail.len() - before;
            return;
        }
        frame::encode_head(command, &mut self.tail);
        self.len += self.tail.len() - before + command.body.len();
        self.pieces.push_back(self.tail.split().freeze());
        self.pieces.push_back(command.body.clone());
    }

    /// Writes until the queue is empty (`Ready`) or the socket accepts no more. Adds the bytes to
    /// `written`.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut (impl AsyncWrite + Unpin),
        written: &mut u64,
    ) -> Poll<io::Result<()>> {
        while self.len > 0 {
            let mut slices = [IoSlice::new(&[]); IO_SLICES_MAX];
            let mut count = 0;
            for piece in self.pieces.iter().map(|piece| &piece[..]).chain([&self.tail[..]]) {
                if count == IO_SLICES_MAX {
                    break;
                }
                if !piece.is_empty() {
                    slices[count] = IoSlice::new(piece);
                    count += 1;
                }
            }
            let n = match &slices[..count] {
                [one] => ready!(Pin::new(&mut *socket).poll_write(cx, one))?,
                many => ready!(Pin::new(&mut *socket).poll_write_vectored(cx, many))?,
            };
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            *written += n as u64;
            self.advance(n);
        }
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut n: usize) {
        self.len -= n;
        while let Some(first) = self.pieces.front_mut() {
            if n < first.len() {
                first.advance(n);
                self.written_of_first += n;
                return;
            }
            n -= first.len();
            self.written_of_first = 0;
            self.pieces.pop_front();
        }
        self.tail.advance(n);
        // The written part stays in memory with the rest, so both must count.
        if n > 0 && !self.tail.is_empty() {
            self.pieces.push_back(std::mem::take(&mut self.tail).freeze());
            self.written_of_first = n;
        }
    }

    /// Frees the memory of an empty queue.
    pub(crate) fn release(&mut self) {
        if self.is_empty() && (self.tail.capacity() > 0 || self.pieces.capacity() > 0) {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Accepts at most `at_once` bytes per call. Every other call accepts nothing.
    struct Narrow {
        at_once: usize,
        block: bool,
        got: Vec<u8>,
    }

    impl AsyncWrite for Narrow {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.block = !self.block;
            if self.block {
                return Poll::Pending;
            }
            let n = bytes.len().min(self.at_once);
            self.got.extend(&bytes[..n]);
            Poll::Ready(Ok(n))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn the_written_part_of_small_frames_counts_until_all_are_written() {
        let mut queue = WriteQueue::default();
        (0..100).for_each(|_| queue.push(&Command::success()));
        let held = queue.held();
        queue.advance(held - 1);
        assert_eq!(queue.held(), held);
    }

    #[test]
    fn frames_of_all_sizes_come_out_in_order_through_a_narrow_socket() {
        let mut queue = WriteQueue::default();
        let mut expected = BytesMut::new();
        for (i, len) in [0, 10, 5000, 3, 4096, 70_000, 1].into_iter().enumerate() {
            let mut command = Command::success().with_body(vec![i as u8; len]);
            command.opaque = i as i32;
            queue.push(&command);
            frame::encode(&command, &mut expected);
        }
        assert_eq!(queue.held(), expected.len());
        let mut socket = Narrow { at_once: 777, block: false, got: Vec::new() };
        let mut written = 0;
        let mut cx = Context::from_waker(Waker::noop());
        while queue.poll_write(&mut cx, &mut socket, &mut written).is_pending() {}
        assert_eq!(socket.got, expected);
        assert_eq!(written, expected.len() as u64);
        assert!(queue.is_empty() && queue.held() == 0);
        queue.release();
        assert_eq!(queue.tail.capacity(), 0);
    }
}
