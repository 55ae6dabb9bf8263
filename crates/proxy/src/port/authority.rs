//! Makes every `:authority` of a call acceptable to the HTTP/2 library.
//!
//! The clients for Go and Python write all their addresses into this header. The library refuses such a
//! list, and has no option for it. Skua does not use the header, so its value is overwritten with letters
//! before the library reads it. No length changes, so nothing is buffered or decoded here.
//!
//! Frames: RFC 9113, sections 4.1 and 6.2. Fields: RFC 7541, sections 5 and 6. The library refuses malformed
//! input, so this module only has to survive it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE_LEN: usize = 24;
const FRAME_HEADER_LEN: usize = 9;
const FRAME_TYPE_HEADERS: u8 = 0x1;
const FRAME_TYPE_CONTINUATION: u8 = 0x9;
const FLAG_PADDED: u8 = 0x8;
const FLAG_PRIORITY: u8 = 0x20;
const PRIORITY_LEN: usize = 5;

const AUTHORITY_HEADER: &[u8] = b":authority";
/// The index of this name in the static table.
const AUTHORITY_INDEX: u8 = 1;
/// The letter X, whose Huffman code has 8 bits. Clients use that code to save bytes, so the new value is
/// not longer than the old one. The server's dynamic table therefore keeps all that the client's keeps.
const HUFFMAN_X: u8 = 0xfc;

/// The connection of a client, from its first byte on.
pub(crate) struct AuthorityRewriter<S> {
    stream: S,
    frames: FrameScanner,
}

impl<S> AuthorityRewriter<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, frames: FrameScanner::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.frames.rewrite(&mut buffer.filled_mut()[start..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AuthorityRewriter<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Finds the field blocks in the frames of a connection.
struct FrameScanner {
    /// The header of the next frame, and the length of its padding.
    header: [u8; FRAME_HEADER_LEN + 1],
    header_len: usize,
    /// The unread bytes of the current frame: before its field block, in it, and after it.
    before: usize,
    block: usize,
    after: usize,
    /// The position in the field block, which may continue in the next frame.
    field: HpackFieldState,
}

impl FrameScanner {
    fn new() -> Self {
        Self {
            header: [0; FRAME_HEADER_LEN + 1],
            header_len: 0,
            before: PREFACE_LEN,
            block: 0,
            after: 0,
            field: HpackFieldState::Start,
        }
    }

    fn rewrite(&mut self, mut bytes: &mut [u8]) {
        loop {
            take(&mut bytes, &mut self.before);
            self.field.rewrite(take(&mut bytes, &mut self.block));
            take(&mut bytes, &mut self.after);
            // The last byte of a header decides what follows, and a padded frame has one more.
            let mut missing = (FRAME_HEADER_LEN - 1).saturating_sub(self.header_len);
            let start = take(&mut bytes, &mut missing);
            self.header[self.header_len..][..start.len()].copy_from_slice(start);
            self.header_len += start.len();
            let [byte] = take(&mut bytes, &mut 1) else { return };
            self.read_header(*byte);
        }
    }

    fn read_header(&mut self, byte: u8) {
        self.header[self.header_len] = byte;
        self.header_len += 1;
        let [high, middle, low, kind, flags, .., padding] = self.header;
        let is_padded = kind == FRAME_TYPE_HEADERS && flags & FLAG_PADDED != 0;
        if self.header_len < FRAME_HEADER_LEN + usize::from(is_padded) {
            return;
        }
        self.header_len = 0;
        let len = u32::from_be_bytes([0, high, middle, low]) as usize;
        self.before = match kind {
            FRAME_TYPE_HEADERS if flags & FLAG_PRIORITY != 0 => PRIORITY_LEN,
            FRAME_TYPE_HEADERS | FRAME_TYPE_CONTINUATION => 0,
            _ => len,
        };
        self.after = if is_padded { padding.into() } else { 0 };
        self.block = len.saturating_sub(usize::from(is_padded) + self.before + self.after);
    }
}

/// Splits up to `left` bytes off, and subtracts their number from `left`.
fn take<'a>(bytes: &mut &'a mut [u8], left: &mut usize) -> &'a mut [u8] {
    let len = bytes.len().min(*left);
    *left -= len;
    let (taken, rest) = std::mem::take(bytes).split_at_mut(len);
    *bytes = rest;
    taken
}

/// The meaning of a string in a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HpackStringRole {
    /// A name that equals `:authority` so far.
    AuthorityName,
    OtherName,
    AuthorityValue,
    OtherValue,
}

/// The part of a field that the next byte belongs to.
#[derive(Clone, Copy)]
enum HpackFieldState {
    Start,
    LongIndex { has_value: bool },
    Length(HpackStringRole),
    LongLength { role: HpackStringRole, is_huffman: bool, len: usize, shift: u32 },
    String { role: HpackStringRole, is_huffman: bool, left: usize },
}

fn is_short_index(first: &u8) -> bool {
    (0x80..0xff).contains(first)
}

impl HpackFieldState {
    fn rewrite(&mut self, mut bytes: &mut [u8]) {
        while let Some(&byte) = bytes.first() {
            *self = match *self {
                // Most fields are one byte with an index. They are skipped together.
                Self::Start if is_short_index(&byte) => {
                    let mut len = bytes.iter().take_while(|byte| is_short_index(byte)).count();
                    take(&mut bytes, &mut len);
                    Self::Start
                }
                Self::String { mut role, is_huffman, mut left } => {
                    let part = take(&mut bytes, &mut left);
                    if role == HpackStringRole::AuthorityValue {
                        part.fill(if is_huffman { HUFFMAN_X } else { b'X' });
                    } else if role == HpackStringRole::AuthorityName
                        && !AUTHORITY_HEADER[..AUTHORITY_HEADER.len() - left].ends_with(part)
                    {
                        role = HpackStringRole::OtherName;
                    }
                    Self::in_string(role, is_huffman, left)
                }
                other => {
                    take(&mut bytes, &mut 1);
                    other.after(byte)
                }
            };
        }
    }

