//! Whole frames: length, header word, header and body (Java: `NettyDecoder`, `RemotingCommand`).
//!
//! ```text
//! | 4 length = 4 + header + body | 1 codec | 3 header length | header | body |
//! ```

mod binary;
pub(crate) mod json;

use bytes::{Buf, BufMut, BytesMut};

use crate::command::{Command, HeaderCodec};
use crate::header::{FIELDS_MAX, HeaderError};

/// The most bytes of a frame, including its length field (Java:
/// `com.rocketmq.remoting.frameMaxLength`).
pub const FRAME_LEN_MAX: usize = 16 * 1024 * 1024;

/// The most bytes of a request's header. The work for a list in it can need forty times its length.
pub const REQUEST_HEADER_LEN_MAX: usize = 256 << 10;

const LENGTH_FIELD_LEN: usize = 4;
const HEADER_WORD_LEN: usize = 4;
const HEADER_LEN_MASK: u32 = 0x00ff_ffff;
const CODEC_SHIFT: u32 = 24;
const CODEC_JSON: u8 = 0;
const CODEC_BINARY: u8 = 1;
/// The most bytes of a frame besides its fields, its remark and its body.
const FIXED_PARTS_LEN_MAX: usize = 256;
/// JSON writes a control character as `\u0001`. The signs around a field are as long.
const ESCAPE_LEN_MAX: usize = 6;

/// Why a connection cannot continue. After each of these errors, the start of the next frame is
/// unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("frame of {len} bytes is over the limit of {max}")]
    TooLong { len: u64, max: usize },
    #[error("frame length {0} is negative")]
    NegativeLength(i32),
    #[error("frame length {0} has no room for the header word")]
    TooShort(usize),
    #[error("header of {header} bytes in a frame with room for {room}")]
    HeaderTooLong { header: usize, room: usize },
    #[error("header encoding {0} is neither JSON (0) nor binary (1)")]
    UnknownCodec(u8),
    #[error(transparent)]
    Header(#[from] HeaderError),
}

/// Takes the first frame out of `buffer`. Returns `None` if the frame is not complete yet.
///
/// An invalid length is refused as soon as its four bytes have come. A length alone never makes
/// this function reserve memory. Names and values of the header share the frame's memory.
pub fn decode(buffer: &mut BytesMut) -> Result<Option<Command>, FrameError> {
    decode_up_to(buffer, FRAME_LEN_MAX)
}

/// Like [`decode`], but with another limit than [`FRAME_LEN_MAX`].
pub fn decode_up_to(buffer: &mut BytesMut, max: usize) -> Result<Option<Command>, FrameError> {
    let Some(length) = buffer.first_chunk::<LENGTH_FIELD_LEN>() else { return Ok(None) };
    let length = i32::from_be_bytes(*length);
    let length = usize::try_from(length).map_err(|_| FrameError::NegativeLength(length))?;
    let total = LENGTH_FIELD_LEN + length;
    if total > max {
        return Err(FrameError::TooLong { len: total as u64, max });
    }
    if length < HEADER_WORD_LEN {
        return Err(FrameError::TooShort(length));
    }
    if buffer.len() < total {
        return Ok(None);
    }

    let mut frame = buffer.split_to(total).freeze();
    frame.advance(LENGTH_FIELD_LEN);
    let word = frame.get_u32();
    let header_len = (word & HEADER_LEN_MASK) as usize;
    if header_len > frame.len() {
        return Err(FrameError::HeaderTooLong { header: header_len, room: frame.len() });
    }
    let header = frame.split_to(header_len);
    let mut command = match (word >> CODEC_SHIFT) as u8 {
        CODEC_JSON => json::decode(header)?,
        CODEC_BINARY => binary::decode(&header)?,
        other => return Err(FrameError::UnknownCodec(other)),
    };
    command.body = frame;
    Ok(Some(command))
}

/// The number of complete frames at the start of `bytes`. Only their lengths are read; [`decode`]
/// checks the rest.
pub fn count(mut bytes: &[u8]) -> usize {
    let mut count = 0;
    while let Some(length) = bytes.first_chunk::<LENGTH_FIELD_LEN>() {
        let total = LENGTH_FIELD_LEN.saturating_add(u32::from_be_bytes(*length) as usize);
        if bytes.len() < total {
            break;
        }
        bytes = &bytes[total..];
        count += 1;
    }
    count
}

/// Fails if [`decode`] would refuse `command` for its size. A request can grow while a server passes it
/// on, by a signature or by the escapes of JSON.
pub fn check_size(command: &Command) -> Result<(), FrameError> {
    if command.fields.len() > FIELDS_MAX {
        return Err(HeaderError::TooManyFields.into());
    }
    let fields = command.fields.iter().map(|(name, value)| name.len() + value.len() + 1);
    let texts = fields.sum::<usize>() + command.remark.as_deref().map_or(0, str::len);
    if FIXED_PARTS_LEN_MAX + ESCAPE_LEN_MAX * texts + command.body.len() <= FRAME_LEN_MAX {
        return Ok(());
    }
    // The connection chooses the opaque later, so the longest one counts.
    let mut head = BytesMut::new();
    encode_head(&Command { opaque: i32::MIN, ..command.clone() }, &mut head);
    let len = head.len() + command.body.len();
    if len > FRAME_LEN_MAX {
        return Err(FrameError::TooLong { len: len as u64, max: FRAME_LEN_MAX });
    }
    Ok(())
}

/// Appends `command`, including its body, to `out`. The header is in the encoding `command.codec`.
pub fn encode(command: &Command, out: &mut BytesMut) {
    out.reserve(command.body.len());
    encode_head(command, out);
    out.put_slice(&command.body);
}

/// Appends `command` without its body, which must follow. This is for large bodies that are written
/// from their own memory. Like Java, this function also writes frames over [`FRAME_LEN_MAX`], which
/// the other side refuses. Limits for messages and pulls keep Skua's frames below that.
pub fn encode_head(command: &Command, out: &mut BytesMut) {
    let start = out.len();
    out.put_u64(0);
    let header_start = out.len();
    let codec = match command.codec {
        HeaderCodec::Json => {
            json::encode(command, out);
            CODEC_JSON
        }
        HeaderCodec::Binary => {
            binary::encode(command, out);
            CODEC_BINARY
        }
    };
    let header_len = out.len() - header_start;
    let length = (HEADER_WORD_LEN + header_len + command.body.len()) as u32;
    let word = u32::from(codec) << CODEC_SHIFT | header_len as u32 & HEADER_LEN_MASK;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    out[start + 4..start + 8].copy_from_slice(&word.to_be_bytes());
}