    /// The position after a byte that is not in a string.
    fn after(self, byte: u8) -> Self {
        let (high_bit, low_bits) = (byte & 0x80 != 0, usize::from(byte & 0x7f));
        match self {
            Self::Start => {
                // An indexed field, a literal for the table, a new size of the table, another literal.
                let (mask, has_value) = match byte.leading_zeros() {
                    0 => (0x7f, false),
                    1 => (0x3f, true),
                    2 => (0x1f, false),
                    _ => (0x0f, true),
                };
                match byte & mask {
                    index if index == mask => Self::LongIndex { has_value },
                    _ if !has_value => Self::Start,
                    0 => Self::Length(HpackStringRole::AuthorityName),
                    AUTHORITY_INDEX => Self::Length(HpackStringRole::AuthorityValue),
                    _ => Self::Length(HpackStringRole::OtherValue),
                }
            }
            Self::LongIndex { .. } if high_bit => self,
            Self::LongIndex { has_value: true } => Self::Length(HpackStringRole::OtherValue),
            Self::LongIndex { has_value: false } => Self::Start,
            Self::Length(role) if low_bits == 0x7f => {
                Self::LongLength { role, is_huffman: high_bit, len: low_bits, shift: 0 }
            }
            Self::Length(role) => Self::new_string(role, high_bit, low_bits),
            Self::LongLength { role, is_huffman, len, shift } => {
                let len = len.saturating_add(low_bits.unbounded_shl(shift));
                if high_bit {
                    Self::LongLength { role, is_huffman, len, shift: shift.saturating_add(7) }
                } else {
                    Self::new_string(role, is_huffman, len)
                }
            }
            Self::String { .. } => self,
        }
    }

    fn new_string(role: HpackStringRole, is_huffman: bool, len: usize) -> Self {
        let is_other =
            role == HpackStringRole::AuthorityName && (is_huffman || len != AUTHORITY_HEADER.len());
        Self::in_string(if is_other { HpackStringRole::OtherName } else { role }, is_huffman, len)
    }

    fn in_string(role: HpackStringRole, is_huffman: bool, left: usize) -> Self {
        match role {
            _ if left > 0 => Self::String { role, is_huffman, left },
            HpackStringRole::AuthorityName => Self::Length(HpackStringRole::AuthorityValue),
            HpackStringRole::OtherName => Self::Length(HpackStringRole::OtherValue),
            HpackStringRole::AuthorityValue | HpackStringRole::OtherValue => Self::Start,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let len = (payload.len() as u32).to_be_bytes();
        [&len[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// The bytes of a connection in which each authority consists of the byte `plain` or `huffman`.
    fn connection(plain: u8, huffman: u8) -> Vec<u8> {
        let parts: [&[u8]; 12] = [
            // A new table size, and two indexed fields.
            &[0x3f, 0xe1, 0x1f, 0x83, 0xff, 0x01],
            // The name by its index, as in Go.
            &[0x41, 0x83],
            &[huffman; 3],
            // The name as a literal, as in Python, with a long value.
            b"\x40\x0a:authority\x7f\x81\x01",
            &[plain; 256],
            // Other fields that look alike.
            b"\x00\x0a:authoritx\x02\x41\x01",
            b"\x10\x09authority\x00",
            b"\x0f\x01\x03\x01\x01:",
            b"\x7f\x80\x01\x81\x41",
            b"\x44\x0c\x00\x0a:authority",
            &[0x01, 0x02],
            &[plain; 2],
        ];
        let block = parts.concat();
        let (first, rest) = block.split_at(17);
        let padded = [&[2, 0x41, 1, 0x41, 1, 0][..], first, &[0x41, 1]].concat();
        let frames = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(4, 0, &[]),
            frame(FRAME_TYPE_HEADERS, FLAG_PADDED | FLAG_PRIORITY, &padded),
            frame(FRAME_TYPE_CONTINUATION, 4, rest),
            frame(0, FLAG_PADDED, b"\x00\x41\x01:"),
            frame(FRAME_TYPE_HEADERS, 4, &block),
        ];
        frames.concat()
    }

    #[test]
    fn only_the_authority_changes_however_the_bytes_arrive() {
        let expected = connection(b'X', HUFFMAN_X);
        for len in 1..=expected.len() {
            let (mut frames, mut bytes) = (FrameScanner::new(), connection(b':', 0xb9));
            bytes.chunks_mut(len).for_each(|part| frames.rewrite(part));
            assert_eq!(bytes, expected, "in parts of {len}");
        }
    }

    #[test]
    fn malformed_frames_cause_no_panic() {
        let good = connection(b':', 0xb9);
        for at in PREFACE_LEN..good.len() {
            for (byte, len) in [(0, 1), (0x0a, 1), (0x7f, 1), (0xff, 1), (0xff, 20)] {
                let mut bytes = good.clone();
                bytes[at..].iter_mut().take(len).for_each(|old| *old = byte);
                FrameScanner::new().rewrite(&mut bytes);
            }
        }
    }
}
